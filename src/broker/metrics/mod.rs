//! What a broker counts and how long things take in it: always on, per shard, merged when read.
//!
//! A shard's thread owns its figures and records by plain arithmetic: [`Requests`] is the side of the
//! connections, [`Logs`] that of the partitions. Readers are handed a [`Report`], which the shard puts
//! together between two rounds of its event loop; so nothing is shared, and a figure costs an addition.
//! Nothing allocates in steady state: histograms have their size from the start, an API gets its own
//! when it is first asked for.
//!
//! Times come from the moments that events carry anyway (`now`, read after the operations that were done
//! at once), so that what goes on between two such moments takes no time there. `sys` measures how long the
//! kernel takes, and the completion says it. Only the check of record sets is timed by a clock of its own, one
//! in [`CHECKS_PER_TIMED`](crate::limits::CHECKS_PER_TIMED), and only where the broker is given one: in the
//! simulation there is none.
//!
//! All of it may cost 1 % of the instructions of a small produce.
//!
//! The stages:
//!
//! ```text
//! queue        a request reaches the kernel -> its handler begins (the wake-up, the rest of a round, the receive)
//! crc          one check of a record set: header, CRC, frames of records
//! append       one write of a partition, by the kernel's side
//! acknowledge  a batch goes to its partition's store -> it is committed (append, its queue, flush)
//! fetch wait   a fetch begins -> it is answered
//! send         an answer is there -> its last byte is in the socket (answers before it, the peer)
//! throttle     for how long clients over their quota are held back
//! ```
//!
//! Kafka's request metrics divide a request differently. These parts of stages exist for them alone:
//!
//! ```text
//! metadata queue  the queue stage of Metadata requests
//! fetch read      a fetch begins -> all its partitions have been read once
//! replicate       the acknowledge stage of batches that wait for followers
//! response queue  the start of the send stage, until the earlier requests of its connection are answered
//! ```

mod clients;
mod diagnostics;
mod forecast;
mod histogram;
mod history;
mod listeners;
mod logs;
mod milestones;
mod oversized;
mod quotas;
mod remote_writes;
mod report;
mod requests;
mod shares;
mod slow;
pub(crate) mod table;
mod trace;
mod transactions;
mod waits;

pub(crate) use clients::{Activity, ClientKey, ClientTable, Rejoin};
pub(crate) use diagnostics::LISTED_PER_SHARD_MAX;
pub use diagnostics::ShardDiagnostics;
pub(crate) use forecast::{Growth, full_after};
pub(crate) use histogram::Seen;
pub use histogram::{Histogram, Snapshot};
pub(crate) use history::{HistoryLog, StallTotal};
pub(crate) use listeners::{Software, count_software};
pub use logs::{Logs, Replicated, Timing, Traffic};
pub(crate) use milestones::{Milestone, Milestones};
pub(crate) use oversized::{Excess, OversizedLog};
pub(crate) use quotas::{QuotaKind, QuotaSource, QuotaUsage};
pub(crate) use remote_writes::{
    RemotePartitionReport, RemoteTopicReport, RemoteWriteCounters, RemoteWriteReport,
};
pub use report::{
    ApiReport, ClusterReport, ControllerCounters, FollowerReport, LogReport, MemberReport,
    QuarantineReport, Report, Row, Unsynced,
};
pub(crate) use report::{
    JournalCounters, RemoteReadCounters, ShardMoveCounters, ShardReport, StagingCounters,
};
pub use requests::{
    Authentications, Class, Counters, FETCH_OF_FOLLOWER, Meter, Requests, ShardTraffic,
};
pub(crate) use shares::{ShareCounters, ShareReport};
pub(crate) use slow::{Arrival, Origin, SLOW_PER_MINUTE};
pub(crate) use trace::Timeline;
pub(crate) use waits::{Wait, WaitFor, Waits};

pub use crate::compat::server::Supplement;
pub use transactions::TransactionReport;
pub(crate) use transactions::{OpenTransaction, PartitionTransactions};
