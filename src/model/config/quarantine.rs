//! The limits of the quarantine, from the `millstream.quarantine.*` properties.

/// See the module. `None` is no limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QuarantineConfig {
    /// `millstream.quarantine.retention.ms`.
    pub retention_ms: Option<u64>,
    /// `millstream.quarantine.retention.bytes`, for each log directory.
    pub retention_bytes: Option<u64>,
}

impl QuarantineConfig {
    pub(super) fn new(number: impl Fn(&'static str) -> i64) -> QuarantineConfig {
        let limit = |name| u64::try_from(number(name)).ok();
        QuarantineConfig {
            retention_ms: limit("millstream.quarantine.retention.ms"),
            retention_bytes: limit("millstream.quarantine.retention.bytes"),
        }
    }
}
