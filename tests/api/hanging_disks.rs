//! Background work for the other log directories goes on while one hangs, and the commands name that one.

use crate::alter_replica_log_dirs::alter;
use crate::broker::{self, Broker, Directory, Topic};
use crate::cluster_check::health;
use crate::command_line::run_at;
use crate::delete_records::earliest;
use crate::members::until;
use crate::metrics::metric;
use crate::preload;
use crate::records::{batch, batch_at, now_ms};
use millstream::batch::Codec;
use millstream::wire::ErrorCode;
use std::fs;
use std::path::PathBuf;

/// While the file `hangs` exists, the log directory `sick` completes none of these calls. One that waits creates `waits`.
const HANGING_DISK: &str = r#"
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <unistd.h>
static void wait_for_disk(const char *path, int is_noted) {
    while (strstr(path, HOME "/sick") && !access(HOME "/hangs", F_OK)) {
        if (is_noted) close(creat(HOME "/waits", 0600));
        usleep(10000);
    }
}
ssize_t pread(int fd, void *into, size_t bytes, off_t at) {
    char link[64], path[4096] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, sizeof path - 1) > 0) wait_for_disk(path, 1);
    return syscall(SYS_pread64, fd, into, bytes, at);
}
int mkdir(const char *path, mode_t mode) {
    wait_for_disk(path, 1);
    return syscall(SYS_mkdirat, AT_FDCWD, path, mode);
}
int rename(const char *from, const char *to) {
    if (strstr(to, "-delete")) wait_for_disk(from, 1);
    return syscall(SYS_renameat2, AT_FDCWD, from, AT_FDCWD, to, 0);
}
int statvfs(const char *path, struct statvfs *volume) {
    wait_for_disk(path, 0);
    *volume = (struct statvfs){.f_bsize = 1 << 30, .f_frsize = 1 << 30, .f_blocks = 100, .f_bfree = 50, .f_bavail = 50};
    return 0;
}
"#;

const SEGMENTS: i64 = 4;

/// A broker with one shard and three log directories.
struct Machine {
    directory: Directory,
    /// The last one is the one that hangs.
    log_dirs: [PathBuf; 3],
}

impl Machine {
    fn new() -> Machine {
        let directory = Directory::new();
        let [second, sick] = ["second", "sick"].map(|it| directory.path().join(it));
        let log_dirs = [directory.data(), second, sick];
        Machine {
            directory,
            log_dirs,
        }
    }

    fn path(&self, log_dir: usize) -> &str {
        self.log_dirs[log_dir].to_str().unwrap()
    }

    fn start(&self, more: &[&str]) -> Broker {
        let log_dirs = format!("log.dirs={}", [0, 1, 2].map(|it| self.path(it)).join(","));
        let settings = [&[&log_dirs, "num.shards=1", "node.id=1"], more].concat();
        let mut command = broker::command(&self.directory.data(), &settings);
        command.env(
            "LD_PRELOAD",
            preload::library(&self.directory, HANGING_DISK),
        );
        Broker::run(&self.directory, command)
    }

    /// A topic in each log directory, with closed segments that are an hour old.
    fn fill(&self, broker: &Broker) -> [Topic; 3] {
        let settings = [("internal.segment.bytes", "800"), ("retention.ms", "-1")];
        let topics = ["a", "b", "c"].map(|name| broker.topic_with(name, 1, &settings));
        for topic in topics.iter().flat_map(|it| [it; SEGMENTS as usize]) {
            let batch = batch_at(Codec::None, &[now_ms() - 3_600_000; 50]);
            broker.client().append(topic, 0, batch);
        }
        [0, 1, 2].map(|log_dir| {
            let topic = topics.iter().find(|it| self.has(log_dir, it));
            topic.expect("each directory gets one").clone()
        })
    }

    fn has(&self, log_dir: usize, topic: &Topic) -> bool {
        (self.log_dirs[log_dir].join(format!("{}-0", topic.name))).is_dir()
    }

    /// Recreates a topic with a partition in each log directory while one hangs, and appends a record to the partitions of
    /// the others. Returns the new topic and the partition that waits.
    fn recreate_while_hanging(&self, broker: &Broker) -> (Topic, i32) {
        let old = broker.topic("again", 3);
        for partition in 0..3 {
            assert_eq!(append_once_online(broker, &old, partition), 0);
        }
        let is_on_sick_disk = |it: &i32| self.log_dirs[2].join(format!("again-{it}")).is_dir();
        let waiting = (0..3).find(is_on_sick_disk).expect("it gets one");
        self.hang();
        broker.client().delete_topic("again");
        let new = broker.topic("again", 3);
        for partition in (0..3).filter(|it| *it != waiting) {
            assert_eq!(append_once_online(broker, &new, partition), 0);
        }
        assert!(is_on_sick_disk(&waiting), "the old log is still there");
        let refused = broker.client().produce(&new, waiting, batch(&["a"]));
        assert_ne!(refused.error_code, ErrorCode::NONE);
        (new, waiting)
    }

    fn hang(&self) {
        fs::write(self.directory.path().join("hangs"), "").unwrap();
    }

    fn await_hanging_call(&self) {
        until(|| self.directory.path().join("waits").exists(), |it| *it);
    }

    fn recover(&self) {
        fs::remove_file(self.directory.path().join("hangs")).unwrap();
    }
}

/// Returns the offset of the record.
fn append_once_online(broker: &Broker, topic: &Topic, partition: i32) -> i64 {
    let mut client = broker.client();
    let produce = || {
        let response = client.produce(topic, partition, batch(&["a"]));
        (response.error_code, response.base_offset)
    };
    until(produce, |(error, _)| *error == ErrorCode::NONE).1
}

#[test]
fn a_recreated_topic_waits_only_with_the_partition_of_a_hanging_directory() {
    let machine = Machine::new();
    let broker = machine.start(&[]);
    let (topic, waiting) = machine.recreate_while_hanging(&broker);
    machine.recover();
    assert_eq!(append_once_online(&broker, &topic, waiting), 0);
    broker.stop();
}

#[test]
fn a_crash_during_a_hanging_deletion_leaves_a_recreated_topic_only_its_own_records() {
    let machine = Machine::new();
    let broker = machine.start(&[]);
    let (topic, waiting) = machine.recreate_while_hanging(&broker);
    broker.kill();
    machine.recover();
    let broker = machine.start(&[]);
    for partition in 0..3 {
        let end = i64::from(partition != waiting);
        assert_eq!(append_once_online(&broker, &topic, partition), end);
    }
    broker.stop();
}

#[test]
fn a_move_between_healthy_directories_overtakes_one_to_a_hanging_directory() {
    let machine = Machine::new();
    let broker = machine.start(&[]);
    let [first, second, _] = machine.fill(&broker);
    let move_to = |topic: &Topic, log_dir| {
        let error = alter(
            &mut broker.client(),
            2,
            machine.path(log_dir),
            &topic.name,
            0,
        );
        assert_eq!(error, ErrorCode::NONE);
        until(|| machine.has(log_dir, topic), |it| *it);
    };
    machine.hang();
    std::thread::scope(|scope| {
        scope.spawn(|| move_to(&first, 2));
        machine.await_hanging_call();
        move_to(&second, 0);
        machine.recover();
    });
    broker.stop();
}

#[test]
fn retention_does_not_wait_for_the_verification_of_a_hanging_directory() {
    let machine = Machine::new();
    let broker = machine.start(&[]);
    let [healthy, _, sick] = machine.fill(&broker);
    broker.stop();
    let broker = machine.start(&[
        "log.initial.task.delay.ms=0",
        "log.retention.check.interval.ms=20",
    ]);
    let expire = |topic: &Topic| {
        run_at(
            &broker,
            &[
                "configs",
                "alter",
                "topic",
                &topic.name,
                "--set",
                "retention.ms=1000",
            ],
            b"",
        )
        .ok();
    };
    let await_deletion = |topic| until(|| earliest(&mut broker.client(), topic).0, |it| *it > 0);
    machine.hang();
    expire(&sick);
    machine.await_hanging_call();
    expire(&healthy);
    await_deletion(&healthy);
    machine.recover();
    await_deletion(&sick);
    broker.stop();
}

#[test]
fn scrubs_pass_over_a_hanging_directory() {
    let machine = Machine::new();
    let broker = machine.start(&["millstream.scrub.interval.ms=100"]);
    machine.fill(&broker);
    machine.hang();
    machine.await_hanging_call();
    let scrubbed = || metric(&broker, "millstream_scrubbed_bytes_total");
    let before = scrubbed();
    until(scrubbed, |bytes| *bytes > before);
    machine.recover();
    broker.stop();
}

#[test]
fn the_commands_name_a_hanging_directory_without_replicas() {
    let machine = Machine::new();
    let broker = machine.start(&[]);
    machine.hang();
    let stalled = format!("log directory {} of broker 1 is stalled", machine.path(2));
    until(
        || health(&broker),
        |[reasons, _]| *reasons == [stalled.as_str()],
    );
    let listed = run_at(&broker, &["cluster", "log-dirs"], b"").ok();
    let stalled = Vec::from_iter(listed.lines().filter(|it| it.contains(" stalled ")));
    assert!(
        stalled.len() == 1 && stalled[0].contains(machine.path(2)),
        "{listed}"
    );
    machine.recover();
    until(|| health(&broker), |[reasons, _]| reasons.is_empty());
    broker.stop();
}

#[test]
fn the_replicas_of_a_hanging_directory_are_listed_without_a_lag() {
    let machine = Machine::new();
    let broker = machine.start(&[]);
    machine.fill(&broker);
    machine.hang();
    let lags = || {
        let listed = run_at(&broker, &["cluster", "log-dirs", "--partitions"], b"").ok();
        [0, 2].map(|log_dir| {
            let row = listed.lines().find(|it| it.contains(machine.path(log_dir)));
            row.and_then(|it| it.trim_end().chars().last())
        })
    };
    until(lags, |lags| *lags == [Some('0'), Some('-')]);
    machine.recover();
    broker.stop();
}

#[test]
fn cancelling_a_move_to_a_hanging_directory_names_that_directory() {
    let machine = Machine::new();
    let broker = machine.start(&[]);
    let [topic, _, _] = machine.fill(&broker);
    machine.hang();
    let stalled = format!("log directory {} of broker 1 is stalled", machine.path(2));
    std::thread::scope(|scope| {
        scope.spawn(|| alter(&mut broker.client(), 2, machine.path(2), &topic.name, 0));
        machine.await_hanging_call();
        until(
            || health(&broker),
            |[reasons, _]| reasons.contains(&stalled),
        );
        let cancel = "cluster log-dirs move --broker 1 --cancel --timeout 3";
        let ran = run_at(&broker, &Vec::from_iter(cancel.split(' ')), b"");
        machine.recover();
        assert!(ran.code == 1 && ran.err.contains(&stalled), "{ran:?}");
    });
    broker.stop();
}
