//! What the members are to have, and by what the group notices that topics have changed.

use super::heartbeat::View;
use super::plan::Plan;
use super::wait::Timing;
use super::{
    Consumer, ConsumerEntry, Current, GroupEpoch, Profile, Refusal, Resolved, TargetEpoch,
};
use crate::group::assign::{Assignor, Subscriber};
use crate::group::config::GroupConfig;
use crate::group::existing::existing_topics;
use crate::group::membership::{INITIAL_EPOCH, JOINS, Membership};
use crate::group::offload::{Assigned, NewTarget, Snapshot};
use crate::group::pace::Wait;
use crate::group::partitions::Partitions;
use crate::metadata::{Image, Topic};
use crate::sorted::{SortedMap, SortedSet};
use crate::types::TopicId;
use millstream_formats::internal::ColdSort;
use std::sync::Arc;
use twox_hash::XxHash3_64;

/// By which version of it a hash of a topic was made.
const HASH_VERSION: u8 = 0;

/// The hashes of topics as far as they were asked for, and when topics have changed.
#[derive(Default, Debug)]
pub(in crate::group) struct TopicHashes {
    /// Counts the changes.
    version: u64,
    /// The offset of the metadata record up to which there have been new topics; none: not known.
    newest: Option<i64>,
    hashes: SortedMap<Arc<str>, i64>,
}

impl TopicHashes {
    /// Topics have changed; with `created`, new ones have come by that offset of the metadata log.
    pub(in crate::group) fn change(&mut self, created: Option<i64>) {
        self.version += 1;
        self.newest = created.or(self.newest);
        self.hashes.clear();
    }

    pub(in crate::group) fn version(&self) -> u64 {
        self.version
    }

    /// By which offset of the metadata log the newest topic has come. Until one comes that is seen
    /// coming, it may have been at any time up to the offset where the image is now.
    pub(super) fn newest(&mut self, image_offset: i64) -> i64 {
        *self.newest.get_or_insert(image_offset)
    }

    /// The hash of all of these topics that exist (KIP-1101), 0 if none does: Kafka's, so that a group
    /// that moves finds nothing changed.
    pub(in crate::group) fn of_all<'n>(
        &mut self,
        names: impl Iterator<Item = &'n Arc<str>>,
        image: &Image,
    ) -> i64 {
        let mut bytes = Vec::new();
        for name in names {
            if let Some(topic) = image.topic(name) {
                let hash = self.hashes.entry(name.clone());
                let hash = hash.or_insert_with(|| hash_topic(topic, image));
                bytes.extend(hash.to_le_bytes());
            }
        }
        match bytes.is_empty() {
            true => 0,
            false => hash(&bytes),
        }
    }
}

fn hash_topic(topic: &Topic, image: &Image) -> i64 {
    let mut bytes = vec![HASH_VERSION];
    let id = u128::from_be_bytes(topic.id.0);
    bytes.extend(((id >> 64) as u64).to_le_bytes());
    bytes.extend((id as u64).to_le_bytes());
    put_text(&mut bytes, &topic.name);
    bytes.extend((topic.partitions.len() as i32).to_le_bytes());
    for (index, partition) in &topic.partitions {
        bytes.extend(index.0.to_le_bytes());
        let brokers = partition.replicas.iter().filter_map(|id| image.broker(*id));
        let mut racks: Vec<&str> = brokers
            .filter_map(|broker| broker.rack.as_deref())
            .collect();
        racks.cold_sort();
        for rack in racks {
            bytes.extend((rack.encode_utf16().count() as i32).to_le_bytes());
            put_text(&mut bytes, rack);
        }
    }
    hash(&bytes)
}

/// A string as hash4j, which Kafka uses, feeds it: its UTF-16 units, then how many there are.
fn put_text(bytes: &mut Vec<u8>, text: &str) {
    let mut units = 0i32;
    for unit in text.encode_utf16() {
        bytes.extend(unit.to_le_bytes());
        units += 1;
    }
    bytes.extend(units.to_le_bytes());
}

fn hash(bytes: &[u8]) -> i64 {
    XxHash3_64::oneshot(bytes).cast_signed()
}

impl Plan<'_> {
    /// The hash of the topics that the group is subscribed to.
    pub(super) fn hash(&self, hashes: &mut TopicHashes, image: &Image) -> i64 {
        let before = self.before;
        let is_unchanged = before.seen_topics == Some(hashes.version())
            && !before.is_hash_stale
            && !self.changes_topics();
        if is_unchanged {
            return before.membership.metadata_hash;
        }
        hashes.of_all(self.topics(image).iter().map(|topic| &topic.name), image)
    }

    /// The assignor for which most members vote, the first of them in the configuration; if nobody
    /// votes, the first of all.
    pub(super) fn assignor(&self, config: &GroupConfig) -> Assignor {
        let assignors = config.consumer_assignors.iter().copied();
        let elected = assignors.rev().max_by_key(|it| self.votes(it.name()));
        elected.unwrap_or(Assignor::Uniform)
    }

    /// Raises the group's epoch.
    pub(super) fn raise_epoch(&mut self, hash: i64) -> Result<(), Refusal> {
        debug_assert_eq!(self.epoch.epoch, self.before.membership.epoch);
        let epoch = self.before.membership.next_epoch()?;
        self.write(ConsumerEntry::Epoch(Some(GroupEpoch { epoch, hash })));
        Ok(())
    }

    /// Writes the initial epoch of a new group whose first member did not raise it, because it subscribes to no topic yet.
    pub(super) fn ensure_epoch(&mut self) {
        if self.epoch.epoch == 0 {
            self.write(ConsumerEntry::Epoch(Some(GroupEpoch {
                epoch: INITIAL_EPOCH,
                ..self.epoch
            })));
        }
    }

    /// Whether a job computes the next target. The first one is needed at once, for the epoch of its only member.
    pub(super) fn is_large(&self, timing: &Timing<'_>) -> bool {
        let partitions = || {
            let topics = self.topics(timing.image).into_iter();
            topics.map(|topic| topic.partitions.len()).sum()
        };
        let (members, topics) = (self.member_count, self.topic_count());
        self.target_epoch.epoch > JOINS && timing.large_groups.include(members, topics, partitions)
    }

    /// What the next target waits for.
    pub(super) fn target_wait(&self, timing: &Timing<'_>) -> Wait {
        if !self.needs_target() {
            return Wait::Nothing;
        }
        let (membership, is_large) = (&self.before.membership, self.is_large(timing));
        membership.target_wait(timing.now, &timing.times, is_large, Partitions::is_empty)
    }

    pub(super) fn snapshot(&self, config: &GroupConfig) -> ConsumerSnapshot {
        let members = self.members().into_iter();
        let members = members.map(|(id, member)| SnapshotMember {
            id: id.clone(),
            profile: member.profile.clone(),
            target: self.target(id).cloned(),
        });
        let resolved = |regex: &Arc<str>| Some((regex.clone(), self.resolved(regex)?.clone()));
        ConsumerSnapshot {
            assignor: self.assignor(config),
            members: members.collect(),
            regexes: self.named_regexes().filter_map(resolved).collect(),
        }
    }

    /// Computes the target for the group's epoch, and writes what is another one than before.
    pub(super) fn set_target(&mut self, view: &View<'_>) {
        for new in self.snapshot(view.config).assign(view.timing.image) {
            self.write(ConsumerEntry::Target(new.member, Some(new.target)));
        }
        self.write(Consumer::target_epoch_entry(TargetEpoch {
            epoch: self.epoch.epoch,
            computed: view.timing.now,
        }));
    }
}

/// What the assignors need of a consumer group.
#[derive(Debug)]
pub(super) struct ConsumerSnapshot {
    assignor: Assignor,
    members: Vec<SnapshotMember>,
    regexes: SortedMap<Arc<str>, Arc<Resolved>>,
}

#[derive(Debug)]
struct SnapshotMember {
    id: Arc<str>,
    profile: Arc<Profile>,
    target: Option<Partitions>,
}

impl ConsumerSnapshot {
    /// The topics that a member wants and that exist. A regular expression that was not looked up yet
    /// stands for none.
    fn wanted(&self, profile: &Profile, image: &Image) -> SortedSet<TopicId> {
        let regex = profile.regex.as_ref();
        let resolved = regex.and_then(|regex| self.regexes.get(regex));
        let by_regex = resolved.into_iter().flat_map(|resolved| &resolved.topics);
        let names = &profile.topics;
        let by_name = existing_topics(names.iter(), names.len(), |it| names.contains(it), image);
        let topics = by_regex.filter_map(|name| image.topic(name)).chain(by_name);
        topics.map(|topic| topic.id).collect()
    }
}

impl Snapshot for ConsumerSnapshot {
    type Group = Consumer;

    fn assign(&self, image: &Image) -> Vec<NewTarget<Partitions>> {
        // Mostly all members have the same subscription, which is then looked up once.
        let mut subscriptions = SortedMap::new();
        let mut subscribers = Vec::with_capacity(self.members.len());
        for member in &self.members {
            let profile = &*member.profile;
            let topics = subscriptions.entry((&profile.topics, &profile.regex));
            let topics = topics.or_insert_with(|| Arc::new(self.wanted(profile, image)));
            subscribers.push(Subscriber {
                id: &member.id,
                instance: profile.instance.as_deref(),
                topics: topics.clone(),
                held: member.target.clone().unwrap_or_default(),
            });
        }
        let topics: SortedMap<TopicId, i32> = subscriptions
            .values()
            .flat_map(|topics| topics.iter())
            .filter_map(|id| Some((*id, image.topic_by_id(*id)?.partitions.len() as i32)))
            .collect();
        let assigned = self.assignor.assign(&topics, &subscribers);
        let members = self.members.iter().zip(assigned);
        members
            .filter(|(member, target)| member.target.as_ref() != Some(target))
            .map(|(member, target)| NewTarget {
                member: member.id.clone(),
                instance: member.profile.instance.clone(),
                target,
            })
            .collect()
    }
}

impl Assigned for Consumer {
    type Profile = Profile;
    type Current = Current;
    type Target = Partitions;

    fn membership(&self) -> &Membership<Profile, Current, Partitions> {
        &self.membership
    }

    fn membership_mut(&mut self) -> &mut Membership<Profile, Current, Partitions> {
        &mut self.membership
    }

    fn static_member_id(&self, instance: &str) -> Option<&Arc<str>> {
        self.statics.get(instance)
    }

    fn target_size(target: &Partitions) -> usize {
        target.len()
    }

    fn target_entry(id: Arc<str>, target: &Partitions) -> ConsumerEntry {
        ConsumerEntry::Target(id, Some(target.clone()))
    }

    fn target_epoch_entry(epoch: TargetEpoch) -> ConsumerEntry {
        ConsumerEntry::TargetEpoch(Some(epoch))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Uuid;
    use crate::wire::{MetadataRecord, RegisterBrokerRecord, TopicRecord};
    use millstream_model::fixtures::new_partition;

    /// Topics on brokers of which two say their racks.
    fn image() -> Image {
        let mut image = Image::new();
        let topics: [(u8, &str, i32, &[i32]); 2] =
            [(1, "t", 3, &[1, 2]), (3, "racks", 2, &[2, 3, 1])];
        for (id, name, partitions, replicas) in topics {
            let topic_id = Uuid([id; 16]);
            let name = name.into();
            let topic = MetadataRecord::Topic(TopicRecord { name, topic_id });
            image.replay(&topic).expect("a topic");
            for partition_id in 0..partitions {
                let partition = new_partition(topic_id, partition_id, replicas);
                image.replay(&partition).expect("a partition");
            }
        }
        for (broker_id, rack) in [(2, "r-\u{20ac}"), (3, "a")] {
            let broker = MetadataRecord::RegisterBroker(RegisterBrokerRecord {
                broker_id,
                rack: Some(rack.into()),
                ..Default::default()
            });
            image.replay(&broker).expect("a broker");
        }
        image
    }

    /// The numbers are those of Kafka 4.2's `Utils.computeTopicHash` and `computeGroupHash`.
    #[test]
    fn hashes_are_kafkas() {
        let image = image();
        for (name, expected) in [("t", 5616171286436656669), ("racks", -2359779480055057950)] {
            let topic = image.topic(name).expect("a topic");
            assert_eq!(hash_topic(topic, &image), expected, "{name}");
        }
        let mut hashes = TopicHashes::default();
        let mut of = |names: &[&str]| {
            let names: SortedSet<Arc<str>> = names.iter().map(|name| (*name).into()).collect();
            hashes.of_all(names.iter(), &image)
        };
        assert_eq!(of(&["t", "absent"]), -2954538780213253833);
        assert_eq!(of(&["t", "racks"]), 7792657377506897627);
    }

    #[test]
    fn a_group_without_topics_has_no_hash() {
        let mut hashes = TopicHashes::default();
        let names = [Arc::from("gone")];
        assert_eq!(hashes.of_all(names.iter(), &Image::new()), 0);
    }

    #[test]
    fn text_is_hashed_by_its_units_and_their_number() {
        let mut bytes = Vec::new();
        put_text(&mut bytes, "a€");
        assert_eq!(bytes, [b'a', 0, 0xac, 0x20, 2, 0, 0, 0]);
    }
}
