//! RemoveRaftVoter: a voter becomes an observer, if the quorum survives that.

use crate::broker;
use crate::client::Client;
use crate::members::until;
use crate::records::now_ms;
use crate::voters::Voters;
use millstream::wire::{
    DescribeQuorumPartitionResult, ErrorCode, RemoveRaftVoterRequest, RemoveRaftVoterResponse,
};

fn remove(client: &mut Client, voter_id: usize) -> ErrorCode {
    let request = RemoveRaftVoterRequest {
        voter_id: voter_id as i32,
        ..Default::default()
    };
    client
        .call::<RemoveRaftVoterResponse<'_>>(0, &request)
        .error_code
}

#[test]
fn single_controller_keeps_its_only_voter() {
    let mut client = broker::shared().client();
    assert_eq!(remove(&mut client, 9), ErrorCode::VOTER_NOT_FOUND);
    assert_eq!(remove(&mut client, 1), ErrorCode::INVALID_REQUEST);
}

#[test]
fn leader_is_removed_by_its_successor() {
    let voters = Voters::three();
    voters.wait_for_voters(&[1, 2, 3]);
    let leader = voters.leader(1);
    assert_eq!(remove(&mut voters.client(1), 9), ErrorCode::VOTER_NOT_FOUND);
    until(
        || remove(&mut voters.client(1), leader),
        |error| matches!(*error, ErrorCode::NONE | ErrorCode::VOTER_NOT_FOUND),
    );
    let others: Vec<usize> = (1..=3).filter(|id| *id != leader).collect();
    voters.wait_for_voters(&others);
    assert_eq!(voters.describe(1).observers[0].replica_id, leader as i32);
}

#[test]
fn removal_that_would_cost_the_majority_is_refused() {
    let mut voters = Voters::three();
    voters.wait_for_voters(&[1, 2, 3]);
    voters.take(3).stop();
    let silent_ms = |quorum: &DescribeQuorumPartitionResult<'_>| {
        now_ms() - quorum.current_voters[2].last_fetch_timestamp
    };
    until(|| voters.describe(1), |quorum| silent_ms(quorum) > 1000);
    assert_eq!(remove(&mut voters.client(1), 2), ErrorCode::INVALID_REQUEST);
    assert_eq!(remove(&mut voters.client(1), 3), ErrorCode::NONE);
    voters.wait_for_voters(&[1, 2]);
}
