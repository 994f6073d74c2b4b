//! A decision about a broker has a record for each partition that it changes. A single controller makes it off the shard.

use crate::broker::Broker;
use crate::{SIZE, growth};

const HEARTBEAT: &str = "@controller broker_id=2 broker_epoch=$second.broker_epoch current_metadata_offset=$second.broker_epoch";

/// The longest round of each line, while broker 2 leads so many topics.
fn longest_rounds<const N: usize>(size: usize, lines: &[String; N]) -> [u64; N] {
    let mut broker = Broker::start(1, size, &[("node.id", "1")]);
    broker.call("DescribeCluster: endpoint_type=1 @as=cluster");
    broker.call(
        "BrokerRegistration: @controller @as=second broker_id=2 cluster_id=$cluster.cluster_id incarnation_id=1000 \
         previous_broker_epoch=-1 log_dirs=100# max_supported_version=100 @count=7 features.name=metadata.version|\
         kraft.version|group.version|transaction.version|eligible.leader.replicas.version|share.version|streams.version",
    );
    broker.call(&format!("BrokerHeartbeat: {HEARTBEAT}"));
    broker.call("CreateTopics: topics.name=t# num_partitions=-1 replication_factor=-1 broker_ids=2 timeout_ms=9000 @count=N");
    lines.each_ref().map(|line| {
        broker.call(line);
        broker.rounds.longest
    })
}

#[test]
fn no_round_of_a_decision_about_a_broker_is_longer_with_ten_times_its_topics() {
    let lines = [
        format!("BrokerHeartbeat that changes nothing: {HEARTBEAT}"),
        format!("BrokerHeartbeat that fences: {HEARTBEAT} want_fence=1"),
        format!("BrokerHeartbeat that unfences: {HEARTBEAT}"),
        format!("BrokerHeartbeat that shuts down: {HEARTBEAT} want_shut_down=1"),
        "UnregisterBroker: broker_id=2".to_owned(),
    ];
    let [small, large] = [SIZE, 10 * SIZE].map(|size| longest_rounds(size, &lines));
    let rounds = lines.iter().zip(small).zip(large);
    let wrong = rounds
        .filter_map(|((line, small), large)| growth(line.split_once(':').unwrap().0, small, large));
    assert_eq!(Vec::from_iter(wrong), [""; 0]);
}
