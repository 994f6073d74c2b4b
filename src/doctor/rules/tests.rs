//! Each rule on both sides of its threshold, starting from a healthy cluster.

use super::{Kind, Tool};
use crate::finding::Finding;
use crate::observation::{Broker, Disk, Group, Member, Membership, Observation, Partition, Topic};
use crate::open_transaction::OpenTransaction;
use crate::quorum::QuorumState;
use crate::report::Check::{self, *};
use crate::report::Severity;
use millstream_client::Error;
use millstream_client::diagnostics::{
    ClientActivity, Diagnostics, Oversized, PartitionLoad, Rebalance, RebalanceCause,
};
use millstream_client::internal::{
    LogDir, MIN_ISR, Marks, OffsetRange, PartitionState, SickReplica, Snapshot, TopicState,
    Transaction,
};
use millstream_formats::types::{LeaderEpoch, NodeId, Timestamp, TopicId};
use millstream_formats::wire::{DescribedProducer, ErrorCode};

const NOW_MS: i64 = 1_800_000_000_000;
const NONE: [Check; 0] = [];

fn findings(seen: &Observation) -> Vec<Finding> {
    let mut findings = super::findings(seen, Tool::Doctor);
    findings.sort_by_key(|finding| (finding.severity, finding.check));
    findings
}

fn series(at: impl Fn(f64) -> f64) -> Vec<i64> {
    (0..25)
        .map(|sample| at(f64::from(sample) / 2.0) as i64)
        .collect()
}

/// The commits of a consumer that starts `lag` behind, reads at `rate`, and commits every `period` seconds.
fn commits(lag: f64, rate: f64, period: f64, phase: f64) -> Vec<i64> {
    series(|time| 1e6 - lag + rate * (((time + phase) / period).floor() * period - phase))
}

/// Three brokers, and a group that keeps up with 1,000 records/s on each of two partitions.
fn healthy() -> Observation {
    let broker = |node| {
        let at = |monotonic_us| Diagnostics {
            node,
            monotonic_us,
            ..Diagnostics::default()
        };
        let broker = Broker {
            diagnostics: Some([at(0), at(10_000_000)]),
            page_cache_bytes: Some(1 << 30),
            ..Broker::default()
        };
        (node, broker)
    };
    let partition = || Partition {
        leader: Some(1),
        replicas: vec![1, 2, 3],
        ends: series(|time| 1e6 + 1e3 * time),
        start: Some(0),
        bytes: Some(101_200_000),
        first_safe: Some(0),
        ..Partition::default()
    };
    let configs = [
        ("cleanup.policy", "delete"),
        ("retention.ms", "3600000"),
        ("retention.bytes", "-1"),
        ("max.message.bytes", "1000"),
        ("min.insync.replicas", "2"),
    ];
    let topic = Topic {
        configs: configs
            .map(|(name, value)| (name.into(), value.into()))
            .into(),
        partitions: [(0, partition()), (1, partition())].into(),
    };
    let member = |index| Member {
        assignment: vec![("orders".into(), index)],
        ..Member::default()
    };
    let membership = Membership {
        is_stable: true,
        members: vec![member(0), member(1)],
    };
    let group = Group {
        memberships: [membership.clone(), membership],
        commits: [(("orders".into(), 0), commits(10.0, 1e3, 5.0, 1.0))].into(),
        ..Group::default()
    };
    Observation {
        now_ms: NOW_MS,
        samples: (0..25).map(|sample| f64::from(sample) / 2.0).collect(),
        brokers: [1, 2, 3].map(broker).into(),
        topics: [("orders".into(), topic)].into(),
        groups: [("billing".into(), group)].into(),
        snapshot: Snapshot {
            marks: Some(Ok(Marks::default())),
            ..Snapshot::default()
        },
        ..Observation::default()
    }
}

/// The checks that fire after a change.
fn fired(change: impl FnOnce(&mut Observation)) -> Vec<Check> {
    let mut seen = healthy();
    change(&mut seen);
    findings(&seen)
        .iter()
        .map(|finding| finding.check)
        .collect()
}

impl Observation {
    fn broker(&mut self) -> &mut Broker {
        self.brokers.get_mut(&1).unwrap()
    }

    fn group(&mut self) -> &mut Group {
        self.groups.get_mut("billing").unwrap()
    }

    fn commit(&mut self, commits: Vec<i64>) {
        self.group().commits.insert(("orders".into(), 0), commits);
    }

    fn first(&mut self) -> &mut Partition {
        self.partition_mut("orders", 0).unwrap()
    }

    fn marked(&mut self) -> &mut Marks {
        self.snapshot.marks.as_mut().unwrap().as_mut().unwrap()
    }

    /// Leaves the first partition with this ISR, whose first member leads it, for the whole interval.
    fn shrink(&mut self, in_sync: &[i32]) {
        let partition = PartitionState {
            index: 0,
            leader: in_sync.first().copied().map(NodeId),
            leader_epoch: LeaderEpoch(0),
            replicas: vec![1, 2, 3],
            in_sync: in_sync.to_vec(),
            offline: Vec::new(),
        };
        self.first().is_offline = partition.is_offline();
        self.first().out_of_sync = partition.out_of_sync().collect();
        let topic = TopicState {
            name: "orders".into(),
            id: TopicId::default(),
            internal: false,
            partitions: vec![partition],
            error: ErrorCode::NONE,
        };
        let configs = [(MIN_ISR.to_owned(), "2".to_owned())].into_iter().collect();
        self.snapshot
            .topic_configs
            .insert("orders".into(), Ok(configs));
        self.snapshot.topics.insert("orders".into(), topic);
    }

    fn set(&mut self, name: &str, value: &str) {
        let configs = &mut self.topics.get_mut("orders").unwrap().configs;
        configs.insert(name.into(), value.into());
    }

    fn reports(&mut self, node: i32) -> &mut [Diagnostics; 2] {
        let broker = self.brokers.get_mut(&node).unwrap();
        broker.diagnostics.as_mut().unwrap()
    }
}

#[test]
fn healthy_and_empty_clusters_have_no_findings() {
    assert_eq!(fired(|_| {}), NONE);
    assert_eq!(fired(|seen| *seen = Observation::default()), NONE);
}

#[test]
fn kind_tells_apart_the_findings_of_one_check() {
    use Severity::{Critical, Degraded, Warning};
    let only = |change: fn(&mut Observation)| {
        let mut seen = healthy();
        change(&mut seen);
        let [finding] = <[_; 1]>::try_from(findings(&seen)).unwrap();
        assert_eq!(finding.check, UnavailableReplicas);
        (finding.kind, finding.severity, finding.resource)
    };
    assert_eq!(
        only(|seen| seen.shrink(&[1, 2])),
        (Kind::UnderReplicated, Degraded, "cluster")
    );
    assert_eq!(
        only(|seen| seen.shrink(&[1])),
        (Kind::UnderMinIsr, Critical, "cluster")
    );
    assert_eq!(
        only(|seen| seen.shrink(&[])),
        (Kind::OfflinePartitions, Critical, "cluster")
    );
    assert_eq!(
        only(|seen| seen.quorum = Some(QuorumState::Leaderless(Error::Network("timed out".into())))),
        (Kind::NoActiveController, Critical, "cluster")
    );
    assert_eq!(
        only(|seen| seen.broker().health.clock_ahead_ms = 90_000),
        (Kind::WrongClock, Warning, "broker")
    );
    assert_eq!(
        only(|seen| seen.broker().health.corrupt = vec![OffsetRange::default()]),
        (Kind::CorruptRecords, Critical, "broker")
    );
    assert_eq!(
        only(|seen| seen.broker().health.sick = vec![SickReplica::default()]),
        (Kind::StalledOrFullDisk, Warning, "broker")
    );
}

#[test]
fn a_partition_that_degrades_during_the_interval_is_not_reported() {
    let degrade_late = |seen: &mut Observation| {
        seen.shrink(&[1]);
        seen.first().out_of_sync.clear();
    };
    assert_eq!(fired(degrade_late), NONE);
}

#[test]
fn only_the_full_disk_of_the_broker_to_drain_is_excused() {
    let kinds = |usable_bytes, to_drain, tool| {
        let mut seen = healthy();
        let dir = LogDir {
            path: "/a".into(),
            error: ErrorCode::NONE,
            is_cordoned: false,
            total_bytes: 1 << 30,
            usable_bytes,
            replicas: Vec::new(),
        };
        seen.snapshot.log_dirs.insert(3, Ok(vec![dir]));
        seen.shrink(&[1, 2]);
        seen.to_drain = to_drain;
        Vec::from_iter(super::findings(&seen, tool).iter().map(|it| it.kind))
    };
    let both = [Kind::FullLogDir, Kind::UnderReplicated];
    for tool in [Tool::Doctor, Tool::Health, Tool::Console] {
        assert_eq!(kinds(0, None, tool), both);
    }
    assert_eq!(kinds(0, Some(3), Tool::Maintenance), []);
    assert_eq!(kinds(0, Some(2), Tool::Maintenance), both);
    assert_eq!(kinds(1 << 29, Some(3), Tool::Maintenance), both[1..]);
}

#[test]
fn idle_member_is_reported_only_if_it_stays_idle() {
    let idle_at = |moments: &[usize]| {
        fired(|seen| {
            for moment in moments {
                seen.group().memberships[*moment]
                    .members
                    .push(Member::default());
            }
        })
    };
    assert_eq!(idle_at(&[0, 1]), [IdleConsumers]);
    assert_eq!(idle_at(&[1]), NONE);
}

#[test]
fn timeouts_are_told_from_crashes_restarts_and_resubscriptions() {
    use RebalanceCause as Cause;
    let after = |events: &[(Cause, i64, bool)]| {
        let events = events
            .iter()
            .map(|&(cause, seconds_ago, rejoined)| Rebalance {
                at_ms: NOW_MS - seconds_ago * 1000,
                cause,
                rejoined,
                timeout_ms: 10_000,
                ..Rebalance::default()
            });
        fired(|seen| seen.reports(1)[1].rebalances.extend(events))
    };
    let timeout = |seconds_ago| (Cause::SessionTimeout, seconds_ago, false);
    assert_eq!(after(&[timeout(60), timeout(5)]), [SessionTimeout]);
    assert_eq!(after(&[timeout(1000), timeout(5)]), NONE);
    assert_eq!(
        after(&[(Cause::MaxPollInterval, 5, false)]),
        [MaxPollInterval]
    );
    let cycles = |stay: i64, rejoined| {
        let cycle = |at| {
            [
                (Cause::Join, at, false),
                (Cause::Leave, at - stay, rejoined),
            ]
        };
        after(&[cycle(100), cycle(50)].concat())
    };
    assert_eq!(cycles(11, true), [MaxPollInterval]);
    assert_eq!(cycles(11, false), NONE);
    assert_eq!(cycles(9, true), NONE);
}

#[test]
fn commit_intervals_do_not_look_like_growing_lag() {
    for period in [0.1, 1.0, 3.3, 5.0, 7.0, 30.0, 60.0] {
        for phase in (0..20).map(|step| f64::from(step) * period / 20.0) {
            let with = |lag, rate| fired(|seen| seen.commit(commits(lag, rate, period, phase)));
            for (lag, rate) in [(0.0, 1e3), (50_000.0, 1e3), (30_000.0, 1.5e3)] {
                assert_eq!(with(lag, rate), NONE, "{period} {phase} {lag} {rate}");
            }
            if period <= 5.0 {
                assert_eq!(with(50_000.0, 600.0), [GrowingLag], "{period} {phase}");
            }
        }
    }
}

#[test]
fn stalled_group_is_reported_only_with_members() {
    let stall = |seen: &mut Observation| seen.commit(series(|_| 500_000.0));
    assert_eq!(fired(stall), [GrowingLag]);
    let without_members = fired(|seen| {
        stall(seen);
        seen.group().memberships = Default::default();
    });
    assert_eq!(without_members, NONE);
}

#[test]
fn offsets_of_an_unsubscribed_topic_are_no_lag() {
    let reading = |topic: &str| {
        fired(|seen| {
            seen.commit(series(|_| 500_000.0));
            seen.first().start = Some(520_000);
            for membership in &mut seen.group().memberships {
                for member in &mut membership.members {
                    member.assignment[0].0 = topic.into();
                }
            }
        })
    };
    assert_eq!(reading("orders"), [LagNearRetention, GrowingLag]);
    assert_eq!(reading("invoices"), NONE);
}

#[test]
fn unread_records_near_or_past_retention() {
    let behind = |change: fn(&mut Observation)| {
        let mut seen = healthy();
        seen.commit(commits(500_000.0, 1e3, 5.0, 0.0));
        change(&mut seen);
        Vec::from_iter(
            findings(&seen)
                .iter()
                .map(|finding| (finding.check, finding.severity)),
        )
    };
    let warning = [(LagNearRetention, Severity::Warning)];
    assert_eq!(behind(|seen| seen.first().first_safe = Some(510_001)), []);
    assert_eq!(
        behind(|seen| seen.first().first_safe = Some(520_000)),
        warning
    );
    assert_eq!(behind(|seen| seen.set("retention.bytes", "70000000")), []);
    assert_eq!(
        behind(|seen| seen.set("retention.bytes", "60000000")),
        warning
    );
    assert_eq!(
        behind(|seen| seen.first().start = Some(520_000)),
        [(LagNearRetention, Severity::Critical)]
    );
    let compacted = behind(|seen| {
        seen.first().start = Some(520_000);
        seen.set("cleanup.policy", "compact");
    });
    assert_eq!(compacted, []);
    assert_eq!(
        behind(|seen| seen.brokers.get_mut(&1).unwrap().page_cache_bytes = Some(90_000_000)),
        [(LagBeyondPageCache, Severity::Warning)]
    );
}

#[test]
fn partition_is_hot_only_if_it_stays_hot() {
    let with = |ends: fn(f64) -> f64| {
        fired(|seen| seen.partition_mut("orders", 1).unwrap().ends = series(ends))
    };
    assert_eq!(with(|time| 5e3 * time), [HotPartition]);
    assert_eq!(with(|time| 3e3 * time), NONE);
    assert_eq!(with(|time| 5e4 * time.min(6.0) + 1e3 * time), NONE);
}

#[test]
fn batches_are_tiny_only_at_a_high_rate() {
    let with = |batches_in, records_in, bytes_in| {
        fired(|seen| {
            let [first, last] = seen.reports(1);
            first.partitions.push(PartitionLoad::default());
            last.partitions.push(PartitionLoad {
                batches_in,
                records_in,
                bytes_in,
                ..PartitionLoad::default()
            });
        })
    };
    assert_eq!(with(3_000, 3_000, 300_000), [SmallBatches]);
    assert_eq!(with(2_000, 2_000, 200_000), NONE);
    assert_eq!(with(3_000, 9_000, 300_000), NONE);
    assert_eq!(with(3_000, 3_000, 30_000_000), NONE);
    assert_eq!(with(0, 0, 0), NONE);
}

#[test]
fn oversized_records_are_reported_until_the_limit_is_raised() {
    let with_limit = |limit| {
        fired(|seen| {
            seen.set("max.message.bytes", limit);
            seen.reports(1)[1].oversized.push(Oversized {
                limit: "max.message.bytes".into(),
                topic: Some("orders".into()),
                largest_bytes: 2_000,
                last_at_ms: NOW_MS,
                ..Oversized::default()
            });
        })
    };
    assert_eq!(with_limit("1999"), [OversizedRecords]);
    assert_eq!(with_limit("2000"), NONE);
}

#[test]
fn replication_is_judged_by_what_the_brokers_allow() {
    for (brokers, factor, min_insync, is_weak) in [
        (1, 1, "1", false),
        (2, 1, "1", true),
        (2, 2, "1", false),
        (2, 2, "2", true),
        (3, 2, "1", true),
        (3, 3, "1", true),
        (3, 3, "2", false),
        (3, 3, "3", true),
    ] {
        let checks = fired(|seen| {
            seen.brokers.retain(|node, _| *node <= brokers);
            seen.set("min.insync.replicas", min_insync);
            for index in 0..2 {
                seen.partition_mut("orders", index)
                    .unwrap()
                    .replicas
                    .truncate(factor);
            }
        });
        assert_eq!(
            checks == [WeakReplication],
            is_weak,
            "{brokers} {factor} {min_insync}"
        );
    }
    assert_eq!(fired(|seen| seen.shrink(&[1, 2])), [UnavailableReplicas]);
}

#[test]
fn stranded_client_is_told_from_an_idle_one() {
    let asking = |lookups, seconds: i64, advertised: &str| ClientActivity {
        client_host: "10.0.0.7".into(),
        advertised: advertised.into(),
        lookups,
        first_lookup_at_ms: NOW_MS - seconds * 1000,
        last_lookup_at_ms: NOW_MS,
        ..ClientActivity::default()
    };
    let with = |client: ClientActivity, change: fn(&mut Observation)| {
        fired(|seen| {
            seen.reports(1)[1].clients.push(client);
            change(seen);
        })
    };
    let stranded = || asking(10, 20, "kafka:9092");
    assert_eq!(with(stranded(), |_| {}), [AdvertisedAddress]);
    assert_eq!(with(asking(10, 3_000, "kafka:9092"), |_| {}), NONE);
    assert_eq!(with(asking(1, 20, "kafka:9092"), |_| {}), NONE);
    assert_eq!(
        with(asking(1, 20, "localhost:9092"), |_| {}),
        [AdvertisedAddress]
    );
    assert_eq!(with(stranded(), |seen| seen.first().leader = None), NONE);
    assert_eq!(
        with(stranded(), |seen| seen.reports(2)[1].clients_truncated =
            true),
        NONE
    );
    let works_elsewhere = |seen: &mut Observation| {
        seen.reports(2)[1].clients.push(ClientActivity {
            client_host: "10.0.0.7".into(),
            is_active: true,
            ..ClientActivity::default()
        });
    };
    assert_eq!(with(stranded(), works_elsewhere), NONE);
    let neighbour_works = |seen: &mut Observation| {
        seen.reports(1)[1].clients.push(ClientActivity {
            client_id: "neighbour".into(),
            client_host: "10.0.0.7".into(),
            is_active: true,
            ..ClientActivity::default()
        });
    };
    assert_eq!(with(asking(1, 20, "localhost:9092"), neighbour_works), NONE);
    assert_eq!(with(stranded(), neighbour_works), [AdvertisedAddress]);
}

#[test]
fn reads_from_disk_are_reported_unless_they_are_the_consoles() {
    let by = |client_id: &str| {
        fired(|seen| {
            seen.reports(1)[1].clients.push(ClientActivity {
                client_id: client_id.into(),
                page_cache_misses: 10,
                last_miss_at_ms: NOW_MS,
                ..ClientActivity::default()
            });
        })
    };
    assert_eq!(by("replay"), [LagBeyondPageCache]);
    assert_eq!(by("millstream-console"), NONE);
}

#[test]
fn transaction_is_reported_when_it_is_old_or_hangs() {
    let severities = |seconds: i64, is_listed: bool| {
        let mut seen = healthy();
        seen.blockers.push(OpenTransaction {
            topic: "orders".into(),
            partition: 0,
            producer: DescribedProducer {
                producer_id: 7,
                current_txn_start_offset: 5,
                last_timestamp: NOW_MS - seconds * 1000,
                ..DescribedProducer::default()
            },
            owner: is_listed.then(|| Transaction {
                id: "payments".into(),
                coordinator: NodeId(1),
                state: "Ongoing".into(),
                producer_id: 7,
                producer_epoch: 0,
                timeout_ms: 60_000,
                started: Timestamp(NOW_MS - seconds * 1000),
                partitions: [("orders".to_owned(), vec![0])].into_iter().collect(),
            }),
            is_unknown: false,
        });
        Vec::from_iter(findings(&seen).iter().map(|finding| finding.severity))
    };
    assert_eq!(severities(29, true), []);
    assert_eq!(severities(30, true), [Severity::Warning]);
    assert_eq!(severities(30, false), [Severity::Critical]);
}

/// The fixes for a cluster with so many more partitions of each leader and list of replicas.
fn fixes(layout: &[(usize, i32, &[i32])], change: impl FnOnce(&mut Observation)) -> String {
    let mut seen = healthy();
    let partitions = layout.iter().flat_map(|&(count, leader, replicas)| {
        (0..count).map(move |_| Partition {
            leader: Some(leader),
            replicas: replicas.to_vec(),
            ..Partition::default()
        })
    });
    let topic = Topic {
        partitions: (0..).zip(partitions).collect(),
        ..Topic::default()
    };
    seen.topics.insert("many".into(), topic);
    change(&mut seen);
    findings(&seen).into_iter().map(|it| it.fix).collect()
}

#[test]
fn skewed_leaders_are_reported_unless_the_cluster_is_small_or_changing() {
    let led_by = |count, [first, second, third]: [i32; 3]| -> [(usize, i32, &[i32]); 3] {
        [
            (count, first, &[1, 2, 3]),
            (count, second, &[2, 3, 1]),
            (count, third, &[3, 1, 2]),
        ]
    };
    assert_eq!(fixes(&led_by(20, [1, 2, 3]), |_| {}), "");
    assert_eq!(fixes(&led_by(4, [1, 1, 1]), |_| {}), "");
    let skewed = led_by(20, [1, 2, 1]);
    assert!(fixes(&skewed, |_| {}).contains("`millstream cluster elect`"));
    assert!(fixes(&[(60, 1, &[1, 2, 3])], |_| {}).contains("`millstream cluster balance`"));
    let excuses: [fn(&mut Observation); 4] = [
        |seen| seen.first().has_moved = true,
        |seen| seen.first().out_of_sync = vec![3],
        |seen| seen.marked().maintenance = vec![3],
        |seen| seen.snapshot.marks = None,
    ];
    for excuse in excuses {
        assert!(!fixes(&skewed, excuse).contains("cluster elect"));
    }
}

#[test]
fn empty_broker_is_reported_unless_there_is_little_to_give_or_it_is_leaving() {
    let with = |count, decommission| {
        fixes(
            &[
                (count, 1, &[1, 2, 3]),
                (count, 2, &[2, 3, 1]),
                (count, 3, &[3, 1, 2]),
            ],
            |seen| {
                seen.brokers.insert(4, Broker::default());
                seen.marked().decommission = decommission;
            },
        )
    };
    assert!(with(20, vec![]).contains("`millstream cluster move --fill 4`"));
    assert_eq!(with(20, vec![4]), "");
    assert_eq!(with(3, vec![]), "");
}

#[test]
fn disks_are_uneven_only_if_a_move_would_free_much_of_one() {
    let disk = |path: &str, total_bytes, log_bytes, largest_log_bytes| Disk {
        path: path.into(),
        is_cordoned: false,
        total_bytes,
        log_bytes,
        largest_log_bytes,
    };
    let on_two_brokers = |disks: [Disk; 2]| {
        fixes(&[], |seen| {
            for (broker, disk) in seen.brokers.values_mut().zip(disks) {
                broker.disks = vec![disk];
            }
        })
    };
    let on_one_broker = |disks: [Disk; 2]| {
        fixes(&[], |seen| {
            seen.brokers.get_mut(&2).unwrap().disks = disks.into()
        })
    };
    let uneven = || [disk("/a", 1e12, 6e11, 1e10), disk("/b", 1e12, 3e11, 1e10)];
    assert!(on_two_brokers(uneven()).contains("`millstream cluster balance`"));
    assert!(on_one_broker(uneven()).contains("move --broker 2 --from /a --to /b"));
    let mut cordoned = uneven();
    cordoned[1].is_cordoned = true;
    assert_eq!(on_one_broker(cordoned), "");
    for harmless in [
        [disk("/a", 1e12, 1e11, 1e9), disk("/b", 1e12, 0.0, 0.0)],
        [disk("/a", 1e12, 6e11, 5e11), disk("/b", 1e12, 1e11, 1e10)],
        // Every broker may have to hold every partition.
        [disk("/a", 1e12, 6e11, 1e10), disk("/b", 4e12, 6e11, 1e10)],
    ] {
        assert_eq!(on_two_brokers(harmless), "");
    }
}
