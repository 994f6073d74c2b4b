//! The Fetch requests of one connection. Of a response it reads only the batch headers and the stamps, so that the
//! generator does less work per byte than the server.

use super::batches::due_time;
use super::meter::{Meter, Slice};
use super::{Load, Readers, TOPIC, Way};
use crate::sample::Metric;
use millstream_client::clock::{MILLISECOND_NS, wall_ms};
use millstream_client::{Connection, Error, Response, Result};
use millstream_formats::batch::{Rest, scan};
use millstream_formats::types::Few;
use millstream_formats::wire::{
    ErrorCode, FetchPartition, FetchRequest, FetchResponse, FetchTopic, Records,
};
use std::sync::atomic::Ordering::Relaxed;

/// The last version without tagged fields. It is fixed so that all servers get the same bytes.
pub const FETCH_VERSION: i16 = 11;
/// The default `max.partition.fetch.bytes` of Kafka's Java consumer.
const TAIL_PARTITION_BYTES: usize = 1 << 20;

/// A Fetch request without a session, for partitions of [`TOPIC`] and their offsets. The other fields have the
/// defaults of Kafka's Java consumer.
pub fn fetch_request(
    partition_bytes: usize,
    offsets: impl IntoIterator<Item = (i32, i64)>,
) -> FetchRequest<'static> {
    let partitions = offsets
        .into_iter()
        .map(|(partition, fetch_offset)| FetchPartition {
            partition,
            fetch_offset,
            partition_max_bytes: i32::try_from(partition_bytes).unwrap_or(i32::MAX),
            ..Default::default()
        });
    let topic = FetchTopic {
        topic: TOPIC.into(),
        partitions: partitions.collect(),
        ..Default::default()
    };
    FetchRequest {
        max_wait_ms: 500,
        min_bytes: 1,
        max_bytes: 50 << 20,
        topics: Few::from_iter(Some(topic).filter(|topic| !topic.partitions.is_empty())),
        ..Default::default()
    }
}

struct Position {
    partition: i32,
    offset: i64,
    /// Where the partition ended at the start of the run.
    end: i64,
}

pub(super) struct Fetcher {
    /// `None` for a tail consumer.
    way: Option<Way>,
    partition_bytes: usize,
    verifies: bool,
    is_stamped: bool,
    /// Sorted by partition.
    positions: Vec<Position>,
    /// The indices of the positions that the broker's session does not know yet.
    advanced: Vec<usize>,
    session_id: i32,
    /// -1 if it uses no session.
    session_epoch: i32,
    is_done: bool,
}

impl Fetcher {
    /// The tail consumer with this index. `ends` has the end offset of every partition.
    pub(super) fn tail(load: &Load, index: usize, ends: &[i64]) -> Fetcher {
        let (index, count) = if load.is_fanned_out {
            (0, 1)
        } else {
            (index, load.tails)
        };
        Fetcher {
            way: None,
            partition_bytes: TAIL_PARTITION_BYTES,
            verifies: load.verify,
            is_stamped: load
                .producers
                .as_ref()
                .is_some_and(|producers| producers.is_stamped),
            positions: share(index, count, ends).collect(),
            advanced: Vec::new(),
            session_id: 0,
            session_epoch: 0,
            is_done: false,
        }
    }

    /// The reader with this index.
    pub(super) fn reader(load: &Load, readers: &Readers, index: usize, ends: &[i64]) -> Fetcher {
        let is_drain = readers.way == Way::Drain;
        let count = if is_drain {
            readers.connections
        } else {
            ends.len()
        };
        let positions = share(index, count, ends).map(|position| Position {
            offset: match readers.way {
                Way::Drain => 0,
                Way::At(offset) => offset,
                Way::Around => position.end * index as i64 / readers.connections as i64,
            },
            ..position
        });
        Fetcher {
            way: Some(readers.way),
            partition_bytes: readers.fetch_bytes,
            positions: positions.collect(),
            session_epoch: if is_drain { 0 } else { -1 },
            ..Fetcher::tail(load, 0, &[])
        }
    }

    pub(super) fn is_tail(&self) -> bool {
        self.way.is_none()
    }

    pub(super) fn is_done(&self) -> bool {
        self.is_done
    }

    pub(super) fn send(&mut self, connection: &mut Connection) -> Result<()> {
        if self.session_id == 0 {
            self.advanced.clear();
            self.advanced.extend(0..self.positions.len());
        }
        let positions = self.advanced.drain(..).map(|index| &self.positions[index]);
        let offsets = positions.map(|position| (position.partition, position.offset));
        let request = FetchRequest {
            session_id: self.session_id,
            session_epoch: self.session_epoch,
            ..fetch_request(self.partition_bytes, offsets)
        };
        connection.send_as(FETCH_VERSION, &request, &[])
    }

    pub(super) fn handle_response(
        &mut self,
        now_ns: u64,
        response: Response<'_>,
        meter: &Meter,
        slices: &mut Vec<Slice>,
    ) -> Result<()> {
        let body: FetchResponse = response.body()?;
        check(body.error_code, || TOPIC.to_owned())?;
        if self.session_epoch >= 0 && body.session_id != 0 {
            self.session_id = body.session_id;
            self.session_epoch = self.session_epoch.checked_add(1).unwrap_or(1);
        } else {
            (self.session_id, self.session_epoch) = (0, self.session_epoch.min(0));
        }
        for partition in body.responses.iter().flat_map(|topic| &topic.partitions) {
            let name = || format!("{TOPIC}-{}", partition.partition_index);
            check(partition.error_code, name)?;
            if let Records::Range { start, length } = partition.records {
                let bytes = &response.frame[start..start + length];
                self.read(partition.partition_index, bytes, now_ns, meter, slices)
                    .map_err(|reason| Error::Protocol(format!("{}: {reason}", name())))?;
            }
        }
        // With the size prefix.
        let bytes = response.frame.len() as u64 + 4;
        if let Some(slice) = meter.slice(slices, now_ns) {
            let (fetches, total) = match self.way {
                None => (&mut slice.tail_fetches, &mut slice.tail_bytes),
                Some(_) => (&mut slice.fetches, &mut slice.fetched_bytes),
            };
            *fetches += 1;
            *total += bytes;
        }
        let Some(way) = self.way else { return Ok(()) };
        meter.add_bytes(bytes);
        let is_at_end = self
            .positions
            .iter()
            .all(|position| position.offset >= position.end);
        match way {
            Way::At(offset) => self.positions[0].offset = offset,
            Way::Around if is_at_end => self.positions[0].offset = 0,
            Way::Drain if is_at_end => {
                self.is_done = true;
                meter.finish_reader(now_ns);
            }
            Way::Around | Way::Drain => {}
        }
        Ok(())
    }

    /// Advances over the whole batches of a partition. The last one may be incomplete.
    fn read(
        &mut self,
        partition: i32,
        bytes: &[u8],
        now_ns: u64,
        meter: &Meter,
        slices: &mut Vec<Slice>,
    ) -> std::result::Result<(), String> {
        let found = self
            .positions
            .binary_search_by_key(&partition, |position| position.partition);
        let index = found.map_err(|_| "the partition was not requested")?;
        let offset = &mut self.positions[index].offset;
        let mut batches = scan(bytes);
        for (start, header) in &mut batches {
            let (batch, base) = (&bytes[start..start + header.size()], header.base_offset.0);
            if base > *offset {
                return Err(format!("offsets {offset} to {base} are missing"));
            }
            if self.verifies && !header.crc_holds(batch) {
                return Err(format!("the batch at offset {base} has a wrong CRC"));
            }
            *offset = header.next_offset().0;
            if start == 0 {
                self.advanced.push(index);
            }
            if self.way.is_none() {
                let records = header.record_count.max(0) as u64;
                meter.tail_records.fetch_add(records, Relaxed);
                let due_ns =
                    due_time(&header, batch).filter(|due_ns| self.is_stamped && *due_ns <= now_ns);
                let due_ns = due_ns.unwrap_or_else(|| {
                    let age_ms = wall_ms().saturating_sub(header.max_timestamp.0).max(0) as u64;
                    now_ns.saturating_sub(age_ms.saturating_mul(MILLISECOND_NS))
                });
                meter.time(slices, Metric::EndToEnd, due_ns, now_ns - due_ns, records);
            }
        }
        match batches.rest() {
            Rest::Implausible(_) => Err("invalid batch header".into()),
            Rest::Nothing | Rest::PartOfHeader | Rest::PartOfBatch(_) => Ok(()),
        }
    }
}

/// The partitions of one of `count` consumers, positioned at their ends. Surplus consumers read a partition again.
fn share(index: usize, count: usize, ends: &[i64]) -> impl Iterator<Item = Position> {
    let partitions = ends.iter().zip(0..).skip(index % ends.len().max(1));
    partitions
        .step_by(count.max(1))
        .map(|(&end, partition)| Position {
            partition,
            offset: end,
            end,
        })
}

fn check(code: ErrorCode, source: impl FnOnce() -> String) -> Result<()> {
    if code.is_none() {
        return Ok(());
    }
    Err(Error::Broker {
        operation: format!("fetch from {}", source()),
        code,
        message: None,
    })
}
