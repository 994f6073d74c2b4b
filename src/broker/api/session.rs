//! What a broker knows of itself and of a connection.

use super::affinity::Affinity;
use super::authorize::Caller;
use super::fetch::FetchSession;
use super::login::Login;
use super::open_push::PushSession;
use super::share_sessions::ShareSessions;
use super::throttle::QuotaCache;
use crate::cost::ClientMemory;
use crate::mail::Pulse;
use crate::metrics::{Activity, FETCH_OF_FOLLOWER};
use crate::quota::UsedUp;
use crate::security::{Principal, host_address};
use crate::types::{LeaderEpoch, NodeId, Now, ReturnTo, ShardId};
use crate::wire::ApiKey;
use std::net::IpAddr;
use std::sync::Arc;

/// Who this broker is.
#[derive(Clone, Debug)]
pub struct Identity {
    /// Its `node.id`.
    pub node: NodeId,
    /// The cluster's id, as in `meta.properties`.
    pub cluster_id: Arc<str>,
    /// What clients connect to, one per listener; behind those for clients come those for brokers that have this
    /// node as their controller.
    pub advertised: Vec<Endpoint>,
    /// The epoch in which this node is the controller, if it is.
    pub controller_epoch: LeaderEpoch,
}

/// A host and a port.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Endpoint {
    /// Name or address.
    pub host: String,
    /// Port.
    pub port: u16,
}

/// One connection.
#[derive(Debug)]
pub struct Session {
    /// The listener that it came in by, as an index into [`Identity::advertised`].
    pub listener: usize,
    /// Where the client is.
    pub peer: IpAddr,
    /// What the client calls itself.
    pub client_id: Option<Arc<str>>,
    /// A number for the next fetch session, drawn from the broker's randomness.
    pub fetch_session_id: i32,
    /// The incremental fetch session, if the client has opened one (KIP-227). It ends with the
    /// connection: a client that comes back is told that its session is unknown and opens another.
    pub fetch_session: Option<FetchSession>,
    /// The broker's.
    pub(crate) share_sessions: ShareSessions,
    /// Its number there, once it has opened a session.
    pub(crate) share_connection: Option<u64>,
    /// The address of the request that began last, at which a waiting session fetch is woken.
    pub(crate) request: ReturnTo,
    /// Until when the client is held back for its quota, microseconds on the monotonic clock: not yet
    /// told to the connection.
    pub held_until_us: Option<u64>,
    /// Another broker fetches over it.
    pub is_follower: bool,
    /// Its Produce and Fetch responses end with a trace.
    pub(crate) wants_traces: bool,
    /// It has become a push link.
    pub(crate) push: Option<Box<PushSession>>,
    /// Another node replicates the metadata log over it.
    pub(crate) reads_metadata: bool,
    /// Of a follower's connection: what throttled partitions may be sent is used up.
    pub replicas_used_up: UsedUp,
    pub(super) caller: Caller,
    pub(super) login: Login,
    pub(super) quotas: QuotaCache,
    pub(crate) affinity: Affinity,
    pub(crate) activity: Activity,
    /// The latest heartbeat or status that another node has sent over it.
    pub(crate) pulse: Option<Box<Pulse>>,
    pub(crate) client_memory: ClientMemory,
}

impl Session {
    /// A connection that has just come in by that listener. `fetch_session_id` is drawn from the
    /// broker's randomness.
    pub fn new(listener: usize, peer: IpAddr, fetch_session_id: i32) -> Session {
        Session {
            listener,
            peer,
            client_id: None,
            fetch_session_id,
            fetch_session: None,
            share_sessions: ShareSessions::default(),
            share_connection: None,
            request: ReturnTo::request(ShardId(0), 0),
            held_until_us: None,
            is_follower: false,
            wants_traces: false,
            push: None,
            reads_metadata: false,
            replicas_used_up: UsedUp::default(),
            quotas: QuotaCache::default(),
            affinity: Affinity::default(),
            activity: Activity::default(),
            pulse: None,
            client_memory: ClientMemory::default(),
            login: Login::NOT_REQUIRED,
            caller: Caller::new(Principal::anonymous()),
        }
    }

    /// The client's principal; while a forwarded request is handled, that of the original client.
    pub fn principal(&self) -> &Principal {
        self.caller.principal()
    }

    /// Sets the principal that the client has authenticated as.
    pub fn set_principal(&mut self, principal: Principal) {
        self.caller.set_principal(principal);
    }

    /// As what a request over it is counted: the fetches of followers stand apart.
    pub fn counted_as(&self, api: ApiKey) -> ApiKey {
        match api {
            ApiKey::FETCH if self.is_follower => ApiKey(FETCH_OF_FOLLOWER),
            api => api,
        }
    }

    /// What the client calls itself; empty if it does not.
    pub(super) fn client_id_or_empty(&self) -> &str {
        self.client_id.as_deref().unwrap_or_default()
    }

    /// The client's address as DescribeGroups has it in Kafka: Java's way of writing one, behind the slash
    /// that separates it from a name, which is not looked up.
    pub(super) fn client_host(&self) -> String {
        format!("/{}", host_address(self.peer))
    }

    /// Holds the client back once it has its answer (KIP-219).
    pub(super) fn hold(&mut self, now: Now, held_ms: i32) {
        if held_ms > 0 {
            let until_us = now.monotonic_us + held_ms as u64 * 1000;
            self.held_until_us = self.held_until_us.max(Some(until_us));
        }
    }

    /// An id for a fetch session: positive, and another one each time.
    pub fn next_fetch_session_id(&mut self) -> i32 {
        self.fetch_session_id = self
            .fetch_session_id
            .wrapping_mul(1_664_525)
            .wrapping_add(1_013_904_223);
        (self.fetch_session_id & i32::MAX).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_host_is_written_as_java_does() {
        for (address, host) in [
            ("127.0.0.1", "/127.0.0.1"),
            ("::1", "/0:0:0:0:0:0:0:1"),
            ("2001:db8::a00:1", "/2001:db8:0:0:0:0:a00:1"),
            // Java takes these for what they stand for.
            ("::ffff:192.0.2.7", "/192.0.2.7"),
        ] {
            let session = Session::new(0, address.parse().expect("an address"), 0);
            assert_eq!(session.client_host(), host);
        }
    }
}
