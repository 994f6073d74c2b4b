//! Prints the records that `consume` receives: those with a wanted key, up to a number.

use super::decode::Decoding;
use super::format::{self, Consumed};
use super::template::Template;
use crate::failure::Failure;
use crate::output::Out;
use millstream::sorted::SortedSet;
use millstream_client::internal::Delivery;
use millstream_schemas::{Outcome, Side};
use std::ops::ControlFlow;

pub(super) struct Printer {
    pub(super) out: Out,
    /// Unused if `out` is JSON.
    pub(super) template: Template,
    pub(super) decoding: Option<Decoding>,
    /// If there are any, records with other keys are skipped.
    pub(super) keys: SortedSet<Vec<u8>>,
    /// How many more records are printed.
    pub(super) left: u64,
    pub(super) line: Vec<u8>,
}

impl Printer {
    pub(super) fn print(&mut self, delivery: &Delivery<'_>) -> Result<ControlFlow<()>, Failure> {
        let record = &Consumed {
            topic: delivery.topic,
            partition: delivery.partition,
            offset: delivery.offset,
            timestamp: delivery.timestamp,
            append_time: delivery.is_append_time,
            key: delivery.record.key,
            value: delivery.record.value,
            headers: delivery.record.headers,
        };
        if !self.keys.is_empty() && !self.has_wanted_key(record) {
            return Ok(ControlFlow::Continue(()));
        }
        let decoding = &mut self.decoding;
        self.line.clear();
        if self.out.json {
            let decode = |side| {
                decoding
                    .as_mut()
                    .map_or(Outcome::Raw, |it| it.outcome(record, side))
            };
            self.line
                .extend_from_slice(format::json(record, decode).as_bytes());
            self.line.push(b'\n');
        } else {
            let mut decode = |side| decoding.as_mut()?.text(record, side);
            self.template.write(&mut self.line, record, &mut decode);
        }
        self.out.bytes(&self.line)?;
        self.left -= 1;
        Ok(match self.left {
            0 => ControlFlow::Break(()),
            _ => ControlFlow::Continue(()),
        })
    }

    pub(super) fn flush(&mut self) -> Result<(), Failure> {
        self.out.flush()
    }

    /// Fails if any record was not decoded.
    pub(super) fn result(&self) -> Result<(), Failure> {
        self.decoding.as_ref().map_or(Ok(()), Decoding::result)
    }

    /// Whether the output is the same text for every record.
    pub(super) fn is_constant(&self) -> bool {
        !self.out.json && !self.template.has_placeholder()
    }

    /// Compares the key's bytes, and its decoded text if keys are decoded.
    fn has_wanted_key(&mut self, record: &Consumed<'_>) -> bool {
        if record.key.is_some_and(|key| self.keys.contains(key)) {
            return true;
        }
        let outcome = (self.decoding.as_mut()).map(|it| it.outcome(record, Side::Key));
        matches!(outcome, Some(Outcome::Decoded(key)) if self.keys.contains(key.text.as_bytes()))
    }
}
