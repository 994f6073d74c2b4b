//! A partition's part in its replication: led here, or following another broker.
//!
//! An image says who leads in which epoch. A leader steps down at once; a role is taken up when nothing is on its
//! way into the log any more, because an epoch begins at the log's end. What follows elsewhere (connections to
//! leaders, questions to the controller) hears of it by [`ReplicaNews`].

use super::commit::Leadership;
use super::mail::{Elsewhere, ReadResult, ReplicaPart};
use super::{Life, Outbox, Partitions, Parts, ReturnTo, Shard, fetch};
use crate::config::Address;
use crate::io::Pieces;
use crate::log::{Isolation, Misplaced};
use crate::metadata::{self, Image, NO_LEADER};
use crate::metrics::Replicated;
use crate::replica::{
    self, ChangeAnswer, Comparison, EpochEnd, FetchRefusal, FollowerFetch, IsrChange,
    LeadershipConfig, Marks, Position,
};
use crate::store::{FetchFault, Want};
use crate::types::{Few, LeaderEpoch, NodeId, Now, Offset, PartitionId, Uuid};
use crate::wire::ErrorCode;

/// What has become of a partition that other brokers have, too.
#[derive(Clone, PartialEq, Debug)]
pub enum ReplicaNews {
    /// It follows that broker from there.
    Follow {
        /// The partition.
        id: PartitionId,
        /// Its leader.
        leader: NodeId,
        /// Where that listens for brokers, if it does.
        address: Option<Address>,
        /// The leader's epoch.
        epoch: LeaderEpoch,
        /// Where the log here stands.
        position: Position,
    },
    /// It follows nobody.
    Unfollow(PartitionId),
    /// What was fetched is in the log, which ends there now.
    Appended {
        /// The partition.
        id: PartitionId,
        /// Behind its last record.
        end: Offset,
        /// The epoch that has written that.
        last_epoch: LeaderEpoch,
    },
    /// What was fetched could not be appended, or not all of it.
    Failed(PartitionId),
    /// Its log ends in the middle of the batch that the leader has sent, which begins at that offset.
    BeginsEarlier(PartitionId, Offset),
    /// Its log was cut, and stands there.
    Moved {
        /// The partition.
        id: PartitionId,
        /// Where.
        position: Position,
    },
    /// Its records lie in that log directory, which the metadata do not say.
    Lies {
        /// The partition.
        id: PartitionId,
        /// The directory.
        directory: Uuid,
    },
    /// Its leader here wants another in-sync set.
    Change {
        /// The partition.
        id: PartitionId,
        /// What it asks the controller for.
        change: IsrChange,
    },
    /// On the shard of the controller: a change is committed, which may have changed the brokers.
    Brokers,
    /// Transaction markers or verifications are queued for other brokers.
    LeaderRequests,
}

/// A role that a partition takes up when nothing is on its way into its log. It has all that the image said which
/// brought it: the shard's own image may be an older one until that is in force.
#[derive(Clone, Debug)]
pub(super) enum Turn {
    /// To lead it.
    Lead(Box<metadata::Partition>),
    /// To follow that broker, which listens there.
    Follow(NodeId, Option<Address>),
}

impl Partitions {
    /// A leader takes in what the metadata say of its followers and its settings, in the epoch in which it leads.
    fn take_followers(
        &mut self,
        now: Now,
        slot: u32,
        assigned: &metadata::Partition,
        image: &Image,
        out: &mut Outbox,
    ) {
        let config = self.leadership_config(slot);
        if let Leadership::Leading(leadership) = &mut self.slot(slot).leadership
            && leadership.leader_epoch() == assigned.leader_epoch
        {
            leadership.configure(now, config);
            leadership.install(now, assigned, image);
            let changes = leadership.take_changes();
            self.metrics.in_sync_sets_changed(changes);
            // A follower may have been removed or registered again, and a consumer may have a nearer replica.
            self.invalidate_subscriptions(slot, out);
            self.commit(now, slot, out);
            self.want_change(now, slot);
        }
    }

    fn leadership_config(&mut self, slot: u32) -> LeadershipConfig {
        let min_insync = self.slot(slot).config.insync_replicas_min;
        LeadershipConfig {
            lag_ms_max: u32::try_from(self.config.replication.lag_ms_max).unwrap_or(u32::MAX),
            min_insync: u16::try_from(min_insync).unwrap_or(u16::MAX),
        }
    }

    /// Brokers or their settings have changed, though nothing was said of the partitions themselves. Where this broker
    /// leads, replicas may join the in-sync set now or not any more, and `min.insync.replicas` may be another.
    pub(super) fn meet_brokers(&mut self, now: Now, image: &Image, out: &mut Outbox) {
        for slot in 0..self.slots.len() as u32 {
            let Some(partition) = &self.slots[slot as usize] else {
                continue;
            };
            if let Leadership::Leading(_) = partition.leadership
                && let Some((_, assigned)) = image.partition(partition.id.topic, partition.id.index)
            {
                self.take_followers(now, slot, assigned, image, out);
            }
        }
    }

    /// Answers a follower's fetch: first what it asks for tells how far it has come.
    pub(super) fn read_replica(
        &mut self,
        now: Now,
        from: ReturnTo,
        (follower, broker_epoch): (NodeId, i64),
        parts: Few<ReplicaPart>,
        out: &mut Outbox,
    ) {
        let results = Parts::Read(Few::with_capacity(parts.len()));
        let gather = self.open_gather(from, parts.len(), results);
        for part in parts {
            let index = part.part.index;
            let want = Want {
                offset: part.part.offset,
                bytes_max: part.part.bytes_max,
                isolation: Isolation::Replica,
            };
            let lookup = fetch::LookUp::new(fetch::To::Part { gather, index }, want);
            match self.hear_follower(now, (follower, broker_epoch), &part, out) {
                Ok(slot) => self.look_up(slot, lookup, out),
                Err(result) => self.read_done(&lookup, *result, out),
            }
        }
    }

    /// Compares a follower's position with the log here, and notes it.
    fn hear_follower(
        &mut self,
        now: Now,
        (follower, broker_epoch): (NodeId, i64),
        part: &ReplicaPart,
        out: &mut Outbox,
    ) -> Result<u32, Box<ReadResult>> {
        let refused = |error| Box::new(ReadResult::refused(error));
        let ReplicaPart {
            part,
            last_epoch,
            log_start,
        } = *part;
        let slot = self
            .check_leader(part.partition, part.epoch)
            .map_err(refused)?;
        let partition = self.slot(slot);
        if partition.turn.is_some() {
            // It does not lead in its epoch yet.
            return Err(refused(ErrorCode::UNKNOWN_LEADER_EPOCH));
        }
        let log = partition.store.log();
        let (epoch, end) = log.epochs().end_offset_for(last_epoch, log.log_end());
        match replica::compare(last_epoch, part.offset, EpochEnd { epoch, end }) {
            Comparison::Agree => {}
            // Truncating cannot help a follower that ends before the log start offset.
            Comparison::Diverging(_) if part.offset < log.log_start() => {
                return Err(refused(ErrorCode::OFFSET_OUT_OF_RANGE));
            }
            Comparison::Diverging(known) => {
                return Err(Box::new(ReadResult {
                    elsewhere: Some(Box::new(Elsewhere::Diverging(known.epoch, known.end))),
                    ..fetch::read_state(partition, Isolation::Replica, ErrorCode::NONE)
                }));
            }
            Comparison::OutOfRange => {
                return Err(refused(ErrorCode::OFFSET_OUT_OF_RANGE));
            }
        }
        // A position outside the log proves nothing of what the follower has.
        if !(log.log_start()..=log.log_end()).contains(&part.offset) {
            return Err(refused(ErrorCode::OFFSET_OUT_OF_RANGE));
        }
        let Leadership::Leading(leadership) = &mut partition.leadership else {
            return Err(refused(no_replica(part.epoch)));
        };
        let fetched = leadership.fetched(
            now,
            FollowerFetch {
                follower,
                broker_epoch,
                offset: part.offset,
                log_start,
            },
        );
        match fetched {
            Ok(_) => {}
            Err(FetchRefusal::NotReplica) => {
                return Err(refused(no_replica(part.epoch)));
            }
            Err(refusal) => return Err(refused(ErrorCode(refusal.code()))),
        }
        self.commit(now, slot, out);
        self.want_change(now, slot);
        Ok(slot)
    }

    /// Has the controller asked for another in-sync set, if the leadership wants one.
    fn want_change(&mut self, now: Now, slot: u32) {
        let partition = self.slot(slot);
        let id = partition.id;
        // Followers of a log that has failed fall behind, and one of them is to lead.
        if let Leadership::Leading(leadership) = &mut partition.leadership
            && !partition.store.is_offline()
            && let Some(change) = leadership.change_wanted(now)
        {
            self.replica_news.push(ReplicaNews::Change { id, change });
        }
    }

    /// Includes a led partition in the next ISR check.
    pub(super) fn schedule_isr_check(&mut self, now: Now, slot: u32) {
        self.isr_checks.insert(slot);
        self.silence.start(now);
        self.followers_due_us = self
            .followers_due_us
            .min(now.monotonic_us + FOLLOWERS_LOOK_US);
    }

    /// Followers may have fallen behind, or a change may have to be asked for again.
    pub(super) fn look_after_followers(&mut self, now: Now, out: &mut Outbox) {
        super::silence::check(self, now);
        let silence_due_us = self.silence.due_us(&self.config.replication);
        self.followers_due_us = silence_due_us.unwrap_or(u64::MAX);
        for slot in self.isr_checks.take() {
            let Some(Some(partition)) = self.slots.get_mut(slot as usize) else {
                continue;
            };
            let Leadership::Leading(leadership) = &mut partition.leadership else {
                continue;
            };
            let Some(due_us) = leadership.poll_timeout() else {
                continue;
            };
            if due_us <= now.monotonic_us {
                leadership.handle_timeout(now);
                self.commit(now, slot, out);
                self.want_change(now, slot);
            }
            self.schedule_isr_check(now, slot);
            let next_us = due_us.max(now.monotonic_us + FOLLOWERS_PAUSE_US);
            self.followers_due_us = self.followers_due_us.min(next_us);
        }
    }

    /// A follower's log has gone on. Its leader is asked for more when nothing is on its way into it, nor onto the
    /// disk where `flush.messages` demands that: the next fetch confirms these records.
    pub(super) fn follower_appended(&mut self, slot: u32) {
        let partition = self.slot(slot);
        let log = partition.store.log();
        let follows = matches!(partition.leadership, Leadership::Following { .. });
        if follows
            && log.staged() == 0
            && log.replica_end() == log.log_end()
            && partition.turn.is_none()
        {
            let Position {
                end, last_epoch, ..
            } = position(log);
            let id = partition.id;
            self.replica_news.push(ReplicaNews::Appended {
                id,
                end,
                last_epoch,
            });
        }
    }

    /// What was fetched is not in the log.
    pub(super) fn follower_failed(&mut self, slot: u32) {
        let partition = self.slot(slot);
        if !partition.leadership.leads() {
            let id = partition.id;
            self.replica_news.push(ReplicaNews::Failed(id));
        }
    }

    /// A log that was cut is there again.
    pub(super) fn follower_moved(&mut self, slot: u32) {
        let partition = self.slot(slot);
        let position = position(partition.store.log());
        let id = partition.id;
        self.replica_news.push(ReplicaNews::Moved { id, position });
    }
}

impl Shard {
    /// Takes the role that the metadata give this broker.
    pub(super) fn take_role(
        &mut self,
        now: Now,
        slot: u32,
        assigned: &metadata::Partition,
        image: &Image,
        out: &mut Outbox,
    ) {
        let me = self.partitions.config.node_id;
        let partition = self.partitions.slot(slot);
        let (id, log_dir) = (partition.id, partition.log_dir);
        if !partition.store.is_offline() {
            self.partitions.note_directory(id, Some(log_dir), image);
        }
        let partition = self.partitions.slot(slot);
        if assigned.leader_epoch < partition.epoch {
            return;
        }
        if assigned.leader_epoch == partition.epoch {
            let gets_followers =
                assigned.replicas.len() > 1 && matches!(partition.leadership, Leadership::Alone);
            // While its log was offline, the image showed this epoch without a leader.
            let is_back_online = assigned.leader == me && !partition.leadership.leads();
            if gets_followers || is_back_online || matches!(partition.turn, Some(Turn::Lead(_))) {
                partition.turn = Some(Turn::Lead(Box::new(assigned.clone())));
                self.take_turn(now, slot, image, out);
            } else {
                self.partitions
                    .take_followers(now, slot, assigned, image, out);
            }
            return;
        }
        let turn = match assigned.leader {
            NO_LEADER => None,
            leader if leader == me => Some(Turn::Lead(Box::new(assigned.clone()))),
            leader => {
                let address =
                    address_of(image, leader, &self.partitions.config.inter_broker_listener);
                Some(Turn::Follow(leader, address))
            }
        };
        let partition = self.partitions.slot(slot);
        partition.epoch = assigned.leader_epoch;
        partition.turn = turn;
        let id = partition.id;
        self.partitions.replica_news.push(ReplicaNews::Unfollow(id));
        if assigned.leader != me {
            self.step_down(slot, out);
        } else {
            self.partitions.wake_watchers(slot, out);
            self.coordinators
                .on_new_leader_epoch(&mut self.partitions, slot, out);
        }
        self.take_turn(now, slot, image, out);
    }

    /// The broker starts as its own controller: partitions that other brokers have, too, take their roles.
    pub fn take_roles(&mut self, now: Now, out: &mut Outbox) {
        let image = self.partitions.image.clone();
        for slot in 0..self.partitions.slots.len() as u32 {
            let Some(partition) = &mut self.partitions.slots[slot as usize] else {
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
        for id in self.missing.ids() {
            self.partitions.note_directory(id, None, &image);
        }
    }

    /// Another broker leads, or nobody: what waits for this one ends with an error that has clients look for the
    /// leader.
    fn step_down(&mut self, slot: u32, out: &mut Outbox) {
        let partition = self.partitions.slot(slot);
        let high_watermark = partition.store.log().high_watermark();
        partition.leadership = Leadership::Following { high_watermark };
        self.send_clients_away(slot, out);
    }

    /// Something that was on its way into a partition's log, or the log itself, has arrived: the role that waits for
    /// that may be taken up.
    pub(super) fn take_turn_if_due(&mut self, now: Now, slot: u32, out: &mut Outbox) {
        let partition = self.partitions.slots[slot as usize].as_ref();
        if partition.is_some_and(|it| it.turn.is_some()) {
            let image = self.partitions.newest_image().clone();
            self.take_turn(now, slot, &image, out);
        }
    }

    /// Takes up the role that a partition waits for, if nothing is on its way into its log.
    pub(super) fn take_turn(&mut self, now: Now, slot: u32, image: &Image, out: &mut Outbox) {
        let config = self.partitions.leadership_config(slot);
        let me = self.partitions.config.node_id;
        let partition = self.partitions.slot(slot);
        let is_at_rest = partition.store.log().staged() == 0 && partition.converting.is_empty();
        if partition.turn.is_none() || !is_at_rest || partition.life != Life::Serving {
            return;
        }
        // A fetch confirms the whole log, so it waits for the sync that `flush.messages` demands.
        let log = partition.store.log();
        if matches!(partition.turn, Some(Turn::Follow(..)))
            && log.replica_end() < log.log_end()
            && !partition.store.is_offline()
        {
            return;
        }
        let is_unclean =
            matches!(&partition.turn, Some(Turn::Lead(assigned)) if assigned.recovering);
        if is_unclean && self.restore_outdated_log(slot, out) {
            return;
        }
        let partition = self.partitions.slot(slot);
        let (id, epoch) = (partition.id, partition.epoch);
        match partition.turn.take().expect("just seen") {
            // Nothing can be appended until the next start.
            Turn::Follow(..) if partition.store.is_offline() => {}
            Turn::Follow(leader, address) => {
                let position = position(partition.store.log());
                self.partitions.replica_news.push(ReplicaNews::Follow {
                    id,
                    leader,
                    address,
                    epoch,
                    position,
                });
            }
            Turn::Lead(assigned) => {
                partition.store.lead(epoch, &mut out.operations);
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
                self.coordinators.coordinate(&mut self.partitions, slot);
                self.partitions.commit(now, slot, out);
            }
        }
    }

    /// What has become of partitions that other brokers have, since this was last asked.
    pub fn take_replica_news(&mut self) -> Vec<ReplicaNews> {
        std::mem::take(&mut self.partitions.replica_news)
    }

    /// Whether there are any.
    #[inline]
    pub fn has_replica_news(&self) -> bool {
        !self.partitions.replica_news.is_empty()
    }

    /// The controller has answered a change that was made on that partition epoch.
    pub fn change_answered(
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
            self.partitions.metrics.in_sync_sets_changed(changes);
            self.partitions.commit(now, slot, out);
        }
    }

    /// Appends what was fetched from the leader of that epoch.
    pub fn append_fetched(&mut self, now: Now, id: PartitionId, records: Pieces) {
        let is_stopping = self.partitions.is_stopping();
        let serving = self.partitions.serving(id).ok();
        // A log that is closed, or about to be, takes nothing more.
        let Some((slot, partition)) = serving.filter(|_| !is_stopping) else {
            return self.partitions.replica_news.push(ReplicaNews::Failed(id));
        };
        let epoch = partition.epoch;
        match partition.store.append_fetched(records, epoch, now) {
            Ok(fetched) => {
                let is_throttled = partition.config.fetched_throttled.contains(id.index);
                self.partitions.note_drive(slot);
                self.partitions.gathered_bytes += fetched.bytes;
                let moves_here = self.partitions.image.partition(id.topic, id.index);
                let moves_here = moves_here
                    .is_some_and(|(_, it)| it.adding.contains(&self.partitions.config.node_id));
                self.partitions.metrics.replicated(Replicated {
                    bytes: fetched.bytes,
                    bytes_for_moves: if moves_here { fetched.bytes } else { 0 },
                    bytes_throttled: if is_throttled { fetched.bytes } else { 0 },
                });
                self.partitions.follower_appended(slot);
            }
            Err(FetchFault::Misplaced(Misplaced { first, last, next }))
                if (Offset(0)..next).contains(&first) && last >= next =>
            {
                self.partitions
                    .replica_news
                    .push(ReplicaNews::BeginsEarlier(id, first));
            }
            Err(fault) => {
                let directory = partition.store.directory().display();
                tracing::error!(%directory, "what the leader sent is not appended: {fault}");
                self.partitions.replica_news.push(ReplicaNews::Failed(id));
            }
        }
    }

    /// Whether this broker fetches only so much a second of that partition and others.
    pub fn is_fetched_throttled(&self, id: PartitionId) -> bool {
        let slot = self.partitions.roster.get(id);
        let partition = slot.and_then(|slot| self.partitions.slots[slot as usize].as_ref());
        partition.is_some_and(|it| it.config.fetched_throttled.contains(id.index))
    }

    /// Bytes of throttled partitions that were fetched since the start.
    pub fn bytes_fetched_throttled(&self) -> u64 {
        self.partitions.metrics.all_replicated().bytes_throttled
    }

    /// The leader's marks hold for this follower, too.
    pub fn follow_marks(&mut self, now: Now, id: PartitionId, marks: Marks, out: &mut Outbox) {
        let Ok((slot, partition)) = self.partitions.serving(id) else {
            return;
        };
        if let Leadership::Following { high_watermark } = &mut partition.leadership {
            *high_watermark = marks.high_watermark;
            self.partitions.commit(now, slot, out);
        }
        let partition = self.partitions.slot(slot);
        let log = partition.store.log();
        if marks.log_start > log.log_start() && marks.log_start <= log.high_watermark() {
            let moved = partition
                .store
                .delete_records(marks.log_start, &mut out.operations);
            if moved == Ok(true) {
                self.partitions.checkpoint_log_start(slot, out);
            }
        }
    }

    /// Where the records of that epoch, or of the next older one, end in the log here.
    pub fn epoch_end_here(&mut self, id: PartitionId, epoch: LeaderEpoch) -> EpochEnd {
        let log = self
            .partitions
            .find(id)
            .map(|(_, partition)| partition.store.log());
        let found = log.map(|log| log.epochs().end_offset_for(epoch, log.log_end()));
        let (epoch, end) = found.unwrap_or((LeaderEpoch::UNKNOWN, Offset::UNKNOWN));
        EpochEnd { epoch, end }
    }

    /// Where the log here stands.
    pub fn position_here(&mut self, id: PartitionId) -> Option<Position> {
        self.partitions
            .find(id)
            .map(|(_, it)| position(it.store.log()))
    }
}

/// How often followers that may have fallen behind are looked for at least, in microseconds, and at most.
const FOLLOWERS_LOOK_US: u64 = 500_000;
const FOLLOWERS_PAUSE_US: u64 = 10_000;

/// Where a broker listens for others.
pub fn address_of(image: &Image, broker: NodeId, listener: &str) -> Option<Address> {
    let broker = image.broker(broker)?;
    let endpoint = broker.endpoints.iter().find(|it| it.name == listener)?;
    Some(Address {
        host: endpoint.host.clone(),
        port: endpoint.port,
    })
}

/// Where a log stands, as a follower tells its leader.
fn position(log: &crate::log::Log) -> Position {
    Position {
        end: log.log_end(),
        last_epoch: log.last_fetched_epoch(),
        log_start: log.log_start(),
        high_watermark: log.high_watermark(),
    }
}

/// The answer to a broker that is no replica. One that names the right epoch may be one in metadata that is still on
/// its way here, and tries again.
fn no_replica(epoch: LeaderEpoch) -> ErrorCode {
    match epoch {
        LeaderEpoch::UNKNOWN => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        _ => ErrorCode::UNKNOWN_LEADER_EPOCH,
    }
}
