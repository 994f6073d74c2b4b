//! Delivers each completion and message to the part of the shard that handles it.

use super::{ConnectionId, Worker};
use crate::api::pending;
use crate::cluster::Proposal;
use crate::controller::admin::AdminAsk;
use crate::io::{Completion, Outcome, Token};
use crate::job::JobOutput;
use crate::mail::{
    Answer, Ask, BalancerAsk, InspectAsk, Inspected, Mail, Outbox, PartitionRange, QuorumAsk,
    StopStep,
};
use crate::server::requests::RequestId;
use crate::shard::Accepted;
use crate::types::{Desk, Now, ReturnTo, ShardId};
use crate::wire::ApiKey;

impl Worker {
    /// Keeps messages for other shards out of the outbox, until `Worker::take_batches` takes them.
    pub fn batch_mail(&mut self) {
        self.post.is_batching = true;
    }

    /// Takes the messages out of the outbox, if they are to leave in batches.
    pub(crate) fn keep_batched(&mut self, out: &mut Outbox) {
        if self.post.is_batching {
            self.keep_routed(out);
        }
    }

    /// Whether [`Worker::take_batches`] would find any.
    #[inline(always)]
    pub(crate) fn has_batches(&self, out: &Outbox) -> bool {
        self.post.has_batches() || !out.mail.is_empty()
    }

    /// Passes the messages that have gathered to `send`, one batch per target.
    #[inline]
    pub(crate) fn take_batches(&mut self, out: &mut Outbox, send: impl FnMut(ShardId, Vec<Mail>)) {
        self.keep_routed(out);
        self.post.flush(&mut self.metrics.shard_traffic, send);
    }

    /// Counts traffic that left without [`Worker::take_batches`].
    pub(crate) fn count_traffic(&mut self, messages: usize, batches: u64) {
        self.metrics.shard_traffic.messages += messages as u64;
        self.metrics.shard_traffic.batches += batches;
    }

    /// Handles a batch that another shard has flushed.
    pub(crate) fn on_batch(
        &mut self,
        now: Now,
        from: ShardId,
        mut batch: Vec<Mail>,
        out: &mut Outbox,
    ) {
        for mail in batch.drain(..) {
            self.keep_routed(out);
            // Under load nearly all messages are of these two kinds, which `handle_mail` would move twice more.
            match mail {
                Mail::Ask {
                    from,
                    ask: Ask::Produce(ask),
                } => {
                    #[cfg(feature = "mutations")]
                    let Ask::Produce(ask) = self.assert_routed(from, Ask::Produce(ask)) else {
                        unreachable!("the ask comes back unchanged");
                    };
                    self.shard.produce(now, from, ask, out);
                }
                Mail::Answer {
                    desk: Desk::Requests,
                    ticket,
                    answer: Answer::Produce(parts),
                } => {
                    self.post.give_credit_back(from);
                    self.on_produce_results(now, RequestId(ticket), parts, out);
                }
                mail => self.handle_mail(now, from, mail, out),
            }
            self.settle(now, out);
        }
        self.post.recycle(from, batch);
    }

    /// Handles one message.
    #[inline(always)]
    pub(crate) fn on_mail(&mut self, now: Now, from: ShardId, mail: Mail, out: &mut Outbox) {
        self.keep_routed(out);
        self.handle_mail(now, from, mail, out);
        self.settle(now, out);
    }

    pub(super) fn handle_completion(
        &mut self,
        now: Now,
        completion: Completion<JobOutput>,
        out: &mut Outbox,
    ) {
        match completion.token {
            Token::Listener(index) => match completion.outcome {
                Outcome::Accepted(result) => {
                    let refusal = match self.shard.accepted(now, index as usize, result, out) {
                        Accepted::Done => None,
                        Accepted::Candidate(candidate) => {
                            let peer = candidate.peer;
                            let why = self.welcome_candidate(now, candidate, out).err();
                            why.map(|why| (peer, why))
                        }
                        Accepted::Refused(peer, why) => Some((peer, why)),
                    };
                    if let Some((peer, why)) = refusal
                        && self.complaints.may_say(now)
                    {
                        warn!(%peer, "connection refused: {why}");
                    }
                }
                // The listener was shut down for the clean stop.
                Outcome::ShutDown => {}
                outcome => unreachable!("a listener does not end with {outcome:?}"),
            },
            Token::Connection(id) if matches!(completion.outcome, Outcome::Done(_)) => {
                self.handshake_stepped(now, ConnectionId(id), completion.outcome, out);
            }
            Token::Connection(id) => {
                self.with_connection(now, ConnectionId(id), out, |connection, context| {
                    connection.handle(completion.outcome, context);
                });
            }
            Token::Caller(token) => {
                self.with_cluster(now, out, |cluster, shard, context| {
                    cluster.on_completion(token, completion.outcome, shard, context);
                });
                self.history
                    .laps
                    .end(now, "a response of another node", || None);
            }
            Token::Partition { .. } | Token::Ticket(_)
                if let Outcome::Done(output) = &completion.outcome =>
            {
                let name = output.job_name();
                self.history.count_job(output);
                self.shard.on_completion(now, completion, out);
                self.history.laps.end(now, name, || None);
            }
            Token::Partition { .. } | Token::Ticket(_) => {
                self.shard.on_completion(now, completion, out);
            }
        }
    }

    pub(super) fn handle_mail(&mut self, now: Now, from: ShardId, mail: Mail, out: &mut Outbox) {
        if let Mail::Answer {
            answer: Answer::Produce(_),
            ..
        } = &mail
            && from != self.shard.id()
        {
            self.post.give_credit_back(from);
        }
        match mail {
            Mail::Connection {
                socket,
                peer,
                listener,
            } => {
                self.welcome(now, socket, peer, listener, out);
            }
            Mail::Migrate(connection) => self.immigrate(now, from, connection, out),

            Mail::ShardMove(mail) => self.handle_shard_move_mail(now, *mail, out),
            Mail::LeftListener { listener, address } => {
                self.shard.acceptor_mut().left(now, from, listener, address)
            }
            Mail::Stop(StopStep::Drain) => {
                self.shard.begin_shutdown(out);
                self.drain(now, out);
            }
            Mail::Answer {
                desk: Desk::Requests,
                ticket,
                answer: Answer::Produce(parts),
            } if self.shards > 1 => self.on_produce_results(now, RequestId(ticket), parts, out),
            Mail::Answer {
                desk: Desk::Requests,
                ticket,
                answer,
            } => self.resume_request(now, RequestId(ticket), pending::Event::Answer(answer), out),
            Mail::Answer {
                desk: Desk::Console,
                ticket,
                answer,
            } => self.answer_console(ticket, answer, out),
            Mail::Answer {
                desk: Desk::Cluster,
                answer,
                ..
            } => {
                let is_install = matches!(answer, Answer::Installed);
                self.with_cluster(now, out, |cluster, shard, context| {
                    cluster.on_answer(answer, shard, context);
                });
                if is_install {
                    self.review_placement(now, out);
                }
            }
            Mail::Ask { from, ask } => self.handle_ask(now, from, ask, out),
            Mail::Missing {
                partition,
                is_missing,
            } => self.with_cluster(now, out, |cluster, shard, context| {
                cluster.set_offline(partition, is_missing, shard, context);
            }),

            Mail::Moved { ticket } => self.requests.wake(RequestId(ticket)),
            mail @ (Mail::Watch { .. } | Mail::Unwatch { .. } | Mail::Trace(_) | Mail::Journal) => {
                self.shard.on_mail(now, mail, out)
            }
            mail => {
                self.shard.on_mail(now, mail, out);
                self.history
                    .laps
                    .end(now, "a message between shards", || None);
            }
        }
    }

    /// Requests that need the link to the controller go to the cluster, all others to the shard.
    #[inline(always)]
    pub(super) fn handle_ask(&mut self, now: Now, from: ReturnTo, ask: Ask, out: &mut Outbox) {
        #[cfg(feature = "mutations")]
        let ask = self.assert_routed(from, ask);
        let is_for_cluster = match &ask {
            Ask::ChangeInSyncSet { .. }
            | Ask::NoteDirectory { .. }
            | Ask::ReportLog(_)
            | Ask::ReportStalledInstall(_)
            | Ask::Balancer(_)
            | Ask::Relay(_)
            | Ask::SchemaRegistry(_)
            | Ask::Mirrors(_)
            | Ask::Diagnose(_)
            | Ask::Inspect(InspectAsk::CommittedMetadata | InspectAsk::Diagnostics(..))
            | Ask::Admin(AdminAsk::ProducerId | AdminAsk::Forward { .. }) => true,
            Ask::Quorum(ask) => matches!(**ask, QuorumAsk::Pulse(_)),
            Ask::Acks(mail) => mail.is_for_announcer(),
            Ask::Admin(_) => !self.shard.has_controller(),
            _ => false,
        };
        if is_for_cluster {
            self.ask_cluster(now, from, ask, out);
        } else {
            self.shard.handle_ask(now, from, ask, out);
        }
    }

    #[cold]
    #[inline(never)]
    fn ask_cluster(&mut self, now: Now, from: ReturnTo, ask: Ask, out: &mut Outbox) {
        // It needs the connections, and shares this cold path to keep the check out of `handle_ask`.
        let diagnosis = match &ask {
            Ask::Diagnose(ask) => Some((ask.0, &ask.1, ask.2)),
            Ask::Inspect(InspectAsk::Diagnostics(sections, group)) => {
                Some((*sections, group, PartitionRange::all()))
            }
            _ => None,
        };
        if let Some((sections, group, range)) = diagnosis {
            let part = self.diagnose(now, sections, group.as_deref(), range);
            return out.answer(from, Answer::Inspected(Inspected::Diagnostics(part)));
        }
        if let Ask::SchemaRegistry(call) = ask {
            return self.call_registry(from, *call, out);
        }
        if let Ask::Mirrors(request) = ask {
            return self.call_mirrors(from, *request, out);
        }
        if let Ask::Balancer(ask) = &ask {
            match **ask {
                BalancerAsk::Describe { dry_run } => {
                    return self.shard.describe_balancer(now, from, dry_run, out);
                }
                BalancerAsk::Measure { lists_replicas } => {
                    let produce_us = self.metrics.durations_us(ApiKey::PRODUCE.0);
                    let load = self.shard.measure_load(produce_us, lists_replicas);
                    return BalancerAsk::Measured(load).send(ShardId(0), out);
                }
                BalancerAsk::MeasureDisks => return self.shard.measure_disks(now, out),
                BalancerAsk::Measured(_) | BalancerAsk::DisksMeasured(_) => {}
            }
        }
        self.with_cluster(now, out, |cluster, shard, context| match ask {
            Ask::ChangeInSyncSet { id, change } => {
                cluster.on_proposal(Proposal { from, id, change }, shard, context)
            }
            Ask::NoteDirectory { id, directory } => {
                cluster.on_directory(id, directory, shard, context)
            }
            Ask::Relay(mail) => cluster.on_relay_mail(from.shard, *mail, shard, context),
            Ask::ReportLog(log) => cluster.on_replica_log(*log, shard, context),
            Ask::ReportStalledInstall(stall) => cluster.on_stalled_install(&stall, shard, context),
            Ask::Quorum(ask) if let QuorumAsk::Pulse(pulse) = *ask => {
                cluster.on_pulse(context.now, pulse, shard)
            }
            ask => cluster.on_ask(from, ask, shard, context),
        });
    }
}

/// Whether the sender's shard serves a message, whichever shard it names: each has its own quota leases.
#[inline]
pub(super) fn is_served_locally(mail: &Mail) -> bool {
    matches!(
        mail,
        Mail::Ask {
            ask: Ask::Charge(_) | Ask::ChargeReplicas { .. },
            ..
        }
    )
}
