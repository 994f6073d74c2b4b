//! What a cluster's audit has to know of mirror topics, whose high watermarks go back in two cases.

use super::settings::{CUTS, MIRROR, value};
use crate::world::World;
use millstream::internal::Round;
use millstream::metadata::Image;
use millstream::metrics::LogReport;

/// The offset to which the step between two images has a partition truncated.
pub fn new_cut(before: &Image, after: &Image, (topic, index): (&str, i32)) -> Option<i64> {
    let cuts = value(after, topic, CUTS).filter(|it| value(before, topic, CUTS) != Some(*it))?;
    cuts.split(',').find_map(|entry| {
        let (offset, _) = entry.strip_prefix(&format!("{index}:"))?.split_once(':')?;
        offset.parse().ok()
    })
}

/// Whether a leader may be truncating its log. Until that has ended it serves nothing, and reports its old offsets.
pub fn may_await_cut(world: &World<Round>, machine: usize, image: &Image, log: &LogReport) -> bool {
    let machine = &world.machines[machine];
    let now = machine.now(world.now_us());
    let mut served = (machine.nodes()).flat_map(|worker| worker.mirrored_partitions(now));
    value(image, &log.topic, CUTS).is_some()
        && !served.any(|it| *it.topic == *log.topic && it.partition == log.partition)
}

/// Whether a copy has committed no record. Its leader moves such a log to the source's log start offset before the
/// followers do, and its successor does so again.
pub fn is_empty_copy(image: &Image, log: &LogReport) -> bool {
    log.log_start == log.high_watermark && value(image, &log.topic, MIRROR).is_some()
}
