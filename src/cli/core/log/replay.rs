//! `log replay`: writes a stopped broker's journals back to its segments.

use crate::failure::{Failure, warn};
use crate::output::{Out, plural};
use clap::Args;
use millstream::internal::{REPLAY_SYNC_THREADS, Replayed, replay_journals};
use millstream::io::Disk;
use millstream::metadata::MetaProperties;
use millstream::shard::LOCK;
use millstream::sys::Files;
use serde_json::json;
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

/// Writes a stopped broker's journals back to its segments, and removes them.
///
/// The broker does this when it starts. After a crash or a power failure, run it before Apache Kafka or an earlier
/// release opens the directories, and before you move or copy single partitions. Until then a line in meta.properties
/// keeps those brokers out: do not edit it, and do not move or delete the journals. Records that fit no log are kept in the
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
        for log_dir in &self.log_dirs {
            let Replayed {
                journals,
                segments,
                bytes,
                invalid_blocks,
                unplaced,
                failures,
                warning,
            } = match replay(log_dir) {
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

fn replay(log_dir: &Path) -> Result<Replayed, Failure> {
    let path = log_dir.display();
    let failure = |error: io::Error| match error.kind() {
        ErrorKind::WouldBlock => {
            Failure::new(format!("{path} is in use by a broker")).advise("stop the broker first")
        }
        _ => Failure::new(format!("{path}: {error}")),
    };
    if !log_dir
        .join(MetaProperties::NAME)
        .try_exists()
        .map_err(failure)?
    {
        let what = format!(
            "{path} is not a log directory: it has no {}",
            MetaProperties::NAME
        );
        return Err(Failure::new(what).advise("name the directories of the broker's log.dirs"));
    }
    let lock_path = log_dir.join(LOCK);
    let had_lock_file = lock_path.exists();
    let _lock = Files.lock(&lock_path).map_err(failure)?;
    let replayed = replay_journals(&Files, log_dir, REPLAY_SYNC_THREADS);
    // The broker could not open a lock file of another user.
    if !had_lock_file {
        Files.unlink(&lock_path).map_err(failure)?;
    }
    replayed.map_err(failure)
}
