//! Numbers, lists, nodes and partitions in sentences.

use millstream_client::internal::{Part, group_by_topic};

/// The most partitions, topics or ranges of a topic that a line of text names; JSON has all.
const NAMED_MAX: usize = 5;

/// `1 record`, `12,000 records`.
pub(crate) fn count(number: impl TryInto<u64>, noun: &str) -> String {
    let number: u64 = number.try_into().unwrap_or(0);
    let digits = number.to_string();
    let mut text = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    let ending = match number {
        1 => "",
        _ if noun.ends_with("ch") => "es",
        _ => "s",
    };
    format!("{text} {noun}{ending}")
}

/// A duration in the unit that suits it.
pub(crate) fn duration(seconds: f64) -> String {
    match seconds.max(0.0) {
        seconds @ ..120.0 => format!("{seconds:.0} s"),
        ..7_200.0 => format!("{:.0} min", seconds / 60.0),
        ..172_800.0 => format!("{:.0} h", seconds / 3_600.0),
        _ => format!("{:.0} days", seconds / 86_400.0),
    }
}

/// The time from `then_ms` to `now_ms`.
pub(crate) fn age(then_ms: i64, now_ms: i64) -> String {
    duration(now_ms.saturating_sub(then_ms) as f64 / 1e3)
}

/// A size in powers of ten.
pub(crate) fn size(bytes: f64) -> String {
    match bytes {
        ..1e3 => format!("{bytes:.0} B"),
        ..1e6 => format!("{:.1} kB", bytes / 1e3),
        ..1e9 => format!("{:.1} MB", bytes / 1e6),
        _ => format!("{:.1} GB", bytes / 1e9),
    }
}

/// The first few items, and the number of the others.
pub(crate) fn first_few(mut items: Vec<String>) -> Vec<String> {
    const SHOWN: usize = 5;
    if items.len() > SHOWN + 1 {
        let others = items.len() - SHOWN;
        items.truncate(SHOWN);
        items.push(format!("and {others} more"));
    }
    items
}

/// [`first_few`] on one line.
pub(crate) fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
    first_few(items.into_iter().map(|item| item.to_string()).collect()).join(", ")
}

/// A client as the evidence names it.
pub(crate) fn client(id: &str, host: &str) -> String {
    format!("client {id:?} at {}", host.trim_start_matches('/'))
}

/// `broker 1 is`, `brokers 1,2 are`.
pub fn nodes_are(noun: &str, ids: &[i32]) -> String {
    match ids {
        [id] => format!("{noun} {id} is"),
        _ => format!(
            "{noun}s {} are",
            Vec::from_iter(ids.iter().map(i32::to_string)).join(",")
        ),
    }
}

/// A few as `orders-0, orders-1`, and many by topic, as `orders (0-3,7), audit-0`. Applications' topics come first, and
/// what does not fit is counted.
pub fn name_partitions<'a>(parts: impl IntoIterator<Item = &'a Part>) -> String {
    let topics = group_by_topic(parts, |part| part.0.as_str());
    let name = |(topic, index): &Part| format!("{topic}-{index}");
    let all = topics.iter().flat_map(|it| it.partitions.iter().copied());
    if all.clone().count() <= NAMED_MAX {
        return Vec::from_iter(all.map(name)).join(", ");
    }
    let (named, others) = topics.split_at(topics.len().min(NAMED_MAX));
    let named = named.iter().map(|it| match it.partitions[..] {
        [only] => name(only),
        _ => {
            let indexes = it.partitions.iter().map(|part| part.1);
            format!("{} ({})", it.topic, name_ranges(indexes.collect()))
        }
    });
    let more = others.iter().map(|it| it.partitions.len()).sum();
    and_more(Vec::from_iter(named).join(", "), more)
}

/// `0-3,7`.
fn name_ranges(mut indexes: Vec<i32>) -> String {
    indexes.sort_unstable();
    let mut ranges = indexes.chunk_by(|a, b| b.abs_diff(*a) <= 1);
    let named = ranges.by_ref().take(NAMED_MAX).map(|range| match range {
        [first, .., last] => format!("{first}-{last}"),
        _ => range[0].to_string(),
    });
    let named = Vec::from_iter(named).join(",");
    and_more(named, ranges.map(<[i32]>::len).sum())
}

fn and_more(named: String, more: usize) -> String {
    match more {
        0 => named,
        _ => format!("{named} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(topics: &[(&str, &[i32])]) -> String {
        let parts = topics
            .iter()
            .flat_map(|(topic, indexes)| indexes.iter().map(|index| ((*topic).to_owned(), *index)));
        name_partitions(&Vec::from_iter(parts))
    }

    #[test]
    fn internal_topics_do_not_hide_those_of_applications() {
        let fifty = Vec::from_iter(0..50);
        assert_eq!(
            named(&[("__consumer_offsets", &[3]), ("orders", &[0, 1])]),
            "orders-0, orders-1, __consumer_offsets-3"
        );
        assert_eq!(
            named(&[
                ("__consumer_offsets", &fifty),
                ("audit", &[2]),
                ("orders", &[7, 0, 1, 2])
            ]),
            "audit-2, orders (0-2,7), __consumer_offsets (0-49)"
        );
    }

    #[test]
    fn partitions_that_are_not_named_are_counted() {
        assert_eq!(
            named(&[("t", &[0, 2, 4, 6, 8, 10, 11, 13])]),
            "t (0,2,4,6,8 and 3 more)"
        );
        let topics = ["a", "b", "c", "d", "e", "f", "g"].map(|topic| (topic, &[0][..]));
        assert_eq!(named(&topics), "a-0, b-0, c-0, d-0, e-0 and 2 more");
    }
}
