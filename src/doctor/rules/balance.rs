//! Leaders, replicas and bytes that are spread unevenly.
//!
//! Each rule needs both a ratio and an amount, so that small and new clusters pass.

use super::Kind;
use crate::finding::Finding;
use crate::observation::{Disk, Observation, Partition};
use crate::text::{count, size};
use std::collections::BTreeMap;

/// Leaders are skewed if a broker is off the mean by this part of it, and by this many.
const SKEW_RATIO: f64 = 0.5;
const SKEW_LEADERS: f64 = 10.0;
/// An empty broker is reported if its share would be this many replicas.
const SHARE_REPLICAS: usize = 10;
/// Disks are uneven if logs take this much more of one's capacity, without counting its largest log...
const DISK_GAP: f64 = 0.2;
/// ...and it holds this many times the bytes of the other.
const DISK_RATIO: f64 = 1.25;

/// A number for each broker.
type Counts = BTreeMap<i32, usize>;

pub(super) fn skewed_leaders(seen: &Observation) -> Vec<Finding> {
    // Leaders are expected to be uneven while a broker is away or drained, and may be on their way back.
    let is_settled = |it: &Partition| !it.is_offline && !it.has_moved && it.out_of_sync.is_empty();
    let marks = seen.marks();
    if marks.is_none_or(|it| !it.maintenance.is_empty() || !it.decommission.is_empty())
        || !seen
            .partitions()
            .all(|(.., partition)| is_settled(partition))
    {
        return Vec::new();
    }
    let mut replicas = count_by(seen, |it| it.replicas.as_slice());
    replicas.retain(|_, count| *count > 0);
    let [leaders, preferred] = [
        count_by(seen, |it| it.leader.as_slice()),
        count_by(seen, |it| it.replicas.get(..1).unwrap_or_default()),
    ]
    .map(|mut counts| {
        counts.retain(|node, _| replicas.contains_key(node));
        counts
    });
    if !is_skewed(&leaders) {
        return Vec::new();
    }
    let mut ranked = Vec::from_iter(&leaders);
    ranked.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
    let ((busiest, most), (idlest, fewest)) = (ranked[0], ranked[ranked.len() - 1]);
    let problem = format!(
        "Leaders are skewed: broker {busiest} leads {}, and broker {idlest} leads {fewest}.",
        count(*most, "partition")
    );
    let evidence = ranked.iter().map(|&(node, leads)| {
        let (preferred, replicas) = (preferred[node], count(replicas[node], "replica"));
        format!("broker {node} has {replicas}, leads {leads} and is preferred for {preferred}")
    });
    let finding = Finding::new(Kind::SkewedLeaders, &seen.cluster_id, problem);
    let finding = finding.evidence(evidence);
    vec![match is_skewed(&preferred) {
        true => finding.fix(
            "The preferred replicas are uneven too. `millstream cluster balance` plans other ones, and \
             `millstream cluster balance --enable --wait` spreads them.",
            &[],
        ),
        false => finding.fix(
            "Run `millstream cluster elect`. A Millstream controller does that within seconds, unless one of these settings \
             delays it or the broker's followers could not reach it.",
            &[
                ("broker", "auto.leader.rebalance.enable"),
                ("broker", "leader.imbalance.check.interval.seconds"),
            ],
        ),
    }]
}

pub(super) fn empty_brokers(seen: &Observation) -> Vec<Finding> {
    let replicas = count_by(seen, |it| it.replicas.as_slice());
    let total: usize = replicas.values().sum();
    if total < SHARE_REPLICAS * replicas.len() {
        return Vec::new();
    }
    let empty = replicas
        .iter()
        .filter(|(node, count)| **count == 0 && is_in_service(seen, **node));
    let findings = empty.map(|(node, _)| {
        let problem = format!("Broker {node} has no replicas.");
        Finding::new(Kind::EmptyBroker, &node.to_string(), problem)
            .evidence([format!("the other brokers have {}", count(total, "replica"))])
            .fix(
                format!(
                    "`millstream cluster move --fill {node}` plans its share. With `millstream cluster balance --enable`, a \
                     Millstream controller fills new brokers by itself."
                ),
                &[],
            )
    });
    findings.collect()
}

pub(super) fn uneven_brokers(seen: &Observation) -> Vec<Finding> {
    // An empty broker has a finding of its own.
    let replicas = count_by(seen, |it| it.replicas.as_slice());
    let brokers = seen.brokers.iter().filter(|(node, broker)| {
        !broker.disks.is_empty() && replicas[*node] > 0 && is_in_service(seen, **node)
    });
    let disks = brokers.map(|(node, broker)| {
        let mut all = Disk {
            is_cordoned: broker.disks.iter().all(|disk| disk.is_cordoned),
            ..Disk::default()
        };
        for disk in &broker.disks {
            all.total_bytes += disk.total_bytes;
            all.log_bytes += disk.log_bytes;
            all.largest_log_bytes = all.largest_log_bytes.max(disk.largest_log_bytes);
        }
        (*node, all)
    });
    let (nodes, disks): (Vec<i32>, Vec<Disk>) = disks.unzip();
    let findings = uneven_pair(&disks).map(|[full, free]| {
        let problem = format!(
            "The disks of broker {} are much fuller than those of broker {}.",
            nodes[full], nodes[free]
        );
        Finding::new(Kind::UnevenBrokerDisks, &nodes[full].to_string(), problem)
            .evidence([full, free].map(|at| format!("broker {}: {}", nodes[at], usage(&disks[at]))))
            .fix(
                "`millstream cluster balance` plans moves by size and free space.",
                &[],
            )
    });
    Vec::from_iter(findings)
}

pub(super) fn uneven_directories(seen: &Observation) -> Vec<Finding> {
    let findings = seen.brokers.iter().filter_map(|(node, broker)| {
        let [full, free] = uneven_pair(&broker.disks)?.map(|at| &broker.disks[at]);
        let problem = format!("One log directory of broker {node} is much fuller than another.");
        let fix = format!(
            "Move some topics with `millstream cluster log-dirs move --broker {node} --from {} --to {} --topic TOPIC`. \
             `millstream cluster log-dirs --broker {node} --partitions` lists their sizes.",
            full.path, free.path
        );
        let finding = Finding::new(Kind::UnevenLogDirs, &node.to_string(), problem);
        let evidence = [full, free].map(|disk| format!("{}: {}", disk.path, usage(disk)));
        Some(finding.evidence(evidence).fix(fix, &[]))
    });
    findings.collect()
}

/// How often each live broker is among those that `brokers` picks from a partition.
fn count_by(seen: &Observation, brokers: fn(&Partition) -> &[i32]) -> Counts {
    let mut counts: Counts = seen.brokers.keys().map(|node| (*node, 0)).collect();
    for node in seen
        .partitions()
        .flat_map(|(.., partition)| brokers(partition))
    {
        counts.entry(*node).and_modify(|count| *count += 1);
    }
    counts
}

fn is_skewed(counts: &Counts) -> bool {
    let mean = counts.values().sum::<usize>() as f64 / counts.len() as f64;
    let limit = SKEW_LEADERS.max(SKEW_RATIO * mean);
    counts
        .values()
        .any(|count| (*count as f64 - mean).abs() > limit)
}

/// Whether the broker is known to be neither in maintenance nor leaving.
fn is_in_service(seen: &Observation, node: i32) -> bool {
    let marks = seen.marks();
    marks.is_some_and(|it| !it.maintenance.contains(&node) && !it.decommission.contains(&node))
}

/// The positions of the fullest disk and of the emptiest that takes replicas, if moves between them would help.
fn uneven_pair(disks: &[Disk]) -> Option<[usize; 2]> {
    let share = |at: &usize| disks[*at].log_bytes / disks[*at].total_bytes;
    let by_share = |a: &usize, b: &usize| share(a).total_cmp(&share(b));
    let full = (0..disks.len()).max_by(by_share)?;
    let free = (0..disks.len())
        .filter(|at| !disks[*at].is_cordoned)
        .min_by(by_share)?;
    let movable = (disks[full].log_bytes - disks[full].largest_log_bytes) / disks[full].total_bytes;
    (movable - share(&free) >= DISK_GAP
        && disks[full].log_bytes >= DISK_RATIO * disks[free].log_bytes)
        .then_some([full, free])
}

fn usage(disk: &Disk) -> String {
    let percent = 100.0 * disk.log_bytes / disk.total_bytes;
    format!(
        "logs take {} of {} ({percent:.0} %)",
        size(disk.log_bytes),
        size(disk.total_bytes)
    )
}
