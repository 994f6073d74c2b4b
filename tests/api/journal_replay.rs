//! What an operator, another broker or a bad file can do between a crash and the replay, and the fence against other brokers.

mod memory;
mod placement;

use crate::broker::{BINARY, Broker, Directory, Topic};
use crate::command_line::Ran;
use crate::disks::{Call, HookedDisk};
use crate::findings::await_finding;
use crate::journal::{append_until_journaled, files_with, replay};
use crate::members::until;
use crate::records::{batch, values};
use crate::staging::{killed_with_staged_records, log};
use millstream::batch::crc32c;
use millstream::internal::{REPLAY_SYNC_THREADS, replay_journals};
use millstream::io::Disk;
use millstream::wire::ErrorCode;
use serde_json::Value;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};

const SETTINGS: &[&str] = &["log.flush.interval.messages=1", "num.shards=1"];
const SEGMENT: &str = "00000000000000000000.log";

/// A topic whose records are only in the durable journal.
struct Lost {
    topic: Topic,
    segment: PathBuf,
    content: Vec<u8>,
}

impl Lost {
    fn read(topic: Topic, segment: PathBuf) -> Lost {
        Lost {
            content: fs::read(&segment).unwrap(),
            topic,
            segment,
        }
    }

    fn is_restored(&self) -> bool {
        fs::read(&self.segment).unwrap() == self.content
    }
}

/// Stands for a power failure under the topics `a` and `b`.
fn crashed() -> (Directory, [Lost; 2]) {
    let directory = Directory::new();
    let broker = Broker::start(&directory, SETTINGS);
    let lost = ["a", "b"].map(|name| {
        let topic = broker.topic(name, 1);
        append_until_journaled(&broker, &broker, &topic);
        let segment = broker.partition(&topic, 0).join(SEGMENT);
        Lost::read(topic, segment)
    });
    broker.kill();
    for it in &lost {
        fs::write(&it.segment, "").unwrap();
    }
    (directory, lost)
}

/// The version that Apache Kafka and earlier releases read in `meta.properties`.
fn version(directory: &Directory) -> String {
    let text = fs::read_to_string(directory.data().join("meta.properties")).unwrap();
    text.lines()
        .rev()
        .find_map(|it| it.strip_prefix("version="))
        .unwrap()
        .to_owned()
}

fn is_fenced(directory: &Directory) -> bool {
    version(directory) != "1"
}

fn remove_fence(directory: &Directory) {
    let path = directory.data().join("meta.properties");
    let text = fs::read_to_string(&path).unwrap();
    fs::write(path, text.split_once("version=fenced").unwrap().0).unwrap();
}

/// The values in the only entry of unplaced records whose name has this part.
fn unplaced(directory: &Directory, part: &str) -> Vec<String> {
    let mut entries = files_with(&directory.data(), part);
    entries.retain(|it| it.to_string_lossy().ends_with("-unplaced-stray"));
    assert_eq!(entries.len(), 1, "{entries:?}");
    let lines = log(&["quarantine", "export"], &entries[0]).ok();
    let records = lines
        .lines()
        .map(|it| serde_json::from_str::<Value>(it).unwrap());
    records
        .map(|it| it["value"].as_str().unwrap().to_owned())
        .collect()
}

/// Makes a file unusable, also for root. Returns the repair.
fn obstruct(path: &Path) -> impl FnOnce() {
    let content = fs::read(path).unwrap();
    fs::remove_file(path).unwrap();
    fs::create_dir(path).unwrap();
    move || {
        fs::remove_dir(path).unwrap();
        fs::write(path, content).unwrap();
    }
}

/// The real file system, on which a function runs before each sync of a file.
fn before_each_sync(hook: impl Fn() -> io::Result<()> + Send + Sync) -> impl Disk {
    HookedDisk::new(move |call| match call {
        Call::Sync => hook(),
        _ => Ok(()),
    })
}

#[test]
fn replay_syncs_segments_on_several_threads_at_once() {
    let (directory, [a, b]) = crashed();
    // The first sync returns only after another thread has begun the second.
    let syncs = AtomicUsize::new(0);
    let disk = before_each_sync(|| {
        syncs.fetch_add(1, Ordering::Relaxed);
        until(|| syncs.load(Ordering::Relaxed), |begun| *begun >= 2);
        Ok(())
    });
    let replayed = replay_journals(&disk, &[directory.data()], REPLAY_SYNC_THREADS)
        .remove(0)
        .unwrap();
    assert_eq!(replayed.segments, 2, "{replayed:?}");
    assert!(a.is_restored() && b.is_restored());
}

#[test]
fn unplaced_records_leave_their_log_again_if_it_cannot_be_synced() {
    let (directory, [a, _]) = crashed();
    let (partition, elsewhere) = (
        a.segment.parent().unwrap(),
        directory.path().join("elsewhere"),
    );
    fs::rename(partition, &elsewhere).unwrap();
    replay(&directory.data(), &[]).ok();
    fs::rename(&elsewhere, partition).unwrap();
    let disk = before_each_sync(|| Err(io::Error::from_raw_os_error(libc::EIO)));
    replay_journals(&disk, &[directory.data()], 1)
        .remove(0)
        .unwrap();
    assert_eq!(fs::read(&a.segment).unwrap(), b"");
    assert_eq!(unplaced(&directory, "a-0."), values(&a.content));
}

#[test]
fn partitions_of_an_unreadable_durable_journal_do_not_open() {
    let (directory, lost) = crashed();
    let mut journals = files_with(&directory.data(), "millstream.journal.");
    journals.retain(|it| it.extension().unwrap() == "0");
    let repair = obstruct(&journals[0]);
    let broker = Broker::start(&directory, SETTINGS);
    await_finding(&broker, "offline_replicas", "cannot replay the journal");
    for it in &lost {
        let fetched = broker.client().fetch(&it.topic, 0, 0);
        assert_ne!(fetched.response.error_code, ErrorCode::NONE);
    }
    broker.stop();

    repair();
    Broker::start(&directory, SETTINGS).stop();
    assert!(lost.iter().all(Lost::is_restored) && !is_fenced(&directory));
}

#[test]
fn either_journal_fences_its_directory_until_it_is_replayed() {
    for directory in [crashed().0, killed_with_staged_records().0] {
        let version = version(&directory);
        assert!(
            version.contains("0.1.5") && version.contains("log replay"),
            "{version}"
        );
        let ran = replay(&directory.data(), &[]);
        assert_eq!((ran.code, ran.err.as_str()), (0, ""));
        assert!(!is_fenced(&directory));
    }
}

#[test]
fn cluster_recover_keeps_the_fence() {
    let (directory, [a, _]) = crashed();
    let (data, properties) = (directory.data(), directory.path().join("server.properties"));
    fs::remove_dir_all(data.join("__cluster_metadata-0")).unwrap();
    fs::write(&properties, format!("log.dirs={}", data.display())).unwrap();
    let mut recover = Command::new(BINARY);
    recover
        .args(["cluster", "recover", "--execute"])
        .arg(properties);
    Ran::of(
        recover
            .env_remove("MILLSTREAM_BOOTSTRAP_SERVER")
            .output()
            .unwrap(),
    )
    .ok();
    assert!(is_fenced(&directory));
    Broker::start(&directory, SETTINGS).stop();
    assert!(a.is_restored() && !is_fenced(&directory));
}

#[test]
fn idle_staging_journal_is_neither_missed_after_a_crash_nor_left_by_a_shutdown() {
    let directories = [(); 2].map(|()| Directory::new());
    let [killed, stopped] = directories.each_ref().map(|directory| {
        let broker = Broker::start(directory, &["millstream.staging.min.writes.per.second=0"]);
        let topic = broker.topic("t", 1);
        let append = || {
            broker
                .client()
                .append(&topic, 0, crate::records::batch(&["x"]));
            staging_journal_bytes(directory)
        };
        until(append, |bytes| *bytes > Some(0));
        broker
    });
    for directory in &directories {
        until(
            || staging_journal_bytes(directory),
            |bytes| *bytes == Some(0),
        );
    }
    killed.kill();
    stopped.stop();
    let ran = log(&["verify"], &directories[0].data());
    assert!(!ran.err.contains("lacks the journal"), "{ran:?}");
    assert_eq!(staging_journal_bytes(&directories[1]), None);
}

fn staging_journal_bytes(directory: &Directory) -> Option<u64> {
    let staging = files_with(&directory.data(), "millstream.staging.").pop()?;
    Some(fs::metadata(staging.join("journal")).ok()?.len())
}

#[test]
fn removed_journal_is_reported_unless_a_broker_runs() {
    let without = |parts: &[&str]| {
        let (directory, _) = killed_with_staged_records();
        for path in parts
            .iter()
            .flat_map(|it| files_with(&directory.data(), it))
        {
            fs::remove_file(&path)
                .or_else(|_| fs::remove_dir_all(&path))
                .unwrap();
        }
        directory
    };
    let (staging, warning) = ("millstream.staging.", "lacks the journal of t-0");
    let directory = without(&[staging]);
    for command in ["verify", "replay"] {
        let ran = log(&[command], &directory.data());
        assert!(ran.err.contains(warning), "{ran:?}");
    }
    let directory = without(&[staging]);
    let brokers_lock = millstream::sys::Files.lock(&directory.data().join(millstream::shard::LOCK));
    let ran = log(&["verify"], &directory.data());
    assert!(!ran.err.contains(warning), "{ran:?}");
    drop(brokers_lock.unwrap());
    let broker = Broker::start(&directory, SETTINGS);
    until(|| broker.said(), |it| it.contains(warning));

    let directory = without(&[staging, ".ledger"]);
    let ran = replay(&directory.data(), &[]);
    assert!(
        ran.err.contains("was fenced") && !is_fenced(&directory),
        "{ran:?}"
    );
}

#[test]
fn log_commands_read_the_segments_beside_an_unreadable_journal() {
    let (directory, [a, _]) = crashed();
    let data = directory.data();
    let entry = data.join("a-0.1-unplaced-stray");
    fs::create_dir(&entry).unwrap();
    fs::write(entry.join(SEGMENT), &a.content).unwrap();
    let commands = [&["dump", "--records"][..], &["quarantine", "export"]];
    let before = commands.map(|it| log(it, &entry).ok());
    let mut journals = files_with(&data, "millstream.journal.");
    journals.retain(|it| it.extension().unwrap() == "0");
    drop(obstruct(&journals[0]));
    for (command, before) in commands.into_iter().zip(before) {
        let ran = log(command, &entry);
        assert!(
            ran.code == 1 && ran.out == before && ran.err.contains("repair it"),
            "{ran:?}"
        );
    }
    let ran = log(&["verify"], &entry);
    assert!(
        ran.code == 1 && ran.out.contains("repair it") && ran.out.contains("segments 1"),
        "{ran:?}"
    );
}

#[test]
fn start_and_clean_shutdown_lift_the_fence() {
    let (directory, [a, _]) = crashed();
    let broker = Broker::start(&directory, SETTINGS);
    assert!(!is_fenced(&directory));
    append_until_journaled(&broker, &broker, &a.topic);
    assert!(is_fenced(&directory));
    broker.stop();
    assert!(!is_fenced(&directory));
}

#[machine::needs(disk)]
#[test]
fn staged_records_have_space_and_need_no_file_beside_their_segment() {
    let (directory, writer) = killed_with_staged_records();
    let segment = writer.directory.join(SEGMENT);
    let allocated = fs::metadata(&segment).unwrap().blocks() * 512;
    assert!(allocated >= 64 << 10, "{allocated}");
    for file in files_with(&writer.directory, "") {
        if file != segment {
            fs::remove_file(file).unwrap();
        }
    }
    replay(&directory.data(), &[]).ok();
    assert_eq!(values(&fs::read(segment).unwrap()), writer.values);
}

#[test]
fn records_of_a_missing_partition_are_kept_and_reported() {
    let (directory, [a, b]) = crashed();
    fs::remove_dir_all(a.segment.parent().unwrap()).unwrap();
    let said = replay(&directory.data(), &[]).ok();
    assert!(b.is_restored() && said.contains("fit no log"), "{said}");
    assert_eq!(unplaced(&directory, "a-0."), values(&a.content));
}

#[test]
fn replay_overwrites_no_batch_of_another_broker() {
    for keeps_fence in [true, false] {
        let (directory, [a, b]) = crashed();
        if !keeps_fence {
            remove_fence(&directory);
        }
        let other = batch(&["y"]);
        fs::write(&a.segment, &other).unwrap();
        let said = replay(&directory.data(), &[]).ok();
        assert!(said.contains("fit no log"), "{said}");
        assert!(b.is_restored() && fs::read(&a.segment).unwrap() == other);
        assert_eq!(unplaced(&directory, "a-0."), values(&a.content));
    }
}

#[test]
fn unwritable_segment_keeps_only_its_partition_offline_until_it_is_repaired() {
    let (directory, [a, b]) = crashed();
    let repair = obstruct(&a.segment);
    let ran = replay(&directory.data(), &[]);
    assert!(
        ran.code == 1 && b.is_restored() && is_fenced(&directory),
        "{ran:?}"
    );
    // The journal stays, but must not undo this truncation.
    fs::write(&b.segment, "").unwrap();
    Broker::start(&directory, SETTINGS).stop();
    assert!(is_fenced(&directory));

    let broker = Broker::start(&directory, SETTINGS);
    assert_eq!(broker.client().append(&b.topic, 0, batch(&["y"])), 0);
    await_finding(&broker, "offline_replicas", "cannot replay the journal");
    broker.pause();
    repair();
    broker.resume();
    let fetched = until(
        || broker.client().fetch(&a.topic, 0, 0),
        |it| it.response.error_code == ErrorCode::NONE,
    );
    assert_eq!(values(fetched.records), values(&a.content));
    broker.stop();
    assert!(!is_fenced(&directory) && files_with(&directory.data(), "journal").is_empty());
}

#[test]
fn unreadable_journal_keeps_only_its_partitions_offline() {
    let (directory, writer) = killed_with_staged_records();
    let journal = files_with(&directory.data(), "millstream.staging.")[0].join("journal");
    let repair = obstruct(&journal);
    let broker = Broker::start(&directory, SETTINGS);
    await_finding(&broker, "offline_replicas", "cannot replay the journal");
    let other = broker.topic("other", 1);
    append_until_journaled(&broker, &broker, &other);
    let segment = broker.partition(&other, 0).join(SEGMENT);
    broker.kill();
    let content = fs::read(&segment).unwrap();
    fs::write(&segment, "").unwrap();
    assert_eq!(replay(&directory.data(), &[]).code, 1);
    assert_eq!(fs::read(segment).unwrap(), content);

    repair();
    replay(&directory.data(), &[]).ok();
    assert_eq!(
        values(&fs::read(writer.directory.join(SEGMENT)).unwrap()),
        writer.values
    );
}

#[test]
fn staging_journal_of_an_earlier_release_is_replayed_or_kept() {
    let directory = Directory::new();
    let data = directory.data();
    let staging = data.join("millstream.staging.0.run-millstream-log-replay");
    fs::create_dir_all(&staging).unwrap();
    fs::write(data.join("meta.properties"), "version=1\n").unwrap();
    let (mut entries, mut checked) = (Vec::new(), Vec::new());
    for (marker, name) in (1u64 << 60..).zip(["marked", "written", "orphaned"]) {
        let (partition, bytes) = (data.join(format!("{name}-0")), batch(&[name]));
        let header = [
            &marker.to_be_bytes()[..],
            &[0; 12],
            &(bytes.len() as u16).to_be_bytes(),
        ]
        .concat();
        checked.extend([&header[..], &bytes[..21]].concat());
        entries.extend([&header[..], &bytes[..]].concat());
        fs::create_dir(&partition).unwrap();
        fs::write(
            partition.join(SEGMENT),
            if name == "written" { &bytes[..] } else { &[] },
        )
        .unwrap();
        if name == "marked" {
            fs::write(partition.join(format!("{marker:020}.txnindex.deleted")), "").unwrap();
        }
    }
    let mut page = [&crc32c(&checked).to_be_bytes()[..], &entries[..]].concat();
    page.resize(4096, 0);
    fs::write(staging.join("journal"), page).unwrap();
    replay(&data, &[]).ok();
    assert_eq!(
        values(&fs::read(data.join("marked-0").join(SEGMENT)).unwrap()),
        ["marked"]
    );
    assert_eq!(unplaced(&directory, ""), ["orphaned"]);
    assert!(!staging.exists());
}
