//! The simulated kernel: when an operation takes effect, and what it does.

use super::show::Show;
use super::{Due, Event, Node, Place, World};
use crate::disk::SimDisk;
use crate::tasks::Running;
use millstream::io::{
    Completion, Disk, FileRange, Operation, Outcome, Patience, Pipe, Socket, Task, Token,
};
use millstream::limits::{COLD_READ_BYTES_MAX, IOVECS_MAX};

/// How often a write that hangs is tried again.
const HANG_POLL_US: u64 = 50_000;

pub(super) struct InFlight<T: Task> {
    pub(super) place: Place,
    token: Token,
    operation: Operation<T>,
}

/// A task that has begun, and waits before a call of the disk.
pub(super) struct Begun<T: Task> {
    pub(super) place: Place,
    token: Token,
    log_dir: Option<usize>,
    task: Running<T>,
    calls: u64,
    /// The bound of its long waits, microseconds.
    wait_us: u64,
}

impl<N: Node> World<N> {
    /// Takes an operation. Returns its outcome if Linux, too, would perform it within the call (`sys/kernel.rs`).
    pub(super) fn submit(
        &mut self,
        place: Place,
        token: Token,
        operation: Operation<N::Task>,
    ) -> Option<Outcome<<N::Task as Task>::Outcome>> {
        self.note(format_args!("{place} {token:?} {}", Show(&operation)));
        self.check_contract(place, &operation);
        let hangs = self.hangs(place.machine, &operation);
        let awaited = match &operation {
            Operation::Accept { listener } if !self.network.has_backlog(listener.number()) => {
                Some(listener.number())
            }
            Operation::Poll { socket, .. } => Some(socket.number()),
            _ => None,
        };
        if let Some(socket) = awaited {
            let in_flight = InFlight {
                place,
                token,
                operation,
            };
            self.wait_for(socket, in_flight);
            return None;
        }
        let disk = &self.weather.disk;
        let random = &mut self.random;
        let delay_us = match &operation {
            // No pipe is to be had.
            Operation::Fill { .. } if random.one_in(8) => return Some(Outcome::Filled(Ok(None))),
            Operation::Append { .. }
                if !hangs && random.percent(self.concurrency.inline_append_percent) =>
            {
                None
            }
            Operation::Read {
                patience: Patience::Hot,
                ..
            } if random.percent(80) => None,
            Operation::Append { .. } => Some(disk.append.draw(random)),
            Operation::Fill { .. } | Operation::Read { .. } => Some(disk.read.draw(random)),
            Operation::Task(_) => {
                Some(disk.task.draw(random) + self.machines[place.machine].task_delay_us)
            }
            Operation::Accept { .. }
            | Operation::Poll { .. }
            | Operation::Connect { .. }
            | Operation::Receive { .. }
            | Operation::Send { .. }
            | Operation::SendFile { .. }
            | Operation::Drain { .. }
            | Operation::Shutdown { .. } => None,
        };
        let Some(delay_us) = delay_us else {
            self.shard(place)
                .claims
                .extend(claim(place.machine, &operation));
            return Some(self.take_effect(place.machine, operation, 1));
        };
        let id = self.hold(InFlight {
            place,
            token,
            operation,
        });
        self.schedule(self.now_us + delay_us, Due::Perform(id));
        None
    }

    /// The tasks that wait for a disk which hangs, each with the log directory whose threads it occupies.
    pub fn hanging_tasks(&self) -> impl Iterator<Item = (Token, Option<usize>)> {
        let hanging = self.begun.values().filter(|it| it.task.is_hanging());
        hanging.map(|it| (it.token, it.log_dir))
    }

    fn hangs(&self, machine: usize, operation: &Operation<N::Task>) -> bool {
        let Operation::Append { file, .. } = operation else {
            return false;
        };
        self.machines[machine].set_disk_clock(self.now_us);
        self.machines[machine].disk.hangs_at_file(file)
    }

    fn hold(&mut self, operation: InFlight<N::Task>) -> u64 {
        self.operations_made += 1;
        self.in_flight.insert(self.operations_made, operation);
        self.operations_made
    }

    fn wait_for(&mut self, socket: i32, operation: InFlight<N::Task>) {
        let id = self.hold(operation);
        self.waiting.entry(socket).or_default().push(id);
        if self.network.false_alarm(socket) {
            self.schedule(self.now_us + 5, Due::Perform(id));
        } else {
            self.wake(socket);
        }
    }

    /// What `io` demands of the submitter of operations.
    fn check_contract(&mut self, place: Place, operation: &Operation<N::Task>) {
        if let Some(place) = claim(place.machine, operation) {
            let is_free = self.claims.insert(place);
            assert!(
                is_free,
                "submitted while its like is in flight: {}",
                Show(operation)
            );
        }
        match operation {
            Operation::Append { pieces, .. } => {
                assert!(!pieces.is_empty(), "an append of nothing");
                assert!(pieces.chunk_count() <= IOVECS_MAX, "{pieces:?}");
            }
            Operation::Send { parts, .. } => {
                assert!(
                    parts.iter().any(|part| !part.is_empty()),
                    "a send of nothing"
                );
                assert!(parts.len() <= IOVECS_MAX, "a send of {} parts", parts.len());
            }
            Operation::SendFile { range, .. } => assert!(range.length > 0, "{range:?}"),
            Operation::Fill { range } => {
                let length = range.length;
                assert!(
                    length > 0 && length <= COLD_READ_BYTES_MAX as u64,
                    "{range:?}"
                );
            }
            Operation::Drain { bytes, .. } => assert!(*bytes > 0, "a drain of nothing"),
            Operation::Read { length, buffer, .. } => {
                assert!(*length > 0, "a read of nothing");
                let spare = buffer.capacity() - buffer.len();
                assert!(*length <= spare, "a read of {length} into room for {spare}");
            }
            _ => {}
        }
    }

    /// An operation in flight takes effect, and its completion goes on its way. A task takes its next step.
    pub(super) fn perform(&mut self, id: u64) {
        if let Some(begun) = self.begun.remove(&id) {
            return self.continue_task(id, begun);
        }
        if self
            .in_flight
            .get(&id)
            .is_some_and(|it| self.hangs(it.place.machine, &it.operation))
        {
            return self.schedule(self.now_us + HANG_POLL_US, Due::Perform(id));
        }
        let Some(InFlight {
            place,
            token,
            operation,
        }) = self.in_flight.remove(&id)
        else {
            return;
        };
        if let Some(claim) = claim(place.machine, &operation) {
            self.claims.remove(&claim);
        }
        let mut delay_us = self.random.below(4);
        match operation {
            Operation::Task(task) => {
                let begun = self.begin_task(place, token, task);
                return self.continue_task(id, begun);
            }
            Operation::Accept { ref listener } if !self.network.has_backlog(listener.number()) => {
                // The client is gone: the listener goes on waiting.
                self.unwait(listener.number(), id);
                self.waiting.entry(listener.number()).or_default().push(id);
                self.in_flight.insert(
                    id,
                    InFlight {
                        place,
                        token,
                        operation,
                    },
                );
                return;
            }
            Operation::Accept {
                listener: ref socket,
            }
            | Operation::Poll { ref socket, .. } => {
                self.unwait(socket.number(), id);
            }
            Operation::Append { .. } => delay_us = self.weather.disk.append.draw(&mut self.random),
            _ => {}
        }
        let outcome = self.take_effect(place.machine, operation, delay_us);
        self.complete(place, Completion { token, outcome }, delay_us);
    }

    fn complete(
        &mut self,
        place: Place,
        completion: Completion<<N::Task as Task>::Outcome>,
        delay_us: u64,
    ) {
        let due = Due::Deliver(place, Event::Completion(completion));
        self.schedule(self.now_us + delay_us, due);
        self.network.close_dropped(self.now_us);
        self.after_network();
    }

    fn take_effect(
        &mut self,
        machine: usize,
        operation: Operation<N::Task>,
        took_us: u64,
    ) -> Outcome<<N::Task as Task>::Outcome> {
        let now_us = self.now_us;
        let disk = self.machines[machine].disk.clone();
        self.machines[machine].set_disk_clock(now_us);
        match operation {
            Operation::Accept { listener } => Outcome::Accepted(
                self.network
                    .accept(listener.number())
                    .expect("it has a backlog"),
            ),
            Operation::Connect { address } => {
                let host = self.machines[machine].host();
                Outcome::Connecting(Ok(self.network.dial(host, address, now_us)))
            }
            Operation::Poll { interest, .. } => Outcome::Ready(interest),
            Operation::Receive {
                socket,
                mut buffers,
            } => {
                let result = self.network.receive(socket.number(), &mut buffers, now_us);
                Outcome::Received { buffers, result }
            }
            Operation::Send {
                socket,
                parts,
                more,
            } => Outcome::Sent(self.network.send(socket.number(), &parts, more, now_us)),
            Operation::SendFile {
                socket,
                range,
                more,
            } => Outcome::SentFile(self.send_file(&disk, &socket, &range, more)),
            Operation::Fill { range } => Outcome::Filled(self.fill(machine, &range)),
            Operation::Drain {
                socket,
                pipe,
                bytes,
                more,
            } => {
                let result = self.drain(machine, (&socket, &pipe), more);
                let is_empty = matches!(result, Ok(count) if count == bytes);
                let pipe = (!is_empty).then_some(pipe);
                Outcome::Drained { pipe, result }
            }
            Operation::Shutdown { socket } => {
                self.network.shutdown(socket.number(), now_us);
                Outcome::ShutDown
            }
            Operation::Append {
                file,
                position,
                pieces,
            } => {
                let result = disk.append(&file, position, &pieces);
                Outcome::Appended {
                    pieces,
                    result,
                    took_ns: took_us * 1_000,
                }
            }
            Operation::Read {
                file,
                position,
                length,
                mut buffer,
                ..
            } => {
                let mut into = vec![0; length];
                let result = disk.read_at(&file, position, &mut into);
                if let Ok(count) = result {
                    buffer.extend_from_slice(&into[..count]);
                }
                Outcome::Read { buffer, result }
            }
            Operation::Task(_) => unreachable!("a task runs in steps"),
        }
    }

    fn begin_task(&mut self, place: Place, token: Token, task: N::Task) -> Begun<N::Task> {
        Begun {
            place,
            token,
            log_dir: N::log_dir_of(&task),
            task: Running::new(task, self.machines[place.machine].disk.clone()),
            calls: 0,
            wait_us: self.weather.disk.task.draw(&mut self.random) / 2,
        }
    }

    /// Runs a task up to its next call of the disk, which is then scheduled like any other event.
    fn continue_task(&mut self, id: u64, mut begun: Begun<N::Task>) {
        let (place, token) = (begun.place, begun.token);
        self.machines[place.machine].set_disk_clock(self.now_us);
        self.note(format_args!("{place} {token:?} step {}", begun.calls));
        let steps = if self.concurrency.interleaves_tasks {
            1
        } else {
            u64::MAX
        };
        if let Some(outcome) = begun.task.run(steps) {
            let outcome = Outcome::Done(outcome);
            let delay_us = self.random.between(0, begun.wait_us);
            return self.complete(place, Completion { token, outcome }, delay_us);
        }
        if begun.task.is_hanging() {
            self.begun.insert(id, begun);
            return self.schedule(self.now_us + HANG_POLL_US, Due::Perform(id));
        }
        begun.calls += 1;
        // Long waits get rarer, so that a task of a thousand calls still takes about as long as the weather says.
        let waits_long = self.random.one_in((begun.calls / 2).max(4));
        let delay_us = self
            .random
            .between(0, if waits_long { begun.wait_us } else { 3 });
        self.begun.insert(id, begun);
        self.schedule(self.now_us + delay_us, Due::Perform(id));
    }

    fn send_file(
        &mut self,
        disk: &SimDisk,
        socket: &Socket,
        range: &FileRange,
        more: bool,
    ) -> std::io::Result<Option<usize>> {
        let room = self.network.send_room(socket.number())?;
        match disk.cached(range, room)? {
            None => Ok(None),
            Some(bytes) if bytes.is_empty() => Ok(Some(0)),
            Some(bytes) => {
                let sent = self.network.sent(socket.number(), bytes, more, self.now_us);
                Ok(Some(sent))
            }
        }
    }

    /// A pipe with some of the range.
    fn fill(
        &mut self,
        machine: usize,
        range: &FileRange,
    ) -> std::io::Result<Option<(Pipe, usize)>> {
        let mut bytes = vec![0; range.length as usize];
        let machine = &mut self.machines[machine];
        let count = machine
            .disk
            .read_at(&range.file, range.position, &mut bytes)?;
        bytes.truncate(count);
        Ok(Some((machine.pipes.fill(bytes), count)))
    }

    fn drain(
        &mut self,
        machine: usize,
        (socket, pipe): (&Socket, &Pipe),
        more: bool,
    ) -> std::io::Result<usize> {
        let room = self.network.send_room(socket.number())?;
        let content = self.machines[machine].pipes.content(pipe);
        let bytes = content.drain(..room.min(content.len())).collect();
        Ok(self.network.sent(socket.number(), bytes, more, self.now_us))
    }

    /// Takes a machine's operations and tasks in flight, in any order.
    fn take_in_flight(&mut self, machine: usize) -> Vec<Left<N::Task>> {
        let begun = self
            .begun
            .extract_if(.., |_, it| it.place.machine == machine);
        let mut left: Vec<_> = begun.map(|(_, it)| Left::Task(it.task)).collect();
        let disk = &self.machines[machine].disk;
        let in_flight = self
            .in_flight
            .extract_if(.., |_, it| it.place.machine == machine);
        left.extend(in_flight.map(|(_, it)| match it.operation {
            Operation::Task(task) => Left::Task(Running::new(task, disk.clone())),
            operation => Left::Operation(operation),
        }));
        self.random.shuffle(&mut left);
        left
    }

    /// A broker dies: of what was in flight some had its effect, some not, some in part.
    pub(super) fn perform_some(&mut self, machine: usize) {
        let disk = self.machines[machine].disk.clone();
        for left in self.take_in_flight(machine) {
            if self.random.one_in(3) || disk.is_dead() {
                continue;
            }
            match left {
                Left::Operation(Operation::Append {
                    file,
                    position,
                    pieces,
                }) => {
                    let most = if self.random.one_in(2) {
                        pieces.len()
                    } else {
                        self.random.below(pieces.len() as u64) as usize
                    };
                    disk.append_part(&file, position, &pieces, most);
                }
                Left::Operation(_) => {}
                Left::Task(mut task) => {
                    let steps = if self.random.one_in(2) {
                        self.random.between(1, 12)
                    } else {
                        u64::MAX
                    };
                    if task.run(steps).is_none() && !self.concurrency.interleaves_tasks {
                        return;
                    }
                }
            }
        }
    }

    /// A process that ends by itself waits for its tasks.
    pub(super) fn finish_tasks(&mut self, machine: usize) {
        self.machines[machine].set_disk_clock(self.now_us);
        for left in self.take_in_flight(machine) {
            if let Left::Task(mut task) = left {
                task.run(u64::MAX);
            }
        }
    }

    /// Completes the accepts and polls of a socket that is ready for them.
    pub(super) fn wake(&mut self, socket: i32) {
        let Some(waiting) = self.waiting.get(&socket) else {
            return;
        };
        for id in waiting.clone() {
            let ready = match &self.in_flight[&id].operation {
                Operation::Accept { .. } => self.network.has_backlog(socket),
                Operation::Poll { interest, .. } => self.network.is_ready(socket, *interest),
                _ => unreachable!("only accepts and polls wait"),
            };
            if ready {
                self.unwait(socket, id);
                let at_us = self.now_us + self.random.below(10);
                self.schedule(at_us, Due::Perform(id));
            }
        }
    }

    fn unwait(&mut self, socket: i32, id: u64) {
        if let Some(waiting) = self.waiting.get_mut(&socket) {
            waiting.retain(|other| *other != id);
            if waiting.is_empty() {
                self.waiting.remove(&socket);
            }
        }
    }
}

/// What a process leaves in flight.
enum Left<T: Task> {
    Operation(Operation<T>),
    Task(Running<T>),
}

/// What operations in flight must not share: the end of a file, or one direction of a socket, on a machine.
pub(super) type Claim = (usize, Direction, i32);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Direction {
    IntoFile,
    IntoSocket,
    OutOfSocket,
}

fn claim<T: Task>(machine: usize, operation: &Operation<T>) -> Option<Claim> {
    let (direction, number) = match operation {
        Operation::Append { file, .. } => (Direction::IntoFile, file.number()),
        Operation::Send { socket, .. }
        | Operation::SendFile { socket, .. }
        | Operation::Drain { socket, .. } => (Direction::IntoSocket, socket.number()),
        Operation::Receive { socket, .. } => (Direction::OutOfSocket, socket.number()),
        _ => return None,
    };
    Some((machine, direction, number))
}
