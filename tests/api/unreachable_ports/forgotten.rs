//! A firewall forgets the open connections between replicas, and lets new ones pass.

use crate::broker::{Broker, Directory, Topic, free_port};
use crate::members::until;
use crate::records::{batch, large};
use crate::registration::Quorum;
use crate::three::{partition, topic_on};
use millstream::wire::ErrorCode;
use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::thread::{self, sleep};
use std::time::Duration;

const RECONNECTED: &str = "the fetch connection is silent";

#[derive(Default)]
struct Firewall {
    /// Connections of an earlier generation carry nothing, and stay open.
    generation: AtomicUsize,
    /// Each connection carries 40 KiB/s.
    is_slow: AtomicBool,
}

impl Firewall {
    /// Returns the port that leads to `target`.
    fn guard(self: &Arc<Firewall>, target: u16) -> u16 {
        let (port, firewall) = (free_port(), self.clone());
        let listener = TcpListener::bind(("127.0.0.1", port)).unwrap();
        thread::spawn(move || {
            for near in listener.incoming().map_while(Result::ok) {
                let Ok(far) = TcpStream::connect(("127.0.0.1", target)) else {
                    continue;
                };
                for (from, to) in [(&near, &far), (&far, &near)] {
                    let (from, to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
                    let firewall = firewall.clone();
                    thread::spawn(move || firewall.forward(from, to));
                }
            }
        });
        port
    }

    fn forward(&self, mut from: TcpStream, mut to: TcpStream) {
        let generation = self.generation.load(SeqCst);
        let is_known = || self.generation.load(SeqCst) == generation;
        let mut bytes = [0; 4096];
        while let Ok(count @ 1..) = from.read(&mut bytes) {
            if self.is_slow.load(SeqCst) {
                sleep(Duration::from_millis(100));
            }
            if is_known() && to.write_all(&bytes[..count]).is_err() {
                return;
            }
        }
        if is_known() {
            let _ = to.shutdown(Shutdown::Both);
        }
    }
}

/// A leader behind the firewall, and its follower. No timeout ends a connection or a session.
struct Pair {
    leader: Broker,
    follower: Broker,
    topic: Topic,
    firewall: Arc<Firewall>,
    _homes: [Directory; 2],
}

impl Pair {
    fn start(is_pushed: bool) -> Pair {
        let (quorum, homes) = (Quorum(free_port()), [(); 2].map(|()| Directory::new()));
        let (firewall, port) = (Arc::new(Firewall::default()), free_port());
        let common = [
            "broker.session.timeout.ms=3600000",
            "replica.socket.timeout.ms=3600000",
            "min.insync.replicas=2",
            &format!("millstream.replica.push.enable={is_pushed}"),
        ];
        let own = [
            format!("listeners=PLAINTEXT://127.0.0.1:{port}"),
            format!(
                "advertised.listeners=PLAINTEXT://127.0.0.1:{}",
                firewall.guard(port)
            ),
        ];
        let follower = quorum.start(1, &homes[0], &common);
        let leader = quorum.start(2, &homes[1], &[&common[..], &[&own[0], &own[1]]].concat());
        let topic = topic_on(&mut follower.client(), "t", &[2, 1]);
        let pair = Pair {
            leader,
            follower,
            topic,
            firewall,
            _homes: homes,
        };
        pair.replicate(&batch(&["first"]));
        pair
    }

    /// Produces with `acks=all` until that succeeds, and checks that the logs are equal.
    fn replicate(&self, records: &[u8]) {
        let produce = || {
            self.leader
                .client()
                .produce(&self.topic, 0, records.to_vec())
        };
        until(produce, |response| response.error_code == ErrorCode::NONE);
        let state = partition(&mut self.follower.client(), &self.topic).unwrap();
        assert_eq!(state.leader_id, 2);
        let log = |broker: &Broker| {
            fs::read(
                broker
                    .partition(&self.topic, 0)
                    .join("00000000000000000000.log"),
            )
            .unwrap()
        };
        until(
            || log(&self.leader) == log(&self.follower),
            |is_equal| *is_equal,
        );
    }
}

#[test]
fn follower_replaces_a_forgotten_connection_without_waiting_for_its_timeout() {
    for is_pushed in [true, false] {
        let pair = Pair::start(is_pushed);
        for _ in 0..2 {
            pair.firewall.generation.fetch_add(1, SeqCst);
            pair.replicate(&batch(&["later"]));
        }
        assert!(pair.follower.said().contains(RECONNECTED));
    }
}

#[test]
fn follower_keeps_its_connection_to_a_paused_leader_and_over_a_slow_link() {
    let pair = Pair::start(false);
    pair.leader.pause();
    sleep(Duration::from_secs(5));
    pair.leader.resume();
    pair.replicate(&batch(&["after the pause"]));
    pair.firewall.is_slow.store(true, SeqCst);
    pair.replicate(&large(250_000));
    assert!(!pair.follower.said().contains(RECONNECTED));
}
