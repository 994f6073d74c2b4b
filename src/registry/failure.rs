//! Refusals, with Confluent's error codes. The first three digits of a code are the HTTP status.

use crate::limits::MESSAGE_BYTES_MAX;

pub type Result<T> = std::result::Result<T, Failure>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Code {
    BadRequest = 400,
    Unauthenticated = 401,
    Forbidden = 40301,
    NotFound = 404,
    SubjectNotFound = 40401,
    VersionNotFound = 40402,
    SchemaNotFound = 40403,
    SubjectSoftDeleted = 40404,
    SubjectNotSoftDeleted = 40405,
    VersionSoftDeleted = 40406,
    VersionNotSoftDeleted = 40407,
    NoSubjectConfig = 40408,
    NoSubjectMode = 40409,
    MethodNotAllowed = 405,
    RequestTimeout = 408,
    Incompatible = 409,
    /// The same since Confluent's 8.2.
    IncompatibleSchema = 40901,
    RequestTooLarge = 413,
    UriTooLong = 414,
    UnsupportedMediaType = 415,
    Unprocessable = 422,
    InvalidSchema = 42201,
    InvalidVersion = 42202,
    InvalidCompatibility = 42203,
    InvalidMode = 42204,
    NotPermitted = 42205,
    Referenced = 42206,
    InvalidSubject = 42208,
    SchemaTooLarge = 42209,
    InvalidRuleSet = 42210,
    Store = 50001,
    Timeout = 50002,
    Busy = 503,
    /// Nothing was changed, and the request starts again on the thread for large ones.
    NeedsMemory = 50301,
}

impl Code {
    pub fn status(self) -> u16 {
        match self as u16 {
            code @ ..1000 => code,
            code => code / 100,
        }
    }

    pub fn because(self, message: impl Into<String>) -> Failure {
        let mut message = message.into();
        message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
        Failure {
            code: self,
            message,
        }
    }
}

#[derive(Clone, Debug)]
pub struct Failure {
    pub code: Code,
    pub message: String,
}

impl Failure {
    pub fn no_subject(subject: &str) -> Failure {
        Code::SubjectNotFound.because(format!("Subject '{subject}' not found."))
    }

    pub fn no_version(number: i32) -> Failure {
        Code::VersionNotFound.because(format!("Version {number} not found."))
    }

    pub fn no_schema() -> Failure {
        Code::SchemaNotFound.because("Schema not found")
    }

    pub fn invalid_schema(reason: impl std::fmt::Display) -> Failure {
        Code::InvalidSchema.because(format!("Invalid schema, details: {reason}"))
    }

    /// For a feature of Confluent's registry that this one lacks.
    pub fn unsupported(feature: &str) -> Failure {
        Code::NotPermitted.because(format!("This registry does not support {feature}"))
    }
}
