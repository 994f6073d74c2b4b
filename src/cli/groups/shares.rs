//! The partitions of a share group in `groups describe`: start offset and lag from its coordinator, and from
//! Millstream's leaders what is in flight and who holds the oldest record.

use crate::client::{Client, Group, GroupMember, Part, To};
use crate::failure::{Failure, warn};
use crate::output::{Table, or_dash, seconds};
use millstream::sorted::SortedMap;
use millstream_client::internal::{OldestShareRecord, SharePartitionWindow};
use serde_json::{Value, json};

/// One partition of a share group.
#[derive(Default)]
pub(super) struct Queue {
    start: Option<i64>,
    lag: Option<i64>,
    window: Option<SharePartitionWindow>,
}

pub(super) type Queues = SortedMap<Part, Queue>;

impl Queue {
    fn oldest(&self) -> Option<&OldestShareRecord> {
        self.window.as_ref()?.oldest.as_ref()
    }

    fn holder<'a>(&self, group: &'a Group) -> Option<&'a GroupMember> {
        let id = self.oldest()?.member.as_ref()?;
        group.members.iter().find(|member| member.id == *id)
    }
}

pub(super) fn of(client: &mut Client, group: &Group) -> Result<Queues, Failure> {
    let stored = client.start_offsets(&group.id)?.into_iter();
    let stored = stored.map(|(part, stored)| {
        let queue = Queue {
            start: stored.start.map(|offset| offset.0),
            lag: stored.lag,
            window: None,
        };
        (part, queue)
    });
    let mut queues: Queues = stored.collect();
    for broker in client.brokers()? {
        // Apache Kafka's brokers refuse, and so does any without Describe on the cluster.
        for window in client
            .share_windows(To::Node(broker), Some(&group.id))
            .unwrap_or_default()
        {
            let (topic, index) = (&window.topic, window.partition);
            if let Some(error) = &window.dead_letter_error {
                warn(format!(
                    "the dead letters of '{topic}' partition {index} cannot be written: {error:?}"
                ));
            }
            // The stored state trails the leader's.
            if let Some(queue) = queues.get_mut(&(topic.clone(), index)) {
                (queue.start, queue.lag) = (Some(window.start_offset), Some(window.lag));
                queue.window = Some(window);
            }
        }
    }
    Ok(queues)
}

pub(super) fn table(groups: &[(Group, Queues)]) -> Table {
    let rows = groups
        .iter()
        .flat_map(|(group, queues)| queues.iter().map(move |(part, queue)| (group, part, queue)));
    Table::of(rows)
        .column("GROUP", |(group, ..)| &group.id)
        .column("TOPIC", |(_, part, _)| &part.0)
        .column(">PARTITION", |(_, part, _)| part.1)
        .optional(">START-OFFSET", |(.., it)| it.start)
        .optional(">LAG", |(.., it)| it.lag)
        .optional(">IN-FLIGHT", |(.., it)| Some(it.window.as_ref()?.in_flight))
        .optional(">DELAYED", |(.., it)| Some(it.window.as_ref()?.delayed))
        .optional("OLDEST", |(.., it)| Some(&it.oldest()?.state))
        .optional(">ATTEMPTS", |(.., it)| Some(it.oldest()?.attempts))
        .optional(">SECONDS", |(.., it)| {
            Some(seconds(it.oldest()?.age_ms.cast_signed()))
        })
        .optional("CONSUMER-ID", |(.., it)| it.oldest()?.member.as_ref())
        .optional("HOST", |(group, _, it)| Some(&it.holder(group)?.host))
        .optional("CLIENT-ID", |(group, _, it)| {
            Some(or_dash(&it.holder(group)?.client_id))
        })
        .build()
}

pub(super) fn document(group: &Group, queues: &Queues) -> Value {
    let offsets = queues.iter().map(|((topic, index), queue)| {
        let (window, holder) = (queue.window.as_ref(), queue.holder(group));
        json!({
            "topic": topic,
            "partition": index,
            "offset": queue.start,
            "lag": queue.lag,
            "in_flight": window.map(|it| it.in_flight),
            "delayed": window.map(|it| it.delayed),
            "dead_letters_pending": window.map(|it| it.dead_letters_pending),
            "dead_letter_error": window.and_then(|it| it.dead_letter_error.as_ref()),
            "max_attempts": window.map(|it| it.max_attempts),
            "blocked": window.map(|it| it.blocked),
            "oldest": queue.oldest(),
            "host": holder.map(|it| &it.host),
            "client_id": holder.map(|it| &it.client_id),
        })
    });
    offsets.collect()
}
