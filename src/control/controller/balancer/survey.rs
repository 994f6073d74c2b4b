//! What each broker is to the balancer, and which goals the cluster's condition allows.

use super::loads::{Loads, Reporting};
use super::planner::Goal;
use crate::controller::capacity::replicas_max;
use crate::controller::support::lacks_store;
use crate::metadata::Image;
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{NodeId, Now};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum State {
    Active,
    Maintenance,
    Decommissioning,
    Away,
    /// Its replicas are rebuilt elsewhere.
    Lost,
}

impl State {
    pub(super) fn name(self) -> &'static str {
        match self {
            State::Active => "active",
            State::Maintenance => "maintenance",
            State::Decommissioning => "decommissioning",
            State::Away => "away",
            State::Lost => "lost",
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Member {
    pub(super) id: NodeId,
    pub(super) rack: Option<String>,
    pub(super) state: State,
    pub(super) reporting: Reporting,
    /// 0 if it takes no copies. A broker that does not report would not throttle them.
    pub(super) replicas_max: usize,
    pub(super) lacks_store: bool,
}

/// A plan holds for as long as this does not change.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(super) struct Survey {
    /// The registered brokers and all others that have replicas, by id.
    pub(super) members: Vec<Member>,
    /// Why the brokers are not evened.
    pub(super) pause: Option<String>,
    /// So many brokers are away that nothing is rebuilt.
    pub(super) is_outage: bool,
}

/// Since when this controller has seen each registered broker inactive, in microseconds. `None` is long enough for any
/// timeout.
#[derive(Default)]
pub(super) struct Absences(SortedMap<NodeId, Option<u64>>);

impl Absences {
    pub(super) fn follow(&mut self, image: &Image, now: Now) {
        self.0
            .retain(|id, _| image.broker(*id).is_some_and(|it| !it.is_active()));
        for broker in image.brokers().filter(|it| !it.is_active()) {
            self.0.entry(broker.id).or_insert(Some(now.monotonic_us));
        }
    }

    /// A rebuild that a predecessor has begun does not wait for the timeout again.
    pub(super) fn inherit_rebuilds(&mut self, image: &Image) {
        for copy in image
            .balancer_copies()
            .filter(|it| it.goal == Goal::Rebuild.name())
        {
            if let Some(since_us) = self.0.get_mut(&copy.from) {
                *since_us = None;
            }
        }
    }

    /// Whether the broker has been inactive for that long, or is not registered.
    pub(super) fn exceeds(&self, image: &Image, id: NodeId, now: Now, ms: u64) -> bool {
        let is_long =
            |since_us: &Option<u64>| since_us.is_none_or(|us| (now.monotonic_us - us) / 1000 >= ms);
        image.broker(id).is_none() || self.0.get(&id).is_some_and(is_long)
    }
}

impl Survey {
    pub(super) fn take(
        image: &Image,
        now: Now,
        (absences, loads): (&Absences, &Loads),
        rebuild_timeout_ms: Option<u64>,
    ) -> Survey {
        let decommissioned: SortedSet<NodeId> = image.brokers_to_decommission().collect();
        let in_maintenance: SortedSet<NodeId> = image.brokers_in_maintenance().collect();
        let outage = outage(image, &decommissioned);
        let is_lost = |id: NodeId| {
            rebuild_timeout_ms.is_some_and(|ms| {
                let is_due = absences.exceeds(image, id, now, ms);
                is_due && (outage.is_none() || image.broker(id).is_none())
            })
        };
        let ids = image.brokers().map(|broker| broker.id);
        let ids: SortedSet<NodeId> = ids.chain(image.replica_holders()).collect();
        let members = ids.iter().map(|&id| {
            let (broker, reporting) = (image.broker(id), loads.reporting(id, now));
            let is_active = broker.is_some_and(|it| it.is_active());
            Member {
                id,
                rack: broker.and_then(|it| it.rack.clone()),
                state: match is_active {
                    _ if decommissioned.contains(&id) => State::Decommissioning,
                    true if in_maintenance.contains(&id) => State::Maintenance,
                    true => State::Active,
                    // An operator knows that it is down, and expects it back.
                    false if in_maintenance.contains(&id) && broker.is_some() => State::Maintenance,
                    false if is_lost(id) => State::Lost,
                    false => State::Away,
                },
                reporting,
                lacks_store: broker.is_some_and(|it| lacks_store(it)),
                replicas_max: broker
                    .filter(|it| it.takes_partitions() && reporting == Reporting::Current)
                    .map_or(0, |it| replicas_max(it).unwrap_or(usize::MAX)),
            }
        });
        let members: Vec<Member> = members.collect();
        let is_outage = outage.is_some();
        let pause = outage.or_else(|| members.iter().find_map(|member| pause(image, member)));
        Survey {
            members,
            pause,
            is_outage,
        }
    }

    pub(super) fn member(&self, id: NodeId) -> Option<&Member> {
        Some(&self.members[self.index(id)?])
    }

    pub(super) fn index(&self, id: NodeId) -> Option<usize> {
        self.members.binary_search_by_key(&id, |it| it.id).ok()
    }

    pub(super) fn awaits_reports(&self) -> bool {
        let mut members = self.members.iter();
        members.any(|member| member.reporting == Reporting::Awaited)
    }
}

/// Describes an absence that is more likely a network's failure than the end of those brokers. Inactive brokers without
/// replicas do not count, so that brokers may be lost one after the other.
fn outage(image: &Image, decommissioned: &SortedSet<NodeId>) -> Option<String> {
    let counted = image.brokers().filter(|broker| {
        !decommissioned.contains(&broker.id)
            && (broker.is_active() || image.broker_load(broker.id).replicas > 0)
    });
    let (mut all, mut away) = (0, 0);
    let mut is_rack_up: SortedMap<&str, bool> = SortedMap::new();
    for broker in counted {
        all += 1;
        away += usize::from(!broker.is_active());
        if let Some(rack) = &broker.rack {
            *is_rack_up.entry(rack).or_default() |= broker.is_active();
        }
    }
    let what = match is_rack_up.iter().find(|(_, is_up)| !**is_up) {
        _ if away > 0 && 2 * away >= all => format!("{away} of {all} brokers are away"),
        Some((rack, _)) => format!("all brokers of rack {rack} are away"),
        None => return None,
    };
    Some(format!(
        "{what}, so nothing is rebuilt: start them, or decommission those that are gone for good"
    ))
}

/// Why evening waits for that broker. It would be undone when the broker is back.
fn pause(image: &Image, member: &Member) -> Option<String> {
    let what = match member.state {
        State::Maintenance => "is in maintenance",
        State::Away if image.broker_load(member.id).replicas > 0 => "is away",
        State::Active if member.reporting == Reporting::Silent => {
            "does not report its load, as Apache Kafka and older releases do not"
        }
        _ => return None,
    };
    Some(format!("broker {} {what}", member.id))
}
