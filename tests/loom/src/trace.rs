//! The milestones that several shards write for one traced request.

#[allow(dead_code)]
#[path = "../../../src/broker/metrics/milestones.rs"]
mod milestones;

use crate::Model;
use crate::types::{NodeId, ShardId};
use loom::thread;
use milestones::{Milestone, Milestones};
use std::sync::Arc;

pub const LATEST_SHARD_SETS_THE_MILESTONE: Model = Model {
    name: "latest_shard_sets_the_milestone",
    run: two_owners,
    relies_on: &["fetch_max(Relaxed)"],
    failure: "the latest time is lost",
};

/// The end of an owner's thread stands for its response.
fn two_owners() {
    let milestones = Arc::new(Milestones::new(()));
    let owners = [(1, 100), (2, 200)].map(|(shard, at_us)| {
        let milestones = milestones.clone();
        thread::spawn(move || {
            if milestones.reach(Milestone::Committed, ShardId(shard), at_us) {
                milestones.set_follower(NodeId(shard.into()));
            }
        })
    });
    owners.into_iter().for_each(|it| it.join().unwrap());
    let latest = milestones.get(Milestone::Committed);
    assert_eq!(latest, Some((ShardId(2), 200)), "the latest time is lost");
    assert!(milestones.follower().is_some());
}
