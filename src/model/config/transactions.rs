//! The settings of the transaction coordinator and its log.

use super::BrokerConfig;

/// See the module.
#[derive(Clone, Copy, Debug)]
pub struct TransactionSettings {
    pub id_expiration_ms: i64,
    pub timeout_check_ms: u64,
    pub expiration_check_ms: u64,
    pub log_partitions: i32,
    pub log_replication_factor: i16,
    pub log_min_isr: i32,
    pub log_segment_bytes: i32,
}

#[doc(hidden)]
impl BrokerConfig {
    pub fn transactions(&self) -> TransactionSettings {
        TransactionSettings {
            id_expiration_ms: self.number("transactional.id.expiration.ms"),
            timeout_check_ms: self
                .number("transaction.abort.timed.out.transaction.cleanup.interval.ms"),
            expiration_check_ms: self
                .number("transaction.remove.expired.transaction.cleanup.interval.ms"),
            log_partitions: self.number("transaction.state.log.num.partitions"),
            log_replication_factor: self.number("transaction.state.log.replication.factor"),
            log_min_isr: self.number("transaction.state.log.min.isr"),
            log_segment_bytes: self.number("transaction.state.log.segment.bytes"),
        }
    }

    /// The pause before a leader retries adding a partition to a transaction.
    pub fn verification_backoff_ms(&self) -> u64 {
        self.number("add.partitions.to.txn.retry.backoff.ms")
    }

    /// For how long a leader retries adding a partition to a transaction.
    pub fn verification_retry_ms_max(&self) -> u64 {
        self.number("add.partitions.to.txn.retry.backoff.max.ms")
    }

    /// Whether a leader asks the coordinator before an older client's first batch of a transaction (KIP-890).
    pub fn verifies_transactions(&self) -> bool {
        self.value("transaction.partition.verification.enable") != Some("false")
    }
}
