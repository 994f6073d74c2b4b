//! The uses of Kafka's scripts that serve as health checks, with those scripts' output. All other uses are refused.

use crate::client::{Client, Connect, To, accepted};
use crate::failure::Failure;
use crate::output::Out;
use clap::Parser;
use millstream::types::NodeId;
use millstream::wire::QuorumReplica;
use millstream_client::internal::{Quorum, address};
use serde_json::json;
use std::ffi::{OsStr, OsString};
use std::path::Path;

/// One of Kafka's scripts, and its only supported use.
pub(crate) struct Script {
    name: &'static str,
    /// The arguments that select that use, in any order.
    action: &'static [&'static str],
    /// The command for the script's other uses.
    replacement: &'static str,
    print: fn(&Options, &mut Client, &mut Out) -> Result<(), Failure>,
}

static SCRIPTS: [Script; 4] = [
    Script {
        name: "kafka-topics",
        action: &["--list"],
        replacement: "topics",
        print: list_topics,
    },
    Script {
        name: "kafka-broker-api-versions",
        action: &[],
        replacement: "cluster api-versions",
        print: list_api_versions,
    },
    Script {
        name: "kafka-cluster",
        action: &["cluster-id"],
        replacement: "cluster",
        print: show_cluster_id,
    },
    Script {
        name: "kafka-metadata-quorum",
        action: &["describe", "--status"],
        replacement: "cluster quorum",
        print: show_quorum,
    },
];

#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true)]
struct Options {
    #[command(flatten)]
    connect: Connect,
    #[arg(long)]
    exclude_internal: bool,
}

impl Script {
    /// The script at this path, with or without `.sh`.
    pub(crate) fn named(program: &OsStr) -> Option<&'static Script> {
        let name = Path::new(program).file_name()?.to_str()?;
        let name = name.strip_suffix(".sh").unwrap_or(name);
        SCRIPTS.iter().find(|script| script.name == name)
    }

    pub(crate) fn run(&self, arguments: &[OsString]) -> Result<(), Failure> {
        let options = self.parse(arguments)?;
        let mut out = Out::new(false);
        (self.print)(&options, &mut Client::new(&options.connect), &mut out)?;
        out.flush()
    }

    fn parse(&self, arguments: &[OsString]) -> Result<Options, Failure> {
        let refused = |why: &str| {
            let supported = [&[self.name], self.action].concat().join(" ");
            Failure::new(format!(
                "{why}: this is not Apache Kafka's {}, and supports only `{supported} --bootstrap-server HOST:PORT \
                 [--command-config FILE]`, for health checks",
                self.name
            ))
            .advise(format!("use `millstream {}`", self.replacement))
        };
        let words = arguments.iter().map(|word| word.to_string_lossy());
        let (action, others): (Vec<_>, Vec<_>) =
            words.partition(|word| self.action.contains(&word.as_ref()));
        if !(self.action.iter()).all(|needed| action.iter().any(|word| word == needed)) {
            return Err(refused("unsupported action"));
        }
        let others = others.iter().map(|word| as_own_option(word));
        Options::try_parse_from(others).map_err(|error| {
            let message = error.to_string();
            let first = message.lines().next().unwrap_or_default();
            refused(first.trim_start_matches("error: "))
        })
    }
}

/// Kafka's scripts also take `--config`, and servers with a protocol: `PLAINTEXT://kafka:9092`.
fn as_own_option(word: &str) -> String {
    let (name, value) = match word.find('=') {
        Some(at) if word.starts_with("--") => word.split_at(at + 1),
        _ if word.starts_with('-') => (word, ""),
        _ => ("", word),
    };
    let name = match name {
        "--config" | "-c" => "--command-config",
        "--config=" => "--command-config=",
        name => name,
    };
    let servers = value.split(',');
    let servers: Vec<&str> = servers
        .map(|server| server.split_once("://").map_or(server, |it| it.1))
        .collect();
    format!("{name}{}", servers.join(","))
}

fn list_topics(options: &Options, client: &mut Client, out: &mut Out) -> Result<(), Failure> {
    let mut topics = client.topics(None, false)?;
    topics.retain(|topic| !(options.exclude_internal && topic.internal));
    topics.iter().try_for_each(|topic| out.line(&topic.name))
}

/// As Kafka's script, it succeeds if only some brokers respond: a health check must not depend on the others.
fn list_api_versions(_: &Options, client: &mut Client, out: &mut Out) -> Result<(), Failure> {
    let mut brokers = client.cluster()?.brokers;
    brokers.retain(|broker| !broker.is_fenced);
    let live = crate::cluster::live_brokers(client.options(), &brokers);
    for broker in brokers {
        let (id, rack) = (broker.broker_id, broker.rack.as_deref().unwrap_or("null"));
        let address = address(&broker.host, broker.port);
        let node = format!("{address} (id: {id} rack: {rack} isFenced: false)");
        let versions = live
            .contains(&id)
            .then(|| client.versions(To::Node(NodeId(id))));
        let Some(Ok(versions)) = versions else {
            out.line(format!("{node} -> ERROR: it does not respond"))?;
            continue;
        };
        let apis = versions.iter().map(|(key, (first, last))| {
            let range = match first == last {
                true => last.to_string(),
                false => format!("{first} to {last}"),
            };
            format!("\t{}({}): {range} [usable: {last}]", key.name(), key.0)
        });
        out.line(format!("{node} -> ("))?;
        out.bytes(apis.collect::<Vec<_>>().join(",\n").as_bytes())?;
        out.bytes(b"\n)\n")?;
    }
    Ok(())
}

fn show_cluster_id(_: &Options, client: &mut Client, out: &mut Out) -> Result<(), Failure> {
    out.line(format!("Cluster ID: {}", client.cluster()?.cluster_id))
}

fn show_quorum(_: &Options, client: &mut Client, out: &mut Out) -> Result<(), Failure> {
    let cluster_id = client.cluster()?.cluster_id;
    let quorum: Option<Quorum> = accepted(client.describe_quorum()?, "the quorum")?;
    let quorum = quorum.ok_or_else(|| Failure::new("the broker does not describe the quorum"))?;
    let leader = quorum.voter(quorum.leader);
    let slowest = quorum.voters.iter().min_by_key(|it| it.log_end_offset);
    let (lag, lag_ms) = leader.zip(slowest).map_or((0, -1), |(leader, slowest)| {
        let times = [leader, slowest].map(|it| it.last_caught_up_timestamp);
        let lag_ms = match times.iter().all(|time| *time >= 0) {
            true => times[0] - times[1],
            false => -1,
        };
        let lag = leader.log_end_offset.saturating_sub(slowest.log_end_offset);
        (lag, lag_ms)
    });
    let list = |replicas: &[QuorumReplica]| {
        let replicas = replicas.iter().map(|replica| {
            let (id, directory) = (replica.replica_id, replica.replica_directory_id);
            let endpoints = quorum.listeners.get(&id).map_or_else(String::new, |it| {
                let endpoint = format!("{}://{}", it.name, address(&it.host, it.port.into()));
                format!(r#", "endpoints": [{}]"#, json!(endpoint))
            });
            format!(r#"{{"id": {id}, "directoryId": "{directory}"{endpoints}}}"#)
        });
        format!("[{}]", replicas.collect::<Vec<_>>().join(", "))
    };
    for (label, value) in [
        ("ClusterId:", cluster_id),
        ("LeaderId:", quorum.leader.to_string()),
        ("LeaderEpoch:", quorum.epoch.to_string()),
        ("HighWatermark:", quorum.high_watermark.to_string()),
        ("MaxFollowerLag:", lag.to_string()),
        ("MaxFollowerLagTimeMs:", lag_ms.to_string()),
        ("CurrentVoters:", list(&quorum.voters)),
        ("CurrentObservers:", list(&quorum.observers)),
    ] {
        out.line(format!("{label:<24}{value}"))?;
    }
    Ok(())
}
