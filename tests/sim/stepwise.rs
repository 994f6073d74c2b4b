//! Nodes that take one event at a time and leave operations and single messages in an outbox: the tests' own, and
//! the broker as a caller of its released API drives it.

use crate::world::{Completions, Event, Node, SimHost};
use millstream::io::{Operation, Task, Token};
use millstream::server::Worker;
use millstream::types::{Now, ShardId};
use std::fmt::Debug;

/// See the module.
pub trait Stepwise: Sized {
    /// What it runs off the shard.
    type Task: Task;
    /// What it sends to other shards.
    type Mail: Debug;

    /// Called once.
    fn start(&mut self, now: Now, out: &mut Outbox<Self>);
    /// Something happened.
    fn handle(&mut self, now: Now, event: Event<Self>, out: &mut Outbox<Self>);
    /// When it wants a `Timeout`, on the monotonic clock.
    fn poll_timeout(&self) -> Option<u64>;
    /// Whether a `Stop` is done with.
    fn is_stopped(&self) -> bool;
    /// The broker's shard, unless this is a test's own.
    fn as_worker(&self) -> Option<&Worker> {
        None
    }
}

/// What a shard wants done.
pub struct Outbox<N: Stepwise> {
    /// Operations, in the order of submission.
    pub operations: Vec<(Token, Operation<N::Task>)>,
    /// Mail to other shards.
    pub mail: Vec<(ShardId, N::Mail)>,
}

impl<N: Stepwise> Default for Outbox<N> {
    fn default() -> Self {
        Outbox {
            operations: Vec::new(),
            mail: Vec::new(),
        }
    }
}

impl<N: Stepwise> Outbox<N> {
    fn hand_to(self, host: &mut SimHost<'_, N>) {
        for (token, operation) in self.operations {
            host.submit(token, operation);
        }
        for (to, mail) in self.mail {
            host.send(to, mail);
        }
    }
}

impl<N: Stepwise> Node for N {
    type Booted = N;
    type Task = N::Task;
    type Mail = N::Mail;

    fn start(mut node: N, host: &mut SimHost<'_, N>) -> N {
        let mut out = Outbox::default();
        Stepwise::start(&mut node, host.now(), &mut out);
        out.hand_to(host);
        node
    }

    fn run(&mut self, host: &mut SimHost<'_, N>, completions: &mut Completions<N>) {
        for completion in completions.drain(..) {
            step(self, Event::Completion(completion), host);
        }
        while let Some((from, mail)) = host.next_mail() {
            step(self, Event::Mail(from, mail), host);
        }
        if host.take_stop() {
            step(self, Event::Stop, host);
        }
        if Stepwise::poll_timeout(self).is_some_and(|due| due <= host.now().monotonic_us) {
            step(self, Event::Timeout, host);
        }
    }

    fn poll_timeout(&self) -> Option<u64> {
        Stepwise::poll_timeout(self)
    }

    fn is_stopped(&self) -> bool {
        Stepwise::is_stopped(self)
    }

    fn as_worker(&self) -> Option<&Worker> {
        Stepwise::as_worker(self)
    }
}

fn step<N: Stepwise>(node: &mut N, event: Event<N>, host: &mut SimHost<'_, N>) {
    let mut out = Outbox::default();
    node.handle(host.now(), event, &mut out);
    out.hand_to(host);
}
