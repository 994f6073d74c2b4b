//! Keeps commands from deleting the records of an internal topic by accident.

use crate::client::{Client, To, resource};
use crate::failure::{Failure, warn};
use clap::Args;
use millstream::wire::ErrorCode;
use millstream_client::internal::{InternalTopic, RestRequest};
use std::io::IsTerminal;

const REGISTRY_LISTENER: &str = "millstream.schema.registry.listener";
const REGISTRY_TOPIC: &str = "millstream.schema.registry.topic";

#[derive(Args)]
pub(crate) struct Guard {
    /// Proceed even if that deletes the state that brokers keep in an internal topic.
    #[arg(long)]
    force: bool,
}

impl Guard {
    /// Checks an operation that would delete records of `topic`, which is one of `named` topics of the command.
    ///
    /// A program that names only a coordinator's topic means it, as when it resets a test cluster, and is only warned.
    /// Among other names the topic has probably come from a listing. `__remote_log_metadata` passes for a user's topic
    /// in other tools' listings, so it always needs the flag. So does `_schemas` while the brokers' registry uses it,
    /// because the records of other topics cannot be decoded without it.
    pub(crate) fn check(
        &self,
        client: &mut Client,
        topic: &str,
        named: usize,
    ) -> Result<(), Failure> {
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
            && (internal != InternalTopic::Schemas || !is_used_by_registry(client, topic)?)
        {
            warn(danger);
            return Ok(());
        }
        Err(Failure::new(danger).advise("use --force if you mean that"))
    }
}

/// Whether the topic, which has the registry's default name, exists and holds the state of any broker's registry.
fn is_used_by_registry(client: &mut Client, topic: &str) -> Result<bool, Failure> {
    let found = client.topics(Some(&[topic]), false)?.pop();
    if found.is_none_or(|it| it.error == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) {
        return Ok(false);
    }
    let mut is_described = false;
    for node in client.brokers()? {
        let (names, keys) = ([node.to_string()], [REGISTRY_LISTENER, REGISTRY_TOPIC]);
        let described = client.config_values(To::Node(node), resource::BROKER, &names, &keys);
        let Some(values) = described.ok().and_then(|mut all| all.pop()?.1.ok()) else {
            continue;
        };
        let (listener, own_topic) = (values.get(REGISTRY_LISTENER), values.get(REGISTRY_TOPIC));
        if listener.is_some_and(|it| !it.trim().is_empty())
            && own_topic.is_none_or(|it| it.trim() == topic)
        {
            return Ok(true);
        }
        is_described = true;
    }
    if is_described {
        return Ok(false);
    }
    // A user without DescribeConfigs on the cluster can still tell whether a registry answers.
    let request = RestRequest {
        method: "GET",
        target: "/",
        body: &[],
    };
    Ok(client.call_schema_registry(To::Any, request)?.is_some())
}
