//! Limits on the rate of new connections (KIP-612), measured like client quotas.
//!
//! Above the broker's or a listener's rate, accepting pauses and clients wait in the backlog. Above an address's rate,
//! its connection is closed after the throttle time. No delay is longer than one quota sample.

use crate::config::BrokerConfig;
use crate::metadata::{IP, Image, QuotaEntity};
use crate::quota::{Least, Ledger, Window};
use std::cmp::Ordering;
use std::net::IpAddr;

const RATE_PROPERTY: &str = "max.connection.creation.rate";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Owner {
    Broker,
    Listener(usize),
    Address(IpAddr),
}

#[derive(Default)]
pub(super) struct ConnectionRates {
    /// Created when the first limit applies.
    ledger: Option<Ledger<Owner>>,
}

impl ConnectionRates {
    /// Counts a connection against its address. Over the quota it does not count, and the result is the throttle time
    /// in milliseconds.
    pub(super) fn charge_address(
        &mut self,
        address: IpAddr,
        image: &Image,
        config: &BrokerConfig,
        now_ms: u64,
    ) -> Option<u64> {
        let address = address.to_canonical();
        let owner = Owner::Address(address);
        let throttle_ms = self.charge(owner, address_quota(image, address), config, now_ms)?;
        self.ledger.as_mut()?.take_back(&owner, 1.0, now_ms);
        Some(throttle_ms)
    }

    /// Takes back the charge for a connection that has turned out to be a node's.
    pub(super) fn refund_address(&mut self, address: IpAddr) {
        if let Some(ledger) = &mut self.ledger {
            ledger.refund(&Owner::Address(address.to_canonical()), 1.0);
        }
    }

    /// Counts a connection against its listener and, if that serves clients, the broker. Returns for how many
    /// milliseconds the listener pauses.
    pub(super) fn charge_listener(
        &mut self,
        listener: usize,
        serves_clients: bool,
        config: &BrokerConfig,
        now_ms: u64,
    ) -> Option<u64> {
        let bound = |value: Option<&str>| value?.trim().parse().ok();
        let of_broker = bound(config.value(RATE_PROPERTY)).filter(|_| serves_clients);
        let of_listener =
            bound(config.prefixed_value(&config.listener(listener).name, RATE_PROPERTY));
        let pause_ms = self.charge(Owner::Broker, of_broker, config, now_ms);
        pause_ms.max(self.charge(Owner::Listener(listener), of_listener, config, now_ms))
    }

    fn charge(
        &mut self,
        owner: Owner,
        bound: Option<f64>,
        config: &BrokerConfig,
        now_ms: u64,
    ) -> Option<u64> {
        let bound = bound.filter(|bound| *bound < f64::from(i32::MAX))?;
        let ledger = self.ledger.get_or_insert_with(|| {
            Ledger::new(Window {
                samples: config.quota_samples,
                sample_ms: config.quota_window_ms,
                least: Least::AllSamples,
            })
        });
        Some(
            ledger
                .charge(owner, 1.0, bound, now_ms)
                .min(config.quota_window_ms),
        )
        .filter(|ms| *ms > 0)
    }
}

/// The address's own `connection_creation_rate`, else the default. Entities are parsed, because an IPv6 address has
/// many spellings.
fn address_quota(image: &Image, address: IpAddr) -> Option<f64> {
    let mut default = None;
    let kind = |entity: &QuotaEntity| entity.first().map(|(kind, _)| kind.as_str().cmp(IP));
    let is_before = |entity: &QuotaEntity| kind(entity) < Some(Ordering::Equal);
    let addresses = image.shared_quotas().seek(is_before);
    for (entity, quotas) in addresses.take_while(|(it, _)| kind(it) == Some(Ordering::Equal)) {
        let ([(_, name)], Some(rate)) = (entity.as_slice(), quotas.get("connection_creation_rate"))
        else {
            continue;
        };
        match name {
            None => default = Some(*rate),
            Some(name)
                if name
                    .parse::<IpAddr>()
                    .is_ok_and(|own| own.to_canonical() == address) =>
            {
                return Some(*rate);
            }
            Some(_) => {}
        }
    }
    default
}
