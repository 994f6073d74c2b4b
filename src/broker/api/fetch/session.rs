//! Incremental fetch sessions (KIP-227): the broker remembers what a connection fetches, so that the
//! client names only what changes and hears only of what has changed.
//!
//! Between requests each partition is either stale, and the next request reads it, or subscribed at its owner, which
//! publishes its changes to the session's feed. No step of an incremental request visits the other partitions.

use crate::limits::FETCH_SESSION_PARTITIONS_MAX;
use crate::mail::{FetchParams, SessionFeed};
use crate::sorted::SortedMap;
use crate::types::{Now, Offset, Uuid};
use crate::wire::ErrorCode;
use std::cmp::Ordering;
use std::sync::Arc;

/// The epoch of a request without a session, and of one that closes its session.
pub const FINAL_EPOCH: i32 = -1;
/// The epoch of the request that opens a session.
pub const INITIAL_EPOCH: i32 = 0;

/// The fetch version from which on topics are named by id.
const BY_ID: i16 = 13;

/// From this many partitions on, sorting them first is quicker than inserting them in the order of the request.
const SORTED_UPDATE_MIN: usize = 1000;

/// A partition as clients name it: by id from fetch version 13 on, by name before.
#[derive(Clone, Debug)]
pub struct Key {
    /// The topic's name. Where the request has ids: the name that the id had, empty if it had none.
    pub topic: Arc<str>,
    /// The topic's id; zero where the request has names.
    pub topic_id: Uuid,
    /// The partition.
    pub partition: i32,
}

/// An id says which topic is meant, whatever its name is known to be.
impl Ord for Key {
    fn cmp(&self, other: &Key) -> Ordering {
        let topic = match (self.topic_id, other.topic_id) {
            (Uuid::ZERO, Uuid::ZERO) => self.topic.cmp(&other.topic),
            (own, other) => u128::from_be_bytes(own.0).cmp(&u128::from_be_bytes(other.0)),
        };
        topic.then(self.partition.cmp(&other.partition))
    }
}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Key) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Key {
    fn eq(&self, other: &Key) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Key {}

/// What a client wants of a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Wanted {
    /// First offset.
    pub offset: i64,
    /// Bytes at most.
    pub bytes_max: i32,
    /// The leader epoch that the client knows, or -1.
    pub epoch: i32,
    /// The epoch of a follower's last record, or -1.
    pub last_epoch: i32,
    /// Where a follower's log begins, or -1.
    pub log_start: i64,
}

/// What a client was last told of a partition; a change of it is worth telling.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Told {
    high_watermark: Offset,
    log_start: Offset,
}

/// A partition of a session.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) key: Key,
    pub(super) wanted: Wanted,
    told: Option<Told>,
    /// Its rank in responses: partitions that had data go to the end, so that none starves.
    pub(super) turn: u64,
    /// Its index among the parts of the last fetch that included it.
    pub(super) part: usize,
    /// It is listed in `FetchSession::stale`, or the pending fetch has taken it from there.
    is_stale: bool,
}

impl Entry {
    fn mark_stale(&mut self, id: u32, stale: &mut Vec<u32>) {
        if !std::mem::replace(&mut self.is_stale, true) {
            stale.push(id);
        }
    }
}

/// The state of an entry before a response.
pub(super) struct Undo {
    id: u32,
    told: Option<Told>,
    turn: u64,
}

/// One connection's session.
#[derive(Clone, Debug)]
pub struct FetchSession {
    id: i32,
    epoch: i32,
    /// Whether its requests name topics by id. One that does not do as the first is refused: the keys of
    /// the session mean nothing to it.
    by_id: bool,
    /// An id is never reused, because owners may still publish under that of a forgotten partition.
    ids: SortedMap<Key, u32>,
    next_id: u32,
    entries: SortedMap<u32, Entry>,
    /// The entries that the next request reads.
    stale: Vec<u32>,
    feed: Option<Arc<SessionFeed>>,
    /// The version of the client's permissions under which the idle partitions were authorized.
    grants_epoch: u64,
    next_turn: u64,
}

impl FetchSession {
    /// Opens a session with the partitions of a full request of that version.
    pub fn open(
        id: i32,
        version: i16,
        wanted: impl IntoIterator<Item = (Key, Wanted)>,
    ) -> FetchSession {
        let mut session = FetchSession {
            id,
            epoch: 1,
            by_id: version >= BY_ID,
            entries: SortedMap::new(),
            ids: SortedMap::new(),
            next_id: 0,
            stale: Vec::new(),
            feed: None,
            grants_epoch: 0,
            next_turn: 0,
        };
        session.update(wanted);
        session
    }

    /// The session's id, never 0.
    pub fn id(&self) -> i32 {
        self.id
    }

    /// How many partitions it has.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether it has no partition: then it is over.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Checks an incremental request of that version against the session and counts it.
    pub fn advance(&mut self, id: i32, epoch: i32, version: i16) -> Result<(), ErrorCode> {
        if id != self.id {
            return Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
        }
        if epoch != self.epoch {
            return Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH);
        }
        if (version >= BY_ID) != self.by_id {
            return Err(ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR);
        }
        self.epoch = if epoch == i32::MAX { 1 } else { epoch + 1 };
        Ok(())
    }

    /// Whether `count` more partitions can be added.
    pub(super) fn has_room_for(&self, count: usize) -> bool {
        self.len() + count <= FETCH_SESSION_PARTITIONS_MAX
            && count <= (u32::MAX - self.next_id) as usize
    }

    /// Adds partitions, or changes what is wanted of them.
    pub fn update(&mut self, wanted: impl IntoIterator<Item = (Key, Wanted)>) {
        let wanted = wanted.into_iter().zip(self.next_turn + 1..);
        if wanted.size_hint().0 < SORTED_UPDATE_MIN {
            return wanted.for_each(|(partition, turn)| self.update_one(partition, turn));
        }
        let mut wanted: Vec<_> = wanted.collect();
        wanted.sort_by(|((a, _), _), ((b, _), _)| a.cmp(b));
        for (partition, turn) in wanted {
            self.update_one(partition, turn);
        }
    }

    #[inline]
    fn update_one(&mut self, (key, wanted): (Key, Wanted), turn: u64) {
        let id = self.ids.get(&key).copied().unwrap_or(self.next_id);
        let entry = self.entries.entry(id).or_insert_with(|| {
            self.ids.insert(key.clone(), id);
            self.next_id += 1;
            self.next_turn = self.next_turn.max(turn);
            Entry {
                key,
                wanted,
                told: None,
                turn,
                part: 0,
                is_stale: false,
            }
        });
        entry.wanted = wanted;
        entry.mark_stale(id, &mut self.stale);
    }

    /// Drops partitions.
    pub fn forget(&mut self, keys: impl IntoIterator<Item = Key>) {
        for key in keys {
            if let Some(id) = self.ids.remove(&key) {
                self.entries.remove(&id);
            }
        }
    }

    /// All partitions, in the order of their turn.
    pub fn wanted(&self) -> impl Iterator<Item = (&Key, Wanted)> {
        let mut entries: Vec<&Entry> = self.entries.values().collect();
        entries.sort_unstable_by_key(|entry| entry.turn);
        entries.into_iter().map(|entry| (&entry.key, entry.wanted))
    }

    /// Returns the entries that a new request has to read: all of them if its parameters or the client's permissions
    /// differ from those of the previous request.
    pub(super) fn begin_fetch(
        &mut self,
        now: Now,
        params: FetchParams,
        grants_epoch: u64,
    ) -> Vec<u32> {
        if self.grants_epoch != grants_epoch
            || self.feed.as_ref().is_none_or(|feed| feed.params != params)
        {
            self.grants_epoch = grants_epoch;
            self.feed = Some(Arc::new(SessionFeed::new(params)));
            for (id, entry) in self.entries.iter_mut() {
                entry.mark_stale(*id, &mut self.stale);
            }
        }
        self.feed().last_fetch.set(now);
        std::mem::take(&mut self.stale)
    }

    pub(super) fn feed(&self) -> &Arc<SessionFeed> {
        self.feed.as_ref().expect("a fetch has begun")
    }

    pub(super) fn entry(&mut self, id: u32) -> Option<&mut Entry> {
        self.entries.get_mut(&id)
    }

    /// Whether the client has not been sent this high watermark of the partition yet.
    pub(super) fn lacks_high_watermark(&self, id: u32, high_watermark: Offset) -> bool {
        let told = self.entries.get(&id).and_then(|entry| entry.told);
        high_watermark > told.map_or(Offset(0), |told| told.high_watermark)
    }

    /// Notes what a partition's answer would say, and tells whether the client has to hear it.
    pub fn tell(
        &mut self,
        key: &Key,
        error: ErrorCode,
        high_watermark: Offset,
        log_start: Offset,
        has_records: bool,
    ) -> bool {
        let id = self.ids.get(key).copied();
        id.is_none_or(|id| {
            self.record_response(id, error, (high_watermark, log_start), has_records, false)
        })
    }

    /// [`FetchSession::tell`] by id, for every part of a fetch. The next request reads the partition unless it is idle.
    pub(super) fn record_response(
        &mut self,
        id: u32,
        error: ErrorCode,
        (high_watermark, log_start): (Offset, Offset),
        has_records: bool,
        is_idle: bool,
    ) -> bool {
        let Some(entry) = self.entries.get_mut(&id) else {
            return true;
        };
        let now = Told {
            high_watermark,
            log_start,
        };
        let news = has_records || error != ErrorCode::NONE || entry.told != Some(now);
        // After an error the next answer is told whatever it is.
        entry.told = (error == ErrorCode::NONE).then_some(now);
        if has_records {
            self.next_turn += 1;
            entry.turn = self.next_turn;
        }
        entry.is_stale = !is_idle;
        if entry.is_stale {
            self.stale.push(id);
        }
        news
    }

    pub(super) fn undo_of(&self, id: u32) -> Option<Undo> {
        let Entry { told, turn, .. } = *self.entries.get(&id)?;
        Some(Undo { id, told, turn })
    }

    /// Takes back a response that was not sent.
    pub(super) fn undo(&mut self, log: Vec<Undo>) {
        for Undo { id, told, turn } in log {
            if let Some(entry) = self.entries.get_mut(&id) {
                (entry.told, entry.turn) = (told, turn);
                entry.mark_stale(id, &mut self.stale);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(partition: i32) -> Key {
        Key {
            topic: "t".into(),
            topic_id: Uuid::ZERO,
            partition,
        }
    }

    fn from(offset: i64) -> Wanted {
        Wanted {
            offset,
            bytes_max: 100,
            epoch: -1,
            last_epoch: -1,
            log_start: -1,
        }
    }

    #[test]
    fn only_news_are_told() {
        let mut session = FetchSession::open(7, 12, [(key(0), from(0)), (key(1), from(0))]);
        let none = ErrorCode::NONE;
        assert!(session.tell(&key(0), none, Offset(5), Offset(0), false));
        assert!(!session.tell(&key(0), none, Offset(5), Offset(0), false));
        assert!(session.tell(&key(0), none, Offset(6), Offset(0), false));
        assert!(session.tell(
            &key(0),
            ErrorCode::KAFKA_STORAGE_ERROR,
            Offset(6),
            Offset(0),
            false
        ));
        assert!(
            session.tell(&key(0), none, Offset(6), Offset(0), false),
            "the error is over"
        );
        assert!(session.tell(&key(0), none, Offset(6), Offset(0), true));
    }

    #[test]
    fn who_got_data_goes_to_the_end() {
        let mut session = FetchSession::open(
            7,
            12,
            [(key(0), from(0)), (key(1), from(0)), (key(2), from(0))],
        );
        session.tell(&key(0), ErrorCode::NONE, Offset(5), Offset(0), true);
        let order: Vec<i32> = session.wanted().map(|(key, _)| key.partition).collect();
        assert_eq!(order, [1, 2, 0]);
    }

    #[test]
    fn epochs_are_counted_and_wrap_to_one() {
        let mut session = FetchSession::open(7, 12, []);
        assert_eq!(
            session.advance(8, 1, 12),
            Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND)
        );
        assert_eq!(
            session.advance(7, 2, 12),
            Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH)
        );
        assert_eq!(session.advance(7, 1, 12), Ok(()));
        assert_eq!(
            session.advance(7, 1, 12),
            Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH)
        );
        session.epoch = i32::MAX;
        assert_eq!(session.advance(7, i32::MAX, 12), Ok(()));
        assert_eq!(session.advance(7, 1, 12), Ok(()));
    }

    #[test]
    fn names_and_ids_do_not_mix_in_a_session() {
        for (opened, other, same) in [(12, 13, 7), (13, 12, 18)] {
            let mut session = FetchSession::open(7, opened, [(key(0), from(0))]);
            let refused = Err(ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR);
            assert_eq!(session.advance(7, 1, other), refused);
            assert_eq!(session.advance(7, 1, same), Ok(()), "it is not used up");
        }
    }

    #[test]
    fn a_topic_with_an_id_is_the_same_under_any_name() {
        let named = |topic: &str, id| Key {
            topic: topic.into(),
            topic_id: Uuid([id; 16]),
            partition: 0,
        };
        assert_eq!(named("a", 1), named("", 1));
        assert_ne!(named("a", 1), named("a", 2));
        assert_ne!(named("a", 0), named("b", 0));
    }

    #[test]
    fn forgotten_partitions_are_gone() {
        let mut session = FetchSession::open(7, 12, [(key(0), from(0)), (key(1), from(0))]);
        session.forget([key(0), key(9)]);
        session.update([(key(1), from(42))]);
        let left: Vec<_> = session
            .wanted()
            .map(|(key, it)| (key.partition, it.offset))
            .collect();
        assert_eq!(left, [(1, 42)]);
    }
}
