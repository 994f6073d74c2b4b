//! Questions about partitions that change nothing: how large they are, where an epoch ended, who
//! produces. Shard 0 is also asked what room the log directories have.

use crate::cost;
use crate::log::ProducerState;
use crate::mail::{
    Answer, EpochEnd, EpochPart, InspectAsk, Inspected, LogSize, Outbox, PartitionRange,
};
use crate::shard::Shard;
use crate::shard::control::SpaceReader;
use crate::shard::coordinators::list_groups;
use crate::shard::data::Partitions;
use crate::sorted::SortedSet;
use crate::types::{LeaderEpoch, Now, Offset, PartitionId, ReturnTo};
use crate::wire::{ErrorCode, RecoveryStateLog};
use std::ops::Range;

fn log_ends(partitions: &Partitions) -> Vec<RecoveryStateLog<'static>> {
    partitions
        .listed()
        .map(|(_, partition)| {
            let log = partition.store.log();
            let last_offset = Offset(log.log_end().0 - 1).max(log.log_start());
            let last_epoch = log
                .epochs()
                .epoch_of(last_offset)
                .filter(|_| log.log_end().0 > 0);
            RecoveryStateLog {
                topic: partition.topic.to_string().into(),
                topic_id: partition.id.topic,
                partition: partition.id.index.0,
                log_end: log.log_end().0,
                last_epoch: last_epoch.unwrap_or(LeaderEpoch::UNKNOWN).0,
                highest_epoch: log.epochs().latest().unwrap_or(LeaderEpoch::UNKNOWN).0,
            }
        })
        .collect()
}

/// A partition that is named again is answered again, as in Kafka, up to [`cost::REPEATED_BYTES_MAX`].
fn producers(
    partitions: &mut Partitions,
    parts: &[(u32, PartitionId)],
) -> Vec<(u32, Result<Vec<ProducerState>, ErrorCode>)> {
    let (mut seen, mut repeated_bytes) = (SortedSet::new(), 0);
    let mut describe = |id: PartitionId| {
        let slot = partitions.check_replica(id, LeaderEpoch::UNKNOWN)?;
        let is_repeated = !seen.insert(slot);
        if is_repeated && repeated_bytes > cost::REPEATED_BYTES_MAX {
            return Err(ErrorCode::POLICY_VIOLATION);
        }
        let states = partitions.slot(slot).store.log().producer_states();
        if is_repeated {
            repeated_bytes += size_of_val(&states[..]);
        }
        Ok(states)
    };
    parts
        .iter()
        .map(|(index, id)| (*index, describe(*id)))
        .collect()
}

fn epoch_end(partitions: &mut Partitions, part: &EpochPart) -> EpochEnd {
    let slot = partitions.check_leader(part.partition, part.current)?;
    let found = partitions.slot(slot).epoch_end(part.wanted);
    Ok((found.epoch, found.end))
}

impl Shard {
    pub(crate) fn inspect(&mut self, now: Now, from: ReturnTo, ask: InspectAsk, out: &mut Outbox) {
        let answer = match ask {
            InspectAsk::Sizes => Inspected::Sizes(self.sizes(PartitionRange::all())),
            InspectAsk::LogEnds => Inspected::LogEnds(log_ends(&self.partitions)),
            InspectAsk::CommittedMetadata => {
                unreachable!("the worker routes it to the observer of the metadata log")
            }
            InspectAsk::Diagnostics(..) => unreachable!("the worker answers it"),
            InspectAsk::Space => {
                let (env, reader) = (self.partitions.env_mut(), SpaceReader::Request(from));
                return self.control.space.measure(env, now, Some(reader), out);
            }
            InspectAsk::Times(parts) => {
                return self.readers.times(&mut self.partitions, from, parts, out);
            }
            InspectAsk::Quorum => Inspected::Quorum(self.control.controller().quorum()),
            InspectAsk::QuorumProgress => Inspected::QuorumProgress(
                Box::new(self.control.controller().quorum()),
                self.control.controller().metadata_readers(),
            ),
            InspectAsk::Groups(filter) => Inspected::Groups(list_groups(&self.partitions, &filter)),
            InspectAsk::EpochEnds(parts) => {
                let ends = parts
                    .iter()
                    .map(|part| (part.index, epoch_end(&mut self.partitions, part)));
                Inspected::EpochEnds(ends.collect())
            }
            InspectAsk::Producers(parts) => {
                Inspected::Producers(producers(&mut self.partitions, &parts))
            }
        };
        out.answer(from, Answer::Inspected(answer));
    }

    /// An online replica's offsets from the log start to the high watermark, and whether it leads.
    pub(crate) fn readable_offsets(&mut self, id: PartitionId) -> Option<(Range<Offset>, bool)> {
        let (_, partition) = self.partitions.find(id)?;
        let log = partition.store.log();
        let readable = log.log_start()..log.high_watermark();
        (!partition.store.is_offline()).then(|| (readable, partition.leadership.leads()))
    }

    pub(crate) fn sizes(&self, range: PartitionRange) -> Vec<LogSize> {
        let copies = self.upkeep.moves.copies(&self.partitions);
        self.partitions
            .listed_in(range)
            .map(|(_, partition)| LogSize {
                log_dir: partition.log_dir,
                topic: partition.topic.clone(),
                partition: partition.id,
                bytes: partition.store.log().size(),
                future_lag: None,
            })
            .chain(copies.filter(|copy| range.contains(copy.partition)))
            .collect()
    }
}
