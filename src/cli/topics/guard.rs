//! Keeps commands from deleting the records of an internal topic by accident.

use crate::client::Client;
use crate::failure::Failure;
use clap::Args;
use millstream_client::internal::{InternalTopic, InternalTopics};

#[derive(Args)]
pub(crate) struct Guard {
    /// Proceed even if that deletes the state that brokers keep in an internal topic.
    #[arg(long)]
    force: bool,
}

impl Guard {
    /// The topics whose records the command must not delete.
    pub(crate) fn protected(&self, client: &mut Client) -> Result<Protected, Failure> {
        Ok(Protected(match self.force {
            true => None,
            false => Some(client.internal_topics()?),
        }))
    }
}

pub(crate) struct Protected(Option<InternalTopics>);

impl Protected {
    /// Checks an operation that deletes records of `topic`.
    pub(crate) fn check(&self, topic: &str) -> Result<(), Failure> {
        self.check_if(topic, |_| true)
    }

    /// The same for one that does so only in some kinds of topics.
    pub(crate) fn check_if(
        &self,
        topic: &str,
        deletes: impl FnOnce(&InternalTopic) -> bool,
    ) -> Result<(), Failure> {
        let internal = self.0.as_ref().and_then(|all| all.get(topic));
        let Some(internal) = internal.filter(deletes) else {
            return Ok(());
        };
        let danger = format!(
            "'{topic}' is internal: this can delete {}",
            internal.contents()
        );
        Err(Failure::new(danger).advise("use --force if you mean that"))
    }
}
