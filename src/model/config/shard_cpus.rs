//! The CPUs that shards are pinned to (`shard.cpus`), and whether partitions move between them.

use super::broker::BrokerConfig;
use super::load::{ConfigError, Settings};
use super::property::{list_elements, without_last_comma};

const ACTIVE_SHARDS_MIN: &str = "millstream.shard.active.min";

const NAME: &str = "shard.cpus";
/// The size of an affinity mask.
const CPUS_MAX: usize = 1024;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ShardCpus {
    /// Pinned where the CPUs are the broker's own.
    Auto,
    Unpinned,
    /// In the order of the shards; at least one, and none twice.
    Listed(Vec<usize>),
}

impl ShardCpus {
    pub(super) fn new(settings: &Settings) -> Result<ShardCpus, ConfigError> {
        let text = settings.get(NAME).unwrap_or_default().trim();
        ShardCpus::parse(text).ok_or_else(|| {
            let reason = format!(
                "'{text}' is not auto, none, or a list of distinct CPUs below {CPUS_MAX} such as 0-3,8"
            );
            settings.refuse(NAME, reason)
        })
    }

    fn parse(text: &str) -> Option<ShardCpus> {
        if text.is_empty() || text.eq_ignore_ascii_case("auto") {
            return Some(ShardCpus::Auto);
        }
        if text.eq_ignore_ascii_case("none") {
            return Some(ShardCpus::Unpinned);
        }
        let mut cpus = Vec::new();
        for range in list_elements(without_last_comma(text)) {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            let range = first.trim().parse().ok()?..=last.trim().parse().ok()?;
            if range.is_empty()
                || *range.end() >= CPUS_MAX
                || cpus.iter().any(|cpu| range.contains(cpu))
            {
                return None;
            }
            cpus.extend(range);
        }
        Some(ShardCpus::Listed(cpus))
    }

    /// The default of `num.shards` on a machine that grants this many cores.
    pub(super) fn default_shards(&self, cores: usize) -> usize {
        match self {
            ShardCpus::Listed(cpus) => cpus.len(),
            ShardCpus::Auto | ShardCpus::Unpinned => cores,
        }
    }
}

#[doc(hidden)]
impl BrokerConfig {
    /// Whether partitions move between shards by their load.
    pub fn balances_shards(&self) -> bool {
        self.value("millstream.shard.balancing.enable") == Some("true")
    }

    /// The fewest active shards, which may be more than there are. All are active if no partition may move.
    pub fn active_shards_min(&self) -> u16 {
        match self.balances_shards() {
            true => self.number(ACTIVE_SHARDS_MIN),
            false => u16::MAX,
        }
    }

    /// The same with all shards active, unless their least number is set.
    pub fn with_all_shards_by_default(&self) -> BrokerConfig {
        let mut config = self.clone();
        let all = config.shards.to_string();
        config.set.entry(ACTIVE_SHARDS_MIN.into()).or_insert(all);
        config
    }

    /// How long the load has to be light before the number of active shards is halved.
    pub fn shard_gather_ms(&self) -> u64 {
        self.number("millstream.shard.gather.ms")
    }
}

/// The CPUs that `shard.cpus` lists: none for `none`, and `None` for `auto`.
pub fn listed_cpus(config: &BrokerConfig) -> Option<&[usize]> {
    match &config.shard_cpus {
        ShardCpus::Auto => None,
        ShardCpus::Unpinned => Some(&[]),
        ShardCpus::Listed(cpus) => Some(cpus),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_keeps_its_order_and_sets_the_default_number_of_shards() {
        let config = BrokerConfig::of(&[(NAME, "8, 0-2,")]).unwrap();
        assert_eq!(config.shard_cpus, ShardCpus::Listed(vec![8, 0, 1, 2]));
        assert_eq!(config.shards, 4);
    }

    #[test]
    fn malformed_lists_are_refused() {
        for text in ["off", "3-1", "0,0-1", "-1", ",", "0-99999999999", "0 1"] {
            let error = BrokerConfig::of(&[(NAME, text)]).unwrap_err().to_string();
            assert!(error.contains("is not auto, none, or a list"), "{error}");
        }
    }
}
