//! `cluster health`: one verdict on the brokers, the metadata quorum and the partitions.
//!
//! A *reason* makes the cluster unhealthy. A *note* is a state that an operator has asked for, or that costs no
//! redundancy.

use super::check::{PROBE_TIMEOUT, Reason, probe_brokers};
use super::overview::{degraded_document, load_degraded};
use super::quorum;
use super::selection::name_partitions;
use crate::client::{Client, Connect, Deadline, Part, Parts, Snapshot, accepted, required};
use crate::failure::Failure;
use crate::output::{Out, list, plural};
use crate::time;
use clap::Args;
use millstream::sorted::SortedSet;
use millstream::types::{NodeId, Timestamp};
use millstream::wire::{DescribeClusterBroker, ErrorCode};
use millstream_client::clock::wall_ms;
use millstream_client::internal::{
    ArchiveIssue, ArchiveIssueKind, Availability, Degraded, QuorumHealth, present,
};
use millstream_doctor::Severity;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::Duration;

/// Between two examinations.
const PAUSE: Duration = Duration::from_millis(500);
/// A disk is full below a hundredth of its size, within these bounds. Appends fail before the last block is taken.
const FULL_BELOW_BYTES: (i64, i64) = (1 << 20, 64 << 20);
pub(super) const TWO_VOTERS: &str =
    "two voters, and stops if either fails; add a third with `millstream cluster quorum add`";

/// Says whether the cluster is healthy. Exits with 0 if so, 3 if not, and 1 if it cannot tell.
///
/// It is not healthy while a broker or voter is down, no controller is active, a log directory is offline, stalled or
/// full, a partition is offline or under-replicated, or a broker cannot serve some records. A node that takes more than 5 s to
/// respond counts as down. Maintenance, reassignments, leaders that are not the preferred ones and a quorum of two voters
/// are only noted. Only topics that the user may describe are checked.
#[derive(Args)]
pub(super) struct Health {
    /// Wait until the cluster is healthy, at most this long if given, such as 90s or 10m. Brokers may be unreachable
    /// meanwhile.
    #[arg(long, value_name = "DURATION", num_args = 0..=1, value_parser = duration)]
    wait: Option<Option<Duration>>,

    /// Print the verdict whenever it changes, until Ctrl-C or the end of --wait. With --json, one object per line.
    #[arg(short, long)]
    watch: bool,
}

/// What each Millstream broker knows to be wrong.
type Reports = BTreeMap<i32, millstream_client::internal::Health>;

/// The result of one examination.
#[derive(Default)]
pub(super) struct Verdict {
    /// Empty if the cluster is healthy.
    pub(super) reasons: Vec<Reason>,
    notes: Vec<Reason>,
}

/// A broker that runs but cannot be asked counts as down.
fn refusal(broker: i32, failure: &Failure) -> Reason {
    let message = match failure.is_closed() {
        true => format!(
            "broker {broker} is not fenced, but closes this client's connections, as it does at a connection limit"
        ),
        false => format!("broker {broker} responds, but refuses this client: {failure}"),
    };
    reason("client_refused", message, json!({"broker": broker}))
}

impl Health {
    pub(super) fn run(self, connect: &Connect) -> Result<(), Failure> {
        let mut client = impatient_client(connect);
        let mut out = Out::new(connect.json);
        let deadline = self.wait.flatten().map(Deadline::after);
        let mut shown = None;
        loop {
            let examined = Verdict::of(&mut client);
            let is_last = match &examined {
                Err(failure) if !failure.is_unreachable() => true,
                _ if self.wait.is_none() => !self.watch,
                Ok(verdict) if verdict.reasons.is_empty() => true,
                _ => deadline.is_some_and(|deadline| deadline.left().is_none()),
            };
            let printed = match &examined {
                _ if self.watch => show_change(&mut out, &examined, &mut shown),
                Ok(verdict) if is_last => verdict.show(&mut out),
                _ => Ok(()),
            };
            // The verdict comes first, because a closed pipe alone would exit with 0.
            if is_last || printed.is_err() && self.wait.is_some() {
                return match examined?.reasons.is_empty() {
                    true => printed,
                    false => Err(Failure::not_safe("the cluster is not healthy")),
                };
            }
            printed?;
            sleep(PAUSE);
        }
    }
}

/// A client for [`Verdict::examine`], which a broker that hangs does not hold up for long.
pub(super) fn impatient_client(connect: &Connect) -> Client {
    Client::new(&connect.with_timeout_max(PROBE_TIMEOUT))
}

/// Prints the result with the time, unless it is the one that was `shown` last.
fn show_change(
    out: &mut Out,
    examined: &Result<Verdict, Failure>,
    shown: &mut Option<Value>,
) -> Result<(), Failure> {
    let (mut document, mut lines) = match examined {
        Ok(verdict) => (verdict.document(), verdict.lines()),
        Err(failure) => (
            json!({"healthy": null, "error": failure.to_string()}),
            vec![format!("unknown: {failure}")],
        ),
    };
    if shown.as_ref() == Some(&document) {
        return Ok(());
    }
    *shown = Some(document.clone());
    let now = time::format(Timestamp(wall_ms()));
    if out.json {
        document["time"] = json!(now);
        out.object(&document)?;
    } else {
        lines[0] = format!("{now} {}", lines[0]);
        lines.iter().try_for_each(|line| out.line(line))?;
    }
    out.flush()
}

impl Verdict {
    /// Examines the cluster once.
    fn of(client: &mut Client) -> Result<Verdict, Failure> {
        Verdict::examine(client, None)
    }

    /// A full disk of the broker `to_drain` is no reason, and neither are the replicas that it then lacks. Nor do damaged
    /// records keep a broker from being drained.
    pub(super) fn examine(client: &mut Client, to_drain: Option<i32>) -> Result<Verdict, Failure> {
        let mut verdict = Verdict::default();
        // First, because it may take seconds, and the rest should be recent.
        let has_controller = verdict.judge_quorum(client)?;
        let mut snapshot = client.snapshot()?;
        let brokers = client.cluster()?.brokers;
        let excused = verdict.judge_brokers(client, &mut snapshot, &brokers, to_drain)?;
        if has_controller {
            snapshot.load_reassignments(client);
        }
        load_degraded(client, &mut snapshot)?;
        verdict.judge_partitions(&snapshot, excused);
        let reports = gather_reports(client, &snapshot, has_controller);
        if !has_controller {
            verdict.reasons.insert(0, no_controller(&reports));
        }
        verdict.judge_stores(&reports);
        verdict.judge_archives(&reports);
        if to_drain.is_none() {
            verdict.judge_stalls(&reports);
            verdict.add_findings(reports);
        }
        // It takes DescribeConfigs on the cluster, which the verdict does not.
        snapshot.load_marks(client);
        verdict.add_notes(&snapshot);
        Ok(verdict)
    }

    /// Returns whether a controller is active.
    fn judge_quorum(&mut self, client: &mut Client) -> Result<bool, Failure> {
        // Fails if no broker answers, which says nothing about the controllers.
        client.brokers()?;
        let described = match client.describe_quorum() {
            Ok(refusal) if refusal.code == ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
                return accepted(refusal, "the quorum").map(|_| false);
            }
            Ok(outcome) => outcome.ok().flatten(),
            Err(error) if error.is_retriable() => None,
            Err(error) => return Err(error.into()),
        };
        let found =
            described.and_then(|it| Some((it.voters, quorum::caught_up_voters(client, &[]).ok()?)));
        let Some((voters, caught_up)) = found else {
            return Ok(false);
        };
        let mut behind: Vec<i32> = voters.iter().map(|voter| voter.replica_id).collect();
        behind.retain(|id| !caught_up.contains(id));
        if !behind.is_empty() {
            let mut message = format!("{} down or lagging", nodes_are("voter", &behind));
            if caught_up.len() < quorum::majority(voters.len()) {
                message += ", so the metadata quorum has no majority";
            }
            let details = json!({"voters": behind});
            self.reasons.push(reason("quorum", message, details));
        }
        if let [first, second] = &voters[..] {
            let message = format!("the metadata quorum has {TWO_VOTERS}");
            let details = json!({"voters": [first.replica_id, second.replica_id]});
            self.notes.push(reason("two_voters", message, details));
        }
        Ok(true)
    }

    /// Returns `to_drain` if that broker has a full disk.
    fn judge_brokers(
        &mut self,
        client: &mut Client,
        snapshot: &mut Snapshot,
        brokers: &[DescribeClusterBroker<'_>],
        to_drain: Option<i32>,
    ) -> Result<Option<i32>, Failure> {
        // Brokers before Kafka 4.0 do not list fenced brokers, and an unregistered one may still have replicas.
        let mut down: SortedSet<i32> = snapshot.replica_counts().into_keys().collect();
        down.extend(brokers.iter().map(|broker| broker.broker_id));
        let (mut unusable, mut excused) = (Vec::new(), None);
        let mut has_closed = false;
        for (id, probe) in probe_brokers(client.options(), brokers) {
            if let Err(failure) = probe {
                if failure.is_closed() || !failure.is_connection() {
                    self.notes.push(refusal(id, &failure));
                }
                has_closed |= failure.is_closed();
                continue;
            }
            snapshot.load_log_dirs(client, [(id, Some(&Parts::new()))]);
            let dirs = &snapshot.log_dirs[&id];
            if let Err(error) = dirs
                && error.code().is_none()
            {
                // At its limit, a broker of a cluster still answers ApiVersions, because the client may be another node.
                let failure = Failure::from(error.clone());
                if failure.is_closed() {
                    self.notes.push(refusal(id, &failure));
                    has_closed = true;
                }
                continue;
            }
            down.remove(&id);
            for dir in required(dirs, &format!("the log directories of broker {id}"))? {
                let lacks_room = is_full(dir.total_bytes, dir.usable_bytes);
                if !dir.error.is_none() {
                    unusable.push(("log_dir", "offline", id, dir.path.clone()));
                } else if lacks_room && to_drain == Some(id) {
                    excused = to_drain;
                } else if lacks_room {
                    unusable.push(("log_dir_full", "full", id, dir.path.clone()));
                }
            }
        }
        let down: Vec<i32> = down.into_iter().collect();
        if !down.is_empty() {
            let mut message = format!("{} down", nodes_are("broker", &down));
            if has_closed {
                message += if down.len() == 1 {
                    " or refuses this client"
                } else {
                    " or refuse this client"
                };
            }
            let details = json!({"brokers": down});
            self.reasons.push(reason("brokers_down", message, details));
        }
        for (kind, state, id, path) in unusable {
            let message = format!("log directory {path} of broker {id} is {state}");
            let details = json!({"broker": id, "directory": path});
            self.reasons.push(reason(kind, message, details));
        }
        Ok(excused)
    }

    /// Each partition counts once, in its worst state. A replica that a reassignment is still copying is not missing.
    fn judge_partitions(&mut self, snapshot: &Snapshot, excused: Option<i32>) {
        let is_expected = |it: &Degraded<'_>| excused.is_some_and(|id| lacks_only(it, id));
        let degraded: Vec<Degraded<'_>> =
            snapshot.degraded().filter(|it| !is_expected(it)).collect();
        for (availability, kind, state) in [
            (Availability::Offline, "offline", "offline"),
            (
                Availability::UnderMinIsr,
                "under_min_in_sync",
                "below min.insync.replicas",
            ),
            (
                Availability::UnderReplicated,
                "under_replicated",
                "under-replicated",
            ),
        ] {
            let found = degraded
                .iter()
                .filter(|it| it.availability() == availability);
            let parts: Vec<Part> = found.clone().map(Degraded::part).collect();
            let documents = found.map(|it| degraded_document(snapshot, it)).collect();
            self.reasons
                .extend(partitions_are(kind, state, &parts, documents));
        }
    }

    fn judge_stalls(&mut self, reports: &Reports) {
        for (id, health) in reports {
            for path in &health.stalled_log_dirs {
                let message = format!("log directory {path} of broker {id} is stalled");
                let details = json!({"broker": id, "directory": path});
                self.reasons
                    .push(reason("log_dir_stalled", message, details));
            }
        }
    }

    /// Explains the replicas that brokers keep offline for lack of a store.
    fn judge_stores(&mut self, reports: &Reports) {
        for (id, health) in reports {
            let topics = &health.remote.unserved_topics;
            let Some(first) = topics.first() else {
                continue;
            };
            let others = match topics.len() - 1 {
                0 => String::new(),
                count => format!(" and {count} more"),
            };
            let message = format!(
                "broker {id} has no tiered storage for '{first}'{others}: set remote.log.storage.system.enable=true and \
                 rsm.config.* there, and restart it"
            );
            let details = json!({"broker": id, "topics": topics});
            self.reasons
                .push(reason("missing_remote_storage", message, details));
        }
    }

    /// Judges the remote tiers of partitions. Segments that cannot be taken back are a note.
    fn judge_archives(&mut self, reports: &Reports) {
        let issues = reports.values().flat_map(|it| it.remote.archives.clone());
        let mut issues = Vec::from_iter(issues);
        let is_note = |it: &ArchiveIssue| {
            it.kind == ArchiveIssueKind::Hidden
                || it.kind == ArchiveIssueKind::Condemned && it.reclaimable_from.is_none()
        };
        let class = |it: &ArchiveIssue| (it.kind as u8, is_note(it));
        issues.sort_by_key(|it| (class(it), it.range.topic.clone(), it.range.partition));
        for alike in issues.chunk_by(|a, b| class(a) == class(b)) {
            let mut message = alike[0].to_string();
            if let Some(cause) = &alike[0].cause {
                message += &format!(" ({cause})");
            }
            if let others @ 1.. = alike.len() as u64 - 1 {
                message += &format!(
                    ", and likewise {others} more {}",
                    plural(others, "partition")
                );
            }
            message += &format!(". {}", alike[0].remedy());
            let found = reason("remote_segments", message, json!({"partitions": alike}));
            match is_note(&alike[0]) {
                true => self.notes.push(found),
                false => self.reasons.push(found),
            }
        }
    }

    /// Adds what `doctor` finds in the reports. A critical finding is a reason, and any other a note.
    fn add_findings(&mut self, reports: Reports) {
        for finding in millstream_doctor::internal::reported(reports) {
            let mut message = finding.problem.trim_end_matches('.').to_owned();
            if let Some(initial) = message.get_mut(..1) {
                initial.make_ascii_lowercase();
            }
            if let Some(fact) = finding.evidence.first() {
                message += &format!(" ({fact})");
            }
            message += &format!(". {}", finding.fix);
            let document = json!(finding);
            let kind = document["kind"].as_str().unwrap_or_default();
            let found = reason(kind, message, json!({"evidence": finding.evidence}));
            match finding.severity {
                Severity::Critical => self.reasons.push(found),
                Severity::Warning => self.notes.push(found),
            }
        }
    }

    fn add_notes(&mut self, snapshot: &Snapshot) {
        let in_maintenance = snapshot.in_maintenance();
        if !in_maintenance.is_empty() {
            let message = format!("{} in maintenance", nodes_are("broker", in_maintenance));
            let details = json!({"brokers": in_maintenance});
            self.notes.push(reason("maintenance", message, details));
        }
        let moves = present(snapshot.reassignments.as_ref());
        let moving = moves.into_iter().flat_map(|it| it.keys().cloned());
        let displaced = snapshot.partitions().filter_map(|(topic, partition)| {
            let preferred = *partition.replicas.first()?;
            (partition.leader?.0 != preferred && snapshot.can_lead(partition, preferred))
                .then(|| topic.part(partition.index))
        });
        for (kind, state, parts) in [
            ("reassignment", "being reassigned", Vec::from_iter(moving)),
            (
                "leaders",
                "not led by the preferred replica",
                displaced.collect(),
            ),
        ] {
            let document = |part: &Part| json!({"topic": part.0, "partition": part.1});
            let documents = parts.iter().map(document).collect();
            let found = partitions_are(kind, state, &parts, documents);
            self.notes.extend(found);
        }
    }

    fn show(&self, out: &mut Out) -> Result<(), Failure> {
        match out.json {
            true => out.document(&self.document())?,
            false => self.lines().iter().try_for_each(|line| out.line(line))?,
        }
        out.flush()
    }

    fn lines(&self) -> Vec<String> {
        let mut lines = vec![match self.reasons.is_empty() {
            true => "healthy".to_owned(),
            false => "unhealthy".to_owned(),
        }];
        lines.extend(self.reasons.iter().map(|it| format!("  {}", it.message)));
        lines.extend(
            self.notes
                .iter()
                .map(|it| format!("  note: {}", it.message)),
        );
        lines
    }

    fn document(&self) -> Value {
        let documents = |all: &[Reason]| Value::from_iter(all.iter().map(|it| it.document.clone()));
        json!({
            "healthy": self.reasons.is_empty(),
            "reasons": documents(&self.reasons),
            "notes": documents(&self.notes),
        })
    }
}

/// Asks the brokers that respond about themselves.
fn gather_reports(client: &mut Client, snapshot: &Snapshot, has_controller: bool) -> Reports {
    let with_offline_replica = snapshot.partitions().flat_map(|(_, partition)| {
        // A single node lists no offline replica.
        let idle = partition.in_sync.iter().filter(|_| partition.is_offline());
        partition.offline.iter().chain(idle).copied()
    });
    let with_offline_replica: SortedSet<i32> = with_offline_replica.collect();
    let is_tiered = snapshot
        .topics
        .contains_key(millstream_remote::METADATA_TOPIC);
    let responding = snapshot.log_dirs.iter().filter(|(_, dirs)| dirs.is_ok());
    let reports = responding.filter_map(|(&id, _)| {
        let is_suspect = !has_controller || is_tiered || with_offline_replica.contains(&id);
        Some((id, client.reported_health(NodeId(id), is_suspect)?))
    });
    reports.collect()
}

fn no_controller(reports: &Reports) -> Reason {
    let mut message = quorum::NO_CONTROLLER.to_owned();
    if let Some(outage) = QuorumHealth::outage(reports.values()) {
        message += &format!(": {outage}; {}", quorum::OUTAGE_REMEDY);
    }
    reason("controller", message, json!({}))
}

/// A disk of unknown size is not full.
fn is_full(total_bytes: i64, usable_bytes: i64) -> bool {
    let limit = (total_bytes / 100).clamp(FULL_BELOW_BYTES.0, FULL_BELOW_BYTES.1);
    total_bytes > 0 && (0..limit).contains(&usable_bytes)
}

/// Whether the partition has a leader, and this broker is its only replica out of sync.
fn lacks_only(degraded: &Degraded<'_>, id: i32) -> bool {
    !degraded.partition.is_offline() && degraded.partition.out_of_sync().eq([id])
}

/// `details` is an object, whose members follow `kind` and `message`.
fn reason(kind: &str, message: String, details: Value) -> Reason {
    let mut document = json!({"kind": kind, "message": message});
    if let (Value::Object(members), Value::Object(details)) = (&mut document, details) {
        members.extend(details);
    }
    Reason { message, document }
}

fn partitions_are(kind: &str, state: &str, parts: &[Part], documents: Value) -> Option<Reason> {
    let subject = match parts.len() {
        0 => return None,
        1 => "1 partition is".to_owned(),
        count => format!("{count} partitions are"),
    };
    let named = name_partitions(parts);
    let message = format!("{subject} {state}: {named}");
    Some(reason(kind, message, json!({"partitions": documents})))
}

/// `broker 1 is`, `brokers 1,2 are`.
pub(super) fn nodes_are(noun: &str, ids: &[i32]) -> String {
    let verb = if ids.len() == 1 { "is" } else { "are" };
    format!("{} {} {verb}", plural(ids.len() as u64, noun), list(ids))
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    let ms = time::duration_ms(text).ok_or("expected a duration such as 30s, 5m or 1h30m")?;
    Ok(Duration::from_millis(ms.unsigned_abs()))
}

#[cfg(test)]
mod tests {
    use super::is_full;

    #[test]
    fn disk_is_full_only_with_next_to_no_room() {
        for total in [16 << 20, 1 << 30, 1 << 44] {
            assert!(is_full(total, 0) && is_full(total, 500_000));
            assert!(!is_full(total, total / 10));
        }
        assert!(!is_full(1 << 44, 1 << 30));
        assert!(!is_full(-1, -1) && !is_full(0, 0));
    }
}
