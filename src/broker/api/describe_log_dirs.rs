//! DescribeLogDirs: what lies in the log directories, asked of every shard, and what room is left
//! there. Partitions that are not here are passed over, as in Kafka.

use super::off_shard;
use super::pending::Pending;
use super::request::{Context, Head, Progress, absolute};
use crate::io::{Pieces, Space};
use crate::mail::{Answer, Ask, InspectAsk, Inspected, LogSize};
use crate::metadata::versions::CORDONED_DIRECTORIES;
use crate::sorted::{SortedMap, SortedSet};
use crate::wire::{
    DecodeError, DescribeLogDirsPartition, DescribeLogDirsRequest, DescribeLogDirsResponse,
    DescribeLogDirsResult, DescribeLogDirsTopic, ErrorCode,
};
use millstream_formats::internal::ColdSort;

/// The partitions that a request names, or `None` for all.
type Wanted = Option<SortedMap<String, SortedSet<i32>>>;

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
    let head = *head;
    context.ask_controller(Ask::Inspect(InspectAsk::Space));
    Ok(Progress::Wait(Pending::boxed(move |context, answer| {
        let Answer::Inspected(Inspected::Space(space)) = answer else {
            unreachable!("DescribeLogDirs did not request {answer:?}")
        };
        let directories = directories(context, &space);
        let ask = |range| Ask::LogSizes(Box::new(range));
        off_shard::respond_from_waves(context, ask, move |_| {
            move |answers| respond(&head, directories, &answers, &wanted)
        })
    })))
}

/// The log directories, still without their partitions.
fn directories(
    context: &Context<'_>,
    space: &[Option<Space>],
) -> Vec<DescribeLogDirsResult<'static>> {
    let directories = context.config.log_dirs.iter().zip(space).enumerate();
    let results = directories.map(|(index, (path, space))| {
        let log_dir = absolute(path).display().to_string().into();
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
            total_bytes: bytes(space.total),
            usable_bytes: bytes(space.usable),
            is_cordoned: context.image.metadata_version() >= CORDONED_DIRECTORIES
                && context.config.cordoned_log_dirs.contains(&index),
            ..Default::default()
        }
    });
    results.collect()
}

fn respond(
    head: &Head,
    mut results: Vec<DescribeLogDirsResult<'static>>,
    answers: &[Answer],
    wanted: &Wanted,
) -> Progress {
    let sizes = answers.iter().flat_map(|answer| match answer {
        Answer::Inspected(Inspected::Sizes(sizes)) => sizes,
        answer => unreachable!("DescribeLogDirs did not request {answer:?}"),
    });
    let is_wanted = |size: &&LogSize| {
        wanted.as_ref().is_none_or(|wanted| {
            let partitions = wanted.get(&*size.topic);
            partitions.is_some_and(|it| it.contains(&size.partition.index.0))
        })
    };
    let mut by_dir: SortedMap<usize, SortedMap<&str, Vec<_>>> = SortedMap::new();
    for size in sizes.filter(is_wanted) {
        let topics = by_dir.entry(size.log_dir).or_default();
        topics
            .entry(&size.topic)
            .or_default()
            .push(DescribeLogDirsPartition {
                partition_index: size.partition.index.0,
                partition_size: size.bytes as i64,
                offset_lag: size.future_lag.unwrap_or(0) as i64,
                is_future_key: size.future_lag.is_some(),
            });
    }
    for (log_dir, topics) in by_dir {
        if let Some(result) = results.get_mut(log_dir)
            && result.error_code == ErrorCode::NONE
        {
            result.topics = topics.into_iter().map(topic).collect();
        }
    }
    head.reply(&DescribeLogDirsResponse {
        results,
        ..Default::default()
    })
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
