//! Brokers whose principal has only ClusterAction and Create on the cluster.

use crate::broker::{Broker, Directory, command, free_port};
use crate::client::Client;
use crate::create_acls::{AUTHORIZER, create, topic_acl};
use crate::members::until;
use crate::metrics::ask;
use crate::three::Three;
use millstream::metadata::Acl;
use millstream::security::{CLUSTER_NAME, Operation, ResourceType};
use millstream::wire::*;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

/// Takes every right on the cluster from the anonymous user but these, and every right on topic `t`.
fn restrict(client: &mut Client, operations: &[Operation]) {
    let on_cluster = operations.iter().map(|operation| AclCreation {
        resource_type: ResourceType::Cluster.code(),
        ..topic_acl(CLUSTER_NAME, *operation, Acl::ALLOW)
    });
    let of_another_user = AclCreation {
        principal: "User:other".into(),
        ..topic_acl("t", Operation::Read, Acl::ALLOW)
    };
    let acls: Vec<_> = on_cluster.chain([of_another_user]).collect();
    assert!(create(client, 3, &acls).iter().all(|code| code.is_none()));
}

fn list_offsets(broker: &Broker, client_id: &str) -> ErrorCode {
    let request = ListOffsetsRequest {
        replica_id: 2,
        topics: vec![ListOffsetsTopic {
            name: "t".into(),
            partitions: vec![ListOffsetsPartition {
                timestamp: -2,
                ..Default::default()
            }],
        }],
        ..Default::default()
    };
    let response: ListOffsetsResponse = broker.client_named(client_id).call(6, &request);
    response.topics[0].partitions[0].error_code
}

#[test]
fn broker_with_the_documented_rights_starts_and_reports_lag() {
    let mut three = Three::start(&[
        AUTHORIZER[0],
        AUTHORIZER[1],
        "offsets.topic.num.partitions=1",
    ]);
    three.topic_on("__consumer_offsets", &[2]);
    let topic = three.topic_on("t", &[1]);
    three.run("produce t", "a\nb\nc\n").ok();
    three
        .run("groups reset g --topic t --to-offset 1 --execute", "")
        .ok();
    restrict(
        &mut three.client(1),
        &[Operation::ClusterAction, Operation::Create],
    );
    let denied = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
    until(
        || list_offsets(three.broker(1), "tests"),
        |code| *code == denied,
    );
    assert_eq!(
        three.client(1).fetch(&topic, 0, 0).response.error_code,
        denied
    );

    three.take(2).stop();
    three.start_broker(2);
    let has = |page: &str, name| page.lines().any(|line| line.starts_with(name));
    until(
        || {
            ask(
                three.broker(2).metrics_port(),
                b"GET /metrics HTTP/1.1\r\n\r\n",
            )
        },
        |page| {
            has(page, "kafka_consumergroup_lag_sum{")
                && has(page, "kafka_consumergroup_lag_seconds{")
        },
    );
    // A follower asks this when its offset is out of range.
    assert_eq!(list_offsets(three.broker(1), "millstream"), ErrorCode::NONE);
}

#[test]
fn client_id_of_a_broker_gives_no_right() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &AUTHORIZER);
    let topic = broker.topic("t", 1);
    restrict(&mut broker.client(), &[Operation::Create]);
    let denied = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
    for client_id in ["millstream", "millstream-lag"] {
        until(|| list_offsets(&broker, client_id), |code| *code == denied);
        until(
            || {
                broker
                    .client_named(client_id)
                    .fetch(&topic, 0, 0)
                    .response
                    .error_code
            },
            |code| *code == denied,
        );
    }
}

/// Forwards to a controller under another client id, so that it demands Alter for DescribeCluster as Apache Kafka's do.
fn strict_proxy(controller_port: u16) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let forward = |mut from: TcpStream, mut to: TcpStream| -> std::io::Result<()> {
        loop {
            let mut size = [0; 4];
            from.read_exact(&mut size)?;
            let mut frame = vec![0; u32::from_be_bytes(size) as usize];
            from.read_exact(&mut frame)?;
            // The client id follows the key, the version, the correlation id and its length.
            frame[10] = b'x';
            to.write_all(&[&size[..], &frame].concat())?;
        }
    };
    std::thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let Ok(mut controller) = TcpStream::connect(("127.0.0.1", controller_port)) else {
                continue;
            };
            let (from, to) = (client.try_clone().unwrap(), controller.try_clone().unwrap());
            std::thread::spawn(move || forward(from, to));
            std::thread::spawn(move || std::io::copy(&mut controller, &mut client));
        }
    });
    port
}

#[test]
fn formatted_broker_needs_no_alter_from_a_controller_that_demands_it() {
    let (directory, port) = (Directory::new(), free_port());
    let listeners = format!("listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{port}");
    let own = [
        &listeners,
        "process.roles=broker,controller",
        "controller.listener.names=CONTROLLER",
    ];
    let controller = Broker::start(&directory, &[&AUTHORIZER[..], &own].concat());
    restrict(
        &mut controller.client(),
        &[Operation::ClusterAction, Operation::Create],
    );
    let cluster: DescribeClusterResponse = controller
        .client()
        .call(1, &DescribeClusterRequest::default());

    let servers = format!(
        "controller.quorum.bootstrap.servers=127.0.0.1:{}",
        strict_proxy(port)
    );
    let own = [
        &servers,
        "node.id=2",
        "process.roles=broker",
        "controller.listener.names=CONTROLLER",
    ];
    let settings = [&AUTHORIZER[..], &own].concat();
    let start = |cluster_id: Option<&str>, expected: &str| {
        let directory = Directory::new();
        if let Some(cluster_id) = cluster_id {
            std::fs::create_dir(directory.data()).unwrap();
            let meta = format!("version=1\nnode.id=2\ncluster.id={cluster_id}\n");
            std::fs::write(directory.data().join("meta.properties"), meta).unwrap();
        }
        let broker = Broker::spawn(&directory, command(&directory.data(), &settings));
        until(|| broker.said(), |said| said.contains(expected));
    };
    start(None, "format the log directories with kafka-storage.sh");
    start(
        Some("YW5vdGhlci1jbHVzdGVyMQ"),
        "it belongs to another cluster",
    );
    start(Some(&cluster.cluster_id), "the broker is ready");
}
