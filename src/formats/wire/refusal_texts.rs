//! Finds what an error code in an encoded response is about, for the broker's log.
//!
//! The texts are the names of the structures that enclose the code, outermost first, and the error message of its own
//! structure. Only a response with an error is walked, so encoding the others keeps no account of their strings.

use super::field::{Form, Kind, Row};
use super::writer::Hole;
use crate::types::Uuid;

/// The fields by which responses name their resources.
const NAMES: [&str; 11] = [
    "name",
    "topic",
    "topic_name",
    "resource_name",
    "group_id",
    "member_id",
    "transactional_id",
    "key",
    "user",
    "log_dir",
    "feature",
];

/// A name that a peer has asked for may be long.
const TEXT_BYTES_MAX: usize = 200;

/// A value of type `kind` begins at `start` of `bytes`, and has the error code at `code_at`.
#[cold]
#[inline(never)]
pub(super) fn find(
    (bytes, holes): (&[u8], &[Hole]),
    (kind, form): (&Kind, Form),
    start: usize,
    code_at: usize,
) -> Vec<String> {
    let mut walk = Walk {
        bytes,
        holes,
        form,
        at: start,
        code_at,
        texts: None,
    };
    walk.value(kind).and(walk.texts).unwrap_or_default()
}

/// Its methods return `None` if the bytes end early.
struct Walk<'a> {
    bytes: &'a [u8],
    /// Those that are still ahead.
    holes: &'a [Hole],
    form: Form,
    at: usize,
    code_at: usize,
    /// `None` until the structure with the code has ended.
    texts: Option<Vec<String>>,
}

impl<'a> Walk<'a> {
    fn value(&mut self, kind: &Kind) -> Option<()> {
        let bytes = match kind {
            Kind::Bool | Kind::Int8 => 1,
            Kind::Int16 | Kind::Uint16 => 2,
            Kind::Int32 => 4,
            Kind::Int64 | Kind::Float64 => 8,
            Kind::Uuid => 16,
            Kind::String => self.length(2)?,
            Kind::Bytes => self.length(4)?,
            Kind::Records => match (self.length(4)?, self.holes) {
                (_, [hole, later @ ..]) if hole.at == self.at => {
                    self.holes = later;
                    0
                }
                (bytes, _) => bytes,
            },
            Kind::Array(element) => {
                return (0..self.length(4)?).try_for_each(|_| self.value(element));
            }
            Kind::Nullable(Kind::Structure(_, rows)) if self.take(1)? == [1] => {
                return self.structure(rows);
            }
            Kind::Nullable(Kind::Structure(..)) => 0,
            Kind::Nullable(kind) => return self.value(kind),
            Kind::Structure(_, rows) => return self.structure(rows),
        };
        self.take(bytes).map(drop)
    }

    fn structure(&mut self, rows: &[Row]) -> Option<()> {
        let (start, version) = (self.at, self.form.version);
        let (mut name, mut topic_id, mut message) = (None, None, None);
        let is_written = |row: &&Row| row.tag.is_none() && row.versions.contain(version);
        for row in rows.iter().filter(is_written) {
            match row.kind {
                Kind::String | Kind::Nullable(Kind::String) => {
                    let bytes = self.length(2)?;
                    let text = Some(self.take(bytes)?).filter(|text| !text.is_empty());
                    if NAMES.contains(&row.name) {
                        name = name.or(text);
                    } else if self.at > self.code_at && row.name.ends_with("error_message") {
                        message = message.or(text);
                    }
                }
                Kind::Uuid if row.name == "topic_id" => {
                    topic_id = Some(Uuid(self.take(16)?.try_into().ok()?));
                }
                _ => self.value(&row.kind)?,
            }
        }
        if self.form.flexible {
            for _ in 0..self.uvarint()? {
                self.uvarint()?;
                let bytes = self.uvarint()?;
                self.take(bytes)?;
            }
        }
        if (start..self.at).contains(&self.code_at) {
            let texts = self
                .texts
                .get_or_insert_with(|| Vec::from_iter(message.map(text_of)));
            let topic_id = topic_id.filter(|id| *id != Uuid::ZERO);
            if let Some(name) = name.map(text_of).or(topic_id.map(|id| id.to_string())) {
                texts.insert(0, name);
            }
        }
        Some(())
    }

    /// A length that takes `fixed_bytes` in versions that are not flexible. Null counts as 0.
    fn length(&mut self, fixed_bytes: usize) -> Option<usize> {
        if self.form.flexible {
            return Some(self.uvarint()?.saturating_sub(1));
        }
        Some(match self.take(fixed_bytes)? {
            [0x80..=0xff, ..] => 0,
            bytes => bytes
                .iter()
                .fold(0, |sum, it| (sum << 8) | usize::from(*it)),
        })
    }

    fn uvarint(&mut self) -> Option<usize> {
        let mut value = 0;
        for shift in (0..32).step_by(7) {
            let byte = self.take(1)?[0];
            value |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let taken = self.bytes.get(self.at..)?.get(..count)?;
        self.at += count;
        Some(taken)
    }
}

fn text_of(text: &[u8]) -> String {
    String::from_utf8_lossy(&text[..text.len().min(TEXT_BYTES_MAX)]).into_owned()
}

#[cfg(test)]
mod tests {
    use crate::types::Uuid;
    use crate::wire::{
        Body, CreateTopicResult, CreateTopicsResponse, ErrorCode, FetchPartitionResponse,
        FetchResponse, FetchTopicResponse, Records, encode_response,
    };

    fn details<'a>(version: i16, response: &impl Body<'a>) -> Option<String> {
        let frame = encode_response(version, 1, response).unwrap();
        frame.refusal.map(|refusal| refusal.details())
    }

    #[test]
    fn first_error_has_the_name_and_the_message_of_its_entry() {
        let result = |name: &str, error_code, message: &'static str| CreateTopicResult {
            name: name.to_owned().into(),
            error_code,
            error_message: Some(message.into()),
            ..Default::default()
        };
        let mut response = CreateTopicsResponse {
            topics: vec![result("fine", ErrorCode::NONE, "")],
            ..Default::default()
        };
        assert_eq!(details(7, &response), None);
        response.topics.extend([
            result(&"x".repeat(30_000), ErrorCode::INVALID_CONFIG, "no number"),
            result("later", ErrorCode::INVALID_REQUEST, "another"),
        ]);
        let expected = format!(" (\"{}\": \"no number\")", "x".repeat(200));
        for version in [2, 7] {
            assert_eq!(details(version, &response).unwrap(), expected);
        }
    }

    #[test]
    fn fetch_names_its_refused_topic_after_records_that_are_not_in_memory() {
        let topic = |name: &'static str, id, error_code| FetchTopicResponse {
            topic: name.into(),
            topic_id: Uuid([id; 16]),
            partitions: vec![FetchPartitionResponse {
                error_code,
                records: Records::Hole(1000),
                ..Default::default()
            }]
            .into(),
        };
        let topics = vec![
            topic("before", 1, ErrorCode::NONE),
            topic("refused", 2, ErrorCode::FENCED_LEADER_EPOCH),
            topic("after", 3, ErrorCode::NONE),
        ];
        let response = FetchResponse {
            responses: topics.into(),
            ..Default::default()
        };
        for version in [11, 12] {
            assert_eq!(details(version, &response).unwrap(), " (\"refused\")");
        }
        let by_id = format!(" (\"{}\")", Uuid([2; 16]));
        assert_eq!(details(17, &response).unwrap(), by_id);
    }
}
