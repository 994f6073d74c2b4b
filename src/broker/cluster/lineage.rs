//! Decides whether a controller's metadata continue the history that this broker has applied.
//!
//! Offsets and epochs alone cannot tell: a controller restored from a backup uses both a second time. So the broker
//! fetches its last batch again and compares it. If the controller offers only a snapshot, the broker checks that
//! nothing in it has gone backwards.

use crate::batch::Header;
use crate::metadata::{Image, LogPosition, State};

/// The last committed batch that a broker has.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct LastBatch {
    /// The position to fetch it from.
    pub(super) before: LogPosition,
    /// Identifies it by offset, epoch, timestamps and checksum.
    pub(super) header: Header,
}

/// Whether a log that ends at `offered` can contain one that ends at `applied`.
pub(super) fn can_follow(applied: LogPosition, offered: LogPosition) -> bool {
    offered == applied || (offered.end > applied.end && offered.epoch >= applied.epoch)
}

/// Names something in a snapshot that no sequence of records can make of the applied state.
pub(super) fn find_regression(applied: &State, snapshot: &State) -> Option<String> {
    let (old, new) = (&applied.image, &snapshot.image);
    if new.producer_ids().next < old.producer_ids().next {
        return Some("it would assign producer ids a second time".into());
    }
    // Each deletion takes a record.
    let records = snapshot.position.end.0 - applied.position.end.0;
    let mut missing = old
        .topics()
        .filter(|topic| new.topic_by_id(topic.id).is_none());
    if !old.in_transaction()
        && let Some(topic) = missing.nth(usize::try_from(records).unwrap_or(0))
    {
        return Some(format!("it lacks topic {}", topic.name));
    }
    regressed_broker(old, new).or_else(|| regressed_partition(old, new))
}

fn regressed_broker(old: &Image, new: &Image) -> Option<String> {
    old.brokers().find_map(|known| {
        let offered = new.broker(known.id)?;
        let is_forked = offered.epoch == known.epoch && offered.incarnation != known.incarnation;
        (offered.epoch < known.epoch || is_forked)
            .then(|| format!("it lacks the latest registration of broker {}", known.id))
    })
}

fn regressed_partition(old: &Image, new: &Image) -> Option<String> {
    old.partitions().find_map(|(topic, index, known)| {
        let offered = new.topic_by_id(topic.id)?.partitions.get(&index);
        let follows = offered.is_some_and(|offered| {
            if offered.partition_epoch == known.partition_epoch {
                (offered.leader, &offered.replicas, &offered.isr)
                    == (known.leader, &known.replicas, &known.isr)
            } else {
                offered.partition_epoch > known.partition_epoch
                    && offered.leader_epoch >= known.leader_epoch
            }
        });
        (!follows).then(|| {
            format!(
                "it lacks the latest state of partition {}-{index}",
                topic.name
            )
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::topic_record;
    use crate::types::{LeaderEpoch, Timestamp, TopicId, Uuid};
    use crate::wire::{
        MetadataRecord, NoOpRecord, PartitionChangeRecord, ProducerIdsRecord, RegisterBrokerRecord,
        RemoveTopicRecord,
    };
    use millstream_model::fixtures::new_partition;

    const TOPIC: TopicId = Uuid([5; 16]);

    fn after(state: &State, records: &[MetadataRecord<'_>]) -> State {
        let mut state = state.clone();
        state
            .replay_appended(records, LeaderEpoch(1), Timestamp(0))
            .expect("valid records");
        state
    }

    fn registration(broker_epoch: i64, incarnation: u8) -> MetadataRecord<'static> {
        MetadataRecord::RegisterBroker(RegisterBrokerRecord {
            broker_id: 1,
            broker_epoch,
            incarnation_id: Uuid([incarnation; 16]),
            ..Default::default()
        })
    }

    fn partition(partition_id: i32) -> MetadataRecord<'static> {
        new_partition(TOPIC, partition_id, &[1, 2, 3])
    }

    fn election(leader: i32) -> MetadataRecord<'static> {
        MetadataRecord::PartitionChange(PartitionChangeRecord {
            partition_id: 0,
            topic_id: TOPIC,
            leader,
            ..Default::default()
        })
    }

    #[test]
    fn a_snapshot_of_a_fork_is_told_from_one_of_a_successor() {
        let no_op = || MetadataRecord::NoOp(NoOpRecord {});
        let producer_ids = MetadataRecord::ProducerIds(ProducerIdsRecord {
            next_producer_id: 1000,
            ..Default::default()
        });
        let removal = MetadataRecord::RemoveTopic(RemoveTopicRecord { topic_id: TOPIC });
        let backup = after(
            &State::new(),
            &[registration(0, 1), topic_record("old", TOPIC), partition(0)],
        );
        for (lost, forked) in [
            (election(2), no_op()),
            (election(2), election(3)),
            (partition(1), no_op()),
            (registration(3, 2), no_op()),
            (registration(3, 2), registration(3, 3)),
            (producer_ids, no_op()),
            (topic_record("young", Uuid([6; 16])), no_op()),
        ] {
            let applied = after(&backup, std::slice::from_ref(&lost));
            assert!(
                find_regression(&applied, &after(&backup, &[forked])).is_some(),
                "{lost:?}"
            );
            for next in [no_op(), election(3), registration(4, 9), removal.clone()] {
                assert_eq!(find_regression(&applied, &after(&applied, &[next])), None);
            }
        }
    }

    #[test]
    fn neither_the_offset_nor_the_epoch_goes_backwards() {
        let at = LogPosition::new;
        let offered = [
            at(10, 2),
            at(11, 2),
            at(11, 3),
            at(9, 3),
            at(10, 3),
            at(11, 1),
        ];
        assert_eq!(
            offered.map(|offered| can_follow(at(10, 2), offered)),
            [true, true, true, false, false, false]
        );
    }
}
