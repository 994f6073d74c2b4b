//! A wait that receives on the ring looks like a poll to its connection.

use super::*;
use crate::sys::read_ahead::{BUFFER_BYTES, BUFFERS, is_pending};

fn reading_ahead() -> Machine {
    let mut machine = Machine::with(KernelConfig {
        spin_us: 0,
        ..KernelConfig::default()
    });
    machine.kernel.batch_transfers();
    machine
}

fn next_bytes(machine: &mut Machine, socket: &Socket, capacities: &[usize]) -> Vec<u8> {
    machine.wait(socket, Interest::Readable);
    let (buffers, count) = machine.receive(socket, capacities);
    let bytes = buffers.concat();
    assert_eq!(count.unwrap(), bytes.len());
    bytes
}

#[test]
fn bytes_stay_in_order_across_short_receives_and_kernels() {
    let (socket, mut peer) = reading_ahead().connection();
    let (sent, mut received) = (pattern(3 * BUFFER_BYTES), Vec::new());
    peer.write_all(&sent).unwrap();
    peer.shutdown(std::net::Shutdown::Write).unwrap();
    while received.len() < sent.len() {
        let bytes = next_bytes(&mut reading_ahead(), &socket, &[100, 1000]);
        assert!(!bytes.is_empty());
        received.extend(bytes);
    }
    assert_eq!(received, sent);
    assert!(next_bytes(&mut reading_ahead(), &socket, &[1]).is_empty());
}

#[test]
fn muted_connections_hold_up_no_other_and_closed_ones_return_their_buffers() {
    let mut machine = reading_ahead();
    let buffers = usize::from(BUFFERS) * usize::from(backend() == BackendKind::Uring);
    for _ in 0..3 {
        let mut connections = Vec::from_iter((0..BUFFERS + 4).map(|_| machine.connection()));
        for (number, (socket, peer)) in (0..).zip(&mut connections) {
            peer.write_all(&[number]).unwrap();
            machine.wait(socket, Interest::Readable);
        }
        assert_eq!(
            connections.iter().filter(|it| is_pending(&it.0)).count(),
            buffers
        );
        for (number, (socket, _)) in (0..).zip(&connections).step_by(2) {
            assert_eq!(next_bytes(&mut machine, socket, &[8]), [number]);
        }
    }
}

#[test]
fn a_reset_reaches_the_next_receive() {
    let mut machine = reading_ahead();
    let (socket, peer) = machine.connection();
    super::super::socket::send(socket.number(), &[Bytes::from_static(b"unread")], false).unwrap();
    peer.peek(&mut [0]).unwrap();
    drop(peer);
    machine.wait(&socket, Interest::Readable);
    let error = machine.receive(&socket, &[8]).1.unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
}
