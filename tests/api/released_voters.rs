//! The directories of three voters written by release 702e7daf open with everything in them.
//!
//! `released_voters.tar.zst` holds the log directories `1/`, `2/` and `3/`, the output of that release's commands in
//! `expected.json`, and the script that wrote them. There are journals and snapshots, SCRAM credentials, ACLs, and a
//! committed, an aborted and two open transactions, one of which holds a group's offset. Nodes 1 and 2 were killed.
//! Node 3 was stopped before the last transaction and the last changes of users and ACLs, and has a quarantine entry.

use crate::broker::{BINARY, Topic, free_port};
use crate::client::Client;
use crate::command_line::{Ran, run_at};
use crate::members::{self, until};
use crate::metadata;
use crate::released::AGELESS;
use crate::released_cluster::{assert_serves, unpack_nodes};
use crate::sasl::{drive, password};
use crate::transactor::Transactor;
use crate::voters::Voters;
use millstream::wire::*;
use millstream_client::handshake::Handshake;
use std::process::Command;

const ARCHIVE: &[u8] = include_bytes!("released_voters.tar.zst");

const SETTINGS: [&str; 8] = [
    "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:ANONYMOUS",
    "sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512",
    "connection.failed.authentication.delay.ms=0",
    // The timeouts of the open transactions have long passed.
    "transaction.abort.timed.out.transaction.cleanup.interval.ms=2147483647",
    "transaction.remove.expired.transaction.cleanup.interval.ms=2147483647",
    "millstream.quarantine.retention.ms=-1",
];

struct Released {
    voters: Voters,
    /// Of node 3, which has to catch up with the users and ACLs.
    sasl_port: u16,
}

impl Released {
    /// Starts all nodes, and waits until every replica is in sync.
    fn start(&mut self) {
        let voters = &mut self.voters;
        voters.settings = AGELESS
            .into_iter()
            .chain(SETTINGS)
            .map(String::from)
            .collect();
        // Leaders stay where they are.
        voters
            .settings
            .push("auto.leader.rebalance.enable=false".into());
        voters.spawn(1);
        voters.spawn(2);
        let (_, controller) = voters.quorum.rsplit_once('@').expect("node 3 is the last");
        self.sasl_port = free_port();
        voters.settings.push(format!(
            "listeners=PLAINTEXT://127.0.0.1:{},SASL_PLAINTEXT://127.0.0.1:{},CONTROLLER://{controller}",
            free_port(),
            self.sasl_port
        ));
        voters.spawn(3);
        for id in 1..=3 {
            voters.wait_until_ready(id);
        }
        voters.wait_for_voters(&[1, 2, 3]);
        for id in 1..=3 {
            until(
                || self.metadata(id),
                |metadata| {
                    let mut partitions = metadata.topics.iter().flat_map(|it| &it.partitions);
                    partitions.all(|it| it.leader_id > 0 && it.isr_nodes.len() == 3)
                },
            );
        }
    }

    fn metadata(&self, id: usize) -> MetadataResponse<'static> {
        let request = metadata::all_topics();
        self.voters.client(id).call(12, &request)
    }

    fn topic(&self, name: &str) -> Topic {
        let mut topics = self.metadata(1).topics.into_iter();
        let found = topics.find(|topic| topic.name.as_deref() == Some(name));
        Topic {
            name: name.into(),
            id: found.expect("the topic exists").topic_id,
        }
    }

    /// A connection to the coordinator of a group (0) or a transactional id (1).
    fn coordinator(&self, key_type: i8, key: &'static str) -> Client {
        let request = FindCoordinatorRequest {
            key: key.into(),
            key_type,
            ..Default::default()
        };
        let found = until(
            || self.voters.client(1).call(3, &request),
            |found: &FindCoordinatorResponse| found.error_code.is_none(),
        );
        self.voters.client(found.node_id as usize)
    }

    /// The stable offset that the group `billing` has of `orders`.
    fn billing_offset(&self) -> Result<i64, ErrorCode> {
        let request = OffsetFetchRequest {
            require_stable: true,
            ..members::fetch_request("billing", &self.topic("orders"), &[0])
        };
        let response = until(
            || self.coordinator(0, "billing").call(8, &request),
            |response: &OffsetFetchResponse| response.groups[0].error_code.is_none(),
        );
        let partition = &response.groups[0].topics[0].partitions[0];
        match partition.error_code {
            ErrorCode::NONE => Ok(partition.committed_offset),
            error => Err(error),
        }
    }

    fn committed_payments(&self) -> String {
        let consume = ["consume", "payments", "--exit", "--isolation", "committed"];
        run_at(self.voters.node(1), &consume, b"").ok()
    }

    /// A connection to node 3, if the user can log in.
    fn log_in(&self, mechanism: &str, user: &str) -> Option<Client> {
        let config = password(mechanism, user, &format!("{user}-secret"));
        let mut client = Client::connect(self.sasl_port);
        let handshake = Handshake::start("tests", Some(&config)).unwrap();
        drive(&mut client, handshake).ok().map(|_| client)
    }

    fn assert_enforces_access(&self) {
        assert!(self.log_in("SCRAM-SHA-256", "bob").is_none());
        assert!(self.log_in("SCRAM-SHA-512", "carol").is_none());
        for (mechanism, user, readable) in [
            ("SCRAM-SHA-256", "alice", "orders"),
            ("SCRAM-SHA-512", "alice", "orders"),
            ("SCRAM-SHA-512", "bob", "secrets"),
        ] {
            let mut client = self.log_in(mechanism, user).expect("the user exists");
            for topic in ["orders", "secrets"] {
                let error = client.fetch(&self.topic(topic), 0, 0).response.error_code;
                let is_denied = error == ErrorCode::TOPIC_AUTHORIZATION_FAILED;
                assert_eq!(is_denied, topic != readable, "{user} {topic}: {error:?}");
            }
        }
    }
}

#[test]
fn released_voters_keep_their_transactions_credentials_and_acls() {
    let (directories, expected) = unpack_nodes(ARCHIVE);
    let third = directories[2].data();
    let mut released = Released {
        voters: Voters::on(directories.into()),
        sasl_port: 0,
    };
    released.start();
    assert_serves(released.voters.node(3), &expected);
    released.assert_enforces_access();
    assert_eq!(
        released.billing_offset(),
        Err(ErrorCode::UNSTABLE_OFFSET_COMMIT)
    );

    let described = &expected["txns describe committed aborted to-commit to-abort"][0];
    for (position, name, commits) in [(2, "to-commit", true), (3, "to-abort", false)] {
        let producer_id = &described["transactions"][position]["producer_id"];
        let mut producer = Transactor {
            client: released.coordinator(1, name),
            name: name.into(),
            id: producer_id.as_i64().expect("a number"),
            epoch: 0,
        };
        assert_eq!(producer.end(3, commits), ErrorCode::NONE);
    }
    let payments = "payments 0\npayments 1\ncommitted 0\ncommitted 1\ncommitted 2\n\
                    to-commit 0\nto-commit 1\nto-commit 2\nafter the open transactions\n";
    assert_eq!(released.committed_payments(), payments);
    assert_eq!(released.billing_offset(), Ok(2));

    (1..=3).for_each(|id| released.voters.take(id).kill());
    released.start();
    assert_eq!(released.committed_payments(), payments);
    assert_eq!(released.billing_offset(), Ok(2));
    released.assert_enforces_access();
    let mut export = Command::new(BINARY);
    export.args(["log", "quarantine", "export", "--topic", "deleted"]);
    let exported = Ran::of(export.arg(third).output().unwrap()).ok();
    assert!(
        exported.contains("deleted 0") && exported.contains("deleted 1"),
        "{exported}"
    );
}
