//! io_uring under the limits of locked memory and of processes.

use crate::broker::{self, Broker, Directory};
use crate::command_line::Ran;
use crate::preload;
use crate::records::batch;
use std::os::unix::fs::MetadataExt;
use std::process::{Command, Stdio};

/// io_uring_setup(2) fails with ENOMEM where `FAILS` holds for `call`, which counts from 1.
const LIMIT: &str = r#"
#include <dlfcn.h>
#include <errno.h>
#include <sys/syscall.h>
long syscall(long number, long a, long b, long c, long d, long e, long f) {
    static int calls;
    static long (*real)(long, ...);
    if (!real) real = dlsym(RTLD_NEXT, "syscall");
    if (number == SYS_io_uring_setup) {
        int call = __sync_add_and_fetch(&calls, 1);
        if (FAILS) return errno = ENOMEM, -1;
    }
    return real(number, a, b, c, d, e, f);
}
"#;

fn four_shards(directory: &Directory, backend: &str, fails: &str) -> Command {
    let backend = format!("millstream.io.backend={backend}");
    let mut command = broker::command(&directory.data(), &["num.shards=4", &backend]);
    let library = preload::library(directory, &LIMIT.replace("FAILS", fails));
    command.env("LD_PRELOAD", library);
    command
}

#[machine::needs(io_uring)]
#[test]
fn auto_uses_epoll_unless_the_rings_of_all_shards_fit() {
    let directory = Directory::new();
    let mut check = four_shards(&directory, "io_uring", "call > 3");
    let error = Ran::of(check.arg("--check").output().unwrap()).failed(1);
    assert!(error.contains("an io_uring for each shard"), "{error}");

    let broker = Broker::run(&directory, four_shards(&directory, "auto", "call > 3"));
    assert!(broker.said().contains("I/O back end: epoll (cannot make"));
    broker.topic("t", 4);
}

#[machine::needs(io_uring)]
#[test]
fn shards_wait_for_the_memory_that_the_probe_has_released() {
    let directory = Directory::new();
    let command = four_shards(&directory, "auto", "call == 5 || call == 6");
    let broker = Broker::run(&directory, command);
    assert!(broker.said().contains("I/O back end: io_uring"));
}

/// The limit of processes does not bind root, so root runs the command as another user who may access all files.
fn unprivileged(command: Command) -> Command {
    if std::fs::metadata("/proc/self").unwrap().uid() != 0 {
        return command;
    }
    let mut wrapper = Command::new("setpriv");
    wrapper.args(["--inh-caps=+dac_override", "--ambient-caps=+dac_override"]);
    wrapper.arg("--reuid=65534").arg(command.get_program());
    wrapper.args(command.get_args());
    wrapper.env_remove("RUST_LOG").stdout(Stdio::null());
    wrapper
}

#[machine::needs(io_uring)]
#[test]
fn appends_succeed_although_a_ring_cannot_start_a_worker() {
    let directory = Directory::new();
    let settings = [
        "num.shards=2",
        "millstream.io.backend=io_uring",
        "log.append.mode=uring",
    ];
    let serve = broker::command(&directory.data(), &settings);
    let broker = Broker::run(&directory, unprivileged(serve));
    let topic = broker.topic("t", 4);
    let mut limit = Command::new("prlimit");
    limit.args(["--nproc=1", "--pid", &broker.pid().to_string()]);
    assert!(unprivileged(limit).status().unwrap().success());
    for partition in 0..4 {
        assert_eq!(broker.client().append(&topic, partition, batch(&["a"])), 0);
    }
}
