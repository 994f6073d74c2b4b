//! The setting of the stall accounting.

use super::BrokerConfig;

#[doc(hidden)]
impl BrokerConfig {
    /// The shortest stall that is recorded, unless none is.
    pub fn stall_threshold_us(&self) -> Option<u64> {
        let ms: u64 = self.number("millstream.stall.threshold.ms");
        (ms > 0).then_some(ms * 1000)
    }
}
