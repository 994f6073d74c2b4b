//! The directory name of a quarantine entry: `<topic>-<partition>.<ms>-<reason>-stray`.

use crate::limits;
use crate::types::{PartitionIndex, Timestamp};
use std::path::{Path, PathBuf};

/// Why records were quarantined.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reason {
    /// The metadata no longer assigns the log to this broker, which saw no record that removed it.
    Unassigned,
    /// The log has no topic id.
    Unidentified,
    /// The replica truncated records from below its high watermark to follow its leader.
    Truncated,
    /// Recovery truncated a damaged log below its high watermark.
    Damaged,
    /// A compacted replica may have missed tombstones, and is copied again.
    Outdated,
    /// Another log directory has a copy with all of its records that were not deleted, as after a crash at the end of a move.
    Duplicate,
}

impl Reason {
    const ALL: [Reason; 6] = [
        Reason::Unassigned,
        Reason::Unidentified,
        Reason::Truncated,
        Reason::Damaged,
        Reason::Outdated,
        Reason::Duplicate,
    ];

    /// The word in directory names and listings.
    pub fn name(self) -> &'static str {
        match self {
            Reason::Unassigned => "unassigned",
            Reason::Unidentified => "unidentified",
            Reason::Truncated => "truncated",
            Reason::Damaged => "damaged",
            Reason::Outdated => "outdated",
            Reason::Duplicate => "duplicate",
        }
    }

    /// Whether it is a whole log that the metadata does not know. It may be the only copy, and Kafka keeps it for good.
    pub(super) fn is_unknown_log(self) -> bool {
        matches!(self, Reason::Unassigned | Reason::Unidentified)
    }

    pub(super) fn explanation(self) -> &'static str {
        match self {
            Reason::Unassigned => "the metadata no longer assigns this log to this broker",
            Reason::Unidentified => "partition.metadata holds no topic id",
            Reason::Truncated => {
                "the leader lacks them, and this replica cannot rule out that they were committed \
                 (after a crash, they may be writes that were never acknowledged)"
            }
            Reason::Damaged => "the log is damaged below its high watermark",
            Reason::Outdated => "the replica may have missed tombstones",
            Reason::Duplicate => "another log directory has the same log, or a later state of it",
        }
    }
}

/// What the name of a `-stray` directory says.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct EntryName<'a> {
    /// The topic. A name of more than about 200 characters is shortened.
    pub topic: &'a str,
    /// The partition.
    pub partition: PartitionIndex,
    /// When and why it was quarantined. `None` if Kafka, an earlier release or an operator named it.
    pub admitted: Option<(Timestamp, Reason)>,
}

impl EntryName<'_> {
    /// `None` unless it is the name of a `-stray` directory.
    pub fn parse(name: &str) -> Option<EntryName<'_>> {
        let (partition, mark) = name.strip_suffix("-stray")?.rsplit_once('.')?;
        let (topic, index) = partition.rsplit_once('-')?;
        let admitted = mark.split_once('-').and_then(|(since, word)| {
            let reason = Reason::ALL
                .into_iter()
                .find(|reason| reason.name() == word)?;
            Some((Timestamp(since.parse().ok()?), reason))
        });
        Some(EntryName {
            topic,
            partition: PartitionIndex(index.parse().ok()?),
            admitted,
        })
    }
}

pub(super) fn suffix(since: Timestamp, reason: Reason) -> String {
    format!(".{}-{}-stray", since.0, reason.name())
}

/// The path of a partition's directory with a suffix.
pub(super) fn beside(directory: &Path, suffix: &str) -> PathBuf {
    let name = directory.file_name().unwrap_or_default().to_string_lossy();
    directory.with_file_name(with_suffix(&name, suffix))
}

/// Appends a suffix to `<topic>-<partition>`. Only the topic is shortened to fit a file name: Kafka refuses to start
/// on a directory without a partition number.
pub(crate) fn with_suffix(name: &str, suffix: &str) -> String {
    let (topic, index) = name.split_at(name.rfind('-').unwrap_or(name.len()));
    let room = limits::FILE_NAME_BYTES_MAX.saturating_sub(index.len() + suffix.len());
    format!("{topic:.room$}{index}{suffix}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_keeps_partition_time_and_reason_whatever_the_topic() {
        for topic in ["t", "a.1-truncated-stray", &"x".repeat(249)] {
            for reason in Reason::ALL {
                let name = with_suffix(&format!("{topic}-12"), &suffix(Timestamp(77), reason));
                assert!(name.len() <= limits::FILE_NAME_BYTES_MAX);
                let parsed = EntryName::parse(&name).unwrap();
                assert!(parsed.topic == topic || parsed.topic.len() > 200);
                assert_eq!(parsed.partition, PartitionIndex(12));
                assert_eq!(parsed.admitted, Some((Timestamp(77), reason)));
            }
        }
    }

    #[test]
    fn other_strays_have_no_age_and_partitions_are_no_entries() {
        for name in [
            "t-0.0123456789abcdef0123456789abcdef-stray",
            "t-0.keep-stray",
        ] {
            assert_eq!(EntryName::parse(name).unwrap().admitted, None);
        }
        for name in ["t-0", "t-0.1-truncated-stray-0", "t-0.1-delete", "-stray"] {
            assert_eq!(EntryName::parse(name), None);
        }
    }
}
