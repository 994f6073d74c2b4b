//! The calls of the pages. Each takes a JSON object and blocks while it queries the cluster.
//!
//! Offsets and producer ids are decimal strings, because JavaScript's numbers have only 53 bits. The calls are private
//! to the pages of the same binary.

mod acls;
mod balancer;
mod brokers;
mod changes;
mod cluster;
mod deletions;
mod doctor;
mod events;
mod export;
mod groups;
mod history;
mod mirrors;
mod previews;
mod produce;
mod quotas;
mod records;
mod schemas;
mod topics;
mod transactions;
mod users;

pub use doctor::Examination;

use crate::http::Server;
use crate::kafka::{View, is_denial};
use crate::limits::PAGE_ROWS;
use crate::viewer::Viewer;
use axum::http::StatusCode;
use millstream::security::AUDIT;
use millstream::wire::ErrorCode;
use millstream_client::Error;
use millstream_client::internal::{AdminClient, InternalTopics};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::net::IpAddr;
use std::sync::Arc;

/// What a call may do.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Read,
    /// It reads records, and has a lower limit of concurrency.
    Scan,
    /// It needs `millstream.console.mode=read-write`.
    Change,
    /// A change of who may do what. It also needs [`Context::check_may_grant`].
    Grant,
}

type Handler = fn(&Context, &[u8]) -> Result<Output>;
type Result<T> = std::result::Result<T, Failure>;

const CALLS: &[(&str, Kind, Handler)] = &[
    ("cluster", Kind::Read, cluster::overview),
    ("quorum", Kind::Read, cluster::quorum),
    ("latency", Kind::Read, cluster::latency),
    ("history", Kind::Read, history::describe),
    ("events", Kind::Read, events::list),
    ("topics", Kind::Read, topics::list),
    ("topic", Kind::Read, topics::describe),
    ("topic-settings", Kind::Read, topics::settings),
    ("records", Kind::Scan, records::read),
    ("export", Kind::Scan, export::export),
    ("subjects", Kind::Read, schemas::list),
    ("subject", Kind::Read, schemas::describe),
    ("topic-subjects", Kind::Read, schemas::of_topic),
    ("groups", Kind::Read, groups::list),
    ("group", Kind::Read, groups::describe),
    ("transactions", Kind::Read, transactions::list),
    ("users", Kind::Read, users::list),
    ("acls", Kind::Read, acls::list),
    ("quotas", Kind::Read, quotas::list),
    ("broker-settings", Kind::Read, brokers::settings),
    ("balancer", Kind::Read, balancer::describe),
    ("mirrors", Kind::Read, mirrors::describe),
    ("doctor", Kind::Read, doctor::examine),
    ("create-topic", Kind::Change, changes::create_topic),
    ("add-partitions", Kind::Change, changes::add_partitions),
    ("preview-setting", Kind::Read, previews::setting),
    ("alter-setting", Kind::Change, changes::alter_setting),
    ("produce", Kind::Change, produce::produce),
    ("register-schema", Kind::Change, schemas::register),
    ("preview-reset", Kind::Read, changes::preview_reset),
    ("reset-offsets", Kind::Change, changes::reset_offsets),
    ("delete-topic", Kind::Change, deletions::delete_topic),
    ("empty-topic", Kind::Change, deletions::empty_topic),
    ("delete-group", Kind::Change, deletions::delete_group),
    ("alter-broker", Kind::Change, brokers::alter_setting),
    ("set-maintenance", Kind::Change, brokers::set_maintenance),
    ("set-balancer", Kind::Change, balancer::switch),
    ("set-quota", Kind::Change, quotas::set),
    ("delete-quota", Kind::Change, quotas::delete),
    ("add-acls", Kind::Grant, acls::add),
    ("delete-acl", Kind::Grant, acls::delete),
    ("create-user", Kind::Grant, users::create),
    ("change-password", Kind::Grant, users::change_password),
    ("delete-user", Kind::Grant, users::delete),
];

pub fn find(name: &str) -> Result<(Kind, Handler)> {
    let found = CALLS.iter().find(|(known, ..)| *known == name);
    let found = found.map(|(_, kind, handler)| (*kind, *handler));
    found.ok_or_else(|| Failure::not_found("There is no such call."))
}

/// Who calls.
pub struct Context {
    pub server: Arc<Server>,
    pub viewer: Arc<Viewer>,
    pub peer: IpAddr,
}

impl Context {
    fn view(&self, topics: Option<&[&str]>) -> Result<View<'_>> {
        Ok(View::new(&self.viewer.client, topics)?)
    }

    /// A connection to this broker for a change.
    fn admin(&self) -> AdminClient {
        self.viewer.client.for_change(None)
    }

    fn internal_topics(&self) -> &InternalTopics {
        &self.server.access.settings.internal_topics
    }

    fn may_grant(&self) -> bool {
        self.server.access.may_grant()
    }

    /// Refuses a holder of the shared password.
    pub fn check_may_grant(&self) -> Result<()> {
        let message = "The console's shared password cannot change users, ACLs or security settings. \
            Use the command line, or give the console a listener with SASL.";
        self.may_grant()
            .then_some(())
            .ok_or_else(|| Failure::forbidden(message))
    }

    /// Logs a change that succeeded. Names must be formatted with `{:?}`, which escapes line breaks.
    fn audit(&self, change: std::fmt::Arguments<'_>) {
        let user = self.viewer.user.as_deref().unwrap_or("ANONYMOUS");
        let peer = self.peer;
        tracing::info!(target: AUDIT, "audit: console user {user:?} from {peer} {change}");
    }
}

/// Checks the name that the user has typed to confirm a deletion.
fn confirm(name: &str, confirmation: &str) -> Result<()> {
    let mismatch = || Failure::invalid("The confirmation does not match the name.");
    (name == confirmation).then_some(()).ok_or_else(mismatch)
}

/// Refuses a name that would not match what its author means.
fn refuse(mistake: Option<String>) -> Result<()> {
    mistake.map_or(Ok(()), |it| Err(Failure::invalid(it)))
}

/// The body of a response.
pub struct Output {
    /// The value of `Content-Type`.
    pub kind: &'static str,
    pub body: Vec<u8>,
}

impl From<Value> for Output {
    fn from(document: Value) -> Output {
        Output {
            kind: "application/json",
            body: document.to_string().into_bytes(),
        }
    }
}

/// Adds the view's warnings to a document.
fn finish(view: &View<'_>, mut document: Value) -> Result<Output> {
    document["warnings"] = view.warnings().into();
    Ok(document.into())
}

/// Why a call failed, in words for the user.
pub struct Failure {
    pub status: StatusCode,
    pub message: String,
}

impl Failure {
    pub fn new(status: StatusCode, message: impl Into<String>) -> Failure {
        Failure {
            status,
            message: message.into(),
        }
    }

    pub fn invalid(message: impl Into<String>) -> Failure {
        Failure::new(StatusCode::BAD_REQUEST, message)
    }

    pub fn not_found(message: impl Into<String>) -> Failure {
        Failure::new(StatusCode::NOT_FOUND, message)
    }

    pub fn forbidden(message: impl Into<String>) -> Failure {
        Failure::new(StatusCode::FORBIDDEN, message)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        let status = match error.code() {
            Some(code) if is_denial(code) => StatusCode::FORBIDDEN,
            Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION | ErrorCode::GROUP_ID_NOT_FOUND) => {
                StatusCode::NOT_FOUND
            }
            Some(_) if !error.is_retriable() => StatusCode::BAD_REQUEST,
            _ => StatusCode::BAD_GATEWAY,
        };
        Failure::new(status, error.to_string())
    }
}

pub fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T> {
    serde_json::from_slice(body)
        .map_err(|error| Failure::invalid(format!("Invalid request: {error}")))
}

/// A number that JavaScript must not round.
fn exact(number: impl Into<Option<i64>>) -> Value {
    number.into().map(|number| number.to_string()).into()
}

fn parse_exact(text: &str) -> Result<i64> {
    let invalid = |_| Failure::invalid(format!("'{text:.40}' is not a whole number of 64 bits."));
    text.trim().parse().map_err(invalid)
}

/// A request for a table, without other parameters.
#[derive(Deserialize)]
struct Paged {
    #[serde(default)]
    paging: Paging,
}

/// Which rows of a table to return.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Paging {
    /// Part of a name, in any case.
    filter: String,
    sort: String,
    descending: bool,
    page: usize,
}

impl Paging {
    fn matches(&self, name: &str) -> bool {
        self.filter.is_empty() || name.to_lowercase().contains(&self.filter.to_lowercase())
    }

    /// The requested page of rows in ascending order, or the last page.
    fn select<T>(&self, mut rows: Vec<T>) -> Selection<T> {
        if self.descending {
            rows.reverse();
        }
        let total = rows.len();
        let page = self.page.min(total.saturating_sub(1) / PAGE_ROWS);
        rows.truncate((page + 1) * PAGE_ROWS);
        Selection {
            rows: rows.split_off(page * PAGE_ROWS),
            page,
            total,
        }
    }
}

struct Selection<T> {
    rows: Vec<T>,
    page: usize,
    total: usize,
}

impl<T> Selection<T> {
    fn document(&self, row: impl Fn(&T) -> Value) -> Value {
        let rows: Vec<Value> = self.rows.iter().map(row).collect();
        json!({ "rows": rows, "page": self.page, "page_rows": PAGE_ROWS, "total": self.total })
    }
}
