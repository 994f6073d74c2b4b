//! Callers on a scripted kernel: answers in any pieces, and every way in which a conversation may end.

use super::*;
use crate::io::{Closer, Disk};
use crate::limits::PIECE_BYTES;
use crate::types::Few;
use crate::wire::{
    FetchPartitionResponse, FetchResponse, FetchTopicResponse, Records, decode_response,
    encode_response,
};
use millstream_model::fixtures::at_us;
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

#[derive(Debug)]
struct NoTask;

impl Task for NoTask {
    type Outcome = ();
    fn run(self, _: &dyn Disk) {}
}

/// Counts the sockets that are closed.
#[derive(Default)]
struct Closed(AtomicU32);

impl Closer for Closed {
    fn close(&self, _: i32) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

const ID: u64 = 7;
const BUDGET_BYTES: usize = 1_000_000;
const SETTINGS: CallerSettings = CallerSettings {
    connect_us: 1_000,
    request_timeout_us: 30_000,
    response_bytes_max: 10_000_000,
};

/// A caller, and what its shard lends it.
struct Shard {
    now_us: u64,
    caller: Caller,
    pool: Pool,
    budget: Budget,
    metrics: Requests,
    operations: Vec<(Token, Operation<NoTask>)>,
    heard: Vec<(u64, Heard)>,
    closed: Arc<Closed>,
}

/// What was heard, to be compared.
#[derive(PartialEq, Eq, Debug)]
enum Said {
    Connected,
    Answer(i32, Vec<u8>),
    Ended(String),
}

impl Shard {
    /// A caller that has begun to connect.
    fn new() -> Shard {
        let now = at_us(0);
        let mut shard = Shard {
            now_us: 0,
            caller: Caller::new(ID, "127.0.0.1:9092".parse().unwrap(), SETTINGS, now),
            pool: Pool::new(64),
            budget: Budget::new(BUDGET_BYTES),
            metrics: Requests::default(),
            operations: Vec::new(),
            heard: Vec::new(),
            closed: Arc::default(),
        };
        shard.with(|caller, context| caller.start(context));
        shard
    }

    /// A caller whose connection stands and that waits for its socket.
    fn standing() -> Shard {
        let mut shard = Shard::new();
        shard.open();
        shard.connect();
        assert_eq!(shard.said(), [Said::Connected]);
        shard
    }

    fn with(&mut self, act: impl FnOnce(&mut Caller, &mut CallerContext<'_, NoTask>)) {
        let mut context = CallerContext {
            now: at_us(self.now_us),
            pool: &mut self.pool,
            budget: &mut self.budget,
            metrics: &mut self.metrics,
            operations: &mut self.operations,
            heard: &mut self.heard,
        };
        act(&mut self.caller, &mut context);
    }

    fn complete(&mut self, outcome: Outcome<()>) {
        self.with(|caller, context| caller.handle(outcome, context));
    }

    /// Takes out the operation in flight that is meant.
    fn take(&mut self, is_meant: impl Fn(&Operation<NoTask>) -> bool) -> Operation<NoTask> {
        let operations = &mut self.operations;
        let at = operations.iter().position(|(_, it)| is_meant(it));
        let at = at.unwrap_or_else(|| panic!("not among {operations:?}"));
        let (token, operation) = operations.remove(at);
        assert_eq!(token, Token::Caller(ID));
        operation
    }

    /// Gives it a socket.
    fn open(&mut self) {
        self.take(|it| matches!(it, Operation::Connect { .. }));
        let socket = Socket::new(3, self.closed.clone());
        self.complete(Outcome::Connecting(Ok(socket)));
    }

    /// The connection stands or has failed.
    fn writable(&mut self) {
        self.take(|it| {
            let interest = Interest::Writable;
            matches!(it, Operation::Poll { interest: other, .. } if *other == interest)
        });
        self.complete(Outcome::Ready(Interest::Writable));
    }

    fn connect(&mut self) {
        self.writable();
        self.receive(Err(ErrorKind::WouldBlock));
    }

    /// Ends the receive in flight with these bytes, or that error; how many did not fit.
    fn receive(&mut self, result: Result<&[u8], ErrorKind>) -> usize {
        let operation = self.take(|it| matches!(it, Operation::Receive { .. }));
        let Operation::Receive { mut buffers, .. } = operation else {
            unreachable!();
        };
        let mut left = result.unwrap_or_default();
        let wanted = left.len();
        for buffer in &mut buffers {
            let (now, later) = left.split_at(left.len().min(buffer.capacity()));
            buffer.extend_from_slice(now);
            left = later;
        }
        let result = result.map(|_| wanted - left.len()).map_err(Into::into);
        let left = left.len();
        self.complete(Outcome::Received { buffers, result });
        left
    }

    /// Lets it receive these bytes, in as few receives as it takes.
    fn deliver(&mut self, bytes: &[u8]) {
        self.take(|it| matches!(it, Operation::Poll { .. }));
        self.complete(Outcome::Ready(Interest::Readable));
        let mut left = bytes.len();
        while left > 0 && self.receives() {
            left = self.receive(Ok(&bytes[bytes.len() - left..]));
            if left > 0 && !self.receives() && self.polls() {
                self.take(|it| matches!(it, Operation::Poll { .. }));
                self.complete(Outcome::Ready(Interest::Readable));
            }
        }
        if self.receives() {
            self.receive(Err(ErrorKind::WouldBlock));
        }
    }

    fn receives(&self) -> bool {
        let mut operations = self.operations.iter();
        operations.any(|(_, it)| matches!(it, Operation::Receive { .. }))
    }

    fn polls(&self) -> bool {
        let mut operations = self.operations.iter();
        operations.any(|(_, it)| matches!(it, Operation::Poll { .. }))
    }

    fn ask(&mut self, correlation: i32) {
        let parts = SmallVec::from_iter([Bytes::from(format!("ask {correlation}"))]);
        self.with(|caller, context| caller.ask(parts, correlation, context));
    }

    /// Asks, and lets the socket take it.
    fn ask_and_send(&mut self, correlation: i32) {
        self.ask(correlation);
        assert_eq!(self.sent(), format!("ask {correlation}").into_bytes());
    }

    /// Lets the socket take what is to go.
    fn sent(&mut self) -> Vec<u8> {
        let operation = self.take(|it| matches!(it, Operation::Send { .. }));
        let Operation::Send { parts, .. } = operation else {
            unreachable!();
        };
        let bytes = parts.concat();
        self.complete(Outcome::Sent(Ok(bytes.len())));
        bytes
    }

    fn pass(&mut self, us: u64) {
        self.now_us += us;
        self.with(|caller, context| caller.handle_timeout(context));
    }

    /// What it has heard since it was last asked. The budget has the bytes of the answers back.
    fn said(&mut self) -> Vec<Said> {
        let heard = std::mem::take(&mut self.heard);
        let said = heard.into_iter().map(|(id, heard)| {
            assert_eq!(id, ID);
            match heard {
                Heard::Connected => Said::Connected,
                Heard::Ended(why) => Said::Ended(why.to_string()),
                Heard::Answer {
                    correlation,
                    frame,
                    reservation,
                } => {
                    self.budget.release(reservation);
                    Said::Answer(correlation, frame.to_vec())
                }
            }
        });
        said.collect()
    }

    /// It has ended with these words, gives everything back and is finished when nothing is in flight.
    fn check_ended(&mut self, words: &str) {
        match &self.said()[..] {
            [.., Said::Ended(why)] => assert!(why.contains(words), "{why}"),
            other => panic!("{other:?}"),
        }
        self.check_gone();
    }

    fn check_gone(&mut self) {
        self.ask(99);
        while let Some((_, operation)) = self.operations.pop() {
            assert!(!self.caller.is_finished());
            self.complete(match operation {
                Operation::Poll { interest, .. } => Outcome::Ready(interest),
                Operation::Receive { buffers, .. } => Outcome::Received {
                    buffers,
                    result: Ok(0),
                },
                Operation::Send { .. } => Outcome::Sent(Err(ErrorKind::BrokenPipe.into())),
                Operation::Shutdown { .. } => Outcome::ShutDown,
                other => panic!("{other:?}"),
            });
        }
        assert!(self.caller.is_finished());
        assert_eq!((self.said(), self.caller.poll_timeout()), (vec![], None));
        let budget = (self.budget.free(), self.budget.waiting());
        assert_eq!((budget, self.pool.lent()), ((BUDGET_BYTES, 0), 0));
    }
}

/// An answer as it comes, and as it is heard.
fn answer(correlation: i32, bytes: usize) -> (Vec<u8>, Said) {
    let mut frame = correlation.to_be_bytes().to_vec();
    frame.extend((0..bytes).map(|at| (at * 31 + at / 251) as u8));
    let mut framed = (frame.len() as i32).to_be_bytes().to_vec();
    framed.extend_from_slice(&frame);
    (framed, Said::Answer(correlation, frame))
}

#[test]
fn what_is_asked_before_the_connection_stands_leaves_when_it_does() {
    let mut shard = Shard::new();
    shard.ask(1);
    shard.open();
    shard.ask(2);
    assert_eq!(shard.operations.len(), 1, "it waits for the connection");
    shard.connect();
    assert_eq!(shard.said(), [Said::Connected]);
    assert_eq!(shard.sent(), b"ask 1ask 2");
    assert_eq!(shard.caller.requests_waiting(), 2);
}

#[test]
fn a_short_send_goes_on_where_it_stopped() {
    let mut shard = Shard::standing();
    shard.ask(1);
    shard.take(|it| matches!(it, Operation::Send { .. }));
    shard.complete(Outcome::Sent(Ok(3)));
    shard.writable();
    assert_eq!(shard.sent(), b" 1");
}

#[test]
fn two_answers_in_one_receive_are_heard_in_their_order() {
    let mut shard = Shard::standing();
    shard.ask_and_send(5);
    shard.ask_and_send(3);
    let ((first, first_said), (second, second_said)) = (answer(5, 100), answer(3, 0));
    shard.deliver(&[first, second].concat());
    assert_eq!(shard.said(), [first_said, second_said]);
    assert_eq!(shard.caller.requests_waiting(), 0);
    shard.with(|caller, context| caller.close(context));
    shard.check_ended("closed by this broker");
}

#[test]
fn an_answer_that_comes_byte_by_byte_is_whole_and_pins_no_piece() {
    let mut shard = Shard::standing();
    shard.ask_and_send(1);
    let (bytes, said) = answer(1, 300);
    for byte in &bytes {
        assert!(shard.heard.is_empty());
        shard.deliver(&[*byte]);
    }
    assert_eq!(shard.said(), [said]);
    assert_eq!(shard.pool.pieces_made(), 1);
}

#[test]
fn a_large_answer_lies_in_the_pieces_that_received_it() {
    let mut shard = Shard::standing();
    shard.ask_and_send(1);
    let (bytes, said) = answer(1, 10 * PIECE_BYTES);
    shard.deliver(&bytes);
    let [(_, Heard::Answer { frame, .. })] = &shard.heard[..] else {
        panic!("{:?}", shard.heard);
    };
    // Copied, it would be of one part, or of one for each receive.
    assert!(frame.chunk_count() >= 10, "{frame:?}");
    assert_eq!(shard.budget.free(), BUDGET_BYTES - frame.len());
    assert_eq!(shard.said(), [said]);
    assert_eq!(shard.budget.free(), BUDGET_BYTES);
}

#[test]
fn the_record_sets_of_a_fetch_are_cut_out_of_the_answer() {
    let records = vec![9; 3 * PIECE_BYTES];
    let response = FetchResponse {
        responses: Few::from_iter([FetchTopicResponse {
            partitions: Few::from_iter([FetchPartitionResponse {
                records: Records::from(&records[..]),
                ..Default::default()
            }]),
            ..Default::default()
        }]),
        ..Default::default()
    };
    let mut shard = Shard::standing();
    shard.ask_and_send(1);
    shard.deliver(&encode_response(12, 1, &response).unwrap().bytes);
    let Some((_, Heard::Answer { mut frame, .. })) = shard.heard.pop() else {
        panic!("no answer");
    };
    let place = {
        let decoded = decode_response::<FetchResponse>(frame.chunks(), 12);
        let (correlation, response) = decoded.unwrap();
        assert_eq!(correlation, 1);
        response.responses[0].partitions[0].records.clone()
    };
    let Records::Range { start, length } = place else {
        panic!("{place:?}");
    };
    frame.keep(start, length);
    assert_eq!(frame.to_vec(), vec![9; 3 * PIECE_BYTES]);
}

#[test]
fn an_answer_that_finds_no_budget_waits_and_its_time_stands_still() {
    let mut shard = Shard::standing();
    let taken = shard.budget.reserve(1, BUDGET_BYTES).unwrap();
    shard.ask_and_send(1);
    shard.ask_and_send(2);
    let ((short, short_said), (long, long_said)) = (answer(1, 100), answer(2, 50_000));
    shard.deliver(&[short, long].concat());
    assert_eq!(shard.said(), [short_said], "it needs no room");
    assert!(shard.operations.is_empty(), "the peer is not read");
    shard.pass(10 * SETTINGS.request_timeout_us);
    shard.budget.release(taken);
    assert_eq!(shard.budget.next_admitted(), Some(ID));
    shard.with(|caller, context| caller.handle_admitted(context));
    assert_eq!(shard.said(), [long_said]);
    shard.with(|caller, context| caller.close(context));
    shard.check_ended("closed by this broker");
}

#[test]
fn a_refused_connection_is_told_and_finished() {
    let mut shard = Shard::new();
    shard.open();
    shard.writable();
    shard.receive(Err(ErrorKind::ConnectionRefused));
    shard.check_ended("no connection came about");
}

#[test]
fn without_a_socket_it_ends_at_once() {
    let mut shard = Shard::new();
    shard.take(|it| matches!(it, Operation::Connect { .. }));
    let none = Err(ErrorKind::AddrNotAvailable.into());
    shard.complete(Outcome::Connecting(none));
    shard.check_ended("no connection came about");
}

#[test]
fn a_connection_that_does_not_come_about_is_given_up() {
    let mut shard = Shard::new();
    shard.open();
    shard.pass(SETTINGS.connect_us - 1);
    assert_eq!(shard.said(), []);
    shard.pass(1);
    shard.check_ended("timed out");
}

#[test]
fn a_socket_that_comes_after_the_end_is_closed() {
    let mut shard = Shard::new();
    shard.with(|caller, context| caller.close(context));
    assert!(!shard.caller.is_finished());
    shard.open();
    assert_eq!(shard.closed.0.load(Ordering::Relaxed), 1);
    shard.check_ended("closed by this broker");
}

#[test]
fn a_late_answer_ends_the_connection() {
    let mut shard = Shard::standing();
    assert_eq!(shard.caller.poll_timeout(), None, "nothing is asked");
    shard.ask_and_send(1);
    shard.pass(SETTINGS.request_timeout_us / 2);
    shard.ask_and_send(2);
    let (bytes, said) = answer(1, 10);
    shard.deliver(&bytes);
    assert_eq!(shard.said(), [said]);
    shard.pass(SETTINGS.request_timeout_us / 2);
    assert_eq!(shard.said(), [], "the second one has time");
    shard.pass(SETTINGS.request_timeout_us / 2);
    shard.check_ended("did not answer in time");
}

#[test]
fn a_peer_that_closes_in_the_middle_of_an_answer_ends_it() {
    for bytes in [2, 10, 40_000] {
        let mut shard = Shard::standing();
        shard.ask_and_send(1);
        let (answer, _) = answer(1, 50_000);
        shard.deliver(&answer[..bytes]);
        assert_eq!(shard.said(), []);
        shard.take(|it| matches!(it, Operation::Poll { .. }));
        shard.complete(Outcome::Ready(Interest::Readable));
        shard.receive(Ok(&[]));
        shard.check_ended("closed by the peer");
    }
}

#[test]
fn a_connection_that_breaks_ends_it_whoever_notices() {
    let mut shard = Shard::standing();
    shard.ask(1);
    shard.take(|it| matches!(it, Operation::Send { .. }));
    shard.complete(Outcome::Sent(Err(ErrorKind::BrokenPipe.into())));
    shard.check_ended("broke");
    let mut shard = Shard::standing();
    shard.take(|it| matches!(it, Operation::Poll { .. }));
    shard.complete(Outcome::Ready(Interest::Readable));
    shard.receive(Err(ErrorKind::ConnectionReset));
    shard.check_ended("broke");
}

#[test]
fn lengths_that_no_answer_has_end_it() {
    let max = SETTINGS.response_bytes_max as i32;
    for length in [0, -1, i32::MIN, i32::MAX, max + 1] {
        let mut shard = Shard::standing();
        shard.ask_and_send(1);
        shard.deliver(&length.to_be_bytes());
        shard.check_ended(&format!("an answer of {length} bytes"));
    }
}

#[test]
fn an_answer_to_another_request_ends_it() {
    let mut shard = Shard::standing();
    shard.ask_and_send(1);
    shard.ask_and_send(2);
    shard.deliver(&answer(2, 50_000).0);
    shard.check_ended("answered request 2 where 1 was due");
    let mut shard = Shard::standing();
    shard.ask_and_send(1);
    shard.deliver(&[0, 0, 0, 2, 0, 0]);
    shard.check_ended("answered request none where 1 was due");
}

#[test]
fn bytes_that_nobody_asked_for_end_it() {
    let mut shard = Shard::standing();
    shard.deliver(b"\0");
    shard.check_ended("not asked for");
    let mut shard = Shard::standing();
    shard.ask_and_send(1);
    let (bytes, said) = answer(1, 10);
    shard.deliver(&[&bytes[..], b"\0"].concat());
    assert_eq!(shard.heard.len(), 2);
    shard.heard.truncate(1);
    assert_eq!(shard.said(), [said]);
    shard.check_gone();
}
