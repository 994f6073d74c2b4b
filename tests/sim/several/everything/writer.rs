//! The producer of the scenario's own topics. It sends each batch once, with `acks=all`, and tells the oracle.

use super::oracle::{Oracle, Sent, key};
use super::scenario::Topic;
use crate::history::RecordId;
use crate::records::value;
use crate::several::ledger::Phase;
use crate::several::transactions::client::{Context, Response, Script, Target};
use millstream::batch::Builder;
use millstream::types::{LeaderEpoch, Offset, Timestamp};
use millstream::wire::{ProducePartition, ProduceRequest, ProduceResponse, ProduceTopic, Records};
use std::cell::RefCell;
use std::rc::Rc;

/// The length of a value, with which a few batches fill a segment.
const VALUE_BYTES: usize = 150;
/// After so many records the rate falls, because each compaction and scrub costs as much as the logs are long.
const FULL_RATE_RECORDS: u64 = 100;

/// See the module.
pub struct Writer {
    topics: Vec<&'static str>,
    oracle: Rc<RefCell<Oracle>>,
    next_number: u64,
    in_flight: Option<(Target, Vec<RecordId>, Sent)>,
}

impl Writer {
    pub fn new(topics: &[Topic], oracle: Rc<RefCell<Oracle>>) -> Writer {
        Writer {
            topics: topics.iter().map(|topic| topic.name).collect(),
            oracle,
            next_number: 0,
            in_flight: None,
        }
    }
}

impl Script for Writer {
    fn poll(&mut self, context: &mut Context<'_, '_>) {
        if context.stage.random.between(0, self.next_number) > FULL_RATE_RECORDS {
            return;
        }
        self.topics.rotate_left(1);
        let target = (self.topics[0], 0);
        let leader = context.leader(target);
        let Some((node, _)) = leader.filter(|_| context.ledger.phase == Phase::Running) else {
            return;
        };
        let numbers = self.next_number..self.next_number + context.stage.random.between(1, 3);
        self.next_number = numbers.end;
        let ids = numbers.map(|number| RecordId {
            producer: 0,
            number,
        });
        let (ids, now_ms) = (ids.collect::<Vec<_>>(), context.stage.wall_ms());
        let mut batch = Builder::new(Offset(0), LeaderEpoch(-1));
        for id in &ids {
            let (key, value) = (key(*id).to_be_bytes(), value(*id, VALUE_BYTES));
            batch.push(Timestamp(now_ms), Some(&key), Some(&value), &[]);
        }
        let batch = batch.finish();
        let bytes = batch.len();
        let partition = ProducePartition {
            index: target.1,
            records: Records::Bytes(batch.into()),
        };
        let topic = ProduceTopic {
            name: target.0.into(),
            partition_data: vec![partition].into(),
            ..Default::default()
        };
        let request = ProduceRequest {
            transactional_id: None,
            acks: -1,
            timeout_ms: 1_000,
            topic_data: vec![topic].into(),
        };
        if context.send_to(node, 11, &request).is_some() {
            let sent = self.oracle.borrow_mut().on_sent(target.0, bytes, now_ms);
            self.in_flight = Some((target, ids, sent));
        }
    }

    fn on_response(&mut self, response: &Response, _context: &mut Context<'_, '_>) {
        let (target, ids, sent) = self.in_flight.take().expect("a request was sent");
        let body: ProduceResponse<'_> = response.body();
        let result = &body.responses[0].partition_responses[0];
        if result.error_code.is_none() {
            let mut oracle = self.oracle.borrow_mut();
            for (offset, id) in (result.base_offset..).zip(ids) {
                oracle.on_acknowledged((target, offset, id), sent);
            }
        }
    }
}
