//! Coordinator lookup, and retries while a coordinator moves or loads.

use super::{AdminClient, Deadline, Outcome, To};
use crate::Result;
use crate::clock::now_ns;
use crate::metadata::address;
use millstream_formats::types::NodeId;
use millstream_formats::wire::{
    ApiKey, ErrorCode, FindCoordinatorRequest, FindCoordinatorResponse,
};
use std::time::Duration;

/// What has a coordinator.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum CoordinatorKey {
    Group(String),
    Transaction(String),
}

/// Whether a code says that the coordinator is missing, moving or loading.
pub fn is_moving(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::NOT_COORDINATOR
            | ErrorCode::COORDINATOR_NOT_AVAILABLE
            | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
    )
}

impl AdminClient {
    /// FindCoordinator. It creates the coordinators' topic if there is none.
    pub fn find_coordinator(&mut self, key: &CoordinatorKey) -> Result<Outcome<NodeId>> {
        let (key_type, id) = match key {
            CoordinatorKey::Group(id) => (0, id),
            CoordinatorKey::Transaction(id) => (1, id),
        };
        let mut request = FindCoordinatorRequest {
            key_type,
            ..Default::default()
        };
        let is_batched = self.newest(To::Any, ApiKey::FIND_COORDINATOR)? >= 4;
        match is_batched {
            true => request.coordinator_keys = vec![id.into()],
            false => request.key = id.into(),
        }
        let reply = self.call(To::Any, &request)?;
        let response: FindCoordinatorResponse = reply.body()?;
        let (code, message, node, host, port) = match response.coordinators.into_iter().next() {
            Some(it) => (
                it.error_code,
                it.error_message,
                it.node_id,
                it.host,
                it.port,
            ),
            None if is_batched => (
                ErrorCode::COORDINATOR_NOT_AVAILABLE,
                None,
                -1,
                "".into(),
                -1,
            ),
            None => (
                response.error_code,
                response.error_message,
                response.node_id,
                response.host,
                response.port,
            ),
        };
        // A broker may have come back at another address since the last metadata.
        if let Some(known) = self.nodes.get_mut(&NodeId(node)).filter(|_| code.is_none()) {
            *known = address(&host, port);
        }
        Ok(Outcome::new(code, message, NodeId(node)))
    }

    /// The cached coordinator, else the one that a lookup finds before the deadline. A failed lookup is an
    /// [`Error::Broker`](crate::Error::Broker).
    pub fn await_coordinator(
        &mut self,
        key: &CoordinatorKey,
        deadline: Deadline,
    ) -> Result<NodeId> {
        if let Some(node) = self.coordinators.get(key)
            && self.expect_known(*node).is_ok()
        {
            return Ok(*node);
        }
        let found = deadline.retry(|| self.find_coordinator(key), |it| is_moving(it.code))?;
        let node = found.check("find the coordinator")?;
        self.coordinators.insert(key.clone(), node);
        Ok(node)
    }

    /// Makes a call at a coordinator. Until the timeout, it is repeated after a connection failure, and if the error
    /// that `code` finds in its result says that the coordinator moves.
    ///
    /// The coordinator may hold each response back for `delay_max`, which does not count towards the timeout.
    pub fn at_coordinator<T>(
        &mut self,
        key: &CoordinatorKey,
        delay_max: Duration,
        mut call: impl FnMut(&mut AdminClient, NodeId) -> Result<T>,
        code: impl Fn(&T) -> ErrorCode,
    ) -> Result<T> {
        let mut deadline = Deadline::after(self.timeout());
        loop {
            let hang = Deadline::after(self.timeout() / 2);
            let result = self.await_coordinator(key, deadline).and_then(|node| {
                self.reach(To::Node(node))?;
                let sent_ns = now_ns();
                let result = call(self, node);
                let delay = Duration::from_nanos(now_ns() - sent_ns);
                deadline = deadline.postponed(delay.min(delay_max));
                result
            });
            let is_transient = match &result {
                Ok(value) => is_moving(code(value)),
                Err(error) => error.is_retriable() && error.code().is_none(),
            };
            deadline.renew_after_hang(hang, self.timeout());
            if !(is_transient && deadline.back_off()) {
                return result;
            }
            self.coordinators.remove(key);
        }
    }
}
