//! FindCoordinator. The first request for a group's coordinator creates `__consumer_offsets`. Kafka tells
//! the client to retry meanwhile; here the answer waits for the topic, so that the first one is already good.
//!
//! Transactions and share groups are not served. Unless another broker coordinates a transactional id, clients get
//! an error after which they do not retry. Otherwise an application would wait for minutes and never learn why.

use super::brokers::Reachable;
use super::{Context, Head, Pending, Progress, internal_topics};
use crate::io::Pieces;
use crate::metadata::{OFFSETS_TOPIC_NAME, Refusal, coordinating_partition};
use crate::shard::{AdminAnswer, AdminAsk, Ask};
use crate::wire::{
    DecodeError, ErrorCode, FindCoordinatorRequest, FindCoordinatorResponse, FindCoordinatorResult,
};

/// Kafka's types of what is coordinated.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;

/// The one error after which every client gives a transactional id up.
pub(super) const NO_TRANSACTIONS: ErrorCode = ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED;

/// The reason, for users and for the log.
pub(super) const NO_TRANSACTIONS_WHY: &str = "This release of Millstream does not serve transactions: \
     set no transactional id (Kafka Streams, Connect, Flink: no exactly-once).";

/// A request that waits for `__consumer_offsets` to be made.
pub struct FindCoordinator {
    head: Head,
    keys: Vec<String>,
}

pub(super) fn begin(
    context: &mut Context<'_>,
    head: &Head,
    frame: Pieces,
) -> Result<Progress, DecodeError> {
    let request: FindCoordinatorRequest<'_> = head.decode(&frame)?;
    let keys: Vec<String> = match head.version {
        4.. => request
            .coordinator_keys
            .iter()
            .map(|key| key.to_string())
            .collect(),
        _ => vec![request.key.to_string()],
    };
    let refusal = match (request.key_type, head.version) {
        (GROUP, _) if keys.is_empty() || has_groups(context) => {
            return Ok(answer(context, head, &keys));
        }
        (GROUP, _) => {
            let name = OFFSETS_TOPIC_NAME.to_owned();
            let ask = AdminAsk::CreateTopics {
                topics: vec![internal_topics::made_on_the_way(context, name)],
                validate_only: false,
            };
            let ask = (Context::CONTROLLER, Ask::Admin(ask));
            context.asks.asks.push(ask);
            let waiting = FindCoordinator { head: *head, keys };
            return Ok(Progress::Wait(Pending::FindCoordinator(waiting)));
        }
        (TRANSACTION, _) => return Ok(find_transaction_coordinators(context, head, &keys)),
        (SHARE, 6..) => {
            let why = "This release of Millstream does not serve share groups.";
            Refusal::new(ErrorCode::UNSUPPORTED_VERSION, why)
        }
        (kind, _) => {
            let why = format!("there is no coordinator of type {kind}");
            Refusal::new(ErrorCode::INVALID_REQUEST, why)
        }
    };
    Ok(respond(head, &keys, |_| Err(&refusal)))
}

/// Names the leaders of `__transaction_state`, which Apache Kafka's brokers create in a mixed cluster.
fn find_transaction_coordinators(context: &Context<'_>, head: &Head, keys: &[String]) -> Progress {
    let code = match head.version {
        // librdkafka, which asks by these versions, goes on asking after any other code than this.
        ..=2 => NO_TRANSACTIONS,
        // Java's clients show the text behind a code that they do not expect.
        _ => ErrorCode::UNSUPPORTED_VERSION,
    };
    let unsupported = Refusal::new(code, NO_TRANSACTIONS_WHY);
    let code = ErrorCode::COORDINATOR_NOT_AVAILABLE;
    let unavailable = Refusal::new(code, code.message());
    let topic = context
        .image
        .topic(internal_topics::TRANSACTIONS_TOPIC_NAME);
    let topic = topic.filter(|topic| !topic.partitions.is_empty());
    respond(head, keys, |id| {
        let partitions = &topic.ok_or(&unsupported)?.partitions;
        let index = coordinating_partition(id, partitions.len() as i32);
        let leader = partitions.get(&index).ok_or(&unavailable)?.leader;
        if leader == context.identity.node {
            return Err(&unsupported);
        }
        context.reachable_broker(leader).ok_or(&unavailable)
    })
}

fn has_groups(context: &Context<'_>) -> bool {
    context.image.topic(OFFSETS_TOPIC_NAME).is_some()
}

impl FindCoordinator {
    /// The topic is made, or could not be.
    pub(super) fn answered(self, context: &Context<'_>, made: AdminAnswer) -> Progress {
        let AdminAnswer::Created(mut made) = made else {
            unreachable!("a creation is answered by its results")
        };
        // Another request may have created it first.
        if has_groups(context) {
            return answer(context, &self.head, &self.keys);
        }
        let (_, made) = made.pop().expect("one topic was to be made");
        let why = match made {
            Err(refusal) => format!("{OFFSETS_TOPIC_NAME} cannot be made: {}", refusal.message),
            Ok(_) => format!("{OFFSETS_TOPIC_NAME} was deleted as soon as it was made"),
        };
        let refusal = Refusal::new(ErrorCode::COORDINATOR_NOT_AVAILABLE, why);
        respond(&self.head, &self.keys, |_| Err(&refusal))
    }
}

/// Where each group is coordinated, while the topic exists.
fn answer(context: &Context<'_>, head: &Head, keys: &[String]) -> Progress {
    let refusal = Refusal::new(
        ErrorCode::COORDINATOR_NOT_AVAILABLE,
        ErrorCode::COORDINATOR_NOT_AVAILABLE.message(),
    );
    respond(head, keys, |group| {
        let leader = internal_topics::coordinator(context, group).ok();
        let leader = leader.and_then(|(topic, partition)| topic.partitions.get(&partition.index));
        let leader = leader.and_then(|partition| context.reachable_broker(partition.leader));
        leader.ok_or(&refusal)
    })
}

fn respond<'a>(
    head: &Head,
    keys: &'a [String],
    find: impl Fn(&str) -> Result<Reachable<'a>, &'a Refusal>,
) -> Progress {
    let results = keys.iter().map(|key| {
        let found = FindCoordinatorResult {
            key: key.as_str().into(),
            ..Default::default()
        };
        match find(key) {
            Ok(leader) => FindCoordinatorResult {
                node_id: leader.broker.id.0,
                host: leader.endpoint.host.as_str().into(),
                port: leader.endpoint.port.into(),
                // As in Kafka: before version 4 a message comes with success, too, from then on an
                // empty one.
                error_message: match head.version {
                    4.. => Some("".into()),
                    _ => Some(ErrorCode::NONE.name().into()),
                },
                ..found
            },
            Err(refusal) => FindCoordinatorResult {
                node_id: -1,
                port: -1,
                error_code: refusal.code,
                error_message: Some(refusal.message.as_str().into()),
                ..found
            },
        }
    });
    let mut results: Vec<FindCoordinatorResult<'_>> = results.collect();
    if head.version >= 4 {
        return head.reply(&FindCoordinatorResponse {
            coordinators: results,
            ..Default::default()
        });
    }
    let only = results.pop().expect("one key was asked for");
    head.reply(&FindCoordinatorResponse {
        error_code: only.error_code,
        error_message: only.error_message,
        node_id: only.node_id,
        host: only.host,
        port: only.port,
        ..Default::default()
    })
}
