//! The bounds of parsing and comparing schemas, besides those that decoding has too.

/// Levels of nesting in a JSON document. Each takes a few stack frames of a 2 MiB thread.
pub const JSON_DEPTH_MAX: usize = 127;
/// Values in the JSON documents of a schema and its references.
pub const JSON_VALUES_MAX: usize = 200_000;
/// Levels of nesting in a `.proto` file: parts of the package, messages, and values of options.
pub const PROTO_DEPTH_MAX: usize = 32;
/// Bytes of a regular expression that is evaluated.
pub const PATTERN_BYTES_MAX: usize = 512;
/// Bytes of its compiled form.
pub const AUTOMATON_BYTES_MAX: usize = 256 << 10;

/// Steps of one comparison, or of validating one schema. A step costs about as much as a lookup in a hash table.
pub const STEPS_MAX: usize = 1_000_000;
/// Bytes that are compared or hashed in one step.
pub const BYTES_PER_STEP: usize = 32;
/// Pairs of types that one comparison remembers.
pub const PAIRS_MAX: usize = 200_000;
/// Reasons that one comparison reports.
pub const REASONS_MAX: usize = 20;
/// Bytes of a reported path, after which its outer steps are left out.
pub const PATH_BYTES_MAX: usize = 300;

/// How much larger than a new schema a stored one may be. Other registries have other limits.
const STORED_FACTOR: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Strictness {
    New,
    Stored,
}

impl Strictness {
    /// Checks a count against the limit for new schemas, or against its multiple for stored ones.
    pub fn check(self, count: usize, limit: usize, unit: &str) -> Result<(), String> {
        let limit = match self {
            Strictness::New => limit,
            Strictness::Stored => limit * STORED_FACTOR,
        };
        match count <= limit {
            true => Ok(()),
            false => Err(format!("it exceeds the limit of {limit} {unit}")),
        }
    }

    /// A rule that only new schemas must follow.
    pub fn require(self, holds: bool, error: impl FnOnce() -> String) -> Result<(), String> {
        match holds || self == Strictness::Stored {
            true => Ok(()),
            false => Err(error()),
        }
    }
}

/// Counts something over a schema and its references.
pub struct Counter {
    count: usize,
    limit: usize,
    unit: &'static str,
    strictness: Strictness,
}

impl Counter {
    pub fn new(limit: usize, unit: &'static str, strictness: Strictness) -> Counter {
        Counter {
            count: 0,
            limit,
            unit,
            strictness,
        }
    }

    pub fn add(&mut self, count: usize) -> Result<(), String> {
        self.count += count;
        self.strictness.check(self.count, self.limit, self.unit)
    }
}
