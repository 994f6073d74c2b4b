//! Passes each message and completion to the part of the shard that handles it.

use super::Shard;
use crate::controller_host::active_slot::Call;
use crate::controller_host::single::Controller;
use crate::io::{Completion, Outcome, StagedFiles, Token};
use crate::job::JobOutput;
use crate::mail::{
    Answer, Ask, CheckpointMail, Inspected, LeaderOutcome, Mail, Outbox, ProduceAsk,
    QuarantineEvent,
};
use crate::metrics::Milestones;
use crate::shard::coordinators::{list_page, list_transactions};
use crate::shard::data::{
    JOURNAL_SLOT, Journaled, LeaderRequest, PartitionSlot, RemoteQueues, Requester, Verified,
};
use crate::shard::replication::{Symptom, follower_appended, follower_failed};
use crate::shard::upkeep::recovery_point_moved;
use crate::types::{Now, Offset, ReturnTo};
use crate::{limits, store};
use std::sync::Arc;

impl Shard {
    /// Handles a request from any shard.
    pub(crate) fn handle_ask(&mut self, now: Now, from: ReturnTo, ask: Ask, out: &mut Outbox) {
        match ask {
            Ask::Produce(ask) => self.partitions.produce(now, from, ask, out),
            Ask::TransactionalProduce(id, ask) => self
                .partitions
                .produce_transactional(now, from, &id, *ask, out),
            Ask::WriteMarkers(parts) => self.partitions.write_markers(now, from, &parts, out),
            Ask::Read {
                parts,
                isolation,
                replicas,
            } => self
                .readers
                .read(&mut self.partitions, from, parts, isolation, &replicas, out),
            Ask::Replicate { follower, parts } => {
                self.readers
                    .read_replica(&mut self.partitions, now, from, follower, parts, out);
            }
            Ask::ReadCompared { parts, terms } => {
                self.readers
                    .read_compared(&mut self.partitions, from, &parts, &terms, out);
            }
            Ask::ReadSession(read) => {
                self.readers
                    .read_session(&mut self.partitions, now, from, read, out)
            }
            Ask::Offsets { parts, isolation } => {
                self.readers
                    .offsets(&mut self.partitions, from, parts, isolation, out)
            }
            Ask::OffsetsWithin(parts, isolation, timeout_ms) => {
                let deadline_us = now.monotonic_us + u64::from(timeout_ms) * 1000;
                let terms = (isolation, Some(deadline_us));
                self.readers
                    .offsets_until(&mut self.partitions, from, parts, terms, out)
            }
            Ask::DeleteRecords(parts, timeout_ms) => {
                self.upkeep.deletions.delete_records(
                    &mut self.partitions,
                    now,
                    from,
                    parts,
                    timeout_ms,
                    out,
                );
            }
            Ask::PreferDirs(dirs) => {
                dirs.iter()
                    .for_each(|dir| self.upkeep.preferred_dirs.insert(dir));
                out.answer(from, Answer::ReplicasMove(Vec::new()));
            }
            Ask::MoveReplicas(parts) => self.upkeep.moves.move_replicas(
                &mut self.partitions,
                &mut self.upkeep.cleaner,
                now,
                from,
                &parts,
                out,
            ),
            Ask::Transaction { partition, call } => {
                self.coordinators.transaction_call(
                    &mut self.partitions,
                    now,
                    from,
                    partition,
                    *call,
                    out,
                );
            }
            Ask::ShareState { partition, calls } => self.coordinators.share_state_calls(
                &mut self.partitions,
                now,
                from,
                partition,
                calls,
                out,
            ),
            Ask::CallLeaders { calls, timeout_ms } => {
                let (leaders, env) = self.partitions.leader_channel_with_env();
                leaders.call(env, now, calls, timeout_ms, move |_, _, outcomes, out| {
                    out.answer(from, Answer::LeadersCalled(outcomes))
                });
            }
            Ask::ListTransactions(filter) => {
                out.answer(from, list_transactions(&self.partitions, &filter))
            }
            Ask::ListPage { partition, page } => {
                out.answer(from, list_page(&mut self.partitions, partition, &page))
            }
            Ask::Group { partition, call } => {
                self.coordinators.group_call(
                    &mut self.partitions,
                    now,
                    from,
                    partition,
                    *call,
                    out,
                );
            }
            Ask::GroupRequest { partition, request } => {
                self.coordinators.group_request(
                    &mut self.partitions,
                    now,
                    from,
                    partition,
                    request,
                    out,
                );
            }
            Ask::Share(ask) => self.with_shares(now, out, |shares, context| {
                shares.handle_ask(context, from, ask)
            }),
            Ask::Charge(debits) => {
                let held_ms = self.quotas.charge(now, debits);
                out.answer(from, Answer::Charged { held_ms });
            }
            Ask::ChargeReplicas { way, bytes, bound } => {
                let held_ms = self.quotas.charge_replicas(now, way, bytes, bound);
                out.answer(from, Answer::Charged { held_ms });
            }
            Ask::Inspect(ask) => self.inspect(now, from, ask, out),
            Ask::MetadataLog(ask) => self.control.controller().read_metadata_log(
                self.partitions.env_mut(),
                now,
                from,
                ask,
                None,
                out,
            ),
            Ask::ObserveMetadataLog(ask, reader) => self.control.controller().read_metadata_log(
                self.partitions.env_mut(),
                now,
                from,
                ask,
                Some(*reader),
                out,
            ),
            Ask::MetadataSnapshot(id, position) => {
                let env = self.partitions.env_mut();
                (self.control.controller()).read_metadata_snapshot(env, from, id, position, out);
            }
            Ask::ChangeInSyncSet { .. } | Ask::NoteDirectory { .. } => {
                unreachable!("the worker routes requests for the controller to the cluster")
            }
            Ask::Admin(ask) => self.control.with_controller(
                self.partitions.env_mut(),
                out,
                |controller, env, out| controller.admin(env, now, from, ask, out),
            ),
            // The worker routes it to the cluster; a shard that runs without one has no controller to tell.
            Ask::ReportLog(_) | Ask::ReportStalledInstall(_) => {}
            Ask::Kerberos(step) => self
                .partitions
                .env_mut()
                .submit_kerberos_step(from, step, out),
            Ask::Compute(computation) => {
                let env = self.partitions.env_mut();
                env.submit_computation(computation, out, move |result, out| {
                    out.answer(from, Answer::Computed(result));
                });
            }
            Ask::ReplicaOffsets(parts) => self.report_replica_offsets(now, from, parts, out),
            Ask::LogSizes(range) => {
                let sizes = Inspected::Sizes(self.sizes(*range));
                out.answer(from, Answer::Inspected(sizes));
            }
            Ask::Diagnose(_) => unreachable!("the worker answers it"),
            Ask::Acks(mail) => self.partitions.on_acks_mail(now, mail, out),
            Ask::NoteFullDisk { log_dir, shortage } => {
                self.upkeep.retention.on_disk_full(now, log_dir, shortage)
            }
            Ask::CountNodeConnection {
                listener,
                address,
                change,
            } => {
                let (source, config) = ((listener, address), &self.partitions.env().config);
                (self.control.acceptor).count_node_connection(now, source, change, config);
            }
            Ask::NoteNodeAddress(address) => self.control.acceptor.note_node_address(now, address),
            Ask::Ping => out.answer(from, Answer::Ping),
            Ask::NoteClusterTime(None) => self.partitions.env_mut().clock.await_cluster_time(now),
            Ask::NoteClusterTime(Some(time)) => {
                self.partitions.env_mut().clock.on_cluster_time(now, time)
            }
            Ask::BrokerStatus(status) => {
                let call = Call::Status(from, now, status);
                (self.control).call_controller(self.partitions.env(), now, call, out);
            }
            Ask::Balancer(_) | Ask::Relay(_) | Ask::SchemaRegistry(_) | Ask::Mirrors(_) => {
                unreachable!("the worker routes it")
            }
            Ask::Quorum(ask) => {
                if let Some(host) = &mut self.control.voter {
                    host.handle_ask(self.partitions.env_mut(), now, from, *ask, out);
                }
            }
            Ask::ForgetStrays(change) => self.quarantine_strays(now, from, change, out),
            Ask::Install(change) => self.install(now, from, change, out),
        }
    }

    /// Takes one message.
    pub(crate) fn on_mail(&mut self, now: Now, mail: Mail, out: &mut Outbox) {
        match mail {
            Mail::Ask { from, ask } => self.handle_ask(now, from, ask, out),
            Mail::Watch {
                from,
                isolation,
                seen,
                bytes,
            } => self.partitions.watch(from, isolation, seen, bytes, out),
            Mail::Control(message) => {
                self.control
                    .handle_message(self.partitions.env(), now, message, out)
            }
            Mail::Tiers(mail) => {
                if let Some(ticket) = self.tiers.on_mail(&mut self.partitions, now, *mail) {
                    let then = self.partitions.env_mut().take_continuation(ticket);
                    then(self, now, JobOutput::new(()), out);
                }
            }
            Mail::Unwatch { from } => self.partitions.unwatch(from),
            Mail::Trace(milestones) => self.trace(now, milestones),
            Mail::Journal => {
                self.partitions.journals.wake();
                self.end_commits(now, out);
            }
            Mail::Answer {
                answer: Answer::ShareStateChange(change),
                ..
            } => self
                .coordinators
                .send_state_change(&mut self.partitions, now, *change, out),
            Mail::Answer {
                desk: crate::types::Desk::Leaders,
                ticket,
                answer,
            } => {
                let results = self
                    .partitions
                    .leader_channel_mut()
                    .local_results(ticket, answer);
                self.on_leader_results(now, results, out);
            }
            Mail::LogDirFailed { log_dir, why } => self.log_dir_failed(log_dir, &why, out),
            Mail::Stop(step) => self.stop_step(now, step, out),
            Mail::Checkpoint(mail) => self.handle_checkpoint_mail(now, *mail, out),
            Mail::Unreadable { file, why } => self.partitions.segment_unreadable(&file, &why, out),
            Mail::CutNoted { partition } => {
                let step = self.replicator().cut_noted(now, partition, out);
                self.finish_truncation(now, step, out);
            }
            Mail::PlaceNoted {
                partition,
                is_written,
            } => self
                .upkeep
                .moves
                .place_noted(&mut self.partitions, partition, is_written, out),
            // The worker routes it to the cluster; a shard that runs without one has nobody to notify.
            Mail::Missing { .. } => {}
            mail => unreachable!("{mail:?} is the worker's"),
        }
    }

    #[inline]
    pub(crate) fn begin_round(&mut self, now: Now) {
        self.readers.round_ms = now.wall.0;
    }

    /// A round of events has been dealt with: what they brought together is begun together.
    pub(crate) fn finish_round(&mut self, now: Now, out: &mut Outbox) {
        if self.coordinators.has_ready_loads(&self.readers) {
            self.coordinators.go_on_loading_groups(
                &mut self.partitions,
                &mut self.readers,
                now,
                out,
            );
        }
        self.coordinators
            .tell_groups_of_topics(&mut self.partitions, now, out);
        self.partitions.drive(now, out);
    }

    /// Whether `Shard::start_appends` would find something to do.
    pub fn wants_drive(&self) -> bool {
        self.partitions.wants_drive()
    }

    /// Whether the gathered record sets should be appended now: gathering saves calls while a call
    /// costs more than its bytes, and beyond that only takes buffers out of the cache.
    pub fn is_worth_a_write(&self) -> bool {
        self.partitions.gathered_bytes() >= limits::GATHERED_BYTES_MAX
    }

    /// Begins the appends that have gathered.
    pub(crate) fn start_appends(&mut self, now: Now, out: &mut Outbox) {
        self.partitions.drive(now, out)
    }

    /// Takes the end of one of its operations.
    pub(crate) fn on_completion(
        &mut self,
        now: Now,
        Completion { token, outcome }: Completion<JobOutput>,
        out: &mut Outbox,
    ) {
        match (token, outcome) {
            (
                Token::Partition {
                    slot: Controller::TOKEN_SLOT,
                    operation,
                },
                outcome,
            ) => {
                self.control.with_controller(
                    self.partitions.env_mut(),
                    out,
                    |controller, env, out| {
                        controller.handle_metadata_store(env, now, operation, outcome, out)
                    },
                );
            }
            (
                Token::Partition {
                    slot: JOURNAL_SLOT,
                    operation,
                },
                outcome,
            ) => {
                self.on_journal_appended(now, operation as usize, outcome, out);
            }
            (Token::Partition { slot, operation }, outcome) => {
                let slot = PartitionSlot(slot);
                match self
                    .partitions
                    .on_completion(now, slot, operation, outcome, out)
                {
                    Some(event) => self.handle_store_event(now, slot, event, out),
                    None => self.settle(now, slot, out),
                }
            }
            (Token::Ticket(ticket), Outcome::Done(output)) => {
                self.partitions.env_mut().take_continuation(ticket)(self, now, output, out);
                self.lifecycle.report_closed(&mut self.partitions, out);
            }
            (token, _) => unreachable!("{token:?} is not a shard's"),
        }
    }

    /// Turns staging on, if it is configured. The caller then has to run every job on the overlay of the returned files.
    pub(crate) fn enable_staging(&mut self) -> Option<Arc<StagedFiles>> {
        let (staging, context) = &mut self.partitions.staging_with_context();
        staging.enable(context)
    }

    #[cfg(feature = "mutations")]
    pub(crate) fn staged_appends(&self) -> u64 {
        self.partitions.staging.counters().appends
    }

    /// Completes the appends of all partitions in a write of a staging journal.
    #[inline(never)]
    fn on_journal_appended(
        &mut self,
        now: Now,
        log_dir: usize,
        outcome: Outcome<JobOutput>,
        out: &mut Outbox,
    ) {
        let (staging, context) = &mut self.partitions.staging_with_context();
        if let Some(journaled) = staging.on_appended(context, now, log_dir, outcome, out) {
            self.complete_staged(now, journaled, out);
        }
    }

    /// Includes [`Shard::settle`], which has nothing to do for most partitions.
    #[inline(always)]
    fn on_appended(&mut self, now: Now, slot: PartitionSlot, out: &mut Outbox) {
        self.partitions.commit_inline(now, slot, out);
        let partition = self.partitions.slot(slot);
        let is_steady = partition.state.is_serving() && !partition.state.has_pending_role();
        if !partition.leadership.leads() {
            follower_appended(&mut self.partitions, slot);
        }
        if !is_steady || self.partitions.env().is_stopping() {
            self.settle(now, slot, out);
        }
    }

    /// An operation of a partition has completed: a new role, a truncation, a move or a stop may be waiting for it.
    #[inline]
    pub(super) fn settle(&mut self, now: Now, slot: PartitionSlot, out: &mut Outbox) {
        // Checked here, so that most completions build no replicator.
        if self.partitions.slot(slot).state.has_pending_role() {
            self.replicator().take_turn_if_due(now, slot, out);
        }
        self.slot_is_quiet(slot, out);
    }

    fn handle_checkpoint_mail(&mut self, now: Now, mail: CheckpointMail, out: &mut Outbox) {
        match mail {
            CheckpointMail::PrepareTruncation { from, log } => {
                self.control.checkpoints.prepare_truncation(from, &log, out);
            }
            CheckpointMail::DepartedForgotten { install } => self.one_less(install, out),
            CheckpointMail::LogStartWritten {
                partition,
                log_start,
            } => {
                if let Some((_, partition)) = self.partitions.find(partition) {
                    partition.store.log_start_checkpointed(log_start);
                }
            }
            CheckpointMail::MakeRoom { log_dir } => {
                self.upkeep
                    .retention
                    .free_deleted_segments(&self.partitions, now, log_dir)
            }
            CheckpointMail::Lowered { slot, is_written } => {
                self.checkpoints_corrected(PartitionSlot(slot), is_written, out);
            }
        }
    }

    /// The requests for other brokers. Each one that is taken out must come back to [`Shard::on_leader_results`].
    pub(crate) fn remote_leader_requests(&mut self) -> &mut RemoteQueues {
        self.partitions.leader_channel_mut().remote_mut()
    }

    /// Retries each request or reports its result.
    pub(crate) fn on_leader_results(
        &mut self,
        now: Now,
        results: Vec<(LeaderRequest, LeaderOutcome)>,
        out: &mut Outbox,
    ) {
        let partitions = &mut self.partitions;
        for (request, outcome) in results {
            let (leaders, env) = partitions.leader_channel_with_env();
            let Some(Verified {
                ticket,
                requester,
                key,
                error,
            }) = leaders.on_result(env, now, request, outcome, out)
            else {
                continue;
            };
            match requester {
                Requester::Produce => partitions.on_batch_verified(now, ticket, key, error, out),
                Requester::TxnOffsetCommit => self
                    .coordinators
                    .transaction_verified(partitions, now, ticket, error, out),
            }
        }
        while let Some((ticket, result)) = partitions.leader_channel_mut().pop_finished() {
            self.coordinators
                .markers_written(partitions, now, ticket, result, out);
        }
        // Callers that these add wait for the next round.
        for caller in partitions.leader_channel_mut().take_finished_callers() {
            if !self.partitions.env().is_stopping() {
                caller.resume(self, now, out);
            }
        }
    }

    fn handle_store_event(
        &mut self,
        now: Now,
        slot: PartitionSlot,
        event: store::Event,
        out: &mut Outbox,
    ) {
        match event {
            store::Event::Appended { .. } => return self.on_appended(now, slot, out),
            store::Event::AppendsFailed { why } => {
                self.upkeep.retention.make_room(now);
                if store::full_disk::names_full_disk(&why) {
                    let (partition, env) = self.partitions.slot_with_env(slot);
                    (self.upkeep.retention.full_disks).on_failed_append(partition, env, now, out);
                }
                self.readers.drop_remote_chunks();
                QuarantineEvent::WriteFailed.send(out);
                self.appends_failed(slot, &why, out);
                follower_failed(&mut self.partitions, slot);
                self.replication.health.on_symptom(
                    &mut self.partitions,
                    now,
                    slot,
                    Symptom::Full,
                    out,
                );
                self.replication
                    .handovers
                    .cannot_append(&mut self.partitions, now, slot);
            }
            store::Event::Offline { why, disk } => self.partition_failed(slot, &why, disk, out),
            store::Event::Segment { base, failed } => {
                self.readers
                    .segment_opened(&mut self.partitions, slot, base, failed, out);
            }
            store::Event::Headers { operation, bytes } => {
                self.readers
                    .headers_read(&mut self.partitions, slot, operation, bytes, out);
            }
            store::Event::SegmentsDeleted { segments } => {
                self.upkeep.retention.segments_deleted(
                    &mut self.partitions,
                    now,
                    slot,
                    segments,
                    out,
                );
            }
            store::Event::CompactionStepped { bytes } => {
                self.upkeep
                    .cleaner
                    .compaction_stepped(&mut self.partitions, slot, bytes, out);
            }
            store::Event::CompactionEnded { cleaned } => {
                let partition = self.partitions.slot(slot);
                if let Some(segment) = partition.store.cleaning().uncleanable_segment() {
                    self.integrity.scrubber.scrub_soon(partition.id, segment);
                }
                self.upkeep
                    .cleaner
                    .compaction_ended(&mut self.partitions, now, slot, cleaned, out);
            }
            store::Event::Erased => self.upkeep.cleaner.forget_store(&mut self.partitions, slot),
            store::Event::Durable { to } => return self.on_durable(now, slot, to, out),
        }
        self.settle(now, slot, out);
    }

    /// [`Shard::handle_ask`] for a produce.
    #[inline(always)]
    pub(crate) fn produce(&mut self, now: Now, from: ReturnTo, ask: ProduceAsk, out: &mut Outbox) {
        self.partitions.produce(now, from, ask, out);
    }

    /// Has the shard note its progress with a traced request, whose ask follows.
    pub(crate) fn trace(&mut self, now: Now, milestones: Arc<Milestones>) {
        let id = self.id();
        self.partitions.traces.insert(now, id, milestones);
    }

    /// Whether [`Shard::complete_unjournaled`] has to follow the start of appends.
    #[inline]
    pub(crate) fn has_unjournaled(&self) -> bool {
        self.partitions.staging.has_unjournaled()
    }

    /// Completes the staged appends that wait for no write.
    pub(crate) fn complete_unjournaled(&mut self, now: Now, out: &mut Outbox) {
        while let Some(journaled) = self.partitions.staging.pop_unjournaled(now) {
            self.complete_staged(now, journaled, out);
        }
    }

    #[inline(never)]
    fn complete_staged(&mut self, now: Now, journaled: Journaled, out: &mut Outbox) {
        for &slot in journaled.slots() {
            if self.partitions.on_journaled(now, &journaled, slot, out) {
                self.on_appended(now, slot, out);
            } else {
                self.settle(now, slot, out);
            }
        }
        let (staging, context) = &mut self.partitions.staging_with_context();
        staging.end_write(context, now, journaled, out);
    }

    /// Completes the flushes of the commits that have ended.
    pub(super) fn end_commits(&mut self, now: Now, out: &mut Outbox) {
        while let Some(mut commit) = self.partitions.journals.pop_ended() {
            while let Some((slot, event)) = commit.end_flush(&mut self.partitions, now, out) {
                match event {
                    Some(store::Event::Durable { to }) => self.on_durable(now, slot, to, out),
                    Some(event) => self.handle_store_event(now, slot, event, out),
                    None => self.settle(now, slot, out),
                }
            }
        }
    }

    /// Includes [`Shard::settle`], like [`Shard::on_appended`].
    #[inline]
    fn on_durable(&mut self, now: Now, slot: PartitionSlot, to: Offset, out: &mut Outbox) {
        recovery_point_moved(&mut self.partitions, now, slot, to, out);
        let partition = self.partitions.slot(slot);
        if partition.is_tiered() {
            self.tiers.copier.on_durable(partition, now);
        }
        self.partitions.commit(now, slot, out);
        let partition = self.partitions.slot(slot);
        let is_steady = partition.state.is_serving() && !partition.state.has_pending_role();
        if partition.state.is_serving() && !partition.leadership.leads() {
            follower_appended(&mut self.partitions, slot);
        }
        if !is_steady || self.partitions.env().is_stopping() {
            self.settle(now, slot, out);
        }
    }
}
