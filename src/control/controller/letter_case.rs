//! Refuses topics whose names differ only in case, on a node whose file system would give them the same directories.

use crate::metadata::{CreatedTopic, Decision, Image, NewTopic, Refusal};
use crate::sorted::SortedMap;
use crate::types::NodeId;
use crate::wire::ErrorCode;

type Created = Decision<Vec<(String, Result<CreatedTopic, Refusal>)>>;

/// Has `create` decide about the topics that collide with neither an existing one nor an earlier one of the request.
pub(super) fn create_distinct(
    image: &Image,
    topics: &[NewTopic],
    node: NodeId,
    create: impl FnOnce(&[NewTopic]) -> Created,
) -> Created {
    let mut spellings: SortedMap<String, &str> = SortedMap::new();
    for topic in image.topics() {
        spellings.insert(topic.name.to_ascii_lowercase(), &topic.name);
    }
    let mut answers = SortedMap::new();
    let mut distinct = Vec::new();
    for topic in topics {
        let name = topic.name.as_str();
        let other = *spellings.entry(name.to_ascii_lowercase()).or_insert(name);
        if other == name || image.topic(name).is_some() {
            distinct.push(topic.clone());
            continue;
        }
        let message = format!(
            "Topic '{name}' collides with existing topic: {other}. The file system of broker {node} ignores case."
        );
        let code = ErrorCode::INVALID_TOPIC_EXCEPTION;
        answers.insert(name.to_owned(), Err(Refusal { code, message }));
    }
    let Decision { records, outcome } = create(&distinct);
    answers.extend(outcome);
    let names = topics.iter().map(|topic| &topic.name);
    let outcome = names.filter_map(|name| Some((name.clone(), answers.remove(name)?)));
    Decision {
        records,
        outcome: outcome.collect(),
    }
}
