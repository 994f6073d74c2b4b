//! The broker's side of the schema registry: conditional appends, the listener, logins, and the topic `_schemas`.

mod faults;

use crate::broker::{Broker, Directory, Topic, command, free_port};
use crate::client::produce_request;
use crate::command_line::{Ran, run_at};
use crate::create_acls::{AUTHORIZER, create, topic_acl};
use crate::http_listener::write_key_store;
use crate::members::{HASTY, JOIN, Member, until};
use crate::records::{batch, batch_in, put, sequenced, values};
use crate::sasl::{PASSWORD, Secured};
use crate::three::Three;
use millstream::batch::{BASE_OFFSET, Codec};
use millstream::metadata::Acl;
use millstream::security::{CLUSTER_NAME, Operation, ResourceType};
use millstream::wire::*;
use millstream_auth::BasicAuth;
use millstream_auth::sasl::ScramMechanism;
use openssl::ssl::{SslConnector, SslFiletype, SslMethod, SslVerifyMode};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;

pub const LISTENER: &str = "millstream.schema.registry.listener=127.0.0.1:0";
const TOPIC: &str = "_schemas";
const LOG_ENDS_ELSEWHERE: ErrorCode = ErrorCode::OFFSET_OUT_OF_RANGE;

/// A client of one broker's registry.
#[derive(Clone)]
pub struct Registry {
    port: u16,
    headers: String,
}

impl Registry {
    pub fn of(broker: &Broker) -> Registry {
        let said = broker.said();
        let line = said
            .split("schema registry at http")
            .nth(1)
            .expect("it says where");
        let port = line.split(' ').next().unwrap().rsplit(':').next().unwrap();
        Registry {
            port: port.parse().unwrap(),
            headers: String::new(),
        }
    }

    /// The same with these header lines.
    pub fn with(&self, headers: &str) -> Registry {
        Registry {
            port: self.port,
            headers: headers.to_owned(),
        }
    }

    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    fn as_user(&self, user: &str, password: &str) -> Registry {
        let credentials = BasicAuth::new(user, password).header();
        self.with(&format!("Authorization: {credentials}\r\n"))
    }

    fn connect(&self) -> TcpStream {
        TcpStream::connect(("127.0.0.1", self.port)).unwrap()
    }

    fn call_on(
        &self,
        mut stream: impl Read + Write,
        request: &str,
        body: &str,
    ) -> io::Result<(u16, Value)> {
        let (headers, length) = (&self.headers, body.len());
        let request = format!(
            "{request} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n{headers}\
             Content-Length: {length}\r\n\r\n{body}"
        );
        stream.write_all(request.as_bytes())?;
        let mut text = String::new();
        stream.read_to_string(&mut text)?;
        let (head, body) = text
            .split_once("\r\n\r\n")
            .ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok((head[9..12].parse().unwrap(), serde_json::from_str(body)?))
    }

    /// The status and the body of the first response that is not a timeout of a stalled machine.
    pub fn call(&self, request: &str, body: &str) -> (u16, Value) {
        let call = || self.call_on(self.connect(), request, body).unwrap();
        until(call, |(status, _)| *status < 500)
    }

    /// One attempt to register a schema of that name.
    fn try_register(&self, subject: &str, name: &str) -> (u16, Value) {
        let request = format!("POST /subjects/{subject}/versions");
        self.call_on(self.connect(), &request, &schema(name))
            .unwrap()
    }

    /// Registers a schema of that name, and returns its id.
    pub fn register(&self, subject: &str, name: &str) -> i32 {
        let (status, body) =
            self.call(&format!("POST /subjects/{subject}/versions"), &schema(name));
        assert_eq!(status, 200, "{body}");
        body["id"].as_i64().unwrap() as i32
    }

    fn expect_refusal(&self, reason: &str) {
        let has_reason = |(status, body): &(u16, Value)| {
            assert_ne!(*status, 200);
            body["message"].as_str().unwrap().contains(reason)
        };
        until(|| self.try_register("refused", "Refused"), has_reason);
    }
}

/// Schemas of different names are compatible.
fn schema(name: &str) -> String {
    let field = json!({"name": name, "type": "int", "default": 0});
    let schema = json!({"type": "record", "name": "R", "fields": [field]});
    json!({"schema": schema.to_string()}).to_string()
}

fn if_log_ends_at(end: i64, mut batch: Vec<u8>) -> Vec<u8> {
    put(&mut batch, BASE_OFFSET, &(i64::MIN + end).to_be_bytes());
    batch
}

fn end_of(broker: &Broker, topic: &Topic) -> i64 {
    broker.client().fetch(topic, 0, 0).response.high_watermark
}

#[test]
fn conditional_append_needs_the_end_of_the_log() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &["num.shards=2"]);
    let (topic, mut client) = (broker.topic(TOPIC, 1), broker.client());
    assert_eq!(
        client.append(&topic, 0, if_log_ends_at(0, batch(&["a", "b"]))),
        0
    );
    for end in [0, 1, 3] {
        let response = client.produce(&topic, 0, if_log_ends_at(end, batch(&["lost"])));
        assert_eq!(response.error_code, LOG_ENDS_ELSEWHERE);
    }
    assert_eq!(client.append(&topic, 0, batch(&["c"])), 2);

    // The first is still staged when the second is checked.
    let both = [["d"], ["lost"]].map(|values| (0, if_log_ends_at(3, batch(&values))));
    let response: ProduceResponse = client.call(13, &produce_request(-1, &topic, both.into()));
    let errors = response.responses[0]
        .partition_responses
        .iter()
        .map(|it| it.error_code);
    assert_eq!(
        errors.collect::<Vec<_>>(),
        [ErrorCode::NONE, LOG_ENDS_ELSEWHERE]
    );

    let other = broker.topic("other", 1);
    for (acks, topic, records) in [
        (1, &topic, if_log_ends_at(4, batch(&["lost"]))),
        (
            -1,
            &topic,
            if_log_ends_at(4, batch_in(Codec::Gzip, &["lost"])),
        ),
        (-1, &topic, if_log_ends_at(4, sequenced(1, 0, 0, 1))),
        (
            -1,
            &topic,
            if_log_ends_at(4, batch(&["lost"]))[..9].to_vec(),
        ),
        (-1, &other, if_log_ends_at(0, batch(&["lost"]))),
    ] {
        let response: ProduceResponse =
            client.call(13, &produce_request(acks, topic, vec![(0, records)]));
        let error = response.responses[0].partition_responses[0].error_code;
        assert_eq!(error, ErrorCode::INVALID_RECORD);
    }
    assert_eq!(
        values(client.fetch(&topic, 0, 0).records),
        ["a", "b", "c", "d"]
    );
}

#[test]
fn conditional_append_counts_records_that_are_not_committed() {
    let three = Three::start(&["replica.lag.time.max.ms=3600000"]);
    let (topic, mut client) = (three.topic_on(TOPIC, &[1, 2]), three.client(1));
    client.append(&topic, 0, if_log_ends_at(0, batch(&["a"])));
    three.broker(2).pause();
    let request = ProduceRequest {
        timeout_ms: 1,
        ..produce_request(-1, &topic, vec![(0, if_log_ends_at(1, batch(&["b"])))])
    };
    let response: ProduceResponse = client.call(13, &request);
    assert_eq!(response.responses[0].partition_responses[0].base_offset, 1);
    let second = client.produce(&topic, 0, if_log_ends_at(1, batch(&["lost"])));
    assert_eq!(second.error_code, LOG_ENDS_ELSEWHERE);
    three.broker(2).resume();
    assert_eq!(
        client.append(&topic, 0, if_log_ends_at(2, batch(&["c"]))),
        2
    );
}

#[test]
fn registry_creates_its_topic_and_survives_a_crash() {
    let directory = Directory::new();
    let settings = [
        LISTENER,
        "millstream.metrics.listener=",
        "millstream.schema.registry.compatibility.level=FULL",
        "num.partitions=3",
        // The broker reaches its own partitions without a connection.
        "advertised.listeners=PLAINTEXT://127.0.0.1:1",
    ];
    let broker = Broker::start(&directory, &settings);
    let registry = Registry::of(&broker);
    assert_eq!(registry.call("GET /subjects", ""), (200, json!([])));
    assert_eq!(
        registry.call("GET /config", "").1["compatibilityLevel"],
        "FULL"
    );
    assert_eq!(
        [registry.register("s", "a"), registry.register("s", "b")],
        [1, 2]
    );
    let from_page = registry.with("Origin: http://localhost\r\n");
    assert_eq!(from_page.call("DELETE /subjects/s", "").0, 403);
    let (mut rebound, mut response) = (registry.connect(), String::new());
    (rebound.write_all(b"GET /subjects HTTP/1.1\r\nHost: rebound.example\r\n\r\n")).unwrap();
    rebound.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 403"), "{response}");
    broker.kill();

    let broker = Broker::start(&directory, &[LISTENER]);
    let registry = Registry::of(&broker);
    assert_eq!(
        registry.call("GET /subjects/s/versions", ""),
        (200, json!([1, 2]))
    );
    assert_eq!(registry.register("s", "c"), 3);
    let configs = run_at(&broker, &["configs", "describe", "topic", TOPIC], b"").ok();
    assert!(
        configs.contains("compact") && configs.contains("flush.messages"),
        "{configs}"
    );
}

#[test]
fn port_in_use_stops_the_start() {
    let (directory, taken) = (Directory::new(), TcpListener::bind("127.0.0.1:0").unwrap());
    let listener = format!(
        "millstream.schema.registry.listener={}",
        taken.local_addr().unwrap()
    );
    for more in [&[][..], &["--check"]] {
        let output = command(&directory.data(), &[&listener]).args(more).output();
        let said = Ran::of(output.unwrap()).failed(1);
        assert!(said.contains("cannot open the schema registry"), "{said}");
    }
}

#[test]
fn topic_that_would_lose_schemas_is_not_written_to() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[LISTENER]);
    let registry = Registry::of(&broker);
    let topic = broker.topic_with(TOPIC, 2, &[("cleanup.policy", "compact")]);
    registry.register("s", "a");
    let keyed = run_at(
        &broker,
        &["produce", TOPIC, "-p", "1", "-K", ":"],
        b"key:value",
    );
    keyed.ok();
    registry.expect_refusal("partition 1 of _schemas has records");
    assert_eq!(end_of(&broker, &topic), 1);
    let among_others = run_at(&broker, &["topics", "delete", TOPIC, "other"], b"").failed(1);
    assert!(
        among_others.contains("the schemas of the registry"),
        "{among_others}"
    );

    let request = DeleteTopicsRequest {
        topic_names: vec![TOPIC.into()],
        ..Default::default()
    };
    let _: DeleteTopicsResponse = broker.client().call(5, &request);
    let topic = broker.topic_with(TOPIC, 1, &[("cleanup.policy", "compact,delete")]);
    registry.expect_refusal("would delete schemas");
    assert_eq!(end_of(&broker, &topic), 0);
    run_at(
        &broker,
        &[
            "configs",
            "alter",
            "topic",
            TOPIC,
            "--set",
            "retention.ms=-1",
        ],
        b"",
    )
    .ok();
    until(
        || registry.try_register("s", "a"),
        |(status, _)| *status == 200,
    );
}

#[test]
fn every_broker_registers_and_no_id_is_given_twice() {
    let mut three = Three::start(&[LISTENER]);
    let registries = [1, 2, 3].map(|id| Registry::of(three.broker(id)));
    assert_eq!(registries[1].register("first", "first"), 1);
    let topic = three.run("topics describe _schemas --json", "").ok();
    let topic: Value = serde_json::from_str(&topic).unwrap();
    assert!(
        topic["topics"][0]["partitions"][0]["replicas"][2].is_number(),
        "{topic}"
    );
    for registry in &registries {
        until(
            || registry.call("GET /schemas/ids/1", "").0,
            |status| *status == 200,
        );
    }
    let register_at_once = |round: &str, writers: &[Registry]| {
        let register = |(writer, registry): (usize, &Registry)| {
            let ids = (0..5).map(|index| {
                let name = format!("{round}{writer}_{index}");
                let id = registry.register(&name, &name);
                let (status, found) = writers[(writer + 1) % writers.len()]
                    .call(&format!("GET /schemas/ids/{id}"), "");
                assert!(
                    status == 200 && found["schema"].as_str().unwrap().contains(&name),
                    "{found}"
                );
                id
            });
            ids.collect::<Vec<i32>>()
        };
        thread::scope(|scope| {
            let threads: Vec<_> = (writers.iter().enumerate())
                .map(|writer| scope.spawn(move || register(writer)))
                .collect();
            let ids = threads.into_iter().flat_map(|it| it.join().unwrap());
            ids.collect::<BTreeSet<i32>>()
        })
    };
    assert_eq!(register_at_once("a", &registries), (2..=16).collect());

    let topic = Topic {
        name: TOPIC.into(),
        id: Default::default(),
    };
    three.move_to(&topic, &[3, 2]);
    three.take(3).kill();
    assert_eq!(register_at_once("b", &registries[..2]), (17..=26).collect());
}

#[test]
fn deposed_leader_does_not_answer_from_its_old_log() {
    let three = Three::start(&[LISTENER]);
    let registries = [1, 2, 3].map(|id| Registry::of(three.broker(id)));
    registries[0].register("s", "First");
    let topic = Topic {
        name: TOPIC.into(),
        id: Default::default(),
    };
    three.move_to(&topic, &[3]);
    three.move_to(&topic, &[3, 2, 1]);
    three.broker(3).pause();
    three.move_to(&topic, &[2, 1]);
    let request = format!("GET /schemas/ids/{}", registries[0].register("t", "Second"));
    let connections = [(); 4].map(|()| registries[2].connect());
    for mut connection in &connections {
        let head = format!("{request} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        connection.write_all(head.as_bytes()).unwrap();
    }
    three.broker(3).resume();
    for mut connection in connections {
        let mut response = String::new();
        connection.read_to_string(&mut response).unwrap();
        assert!(!response.starts_with("HTTP/1.1 404"), "{response}");
    }
    assert_eq!(registries[2].call(&request, "").0, 200);
}

#[test]
fn nothing_is_written_while_another_registry_has_members() {
    let three = Three::start(&[
        LISTENER,
        AUTHORIZER[0],
        AUTHORIZER[1],
        HASTY[0],
        "offsets.topic.num.partitions=1",
    ]);
    three.topic_on("__consumer_offsets", &[2]);
    let registries = [1, 2].map(|id| Registry::of(three.broker(id)));
    registries[0].register("s", "a");
    // The brokers, which are anonymous too, may describe neither the cluster nor the group.
    let acl = |resource_type: ResourceType, name, operation, permission| AclCreation {
        resource_type: resource_type.code(),
        ..topic_acl(name, operation, permission)
    };
    let acls = [
        acl(ResourceType::Group, "other", Operation::Read, Acl::ALLOW),
        acl(ResourceType::Group, "other", Operation::Describe, Acl::DENY),
        acl(
            ResourceType::Cluster,
            CLUSTER_NAME,
            Operation::ClusterAction,
            Acl::ALLOW,
        ),
    ];
    let mut member = Member::of(three.broker(2), "other");
    let join = JoinGroupRequest {
        protocol_type: "sr".into(),
        session_timeout_ms: 600_000,
        group_instance_id: Some("instance".into()),
        ..member.join_request()
    };
    let joined = until(
        || member.client.call(JOIN, &join),
        |it: &JoinGroupResponse| it.error_code.is_none(),
    );
    member.id = joined.member_id.to_string();
    member.generation = joined.generation_id;
    member.instance = Some("instance");
    let sync = SyncGroupRequest {
        protocol_type: Some("sr".into()),
        ..member.sync_request(&[])
    };
    let synced: SyncGroupResponse = member.client.call(5, &sync);
    assert_eq!(synced.error_code, ErrorCode::NONE);
    assert!(
        create(&mut three.client(1), 3, &acls)
            .iter()
            .all(|code| code.is_none())
    );
    let mut client = three.client(2);
    until(
        || client.call(4, &ListGroupsRequest::default()),
        |it: &ListGroupsResponse| it.groups.is_empty(),
    );

    for registry in &registries {
        registry.expect_refusal("the group \"other\" has members");
        assert_eq!(registry.call("GET /subjects", ""), (200, json!(["s"])));
    }
    assert_eq!(member.leave(), ErrorCode::NONE);
    assert_eq!(registries[0].register("s", "b"), 2);
}

#[test]
fn users_log_in_and_have_the_rights_of_their_topics() {
    let secured = Secured::start(&[
        LISTENER,
        AUTHORIZER[0],
        "super.users=User:ANONYMOUS;User:alice",
    ]);
    let (registry, mut admin) = (Registry::of(&secured.broker), secured.broker.client());
    for stranger in [
        registry.clone(),
        registry.as_user("alice", "wrong"),
        registry.as_user("ANONYMOUS", ""),
        registry.with("Authorization: Basic !\r\n"),
    ] {
        assert_eq!(
            stranger.call("GET /subjects", ""),
            (401, json!({"error_code": 401, "message": "Unauthorized"}))
        );
    }
    secured.expect_log("failed authentication from 127.0.0.1: schema registry");
    registry
        .as_user("alice", PASSWORD)
        .register("secret-value", "a");

    admin.set_scram_password("dave", ScramMechanism::Sha512, "first:password");
    let dave = registry.as_user("dave", "first:password");
    until(
        || dave.try_register("orders-value", "b").0,
        |status| *status == 403,
    );
    secured.expect_log("\"User:dave\" from 127.0.0.1 was denied POST");
    let acl = AclCreation {
        principal: "User:dave".into(),
        ..topic_acl("orders", Operation::Write, Acl::ALLOW)
    };
    assert_eq!(create(&mut admin, 3, &[acl]), [ErrorCode::NONE]);
    until(
        || dave.try_register("orders-value", "b").0,
        |status| *status == 200,
    );
    assert_eq!(
        dave.call("GET /subjects", ""),
        (200, json!(["orders-value"]))
    );
    assert_eq!(
        registry
            .as_user("dave", "wrong")
            .call("GET /subjects", "")
            .0,
        401
    );

    // The cache does not outlast the password.
    admin.set_scram_password("dave", ScramMechanism::Sha512, "second");
    let changed = registry.as_user("dave", "second");
    assert_eq!(dave.call("GET /subjects", "").0, 401);
    assert_eq!(changed.call("GET /subjects", "").0, 200);
}

#[test]
fn client_certificate_is_required_and_names_the_user() {
    let directory = Directory::new();
    let store = directory.path().join("broker.pem");
    let key_store = write_key_store(&directory);
    let certificate = openssl::x509::X509::from_pem(&std::fs::read(&store).unwrap()).unwrap();
    let trusted = directory.path().join("trusted.pem");
    std::fs::write(&trusted, certificate.to_pem().unwrap()).unwrap();
    let settings = [
        LISTENER,
        &format!(
            "listeners=PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:{}",
            free_port()
        ),
        &key_store,
        &format!("ssl.truststore.location={}", trusted.display()),
        "ssl.client.auth=required",
        "ssl.principal.mapping.rules=RULE:^CN=(.*)$/mapped-$1/",
        AUTHORIZER[0],
        "super.users=User:mapped-broker",
    ];
    let broker = Broker::start(&directory, &settings);
    let registry = Registry::of(&broker);
    let register = |has_certificate| {
        let mut tls = SslConnector::builder(SslMethod::tls_client()).unwrap();
        tls.set_verify(SslVerifyMode::NONE);
        if has_certificate {
            tls.set_certificate(&certificate).unwrap();
            tls.set_private_key_file(&store, SslFiletype::PEM).unwrap();
        }
        let stream = tls.build().connect("localhost", registry.connect()).ok()?;
        let response = registry.call_on(stream, "POST /subjects/s/versions", &schema("a"));
        response.ok().map(|(status, _)| status)
    };
    until(|| register(true), |status| *status == Some(200));
    assert_eq!(register(false), None);
    assert!(
        registry
            .call_on(registry.connect(), "GET /subjects", "")
            .is_err()
    );
}
