//! A transaction that is open in a partition, matched with its coordinator's state.

use millstream_client::Result;
use millstream_client::internal::{AdminClient, Part, To, Transaction};
use millstream_formats::types::Timestamp;
use millstream_formats::wire::{DescribedProducer, ErrorCode};

/// A transactional id that only a user with rights on all of them may describe.
const UNUSED_ID: &str = "any transactional id";

/// Whether coordinators may omit transactional ids from their lists, because the user may not describe them all.
///
/// # Errors
/// If the broker does not answer.
pub fn hides_transactions(client: &mut AdminClient, to: To) -> Result<bool> {
    let mut described = client.describe_transactions(to, &[UNUSED_ID])?.into_iter();
    Ok(described.any(|it| it.code == ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED))
}

/// A producer's records in one partition that no marker follows.
pub struct OpenTransaction {
    /// The partition's topic.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// What the leader knows of the producer.
    pub producer: DescribedProducer,
    /// The transactional id that has the producer id.
    pub owner: Option<Transaction>,
    /// It has no owner, but that may be among the ids that the coordinators have not listed.
    pub is_unknown: bool,
}

impl OpenTransaction {
    /// `owners` is what the coordinators list, and `is_incomplete` whether that may lack an id.
    pub fn new(
        (topic, partition): Part,
        producer: DescribedProducer,
        owners: &[Transaction],
        is_incomplete: bool,
    ) -> OpenTransaction {
        let mut owners = owners.iter();
        let owner = owners.find(|owner| owner.producer_id == producer.producer_id);
        OpenTransaction {
            topic,
            partition,
            producer,
            owner: owner.cloned(),
            is_unknown: is_incomplete && owner.is_none(),
        }
    }

    /// The transaction whose coordinator will write the marker. Without one, this transaction is hanging.
    pub fn coordinated(&self) -> Option<&Transaction> {
        self.owner.as_ref().filter(|owner| {
            owner.open_since().is_some() && owner.includes(&self.topic, self.partition)
        })
    }

    /// Its coordinator's state, `Hanging` or `Unknown`.
    pub fn state(&self) -> &str {
        let uncoordinated = if self.is_unknown {
            "Unknown"
        } else {
            "Hanging"
        };
        self.coordinated()
            .map_or(uncoordinated, |transaction| &transaction.state)
    }

    /// When it started or, if it is hanging, the timestamp of its last record.
    pub fn since(&self) -> Timestamp {
        let started = self.coordinated().and_then(Transaction::open_since);
        started.unwrap_or(Timestamp(self.producer.last_timestamp))
    }
}
