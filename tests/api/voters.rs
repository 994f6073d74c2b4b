//! A metadata quorum of real Millstream nodes: founding, failover, lost disks, growth and recovery.

mod service_manager;

use crate::alter_client_quotas::set;
use crate::broker::{Broker, Directory, Topic, command, free_port, wait_until_closed};
use crate::client::Client;
use crate::create_acls::topic_acl;
use crate::describe_quorum;
use crate::disks::copy;
use crate::findings::{await_finding, await_health};
use crate::members::{find, until};
use crate::metrics::ask;
use crate::records::{batch, values};
use crate::recover::nodes::{from_directory, recover};
use crate::sasl::{drive, password, upsertion};
use crate::three::{partition, topic_request};
use crate::tiers_command::run;
use millstream::metadata;
use millstream::security::{CLUSTER_NAME, Operation, ResourceType};
use millstream::wire::*;
use millstream_auth::sasl::ScramMechanism;
use millstream_client::handshake::Handshake;
use std::fmt::Debug;
use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

/// Combined nodes with the ids 1 to N. Silence is allowed for an hour, so a broker is fenced only because the quorum
/// sees that its process has ended.
pub struct Voters {
    nodes: Vec<Option<Broker>>,
    directories: Vec<Directory>,
    /// The client port and the controller port of each.
    ports: Vec<(u16, u16)>,
    pub quorum: String,
    pub settings: Vec<String>,
}

impl Voters {
    /// With `controller.quorum.voters`; nothing runs yet.
    pub fn new(count: usize) -> Voters {
        Voters::on((0..count).map(|_| Directory::new()).collect())
    }

    /// The same on directories that may already hold data.
    pub fn on(directories: Vec<Directory>) -> Voters {
        let count = directories.len();
        let ports: Vec<_> = (0..count).map(|_| (free_port(), free_port())).collect();
        let voters: Vec<_> = (1..)
            .zip(&ports)
            .map(|(id, (_, port))| format!("{id}@127.0.0.1:{port}"))
            .collect();
        Voters {
            nodes: (0..count).map(|_| None).collect(),
            directories,
            ports,
            quorum: format!("controller.quorum.voters={}", voters.join(",")),
            settings: Vec::new(),
        }
    }

    /// Three nodes that serve.
    pub fn three() -> Voters {
        let mut voters = Voters::new(3);
        voters.start(&[3, 1, 2]);
        voters
    }

    /// Keeps the leader unless the test moves it. With the default election timeout, an fsync of a second may depose it.
    pub fn steady(mut self) -> Voters {
        self.settings
            .push("controller.quorum.election.timeout.ms=10000".into());
        self
    }

    /// `controller.quorum.bootstrap.servers` with these nodes.
    pub fn bootstrap_servers(&self, ids: &[usize]) -> String {
        let servers: Vec<_> = ids
            .iter()
            .map(|id| format!("127.0.0.1:{}", self.ports[id - 1].1))
            .collect();
        format!("controller.quorum.bootstrap.servers={}", servers.join(","))
    }

    fn settings_of(&self, id: usize) -> Vec<String> {
        let (port, controller_port) = self.ports[id - 1];
        let own = [
            format!("node.id={id}"),
            format!(
                "listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller_port}"
            ),
            self.quorum.clone(),
            "process.roles=broker,controller".into(),
            "controller.listener.names=CONTROLLER".into(),
            "num.shards=2".into(),
            "broker.session.timeout.ms=3600000".into(),
        ];
        [&own[..], &self.settings].concat()
    }

    fn launch(&self, id: usize) -> Broker {
        let (settings, directory) = (self.settings_of(id), &self.directories[id - 1]);
        let settings: Vec<&str> = settings.iter().map(String::as_str).collect();
        Broker::spawn(directory, command(&directory.data(), &settings))
    }

    /// Runs `serve --check` on a node's directory.
    pub fn check(&self, id: usize, further: &[&str]) -> crate::command_line::Ran {
        let settings = self.settings_of(id);
        let settings = settings.iter().map(String::as_str);
        let settings: Vec<&str> = settings.chain(further.iter().copied()).collect();
        let mut serve = command(&self.directories[id - 1].data(), &settings);
        crate::command_line::Ran::of(serve.arg("--check").output().expect("the binary runs"))
    }

    /// Starts a node without waiting for it.
    pub fn spawn(&mut self, id: usize) {
        let (port, controller_port) = self.ports[id - 1];
        wait_until_closed(port);
        wait_until_closed(controller_port);
        self.nodes[id - 1] = Some(self.launch(id));
    }

    pub fn start(&mut self, ids: &[usize]) {
        ids.iter().for_each(|id| self.spawn(*id));
        ids.iter().for_each(|id| self.wait_until_ready(*id));
    }

    pub fn wait_until_ready(&mut self, id: usize) {
        self.nodes[id - 1]
            .as_mut()
            .expect("it runs")
            .wait_until_ready();
    }

    pub fn node(&self, id: usize) -> &Broker {
        self.nodes[id - 1].as_ref().expect("it runs")
    }

    pub fn take(&mut self, id: usize) -> Broker {
        self.nodes[id - 1].take().expect("it runs")
    }

    pub fn client(&self, id: usize) -> Client {
        self.node(id).client()
    }

    /// Waits until the node's controller port is open.
    fn controller_client(&self, id: usize) -> Client {
        let port = self.ports[id - 1].1;
        until(|| TcpStream::connect(("127.0.0.1", port)), Result::is_ok).unwrap();
        Client::connect(port)
    }

    fn erase(&mut self, id: usize) {
        self.take(id).kill();
        fs::remove_dir_all(self.directories[id - 1].data()).unwrap();
    }

    fn wait_for_log(&self, id: usize, text: &str) {
        until(|| self.node(id).said(), |said| said.contains(text));
    }

    /// Sends a request to the controller through that node's broker. A broker closes the connection if the leader changes
    /// while the request is in flight, so it is repeated as clients do, and may be applied twice.
    pub fn call<'a, R: Body<'static> + Debug>(
        &self,
        id: usize,
        version: i16,
        request: &impl Body<'a>,
    ) -> R {
        let attempt = || self.client(id).try_call::<R>(version, request);
        until(attempt, Option::is_some).unwrap()
    }

    /// The quorum, asked through that node's broker.
    pub fn describe(&self, id: usize) -> DescribeQuorumPartitionResult<'static> {
        let mut response: DescribeQuorumResponse<'static> = self.call(id, 2, &quorum_request());
        response.topics.remove(0).partitions.remove(0)
    }

    pub fn leader(&self, asked: usize) -> usize {
        self.describe(asked).leader_id as usize
    }

    /// Waits until exactly these nodes vote, with their present directories, and have the whole log.
    pub fn wait_for_voters(&self, ids: &[usize]) {
        let expected: Vec<_> = ids
            .iter()
            .map(|id| (*id as i32, self.meta(*id).directory_id.unwrap()))
            .collect();
        until(
            || self.describe(ids[0]),
            |quorum| {
                let voters = quorum.current_voters.iter();
                voters
                    .clone()
                    .all(|voter| voter.log_end_offset >= quorum.high_watermark)
                    && voters
                        .map(|voter| (voter.replica_id, voter.replica_directory_id))
                        .eq(expected.iter().copied())
            },
        );
    }

    pub fn meta(&self, id: usize) -> metadata::MetaProperties {
        let text =
            fs::read_to_string(self.directories[id - 1].data().join("meta.properties")).unwrap();
        metadata::MetaProperties::parse(&text).unwrap()
    }

    /// Creates a topic of one partition on these brokers, and waits until the broker that was asked knows it.
    fn topic_on(&self, asked: usize, name: &str, replicas: &[i32]) -> Topic {
        let response: CreateTopicsResponse<'_> =
            self.call(asked, 7, &topic_request(name, replicas));
        // A deposed leader's change may be committed all the same, and then the retry finds the topic.
        let error = response.topics[0].error_code;
        assert!(
            matches!(error, ErrorCode::NONE | ErrorCode::TOPIC_ALREADY_EXISTS),
            "{response:?}"
        );
        let request = crate::metadata::all_topics();
        let find = || {
            let response: MetadataResponse<'_> = self.client(asked).call(12, &request);
            let mut topics = response.topics.into_iter();
            let topic = topics.find(|topic| topic.name.as_deref() == Some(name))?;
            Some(topic.topic_id)
        };
        Topic {
            name: name.into(),
            id: until(find, Option::is_some).unwrap(),
        }
    }

    /// Waits for a leader that is running, with that many replicas in sync.
    fn partition_leader(&self, asked: usize, topic: &Topic, in_sync: usize) -> Client {
        let is_running = |id: i32| id > 0 && self.nodes[id as usize - 1].is_some();
        let is_settled = |found: &Option<MetadataPartitionResponse>| {
            found.as_ref().is_some_and(|found| {
                is_running(found.leader_id) && found.isr_nodes.len() == in_sync
            })
        };
        let leader = until(|| partition(&mut self.client(asked), topic), is_settled)
            .unwrap()
            .leader_id;
        self.client(leader as usize)
    }

    fn append(&self, asked: usize, topic: &Topic, in_sync: usize, value: &str) {
        until(
            || {
                self.partition_leader(asked, topic, in_sync)
                    .produce(topic, 0, batch(&[value]))
                    .error_code
            },
            |error| *error == ErrorCode::NONE,
        );
    }

    fn expect_records(&self, asked: usize, topic: &Topic, in_sync: usize, expected: &[&str]) {
        until(
            || {
                values(
                    self.partition_leader(asked, topic, in_sync)
                        .fetch(topic, 0, 0)
                        .records,
                )
            },
            |found| found == expected,
        );
    }
}

pub fn quorum_request() -> DescribeQuorumRequest<'static> {
    describe_quorum::request("__cluster_metadata", 0)
}

/// The other two of three.
fn others(id: usize) -> [usize; 2] {
    [id % 3 + 1, (id + 1) % 3 + 1]
}

/// Returns a port that passes its connections on to that one, at 2 MB/s at most.
fn slow_link_to(port: u16) -> u16 {
    fn pass_on(mut from: &TcpStream, mut to: &TcpStream) {
        let mut bytes = [0; 16 * 1024];
        while let Ok(count @ 1..) = from.read(&mut bytes)
            && to.write_all(&bytes[..count]).is_ok()
        {
            thread::sleep(Duration::from_micros(count as u64 / 2));
        }
        let _ = from.shutdown(Shutdown::Both);
        let _ = to.shutdown(Shutdown::Both);
    }
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let own = listener.local_addr().unwrap().port();
    thread::spawn(move || {
        for near in listener.incoming().map_while(Result::ok) {
            let Ok(far) = TcpStream::connect(("127.0.0.1", port)) else {
                continue;
            };
            thread::spawn(move || {
                thread::scope(|scope| {
                    scope.spawn(|| pass_on(&near, &far));
                    pass_on(&far, &near);
                });
            });
        }
    });
    own
}

#[test]
fn quorum_survives_the_kill_of_each_leader() {
    let mut voters = Voters::three();
    voters.wait_for_voters(&[1, 2, 3]);
    assert_eq!(
        [2, 3].map(|id| voters.meta(id).cluster_id),
        [1, 1].map(|id| voters.meta(id).cluster_id)
    );
    let mut topics = Vec::new();
    for round in 0..3 {
        let before = voters.describe(1);
        let (leader, [other, third]) =
            (before.leader_id as usize, others(before.leader_id as usize));
        let topic = voters.topic_on(
            other,
            &format!("t{round}"),
            &[leader as i32, other as i32, third as i32],
        );
        voters.append(other, &topic, 3, "before");
        voters.take(leader).kill();
        voters.append(other, &topic, 2, "after");
        assert!(voters.describe(other).leader_epoch > before.leader_epoch);
        voters.start(&[leader]);
        topics.push(topic);
    }
    (1..=3).for_each(|id| voters.take(id).kill());
    voters.start(&[1, 2, 3]);
    for topic in &topics {
        voters.expect_records(1, topic, 3, &["before", "after"]);
    }
}

#[test]
fn sigterm_hands_the_leadership_over_and_the_last_node_does_not_wait() {
    let mut voters = Voters::new(3).steady();
    voters.start(&[1, 2, 3]);
    voters.wait_for_voters(&[1, 2, 3]);
    let leader = voters.leader(1);
    let said = voters.directories[leader - 1].path().join("stderr");
    voters.take(leader).stop();
    let said = fs::read_to_string(said).unwrap();
    let (_, after) = said
        .rsplit_once("no longer the active controller")
        .expect(&said);
    assert!(after.contains("leads the metadata quorum"), "{said}");
    for id in others(leader) {
        let said = voters.directories[id - 1].path().join("stderr");
        voters.take(id).stop();
        assert!(
            !fs::read_to_string(said)
                .unwrap()
                .contains("does not let this broker go")
        );
    }
}

#[test]
fn request_that_waits_for_a_controller_does_not_hold_up_the_shutdown() {
    let mut voters = Voters::three();
    let leader = voters.leader(1);
    let [follower, last] = others(leader);
    voters.take(follower).kill();
    voters.take(leader).kill();
    // The response to the first request shows that the second has arrived.
    let first = encode_request(0, 1, Some("tests"), &ApiVersionsRequest::default()).unwrap();
    let second = encode_request(2, 2, Some("tests"), &DescribeQuorumRequest::default()).unwrap();
    let mut client = voters.client(last);
    let both = [&first.bytes[..], &second.bytes[..]].concat();
    client.stream.write_all(&both).unwrap();
    client.frame().unwrap();
    let began = Instant::now();
    voters.node(last).terminate();
    client.expect_end();
    // Connections that are not drained are closed after 10 s. The fsyncs of the shutdown come after that.
    assert!(began.elapsed() < Duration::from_secs(9));
    assert!(voters.take(last).ended().success());
}

#[test]
fn sigterm_stops_a_new_node_that_waits_for_the_other_voters() {
    let mut voters = Voters::new(3);
    voters.spawn(1);
    voters.controller_client(1);
    voters.take(1).stop();
    assert!(!voters.directories[0].data().exists());
}

#[test]
fn new_node_that_waits_for_the_other_voters_sends_kafka_clients_nothing() {
    let mut voters = Voters::new(3);
    voters.spawn(1);
    let mut client = voters.controller_client(1);
    client.send(0, &ApiVersionsRequest::default());
    client.expect_end();
}

#[test]
fn new_node_retries_a_controller_port_that_is_in_use() {
    let voters = Voters::new(3);
    let port = voters.ports[0].1;
    let _taken = TcpListener::bind(("127.0.0.1", port)).unwrap();
    let began = Instant::now();
    assert!(!voters.launch(1).ended().success());
    assert!(began.elapsed() >= Duration::from_millis(400));
    let said = fs::read_to_string(voters.directories[0].path().join("stderr")).unwrap();
    assert!(said.contains(&format!("port {port} is in use")), "{said}");
}

#[test]
fn erased_voter_is_refilled_and_votes_again() {
    let mut voters = Voters::new(3);
    voters
        .settings
        .push("metadata.log.max.record.bytes.between.snapshots=1000".into());
    voters.start(&[1, 2, 3]);
    let topic = voters.topic_on(1, "t", &[1, 2, 3]);
    voters.append(1, &topic, 3, "kept");
    for id in 1..=3 {
        voters.erase(id);
        voters.start(&[id]);
        voters.wait_for_voters(&[1, 2, 3]);
        voters.expect_records(id, &topic, 3, &["kept"]);
    }
}

#[test]
fn erased_voter_is_refilled_by_a_snapshot_that_takes_longer_than_a_request_may() {
    let mut voters = Voters::new(3);
    let ports = [
        voters.ports[0].1,
        voters.ports[1].1,
        slow_link_to(voters.ports[2].1),
    ];
    let [first, second, third] = ports.map(|port| format!("127.0.0.1:{port}"));
    voters.quorum = format!("controller.quorum.voters=1@{first},2@{second},3@{third}");
    voters.start(&[1, 2, 3]);
    voters.wait_for_voters(&[1, 2, 3]);
    voters.erase(3);
    assert_ne!(voters.leader(1), 3);
    // 7.5 MB, which take almost twice controller.quorum.request.timeout.ms.
    let padding = "x".repeat(10_000);
    for round in 0..15 {
        let entries = (0..50).map(|index| AlterQuotaEntry {
            entity: vec![QuotaEntityPart {
                entity_type: "client-id".into(),
                entity_name: Some(format!("{round}-{index}-{padding}").into()),
            }],
            ops: vec![set("producer_byte_rate", 1e6)],
        });
        let request = AlterClientQuotasRequest {
            entries: entries.collect(),
            validate_only: false,
        };
        let response: AlterClientQuotasResponse<'_> = voters.call(1, 1, &request);
        assert_eq!(response.entries[0].error_code, ErrorCode::NONE);
    }
    voters.start(&[3]);
    voters.wait_for_voters(&[1, 2, 3]);
}

#[test]
fn erased_voter_neither_votes_nor_founds_a_cluster() {
    let mut voters = Voters::three();
    let topic = voters.topic_on(1, "t", &[1, 2, 3]);
    voters.append(1, &topic, 3, "kept");
    voters.wait_for_voters(&[1, 2, 3]);
    voters.take(3).kill();
    voters.erase(2);
    voters.spawn(2);
    voters.wait_for_log(2, "to admit this node");
    voters.wait_for_log(1, "the metadata quorum has no leader");
    voters.start(&[3]);
    voters.wait_until_ready(2);
    voters.wait_for_voters(&[1, 2, 3]);
    voters.expect_records(2, &topic, 3, &["kept"]);
    // Its warning about the admission does not hold back the next one.
    voters.take(1).kill();
    voters.take(3).kill();
    voters.wait_for_log(2, "the metadata quorum has no leader");
}

#[test]
fn voter_that_is_restored_from_a_backup_catches_up() {
    let mut voters = Voters::three();
    voters.wait_for_voters(&[1, 2, 3]);
    let [id, other] = others(voters.leader(1));
    let (data, backup) = (voters.directories[id - 1].data(), Directory::new());
    voters.take(id).stop();
    copy(&data, &backup.data());
    voters.start(&[id]);
    let topic = voters.topic_on(other, "t", &[1, 2, 3]);
    voters.append(other, &topic, 3, "kept");
    voters.wait_for_voters(&[1, 2, 3]);
    voters.erase(id);
    copy(&backup.data(), &data);
    voters.start(&[id]);
    voters.wait_for_voters(&[1, 2, 3]);
    voters.expect_records(id, &topic, 3, &["kept"]);
}

#[test]
fn single_node_grows_to_three_voters() {
    let mut voters = Voters::new(3);
    let quorum = std::mem::replace(&mut voters.quorum, "controller.quorum.voters=".into());
    voters.start(&[1]);
    let topic = voters.topic_on(1, "t", &[1]);
    voters.append(1, &topic, 1, "alone");
    voters.take(1).stop();
    voters.quorum = quorum;
    voters.start(&[1]);
    voters.append(1, &topic, 1, "first");
    voters.start(&[2, 3]);
    voters.wait_for_voters(&[1, 2, 3]);
    voters.take(1).kill();
    assert_ne!(voters.leader(2), 1);
    voters.start(&[1]);
    voters.expect_records(1, &topic, 1, &["alone", "first"]);
}

#[test]
fn controllers_without_brokers_serve_a_separate_broker() {
    let mut voters = Voters::new(3);
    let (home, servers) = (Directory::new(), voters.bootstrap_servers(&[1, 2, 3]));
    voters.quorum.clone_from(&servers);
    let start = |voters: &mut Voters, id: usize| {
        voters.settings = vec![
            "process.roles=controller".into(),
            format!(
                "listeners=CONTROLLER://127.0.0.1:{}",
                voters.ports[id - 1].1
            ),
        ];
        voters.spawn(id);
    };
    (1..=3).for_each(|id| start(&mut voters, id));
    let broker = Broker::start(
        &home,
        &[
            "process.roles=broker",
            "node.id=4",
            "controller.listener.names=CONTROLLER",
            &servers,
        ],
    );
    voters.nodes.push(Some(broker));
    for round in 0..2 {
        let topic = voters.topic_on(4, &format!("t{round}"), &[4]);
        voters.append(4, &topic, 1, "x");
        let quorum = until(
            || voters.describe(4),
            |quorum| {
                quorum
                    .current_voters
                    .iter()
                    .all(|voter| voter.log_end_offset >= quorum.high_watermark)
            },
        );
        assert_eq!(
            (quorum.current_voters.len(), quorum.observers[0].replica_id),
            (3, 4)
        );
        let leader = quorum.leader_id as usize;
        voters.take(leader).kill();
        assert_ne!(voters.leader(4), leader);
        start(&mut voters, leader);
    }
}

#[test]
fn quorum_runs_over_a_secured_listener_with_an_authorizer() {
    let mut voters = Voters::new(3);
    voters.settings = [
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms=PLAIN",
        "sasl.mechanism.controller.protocol=PLAIN",
        "listener.name.controller.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
         username=\"node\" password=\"secret\" user_node=\"secret\";",
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:node;User:ANONYMOUS",
    ]
    .map(String::from)
    .into();
    voters.start(&[1, 2, 3]);
    voters.wait_for_voters(&[1, 2, 3]);
    let mut stranger = Client::connect(voters.ports[0].1);
    stranger.send(0, &QuorumRequest::default());
    stranger.expect_end();
    let leader = voters.leader(1);
    voters.take(leader).kill();
    assert_ne!(voters.leader(others(leader)[0]), leader);
}

#[test]
fn restarted_voter_trusts_its_acls_and_users_only_once_it_has_caught_up() {
    let mut voters = Voters::new(3);
    voters.settings = [
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256",
        "sasl.mechanism.controller.protocol=PLAIN",
        "listener.name.controller.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
         username=node password=secret user_node=secret user_bob=secret;",
        "listener.name.controller.scram-sha-256.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;",
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:node;User:ANONYMOUS",
    ]
    .map(String::from)
    .into();
    voters.start(&[1, 2, 3]);
    let acl = AclCreation {
        resource_type: ResourceType::Cluster.code(),
        principal: "User:bob".into(),
        ..topic_acl(CLUSTER_NAME, Operation::Describe, metadata::Acl::ALLOW)
    };
    let _: CreateAclsResponse<'_> = voters.call(
        1,
        3,
        &CreateAclsRequest {
            creations: vec![acl],
        },
    );
    let credentials = AlterUserScramCredentialsRequest {
        upsertions: vec![upsertion("bob", ScramMechanism::Sha256, "secret")],
        deletions: Vec::new(),
    };
    let _: AlterUserScramCredentialsResponse<'_> = voters.call(1, 0, &credentials);
    // `None` if the login fails.
    let describe_acls = |voters: &Voters, mechanism, user| {
        let (mut client, login) = (
            voters.controller_client(3),
            password(mechanism, user, "secret"),
        );
        drive(
            &mut client,
            Handshake::start("tests", Some(&login)).unwrap(),
        )
        .ok()?;
        let request = DescribeAclsRequest {
            resource_type_filter: 1,
            pattern_type_filter: 1,
            operation: 1,
            permission_type: 1,
            ..Default::default()
        };
        Some(
            client
                .call::<DescribeAclsResponse<'_>>(3, &request)
                .error_code,
        )
    };
    let wait_until_served = |voters: &Voters| {
        until(
            || describe_acls(voters, "SCRAM-SHA-256", "bob"),
            |error| *error == Some(ErrorCode::NONE),
        )
    };
    wait_until_served(&voters);
    voters.take(3).stop();
    (1..=2).for_each(|id| voters.take(id).kill());
    voters.spawn(3);
    assert_eq!(
        describe_acls(&voters, "PLAIN", "node"),
        Some(ErrorCode::NONE)
    );
    assert_eq!(
        describe_acls(&voters, "PLAIN", "bob"),
        Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED)
    );
    assert_eq!(describe_acls(&voters, "SCRAM-SHA-256", "bob"), None);
    voters.start(&[1]);
    wait_until_served(&voters);
}

#[test]
fn malformed_voter_requests_change_nothing() {
    let voters = Voters::three();
    voters.wait_for_voters(&[1, 2, 3]);
    let cluster_id = voters.meta(1).cluster_id;
    let mut client = Client::connect(voters.ports[0].1);
    let mut call =
        |request: QuorumRequest<'_>| client.call::<QuorumResponse<'_>>(0, &request).error_code;
    assert_eq!(
        call(QuorumRequest {
            cluster_id: "another".into(),
            ..Default::default()
        }),
        ErrorCode::INCONSISTENT_CLUSTER_ID
    );
    for status in [&[][..], &[0xff; 64], &[0; 64]] {
        let request = QuorumRequest {
            cluster_id: cluster_id.as_str().into(),
            status: status.into(),
            bundle_size: i32::MAX,
            ..Default::default()
        };
        assert_eq!(call(request), ErrorCode::INVALID_REQUEST);
    }
    voters.wait_for_voters(&[1, 2, 3]);
}

#[test]
fn lost_majority_is_recovered_from_the_surviving_voter() {
    let mut voters = Voters::three();
    let topic = voters.topic_on(1, "t", &[1, 2, 3]);
    voters.append(1, &topic, 3, "kept");
    voters.wait_for_voters(&[1, 2, 3]);
    (1..=3).for_each(|id| voters.take(id).kill());
    for id in [2, 3] {
        fs::remove_dir_all(voters.directories[id - 1].data().join(metadata::DIRECTORY)).unwrap();
    }
    let sources = [2, 3].map(|id| from_directory(&voters.directories[id - 1].data()));
    recover(
        &voters.directories[0].data(),
        &voters.settings_of(1),
        &[&sources[0], &sources[1], "--execute"],
    )
    .ok();
    voters.start(&[1, 2, 3]);
    voters.wait_for_voters(&[1, 2, 3]);
    voters.expect_records(2, &topic, 3, &["kept"]);
}

#[test]
fn surviving_voter_keeps_its_records_after_the_other_disks_are_lost() {
    let mut voters = Voters::three();
    let topic = voters.topic_on(1, "t", &[2, 3, 1]);
    voters.append(1, &topic, 3, "kept");
    voters.wait_for_voters(&[1, 2, 3]);
    voters.take(1).kill();
    voters.erase(2);
    voters.erase(3);
    // The cluster's usual bootstrap servers are named, and none answers.
    let servers = format!("127.0.0.1:{}", voters.ports[1].0);
    let (data, settings) = (voters.directories[0].data(), voters.settings_of(1));
    let survive = |without| recover(&data, &settings, &["-b", &servers, without, "--execute"]);
    let refusal = survive("--without=2").failed(1);
    assert!(refusal.contains("all others with --without"), "{refusal}");
    survive("--without=2,3").ok();
    // Broker 2 has an empty log and serves by the time that 3 reports its own loss.
    (1..=3).for_each(|id| voters.start(&[id]));
    voters.expect_records(1, &topic, 3, &["kept"]);
}

#[test]
fn surviving_voter_leads_instead_of_a_stale_replica() {
    let mut voters = Voters::three();
    let topic = voters.topic_on(1, "t", &[3, 2, 1]);
    voters.append(1, &topic, 3, "replicated");
    voters.wait_for_voters(&[1, 2, 3]);
    voters.take(3).stop();
    voters.append(1, &topic, 2, "later");
    voters.take(1).kill();
    voters.erase(2);
    let stale = voters.directories[2].data();
    recover(
        &voters.directories[0].data(),
        &voters.settings_of(1),
        &[&from_directory(&stale), "--without", "2", "--execute"],
    )
    .ok();
    fs::remove_dir_all(stale.join(metadata::DIRECTORY)).unwrap();
    [1, 3, 2].into_iter().for_each(|id| voters.start(&[id]));
    voters.expect_records(1, &topic, 3, &["replicated", "later"]);
}

#[test]
fn duplicate_node_id_founds_no_quorum() {
    for is_formatted in [false, true] {
        let mut voters = Voters::new(3);
        voters.quorum = voters.bootstrap_servers(&[1, 2, 3]);
        for (index, node) in [(1, 1), (2, 2), (3, 2)] {
            if is_formatted {
                let data = voters.directories[index - 1].data();
                let meta =
                    format!("version=1\ncluster.id=MkU3OEVBNTcwNTJENDM2Qg\nnode.id={node}\n");
                fs::create_dir_all(&data).unwrap();
                fs::write(data.join("meta.properties"), meta).unwrap();
            }
            voters.settings = vec![format!("node.id={node}")];
            voters.spawn(index);
        }
        let logs = || [1, 2, 3].map(|index| voters.node(index).said()).concat();
        let logs = until(logs, |logs| {
            logs.contains("two of the configured controllers have node.id=2")
        });
        assert!(!logs.contains("founding the metadata quorum"), "{logs}");
    }
}

#[test]
fn voter_lists_that_differ_are_reported() {
    let mut voters = Voters::new(3);
    let all = voters.quorum.clone();
    voters.quorum = all.rsplit_once(',').unwrap().0.to_owned();
    voters.start(&[1, 2]);
    voters.quorum = all;
    voters.start(&[3]);
    voters.wait_for_log(3, "names this node, but it is only an observer");
    let logs = || voters.node(1).said() + &voters.node(2).said();
    until(logs, |logs| {
        logs.contains("has two voters and stops if either does")
    });
}

#[test]
fn every_voter_reports_its_state_and_the_leader_its_commits() {
    let mut voters = Voters::new(3).steady();
    voters.start(&[3, 1, 2]);
    let mut topics = 0;
    let scrape = || {
        topics += 1;
        voters.node(1).topic(&format!("t{topics}"), 1);
        let request = b"GET /metrics HTTP/1.1\r\n\r\n";
        [1, 2, 3]
            .map(|id| ask(voters.node(id).metrics_port(), request))
            .concat()
    };
    until(scrape, |pages| {
        let count = |sample: &str| {
            pages
                .matches(&format!("\nkafka_server_raft_{sample}"))
                .count()
        };
        count("metrics_current_state{state=\"leader\"} 1") == 1
            && count("metrics_current_state{state=\"follower\"} 1") == 2
            && count("metrics_fetch_records_rate 0\n") == 1
            && count("metrics_append_records_rate 0\n") == 2
            && count("metrics_commit_latency_avg ") == 3
            && count("metrics_commit_latency_avg NaN\n") == 2
            && count("metrics_election_latency_max ") == 3
            && count("channel_metrics_incoming_byte_total 0\n") == 0
    });
}

#[test]
fn metrics_show_a_lost_majority() {
    let mut voters = Voters::three();
    let wait_for = |voters: &Voters, sample: &str| {
        let scrape = || {
            ask(
                voters.node(1).metrics_port(),
                b"GET /metrics HTTP/1.1\r\n\r\n",
            )
        };
        until(scrape, |page| page.lines().any(|line| line == sample));
    };
    wait_for(&voters, "millstream_quorum_up 1");
    wait_for(&voters, "kafka_server_raft_metrics_number_of_voters 3");
    voters.take(2).kill();
    voters.take(3).kill();
    wait_for(&voters, "millstream_quorum_up 0");
}

#[test]
fn leader_without_a_majority_does_not_describe_itself_and_tools_name_the_voters() {
    let mut voters = Voters::three();
    voters.wait_for_voters(&[1, 2, 3]);
    // Each journal gets frames after its checkpoint.
    voters.topic_on(1, "t", &[1, 2, 3]);
    voters.wait_for_voters(&[1, 2, 3]);
    let leader = voters.leader(1);
    let [damaged, down] = others(leader);
    let mut client = voters.controller_client(leader);
    for id in [damaged, down] {
        voters.take(id).kill();
    }
    let response: DescribeQuorumResponse<'_> = client.call(2, &quorum_request());
    let error = response.topics[0].partitions[0].error_code;
    assert_eq!(error, ErrorCode::NOT_LEADER_OR_FOLLOWER);

    let unreachable = format!("voter {down} is unreachable from node {leader}");
    until(
        || run(voters.node(leader), "cluster quorum --timeout 1"),
        |ran| ran.code != 0 && ran.err.contains(&unreachable),
    );

    let directory = voters.directories[damaged - 1].data();
    let journal = directory
        .join(metadata::DIRECTORY)
        .join("millstream.quorum");
    let mut bytes = fs::read(&journal).unwrap();
    let last = bytes.len() - 1;
    bytes[last] ^= 1;
    fs::write(&journal, bytes).unwrap();
    voters.spawn(damaged);
    let text = format!("{damaged} does not vote");
    await_finding(voters.node(leader), "damaged_voter_journal", &text);
    let text = format!("{unreachable}, and voter {damaged} has a damaged journal");
    await_health(voters.node(leader), "controller", &text);

    voters.start(&[down]);
    voters.wait_until_ready(damaged);
    voters.wait_for_voters(&[1, 2, 3]);
}

#[test]
fn offsets_topic_waits_for_every_voter_that_is_also_a_broker() {
    let mut voters = Voters::new(3);
    voters
        .settings
        .push("offsets.topic.num.partitions=1".into());
    voters.start(&[1, 2, 3]);
    voters.wait_for_voters(&[1, 2, 3]);
    // This is the state of a new cluster whose last broker has not registered yet.
    voters.take(3).stop();
    until(
        || run(voters.node(1), "cluster unregister 3").code,
        |code| *code == 0,
    );
    let request = FindCoordinatorRequest {
        key: "g".into(),
        ..Default::default()
    };
    let refusal = || {
        let response: FindCoordinatorResponse = voters.client(1).call(3, &request);
        assert_eq!(response.error_code, ErrorCode::COORDINATOR_NOT_AVAILABLE);
        response.error_message.unwrap_or_default().into_owned()
    };
    until(refusal, |message| message.contains("3 time(s)"));

    voters.start(&[3]);
    until(|| find(&mut voters.client(1), "g"), |code| code.is_none());
}

#[test]
fn two_brokers_beside_a_third_voter_create_the_offsets_topic() {
    let mut voters = Voters::new(3);
    voters
        .settings
        .push("offsets.topic.num.partitions=1".into());
    voters.spawn(1);
    voters.spawn(2);
    let listener = format!("listeners=CONTROLLER://127.0.0.1:{}", voters.ports[2].1);
    voters
        .settings
        .extend(["process.roles=controller".into(), listener]);
    voters.spawn(3);
    voters.wait_until_ready(1);
    until(|| find(&mut voters.client(1), "g"), |code| code.is_none());
}
