//! The released items of `shard` that are defined elsewhere, and the released entry points of a [`Shard`].

pub use super::convert::in_epoch;
pub use super::messages::{Answer, Ask, Change, Mail, Outbox, ProduceAsk};
pub use super::read_result::ReadResult;
pub use crate::controller::admin::{AdminAnswer, AdminAsk, Alteration, TopicDeleted, TopicName};
pub use crate::controller::brokers::{
    BrokerAnswer, BrokerAsk, alteration, alteration_answered, by_directory,
};
pub use crate::controller::settings::judge;
pub use crate::controller_host::single::{Controller, ControllerSeed};
pub use crate::mail::{
    ClosedLog, CutLog, Debit, DeletePart, Elsewhere, EpochEnd, EpochPart, HighWatermark,
    InspectAsk, Inspected, LogAnswer, LogAsk, LogReader, LogSize, MarkerPart, MovePart, OffsetPart,
    OffsetResult, ProducePart, Produced, QuarantineEvent, QuorumState, ReadPart, ReaderProgress,
    ReplicaNews, ReplicaPart, Replicas, Resource, SnapshotPart, StopStep, TimePart, Way,
    WhyRefused, owner_of,
};
pub use crate::random::Random;
pub use crate::shard_env::{Placement, emptiest, log_config, topic_config};
pub use crate::store::exhaustion::{EMFILE, advice, is_for_want_of_room};
pub use crate::types::ReturnTo;

use super::convert::{engine_mail, with_outbox};
use super::task::{TaskOutcome, engine_completion};
use crate::io::{Completion, Pieces};
use crate::log::Cut;
use crate::replica::{self, ChangeAnswer, Marks, Position};
use crate::shard::{FoundPartition, Shard};
use crate::store::{OpenedLog, Remembered};
use crate::types::{LeaderEpoch, Now, PartitionId, Uuid};
use crate::wire::ErrorCode;
use std::ops::Deref;

impl Shard {
    /// Takes one message.
    pub fn handle_mail(&mut self, now: Now, mail: Mail, out: &mut Outbox) {
        let mail = engine_mail(mail, self);
        with_outbox(out, |out| self.on_mail(now, mail, out))
    }

    /// Takes the end of one of its operations.
    pub fn handle_completion(
        &mut self,
        now: Now,
        completion: Completion<TaskOutcome>,
        out: &mut Outbox,
    ) {
        with_outbox(out, |out| {
            self.on_completion(now, engine_completion(completion), out)
        })
    }

    /// Fires the timers that are due.
    pub fn handle_timeout(&mut self, now: Now, out: &mut Outbox) {
        with_outbox(out, |out| self.on_timeout(now, out, drop))
    }

    /// A round of events has been dealt with: what they brought together is begun together.
    pub fn end_round(&mut self, now: Now, out: &mut Outbox) {
        with_outbox(out, |out| self.finish_round(now, out))
    }

    /// Begins the appends that have gathered.
    pub fn drive(&mut self, now: Now, out: &mut Outbox) {
        with_outbox(out, |out| self.start_appends(now, out))
    }

    /// The broker starts as its own controller: partitions that other brokers have, too, take their roles.
    pub fn take_roles(&mut self, now: Now, out: &mut Outbox) {
        with_outbox(out, |out| self.assume_roles(now, out))
    }

    /// The controller has answered a change that was made on that partition epoch.
    pub fn change_answered(
        &mut self,
        now: Now,
        id: PartitionId,
        partition_epoch: i32,
        answer: ChangeAnswer,
        out: &mut Outbox,
    ) {
        with_outbox(out, |out| {
            self.replicator()
                .on_isr_response(now, id, partition_epoch, answer, out)
        })
    }

    /// Appends what was fetched from the leader of that epoch.
    pub fn append_fetched(&mut self, now: Now, id: PartitionId, records: Pieces) {
        self.follower().append_fetched(now, id, records)
    }

    /// Whether this broker fetches only so much a second of that partition and others.
    pub fn is_fetched_throttled(&self, id: PartitionId) -> bool {
        self.replicas().is_fetched_throttled(id)
    }

    /// Bytes of throttled partitions that were fetched since the start.
    pub fn bytes_fetched_throttled(&self) -> u64 {
        self.replicas().bytes_fetched_throttled()
    }

    /// Where the records of that epoch, or of the next older one, end in the log here.
    pub fn epoch_end_here(&mut self, id: PartitionId, epoch: LeaderEpoch) -> replica::EpochEnd {
        self.replicas().epoch_end_here(id, epoch)
    }

    /// Where the log here stands.
    pub fn position_here(&mut self, id: PartitionId) -> Option<Position> {
        self.replicas().position_here(id)
    }

    /// The leader's marks hold for this follower, too.
    pub fn follow_marks(&mut self, now: Now, id: PartitionId, marks: Marks, out: &mut Outbox) {
        with_outbox(out, |out| {
            self.follower().on_leader_marks(now, id, marks, out)
        })
    }

    /// Has a partition's log end before what its leader does not have. Fails if it is not served here.
    pub fn truncate(
        &mut self,
        id: PartitionId,
        cut: Cut,
        out: &mut Outbox,
    ) -> Result<(), ErrorCode> {
        with_outbox(out, |out| self.replicator().truncate_log(id, cut, out))
    }

    /// Callers that wait for other members are told to look for another coordinator, and so are all later ones.
    pub fn give_all_groups_up(&mut self, out: &mut Outbox) {
        with_outbox(out, |out| self.unload_coordinators(out))
    }

    /// The broker stops, and its connections are about to end.
    pub fn begin_leaving(&mut self, out: &mut Outbox) {
        with_outbox(out, |out| self.begin_shutdown(out))
    }

    /// This shard has no connection left.
    pub fn drained(&mut self, out: &mut Outbox) {
        with_outbox(out, |out| self.on_drained(out))
    }
}

/// Keeps `log_start`, `high_watermark`, `cleaned`, `recovery_point` and `clean` readable as direct fields.
impl Deref for ClosedLog {
    type Target = Remembered;

    fn deref(&self) -> &Remembered {
        &self.remembered
    }
}

/// Keeps `log`, `active` and `recovery_point` readable as direct fields.
impl Deref for FoundPartition {
    type Target = OpenedLog;

    fn deref(&self) -> &OpenedLog {
        &self.opened
    }
}

impl Placement {
    /// The index of a log directory by its id; 0 for an unknown id.
    #[deprecated(note = "use `find`")]
    pub fn index_of(&self, id: Uuid) -> usize {
        self.find(id).unwrap_or(0)
    }
}
