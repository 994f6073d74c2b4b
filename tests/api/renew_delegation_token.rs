//! RenewDelegationToken: who may renew, and for how long.

use crate::records::now_ms;
use crate::sasl::{Secured, TOKEN_KEY, token_login, wait_until};
use millstream::wire::ErrorCode;

#[test]
fn renewer_extends_by_one_period_up_to_the_maximum_lifetime() {
    let secured = Secured::start(&[TOKEN_KEY, "delegation.token.expiry.time.ms=600000"]);
    let [mut alice, mut bob, mut carol] =
        ["alice", "bob", "carol"].map(|user| secured.client(user));
    let token = alice.create_token(&["bob"], -1);
    for (requested_ms, granted_ms) in [(60_000, 60_000), (-1, 600_000), (i64::MAX, 600_000)] {
        let expiry = bob
            .renew_token(&token.hmac, requested_ms)
            .expiry_timestamp_ms;
        assert!((token.issue_timestamp_ms..=now_ms()).contains(&(expiry - granted_ms)));
        assert_eq!(
            alice.describe_tokens(None).tokens[0].expiry_timestamp,
            expiry
        );
    }
    assert_eq!(
        carol.renew_token(&token.hmac, -1).error_code,
        ErrorCode::DELEGATION_TOKEN_OWNER_MISMATCH
    );
    assert_eq!(
        alice.renew_token(b"", -1).error_code,
        ErrorCode::DELEGATION_TOKEN_NOT_FOUND
    );
    let short = alice.create_token(&[], 300_000);
    assert_eq!(
        alice.renew_token(&short.hmac, -1).expiry_timestamp_ms,
        short.max_timestamp_ms
    );
}

#[test]
fn token_that_expires_in_use_ends_its_session_and_cannot_be_renewed() {
    let secured = Secured::start(&[TOKEN_KEY, "delegation.token.expiry.time.ms=5000"]);
    let mut alice = secured.client("alice");
    let token = alice.create_token(&[], -1);
    let (mut client, _) = secured.log_in(&token_login(&token)).unwrap();
    wait_until("the session to end", || !client.is_served());
    secured.expect_log(r#"the SASL session of "User:alice" expired"#);
    assert!(secured.log_in(&token_login(&token)).is_err());
    secured.expect_log("the delegation token has expired");
    assert_eq!(
        alice.renew_token(&token.hmac, -1).error_code,
        ErrorCode::DELEGATION_TOKEN_EXPIRED
    );
}
