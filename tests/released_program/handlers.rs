//! The program runs request handlers itself, and takes their asks to the workers.

use crate::Directory;
use crate::messages::{PARTITIONS, create_topic, created, fetch, fetched, produce, produced};
use crate::node::{Delivery, Node, OWN_TICKET, SHARDS};
use millstream::api::{
    self, Asks, Context, Event, Fetch, Identity, MetadataCache, Pending, Produce, Progress,
    Session, Spares,
};
use millstream::io::{Disk, Pieces};
use millstream::metrics::Requests;
use millstream::net::{Part, Pool};
use millstream::shard::Mail;
use millstream::sys::{self, Files};
use millstream::types::{Desk, LeaderEpoch, ReturnTo, ShardId};
use millstream::wire::{ApiKey, ErrorCode};
use std::sync::Arc;

/// What a `Context` borrows.
struct Handlers {
    node: Node,
    identity: Identity,
    session: Session,
    metadata_cache: MetadataCache,
    spare_fetches: Spares<Fetch>,
    spare_produces: Spares<Produce>,
    pool: Pool,
    metrics: Requests,
    /// The long polls that have begun and not ended.
    watches: Vec<ShardId>,
}

impl Handlers {
    fn new(node: Node) -> Handlers {
        Handlers {
            identity: Identity {
                node: node.config.node_id,
                cluster_id: node.workers[0].cluster_id(),
                controller_epoch: LeaderEpoch(0),
                advertised: Vec::new(),
            },
            node,
            session: Session::new(0, [127, 0, 0, 1].into(), 1),
            metadata_cache: MetadataCache::default(),
            spare_fetches: Spares::default(),
            spare_produces: Spares::default(),
            pool: Pool::new(16),
            metrics: Requests::default(),
            watches: Vec::new(),
        }
    }

    /// Runs one step of a handler, and sends what it asks for.
    fn step<T>(&mut self, step: impl FnOnce(&mut Context<'_>) -> T) -> T {
        let mut asks = Asks::default();
        let result = step(&mut Context {
            now: sys::clock(),
            image: &Arc::new(self.node.workers[0].image().clone()),
            config: &self.node.config,
            identity: &self.identity,
            session: &mut self.session,
            shards: SHARDS,
            metadata_cache: &mut self.metadata_cache,
            spare_fetches: &mut self.spare_fetches,
            spare_produces: &mut self.spare_produces,
            slowness: 1.0,
            pool: &mut self.pool,
            metrics: &mut self.metrics,
            asks: &mut asks,
        });
        for to in asks.unwatches {
            self.watches.retain(|shard| *shard != to);
            self.send(to, |from| Mail::Unwatch { from });
        }
        for (to, ask) in asks.asks {
            self.send(to, |from| Mail::Ask { from, ask });
        }
        for watch in asks.watches {
            self.watches.push(watch.shard);
            self.send(watch.shard, |from| Mail::Watch {
                from,
                isolation: watch.isolation,
                seen: watch.seen,
                bytes: watch.bytes,
            });
        }
        result
    }

    /// Sends in the name of another shard, so that the answer leaves the worker.
    fn send(&mut self, to: ShardId, mail: impl FnOnce(ReturnTo) -> Mail) {
        let from = ReturnTo {
            shard: ShardId((to.0 + 1) % SHARDS),
            desk: Desk::Requests,
            ticket: OWN_TICKET,
        };
        self.node.send_mail(from.shard, to, mail(from));
    }

    fn begin(&mut self, key: ApiKey, request: &[u8]) -> Pending {
        let (api, progress) = self.step(|context| api::begin(context, Pieces::from(&request[4..])));
        assert_eq!(api.unwrap().0, key);
        waiting(progress)
    }

    fn resume(&mut self, pending: Pending) -> Progress {
        self.node
            .run_until("an answer", |node| !node.received.is_empty());
        let event = match self.node.received.pop_front().unwrap() {
            Mail::Answer { answer, .. } => Event::Answer(answer),
            Mail::Moved { .. } => Event::Moved,
            other => panic!("unexpected {other:?}"),
        };
        self.step(|context| pending.handle(context, event))
    }

    /// Resumes a request until it has its response.
    fn finish(&mut self, mut pending: Pending) -> Vec<u8> {
        loop {
            match self.resume(pending) {
                Progress::Reply(reply) => return reply.parts.iter().flat_map(bytes_of).collect(),
                progress => pending = waiting(progress),
            }
        }
    }
}

fn waiting(progress: Progress) -> Pending {
    match progress {
        Progress::Wait(pending) => pending,
        Progress::Reply(_) | Progress::NoReply => panic!("the request has ended"),
        Progress::Disconnect(why) => panic!("{why}"),
        Progress::ReplyAndDisconnect(_, why) => panic!("{why}"),
    }
}

fn bytes_of(part: &Part) -> Vec<u8> {
    match part {
        Part::Bytes(bytes) => bytes.to_vec(),
        Part::File(range) => {
            let mut bytes = vec![0; range.length as usize];
            let count = Files.read_at(&range.file, range.position, &mut bytes);
            assert_eq!(count.unwrap(), bytes.len());
            bytes
        }
    }
}

#[machine::needs(io_uring)]
#[test]
fn handlers_create_a_topic_produce_and_long_poll() {
    let directory = Directory::new("handlers");
    let mut handlers = Handlers::new(Node::start(&directory, Delivery::OneByOne));
    let pending = handlers.begin(ApiKey::CREATE_TOPICS, &create_topic());
    assert!(matches!(pending, Pending::CreateTopics(_)));
    assert_eq!(created(&handlers.finish(pending)), ErrorCode::NONE);

    let all: Vec<i32> = (0..PARTITIONS).collect();
    let pending = handlers.begin(ApiKey::PRODUCE, &produce(&all, "first"));
    assert!(matches!(pending, Pending::Produce(_)) && pending.lends_pieces());
    let offsets = produced(&handlers.finish(pending));
    assert_eq!(offsets, [0; PARTITIONS as usize]);

    let mut pending = handlers.begin(ApiKey::FETCH, &fetch([1; PARTITIONS as usize]));
    while handlers.watches.len() < usize::from(SHARDS) {
        pending = waiting(handlers.resume(pending));
    }
    assert!(matches!(pending, Pending::Fetch(_)) && pending.deadline_us().is_some());
    let producer = handlers.node.connect();
    let response = handlers.node.call(&producer, &produce(&[4], "second"));
    assert_eq!(produced(&response), [1]);
    assert_eq!(fetched(&handlers.finish(pending)), [(4, "second".into())]);

    drop(producer);
    handlers.node.stop();
}
