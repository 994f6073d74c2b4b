//! Answers the console: metrics, metadata and record timestamps.

use super::mirrors::MirroredTopics;
use super::report_steps::Remainder;
use super::{Times, Worker};
use crate::api::pending::Pending;
use crate::mail::{Answer, Ask, InspectAsk, Inspected, Mail, Outbox, TimePart};
use crate::metrics::table::{Readings, Samples, Table, metric_table};
use crate::metrics::{
    LogReport, Replicated, Report, ShardMoveCounters, ShardReport, ShareReport, Traffic,
    count_software,
};
use crate::server::{certificates, kerberos_check};
use crate::shard::{LogSurvey, Shard};
use crate::sorted::SortedMap;
use crate::types::{Desk, InSyncChanges, Now, ReturnTo, Timestamp};
use crossbeam_channel::Sender;
use millstream_client::clock::wall_ms;
use millstream_client::internal::CertificateExpiry;

impl Worker {
    /// The metrics that are read from a worker. `/metrics` adds up the samples of all shards.
    pub(crate) const METRICS: Table<Worker, Samples> = metric_table! { worker: Worker => Samples;
        Throughput {
            Gauge kafka_network_requestchannel_requestqueuesize
                "Requests that wait for memory before their handler begins."
                => (worker.metrics.memory_wait_count() + worker.requests.large().deferred_count()) as u64;
            Gauge kafka_network_requestchannel_responsequeuesize
                "Responses that are ready and not completely sent."
                => worker.connections.iter().map(|live| live.connection.responses_waiting() as u64).sum::<u64>();
            Counter kafka_server_fetchsessioncache_incrementalfetchsessionevictions_total
                "Fetch sessions that were closed because they had outgrown a limit." => worker.metrics.fetch_session_evictions;
        }

        /// Logins
        Connections {
            Counter kafka_server_socket_server_metrics_successful_authentication_total {networkProcessor}
                "Successful logins." => [(worker.shard.id(), worker.metrics.authentications.successful)];
            Counter kafka_server_socket_server_metrics_failed_authentication_total {networkProcessor}
                "Failed logins." => [(worker.shard.id(), worker.metrics.authentications.failed)];
        }
        /// Renewals of SASL sessions
        Connections {
            Counter kafka_server_socket_server_metrics_successful_reauthentication_total {networkProcessor}
                "Renewed SASL sessions."
                => [(worker.shard.id(), worker.metrics.authentications.successful_reauthentications)];
            Counter kafka_server_socket_server_metrics_failed_reauthentication_total {networkProcessor}
                "Failed renewals of SASL sessions."
                => [(worker.shard.id(), worker.metrics.authentications.failed_reauthentications)];
        }
        Connections {
            Gauge kafka_network_socketserver_expiredconnectionskilledcount
                "Connections closed because their SASL session had expired." => worker.metrics.authentications.expired;
        }
        /// When a [certificate](../security.md#expiry) became valid, and when it expires. Each `key` or `trust` store
        /// reports the certificate that expires first
        Connections {
            Gauge millstream_certificate_start_timestamp_seconds {listener, store}
                "When the certificate that limits the store became valid." => worker.certificate_samples(|it| it.not_before)?;
            Gauge millstream_certificate_expiry_timestamp_seconds {listener, store}
                "When it expires." => worker.certificate_samples(|it| it.not_after)?;
        }
        /// Listeners for which the node cannot renew its [Kerberos](sasl.md#kerberos) ticket
        Connections {
            Gauge millstream_kerberos_unrenewed_tickets
                "Listeners for which the last renewal of the node's Kerberos ticket has failed."
                => worker.unrenewed_tickets()?;
        }
        /// The number of steps that failed in both of the node's last two [restart trials](../clusters.md#restart-trials)
        Connections {
            Gauge millstream_restart_trial_failures
                "Steps at which the node's last two trials of a restart have failed."
                => worker.restart_trial_failures()?;
        }
        /// Lines dropped from the `server` or `audit` log because [stderr was blocked or a write failed](../troubleshooting.md#the-brokers-log)
        Process {
            Counter millstream_log_lines_dropped_total {log}
                "Log lines dropped because stderr was blocked or a write to it failed."
                => (worker.shard.id().0 == 0).then(crate::sys::log_output::dropped_lines)?;
        }
        /// [Events](event-causes.md#limits) that were dropped because they came too fast. The label shows whether they are
        /// missing from the `history` or from the `log`
        Process {
            Counter millstream_events_dropped_total {from}
                "Events that came too fast for the history, or for a line in the log."
                => worker.metrics.events.log().filter(|_| worker.shard.id().0 == 0)?.losses();
        }

        /// Messages sent to other shards, the batches that carried them, and connections taken over from other shards
        Shards {
            Counter millstream_shard_messages_total {shard}
                "Messages sent to other shards." => [(worker.shard.id(), worker.metrics.shard_traffic.messages)];
            Counter millstream_shard_batches_total {shard}
                "Batches of messages sent to other shards."
                => [(worker.shard.id(), worker.metrics.shard_traffic.batches)];
            Counter millstream_connections_migrated_total {shard}
                "Connections taken over from other shards."
                => [(worker.shard.id(), worker.metrics.shard_traffic.connections_migrated)];
        }
        /// The number of [active shards](../../tuning.md#active-shards), and how often it has changed
        Shards {
            Gauge millstream_active_shards
                "Shards that serve partitions and clients." => u64::from(worker.reported_active_shards()?);
            Counter millstream_active_shards_changes_total
                "Changes of the number of active shards." => worker.shard_moves.counters.activations;
        }
        /// Partitions that moved to this shard, and moves away from this shard that were abandoned
        Shards {
            Counter millstream_shard_moves_total {shard}
                "Partitions taken over from other shards."
                => [(worker.shard.id(), worker.shard_moves.counters.arrived)];
            Counter millstream_shard_moves_abandoned_total {shard}
                "Moves of partitions to other shards that were given up."
                => [(worker.shard.id(), worker.shard_moves.counters.abandoned)];
        }

        /// Whether the [schema registry](../registry.md) has read its topic to the end, how many schema versions the
        /// registry holds, and its estimated memory use
        Shards {
            Gauge millstream_schema_registry_current
                "1 if the schema registry has read its topic to the end."
                => u64::from(worker.schema_registry.figures?.is_current);
            Gauge millstream_schema_registry_versions
                "Versions of all subjects, including the soft-deleted ones." => worker.schema_registry.figures?.versions;
            Gauge millstream_schema_registry_bytes
                "The memory of the schema registry, by estimate." => worker.schema_registry.figures?.bytes;
        }

        /// The age of the copied group offsets, and the number of problems in `mirror status`. The mirror's coordinator
        /// reports both
        Shards {
            Gauge millstream_mirror_offsets_lag_seconds {mirror}
                "How long ago the source's groups had the offsets that were copied last."
                => worker.mirror_coordinator_samples(|it| it.offsets_lag_seconds)?;
            Gauge millstream_mirror_problems {mirror}
                "Reasons why topics, settings, group offsets or ACLs are not copied."
                => worker.mirror_coordinator_samples(|it| it.problems)?;
        }
    };

    /// Those that are read off the shard, from its survey.
    pub(crate) const MIRROR_METRICS: Table<MirroredTopics, Samples> = metric_table! { topics: MirroredTopics => Samples;
        /// How far a [mirror](../mirroring.md) is behind its source, in records and in seconds. The third metric counts
        /// the partitions that have stopped and need an operator
        Shards {
            Gauge millstream_mirror_lag_records {mirror, topic, shard}
                "Records that the source had at the last fetch and the copy has not committed."
                => topics.samples(|it| it.lag_records)?;
            Gauge millstream_mirror_lag_seconds {mirror, topic, shard}
                "How long ago the copy of the slowest partition was complete."
                => topics.samples(|it| it.lag_seconds)?;
            Gauge millstream_mirror_stopped_partitions {mirror, topic, shard}
                "Partitions whose source contradicts the copy." => topics.samples(|it| it.stopped)?;
        }
    };

    /// Those that are read from its shard.
    pub(crate) const SHARD_METRICS: Table<Shard, Samples> = Shard::METRICS;

    /// Only shard 0 reports their number, so that it is the sum over all shards.
    pub(super) fn reported_active_shards(&self) -> Option<u16> {
        (self.shard.id().0 == 0).then_some(self.active_shards.count())
    }

    /// Only shard 0 reports them.
    fn unrenewed_tickets(&self) -> Option<u64> {
        let count = || kerberos_check::unrenewed_tickets(self.shard.config()).len() as u64;
        (self.shard.id().0 == 0).then(count)
    }

    /// Only shard 0 reports them.
    fn restart_trial_failures(&self) -> Option<u64> {
        let trials = self
            .restart_trials
            .as_ref()
            .map(|it| it.report(self.shard.image()));
        let repeated = trials
            .iter()
            .flat_map(|it| &it.failures)
            .filter(|it| it.is_repeated);
        (self.shard.id().0 == 0).then(|| repeated.count() as u64)
    }

    /// Only shard 0 reports them.
    fn certificate_samples(
        &self,
        seconds: fn(&CertificateExpiry) -> i64,
    ) -> Option<Vec<(String, String, u64)>> {
        if self.shard.id().0 != 0 {
            return None;
        }
        let expiries = certificates::expiries(self.shard.config(), Timestamp(wall_ms()));
        let samples = expiries.into_iter().map(|it| {
            let value = u64::try_from(seconds(&it)).unwrap_or(0);
            (it.listener, it.store, value)
        });
        Some(Vec::from_iter(samples)).filter(|samples| !samples.is_empty())
    }

    /// The last step of a report, whose survey is complete.
    pub(super) fn shard_report_of(
        &mut self,
        now: Now,
        survey: LogSurvey,
    ) -> (ShardReport, Remainder) {
        let (bytes_out, bytes_out_gone) = self.metrics.bytes_out_by_id();
        let core = self.core_report(now, bytes_out_gone);
        self.measure_coordinated_mirrors();
        let mut readings = Readings::default();
        readings.read(Worker::METRICS, self);
        readings.read(Worker::SHARD_METRICS, &self.shard);
        let history = self.metrics.history.iter();
        let turnover = (0..core.connections.len()).map(|listener| {
            let counts = self.metrics.turnover.get(&listener);
            counts.copied().unwrap_or_default()
        });
        let software = self.connections.iter().map(|live| {
            let session = &live.session;
            (session.listener, session.activity.software.as_deref())
        });
        let mut report = ShardReport {
            readings,
            turnover: turnover.collect(),
            software: count_software(software),
            leader_responses: self.cluster.leader_responses(),
            stalls: Vec::from_iter(history.flat_map(|log| log.totals(self.shard.id()))),
            authentications: self.metrics.authentications,
            shard_traffic: self.metrics.shard_traffic,
            shard_moves: ShardMoveCounters {
                active_shards: self.reported_active_shards().unwrap_or(0),
                ..self.shard_moves.counters
            },
            shares: ShareReport {
                sessions: self.client_memory.share_sessions(),
                counters: self.shard.share_counters(),
                partitions: Vec::new(),
            },
            ..self.shard.complete_report(core)
        };
        report.substages.extend(self.metrics.substages());
        let remainder = Remainder {
            survey,
            bytes_out,
            image: self.shard.image().clone(),
        };
        (report, remainder)
    }

    /// The shard's figures, for the console.
    pub fn report(&mut self, now: Now) -> Report {
        self.shard_report(now).core
    }

    fn core_report(&self, now: Now, bytes_out_gone: u64) -> Report {
        let mut connections = vec![0; self.identity.advertised.len()];
        let mut fetch_sessions = 0;
        for live in self.connections.iter() {
            connections[live.session.listener] += 1;
            fetch_sessions += u64::from(live.session.fetch_session.is_some());
        }
        let waiting = |is: fn(&Pending) -> bool| {
            self.requests.iter().filter(|it| is(&it.handler)).count() as u64
        };
        let mut rows = self.metrics.rows();
        rows.extend(self.shard.stages());
        let mut report = Report {
            shard: self.shard.id(),
            at_us: now.monotonic_us,
            counters: self.metrics.counters,
            connections,
            produces_waiting: waiting(|it| matches!(it, Pending::Produce(_))),
            fetches_waiting: waiting(|it| matches!(it, Pending::Fetch(_))),
            fetch_sessions,
            rows,
            apis: self.metrics.apis(),
            topics: SortedMap::new(),
            gone: Traffic {
                bytes_out: bytes_out_gone,
                ..Traffic::default()
            },
            logs: Vec::new(),
            segments_deleted: 0,
            replicated: Replicated::default(),
            in_sync_changes: InSyncChanges::default(),
            member: None,
            cluster: None,
        };
        self.shard.add_figures(&mut report);
        report
    }

    /// The figures of its logs alone, without the cost of histograms.
    pub fn log_reports(&self, now: Now) -> Vec<LogReport> {
        self.shard.log_reports(now)
    }

    /// Has the shard look up times; the answer goes to `to`.
    pub(crate) fn ask_times(&mut self, parts: Vec<TimePart>, to: Sender<Times>, out: &mut Outbox) {
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        self.times_asked.insert(ticket, to);
        let shard = self.shard.id();
        let from = ReturnTo {
            shard,
            desk: Desk::Console,
            ticket,
        };
        let ask = Ask::Inspect(InspectAsk::Times(parts));
        out.mail.push_back((shard, Mail::Ask { from, ask }));
    }

    /// The console may have stopped waiting. Asks that a moving partition has split are answered here too.
    #[cold]
    pub(super) fn answer_console(&mut self, ticket: u64, answer: Answer, out: &mut Outbox) {
        let answer = self.shard_moves.holds.on_answer(ticket, answer, out);
        if let Some(Answer::Inspected(Inspected::Times(times))) = answer
            && let Some(to) = self.times_asked.remove(&ticket)
        {
            let _ = to.send(times);
        }
    }
}
