//! Reads ranges of a topic's partitions, forwards or backwards, and merges their records by timestamp.
//!
//! A scan stops at a limit of records, bytes or time, and returns the ranges that it has not consumed. Scanning these
//! continues it with no record lost or repeated. Kafka can only fetch forwards, so a backward scan fetches a window
//! before its position, sized from the batches that it has seen.
//!
//! A record is merged only once every other partition has been read up to its time, so that pages are in order however
//! early a scan stops.

use super::records::{self, Decoding, fetch};
use super::{View, check, is_denial};
use crate::filter::{Content, Fields, Filter};
use millstream::batch::{self, Header};
use millstream::sorted::SortedMap;
use millstream_auth::internal::lock;
use millstream_client::clock::{MILLISECOND_NS, now_ns};
use millstream_client::internal::{Fetched, Wanted};
use millstream_client::{Error, Result};
use millstream_schemas::{self as schemas, Decoded, Payload, Side};
use regex::bytes::Regex;
use std::cell::OnceCell;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Mutex;
use std::thread;
use std::time::Duration;

/// Bytes of one Fetch response, unless its first batch is larger.
const FETCH_BYTES_MAX: usize = 256 << 10;
/// The same for a search, whose many fetches must each hold up a shard only briefly.
const SEARCH_FETCH_BYTES_MAX: usize = 64 << 10;
const FIRST_FETCH_BYTES: usize = 16 << 10;
/// The highest [`Scan::bytes_max`].
pub const SCAN_BYTES_MAX: usize = 64 << 20;
/// What a kept record or header costs beyond its bytes.
const OVERHEAD_BYTES: usize = 128;
/// More than a GUID and the indexes of any Protobuf message take.
const ID_HEADER_BYTES_MAX: usize = 128;
/// A search reads at most about 16 MB/s, to spare producers.
const SEARCH_NS_PER_BYTE: u64 = 60;
const SEARCH_NS: u64 = 1000 * MILLISECOND_NS;
const SCAN_NS: u64 = 5000 * MILLISECOND_NS;

/// What to read.
pub struct Scan<'a> {
    pub topic: &'a str,
    pub is_backward: bool,
    pub is_committed_only: bool,
    /// Matched against keys, values and headers.
    pub pattern: Option<Regex>,
    /// Matched against the fields of keys and values, as they are decoded, and against headers.
    pub filter: Option<Filter>,
    /// With 0, the matches are only counted.
    pub records_max: usize,
    /// It stops once it has decompressed and kept this much.
    pub bytes_max: usize,
    /// Keys, values and headers are cut to this length.
    pub field_bytes_max: usize,
    pub headers_max: usize,
    /// With it, keys and values are also decoded, and the pattern is matched against their text too.
    pub decoding: Option<Mutex<Decoding<'a>>>,
}

/// The offsets of a partition that a scan has yet to consume.
pub struct Span {
    pub partition: i32,
    pub offsets: Range<i64>,
    /// The timestamp that an earlier scan has reached here.
    pub reached: Option<i64>,
}

impl Span {
    pub fn new(partition: i32, offsets: Range<i64>) -> Span {
        Span {
            partition,
            offsets,
            reached: None,
        }
    }
}

/// A key, a value, or either part of a header.
pub struct Field {
    pub bytes: Vec<u8>,
    /// Its length before it was cut.
    pub size: usize,
    /// For a key or value that a format applies to: its text, or why there is none.
    pub decoded: Option<Box<std::result::Result<Text, String>>>,
}

/// A decoded key or value.
pub struct Text {
    pub decoded: Decoded,
    /// The length of its text before it was cut.
    pub size: usize,
}

pub struct Record {
    pub partition: i32,
    pub offset: i64,
    pub timestamp: i64,
    pub batch: Header,
    pub key: Option<Field>,
    pub value: Option<Field>,
    pub headers: Vec<(Field, Option<Field>)>,
    pub header_count: usize,
    /// The headers that name the schemas of the key and the value, until the record is decoded.
    id_headers: [Option<Vec<u8>>; 2],
    /// The examined records of its fetch from this one on, in the order of the scan. A scan that stops here leaves them.
    examined_from_here: u64,
}

#[derive(Default)]
pub struct Outcome {
    pub records: Vec<Record>,
    /// The ranges that continue the scan, by partition.
    pub rest: Vec<Span>,
    /// The records that were consumed, and so are not in `rest`.
    pub scanned_records: u64,
    /// The matches among them.
    pub matches: u64,
    /// How many of `records` were decoded, if decoding ran out of time or memory.
    pub exhausted_after: Option<usize>,
    pub scanned_bytes: usize,
    /// Whether a partition could not be read. The view's warnings say why.
    pub has_failed: bool,
}

/// The progress in one range.
struct Cursor {
    partition: i32,
    unread: Range<i64>,
    /// Read but not merged, in the order of the scan.
    found: VecDeque<Record>,
    /// The timestamp of the last record that was read, in the order of the scan.
    reached: Option<i64>,
    /// The number of offsets to fetch next, when scanning backwards.
    window: i64,
    fetch_bytes: usize,
    /// Fetches that gave it a whole batch.
    turns: u32,
    has_failed: bool,
}

impl Scan<'_> {
    pub fn run(&self, view: &View<'_>, ranges: Vec<Span>) -> Result<Outcome> {
        if !self.is_search() {
            return self.merge(view, ranges);
        }
        // A thread that is merely nice finishes its time slice before a shard that wakes up gets the core.
        thread::scope(|scope| {
            let builder = thread::Builder::new().name("console-search".into());
            let search = builder.spawn_scoped(scope, move || {
                millstream::sys::cpu::yield_to_all();
                self.merge(view, ranges)
            });
            match search {
                Ok(search) => search.join().expect("a panic ends the process"),
                Err(error) => Err(Error::Network(format!("cannot start a thread: {error}"))),
            }
        })
    }

    fn is_search(&self) -> bool {
        self.pattern.is_some() || self.filter.is_some()
    }

    fn fetch_bytes_max(&self) -> usize {
        match self.is_search() {
            true => SEARCH_FETCH_BYTES_MAX,
            false => FETCH_BYTES_MAX,
        }
    }

    fn merge(&self, view: &View<'_>, ranges: Vec<Span>) -> Result<Outcome> {
        let is_search = self.is_search();
        let started_ns = now_ns();
        let deadline_ns = started_ns + if is_search { SEARCH_NS } else { SCAN_NS };
        let mut cursors: Vec<Cursor> = ranges.into_iter().map(Cursor::new).collect();
        let mut outcome = Outcome::default();
        let mut spent_bytes = 0;
        while self.records_max == 0 || outcome.records.len() < self.records_max {
            let open = cursors.iter_mut().filter(|cursor| cursor.is_open());
            let Some(next) = open.min_by_key(|cursor| self.rank(cursor)) else {
                break;
            };
            if let Some(record) = next.found.pop_front() {
                outcome.records.push(record);
                outcome.matches += 1;
                continue;
            }
            if spent_bytes >= self.bytes_max || now_ns() >= deadline_ns {
                break;
            }
            let shares = self.plan(view, &mut cursors);
            self.fill(view, &shares, &mut cursors, &mut outcome, &mut spent_bytes)?;
            if is_search {
                let due_ns = started_ns + outcome.scanned_bytes as u64 * SEARCH_NS_PER_BYTE;
                let pause_ns = due_ns.min(deadline_ns).saturating_sub(now_ns());
                thread::sleep(Duration::from_nanos(pause_ns));
            }
        }
        for cursor in cursors {
            outcome.has_failed |= cursor.has_failed;
            outcome.scanned_records -= cursor.examined_but_left();
            let rest = cursor.rest(self.is_backward);
            if !rest.offsets.is_empty() {
                outcome.rest.push(rest);
            }
        }
        if let Some(decoding) = &self.decoding {
            let mut decoding = lock(decoding);
            let mut decoded = 0;
            for record in &mut outcome.records {
                self.decode(&mut decoding, record);
                decoded += usize::from(!decoding.is_exhausted);
            }
            outcome.exhausted_after = decoding.is_exhausted.then_some(decoded);
            if let Some(warning) = decoding.warning.take() {
                view.warn(warning);
            }
        }
        Ok(outcome)
    }

    /// Decodes a merged record, and then cuts it. Most of the records that a scan keeps are never merged.
    fn decode(&self, decoding: &mut Decoding<'_>, record: &mut Record) {
        let [key, value] =
            [&record.key, &record.value].map(|field| field.as_ref().map(|it| &it.bytes[..]));
        let [key_id, value_id] = std::mem::take(&mut record.id_headers);
        let outcomes = [(Side::Key, key, key_id), (Side::Value, value, value_id)].map(
            |(side, bytes, id_header)| {
                Some(decoding.decode(&Payload {
                    topic: self.topic,
                    side,
                    bytes: bytes?,
                    key,
                    id_header: id_header.as_deref(),
                }))
            },
        );
        for (field, outcome) in [&mut record.key, &mut record.value]
            .into_iter()
            .zip(outcomes)
        {
            let Some((field, outcome)) = field.as_mut().zip(outcome) else {
                continue;
            };
            field.bytes.truncate(self.field_bytes_max);
            field.decoded = match outcome {
                schemas::Outcome::Raw => None,
                schemas::Outcome::Failed(reason) => Some(Box::new(Err(reason.to_string()))),
                schemas::Outcome::Decoded(mut decoded) => {
                    let size = decoded.text.len();
                    decoded
                        .text
                        .truncate(decoded.text.floor_char_boundary(self.field_bytes_max));
                    decoded.text.shrink_to_fit();
                    decoding.keep(decoded.text.len());
                    Some(Box::new(Ok(Text { decoded, size })))
                }
            };
        }
    }

    /// The order of the merge, the lowest first. A cursor whose time is unknown precedes all others.
    fn rank(&self, cursor: &Cursor) -> Option<(i128, i64)> {
        let (time, partition) = (i128::from(cursor.time()?), i64::from(cursor.partition));
        Some(match self.is_backward {
            true => (-time, -partition),
            false => (time, partition),
        })
    }

    /// One request for each leader, for the cursors that have nothing to merge. The cursor that the merge waits for goes
    /// first, where it is sure to get a batch.
    fn plan(
        &self,
        view: &View<'_>,
        cursors: &mut [Cursor],
    ) -> SortedMap<i32, Vec<(usize, Wanted)>> {
        let mut hungry: Vec<(usize, &mut Cursor)> = cursors
            .iter_mut()
            .enumerate()
            .filter(|(_, cursor)| cursor.found.is_empty() && cursor.is_open())
            .collect();
        hungry.sort_by_key(|(_, cursor)| self.rank(cursor));
        let mut shares: SortedMap<i32, Vec<(usize, Wanted)>> = SortedMap::new();
        let mut planned_bytes: BTreeMap<i32, usize> = BTreeMap::new();
        for (index, cursor) in hungry {
            let partition = cursor.partition;
            let Some(leader) = view.leader(self.topic, partition) else {
                view.warn(format!("Partition {partition} has no leader."));
                cursor.has_failed = true;
                continue;
            };
            let bytes = planned_bytes.entry(leader).or_default();
            let share = shares.entry(leader).or_default();
            if *bytes + cursor.fetch_bytes <= self.fetch_bytes_max()
                && share.iter().all(|(_, other)| other.partition != partition)
            {
                *bytes += cursor.fetch_bytes;
                share.push((index, cursor.wanted(self.is_backward)));
            }
        }
        shares
    }

    fn fill(
        &self,
        view: &View<'_>,
        shares: &SortedMap<i32, Vec<(usize, Wanted)>>,
        cursors: &mut [Cursor],
        outcome: &mut Outcome,
        spent_bytes: &mut usize,
    ) -> Result<()> {
        let responses = view.query_each(shares, |admin, _, share| {
            let wanted: Vec<Wanted> = share.iter().map(|(_, wanted)| *wanted).collect();
            fetch(admin, self.topic, &wanted, self.is_committed_only)
        });
        for (leader, share) in shares {
            for (place, (index, wanted)) in share.iter().enumerate() {
                let cursor = &mut cursors[*index];
                let Some(response) = responses.get(leader) else {
                    cursor.has_failed = true;
                    continue;
                };
                let mut response = response.iter();
                let Some(fetched) = response.find(|part| part.partition == wanted.partition) else {
                    continue;
                };
                let operation = format!("read partition {}", wanted.partition);
                let read = check(&operation, fetched.error, None).and_then(|()| {
                    self.read(
                        cursor,
                        wanted.offset,
                        fetched,
                        place == 0,
                        outcome,
                        spent_bytes,
                    )
                });
                match read {
                    Ok(()) => {}
                    Err(error) if error.code().is_some_and(is_denial) => return Err(error),
                    Err(error) => {
                        view.warn(error.to_string());
                        cursor.has_failed = true;
                    }
                }
            }
        }
        Ok(())
    }

    /// Moves a cursor over the batches that were fetched from `offset` on.
    fn read(
        &self,
        cursor: &mut Cursor,
        offset: i64,
        fetched: &Fetched,
        is_first: bool,
        outcome: &mut Outcome,
        spent_bytes: &mut usize,
    ) -> Result<()> {
        let Range { start, end } = cursor.unread.clone();
        // The offsets that these batches account for, and the part of them whose matches were all kept.
        let mut covered = offset..offset;
        let mut kept = start..end;
        let mut found: VecDeque<Record> = VecDeque::new();
        // Short headers take many times their encoded size, so one batch can exceed the budget.
        let mut found_bytes = 0usize;
        let (mut bytes, mut largest) = (0usize, 0usize);
        // The examined records in `kept`, numbered by ascending offset.
        let mut examined = 0u64..0;
        let (mut counted, mut reached) = (0, None);
        let mut batches = records::batches(fetched);
        while covered.end < kept.end && *spent_bytes < self.bytes_max {
            let Some(batch) = batches.next().transpose()? else {
                break;
            };
            covered.start = covered.start.min(batch.header.base_offset.0);
            covered.end = covered.end.max(batch.header.next_offset().0);
            (bytes, largest) = (bytes + batch.size, largest.max(batch.size));
            *spent_bytes += batch.inflated_size();
            outcome.scanned_bytes += batch.inflated_size();
            let Some(contents) = &batch.contents else {
                continue;
            };
            let header = &contents.header;
            for record in batch::records(&contents.records) {
                let record = record.map_err(|fault| records::corrupt(fetched, header, fault))?;
                let at = header.offset_of(&record).0;
                covered.start = covered.start.min(at);
                if !kept.contains(&at) {
                    continue;
                }
                if !self.is_backward || reached.is_none() {
                    reached = Some(header.time_of(&record).0);
                }
                let is_match = self.matches(&record);
                if !is_match || self.records_max == 0 {
                    counted += u64::from(is_match);
                    examined.end += 1;
                    continue;
                }
                if found.len() == self.records_max || found_bytes >= self.bytes_max {
                    if !self.is_backward {
                        kept.end = at;
                        break;
                    }
                    if let Some(dropped) = found.pop_front() {
                        kept.start = dropped.offset.saturating_add(1);
                        examined.start = dropped.examined_from_here + 1;
                        reached = Some(dropped.timestamp);
                        found_bytes -= dropped.cost();
                    }
                }
                let mut record = self.keep(cursor.partition, header, &record);
                // Until the range is known, it holds the record's number.
                record.examined_from_here = examined.end;
                examined.end += 1;
                found_bytes += record.cost();
                found.push_back(record);
            }
        }
        *spent_bytes += found_bytes;
        if bytes == 0 {
            if !is_first || *spent_bytes >= self.bytes_max {
                cursor.fetch_bytes = (4 * cursor.fetch_bytes).min(self.fetch_bytes_max());
                return Ok(());
            }
            let readable_end = match self.is_committed_only {
                true => fetched.last_stable_offset,
                false => fetched.high_watermark,
            };
            if !fetched.bytes.is_empty() || readable_end < end {
                let partition = cursor.partition;
                let message =
                    format!("Partition {partition} has no readable batch at offset {offset}.");
                return Err(Error::Protocol(message));
            }
            // Compaction has removed everything from here on.
            covered.end = end;
        }
        cursor.turns += 1;
        if self.is_backward && covered.end < end {
            cursor.window = (covered.end.saturating_sub(offset) / 2).max(1);
            return Ok(());
        }
        outcome.scanned_records += examined.end - examined.start;
        outcome.matches += counted;
        for record in &mut found {
            let number = record.examined_from_here;
            record.examined_from_here = match self.is_backward {
                true => number + 1 - examined.start,
                false => examined.end - number,
            };
        }
        cursor.reached = reached.or(cursor.reached);
        if self.is_backward {
            cursor.unread.end = covered.start.max(kept.start);
            cursor.found = found.into_iter().rev().collect();
        } else {
            cursor.unread.start = covered.end.min(kept.end);
            cursor.found = found;
        }
        let offsets = covered.end.saturating_sub(covered.start).max(1);
        self.resize(cursor, (bytes as f64 / offsets as f64).max(0.01), largest);
        Ok(())
    }

    fn resize(&self, cursor: &mut Cursor, bytes_per_offset: f64, largest_batch: usize) {
        let fitting = (self.fetch_bytes_max() as f64 * 0.7 / bytes_per_offset) as i64;
        // Offsets may be sparse, so even a plain scan looks further with each turn.
        let needed = match self.is_search() || self.records_max == 0 {
            true => i64::MAX,
            false => (self.records_max.min(1 << 20) as i64) << (cursor.turns - 1).min(30),
        };
        let left = cursor.unread.end.saturating_sub(cursor.unread.start);
        cursor.window = fitting.min(needed).min(left).max(1);
        let bytes = (cursor.window as f64 * bytes_per_offset * 1.25) as usize + largest_batch;
        cursor.fetch_bytes = bytes.clamp(1024, self.fetch_bytes_max());
    }

    fn matches(&self, record: &batch::Record<'_>) -> bool {
        let candidate = Candidate {
            scan: self,
            record,
            decoded: Default::default(),
        };
        (self.pattern.as_ref()).is_none_or(|pattern| candidate.contains(pattern))
            && (self.filter.as_ref()).is_none_or(|filter| filter.matches(&candidate))
    }

    /// The key or the value, if it is to be decoded.
    fn payload<'r>(&'r self, record: &batch::Record<'r>, side: Side) -> Option<Payload<'r>> {
        let decoding = self.decoding.as_ref()?;
        let payload = Payload {
            topic: self.topic,
            side,
            bytes: match side {
                Side::Key => record.key?,
                Side::Value => record.value?,
            },
            key: record.key,
            id_header: side.find_header(record.headers),
        };
        lock(decoding).applies_to(&payload).then_some(payload)
    }

    fn keep(&self, partition: i32, header: &Header, record: &batch::Record<'_>) -> Record {
        let cut = |bytes: &[u8], bytes_max: usize| Field {
            bytes: bytes[..bytes.len().min(bytes_max)].to_vec(),
            size: bytes.len(),
            decoded: None,
        };
        let field = |bytes: &[u8]| cut(bytes, self.field_bytes_max);
        let payloads = [Side::Key, Side::Value].map(|side| self.payload(record, side));
        let [key, value] = payloads
            .each_ref()
            .map(|it| it.as_ref().map(|it| cut(it.bytes, usize::MAX)));
        let headers = record.headers.take(self.headers_max);
        Record {
            partition,
            offset: header.offset_of(record).0,
            timestamp: header.time_of(record).0,
            batch: *header,
            key: key.or_else(|| record.key.map(field)),
            value: value.or_else(|| record.value.map(field)),
            headers: headers
                .map(|(name, value)| (field(name), value.map(field)))
                .collect(),
            header_count: record.headers.len(),
            id_headers: payloads.map(|it| Some(cut(it?.id_header?, ID_HEADER_BYTES_MAX).bytes)),
            examined_from_here: 0,
        }
    }
}

/// A record that a search examines. Its key and its value are decoded at most once.
struct Candidate<'a, 'scan> {
    scan: &'a Scan<'scan>,
    record: &'a batch::Record<'a>,
    decoded: [OnceCell<Option<Decoded>>; 2],
}

impl Candidate<'_, '_> {
    fn decoded(&self, side: Side) -> Option<&Decoded> {
        let decode = || {
            let payload = self.scan.payload(self.record, side)?;
            match lock(self.scan.decoding.as_ref()?).decode(&payload) {
                schemas::Outcome::Decoded(decoded) => Some(decoded),
                schemas::Outcome::Raw | schemas::Outcome::Failed(_) => None,
            }
        };
        self.decoded[side as usize].get_or_init(decode).as_ref()
    }

    fn contains(&self, pattern: &Regex) -> bool {
        let record = self.record;
        let headers = record.headers.flat_map(|(name, value)| [Some(name), value]);
        let raw = [record.key, record.value].into_iter().chain(headers);
        let sides = [Side::Key, Side::Value].into_iter();
        let decoded = sides.map(|side| Some(self.decoded(side)?.text.as_bytes()));
        let mut texts = raw.chain(decoded).flatten();
        texts
            .any(|it| pattern.is_match(it) || unescaped(it).is_some_and(|it| pattern.is_match(&it)))
    }
}

/// JSON with the escapes in its strings resolved, if it has any.
fn unescaped(json: &[u8]) -> Option<Vec<u8>> {
    if !json.contains(&b'\\') {
        return None;
    }
    let (mut text, mut rest) = (Vec::with_capacity(json.len()), json);
    while let Some(quote) = rest.iter().position(|byte| *byte == b'"') {
        let mut strings =
            serde_json::Deserializer::from_slice(&rest[quote..]).into_iter::<String>();
        let Some(Ok(string)) = strings.next() else {
            break;
        };
        text.extend(&rest[..=quote]);
        text.extend(string.bytes().chain(*b"\""));
        rest = &rest[quote + strings.byte_offset()..];
    }
    text.extend(rest);
    Some(text)
}

impl Fields for Candidate<'_, '_> {
    fn payload(&self, side: Side) -> Content<'_> {
        match (self.decoded(side), side) {
            (Some(decoded), _) if decoded.is_json => Content::Json(&decoded.text),
            (Some(decoded), _) => Content::Bytes(decoded.text.as_bytes()),
            (None, Side::Key) => self.record.key.into(),
            (None, Side::Value) => self.record.value.into(),
        }
    }

    fn headers(&self, name: &str) -> impl Iterator<Item = Content<'_>> {
        let named = (self.record.headers).filter(move |(own, _)| *own == name.as_bytes());
        named.map(|(_, value)| value.into())
    }
}

impl Record {
    /// The memory that it takes, roughly.
    fn cost(&self) -> usize {
        let headers = self
            .headers
            .iter()
            .flat_map(|(name, value)| [Some(name), value.as_ref()]);
        let fields = [self.key.as_ref(), self.value.as_ref()]
            .into_iter()
            .chain(headers);
        fields
            .map(|field| OVERHEAD_BYTES + field.map_or(0, |field| field.bytes.len()))
            .sum()
    }
}

impl Cursor {
    fn new(span: Span) -> Cursor {
        Cursor {
            partition: span.partition,
            unread: span.offsets,
            reached: span.reached,
            found: VecDeque::new(),
            window: 1,
            fetch_bytes: FIRST_FETCH_BYTES,
            turns: 0,
            has_failed: false,
        }
    }

    fn wanted(&self, is_backward: bool) -> Wanted {
        let Range { start, end } = self.unread;
        Wanted {
            partition: self.partition,
            offset: if is_backward {
                end.saturating_sub(self.window).max(start)
            } else {
                start
            },
            bytes_max: self.fetch_bytes,
        }
    }

    /// Whether it may give another record.
    fn is_open(&self) -> bool {
        !(self.found.is_empty() && (self.unread.is_empty() || self.has_failed))
    }

    /// The timestamp of its next record, or else one that this record is not expected to precede in the scan.
    fn time(&self) -> Option<i64> {
        self.found.front().map(|it| it.timestamp).or(self.reached)
    }

    /// The examined records that the next scan examines again.
    fn examined_but_left(&self) -> u64 {
        self.found.front().map_or(0, |it| it.examined_from_here)
    }

    /// What is neither merged nor known to have no match.
    fn rest(&self, is_backward: bool) -> Span {
        Span {
            partition: self.partition,
            offsets: match self.found.front() {
                Some(next) if is_backward => self.unread.start..next.offset + 1,
                Some(next) => next.offset..self.unread.end,
                None => self.unread.clone(),
            },
            reached: self.time(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream::batch::Builder;
    use millstream::types::{LeaderEpoch, Offset, Timestamp};
    use millstream::wire::ErrorCode;

    /// Batches of uneven sizes, with gaps between them as after compaction.
    fn log() -> Vec<(Range<i64>, Vec<u8>)> {
        let mut next = 3;
        let batches = (0..60).map(|number: i64| {
            let offsets = next..next + 1 + number * 7 % 23;
            next = offsets.end + number % 4 * (number % 9) * 20;
            let mut batch = Builder::new(Offset(offsets.start), LeaderEpoch(0));
            for offset in offsets.clone() {
                let padding = " ".repeat([0, 10, 4000, 30_000][(number % 4) as usize]);
                let value = format!("{offset}{padding}");
                batch.push(Timestamp(offset), None, Some(value.as_bytes()), &[]);
            }
            (offsets, batch.finish())
        });
        batches.collect()
    }

    fn serve(log: &[(Range<i64>, Vec<u8>)], wanted: Wanted) -> Fetched {
        let mut bytes = Vec::new();
        for (_, batch) in log
            .iter()
            .filter(|(offsets, _)| offsets.end > wanted.offset)
        {
            let room = wanted.bytes_max.saturating_sub(bytes.len());
            let length = if bytes.is_empty() {
                batch.len()
            } else {
                batch.len().min(room)
            };
            bytes.extend(&batch[..length]);
        }
        Fetched {
            partition: 0,
            error: ErrorCode::NONE,
            high_watermark: i64::MAX,
            last_stable_offset: i64::MAX,
            aborted: Vec::new(),
            bytes: bytes.into(),
        }
    }

    #[test]
    fn batch_of_many_headers_is_kept_only_up_to_the_budget() {
        let headers: Vec<(&[u8], Option<&[u8]>)> = vec![(&b""[..], None); 10_000];
        let mut batch = Builder::new(Offset(0), LeaderEpoch(0));
        for _ in 0..40 {
            batch.push(Timestamp(0), None, None, &headers);
        }
        let scan = Scan {
            topic: "",
            is_backward: false,
            is_committed_only: false,
            pattern: None,
            filter: None,
            records_max: 100,
            bytes_max: SCAN_BYTES_MAX,
            field_bytes_max: usize::MAX,
            headers_max: headers.len(),
            decoding: None,
        };
        let mut cursor = Cursor::new(Span::new(0, 0..40));
        let fetched = serve(&[(0..40, batch.finish())], cursor.wanted(false));
        let mut outcome = Outcome::default();
        scan.read(&mut cursor, 0, &fetched, true, &mut outcome, &mut 0)
            .unwrap();
        let fitting = SCAN_BYTES_MAX.div_ceil(cursor.found[0].cost());
        assert_eq!(cursor.found.len(), fitting);
        assert_eq!(cursor.unread, fitting as i64..40);
    }

    #[test]
    fn pages_in_either_direction_have_each_match_once() {
        let log = log();
        let range = 5..log.last().unwrap().0.end + 50;
        for (is_backward, text) in [(false, ""), (true, ""), (false, "7"), (true, "7")] {
            let scan = Scan {
                topic: "",
                is_backward,
                is_committed_only: false,
                pattern: (!text.is_empty()).then(|| Regex::new(text).unwrap()),
                filter: None,
                records_max: 9,
                bytes_max: SCAN_BYTES_MAX,
                field_bytes_max: 8,
                headers_max: 0,
                decoding: None,
            };
            let (mut rest, mut seen) = (range.clone(), Vec::new());
            let mut outcome = Outcome::default();
            while !rest.is_empty() {
                let mut cursor = Cursor::new(Span::new(0, rest));
                while cursor.found.is_empty() && !cursor.unread.is_empty() {
                    let wanted = cursor.wanted(is_backward);
                    let fetched = serve(&log, wanted);
                    scan.read(
                        &mut cursor,
                        wanted.offset,
                        &fetched,
                        true,
                        &mut outcome,
                        &mut 0,
                    )
                    .unwrap();
                }
                let merged = cursor.found.drain(..cursor.found.len().min(5));
                seen.extend(merged.map(|record| record.offset));
                outcome.scanned_records -= cursor.examined_but_left();
                rest = cursor.rest(is_backward).offsets;
            }
            if is_backward {
                seen.reverse();
            }
            let all = log.iter().flat_map(|(offsets, _)| offsets.clone());
            let all = all.filter(|at| range.contains(at));
            assert_eq!(outcome.scanned_records, all.clone().count() as u64);
            let expected = all.filter(|at| at.to_string().contains(text));
            assert_eq!(seen, expected.collect::<Vec<_>>(), "{is_backward} {text:?}");
        }
    }
}
