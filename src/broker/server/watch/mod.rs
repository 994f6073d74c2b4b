//! The shards, asked from outside: how the console comes by their reports.

mod leaders;
mod rooms;

use super::worker::report_steps::ReportStep;
use super::worker::{Call, Event, Times, Worker};
use crate::config::{BrokerConfig, ListenerRole};
use crate::group::Bookmark;
use crate::mail::{Outbox, TimePart};
use crate::metrics::{FETCH_OF_FOLLOWER, ShardReport, TransactionReport};
use crate::monitoring::{AskReports, Node, Watched};
use crate::sorted::SortedSet;
use crate::sys::{Waker, clock, monotonic_us};
use crate::types::{Now, Offset, PartitionId, ShardId, Timestamp};
use crate::wire::{ApiKey, ErrorCode};
use crossbeam_channel::{Sender, bounded};
use leaders::Leaders;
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
    wakers: Arc<Vec<Waker>>,
    has_started: Arc<AtomicBool>,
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
        let _ = self.senders[index].send((ShardId(0), Event::Call(Call(Box::new(call)))));
        self.wakers[index].wake();
    }

    /// See [`ask_one`].
    pub(super) fn query<T: Send + 'static>(
        &self,
        shard: ShardId,
        read: impl FnOnce(&mut Worker, Now) -> T + Send + 'static,
    ) -> Option<T> {
        ask_one(&self.senders, &self.wakers, shard, |to| {
            Event::query(to, read)
        })
    }
}

/// The node for the HTTP listener.
pub(super) fn node(
    config: &BrokerConfig,
    cluster_id: Arc<str>,
    senders: Vec<Sender<(ShardId, Event)>>,
    wakers: Arc<Vec<Waker>>,
    listeners: Vec<SocketAddr>,
    has_started: Arc<AtomicBool>,
) -> Node {
    let reports: Arc<AskReports> = {
        let (senders, wakers) = (senders.clone(), wakers.clone());
        Arc::new(move || ask(&senders, |shard| wakers[shard].wake()))
    };
    let watched = watched(
        config,
        cluster_id,
        reports.clone(),
        senders.clone(),
        wakers.clone(),
    );
    let leaders = Leaders {
        listener: config
            .listener_with_role(ListenerRole::InterBroker)
            .cloned(),
        transactions: {
            let (senders, wakers, shards) = (senders.clone(), wakers.clone(), config.shards);
            Box::new(move || {
                let mut report = TransactionReport::default();
                for shard in (0..shards).map(ShardId) {
                    report.merge(ask_one(&senders, &wakers, shard, |to| {
                        Event::query(to, |worker, now| worker.engine().transaction_report(now))
                    })?);
                }
                // A partition that has moved meanwhile is in the reports of two shards.
                let mut seen = SortedSet::new();
                report
                    .partitions
                    .retain(|it| seen.insert((it.topic.clone(), it.partition)));
                Some(report)
            })
        },
        shards: Shards::new(senders.clone(), wakers.clone(), has_started.clone()),
        image: Box::new(move || ask_one(&senders, &wakers, ShardId(0), Event::image)),
    };
    Node::new(watched).serving(config, Box::new(leaders), reports, listeners, has_started)
}

/// What the console has to know of this broker.
fn watched(
    config: &BrokerConfig,
    cluster_id: Arc<str>,
    reports: Arc<AskReports>,
    senders: Vec<Sender<(ShardId, Event)>>,
    wakers: Arc<Vec<Waker>>,
) -> Watched {
    let senders = Arc::new(senders);
    let (standings, times) = (senders.clone(), senders);
    let rooms = Rooms::new(&config.log_dirs);
    let (standings_wakers, times_wakers) = (wakers.clone(), wakers);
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
            let event =
                |to| Event::query(to, |worker, now| worker.engine().group_standings(now, from));
            ask_one(&standings, &standings_wakers, shard, event)
        }),
        times: Arc::new(move |shard, places: &[(PartitionId, Offset)]| {
            let parts = parts(places);
            let event = |to| {
                Event::Call(Call(Box::new(|worker, _, out| {
                    worker.ask_times(parts, to, out)
                })))
            };
            let told = ask_one(&times, &times_wakers, shard, event)?;
            Some(in_order(places.len(), &told))
        }),
    }
}

/// Asks all shards. They respond at different moments, so it asks again if a moving partition is in two reports or in none.
fn ask(senders: &[Sender<(ShardId, Event)>], wake: impl Fn(usize)) -> Vec<Option<ShardReport>> {
    const REPEATS_MAX: usize = 10;
    let is_torn = |reports: &[Option<ShardReport>]| {
        let moves = || reports.iter().flatten().map(|report| report.shard_moves);
        let arrived: u64 = moves().map(|it| it.arrived).sum();
        reports.iter().all(Option::is_some) && arrived != moves().map(|it| it.departed).sum::<u64>()
    };
    let mut reports = ask_once(senders, &wake);
    for _ in 0..REPEATS_MAX {
        if !is_torn(&reports) {
            break;
        }
        reports = ask_once(senders, &wake);
    }
    reports
}

fn ask_once(
    senders: &[Sender<(ShardId, Event)>],
    wake: impl Fn(usize),
) -> Vec<Option<ShardReport>> {
    let (answer, answers) = bounded(senders.len());
    let began_us = monotonic_us();
    let ask_step = |shard: usize, answer: ToAsker, partial| {
        // A shard whose rounds are long must not look silent because it needs many of them.
        let is_late = monotonic_us() - began_us > PATIENCE.as_micros() as u64 / 4;
        let step = move |worker: &mut Worker, now, _: &mut Outbox| {
            let step = worker.report_step(now, partial, is_late);
            let _ = answer.0.clone().send((step, answer));
        };
        // A shard that has ended takes nothing and says nothing.
        let _ = senders[shard].send((ShardId(0), Event::Call(Call(Box::new(step)))));
        wake(shard);
    };
    (0..senders.len()).for_each(|shard| ask_step(shard, ToAsker(answer.clone()), None));
    drop(answer);
    let mut reports = vec![None; senders.len()];
    let until = crossbeam_channel::after(PATIENCE);
    loop {
        crossbeam_channel::select! {
            recv(answers) -> step => match step {
                Ok((ReportStep::Partial(shard, partial), answer)) => {
                    ask_step(usize::from(shard.0), answer, Some(partial));
                }
                Ok((ReportStep::Last(mut report, remainder), _)) => {
                    remainder.add_to(&mut report.core);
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

/// Asks one shard. Nothing if it has ended, or says nothing in time.
pub(super) fn ask_one<T>(
    senders: &[Sender<(ShardId, Event)>],
    wakers: &[Waker],
    shard: ShardId,
    event: impl FnOnce(Sender<T>) -> Event,
) -> Option<T> {
    let (answer, answers) = bounded(1);
    let shard = usize::from(shard.0);
    senders.get(shard)?.send((ShardId(0), event(answer))).ok()?;
    wakers.get(shard)?.wake();
    answers.recv_timeout(PATIENCE).ok()
}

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
fn in_order(count: usize, told: &Times) -> Vec<Option<Timestamp>> {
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
        let reports = ask(&senders, |_| {});
        assert_eq!(reports.len(), 3);
        assert!(reports.iter().all(Option::is_none));
    }
}
