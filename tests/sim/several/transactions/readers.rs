//! The clients that check what is visible: a `read_committed` consumer, and a reader of committed offsets.

use super::client::{Context, Response, Script};
use super::request::group;
use crate::records::identify;
use crate::several::TOPIC;
use crate::several::plan::Plan;
use millstream::batch::{HEADER_BYTES, Header, records, scan};
use millstream::wire::*;
use std::collections::BTreeMap;

/// Consumes one partition from any replica, and skips aborted batches as Kafka's consumer does.
pub struct RecordReader {
    partition: i32,
    /// It reads again and again what the first reader has read, now from recovered or compacted segments.
    is_rereader: bool,
    brokers: Vec<i32>,
    position: i64,
    /// By producer id: the high watermark when its transaction was first read, and whether it was listed as aborted.
    open: BTreeMap<i64, (i64, bool)>,
}

impl RecordReader {
    /// Starts at offset 0.
    pub fn new(partition: i32, is_rereader: bool, plan: &Plan) -> RecordReader {
        let machines = plan.brokers.clone();
        RecordReader {
            partition,
            is_rereader,
            brokers: machines.map(|machine| plan.node(machine).0).collect(),
            position: 0,
            open: BTreeMap::new(),
        }
    }

    fn check_marker(&mut self, header: &Header, is_abort: bool) {
        if let Some((high_watermark, was_skipped)) = self.open.remove(&header.producer_id.0) {
            let (partition, offset) = (self.partition, header.base_offset.0);
            assert!(
                offset < high_watermark,
                "{TOPIC}-{partition}: the transaction that ends at {offset} was read at high watermark {high_watermark}"
            );
            assert_eq!(
                is_abort, was_skipped,
                "{TOPIC}-{partition}: the marker at {offset} contradicts the list of aborted transactions"
            );
        }
    }
}

impl Script for RecordReader {
    fn poll(&mut self, context: &mut Context<'_, '_>) {
        if self.is_rereader && (!context.stage.random.one_in(3) || context.is_idle()) {
            return;
        }
        let partition = FetchPartition {
            partition: self.partition,
            fetch_offset: self.position,
            partition_max_bytes: context.stage.random.magnitude(100, 20_000) as i32,
            ..Default::default()
        };
        let topic = FetchTopic {
            topic: TOPIC.into(),
            partitions: vec![partition].into(),
            ..Default::default()
        };
        let request = FetchRequest {
            max_wait_ms: *context.stage.random.pick(&[0, 500]),
            min_bytes: 1,
            max_bytes: 100_000,
            isolation_level: 1,
            topics: vec![topic].into(),
            ..Default::default()
        };
        if context.stage.random.one_in(4) {
            let node = *context.stage.random.pick(&self.brokers);
            context.send_to(node, 12, &request);
        } else {
            context.send((TOPIC, self.partition), 12, &request);
        }
    }

    fn on_response(&mut self, response: &Response, context: &mut Context<'_, '_>) {
        let body: FetchResponse<'_> = response.body();
        let result = &body.responses[0].partitions[0];
        // The fetch has no leader epoch, so a replica that lags or is deposed answers it too.
        let error = match result.error_code {
            ErrorCode::OFFSET_OUT_OF_RANGE | ErrorCode::OFFSET_NOT_AVAILABLE => {
                ErrorCode::NOT_LEADER_OR_FOLLOWER
            }
            error => error,
        };
        if context.retries(error) {
            return;
        }
        assert_eq!(error, ErrorCode::NONE);
        let Records::Range { start, length } = result.records else {
            panic!("no records in {result:?}")
        };
        let bytes = &response.frame[start..start + length];
        let mut aborted = result.aborted_transactions.clone().unwrap_or_default();
        let (from, mut visible) = (self.position, Vec::new());
        for (position, header) in scan(bytes) {
            if context.is_damaged(&bytes[position..position + header.size()], self.position) {
                break;
            }
            let (offset, producer) = (header.base_offset.0, header.producer_id.0);
            if context.history.is_compacted && offset > self.position {
                context.count("compacted ranges skipped");
            } else {
                assert_eq!(offset, self.position, "a gap in {TOPIC}-{}", self.partition);
            }
            assert!(
                offset < result.last_stable_offset,
                "{offset} is not stable: {result:?}"
            );
            self.position = header.next_offset().0;
            if context.history.is_compacted && header.record_count == 0 {
                continue;
            }
            let record = records(&bytes[position + HEADER_BYTES..position + header.size()]).next();
            let record = record.expect("one record").expect("a valid record");
            let covers = |range: &FetchAbortedTransaction| {
                range.producer_id == producer && range.first_offset <= offset
            };
            if header.is_control() {
                let is_abort = ControlRecord::decode_key(record.key.expect("a key")).ok()
                    == Some(control_type::ABORT);
                self.check_marker(&header, is_abort);
                aborted.retain(|range| !(is_abort && covers(range)));
                continue;
            }
            let is_aborted = aborted.iter().any(covers);
            self.open
                .entry(producer)
                .or_insert((result.high_watermark, is_aborted));
            if is_aborted {
                context.count("aborted batches skipped");
            } else {
                visible.push((offset, identify(record.value.expect("a value"))));
            }
        }
        let (history, counts) = (&mut *context.history, &mut context.ledger.counts);
        if self.is_rereader {
            counts.add("records read again", visible.len() as u64);
            history.on_reread(self.partition, from..self.position, &visible);
            if self.position >= history.position(self.partition) {
                self.position = 0;
                self.open.clear();
            }
        } else {
            counts.add("records read", visible.len() as u64);
            history.on_read(self.partition, self.position, &visible);
        }
    }
}

/// Fetches one worker's offset, with and without `require_stable`.
pub struct OffsetReader {
    worker: u32,
    require_stable: bool,
    /// The committed offset when the request was sent.
    floor: i64,
    /// The recipient and its epoch, if it was the leader then.
    leader: Option<(i32, i32)>,
}

impl OffsetReader {
    /// Has fetched nothing yet.
    pub fn new(worker: u32) -> OffsetReader {
        OffsetReader {
            worker,
            require_stable: false,
            floor: -1,
            leader: None,
        }
    }
}

impl Script for OffsetReader {
    fn poll(&mut self, context: &mut Context<'_, '_>) {
        if !context.stage.random.one_in(3) || context.is_idle() {
            return;
        }
        let (group_id, coordinator) = group(self.worker);
        self.require_stable = context.stage.random.percent(70);
        self.floor = context.history.committed_offset(self.worker);
        let topic = OffsetFetchTopic {
            name: TOPIC.into(),
            partition_indexes: vec![0],
            ..Default::default()
        };
        let request = OffsetFetchRequest {
            groups: vec![OffsetFetchGroup {
                group_id: group_id.into(),
                topics: Some(vec![topic]),
                ..Default::default()
            }],
            require_stable: self.require_stable,
            ..Default::default()
        };
        let recipient = context.send(coordinator, 8, &request);
        self.leader = context
            .leader(coordinator)
            .filter(|(node, _)| Some(*node) == recipient);
    }

    fn on_response(&mut self, response: &Response, context: &mut Context<'_, '_>) {
        let body: OffsetFetchResponse<'_> = response.body();
        if context.retries(body.groups[0].error_code) {
            return;
        }
        let result = &body.groups[0].topics[0].partitions[0];
        if self.require_stable && result.error_code == ErrorCode::UNSTABLE_OFFSET_COMMIT {
            context.history.stable_offsets.insert(self.worker, None);
            return context.count("unstable offsets");
        }
        assert_eq!(result.error_code, ErrorCode::NONE);
        let offset = result.committed_offset;
        if let Ok(number) = usize::try_from(offset) {
            context.history.on_visible(number, "the offset");
        }
        // A deposed coordinator serves stale offsets until it learns of the election, as in Kafka.
        let is_current =
            self.leader.is_some() && self.leader == context.leader(group(self.worker).1);
        if self.require_stable && is_current {
            assert!(
                offset >= self.floor,
                "worker {}: stable offset {offset} after the commit of {}",
                self.worker,
                self.floor
            );
            context
                .history
                .stable_offsets
                .insert(self.worker, Some(offset));
        }
    }
}
