//! The admin client's errors in the command line's terms.

use super::Connect;
use crate::failure::Failure;
use millstream_client::internal::{Outcome, Settings, Unreachable};
use millstream_client::{Config, Error};
use std::time::Duration;

fn causes(errors: Vec<Error>) -> String {
    let mut causes = Vec::from_iter(errors.into_iter().map(|it| Failure::from(it).to_string()));
    causes.dedup();
    causes.join(", ")
}

impl Settings for Connect {
    fn bootstrap(&self) -> Result<Vec<String>, Error> {
        self.servers().map_err(verbatim)
    }

    fn config(&self) -> Result<Config, Error> {
        Connect::config(self).map_err(verbatim)
    }

    fn timeout(&self) -> Duration {
        Connect::timeout(self)
    }

    fn explain(&self, unreachable: Unreachable) -> Error {
        verbatim(match unreachable {
            Unreachable::Cluster(errors) => {
                let causes = causes(errors);
                Failure::connection(format!("no broker answers: {causes}")).advise(
                    "start one (`millstream serve`) or name one with --bootstrap-server host:port",
                )
            }
            // No broker was asked, and the cause has its own remedy.
            Unreachable::NoTicket(errors) => Failure::connection(causes(errors)),
            Unreachable::Unknown(node, known) => {
                let known: Vec<String> = known.iter().map(ToString::to_string).collect();
                Failure::new(format!("there is no broker {node}"))
                    .advise(format!("there is {}", known.join(", ")))
            }
            // Its partitions and coordinators move, so a caller that looks them up again may retry.
            Unreachable::Fenced(node) => Failure::connection(format!("broker {node} is down or fenced"))
                .advise("see `millstream cluster health`"),
            Unreachable::Advertised(node, error) => Failure::from(error).advise(format!(
                "broker {node} tells clients this address: try again if it has just stopped, else see its advertised.listeners"
            )),
        })
    }
}

/// The error that converts back to a failure with the same text, and that is retriable if the failure is.
fn verbatim(failure: Failure) -> Error {
    match failure.is_connection() {
        true => Error::Network(failure.to_string()),
        false => Error::Protocol(failure.to_string()),
    }
}

/// The value of an outcome, or the broker's refusal of `subject`.
pub fn accepted<T>(outcome: Outcome<T>, subject: &str) -> Result<T, Failure> {
    Failure::check(subject, outcome.code, outcome.message.as_deref())?;
    Ok(outcome.value)
}

/// The value of a part of a snapshot, or why `subject` is missing.
pub fn required<'a, T>(part: &'a Result<T, Error>, subject: &str) -> Result<&'a T, Failure> {
    part.as_ref().map_err(|error| match error {
        Error::Broker { code, message, .. } => Failure::refused(subject, *code, message.as_deref()),
        error => error.clone().into(),
    })
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        let text = error.to_string();
        match error {
            Error::Closed {
                may_be_security: false,
                ..
            } => Failure::connection(text).advise("its log says why"),
            Error::Timeout { .. } => Failure::connection(text)
                .advise("see whether it is alive, or give it longer with --timeout"),
            Error::Closed { .. } => Failure::closed(text),
            Error::Network(_) | Error::NotKafka(_) => Failure::connection(text),
            Error::Unsupported(_) => {
                Failure::new(text).advise("`millstream cluster api-versions` lists what it serves")
            }
            Error::Handshake(_) | Error::Protocol(_) | Error::Broker { .. } => Failure::new(text),
        }
    }
}
