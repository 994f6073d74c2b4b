//! Dead letters in Kafka's format (KIP-1191): one record for each offset that was given up, whose headers name it.

use crate::batch::{self, Builder, Header};
use crate::types::{LeaderEpoch, Offset, PartitionIndex, Timestamp};

/// Bounds a record's lengths, deltas and attributes, and the lengths of its six headers.
const RECORD_OVERHEAD_BYTES: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Cause {
    Rejected,
    DeliveryLimit,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct DeadLetter {
    pub(crate) offset: Offset,
    pub(crate) delivery_count: i16,
    pub(crate) cause: Cause,
}

/// The share partition that gives records up.
pub(crate) struct Origin<'a> {
    pub(crate) group: &'a str,
    pub(crate) topic: &'a str,
    pub(crate) partition: PartitionIndex,
}

pub(crate) struct EncodedLetters {
    pub(crate) batch: Vec<u8>,
    /// How many of the letters it holds: at least one.
    pub(crate) count: usize,
    /// The first letter has only headers, because its copy alone would exceed the limit.
    pub(crate) omits_copy: bool,
}

/// Encodes as many letters as fit into a batch of `bytes_max`. A letter gets the key and value of its record if that is in
/// `originals`, which are decompressed batches. Both are in ascending order.
pub(crate) fn encode_dead_letters(
    origin: &Origin<'_>,
    letters: &[DeadLetter],
    originals: &[(Header, bytes::Bytes)],
    bytes_max: usize,
    now: Timestamp,
) -> EncodedLetters {
    let records = originals.iter().flat_map(|(header, bytes)| {
        let records = batch::records(bytes).map_while(Result::ok);
        records.map(move |record| (header.offset_of(&record), record))
    });
    let mut records = records.peekable();
    let mut builder = Builder::new(Offset(0), LeaderEpoch::UNKNOWN);
    let partition = origin.partition.to_string();
    let mut omits_copy = false;
    for letter in letters {
        while records
            .next_if(|(offset, _)| *offset < letter.offset)
            .is_some()
        {}
        let original = records.next_if(|(offset, _)| *offset == letter.offset);
        let (mut key, mut value) =
            original.map_or((None, None), |(_, record)| (record.key, record.value));
        let (offset, delivery_count) =
            (letter.offset.to_string(), letter.delivery_count.to_string());
        let message = match letter.cause {
            Cause::Rejected => "Offset rejected by client.",
            Cause::DeliveryLimit => "Offset delivery count exceeded the threshold.",
        };
        let headers = [
            ("__dlq.errors.topic", origin.topic),
            ("__dlq.errors.partition", partition.as_str()),
            ("__dlq.errors.offset", offset.as_str()),
            ("__dlq.errors.group", origin.group),
            ("__dlq.errors.delivery.count", delivery_count.as_str()),
            ("__dlq.errors.message", message),
        ];
        let header_bytes: usize = headers
            .iter()
            .map(|(name, text)| name.len() + text.len())
            .sum();
        let copy_bytes = key.map_or(0, <[u8]>::len) + value.map_or(0, <[u8]>::len);
        if builder.size() + RECORD_OVERHEAD_BYTES + header_bytes + copy_bytes > bytes_max {
            if !builder.is_empty() {
                break;
            }
            (key, value, omits_copy) = (None, None, copy_bytes > 0);
        }
        let headers = headers.map(|(name, text)| (name.as_bytes(), Some(text.as_bytes())));
        builder.push(now, key, value, &headers);
    }
    EncodedLetters {
        count: builder.len(),
        batch: builder.finish(),
        omits_copy,
    }
}
