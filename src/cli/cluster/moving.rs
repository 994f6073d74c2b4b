//! `cluster move`: gives partitions other replicas (KIP-455), shows the plan first, and follows what is under way.

use super::plan::{Move, Placed, Wish, plan};
use super::throttle::{Limits, Throttle};
use crate::client::{Client, Connect, Part, Parts, Snapshot, To, accepted, unknown};
use crate::failure::{Failure, warn};
use crate::output::{Out, Table, counted, list};
use clap::Args;
use millstream::sorted::{SortedMap, SortedSet};
use millstream::types::NodeId;
use millstream::wire::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ErrorCode,
    ReassignablePartition, ReassignableTopic,
};
use millstream_client::internal::Reassignments;
use serde_json::{Value, json};
use std::thread::sleep;
use std::time::Duration;

/// Between two looks at moves that are under way.
const PAUSE: Duration = Duration::from_millis(500);
/// The subject of a refusal to list them.
pub(super) const REASSIGNMENTS: &str = "moves under way";

/// Plans the partition reassignment that moves the fewest replicas; --execute runs it.
///
/// Without options, balances the replicas across all brokers.
#[derive(Args)]
pub(super) struct MoveReplicas {
    /// Move all replicas off these brokers.
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    empty: Vec<i32>,

    /// Give these brokers their share of replicas; other brokers get only replicas from --empty.
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    fill: Vec<i32>,

    /// The new replication factor.
    #[arg(short, long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(1..))]
    replication_factor: Option<u16>,

    /// Reassign only partitions of these topics.
    #[arg(short, long, value_name = "TOPIC", value_delimiter = ',')]
    topic: Vec<String>,

    /// Start the reassignments and wait for them. Ctrl-C leaves them running.
    #[arg(long)]
    execute: bool,

    /// Limit the bytes per second that each broker sends and receives for the reassignments, such as 10M.
    #[arg(long, value_name = "BYTES", requires = "execute", value_parser = crate::size::bytes::<u64>)]
    throttle: Option<u64>,

    /// Wait for running reassignments, then remove their throttle. With --topic, also remove throttles left by finished
    /// ones.
    #[arg(long, conflicts_with_all = ["empty", "fill", "replication_factor", "execute", "cancel"])]
    follow: bool,

    /// Cancel running reassignments.
    #[arg(long, conflicts_with_all = ["empty", "fill", "replication_factor", "execute"])]
    cancel: bool,
}

impl MoveReplicas {
    pub(super) fn run(self, connect: &Connect) -> Result<(), Failure> {
        let mut client = Client::new(connect);
        let mut out = Out::new(connect.json);
        let under_way = self.under_way(&mut client)?;
        if self.follow || self.cancel {
            let limits = Limits::of(&mut client, &under_way, &self.topic)?;
            if self.cancel {
                let stop = under_way.into_keys().map(|part| (part, None)).collect();
                alter(&mut client, stop)?;
            }
            let document = json!({ "moves": [], "executed": false });
            return follow(&mut client, out, &self, &limits, &document);
        }
        if !under_way.is_empty() {
            let count = counted(under_way.len(), "partition");
            return Err(Failure::new(format!("{count} are on the move"))
                .advise("wait with --follow, or call them off with --cancel"));
        }
        let mut snapshot = Snapshot::new(&mut client, None, |_| true)?;
        let moves = self.plan(&mut client, &snapshot)?;
        let sizes = sizes(&mut client, &mut snapshot, &moves)?;
        if !out.json {
            show(&mut out, &moves, &sizes)?;
        }
        if !self.execute || moves.is_empty() {
            match out.json {
                true => out.document(&document(&moves, &sizes, false))?,
                false if moves.is_empty() => out.line("nothing has to move")?,
                false => out.line("dry run; use --execute to apply")?,
            }
            return out.flush();
        }
        out.flush()?;
        let moves = &moves;
        let limits = match self.throttle {
            Some(rate) => Throttle { rate, moves }.set(&mut client)?,
            None => Limits::default(),
        };
        let begin = moves
            .iter()
            .map(|it| (it.part.clone(), Some(it.to.clone())));
        if let Err(failure) = alter(&mut client, begin.collect()) {
            limits.lift(&mut client)?;
            return Err(failure);
        }
        let document = document(moves, &sizes, true);
        follow(&mut client, out, &self, &limits, &document)
    }

    /// The partitions that are moving, with what they have and get, as far as they are meant.
    fn under_way(&self, client: &mut Client) -> Result<Reassignments, Failure> {
        let mut moving = accepted(client.list_reassignments()?, REASSIGNMENTS)?;
        moving.retain(|(topic, _), _| self.topic.is_empty() || self.topic.contains(topic));
        Ok(moving)
    }

    fn plan(&self, client: &mut Client, snapshot: &Snapshot) -> Result<Vec<Move>, Failure> {
        let known = |name: &&String| !snapshot.topics.contains_key(*name);
        if let Some(name) = self.topic.iter().find(known) {
            return Err(unknown(name));
        }
        let response = client.cluster()?;
        let live = response.brokers.iter().filter(|it| !it.is_fenced);
        let brokers: SortedMap<i32, Option<String>> = live
            .map(|it| (it.broker_id, it.rack.as_deref().map(str::to_owned)))
            .collect();
        if let Some(id) = self.fill.iter().find(|id| !brokers.contains_key(*id)) {
            return Err(Failure::new(format!("there is no live broker {id}"))
                .advise("`millstream cluster` shows which there are"));
        }
        // An unregistered broker can still have replicas to move away.
        let assigned = snapshot.replica_counts();
        let exists = |id: &i32| {
            response.brokers.iter().any(|it| it.broker_id == *id) || assigned.contains_key(id)
        };
        if let Some(id) = self.empty.iter().find(|id| !exists(id)) {
            return Err(Failure::new(format!(
                "there is no broker {id}: it is not registered and has no replica"
            ))
            .advise("`millstream cluster` shows which there are"));
        }
        let emptied: SortedSet<i32> = self.empty.iter().copied().collect();
        let balances = emptied.is_empty() && self.replication_factor.is_none();
        let states = || {
            let partitions = snapshot.partitions();
            partitions.map(|(topic, state)| (topic.part(state.index), state))
        };
        let wish = Wish {
            isr: states()
                .map(|(part, state)| (part, state.in_sync.clone()))
                .collect(),
            filled: match self.fill.is_empty() && balances {
                true => brokers.keys().copied().collect(),
                false => self.fill.iter().copied().collect(),
            },
            brokers,
            emptied,
            factor: self.replication_factor.map(usize::from),
        };
        let partitions = states().map(|(part, state)| Placed {
            may_move: self.topic.is_empty() || self.topic.contains(&part.0),
            part,
            replicas: state.replicas.clone(),
        });
        let partitions: Vec<Placed> = partitions.collect();
        let moves = plan(&partitions, &wish).map_err(|why| {
            Failure::new(why).advise("start more brokers, or keep fewer replicas")
        })?;
        let offline = states().filter(|(_, state)| state.is_offline());
        let offline: SortedSet<Part> = offline.map(|(part, _)| part).collect();
        for stalled in moves
            .iter()
            .filter(|planned| offline.contains(&planned.part))
        {
            let (topic, index) = &stalled.part;
            warn(format!(
                "'{topic}' partition {index} has no leader: its move cannot finish until it has one"
            ));
        }
        let mut leaders = SortedSet::new();
        let removed: SortedMap<Part, Vec<i32>> = moves
            .iter()
            .map(|it| {
                let removed = it.from.iter().filter(|id| !it.to.contains(id));
                (it.part.clone(), removed.copied().collect())
            })
            .collect();
        for ((topic, index), _) in removed.iter().filter(|(_, ids)| !ids.is_empty()) {
            leaders.extend(snapshot.leader(topic, *index));
        }
        warn_of_awaited_replicas(client, leaders, |part, id| {
            removed.get(part).is_some_and(|ids| ids.contains(&id))
        });
        Ok(moves)
    }
}

/// Warns of the replicas to be removed that may have records which their leaders start after.
pub(super) fn warn_of_awaited_replicas(
    client: &mut Client,
    leaders: SortedSet<i32>,
    is_removed: impl Fn(&Part, i32) -> bool,
) {
    for leader in leaders {
        let health = client.reported_health(NodeId(leader), false);
        for start in health.into_iter().flat_map(|it| it.doubted_starts) {
            let part = (start.range.topic.clone(), start.range.partition);
            for id in start.awaited.iter().filter(|id| is_removed(&part, **id)) {
                warn(format!(
                    "only broker {id} may have {}: removing its replica gives them up, so start it first if you can",
                    start.range
                ));
            }
        }
    }
}

/// Begins moves to these brokers, or calls them off.
fn alter(client: &mut Client, changes: Vec<(Part, Option<Vec<i32>>)>) -> Result<(), Failure> {
    let mut by_topic: SortedMap<&str, Vec<ReassignablePartition>> = SortedMap::new();
    for ((topic, index), replicas) in &changes {
        by_topic
            .entry(topic)
            .or_default()
            .push(ReassignablePartition {
                partition_index: *index,
                replicas: replicas.clone(),
            });
    }
    if by_topic.is_empty() {
        return Ok(());
    }
    let topics = by_topic
        .into_iter()
        .map(|(name, partitions)| ReassignableTopic {
            name: name.into(),
            partitions,
        });
    let request = AlterPartitionReassignmentsRequest {
        timeout_ms: client.timeout_ms(),
        topics: topics.collect(),
        ..Default::default()
    };
    let reply = client.call(To::Controller, &request)?;
    let response: AlterPartitionReassignmentsResponse = reply.body()?;
    let message = response.error_message.as_deref();
    Failure::check("the moves", response.error_code, message)?;
    for topic in &response.responses {
        // One that has ended meanwhile need not be called off.
        let fine = |code| {
            matches!(
                code,
                ErrorCode::NONE | ErrorCode::NO_REASSIGNMENT_IN_PROGRESS
            )
        };
        if let Some(it) = topic.partitions.iter().find(|it| !fine(it.error_code)) {
            let subject = format!("'{}' partition {}", topic.name, it.partition_index);
            let message = it.error_message.as_deref();
            return Err(Failure::refused(&subject, it.error_code, message));
        }
    }
    Ok(())
}

/// Waits until nothing is on the move, and says how it goes on. Then the moves' throttle is taken back.
fn follow(
    client: &mut Client,
    mut out: Out,
    wish: &MoveReplicas,
    limits: &Limits,
    document: &Value,
) -> Result<(), Failure> {
    let mut before = None;
    loop {
        let moving = wish.under_way(client)?.len();
        if moving == 0 {
            break;
        }
        if before != Some(moving) && !out.json {
            out.line(format!("{} on the move", counted(moving, "partition")))?;
            out.flush()?;
        }
        before = Some(moving);
        sleep(PAUSE);
    }
    limits.lift(client)?;
    out.finish("nothing is on the move", document)
}

/// Bytes of the partitions that are copied, as their leaders have them.
fn sizes(
    client: &mut Client,
    snapshot: &mut Snapshot,
    moves: &[Move],
) -> Result<SortedMap<Part, i64>, Failure> {
    let mut by_leader: SortedMap<i32, Parts> = SortedMap::new();
    for it in moves.iter().filter(|it| it.adding().next().is_some()) {
        if let Some(leader) = snapshot.leader(&it.part.0, it.part.1) {
            let parts = by_leader.entry(leader).or_default();
            parts.entry(it.part.0.clone()).or_default().push(it.part.1);
        }
    }
    for (leader, parts) in &by_leader {
        snapshot.load_log_dirs(client, [(*leader, Some(parts))]);
        // A refusal only leaves the sizes unknown.
        if let Some(Err(error)) = snapshot.log_dirs.get(leader)
            && error.code().is_none()
        {
            return Err(error.clone().into());
        }
    }
    let sizes = snapshot.leader_sizes();
    Ok(sizes
        .map(|(topic, index, bytes)| ((topic.to_owned(), index), bytes))
        .collect())
}

/// Bytes that a move copies; nothing if the partition's size is not known.
fn bytes(it: &Move, sizes: &SortedMap<Part, i64>) -> Option<i64> {
    match it.adding().count() as i64 {
        0 => Some(0),
        copies => Some(sizes.get(&it.part)? * copies),
    }
}

fn show(out: &mut Out, moves: &[Move], sizes: &SortedMap<Part, i64>) -> Result<(), Failure> {
    if moves.is_empty() {
        return Ok(());
    }
    let table = Table::of(moves)
        .column("TOPIC", |it| &it.part.0)
        .column(">PARTITION", |it| it.part.1)
        .column("REPLICAS", |it| list(&it.from))
        .column("NEW-REPLICAS", |it| list(&it.to))
        .optional(">COPIED-BYTES", |it| bytes(it, sizes))
        .build();
    out.table(&table)
}

fn document(moves: &[Move], sizes: &SortedMap<Part, i64>, executed: bool) -> Value {
    let moves = moves.iter().map(|it| {
        json!({
            "topic": it.part.0,
            "partition": it.part.1,
            "replicas": it.from,
            "new_replicas": it.to,
            "copied_bytes": bytes(it, sizes),
        })
    });
    json!({ "moves": moves.collect::<Vec<Value>>(), "executed": executed })
}
