//! A member of a share group (KIP-932), without I/O.
//!
//! It keeps one ShareFetch in flight per leader. The listener decides about each record as it arrives, and the
//! acknowledgements travel with the next request to that leader. If a session is lost first, they are dropped, and the
//! broker delivers the records again.

mod membership;
mod records;
mod session;

use crate::routing::RETRY_BACKOFF_NS;
use crate::{Error, Metadata, NEVER, Peer, Response, Result, Retries, Transport};
use membership::Membership;
use millstream_formats::batch::Record;
use millstream_formats::types::{Offset, Timestamp, Uuid};
use session::{Demand, Session};
use std::collections::{BTreeMap, BTreeSet};

/// A topic's id and a partition's index.
type Partition = (Uuid, i32);

/// A share consumer's settings, with the meanings of Kafka's properties.
#[derive(Clone, Debug)]
pub struct ShareConfig {
    pub group_id: String,
    /// Unique to this consumer.
    pub member_id: String,
    /// `max.poll.records`, as a strict limit for each fetch (KIP-1206).
    pub max_records: i32,
    /// `fetch.max.wait.ms`.
    pub max_wait_ms: i32,
    /// `fetch.min.bytes`.
    pub min_bytes: i32,
    /// `fetch.max.bytes`.
    pub max_bytes: i32,
}

/// A record that this member has acquired.
pub struct Delivery<'a> {
    pub topic: &'a str,
    pub partition: i32,
    pub offset: Offset,
    pub timestamp: Timestamp,
    /// Whether the timestamp is the broker's.
    pub is_append_time: bool,
    pub record: &'a Record<'a>,
}

/// How a processed record is acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    Accept,
    /// It is delivered again, unless it has reached the group's delivery limit.
    Release,
    /// It is not delivered again, and goes to the group's dead-letter topic.
    Reject,
}

/// Receives what a share consumer acquires.
pub trait ShareListener {
    /// Returns whether the record is processed. Otherwise it is released.
    fn record(&mut self, delivery: &Delivery<'_>) -> bool;

    /// A batch of this size has arrived. Only some of its records may have been acquired.
    fn received(&mut self, _batch_bytes: usize) {}

    /// For the record that was processed last.
    fn verdict(&self) -> Verdict {
        Verdict::Accept
    }

    /// The records of a fetch that was sent at this time have been delivered. Returning false releases all of them.
    fn fetched(&mut self, sent_ns: u64) -> bool;

    /// These accepted or rejected records may be delivered again, because their acknowledgement has failed.
    fn unacknowledged(&mut self, records: u64, cause: &Error);
}

/// The consumer. Call [`ShareConsumer::poll`] after every other call that changes it, and at the deadline it returns.
pub struct ShareConsumer {
    config: ShareConfig,
    membership: Membership,
    metadata: Metadata,
    /// The names of the topics of that metadata.
    names: BTreeMap<Uuid, String>,
    sessions: BTreeMap<i32, Session>,
    /// Whether an assigned partition has no known leader.
    lacks_leaders: bool,
    demand: Demand,
    retries: Retries,
}

impl ShareConsumer {
    /// A consumer that subscribes to `topics`, which the metadata should include.
    pub fn new(config: ShareConfig, topics: Vec<String>, metadata: &Metadata) -> ShareConsumer {
        let mut consumer = ShareConsumer {
            membership: Membership::new(&config.group_id, topics),
            config,
            metadata: Metadata::default(),
            names: BTreeMap::new(),
            sessions: BTreeMap::new(),
            lacks_leaders: false,
            demand: Demand::Fetch,
            retries: Retries::default(),
        };
        consumer.handle_metadata(metadata);
        consumer
    }

    /// Replaces the subscription.
    pub fn subscribe(&mut self, topics: Vec<String>) {
        self.membership.subscribe(topics);
    }

    /// Changes the limit of the following fetches.
    pub fn set_max_records(&mut self, max_records: i32) {
        self.config.max_records = max_records;
    }

    /// Whether it has partitions and, unless it is paused, has fetched from all their leaders.
    pub fn is_ready(&self) -> bool {
        self.all_sessions(|session| session.has_fetched || self.demand != Demand::Fetch)
    }

    /// Whether the last fetch from every leader found nothing to acquire.
    pub fn is_caught_up(&self) -> bool {
        self.all_sessions(|session| session.is_caught_up)
    }

    /// Whether the last heartbeat has succeeded and left it without partitions.
    pub fn is_idle(&self) -> bool {
        self.membership.is_idle()
    }

    /// Stops or resumes fetching. A fetch in flight still delivers its records.
    pub fn set_paused(&mut self, is_paused: bool) {
        if self.demand != Demand::Close {
            self.demand = if is_paused {
                Demand::Pause
            } else {
                Demand::Fetch
            };
        }
        for session in self.sessions.values_mut() {
            session.is_caught_up = false;
        }
    }

    /// Sends the last acknowledgements, closes the sessions and leaves the group.
    pub fn close(&mut self) {
        self.demand = Demand::Close;
        self.membership.leave();
    }

    /// Whether it has yet to finish closing.
    pub fn is_member(&self) -> bool {
        !self.membership.has_left() || self.sessions.values().any(Session::is_open)
    }

    /// Sends the requests that are due, and returns the next deadline.
    pub fn poll(&mut self, now_ns: u64, transport: &mut dyn Transport) -> Result<u64> {
        let mut deadline_ns = NEVER;
        for (node, session) in &mut self.sessions {
            if !session.has_request(self.demand) {
                continue;
            }
            if now_ns < session.retry_ns {
                deadline_ns = deadline_ns.min(session.retry_ns);
            } else if let Some(connection) = transport.connection(Peer::Leader(*node)) {
                session.send(now_ns, &self.config, self.demand, connection)?;
            }
        }
        // A member leaves after its last acknowledgements.
        if self.demand == Demand::Close && self.sessions.values().any(Session::is_open) {
            return Ok(deadline_ns);
        }
        let (config, metadata) = (&self.config, &self.metadata);
        let heartbeat_ns = self.membership.poll(now_ns, config, metadata, transport)?;
        Ok(deadline_ns.min(heartbeat_ns))
    }

    /// Handles a response. After an error the consumer can only be closed.
    pub fn handle_response(
        &mut self,
        now_ns: u64,
        peer: Peer,
        response: Response<'_>,
        listener: &mut dyn ShareListener,
    ) -> Result<()> {
        let Peer::Leader(node) = peer else {
            let membership = &mut self.membership;
            match membership.handle_response(now_ns, &self.config.group_id, response) {
                Ok(true) => self.update_sessions(),
                Ok(false) => {}
                Err(error) => membership.handle_error(now_ns, error, &mut self.retries)?,
            }
            return Ok(());
        };
        let session = self.sessions.entry(node).or_default();
        match session.handle_response(response, &self.names, listener) {
            Err(error) if session::is_retriable(&error) => {
                session.retry_ns = now_ns + RETRY_BACKOFF_NS;
                self.retries.note(error);
                Ok(())
            }
            result => result,
        }
    }

    /// A session ends with its connection. An error that is not retriable is returned.
    pub fn handle_disconnect(
        &mut self,
        peer: Peer,
        error: Error,
        listener: &mut dyn ShareListener,
    ) -> Result<()> {
        match peer {
            Peer::Leader(node) => self.sessions.entry(node).or_default().end(&error, listener),
            Peer::Coordinator(node) => self.membership.handle_disconnect(node),
        }
        self.retries.absorb(error)
    }

    /// Updates the topics and their leaders.
    pub fn handle_metadata(&mut self, metadata: &Metadata) {
        self.metadata.clone_from(metadata);
        let topics = metadata.topics.iter();
        self.names = topics.map(|(name, it)| (it.id, name.clone())).collect();
        self.update_sessions();
    }

    /// Takes the retriable errors since the last call.
    pub fn take_retries(&mut self) -> Retries {
        self.retries.needs_metadata |= self.lacks_leaders;
        std::mem::take(&mut self.retries)
    }

    fn all_sessions(&self, holds: impl Fn(&Session) -> bool) -> bool {
        let mut sessions = self.sessions.values();
        !self.membership.assigned.is_empty()
            && !self.lacks_leaders
            && sessions.all(|session| session.wanted.is_empty() || holds(session))
    }

    fn update_sessions(&mut self) {
        let nodes = self.sessions.keys();
        let mut by_leader: BTreeMap<i32, BTreeSet<Partition>> =
            nodes.map(|node| (*node, BTreeSet::new())).collect();
        self.lacks_leaders = false;
        for (topic_id, index) in &self.membership.assigned {
            let topic = self.names.get(topic_id);
            let topic = topic.and_then(|name| self.metadata.topics.get(name));
            let partition = topic.and_then(|topic| topic.partitions.get(*index as usize));
            match partition.and_then(|partition| partition.leader) {
                Some(leader) => {
                    let wanted = by_leader.entry(leader).or_default();
                    wanted.insert((*topic_id, *index));
                }
                None => self.lacks_leaders = true,
            }
        }
        for (node, wanted) in by_leader {
            let session = self.sessions.entry(node).or_default();
            if session.wanted != wanted {
                session.wanted = wanted;
                (session.has_fetched, session.is_caught_up) = (false, false);
            }
        }
    }
}
