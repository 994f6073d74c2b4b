//! A start chooses among the copies of a partition by their records, and finds the checkpoints of a log moved by hand.

use super::{Two, copy, date_ahead};
use crate::broker::{Broker, command};
use crate::changed_disks::wait_for_isr;
use crate::command_line::{Ran, run_at};
use crate::journal::append_until_journaled;
use crate::lifecycle::failure;
use crate::members::until;
use crate::records::{batch, placed, values};
use crate::three::Three;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

const SEGMENT: &str = "00000000000000000000.log";
const EPOCHS: &str = "leader-epoch-checkpoint";

/// A stopped broker whose partition has the records "0" to "9", each in its own batch.
struct Scene {
    two: Two,
    original: PathBuf,
    /// The partition's path in the other log directory.
    other: PathBuf,
    batches: Vec<Vec<u8>>,
}

impl Scene {
    fn new() -> Scene {
        let two = Two::new();
        let broker = two.start(&[]);
        let topic = broker.topic("t", 1);
        for value in 0..10 {
            broker
                .client()
                .append(&topic, 0, batch(&[&value.to_string()]));
        }
        broker.stop();
        let from = two.place("t-0").unwrap();
        let [original, other] = [from, 1 - from].map(|at| two.dirs[at].join("t-0"));
        let segment = fs::read(original.join(SEGMENT)).unwrap();
        let batches = segment.chunks(segment.len() / 10).map(Vec::from).collect();
        Scene {
            two,
            original,
            other,
            batches,
        }
    }

    /// Writes the other copy, with one segment that is newer than the original's.
    fn write_other(&self, base: usize, bytes: &[u8]) {
        fs::create_dir(&self.other).unwrap();
        copy(&[self.original.join("partition.metadata")], &self.other);
        let segment = self.other.join(format!("{base:020}.log"));
        fs::write(&segment, bytes).unwrap();
        date_ahead(&segment);
    }

    fn write_part(&self, offsets: Range<usize>) {
        self.write_other(offsets.start, &self.batches[offsets].concat());
    }

    /// The same for a copy that has deleted the records before those.
    fn write_rest(&self, offsets: Range<usize>) {
        let epochs = format!("0\n1\n0 {}\n", offsets.start);
        self.write_part(offsets);
        fs::write(self.other.join(EPOCHS), epochs).unwrap();
    }

    /// Starts the broker, twice, and expects these records in `kept`.
    fn assert_serves(&self, kept: &Path, offsets: Range<usize>) {
        for _ in 0..2 {
            let broker = self.two.start(&[]);
            assert_eq!(records(&broker), expected(offsets.clone()));
            assert!(kept.exists() && self.two.place("t-0").is_some());
            broker.kill();
        }
    }

    fn assert_keeps(&self, kept: &Path, offsets: Range<usize>) {
        self.assert_serves(kept, offsets);
        assert_eq!(self.two.count("-duplicate-stray"), 1);
    }

    /// The error of the start, which `serve --check` predicts.
    fn refusal(&self) -> String {
        let settings = [&self.two.log_dirs(), "node.id=1"];
        let error = failure(&self.two.dirs[0], &settings);
        let check = command(&self.two.dirs[0], &settings)
            .arg("--check")
            .output();
        assert!(Ran::of(check.unwrap()).failed(1).ends_with(&error));
        assert!(self.original.exists() && self.other.exists());
        error
    }
}

fn records(broker: &Broker) -> Vec<String> {
    super::consume(broker).lines().map(String::from).collect()
}

fn expected(offsets: Range<usize>) -> Vec<String> {
    offsets.map(|it| it.to_string()).collect()
}

#[test]
fn empty_copy_is_set_aside_although_it_is_newer() {
    let scene = Scene::new();
    scene.write_part(0..0);
    fs::write(scene.other.join(EPOCHS), "0\n1\n7 0\n").unwrap();
    scene.assert_keeps(&scene.original, 0..10);
}

#[test]
fn prefix_with_a_torn_tail_is_set_aside() {
    let scene = Scene::new();
    let bytes = scene.batches[..6].concat();
    scene.write_other(0, &bytes[..bytes.len() - 3]);
    scene.assert_keeps(&scene.original, 0..10);
}

#[test]
fn longer_copy_is_kept_and_recovered_although_no_checkpoint_lists_it() {
    let scene = Scene::new();
    let more = placed(batch(&["10"]), 10, 0);
    scene.write_other(0, &[&scene.batches.concat(), &more, &more[..30]].concat());
    scene.assert_keeps(&scene.other, 0..11);
}

#[test]
fn records_that_either_copy_has_deleted_do_not_return() {
    for (part, is_other_kept) in [(4..7, false), (4..4, false), (4..10, true), (10..10, true)] {
        let scene = Scene::new();
        scene.write_rest(part.clone());
        let kept = if is_other_kept {
            &scene.other
        } else {
            &scene.original
        };
        scene.assert_keeps(kept, part.start..10);
    }
}

#[test]
fn remnant_without_its_first_segment_deletes_no_records() {
    for part in [4..7, 4..4, 4..10, 10..10] {
        let scene = Scene::new();
        scene.write_part(part);
        scene.assert_keeps(&scene.original, 0..10);
    }
}

#[test]
fn longer_remnant_is_refused_although_its_checkpoint_says_that_it_is_compacted() {
    let scene = Scene::new();
    let more = placed(batch(&["10"]), 10, 0);
    scene.write_other(5, &[&scene.batches[5..].concat()[..], &more].concat());
    let checkpoint = scene.other.with_file_name("cleaner-offset-checkpoint");
    fs::write(checkpoint.with_extension("tmp"), "0\n1\nt 0 10\n").unwrap();
    fs::rename(checkpoint.with_extension("tmp"), checkpoint).unwrap();
    assert!(scene.refusal().contains("t-0 first differs at offset 0"));
}

#[test]
fn check_says_that_it_compares_copies_without_the_journals() {
    let two = Two::new();
    let broker = two.start(&["log.flush.interval.messages=1"]);
    append_until_journaled(&broker, &broker, &broker.topic("t", 1));
    broker.kill();
    let warns = || {
        let mut check = command(&two.dirs[0], &[&two.log_dirs(), "node.id=1"]);
        let said = check.arg("--check").output().unwrap().stderr;
        String::from_utf8_lossy(&said).contains("without replaying the journals")
    };
    assert!(!warns());
    let from = two.place("t-0").unwrap();
    copy(&[two.dirs[from].join("t-0")], &two.dirs[1 - from]);
    assert!(warns());
}

#[test]
fn empty_copy_beyond_the_end_of_the_other_is_kept_only_if_it_has_deleted_the_records() {
    let scene = Scene::new();
    scene.write_other(50, b"");
    assert!(scene.refusal().contains("t-0 first differs at offset 0"));
    fs::write(scene.other.join(EPOCHS), "0\n1\n0 50\n").unwrap();
    scene.assert_keeps(&scene.other, 0..0);
}

#[test]
fn deletion_in_another_history_removes_no_records() {
    let scene = Scene::new();
    scene.write_part(4..4);
    fs::write(scene.other.join(EPOCHS), "0\n1\n7 4\n").unwrap();
    scene.assert_keeps(&scene.original, 0..10);
}

#[test]
fn intact_copy_is_preferred_to_one_with_a_corrupt_batch() {
    let scene = Scene::new();
    scene.write_part(0..10);
    let mut batches = scene.batches.clone();
    *batches[3].last_mut().unwrap() ^= 0xff;
    fs::write(scene.original.join(SEGMENT), batches.concat()).unwrap();
    scene.assert_keeps(&scene.other, 0..10);
}

#[test]
fn copy_that_lacks_batches_is_kept_only_if_it_has_compacted_them() {
    let scene = Scene::new();
    let more = placed(batch(&["10"]), 10, 0);
    scene.write_other(0, &[&scene.batches[5..].concat()[..], &more].concat());
    assert!(scene.refusal().contains("t-0 first differs at offset 0"));
    let checkpoint = scene.other.with_file_name("cleaner-offset-checkpoint");
    fs::write(checkpoint.with_extension("tmp"), "0\n1\nt 0 10\n").unwrap();
    fs::rename(checkpoint.with_extension("tmp"), checkpoint).unwrap();
    scene.assert_keeps(&scene.other, 5..11);
}

#[test]
fn diverging_copies_are_refused_with_their_offsets_sizes_and_epochs() {
    let scene = Scene::new();
    let bytes = [scene.batches[..6].concat(), placed(batch(&["x"]), 6, 3)].concat();
    scene.write_other(0, &bytes);
    let error = scene.refusal();
    let (original, other) = (scene.original.display(), scene.other.display());
    let conflict = format!(
        "t-0 first differs at offset 6: {original} (offsets 0 to 9, {} bytes, last leader epoch 0) in the directory that \
         the controller has assigned and {other} (offsets 0 to 6, {} bytes, last leader epoch 3)",
        scene.batches.concat().len(),
        bytes.len()
    );
    assert!(error.contains(&conflict), "{error}");
}

#[test]
fn copy_without_a_topic_id_is_identified_only_by_common_batches() {
    let scene = Scene::new();
    scene.write_part(0..0);
    fs::remove_file(scene.original.join("partition.metadata")).unwrap();
    assert!(scene.refusal().contains("without a topic id"));
    fs::write(scene.other.join(SEGMENT), &scene.batches[0]).unwrap();
    scene.assert_keeps(&scene.original, 0..10);
}

#[test]
fn longer_log_of_another_topic_id_is_quarantined() {
    let scene = Scene::new();
    scene.write_other(
        0,
        &[scene.batches.concat(), placed(batch(&["10"]), 10, 0)].concat(),
    );
    let identity = "version: 0\ntopic_id: AQIDBAUGBwgJCgsMDQ4PEA";
    fs::write(scene.other.join("partition.metadata"), identity).unwrap();
    scene.assert_serves(&scene.original, 0..10);
    assert_eq!(scene.two.count("-unassigned-stray"), 1);
}

#[test]
fn link_to_the_other_log_directory_is_no_second_copy() {
    let scene = Scene::new();
    fs::rename(&scene.original, &scene.other).unwrap();
    std::os::unix::fs::symlink(&scene.other, &scene.original).unwrap();
    scene.assert_serves(&scene.other, 0..10);
    assert_eq!(scene.two.count("-stray"), 0);
}

#[test]
fn second_link_to_a_log_is_removed_and_not_quarantined() {
    for is_chain in [false, true] {
        let scene = Scene::new();
        let target = scene.two.directory.path().join("big");
        fs::rename(&scene.original, &target).unwrap();
        let [first, second] = scene.two.dirs.each_ref().map(|it| it.join("t-0"));
        std::os::unix::fs::symlink(&target, &second).unwrap();
        std::os::unix::fs::symlink(if is_chain { &second } else { &target }, &first).unwrap();
        scene.assert_serves(if is_chain { &second } else { &first }, 0..10);
        assert_eq!(scene.two.count("-stray"), 0);
    }
}

#[test]
fn sweep_leaves_links_alone_while_a_log_directory_has_failed() {
    let two = Two::new();
    two.start(&[]).stop();
    let target = two.directory.path().join("big");
    fs::create_dir(&target).unwrap();
    fs::write(target.join(SEGMENT), batch(&["live"])).unwrap();
    let links = [
        "t-0.5-duplicate-stray".to_owned(),
        format!("t-0.{:032x}-delete", 1),
    ];
    let links = links.map(|name| two.dirs[0].join(name));
    for link in &links {
        std::os::unix::fs::symlink(&target, link).unwrap();
    }
    fs::remove_dir_all(&two.dirs[1]).unwrap();
    fs::write(&two.dirs[1], "").unwrap();
    let broker = two.start(&[]);
    until(
        || broker.said(),
        |said| said.matches("may use its target").count() >= 2,
    );
    assert!(links.iter().all(|link| link.join(SEGMENT).exists()));
}

#[test]
fn partition_moved_by_hand_keeps_its_log_start_offset() {
    for stop in [Broker::stop, Broker::kill] {
        let scene = Scene::new();
        let broker = scene.two.start(&[]);
        run_at(
            &broker,
            &["topics", "delete-records", "t", "--before", "4"],
            b"",
        )
        .ok();
        stop(broker);
        fs::rename(&scene.original, &scene.other).unwrap();
        let broker = scene.two.start(&[]);
        assert_eq!(records(&broker), expected(4..10));
        run_at(&broker, &["cluster", "health"], b"").ok();
        let said = broker.said();
        assert!(
            !said.contains("missing") && !said.contains("restarts empty"),
            "{said}"
        );
        broker.kill();
        scene.assert_serves(&scene.other, 4..10);
    }
}

#[test]
fn log_start_offset_of_a_removed_copy_is_not_adopted() {
    let scene = Scene::new();
    scene.write_part(0..10);
    fs::write(scene.other.join(EPOCHS), "0\n1\n0 0\n").unwrap();
    let saved = scene.two.directory.path().join("saved");
    fs::rename(&scene.other, &saved).unwrap();
    let broker = scene.two.start(&[]);
    run_at(
        &broker,
        &["topics", "delete-records", "t", "--before", "4"],
        b"",
    )
    .ok();
    broker.stop();
    fs::remove_dir_all(&scene.original).unwrap();
    fs::rename(&saved, &scene.other).unwrap();
    scene.assert_serves(&scene.other, 0..10);
}

#[test]
fn follower_truncates_a_stale_longer_copy_again() {
    let mut three = Three::start(&[]);
    let topic = three.topic_on("t", &[2, 3]);
    three.client(2).append(&topic, 0, batch(&["both"]));
    let shorter = three.broker(3).partition(&topic, 0);
    three.take(3).stop();
    let first = shorter.parent().unwrap();
    let second = first.with_file_name("second");
    fs::create_dir(&second).unwrap();
    copy(std::slice::from_ref(&shorter), &second);
    let segment = second.join("t-0").join(SEGMENT);
    let stale = [fs::read(&segment).unwrap(), placed(batch(&["stale"]), 1, 0)];
    fs::write(&segment, stale.concat()).unwrap();
    three.take(2).stop();
    three.start_broker(2);
    three.wait_for_leader(&topic, 2);
    three.run("produce t", "new\n").ok();

    let log_dirs = format!("log.dirs={},{}", first.display(), second.display());
    three.start_broker_with(3, &[&log_dirs]);
    wait_for_isr(&three, &topic, 2);
    assert_eq!(values(&fs::read(segment).unwrap()), ["both", "new"]);
}
