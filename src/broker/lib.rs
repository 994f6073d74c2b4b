//! Millstream: a log broker for Linux that speaks Kafka's wire protocol and keeps Kafka's files on
//! disk. One pinned thread per core owns its partitions and its io_uring; only budgets and quotas are shared.
//!
//! This page is the architecture. Modules stand in the order in which a record meets them; each may
//! import only what stands in the table of `tests/tidy.rs`.
//!
//! ```text
//! produce   socket -> net: frame in pool pieces -> wire: envelope; record sets stay ranges
//!           -> api/produce -> (mail to the owning shard) -> log: CRC, header, sequence; offsets in place
//!           -> store: one vectored append in flight per partition -> completion -> log end moves
//!           -> waiters -> reply slot -> socket
//!
//! fetch     socket -> net -> wire -> api/fetch -> (mail) -> log: offset -> segment, position
//!           -> reply = [header bytes, file range, bytes, file range ...] -> sendfile
//! ```
//!
//! # The kernel as plain data
//!
//! Nothing between `sys` and the client blocks, locks or reads a clock. Whatever waits is an
//! [`io::Operation`] that goes out and an [`io::Completion`] that comes back; `sys` performs
//! operations for real and `tests/sim` performs the same ones in memory, so that one seed replays a
//! broker of several shards, crash included.
//!
//! # Words of its own
//!
//! | Word | Means |
//! |---|---|
//! | shard | A thread with its own partitions, connections and io_uring |
//! | room | A top-level module |
//! | mail | Messages between shards. An *ask* is a question; its *ticket* says where the answer goes |
//! | piece | A buffer of 64 KiB that received bytes stay in |
//! | lane | The operations of a partition's files that have to run in order |
//! | stray | A partition's directory without a topic |
//! | standing | How far a consumer group has come |

// -- vocabulary
pub mod config;
mod cost;
pub mod metrics;
pub mod mutation;
pub mod text;
pub use millstream_formats::{limits, sorted, types};
// -- the kernel, fenced
pub mod io;
pub mod sys;
// -- pure: bytes and decisions
pub mod controller;
pub mod group;
pub mod log;
pub mod metadata;
mod quorum;
pub mod quota;
pub mod replica;
pub mod security;
pub mod txn;
pub use millstream_formats::{batch, wire};
// -- the machine
pub mod api;
pub mod cluster;
pub mod console;
pub mod net;
pub mod recover;
pub mod server;
pub mod shard;
pub mod store;

/// What the other packages of the workspace need beyond the released API. It may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::config::client_file::ClientFile;
    pub use crate::config::shard_cpus::listed_cpus;
    pub use crate::mutation::bug::Bug;
    pub use crate::server::http::password::check_metrics_password;
    pub use crate::server::round::{Batch, Command, Host, Round};
    pub use crate::store::Task;
    pub use crate::sys::tls::enable_key_choice;

    /// A TLS client for the current stores of a loaded listener, which presents no certificate.
    pub fn anonymous_connector(
        listener: &crate::config::ListenerSpec,
    ) -> Result<millstream_auth::tls::TlsConnector, String> {
        let tls = listener.tls().ok_or("the listener has no TLS stores")?;
        millstream_auth::internal::anonymous_connector(tls)
    }

    /// The SASL mechanisms that a loaded listener currently accepts.
    pub fn enabled_mechanisms(
        listener: &crate::config::ListenerSpec,
    ) -> Vec<millstream_auth::sasl::Mechanism> {
        let credentials = listener.credentials().ok();
        let server = credentials.and_then(|credentials| credentials.sasl_server.as_ref());
        server.map_or_else(Vec::new, |server| server.mechanisms().collect())
    }
}
