//! Requests that only the controller may answer, in a cluster with controllers of its own: they are handed on as
//! they came, with who sent them, and the answer comes back whole (KIP-590).

use super::attribution;
use super::authorize::Caller;
use super::pending::Pending;
use super::request::{Context, Head, Progress};
use crate::config::Controllers;
use crate::controller::admin::AdminAsk;
use crate::io::Pieces;
use crate::mail::Ask;
use crate::net::{Part, Parts, Reply};
use crate::security::Requester;
use crate::wire::{Reader, decode_response_header};
use bytes::Bytes;
use std::net::IpAddr;
use std::sync::Arc;

/// A request that waits for the controller's answer.
pub struct Forwarded {
    head: Head,
}

/// Forwards a request to the controller.
pub(super) fn begin(context: &mut Context<'_>, head: &Head, frame: &Pieces) -> Progress {
    ask(context, frame.to_vec().into());
    Progress::Wait(Pending::Forwarded(Forwarded { head: *head }))
}

/// Whether this request has to go to the controllers over a connection.
pub(super) fn has_others(context: &Context<'_>) -> bool {
    context.config.controllers != Controllers::Own && !context.is_for_controllers()
}

/// Has the controller answer a request, which is without its size.
pub(super) fn ask(context: &mut Context<'_>, frame: Bytes) {
    let requester = Box::new(context.requester());
    let ask = Ask::Admin(AdminAsk::Forward { frame, requester });
    context.ask_controller(ask);
}

/// Replies with the controller's response, which has its header.
pub(super) fn relay(response: Bytes) -> Progress {
    let size = Bytes::copy_from_slice(&(response.len() as u32).to_be_bytes());
    let parts = Parts::from_iter([Part::Bytes(size), Part::Bytes(response)]);
    Progress::Reply(Reply::from(parts))
}

impl Forwarded {
    /// The controller's response with its header, if there is one.
    pub(super) fn answered(self, context: &mut Context<'_>, response: Option<Bytes>) -> Progress {
        let Some(response) = response else {
            return no_controller();
        };
        context.session.hold(
            context.now,
            self.mutation_throttle_ms(&response).unwrap_or(0),
        );
        relay(response)
    }

    /// The controller counts `controller_mutation_rate`, but only this broker has the client's connection.
    fn mutation_throttle_ms(&self, response: &[u8]) -> Option<i32> {
        attribution::strict_quota_version(self.head.key)?;
        let mut reader = Reader::new([response]);
        decode_response_header(&mut reader, self.head.key, self.head.version).ok()?;
        reader.int32().ok()
    }
}

/// On the controller, the client of a forwarded request.
pub struct OriginalClient {
    caller: Caller,
    address: IpAddr,
    client_id: Option<Arc<str>>,
}

impl OriginalClient {
    pub(super) fn new(requester: Requester, client_id: Option<&str>) -> Box<OriginalClient> {
        let (principal, address) = requester.into_parts();
        Box::new(OriginalClient {
            caller: Caller::new(principal),
            address,
            client_id: client_id.map(Arc::from),
        })
    }

    /// Runs a step of the request with this client in place of the forwarding broker.
    pub(super) fn run(
        &mut self,
        context: &mut Context<'_>,
        step: impl FnOnce(&mut Context<'_>) -> Progress,
    ) -> Progress {
        self.swap(context);
        let progress = step(context);
        self.swap(context);
        progress
    }

    fn swap(&mut self, context: &mut Context<'_>) {
        std::mem::swap(&mut self.caller, &mut context.session.caller);
        std::mem::swap(&mut self.address, &mut context.session.peer);
        std::mem::swap(&mut self.client_id, &mut context.session.client_id);
    }
}

/// The client asks again, here or elsewhere.
pub(super) fn no_controller() -> Progress {
    Progress::Disconnect("no controller of the cluster answers".into())
}
