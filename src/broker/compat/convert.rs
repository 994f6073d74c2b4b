//! Converts messages between their released and their private form.

use super::messages::{Answer, Ask, Mail, Outbox, ProduceAsk, QuorumAnswer, QuorumAsk};
use super::owners;
use super::read_result::ReadResult;
use super::task::{Submissions, released_operation};
use crate::controller::admin::AdminAsk;
use crate::job::Operations;
use crate::log::Isolation;
use crate::mail::{
    self, Answer as EngineAnswer, Ask as EngineAsk, ControlMessage, Mail as EngineMail, Seen,
};
use crate::metrics::Milestones;
use crate::security::{Principal, Requester};
use crate::shard::Shard;
use crate::types::{LeaderEpoch, Offset, PartitionId};
use std::cell::Cell;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

/// Stands for the engine's `Mail::Journal` in a released message.
struct JournalNotice;

conversions! {
    shared [
        Unwatch { from }, Moved { ticket }, Connection { socket, peer, listener },
        LeftListener { listener, address }, PlaceNoted { partition, is_written }, CutNoted { partition }, Checkpoint(a),
        Unreadable { file, why }, LogDirFailed { log_dir, why }, Missing { partition, is_missing }, Stop(a), Control(a),
    ]
    fn engine_mail(Mail, shard: &mut Shard) {
        Mail::Ask { from, ask } => EngineMail::Ask { from, ask: engine_ask(ask) },
        Mail::Answer { desk, ticket, answer } => EngineMail::Answer { desk, ticket, answer: engine_answer(answer) },
        Mail::Watch { from, isolation, seen, bytes } => {
            let seen = seen.into_iter().map(|seen| unpack(seen, isolation, shard)).collect();
            EngineMail::Watch { from, isolation, seen, bytes }
        }
        Mail::Migrate(private) => match private.downcast() {
            Err(private) if private.is::<JournalNotice>() => EngineMail::Journal,
            Err(private) if private.is::<Arc<Milestones>>() =>
                EngineMail::Trace(*private.downcast().expect("its type was checked")),
            Ok(mail) => EngineMail::Tiers(mail),
            Err(private) => private.downcast().map_or_else(EngineMail::Migrate, EngineMail::ShardMove),
        },
        Mail::Left { address } => EngineMail::LeftListener { listener: 0, address },
        Mail::Durable { log_dir, topic, partition, recovery_point } =>
            EngineMail::Control(ControlMessage::Durable { log_dir, topic, partition, recovery_point }),
        Mail::Cleaned { log_dir, topic, partition, cleaned } =>
            EngineMail::Control(ControlMessage::Cleaned { log_dir, topic, partition, cleaned }),
        Mail::LogStart { log_dir, topic, partition, log_start, first_segment } =>
            EngineMail::Control(ControlMessage::LogStart { log_dir, topic, partition, log_start, first_segment }),
        Mail::Cut { from, log } => EngineMail::Control(ControlMessage::Cut { from, log }),
        Mail::Place { from, log } => EngineMail::Control(ControlMessage::Place { from, log }),
        Mail::HighWatermarks(marks) => EngineMail::Control(ControlMessage::HighWatermarks(marks)),
    }
    fn released_mail(EngineMail) {
        EngineMail::Ask { from, ask } => Mail::Ask { from, ask: released_ask(ask) },
        EngineMail::Answer { desk, ticket, answer } => Mail::Answer { desk, ticket, answer: released_answer(answer) },
        EngineMail::Migrate(private) => Mail::Migrate(private),
        EngineMail::ShardMove(private) => Mail::Migrate(private),
        EngineMail::Tiers(private) => Mail::Migrate(private),
        EngineMail::Trace(milestones) => Mail::Migrate(Box::new(milestones)),
        EngineMail::Journal => Mail::Migrate(Box::new(JournalNotice)),
        EngineMail::Watch { from, isolation, seen, bytes } =>
            Mail::Watch { from, isolation, seen: seen.into_iter().map(pack).collect(), bytes },
    }
}

conversions! {
    shared [
        WriteMarkers(a), Read { parts, isolation, replicas },
        Replicate { follower, parts }, ReadSession(a), Offsets { parts, isolation }, DeleteRecords(a, b), MoveReplicas(a),
        Group { partition, call }, Transaction { partition, call }, ListTransactions(a), Charge(a),
        ChargeReplicas { way, bytes, bound }, Inspect(a), Admin(a), MetadataLog(a), ObserveMetadataLog(a, b),
        MetadataSnapshot(a, b), ChangeInSyncSet { id, change }, NoteDirectory { id, directory },
    ]
    fn engine_ask(Ask) {
        Ask::Produce(ask) => EngineAsk::Produce(ask.into_engine()),
        Ask::TransactionalProduce(id, ask) => EngineAsk::TransactionalProduce(id, Box::new(ask.into_engine())),
        Ask::Forward { frame, client } => {
            let requester = Box::new(Requester::new(Principal::anonymous(), client));
            EngineAsk::Admin(AdminAsk::Forward { frame, requester })
        }
        Ask::Install(change) => EngineAsk::Install(owners::attach(&change)),
        Ask::ForgetStrays(change) => EngineAsk::ForgetStrays(owners::attach(&change)),
        Ask::Quorum(ask) => ask.0,
    }
    fn released_ask(EngineAsk) {
        EngineAsk::Produce(ask) => Ask::Produce(ProduceAsk::from_engine(ask)),
        EngineAsk::TransactionalProduce(id, ask) => Ask::TransactionalProduce(id, Box::new(ProduceAsk::from_engine(*ask))),
        EngineAsk::Install(change) => Ask::Install(owners::detach(&change)),
        EngineAsk::ForgetStrays(change) => Ask::ForgetStrays(owners::detach(&change)),
        ask => Ask::Quorum(Box::new(QuorumAsk(ask))),
    }
}

conversions! {
    shared [
        Produce(a), MarkersWritten(a), Offsets(a), RecordsDeleted(a), ReplicasMove(a), Group(a), Transaction(a),
        Charged { held_ms }, Inspected(a), Admin(a), MetadataLog(a), MetadataSnapshot(a), Forwarded(a),
        InSyncSet { id, partition_epoch, answer }, StraysForgotten, Installed,
    ]
    fn engine_answer(Answer) {
        Answer::Read(parts) => EngineAnswer::Read(parts.into_iter().map(|(at, it)| (at, it.into_engine())).collect()),
        Answer::Quorum(answer) => answer.0.0,
    }
    fn released_answer(EngineAnswer) {
        EngineAnswer::Read(parts) => Answer::Read(parts.into_iter().map(|(at, it)| (at, ReadResult::from_engine(it))).collect()),
        answer => Answer::Quorum(Box::new(QuorumAnswer(AssertUnwindSafe(answer)))),
    }
}

thread_local! {
    /// Keeps its capacity, so that a call allocates nothing.
    static SPARE: Cell<mail::Outbox> = Cell::default();
}

/// Gives `act` an outbox of the engine, whose content is then appended to `out`.
pub(super) fn with_outbox<T>(out: &mut Outbox, act: impl FnOnce(&mut mail::Outbox) -> T) -> T {
    with_spare(&mut out.operations, |engine| {
        let result = act(engine);
        out.mail.extend(
            engine
                .mail
                .drain(..)
                .map(|(to, mail)| (to, released_mail(mail))),
        );
        result
    })
}

/// The same for operations alone.
pub(super) fn with_operations<T>(
    out: &mut Submissions,
    act: impl FnOnce(&mut Operations) -> T,
) -> T {
    with_spare(out, |engine| act(&mut engine.operations))
}

fn with_spare<T>(out: &mut Submissions, act: impl FnOnce(&mut mail::Outbox) -> T) -> T {
    let mut engine = SPARE.take();
    let result = act(&mut engine);
    out.extend(
        engine
            .operations
            .drain(..)
            .map(|(token, operation)| (token, released_operation(operation))),
    );
    SPARE.set(engine);
    result
}

/// What [`Mail::Watch`] names as seen if the fetch is valid in one leader epoch only. The value differs between epochs
/// unless the log has moved by 2^40 offsets since the read. [`LeaderEpoch::UNKNOWN`] leaves `seen` as it is.
pub fn in_epoch(seen: Offset, epoch: LeaderEpoch) -> Offset {
    Offset(seen.0.wrapping_add((i64::from(epoch.0) + 1) << 40))
}

/// A released watch has one offset for each partition. Neither offset decreases on a leader, so their sum changes
/// whenever one of them does.
pub(super) fn pack(seen: Seen) -> (PartitionId, Offset) {
    let progress = seen
        .readable_to
        .0
        .wrapping_add(seen.high_watermark.map_or(0, |offset| offset.0));
    (seen.partition, in_epoch(Offset(progress), seen.epoch))
}

/// The packed value cannot be taken apart, so the partition's owner compares it with the present state.
fn unpack(packed: (PartitionId, Offset), isolation: Isolation, shard: &mut Shard) -> Seen {
    let outdated = Seen {
        partition: packed.0,
        readable_to: Offset::UNKNOWN,
        high_watermark: None,
        epoch: LeaderEpoch::UNKNOWN,
    };
    let Some(now) = shard.seen(packed.0, isolation) else {
        return outdated;
    };
    let in_any_epoch = Seen {
        epoch: LeaderEpoch::UNKNOWN,
        ..now
    };
    [now, in_any_epoch]
        .into_iter()
        .find(|seen| pack(*seen) == packed)
        .unwrap_or(outdated)
}
