//! The mirrored partitions that one shard leads. It fetches them from their sources as a consumer does, and appends the
//! batches unchanged. [`crate::mirror`] decides.
//!
//! ```text
//! source        one mirror: its partitions, its security and the source's metadata
//! lane          one connection to one of the source's brokers, with one fetch session
//! last_record   the comparison with a source that lacks topic ids or leader epochs
//! records       the responses to fetches
//! gaps          offsets for which the source has no records
//! ```
//!
//! The shard does not report appends here. A copier notes where a log should end, and looks whether it does before it
//! appends again.

mod gaps;
mod lane;
mod last_record;
mod records;
mod source;

use super::Question;
use super::peers::{News, PeerContext, Peers};
use crate::config::BrokerConfig;
use crate::io::Outcome;
use crate::job::{Job, JobOutput};
use crate::shard::Shard;
use crate::sorted::SortedMap;
use crate::types::{LeaderEpoch, Now, PartitionId};
use millstream_auth::internal::lock;
use millstream_client::internal::MirroredPartition;
use source::{LoadSecurity, Source};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};

/// The shortest and the longest time between two checks of the sources, in microseconds.
const CHECK_US: (u64, u64) = (20_000, 1_000_000);
/// Without a change, a check reviews all partitions only once so much time has passed for each.
const REVIEW_US_PER_PARTITION: u64 = 1_000;

/// What a source was asked, and in which version. Each partition comes with the number of its comparison.
#[derive(Debug)]
pub(super) enum Query {
    Metadata(i16),
    LogStarts(i16, Vec<(PartitionId, u64)>),
    EpochEnds(i16, Vec<(PartitionId, u64, LeaderEpoch)>),
    Records(i16),
}

/// For each throttled mirror, the time at which the broker may fetch for it again, in microseconds. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Throttles(Arc<Mutex<SortedMap<Arc<str>, Arc<AtomicU64>>>>);

impl Throttles {
    fn of(&self, mirror: &Arc<str>) -> Arc<AtomicU64> {
        let mut all = lock(&self.0);
        all.retain(|_, throttle| Arc::strong_count(throttle) > 1);
        all.entry(mirror.clone()).or_default().clone()
    }
}

/// What a copier works with during one call.
struct Context<'a, 'b> {
    now: Now,
    shard: &'a mut Shard,
    peers: &'a mut Peers,
    io: &'a mut PeerContext<'b>,
}

pub(super) struct Mirrors {
    peers: Peers,
    sources: SortedMap<Arc<str>, Source>,
    throttles: Throttles,
    checked_us: u64,
    check_us: Option<u64>,
    /// From then on, a check includes a review.
    review_us: u64,
    /// The earliest deadline, cached because it is read before every poll.
    due_us: Option<u64>,
}

impl Mirrors {
    pub(super) fn new(config: &BrokerConfig, throttles: Throttles) -> Mirrors {
        Mirrors {
            peers: Peers::foreign(config),
            sources: SortedMap::new(),
            throttles,
            checked_us: 0,
            check_us: None,
            review_us: 0,
            due_us: None,
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<u64> {
        self.due_us
    }

    /// A mirror or the role of a partition has changed. Thousands of such changes share one review.
    pub(super) fn review_soon(&mut self, now: Now) {
        let at_us = now.monotonic_us.max(self.checked_us + CHECK_US.0);
        (self.check_us, self.review_us) = (Some(at_us), 0);
        self.due_us = Some(at_us.min(self.due_us.unwrap_or(u64::MAX)));
    }

    pub(super) fn on_timeout(&mut self, shard: &mut Shard, io: &mut PeerContext<'_>) {
        if self
            .due_us
            .is_some_and(|due_us| due_us <= io.now.monotonic_us)
        {
            self.peers.handle_timeout(io);
            self.drive(true, shard, io);
        }
    }

    pub(super) fn on_completion(
        &mut self,
        token: u64,
        outcome: Outcome<JobOutput>,
        shard: &mut Shard,
        io: &mut PeerContext<'_>,
    ) {
        match outcome {
            Outcome::Done(output)
                if output
                    .downcast_ref::<<LoadSecurity as Job>::Output>()
                    .is_some() =>
            {
                if let Some(source) = self
                    .sources
                    .values_mut()
                    .find(|it| it.loads_security(token))
                {
                    source.on_security(io.now, output.of::<LoadSecurity>());
                }
                self.drive(true, shard, io);
            }
            outcome => {
                self.peers.handle(token, outcome, io);
                self.drive(false, shard, io);
            }
        }
    }

    /// Takes the peers' news. Most completions only move bytes, and need nothing else unless `is_due`.
    fn drive(&mut self, mut is_due: bool, shard: &mut Shard, io: &mut PeerContext<'_>) {
        let now = io.now;
        let context = &mut Context {
            now,
            shard,
            peers: &mut self.peers,
            io,
        };
        if self.check_us.is_some_and(|at_us| at_us <= now.monotonic_us) {
            if self.review_us <= now.monotonic_us {
                review(&mut self.sources, &self.throttles, context);
                let partitions = self.sources.values().map(|it| it.entries.len() as u64);
                self.review_us =
                    now.monotonic_us + partitions.sum::<u64>() * REVIEW_US_PER_PARTITION;
            }
            for (read, result) in context.shard.replicator().take_mirror_records() {
                let mut sources = self.sources.values_mut();
                if let Some(source) = sources.find(|it| it.entries.contains_key(&read.partition)) {
                    source.on_record_read(now, read, result);
                }
            }
            (self.sources.values_mut()).for_each(|source| source.watch_lanes(now));
            self.checked_us = now.monotonic_us;
            self.check_us = (!self.sources.is_empty()).then_some(now.monotonic_us + CHECK_US.1);
            is_due = true;
        }
        loop {
            while let Some(news) = context.peers.next_news(context.io) {
                is_due = true;
                take_news(&mut self.sources, news, context);
            }
            if !std::mem::take(&mut is_due) {
                break;
            }
            // A connection that cannot be begun is news at once.
            self.sources
                .values_mut()
                .for_each(|source| source.drive(context));
        }
        let sources = self.sources.values().filter_map(Source::poll_timeout);
        self.due_us = sources
            .chain(self.check_us)
            .chain(self.peers.poll_timeout())
            .min();
    }

    pub(super) fn report(&self, now: Now, shard: &Shard) -> Vec<MirroredPartition> {
        let sources = self.sources.values();
        sources
            .flat_map(|source| {
                source
                    .entries
                    .keys()
                    .filter_map(|id| source.report(now, *id, shard))
            })
            .collect()
    }

    pub(super) fn report_one(
        &self,
        now: Now,
        id: PartitionId,
        shard: &Shard,
    ) -> Option<MirroredPartition> {
        (self.sources.values()).find_map(|source| source.report(now, id, shard))
    }
}

fn take_news(sources: &mut SortedMap<Arc<str>, Source>, news: News, context: &mut Context<'_, '_>) {
    match news {
        News::Connected(_) => {}
        News::Answer {
            peer,
            question,
            mut frame,
            reservation,
        } => {
            let source = sources.values_mut().find(|it| it.has_peer(peer));
            if let (Some(source), Question::Mirror(query)) = (source, question)
                && let Err(error) = source.on_response(peer, query, &mut frame, context)
            {
                source.disconnect(
                    peer,
                    &format!("its response is malformed: {error}"),
                    context,
                );
            }
            context.peers.release(reservation);
        }
        News::Receiving(_) => {}
        News::Lost(peer, _) => {
            if let Some(source) = sources.values_mut().find(|it| it.has_peer(peer)) {
                let why = context.peers.failure(peer).unwrap_or_default().to_owned();
                source.disconnect(peer, &why, context);
            }
        }
    }
}

/// Brings the sources in line with the mirrors and with the partitions that the shard leads.
fn review(
    sources: &mut SortedMap<Arc<str>, Source>,
    throttles: &Throttles,
    context: &mut Context<'_, '_>,
) {
    let image = context.shard.newest_image().clone();
    sources.values_mut().for_each(Source::begin_review);
    for (id, topic, epoch, role) in context.shard.replicas().led_mirrors() {
        if !sources.contains_key(&role.mirror) {
            let name = &role.mirror;
            sources.insert(name.clone(), Source::new(name.clone(), throttles.of(name)));
        }
        let source = sources.get_mut(&role.mirror).expect("just inserted");
        source.note_led(id, topic, epoch, role);
    }
    sources.retain(|name, source| source.end_review(image.mirror(name), context));
}
