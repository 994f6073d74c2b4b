//! The objects of deleted tiered topics are purged by the backlog and the threads, whatever the number of active shards.

use crate::broker::Broker;
use millstream::types::Uuid;
use std::path::Path;

/// The purges that run at once after a topic of so many partitions is deleted. All prefixes are empty in the end.
fn concurrent_purges(shards: u16, threads: &str, partitions: usize) -> usize {
    let name = format!("growth-store-{}", std::process::id());
    let store = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    std::fs::create_dir_all(&store).unwrap();
    let settings = [
        ("millstream.shard.balancing.enable", "false"),
        ("remote.log.storage.system.enable", "true"),
        (
            "rsm.config.storage.backend.class",
            "io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage",
        ),
        ("rsm.config.storage.root", store.to_str().unwrap()),
        ("rlmm.config.remote.log.metadata.topic.num.partitions", "1"),
        ("remote.log.manager.expiration.thread.pool.size", threads),
    ];
    let mut broker = Broker::start(shards, partitions, &settings);
    let created = broker.call(&format!(
        "CreateTopics: topics.name=t num_partitions={partitions} replication_factor=1 timeout_ms=9000 \
         configs.name=remote.storage.enable value=true"
    ));
    broker.call("Idle: ms=1000");
    let id = Uuid(
        created.all("topic_id")[0]
            .parse::<i128>()
            .unwrap()
            .to_be_bytes(),
    );
    let objects = Vec::from_iter((0..partitions).map(|index| {
        let prefix = store.join(format!("t-{id}/{index}"));
        std::fs::create_dir_all(&prefix).unwrap();
        let object = prefix.join(format!("{:020}-{id}.log", 0));
        std::fs::write(&object, "").unwrap();
        object
    }));

    broker.machine.withhold_jobs("PurgePrefix");
    broker.call("DeleteTopics: name=t timeout_ms=9000");
    broker.call("Idle: ms=5000");
    let purges = broker.machine.release_jobs();
    broker.call("Idle: ms=5000");
    assert!(!objects.iter().any(|object| object.exists()));
    std::fs::remove_dir_all(store).unwrap();
    purges
}

#[test]
fn a_broker_purges_as_many_partitions_at_once_as_it_has_threads_for_deletions() {
    for (threads, partitions, wanted) in [("1", 48, 1), ("10", 48, 10), ("10", 3, 3)] {
        let purges = [1, 4, 16].map(|shards| concurrent_purges(shards, threads, partitions));
        assert_eq!(
            purges, [wanted; 3],
            "{threads} threads, {partitions} partitions"
        );
    }
}
