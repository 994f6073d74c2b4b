//! Idle members, and rebalances that timeouts cause.

use super::{Kind, RECENT_MS};
use crate::finding::Finding;
use crate::observation::{Membership, Observation};
use crate::text::{age, client, count, list};
use millstream_client::diagnostics::{Rebalance, RebalanceCause};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn idle_consumers(seen: &Observation) -> Vec<Finding> {
    let assigned = |membership: &Membership| -> usize {
        let members = membership.members.iter();
        members.map(|member| member.assignment.len()).sum()
    };
    // A cooperative rebalance leaves members without partitions for a moment.
    let is_oversized = |membership: &Membership| {
        membership.is_stable && (1..membership.members.len()).contains(&assigned(membership))
    };
    let groups = seen.groups.iter();
    let oversized = groups.filter(|(_, group)| group.memberships.iter().all(is_oversized));
    let findings = oversized.map(|(id, group)| {
        let members = group.members();
        let partitions = members.iter().flat_map(|member| &member.assignment);
        let topics: BTreeSet<&String> = partitions.map(|(topic, _)| topic).collect();
        let idle = members.iter().filter(|member| member.assignment.is_empty());
        let problem = format!("Group {id} has more consumers than partitions.");
        Finding::new(Kind::IdleConsumers, id, problem)
            .evidence([format!(
                "{} share {} of {}",
                count(members.len(), "member"),
                count(assigned(&group.memberships[1]), "partition"),
                list(topics)
            )])
            .evidence(idle.map(|member| {
                format!("{} has no partition", client(&member.client_id, &member.client_host))
            }))
            .fix(
                "Add partitions with `millstream topics alter`, or run fewer consumers, unless the idle ones are standbys.",
                &[("topic", "partitions")],
            )
    });
    findings.collect()
}

pub(super) fn session_timeouts(seen: &Observation) -> Vec<Finding> {
    let findings = recent_rebalances(seen).into_iter().filter_map(|(id, events)| {
        let timeouts = events.into_iter().rev();
        let timeouts: Vec<&Rebalance> = timeouts
            .filter(|event| event.cause == RebalanceCause::SessionTimeout)
            .collect();
        // A single timeout is what the setting is for: a consumer has crashed.
        let [latest, _, ..] = timeouts[..] else {
            return None;
        };
        let settings = match latest.protocol.as_str() {
            "consumer" => [("group", "consumer.session.timeout.ms"), ("group", "consumer.heartbeat.interval.ms")],
            "streams" => [("group", "streams.session.timeout.ms"), ("group", "streams.heartbeat.interval.ms")],
            _ => [("consumer", "session.timeout.ms"), ("consumer", "heartbeat.interval.ms")],
        };
        let problem = format!("Group {id} rebalances because its members miss their heartbeats.");
        let finding = Finding::new(Kind::SessionTimeout, id, problem)
            .evidence(timeouts.iter().map(|event| {
                format!(
                    "{} ago, {} was silent for its session timeout of {} ms",
                    age(event.at_ms, seen.now_ms),
                    client(&event.client_id, &event.client_host),
                    event.timeout_ms
                )
            }))
            .fix(
                format!(
                    "Raise {} above the consumers' longest pause, and keep {} below a third of it. Close consumers \
                     before they exit.",
                    settings[0].1, settings[1].1
                ),
                &settings,
            );
        Some(finding)
    });
    findings.collect()
}

pub(super) fn poll_timeouts(seen: &Observation) -> Vec<Finding> {
    let findings = recent_rebalances(seen).into_iter().filter_map(|(id, events)| {
        let is_certain = |event: &Rebalance| event.cause == RebalanceCause::MaxPollInterval;
        let timeouts: Vec<&Rebalance> = (0..events.len())
            .rev()
            .filter(|index| is_certain(events[*index]) || is_silent_timeout(&events[..=*index]))
            .map(|index| events[index])
            .collect();
        if timeouts.len() < 2 && !timeouts.iter().any(|event| is_certain(event)) {
            return None;
        }
        let problem = format!("Group {id} rebalances because its members call poll() too rarely.");
        let finding = Finding::new(Kind::MaxPollInterval, id, problem)
            .evidence(timeouts.iter().map(|event| {
                let what = match (is_certain(event), &event.reason) {
                    (true, Some(_)) => "reported that it exceeded",
                    (true, None) => "did not follow a rebalance within",
                    (false, _) => "left and rejoined without restarting, so it probably exceeded",
                };
                format!(
                    "{} ago, {} {what} max.poll.interval.ms ({} ms)",
                    age(event.at_ms, seen.now_ms),
                    client(&event.client_id, &event.client_host),
                    event.timeout_ms
                )
            }))
            .fix(
                "Raise max.poll.interval.ms above the longest time between two polls, or process fewer records per poll.",
                &[("consumer", "max.poll.interval.ms"), ("consumer", "max.poll.records")],
            );
        Some(finding)
    });
    findings.collect()
}

/// Whether the last event looks like a poll timeout of a client that gives no reasons.
fn is_silent_timeout(history: &[&Rebalance]) -> bool {
    let Some((leave, earlier)) = history.split_last() else {
        return false;
    };
    let joined_too_recently = earlier.iter().any(|event| {
        event.cause == RebalanceCause::Join
            && event.member_id == leave.member_id
            && leave.at_ms.saturating_sub(event.at_ms) < i64::from(leave.timeout_ms)
    });
    leave.rejoined && leave.reason.is_none() && !joined_too_recently
}

/// By group, oldest first.
fn recent_rebalances(seen: &Observation) -> BTreeMap<&str, Vec<&Rebalance>> {
    let mut groups: BTreeMap<&str, Vec<&Rebalance>> = BTreeMap::new();
    for event in seen.diagnostics().flat_map(|broker| &broker.rebalances) {
        if event.at_ms >= seen.now_ms.saturating_sub(RECENT_MS) {
            groups.entry(&event.group).or_default().push(event);
        }
    }
    groups
}
