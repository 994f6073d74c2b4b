//! Joins the schema registry to the broker that it runs in. Neither package depends on the other.

use crate::http::names_unknown_host;
use crate::settings::{OWN_REGISTRY, known_hosts};
use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use millstream::batch;
use millstream::config::{Address, BrokerConfig};
use millstream::internal::schema_registry::{AppendFailure, Catalog, Denial, Host, User};
use millstream::security::{self, AUDIT, CLUSTER_NAME, ResourceType};
use millstream::server::StartError;
use millstream::server::http::{Extension, Server};
use millstream::types::Offset;
use millstream_registry::{
    AppendError, Budgets, Caller, Fetched, NewRecord, Operation, Record, Registry, Resource,
    SchemasTopic, Settings, TopicError, error_response,
};
use millstream_schemas::SchemaId;
use std::net::IpAddr;
use std::sync::Arc;

const COMPATIBILITY: &str = "millstream.schema.registry.compatibility.level";
const MEMORY: &str = "millstream.schema.registry.memory.bytes";

/// Runs a broker with its mirror service and its registry, which topics may use even if it has no listener.
pub fn serve(
    host: Arc<Host>,
    config: BrokerConfig,
    http: (Arc<Server>, Option<Arc<dyn Extension>>),
) -> Result<(), StartError> {
    let level = config.value(COMPATIBILITY).unwrap_or_default();
    let state_bytes = config.value(MEMORY).and_then(|it| it.parse().ok());
    let settings = Settings {
        budgets: Budgets::new(host.memory_bytes(), state_bytes),
        compatibility: (level.parse())
            .map_err(|_| StartError(format!("{COMPATIBILITY}: unknown level {level}")))?,
        ..Settings::default()
    };
    let registry = Registry::new(Box::new(Topic(host.clone())), settings);
    let address = config.value(OWN_REGISTRY).and_then(Address::parse);
    let is_local = address.is_some_and(|Address { host, .. }| {
        host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    });
    let gate = Arc::new(Gate {
        host: host.clone(),
        local_names: is_local.then(|| known_hosts(&config)),
    });
    let routes: Router = (registry.routes()).layer(from_fn_with_state(gate, admit));
    host.serve(
        config,
        http,
        routes,
        Arc::new(Subjects(registry)),
        millstream_mirror::start,
    )
}

struct Gate {
    host: Arc<Host>,
    /// For a listener on loopback, which a web page could read under a name of its own.
    local_names: Option<Vec<String>>,
}

/// Gives a request its caller, or refuses it.
async fn admit(State(gate): State<Arc<Gate>>, request: Request, next: Next) -> Response {
    let (mut head, body) = request.into_parts();
    // Any web page can make a browser post to loopback, or with the credentials that it remembers.
    if head.headers.contains_key(header::ORIGIN) {
        let message = "The registry serves no requests from web pages.";
        return error_response(StatusCode::FORBIDDEN, 40301, message);
    }
    if (gate.local_names.as_ref()).is_some_and(|names| names_unknown_host(&head.headers, names)) {
        let message =
            "The registry does not know this host name. Add it to millstream.console.hosts.";
        return error_response(StatusCode::FORBIDDEN, 40301, message);
    }
    let user = match gate.host.authenticate(&head).await {
        Ok(user) => Arc::new(Rights(user)),
        Err(Denial::Unauthenticated) => {
            let mut response = error_response(StatusCode::UNAUTHORIZED, 401, "Unauthorized");
            let basic = HeaderValue::from_static("Basic realm=\"Millstream\", charset=\"UTF-8\"");
            (response.headers_mut()).insert(header::WWW_AUTHENTICATE, basic);
            return response;
        }
        Err(Denial::Unavailable(why)) => {
            let message = format!("The registry is unavailable: {why}.");
            return error_response(StatusCode::SERVICE_UNAVAILABLE, 503, &message);
        }
    };
    let (method, uri) = (head.method.clone(), head.uri.clone());
    head.extensions.insert::<Arc<dyn Caller>>(user.clone());
    let response = next.run(Request::from_parts(head, body)).await;
    if response.status() == StatusCode::FORBIDDEN {
        let (name, address, path) = (user.0.name(), user.0.address(), uri.path());
        let path = &path[..path.floor_char_boundary(512)];
        tracing::info!(target: AUDIT, "audit: {name:?} from {address} was denied {method} {path:?} in the schema registry");
    }
    response
}

struct Rights(User);

impl Caller for Rights {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        let operation = match operation {
            Operation::Describe => security::Operation::Describe,
            Operation::Read => security::Operation::Read,
            Operation::Write => security::Operation::Write,
            Operation::Delete => security::Operation::Delete,
            Operation::AlterConfigs => security::Operation::AlterConfigs,
        };
        match resource {
            Resource::Topic(name) => self.0.may(operation, ResourceType::Topic, name),
            Resource::AnyTopic => self.0.may_on_any_topic(operation),
            Resource::Cluster => self.0.may(operation, ResourceType::Cluster, CLUSTER_NAME),
        }
    }

    fn is_denied_write(&self, topic: &str) -> bool {
        self.0.is_denied(security::Operation::Write, topic)
    }
}

struct Topic(Arc<Host>);

impl SchemasTopic for Topic {
    fn read(&self, from: i64) -> Result<Option<Fetched>, TopicError> {
        let Some(read) = self.0.read(Offset(from)).map_err(TopicError)? else {
            return Ok(None);
        };
        let mut fetched = Fetched {
            topic_id: read.topic_id.0,
            leader_epoch: read.leader_epoch.0,
            log_start: read.log_start.0,
            high_watermark: read.high_watermark.0,
            lost_records: read.lost_records,
            is_corrupt: !read.corrupt.is_empty(),
            records: Vec::new(),
            next_offset: read.corrupt.end.0,
        };
        for (header, records) in &read.batches {
            fetched.next_offset = fetched.next_offset.max(header.next_offset().0);
            for record in batch::records(records).filter(|_| !header.is_control()) {
                let Ok(record) = record else {
                    // The rest of the batch cannot be parsed. The registry skips and logs a record without a key.
                    fetched.records.push(Record {
                        offset: header.next_offset().0 - 1,
                        timestamp: 0,
                        key: Vec::new(),
                        value: None,
                    });
                    break;
                };
                fetched.records.push(Record {
                    offset: header.offset_of(&record).0,
                    timestamp: header.time_of(&record).0,
                    key: record.key.unwrap_or_default().to_vec(),
                    value: record.value.map(<[u8]>::to_vec),
                });
            }
        }
        Ok(Some(fetched))
    }

    fn append(&self, expected_end: i64, records: &[NewRecord]) -> Result<(), AppendError> {
        let records = records.iter().map(|it| (&it.key[..], it.value.as_deref()));
        let appended = self.0.append(Offset(expected_end), records);
        appended.map_err(|failure| match failure {
            AppendFailure::Conflict => AppendError::Conflict,
            AppendFailure::Unknown(why) => AppendError::Unknown(why),
            AppendFailure::Refused(why) => AppendError::Refused(why),
        })
    }

    fn check_writable(&self) -> Result<(), TopicError> {
        self.0.check_writable().map_err(TopicError)
    }

    fn id_floor(&self) -> i32 {
        self.0.id_floor()
    }

    fn raise_id_floor(&self, floor: i32, waits: bool) {
        self.0.raise_id_floor(floor, waits);
    }

    fn cluster_id(&self) -> Result<String, TopicError> {
        self.0.cluster_id().map_err(TopicError)
    }

    fn other_registry(&self) -> Result<Option<String>, TopicError> {
        let group = self.0.group_of_other_registry().map_err(TopicError)?;
        Ok(group.map(|group| format!("the group {group:?} has members")))
    }
}

struct Subjects(Arc<Registry>);

impl Catalog for Subjects {
    fn catch_up(&self) -> Result<(), String> {
        self.0.follow().map_err(|error| error.0)
    }

    fn ids_of(&self, subject: &str) -> Option<(Vec<i32>, Vec<[u8; 16]>)> {
        let (mut numbers, mut guids) = (Vec::new(), Vec::new());
        for id in self.0.ids_of(subject)? {
            match id {
                SchemaId::Number(number) => numbers.push(number),
                SchemaId::Guid(guid) => guids.push(guid),
            }
        }
        Some((numbers, guids))
    }

    fn exhausted_bytes(&self) -> Option<usize> {
        self.0.stats().exhausted_bytes
    }

    fn size(&self) -> (usize, usize) {
        let stats = self.0.stats();
        (stats.versions, stats.bytes)
    }
}
