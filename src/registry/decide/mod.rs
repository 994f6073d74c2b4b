//! Decisions: a request and a state give an answer, and the records that make it true.

mod candidate;
mod compatibility;
mod delete;
mod register;
mod rights;
mod settings;

pub use candidate::Submitted;
pub use register::Registration;

use crate::config::Mode;
use crate::failure::{Code, Failure, Result};
use crate::host::{Caller, NewRecord};
use crate::limits::NAME_BYTES_MAX;
use crate::memory::Allowance;
use crate::state::{State, Version};
use std::cell::OnceCell;

/// What a decision depends on.
pub struct Context<'a> {
    pub state: &'a State,
    pub allowance: &'a Allowance,
    caller: &'a dyn Caller,
    /// Whether the request's time is over. Loops that parse schemas ask it.
    is_late: &'a dyn Fn() -> bool,
    /// Finding that out may take a pass over all ACLs, and a list needs it for each shared subject.
    may_read_shared: OnceCell<bool>,
}

/// An answer that holds once the records are committed.
pub struct Plan<T> {
    pub answer: T,
    pub records: Vec<NewRecord>,
    /// What the records do, for the audit log.
    pub summary: String,
}

impl<T> Plan<T> {
    pub fn unchanged(answer: T) -> Plan<T> {
        Plan {
            answer,
            records: Vec::new(),
            summary: String::new(),
        }
    }

    pub fn try_map<U>(self, convert: impl FnOnce(T) -> Result<U>) -> Result<Plan<U>> {
        Ok(Plan {
            answer: convert(self.answer)?,
            records: self.records,
            summary: self.summary,
        })
    }
}

impl<'a> Context<'a> {
    pub fn new(
        state: &'a State,
        allowance: &'a Allowance,
        caller: &'a dyn Caller,
        is_late: &'a dyn Fn() -> bool,
    ) -> Context<'a> {
        Context {
            state,
            allowance,
            caller,
            is_late,
            may_read_shared: OnceCell::new(),
        }
    }

    /// A subject's versions, if it has any that count.
    pub fn versions(&self, subject: &str, with_deleted: bool) -> Result<&'a [Version]> {
        let versions = self.state.versions(subject);
        match versions.iter().any(|it| with_deleted || !it.is_deleted) {
            true => Ok(versions),
            false => Err(Failure::no_subject(subject)),
        }
    }

    pub fn version(&self, subject: &str, number: i32, with_deleted: bool) -> Result<&'a Version> {
        self.versions(subject, with_deleted)?;
        let version = self.state.version(subject, number);
        let version = version.filter(|it| with_deleted || !it.is_deleted);
        version.ok_or_else(|| Failure::no_version(number))
    }

    fn check_time(&self) -> Result<()> {
        match (self.is_late)() {
            true => Err(Code::Timeout
                .because("The request has timed out, waiting for the registry's topic or comparing the subject's versions")),
            false => Ok(()),
        }
    }

    fn check_writable(&self, subject: Option<&str>) -> Result<()> {
        let state = match self.state.mode(subject) {
            Mode::Readwrite | Mode::Import => return Ok(()),
            Mode::Readonly | Mode::ReadonlyOverride => "read-only mode",
            Mode::Forward => "forward mode, which this registry does not support",
        };
        Err(Code::NotPermitted.because(match subject {
            Some(subject) => format!("Subject {subject} is in {state}"),
            None => format!("The registry is in {state}"),
        }))
    }

    /// Checks that the state may get an entry for this subject.
    fn check_room(&self, subject: &str) -> Result<()> {
        check_name(subject)?;
        if self.state.bytes() >= self.allowance.state_bytes {
            return Err(Code::NotPermitted.because(format!(
                "The registry holds {} MiB, which is its limit; delete subjects permanently, or raise millstream.schema.registry.memory.bytes",
                self.allowance.state_bytes >> 20
            )));
        }
        Ok(())
    }
}

fn check_name(subject: &str) -> Result<()> {
    let reason = if subject.is_empty() || subject.len() > NAME_BYTES_MAX {
        format!("must have 1 to {NAME_BYTES_MAX} bytes")
    } else if subject.contains(char::is_control) {
        "must have no control characters".into()
    } else if matches!(subject, "__GLOBAL" | "__EMPTY") {
        "is reserved".into()
    } else {
        return Ok(());
    };
    Err(Code::InvalidSubject.because(format!("The name of the subject {reason}")))
}

/// Names a scope in the audit log.
fn describe(subject: Option<&str>) -> String {
    subject.map_or("the registry".into(), |subject| {
        format!("subject {subject:?}")
    })
}
