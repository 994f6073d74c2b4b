//! The answers to produces and markers, which leave when all their parts have a result.

use super::gathers::Gathers;
use super::waiters::{PendingAck, Place};
use crate::mail::{Answer, Outbox, Produced, WhyRefused};
use crate::sorted::SortedMap;
use crate::types::{Few, ReturnTo};
use crate::wire::ErrorCode;

#[derive(Default)]
pub(super) struct Responses {
    produces: Gathers<Produced>,
    markers: Gathers<ErrorCode>,
    /// The rejected records that the parts of a produce name.
    record_errors: SortedMap<u64, usize>,
}

impl Responses {
    pub(super) fn open_produce(&mut self, to: ReturnTo, parts: usize) -> u64 {
        self.produces.open(to, parts)
    }

    pub(super) fn open_markers(&mut self, to: ReturnTo, parts: usize) -> u64 {
        self.markers.open(to, parts)
    }

    /// The produce that a result is for.
    pub(super) fn request_of(&mut self, place: Place) -> Option<ReturnTo> {
        match place {
            Place::Alone { to, .. } => Some(to),
            Place::Gathered { gather, .. } => self.produces.recipient(gather),
            Place::Marker { .. } => None,
        }
    }

    /// [`Responses::add`] for a batch that has waited. Most are not the last part of their response.
    #[inline(always)]
    pub(super) fn acknowledge(&mut self, ack: &PendingAck, error: ErrorCode, out: &mut Outbox) {
        let result = || ack.appended.result(error);
        match ack.place {
            Place::Gathered { gather, index }
                if self.produces.add_unless_last(gather, index, result) => {}
            place => self.add(place, result(), out),
        }
    }

    pub(crate) fn add(&mut self, place: Place, mut produced: Produced, out: &mut Outbox) {
        match place {
            Place::Alone { to, index } => {
                out.answer(to, Answer::Produce(Few::from_buf([(index, produced)])));
            }
            Place::Gathered { gather, index } => {
                if let Some(why) = &mut produced.why {
                    self.limit_record_errors(gather, why);
                }
                if let Some((to, parts)) = self.produces.add(gather, index, produced) {
                    self.record_errors.remove(&gather);
                    out.answer(to, Answer::Produce(parts));
                }
            }
            Place::Marker { gather, index } => {
                if let Some((to, parts)) = self.markers.add(gather, index, produced.error) {
                    out.answer(to, Answer::MarkersWritten(parts.into_vec()));
                }
            }
        }
    }

    /// Drops a batch's record errors once those of its request exceed their limit.
    #[cold]
    fn limit_record_errors(&mut self, gather: u64, why: &mut WhyRefused) {
        let record_errors = self.record_errors.entry(gather).or_default();
        *record_errors += why.records.len();
        if *record_errors > crate::cost::REQUEST_RECORD_ERRORS_MAX {
            why.records = Vec::new();
        }
    }
}
