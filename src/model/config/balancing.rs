//! The settings by which the controller moves leaders and replicas.

use super::BrokerConfig;
use super::property::list_elements;

/// `millstream.balancer.*`.
#[derive(Clone, PartialEq, Debug)]
pub struct BalancerConfig {
    pub is_enabled: bool,
    pub rebuild_timeout_ms: Option<u64>,
    /// The share of a disk that may be in use.
    pub disk_limit: f64,
    excluded_topics: Vec<String>,
    pub copies_per_broker: usize,
    pub latency_ratio: f64,
    /// At most the maximum.
    pub bytes_per_second_min: u64,
    pub bytes_per_second_max: u64,
}

impl BalancerConfig {
    pub fn excludes(&self, topic: &str) -> bool {
        let mut patterns = self.excluded_topics.iter();
        patterns.any(|pattern| match pattern.strip_suffix('*') {
            Some(prefix) => topic.starts_with(prefix),
            None => topic == pattern,
        })
    }
}

#[doc(hidden)]
impl BrokerConfig {
    pub fn balancer(&self) -> BalancerConfig {
        let text = |name| self.value(name).expect("it has a default");
        let excluded = list_elements(text("millstream.balancer.excluded.topics"));
        let timeout_ms: i64 = self.number("millstream.balancer.rebuild.timeout.ms");
        let percent: u32 = self.number("millstream.balancer.disk.max.percent");
        let rate_min: u64 = self.number("millstream.balancer.min.bytes.per.second");
        let rate_max = self.number("millstream.balancer.max.bytes.per.second");
        BalancerConfig {
            is_enabled: text("millstream.balancer.enable") == "true",
            rebuild_timeout_ms: timeout_ms.try_into().ok(),
            disk_limit: f64::from(percent) / 100.0,
            excluded_topics: excluded.into_iter().map(str::to_owned).collect(),
            copies_per_broker: self.number("millstream.balancer.max.copies.per.broker"),
            latency_ratio: text("millstream.balancer.latency.ratio")
                .parse()
                .expect("normalised"),
            bytes_per_second_min: rate_min.min(rate_max),
            bytes_per_second_max: rate_max,
        }
    }

    /// Whether preferred replicas lead again without waiting for Kafka's interval.
    pub fn returns_leaders_promptly(&self) -> bool {
        let interval = self.explicit("leader.imbalance.check.interval.seconds");
        self.replication.balance_interval_ms.is_some() && interval.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maximum_rate_below_the_minimum_lowers_that_too() {
        let config = BrokerConfig::of(&[("millstream.balancer.max.bytes.per.second", "2048")]);
        let balancer = config.unwrap().balancer();
        let rates = (balancer.bytes_per_second_min, balancer.bytes_per_second_max);
        assert_eq!(rates, (2048, 2048));
    }
}
