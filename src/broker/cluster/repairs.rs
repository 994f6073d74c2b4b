//! Fetches corrupt ranges from the other replicas in turn, leader or follower, and last from the remote tier.
//! The batches that a salvage lacks (`shard::integrity::salvage`) count as one more range.

use super::peers::{PeerContext, PeerId, Peers};
use super::{Question, debug_fetch};
use crate::batch::HEADER_BYTES;
use crate::io::Pieces;
use crate::log::{Corruption, Flaw};
use crate::mutation::bug::Bug;
use crate::shard::{Shard, address_of};
use crate::sorted::SortedMap;
use crate::types::{NodeId, Offset, PartitionId};
use crate::wire::{ErrorCode, FetchPartition, FetchRequest, Records};
use bytes::Bytes;

/// The most bytes of one fetch, except for a larger first batch.
const FETCH_BYTES_MAX: u64 = 8 << 20;
/// The same for a salvage.
const SALVAGE_BYTES_MAX: u64 = 1 << 20;
/// The first and the longest pause between two attempts for a partition, in microseconds.
const PAUSE_US: (u64, u64) = (100_000, 30_000_000);
/// The longest pause while readers wait at a gap or an election waits for a salvage, in microseconds.
const GAP_PAUSE_US_MAX: u64 = 1_000_000;

#[derive(Default)]
pub(super) struct Repairs {
    /// When each partition is tried next, in microseconds, and how many attempts have been made since its last change.
    schedule: SortedMap<PartitionId, (u64, usize)>,
    attempt: Option<Attempt>,
}

struct Attempt {
    id: PartitionId,
    /// `None` for a salvage.
    corruption: Option<Corruption>,
    offset: Offset,
    source: NodeId,
    peer: PeerId,
    /// The batches of a compacted range that the source has sent so far. They end before `offset`.
    fetched: Vec<u8>,
}

impl Repairs {
    pub(super) fn poll_timeout(&self) -> Option<u64> {
        self.schedule
            .values()
            .map(|(due_us, _)| *due_us)
            .min()
            .filter(|_| self.attempt.is_none())
    }

    /// Begins the next attempt that is due.
    pub(super) fn drive(
        &mut self,
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        for id in shard.repairer().take_wanted() {
            self.schedule.insert(id, (0, 0));
        }
        let now_us = context.now.monotonic_us;
        while self.attempt.is_none()
            && let Some((&id, &(_, attempts))) = self
                .schedule
                .iter()
                .find(|(_, (due_us, _))| *due_us <= now_us)
        {
            let remote = shard.repairer().remote_source(id);
            let (image, config) = (shard.image(), shard.config());
            let assigned = image.partition(id.topic, id.index);
            let replicas = assigned
                .iter()
                .flat_map(|(_, partition)| &partition.replicas);
            let sources: Vec<NodeId> = replicas
                .copied()
                .filter(|node| *node != config.node_id)
                .chain(remote)
                .collect();
            // A log is opened before the image that names its replicas applies.
            if assigned.is_some() {
                let step = shard
                    .repairer()
                    .review_gaps(context.now, id, &sources, context.out);
                shard
                    .replicator()
                    .continue_repair(context.now, step, context.out);
            }
            let corruptions = shard.repairer().corruptions(id);
            let has_gap = corruptions.iter().any(|it| it.flaw == Flaw::Missing);
            let has_file_check = shard.repairer().has_pending_file_check(id);
            let is_salvaging = shard.repairer().is_salvage_fetching(id);
            let (image, config) = (shard.image(), shard.config());
            let ranges = corruptions.len() + usize::from(is_salvaging);
            let pause_us_max = if has_gap || is_salvaging {
                GAP_PAUSE_US_MAX
            } else {
                PAUSE_US.1
            };
            if ranges == 0 && has_file_check {
                self.schedule.insert(id, (now_us + GAP_PAUSE_US_MAX, 0));
                continue;
            }
            if ranges == 0 || Bug::CorruptionNotRepaired.is_planted() {
                self.schedule.remove(&id);
                continue;
            }
            // Every source is tried for every range before the pause grows.
            let round = attempts / (ranges * sources.len()).max(1);
            let pause_us = (PAUSE_US.0 << round.min(16)).min(pause_us_max);
            self.schedule.insert(id, (now_us + pause_us, attempts + 1));
            let source = sources.get(attempts % sources.len().max(1)).copied();
            if remote.is_some() && source == remote {
                if let Some(corruption) = corruptions.get(attempts / sources.len() % ranges) {
                    shard
                        .repairer()
                        .repair_from_remote(id, corruption.clone(), context.out);
                }
            } else if let Some(source) =
                source.filter(|node| image.broker(*node).is_some_and(|broker| !broker.fenced))
                && let Some(address) = address_of(image, source, &config.inter_broker_listener)
            {
                let corruption = corruptions.get(attempts / sources.len() % ranges).cloned();
                let offset = match &corruption {
                    Some(corruption) => shard.repairer().fetch_offset(id, corruption),
                    None => shard.repairer().salvage_offset(id, source),
                };
                self.attempt = offset.map(|offset| Attempt {
                    id,
                    corruption,
                    offset,
                    source,
                    peer: peers.add(address, context),
                    fetched: Vec::new(),
                });
            }
        }
    }

    pub(super) fn connected(
        &mut self,
        peer: PeerId,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        let attempt = self
            .attempt
            .as_ref()
            .filter(|attempt| attempt.peer == peer && peers.is_connected(peer));
        let Some(Attempt {
            id,
            corruption,
            offset,
            fetched,
            ..
        }) = attempt
        else {
            return;
        };
        // The header behind the range shows whether the source has more of its offsets.
        let bytes_max = match corruption {
            None => SALVAGE_BYTES_MAX,
            Some(gap) if gap.flaw == Flaw::Missing || !fetched.is_empty() => FETCH_BYTES_MAX,
            Some(corruption) => FETCH_BYTES_MAX
                .min(corruption.bytes.end - corruption.bytes.start + HEADER_BYTES as u64),
        } as i32;
        let partition = FetchPartition {
            partition: id.index.0,
            fetch_offset: offset.0,
            partition_max_bytes: bytes_max,
            ..Default::default()
        };
        let request = FetchRequest {
            max_bytes: bytes_max,
            ..debug_fetch::request(id.topic, partition, 0)
        };
        peers.ask(
            peer,
            debug_fetch::VERSION,
            &request,
            Question::Repair,
            context,
        );
    }

    /// Ends the attempt on that connection, with its response if there is one, unless more is to be fetched.
    pub(super) fn finish(
        &mut self,
        peer: PeerId,
        frame: Option<&Pieces>,
        shard: &mut Shard,
        peers: &mut Peers,
        context: &mut PeerContext<'_>,
    ) {
        let Some(attempt) = self.attempt.take_if(|attempt| attempt.peer == peer) else {
            return;
        };
        let records = frame.and_then(records_of).map(|records| {
            if attempt.fetched.is_empty() {
                records
            } else {
                Bytes::from([&attempt.fetched[..], &records[..]].concat())
            }
        });
        if let (Some(corruption), Some(records)) = (&attempt.corruption, &records)
            && let Some((length, next)) = shard
                .repairer()
                .continuation(attempt.id, corruption, records)
            && next > attempt.offset
            && peers.is_connected(peer)
        {
            self.attempt = Some(Attempt {
                offset: next,
                fetched: records[..length].to_vec(),
                ..attempt
            });
            return self.connected(peer, peers, context);
        }
        peers.remove(peer, context);
        let Some(records) = records else {
            let partition = frame.and_then(debug_fetch::partition_of);
            if partition.is_some_and(|it| it.error_code == ErrorCode::CORRUPT_MESSAGE) {
                shard.repairer().note_futile_response(attempt.id);
            }
            return;
        };
        let Attempt {
            id, offset, source, ..
        } = attempt;
        if let Some(corruption) = attempt.corruption {
            let step = shard.repairer().repair(
                context.now,
                (id, corruption),
                source,
                records,
                context.out,
            );
            shard
                .replicator()
                .continue_repair(context.now, step, context.out);
            return;
        }
        let (is_match, step) =
            shard
                .repairer()
                .salvage_fetched(context.now, id, (source, offset), &records);
        shard
            .replicator()
            .continue_repair(context.now, step, context.out);
        if is_match && let Some((due_us, attempts)) = self.schedule.get_mut(&id) {
            (*due_us, *attempts) = (0, attempts.saturating_sub(1));
        }
    }
}

/// Empty if the source has no records there, and nothing if it cannot tell.
fn records_of(frame: &Pieces) -> Option<Bytes> {
    let partition = debug_fetch::partition_of(frame)?;
    match (partition.error_code, &partition.records) {
        (ErrorCode::NONE, &Records::Range { start, length }) => {
            Some(Bytes::from(frame.to_vec()).slice(start..start + length))
        }
        (ErrorCode::NONE | ErrorCode::OFFSET_OUT_OF_RANGE, _) => Some(Bytes::new()),
        _ => None,
    }
}
