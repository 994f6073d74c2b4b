//! DescribeBalancer: its rights. `balancer.rs` covers what it describes.

use crate::broker::{Broker, Directory};
use crate::command_line::run_at;
use crate::describe_diagnostics::deny_describe;
use millstream::security::{CLUSTER_NAME, ResourceType};

#[test]
fn status_needs_describe_on_the_cluster_and_names_only_topics_that_the_caller_may_describe() {
    let directory = Directory::new();
    let settings = [
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "allow.everyone.if.no.acl.found=true",
    ];
    let broker = Broker::start(&directory, &settings);
    broker.topic_with("secret-topic", 1, &[]);
    let run = |line: &str| run_at(&broker, &line.split(' ').collect::<Vec<_>>(), b"");
    let deny = |resource_type, name| deny_describe(&mut broker.client(), resource_type, name);
    run("configs alter broker default --set millstream.decommission.brokers=1").ok();
    let shown = run("cluster balance").ok();
    assert!(shown.contains("secret-topic"), "{shown}");
    assert!(
        shown.contains("waiting: every available broker has a replica"),
        "{shown}"
    );
    deny(ResourceType::Topic, "secret-topic");
    let shown = run("cluster balance --json").ok();
    assert!(
        !shown.contains("secret-topic") && !shown.contains("\"moves_omitted\": 0"),
        "{shown}"
    );
    deny(ResourceType::Cluster, CLUSTER_NAME);
    let refused = run("cluster balance").failed(1);
    assert!(
        refused.contains("CLUSTER_AUTHORIZATION_FAILED"),
        "{refused}"
    );
}
