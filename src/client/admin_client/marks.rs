//! The brokers that an operator has marked. Each mark is a list of ids among the dynamic defaults of all brokers.

use super::{AdminClient, ConfigDetails, Outcome, To, resource};
use crate::Result;
use millstream_formats::internal::ColdSort;

/// The property that lists the brokers in maintenance.
pub const MAINTENANCE: &str = "millstream.maintenance.brokers";
/// The property that lists the brokers that are being decommissioned.
pub const DECOMMISSION: &str = "millstream.decommission.brokers";

/// The marked brokers, ascending.
#[derive(Clone, Default, PartialEq, Debug)]
pub struct Marks {
    pub maintenance: Vec<i32>,
    pub decommission: Vec<i32>,
    /// Whether [`MAINTENANCE`] is set, but the broker hides its value because it does not know the property.
    pub is_maintenance_hidden: bool,
    stored_maintenance: String,
}

impl Marks {
    /// The elements of [`MAINTENANCE`] for this broker as they are stored, which is how SUBTRACT must name them.
    pub fn maintenance_elements(&self, id: i32) -> Vec<&str> {
        let elements = self.stored_maintenance.split(',');
        elements.filter(|it| parse_id(it) == Some(id)).collect()
    }
}

impl AdminClient {
    /// It needs DescribeConfigs on the cluster.
    pub fn marks(&mut self) -> Result<Outcome<Marks>> {
        let (keys, details) = ([MAINTENANCE, DECOMMISSION], ConfigDetails::default());
        let mut described =
            self.describe_configs(To::Any, resource::BROKER, &[""], Some(&keys), details)?;
        let (_, outcome) = described.pop().unwrap_or_default();
        let property = |name: &str| outcome.value.iter().find(|it| it.name == name);
        let list = |name| property(name).and_then(|it| it.value.as_deref());
        let [maintenance, decommission] = keys.map(|name| list(name).unwrap_or_default());
        let value = Marks {
            maintenance: parse_ids(maintenance),
            decommission: parse_ids(decommission),
            is_maintenance_hidden: property(MAINTENANCE).is_some_and(|it| it.value.is_none()),
            stored_maintenance: maintenance.to_owned(),
        };
        let message = outcome.message.map(Into::into);
        Ok(Outcome::new(outcome.code, message, value))
    }
}

fn parse_ids(list: &str) -> Vec<i32> {
    let mut ids: Vec<i32> = list.split(',').filter_map(parse_id).collect();
    ids.cold_sort();
    ids.dedup();
    ids
}

fn parse_id(element: &str) -> Option<i32> {
    element.trim().parse().ok()
}
