//! A schema registry that refuses new schemas.

use super::Kind;
use crate::finding::Finding;
use crate::observation::Observation;
use crate::text::size;

pub(super) fn full(seen: &Observation) -> Vec<Finding> {
    let findings = seen.brokers.iter().filter_map(|(node, broker)| {
        let budget = size(broker.health.exhausted_registry_bytes? as f64);
        let problem = format!("The schema registry of broker {node} has used up its {budget}.");
        let fix = "Delete subjects permanently, or raise millstream.schema.registry.memory.bytes.";
        let finding = Finding::new(Kind::FullSchemaRegistry, &node.to_string(), problem);
        let finding = finding.evidence(["it refuses new schemas".to_owned()]);
        Some(finding.fix(fix.to_owned(), &[]))
    });
    findings.collect()
}
