//! Keeps Kerberos tickets for all nodes that this one may have to connect to, so that a failover needs no KDC.

use crate::config::{BrokerConfig, Controllers, ListenerRole};
use crate::metadata::{Endpoint, Image};
use millstream_auth::internal::kerberos;

/// It does not block. Fenced brokers count too, since they may lead again.
pub(super) fn prefetch(config: &BrokerConfig, image: &Image) {
    if image.broker(config.node_id).is_some() && image.brokers().nth(1).is_some() {
        let endpoints = image.brokers().flat_map(|broker| &broker.endpoints);
        prefetch_for(config, ListenerRole::InterBroker, endpoints, []);
    }
    if let Controllers::Others(addresses) = &config.controllers {
        let endpoints = image.controllers().flat_map(|it| &it.endpoints);
        let configured = addresses.iter().map(|address| &*address.host);
        prefetch_for(config, ListenerRole::Controller, endpoints, configured);
    }
}

fn prefetch_for<'a>(
    config: &BrokerConfig,
    role: ListenerRole,
    endpoints: impl Iterator<Item = &'a Endpoint>,
    configured: impl IntoIterator<Item = &'a str>,
) {
    if let Some(spec) = config.listener_with_role(role)
        && let Some(login) = spec.credentials().ok().and_then(|it| it.sasl_client())
        && login.mechanism_name() == kerberos::NAME
    {
        let registered = endpoints.filter(|it| it.name == spec.name && !it.host.is_empty());
        let hosts = configured.into_iter().chain(registered.map(|it| &*it.host));
        login.prefetch_tickets(&Vec::from_iter(hosts));
    }
}
