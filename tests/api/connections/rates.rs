//! An address's `connection_creation_rate` counts clients, and not the cluster's nodes.

use super::answers;
use super::limits::{fetches_as, served};
use crate::alter_client_quotas;
use crate::client::Client;
use crate::create_acls::{AUTHORIZER, create, topic_acl};
use crate::members::until;
use crate::metrics::metric;
use crate::other_brokers::{GUEST, GUESTS_HOST, Guest};
use crate::settings::{BROKER, set};
use millstream::metadata::Acl;
use millstream::security::{Operation, ResourceType};
use millstream::wire::{ApiVersionsRequest, ApiVersionsResponse};
use std::net::TcpListener;

/// At one connection a second, an address may open `BURST` at once, and no more for as many seconds.
const WINDOW: &str = "quota.window.num=61";
const BURST: usize = 60;

/// Connections come from 127.0.0.`host`. The guest registers the first of these.
const REGISTERED: u8 = 2;
const STRANGER: u8 = 3;
const GUESTS_ADDRESS: (&str, u16) = ("127.0.0.2", 1);

/// A broker with a quota for every address, and a second one that is made up.
struct Limited {
    guest: Guest,
    admin: Client,
}

impl Limited {
    fn start(address: (&'static str, u16), is_shared: bool, settings: &[&str]) -> Limited {
        let guest = Guest::join_as(address, is_shared, &[&[WINDOW], settings].concat());
        let mut admin = served(guest.host.client()).unwrap();
        let quota = [alter_client_quotas::set("connection_creation_rate", 1.0)];
        alter_client_quotas::alter(&mut admin, 1, &[("ip", None)], &quota);
        let limited = Limited { guest, admin };
        // The quota applies once this ends.
        limited.use_up(100);
        limited
    }

    fn connect(&self, host: u8) -> Client {
        Client::connect_from(host, self.guest.host.port())
    }

    fn serves_client(&self, host: u8) -> bool {
        served(self.connect(host)).is_some()
    }

    fn serves_node(&self, host: u8) -> bool {
        fetches_as(self.connect(host), GUEST)
    }

    fn shakes_hands(&self, host: u8) -> bool {
        let request = ApiVersionsRequest::default();
        let response: Option<ApiVersionsResponse> = self.connect(host).try_call(0, &request);
        response.is_some()
    }

    /// Connects as a client until that is refused, and returns how often it was not.
    fn use_up(&self, host: u8) -> usize {
        let mut count = 0;
        let connect = || {
            let is_served = self.serves_client(host);
            count += usize::from(is_served);
            is_served
        };
        until(connect, |is_served| !is_served);
        count
    }
}

#[test]
fn a_node_passes_the_rate_only_from_an_address_known_as_a_nodes() {
    for is_shared in [true, false] {
        let limited = Limited::start(GUESTS_ADDRESS, is_shared, &[]);
        for host in [REGISTERED, GUESTS_HOST] {
            assert_eq!(limited.use_up(host), BURST);
            assert!((0..10).all(|_| limited.serves_node(host)));
            assert!(!limited.serves_client(host));
        }
        assert_eq!(limited.use_up(STRANGER), BURST);
        assert!(!limited.shakes_hands(STRANGER));
        assert!(!limited.serves_node(STRANGER));
    }
}

#[test]
fn a_node_passes_the_rate_from_the_address_of_its_host_name() {
    let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
    let address = ("localhost", listener.local_addr().unwrap().port());
    let limited = Limited::start(address, true, &[]);
    limited.use_up(1);
    until(|| limited.serves_node(1), |is_served| *is_served);
    assert!(!limited.serves_client(1));
}

#[test]
fn the_rate_counts_a_client_once_and_a_node_never() {
    const LIMIT: &str = "max.connections.per.ip";
    for is_shared in [true, false] {
        let mut limited = Limited::start(GUESTS_ADDRESS, is_shared, &[]);
        assert!((0..2 * BURST).all(|_| limited.serves_node(STRANGER)));
        assert_eq!(limited.use_up(STRANGER), BURST);

        // Behind one client, the others and the nodes wait for their first request.
        set(&mut limited.admin, BROKER, "1", LIMIT, "1");
        let _first = served(limited.connect(REGISTERED)).unwrap();
        assert!((0..10).all(|_| limited.serves_node(REGISTERED)));
        let mut candidates = [(); 4].map(|()| limited.connect(REGISTERED));
        candidates.iter_mut().for_each(answers);
        set(&mut limited.admin, BROKER, "1", LIMIT, "1000");
        assert!(candidates.into_iter().all(|it| served(it).is_some()));
        assert_eq!(limited.use_up(REGISTERED), BURST - 5);
    }
}

#[test]
fn clients_above_their_quota_do_not_use_up_the_rate_of_the_listener() {
    // This allows five bursts.
    let limited = Limited::start(GUESTS_ADDRESS, true, &["max.connection.creation.rate=5"]);
    limited.use_up(REGISTERED);
    assert!((0..4 * BURST).all(|_| limited.shakes_hands(REGISTERED)));
    let paused_ns = "kafka_network_acceptor_acceptorblockedpercent_count";
    assert_eq!(metric(&limited.guest.host, paused_ns), 0);
}

#[test]
fn a_principal_without_cluster_action_passes_no_rate_and_makes_no_address_known() {
    let mut limited = Limited::start(GUESTS_ADDRESS, true, &AUTHORIZER);
    limited.use_up(REGISTERED);
    assert!(limited.serves_node(REGISTERED));
    let mut acl = topic_acl("kafka-cluster", Operation::Describe, Acl::ALLOW);
    acl.resource_type = ResourceType::Cluster.code();
    create(&mut limited.admin, 3, &[acl]);
    until(|| limited.serves_node(REGISTERED), |is_served| !is_served);
    // These fetches are denied, and count as a client's.
    assert!((0..BURST).all(|_| limited.serves_node(STRANGER)));
    assert!(!limited.shakes_hands(STRANGER));
}
