//! Finds the schema registry: at a URL, in the brokers, or in its topic.

use crate::client::{At, Client, Connect, To};
use crate::failure::Failure;
use millstream::types::TopicId;
use millstream::wire::ErrorCode;
use millstream_client::Error;
use millstream_client::internal::{
    FetchLimits, Fetched, Outcome, RestRequest, RestResponse, SCHEMAS_TOPIC_NAME, Visibility,
    Wanted,
};
use millstream_schemas::{Catalog, Cluster, Registry, RegistrySettings};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

const FETCH_BYTES_MAX: usize = 1 << 20;

/// `url` and `topic` are those of the flags. Call it before the first connection, which reports the properties that
/// nothing has read.
pub fn catalog(
    connect: &Connect,
    url: Option<String>,
    topic: Option<&str>,
) -> Result<Catalog<'static>, Failure> {
    let url = match topic {
        Some(_) => None,
        None => connect.setting(url, "schema.registry.url", |url| Some(url.to_owned())),
    };
    // The file's credentials are for the file's registry, if it names one.
    let applies = url.is_some()
        && connect
            .properties()
            .get("schema.registry.url")
            .is_none_or(|own| Some(own) == url.as_ref());
    let property = |name: &str| applies.then(|| connect.property(name)).flatten();
    let user_info = property("basic.auth.user.info")
        .or_else(|| property("schema.registry.basic.auth.user.info"));
    let source = connect.properties().remove("basic.auth.credentials.source");
    if source.is_some_and(|source| matches!(source.trim(), "USER_INFO" | "URL")) {
        property("basic.auth.credentials.source");
    }
    let registry = Registry::new(RegistrySettings {
        ca_file: property("schema.registry.ssl.ca.location").map(PathBuf::from),
        url,
        user_info,
        asks_broker: topic.is_none(),
        topic: topic.unwrap_or(SCHEMAS_TOPIC_NAME).to_owned(),
        timeout: connect.timeout(),
    })?;
    let reader = Reader {
        client: Client::new(connect),
        leader: To::Any,
        has_registry: false,
    };
    Ok(Catalog::new(Arc::new(registry), reader))
}

/// It has connections of its own, because a fetch of records may be in flight on the others.
struct Reader {
    client: Client,
    leader: To,
    has_registry: bool,
}

impl Cluster for Reader {
    fn call_registry(&mut self, request: RestRequest<'_>) -> Result<Option<RestResponse>, Error> {
        let mut response = self.client.call_schema_registry(To::Any, request);
        // A broker may have closed the idle connection, or have stopped.
        if self.has_registry && !matches!(response, Ok(Some(_))) && request.method != "DELETE" {
            response = self.client.call_schema_registry(To::Any, request);
        }
        match response? {
            None if self.has_registry => Err(Error::Network(
                "the broker has closed the connection, and a change may have been made".into(),
            )),
            response => {
                self.has_registry = response.is_some();
                Ok(response)
            }
        }
    }

    fn locate(&mut self, name: &str) -> Result<(TopicId, Range<i64>), Error> {
        let refused = |code| Error::Broker {
            operation: format!("describe topic {name}"),
            code,
            message: None,
        };
        let topic = self.client.topics(Some(&[name]), false)?.pop();
        let topic = topic.ok_or_else(|| refused(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION))?;
        Outcome::new(topic.error, None, ())
            .result()
            .map_err(refused)?;
        let leader = topic.get(0).and_then(|partition| partition.leader);
        self.leader = To::Node(leader.ok_or_else(|| refused(ErrorCode::LEADER_NOT_AVAILABLE))?);
        let mut offset = |at: At| {
            let mut found = self.client.list_offsets(
                self.leader,
                &[(name, 0, at)],
                Visibility::HighWatermark,
                0,
            )?;
            let (_, found) = found
                .pop()
                .ok_or_else(|| refused(ErrorCode::OFFSET_NOT_AVAILABLE))?;
            Ok::<_, Error>(
                found
                    .check("list offsets")?
                    .offset
                    .map_or(0, |offset| offset.0),
            )
        };
        Ok((topic.id, offset(At::Earliest)?..offset(At::Latest)?))
    }

    fn fetch(&mut self, name: &str, offset: i64) -> Result<Vec<Fetched>, Error> {
        let wanted = Wanted {
            partition: 0,
            offset,
            bytes_max: FETCH_BYTES_MAX,
        };
        let limits = FetchLimits {
            wait_ms: 0,
            bytes_max: i32::MAX,
            read_committed: false,
        };
        let sent =
            self.client
                .send_fetch(self.leader, (name, TopicId::default()), &[wanted], limits)?;
        self.client.receive_fetch(sent)?.0.check("fetch records")
    }
}
