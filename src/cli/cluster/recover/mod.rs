//! `cluster recover`: rebuilds the metadata of a controller that has lost it. `millstream::recover` decides and writes.

mod gather;
mod report;

use crate::client::Connect;
use crate::failure::Failure;
use crate::output::{Out, list};
use crate::{key_value, serve};
use clap::Args;
use gather::Gathered;
use millstream::recover::{self, Options, Plan};
use millstream::sys::{self, Files};
use std::path::PathBuf;

/// Rebuilds the metadata of a controller that has lost it, from what the brokers hold. Only --execute writes it.
///
/// Run it on the controller's machine, as the user that runs the controller, while the controller is stopped. Name one
/// running broker with --bootstrap-server, which has no default here; the others are found through it.
#[derive(Args)]
pub(super) struct Recover {
    /// The controller's server.properties.
    #[arg(value_name = "server.properties")]
    file: Option<PathBuf>,

    /// Override a property from the file, as for serve; repeatable.
    #[arg(long = "override", value_name = "key=value", value_parser = key_value)]
    overrides: Vec<(String, String)>,

    /// Apply Kafka's environment variables, as for serve.
    #[arg(long)]
    kafka_env: bool,

    /// A log directory of a stopped broker, or a current copy of it; repeatable.
    #[arg(long = "directory", value_name = "PATH")]
    directories: Vec<PathBuf>,

    /// Go ahead without these brokers. Changes and records that only they have may be lost.
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    without: Vec<i32>,

    /// Replace the controller's metadata even if it is intact, or belongs to another cluster that has brokers; go ahead
    /// if remote storage cannot be listed.
    #[arg(long)]
    force: bool,

    /// Write the metadata. What it replaces is renamed, not deleted.
    #[arg(long)]
    execute: bool,
}

impl Recover {
    pub(super) fn run(self, connect: &Connect) -> Result<(), Failure> {
        let config = serve::configuration(self.file.as_deref(), &self.overrides, self.kafka_env)?;
        let servers = connect.named_servers()?;
        if servers.is_empty() {
            connect.report_ignored();
        }
        let gathered = Gathered::collect(connect, config.node_id, &servers, &self.directories)?;
        let options = Options {
            now: sys::clock().wall,
            seed: u64::from_ne_bytes(sys::random_bytes()),
            force: self.force,
        };
        let plan = recover::plan(&config, &Files, &gathered.sources, options);
        // A sole survivor has its own copy of the metadata, and expects no answer.
        let is_sole_survivor = plan.as_ref().is_ok_and(|plan| {
            plan.base.is_some() && !plan.unheard.is_empty() && self.gives_up_unheard(plan)
        });
        if !is_sole_survivor && let Some(failure) = gathered.unanswered() {
            return Err(failure);
        }
        let plan = plan?;
        if self.execute {
            if !self.gives_up_unheard(&plan) {
                let brokers = list(&plan.unheard);
                return Err(Failure::new(format!(
                    "brokers that were not heard from may have newer metadata or records: {brokers}"
                ))
                .advise(format!(
                    "name all their log directories with --directory, or go ahead with --without {brokers}"
                )));
            }
            plan.execute(&Files)?;
        }
        let mut out = Out::new(connect.json);
        if out.json {
            out.document(&report::document(&plan, &gathered, self.execute))?;
        } else {
            report::show(&mut out, &plan, &gathered, self.execute)?;
        }
        out.flush()
    }

    fn gives_up_unheard(&self, plan: &Plan) -> bool {
        let mut unheard = plan.unheard.iter();
        unheard.all(|node| self.without.contains(&node.0))
    }
}
