//! The share groups and streams groups that Apache Kafka has left in a partition of `__consumer_offsets`.

use crate::sorted::SortedSet;

/// The key types of ShareGroupMetadata and StreamsGroupMetadata. Each group has one such record, keyed by its id.
const TYPES: [(i16, &str); 2] = [(11, "share"), (17, "streams")];
/// Bounds the memory of a load and the length of the warning.
const GROUPS_MAX: usize = 1000;
const NAMED_MAX: usize = 10;

/// The groups that have not been deleted, by type and id.
#[derive(Default, Debug)]
pub(crate) struct UnservedGroups(SortedSet<(&'static str, String)>);

impl UnservedGroups {
    /// Notes a record that the coordinator has skipped.
    pub(crate) fn note(&mut self, key: &[u8], is_tombstone: bool) {
        let Some(([high, low, _, _], id)) = key.split_first_chunk() else {
            return;
        };
        let key_type = i16::from_be_bytes([*high, *low]);
        let Some((_, kind)) = TYPES.iter().find(|(known, _)| *known == key_type) else {
            return;
        };
        let group = (
            *kind,
            String::from_utf8_lossy(id).chars().take(255).collect(),
        );
        if is_tombstone {
            self.0.remove(&group);
        } else if self.0.len() < GROUPS_MAX {
            self.0.insert(group);
        }
    }

    /// For the log, if there are any.
    pub(crate) fn warning(&self) -> Option<String> {
        let named = self.0.iter().take(NAMED_MAX);
        let named: Vec<String> = named
            .map(|(kind, id)| format!("{kind} group {id:?}"))
            .collect();
        let more = if self.0.len() > NAMED_MAX {
            " and more"
        } else {
            ""
        };
        (!named.is_empty()).then(|| {
            format!(
                "this release does not serve {}{more}: their members stop while this broker is their coordinator. Run \
                 Apache Kafka on this node to keep them",
                named.join(", ")
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_named_until_they_are_deleted() {
        let mut groups = UnservedGroups::default();
        for key in [&b""[..], b"\0\x0b", b"\0\x63\0\x01x"] {
            groups.note(key, false);
        }
        assert_eq!(groups.warning(), None);
        groups.note(b"\0\x0b\0\x04jobs", false);
        groups.note(b"\0\x11\0\x03old", false);
        groups.note(b"\0\x11\0\x02a\n", false);
        groups.note(b"\0\x11\0\x03old", true);
        let warning = groups.warning().unwrap();
        assert!(
            warning.contains(r#"serve share group "jobs", streams group "a\n": "#),
            "{warning}"
        );
    }
}
