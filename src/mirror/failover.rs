//! An unplanned move. It needs only this cluster, and runs in the command line.

use crate::cluster::{Batch, Cluster, Reader};
use crate::cutover::{self, Producers};
use crate::reconcile::cutover::abridge;
use crate::transactions::{Commit, Doubt, Ending, MARGIN_MS, Place, doubts, endings, outcome_of};
use crate::{Result, offsets, schema_ids};
use millstream_client::internal::{AdminClient, At, Deadline, Outcome, Part};
use millstream_formats::types::Timestamp;
use millstream_formats::wire::{
    DescribedProducer, ErrorCode, WritableTxnMarker, WritableTxnMarkerTopic,
    WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

/// How far the logs are searched for markers at most, from the newest: Kafka's longest transaction.
const SEARCH_MS_MAX: i64 = 15 * 60_000;
/// How long a partition is searched for the records of markers. A commit whose records are not found stays in doubt.
const LOOK_BACK_TIMEOUT: Duration = Duration::from_secs(30);
/// The offsets that the first step of that search reads. Each further step reads twice as many.
const LOOK_BACK_OFFSETS: i64 = 1024;

/// The producer ids and epochs of the markers that would end the open transactions, under KIP-890.
type Awaited = BTreeSet<(i64, i32)>;

/// Where a partition's copy ends.
#[derive(Clone, Debug, Serialize)]
pub struct LastRecord {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The offset after the last copied batch.
    pub end: i64,
    /// That batch's largest timestamp.
    pub timestamp_ms: Option<i64>,
    /// The source's last known high watermark.
    pub source_end: Option<i64>,
    /// A time at which the source had nothing that the copy lacks.
    pub complete_ms: Option<i64>,
}

/// The report of a failover.
#[derive(Clone, Debug, Serialize)]
pub struct FailedOver {
    /// Every partition.
    pub partitions: Vec<LastRecord>,
    /// How long ago the source's groups had the offsets that were copied last. Unknown if a partition was never complete.
    pub offsets_age_ms: Option<u64>,
    /// What needs the operator's attention, such as groups that may skip records.
    pub warnings: Vec<String>,
    /// The transactions that were open.
    pub ended: Vec<Ending>,
    /// The committed transactions that may be incomplete.
    pub doubts: Vec<Doubt>,
    /// Set if a partition was so far behind that commits before this time may be incomplete too, and were not looked for.
    pub unsearched_before_ms: Option<i64>,
}

/// Ends a mirror whose source is gone, and opens its topics.
///
/// # Errors
/// This cluster refuses, or a partition is unavailable. The mirror may then be closed, and the call can be repeated.
pub fn fail_over(admin: &AdminClient, name: &str) -> Result<FailedOver> {
    let mut local = Cluster::local(admin.aside(), "");
    let sealed = cutover::seal(&mut local.admin, name)?;
    let producers = cutover::producers(&mut local, &sealed)?;
    let (mut partitions, mut complete) = (Vec::new(), BTreeMap::new());
    let mut is_readable = true;
    for copy in &sealed.partitions {
        let (part, complete_ms) = (
            (copy.topic.clone(), copy.partition),
            sealed.complete_ms_of(copy),
        );
        // The batch may be in a remote tier that is down, which must not hold up a failover.
        let read = is_readable
            .then(|| Reader::new(&mut local, &part, (copy.end - 1).max(0)..copy.end).next());
        is_readable = matches!(read, Some(Ok(_)));
        let last = read.and_then(Result::ok).flatten();
        partitions.push(LastRecord {
            topic: copy.topic.clone(),
            partition: copy.partition,
            end: copy.end,
            timestamp_ms: last
                .map(|batch| batch.header.max_timestamp.0)
                .filter(|ms| *ms >= 0),
            source_end: copy.source_end,
            complete_ms,
        });
        complete.insert(part, complete_ms.unwrap_or(0));
    }
    let open = producers.iter().flat_map(|(part, all)| {
        all.iter()
            .filter(|it| is_open(it))
            .map(move |it| (part, it))
    });
    let open = Vec::from_iter(open);
    let awaited = open
        .iter()
        .map(|(_, it)| (it.producer_id, it.producer_epoch + 1));
    let awaited = Awaited::from_iter(awaited);
    let (from_ms, unsearched_before_ms) = search_window(&producers, &awaited, &complete);
    let mut commits = Vec::new();
    for (part, known) in producers
        .iter()
        .filter(|(_, all)| all.iter().any(has_marker))
    {
        commits.extend(find_commits(&mut local, part, known, &awaited, from_ms)?);
    }
    for commit in commits.iter_mut().filter(|it| !it.is_unique) {
        commit.may_be_open = open.iter().any(|(_, it)| {
            (it.producer_id, it.producer_epoch)
                == (commit.producer_id, commit.producer_epoch.into())
                && it.last_timestamp <= commit.time_ms
        });
    }
    let places = open.iter().map(|(part, it)| {
        (
            it.producer_id,
            it.producer_epoch as i16,
            Place::new(part, it.current_txn_start_offset),
        )
    });
    let ended = endings(places, &commits);
    for (part, producer) in &open {
        let is_its = |it: &&Ending| {
            (it.producer_id, i32::from(it.producer_epoch))
                == (producer.producer_id, producer.producer_epoch)
        };
        write_marker(
            &mut local,
            part,
            producer,
            ended.iter().find(is_its).is_some_and(|it| it.is_commit),
        )?;
    }
    let id_warnings = schema_ids::reserve(&mut local, &sealed)?;
    let errors = offsets::raise_to_log_starts(
        &mut local,
        &sealed.definition,
        &Vec::from_iter(complete.keys().cloned()),
    );
    let errors = errors
        .iter()
        .map(|why| format!("a group's offset may be below the log start: {why}"));
    let mut warnings = [sealed.endangered_groups.clone(), abridge(errors.collect())].concat();
    warnings.extend(id_warnings);
    warnings.extend(sealed.version_warning.map(str::to_owned));
    cutover::open(&mut local, &sealed)?;
    let has_caught_up = partitions.iter().all(|it| it.complete_ms.is_some());
    Ok(FailedOver {
        partitions,
        offsets_age_ms: sealed
            .offsets_age_of_all_topics_ms()
            .filter(|_| has_caught_up),
        warnings,
        ended,
        doubts: doubts(commits, &complete),
        unsearched_before_ms,
    })
}

fn is_open(producer: &DescribedProducer) -> bool {
    producer.current_txn_start_offset >= 0
}

fn has_marker(producer: &DescribedProducer) -> bool {
    producer.coordinator_epoch >= 0
}

/// The time from which markers matter, and the same again if earlier ones would too.
fn search_window(
    producers: &Producers,
    awaited: &Awaited,
    complete: &BTreeMap<Part, i64>,
) -> (i64, Option<i64>) {
    // The last timestamp of a producer without an open transaction is that of its marker.
    let closed = || {
        producers
            .values()
            .flatten()
            .filter(|it| has_marker(it) && !is_open(it))
    };
    let doubted_from_ms = complete.values().min().map_or(0, |ms| ms - MARGIN_MS);
    // The source may have been unable to write one of a transaction's markers for long.
    let wanted_ms = closed()
        .filter(|it| awaited.contains(&(it.producer_id, it.producer_epoch)))
        .map(|it| it.last_timestamp)
        .fold(doubted_from_ms, i64::min);
    let newest_ms = closed()
        .map(|it| it.last_timestamp)
        .max()
        .or(complete.values().max().copied());
    let earliest_ms = newest_ms.unwrap_or(0).saturating_sub(SEARCH_MS_MAX);
    let has_transactions = producers.values().flatten().any(has_marker);
    (
        wanted_ms.max(earliest_ms),
        (has_transactions && doubted_from_ms < earliest_ms).then_some(earliest_ms),
    )
}

/// The commit markers of a partition from that time on.
fn find_commits(
    local: &mut Cluster,
    part: &Part,
    producers: &[DescribedProducer],
    awaited: &Awaited,
    from_ms: i64,
) -> Result<Vec<Commit>> {
    let mut commits = Vec::new();
    let Some(from) = local.find_offset(part, At::Time(Timestamp(from_ms)))? else {
        return Ok(commits);
    };
    let (start, end) = local.bounds(part)?;
    let (mut aside, mut deadline) = (local.aside(), None);
    let mut reader = Reader::new(local, part, from..end);
    // The epoch of each producer's last batch, or `None` if that is a marker.
    let mut epochs = BTreeMap::new();
    while let Some(batch) = reader.next()? {
        let (id, epoch) = (batch.header.producer_id.0, batch.header.producer_epoch.0);
        let Some(is_commit) = outcome_of(&batch) else {
            epochs.extend(batch.header.is_transactional().then_some((id, Some(epoch))));
            continue;
        };
        // A marker that raises the epoch leaves its producer without a sequence number.
        let has_raised = |it: &DescribedProducer| {
            (it.producer_id, it.producer_epoch, it.last_sequence) == (id, epoch.into(), -1)
        };
        let of_records = epochs.insert(id, None).unwrap_or_else(|| {
            if !(is_commit && awaited.contains(&(id, epoch.into()))) {
                return None;
            }
            let deadline = *deadline.get_or_insert_with(|| Deadline::after(LOOK_BACK_TIMEOUT));
            // They may be in a remote tier that is down.
            epoch_of_records(&mut aside, part, (id, epoch), start..from, deadline).ok()?
        });
        let is_unique = match of_records {
            Some(of_records) => of_records < epoch,
            None => epoch > 0 && producers.iter().any(has_raised),
        };
        let time_ms = batch.header.max_timestamp.0;
        commits.extend((is_commit && time_ms >= from_ms).then(|| Commit {
            producer_id: id,
            producer_epoch: epoch - i16::from(is_unique),
            is_unique,
            may_be_open: false,
            place: Place::new(part, batch.header.base_offset.0),
            time_ms,
        }));
    }
    Ok(commits)
}

/// The epoch of the last records that a marker's producer has written at these offsets, unless another marker has ended
/// them. Only that tells a marker that has raised the epoch from one of the next transaction.
fn epoch_of_records(
    local: &mut Cluster,
    part: &Part,
    (id, marker_epoch): (i64, i16),
    mut offsets: Range<i64>,
    deadline: Deadline,
) -> Result<Option<i16>> {
    let mut step = LOOK_BACK_OFFSETS;
    while !offsets.is_empty() {
        let from = offsets.start.max(offsets.end.saturating_sub(step));
        let (mut reader, mut last) = (Reader::new(local, part, from..offsets.end), None);
        while let Some(Batch { header, .. }) = reader.next()? {
            if deadline.left().is_none() {
                return Ok(None);
            }
            // A new coordinator writes the same marker again.
            let is_repeated = header.is_control() && header.producer_epoch.0 == marker_epoch;
            if header.producer_id.0 == id && !is_repeated {
                last = Some(header);
            }
        }
        if let Some(last) = last {
            return Ok((!last.is_control()).then_some(last.producer_epoch.0));
        }
        (offsets.end, step) = (from, step.saturating_mul(2));
    }
    Ok(None)
}

/// The marker raises the epoch, which fences the producer if it comes here from the source.
fn write_marker(
    local: &mut Cluster,
    part: &Part,
    producer: &DescribedProducer,
    is_commit: bool,
) -> Result<()> {
    let marker = WritableTxnMarker {
        producer_id: producer.producer_id,
        producer_epoch: (producer.producer_epoch as i16).saturating_add(1),
        transaction_result: is_commit,
        topics: vec![WritableTxnMarkerTopic {
            name: part.0.as_str().into(),
            partition_indexes: vec![part.1],
        }],
        coordinator_epoch: producer.coordinator_epoch.max(0),
        ..Default::default()
    };
    let request = WriteTxnMarkersRequest {
        markers: vec![marker],
    };
    local.at_leader(part, |admin, to, _| {
        let reply = admin.call(to, &request)?;
        let topics = reply
            .body::<WriteTxnMarkersResponse>()?
            .markers
            .into_iter()
            .flat_map(|it| it.topics);
        let code = topics
            .flat_map(|it| it.partitions)
            .next()
            .map(|it| it.error_code);
        Ok(Outcome::new(
            code.unwrap_or(ErrorCode::UNKNOWN_SERVER_ERROR),
            None,
            (),
        ))
    })
}
