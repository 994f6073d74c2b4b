//! AlterUserScramCredentials: validates each user's change and derives the keys; the salted password is not stored.

use super::{Context, Head, Progress, credentials};
use crate::io::Pieces;
use crate::metadata::{CredentialChange, Refusal, Scram};
use crate::sorted::{SortedMap, SortedSet};
use crate::wire::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    AlterUserScramCredentialsResult, DecodeError, ErrorCode, ScramCredentialUpsertion,
};
use millstream_auth::sasl::ScramMechanism;

/// The limit of a user name, a salt and a salted password. It keeps SCRAM messages and metadata records small.
const FIELD_BYTES_MAX: usize = 1024;

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: AlterUserScramCredentialsRequest<'_> = head.decode(&frame)?;
    let deletions = request
        .deletions
        .iter()
        .map(|deletion| (&deletion.name, deletion.mechanism, None));
    let upsertions = request
        .upsertions
        .iter()
        .map(|upsertion| (&upsertion.name, upsertion.mechanism, Some(upsertion)));
    let mut by_user: SortedMap<String, Result<CredentialChange, Refusal>> = SortedMap::new();
    for (user, mechanism, upsertion) in deletions.chain(upsertions) {
        let validated = match by_user.get(&**user) {
            None => validate(user, mechanism, upsertion),
            Some(Err(_)) => continue,
            Some(Ok(_)) => Err(Refusal::new(
                ErrorCode::DUPLICATE_RESOURCE,
                "A user credential cannot be altered twice in the same request",
            )),
        };
        by_user.insert(user.to_string(), validated);
    }
    let (mut users, mut changes, mut invalid) = (Vec::new(), Vec::new(), Vec::new());
    for (user, validated) in by_user {
        match validated {
            Ok(change) => {
                users.push(user);
                changes.push(change);
            }
            Err(refusal) => invalid.push((user, Err(refusal))),
        }
    }
    let head = *head;
    Ok(credentials::submit(context, changes, move |results| {
        respond(&head, users.into_iter().zip(results).chain(invalid))
    }))
}

pub(super) fn denied(head: &Head, frame: &Pieces) -> Result<Progress, DecodeError> {
    let request: AlterUserScramCredentialsRequest<'_> = head.decode(frame)?;
    let deleted = request.deletions.iter().map(|deletion| &*deletion.name);
    let users: SortedSet<&str> = deleted
        .chain(request.upsertions.iter().map(|upsertion| &*upsertion.name))
        .collect();
    let code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
    let results = users
        .iter()
        .map(|user| ((*user).to_owned(), Err(Refusal::new(code, code.message()))));
    Ok(respond(head, results))
}

fn validate(
    user: &str,
    mechanism: i8,
    upsertion: Option<&ScramCredentialUpsertion<'_>>,
) -> Result<CredentialChange, Refusal> {
    let unacceptable = |message| Refusal::new(ErrorCode::UNACCEPTABLE_CREDENTIAL, message);
    if user.is_empty() {
        return Err(unacceptable("Username must not be empty"));
    }
    let scram = ScramMechanism::from_id(mechanism).ok_or_else(|| {
        Refusal::new(
            ErrorCode::UNSUPPORTED_SASL_MECHANISM,
            "Unknown SCRAM mechanism",
        )
    })?;
    let credential = upsertion
        .map(|upsertion| derive(scram, upsertion))
        .transpose()
        .map_err(unacceptable)?;
    Ok(CredentialChange::Scram {
        user: user.to_owned(),
        mechanism,
        credential,
    })
}

fn derive(
    scram: ScramMechanism,
    upsertion: &ScramCredentialUpsertion<'_>,
) -> Result<Scram, &'static str> {
    let ScramCredentialUpsertion {
        name,
        iterations,
        salt,
        salted_password,
        ..
    } = upsertion;
    if iterations < ScramMechanism::ITERATIONS.start() {
        return Err("Too few iterations");
    }
    if iterations > ScramMechanism::ITERATIONS.end() {
        return Err("Too many iterations");
    }
    if salted_password.is_empty() {
        return Err("Salted password must not be empty");
    }
    if name.len().max(salt.len()).max(salted_password.len()) > FIELD_BYTES_MAX {
        return Err("Username, salt or salted password is too long");
    }
    let derived = scram.credential(salted_password, salt, *iterations);
    Ok(Scram {
        salt: derived.salt,
        stored_key: derived.stored_key,
        server_key: derived.server_key,
        iterations: derived.iterations,
    })
}

fn respond(head: &Head, results: impl Iterator<Item = (String, Result<(), Refusal>)>) -> Progress {
    let results = results.map(|(user, result)| {
        let (error_code, error_message) = match result {
            Ok(()) => (ErrorCode::NONE, None),
            Err(refusal) => (refusal.code, Some(refusal.message.into())),
        };
        AlterUserScramCredentialsResult {
            user: user.into(),
            error_code,
            error_message,
        }
    });
    head.reply(&AlterUserScramCredentialsResponse {
        results: results.collect(),
        ..Default::default()
    })
}
