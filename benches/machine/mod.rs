//! A broker without a kernel: production's rounds on one thread, every operation done at once and in memory.
//!
//! What runs between an event and the operations it leads to is the broker's own work and nothing
//! else, so its instructions and its allocations can be counted to the last one. Sends go to a
//! counter, receives come from bytes that the bench has laid ready; files lie in a temporary directory.

pub mod cluster;
mod peer;
mod stepping;

use bytes::BytesMut;
use cluster::NetworkEvent;
use millstream::api::Endpoint;
use millstream::config::BrokerConfig;
use millstream::internal::{Batch, Command, Host, Round, Task};
use millstream::io::{
    self, Closer, Completion, Disk as _, File, Interest, Operation, Outcome, Socket, Task as _,
    Token,
};
use millstream::server::{Listening, Progress, Seat, boot, boot_member};
use millstream::sys::Files;
use millstream::sys::{monotonic_ns, prefetch};
use millstream::types::{Now, PartitionId, PartitionIndex, ShardId, Timestamp, Uuid};
use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

type TaskOutcome = <Task as io::Task>::Outcome;

/// The time that each round takes.
const ROUND_US: u64 = 10;
/// The port of a machine that is in no cluster.
const PORT: u16 = 9092;

/// The shards and their kernel.
pub struct Machine {
    rounds: Vec<Round>,
    kernel: Kernel,
    /// What the round that runs was given.
    polled: Vec<Completion<TaskOutcome>>,
    directory: PathBuf,
}

/// A job with its shard.
type WithheldRun = (usize, Token, Task);

/// The host of all shards, and what is under way between it and them.
struct Kernel {
    /// The shard whose round runs.
    shard: usize,
    now: Now,
    /// What that round has done at once.
    done: Vec<Completion<TaskOutcome>>,
    /// By shard: what its next poll brings.
    completions: Vec<Vec<Completion<TaskOutcome>>>,
    mail: Vec<VecDeque<(ShardId, Batch)>>,
    /// The completions of background jobs with their shards, while those are held back.
    deferred: Option<Vec<(usize, Completion<TaskOutcome>)>>,
    /// The name of a job whose runs are held back, and those runs.
    withheld: Option<(&'static str, Vec<WithheldRun>)>,
    /// For the next round that runs.
    command: Option<Command>,
    /// By socket.
    sockets: BTreeMap<i32, Wire>,
    next_socket: i32,
    /// The accepts in flight, by port. A listening socket's number is its port.
    listeners: BTreeMap<i32, (usize, Token)>,
    /// What a cluster has yet to deliver to other machines.
    network: Vec<NetworkEvent>,
    files: Files,
    /// Shards that have something to do, a bit each: looking at all of them would cost a request more the
    /// more shards there are, and the broker is what is to be counted.
    awake: u64,
    reads: u64,
}

/// What shards have sent each other.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Traffic {
    /// Messages.
    pub messages: u64,
    /// Batches that reached a shard with nothing else to do.
    pub wakeups: u64,
}

/// One connection as its client sees it.
#[derive(Default)]
struct Wire {
    shard: usize,
    /// What the broker has not received yet.
    input: VecDeque<u8>,
    /// The broker waits for it.
    waits: Option<Token>,
    /// What the broker has sent from memory, if it is kept.
    output: Vec<u8>,
    keeps_output: bool,
    /// The machine and socket at the other end, if that is a broker.
    remote: Option<(usize, i32)>,
    is_closed: bool,
}

struct Nobody;

impl Closer for Nobody {
    fn close(&self, _: i32) {}
}

impl Machine {
    /// Starts a broker of so many shards with these settings in a new directory below `parent`.
    pub fn start(parent: &Path, shards: u16, settings: &[(&str, &str)]) -> Machine {
        Machine::start_node(parent, shards, settings, &[PORT], None)
    }

    /// The same with a listener on each of these ports. With a `seat` it joins that cluster.
    fn start_node(
        parent: &Path,
        shards: u16,
        settings: &[(&str, &str)],
        ports: &[u16],
        seat: Option<Seat>,
    ) -> Machine {
        static STARTED: AtomicU64 = AtomicU64::new(0);
        let number = STARTED.fetch_add(1, Relaxed);
        let directory = parent.join(format!("machine-{}-{number}", std::process::id()));
        // What an earlier run left behind would be recovered.
        let _ = std::fs::remove_dir_all(&directory);
        std::fs::create_dir_all(&directory).expect("a temporary directory");
        let shards = shards.to_string();
        let log_dirs = directory.to_string_lossy().into_owned();
        let mut all = vec![("num.shards", &*shards), ("log.dirs", &*log_dirs)];
        all.extend_from_slice(settings);
        let config = Arc::new(BrokerConfig::of(&all).expect("good settings"));
        let listeners = ports.iter().map(|&port| Listening {
            socket: Socket::new(port.into(), Arc::new(Nobody)),
            advertised: Endpoint {
                host: "127.0.0.1".into(),
                port,
            },
        });
        let listeners = listeners.collect();
        let now = at(1_000_000);
        let progress = Progress::default();
        let workers = match seat {
            None => boot(&config, &Files, 1, listeners, 1, now, &progress),
            Some(seat) => boot_member(&config, &Files, seat, listeners, ports[0].into()),
        };
        let workers = workers.expect("it starts");
        let shards = workers.len();
        let kernel = Kernel {
            shard: 0,
            now,
            done: Vec::new(),
            completions: (0..shards).map(|_| Vec::new()).collect(),
            mail: (0..shards).map(|_| VecDeque::new()).collect(),
            deferred: None,
            withheld: None,
            command: None,
            sockets: BTreeMap::new(),
            next_socket: 1,
            listeners: BTreeMap::new(),
            network: Vec::new(),
            files: Files,
            awake: 0,
            reads: 0,
        };
        let mut machine = Machine {
            rounds: Vec::new(),
            kernel,
            polled: Vec::new(),
            directory,
        };
        for (shard, mut worker) in workers.into_iter().enumerate() {
            worker.measure_with(monotonic_ns);
            worker.prefetch_with(prefetch);
            machine.kernel.shard = shard;
            machine
                .rounds
                .push(Round::start(worker, &mut machine.kernel));
            machine.kernel.keep_leftovers();
        }
        machine.run();
        machine
    }

    /// A client connects.
    pub fn connect(&mut self) -> i32 {
        self.connect_to(PORT).expect("it listens")
    }

    /// `None` if the broker does not accept connections on that port.
    fn connect_to(&mut self, port: u16) -> Option<i32> {
        let number = self.queue_connection(port)?;
        self.run();
        Some(number)
    }

    /// The same without running the broker, which takes one connection on each port in a round.
    fn queue_connection(&mut self, port: u16) -> Option<i32> {
        let (shard, token) = self.kernel.listeners.remove(&port.into())?;
        let number = self.kernel.open_socket();
        let socket = Socket::new(number, Arc::new(Nobody));
        let peer = ([127, 0, 0, 1], 40_000).into();
        let outcome = Outcome::Accepted(Ok((socket, peer)));
        self.kernel.complete(shard, token, outcome);
        Some(number)
    }

    /// The client sends these bytes; nothing happens before [`Machine::run`].
    pub fn send(&mut self, socket: i32, bytes: &[u8]) {
        let wire = self
            .kernel
            .sockets
            .get_mut(&socket)
            .expect("it is connected");
        wire.input.extend(bytes);
        if let Some(token) = wire.waits.take() {
            let shard = wire.shard;
            self.kernel
                .complete(shard, token, Outcome::Ready(Interest::Readable));
        }
    }

    /// Sends a request and returns the answer's bytes, without what came from files.
    pub fn ask(&mut self, socket: i32, request: &[u8]) -> Vec<u8> {
        let wire = self
            .kernel
            .sockets
            .get_mut(&socket)
            .expect("it is connected");
        wire.keeps_output = true;
        self.send(socket, request);
        self.run();
        // Work that is done in turns goes on by a timer that is due at once.
        while self.kernel.sockets[&socket].output.is_empty() && self.has_due_timer() {
            self.advance(0);
        }
        let wire = self
            .kernel
            .sockets
            .get_mut(&socket)
            .expect("it is connected");
        wire.keeps_output = false;
        std::mem::take(&mut wire.output)
    }

    /// The partition of a topic that lies on the shard which serves this client: requests for it stay
    /// there. There are as many partitions as shards.
    #[allow(dead_code)] // not every user of the machine has several shards
    pub fn partition_on_shard_of(&self, socket: i32, topic: Uuid, shards: u16) -> i32 {
        let owner = ShardId(self.kernel.sockets[&socket].shard as u16);
        let index_of = |index| PartitionId {
            topic,
            index: PartitionIndex(index),
        };
        let mut indexes = 0..i32::from(shards);
        let local = indexes.find(|index| self.rounds[0].worker().owner(index_of(*index)) == owner);
        local.expect("consecutive partitions lie on different shards")
    }

    /// How many segments a partition's log has.
    #[allow(dead_code)] // not every user of the machine has logs of many
    pub fn segments(&self, topic: &str, partition: i32) -> usize {
        let log = self.directory.join(format!("{topic}-{partition}"));
        let entries = std::fs::read_dir(log).expect("it is there").flatten();
        let names = entries.map(|entry| entry.file_name());
        names
            .filter(|name| name.as_encoded_bytes().ends_with(b".log"))
            .count()
    }

    /// Moves the clock forward, and fires the timers that are due.
    #[allow(dead_code)] // not every user of the machine lets time pass
    pub fn advance(&mut self, us: u64) {
        self.kernel.pass(us);
        for shard in 0..self.rounds.len() {
            let deadline = self.rounds[shard].worker().poll_timeout();
            if deadline.is_some_and(|due_us| due_us <= self.kernel.now.monotonic_us) {
                self.round(shard, deadline);
            }
        }
        self.run();
    }

    fn has_due_timer(&self) -> bool {
        let now_us = self.kernel.now.monotonic_us;
        let mut deadlines = self
            .rounds
            .iter()
            .filter_map(|it| it.worker().poll_timeout());
        deadlines.any(|due_us| due_us <= now_us)
    }

    /// How many reads of files shards have asked for since the last call.
    #[allow(dead_code)] // not every user of the machine asks
    pub fn take_reads(&mut self) -> u64 {
        std::mem::take(&mut self.kernel.reads)
    }

    /// Runs until nobody has anything to do, shard after shard. No timer fires.
    pub fn run(&mut self) {
        while self.kernel.awake != 0 {
            self.kernel.pass(ROUND_US);
            let mut turns = self.kernel.awake;
            while turns != 0 {
                self.round(turns.trailing_zeros() as usize, None);
                turns &= turns - 1;
            }
        }
    }

    /// Completes background jobs only after `work`, so that those which it would repeat are merged, as on a real disk.
    #[allow(dead_code)] // only long set-ups need it
    pub fn defer_jobs(&mut self, work: impl FnOnce(&mut Machine)) {
        self.kernel.deferred = Some(Vec::new());
        work(self);
        for (shard, Completion { token, outcome }) in
            self.kernel.deferred.take().unwrap_or_default()
        {
            self.kernel.complete(shard, token, outcome);
        }
        self.run();
    }

    fn round(&mut self, shard: usize, deadline: Option<u64>) {
        let kernel = &mut self.kernel;
        kernel.shard = shard;
        kernel.awake &= !(1 << shard);
        std::mem::swap(&mut self.polled, &mut kernel.completions[shard]);
        AT_WORK.set(true);
        self.rounds[shard].run(kernel, deadline, &mut self.polled);
        AT_WORK.set(false);
        kernel.keep_leftovers();
    }
}

impl Host for Kernel {
    fn now(&self) -> Now {
        self.now
    }

    /// A round reads this clock only at its end.
    fn monotonic_us(&self) -> u64 {
        self.now.monotonic_us + ROUND_US
    }

    fn submit(&mut self, token: Token, operation: Operation<Task>) {
        outside_the_broker(|| self.perform(token, operation));
    }

    fn take_done(&mut self, completions: &mut Vec<Completion<TaskOutcome>>) {
        outside_the_broker(|| completions.append(&mut self.done));
    }

    fn send(&mut self, to: ShardId, batch: Batch) {
        let mut traffic = TRAFFIC.get();
        traffic.messages += batch.len() as u64;
        traffic.wakeups += u64::from(self.awake & (1 << to.0) == 0);
        TRAFFIC.set(traffic);
        let from = ShardId(self.shard as u16);
        outside_the_broker(|| self.mail[usize::from(to.0)].push_back((from, batch)));
        self.awake |= 1 << to.0;
    }

    fn flush(&mut self) {}

    fn next_batch(&mut self) -> Option<(ShardId, Batch)> {
        self.mail[self.shard].pop_front()
    }

    fn next_command(&mut self) -> Option<Command> {
        self.command.take()
    }
}

impl Kernel {
    fn pass(&mut self, us: u64) {
        self.now = at(self.now.monotonic_us + us);
    }

    fn open_socket(&mut self) -> i32 {
        let number = self.next_socket;
        self.next_socket += 1;
        self.sockets.insert(number, Wire::default());
        number
    }

    /// The completion comes with that shard's next poll.
    fn complete(&mut self, shard: usize, token: Token, outcome: Outcome<TaskOutcome>) {
        self.completions[shard].push(Completion { token, outcome });
        self.awake |= 1 << shard;
    }

    /// What a round has not taken waits for its shard's next one.
    fn keep_leftovers(&mut self) {
        if !self.done.is_empty() || !self.mail[self.shard].is_empty() {
            self.completions[self.shard].splice(..0, self.done.drain(..));
            self.awake |= 1 << self.shard;
        }
    }

    /// As on Linux, polls and tasks complete with the next poll, and all else within the round.
    fn perform(&mut self, token: Token, operation: Operation<Task>) {
        let shard = self.shard;
        let outcome = match operation {
            Operation::Accept { listener } => {
                self.listeners.insert(listener.number(), (shard, token));
                return;
            }
            Operation::Poll { socket, interest } => {
                let wire = self.sockets.get_mut(&socket.number()).expect("it is there");
                wire.shard = shard;
                if interest == Interest::Readable && wire.input.is_empty() && !wire.is_closed {
                    wire.waits = Some(token);
                    return;
                }
                return self.complete(shard, token, Outcome::Ready(interest));
            }
            Operation::Receive {
                socket,
                mut buffers,
            } => {
                let wire = self.sockets.get_mut(&socket.number()).expect("it is there");
                let count = fill(&mut buffers, &mut wire.input);
                let result = match count {
                    0 if !wire.is_closed => Err(std::io::ErrorKind::WouldBlock.into()),
                    count => Ok(count),
                };
                Outcome::Received { buffers, result }
            }
            Operation::Send { socket, parts, .. } => {
                let wire = self.sockets.get_mut(&socket.number()).expect("it is there");
                let bytes: usize = parts.iter().map(|part| part.len()).sum();
                if wire.keeps_output {
                    parts
                        .iter()
                        .for_each(|part| wire.output.extend_from_slice(part));
                    self.network.extend(wire.sent_event(&socket));
                }
                Outcome::Sent(Ok(bytes))
            }
            Operation::SendFile { socket, range, .. } => {
                let wire = self.sockets.get_mut(&socket.number()).expect("it is there");
                if wire.keeps_output {
                    let from = wire.output.len();
                    wire.output.resize(from + range.length as usize, 0);
                    let into = &mut wire.output[from..];
                    let read = self.files.read_at(&range.file, range.position, into);
                    assert_eq!(read.expect("it is there"), into.len());
                    self.network.extend(wire.sent_event(&socket));
                }
                Outcome::SentFile(Ok(Some(range.length as usize)))
            }
            Operation::Fill { .. } => Outcome::Filled(Ok(None)),
            Operation::Drain { .. } => unreachable!("no pipe was filled"),
            Operation::Connect { address } => {
                return self
                    .network
                    .push(NetworkEvent::Connect(token, address.port()));
            }
            Operation::Shutdown { socket } => {
                self.network.push(NetworkEvent::Shutdown(socket.number()));
                Outcome::ShutDown
            }
            Operation::Append {
                file,
                position,
                pieces,
            } => {
                let mut at = position;
                for chunk in pieces.chunks() {
                    let written = self.files.write_at(&file, at, chunk);
                    assert_eq!(written.expect("there is room"), chunk.len());
                    at += chunk.len() as u64;
                }
                Outcome::Appended {
                    result: Ok(pieces.len()),
                    pieces,
                    took_ns: 1_500,
                }
            }
            Operation::Read {
                file,
                position,
                length,
                mut buffer,
                ..
            } => {
                self.reads += 1;
                let result = read(&file, position, length, &mut buffer);
                Outcome::Read { buffer, result }
            }
            Operation::Task(task) => {
                if let Some((name, withheld)) = &mut self.withheld
                    && format!("{task:?}").contains(*name)
                {
                    return withheld.push((shard, token, task));
                }
                let deferred = self.deferred.as_mut().filter(|_| !task.is_awaited());
                let outcome = Outcome::Done(task.run(&self.files));
                return match deferred {
                    Some(deferred) => deferred.push((shard, Completion { token, outcome })),
                    None => self.complete(shard, token, outcome),
                };
            }
        };
        self.done.push(Completion { token, outcome });
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // What cannot be removed stays in the temporary directory.
        let _ = std::fs::remove_dir_all(&self.directory);
    }
}

thread_local! {
    static AT_WORK: Cell<bool> = const { Cell::new(false) };
    static TRAFFIC: Cell<Traffic> = const { Cell::new(Traffic { messages: 0, wakeups: 0 }) };
}

/// The traffic between the shards of this thread's machine since the last call.
#[allow(dead_code)] // not every user of the machine has several shards
pub fn take_traffic() -> Traffic {
    TRAFFIC.take()
}

/// Whether the broker is at work on this thread, and not the machine around it.
#[allow(dead_code)] // not every user of the machine asks
pub fn is_at_work() -> bool {
    AT_WORK.get()
}

fn outside_the_broker(act: impl FnOnce()) {
    let was_at_work = AT_WORK.replace(false);
    act();
    AT_WORK.set(was_at_work);
}

fn at(monotonic_us: u64) -> Now {
    Now {
        monotonic_us,
        wall: Timestamp(1_700_000_000_000 + (monotonic_us / 1000) as i64),
    }
}

/// pread(2) into spare capacity, as the kernel does it: zeroes written there before, byte by byte, would count as the
/// broker's instructions.
#[allow(unsafe_code)]
fn read(
    file: &File,
    position: u64,
    length: usize,
    buffer: &mut BytesMut,
) -> std::io::Result<usize> {
    let into = &mut buffer.spare_capacity_mut()[..length];
    // SAFETY: `into` has room for `length` bytes.
    let count = unsafe {
        libc::pread(
            file.number(),
            into.as_mut_ptr().cast(),
            length,
            position as i64,
        )
    };
    let count = usize::try_from(count).map_err(|_| std::io::Error::last_os_error())?;
    // SAFETY: the kernel has filled `count` bytes of the spare capacity.
    unsafe { buffer.set_len(buffer.len() + count) };
    Ok(count)
}

fn fill(buffers: &mut [BytesMut], input: &mut VecDeque<u8>) -> usize {
    let mut count = 0;
    for buffer in buffers {
        let here = (buffer.capacity() - buffer.len()).min(input.len());
        let (front, back) = input.as_slices();
        let from_front = here.min(front.len());
        buffer.extend_from_slice(&front[..from_front]);
        buffer.extend_from_slice(&back[..here - from_front]);
        input.drain(..here);
        count += here;
    }
    count
}
