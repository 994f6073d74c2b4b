//! Decoding and encoding within a broker's limits, and responses that are encoded a few entries at a time.

pub use super::header::encode_response_within;

use super::{
    ApiKey, Body, DecodeError, EncodeError, Field, Form, Frame, Kind, Message, Reader, Refusal,
    Writer, decode_body, encode_response,
};
use bytes::BytesMut;

/// Like [`decode_body`], with a limit on the request's text: its strings and byte arrays, where a long name counts
/// once for each array element under it. Record sets do not count.
///
/// # Errors
/// As [`decode_body`]; [`Problem::Elements`](super::Problem::Elements) beyond either limit.
pub fn decode_request<'a, M: Message<'a>>(
    mut reader: Reader<'a>,
    version: i16,
    text_bytes_max: usize,
) -> Result<M, DecodeError> {
    reader.limit_text(text_bytes_max);
    decode_body(reader, version)
}

/// Encodes the last array of a response, one entry at a time. The response consists of the frame and the last chunk
/// from [`ArrayEncoder::finish`], with all other chunks between them.
pub struct ArrayEncoder {
    writer: Writer,
    api: ApiKey,
    form: Form,
    refusal: Option<Box<Refusal>>,
    count: usize,
    taken_bytes: usize,
}

impl ArrayEncoder {
    /// For responses of type `B`. No chunk grows beyond about `chunk_bytes_max`.
    pub fn new<'a, B: Body<'a>>(version: i16, chunk_bytes_max: usize) -> ArrayEncoder {
        let mut writer = Writer::new();
        writer.limit(chunk_bytes_max);
        ArrayEncoder {
            writer,
            api: B::KEY,
            form: B::form(version),
            refusal: None,
            count: 0,
            taken_bytes: 0,
        }
    }

    /// Appends an entry to the current chunk.
    ///
    /// # Errors
    /// When the version cannot carry it, or the chunk outgrows its limit. The encoder is useless afterwards.
    pub fn push<'a>(&mut self, entry: &impl Field<'a>) -> Result<(), EncodeError> {
        self.count += 1;
        let start = self.writer.position();
        entry.write(&mut self.writer, self.form)?;
        if self.refusal.is_none() {
            let layout = (kind_of(entry), self.form);
            self.refusal = self.writer.take_refusal(self.api, layout, start);
        }
        Ok(())
    }

    /// Bytes of the current chunk.
    pub fn chunk_bytes(&self) -> usize {
        self.writer.position()
    }

    /// Bytes of all entries.
    pub fn total_bytes(&self) -> usize {
        self.taken_bytes + self.chunk_bytes()
    }

    /// Ends the current chunk.
    pub fn take_chunk(&mut self) -> BytesMut {
        self.taken_bytes += self.chunk_bytes();
        self.writer.take_bytes()
    }

    /// Returns the start of the response and its last chunk. `empty` is the response without entries.
    ///
    /// # Errors
    /// As [`encode_response`].
    pub fn finish<'a, B: Body<'a>>(
        mut self,
        correlation_id: i32,
        empty: &B,
    ) -> Result<(Frame, BytesMut), EncodeError> {
        let Form { version, flexible } = self.form;
        let mut frame = encode_response(version, correlation_id, empty)?;
        let end_bytes = bytes_after_last_array(&B::KIND, self.form);
        let end = frame.bytes.split_off(frame.bytes.len() - end_bytes);
        self.writer.octets(&end);
        let length_bytes = if flexible { 1 } else { size_of::<i32>() };
        frame.bytes.truncate(frame.bytes.len() - length_bytes);
        let mut start = Writer::appending(frame.bytes);
        start.long_length(Some(self.count), flexible)?;
        let size = start.position() - size_of::<i32>() + self.total_bytes();
        let size = i32::try_from(size)
            .map_err(|_| EncodeError::new(super::Obstacle::TooLong(size)).at("Frame", "size"))?;
        start.patch_int32(0, size);
        frame.bytes = start.finish().0;
        frame.refusal = frame.refusal.or(self.refusal.take());
        Ok((frame, self.take_chunk()))
    }
}

fn kind_of<'a, T: Field<'a>>(_: &T) -> &'static Kind {
    const { &T::KIND }
}

/// Panics unless only integers follow the array, and the response has no tagged fields.
fn bytes_after_last_array(kind: &Kind, form: Form) -> usize {
    let Kind::Structure(name, rows) = kind else {
        unreachable!("a response is a structure")
    };
    let rows = rows
        .iter()
        .rev()
        .filter(|row| row.versions.contain(form.version));
    let is_array = |kind: &Kind| matches!(kind, Kind::Array(_) | Kind::Nullable(Kind::Array(_)));
    let after = rows.take_while(|row| row.tag.is_some() || !is_array(&row.kind));
    let bytes = after.map(|row| match (&row.kind, row.tag) {
        (Kind::Int16, None) => size_of::<i16>(),
        (Kind::Int32, None) => size_of::<i32>(),
        _ => unreachable!("{name}.{} has no fixed size", row.name),
    });
    bytes.sum::<usize>() + usize::from(form.flexible)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::streams_group_topology_description_update::{
        StreamsGlobalStore, StreamsGroupTopologyDescriptionUpdateRequest, StreamsNode,
        StreamsTopologyDescription,
    };
    use crate::wire::{
        DescribeGroupsResponse, DescribeProducersRequest, DescribeProducersTopic, DescribedGroup,
        ErrorCode, Obstacle, Problem,
    };

    fn groups(count: usize) -> Vec<DescribedGroup<'static>> {
        let group = |index: usize| DescribedGroup {
            group_id: format!("group-{index}").into(),
            error_code: ErrorCode(if index == 100 { 30 } else { 0 }),
            ..Default::default()
        };
        (0..count).map(group).collect()
    }

    #[test]
    fn chunks_add_up_to_the_response_encoded_at_once() {
        for (version, count) in [(0, 0), (0, 200), (5, 0), (5, 1), (5, 200)] {
            let mut encoder = ArrayEncoder::new::<DescribeGroupsResponse>(version, 1 << 20);
            let mut chunks = Vec::new();
            for (index, group) in groups(count).iter().enumerate() {
                encoder.push(group).unwrap();
                if index % 7 == 0 {
                    chunks.extend_from_slice(&encoder.take_chunk());
                }
            }
            let empty = DescribeGroupsResponse::default();
            let (start, last) = encoder.finish(9, &empty).unwrap();
            let whole = DescribeGroupsResponse {
                groups: groups(count),
                ..empty
            };
            let whole = encode_response(version, 9, &whole).unwrap();
            assert_eq!([&start.bytes[..], &chunks, &last].concat(), whole.bytes);
            assert_eq!(start.refusal, whole.refusal);
        }
    }

    #[test]
    fn encoding_stops_at_the_limit() {
        let response = DescribeGroupsResponse {
            groups: groups(1000),
            ..Default::default()
        };
        let error = encode_response_within(BytesMut::new(), 500, 5, 1, &response).unwrap_err();
        assert!(matches!(error.obstacle, Obstacle::TooLong(501..520)));
    }

    #[test]
    fn a_long_name_counts_once_for_each_of_its_own_partitions() {
        let decode = |topics: &[(usize, i32)]| {
            let topics = topics.iter().map(|(name, count)| DescribeProducersTopic {
                name: "x".repeat(*name).into(),
                partition_indexes: (0..*count).collect(),
            });
            let request = DescribeProducersRequest {
                topics: topics.collect(),
            };
            let mut writer = Writer::new();
            request.encode(&mut writer, 0).unwrap();
            let (bytes, _) = writer.finish();
            decode_request::<DescribeProducersRequest>(Reader::new([&bytes[..]]), 0, 100_000)
                .map(drop)
                .map_err(|error| matches!(error.problem, Problem::Elements(_)))
        };
        assert_eq!(decode(&[(249, 90_000)]), Ok(()));
        assert_eq!(decode(&[(1256, 1), (249, 90_000)]), Ok(()));
        assert_eq!(decode(&[(1256, 98)]), Ok(()));
        assert_eq!(decode(&[(1256, 99)]), Err(true));
        assert_eq!(decode(&[(30_000, 0); 4]), Err(true));
    }

    #[test]
    fn a_name_in_a_nested_structure_does_not_count_for_the_arrays_of_the_next() {
        let decode = |source_successors: usize, processor_successors: usize| {
            let node = |name_bytes: usize, successors: usize| StreamsNode {
                name: "x".repeat(name_bytes).into(),
                successors: vec!["s".into(); successors],
                ..Default::default()
            };
            let request = StreamsGroupTopologyDescriptionUpdateRequest {
                topology_description: StreamsTopologyDescription {
                    subtopologies: Vec::new(),
                    global_stores: vec![StreamsGlobalStore {
                        source: node(1256, source_successors),
                        processor: node(1, processor_successors),
                    }],
                },
                ..Default::default()
            };
            let mut writer = Writer::new();
            request.encode(&mut writer, 0).unwrap();
            let (bytes, _) = writer.finish();
            let reader = Reader::new([&bytes[..]]);
            decode_request::<StreamsGroupTopologyDescriptionUpdateRequest>(reader, 0, 100_000)
                .is_ok()
        };
        assert!(decode(0, 1000));
        assert!(!decode(1000, 0));
    }
}
