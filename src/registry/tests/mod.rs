//! Tests of the whole package, through its router and on a topic in memory.

mod budgets;
mod contracts;
mod faults;
mod formats;
mod limits;
mod lookups;
mod memory;
mod outages;
mod race;
mod rights;
mod routes;
mod server;

use crate::{Caller, Operation, Registry, Resource, SchemasTopic, Settings};
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{Request, request};
use memory::Memory;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tower_service::Service;

/// A timeout that no stall of the machine reaches.
const PATIENT: Duration = Duration::from_secs(600);

/// A user with these ACLs, where `""` is the cluster. `None` is a super user.
struct User(Option<Vec<(Operation, &'static str)>>);

impl Caller for User {
    fn name(&self) -> &str {
        "User:test"
    }

    fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        let allows = |(allowed, name): &(Operation, &str)| {
            let is_implied =
                operation == Operation::Describe && *allowed != Operation::AlterConfigs;
            (*allowed == operation || is_implied)
                && match resource {
                    Resource::Topic(topic) => topic == *name,
                    Resource::AnyTopic => !name.is_empty(),
                    Resource::Cluster => name.is_empty(),
                }
        };
        self.0.as_ref().is_none_or(|acls| acls.iter().any(allows))
    }

    fn is_denied_write(&self, _: &str) -> bool {
        false
    }
}

#[derive(Clone)]
struct Client {
    registry: Arc<Registry>,
    router: Router,
    user: Arc<dyn Caller>,
    wants_details: bool,
}

/// The status, and the body as JSON or else as a string.
#[derive(Debug)]
struct Answer(u16, Value);

impl Answer {
    #[track_caller]
    fn ok(self) -> Value {
        assert_eq!(self.0, 200, "{}", self.1);
        self.1
    }

    /// Returns the message.
    #[track_caller]
    fn fails(self, code: u32) -> String {
        assert_eq!(self.1["error_code"], code, "{}", self.1);
        assert_eq!(self.0.to_string(), code.to_string()[..3]);
        self.1["message"].as_str().unwrap().to_owned()
    }
}

fn start() -> (Memory, Client) {
    let topic = Memory::default();
    (topic.clone(), Client::new(topic, PATIENT))
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .unwrap()
}

impl Client {
    fn new(topic: impl SchemasTopic + 'static, timeout: Duration) -> Client {
        Client::with_settings(
            topic,
            Settings {
                timeout,
                ..Settings::default()
            },
        )
    }

    fn with_settings(topic: impl SchemasTopic + 'static, settings: Settings) -> Client {
        let registry = Registry::new(Box::new(topic), settings);
        Client {
            router: registry.routes(),
            registry,
            user: Arc::new(User(None)),
            wants_details: false,
        }
    }

    fn with_acls(&self, acls: &[(Operation, &'static str)]) -> Client {
        Client {
            user: Arc::new(User(Some(acls.to_vec()))),
            ..self.clone()
        }
    }

    fn with_details(&self) -> Client {
        Client {
            wants_details: true,
            ..self.clone()
        }
    }

    fn request(&self, method: &str, path: &str) -> request::Builder {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .extension(self.user.clone());
        request.header(
            "Confluent-Accept-Unknown-Properties",
            self.wants_details.to_string(),
        )
    }

    async fn respond(&self, request: Request<Body>) -> Answer {
        let (head, body) = self
            .router
            .clone()
            .call(request)
            .await
            .unwrap()
            .into_parts();
        let body = to_bytes(body, usize::MAX).await.unwrap();
        let text = || String::from_utf8_lossy(&body).into();
        Answer(
            head.status.as_u16(),
            serde_json::from_slice(&body).unwrap_or_else(|_| text()),
        )
    }

    fn send(&self, method: &str, path: &str, body: impl Into<Body>) -> Answer {
        runtime().block_on(self.respond(self.request(method, path).body(body.into()).unwrap()))
    }

    fn get(&self, path: &str) -> Answer {
        self.send("GET", path, ())
    }

    fn delete(&self, path: &str) -> Answer {
        self.send("DELETE", path, ())
    }

    fn post(&self, path: &str, body: &Value) -> Answer {
        self.send("POST", path, body.to_string())
    }

    fn put(&self, path: &str, body: Value) -> Answer {
        self.send("PUT", path, body.to_string())
    }

    fn try_register(&self, subject: &str, body: &Value) -> Answer {
        self.post(&format!("/subjects/{subject}/versions"), body)
    }

    /// Returns the id.
    #[track_caller]
    fn register(&self, subject: &str, body: &Value) -> i64 {
        self.try_register(subject, body).ok()["id"]
            .as_i64()
            .unwrap()
    }

    #[track_caller]
    fn purge(&self, subject: &str) {
        self.delete(&format!("/subjects/{subject}")).ok();
        self.delete(&format!("/subjects/{subject}?permanent=true"))
            .ok();
    }
}

/// A request with an Avro record in canonical form.
fn record(name: &str, fields: Value) -> Value {
    json!({ "schema": json!({ "type": "record", "name": name, "fields": fields }).to_string() })
}

/// Different numbers give different schemas, which are fully compatible.
fn numbered(number: usize) -> Value {
    record(
        "R",
        json!([{ "name": format!("f{number}"), "type": "int", "default": 0 }]),
    )
}

/// Incompatible with the numbered ones, but only backward.
fn demanding() -> Value {
    record("R", json!([{ "name": "age", "type": "int" }]))
}

/// A schema that references version 1 of a subject with the record `R`.
fn referring(name: &str, subject: &str) -> Value {
    let references = json!({ "references": [{ "name": "R", "subject": subject, "version": 1 }] });
    with(
        record(name, json!([{ "name": "r", "type": "R" }])),
        references,
    )
}

fn with(mut object: Value, more: Value) -> Value {
    object
        .as_object_mut()
        .unwrap()
        .extend(more.as_object().unwrap().clone());
    object
}

/// The keys and values of the topic from an offset on.
fn written(topic: &Memory, from: i64) -> Vec<(String, Value)> {
    let log = topic.log();
    let records = log.records.iter().filter(|record| record.offset >= from);
    let value = |bytes: &Vec<u8>| serde_json::from_slice(bytes).unwrap();
    records
        .map(|it| {
            (
                String::from_utf8(it.key.clone()).unwrap(),
                it.value.as_ref().map_or(Value::Null, value),
            )
        })
        .collect()
}

/// Appends a version as Confluent's registry would.
fn store(topic: &Memory, subject: &str, version: usize, id: usize, body: Value) {
    let key = json!({ "keytype": "SCHEMA", "subject": subject, "version": version, "magic": 1 });
    let value = with(
        json!({ "subject": subject, "version": version, "id": id, "deleted": false }),
        body,
    );
    topic
        .log()
        .push(key.to_string(), Some(value.to_string().into()));
}
