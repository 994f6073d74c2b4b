//! When records were written, which the console asks for the lag of groups. Records are read off the shard.

use super::Readers;
use super::read::{LookUp, To};
use super::remote::latest_time_of;
use crate::log::Isolation;
use crate::mail::{Answer, Inspected, Outbox, ReadResult, TimePart};
use crate::shard::data::partitions::Partitions;
use crate::store::Want;
use crate::store::jobs::TellTime;
use crate::types::{Offset, ReturnTo};
use millstream_formats::internal::Waiting;
use std::io;

const LOG_TARGET: &str = "millstream::shard::data::readers::times";

/// Enough for a run of markers and the header behind it. The first batch comes whole.
const READ_BYTES: u64 = 4096;

impl Readers {
    /// Answers with the first unconsumed record at each of these offsets.
    pub(crate) fn times(
        &mut self,
        partitions: &mut Partitions,
        from: ReturnTo,
        parts: Vec<TimePart>,
        out: &mut Outbox,
    ) {
        // Logs that are being closed are not read any more.
        if parts.is_empty() || partitions.env().is_leaving {
            return out.answer(from, Answer::Inspected(Inspected::Times(Vec::new())));
        }
        let gather = self.times.open(from, parts.len());
        for part in parts {
            let Ok((slot, _)) = partitions.serving(part.partition) else {
                self.time_told(gather, part.index, None, out);
                continue;
            };
            let (partition, env) = partitions.slot_with_env(slot);
            if partition.store.log().is_remote_only(part.offset) {
                let time = latest_time_of(partition, env, part.offset);
                self.time_told(gather, part.index, time.map(Waiting::Since), out);
                continue;
            }
            let want = Want {
                offset: part.offset,
                bytes_max: READ_BYTES,
                isolation: Isolation::ReadUncommitted,
            };
            let index = part.index;
            self.look_up(
                partitions,
                slot,
                LookUp::new(To::Time { gather, index }, want),
                out,
            );
        }
    }

    /// Here is where the record lies.
    pub(super) fn time_place_found(
        &mut self,
        partitions: &mut Partitions,
        (gather, index): (u64, u32),
        offset: Offset,
        result: ReadResult,
        out: &mut Outbox,
    ) {
        match result.range {
            Some(range) => {
                // A file names its log directory only if there are several.
                partitions.env_mut().submit_in(
                    range.file.log_dir().unwrap_or(0),
                    TellTime { range, offset },
                    out,
                    move |readers: &mut Readers, _, _, read, out| {
                        readers.time_read(gather, index, read, out)
                    },
                );
            }
            None => self.time_told(gather, index, None, out),
        }
    }

    /// It is read.
    fn time_read(
        &mut self,
        gather: u64,
        index: u32,
        read: io::Result<Option<Waiting>>,
        out: &mut Outbox,
    ) {
        // The segment may have been deleted meanwhile. If the disk has failed, produces and fetches
        // report it.
        let time = read.unwrap_or_else(|error| {
            debug!(target: LOG_TARGET, "the time of a record: {error}");
            None
        });
        self.time_told(gather, index, time, out);
    }

    fn time_told(&mut self, gather: u64, index: u32, time: Option<Waiting>, out: &mut Outbox) {
        if let Some((to, parts)) = self.times.add(gather, index, time) {
            out.answer(to, Answer::Inspected(Inspected::Times(parts.into_vec())));
        }
    }
}
