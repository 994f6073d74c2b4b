//! DescribeDiagnostics: its sections, the causes of rebalances, and ACLs. `tests/doctor` covers what real clients cause.

use crate::broker::{self, Broker, Directory};
use crate::client::Client;
use crate::consumers::Consumer;
use crate::members::{HASTY, LEAVE, Member, subscription, until};
use crate::records::{batch, large};
use millstream::metadata::Acl;
use millstream::security::{CLUSTER_NAME, Operation, ResourceType};
use millstream::wire::{
    AclCreation, CreateAclsRequest, CreateAclsResponse, DescribeDiagnosticsRequest,
    DescribeDiagnosticsResponse, ErrorCode, LeaveGroupMember, LeaveGroupRequest,
    LeaveGroupResponse,
};
use millstream_client::diagnostics::{Diagnostics, RebalanceCause as Cause, Sections};

const ALL: Sections = Sections(-1);

fn describe(
    client: &mut Client,
    sections: Sections,
    group: Option<&str>,
) -> Result<Diagnostics, ErrorCode> {
    let request = DescribeDiagnosticsRequest {
        sections: sections.0,
        group_id: group.map(Into::into),
    };
    let response: DescribeDiagnosticsResponse = client.call(0, &request);
    if response.error_code != ErrorCode::NONE {
        assert!(response.document.is_empty());
        return Err(response.error_code);
    }
    Ok(serde_json::from_slice(&response.document).unwrap())
}

fn causes(broker: &Broker, group: &str) -> Vec<Cause> {
    let document = describe(&mut broker.client(), Sections::REBALANCES, Some(group)).unwrap();
    let rebalances = document.rebalances.iter();
    rebalances.map(|rebalance| rebalance.cause).collect()
}

/// Denies the anonymous user the right to describe that resource.
pub fn deny_describe(client: &mut Client, resource_type: ResourceType, name: &'static str) {
    let creations = vec![AclCreation {
        resource_type: resource_type.code(),
        resource_name: name.into(),
        resource_pattern_type: Acl::LITERAL,
        principal: "User:ANONYMOUS".into(),
        host: Acl::WILDCARD.into(),
        operation: Operation::Describe.code(),
        permission_type: Acl::DENY,
    }];
    let _: CreateAclsResponse = client.call(3, &CreateAclsRequest { creations });
}

#[test]
fn sections_add_up_the_shards() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &["num.shards=3"]);
    let topic = broker.topic_with("counted", 6, &[("max.message.bytes", "1000")]);
    let mut client = broker.client_named("counter");
    for partition in 0..6 {
        client.append(&topic, partition, batch(&["a", "b"]));
        let rejected = client.produce(&topic, partition, large(2000));
        assert_eq!(rejected.error_code, ErrorCode::MESSAGE_TOO_LARGE);
        client.fetch(&topic, partition, 0);
    }
    let bytes = 6 * batch(&["a", "b"]).len() as u64;
    let all = describe(&mut client, ALL, None).unwrap();
    let (total, of_topic) = (all.traffic, &all.topics[0]);
    assert_eq!(
        (total.records_in, total.bytes_in, total.bytes_out),
        (12, bytes, bytes)
    );
    assert_eq!((of_topic.records_in, of_topic.bytes_out), (12, bytes));
    assert_eq!(
        (all.shards.len(), all.partitions.len(), all.topics.len()),
        (3, 6, 1)
    );
    let produce = all.apis.iter().find(|api| api.api == "Produce").unwrap();
    assert_eq!((produce.latency.count(), produce.errors), (12, 6));
    let append = all.stages.iter().find(|stage| stage.stage == "append");
    assert_eq!(append.unwrap().latency.count(), 6);
    let [oversized] = &all.oversized[..] else {
        panic!("{:?}", all.oversized)
    };
    assert_eq!(
        (&*oversized.limit, oversized.limit_bytes, oversized.count),
        ("max.message.bytes", 1000, 6)
    );
    assert!(
        all.clients
            .iter()
            .any(|client| client.client_id == "counter" && client.is_active)
    );
    assert!(all.memory_bytes > Some(0) && all.log_dirs[0].total_bytes > Some(0));

    let least = describe(&mut client, Sections::NONE, None).unwrap();
    let expected = Diagnostics {
        version: all.version,
        node: all.node,
        cluster_id: all.cluster_id,
        now_ms: least.now_ms,
        monotonic_us: least.monotonic_us,
        memory_bytes: all.memory_bytes,
        traffic: all.traffic,
        shards: least.shards.clone(),
        ..Diagnostics::default()
    };
    assert_eq!(least, expected);
}

#[test]
fn classic_rebalances_have_their_causes() {
    let (broker, group) = (broker::of_groups(), "diagnosed-classic");
    let mut member = Member::of(broker, group);
    member.settle(b"");
    member.settle(b"");
    member.metadata = subscription(&["other"]);
    member.settle(b"");
    let request = LeaveGroupRequest {
        group_id: group.into(),
        members: vec![LeaveGroupMember {
            member_id: std::mem::take(&mut member.id).into(),
            reason: Some("consumer poll timeout has expired.".into()),
            ..Default::default()
        }],
        ..Default::default()
    };
    let _: LeaveGroupResponse = member.client.call(LEAVE, &request);
    member.settle(b"");
    assert_eq!(member.leave(), ErrorCode::NONE);
    let mut silent = Member::of_instance(broker, group, "silent");
    silent.session_timeout_ms = 50;
    silent.join();
    let expected = [
        Cause::Join,
        Cause::Rejoin,
        Cause::SubscriptionChange,
        Cause::MaxPollInterval,
        Cause::Join,
        Cause::Leave,
        Cause::Join,
        Cause::SessionTimeout,
    ];
    until(|| causes(broker, group), |causes| *causes == expected);
}

#[test]
fn consumer_rebalances_have_their_causes() {
    let (broker, group) = (broker::of_groups(), "diagnosed-consumer");
    let mut consumer = Consumer::of(broker, group, "a", &["diagnosed-late"]);
    consumer.beat();
    consumer.beat();
    broker.topic("diagnosed-late", 1);
    until(|| consumer.beat(), |is_new| *is_new);
    consumer.topics.push("diagnosed-other".into());
    consumer.beat();
    consumer.leave();
    let expected = [
        Cause::Join,
        Cause::MetadataChange,
        Cause::SubscriptionChange,
        Cause::Leave,
    ];
    assert_eq!(causes(broker, group), expected);
}

#[test]
fn acls_hide_topics_groups_and_the_whole_document() {
    let directory = Directory::new();
    let authorizer = [
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "allow.everyone.if.no.acl.found=true",
        "offsets.topic.num.partitions=1",
    ];
    let broker = Broker::start(&directory, &[&authorizer[..], &HASTY].concat());
    let topic = broker.topic_with("secret-topic", 1, &[("max.message.bytes", "1000")]);
    let mut client = broker.client();
    client.produce(&topic, 0, large(2000));
    Member::of(&broker, "secret-group").settle(b"");
    for (resource_type, name) in [
        (ResourceType::Topic, "secret-topic"),
        (ResourceType::Group, "secret-group"),
        (ResourceType::Cluster, CLUSTER_NAME),
    ] {
        let text = format!("{:?}", describe(&mut client, ALL, None).unwrap());
        assert!(text.contains(name) || name == CLUSTER_NAME, "{text}");
        deny_describe(&mut client, resource_type, name);
        let text = format!("{:?}", describe(&mut client, ALL, None));
        assert!(!text.contains(name), "{text}");
    }
    assert_eq!(
        describe(&mut client, ALL, None),
        Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED)
    );
}
