//! Why a metadata quorum has no leader, by the reports of the brokers that are also controllers.

use super::Health;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How long a tool that examines a cluster waits for DescribeQuorum. A failover takes less.
pub const QUORUM_TIMEOUT: Duration = Duration::from_secs(5);

/// The voters as one controller sees them. All members are node ids.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct QuorumHealth {
    /// The controller that reports.
    pub node: i32,
    /// All voters.
    pub voters: Vec<i32>,
    /// Those that it does not hear from.
    pub unreachable: Vec<i32>,
    /// Those whose journal has a damaged end.
    pub damaged: Vec<i32>,
    /// Those that run without the metadata that they had.
    pub empty: Vec<i32>,
}

impl QuorumHealth {
    fn unusable(&self) -> usize {
        self.unreachable.len() + self.damaged.len() + self.empty.len()
    }

    /// Says which voters are missing, if there are reports and none of them has a majority.
    pub fn outage<'a>(reports: impl IntoIterator<Item = &'a Health>) -> Option<String> {
        let reports = reports.into_iter().filter_map(|it| it.quorum.as_ref());
        let best = reports.min_by_key(|it| it.unusable())?;
        let count = best.voters.len();
        if 2 * best.unusable() < count {
            return None;
        }
        let unreachable = format!("is unreachable from node {}", best.node);
        let states = [
            (&best.unreachable, unreachable.as_str()),
            (&best.damaged, "has a damaged journal"),
            (&best.empty, "has lost its metadata"),
        ];
        let facts = states
            .iter()
            .flat_map(|(nodes, state)| nodes.iter().map(move |id| format!("voter {id} {state}")));
        Some(format!(
            "the metadata quorum needs {} of its {count} voters, but {}",
            count / 2 + 1,
            Vec::from_iter(facts).join(", and ")
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(node: i32, unreachable: &[i32], empty: &[i32]) -> Health {
        Health {
            quorum: Some(QuorumHealth {
                node,
                voters: vec![1, 2, 3],
                unreachable: unreachable.to_vec(),
                damaged: Vec::new(),
                empty: empty.to_vec(),
            }),
            ..Health::default()
        }
    }

    #[test]
    fn isolated_voter_does_not_prove_an_outage() {
        let isolated = report(1, &[2, 3], &[]);
        assert_eq!(QuorumHealth::outage([&Health::default()]), None);
        assert_eq!(
            QuorumHealth::outage([&isolated, &report(2, &[1], &[])]),
            None
        );
        assert_eq!(
            QuorumHealth::outage([&report(2, &[1], &[3])]).unwrap(),
            "the metadata quorum needs 2 of its 3 voters, but voter 1 is unreachable from node 2, and voter 3 has lost its metadata"
        );
    }
}
