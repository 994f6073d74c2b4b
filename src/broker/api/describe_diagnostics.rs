//! DescribeDiagnostics: merges the diagnostics of all shards into one JSON document.
//!
//! The request needs Describe on the cluster. The document names a topic or a group only if the caller may describe it.

use super::pending::Pending;
use super::request::{Context, Head, Progress, absolute};
use crate::io::{Pieces, Space};
use crate::mail::{Answer, Ask, InspectAsk, Inspected};
use crate::metrics::{Growth, SLOW_PER_MINUTE, ShardDiagnostics, full_after};
use crate::security::{Operation, ResourceType};
use crate::sorted::SortedMap;
use crate::types::ShardId;
use crate::wire::{DecodeError, DescribeDiagnosticsRequest, DescribeDiagnosticsResponse};
use millstream_client::diagnostics::{
    ClientActivity, Diagnostics, LogDirForecast, RebalanceCause, Sections, SlowRequest,
};
use millstream_client::internal::{Health, SHARE_WINDOWS_MAX, SharePartitionWindow};
use millstream_formats::internal::ColdSort;
use std::cmp::Reverse;
use std::sync::Arc;

/// The newest rebalances that a document holds.
const REBALANCES_MAX: usize = 10_000;
/// A leave reaches its coordinator within this time.
const LEAVE_DELAY_MS_MAX: u64 = 1_000;

/// A request that waits for the shards.
struct Gathering {
    head: Head,
    parts: Vec<ShardDiagnostics>,
    space: Vec<Option<Space>>,
    missing: usize,
}

#[cold]
pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: DescribeDiagnosticsRequest<'_> = head.decode(&frame)?;
    let sections = Sections(request.sections);
    let group: Option<Arc<str>> = request.group_id.as_deref().map(Into::into);
    let asks = &mut context.asks.asks;
    asks.extend((0..context.shards).map(|shard| {
        let ask = InspectAsk::Diagnostics(sections, group.clone());
        (ShardId(shard), Ask::Inspect(ask))
    }));
    let needs_space = sections.contains(Sections::LOG_DIRS);
    if needs_space {
        asks.push((Context::CONTROLLER, Ask::Inspect(InspectAsk::Space)));
    }
    let gathering = Gathering {
        head: *head,
        parts: Vec::new(),
        space: Vec::new(),
        missing: usize::from(context.shards) + usize::from(needs_space),
    };
    Ok(gathering.wait())
}

impl Gathering {
    fn wait(self) -> Progress {
        Progress::Wait(Pending::boxed(|context, answer| {
            self.answered(context, answer)
        }))
    }

    fn answered(mut self, context: &Context<'_>, answer: Answer) -> Progress {
        match answer {
            Answer::Inspected(Inspected::Diagnostics(part)) => self.parts.push(*part),
            Answer::Inspected(Inspected::Space(space)) => self.space = space,
            answer => unreachable!("DescribeDiagnostics did not request {answer:?}"),
        }
        self.missing -= 1;
        if self.missing > 0 {
            return self.wait();
        }
        self.parts.cold_sort_by_key(|part| part.shard);
        let log_dirs = forecast(context, &self.space, &self.parts);
        let health = merge_health(context, &self.parts);
        let shares = merge_share_partitions(context, &mut self.parts);
        let host = context.config.host();
        let mut document = Diagnostics {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            node: context.identity.node.0,
            cluster_id: context.identity.cluster_id.to_string(),
            now_ms: context.now.wall.0,
            monotonic_us: context.now.monotonic_us,
            memory_bytes: host.memory_bytes,
            log_dirs,
            ..merge(self.parts)
        };
        hide_unauthorized(context, &mut document);
        let json = encode(&document, health.as_ref(), &shares, host.io_backend)
            .expect("the document has only strings as keys");
        self.head.reply(&DescribeDiagnosticsResponse {
            document: json.into(),
            ..Default::default()
        })
    }
}

/// The document, with the members of `ExtendedDiagnostics` if their section was asked for.
fn encode(
    document: &Diagnostics,
    health: Option<&Health>,
    share_partitions: &[SharePartitionWindow],
    io_backend: Option<&str>,
) -> serde_json::Result<Vec<u8>> {
    let Some(health) = health else {
        return serde_json::to_vec(document);
    };
    let mut members = serde_json::to_value(document)?;
    members["health"] = serde_json::to_value(health)?;
    members["io_backend"] = io_backend.into();
    if !share_partitions.is_empty() {
        members["share_partitions"] = serde_json::to_value(share_partitions)?;
    }
    serde_json::to_vec(&members)
}

fn merge_health(context: &Context<'_>, parts: &[ShardDiagnostics]) -> Option<Health> {
    let mut all = Health::default();
    for part in parts {
        all.add(part.health.as_ref()?);
    }
    let may_see = |topic: &str| context.may(Operation::Describe, ResourceType::Topic, topic);
    all.corrupt.retain(|range| may_see(&range.topic));
    all.lost.retain(|range| may_see(&range.topic));
    all.repairs.retain(|repair| may_see(&repair.range.topic));
    all.remote.damaged.retain(|range| may_see(&range.topic));
    all.remote.unserved_topics.retain(|topic| may_see(topic));
    all.remote
        .archives
        .retain(|issue| may_see(&issue.range.topic));
    all.unplaced.retain(|records| may_see(&records.topic));
    all.removed
        .retain(|file| file.topic.as_deref().is_none_or(may_see));
    all.sick.retain(|replica| may_see(&replica.topic));
    all.offline.retain(|replica| may_see(&replica.topic));
    all.doubted_starts
        .retain(|start| may_see(&start.range.topic));
    if all
        .remote
        .backlogs
        .extract_if(.., |backlog| !may_see(&backlog.topic))
        .count()
        > 0
    {
        all.remote.last_error = None;
    }
    Some(all)
}

/// Those with trouble come first, and then those with the oldest records.
fn merge_share_partitions(
    context: &Context<'_>,
    parts: &mut [ShardDiagnostics],
) -> Vec<SharePartitionWindow> {
    let all = parts
        .iter_mut()
        .flat_map(|part| part.share_partitions.drain(..));
    let mut windows: Vec<_> = all
        .filter(|it| context.may(Operation::Describe, ResourceType::Group, &it.group))
        .filter(|it| context.may(Operation::Describe, ResourceType::Topic, &it.topic))
        .collect();
    windows.cold_sort_by_key(|it| {
        let age_ms = it.oldest.as_ref().map(|oldest| oldest.age_ms);
        Reverse((it.dead_letter_error.is_some(), it.blocked, age_ms))
    });
    windows.truncate(SHARE_WINDOWS_MAX);
    windows
}

fn merge(parts: Vec<ShardDiagnostics>) -> Diagnostics {
    let mut all = Diagnostics::default();
    let mut rejoins: SortedMap<(String, String), Vec<i64>> = SortedMap::new();
    for part in parts {
        for rejoin in part.rejoins {
            let times = rejoins.entry((rejoin.group, rejoin.member_id)).or_default();
            times.push(rejoin.left_at.0);
        }
        let part = part.document;
        all.traffic.records_in += part.traffic.records_in;
        all.traffic.bytes_in += part.traffic.bytes_in;
        all.traffic.bytes_out += part.traffic.bytes_out;
        all.shards.extend(part.shards);
        all.apis.extend(part.apis);
        all.slow_requests.extend(part.slow_requests);
        all.rebalances.extend(part.rebalances);
        all.partitions.extend(part.partitions);
        all.clients.extend(part.clients);
        all.clients_truncated |= part.clients_truncated;
        all.oversized.extend(part.oversized);
        all.topics.extend(part.topics);
        if all.stages.is_empty() {
            all.stages = part.stages;
        } else {
            // Every shard has the same stages in the same order.
            for (sum, stage) in all.stages.iter_mut().zip(&part.stages) {
                sum.latency.add(&stage.latency);
            }
        }
    }
    combine(
        &mut all.apis,
        |a, b| a.api.cmp(&b.api),
        |sum, api| {
            sum.errors += api.errors;
            sum.latency.add(&api.latency);
        },
    );
    combine(
        &mut all.topics,
        |a, b| a.topic.cmp(&b.topic),
        |sum, topic| {
            sum.records_in += topic.records_in;
            sum.bytes_in += topic.bytes_in;
            sum.bytes_out += topic.bytes_out;
        },
    );
    combine(
        &mut all.oversized,
        |a, b| (&a.limit, &a.topic, &a.client_id).cmp(&(&b.limit, &b.topic, &b.client_id)),
        |sum, other| {
            sum.count += other.count;
            sum.largest_bytes = sum.largest_bytes.max(other.largest_bytes);
            if other.last_at_ms > sum.last_at_ms {
                (sum.last_at_ms, sum.limit_bytes) = (other.last_at_ms, other.limit_bytes);
            }
        },
    );
    combine(
        &mut all.clients,
        |a, b| {
            (&a.client_id, &a.client_host, &a.listener).cmp(&(
                &b.client_id,
                &b.client_host,
                &b.listener,
            ))
        },
        ClientActivity::add,
    );
    keep_slowest(&mut all.slow_requests);
    all.rebalances.cold_sort_by_key(|rebalance| rebalance.at_ms);
    let excess = all.rebalances.len().saturating_sub(REBALANCES_MAX);
    all.rebalances.drain(..excess);
    for rebalance in &mut all.rebalances {
        if rebalance.cause == RebalanceCause::Leave {
            let times = rejoins.get(&(rebalance.group.clone(), rebalance.member_id.clone()));
            let is_this_leave = |at_ms: &i64| at_ms.abs_diff(rebalance.at_ms) <= LEAVE_DELAY_MS_MAX;
            rebalance.rejoined = times.is_some_and(|times| times.iter().any(is_this_leave));
        }
    }
    all
}

/// Sorts the items, and adds up those that compare equal.
fn combine<T>(
    items: &mut Vec<T>,
    compare: impl Fn(&T, &T) -> std::cmp::Ordering,
    add: impl Fn(&mut T, &T),
) {
    items.cold_sort_by(&compare);
    items.dedup_by(|next, sum| {
        let is_same = compare(next, sum).is_eq();
        if is_same {
            add(sum, next);
        }
        is_same
    });
}

fn keep_slowest(requests: &mut Vec<SlowRequest>) {
    let minute = |request: &SlowRequest| request.at_ms / 60_000;
    requests.cold_sort_by_key(|request| Reverse((minute(request), request.total_us)));
    *requests = requests
        .chunk_by(|a, b| minute(a) == minute(b))
        .flat_map(|of_minute| of_minute.iter().take(SLOW_PER_MINUTE).cloned())
        .collect();
}

fn forecast(
    context: &Context<'_>,
    space: &[Option<Space>],
    parts: &[ShardDiagnostics],
) -> Vec<LogDirForecast> {
    let directories = context.config.log_dirs.iter().zip(space).enumerate();
    let forecasts = directories.map(|(index, (path, space))| {
        let logs = parts.iter().flat_map(|part| &part.growths);
        let (growths, rates): (Vec<Growth>, Vec<Option<f64>>) = logs
            .filter(|(log_dir, ..)| *log_dir == index)
            .map(|(_, growth, rate)| (*growth, *rate))
            .unzip();
        let bytes_per_second: Option<f64> = rates.into_iter().sum();
        let space = space.filter(Space::is_known);
        let free_bytes = space.as_ref().map(|space| space.usable);
        let seconds = free_bytes.and_then(|free| full_after(free, &growths));
        LogDirForecast {
            path: absolute(path).display().to_string(),
            total_bytes: space.as_ref().map(|space| space.total),
            free_bytes,
            bytes_per_day: bytes_per_second.map(|rate| (rate * 86_400.0) as u64),
            full_at_ms: seconds.map(|seconds| context.now.wall.0 + (seconds * 1e3) as i64),
        }
    });
    forecasts.collect()
}

fn hide_unauthorized(context: &Context<'_>, document: &mut Diagnostics) {
    let may_see = |topic: &str| context.may(Operation::Describe, ResourceType::Topic, topic);
    document.topics.retain(|traffic| may_see(&traffic.topic));
    document.partitions.retain(|load| may_see(&load.topic));
    document
        .oversized
        .retain(|entry| entry.topic.as_deref().is_none_or(may_see));
    for request in &mut document.slow_requests {
        if !request.topic.as_deref().is_none_or(may_see) {
            (request.topic, request.partition) = (None, None);
        }
    }
    document.rebalances.retain(|rebalance| {
        context.may(Operation::Describe, ResourceType::Group, &rebalance.group)
    });
}
