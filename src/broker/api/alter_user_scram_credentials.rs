//! AlterUserScramCredentials: validates each user's change and derives the keys; the salted password is not stored.

use super::credentials;
use super::pending::Pending;
use super::request::{Context, Head, Progress};
use crate::cost;
use crate::io::Pieces;
use crate::metadata::{CredentialChange, Refusal, Scram};
use crate::sorted::{SortedMap, SortedSet};
use crate::wire::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    AlterUserScramCredentialsResult, DecodeError, ErrorCode,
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
    let deletions = request.deletions.into_iter().map(|deletion| Change {
        user: deletion.name.into_owned(),
        mechanism: deletion.mechanism,
        password: None,
    });
    let upsertions = request.upsertions.into_iter().map(|upsertion| Change {
        user: upsertion.name.into_owned(),
        mechanism: upsertion.mechanism,
        password: Some(Password {
            iterations: upsertion.iterations,
            salt: upsertion.salt.into_owned(),
            salted: upsertion.salted_password.into_owned(),
        }),
    });
    let validation = Validation {
        head: *head,
        changes: deletions.chain(upsertions).collect::<Vec<_>>().into_iter(),
        by_user: SortedMap::new(),
    };
    Ok(validation.resume(context))
}

/// Deriving a user's keys takes about 20 µs.
const CHANGES_PER_TURN: usize = cost::TURN_NS / 20_000;

struct Change {
    user: String,
    mechanism: i8,
    /// `None` for a deletion.
    password: Option<Password>,
}

struct Password {
    iterations: i32,
    salt: Vec<u8>,
    salted: Vec<u8>,
}

/// A request whose changes are being validated.
struct Validation {
    head: Head,
    changes: std::vec::IntoIter<Change>,
    by_user: SortedMap<String, Result<CredentialChange, Refusal>>,
}

impl Validation {
    fn resume(mut self, context: &mut Context<'_>) -> Progress {
        for change in self.changes.by_ref().take(CHANGES_PER_TURN) {
            let validated = match self.by_user.get(&change.user) {
                None => validate(&change.user, change.mechanism, change.password.as_ref()),
                Some(Err(_)) => continue,
                Some(Ok(_)) => Err(Refusal::new(
                    ErrorCode::DUPLICATE_RESOURCE,
                    "A user credential cannot be altered twice in the same request",
                )),
            };
            self.by_user.insert(change.user, validated);
        }
        let head = self.head;
        if self.changes.len() > 0 {
            return Progress::Wait(Pending::next_turn(context.now, move |context| {
                let progress = self.resume(context);
                context.route_changes(&head);
                progress
            }));
        }
        let (mut users, mut changes, mut invalid) = (Vec::new(), Vec::new(), Vec::new());
        for (user, validated) in self.by_user {
            match validated {
                Ok(change) => {
                    users.push(user);
                    changes.push(change);
                }
                Err(refusal) => invalid.push((user, Err(refusal))),
            }
        }
        credentials::submit(context, changes, move |results| {
            respond(&head, users.into_iter().zip(results).chain(invalid))
        })
    }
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
    password: Option<&Password>,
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
    let credential = password
        .map(|password| derive(scram, user, password))
        .transpose()
        .map_err(unacceptable)?;
    Ok(CredentialChange::Scram {
        user: user.to_owned(),
        mechanism,
        credential,
    })
}

fn derive(scram: ScramMechanism, name: &str, password: &Password) -> Result<Scram, &'static str> {
    let Password {
        iterations,
        salt,
        salted: salted_password,
    } = password;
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
