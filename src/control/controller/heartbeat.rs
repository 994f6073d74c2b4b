//! BrokerHeartbeat: sessions, fencing and unfencing, failed directories, and the way down.
//!
//! ```text
//! fenced --- has its own registration, wants in ---> active --- wants to stop ---> leaving ---> gone
//!    ^------------- silent, or wants out --------------'              |
//!    ^------------- silent -------------------------------------------'
//! ```
//!
//! A broker that leaves may stop when it leads nothing and the others have heard that it does not.

use super::{Answer, Cluster, Draft, Rules, Sessions, refused};
use crate::limits;
use crate::metadata::{
    Broker, BrokerEvent, Decision, Election, Image, PartitionChange, Successors,
    registration_change, versions,
};
use crate::types::{NodeId, Now, Offset, Uuid};
use crate::wire::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};

/// What a broker is to the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Standing {
    Fenced,
    Active,
    Leaving,
    /// It may stop now.
    Gone,
}

impl Cluster<'_> {
    /// Takes a heartbeat. `end` is where the log ends.
    pub fn heartbeat(
        &self,
        sessions: &mut Sessions,
        now: Now,
        end: Offset,
        request: &BrokerHeartbeatRequest,
    ) -> Answer<BrokerHeartbeatResponse> {
        let id = NodeId(request.broker_id);
        if let Err(why) = self.check_broker_epoch(id, request.broker_epoch) {
            return refused(why);
        }
        let broker = self.image.broker(id).expect("its epoch is known");
        let offset = request.current_metadata_offset;
        if !sessions.has(id, broker.epoch) {
            sessions.begin(id, broker.epoch, self.registration_bound(broker, end), now);
        }
        let session = sessions.hear(id, offset, now);
        let is_caught_up = offset >= session.registered_at;
        let leaves_at = session.leaves_at;
        let before = match broker {
            broker if broker.fenced => Standing::Fenced,
            broker if broker.in_controlled_shutdown => Standing::Leaving,
            _ => Standing::Active,
        };
        let mut directories = broker.log_dirs.iter();
        let has_directory = broker.log_dirs.is_empty()
            || directories.any(|id| !request.offline_log_dirs.contains(id));
        // A process that was about to stop does so, however long it was silent: its successor registers anew.
        let wants_in = !request.want_fence && !broker.in_controlled_shutdown;
        let next = match before {
            Standing::Fenced if request.want_shut_down => Standing::Gone,
            Standing::Fenced if wants_in && is_caught_up && has_directory => Standing::Active,
            Standing::Fenced => Standing::Fenced,
            Standing::Active if request.want_fence && !request.want_shut_down => Standing::Fenced,
            Standing::Active if !request.want_shut_down => Standing::Active,
            Standing::Active if !request.want_fence && leads(self.image, id) => Standing::Leaving,
            _ if before == Standing::Active => Standing::Gone,
            _ if leads(self.image, id) => Standing::Leaving,
            // After a change of the controller nobody knows since when: from now on.
            _ if leaves_at.unwrap_or(end.0) <= sessions.lowest_offset(self.image) => Standing::Gone,
            _ => Standing::Leaving,
        };

        sessions.hear(id, offset, now).is_restarting_uncleanly &= next == Standing::Fenced;

        let mut draft = Draft::new(self.image);
        match next {
            Standing::Fenced | Standing::Gone if before != Standing::Fenced => {
                draft.fence(self.rules, broker);
            }
            Standing::Active if before == Standing::Fenced => {
                draft.add([registration_change(broker, |change| change.fenced = -1)]);
                draft.after(self.rules, BrokerEvent::Joins(id));
            }
            Standing::Leaving if before == Standing::Active => {
                draft.add([registration_change(broker, |change| {
                    change.in_controlled_shutdown = 1;
                })]);
                draft.after(self.rules, BrokerEvent::Leaves(id));
            }
            // What it could not give up before, because nobody else was in sync.
            Standing::Leaving if leads(self.image, id) => {
                draft.after(self.rules, BrokerEvent::Leaves(id));
            }
            _ => {}
        }
        draft.note_directories(self.rules, broker, request);

        if next == Standing::Gone {
            sessions.end(id);
        } else if next == Standing::Leaving && leaves_at.is_none() {
            let last = end.0 + draft.records.len() as i64 - 1;
            sessions.hear(id, offset, now).leaves_at = Some(last);
        }
        let is_fenced = draft.image.broker(id).is_none_or(|it| it.fenced);
        draft.decide(Ok(BrokerHeartbeatResponse {
            is_caught_up,
            is_fenced,
            should_shut_down: next == Standing::Gone,
            ..Default::default()
        }))
    }

    /// An offset that a broker cannot report before it has applied its registration, whose own offset ends with the
    /// session. The record follows the broker's epoch after at most one record per replica, and batches are applied whole.
    fn registration_bound(&self, broker: &Broker, end: Offset) -> i64 {
        let replicas = self.image.broker_load(broker.id).replicas as usize;
        if replicas < limits::METADATA_BATCH_RECORDS_MAX {
            return broker.epoch;
        }
        broker.epoch.saturating_add(replicas as i64).min(end.0 - 1)
    }

    /// Fences the brokers whose sessions have ended; [`Sessions::poll_timeout`] says when there are any. The
    /// answer names them.
    pub fn fence_silent(&self, sessions: &mut Sessions, now: Now) -> Decision<Vec<NodeId>> {
        let mut draft = Draft::new(self.image);
        let mut fenced = Vec::new();
        for (id, epoch) in sessions.take_silent(now) {
            let broker = self.image.broker(id);
            if let Some(broker) = broker.filter(|it| it.epoch == epoch && !it.fenced) {
                draft.fence(self.rules, broker);
                fenced.push(id);
            }
        }
        draft.decide(fenced)
    }
}

impl Draft {
    /// Others lead what the broker led, and it may not come back without a heartbeat.
    fn fence(&mut self, rules: &Rules, broker: &Broker) {
        self.after(rules, BrokerEvent::Leaves(broker.id));
        self.add([registration_change(broker, |change| change.fenced = 1)]);
    }

    /// Takes the lead away from replicas in directories that have failed, and notes which ones take no new
    /// partitions.
    fn note_directories(
        &mut self,
        rules: &Rules,
        broker: &Broker,
        request: &BrokerHeartbeatRequest,
    ) {
        let version = self.image.metadata_version();
        let has_failed = |id: &Uuid| request.offline_log_dirs.contains(id);
        if version >= versions::DIRECTORIES && broker.log_dirs.iter().any(has_failed) {
            let online = broker.log_dirs.iter().filter(|id| !has_failed(id));
            let online: Vec<Uuid> = online.copied().collect();
            let failed = broker.log_dirs.iter().filter(|id| has_failed(id));
            self.leave_directories(rules, broker.id, &failed.copied().collect::<Vec<_>>());
            let is_fenced = self.image.broker(broker.id).is_none_or(|it| it.fenced);
            if !online.is_empty() {
                self.add([registration_change(broker, |it| it.log_dirs = online)]);
            } else if !is_fenced {
                // The record cannot say that no directory is left. Such a broker serves nothing.
                self.fence(rules, broker);
            }
        }
        if version >= versions::CORDONED_DIRECTORIES
            && let Some(cordoned) = &request.cordoned_log_dirs
            && broker.cordoned_log_dirs.as_ref() != Some(cordoned)
        {
            self.add([registration_change(broker, |it| {
                it.cordoned_log_dirs = Some(cordoned.clone());
            })]);
        }
    }

    /// Treats the replicas that a broker has in these directories as if the broker were gone.
    pub(super) fn leave_directories(&mut self, rules: &Rules, id: NodeId, failed: &[Uuid]) {
        let cluster = self.cluster(rules);
        let partitions = self
            .image
            .partitions_of_broker(id)
            .filter(|(.., partition)| {
                let directory = partition.directory_of(id);
                let is_in_use = partition.leader == id || partition.isr.contains(&id);
                is_in_use && directory.is_some_and(|it| failed.contains(&it))
            });
        let mut successors = Successors::default();
        let records = partitions.filter_map(|(topic, index, partition)| {
            let mut change = PartitionChange::new(&self.image, topic, index, partition)
                .after(BrokerEvent::Leaves(id));
            if cluster.is_unclean(topic) {
                change.election = Election::Unclean;
            }
            change.record_spread(&mut successors, |_| true)
        });
        let records: Vec<_> = records.collect();
        self.add(records);
    }
}

fn leads(image: &Image, id: NodeId) -> bool {
    image.leaderships().contains_key(&id)
}
