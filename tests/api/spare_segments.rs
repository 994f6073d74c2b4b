//! Where allocations are slow, a busy partition rolls to segments that were allocated while nothing appended to them.

use crate::broker::{self, Broker, Directory, Topic};
use crate::members::until;
use crate::metrics::metric;
use crate::preload;
use crate::records::large;
use std::collections::BTreeSet;
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;

const SEGMENT_BYTES: u64 = 48 << 20;
const BATCH_BYTES: usize = 900_000;

/// Every allocation of a partition takes 300 ms. The volume has 100 GiB; half is free, or 5 % once the file `full` exists.
const SLOW_DISK: &str = r#"
#include <stdio.h>
#include <string.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <unistd.h>
int fallocate(int fd, int mode, long at, long bytes) {
    char link[64], path[4096] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, sizeof path - 1) > 0 && strstr(path, "/t-0/")) usleep(300000);
    return syscall(SYS_fallocate, fd, mode, at, bytes);
}
int statvfs(const char *path, struct statvfs *volume) {
    *volume = (struct statvfs){.f_bsize = 1 << 30, .f_frsize = 1 << 30, .f_blocks = 100};
    volume->f_bfree = volume->f_bavail = access(HOME "/full", F_OK) ? 50 : 5;
    return 0;
}
"#;

fn start_on_slow_disk(directory: &Directory) -> Broker {
    let library = preload::library(directory, SLOW_DISK);
    let segment_bytes = format!("log.segment.bytes={SEGMENT_BYTES}");
    let mut command = broker::command(&directory.data(), &[&segment_bytes]);
    command.env("LD_PRELOAD", library);
    Broker::run(directory, command)
}

fn files(broker: &Broker, topic: &Topic, suffix: &str) -> Vec<Metadata> {
    let entries = fs::read_dir(broker.partition(topic, 0)).unwrap().flatten();
    let named = entries.filter(|entry| entry.file_name().to_string_lossy().ends_with(suffix));
    named.filter_map(|entry| entry.metadata().ok()).collect()
}

fn spares(broker: &Broker, topic: &Topic) -> Vec<Metadata> {
    files(broker, topic, ".index.deleted")
}

fn bytes_ahead(file: &Metadata) -> u64 {
    (file.blocks() * 512).saturating_sub(file.len())
}

/// Appends until the active segment is a former spare, and the next spare exists. Returns the log end offset.
fn append_until_on_a_spare(broker: &Broker, topic: &Topic) -> i64 {
    let (mut client, mut seen, mut end) = (broker.client(), BTreeSet::new(), 0);
    let append = || {
        end = client.append(topic, 0, large(BATCH_BYTES)) + 1;
        let spares = spares(broker, topic);
        seen.extend(spares.iter().map(Metadata::ino));
        let is_spare = |it: &Metadata| seen.contains(&it.ino()) && bytes_ahead(it) > 8 << 20;
        !spares.is_empty() && files(broker, topic, ".log").iter().any(is_spare)
    };
    until(append, |is_on_a_spare| *is_on_a_spare);
    end
}

#[machine::needs(disk)]
#[test]
fn records_in_a_spare_survive_a_crash_and_the_unused_space_is_freed() {
    let directory = Directory::new();
    let broker = start_on_slow_disk(&directory);
    let topic = broker.topic("t", 1);
    let end = append_until_on_a_spare(&broker, &topic);
    broker.kill();

    let broker = Broker::start(&directory, &[]);
    assert_eq!(broker.client().append(&topic, 0, large(100)), end);
    assert!(spares(&broker, &topic).is_empty());
    let names = fs::read_dir(broker.partition(&topic, 0)).unwrap().flatten();
    let segments = names
        .map(|it| it.path())
        .filter(|it| it.extension() == Some("log".as_ref()));
    assert!(bytes_ahead(&segments.max().unwrap().metadata().unwrap()) < 1 << 20);
    let stored: u64 = files(&broker, &topic, ".log")
        .iter()
        .map(Metadata::len)
        .sum();
    let expected = end as usize * large(BATCH_BYTES).len() + large(100).len();
    assert_eq!(stored, expected as u64);
}

#[machine::needs(disk)]
#[test]
fn filling_disk_takes_back_what_an_idle_partition_has_allocated() {
    let directory = Directory::new();
    let broker = start_on_slow_disk(&directory);
    let topic = broker.topic("t", 1);
    let end = append_until_on_a_spare(&broker, &topic);
    let spare_bytes = || metric(&broker, "millstream_spare_segment_bytes");
    until(spare_bytes, |bytes| *bytes > SEGMENT_BYTES);

    fs::write(directory.path().join("full"), "").unwrap();
    let allocated_ahead = || files(&broker, &topic, "").iter().map(bytes_ahead).sum();
    until(allocated_ahead, |bytes: &u64| *bytes < 1 << 20);
    until(|| spares(&broker, &topic).len(), |count| *count == 0);
    until(spare_bytes, |bytes| *bytes == 0);
    assert_eq!(broker.client().append(&topic, 0, large(100)), end);
}
