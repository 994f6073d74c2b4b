//! What differs between two images of one cluster. They share the memory of what they have in common, so
//! that is passed over without a look at it.

use super::image::{Image, Resource};
use crate::sorted::SortedSet;
use crate::types::TopicId;
use std::sync::Arc;

impl Image {
    /// Whether this image says of topics, brokers, settings and users what the other one says, and shares
    /// it. Blocks of producer ids, which only controllers give out, are not looked at.
    pub fn shares_all_with(&self, other: &Image) -> bool {
        Arc::ptr_eq(&self.topics, &other.topics)
            && Arc::ptr_eq(&self.configs, &other.configs)
            && Arc::ptr_eq(&self.features, &other.features)
            && self.kraft_version == other.kraft_version
            && self.shares_brokers_with(other)
            && Arc::ptr_eq(&self.controllers, &other.controllers)
            && Arc::ptr_eq(&self.scram, &other.scram)
            && Arc::ptr_eq(&self.acls, &other.acls)
            && Arc::ptr_eq(&self.quotas, &other.quotas)
            && Arc::ptr_eq(&self.tokens, &other.tokens)
    }

    /// Whether both say the same of every broker.
    pub fn shares_brokers_with(&self, other: &Image) -> bool {
        Arc::ptr_eq(&self.brokers, &other.brokers)
    }

    /// This image without the topics whose names belong to others in a newer one; nothing if there are none.
    pub fn without_topics_replaced_in(&self, newer: &Image) -> Option<Image> {
        if Arc::ptr_eq(&self.topics, &newer.topics) {
            return None;
        }
        let mut cleared = None;
        let changed = self.topics.by_id.changed_keys(&newer.topics.by_id);
        for topic in changed.into_iter().filter_map(|id| self.topic_by_id(*id)) {
            if newer.topic(&topic.name).is_some_and(|it| it.id != topic.id) {
                let image = cleared.get_or_insert_with(|| self.clone());
                image.drop_topic(topic.id).expect("the topic is there");
                image.history = newer.history.clone();
            }
        }
        if let Some(image) = &mut cleared
            && !newer.shares_lineage_with(self)
        {
            // Only the history tells whether a record has removed those topics.
            image.lineage = Default::default();
        }
        cleared
    }

    /// The topics that were made, deleted or changed since the other image, or whose settings were, by id.
    pub fn topics_changed_since(&self, before: &Image) -> Vec<TopicId> {
        let topics = self.topics.by_id.changed_keys(&before.topics.by_id);
        let mut changed: SortedSet<TopicId> = topics.into_iter().copied().collect();
        for resource in self.configs.changed_keys(&before.configs) {
            if resource.kind == Resource::TOPIC {
                changed.extend(self.topic(&resource.name).map(|topic| topic.id));
            }
        }
        changed.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Uuid;
    use crate::wire::{ConfigRecord, MetadataRecord, ProducerIdsRecord, TopicRecord};

    fn with(image: &Image, record: impl Into<MetadataRecord<'static>>) -> Image {
        let mut image = image.clone();
        image.replay(&record.into()).expect("it applies");
        image
    }

    #[test]
    fn what_was_made_set_and_removed_is_told_and_nothing_else() {
        let topic = |name: &'static str, id: u8| TopicRecord {
            name: name.into(),
            topic_id: Uuid([id; 16]),
        };
        let setting = |value: Option<&'static str>| ConfigRecord {
            resource_type: Resource::TOPIC,
            resource_name: "a".into(),
            name: "retention.ms".into(),
            value: value.map(Into::into),
        };
        let one = with(&Image::new(), topic("a", 1));
        let two = with(&one, topic("b", 2));
        let set = with(&two, setting(Some("7")));
        assert_eq!(two.topics_changed_since(&one), [Uuid([2; 16])]);
        assert_eq!(one.topics_changed_since(&two), [Uuid([2; 16])]);
        assert_eq!(set.topics_changed_since(&two), [Uuid([1; 16])]);
        let unset = with(&set, setting(None));
        assert_eq!(unset.topics_changed_since(&set), [Uuid([1; 16])]);
        assert!(!set.shares_all_with(&two));
        let ids = with(&set, ProducerIdsRecord::default());
        assert!(ids.shares_all_with(&set));
        assert!(ids.topics_changed_since(&set).is_empty());
    }
}
