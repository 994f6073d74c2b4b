//! Exempts the connections of the cluster's nodes from the connection limits (`shard/control/acceptor.rs`).
//!
//! Only a request shows whose a connection is (`api/origin.rs`). Until then it counts as a client's or, if clients have
//! no room, waits on shard 0 as a *candidate*, which is served nothing but its login and ApiVersions. Candidates are few,
//! and give way to newer ones, so that a client which leaks connections locks no broker out.

use super::{ConnectionId, Worker};
use crate::api::origin;
use crate::api::request::Asks;
use crate::mail::{Ask, Mail, Origin, Outbox};
use crate::net::{Disconnect, Frame};
use crate::shard::Candidate;
use crate::sorted::SortedMap;
use crate::types::{Desk, Now, ShardId};
use std::net::IpAddr;

/// A candidate is closed after this much silence, or at a handshake request after this time. In microseconds.
const CANDIDACY_US: u64 = 10_000_000;
/// For this long it keeps its place against others from its address, so that some of a burst complete their logins.
const PROTECTED_US: u64 = 500_000;

/// How a connection counts towards the limits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Standing {
    Client,
    Node,
    /// It counts as a client's until a request shows whose it is.
    Unidentified,
    /// It is not admitted until then.
    Candidate,
}

impl Standing {
    #[inline(always)]
    pub(super) fn is_pending(self) -> bool {
        matches!(self, Standing::Unidentified | Standing::Candidate)
    }
}

/// The candidates that are open, oldest first.
#[derive(Default)]
pub(super) struct Candidates(Vec<Waiting>);

struct Waiting {
    id: ConnectionId,
    address: IpAddr,
    since_us: u64,
    /// The limit that keeps it out as a client.
    refusal: String,
    /// Whether it has counted against its address's rate.
    is_charged: bool,
}

impl Candidates {
    pub(super) fn remove(&mut self, id: ConnectionId) {
        self.0.retain(|it| it.id != id);
    }

    fn is_charged(&self, id: ConnectionId) -> bool {
        self.0.iter().any(|it| it.id == id && it.is_charged)
    }

    /// The index of the one that gives way to a new candidate: the oldest of the address that has most.
    fn displaced_by(&self, address: IpAddr, now_us: u64) -> Option<usize> {
        let mut counts = SortedMap::<IpAddr, usize>::new();
        for address in self.0.iter().map(|it| it.address).chain([address]) {
            *counts.entry(address).or_default() += 1;
        }
        let most = *counts.values().max()?;
        self.0.iter().position(|it| {
            counts[&it.address] == most
                && (counts[&address] < most || it.since_us + PROTECTED_US <= now_us)
        })
    }
}

impl Worker {
    /// Opens a connection beyond the limits. Returns the limit if there is no room for a candidate either.
    #[cold]
    pub(super) fn welcome_candidate(
        &mut self,
        now: Now,
        candidate: Candidate,
        out: &mut Outbox,
    ) -> Result<(), String> {
        let address = candidate.peer.ip();
        if self.candidates.0.len() >= candidate.candidates_max {
            let Some(index) = self.candidates.displaced_by(address, now.monotonic_us) else {
                return Err(candidate.refusal);
            };
            let displaced = self.candidates.0.remove(index);
            self.turn_away(now, displaced.id, displaced.refusal, out);
        }
        let id = self.connections.allocate();
        self.candidates.0.push(Waiting {
            id,
            address,
            since_us: now.monotonic_us,
            refusal: candidate.refusal,
            is_charged: candidate.is_charged,
        });
        let accepted = (candidate.socket, candidate.peer, candidate.listener);
        self.open_connection(now, id, accepted, Standing::Candidate, out);
        Ok(())
    }

    /// How long a connection may be silent, in microseconds.
    pub(super) fn idle_us(&self, standing: Standing) -> Option<u64> {
        let configured = (self.config.connections_idle_ms_max).map(|ms| ms.saturating_mul(1000));
        match standing {
            Standing::Candidate => Some(configured.unwrap_or(u64::MAX).min(CANDIDACY_US)),
            _ => configured,
        }
    }

    /// Settles a connection's standing if this request shows whose it is. Returns whether the request is to be served.
    #[cold]
    #[inline(never)]
    pub(super) fn review_standing(&mut self, now: Now, frame: &Frame, out: &mut Outbox) -> bool {
        let (id, idle_us) = (
            ConnectionId(frame.connection),
            self.idle_us(Standing::Client),
        );
        let Some(live) = self.connections.get_mut(id) else {
            return false;
        };
        let mut asks = Asks::default();
        let origin = origin::identify(&mut context_of!(self, now, live, asks), &frame.pieces);
        let Some(origin) = origin else {
            let is_overdue =
                |it: &&Waiting| it.id == id && it.since_us + CANDIDACY_US <= now.monotonic_us;
            let Some(overdue) = self.candidates.0.iter().find(is_overdue) else {
                return true;
            };
            self.turn_away(now, id, overdue.refusal.clone(), out);
            return false;
        };
        let (own, listener, address) = (self.shard.id(), live.session.listener, live.session.peer);
        if live.standing == Standing::Candidate {
            let is_charged = self.candidates.is_charged(id);
            self.candidates.remove(id);
            let target = match self
                .shard
                .admit(now, (listener, address), (origin, is_charged))
            {
                Ok(target) => target,
                Err(refusal) => {
                    self.turn_away(now, id, refusal, out);
                    return false;
                }
            };
            live.connection.set_idle_us(idle_us);
            // A push link goes to the shard of its partition.
            if target != own && origin != Origin::PushLink {
                live.migrates_to = Some(target);
                live.connection.pause();
            }
        } else if origin != Origin::Client {
            count_node_connection(own, (listener, address), 1, out);
        }
        live.standing = match origin {
            Origin::Client => Standing::Client,
            Origin::Node | Origin::PushLink => Standing::Node,
        };
        true
    }

    fn turn_away(&mut self, now: Now, id: ConnectionId, refusal: String, out: &mut Outbox) {
        self.with_connection(now, id, out, |connection, context| {
            connection.close(Disconnect::Refused(refusal), context);
        });
    }
}

/// Tells the acceptor that it has one connection of a node more, or less.
pub(super) fn count_node_connection(
    own: ShardId,
    (listener, address): (usize, IpAddr),
    change: i32,
    out: &mut Outbox,
) {
    let ask = Ask::CountNodeConnection {
        listener,
        address,
        change,
    };
    let from = Desk::Cluster.of(own);
    out.mail.push_back((ShardId(0), Mail::Ask { from, ask }));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_with_most_candidates_gives_way() {
        let [other, leaker, broker] = [1, 2, 3].map(|host| IpAddr::from([127, 0, 0, host]));
        let waiting = [other, leaker, leaker].map(|address| Waiting {
            id: ConnectionId(0),
            address,
            since_us: 0,
            refusal: String::new(),
            is_charged: true,
        });
        let candidates = Candidates(waiting.into());
        assert_eq!(candidates.displaced_by(broker, 1), Some(1));
        assert_eq!(candidates.displaced_by(leaker, 1), None);
        assert_eq!(candidates.displaced_by(leaker, PROTECTED_US), Some(1));
    }
}
