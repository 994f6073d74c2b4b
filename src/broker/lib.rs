//! Millstream: a log broker for Linux that speaks Kafka's wire protocol and keeps Kafka's files on disk.
//!
//! This page is the architecture. Each module may import only what the tables in `tests/tidy.rs` allow.
//!
//! Two packages lie below this one, and know nothing of shards or sockets. `millstream-model` has the configuration,
//! the metadata image, ACLs and the rules of replication. `millstream-control` has the coordinators, the controller and
//! the quorum. Their modules are re-exported here.
//!
//! # Shards
//!
//! One pinned thread per core runs a *shard*: its own connections, partitions and io_uring. A connection's shard sends
//! a message (`mail`) to the shard that owns a partition, and messages leave in batches. A light load is cheaper without
//! those messages, so only as many shards are *active* as the load needs. Partitions and connections move when that
//! number changes, and the other shards sleep.
//!
//! Shards share no partition state. This is what they do share:
//!
//! | Shared | How | Where |
//! |---|---|---|
//! | The metadata image | Immutable, behind an `Arc` | [`metadata::Image`] |
//! | Memory budgets, quota ledgers, utilization | No shard waits for another | `server/shared.rs` |
//! | Each log directory's durable journal | A mutex, held while a commit is copied | `shard/data/journal/durable/writer.rs` |
//! | The journals' ledger of streams | A mutex | `store/journal/ledger.rs` |
//! | Share sessions, and the throttles of mirrors | A mutex, held for a lookup | `server/shared.rs` |
//! | The memory of streams groups | A mutex, held for a sum | `shard/shared_limits.rs` |
//! | The changes of a fetch session's partitions | A mutex, held for a few instructions | `mail/feed.rs` |
//! | The events that are not yet published | A mutex, held while one is merged | `events/pending.rs` |
//! | A segment's staged bytes, with the shards and jobs that read them | A mutex, held for a copy | `io/staged.rs` |
//!
//! # A record's path
//!
//! ```text
//! produce   socket -> net: frame -> api/produce: the batches stay in the receive buffers -> mail to the owner
//!           -> shard/data/produce: validation, rarely a queue -> store: offsets, one write in flight
//!           -> completion -> commit, which starts the push -> the followers confirm -> commit: high watermark
//!           -> mail to the connection's shard -> response -> socket
//!
//! fetch     socket -> net: frame -> api/fetch -> mail to the owner -> shard/data/fetch -> log: segment and position
//!           -> response = [header bytes, file range, bytes, file range ...] -> sendfile
//! ```
//!
//! Read these files in this order:
//!
//! | File | Shows |
//! |---|---|
//! | `server/round.rs`, `server/worker.rs` | One round of the event loop, and what an event sets off |
//! | `net/connection.rs` | How bytes become frames, and when a connection is not read |
//! | `server/worker/requests.rs` | A request, from its frame to its response |
//! | `api/produce/mod.rs` | A handler, which splits a request by shard |
//! | `server/post.rs`, `server/worker/routing.rs` | The way to the owner and back |
//! | `shard/dispatch.rs` | Which part of the owner gets a message or a completed write |
//! | `shard/data/produce/mod.rs` | Validation, and where a batch can wait. `queue.rs` and `append.rs` continue it |
//! | `store/append.rs`, `store/mod.rs` | Offsets, and the order of a partition's writes |
//! | `shard/data/produce/commit.rs` | The high watermark, and the responses that it releases |
//! | `shard/data/push/mod.rs` | How followers get the batch |
//! | `shard/data/fetch/read.rs` | Finding a fetch's bytes |
//! | `net/sender.rs` | Sending them |
//!
//! [`shard`] lists the other parts that own partitions. The path has these shortcuts. Each has a plain way beside it, so a
//! first reading can skip them:
//!
//! | Mechanism | Applies | Turned off by | Where |
//! |---|---|---|---|
//! | Staging journal: one write for the small appends of a round | When it saves 500 writes a second | `millstream.staging.bytes=0` | `shard/data/journal/staging`, `store/journal/staging` |
//! | Durable journal: one sync for many partitions | With `flush.messages` | `millstream.journal.bytes=0` | `shard/data/journal/durable`, `store/journal` |
//! | Push: the leader sends without waiting for a fetch | To followers in the ISR | `millstream.replica.push.enable=false` | `shard/data/push`, `cluster/followers/push.rs` |
//! | Relays: one shard fetches for those with little traffic | With many active shards and brokers | `millstream.replica.connection.sharing.ms=-1` | `cluster/followers/sharing.rs`, `relay.rs` |
//! | Inline appends instead of the ring | Where the ring would need a worker thread, while the disk keeps up | `log.append.mode=uring` | `sys/append.rs`, `sys/write_probe.rs` |
//! | Paced writeback and eviction; spare segments | Always; while the disk is congested | `millstream.writeback.bytes=0` | `sys/page_cache`, `store/preallocation.rs` |
//! | Active shards, and moves of hot partitions | By the shards' utilization | `millstream.shard.balancing.enable=false` | `server/worker/shard_moves` |
//! | Connection migration | When another shard owns most of a connection's bytes | Nothing | `server/worker/migration.rs` |
//! | Subscriptions: only changed partitions are read | In a fetch session; other fetches are long polls | A client without sessions | `shard/data/fetch/subscriptions.rs`, `watches.rs` |
//! | Single-partition handlers, which are tried first | To a request for one partition, without quotas or a transaction | Nothing | `api/produce/single_partition.rs` |
//!
//! # The kernel as plain data
//!
//! Nothing between [`sys`] and the client blocks or reads a clock. Whatever waits is an [`io::Operation`] that goes out
//! and an [`io::Completion`] that comes back. Work that blocks, such as a sync or a compaction, is a `job::Job` in a
//! thread pool. [`sys`] performs operations on Linux. `tests/sim` runs the same rounds and performs them in memory, so
//! that one seed replays a cluster, crashes included.
//!
//! Decisions are state machines without I/O: [`log`], [`replica`], [`group`], [`txn`], [`controller`], `quorum`.
//!
//! # Metadata and the quorum
//!
//! The active [`controller`] decides each change on the current image and appends it to the metadata log. A single
//! controller commits by a local sync; three or five voters commit by Raft. `controller_host` runs both
//! on shard 0. A broker follows the log of either, or of Apache Kafka's controllers ([`cluster`]), replays it into a new
//! [`metadata::Image`], and installs that on every shard, which opens, configures and deletes logs accordingly.
//!
//! # The journals
//!
//! Both journals hold batches that their segments may still lack, in one format, and a start replays them into the
//! segments (`store/journal`). The *staging* journal is not synced, and belongs to one shard. Its batches also stay in
//! memory until a job writes them to their segments, and jobs and connections see them as the end of the segment's file.
//! The *durable* journal is synced instead of the segments, and belongs to a log directory.
//!
//! # Replication
//!
//! The image names each partition's leader and epoch. Followers fetch over as many connections as their traffic needs
//! (`cluster/followers.rs`) and truncate by leader epochs. Once a follower is in the ISR, its leader pushes each append
//! instead, and anything unusual returns the partition to Fetch. The leader derives the high watermark from fetches and
//! confirmations ([`replica::Leadership`]) and asks the controller to change the ISR. `shard/replication` applies both roles.
//!
//! A leader answers `acks=1` before the commit only for topics that it has announced in the metadata log
//! (`cluster/acks_announcer.rs`), and only while its heartbeats renew its lease. The controller takes other partitions from a
//! silent broker before its session ends.
//!
//! # Groups and transactions
//!
//! The leader of each partition of `__consumer_offsets`, `__transaction_state` and `__share_group_state` runs a
//! coordinator (`shard/coordinators`). It applies a change at once and releases the reply when the records are
//! committed. Markers, the verification of transactional batches and share state go to the current leader, on this
//! broker or another (`shard/data/leader_channel.rs`). Producer state, the last stable offset and aborted transactions
//! belong to each [`log`].
//!
//! # Share groups
//!
//! A partition's leader decides which member holds which record (`share`, run by `shard/shares`), and stores the outcome
//! with the share coordinator (`share_state`) before it answers an acknowledgement. Sessions stay with their connections.
//!
//! # Tiered storage
//!
//! A leader uploads closed segments and records them in `__remote_log_metadata` (`tiers`, run by `shard/tiers`). Reads
//! below the local log start go through a cache of local files (`shard/data/fetch/remote`). Only pools wait for the
//! store, which is in the package `millstream-remote`.
//!
//! # Mirrors
//!
//! The leader of a mirrored partition fetches from another cluster as a consumer, and appends its batches unchanged
//! (`mirror`, run by `cluster/mirrors`). Topics, settings and group offsets follow through the package
//! `millstream-mirror`, which is a client of both clusters and runs on no shard.
//!
//! # Integrity
//!
//! Scrubs, reads and the opening of a log find corrupt or missing ranges (`integrity`, run by `shard/integrity`). Reads
//! avoid them until another replica's records have replaced them (`cluster/repairs.rs`).
//!
//! # Events
//!
//! Whatever decides a change records an event with its cause (`events`). Threads outside the shards log it, save it and copy
//! it to another node (`server/events`), so no shard waits for a disk or a peer.
//!
//! # Security
//!
//! TLS ends in [`net`], with handshakes in a pool of their own, and SASL in `api/login.rs`; the protocols are in the
//! package `millstream-auth`. Credentials and ACLs are part of the image. The table in `api/table.rs` names the rights
//! of each API, and [`security`] decides.
//!
//! # The exported items
//!
//! Any release may change them. `compat` converts between some exported types and the engine's own. New items are
//! `pub(crate)` unless another package of the workspace needs them.
//!
//! # Words of its own
//!
//! | Word | Means |
//! |---|---|
//! | worker | A shard together with its connections |
//! | mail | Messages between shards. An *ask* is a request; its *desk* and *ticket* say where the answer goes |
//! | batch | A record batch; in `server`, also the messages that go to one shard together |
//! | piece | A buffer of 64 KiB that received bytes stay in |
//! | slot | A partition's index on its shard (`PartitionSlot`), or a response's place in its connection's order (`SlotId`) |
//! | lane | The operations of a partition's files that have to run in order |
//! | drive | To start the next operation of a lane |
//! | at rest | Nothing is on its way into a partition's log |
//! | settle | To do what has waited for an event, such as a change of role after the last write |
//! | replica end | How far a replica counts: its log end or, with `flush.messages`, what is durable |
//! | commit | An advance of the high watermark; in the journals, one durable write |
//! | staged | In the staging journal; in a log's producer state, given offsets but not yet written |
//! | fence | Besides Kafka's meaning, a message that follows all earlier requests of a shard, and an entry of a log directory that keeps other brokers from opening it |
//! | room | Free space; in `tests/tidy.rs`, a top-level module |
//! | stray | A partition's directory without a topic |
//! | standing | How far a consumer group has come |

#[macro_use]
extern crate millstream_model;

// -- the packages below this one
mod reexports;
use millstream_control::quorum;
use millstream_model::{cost, random};
pub use reexports::{config, controller, group, metadata, mutation, replica, security, text, txn};
// -- vocabulary
mod events;
pub mod metrics;
pub use millstream_formats::{limits, sorted, types};
// -- the kernel, fenced
pub mod io;
mod job;
mod metadata_job;
pub mod sys;
// -- pure: bytes and decisions
mod integrity;
pub mod log;
mod mirror;
pub mod quota;
mod share;
mod share_state;
mod tiers;
pub use millstream_formats::{batch, wire};
// -- the machine
pub mod api;
pub mod cluster;
mod controller_host;
mod mail;
mod monitoring;
pub mod net;
pub mod recover;
pub mod server;
pub mod shard;
mod shard_env;
pub mod store;
// -- the released API
mod compat;

/// The pages of metrics.
pub mod console {
    pub use crate::monitoring::{
        AskStandings, AskTimes, LogDirRoom, Node, Page, Protection, Watched, histograms, stats,
    };
    pub use crate::server::http::start;
}

/// What the other packages of the workspace need beyond the released API. It may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::api::loggers::{LogLevels, ROOT_LOGGER, install_log_levels};
    pub use crate::job::BoxedJob as Task;
    pub use crate::log::offline::{
        BatchOrderCheck, IndexFiles, LogIndexCheck, verify_closed_segment,
    };
    pub use crate::log::tier::is_snapshot;
    pub use crate::server::check::check_start;
    pub use crate::server::format::{check_storage, format_storage};
    pub use crate::server::mirrors::StartMirrors;
    pub use crate::server::restart_trial::set_config_source;
    pub use crate::server::round::{Batch, Command, Host, Round};
    pub use crate::server::watch::detached::{Commands, detached_node};
    pub use crate::store::checkpoints::read_checkpoint_copy;
    pub use crate::store::epochs::check_leader_epochs;
    pub use crate::store::journal::{
        Journaled, REPLAY_SYNC_THREADS, Replayed, Unwritten, marks_absent_journal, read_journals,
        replay_journals,
    };
    pub use crate::store::quarantine::deleted::DeletedName;
    pub use crate::store::quarantine::deleted::links::target as link_target;
    pub use crate::sys::log_output::{LogKind, LogOutput};
    pub use crate::sys::tls::enable_key_choice;
    pub use crate::tiers::{
        History, Located, RemoteSegments, SegmentIndexer, SegmentRun, TailSegment, check_indexes,
        newest_segment, segment_runs, tail_segment,
    };
    pub use millstream_model::config::client_file::ClientFile;
    pub use millstream_model::config::environment::{Environment, FileView};
    pub use millstream_model::config::shard_cpus::listed_cpus;
    pub use millstream_model::config::{MISSING_VARIABLE, unknown_own_property};
    #[cfg(debug_assertions)]
    pub use millstream_model::cost::take_steps;
    pub use millstream_model::metadata::restore::RESTORE_LEADER_EPOCH;
    pub use millstream_model::mutation::bug::Bug;
    #[cfg(feature = "mutations")]
    pub use millstream_model::mutation::limit_turns;

    /// What a broker provides to its schema registry.
    pub mod schema_registry {
        pub use crate::server::schema_registry::{
            AppendFailure, Batches, Catalog, Denial, Host, User,
        };
    }

    /// Why this process cannot use io_uring, if so.
    pub fn probe_io_uring() -> Result<(), String> {
        let probed = crate::sys::BackendKind::Uring.probe();
        probed.map_err(|error| error.to_string())
    }
}
