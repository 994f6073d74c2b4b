//! One producer and the records that are due for it.

use super::ClockOffset;
use super::lateness::Lateness;
use super::prebuilt::{Prebuilt, Sender};
use crate::payload::{Payloads, Stamp, key};
use crate::random::Random;
use crate::sample::Latencies;
use crate::schedule::Schedule;
use crate::settings::{Rate, Settings, StampPlace};
use millstream_client::NEVER;
use millstream_client::clock::{self, SECOND_NS, nanoseconds, wall_ms};
use millstream_client::partitioner::partition_for_key;
use millstream_client::producer::{Producer, RECORD_OVERHEAD_BYTES, Record};
use std::sync::Arc;

/// A producer that is behind appends this much before the thread serves its sockets again.
const TURN_BYTES: usize = 256 << 10;
/// What a prebuilt batch counts towards a turn, whatever its size: it is not copied.
const PREBUILT_TURN_BYTES: usize = 256;
/// The key and the framing of a record.
const OVERHEAD_BYTES: usize = 8 + RECORD_OVERHEAD_BYTES;

/// What all producers together send from `start_ns` on.
#[derive(Clone, Copy)]
pub(super) struct Load {
    pub(super) rate: Rate,
    pub(super) records: u64,
    pub(super) producers: usize,
    pub(super) start_ns: u64,
    pub(super) stop_ns: u64,
}

/// What the sources of a run share.
pub(super) struct Recipe {
    pub(super) run_id: u32,
    pub(super) clock: ClockOffset,
    pub(super) settings: Settings,
    pub(super) payloads: Arc<Payloads>,
    pub(super) prebuilt: Option<Arc<Prebuilt>>,
}

impl Recipe {
    /// How many records are due together.
    fn records_per_arrival(&self) -> u64 {
        self.prebuilt.as_ref().map_or(1, |it| it.records_per_batch)
    }
}

pub(super) struct Source {
    pub(super) producer: Producer,
    id: u32,
    pub(super) appended: u64,
    pub(super) is_connected: bool,
    /// Records that are due at or after this time are not sent.
    pub(super) stop_ns: u64,
    start_ns: u64,
    recipe: Arc<Recipe>,
    partitions: usize,
    /// `None` in a closed loop, where a record is due when the buffer has space for it.
    schedule: Option<Schedule>,
    /// The mean time between two arrivals.
    interval_ns: f64,
    lateness: Lateness,
    remaining: u64,
    uncommitted: u64,
    /// Where the next prebuilt batch goes, or the next record without a key.
    sticky_partition: usize,
    next_payload: usize,
    random: Random,
}

impl Source {
    pub(super) fn new(
        producer: Producer,
        id: u32,
        partitions: usize,
        recipe: Arc<Recipe>,
    ) -> Source {
        Source {
            producer,
            id,
            appended: 0,
            is_connected: false,
            stop_ns: 0,
            start_ns: 0,
            recipe,
            partitions,
            schedule: None,
            interval_ns: 0.0,
            lateness: Lateness::default(),
            remaining: 0,
            uncommitted: 0,
            sticky_partition: id as usize % partitions,
            next_payload: 0,
            random: Random::new(u64::from(id) + 1),
        }
    }

    /// Its number in the ledgers, which consumers can tell from what it sends.
    pub(super) fn origin(&self) -> u32 {
        match self.recipe.prebuilt {
            Some(_) => self.sender().origin(),
            None => self.id,
        }
    }

    fn sender(&self) -> Sender {
        let identity = self.producer.identity();
        identity.map_or(Sender::numbered(self.id), |(id, epoch)| Sender {
            id,
            epoch,
        })
    }

    pub(super) fn start(&mut self, load: Load) {
        (self.start_ns, self.stop_ns) = (load.start_ns, load.stop_ns);
        self.remaining = load.records.div_ceil(load.producers as u64);
        self.lateness = Lateness::default();
        self.schedule = load.rate.per_second().map(|records| {
            let total = records / self.recipe.records_per_arrival() as f64;
            let own = total / load.producers as f64;
            self.interval_ns = SECOND_NS as f64 / own;
            // Staggered, so that the producers' records interleave evenly.
            let offset_ns = (f64::from(self.id) * SECOND_NS as f64 / total) as u64;
            Schedule::new(
                self.recipe.settings.arrivals,
                own,
                load.start_ns + offset_ns,
                self.random.next_u64(),
            )
        });
    }

    /// Gives up the overdue records, and returns about how many they are.
    pub(super) fn abandon(&mut self, now_ns: u64) -> u64 {
        let overdue_ns = self
            .next_due(now_ns)
            .map_or(0, |due_ns| self.stop_ns.min(now_ns).saturating_sub(due_ns));
        self.remaining = 0;
        let arrivals = (overdue_ns as f64 / self.interval_ns.max(1.0)).ceil() as u64;
        arrivals.saturating_mul(self.recipe.records_per_arrival())
    }

    pub(super) fn next_due(&self, now_ns: u64) -> Option<u64> {
        let due_ns = self
            .schedule
            .as_ref()
            .map_or(now_ns.max(self.start_ns), Schedule::next_ns);
        (due_ns < self.stop_ns && self.remaining > 0).then_some(due_ns)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.producer.is_idle() && self.uncommitted == 0
    }

    /// Begins a turn. A closed loop has no due times, so it records no delay.
    pub(super) fn append_due(&mut self, now_ns: u64, latencies: &mut Latencies) {
        self.lateness.begin_turn(now_ns, self.next_due(now_ns));
        let timestamp_ms = wall_ms();
        let transaction_records = self.recipe.settings.transaction_records;
        let mut bytes = 0;
        while bytes < TURN_BYTES
            && self.producer.may_append()
            && Some(self.uncommitted) != transaction_records
            && let Some(due_ns) = self.next_due(now_ns).filter(|due_ns| *due_ns <= now_ns)
        {
            if let Some(schedule) = &mut self.schedule {
                schedule.take(now_ns);
                self.lateness.take_up(now_ns, due_ns, latencies);
            }
            bytes += match self.recipe.prebuilt {
                Some(_) => self.append_batch(due_ns),
                None => self.append(due_ns, timestamp_ms),
            };
            self.uncommitted += u64::from(transaction_records.is_some());
        }
        self.lateness.flush(latencies);
        if self.uncommitted > 0
            && (Some(self.uncommitted) == transaction_records || self.next_due(now_ns).is_none())
        {
            self.uncommitted = 0;
            self.producer.commit(now_ns);
        }
    }

    /// Ends a turn after the producer has been polled, and returns the time of the next. `send_ns` is the producer's
    /// own deadline.
    pub(super) fn end_turn(&mut self, now_ns: u64, send_ns: u64) -> u64 {
        let deadline_ns = self.deadline(now_ns).min(send_ns);
        let blocked_ns = (!self.producer.may_append()).then(clock::now_ns);
        self.lateness
            .end_turn(now_ns, self.next_due(now_ns), deadline_ns, blocked_ns);
        deadline_ns
    }

    /// The latest time to append the next records without delaying a request. Records that would only linger need
    /// no wake-up of their own, because linger counts from the due time.
    fn deadline(&self, now_ns: u64) -> u64 {
        let Some(due_ns) = self.next_due(now_ns).filter(|_| self.producer.may_append()) else {
            return NEVER;
        };
        let Recipe {
            settings, payloads, ..
        } = &*self.recipe;
        if due_ns <= now_ns || settings.linger.is_zero() {
            return due_ns.max(now_ns);
        }
        let record_bytes = payloads.max_bytes + payloads.stamp_header_bytes() + OVERHEAD_BYTES;
        let fitting = (self.producer.headroom() / record_bytes) as u64;
        let before_commit = settings
            .transaction_records
            .map_or(u64::MAX, |records| records - self.uncommitted - 1);
        due_ns
            + nanoseconds(settings.linger)
                .min((fitting.min(before_commit) as f64 * self.interval_ns) as u64)
    }

    fn append_batch(&mut self, due_ns: u64) -> usize {
        let recipe = &*self.recipe;
        let prebuilt = recipe.prebuilt.as_ref().expect("the run is prebuilt");
        let partition = self.sticky_partition;
        self.sticky_partition = (partition + 1) % self.partitions;
        let mut batch = prebuilt.batch(
            self.next_payload,
            self.sender(),
            (partition, self.producer.appended(partition)),
            recipe.clock.to_coordinator(due_ns),
        );
        batch.created_ns = due_ns;
        self.producer.append_prebuilt(partition, batch);
        self.next_payload = self.next_payload.wrapping_add(1);
        self.appended += prebuilt.records_per_batch;
        self.remaining = self.remaining.saturating_sub(prebuilt.records_per_batch);
        PREBUILT_TURN_BYTES
    }

    fn append(&mut self, due_ns: u64, timestamp_ms: i64) -> usize {
        let Recipe {
            run_id,
            clock,
            settings,
            payloads,
            ..
        } = &*self.recipe;
        let payload = &payloads.values[self.next_payload][..];
        self.next_payload = (self.next_payload + 1) % payloads.values.len();
        let size = payload.len() + payloads.stamp_header_bytes();
        let key = key(settings, self.appended, &mut self.random);
        let key = key.as_ref().map(|key| &key[..]);
        let partition = match key {
            Some(key) => partition_for_key(key, self.partitions),
            None => {
                if !self.producer.fits_open_batch(self.sticky_partition, size) {
                    self.sticky_partition = (self.sticky_partition + 1) % self.partitions;
                }
                self.sticky_partition
            }
        };
        let stamp = Stamp {
            run: *run_id,
            producer: self.id,
            sequence: self.producer.appended(partition),
            due_ns: clock.to_coordinator(due_ns),
        }
        .encode();
        let stamp = stamp.as_flattened();
        let prefix = match payloads.stamp {
            Some(StampPlace::Value) => stamp,
            _ => &[],
        };
        let header =
            (payloads.stamp == Some(StampPlace::Header)).then_some((Stamp::HEADER, Some(stamp)));
        let record = Record {
            created_ns: due_ns,
            timestamp_ms,
            key,
            value: &[prefix, &payload[prefix.len()..]],
        };
        self.producer
            .append_with_headers(partition, &record, header.as_slice());
        self.appended += 1;
        self.remaining -= 1;
        size + OVERHEAD_BYTES
    }
}
