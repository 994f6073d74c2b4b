//! Push replication between real brokers, and a leader's link as a scripted follower sees it.

use crate::broker::{Broker, Directory, Topic};
use crate::client::{Client, PRODUCE, produce_request};
use crate::create_acls::{AUTHORIZER, create, topic_acl};
use crate::delete_records::delete;
use crate::members::until;
use crate::metrics::metric;
use crate::other_brokers::{GUEST, Guest};
use crate::records::{batch, large, values};
use crate::settings::{BROKER, TOPIC, set};
use crate::three::{Three, topic_on};
use bytes::{Buf, BufMut, Bytes};
use millstream::metadata::Acl;
use millstream::security::{Operation, ResourceType};
use millstream::wire::*;
use millstream_formats::internal::{OpenPushRequest, OpenPushResponse};
use std::io::Write;

const PUSHED: &str = "millstream_pushed_replicas";
const FALLBACKS: &str = "millstream_push_fallbacks_total";
const FETCHES: &str = r#"kafka_network_requestmetrics_requests_total{request="FetchFollower""#;
const SHORT_POLLS: &str = "replica.fetch.wait.max.ms=50";

pub const HEARTBEAT: u8 = 0;
pub const JOIN: u8 = 1;
pub const JOINED: u8 = 2;
pub const RECORDS: u8 = 3;
pub const CONFIRM: u8 = 4;
const END: u8 = 5;

fn await_pushed(three: &Three, broker: usize, replicas: u64) {
    until(
        || metric(three.broker(broker), PUSHED),
        |count| *count == replicas,
    );
}

fn assert_replicated(three: &Three, leader: usize, topic: &Topic) {
    three.client(leader).append(topic, 0, batch(&["x"]));
    for id in 1..=3 {
        assert!(
            three.log(id, topic) == three.log(leader, topic),
            "broker {id}"
        );
    }
}

#[test]
fn records_rolls_and_deletions_reach_followers_without_a_fetch() {
    let three = Three::start(&[SHORT_POLLS, "log.segment.bytes=1048576"]);
    // The controller counts the fetches of its metadata log too, so it does not lead.
    let topic = three.topic_on("t", &[2, 1, 3]);
    await_pushed(&three, 1, 1);
    await_pushed(&three, 3, 1);
    let fetches = metric(three.broker(2), FETCHES);
    assert_replicated(&three, 2, &topic);
    let mut client = three.client(2);
    for bytes in [100, 10_000, 20_000, 900_000, 900_000, 100] {
        client.append(&topic, 0, large(bytes));
    }
    assert_eq!(delete(&mut client, &topic, 5), (ErrorCode::NONE, 5));
    for id in [1, 3] {
        let expected = client.fetch(&topic, 0, 5).records;
        until(
            || three.client(id).fetch(&topic, 0, 5).records == expected,
            |is_equal| *is_equal,
        );
        assert_eq!(metric(three.broker(id), FALLBACKS), 0);
    }
    assert_eq!(metric(three.broker(2), FETCHES), fetches);
}

#[test]
fn linger_settings_are_accepted_with_a_note() {
    let settings = [
        "millstream.replica.linger.us=500",
        "millstream.replica.linger.contention.percent=0",
    ];
    let directory = Directory::new();
    let broker = Broker::start(&directory, &settings);
    assert_eq!(
        broker
            .said()
            .matches("appends are replicated at once")
            .count(),
        2
    );
}

#[test]
fn brokers_with_other_shard_counts_or_without_push_share_partitions() {
    let mut three = Three::start(&[SHORT_POLLS]);
    for (id, setting) in [
        (2, "num.shards=3"),
        (3, "millstream.replica.push.enable=false"),
    ] {
        three.take(id).stop();
        three.start_broker_with(id, &[setting]);
    }
    let fetched = three.topic_on("fetched", &[3, 1, 2]);
    let topics: Vec<_> = (0..8)
        .map(|n| three.topic_on(&format!("t{n}"), &[2, 1, 3]))
        .collect();
    await_pushed(&three, 1, 8);
    for topic in &topics {
        assert_replicated(&three, 2, topic);
    }
    assert_replicated(&three, 3, &fetched);
    assert_eq!(
        [1, 2, 3].map(|id| metric(three.broker(id), PUSHED)),
        [8, 0, 0]
    );
}

#[test]
fn batch_beyond_the_window_and_throttled_partition_are_fetched() {
    let three = Three::start(&[SHORT_POLLS, "replica.fetch.response.max.bytes=50000"]);
    let topic = three.topic_on("t", &[1, 2, 3]);
    let mut client = three.client(1);
    await_pushed(&three, 2, 1);
    client.append(&topic, 0, large(60_000));
    assert!(metric(three.broker(2), FALLBACKS) > 0);
    await_pushed(&three, 2, 1);

    set(
        &mut client,
        BROKER,
        "1",
        "leader.replication.throttled.rate",
        "1000000",
    );
    set(
        &mut client,
        TOPIC,
        "t",
        "leader.replication.throttled.replicas",
        "*",
    );
    let pushed = || {
        assert_replicated(&three, 1, &topic);
        metric(three.broker(2), PUSHED)
    };
    until(pushed, |count| *count == 0);
}

/// The follower's end of a link.
struct Link {
    client: Client,
    frame: Bytes,
}

#[derive(PartialEq, Debug)]
enum Received {
    Heartbeat,
    Joined { slot: u32 },
    Records(Vec<String>),
    End,
}

fn request(topic: &Topic, window_bytes: i32) -> OpenPushRequest<'static> {
    OpenPushRequest {
        cluster_id: None,
        replica_id: GUEST,
        topic_id: topic.id,
        partition: 0,
        window_bytes,
        heartbeat_ms: 50,
    }
}

impl Link {
    fn open(broker: &Broker, request: &OpenPushRequest<'_>) -> Result<Link, ErrorCode> {
        let mut client = broker.client();
        let response: OpenPushResponse = client.call(0, request);
        match response.error_code {
            ErrorCode::NONE => Ok(Link {
                client,
                frame: Bytes::new(),
            }),
            error => Err(error),
        }
    }

    fn send(&mut self, frame: &[u8]) {
        let bytes = [&(frame.len() as u32).to_be_bytes(), frame].concat();
        // The leader may have closed the link.
        let _ = self.client.stream.write_all(&bytes);
    }

    fn join(
        &mut self,
        topic: &Topic,
        leader_epoch: i32,
        broker_epoch: i64,
        offset: i64,
    ) -> Received {
        let mut frame = vec![JOIN];
        frame.put_u64(0);
        frame.put_slice(&topic.id.0);
        frame.put_i32(0);
        frame.put_i32(leader_epoch);
        frame.put_i64(broker_epoch);
        frame.put_i64(offset);
        frame.put_i32(-1);
        frame.put_i64(0);
        self.send(&frame);
        self.next_news()
    }

    /// Returns the leader's slot.
    fn join_at_start(&mut self, guest: &Guest, topic: &Topic) -> u32 {
        match self.join(topic, 0, guest.epoch, 0) {
            Received::Joined { slot } => slot,
            other => panic!("{other:?}"),
        }
    }

    fn confirm(&mut self, slot: u32, end: i64) {
        let mut frame = vec![CONFIRM];
        frame.put_u32(slot);
        frame.put_u32(0);
        frame.put_i64(end);
        frame.put_i64(0);
        self.send(&frame);
    }

    fn receive(&mut self) -> Received {
        if self.frame.is_empty() {
            self.frame = self.client.frame().expect("the link is open").into();
        }
        let kind = self.frame.get_u8();
        if kind == HEARTBEAT {
            return Received::Heartbeat;
        }
        self.frame.advance(if kind == RECORDS { 40 } else { 8 });
        match (kind, self.frame.get_u32()) {
            (JOINED, slot) => Received::Joined { slot },
            (RECORDS, bytes) => Received::Records(values(&self.frame.split_to(bytes as usize))),
            (END, _) => Received::End,
            _ => panic!("a message of kind {kind}"),
        }
    }

    /// Skips heartbeats, and messages with only offsets.
    fn next_news(&mut self) -> Received {
        let skipped = [Received::Heartbeat, Received::Records(Vec::new())];
        std::iter::repeat_with(|| self.receive())
            .find(|it| !skipped.contains(it))
            .unwrap()
    }

    /// Responds to heartbeats, so that silence is not the cause.
    fn await_end(mut self) {
        let is_open = || {
            self.send(&[HEARTBEAT]);
            self.client.frame().is_some()
        };
        until(is_open, |is_open| !is_open);
    }
}

/// A partition whose only follower is the guest.
fn followed_by_guest() -> (Guest, Topic) {
    let guest = Guest::join_at(3_600_000, 1, &["num.shards=1"]);
    let topic = topic_on(&mut guest.host.client(), "t", &[1, GUEST]);
    (guest, topic)
}

fn append_uncommitted(client: &mut Client, topic: &Topic, value: &str) {
    let response: ProduceResponse = client.call(
        PRODUCE,
        &produce_request(1, topic, vec![(0, batch(&[value]))]),
    );
    assert_eq!(
        response.responses[0].partition_responses[0].error_code,
        ErrorCode::NONE
    );
}

#[test]
fn leader_pushes_ahead_of_confirmations_and_commits_only_what_is_confirmed() {
    let (guest, topic) = followed_by_guest();
    let mut client = guest.host.client();
    let mut link = Link::open(&guest.host, &request(&topic, 1 << 20)).unwrap();
    for (leader_epoch, broker_epoch, offset) in [
        (-1, guest.epoch, 0),
        (1, guest.epoch, 0),
        (0, guest.epoch - 1, 0),
        (0, guest.epoch, 1),
    ] {
        assert_eq!(
            link.join(&topic, leader_epoch, broker_epoch, offset),
            Received::End
        );
    }
    let slot = link.join_at_start(&guest, &topic);
    for value in ["a", "b", "c"] {
        append_uncommitted(&mut client, &topic, value);
        assert_eq!(link.next_news(), Received::Records(vec![value.into()]));
    }
    link.confirm(u32::MAX, 3);
    link.confirm(slot, 2);
    until(
        || values(client.fetch(&topic, 0, 0).records),
        |read| *read == ["a", "b"],
    );
    link.confirm(slot, 4);
    link.await_end();
    assert_eq!(values(client.fetch(&topic, 0, 0).records), ["a", "b"]);
}

#[test]
fn partition_that_confirms_nothing_leaves_room_for_others() {
    let (guest, stalled) = followed_by_guest();
    let mut client = guest.host.client();
    let other = topic_on(&mut client, "other", &[1, GUEST]);
    let mut link = Link::open(&guest.host, &request(&stalled, 400)).unwrap();
    let [slot, _] = [&stalled, &other].map(|topic| link.join_at_start(&guest, topic));
    for (topic, value) in [(&stalled, "a"), (&stalled, "b"), (&other, "x")] {
        append_uncommitted(&mut client, topic, value);
    }
    assert_eq!(link.next_news(), Received::Records(vec!["a".into()]));
    assert_eq!(link.next_news(), Received::Records(vec!["x".into()]));
    link.confirm(slot, 1);
    assert_eq!(link.next_news(), Received::Records(vec!["b".into()]));
}

#[test]
fn link_whose_window_stays_full_is_closed() {
    let (guest, topic) = followed_by_guest();
    let window_bytes = batch(&["a"]).len() as i32;
    let mut link = Link::open(&guest.host, &request(&topic, window_bytes)).unwrap();
    link.join_at_start(&guest, &topic);
    append_uncommitted(&mut guest.host.client(), &topic, "a");
    assert_eq!(link.next_news(), Received::Records(vec!["a".into()]));
    link.await_end();
}

#[test]
fn malformed_or_oversized_frame_closes_only_its_link() {
    let broker = crate::broker::shared();
    let topic = broker.topic("open-push-frames", 1);
    for frame in [
        &[][..],
        &[99],
        &[JOIN, 0],
        &[CONFIRM; 24],
        &[RECORDS; 45],
        &[HEARTBEAT; 20_000],
    ] {
        let mut link = Link::open(broker, &request(&topic, i32::MIN)).unwrap();
        link.send(frame);
        link.await_end();
    }
    let foreign = OpenPushRequest {
        cluster_id: Some("another".into()),
        ..request(&topic, 1)
    };
    assert_eq!(
        Link::open(broker, &foreign).err(),
        Some(ErrorCode::INCONSISTENT_CLUSTER_ID)
    );
    broker.client().append(&topic, 0, batch(&["x"]));
}

#[test]
fn link_needs_cluster_action_for_as_long_as_it_is_open() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &AUTHORIZER);
    let request = request(&broker.topic("t", 1), 1000);
    let mut link = Link::open(&broker, &request).unwrap();
    link.send(&[HEARTBEAT]);
    assert_eq!(link.receive(), Received::Heartbeat);
    let acl = AclCreation {
        resource_type: ResourceType::Cluster.code(),
        ..topic_acl("kafka-cluster", Operation::Describe, Acl::ALLOW)
    };
    assert_eq!(create(&mut broker.client(), 3, &[acl]), [ErrorCode::NONE]);
    link.await_end();
    let denied = Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
    until(
        || Link::open(&broker, &request).err(),
        |error| *error == denied,
    );
}
