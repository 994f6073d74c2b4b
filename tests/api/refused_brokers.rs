//! A broker that its controller refuses logs the likely cause.

use crate::broker::{Broker, Directory, command, free_port};
use crate::members::until;
use crate::three::Three;
use millstream::wire::{ErrorCode, UnregisterBrokerRequest, UnregisterBrokerResponse};
use std::fs;

#[test]
fn a_broker_logs_why_its_heartbeats_are_refused() {
    let three = Three::start(&["broker.heartbeat.interval.ms=100"]);
    let request = UnregisterBrokerRequest { broker_id: 3 };
    let response: UnregisterBrokerResponse = three.client(1).call(0, &request);
    assert_eq!(response.error_code, ErrorCode::NONE);
    until(
        || three.broker(3).said(),
        |log| {
            log.contains("refuses this broker's heartbeats: STALE_BROKER_EPOCH")
                && log.contains("the broker was unregistered")
        },
    );
}

#[test]
fn a_cloned_log_directory_is_refused_with_its_cause() {
    let (original, clone) = (Directory::new(), Directory::new());
    let port = free_port();
    let _controller = Broker::start(
        &original,
        &[
            "node.id=1",
            "process.roles=broker,controller",
            "controller.listener.names=CONTROLLER",
            &format!("listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{port}"),
        ],
    );
    let identity = fs::read_to_string(original.data().join("meta.properties")).unwrap();
    fs::create_dir_all(clone.data()).unwrap();
    fs::write(
        clone.data().join("meta.properties"),
        identity.replace("node.id=1", "node.id=2"),
    )
    .unwrap();
    let settings = [
        "node.id=2",
        "process.roles=broker",
        "controller.listener.names=CONTROLLER",
        &format!("controller.quorum.bootstrap.servers=127.0.0.1:{port}"),
    ];
    let refused = Broker::spawn(&clone, command(&clone.data(), &settings));
    until(
        || refused.said(),
        |log| log.contains("a log directory was cloned"),
    );
    assert_eq!(refused.ended().code(), Some(1));
}
