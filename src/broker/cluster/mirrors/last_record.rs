//! Compares the copy's last record with the source's, where no topic id or no leader epoch shows that the logs agree.
//!
//! ```text
//! read it here -> the source's log start and epoch -> fetch from its offset -> decompress -> compare -> fetch from the end
//! ```
//!
//! Records are compared rather than batches, which compaction rewrites on either side.

use super::Context;
use super::source::Source;
use crate::batch::{crc32c, records};
use crate::mail::{FetchedBatches, RecordRead};
use crate::mirror::{CopyLog, LastRecord, Stage};
use crate::types::{Now, Offset, PartitionId};

impl Source {
    pub(super) fn read_last_record(
        &mut self,
        id: PartitionId,
        log: &CopyLog,
        context: &mut Context<'_, '_>,
    ) {
        if log.committed < log.end {
            return self.retry(context.now, id, "its last records are not replicated yet");
        }
        let read = RecordRead {
            partition: id,
            offset: log.end.plus(-1),
            attempt: self.entries[&id].copy.attempt,
            is_of_source: false,
        };
        context
            .shard
            .replicator()
            .read_copied_record(context.now, read);
    }

    /// Takes the source's batch at the copy's last offset. The partition is not fetched until that is compared.
    pub(super) fn read_source_record(
        &mut self,
        id: PartitionId,
        batch: Vec<u8>,
        context: &mut Context<'_, '_>,
    ) {
        let entry = self.entries.get_mut(&id).expect("it was fetched");
        let lane = entry.lane.and_then(|key| self.lanes.get_mut(&key));
        let Some((lane, route)) = lane.zip(entry.copy.stage.route()) else {
            return;
        };
        lane.fetcher.unfollow(id);
        entry.copy.enter(Stage::Comparing(route), None);
        let read = RecordRead {
            partition: id,
            offset: entry.copy.fetch_offset(),
            attempt: entry.copy.attempt,
            is_of_source: true,
        };
        context
            .shard
            .replicator()
            .read_source_record(read, batch, context.io.out);
    }

    pub(super) fn on_record_read(
        &mut self,
        now: Now,
        read: RecordRead,
        result: Result<FetchedBatches, String>,
    ) {
        let (id, offset) = (read.partition, read.offset);
        if self.comparing(id, read.attempt).is_none() {
            return;
        }
        match result.map(|fetched| last_record(offset, &fetched)) {
            Ok(record) if read.is_of_source => self.compare_last_record(id, record.checksum),
            Ok(record) => {
                let entry = self.entries.get_mut(&id).expect("it is compared");
                entry.copy.on_last_record(record);
                if let Some(lane) = entry.lane.and_then(|key| self.lanes.get_mut(&key)) {
                    lane.add(id, read.attempt);
                }
            }
            Err(why) => {
                let side = if read.is_of_source { "source" } else { "copy" };
                self.retry(
                    now,
                    id,
                    format!("the {side}'s record at offset {offset} cannot be read: {why}"),
                );
            }
        }
    }

    /// Stops the partition, or has it copy, by the checksum of the source's record.
    pub(super) fn compare_last_record(&mut self, id: PartitionId, checksum: Option<u32>) {
        let entry = self.entries.get_mut(&id).expect("it is compared");
        if let Err(stop) = entry.copy.compare_last_record(checksum) {
            return self.stop(id, stop);
        }
        let lane = entry.lane.and_then(|key| self.lanes.get_mut(&key));
        if let Some((lane, route)) = lane.zip(entry.copy.stage.route()) {
            lane.follow(id, route, &mut entry.copy);
        }
    }
}

/// `fetched` has at most the record at that offset.
fn last_record(offset: Offset, fetched: &FetchedBatches) -> LastRecord {
    let batch = fetched.batches.first();
    let checksum = batch.and_then(|(header, selected)| {
        let record = records(selected).next()?.ok()?;
        let time = header.time_of(&record).0.to_be_bytes();
        let fields = [Some(&time[..]), record.key, record.value];
        Some(crc32c(&fields.map(Option::unwrap_or_default).concat()))
    });
    LastRecord {
        offset,
        epoch: batch.map(|(header, _)| header.leader_epoch),
        checksum,
    }
}
