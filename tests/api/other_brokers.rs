//! A node that is controller and broker has others join it: its controller's listener, asked by a made-up broker
//! that registers, sends heartbeats, leads, and falls silent.

use crate::broker::{Broker, Directory, Topic, free_port};
use crate::client::{Client, FETCH, PRODUCE, fetch_request, fetch_topic, produce_request};
use crate::members::until;
use crate::metrics::ask;
use crate::records::{batch, large};
use crate::settings::{BROKER, DELETE, TOPIC, alter, set};
use crate::three::{self, reassign};
use crate::voters::quorum_request;
use millstream::metadata::versions;
use millstream::types::Uuid;
use millstream::wire::*;
use std::time::{Duration, Instant};

/// The made-up broker.
pub const GUEST: i32 = 7;
/// It connects to the controller from 127.0.0.`GUESTS_HOST`.
pub const GUESTS_HOST: u8 = 7;
/// Its log directory.
const GUESTS_DIRECTORY: Uuid = Uuid([9; 16]);

pub struct Guest {
    pub host: Broker,
    directory: Directory,
    port: u16,
    /// Where the guest claims to listen.
    own_address: (&'static str, u16),
    controller: Client,
    client: Client,
    pub epoch: i64,
}

impl Guest {
    /// A controller that fences a broker after `session_ms`, and the guest as one of its brokers.
    pub fn join(session_ms: u32) -> Guest {
        Guest::join_at(session_ms, 1, &[])
    }

    /// The same for a guest that listens on a port, with further settings of the host.
    pub fn join_at(session_ms: u32, own_port: u16, settings: &[&str]) -> Guest {
        Guest::start(session_ms, ("127.0.0.1", own_port), "", settings)
    }

    /// The same for a guest with that address. The host may have a listener CLIENTS besides the one that the guest uses.
    pub fn join_as(own_address: (&'static str, u16), is_shared: bool, settings: &[&str]) -> Guest {
        if is_shared {
            return Guest::start(3_600_000, own_address, "", settings);
        }
        let listener = format!("CLIENTS://127.0.0.1:{},", free_port());
        let protocols = "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CLIENTS:PLAINTEXT,CONTROLLER:PLAINTEXT";
        Guest::start(
            3_600_000,
            own_address,
            &listener,
            &[&[protocols], settings].concat(),
        )
    }

    fn start(
        session_ms: u32,
        own_address: (&'static str, u16),
        listener: &str,
        settings: &[&str],
    ) -> Guest {
        let port = free_port();
        let directory = Directory::new();
        let common = [
            "process.roles=broker,controller",
            "controller.listener.names=CONTROLLER",
            &format!("listeners=PLAINTEXT://127.0.0.1:0,{listener}CONTROLLER://127.0.0.1:{port}"),
            &format!("broker.session.timeout.ms={session_ms}"),
            "auto.leader.rebalance.enable=false",
            "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector",
        ];
        let host = Broker::start(&directory, &[&common[..], settings].concat());
        let mut guest = Guest {
            client: host.client(),
            host,
            directory,
            port,
            own_address,
            controller: Client::connect_from(GUESTS_HOST, port),
            epoch: -1,
        };
        guest.register();
        until(|| guest.beat(|_| {}).is_fenced, |is_fenced| !is_fenced);
        // The controller responds to a broker before the host's shards have the change.
        until(
            || guest.client.call(1, &DescribeClusterRequest::default()),
            |cluster: &DescribeClusterResponse| {
                cluster.brokers.iter().any(|it| it.broker_id == GUEST)
            },
        );
        guest
    }

    fn register(&mut self) {
        let cluster: DescribeClusterResponse =
            self.client.call(1, &DescribeClusterRequest::default());
        let features = versions::FEATURES
            .iter()
            .map(|(name, min, max, _)| RegisteredFeature {
                name: (*name).into(),
                min_supported_version: *min,
                max_supported_version: *max,
            });
        let request = BrokerRegistrationRequest {
            broker_id: GUEST,
            cluster_id: cluster.cluster_id,
            incarnation_id: Uuid([GUEST as u8; 16]),
            listeners: vec![RegisteredEndpoint {
                name: "PLAINTEXT".into(),
                host: self.own_address.0.into(),
                port: self.own_address.1,
                security_protocol: 0,
            }],
            features: features.collect(),
            rack: Some("elsewhere".into()),
            log_dirs: vec![GUESTS_DIRECTORY],
            ..Default::default()
        };
        let registered: BrokerRegistrationResponse = self.controller.call(4, &request);
        assert_eq!(registered.error_code, ErrorCode::NONE);
        self.epoch = registered.broker_epoch;
    }

    fn beat(&mut self, set: impl FnOnce(&mut BrokerHeartbeatRequest)) -> BrokerHeartbeatResponse {
        let mut request = BrokerHeartbeatRequest {
            broker_id: GUEST,
            broker_epoch: self.epoch,
            // It says that it knows everything, so that nobody waits for it.
            current_metadata_offset: i64::MAX - 1,
            ..Default::default()
        };
        set(&mut request);
        let response: BrokerHeartbeatResponse = self.controller.call(1, &request);
        assert_eq!(response.error_code, ErrorCode::NONE);
        response
    }

    fn topic_on(&mut self, name: &str, replicas: &[i32]) -> Topic {
        three::topic_on(&mut self.client, name, replicas)
    }

    fn partition(&mut self, topic: &Topic) -> MetadataPartitionResponse {
        three::partition(&mut self.client, topic).expect("it is there")
    }

    /// As the partition's leader, asks for this in-sync set.
    fn alter(&mut self, topic: &Topic, isr: &[i32]) -> AlterPartitionResult {
        let now = self.partition(topic);
        let members = isr.iter().map(|id| InSyncReplica {
            broker_id: *id,
            ..Default::default()
        });
        let mut change = AlterPartitionChange {
            leader_epoch: now.leader_epoch,
            new_isr_with_epochs: members.collect(),
            ..Default::default()
        };
        // Metadata has no partition epoch: the controller says which one it wants.
        loop {
            let request = AlterPartitionRequest {
                broker_id: GUEST,
                broker_epoch: self.epoch,
                topics: vec![AlterPartitionTopic {
                    topic_id: topic.id,
                    partitions: vec![change.clone()],
                }],
            };
            let mut response: AlterPartitionResponse = self.controller.call(3, &request);
            assert_eq!(response.error_code, ErrorCode::NONE);
            let result = response.topics.remove(0).partitions.remove(0);
            if result.error_code != ErrorCode::INVALID_UPDATE_VERSION || change.partition_epoch > 9
            {
                return result;
            }
            change.partition_epoch += 1;
        }
    }
}

#[test]
fn a_broker_joins_leads_and_leaves_in_order() {
    let mut guest = Guest::join(60_000);
    let cluster: DescribeClusterResponse = guest.client.call(1, &DescribeClusterRequest::default());
    let brokers = cluster
        .brokers
        .iter()
        .map(|it| (it.broker_id, it.rack.clone()));
    let brokers: Vec<_> = brokers.collect();
    assert_eq!(brokers, [(1, None), (GUEST, Some("elsewhere".into()))]);

    let topic = guest.topic_on("two-homes", &[GUEST, 1]);
    let made = guest.partition(&topic);
    assert_eq!((made.leader_id, made.isr_nodes), (GUEST, vec![GUEST, 1]));

    let quorum: DescribeQuorumResponse = guest.client.call(2, &quorum_request());
    let observers = &quorum.topics[0].partitions[0].observers;
    assert_eq!(observers.len(), 1);
    assert_eq!(observers[0].replica_id, GUEST);

    // It wants to stop: others lead, and it may go when they know.
    let answer = guest.beat(|it| it.want_shut_down = true);
    assert!(answer.should_shut_down || !answer.is_fenced);
    until(
        || guest.beat(|it| it.want_shut_down = true).should_shut_down,
        |may_stop| *may_stop,
    );
    until(|| guest.partition(&topic).leader_id, |leader| *leader == 1);
}

#[test]
fn leaders_are_elected_as_asked() {
    let mut guest = Guest::join(60_000);
    let topic = guest.topic_on("elected", &[1, GUEST]);
    let elect = |client: &mut Client| -> ElectLeadersResponse<'static> {
        let request = ElectLeadersRequest {
            election_type: 0,
            topic_partitions: Some(vec![ElectLeadersTopic {
                topic: "elected".into(),
                partitions: vec![0],
            }]),
            ..Default::default()
        };
        client.call(2, &request)
    };
    let result = |response: &ElectLeadersResponse<'_>| {
        response.replica_election_results[0].partition_result[0].error_code
    };
    let not_needed = elect(&mut guest.client);
    assert_eq!(result(&not_needed), ErrorCode::ELECTION_NOT_NEEDED);

    // The other order of replicas makes the guest the preferred leader, which leads when it is elected.
    let moved = reassign(&mut guest.client, &topic, Some(&[GUEST, 1]));
    assert_eq!(moved, ErrorCode::NONE);
    assert_eq!(guest.partition(&topic).leader_id, 1);
    assert_eq!(result(&elect(&mut guest.client)), ErrorCode::NONE);
    assert_eq!(guest.partition(&topic).leader_id, GUEST);
}

#[test]
fn a_partition_moves_when_its_new_replica_is_in_sync() {
    let mut guest = Guest::join(60_000);
    let topic = guest.topic_on("moving", &[GUEST]);
    assert_eq!(
        reassign(&mut guest.client, &topic, Some(&[1])),
        ErrorCode::NONE
    );
    let list = |client: &mut Client| -> ListPartitionReassignmentsResponse<'static> {
        client.call(0, &ListPartitionReassignmentsRequest::default())
    };
    let moving = list(&mut guest.client).topics.remove(0);
    let partition = &moving.partitions[0];
    assert_eq!(
        (&partition.adding_replicas, &partition.removing_replicas),
        (&vec![1], &vec![GUEST])
    );
    assert_eq!(reassign(&mut guest.client, &topic, None), ErrorCode::NONE);
    assert!(list(&mut guest.client).topics.is_empty());
    let none = ErrorCode::NO_REASSIGNMENT_IN_PROGRESS;
    assert_eq!(reassign(&mut guest.client, &topic, None), none);

    assert_eq!(
        reassign(&mut guest.client, &topic, Some(&[1])),
        ErrorCode::NONE
    );
    let altered = guest.alter(&topic, &[GUEST, 1]);
    // The move ends with that set, and with it the guest's leadership.
    assert_eq!(altered.error_code, ErrorCode::NEW_LEADER_ELECTED);
    let moved = until(|| guest.partition(&topic), |it| it.leader_id != GUEST);
    assert_eq!((moved.leader_id, moved.replica_nodes), (1, vec![1]));
    assert!(list(&mut guest.client).topics.is_empty());
}

/// Its only in-sync replica falls silent: the other one may lead when it is allowed to lose records.
#[test]
fn unclean_leader_election_enable() {
    let mut guest = Guest::join_at(3_000, 1, &["unclean.leader.election.interval.ms=1"]);
    let topic = guest.topic_on("unclean", &[GUEST, 1]);
    let altered = guest.alter(&topic, &[GUEST]);
    assert_eq!(
        (altered.error_code, altered.isr),
        (ErrorCode::NONE, vec![GUEST])
    );
    until(|| guest.partition(&topic).leader_id, |leader| *leader == -1);
    set(
        &mut guest.client,
        TOPIC,
        &topic.name,
        "unclean.leader.election.enable",
        "true",
    );
    until(|| guest.partition(&topic).leader_id, |leader| *leader == 1);
    drop(guest.host);
}

impl Guest {
    /// Starts broker 2, a real one, and waits until it takes part.
    fn second(&mut self, directory: &Directory) -> Broker {
        let controller = format!(
            "controller.quorum.bootstrap.servers=127.0.0.1:{}",
            self.port
        );
        let second = Broker::start(
            directory,
            &[
                "process.roles=broker",
                "controller.listener.names=CONTROLLER",
                "node.id=2",
                "broker.rack=far",
                &controller,
            ],
        );
        let is_there = || {
            let cluster: DescribeClusterResponse =
                self.client.call(1, &DescribeClusterRequest::default());
            cluster.brokers.iter().any(|it| it.broker_id == 2)
        };
        until(is_there, |is_there| *is_there);
        second
    }
}

#[test]
fn a_consumer_reads_the_replica_in_its_rack() {
    let mut guest = Guest::join(60_000);
    let directory = Directory::new();
    let second = guest.second(&directory);
    let topic = guest.topic_on("near", &[1, 2]);
    guest.client.append(&topic, 0, batch(&["a"]));
    let read = |client: &mut Client, rack: &'static str| {
        let mut request = fetch_request(&topic, &[(0, 0)]);
        request.rack_id = rack.into();
        let fetched = client.fetch_all(FETCH, &request).remove(0);
        let response = fetched.response;
        assert_eq!(response.error_code, ErrorCode::NONE);
        (response.preferred_read_replica, fetched.records.len())
    };
    let (leader, all) = read(&mut guest.client, "elsewhere");
    assert!(leader == -1 && all > 0);
    assert_eq!(read(&mut guest.client, "far"), (2, 0));
    let mut near = second.client();
    until(|| read(&mut near, "far"), |it| *it == (-1, all));
    // Before version 11 only the leader answers.
    let early = near
        .fetch_all(10, &fetch_request(&topic, &[(0, 0)]))
        .remove(0);
    assert_eq!(early.response.error_code, ErrorCode::NOT_LEADER_OR_FOLLOWER);
}

/// What the guest gets of these topics, fetched as a follower from their beginning: bytes of records.
fn follow(guest: &mut Guest, topics: &[&Topic], wait_ms: i32) -> Vec<usize> {
    follow_from(guest, topics, 0, wait_ms)
}

fn follow_from(guest: &mut Guest, topics: &[&Topic], offset: i64, wait_ms: i32) -> Vec<usize> {
    let partitions = topics
        .iter()
        .map(|topic| fetch_topic(topic, &[(0, offset)]));
    let request = FetchRequest {
        replica_state: FetchReplicaState {
            replica_id: GUEST,
            replica_epoch: guest.epoch,
        },
        max_wait_ms: wait_ms,
        topics: partitions.collect(),
        ..fetch_request(topics[0], &[])
    };
    // Its leader may not know yet that it is a replica.
    let fetched = until(
        || guest.client.fetch_all(FETCH, &request),
        |all| { all.iter() }.all(|it| it.response.error_code == ErrorCode::NONE),
    );
    fetched.iter().map(|it| it.records.len()).collect()
}

#[test]
fn a_throttled_replica_waits_while_those_in_sync_get_their_records() {
    const RATE: &str = "leader.replication.throttled.rate";
    const REPLICAS: &str = "leader.replication.throttled.replicas";
    let mut guest = Guest::join(60_000);
    let behind = guest.topic_on("behind", &[1]);
    let in_sync = guest.topic_on("in-sync", &[1, GUEST]);
    for topic in [&behind, &in_sync] {
        set(&mut guest.client, TOPIC, &topic.name, REPLICAS, "0:1");
    }
    guest.client.append(&behind, 0, large(400_000));
    let request = produce_request(1, &in_sync, vec![(0, large(1_000))]);
    let _: ProduceResponse = guest.client.call(PRODUCE, &request);
    // The guest is to get a replica, and is out of sync until it has everything.
    let moved = reassign(&mut guest.client, &behind, Some(&[1, GUEST]));
    assert_eq!(moved, ErrorCode::NONE);
    set(&mut guest.client, BROKER, "1", RATE, "100000");

    let both = follow(&mut guest, &[&behind, &in_sync], 0);
    assert!(both[0] > 400_000 && both[1] > 1_000, "{both:?}");
    // That was four seconds' worth.
    let both = follow(&mut guest, &[&behind, &in_sync], 10_000);
    assert!(both[0] == 0 && both[1] > 1_000, "{both:?}");
    let began = Instant::now();
    assert_eq!(follow(&mut guest, &[&behind], 300), [0]);
    assert!(began.elapsed() >= Duration::from_millis(300), "it waits");
    // A longer wait ends when there is room again.
    assert!(follow(&mut guest, &[&behind], 60_000)[0] > 400_000);
    let waited = began.elapsed();
    assert!((1..10).contains(&waited.as_secs()), "{waited:?}");
    assert_eq!(follow(&mut guest, &[&behind], 0), [0]);

    alter(&mut guest.client, 1, BROKER, "1", &[(RATE, DELETE, None)]);
    until(
        || follow(&mut guest, &[&behind], 0)[0],
        |bytes| *bytes > 400_000,
    );
    let page = ask(guest.host.metrics_port(), b"GET /metrics HTTP/1.1\r\n\r\n");
    let requests = |by| {
        let series =
            format!("requestmetrics_requests_total{{request=\"{by}\",version=\"{FETCH}\"}}");
        page.contains(&series)
    };
    assert!(
        requests("FetchFollower") && !requests("FetchConsumer"),
        "{page}"
    );
}

#[test]
fn replica_that_the_high_watermark_waits_for_is_not_throttled() {
    let mut guest = Guest::join(60_000);
    let topic = guest.topic_on("t", &[1]);
    let client = &mut guest.client;
    set(
        client,
        TOPIC,
        "t",
        "leader.replication.throttled.replicas",
        "*",
    );
    set(
        client,
        BROKER,
        "1",
        "leader.replication.throttled.rate",
        "10000",
    );
    client.append(&topic, 0, large(900_000));
    assert_eq!(reassign(client, &topic, Some(&[1, GUEST])), ErrorCode::NONE);
    assert!(follow(&mut guest, &[&topic], 0)[0] > 900_000);
    until(|| follow(&mut guest, &[&topic], 0), |bytes| *bytes == [0]);

    guest.client.append(&topic, 0, large(1_000));
    assert!(follow_from(&mut guest, &[&topic], 1, 0)[0] > 1_000);
    follow_from(&mut guest, &[&topic], 2, 0);
    until(|| guest.partition(&topic).isr_nodes, |isr| isr.len() == 2);
}

#[test]
fn a_throttled_follower_fetches_no_faster_than_it_may() {
    let mut guest = Guest::join(60_000);
    let directory = Directory::new();
    let _second = guest.second(&directory);
    let mut copy = |name| {
        let topic = guest.topic_on(name, &[1]);
        for _ in 0..4 {
            guest.client.append(&topic, 0, large(900_000));
        }
        let replicas = "follower.replication.throttled.replicas";
        set(&mut guest.client, TOPIC, name, replicas, "*");
        let began = Instant::now();
        let moved = reassign(&mut guest.client, &topic, Some(&[1, 2]));
        assert_eq!(moved, ErrorCode::NONE);
        until(|| guest.partition(&topic).isr_nodes, |isr| isr.len() == 2);
        // A rate for all brokers, from the second copy on.
        let rate = "follower.replication.throttled.rate";
        set(&mut guest.client, BROKER, "", rate, "1000000");
        began.elapsed()
    };
    let (free, throttled) = (copy("free"), copy("held"));
    // Of 3.6 MB the first second's are free, and nothing waits for room behind the last.
    assert!(
        throttled >= Duration::from_millis(1_500),
        "{free:?}, {throttled:?}"
    );
}

/// A real second broker is away while a topic is deleted and another one is made anew.
#[test]
fn a_broker_that_was_away_sets_aside_what_is_gone() {
    let mut guest = Guest::join(60_000);
    let directory = Directory::new();
    let broker = guest.second(&directory);
    let topics = ["gone", "again"].map(|name| guest.topic_on(name, &[2]));
    let mut client = broker.client();
    for topic in &topics {
        // It hears of the topic from the controller, a moment after that has made it.
        let mut produce = || client.produce(topic, 0, batch(&["old"])).error_code;
        until(&mut produce, |error| *error == ErrorCode::NONE);
    }
    drop(client);
    broker.stop();

    let delete = DeleteTopicsRequest {
        topics: vec![],
        topic_names: vec!["gone".into(), "again".into()],
        timeout_ms: 30_000,
    };
    let deleted: DeleteTopicsResponse<'_> = guest.client.call(5, &delete);
    assert!(
        deleted
            .responses
            .iter()
            .all(|it| it.error_code == ErrorCode::NONE)
    );
    let again = guest.topic_on("again", &[1, 2]);
    guest.client.append(&again, 0, batch(&["new"]));

    let _broker = guest.second(&directory);
    until(|| guest.partition(&again).isr_nodes, |isr| isr.len() == 2);
    let log = |directory: &Directory| {
        let path = directory.data().join("again-0/00000000000000000000.log");
        std::fs::read(path).expect("its first segment")
    };
    assert_eq!(log(&directory), log(&guest.directory));
    let names = std::fs::read_dir(directory.data()).expect("its directory");
    let names = names.map(|it| it.expect("an entry").file_name().into_string());
    let mut names: Vec<String> = names.map(|it| it.expect("a name")).collect();
    names.retain(|it| it.starts_with("gone") || it.starts_with("again"));
    names.sort();
    assert_eq!(names.len(), 3, "{names:?}");
    assert_eq!(names[0], "again-0");
    let is_deleted = |name: &String, of: &str| name.starts_with(of) && name.ends_with("-delete");
    assert!(is_deleted(&names[1], "again-0.") && is_deleted(&names[2], "gone-0."));
}
