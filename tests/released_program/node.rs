//! An event loop that runs all workers of a node on the calling thread, and a client for it.

use crate::Directory;
use crate::messages::{self, PARTITIONS, TOPIC};
use millstream::api::Endpoint;
use millstream::config::BrokerConfig;
use millstream::server::{Event, Listening, Progress, Worker, boot};
use millstream::shard::{Mail, Outbox};
use millstream::store::Task;
use millstream::sys::{self, Files, Kernel, KernelConfig, TaskThreads};
use millstream::types::{PartitionId, PartitionIndex, ShardId};
use millstream::wire::ErrorCode;
use std::collections::VecDeque;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

pub const SHARDS: u16 = 3;
/// The ticket of the program's own asks, whose answers go to `Node::received` and not to a worker.
pub const OWN_TICKET: u64 = u64::MAX >> 1;
const PATIENCE_US: u64 = 120_000_000;

#[derive(Clone, Copy, PartialEq)]
pub enum Delivery {
    /// From `Outbox::mail` to `Worker::handle`.
    OneByOne,
    /// From `Worker::flush_mail` to `Worker::handle_batch`.
    Batched,
}

pub struct Node {
    pub config: Arc<BrokerConfig>,
    pub workers: Vec<Worker>,
    pub received: VecDeque<Mail>,
    kernels: Vec<Kernel<Task>>,
    outboxes: Vec<Outbox>,
    /// For each shard, its batches with their senders.
    inboxes: Vec<Vec<(ShardId, Vec<Mail>)>>,
    delivery: Delivery,
    address: SocketAddr,
    _threads: TaskThreads<Task>,
}

impl Node {
    pub fn start(directory: &Directory, delivery: Delivery) -> Node {
        let shards = SHARDS.to_string();
        let log_dirs = directory.0.to_str().unwrap();
        let settings = [("num.shards", &*shards), ("log.dirs", log_dirs)];
        let config = Arc::new(BrokerConfig::of(&settings).unwrap());
        let socket = sys::listen(([127, 0, 0, 1], 0).into(), 16).unwrap();
        let address = sys::local_address(&socket).unwrap();
        let advertised = Endpoint {
            host: "127.0.0.1".into(),
            port: address.port(),
        };
        let listeners = vec![Listening { socket, advertised }];
        let (now, progress) = (sys::clock(), Progress::default());
        let workers = boot(&config, &Files, 2, listeners, 7, now, &progress).unwrap();
        let threads = TaskThreads::start(2, Arc::new(Files)).unwrap();
        let kernel = |_| Kernel::new(KernelConfig::default(), &threads).unwrap();
        let mut node = Node {
            config,
            workers,
            received: VecDeque::new(),
            kernels: (0..SHARDS).map(kernel).collect(),
            outboxes: (0..SHARDS).map(|_| Outbox::default()).collect(),
            inboxes: (0..SHARDS).map(|_| Vec::new()).collect(),
            delivery,
            address,
            _threads: threads,
        };
        for (worker, out) in node.workers.iter_mut().zip(&mut node.outboxes) {
            if delivery == Delivery::Batched {
                worker.batch_mail();
            }
            worker.start(now, out);
        }
        node.run_until("the start", |node| node.workers[0].is_ready());
        node
    }

    pub fn stop(mut self) {
        self.workers[0].handle(sys::clock(), Event::Stop, &mut self.outboxes[0]);
        self.run_until("the stop", |node| {
            node.workers.iter().all(Worker::is_stopped)
        });
        for worker in &self.workers {
            assert_eq!(worker.failure(), None);
        }
    }

    pub fn run_until(&mut self, what: &str, mut is_done: impl FnMut(&mut Node) -> bool) {
        let deadline_us = sys::monotonic_us() + PATIENCE_US;
        while !is_done(self) {
            assert!(sys::monotonic_us() < deadline_us, "still awaiting {what}");
            (0..self.workers.len()).for_each(|shard| self.round(shard));
        }
    }

    pub fn send_mail(&mut self, from: ShardId, to: ShardId, mail: Mail) {
        self.inboxes[usize::from(to.0)].push((from, vec![mail]));
    }

    fn round(&mut self, shard: usize) {
        let (worker, kernel) = (&mut self.workers[shard], &mut self.kernels[shard]);
        let (out, inbox) = (&mut self.outboxes[shard], &mut self.inboxes[shard]);
        let mut completions = Vec::new();
        // The other shards share this thread, so none waits for long.
        let deadline_us = Some(sys::monotonic_us() + 200);
        kernel.poll(deadline_us, &mut || !inbox.is_empty(), &mut completions);
        let now = sys::clock();
        worker.begin_round(now);
        for completion in completions {
            worker.handle(now, Event::Completion(completion), out);
        }
        for (from, batch) in inbox.drain(..) {
            match self.delivery {
                Delivery::Batched => worker.handle_batch(now, from, batch, out),
                Delivery::OneByOne => batch
                    .into_iter()
                    .for_each(|mail| worker.handle(now, Event::Mail(from, mail), out)),
            }
        }
        if (worker.poll_timeout()).is_some_and(|at_us| at_us <= now.monotonic_us) {
            worker.handle(now, Event::Timeout, out);
        }
        worker.end_round(now, out);
        while worker.wants_drive() {
            worker.drive(now, out);
        }
        let mut batches = Vec::new();
        match self.delivery {
            Delivery::Batched => worker.flush_mail(out, |to, batch| batches.push((to, batch))),
            Delivery::OneByOne => {
                batches.extend(out.mail.drain(..).map(|(to, mail)| (to, vec![mail])));
            }
        }
        for (token, operation) in out.operations.drain(..) {
            kernel.submit(token, operation);
        }
        for (to, mut batch) in batches {
            let is_own = |mail: &mut Mail| match mail {
                Mail::Answer { ticket, .. } | Mail::Moved { ticket } => *ticket == OWN_TICKET,
                _ => false,
            };
            self.received.extend(batch.extract_if(.., is_own));
            self.inboxes[usize::from(to.0)].push((worker.shard(), batch));
        }
    }

    pub fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(self.address).unwrap();
        stream.set_nonblocking(true).unwrap();
        stream
    }

    /// The next response, with its length.
    pub fn receive(&mut self, mut stream: &TcpStream) -> Vec<u8> {
        let mut frame = Vec::new();
        self.run_until("a response", |_| {
            let ended = stream.read_to_end(&mut frame).map_err(|error| error.kind());
            assert_eq!(ended, Err(ErrorKind::WouldBlock));
            let length = frame.first_chunk().copied().map(u32::from_be_bytes);
            length.is_some_and(|length| frame.len() == 4 + length as usize)
        });
        frame
    }

    pub fn call(&mut self, mut stream: &TcpStream, request: &[u8]) -> Vec<u8> {
        stream.write_all(request).unwrap();
        self.receive(stream)
    }

    /// Creates the topic, which every shard has a partition of.
    pub fn create_topic(&mut self) {
        let response = self.call(&self.connect(), &messages::create_topic());
        assert_eq!(messages::created(&response), ErrorCode::NONE);
        let topic = self.workers[0].image().topic(TOPIC).unwrap().id;
        let partition = |index| PartitionId {
            topic,
            index: PartitionIndex(index),
        };
        let owners: Vec<ShardId> = (0..PARTITIONS)
            .map(|index| self.workers[0].owner(partition(index)))
            .collect();
        assert!((0..SHARDS).all(|shard| owners.contains(&ShardId(shard))));
    }
}
