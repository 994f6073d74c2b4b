//! What a change of a setting would delete.

use super::{Context, Output, Result, finish, parse};
use millstream::types::NodeId;
use millstream_client::internal::{ConfigChange, To};
use millstream_doctor::internal::losses::{self, Level};
use serde::Deserialize;
use serde_json::json;

/// It takes the request of `alter-setting` or of `alter-broker`.
pub fn setting(context: &Context, body: &[u8]) -> Result<Output> {
    #[derive(Deserialize)]
    struct Request {
        topic: Option<String>,
        broker: Option<i32>,
        name: String,
        value: Option<String>,
    }

    let request: Request = parse(body)?;
    let place = match (&request.topic, request.broker) {
        (Some(_), _) => (Level::Topic, To::Any),
        (None, Some(node)) => (Level::Broker, To::Node(NodeId(node))),
        (None, None) => (Level::AllBrokers, To::Any),
    };
    let value = request.value.as_deref();
    let change = value.map_or(ConfigChange::Delete, ConfigChange::Set);
    let changes = [(request.name.as_str(), change)];
    let view = context.view(Some(&[]))?;
    let losses = losses::of_change(&mut &*view, place, request.topic.as_deref(), &changes);
    finish(&view, json!({ "losses": losses }))
}
