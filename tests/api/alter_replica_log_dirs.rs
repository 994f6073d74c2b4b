//! AlterReplicaLogDirs: a partition moves to another log directory of its broker, or stays where it is.

mod copies;

use crate::broker::{self, Broker, Directory};
use crate::client::{Client, produce_request, versions};
use crate::command_line::run_at;
use crate::members::until;
use crate::records::batch;
use millstream::wire::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse, ApiKey, DescribeLogDirsRequest, DescribeLogDirsResponse,
    ErrorCode, ProduceResponse,
};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

const NEWEST: i16 = 2;

pub fn alter(
    client: &mut Client,
    version: i16,
    path: &str,
    topic: &str,
    partition: i32,
) -> ErrorCode {
    let request = AlterReplicaLogDirsRequest {
        dirs: vec![AlterReplicaLogDir {
            path: path.to_string().into(),
            topics: vec![AlterReplicaLogDirTopic {
                name: topic.to_string().into(),
                partitions: vec![partition],
            }],
        }],
    };
    let response: AlterReplicaLogDirsResponse = client.call(version, &request);
    assert_eq!(response.results[0].topic_name, topic);
    let result = &response.results[0].partitions[0];
    assert_eq!(result.partition_index, partition);
    result.error_code
}

#[test]
fn every_version_leaves_a_partition_where_it_is() {
    let broker = broker::shared();
    let topic = broker.topic("move-dirs", 4);
    let data = broker.partition(&topic, 0);
    let data = data.parent().unwrap().to_str().unwrap();
    let mut client = broker.client();
    for version in versions(ApiKey::ALTER_REPLICA_LOG_DIRS) {
        for partition in 0..4 {
            let error = alter(&mut client, version, data, &topic.name, partition);
            assert_eq!(error, ErrorCode::NONE);
        }
    }
    let error = alter(&mut client, NEWEST, data, &topic.name, 4);
    assert_eq!(error, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    let error = alter(&mut client, NEWEST, data, "move-dirs-nowhere", 0);
    assert_eq!(error, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    let error = alter(&mut client, NEWEST, "/no/such/dir", &topic.name, 0);
    assert_eq!(error, ErrorCode::LOG_DIR_NOT_FOUND);
    let error = alter(&mut client, NEWEST, data, &"n".repeat(249), 0);
    assert_eq!(error, ErrorCode::INVALID_TOPIC_EXCEPTION);
}

/// A broker with two log directories.
struct Two {
    directory: Directory,
    dirs: [PathBuf; 2],
}

impl Two {
    fn new() -> Two {
        let directory = Directory::new();
        let dirs = [directory.data(), directory.path().join("second")];
        Two { directory, dirs }
    }

    /// The directories of a stopped broker whose only partition has `lines(0..10)`.
    fn with_ten_records() -> Two {
        let two = Two::new();
        let broker = two.start(&[]);
        broker.topic("t", 1);
        run_at(&broker, &["produce", "t"], lines(0..10).as_bytes()).ok();
        broker.stop();
        two
    }

    fn log_dirs(&self) -> String {
        let [first, second] = &self.dirs;
        format!("log.dirs={},{}", first.display(), second.display())
    }

    fn start(&self, more: &[&str]) -> Broker {
        let dirs = self.log_dirs();
        // A start finds what a move has left, and keeps it for these delays.
        let delays = [
            "log.segment.delete.delay.ms=0",
            "log.initial.task.delay.ms=0",
        ];
        let settings = [&dirs, "node.id=1", "num.shards=2", delays[0], delays[1]];
        Broker::start(&self.directory, &[&settings, more].concat())
    }

    /// Which of the two has the partition; `None` while both or none have.
    fn place(&self, name: &str) -> Option<usize> {
        let has = self.dirs.each_ref().map(|it| it.join(name).is_dir());
        match has {
            [true, false] => Some(0),
            [false, true] => Some(1),
            _ => None,
        }
    }

    fn move_to(&self, broker: &Broker, partition: i32, to: usize) -> ErrorCode {
        let path = self.dirs[to].to_str().unwrap();
        // The previous move may have renamed the directory and not yet opened the log.
        until(
            || alter(&mut broker.client(), NEWEST, path, "t", partition),
            |error| *error != ErrorCode::REPLICA_NOT_AVAILABLE,
        )
    }

    /// Directories of copies and of what is being deleted.
    fn remains(&self) -> usize {
        self.count("-future") + self.count("-delete")
    }

    /// How many directories of the topic have this suffix.
    fn count(&self, suffix: &str) -> usize {
        let entries = self
            .dirs
            .iter()
            .flat_map(|it| std::fs::read_dir(it).unwrap());
        let names = entries.map(|it| it.unwrap().file_name().into_string().unwrap());
        names
            .filter(|it| it.starts_with("t-") && it.ends_with(suffix))
            .count()
    }
}

fn lines(range: std::ops::Range<u32>) -> String {
    range
        .map(|it| format!("{it} {}\n", "x".repeat(200)))
        .collect()
}

fn consume(broker: &Broker) -> String {
    let all = ["consume", "t", "-p", "0", "--from", "beginning", "--exit"];
    run_at(broker, &all, b"").ok()
}

#[test]
fn a_partition_moves_to_another_directory_while_it_is_written_and_read() {
    let two = Two::new();
    let broker = two.start(&[]);
    broker.topic_with("t", 2, &[("segment.bytes", "1048576")]);
    let produce = ["produce", "t", "-p", "0"];
    run_at(&broker, &produce, lines(0..20_000).as_bytes()).ok();
    let (from, other) = (two.place("t-0").unwrap(), two.place("t-1").unwrap());
    let mut written = 20_000;
    for to in [1 - from, from] {
        assert_eq!(two.move_to(&broker, 0, to), ErrorCode::NONE);
        while two.place("t-0") != Some(to) {
            run_at(&broker, &produce, lines(written..written + 500).as_bytes()).ok();
            written += 500;
            assert!(written < 500_000, "it does not move: {}", broker.said());
        }
        run_at(&broker, &produce, lines(written..written + 1).as_bytes()).ok();
        written += 1;
        assert!(consume(&broker) == lines(0..written), "records are missing");
    }
    assert_eq!(two.place("t-1"), Some(other));
    until(|| two.remains(), |count| *count == 0);
    broker.stop();
    let broker = two.start(&[]);
    assert!(consume(&broker) == lines(0..written), "records are missing");
    broker.stop();
}

#[test]
fn no_produce_fails_or_is_reordered_while_its_partition_moves() {
    const IN_FLIGHT: i32 = 20;
    let two = Two::new();
    let broker = two.start(&[]);
    // Batches are converted in a pool for the second topic.
    let topics = [
        broker.topic("t", 1),
        broker.topic_with("zipped", 1, &[("compression.type", "lz4")]),
    ];
    for topic in &topics {
        let (name, mut client) = (format!("{}-0", topic.name), broker.client());
        let request = produce_request(1, topic, vec![(0, batch(&["value"]))]);
        let mut next_offset = 0;
        let mut produce = || {
            (0..IN_FLIGHT).for_each(|_| client.send(9, &request));
            for back in (0..IN_FLIGHT).rev() {
                let response: ProduceResponse = client.receive_earlier(9, back);
                let result = &response.responses[0].partition_responses[0];
                assert_eq!(
                    (result.error_code, result.base_offset),
                    (ErrorCode::NONE, next_offset)
                );
                next_offset += 1;
            }
        };
        let from = two.place(&name).unwrap();
        for to in [1 - from, from] {
            let path = two.dirs[to].to_str().unwrap();
            std::thread::scope(|scope| {
                let moving = scope.spawn(|| {
                    until(
                        || alter(&mut broker.client(), NEWEST, path, &topic.name, 0),
                        |error| *error == ErrorCode::NONE,
                    );
                    until(|| two.place(&name), |place| *place == Some(to));
                });
                while !moving.is_finished() {
                    produce();
                }
            });
            produce();
        }
    }
}

#[test]
fn a_move_is_slow_if_it_is_to_be_and_can_be_called_off() {
    let two = Two::new();
    let broker = two.start(&[]);
    broker.topic("t", 1);
    let input = lines(0..30_000);
    run_at(&broker, &["produce", "t"], input.as_bytes()).ok();
    let from = two.place("t-0").unwrap();
    let slow = "replica.alter.log.dirs.io.max.bytes.per.second=100000";
    run_at(
        &broker,
        &["configs", "alter", "broker", "1", "--set", slow],
        b"",
    )
    .ok();
    assert_eq!(two.move_to(&broker, 0, 1 - from), ErrorCode::NONE);
    let future = || {
        let all = DescribeLogDirsRequest { topics: None };
        let response: DescribeLogDirsResponse = broker.client().call(4, &all);
        let topics = response.results[1 - from].topics.iter();
        let partitions = topics.flat_map(|it| &it.partitions);
        let copies = partitions.filter(|it| it.is_future_key);
        copies.map(|it| (it.partition_size, it.offset_lag)).next()
    };
    until(future, |it| it.is_some_and(|(size, _)| size > 0));
    let (size, lag) = future().unwrap();
    assert!(
        size < input.len() as i64 / 2 && (15_000..30_000).contains(&lag),
        "{size} {lag}"
    );
    assert_eq!(two.move_to(&broker, 0, from), ErrorCode::NONE);
    assert_eq!(future(), None);
    until(|| two.remains(), |count| *count == 0);
    assert_eq!(two.place("t-0"), Some(from));
    // One that is to take no new partitions takes none that moves either.
    broker.stop();
    let cordoned = format!("cordoned.log.dirs={}", two.dirs[1 - from].display());
    let broker = two.start(&[&cordoned]);
    let error = two.move_to(&broker, 0, 1 - from);
    assert_eq!(error, ErrorCode::INVALID_REPLICA_ASSIGNMENT);
    broker.stop();
}

#[test]
fn small_partition_is_throttled_and_moves_once_the_throttle_is_lifted() {
    const RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
    let two = Two::with_ten_records();
    let broker = two.start(&[]);
    let (slow, fast) = (format!("{RATE}=1"), format!("{RATE}=1000000"));
    let configure = |change: [&str; 2]| {
        let arguments = [&["configs", "alter", "broker", "1"], &change[..]].concat();
        run_at(&broker, &arguments, b"").ok();
    };
    for lift in [["--set", &fast], ["--delete", RATE]] {
        let from = until(|| two.place("t-0"), Option::is_some).unwrap();
        configure(["--set", &slow]);
        assert_eq!(two.move_to(&broker, 0, 1 - from), ErrorCode::NONE);
        let copied = || {
            let all = DescribeLogDirsRequest { topics: None };
            let response: DescribeLogDirsResponse = broker.client().call(4, &all);
            let topics = response.results[1 - from].topics.iter();
            let partitions = topics.flat_map(|topic| &topic.partitions);
            partitions.map(|it| it.partition_size).sum::<i64>()
        };
        let bytes = until(copied, |bytes| *bytes > 0);
        assert!(bytes < 1000, "{bytes} bytes at one a second");
        configure(lift);
        until(|| two.place("t-0"), |place| *place == Some(1 - from));
        until(|| two.remains(), |count| *count == 0);
    }
    assert_eq!(consume(&broker), lines(0..10));
}

#[test]
fn replica_is_created_in_the_directory_that_was_named_before_it_existed() {
    let two = Two::new();
    let broker = two.start(&[]);
    for (topic, log_dir) in [("first", 0), ("second", 1)] {
        // The later request counts.
        for to in [1 - log_dir, log_dir] {
            let path = two.dirs[to].to_str().unwrap();
            for partition in 0..8 {
                let error = alter(&mut broker.client(), NEWEST, path, topic, partition);
                assert_eq!(error, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
            }
        }
        broker.topic(topic, 8);
        for partition in 0..8 {
            assert_eq!(two.place(&format!("{topic}-{partition}")), Some(log_dir));
        }
    }
}

#[test]
fn index_cache_of_tiered_storage_is_left_alone() {
    let two = Two::with_ten_records();
    let caches = two
        .dirs
        .each_ref()
        .map(|it| it.join("remote-log-index-cache"));
    for cache in &caches {
        std::fs::create_dir(cache).unwrap();
        std::fs::write(cache.join("0_segment.index"), "").unwrap();
    }
    let broker = two.start(&[]);
    assert_eq!(consume(&broker), lines(0..10));
    broker.stop();
    assert!(caches.iter().all(|it| it.join("0_segment.index").exists()));
}

#[test]
fn a_broker_that_is_killed_while_a_partition_moves_has_all_of_it() {
    let two = Two::new();
    let mut broker = two.start(&[]);
    broker.topic_with("t", 1, &[("segment.bytes", "1048576")]);
    let mut written = 10_000;
    run_at(&broker, &["produce", "t"], lines(0..written).as_bytes()).ok();
    for round in 0..16 {
        let to = 1 - two.place("t-0").unwrap();
        assert_eq!(two.move_to(&broker, 0, to), ErrorCode::NONE);
        std::thread::sleep(Duration::from_millis(round * 5));
        broker.kill();
        broker = two.start(&[]);
        run_at(
            &broker,
            &["produce", "t"],
            lines(written..written + 10).as_bytes(),
        )
        .ok();
        written += 10;
        assert!(
            consume(&broker) == lines(0..written),
            "round {round}: records are missing"
        );
        until(
            || (two.remains(), two.place("t-0")),
            |state| *state == (0, Some(to)),
        );
    }
    broker.stop();
}

/// Copies files with their modification times.
fn copy(from: &[PathBuf], into: &Path) {
    let status = Command::new("cp").arg("-a").args(from).arg(into).status();
    assert!(status.unwrap().success());
}

fn date_ahead(file: &Path) {
    let later = SystemTime::now() + Duration::from_secs(3600);
    let file = std::fs::File::open(file).unwrap();
    file.set_modified(later).unwrap();
}

#[test]
fn a_crash_between_the_two_renames_of_a_move_completes_it() {
    let two = Two::with_ten_records();
    let names = ["t-0", "recovery-point-offset-checkpoint"];
    // Both directions, and one of them twice.
    for round in 1..=3 {
        let from = two.place("t-0").unwrap();
        // The clock has since been set back.
        date_ahead(&two.dirs[from].join("t-0/partition.metadata"));
        let saved = Directory::new();
        copy(&names.map(|name| two.dirs[from].join(name)), saved.path());
        let broker = two.start(&[]);
        assert_eq!(two.move_to(&broker, 0, 1 - from), ErrorCode::NONE);
        until(|| two.place("t-0"), |place| *place == Some(1 - from));
        broker.kill();
        copy(&names.map(|name| saved.path().join(name)), &two.dirs[from]);

        let broker = two.start(&[]);
        assert_eq!(consume(&broker), lines(0..10));
        assert_eq!(two.place("t-0"), Some(1 - from));
        assert_eq!(two.count("-duplicate-stray"), round);
        broker.stop();
    }
}

#[test]
fn of_two_equal_logs_the_one_with_the_later_log_start_offset_is_kept() {
    let two = Two::with_ten_records();
    let from = two.place("t-0").unwrap();
    let names = ["t-0", "recovery-point-offset-checkpoint"];
    copy(
        &names.map(|name| two.dirs[from].join(name)),
        &two.dirs[1 - from],
    );
    date_ahead(&two.dirs[1 - from].join("t-0/partition.metadata"));
    let checkpoint = two.dirs[from].join("log-start-offset-checkpoint");
    std::fs::write(checkpoint.with_extension("tmp"), "0\n1\nt 0 4\n").unwrap();
    std::fs::rename(checkpoint.with_extension("tmp"), checkpoint).unwrap();

    let broker = two.start(&[]);
    assert_eq!(consume(&broker), lines(4..10));
    assert_eq!(two.place("t-0"), Some(from));
}

#[test]
fn a_partition_copied_by_hand_is_quarantined() {
    let two = Two::with_ten_records();
    let from = two.place("t-0").unwrap();
    let (original, other) = (two.dirs[from].join("t-0"), two.dirs[1 - from].join("t-0"));
    std::fs::create_dir(&other).unwrap();
    for file in std::fs::read_dir(&original).unwrap().map(Result::unwrap) {
        std::fs::copy(file.path(), other.join(file.file_name())).unwrap();
    }
    let broker = two.start(&[]);
    assert_eq!(consume(&broker), lines(0..10));
    assert_eq!(two.place("t-0"), Some(from));
    assert_eq!(two.count("-duplicate-stray"), 1);
    broker.stop();
}

#[test]
fn a_move_resumes_from_a_copy_that_has_no_topic_id_yet() {
    let two = Two::with_ten_records();
    let to = 1 - two.place("t-0").unwrap();
    std::fs::create_dir(two.dirs[to].join(format!("t-0.{:032x}-future", 7))).unwrap();
    let broker = two.start(&[]);
    until(
        || (two.remains(), two.place("t-0")),
        |state| *state == (0, Some(to)),
    );
    assert_eq!(consume(&broker), lines(0..10));
}

#[test]
fn a_copy_whose_source_is_gone_is_kept_as_a_stray() {
    let two = Two::with_ten_records();
    let log_dir = &two.dirs[two.place("t-0").unwrap()];
    let named = |suffix| log_dir.join(format!("t-0.{:032x}-{suffix}", 7));
    std::fs::rename(log_dir.join("t-0"), named("future")).unwrap();
    let segment = |suffix| std::fs::read(named(suffix).join("00000000000000000000.log")).unwrap();
    let records = segment("future");
    for _ in 0..2 {
        two.start(&[]).stop();
    }
    assert!(segment("stray") == records);
}

#[test]
fn a_log_that_loses_records_to_corruption_in_a_move_is_offline_until_an_unclean_start() {
    let two = Two::new();
    let broker = two.start(&[]);
    broker.topic("t", 1);
    for line in ["kept\n", "lost\n"] {
        run_at(&broker, &["produce", "t"], line.as_bytes()).ok();
    }
    let from = two.place("t-0").unwrap();
    let segment = two.dirs[from].join("t-0/00000000000000000000.log");
    let mut batches = std::fs::read(&segment).unwrap();
    let second = batches.len() / 2;
    batches[second..].fill(0xff);
    std::fs::write(segment, batches).unwrap();
    assert_eq!(two.move_to(&broker, 0, 1 - from), ErrorCode::NONE);
    until(
        || broker.said(),
        |log| log.contains("its log is corrupt, and ends at 1 instead of 2"),
    );
    broker.stop();
    assert!(!two.dirs[1 - from].join(".kafka_cleanshutdown").exists());
    assert_eq!(consume(&two.start(&[])), "kept\n");
}

#[test]
fn the_command_plans_moves_cancels_and_drains() {
    const RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
    let two = Two::new();
    let broker = two.start(&[]);
    broker.topic("t", 4);
    run_at(
        &broker,
        &["produce", "t", "-p", "0"],
        lines(0..30_000).as_bytes(),
    )
    .ok();
    let from = two.place("t-0").unwrap();
    let [source, target] = [from, 1 - from].map(|at| two.dirs[at].display());
    let run = |command: &str| run_at(&broker, &Vec::from_iter(command.split(' ')), b"");
    let moves = |options: &str| run(&format!("cluster log-dirs move --broker 1 {options}"));
    for (options, code, why) in [
        ("-t t".to_owned(), 2, "--to"),
        (
            "-t t --to /nowhere".to_owned(),
            1,
            "no log directory /nowhere; it has",
        ),
        (format!("-t t -p 4 --to {target}"), 1, "has no partition 4"),
        (
            format!("--from {source} --to {source}"),
            1,
            "no other log directory",
        ),
    ] {
        let said = moves(&options).failed(code);
        assert!(said.contains(why), "{said}");
    }
    let first = format!("-t t -p 0 --to {target}/");
    let plan = moves(&first).ok();
    assert!(
        plan.lines().count() == 3 && plan.ends_with("use --execute to apply\n"),
        "{plan}"
    );
    assert_eq!(moves("--follow").ok(), "no move is running\n");

    run(&format!("configs alter broker 1 --set {RATE}=100000")).ok();
    assert_eq!(two.move_to(&broker, 0, 1 - from), ErrorCode::NONE);
    assert!(moves(&first).failed(1).contains("is already moving t-0"));
    assert!(moves("--cancel").ok().ends_with("1 move cancelled\n"));
    assert_eq!((two.place("t-0"), two.count("-future")), (Some(from), 0));
    run(&format!("configs alter broker 1 --delete {RATE}")).ok();

    let drained = moves(&format!("--from {source} --execute")).ok();
    assert!(drained.ends_with(" completed\n"), "{drained}");
    for index in 0..4 {
        assert_eq!(two.place(&format!("t-{index}")), Some(1 - from));
    }
    assert_eq!(
        moves(&format!("--from {source}")).ok(),
        "nothing has to move\n"
    );
    assert!(consume(&broker) == lines(0..30_000), "records are missing");
}
