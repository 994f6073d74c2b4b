//! CreateDelegationToken, and logging in with a token.

use crate::broker::free_port;
use crate::client::versions;
use crate::sasl::{Secured, TOKEN_KEY, Token, password, token_login, wait_until};
use millstream::wire::{ApiKey, CreateDelegationTokenRequest, ErrorCode};
use millstream_auth::sasl::ScramMechanism;

const DAY_MS: i64 = 86_400_000;

#[test]
fn token_logs_in_across_restarts_until_the_key_changes() {
    let secured = Secured::start(&[TOKEN_KEY]);
    let mut token = Token::default();
    for version in versions(ApiKey::CREATE_DELEGATION_TOKEN) {
        let request = CreateDelegationTokenRequest {
            max_lifetime_ms: i64::MAX,
            ..Default::default()
        };
        token = secured.client("alice").call(version, &request);
        assert_eq!(token.principal_name, "alice");
        assert_eq!(token.expiry_timestamp_ms - token.issue_timestamp_ms, DAY_MS);
        assert_eq!(
            token.max_timestamp_ms - token.issue_timestamp_ms,
            7 * DAY_MS
        );
    }
    let secured = secured.restart(&[TOKEN_KEY]);
    assert!(secured.log_in(&token_login(&token)).unwrap().0.is_served());
    let secured = secured.restart(&["delegation.token.secret.key=another"]);
    assert!(secured.log_in(&token_login(&token)).is_err());
}

#[test]
fn token_requests_need_the_key_and_a_login_without_a_token() {
    let (secured, disabled) = (Secured::start(&[TOKEN_KEY]), Secured::start(&[]));
    let token = secured.client("alice").create_token(&[], -1);
    for (mut client, expected) in [
        (
            secured.broker.client(),
            ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED,
        ),
        (
            secured.log_in(&token_login(&token)).unwrap().0,
            ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED,
        ),
        (
            disabled.client("alice"),
            ErrorCode::DELEGATION_TOKEN_AUTH_DISABLED,
        ),
    ] {
        assert_eq!(client.create_token(&[], -1).error_code, expected);
        assert_eq!(client.renew_token(&token.hmac, -1).error_code, expected);
        assert_eq!(client.expire_token(&token.hmac, -1).error_code, expected);
        assert_eq!(client.describe_tokens(None).error_code, expected);
    }
}

#[test]
fn token_for_another_user_needs_authorization_and_acts_as_that_user() {
    let authorizer =
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let secured = Secured::start(&[TOKEN_KEY, authorizer, "super.users=User:alice"]);
    let create = |requester, owner_type: &str, owner: &str| -> Token {
        let request = CreateDelegationTokenRequest {
            owner_principal_type: Some(owner_type.into()),
            owner_principal_name: Some(owner.into()),
            ..Default::default()
        };
        secured.client(requester).call(3, &request)
    };
    assert_eq!(
        create("bob", "User", "alice").error_code,
        ErrorCode::DELEGATION_TOKEN_AUTHORIZATION_FAILED
    );
    assert_eq!(
        create("alice", "Group", "bob").error_code,
        ErrorCode::INVALID_PRINCIPAL_TYPE
    );
    assert_eq!(
        create("alice", "User", &"x".repeat(32_767)).error_code,
        ErrorCode::INVALID_REQUEST
    );
    let (mut client, _) = secured
        .log_in(&token_login(&create("alice", "User", "bob")))
        .unwrap();
    // The refusal names the connection's principal.
    assert_eq!(
        client.create_token(&[], -1).token_requester_principal_name,
        "bob"
    );
}

#[test]
fn credentials_are_forwarded_to_the_controller_and_work_on_every_broker() {
    let port = free_port();
    let voters = format!("controller.quorum.voters=1@127.0.0.1:{port}");
    let protocols = "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT";
    let shared = [
        TOKEN_KEY,
        &voters,
        protocols,
        "controller.listener.names=CONTROLLER",
    ];
    let sasl_port = free_port();
    let listeners = format!(
        "listeners=PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:{sasl_port},CONTROLLER://127.0.0.1:{port}"
    );
    let mut first = Secured::start(
        &[
            &shared[..],
            &["node.id=1", "process.roles=broker,controller", &listeners],
        ]
        .concat(),
    );
    first.port = sasl_port;
    let second = Secured::start(&[&shared[..], &["node.id=2", "process.roles=broker"]].concat());

    let mut alice = second.client("alice");
    alice.set_scram_password("dora", ScramMechanism::Sha512, "secret");
    let token = alice.create_token(&[], -1);
    assert_eq!(token.principal_name, "alice");
    for node in [&first, &second] {
        wait_until("the token to arrive", || {
            node.log_in(&token_login(&token)).is_ok()
        });
        assert!(
            node.log_in(&password("SCRAM-SHA-512", "dora", "secret"))
                .is_ok()
        );
    }
    let refused = second.client("bob").renew_token(&token.hmac, -1);
    assert_eq!(
        refused.error_code,
        ErrorCode::DELEGATION_TOKEN_OWNER_MISMATCH
    );
    assert_eq!(
        alice.expire_token(&token.hmac, -1).error_code,
        ErrorCode::NONE
    );
    wait_until("the revocation to arrive", || {
        second.log_in(&token_login(&token)).is_err()
    });
}

#[test]
fn tokens_are_limited_per_owner_and_in_total() {
    let secured = Secured::start(&[
        TOKEN_KEY,
        "millstream.delegation.token.max.per.user=2",
        "millstream.delegation.token.max.total=3",
    ]);
    let (mut alice, mut bob) = (secured.client("alice"), secured.client("bob"));
    let create = |client: &mut crate::client::Client| client.create_token(&[], -1).error_code;
    // Its renewers make it count as three.
    let large = alice.create_token(&["renewer"; 25], -1);
    assert_eq!(large.error_code, ErrorCode::POLICY_VIOLATION);
    let first = alice.create_token(&[], -1);
    assert_eq!(create(&mut alice), ErrorCode::NONE);
    assert_eq!(create(&mut alice), ErrorCode::POLICY_VIOLATION);
    secured.expect_log("would exceed millstream.delegation.token.max.per.user=2");
    assert_eq!(create(&mut bob), ErrorCode::NONE);
    assert_eq!(create(&mut bob), ErrorCode::POLICY_VIOLATION);
    secured.expect_log("would exceed millstream.delegation.token.max.total=3");

    assert_eq!(
        alice.renew_token(&first.hmac, -1).error_code,
        ErrorCode::NONE
    );
    assert_eq!(
        alice.expire_token(&first.hmac, 0).error_code,
        ErrorCode::NONE
    );
    crate::sasl::wait_until("the expired token to make room", || {
        create(&mut bob) == ErrorCode::NONE
    });
    assert_eq!(alice.describe_tokens(None).tokens.len(), 3);
}
