//! The broker as a whole: start, the shards' event loops, mail between them, stop.
//!
//! `boot` reads the log directories and makes one [`Worker`] per shard; a worker is a synchronous
//! machine (events in, operations and mail out). [`serve()`] runs each worker on a pinned thread of its
//! own with a ring of its own; the simulation runs all of them on one thread in virtual time.

mod boot;
mod case_probe;
mod certificates;
pub(crate) mod check;
mod clock_file;
mod complaints;
mod directory_checks;
mod discover;
mod discover_voters;
mod dry_run;
mod duplicates;
mod event_loop;
mod events;
mod first_start;
pub(crate) mod format;
mod history;
#[doc(hidden)]
pub mod http;
mod hung_writes;
mod initial_users;
mod inventory;
mod io_backend;
mod kerberos_check;
mod load_estimate;
mod log_condition;
mod member;
mod metadata_log;
pub(crate) mod mirrors;
mod mounts;
pub mod notify;
mod outbound;
mod peer_tickets;
mod placement;
mod post;
mod preflight;
mod private_files;
mod progress;
mod recent_metadata;
mod requests;
pub(crate) mod restart_trial;
pub(crate) mod round;
pub(crate) mod schema_registry;
mod security;
mod serve;
mod shared;
mod signals;
mod takeover;
mod temporary_dirs;
mod threads;
mod utilization;
mod voter_start;
pub(crate) mod watch;
pub(crate) mod worker;

#[cfg(feature = "mutations")]
pub use crate::quorum::{VoterProbe, VoterProgress};
pub use boot::{Listening, StartError, boot};
pub use http::serve;
pub use member::{Seat, boot_member};
pub use progress::Progress;
pub use serve::chosen_buffer_bytes;
use serve::serve_with;
pub use worker::Worker;

pub use crate::compat::server::Event;
