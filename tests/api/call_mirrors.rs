//! CallMirrors: malformed and oversized calls, and rights. `mirrors` has its uses.

use crate::broker::{Broker, Directory};
use crate::client::Client;
use crate::create_acls::{AUTHORIZER, create, topic_acl};
use crate::members::until;
use crate::tiers_command::run;
use millstream::metadata::Acl;
use millstream::security::{Operation, ResourceType};
use millstream::wire::{AclCreation, ErrorCode};
use millstream_formats::internal::{CallMirrorsRequest, CallMirrorsResponse};

const STATUS: &str = r#""status""#;
const VERIFY: &str = r#"{"start": {"verify": {"name": "site", "topic": null}}}"#;

fn call(client: &mut Client, document: &str) -> ErrorCode {
    let request = CallMirrorsRequest {
        document: document.as_bytes().to_vec().into(),
    };
    let response: CallMirrorsResponse = client.call(0, &request);
    response.error_code
}

#[test]
fn call_is_refused_if_it_is_malformed_or_too_large() {
    let client = &mut crate::broker::shared().client();
    let (nested, padded) = ("[".repeat(100_000), " ".repeat(1 << 20) + STATUS);
    for document in ["", "{}", r#""promote""#, &nested, &padded] {
        assert_eq!(call(client, document), ErrorCode::INVALID_REQUEST);
    }
    assert_eq!(call(client, STATUS), ErrorCode::NONE);
}

#[test]
fn status_needs_describe_configs_and_all_else_alter_configs_on_the_cluster() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &AUTHORIZER);
    broker.topic("t", 1);
    let client = &mut broker.client();
    let mut allow = |operation| {
        let acl = AclCreation {
            resource_type: ResourceType::Cluster.code(),
            ..topic_acl("kafka-cluster", operation, Acl::ALLOW)
        };
        assert_eq!(create(client, 3, &[acl]), [ErrorCode::NONE]);
    };
    let denied = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
    let expect =
        |document, error| until(|| call(&mut broker.client(), document), |it| *it == error);
    allow(Operation::Alter);
    expect(STATUS, denied);
    allow(Operation::DescribeConfigs);
    expect(STATUS, ErrorCode::NONE);
    assert_eq!(call(&mut broker.client(), VERIFY), denied);
    for line in [
        "configs alter topic t --set millstream.mirror=site",
        "topics create u -c millstream.mirror=site",
    ] {
        let refused = run(&broker, line).err;
        assert!(refused.contains("AlterConfigs on the cluster"), "{refused}");
    }
    allow(Operation::AlterConfigs);
    expect(VERIFY, ErrorCode::NONE);
}
