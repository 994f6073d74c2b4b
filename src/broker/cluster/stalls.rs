//! Notices a fetch connection that the network has forgotten, as a firewall does when it loses its state.
//!
//! Silence alone proves nothing: the leader may be paused, or the link down or congested. So a follower whose response is
//! overdue probes the leader on a new connection, which those causes delay just as much. It reconnects only if the probe
//! is answered and the fetch connection still brings no byte. Otherwise `replica.socket.timeout.ms` applies.
//!
//! A leader that waits for a slow disk looks the same. The patience therefore doubles with each reconnection, until such
//! a fetch completes.

use super::Question;
use super::followers::Followers;
use super::peers::{PeerContext, PeerId, Peers};
use crate::sorted::SortedMap;
use crate::types::Now;
use crate::wire::ApiVersionsRequest;

/// How often connections with a request in flight are checked. All times are in microseconds.
const INTERVAL_US: u64 = 250_000;
/// How long one may be silent beyond the fetch's own wait before the leader is probed.
const PATIENCE_US: u64 = 1_500_000;
/// The patience doubles at most so often, and is reset this long after the last reconnection.
const DOUBLINGS_MAX: u32 = 5;
const RESET_US: u64 = 60_000_000;
/// After the probe's response, the fetch connection gets this long, and so many of the probe's round trips.
const GRACE_US: u64 = 400_000;
const GRACE_ROUND_TRIPS: u64 = 4;

/// The checks of one shard's fetch connections.
#[derive(Default)]
pub(super) struct Stalls {
    checks: SortedMap<PeerId, Check>,
    due_us: u64,
    /// A request was in flight at the last check, so there may be a probe to close.
    is_active: bool,
}

#[derive(Default)]
struct Check {
    /// [`Peers::progress`] at the last check.
    progress: Option<(u64, u64)>,
    /// When that last changed, or a probe failed.
    silent_since_us: u64,
    probe: Option<Probe>,
    doublings: u32,
    reconnected_us: u64,
}

struct Probe {
    peer: PeerId,
    sent_us: u64,
    /// Known once the leader has responded.
    grace_ends_us: Option<u64>,
}

impl Stalls {
    pub(super) fn poll_timeout(&self, followers: &Followers, peers: &Peers) -> Option<u64> {
        let mut connections = followers.fetch_connections();
        let is_needed = self.is_active || connections.any(|(peer, _)| peers.is_asked(peer));
        is_needed.then_some(self.due_us)
    }

    /// Probes the leaders whose responses are overdue, and gives up the connections that have proved dead.
    pub(super) fn on_timeout(
        &mut self,
        followers: &Followers,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        if context.now.monotonic_us < self.due_us {
            return;
        }
        (self.due_us, self.is_active) = (context.now.monotonic_us + INTERVAL_US, false);
        self.checks.retain(|peer, check| {
            let is_used = followers.fetch_connections().any(|(it, _)| it == *peer);
            if !is_used {
                check.end_probe(peers, context);
            }
            is_used
        });
        for (peer, wait_ends_us) in followers.fetch_connections() {
            let check = self.checks.entry(peer).or_default();
            check.run(peer, wait_ends_us, peers, context);
            self.is_active |= check.progress.is_some();
        }
    }

    /// Sends the probe's request if the new connection is one.
    pub(super) fn on_connected(
        &mut self,
        peer: PeerId,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        if let Some(probe) = self.probe(peer).filter(|_| peers.is_connected(peer)) {
            probe.sent_us = context.now.monotonic_us;
            let request = ApiVersionsRequest::default();
            peers.ask(peer, 0, &request, Question::StallProbe, context);
        }
    }

    pub(super) fn on_response(&mut self, peer: PeerId, now: Now) {
        if let Some(probe) = self.probe(peer) {
            let round_trip_us = now.monotonic_us.saturating_sub(probe.sent_us);
            probe.grace_ends_us =
                Some(now.monotonic_us + GRACE_US + GRACE_ROUND_TRIPS * round_trip_us);
        }
    }

    /// If the lost connection is a probe, the next one follows after the whole patience.
    pub(super) fn on_disconnect(
        &mut self,
        peer: PeerId,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        for check in self.checks.values_mut() {
            if check.probe.as_ref().is_some_and(|it| it.peer == peer) {
                check.end_probe(peers, context);
            }
        }
    }

    fn probe(&mut self, peer: PeerId) -> Option<&mut Probe> {
        let mut probes = self.checks.values_mut().filter_map(|it| it.probe.as_mut());
        probes.find(|probe| probe.peer == peer)
    }
}

impl Check {
    fn run(
        &mut self,
        peer: PeerId,
        wait_ends_us: u64,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        let (progress, now_us) = (peers.progress(peer), context.now.monotonic_us);
        if std::mem::replace(&mut self.progress, progress) != progress || progress.is_none() {
            return self.end_probe(peers, context);
        }
        if self.reconnected_us + RESET_US <= now_us {
            self.doublings = 0;
        }
        let overdue_us = self.silent_since_us.max(wait_ends_us) + (PATIENCE_US << self.doublings);
        match self.probe.as_ref().map(|probe| probe.grace_ends_us) {
            None if overdue_us <= now_us => {
                let address = peers.address(peer).clone();
                self.probe = Some(Probe {
                    peer: peers.add_unlogged(address, context),
                    sent_us: now_us,
                    grace_ends_us: None,
                });
            }
            Some(Some(grace_ends_us)) if grace_ends_us <= now_us => {
                self.end_probe(peers, context);
                self.doublings = (self.doublings + 1).min(DOUBLINGS_MAX);
                self.reconnected_us = now_us;
                let why = "the fetch connection is silent, although a new one works: a firewall may have dropped its state";
                peers.reconnect(peer, why, context);
            }
            _ => {}
        }
    }

    fn end_probe(&mut self, peers: &mut Peers, context: &mut PeerContext<'_>) {
        self.silent_since_us = context.now.monotonic_us;
        if let Some(probe) = self.probe.take() {
            peers.remove(probe.peer, context);
        }
    }
}
