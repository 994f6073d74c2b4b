//! The memory of the state and of requests. An allocation that fails ends the broker, so both are estimated in advance.
//!
//! A request starts on a shared thread with a small [`Allowance`]. If it needs more, it starts again on the one thread
//! for large requests. A lock would not do, because the allocator keeps the peak of each thread.

use crate::limits::{
    BROKER_BYTES, ID_THREADS, OTHER_THREADS, REQUEST_BYTES_MAX, REQUESTS_BYTES_MAX,
    RESPONSE_BYTES_MAX, RESPONSES_BYTES_MAX, SHARED_WORK_BYTES_MAX, STATE_BYTES_MAX,
};
use millstream_schemas::{Dependency, SchemaType};
use std::cell::Cell;

/// Copies of a schema's text in a request: parsed, canonical, normalized, and escaped in the record and the response.
const TEXT_COPIES: usize = 16;
/// Bytes for a Protobuf declaration, whose full name is copied several times, and for any other value in a schema.
const DECLARATION_BYTES: usize = 4096;
const VALUE_BYTES: usize = 512;
/// Bytes for a step in an option's path, such as `(rule).size.min`, which normalization turns into a nested message.
const STEP_BYTES: usize = 1024;
/// Dots in type names look like steps. A declaration's own bytes cover so many.
const STEPS_PER_DECLARATION: usize = 2;
/// Characters of the shortest declaration in a base64 descriptor.
const ENCODED_DECLARATION_BYTES: usize = 12;
/// Bytes for a pair of types that a comparison remembers, and the most that it does.
const PAIR_BYTES: usize = 100;
const PAIRS_MAX: usize = 200_000;

/// One broker's memory for the registry, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Budgets {
    /// Of the state, from which on nothing is added.
    pub(crate) state: usize,
    /// Of the state, at which loading stops. Other brokers, releases and registries have other budgets.
    pub(crate) loaded: usize,
    /// Of the bodies of requests, and of the large responses that are not sent yet.
    pub(crate) requests: usize,
    pub(crate) responses: usize,
    /// For the work of a request on a shared thread.
    pub(crate) shared_work: usize,
    machine: usize,
}

impl Budgets {
    /// For a machine with so much memory. `state` replaces the default for the schemas, and may take the memory that
    /// is otherwise left to the broker.
    pub fn new(machine: usize, state: Option<usize>) -> Budgets {
        let eighth = machine / 8;
        let granted = state.map_or(0, |it| it.saturating_add(REQUEST_BYTES_MAX));
        let available = usable(machine).max(granted.min(machine));
        let state = state.unwrap_or(eighth.min(STATE_BYTES_MAX));
        let loaded = available.min(state.max(STATE_BYTES_MAX).saturating_mul(2));
        Budgets {
            // The schema that crosses the budget must load too.
            state: state.min(loaded.saturating_sub(REQUEST_BYTES_MAX)),
            loaded,
            requests: (eighth / 4).clamp(2 * REQUEST_BYTES_MAX, REQUESTS_BYTES_MAX),
            responses: (eighth / 2).clamp(RESPONSE_BYTES_MAX, RESPONSES_BYTES_MAX),
            shared_work: (eighth / (ID_THREADS + OTHER_THREADS)).min(SHARED_WORK_BYTES_MAX),
            machine,
        }
    }

    /// For the work of the one large request, beside a state of this size.
    pub(crate) fn large_work(&self, state_bytes: usize) -> usize {
        let left = usable(self.machine).saturating_sub(state_bytes);
        left.min(self.machine / 3).max(self.shared_work)
    }
}

fn usable(machine: usize) -> usize {
    machine.saturating_sub(BROKER_BYTES).max(machine / 4)
}

/// The memory that one decision may use. A decision that has been refused any is void, whatever it returns.
pub struct Allowance {
    /// Bytes of the state, from which on nothing is added.
    pub state_bytes: usize,
    work_bytes: usize,
    refused_bytes: Cell<Option<usize>>,
}

impl Allowance {
    pub fn new(state_bytes: usize, work_bytes: usize) -> Allowance {
        Allowance {
            state_bytes,
            work_bytes,
            refused_bytes: Cell::new(None),
        }
    }

    /// Checks the peak of one step of the decision.
    pub fn admit(&self, bytes: usize) -> Result<(), String> {
        if bytes > self.work_bytes {
            self.refused_bytes.set(Some(bytes));
        }
        match self.refused_bytes() {
            Some(_) => Err("it needs too much memory".into()),
            None => Ok(()),
        }
    }

    /// Checks that a schema can be parsed, formatted, and compared with another one that has passed this check.
    pub fn admit_schema(
        &self,
        kind: SchemaType,
        text: &str,
        dependencies: &[Dependency<'_>],
    ) -> Result<(), String> {
        let (mut bytes, mut types) = (0, 0usize);
        for text in dependencies.iter().map(|it| it.text).chain([text]) {
            let (mut blocks, mut statements, mut values, mut steps) = (0, 0, 0, 0usize);
            for byte in text.bytes() {
                match byte {
                    b'{' => blocks += 1,
                    b';' => statements += 1,
                    b',' | b'[' => values += 1,
                    b':' if kind != SchemaType::Json => values += 1,
                    b'.' | b'<' if kind == SchemaType::Protobuf => steps += 1,
                    _ => {}
                }
            }
            let declarations = match (kind, blocks + statements) {
                (SchemaType::Protobuf, 0) => text.len() / ENCODED_DECLARATION_BYTES,
                (SchemaType::Protobuf, count) => count,
                _ => 0,
            };
            bytes += TEXT_COPIES * text.len()
                + DECLARATION_BYTES * declarations
                + STEP_BYTES * steps.saturating_sub(STEPS_PER_DECLARATION * declarations)
                + VALUE_BYTES * (blocks + values);
            types += blocks;
        }
        self.admit(bytes + PAIR_BYTES * types.saturating_pow(2).min(PAIRS_MAX))
    }

    pub fn refused_bytes(&self) -> Option<usize> {
        self.refused_bytes.get()
    }
}
