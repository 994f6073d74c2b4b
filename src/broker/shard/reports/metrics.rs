//! A shard's figures of its partitions, for the console.

use crate::controller_host::single::ControllerFigures;
use crate::group::{Bookmark, StandingPage};
use crate::limits::GROUP_STANDINGS_PER_PAGE;
use crate::metadata::{Image, NO_LEADER, OFFSETS_TOPIC_NAME};
use crate::metrics::table::{Samples, Table, metric_table};
use crate::metrics::{
    ClusterReport, ControllerCounters, LogReport, MemberReport, RemoteReadCounters, Report, Row,
    ShardReport, Unsynced,
};
use crate::shard::Shard;
use crate::shard::coordinators::group_coordinator;
use crate::shard::data::Partition;
use crate::types::{Now, PartitionIndex, ShardId};
use millstream_client::internal::Health;

impl Shard {
    /// The metrics that are read from a shard's services. `/metrics` adds up the samples of all shards.
    pub(crate) const METRICS: Table<Shard, Samples> = metric_table! { shard: Shard => Samples;
        /// In a [quorum](../quorum.md): 1 if this controller knows the leader and can write its own log. The second metric
        /// is the number of voters. A single controller reports neither metric
        Controller {
            Gauge millstream_quorum_up
                "1 while this controller leads or follows a leader, and can write its log."
                => shard.control.voter.as_ref()?.voter().is_up().into();
            Gauge kafka_server_raft_metrics_number_of_voters
                "Voters of the metadata quorum." => shard.control.voter.as_ref()?.voter().voters().count() as u64;
        }

        Throughput {
            Counter kafka_server_brokertopicmetrics_producemessageconversions_total
                "Produced records whose codec differed from their topic's compression.type."
                => shard.partitions.metrics().records_recompressed;
        }

        /// Compressed batches that were [validated record by record](../kafka.md#compressed-batches), and those that
        /// failed this validation. The broker logs which client sent them
        Throughput {
            Counter millstream_compressed_batches_inspected_total
                "Compressed batches that were validated record by record." => shard.partitions.metrics().batches_inspected;
            Counter millstream_compressed_batches_faulty_total
                "Compressed batches that were refused for their records." => shard.partitions.metrics().batches_faulty;
        }

        /// This broker's replicas that receive records by [push](../clusters.md#push-replication), how often a replica has
        /// fallen back to fetching, and the frames that this broker has pushed as a leader
        Replication {
            Gauge millstream_pushed_replicas
                "Follower replicas whose leaders push records to them." => shard.partitions.pushed.count();
            Counter millstream_push_fallbacks_total
                "Times that a pushed replica has returned to fetching." => shard.partitions.pushed.fallbacks;
            Counter millstream_push_frames_total
                "Frames pushed to followers, including heartbeats." => shard.partitions.push_links.frames_sent;
        }

        /// Bytes scrubbed, segments that a scrub could not read, and corrupt ranges that were repaired from another replica
        Disk {
            Counter millstream_scrubbed_bytes_total
                "Bytes of segments verified in the background." => shard.integrity.scrubber.bytes;
            Counter millstream_scrub_errors_total
                "Segments that could not be read to verify them." => shard.integrity.scrubber.errors;
            Counter millstream_repairs_total
                "Corrupt ranges copied from another replica." => shard.integrity.history.count;
        }
        /// Syncs of the [journal](../durability.md#the-journal), bytes written to it, flushes that went through it, and
        /// flushes that bypassed it because it was full or could not be written
        Disk {
            Counter millstream_journal_commits_total {shard}
                "Syncs of journals." => [(shard.id(), shard.partitions.journals.counters().commits)];
            Counter millstream_journal_bytes_total {shard}
                "Bytes written to journals." => [(shard.id(), shard.partitions.journals.counters().bytes)];
            Counter millstream_journal_flushes_total {shard}
                "Flushes of partitions that went through a journal."
                => [(shard.id(), shard.partitions.journals.counters().flushes)];
            Counter millstream_journal_overflows_total {shard}
                "Flushes that bypassed a journal because it was full or could not be written."
                => [(shard.id(), shard.partitions.journals.counters().overflows)];
        }

        /// [Staged](../durability.md#staging) appends, writes to the staging journal, background writes to segments, and
        /// appends that bypassed the journal because it was full
        Disk {
            Counter millstream_staging_appends_total {shard}
                "Appends that went through a staging journal."
                => [(shard.id(), shard.partitions.staging.counters().appends)];
            Counter millstream_staging_journal_writes_total {shard}
                "Writes to staging journals." => [(shard.id(), shard.partitions.staging.counters().journal_writes)];
            Counter millstream_staging_segment_writes_total {shard}
                "Background writes of staged records to their segments."
                => [(shard.id(), shard.partitions.staging.counters().segment_writes)];
            Counter millstream_staging_overflows_total {shard}
                "Appends that bypassed a staging journal because it was full."
                => [(shard.id(), shard.partitions.staging.counters().overflows)];
        }

        /// Downloads, on a broker with tiered storage
        TieredStorage {
            Counter millstream_remote_fetch_requests_total
                "Downloads from tiered storage." => shard.remote_reads()?.fetch_requests;
            Counter millstream_remote_fetch_bytes_total
                "Bytes of records downloaded into the cache." => shard.remote_reads()?.fetch_bytes;
            Counter millstream_remote_fetch_errors_total
                "Downloads from tiered storage that have failed or were damaged." => shard.remote_reads()?.fetch_errors;
        }
        /// The cache of downloads. A miss is a chunk that a reader needed before read-ahead had asked for it
        TieredStorage {
            Counter millstream_remote_cache_hits_total
                "Reads served from the cache of tiered storage." => shard.remote_reads()?.cache_hits;
            Counter millstream_remote_cache_misses_total
                "Chunks that a reader needed before read-ahead had asked for them."
                => shard.remote_reads()?.cache_misses;
            Gauge millstream_remote_cache_bytes
                "Bytes of records in the cache of tiered storage." => shard.remote_reads()?.cache_bytes;
            Gauge millstream_remote_index_cache_segments
                "Remote segments whose indexes are in memory." => shard.remote_reads()?.cached_indexes;
        }
    };

    /// Has checks of record sets timed with that clock, which tells nanoseconds.
    pub fn measure_with(&mut self, clock: fn() -> u64) {
        self.partitions.metrics_mut().measure_with(clock);
    }

    /// How long things took here.
    pub fn stages(&self) -> Vec<Row> {
        self.partitions.metrics().rows()
    }

    /// Adds its partitions, their topics' traffic and the cluster to a report.
    pub fn report(&self, now: Now, report: &mut Report) {
        self.add_figures(report);
        self.survey(now, &|_| None).add_logs_to(report);
        if let Some(cluster) = &mut report.cluster {
            count_partitions(self.image(), cluster);
        }
    }

    /// The same without a survey of its partitions, and without [`count_partitions`].
    pub(crate) fn add_figures(&self, report: &mut Report) {
        report.gone += self.partitions.metrics().gone();
        report.segments_deleted = self.partitions.metrics().deleted_segments();
        report.logs = Vec::from_iter(self.missing_log_reports());
        report.replicated = self.partitions.metrics().all_replicated();
        report.in_sync_changes = self.partitions.metrics().in_sync_changes();
        if self.partitions.env().id == ShardId(0) {
            report.member = Some(self.member_report());
        }
        report.cluster = self
            .control
            .controller_figures()
            .map(|figures| self.cluster_report(figures));
    }

    /// Completes a report with the figures that belong to none of its partitions.
    pub(crate) fn complete_report(&self, core: Report) -> ShardReport {
        let controller = self.control.controller_figures();
        ShardReport {
            quarantine: (self.partitions.env().id == ShardId(0))
                .then(|| self.control.sweeper.report()),
            controller: controller.map(|controller| ControllerCounters {
                unclean_elections: controller.unclean_elections,
                metadata_errors: controller.write_errors,
            }),
            voter: self.control.voter.as_ref().map(|host| ControllerCounters {
                unclean_elections: host.unclean_elections,
                metadata_errors: host.write_errors,
            }),
            substages: self.partitions.metrics().substages(),
            accept_pauses_us: self.control.acceptor.pauses_us().to_vec(),
            quorum: (self.control.voter.as_ref()).and_then(|host| host.voter().figures()),
            client_quotas: Some(self.quotas.client_ledger()),
            spelling: (self.config().value("millstream.metrics.names")).map(str::to_owned),
            io_backend: self.partitions.env().config.host().io_backend,
            health: self.complete_health(Health::default()),
            remote_writes: self.tiers.copier.report_without_partitions(),
            ..core.into()
        }
    }

    /// The figures of each of its logs.
    pub fn log_reports(&self, now: Now) -> Vec<LogReport> {
        let logs = self
            .partitions
            .listed()
            .map(|(_, it)| self.log_report(it, now));
        logs.chain(self.missing_log_reports()).collect()
    }

    pub(super) fn log_report(&self, partition: &Partition, now: Now) -> LogReport {
        let log = partition.store.log();
        let (topic, id) = (&partition.topic, partition.id);
        let unsynced = partition.store.unsynced();
        let known = self.partitions.env().image.partition(id.topic, id.index);
        let replicas = known.map_or(1, |(_, it)| it.replicas.len() - it.adding.len());
        LogReport {
            topic: topic.clone(),
            topic_id: id.topic,
            partition: id.index.0,
            bytes: log.size(),
            log_start: log.log_start(),
            high_watermark: log.high_watermark(),
            log_end: log.log_end(),
            unsynced: Unsynced {
                records: unsynced.records,
                bytes: unsynced.bytes,
                ms: unsynced
                    .since
                    .map_or(0, |at| (now.wall.0 - at.0).max(0) as u64),
            },
            segments: log.segments().count(),
            is_offline: partition.store.is_offline(),
            replicas,
            insync_replicas: known.map_or(1, |(_, it)| it.isr.len()),
            insync_replicas_min: replicas.min(partition.config.insync_replicas_min as usize),
            is_led: partition.leadership.leads(),
            is_reassigning: known
                .is_some_and(|(_, it)| !it.adding.is_empty() || !it.removing.is_empty()),
            lag: partition.leadership.lag(log.log_end()),
            followers: partition.leadership.followers(now),
            log_dir: partition.log_dir,
            retention_percent: match partition.config.retention_bytes {
                bytes @ 1.. => log.size() * 100 / bytes as u64,
                _ => 0,
            },
            outlook: self
                .tiers
                .copier
                .outlook(partition, self.partitions.env(), now),
        }
    }

    pub(super) fn missing_log_reports(&self) -> impl IntoIterator<Item = LogReport> {
        let env = self.partitions.env();
        (self.lifecycle.missing).reports(&env.image, env.config.node_id)
    }

    fn member_report(&self) -> MemberReport {
        const STARTING: u8 = 1;
        const RUNNING: u8 = 3;
        const LEAVING: u8 = 6;
        let own = self
            .partitions
            .env()
            .image
            .broker(self.partitions.env().config.node_id);
        MemberReport {
            state: match own {
                None => STARTING,
                Some(broker) if broker.in_controlled_shutdown => LEAVING,
                Some(_) => RUNNING,
            },
            log_dirs_offline: self.partitions.env().failed_dirs.len(),
        }
    }

    fn cluster_report(&self, controller: ControllerFigures) -> ClusterReport {
        let fenced = self
            .partitions
            .env()
            .image
            .brokers()
            .filter(|broker| broker.fenced)
            .count();
        ClusterReport {
            brokers_active: self.partitions.env().image.brokers().count() - fenced,
            brokers_fenced: fenced,
            topics: 0,
            partitions: 0,
            epoch: controller.epoch,
            log_end: controller.log_end,
            partitions_offline: 0,
            partitions_elsewhere: 0,
        }
    }

    /// The groups that are coordinated here, from that place on. Those that are still being loaded are
    /// left out.
    pub fn group_standings(&self, now: Now, from: Option<Bookmark>) -> StandingPage {
        let mut page = StandingPage {
            at: now.wall,
            standings: Vec::new(),
            next: None,
        };
        let Some(topic) = self.partitions.env().image.topic(OFFSETS_TOPIC_NAME) else {
            return page;
        };
        let (first, mut told) = match from {
            Some(Bookmark { coordinator, told }) => (coordinator, told),
            None => (PartitionIndex(0), None),
        };
        let mut room = GROUP_STANDINGS_PER_PAGE;
        for (index, slot) in self.partitions.of_topic(topic.id, first) {
            let told = told.take().filter(|_| index == first);
            let Some(coordinator) = group_coordinator(&self.partitions, slot) else {
                continue;
            };
            let mut stopped = None;
            if room > 0 {
                let (standings, left) =
                    coordinator.standings(&self.partitions.env().image, told.as_ref(), &mut room);
                page.standings.extend(standings);
                if left.is_none() {
                    continue;
                }
                stopped = left;
            }
            page.next = Some(Bookmark {
                coordinator: index,
                told: stopped,
            });
            break;
        }
        page
    }

    fn remote_reads(&self) -> Option<RemoteReadCounters> {
        let has_tiers = self.config().has_tiered_storage();
        has_tiers.then(|| self.readers.remote_counters())
    }
}

/// Adds the figures that take a look at all partitions of the cluster.
pub(crate) fn count_partitions(image: &Image, report: &mut ClusterReport) {
    for topic in image.topics_by_id() {
        report.topics += 1;
        report.partitions += topic.partitions.len();
        for partition in topic.partitions.values() {
            let is_elsewhere = partition.replicas.first() != Some(&partition.leader);
            report.partitions_offline += usize::from(partition.leader == NO_LEADER);
            report.partitions_elsewhere += usize::from(is_elsewhere);
        }
    }
}
