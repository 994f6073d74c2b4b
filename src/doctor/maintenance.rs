//! What maintenance can take off a broker.

use millstream_client::internal::{Part, Snapshot};
use millstream_formats::types::NodeId;

/// The partitions that a broker leads.
#[derive(Default)]
pub struct Led {
    /// Those that the controller moves when the broker is in maintenance.
    pub movable: Vec<Part>,
    /// Those that no other replica can lead.
    pub kept: Vec<Part>,
}

impl Led {
    /// The snapshot needs the topics and the marks.
    pub fn by(id: i32, snapshot: &Snapshot) -> Led {
        let mut led = Led::default();
        let partitions = snapshot.partitions();
        for (topic, partition) in partitions.filter(|(_, it)| it.leader == Some(NodeId(id))) {
            let part = topic.part(partition.index);
            let mut others = partition.in_sync.iter().filter(|other| **other != id);
            match others.any(|other| snapshot.can_lead(partition, *other)) {
                true => led.movable.push(part),
                false => led.kept.push(part),
            }
        }
        led
    }

    /// How many they are.
    pub fn count(&self) -> usize {
        self.movable.len() + self.kept.len()
    }
}
