//! The last rebalances of a coordinator's groups, for diagnostics. They are kept in memory only, and are lost when the
//! coordinator moves.

use super::coordinator::Coordinator;
use crate::types::Now;
use millstream_client::diagnostics::{Rebalance, RebalanceCause, clip};
use std::collections::VecDeque;

/// The events that are kept of one group...
const PER_GROUP_MAX: usize = 20;
/// ...and of all groups of a coordinator.
const EVENTS_MAX: usize = 512;

/// How the reason begins with which the Java consumer leaves after `max.poll.interval.ms`...
const POLL_TIMEOUT_REASON: &str = "consumer poll timeout has expired";
/// ...and joins again after a change of its topics.
const METADATA_REASON: &str = "cached metadata has changed";

/// What caused a rebalance.
pub(in crate::group) struct Trigger<'a> {
    pub(in crate::group) cause: RebalanceCause,
    pub(in crate::group) member_id: &'a str,
    pub(in crate::group) client_id: &'a str,
    /// As Kafka writes it: `/127.0.0.1`.
    pub(in crate::group) client_host: &'a str,
    pub(in crate::group) timeout_ms: i32,
    pub(in crate::group) reason: Option<&'a str>,
}

impl Trigger<'_> {
    /// The event that ends this generation or epoch of a group.
    pub(in crate::group) fn event(
        &self,
        now: Now,
        group: &str,
        protocol: &str,
        generation: i32,
    ) -> Rebalance {
        let reason = self.reason.filter(|reason| !reason.is_empty());
        let says = |start| reason.is_some_and(|reason| reason.starts_with(start));
        Rebalance {
            at_ms: now.wall.0,
            group: group.to_owned(),
            protocol: protocol.to_owned(),
            generation,
            cause: match self.cause {
                RebalanceCause::Leave if says(POLL_TIMEOUT_REASON) => {
                    RebalanceCause::MaxPollInterval
                }
                RebalanceCause::Rejoin if says(METADATA_REASON) => RebalanceCause::MetadataChange,
                cause => cause,
            },
            member_id: clip(self.member_id).to_owned(),
            client_id: clip(self.client_id).to_owned(),
            client_host: self.client_host.trim_start_matches('/').to_owned(),
            timeout_ms: self.timeout_ms,
            reason: reason.map(|reason| clip(reason).to_owned()),
            rejoined: false,
        }
    }
}

/// Events, oldest first.
#[derive(Default, Debug)]
pub(in crate::group) struct History(VecDeque<Rebalance>);

impl History {
    pub(in crate::group) fn record(&mut self, event: Rebalance) {
        // A clipped id would be checked against the ACLs of another group.
        if clip(&event.group) != event.group {
            return;
        }
        let mut of_group = (0..self.0.len()).filter(|index| self.0[*index].group == event.group);
        let oldest = of_group.next();
        if let Some(oldest) = oldest.filter(|_| of_group.count() + 1 >= PER_GROUP_MAX) {
            self.0.remove(oldest);
        } else if self.0.len() == EVENTS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(event);
    }
}

#[doc(hidden)]
impl Coordinator {
    /// The last rebalances of one group or of all, oldest first.
    pub fn rebalances<'a>(&'a self, group: Option<&'a str>) -> impl Iterator<Item = &'a Rebalance> {
        let events = self.history.0.iter();
        events.filter(move |event| group.is_none_or(|group| event.group == group))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_group_does_not_displace_others_and_the_total_is_bounded() {
        let event = |group: &str, generation| Rebalance {
            group: group.to_owned(),
            generation,
            ..Rebalance::default()
        };
        let mut history = History::default();
        history.record(event("quiet", 0));
        (0..1000).for_each(|generation| history.record(event("busy", generation)));
        history.record(event(&"x".repeat(256), 0));
        let generations: Vec<i32> = history.0.iter().map(|event| event.generation).collect();
        assert_eq!(
            generations,
            Vec::from_iter([0].into_iter().chain(980..1000))
        );
        (0..1000).for_each(|index| history.record(event(&index.to_string(), 0)));
        assert_eq!(history.0.len(), EVENTS_MAX);
    }
}
