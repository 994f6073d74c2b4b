//! Incremental fetch sessions (KIP-227): the broker remembers what a connection fetches, so that the
//! client names only what changes and hears only of what has changed.
//!
//! Between requests each partition is either stale, and the next request reads it, or subscribed at its owner, which
//! publishes its changes to the session's feed. No step of an incremental request visits the other partitions.

use super::streaming::{Bursts, Tail};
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

/// Forgotten entries that a session keeps beyond one for each of its partitions.
const SURPLUS_FORGOTTEN_MAX: usize = 1024;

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

impl Key {
    /// The key that stands for all partitions of a topic.
    pub(super) fn of_topic(topic: Arc<str>, topic_id: Uuid) -> Key {
        Key {
            topic,
            topic_id,
            partition: 0,
        }
    }

    /// Whether a response lists both under one topic.
    #[inline]
    pub(super) fn has_topic_of(&self, other: &Key) -> bool {
        self.topic_id == other.topic_id
            && (Arc::ptr_eq(&self.topic, &other.topic) || self.topic == other.topic)
    }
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
    /// `None` unless it has a streaming subscription, all of whose changes could be applied.
    pub(super) tail: Option<Tail>,
    /// Its rank in responses: partitions that had data go to the end, so that none starves.
    pub(super) turn: u64,
    /// Its index among the parts of the last fetch that included it.
    pub(super) part: usize,
    /// It is listed in `FetchSession::stale`, or the pending fetch has taken it from there.
    is_stale: bool,
    /// The client has removed it. It keeps its id, under which its owner may still publish.
    is_forgotten: bool,
}

impl Entry {
    /// Spares a stale entry its read if the client continues where its streaming subscription does. Returns whether so.
    #[inline]
    pub(super) fn resume_streaming(&mut self) -> bool {
        let is_resumed = self.tail.is_some_and(|tail| tail.continues(self.wanted));
        self.is_stale &= !is_resumed;
        is_resumed
    }

    fn mark_stale(&mut self, id: u32, stale: &mut Vec<u32>) {
        if !std::mem::replace(&mut self.is_stale, true) {
            stale.push(id);
        }
    }
}

/// The ids of a topic's entries, by partition index. Its size follows their number, whatever the indexes are.
#[derive(Clone, Default, Debug)]
struct EntryIds {
    dense: Vec<u32>,
    /// Indexes that were negative, or too high for `dense` when they were added.
    sparse: SortedMap<i32, u32>,
    count: usize,
}

impl EntryIds {
    const VACANT: u32 = u32::MAX;
    /// The length that `dense` may have before the first id, and what each id adds to that.
    const DENSE_BASE: usize = 64;
    const DENSE_PER_ID: usize = 8;

    #[inline]
    fn get(&self, partition: i32) -> Option<u32> {
        match self.dense.get(partition as usize) {
            Some(&id) if id != Self::VACANT => Some(id),
            _ => self.sparse.get(&partition).copied(),
        }
    }

    fn insert(&mut self, partition: i32, id: u32) {
        match usize::try_from(partition) {
            Ok(index) if index < Self::DENSE_BASE + Self::DENSE_PER_ID * self.count => {
                if self.dense.len() <= index {
                    self.dense.resize(index + 1, Self::VACANT);
                }
                self.dense[index] = id;
            }
            _ => {
                self.sparse.insert(partition, id);
            }
        }
        self.count += 1;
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
    /// By [`Key::of_topic`].
    topics: SortedMap<Key, Box<EntryIds>>,
    /// By id. An id means one partition for as long as the feed lasts.
    entries: Vec<Entry>,
    forgotten: usize,
    /// The entries that the next request reads.
    stale: Vec<u32>,
    feed: Option<Arc<SessionFeed>>,
    /// The version of the client's permissions under which the idle partitions were authorized.
    grants_epoch: u64,
    next_turn: u64,
    pub(super) bursts: Bursts,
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
            topics: SortedMap::new(),
            entries: Vec::new(),
            forgotten: 0,
            stale: Vec::new(),
            feed: None,
            grants_epoch: 0,
            next_turn: 0,
            bursts: Bursts::default(),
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
        self.entries.len() - self.forgotten
    }

    /// Whether it has no partition: then it is over.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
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
    }

    /// Adds partitions, or changes what is wanted of them.
    pub fn update(&mut self, wanted: impl IntoIterator<Item = (Key, Wanted)>) {
        for (key, wanted) in wanted {
            let partition = std::iter::once((key.partition, wanted));
            self.update_topic(&Key::of_topic(key.topic, key.topic_id), partition);
        }
    }

    /// [`FetchSession::update`] for partitions of one topic.
    pub(super) fn update_topic(
        &mut self,
        topic: &Key,
        partitions: impl ExactSizeIterator<Item = (i32, Wanted)>,
    ) {
        if partitions.len() == 0 {
            return;
        }
        let ids = self.topics.entry(topic.clone()).or_default();
        for (partition, wanted) in partitions {
            let known = ids.get(partition);
            if let Some(id) = known
                && let entry = &mut self.entries[id as usize]
                && !entry.is_forgotten
            {
                entry.wanted = wanted;
                entry.mark_stale(id, &mut self.stale);
                continue;
            }
            self.next_turn += 1;
            let entry = Entry {
                key: Key {
                    partition,
                    ..topic.clone()
                },
                wanted,
                told: None,
                tail: None,
                turn: self.next_turn,
                part: 0,
                is_stale: true,
                is_forgotten: false,
            };
            let id = known.unwrap_or(self.entries.len() as u32);
            if known.is_some() {
                self.entries[id as usize] = entry;
                self.forgotten -= 1;
            } else {
                self.entries.push(entry);
                ids.insert(partition, id);
            }
            self.stale.push(id);
        }
    }

    /// Drops partitions.
    pub fn forget(&mut self, keys: impl IntoIterator<Item = Key>) {
        for key in keys {
            if let Some(entry) = self.id_of(&key).and_then(|id| self.entry(id)) {
                entry.is_forgotten = true;
                self.forgotten += 1;
            }
        }
        if self.forgotten > self.len() + SURPLUS_FORGOTTEN_MAX {
            self.compact();
        }
    }

    /// Frees the forgotten entries. The others get new ids, so the next fetch starts a new feed and reads them all.
    #[cold]
    fn compact(&mut self) {
        self.entries.retain(|entry| !entry.is_forgotten);
        self.entries.shrink_to_fit();
        (self.forgotten, self.feed, self.stale) = (0, None, Vec::new());
        self.topics = SortedMap::new();
        for (id, entry) in (0..).zip(&mut self.entries) {
            entry.is_stale = false;
            let topic = Key::of_topic(entry.key.topic.clone(), entry.key.topic_id);
            let ids = self.topics.entry(topic).or_default();
            ids.insert(entry.key.partition, id);
        }
    }

    fn id_of(&self, key: &Key) -> Option<u32> {
        let topic = Key::of_topic(key.topic.clone(), key.topic_id);
        self.topics.get(&topic)?.get(key.partition)
    }

    /// All partitions, in the order of their turn.
    pub fn wanted(&self) -> impl Iterator<Item = (&Key, Wanted)> {
        let mut entries: Vec<&Entry> = self
            .entries
            .iter()
            .filter(|entry| !entry.is_forgotten)
            .collect();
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
            for (id, entry) in (0..).zip(&mut self.entries) {
                entry.tail = None;
                if !entry.is_forgotten {
                    entry.mark_stale(id, &mut self.stale);
                }
            }
        }
        self.feed().last_fetch.set(now);
        std::mem::take(&mut self.stale)
    }

    /// The client is still reading the last response, which counts as a fetch of all partitions.
    pub(crate) fn keep_alive(&self, now: Now) {
        if let Some(feed) = &self.feed {
            feed.last_fetch.set(now);
        }
    }

    /// Takes back the list from [`FetchSession::begin_fetch`], for its memory.
    pub(super) fn recycle(&mut self, mut stale: Vec<u32>) {
        debug_assert!(self.stale.is_empty());
        stale.clear();
        self.stale = stale;
    }

    pub(super) fn feed(&self) -> &Arc<SessionFeed> {
        self.feed.as_ref().expect("a fetch has begun")
    }

    /// `None` if it is forgotten.
    #[inline]
    pub(super) fn entry(&mut self, id: u32) -> Option<&mut Entry> {
        let entry = self.entries.get_mut(id as usize);
        entry.filter(|entry| !entry.is_forgotten)
    }

    /// Whether the client has not been sent this high watermark of the partition yet.
    pub(super) fn lacks_high_watermark(&self, id: u32, high_watermark: Offset) -> bool {
        let told = self.entries.get(id as usize).and_then(|entry| entry.told);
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
        self.id_of(key).is_none_or(|id| {
            self.record_response(id, error, (high_watermark, log_start), has_records, false)
        })
    }

    /// [`FetchSession::tell`] by id, for every part of a fetch. The next request reads the partition unless it is idle.
    #[inline]
    pub(super) fn record_response(
        &mut self,
        id: u32,
        error: ErrorCode,
        (high_watermark, log_start): (Offset, Offset),
        has_records: bool,
        is_idle: bool,
    ) -> bool {
        let entry = self.entries.get_mut(id as usize);
        let Some(entry) = entry.filter(|entry| !entry.is_forgotten) else {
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
        let Entry { told, turn, .. } = *self.entries.get(id as usize)?;
        Some(Undo { id, told, turn })
    }

    /// Takes back a response that was not sent.
    pub(super) fn undo(&mut self, log: Vec<Undo>) {
        for Undo { id, told, turn } in log {
            if let Some(entry) = self.entries.get_mut(id as usize) {
                (entry.told, entry.turn, entry.tail) = (told, turn, None);
                entry.mark_stale(id, &mut self.stale);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::Isolation;
    use crate::mail::Replicas;
    use millstream_model::fixtures::at_us;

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

    /// The partitions that the next fetch reads. All are idle afterwards.
    fn fetch(session: &mut FetchSession) -> Vec<i32> {
        let params = FetchParams {
            isolation: Isolation::ReadUncommitted,
            replicas: Replicas::Leader,
            follower: None,
            bytes_max: 1000,
            follows_commits: false,
        };
        let now = at_us(0);
        let stale = session.begin_fetch(now, params, 0);
        let read = stale.into_iter().filter_map(|id| {
            let partition = session.entry(id)?.key.partition;
            session.record_response(id, ErrorCode::NONE, (Offset(5), Offset(0)), false, true);
            Some(partition)
        });
        read.collect()
    }

    #[test]
    fn a_forgotten_partition_that_returns_is_read_and_reported_like_a_new_one() {
        let mut session = FetchSession::open(7, 12, [(key(0), from(0)), (key(1), from(0))]);
        assert_eq!(fetch(&mut session), [0, 1]);
        session.update([(key(0), from(1))]);
        session.forget([key(0), key(0)]);
        assert_eq!((session.len(), fetch(&mut session)), (1, vec![]));
        session.update([(key(0), from(2))]);
        let order: Vec<i32> = session.wanted().map(|(key, _)| key.partition).collect();
        assert_eq!(order, [1, 0]);
        assert!(session.lacks_high_watermark(0, Offset(5)));
        assert_eq!((session.len(), fetch(&mut session)), (2, vec![0]));
    }

    #[test]
    fn memory_follows_the_number_of_partitions_and_not_their_indexes() {
        let kept = [i32::MIN, -1, 0, 63, 5000, i32::MAX];
        let mut session = FetchSession::open(7, 12, kept.map(|it| (key(it), from(0))));
        assert_eq!(fetch(&mut session), kept);
        let mut compactions = 0;
        for partition in (1..4000).map(|it| it * 10_007) {
            let feed = session.feed().clone();
            session.update([(key(partition), from(0))]);
            session.forget([key(partition)]);
            let read = fetch(&mut session);
            if Arc::ptr_eq(&feed, session.feed()) {
                assert!(read.is_empty());
            } else {
                assert_eq!(read, kept, "a new feed has no subscriptions");
                compactions += 1;
            }
            assert!(session.entries.len() <= 2 * kept.len() + SURPLUS_FORGOTTEN_MAX);
            assert!(session.topics.values().all(|ids| ids.dense.len() <= 64));
        }
        assert_eq!(compactions, 3);
        session.update(kept.map(|it| (key(it), from(1))));
        assert_eq!((session.len(), fetch(&mut session)), (6, kept.to_vec()));
    }
}
