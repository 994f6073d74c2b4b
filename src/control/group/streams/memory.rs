//! The memory of a broker's streams groups. A small heartbeat can describe many tasks, so they share a budget.
//!
//! Sizes are estimates. Only growth is refused: a loaded group is counted even beyond the budget, and keeps running.
//!
//! A group counts for the principal of its first member. The log does not name it, so after a load the first heartbeat does.

use super::{Profile, Streams};
use crate::cost::{FairBudget, Owner};
use crate::group::coordinator::Coordinator;
use crate::group::request::Refusal;
use crate::group::timers::GroupNumber;
use crate::wire::ErrorCode;
use millstream_formats::internal::{StreamsKeyValue, StreamsSubtopology, StreamsTaskOffset};

/// Bytes of streams groups for each shard, active or not: ten groups with the most tasks that one may have.
const SHARD_BYTES_MAX: usize = 256 << 20;

/// Bytes of a task with two standbys, in the targets, the current assignments and the index of holders.
const TASK_BYTES: usize = 512;

/// Bytes besides their texts: of a member; of a subtopology, a topic or a copartition group; of a key and its value.
const MEMBER_BYTES: usize = 1024;
const TOPOLOGY_ENTRY_BYTES: usize = 256;
const KEY_VALUE_BYTES: usize = 96;

pub(super) const TASK_OFFSET_BYTES: usize = size_of::<StreamsTaskOffset>();

/// The budget that a broker's group coordinators share. Clones count together.
#[derive(Clone, Debug)]
pub struct StreamsBudget(FairBudget);

impl Default for StreamsBudget {
    fn default() -> StreamsBudget {
        StreamsBudget::for_shards(1)
    }
}

impl StreamsBudget {
    /// The budget of a broker with that many shards.
    pub fn for_shards(shards: usize) -> StreamsBudget {
        StreamsBudget::new(shards.saturating_mul(SHARD_BYTES_MAX))
    }

    pub(in crate::group) fn new(bytes_max: usize) -> StreamsBudget {
        StreamsBudget(FairBudget::new(bytes_max))
    }

    pub(super) fn has_room(&self, owner: &Owner, bytes: usize) -> bool {
        self.0.has_room(owner, bytes)
    }

    pub(super) fn check_room(&self, owner: &Owner, bytes: usize) -> Result<(), Refusal> {
        if self.has_room(owner, bytes) {
            return Ok(());
        }
        let message = format!(
            "The streams groups of the coordinator's broker would exceed their limit of {} MiB.",
            self.0.limit() >> 20
        );
        Err(Refusal::new(ErrorCode::GROUP_MAX_SIZE_REACHED, message))
    }
}

impl Coordinator {
    /// Counts the group at its current size.
    pub(super) fn reserve_streams_memory(&mut self, number: GroupNumber) {
        let budget = self.streams_budget.0.clone();
        let Some(group) = self.typed_mut::<Streams>(number) else {
            return;
        };
        let bytes = group.topology.as_ref().map_or(0, |topology| topology.bytes)
            + group.member_bytes
            + task_bytes(group.reserved_tasks)
            + group.offset_count * TASK_OFFSET_BYTES;
        let owner = group.owner.clone().unwrap_or_default();
        group.reservation = Some(budget.charge(&owner, bytes));
    }
}

pub(super) fn task_bytes(tasks: usize) -> usize {
    tasks * TASK_BYTES
}

pub(super) fn member_bytes(id: &str, profile: &Profile) -> usize {
    let texts = [
        Some(&profile.client_id),
        Some(&profile.client_host),
        Some(&profile.process_id),
        profile.instance_id.as_ref(),
        profile.rack_id.as_ref(),
        profile.user_endpoint.as_ref().map(|it| &it.host),
    ];
    let text_bytes: usize = texts.into_iter().flatten().map(|text| text.len()).sum();
    MEMBER_BYTES + id.len() + text_bytes + key_value_bytes(&profile.client_tags)
}

/// Includes the layout, and the copies of names and settings in the topics to create.
pub(super) fn subtopology_bytes(subtopology: &StreamsSubtopology) -> usize {
    let mut bytes = TOPOLOGY_ENTRY_BYTES + subtopology.subtopology_id.len();
    for topic in subtopology
        .source_topics
        .iter()
        .chain(&subtopology.repartition_sink_topics)
    {
        bytes += TOPOLOGY_ENTRY_BYTES + topic.len();
    }
    for topic in subtopology
        .state_changelog_topics
        .iter()
        .chain(&subtopology.repartition_source_topics)
    {
        bytes +=
            TOPOLOGY_ENTRY_BYTES + 2 * (topic.name.len() + key_value_bytes(&topic.topic_configs));
    }
    for group in &subtopology.copartition_groups {
        let indexes = group.source_topics.len()
            + group.source_topic_regex.len()
            + group.repartition_source_topics.len();
        bytes += TOPOLOGY_ENTRY_BYTES + indexes * size_of::<i16>();
    }
    bytes
}

fn key_value_bytes(pairs: &[StreamsKeyValue]) -> usize {
    let pairs = pairs.iter();
    pairs
        .map(|pair| KEY_VALUE_BYTES + pair.key.len() + pair.value.len())
        .sum()
}
