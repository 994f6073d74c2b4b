//! UnregisterBroker: the cluster forgets a broker that will not come back (KIP-631). And which of its
//! directories a broker keeps new partitions out of (KIP-1066).

use super::image::{Image, Topic};
use super::partition_change::{BrokerEvent, change_partitions};
use super::topics::{Decision, Refusal};
use super::versions::CORDONED_DIRECTORIES;
use crate::types::{NodeId, Uuid};
use crate::wire::{
    BrokerRegistrationChangeRecord, ErrorCode, MetadataRecord, UnregisterBrokerRecord,
};

/// Takes a broker's registration away. `node`, which is this broker and its own controller, cannot go
/// while it runs: Kafka would leave a cluster without brokers behind. Others lead what the broker led, where
/// they can.
pub fn unregister_broker(
    image: &Image,
    node: NodeId,
    broker: NodeId,
) -> Decision<Result<(), Refusal>> {
    unregister_broker_with(image, node, broker, &|_| false)
}

/// [`unregister_broker`] with unclean elections for the topics that `is_unclean` selects.
pub fn unregister_broker_with(
    image: &Image,
    node: NodeId,
    broker: NodeId,
    is_unclean: &dyn Fn(&Topic) -> bool,
) -> Decision<Result<(), Refusal>> {
    let refused = |code, message| Decision {
        records: Vec::new(),
        outcome: Err(Refusal { code, message }),
    };
    let Some(registered) = image.broker(broker) else {
        return refused(
            ErrorCode::BROKER_ID_NOT_REGISTERED,
            format!("Broker ID {broker} is not currently registered"),
        );
    };
    if broker == node {
        return refused(
            ErrorCode::INVALID_REQUEST,
            format!("Broker {broker} is this broker: it leaves the cluster when it stops"),
        );
    }
    // It takes no part in anything any more, as if it had lost all records.
    let event = BrokerEvent::StoppedUncleanly(broker);
    let mut records = change_partitions(image, event, is_unclean);
    records.push(MetadataRecord::UnregisterBroker(UnregisterBrokerRecord {
        broker_id: broker.0,
        broker_epoch: registered.epoch,
    }));
    Decision {
        records,
        outcome: Ok(()),
    }
}

/// Notes the directories that a broker has cordoned, by their place in its registration; nothing if they are
/// noted already, or the log's metadata.version has no words for it.
pub fn cordon_directories(
    image: &Image,
    node: NodeId,
    cordoned: &[usize],
) -> Option<MetadataRecord<'static>> {
    let broker = image.broker(node)?;
    let directories = cordoned.iter().filter_map(|at| broker.log_dirs.get(*at));
    let cordoned: Vec<Uuid> = directories.copied().collect();
    let is_known = broker.cordoned_log_dirs.as_ref() == Some(&cordoned);
    if image.metadata_version() < CORDONED_DIRECTORIES || is_known {
        return None;
    }
    Some(MetadataRecord::BrokerRegistrationChange(
        BrokerRegistrationChangeRecord {
            broker_id: node.0,
            broker_epoch: broker.epoch,
            cordoned_log_dirs: Some(cordoned),
            ..Default::default()
        },
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::RegisterBrokerRecord;

    #[test]
    fn a_broker_that_is_gone_is_forgotten_and_this_one_is_not() {
        let mut image = Image::new();
        for broker_id in [1, 2] {
            let record = RegisterBrokerRecord {
                broker_id,
                broker_epoch: 7,
                ..Default::default()
            };
            image
                .replay(&MetadataRecord::RegisterBroker(record))
                .unwrap();
        }
        let decide = |id| unregister_broker(&image, NodeId(1), NodeId(id));
        let code = |id| decide(id).outcome.unwrap_err().code;
        assert_eq!(code(3), ErrorCode::BROKER_ID_NOT_REGISTERED);
        assert_eq!(code(1), ErrorCode::INVALID_REQUEST);
        let gone = decide(2);
        assert_eq!(gone.outcome, Ok(()));
        image.replay(&gone.records[0]).unwrap();
        assert!(image.broker(NodeId(2)).is_none() && image.broker(NodeId(1)).is_some());
    }
}
