//! Bytes that arrive while a thread has lost the CPU belong to the poll in which it did.

use super::*;

/// Sleeps for 5 ms, during which the socket is readable.
fn receive_without_cpu(socket: &Socket, peer: &mut TcpStream) {
    peer.write_all(b"x").unwrap();
    let mut watched = libc::pollfd {
        fd: socket.number(),
        events: libc::POLLIN,
        revents: 0,
    };
    // SAFETY: it is one valid entry.
    while unsafe { libc::poll(&raw mut watched, 1, -1) } != 1 {}
    std::thread::sleep(Duration::from_millis(5));
}

#[test]
fn a_poll_that_was_interrupted_after_its_look_at_the_sockets_looks_again() {
    for has_mail in [false, true] {
        let mut machine = Machine::new();
        machine.kernel.account_for_stalls();
        let (socket, mut peer) = machine.connection();
        (machine.kernel).submit(Token::Connection(0), readable(&socket));
        let mut lose_cpu = || {
            receive_without_cpu(&socket, &mut peer);
            has_mail
        };
        let mut done = Vec::new();
        machine.kernel.poll(Some(0), &mut lose_cpu, &mut done);
        assert_eq!(done.len(), 1, "with mail: {has_mail}");
    }
}

#[test]
fn a_wait_that_was_interrupted_after_its_look_at_the_clock_ends_after_the_interruption() {
    let mut machine = Machine::new();
    machine.kernel.account_for_stalls();
    let (socket, mut peer) = machine.connection();
    (machine.kernel).submit(Token::Connection(0), readable(&socket));
    let (mut checks, mut resumed_us) = (0, u64::MAX);
    // The first check comes before the wait, and the second within it.
    let mut has_mail = || {
        checks += 1;
        if checks == 2 {
            receive_without_cpu(&socket, &mut peer);
            resumed_us = monotonic_us();
        }
        checks >= 2
    };
    let mut done = Vec::new();
    machine.kernel.poll(None, &mut has_mail, &mut done);
    assert_eq!(done.len(), 1);
    assert!(machine.kernel.has_waited() && machine.kernel.polled_us() >= resumed_us);
}

#[test]
fn a_late_poll_with_an_expired_deadline_completes_the_receive_that_it_submits() {
    let mut machine = Machine::with(KernelConfig {
        spin_us: 0,
        ..KernelConfig::default()
    });
    machine.kernel.account_for_stalls();
    machine.kernel.batch_transfers();
    let (socket, mut peer) = machine.connection();
    let mut done = Vec::new();
    // After a wait without spinning, polls leave their submissions to the sleep.
    machine.kernel.poll(Some(0), &mut || false, &mut done);
    (machine.kernel).submit(Token::Connection(0), readable(&socket));
    receive_without_cpu(&socket, &mut peer);
    machine.kernel.poll(Some(0), &mut || false, &mut done);
    assert_eq!(done.len(), 1);
}
