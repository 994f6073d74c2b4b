//! When both clusters are at rest: reads each mirrored partition from both as a `read_committed` consumer, over both
//! tiers, and compares them.

use super::admin::Part;
use super::oracle::Status;
use super::run::Run;
use super::settings;
use crate::several::SCRATCH;
use crate::several::ledger::PartitionKey;
use millstream::batch::{HEADER_BYTES, Header, records, scan, verify};
use millstream::wire::*;
use std::collections::{BTreeMap, BTreeSet};

/// A record's key and value.
type Record = (Option<Vec<u8>>, Option<Vec<u8>>);

/// A partition as a consumer gets it.
#[derive(Default)]
struct Log {
    start: i64,
    end: i64,
    batches: Vec<(Header, Vec<u8>)>,
    /// The records that are not aborted, by offset.
    visible: BTreeMap<i64, Record>,
    aborted_batches: usize,
}

impl Log {
    /// Takes the batches of a response, and returns the offset after them.
    fn extend(&mut self, bytes: &[u8], mut aborted: Vec<FetchAbortedTransaction>) -> Option<i64> {
        let mut next = None;
        for (position, header) in scan(bytes) {
            let batch = &bytes[position..position + header.size()];
            // A flipped bit in an active segment may be served before it is repaired.
            let is_in_order = next.is_none_or(|next| next <= header.base_offset.0);
            if verify(batch).is_err() || !is_in_order {
                break;
            }
            next = Some(header.next_offset().0);
            self.batches.push((header, batch.to_vec()));
            let (base, producer) = (header.base_offset.0, header.producer_id.0);
            let covers = |it: &FetchAbortedTransaction| {
                it.producer_id == producer && it.first_offset <= base
            };
            let is_aborted = header.is_transactional() && aborted.iter().any(covers);
            self.aborted_batches += usize::from(is_aborted && !header.is_control());
            for record in records(&batch[HEADER_BYTES..]) {
                let record = record.expect("a valid record");
                if header.is_control() {
                    let kind = ControlRecord::decode_key(record.key.expect("a key")).ok();
                    aborted.retain(|it| !(kind == Some(control_type::ABORT) && covers(it)));
                } else if !is_aborted {
                    let [key, value] = [record.key, record.value].map(|it| it.map(<[u8]>::to_vec));
                    let offset = base + i64::from(record.offset_delta);
                    self.visible.insert(offset, (key, value));
                }
            }
        }
        next
    }

    /// Forgets what was written from that offset on.
    fn truncate(&mut self, end: i64) {
        self.batches.retain(|(it, _)| it.base_offset.0 < end);
        self.visible.retain(|offset, _| *offset < end);
        self.end = self.end.min(end);
    }

    /// The offset of the latest value of each key that is not deleted.
    fn keys(&self) -> BTreeMap<&Option<Vec<u8>>, i64> {
        let mut keys = BTreeMap::new();
        for (offset, (key, value)) in &self.visible {
            match value {
                Some(_) => keys.insert(key, *offset),
                None => keys.remove(key),
            };
        }
        keys
    }
}

impl Run<'_> {
    /// Checks the opened topics, and compares every copy whose source still exists.
    pub fn compare_topics(&mut self) {
        let sealed = std::mem::take(&mut self.oracle.sealed);
        for status in &sealed {
            let log = self.read(1, (&status.topic, status.key.1));
            self.check_opened(status, &log);
        }
        let (source, copy) = (self.image(self.source), self.image(self.copy()));
        let statuses = self.statuses();
        for name in self.selected() {
            let Some((original, topic)) = source.topic(name).zip(copy.topic(name)) else {
                continue;
            };
            if self.oracle.origins.get(&topic.id) != Some(&original.id) {
                continue;
            }
            for (index, _) in topic.partitions.iter() {
                let (part, key) = ((*name, index.0), (topic.id, index.0));
                let (theirs, mut own) =
                    (self.read(self.source, part), self.read(self.copy(), part));
                let is_compacted = settings::is_compacted(&copy, name);
                if !is_compacted {
                    self.check_gaps(name, key, &own);
                }
                let is_complete = match sealed.iter().find(|it| it.key == key) {
                    Some(status) => {
                        own.truncate(status.end);
                        // Producers may have replaced what the copy has lost since.
                        own.truncate(self.first_own_offset(&own, status));
                        self.oracle.is_promoted && !self.has_lost_since_sealing(status)
                    }
                    None => !statuses.iter().any(|it| it.key == key && it.stop.is_some()),
                };
                let ledger = self.sites[self.source].ledger.clone();
                let has_lost = (ledger.borrow_mut())
                    .promises((original.id, index.0))
                    .has_lost();
                if is_complete || !has_lost {
                    self.compare(part, (&theirs, &own), is_compacted, is_complete);
                }
            }
        }
    }

    fn read(&mut self, site: usize, part: Part<'_>) -> Log {
        let (start, end) = self.insist("ListOffsets", |run| run.bounds(site, part));
        let (mut next, mut log) = (start, Log::default());
        (log.start, log.end) = (start, end);
        let what = format!("reading {part:?} of site {site} to its high watermark");
        while next < end {
            next = self.insist(&what, |run| run.fetch(site, part, next, &mut log));
        }
        log
    }

    fn fetch(&mut self, site: usize, part: Part<'_>, offset: i64, log: &mut Log) -> Option<i64> {
        let partition = FetchPartition {
            partition: part.1,
            fetch_offset: offset,
            partition_max_bytes: 1 << 20,
            ..Default::default()
        };
        let topic = FetchTopic {
            topic: part.0.to_owned().into(),
            partitions: vec![partition].into(),
            ..Default::default()
        };
        let request = FetchRequest {
            max_wait_ms: 500,
            min_bytes: 1,
            max_bytes: 1 << 20,
            isolation_level: 1,
            topics: vec![topic].into(),
            ..Default::default()
        };
        let response = self.call_leader(site, part, 12, request)?;
        let body: FetchResponse<'_> = response.body();
        let result = &body.responses.first()?.partitions[0];
        let Records::Range { start, length } = result.records else {
            return None;
        };
        let aborted = result.aborted_transactions.clone().unwrap_or_default();
        log.extend(&response.frame[start..start + length], aborted)
    }

    fn check_gaps(&self, name: &str, key: PartitionKey, log: &Log) {
        for pair in log.batches.windows(2) {
            let end = pair[0].0.next_offset().0;
            self.oracle.check_contiguous(name, key, end, &pair[1].0);
        }
    }

    fn has_lost_since_sealing(&self, sealed: &Status) -> bool {
        let mut ledger = self.sites[1].ledger.borrow_mut();
        (ledger.promises(sealed.key)).has_lost_since(sealed.leader_epoch)
    }

    /// Where the batches begin that the copy's own leaders have written.
    fn first_own_offset(&self, log: &Log, sealed: &Status) -> i64 {
        let mut headers = log.batches.iter().map(|(header, _)| header);
        let first = headers.find(|it| it.leader_epoch.0 >= sealed.leader_epoch);
        first.map_or(log.end, |it| it.base_offset.0)
    }

    /// What was written after the sealing begins at the next offset, in a higher epoch and by other producers.
    fn check_opened(&self, sealed: &Status, log: &Log) {
        let first = self.first_own_offset(log, sealed);
        let is_compacted = settings::is_compacted(&self.image(1), &sealed.topic);
        assert!(
            first == sealed.end
                || is_compacted && first > sealed.end
                || self.has_lost_since_sealing(sealed),
            "{sealed:?} goes on at offset {first}"
        );
        let headers = log.batches.iter().map(|(header, _)| header);
        let (copied, own): (Vec<&Header>, Vec<_>) =
            headers.partition(|it| it.base_offset.0 < first);
        let ids = BTreeSet::from_iter(copied.iter().map(|it| it.producer_id.0));
        for header in own.iter().filter(|it| !it.is_control()) {
            let id = header.producer_id.0;
            assert!(
                header.leader_epoch.0 >= sealed.leader_epoch && (id < 0 || !ids.contains(&id)),
                "{sealed:?} is followed by {header:?}"
            );
            self.count("records after a cutover", header.record_count as usize);
        }
    }

    /// A copy that is not complete is a beginning of its source.
    fn compare(
        &self,
        part: Part<'_>,
        (theirs, own): (&Log, &Log),
        is_compacted: bool,
        is_complete: bool,
    ) {
        assert!(
            part.0 == SCRATCH || own.start == theirs.start,
            "{part:?} starts at {} in the copy, and at {} at the source",
            own.start,
            theirs.start
        );
        assert!(
            own.end == theirs.end
                || own.end < theirs.end && (!is_complete || theirs.start == theirs.end),
            "{part:?} ends at {} in the copy, and at {} at the source",
            own.end,
            theirs.end
        );
        for (offset, record) in own.visible.range(theirs.start..) {
            let original = theirs.visible.get(offset);
            // Only the keys of transactions are unique.
            let may_be_replaced = is_compacted && !self.scenario.has_transactions;
            assert!(
                original == Some(record) || original.is_none() && may_be_replaced,
                "{part:?}: the copy shows another record at offset {offset} than the source"
            );
        }
        self.count("aborted batches compared", own.aborted_batches);
        if is_complete && (is_compacted || self.scenario.has_transactions) {
            let (own, theirs) = (own.keys(), theirs.keys());
            assert_eq!(own, theirs, "{part:?}: the keys of the copy and the source");
            self.count(
                "compacted keys compared",
                own.len() * usize::from(is_compacted),
            );
        }
        if is_compacted {
            return;
        }
        let originals = theirs.batches.iter();
        let originals = BTreeMap::from_iter(originals.map(|(it, bytes)| (it.base_offset.0, bytes)));
        let retained = |(it, _): &&(Header, Vec<u8>)| it.next_offset().0 > theirs.start;
        for (header, bytes) in own.batches.iter().filter(retained) {
            assert!(
                originals.get(&header.base_offset.0) == Some(&bytes) || theirs.batches.is_empty(),
                "{part:?}: the source does not have the copy's {header:?}"
            );
            self.count("batches compared", 1);
        }
    }
}
