//! AlterUserScramCredentials, and `millstream users`.

use crate::broker::BINARY;
use crate::sasl::{PLAIN_MODULE, Secured, password, upsertion, wait_until};
use millstream::wire::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, ErrorCode,
    ScramCredentialDeletion, ScramCredentialUpsertion, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};
use millstream_auth::sasl::ScramMechanism::{Sha256, Sha512};
use std::io::Write;
use std::process::{Command, Stdio};

#[test]
fn credential_works_at_once_for_its_mechanism_and_survives_a_crash() {
    let secured = Secured::start(&[]);
    secured
        .broker
        .client()
        .set_scram_password("dora", Sha512, "first");
    assert!(
        secured
            .log_in(&password("SCRAM-SHA-512", "dora", "first"))
            .unwrap()
            .0
            .is_served()
    );
    assert!(
        secured
            .log_in(&password("SCRAM-SHA-256", "dora", "first"))
            .is_err()
    );
    secured
        .broker
        .client()
        .set_scram_password("dora", Sha512, "second");
    let secured = secured.restart(&[]);
    assert!(
        secured
            .log_in(&password("SCRAM-SHA-512", "dora", "second"))
            .is_ok()
    );
    assert!(
        secured
            .log_in(&password("SCRAM-SHA-512", "dora", "first"))
            .is_err()
    );
    secured.expect_log(r#"SCRAM-SHA-512: user "dora": wrong password"#);
}

#[test]
fn each_user_gets_its_own_result() {
    let secured = Secured::start(&[]);
    let valid = |user| upsertion(user, Sha256, "secret");
    let request = AlterUserScramCredentialsRequest {
        deletions: vec![ScramCredentialDeletion {
            name: "absent".into(),
            mechanism: 1,
        }],
        upsertions: vec![
            valid(""),
            ScramCredentialUpsertion {
                iterations: 4095,
                ..valid("few")
            },
            ScramCredentialUpsertion {
                salt: vec![1; 1025].into(),
                ..valid("long")
            },
            ScramCredentialUpsertion {
                iterations: 16385,
                ..valid("many")
            },
            ScramCredentialUpsertion {
                mechanism: 3,
                ..valid("sha3")
            },
            valid("twice"),
            upsertion("twice", Sha512, "secret"),
            valid("valid"),
        ],
    };
    let response: AlterUserScramCredentialsResponse = secured.broker.client().call(0, &request);
    let mut results: Vec<_> = response
        .results
        .iter()
        .map(|result| (&*result.user, result.error_code))
        .collect();
    results.sort();
    let expected = [
        ("", ErrorCode::UNACCEPTABLE_CREDENTIAL),
        ("absent", ErrorCode::RESOURCE_NOT_FOUND),
        ("few", ErrorCode::UNACCEPTABLE_CREDENTIAL),
        ("long", ErrorCode::UNACCEPTABLE_CREDENTIAL),
        ("many", ErrorCode::UNACCEPTABLE_CREDENTIAL),
        ("sha3", ErrorCode::UNSUPPORTED_SASL_MECHANISM),
        ("twice", ErrorCode::DUPLICATE_RESOURCE),
        ("valid", ErrorCode::NONE),
    ];
    assert_eq!(results, expected);
    assert!(
        secured
            .log_in(&password("SCRAM-SHA-256", "valid", "secret"))
            .is_ok()
    );
    assert!(
        secured
            .log_in(&password("SCRAM-SHA-256", "twice", "secret"))
            .is_err()
    );
}

#[test]
fn removal_closes_the_connections_of_that_credential_and_no_others() {
    let secured = Secured::start(&[
        "inter.broker.listener.name=SASL_PLAINTEXT",
        "sasl.mechanism.inter.broker.protocol=PLAIN",
        &format!(
            "listener.name.sasl_plaintext.plain.sasl.jaas.config={PLAIN_MODULE} username='node' password='x' user_node='x';"
        ),
    ]);
    let mut admin = secured.broker.client();
    let mut connect = |user, scram, mechanism| {
        admin.set_scram_password(user, scram, "first");
        let login = password(mechanism, user, "first");
        wait_until("every shard has the user", || {
            secured.log_in(&login).is_ok()
        });
        [(); 2].map(|()| secured.log_in(&login).unwrap().0)
    };
    let removed = connect("dora", Sha512, "SCRAM-SHA-512");
    let [mut link, _] = connect("dora", Sha512, "SCRAM-SHA-512");
    let other_mechanism = connect("dora", Sha256, "SCRAM-SHA-256");
    let rotated = connect("eve", Sha512, "SCRAM-SHA-512");
    // Only nodes send this.
    let _: WriteTxnMarkersResponse = link.call(1, &WriteTxnMarkersRequest::default());

    let request = AlterUserScramCredentialsRequest {
        upsertions: vec![upsertion("eve", Sha512, "second")],
        deletions: vec![ScramCredentialDeletion {
            name: "dora".into(),
            mechanism: Sha512.id(),
        }],
    };
    let _: AlterUserScramCredentialsResponse = admin.call(0, &request);
    for mut client in removed {
        assert!(client.frame().is_none());
    }
    secured.expect_log(r#"the credential of "User:dora" has been removed"#);
    for mut client in other_mechanism.into_iter().chain(rotated).chain([link]) {
        assert!(client.is_served());
    }
}

#[test]
fn users_command_sets_lists_and_deletes() {
    let secured = Secured::start(&[]);
    let users = |arguments: &str, input: &str| {
        let mut command = Command::new(BINARY);
        command.args([
            "users",
            "--bootstrap-server",
            &format!("127.0.0.1:{}", secured.broker.port()),
        ]);
        command
            .args(arguments.split(' '))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        child
            .stdin
            .take()
            .unwrap()
            .write_all(input.as_bytes())
            .unwrap();
        let output = child.wait_with_output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        if output.status.success() {
            Ok(text(output.stdout))
        } else {
            Err(text(output.stderr))
        }
    };
    let logins = |secret| {
        [Sha256, Sha512].map(|scram| {
            secured
                .log_in(&password(scram.name(), "zoë", secret))
                .is_ok()
        })
    };

    users("set zoë", "\u{feff}two words\r\n").unwrap();
    assert_eq!(logins("two words"), [true, true]);
    users("delete zoë --mechanism scram-sha-256", "").unwrap();
    users("set zoë --iterations 8192", "changed").unwrap();
    assert_eq!(
        (logins("two words"), logins("changed")),
        ([false, false], [false, true])
    );
    let listed: serde_json::Value =
        serde_json::from_str(&users("list --json", "").unwrap()).unwrap();
    let credential =
        serde_json::json!({"user": "zoë", "mechanism": "SCRAM-SHA-512", "iterations": 8192});
    assert_eq!(listed["credentials"], serde_json::json!([credential]));
    assert!(
        users("set zoë", "\n")
            .unwrap_err()
            .contains("must be one line")
    );
    users("delete zoë", "").unwrap();
    assert_eq!(logins("changed"), [false, false]);
    assert!(
        users("delete zoë", "")
            .unwrap_err()
            .contains("has no SCRAM credential")
    );
}
