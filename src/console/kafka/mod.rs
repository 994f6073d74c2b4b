//! A viewer's admin clients: a pool that queries brokers in parallel, and carries on without those that fail.

mod events;
pub mod groups;
pub mod lags;
pub mod records;
pub mod scan;
pub mod share_groups;
pub mod topics;
mod transactions;

use crate::limits::CHANGE_TIMEOUT;
use crate::settings::ListenerTls;
use millstream::sorted::SortedMap;
use millstream::types::NodeId;
use millstream::wire::ErrorCode;
use millstream_auth::internal::lock;
use millstream_client::admin::Admin;
use millstream_client::blocking::Connection;
use millstream_client::clock::{SECOND_NS, now_ns};
use millstream_client::diagnostics::{Diagnostics, Sections};
use millstream_client::internal::{
    AdminClient, History, Outcome, Snapshot, Source, To, TopicState, group_by, in_parallel,
};
use millstream_client::{Config, Error, Result};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

/// Connections are replaced this often, so that a deleted user or a changed password ends the session.
const CONNECTION_NS: u64 = 60 * SECOND_NS;
const IDLE_PER_BROKER_MAX: usize = 2;
/// A broker logs an error for each request that it does not know, so it is asked rarely.
const REFUSAL_RETRY_NS: u64 = 600 * SECOND_NS;

/// By node: when it closed the connection at a request of Millstream's own, or `None` if it has ever answered one.
type Refusals = Mutex<BTreeMap<i32, Option<u64>>>;

/// A viewer's credentials and idle connections.
pub struct Client {
    config: Config,
    tls: Option<ListenerTls>,
    own_node: i32,
    own_address: String,
    idle: Mutex<Vec<Pooled>>,
    diagnostics_refused_ns: Refusals,
    history_refused_ns: Refusals,
    replica_offsets_refused_ns: Refusals,
    /// The most recently read first.
    event_feeds: Mutex<Vec<events::Feed>>,
    is_rejected: AtomicBool,
}

struct Pooled {
    address: String,
    admin: AdminClient,
    opened_ns: u64,
}

impl Client {
    pub fn new(
        config: Config,
        tls: Option<ListenerTls>,
        own_node: i32,
        own_address: String,
    ) -> Client {
        Client {
            config,
            tls,
            own_node,
            own_address,
            idle: Mutex::default(),
            diagnostics_refused_ns: Mutex::default(),
            history_refused_ns: Mutex::default(),
            replica_offsets_refused_ns: Mutex::default(),
            event_feeds: Mutex::default(),
            is_rejected: AtomicBool::new(false),
        }
    }

    pub fn own_node(&self) -> i32 {
        self.own_node
    }

    /// The settings of a new connection, with the listener's current TLS stores.
    fn config(&self) -> Config {
        let mut config = self.config.clone();
        if let Some(Ok(connector)) = self.tls.as_ref().map(ListenerTls::connector) {
            config.security.tls = Some(connector);
        }
        config
    }

    pub fn check_login(&self) -> Result<()> {
        Connection::open(&self.config(), &self.own_address).map(drop)
    }

    /// Whether this node has stopped accepting the credentials.
    pub fn is_rejected(&self) -> bool {
        self.is_rejected.load(Ordering::Relaxed)
    }

    /// A client that follows the advertised addresses, as applications do.
    pub fn admin(&self) -> Admin {
        Admin::new(self.config(), vec![self.own_address.clone()])
    }

    /// A client of this node alone.
    pub fn own_admin(&self) -> Admin {
        Admin::pinned(self.config(), self.own_address.clone())
    }

    /// A new connection for a change, which must not be sent twice. The default address is this node's.
    pub fn for_change(&self, address: Option<&str>) -> AdminClient {
        let config = Config {
            timeout: CHANGE_TIMEOUT,
            ..self.config()
        };
        AdminClient::pinned(config, address.unwrap_or(&self.own_address).to_owned())
    }

    pub fn close_old_connections(&self) {
        lock(&self.idle).retain(|pooled| now_ns() < pooled.opened_ns + CONNECTION_NS);
        lock(&self.event_feeds).retain(events::Feed::is_fresh);
    }

    /// Runs a query on this node.
    pub fn query_own<T>(&self, query: impl Fn(&mut AdminClient) -> Result<T>) -> Result<T> {
        let result = self.query(&self.own_address, query);
        if matches!(result, Err(Error::Handshake(_))) && self.config.security.sasl.is_some() {
            self.is_rejected.store(true, Ordering::Relaxed);
        }
        result
    }

    /// Runs a query without side effects. It is repeated if an idle connection turns out to be closed.
    fn query<T>(&self, address: &str, query: impl Fn(&mut AdminClient) -> Result<T>) -> Result<T> {
        self.close_old_connections();
        let mut reused = {
            let mut idle = lock(&self.idle);
            let found = idle.iter().position(|pooled| pooled.address == address);
            found.map(|index| idle.swap_remove(index))
        };
        loop {
            let may_be_stale = reused.is_some();
            let mut pooled = reused.take().unwrap_or_else(|| Pooled {
                address: address.to_owned(),
                admin: AdminClient::pinned(self.config(), address.to_owned()),
                opened_ns: now_ns(),
            });
            match query(&mut pooled.admin) {
                Err(Error::Closed { .. } | Error::Network(_)) if may_be_stale => {}
                result => {
                    let mut idle = lock(&self.idle);
                    let siblings = idle.iter().filter(|other| other.address == address);
                    if siblings.count() < IDLE_PER_BROKER_MAX {
                        idle.push(pooled);
                    }
                    return result;
                }
            }
        }
    }
}

/// The cluster during one call.
pub struct View<'a> {
    pub snapshot: Snapshot,
    pool: BrokerPool<'a>,
}

impl<'a> View<'a> {
    /// Fetches the metadata of these topics, or of all.
    pub fn new(client: &'a Client, topics: Option<&[&str]>) -> Result<View<'a>> {
        let mut view = View {
            snapshot: Snapshot::default(),
            pool: BrokerPool {
                client,
                brokers: BTreeMap::new(),
                unreachable: Mutex::default(),
                warnings: Mutex::default(),
            },
        };
        view.load(topics)?;
        Ok(view)
    }

    /// Adds the metadata of these topics, or of all.
    pub fn load(&mut self, topics: Option<&[&str]>) -> Result<()> {
        self.snapshot
            .load_metadata(&mut &self.pool, topics, |code| code.is_none())?;
        let client = self.pool.client;
        for (&NodeId(node), advertised) in &self.snapshot.brokers {
            let address = if node == client.own_node {
                &client.own_address
            } else {
                advertised
            };
            self.pool.brokers.insert(node, address.clone());
        }
        Ok(())
    }

    /// The snapshot, and the source to load its parts from.
    pub fn split(&mut self) -> (&mut Snapshot, &BrokerPool<'a>) {
        (&mut self.snapshot, &self.pool)
    }

    pub fn topic(&self, name: &str) -> Result<&TopicState> {
        self.snapshot.topics.get(name).ok_or_else(|| {
            let code = self.snapshot.topic_errors.get(name).copied();
            let code = code.unwrap_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
            refusal(format!("describe topic {name}"), code, None)
        })
    }
}

impl<'a> Deref for View<'a> {
    type Target = BrokerPool<'a>;

    fn deref(&self) -> &BrokerPool<'a> {
        &self.pool
    }
}

/// The brokers during one call. One that fails is not waited for again.
pub struct BrokerPool<'a> {
    pub client: &'a Client,
    /// The addresses of the unfenced brokers.
    pub brokers: BTreeMap<i32, String>,
    unreachable: Mutex<BTreeMap<i32, Error>>,
    warnings: Mutex<BTreeSet<String>>,
}

impl Source for &BrokerPool<'_> {
    fn query_any<T>(&mut self, query: impl Fn(&mut AdminClient) -> Result<T>) -> Result<T> {
        self.client.query_own(query)
    }

    /// A broker's requests share a connection, and fail together.
    fn query_brokers<W: Sync, T: Send>(
        &mut self,
        requests: Vec<(i32, W)>,
        query: impl Fn(&mut AdminClient, To, &W) -> Result<T> + Sync,
    ) -> Vec<(i32, Result<T>)> {
        let by_broker = self.try_each(&group_by(requests), |admin, node, requests| {
            let results = requests.iter().map(|it| query(admin, To::Node(node), it));
            results.collect::<Result<Vec<T>>>()
        });
        let mut results = Vec::new();
        for (node, result) in by_broker {
            match result {
                Ok(values) => results.extend(values.into_iter().map(|it| (node, Ok(it)))),
                Err(error) => results.push((node, Err(error))),
            }
        }
        results
    }
}

impl BrokerPool<'_> {
    /// Runs a query on one broker.
    pub fn query<T>(&self, node: i32, query: impl Fn(&mut AdminClient) -> Result<T>) -> Result<T> {
        if let Some(error) = lock(&self.unreachable).get(&node) {
            return Err(error.clone());
        }
        let address = self.brokers.get(&node);
        let result = address
            .ok_or_else(|| Error::Network("it is not in service".into()))
            .and_then(|address| self.client.query(address, query));
        match &result {
            Ok(_) | Err(Error::Broker { .. } | Error::Unsupported(_) | Error::Protocol(_)) => {}
            Err(error) => drop(lock(&self.unreachable).insert(node, error.clone())),
        }
        result
    }

    /// Runs a query on several brokers at once, each with its own share of the work. Failures become warnings, except
    /// for a lack of rights, which only leaves figures out.
    fn try_each<W: Sync, T: Send>(
        &self,
        shares: &SortedMap<i32, W>,
        query: impl Fn(&mut AdminClient, NodeId, &W) -> Result<T> + Sync,
    ) -> Vec<(i32, Result<T>)> {
        in_parallel(&Vec::from_iter(shares), |&(&node, share)| {
            let result = self.query(node, |admin| query(admin, NodeId(node), share));
            if let Err(error) = &result
                && !error.code().is_some_and(is_denial)
            {
                self.warn(format!("Broker {node}: {error}"));
            }
            (node, result)
        })
    }

    /// The same without the brokers that have failed.
    pub fn query_each<W: Sync, T: Send>(
        &self,
        shares: &SortedMap<i32, W>,
        query: impl Fn(&mut AdminClient, NodeId, &W) -> Result<T> + Sync,
    ) -> BTreeMap<i32, T> {
        successes(self.try_each(shares, query))
    }

    /// The same on every broker.
    pub fn query_all<T: Send>(
        &self,
        query: impl Fn(&mut AdminClient, NodeId) -> Result<T> + Sync,
    ) -> BTreeMap<i32, T> {
        let shares = self.brokers.keys().map(|node| (*node, ())).collect();
        self.query_each(&shares, |admin, node, ()| query(admin, node))
    }

    /// The diagnostics of those of these brokers that have them and grant them.
    pub fn diagnostics(
        &self,
        nodes: impl IntoIterator<Item = i32>,
        sections: Sections,
        group: Option<&str>,
    ) -> BTreeMap<i32, Diagnostics> {
        self.query_own_api(&self.client.diagnostics_refused_ns, nodes, |admin, node| {
            admin.diagnostics(To::Node(node), sections, group)
        })
    }

    /// The same for summaries of their last `seconds`.
    pub fn histories<T: Send>(
        &self,
        nodes: impl IntoIterator<Item = i32>,
        seconds: impl Fn(i32) -> u32 + Sync,
        summary: impl Fn(History) -> T + Sync,
    ) -> BTreeMap<i32, T> {
        self.query_own_api(&self.client.history_refused_ns, nodes, |admin, node| {
            let from = -i64::from(seconds(node.0));
            Ok(admin.history(To::Node(node), from)?.map(&summary))
        })
    }

    /// Sends a request of Millstream's own to those of these brokers that have not refused it lately.
    fn query_own_api<T: Send>(
        &self,
        refusals: &Refusals,
        nodes: impl IntoIterator<Item = i32>,
        query: impl Fn(&mut AdminClient, NodeId) -> Result<Option<T>> + Sync,
    ) -> BTreeMap<i32, T> {
        let is_due = |node: &i32| {
            let refused_ns = lock(refusals).get(node).copied().flatten();
            refused_ns.is_none_or(|at_ns| now_ns() > at_ns + REFUSAL_RETRY_NS)
        };
        let shares = nodes.into_iter().filter(is_due).map(|node| (node, ()));
        let documents = self.query_each(&shares.collect(), |admin, node, ()| {
            // A stale connection would look like a refusal.
            admin.brokers()?;
            query(admin, node)
        });
        let mut refusals = lock(refusals);
        let documents = documents.into_iter().filter_map(|(node, document)| {
            let has_answered = document.is_some() || refusals.get(&node) == Some(&None);
            refusals.insert(node, (!has_answered).then(now_ns));
            Some((node, document?))
        });
        documents.collect()
    }

    pub fn is_unreachable(&self, node: i32) -> bool {
        lock(&self.unreachable).contains_key(&node)
    }

    /// Why each of the unreachable brokers is so.
    pub fn failures(&self) -> Vec<(i32, Error)> {
        Vec::from_iter(lock(&self.unreachable).clone())
    }

    pub fn warn(&self, warning: String) {
        lock(&self.warnings).insert(warning);
    }

    /// Why the results may be incomplete.
    pub fn warnings(&self) -> Vec<String> {
        lock(&self.warnings).iter().take(10).cloned().collect()
    }
}

/// The values of the brokers that have not failed.
fn successes<T>(results: impl IntoIterator<Item = (i32, Result<T>)>) -> BTreeMap<i32, T> {
    let results = results.into_iter();
    results
        .filter_map(|(node, result)| Some((node, result.ok()?)))
        .collect()
}

/// Turns an error code into an error of the operation, such as "list the groups".
pub fn check(operation: &str, code: ErrorCode, message: Option<&str>) -> Result<()> {
    Outcome::new(code, message.map(Into::into), ()).check(operation)
}

pub fn refusal(operation: String, code: ErrorCode, message: Option<&str>) -> Error {
    Error::Broker {
        operation,
        code,
        message: message.filter(|text| !text.is_empty()).map(str::to_owned),
    }
}

pub fn is_denial(code: ErrorCode) -> bool {
    [
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
        ErrorCode::TOPIC_AUTHORIZATION_FAILED,
        ErrorCode::GROUP_AUTHORIZATION_FAILED,
        ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
    ]
    .contains(&code)
}
