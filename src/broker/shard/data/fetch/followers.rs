//! The fetches of followers, which also tell the leader how far they have come.

use super::Readers;
use super::read::{LookUp, To};
use super::results::read_state;
use crate::log::Isolation;
use crate::mail::{Elsewhere, Outbox, ReadResult, ReplicaPart, SessionFeed};
use crate::replica::{self, Comparison, FetchRefusal, FollowerFetch};
use crate::shard::data::Partition;
use crate::shard::data::leadership::Leadership;
use crate::shard::data::partitions::{PartitionSlot, Partitions};
use crate::store::Want;
use crate::types::{Few, LeaderEpoch, NodeId, Now, Offset, ReturnTo};
use crate::wire::ErrorCode;
use std::sync::Arc;

/// How long a follower waits at a corrupt batch for its repair before the leader resigns, in microseconds.
const REPAIR_US: u64 = 3_000_000;

/// What the parts of a follower's fetch have in common.
pub(super) struct Fetcher<'a> {
    pub(super) now: Now,
    /// The follower and its broker epoch.
    pub(super) follower: (NodeId, i64),
    /// Its session, if that need not be told of the commits that this fetch causes. The caller subscribes it again.
    pub(super) renewed: Option<&'a Arc<SessionFeed>>,
}

impl Readers {
    /// Answers a follower's fetch: first what it asks for tells how far it has come.
    pub(crate) fn read_replica(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        from: ReturnTo,
        follower: (NodeId, i64),
        parts: Few<ReplicaPart>,
        out: &mut Outbox,
    ) {
        let fetcher = Fetcher {
            now,
            follower,
            renewed: None,
        };
        let gather = self.open_read(from, parts.len());
        for part in &parts {
            let to = To::part_of(from, gather, part.part.index);
            self.read_replica_part(partitions, to, &fetcher, part, out);
        }
    }

    /// Returns the partition's slot, unless the read is refused before it begins.
    pub(super) fn read_replica_part(
        &mut self,
        partitions: &mut Partitions,
        to: To,
        fetcher: &Fetcher<'_>,
        part: &ReplicaPart,
        out: &mut Outbox,
    ) -> Option<PartitionSlot> {
        let want = Want {
            offset: part.part.offset,
            bytes_max: part.part.bytes_max,
            isolation: Isolation::Replica,
        };
        let mut lookup = LookUp::new(to, want);
        match partitions.hear_follower(fetcher, part, out) {
            Ok((slot, is_repeated)) => {
                if is_repeated {
                    partitions.resign_if_unreplicable(fetcher.now, slot, want.offset);
                    partitions.give_up_if_last_copy(fetcher.now, slot, want.offset, out);
                }
                lookup.is_repeated = is_repeated;
                self.begin_look_up(partitions, slot, lookup, out);
                Some(slot)
            }
            Err(result) => {
                self.read_done(partitions, &lookup, *result, out);
                None
            }
        }
    }
}

impl Partition {
    /// Whether it leads, and a follower has waited in vain for the repair of the batch at that offset.
    pub(crate) fn has_follower_stuck_at(&self, now: Now, offset: Offset) -> bool {
        let since_us = now.monotonic_us.saturating_sub(REPAIR_US);
        matches!(&self.leadership, Leadership::Leading(it) if it.followers_stuck_at(offset, since_us) > 0)
    }
}

impl Partitions {
    /// Checks and records a follower's position without a read. Returns the partition's slot if a fetch would succeed.
    pub(crate) fn check_follower(
        &mut self,
        now: Now,
        follower: (NodeId, i64),
        part: &ReplicaPart,
        out: &mut Outbox,
    ) -> Option<PartitionSlot> {
        let fetcher = Fetcher {
            now,
            follower,
            renewed: None,
        };
        let (slot, _) = self.hear_follower(&fetcher, part, out).ok()?;
        Some(slot)
    }

    /// Compares a follower's position with the log here, and notes it. Returns the slot, and whether the fetch is a repeat.
    fn hear_follower(
        &mut self,
        fetcher: &Fetcher<'_>,
        part: &ReplicaPart,
        out: &mut Outbox,
    ) -> Result<(PartitionSlot, bool), Box<ReadResult>> {
        let (now, (follower, broker_epoch)) = (fetcher.now, fetcher.follower);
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
        if partition.state.has_pending_role() {
            // It does not lead in its epoch yet.
            return Err(refused(ErrorCode::UNKNOWN_LEADER_EPOCH));
        }
        let log = partition.store.log();
        if part.offset < log.log_start()
            && partition
                .store
                .agreed_start()
                .holds_follower(follower, log_start..part.offset)
        {
            return Err(refused(ErrorCode::OFFSET_NOT_AVAILABLE));
        }
        match replica::compare(last_epoch, part.offset, partition.epoch_end(last_epoch)) {
            Comparison::Agree => {}
            // Truncating cannot help a follower that ends before the log start offset.
            Comparison::Diverging(_) if part.offset < log.log_start() => {
                return Err(refused(ErrorCode::OFFSET_OUT_OF_RANGE));
            }
            Comparison::Diverging(known) => {
                return Err(Box::new(ReadResult {
                    elsewhere: Some(Box::new(Elsewhere::Diverging(known.epoch, known.end))),
                    ..read_state(partition, Isolation::Replica, ErrorCode::NONE)
                }));
            }
            Comparison::OutOfRange => {
                return Err(refused(ErrorCode::OFFSET_OUT_OF_RANGE));
            }
        }
        // A position outside the log proves nothing of what the follower has.
        if !(log.local_log_start()..=log.log_end()).contains(&part.offset) {
            if log.is_remote_only(part.offset) {
                let moved = ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE;
                return Err(Box::new(read_state(partition, Isolation::Replica, moved)));
            }
            return Err(refused(ErrorCode::OFFSET_OUT_OF_RANGE));
        }
        let Leadership::Leading(leadership) = &mut partition.leadership else {
            return Err(refused(no_replica(part.epoch)));
        };
        // A response could have the follower set its log aside (`recopy`), and with it the only copy of those records.
        if log.config().compact
            && (partition.store.integrity()).awaits_records_of(follower, log_start..part.offset)
            && !leadership.is_in_sync(follower, broker_epoch)
        {
            return Err(refused(ErrorCode::OFFSET_NOT_AVAILABLE));
        }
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
        let is_repeated = leadership.followers_stuck_at(part.offset, now.monotonic_us) > 0;
        // Whichever of the two is outdated, the follower then reports its position with a fetch.
        self.push_links.end_for(slot, |id, _| id == follower);
        if let Some(feed) = fetcher.renewed {
            self.pause_subscription(slot, feed);
        }
        self.commit(now, slot, out);
        self.want_change(now, slot);
        Ok((slot, is_repeated))
    }

    /// A corrupt batch that no follower has would keep the partition from committing for ever. A leader cannot truncate its log
    /// within its epoch, so it resigns: to a replica that has every committed record or, once no follower can repair the batch,
    /// to be elected again without it.
    #[cold]
    fn resign_if_unreplicable(&mut self, now: Now, slot: PartitionSlot, offset: Offset) {
        let (partition, env) = self.slot_with_env(slot);
        let (id, image) = (partition.id, env.image.clone());
        let (Leadership::Leading(leadership), Some((_, assigned))) =
            (&partition.leadership, image.partition(id.topic, id.index))
        else {
            return;
        };
        let stuck =
            leadership.followers_stuck_at(offset, now.monotonic_us.saturating_sub(REPAIR_US));
        if stuck == 0
            || !partition
                .store
                .integrity()
                .is_uncommitted_and_corrupt_at(offset)
        {
            return;
        }
        let mut candidates = assigned
            .isr
            .iter()
            .chain(&assigned.elr)
            .filter(|node| **node != env.config.node_id);
        if stuck + 1 == assigned.replicas.len() {
            partition.state.abandon_tail(partition.epoch, offset);
        } else if !candidates
            .any(|node| image.broker(*node).is_some_and(|broker| broker.is_active()))
        {
            return;
        }
        env.note_directory(id, None, &image);
    }

    /// A committed batch that is corrupt here, and before which every follower's log ends, would keep them out of sync for ever.
    #[cold]
    fn give_up_if_last_copy(
        &mut self,
        now: Now,
        slot: PartitionSlot,
        offset: Offset,
        out: &mut Outbox,
    ) {
        let (partition, env) = self.slot_with_env(slot);
        let (id, store) = (partition.id, &partition.store);
        let (Leadership::Leading(leadership), Some((_, assigned))) = (
            &partition.leadership,
            env.image.partition(id.topic, id.index),
        ) else {
            return;
        };
        let stuck =
            leadership.followers_stuck_at(offset, now.monotonic_us.saturating_sub(REPAIR_US));
        let is_corrupt = store
            .integrity()
            .obstacles(Isolation::Replica)
            .any(|it| it.offsets.contains(&offset));
        if is_corrupt
            && stuck + 1 == assigned.replicas.len()
            && offset < store.log().high_watermark()
        {
            self.give_up_corrupt(now, slot, offset, out);
        }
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
