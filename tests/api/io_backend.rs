//! The choice between io_uring and epoll where the rings count against a limit of locked memory.

use crate::broker::{self, Broker, Directory};
use crate::command_line::Ran;
use crate::preload;
use std::process::Command;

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
