//! The connection limits in a cluster whose brokers and clients share one listener and one address.

use super::answers;
use crate::broker::Broker;
use crate::client::{Client, FETCH, fetch_request};
use crate::create_acls::{AUTHORIZER, create, topic_acl};
use crate::members::until;
use crate::metadata;
use crate::metrics::metric;
use crate::other_brokers::{GUEST, Guest};
use crate::records::batch;
use crate::settings::{BROKER, set};
use crate::three::{Three, partition};
use millstream::metadata::Acl;
use millstream::security::{Operation, ResourceType};
use millstream::wire::{FetchResponse, ListOffsetsRequest, ListOffsetsResponse, MetadataResponse};

/// A new connection, if it is served as a client's.
fn admitted(broker: &Broker) -> Option<Client> {
    served(broker.client())
}

pub(super) fn served(mut client: Client) -> Option<Client> {
    let response: Option<MetadataResponse> = client.try_call(12, &metadata::by_name(&[], false));
    response.map(|_| client)
}

/// Whether a new connection may fetch as that replica.
fn may_fetch_as(broker: &Broker, replica: i32) -> bool {
    fetches_as(broker.client(), replica)
}

pub(super) fn fetches_as(mut client: Client, replica: i32) -> bool {
    let mut request = fetch_request(&crate::members::nowhere(), &[(0, 0)]);
    request.replica_state.replica_id = replica;
    let response: Option<FetchResponse> = client.try_call(FETCH, &request);
    response.is_some()
}

#[test]
fn brokers_replicate_while_clients_are_refused_and_take_no_place_of_theirs() {
    for limit in [
        "max.connections",
        "max.connections.per.ip",
        "listener.name.plaintext.max.connections",
    ] {
        let mut three = Three::start(&["min.insync.replicas=3"]);
        let topic = three.topic_on("t", &[1, 2, 3]);
        let mut client = three.client(1);
        set(&mut client, BROKER, "1", limit, "3");
        // The followers have four connections, and there is room for two more clients.
        until(
            || [2, 3].map(|id| metric(three.broker(id), "millstream_pushed_replicas")),
            |pushed| *pushed == [1, 1],
        );
        let mut others = Vec::new();
        until(
            || {
                others.extend(admitted(three.broker(1)));
                others.len()
            },
            |count| *count == 2,
        );
        assert!(admitted(three.broker(1)).is_none(), "{limit}");

        // More silent connections than may wait for their first request.
        let mut leaked = Vec::from_iter((0..300).map(|_| three.client(1)));
        three.take(2).kill();
        until(
            || partition(&mut client, &topic).unwrap().isr_nodes.len(),
            |count| *count == 2,
        );
        three.spawn_broker(2, &[]);
        until(
            || partition(&mut client, &topic).unwrap().isr_nodes.len(),
            |count| *count == 3,
        );
        client.append(&topic, 0, batch(&["x"]));
        leaked[0].expect_end();
        assert!(admitted(three.broker(1)).is_none(), "{limit}");
    }
}

#[test]
fn only_a_registered_broker_passes_a_limit_and_none_passes_zero() {
    let guest = Guest::join(3_600_000);
    let mut client = guest.host.client();
    set(&mut client, BROKER, "1", "max.connections", "1");
    assert!(may_fetch_as(&guest.host, GUEST));
    assert!(!may_fetch_as(&guest.host, GUEST + 1));
    assert!(!may_fetch_as(&guest.host, -1));
    // A handshake shows nothing, and earns nothing.
    let mut candidate = guest.host.client();
    answers(&mut candidate);
    candidate.send(12, &metadata::by_name(&[], false));
    candidate.expect_end();

    set(&mut client, BROKER, "1", "max.connections", "0");
    guest.host.client().expect_end();
}

#[test]
fn the_lag_query_of_a_broker_passes_a_limit() {
    let guest = Guest::join(3_600_000);
    let mut client = guest.host.client();
    set(&mut client, BROKER, "1", "max.connections", "1");
    let may_list_offsets = |client_id| {
        let request = ListOffsetsRequest {
            replica_id: -1,
            ..Default::default()
        };
        let mut client = guest.host.client_named(client_id);
        let response: Option<ListOffsetsResponse> = client.try_call(6, &request);
        response.is_some()
    };
    assert!(may_list_offsets("millstream-lag"));
    assert!(!may_list_offsets("consumer"));
}

#[test]
fn a_principal_without_cluster_action_passes_no_limit() {
    let guest = Guest::join_at(3_600_000, 1, &AUTHORIZER);
    let mut client = guest.host.client();
    set(&mut client, BROKER, "1", "max.connections", "1");
    assert!(may_fetch_as(&guest.host, GUEST));
    let mut acl = topic_acl("kafka-cluster", Operation::Describe, Acl::ALLOW);
    acl.resource_type = ResourceType::Cluster.code();
    create(&mut client, 3, &[acl]);
    until(|| may_fetch_as(&guest.host, GUEST), |may| !may);
}
