//! CreateAcls, and the life of the ACLs that it creates. Clients are anonymous, and may use every resource without ACLs.
//! `tests/acls` covers users who log in, and compares every API with Apache Kafka.

use crate::broker::{self, Broker, Directory};
use crate::client::{Client, versions};
use crate::members::until;
use crate::records::batch;
use crate::three::{Three, partition};
use millstream::metadata::Acl;
use millstream::security::{AclFilter, CLUSTER_NAME, Operation, ResourceType};
use millstream::wire::{
    AclCreation, ApiKey, CreateAclsRequest, CreateAclsResponse, DeleteAclsFilter,
    DeleteAclsRequest, DeleteAclsResponse, DescribeAclsRequest, DescribeAclsResponse, ErrorCode,
};

pub const AUTHORIZER: [&str; 3] = [
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found=true",
    "num.shards=2",
];

pub fn topic_acl(name: &str, operation: Operation, permission_type: i8) -> AclCreation<'static> {
    AclCreation {
        resource_type: ResourceType::Topic.code(),
        resource_name: name.to_owned().into(),
        resource_pattern_type: Acl::LITERAL,
        principal: "User:ANONYMOUS".into(),
        host: Acl::WILDCARD.into(),
        operation: operation.code(),
        permission_type,
    }
}

pub fn create(client: &mut Client, version: i16, acls: &[AclCreation<'static>]) -> Vec<ErrorCode> {
    let creations = acls.to_vec();
    let response: CreateAclsResponse = client.call(version, &CreateAclsRequest { creations });
    let results = response.results.iter();
    results.map(|result| result.error_code).collect()
}

/// The resource name of each ACL that affects `name`, or of every ACL.
fn describe(
    client: &mut Client,
    version: i16,
    name: Option<&str>,
) -> Result<Vec<String>, ErrorCode> {
    let request = DescribeAclsRequest {
        resource_type_filter: AclFilter::ANY,
        resource_name_filter: name.map(Into::into),
        pattern_type_filter: AclFilter::MATCH,
        principal_filter: None,
        host_filter: None,
        operation: AclFilter::ANY,
        permission_type: AclFilter::ANY,
    };
    let response: DescribeAclsResponse = client.call(version, &request);
    if response.error_code != ErrorCode::NONE {
        return Err(response.error_code);
    }
    let resources = response.resources.iter();
    let names = resources
        .flat_map(|resource| vec![resource.resource_name.to_string(); resource.acls.len()]);
    Ok(names.collect())
}

/// Deletes the ACLs with that resource name and permission, and returns their number.
fn delete(
    client: &mut Client,
    version: i16,
    name: &str,
    permission_type: i8,
) -> Result<usize, ErrorCode> {
    let filters = vec![DeleteAclsFilter {
        resource_type_filter: AclFilter::ANY,
        resource_name_filter: Some(name.into()),
        pattern_type_filter: AclFilter::ANY,
        principal_filter: None,
        host_filter: None,
        operation: AclFilter::ANY,
        permission_type,
    }];
    let response: DeleteAclsResponse = client.call(version, &DeleteAclsRequest { filters });
    let result = &response.filter_results[0];
    match result.error_code {
        ErrorCode::NONE => Ok(result.matching_acls.len()),
        error => Err(error),
    }
}

#[test]
fn acls_are_created_described_and_deleted_in_every_version() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &AUTHORIZER);
    let client = &mut broker.client();
    let literal = topic_acl("orders", Operation::Read, Acl::ALLOW);
    let prefixed = AclCreation {
        resource_pattern_type: Acl::PREFIXED,
        ..topic_acl("ord", Operation::Write, Acl::ALLOW)
    };
    let nameless = topic_acl("", Operation::Read, Acl::ALLOW);
    let acls = [literal.clone(), nameless, prefixed, literal];
    let (none, invalid) = (ErrorCode::NONE, ErrorCode::INVALID_REQUEST);
    for version in versions(ApiKey::CREATE_ACLS) {
        for _ in 0..2 {
            assert_eq!(create(client, version, &acls), [none, invalid, none, none]);
        }
        assert_eq!(describe(client, version, None).unwrap(), ["ord", "orders"]);
        assert_eq!(describe(client, version, Some("order")).unwrap(), ["ord"]);
        assert_eq!(delete(client, version, "orders", Acl::DENY), Ok(0));
        assert_eq!(delete(client, version, "orders", Acl::ALLOW), Ok(1));
        assert_eq!(describe(client, version, None).unwrap(), ["ord"]);
        assert_eq!(delete(client, version, "ord", AclFilter::ANY), Ok(1));
    }
}

#[test]
fn managing_acls_needs_rights_on_the_cluster() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &AUTHORIZER);
    let client = &mut broker.client();
    let only_describe = [AclCreation {
        resource_type: ResourceType::Cluster.code(),
        ..topic_acl(CLUSTER_NAME, Operation::Describe, Acl::ALLOW)
    }];
    assert_eq!(create(client, 3, &only_describe), [ErrorCode::NONE]);
    let denied = ErrorCode::CLUSTER_AUTHORIZATION_FAILED;
    let another = [topic_acl("orders", Operation::All, Acl::ALLOW)];
    assert_eq!(create(client, 3, &another), [denied]);
    assert_eq!(delete(client, 3, CLUSTER_NAME, Acl::ALLOW), Err(denied));
    assert_eq!(describe(client, 3, None).unwrap(), [CLUSTER_NAME]);
}

#[test]
fn a_change_applies_to_the_next_produce_and_fetch_of_open_connections() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &AUTHORIZER);
    let topic = broker.topic("orders", 1);
    let (mut admin, mut clients) = (broker.client(), [broker.client(), broker.client()]);
    let mut expect = |produce, fetch| {
        for client in &mut clients {
            assert_eq!(client.produce(&topic, 0, batch(&["a"])).error_code, produce);
            let fetched = client.fetch(&topic, 0, 0);
            assert_eq!(fetched.response.error_code, fetch);
            assert_eq!(fetched.records.is_empty(), fetch != ErrorCode::NONE);
        }
    };
    let (allowed, denied) = (ErrorCode::NONE, ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    expect(allowed, allowed);
    for (operation, permission, produce, fetch) in [
        (Operation::Read, Acl::ALLOW, denied, allowed),
        (Operation::Read, Acl::DENY, denied, denied),
        (Operation::All, Acl::ALLOW, allowed, denied),
    ] {
        let acls = [topic_acl("orders", operation, permission)];
        assert_eq!(create(&mut admin, 3, &acls), [ErrorCode::NONE]);
        expect(produce, fetch);
    }
    assert_eq!(delete(&mut admin, 3, "orders", Acl::DENY), Ok(1));
    expect(allowed, allowed);
}

#[test]
fn a_new_replica_enforces_acls_as_follower_and_as_leader() {
    let three = Three::start(&AUTHORIZER);
    let topic = three.topic_on("closed", &[1]);
    three.client(1).append(&topic, 0, batch(&["secret"]));
    let acls = [
        topic_acl("closed", Operation::All, Acl::ALLOW),
        topic_acl("closed", Operation::Read, Acl::DENY),
        topic_acl("closed", Operation::Write, Acl::DENY),
    ];
    assert_eq!(create(&mut three.client(1), 3, &acls), [ErrorCode::NONE; 3]);
    let denied = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
    for replicas in [&[1, 2][..], &[2]] {
        three.move_to(&topic, replicas);
        let client = &mut three.client(2);
        // The connection's shard has the ACLs once it has the later reassignment.
        until(
            || partition(client, &topic),
            |state| {
                state
                    .as_ref()
                    .is_some_and(|state| state.replica_nodes == replicas)
            },
        );
        let fetched = client.fetch(&topic, 0, 0);
        assert_eq!(fetched.response.error_code, denied, "{replicas:?}");
        assert!(fetched.records.is_empty());
        assert_eq!(client.produce(&topic, 0, batch(&["a"])).error_code, denied);
    }
}

#[test]
fn acls_survive_in_snapshots() {
    let directory = Directory::new();
    let snapshots = [
        "metadata.log.max.record.bytes.between.snapshots=4000",
        "metadata.max.retention.bytes=10000",
    ];
    let settings = [&AUTHORIZER[..], &snapshots].concat();
    let mut broker = Broker::start(&directory, &settings);
    let topics = [broker.topic("closed", 1), broker.topic("reopened", 1)];
    let client = &mut broker.client();
    let denials = ["closed", "reopened"].map(|name| topic_acl(name, Operation::All, Acl::DENY));
    assert_eq!(create(client, 3, &denials), [ErrorCode::NONE; 2]);
    assert_eq!(delete(client, 3, "reopened", Acl::DENY), Ok(1));
    let first_segment = directory
        .data()
        .join("__cluster_metadata-0/00000000000000000000.log");
    assert!(first_segment.exists());
    let filler = "x".repeat(4000);
    for round in 0.. {
        let client = &mut broker.client();
        create(client, 3, &[topic_acl(&filler, Operation::All, Acl::DENY)]);
        assert_eq!(delete(client, 3, &filler, Acl::DENY), Ok(1));
        let is_replaced = !first_segment.exists();
        broker.stop();
        broker = Broker::start(&directory, &settings);
        if is_replaced {
            break;
        }
        assert!(round < 50, "no snapshot has replaced the log");
    }
    let client = &mut broker.client();
    assert_eq!(describe(client, 3, None).unwrap(), ["closed"]);
    assert_eq!(
        topics.map(|topic| client.fetch(&topic, 0, 0).response.error_code),
        [ErrorCode::TOPIC_AUTHORIZATION_FAILED, ErrorCode::NONE]
    );
}

#[test]
fn each_entry_is_refused_while_security_is_off() {
    let mut client = broker::shared().client();
    for version in versions(ApiKey::CREATE_ACLS) {
        for count in [0, 2] {
            let creations = vec![AclCreation::default(); count];
            let request = CreateAclsRequest { creations };
            let response: CreateAclsResponse = client.call(version, &request);
            assert_eq!(response.results.len(), count);
            let codes = response.results.iter().map(|it| it.error_code);
            assert!(
                codes.eq([ErrorCode::SECURITY_DISABLED]
                    .into_iter()
                    .cycle()
                    .take(count))
            );
        }
    }
}

#[test]
fn startup_warns_while_a_plaintext_listener_denies_everything() {
    let directory = Directory::new();
    let warns = |settings: &[&str]| {
        let broker = Broker::start(&directory, settings);
        let said = broker.said();
        broker.stop();
        said.contains("denied until an ACL allows User:ANONYMOUS")
    };
    assert!(warns(&AUTHORIZER[..1]));
    assert!(!warns(&AUTHORIZER));
    assert!(!warns(&[AUTHORIZER[0], "super.users=User:ANONYMOUS"]));
    for permission in [Acl::DENY, Acl::ALLOW] {
        let broker = Broker::start(&directory, &AUTHORIZER);
        let acl = topic_acl("orders", Operation::Read, permission);
        assert_eq!(create(&mut broker.client(), 3, &[acl]), [ErrorCode::NONE]);
        broker.stop();
        assert_eq!(warns(&AUTHORIZER[..1]), permission == Acl::DENY);
    }
}
