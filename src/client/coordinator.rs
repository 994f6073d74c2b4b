//! Discovery of a group or transaction coordinator, and one request at a time to it.

use crate::error::check;
use crate::routing::RETRY_BACKOFF_NS;
use crate::{Connection, Error, NEVER, Peer, Response, Result, Retries, Transport};
use millstream_formats::wire::{
    ApiKey, ErrorCode, FindCoordinatorRequest, FindCoordinatorResponse,
};

/// The last version of FindCoordinator with a single key.
const FIND_COORDINATOR_VERSION: i16 = 3;

/// The markers of the previous transaction are usually written within a millisecond.
pub(crate) const CONCURRENT_TRANSACTIONS_BACKOFF_NS: u64 = 500_000;

pub(crate) enum Key {
    Group(String),
    Transaction(String),
    /// Any broker assigns the id of a producer without transactions.
    AnyBroker,
}

pub(crate) struct Coordinator {
    key: Key,
    node: Option<i32>,
    /// The node that has a request in flight.
    awaited: Option<i32>,
    /// Rotates the broker that is asked for the coordinator.
    failures: usize,
    retry_ns: u64,
}

impl Coordinator {
    pub(crate) fn new(key: Key) -> Coordinator {
        Coordinator {
            key,
            node: None,
            awaited: None,
            failures: 0,
            retry_ns: 0,
        }
    }

    /// The coordinator's connection, on which the caller must send exactly one request.
    pub(crate) fn acquire<'t>(
        &mut self,
        now_ns: u64,
        brokers: &[i32],
        transport: &'t mut dyn Transport,
    ) -> Result<Option<&'t mut Connection>> {
        if self.awaited.is_some() || now_ns < self.retry_ns || brokers.is_empty() {
            return Ok(None);
        }
        let node = self.node.unwrap_or(brokers[self.failures % brokers.len()]);
        let Some(connection) = transport.connection(Peer::Coordinator(node)) else {
            return Ok(None);
        };
        self.awaited = Some(node);
        let (key, key_type) = match (&self.key, self.node) {
            (Key::Group(id), None) => (id.into(), 0),
            (Key::Transaction(id), None) => (id.into(), 1),
            _ => return Ok(Some(connection)),
        };
        let request = FindCoordinatorRequest {
            key,
            key_type,
            ..Default::default()
        };
        connection.send(&request, FIND_COORDINATOR_VERSION)?;
        Ok(None)
    }

    /// When the current backoff ends.
    pub(crate) fn deadline(&self, now_ns: u64) -> u64 {
        if self.retry_ns > now_ns {
            self.retry_ns
        } else {
            NEVER
        }
    }

    /// Must see every response on a coordinator connection.
    pub(crate) fn handle_response(&mut self, response: Response<'_>) -> Result<()> {
        self.awaited = None;
        if let (ApiKey::FIND_COORDINATOR, Key::Group(id) | Key::Transaction(id)) =
            (response.api, &self.key)
        {
            let found: FindCoordinatorResponse = response.body()?;
            check(found.error_code, found.error_message.as_deref(), || {
                format!("find the coordinator of {id}")
            })?;
            self.node = Some(found.node_id);
        }
        Ok(())
    }

    /// Schedules a retry, or returns the error if it is fatal.
    pub(crate) fn handle_error(
        &mut self,
        now_ns: u64,
        error: Error,
        retries: &mut Retries,
    ) -> Result<()> {
        if error.code() == Some(ErrorCode::CONCURRENT_TRANSACTIONS) {
            self.retry_ns = now_ns + CONCURRENT_TRANSACTIONS_BACKOFF_NS;
            return Ok(());
        }
        self.node = None;
        self.failures += 1;
        self.retry_ns = now_ns + RETRY_BACKOFF_NS;
        retries.absorb(error)
    }

    pub(crate) fn handle_disconnect(&mut self, node: i32) {
        self.awaited.take_if(|awaited| *awaited == node);
        self.node.take_if(|coordinator| *coordinator == node);
        self.failures += 1;
    }
}
