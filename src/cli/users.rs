//! `millstream users`: the cluster's SCRAM credentials. A password is salted here and never sent.

use crate::client::{Client, Connect, accepted};
use crate::failure::{Failure, warn};
use crate::output::{Out, Table};
use clap::{Args, Subcommand, ValueEnum};
use millstream::wire::ErrorCode;
use millstream_auth::sasl::ScramMechanism;
use millstream_client::internal::Outcome;
use millstream_doctor::internal::mistakes;
use serde_json::{Value, json};
use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::path::{Path, PathBuf};

const PASSWORD_BYTES_MAX: usize = 4096;

/// Lists, sets and deletes the SCRAM credentials of users.
#[derive(Args)]
pub(super) struct Users {
    #[command(flatten)]
    connect: Connect,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Lists users with their mechanisms.
    List {
        /// Only these users.
        users: Vec<String>,
    },
    #[command(alias = "create")]
    Set(Set),
    Delete(Delete),
}

/// Creates a user or changes a password, which is prompted for or read from standard input.
#[derive(Args)]
struct Set {
    /// The user name, without `User:`.
    user: String,
    /// Only this mechanism [default: both for a new user, else those that the user has].
    #[arg(long, ignore_case = true)]
    mechanism: Option<Mechanism>,
    /// Reads the password from this file.
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// The PBKDF2 iteration count.
    #[arg(long, default_value_t = 4096, value_parser = clap::value_parser!(i32).range(4096..=16384))]
    iterations: i32,
}

/// Deletes a user's credentials. Its ACLs, delegation tokens and open connections remain.
#[derive(Args)]
struct Delete {
    /// The user name, without `User:`.
    user: String,
    /// Only this mechanism.
    #[arg(long, ignore_case = true)]
    mechanism: Option<Mechanism>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Mechanism {
    #[value(name = "SCRAM-SHA-256")]
    Sha256,
    #[value(name = "SCRAM-SHA-512")]
    Sha512,
}

struct Credential {
    user: String,
    mechanism: ScramMechanism,
    iterations: i32,
}

impl Users {
    pub(super) fn run(self) -> Result<(), Failure> {
        let (mut client, mut out) = (Client::new(&self.connect), Out::new(self.connect.json));
        let result = match self.command {
            Command::List { users } => list(&mut client, users, &mut out),
            Command::Set(set) => set.run(&mut client, &mut out),
            Command::Delete(delete) => delete.run(&mut client, &mut out),
        };
        out.flush()?;
        result
    }
}

fn list(client: &mut Client, mut users: Vec<String>, out: &mut Out) -> Result<(), Failure> {
    users.sort();
    users.dedup();
    let credentials = describe(client, &users)?;
    if let Some(user) = users.iter().find(|user| {
        credentials
            .iter()
            .all(|credential| credential.user != **user)
    }) {
        return Err(no_such_user(user));
    }
    if out.json {
        let to_json = |credential: &Credential| json!({"user": credential.user, "mechanism": credential.mechanism.name(), "iterations": credential.iterations});
        return out.document(
            &json!({ "credentials": credentials.iter().map(to_json).collect::<Vec<Value>>() }),
        );
    }
    let table = Table::of(&credentials)
        .column("USER", |credential| &credential.user)
        .column("MECHANISM", |credential| credential.mechanism.name())
        .column(">ITERATIONS", |credential| credential.iterations)
        .build();
    out.table(&table)
}

impl Set {
    fn run(self, client: &mut Client, out: &mut Out) -> Result<(), Failure> {
        if let Some(mistake) = mistakes::in_user(&self.user) {
            warn(mistake);
        }
        let password = read_password(self.password_file.as_deref())?;
        let mut mechanisms = select(client, &self.user, self.mechanism)?;
        if mechanisms.is_empty() {
            mechanisms = vec![ScramMechanism::Sha256, ScramMechanism::Sha512];
        }
        alter(out, "set", &self.user, &mechanisms, |mechanism| {
            client.set_credential(&self.user, mechanism, &password, self.iterations)
        })
    }
}

impl Delete {
    fn run(self, client: &mut Client, out: &mut Out) -> Result<(), Failure> {
        let mechanisms = select(client, &self.user, self.mechanism)?;
        if mechanisms.is_empty() {
            return Err(no_such_user(&self.user));
        }
        alter(out, "deleted", &self.user, &mechanisms, |mechanism| {
            client.delete_credential(&self.user, mechanism)
        })
    }
}

/// The mechanism that was given, else all that the user has, so that none keeps the old password.
fn select(
    client: &mut Client,
    user: &str,
    given: Option<Mechanism>,
) -> Result<Vec<ScramMechanism>, Failure> {
    Ok(match given {
        Some(Mechanism::Sha256) => vec![ScramMechanism::Sha256],
        Some(Mechanism::Sha512) => vec![ScramMechanism::Sha512],
        None => describe(client, &[user.to_owned()])?
            .iter()
            .map(|credential| credential.mechanism)
            .collect(),
    })
}

/// The credentials of these users, or of all if none is given.
fn describe(client: &mut Client, users: &[String]) -> Result<Vec<Credential>, Failure> {
    let mut credentials = Vec::new();
    for (user, result) in accepted(client.describe_users(users)?, "users")? {
        if result.code == ErrorCode::RESOURCE_NOT_FOUND {
            continue;
        }
        let infos = accepted(result, &format!("user '{user}'"))?;
        credentials.extend(infos.iter().filter_map(|info| {
            let mechanism = ScramMechanism::from_id(info.mechanism)?;
            Some(Credential {
                user: user.clone(),
                mechanism,
                iterations: info.iterations,
            })
        }));
    }
    credentials.sort_by_key(|credential| (credential.user.clone(), credential.mechanism.id()));
    Ok(credentials)
}

/// Changes the credential of each mechanism, and reports it.
fn alter(
    out: &mut Out,
    verb: &str,
    user: &str,
    mechanisms: &[ScramMechanism],
    mut change: impl FnMut(ScramMechanism) -> millstream_client::Result<Outcome<()>>,
) -> Result<(), Failure> {
    for mechanism in mechanisms {
        let subject = format!("the {} credential of '{user}'", mechanism.name());
        accepted(change(*mechanism)?, &subject)?;
        if !out.json {
            out.line(format!("{verb} {subject}"))?;
        }
    }
    if out.json {
        let names: Vec<&str> = mechanisms
            .iter()
            .map(|mechanism| mechanism.name())
            .collect();
        out.document(&json!({ "user": user, verb: names }))?;
    }
    Ok(())
}

fn no_such_user(user: &str) -> Failure {
    Failure::missing(format!("user '{user}' has no SCRAM credential"))
        .advise("`millstream users list` shows the users")
}

fn read_password(file: Option<&Path>) -> Result<String, Failure> {
    let read =
        |source: &mut dyn Read| io::read_to_string(source.take(PASSWORD_BYTES_MAX as u64 + 1));
    let text = match file {
        Some(path) => File::open(path).and_then(|mut file| read(&mut file)),
        None if io::stdin().is_terminal() => prompt(),
        None => read(&mut io::stdin()),
    };
    let source = file.map_or("standard input".to_owned(), |path| {
        path.display().to_string()
    });
    let text = text.map_err(|error| {
        Failure::new(format!(
            "failed to read the password from {source}: {error}"
        ))
    })?;
    let password = text
        .trim_start_matches('\u{feff}')
        .trim_end_matches(['\r', '\n']);
    if password.is_empty()
        || password.contains(['\r', '\n', '\0'])
        || text.len() > PASSWORD_BYTES_MAX
    {
        return Err(Failure::new(format!(
            "the password from {source} must be one line of 1 to {PASSWORD_BYTES_MAX} bytes"
        )));
    }
    Ok(password.to_owned())
}

fn prompt() -> io::Result<String> {
    let password = rpassword::prompt_password("Password: ")?;
    if rpassword::prompt_password("Repeat the password: ")? != password {
        return Err(io::Error::other("the two entries differ"));
    }
    Ok(password)
}
