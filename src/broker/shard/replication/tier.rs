//! What replicas take from the remote tier: the state with which a log restarts.

use super::{ReplicaView, Replicator};
use crate::job::jobs;
use crate::log::{Epochs, LogSeed, empty_snapshot, is_snapshot};
use crate::mail::{Outbox, ReplicaNews};
use crate::replica::{TierStart, TierTicket};
use crate::shard::data::StoredLog;
use crate::shard_env::ShardEnv;
use crate::sorted::SortedMap;
use crate::tiers::RemoteSegments;
use crate::types::{LeaderEpoch, Offset, PartitionId};
use millstream_remote::{
    Error, ErrorKind, IndexKind, RemoteStorage, Result, SegmentMetadata, SegmentState,
};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

jobs! {
    /// What a log needs whose `skipped` offsets are only remote (`Replicator::restart_log`). `segment` has the last of them.
    FetchSeed(
        _disk, storage: RemoteStorage, segments: Arc<RemoteSegments>, segment: Arc<SegmentMetadata>, skipped: Range<Offset>
    ) in RemoteRead -> Result<LogSeed> {
        let manifest = storage.fetch_manifest(&segment)?;
        let indexes = storage.fetch_indexes(&segment, &manifest)?;
        let offsets = segment.start_offset.max(skipped.start)..=segment.end_offset;
        let epochs = checked_epochs(&indexes.leader_epoch, &segment.leader_epochs, offsets).ok_or_else(|| {
            Error::new(ErrorKind::Damaged, "the leader epoch checkpoint contradicts the segment's metadata")
        })?;
        let snapshot = match skipped.end > segment.end_offset {
            true => indexes.producer_snapshot,
            false => rebuild_snapshot(&storage, &segments, &epochs, skipped.clone())?,
        };
        LogSeed::new(skipped.start, skipped.end, &indexes.leader_epoch, &snapshot)
            .map_err(|why| Error::new(ErrorKind::Damaged, why))
    }
}

/// The producer snapshot after `offsets`, which end inside a segment: an earlier segment's, with the batches since replayed.
fn rebuild_snapshot(
    storage: &RemoteStorage,
    segments: &RemoteSegments,
    epochs: &Epochs,
    offsets: Range<Offset>,
) -> Result<Vec<u8>> {
    let (mut end, mut snapshot, mut replays) = (offsets.end, empty_snapshot(), Vec::new());
    while end > offsets.start
        && let Some(epoch) = epochs.epoch_of(end.plus(-1))
    {
        let last = end.plus(-1);
        let Some(segment) = first_ending(segments, (epoch, last)) else {
            let message = format!("no remote segment has offset {last} in leader epoch {epoch}");
            return Err(Error::new(ErrorKind::MissingObject, message));
        };
        if segment.end_offset == last {
            let manifest = storage.fetch_manifest(segment)?;
            snapshot = storage.fetch_index(segment, &manifest, IndexKind::ProducerSnapshot)?;
            if !is_snapshot(&snapshot) {
                let message = format!("the producer snapshot of {} is damaged", segment.name());
                return Err(Error::new(ErrorKind::Damaged, message));
            }
            break;
        }
        replays.push((segment, end));
        end = segment.start_offset;
    }
    for (segment, end) in replays.into_iter().rev() {
        let log = StoredLog {
            storage: storage.clone(),
            segment: segment.clone(),
        };
        snapshot = log.replay_producers(snapshot, end)?;
    }
    Ok(snapshot)
}

/// Of the segments that have that record, the one that ends first: what follows it may be of another history.
fn first_ending(
    segments: &RemoteSegments,
    (epoch, offset): (LeaderEpoch, Offset),
) -> Option<&Arc<SegmentMetadata>> {
    let begun = segments.iter().take_while(|it| it.start_offset <= offset);
    let holding = begun.filter(|it| {
        let own = it.leader_epochs.iter().rfind(|(_, start)| *start <= offset);
        it.state == SegmentState::CopyFinished
            && it.end_offset >= offset
            && own.is_some_and(|(own, _)| *own == epoch)
    });
    holding.min_by_key(|it| it.end_offset)
}

/// The offset at which a follower's local log begins, and the segment that has the record before it.
fn restart_point(
    segments: &RemoteSegments,
    start: TierStart,
) -> Option<(Offset, Arc<SegmentMetadata>)> {
    let record = start.choose(|record| Some(first_ending(segments, record)?.end_offset))?;
    Some((record.1.plus(1), first_ending(segments, record)?.clone()))
}

/// A leader epoch checkpoint, if it agrees with a segment's metadata on these offsets. Kafka uploads it without a checksum.
fn checked_epochs(
    checkpoint: &[u8],
    own: &[(LeaderEpoch, Offset)],
    offsets: RangeInclusive<Offset>,
) -> Option<Epochs> {
    let epochs = Epochs::parse(str::from_utf8(checkpoint).ok()?)?;
    let starts = epochs.entries().iter().map(|entry| entry.start);
    let starts = starts
        .chain(own.iter().map(|(_, start)| *start))
        .chain([*offsets.start()]);
    let agrees = starts
        .filter(|start| offsets.contains(start))
        .all(|offset| {
            let own = own.iter().rfind(|(_, start)| *start <= offset);
            own.is_none_or(|(epoch, _)| epochs.epoch_of(offset) == Some(*epoch))
        });
    agrees.then_some(epochs)
}

#[derive(Default)]
pub(crate) struct Seeds {
    /// For the fetchers: what logs restart with, or nothing where that could not be had.
    fetched: Vec<(TierTicket, Option<LogSeed>)>,
    /// The inquiries whose seed is being downloaded. That may outlast an inquiry, so the partition's next one takes it over.
    downloading: SortedMap<PartitionId, TierTicket>,
}

impl Seeds {
    fn download_seed(
        &mut self,
        env: &mut ShardEnv,
        ticket: TierTicket,
        start: TierStart,
        out: &mut Outbox,
    ) {
        if let Some(earlier) = self.downloading.get_mut(&ticket.id) {
            if (earlier.leader_epoch, earlier.own_end) != (ticket.leader_epoch, ticket.own_end) {
                return self.seed_fetched(env, ticket, None);
            }
            *earlier = ticket;
            return;
        }
        let segments = env.remote_segments(ticket.id).cloned();
        let point = segments.as_ref().and_then(|it| restart_point(it, start));
        let (Some(segments), Some((local_start, segment)), Some(storage)) =
            (segments, point, env.remote_storage.clone())
        else {
            return self.seed_fetched(env, ticket, None);
        };
        self.downloading.insert(ticket.id, ticket);
        let job = FetchSeed {
            storage,
            segments,
            segment: segment.clone(),
            skipped: start.log_start..local_start,
        };
        env.submit(job, out, move |seeds: &mut Seeds, env, _, seed, _| {
            let latest = seeds.downloading.remove(&ticket.id);
            if let Err(error) = &seed {
                let (topic, index, id) = (&segment.topic, ticket.id.index, segment.id);
                warn!("failed to restart {topic}-{index} from remote segment {id}: {error}");
            }
            seeds.seed_fetched(env, latest.unwrap_or(ticket), seed.ok());
        });
    }

    fn seed_fetched(&mut self, env: &mut ShardEnv, ticket: TierTicket, seed: Option<LogSeed>) {
        self.fetched.push((ticket, seed));
        env.replica_news.push(ReplicaNews::LeaderRequests);
    }
}

impl ReplicaView<'_> {
    pub(crate) fn is_tiered(&self, id: PartitionId) -> bool {
        self.partitions.env().config.has_tiered_storage()
            && self.partitions.by_id(id).is_some_and(|it| it.is_tiered())
    }
}

impl Replicator<'_> {
    /// Downloads what the log restarts with. [`Replicator::pop_seed`] has the result.
    pub(crate) fn fetch_seed(&mut self, ticket: TierTicket, start: TierStart, out: &mut Outbox) {
        let partitions = &*self.partitions;
        let is_tiered = ReplicaView { partitions }.is_tiered(ticket.id);
        let env = self.partitions.env_mut();
        if !is_tiered {
            return self.service.seeds.seed_fetched(env, ticket, None);
        }
        env.refresh_remote_metadata(ticket.id, out, move |seeds: &mut Seeds, env, _, out| {
            seeds.download_seed(env, ticket, start, out)
        });
    }

    /// The result of a [`Replicator::fetch_seed`]. It has no seed if that has failed, or the partition's role has changed.
    #[inline]
    pub(crate) fn pop_seed(&mut self) -> Option<(TierTicket, Option<LogSeed>)> {
        let (ticket, seed) = self.service.seeds.fetched.pop()?;
        let follows = self.partitions.by_id(ticket.id).is_some_and(|it| {
            it.epoch == ticket.leader_epoch
                && !it.state.has_pending_role()
                && !it.leadership.leads()
        });
        Some((ticket, seed.filter(|_| follows)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_with_a_wrong_digit_is_refused() {
        let own = [(LeaderEpoch(1), Offset(10)), (LeaderEpoch(4), Offset(15))];
        let agrees =
            |text: &str| checked_epochs(text.as_bytes(), &own, Offset(10)..=Offset(19)).is_some();
        assert!(agrees("0\n3\n1 0\n4 15\n5 20\n"));
        for wrong in [
            "0\n2\n0 0\n4 15\n",
            "0\n2\n1 0\n5 15\n",
            "0\n2\n1 0\n4 14\n",
            "0\n2\n1 0\n4 17\n",
        ] {
            assert!(!agrees(wrong), "{wrong:?}");
        }
    }
}
