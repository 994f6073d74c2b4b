//! Runs a machine round by round, with its timers, for a test that looks at each round.

#![allow(dead_code)] // only the tests of growth do

use super::{Machine, PORT, ROUND_US, at};
use millstream::console::Node;
use millstream::internal::{Command, Commands, detached_node};
use millstream::io::Operation;
use millstream::types::ShardId;
use std::path::Path;

const CONTROLLER_PORT: u16 = PORT - 1;
/// Timers that are due this soon continue the work before them.
const PAUSE_US: u64 = 2_000;

impl Machine {
    /// Starts a broker that is its own controller, and has a listener for that.
    pub fn start_combined(parent: &Path, shards: u16, settings: &[(&str, &str)]) -> Machine {
        let listeners =
            format!("PLAINTEXT://127.0.0.1:{PORT},CONTROLLER://127.0.0.1:{CONTROLLER_PORT}");
        let combined = [
            ("process.roles", "broker,controller"),
            ("listeners", &*listeners),
            ("controller.listener.names", "CONTROLLER"),
        ];
        let settings = [&combined, settings].concat();
        Machine::start_node(parent, shards, &settings, &[PORT, CONTROLLER_PORT], None)
    }

    /// A client connects to either listener. Its responses are kept for [`Machine::take_response`].
    pub fn connect_keeping(&mut self, to_controller: bool) -> i32 {
        let port = if to_controller { CONTROLLER_PORT } else { PORT };
        let socket = self.connect_to(port).expect("it listens");
        let wire = self.kernel.sockets.get_mut(&socket);
        wire.expect("it is connected").keeps_output = true;
        socket
    }

    /// Runs until the client has a whole response or that much time has passed. `after` is called after every round.
    pub fn take_response(
        &mut self,
        socket: i32,
        timeout_us: u64,
        after: &mut dyn FnMut(),
    ) -> Option<Vec<u8>> {
        let has_response = |machine: &Machine| {
            let output = &machine.kernel.sockets[&socket].output;
            let frame = output.split_first_chunk();
            frame.is_some_and(|(size, rest)| u32::from_be_bytes(*size) as usize == rest.len())
        };
        self.step_until(timeout_us, has_response, after);
        has_response(self).then(|| {
            let wire = self.kernel.sockets.get_mut(&socket);
            std::mem::take(&mut wire.expect("it is connected").output)
        })
    }

    /// Serves the pages of metrics on any thread, while its commands are given to [`Machine::run_command`].
    pub fn node(&self) -> (Node, Commands) {
        detached_node(self.rounds[0].worker())
    }

    /// Runs one round of that shard.
    pub fn run_command(&mut self, shard: ShardId, command: Command) {
        self.kernel.command = Some(command);
        self.round(usize::from(shard.0), None);
    }

    /// Lets no job of that name run until [`Machine::release_jobs`].
    pub fn withhold_jobs(&mut self, name: &'static str) {
        self.kernel.withheld = Some((name, Vec::new()));
    }

    /// Runs the withheld jobs, and returns their number.
    pub fn release_jobs(&mut self) -> usize {
        let (_, jobs) = self.kernel.withheld.take().expect("jobs are withheld");
        let count = jobs.len();
        for (shard, token, task) in jobs {
            self.kernel.shard = shard;
            self.kernel.perform(token, Operation::Task(task));
        }
        count
    }

    /// Lets that much time pass, and further until the broker pauses.
    pub fn step_for(&mut self, us: u64, after: &mut dyn FnMut()) {
        let end_us = self.kernel.now.monotonic_us + us;
        self.step_until(us, |_| false, after);
        self.kernel.now = at(self.kernel.now.monotonic_us.max(end_us));
        while self.step(self.kernel.now.monotonic_us + PAUSE_US, after) {}
    }

    fn step_until(&mut self, us: u64, is_done: impl Fn(&Machine) -> bool, after: &mut dyn FnMut()) {
        let end_us = self.kernel.now.monotonic_us + us;
        while !is_done(self) && self.step(end_us, after) {}
    }

    /// Gives each shard that has work a round. If none has, skips to the next timer up to `end_us`.
    fn step(&mut self, end_us: u64, after: &mut dyn FnMut()) -> bool {
        let deadlines = self.rounds.iter().map(|it| it.worker().poll_timeout());
        let deadlines: Vec<_> = deadlines.map(|it| it.unwrap_or(u64::MAX)).collect();
        if self.kernel.awake == 0 {
            let next_us = deadlines.iter().copied().fold(u64::MAX, u64::min);
            let next_us = next_us.max(self.kernel.now.monotonic_us);
            if next_us > end_us {
                return false;
            }
            self.kernel.now = at(next_us);
        }
        self.kernel.pass(ROUND_US);
        for (shard, due_us) in deadlines.into_iter().enumerate() {
            if self.kernel.awake & (1 << shard) != 0 || due_us <= self.kernel.now.monotonic_us {
                self.round(shard, Some(due_us));
                after();
            }
        }
        true
    }
}
