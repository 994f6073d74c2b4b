//! The response to a fetch: which partitions and records it carries, and its bytes.
//!
//! A plain response has only offsets and records, and is written directly. One with an error, a redirection or an
//! aborted transaction goes through [`FetchResponse`].

use super::{Fetch, FetchPart};
use crate::api::leaders::Leaders;
use crate::api::request::{Context, Head, Progress};
use crate::io::{FileRange, Residence};
use crate::limits;
use crate::log::Isolation;
use crate::mail::Elsewhere;
use crate::net::{Part, Parts, Reply};
use crate::types::{Few, LeaderEpoch, NodeId, Offset, TopicId};
use crate::wire::{
    ErrorCode, FetchAbortedTransaction, FetchEpochEndOffset, FetchLeader, FetchNodeEndpoint,
    FetchPartitionResponse, FetchResponse, FetchTopicResponse, Frame, Hole, Records,
};
use bytes::{BufMut, Bytes, BytesMut};

/// The first version whose answers name leaders.
const LEADERS_FROM: i16 = 16;

/// The first version whose clients know KAFKA_STORAGE_ERROR.
const STORAGE_ERROR_FROM: i16 = 6;

/// Roughly what a response takes for a partition, besides its records.
const PARTITION_HEADER_BYTES: usize = 48;

/// The most records in a plain response, in bytes. With at most a session's partitions, it meets no limit of a frame.
const PLAIN_RECORD_BYTES_MAX: u64 = 1 << 30;

/// The base offset field of the first batch if that is sent from memory, and the bytes that are sent from the file.
type StoredRecords = (Option<[u8; size_of::<Offset>()]>, FileRange);

/// What [`Fetch::select`] has found out about the response.
struct Selection {
    is_plain: bool,
    /// Of the records, at most so many bytes are copied into the frame.
    copied_bytes: usize,
}

impl Fetch {
    pub(super) fn reply(&mut self, context: &mut Context<'_>) -> Progress {
        self.unwatch(context);
        let of_follower = self.follower.is_some();
        context
            .metrics
            .fetched(of_follower, self.began_us, context.now);
        match self.lone_reply(context) {
            Some(reply) => Progress::Reply(reply),
            None => self.full_reply(context),
        }
    }

    #[inline(never)]
    fn full_reply(&mut self, context: &mut Context<'_>) -> Progress {
        let selection = self.select(context);
        let response = Response {
            head: &self.head,
            session_id: self.session_id,
            reads_committed: self.isolation == Isolation::ReadCommitted,
            parts: &self.parts,
        };
        let expected_bytes = selection.copied_bytes + self.parts.len() * PARTITION_HEADER_BYTES;
        if !selection.is_plain {
            return match response.encode(context, expected_bytes) {
                Ok(frame) => Progress::Reply(Reply {
                    refusal: frame.refusal,
                    ..fill(frame.bytes, &frame.holes, response.uncopied_records())
                }),
                Err(why) => Progress::Disconnect(why),
            };
        }
        let wanted_bytes = (limits::REPLY_BYTES_USUAL + expected_bytes).min(limits::PIECE_BYTES);
        let mut memory = context.pool.lend_for_read(wanted_bytes);
        let room = memory.capacity();
        let (holes, ranges) = response.write_plain(&mut memory);
        let bytes = if memory.len() <= room {
            let bytes = memory.split();
            context.pool.give_back_read(memory, false);
            bytes
        } else {
            context.pool.forfeit();
            memory
        };
        Progress::Reply(fill(bytes, &holes, ranges.into_iter().map(|it| (None, it))))
    }

    /// Leaves the parts that the response reports, in its order and with the records that it has room for. Counts
    /// those, and notes in the session what the client is told.
    fn select(&mut self, context: &mut Context<'_>) -> Selection {
        if self.has_session() {
            self.parts.sort_unstable_by_key(|part| part.session.turn);
        }
        let (mut is_plain, mut copied_bytes, mut total) = (true, 0, 0);
        let mut staged_bytes = 0;
        // The bytes of consecutive partitions of a topic are counted together.
        let mut uncounted: Option<(TopicId, u64)> = None;
        let mut kept = 0;
        for at in 0..self.parts.len() {
            let part = &mut self.parts[at];
            let length = part.allowed_bytes(self.bytes_max.saturating_sub(total), total == 0);
            part.truncate(length);
            total += length;
            if let Ok(target) = &part.target
                && length > 0
            {
                context.record_transfer(target.partition, length);
                let topic = target.partition.topic;
                if self.follower.is_some() {
                    let is_throttled = part.result.as_ref().is_some_and(|it| it.is_throttled);
                    let throttled = if is_throttled { length } else { 0 };
                    self.throttled += throttled;
                    context.metrics.replicated(length, throttled);
                } else if let Some(sent) = &mut self.sent {
                    sent.push((topic, length));
                } else if let Some((_, bytes)) = uncounted.as_mut().filter(|it| it.0 == topic) {
                    *bytes += length;
                } else if let Some((topic, bytes)) = uncounted.replace((topic, length)) {
                    context.metrics.bytes_out(topic, bytes);
                }
                if part
                    .range()
                    .is_some_and(|range| range.file.staged().is_some())
                {
                    staged_bytes += length as usize;
                } else if let Some(appended) = &part.appended {
                    copied_bytes += appended.len().min(length as usize);
                }
            }
            if let Some(session) = context.session.fetch_session.as_mut()
                && session.id() == self.session_id
            {
                let state = part.state();
                let has_news = session.record_response(
                    part.session.entry,
                    part.error(),
                    (state.high_watermark, state.log_start),
                    length > 0 || part.is_sent_away(),
                    part.is_idle(),
                );
                if self.incremental && !has_news {
                    continue;
                }
            }
            is_plain &= part.is_plain();
            if kept < at {
                self.parts.swap(kept, at);
            }
            kept += 1;
        }
        self.parts.truncate(kept);
        if let Some((topic, bytes)) = uncounted {
            context.metrics.bytes_out(topic, bytes);
        }
        Selection {
            is_plain: is_plain
                && total <= PLAIN_RECORD_BYTES_MAX
                && self.parts.len() <= limits::FETCH_SESSION_PARTITIONS_MAX,
            copied_bytes: copied_bytes + staged_bytes.min(limits::SESSION_COPIED_BYTES_MAX),
        }
    }
}

/// A response whose parts have been selected.
struct Response<'a> {
    head: &'a Head,
    session_id: i32,
    reads_committed: bool,
    parts: &'a [FetchPart],
}

impl<'a> Response<'a> {
    fn topics(&self) -> impl Iterator<Item = &'a [FetchPart]> + use<'a> {
        self.parts.chunk_by(|a, b| a.key.has_topic_of(&b.key))
    }

    /// Writes the frame of a plain response into empty memory. Returns the records that stay in files, and their places.
    fn write_plain(&self, bytes: &mut BytesMut) -> (Few<Hole>, Few<FileRange>) {
        let version = self.head.version;
        let is_flexible = version >= 12;
        let end_structure = |bytes: &mut BytesMut| {
            if is_flexible {
                bytes.extend_from_slice(&[0]);
            }
        };
        let (mut holes, mut ranges, mut hole_bytes) = (Few::new(), Few::new(), 0);
        let mut copy_room = limits::SESSION_COPIED_BYTES_MAX;
        bytes.put_i32(0);
        bytes.put_i32(self.head.correlation_id);
        end_structure(bytes);
        bytes.put_i32(self.head.throttle_time_ms.max(0));
        if version >= 7 {
            bytes.put_i16(ErrorCode::NONE.0);
            bytes.put_i32(self.session_id);
        }
        put_length(bytes, self.topics().count() as i32, is_flexible);
        for parts in self.topics() {
            let key = &parts[0].key;
            if version >= 13 {
                bytes.extend_from_slice(&key.topic_id.0);
            } else {
                match is_flexible {
                    true => put_length(bytes, key.topic.len() as i32, true),
                    false => bytes.put_i16(key.topic.len() as i16),
                }
                bytes.extend_from_slice(key.topic.as_bytes());
            }
            put_length(bytes, parts.len() as i32, is_flexible);
            for part in parts {
                let state = part.state();
                // The error code, at 4, is zero.
                let mut fields = [0; 35];
                fields[..4].copy_from_slice(&part.key.partition.to_be_bytes());
                fields[6..14].copy_from_slice(&state.high_watermark.0.to_be_bytes());
                fields[14..22].copy_from_slice(&state.last_stable.0.to_be_bytes());
                fields[22..30].copy_from_slice(&state.log_start.0.to_be_bytes());
                let aborted: i32 = if self.reads_committed { 0 } else { -1 };
                let no_preferred_replica = (-1_i32).to_be_bytes();
                if is_flexible {
                    fields[30] = (aborted + 1) as u8;
                    fields[31..].copy_from_slice(&no_preferred_replica);
                    bytes.extend_from_slice(&fields);
                } else {
                    bytes.extend_from_slice(&fields[..if version >= 5 { 30 } else { 22 }]);
                    bytes.extend_from_slice(&aborted.to_be_bytes());
                    if version >= 11 {
                        bytes.extend_from_slice(&no_preferred_replica);
                    }
                }
                let length = part.available() as usize;
                put_length(bytes, length as i32, is_flexible);
                if let Some(records) = part.copied() {
                    bytes.extend_from_slice(records);
                    copy_room = copy_room.saturating_sub(length);
                } else if let Some(range) = part.range().filter(|_| length > 0) {
                    if length <= copy_room && copy_staged(range, bytes) {
                        copy_room -= length;
                    } else {
                        let (base_offset, range) = part.split_base_offset(range.clone());
                        if let Some(field) = &base_offset {
                            bytes.extend_from_slice(field);
                        }
                        let (at, length) = (bytes.len(), range.length as usize);
                        holes.push(Hole { at, length });
                        ranges.push(range);
                        hole_bytes += length;
                    }
                }
                end_structure(bytes);
            }
            end_structure(bytes);
        }
        end_structure(bytes);
        let size = (bytes.len() - 4 + hole_bytes) as i32;
        bytes[..4].copy_from_slice(&size.to_be_bytes());
        (holes, ranges)
    }

    /// The frame of any response.
    #[inline(never)]
    fn encode(&self, context: &mut Context<'_>, expected_bytes: usize) -> Result<Frame, String> {
        let mut leaders = Leaders::default();
        let mut message = self.message(|part| {
            let target = part.target.as_ref().ok();
            let target = target.filter(|_| self.head.version >= LEADERS_FROM)?;
            leaders.find(context, target.partition, part.error())
        });
        let endpoints = leaders.addresses.iter().map(|it| FetchNodeEndpoint {
            node_id: it.id.0,
            host: it.host.as_str().into(),
            port: it.port.into(),
            rack: it.rack.as_deref().map(Into::into),
        });
        message.node_endpoints = endpoints.collect();
        self.head
            .encode_from(context.pool, expected_bytes, &message)
    }

    fn message<'m>(
        &self,
        mut leader_of: impl FnMut(&FetchPart) -> Option<(NodeId, LeaderEpoch)>,
    ) -> FetchResponse<'m>
    where
        'a: 'm,
    {
        let topics = self.topics().map(|parts| FetchTopicResponse {
            topic: parts[0].key.topic.as_ref().into(),
            topic_id: parts[0].key.topic_id,
            partitions: parts
                .iter()
                .map(|part| self.partition(part, leader_of(part)))
                .collect(),
        });
        FetchResponse {
            session_id: self.session_id,
            responses: topics.collect(),
            ..Default::default()
        }
    }

    fn partition<'m>(
        &self,
        part: &'m FetchPart,
        leader: Option<(NodeId, LeaderEpoch)>,
    ) -> FetchPartitionResponse<'m> {
        let state = part.state();
        FetchPartitionResponse {
            partition_index: part.key.partition,
            error_code: match part.error() {
                ErrorCode::KAFKA_STORAGE_ERROR if self.head.version < STORAGE_ERROR_FROM => {
                    ErrorCode::NOT_LEADER_OR_FOLLOWER
                }
                error => error,
            },
            high_watermark: state.high_watermark.0,
            last_stable_offset: state.last_stable.0,
            log_start_offset: state.log_start.0,
            aborted_transactions: self.reads_committed.then(|| part.aborted().collect()),
            diverging_epoch: part.diverging(),
            current_leader: leader.map_or(FetchLeader::default(), |(leader, epoch)| FetchLeader {
                leader_id: leader.0,
                leader_epoch: epoch.0,
            }),
            preferred_read_replica: part.read_from().map_or(-1, |it| it.0),
            records: match part.copied() {
                Some(bytes) => Records::from(bytes),
                None => Records::Hole(part.available() as usize),
            },
            ..Default::default()
        }
    }

    /// The records that [`Response::encode`] leaves in their files.
    fn uncopied_records(&self) -> impl Iterator<Item = StoredRecords> + use<'a> {
        let in_files = self.parts.iter().filter(|part| part.copied().is_none());
        in_files.filter_map(|part| Some(part.split_base_offset(part.range()?.clone())))
    }
}

/// Puts records from files into the holes of a frame.
fn fill(
    bytes: BytesMut,
    holes: &[Hole],
    mut records: impl Iterator<Item = StoredRecords>,
) -> Reply {
    let mut bytes = bytes.freeze();
    let mut parts = Parts::with_capacity(holes.len() * 2 + 1);
    let mut at = 0;
    for hole in holes {
        let (base_offset, range) = records.next().expect("a range fills each hole");
        parts.push(Part::Bytes(bytes.split_to(hole.at - at)));
        if let Some(field) = &base_offset {
            parts.push(Part::Bytes(Bytes::copy_from_slice(field)));
        }
        parts.push(Part::File(range));
        at = hole.at;
    }
    if !bytes.is_empty() {
        parts.push(Part::Bytes(bytes));
    }
    Reply::from(parts)
}

/// Appends a range that is staged in one piece. Returns whether it is.
#[inline]
fn copy_staged(range: &FileRange, into: &mut BytesMut) -> bool {
    let copy = |bytes: &[u8]| {
        let is_whole = bytes.len() as u64 == range.length;
        if is_whole {
            into.extend_from_slice(bytes);
        }
        is_whole
    };
    let staged = range.file.staged();
    staged.is_some_and(|it| it.read(range.position, range.length, copy) == Residence::Memory(true))
}

/// The length of an array, of records or of a compact string; -1 for null.
#[inline(always)]
fn put_length(bytes: &mut BytesMut, length: i32, is_flexible: bool) {
    if !is_flexible {
        return bytes.extend_from_slice(&length.to_be_bytes());
    }
    let mut rest = (length + 1) as u32;
    while rest >= 0x80 {
        bytes.extend_from_slice(&[rest as u8 | 0x80]);
        rest >>= 7;
    }
    bytes.extend_from_slice(&[rest as u8]);
}

impl FetchPart {
    /// Keeps that many bytes of its records.
    #[inline]
    fn truncate(&mut self, length: u64) {
        let Some(result) = &mut self.result else {
            return;
        };
        match &mut result.range {
            Some(range) if length > 0 => range.length = length,
            range => *range = None,
        }
    }

    /// Takes the first base offset out of a range of its records, if the owner has told it.
    #[inline]
    pub(super) fn split_base_offset(&self, mut range: FileRange) -> StoredRecords {
        let base_offset = self.result.as_ref().map(|it| it.base_offset);
        let field = base_offset.filter(|it| *it != Offset::UNKNOWN);
        let field = field.map(|it| it.0.to_be_bytes());
        let length = field.map_or(0, |it| it.len() as u64);
        (range.position, range.length) = (range.position + length, range.length - length);
        (field, range)
    }

    /// Its records, if they are in memory.
    #[inline]
    fn copied(&self) -> Option<&[u8]> {
        self.appended.as_ref()?.get(self.range()?)
    }

    /// Whether it has only offsets and records to report.
    #[inline]
    fn is_plain(&self) -> bool {
        self.error() == ErrorCode::NONE
            && self
                .result
                .as_ref()
                .is_none_or(|result| result.aborted.is_empty() && result.elsewhere.is_none())
    }

    /// The transactions of which its records may hold aborted records.
    fn aborted(&self) -> impl Iterator<Item = FetchAbortedTransaction> {
        let aborted = self.result.iter().flat_map(|result| &*result.aborted);
        aborted.map(|it| FetchAbortedTransaction {
            producer_id: it.producer.0,
            first_offset: it.first.0,
        })
    }

    /// The replica that a consumer is to read instead.
    fn read_from(&self) -> Option<NodeId> {
        match self.elsewhere()? {
            Elsewhere::Replica(node) => Some(*node),
            Elsewhere::Diverging(..) => None,
        }
    }

    /// Where a follower's log parts from the leader's.
    fn diverging(&self) -> FetchEpochEndOffset {
        match self.elsewhere() {
            Some(Elsewhere::Diverging(epoch, end)) => FetchEpochEndOffset {
                epoch: epoch.0,
                end_offset: end.0,
            },
            _ => FetchEpochEndOffset::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Key, SessionPart};
    use super::*;
    use crate::io::{AppendedBytes, Closer, File, FileRange, Pieces};
    use crate::mail::{ReadPart, ReadResult};
    use crate::types::{PartitionId, PartitionIndex, Uuid};
    use crate::wire::ApiKey;
    use std::sync::Arc;

    struct NeverOpened;

    impl Closer for NeverOpened {
        fn close(&self, _: i32) {}
    }

    /// A part with that many bytes of records, of which those up to 200 are in memory.
    fn part(topic: u8, partition: i32, length: u64) -> FetchPart {
        let (file, position) = (File::new(3, Arc::new(NeverOpened)), 1000);
        let records = Pieces::from(&[topic; 200][..]);
        let appended = AppendedBytes::new(&file, position, &records);
        let topic_id = Uuid([topic; 16]);
        FetchPart {
            key: Key {
                topic: "t".repeat(topic.into()).into(),
                topic_id,
                partition,
            },
            replica: (LeaderEpoch::UNKNOWN, Offset::UNKNOWN),
            target: Ok(ReadPart {
                index: 0,
                partition: PartitionId {
                    topic: topic_id,
                    index: PartitionIndex(partition),
                },
                offset: Offset(0),
                bytes_max: length,
                epoch: LeaderEpoch::UNKNOWN,
            }),
            result: Some(ReadResult {
                high_watermark: Offset(0x0102_0304_0506_0708),
                last_stable: Offset(0x1112_1314),
                log_start: Offset(partition.into()),
                range: (length > 0).then_some(FileRange {
                    file,
                    position,
                    length,
                }),
                ..ReadResult::refused(ErrorCode::NONE)
            }),
            appended: Some(Arc::new(appended)),
            is_held_back: false,
            session: SessionPart::default(),
        }
    }

    #[test]
    fn a_plain_response_has_the_bytes_of_the_generic_one_in_every_version() {
        let lengths = [0, 1, 126, 127, 200, 201, 16_382, 16_383, 1 << 28];
        let mut parts: Vec<_> = (0..)
            .zip(lengths)
            .map(|(at, length)| part(1, at, length))
            .collect();
        parts.extend((0..130).map(|at| part(249, at, 70)));
        parts.extend((1..=130).map(|topic| part(topic, 0x0a0b_0c0d, 300)));
        parts.push(FetchPart {
            result: None,
            ..part(1, 9, 0)
        });
        assert!(parts.iter().all(FetchPart::is_plain));
        for version in 4..=18 {
            for (count, reads_committed, throttle_time_ms) in [
                (0, false, 0),
                (1, true, 0),
                (parts.len(), false, 77),
                (parts.len(), true, 0),
            ] {
                let head = Head {
                    key: ApiKey::FETCH,
                    version,
                    correlation_id: 0x2122_2324,
                    throttle_time_ms,
                    body: 0,
                    is_forwarded: false,
                };
                let response = Response {
                    head: &head,
                    session_id: if version >= 7 { 0x3132_3334 } else { 0 },
                    reads_committed,
                    parts: &parts[..count],
                };
                let generic = head.encode(&response.message(|_| None)).unwrap();
                let mut bytes = BytesMut::new();
                let (holes, ranges) = response.write_plain(&mut bytes);
                assert_eq!(bytes, generic.bytes, "version {version}, {count} parts");
                assert_eq!(holes, generic.holes, "version {version}, {count} parts");
                let size = i32::from_be_bytes(bytes[..4].try_into().unwrap());
                let records = ranges.into_iter().map(|it| (None, it));
                assert_eq!(fill(bytes, &holes, records).len(), 4 + size as u64);
            }
        }
    }
}
