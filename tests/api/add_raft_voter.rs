//! AddRaftVoter: an observer becomes a voter on request.

use crate::broker;
use crate::client::{Client, versions};
use crate::members::until;
use crate::voters::Voters;
use millstream::wire::{AddRaftVoterRequest, AddRaftVoterResponse, ApiKey, ErrorCode};

pub fn add(
    client: &mut Client,
    version: i16,
    voter_id: i32,
    timeout_ms: i32,
) -> AddRaftVoterResponse<'static> {
    client.call(
        version,
        &AddRaftVoterRequest {
            voter_id,
            timeout_ms,
            ..Default::default()
        },
    )
}

#[test]
fn single_controller_says_how_to_become_a_quorum() {
    for version in versions(ApiKey::ADD_RAFT_VOTER) {
        let response = add(&mut broker::shared().client(), version, 2, 1000);
        assert_eq!(response.error_code, ErrorCode::UNSUPPORTED_VERSION);
        assert!(
            response
                .error_message
                .unwrap()
                .contains("controller.quorum.bootstrap.servers")
        );
    }
}

#[test]
fn new_controller_observes_until_it_is_added() {
    let mut voters = Voters::new(3).steady();
    voters.quorum = voters.bootstrap_servers(&[1, 2]);
    voters.start(&[1, 2]);
    voters.wait_for_voters(&[1, 2]);
    assert_eq!(
        add(&mut voters.client(1), 0, 2, 1000).error_code,
        ErrorCode::DUPLICATE_VOTER
    );
    let absent = add(&mut voters.client(1), 0, 3, 100);
    assert_eq!(absent.error_code, ErrorCode::REQUEST_TIMED_OUT);
    assert!(
        absent
            .error_message
            .unwrap()
            .contains("has not contacted the quorum")
    );

    voters.start(&[3]);
    let is_listed = |quorum: &millstream::wire::DescribeQuorumPartitionResult<'_>| {
        quorum
            .observers
            .iter()
            .any(|observer| observer.replica_id == 3)
    };
    assert_eq!(
        until(|| voters.describe(1), is_listed).current_voters.len(),
        2
    );
    assert_eq!(
        add(&mut voters.client(2), 1, 3, 30_000).error_code,
        ErrorCode::NONE
    );
    voters.wait_for_voters(&[1, 2, 3]);
}
