//! ExpireDelegationToken, and the controller's removal of expired tokens.

use crate::sasl::{Secured, TOKEN_KEY, token_login, wait_until};
use millstream::wire::ErrorCode;

#[test]
fn negative_period_revokes_the_token() {
    let secured = Secured::start(&[TOKEN_KEY]);
    let mut alice = secured.client("alice");
    let token = alice.create_token(&[], -1);
    let refused = secured.client("bob").expire_token(&token.hmac, -1);
    assert_eq!(
        refused.error_code,
        ErrorCode::DELEGATION_TOKEN_OWNER_MISMATCH
    );
    let (mut open, _) = secured.log_in(&token_login(&token)).unwrap();
    assert_eq!(
        alice.expire_token(&token.hmac, -1).error_code,
        ErrorCode::NONE
    );
    assert!(secured.log_in(&token_login(&token)).is_err());
    assert!(open.frame().is_none());
    assert_eq!(
        alice.expire_token(&token.hmac, -1).error_code,
        ErrorCode::DELEGATION_TOKEN_NOT_FOUND
    );
}

#[test]
fn controller_removes_only_expired_tokens() {
    let secured = Secured::start(&[TOKEN_KEY, "delegation.token.expiry.check.interval.ms=50"]);
    let mut alice = secured.client("alice");
    let (kept, removed) = (alice.create_token(&[], -1), alice.create_token(&[], -1));
    assert_eq!(
        alice.expire_token(&kept.hmac, i64::MAX).expiry_timestamp_ms,
        kept.max_timestamp_ms
    );
    alice.expire_token(&removed.hmac, 200);
    wait_until("the removal", || {
        alice.describe_tokens(None).tokens.len() == 1
    });
    assert_eq!(
        alice.describe_tokens(None).tokens[0].token_id,
        kept.token_id
    );
}
