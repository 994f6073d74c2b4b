//! A cluster of three real brokers, the first of which is their controller, and requests about replicas.

use crate::alter_partition_reassignments;
use crate::broker::{Broker, Directory, Topic, free_port, wait_until_closed};
use crate::client::Client;
use crate::command_line::{Ran, run_at};
use crate::members::until;
use crate::metadata;
use millstream::wire::*;

/// Brokers 1 to 3, in racks of their own and with two shards each. Silence is allowed for an hour: the controller fences
/// a broker because it sees that the process has ended.
pub struct Three {
    brokers: [Option<Broker>; 3],
    directories: [Directory; 3],
    controller_port: u16,
    settings: Vec<&'static str>,
}

impl Three {
    pub fn start(settings: &[&'static str]) -> Three {
        Three::start_on([(); 3].map(|()| Directory::new()), settings)
    }

    /// Starts the brokers on directories that may already hold data.
    pub fn start_on(directories: [Directory; 3], settings: &[&'static str]) -> Three {
        let mut three = Three {
            brokers: [None, None, None],
            directories,
            controller_port: free_port(),
            settings: settings.to_vec(),
        };
        for id in 1..=3 {
            three.start_broker(id);
        }
        three
    }

    /// Starts a broker on its directory, and waits until the cluster has it.
    pub fn start_broker(&mut self, id: usize) {
        self.start_broker_with(id, &[]);
    }

    /// The same with further settings for this run.
    pub fn start_broker_with(&mut self, id: usize, settings: &[&str]) {
        self.spawn_broker(id, settings);
        let port = i32::from(self.broker(id).port());
        let mut client = self.client(1);
        until(
            || client.call(1, &DescribeClusterRequest::default()),
            |cluster: &DescribeClusterResponse| cluster.brokers.iter().any(|it| it.port == port),
        );
    }

    pub fn spawn_broker(&mut self, id: usize, further: &[&str]) {
        let port = self.controller_port;
        if id == 1 {
            wait_until_closed(port);
        }
        let (roles, controller) = match id {
            1 => (
                "process.roles=broker,controller",
                format!("listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{port}"),
            ),
            _ => (
                "process.roles=broker",
                format!("controller.quorum.bootstrap.servers=127.0.0.1:{port}"),
            ),
        };
        let own = [
            roles,
            &controller,
            &format!("node.id={id}"),
            &format!("broker.rack=rack-{id}"),
            &format!("millstream.metrics.listener=127.0.0.1:{}", free_port()),
            "num.shards=2",
            "controller.listener.names=CONTROLLER",
            "broker.session.timeout.ms=3600000",
        ];
        let settings = [&own[..], &self.settings, further].concat();
        self.brokers[id - 1] = Some(Broker::start(&self.directories[id - 1], &settings));
    }

    pub fn broker(&self, id: usize) -> &Broker {
        self.brokers[id - 1].as_ref().expect("it runs")
    }

    pub fn running(&self, id: usize) -> Option<&Broker> {
        self.brokers[id - 1].as_ref()
    }

    /// A broker that is to end.
    pub fn take(&mut self, id: usize) -> Broker {
        self.brokers[id - 1].take().expect("it runs")
    }

    pub fn client(&self, id: usize) -> Client {
        self.broker(id).client()
    }

    /// Runs the command line against the first broker.
    pub fn run(&self, arguments: &str, input: &str) -> Ran {
        let arguments: Vec<&str> = arguments.split(' ').collect();
        run_at(self.broker(1), &arguments, input.as_bytes())
    }

    /// A topic of one partition on these brokers, once the first of them leads it.
    pub fn topic_on(&self, name: &str, replicas: &[i32]) -> Topic {
        let topic = topic_on(&mut self.client(1), name, replicas);
        self.wait_for_leader(&topic, replicas[0]);
        topic
    }

    pub fn delete_topic(&self, name: &str) {
        let request = DeleteTopicsRequest {
            topic_names: vec![name.into()],
            ..Default::default()
        };
        let deleted: DeleteTopicsResponse<'_> = self.client(1).call(5, &request);
        assert_eq!(deleted.responses[0].error_code, ErrorCode::NONE);
    }

    /// Moves the first partition of a topic to these brokers, the first of which leads it then.
    pub fn move_to(&self, topic: &Topic, replicas: &[i32]) {
        assert_eq!(
            reassign(&mut self.client(1), topic, Some(replicas)),
            ErrorCode::NONE
        );
        let mut client = self.client(replicas[0] as usize);
        let is_done = |it: &MetadataPartitionResponse| {
            it.replica_nodes == replicas && it.isr_nodes.len() == replicas.len()
        };
        until(
            || partition(&mut client, topic),
            |it| it.as_ref().is_some_and(is_done),
        );
        self.wait_for_leader(topic, replicas[0]);
    }

    /// Waits until that broker answers as the leader of the topic's first partition. Its shards take an image over one
    /// by one, so each of them is asked: connections are dealt evenly.
    pub fn wait_for_leader(&self, topic: &Topic, id: i32) {
        for mut client in [(); 8].map(|()| self.client(id as usize)) {
            until(
                || partition(&mut client, topic).map(|it| it.leader_id),
                |leader| *leader == Some(id),
            );
        }
    }

    /// The first segment of a topic's first partition on that broker.
    pub fn log(&self, id: usize, topic: &Topic) -> Vec<u8> {
        let path = self
            .broker(id)
            .partition(topic, 0)
            .join("00000000000000000000.log");
        std::fs::read(path).unwrap_or_default()
    }
}

/// The request for a topic of one partition on these brokers, the first of which leads it.
pub fn topic_request(name: &str, replicas: &[i32]) -> CreateTopicsRequest<'static> {
    CreateTopicsRequest {
        topics: vec![CreateTopic {
            name: name.to_string().into(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: vec![CreateTopicAssignment {
                partition_index: 0,
                broker_ids: replicas.to_vec(),
            }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// Creates such a topic.
pub fn topic_on(client: &mut Client, name: &str, replicas: &[i32]) -> Topic {
    let response: CreateTopicsResponse = client.call(7, &topic_request(name, replicas));
    let made = &response.topics[0];
    assert_eq!(made.error_code, ErrorCode::NONE, "{:?}", made.error_message);
    Topic {
        name: name.into(),
        id: made.topic_id,
    }
}

/// The first partition of a topic, if that broker knows it.
pub fn partition(client: &mut Client, topic: &Topic) -> Option<MetadataPartitionResponse> {
    let request = metadata::by_name(&[&topic.name], false);
    let response: MetadataResponse = client.call(12, &request);
    response.topics[0].partitions.first().cloned()
}

/// Moves the first partition of a topic, or calls its move off.
pub fn reassign(client: &mut Client, topic: &Topic, replicas: Option<&[i32]>) -> ErrorCode {
    let request = alter_partition_reassignments::request(&topic.name, 0, replicas);
    let response: AlterPartitionReassignmentsResponse<'_> = client.call(0, &request);
    response.responses[0].partitions[0].error_code
}
