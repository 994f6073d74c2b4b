//! The shards, asked from outside: how the console comes by their reports.

pub(crate) mod detached;
mod leaders;
mod rooms;

use super::worker::report_steps::ReportStep;
use super::worker::{Call, Event, Times, Worker};
use crate::config::{BrokerConfig, ListenerRole, ListenerSpec};
use crate::group::Bookmark;
use crate::mail::{Outbox, TimePart};
use crate::metadata::Image;
use crate::metrics::{FETCH_OF_FOLLOWER, ShardReport, TransactionReport};
use crate::monitoring::{AskReports, Node, Watched};
use crate::sorted::SortedSet;
use crate::sys::{Waker, clock, monotonic_us};
use crate::types::{Now, Offset, PartitionId, ShardId};
use crate::wire::{ApiKey, ErrorCode};
use crossbeam_channel::{Sender, bounded};
use leaders::Leaders;
use millstream_formats::internal::Waiting;
use rooms::Rooms;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// How long shards may take to answer, all together: less than a scraper waits.
const PATIENCE: Duration = Duration::from_secs(2);

/// The way from other threads to the shards.
#[derive(Clone)]
pub(super) struct Shards {
    senders: Vec<Sender<(ShardId, Event)>>,
    /// Empty if the shards never sleep.
    wakers: Arc<Vec<Waker>>,
    has_started: Arc<AtomicBool>,
    patience: Duration,
}

impl Shards {
    pub(super) fn new(
        senders: Vec<Sender<(ShardId, Event)>>,
        wakers: Arc<Vec<Waker>>,
        has_started: Arc<AtomicBool>,
    ) -> Shards {
        Shards {
            senders,
            wakers,
            has_started,
            patience: PATIENCE,
        }
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = ShardId> + use<> {
        (0..self.senders.len() as u16).map(ShardId)
    }

    /// Whether the node has begun to accept connections.
    pub(super) fn has_started(&self) -> bool {
        self.has_started.load(Ordering::Relaxed)
    }

    /// Has a shard run `call`, unless it has ended.
    pub(super) fn run(
        &self,
        shard: ShardId,
        call: impl FnOnce(&mut Worker, Now, &mut Outbox) + Send + 'static,
    ) {
        let index = usize::from(shard.0);
        if let Some(sender) = self.senders.get(index) {
            let _ = sender.send((ShardId(0), Event::Call(Call(Box::new(call)))));
        }
        if let Some(waker) = self.wakers.get(index) {
            waker.wake();
        }
    }

    /// Has a shard run `read`. Nothing if it has ended, or says nothing in time.
    pub(super) fn query<T: Send + 'static>(
        &self,
        shard: ShardId,
        read: impl FnOnce(&mut Worker, Now) -> T + Send + 'static,
    ) -> Option<T> {
        let (answer, answers) = bounded(1);
        self.run(shard, move |worker, now, _| {
            _ = answer.send(read(worker, now))
        });
        answers.recv_timeout(self.patience).ok()
    }

    /// The current metadata.
    pub(super) fn image(&self) -> Option<Arc<Image>> {
        self.query(ShardId(0), |worker, _| worker.engine().image().clone())
    }

    /// The transactions of all shards, a page at a time.
    fn transactions(&self) -> Option<TransactionReport> {
        let mut report = TransactionReport::default();
        for shard in self.ids() {
            let mut from = None;
            loop {
                let (page, next) = self.query(shard, |worker, now| {
                    worker.engine().transaction_page(now, from)
                })?;
                report.merge(page);
                from = next;
                if from.is_none() {
                    break;
                }
            }
        }
        // A partition that has moved meanwhile is in the reports of two shards.
        let mut seen = SortedSet::new();
        (report.partitions).retain(|it| seen.insert((it.topic.clone(), it.partition)));
        Some(report)
    }
}

/// The node for the HTTP listener.
pub(super) fn node(
    config: &BrokerConfig,
    cluster_id: Arc<str>,
    shards: Shards,
    listeners: Vec<SocketAddr>,
) -> Node {
    let inter_broker = config.listener_with_role(ListenerRole::InterBroker);
    node_with(config, cluster_id, shards, listeners, inter_broker.cloned())
}

/// The same, which queries other leaders only if it has the `inter_broker` listener.
fn node_with(
    config: &BrokerConfig,
    cluster_id: Arc<str>,
    shards: Shards,
    listeners: Vec<SocketAddr>,
    inter_broker: Option<Arc<ListenerSpec>>,
) -> Node {
    let reports: Arc<AskReports> = {
        let shards = shards.clone();
        Arc::new(move || ask(&shards))
    };
    let watched = watched(config, cluster_id, reports.clone(), &shards);
    let has_started = shards.has_started.clone();
    let leaders = Leaders {
        listener: inter_broker,
        shards,
    };
    Node::new(watched).serving(config, Box::new(leaders), reports, listeners, has_started)
}

/// What the console has to know of this broker.
fn watched(
    config: &BrokerConfig,
    cluster_id: Arc<str>,
    reports: Arc<AskReports>,
    shards: &Shards,
) -> Watched {
    let (standings, times) = (shards.clone(), shards.clone());
    let rooms = Rooms::new(&config.log_dirs);
    Watched {
        node: config.node_id.0,
        cluster_id,
        listeners: config.listeners.iter().map(|it| it.name.clone()).collect(),
        clock: monotonic_us,
        wall: || clock().wall,
        log_dirs: Arc::new(move || rooms.measure()),
        api_name: |key| match key {
            FETCH_OF_FOLLOWER => "FetchFollower",
            key => ApiKey(key).name(),
        },
        error_name: |code| ErrorCode(code).name(),
        ask: Arc::new(move || {
            reports()
                .into_iter()
                .map(|report| Some(report?.core))
                .collect()
        }),
        standings: Arc::new(move |shard, from: Option<Bookmark>| {
            standings.query(shard, |worker, now| {
                worker.engine().group_standings(now, from)
            })
        }),
        times: Arc::new(move |shard, places: &[(PartitionId, Offset)]| {
            let parts = parts(places);
            let (answer, answers) = bounded(1);
            times.run(shard, |worker, _, out| worker.ask_times(parts, answer, out));
            let told = answers.recv_timeout(times.patience).ok()?;
            Some(in_order(places.len(), &told))
        }),
    }
}

/// Asks all shards. They respond at different moments, so it asks again if a moving partition is in two reports or in none.
fn ask(shards: &Shards) -> Vec<Option<ShardReport>> {
    const REPEATS_MAX: usize = 10;
    let is_torn = |reports: &[Option<ShardReport>]| {
        let moves = || reports.iter().flatten().map(|report| report.shard_moves);
        let arrived: u64 = moves().map(|it| it.arrived).sum();
        reports.iter().all(Option::is_some) && arrived != moves().map(|it| it.departed).sum::<u64>()
    };
    let mut reports = ask_once(shards);
    for _ in 0..REPEATS_MAX {
        if !is_torn(&reports) {
            break;
        }
        reports = ask_once(shards);
    }
    reports
}

fn ask_once(shards: &Shards) -> Vec<Option<ShardReport>> {
    let (answer, answers) = bounded(shards.senders.len());
    let ask_step = |shard, answer: ToAsker, partial| {
        let asked_us = monotonic_us();
        // A shard that has ended takes nothing and says nothing.
        shards.run(shard, move |worker, now, _| {
            let step = worker.report_step(now, partial, asked_us);
            let _ = answer.0.clone().send((step, answer));
        });
    };
    (shards.ids()).for_each(|shard| ask_step(shard, ToAsker(answer.clone()), None));
    drop(answer);
    let mut reports = vec![None; shards.senders.len()];
    let until = crossbeam_channel::after(shards.patience);
    loop {
        crossbeam_channel::select! {
            recv(answers) -> step => match step {
                Ok((ReportStep::Partial(shard, partial), answer)) => {
                    ask_step(shard, answer, Some(partial));
                }
                Ok((ReportStep::Last(mut report, remainder), _)) => {
                    remainder.add_to(&mut report);
                    let shard = usize::from(report.core.shard.0);
                    reports[shard] = Some(*report);
                }
                // Nobody is left who could answer.
                Err(_) => return reports,
            },
            recv(until) -> _ => return reports,
        }
    }
}

/// Travels with each step of a shard's report, so that the channel closes after the last step of the last shard.
struct ToAsker(Sender<(ReportStep, ToAsker)>);

fn parts(places: &[(PartitionId, Offset)]) -> Vec<TimePart> {
    let numbered = places.iter().zip(0..);
    let parts = numbered.map(|((partition, offset), index)| TimePart {
        index,
        partition: *partition,
        offset: *offset,
    });
    parts.collect()
}

/// The answers in the order of `count` questions.
fn in_order(count: usize, told: &Times) -> Vec<Option<Waiting>> {
    let mut times = vec![None; count];
    for (index, time) in told {
        if let Some(place) = times.get_mut(*index as usize) {
            *place = *time;
        }
    }
    times
}

#[cfg(test)]
mod tests {
    use super::*;
    use crossbeam_channel::unbounded;

    #[test]
    fn shards_that_have_ended_are_not_waited_for() {
        let (senders, inboxes): (Vec<_>, Vec<_>) = (0..3).map(|_| unbounded()).unzip();
        drop(inboxes);
        let reports = ask(&Shards::new(senders, Arc::default(), Arc::default()));
        assert_eq!(reports.len(), 3);
        assert!(reports.iter().all(Option::is_none));
    }
}
