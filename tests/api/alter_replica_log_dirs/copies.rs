//! A start chooses among the copies of a partition by their records, and finds the checkpoints of a log moved by hand.

use super::{Two, copy, date_ahead};
use crate::broker::{Broker, command};
use crate::changed_disks::wait_for_isr;
use crate::command_line::{Ran, run_at};
use crate::lifecycle::failure;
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
        scene.write_part(part.clone());
        let kept = if is_other_kept {
            &scene.other
        } else {
            &scene.original
        };
        scene.assert_keeps(kept, part.start..10);
    }
}

#[test]
fn empty_copy_beyond_the_end_of_the_other_is_kept() {
    let scene = Scene::new();
    scene.write_other(50, b"");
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
    scene.assert_keeps(&scene.other, 0..10);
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
