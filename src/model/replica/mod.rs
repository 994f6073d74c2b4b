//! Replication of partitions, as Kafka does it (KIP-101, KIP-279, KIP-320, KIP-497, KIP-903, KIP-966): what a
//! leader knows of its followers, and what a follower asks its leader and does with the answers.
//!
//! ```text
//! leader    appends, fetches of followers -> Leadership -> high watermark, changes of the in-sync set
//! follower  Fetcher -> FetchPlan -> the leader's answer -> Fetcher -> steps: append, cut, begin again, marks
//! ```
//!
//! Both are plain machines: no sockets, no files, no clocks. The metadata decides who leads; an image is taken
//! over by [`Leadership::install`], and by [`Fetcher::follow`] and [`Fetcher::unfollow`].
//!
//! Invariants:
//! - A record below the high watermark is in the log of every member of the in-sync set, and of every member
//!   that an unanswered change would add.
//! - The high watermark of one leadership never goes back.
//! - A follower asks for an offset only once everything before it is in its log.
//! - A log is cut by the history of leader epochs, never by the high watermark.

mod divergence;
mod errors;
pub(crate) mod fetcher;
pub(crate) mod leadership;
pub(crate) mod membership;
mod start;
mod tier;

pub use divergence::{Comparison, EpochEnd, compare};
pub use fetcher::Transferred;
pub use fetcher::{
    FetchPartition, FetchPlan, Fetcher, FetcherConfig, LeaderOffsets, Marks, PartitionAnswer,
    Position, Step,
};
pub use leadership::LastFetch;
pub use leadership::SILENT_CHECKS;
pub use leadership::{
    Acknowledgement, Brokers, FetchRefusal, FollowerFetch, FollowerState, Leadership,
    LeadershipConfig, MinInSync, NotEnoughReplicas,
};
pub use membership::{ChangeAnswer, InSyncBroker, IsrChange};
pub use start::{StartFinding, StartInquiry, StartQuery};
pub use tier::{TierInquiry, TierQuery, TierStart, TierStep, TierTicket};

#[cfg(test)]
mod tests;
