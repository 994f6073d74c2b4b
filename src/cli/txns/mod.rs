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
use millstream_client::internal::is_moving;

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
    let is_retriable =
        |code| is_stale(code) || is_moving(code) || code == ErrorCode::CONCURRENT_TRANSACTIONS;
    let result = Deadline::after(client.timeout()).retry(
        || attempt(client),
        |result| result.as_ref().is_err_and(|code| is_retriable(*code)),
    )?;
    result.map_err(|code| Failure::refused(subject, code, None))
}
