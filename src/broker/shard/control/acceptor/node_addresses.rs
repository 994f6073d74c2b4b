//! The addresses of the cluster's nodes. Only a connection from one of them gets a handshake above its address's
//! `connection_creation_rate`.

use crate::config::BrokerConfig;
use crate::io::literal_address;
use crate::metadata::Image;
use crate::sorted::SortedMap;
use std::net::IpAddr;

/// The most addresses that are remembered.
const ADDRESSES_MAX: usize = 1024;

/// Those from which a node has identified itself, and those at which this node has reached one by its host name.
#[derive(Default)]
pub(super) struct NodeAddresses {
    /// When each was last seen, in microseconds.
    seen_us: SortedMap<IpAddr, u64>,
}

impl NodeAddresses {
    /// Beyond the limit, the address that was seen longest ago is forgotten.
    pub(super) fn insert(&mut self, address: IpAddr, now_us: u64) {
        self.seen_us.insert(address.to_canonical(), now_us);
        if self.seen_us.len() > ADDRESSES_MAX
            && let Some((&oldest, _)) = self.seen_us.iter().min_by_key(|(_, seen_us)| **seen_us)
        {
            self.seen_us.remove(&oldest);
        }
    }

    /// Whether it is one of them, or another broker has registered it for the inter-broker listener. Other listeners may
    /// advertise a load balancer, whose address all clients have.
    pub(super) fn contains(&self, address: IpAddr, image: &Image, config: &BrokerConfig) -> bool {
        let address = address.to_canonical();
        let others = image.brokers().filter(|it| it.id != config.node_id);
        let mut registered = (others.flat_map(|it| &it.endpoints))
            .filter(|it| it.name == config.inter_broker_listener)
            .filter_map(|it| literal_address(&it.host, it.port));
        self.seen_us.contains_key(&address)
            || registered.any(|it| it.ip().to_canonical() == address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;

    #[test]
    fn the_address_seen_longest_ago_is_forgotten() {
        let (image, config) = (Image::default(), BrokerConfig::of(&[]).unwrap());
        let mut addresses = NodeAddresses::default();
        let hosts = (0..ADDRESSES_MAX as u32).chain([0, u32::MAX]);
        for (now_us, host) in (0..).zip(hosts) {
            addresses.insert(Ipv4Addr::from(host).to_ipv6_mapped().into(), now_us);
        }
        let is_known = |host: u32| addresses.contains(Ipv4Addr::from(host).into(), &image, &config);
        assert_eq!([0, 1, 2, u32::MAX].map(is_known), [true, false, true, true]);
    }
}
