//! Which process had a broker's id before the registered one.
//!
//! The controller notes that in the name of a feature at level 0, because the record has no field for it.

use super::Broker;
use crate::types::Uuid;

const PREDECESSOR: &str = "millstream.predecessor.";

/// The incarnation id of the registration that this one has replaced, if its controller has noted that.
pub fn predecessor_of(broker: &Broker) -> Option<Uuid> {
    let mut features = broker.features.iter();
    features.find_map(|(name, ..)| Uuid::parse(name.strip_prefix(PREDECESSOR)?))
}

/// Replaces whatever the broker itself has declared.
pub fn set_predecessor(broker: &mut Broker, incarnation: Option<Uuid>) {
    let features = &mut broker.features;
    features.retain(|(name, ..)| !name.starts_with(PREDECESSOR));
    features.extend(incarnation.map(|it| (format!("{PREDECESSOR}{it}"), 0, 0)));
}
