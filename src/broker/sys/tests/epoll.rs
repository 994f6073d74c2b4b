//! What is particular to the epoll back end. The other tests run on it where io_uring is forbidden.

use super::filters::{filtered, refuse};
use super::*;
use std::os::fd::AsRawFd;

fn epoll_machine() -> Machine {
    let config = KernelConfig {
        spin_us: 0,
        append_mode: AppendMode::Uring,
        ..KernelConfig::default()
    };
    Machine::on(BackendKind::Epoll, &config)
}

/// How many times the kernel sleeps in 50 ms without a completion.
fn sleeps(machine: &mut Machine) -> u32 {
    let (deadline_us, mut looks) = (monotonic_us() + 50_000, 0);
    while monotonic_us() < deadline_us {
        let mut more_work = || {
            looks += 1;
            false
        };
        machine
            .kernel
            .poll(Some(deadline_us), &mut more_work, &mut machine.completions);
    }
    assert!(machine.completions.is_empty());
    // It looks for mail before and after each sleep.
    looks / 2
}

#[test]
fn every_refused_call_of_io_uring_fails_the_probe() {
    for call in [
        libc::SYS_io_uring_setup,
        libc::SYS_io_uring_enter,
        libc::SYS_io_uring_register,
    ] {
        for errno in [libc::EPERM, libc::ENOSYS] {
            filtered(move || {
                refuse(call, None, errno);
                assert_eq!(backend(), BackendKind::Epoll);
                BackendKind::Epoll.probe().unwrap();
            });
        }
    }
}

#[test]
fn ready_socket_that_nothing_waits_for_does_not_keep_the_shard_awake() {
    let mut machine = epoll_machine();
    let (socket, mut peer) = machine.connection();
    peer.write_all(b"x").unwrap();
    machine.wait(&socket, Interest::Readable);
    machine.wait(&socket, Interest::Writable);
    assert!(sleeps(&mut machine) < 5);
    // The byte is still unread.
    machine.wait(&socket, Interest::Readable);
    drop(peer);
    machine.run(Operation::Shutdown {
        socket: socket.clone(),
    });
    assert!(sleeps(&mut machine) < 5);
    machine.wait(&socket, Interest::Writable);
}

#[test]
fn withdrawing_one_interest_keeps_the_other() {
    let mut machine = epoll_machine();
    let (socket, mut peer) = machine.connection();
    machine
        .kernel
        .submit(Token::Connection(1), readable(&socket));
    machine.wait(&socket, Interest::Writable);
    assert!(sleeps(&mut machine) < 5);
    peer.write_all(b"x").unwrap();
    assert_eq!(machine.next().token, Token::Connection(1));
}

#[test]
fn new_socket_with_an_old_descriptor_is_registered_again() {
    struct KeepsOpen;
    impl crate::io::Closer for KeepsOpen {
        fn close(&self, _: i32) {}
    }
    let mut machine = epoll_machine();
    let descriptor = std::fs::File::open("/dev/null").unwrap();
    for _ in 0..3 {
        let (ours, mut peer) = std::os::unix::net::UnixStream::pair().unwrap();
        // SAFETY: both descriptors are open. The socket of the previous turn closes.
        assert!(unsafe { libc::dup2(ours.as_raw_fd(), descriptor.as_raw_fd()) } >= 0);
        let socket = Socket::new(descriptor.as_raw_fd(), Arc::new(KeepsOpen));
        peer.write_all(b"x").unwrap();
        machine.wait(&socket, Interest::Readable);
        machine.receive(&socket, &[8]).1.unwrap();
    }
}

#[test]
fn sockets_that_cannot_be_watched_fail_instead_of_waiting() {
    filtered(|| {
        let mut machine = epoll_machine();
        let (socket, _peer) = machine.connection();
        refuse(libc::SYS_epoll_ctl, None, libc::ENOSPC);
        machine.wait(&socket, Interest::Readable);
        assert_eq!(machine.receive(&socket, &[8]).1.unwrap(), 0);
        let listener = listen("127.0.0.1:0".parse().unwrap(), 1).unwrap();
        let accepted = machine.run(Operation::Accept { listener });
        assert!(matches!(accepted, Outcome::Accepted(Err(_))));
    });
}

#[test]
fn deadlines_and_sockets_work_without_epoll_pwait2() {
    filtered(|| {
        refuse(libc::SYS_epoll_pwait2, None, libc::EPERM);
        let mut machine = epoll_machine();
        let (socket, mut peer) = machine.connection();
        machine.kernel.submit(T, readable(&socket));
        assert!(sleeps(&mut machine) < 5);
        let writer = std::thread::spawn(move || peer.write_all(b"x").unwrap());
        assert!(matches!(machine.next().outcome, Outcome::Ready(_)));
        writer.join().unwrap();
    });
}
