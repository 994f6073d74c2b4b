//! DescribeDelegationToken: the response holds secrets, so it is filtered by caller.

use crate::client::versions;
use crate::sasl::{Secured, TOKEN_KEY, users};
use millstream::wire::{ApiKey, DescribeDelegationTokenRequest, DescribeDelegationTokenResponse};

#[test]
fn tokens_are_shown_to_owners_renewers_and_authorized_users() {
    let authorizer =
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let secured = Secured::start(&[TOKEN_KEY, authorizer, "super.users=User:alice"]);
    let shared = secured.client("bob").create_token(&["carol"], -1);
    secured.client("bob").create_token(&[], -1);
    secured.client("alice").create_token(&[], -1);
    let count = |caller, owners: Option<&[&'static str]>| {
        secured.client(caller).describe_tokens(owners).tokens.len()
    };
    assert_eq!(
        ["alice", "bob", "carol"].map(|caller| count(caller, None)),
        [3, 2, 1]
    );
    assert_eq!(count("alice", Some(&["carol"])), 1);
    assert_eq!(count("alice", Some(&[])), 0);
    assert_eq!(count("carol", Some(&["alice"])), 0);
    for version in versions(ApiKey::DESCRIBE_DELEGATION_TOKEN) {
        let response: DescribeDelegationTokenResponse = secured
            .client("carol")
            .call(version, &DescribeDelegationTokenRequest { owners: None });
        let token = &response.tokens[0];
        assert_eq!(
            (&*token.principal_name, &token.hmac, &token.renewers),
            ("bob", &shared.hmac, &users(&["carol"]))
        );
    }
}
