//! `millstream tiers`: where the records of tiered topics are, and commands that read the bucket itself.

mod archive;
mod batches;
mod damage;
mod reclaim;
mod restore;
mod show;
mod verify;

use crate::client::Connect;
use crate::failure::Failure;
use crate::{key_value, serve};
use clap::{Args, Subcommand};
use millstream_remote::RemoteStorage;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Requests to the store that are in flight at once.
const THREADS: usize = 8;

/// Shows what tiered topics hold on disk and in remote storage, verifies a bucket, or restores topics from one.
#[derive(Args)]
pub(super) struct Tiers {
    #[command(flatten)]
    connect: Connect,

    /// Only these topics.
    #[arg(
        short,
        long,
        value_name = "TOPIC",
        value_delimiter = ',',
        global = true
    )]
    topic: Vec<String>,

    /// List each partition with its offsets, not only the totals.
    #[arg(short, long)]
    partitions: bool,

    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    Verify(verify::Verify),
    Restore(restore::Restore),
    Reclaim(reclaim::Reclaim),
}

impl Tiers {
    pub(super) fn run(mut self) -> Result<(), Failure> {
        self.topic.sort_unstable();
        self.topic.dedup();
        match self.command {
            None => show::run(&self.connect, &self.topic, self.partitions),
            Some(Command::Verify(verify)) => verify.run(&self.topic, self.connect.json),
            Some(Command::Reclaim(reclaim)) => reclaim.run(&self.connect, &self.topic),
            Some(Command::Restore(restore)) => restore.run(&self.connect, &self.topic),
        }
    }
}

// The store, by the settings of a broker.
#[derive(Args)]
struct Store {
    /// A broker's properties, which name the bucket and its credentials.
    #[arg(value_name = "server.properties")]
    file: Option<PathBuf>,

    /// Override a property from the file, as for serve; repeatable.
    #[arg(long = "override", value_name = "key=value", value_parser = key_value)]
    overrides: Vec<(String, String)>,

    /// Apply Kafka's environment variables, as for serve.
    #[arg(long)]
    kafka_env: bool,
}

impl Store {
    fn open(&self) -> Result<RemoteStorage, Failure> {
        let config = serve::configuration(self.file.as_deref(), &self.overrides, self.kafka_env)?;
        config.remote_storage().cloned().ok_or_else(|| {
            Failure::new("these properties have no remote storage").advise(
                "name the server.properties of a broker with remote.log.storage.system.enable=true",
            )
        })
    }
}

/// Maps the items on several threads, and keeps their order. It stops at the first failure.
fn in_parallel<T: Sync, R: Send>(
    items: &[T],
    work: impl Fn(&T) -> Result<R, Failure> + Sync,
) -> Result<Vec<R>, Failure> {
    let next = AtomicUsize::new(0);
    let worker = || {
        let mut results = Vec::new();
        loop {
            let index = next.fetch_add(1, Ordering::Relaxed);
            let Some(item) = items.get(index) else {
                return results;
            };
            let result = work(item).inspect_err(|_| next.store(items.len(), Ordering::Relaxed));
            results.push((index, result));
        }
    };
    let mut results: Vec<_> = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..THREADS.min(items.len()))
            .map(|_| scope.spawn(worker))
            .collect();
        workers
            .into_iter()
            .flat_map(|worker| worker.join().expect("a panic aborts"))
            .collect()
    });
    results.sort_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect()
}
