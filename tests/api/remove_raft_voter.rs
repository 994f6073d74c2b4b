//! RemoveRaftVoter: a voter becomes an observer, if the quorum survives that.

use crate::broker;
use crate::members::until;
use crate::records::now_ms;
use crate::voters::Voters;
use millstream::wire::{
    DescribeQuorumPartitionResult, ErrorCode, RemoveRaftVoterRequest, RemoveRaftVoterResponse,
};

fn request(voter_id: usize) -> RemoveRaftVoterRequest<'static> {
    RemoveRaftVoterRequest {
        voter_id: voter_id as i32,
        ..Default::default()
    }
}

fn remove(voters: &Voters, voter_id: usize) -> ErrorCode {
    let response: RemoveRaftVoterResponse<'_> = voters.call(1, 0, &request(voter_id));
    response.error_code
}

#[test]
fn single_controller_keeps_its_only_voter() {
    let mut client = broker::shared().client();
    for (id, error) in [
        (9, ErrorCode::VOTER_NOT_FOUND),
        (1, ErrorCode::INVALID_REQUEST),
    ] {
        let response: RemoveRaftVoterResponse<'_> = client.call(0, &request(id));
        assert_eq!(response.error_code, error);
    }
}

#[test]
fn leader_is_removed_by_its_successor() {
    let voters = Voters::three();
    voters.wait_for_voters(&[1, 2, 3]);
    let leader = voters.leader(1);
    assert_eq!(remove(&voters, 9), ErrorCode::VOTER_NOT_FOUND);
    // The successor refuses until it has heard from the other voters, and a repeated request finds the voter gone.
    until(
        || remove(&voters, leader),
        |error| matches!(*error, ErrorCode::NONE | ErrorCode::VOTER_NOT_FOUND),
    );
    let others: Vec<usize> = (1..=3).filter(|id| *id != leader).collect();
    voters.wait_for_voters(&others);
    assert_eq!(voters.describe(1).observers[0].replica_id, leader as i32);
}

#[test]
fn removal_that_would_cost_the_majority_is_refused() {
    let mut voters = Voters::new(3).steady();
    voters.start(&[1, 2, 3]);
    voters.wait_for_voters(&[1, 2, 3]);
    voters.take(3).stop();
    let silent_ms = |quorum: &DescribeQuorumPartitionResult<'_>| {
        now_ms() - quorum.current_voters[2].last_fetch_timestamp
    };
    until(|| voters.describe(1), |quorum| silent_ms(quorum) > 1000);
    assert_eq!(remove(&voters, 2), ErrorCode::INVALID_REQUEST);
    assert_eq!(remove(&voters, 3), ErrorCode::NONE);
    voters.wait_for_voters(&[1, 2]);
}
