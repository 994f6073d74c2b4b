//! Whether the processes of the other brokers live, as a controller sees it.
//!
//! A silent broker is fenced when its session ends, after seconds. But when a process dies, its machine closes its
//! connections and refuses new ones within milliseconds. So the controller keeps an idle connection to each broker.
//!
//! A firewall refuses connections too, so a broker is reported as ended only if it has also closed the connections that
//! carried its heartbeats and, if it is a voter, its statuses. A proxy that restarts does both, so even that is no proof.
//!
//! A machine that dies closes nothing. So a broker that misses its heartbeats is probed with new connections, which the
//! kernel of a living machine accepts however busy or paused the process is. If those get no answer either while other
//! nodes are heard, the broker is reported as unreachable.
//!
//! After either report the broker may be alive, so the controller fails over only the partitions that lose nothing by that.
//!
//! A broker that was never reached is left to its session: its address may be one that only others reach.

use super::peers::{PeerContext, PeerId, Peers};
use crate::controller::Loss;
use crate::mail::{Pulse, PulseSource};
use crate::shard::{Shard, address_of};
use crate::sorted::SortedMap;
use crate::types::{NodeId, Now};

/// A process that outlives the refusal of its port by more than this was not ended by it, in microseconds.
const SAME_EVENT_US: u64 = 1_000_000;
/// How long such a process has to replace a closed connection, in microseconds.
const RECONNECT_US: u64 = 5_000_000;

/// The shortest silence after which a broker is probed, in microseconds.
const SILENCE_US_MIN: u64 = 500_000;
/// How long a probe waits for its connection at least, in microseconds, and in round trips.
const PROBE_US: u64 = 300_000;
const PROBE_ROUND_TRIPS: u64 = 3;
/// For so long into a silence, a probe that was answered is repeated, in microseconds. Later ones would fill the listen queue of a
/// process that is only paused.
const REPROBE_US: u64 = 900_000;
/// So many unanswered probes in a row show a dead machine.
const PROBES: u32 = 2;

/// The other registered brokers.
#[derive(Default)]
pub(super) struct Watch {
    brokers: SortedMap<NodeId, Watched>,
    due_us: Option<u64>,
    /// When [`Watch::probe`] is next due, in microseconds.
    probe_us: Option<u64>,
}

struct Watched {
    /// The epoch of its registration, which identifies its process.
    epoch: i64,
    /// The idle connection, while the broker is not fenced.
    peer: Option<PeerId>,
    /// The connection that is attempted while the broker is silent.
    probe: Option<PeerId>,
    /// When that attempt began, in microseconds.
    probed_us: u64,
    evidence: Evidence,
}

/// What is known of one process.
#[derive(Default)]
struct Evidence {
    was_reached: bool,
    /// Since when its port has been refusing connections, in microseconds.
    refused_us: Option<u64>,
    /// The connections of its latest heartbeat and of its latest status.
    connections: [Option<Inbound>; 2],
    /// How long the latest connection to it took to establish, in microseconds.
    round_trip_us: u64,
    /// What the controller has been told.
    reported: Option<Loss>,
}

#[derive(Clone, Copy)]
struct Inbound {
    id: u64,
    heard_us: u64,
    /// The longest recent interval between two pulses on this connection, in microseconds.
    interval_us: Option<u64>,
    /// This node has stood still since the last pulse.
    is_interrupted: bool,
    closed_us: Option<u64>,
}

impl Evidence {
    fn on_pulse(&mut self, now_us: u64, pulse: Pulse) {
        let latest = &mut self.connections[usize::from(pulse.is_status())];
        if !pulse.is_closed {
            let before = latest.filter(|it| it.id == pulse.connection);
            *latest = Some(Inbound {
                interval_us: before.and_then(|it| match it.is_interrupted {
                    true => it.interval_us,
                    false => {
                        Some((now_us - it.heard_us).max(it.interval_us.map_or(0, |us| us - us / 8)))
                    }
                }),
                is_interrupted: false,
                id: pulse.connection,
                heard_us: now_us,
                closed_us: None,
            });
        } else if let Some(latest) = latest.as_mut().filter(|it| it.id == pulse.connection) {
            latest.closed_us = Some(now_us);
        }
    }

    /// This node has stood still. The time until the next pulse says nothing about the other's interval.
    fn skip_pause(&mut self, now_us: u64) {
        for connection in self.connections.iter_mut().flatten() {
            connection.is_interrupted = connection.heard_us < now_us;
        }
    }

    fn heard_us(&self) -> Option<u64> {
        self.connections
            .iter()
            .flatten()
            .map(|it| it.heard_us)
            .max()
    }

    /// When the process will have missed two pulses, in microseconds.
    fn silent_us(&self) -> Option<u64> {
        let interval_us = self
            .connections
            .iter()
            .flatten()
            .filter_map(|it| it.interval_us)
            .min()?;
        Some(self.heard_us()? + (2 * interval_us).max(SILENCE_US_MIN))
    }

    /// How long a probe waits, in microseconds.
    fn probe_timeout_us(&self) -> u64 {
        (PROBE_ROUND_TRIPS * self.round_trip_us).max(PROBE_US)
    }

    /// From when on the process counts as ended, in microseconds. A connection that has been silent for a session is
    /// no evidence either way: it may be half open, or date from an earlier leadership.
    fn end_us(&self, now_us: u64, session_us: u64) -> Option<u64> {
        let refused_us = self.refused_us?;
        let connections = self.connections.iter().flatten();
        let mut recent = connections.filter(|it| now_us < it.heard_us.saturating_add(session_us));
        let first_us = recent.next()?.closed_us?;
        let closed_us = recent.try_fold(first_us, |us, it| Some(us.max(it.closed_us?)))?;
        let has_outlived_refusal = closed_us > refused_us + SAME_EVENT_US;
        Some(closed_us + u64::from(has_outlived_refusal) * RECONNECT_US)
    }
}

impl Watch {
    /// Turns to the brokers that the image has now.
    pub(super) fn turn(&mut self, shard: &Shard, peers: &mut Peers, context: &mut PeerContext<'_>) {
        let (image, config) = (shard.committed_image(), shard.config());
        self.brokers.retain(|id, watched| {
            let broker = image.broker(*id).filter(|it| it.epoch == watched.epoch);
            if let Some(peer) = watched.peer.take_if(|_| broker.is_none_or(|it| it.fenced)) {
                peers.remove(peer, context);
                (watched.evidence.was_reached, watched.evidence.refused_us) = (false, None);
            }
            if let Some(probe) = watched.probe.take_if(|_| watched.peer.is_none()) {
                peers.remove(probe, context);
            }
            broker.is_some()
        });
        for broker in image.brokers().filter(|it| it.id != config.node_id) {
            let watched = self.brokers.entry(broker.id).or_insert_with(|| Watched {
                epoch: broker.epoch,
                peer: None,
                probe: None,
                probed_us: 0,
                evidence: Evidence::default(),
            });
            if !broker.fenced && watched.peer.is_none() {
                // A controller without a broker knows no inter-broker listener, and any port will do.
                let first = broker
                    .endpoints
                    .first()
                    .filter(|_| config.inter_broker_listener.is_empty());
                let listener = first.map_or(&config.inter_broker_listener, |it| &it.name);
                let address = address_of(image, broker.id, listener);
                watched.peer = address.map(|address| peers.watch(address, context));
            }
        }
    }

    /// When [`Watch::report`] is next due, in microseconds.
    pub(super) fn poll_timeout(&self) -> Option<u64> {
        self.due_us.into_iter().chain(self.probe_us).min()
    }

    /// Probes the brokers that are silent, and reports those whose machines do not answer.
    pub(super) fn probe(
        &mut self,
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        let now_us = context.now.monotonic_us;
        self.notice_pause(now_us);
        if self.probe_us.take_if(|due_us| *due_us <= now_us).is_none()
            || !shard.config().detects_dead_machines()
        {
            return;
        }
        // While nobody is heard the fault may be this node's, and unanswered probes prove nothing.
        let mut heard = self
            .brokers
            .values()
            .filter_map(|watched| watched.evidence.heard_us());
        let hears_others = heard.any(|heard_us| now_us < heard_us + SILENCE_US_MIN);
        for (id, watched) in self.brokers.iter_mut() {
            let evidence = &mut watched.evidence;
            let is_watched = evidence.was_reached && evidence.reported.is_none();
            let (peer, silent_us) = (watched.peer.filter(|_| is_watched), evidence.silent_us());
            let silent = peer
                .zip(silent_us)
                .filter(|(_, silent_us)| hears_others && *silent_us <= now_us);
            // A node whose shard is blocked by its disk stops answering once a connection waits in its queue.
            let is_repeated = watched.probed_us + PROBE_US / 2 <= now_us
                && silent_us.is_some_and(|silent_us| now_us < silent_us + REPROBE_US);
            if let Some(probe) = watched
                .probe
                .take_if(|probe| silent.is_none() || is_repeated && peers.is_connected(*probe))
            {
                evidence.round_trip_us = peers.connect_us(probe).unwrap_or(evidence.round_trip_us);
                peers.remove(probe, context);
            }
            let mut due_us = silent_us.filter(|silent_us| peer.is_some() && now_us < *silent_us);
            if let Some((peer, _)) = silent {
                let address = peers.address(peer).clone();
                let probe = *watched.probe.get_or_insert_with(|| {
                    watched.probed_us = now_us;
                    peers.probe(address, evidence.probe_timeout_us(), context)
                });
                if peers.silent_calls(probe) >= PROBES {
                    warn!(
                        "broker {id} is silent and accepts no connection, as when its machine is down or its disk hangs"
                    );
                    evidence.reported = Some(Loss::Unreachable);
                    shard.machine_died(context.now, *id, watched.epoch, context.out);
                }
                due_us = Some(now_us + PROBE_US / 4);
            }
            self.probe_us = self.probe_us.into_iter().chain(due_us).min();
        }
    }

    /// Keeps a pause of this node, which an overdue probe shows, out of the other nodes' intervals.
    fn notice_pause(&mut self, now_us: u64) {
        if let Some(due_us) = self
            .probe_us
            .as_mut()
            .filter(|due_us| **due_us + PROBE_US < now_us)
        {
            *due_us = now_us;
            self.brokers
                .values_mut()
                .for_each(|watched| watched.evidence.skip_pause(now_us));
        }
    }

    fn evidence_of(&mut self, peer: PeerId) -> Option<&mut Evidence> {
        let watched = self.brokers.values_mut().find(|it| it.peer == Some(peer))?;
        Some(&mut watched.evidence)
    }

    /// A connection has been established.
    pub(super) fn connected(&mut self, peer: PeerId, peers: &Peers) {
        if let Some(evidence) = self.evidence_of(peer) {
            evidence.was_reached = true;
            evidence.round_trip_us = peers.connect_us(peer).unwrap_or(0);
            // After the process has closed its connections, it may be its successor that listens.
            let mut connections = evidence.connections.iter().flatten();
            if connections.any(|it| it.closed_us.is_none()) {
                evidence.refused_us = None;
            }
        }
    }

    /// A connection has ended, or could not be established.
    pub(super) fn lost(&mut self, now: Now, peer: PeerId, peers: &Peers, shard: &mut Shard) {
        if let Some(evidence) = self.evidence_of(peer)
            && evidence.was_reached
            && peers.refuses(peer)
        {
            evidence.refused_us.get_or_insert(now.monotonic_us);
            self.report(now, shard);
        }
    }

    /// A node has been heard on a controller listener, or has closed that connection.
    pub(super) fn on_pulse(&mut self, now: Now, pulse: Pulse, peers: &Peers, shard: &mut Shard) {
        self.notice_pause(now.monotonic_us);
        let Some(watched) = self.brokers.get_mut(&pulse.node) else {
            return;
        };
        let is_registered_process = match pulse.source {
            PulseSource::Broker { epoch } => epoch == watched.epoch,
            PulseSource::Voter { incarnation } => {
                let broker = shard.committed_image().broker(pulse.node);
                broker.is_some_and(|it| (it.epoch, it.incarnation) == (watched.epoch, incarnation))
            }
        };
        if !is_registered_process {
            return;
        }
        let evidence = &mut watched.evidence;
        evidence.on_pulse(now.monotonic_us, pulse);
        self.probe_us
            .get_or_insert(now.monotonic_us + SILENCE_US_MIN);
        if pulse.is_closed {
            return self.report(now, shard);
        }
        if watched.peer.is_some_and(|peer| peers.is_connected(peer)) {
            evidence.refused_us = None;
        }
        if evidence.reported.take().is_some()
            && let Some(host) = shard.voter_host_mut()
        {
            host.process_heard(pulse.node);
        }
    }

    /// Tells the controller of the processes that have ended.
    pub(super) fn report(&mut self, now: Now, shard: &mut Shard) {
        let session_ms = shard.config().replication.session_timeout_ms;
        let (now_us, session_us) = (now.monotonic_us, session_ms.saturating_mul(1000));
        self.due_us = None;
        for (id, watched) in self.brokers.iter_mut() {
            let evidence = &watched.evidence;
            // A single controller is the only one to send heartbeats to, so their absence is evidence too.
            let is_unheard =
                shard.has_controller() && evidence.connections.iter().all(Option::is_none);
            let end_us = match evidence.refused_us {
                Some(refused_us) if is_unheard => Some(refused_us + RECONNECT_US),
                _ => evidence.end_us(now_us, session_us),
            };
            match end_us {
                Some(end_us) if now_us < end_us => {
                    self.due_us = Some(self.due_us.map_or(end_us, |us| us.min(end_us)));
                }
                Some(_) if watched.evidence.reported != Some(Loss::Ended) => {
                    watched.evidence.reported = Some(Loss::Ended);
                    shard.process_ended(*id, watched.epoch);
                }
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Uuid;

    const SESSION_US: u64 = 9_000_000;
    const HEARTBEAT: PulseSource = PulseSource::Broker { epoch: 7 };
    const STATUS: PulseSource = PulseSource::Voter {
        incarnation: Uuid::ZERO,
    };

    /// A process whose port has been refused since time 0, after these events: source, connection, and whether it closed.
    fn refused(now_us: u64, events: &[(PulseSource, u64, bool)]) -> Evidence {
        let mut evidence = Evidence {
            refused_us: Some(0),
            ..Evidence::default()
        };
        for &(source, connection, is_closed) in events {
            let pulse = Pulse {
                node: NodeId(2),
                source,
                connection,
                is_closed,
            };
            evidence.on_pulse(now_us, pulse);
        }
        evidence
    }

    #[test]
    fn refused_port_ends_a_session_only_with_the_brokers_own_connections() {
        let end_us = |events: &[_]| refused(5, events).end_us(5, SESSION_US);
        let (heard, closed) = ((HEARTBEAT, 1, false), (HEARTBEAT, 1, true));
        assert_eq!(end_us(&[]), None);
        assert_eq!(end_us(&[heard]), None);
        assert_eq!(end_us(&[heard, closed]), Some(5));
        assert_eq!(end_us(&[heard, (HEARTBEAT, 2, false), closed]), None);
        assert_eq!(end_us(&[heard, (STATUS, 3, false), closed]), None);
        assert_eq!(end_us(&[(STATUS, 3, false), (STATUS, 3, true)]), Some(5));
    }

    #[test]
    fn broker_is_silent_after_two_of_its_usual_intervals() {
        let mut evidence = refused(0, &[(HEARTBEAT, 1, false)]);
        assert_eq!(evidence.silent_us(), None);
        let pulse = Pulse {
            node: NodeId(2),
            source: HEARTBEAT,
            connection: 1,
            is_closed: false,
        };
        evidence.on_pulse(2_000_000, pulse);
        assert_eq!(evidence.silent_us(), Some(6_000_000));
        evidence.on_pulse(2_000_001, pulse);
        assert_eq!(evidence.silent_us(), Some(5_500_001));
    }

    #[test]
    fn probe_of_a_distant_broker_waits_for_several_round_trips() {
        let timeouts_us = [200, 250_000].map(|round_trip_us| {
            let evidence = Evidence {
                round_trip_us,
                ..Evidence::default()
            };
            evidence.probe_timeout_us()
        });
        assert_eq!(timeouts_us, [300_000, 750_000]);
    }

    #[test]
    fn pause_of_this_node_does_not_lengthen_a_brokers_interval() {
        let mut evidence = refused(0, &[(HEARTBEAT, 1, false)]);
        let pulse = Pulse {
            node: NodeId(2),
            source: HEARTBEAT,
            connection: 1,
            is_closed: false,
        };
        evidence.on_pulse(250_000, pulse);
        evidence.skip_pause(5_000_000);
        evidence.on_pulse(5_000_000, pulse);
        assert_eq!(evidence.silent_us(), Some(5_500_000));
    }

    #[test]
    fn broker_that_outlives_the_refusal_has_time_to_reconnect() {
        let now_us = 2 * SAME_EVENT_US;
        let evidence = refused(now_us, &[(HEARTBEAT, 1, false), (HEARTBEAT, 1, true)]);
        let end_us = evidence.end_us(now_us, SESSION_US);
        assert_eq!(end_us, Some(now_us + RECONNECT_US));
        assert_eq!(evidence.end_us(now_us + SESSION_US, SESSION_US), None);
    }
}
