//! Several brokers, two partitions, a controller, and trouble, driven by a seed.
//!
//! What holds after every step:
//! - Everything below a high watermark that any leader has had is committed: it never changes, and each member of the
//!   in-sync set has it.
//! - The high watermark of one leadership never goes back, and the one that a consumer is told never goes below what
//!   it has read.
//! - One broker leads in one leader epoch.
//! - The logs of all replicas are equal up to their own high watermarks.
//! - Timers do not lie in the past.
//!
//! At the end, left in peace, all replicas are in sync and equal, and everything is committed.
//!
//! - `REPLICA_SEEDS=100000`: how many seeds, from 0 on.
//! - `REPLICA_SEED=7`: only this one, with everything that happens printed.

use super::world::{Controller, Log, Metadata, PARTITIONS, Record};
use super::{Random, at_ms, offset, partition_id};
use crate::metadata::NO_LEADER;
use crate::replica::*;
use crate::sorted::SortedMap;
use crate::types::{LeaderEpoch, NodeId, Now, Offset, PartitionId};
use std::collections::VecDeque;
use std::rc::Rc;

const SEEDS: u64 = 300;
const STEPS: usize = 800;
const LAG_MS_MAX: u32 = 300;
const CONTROLLER: NodeId = NodeId(1000);
const FETCHER: FetcherConfig = FetcherConfig {
    backoff_ms: 50,
    wait_ms_max: 500,
    bytes_min: 1,
    bytes_max: 1000,
    partition_bytes_max: 100,
};

enum Request {
    Fetch(i64, FetchPlan),
    Offsets(PartitionId),
    Alter(i64, usize, IsrChange),
}

enum Reply {
    Fetched(i16, i32, Vec<(PartitionAnswer, Vec<Record>)>),
    Offsets(PartitionId, Option<LeaderOffsets>),
    Altered(usize, i32, ChangeAnswer),
}

/// A connection from one broker to another, or to the controller.
#[derive(Default)]
struct Link {
    requests: VecDeque<Request>,
    replies: VecDeque<Reply>,
}

/// A leader's fetch session.
struct Session {
    epoch: i32,
    partitions: SortedMap<PartitionId, (FetchPartition, Option<(Offset, Offset)>)>,
    /// The partitions that the next request reports even if it does not name them.
    stale: Vec<PartitionId>,
}

struct Node {
    id: NodeId,
    up: bool,
    /// It has lost the end of a log and not registered since.
    lost: bool,
    broker_epoch: i64,
    /// The metadata that it knows, by its place in the controller's history.
    known: usize,
    logs: [Log; PARTITIONS],
    leads: [Option<Leadership>; PARTITIONS],
    follows: [Option<(NodeId, LeaderEpoch)>; PARTITIONS],
    fetchers: SortedMap<NodeId, Fetcher>,
    sessions: SortedMap<(NodeId, i32), Session>,
    /// Changes that the controller has not answered: partition and partition epoch.
    altering: Vec<(usize, i32)>,
    /// Partitions whose leaders are asked where their logs begin and end.
    asking: Vec<(NodeId, PartitionId)>,
}

struct World {
    random: Random,
    now: Now,
    loud: bool,
    config: LeadershipConfig,
    controller: Controller,
    nodes: Vec<Node>,
    links: SortedMap<(NodeId, NodeId), Link>,
    committed: [Vec<Record>; PARTITIONS],
    /// Up to where leaders have deleted. A follower that joins may have had other records there, which it deletes, too.
    deleted: [usize; PARTITIONS],
    leaders: SortedMap<(usize, LeaderEpoch), (NodeId, Offset)>,
    /// How far a consumer has read, and the leader epoch that it knows.
    consumers: [(Offset, LeaderEpoch); PARTITIONS],
    values: u64,
    counts: Counts,
}

/// What has happened, so that a model in which nothing does is noticed.
#[derive(Default, Debug)]
struct Counts {
    committed: usize,
    cuts: usize,
    lossy_crashes: usize,
    elections: usize,
    joined: usize,
    begun_late: usize,
}

fn index(id: PartitionId) -> usize {
    id.index.0 as usize
}

impl World {
    fn new(seed: u64, loud: bool) -> World {
        let count = 3 + seed as usize % 3;
        let config = LeadershipConfig {
            lag_ms_max: LAG_MS_MAX,
            min_insync: 1 + (seed / 3 % 3) as u16,
        };
        let nodes = (0..count).map(|id| Node {
            id: NodeId(id as i32),
            up: true,
            lost: false,
            broker_epoch: 0,
            known: 0,
            logs: Default::default(),
            leads: Default::default(),
            follows: Default::default(),
            fetchers: SortedMap::new(),
            sessions: SortedMap::new(),
            altering: Vec::new(),
            asking: Vec::new(),
        });
        let mut world = World {
            random: Random(seed),
            now: at_ms(1_000),
            loud,
            config,
            controller: Controller::new(count, config.min_insync.into()),
            nodes: nodes.collect(),
            links: SortedMap::new(),
            committed: Default::default(),
            deleted: [0; PARTITIONS],
            leaders: SortedMap::new(),
            consumers: [(Offset(0), LeaderEpoch(0)); PARTITIONS],
            values: 0,
            counts: Counts::default(),
        };
        for at in 0..count {
            world.learn(at, 0);
        }
        world
    }

    fn say(&self, what: impl FnOnce() -> String) {
        if self.loud {
            println!("{:>8} {}", self.now.monotonic_us / 1000, what());
        }
    }

    // -- what happens

    fn step(&mut self) {
        let at = self.random.below(self.nodes.len());
        let id = self.nodes[at].id;
        match self.random.below(1000) {
            0..200 => self.produce(at),
            200..700 => self.deliver(),
            700..800 => {
                let newest = self.controller.history.len() - 1;
                let known = self.nodes[at].known;
                if self.nodes[at].up && known < newest {
                    let more = 1 + self.random.below(newest - known);
                    self.learn(at, known + more);
                }
            }
            800..880 => {
                let ms = [1, 5, 20, 100][self.random.below(4)];
                self.pass(ms);
            }
            880..930 => self.consume(at),
            930..940 => self.flush(at),
            940..945 => self.delete(at),
            945..955 => self.lose_a_link(),
            955..965 => self.crash(at),
            965..980 => self.start(at),
            980..984 => {
                if self.is_survived(|controller| controller.fence(id)) {
                    self.say(|| format!("{id:?} is fenced"));
                    self.controller.fence(id);
                }
            }
            984..994 => {
                if self.nodes[at].up {
                    self.say(|| format!("{id:?} is unfenced"));
                    self.controller.unfence(id);
                }
            }
            994..997 => {
                let partition = self.random.below(PARTITIONS);
                self.say(|| format!("{id:?} is preferred for {partition}"));
                self.controller.prefer(partition, id);
            }
            _ => self.nodes[at].sessions.clear(),
        }
        self.pump();
        self.check();
    }

    fn pass(&mut self, ms: u64) {
        self.now = at_ms(self.now.monotonic_us / 1000 + ms);
        for node in self.nodes.iter_mut().filter(|it| it.up) {
            for leadership in node.leads.iter_mut().flatten() {
                leadership.handle_timeout(self.now);
            }
        }
    }

    fn produce(&mut self, at: usize) {
        let partition = self.random.below(PARTITIONS);
        let node = &mut self.nodes[at];
        let Some(leadership) = &mut node.leads[partition] else {
            return;
        };
        if !node.up || leadership.accepts(-1).is_err() {
            return;
        }
        for _ in 0..=self.random.below(3) {
            self.values += 1;
            node.logs[partition].append(leadership.leader_epoch(), self.values);
        }
        let end = node.logs[partition].end();
        leadership.appended(self.now, end);
        let id = node.id;
        self.say(|| format!("{id:?} appends to {partition}, up to {end}"));
    }

    fn consume(&mut self, at: usize) {
        for partition in 0..PARTITIONS {
            let (read, epoch) = &mut self.consumers[partition];
            let node = &self.nodes[at];
            let Some(leadership) = node.leads[partition].as_ref().filter(|_| node.up) else {
                continue;
            };
            if leadership.leader_epoch() < *epoch {
                continue;
            }
            *epoch = leadership.leader_epoch();
            if let Some(end) = leadership.proven_high_watermark() {
                assert!(end >= *read, "{:?} tells {end}, {read} was read", node.id);
                *read = end;
            }
        }
    }

    fn flush(&mut self, at: usize) {
        for log in &mut self.nodes[at].logs {
            log.flushed = log.records.len();
        }
    }

    /// Retention on a leader.
    fn delete(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        for (index, leadership) in node.leads.iter().enumerate() {
            if let Some(leadership) = leadership {
                let high = leadership.high_watermark().0 as usize;
                let log = &mut node.logs[index];
                log.delete_before(self.random.below(high + 1));
                self.deleted[index] = self.deleted[index].max(log.start);
            }
        }
    }

    fn crash(&mut self, at: usize) {
        if !self.nodes[at].up {
            return;
        }
        let id = self.nodes[at].id;
        let keeps_all = |other: &Node| other.id != id && !other.lost;
        let others_hold = self.controller.now.partitions.iter().all(|partition| {
            let holds = |it: &NodeId| partition.isr.contains(it) || partition.elr.contains(it);
            let others = self.nodes.iter().filter(|it| keeps_all(it));
            !holds(&id) || others.map(|it| it.id).any(|it| holds(&it))
        });
        let node = &mut self.nodes[at];
        node.up = false;
        if others_hold && self.random.chance(70) {
            node.lost = true;
            self.counts.lossy_crashes += 1;
            for log in &mut node.logs {
                let unflushed = log.records.len() - log.flushed;
                log.cut(log.flushed + self.random.below(unflushed + 1));
            }
        }
        for log in &mut node.logs {
            // The checkpoint of the high watermark is older than the high watermark.
            log.high_watermark = self.random.below(log.high_watermark + 1).max(log.start);
        }
        node.leads = Default::default();
        node.follows = Default::default();
        node.fetchers.clear();
        node.sessions.clear();
        node.altering.clear();
        node.asking.clear();
        let lost = node.lost;
        self.say(|| format!("{id:?} crashes{}", if lost { " and forgets" } else { "" }));
        let touched = self.links.keys().copied();
        let touched: Vec<_> = touched.filter(|(a, b)| *a == id || *b == id).collect();
        for (client, server) in touched {
            self.lose(client, server);
        }
    }

    /// Whether some replica that the controller would elect has all of its log after this.
    fn is_survived(&self, change: impl FnOnce(&mut Controller)) -> bool {
        let mut controller = self.controller.trial();
        change(&mut controller);
        controller.now.partitions.iter().all(|partition| {
            let mut holders = partition.isr.iter().chain(&partition.elr);
            holders.any(|id| !self.nodes[id.0 as usize].lost)
        })
    }

    fn start(&mut self, at: usize) {
        let (id, lost) = (self.nodes[at].id, self.nodes[at].lost);
        let survived = self.is_survived(|controller| {
            controller.register(id, lost);
        });
        let node = &mut self.nodes[at];
        if node.up || !survived {
            return;
        }
        node.up = true;
        node.broker_epoch = self.controller.register(id, std::mem::take(&mut node.lost));
        let epoch = node.broker_epoch;
        self.say(|| format!("{id:?} starts with broker epoch {epoch}"));
        self.learn(at, self.controller.history.len() - 1);
    }

    fn lose_a_link(&mut self) {
        if self.links.is_empty() {
            return;
        }
        let nth = self.random.below(self.links.len());
        let (client, server) = *self.links.keys().nth(nth).expect("counted");
        self.lose(client, server);
    }

    fn lose(&mut self, client: NodeId, server: NodeId) {
        self.links.remove(&(client, server));
        let Some(node) = self.nodes.iter_mut().find(|it| it.id == client && it.up) else {
            return;
        };
        if server == CONTROLLER {
            for (partition, epoch) in std::mem::take(&mut node.altering) {
                if let Some(leadership) = &mut node.leads[partition] {
                    leadership.change_answered(self.now, epoch, ChangeAnswer::Lost);
                }
            }
        } else if let Some(fetcher) = node.fetchers.get_mut(&server) {
            fetcher.failed(self.now);
            let asking = std::mem::take(&mut node.asking);
            for (leader, id) in asking {
                match leader == server {
                    true => assert_eq!(fetcher.offsets_answered(self.now, id, None), None),
                    false => node.asking.push((leader, id)),
                }
            }
        }
    }

    // -- the metadata reaches a broker

    fn learn(&mut self, at: usize, known: usize) {
        let metadata = Rc::clone(&self.controller.history[known]);
        self.nodes[at].known = known;
        for partition in 0..PARTITIONS {
            self.take_role(at, partition, &metadata);
        }
    }

    fn take_role(&mut self, at: usize, index: usize, metadata: &Metadata) {
        let node = &mut self.nodes[at];
        let id = partition_id(index);
        let partition = &metadata.partitions[index];
        let epoch = partition.leader_epoch;
        if partition.leader == node.id {
            if let Some(leadership) = &mut node.leads[index]
                && leadership.leader_epoch() == epoch
            {
                leadership.install(self.now, partition, &metadata.brokers);
                // As a shard invalidates its subscriptions.
                for session in node.sessions.values_mut() {
                    session.stale.push(id);
                }
                return;
            }
            if let Some((leader, _)) = node.follows[index].take() {
                node.fetchers
                    .get_mut(&leader)
                    .expect("followed")
                    .unfollow(id);
            }
            let log = &mut node.logs[index];
            log.begin_epoch(epoch);
            let known = offset(log.high_watermark);
            let leadership = Leadership::new(
                self.now,
                node.id,
                partition,
                &metadata.brokers,
                self.config,
                log.end(),
                known,
            );
            node.leads[index] = Some(leadership);
            let before = self.leaders.insert((index, epoch), (node.id, Offset(0)));
            assert!(
                before.is_none_or(|(leader, _)| leader == node.id),
                "{before:?} and {:?} lead {index} in epoch {epoch}",
                node.id
            );
            self.counts.elections += 1;
            let node = node.id;
            self.say(|| format!("{node:?} leads {index} in epoch {epoch}"));
            return;
        }
        if let Some(leadership) = node.leads[index].take() {
            node.logs[index].high_watermark = leadership.high_watermark().0 as usize;
        }
        let leader = (partition.leader != NO_LEADER).then_some((partition.leader, epoch));
        if leader == node.follows[index] {
            return;
        }
        if let Some((before, _)) = node.follows[index].take() {
            node.fetchers
                .get_mut(&before)
                .expect("followed")
                .unfollow(id);
        }
        if let Some((leader, epoch)) = leader {
            let fetchers = node.fetchers.entry(leader);
            let fetcher = fetchers.or_insert_with(|| Fetcher::new(FETCHER));
            fetcher.follow(id, epoch, node.logs[index].position());
            node.follows[index] = Some((leader, epoch));
        }
    }

    // -- what the machines want

    fn pump(&mut self) {
        for node in self.nodes.iter_mut().filter(|it| it.up) {
            for (index, leadership) in node.leads.iter_mut().enumerate() {
                let Some(leadership) = leadership else {
                    continue;
                };
                if let Some(change) = leadership.change_wanted(self.now) {
                    node.altering.push((index, change.partition_epoch));
                    let request = Request::Alter(node.broker_epoch, index, change);
                    let link = self.links.entry((node.id, CONTROLLER)).or_default();
                    link.requests.push_back(request);
                }
                let due = leadership.poll_timeout();
                assert!(
                    due.is_none_or(|at| at > self.now.monotonic_us),
                    "{:?} leads {index} with a timer in the past: {leadership:?}",
                    node.id
                );
            }
            for (leader, fetcher) in node.fetchers.iter_mut() {
                if let Some(plan) = fetcher.next_request(self.now) {
                    let link = self.links.entry((node.id, *leader)).or_default();
                    link.requests
                        .push_back(Request::Fetch(node.broker_epoch, plan));
                }
                let due = fetcher.poll_timeout();
                assert!(
                    due.is_none_or(|at| at > self.now.monotonic_us),
                    "{:?} has a timer in the past: {fetcher:?}",
                    node.id
                );
            }
        }
    }

    /// The first message of some connection arrives.
    fn deliver(&mut self) {
        let busy = self.links.iter();
        let busy = busy.filter(|(_, link)| link.requests.len() + link.replies.len() > 0);
        let busy: Vec<_> = busy.map(|(ends, _)| *ends).collect();
        if busy.is_empty() {
            return;
        }
        let (client, server) = busy[self.random.below(busy.len())];
        let link = self.links.get_mut(&(client, server)).expect("busy");
        if let Some(reply) = link.replies.pop_front() {
            return self.take_reply(client, server, reply);
        }
        let request = link.requests.pop_front().expect("busy");
        if server != CONTROLLER && !self.nodes[server.0 as usize].up {
            return self.lose(client, server);
        }
        let reply = self.serve(client, server, request);
        let link = self.links.get_mut(&(client, server)).expect("busy");
        link.replies.push_back(reply);
    }

    fn serve(&mut self, client: NodeId, server: NodeId, request: Request) -> Reply {
        match request {
            Request::Alter(broker_epoch, partition, change) => {
                let epoch = change.partition_epoch;
                let controller = &mut self.controller;
                let before = controller.now.partitions[partition].isr.len();
                let answer = controller.alter(client, broker_epoch, partition, &change);
                let after = controller.now.partitions[partition].isr.len();
                self.counts.joined += usize::from(after > before);
                self.say(|| format!("{client:?} asks for {change:?} of {partition}: {answer:?}"));
                Reply::Altered(partition, epoch, answer)
            }
            Request::Offsets(id) => {
                let node = &self.nodes[server.0 as usize];
                let leads = node.leads[index(id)].is_some();
                let offsets = leads.then(|| LeaderOffsets {
                    start: offset(node.logs[index(id)].start),
                    end: node.logs[index(id)].end(),
                });
                Reply::Offsets(id, offsets)
            }
            Request::Fetch(broker_epoch, plan) => self.fetch(client, server, broker_epoch, plan),
        }
    }

    fn fetch(
        &mut self,
        client: NodeId,
        server: NodeId,
        broker_epoch: i64,
        plan: FetchPlan,
    ) -> Reply {
        let node = &mut self.nodes[server.0 as usize];
        let is_new = plan.session_epoch == 0;
        let refused = |code| Reply::Fetched(code, 0, Vec::new());
        let mut session_id = plan.session_id;
        if is_new {
            node.sessions.remove(&(client, session_id));
            session_id = 1 + self.random.below(1_000_000) as i32;
            let session = Session {
                epoch: 0,
                partitions: SortedMap::new(),
                stale: Vec::new(),
            };
            node.sessions.insert((client, session_id), session);
        }
        let Some(mut session) = node.sessions.remove(&(client, session_id)) else {
            return refused(70);
        };
        if session.epoch != plan.session_epoch {
            return refused(71);
        }
        session.epoch += 1;
        let named: Vec<PartitionId> = plan.partitions.iter().map(|it| it.id).collect();
        for partition in plan.partitions {
            session.partitions.insert(partition.id, (partition, None));
        }
        for id in plan.forgotten {
            assert!(!named.contains(&id) && session.partitions.remove(&id).is_some());
        }
        let mut answers = Vec::new();
        let stale = std::mem::take(&mut session.stale);
        for (id, (asked, told)) in session.partitions.iter_mut() {
            let is_reported = named.contains(id) || stale.contains(id);
            let proof = is_reported.then_some(FollowerFetch {
                follower: client,
                broker_epoch,
                offset: asked.offset,
                log_start: asked.log_start,
            });
            let (answer, records) = node.answer(self.now, asked, proof, 1 + self.random.below(4));
            let marks = Some((answer.high_watermark, answer.log_start));
            let news = answer.error != 0 || answer.has_records || answer.diverging.is_some();
            if std::mem::replace(told, marks) != marks || news || is_new {
                answers.push((answer, records));
            }
        }
        // Some leaders keep no session.
        if server.0 == 2 && self.random.chance(20) {
            return Reply::Fetched(0, 0, answers);
        }
        node.sessions.insert((client, session_id), session);
        Reply::Fetched(0, session_id, answers)
    }

    fn take_reply(&mut self, client: NodeId, server: NodeId, reply: Reply) {
        let now = self.now;
        let node = &mut self.nodes[client.0 as usize];
        match reply {
            Reply::Altered(partition, epoch, answer) => {
                node.altering.retain(|it| *it != (partition, epoch));
                if let Some(leadership) = &mut node.leads[partition] {
                    leadership.change_answered(now, epoch, answer);
                }
            }
            Reply::Offsets(id, offsets) => {
                node.asking.retain(|it| *it != (server, id));
                let fetcher = node.fetchers.get_mut(&server).expect("it has asked");
                let step = fetcher.offsets_answered(now, id, offsets);
                self.carry_out(client, server, step.into_iter().collect(), &[]);
            }
            Reply::Fetched(error, session_id, answers) => {
                let fetcher = node.fetchers.get_mut(&server).expect("it has asked");
                let partitions = answers.iter().map(|(answer, _)| *answer);
                let logs = &node.logs;
                let epochs = |id, epoch| logs[index(id)].epoch_end(epoch);
                let steps = fetcher.answered(now, error, session_id, partitions, epochs);
                self.carry_out(client, server, steps, &answers);
            }
        }
    }

    fn carry_out(
        &mut self,
        client: NodeId,
        server: NodeId,
        steps: Vec<Step>,
        answers: &[(PartitionAnswer, Vec<Record>)],
    ) {
        for step in steps {
            self.say(|| format!("{client:?} following {server:?}: {step:?}"));
            let node = &mut self.nodes[client.0 as usize];
            let fetcher = node.fetchers.get_mut(&server).expect("it has asked");
            match step {
                Step::Append(id) => {
                    let log = &mut node.logs[index(id)];
                    let sent = answers.iter().find(|(answer, _)| answer.id == id);
                    for record in &sent.expect("records came").1 {
                        log.append(record.epoch, record.value);
                    }
                    let position = log.position();
                    if let Some(marks) = fetcher.appended(id, position.end, position.last_epoch) {
                        log.high_watermark = marks.high_watermark.0 as usize;
                        log.delete_before(marks.log_start.0 as usize);
                    }
                }
                Step::Mark(id, marks) => {
                    let log = &mut node.logs[index(id)];
                    log.high_watermark = marks.high_watermark.0 as usize;
                    log.delete_before(marks.log_start.0 as usize);
                }
                Step::Cut(id, to) => {
                    self.counts.cuts += 1;
                    let log = &mut node.logs[index(id)];
                    log.cut(to.0 as usize);
                    fetcher.moved(id, log.position());
                }
                Step::AskOffsets(id, _) => {
                    node.asking.push((server, id));
                    let link = self.links.entry((client, server)).or_default();
                    link.requests.push_back(Request::Offsets(id));
                }
                Step::BeginAt(id, at) => {
                    self.counts.begun_late += 1;
                    let log = &mut node.logs[index(id)];
                    log.begin_at(&self.committed[index(id)][..at.0 as usize]);
                    fetcher.moved(id, log.position());
                }
            }
        }
    }

    // -- what must hold

    fn check(&mut self) {
        for node in self.nodes.iter().filter(|it| it.up) {
            for (index, leadership) in node.leads.iter().enumerate() {
                let Some(leadership) = leadership else {
                    continue;
                };
                let key = (index, leadership.leader_epoch());
                let high = leadership.high_watermark();
                let (_, before) = self.leaders.get_mut(&key).expect("it was elected");
                assert!(
                    high >= *before,
                    "{:?}: {before} went back to {high}",
                    node.id
                );
                *before = high;
                let log = &node.logs[index];
                let committed = &mut self.committed[index];
                let common = committed.len().min(high.0 as usize);
                assert!(
                    log.holds(&committed[..common], self.deleted[index]),
                    "{:?} has committed something else in {index}, before {common}",
                    node.id
                );
                let new = &log.records[common..(high.0 as usize).max(common)];
                self.counts.committed += new.len();
                committed.extend(new);
            }
        }
        for (index, committed) in self.committed.iter().enumerate() {
            let isr = &self.controller.now.partitions[index].isr;
            let deleted = self.deleted[index];
            for node in self.nodes.iter().filter(|it| !it.lost) {
                let log = &node.logs[index];
                if isr.contains(&node.id) {
                    assert!(
                        log.holds(committed, deleted),
                        "{:?} is in sync and lacks what is committed in {index}",
                        node.id
                    );
                }
                let known = log.high_watermark;
                assert!(
                    known <= committed.len() && log.holds(&committed[..known], deleted),
                    "{:?} holds something else for committed in {index}",
                    node.id
                );
            }
        }
    }

    /// Nothing goes wrong any more.
    fn settle(&mut self) {
        // Those first that are eligible for nothing.
        let mut order: Vec<usize> = (0..self.nodes.len()).collect();
        order.sort_by_key(|at| !self.nodes[*at].lost);
        for at in order {
            self.start(at);
            self.controller.unfence(self.nodes[at].id);
        }
        for _ in 0..3_000 {
            for at in 0..self.nodes.len() {
                let newest = self.controller.history.len() - 1;
                if self.nodes[at].known < newest {
                    self.learn(at, newest);
                }
            }
            self.pump();
            for _ in 0..8 {
                self.deliver();
                self.check();
            }
            self.pass(2);
            self.pump();
            self.check();
            if self.is_settled() {
                return;
            }
        }
        panic!(
            "left in peace, it does not settle: {:#?}\n{:#?}",
            self.controller.now.partitions,
            self.nodes
                .iter()
                .map(|it| (&it.leads, &it.fetchers))
                .collect::<Vec<_>>()
        );
    }

    fn is_settled(&self) -> bool {
        (0..PARTITIONS).all(|index| {
            let everything = self.committed[index].len();
            self.controller.now.partitions[index].isr.len() == self.nodes.len()
                && self.nodes.iter().all(|node| {
                    let log = &node.logs[index];
                    let known = match &node.leads[index] {
                        Some(leadership) => leadership.high_watermark().0 as usize,
                        None => log.high_watermark,
                    };
                    log.records.len() == everything && known == everything
                })
        })
    }
}

impl Node {
    /// The leader's answer about one partition, with so many records at most.
    fn answer(
        &mut self,
        now: Now,
        asked: &FetchPartition,
        proof: Option<FollowerFetch>,
        records_max: usize,
    ) -> (PartitionAnswer, Vec<Record>) {
        let log = &self.logs[index(asked.id)];
        let mut answer = PartitionAnswer {
            id: asked.id,
            error: 0,
            high_watermark: Offset(-1),
            log_start: offset(log.start),
            diverging: None,
            current_leader: None,
            has_records: false,
        };
        let Some(leadership) = &mut self.leads[index(asked.id)] else {
            answer.error = 6;
            answer.current_leader = self.follows[index(asked.id)];
            return (answer, Vec::new());
        };
        let known = log.epoch_end(asked.last_epoch);
        let compared = compare(asked.last_epoch, asked.offset, known);
        answer.error = match asked.leader_epoch.cmp(&leadership.leader_epoch()) {
            std::cmp::Ordering::Less => 74,
            std::cmp::Ordering::Greater => 75,
            _ if compared == Comparison::OutOfRange || asked.offset < offset(log.start) => 1,
            _ => 0,
        };
        if answer.error != 0 {
            return (answer, Vec::new());
        }
        if let Comparison::Diverging(epoch) = compared {
            answer.diverging = Some(epoch);
            return (answer, Vec::new());
        }
        if asked.offset > log.end() {
            answer.error = 1;
            return (answer, Vec::new());
        }
        if let Some(proof) = proof
            && let Err(refusal) = leadership.fetched(now, proof)
        {
            answer.error = refusal.code();
            return (answer, Vec::new());
        }
        answer.high_watermark = leadership.high_watermark();
        let missing = log.records[asked.offset.0 as usize..].iter();
        let records: Vec<Record> = missing.take(records_max).copied().collect();
        answer.has_records = !records.is_empty();
        (answer, records)
    }
}

fn run(seed: u64, loud: bool) -> Counts {
    let mut world = World::new(seed, loud);
    for _ in 0..STEPS {
        world.step();
    }
    world.settle();
    world.counts
}

fn number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name}={text}")))
}

#[test]
fn nothing_committed_is_ever_lost() {
    if let Some(seed) = number("REPLICA_SEED") {
        println!("{:?}", run(seed, true));
        return;
    }
    let mut sum = Counts::default();
    for seed in 0..number("REPLICA_SEEDS").unwrap_or(SEEDS) {
        let outcome = std::panic::catch_unwind(|| run(seed, false));
        let counts = outcome.unwrap_or_else(|_| panic!("REPLICA_SEED={seed}"));
        sum.committed += counts.committed;
        sum.cuts += counts.cuts;
        sum.lossy_crashes += counts.lossy_crashes;
        sum.elections += counts.elections;
        sum.joined += counts.joined;
        sum.begun_late += counts.begun_late;
    }
    println!("{sum:?}");
    let least = [
        sum.committed / 100,
        sum.cuts,
        sum.lossy_crashes,
        sum.elections,
        sum.joined,
        sum.begun_late,
    ];
    assert!(least.iter().all(|count| *count > 10), "{sum:?}");
}

#[cfg(feature = "mutations")]
#[test]
fn each_planted_bug_is_caught() {
    use crate::mutation::{Mutation, plant};
    for mutation in [
        Mutation::CommittedBeforeFollowers,
        Mutation::TruncatedToHighWatermark,
        Mutation::InSyncWithoutEpochs,
        Mutation::OldLeaderAcknowledges,
        Mutation::EligibleTakenBlindly,
        Mutation::FetchedPastDivergence,
    ] {
        plant(Some(mutation));
        let caught =
            (0..SEEDS).find(|seed| std::panic::catch_unwind(|| run(*seed, false)).is_err());
        plant(None);
        println!("{mutation:?}: seed {caught:?}");
        assert!(caught.is_some(), "{mutation:?} is not caught");
    }
}
