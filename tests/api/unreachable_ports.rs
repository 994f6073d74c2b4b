//! Nodes with a port that others cannot use.

mod forgotten;

use crate::broker::{Broker, Directory, free_port};
use crate::lifecycle::failure;
use crate::members::until;
use crate::records::batch;
use crate::registration::Quorum;
use crate::three::{partition, topic_on};
use millstream::wire::ErrorCode;
use std::io;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

/// Forwards connections to a port.
struct Proxy {
    port: u16,
    is_closed: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl Proxy {
    fn to(target: u16) -> Proxy {
        let (port, is_closed) = (free_port(), Arc::new(AtomicBool::new(false)));
        let listener = TcpListener::bind(("127.0.0.1", port)).unwrap();
        let closing = is_closed.clone();
        let thread = thread::spawn(move || {
            let mut streams = Vec::new();
            let incoming = listener.incoming().map_while(Result::ok);
            for near in incoming.take_while(|_| !closing.load(Ordering::SeqCst)) {
                let Ok(far) = TcpStream::connect(("127.0.0.1", target)) else {
                    continue;
                };
                for (from, to) in [(&near, &far), (&far, &near)] {
                    let (mut from, mut to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
                    thread::spawn(move || io::copy(&mut from, &mut to));
                }
                streams.extend([near, far]);
            }
            drop(listener);
            for stream in streams {
                let _ = stream.shutdown(Shutdown::Both);
            }
        });
        Proxy {
            port,
            is_closed,
            thread,
        }
    }

    /// Ends its connections and refuses new ones.
    fn close(self) {
        self.is_closed.store(true, Ordering::SeqCst);
        let _ = TcpStream::connect(("127.0.0.1", self.port));
        self.thread.join().unwrap();
    }
}

#[test]
fn broker_behind_a_refused_port_is_not_fenced_and_hands_its_partitions_over() {
    let (quorum, homes) = (Quorum(free_port()), [(); 3].map(|()| Directory::new()));
    let common = [
        "broker.session.timeout.ms=3600000",
        "broker.heartbeat.interval.ms=200",
        "replica.lag.time.max.ms=8000",
        "min.insync.replicas=2",
    ];
    let port = free_port();
    let proxy = Proxy::to(port);
    let listeners = format!("listeners=PLAINTEXT://127.0.0.1:{port}");
    let advertised = format!("advertised.listeners=PLAINTEXT://127.0.0.1:{}", proxy.port);
    let one = quorum.start(1, &homes[0], &common);
    let two = quorum.start(
        2,
        &homes[1],
        &[&common[..], &[&listeners, &advertised]].concat(),
    );
    let _three = quorum.start(3, &homes[2], &common);
    let topic = topic_on(&mut one.client(), "t", &[2, 1, 3]);
    let produce = |broker: &Broker| {
        until(
            || broker.client().produce(&topic, 0, batch(&["x"])).error_code,
            |error| *error == ErrorCode::NONE,
        )
    };
    produce(&two);
    proxy.close();
    until(
        || partition(&mut one.client(), &topic).unwrap(),
        |state| state.leader_id == 1 && state.isr_nodes.len() == 3,
    );
    produce(&one);
    let log = one.said();
    assert!(log.contains("its followers do not reach it"), "{log}");
    assert!(!log.contains("it is fenced"), "{log}");
    // The refusal does not keep the controller from noticing the end of the process.
    two.kill();
    until(
        || one.said(),
        |log| log.contains("broker 2 does not answer"),
    );
}

#[test]
fn single_controller_needs_its_port_unless_it_is_known_to_be_alone() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    let listeners = format!("listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{port}");
    let [address, sample] = ["127.0.0.1", "localhost"]
        .map(|host| format!("controller.quorum.bootstrap.servers={host}:{port}"));
    let settings = |servers| ["controller.listener.names=CONTROLLER", &listeners, servers];
    let home = Directory::new();
    let error = failure(&home.data(), &settings(&address));
    assert!(error.contains("controller listener CONTROLLER"), "{error}");
    assert!(!home.data().exists());
    // Kafka's sample file starts, and then so does the directory that it has left.
    for servers in [&sample, &address] {
        let broker = Broker::start(&home, &settings(servers));
        assert!(broker.said().contains("other brokers cannot join"));
        broker.stop();
    }
}

#[test]
fn controller_of_stopped_brokers_does_not_start_without_its_port() {
    let (quorum, homes) = (Quorum(free_port()), [(); 2].map(|()| Directory::new()));
    let one = quorum.start(1, &homes[0], &[]);
    quorum.start(2, &homes[1], &[]).stop();
    one.stop();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    let listeners = format!("listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{port}");
    let error = failure(
        &homes[0].data(),
        &["controller.listener.names=CONTROLLER", &listeners],
    );
    assert!(error.contains("which broker 2 needs"), "{error}");
}
