//! What the tools of a cluster of 100,000 partitions and 10,000 groups ask for stays within the limits.

use crate::broker::Topic;
use crate::members::{COMMIT, all_loaded, commit_request, the_error};
use crate::other_brokers::{GUEST, Guest};
use crate::three::topic_on;
use millstream::metadata::Resource;
use millstream::wire::*;

const TOPICS: usize = 10_000;
const PARTITIONS: i32 = 10;
const GROUPS: usize = 10_000;

#[test]
fn all_partitions_configurations_groups_and_offsets_fit_into_one_response_each() {
    // The replicas are on a broker that only registers, so they need no files.
    let guest = Guest::join(3_600_000);
    let mut client = guest.host.client();
    let topics: Vec<Str> = (0..TOPICS)
        .map(|n| format!("com.example.orders.events.v1.{n}").into())
        .collect();
    for names in topics.chunks(900) {
        let assignment = |partition_index| CreateTopicAssignment {
            partition_index,
            broker_ids: vec![GUEST],
        };
        let topics = names.iter().map(|name| CreateTopic {
            name: name.clone(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: (0..PARTITIONS).map(assignment).collect(),
            configs: Vec::new(),
        });
        let request = CreateTopicsRequest {
            topics: topics.collect(),
            ..Default::default()
        };
        let created: CreateTopicsResponse = client.call(7, &request);
        assert!(
            created
                .topics
                .iter()
                .all(|topic| topic.error_code == ErrorCode::NONE)
        );
    }

    let all = crate::metadata::all_topics();
    let metadata: MetadataResponse = client.call(12, &all);
    assert_eq!(
        metadata
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .count(),
        100_000
    );

    let resources = topics.iter().map(|name| DescribeConfigsResource {
        resource_type: Resource::TOPIC,
        resource_name: name.clone(),
        configuration_keys: None,
    });
    let request = DescribeConfigsRequest {
        resources: resources.collect(),
        include_synonyms: true,
        include_documentation: true,
    };
    let configs: DescribeConfigsResponse = client.call(4, &request);
    let described = configs
        .results
        .iter()
        .filter(|result| result.configs.len() > 20);
    assert!(described.map(|result| &result.resource_name).eq(&topics));

    // Automatic placement would put half of the coordinators on the other broker.
    topic_on(&mut client, "__consumer_offsets", &[1]);
    all_loaded(&guest.host);
    let groups: Vec<Str> = (0..GROUPS)
        .map(|n| format!("com.example.billing.{n}").into())
        .collect();
    let offsets: Vec<_> = (0..PARTITIONS).map(|partition| (partition, 7)).collect();
    for (group, topic) in groups.iter().zip(&metadata.topics) {
        let topic = Topic {
            name: topic.name.as_deref().unwrap().into(),
            id: topic.topic_id,
        };
        let committed = client.call(COMMIT, &commit_request(group, &topic, &offsets));
        assert_eq!(the_error(&committed), ErrorCode::NONE);
    }

    let listed: ListGroupsResponse = client.call(5, &ListGroupsRequest::default());
    assert_eq!(listed.groups.len(), GROUPS);
    let request = DescribeGroupsRequest {
        groups: groups.clone(),
        include_authorized_operations: true,
    };
    let described: DescribeGroupsResponse = client.call(5, &request);
    let empty = described
        .groups
        .iter()
        .filter(|group| group.group_state == "Empty");
    assert!(empty.map(|group| &group.group_id).eq(&groups));
    let all_offsets = groups.iter().map(|group| OffsetFetchGroup {
        group_id: group.clone(),
        topics: None,
        ..Default::default()
    });
    let request = OffsetFetchRequest {
        groups: all_offsets.collect(),
        ..Default::default()
    };
    let fetched: OffsetFetchResponse = client.call(8, &request);
    let topics = fetched.groups.iter().flat_map(|group| &group.topics);
    let partitions = topics.flat_map(|topic| &topic.partitions);
    assert_eq!(
        partitions
            .filter(|partition| partition.committed_offset == 7)
            .count(),
        100_000
    );
}
