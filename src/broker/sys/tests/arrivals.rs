//! Bytes that arrive while a thread has lost the CPU belong to the poll in which it did.

use super::*;

#[test]
fn a_poll_that_was_interrupted_after_its_look_at_the_sockets_looks_again() {
    for has_mail in [false, true] {
        let mut machine = Machine::new();
        machine.kernel.account_for_stalls();
        let (socket, mut peer) = machine.connection();
        (machine.kernel).submit(Token::Connection(0), readable(&socket));
        let mut lose_cpu = || {
            peer.write_all(b"x").unwrap();
            let mut watched = libc::pollfd {
                fd: socket.number(),
                events: libc::POLLIN,
                revents: 0,
            };
            // SAFETY: it is one valid entry.
            while unsafe { libc::poll(&raw mut watched, 1, -1) } != 1 {}
            std::thread::sleep(Duration::from_millis(5));
            has_mail
        };
        let mut done = Vec::new();
        machine.kernel.poll(Some(0), &mut lose_cpu, &mut done);
        assert_eq!(done.len(), 1, "with mail: {has_mail}");
    }
}
