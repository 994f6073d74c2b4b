//! `millstream debug bundle`: one archive with what a bug report needs, without secrets or records.
//!
//! ```text
//! remote    the parts that come from the cluster
//! local     the parts that come from this machine
//! child     runs another command of this program and takes its JSON
//! redact    removes secrets; every part passes through it
//! archive   the .tar.gz file
//! ```
//!
//! Parts are collected concurrently under one deadline, so a hung broker costs only the parts that need it.

mod archive;
mod child;
mod local;
mod remote;

use crate::client::{Connect, Deadline};
use crate::failure::{Failure, warn};
use crate::output::{Out, plural};
use crate::time;
use archive::Archive;
use clap::{Args, Subcommand};
use millstream::types::Timestamp;
use millstream_cli_core::redact;
use millstream_client::clock::wall_ms;
use redact::{Content, Redactor};
use serde_json::json;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

/// Parts that are collected at once. Most of them wait for a broker.
const WORKERS: usize = 24;

/// A request may take this fraction of the time limit, so that a part outlasts a few hung brokers.
const REQUESTS_PER_TIME_LIMIT: u32 = 6;

/// How long after the deadline a worker may still be ending its child process.
const GRACE: Duration = Duration::from_secs(1);

const TIMED_OUT: &str = "not finished within --time-limit";

/// Collects information for troubleshooting.
#[derive(Args)]
pub(super) struct Troubleshoot {
    #[command(flatten)]
    connect: Connect,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Bundle(Bundle),
}

/// Writes a .tar.gz with the cluster's state for a bug report, without secrets or records.
///
/// It has the names of topics, groups, clients, users and hosts. Parts that cannot be collected are named in
/// manifest.json and on stderr, and the exit status is still 0.
#[derive(Args)]
struct Bundle {
    /// The file to create [default: millstream-bundle-TIME.tar.gz].
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,

    /// Give up on unfinished parts after this many seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=3600))]
    time_limit: u64,

    /// How long `doctor` watches the cluster, in seconds; at most a quarter of --time-limit.
    #[arg(short, long, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..),
        default_value_t = millstream_doctor::Options::default().interval.as_secs())]
    interval: u64,

    #[command(flatten)]
    node: local::Node,
}

/// A file of the bundle, and how to collect it.
struct Part {
    name: String,
    collect: Box<dyn FnOnce() -> Result<Content, Failure> + Send>,
}

impl Part {
    fn new(
        name: impl Into<String>,
        collect: impl FnOnce() -> Result<Content, Failure> + Send + 'static,
    ) -> Part {
        Part {
            name: name.into(),
            collect: Box::new(collect),
        }
    }
}

impl Troubleshoot {
    pub(super) fn run(self) -> Result<(), Failure> {
        let Command::Bundle(bundle) = self.command;
        bundle.run(&self.connect)
    }
}

impl Bundle {
    fn run(self, connect: &Connect) -> Result<(), Failure> {
        let properties = connect.properties_with_password()?;
        let mut redactor = Redactor::default();
        redactor.learn(&properties);
        let now = Timestamp(wall_ms());
        let created = time::format(now);
        let stamp = created[..created.len() - ".000Z".len()].replace(['-', ':'], "");
        let directory = format!("millstream-bundle-{stamp}Z");
        let path = self
            .output
            .unwrap_or_else(|| format!("{directory}.tar.gz").into());
        let mut archive = Archive::create(&path, directory, now)?;

        let limit = Duration::from_secs(self.time_limit);
        let deadline = Deadline::after(limit);
        let mut parts = self.node.parts(&mut redactor, deadline);
        let connect = connect.with_timeout_max(limit / REQUESTS_PER_TIME_LIMIT);
        let interval = self.interval.min(self.time_limit / 4).max(1);
        match remote::parts(&connect, &properties, interval, deadline) {
            Ok(remote) => parts.extend(remote),
            Err(failure) if parts.is_empty() => return Err(failure),
            Err(failure) => parts.push(Part::new("cluster.json", || Err(failure))),
        }
        let total = parts.len();
        let mut errors = collect(parts, deadline, |name, content| {
            archive.add(name, &redactor.render(content))
        })?;
        for error in errors.values_mut() {
            *error = redactor.text(error);
        }
        let mut manifest = json!({
            "version": env!("CARGO_PKG_VERSION"),
            "created": created,
            "parts": total,
            "incomplete": errors,
        });
        archive.add("manifest.json", &format!("{manifest:#}\n"))?;
        archive.finish()?;

        let mut out = Out::new(connect.json);
        if out.json {
            manifest["path"] = path.display().to_string().into();
            out.document(&manifest)?;
            return out.flush();
        }
        for (name, error) in &errors {
            warn(format_args!("{name}: {error}"));
        }
        out.line(format!(
            "wrote {}: {total} {}, {} incomplete",
            path.display(),
            plural(total as u64, "part"),
            errors.len()
        ))?;
        out.flush()
    }
}

/// Stores the parts as they arrive, and returns why the others are missing or incomplete. A worker that is still
/// blocked at the deadline ends with the process.
fn collect(
    parts: Vec<Part>,
    deadline: Deadline,
    mut store: impl FnMut(&str, Content) -> Result<(), Failure>,
) -> Result<BTreeMap<String, String>, Failure> {
    let unfinished = |part: &Part| (part.name.clone(), TIMED_OUT.to_owned());
    let mut errors: BTreeMap<String, String> = parts.iter().map(unfinished).collect();
    let queue = Arc::new(Mutex::new(parts.into_iter()));
    let (sender, results) = mpsc::channel();
    for _ in 0..WORKERS.min(errors.len()) {
        let (queue, sender) = (queue.clone(), sender.clone());
        let next = move || deadline.left().and_then(|_| queue.lock().ok()?.next());
        std::thread::spawn(move || {
            while let Some(part) = next() {
                let _ = sender.send((part.name, (part.collect)()));
            }
        });
    }
    drop(sender);
    let end = deadline.postponed(GRACE);
    while let Ok((name, result)) = results.recv_timeout(end.left().unwrap_or_default()) {
        match &result {
            Ok(Content::Partial(_, error)) => errors.insert(name.clone(), error.clone()),
            Ok(_) => errors.remove(&name),
            Err(failure) => errors.insert(name.clone(), failure.to_string()),
        };
        if let Ok(content) = result {
            store(&name, content)?;
        }
    }
    Ok(errors)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn part_that_never_ends_is_named_and_the_others_are_stored() {
        let (_held, never) = mpsc::channel::<()>();
        let parts = vec![
            Part::new("hung", move || {
                Ok(Content::Text(format!("{:?}", never.recv())))
            }),
            Part::new("failed", || Err(Failure::new("refused"))),
            Part::new("fine", || Ok(Content::Text(String::new()))),
        ];
        let mut stored = Vec::new();
        let errors = collect(parts, Deadline::after(GRACE), |name, _| {
            stored.push(name.to_owned());
            Ok(())
        });
        assert_eq!(stored, ["fine"]);
        assert_eq!(
            json!(errors.unwrap()),
            json!({ "failed": "refused", "hung": TIMED_OUT })
        );
    }
}
