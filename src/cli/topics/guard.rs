//! Keeps commands from deleting the records of an internal topic by accident.

use crate::failure::{Failure, warn};
use clap::Args;
use millstream_client::internal::InternalTopic;
use std::io::IsTerminal;

#[derive(Args)]
pub(crate) struct Guard {
    /// Proceed even if that deletes the state that brokers keep in an internal topic.
    #[arg(long)]
    force: bool,
}

impl Guard {
    /// Checks an operation that would delete records of `topic`, which is one of `named` topics of the command.
    ///
    /// A program that names only a coordinator's topic or `_schemas` means it, as when it resets a test cluster, and is
    /// only warned. Among other names the topic has probably come from a listing. `__remote_log_metadata` passes for a
    /// user's topic in other tools' listings, so it always needs the flag.
    pub(crate) fn check(&self, topic: &str, named: usize) -> Result<(), Failure> {
        let Some(internal) = InternalTopic::named(topic).filter(|_| !self.force) else {
            return Ok(());
        };
        let danger = format!(
            "'{topic}' is internal: this can delete {}",
            internal.contents()
        );
        if internal != InternalTopic::RemoteMetadata
            && named == 1
            && !std::io::stdin().is_terminal()
        {
            warn(danger);
            return Ok(());
        }
        Err(Failure::new(danger).advise("use --force if you mean that"))
    }
}
