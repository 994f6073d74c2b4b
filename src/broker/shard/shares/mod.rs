//! The share partitions of the partitions that this shard leads.
//!
//! One is loaded by the first fetch for it, and unloaded when no session has it and nothing in it is pending, or when this
//! broker stops leading. Every event ends in [`Shares::advance`], which does what the new state allows.
//!
//! | File | Holds |
//! |---|---|
//! | `delivery` | Waiting fetches, reads of the log, acquisition |
//! | `collection` | Adding the records of a fetch's other partitions to the first ones |
//! | `batches` | The index from offsets to verified file ranges |
//! | `state` | Loading and storing with the share coordinator, acknowledgements |
//! | `verification` | Verifying a delivery again before its records are given up |
//! | `dead_letters` | Writing dead letters |
//! | `moves` | Following the partition to another shard |

mod batches;
mod collection;
mod dead_letters;
mod delivery;
mod moves;
mod state;
mod verification;

pub(crate) use moves::DetachedShares;

use crate::config::ShareDelivery;
use crate::log::{Flaw, Isolation};
use crate::mail::{
    Answer, Ask, LeaderCall, LeaderResult, Mail, Outbox, ShareAnswer, ShareAsk, ShareFetch,
    ShareOutcome, data_shards,
};
use crate::metadata::Refusal;
use crate::metrics::ShareCounters;
use crate::shard::data::{Partition, Partitions, Readers};
use crate::shard_env::ShardEnv;
use crate::share::{Acknowledgement, Member, SharePartition};
use crate::share_state::ShareKey;
use crate::sorted::{SortedMap, SortedSet};
use crate::types::{Few, LeaderEpoch, Now, Offset, PartitionId, Places, ReturnTo};
use crate::wire::ErrorCode;
use millstream_client::internal::SharePartitionWindow;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The share partitions that a broker holds at most for each of its shards. The active ones divide them.
const SHARE_PARTITIONS_MAX: usize = 100_000;
/// How often all are checked for lost leadership, new settings, and files and fetches that they need not keep.
const SWEEP_US: u64 = 5_000_000;
/// The pause after a failed load, read or write.
const RETRY_US: u64 = 250_000;
/// How long a request to another leader is retried. It is well below the request timeout of clients.
const CALL_TIMEOUT_MS: u64 = 10_000;

#[derive(Default)]
pub(crate) struct Shares {
    /// A continuation names its entry by number, and finds none if that was unloaded or restarted.
    entries: Places<Box<Entry>>,
    numbers: SortedMap<PartitionId, SortedMap<Arc<str>, u64>>,
    /// Entries whose load was refused, as that of a group that does not exist is. They give way to others.
    refused: SortedSet<u64>,
    /// Partitions that have left for another shard, until the table of owners says so.
    departed: SortedSet<PartitionId>,
    /// By deadline. An entry's timer may be early, but never late.
    timers: SortedSet<(u64, u64)>,
    /// Entries to write after the events at hand, so that their acknowledgements share one write.
    to_write: Vec<u64>,
    /// Entries that a continuation has changed.
    resumed: Vec<u64>,
    sweep_us: Option<u64>,
    /// The earliest of all that, cached because it is read before every poll.
    due_us: Option<u64>,
    /// Of the entries that are gone.
    counters: ShareCounters,
}

/// One group's share of one partition.
struct Entry {
    number: u64,
    key: ShareKey,
    leader_epoch: LeaderEpoch,
    settings: ShareDelivery,
    /// The image that `settings` are from.
    image_offset: Offset,
    /// `None` until it is loaded.
    window: Option<SharePartition>,
    sessions: SortedSet<u64>,
    /// When a member last fetched or acknowledged.
    used_us: u64,
    state: state::StateLink,
    delivery: delivery::Deliveries,
    verifications: verification::Verifications,
    dead_letters: dead_letters::Sender,
    counters: ShareCounters,
    timer_us: Option<u64>,
}

/// What the shard lends for one event.
pub(crate) struct ShareContext<'a> {
    pub(crate) now: Now,
    pub(crate) partitions: &'a mut Partitions,
    pub(crate) readers: &'a mut Readers,
    pub(crate) out: &'a mut Outbox,
}

impl Shares {
    #[inline]
    pub(crate) fn poll_timeout(&self, readers: &Readers) -> Option<u64> {
        if readers.has_share_reads() {
            Some(0)
        } else {
            self.due_us
        }
    }

    #[inline(never)]
    pub(crate) fn handle_ask(
        &mut self,
        context: &mut ShareContext<'_>,
        from: ReturnTo,
        ask: ShareAsk,
    ) {
        match ask {
            ShareAsk::Fetch { fetch, hop } => self.fetch(context, from, fetch, hop),
            ShareAsk::Collect(collection) => self.collect(context, from, collection),
            ShareAsk::Acknowledge {
                member,
                partition,
                acknowledgements,
            } => {
                self.acknowledge(context, from, &member, partition, &acknowledgements);
            }
            ShareAsk::Leave {
                member,
                partitions,
                releases,
            } => {
                for id in partitions {
                    self.leave(context, &member, id, releases);
                }
            }
            ShareAsk::Wake => {
                if let Some(entry) = self.entries.get_mut(from.ticket) {
                    entry.delivery.is_watching = false;
                }
                self.advance(context, from.ticket);
            }
        }
        self.update_deadline();
    }

    #[inline(never)]
    pub(crate) fn handle_timeout(&mut self, context: &mut ShareContext<'_>) {
        let now_us = context.now.monotonic_us;
        while let Some(((number, read), result)) = context.readers.pop_share_read() {
            if let Some(entry) = self.entries.get_mut(number) {
                entry.on_read(context, read, result, false);
            }
            self.advance(context, number);
        }
        while let Some(&(due_us, number)) = self.timers.first()
            && due_us <= now_us
        {
            self.timers.pop_first();
            if let Some(entry) = self.entries.get_mut(number) {
                entry.timer_us = None;
            }
            self.advance(context, number);
        }
        if self.sweep_us.is_some_and(|due_us| due_us <= now_us) {
            self.sweep(context);
        }
        for number in self.to_write.drain(..) {
            if let Some(entry) = self.entries.get_mut(number) {
                entry.write_state(context);
            }
        }
        self.update_deadline();
    }

    /// Follows every continuation.
    pub(crate) fn advance_resumed(&mut self, context: &mut ShareContext<'_>) {
        while let Some(number) = self.resumed.pop() {
            self.advance(context, number);
        }
        self.update_deadline();
    }

    /// Has the next timeout unload all entries, and send their members elsewhere.
    pub(crate) fn begin_shutdown(&mut self) {
        self.sweep_us = self.sweep_us.map(|_| 0);
        self.update_deadline();
    }

    fn sweep(&mut self, context: &mut ShareContext<'_>) {
        let numbers: Vec<u64> = self.entries.iter().map(|(number, _)| number).collect();
        for number in numbers {
            if let Some(entry) = self.entries.get_mut(number) {
                entry.delivery.sweep(context.now);
                if let Some(window) = &entry.window {
                    entry.verifications.prune(window);
                }
                if entry.sessions.is_empty() {
                    entry.state.revalidate_if_old(context.now);
                }
            }
            self.advance(context, number);
        }
        self.sweep_us = (!self.entries.is_empty()).then_some(context.now.monotonic_us + SWEEP_US);
    }

    pub(crate) fn counters(&self) -> ShareCounters {
        let mut counters = self.counters;
        for (_, entry) in self.entries.iter() {
            counters += entry.all_counters();
        }
        counters
    }

    pub(crate) fn all_windows(
        &self,
        partitions: &Partitions,
        now: Now,
    ) -> Vec<SharePartitionWindow> {
        let shared = self.numbers.keys().filter_map(|id| partitions.by_id(*id));
        shared.flat_map(|it| self.windows(it, now)).collect()
    }

    /// The loaded share partitions of a partition, if the shard leads it.
    pub(crate) fn windows(
        &self,
        partition: &Partition,
        now: Now,
    ) -> impl Iterator<Item = SharePartitionWindow> {
        let groups = self.numbers.get(&partition.id);
        let groups = groups.filter(|_| partition.leadership.leads());
        groups.into_iter().flatten().filter_map(move |(_, number)| {
            let entry = self.entries.get(*number)?;
            let window = entry.window.as_ref()?;
            let readable_to = partition.store.log().bound(entry.isolation());
            Some(SharePartitionWindow {
                group: entry.key.group.to_string(),
                topic: partition.topic.to_string(),
                partition: partition.id.index.0,
                idle_ms: match entry.delivery.has_waiters() {
                    true => 0,
                    false => now.monotonic_us.saturating_sub(entry.used_us) / 1000,
                },
                dead_letter_error: entry.dead_letters.error.clone(),
                ..window.describe(readable_to, now.monotonic_us)
            })
        })
    }

    fn fetch(
        &mut self,
        context: &mut ShareContext<'_>,
        from: ReturnTo,
        fetch: Arc<ShareFetch>,
        hop: usize,
    ) {
        // Its session may have left already.
        if fetch.is_cancelled() && fetch.claim() {
            return answer(context.out, from, None, ShareOutcome::Fetched(Vec::new()));
        }
        if fetch.is_claimed() {
            return;
        }
        self.make_room(context, fetch.owners[hop].1.len());
        let (mut numbers, mut parts) = (Few::new(), Vec::new());
        let mut has_missed = false;
        for &id in &fetch.owners[hop].1 {
            if self.has_moved(context.partitions, id) {
                has_missed = true;
                continue;
            }
            match self.enter(context, &fetch.member, id) {
                Ok(number) => numbers.push(number),
                Err(refusal) => parts.push((id, Err(refusal))),
            }
        }
        let next_owner = fetch.owners.get(hop + 1).map(|(shard, _)| *shard);
        let is_due = has_missed || !parts.is_empty() || !fetch.waits && next_owner.is_none();
        let mut is_ours = is_due && fetch.claim();
        let (mut budget, mut lock_duration_ms) = (fetch.budget, None);
        for &number in &numbers {
            let entry = self.entries.get_mut(number).expect("it was just entered");
            lock_duration_ms = Some(entry.settings.lock_duration_ms);
            if fetch.waits {
                entry.delivery.forget_expired_batches(context.now);
            }
            // Members that have waited come first.
            entry.serve_waiters(context);
            if !budget.is_spent() && entry.has_records(context, fetch.bytes_min) == Some(true) {
                is_ours = is_ours || fetch.claim();
                if is_ours
                    && let Some(delivery) = entry.acquire(context, &fetch.member, &mut budget)
                {
                    parts.push((entry.key.partition, Ok(delivery)));
                }
            } else if let Some(failure) = &entry.delivery.failure {
                parts.push((entry.key.partition, Err(failure.clone())));
            }
        }
        let is_open = !fetch.is_claimed();
        if is_ours {
            collection::answer_or_collect(
                context.out,
                (from, &fetch),
                lock_duration_ms,
                parts,
                budget,
            );
        }
        for number in numbers {
            if is_open
                && fetch.waits
                && let Some(entry) = self.entries.get_mut(number)
            {
                entry.delivery.park(from, fetch.clone());
            }
            self.advance(context, number);
        }
        if let Some(shard) = next_owner.filter(|_| is_open) {
            let ask = Ask::Share(ShareAsk::Fetch {
                fetch,
                hop: hop + 1,
            });
            context.out.mail.push_back((shard, Mail::Ask { from, ask }));
        }
    }

    fn acknowledge(
        &mut self,
        context: &mut ShareContext<'_>,
        from: ReturnTo,
        member: &Member,
        id: PartitionId,
        acknowledgements: &[Acknowledgement],
    ) {
        if let Some(number) = self.find(context, &member.group, id) {
            let entry = self.entries.get_mut(number).expect("it was just found");
            entry.used_us = context.now.monotonic_us;
            entry.acknowledge(context, from, member, acknowledgements);
            return self.advance(context, number);
        }
        let refusal = match leader_epoch(context.partitions, id) {
            Some(_) => not_loaded(),
            None => not_leader(),
        };
        answer(
            context.out,
            from,
            None,
            ShareOutcome::Acknowledged(id, Err(refusal)),
        );
    }

    fn leave(
        &mut self,
        context: &mut ShareContext<'_>,
        member: &Member,
        id: PartitionId,
        releases: bool,
    ) {
        let Some(number) = self.find(context, &member.group, id) else {
            return;
        };
        let entry = self.entries.get_mut(number).expect("it was just found");
        entry.sessions.remove(&member.session);
        entry.delivery.end_cancelled_waits(context.out);
        if let Some(window) = entry.window.as_mut().filter(|_| releases) {
            window.release_session(member.session, context.now.monotonic_us);
        }
        self.advance(context, number);
    }

    /// Unloads refused entries until there is room for `count` more.
    fn make_room(&mut self, context: &mut ShareContext<'_>, count: usize) {
        while self.entries.len() + count > entries_max(context.partitions.env())
            && let Some(number) = self.refused.pop_first()
        {
            let mut entry = self.remove(context, number);
            let refusal = entry.delivery.failure.take().unwrap_or_else(not_leader);
            entry.refuse_waiters(&refusal, context.out);
        }
    }

    /// The entry for a fetch, which is created if need be.
    fn enter(
        &mut self,
        context: &mut ShareContext<'_>,
        member: &Member,
        id: PartitionId,
    ) -> Result<u64, Refusal> {
        context
            .partitions
            .leading(id)
            .map_err(|error| Refusal::new(error, ""))?;
        let limit = entries_max(context.partitions.env());
        let number = match self.find(context, &member.group, id) {
            Some(number) => number,
            None if self.entries.len() >= limit => {
                let why =
                    format!("A shard of the broker holds its limit of {limit} share partitions.");
                return Err(Refusal::new(ErrorCode::UNKNOWN_SERVER_ERROR, why));
            }
            None => {
                let epoch = leader_epoch(context.partitions, id).ok_or_else(not_leader)?;
                self.insert(
                    context,
                    ShareKey {
                        group: member.group.clone(),
                        partition: id,
                    },
                    epoch,
                )
            }
        };
        let entry = self.entries.get_mut(number).expect("it was just found");
        entry.state.is_requested = true;
        entry.used_us = context.now.monotonic_us;
        if entry.sessions.insert(member.session) {
            // An operator may have reset the group's offsets before this member joined.
            entry.state.revalidate();
        }
        Ok(number)
    }

    fn find(
        &mut self,
        context: &mut ShareContext<'_>,
        group: &str,
        id: PartitionId,
    ) -> Option<u64> {
        let number = *self.numbers.get(&id)?.get(group)?;
        self.refresh(context, number).then_some(number)
    }

    fn insert(
        &mut self,
        context: &mut ShareContext<'_>,
        key: ShareKey,
        leader_epoch: LeaderEpoch,
    ) -> u64 {
        let (number, env) = (self.entries.open(), context.partitions.env());
        let entry = Entry {
            number,
            leader_epoch,
            settings: settings(env, &key.group),
            image_offset: env.image_offset,
            key,
            window: None,
            sessions: SortedSet::new(),
            used_us: context.now.monotonic_us,
            state: Default::default(),
            delivery: Default::default(),
            verifications: Default::default(),
            dead_letters: Default::default(),
            counters: ShareCounters::default(),
            timer_us: None,
        };
        self.put(context, Box::new(entry));
        number
    }

    /// Adds an entry under its number.
    fn put(&mut self, context: &ShareContext<'_>, entry: Box<Entry>) {
        let groups = self.numbers.entry(entry.key.partition).or_default();
        groups.insert(entry.key.group.clone(), entry.number);
        self.entries.put(entry.number, entry);
        self.sweep_us
            .get_or_insert(context.now.monotonic_us + SWEEP_US);
    }

    /// Takes an entry out, and leaves nothing on this shard that names it.
    fn take(&mut self, context: &mut ShareContext<'_>, number: u64) -> Box<Entry> {
        let mut entry = self.entries.remove(number).expect("the entry exists");
        let groups = self
            .numbers
            .get_mut(&entry.key.partition)
            .expect("entries are listed");
        groups.remove(&entry.key.group);
        if groups.is_empty() {
            self.numbers.remove(&entry.key.partition);
        }
        if let Some(timer_us) = entry.timer_us.take() {
            self.timers.remove(&(timer_us, number));
        }
        self.refused.remove(&number);
        entry.unwatch(context);
        entry
    }

    /// Unloads an entry, and fails the acknowledgements that wait for it.
    fn remove(&mut self, context: &mut ShareContext<'_>, number: u64) -> Box<Entry> {
        let mut entry = self.take(context, number);
        self.counters += entry.all_counters();
        entry.fail_acknowledgements(&not_leader(), context.out);
        entry.fail_deferred_acknowledgements(&not_leader(), context.out);
        entry
    }

    /// Applies what has happened to an entry's partition and settings. Returns whether the entry still exists.
    fn refresh(&mut self, context: &mut ShareContext<'_>, number: u64) -> bool {
        let Some(entry) = self.entries.get_mut(number) else {
            return false;
        };
        match leader_epoch(context.partitions, entry.key.partition) {
            // No other broker has led between two consecutive epochs, so locks stay valid.
            Some(epoch) if (0..=1).contains(&epoch.0.wrapping_sub(entry.leader_epoch.0)) => {
                entry.leader_epoch = epoch
            }
            _ => {
                self.remove(context, number)
                    .refuse_waiters(&not_leader(), context.out);
                return false;
            }
        }
        let env = context.partitions.env();
        if entry.image_offset != env.image_offset {
            entry.image_offset = env.image_offset;
            let settings = settings(env, &entry.key.group);
            entry.configure(context, settings);
        }
        if let Some(window) = &mut entry.window {
            window.handle_timeout(context.now.monotonic_us);
        }
        true
    }

    fn advance(&mut self, context: &mut ShareContext<'_>, number: u64) {
        if !self.refresh(context, number) {
            return;
        }
        let entry = self.entries.get_mut(number).expect("it was just refreshed");
        if entry.state.is_obsolete {
            return self.restart(context, number);
        }
        if entry.is_idle() {
            self.remove(context, number);
            return;
        }
        if entry.window.is_none() && entry.delivery.failure.is_some() {
            self.refused.insert(number);
        } else {
            self.refused.remove(&number);
        }
        entry.load_state(context);
        entry.verify_deliveries(context);
        entry.serve_waiters(context);
        entry.keep_waiting(context);
        entry.send_dead_letters(context);
        if entry.enqueue_write(context.partitions, context.now) {
            self.to_write.push(number);
        }
        if let Some(due_us) = entry.poll_timeout(context.now)
            && entry.timer_us.is_none_or(|timer_us| due_us < timer_us)
        {
            if let Some(timer_us) = entry.timer_us.replace(due_us) {
                self.timers.remove(&(timer_us, number));
            }
            self.timers.insert((due_us, number));
        }
    }

    /// Drops a window that the coordinator has fenced or replaced. Its members wait for a new load.
    fn restart(&mut self, context: &mut ShareContext<'_>, number: u64) {
        let old = *self.remove(context, number);
        let number = self.insert(context, old.key, old.leader_epoch);
        let entry = self.entries.get_mut(number).expect("it was just inserted");
        entry.sessions = old.sessions;
        entry.delivery.adopt_waiters(old.delivery);
        entry.state.load_not_before(old.state.retry_us);
        self.advance(context, number);
    }

    /// The entry of a continuation, which [`Shares::advance_resumed`] then advances.
    fn resume(&mut self, number: u64) -> Option<&mut Entry> {
        self.resumed.push(number);
        self.entries.get_mut(number).map(|entry| &mut **entry)
    }

    fn update_deadline(&mut self) {
        self.due_us = if self.to_write.is_empty() {
            self.timers
                .first()
                .map(|(due_us, _)| *due_us)
                .into_iter()
                .chain(self.sweep_us)
                .min()
        } else {
            Some(0)
        };
    }
}

impl Entry {
    /// Calls a leader. `then` runs unless the entry was unloaded or restarted meanwhile.
    fn call_leader<C: LeaderCall>(
        &self,
        partitions: &mut Partitions,
        now: Now,
        call: C,
        then: impl FnOnce(&mut Entry, &mut Partitions, Now, LeaderResult<C>, &mut Outbox)
        + Send
        + Sync
        + 'static,
    ) {
        let number = self.number;
        partitions.call_leader::<C, Shares>(
            now,
            call,
            CALL_TIMEOUT_MS,
            move |shares: &mut Shares, partitions: &mut Partitions, now, result, out| {
                if let Some(entry) = shares.resume(number) {
                    then(entry, partitions, now, result, out);
                }
            },
        );
    }

    fn isolation(&self) -> Isolation {
        if self.settings.is_read_committed {
            Isolation::ReadCommitted
        } else {
            Isolation::ReadUncommitted
        }
    }

    fn configure(&mut self, context: &mut ShareContext<'_>, settings: ShareDelivery) {
        if settings == self.settings {
            return;
        }
        if settings.is_read_committed != self.settings.is_read_committed {
            self.unwatch(context);
            self.delivery.forget_batches();
        }
        if let Some(window) = &mut self.window {
            window.configure(settings.clone(), context.now.monotonic_us);
        }
        self.dead_letters.retry_at_once();
        self.settings = settings;
    }

    fn is_idle(&self) -> bool {
        self.sessions.is_empty()
            && !self.delivery.has_waiters()
            && self.window.as_ref().is_none_or(SharePartition::is_idle)
    }

    fn poll_timeout(&self, now: Now) -> Option<u64> {
        let retries = [
            self.state.retry_us,
            self.delivery.retry_us,
            self.dead_letters.retry_us,
        ];
        let retries = retries
            .into_iter()
            .filter(|retry_us| *retry_us > now.monotonic_us);
        retries
            .chain(self.window.as_ref().and_then(SharePartition::poll_timeout))
            .min()
    }

    fn all_counters(&self) -> ShareCounters {
        let mut counters = self.counters;
        counters += self
            .window
            .as_ref()
            .map(|window| window.counters)
            .unwrap_or_default();
        counters
    }

    /// For the log.
    fn name(&self, partitions: &Partitions) -> String {
        let ShareKey { group, partition } = &self.key;
        let topic = partitions
            .by_id(*partition)
            .map_or_else(|| partition.topic.to_string(), |it| it.topic.to_string());
        format!("{topic}-{} in share group {group:?}", partition.index)
    }
}

/// How many share partitions this shard may hold.
fn entries_max(env: &ShardEnv) -> usize {
    SHARE_PARTITIONS_MAX * data_shards(env.config.shards).len() / usize::from(env.budget_shares())
}

/// The partition's leader epoch, if this shard leads it and is not shutting down.
fn leader_epoch(partitions: &Partitions, id: PartitionId) -> Option<LeaderEpoch> {
    let partition = partitions.by_id(id)?;
    (partition.leadership.leads() && !partitions.env().is_leaving).then_some(partition.epoch)
}

/// Whether any of these offsets is known to be corrupt or missing.
fn is_damaged(partitions: &Partitions, id: PartitionId, offsets: RangeInclusive<Offset>) -> bool {
    partitions.by_id(id).is_some_and(|partition| {
        partition.store.integrity().corruptions().any(|it| {
            it.flaw != Flaw::Epoch
                && it.offsets.start <= *offsets.end()
                && *offsets.start() < it.offsets.end
        })
    })
}

/// Whether another replica, running or not, or the remote tier may have what is damaged here.
fn may_be_repaired(partitions: &Partitions, id: PartitionId) -> bool {
    let assigned = partitions.env().image.partition(id.topic, id.index);
    assigned.is_some_and(|(_, it)| it.replicas.len() > 1) || partitions.may_repair_from_remote(id)
}

/// Unlike in Kafka, a dead-letter topic needs no `share.version` 2: ignoring it at level 1 would silently drop records.
fn settings(env: &ShardEnv, group: &str) -> ShareDelivery {
    env.config.share_delivery(env.image.group_configs(group))
}

fn answer(out: &mut Outbox, to: ReturnTo, lock_duration_ms: Option<i32>, outcome: ShareOutcome) {
    out.answer(
        to,
        Answer::Share(ShareAnswer {
            lock_duration_ms,
            outcome,
        }),
    );
}

/// A failure for the log.
fn describe(refusal: &Refusal) -> String {
    match refusal.message.as_str() {
        "" => refusal.code.name().to_owned(),
        message => format!("{}: {message}", refusal.code.name()),
    }
}

fn not_leader() -> Refusal {
    Refusal::new(ErrorCode::NOT_LEADER_OR_FOLLOWER, "")
}

/// Kafka's error for an acknowledgement that no fetch has preceded on this leader.
fn not_loaded() -> Refusal {
    Refusal::new(
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        "No record of the partition is acquired on this leader.",
    )
}
