//! Share groups: a record that blocks its window, dead letters that cannot be written, and partitions whose members
//! do not fetch.

use super::Kind;
use crate::finding::Finding;
use crate::observation::{Observation, ShareGroup, TopicPartition};
use crate::text::{client, count, duration, list};
use millstream_client::internal::{
    OldestShareRecord, SHARE_WINDOWS_MAX, SharePartitionWindow, group_by,
};
use std::collections::{BTreeMap, BTreeSet};

/// A window is briefly full whenever consumers are slower than producers.
const BLOCKED_MS_MIN: u64 = 10_000;
/// Twice the default lock, within which a working member returns.
const IDLE_MS_MIN: u64 = 60_000;
/// The first fetch loads a window, and follows an assignment well within this many seconds.
const UNLOADED_SECONDS_MIN: f64 = 5.0;

fn windows(seen: &Observation) -> impl Iterator<Item = &SharePartitionWindow> {
    seen.brokers
        .values()
        .flat_map(|broker| broker.share_windows.iter().flatten())
}

pub(super) fn blocked_windows(seen: &Observation) -> Vec<Finding> {
    let blocked = windows(seen).filter_map(|window| {
        let oldest = window.oldest.as_ref()?;
        // Failing dead letters have their own finding.
        let is_blocked =
            window.blocked && oldest.age_ms >= BLOCKED_MS_MIN && window.dead_letter_error.is_none();
        is_blocked.then(|| (&window.group, blocker(window, oldest)))
    });
    let findings = group_by(blocked).into_iter().map(|(group, evidence)| {
        let partitions = count(evidence.len(), "partition");
        let problem = format!("One unfinished record blocks the window in {partitions} of share group {group}.");
        Finding::new(Kind::BlockedShareWindow, group, problem).evidence(evidence).fix(
            "Have its consumer accept or reject the record, or stop that consumer. A longer window, a shorter lock or \
             shorter pauses between deliveries let more records pass.",
            &[
                ("group", "share.partition.max.record.locks"),
                ("group", "share.record.lock.duration.ms"),
                ("group", "millstream.share.redelivery.backoff.max.ms"),
            ],
        )
    });
    findings.collect()
}

fn blocker(window: &SharePartitionWindow, oldest: &OldestShareRecord) -> String {
    let state = match &oldest.member {
        Some(member) => format!("held by member {member:?}"),
        None => oldest.state.clone(),
    };
    format!(
        "{}-{} offset {}: {state} after {}, the oldest for {}; the lag is {}",
        window.topic,
        window.partition,
        oldest.offset,
        count(oldest.attempts, "attempt"),
        duration(oldest.age_ms as f64 / 1e3),
        count(window.lag, "record"),
    )
}

pub(super) fn failing_dead_letters(seen: &Observation) -> Vec<Finding> {
    let failing = windows(seen).filter(|window| window.dead_letter_error.is_some());
    let findings = group_by(failing.map(|window| (&window.group, window))).into_iter().map(|(group, windows)| {
        let evidence = windows.iter().map(|window| {
            let error = window.dead_letter_error.as_deref().unwrap_or_default();
            let pending = count(window.dead_letters_pending, "record");
            format!("{}-{}, {pending} waiting: {error}", window.topic, window.partition)
        });
        let problem = format!("The dead letters of share group {group} cannot be written.");
        Finding::new(Kind::FailingDeadLetters, group, problem)
            .critical_if(windows.iter().any(|window| window.blocked))
            .evidence(evidence)
            .fix(
                "Create or repair the dead-letter topic. Its records are kept until then, and stop their partitions \
                 when the window is full. Resetting the group's offsets past them drops their dead letters.",
                &[
                    ("group", "errors.deadletterqueue.topic.name"),
                    ("topic", "errors.deadletterqueue.group.enable"),
                ],
            )
    });
    findings.collect()
}

/// What a partition shows of the members that it is assigned to.
enum Activity {
    /// They may be occupied with it, which excuses them from their other partitions.
    Busy,
    /// Nothing waits for them.
    CaughtUp,
    /// With the evidence.
    Unfetched(String),
}

pub(super) fn unfetched_partitions(seen: &Observation) -> Vec<Finding> {
    let by_key = windows(seen).map(|it| ((&*it.group, &*it.topic, it.partition), it));
    let by_key: BTreeMap<_, _> = by_key.collect();
    let findings = seen.share_groups.iter().filter_map(|(name, group)| {
        let members = &group.members[1];
        let assignees = group_by(members.iter().flat_map(|(id, member)| {
            member.assignment.iter().map(move |partition| (partition, id))
        }));
        let (mut busy, mut unfetched) = (BTreeSet::<&String>::new(), Vec::new());
        for (partition, ids) in assignees {
            let key = (name.as_str(), partition.0.as_str(), partition.1);
            match activity(seen, group, partition, by_key.get(&key).copied()) {
                None | Some(Activity::Busy) => busy.extend(ids),
                Some(Activity::CaughtUp) => {}
                Some(Activity::Unfetched(facts)) => unfetched.push((partition, ids, facts)),
            }
        }
        let mut evidence = Vec::new();
        for (partition, ids, facts) in unfetched {
            let is_stuck = |id: &String| {
                let before = group.members[0].get(id);
                !busy.contains(id) && before.is_some_and(|it| it.assignment.contains(partition))
            };
            if ids.iter().copied().all(is_stuck) {
                let names = list(ids.iter().map(|id| {
                    let member = &members[*id];
                    format!("member {id:?} ({})", client(&member.client_id, &member.client_host))
                }));
                evidence.push(format!("{}-{}: {facts}; assigned to {names}", partition.0, partition.1));
            }
        }
        if evidence.is_empty() {
            return None;
        }
        let partitions = count(evidence.len(), "partition");
        let problem = format!("No member fetches {partitions} of share group {name}.");
        Some(Finding::new(Kind::UnfetchedSharePartition, name, problem).evidence(evidence).fix(
            "Restart or stop these members: they keep their partitions while they send heartbeats. With more members \
             than partitions, each partition has several.",
            &[],
        ))
    });
    findings.collect()
}

/// `None` if it is unknown.
fn activity(
    seen: &Observation,
    group: &ShareGroup,
    id: &TopicPartition,
    window: Option<&SharePartitionWindow>,
) -> Option<Activity> {
    let partition = seen.partition(id).filter(|it| !it.has_moved)?;
    let (start, lag, seconds) = match window {
        Some(window) if window.lag == 0 => return Some(Activity::CaughtUp),
        Some(window) if window.in_flight > 0 || window.idle_ms < IDLE_MS_MIN => {
            return Some(Activity::Busy);
        }
        Some(window) if window.lag <= window.delayed + window.dead_letters_pending => {
            return Some(Activity::CaughtUp);
        }
        Some(window) => (
            Some(window.start_offset),
            Some(window.lag),
            window.idle_ms as f64 / 1e3,
        ),
        None => {
            // Only a leader that reports all its windows shows that this one is not loaded.
            let leader = seen.brokers.get(&partition.leader?)?;
            if leader.share_windows.as_ref()?.len() >= SHARE_WINDOWS_MAX {
                return None;
            }
            let (first, last) = (group.offsets[0].get(id)?, group.offsets[1].get(id)?);
            if first.start != last.start || seen.seconds() < UNLOADED_SECONDS_MIN {
                return None;
            }
            (last.start.map(|start| start.0), last.lag, seen.seconds())
        }
    };
    // Records that have arrived during the interval have not waited long.
    if *partition.ends.first()? <= start.unwrap_or(0) || lag == Some(0) {
        return Some(Activity::CaughtUp);
    }
    let Some(start) = start else {
        return Some(Activity::Unfetched("never fetched".to_owned()));
    };
    let lag = lag.map_or("unknown".to_owned(), |lag| count(lag, "record"));
    Some(Activity::Unfetched(format!(
        "not fetched for at least {}, the start offset is {start} and the lag is {lag}",
        duration(seconds)
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observation::{Broker, Member, Partition, Topic};
    use crate::report::{Check, Severity};
    use millstream_client::internal::ShareOffset;
    use millstream_formats::types::Offset;

    fn observe(blocked: bool, age_ms: u64, error: Option<&str>) -> Vec<Finding> {
        let window = SharePartitionWindow {
            group: "workers".into(),
            topic: "jobs".into(),
            lag: 70,
            blocked,
            oldest: Some(OldestShareRecord {
                offset: 17,
                attempts: 2,
                member: Some("m".into()),
                age_ms,
                ..OldestShareRecord::default()
            }),
            dead_letter_error: error.map(Into::into),
            ..SharePartitionWindow::default()
        };
        let broker = Broker {
            share_windows: Some(vec![window]),
            ..Broker::default()
        };
        let seen = Observation {
            brokers: [(1, broker)].into(),
            ..Observation::default()
        };
        [blocked_windows(&seen), failing_dead_letters(&seen)].concat()
    }

    #[test]
    fn record_that_keeps_a_window_full_is_named_with_its_holder() {
        assert!(observe(true, 500, None).is_empty() && observe(false, 60_000, None).is_empty());
        assert_eq!(
            observe(true, 60_000, None)[0].evidence,
            [
                r#"jobs-0 offset 17: held by member "m" after 2 attempts, the oldest for 60 s; the lag is 70 records"#
            ]
        );
    }

    /// The evidence about a member of two partitions with 500 records, after a change. The group's windows begin at
    /// offset 3, and are given as partition, lag, records in flight and idle seconds.
    fn unfetched(windows: &[(i32, i64, i64, u64)], change: fn(&mut Observation)) -> Vec<String> {
        let windows =
            windows
                .iter()
                .map(|&(partition, lag, in_flight, idle)| SharePartitionWindow {
                    group: "workers".into(),
                    topic: "jobs".into(),
                    partition,
                    start_offset: 3,
                    lag,
                    in_flight,
                    idle_ms: idle * 1000,
                    ..SharePartitionWindow::default()
                });
        let broker = Broker {
            share_windows: Some(windows.collect()),
            ..Broker::default()
        };
        let partition = || Partition {
            leader: Some(1),
            ends: vec![500, 500],
            ..Partition::default()
        };
        let topic = Topic {
            partitions: [(0, partition()), (1, partition())].into(),
            ..Topic::default()
        };
        let ids = [0, 1].map(|index| ("jobs".to_owned(), index));
        let member = Member {
            client_id: "c".into(),
            client_host: "/h".into(),
            assignment: ids.to_vec(),
        };
        let members = BTreeMap::from([("m".to_owned(), member)]);
        let offset = ShareOffset {
            start: Some(Offset(3)),
            lag: Some(497),
        };
        let offsets = BTreeMap::from(ids.map(|id| (id, offset)));
        let group = ShareGroup {
            coordinator: 1,
            members: [members.clone(), members],
            offsets: [offsets.clone(), offsets],
        };
        let mut seen = Observation {
            samples: vec![0.0, 12.0],
            brokers: [(1, broker)].into(),
            topics: [("jobs".into(), topic)].into(),
            share_groups: [("workers".into(), group)].into(),
            ..Observation::default()
        };
        change(&mut seen);
        let findings = unfetched_partitions(&seen).into_iter();
        findings.flat_map(|finding| finding.evidence).collect()
    }

    fn workers(seen: &mut Observation) -> &mut ShareGroup {
        seen.share_groups.get_mut("workers").unwrap()
    }

    #[test]
    fn unfetched_partition_is_named_with_its_member_unless_that_is_busy() {
        let waiting = (0, 497, 0, 100);
        assert_eq!(
            unfetched(&[waiting, (1, 0, 0, 0)], |_| {}),
            [
                r#"jobs-0: not fetched for at least 100 s, the start offset is 3 and the lag is 497 records; assigned to member "m" (client "c" at h)"#
            ]
        );
        for busy in [(1, 497, 10, 100), (1, 497, 0, 1)] {
            assert!(unfetched(&[waiting, busy], |_| {}).is_empty());
            assert!(unfetched(&[busy], |_| {}).is_empty());
        }
    }

    #[test]
    fn partition_without_a_window_is_unfetched_if_it_stays_assigned_and_does_not_advance() {
        assert_eq!(unfetched(&[], |_| {}).len(), 2);
        let never = unfetched(&[], |seen| {
            let offsets = workers(seen)
                .offsets
                .iter_mut()
                .flat_map(BTreeMap::values_mut);
            offsets.for_each(|offset| *offset = ShareOffset::default());
        });
        assert!(never[0].starts_with("jobs-0: never fetched"), "{never:?}");
        let excuses: [fn(&mut Observation); 4] = [
            |seen| seen.samples = vec![0.0, 1.0],
            |seen| seen.brokers.get_mut(&1).unwrap().share_windows = None,
            |seen| workers(seen).members[0].clear(),
            |seen| {
                workers(seen).offsets[0]
                    .values_mut()
                    .for_each(|it| it.start = None)
            },
        ];
        for excuse in excuses {
            assert!(unfetched(&[], excuse).is_empty());
        }
    }

    #[test]
    fn failing_dead_letters_are_critical_once_they_block() {
        for (blocked, severity) in [(false, Severity::Warning), (true, Severity::Critical)] {
            let findings = observe(blocked, 60_000, Some("dlq.jobs does not exist"));
            let found: Vec<_> = findings.iter().map(|it| (it.check, it.severity)).collect();
            assert_eq!(found, [(Check::GrowingLag, severity)]);
            assert_eq!(findings[0].kind, Kind::FailingDeadLetters);
        }
    }
}
