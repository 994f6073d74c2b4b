//! Error codes as data: the result of a request, or of one of its topics, partitions or groups.

use super::Part;
use crate::Result;
use crate::error::check;
use millstream_formats::wire::{ErrorCode, Str};

/// An error code with the fields that came with it. After an error these are usually empty.
#[derive(Clone, Debug, Default)]
pub struct Outcome<T> {
    pub code: ErrorCode,
    /// The broker's explanation.
    pub message: Option<String>,
    pub value: T,
}

/// The outcomes of topics, groups or other named things, in the order of the response.
pub type ByName<T> = Vec<(String, Outcome<T>)>;
/// The outcomes of partitions, in the order of the response.
pub type ByPartition<T> = Vec<(Part, Outcome<T>)>;

impl<T> Outcome<T> {
    pub fn new(code: ErrorCode, message: Option<Str<'_>>, value: T) -> Outcome<T> {
        Outcome {
            code,
            message: message.map(Str::into_owned),
            value,
        }
    }

    /// The value, unless there is an error.
    pub fn ok(self) -> Option<T> {
        self.result().ok()
    }

    /// The value or the error code.
    pub fn result(self) -> std::result::Result<T, ErrorCode> {
        match self.code {
            ErrorCode::NONE => Ok(self.value),
            code => Err(code),
        }
    }

    /// The value, or an error of the operation, such as "list the groups".
    pub fn check(self, operation: &str) -> Result<T> {
        check(self.code, self.message.as_deref(), || operation.to_owned())?;
        Ok(self.value)
    }
}

/// The first error among these outcomes, as an error of the operation.
pub fn check_all<T>(outcomes: ByName<T>, operation: &str) -> Result<()> {
    let mut outcomes = outcomes.into_iter();
    outcomes.try_for_each(|(_, outcome)| outcome.check(operation).map(drop))
}
