//! Voters that log in to each other by SASL.

use crate::broker::{BINARY, Directory};
use crate::client::Client;
use crate::sasl::{PLAIN_MODULE, drive, password, upsertion, wait_until};
use crate::voters::Voters;
use millstream::metadata;
use millstream::wire::*;
use millstream_auth::sasl::ScramMechanism;
use millstream_client::handshake::Handshake;
use std::fs;
use std::net::TcpStream;
use std::process::Command;

const SCRAM: ScramMechanism = ScramMechanism::Sha256;
const SECRET: &str = "node-secret";

/// A directory as `kafka-storage format --add-scram` leaves it.
fn formatted(id: usize, users: &[&'static str]) -> Directory {
    let directory = Directory::new();
    let mut records = metadata::bootstrap_features();
    let salted = SCRAM.salted_password(SECRET, b"salt", 4096);
    let credential = SCRAM.credential(&salted, b"salt", 4096);
    records.extend(users.iter().map(|user| {
        MetadataRecord::UserScramCredential(UserScramCredentialRecord {
            name: (*user).into(),
            mechanism: SCRAM.id(),
            salt: credential.salt.clone().into(),
            stored_key: credential.stored_key.clone().into(),
            server_key: credential.server_key.clone().into(),
            iterations: credential.iterations,
        })
    }));
    let data = directory.data();
    fs::create_dir_all(&data).unwrap();
    let identity = format!(
        "version=1\ncluster.id=c2NyYW0tdm90ZXJzLXRlcw\nnode.id={id}\ndirectory.id=ZGlyZWN0b3J5LW9mLW5v{id}A\n"
    );
    fs::write(data.join("meta.properties"), identity).unwrap();
    fs::write(
        data.join(metadata::BOOTSTRAP_FILE),
        metadata::write_bootstrap(&records),
    )
    .unwrap();
    directory
}

fn secured(directories: Vec<Directory>, mechanism: &str, module: &str) -> Voters {
    let mut voters = Voters::on(directories);
    voters.settings = vec![
        "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT".into(),
        format!("sasl.enabled.mechanisms={mechanism}"),
        format!("sasl.mechanism.controller.protocol={mechanism}"),
        format!(
            "listener.name.controller.{}.sasl.jaas.config={module}",
            mechanism.to_lowercase()
        ),
    ];
    voters
}

fn with_scram(directories: Vec<Directory>) -> Voters {
    let module = format!(
        "org.apache.kafka.common.security.scram.ScramLoginModule required username=node password='{SECRET}';"
    );
    secured(directories, SCRAM.name(), &module)
}

/// Whether the controller listener of voter 1 accepts the login.
fn accepts(voters: &Voters, mechanism: &str, user: &str, secret: &str) -> bool {
    let first = voters.quorum.split(',').next().unwrap();
    let port: u16 = first.rsplit(':').next().unwrap().parse().unwrap();
    wait_until("the controller port", || {
        TcpStream::connect(("127.0.0.1", port)).is_ok()
    });
    let handshake = Handshake::start("tests", Some(&password(mechanism, user, secret))).unwrap();
    drive(&mut Client::connect(port), handshake).is_ok()
}

#[test]
fn formatted_users_found_the_quorum_and_are_replaced_by_its_metadata() {
    let directories: Vec<_> = (1..=3)
        .map(|id| formatted(id, &["node", "admin"]))
        .collect();
    let third = directories[2].data();
    let mut voters = with_scram(directories);
    let accepts_admin = |voters: &Voters| accepts(voters, SCRAM.name(), "admin", SECRET);
    voters.spawn(1);
    assert!(accepts_admin(&voters));
    assert!(!accepts(&voters, SCRAM.name(), "node", "wrong"));
    voters.start(&[2, 3]);
    voters.wait_until_ready(1);
    voters.wait_for_voters(&[1, 2, 3]);

    let deletion = AlterUserScramCredentialsRequest {
        deletions: vec![ScramCredentialDeletion {
            name: "admin".into(),
            mechanism: SCRAM.id(),
        }],
        upsertions: Vec::new(),
    };
    let _: AlterUserScramCredentialsResponse = voters.call(2, 0, &deletion);
    wait_until("the deletion", || !accepts_admin(&voters));

    // The leader logs in to an erased voter with the login that they share.
    voters.take(3).kill();
    fs::remove_dir_all(third).unwrap();
    voters.start(&[3]);
    voters.wait_for_voters(&[1, 2, 3]);

    // Voter 3 misses a change of that login, and then all restart with the new one.
    voters.take(3).kill();
    let change = AlterUserScramCredentialsRequest {
        deletions: Vec::new(),
        upsertions: vec![upsertion("node", SCRAM, "new-secret")],
    };
    let _: AlterUserScramCredentialsResponse = voters.call(2, 0, &change);
    wait_until("the new password", || {
        accepts(&voters, SCRAM.name(), "node", "new-secret")
    });
    assert!(!accepts(&voters, SCRAM.name(), "node", SECRET));
    for id in [1, 2] {
        voters.take(id).kill();
    }
    for setting in &mut voters.settings {
        *setting = setting.replace(SECRET, "new-secret");
    }
    voters.start(&[1, 2, 3]);
    voters.wait_for_voters(&[1, 2, 3]);
    wait_until("the deletion", || !accepts_admin(&voters));
}

#[test]
fn voters_without_a_scram_user_refuse_to_found_a_quorum() {
    let explains = |voters: &Voters, id| voters.node(id).said().contains("--add-scram");
    let mut voters = with_scram((1..=3).map(|id| formatted(id, &[])).collect());
    voters.spawn(1);
    wait_until("the refusal", || explains(&voters, 1));
    assert!(!voters.take(1).ended().success());

    let mut voters = with_scram((0..3).map(|_| Directory::new()).collect());
    (1..=3).for_each(|id| voters.spawn(id));
    wait_until("the refusal", || (1..=3).any(|id| explains(&voters, id)));
}

#[test]
fn altered_accounts_must_keep_the_nodes_own_login() {
    let module = |accounts: &str| format!("{PLAIN_MODULE} username=node password=a {accounts};");
    let directories = (0..3).map(|_| Directory::new()).collect();
    let mut voters = secured(directories, "PLAIN", &module("user_node=a")).steady();
    voters.start(&[1, 2, 3]);
    let alter = |accounts: &str| {
        let mut command = Command::new(BINARY);
        command.args(["configs", "alter", "broker", "1", "--bootstrap-server"]);
        command.arg(format!("127.0.0.1:{}", voters.node(1).port()));
        let name = "listener.name.controller.plain.sasl.jaas.config";
        let output = command
            .args(["--set", &format!("{name}={}", module(accounts))])
            .output();
        String::from_utf8(output.unwrap().stderr).unwrap()
    };
    wait_until("the refusal", || {
        alter("user_bob=b").contains("this node's own login")
    });
    wait_until("the new account", || {
        alter("user_node=a user_bob=b");
        accepts(&voters, "PLAIN", "bob", "b")
    });
}
