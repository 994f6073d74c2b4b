//! Sends and receives that are submitted together end as each would alone.

use super::*;

/// Submits all, and returns their outcomes without a poll.
fn together(machine: &mut Machine, operations: Vec<Operation<Work>>) -> Vec<Outcome<u64>> {
    let tokens: Vec<Token> = (0..operations.len() as u64)
        .map(Token::Connection)
        .collect();
    machine.kernel.batch_transfers();
    for (token, operation) in tokens.iter().zip(operations) {
        machine.kernel.submit(*token, operation);
    }
    let mut done = Vec::new();
    machine.kernel.take_done(&mut done);
    assert!(done.iter().map(|it| it.token).eq(tokens));
    done.into_iter().map(|it| it.outcome).collect()
}

fn send(socket: &Socket, parts: &[&[u8]]) -> Operation<Work> {
    send_parts(
        socket,
        parts.iter().map(|it| Bytes::copy_from_slice(it)).collect(),
    )
}

#[test]
fn sends_that_outnumber_the_ring_all_precede_a_shutdown() {
    let mut machine = Machine::with(KernelConfig {
        ring_entries: 2,
        ..KernelConfig::default()
    });
    let connections: Vec<_> = (0..40).map(|_| machine.connection()).collect();
    let shapes: [&[&[u8]]; 2] = [&[b"abc"], &[b"a", b"b", b"c"]];
    let sockets = || connections.iter().map(|(socket, _)| socket.clone());
    let sends = sockets()
        .zip(shapes.iter().cycle())
        .map(|(socket, parts)| send(&socket, parts));
    let shutdowns = sockets().map(|socket| Operation::Shutdown { socket });
    let outcomes = together(&mut machine, sends.chain(shutdowns).collect());
    for ((_, mut peer), outcome) in connections.into_iter().zip(outcomes) {
        assert!(matches!(outcome, Outcome::Sent(Ok(3))), "{outcome:?}");
        let mut received = Vec::new();
        peer.read_to_end(&mut received).unwrap();
        assert_eq!(received, b"abc");
    }
}

#[test]
fn a_full_or_broken_socket_holds_up_no_other() {
    let mut machine = Machine::new();
    let [(full, _unread), (broken, _peer), (free, _other)] = [(); 3].map(|()| machine.connection());
    machine.run(Operation::Shutdown {
        socket: broken.clone(),
    });
    let large = pattern(1 << 20);
    let is_refused = (0..100).any(|_| {
        let sends = vec![
            send(&full, &[&large, &large]),
            send(&broken, &[b"x"]),
            send(&free, &[b"x"]),
        ];
        let outcomes = together(&mut machine, sends);
        let [
            Outcome::Sent(first),
            Outcome::Sent(Err(error)),
            Outcome::Sent(Ok(1)),
        ] = &outcomes[..]
        else {
            panic!("{outcomes:?}");
        };
        assert_eq!(error.kind(), ErrorKind::BrokenPipe);
        matches!(first, Err(error) if error.kind() == ErrorKind::WouldBlock)
    });
    assert!(is_refused);
}

#[test]
fn receives_fill_their_buffers_and_do_not_wait() {
    let mut machine = Machine::new();
    let mut connections = [(); 4].map(|()| machine.connection());
    for (socket, peer) in &mut connections[..2] {
        peer.write_all(b"abcdef").unwrap();
        machine.wait(socket, Interest::Readable);
    }
    connections[2]
        .1
        .shutdown(std::net::Shutdown::Write)
        .unwrap();
    machine.wait(&connections[2].0, Interest::Readable);
    let receives = connections
        .iter()
        .zip([1, 2, 1, 2])
        .map(|((socket, _), count)| Operation::Receive {
            socket: socket.clone(),
            buffers: (0..count).map(|_| BytesMut::with_capacity(4)).collect(),
        });
    let outcomes = together(&mut machine, receives.collect());
    let received = outcomes.into_iter().map(|outcome| match outcome {
        Outcome::Received { buffers, result } => (result.map_err(|it| it.kind()), buffers.concat()),
        other => panic!("{other:?}"),
    });
    let expected = [
        (Ok(4), "abcd"),
        (Ok(6), "abcdef"),
        (Ok(0), ""),
        (Err(ErrorKind::WouldBlock), ""),
    ];
    assert_eq!(
        received.collect::<Vec<_>>(),
        expected.map(|(result, text)| (result, text.as_bytes().to_vec()))
    );
}
