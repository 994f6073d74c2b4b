//! Fetches batches without a session or a group, and decodes their records.

use super::topics::PerPartition;
use super::{View, check};
use crate::limits::BROKER_TIMEOUT;
use millstream::batch::{self, Header, contents};
use millstream::wire::{
    ErrorCode, FetchAbortedTransaction, FetchPartition, FetchRequest, FetchResponse, FetchTopic,
    Records,
};
use millstream_client::admin::Admin;
use millstream_client::{Error, Result};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The last version of Fetch that names topics.
const FETCH_BY_NAME: i16 = 12;
/// The key of an abort marker: version 0, type 0.
const ABORT_KEY: &[u8] = &[0; 4];
/// What one look-up of timestamps may fetch and decompress for each leader.
const TIMESTAMP_BYTES_MAX: usize = 8 << 20;

/// A place to fetch from. A request may name a partition only once.
#[derive(Clone, Copy)]
pub struct Wanted {
    pub partition: i32,
    pub offset: i64,
    pub bytes_max: usize,
}

/// The part of a Fetch response for one partition.
pub struct Fetched {
    pub partition: i32,
    pub error: ErrorCode,
    /// The offset up to which the broker lets this fetch read.
    pub readable_end: i64,
    pub aborted: Vec<FetchAbortedTransaction>,
    /// The last batch may be incomplete. Only the first partition with data is sure to have a whole one.
    pub bytes: Vec<u8>,
}

/// Fetches from the leader of these partitions. The result is empty if the viewer's quota is exceeded.
pub fn fetch(
    admin: &mut Admin,
    topic: &str,
    wanted: &[Wanted],
    is_committed_only: bool,
) -> Result<Vec<Fetched>> {
    let partitions = wanted.iter().map(|wanted| FetchPartition {
        partition: wanted.partition,
        fetch_offset: wanted.offset,
        partition_max_bytes: wanted.bytes_max as i32,
        ..Default::default()
    });
    let topic = FetchTopic {
        topic: topic.into(),
        partitions: partitions.collect(),
        ..Default::default()
    };
    let request = FetchRequest {
        isolation_level: i8::from(is_committed_only),
        topics: [topic].into_iter().collect(),
        ..Default::default()
    };
    let reply = admin.call(None, &request, FETCH_BY_NAME)?;
    let response: FetchResponse = reply.body()?;
    check("fetch records", response.error_code, None)?;
    let throttle = Duration::from_millis(response.throttle_time_ms.max(0) as u64);
    std::thread::sleep(throttle.min(BROKER_TIMEOUT));
    let partitions = response
        .responses
        .into_iter()
        .flat_map(|topic| topic.partitions);
    let fetched = partitions.map(|partition| {
        let bytes = match &partition.records {
            Records::Range { start, length } => reply.response().frame.get(*start..start + length),
            Records::Bytes(bytes) => Some(&bytes[..]),
            Records::Null | Records::Hole(_) => None,
        };
        Fetched {
            partition: partition.partition_index,
            error: partition.error_code,
            readable_end: if is_committed_only {
                partition.last_stable_offset
            } else {
                partition.high_watermark
            },
            bytes: bytes.unwrap_or_default().to_vec(),
            aborted: partition.aborted_transactions.unwrap_or_default(),
        }
    });
    Ok(fetched.collect())
}

/// A batch of a Fetch response.
pub struct Batch<'a> {
    pub header: Header,
    /// Its size as fetched.
    pub size: usize,
    /// `None` for markers and aborted transactions.
    pub contents: Option<batch::Contents<'a>>,
}

impl Batch<'_> {
    pub fn inflated_size(&self) -> usize {
        let contents = self.contents.as_ref();
        self.size
            .max(contents.map_or(0, |contents| contents.records.len()))
    }
}

impl Fetched {
    /// The whole batches, each decompressed when it is reached.
    pub fn batches(&self) -> impl Iterator<Item = Result<Batch<'_>>> {
        let mut aborted: Vec<&FetchAbortedTransaction> = self.aborted.iter().collect();
        aborted.sort_unstable_by_key(|transaction| Reverse(transaction.first_offset));
        let mut aborting = BTreeSet::new();
        batch::scan(&self.bytes).map(move |(start, header)| {
            let bytes = &self.bytes[start..start + header.size()];
            if !header.crc_holds(bytes) {
                return Err(self.corrupt(&header, "CRC mismatch"));
            }
            while let Some(next) =
                aborted.pop_if(|next| next.first_offset <= header.last_offset().0)
            {
                aborting.insert(next.producer_id);
            }
            let decoded = contents(&header, bytes).map_err(|fault| self.corrupt(&header, fault))?;
            let is_aborted = header.is_transactional() && aborting.contains(&header.producer_id.0);
            if header.is_control() {
                let mut markers = batch::records(&decoded.records).flatten();
                if markers
                    .next()
                    .is_some_and(|marker| marker.key == Some(ABORT_KEY))
                {
                    aborting.remove(&header.producer_id.0);
                }
            }
            Ok(Batch {
                header,
                size: bytes.len(),
                contents: (!header.is_control() && !is_aborted).then_some(decoded),
            })
        })
    }

    pub fn corrupt(&self, header: &Header, cause: impl std::fmt::Display) -> Error {
        Error::Protocol(format!(
            "the batch at offset {} of partition {} is corrupt: {cause}",
            header.base_offset.0, self.partition
        ))
    }

    /// The timestamp of the first record at or after `offset`, and the bytes that were decoded for it.
    fn timestamp(&self, offset: i64) -> (Option<i64>, usize) {
        let mut decoded = 0;
        for batch in self.batches().map_while(Result::ok) {
            decoded += batch.inflated_size();
            let Some(contents) = &batch.contents else {
                return (Some(batch.header.max_timestamp.0), decoded);
            };
            let mut records = batch::records(&contents.records).map_while(|record| record.ok());
            let header = &contents.header;
            if let Some(record) = records.find(|record| header.offset_of(record).0 >= offset) {
                return (Some(header.time_of(&record).0), decoded);
            }
        }
        (None, decoded)
    }
}

impl View<'_> {
    /// The timestamps of the records at these offsets. It needs Read on the topics, and omits what exceeds its budget.
    pub fn timestamps(&self, places: &[(&str, i32, i64)]) -> PerPartition {
        let mut shares: BTreeMap<i32, Vec<(&str, i32, i64)>> = BTreeMap::new();
        for place in places {
            if let Some(leader) = self.leader(place.0, place.1) {
                shares.entry(leader).or_default().push(*place);
            }
        }
        let found = self.query_each(&shares, |admin, places| {
            let (mut found, mut spent) = (Vec::new(), 0);
            for &(topic, partition, offset) in places {
                // The first batch is returned whatever the limit.
                let wanted = Wanted {
                    partition,
                    offset,
                    bytes_max: 1024,
                };
                let Some(fetched) = fetch(admin, topic, &[wanted], false)?.pop() else {
                    break;
                };
                let (timestamp, decoded) = fetched.timestamp(offset);
                found.extend(
                    timestamp
                        .filter(|ms| *ms >= 0)
                        .map(|ms| (topic, partition, ms)),
                );
                // A round trip costs about as much as 32 KiB.
                spent += decoded.max(32 << 10);
                if spent > TIMESTAMP_BYTES_MAX {
                    break;
                }
            }
            Ok(found)
        });
        let mut timestamps = PerPartition::default();
        for (topic, partition, ms) in found.into_values().flatten() {
            timestamps.insert(topic, partition, ms);
        }
        timestamps
    }
}
