//! AddOffsetsToTxn.

use crate::broker;
use crate::client::versions;
use crate::transactor::{Transactor, fenced};
use millstream::metadata::coordinating_partition;
use millstream::wire::{ApiKey, ErrorCode};

#[test]
fn every_version_adds_the_partition_of_the_group() {
    let broker = broker::of_groups();
    for version in versions(ApiKey::ADD_OFFSETS_TO_TXN) {
        let [mut zombie, mut producer] =
            ["add-offsets"; 2].map(|name| Transactor::new(broker, name));
        assert_eq!(zombie.add_offsets(version), fenced(version));
        assert_eq!(producer.add_offsets(version), ErrorCode::NONE);
        let added = producer.describe().topics.remove(0);
        assert_eq!(added.topic, "__consumer_offsets");
        assert_eq!(
            added.partitions,
            [coordinating_partition("add-offsets", 7).0]
        );
    }
}
