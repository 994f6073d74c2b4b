//! The settings of the schema registry, and of the topics that require its ids.

use super::listeners::is_loopback;
use super::load::{ConfigError, Settings};
use super::topic::effective_value;
use super::{Address, BrokerConfig, Listener, ListenerRole, ListenerSpec, topic_property};
use crate::sorted::SortedMap;
use std::cmp::Reverse;
use std::sync::Arc;

const LISTENER: &str = "millstream.schema.registry.listener";
const SECURITY: &str = "millstream.schema.registry.security.listener.name";
const TOPIC: &str = "millstream.schema.registry.topic";

/// The parts of a topic's records that must have a registered schema id.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct RequiredIds {
    pub key: bool,
    pub value: bool,
}

impl RequiredIds {
    /// For a topic with these settings of its own.
    pub fn of(broker: &BrokerConfig, own: &SortedMap<String, String>) -> RequiredIds {
        let is_on = |name: &str| {
            own.contains_key(name)
                && topic_property(name)
                    .and_then(|property| effective_value(broker, own, property))
                    .is_some_and(|value| value == "true")
        };
        // Confluent Server's metadata may name a strategy that is refused here, and whose subjects are other ones.
        let is_required = |part: &str| {
            let strategy = own.get(&format!("confluent.{part}.subject.name.strategy"));
            (is_on(&format!("confluent.{part}.schema.validation"))
                || is_on(&format!("redpanda.{part}.schema.id.validation")))
                && strategy
                    .is_none_or(|it| it.trim().rsplit('.').next() == Some("TopicNameStrategy"))
        };
        if !own.keys().any(|name| is_validation_property(name)) {
            return RequiredIds::default();
        }
        RequiredIds {
            key: is_required("key"),
            value: is_required("value"),
        }
    }

    pub fn any(self) -> bool {
        self.key || self.value
    }
}

/// Whether Apache Kafka lacks this topic property, because it is about schema ids.
pub(super) fn is_validation_property(name: &str) -> bool {
    name.starts_with("confluent.") || name.starts_with("redpanda.")
}

/// Refuses a malformed address, and the name of a listener that a broker does not have.
pub(super) fn check(settings: &Settings, listeners: &[Listener]) -> Result<(), ConfigError> {
    let address = settings.get(LISTENER).unwrap_or_default().trim();
    if !address.is_empty() && Address::parse(address).is_none() {
        return Err(settings.refuse(LISTENER, format!("'{address}' is not host:port")));
    }
    if let Some(name) = settings.get(SECURITY).map(str::trim)
        && !listeners.is_empty()
        && !(listeners.iter()).any(|listener| listener.name.eq_ignore_ascii_case(name))
    {
        return Err(settings.refuse(SECURITY, format!("no listener is named '{name}'")));
    }
    Ok(())
}

impl BrokerConfig {
    fn authenticates(&self, spec: &ListenerSpec) -> bool {
        spec.protocol.uses_sasl() || spec.protocol.uses_tls() && self.requires_certificate(spec)
    }

    /// The warning for a registry beyond loopback that lacks authentication or encryption.
    pub(super) fn registry_exposure(&self) -> Option<String> {
        let address = self
            .registry_address()
            .filter(|it| !is_loopback(&it.host))?;
        let spec = self.registry_security()?;
        let lack = match (self.authenticates(spec), spec.protocol.uses_tls()) {
            (true, true) => return None,
            (true, false) => "encryption",
            (false, _) => "authentication",
        };
        Some(format!(
            "the schema registry {address} is open to the network without {lack}, because it shares the security of \
             listener {} (docs/security.md)",
            spec.name
        ))
    }
}

#[doc(hidden)]
impl BrokerConfig {
    /// Where the registry listens. A node that is only a controller has none.
    pub fn registry_address(&self) -> Option<Address> {
        Address::parse(self.value(LISTENER)?).filter(|_| self.is_broker())
    }

    /// The topic that holds the registry's state.
    pub fn registry_topic(&self) -> &str {
        self.value(TOPIC).expect("it has a default").trim()
    }

    /// The Kafka listener whose TLS settings and users the registry shares.
    ///
    /// One that authenticates is preferred, because an open listener beside it is usually private and its anonymous
    /// user privileged. Among those, the clients' listener is preferred to the brokers' own.
    pub fn registry_security(&self) -> Option<&Arc<ListenerSpec>> {
        let mut specs = self.listener_specs[..self.listeners.len()].iter();
        match self.value(SECURITY).map(str::trim) {
            Some(name) => specs.find(|spec| spec.name.eq_ignore_ascii_case(name)),
            None => specs.min_by_key(|spec| {
                let authenticates = self.authenticates(spec);
                Reverse((
                    authenticates,
                    authenticates && spec.role == ListenerRole::Client,
                    spec.protocol.uses_tls(),
                    spec.protocol.uses_sasl(),
                ))
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(listeners: &str, more: &[(&str, &str)]) -> String {
        let config = BrokerConfig::of(&[&[("listeners", listeners)][..], more].concat()).unwrap();
        config.registry_security().unwrap().name.clone()
    }

    #[test]
    fn registry_shares_the_listener_that_authenticates() {
        let all = "PLAINTEXT://localhost:1,SSL://localhost:2,SASL_PLAINTEXT://localhost:3";
        assert_eq!(chosen(all, &[]), "SASL_PLAINTEXT");
        assert_eq!(chosen(all, &[(SECURITY, "plaintext")]), "PLAINTEXT");
        assert_eq!(
            chosen("PLAINTEXT://localhost:1,SSL://localhost:2", &[]),
            "SSL"
        );
    }

    #[test]
    fn a_stored_strategy_with_other_subjects_requires_nothing() {
        let own = [
            ("confluent.key.schema.validation", "true"),
            ("confluent.value.schema.validation", "true"),
            (
                "confluent.value.subject.name.strategy",
                "io.confluent.TopicRecordNameStrategy",
            ),
        ];
        let own = own
            .into_iter()
            .map(|(name, value)| (name.into(), value.into()));
        let required = RequiredIds::of(&BrokerConfig::of(&[]).unwrap(), &own.collect());
        assert_eq!((required.key, required.value), (true, false));
    }

    #[test]
    fn mistakes_stop_the_start() {
        assert!(BrokerConfig::of(&[(LISTENER, "8081")]).is_err());
        assert!(BrokerConfig::of(&[(SECURITY, "absent")]).is_err());
    }
}
