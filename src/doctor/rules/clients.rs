//! Clients that cannot reach an advertised address, or that read from disk.

use super::Kind;
use crate::finding::Finding;
use crate::observation::Observation;
use crate::text::{age, client, count, list};
use millstream_client::diagnostics::ClientActivity;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// A stranded client has asked for addresses this often...
const LOOKUPS_MIN: u64 = 5;
/// ...over at least this time...
const LOOKUP_SPAN_MS_MIN: i64 = 5_000;
/// ...and at least this frequently. An idle client refreshes its metadata every five minutes.
const LOOKUP_GAP_MS_MAX: i64 = 30_000;
/// A client that has been quiet for longer has gone or recovered.
const QUIET_MS_MAX: i64 = 120_000;
/// Fewer page cache misses are no pattern.
const MISSES_MIN: u64 = 10;
/// The console reads old records whenever somebody browses or searches them.
const CONSOLE_CLIENT_ID: &str = "millstream-console";

const ADVERTISED_LISTENERS: &[(&str, &str)] = &[("broker", "advertised.listeners")];
const CONNECTION_LIMITS: &[(&str, &str)] = &[
    ("broker", "max.connections"),
    ("broker", "max.connections.per.ip"),
];

pub(super) fn unreachable_brokers(seen: &Observation) -> Vec<Finding> {
    let findings = seen.brokers.iter().filter_map(|(node, broker)| {
        let why = broker.failure.as_ref()?.to_string();
        let address = &broker.address;
        let (problem, fix) = match broker.has_closed() {
            true => (
                format!("Broker {node} closes new connections at {address}, as it does at a connection limit."),
                "Its log names the limit: raise it, or find the clients that use it up. If it logs no refusal, something else may listen at the address in its advertised.listeners.",
            ),
            false => (
                format!("Broker {node} cannot be reached from here at its advertised address {address}."),
                "If the broker has stopped or hangs, restart it. If it is running, set its advertised.listeners to an address by which clients reach it.",
            ),
        };
        let settings = if broker.has_closed() { CONNECTION_LIMITS } else { ADVERTISED_LISTENERS };
        let finding = Finding::new(Kind::UnreachableBroker, &node.to_string(), problem)
            .evidence([why])
            .fix(fix, settings);
        Some(finding)
    });
    findings.collect()
}

/// Clients that keep asking where brokers are, and never arrive at one.
pub(super) fn stranded(seen: &Observation) -> Vec<Finding> {
    // Clients also wait for leaders, and may be working with a broker that has not reported them.
    let is_conclusive = seen
        .partitions()
        .all(|(_, _, partition)| partition.leader.is_some())
        && seen
            .diagnostics()
            .filter(|broker| !broker.clients_truncated)
            .count()
            == seen.brokers.len();
    if !is_conclusive {
        return Vec::new();
    }
    let mut clients: BTreeMap<_, (ClientActivity, BTreeSet<&str>)> = BTreeMap::new();
    for activity in seen.diagnostics().flat_map(|broker| &broker.clients) {
        let key = (
            &activity.listener,
            &activity.client_id,
            &activity.client_host,
        );
        let (sum, addresses) = clients.entry(key).or_default();
        sum.add(activity);
        addresses.insert(&activity.advertised);
    }
    let working_hosts: BTreeSet<(&String, &String)> = clients
        .iter()
        .filter(|(_, (sum, _))| sum.is_active)
        .map(|(&(listener, _, host), _)| (listener, host))
        .collect();
    let mut by_listener: BTreeMap<&String, Vec<String>> = BTreeMap::new();
    for ((listener, id, host), (sum, addresses)) in clients {
        if sum.is_active
            || sum.lookups == 0
            || sum.last_lookup_at_ms < seen.now_ms.saturating_sub(QUIET_MS_MAX)
        {
            continue;
        }
        let span_ms = sum.last_lookup_at_ms.saturating_sub(sum.first_lookup_at_ms);
        let keeps_asking = sum.lookups >= LOOKUPS_MIN
            && span_ms >= LOOKUP_SPAN_MS_MIN
            && span_ms as u64 / (sum.lookups - 1) <= LOOKUP_GAP_MS_MAX as u64;
        // Some clients ask only once. A remote one that is sent to a loopback address cannot arrive, unless it only
        // looks remote: a container sees its own machine as another host, whose other clients then work.
        let is_misdirected = !is_loopback(host)
            && !working_hosts.contains(&(listener, host))
            && addresses.iter().all(|address| {
                address
                    .rsplit_once(':')
                    .is_some_and(|(host, _)| is_loopback(host))
            })
            && seen.now_ms.saturating_sub(sum.first_lookup_at_ms) >= LOOKUP_SPAN_MS_MIN;
        if keeps_asking || is_misdirected {
            by_listener.entry(listener).or_default().push(format!(
                "{} made {} in the last {} and nothing else; it bootstrapped from a broker that advertises {}",
                client(id, host),
                count(sum.lookups, "address lookup"),
                age(sum.first_lookup_at_ms, seen.now_ms),
                list(addresses),
            ));
        }
    }
    let findings = by_listener.into_iter().map(|(listener, evidence)| {
        let problem = format!("Clients of listener {listener} bootstrap, but never reach an advertised address.");
        Finding::new(Kind::StrandedClients, &seen.cluster_id, problem)
            .evidence(evidence)
            .fix(
                format!("Set {listener} in each broker's advertised.listeners to an address by which these clients reach it."),
                ADVERTISED_LISTENERS,
            )
    });
    findings.collect()
}

fn is_loopback(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    address.map_or(host == "localhost", |address| address.is_loopback())
}

pub(super) fn reading_from_disk(seen: &Observation) -> Vec<Finding> {
    let mut clients: BTreeMap<(&String, &String), Vec<String>> = BTreeMap::new();
    for broker in seen.diagnostics() {
        for activity in &broker.clients {
            if activity.page_cache_misses >= MISSES_MIN
                && activity.client_id != CONSOLE_CLIENT_ID
                && activity.last_miss_at_ms >= seen.now_ms.saturating_sub(QUIET_MS_MAX)
            {
                let key = (&activity.client_id, &activity.client_host);
                clients.entry(key).or_default().push(format!(
                    "{} missed the page cache of broker {}, the last {} ago",
                    count(activity.page_cache_misses, "read"),
                    broker.node,
                    age(activity.last_miss_at_ms, seen.now_ms),
                ));
            }
        }
    }
    let findings = clients.into_iter().map(|((id, host), evidence)| {
        let groups = seen.groups.iter().filter(|(_, group)| {
            let mut members = group.members().iter();
            members.any(|member| member.client_id == *id && member.client_host.trim_start_matches('/') == host.as_str())
        });
        let problem = format!("The fetches of {} are served from disk.", client(id, host));
        Finding::new(Kind::ReadsFromDisk, id, problem)
            .evidence(evidence)
            .evidence(groups.map(|(group, _)| format!("it is a member of group {group}")))
            .fix(
                "Add consumers until it has caught up, or give the brokers more memory. If it replays old records on \
                 purpose, a consumer_byte_rate quota keeps the disk free for others.",
                &[("quota", "consumer_byte_rate")],
            )
    });
    findings.collect()
}
