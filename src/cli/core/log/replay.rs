//! `log replay`: writes a stopped broker's journals back to its segments.

use crate::failure::{Failure, warn};
use crate::output::{Out, plural};
use clap::Args;
use millstream::internal::{REPLAY_SYNC_THREADS, Replayed, replay_journals};
use millstream::io::{Disk, File};
use millstream::metadata::MetaProperties;
use millstream::shard::LOCK;
use millstream::sys::Files;
use serde_json::json;
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

/// Writes a stopped broker's journals back to its segments, and removes them.
///
/// The broker does this when it starts. After a crash or a power failure, run it before Apache Kafka or an earlier
/// release opens the directories, and before you take single partitions to another machine. Until then a line in
/// meta.properties keeps those brokers out: do not edit it, and do not move or delete the journals. Name all of a broker's
/// directories at once, so that partitions are found in any of them. Records that fit no log are kept in the
/// quarantine. If a file cannot be read or written, the rest is replayed, the journals stay, and the status is 1. The command
/// can be repeated, and does nothing after a clean shutdown.
#[derive(Args)]
pub(super) struct Replay {
    /// The directories of the broker's log.dirs.
    #[arg(required = true, value_name = "LOG_DIR")]
    log_dirs: Vec<PathBuf>,

    /// Print JSON.
    #[arg(long)]
    json: bool,
}

impl Replay {
    pub(super) fn print(self, writer: Box<dyn Write>) -> Result<(), Failure> {
        let mut out = Out::to(writer, self.json);
        let (mut results, mut first_failure) = (Vec::new(), None);
        for (log_dir, result) in self.log_dirs.iter().zip(replay(&self.log_dirs)) {
            let Replayed {
                journals,
                segments,
                bytes,
                invalid_blocks,
                unplaced,
                failures,
                warning,
            } = match result {
                Ok(replayed) => replayed,
                Err(failure) => {
                    first_failure.get_or_insert(failure);
                    continue;
                }
            };
            if let Some(warning) = warning {
                warn(warning);
            }
            let unplaced = Vec::from_iter(unplaced.iter().map(|it| it.display().to_string()));
            let path = log_dir.display().to_string();
            if self.json {
                results.push(json!({
                    "log_dir": path,
                    "journals": journals,
                    "segments": segments,
                    "bytes": bytes,
                    "invalid_blocks": invalid_blocks,
                    "unplaced": unplaced,
                    "failures": failures,
                }));
            } else if journals == 0 {
                out.line(format!("{path}: no journal"))?;
            } else {
                out.line(format!(
                    "{path}: replayed {bytes} {} of {journals} {} into {segments} {}, skipped {invalid_blocks} {}",
                    plural(bytes, "byte"),
                    plural(journals, "journal"),
                    plural(segments, "segment"),
                    plural(invalid_blocks, "invalid block"),
                ))?;
                for entry in unplaced {
                    out.line(format!("  records that fit no log are kept in {entry}"))?;
                }
                for failure in &failures {
                    out.line(format!("  {failure}"))?;
                }
            }
            if let Some(cause) = failures.first() {
                let failure = Failure::new(format!("{path} keeps its journals: {cause}"));
                first_failure
                    .get_or_insert(failure.advise("remove the cause and repeat the command"));
            }
        }
        if self.json && !results.is_empty() {
            out.document(&results.into())?;
        }
        out.flush()?;
        first_failure.map_or(Ok(()), Err)
    }
}

/// Replays the directories of each broker together. Returns a result for each.
fn replay(log_dirs: &[PathBuf]) -> Vec<Result<Replayed, Failure>> {
    let mut results = Vec::from_iter(log_dirs.iter().map(|_| Ok(Replayed::default())));
    let mut brokers: BTreeMap<_, Vec<(usize, Lock)>> = BTreeMap::new();
    for (index, log_dir) in log_dirs.iter().enumerate() {
        let is_same = |other: &PathBuf| {
            fs::canonicalize(other)
                .is_ok_and(|it| fs::canonicalize(log_dir).is_ok_and(|own| own == it))
        };
        if log_dirs[..index].iter().any(is_same) {
            continue;
        }
        match Lock::take(log_dir) {
            Ok(lock) => brokers
                .entry(broker_of(log_dir))
                .or_default()
                .push((index, lock)),
            Err(failure) => results[index] = Err(failure),
        }
    }
    for locks in brokers.into_values() {
        let paths = Vec::from_iter(locks.iter().map(|(index, _)| log_dirs[*index].clone()));
        for ((index, lock), replayed) in
            locks
                .into_iter()
                .zip(replay_journals(&Files, &paths, REPLAY_SYNC_THREADS))
        {
            results[index] = lock
                .release()
                .and(replayed)
                .map_err(|error| failure(&log_dirs[index], &error));
        }
    }
    results
}

/// The cluster id and the node id of a log directory, if they can be read.
fn broker_of(log_dir: &Path) -> Option<(String, i32)> {
    let meta = MetaProperties::parse(&fs::read_to_string(log_dir.join(MetaProperties::NAME)).ok()?)
        .ok()?;
    Some((meta.cluster_id, meta.node_id.0))
}

/// The lock of a log directory.
struct Lock {
    _file: File,
    /// Its file, if that did not exist before.
    created: Option<PathBuf>,
}

impl Lock {
    fn take(log_dir: &Path) -> Result<Lock, Failure> {
        let failure = |error| failure(log_dir, &error);
        if !log_dir
            .join(MetaProperties::NAME)
            .try_exists()
            .map_err(failure)?
        {
            let what = format!(
                "{} is not a log directory: it has no {}",
                log_dir.display(),
                MetaProperties::NAME
            );
            return Err(Failure::new(what).advise("name the directories of the broker's log.dirs"));
        }
        let path = log_dir.join(LOCK);
        let created = (!path.exists()).then(|| path.clone());
        let _file = Files.lock(&path).map_err(failure)?;
        Ok(Lock { _file, created })
    }

    /// The broker could not open a lock file of another user.
    fn release(self) -> io::Result<()> {
        self.created
            .as_ref()
            .map_or(Ok(()), |path| Files.unlink(path))
    }
}

fn failure(log_dir: &Path, error: &io::Error) -> Failure {
    let path = log_dir.display();
    match error.kind() {
        ErrorKind::WouldBlock => {
            Failure::new(format!("{path} is in use by a broker")).advise("stop the broker first")
        }
        _ => Failure::new(format!("{path}: {error}")),
    }
}
