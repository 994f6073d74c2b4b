//! `millstream log-level`: the log levels of running brokers, through Kafka's BROKER_LOGGER resource (KIP-412).

use crate::client::{Connect, To, accepted};
use crate::failure::{Failure, warn};
use crate::output::{Out, Table};
use clap::{Args, Subcommand, ValueEnum};
use millstream::internal::ROOT_LOGGER;
use millstream::metadata::Resource;
use millstream::types::NodeId;
use millstream_client::internal::{AdminClient, ConfigChange, ConfigDetails, Routing};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Shows and changes the log levels of running brokers. A change lasts until the broker restarts.
#[derive(Args)]
pub(super) struct LogLevel {
    #[command(flatten)]
    connect: Connect,

    /// Only these brokers [default: all that are running].
    #[arg(long, value_name = "ID", value_delimiter = ',', global = true)]
    broker: Vec<i32>,

    /// This controller instead of brokers. The bootstrap server must be its controller listener.
    #[arg(long, value_name = "ID", conflicts_with = "broker", global = true)]
    controller: Option<i32>,

    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    /// Shows each broker's root level and the modules that differ from it (the default).
    Show {
        /// Show every module.
        #[arg(short, long)]
        all: bool,
    },
    /// Sets the level of one module, or of all modules without a level of their own.
    Set {
        /// The new level.
        #[arg(ignore_case = true)]
        level: Level,

        /// A module that `show --all` lists; the prefix `millstream.` is optional.
        #[arg(short, long, default_value = ROOT_LOGGER)]
        module: String,
    },
    /// Makes a module inherit its level again.
    Unset {
        /// A module that `show --all` lists; the prefix `millstream.` is optional.
        #[arg(short, long)]
        module: String,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Level {
    Off,
    Error,
    Warn,
    Info,
    Debug,
    Trace,
}

/// Levels by logger.
pub(super) type Levels = BTreeMap<String, String>;

impl LogLevel {
    pub(super) fn run(self) -> Result<(), Failure> {
        let routing = match self.controller {
            Some(_) => Routing::Pinned,
            None => Routing::InOrder,
        };
        let mut out = Out::new(self.connect.json);
        let mut client = AdminClient::new(Arc::new(self.connect), routing);
        let nodes = match self.controller {
            Some(id) => vec![NodeId(id)],
            None if self.broker.is_empty() => {
                let mut running = Vec::new();
                for (node, is_fenced) in client.fencing()? {
                    match is_fenced {
                        true => warn(format!("broker {node} is skipped: it is down or fenced")),
                        false => running.push(node),
                    }
                }
                running
            }
            None => self.broker.into_iter().map(NodeId).collect(),
        };
        let command = self.command.unwrap_or(Command::Show { all: false });
        let (mut done, mut failures) = (Vec::new(), Vec::new());
        for node in nodes {
            match command.run(&mut client, node) {
                Ok(levels) => done.push((node, levels)),
                Err(failure) => failures.push(failure),
            }
        }
        if !out.json && !done.is_empty() {
            out.table(&table(done.clone()))?;
        }
        let nodes = done
            .iter()
            .map(|(node, levels)| json!({ "id": node.0, "levels": levels }));
        out.conclude(|| json!({ "nodes": Value::from_iter(nodes) }), failures)
    }
}

impl Command {
    /// Returns the levels to show.
    fn run(&self, client: &mut AdminClient, node: NodeId) -> Result<Levels, Failure> {
        let mut levels = describe(client, node)?;
        let (module, level) = match self {
            Command::Show { all } => {
                let root = levels.get(ROOT_LOGGER).cloned();
                levels.retain(|name, level| {
                    *all || name == ROOT_LOGGER || Some(&*level) != root.as_ref()
                });
                return Ok(levels);
            }
            Command::Set { level, module } => (module, Some(format!("{level:?}").to_uppercase())),
            Command::Unset { module } => (module, None),
        };
        let mut names = ["", "millstream.", "millstream_"]
            .into_iter()
            .map(|prefix| format!("{prefix}{module}").replace("::", "."));
        let Some(logger) = names.find(|name| levels.contains_key(name)) else {
            return Err(
                Failure::missing(format!("node {node} has no module '{module}'"))
                    .advise("`millstream log-level show --all` lists them"),
            );
        };
        let change = level.as_deref();
        let changes = [(
            logger.as_str(),
            change.map_or(ConfigChange::Delete, ConfigChange::Set),
        )];
        let (to, name) = (To::Node(node), node.to_string());
        let altered = client.alter_configs(to, Resource::BROKER_LOGGER, &name, &changes, false)?;
        accepted(altered, &format!("node {node}"))?;
        let mut levels = describe(client, node)?;
        levels.retain(|name, _| *name == logger);
        Ok(levels)
    }
}

pub(super) fn describe(client: &mut AdminClient, node: NodeId) -> Result<Levels, Failure> {
    let (kind, names) = (Resource::BROKER_LOGGER, [node.to_string()]);
    let details = ConfigDetails::default();
    let mut levels = Levels::new();
    for (_, outcome) in client.describe_configs(To::Node(node), kind, &names, None, details)? {
        let loggers = accepted(outcome, &format!("node {node}"))?.into_iter();
        levels.extend(loggers.filter_map(|it| Some((it.name.into(), it.value?.into()))));
    }
    Ok(levels)
}

fn table(nodes: Vec<(NodeId, Levels)>) -> Table {
    let mut table = Table::new(&[">NODE", "MODULE", "LEVEL"]);
    for (node, mut levels) in nodes {
        let root = levels.remove_entry(ROOT_LOGGER);
        for (module, level) in root.into_iter().chain(levels) {
            table.row([node.to_string(), module, level]);
        }
    }
    table
}
