//! Fetches batches without a session or a group, and decodes their records.

use super::View;
use super::topics::PerPartition;
use crate::limits::BROKER_TIMEOUT;
use millstream::batch::{self, Header, contents};
use millstream::types::TopicId;
use millstream_client::internal::{
    Aborted, AdminClient, FetchLimits, Fetched, To, Wanted, group_by,
};
use millstream_client::{Error, Result};

/// What one look-up of timestamps may fetch and decompress for each leader.
const TIMESTAMP_BYTES_MAX: usize = 8 << 20;

/// Fetches from the leader of these partitions. The result is empty if the viewer's quota is exceeded.
pub fn fetch(
    admin: &mut AdminClient,
    topic: &str,
    wanted: &[Wanted],
    is_committed_only: bool,
) -> Result<Vec<Fetched>> {
    let limits = FetchLimits {
        wait_ms: 0,
        bytes_max: i32::MAX,
        read_committed: is_committed_only,
    };
    let sent = admin.send_fetch(To::Any, (topic, TopicId::default()), wanted, limits)?;
    let (fetched, throttle) = admin.receive_fetch(sent)?;
    let fetched = fetched.check("fetch records")?;
    std::thread::sleep(throttle.min(BROKER_TIMEOUT));
    Ok(fetched)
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

/// The whole batches, each decompressed when it is reached.
pub fn batches(fetched: &Fetched) -> impl Iterator<Item = Result<Batch<'_>>> {
    let mut aborted = Aborted::new(&fetched.aborted);
    batch::scan(&fetched.bytes).map(move |(start, header)| {
        let bytes = &fetched.bytes[start..start + header.size()];
        if !header.crc_holds(bytes) {
            return Err(corrupt(fetched, &header, "CRC mismatch"));
        }
        let decoded = contents(&header, bytes).map_err(|fault| corrupt(fetched, &header, fault))?;
        Ok(Batch {
            header,
            size: bytes.len(),
            contents: (!aborted.covers(&header, bytes)).then_some(decoded),
        })
    })
}

pub fn corrupt(fetched: &Fetched, header: &Header, cause: impl std::fmt::Display) -> Error {
    Error::Protocol(format!(
        "the batch at offset {} of partition {} is corrupt: {cause}",
        header.base_offset.0, fetched.partition
    ))
}

/// The timestamp of the first record at or after `offset`, and the bytes that were decoded for it.
fn timestamp(fetched: &Fetched, offset: i64) -> (Option<i64>, usize) {
    let mut decoded = 0;
    for batch in batches(fetched).map_while(Result::ok) {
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

impl View<'_> {
    /// The timestamps of the records at these offsets. It needs Read on the topics, and omits what exceeds its budget.
    pub fn timestamps(&self, places: &[(&str, i32, i64)]) -> PerPartition {
        let led = places
            .iter()
            .filter_map(|it| Some((self.leader(it.0, it.1)?, *it)));
        let found = self.query_each(&group_by(led), |admin, _, places| {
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
                let (timestamp, decoded) = timestamp(&fetched, offset);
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
