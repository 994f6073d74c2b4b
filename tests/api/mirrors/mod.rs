//! Mirrors between two single brokers. tests/mirroring has clusters, Apache Kafka and client libraries.

mod contradictions;
mod copying;
mod deletions;
mod logins;
mod moves;
mod other_products;
mod realignment;
mod reconciling;

use crate::broker::{Broker, Directory, Topic, free_port, wait_until_closed};
use crate::client::Client;
use crate::command_line::{Ran, run_at};
use crate::members::{all_loaded, find, offsets, until};
use crate::metadata;
use crate::records::{batch, builder, now_ms};
use millstream::types::Timestamp;
use millstream::wire::{ErrorCode, MetadataResponse};
use serde_json::Value;
use std::process::Command;

/// A broker that keeps its port across restarts.
pub struct Site {
    broker: Option<Broker>,
    directory: Directory,
    port: u16,
    settings: Vec<String>,
}

impl Site {
    fn start(settings: &[&str]) -> Site {
        let port = free_port();
        let listener = format!("listeners=PLAINTEXT://127.0.0.1:{port}");
        let common = [
            &listener,
            "num.shards=2",
            "auto.create.topics.enable=false",
            "group.initial.rebalance.delay.ms=0",
            "offsets.topic.num.partitions=2",
            "transaction.state.log.num.partitions=2",
        ];
        let mut site = Site {
            broker: None,
            directory: Directory::new(),
            port,
            settings: Vec::from_iter(common.iter().chain(settings).map(|it| (*it).to_owned())),
        };
        site.restart();
        site
    }

    pub fn broker(&self) -> &Broker {
        self.broker.as_ref().unwrap()
    }

    fn client(&self) -> Client {
        self.broker().client()
    }

    fn kill(&mut self) {
        if let Some(broker) = self.broker.take() {
            broker.kill();
            wait_until_closed(self.port);
        }
    }

    fn restart(&mut self) {
        self.kill();
        let settings = Vec::from_iter(self.settings.iter().map(String::as_str));
        self.broker = Some(Broker::start(&self.directory, &settings));
        until(|| find(&mut self.client(), "g"), |error| error.is_none());
        all_loaded(self.broker());
    }

    /// Copies or moves `from` to `to` in its directory while it is down.
    fn with_files(&mut self, program: &str, from: &str, to: &str) {
        self.broker.take().unwrap().stop();
        wait_until_closed(self.port);
        let script = format!("rm -rf {to} && {program} {from} {to}");
        let mut shell = Command::new("sh");
        shell
            .args(["-c", &script])
            .current_dir(self.directory.path());
        assert!(shell.status().unwrap().success());
        self.restart();
    }

    fn run(&self, line: &str) -> Ran {
        run_at(self.broker(), &Vec::from_iter(line.split(' ')), b"")
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} --json")).ok()).unwrap()
    }

    fn mirror(&self, source: &Site, options: &str) {
        let port = source.port;
        self.run(&format!(
            "mirror create site --source 127.0.0.1:{port} {options}"
        ))
        .ok();
    }

    /// Waits for the topic, which has an id of its own in each cluster.
    fn topic(&self, name: &str) -> Topic {
        let request = metadata::all_topics();
        let find = || {
            let response: MetadataResponse = self.client().call(12, &request);
            let mut topics = response.topics.iter();
            topics
                .find(|it| it.name.as_deref() == Some(name))
                .map(|it| it.topic_id)
        };
        Topic {
            name: name.into(),
            id: until(find, Option::is_some).unwrap(),
        }
    }

    /// Appends each value to partition 0 as a batch of its own.
    fn append(&self, topic: &str, values: &[&str]) {
        let (topic, mut client) = (self.topic(topic), self.client());
        for value in values {
            let produce = || client.produce(&topic, 0, batch(&[value])).error_code;
            let error = until(produce, |it| *it != ErrorCode::NOT_LEADER_OR_FOLLOWER);
            assert_eq!(error, ErrorCode::NONE);
        }
    }

    /// Appends a record with a key to partition 0.
    fn put(&self, topic: &str, key: &str, value: Option<&str>) {
        let mut batch = builder();
        batch.push(
            Timestamp(now_ms()),
            Some(key.as_bytes()),
            value.map(str::as_bytes),
            &[],
        );
        self.client().append(&self.topic(topic), 0, batch.finish());
    }

    /// The partition's batches from that offset on.
    fn log(&self, topic: &str, partition: i32, offset: i64) -> &'static [u8] {
        self.client()
            .fetch(&self.topic(topic), partition, offset)
            .records
    }

    fn await_equal(&self, source: &Site, topic: &str, partition: i32) {
        let is_equal = || {
            let original = source.log(topic, partition, 0);
            !original.is_empty() && self.log(topic, partition, 0) == original
        };
        until(|| (is_equal(), self.json("mirror status site")), |it| it.0);
    }

    /// Waits until the first partition of the mirror is in that state, and returns its reason.
    fn await_state(&self, state: &str) -> String {
        let status = until(
            || self.json("mirror status site"),
            |status| status["partitions"][0]["state"] == state,
        );
        let reason = status["partitions"][0]["reason"].as_str();
        reason.unwrap_or_default().to_owned()
    }

    fn offset(&self, group: &str, topic: &str) -> i64 {
        offsets(&mut self.client(), group, &self.topic(topic), &[0])[0]
    }

    fn metric(&self, name: &str) -> f64 {
        crate::metrics::sum(self.broker(), name)
    }
}

/// A source with the topic `t` that has these values, and a site that has copied them.
pub fn mirrored(values: &[&str]) -> (Site, Site) {
    let (source, copy) = (Site::start(&[]), Site::start(&[]));
    source.broker().topic("t", 1);
    source.append("t", values);
    copy.mirror(&source, "--topics t");
    copy.await_equal(&source, "t", 0);
    (source, copy)
}
