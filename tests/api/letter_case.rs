//! Topics whose names differ only in case, on a file system that ignores it.

use crate::broker::{Broker, Directory, Topic};
use crate::disks::LOG_CONFIG;
use crate::findings::await_finding;
use crate::members::until;
use crate::records::{batch, values};
use crate::three::{Three, topic_request};
use crate::tiers_command::run;
use millstream::io::{Disk, Entry, File, FileInfo, OpenMode, Space};
use millstream::store::{LogToLoad, Remembered};
use millstream::sys::{Files, clock};
use millstream::types::Uuid;
use millstream::wire::{CreateTopicsResponse, ErrorCode};
use std::fs;
use std::io::Result;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The real file system, on which a name leads to an entry in any case.
struct CaseInsensitiveDisk;

fn resolve(path: &Path) -> PathBuf {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return path.to_owned();
    };
    let parent = resolve(parent);
    let mut entries = fs::read_dir(&parent).into_iter().flatten().flatten();
    let found = entries.find(|it| it.file_name().eq_ignore_ascii_case(name));
    found.map_or_else(|| parent.join(name), |it| it.path())
}

macro_rules! forward {
    ($($name:ident([$($path:ident),*] $(, $argument:ident: $type:ty)*) -> $result:ty;)*) => {$(
        fn $name(&self, $($path: &Path,)* $($argument: $type),*) -> Result<$result> {
            Files.$name($(&resolve($path),)* $($argument),*)
        }
    )*};
}

impl Disk for CaseInsensitiveDisk {
    forward! {
        open([path], mode: OpenMode) -> File;
        read_at([], file: &File, position: u64, into: &mut [u8]) -> usize;
        write_at([], file: &File, position: u64, bytes: &[u8]) -> usize;
        info([], file: &File) -> FileInfo;
        truncate([], file: &File, length: u64) -> ();
        allocate([], file: &File, length: u64) -> ();
        set_modified([], file: &File, modified_ms: i64) -> ();
        sync([], file: &File) -> ();
        sync_directory([path]) -> ();
        rename([from, to]) -> ();
        unlink([path]) -> ();
        create_directory([path]) -> ();
        remove_directory([path]) -> ();
        list([path]) -> Vec<Entry>;
        space([path]) -> Space;
        lock([path]) -> File;
    }
}

#[test]
fn log_does_not_open_in_the_directory_of_a_name_in_another_case() {
    let directory = Directory::new();
    let load = |name: &str, id: u8| {
        let load = LogToLoad {
            directory: directory.path().join(name),
            topic: Uuid([id; 16]),
            config: LOG_CONFIG,
            remembered: Remembered::default(),
            is_replicated: false,
            cut: None,
            now: clock().wall,
        };
        load.run(&CaseInsensitiveDisk).map_err(|it| it.to_string())
    };
    load("Orders-0", 0x11).unwrap();
    let identity = directory.path().join("Orders-0/partition.metadata");
    // Another shard may not have written the topic id yet.
    for has_id in [true, false] {
        let refusal = load("orders-0", 0xee).unwrap_err();
        assert!(refusal.contains("belongs to Orders-0"), "{refusal}");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
        assert_eq!(fs::remove_file(&identity).is_ok(), has_id);
    }
    load("Orders-0", 0x11).unwrap();
}

/// An exFAT volume on a directory's `data`.
struct Volume {
    point: PathBuf,
    device: String,
}

impl Volume {
    fn mount(directory: &Directory) -> Volume {
        let script = "truncate -s 400M image && mkfs.exfat image >&2 && mkdir data && losetup --find --show image";
        let mut shell = Command::new("sh");
        shell.args(["-c", script]).current_dir(directory.path());
        let output = shell.output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let volume = Volume {
            point: directory.data(),
            device: String::from_utf8_lossy(&output.stdout).trim().to_owned(),
        };
        let mut mount = Command::new("mount.exfat-fuse");
        let mounted = mount.arg(&volume.device).arg(&volume.point).output();
        assert!(
            mounted.as_ref().is_ok_and(|it| it.status.success()),
            "{mounted:?}"
        );
        volume
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.point).output();
        let _ = Command::new("losetup")
            .args(["--detach", &self.device])
            .output();
    }
}

fn served(broker: &Broker, topic: &Topic) -> Vec<String> {
    let fetch = || values(broker.client().fetch(topic, 0, 0).records);
    until(fetch, |values| !values.is_empty())
}

#[test]
#[ignore = "needs root and exFAT"]
fn controller_refuses_the_second_name_only_where_its_file_system_ignores_case() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[]);
    let _ = ["Orders", "orders"].map(|name| broker.topic(name, 1));

    let directory = Directory::new();
    let _volume = Volume::mount(&directory);
    let broker = Broker::start(&directory, &[]);
    let mut request = topic_request("Orders", &[1]);
    for name in ["ORDERS", "other"] {
        request.topics.extend(topic_request(name, &[1]).topics);
    }
    let response: CreateTopicsResponse = broker.client().call(7, &request);
    let errors = Vec::from_iter(response.topics.iter().map(|it| it.error_code));
    let (none, invalid) = (ErrorCode::NONE, ErrorCode::INVALID_TOPIC_EXCEPTION);
    assert_eq!(errors, [none, invalid, none]);
    let refusal = run(&broker, "topics create orders").err;
    assert!(refusal.contains("ignores case"), "{refusal}");
    broker.stop();
}

#[test]
#[ignore = "needs root and exFAT"]
fn second_replica_stays_offline_and_its_deletion_spares_the_first() {
    let directories = [(); 3].map(|()| Directory::new());
    let volume = Volume::mount(&directories[1]);
    let mut three = Three::start_on(directories, &[]);
    let first = three.topic_on("Orders", &[2]);
    three.client(2).append(&first, 0, batch(&["first"]));
    let _: CreateTopicsResponse = three.client(1).call(7, &topic_request("orders", &[2]));
    for _ in 0..2 {
        await_finding(three.broker(1), "offline_replicas", "belongs to Orders-0");
        assert_eq!(served(three.broker(2), &first), ["first"]);
        three.take(2).stop();
        three.start_broker(2);
    }
    three.delete_topic("orders");
    // Changes apply in order.
    let later = three.topic_on("later", &[2]);
    three.client(2).append(&later, 0, batch(&["later"]));
    three.take(2).stop();
    three.start_broker(2);
    assert_eq!(served(three.broker(2), &first), ["first"]);
    three.take(2).stop();
    drop(volume);
}
