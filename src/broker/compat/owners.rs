//! A released [`Change`] and a released `Context` have an image, but no place for the shards of its replicas. These
//! are kept here for as long as the image or a clone of it lives.

use super::messages::Change;
use crate::mail::{self, Owners};
use crate::metadata::Image;
use millstream_auth::internal::lock;
use std::sync::{Arc, Mutex, Weak};

static OWNERS: Mutex<Vec<Kept>> = Mutex::new(Vec::new());

struct Kept {
    image: Weak<Image>,
    topics: Weak<dyn Send + Sync>,
    owners: Owners,
}

/// The owners that came with this image, or with the one that it is a clone of; none if the program has built it.
pub(super) fn of(image: &Arc<Image>) -> Owners {
    let all = lock(&OWNERS);
    let topics = image.topics_identity();
    let same = all
        .iter()
        .find(|it| it.image.as_ptr() == Arc::as_ptr(image));
    let found = same.or_else(|| all.iter().rfind(|it| it.topics.ptr_eq(&topics)));
    found.map(|it| it.owners.clone()).unwrap_or_default()
}

fn keep(image: &Arc<Image>, owners: &Owners) {
    let mut all = lock(&OWNERS);
    let topics = image.topics_identity();
    all.retain(|it| match it.image.strong_count() {
        0 => it.topics.strong_count() > 0 && !it.topics.ptr_eq(&topics),
        _ => it.image.as_ptr() != Arc::as_ptr(image),
    });
    all.push(Kept {
        image: Arc::downgrade(image),
        topics,
        owners: owners.clone(),
    });
}

pub(super) fn attach(change: &Change) -> Arc<mail::Change> {
    Arc::new(mail::Change {
        image: change.image.clone(),
        owners: of(&change.image),
        postponed: Arc::default(),
        departing: change.touched.clone(),
        // A shard finds them among the departing.
        has_new_topics: false,
        touched_by_shard: Vec::new(),
        offset: change.offset,
        touched: change.touched.clone(),
    })
}

pub(super) fn detach(change: &mail::Change) -> Arc<Change> {
    keep(&change.image, &change.owners);
    Arc::new(Change {
        image: change.image.clone(),
        offset: change.offset,
        touched: change.touched.clone(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{ShardId, Uuid};

    #[test]
    fn clone_of_an_image_keeps_its_owners() {
        let (image, topic) = (Arc::new(Image::new()), Uuid([1; 16]));
        let mut owners = Owners::default();
        owners.insert(topic, vec![Some(ShardId(3))]);
        keep(&image, &owners);
        let clone = Arc::new((*image).clone());
        drop(image);
        keep(&Arc::new(Image::new()), &Owners::default());
        assert_eq!(of(&clone).of_topic(topic), [Some(ShardId(3))]);
        assert_eq!(of(&Arc::new(Image::new())).of_topic(topic), []);
    }
}
