//! A worker's way to the schema registry's threads.

use super::Worker;
use crate::mail::{Answer, Outbox, RegistryCall, RegistryReply};
use crate::types::ReturnTo;

/// Starts a call without blocking, and has it answered later. An error is the response.
type Submit = Box<dyn Fn(ReturnTo, RegistryCall) -> Result<(), RegistryReply> + Send>;

/// What the metrics and the diagnostics show of the registry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::server) struct RegistryFigures {
    pub(in crate::server) is_current: bool,
    pub(in crate::server) versions: u64,
    pub(in crate::server) bytes: u64,
    /// Its memory budget, if that is used up.
    pub(in crate::server) exhausted_bytes: Option<u64>,
}

#[derive(Default)]
pub(super) struct State {
    submit: Option<Submit>,
    /// Only on shard 0.
    pub(super) figures: Option<RegistryFigures>,
}

impl Worker {
    pub(in crate::server) fn call_registry_with(&mut self, submit: Submit) {
        self.schema_registry.submit = Some(submit);
    }

    pub(in crate::server) fn set_registry_figures(&mut self, figures: RegistryFigures) {
        self.schema_registry.figures = Some(figures);
    }

    pub(super) fn call_registry(&mut self, from: ReturnTo, call: RegistryCall, out: &mut Outbox) {
        let submitted = match &self.schema_registry.submit {
            Some(submit) => submit(from, call),
            None => Err(RegistryReply::default()),
        };
        if let Err(reply) = submitted {
            out.answer(from, Answer::SchemaRegistry(Box::new(reply)));
        }
    }
}
