//! Refuses replicas that a broker could not open: each needs a file descriptor for as long as it exists.
//!
//! BrokerRegistration has no field for the limit of open files, so a broker declares it in the name of a feature that
//! it supports at level 0 only. Every controller accepts and stores such a feature.

use super::support::marker_feature;
use super::{Cluster, Record};
use crate::limits;
use crate::metadata::{Broker, Refusal};
use crate::sorted::SortedMap;
use crate::types::{NodeId, PartitionId};
use crate::wire::{ErrorCode, RegisteredFeature};

const OPEN_FILES: &str = "millstream.open.files.";

/// The feature that declares a broker's limit of open files, if it has one.
pub fn open_files_feature<'a>(files_max: usize) -> Option<RegisteredFeature<'a>> {
    (files_max < usize::MAX).then(|| marker_feature(format!("{OPEN_FILES}{files_max}")))
}

fn open_files_max(broker: &Broker) -> Option<usize> {
    let mut features = broker.features.iter();
    features.find_map(|(name, ..)| name.strip_prefix(OPEN_FILES)?.parse().ok())
}

/// How many replicas a broker can open, if it has a limit.
pub(super) fn replicas_max(broker: &Broker) -> Option<usize> {
    open_files_max(broker).map(replicas_within)
}

fn replicas_within(files: usize) -> usize {
    files.saturating_sub(limits::files_beside_new_partitions(files))
}

impl Cluster<'_> {
    /// Checks that every broker can open the replicas that these records add to it.
    ///
    /// # Errors
    /// POLICY_VIOLATION.
    pub(crate) fn check_capacity(&self, records: &[Record]) -> Result<(), Refusal> {
        let mut added: SortedMap<NodeId, usize> = SortedMap::new();
        for record in records {
            let (topic, index, replicas) = match record {
                Record::Partition(new) => (new.topic_id, new.partition_id, Some(&new.replicas)),
                Record::PartitionChange(change) => (
                    change.topic_id,
                    change.partition_id,
                    change.replicas.as_ref(),
                ),
                _ => continue,
            };
            let id = PartitionId::new(topic, index);
            for node in replicas.into_iter().flatten().copied().map(NodeId) {
                if !self.image.has_replica(id, node) {
                    *added.entry(node).or_default() += 1;
                }
            }
        }
        for (node, more) in added {
            let Some(files) = self
                .image
                .broker(node)
                .and_then(|broker| open_files_max(broker))
            else {
                continue;
            };
            let max = replicas_within(files);
            let present = self.image.broker_load(node).replicas as usize;
            if present + more > max {
                return Err(Refusal::new(
                    ErrorCode::POLICY_VIOLATION,
                    format!(
                        "{more} more partitions cannot be opened: broker {node} has {present} and may have {files} \
                         files open, enough for {max} partitions. Raise its limit of open files (ulimit -n, \
                         LimitNOFILE= of a systemd unit) and restart it."
                    ),
                ));
            }
        }
        Ok(())
    }
}
