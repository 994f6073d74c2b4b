//! Workers serve clients under the program's own event loop.

use crate::Directory;
use crate::messages::{PARTITIONS, fetch, fetched, produce, produced};
use crate::node::{Delivery, Node};
use millstream::sys;
use std::io::Write;

fn serve(name: &str, delivery: Delivery) {
    let directory = Directory::new(name);
    let mut node = Node::start(&directory, delivery);
    node.create_topic();
    let (producer, mut consumer) = (node.connect(), node.connect());
    let all: Vec<i32> = (0..PARTITIONS).collect();
    let response = node.call(&producer, &produce(&all, "first"));
    assert_eq!(produced(&response), [0; PARTITIONS as usize]);

    // Each partition ends a long poll, so most wake-ups cross shards wherever the connections are.
    let mut offsets = [1; PARTITIONS as usize];
    for partition in 0..PARTITIONS {
        consumer.write_all(&fetch(offsets)).unwrap();
        node.run_until("the long poll", |node| {
            let mut workers = node.workers.iter_mut();
            workers.any(|worker| worker.report(sys::clock()).fetches_waiting == 1)
        });
        let response = node.call(&producer, &produce(&[partition], "second"));
        assert_eq!(produced(&response), [1]);
        let response = node.receive(&consumer);
        assert_eq!(fetched(&response), [(partition, "second".into())]);
        offsets[partition as usize] += 1;
    }
    drop((producer, consumer));
    node.stop();
    assert!(directory.0.join(".kafka_cleanshutdown").exists());

    let mut node = Node::start(&directory, delivery);
    let response = node.call(&node.connect(), &fetch([1; PARTITIONS as usize]));
    let expected: Vec<_> = all.iter().map(|&index| (index, "second".into())).collect();
    assert_eq!(fetched(&response), expected);
    node.stop();
}

#[machine::needs(io_uring)]
#[test]
fn workers_serve_with_mail_from_the_outbox() {
    serve("outbox", Delivery::OneByOne);
}

#[machine::needs(io_uring)]
#[test]
fn workers_serve_with_batched_mail() {
    serve("batched", Delivery::Batched);
}
