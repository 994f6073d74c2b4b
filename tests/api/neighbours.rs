//! A healthy client is served whatever other clients, or the reader of the log, do.

use crate::broker::{self, Broker, Directory, free_port};
use crate::client::{Client, PRODUCE, produce_request};
use crate::members::until;
use crate::metrics::metric;
use crate::records::{batch, large, sequenced};
use crate::tiers_command::run;
use millstream::wire::{ErrorCode, ProduceResponse, encode_request};
use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::Child;
use std::sync::mpsc;
use std::time::Duration;
use std::{fs, iter, thread};

const PATIENCE: Duration = Duration::from_secs(60);

/// A broker with one shard and that many bytes for requests of up to 1 MB.
pub fn with_request_memory(directory: &Directory, bytes: usize) -> Broker {
    let budget = format!("queued.max.request.bytes={bytes}");
    let settings = ["num.shards=1", &budget, "socket.request.max.bytes=1000000"];
    Broker::start(directory, &settings)
}

#[test]
fn produce_passes_requests_that_hold_the_budget_while_they_arrive() {
    let directory = Directory::new();
    let broker = with_request_memory(&directory, 2_000_000);
    let topic = broker.topic("t", 1);
    let mut steady = broker.client();
    steady.append(&topic, 0, large(300_000));

    let request = produce_request(1, &topic, vec![(0, large(900_000))]);
    let frame = encode_request(PRODUCE, 1, Some("slow"), &request).unwrap();
    let (start, rest) = frame.bytes.split_at(500_000);
    let mut slow = [(); 6].map(|()| broker.client());
    for client in &mut slow {
        client.stream.write_all(start).unwrap();
    }
    let parked = || metric(&broker, "millstream_requests_parked_total");
    until(parked, |count| *count >= 2);

    assert_eq!(broker.client().append(&topic, 0, batch(&["small"])), 1);
    assert_eq!(steady.append(&topic, 0, large(200_000)), 2);
    until(
        || run(&broker, "stats --stalls").out,
        |out| out.contains("request_memory"),
    );
    // Had the appends waited, the broker would have closed these connections to make room.
    thread::scope(|scope| {
        for client in &mut slow {
            scope.spawn(move || {
                client.stream.write_all(rest).unwrap();
                client.frame().expect("a response");
            });
        }
    });
    assert_eq!(steady.append(&topic, 0, batch(&["last"])), 9);
}

#[test]
fn requests_hold_only_the_memory_of_the_bytes_that_have_arrived() {
    let directory = Directory::new();
    let broker = with_request_memory(&directory, 4_000_000);
    let topic = broker.topic("t", 1);
    let request = produce_request(1, &topic, vec![(0, large(900_000))]);
    let frame = encode_request(PRODUCE, 1, Some("slow"), &request).unwrap();
    let (start, rest) = frame.bytes.split_at(30_000);
    let mut slow = [(); 20].map(|()| broker.client());
    for client in &mut slow {
        client.stream.write_all(start).unwrap();
    }

    assert_eq!(broker.client().append(&topic, 0, large(900_000)), 0);
    for client in &mut slow {
        client.stream.write_all(rest).unwrap();
        client.frame().expect("a response");
    }
    assert_eq!(metric(&broker, "millstream_requests_parked_total"), 0);
    assert_eq!(broker.client().append(&topic, 0, batch(&["last"])), 21);
}

#[test]
fn wait_for_recompression_shows_in_the_history() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &["millstream.stall.threshold.ms=1"]);
    let topic = broker.topic_with("t", 1, &[("compression.type", "gzip")]);
    let stalls = || {
        broker.client().append(&topic, 0, large(900_000));
        run(&broker, "stats --stalls").out
    };
    until(stalls, |out| out.contains("compression"));
}

#[test]
fn leaked_connections_leave_descriptors_for_segments() {
    let directory = Directory::new();
    let broker = Broker::start_with_files(&directory, 400, &["num.shards=1"]);
    let topic = broker.topic_with("t", 1, &[("internal.segment.bytes", "400")]);
    let mut producer = broker.client();
    producer.append(&topic, 0, large(300));

    let leaked = Vec::from_iter((0..420).map(|_| broker.client()));
    broker.client().expect_end();
    for _ in 0..10 {
        producer.append(&topic, 0, large(300));
    }
    let log = broker.said();
    assert!(log.contains("400 open files is reserved"), "{log}");
    drop(leaked);
}

struct Killed(Child);

impl Drop for Killed {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn broker_starts_and_serves_while_nobody_reads_its_log() {
    let (directory, port) = (Directory::new(), free_port());
    let (reader, writer) = io::pipe().unwrap();
    let mut filler = writer.try_clone().unwrap();
    thread::spawn(move || filler.write_all(&vec![b'\n'; 2 << 20]));
    let listeners = format!("listeners=PLAINTEXT://127.0.0.1:{port}");
    // Only a node with security writes an audit log.
    let settings = [
        listeners.as_str(),
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:ANONYMOUS",
    ];
    let mut command = broker::command(&directory.data(), &settings);
    let _broker = Killed(command.stderr(writer).spawn().unwrap());
    drop(command);

    until(|| TcpStream::connect(("127.0.0.1", port)).is_ok(), |it| *it);
    let mut client = Client::connect(port);
    crate::three::topic_on(&mut client, "t", &[1]);
    client.delete_topic("t");

    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        let lines = BufReader::new(reader).lines().map_while(Result::ok);
        lines
            .filter(|line| !line.is_empty())
            .try_for_each(|line| sender.send(line))
    });
    let mut lines = iter::from_fn(|| receiver.recv_timeout(PATIENCE).ok());
    assert!(lines.any(|line| line.contains("listening on")));
    assert!(lines.any(|line| line.contains("deleted topic \"t\"")));
}

#[test]
fn snapshot_of_many_producers_has_the_state_at_the_roll() {
    const PRODUCERS: i64 = 3000;
    let directory = Directory::new();
    let broker = Broker::start(&directory, &["log.segment.bytes=1048576"]);
    let (topic, mut client) = (broker.topic("t", 1), broker.client());
    for first in (0..PRODUCERS).step_by(100) {
        for id in first..first + 100 {
            let request = produce_request(1, &topic, vec![(0, sequenced(id, 0, 0, 1))]);
            client.send(PRODUCE, &request);
        }
        for back in (0..100).rev() {
            client.receive_earlier::<ProduceResponse>(PRODUCE, back);
        }
    }
    assert_eq!(client.append(&topic, 0, large(1_000_000)), PRODUCERS);
    let check = |client: &mut Client| {
        assert_eq!(client.append(&topic, 0, sequenced(7, 0, 0, 1)), 7);
        let gap = client.produce(&topic, 0, sequenced(8, 0, 5, 1));
        assert_eq!(gap.error_code, ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER);
        assert_eq!(
            client.append(&topic, 0, sequenced(9, 0, 1, 1)),
            PRODUCERS + 1
        );
    };
    check(&mut client);
    let snapshot = broker
        .partition(&topic, 0)
        .join(format!("{PRODUCERS:020}.snapshot"));
    until(
        || fs::metadata(&snapshot).map_or(0, |it| it.len()),
        |bytes| *bytes == 10 + 46 * PRODUCERS as u64,
    );
    broker.kill();
    check(&mut Broker::start(&directory, &[]).client());
}
