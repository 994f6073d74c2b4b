//! Reads the usual Fetch request directly: topics by id, and partitions without tagged fields, which have a fixed size.
//! Anything else, and every error, is left to the generic decoder.

use crate::api::request::Head;
use crate::io::Pieces;
use crate::limits;
use crate::types::Few;
use crate::wire::{
    DecodeError, FetchPartition, FetchReplicaState, FetchRequest, FetchTopic, Field, Form, Reader,
};

/// A partition without tagged fields, their count included.
const PARTITION_BYTES: usize = 33;

/// No frame of one piece has too many elements.
const _: () = assert!(limits::PIECE_BYTES <= limits::REQUEST_ELEMENTS_MAX);

pub(super) fn decode<'a>(head: &Head, frame: &'a Pieces) -> Result<FetchRequest<'a>, DecodeError> {
    let bytes = frame.first_chunk();
    let is_one_piece = bytes.len() == frame.len() && bytes.len() <= limits::PIECE_BYTES;
    let body = bytes.get(head.body..).filter(|_| is_one_piece);
    match body.and_then(|body| read(body, head.version)) {
        Some(request) => Ok(request),
        None => head.decode(frame),
    }
}

fn read(body: &[u8], version: i16) -> Option<FetchRequest<'_>> {
    if !(13..=18).contains(&version) {
        return None;
    }
    let form = Form {
        version,
        flexible: true,
    };
    let reader = &mut Reader::new([body]);
    let mut request = FetchRequest {
        cluster_id: None,
        replica_id: match version {
            ..15 => reader.int32().ok()?,
            _ => -1,
        },
        replica_state: FetchReplicaState::default(),
        max_wait_ms: reader.int32().ok()?,
        min_bytes: reader.int32().ok()?,
        max_bytes: reader.int32().ok()?,
        isolation_level: reader.int8().ok()?,
        session_id: reader.int32().ok()?,
        session_epoch: reader.int32().ok()?,
        topics: read_topics(reader, body, form)?,
        forgotten_topics_data: Field::read(reader, form).ok()?,
        rack_id: reader.string(true).ok()??,
    };
    let mut last_tag = None;
    for _ in 0..reader.uvarint().ok()? {
        let (tag, size) = (reader.uvarint().ok()?, reader.uvarint().ok()?);
        let end = reader.position().checked_add(size as usize)?;
        match tag {
            _ if last_tag.replace(tag) >= Some(tag) => return None,
            0 => request.cluster_id = reader.string(true).ok()?,
            1 if version >= 15 => request.replica_state = Field::read(reader, form).ok()?,
            _ => return None,
        }
        if reader.position() != end {
            return None;
        }
    }
    Some(request)
}

fn read_topics<'a>(
    reader: &mut Reader<'a>,
    body: &[u8],
    form: Form,
) -> Option<Few<FetchTopic<'a>>> {
    let mut topics = Few::new();
    for _ in 0..reader.uvarint().ok()?.checked_sub(1)? {
        let topic_id = reader.uuid().ok()?;
        let count = reader.uvarint().ok()?.checked_sub(1)? as usize;
        let bytes = body[reader.position()..].get(..count.checked_mul(PARTITION_BYTES)?)?;
        let (untagged, _) = bytes.as_chunks::<PARTITION_BYTES>();
        let mut partitions = Few::with_capacity(count);
        if untagged.iter().all(|[.., tags]| *tags == 0) {
            partitions.extend(untagged.iter().map(partition));
            reader.skip(bytes.len()).ok()?;
        } else {
            for _ in 0..count {
                partitions.push(FetchPartition::read(reader, form).ok()?);
            }
        }
        if reader.uvarint().ok()? != 0 {
            return None;
        }
        topics.push(FetchTopic {
            topic: "".into(),
            topic_id,
            partitions,
        });
    }
    Some(topics)
}

#[inline]
fn partition(bytes: &[u8; PARTITION_BYTES]) -> FetchPartition {
    let int32 = |at: usize| i32::from_be_bytes(*bytes[at..].first_chunk().expect("a field"));
    let int64 = |at: usize| i64::from_be_bytes(*bytes[at..].first_chunk().expect("a field"));
    FetchPartition {
        partition: int32(0),
        current_leader_epoch: int32(4),
        fetch_offset: int64(8),
        last_fetched_epoch: int32(16),
        log_start_offset: int64(20),
        partition_max_bytes: int32(28),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Uuid;
    use crate::wire::{FetchForgotten, Message, Writer, decode_body};

    fn body(version: i16, of_follower: bool) -> Vec<u8> {
        let partition = |partition| FetchPartition {
            partition,
            current_leader_epoch: 0x0102_0304,
            fetch_offset: 0x1112_1314_1516_1718,
            last_fetched_epoch: 0x2122_2324,
            log_start_offset: 0x3132_3334_3536_3738,
            partition_max_bytes: 0x4142_4344,
            high_watermark: if partition == 2 { 9 } else { i64::MAX },
            ..Default::default()
        };
        let topic = |id: u8| FetchTopic {
            topic_id: Uuid([id; 16]),
            partitions: (0..id.into()).map(partition).collect(),
            ..Default::default()
        };
        let mut request = FetchRequest {
            max_wait_ms: 1,
            min_bytes: 2,
            max_bytes: 3,
            isolation_level: 1,
            session_id: 4,
            session_epoch: 5,
            topics: [2, 0, 3].map(topic).into_iter().collect(),
            forgotten_topics_data: vec![FetchForgotten {
                topic_id: Uuid([7; 16]),
                partitions: vec![6, 7],
                ..Default::default()
            }],
            rack_id: "rack".into(),
            ..Default::default()
        };
        if of_follower {
            request.cluster_id = Some("cluster".into());
            match version {
                ..15 => request.replica_id = 8,
                _ => request.replica_state.replica_id = 8,
            }
        }
        let mut writer = Writer::new();
        request.encode(&mut writer, version).unwrap();
        writer.finish().0.to_vec()
    }

    /// Returns whether it was read directly.
    fn assert_agrees(body: &[u8], version: i16) -> bool {
        let Some(direct) = read(body, version) else {
            return false;
        };
        let generic = decode_body::<FetchRequest<'_>>(Reader::new([body]), version);
        assert_eq!(Some(direct), generic.ok(), "version {version}: {body:?}");
        true
    }

    #[test]
    fn a_request_that_is_read_directly_equals_the_generic_one_even_if_it_is_damaged() {
        for version in 13..=18 {
            for of_follower in [false, true] {
                let body = body(version, of_follower);
                assert!(assert_agrees(&body, version));
                for at in 0..body.len() {
                    assert!(!assert_agrees(&body[..at], version));
                    for byte in [0, 1, 2, 3, 0x7f, 0x80, 0xff] {
                        let mut damaged = body.clone();
                        damaged[at] = byte;
                        assert_agrees(&damaged, version);
                    }
                }
            }
        }
    }
}
