//! The transactions that hold back partitions, and the mirrors that may have copied them.

use super::topics::Place;
use super::{Client, View};
use millstream_client::Result;
use millstream_client::internal::To;
use millstream_doctor::Status;
use millstream_doctor::internal::{OpenTransaction, OpenTransactions};
use millstream_mirror::{MirrorStatus, Statuses, broker_status};

impl View<'_> {
    /// The open transactions of these partitions, by partition and start offset. It needs Read on the topics.
    pub fn open_transactions(&self, mut partitions: Vec<(&str, i32)>) -> Vec<OpenTransaction> {
        let ends = self.offsets(&partitions, Place::HighWatermark);
        partitions.retain(|&(topic, index)| ends.get(topic, index) > Some(0));
        let stable = self.offsets(&partitions, Place::LastStable);
        partitions.retain(|&(topic, index)| {
            (stable.get(topic, index)).is_some_and(|stable| Some(stable) < ends.get(topic, index))
        });
        OpenTransactions::find(&mut &self.pool, &self.snapshot, &partitions).open
    }

    /// The transactions that are open in any partition, but not at a coordinator.
    pub fn uncoordinated_transactions(&self) -> Vec<OpenTransaction> {
        let names = Vec::from_iter(self.snapshot.topics.keys().map(String::as_str));
        let mut open = self.open_transactions(self.partitions_of(&names));
        open.retain(|it| it.coordinated().is_none());
        open
    }
}

impl Client {
    /// What the rules need to judge these transactions.
    pub fn status_with(&self, transactions: Vec<OpenTransaction>) -> Status {
        let may_be_copied = transactions.iter().any(|it| it.coordinated().is_none());
        let mirrors = may_be_copied.then(|| self.mirrors().ok()).flatten();
        Status {
            transactions,
            mirrors: mirrors.unwrap_or_default(),
            ..Status::default()
        }
    }

    /// The mirrors, as all brokers report them.
    pub fn mirrors(&self) -> Result<Vec<MirrorStatus>> {
        let own = self.query_own(|admin| broker_status(admin, To::Any))?;
        if own.is_empty() {
            return Ok(Vec::new());
        }
        // Every broker of a cluster with a mirror serves the request.
        let view = View::new(self, Some(&[]))?;
        let others = view.query_all(|admin, node| broker_status(admin, To::Node(node)));
        Ok(Statuses::of([own].into_iter().chain(others.into_values())).mirrors)
    }
}
