//! The object store that all brokers of a cluster share, and the client that plays its weather.

use crate::network::Told;
use crate::random::Random;
use crate::several::faults::{CALM_US, SECOND_US};
use crate::several::ledger::{Ledger, Phase};
use crate::tasks;
use crate::world::{Actor, Stage};
use millstream_remote::{Error, ErrorKind, MemoryStore, ObjectStore, Page, Result};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt;
use std::io::{Read, Write};
use std::ops::Range;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard};

const TICK_US: u64 = 50_000;
/// A write that has timed out takes effect within so many ticks.
const LATE_TICKS_MAX: u64 = 20;
/// The longest wait of a call, in stalls of 50 ms.
const STALLS_MAX: u64 = 40;

/// See the module.
pub struct Bucket {
    /// What it holds. The checks read it without faults.
    pub objects: Arc<MemoryStore>,
    state: Mutex<State>,
}

struct State {
    random: Random,
    /// One call in so many is slow, and one in so many fails; 0 for none.
    slow_one_in: u64,
    failure_one_in: u64,
    is_down: bool,
    is_reliable: bool,
    /// Writes that have timed out: ticks left, key, and the object unless it is deleted.
    late: Vec<(u64, String, Option<Vec<u8>>)>,
    events: Vec<&'static str>,
}

/// What becomes of a call.
#[derive(Clone, Copy, PartialEq)]
enum Fate {
    Success,
    Failure,
    /// It fails for its caller, and takes effect all the same, at once or later.
    Timeout,
}

impl Bucket {
    /// An empty bucket, with the reliability of that seed.
    pub fn new(seed: u64) -> Bucket {
        let mut random = Random::new(seed).fork("bucket");
        let state = State {
            slow_one_in: *random.pick(&[0, 10, 40]),
            failure_one_in: *random.pick(&[0, 10, 30, 100]),
            is_down: false,
            is_reliable: false,
            late: Vec::new(),
            events: Vec::new(),
            random,
        };
        Bucket {
            objects: Arc::default(),
            state: Mutex::new(state),
        }
    }

    /// From now on it is neither slow nor down, and no call fails.
    pub fn make_reliable(&self) {
        self.state().is_reliable = true;
    }

    /// The keys of all objects.
    pub fn keys(&self) -> BTreeSet<String> {
        let (mut keys, mut next) = (BTreeSet::new(), None);
        loop {
            let page = self.objects.list("", next.as_deref());
            let page = page.expect("memory does not fail");
            keys.extend(page.objects.into_iter().map(|object| object.key));
            next = page.next;
            if next.is_none() {
                return keys;
            }
        }
    }

    /// Whether a write has yet to take effect.
    pub fn has_late_writes(&self) -> bool {
        !self.state().late.is_empty()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("nobody panics with it")
    }

    /// Suspends the calling task for as long as the call takes.
    fn wait(&self, kind: &'static str) -> Fate {
        let stalls = {
            let state = &mut *self.state();
            let is_slow = state
                .random
                .one_in(if state.is_down { 2 } else { state.slow_one_in });
            if is_slow {
                state.random.magnitude(1, STALLS_MAX)
            } else {
                0
            }
        };
        tasks::suspend(false);
        (0..stalls).for_each(|_| tasks::suspend(true));
        let state = &mut *self.state();
        let (fate, event) = match state.is_down || state.random.one_in(state.failure_one_in) {
            false => (Fate::Success, kind),
            true if state.random.one_in(2) => (Fate::Failure, "store failures"),
            true => (Fate::Timeout, "store timeouts"),
        };
        state.events.push(event);
        fate
    }

    fn write(&self, kind: &'static str, key: &str, object: Option<Vec<u8>>) -> Result<()> {
        match self.wait(kind) {
            Fate::Success => {
                self.apply(key, object);
                tasks::suspend(false);
                return Ok(());
            }
            Fate::Failure => {}
            Fate::Timeout => {
                let state = &mut *self.state();
                state
                    .late
                    .push((state.random.below(LATE_TICKS_MAX), key.to_owned(), object));
            }
        }
        Err(unavailable(key))
    }

    fn apply(&self, key: &str, object: Option<Vec<u8>>) {
        let applied = match object {
            Some(bytes) => self.objects.put(key, bytes.len() as u64, &mut &bytes[..]),
            None => self.objects.delete(key),
        };
        applied.expect("memory does not fail");
    }
}

fn unavailable(key: &str) -> Error {
    Error::new(
        ErrorKind::Retriable,
        format!("{key}: the store is unavailable"),
    )
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Bucket")
    }
}

impl ObjectStore for Bucket {
    fn put(&self, key: &str, size: u64, source: &mut dyn Read) -> Result<()> {
        let mut bytes = vec![0; size as usize];
        source.read_exact(&mut bytes).map_err(Error::local)?;
        self.write("objects written", key, Some(bytes))
    }

    fn get(&self, key: &str, range: Option<Range<u64>>, sink: &mut dyn Write) -> Result<u64> {
        let fate = self.wait("objects read");
        if fate == Fate::Failure {
            return Err(unavailable(key));
        }
        let mut bytes = Vec::new();
        let count = self.objects.get(key, range, &mut bytes)?;
        if fate == Fate::Timeout {
            sink.write_all(&bytes[..bytes.len() / 2])
                .map_err(Error::local)?;
            return Err(unavailable(key));
        }
        sink.write_all(&bytes).map_err(Error::local)?;
        Ok(count)
    }

    fn delete(&self, key: &str) -> Result<()> {
        self.write("objects deleted", key, None)
    }

    fn list(&self, prefix: &str, page: Option<&str>) -> Result<Page> {
        match self.wait("listings") {
            Fate::Success => self.objects.list(prefix, page),
            _ => Err(unavailable(prefix)),
        }
    }
}

/// Begins and ends the outages of a bucket, and completes its late writes.
pub struct StoreWeather {
    bucket: Arc<Bucket>,
    /// In microseconds of the world's clock.
    outages: Vec<Range<u64>>,
    ledger: Rc<RefCell<Ledger>>,
}

impl StoreWeather {
    /// Up to two outages within the time of faults.
    pub fn new(bucket: Arc<Bucket>, duration_us: u64, ledger: Rc<RefCell<Ledger>>) -> StoreWeather {
        let random = &mut bucket.state().random.fork("outages");
        let outages = (0..random.below(3)).map(|_| {
            let from_us = random.between(CALM_US, duration_us);
            from_us..from_us + random.between(SECOND_US / 2, 6 * SECOND_US)
        });
        StoreWeather {
            outages: outages.collect(),
            bucket,
            ledger,
        }
    }
}

impl Actor for StoreWeather {
    fn told(&mut self, _: Told, _: &mut Stage<'_>) {}

    fn timer(&mut self, _name: u64, stage: &mut Stage<'_>) {
        let (state, ledger) = (&mut *self.bucket.state(), &mut *self.ledger.borrow_mut());
        ledger.now_ms = stage.wall_ms();
        if state.is_reliable || ledger.phase == Phase::Finishing {
            (state.slow_one_in, state.failure_one_in) = (0, 0);
            self.outages.clear();
        }
        let is_down = self
            .outages
            .iter()
            .any(|outage| outage.contains(&stage.now_us));
        if std::mem::replace(&mut state.is_down, is_down) != is_down {
            stage.note(format_args!(
                "the store is {}",
                if is_down { "down" } else { "up" }
            ));
            ledger.counts.add("store outages", is_down.into());
        }
        for (_, key, object) in state.late.extract_if(.., |(ticks, ..)| *ticks == 0) {
            stage.note(format_args!("a late write of {key} takes effect"));
            self.bucket.apply(&key, object);
            ledger.counts.add("late store writes", 1);
        }
        state.late.iter_mut().for_each(|(ticks, ..)| *ticks -= 1);
        state
            .events
            .drain(..)
            .for_each(|event| ledger.counts.add(event, 1));
        stage.after(TICK_US, 0);
    }
}
