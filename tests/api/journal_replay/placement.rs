//! A replay finds each batch's log by topic id and offset, in any log directory, with or without the ledger.

use super::{Lost, SEGMENT, SETTINGS, crashed, obstruct, unplaced};
use crate::broker::{BINARY, Broker, Directory};
use crate::command_line::Ran;
use crate::findings::{await_cleared, await_finding};
use crate::journal::{append_until_journaled, files_with, replay};
use crate::members::until;
use crate::records::{batch, builder, headers, now_ms, placed, values};
use crate::staging::{killed_with_staged_records, log};
use crate::three::{Three, reassign};
use millstream::batch::crc32c;
use millstream::types::{ProducerEpoch, ProducerId, Timestamp};
use millstream::wire::ErrorCode;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

impl Lost {
    fn directory(&self) -> &Path {
        self.segment.parent().unwrap()
    }

    fn end(&self) -> i64 {
        headers(&self.content).last().unwrap().next_offset().0
    }

    fn batch_bytes(&self) -> usize {
        headers(&self.content)[0].size()
    }

    /// Creates a directory beside the partition's that holds only its topic id.
    fn create_stray(&self, name: &str) -> PathBuf {
        let stray = self.directory().with_file_name(name);
        fs::create_dir(&stray).unwrap();
        let file = "partition.metadata";
        fs::copy(self.directory().join(file), stray.join(file)).unwrap();
        stray
    }

    fn is_served_by(&self, broker: &Broker) -> bool {
        let fetch = || broker.client().fetch(&self.topic, 0, 0);
        until(fetch, |it| it.response.error_code == ErrorCode::NONE).records == self.content
    }
}

/// A broker with two log directories after a power failure under one partition in each.
struct TwoDisks {
    directory: Directory,
    log_dirs: [PathBuf; 2],
    /// In the order of the directories.
    lost: [Lost; 2],
}

impl TwoDisks {
    fn crashed() -> TwoDisks {
        let directory = Directory::new();
        let log_dirs = [directory.data(), directory.path().join("second")];
        let broker = start(&directory, &log_dirs);
        let mut lost = ["a", "b"].map(|name| {
            let topic = broker.topic(name, 1);
            append_until_journaled(&broker, &broker, &topic);
            let mut segments = log_dirs
                .iter()
                .map(|it| it.join(format!("{name}-0")).join(SEGMENT));
            let segment = segments.find(|it| it.exists()).unwrap();
            Lost::read(topic, segment)
        });
        broker.kill();
        lost.sort_by_key(|it| it.segment.clone());
        for (it, log_dir) in lost.iter().zip(&log_dirs) {
            assert!(it.segment.starts_with(log_dir));
            fs::write(&it.segment, "").unwrap();
        }
        TwoDisks {
            directory,
            log_dirs,
            lost,
        }
    }

    fn move_second_partition(&mut self) {
        let lost = &mut self.lost[1];
        let target = self.log_dirs[0].join(lost.directory().file_name().unwrap());
        fs::rename(lost.directory(), &target).unwrap();
        lost.segment = target.join(SEGMENT);
    }

    fn replay(&self) -> Ran {
        Ran::of(
            Command::new(BINARY)
                .args(["log", "replay"])
                .args(&self.log_dirs)
                .output()
                .unwrap(),
        )
    }

    fn has_unplaced(&self) -> bool {
        self.log_dirs
            .iter()
            .any(|it| it.exists() && !files_with(it, "unplaced").is_empty())
    }
}

fn start(directory: &Directory, log_dirs: &[PathBuf]) -> Broker {
    let paths = Vec::from_iter(log_dirs.iter().map(|it| it.display().to_string()));
    Broker::start(
        directory,
        &[SETTINGS, &[&format!("log.dirs={}", paths.join(","))]].concat(),
    )
}

fn is_fenced(log_dir: &Path) -> bool {
    fs::read_to_string(log_dir.join("meta.properties"))
        .unwrap()
        .contains("version=fenced")
}

fn remove_ledger(log_dir: &Path) {
    fs::remove_file(&files_with(log_dir, ".ledger")[0]).unwrap();
}

/// Removes a partition's first batch from the journal, so that the others do not continue its empty log.
fn lose_first_batch(log_dir: &Path, lost: &Lost) {
    let mut journals = files_with(log_dir, "millstream.journal.");
    journals.retain(|it| it.extension().unwrap() == "0");
    let mut content = fs::read(&journals[0]).unwrap();
    let first = &lost.content[..lost.batch_bytes()];
    let page = content
        .chunks_mut(4096)
        .find(|it| it[4..20] == lost.topic.id.0 && it[46..].starts_with(first));
    page.unwrap().fill(0);
    fs::write(&journals[0], content).unwrap();
}

#[test]
fn partition_moved_to_another_log_directory_gets_its_records() {
    let mut disks = TwoDisks::crashed();
    disks.move_second_partition();
    let broker = start(&disks.directory, &disks.log_dirs);
    assert!(disks.lost.iter().all(|it| it.is_served_by(&broker)));
    assert!(!disks.has_unplaced());
}

#[test]
fn log_replay_finds_a_moved_partition_at_once_or_when_it_is_given_all_directories_later() {
    for is_one_forgotten in [false, true] {
        let mut disks = TwoDisks::crashed();
        disks.move_second_partition();
        if is_one_forgotten {
            assert!(replay(&disks.log_dirs[1], &[]).ok().contains("fit no log"));
        }
        disks.replay().ok();
        assert!(disks.lost.iter().all(Lost::is_restored) && !disks.has_unplaced());
    }
}

#[test]
fn merged_log_directories_keep_both_journals() {
    let disks = TwoDisks::crashed();
    let [first, second] = &disks.log_dirs;
    fs::remove_file(second.join("meta.properties")).unwrap();
    for path in files_with(second, "") {
        fs::rename(&path, first.join(path.file_name().unwrap())).unwrap();
    }
    let broker = start(&disks.directory, &disks.log_dirs[..1]);
    assert!(disks.lost.iter().all(|it| it.is_served_by(&broker)));
}

#[test]
fn journal_fences_all_log_directories() {
    let directory = Directory::new();
    let log_dirs = [directory.data(), directory.path().join("second")];
    let broker = start(&directory, &log_dirs);
    let topic = broker.topic("t", 1);
    assert!(!log_dirs.iter().any(|it| is_fenced(it)));
    append_until_journaled(&broker, &broker, &topic);
    until(|| log_dirs.iter().all(|it| is_fenced(it)), |all| *all);
    broker.stop();
    assert!(!log_dirs.iter().any(|it| is_fenced(it)));
}

#[test]
fn all_fences_stay_while_one_journal_does() {
    let disks = TwoDisks::crashed();
    let repair = obstruct(&disks.lost[1].segment);
    assert_eq!(disks.replay().code, 1);
    assert!(disks.lost[0].is_restored() && disks.log_dirs.iter().all(|it| is_fenced(it)));
    repair();
    let ran = disks.replay();
    assert_eq!((ran.code, ran.err.as_str()), (0, ""));
    assert!(disks.lost[1].is_restored() && !disks.log_dirs.iter().any(|it| is_fenced(it)));
}

#[test]
fn all_fences_stay_while_a_ledger_is_unreadable() {
    let disks = TwoDisks::crashed();
    let ledger = files_with(&disks.log_dirs[1], ".ledger").remove(0);
    // No ledger is that large.
    fs::File::create(ledger).unwrap().set_len(1 << 32).unwrap();
    assert_eq!(disks.replay().code, 1);
    assert!(disks.lost[0].is_restored() && disks.log_dirs.iter().all(|it| is_fenced(it)));
}

#[test]
fn clean_shutdown_lifts_the_fence_of_journals_that_were_removed() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, SETTINGS);
    append_until_journaled(&broker, &broker, &broker.topic("t", 1));
    for file in files_with(&directory.data(), "millstream.journal.") {
        fs::remove_file(file).unwrap();
    }
    broker.stop();
    assert!(!is_fenced(&directory.data()));
}

#[test]
fn moved_partition_waits_for_an_unreadable_journal() {
    let mut disks = TwoDisks::crashed();
    disks.move_second_partition();
    let mut journals = files_with(&disks.log_dirs[1], "millstream.journal.");
    journals.retain(|it| it.extension().unwrap() == "0");
    let repair = obstruct(&journals[0]);
    let broker = start(&disks.directory, &disks.log_dirs);
    await_finding(&broker, "offline_replicas", "cannot replay the journal");
    broker.stop();
    repair();
    let broker = start(&disks.directory, &disks.log_dirs);
    assert!(disks.lost.iter().all(|it| it.is_served_by(&broker)));
}

#[test]
fn records_that_continue_a_log_need_no_ledger() {
    let (directory, [a, b]) = crashed();
    // A power failure leaves a torn batch and zeros.
    let mut torn = b.content[..b.batch_bytes() + 30].to_vec();
    torn.resize(b.content.len() - 5, 0);
    fs::write(&b.segment, torn).unwrap();
    remove_ledger(&directory.data());
    let ran = log(&["verify"], &directory.data());
    assert!(
        ran.code == 1 && ran.out.contains("its ledger is missing"),
        "{ran:?}"
    );
    replay(&directory.data(), &[]).ok();
    assert!(a.is_restored() && b.is_restored());
    assert!(files_with(&directory.data(), "unplaced").is_empty());
}

#[test]
fn records_continue_a_log_with_other_segments_or_none() {
    let (directory, [a, b]) = crashed();
    let (first, rest) = a.content.split_at(a.batch_bytes());
    let rolled = a.directory().join("00000000000000000001.log");
    fs::write(&a.segment, first).unwrap();
    fs::write(a.directory().join("00000000000000000001.snapshot"), "").unwrap();
    fs::write(&rolled, "").unwrap();
    fs::remove_file(&b.segment).unwrap();
    super::remove_fence(&directory);
    replay(&directory.data(), &[]).ok();
    assert!(
        fs::read(&a.segment).unwrap() == first
            && fs::read(rolled).unwrap() == rest
            && b.is_restored()
    );
}

#[test]
fn truncated_and_deleted_records_neither_return_nor_are_quarantined_without_the_ledger() {
    let (directory, [a, b]) = crashed();
    let later_leader = placed(batch(&["y"]), 0, headers(&a.content)[0].leader_epoch.0 + 1);
    fs::write(&a.segment, &later_leader).unwrap();
    fs::rename(
        &b.segment,
        b.directory().join(format!("{:020}.log", b.end())),
    )
    .unwrap();
    remove_ledger(&directory.data());
    replay(&directory.data(), &[]).ok();
    assert!(fs::read(&a.segment).unwrap() == later_leader && !b.segment.exists());
    assert!(files_with(&directory.data(), "unplaced").is_empty());
}

#[test]
fn only_replica_skips_the_offsets_of_unplaced_records_and_is_unhealthy_until_they_are_purged() {
    let (directory, [a, _]) = crashed();
    lose_first_batch(&directory.data(), &a);
    let broker = Broker::start(&directory, SETTINGS);
    await_finding(&broker, "unplaced_records", "-unplaced-stray");
    assert_eq!(unplaced(&directory, "a-0."), values(&a.content)[1..]);
    let health = || {
        let mut command = Command::new(BINARY);
        command.args([
            "cluster",
            "health",
            "-b",
            &format!("127.0.0.1:{}", broker.port()),
        ]);
        Ran::of(command.output().unwrap()).code
    };
    assert_eq!(health(), 3);
    // A consumer gets to the log end offset.
    let skipped = headers(broker.client().fetch(&a.topic, 0, 0).records);
    assert_eq!(
        (skipped[0].record_count, skipped[0].next_offset().0),
        (0, a.end())
    );
    assert_eq!(broker.client().append(&a.topic, 0, batch(&["y"])), a.end());
    log(
        &["quarantine", "purge", "--execute"],
        &files_with(&directory.data(), "unplaced")[0],
    )
    .ok();
    await_cleared(&broker, "unplaced_records");
    assert_eq!(health(), 0);
    broker.stop();
    log(&["verify"], &directory.data()).ok();
}

#[test]
fn only_replica_keeps_the_unplaced_marker_of_its_open_transaction() {
    let (directory, [a, _]) = crashed();
    replay(&directory.data(), &[]).ok();
    let (end, epoch) = (a.end(), headers(&a.content)[0].leader_epoch.0);
    let transactional = || {
        builder()
            .producer(ProducerId(9), ProducerEpoch(0), 0)
            .transactional()
    };
    let (mut aborted, mut marker) = (transactional(), transactional().control());
    aborted.push(Timestamp(now_ms()), None, Some(b"aborted"), &[]);
    marker.push_control(Timestamp(now_ms()), 0, &[0; 6]);
    fs::write(
        &a.segment,
        [a.content.clone(), placed(aborted.finish(), end, epoch)].concat(),
    )
    .unwrap();
    let entry = a.create_stray("a-0.1-unplaced-stray");
    fs::write(
        entry.join(format!("{:020}.log", end + 3)),
        placed(marker.finish(), end + 3, epoch),
    )
    .unwrap();

    let broker = Broker::start(&directory, SETTINGS);
    assert_eq!(broker.client().append(&a.topic, 0, batch(&["y"])), end + 4);
    let fetched = broker.client().fetch(&a.topic, 0, end);
    assert_eq!(fetched.response.last_stable_offset, end + 5);
    let kinds = headers(fetched.records)
        .into_iter()
        .map(|it| (it.record_count, it.is_control()));
    assert_eq!(
        Vec::from_iter(kinds),
        [(1, false), (0, false), (1, true), (1, false)]
    );
    until(|| entry.exists(), |exists| !exists);
}

#[test]
fn only_replica_waits_for_its_missing_directory_and_then_takes_its_records() {
    let (directory, [a, _]) = crashed();
    let elsewhere = directory.path().join("elsewhere");
    fs::rename(a.directory(), &elsewhere).unwrap();
    let broker = Broker::start(&directory, SETTINGS);
    await_finding(&broker, "offline_replicas", "put the directory back");
    assert!(!a.directory().exists());
    broker.stop();
    let broker = Broker::start(&directory, SETTINGS);
    await_finding(&broker, "offline_replicas", "put the directory back");
    fs::rename(&elsewhere, a.directory()).unwrap();
    assert!(a.is_served_by(&broker));
    await_cleared(&broker, "unplaced_records");
}

#[test]
fn only_replica_with_staged_records_waits_for_its_directory() {
    let (directory, writer) = killed_with_staged_records();
    fs::remove_dir_all(&writer.directory).unwrap();
    let broker = Broker::start(&directory, SETTINGS);
    await_finding(&broker, "offline_replicas", "put the directory back");
}

#[test]
fn neither_a_deleted_copy_nor_another_directorys_checkpoint_drops_records() {
    let disks = TwoDisks::crashed();
    let ([first, second], [moved, behind_gap]) = (&disks.log_dirs, &disks.lost);
    let name = |lost: &Lost| lost.topic.name.clone();
    fs::rename(
        moved.directory(),
        second.join(format!("{}-0.{:032}-delete", name(moved), 1)),
    )
    .unwrap();
    lose_first_batch(second, behind_gap);
    fs::write(
        first.join("log-start-offset-checkpoint"),
        format!("0\n1\n{} 0 1000\n", name(behind_gap)),
    )
    .unwrap();
    let _ = fs::remove_file(first.join("log-start-offset-checkpoint.tmp"));
    disks.replay().ok();
    assert!(
        disks
            .log_dirs
            .iter()
            .all(|it| files_with(it, "unplaced").len() == 1)
    );
}

#[test]
fn log_gets_the_records_that_a_quarantined_copy_has_too() {
    let (directory, [a, _]) = crashed();
    let copy = a.create_stray("a-0.1-duplicate-stray");
    fs::write(copy.join(SEGMENT), &a.content[..a.batch_bytes()]).unwrap();
    remove_ledger(&directory.data());
    replay(&directory.data(), &[]).ok();
    assert!(a.is_restored());
}

#[test]
fn rest_of_an_interrupted_removal_of_unplaced_records_goes() {
    let (directory, [a, _]) = crashed();
    let entry = a.create_stray("a-0.1-unplaced-stray");
    replay(&directory.data(), &[]).ok();
    assert!(!entry.exists());
}

#[test]
fn reassignment_does_not_restart_an_only_replica_that_waits_for_its_directory() {
    let mut three = Three::start(&["log.flush.interval.messages=1"]);
    let topic = three.topic_on("t", &[3]);
    append_until_journaled(three.broker(3), three.broker(3), &topic);
    let (partition, content) = (three.broker(3).partition(&topic, 0), three.log(3, &topic));
    three.take(3).kill();
    let elsewhere = partition.with_file_name("elsewhere");
    fs::rename(&partition, &elsewhere).unwrap();
    assert_eq!(
        reassign(&mut three.client(1), &topic, Some(&[2])),
        ErrorCode::NONE
    );
    three.start_broker(3);
    await_finding(
        three.broker(1),
        "offline_replicas",
        "put the directory back",
    );
    assert!(!partition.exists());
    fs::rename(&elsewhere, &partition).unwrap();
    three.wait_for_leader(&topic, 2);
    assert_eq!(three.log(2, &topic), content);
}

#[test]
fn unplaced_records_of_a_follower_go_once_it_has_fetched_them() {
    let mut three = Three::start(&["log.flush.interval.messages=1"]);
    let topic = three.topic_on("t", &[2, 3]);
    append_until_journaled(three.broker(2), three.broker(3), &topic);
    let (partition, content) = (three.broker(3).partition(&topic, 0), three.log(2, &topic));
    three.take(3).kill();
    fs::remove_dir_all(&partition).unwrap();
    let log_dir = partition.parent().unwrap();
    assert!(replay(log_dir, &[]).ok().contains("fit no log"));
    three.start_broker(3);
    until(|| files_with(log_dir, "unplaced"), Vec::is_empty);
    assert_eq!(three.log(3, &topic), content);
}

#[test]
fn truncated_stream_of_an_earlier_release_leaves_nothing_unplaced() {
    let directory = Directory::new();
    let data = directory.data();
    let batches = Vec::from_iter((0..3).map(|offset| placed(batch(&["old"]), offset, 1)));
    let stored = [&batches[0][..], &batches[1], &placed(batch(&["new"]), 2, 2)].concat();
    fs::create_dir_all(data.join("t-0")).unwrap();
    fs::write(data.join("meta.properties"), "version=1\n").unwrap();
    fs::write(data.join("t-0").join(SEGMENT), &stored).unwrap();
    // The truncation has removed the stream's marker, and the next stream has another.
    let (marker, bytes) = (1u64 << 60, batches.concat());
    fs::write(
        data.join(format!("t-0/{:020}.txnindex.deleted", marker + 1)),
        "",
    )
    .unwrap();
    let mut block = [
        &marker.to_be_bytes()[..],
        &[0; 12],
        &(bytes.len() as u16).to_be_bytes(),
        &bytes,
    ]
    .concat();
    block.resize(4092, 0);
    fs::write(
        data.join("millstream.journal.0"),
        [&crc32c(&block).to_be_bytes()[..], &block].concat(),
    )
    .unwrap();
    assert!(replay(&data, &[]).ok().contains("1 journal"));
    assert_eq!(fs::read(data.join("t-0").join(SEGMENT)).unwrap(), stored);
    assert!(files_with(&data, "unplaced").is_empty());
}
