//! `cluster health`: one verdict on the brokers, the metadata quorum and the partitions, from the doctor's rules.
//!
//! A *reason* is a finding that makes the cluster unhealthy, and a *note* is any other.

use super::check::PROBE_TIMEOUT;
use super::overview::load_degraded;
use super::survey::{Patience, Survey};
use crate::client::{Client, Connect, Deadline, Parts, Snapshot, required};
use crate::failure::Failure;
use crate::output::Out;
use crate::time;
use clap::Args;
use millstream::sorted::SortedSet;
use millstream::types::{NodeId, Timestamp};
use millstream_client::clock::wall_ms;
use millstream_doctor::internal::QuorumState;
use millstream_doctor::{Finding, Status, Tool};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::Duration;

/// Between two examinations.
const PAUSE: Duration = Duration::from_millis(500);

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
struct Verdict {
    /// Empty if the cluster is healthy.
    reasons: Vec<Finding>,
    notes: Vec<Finding>,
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

/// A client for [`observe`], which a broker that hangs does not hold up for long.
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
        let findings = observe(client)?.findings(Tool::Health).into_iter();
        let (reasons, notes) = findings.partition(|it| it.severity.is_unhealthy());
        Ok(Verdict { reasons, notes })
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
        lines.extend(self.reasons.iter().map(|it| format!("  {}", it.summary())));
        lines.extend(
            self.notes
                .iter()
                .map(|it| format!("  note: {}", it.summary())),
        );
        lines
    }

    fn document(&self) -> Value {
        let documents = |all: &[Finding]| Value::from_iter(all.iter().map(document));
        json!({
            "healthy": self.reasons.is_empty(),
            "reasons": documents(&self.reasons),
            "notes": documents(&self.notes),
        })
    }
}

/// The members of the details follow `kind` and `message`.
fn document(finding: &Finding) -> Value {
    let mut document = json!({"kind": finding.kind_in(Tool::Health), "message": finding.summary()});
    if let (Value::Object(members), Value::Object(details)) = (&mut document, finding.details()) {
        members.extend(details);
    }
    document
}

/// Loads what the rules need.
pub(super) fn observe(client: &mut Client) -> Result<Status, Failure> {
    // First, because it may take seconds, and the rest should be recent.
    let quorum = QuorumState::observe(client);
    let has_controller = matches!(required(&quorum, "the quorum")?, QuorumState::Led(..));
    let mut snapshot = client.snapshot()?;
    let cluster = client.cluster()?;
    let (mut survey, none) = (
        Survey::new(client, &snapshot, Patience::Probe),
        Parts::new(),
    );
    let unfenced = Vec::from_iter(snapshot.brokers.keys().map(|id| (id.0, Some(&none))));
    snapshot.load_log_dirs(&mut survey, unfenced);
    for (id, dirs) in &snapshot.log_dirs {
        if dirs.as_ref().is_err_and(|error| error.code().is_some()) {
            required(dirs, &format!("the log directories of broker {id}"))?;
        }
    }
    if has_controller {
        snapshot.load_reassignments(client);
    }
    load_degraded(client, &mut snapshot)?;
    let reports = gather_reports(client, &snapshot, has_controller);
    // It takes DescribeConfigs on the cluster, which the verdict does not.
    snapshot.load_marks(client);
    Ok(Status {
        cluster_id: cluster.cluster_id,
        snapshot,
        registered: cluster.brokers.iter().map(|it| it.broker_id).collect(),
        reports,
        quorum: quorum.ok(),
        ..Status::default()
    })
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

fn duration(text: &str) -> Result<Duration, &'static str> {
    let ms = time::duration_ms(text).ok_or("expected a duration such as 30s, 5m or 1h30m")?;
    Ok(Duration::from_millis(ms.unsigned_abs()))
}
