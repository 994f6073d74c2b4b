//! The pages of the metrics listener: a shard's part takes bounded turns, and the turns add up to the whole.

use crate::broker::Broker;
use crate::{SIZE, growth};

const SETTINGS: [(&str, &str); 2] = [
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
];
const BYTES_IN: &str = "kafka_server_brokertopicmetrics_bytesin_total";
const BYTES_OUT: &str = "kafka_server_brokertopicmetrics_bytesout_total";
const LOG_SIZE: &str = "kafka_log_log_size";

/// A broker with so many topics, each of which has been written and read.
fn with_topics(size: usize) -> Broker {
    let mut broker = Broker::start(1, size, &SETTINGS);
    for line in [
        "CreateTopics: topics.name=t# num_partitions=1 replication_factor=1 timeout_ms=9000 @count=N",
        "Produce: @version=9 acks=1 name=t# index=0 records=$batch @count=N",
        "Fetch: @version=12 replica_id=-1 max_bytes=10000 session_epoch=-1 topics.topic=t# current_leader_epoch=-1 \
         last_fetched_epoch=-1 partition_max_bytes=10000 @times=N",
    ] {
        broker.call(line);
    }
    broker
}

/// Adds so many groups with an offset, and transactional ids with an open transaction.
fn add_groups_and_transactions(broker: &mut Broker, size: usize) {
    broker.call("+FindCoordinator: key_type=0 coordinator_keys=g");
    broker.call("+FindCoordinator: key_type=1 coordinator_keys=x");
    broker.call(
        "+OffsetCommit: @version=9 group_id=g# generation_id_or_member_epoch=-1 name=t# committed_offset=0 @times=N",
    );
    for index in 0..size {
        broker.call(&format!(
            "+InitProducerId: transactional_id=x{index} transaction_timeout_ms=900000 producer_id=-1 producer_epoch=-1 @as=x"
        ));
        broker.call(&format!(
            "AddPartitionsToTxn: @version=3 v3_and_below_transactional_id=x{index} v3_and_below_producer_id=$x.producer_id \
             v3_and_below_producer_epoch=$x.producer_epoch name=t{index} partitions=0"
        ));
    }
}

/// The values of the samples whose line begins so.
fn samples(page: &str, start: &str) -> Vec<f64> {
    let lines = page.lines().filter(|line| line.starts_with(start));
    let values = lines.map(|line| line.rsplit(' ').next().unwrap().parse().unwrap());
    values.collect()
}

fn total(page: &str, name: &str) -> f64 {
    samples(page, &format!("{name} "))[0]
}

fn of_topics(page: &str, name: &str) -> usize {
    samples(page, &format!("{name}{{topic=\"t")).len()
}

#[test]
fn no_turn_of_a_scrape_is_longer_with_ten_times_the_state() {
    let [small, large] = [SIZE, 10 * SIZE].map(|size| {
        let mut broker = with_topics(size);
        add_groups_and_transactions(&mut broker, size);
        let page = broker.get("/metrics", |_, _| {});
        for name in [
            LOG_SIZE,
            BYTES_OUT,
            "kafka_cluster_partition_laststableoffsetlag",
            "millstream_transaction_oldest_open_seconds",
        ] {
            assert_eq!(of_topics(&page, name), size, "{name}");
        }
        assert_eq!(samples(&page, "kafka_consumergroup_lag{").len(), size);
        for name in [
            "millstream_transactions_open",
            "millstream_transactional_ids",
        ] {
            assert_eq!(total(&page, name), size as f64, "{name}");
        }
        broker.rounds.longest
    });
    assert_eq!(growth("A scrape", small, large), None);
}

#[test]
fn no_turn_of_a_survey_is_longer_with_ten_times_the_topics_while_some_are_deleted() {
    let [small, large] = [SIZE, 10 * SIZE].map(|size| {
        let mut broker = with_topics(size);
        broker.get("/stats", |broker, turn| {
            broker.call(&format!("DeleteTopics: name=t{turn} timeout_ms=1000"));
        });
        broker.rounds.longest
    });
    assert_eq!(growth("A survey", small, large), None);
}

#[test]
fn topics_that_come_and_go_during_a_survey_are_counted_once() {
    const TOPICS: usize = 1200;
    let mut broker = with_topics(TOPICS);
    let before = broker.get("/metrics", |_, _| {});
    // By then the survey has visited some of the partitions. Their order is that of random topic ids.
    let after = broker.get("/metrics", |broker, turn| {
        if turn == 4 {
            broker.call("DeleteTopics: name=t# timeout_ms=9000 @count=600");
            broker.call("CreateTopics: topics.name=t-# num_partitions=1 replication_factor=1 timeout_ms=9000 @count=100");
        }
    });
    assert_eq!(of_topics(&after, LOG_SIZE), TOPICS - 600 + 100);
    for name in [BYTES_IN, BYTES_OUT] {
        assert!(total(&before, name) > 0.0, "{name}");
        assert_eq!(total(&after, name), total(&before, name), "{name}");
    }
}
