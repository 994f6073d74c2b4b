//! The invariants of the request table.

use super::*;
use crate::api::request::Progress;
use crate::cost::{Owner, WAITING_REQUEST_BYTES};
use crate::io::Pieces;
use crate::mail::Answer;
use millstream_model::fixtures::at_us;

const BUDGET_BYTES: usize = 1000;
const ANSWER: Event = Event::Answer(Answer::Installed);

/// Begins and suspends a request, which waits for an answer unless it has a deadline.
fn suspend(table: &mut RequestTable, due_us: Option<u64>, lent: Option<LentFrame>) -> RequestId {
    let request = Request {
        id: table.begin(),
        connection: ConnectionId(0),
        slot: SlotId(0),
        arrival: Arrival::new(0, at_us(0)),
    };
    let handler = match due_us {
        Some(due_us) => Pending::at(due_us, |_| Progress::NoReply),
        None => Pending::boxed(|_, _| Progress::NoReply),
    };
    table.suspend(request, handler, lent);
    request.id
}

fn lend(budget: &mut Budget, asks: usize) -> Option<LentFrame> {
    Some(LentFrame::new(budget.reserve(0, 100).unwrap(), asks))
}

#[test]
fn deadline_is_registered_only_while_its_request_is_suspended() {
    let table = &mut RequestTable::default();
    let [resumed, abandoned, last, first] =
        [10, 20, 40, 30].map(|us| suspend(table, Some(us), None));
    let running = table.resume(resumed).unwrap();
    table.abandon(abandoned, &mut Budget::new(BUDGET_BYTES), &mut Vec::new());
    assert_eq!(table.next_deadline_us(), Some(30));
    assert_eq!(table.pop_expired(at_us(29)), None);
    table.suspend(running.request, running.handler, None);
    let expired = Vec::from_iter(std::iter::from_fn(|| table.pop_expired(at_us(40))));
    assert_eq!(expired, [resumed, first, last]);
}

#[test]
fn id_of_an_ended_request_does_not_resume_the_next_one_in_its_slot() {
    let (table, budget) = (&mut RequestTable::default(), &mut Budget::new(BUDGET_BYTES));
    let finished = table.begin();
    table.finish(finished, None, budget, &mut Vec::new());
    let abandoned = suspend(table, None, None);
    table.abandon(abandoned, budget, &mut Vec::new());
    let current = suspend(table, None, None);
    assert!(table.resume(finished).is_none() && table.resume(abandoned).is_none());
    assert_eq!(table.resume(current).unwrap().request.id, current);
}

#[test]
fn lent_frame_is_charged_until_its_request_finishes() {
    let (table, budget) = (&mut RequestTable::default(), &mut Budget::new(BUDGET_BYTES));
    let id = suspend(table, None, lend(budget, 1));
    let lent = table.resume(id).unwrap().lent;
    assert!(budget.free() < BUDGET_BYTES);
    table.finish(id, lent, budget, &mut Vec::new());
    assert_eq!(budget.free(), BUDGET_BYTES);
}

#[test]
fn lent_frame_of_an_abandoned_request_is_charged_until_its_last_answer() {
    let (table, budget) = (&mut RequestTable::default(), &mut Budget::new(BUDGET_BYTES));
    let id = suspend(table, None, lend(budget, 2));
    table.abandon(id, budget, &mut Vec::new());
    for event in [ANSWER, Event::Moved, Event::Timeout, ANSWER] {
        assert!(budget.free() < BUDGET_BYTES);
        table.on_late_event(id, &event, budget, &mut Vec::new());
    }
    assert_eq!(budget.free(), BUDGET_BYTES);
}

#[test]
fn lent_frame_of_a_request_that_awaits_only_its_deadline_is_released_with_its_connection() {
    let (table, budget) = (&mut RequestTable::default(), &mut Budget::new(BUDGET_BYTES));
    let id = suspend(table, Some(10), lend(budget, 0));
    table.abandon(id, budget, &mut Vec::new());
    assert_eq!(budget.free(), BUDGET_BYTES);
}

#[test]
fn abandoned_large_request_defers_frames_while_other_shards_hold_its_copies() {
    for (due_us, frames_at_close) in [(Some(10), 1), (None, 0)] {
        let (table, frames) = (&mut RequestTable::default(), &mut Vec::new());
        let id = suspend(table, due_us, None);
        let frame = Frame {
            connection: 1,
            slot: SlotId(0),
            pieces: Pieces::default(),
            came_us: 0,
        };
        let large = table.large_mut();
        large.wait(id, WAITING_REQUEST_BYTES, &Owner::from("User:eve"));
        large.defer(at_us(0), frame);
        table.abandon(id, &mut Budget::new(BUDGET_BYTES), frames);
        assert_eq!(frames.len(), frames_at_close);
        table.on_late_event(id, &ANSWER, &mut Budget::new(BUDGET_BYTES), frames);
        assert_eq!((frames.len(), table.large().stalled_us()), (1, None));
    }
}
