//! Logs that a node cannot be reached, once for all the connections that the process has to it.

use crate::config::Address;
use crate::metadata::{Endpoint, Image};
use crate::types::Now;
use millstream_auth::internal::lock;
use std::sync::Mutex;

/// How long further failures of an address are logged only at the debug level, in microseconds.
const QUIET_US: u64 = 10_000_000;

/// Shared by all shards, each of which has its own connections. It affects nothing but the log.
static WARNED: Mutex<Warned> = Mutex::new(Warned(Vec::new()));

/// The addresses that were warned of recently, and when.
struct Warned(Vec<(Address, u64)>);

impl Warned {
    fn is_due(&mut self, address: &Address, now_us: u64) -> bool {
        self.0
            .retain(|(_, at_us)| now_us.abs_diff(*at_us) < QUIET_US);
        let is_due = self.0.iter().all(|(known, _)| known != address);
        if is_due {
            self.0.push((address.clone(), now_us));
        }
        is_due
    }
}

#[cold]
pub(super) fn log(image: &Image, now: Now, address: &Address, why: &str) {
    let node = node_at(image, address);
    let is_due = lock(&WARNED).is_due(address, now.monotonic_us);
    if is_due {
        warn!("no connection to {node} at {address}: {why}");
    } else {
        debug!("no connection to {node} at {address}: {why}");
    }
}

fn node_at(image: &Image, address: &Address) -> String {
    let listens = |endpoints: &[Endpoint]| {
        let mut endpoints = endpoints.iter();
        endpoints.any(|it| it.host == address.host && it.port == address.port)
    };
    if let Some(broker) = image.brokers().find(|it| listens(&it.endpoints)) {
        format!("broker {}", broker.id)
    } else if let Some(controller) = image.controllers().find(|it| listens(&it.endpoints)) {
        format!("controller {}", controller.id)
    } else {
        "the node".into()
    }
}
