//! The requests by which `reconcile` observes and changes two real clusters.

use crate::cutover::{set_mirror, status};
use crate::link::Link;
use crate::reconcile::ledger::Changes;
use crate::reconcile::{Bound, Clusters, LocalGroup, Positions, Progress, Side, Snapshot};
use crate::timer::now_ms;
use crate::{Result, offsets};
use millstream_client::clock::wall_ms;
use millstream_client::internal::{At, CopyState, Part, Visibility, mirror_topic};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

/// The time in which the copy of an idle partition is confirmed: two waits of a fetch, and a little more.
const CONFIRMATION: Duration = Duration::from_millis(600);
/// Each may have 32 KiB.
const SETTINGS_PER_REQUEST: usize = 16;

impl Clusters for Link {
    fn now_ms(&self) -> i64 {
        now_ms()
    }

    fn partitions(&self) -> Vec<Part> {
        self.parts()
    }

    fn missing_partition(&self) -> Option<Part> {
        self.uncreated()
    }

    fn superseded_offsets(&self) -> (BTreeSet<String>, Changes) {
        self.ledger
            .superseded_offsets(&self.definition, &self.topics)
    }

    fn list_offsets(&mut self, side: Side, bound: Bound, parts: &[Part]) -> BTreeMap<Part, i64> {
        let cluster = match side {
            Side::Source => &mut self.source,
            Side::Local => &mut self.local,
        };
        match bound {
            Bound::Start => cluster.offsets(parts, At::Earliest, Visibility::HighWatermark),
            Bound::LastStable => cluster.offsets(parts, At::Latest, Visibility::LastStable),
            Bound::HighWatermark => cluster.ends(parts),
        }
    }

    fn progress(&mut self) -> Result<BTreeMap<Part, Progress>> {
        let status = status(&mut self.local.admin, &self.definition.name)?;
        let wall_to_monotonic_ms = now_ms() - wall_ms();
        let partitions = status.partitions.iter().map(|it| {
            let progress = Progress {
                is_copying: it.state == CopyState::Copying,
                has_gap: it.has_gap,
                complete_ms: status
                    .complete_ms_of(it)
                    .map(|ms| ms.saturating_add(wall_to_monotonic_ms)),
            };
            ((it.topic.clone(), it.partition), progress)
        });
        Ok(partitions.collect())
    }

    fn await_fetch(&mut self) -> Result<()> {
        std::thread::sleep(CONFIRMATION);
        self.source.refresh()
    }

    fn is_compacted_away(&mut self, part: &Part, offsets: Range<i64>) -> Result<bool> {
        self.source.is_compacted_away(part, offsets)
    }

    fn is_skip_accepted(&self, (topic, index): &Part, offset: i64) -> bool {
        let skips = self
            .topic(topic)
            .and_then(|it| it.settings.get(mirror_topic::SKIPS));
        let entry = format!("{index}:{offset}");
        skips.is_some_and(|list| list.split(',').any(|it| it == entry))
    }

    fn source_groups(&mut self, is_final: bool) -> Snapshot {
        offsets::source_groups(self, is_final)
    }

    fn local_groups(
        &mut self,
        snapshot: &Snapshot,
    ) -> Result<BTreeMap<String, Result<LocalGroup>>> {
        offsets::local_groups(self, snapshot)
    }

    fn commit(&mut self, id: &str, group: &LocalGroup, positions: &Positions) -> Result<()> {
        offsets::commit(&mut self.local, &self.definition.name, id, group, positions)
    }

    fn store(&mut self, changes: &Changes) -> Result<()> {
        let mut requests = changes.chunks(SETTINGS_PER_REQUEST);
        requests.try_for_each(|changes| set_mirror(&mut self.local.admin, changes))
    }
}
