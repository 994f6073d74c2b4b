//! Three nodes on fixed ports whose directories a test can erase, copy and recover. Node 1 is the controller.

use crate::broker::{BINARY, Broker, Directory, Topic, free_port, wait_until_closed};
use crate::client::Client;
use crate::command_line::Ran;
use crate::members::until;
use crate::three::{partition, topic_on};
use millstream::wire::{DescribeClusterRequest, DescribeClusterResponse};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

pub struct Nodes {
    brokers: [Option<Broker>; 3],
    directories: [Directory; 3],
    pub ports: [u16; 3],
    controller_port: u16,
}

impl Nodes {
    pub fn start() -> Nodes {
        let mut nodes = Nodes {
            brokers: [None, None, None],
            directories: [(); 3].map(|()| Directory::new()),
            ports: [(); 3].map(|()| free_port()),
            controller_port: free_port(),
        };
        (1..=3).for_each(|id| nodes.start_node(id));
        for id in 1..=3 {
            let mut client = nodes.client(id);
            until(
                || client.call(1, &DescribeClusterRequest::default()),
                |cluster: &DescribeClusterResponse| cluster.brokers.len() == 3,
            );
        }
        nodes
    }

    pub fn settings(&self, id: usize) -> Vec<String> {
        let (address, port) = (self.address(id), self.controller_port);
        let role = if id == 1 {
            format!(
                "process.roles=broker,controller listeners=PLAINTEXT://{address},CONTROLLER://127.0.0.1:{port}"
            )
        } else {
            format!(
                "process.roles=broker listeners=PLAINTEXT://{address} controller.quorum.voters=1@127.0.0.1:{port}"
            )
        };
        let all = format!(
            "{role} node.id={id} num.shards=2 controller.listener.names=CONTROLLER min.insync.replicas=2 \
             offsets.topic.num.partitions=3 broker.session.timeout.ms=3600000 broker.heartbeat.interval.ms=200 \
             auto.leader.rebalance.enable=false"
        );
        all.split(' ').map(str::to_owned).collect()
    }

    pub fn start_node(&mut self, id: usize) {
        wait_until_closed(self.ports[id - 1]);
        if id == 1 {
            wait_until_closed(self.controller_port);
        }
        let settings = self.settings(id);
        let settings: Vec<&str> = settings.iter().map(String::as_str).collect();
        self.brokers[id - 1] = Some(Broker::start(&self.directories[id - 1], &settings));
    }

    pub fn take(&mut self, id: usize) -> Broker {
        self.brokers[id - 1].take().expect("it runs")
    }

    pub fn erase_controller(&mut self) {
        self.take(1).kill();
        std::fs::remove_dir_all(self.data(1)).unwrap();
    }

    pub fn broker(&self, id: usize) -> &Broker {
        self.brokers[id - 1].as_ref().expect("it runs")
    }

    pub fn client(&self, id: usize) -> Client {
        self.broker(id).client()
    }

    pub fn address(&self, id: usize) -> String {
        format!("127.0.0.1:{}", self.ports[id - 1])
    }

    pub fn data(&self, id: usize) -> PathBuf {
        self.directories[id - 1].data()
    }

    /// A topic of one partition, once every node knows it.
    pub fn topic(&self, name: &str, replicas: &[i32]) -> Topic {
        let topic = topic_on(&mut self.client(1), name, replicas);
        for id in 1..=3 {
            let mut client = self.client(id);
            until(|| partition(&mut client, &topic), Option::is_some);
        }
        topic
    }

    /// Waits until every replica is in sync, and connects to the leader.
    pub fn leader(&self, topic: &Topic) -> Client {
        let mut client = self.client(1);
        let healed = until(
            || partition(&mut client, topic).expect("the topic exists"),
            |state| state.leader_id > 0 && state.isr_nodes.len() == state.replica_nodes.len(),
        );
        self.client(healed.leader_id as usize)
    }

    pub fn recover(&self, arguments: &[&str]) -> Ran {
        recover(&self.data(1), &self.settings(1), arguments)
    }
}

/// Runs `cluster recover` with a `server.properties` beside the log directory.
pub fn recover(data: &Path, settings: &[String], arguments: &[&str]) -> Ran {
    let file = data.with_file_name("server.properties");
    std::fs::write(
        &file,
        format!("log.dirs={}\n{}\n", data.display(), settings.join("\n")),
    )
    .unwrap();
    let mut command = Command::new(BINARY);
    command
        .args(["cluster", "recover"])
        .arg(file)
        .args(arguments);
    Ran::of(
        command
            .env_remove("MILLSTREAM_BOOTSTRAP_SERVER")
            .output()
            .unwrap(),
    )
}

pub fn from_directory(path: &Path) -> String {
    format!("--directory={}", path.display())
}

/// Every file below a directory, with its content.
pub fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            all.extend(files(&path));
        } else {
            all.insert(path.clone(), std::fs::read(path).unwrap());
        }
    }
    all
}
