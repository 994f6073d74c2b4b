//! DescribeLogDirs: what lies in the log directories, asked of every shard, and what room is left
//! there. Partitions that are not here are passed over, as in Kafka.

use super::pending::Pending;
use super::request::{Context, Head, Progress};
use crate::io::{Pieces, Space};
use crate::mail::{Ask, InspectAsk, Inspected, LogSize};
use crate::metadata::versions::CORDONED_DIRECTORIES;
use crate::sorted::{SortedMap, SortedSet};
use crate::types::ShardId;
use crate::wire::{
    DecodeError, DescribeLogDirsPartition, DescribeLogDirsRequest, DescribeLogDirsResponse,
    DescribeLogDirsResult, DescribeLogDirsTopic, ErrorCode,
};
use millstream_formats::internal::ColdSort;

/// A request that waits for every shard.
pub struct DescribeLogDirs {
    head: Head,
    /// Nothing for all.
    wanted: Option<SortedMap<String, SortedSet<i32>>>,
    sizes: Vec<LogSize>,
    space: Vec<Option<Space>>,
    missing: usize,
}

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: DescribeLogDirsRequest<'_> = head.decode(&frame)?;
    let wanted = request.topics.as_ref().map(|topics| {
        let mut wanted: SortedMap<String, SortedSet<i32>> = SortedMap::new();
        for topic in topics
            .iter()
            .filter(|topic| context.image.topic(&topic.topic).is_some())
        {
            let partitions = wanted.entry(topic.topic.to_string()).or_default();
            partitions.extend(topic.partitions.iter().copied());
        }
        wanted
    });
    let asks = &mut context.asks.asks;
    asks.push((Context::CONTROLLER, Ask::Inspect(InspectAsk::Space)));
    for shard in 0..context.shards {
        asks.push((ShardId(shard), Ask::Inspect(InspectAsk::Sizes)));
    }
    Ok(Progress::Wait(Pending::DescribeLogDirs(DescribeLogDirs {
        head: *head,
        wanted,
        sizes: Vec::new(),
        space: Vec::new(),
        missing: usize::from(context.shards) + 1,
    })))
}

impl DescribeLogDirs {
    /// Takes the answer of one shard.
    pub(super) fn answered(mut self, context: &Context<'_>, answer: Inspected) -> Progress {
        match answer {
            Inspected::Sizes(sizes) => self.sizes.extend(sizes),
            Inspected::Space(space) => self.space = space,
            answer => unreachable!("nobody asked for {answer:?}"),
        }
        self.missing -= 1;
        if self.missing > 0 {
            return Progress::Wait(Pending::DescribeLogDirs(self));
        }
        let mut by_dir: Vec<SortedMap<&str, Vec<DescribeLogDirsPartition>>> =
            vec![SortedMap::new(); context.config.log_dirs.len()];
        for size in &self.sizes {
            let index = size.partition.index.0;
            let is_wanted = self.wanted.as_ref().is_none_or(|wanted| {
                wanted
                    .get(&*size.topic)
                    .is_some_and(|partitions| partitions.contains(&index))
            });
            if is_wanted {
                by_dir[size.log_dir].entry(&size.topic).or_default().push(
                    DescribeLogDirsPartition {
                        partition_index: index,
                        partition_size: size.bytes as i64,
                        offset_lag: size.future_lag.unwrap_or(0) as i64,
                        is_future_key: size.future_lag.is_some(),
                    },
                );
            }
        }
        let directories = context.config.log_dirs.iter().zip(by_dir).zip(&self.space);
        let results = directories
            .enumerate()
            .map(|(index, ((path, topics), space))| {
                let log_dir = super::request::absolute(path).display().to_string().into();
                let Some(space) = space else {
                    return DescribeLogDirsResult {
                        error_code: ErrorCode::KAFKA_STORAGE_ERROR,
                        log_dir,
                        ..Default::default()
                    };
                };
                let bytes = |bytes: u64| match space.is_known() {
                    true => i64::try_from(bytes).unwrap_or(i64::MAX),
                    false => -1,
                };
                DescribeLogDirsResult {
                    log_dir,
                    topics: topics.into_iter().map(topic).collect(),
                    total_bytes: bytes(space.total),
                    usable_bytes: bytes(space.usable),
                    is_cordoned: context.image.metadata_version() >= CORDONED_DIRECTORIES
                        && context.config.cordoned_log_dirs.contains(&index),
                    ..Default::default()
                }
            });
        let response = DescribeLogDirsResponse {
            results: results.collect(),
            ..Default::default()
        };
        self.head.reply(&response)
    }
}

fn topic(
    (name, mut partitions): (&str, Vec<DescribeLogDirsPartition>),
) -> DescribeLogDirsTopic<'static> {
    partitions.cold_sort_by_key(|partition| partition.partition_index);
    DescribeLogDirsTopic {
        name: name.to_string().into(),
        partitions,
    }
}
