//! The connections of each listener: how many come and go, and which client software they run.

use crate::sorted::SortedMap;

/// The combinations of listener and software that a shard reports by name. Clients choose the names.
const NAMED_SOFTWARE_MAX: usize = 64;
/// The bytes that are kept of a name or a version.
const NAME_BYTES_MAX: usize = 64;

/// A listener's connections on one shard since the start. One that migrates opens on one shard and closes on another.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Turnover {
    pub(crate) opened: u64,
    pub(crate) closed: u64,
}

/// A client's library, as its ApiVersions request names it (KIP-511).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Software {
    pub(crate) name: String,
    pub(crate) version: String,
}

impl Software {
    pub(crate) fn new(name: &str, version: &str) -> Software {
        let clip = |text: &str| text[..text.floor_char_boundary(NAME_BYTES_MAX)].to_owned();
        Software {
            name: clip(name),
            version: clip(version),
        }
    }
}

/// Counts connections by their listener's index and their software. As in Kafka, that is `unknown` where the client has
/// not named it. It is `other` beyond the limit.
pub(crate) fn count_software<'a>(
    connections: impl Iterator<Item = (usize, Option<&'a Software>)>,
) -> Vec<(usize, Software, u64)> {
    let mut counts: SortedMap<(usize, &'a str, &'a str), u64> = SortedMap::new();
    for (listener, software) in connections {
        let mut key = match software {
            Some(it) => (listener, it.name.as_str(), it.version.as_str()),
            None => (listener, "unknown", "unknown"),
        };
        if counts.len() >= NAMED_SOFTWARE_MAX && !counts.contains_key(&key) {
            key = (listener, "other", "other");
        }
        *counts.entry(key).or_default() += 1;
    }
    let counts = counts.into_iter();
    counts
        .map(|((listener, name, version), count)| (listener, Software::new(name, version), count))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn software_beyond_the_limit_counts_as_other() {
        let versions = 0..NAMED_SOFTWARE_MAX + 10;
        let named = Vec::from_iter(versions.map(|it| Software::new("library", &it.to_string())));
        let twice = named.iter().chain(&named).map(Some);
        let counts = count_software([None].into_iter().chain(twice).map(|it| (0, it)));
        assert_eq!(counts.len(), NAMED_SOFTWARE_MAX + 1);
        for (name, version, count) in [
            ("unknown", "unknown", 1),
            ("library", "0", 2),
            ("other", "other", 22),
        ] {
            let expected = (0, Software::new(name, version), count);
            assert!(counts.contains(&expected), "{expected:?}");
        }
    }

    #[test]
    fn long_names_are_clipped() {
        let software = Software::new(&"n".repeat(1_000), "1.0");
        assert_eq!(software.name.len(), NAME_BYTES_MAX);
        assert_eq!(software.version, "1.0");
    }
}
