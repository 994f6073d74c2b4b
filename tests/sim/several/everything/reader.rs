//! The consumer that reads a whole partition from its leader on demand, with `read_committed`.

use super::copies::contents;
use crate::history::RecordId;
use crate::several::transactions::client::{Context, Response, Script, Target};
use millstream::batch::{HEADER_BYTES, Header, records, scan, verify};
use millstream::wire::*;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// One reading of a partition.
#[derive(Default)]
pub struct Pass {
    pub position: i64,
    /// It goes on to this offset, and then to the last stable offset.
    pub end: i64,
    pub served: BTreeMap<i64, RecordId>,
    /// What has last kept it from advancing.
    pub obstacle: Option<ErrorCode>,
    pub is_done: bool,
}

/// What the readers share with the run.
#[derive(Default)]
pub struct Passes {
    pub by_target: BTreeMap<Target, Pass>,
    /// The CRC and the base offset of each batch with a flipped bit in that offset, which the CRC does not cover. Such a
    /// batch counts as corrupt.
    pub misplaced: BTreeSet<(u32, i64)>,
    /// The offsets whose last intact copy an incident has destroyed. A reader that finds one corrupt skips it, as the
    /// manual prescribes.
    pub destroyed: BTreeSet<(Target, i64)>,
}

/// See the module.
pub struct Reader {
    target: Target,
    passes: Rc<RefCell<Passes>>,
}

impl Reader {
    pub fn new(target: Target, passes: Rc<RefCell<Passes>>) -> Reader {
        Reader { target, passes }
    }
}

impl Script for Reader {
    fn poll(&mut self, context: &mut Context<'_, '_>) {
        let passes = self.passes.borrow();
        let pass = passes.by_target.get(&self.target).filter(|it| !it.is_done);
        let Some((pass, (node, epoch))) = pass.zip(context.leader(self.target)) else {
            return;
        };
        let partition = FetchPartition {
            partition: self.target.1,
            current_leader_epoch: epoch,
            fetch_offset: pass.position,
            partition_max_bytes: 100_000,
            ..Default::default()
        };
        let topic = FetchTopic {
            topic: self.target.0.into(),
            partitions: vec![partition].into(),
            ..Default::default()
        };
        let request = FetchRequest {
            max_wait_ms: 200,
            min_bytes: 1,
            max_bytes: 100_000,
            isolation_level: 1,
            topics: vec![topic].into(),
            ..Default::default()
        };
        context.send_to(node, 12, &request);
    }

    fn on_response(&mut self, response: &Response, context: &mut Context<'_, '_>) {
        let body: FetchResponse<'_> = response.body();
        let result = &body.responses[0].partitions[0];
        let mut passes = self.passes.borrow_mut();
        let Passes {
            by_target,
            misplaced,
            destroyed,
        } = &mut *passes;
        let pass = by_target.get_mut(&self.target).expect("it has begun");
        let from = pass.position;
        pass.obstacle = Some(result.error_code).filter(|error| !error.is_none());
        match (result.error_code, &result.records) {
            (ErrorCode::OFFSET_OUT_OF_RANGE, _) => {
                pass.position = result.log_start_offset.max(from + 1);
                pass.is_done = pass.position >= pass.end;
            }
            (ErrorCode::NONE, &Records::Range { start, length }) => {
                let bytes = &response.frame[start..start + length];
                let mut aborted = result.aborted_transactions.clone().unwrap_or_default();
                for (position, header) in scan(bytes) {
                    let batch = &bytes[position..position + header.size()];
                    if verify(batch).is_err()
                        || misplaced.contains(&(header.crc, header.base_offset.0))
                    {
                        pass.obstacle = Some(ErrorCode::CORRUPT_MESSAGE);
                        break;
                    }
                    pass.consume(&header, batch, &mut aborted);
                }
                pass.is_done = pass.position >= pass.end.max(result.last_stable_offset);
            }
            _ => {}
        }
        if pass.obstacle == Some(ErrorCode::CORRUPT_MESSAGE)
            && destroyed.contains(&(self.target, pass.position))
        {
            pass.position += 1;
            pass.is_done = pass.position >= pass.end.max(result.last_stable_offset);
        }
        let has_advanced = pass.position > from;
        drop(passes);
        if has_advanced {
            self.poll(context);
        }
    }
}

impl Pass {
    /// Skips aborted batches as Kafka's consumer does.
    fn consume(
        &mut self,
        header: &Header,
        batch: &[u8],
        aborted: &mut Vec<FetchAbortedTransaction>,
    ) {
        let covers = |range: &FetchAbortedTransaction| {
            range.producer_id == header.producer_id.0 && range.first_offset <= header.base_offset.0
        };
        if header.is_control() {
            let key = records(&batch[HEADER_BYTES..]).find_map(|record| record.ok()?.key);
            if key.and_then(|key| ControlRecord::decode_key(key).ok()) == Some(control_type::ABORT)
            {
                aborted.retain(|range| !covers(range));
            }
        } else if !aborted.iter().any(covers) {
            let unread = contents(header, batch).filter(|(offset, _)| *offset >= self.position);
            self.served.extend(unread);
        }
        self.position = self.position.max(header.next_offset().0);
    }
}
