//! Probes what some tests need of the machine. `cargo clean -p machine` has the next build probe again.

use std::env::var;
use std::ffi::c_long;
use std::io::Error;
use std::net::TcpListener;
use std::process::Command;

/// A need's name in the attribute, its description, and its probe.
type Need = (&'static str, &'static str, fn() -> bool);

const NEEDS: [Need; 6] = [
    ("cachestat", "cachestat(2) of Linux 6.5", has_cachestat),
    ("disk", "a target directory on ext4 or XFS", has_disk),
    ("io_uring", "io_uring of Linux 6.1", has_io_uring),
    ("ipv6", "an IPv6 loopback address", has_ipv6),
    ("mount_namespace", "a mount namespace", can_mount),
    ("python", "Python 3.14", has_python),
];

fn main() {
    println!("cargo::rerun-if-env-changed=CI");
    let is_ci = var("CI").as_deref() == Ok("true");
    let needs = NEEDS.map(|(name, description, probe)| (name, description, is_ci || probe()));
    let table = format!("const NEEDS: &[(&str, &str, bool)] = &{needs:?};");
    let path = var("OUT_DIR").expect("cargo sets it") + "/needs.rs";
    std::fs::write(path, table).expect("the target directory is writable");
}

/// These allocate ahead of appends, and have a page cache that tests can observe and drop.
fn has_disk() -> bool {
    succeeds(r#"stat -f -c %T "$OUT_DIR" | grep -qx -e ext2/ext3 -e xfs"#)
}

fn has_ipv6() -> bool {
    TcpListener::bind("[::1]:0").is_ok()
}

fn can_mount() -> bool {
    succeeds("unshare -rm mount -t tmpfs tmpfs /var/tmp")
}

fn has_python() -> bool {
    succeeds("python3 -c 'import sys; sys.exit(sys.version_info < (3, 14))'")
}

fn has_cachestat() -> bool {
    const CACHESTAT: c_long = 451;
    const EBADF: i32 = 9;
    system_call(CACHESTAT, -1, &mut [0; 30]).is_err_and(|error| error.raw_os_error() == Some(EBADF))
}

fn has_io_uring() -> bool {
    const IO_URING_SETUP: c_long = 425;
    const SINGLE_ISSUER_AND_DEFER_TASKRUN: u32 = 1 << 12 | 1 << 13;
    let mut parameters = [0; 30];
    parameters[2] = SINGLE_ISSUER_AND_DEFER_TASKRUN;
    system_call(IO_URING_SETUP, 1, &mut parameters).is_ok()
}

fn succeeds(script: &str) -> bool {
    let output = Command::new("sh").args(["-c", script]).output();
    output.is_ok_and(|output| output.status.success())
}

/// The numbers of both calls are the same on x86-64 and aarch64.
#[allow(unsafe_code)]
fn system_call(number: c_long, first: c_long, second: &mut [u32; 30]) -> Result<(), Error> {
    unsafe extern "C" {
        fn syscall(number: c_long, ...) -> c_long;
    }
    const ZERO: c_long = 0;
    // SAFETY: `second` has the size of `io_uring_params`, and cachestat fails on its descriptor before it uses a pointer.
    match unsafe { syscall(number, first, second.as_mut_ptr(), ZERO, ZERO) } {
        -1 => Err(Error::last_os_error()),
        _ => Ok(()),
    }
}
