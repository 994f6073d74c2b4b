//! The settings of share groups (KIP-932), their dead-letter queues (KIP-1191) and their redelivery pauses.

use super::BrokerConfig;
use crate::sorted::SortedMap;

/// Where a share partition without a start offset begins: `share.auto.offset.reset`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OffsetReset {
    Latest,
    Earliest,
    /// At the first record that is at most this many milliseconds old.
    ByDuration(i64),
}

/// How a partition's leader delivers records to one share group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShareDelivery {
    pub offset_reset: OffsetReset,
    pub is_read_committed: bool,
    pub lock_duration_ms: i32,
    pub delivery_count_limit: i16,
    /// The length of the window, in offsets.
    pub record_locks_max: i32,
    pub may_renew: bool,
    pub dead_letter_topic: Option<String>,
    /// Whether dead letters have the key and value of the original.
    pub copies_dead_letters: bool,
    /// The pause after the first delivery; 0 turns pauses off.
    pub backoff_ms: i64,
    pub backoff_ms_max: i64,
}

impl ShareDelivery {
    /// The pause after a record's delivery with this count has failed. It doubles with each delivery.
    pub fn redelivery_delay_ms(&self, delivery_count: i16) -> i64 {
        let doublings = delivery_count.saturating_sub(1).clamp(0, 32);
        let delay_ms = self.backoff_ms.saturating_mul(1 << doublings);
        delay_ms.min(self.backoff_ms_max.max(self.backoff_ms))
    }
}

#[doc(hidden)]
impl BrokerConfig {
    /// The effective settings of a group whose own are `own`. They are parsed from text, so callers keep the result.
    pub fn share_delivery(&self, own: Option<&SortedMap<String, String>>) -> ShareDelivery {
        let text = |name| self.group_setting::<String>(own, name);
        let dead_letter_topic = text("errors.deadletterqueue.topic.name");
        ShareDelivery {
            offset_reset: offset_reset(&text("share.auto.offset.reset")),
            is_read_committed: text("share.isolation.level") == "read_committed",
            lock_duration_ms: self.group_setting(own, "share.record.lock.duration.ms"),
            delivery_count_limit: self.group_setting(own, "share.delivery.count.limit"),
            record_locks_max: self.group_setting(own, "share.partition.max.record.locks"),
            may_renew: self.group_setting(own, "share.renew.acknowledge.enable"),
            dead_letter_topic: Some(dead_letter_topic).filter(|name| !name.is_empty()),
            copies_dead_letters: self
                .group_setting(own, "errors.deadletterqueue.copy.record.enable"),
            backoff_ms: self.group_setting(own, "millstream.share.redelivery.backoff.ms"),
            backoff_ms_max: self.group_setting(own, "millstream.share.redelivery.backoff.max.ms"),
        }
    }

    /// The interval of small groups, whose assignment is too cheap to be delayed by default.
    pub fn share_assignment_interval_ms(&self) -> i32 {
        let set = self.explicit("group.share.assignment.interval.ms");
        set.and_then(|ms| ms.parse().ok()).unwrap_or(0)
    }

    pub fn share_group_size_max(&self) -> i32 {
        self.number("group.share.max.size")
    }

    pub fn share_sessions_max(&self) -> usize {
        self.number("group.share.max.share.sessions")
    }

    /// How the name of a dead-letter topic must begin.
    pub fn dead_letter_prefix(&self) -> &str {
        self.value("errors.deadletterqueue.topic.name.prefix")
            .unwrap_or_default()
    }

    pub fn creates_dead_letter_topics(&self) -> bool {
        self.value("errors.deadletterqueue.auto.create.topics.enable") == Some("true")
    }
}

/// `text` has passed `Check::OffsetReset`.
fn offset_reset(text: &str) -> OffsetReset {
    let Some((_, duration)) = text.split_once(':') else {
        return match text {
            "earliest" => OffsetReset::Earliest,
            _ => OffsetReset::Latest,
        };
    };
    let duration = duration.to_ascii_uppercase().replace(['P', 'T'], "");
    let (mut rest, mut ms) = (duration.as_str(), 0.0);
    for (unit, unit_ms) in [('D', 86_400e3), ('H', 3_600e3), ('M', 60e3), ('S', 1e3)] {
        if let Some((number, after)) = rest.split_once(unit) {
            ms += number.parse::<f64>().unwrap_or(0.0) * unit_ms;
            rest = after;
        }
    }
    OffsetReset::ByDuration(f64::round(ms) as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delivery(broker: &[(&str, &str)], own: &[(&str, &str)]) -> ShareDelivery {
        let own = own.iter().map(|(k, v)| (k.to_string(), v.to_string()));
        let broker = BrokerConfig::of(broker).unwrap();
        broker.share_delivery(Some(&own.collect()))
    }

    #[test]
    fn group_settings_override_the_brokers_within_its_bounds() {
        let broker = [("group.share.record.lock.duration.ms", "20000")];
        let own = [
            ("share.delivery.count.limit", "20"),
            ("share.auto.offset.reset", "by_duration:P1DT2M0.5S"),
        ];
        let delivery = delivery(&broker, &own);
        assert_eq!(delivery.lock_duration_ms, 20_000);
        assert_eq!(delivery.delivery_count_limit, 10);
        assert_eq!(delivery.offset_reset, OffsetReset::ByDuration(86_520_500));
        assert_eq!(delivery.dead_letter_topic, None);
        assert_eq!(delivery.redelivery_delay_ms(3), 0);
    }

    #[test]
    fn redelivery_pause_doubles_up_to_its_limit() {
        let own = [
            ("millstream.share.redelivery.backoff.ms", "100"),
            ("millstream.share.redelivery.backoff.max.ms", "500"),
        ];
        let delivery = delivery(&[], &own);
        let pauses = [1, 2, 3, 4, i16::MAX].map(|count| delivery.redelivery_delay_ms(count));
        assert_eq!(pauses, [100, 200, 400, 500, 500]);
    }
}
