//! The command line in a cluster where one broker applies metadata late.

use crate::broker::{Broker, Directory, free_port};
use crate::command_line::run_at;
use crate::members::until;
use crate::registration::Quorum;
use millstream::wire::ApiKey;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

/// Several times the command line's retry backoff.
const LAG: Duration = Duration::from_millis(400);

/// Forwards connections to a port, and delays the responses on those that have carried a Fetch request.
fn start_proxy(port: u16) -> u16 {
    let own_port = free_port();
    let listener = TcpListener::bind(("127.0.0.1", own_port)).unwrap();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let Ok(server) = TcpStream::connect(("127.0.0.1", port)) else {
                continue;
            };
            let fetches = Arc::new(AtomicBool::new(false));
            let has_fetched = fetches.clone();
            forward(&client, &server, move |frame| {
                let is_fetch = frame.starts_with(&ApiKey::FETCH.0.to_be_bytes());
                fetches.fetch_or(is_fetch, Ordering::SeqCst);
            });
            forward(&server, &client, move |_| {
                if has_fetched.load(Ordering::SeqCst) {
                    thread::sleep(LAG);
                }
            });
        }
    });
    own_port
}

fn forward(from: &TcpStream, to: &TcpStream, before: impl Fn(&[u8]) + Send + 'static) {
    let (mut from, mut to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
    thread::spawn(move || {
        let mut forward_frame = || -> io::Result<()> {
            let mut size = [0; 4];
            from.read_exact(&mut size)?;
            let mut frame = vec![0; u32::from_be_bytes(size) as usize];
            from.read_exact(&mut frame)?;
            before(&frame);
            to.write_all(&[&size, &frame[..]].concat())
        };
        while forward_frame().is_ok() {}
        let _ = to.shutdown(Shutdown::Both);
    });
}

/// Node 1 is the controller and a broker. Broker 2 lags, and its address sorts first.
struct Cluster {
    current: Broker,
    lagging: Broker,
    _homes: [Directory; 2],
}

impl Cluster {
    fn start() -> Cluster {
        let mut ports = [(); 3].map(|()| free_port());
        ports.sort_unstable();
        let [lagging, current, controller] = ports;
        let quorum = Quorum(start_proxy(controller));
        let homes = [(); 2].map(|()| Directory::new());
        let listeners = |controller: u16| {
            format!("listeners=PLAINTEXT://127.0.0.1:{current},CONTROLLER://127.0.0.1:{controller}")
        };
        let advertised = format!("advertised.{}", listeners(quorum.0));
        let plaintext = format!("listeners=PLAINTEXT://127.0.0.1:{lagging}");
        let cluster = Cluster {
            current: quorum.start(1, &homes[0], &[&listeners(controller), &advertised]),
            lagging: quorum.start(2, &homes[1], &[&plaintext]),
            _homes: homes,
        };
        until(
            || run(&cluster.current, "cluster", ""),
            |shown| shown.contains(&format!("127.0.0.1:{lagging}")),
        );
        cluster
    }
}

fn run(broker: &Broker, command: &str, input: &str) -> String {
    let arguments: Vec<&str> = command.split(' ').collect();
    run_at(broker, &arguments, input.as_bytes()).ok()
}

#[test]
fn commands_wait_for_a_leader_that_does_not_know_its_new_topic_yet() {
    let cluster = Cluster::start();
    let run = |command: &str, input| run(&cluster.current, command, input);
    run("topics create produced --replica-assignment 2", "");
    run("produce produced", "kept\n");
    assert_eq!(run("consume produced --exit", ""), "kept\n");
    run("topics create consumed --replica-assignment 2", "");
    assert_eq!(run("consume consumed --exit", ""), "");
}

#[test]
fn a_broker_shows_a_topic_change_once_the_command_has_returned() {
    let cluster = Cluster::start();
    let run = |command| run(&cluster.lagging, command, "");
    run("topics create orders");
    assert!(run("topics list").contains("orders"));
    run("topics alter orders -p 3");
    assert_eq!(run("topics offsets orders").lines().count(), 1 + 3);
    run("topics delete orders");
    assert!(!run("topics list").contains("orders"));
}
