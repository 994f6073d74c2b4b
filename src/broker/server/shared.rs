//! The little that shards share: memory budgets, quota ledgers, utilization, the throttles of mirrors, share sessions and
//! the durable journals. Only the last three are behind a lock that a shard may wait for, as long as a lookup or the copy
//! of a commit takes.

use super::utilization::Utilization;
use crate::api::share_sessions::ShareSessions;
use crate::cluster::Throttles;
use crate::config::BrokerConfig;
use crate::cost::ClientMemory;
use crate::io::Semaphore;
use crate::limits;
use crate::net::Budget;
use crate::shard::SharedLimits;

/// The default request budget grows by this much with each shard beyond [`limits::REQUEST_BUDGET_BYTES`].
const REQUEST_BYTES_PER_SHARD: usize = 16 << 20;

/// Receive buffers that all shards together keep on each of their pools' lists, and the least that one does.
const POOL_PIECES: usize = 4096;
const POOL_PIECES_PER_SHARD_MIN: usize = 64;

/// One broker's shared state. Clones refer to the same.
#[derive(Clone)]
pub(super) struct Shared {
    pub(super) requests: SharedBudget,
    /// For the responses of other brokers.
    pub(super) responses: SharedBudget,
    pub(super) client_memory: ClientMemory,
    pub(super) share_sessions: ShareSessions,
    pub(super) limits: SharedLimits,
    pub(super) utilization: Utilization,
    pub(super) mirror_throttles: Throttles,
}

/// Several requests of the clients' default maximum size.
const REQUEST_RESERVE_BYTES_MAX: usize = 8 << 20;

/// Half of a budget is divided among the shards, which use their parts without synchronization. They borrow the rest.
#[derive(Clone)]
pub(super) struct SharedBudget {
    per_shard: usize,
    overflow: Option<Semaphore>,
    frame_max: usize,
}

impl Shared {
    pub(super) fn new(config: &BrokerConfig) -> Shared {
        let shards = usize::from(config.shards);
        let default = limits::REQUEST_BUDGET_BYTES.max(shards * REQUEST_BYTES_PER_SHARD);
        let default = config.fitted_budget(default);
        let requests = config
            .queued_request_bytes_max
            .map_or(default, |bytes| bytes as usize);
        let responses = default.min(shards * limits::PEER_BUDGET_BYTES);
        Shared {
            requests: SharedBudget::new(requests, config.socket_request_bytes_max as usize, shards),
            responses: SharedBudget::new(responses, limits::PEER_BUDGET_BYTES, shards),
            client_memory: ClientMemory::default(),
            share_sessions: ShareSessions::default(),
            limits: SharedLimits::new(config),
            utilization: Utilization::new(config.shards),
            mirror_throttles: Throttles::default(),
        }
    }
}

impl SharedBudget {
    /// There is always room for one frame of `frame_max` bytes.
    fn new(total: usize, frame_max: usize, shards: usize) -> SharedBudget {
        if shards == 1 {
            return SharedBudget {
                per_shard: total.max(frame_max),
                overflow: None,
                frame_max,
            };
        }
        SharedBudget {
            per_shard: (total / 2 / shards).max(1),
            overflow: Some(Semaphore::new((total / 2).max(frame_max))),
            frame_max,
        }
    }

    pub(super) fn for_shard(&self, headroom: usize) -> Budget {
        Budget::with_headroom(self.per_shard, headroom).with_overflow(self.overflow.clone())
    }

    /// The same, with the provisions against clients on slow links.
    pub(super) fn for_clients(&self, headroom: usize) -> Budget {
        self.for_shard(headroom)
            .with_reserve((self.per_shard / 4).min(REQUEST_RESERVE_BYTES_MAX))
            .with_partial_frames(self.frame_max)
    }
}

/// How many receive buffers one of that many shards keeps for reuse.
pub(super) fn pool_pieces(config: &BrokerConfig, shards: u16) -> usize {
    // A pool has two lists.
    let piece_bytes = 2 * limits::PIECE_BYTES;
    let pieces = config.fitted_budget(POOL_PIECES * piece_bytes) / piece_bytes;
    (pieces / usize::from(shards)).clamp(POOL_PIECES_PER_SHARD_MIN, limits::POOL_PIECES_KEPT)
}
