//! A full disk on which the files share their blocks with a backup, so that even a truncation needs free space.

use crate::broker::{self, Broker, Directory, Topic};
use crate::members::until;
use crate::preload;
use crate::records::{batch, sequenced};
use millstream::wire::ErrorCode;
use std::fs;

/// While the file `full` exists, appends and truncations fail. If `tears` exists too, an append leaves its first byte.
const FULL_DISK: &str = r#"
#include <errno.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>
ssize_t pwritev(int fd, const struct iovec *parts, int count, off_t at) {
    if (access(HOME "/full", F_OK)) return syscall(SYS_pwritev, fd, parts, count, at, 0);
    if (!unlink(HOME "/tears")) return pwrite(fd, parts->iov_base, 1, at);
    return errno = ENOSPC, -1;
}
int ftruncate(int fd, off_t length) {
    if (access(HOME "/full", F_OK)) return syscall(SYS_ftruncate, fd, length);
    return errno = ENOSPC, -1;
}
"#;

/// Returns a topic with one record, on a disk that has become full.
fn fill(directory: &Directory) -> (Broker, Topic) {
    let settings = ["num.shards=1", "millstream.io.backend=epoll"];
    let mut command = broker::command(&directory.data(), &settings);
    command.env("LD_PRELOAD", preload::library(directory, FULL_DISK));
    let broker = Broker::run(directory, command);
    let topic = broker.topic("t", 1);
    broker.client().append(&topic, 0, batch(&["kept"]));
    fs::write(directory.path().join("full"), "").unwrap();
    (broker, topic)
}

fn assert_append_fails(broker: &Broker, topic: &Topic) {
    let refused = broker.client().produce(topic, 0, batch(&["refused"]));
    assert_eq!(refused.error_code, ErrorCode::KAFKA_STORAGE_ERROR);
}

#[test]
fn partition_stays_online_if_a_failed_append_has_written_nothing() {
    let directory = Directory::new();
    let (broker, topic) = fill(&directory);
    // The second append waits for the truncation that follows the first.
    assert_append_fails(&broker, &topic);
    assert_append_fails(&broker, &topic);
    fs::remove_file(directory.path().join("full")).unwrap();
    assert_eq!(broker.client().append(&topic, 0, batch(&["next"])), 1);
    broker.stop();
}

#[test]
fn batch_behind_a_failed_append_gets_a_storage_error_and_not_a_gap() {
    let directory = Directory::new();
    let (broker, topic) = fill(&directory);
    let (full, mut client) = (directory.path().join("full"), broker.client());
    let mut send = |sequence| {
        let produced = client.produce(&topic, 0, sequenced(1 << 40, 0, sequence, 1));
        produced.error_code
    };
    fs::remove_file(&full).unwrap();
    assert_eq!(send(0), ErrorCode::NONE);
    fs::write(&full, "").unwrap();
    assert_eq!([1, 2].map(&mut send), [ErrorCode::KAFKA_STORAGE_ERROR; 2]);
    fs::remove_file(&full).unwrap();
    assert_eq!([1, 2].map(&mut send), [ErrorCode::NONE; 2]);
    assert_eq!(send(4), ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER);
    broker.stop();
}

#[test]
fn partition_goes_offline_if_a_torn_append_cannot_be_truncated() {
    let directory = Directory::new();
    let (broker, topic) = fill(&directory);
    fs::write(directory.path().join("tears"), "").unwrap();
    assert_append_fails(&broker, &topic);
    let offline = "partition is offline: cutting a failed append";
    until(|| broker.said(), |said| said.contains(offline));
}
