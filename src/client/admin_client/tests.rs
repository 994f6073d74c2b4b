//! The client against scripted brokers on loopback, and the rule that the tools send its requests only through it.

use super::*;
use crate::{ClientSecurity, Config};
use millstream_formats::types::NodeId;
use millstream_formats::wire::{
    ApiKey, ApiVersion, ApiVersionsResponse, Body, DeleteGroupResult, DeleteGroupsResponse,
    ErrorCode, FindCoordinatorRequest, FindCoordinatorResponse, Message, MetadataBroker,
    MetadataResponse, OffsetFetchRequest, OffsetFetchResponse, Reader, RequestHeader,
    encode_response,
};
use std::collections::BTreeSet;
use std::fs;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// The server's end of one connection.
pub(super) struct Broker {
    stream: TcpStream,
    pub(super) port: i32,
}

impl Broker {
    /// A client of a broker that serves these APIs up to these versions, and then follows the script.
    pub(super) fn start(
        apis: &'static [(ApiKey, i16)],
        script: fn(&mut Broker),
    ) -> (AdminClient, JoinHandle<()>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let server = thread::spawn(move || {
            let (stream, port) = (listener.accept().unwrap().0, address.port().into());
            let mut broker = Broker { stream, port };
            let versions = apis.iter().map(|&(api, max_version)| ApiVersion {
                api_key: api.0,
                min_version: 0,
                max_version,
            });
            broker.respond(&ApiVersionsResponse {
                api_keys: versions.collect(),
                ..Default::default()
            });
            script(&mut broker);
        });
        let config = Config {
            client_id: "test".into(),
            timeout: Duration::from_secs(60),
            security: ClientSecurity::default(),
        };
        let settings = Arc::new((config, vec![address.to_string()]));
        (AdminClient::new(settings, Routing::InOrder), server)
    }

    /// Answers the next request, and returns its body and version. The bytes are leaked.
    pub(super) fn respond<'a, R: Body<'a>>(&mut self, response: &R) -> (Reader<'static>, i16) {
        let mut size = [0; 4];
        self.stream.read_exact(&mut size).unwrap();
        let frame = vec![0; u32::from_be_bytes(size) as usize].leak();
        self.stream.read_exact(frame).unwrap();
        let mut reader = Reader::new([&*frame]);
        let header = RequestHeader::decode(&mut reader).unwrap();
        assert_eq!(header.api_key, R::KEY);
        let encoded = encode_response(header.api_version, header.correlation_id, response);
        self.stream.write_all(&encoded.unwrap().bytes).unwrap();
        (reader, header.api_version)
    }

    /// Answers Metadata with these brokers, all at its own address.
    fn advertise(&mut self, nodes: &[i32]) {
        let brokers = nodes.iter().map(|&node_id| MetadataBroker {
            node_id,
            host: "127.0.0.1".into(),
            port: self.port,
            rack: None,
        });
        self.respond(&MetadataResponse {
            brokers: brokers.collect(),
            ..Default::default()
        });
    }

    fn name_coordinator(&mut self, error_code: ErrorCode, node_id: i32) {
        let (mut body, version) = self.respond(&FindCoordinatorResponse {
            error_code,
            node_id,
            host: "127.0.0.1".into(),
            port: self.port,
            ..Default::default()
        });
        let request = FindCoordinatorRequest::decode(&mut body, version).unwrap();
        assert_eq!(request.key, "g");
    }

    fn delete_group(&mut self, error_code: ErrorCode) {
        self.respond(&DeleteGroupsResponse {
            results: vec![DeleteGroupResult {
                error_code,
                ..Default::default()
            }],
            ..Default::default()
        });
    }
}

#[test]
fn coordinator_is_looked_up_again_only_after_it_moves() {
    let apis = &[
        (ApiKey::METADATA, 9),
        (ApiKey::FIND_COORDINATOR, 3),
        (ApiKey::DELETE_GROUPS, 1),
    ];
    let (mut client, server) = Broker::start(apis, |broker| {
        broker.name_coordinator(ErrorCode::COORDINATOR_NOT_AVAILABLE, -1);
        broker.name_coordinator(ErrorCode::NONE, 1);
        broker.advertise(&[1, 2]);
        broker.delete_group(ErrorCode::NOT_COORDINATOR);
        broker.name_coordinator(ErrorCode::NONE, 2);
        broker.delete_group(ErrorCode::NON_EMPTY_GROUP);
        broker.delete_group(ErrorCode::NONE);
    });
    let key = CoordinatorKey::Group("g".into());
    let delete =
        |client: &mut AdminClient, node| Ok((node, client.delete_groups(node, &["g"])?[0].1.code));
    for code in [ErrorCode::NON_EMPTY_GROUP, ErrorCode::NONE] {
        let result = client.at_coordinator(&key, Duration::ZERO, delete, |(_, code)| *code);
        assert_eq!(result, Ok((NodeId(2), code)));
    }
    server.join().unwrap();
}

#[test]
fn offset_fetch_names_one_group_per_request_before_version_8() {
    let apis = &[(ApiKey::METADATA, 9), (ApiKey::OFFSET_FETCH, 7)];
    let (mut client, server) = Broker::start(apis, |broker| {
        broker.advertise(&[1]);
        for (group, error_code) in [("a", ErrorCode::NONE), ("b", ErrorCode::NOT_COORDINATOR)] {
            let (mut body, version) = broker.respond(&OffsetFetchResponse {
                error_code,
                ..Default::default()
            });
            let request = OffsetFetchRequest::decode(&mut body, version).unwrap();
            assert_eq!((&*request.group_id, request.topics), (group, None));
        }
    });
    let fetched = client
        .fetch_offsets(NodeId(1), &["a", "b"], Committer::OUTSIDE, None)
        .unwrap();
    let codes: Vec<_> = fetched.iter().map(|(id, it)| (&**id, it.code)).collect();
    assert_eq!(
        codes,
        [("a", ErrorCode::NONE), ("b", ErrorCode::NOT_COORDINATOR)]
    );
    server.join().unwrap();
}

#[test]
fn metadata_of_a_named_node_does_not_change_routing() {
    let (mut client, server) = Broker::start(&[(ApiKey::METADATA, 9)], |broker| {
        broker.advertise(&[1]);
        broker.advertise(&[7]);
    });
    let probed = client.metadata(To::Node(NodeId(1)), Some(&[])).unwrap();
    assert!(probed.brokers.contains_key(&NodeId(7)));
    assert!(client.expect_known(NodeId(1)).is_ok());
    assert!(client.expect_known(NodeId(7)).is_err());
    server.join().unwrap();
}

#[test]
fn silent_bootstrap_server_is_passed_over_and_tried_again_last() {
    let [silent, closing] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let addresses = [&silent, &closing].map(|it| it.local_addr().unwrap().to_string());
    let server = thread::spawn(move || {
        let _unanswered = silent.accept().unwrap();
        drop(closing.accept().unwrap());
        let stream = silent.accept().unwrap().0;
        let mut broker = Broker { stream, port: 0 };
        broker.respond(&ApiVersionsResponse::default());
    });
    let config = Config {
        client_id: "test".into(),
        timeout: Duration::from_secs(60),
        security: ClientSecurity::default(),
    };
    let mut client = AdminClient::new(Arc::new((config, addresses.to_vec())), Routing::InOrder);
    assert_eq!(client.reach(To::Any), Ok(addresses[0].clone()));
    server.join().unwrap();
}

/// The words of the Rust files below a folder that end in `Request`, each with its file.
fn requests(folder: &Path) -> BTreeSet<(String, PathBuf)> {
    let mut found = BTreeSet::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(requests(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(&path).unwrap();
            let words = text.split(|symbol: char| !symbol.is_alphanumeric());
            let words = words.filter(|word| word.ends_with("Request") && *word != "Request");
            found.extend(words.map(|word| (word.to_owned(), path.clone())));
        }
    }
    found
}

#[test]
fn tools_do_not_build_the_requests_of_the_admin_client() {
    let client = std::env::current_dir().unwrap();
    let own = requests(&client.join("admin_client"));
    let mut own: BTreeSet<String> = own.into_iter().map(|(name, _)| name).collect();
    // It is the argument of a call, and no message of Kafka's protocol.
    own.remove(stringify!(RestRequest));
    assert!(own.contains(stringify!(OffsetFetchRequest)) && own.len() > 20);
    // These loads measure Produce and Fetch requests of a fixed shape, which they pipeline.
    let loads = client.with_file_name("bench").join("generator/requests");
    let is_measured = |name: &str, path: &Path| {
        path.starts_with(&loads) && matches!(name, "ProduceRequest" | "FetchRequest")
    };
    for tool in ["bench", "cli", "console", "doctor"] {
        let mut built = requests(&client.with_file_name(tool));
        built.retain(|(name, path)| own.contains(name) && !is_measured(name, path));
        assert!(built.is_empty(), "use a call of AdminClient for {built:?}");
    }
}
