//! What a Millstream knows of its groups beyond what Kafka's protocol tells: when each offset was
//! committed, and since when what lies behind it is there. Asked at its `/groups`; any other broker, and
//! one that answers for no metrics, has nothing of it, which is no error.

use crate::client::{Client, Group, Part};
use crate::stats;
use millstream::sorted::SortedMap;
use millstream::types::{NodeId, Offset, Timestamp};
use serde_json::Value;
use std::time::Duration;

/// How long the page may take: it is an extra.
const PATIENCE: Duration = Duration::from_secs(5);

/// What is told of a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Told {
    /// What was committed when it was told.
    pub(super) offset: Offset,
    pub(super) committed: Option<Timestamp>,
    pub(super) behind_ms: Option<i64>,
    /// The log's end, if no record waited before it.
    pub(super) caught_up_at: Option<Offset>,
}

/// By group.
type Page = SortedMap<String, SortedMap<Part, Told>>;

/// The pages of the brokers.
pub(super) struct Watched {
    /// Each broker's page of all groups, which is asked for once. Without them, it is asked for one group at a time.
    pages: Option<SortedMap<NodeId, Page>>,
}

impl Watched {
    pub(super) fn new(wants_all_groups: bool) -> Watched {
        Watched {
            pages: wants_all_groups.then(SortedMap::new),
        }
    }

    /// What its coordinator tells of a group.
    pub(super) fn of(&mut self, client: &mut Client, group: &Group) -> SortedMap<Part, Told> {
        let node = group.coordinator;
        let told = match &mut self.pages {
            Some(pages) => {
                let all = || page(client, node, "/groups").unwrap_or_default();
                pages.entry(node).or_insert_with(all).remove(&group.id)
            }
            None => {
                // An older broker ignores the query.
                let id: String = form_urlencoded::byte_serialize(group.id.as_bytes()).collect();
                let page = page(client, node, &format!("/groups?group={id}"));
                if page.is_none() {
                    // A listener that does not answer is not waited for again.
                    self.pages = Some(SortedMap::from([(node, Page::new())]));
                }
                page.and_then(|mut page| page.remove(&group.id))
            }
        };
        told.unwrap_or_default()
    }
}

fn page(client: &mut Client, node: NodeId, path: &str) -> Option<Page> {
    let watched = stats::find(client, Some(node)).ok()?;
    let document = watched.page(path, PATIENCE).ok()?;
    read(&document)
}

/// Reads a page; nothing if it is none.
fn read(document: &Value) -> Option<Page> {
    let mut page = Page::new();
    for group in document["groups"].as_array()? {
        let told = page.entry(group["group"].as_str()?.to_owned()).or_default();
        for it in group["partitions"].as_array()? {
            let index = i32::try_from(it["partition"].as_i64()?).ok()?;
            let part = (it["topic"].as_str()?.to_owned(), index);
            let known = Told {
                offset: Offset(it["offset"].as_i64()?),
                committed: it["committed_ms"].as_i64().map(Timestamp),
                behind_ms: it["behind_ms"].as_i64(),
                caught_up_at: (it["log_end"].as_i64().map(Offset)).filter(|_| it["lag"] == 0),
            };
            told.insert(part, known);
        }
    }
    Some(page)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_page_is_read_and_what_is_none_is_not_believed() {
        let page = read(&json!({ "groups": [{
            "group": "g",
            "partitions": [
                { "topic": "t", "partition": 1, "offset": 5, "committed_ms": 7, "behind_ms": null },
            ],
        }]}));
        let told = Told {
            offset: Offset(5),
            committed: Some(Timestamp(7)),
            behind_ms: None,
            caught_up_at: None,
        };
        let expected = SortedMap::from([(("t".to_owned(), 1), told)]);
        assert_eq!(page.unwrap()["g"], expected);
        for none in [
            json!([]),
            json!({ "groups": [{}] }),
            json!({ "groups": [{ "group": "g", "partitions": [{ "topic": "t" }] }] }),
        ] {
            assert_eq!(read(&none), None, "{none}");
        }
    }
}
