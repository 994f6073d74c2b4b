//! Throttles the balancer's copies to this broker, and no other replica.
//!
//! Kafka's throttles average over seconds, so a copy alternates between full speed and rest. Here each copy has an equal
//! share of the broker's rate and fetches it in small parts, because it shares its connection with in-sync replicas, whose
//! producers wait behind each part.

use crate::metadata::Image;
use crate::replica::{FetchPlan, Fetcher};
use crate::sorted::SortedMap;
use crate::types::{NodeId, Now, PartitionId};
use std::sync::Arc;

/// One fetch takes what a copy may get in this time, but no less than these bytes.
const PART_SECONDS: f64 = 0.02;
const PART_BYTES_MIN: f64 = (128 << 10) as f64;

/// A pause lasts a few seconds. After this time, in microseconds, its controller has been replaced by one without a
/// balancer, and the copies go on at this rate.
const PAUSE_US_MAX: u64 = 30_000_000;
const UNATTENDED_BYTES_PER_SECOND: u64 = 4 << 20;

#[derive(Default)]
pub(super) struct Pacer {
    /// The image that the copies were read from.
    image: Option<Arc<Image>>,
    /// Each copy's debt in bytes, and when it had that, in microseconds.
    copies: SortedMap<PartitionId, (f64, u64)>,
    /// Of each copy.
    bytes_per_second: f64,
    /// When the image's pause ends at the latest, in microseconds, and whether it has.
    pause: Option<(u64, bool)>,
}

impl Pacer {
    #[inline]
    pub(super) fn follow(&mut self, image: &Arc<Image>, node: NodeId, now: Now) {
        let is_overdue = matches!(self.pause, Some((end_us, false)) if end_us <= now.monotonic_us);
        if is_overdue || !self.image.as_ref().is_some_and(|it| Arc::ptr_eq(it, image)) {
            self.install(image, node, now);
        }
    }

    #[cold]
    fn install(&mut self, image: &Arc<Image>, node: NodeId, now: Now) {
        let mut rate = image.balancer_rate();
        let end_us = self
            .pause
            .map_or(now.monotonic_us + PAUSE_US_MAX, |(end_us, _)| end_us);
        self.pause = (rate == Some(0)).then_some((end_us, end_us <= now.monotonic_us));
        if matches!(self.pause, Some((_, true))) {
            rate = Some(UNATTENDED_BYTES_PER_SECOND);
        }
        let own = image
            .balancer_copies()
            .filter(|it| it.to == node && rate.is_some());
        let copies = own.map(|it| {
            (
                it.partition,
                (self.debt(it.partition, now), now.monotonic_us),
            )
        });
        self.copies = copies.collect();
        self.bytes_per_second =
            (rate.unwrap_or(0) as f64 / self.copies.len().max(1) as f64).max(1.0);
        self.image = Some(image.clone());
    }

    #[inline]
    pub(super) fn is_idle(&self) -> bool {
        self.copies.is_empty()
    }

    /// A copy may save up one part, so that the time which its fetches take is not lost.
    fn debt(&self, id: PartitionId, now: Now) -> f64 {
        self.copies.get(&id).map_or(0.0, |(bytes, at_us)| {
            let seconds = now.monotonic_us.saturating_sub(*at_us) as f64 / 1e6;
            (bytes - seconds * self.bytes_per_second).max(-PART_SECONDS * self.bytes_per_second)
        })
    }

    pub(super) fn on_fetched(&mut self, now: Now, id: PartitionId, bytes: usize) {
        if self.copies.contains_key(&id) {
            let debt = self.debt(id, now) + bytes as f64;
            self.copies.insert(id, (debt, now.monotonic_us));
        }
    }

    /// Leaves the copies that are in debt out of the next fetch. Returns how long that may wait for records, in ms.
    pub(super) fn hold_back(&self, now: Now, fetcher: &mut Fetcher) -> i32 {
        let mut wait_ms = i32::MAX;
        for &id in self.copies.keys() {
            let debt = self.debt(id, now);
            if debt > 0.0 && fetcher.follows(id) {
                let us = (debt / self.bytes_per_second * 1e6).ceil() as u64;
                fetcher.hold_back(now, now.monotonic_us.saturating_add(us), |it| it == id);
                wait_ms = wait_ms.min(us.div_ceil(1000).try_into().unwrap_or(i32::MAX));
            }
        }
        wait_ms
    }

    pub(super) fn limit(&self, plan: &mut FetchPlan, wait_ms: i32) {
        plan.wait_ms_max = plan.wait_ms_max.min(wait_ms);
        let part_bytes = (PART_SECONDS * self.bytes_per_second).max(PART_BYTES_MIN) as i32;
        for partition in &mut plan.partitions {
            if self.copies.contains_key(&partition.id) {
                partition.bytes_max = partition.bytes_max.min(part_bytes);
            }
        }
    }
}
