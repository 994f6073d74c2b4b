//! SCRAM users: the list, and creating, changing and deleting their credentials.

use super::{Context, Failure, Output, Paged, Result, confirm, parse, refuse};
use millstream::wire::ErrorCode;
use millstream_auth::sasl::ScramMechanism;
use millstream_client::internal::AdminClient;
use millstream_doctor::internal::mistakes;
use serde::Deserialize;
use serde_json::{Value, json};

const PASSWORD_BYTES_MAX: usize = 4096;

/// A mechanism and its iteration count.
type Credential = (ScramMechanism, i32);

#[derive(Deserialize)]
struct Password {
    user: String,
    password: String,
}

pub fn list(context: &Context, body: &[u8]) -> Result<Output> {
    let Paged { paging } = parse(body)?;
    let client = &context.viewer.client;
    let described = client.query_own(|admin| admin.describe_users(&[]))?;
    let mut users = described.check("list the users")?;
    users.retain(|(user, _)| paging.matches(user));
    users.sort_by(|a, b| a.0.cmp(&b.0));
    let document = paging.select(users).document(|(user, credentials)| {
        let credentials = credentials.value.iter().map(|info| {
            let mechanism = ScramMechanism::from_id(info.mechanism);
            json!([
                mechanism.map_or("Unknown", ScramMechanism::name),
                info.iterations
            ])
        });
        json!({ "name": user, "credentials": credentials.collect::<Value>() })
    });
    Ok(document.into())
}

/// With both mechanisms, as `millstream users set` does.
pub fn create(context: &Context, body: &[u8]) -> Result<Output> {
    let request: Password = parse(body)?;
    refuse(mistakes::in_user(&request.user))?;
    let mut admin = context.admin();
    if !credentials(&mut admin, &request.user)?.is_empty() {
        return Err(Failure::invalid("This user exists already."));
    }
    let iterations = *ScramMechanism::ITERATIONS.start();
    let both = [ScramMechanism::Sha256, ScramMechanism::Sha512].map(|it| (it, iterations));
    request.set(context, &mut admin, &both)
}

/// Of every mechanism that the user has, so that none keeps the old password.
pub fn change_password(context: &Context, body: &[u8]) -> Result<Output> {
    let request: Password = parse(body)?;
    let mut admin = context.admin();
    let credentials = existing(&mut admin, &request.user)?;
    request.set(context, &mut admin, &credentials)
}

pub fn delete(context: &Context, body: &[u8]) -> Result<Output> {
    #[derive(Deserialize)]
    struct Request {
        user: String,
        confirmation: String,
    }

    let Request { user, confirmation } = parse(body)?;
    confirm(&user, &confirmation)?;
    let mut admin = context.admin();
    for (mechanism, _) in existing(&mut admin, &user)? {
        let name = mechanism.name();
        let result = admin.delete_credential(&user, mechanism)?;
        result.check(&format!("delete the {name} credential"))?;
        context.audit(format_args!("deleted the {name} credential of {user:?}"));
    }
    Ok(json!({}).into())
}

impl Password {
    fn set(
        &self,
        context: &Context,
        admin: &mut AdminClient,
        credentials: &[Credential],
    ) -> Result<Output> {
        let Password { user, password } = self;
        if !(1..=PASSWORD_BYTES_MAX).contains(&password.len())
            || password.contains(['\r', '\n', '\0'])
        {
            return Err(Failure::invalid(format!(
                "The password must be one line of 1 to {PASSWORD_BYTES_MAX} bytes."
            )));
        }
        for &(mechanism, iterations) in credentials {
            let name = mechanism.name();
            let result = admin.set_credential(user, mechanism, password, iterations)?;
            result.check(&format!("set the {name} credential"))?;
            context.audit(format_args!("set the {name} credential of {user:?}"));
        }
        Ok(json!({}).into())
    }
}

fn existing(admin: &mut AdminClient, user: &str) -> Result<Vec<Credential>> {
    let found = Some(credentials(admin, user)?).filter(|found| !found.is_empty());
    found.ok_or_else(|| Failure::not_found("There is no such user."))
}

fn credentials(admin: &mut AdminClient, user: &str) -> Result<Vec<Credential>> {
    let described = admin.describe_users(&[user.to_owned()])?;
    let mut credentials = Vec::new();
    for (_, result) in described.check("describe the user")? {
        if result.code != ErrorCode::RESOURCE_NOT_FOUND {
            let infos = result.check("describe the user")?.into_iter();
            credentials.extend(infos.filter_map(|info| {
                let (least, most) = ScramMechanism::ITERATIONS.into_inner();
                Some((
                    ScramMechanism::from_id(info.mechanism)?,
                    info.iterations.clamp(least, most),
                ))
            }));
        }
    }
    Ok(credentials)
}
