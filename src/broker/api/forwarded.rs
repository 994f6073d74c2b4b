//! Requests that only the controller may answer, in a cluster with controllers of its own: they are handed on as
//! they came, with who sent them, and the answer comes back whole (KIP-590).

use super::{Context, Head, Pending, Progress};
use crate::config::Controllers;
use crate::io::Pieces;
use crate::net::{Part, Parts, Reply};
use crate::shard::Ask;
use crate::wire::ApiKey;
use bytes::Bytes;

/// The APIs of the controller.
const CONTROLLERS: &[ApiKey] = &[
    ApiKey::CREATE_TOPICS,
    ApiKey::DELETE_TOPICS,
    ApiKey::CREATE_PARTITIONS,
    ApiKey::ALTER_CONFIGS,
    ApiKey::INCREMENTAL_ALTER_CONFIGS,
    ApiKey::ALTER_PARTITION_REASSIGNMENTS,
    ApiKey::LIST_PARTITION_REASSIGNMENTS,
    ApiKey::ELECT_LEADERS,
    ApiKey::CREATE_ACLS,
    ApiKey::DELETE_ACLS,
    ApiKey::ALTER_CLIENT_QUOTAS,
    ApiKey::UPDATE_FEATURES,
    ApiKey::UNREGISTER_BROKER,
    ApiKey::DESCRIBE_QUORUM,
];

/// Whether only a controller answers that API.
pub(super) fn is_controllers(key: ApiKey) -> bool {
    CONTROLLERS.contains(&key)
}

/// A request that waits for the controller's answer.
pub struct Forwarded;

/// Hands a request on, if it is not this broker's to answer.
pub(super) fn begin(context: &mut Context<'_>, head: &Head, frame: &Pieces) -> Option<Progress> {
    // Of a broker's own settings the controller knows too little: their handler asks it itself.
    let is_asked_by_handler = matches!(
        head.key,
        ApiKey::ALTER_CONFIGS | ApiKey::INCREMENTAL_ALTER_CONFIGS
    );
    if !has_others(context) || is_asked_by_handler || !CONTROLLERS.contains(&head.key) {
        return None;
    }
    ask(context, frame.to_vec().into());
    Some(Progress::Wait(Pending::Forwarded(Forwarded)))
}

/// Whether other nodes are this broker's controllers.
pub(super) fn has_others(context: &Context<'_>) -> bool {
    context.config.controllers != Controllers::Own
}

/// Has the controller answer a request, which is without its size.
pub(super) fn ask(context: &mut Context<'_>, frame: Bytes) {
    let client = context.session.peer;
    let ask = Ask::Forward { frame, client };
    context.asks.asks.push((Context::CONTROLLER, ask));
}

impl Forwarded {
    /// The controller's response with its header, if there is one.
    pub(super) fn answered(self, response: Option<Bytes>) -> Progress {
        let Some(response) = response else {
            return no_controller();
        };
        let size = Bytes::copy_from_slice(&(response.len() as u32).to_be_bytes());
        let parts = Parts::from_iter([Part::Bytes(size), Part::Bytes(response)]);
        Progress::Reply(Reply::from(parts))
    }
}

/// The client asks again, here or elsewhere.
pub(super) fn no_controller() -> Progress {
    Progress::Disconnect("no controller of the cluster answers".into())
}
