//! System calls that a filter (seccomp) refuses, as containers do with those that they do not know. A filter
//! holds for the thread that sets it and for those that it starts, so each test has a thread for it.

use super::*;
use crate::sys::files::close_descriptor;
use std::os::fd::IntoRawFd;

pub(super) const CACHESTAT: libc::c_long = 451;

/// This thread's calls of that kind fail with that error from now on; with `first` given only those whose first
/// argument it is.
pub(super) fn refuse(call: libc::c_long, first: Option<u32>, errno: i32) {
    let statement = |code: u32, k: u32| libc::sock_filter {
        code: code as u16,
        jt: 0,
        jf: 0,
        k,
    };
    let load = |at: u32| statement(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, at);
    // Goes on if it is that value, else to the last instruction.
    let is = |value: u32, skip: u8| libc::sock_filter {
        jf: skip,
        ..statement(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, value)
    };
    let answer = |value| statement(libc::BPF_RET | libc::BPF_K, value);
    // struct seccomp_data: the number at 0, the low half of the first argument at 16.
    let mut program = match first {
        None => vec![load(0), is(call as u32, 1)],
        Some(first) => vec![load(0), is(call as u32, 3), load(16), is(first, 1)],
    };
    program.push(answer(libc::SECCOMP_RET_ERRNO | errno as u32));
    program.push(answer(libc::SECCOMP_RET_ALLOW));
    let program = libc::sock_fprog {
        len: program.len() as u16,
        filter: program.as_mut_ptr(),
    };
    // SAFETY: the program outlives the calls, which copy it.
    let results = unsafe {
        [
            libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0),
            libc::prctl(
                libc::PR_SET_SECCOMP,
                libc::SECCOMP_MODE_FILTER,
                &raw const program,
            ),
        ]
    };
    assert_eq!(results, [0, 0], "{}", std::io::Error::last_os_error());
}

/// Runs a test on a thread that its filters end with.
pub(super) fn filtered(test: impl FnOnce() + Send + 'static) {
    std::thread::spawn(test).join().expect("the test holds");
}

/// What a kernel made here sends of the file.
fn sent(file: &File, length: usize) -> Option<usize> {
    let mut machine = Machine::new();
    let (socket, _peer) = machine.connection();
    let range = file_range(file, 1, length as u64 - 1);
    match machine.run(Operation::SendFile {
        socket,
        range,
        more: false,
    }) {
        Outcome::SentFile(result) => result.expect("a new socket has room"),
        other => panic!("{other:?}"),
    }
}

#[machine::needs(disk)]
#[test]
fn without_cachestat_what_is_cold_is_not_sent_and_what_is_hot_is() {
    for errno in [libc::ENOSYS, libc::EPERM, libc::EINVAL] {
        filtered(move || {
            refuse(CACHESTAT, None, errno);
            assert_eq!(Residency::of_this_process(), Residency::Mincore);
            let directory = Directory::on_disk();
            let bytes = pattern((1 << 20) + 17);
            let file = file_of(&directory, &bytes);
            make_cold(&file, bytes.len());
            assert_eq!(sent(&file, bytes.len()), None);
            Files.read_at(&file, 0, &mut vec![0; bytes.len()]).unwrap();
            assert!(sent(&file, bytes.len()).is_some_and(|count| count > 0));
        });
    }
}

#[test]
fn where_nothing_tells_what_is_in_memory_nothing_is_sent_from_the_shard() {
    filtered(|| {
        refuse(CACHESTAT, None, libc::EPERM);
        refuse(libc::SYS_mincore, None, libc::EPERM);
        assert_eq!(Residency::of_this_process(), Residency::Unknown);
        let directory = Directory::new();
        let file = file_of(&directory, &pattern(100_000));
        assert_eq!(sent(&file, 100_000), None);
    });
}

#[test]
fn a_read_that_may_not_ask_what_is_in_memory_goes_to_the_ring() {
    for errno in [libc::ENOSYS, libc::EPERM] {
        filtered(move || {
            refuse(libc::SYS_preadv2, None, errno);
            let directory = Directory::new();
            let file = file_of(&directory, b"0123456789");
            let read = Machine::new().read(&file, 2, 5, Patience::Hot);
            assert_eq!(read, b"23456");
        });
    }
}

#[test]
fn zero_from_a_nowait_read_is_not_taken_for_the_end_of_the_file() {
    filtered(|| {
        // With errno 0, the call returns 0 without reading.
        refuse(libc::SYS_preadv2, None, 0);
        let directory = Directory::new();
        let file = file_of(&directory, b"0123456789");
        let mut machine = Machine::new();
        assert_eq!(machine.read(&file, 2, 5, Patience::Hot), b"23456");
        assert_eq!(machine.read(&file, 10, 5, Patience::Hot), b"");
    });
}

#[test]
fn a_close_that_fails_ends_nothing() {
    filtered(|| {
        let directory = Directory::new();
        let path = directory.path("file");
        let number = std::fs::File::create(path).unwrap().into_raw_fd();
        for errno in [libc::ENOTCONN, libc::EACCES, libc::EIO] {
            refuse(libc::SYS_close, Some(number as u32), errno);
            close_descriptor(number);
        }
    });
}
