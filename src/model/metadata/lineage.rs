//! Tells a change that records made from a difference that a snapshot brought.

use super::image::Image;
use std::sync::Arc;

/// The identity of the empty image into which a snapshot or a whole log was replayed. Clones and further records
/// keep it.
#[derive(Clone, Debug, Default)]
pub(super) struct Lineage(Arc<()>);

/// Images are equal by their content, however they were built.
impl PartialEq for Lineage {
    fn eq(&self, _: &Lineage) -> bool {
        true
    }
}

#[doc(hidden)]
impl Image {
    /// Whether every difference between the two images is the effect of a record that this process has replayed.
    pub fn shares_lineage_with(&self, other: &Image) -> bool {
        Arc::ptr_eq(&self.lineage.0, &other.lineage.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Uuid;
    use crate::wire::{RemoveTopicRecord, TopicRecord};

    fn with_topic(mut image: Image, id: u8) -> Image {
        let record = TopicRecord {
            name: "t".into(),
            topic_id: Uuid([id; 16]),
        };
        image.replay(&record.into()).unwrap();
        image
    }

    #[test]
    fn a_replaced_topic_counts_as_deleted_only_if_a_record_removed_it() {
        let old = with_topic(Image::new(), 1);
        let mut emptied = old.clone();
        let removal = RemoveTopicRecord {
            topic_id: Uuid([1; 16]),
        };
        emptied.replay(&removal.into()).unwrap();
        for (base, is_replayed) in [(emptied, true), (Image::new(), false)] {
            let new = with_topic(base, 2);
            let between = old.without_topics_replaced_in(&new).unwrap();
            assert_eq!(between.shares_lineage_with(&old), is_replayed);
            assert_eq!(new.shares_lineage_with(&between), is_replayed);
        }
    }
}
