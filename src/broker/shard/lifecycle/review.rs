//! A pass over all partitions of a shard, after an image has changed the broker's settings or the registrations of brokers.
//!
//! It follows the install's own turns, and takes one bounded step in each round of the event loop. The image is
//! acknowledged after the last step, so no further image comes and no partition moves meanwhile, and the response to a
//! change still means that it is in force. A partition whose topic has not changed keeps all of its previous settings
//! until its step; the delays of `upkeep::changed_settings` start with that step.

use crate::config::BrokerConfig;
use crate::mail::Outbox;
use crate::shard::Shard;
use crate::shard::data::{Life, PartitionSlot};
use crate::shard::replication::meet_brokers;
use crate::shard::upkeep::delay_retention;
use crate::types::Now;
use std::ops::Range;
use std::sync::Arc;

/// The slots of one step, at about a microsecond each.
const STEP_SLOTS: u64 = 256;
/// Resolving a topic's settings counts as this many slots.
const RESOLUTION_SLOTS: u64 = 16;

#[derive(Default)]
pub(crate) struct Review {
    next_slot: u32,
    /// Otherwise only the leaders look at their followers.
    has_new_settings: bool,
    /// The broker's configuration, if it has another retention clock. That applies to all partitions at once, so it waits
    /// until each of them has its delay.
    with_new_clock: Option<Arc<BrokerConfig>>,
    /// The installs that wait for the last step.
    installs: Vec<u64>,
}

impl Shard {
    /// Starts the pass, or starts it over. A changed configuration applies at once to what the broker does itself.
    pub(super) fn begin_review(&mut self, new_config: Option<Arc<BrokerConfig>>) {
        let review = self.lifecycle.review.get_or_insert_default();
        review.next_slot = 0;
        let Some(mut config) = new_config else {
            return;
        };
        let env = self.partitions.env_mut();
        review.has_new_settings = true;
        review.with_new_clock = None;
        if config.retention_clock != env.config.retention_clock {
            review.with_new_clock = Some(config.clone());
            Arc::make_mut(&mut config).retention_clock = env.config.retention_clock;
        }
        env.config = config;
    }

    /// Configures the next partitions, and returns their slots.
    fn configure_next(&mut self, now: Now) -> Range<u32> {
        let review = self.lifecycle.review.as_ref().expect("a pass has begun");
        let (first, has_new_settings) = (review.next_slot, review.has_new_settings);
        let has_new_clock = review.with_new_clock.is_some();
        let resolved_before = self.lifecycle.resolved.count();
        let mut end = first;
        while end < self.partitions.slot_count() {
            let resolved = self.lifecycle.resolved.count() - resolved_before;
            if u64::from(end - first) + resolved * RESOLUTION_SLOTS >= STEP_SLOTS {
                break;
            }
            if has_new_settings {
                self.reconfigure(now, PartitionSlot(end), has_new_clock);
            }
            end += 1;
        }
        first..end
    }

    fn reconfigure(&mut self, now: Now, slot: PartitionSlot, has_new_clock: bool) {
        let Some(partition) = self.partitions.get(slot) else {
            return;
        };
        if matches!(partition.state.life(), Life::Dying { .. }) {
            return;
        }
        let topic = partition.topic.clone();
        let image = self.partitions.env().newest_image.clone();
        let config = self.topic_config(&image, &topic);
        self.configure(now, slot, &config);
        if has_new_clock {
            // A segment can be older by either clock.
            let (partition, env) = self.partitions.slot_with_env(slot);
            let ageless = partition.retention_limits().without_age();
            if delay_retention(partition, ageless, &env.config, now) {
                self.upkeep.retention.look_again(slot);
            }
        }
    }

    /// Returns whether `install` has to wait for further steps.
    pub(crate) fn take_review_step(
        &mut self,
        now: Now,
        install: Option<u64>,
        out: &mut Outbox,
    ) -> bool {
        let slots = self.configure_next(now);
        let (image, end) = (self.partitions.env().newest_image.clone(), slots.end);
        meet_brokers(&mut self.partitions, now, slots, &image, out);
        let mut review = self.lifecycle.review.take().expect("a pass has begun");
        if end < self.partitions.slot_count() {
            review.next_slot = end;
            review.installs.extend(install);
            self.lifecycle.review = Some(review);
            self.lifecycle.install_watch.count_step();
            return true;
        }
        if let Some(config) = review.with_new_clock.take() {
            self.partitions.env_mut().config = config;
        }
        for waiting in std::mem::take(&mut review.installs) {
            self.one_less(waiting, out);
        }
        false
    }
}
