//! The vocabulary: every id and quantity of Kafka's model as a type of its own, so that an offset is
//! never taken for an epoch. Plain data, no behaviour beyond naming.

use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use base64::{Engine, alphabet};
use std::fmt;
use std::ops::AddAssign;

/// A record's position in its partition, counted from 0.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Offset(pub i64);

impl Offset {
    /// What Kafka writes where no offset is known.
    pub const UNKNOWN: Offset = Offset(-1);

    /// No log goes on beyond this one: bytes that say otherwise are damaged. What is left above it is
    /// room to count in.
    pub const MAX: Offset = Offset(i64::MAX - (1 << 32));

    /// The offset `records` further on. Damaged bytes may say any number, so it stops at the ends of an
    /// i64.
    #[inline]
    pub const fn plus(self, records: i64) -> Offset {
        // A branch that is never taken costs less than saturating arithmetic.
        match self.0.checked_add(records) {
            Some(sum) => Offset(sum),
            None => Offset::saturated(records),
        }
    }

    #[cold]
    #[inline(never)]
    const fn saturated(records: i64) -> Offset {
        Offset(if records < 0 { i64::MIN } else { i64::MAX })
    }
}

/// A term of leadership of a partition (KIP-101). -1 means unknown.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaderEpoch(pub i32);

impl LeaderEpoch {
    /// The epoch that clients send and receive when they know none.
    pub const UNKNOWN: LeaderEpoch = LeaderEpoch(-1);
}

/// A broker or controller, `node.id`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub i32);

/// The index of a partition within its topic.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionIndex(pub i32);

/// The id of an idempotent or transactional producer (KIP-98). -1 means none.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProducerId(pub i64);

impl ProducerId {
    /// A producer without idempotence.
    pub const NONE: ProducerId = ProducerId(-1);
}

/// The epoch of a producer id: a higher one fences the lower ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProducerEpoch(pub i16);

/// One of the broker's shards: a thread, a ring, a set of partitions.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShardId(pub u16);

/// Milliseconds since the Unix epoch, as records carry them. -1 means none.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(pub i64);

impl Timestamp {
    /// What Kafka writes where no timestamp is known.
    pub const NONE: Timestamp = Timestamp(-1);
}

macro_rules! show_as_number {
    ($($name:ident),*) => {$(
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({})"), self.0)
            }
        }
    )*};
}
show_as_number!(
    Offset,
    LeaderEpoch,
    NodeId,
    PartitionIndex,
    ProducerId,
    ProducerEpoch,
    ShardId,
    Timestamp
);

/// A 128-bit id as Kafka makes them: topics, directories, clusters, incarnations. Its text form is
/// URL-safe base64 without padding, 22 characters.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Uuid(pub [u8; 16]);

/// The id of a topic (KIP-516), which a topic recreated under the same name does not inherit.
pub type TopicId = Uuid;

/// Like Java's decoder, it ignores the four spare bits of the last character.
const BASE64URL: GeneralPurpose = GeneralPurpose::new(
    &alphabet::URL_SAFE,
    NO_PAD.with_decode_allow_trailing_bits(true),
);

impl Uuid {
    /// All bits zero: "no id" in the protocol.
    pub const ZERO: Uuid = Uuid([0; 16]);
    /// The id of `__cluster_metadata` (KIP-595).
    pub const METADATA_TOPIC: Uuid = Uuid([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);

    /// Whether this is the "no id" of the protocol.
    pub fn is_zero(self) -> bool {
        self == Self::ZERO
    }

    /// Makes a random (version 4) id from 16 random bytes, never one whose text starts with a dash
    /// (Kafka's `Uuid.randomUuid` avoids those: tools take them for options).
    pub fn from_random(mut random: [u8; 16]) -> Uuid {
        random[6] = random[6] & 0x0f | 0x40;
        random[8] = random[8] & 0x3f | 0x80;
        if random[0] >> 2 == 62 {
            random[0] &= 0x7f;
        }
        Uuid(random)
    }

    /// Reads the 22-character text form; `None` if it is not one.
    pub fn parse(text: &str) -> Option<Uuid> {
        let mut bytes = [0; 16];
        let length = BASE64URL.decode_slice(text.trim_end_matches('='), &mut bytes);
        (length == Ok(bytes.len())).then_some(Uuid(bytes))
    }
}

impl fmt::Display for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&BASE64URL.encode(self.0))
    }
}

impl fmt::Debug for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Uuid({self})")
    }
}

/// Has memory brought into the processor's caches while the caller goes on: where it begins, and how many
/// bytes. A hint, which reads nothing, so any address will do.
pub type Prefetch = fn(*const (), usize);

/// A partition by its topic's id: the key of everything a shard owns.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct PartitionId {
    /// The topic.
    pub topic: TopicId,
    /// The partition within it.
    pub index: PartitionIndex,
}

#[doc(hidden)]
impl PartitionId {
    /// From the index in a message or a record.
    #[inline]
    pub fn new(topic: TopicId, index: i32) -> Self {
        let index = PartitionIndex(index);
        PartitionId { topic, index }
    }
}

/// Both clocks at one moment. Code that decides by time is handed one; only `sys` and the simulation make
/// them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Now {
    /// Microseconds on a clock that never goes back, from an arbitrary start: timers, latencies.
    pub monotonic_us: u64,
    /// The calendar's time: record timestamps, retention.
    pub wall: Timestamp,
}

/// Where an answer goes: to a ticket at a desk of a shard.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ReturnTo {
    /// The asking shard.
    pub shard: ShardId,
    /// Which part of it has asked.
    pub desk: Desk,
    /// That part's own number for the question.
    pub ticket: u64,
}

/// The parts of a shard that ask.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Desk {
    /// The requests of clients.
    Requests,
    /// The console.
    Console,
    /// The owner of the metadata log, which hands new images out.
    Metadata,
    /// The conversation with controllers and brokers elsewhere.
    Cluster,
    /// Transaction markers and verifications for partition leaders on this broker.
    Leaders,
}

impl Desk {
    /// Where answers go that need no ticket: this desk waits for them one after the other.
    pub const fn of(self, shard: ShardId) -> ReturnTo {
        ReturnTo {
            shard,
            desk: self,
            ticket: 0,
        }
    }
}

impl ReturnTo {
    /// To a client's request.
    pub const fn request(shard: ShardId, ticket: u64) -> ReturnTo {
        ReturnTo {
            shard,
            desk: Desk::Requests,
            ticket,
        }
    }
}

/// A list that mostly has one element, which then needs no memory of its own: most requests are about
/// one partition.
pub type Few<T> = smallvec::SmallVec<[T; 1]>;

/// What is under way, by numbers that are given one after the other to what comes and goes. A number is a place
/// and how often that was given before, so one that is no longer good finds nothing.
pub struct Places<T> {
    places: Vec<Place<T>>,
    free: Vec<u32>,
}

struct Place<T> {
    generation: u32,
    tenant: Option<T>,
}

impl<T> Default for Places<T> {
    fn default() -> Places<T> {
        Places {
            places: Vec::new(),
            free: Vec::new(),
        }
    }
}

impl<T> Places<T> {
    /// A number that is good until [`Places::close`], with nothing under it.
    pub fn open(&mut self) -> u64 {
        let at = self.free.pop().unwrap_or_else(|| {
            self.places.push(Place {
                generation: 0,
                tenant: None,
            });
            (self.places.len() - 1) as u32
        });
        u64::from(self.places[at as usize].generation) << 32 | u64::from(at)
    }

    /// Puts something under a number that is good and has nothing.
    pub fn put(&mut self, number: u64, tenant: T) {
        let place = self.place(number).expect("the number is good");
        debug_assert!(place.tenant.is_none());
        place.tenant = Some(tenant);
    }

    /// Takes out what is under a number, which stays good.
    pub fn take(&mut self, number: u64) -> Option<T> {
        self.place(number)?.tenant.take()
    }

    /// What is under a number, to read it.
    #[doc(hidden)]
    pub fn get(&self, number: u64) -> Option<&T> {
        let place = self.places.get(number as u32 as usize)?;
        let is_good = u64::from(place.generation) == number >> 32;
        place.tenant.as_ref().filter(|_| is_good)
    }

    /// What is under a number.
    pub fn get_mut(&mut self, number: u64) -> Option<&mut T> {
        self.place(number)?.tenant.as_mut()
    }

    /// Gives a good number back.
    pub fn close(&mut self, number: u64) {
        let place = self.place(number).expect("the number is good");
        place.tenant = None;
        place.generation = place.generation.wrapping_add(1);
        self.free.push(number as u32);
    }

    /// A number for this.
    pub fn insert(&mut self, tenant: T) -> u64 {
        let number = self.open();
        self.places[number as u32 as usize].tenant = Some(tenant);
        number
    }

    /// Takes out what is under a number and gives the number back.
    pub fn remove(&mut self, number: u64) -> Option<T> {
        let tenant = self.take(number)?;
        self.close(number);
        Some(tenant)
    }

    /// How many numbers are good.
    pub fn len(&self) -> usize {
        self.places.len() - self.free.len()
    }

    /// Whether none is.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// What is there, and under which number.
    pub fn iter(&self) -> impl Iterator<Item = (u64, &T)> {
        self.places.iter().zip(0..).filter_map(|(place, at)| {
            let tenant = place.tenant.as_ref()?;
            Some((u64::from(place.generation) << 32 | at, tenant))
        })
    }

    fn place(&mut self, number: u64) -> Option<&mut Place<T>> {
        let place = self.places.get_mut(number as u32 as usize)?;
        (u64::from(place.generation) == number >> 32).then_some(place)
    }
}

/// Other in-sync sets that leaders here have asked the controller for.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct InSyncChanges {
    /// Smaller ones.
    pub shrinks: u64,
    /// Larger ones.
    pub expands: u64,
    /// Those that were refused, or not answered.
    pub failures: u64,
}

impl AddAssign for InSyncChanges {
    fn add_assign(&mut self, other: InSyncChanges) {
        self.shrinks += other.shrinks;
        self.expands += other.expands;
        self.failures += other.failures;
    }
}

/// What is to be expected of a log, if records go on coming as they have.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct Outlook {
    /// When its oldest segment goes; nothing where it stays.
    pub next: Option<Timestamp>,
    /// What keeps it, where it is not just its age and size.
    pub kept_by: Option<Keeper>,
    /// Bytes that come in a second; nothing where the records are of too short a time to tell.
    pub bytes_per_second: Option<f64>,
    /// The largest size that it comes to; nothing where it grows without end, compaction decides, or that
    /// depends on a rate that is not known yet.
    pub bytes_max: Option<u64>,
}

/// What keeps a log's oldest segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Keeper {
    /// `cleanup.policy` is empty: nothing is deleted.
    Policy,
    /// `cleanup.policy` is `compact`: records go when newer ones of their key come.
    Compaction,
    /// As above, and compaction goes no further than where this transaction begins.
    OpenTransaction(Offset),
    /// Neither `retention.ms` nor `retention.bytes` is set.
    NoBound,
    /// A record of it has this timestamp, which lies in the future.
    FutureRecord(Timestamp),
}

impl Keeper {
    /// A short name, for programs.
    pub fn name(&self) -> &'static str {
        match self {
            Keeper::Policy => "policy",
            Keeper::Compaction => "compaction",
            Keeper::OpenTransaction(_) => "open-transaction",
            Keeper::NoBound => "no-bound",
            Keeper::FutureRecord(_) => "future-record",
        }
    }

    /// Where the transaction begins that keeps it.
    pub fn offset(&self) -> Option<Offset> {
        match self {
            Keeper::OpenTransaction(offset) => Some(*offset),
            _ => None,
        }
    }

    /// The timestamp that keeps it.
    pub fn time(&self) -> Option<Timestamp> {
        match self {
            Keeper::FutureRecord(time) => Some(*time),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_that_was_given_back_finds_nothing() {
        let mut places = Places::default();
        let (first, second) = (places.insert('a'), places.insert('b'));
        assert_eq!(places.remove(first), Some('a'));
        let third = places.open();
        assert!(first != third && first as u32 == third as u32);
        assert_eq!(places.take(third), None);
        places.put(third, 'c');
        assert_eq!(places.remove(first), None);
        assert_eq!(places.get_mut(first), None);
        let there: Vec<_> = places.iter().collect();
        assert_eq!(there, [(third, &'c'), (second, &'b')]);
        assert_eq!((places.take(third), places.len()), (Some('c'), 2));
        places.close(third);
        assert_eq!((places.take(third), places.len()), (None, 1));
        let twice = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| places.close(third)));
        assert!(twice.is_err());
    }

    #[test]
    fn a_uuid_survives_its_text_form() {
        for seed in 0..=255u8 {
            let id = Uuid(std::array::from_fn(|at| {
                seed.wrapping_mul(31).wrapping_add(at as u8 * 17)
            }));
            assert_eq!(Uuid::parse(&id.to_string()), Some(id));
        }
        assert_eq!(Uuid::METADATA_TOPIC.to_string(), "AAAAAAAAAAAAAAAAAAAAAQ");
        assert_eq!(Uuid::parse("short"), None);
        assert_eq!(Uuid::parse("AAAAAAAAAAAAAAAAAAAA!Q"), None);
    }

    #[test]
    fn a_random_uuid_never_starts_with_a_dash() {
        for first in 0..=255u8 {
            assert!(!Uuid::from_random([first; 16]).to_string().starts_with('-'));
        }
    }
}
