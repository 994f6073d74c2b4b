//! Schemas from a registry.
//!
//! A [`Registry`] keeps the texts that it has fetched, and may be shared by users. A [`Catalog`] belongs to one user and
//! keeps compiled schemas and failures. It sees nothing of the registry's topic before its own fetch has succeeded, so
//! the brokers' ACLs decide for every catalog. What a broker's own registry returns is not shared.

mod http;
mod record;
mod rest;
mod topic;

use crate::compatibility::SchemaType;
use crate::framing::{SchemaId, Side};
use crate::limits::{
    COMPILED_ELEMENTS_MAX, FAILURE_LIFETIME, FAILURES_MAX, NAME_BYTES_MAX, REFERENCES_MAX,
};
use crate::schema::{ROOT_NAME, Schema, Source, check_size};
use http::Http;
use millstream_client::Error;
use millstream_client::clock::now_ns;
use millstream_client::internal::{Deadline, Fetched, RestRequest, RestResponse, lock};
use millstream_formats::internal::ColdSort;
use millstream_formats::types::TopicId;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use topic::Topic;

pub use record::{KeyFields, Reference};
pub use rest::{RestError, SubjectVersion};

/// What a stored schema or reference costs beyond its text.
const OVERHEAD_BYTES: usize = 256;

/// The cluster, with one user's rights.
pub trait Cluster {
    /// Sends a request to a broker's own registry. `None` if it has none.
    ///
    /// # Errors
    /// If no response arrives.
    fn call_registry(&mut self, request: RestRequest<'_>) -> Result<Option<RestResponse>, Error>;

    /// A topic's id and the offsets of its partition 0.
    ///
    /// # Errors
    /// If the topic does not exist, or the user may not describe it.
    fn locate(&mut self, topic: &str) -> Result<(TopicId, Range<i64>), Error>;

    /// Fetches from that partition without waiting. The result is empty if the user's quota is exceeded.
    ///
    /// # Errors
    /// If no response arrives.
    fn fetch(&mut self, topic: &str, offset: i64) -> Result<Vec<Fetched>, Error>;
}

/// Where a registry is.
pub struct RegistrySettings {
    /// Comma-separated URLs, which are tried in turn. Without any, a broker is asked or the topic is read.
    pub url: Option<String>,
    /// Whether the brokers may have a registry of their own, which then goes before the topic.
    pub asks_broker: bool,
    /// `user:password`.
    pub user_info: Option<String>,
    /// A PEM file with the authorities to trust in place of the system's.
    pub ca_file: Option<PathBuf>,
    /// The registry's topic.
    pub topic: String,
    /// For one request, or for reading the topic.
    pub timeout: Duration,
}

/// A registry, by its REST API or its topic.
pub struct Registry {
    backend: Mutex<Backend>,
    asks_broker: bool,
    timeout: Duration,
}

enum Backend {
    Http(Http),
    Topic(Topic),
}

impl Registry {
    /// Connects to nothing yet.
    ///
    /// # Errors
    /// If a URL or the PEM file is invalid. The message has no credentials.
    pub fn new(settings: RegistrySettings) -> Result<Registry, String> {
        let asks_broker = settings.asks_broker && settings.url.is_none();
        let backend = match &settings.url {
            Some(url) => Backend::Http(Http::new(url, &settings)?),
            None => Backend::Topic(Topic::new(settings.topic)),
        };
        Ok(Registry {
            backend: Mutex::new(backend),
            asks_broker,
            timeout: settings.timeout,
        })
    }

    /// Whether requests go to a broker, which applies each user's ACLs.
    pub fn asks_broker(&self) -> bool {
        self.asks_broker
    }

    fn lock(&self) -> MutexGuard<'_, Backend> {
        lock(&self.backend)
    }
}

/// Which schema to look up.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Selector {
    /// The one with this id.
    Id(SchemaId),
    /// A version of a subject, or its latest.
    Subject(String, Option<i32>),
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Selector::Id(id) => write!(f, "schema {id}"),
            Selector::Subject(name, None) => write!(f, "subject {name}"),
            Selector::Subject(name, Some(version)) => {
                write!(f, "version {version} of subject {name}")
            }
        }
    }
}

/// Why a schema is not to be had.
#[derive(Clone, Debug)]
pub enum LookupError {
    /// It is unknown or invalid.
    Unusable(String),
    /// The registry cannot be asked, which affects every schema.
    Unavailable(String),
}

impl fmt::Display for LookupError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (LookupError::Unusable(reason) | LookupError::Unavailable(reason)) = self;
        f.write_str(reason)
    }
}

/// A schema as the REST API and the topic both describe it.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Document {
    id: Option<i32>,
    guid: Option<String>,
    schema_type: Option<String>,
    schema: String,
    references: Option<Vec<Reference>>,
    deleted: Option<bool>,
    /// See [`topic`].
    #[serde(skip)]
    is_void: bool,
}

impl Document {
    fn ids(&self) -> impl Iterator<Item = SchemaId> {
        let guid = self.guid.as_deref().and_then(SchemaId::parse);
        self.id.map(SchemaId::Number).into_iter().chain(guid)
    }

    fn references(&self) -> &[Reference] {
        self.references.as_deref().unwrap_or_default()
    }

    fn bytes(&self) -> usize {
        let references = self.references().iter();
        let references = references.map(|it| OVERHEAD_BYTES + it.name.len() + it.subject.len());
        let labels = [&self.guid, &self.schema_type]
            .into_iter()
            .flatten()
            .map(String::len);
        OVERHEAD_BYTES + self.schema.len() + references.chain(labels).sum::<usize>()
    }
}

/// A compiled schema of a registry.
pub(crate) struct Registered {
    pub schema: Arc<Schema>,
    /// Its number, then its GUID, as far as they are known.
    pub ids: Vec<SchemaId>,
}

/// One user's access to a registry.
pub struct Catalog<'a> {
    registry: Arc<Registry>,
    cluster: Box<dyn Cluster + Send + 'a>,
    /// Until the broker has shown that it has no registry.
    asks_broker: bool,
    compiled: BTreeMap<Selector, Arc<Registered>>,
    elements: usize,
    /// With the time until which each stands.
    failures: BTreeMap<Selector, (Deadline, LookupError)>,
    /// By topic and side, the times until which the failures stand that their records have caused.
    misses: BTreeMap<(String, &'static str), Vec<Deadline>>,
    /// A failure to read the topic or to ask the broker, with the time until which it stands.
    outage: Option<(Deadline, LookupError)>,
}

impl<'a> Catalog<'a> {
    /// `cluster` is used only if the registry has no URL.
    pub fn new(registry: Arc<Registry>, cluster: impl Cluster + Send + 'a) -> Catalog<'a> {
        Catalog {
            asks_broker: registry.asks_broker,
            registry,
            cluster: Box::new(cluster),
            compiled: BTreeMap::new(),
            elements: 0,
            failures: BTreeMap::new(),
            misses: BTreeMap::new(),
            outage: None,
        }
    }

    /// Whether the subject has a usable schema.
    ///
    /// # Errors
    /// Why the registry cannot be asked.
    pub fn has_subject(&mut self, subject: String) -> Result<bool, String> {
        match self.find(&Selector::Subject(subject, None)) {
            Err(LookupError::Unavailable(reason)) => Err(reason),
            found => Ok(found.is_ok()),
        }
    }

    /// The schema that a record names. Unknown ids stop the lookups for a while, but only for that side of that topic.
    pub(crate) fn named_by(
        &mut self,
        id: SchemaId,
        topic: &str,
        side: Side,
    ) -> Result<Arc<Registered>, LookupError> {
        let selector = Selector::Id(id);
        let failure = self.failures.get(&selector);
        if self.compiled.contains_key(&selector)
            || failure.is_some_and(|(until, _)| until.left().is_some())
        {
            return self.find(&selector);
        }
        self.misses.retain(|_, misses| {
            misses.retain(|until| until.left().is_some());
            !misses.is_empty()
        });
        let origin = (topic.to_owned(), side.name());
        if self
            .misses
            .get(&origin)
            .is_some_and(|it| it.len() >= FAILURES_MAX)
        {
            return Err(LookupError::Unusable(
                "too many schema ids are unknown".into(),
            ));
        }
        let found = self.find(&selector);
        if let Some((until, _)) = self.failures.get(&selector) {
            self.misses.entry(origin).or_default().push(*until);
        }
        found
    }

    pub(crate) fn find(&mut self, selector: &Selector) -> Result<Arc<Registered>, LookupError> {
        if let Some(found) = self.compiled.get(selector) {
            return Ok(found.clone());
        }
        let started_ns = now_ns();
        self.failures.retain(|_, (until, _)| until.left().is_some());
        self.outage.take_if(|(until, _)| until.left().is_none());
        if let Some((_, error)) = self.failures.get(selector).or(self.outage.as_ref()) {
            return Err(error.clone());
        }
        let found = self.load(selector, started_ns).map(Arc::new);
        match &found {
            Ok(found) => {
                let elements = found.schema.elements() + 1;
                self.elements += elements;
                if self.elements > COMPILED_ELEMENTS_MAX {
                    self.compiled.clear();
                    self.elements = elements;
                }
                self.compiled.insert(selector.clone(), found.clone());
            }
            Err(error @ LookupError::Unusable(_)) => {
                self.failures
                    .insert(selector.clone(), (retry_time(started_ns), error.clone()));
            }
            Err(LookupError::Unavailable(_)) => {}
        }
        found
    }

    /// The schema and all its sources.
    fn fetch(&mut self, selector: &Selector, started_ns: u64) -> Result<Resolved, LookupError> {
        let timeout = self.registry.timeout;
        let mut outage = |error: LookupError| {
            self.outage = Some((retry_time(started_ns), error.clone()));
            error
        };
        if self.asks_broker {
            let (cluster, has_registry) = (&mut *self.cluster, &mut self.asks_broker);
            let resolved = resolve(selector, timeout, &mut |selector| {
                let found = http::ask_broker(cluster, selector)?;
                *has_registry = found.is_some();
                found.ok_or_else(|| LookupError::Unavailable(String::new()))
            });
            match resolved {
                _ if !self.asks_broker => {}
                Err(error @ LookupError::Unavailable(_)) => return Err(outage(error)),
                resolved => return resolved,
            }
        }
        match &mut *self.registry.lock() {
            Backend::Http(http) => resolve(selector, timeout, &mut |it| http.find(it)),
            Backend::Topic(topic) => {
                (topic.catch_up(&mut *self.cluster, timeout)).map_err(outage)?;
                resolve(selector, timeout, &mut |it| topic.find(it))
            }
        }
    }

    fn load(&mut self, selector: &Selector, started_ns: u64) -> Result<Registered, LookupError> {
        let (root, sources) = self.fetch(selector, started_ns)?;
        let unusable = |reason: String| LookupError::Unusable(format!("{selector}: {reason}"));
        let schema_type = match root.schema_type.as_deref() {
            None | Some("" | "AVRO") => SchemaType::Avro,
            Some("PROTOBUF") => SchemaType::Protobuf,
            Some("JSON") => SchemaType::Json,
            Some(other) => return Err(unusable(format!("the type {other:.40} is not supported"))),
        };
        let mut ids: Vec<SchemaId> = root.ids().collect();
        if let Selector::Id(id) = selector {
            ids.push(*id);
        }
        ids.cold_sort();
        ids.dedup();
        let schema = Arc::new(Schema::compile(schema_type, sources).map_err(unusable)?);
        Ok(Registered { schema, ids })
    }
}

/// When to repeat what has just failed, so that waiting for timeouts takes at most a fifth of the time.
fn retry_time(started_ns: u64) -> Deadline {
    let elapsed = Duration::from_nanos(now_ns().saturating_sub(started_ns));
    Deadline::after(FAILURE_LIFETIME.max(4 * elapsed))
}

type Find<'a> = dyn FnMut(&Selector) -> Result<Arc<Document>, LookupError> + 'a;
type Resolved = (Arc<Document>, Vec<Source>);

fn resolve<'a>(
    selector: &Selector,
    timeout: Duration,
    find: &'a mut Find<'a>,
) -> Result<Resolved, LookupError> {
    let mut resolver = Resolver {
        find,
        deadline: Deadline::after(timeout.saturating_mul(2)),
        seen: Vec::new(),
        sources: Vec::new(),
        bytes: 0,
    };
    Ok((resolver.add(ROOT_NAME, selector)?, resolver.sources))
}

/// Collects a schema and its references, each once and after its own.
struct Resolver<'a> {
    find: &'a mut Find<'a>,
    deadline: Deadline,
    seen: Vec<(String, Selector)>,
    sources: Vec<Source>,
    bytes: usize,
}

impl Resolver<'_> {
    fn add(&mut self, name: &str, selector: &Selector) -> Result<Arc<Document>, LookupError> {
        if self.deadline.left().is_none() {
            return Err(LookupError::Unusable(format!(
                "{selector}: fetching the references takes too long"
            )));
        }
        let document = (self.find)(selector)?;
        self.bytes += document.schema.len();
        check_size(self.bytes)
            .map_err(|reason| LookupError::Unusable(format!("{selector}: {reason}")))?;
        for Reference {
            name,
            subject,
            version,
        } in document.references()
        {
            if name.len().max(subject.len()) > NAME_BYTES_MAX {
                return Err(LookupError::Unusable(format!(
                    "{selector}: the name of a reference is too long"
                )));
            }
            let wanted = Selector::Subject(subject.clone(), Some(*version).filter(|it| *it > 0));
            let reference = (name.clone(), wanted.clone());
            if self.seen.contains(&reference) || name.starts_with("google/protobuf/") {
                continue;
            }
            self.seen.push(reference);
            if self.seen.len() > REFERENCES_MAX {
                return Err(LookupError::Unusable(format!(
                    "a schema has more than {REFERENCES_MAX} references"
                )));
            }
            self.add(name, &wanted)?;
        }
        self.sources.push(Source {
            name: name.to_owned(),
            text: document.schema.clone(),
        });
        Ok(document)
    }
}
