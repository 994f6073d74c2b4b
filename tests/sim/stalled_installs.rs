//! A replica whose log cannot be created, because its disk hangs, asks the controller to do without it.

use crate::alone::{Alone, PARTITION, disk, partition, topic};
use millstream::shard::ReplicaNews;
use millstream::types::{Desk, Uuid};
use millstream::wire::{FeatureLevelRecord, MetadataRecord, RegisterBrokerRecord};

const STEP_ASIDE_DIRECTORY: Uuid = Uuid(*b"millstream-aside");

fn broker(broker_id: i32) -> MetadataRecord<'static> {
    MetadataRecord::RegisterBroker(RegisterBrokerRecord {
        broker_id,
        fenced: false,
        ..Default::default()
    })
}

fn has_asked_to_step_aside(alone: &mut Alone) -> bool {
    alone.shard.take_replica_news().iter().any(|news| {
        matches!(news, ReplicaNews::Lies { id: PARTITION, directory } if *directory == STEP_ASIDE_DIRECTORY)
    })
}

#[test]
fn refused_request_to_step_aside_is_repeated_with_each_image_until_the_log_exists() {
    let mut alone = Alone::new(disk());
    alone.installer = Desk::Cluster;
    let version = MetadataRecord::FeatureLevel(FeatureLevelRecord {
        name: "metadata.version".into(),
        feature_level: 29,
    });
    alone.take_records(&[version, broker(1)]);
    alone.finish();
    alone.take_records(&[topic(), partition(&[1, 2], &[1, 2], 1, 0)]);
    let hanging = std::mem::take(&mut alone.out.operations);
    alone.settle();
    assert!(has_asked_to_step_aside(&mut alone));

    // The controller refuses while the other replica's broker is away. Its return changes no topic.
    alone.take_records(&[broker(2)]);
    assert!(has_asked_to_step_aside(&mut alone));

    alone.out.operations.extend(hanging);
    alone.settle();
    assert!(alone.shard.is_served(PARTITION));
    alone.take_records(&[broker(3)]);
    assert!(!has_asked_to_step_aside(&mut alone));
}
