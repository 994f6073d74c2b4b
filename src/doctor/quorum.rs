//! Whether the metadata quorum has a leader, and which voters keep up with it.

use millstream_client::internal::{AdminClient, Deadline, QUORUM_TIMEOUT, Quorum};
use millstream_client::{Error, Result};
use millstream_formats::wire::{ErrorCode, QuorumReplica};
use std::time::Duration;

/// How long a voter has to show that it is caught up. An idle follower of Apache Kafka fetches twice a second.
const CATCH_UP_WAIT: Duration = Duration::from_secs(3);
const CATCH_UP_POLL: Duration = Duration::from_millis(50);

/// The metadata quorum, as a broker's clients can observe it.
pub enum QuorumState {
    /// No controller is active. The error is that of DescribeQuorum.
    Leaderless(Error),
    /// The leader's description, and the voters that have its whole log.
    Led(Quorum, Vec<i32>),
}

impl QuorumState {
    /// It takes seconds if a voter is down.
    ///
    /// # Errors
    /// If no broker answers or the user may not describe the quorum. That says nothing about the controllers.
    pub fn observe(client: &mut AdminClient) -> Result<QuorumState> {
        client.brokers()?;
        let describe = || {
            let described = client.describe_quorum_within(QUORUM_TIMEOUT)?;
            let quorum = described.check("describe the quorum")?;
            quorum
                .ok_or_else(|| Error::Protocol("the controller did not describe its quorum".into()))
        };
        match caught_up_voters(describe, &[]) {
            Ok((quorum, caught_up)) => Ok(QuorumState::Led(quorum, caught_up)),
            Err(error) if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
                Err(error)
            }
            Err(error) if error.is_retriable() || error.code().is_some() => {
                Ok(QuorumState::Leaderless(error))
            }
            Err(error) => Err(error),
        }
    }
}

/// How many of `voters` must agree.
pub fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// The last description, and the voters, apart from `except`, that have the leader's whole log at some moment after this call
/// begins. One description cannot tell: a voter that has just died still shows no lag.
///
/// # Errors
/// Those of `describe`.
pub fn caught_up_voters<E>(
    mut describe: impl FnMut() -> std::result::Result<Quorum, E>,
    except: &[i32],
) -> std::result::Result<(Quorum, Vec<i32>), E> {
    let deadline = Deadline::after(CATCH_UP_WAIT);
    let mut quorum = describe()?;
    let mut since = leader_time(&quorum);
    loop {
        let others = || { quorum.voters.iter() }.filter(|it| !except.contains(&it.replica_id));
        let caught_up: Vec<i32> = others()
            .filter(|voter| is_caught_up(&quorum, voter, since))
            .map(|voter| voter.replica_id)
            .collect();
        if caught_up.len() == others().count() || deadline.left().is_none() {
            return Ok((quorum, caught_up));
        }
        std::thread::sleep(CATCH_UP_POLL);
        let next = describe()?;
        if next.epoch != quorum.epoch {
            // Another leader has another clock.
            since = leader_time(&next);
        }
        quorum = next;
    }
}

/// The leader's clock; `None` before DescribeQuorum v1, which added timestamps.
fn leader_time(quorum: &Quorum) -> Option<i64> {
    let leader = quorum.voter(quorum.leader);
    let leader = leader.or_else(|| {
        quorum
            .observers
            .iter()
            .find(|it| it.replica_id == quorum.leader)
    });
    Some(leader?.last_caught_up_timestamp).filter(|time| *time >= 0)
}

fn is_caught_up(quorum: &Quorum, voter: &QuorumReplica, since: Option<i64>) -> bool {
    match since {
        Some(since) => voter.last_caught_up_timestamp >= since,
        None => voter.log_end_offset >= quorum.high_watermark,
    }
}
