//! The history and the metrics show when clients exhaust a resource that they share.

use crate::broker::{Broker, Directory, free_port};
use crate::certificates::{DAY, issue};
use crate::client::{FETCH, PRODUCE, fetch_request, produce_request};
use crate::members::until;
use crate::metrics::{ask, metric};
use crate::neighbours::with_request_memory;
use crate::records::large;
use crate::tiers_command::run;
use millstream::wire::{ErrorCode, FetchResponse, encode_request};
use openssl::ssl::{Ssl, SslContext, SslMethod};
use std::io::Write;
use std::net::{Shutdown, TcpStream};
use std::thread;
use std::time::Duration;

const LOW_THRESHOLD: &str = "millstream.stall.threshold.ms=1";

#[test]
fn refusals_for_lack_of_descriptors_show_in_the_history() {
    let directory = Directory::new();
    let broker = Broker::start_with_files(&directory, 400, &["num.shards=1", LOW_THRESHOLD]);
    let leaked = Vec::from_iter((0..420).map(|_| broker.client()));
    broker.client().expect_end();
    until(
        || ask(broker.metrics_port(), b"GET /metrics HTTP/1.1\r\n\r\n"),
        |page| page.contains("cause=\"descriptors\""),
    );
    drop(leaked);
    until(
        || run(&broker, "stats --stalls"),
        |ran| ran.code == 0 && ran.out.contains("descriptors"),
    );
}

#[test]
fn wait_for_a_handshake_shows_in_the_history() {
    let (directory, port) = (Directory::new(), free_port());
    let store = directory.path().join("node.pem");
    issue(&store, -DAY..DAY);
    let listeners = format!("listeners=PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:{port}");
    let store = format!("ssl.keystore.location={}", store.display());
    let broker = Broker::start(&directory, &[&listeners, &store, LOW_THRESHOLD]);
    let context = SslContext::builder(SslMethod::tls()).unwrap().build();
    let stalls = || {
        let connect = |_| TcpStream::connect(("127.0.0.1", port)).unwrap();
        let streams = Vec::from_iter((0..128).map(connect));
        // The broker finds all hellos at once, so they queue for its threads.
        broker.pause();
        for stream in &streams {
            stream.set_nonblocking(true).unwrap();
            let handshake = Ssl::new(&context).unwrap().connect(stream);
            assert!(handshake.is_err(), "it waits for the server's hello");
        }
        broker.resume();
        for stream in &streams {
            stream.set_nonblocking(false).unwrap();
            let patience = Duration::from_secs(60);
            stream.set_read_timeout(Some(patience)).unwrap();
            assert_eq!(stream.peek(&mut [0]).unwrap(), 1);
        }
        run(&broker, "stats --stalls").out
    };
    until(stalls, |out| out.contains("handshake"));
}

#[test]
fn request_queue_size_counts_requests_that_wait_for_memory() {
    let directory = Directory::new();
    let broker = with_request_memory(&directory, 2_000_000);
    let topic = broker.topic("t", 1);
    let size = || metric(&broker, "kafka_network_requestchannel_requestqueuesize");
    assert_eq!(size(), 0);

    let request = produce_request(1, &topic, vec![(0, large(900_000))]);
    let frame = encode_request(PRODUCE, 1, Some("slow"), &request).unwrap();
    let slow = [(); 8].map(|()| broker.client());
    for client in &slow {
        let mut stream = client.stream.try_clone().unwrap();
        let start = frame.bytes[..800_000].to_vec();
        thread::spawn(move || stream.write_all(&start));
    }
    until(size, |size| (1..=8).contains(size));
    for client in &slow {
        // The broker may have closed it for being slow.
        let _ = client.stream.shutdown(Shutdown::Both);
    }
    until(size, |size| *size == 0);
}

#[test]
fn response_queue_size_counts_responses_that_the_client_does_not_read() {
    let directory = Directory::new();
    let broker = Broker::start(&directory, &["num.shards=1"]);
    let (topic, mut client) = (broker.topic("t", 1), broker.client());
    client.append(&topic, 0, large(900_000));
    let size = || metric(&broker, "kafka_network_requestchannel_responsequeuesize");
    until(size, |size| *size == 0);

    for _ in 0..50 {
        client.send(FETCH, &fetch_request(&topic, &[(0, 0)]));
    }
    until(size, |size| (1..=50).contains(size));
    for _ in 0..50 {
        client.frame().expect("a response");
    }
    until(size, |size| *size == 0);
}

#[test]
fn evicted_fetch_session_is_counted() {
    const WITH_NAMES: i16 = 11;
    let directory = Directory::new();
    let broker = Broker::start(&directory, &[]);
    let (mut topic, mut client) = (broker.topic("t", 1), broker.client());
    let name = "kafka_server_fetchsessioncache_incrementalfetchsessionevictions_total";
    let mut request = fetch_request(&topic, &[(0, 0)]);
    (request.session_id, request.session_epoch) = (0, 0);
    let opened: FetchResponse<'_> = client.call(WITH_NAMES, &request);
    assert!(opened.session_id > 0);
    assert_eq!(metric(&broker, name), 0);

    // A session keeps no name that is too long for a topic.
    topic.name = "t".repeat(300);
    let mut request = fetch_request(&topic, &[(0, 0)]);
    (request.session_id, request.session_epoch) = (opened.session_id, 1);
    let refused: FetchResponse<'_> = client.call(WITH_NAMES, &request);
    assert_eq!(refused.error_code, ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
    assert_eq!(metric(&broker, name), 1);
}
