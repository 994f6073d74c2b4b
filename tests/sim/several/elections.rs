//! Judges each decision of the controller against the fault model in `mod.rs`: who may lead, who may stop being a
//! candidate (a member of the ISR or the ELR), and which elections may lose records.

use super::cluster::registered_machine;
use super::ledger::{Ledger, PartitionKey};
use super::replicas::describe;
use millstream::metadata::announced_acks::needs_handover;
use millstream::metadata::{Image, NO_LEADER, Partition, Resource};
use millstream::types::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// What the simulation knows about the replicas and the controller cannot know.
#[derive(Default)]
pub struct Elections {
    partitions: BTreeMap<PartitionKey, History>,
    /// Brokers that have lost data since they last registered.
    unreported: BTreeSet<NodeId>,
    /// Brokers that have registered and are not unfenced yet.
    restarted: BTreeSet<NodeId>,
}

#[derive(Default)]
struct History {
    /// A broker that has run from a backup of the controller's node since it last joined the ISR.
    impersonated: Option<NodeId>,
    last_leader: Option<NodeId>,
    /// Brokers that have lost data since they last joined the ISR.
    damaged: BTreeSet<NodeId>,
    /// Every candidate has shut down uncleanly since the last election.
    is_exhausted: bool,
    /// The partition has no leader, and its candidate stays in the ISR whatever happens to it.
    is_offline_without_elr: bool,
    /// The only damaged replica, if its log is gone altogether and the assignment has not changed since.
    erased: Option<NodeId>,
    /// From `cluster recover` until the partition has a leader: whether an intact candidate has survived.
    has_survivor: Option<bool>,
}

impl Elections {
    /// A broker has lost its page cache or a disk.
    pub fn damage(&mut self, node: NodeId) {
        self.unreported.insert(node);
        for history in self.partitions.values_mut() {
            history.damaged.insert(node);
            history.erased = None;
        }
    }

    /// A damaged broker has no log of the partition any more.
    pub fn erase(&mut self, node: NodeId, key: PartitionKey, partition: &Partition) {
        let history = self.partitions.entry(key).or_default();
        let damaged = partition
            .replicas
            .iter()
            .filter(|replica| history.damaged.contains(replica));
        if partition.replicas.len() > 1 && damaged.eq([&node]) {
            history.erased = Some(node);
        }
    }

    /// Whether the broker must have the committed records of every partition whose ISR names it.
    pub fn is_accountable(&self, node: NodeId) -> bool {
        !self.unreported.contains(&node)
    }

    /// Whether the broker is in the ISR of a partition that is offline without an ELR, for want of a better candidate: it is
    /// damaged, or stands in for those that `cluster recover` has lost. Its election is judged instead.
    pub fn is_last_resort(&self, node: NodeId, key: PartitionKey) -> bool {
        self.partitions.get(&key).is_some_and(|history| {
            history.is_offline_without_elr
                && (history.damaged.contains(&node) || history.has_survivor == Some(false))
        })
    }

    /// The controller's node runs from a backup. Its broker may get the epoch of the real one again, and acknowledge
    /// records in that one's name.
    pub fn impersonate(&mut self, node: NodeId) {
        for history in self.partitions.values_mut() {
            history.impersonated = Some(node);
        }
    }

    /// Whether the real disks of that broker may lack records that were acknowledged in its name.
    pub fn was_impersonated(&self, node: NodeId, key: PartitionKey) -> bool {
        self.partitions
            .get(&key)
            .is_some_and(|history| history.impersonated == Some(node))
    }

    /// The metadata is lost, and `cluster recover` chooses new candidates by their logs.
    pub fn recover(&mut self, lost: &Image, recovered: &Image) {
        // A deleted topic that no copy of the metadata remembers returns from the directory of a broker that missed the
        // deletion. It has no records to lose.
        for (topic, index, _) in recovered.partitions() {
            if lost.topic_by_id(topic.id).is_none() {
                let history = self.partitions.entry((topic.id, index.0)).or_default();
                history.has_survivor = Some(false);
            }
        }
        for (topic, index, partition) in lost.partitions() {
            let history = self.partitions.entry((topic.id, index.0)).or_default();
            let has_survivor = candidates(partition).any(|node| !history.damaged.contains(&node));
            history.has_survivor = Some(has_survivor && history.has_survivor != Some(false));
        }
    }

    /// Checks the step from the ledger's image to the next. Returns the partitions whose new leader may
    /// legitimately lack committed records.
    pub fn judge(&mut self, ledger: &Ledger, next: &Image) -> Vec<PartitionKey> {
        self.note_registrations(&ledger.image, next);
        let mut lossy = Vec::new();
        for (topic, index, after) in next.partitions() {
            let key = (topic.id, index.0);
            let history = self.partitions.entry(key).or_default();
            history.damaged.extend(&self.unreported);
            let keeps_elr = ledger.image.keeps_elr() && next.keeps_elr();
            history.is_offline_without_elr = after.leader == NO_LEADER
                && !after.isr.is_empty()
                && (history.is_offline_without_elr || !keeps_elr);
            if let Some((_, before)) = ledger.image.partition(topic.id, index) {
                let change = Change {
                    topic: &topic.name,
                    key,
                    before,
                    after,
                    restarted: &self.restarted,
                    is_empty: ledger.is_empty(key),
                    keeps_elr,
                    loses_leader_of_acks: before.leader_epoch != after.leader_epoch
                        && before.isr.iter().any(|node| {
                            !after.isr.contains(node)
                                && [&ledger.image, next]
                                    .iter()
                                    .any(|image| needs_handover(image, *node, topic.id))
                        }),
                };
                history.is_exhausted |= change.exhausts_candidates();
                if before == after {
                    continue;
                }
                history
                    .erased
                    .take_if(|_| before.replicas != after.replicas);
                let removed = before
                    .replicas
                    .iter()
                    .filter(|node| !after.replicas.contains(node));
                history.damaged.extend(removed);
                let is_unclean_allowed = ledger.allows_unclean_election(&topic.name, index.0);
                if !is_unclean_allowed && history.has_survivor.is_none() {
                    change.check_candidates(min_isr(next, &topic.name, after));
                }
                if history.is_lossy(&change, is_unclean_allowed) {
                    lossy.push(key);
                }
                // One batch may fence the leader and its successor.
                let last_known = match change.keeps_elr {
                    true => &after.last_known_elr,
                    false => &after.isr,
                };
                if let [last] = last_known[..]
                    && before.leader != NO_LEADER
                    && is_candidate(after, last)
                {
                    history.last_leader = Some(last);
                }
            }
            if after.leader != NO_LEADER {
                history.last_leader = Some(after.leader);
                history.is_exhausted = false;
                history.has_survivor = None;
            }
            let is_damaged = |node: &NodeId| {
                self.unreported.contains(node)
                    || !after.isr.contains(node)
                    || history.is_offline_without_elr
            };
            history.damaged.retain(is_damaged);
            history
                .impersonated
                .take_if(|node| after.isr.contains(node));
            history
                .erased
                .take_if(|node| !history.damaged.contains(node));
        }
        let is_fenced = |node: &NodeId| next.broker(*node).is_some_and(|broker| broker.fenced);
        self.restarted.retain(is_fenced);
        lossy
    }

    fn note_registrations(&mut self, before: &Image, after: &Image) {
        for broker in after.brokers() {
            let node = broker.id;
            if before.broker(node).map(|known| known.incarnation) == Some(broker.incarnation) {
                continue;
            }
            if registered_machine(before, node) != registered_machine(after, node) {
                self.damage(node);
            }
            self.unreported.remove(&node);
            self.restarted.insert(node);
        }
    }
}

impl History {
    /// Whether the change is an election that may lose records. Panics if it is not allowed to.
    fn is_lossy(&self, change: &Change<'_>, is_unclean_allowed: bool) -> bool {
        let leader = change.after.leader;
        if leader == NO_LEADER {
            return false;
        }
        let is_last_damaged = self
            .last_leader
            .is_some_and(|last| self.damaged.contains(&last));
        if let Some(has_survivor) = self.has_survivor {
            let is_unclean = is_unclean_allowed && !is_candidate(change.before, leader);
            return !has_survivor
                || is_unclean
                || self.is_exhausted && (is_last_damaged || self.damaged.contains(&leader));
        }
        // The request that adds a replica to the ISR may complete a reassignment and make it the leader.
        let has_just_joined = change.before.leader != NO_LEADER
            && !change.after.replicas.contains(&change.before.leader)
            && change.before.removing.contains(&change.before.leader)
            && !change.after.recovering;
        if !self.is_exhausted && (is_candidate(change.before, leader) || has_just_joined) {
            return false;
        }

        // If the last leader is intact, the most complete log has all that it has.
        if !is_unclean_allowed && compares_logs(change.before) {
            assert!(
                self.erased != Some(leader) || change.is_empty,
                "a replica without its log is elected over intact ones: {change}"
            );
            return self.is_exhausted && is_last_damaged;
        }
        if self.last_leader == Some(leader) && !is_last_damaged {
            return false;
        }
        assert!(
            is_unclean_allowed || self.is_exhausted && (is_last_damaged || change.is_empty),
            "an unclean election that nobody allowed: {change}"
        );
        assert!(
            is_unclean_allowed
                || change.keeps_elr
                || is_candidate(change.before, leader)
                || change.before.isr.is_empty()
                || change
                    .before
                    .isr
                    .iter()
                    .any(|node| change.restarted.contains(node)),
            "without the ELR feature, a replica is elected although the ISR has not reported a lost log: {change}"
        );
        assert!(
            is_unclean_allowed || self.erased != Some(leader),
            "a replica without its log is elected over intact ones: {change}"
        );
        true
    }
}

struct Change<'a> {
    topic: &'a str,
    key: PartitionKey,
    before: &'a Partition,
    after: &'a Partition,
    restarted: &'a BTreeSet<NodeId>,
    /// Nothing is committed, so the last leader may never have created its log.
    is_empty: bool,
    /// The ELR feature is enabled before and after.
    keeps_elr: bool,
    /// The leader changes, and a broker that serves `acks=1` leaves the ISR. If it led, the ELR lacks records that it has
    /// acknowledged.
    loses_leader_of_acks: bool,
}

impl Change<'_> {
    /// Whether the last candidate has reported an unclean shutdown. An only replica stays a candidate regardless,
    /// and so does the last member of the ISR without the ELR feature.
    fn exhausts_candidates(&self) -> bool {
        let stays = |node: NodeId| {
            // A partition that went offline with an ELR keeps it, and elects from it.
            let is_without_elr = !self.keeps_elr && !self.before.isr.is_empty();
            self.after.replicas.len() == 1 || is_without_elr && self.after.isr == [node]
        };
        let is_withdrawn = |node: NodeId| {
            self.restarted.contains(&node) && (stays(node) || !is_candidate(self.after, node))
        };
        candidates(self.before).next().is_some() && candidates(self.before).all(is_withdrawn)
    }

    /// Below `min.insync.replicas` a replica that leaves the ISR stays a candidate, and so does every candidate of a
    /// partition without a leader, until its broker restarts or a leader that serves `acks=1` leaves after it.
    fn check_candidates(&self, min_isr: usize) {
        let (before, after) = (self.before, self.after);
        let is_accounted_for = |node: &NodeId| {
            is_candidate(after, *node)
                || self.restarted.contains(node)
                || self.loses_leader_of_acks && after.last_known_elr.contains(node)
        };
        let staying = before
            .isr
            .iter()
            .filter(|node| after.isr.is_empty() || after.replicas.contains(node));
        let needed = if self.keeps_elr { min_isr } else { 1 }.min(staying.count());
        let kept = before
            .replicas
            .iter()
            .filter(|node| is_accounted_for(node))
            .count();
        assert!(
            kept >= needed && (!after.isr.is_empty() || before.elr.iter().all(is_accounted_for)),
            "a replica with every committed record may no longer lead: {self}"
        );
    }
}

impl fmt::Display for Change<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [before, after] =
            [self.before, self.after].map(|state| describe((self.topic, self.key, state)));
        write!(f, "{before} became {after}")
    }
}

/// Whether the partition's next leader is chosen by comparing logs.
fn compares_logs(partition: &Partition) -> bool {
    partition.replicas.len() > 1
        && candidates(partition).next().is_none()
        && !partition.last_known_elr.is_empty()
}

fn candidates(partition: &Partition) -> impl Iterator<Item = NodeId> {
    partition.isr.iter().chain(&partition.elr).copied()
}

fn is_candidate(partition: &Partition, node: NodeId) -> bool {
    candidates(partition).any(|candidate| candidate == node)
}

fn min_isr(image: &Image, topic: &str, partition: &Partition) -> usize {
    let configured = [Resource::topic(topic), Resource::cluster()]
        .iter()
        .find_map(|resource| image.config_value(resource, "min.insync.replicas"))
        .map_or(1, |value| value.parse().expect("a number"));
    configured.min(partition.replicas.len())
}
