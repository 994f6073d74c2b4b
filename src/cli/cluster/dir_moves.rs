//! `cluster log-dirs move`: moves replicas between the log directories of one broker (KIP-113).
//!
//! The broker copies each replica into a *future* log, which then replaces the current one. DescribeLogDirs lists both
//! meanwhile, so the command keeps no state.

use super::log_dirs::symptoms;
use super::selection::Selection;
use crate::client::{Client, Connect, Deadline, Part, To, accepted, group_by};
use crate::failure::Failure;
use crate::output::{Out, Table, counted};
use crate::stats::size;
use clap::{ArgGroup, Args};
use millstream::sorted::SortedMap;
use millstream::types::NodeId;
use millstream::wire::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse, ErrorCode,
};
use millstream_client::internal::LogDir;
use millstream_doctor::internal::name_partitions;
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

/// Between two looks at the moves.
const PAUSE: Duration = Duration::from_millis(250);
/// Between two lines of progress, unless a move ends.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// How long a replica may be unavailable while its future log replaces it.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(10);
/// The replicas of one request, below the brokers' limit.
const BATCH: usize = 1000;

/// Plans moves of replicas between the log directories of one broker; --execute runs them.
///
/// The largest replica is placed first, each in the directory that then has the most free space.
#[derive(Args)]
#[command(group(ArgGroup::new("what").required(true).multiple(true).args(["topic", "from", "follow", "cancel"])))]
#[command(group(ArgGroup::new("where").required(true).multiple(true).args(["from", "to", "follow", "cancel"])))]
pub(super) struct MoveReplicas {
    /// The broker.
    #[arg(long, value_name = "ID")]
    broker: i32,

    #[command(flatten)]
    selection: Selection,

    /// Move the replicas out of this directory.
    #[arg(long, value_name = "DIRECTORY")]
    from: Option<String>,

    /// Move them into these directories [default: all others that are not cordoned].
    #[arg(long, value_name = "DIRECTORY", value_delimiter = ',')]
    to: Vec<String>,

    /// Start the moves and wait for them. Ctrl-C leaves them running.
    #[arg(long)]
    execute: bool,

    /// Wait for running moves.
    #[arg(long, conflicts_with_all = ["from", "to", "execute", "cancel"])]
    follow: bool,

    /// Cancel running moves.
    #[arg(long, conflicts_with_all = ["from", "to", "execute"])]
    cancel: bool,
}

struct Move {
    part: Part,
    from: String,
    to: String,
    bytes: i64,
}

/// A broker's log directories at one moment.
struct Layout {
    dirs: Vec<LogDir>,
    /// The directory and the size of each selected replica, and of its future log.
    current: SortedMap<Part, (String, i64)>,
    future: SortedMap<Part, (String, i64)>,
}

impl MoveReplicas {
    pub(super) fn run(self, connect: &Connect) -> Result<(), Failure> {
        let (mut client, mut out) = (Client::new(connect), Out::new(connect.json));
        if !self.selection.topic.is_empty() {
            self.selection.topics(&mut client)?;
        }
        let layout = self.layout(&mut client)?;
        let moves = match self.follow || self.cancel {
            true => layout.running(),
            false => self.plan(&layout)?,
        };
        if !out.json && !moves.is_empty() {
            show(&mut out, &moves)?;
        }
        let count = counted(moves.len(), "move");
        let summary = if moves.is_empty() {
            match self.follow || self.cancel {
                true => "no move is running".to_owned(),
                false => "nothing has to move".to_owned(),
            }
        } else if self.cancel {
            self.alter(&mut client, &moves, |it| &it.from)
                .map_err(|failure| self.explain_stall(&mut client, &moves).unwrap_or(failure))?;
            format!("{count} cancelled")
        } else if self.execute || self.follow {
            if self.execute {
                self.alter(&mut client, &moves, |it| &it.to)?;
            }
            self.await_moves(&mut client, &mut out, &moves)?;
            format!("{count} completed")
        } else {
            "dry run; use --execute to apply".to_owned()
        };
        let document = json!({
            "broker": self.broker,
            "moves": Value::from_iter(moves.iter().map(Move::document)),
            "executed": (self.execute || self.follow) && !moves.is_empty(),
            "cancelled": self.cancel && !moves.is_empty(),
        });
        out.finish(summary, &document)
    }

    fn layout(&self, client: &mut Client) -> Result<Layout, Failure> {
        let described = client.describe_log_dirs(To::Node(NodeId(self.broker)), None)?;
        let dirs = accepted(described, &format!("broker {}", self.broker))?;
        let (mut current, mut future) = (SortedMap::new(), SortedMap::new());
        for dir in &dirs {
            for (topic, replicas) in &dir.replicas {
                for replica in replicas {
                    let part = (topic.clone(), replica.partition_index);
                    let logs = if replica.is_future_key {
                        &mut future
                    } else {
                        &mut current
                    };
                    if self.selection.contains(&part) {
                        logs.insert(part, (dir.path.clone(), replica.partition_size));
                    }
                }
            }
        }
        Ok(Layout {
            dirs,
            current,
            future,
        })
    }

    fn plan(&self, layout: &Layout) -> Result<Vec<Move>, Failure> {
        let broker = self.broker;
        if !layout.future.is_empty() {
            let named = name_partitions(layout.future.keys());
            return Err(
                Failure::new(format!("broker {broker} is already moving {named}"))
                    .advise("wait with --follow, or stop that with --cancel"),
            );
        }
        if let Some(dir) = layout.dirs.iter().find(|dir| !dir.error.is_none()) {
            return Err(Failure::new(format!(
                "{} is offline, so broker {broker} starts no move",
                dir.path
            ))
            .advise("restart the broker with a working disk, or without that directory"));
        }
        if !self.selection.topic.is_empty() && layout.current.is_empty() {
            return Err(Failure::missing(format!(
                "broker {broker} has no replica of these partitions"
            ))
            .advise("`millstream cluster move` moves replicas between brokers"));
        }
        let from = self
            .from
            .as_deref()
            .map(|path| layout.dir(path))
            .transpose()?;
        let from = from.map(|dir| dir.path.as_str());
        let targets = self.targets(layout, from)?;
        let is_moved = |path: &str| {
            from.is_none_or(|from| from == path) && targets.iter().all(|dir| dir.path != path)
        };
        let mut replicas = Vec::from_iter(
            layout
                .current
                .iter()
                .filter(|(_, (path, _))| is_moved(path)),
        );
        replicas.sort_by_key(|(_, (_, bytes))| Reverse(*bytes));
        // The bytes and the replicas that each target gets. The latter spread empty replicas across equal disks.
        let mut planned = vec![(0_i64, 0_usize); targets.len()];
        let mut moves = Vec::new();
        for (part, (path, bytes)) in replicas {
            let free = |at: usize| targets[at].usable_bytes.saturating_sub(planned[at].0);
            let best = (0..targets.len()).max_by_key(|at| (free(*at), Reverse(planned[*at].1)));
            let best = best.expect("there is a target");
            let target = targets[best];
            if target.usable_bytes >= 0 && free(best) < *bytes {
                return Err(Failure::not_safe(format!(
                    "{}-{} has {}, but {} would have only {} free",
                    part.0,
                    part.1,
                    size(*bytes as f64),
                    target.path,
                    size(free(best) as f64),
                ))
                .advise("move fewer replicas, or name more directories"));
            }
            planned[best] = (planned[best].0.saturating_add(*bytes), planned[best].1 + 1);
            moves.push(Move {
                part: part.clone(),
                from: path.clone(),
                to: target.path.clone(),
                bytes: *bytes,
            });
        }
        moves.sort_by(|a, b| a.part.cmp(&b.part));
        Ok(moves)
    }

    /// The directories that may get replicas; at least one.
    fn targets<'a>(
        &self,
        layout: &'a Layout,
        from: Option<&str>,
    ) -> Result<Vec<&'a LogDir>, Failure> {
        let mut named = Vec::new();
        for path in &self.to {
            let dir = layout.dir(path)?;
            if dir.is_cordoned {
                return Err(Failure::new(format!("{} is cordoned", dir.path))
                    .advise("remove it from cordoned.log.dirs first"));
            }
            named.push(&dir.path);
        }
        let is_target = |dir: &&LogDir| {
            (named.is_empty() || named.contains(&&dir.path))
                && !dir.is_cordoned
                && from != Some(dir.path.as_str())
        };
        let targets: Vec<&LogDir> = layout.dirs.iter().filter(is_target).collect();
        match targets.is_empty() {
            true => Err(Failure::new("there is no other log directory to move to")
                .advise("`millstream cluster move` moves replicas between brokers")),
            false => Ok(targets),
        }
    }

    /// Asks for each replica in this directory. Its current one cancels a move.
    fn alter(
        &self,
        client: &mut Client,
        moves: &[Move],
        dir: fn(&Move) -> &String,
    ) -> Result<(), Failure> {
        for batch in moves.chunks(BATCH) {
            let by_dir = group_by(batch.iter().map(|it| (dir(it).as_str(), &it.part)));
            let dirs = by_dir.into_iter().map(|(path, parts)| {
                let topics = group_by(
                    parts
                        .into_iter()
                        .map(|(topic, index)| (topic.as_str(), *index)),
                );
                let topics = topics
                    .into_iter()
                    .map(|(name, partitions)| AlterReplicaLogDirTopic {
                        name: name.into(),
                        partitions,
                    });
                AlterReplicaLogDir {
                    path: path.into(),
                    topics: topics.collect(),
                }
            });
            let request = AlterReplicaLogDirsRequest {
                dirs: dirs.collect(),
            };
            // Repeating the request does not disturb the moves that it has started.
            let is_switching = |refused: &Vec<(Part, ErrorCode)>| {
                refused
                    .iter()
                    .any(|it| it.1 == ErrorCode::REPLICA_NOT_AVAILABLE)
            };
            let refused = Deadline::after(SWITCH_TIMEOUT)
                .retry(|| self.send(client, &request), is_switching)?;
            if let Some((_, code)) = refused.first() {
                let failure = Failure::refused(
                    &name_partitions(refused.iter().map(|it| &it.0)),
                    *code,
                    None,
                );
                return Err(failure.advise("other moves may be running: see --follow and --cancel"));
            }
        }
        Ok(())
    }

    /// Why moves could not be cancelled, if one of their directories is stalled.
    fn explain_stall(&self, client: &mut Client, moves: &[Move]) -> Option<Failure> {
        let symptoms = symptoms(client, NodeId(self.broker)).ok()?;
        let mut paths = moves.iter().flat_map(|it| [&it.from, &it.to]);
        let path = paths.find(|it| symptoms.get(*it).is_some_and(|state| state == "stalled"))?;
        let stalled = format!("log directory {path} of broker {} is stalled", self.broker);
        Some(Failure::new(stalled).advise(
            "a move to or from it is cancelled only when its disk responds; --follow then shows whether any is left",
        ))
    }

    /// Returns the refusals.
    fn send(
        &self,
        client: &mut Client,
        request: &AlterReplicaLogDirsRequest<'_>,
    ) -> Result<Vec<(Part, ErrorCode)>, Failure> {
        let reply = client.call(To::Node(NodeId(self.broker)), request)?;
        let response: AlterReplicaLogDirsResponse = reply.body()?;
        let mut refused = Vec::new();
        for topic in &response.results {
            for it in topic
                .partitions
                .iter()
                .filter(|it| !it.error_code.is_none())
            {
                refused.push((
                    (topic.topic_name.to_string(), it.partition_index),
                    it.error_code,
                ));
            }
        }
        Ok(refused)
    }

    /// Waits until no future log is left, and fails unless every replica has then arrived.
    fn await_moves(
        &self,
        client: &mut Client,
        out: &mut Out,
        moves: &[Move],
    ) -> Result<(), Failure> {
        let (mut shown, mut next_line) = (0, Deadline::after(PROGRESS_INTERVAL));
        let mut deadline = Deadline::after(SWITCH_TIMEOUT);
        loop {
            let layout = self.layout(client)?;
            let has_arrived = |it: &&Move| {
                layout
                    .current
                    .get(&it.part)
                    .is_some_and(|(dir, _)| *dir == it.to)
            };
            let left: Vec<&Move> = moves.iter().filter(|it| !has_arrived(it)).collect();
            if left.is_empty() {
                return Ok(());
            }
            if left.iter().any(|it| layout.future.contains_key(&it.part)) {
                deadline = Deadline::after(SWITCH_TIMEOUT);
            } else if deadline.left().is_none() {
                let named = name_partitions(left.iter().map(|it| &it.part));
                return Err(Failure::new(format!("{named} did not move")).advise(
                    "unless that was cancelled or the replica deleted, the broker's log says why",
                ));
            }
            if !out.json && (shown != left.len() || next_line.left().is_none()) {
                (shown, next_line) = (left.len(), Deadline::after(PROGRESS_INTERVAL));
                let bytes: f64 = left.iter().map(|it| layout.bytes_to_copy(&it.part)).sum();
                let count = counted(shown, "move");
                out.line(format!("{count} left, {} to copy", size(bytes)))?;
                out.flush()?;
            }
            sleep(PAUSE);
        }
    }
}

impl Layout {
    fn dir(&self, path: &str) -> Result<&LogDir, Failure> {
        let found = self
            .dirs
            .iter()
            .find(|dir| Path::new(&dir.path) == Path::new(path));
        found.ok_or_else(|| {
            let paths: Vec<&str> = self.dirs.iter().map(|dir| dir.path.as_str()).collect();
            Failure::missing(format!("the broker has no log directory {path}"))
                .advise(format!("it has {}", paths.join(", ")))
        })
    }

    fn running(&self) -> Vec<Move> {
        let moves = self.future.iter().filter_map(|(part, (to, _))| {
            let (from, bytes) = self.current.get(part)?;
            Some(Move {
                part: part.clone(),
                from: from.clone(),
                to: to.clone(),
                bytes: *bytes,
            })
        });
        moves.collect()
    }

    fn bytes_to_copy(&self, part: &Part) -> f64 {
        let bytes =
            |logs: &SortedMap<Part, (String, i64)>| logs.get(part).map_or(0.0, |it| it.1 as f64);
        (bytes(&self.current) - bytes(&self.future)).max(0.0)
    }
}

impl Move {
    fn document(&self) -> Value {
        json!({
            "topic": self.part.0,
            "partition": self.part.1,
            "from": self.from,
            "to": self.to,
            "bytes": self.bytes,
        })
    }
}

fn show(out: &mut Out, moves: &[Move]) -> Result<(), Failure> {
    let table = Table::of(moves)
        .column("TOPIC", |it| &it.part.0)
        .column(">PARTITION", |it| it.part.1)
        .column("FROM", |it| &it.from)
        .column("TO", |it| &it.to)
        .column(">BYTES", |it| it.bytes)
        .build();
    out.table(&table)?;
    out.flush()
}
