//! DescribeHistory: the seconds, stalls and waits of a real broker, and its rights. `tests/cluster/causes` plants more causes.

use crate::broker::{Broker, Directory};
use crate::client::{Client, produce_request};
use crate::describe_diagnostics::deny_describe;
use crate::members::until;
use crate::records::batch;
use millstream::security::{CLUSTER_NAME, ResourceType};
use millstream::wire::ErrorCode;
use millstream_client::internal::{History, HistoryEvent, Second, Stage, Stall, StallCause};
use millstream_formats::internal::{DescribeHistoryRequest, DescribeHistoryResponse};
use std::time::Duration;

const PAUSE_US: u64 = 300_000;

fn page(broker: &Broker, from: i64) -> Result<History, ErrorCode> {
    let response: DescribeHistoryResponse =
        broker.client().call(0, &DescribeHistoryRequest { from });
    match response.error_code {
        ErrorCode::NONE => Ok(serde_json::from_slice(&response.document).unwrap()),
        code => Err(code),
    }
}

fn seconds(broker: &Broker) -> Vec<Second> {
    let mut all = page(broker, 0).unwrap();
    while all.has_more {
        let next = page(broker, all.next as i64).unwrap();
        (all.next, all.has_more) = (next.next, next.has_more);
        all.seconds.extend(next.seconds);
    }
    all.seconds
}

/// Stops the broker for that long with a Produce request waiting, and returns its client.
pub fn pause_with_request(broker: &Broker, pause_us: u64) -> Client {
    let topic = broker.topic("paused", 1);
    let mut client = broker.client();
    client.append(&topic, 0, batch(&["before"]));
    let request = produce_request(1, &topic, vec![(0, batch(&["during"]))]);
    broker.pause();
    client.send(9, &request);
    std::thread::sleep(Duration::from_micros(pause_us));
    broker.resume();
    client
}

#[test]
fn seconds_add_up_the_shards() {
    let directory = Directory::new();
    let broker = Broker::start(
        &directory,
        &["num.shards=3", "millstream.stall.threshold.ms=0"],
    );
    let topic = broker.topic("counted", 6);
    let mut client = broker.client();
    for partition in 0..6 {
        client.append(&topic, partition, batch(&["a", "b"]));
    }
    let produces = |all: &Vec<Second>| {
        let stages = all.iter().flat_map(|it| &it.stages);
        stages
            .filter(|it| it.stage == Stage::Produce)
            .map(|it| it.count)
            .sum::<u64>()
    };
    let records = |all: &Vec<Second>| all.iter().map(|it| it.records_in).sum::<u64>();
    let all = until(
        || seconds(&broker),
        |all| produces(all) >= 6 && records(all) >= 12,
    );
    assert_eq!((produces(&all), records(&all)), (6, 12));
    let events = all.iter().flat_map(|it| &it.events);
    let elections = events.filter(|(event, _)| *event == HistoryEvent::LeaderElection);
    assert_eq!(elections.map(|(_, count)| count).sum::<u64>(), 6);
    assert!(
        all.iter()
            .all(|it| it.busy_percent.len() == 3 && it.stalls.is_empty())
    );
}

#[test]
fn a_request_counts_from_its_arrival_at_a_stopped_broker() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &["num.shards=1"]);
    let _client = pause_with_request(&broker, PAUSE_US);
    let is_whole_pause = |stall: &Stall| {
        let was_stopped = stall.parts.iter().any(|it| it.0 == StallCause::Stopped);
        was_stopped && stall.duration_us >= PAUSE_US && !stall.is_wait
    };
    let stalls = || Vec::from_iter(seconds(&broker).into_iter().flat_map(|it| it.stalls));
    until(stalls, |stalls| stalls.iter().any(is_whole_pause));
    let has_queued = |all: &Vec<Second>| {
        let mut stages = all.iter().flat_map(|it| &it.stages);
        stages.any(|it| it.stage == Stage::ProduceQueue && it.max_us >= PAUSE_US)
    };
    until(|| seconds(&broker), has_queued);
}

#[test]
fn history_needs_describe_on_the_cluster() {
    let directory = Directory::new();
    let settings = [
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "allow.everyone.if.no.acl.found=true",
    ];
    let broker = Broker::start(&directory, &settings);
    assert_eq!(page(&broker, i64::MIN).unwrap().threshold_us, 2_000);
    deny_describe(&mut broker.client(), ResourceType::Cluster, CLUSTER_NAME);
    assert_eq!(
        page(&broker, 0),
        Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED)
    );
}
