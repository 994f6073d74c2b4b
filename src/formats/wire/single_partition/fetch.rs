//! Fetch of one partition by a consumer, outside of a fetch session.

use super::{Fields, SingleHead, SingleTopic, begin, end, put_count, put_topic};
use crate::types::Offset;
use crate::wire::{ApiKey, FetchRequest, Message};
use bytes::{BufMut, BytesMut};

/// The version from which on lengths are varints and structures end in tagged fields (KIP-482).
const FLEXIBLE: i16 = 12;
/// The version from which on topics are named by id.
const BY_ID: i16 = 13;
/// The version from which on there are sessions (KIP-227).
const SESSIONS: i16 = 7;
/// The version from which on consumers have racks (KIP-392).
const RACKS: i16 = 11;

/// A fetch of one partition by a consumer that has no session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SingleFetch<'a> {
    /// What stands before it.
    pub head: SingleHead<'a>,
    /// How long to wait for `min_bytes`.
    pub max_wait_ms: i32,
    /// How many bytes are worth an answer before that.
    pub min_bytes: i32,
    /// How many bytes to answer at most, but for a first batch that is larger.
    pub max_bytes: i32,
    /// 0 reads everything, anything else only what is committed.
    pub isolation_level: i8,
    /// The topic.
    pub topic: SingleTopic<'a>,
    /// The partition.
    pub partition: i32,
    /// The leader epoch that the client knows, -1 if none.
    pub leader_epoch: i32,
    /// The first offset wanted.
    pub offset: i64,
    /// How many bytes of the partition at most, but for a first batch that is larger.
    pub partition_max_bytes: i32,
}

impl<'a> SingleFetch<'a> {
    /// Reads a whole frame, without its size. `None` if it is something else.
    #[inline]
    pub fn read(frame: &'a [u8]) -> Option<SingleFetch<'a>> {
        let mut fields = Fields(frame);
        let head = fields.head(ApiKey::FETCH, FetchRequest::VERSIONS, FLEXIBLE)?;
        let version = head.version;
        let flexible = version >= FLEXIBLE;
        // From version 15 on only a follower says who it is, in a tagged field.
        if version < 15 && fields.int32()? != -1 {
            return None;
        }
        let (max_wait_ms, min_bytes) = (fields.int32()?, fields.int32()?);
        let (max_bytes, isolation_level) = (fields.int32()?, fields.int8()?);
        if version >= SESSIONS {
            let (session_id, session_epoch) = (fields.int32()?, fields.int32()?);
            if (session_id, session_epoch) != (0, -1) {
                return None;
            }
        }
        let topic = fields.topic(version >= BY_ID, flexible)?;
        let partition = fields.int32()?;
        let leader_epoch = if version >= 9 { fields.int32()? } else { -1 };
        let offset = fields.int64()?;
        // A last fetched epoch has to be compared with the log.
        if flexible && fields.int32()? != -1 {
            return None;
        }
        if version >= 5 {
            let _log_start_offset = fields.int64()?;
        }
        let partition_max_bytes = fields.int32()?;
        if flexible {
            // Those of the partition and of the topic.
            fields.no_tags()?;
            fields.no_tags()?;
        }
        if version >= SESSIONS && fields.count(flexible)? != 0 {
            return None;
        }
        if version >= RACKS && !fields.string(flexible)?.is_ascii() {
            return None;
        }
        if flexible {
            fields.no_tags()?;
        }
        fields.0.is_empty().then_some(SingleFetch {
            head,
            max_wait_ms,
            min_bytes,
            max_bytes,
            isolation_level,
            topic,
            partition,
            leader_epoch,
            offset,
            partition_max_bytes,
        })
    }
}

/// What is answered to a [`SingleFetch`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SingleFetched<'a> {
    /// The version of the request.
    pub version: i16,
    /// The client's number of the request.
    pub correlation_id: i32,
    /// The topic, as the request named it.
    pub topic: SingleTopic<'a>,
    /// The partition.
    pub partition: i32,
    /// Up to where records are committed.
    pub high_watermark: Offset,
    /// Up to where all transactions are decided.
    pub last_stable: Offset,
    /// Where the log starts.
    pub log_start: Offset,
    /// The client reads only what is committed, and no transaction was aborted in what it gets.
    pub reads_committed: bool,
    /// How many bytes of records there are.
    pub records: usize,
}

impl SingleFetched<'_> {
    /// Writes the answer into empty memory, all but the records; returns where they belong.
    pub fn write(&self, frame: &mut BytesMut) -> usize {
        let version = self.version;
        let flexible = version >= FLEXIBLE;
        begin(frame, self.correlation_id, flexible);
        // The client is not held back; from version 7 on there is no error and no session.
        frame.put_bytes(0, if version >= SESSIONS { 10 } else { 4 });
        put_topic(frame, &self.topic, flexible);
        frame.put_i32(self.partition);
        // No error.
        frame.put_i16(0);
        frame.put_i64(self.high_watermark.0);
        frame.put_i64(self.last_stable.0);
        if version >= 5 {
            frame.put_i64(self.log_start.0);
        }
        // Aborted transactions: none, or null.
        match (self.reads_committed, flexible) {
            (true, _) => put_count(frame, 0, flexible),
            (false, true) => frame.put_u8(0),
            (false, false) => frame.put_i32(-1),
        }
        if version >= RACKS {
            // There is no other replica to read from.
            frame.put_i32(-1);
        }
        put_count(frame, self.records, flexible);
        let records_at = frame.len();
        if flexible {
            // No tagged fields of partition, topic and answer.
            frame.put_bytes(0, 3);
        }
        end(frame, self.records);
        records_at
    }
}
