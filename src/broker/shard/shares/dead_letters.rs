//! Writes a share partition's dead letters (KIP-1191), one batch at a time.
//!
//! A record is archived only when its letter is committed. Any failure is retried with a growing pause for as long as the
//! group names a dead-letter topic. A letter may be written twice, if its outcome was unknown or the leader changed.
//!
//! A corrupt or missing original waits for its repair. If it has no other copy, its letter has only headers after a timeout.

use super::{Entry, ShareContext, Shares, describe, is_damaged, may_be_repaired};
use crate::batch::Header;
use crate::io::Loan;
use crate::mail::{
    CreateTopic, FetchBatches, FetchRecords, FetchedBatches, ProduceBatch, Selection,
};
use crate::metadata::{NewTopic, Refusal, Resource};
use crate::mutation::bug::Bug;
use crate::shard::data::Partitions;
use crate::shard_env::{ShardEnv, required_ids, topic_config};
use crate::share::{DeadLetter, Origin, encode_dead_letters};
use crate::types::{Now, PartitionId, PartitionIndex};
use crate::wire::ErrorCode;
use std::sync::Arc;

/// The topic property that permits dead letters.
const ENABLE: &str = "errors.deadletterqueue.group.enable";

const AWAITS_REPAIR: &str = "it waits for a repair. Start its other replicas, or give the copy up with the group's \
                             errors.deadletterqueue.copy.record.enable=false";

const LETTERS_PER_BATCH_MAX: usize = 1000;
/// How much of the source is read for one batch of copies.
const READ_BYTES_MAX: u32 = 1 << 20;
/// The pause after the first failure, which doubles up to the maximum.
const BACKOFF_US_MIN: u64 = 50_000;
const BACKOFF_US_MAX: u64 = 5_000_000;
/// A failure that persists is logged at every so many attempts: about once a minute.
const ATTEMPTS_PER_WARNING: u32 = 12;

#[derive(Default)]
pub(super) struct Sender {
    pub(super) is_busy: bool,
    failures: u32,
    pub(super) retry_us: u64,
    pub(super) error: Option<String>,
    /// Since when reads of originals have found only corrupt batches. Letters that wait together wait once.
    corrupt_since_us: Option<u64>,
}

struct Destination {
    partition: PartitionId,
    batch_bytes_max: usize,
    /// For the copies, from the read of their originals until they are committed.
    memory: Option<Arc<Loan>>,
}

impl Sender {
    pub(super) fn retry_at_once(&mut self) {
        (self.failures, self.retry_us, self.error) = (0, 0, None);
    }

    /// A read has found a corrupt batch. Returns whether the time for a repair is over.
    fn on_corrupt_original(&mut self, now: Now, repair_ms: u64) -> bool {
        let since_us = *self.corrupt_since_us.get_or_insert(now.monotonic_us);
        (now.monotonic_us - since_us) / 1000 >= repair_ms
    }
}

impl Entry {
    pub(super) fn send_dead_letters(&mut self, context: &mut ShareContext<'_>) {
        let (Some(topic), Some(window)) = (&self.settings.dead_letter_topic, &mut self.window)
        else {
            return;
        };
        let now = context.now;
        if self.dead_letters.is_busy || self.dead_letters.retry_us > now.monotonic_us {
            return;
        }
        let mut letters = window.dead_letters(LETTERS_PER_BATCH_MAX);
        let Some(first) = letters.first().map(|letter| letter.offset) else {
            self.dead_letters.corrupt_since_us = None;
            return;
        };
        if Bug::ShareArchiveBeforeDeadLetter.is_planted() {
            window.archive(&letters, now.monotonic_us);
        }
        if self.dead_letters.corrupt_since_us.is_some() {
            context.readers.suspect(self.key.partition, first);
        }
        let partitions = &mut *context.partitions;
        let log_start = partitions.by_id(self.key.partition).map_or(first, |it| {
            let held = it.store.agreed_start().held_for_readers();
            held.map_or(it.store.log().log_start(), |held| held.start)
        });
        match destination(partitions.env(), topic, self.key.partition.index) {
            Err(why) => self.on_dead_letter_failure(partitions, now, why),
            Ok(None) => {
                let name = topic.clone();
                self.create_topic(partitions, now, name);
            }
            Ok(Some(destination)) if !self.settings.copies_dead_letters => {
                self.produce(partitions, now, destination, letters, Some(&[]));
            }
            // Retention has deleted the originals, so their letters have only headers.
            Ok(Some(destination)) if first < log_start => {
                letters.retain(|letter| letter.offset < log_start);
                self.produce(partitions, now, destination, letters, Some(&[]));
            }
            Ok(Some(destination)) => self.copy_originals(partitions, now, destination, letters),
        }
    }

    fn create_topic(&mut self, partitions: &mut Partitions, now: Now, name: String) {
        let configs = [(ENABLE, "true"), ("message.timestamp.type", "CreateTime")];
        let topic = NewTopic {
            name,
            partitions: -1,
            replication_factor: -1,
            configs: configs
                .map(|(key, value)| (key.to_owned(), Some(value.to_owned())))
                .into(),
            ..NewTopic::default()
        };
        let call = CreateTopic { topic };
        self.dead_letters.is_busy = true;
        self.call_leader(
            partitions,
            now,
            call,
            |entry, partitions, now, result, _| {
                // The image shows the topic a moment later.
                (entry.dead_letters.is_busy, entry.dead_letters.retry_us) =
                    (false, now.monotonic_us + BACKOFF_US_MIN);
                if let Err(refusal) = result {
                    let why = format!("it cannot be created: {}", describe(&refusal));
                    entry.on_dead_letter_failure(partitions, now, why);
                }
            },
        );
    }

    /// Waits for memory first: a few bytes of a compressed batch can fill a batch of copies, in every partition at once.
    fn copy_originals(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        mut destination: Destination,
        letters: Vec<DeadLetter>,
    ) {
        // The selection may exceed its limit by one record, and is then encoded.
        let loan = partitions.borrow_copy_memory(3 * destination.batch_bytes_max);
        destination.memory = Some(loan.clone());
        self.dead_letters.is_busy = true;
        if loan.is_granted() {
            return self.read_originals(partitions, now, destination, letters);
        }
        let number = self.number;
        partitions.await_copy_memory::<Shares>(
            loan,
            move |shares: &mut Shares, partitions: &mut Partitions, now| {
                if let Some(entry) = shares.resume(number) {
                    entry.read_originals(partitions, now, destination, letters);
                }
            },
        );
    }

    fn read_originals(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        destination: Destination,
        letters: Vec<DeadLetter>,
    ) {
        let fetch = FetchBatches {
            partition: self.key.partition,
            offset: letters[0].offset,
            bytes_max: READ_BYTES_MAX,
        };
        // A record that is truncated to this size does not fit, so its letter has no copy.
        let selection = Selection {
            offsets: letters.iter().map(|letter| letter.offset).collect(),
            bytes_max: destination.batch_bytes_max.max(1),
        };
        let call = FetchRecords { fetch, selection };
        self.call_leader(
            partitions,
            now,
            call,
            move |entry, partitions, now, result, _| {
                entry.on_originals_read(partitions, now, destination, letters, result);
            },
        );
    }

    fn on_originals_read(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        destination: Destination,
        mut letters: Vec<DeadLetter>,
        result: Result<FetchedBatches, Refusal>,
    ) {
        let offset = letters[0].offset;
        let repair_ms = partitions.env().config.unclean_recovery_timeout_ms();
        let may_be_repaired = may_be_repaired(partitions, self.key.partition);
        let why = match result {
            // The read has passed a gap for which a replica is overdue.
            Ok(_)
                if may_be_repaired
                    && is_damaged(partitions, self.key.partition, offset..=offset) =>
            {
                AWAITS_REPAIR.to_owned()
            }
            Ok(FetchedBatches { batches }) => {
                self.dead_letters.corrupt_since_us = None;
                let end = batches
                    .last()
                    .map_or(offset, |(header, _)| header.next_offset());
                letters.retain(|letter| letter.offset < end);
                if !letters.is_empty() {
                    return self.produce(partitions, now, destination, letters, Some(&batches));
                }
                "it is not readable yet".to_owned()
            }
            Err(refusal) if refusal.code == ErrorCode::CORRUPT_MESSAGE => {
                if self.dead_letters.on_corrupt_original(now, repair_ms) && !may_be_repaired {
                    // The end of the corrupt batch is unknown, and the next original may be intact.
                    letters.truncate(1);
                    return self.produce(partitions, now, destination, letters, None);
                }
                format!("{}: {AWAITS_REPAIR}", refusal.code.name())
            }
            Err(refusal) => describe(&refusal),
        };
        let why = format!("the record at offset {offset} cannot be copied: {why}");
        self.on_dead_letter_failure(partitions, now, why);
    }

    /// `originals` is `None` if they are corrupt.
    fn produce(
        &mut self,
        partitions: &mut Partitions,
        now: Now,
        mut destination: Destination,
        mut letters: Vec<DeadLetter>,
        originals: Option<&[(Header, bytes::Bytes)]>,
    ) {
        // Without the partition, the entry is about to be unloaded.
        let Some(source) = partitions.by_id(self.key.partition) else {
            return;
        };
        let origin = Origin {
            group: &self.key.group,
            topic: &source.topic,
            partition: source.id.index,
        };
        let encoded = encode_dead_letters(
            &origin,
            &letters,
            originals.unwrap_or_default(),
            destination.batch_bytes_max,
            now.wall,
        );
        letters.truncate(encoded.count);
        // An unavailable topic keeps the loan for the whole call: enough for the batch and its copy in a request.
        if let Some(loan) = destination.memory.as_mut().and_then(Arc::get_mut) {
            loan.shrink_to(2 * encoded.batch.len());
        }
        let omission = match originals {
            None => Some("the original is corrupt"),
            Some(_) if encoded.omits_copy => Some("they exceed the max.message.bytes of its topic"),
            Some(_) => None,
        };
        let call = ProduceBatch {
            partition: destination.partition,
            records: encoded.batch.into(),
        };
        self.dead_letters.is_busy = true;
        self.call_leader(
            partitions,
            now,
            call,
            move |entry, partitions, now, result, _| {
                drop(destination.memory);
                match result {
                    Ok(_) => entry.on_dead_letters_committed(partitions, now, &letters, omission),
                    Err(refusal) => {
                        entry.on_dead_letter_failure(partitions, now, describe(&refusal))
                    }
                }
            },
        );
    }

    fn on_dead_letters_committed(
        &mut self,
        partitions: &Partitions,
        now: Now,
        letters: &[DeadLetter],
        omission: Option<&str>,
    ) {
        if let Some(why) = omission {
            warn!(
                "the dead letter for offset {} of {} has no key and value: {why}",
                letters[0].offset,
                self.name(partitions)
            );
        }
        if self.dead_letters.error.is_some() {
            info!(
                "the dead letters of {} are written again",
                self.name(partitions)
            );
        }
        self.dead_letters.is_busy = false;
        self.dead_letters.retry_at_once();
        if let Some(window) = &mut self.window {
            window.archive(letters, now.monotonic_us);
        }
    }

    fn on_dead_letter_failure(&mut self, partitions: &Partitions, now: Now, why: String) {
        self.dead_letters.is_busy = false;
        let Some(topic) = &self.settings.dead_letter_topic else {
            return;
        };
        let error = format!("dead-letter topic {topic:?}: {why}");
        let failures = self.dead_letters.failures;
        if failures.is_multiple_of(ATTEMPTS_PER_WARNING) {
            warn!(
                "failed to write the dead letters of {}, retrying: {error}",
                self.name(partitions)
            );
        }
        self.counters.dead_letter_failures += 1;
        self.dead_letters = Sender {
            failures: failures.saturating_add(1),
            retry_us: now.monotonic_us + (BACKOFF_US_MIN << failures.min(16)).min(BACKOFF_US_MAX),
            error: Some(error),
            ..self.dead_letters
        };
        if self.sessions.is_empty() {
            // The group may have been deleted, and nothing else would find that out.
            self.state.revalidate();
        }
    }
}

/// Where the letters of a source partition go, by Kafka's rules. `None` if the topic is to be created.
fn destination(
    env: &ShardEnv,
    name: &str,
    source: PartitionIndex,
) -> Result<Option<Destination>, String> {
    let prefix = env.config.dead_letter_prefix();
    if name.starts_with("__") {
        return Err("its name must not begin with __".to_owned());
    }
    if !name.starts_with(prefix) {
        return Err(format!("its name must begin with {prefix:?}"));
    }
    let Some(topic) = env
        .image
        .topic(name)
        .filter(|topic| !topic.partitions.is_empty())
    else {
        return match env.config.creates_dead_letter_topics() {
            true => Ok(None),
            false => Err("it does not exist".to_owned()),
        };
    };
    let is_enabled = env.image.config_value(&Resource::topic(name), ENABLE);
    if !is_enabled.is_some_and(|value| value.trim().eq_ignore_ascii_case("true")) {
        return Err(format!("it needs {ENABLE}=true"));
    }
    if required_ids(&env.config, &env.image, name).any() {
        return Err("it requires schema ids, which a dead letter may lack".to_owned());
    }
    Ok(Some(Destination {
        partition: PartitionId::new(topic.id, source.0 % topic.partitions.len() as i32),
        batch_bytes_max: topic_config(&env.config, &env.image, name).max_message_bytes as usize,
        memory: None,
    }))
}
