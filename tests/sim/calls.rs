//! Connections that a broker makes, on the simulated network: to a broker, to an actor, and to where nobody is.
//!
//! Shard 0 answers, each other shard asks one address, and again on a new connection when one has ended. An answer
//! is made of its question, so that every byte can be checked.

use crate::disk::Crash;
use crate::network::{Link, Told};
use crate::random::Random;
use crate::stepwise::{Outbox, Stepwise};
use crate::trace::{Detail, Trace};
use crate::weather::Weather;
use crate::world::{Actor, BROKER, Event, ONLY, Stage, World};
use bytes::Bytes;
use millstream::io::{Completion, Disk, Operation, Outcome, Socket, Task, Token};
use millstream::metrics::Requests;
use millstream::net::{
    Budget, Caller, CallerContext, CallerSettings, ColdMode, Connection, ConnectionContext,
    ConnectionSettings, Hangup, Heard, Pool, Reply,
};
use millstream::types::Now;
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;

/// An actor's address.
const PEER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 0, 2)), 9092);
/// Nobody's.
const NOBODY: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 0, 3)), 9092);

/// Bytes of answers that a shard may hold: no other large one beside the longest.
const BUDGET_BYTES: usize = 70_000;
const ANSWER_BYTES: [usize; 5] = [0, 10, 300, 20_000, 60_000];
const QUESTIONS_AT_ONCE: usize = 4;
const PAUSE_US: u64 = 2_000;

#[derive(Debug)]
struct NoTask;

impl Task for NoTask {
    type Outcome = ();
    fn run(self, _: &dyn Disk) {}
}

/// A question: its size, its number and how long the answer shall be.
fn question(number: i32) -> Vec<u8> {
    let wanted = ANSWER_BYTES[number as usize % ANSWER_BYTES.len()] as u32;
    let mut frame = 8i32.to_be_bytes().to_vec();
    frame.extend(number.to_be_bytes());
    frame.extend(wanted.to_be_bytes());
    frame
}

/// The answer to a question that comes without its size.
fn answer(question: &[u8]) -> Vec<u8> {
    let (number, wanted) = question.split_first_chunk::<4>().expect("a number");
    let wanted = u32::from_be_bytes(wanted.try_into().expect("a length"));
    let seed = u32::from_be_bytes(*number);
    let mut frame = (4 + wanted).to_be_bytes().to_vec();
    frame.extend(number);
    let period: Vec<u8> = (0..256)
        .map(|at| ((at * 31) ^ seed.wrapping_mul(7)) as u8)
        .collect();
    frame.extend(&period.repeat(wanted as usize / 256 + 1)[..wanted as usize]);
    frame
}

/// How the conversations went, by address.
#[derive(Default, Debug)]
struct Tally {
    connected: u64,
    answers: u64,
    refused: u64,
    ended: u64,
}

type Tallies = Rc<RefCell<BTreeMap<SocketAddr, Tally>>>;

struct Talker {
    listener: Option<Socket>,
    connections: BTreeMap<u64, Connection>,
    callers: BTreeMap<u64, Caller>,
    made: u64,
    asks: Option<Asks>,
    lent: Lent,
}

/// What a shard asks for.
struct Asks {
    address: SocketAddr,
    /// Its present caller.
    caller: Option<u64>,
    again_us: u64,
    numbers: i32,
    open: VecDeque<i32>,
    tallies: Tallies,
}

/// What a shard lends its connections.
struct Lent {
    pool: Pool,
    budget: Budget,
    answers: Budget,
    metrics: Requests,
    frames: Vec<millstream::net::Frame>,
    heard: Vec<(u64, Heard)>,
}

impl Lent {
    fn for_connections<'a>(
        &'a mut self,
        now: Now,
        out: &'a mut Outbox<Talker>,
    ) -> ConnectionContext<'a, NoTask> {
        ConnectionContext {
            now,
            came_us: now.monotonic_us,
            pool: &mut self.pool,
            budget: &mut self.budget,
            metrics: &mut self.metrics,
            operations: &mut out.operations,
            frames: &mut self.frames,
        }
    }

    fn for_callers<'a>(
        &'a mut self,
        now: Now,
        out: &'a mut Outbox<Talker>,
    ) -> CallerContext<'a, NoTask> {
        CallerContext {
            now,
            pool: &mut self.pool,
            budget: &mut self.answers,
            metrics: &mut self.metrics,
            operations: &mut out.operations,
            heard: &mut self.heard,
        }
    }
}

impl Talker {
    fn new(listener: Option<Socket>, asks: Option<(SocketAddr, Tallies)>) -> Talker {
        Talker {
            listener,
            connections: BTreeMap::new(),
            callers: BTreeMap::new(),
            made: 0,
            asks: asks.map(|(address, tallies)| Asks {
                address,
                caller: None,
                again_us: 0,
                numbers: 0,
                open: VecDeque::new(),
                tallies,
            }),
            lent: Lent {
                pool: Pool::new(64),
                budget: Budget::new(BUDGET_BYTES),
                answers: Budget::new(BUDGET_BYTES),
                metrics: Requests::default(),
                frames: Vec::new(),
                heard: Vec::new(),
            },
        }
    }

    fn accept(&self, out: &mut Outbox<Self>) {
        if let Some(listener) = self.listener.clone() {
            let operation = Operation::Accept { listener };
            out.operations.push((Token::Listener(0), operation));
        }
    }

    fn complete(&mut self, now: Now, completion: Completion<()>, out: &mut Outbox<Self>) {
        match (completion.token, completion.outcome) {
            (_, Outcome::Accepted(result)) => {
                self.accept(out);
                let Ok((socket, peer)) = result else { return };
                let settings = ConnectionSettings {
                    request_bytes_max: 100,
                    idle_us: None,
                    cold_mode: ColdMode::Read,
                };
                self.made += 1;
                let mut connection = Connection::new(self.made, socket, peer, settings, now);
                connection.start(&mut self.lent.for_connections(now, out));
                self.connections.insert(self.made, connection);
            }
            (Token::Connection(id), outcome) => {
                let connection = self.connections.get_mut(&id).expect("it is not finished");
                connection.handle(outcome, &mut self.lent.for_connections(now, out));
            }
            (Token::Caller(id), outcome) => {
                let caller = self.callers.get_mut(&id).expect("it is not finished");
                caller.handle(outcome, &mut self.lent.for_callers(now, out));
            }
            other => panic!("not asked for: {other:?}"),
        }
    }

    /// Answers, hears and asks until there is nothing left to do.
    fn go_on(&mut self, now: Now, out: &mut Outbox<Self>) {
        loop {
            self.answer_all(now, out);
            let heard = std::mem::take(&mut self.lent.heard);
            if heard.is_empty() {
                break;
            }
            for (id, heard) in heard {
                self.hear(now, id, heard, out);
            }
            while let Some(id) = self.lent.answers.next_admitted() {
                let caller = self.callers.get_mut(&id).expect("it lives");
                caller.handle_admitted(&mut self.lent.for_callers(now, out));
            }
        }
        self.connections.retain(|_, it| !it.is_finished());
        self.callers.retain(|_, it| !it.is_finished());
        self.call(now, out);
    }

    fn answer_all(&mut self, now: Now, out: &mut Outbox<Self>) {
        while !self.lent.frames.is_empty() {
            for frame in std::mem::take(&mut self.lent.frames) {
                let connection = self.connections.get_mut(&frame.connection);
                let connection = connection.expect("it is not finished");
                let reply = Reply::from(Bytes::from(answer(&frame.pieces.to_vec())));
                let context = &mut self.lent.for_connections(now, out);
                connection.reply(frame.slot, reply, now, context.metrics, context.budget);
                connection.proceed(context);
            }
        }
    }

    fn hear(&mut self, now: Now, id: u64, heard: Heard, out: &mut Outbox<Self>) {
        let asks = self.asks.as_mut().expect("only those who ask hear");
        assert_eq!(asks.caller, Some(id), "a caller speaks after its end");
        let mut tallies = asks.tallies.borrow_mut();
        let tally = tallies.entry(asks.address).or_default();
        match heard {
            Heard::Connected => tally.connected += 1,
            Heard::Answer {
                correlation,
                frame,
                reservation,
            } => {
                assert_eq!(asks.open.pop_front(), Some(correlation), "out of order");
                let expected = answer(&question(correlation)[4..]);
                assert!(frame.to_vec() == expected[4..], "answer {correlation}");
                self.lent.answers.release(reservation);
                tally.answers += 1;
            }
            Heard::Ended(why) => {
                match why {
                    Hangup::Unreachable(_) => tally.refused += 1,
                    Hangup::Broken(_) | Hangup::PeerClosed => tally.ended += 1,
                    other => panic!("{other}"),
                }
                asks.caller = None;
                asks.open.clear();
                asks.again_us = now.monotonic_us + PAUSE_US;
            }
        }
        drop(tallies);
        self.ask(now, out);
    }

    /// Sees to it that there is a caller, unless the last one has just ended.
    fn call(&mut self, now: Now, out: &mut Outbox<Self>) {
        let Some(asks) = &mut self.asks else { return };
        if asks.caller.is_some() || asks.again_us > now.monotonic_us {
            return;
        }
        let settings = CallerSettings {
            connect_us: 60_000_000,
            request_timeout_us: 60_000_000,
            response_bytes_max: 1_000_000,
        };
        self.made += 1;
        asks.caller = Some(self.made);
        let mut caller = Caller::new(self.made, asks.address, settings, now);
        caller.start(&mut self.lent.for_callers(now, out));
        self.callers.insert(self.made, caller);
        self.ask(now, out);
    }

    fn ask(&mut self, now: Now, out: &mut Outbox<Self>) {
        let Some(asks) = &mut self.asks else { return };
        let Some(id) = asks.caller else { return };
        while asks.open.len() < QUESTIONS_AT_ONCE {
            asks.numbers += 1;
            asks.open.push_back(asks.numbers);
            let question = question(asks.numbers);
            let (size, rest) = question.split_at(4);
            let parts = [size, rest].map(Bytes::copy_from_slice).into();
            let caller = self.callers.get_mut(&id).expect("it is not finished");
            caller.ask(parts, asks.numbers, &mut self.lent.for_callers(now, out));
        }
    }
}

impl Stepwise for Talker {
    type Task = NoTask;
    type Mail = ();

    fn start(&mut self, now: Now, out: &mut Outbox<Self>) {
        self.accept(out);
        self.go_on(now, out);
    }

    fn handle(&mut self, now: Now, event: Event<Self>, out: &mut Outbox<Self>) {
        match event {
            Event::Completion(completion) => self.complete(now, completion, out),
            Event::Timeout => {
                for caller in self.callers.values_mut() {
                    caller.handle_timeout(&mut self.lent.for_callers(now, out));
                }
                for connection in self.connections.values_mut() {
                    connection.handle_timeout(&mut self.lent.for_connections(now, out));
                }
            }
            Event::Mail(..) | Event::Stop => panic!("not asked for"),
        }
        self.go_on(now, out);
    }

    fn poll_timeout(&self) -> Option<u64> {
        let callers = self.callers.values().filter_map(Caller::poll_timeout);
        let connections = self.connections.values();
        let asks = self.asks.iter().filter(|asks| asks.caller.is_none());
        callers
            .chain(connections.filter_map(Connection::poll_timeout))
            .chain(asks.map(|asks| asks.again_us))
            .min()
    }

    fn is_stopped(&self) -> bool {
        false
    }
}

/// An actor that answers as shard 0 does.
#[derive(Default)]
struct Peer {
    input: BTreeMap<u64, Vec<u8>>,
}

impl Actor for Peer {
    fn told(&mut self, told: Told, stage: &mut Stage<'_>) {
        match told {
            Told::Called(Link(id)) => drop(self.input.insert(id, Vec::new())),
            Told::Received(link, bytes) => {
                let input = self.input.get_mut(&link.0).expect("it was called");
                input.extend(bytes);
                while input.len() >= 12 {
                    let question: Vec<u8> = input.drain(..12).collect();
                    stage.send(link, &answer(&question[4..]));
                }
            }
            Told::Ended(link, _) => drop(self.input.remove(&link.0)),
            other => panic!("it calls nobody: {other:?}"),
        }
    }

    fn timer(&mut self, _name: u64, stage: &mut Stage<'_>) {
        stage.serve(PEER);
    }
}

fn run(seed: u64, tallies: &Tallies) -> u64 {
    let mut random = Random::new(seed).fork("scenario");
    let weather = Weather::draw(&mut random, 1_000_000);
    let trace = Rc::new(RefCell::new(Trace::new(
        match std::env::var_os("SIM_TRACE") {
            Some(_) => Detail::Aloud,
            None => Detail::Text,
        },
    )));
    let shared = tallies.clone();
    let boot = move |mut listeners: Vec<Socket>| {
        let ask = |address| Talker::new(None, Some((address, shared.clone())));
        let answers = Talker::new(listeners.pop(), None);
        vec![answers, ask(BROKER), ask(PEER), ask(NOBODY)]
    };
    let mut world = World::<Talker>::new(
        seed,
        weather,
        trace.clone(),
        Box::new(move |_, listeners, _, _| Ok(boot(listeners))),
    );
    world.add_actor(Box::<Peer>::default(), 0);
    for _ in 0..2 {
        world.boot(ONLY, None).expect("it needs no disk");
        let until_us = world.now_us() + random.between(50_000, 500_000);
        world.run_until(until_us);
        world.crash(ONLY, Crash::Kill);
    }
    trace.borrow().hash()
}

#[test]
fn what_a_broker_asks_another_one_is_answered_whole_and_in_order() {
    let tallies = Tallies::default();
    for seed in 0..30 {
        run(seed, &tallies);
    }
    println!("{tallies:?}");
    let tallies = tallies.borrow();
    for address in [BROKER, PEER] {
        let tally = &tallies[&address];
        assert!(tally.connected > 30 && tally.answers > 1_000, "{tally:?}");
        assert!(tally.ended > 0, "no connection was cut: {tally:?}");
    }
    let nobody = &tallies[&NOBODY];
    assert!(nobody.refused > 100, "{nobody:?}");
    assert_eq!((nobody.connected, nobody.answers), (0, 0));
}

#[test]
fn calls_repeat_themselves_with_their_seed() {
    for seed in 0..3 {
        let first = run(seed, &Tallies::default());
        assert_eq!(first, run(seed, &Tallies::default()));
    }
}
