//! In-memory brokers for the tests of the core. A test reads each request and scripts its response.

use crate::{
    ClientSecurity, Config, Connection, Error, Metadata, PartitionMetadata, Peer, Response,
    TopicMetadata, Transport,
};
use millstream_formats::wire::{
    ApiKey, ApiVersion, ApiVersionsFinalized, ApiVersionsRequest, ApiVersionsResponse, Body,
    Reader, RequestHeader, encode_response,
};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

pub(crate) const TOPIC: &str = "orders";

/// Brokers 1 and 2, and a topic with these leaders.
pub(crate) fn metadata(leaders: &[i32], leader_epoch: i32) -> Metadata {
    let partitions = leaders.iter().map(|node| PartitionMetadata {
        leader: Some(*node),
        leader_epoch,
        replicas: 2,
    });
    Metadata {
        brokers: [1, 2]
            .map(|node| (node, format!("broker-{node}:9092")))
            .into(),
        topics: [(
            TOPIC.to_owned(),
            TopicMetadata {
                partitions: partitions.collect(),
                ..Default::default()
            },
        )]
        .into(),
        ..Default::default()
    }
}

pub(crate) struct Link {
    connection: Connection,
    written: &'static [u8],
    unanswered: VecDeque<RequestHeader<'static>>,
}

impl Link {
    fn new() -> Link {
        let config = Config {
            client_id: "test".into(),
            timeout: Duration::MAX,
            security: ClientSecurity::default(),
        };
        Link {
            connection: Connection::new(&config, "broker:9092").unwrap(),
            written: &[],
            unanswered: VecDeque::new(),
        }
    }

    /// The next request with its version and frame. The bytes are leaked, so that tests can keep the request.
    pub(crate) fn request<Q: Body<'static>>(&mut self) -> Option<(Q, i16, &'static [u8])> {
        let mut written = self.written.to_vec();
        self.connection.write_to(&mut written).unwrap();
        let (size, rest) = written.leak().split_first_chunk()?;
        let (frame, rest) = rest.split_at(u32::from_be_bytes(*size) as usize);
        self.written = rest;
        let mut reader = Reader::new([frame]);
        let header = RequestHeader::decode(&mut reader).unwrap();
        assert_eq!(header.api_key, Q::KEY);
        let version = header.api_version;
        self.unanswered.push_back(header);
        Some((Q::decode(&mut reader, version).unwrap(), version, frame))
    }

    /// Answers the oldest request, one byte per read.
    pub(crate) fn respond<'a>(&mut self, body: &impl Body<'a>) -> Option<Response<'_>> {
        let header = self.unanswered.pop_front().unwrap();
        for byte in encode_response(header.api_version, header.correlation_id, body)
            .unwrap()
            .bytes
            .chunks(1)
        {
            assert!(self.connection.poll_response(0).unwrap().is_none());
            self.connection.read_from(byte).unwrap();
        }
        self.connection.poll_response(0).unwrap()
    }
}

#[derive(Default)]
pub(crate) struct Brokers {
    pub(crate) transaction_version: i16,
    pub(crate) links: BTreeMap<Peer, Link>,
}

impl Brokers {
    pub(crate) fn link(&mut self, peer: Peer) -> &mut Link {
        self.links.entry(peer).or_insert_with(|| {
            let mut link = Link::new();
            link.request::<ApiVersionsRequest>().unwrap();
            let level = self.transaction_version;
            link.respond(&ApiVersionsResponse {
                api_keys: (0..50)
                    .chain([
                        ApiKey::CONSUMER_GROUP_HEARTBEAT.0,
                        ApiKey::SHARE_GROUP_HEARTBEAT.0,
                    ])
                    .map(|api_key| ApiVersion {
                        api_key,
                        min_version: 0,
                        max_version: 99,
                    })
                    .collect(),
                finalized_features_epoch: 1,
                finalized_features: vec![ApiVersionsFinalized {
                    name: "transaction.version".into(),
                    min_version_level: level,
                    max_version_level: level,
                }],
                ..Default::default()
            });
            link
        })
    }
}

impl Transport for Brokers {
    fn connection(&mut self, peer: Peer) -> Option<&mut Connection> {
        Some(&mut self.link(peer).connection)
    }
}

#[test]
fn other_protocols_are_recognized_from_their_first_bytes() {
    for greeting in [
        &b"HTTP/1.1 400"[..],
        b"SSH-2.0",
        b"\x15\x03\x03\x00\x02",
        b"\xff\xff\xff\xff",
    ] {
        let mut connection = Link::new().connection;
        connection.read_from(greeting).unwrap();
        assert!(matches!(
            connection.poll_response(0),
            Err(Error::NotKafka(_))
        ));
    }
}
