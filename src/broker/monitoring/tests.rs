//! What the pages show of made-up reports, and how the console behaves when shards are silent.

use super::*;
use crate::group::{Bookmark, Owner, Standing, StandingOffset, StandingPage, Told};
use crate::limits;
use crate::metrics::table::{Samples, Table, metric_table};
use crate::metrics::{
    ClusterReport, FETCH_OF_FOLLOWER, FollowerReport, LogReport, Logs, MemberReport, Replicated,
    Requests, Traffic, Unsynced,
};
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{
    InSyncChanges, Keeper, LeaderEpoch, NodeId, Offset, Outlook, PartitionIndex, ShardId,
    Timestamp, TopicId,
};
use millstream_formats::internal::Waiting;
use millstream_model::fixtures::at_us;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

pub(super) fn watched() -> Watched {
    Watched {
        node: 1,
        cluster_id: Arc::from("cluster"),
        listeners: vec!["PLAINTEXT".into()],
        clock: || 0,
        wall: || Timestamp(1_000_000),
        log_dirs: Arc::new(|| {
            let path = "/data".into();
            let room = Some((2_000, 1_000));
            vec![LogDirRoom { path, room }]
        }),
        api_name: |key| match key {
            0 => "Produce",
            1 => "Fetch",
            FETCH_OF_FOLLOWER => "FetchFollower",
            _ => "Other",
        },
        error_name: |code| match code {
            3 => "UNKNOWN_TOPIC_OR_PARTITION",
            _ => "NONE",
        },
        ask: Arc::new(|| vec![Some(report(0)), Some(report(1))]),
        standings: Arc::new(|_, _| None),
        times: Arc::new(|_, _| None),
    }
}

pub(super) fn said(report: Report) -> Said {
    Said {
        report: report.into(),
        answers: true,
    }
}

/// A shard with three produces of version 13 that took 40, 41 and 42 us and a fetch of version 18.
pub(super) fn report(shard: u16) -> Report {
    let mut requests = Requests::default();
    for extra in 0..3 {
        let mut meter = requests.begun(0, 13, 1_000, at_us(1_010));
        meter.answered(at_us(1_030));
        requests.sent(meter, 1_040 + extra);
    }
    let fetch = requests.begun(1, 18, 2_000, at_us(2_000));
    requests.fetched(false, 2_000, at_us(2_500));
    requests.sent(fetch, 2_600);
    let replicas = requests.begun(FETCH_OF_FOLLOWER, 17, 2_000, at_us(2_000));
    requests.fetched(true, 2_000, at_us(2_900));
    requests.sent(replicas, 3_000);
    requests.refused(0, 3);
    requests.counters.bytes_received = 77;
    let mut logs = Logs::default();
    logs.appended(1_500);
    logs.acknowledged(1_010, 1_030);
    let mut rows = requests.rows();
    rows.extend(logs.rows());
    let traffic = |bytes_in| Traffic {
        messages_in: 3,
        bytes_in,
        produces: 3,
        ..Traffic::default()
    };
    Report {
        shard: ShardId(shard),
        at_us: 3_000_000,
        counters: requests.counters,
        connections: vec![2],
        produces_waiting: 1,
        fetches_waiting: 0,
        fetch_sessions: 0,
        rows,
        apis: requests.apis(),
        topics: SortedMap::from([(Arc::from("orders"), traffic(300))]),
        gone: traffic(10),
        logs: vec![LogReport {
            topic: Arc::from("orders"),
            topic_id: TopicId::ZERO,
            partition: shard.into(),
            bytes: 4_000,
            log_start: Offset(2),
            high_watermark: Offset(5),
            log_end: Offset(5),
            unsynced: Unsynced {
                records: 2,
                bytes: 1_500,
                ms: 1_250 + u64::from(shard),
            },
            segments: 1,
            is_offline: false,
            replicas: 1,
            insync_replicas: 1,
            insync_replicas_min: 1,
            is_led: true,
            is_reassigning: false,
            lag: 0,
            followers: Vec::new(),
            log_dir: 0,
            retention_percent: 40,
            outlook: Outlook {
                next: Some(Timestamp(1_500_000)),
                kept_by: Some(Keeper::FutureRecord(Timestamp(1_400_000))),
                bytes_per_second: Some(5.0),
                bytes_max: (shard == 1).then_some(4_100),
            },
        }],
        segments_deleted: 3,
        replicated: Replicated::default(),
        in_sync_changes: InSyncChanges::default(),
        member: (shard == 0).then_some(MemberReport {
            state: 3,
            log_dirs_offline: 0,
        }),
        cluster: (shard == 0).then_some(ClusterReport {
            brokers_active: 1,
            brokers_fenced: 0,
            partitions_offline: 0,
            partitions_elsewhere: 0,
            topics: 1,
            partitions: 2,
            epoch: LeaderEpoch(7),
            log_end: Offset(40),
        }),
    }
}

fn console(watched: Watched) -> Console {
    let ask = watched.ask.clone();
    let complete = |core: Report| match core.shard {
        ShardId(1) => ShardReport {
            uncleanable: vec![("orders".into(), 1)],
            quarantine: Some(Default::default()),
            controller: Some(crate::metrics::ControllerCounters {
                unclean_elections: 2,
                metadata_errors: 3,
            }),
            ..core.into()
        },
        _ => core.into(),
    };
    Console {
        begun_us: 0,
        watched,
        cluster: None,
        reports: Some(Arc::new(move || {
            ask().into_iter().map(|it| it.map(complete)).collect()
        })),
        memory: Mutex::default(),
        times: Mutex::default(),
    }
}

fn page(console: &Console, path: &str) -> String {
    console.answer(path).expect("there is such a page").body
}

#[test]
fn every_line_is_a_comment_or_a_sample_of_the_family_above_it() {
    let text = page(&console(watched()), "/metrics");
    let mut family = String::new();
    let mut families = SortedSet::new();
    let mut samples = SortedSet::new();
    for line in text.lines() {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            family = rest.split(' ').next().unwrap().to_owned();
            assert!(families.insert(family.clone()), "{family} stands twice");
        } else if let Some(rest) = line.strip_prefix("# TYPE ") {
            assert_eq!(rest.split(' ').next(), Some(family.as_str()));
        } else {
            let (series, value) = line.rsplit_once(' ').unwrap();
            assert!(value.parse::<f64>().is_ok(), "{line}");
            let name = series.split('{').next().unwrap();
            let suffix = name.strip_prefix(family.as_str()).expect(line);
            assert!(
                ["", "_bucket", "_sum", "_count"].contains(&suffix),
                "{line}"
            );
            assert!(samples.insert(series.to_owned()), "{series} stands twice");
        }
    }
    assert!(samples.len() > 200, "{}", samples.len());
}

#[test]
fn figures_stand_under_the_names_that_boards_look_for() {
    let text = page(&console(watched()), "/metrics");
    for line in [
        "kafka_server_brokertopicmetrics_bytesin_total 620",
        "kafka_server_brokertopicmetrics_bytesin_total{topic=\"orders\"} 600",
        "kafka_network_requestmetrics_requests_total{request=\"Produce\",version=\"13\"} 6",
        "kafka_network_requestmetrics_requests_total{request=\"FetchConsumer\",version=\"18\"} 2",
        "kafka_network_requestmetrics_requests_total{request=\"FetchFollower\",version=\"17\"} 2",
        "kafka_network_requestmetrics_requests_total{request=\"Fetch\",version=\"17\"} 2",
        "kafka_network_requestmetrics_totaltimems_count{request=\"FetchConsumer\"} 2",
        "kafka_network_requestmetrics_totaltimems_count{request=\"Fetch\"} 4",
        "kafka_network_requestmetrics_remotetimems_count{request=\"FetchFollower\"} 2",
        "kafka_network_requestmetrics_errors_total{request=\"Produce\",error=\"UNKNOWN_TOPIC_OR_PARTITION\"} 2",
        "kafka_network_requestmetrics_totaltimems{request=\"Produce\",quantile=\"0.50\"} 0.041",
        "kafka_network_requestmetrics_totaltimems_count{request=\"Produce\"} 6",
        "kafka_network_requestmetrics_requestqueuetimems{request=\"Produce\",quantile=\"0.99\"} 0.01",
        "kafka_network_requestmetrics_remotetimems{request=\"FetchConsumer\",quantile=\"0.999\"} 0.501",
        "kafka_network_requestmetrics_localtimems_count{request=\"Produce\"} 2",
        "kafka_server_socket_server_metrics_connection_count{listener=\"PLAINTEXT\",networkProcessor=\"1\"} 2",
        "kafka_server_replicamanager_partitioncount 2",
        "kafka_server_replicamanager_underreplicatedpartitions 0",
        "kafka_controller_kafkacontroller_activecontrollercount 1",
        "kafka_controller_kafkacontroller_globaltopiccount 1",
        "kafka_controller_kafkacontroller_metadataerrorcount 3",
        "kafka_controller_controllerstats_uncleanleaderelections_total 2",
        "kafka_log_log_size{topic=\"orders\",partition=\"1\"} 4000",
        "kafka_log_log_logendoffset{topic=\"orders\",partition=\"0\"} 5",
        "millstream_unsynced_records{topic=\"orders\"} 4",
        "millstream_unsynced_bytes{topic=\"orders\"} 3000",
        "millstream_unsynced_seconds{topic=\"orders\"} 1.251",
        "millstream_shard_up{shard=\"1\"} 1",
        "millstream_stage_seconds_bucket{shard=\"0\",stage=\"append\",class=\"\",le=\"0.000001\"} 0",
        "millstream_stage_seconds_bucket{shard=\"0\",stage=\"append\",class=\"\",le=\"0.000002\"} 1",
        "millstream_stage_seconds_bucket{shard=\"0\",stage=\"append\",class=\"\",le=\"+Inf\"} 1",
        "millstream_stage_seconds_count{shard=\"0\",stage=\"queue\",class=\"produce\"} 3",
    ] {
        let is_there = text.lines().any(|found| found == line);
        assert!(is_there, "{line} is missing:\n{text}");
    }
}

/// What Kafka 4.4 has besides, named by the same rules.
const SINCE_4_4: [&str; 11] = [
    "kafka_server_group_coordinator_metrics_classic_group_count",
    "kafka_server_group_coordinator_metrics_consumer_group_count",
    "kafka_server_group_coordinator_metrics_group_count",
    "kafka_server_group_coordinator_metrics_offset_count",
    "kafka_server_group_coordinator_metrics_share_group_count",
    "kafka_server_group_coordinator_metrics_streams_group_count",
    "kafka_server_kafkaserver_linux_disk_cancelled_write_bytes",
    "kafka_server_kafkaserver_linux_disk_rchar",
    "kafka_server_kafkaserver_linux_disk_syscr",
    "kafka_server_kafkaserver_linux_disk_syscw",
    "kafka_server_kafkaserver_linux_disk_wchar",
];

/// Kafka's JMX has no lag: these are kafka_exporter's names, but for that of the seconds.
const OF_GROUPS: [&str; 6] = [
    "kafka_consumergroup_current_offset",
    "kafka_consumergroup_current_offset_sum",
    "kafka_consumergroup_lag",
    "kafka_consumergroup_lag_seconds",
    "kafka_consumergroup_lag_sum",
    "kafka_consumergroup_members",
];

/// Kafka names them with the id of a client, which the exporter's configuration of 4.2's names leaves out.
const OF_FOLLOWERS: [&str; 2] = [
    "kafka_server_replicafetchermanager_maxlag",
    "kafka_server_replicafetchermanager_minfetchrate",
];

/// Kafka has them once a replica was throttled.
const OF_THROTTLES: [&str; 2] = [
    "kafka_server_followerreplication_byte_rate",
    "kafka_server_leaderreplication_byte_rate",
];

/// What the exporter configurations of Confluent and Strimzi export besides.
const OF_OTHER_EXPORTERS: [&str; 7] = [
    "kafka_coordinator_group_groupmetadatamanager_numgroups",
    "kafka_network_acceptor_acceptorblockedpercent_count",
    "kafka_network_requestchannel_",
    "kafka_server_fetch_",
    "kafka_server_produce_",
    "kafka_server_raft_channel_metrics_",
    "kafka_server_request_",
];

#[test]
fn replicas_are_counted_where_they_are_led() {
    let ask = || {
        let whole = report(0).logs.remove(0);
        let led = LogReport {
            replicas: 3,
            insync_replicas: 2,
            insync_replicas_min: 2,
            is_reassigning: true,
            followers: vec![
                FollowerReport {
                    broker: NodeId(2),
                    records: 0,
                    ms: Some(0),
                },
                FollowerReport {
                    broker: NodeId(3),
                    records: 70,
                    ms: None,
                },
            ],
            ..whole.clone()
        };
        let followed = LogReport {
            is_led: false,
            lag: 12,
            insync_replicas: 1,
            partition: 1,
            followers: Vec::new(),
            ..led.clone()
        };
        let changes = InSyncChanges {
            shrinks: 3,
            expands: 2,
            failures: 1,
        };
        vec![Some(Report {
            logs: vec![led, followed],
            in_sync_changes: changes,
            cluster: None,
            ..report(0)
        })]
    };
    let text = page(
        &console(Watched {
            ask: Arc::new(ask),
            ..watched()
        }),
        "/metrics",
    );
    for line in [
        "kafka_server_replicamanager_partitioncount 2",
        "kafka_server_replicamanager_leadercount 1",
        "kafka_cluster_partition_replicascount{topic=\"orders\",partition=\"0\"} 3",
        "kafka_cluster_partition_underminisr{topic=\"orders\",partition=\"1\"} 0",
        "kafka_server_replicamanager_underreplicatedpartitions 1",
        "kafka_server_replicamanager_underminisrpartitioncount 0",
        "kafka_server_replicamanager_atminisrpartitioncount 1",
        "kafka_server_replicamanager_reassigningpartitions 1",
        "kafka_server_replicamanager_isrshrinks_total 3",
        "kafka_server_replicamanager_isrexpands_total 2",
        "kafka_server_replicamanager_failedisrupdates_total 1",
        "kafka_server_replicafetchermanager_maxlag{clientId=\"Replica\"} 12",
        "kafka_controller_kafkacontroller_activecontrollercount 0",
        "millstream_follower_lag_records{topic=\"orders\",partition=\"0\",broker=\"3\"} 70",
        "millstream_follower_lag_seconds{topic=\"orders\",partition=\"0\",broker=\"2\"} 0",
    ] {
        let is_there = text.lines().any(|found| found == line);
        assert!(is_there, "{line} is missing:\n{text}");
    }
    assert!(!text.contains("kafka_controller_kafkacontroller_globaltopiccount"));
}

#[test]
fn every_name_in_kafkas_vocabulary_is_one_of_kafkas() {
    let theirs: SortedSet<&str> = include_str!("kafka-names.txt").lines().collect();
    // Twice, a second apart: what needs a look before to compare with comes with the second.
    static AT_US: AtomicU64 = AtomicU64::new(0);
    let ask = || {
        let at_us = AT_US.fetch_add(1_000_000, Ordering::Relaxed);
        let report = report(0);
        vec![Some(Report { at_us, ..report })]
    };
    let console = console(Watched {
        ask: Arc::new(ask),
        ..watched()
    });
    page(&console, "/metrics");
    let text = page(&console, "/metrics");
    let ours = text
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE kafka_"));
    let ours: Vec<String> = ours
        .map(|rest| format!("kafka_{}", rest.split(' ').next().unwrap()))
        .collect();
    assert!(ours.len() > 50, "{}", ours.len());
    assert!(ours.iter().any(|name| name.ends_with("avgidle_percent")));
    let rows = prometheus::manual::families().map(|family| family.name.to_owned());
    for name in rows.filter(|name| name.starts_with("kafka_")).chain(ours) {
        let others = || OF_GROUPS.iter().chain(&SINCE_4_4).chain(&OF_FOLLOWERS);
        let others = || others().chain(&OF_THROTTLES);
        let is_known = theirs.contains(name.as_str()) || others().any(|it| *it == name);
        let is_known = is_known || OF_OTHER_EXPORTERS.iter().any(|it| name.starts_with(it));
        assert!(is_known, "{name} is none of Kafka's");
    }
}

#[test]
fn a_silent_shard_is_told_of_as_it_was_last() {
    static SILENT: AtomicBool = AtomicBool::new(false);
    let ask = || {
        let silent = SILENT.load(Ordering::Relaxed);
        vec![Some(report(0)), (!silent).then(|| report(1))]
    };
    let console = console(Watched {
        ask: Arc::new(ask),
        ..watched()
    });
    let total = "kafka_server_brokertopicmetrics_bytesin_total 620";
    assert!(page(&console, "/metrics").contains(total));
    SILENT.store(true, Ordering::Relaxed);
    let text = page(&console, "/metrics");
    assert!(text.contains(total), "no counter goes back");
    assert!(text.contains("millstream_shard_up{shard=\"0\"} 1"));
    assert!(text.contains("millstream_shard_up{shard=\"1\"} 0"));
}

#[test]
fn a_shard_that_has_never_answered_is_left_out() {
    let console = console(Watched {
        ask: Arc::new(|| vec![None, Some(report(1))]),
        ..watched()
    });
    let text = page(&console, "/metrics");
    assert!(!text.contains("shard=\"0\""));
    assert!(text.contains("millstream_shard_up{shard=\"1\"} 1"));
    assert!(console.answer("/nothing").is_none());
}

#[test]
fn rows_that_run_on_shards_add_up_by_their_labels() {
    const METRICS: Table<u64, Samples> = metric_table! { index: u64 => Samples;
        Test {
            Counter summed_total "Summed." => 10 + index;
            Gauge labelled {r#type} "Labelled." => [("both", 1), (["first", "second"][*index as usize], 5)];
            Gauge on_one_shard "On one." => index.checked_sub(1)?;
            Gauge on_no_shard "On none." => index.checked_sub(2)?;
            Gauge empty {topic} "Empty." => None::<(&str, u64)>.iter().copied();
        }
    };
    let shard = |index: u16| {
        let mut report = ShardReport::from(report(index));
        report.readings.read(METRICS, &index.into());
        Some(report)
    };
    let console = Console {
        reports: Some(Arc::new(move || vec![shard(0), shard(1)])),
        ..console(watched())
    };
    let text = page(&console, "/metrics");
    let expected = "\
# HELP summed_total Summed.
# TYPE summed_total counter
summed_total 21
# HELP labelled Labelled.
# TYPE labelled gauge
labelled{type=\"both\"} 2
labelled{type=\"first\"} 5
labelled{type=\"second\"} 5
# HELP empty Empty.
# TYPE empty gauge
# HELP on_one_shard On one.
# TYPE on_one_shard gauge
on_one_shard 0
";
    assert!(text.ends_with(expected), "{text}");
}

#[test]
fn node_with_core_reports_only_omits_the_metrics_of_the_others() {
    let complete = page(&console(watched()), "/metrics");
    let text = Node::new(watched()).page("/metrics").unwrap().body;
    assert!(text.contains("kafka_log_log_size{"));
    for name in [
        "millstream_share_lag_records",
        "millstream_remote_copy_bytes_total",
        "millstream_corrupt_ranges",
        "millstream_partition_uncleanable",
    ] {
        assert!(complete.contains(name) && !text.contains(name), "{name}");
    }
}

#[test]
fn standby_controller_reports_its_unclean_elections() {
    let standby = || ShardReport {
        voter: Some(crate::metrics::ControllerCounters {
            unclean_elections: 1,
            metadata_errors: 0,
        }),
        ..ShardReport::from(report(1))
    };
    let console = Console {
        reports: Some(Arc::new(move || vec![Some(standby())])),
        ..console(watched())
    };
    let text = page(&console, "/metrics");
    let line = "kafka_controller_controllerstats_uncleanleaderelections_total 1";
    assert!(has_line(&text, line), "{text}");
}

#[test]
fn lowest_fetch_rate_is_that_of_the_slowest_leader() {
    static LOOKS: AtomicU64 = AtomicU64::new(0);
    let reports = || {
        let look = LOOKS.fetch_add(1, Ordering::Relaxed);
        let mut shard = ShardReport::from(report(0));
        shard.core.at_us = look * 2_000_000;
        shard.leader_responses = vec![(NodeId(2), look * 40), (NodeId(3), look * 5)];
        vec![Some(shard)]
    };
    let console = Console {
        reports: Some(Arc::new(reports)),
        ..console(watched())
    };
    assert!(!page(&console, "/metrics").contains("minfetchrate"));
    let text = page(&console, "/metrics");
    let line = "kafka_server_replicafetchermanager_minfetchrate{clientId=\"Replica\"} 2.5";
    assert!(has_line(&text, line), "{text}");
}

// -- groups

/// A group "readers" that is at `offset` of both partitions of "orders", each on a shard of its own.
fn standing(shard: i32, offset: i64) -> Standing {
    Standing {
        group: Arc::from("readers"),
        kind: "classic",
        state: "Stable",
        members: 2,
        offsets: vec![StandingOffset {
            topic: Arc::from("orders"),
            partition: PartitionIndex(shard),
            offset: Offset(offset),
            committed: Timestamp(1_000_500),
            owner: (shard == 0).then(|| Owner {
                member: Arc::from("m-1"),
                client_id: Arc::from("cli\"ent"),
                client_host: Arc::from("/10.0.0.1"),
            }),
        }],
    }
}

fn page_of(standings: Vec<Standing>, next: Option<Bookmark>) -> StandingPage {
    StandingPage {
        at: Timestamp(1_010_000),
        standings,
        next,
    }
}

/// A broker on whose first shard the group is coordinated, and whose logs go from 2 to 5.
fn watched_groups(offsets: [i64; 2]) -> Watched {
    let standings = move |shard, from: Option<Bookmark>| {
        // In two pages, so that they are put together.
        let told = Told {
            group: Arc::from("readers"),
            offset: Some((Arc::from("orders"), PartitionIndex(0))),
        };
        let next = Bookmark {
            coordinator: PartitionIndex(0),
            told: Some(told),
        };
        Some(match (shard, from) {
            (ShardId(0), None) => page_of(vec![standing(0, offsets[0])], Some(next)),
            (ShardId(0), Some(from)) if from == next => {
                page_of(vec![standing(1, offsets[1])], None)
            }
            (ShardId(0), Some(from)) => panic!("{from:?} was not told"),
            _ => page_of(Vec::new(), None),
        })
    };
    Watched {
        standings: Arc::new(standings),
        ..watched()
    }
}

fn has_line(text: &str, line: &str) -> bool {
    text.lines().any(|found| found == line)
}

#[test]
fn a_group_is_behind_by_records_and_by_time() {
    let times = |shard: ShardId, places: &[(crate::types::PartitionId, Offset)]| {
        assert_eq!(places.len(), 1);
        assert_eq!(i32::from(shard.0), places[0].0.index.0, "asked who has it");
        Some(vec![Some(Waiting::Since(Timestamp(1_007_750)))])
    };
    let watched = Watched {
        times: Arc::new(times),
        ..watched_groups([3, 5])
    };
    let text = page(&console(watched), "/metrics");
    let of = |partition: &str| {
        format!("{{consumergroup=\"readers\",topic=\"orders\",partition=\"{partition}\"}}")
    };
    for line in [
        format!("kafka_consumergroup_current_offset{} 3", of("0")),
        format!("kafka_consumergroup_lag{} 2", of("0")),
        format!("kafka_consumergroup_lag_seconds{} 2.25", of("0")),
        format!("kafka_consumergroup_lag{} 0", of("1")),
        format!("kafka_consumergroup_lag_seconds{} 0", of("1")),
        format!("millstream_consumergroup_commit_timestamp_seconds{} 1000.5", of("1")),
        "kafka_consumergroup_lag_sum{consumergroup=\"readers\",topic=\"orders\"} 2".into(),
        "kafka_consumergroup_current_offset_sum{consumergroup=\"readers\",topic=\"orders\"} 8".into(),
        "kafka_consumergroup_members{consumergroup=\"readers\"} 2".into(),
        "millstream_consumergroup_state{consumergroup=\"readers\",state=\"Stable\",type=\"classic\"} 1".into(),
        "millstream_consumergroup_owner{consumergroup=\"readers\",topic=\"orders\",partition=\"0\",consumer_id=\"m-1\",client_id=\"cli\\\"ent\",host=\"/10.0.0.1\"} 1".into(),
        "millstream_consumergroups_cut 0".into(),
        "kafka_server_group_coordinator_metrics_group_count{protocol=\"classic\"} 1".into(),
        "kafka_server_group_coordinator_metrics_group_count{protocol=\"consumer\"} 0".into(),
        "kafka_server_group_coordinator_metrics_classic_group_count{state=\"Stable\"} 1".into(),
        "kafka_server_group_coordinator_metrics_classic_group_count{state=\"Empty\"} 0".into(),
        "kafka_server_group_coordinator_metrics_group_count{protocol=\"share\"} 0".into(),
        "kafka_server_group_coordinator_metrics_group_count{protocol=\"streams\"} 0".into(),
        "kafka_server_group_coordinator_metrics_share_group_count{state=\"Stable\"} 0".into(),
        "kafka_server_group_coordinator_metrics_streams_group_count{state=\"NotReady\"} 0".into(),
        "kafka_server_group_coordinator_metrics_offset_count 2".into(),
    ] {
        assert!(has_line(&text, &line), "{line} is missing:\n{text}");
    }
    let nobody =
        "millstream_consumergroup_owner{consumergroup=\"readers\",topic=\"orders\",partition=\"1\"";
    assert!(!text.contains(nobody));
}

#[test]
fn lag_begins_at_the_log_start_and_is_unknown_beyond_the_end() {
    let watched = Watched {
        times: Arc::new(|_, places| {
            assert!(matches!(places, [(_, Offset(2))]), "{places:?}");
            Some(vec![Some(Waiting::Since(Timestamp(1_008_000)))])
        }),
        ..watched_groups([1, 7])
    };
    let text = page(&console(watched), "/metrics");
    let of = |partition: &str| {
        format!("{{consumergroup=\"readers\",topic=\"orders\",partition=\"{partition}\"}}")
    };
    for (name, value) in [
        ("kafka_consumergroup_lag", 3),
        ("kafka_consumergroup_lag_seconds", 2),
    ] {
        assert!(
            has_line(&text, &format!("{name}{} {value}", of("0"))),
            "{text}"
        );
        assert!(!text.contains(&format!("{name}{}", of("1"))), "{text}");
    }
    assert!(has_line(&text, "millstream_consumergroup_lag_unknown 1"));
}

/// Clients commit -1 to say that there is none.
#[test]
fn where_no_offset_is_committed_there_is_no_lag() {
    let watched = Watched {
        times: Arc::new(|_, _| panic!("there is nothing to look up")),
        ..watched_groups([-1, 5])
    };
    let console = console(watched);
    let text = page(&console, "/metrics");
    for name in ["current_offset", "lag", "lag_seconds"] {
        let sample = format!("kafka_consumergroup_{name}{{consumergroup=\"readers\"");
        let partitions: Vec<&str> = text
            .lines()
            .filter(|line| line.starts_with(&sample))
            .collect();
        let is_second = partitions.len() == 1 && partitions[0].contains("partition=\"1\"");
        assert!(is_second, "{partitions:?}");
    }
    let sum = "{consumergroup=\"readers\",topic=\"orders\"}";
    assert!(has_line(
        &text,
        &format!("kafka_consumergroup_lag_sum{sum} 0")
    ));
    let document: serde_json::Value = serde_json::from_str(&page(&console, "/groups")).unwrap();
    let partition = &document["groups"][0]["partitions"][0];
    assert_eq!(partition["lag"], serde_json::Value::Null, "{partition}");
}

#[test]
fn the_time_of_a_place_is_looked_up_once() {
    static ASKED: AtomicUsize = AtomicUsize::new(0);
    let times = |_: ShardId, places: &[(crate::types::PartitionId, Offset)]| {
        ASKED.fetch_add(places.len(), Ordering::Relaxed);
        // The second cannot be told, and is asked for again.
        let told = places
            .iter()
            .map(|place| (place.0.index.0 == 0).then_some(Waiting::Since(Timestamp(1_000_000))));
        Some(told.collect())
    };
    let console = console(Watched {
        times: Arc::new(times),
        ..watched_groups([3, 3])
    });
    page(&console, "/metrics");
    assert_eq!(ASKED.load(Ordering::Relaxed), 2);
    let text = page(&console, "/metrics");
    assert_eq!(ASKED.load(Ordering::Relaxed), 3);
    let seconds =
        "kafka_consumergroup_lag_seconds{consumergroup=\"readers\",topic=\"orders\",partition=";
    assert!(has_line(&text, &format!("{seconds}\"0\"}} 10")), "{text}");
    assert!(!text.contains(&format!("{seconds}\"1\"")), "{text}");
}

/// A broker with the groups that `group` makes for each number below `count`, whose logs end at 1,000,000.
fn watched_many(count: i32, group: impl Fn(i32) -> Standing + Send + Sync + 'static) -> Watched {
    let standings = move |shard: ShardId, from: Option<Bookmark>| {
        let first = from.map_or(0, |from| from.coordinator.0);
        let end = if shard.0 == 0 { count } else { 0 };
        let next = (first + 1000 < end).then_some(Bookmark {
            coordinator: PartitionIndex(first + 1000),
            told: None,
        });
        let groups = (first..end.min(first + 1000)).map(&group);
        Some(page_of(groups.collect(), next))
    };
    let long = |shard| {
        let mut report = report(shard);
        report.logs[0].high_watermark = Offset(1_000_000);
        Some(report)
    };
    Watched {
        standings: Arc::new(standings),
        ask: Arc::new(move || vec![long(0), long(1)]),
        ..watched()
    }
}

#[test]
fn series_are_chosen_by_lag_and_every_group_has_its_sum() {
    const LIMIT: usize = limits::GROUP_OFFSETS_SHOWN_MAX;
    let watched = watched_many(LIMIT as i32 + 10, |at| Standing {
        group: format!("g-{at:05}").into(),
        ..standing(0, 1_000_000 - i64::from(at >= LIMIT as i32))
    });
    let text = page(&console(watched), "/metrics");
    let lines = |name: &'static str| text.lines().filter(move |line| line.starts_with(name));
    let behind = |name| lines(name).filter(|line| line.ends_with(" 1")).count();
    for (name, count) in [
        ("kafka_consumergroup_lag{", LIMIT),
        ("kafka_consumergroup_lag_sum{", LIMIT),
        ("millstream_consumergroup_lag_records{", LIMIT + 10),
    ] {
        assert_eq!((lines(name).count(), behind(name)), (count, 10), "{name}");
    }
    assert_eq!(lines("kafka_consumergroup_members{").count(), LIMIT);
    for line in [
        "millstream_consumergroups_cut 1",
        "millstream_consumergroups_unread 0",
        "kafka_server_group_coordinator_metrics_offset_count 20010",
    ] {
        assert!(has_line(&text, line), "{line}");
    }
}

#[test]
fn stopped_consumer_with_a_small_lag_is_shown_among_more_busy_ones_than_fit() {
    const BUSY: i32 = limits::GROUP_OFFSETS_SHOWN_MAX as i32 + 10;
    static SCRAPES: AtomicU64 = AtomicU64::new(0);
    let mut watched = watched_many(BUSY + 1, |at| {
        let moved = 100_000 * SCRAPES.load(Ordering::Relaxed) as i64;
        let offset = if at == BUSY {
            999_999
        } else {
            2 + moved + i64::from(at)
        };
        Standing {
            group: format!("g-{at:05}").into(),
            ..standing(0, offset)
        }
    });
    watched.times = Arc::new(|_, places| {
        let time = |offset: Offset| {
            Timestamp(if offset.0 == 999_999 {
                10_000
            } else {
                1_010_000
            })
        };
        Some(
            places
                .iter()
                .map(|place| Some(Waiting::Since(time(place.1))))
                .collect(),
        )
    });
    let console = console(watched);
    console.scrape();
    SCRAPES.fetch_add(1, Ordering::Relaxed);
    let lags = console.scrape().lags;
    let stopped = lags
        .partitions()
        .filter(|(_, it)| it.behind_ms == Some(1_000_000));
    assert_eq!(stopped.map(|(id, _)| id).collect::<Vec<_>>(), ["g-20010"]);
}

#[test]
fn programs_get_groups_as_json() {
    let watched = Watched {
        times: Arc::new(|_, _| Some(vec![Some(Waiting::Since(Timestamp(1_010_500)))])),
        ..watched_groups([3, 5])
    };
    let text = page(&console(watched), "/groups");
    let document: serde_json::Value = serde_json::from_str(&text).unwrap();
    assert_eq!(
        document,
        serde_json::json!({
            "node": 1,
            "cluster_id": "cluster",
            "groups": [{
                "group": "readers",
                "type": "classic",
                "state": "Stable",
                "members": 2,
                "partitions": [
                    {
                        "topic": "orders", "partition": 0, "offset": 3, "log_end": 5, "lag": 2,
                        // Written later than now, by somebody else's clock.
                        "behind_ms": 0, "committed_ms": 1_000_500,
                        "member": "m-1", "client_id": "cli\"ent", "host": "/10.0.0.1",
                    },
                    {
                        "topic": "orders", "partition": 1, "offset": 5, "log_end": 5, "lag": 0,
                        "behind_ms": 0, "committed_ms": 1_000_500,
                        "member": null, "client_id": null, "host": null,
                    },
                ],
            }],
            "is_cut": false,
        })
    );
}

#[test]
fn retention_says_when_segments_go_and_when_the_disk_is_full() {
    let console = console(watched());
    let text = page(&console, "/metrics");
    for line in [
        "kafka_log_log_retentionsizeinpercent{topic=\"orders\",partition=\"0\"} 40",
        "millstream_retention_next_timestamp_seconds{topic=\"orders\",partition=\"1\"} 1500",
        "millstream_retention_kept{topic=\"orders\",partition=\"0\",by=\"future-record\"} 1",
        "millstream_log_dir_free_bytes{log_dir=\"/data\"} 1000",
        // 5 bytes a second of each for 20 seconds, then of one: 20 + 800 / 5.
        "millstream_log_dir_full_timestamp_seconds{log_dir=\"/data\"} 1180",
        "millstream_segments_deleted_total 6",
    ] {
        assert!(text.lines().any(|it| it == line), "{line}");
    }
    // One of its partitions grows without end.
    assert!(!text.contains("millstream_retention_expected_bytes{"));
    let document: serde_json::Value = serde_json::from_str(&page(&console, "/retention")).unwrap();
    assert_eq!(document["log_dirs"][0]["full_ms"], 1_180_000);
    assert_eq!(document["partitions"][1]["next_ms"], 1_500_000);
    assert_eq!(document["partitions"][1]["kept_by_time_ms"], 1_400_000);
    assert_eq!(document["partitions"][1]["bytes_max"], 4_100);
}

#[test]
fn sums_are_omitted_when_a_shard_stops_responding_within_a_group() {
    let mut watched = watched_groups([3, 3]);
    let all_pages = watched.standings.clone();
    watched.standings =
        Arc::new(move |shard, from| all_pages(shard, None).filter(|_| from.is_none()));
    let text = page(&console(watched), "/metrics");
    assert!(text.contains("kafka_consumergroup_lag{"));
    for partial in ["lag_sum{", "current_offset_sum{", "metrics_offset_count"] {
        assert!(!text.contains(partial), "{partial}");
    }
}
