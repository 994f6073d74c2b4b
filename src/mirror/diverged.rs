//! Saves the records that a topic is about to lose in `TOPIC.diverged`, an ordinary topic with the same partitions.
//!
//! Each record keeps its key, value, timestamp and headers, and gets headers of its own. Aborted ones are left out.
//! A transaction whose commit marker is lost, and which the source has aborted, is saved from its first record on.

use crate::cluster::{Batch, Reader};
use crate::link::Link;
use crate::transactions::outcome_of;
use crate::{Result, label};
use millstream_client::admin::NewTopic;
use millstream_client::internal::{Outcome, Part, TopicState};
use millstream_formats::batch::{Builder, records};
use millstream_formats::internal::inflate;
use millstream_formats::types::{LeaderEpoch, Offset};
use millstream_formats::wire::ErrorCode;
use std::collections::BTreeMap;
use std::ops::Range;

pub(crate) const SUFFIX: &str = ".diverged";
/// The record's offset in its own topic.
const OFFSET: &[u8] = b"millstream.offset";
/// `offset@epoch` of the first record that was cut with it. An interrupted copy goes on after the last one with the same.
const DIVERGED_AT: &[u8] = b"millstream.diverged.at";
/// On the records of a transaction that had not ended.
const UNCOMMITTED: &[u8] = b"millstream.uncommitted";
const BATCH_BYTES: usize = 512 << 10;

pub(crate) fn topic_for(topic: &str) -> String {
    format!("{topic}{SUFFIX}")
}

pub(crate) fn save(
    link: &mut Link,
    original: &TopicState,
    part: &Part,
    offsets: Range<i64>,
    epoch: i32,
) -> Result<()> {
    if offsets.is_empty() {
        return Ok(());
    }
    let (target, cut) = (
        (topic_for(&part.0), part.1),
        format!("{}@{epoch}", offsets.start),
    );
    create(link, original, &target)?;
    let aborted = link.source.aborted_across(part, offsets.start)?;
    let first = aborted.values().min().copied().unwrap_or(offsets.start);
    let first = first.max(link.local.bounds(part)?.0);
    let from = last_saved(link, &target, &cut)?.map_or(first, |last| last + 1);
    let mut local = link.local.aside();
    // The markers of each producer: their offsets, and whether they commit.
    let mut markers: BTreeMap<(i64, i64), bool> = BTreeMap::new();
    let mut reader = Reader::new(&mut local, part, from..offsets.end);
    while let Some(batch) = reader.next()? {
        markers.extend(outcome_of(&batch).map(|is_commit| {
            (
                (batch.header.producer_id.0, batch.header.base_offset.0),
                is_commit,
            )
        }));
    }
    let mut reader = Reader::new(&mut local, part, from..offsets.end);
    let new = || Builder::new(Offset(0), LeaderEpoch::UNKNOWN);
    let mut builder = new();
    while let Some(Batch { header, bytes }) = reader.next()? {
        let producer = header.producer_id.0;
        let outcome = markers
            .range((producer, header.base_offset.0)..=(producer, i64::MAX))
            .next();
        let is_committed = if header.is_transactional() {
            outcome.map(|(_, is_commit)| *is_commit)
        } else {
            Some(true)
        };
        let is_aborted_there = aborted
            .get(&producer)
            .is_some_and(|first| *first <= header.base_offset.0);
        let is_lost = header.last_offset().0 >= offsets.start
            || is_aborted_there && is_committed == Some(true);
        if header.is_control() || is_committed == Some(false) || !is_lost {
            continue;
        }
        let corrupt = |why: String| {
            format!(
                "the batch at offset {} of {} is corrupt: {why}",
                header.base_offset,
                label(part)
            )
        };
        let contents = inflate(&header, &bytes).map_err(|fault| corrupt(fault.to_string()))?;
        for record in records(&contents.records) {
            let record = record.map_err(|fault| corrupt(fault.to_string()))?;
            let offset = contents.header.offset_of(&record).0;
            if offset < from {
                continue;
            }
            let text = offset.to_string();
            let mut headers = Vec::from_iter(record.headers);
            headers.extend([
                (OFFSET, Some(text.as_bytes())),
                (DIVERGED_AT, Some(cut.as_bytes())),
            ]);
            headers.extend(
                is_committed
                    .is_none()
                    .then_some((UNCOMMITTED, Some(&b"true"[..]))),
            );
            builder.push(
                contents.header.time_of(&record),
                record.key,
                record.value,
                &headers,
            );
            if builder.size() >= BATCH_BYTES {
                produce(
                    link,
                    &target,
                    &std::mem::replace(&mut builder, new()).finish(),
                )?;
            }
        }
    }
    if reader.is_overtaken {
        return Err(format!(
            "retention has deleted records of {} while they were saved",
            label(part)
        ));
    }
    match builder.is_empty() {
        true => Ok(()),
        false => produce(link, &target, &builder.finish()),
    }
}

fn create(link: &mut Link, original: &TopicState, target: &Part) -> Result<()> {
    if link.local.partition(target).is_some() {
        return Ok(());
    }
    let configs = [
        ("cleanup.policy", "delete".to_owned()),
        ("retention.ms", "-1".into()),
        ("retention.bytes", "-1".into()),
        ("max.message.bytes", (100 << 20).to_string()),
        ("message.timestamp.type", "CreateTime".into()),
        ("message.timestamp.after.max.ms", i64::MAX.to_string()),
        ("message.timestamp.before.max.ms", i64::MAX.to_string()),
    ];
    // The records must be as safe as they were.
    let own = link.local.topics.get(&original.name).into_iter();
    let replicas = own
        .flat_map(|it| &it.partitions)
        .map(|it| it.replicas.len());
    let topic = NewTopic {
        name: &target.0,
        partitions: original.partitions.len() as i32,
        replication_factor: replicas.max().map_or(-1, |count| count as i16),
        configs: &configs.map(|(key, value)| (key.to_owned(), value)),
    };
    let (name, partitions) = (topic.name, topic.partitions);
    let mut outcomes = Vec::from_iter(
        link.local
            .call(|admin| admin.create_topics(&[topic], &[], false))?
            .into_iter()
            .map(|(_, it)| (it.code, it.message)),
    );
    if let [(ErrorCode::TOPIC_ALREADY_EXISTS, _)] = outcomes[..] {
        let grown = link
            .local
            .call(|admin| admin.create_partitions(&[name], partitions, false))?
            .into_iter();
        outcomes = grown
            .filter(|(_, it)| it.code != ErrorCode::INVALID_PARTITIONS)
            .map(|(_, it)| (it.code, it.message))
            .collect();
    }
    match outcomes.pop() {
        None | Some((ErrorCode::NONE, _)) => link.local.refresh_topic(name),
        Some((code, message)) => Err(format!(
            "{name} cannot be created: {}",
            message.as_deref().unwrap_or(code.message())
        )),
    }
}

/// The offset that the last saved record had, if it is of this cut.
fn last_saved(link: &mut Link, target: &Part, cut: &str) -> Result<Option<i64>> {
    let (start, end) = link.local.bounds(target)?;
    let Some(Batch { header, bytes }) =
        Reader::new(&mut link.local, target, start.max(end - 1)..end).next()?
    else {
        return Ok(None);
    };
    let contents = inflate(&header, &bytes)
        .map_err(|fault| format!("{} is corrupt: {fault}", label(target)))?;
    let Some(Ok(last)) = records(&contents.records).last() else {
        return Ok(None);
    };
    // The record's own headers come first.
    let value = |name: &[u8]| {
        str::from_utf8({ last.headers }.filter(|(key, _)| *key == name).last()?.1?).ok()
    };
    Ok(value(OFFSET)
        .and_then(|offset| offset.parse().ok())
        .filter(|_| value(DIVERGED_AT) == Some(cut)))
}

fn produce(link: &mut Link, target: &Part, batch: &[u8]) -> Result<()> {
    link.local.at_leader(target, |admin, to, topic| {
        let sent = admin.send_produce(
            to,
            (&topic.name, topic.id),
            &[(target.1, batch)],
            -1,
            admin.timeout_ms(),
        )?;
        let code = admin
            .receive_produce(sent)?
            .pop()
            .map_or(ErrorCode::UNKNOWN_SERVER_ERROR, |it| it.code);
        Ok(Outcome::new(code, None, ()))
    })
}
