//! One partition's log as a pure machine: it decides, the store does.
//!
//! ```text
//! stage     a batch gets its offset and place, tentatively; sequence and roll are decided. A follower's batches
//!           have their offsets already: stage_fetched
//! complete  its bytes are on the file: log end, indexes, epochs, producers move
//! abandon   the append failed: everything staged is forgotten
//! roll      the active segment is sealed, the next begins
//! locate    an offset -> segment and position, from memory, or what has to be read to know
//! compact   of each key the newest record stays: rules, and the swap of segments
//! retain    segments that are too old or too many go
//! load      files -> a log, after a clean stop or a crash
//! ```
//!
//! Files and their bytes are Kafka's: `.log .index .timeindex .txnindex .snapshot`, the epoch and
//! offset checkpoints, `partition.metadata`. Indexes, epochs and producer state are derived from the
//! batches; recovery rebuilds them and never believes them beyond the log's end.
//!
//! Invariant: `log_start <= last_stable <= high_watermark <= log_end`, asserted where they move. In a tiered
//! log the local files begin at `local_log_start`, which lies between the log start and the high watermark.

pub(crate) mod abort_checksums;
mod aborted;
mod agreed_start;
mod batch_order;
mod checkpoint;
mod chunks;
mod compaction;
mod damage;
mod derive;
mod epoch_check;
mod epoch_recovery;
mod epochs;
mod failed_batches;
mod fetched;
mod index;
mod index_check;
mod lookup;
mod machine;
mod names;
pub(crate) mod offline;
mod offset_check;
mod producer_table;
mod producers;
mod proven;
mod recent;
mod recovery;
mod remains;
mod retention;
mod salvage;
mod scan;
mod segment;
pub(crate) mod tier;
mod time;
mod time_check;
mod transactions;
mod txn_check;
mod unconfirmed;
mod verify;

pub use aborted::{ABORTED_ENTRY_BYTES, Aborted, parse_aborted};
pub(crate) use agreed_start::{AgreedStart, NoSource, ReplicaRole, StartCause, StartFile};
pub(crate) use batch_order::{OrderCheck, SegmentBytes};
pub use checkpoint::{
    OffsetCheckpoint, offsets_text, parse_offsets, parse_partition_metadata,
    partition_metadata_text,
};
pub(crate) use checkpoint::{checksum_line, is_near_topic_id, salvage_partition_metadata};
pub(crate) use chunks::{
    ChunkBatches, ChunkMap, ChunkPlan, ChunkVerifier, last_stable_of_snapshot,
};
pub(crate) use compaction::erase;
pub use compaction::{
    Cleaner, CompactionPlan, CompactionRules, CompactionSource, Fate, OffsetMap, Replacement,
    Rewriting, Stretch, TakeBatch, Unreadable, each_batch,
};
pub(crate) use damage::Damage;
pub use damage::{Fault, Found};
pub(crate) use epoch_check::find_epoch_mismatch;
pub use epochs::{EpochStart, Epochs};
pub use fetched::{FetchedBatch, Misplaced};
pub use index::{
    OFFSET_ENTRY_BYTES, OffsetEntry, OffsetIndex, TIME_ENTRY_BYTES, TimeEntry, TimeIndex,
};
pub use lookup::{Isolation, Located, ReadEnd, ScanStep, Slice, scan_headers};
pub use machine::{Completed, Log, LogConfig, Refused, Sealed, Staged};
pub use names::{
    FileKind, Stage, TidyPlan, file_name, parse_file_name, plan_tidy, staged_file_name,
    swaps_to_finish,
};
pub use producers::ProducerState;
pub(crate) use producers::{DeferredSnapshot, ExpiryCursor};
#[cfg(test)]
use recovery::load_replica;
pub use recovery::{Cut, Files, LoadError, Loaded, Rebuilt, SegmentFiles, load};
pub(crate) use recovery::{LostSnapshot, OnCorruption, find_flipped_bit, last_entry, load_in_tier};
pub use retention::{AgeClock, RetentionRules};
pub(crate) use salvage::{Continuation, TailCursor, has_intact_batch};
pub(crate) use scan::Walk;
pub use scan::{Sifted, Source, next_offset, sift};
pub use segment::Segment;
pub(crate) use tier::{
    LogSeed, PendingSkip, Tier, empty_snapshot, is_snapshot, producers_in_snapshot, snapshot_after,
    with_open_transactions,
};
pub use time::{TimeFound, TimeLookup, TimeTarget, time_at};
pub use transactions::TxnMarker;
pub(crate) use transactions::{AppendOrigin, Fenced};
pub(crate) use txn_check::OpenTransactions;
pub(crate) use unconfirmed::Summary;
pub(crate) use verify::{
    Corruption, Flaw, IntactPrefix, Verifier, agreed_length, has_stray_epoch, is_displaced,
};

#[cfg(test)]
pub(crate) mod tests;
