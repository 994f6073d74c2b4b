//! `millstream tiers` without a subcommand. It works with Apache Kafka's brokers too, which report no condemned segments.

use super::reclaim;
use crate::client::{
    At, Client, Connect, Deadline, Partitions, Parts, To, TopicState, accepted, group_by, is_stale,
};
use crate::cluster::live_brokers;
use crate::failure::{Failure, warn};
use crate::output::{Out, Table, size};
use millstream::batch::{contents, records, scan};
use millstream::internal::SegmentIndexer;
use millstream::sorted::{SortedMap, SortedSet};
use millstream::types::{NodeId, PartitionId, PartitionIndex};
use millstream_client::internal::{FetchLimits, LogDir, Wanted};
use millstream_remote::{METADATA_TOPIC, MetadataRecord, decode_record, metadata_partition};
use serde_json::{Value, json};

const FETCH_BYTES: usize = 8 << 20;
const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";

/// One tiered partition. A value is `None` if its broker does not answer, or the user may not read it.
struct Row<'a> {
    topic: &'a str,
    id: PartitionId,
    start: Option<i64>,
    local_start: Option<i64>,
    /// The first offset that is not uploaded.
    remote_end: Option<i64>,
    end: Option<i64>,
    /// On the leader.
    local_bytes: Option<u64>,
    remote_bytes: Option<u64>,
    remote_segments: Option<u64>,
}

impl Row<'_> {
    /// The offsets that only the brokers have, including those of the active segment.
    fn backlog(&self) -> Option<u64> {
        u64::try_from(self.end?.saturating_sub(self.remote_end?).max(0)).ok()
    }
}

/// The brokers that are not fenced, but do not answer.
struct Silent(SortedSet<NodeId>);

impl Silent {
    /// Connects to all brokers at once, and warns of those that fail.
    fn probe(client: &mut Client) -> Result<Silent, Failure> {
        let brokers = client.cluster()?.brokers;
        let live = live_brokers(client.options(), &brokers);
        let mut silent = SortedSet::new();
        for broker in &brokers {
            let id = broker.broker_id;
            if !broker.is_fenced && !live.contains(&id) {
                warn(format!(
                    "broker {id} does not answer, so its values are missing"
                ));
                silent.insert(NodeId(id));
            }
        }
        Ok(Silent(silent))
    }

    /// The partition's leader, if it has one that answers.
    fn reachable_leader(&self, topic: &TopicState, index: i32) -> Option<NodeId> {
        topic
            .get(index)?
            .leader
            .filter(|leader| !self.0.contains(leader))
    }
}

pub(super) fn run(connect: &Connect, names: &[String], by_partition: bool) -> Result<(), Failure> {
    let mut client = Client::new(connect);
    let topics = tiered_topics(&mut client, names)?;
    // A topic may have condemned segments after its tiering was turned off.
    let mut archived = topics.clone();
    if names.is_empty() {
        archived.extend(topics_with(&mut client, names, DELETE_ON_DISABLE)?);
    }
    let (mut rows, mut condemned) = (Vec::new(), Vec::new());
    if !archived.is_empty() {
        let silent = Silent::probe(&mut client)?;
        for topic in &topics {
            rows.extend(rows_of(&mut client, topic, &silent)?);
        }
        add_local_sizes(&mut client, &topics, &silent, &mut rows);
        condemned = reclaim::condemned(&mut client, &archived, &silent.0);
        if !topics.is_empty() {
            add_remote_sizes(&mut client, &silent, &mut rows)
                .unwrap_or_else(|failure| warn(format!("remote sizes are missing: {failure}")));
        }
    }
    let mut out = Out::new(connect.json);
    match (connect.json, by_partition) {
        (true, _) => out.document(&json!({
            "partitions": rows.iter().map(document).collect::<Value>(),
            "condemned": condemned.iter().map(reclaim::document).collect::<Value>(),
        }))?,
        (false, true) => out.table(&partition_table(&rows))?,
        (false, false) => out.table(&topic_table(&rows))?,
    }
    if !connect.json && !condemned.is_empty() {
        out.line("")?;
        out.table(&reclaim::table(&condemned))?;
        out.line("No known deletion explains these segments; `millstream tiers reclaim` takes them back. Do not \
             reclaim records that were deleted on purpose under Apache Kafka or Millstream 0.1.3.")?;
        for issue in &condemned {
            if let Some(cause) = &issue.cause {
                out.line(format!(
                    "{}-{}: {cause}.",
                    issue.range.topic, issue.range.partition
                ))?;
            }
        }
    }
    out.flush()
}

pub(super) fn tiered_topics(
    client: &mut Client,
    names: &[String],
) -> Result<Vec<TopicState>, Failure> {
    topics_with(client, names, "remote.storage.enable")
}

/// The topics that have that setting set to true. It is an error if a named one has not.
fn topics_with(
    client: &mut Client,
    names: &[String],
    key: &str,
) -> Result<Vec<TopicState>, Failure> {
    let mut topics = match names {
        [] => client.topics(None, false)?,
        _ => names
            .iter()
            .map(|name| client.topic(name, false))
            .collect::<Result<_, _>>()?,
    };
    let all: Vec<&str> = topics.iter().map(|topic| topic.name.as_str()).collect();
    let settings = client.topic_settings(&all, &[key])?;
    let is_set = |name: &str| {
        settings
            .get(name)
            .and_then(|it| it.get(key))
            .is_some_and(|value| value == "true")
    };
    if let Some(name) = names.iter().find(|name| !is_set(name)) {
        return Err(Failure::new(format!(
            "topic '{name}' does not have {key}=true"
        )));
    }
    topics.retain(|topic| is_set(&topic.name));
    Ok(topics)
}

/// A topic's partitions with their offsets.
fn rows_of<'a>(
    client: &mut Client,
    topic: &'a TopicState,
    silent: &Silent,
) -> Result<Vec<Row<'a>>, Failure> {
    let leaderless = topic
        .partitions
        .iter()
        .filter(|it| it.leader.is_none())
        .count();
    if leaderless > 0 {
        warn(format!(
            "'{}' has no leader for {leaderless} of its partitions",
            topic.name
        ));
    }
    let mut current = topic.clone();
    let mut ask = |at| {
        let reachable = topic
            .indexes()
            .filter(|&index| silent.reachable_leader(topic, index).is_some());
        let wanted = reachable.map(|index| (index, at)).collect();
        client.offsets(&mut current, &wanted, false)
    };
    let offsets = [
        ask(At::Earliest)?,
        ask(At::EarliestLocal)?,
        ask(At::LatestTiered)?,
        ask(At::Latest)?,
    ];
    let rows = topic.indexes().map(|index| {
        let [start, local_start, last_remote, end] = offsets.each_ref().map(|found| {
            found
                .get(&index)
                .map(|it| it.offset.map_or(-1, |offset| offset.0))
        });
        Row {
            topic: &topic.name,
            id: PartitionId {
                topic: topic.id,
                index: PartitionIndex(index),
            },
            start,
            local_start,
            remote_end: last_remote.map(|last| last.saturating_add(1)).max(start),
            end,
            local_bytes: None,
            remote_bytes: None,
            remote_segments: None,
        }
    });
    Ok(rows.collect())
}

/// A broker that fails costs only the sizes of the partitions that it leads.
fn add_local_sizes(
    client: &mut Client,
    topics: &[TopicState],
    silent: &Silent,
    rows: &mut [Row<'_>],
) {
    let led = topics.iter().flat_map(|topic| {
        let indexes = topic.indexes();
        indexes.filter_map(move |index| {
            Some((silent.reachable_leader(topic, index)?, topic.part(index)))
        })
    });
    let mut sizes = SortedMap::new();
    for (leader, parts) in group_by(led) {
        let parts: Parts = group_by(parts);
        let dirs = client
            .describe_log_dirs(To::Node(leader), Some(&parts))
            .map_err(Failure::from)
            .and_then(|dirs| accepted(dirs, &format!("broker {leader}")));
        let dirs = dirs.unwrap_or_else(|failure| {
            warn(format!("local sizes are missing: {failure}"));
            Vec::new()
        });
        sizes.extend(
            dirs.iter()
                .flat_map(LogDir::sizes)
                .map(|(topic, index, bytes)| ((topic.to_owned(), index), bytes)),
        );
    }
    for row in rows {
        row.local_bytes = sizes
            .get(&(row.topic.to_owned(), row.id.index.0))
            .and_then(|&bytes| bytes.try_into().ok());
    }
}

fn add_remote_sizes(
    client: &mut Client,
    silent: &Silent,
    rows: &mut [Row<'_>],
) -> Result<(), Failure> {
    let topic = metadata_topic(client)?;
    let is_readable = |id: &PartitionId| {
        topic.as_ref().is_none_or(|topic| {
            let index = metadata_partition(*id, topic.partitions.len() as i32);
            silent.reachable_leader(topic, index.0).is_some()
        })
    };
    let readable = Vec::from_iter(rows.iter().map(|row| row.id).filter(is_readable));
    if readable.len() < rows.len() {
        warn(format!(
            "remote sizes are missing: a partition of '{METADATA_TOPIC}' is unavailable"
        ));
    }
    let mut indexers: SortedMap<_, _> = readable
        .iter()
        .map(|&id| (id, SegmentIndexer::default()))
        .collect();
    replay(client, readable.into_iter(), |record| {
        if let Some(indexer) = indexers.get_mut(&record.partition()) {
            indexer.apply(record);
        }
    })?;
    for row in rows {
        let segments = indexers.get(&row.id).map(SegmentIndexer::segments);
        row.remote_bytes = segments.map(|it| it.finished_bytes());
        row.remote_segments = segments.map(|it| it.finished_count() as u64);
    }
    Ok(())
}

fn metadata_topic(client: &mut Client) -> Result<Option<TopicState>, Failure> {
    match client.topic(METADATA_TOPIC, false) {
        Err(failure) if failure.is_missing() => Ok(None),
        topic => topic.map(Some),
    }
}

/// Reads the partitions of the metadata topic that cover these tiered ones, if the cluster has that topic.
pub(super) fn replay(
    client: &mut Client,
    tiered: impl Iterator<Item = PartitionId>,
    mut take: impl FnMut(MetadataRecord),
) -> Result<(), Failure> {
    let Some(mut topic) = metadata_topic(client)? else {
        return Ok(());
    };
    let count = topic.partitions.len() as i32;
    let covering: SortedSet<i32> = tiered.map(|id| metadata_partition(id, count).0).collect();
    let wanted = covering
        .into_iter()
        .map(|index| (index, At::Earliest))
        .collect();
    for (index, start) in client.offsets(&mut topic, &wanted, false)? {
        read_values(
            client,
            &mut topic,
            index,
            start.offset.unwrap_or_default().0,
            |value| {
                if let Ok(record) = decode_record(value) {
                    take(record);
                }
            },
        )?;
    }
    Ok(())
}

/// Reads a partition up to its high watermark. A record may be passed twice.
fn read_values(
    client: &mut Client,
    topic: &mut TopicState,
    partition: i32,
    mut offset: i64,
    mut take: impl FnMut(&[u8]),
) -> Result<(), Failure> {
    let subject = format!("'{}' partition {partition}", topic.name);
    let limits = FetchLimits {
        wait_ms: 0,
        bytes_max: FETCH_BYTES as i32,
        read_committed: false,
    };
    let mut deadline = Deadline::after(client.timeout());
    loop {
        let wanted = Wanted {
            partition,
            offset,
            bytes_max: FETCH_BYTES,
        };
        let leader = To::Node(topic.leader(partition)?);
        let hang = Deadline::after(client.timeout() / 2);
        let response = client
            .send_fetch(leader, (&topic.name, topic.id), &[wanted], limits)
            .and_then(|sent| client.receive_fetch(sent))
            .map_err(Failure::from);
        deadline.renew_after_hang(hang, client.timeout());
        let response = match response {
            Ok((response, _)) => response,
            // Another replica may have taken over.
            Err(failure) if failure.is_connection() && deadline.left().is_some() => {
                *topic = client.topic_again(&topic.name)?;
                continue;
            }
            Err(failure) => return Err(failure),
        };
        let fetched = accepted(response, &subject)?.pop().unwrap_or_default();
        if !fetched.error.is_none() && !is_stale(fetched.error) {
            return Err(Failure::refused(&subject, fetched.error, None));
        }
        for (position, header) in scan(&fetched.bytes) {
            offset = offset.max(header.next_offset().0);
            let batch = contents(&header, &fetched.bytes[position..][..header.size()]);
            let batch = batch.map_err(|fault| format!("{subject}: {fault}"))?;
            records(&batch.records)
                .map_while(Result::ok)
                .filter_map(|record| record.value)
                .for_each(&mut take);
        }
        if fetched.error.is_none() && offset >= fetched.high_watermark {
            return Ok(());
        }
        if offset > wanted.offset {
            deadline = Deadline::after(client.timeout());
        } else if deadline.left().is_some() {
            *topic = client.topic_again(&topic.name)?;
        } else {
            return Err(Failure::new(format!(
                "{subject} returns no record at offset {offset}"
            )));
        }
    }
}

fn topic_table(rows: &[Row<'_>]) -> Table {
    let sum = |rows: &[Row<'_>], value: fn(&Row<'_>) -> Option<u64>| {
        rows.iter()
            .try_fold(0u64, |sum, row| sum.checked_add(value(row)?))
    };
    Table::of(rows.chunk_by(|a, b| a.topic == b.topic))
        .column("TOPIC", |rows| rows[0].topic)
        .column(">PARTITIONS", |rows| rows.len())
        .optional(">LOCAL BYTES", |rows| {
            sum(rows, |row| row.local_bytes).map(size)
        })
        .optional(">REMOTE BYTES", |rows| {
            sum(rows, |row| row.remote_bytes).map(size)
        })
        .optional(">REMOTE SEGMENTS", |rows| {
            sum(rows, |row| row.remote_segments)
        })
        .optional(">BACKLOG", |rows| sum(rows, |row| row.backlog()))
        .build()
}

fn partition_table(rows: &[Row<'_>]) -> Table {
    Table::of(rows)
        .column("TOPIC", |row| row.topic)
        .column(">PARTITION", |row| row.id.index.0)
        .optional(">START", |row| row.start)
        .optional(">LOCAL START", |row| row.local_start)
        .optional(">REMOTE END", |row| row.remote_end)
        .optional(">END", |row| row.end)
        .optional(">LOCAL BYTES", |row| row.local_bytes.map(size))
        .optional(">REMOTE BYTES", |row| row.remote_bytes.map(size))
        .build()
}

fn document(row: &Row<'_>) -> Value {
    json!({
        "topic": row.topic,
        "partition": row.id.index.0,
        "start": row.start,
        "local_start": row.local_start,
        "remote_end": row.remote_end,
        "end": row.end,
        "backlog": row.backlog(),
        "local_bytes": row.local_bytes,
        "remote_bytes": row.remote_bytes,
        "remote_segments": row.remote_segments,
    })
}
