//! Tiered storage on a shard: the services that talk to the remote tier, and the events that they get.

mod catalog;
mod copier;
mod restores;

use crate::mail::{Change, MetadataWaiter, Outbox, TiersMail};
use crate::mutation::turn_length;
use crate::shard::data::Partitions;
use crate::types::{Now, PartitionId, ShardId, TopicId};
use catalog::Catalog;
use copier::Copier;
pub(crate) use copier::{PurgeJobs, Resume};
use restores::Restores;
pub(crate) use restores::is_being_restored;
use std::sync::Arc;

/// The changed topics that the catalog follows in one round, at about a microsecond each.
const TURN_TOPICS: usize = 256;

#[derive(Default)]
pub(crate) struct Tiers {
    /// In use on shard 0.
    catalog: Catalog,
    pub(crate) restores: Restores,
    pub(crate) copier: Copier,
    /// The topics that images have changed, until the catalog has followed all of them.
    touched: Option<Vec<TopicId>>,
    /// [`Change::departing`] of the images since the last timeout. `None` if there was no image.
    departing: Option<Vec<TopicId>>,
    /// Refreshes that wait for the catalog to see the next image.
    early_refreshes: Vec<(PartitionId, MetadataWaiter)>,
}

impl Tiers {
    #[inline]
    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        if self.touched.is_some() {
            return Some(0);
        }
        match (self.catalog.poll_timeout(), self.copier.poll_timeout()) {
            (Some(catalog_us), Some(copier_us)) => Some(catalog_us.min(copier_us)),
            (catalog_us, copier_us) => catalog_us.or(copier_us),
        }
    }

    pub(crate) fn handle_timeout(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        out: &mut Outbox,
    ) {
        if let Some(touched) = &mut self.touched {
            let turn = touched.split_off(touched.len().saturating_sub(turn_length(TURN_TOPICS)));
            self.catalog.on_image(partitions, now, &turn, out);
        }
        if let Some(departing) = self.departing.take() {
            // A purge begins only after the catalog has seen the deletion.
            self.catalog.on_image(partitions, now, &departing, out);
            self.copier.on_image(partitions, now, &departing, out);
        }
        if self.touched.take_if(|touched| touched.is_empty()).is_some() {
            for (id, waiter) in std::mem::take(&mut self.early_refreshes) {
                self.refresh(partitions, now, id, waiter);
            }
        }
        self.catalog.handle_timeout(partitions, now);
        self.copier.handle_timeout(partitions, now, out);
    }

    /// An image is in force on a broker that has tiered storage.
    pub(crate) fn note_image(&mut self, shard: ShardId, change: &Change) {
        let touched = self.touched.get_or_insert_default();
        if shard == ShardId(0) {
            touched.extend(&change.touched);
        }
        (self.departing.get_or_insert_default()).extend(&change.departing);
    }

    /// Returns the ticket of a continuation to run.
    pub(crate) fn on_mail(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        mail: TiersMail,
    ) -> Option<u64> {
        match mail {
            TiersMail::Write(segment, waiter) => {
                self.catalog.write(partitions, now, &segment, waiter)
            }
            TiersMail::Refresh(id, waiter) => self.refresh(partitions, now, id, waiter),
            TiersMail::Published(id, segments) => {
                let is_followed = segments.is_some();
                let env = partitions.env_mut();
                match env.replace_remote_segments(id, segments) {
                    _ if env.is_closing_logs() => {}
                    _ if is_followed && env.owner(id) == env.id => {
                        self.copier.on_segments_changed(partitions, now, id);
                        self.restores.note(partitions, id);
                    }
                    Some(last) if !is_followed => self.copier.on_unfollowed(id, last),
                    _ => {}
                }
            }
            TiersMail::RecordsDeleted(id, mark) => {
                self.copier.on_records_deleted(partitions, now, id, mark)
            }
            TiersMail::Done(ticket) => return Some(ticket),
        }
        None
    }

    /// A new replica fetches as soon as it has its role, but the catalog follows it only once that metadata image is applied.
    fn refresh(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        id: PartitionId,
        waiter: MetadataWaiter,
    ) {
        let env = partitions.env();
        let awaits_image = self.touched.is_some() || !Arc::ptr_eq(&env.image, &env.newest_image);
        if awaits_image && !self.catalog.follows(id) {
            self.early_refreshes.push((id, waiter));
        } else {
            self.catalog.refresh(partitions, now, id, waiter);
        }
    }

    /// A partition has come from another shard.
    pub(crate) fn on_attached(&mut self, partitions: &Partitions, now: Now, id: PartitionId) {
        self.copier.on_segments_changed(partitions, now, id);
        self.restores.note(partitions, id);
    }
}
