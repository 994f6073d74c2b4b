//! The offsets of partitions, by time or at the ends of their logs, and the deletion of records before an offset.

use super::{AdminClient, ByPartition, Outcome, To, by_topic};
use crate::Result;
use millstream_formats::types::{LeaderEpoch, Offset, Timestamp};
use millstream_formats::wire::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopic,
    ErrorCode, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderPartition,
    OffsetForLeaderTopic,
};

/// Which offset of a partition to look up.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum At {
    /// Where the log starts.
    Earliest,
    /// Where the next record goes.
    Latest,
    /// The record with the largest timestamp. It needs version 7.
    MaxTimestamp,
    /// Where the leader's files start. It needs version 8.
    EarliestLocal,
    /// The last record in remote storage. It needs version 9.
    LatestTiered,
    /// The first record that is not older.
    Time(Timestamp),
}

/// How much of a log a lookup sees.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Visibility {
    /// The leader's log up to the high watermark.
    HighWatermark,
    /// The leader's log up to the last stable offset.
    LastStable,
    /// The whole log of the broker that is asked, leader or not.
    OwnLog,
}

impl Visibility {
    /// What a consumer sees at this isolation level.
    pub fn of_consumer(read_committed: bool) -> Visibility {
        match read_committed {
            true => Visibility::LastStable,
            false => Visibility::HighWatermark,
        }
    }
}

/// What a broker answered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OffsetAt {
    /// None if there is no such record.
    pub offset: Option<Offset>,
    /// Of the record found; none for the log's ends.
    pub timestamp: Option<Timestamp>,
}

/// Codes that a look at new metadata may cure, or time: a leader may not have learned of a new partition yet.
pub fn is_stale(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::NOT_LEADER_OR_FOLLOWER
            | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            | ErrorCode::LEADER_NOT_AVAILABLE
            | ErrorCode::FENCED_LEADER_EPOCH
            | ErrorCode::UNKNOWN_LEADER_EPOCH
            | ErrorCode::OFFSET_NOT_AVAILABLE
            | ErrorCode::KAFKA_STORAGE_ERROR
            | ErrorCode::REPLICA_NOT_AVAILABLE
            | ErrorCode::BROKER_NOT_AVAILABLE
    )
}

impl AdminClient {
    /// ListOffsets, for partitions that are sorted by topic. The broker may search its remote storage for
    /// `remote_timeout_ms`, or with 0 for as long as it is configured to.
    pub fn list_offsets(
        &mut self,
        to: To,
        wanted: &[(&str, i32, At)],
        visibility: Visibility,
        remote_timeout_ms: i32,
    ) -> Result<ByPartition<OffsetAt>> {
        let request = list_offsets_request(wanted, visibility, remote_timeout_ms);
        let reply = self.call(to, &request)?;
        let mut offsets = Vec::new();
        for topic in reply.body::<ListOffsetsResponse>()?.topics {
            offsets.extend(topic.partitions.iter().map(|it| {
                let found = OffsetAt {
                    offset: (it.offset >= 0).then_some(Offset(it.offset)),
                    timestamp: (it.timestamp >= 0).then_some(Timestamp(it.timestamp)),
                };
                let part = (topic.name.to_string(), it.partition_index);
                (part, Outcome::new(it.error_code, None, found))
            }));
        }
        Ok(offsets)
    }

    /// OffsetForLeaderEpoch at a partition's leader: the newest epoch up to `epoch` and its end, if the log knows one.
    pub fn epoch_end(
        &mut self,
        to: To,
        (topic, partition): (&str, i32),
        epoch: LeaderEpoch,
    ) -> Result<Outcome<Option<(LeaderEpoch, Offset)>>> {
        let partitions = vec![OffsetForLeaderPartition {
            partition,
            leader_epoch: epoch.0,
            ..Default::default()
        }];
        let request = OffsetForLeaderEpochRequest {
            replica_id: -1,
            topics: vec![OffsetForLeaderTopic {
                topic: topic.into(),
                partitions,
            }],
        };
        let reply = self.call(to, &request)?;
        let topics = reply.body::<OffsetForLeaderEpochResponse>()?.topics;
        let found = topics.into_iter().flat_map(|it| it.partitions).next();
        Ok(found.map_or_else(
            || Outcome::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, None, None),
            |it| {
                let end = (LeaderEpoch(it.leader_epoch), Offset(it.end_offset));
                let is_known = it.leader_epoch >= 0 && it.end_offset >= 0;
                Outcome::new(it.error_code, None, is_known.then_some(end))
            },
        ))
    }

    /// DeleteRecords at the leader of these partitions: those before an offset, or all below the high watermark. The
    /// values are the new log start offsets.
    pub fn delete_records(
        &mut self,
        to: To,
        topic: &str,
        partitions: &[i32],
        before: Option<Offset>,
    ) -> Result<Vec<(i32, Outcome<Offset>)>> {
        let wanted = Vec::from_iter(partitions.iter().map(|&index| (topic, index, before)));
        let results = self.delete_records_before(to, &wanted)?.into_iter();
        Ok(results.map(|((_, index), it)| (index, it)).collect())
    }

    /// The same with an offset for each partition. The partitions of a topic have to be adjacent.
    pub fn delete_records_before(
        &mut self,
        to: To,
        wanted: &[(&str, i32, Option<Offset>)],
    ) -> Result<ByPartition<Offset>> {
        let topics = by_topic(wanted, |partition_index, before| DeleteRecordsPartition {
            partition_index,
            offset: before.map_or(-1, |offset| offset.0),
        });
        let request = DeleteRecordsRequest {
            topics: topics
                .map(|(name, partitions)| DeleteRecordsTopic { name, partitions })
                .collect(),
            timeout_ms: self.timeout_ms(),
        };
        let reply = self.call(to, &request)?;
        let mut results = Vec::new();
        for topic in reply.body::<DeleteRecordsResponse>()?.topics {
            results.extend(topic.partitions.iter().map(|it| {
                let outcome = Outcome::new(it.error_code, None, Offset(it.low_watermark));
                ((topic.name.to_string(), it.partition_index), outcome)
            }));
        }
        Ok(results)
    }
}

pub(crate) fn list_offsets_request<'a>(
    wanted: &[(&'a str, i32, At)],
    visibility: Visibility,
    timeout_ms: i32,
) -> ListOffsetsRequest<'a> {
    let topics = by_topic(wanted, |partition_index, at| ListOffsetsPartition {
        partition_index,
        timestamp: match at {
            At::Latest => -1,
            At::Earliest => -2,
            At::MaxTimestamp => -3,
            At::EarliestLocal => -4,
            At::LatestTiered => -5,
            // Negative timestamps name other offsets.
            At::Time(time) => time.0.max(0),
        },
        ..Default::default()
    });
    let topics = topics.map(|(name, partitions)| ListOffsetsTopic { name, partitions });
    ListOffsetsRequest {
        replica_id: if visibility == Visibility::OwnLog {
            -2
        } else {
            -1
        },
        isolation_level: i8::from(visibility == Visibility::LastStable),
        topics: topics.collect(),
        timeout_ms,
    }
}
