//! The mirrors, and how far each of their topics is behind.

use super::{Context, Output, Paging, Result, parse};
use millstream_client::internal::{CopyState, MirroredPartition};
use serde::Deserialize;
use serde_json::json;

pub fn describe(context: &Context, body: &[u8]) -> Result<Output> {
    #[derive(Deserialize)]
    struct Request {
        #[serde(default)]
        paging: Paging,
    }

    let Request { paging } = parse(body)?;
    let statuses = context.viewer.client.mirrors()?;
    if statuses.is_empty() {
        return Ok(json!({ "mirrors": [] }).into());
    }
    let mirrors = statuses.iter().map(|it| {
        json!({
            "name": it.definition.name, "source": it.definition.source, "state": it.definition.state,
            "topics": it.topics.len(), "stopped": it.partitions_in(CopyState::Stopped).count(),
            "lag_records": it.lag_records, "lag_ms": it.lag_ms, "groups": it.copied_groups,
            "offsets_age_ms": it.offsets_age_ms, "problems": it.problems, "notes": it.notes,
        })
    });
    let topics = statuses
        .iter()
        .flat_map(|it| it.partitions.chunk_by(|a, b| a.topic == b.topic));
    let mut topics =
        Vec::from_iter(topics.filter(|partitions| paging.matches(&partitions[0].topic)));
    topics.sort_by_key(|partitions| urgency(most_urgent(partitions)));
    let topics = paging.select(topics).document(|partitions| {
        let worst = most_urgent(partitions);
        json!({
            "mirror": worst.mirror, "topic": worst.topic, "partitions": partitions.len(), "state": worst.state,
            "reason": worst.reason.as_ref().map(|reason| format!("partition {}: {reason}", worst.partition)),
            "lag_records": partitions.iter().filter_map(MirroredPartition::lag_records).reduce(u64::saturating_add),
            "lag_ms": partitions.iter().filter_map(|it| it.lag_ms).max(),
        })
    });
    Ok(json!({ "mirrors": Vec::from_iter(mirrors), "topics": topics }).into())
}

/// Lower is more urgent.
fn urgency(partition: &MirroredPartition) -> u8 {
    match partition.state {
        CopyState::Stopped => 0,
        CopyState::Waiting => 1,
        CopyState::Copying | CopyState::Paused | CopyState::Sealed => 2,
    }
}

fn most_urgent(partitions: &[MirroredPartition]) -> &MirroredPartition {
    partitions
        .iter()
        .min_by_key(|it| urgency(it))
        .expect("a topic has a partition")
}
