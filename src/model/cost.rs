//! What one request may cost in memory and in time on its shard, whatever its API.
//!
//! - **Input.** Decoding enforces [`REQUEST_BYTES_MAX`] and `REQUEST_ELEMENTS_MAX`, so work that is linear in a request
//!   needs no further check. APIs whose entries take microseconds each are held to [`BATCH_ENTRIES_MAX`] by
//!   `api::batch_limits`.
//! - **Output.** Encoding enforces [`ENCODED_AT_ONCE_BYTES_MAX`]. A handler that expands each name into a description
//!   uses `api::listing`, which works in turns of [`LISTING_TURN_NS`] and stops at [`RESPONSE_BYTES_MAX`]. One that
//!   reports on all partitions uses `api::off_shard`.
//! - **All connections.** Large requests share [`WAITING_REQUEST_BYTES`] until they are answered, large responses
//!   `RESPONSE_MEMORY_BYTES` until they are sent, and large group members `MEMBER_MEMORY_BYTES` until they leave.
//!   The last two are [`FairBudget`]s: a principal that reaches one leaves room for the others.
//!   So are the budgets of share sessions and streams groups. Every principal may also have one large request in
//!   progress. While half of the memory for responses is in use, a client must read 1 MiB of its response a second.
//! - **Separate budgets.** Unread responses with the metadata log share 128 MiB of their own. A broker works on eight
//!   DescribeLogDirs and diagnostics requests at once, and further ones wait.
//! - **Partitions.** A request may list [`SURPLUS_TOPICS_MAX`] more topics than the cluster has partitions. A fetch with
//!   over [`SURPLUS_FETCH_PARTITIONS_MAX`] more partitions than the cluster has gets no session and does not wait.
//!   Smaller bounds apply to repeated partitions, and to the filters of DeleteAcls and ListTransactions.
//!
//! Shards read no clock, so time is estimated from the work done. `tests/api/request_costs` holds every API to these
//! limits.

mod fair;
mod steps;

pub use fair::{Charge, FairBudget, Owner};
pub use steps::*;

use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

const MIB: usize = 1 << 20;

/// Bytes of a request, not counting record batches. A name of more than 256 bytes counts again for each array element
/// under it.
pub const REQUEST_BYTES_MAX: usize = 8 * MIB;

/// Entries of each kind, such as topics or settings, in a request that is decided in one step. The controller writes no
/// more records than this at once.
pub const BATCH_ENTRIES_MAX: usize = crate::limits::METADATA_BATCH_RECORDS_MAX;

/// Topics that a request about partitions may list beyond one for each partition of the cluster. Looking up and
/// authorizing a topic takes many times as long as a partition does.
pub const SURPLUS_TOPICS_MAX: usize = 10_000;

/// Missing topics that one Metadata request may create: each takes at least two records.
pub const AUTO_CREATED_TOPICS_MAX: usize = BATCH_ENTRIES_MAX / 2;

/// Unknown and forbidden names in one page of DescribeTopicPartitions.
pub const PAGE_UNDESCRIBED_NAMES_MAX: usize = 2000;

/// A request of this size may take long, so its connection begins no other in the same round of the event loop.
pub const LARGE_REQUEST_BYTES: usize = 16 * 1024;

/// Estimated memory of a shard's large requests that have begun and wait. Further ones begin when there is room.
pub const WAITING_REQUEST_BYTES: usize = 64 * MIB;

/// How long further ones wait while none of those ends, in microseconds.
pub const DEFERRED_US_MAX: u64 = 10_000_000;

/// The longest timeout of a large DeleteRecords request, which holds that memory while it waits for followers.
pub const LARGE_REQUEST_TIMEOUT_MS_MAX: i32 = 30_000;

/// What an Envelope adds to a request at most. The request budget's headroom must take the largest Envelope, because the
/// frames that fill the budget may be waiting for its answer.
pub const ENVELOPE_BYTES_MAX: usize = 128 * 1024;

const _: () = assert!(REQUEST_BYTES_MAX <= crate::limits::REQUEST_HEADROOM_BYTES);

/// What a waiting request keeps for one array element, besides copies of its bytes.
pub const ELEMENT_BYTES: usize = 100;

/// Partitions beyond all of the cluster's that a fetch may keep in its session, or while it waits for records.
pub const SURPLUS_FETCH_PARTITIONS_MAX: usize = 5000;

/// Bytes of the JoinGroup requests of [`LARGE_REQUEST_BYTES`] or more whose members a broker keeps.
pub(crate) const MEMBER_MEMORY_BYTES: usize = 256 * MIB;

/// Bytes that are encoded without a pause: one entry of a listing, or any other response without its record batches.
pub const ENCODED_AT_ONCE_BYTES_MAX: usize = 64 * MIB;

/// Bytes of a listing beyond which its remaining entries are refused: enough for the configurations of 100,000 topics.
pub const RESPONSE_BYTES_MAX: usize = 192 * MIB;

/// Bytes of all large responses of a broker that are being built or sent.
pub(crate) const RESPONSE_MEMORY_BYTES: usize = 320 * MIB;

/// While that memory is scarce, a client must read this much of a large response in each such interval.
const READ_BYTES_PER_CHECK_MIN: usize = 2 * MIB;
const READ_CHECK_US: u64 = 2_000_000;

/// Smaller responses do not count against `RESPONSE_MEMORY_BYTES`: each connection may buffer that much anyway.
pub const LARGE_RESPONSE_BYTES: usize = crate::limits::UNSENT_BYTES_MAX;

/// Bytes of stored state that a request may have copied again by repeating a partition.
pub const REPEATED_BYTES_MAX: usize = MIB;

/// Rejected records that one shard names for one Produce request. Further batches are rejected as a whole.
pub const REQUEST_RECORD_ERRORS_MAX: usize = 10 * crate::limits::RECORD_ERRORS_MAX;

/// Bytes of the ACLs that one DeleteAcls response lists.
pub(crate) const DELETED_ACL_BYTES_MAX: usize = 16 * MIB;

/// Comparisons of a filter with an ACL in one DeleteAcls request, at about 10 ns each.
pub(crate) const ACL_COMPARISONS_MAX: usize = 2_000_000;

/// Estimated time after which resumable work lets the shard's other connections proceed.
pub const TURN_NS: usize = 4_000_000;

/// The same for a listing, which may be as long as the stored state and is cheap to resume.
pub const LISTING_TURN_NS: usize = 1_000_000;

/// Characters, classes and operators of a regular expression, with its counted repetitions written out.
pub const PATTERN_POSITIONS_MAX: usize = 16_384;

/// The worst-case time of matching one byte against one such position.
pub const PATTERN_STEP_NS: usize = 8;

/// The worst-case time of one match, which cannot be interrupted: the largest pattern against the longest topic name.
pub const MATCH_NS_MAX: usize = PATTERN_POSITIONS_MAX * 250 * PATTERN_STEP_NS;

// A full listing, its last entry and its refused entries fit.
const _: () = assert!(
    RESPONSE_BYTES_MAX + ENCODED_AT_ONCE_BYTES_MAX + 4 * REQUEST_BYTES_MAX <= RESPONSE_MEMORY_BYTES
);

/// Why a request is not decoded.
pub fn request_limit() -> String {
    format!(
        "the request exceeds the limit of {} array elements or {} MiB without record batches, in which a long name \
         counts once for each element under it",
        crate::limits::REQUEST_ELEMENTS_MAX,
        REQUEST_BYTES_MAX / MIB
    )
}

/// Why a request's topics are not looked up.
pub fn topic_limit() -> String {
    format!(
        "the request exceeds the limit of {SURPLUS_TOPICS_MAX} more topics than the cluster has partitions"
    )
}

/// Why a request is not begun.
pub fn waiting_limit() -> String {
    format!(
        "large requests in progress have stayed at the shard's limit of {} MiB for {} s",
        WAITING_REQUEST_BYTES / MIB,
        DEFERRED_US_MAX / 1_000_000
    )
}

/// Why a response, or the rest of it, is refused.
pub fn response_limit(bytes_max: usize) -> String {
    format!(
        "the response exceeds the limit of {} MiB; request fewer resources at once",
        bytes_max / MIB
    )
}

/// The large responses that nodes have not read of the metadata log and its snapshots, in bytes. Clients cannot take it.
const METADATA_MEMORY_BYTES: usize = 128 * MIB;

/// The requests that gather figures of all partitions at once. Further ones wait.
const REPORTS_MAX: usize = 8;

/// The memory that a broker holds for large responses, large group members and share sessions. Clones share the counts.
#[derive(Clone, Default, Debug)]
pub struct ClientMemory(Arc<Counters>);

#[derive(Default, Debug)]
struct Counters {
    responses: Limited<RESPONSE_MEMORY_BYTES>,
    metadata: Limited<METADATA_MEMORY_BYTES>,
    members: Limited<MEMBER_MEMORY_BYTES>,
    /// Responses for which there was no room.
    refusals: AtomicUsize,
    /// Counts sessions. Its limit is a setting.
    share_sessions: Limited<0>,
    share_sessions_opened: AtomicU64,
    /// Counts requests.
    reports: Limited<REPORTS_MAX>,
}

#[derive(Debug)]
struct Limited<const LIMIT: usize>(FairBudget);

impl<const LIMIT: usize> Default for Limited<LIMIT> {
    fn default() -> Self {
        Limited(FairBudget::new(LIMIT))
    }
}

impl<const LIMIT: usize> Limited<LIMIT> {
    fn hold(&self, owner: &Owner, amount: usize, bytes: Bytes) -> Option<Bytes> {
        let _charge = self.0.try_charge(owner, amount)?;
        Some(Bytes::from_owner(Counted { bytes, _charge }))
    }
}

/// Bytes that count against a budget until they are dropped.
struct Counted {
    bytes: Bytes,
    _charge: Charge,
}

/// Counts as one share session until it is dropped.
#[derive(Debug)]
pub struct ShareSessionPermit {
    /// Unique on this broker.
    pub number: u64,
    _charge: Charge,
}

impl ClientMemory {
    /// `None` if the broker has `limit` share sessions, and this principal its part of the reserve.
    pub fn open_share_session(&self, owner: &Owner, limit: usize) -> Option<ShareSessionPermit> {
        let sessions = &self.0.share_sessions.0;
        sessions.set_limit(limit);
        Some(ShareSessionPermit {
            _charge: sessions.try_charge(owner, 1)?,
            number: self.0.share_sessions_opened.fetch_add(1, Relaxed),
        })
    }

    /// Lets a request build a report, such as one of all partitions, until the charge is dropped. `None` while too many do.
    pub fn begin_report(&self, owner: &Owner) -> Option<Charge> {
        self.0.reports.0.try_charge(owner, 1)
    }

    pub fn share_sessions(&self) -> usize {
        self.0.share_sessions.0.used()
    }

    /// Returns the same part of a response, counted for as long as any of it is held.
    ///
    /// # Errors
    /// The limit, if it would exceed it.
    pub fn hold_response(&self, owner: &Owner, bytes: Bytes) -> Result<Bytes, String> {
        self.0.responses.hold(owner, bytes.len(), bytes).ok_or_else(|| {
            self.0.refusals.fetch_add(1, Relaxed);
            format!(
                "large responses that clients have not read yet have reached the broker's limit of {} MiB",
                RESPONSE_MEMORY_BYTES / MIB
            )
        })
    }

    /// Like [`ClientMemory::hold_response`], for a node that replicates the metadata log.
    pub fn hold_metadata(&self, owner: &Owner, bytes: Bytes) -> Result<Bytes, String> {
        let held = self.0.metadata.hold(owner, bytes.len(), bytes);
        held.ok_or_else(|| {
            format!(
                "metadata that nodes have not read yet has reached the limit of {} MiB",
                METADATA_MEMORY_BYTES / MIB
            )
        })
    }

    /// Returns the same metadata. For as long as it is held, its member counts as `member_bytes`.
    ///
    /// # Errors
    /// The limit, if the member would exceed it.
    pub fn hold_member(
        &self,
        owner: &Owner,
        metadata: Bytes,
        member_bytes: usize,
    ) -> Result<Bytes, String> {
        self.0
            .members
            .hold(owner, member_bytes, metadata)
            .ok_or_else(|| {
                format!(
                    "the metadata of large group members has reached the broker's limit of {} MiB",
                    MEMBER_MEMORY_BYTES / MIB
                )
            })
    }
}

/// Watches a client read a large response, so that one that does not read cannot keep the memory from others.
#[derive(Debug)]
pub struct UnreadResponse {
    memory: ClientMemory,
    /// When the next check is due, in microseconds on the monotonic clock.
    pub due_us: u64,
    /// As of the previous check.
    unsent_bytes: usize,
    refusals: usize,
}

impl UnreadResponse {
    pub fn new(memory: ClientMemory, bytes: usize, now_us: u64) -> UnreadResponse {
        UnreadResponse {
            due_us: now_us + READ_CHECK_US,
            unsent_bytes: bytes,
            refusals: memory.0.refusals.load(Relaxed),
            memory,
        }
    }

    /// # Errors
    /// Why the connection is to be closed: memory is scarce, and its client has read too little since the last check.
    pub fn check(&mut self, unsent_bytes: usize, now_us: u64) -> Result<(), String> {
        let next = UnreadResponse::new(self.memory.clone(), unsent_bytes, now_us);
        let is_scarce = next.refusals != self.refusals
            || self.memory.0.responses.0.used() > RESPONSE_MEMORY_BYTES / 2;
        let is_slow = self.unsent_bytes.saturating_sub(unsent_bytes) < READ_BYTES_PER_CHECK_MIN;
        *self = next;
        if is_scarce && is_slow {
            return Err(format!(
                "it does not read a large response, and such responses approach the broker's limit of {} MiB",
                RESPONSE_MEMORY_BYTES / MIB
            ));
        }
        Ok(())
    }
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_cannot_take_the_memory_for_the_metadata_log() {
        let (memory, part) = (ClientMemory::default(), Bytes::from(vec![0; MIB]));
        let mut held = Vec::new();
        for tenant in 0..16 {
            let owner = Owner::from(format!("User:{tenant}"));
            held.extend(std::iter::from_fn(|| {
                memory.hold_response(&owner, part.clone()).ok()
            }));
        }
        let node = Owner::from("User:node");
        assert!(memory.hold_response(&node, part.clone()).is_err());
        assert!(memory.hold_metadata(&node, part).is_ok());
    }
}
