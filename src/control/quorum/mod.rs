//! The metadata quorum of several Millstream controllers, without I/O.
//!
//! Consensus is TiKV's `raft`. It is a state machine that is driven by messages and ticks, like every other module
//! here, so it runs on shard 0 and replays from a seed. `openraft` runs its core as tasks of an asynchronous runtime
//! with timers of its own, which neither a shard nor the simulation has.
//!
//! ```text
//! batches -> Raft entry -> journal (synced) on a majority -> committed -> metadata log in Kafka's format
//! ```
//!
//! - A Raft term is a leader epoch of the metadata log. The leader assigns offsets when it proposes.
//! - The journal (`journal`) and the snapshot that it names are the voter's durable state. The segment beside them
//!   is derived from both, and is rewritten at every start.
//! - Raft knows a controller by a random member id that is drawn with its journal. A node that has lost its disk is
//!   therefore another member, which cannot vote until the leader has refilled and admitted it (`admission`).
//! - A quorum is founded only when all of its voters report that they belong to none (`founding`).
//! - A voter stops rather than follow a leader whose log lacks what it has committed (`history`).
//! - A leader proves that it still leads before it responds to a request that changes nothing (`read_index`).

mod admission;
mod codec;
mod figures;
mod founding;
mod health;
mod history;
mod journal;
mod members;
mod peers;
#[cfg(feature = "mutations")]
mod probe;
mod read_index;
mod storage;
mod voter;
mod writer;

pub use admission::{ReplicaView, VoterChange};
pub use codec::Reassembly;
pub use founding::FOUND_ALONE;
pub use founding::{Format, FoundLog, duplicate_id};
pub use journal::JOURNAL_END_NAME;
pub use journal::{JOURNAL_NAME, Journal};
pub use members::{Member, MemberId};
pub use peers::Status;
#[cfg(feature = "mutations")]
pub use probe::{VoterProbe, VoterProgress};
pub use voter::{Event, Seed, TaskResult, Voter};
pub use writer::{DiskWrite, JournalWrite};
