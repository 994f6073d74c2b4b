//! Finds the topics behind subscribed names, of which there may be far more than topics.

use crate::metadata::{Image, Topic};
use std::sync::Arc;

/// The topics that have one of `count` sorted names, in that order. It walks the names or the topics, whichever are fewer.
pub(in crate::group) fn existing_topics<'n, 'i>(
    names: impl Iterator<Item = &'n Arc<str>>,
    count: usize,
    contains: impl Fn(&str) -> bool,
    image: &'i Image,
) -> Vec<&'i Arc<Topic>> {
    match count <= image.topic_count() {
        true => names.filter_map(|name| image.topic(name)).collect(),
        false => image.topics().filter(|it| contains(&it.name)).collect(),
    }
}
