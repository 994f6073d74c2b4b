//! Connections that are begun here. All peers are on the loopback device.

use super::*;
use crate::io::literal_address;
use std::net::TcpListener;

impl Machine {
    /// A socket on its way to that address.
    pub(super) fn connect(&mut self, address: SocketAddr) -> Socket {
        match self.run(Operation::Connect { address }) {
            Outcome::Connecting(socket) => socket.unwrap(),
            other => panic!("{other:?}"),
        }
    }

    fn send(&mut self, socket: &Socket, bytes: &'static [u8]) -> std::io::Result<usize> {
        let operation = send_parts(socket, smallvec![Bytes::from_static(bytes)]);
        match self.run(operation) {
            Outcome::Sent(result) => result,
            other => panic!("{other:?}"),
        }
    }
}

fn option(socket: &Socket, level: i32, name: i32) -> i32 {
    let mut value = 0i32;
    let mut length = size_of::<i32>() as libc::socklen_t;
    // SAFETY: the value and its length outlive the call.
    let result = unsafe {
        let value = (&raw mut value).cast();
        libc::getsockopt(socket.number(), level, name, value, &mut length)
    };
    assert_eq!(result, 0);
    value
}

#[test]
fn outbound_connection_carries_a_request_and_its_response() {
    exchange_with("127.0.0.1:0");
}

#[machine::needs(ipv6)]
#[test]
fn outbound_connection_works_over_ipv6() {
    exchange_with("[::1]:0");
}

fn exchange_with(address: &str) {
    let listener = TcpListener::bind(address).unwrap();
    let mut machine = Machine::with(KernelConfig {
        receive_buffer_bytes: Some(50_000),
        ..KernelConfig::default()
    });
    let socket = machine.connect(listener.local_addr().unwrap());
    machine.wait(&socket, Interest::Writable);
    let (_, nothing) = machine.receive(&socket, &[8]);
    assert_eq!(nothing.unwrap_err().kind(), ErrorKind::WouldBlock);
    assert_ne!(option(&socket, libc::IPPROTO_TCP, libc::TCP_NODELAY), 0);
    // The kernel doubles it for what it needs itself.
    let buffer = option(&socket, libc::SOL_SOCKET, libc::SO_RCVBUF);
    assert_eq!(buffer, 100_000);

    assert_eq!(machine.send(&socket, b"who").unwrap(), 3);
    let (mut peer, _) = listener.accept().unwrap();
    let mut question = [0; 3];
    peer.read_exact(&mut question).unwrap();
    assert_eq!(&question, b"who");
    peer.write_all(b"me").unwrap();
    machine.wait(&socket, Interest::Readable);
    let (buffers, result) = machine.receive(&socket, &[8]);
    assert_eq!((&buffers[0][..], result.unwrap()), (&b"me"[..], 2));
}

#[test]
fn the_first_receive_tells_that_nobody_listens() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    // Closing is not enough: a child that another test has just forked shares the descriptor.
    rustix::net::shutdown(&listener, rustix::net::Shutdown::Both).unwrap();
    let mut machine = Machine::new();
    let socket = machine.connect(address);
    machine.wait(&socket, Interest::Writable);
    let (_, refused) = machine.receive(&socket, &[8]);
    assert_eq!(refused.unwrap_err().kind(), ErrorKind::ConnectionRefused);
}

/// A listener whose queue is full leaves the next attempt without an answer.
#[test]
fn a_shutdown_gives_an_attempt_up() {
    let listener = listen("127.0.0.1:0".parse().unwrap(), 1).unwrap();
    let address = local_address(&listener).unwrap();
    let mut machine = Machine::new();
    let mut sockets = Vec::new();
    let waiting = loop {
        assert!(sockets.len() < 10, "the queue has no end");
        let socket = machine.connect(address);
        let operation = Operation::Poll {
            socket: socket.clone(),
            interest: Interest::Writable,
        };
        machine.kernel.submit(Token::Caller(1), operation);
        if machine.is_quiet() {
            break socket;
        }
        machine.completions.clear();
        sockets.push(socket);
    };
    let socket = waiting.clone();
    machine.kernel.submit(T, Operation::Shutdown { socket });
    let mut tokens = [machine.next().token, machine.next().token];
    tokens.sort();
    assert_eq!(tokens, [Token::Caller(1), T]);
    let (_, result) = machine.receive(&waiting, &[8]);
    assert!(!matches!(result, Ok(count) if count > 0), "{result:?}");
}

#[test]
fn this_machine_knows_its_own_name() {
    let found = Files.resolve("localhost", 9092).unwrap();
    let loopback = |it: &SocketAddr| it.ip().is_loopback() && it.port() == 9092;
    assert!(!found.is_empty() && found.iter().all(loopback), "{found:?}");
    let literal = literal_address("127.0.0.1", 9092);
    assert_eq!(
        Files.resolve("127.0.0.1", 9092).unwrap(),
        [literal.unwrap()]
    );
}
