//! The transactions that are open in a topic's partitions. The search is repeated while leaders or coordinators move.

use super::retry;
use crate::client::{Client, Partitions, Snapshot};
use crate::failure::Failure;
use millstream::wire::ErrorCode;
use millstream_doctor::internal::{OpenTransaction, OpenTransactions};

/// The open transactions of a topic or of one of its partitions, by partition and start offset.
pub(super) fn open_transactions(
    client: &mut Client,
    name: &str,
    only: Option<i32>,
) -> Result<Vec<OpenTransaction>, Failure> {
    retry(client, &format!("topic '{name}'"), |client| {
        let topic = client.topic(name, false)?;
        let partitions = match only {
            Some(index) => std::slice::from_ref(topic.partition(index)?),
            None => &topic.partitions[..],
        };
        if partitions.iter().any(|it| it.is_offline()) {
            return Ok(Err(ErrorCode::LEADER_NOT_AVAILABLE));
        }
        let partitions = Vec::from_iter(partitions.iter().map(|it| (name, it.index)));
        let snapshot = Snapshot {
            topics: [(name.to_owned(), topic)].into(),
            ..Snapshot::default()
        };
        let found = OpenTransactions::find(client, &snapshot, &partitions);
        match found.errors.into_iter().next() {
            None => Ok(Ok(found.open)),
            Some(error) => error.code().map(Err).ok_or_else(|| error.into()),
        }
    })
}
