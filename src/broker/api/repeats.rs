//! Finds the names and partitions that a request repeats. It sorts them once, which avoids a map insertion for each.

use twox_hash::XxHash3_64;

/// A name as a key that is quick to compare, even if many names begin alike.
pub(super) fn name_key(name: &str) -> (u64, &str) {
    (XxHash3_64::oneshot(name.as_bytes()), name)
}

/// For each key, the index of the first that equals it.
pub(super) fn first_indexes<Key: Ord>(keys: impl Iterator<Item = Key>) -> Vec<usize> {
    let mut sorted: Vec<(Key, usize)> = keys.zip(0..).collect();
    sorted.sort_unstable();
    let mut firsts = vec![0; sorted.len()];
    for equal in sorted.chunk_by(|a, b| a.0 == b.0) {
        for (_, index) in equal {
            firsts[*index] = equal[0].1;
        }
    }
    firsts
}

/// The same for the partitions of all topic entries, in the order of the request.
pub(super) fn first_partition_indexes<'a, Topic, Key: Ord, Partitions: Iterator<Item = i32>>(
    topics: &'a [Topic],
    key: impl Fn(&'a Topic) -> Key,
    partitions: impl Fn(&'a Topic) -> Partitions,
) -> Vec<usize> {
    let topics = topics.iter().zip(first_indexes(topics.iter().map(key)));
    first_indexes(
        topics.flat_map(|(topic, first)| partitions(topic).map(move |index| (first, index))),
    )
}

/// Each name once, in the order of its first mention.
pub(super) fn distinct<Name: AsRef<str>>(names: &[Name]) -> impl Iterator<Item = &str> {
    let firsts = first_indexes(names.iter().map(|name| name_key(name.as_ref())));
    let firsts = firsts
        .into_iter()
        .enumerate()
        .filter(|(index, first)| index == first);
    firsts.map(|(index, _)| names[index].as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_is_repeated_across_entries_of_its_topic() {
        let topics = [("b", vec![1, 0, 1]), ("a", vec![0]), ("b", vec![0, 2])];
        let firsts = first_partition_indexes(
            &topics,
            |topic| name_key(topic.0),
            |topic| topic.1.iter().copied(),
        );
        assert_eq!(firsts, [0, 1, 0, 3, 1, 5]);
        assert!(distinct(&["b", "a", "b", "c", "a"]).eq(["b", "a", "c"]));
    }
}
