//! A partition's part in its replication: led here, or following another broker.
//!
//! An image says who leads in which epoch. A leader steps down at once; a role is taken up when nothing is on its
//! way into the log any more, because an epoch begins at the log's end. What follows elsewhere (connections to
//! leaders, questions to the controller) hears of it by [`ReplicaNews`].

use super::Replicator;
use super::following::position;
use super::isr::{leadership_config, take_followers};
use super::start::set_role;
use crate::config::Address;
use crate::log::{Cut, ReplicaRole};
use crate::mail::{Ask, Mail, Outbox, ReplicaNews};
use crate::metadata::{self, Image, NO_LEADER};
use crate::replica::{self, ChangeAnswer};
use crate::shard::data::{Activity, Leadership, PartitionSlot, Turn};
use crate::store::Remembered;
use crate::types::{Desk, LeaderEpoch, NodeId, Now, Offset, PartitionId, ShardId};
use millstream_formats::internal::ReplicaLog;

impl Replicator<'_> {
    /// Takes the role that the metadata give this broker.
    pub(crate) fn take_role(
        &mut self,
        now: Now,
        slot: PartitionSlot,
        assigned: &metadata::Partition,
        image: &Image,
        out: &mut Outbox,
    ) {
        let me = self.partitions.env().config.node_id;
        let partition = self.partitions.slot(slot);
        let (id, log_dir) = (partition.id, partition.log_dir);
        if !partition.store.is_offline() {
            self.partitions
                .env_mut()
                .note_directory(id, Some(log_dir), image);
        }
        self.want_start_review(id);
        let partition = self.partitions.slot(slot);
        if assigned.leader_epoch < partition.epoch {
            return;
        }
        partition
            .state
            .update_passed_over(assigned.is_uncompared(me), assigned.isr.contains(&me));
        if assigned.leader != NO_LEADER {
            self.integrity.salvages.interrupt(id);
        }
        if assigned.leader_epoch == partition.epoch {
            let gets_followers =
                assigned.replicas.len() > 1 && matches!(partition.leadership, Leadership::Alone);
            // While its log was offline, the image showed this epoch without a leader.
            let is_back_online = assigned.leader == me && !partition.leadership.leads();
            let is_to_lead = matches!(partition.state.pending_role(), Some(Turn::Lead(_)));
            if gets_followers || is_back_online || is_to_lead {
                partition
                    .state
                    .set_pending_role(Turn::Lead(Box::new(assigned.clone())));
                self.take_turn(now, slot, image, out);
            } else if assigned.leader == NO_LEADER
                && assigned.replicas.len() > 1
                && partition.reported_in != partition.epoch
            {
                // A sole replica has gained others, which does not begin a new epoch.
                partition.state.set_pending_role(Turn::Report);
                self.take_turn(now, slot, image, out);
            } else {
                take_followers(self.partitions, now, slot, assigned, image, out);
            }
            return;
        }
        let turn = match assigned.leader {
            NO_LEADER => (assigned.replicas.len() > 1).then_some(Turn::Report),
            leader if leader == me => Some(Turn::Lead(Box::new(assigned.clone()))),
            leader => {
                let address = address_of(
                    image,
                    leader,
                    &self.partitions.env().config.inter_broker_listener,
                );
                Some(Turn::Follow(leader, address))
            }
        };
        let partition = self.partitions.slot(slot);
        partition.epoch = assigned.leader_epoch;
        partition.state.set_pending_role(turn);
        let id = partition.id;
        self.partitions.env_mut().stop_fetching(id);
        if assigned.leader != me {
            if assigned.replicas.len() > 1 {
                set_role(self.partitions, slot, ReplicaRole::Follower, out);
            }
            self.step_down(slot, out);
        } else {
            self.partitions.wake_watchers(slot, out);
            self.coordinators
                .on_new_leader_epoch(self.partitions, slot, out);
        }
        self.take_turn(now, slot, image, out);
    }

    /// The broker starts as its own controller: partitions that other brokers have, too, take their roles.
    pub(crate) fn assume_roles(&mut self, now: Now, out: &mut Outbox) {
        let image = self.partitions.env().image.clone();
        for slot in self.partitions.all_slots() {
            let Some(partition) = self.partitions.get_mut(slot) else {
                continue;
            };
            let id = partition.id;
            let assigned = image.partition(id.topic, id.index);
            let Some((_, assigned)) = assigned.filter(|(_, it)| it.replicas.len() > 1) else {
                continue;
            };
            partition.epoch = LeaderEpoch::UNKNOWN;
            self.take_role(now, slot, assigned, &image, out);
        }
    }

    /// Another broker leads, or nobody: what waits for this one ends with an error that has clients look for the
    /// leader.
    pub(super) fn step_down(&mut self, slot: PartitionSlot, out: &mut Outbox) {
        let partition = self.partitions.slot(slot);
        let high_watermark = partition.store.log().high_watermark();
        partition.leadership = Leadership::Following { high_watermark };
        self.send_clients_away(slot, out);
    }

    /// Something that was on its way into a partition's log, or the log itself, has arrived: the role that waits for
    /// that may be taken up.
    pub(crate) fn take_turn_if_due(&mut self, now: Now, slot: PartitionSlot, out: &mut Outbox) {
        let partition = self.partitions.get(slot);
        if partition.is_some_and(|it| it.state.has_pending_role()) {
            let image = self.partitions.env().newest_image.clone();
            self.take_turn(now, slot, &image, out);
        }
    }

    /// Takes up the role that a partition waits for, if nothing is on its way into its log.
    pub(super) fn take_turn(
        &mut self,
        now: Now,
        slot: PartitionSlot,
        image: &Image,
        out: &mut Outbox,
    ) {
        let config = leadership_config(self.partitions, slot);
        let me = self.partitions.env().config.node_id;
        let partition = self.partitions.slot(slot);

        if !partition.state.has_pending_role()
            || !partition.is_at_rest()
            || !partition.may_begin(Activity::RoleChange)
        {
            return;
        }
        // A fetch confirms the whole log, so it waits for the sync that `flush.messages` demands.
        let log = partition.store.log();
        if matches!(partition.state.pending_role(), Some(Turn::Follow(..)))
            && log.replica_end() < log.log_end()
            && !partition.store.is_offline()
        {
            return;
        }
        // No leader accepts a fetch behind a batch of an epoch that has not begun.
        if matches!(partition.state.pending_role(), Some(Turn::Follow(..)))
            && log.last_fetched_epoch() > partition.epoch
            && let Some(base) = log.doubted_batch()
        {
            let (id, directory) = (partition.id, partition.store.directory().display());
            warn!(%directory, "the last batch has a leader epoch that cannot be, and is fetched again");
            let _ = self.truncate_log(id, Cut::From(base), out);
            return;
        }
        if let Some(offset) = partition.state.take_abandoned_tail(partition.epoch)
            && partition
                .store
                .integrity()
                .is_uncommitted_and_corrupt_at(offset)
        {
            let (id, topic) = (partition.id, &partition.topic);
            error!(
                "truncating {topic}-{} to offset {offset}: the next batch was corrupt before any follower had it",
                id.index
            );
            let _ = self.truncate_log(id, Cut::From(offset), out);
            return;
        }
        let is_unclean = matches!(partition.state.pending_role(), Some(Turn::Lead(assigned)) if assigned.recovering);
        if is_unclean && self.restore_outdated_log(slot, out) {
            return;
        }
        if is_unclean && self.finish_salvage(now, slot, out) {
            return;
        }
        if self.cut_diverged_copy(slot, out)
            || self.waits_for_archive(now, slot, out)
            || self.waits_for_verification(slot, image, out)
        {
            return;
        }
        let partition = self.partitions.slot(slot);
        let (id, epoch) = (partition.id, partition.epoch);
        match partition.state.take_pending_role() {
            // Nothing can be appended until the next start.
            Turn::Follow(..) | Turn::Report if partition.store.is_offline() => {}
            Turn::Report => {
                self.integrity
                    .salvages
                    .resume(self.partitions, now, slot, out);
                self.report_log(slot, epoch, None, out);
            }
            Turn::Follow(leader, address) => {
                let position = position(partition.store.log());
                self.partitions
                    .env_mut()
                    .replica_news
                    .push(ReplicaNews::Follow {
                        id,
                        leader,
                        address,
                        epoch,
                        position,
                    });
            }
            Turn::Lead(assigned) => {
                let is_mirrored = partition.mirror().is_some();
                if !partition.is_copy() {
                    partition.store.begin_epoch(epoch, &mut out.operations);
                }
                partition.leadership = match assigned.replicas.len() {
                    0 | 1 => Leadership::Alone,
                    _ => {
                        let log = partition.store.log();
                        let (end, committed) = (log.replica_end(), log.high_watermark());
                        Leadership::Leading(Box::new(replica::Leadership::new(
                            now, me, &assigned, image, config, end, committed,
                        )))
                    }
                };
                let role = match partition.leadership.is_shared() {
                    true => ReplicaRole::Leader,
                    false => ReplicaRole::Sole,
                };
                if is_mirrored {
                    self.partitions.env_mut().note_mirror_change();
                }
                // The new leadership knows no follower's position, even if the epoch is the same.
                self.partitions.push_links.end_for(slot, |_, _| true);
                self.partitions.metrics_mut().elections += 1;
                set_role(self.partitions, slot, role, out);
                self.coordinators.coordinate(self.partitions, slot);
                self.partitions.update_leader_acks(slot, out);
                self.partitions.commit(now, slot, out);
            }
        }
    }

    /// Restores what is left in the quarantine before a new leader reuses those offsets. Returns whether the role waits.
    fn finish_salvage(&mut self, now: Now, slot: PartitionSlot, out: &mut Outbox) -> bool {
        let (partition, salvages) = (self.partitions.slot(slot), &mut self.integrity.salvages);
        let id = partition.id;
        let has_uncompared = matches!(
            partition.state.pending_role(),
            Some(Turn::Lead(assigned)) if assigned.replicas.iter().any(|it| assigned.is_uncompared(*it))
        );
        // A gap would hide the records that the remote tier, a mirror's source or a passed-over replica can still supply.
        if has_uncompared
            || partition.is_tiered()
            || partition.mirror().is_some()
            || partition.leadership.leads()
            || partition.store.is_offline()
            || !salvages.is_unfinished(id)
        {
            return false;
        }
        salvages.resume(self.partitions, now, slot, out);
        salvages.is_unfinished(id)
    }

    /// Tells the controller where a log ends in that leader epoch. `before_loss` has its checkpoints, if it is shorter than they say.
    pub(crate) fn report_log(
        &mut self,
        slot: PartitionSlot,
        epoch: LeaderEpoch,
        before_loss: Option<Remembered>,
        out: &mut Outbox,
    ) {
        let partition = self.partitions.slot(slot);
        partition.reported_in = epoch;
        let (id, log) = (partition.id, partition.store.log());
        // An incomplete copy would lead with the log that it is to replace.
        let fallback_end = self.service.recopies.fallback_end(partition);
        let (last_epoch, log_end) = match fallback_end {
            Some(end) => {
                let last = Offset(end.min(log.log_end()).0 - 1);
                (log.epochs().epoch_of(last).unwrap_or(LeaderEpoch(0)), end)
            }
            None => (log.last_fetched_epoch(), log.log_end()),
        };
        let quarantined_end = self.integrity.salvages.synced_end(id, epoch);
        let synced_end =
            before_loss.map_or(Offset(0), |it| it.high_watermark.min(it.recovery_point));
        let report = ReplicaLog {
            topic_id: id.topic,
            partition: id.index.0,
            leader_epoch: epoch.0,
            last_epoch: last_epoch.0,
            log_end: log_end.0,
            committed_end: before_loss
                .map_or(log.high_watermark(), |it| it.high_watermark)
                .max(quarantined_end)
                .0,
            has_lost_records: before_loss.is_some(),
            is_epoch_doubted: log.doubted_batch().is_some(),
            is_salvaging: self.integrity.salvages.is_under_way(id, epoch),
            has_later_records: self.integrity.salvages.is_fetching(id, epoch),
            is_empty: fallback_end.is_none() && log.log_start() == log.log_end(),
            synced_end: synced_end.max(quarantined_end).0,
        };
        let (from, ask) = (
            Desk::Cluster.of(self.partitions.env().id),
            Ask::ReportLog(Box::new(report)),
        );
        out.mail.push_back((ShardId(0), Mail::Ask { from, ask }));
    }

    /// Exchanges the pending [`ReplicaNews`] for an empty buffer.
    #[inline]
    pub(crate) fn swap_replica_news(&mut self, buffer: &mut Vec<ReplicaNews>) {
        std::mem::swap(&mut self.partitions.env_mut().replica_news, buffer);
    }

    /// The controller has answered a change that was made on that partition epoch.
    pub(crate) fn on_isr_response(
        &mut self,
        now: Now,
        id: PartitionId,
        partition_epoch: i32,
        answer: ChangeAnswer,
        out: &mut Outbox,
    ) {
        let Some((slot, partition)) = self.partitions.find(id) else {
            return;
        };
        if let Leadership::Leading(leadership) = &mut partition.leadership {
            leadership.change_answered(now, partition_epoch, answer);
            let changes = leadership.take_changes();
            self.partitions.metrics_mut().in_sync_sets_changed(changes);
            self.partitions.commit(now, slot, out);
        }
    }

    /// The partition is not served here any more: producers, readers and groups that wait for it look for its leader.
    pub(crate) fn send_clients_away(&mut self, slot: PartitionSlot, out: &mut Outbox) {
        self.partitions.send_producers_away(slot, out);
        self.partitions.wake_watchers(slot, out);
        self.coordinators.give_groups_up(self.partitions, slot, out);
    }
}

/// Where a broker listens for others.
pub fn address_of(image: &Image, broker: NodeId, listener: &str) -> Option<Address> {
    let broker = image.broker(broker)?;
    let endpoint = broker.endpoints.iter().find(|it| it.name == listener)?;
    Some(Address {
        host: endpoint.host.clone(),
        port: endpoint.port,
    })
}
