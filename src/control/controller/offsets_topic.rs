//! Grows the coordinators' topics to their configured replication factor when a cluster gets enough brokers.
//!
//! A single node creates them with one replica, so that it can serve clients. Every broker that is unfenced triggers the
//! reassignment, because any of them may be the last one that was missing. An operator who wants fewer replicas sets the
//! factor.

use super::internal_topics::shortfall;
use super::{Cluster, Draft, Reassignment, Record};
use crate::metadata::{
    ConfigChange, ConfigEdit, ConfigRules, ConfigStep, Decision, Image, NO_LEADER, Resource,
    SHARE_STATE_TOPIC_NAME, TRANSACTIONS_TOPIC_NAME, alter_configs,
};
use crate::sorted::SortedMap;
use crate::types::NodeId;

const MIN_ISR: &str = "min.insync.replicas";
/// The default of `transaction.state.log.min.isr` and of `share.coordinator.state.topic.min.isr`.
const MIN_ISR_DEFAULT: usize = 2;

impl Cluster<'_> {
    /// Adds the reassignments to the decision on a heartbeat, if that unfences its broker.
    pub(crate) fn grow_internal_topic<T>(
        &self,
        heartbeat: Decision<T>,
        broker: NodeId,
        name: &str,
        factor: usize,
    ) -> Decision<T> {
        let is_fenced = |image: &Image| image.broker(broker).is_none_or(|known| known.fenced);
        if heartbeat.records.is_empty()
            || !is_fenced(self.image)
            || shortfall(self.image, name, factor).is_none()
        {
            return heartbeat;
        }
        let mut draft = Draft::new(self.image);
        draft.add(heartbeat.records);
        let plan = plan(&draft.image, name, factor);
        if !is_fenced(&draft.image) && !plan.is_empty() {
            let records = draft.cluster(self.rules).reassign(&plan, true).records;
            // The broker joins even if the replicas do not fit.
            if let Err(refusal) = self.check_capacity(&records) {
                warn!(
                    "cannot grow {name} to {factor} replicas: {}",
                    refusal.message
                );
                return draft.decide(heartbeat.outcome);
            }
            info!(
                "growing {} partitions of {name} to {factor} replicas: broker {broker} has joined",
                plan.len()
            );
            draft.add(records);
            draft.add(default_min_isr(&draft.image, name, factor));
        }
        draft.decide(heartbeat.outcome)
    }
}

/// Gives a growing topic the minimum ISR that it would have been created with. It has a configured one already.
fn default_min_isr(image: &Image, name: &str, factor: usize) -> Vec<Record> {
    let resource = Resource::topic(name);
    if ![TRANSACTIONS_TOPIC_NAME, SHARE_STATE_TOPIC_NAME].contains(&name)
        || factor <= MIN_ISR_DEFAULT
        || image.config_value(&resource, MIN_ISR).is_some()
    {
        return Vec::new();
    }
    let step = ConfigStep::Set(MIN_ISR_DEFAULT.to_string());
    let edit = ConfigEdit::Each(vec![(MIN_ISR.to_owned(), step)]);
    let rules = ConfigRules {
        list: &|_, _| None,
        check: &|_, _| Ok(()),
    };
    alter_configs(image, &[ConfigChange { resource, edit }], false, &rules).records
}

/// Keeps all replicas, and adds active brokers: those of unused racks first, then those that were added least often.
fn plan(image: &Image, name: &str, factor: usize) -> Vec<Reassignment> {
    let usable = image
        .brokers()
        .filter(|broker| broker.is_active() && image.gets_new_replicas(broker));
    let mut added: SortedMap<NodeId, usize> = usable.map(|broker| (broker.id, 0)).collect();
    let Some(topic) = image.topic(name).filter(|_| added.len() >= factor) else {
        return Vec::new();
    };
    let rack = |id: NodeId| image.broker(id).and_then(|broker| broker.rack.as_deref());
    let mut plan = Vec::new();
    for (index, partition) in &topic.partitions {
        if partition.replicas.len() >= factor
            || partition.leader == NO_LEADER
            || !partition.adding.is_empty()
            || !partition.removing.is_empty()
        {
            continue;
        }
        let mut replicas = partition.replicas.clone();
        while replicas.len() < factor {
            let in_rack = |id| {
                replicas
                    .iter()
                    .filter(|other| rack(**other) == rack(id))
                    .count()
            };
            let free = added.iter_mut().filter(|(id, _)| !replicas.contains(id));
            let (id, count) = free
                .min_by_key(|(id, count)| (in_rack(**id), **count))
                .expect("there are enough brokers");
            *count += 1;
            replicas.push(*id);
        }
        plan.push(Reassignment {
            topic: name.into(),
            index: *index,
            replicas: Some(replicas),
        });
    }
    plan
}
