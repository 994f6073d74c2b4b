//! A connection's cache of the operations on topics that its ACLs allow.
//!
//! Handlers fill it through a shared reference, and `Session` is `Sync`. Only the connection's shard uses it, so the
//! lock is never contended and relaxed ordering suffices. A repetition of the latest grant takes no lock.

use crate::metadata::AclIndex;
use crate::security::Operation;
use crate::sorted::SortedSet;
use crate::types::TopicId;
use millstream_auth::internal::lock;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, Weak};

/// Operations on topics that are known to be allowed.
#[derive(Debug, Default)]
pub(super) struct Grants {
    /// The address of `Known::acls`.
    acls_address: AtomicUsize,
    epoch: AtomicU64,
    /// The latest grant as [`pack`] writes it, or zeros.
    latest: [AtomicU64; 3],
    known: Mutex<Known>,
}

#[derive(Debug, Default)]
struct Known {
    /// The ACLs that allowed the grants. The reference keeps their address from being reused.
    acls: Weak<AclIndex>,
    topics: SortedSet<(TopicId, Operation)>,
}

impl Grants {
    /// The cache, emptied if it was filled under other ACLs.
    #[inline]
    pub(super) fn under(&self, acls: &Arc<AclIndex>) -> &Grants {
        if self.acls_address.load(Relaxed) != Arc::as_ptr(acls).addr() {
            self.reset(Arc::downgrade(acls));
        }
        self
    }

    pub(super) fn clear(&mut self) {
        self.reset(Weak::new());
    }

    /// How often the cache was emptied.
    #[inline]
    pub(super) fn epoch(&self) -> u64 {
        self.epoch.load(Relaxed)
    }

    #[inline]
    pub(super) fn is_latest(&self, topic: TopicId, operation: Operation) -> bool {
        let [low, high, code] = pack(topic, operation);
        self.latest[0].load(Relaxed) == low
            && self.latest[1].load(Relaxed) == high
            && self.latest[2].load(Relaxed) == code
    }

    /// Whether the grant is cached, or else `is_allowed`. A cache of more than `count_max` grants starts over.
    pub(super) fn find_or_add(
        &self,
        topic: TopicId,
        operation: Operation,
        count_max: usize,
        is_allowed: impl FnOnce() -> bool,
    ) -> bool {
        let topics = &mut self.known().topics;
        if !topics.contains(&(topic, operation)) {
            if !is_allowed() {
                return false;
            }
            if topics.len() > count_max {
                topics.clear();
            }
            topics.insert((topic, operation));
        }
        self.set_latest(pack(topic, operation));
        true
    }

    #[cold]
    fn reset(&self, acls: Weak<AclIndex>) {
        let mut known = self.known();
        known.topics.clear();
        known.acls = acls;
        self.acls_address.store(known.acls.as_ptr().addr(), Relaxed);
        self.epoch.store(self.epoch() + 1, Relaxed);
        self.set_latest([0; 3]);
    }

    fn set_latest(&self, words: [u64; 3]) {
        for (latest, word) in self.latest.iter().zip(words) {
            latest.store(word, Relaxed);
        }
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        lock(&self.known)
    }
}

/// The last word is never zero.
#[inline]
fn pack(topic: TopicId, operation: Operation) -> [u64; 3] {
    let id = u128::from_ne_bytes(topic.0);
    [id as u64, (id >> 64) as u64, operation as u64 + 1]
}
