//! Applies an image to the topics that it changes, in turns. A failover changes every partition of a broker.
//!
//! The replicas that the image takes away go first and at once, so that no log is ever handled by an image that lacks it.
//! Any other keeps its role and its topic's settings until its turn. Clients are shown the image after the last turn, and
//! no further image comes and no partition moves before that.

use super::strays::Inventory;
use crate::mail::Outbox;
use crate::mutation::turn_length;
use crate::shard::Shard;
use crate::types::{Now, PartitionIndex};

/// The partitions of one turn, at a few microseconds each. A topic counts as one more.
const TURN_PARTITIONS: usize = 256;

/// How far an install has come.
pub(crate) struct InstallTurns {
    install: u64,
    /// Every shard keeps the preferred directories, until their replicas arrive on any.
    visits_all: bool,
    /// The position among the touched topics, and the next partition of that one.
    topic: usize,
    partition: PartitionIndex,
    /// The partitions in each log directory, once a new one has needed a place.
    crowds: Option<Vec<usize>>,
}

impl Shard {
    /// Takes the first turn. The first image needs no other, because the broker serves no client yet.
    pub(super) fn begin_install_turns(&mut self, now: Now, install: u64, out: &mut Outbox) {
        let change = self.lifecycle.installs[&install].change.clone();
        let removed = self.remove_departed(install, &change, out);
        self.await_steps(install, removed);
        self.lifecycle.install_turns = Some(InstallTurns {
            install,
            visits_all: !self.upkeep.preferred_dirs.is_empty(),
            topic: 0,
            partition: PartitionIndex(0),
            crowds: None,
        });
        match self.partitions.env().image_offset.0 < 0 {
            true => self.finish_install_turns(now, out),
            false => self.take_install_turn(now, out),
        }
    }

    pub(super) fn finish_install_turns(&mut self, now: Now, out: &mut Outbox) {
        while self.lifecycle.install_turns.is_some() {
            self.take_install_turn(now, out);
        }
    }

    pub(crate) fn take_install_turn(&mut self, now: Now, out: &mut Outbox) {
        let mut turns = (self.lifecycle.install_turns.take()).expect("an install has begun");
        let install = turns.install;
        let change = self.lifecycle.installs[&install].change.clone();
        let touched = match turns.visits_all {
            true => &change.touched,
            false => change.touched_on(self.partitions.env().id),
        };
        let (mut left, mut missing) = (turn_length(TURN_PARTITIONS), 0);
        while left > 0
            && let Some(id) = touched.get(turns.topic)
        {
            if let Some(topic) = change.image.topic_by_id(*id) {
                let mut partitions = topic.partitions.range(turns.partition..);
                let taken = partitions.by_ref().take(left).inspect(|_| left -= 1);
                let part = (&**topic, taken);
                missing +=
                    self.install_topic(now, install, part, &change.image, &mut turns.crowds, out);
                if let Some((next, _)) = partitions.next() {
                    turns.partition = *next;
                    break;
                }
            }
            left = left.saturating_sub(1);
            (turns.topic, turns.partition) = (turns.topic + 1, PartitionIndex(0));
        }
        self.await_steps(install, missing);
        if turns.topic < touched.len() {
            self.lifecycle.install_watch.count_step();
            self.lifecycle.install_turns = Some(turns);
            return;
        }
        let checkpoints = &mut self.control.checkpoints;
        let forgets = checkpoints.forget_departed(self.partitions.env(), install, &change);
        self.lifecycle.found = Inventory::default();
        (self.lifecycle).step_aside_without_logs(self.partitions.env_mut(), &change.image);
        let is_reviewing =
            self.lifecycle.review.is_some() && self.take_review_step(now, Some(install), out);
        self.await_steps(install, usize::from(forgets) + usize::from(is_reviewing));
        self.one_less(install, out);
    }

    fn await_steps(&mut self, install: u64, steps: usize) {
        let open = self.lifecycle.installs.get_mut(&install);
        open.expect("it is being installed").missing += steps;
    }
}
