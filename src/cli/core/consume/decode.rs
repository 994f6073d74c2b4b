//! `consume --decode`: keys and values as text. What does not decode is printed as hex, stderr says why, and the command
//! fails when it ends.

use super::format::Consumed;
use crate::failure::{Failure, warn};
use millstream::sorted::SortedSet;
use millstream_schemas::{Decoded, Decoder, Doubt, Format, Outcome, Payload, Side, hex};

/// Distinct reasons that are reported.
const WARNINGS_MAX: usize = 20;

pub(super) struct Decoding {
    decoder: Decoder<'static>,
    reported: SortedSet<String>,
    has_failed: bool,
}

impl Decoding {
    pub(super) fn new(decoder: Decoder<'static>) -> Decoding {
        let reported = SortedSet::new();
        Decoding {
            decoder,
            reported,
            has_failed: false,
        }
    }

    /// Fails if any key or value was not decoded.
    pub(super) fn result(&self) -> Result<(), Failure> {
        match self.has_failed {
            true => Err(Failure::new("some records were not decoded")),
            false => Ok(()),
        }
    }

    pub(super) fn outcome(&mut self, record: &Consumed<'_>, side: Side) -> Outcome {
        let Some(bytes) = record.part(side) else {
            return Outcome::Raw;
        };
        let outcome = self.decoder.decode(&Payload {
            topic: record.topic,
            side,
            bytes,
            key: record.key,
            id_header: side.find_header(record.headers),
        });
        let name = side.name();
        match &outcome {
            Outcome::Failed(reason) => {
                self.has_failed = true;
                self.report(record, format!("the {name} is not decoded: {reason}"))
            }
            Outcome::Decoded(Decoded {
                doubt: Some(doubt), ..
            }) => {
                let remedy = match doubt {
                    Doubt::Message(_) => format!("--{name}-message decides"),
                    Doubt::Schema(_) => format!("--{name}-schema auto uses each record's own"),
                };
                self.report(
                    record,
                    format!("the {name} may be wrong: {doubt}; {remedy}"),
                );
            }
            Outcome::Decoded(_) | Outcome::Raw => {}
        }
        outcome
    }

    /// What to print in place of the bytes, if anything.
    pub(super) fn text(&mut self, record: &Consumed<'_>, side: Side) -> Option<String> {
        let bytes = record.part(side)?;
        let is_auto = matches!(self.decoder.format(side), Format::Auto);
        match self.outcome(record, side) {
            Outcome::Decoded(decoded) => return Some(decoded.text),
            Outcome::Raw if !is_auto || is_text(bytes) => return None,
            Outcome::Raw => {
                self.has_failed = true;
                let reason = format!(
                    "the {0} is not decoded: it is not text and names no schema; see --{0}-format",
                    side.name()
                );
                self.report(record, reason);
            }
            Outcome::Failed(_) => {}
        }
        Some(hex(bytes))
    }

    /// Reports each reason once.
    fn report(&mut self, record: &Consumed<'_>, reason: String) {
        if self.reported.len() > WARNINGS_MAX || !self.reported.insert(reason.clone()) {
            return;
        }
        let Consumed {
            topic,
            partition,
            offset,
            ..
        } = record;
        match self.reported.len() {
            ..=WARNINGS_MAX => warn(format!(
                "'{topic}' partition {partition} offset {offset}: {reason}"
            )),
            _ => warn("more records are not decoded; --json has the reason for each"),
        }
    }
}

fn is_text(bytes: &[u8]) -> bool {
    let is_binary = |symbol: char| symbol.is_control() && !matches!(symbol, '\t' | '\n' | '\r');
    str::from_utf8(bytes).is_ok_and(|text| !text.contains(is_binary))
}
