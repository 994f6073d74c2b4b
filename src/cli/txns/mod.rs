//! `millstream txns`: transactions as their coordinators and the partition leaders see them. It works with Millstream
//! and with Apache Kafka.

mod abort;
mod coordinators;
mod partitions;
mod show;

use crate::client::{Client, Connect, Deadline, is_stale};
use crate::failure::Failure;
use clap::{Args, Subcommand};
use millstream::wire::ErrorCode;
use std::time::Duration;

const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// Lists transactions, shows which ones block read_committed consumers, and aborts them.
#[derive(Args)]
pub(super) struct Txns {
    #[command(flatten)]
    connect: Connect,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    List(show::List),
    Describe(show::Describe),
    Abort(abort::Abort),
}

impl Txns {
    pub(super) fn run(self) -> Result<(), Failure> {
        match self.command {
            Command::List(list) => list.run(&self.connect),
            Command::Describe(describe) => describe.run(&self.connect),
            Command::Abort(abort) => abort.run(&self.connect),
        }
    }
}

/// The outcome of one attempt: a result, a broker's error code, or a failure to get a response.
type Attempt<T> = Result<Result<T, ErrorCode>, Failure>;

/// Repeats an attempt while leaders or coordinators move, until the client's timeout.
fn retry<T>(
    client: &mut Client,
    subject: &str,
    mut attempt: impl FnMut(&mut Client) -> Attempt<T>,
) -> Result<T, Failure> {
    let deadline = Deadline::after(client.timeout());
    loop {
        let error = match attempt(client)? {
            Ok(result) => return Ok(result),
            Err(error) => error,
        };
        let is_retriable = is_stale(error)
            || matches!(
                error,
                ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
                    | ErrorCode::COORDINATOR_NOT_AVAILABLE
                    | ErrorCode::NOT_COORDINATOR
                    | ErrorCode::CONCURRENT_TRANSACTIONS
            );
        if !is_retriable || deadline.left().is_none_or(|left| left <= RETRY_BACKOFF) {
            return Err(Failure::refused(subject, error, None));
        }
        std::thread::sleep(RETRY_BACKOFF);
    }
}
