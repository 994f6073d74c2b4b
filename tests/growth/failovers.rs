//! Among three voters, the loss or the return of a node changes all of its partitions: in the active controller's decision,
//! in the replay of each voter and each broker, and on the shards.
//!
//! The topics have one replica, because a fetch request takes steps for each partition that it names, like any request.

use crate::broker::prepare_process;
use crate::machine::cluster::Cluster;
use crate::requests::{decoded, frame};
use crate::work::take_work;
use crate::{SIZE, growth};
use millstream::metadata::Image;
use millstream::wire::*;
use std::cell::Cell;

const NODES: usize = 3;
const CREATE_TOPICS: i16 = 7;
const TOPICS_PER_REQUEST: usize = 200;

thread_local! {
    static LONGEST: Cell<u64> = const { Cell::new(0) };
}

fn create_topics(cluster: &mut Cluster, count: usize) {
    let connection = cluster.connect(0, 0);
    for first in (0..count).step_by(TOPICS_PER_REQUEST) {
        let topics = (first..first + TOPICS_PER_REQUEST).map(|index| CreateTopic {
            name: format!("t{index}").into(),
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        });
        let request = CreateTopicsRequest {
            topics: topics.collect(),
            timeout_ms: 9000,
            ..Default::default()
        };
        let answer = cluster.ask(connection, &frame(CREATE_TOPICS, &request));
        let response: CreateTopicsResponse<'_> = decoded(CREATE_TOPICS, &answer);
        let mut topics = response.topics.iter();
        assert!(topics.all(|topic| topic.error_code == ErrorCode::NONE));
    }
}

/// Whether exactly the partitions of the running nodes have a leader.
fn is_settled(image: &Image, frozen: Option<usize>) -> bool {
    let mut partitions = image.topics().flat_map(|topic| topic.partitions.values());
    partitions.all(|it| (it.leader.0 < 0) == (frozen == Some(it.replicas[0].0 as usize)))
}

/// Freezes a node, or none, and returns the longest round until every running node shows the result.
fn longest_round(cluster: &mut Cluster, frozen: Option<usize>) -> u64 {
    cluster.frozen = frozen;
    LONGEST.set(0);
    for _ in 0..60 {
        take_work();
        cluster.run_to(cluster.now_us() + 1_000_000);
        let mut running = (0..NODES).filter(|node| frozen != Some(*node));
        if running.all(|node| is_settled(cluster.metadata_of(node), frozen)) {
            return LONGEST.get();
        }
    }
    panic!("the cluster does not settle with {frozen:?} frozen");
}

#[test]
fn no_round_of_a_failover_or_a_return_is_longer_with_ten_times_the_topics() {
    let [small, large] = [SIZE, 10 * SIZE].map(|size| {
        let mut cluster = Cluster::start_quorum(&prepare_process(), NODES, &[]);
        create_topics(&mut cluster, size);
        longest_round(&mut cluster, None);
        cluster.after_round = || LONGEST.set(LONGEST.get().max(take_work()));
        // One of the three is the active controller, whose loss adds an election.
        (0..NODES).fold((0, 0), |(of_losses, of_returns), node| {
            let of_loss = longest_round(&mut cluster, Some(node));
            let of_return = longest_round(&mut cluster, None);
            (of_loss.max(of_losses), of_return.max(of_returns))
        })
    });
    assert_eq!(growth("The loss of a node", small.0, large.0), None);
    assert_eq!(growth("Its return", small.1, large.1), None);
}
