//! Batches on their way: one per partition and request, one request per leader at a time, sent again
//! with the same sequence numbers until it is known what became of them.

use super::input::NewRecord;
use crate::client::{Client, Deadline, Partitions, To, TopicState, is_stale};
use crate::failure::Failure;
use millstream::batch::{Builder, Codec};
use millstream::sorted::SortedMap;
use millstream::types::{LeaderEpoch, NodeId, Offset, ProducerEpoch, ProducerId, Timestamp};
use millstream::wire::{ApiKey, ErrorCode, InitProducerIdRequest, InitProducerIdResponse};
use millstream_client::internal::{Outcome, Sent};

/// Who must have a batch before it counts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Acks {
    Nobody,
    Leader,
    All,
}

impl Acks {
    fn wire(self) -> i16 {
        match self {
            Acks::Nobody => 0,
            Acks::Leader => 1,
            Acks::All => -1,
        }
    }
}

/// How batches are made.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rules {
    pub(super) acks: Acks,
    pub(super) codec: Codec,
    /// Bytes of a batch, before compression, at which the next is begun.
    pub(super) batch_bytes: usize,
    pub(super) idempotent: bool,
}

/// What became of a partition's records.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Written {
    pub(super) records: u64,
    /// Not known without acks.
    pub(super) first: Option<Offset>,
    pub(super) last: Option<Offset>,
}

/// Sends records to a topic.
pub(super) struct Sender {
    client: Client,
    pub(super) topic: TopicState,
    rules: Rules,
    producer: Option<(ProducerId, ProducerEpoch)>,
    /// The next sequence number of each partition.
    sequences: SortedMap<i32, i32>,
    /// Batches in the making.
    open: SortedMap<i32, Builder>,
    pub(super) written: SortedMap<i32, Written>,
}

/// A batch that is complete.
struct Batch {
    bytes: Vec<u8>,
    records: i32,
}

impl Sender {
    pub(super) fn new(
        mut client: Client,
        topic: TopicState,
        rules: Rules,
    ) -> Result<Sender, Failure> {
        let producer = match rules.idempotent && client.serves(To::Any, ApiKey::INIT_PRODUCER_ID)? {
            true => Some(producer_id(&mut client)?),
            false => None,
        };
        Ok(Sender {
            client,
            topic,
            rules,
            producer,
            sequences: SortedMap::new(),
            open: SortedMap::new(),
            written: SortedMap::new(),
        })
    }

    /// Takes a record. Says whether that completed a batch, which was then sent with all others.
    pub(super) fn push(
        &mut self,
        partition: i32,
        record: &NewRecord,
        now: Timestamp,
    ) -> Result<bool, Failure> {
        let headers: Vec<(&[u8], Option<&[u8]>)> = record
            .headers
            .iter()
            .map(|(name, value)| (&name[..], value.as_deref()))
            .collect();
        let field = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len);
        let in_headers: usize = headers
            .iter()
            .map(|(n, v)| n.len() + v.map_or(0, <[u8]>::len))
            .sum();
        let bytes = field(&record.key) + field(&record.value) + in_headers;
        let full = self
            .open
            .get(&partition)
            .is_some_and(|batch| batch.size() + bytes > self.rules.batch_bytes);
        if full {
            self.flush()?;
        }
        let sequences = &self.sequences;
        let (rules, producer) = (&self.rules, self.producer);
        let batch = self.open.entry(partition).or_insert_with(|| {
            let batch = Builder::new(Offset(0), LeaderEpoch::UNKNOWN).codec(rules.codec);
            match producer {
                Some((id, epoch)) => {
                    let sequence = sequences.get(&partition).copied().unwrap_or(0);
                    batch.producer(id, epoch, sequence)
                }
                None => batch,
            }
        });
        let timestamp = record.timestamp.map_or(now, Timestamp);
        batch.push(
            timestamp,
            record.key.as_deref(),
            record.value.as_deref(),
            &headers,
        );
        Ok(full)
    }

    /// Whether there is something to send.
    pub(super) fn has_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// Sends all batches and waits until their fate is known.
    pub(super) fn flush(&mut self) -> Result<(), Failure> {
        let mut batches = SortedMap::new();
        for (partition, builder) in std::mem::take(&mut self.open) {
            let records = builder.len() as i32;
            let bytes = builder.finish();
            batches.insert(partition, Batch { bytes, records });
        }
        let mut deadline = Deadline::after(self.client.timeout());
        loop {
            let hang = Deadline::after(self.client.timeout() / 2);
            let Some(failure) = self.round(&mut batches)? else {
                return Ok(());
            };
            // A leader that hangs may have written the batches.
            if self.producer.is_some() {
                deadline.renew_after_hang(hang, self.client.timeout());
            }
            if deadline.left().is_none() {
                return Err(failure);
            }
            match self.client.topic_again(&self.topic.name) {
                Ok(topic) => self.topic = topic,
                Err(failure) if failure.is_connection() && deadline.left().is_some() => {}
                Err(failure) => return Err(failure),
            }
        }
    }

    /// One request to each leader. What was written leaves `batches`; what may yet be written stays,
    /// and the failure that kept it is returned.
    fn round(&mut self, batches: &mut SortedMap<i32, Batch>) -> Result<Option<Failure>, Failure> {
        let mut by_leader: SortedMap<NodeId, Vec<i32>> = SortedMap::new();
        for &partition in batches.keys() {
            self.topic.partition(partition)?;
            match self.topic.leader(partition) {
                Ok(leader) => by_leader.entry(leader).or_default().push(partition),
                Err(no_leader) => return Ok(Some(no_leader)),
            }
        }
        // A broken connection must not end the round: the retry would duplicate what the other leaders have written.
        let mut kept = None;
        let mut awaited = Vec::new();
        for (leader, partitions) in by_leader {
            match self.send(leader, &partitions, batches) {
                Ok(sent) if self.rules.acks == Acks::Nobody => {
                    self.client.expect_no_response(sent);
                    for partition in partitions {
                        let batch = batches.remove(&partition).expect("it was just sent");
                        self.note(partition, &batch, None);
                    }
                }
                Ok(sent) => awaited.push(sent),
                Err(failure) if failure.is_connection() => kept = Some(failure),
                Err(failure) => return Err(failure),
            }
        }
        for sent in awaited {
            let answers = match self.client.receive_produce(sent).map_err(Failure::from) {
                Ok(answers) => answers,
                Err(failure) if failure.is_connection() => {
                    kept = Some(failure);
                    continue;
                }
                Err(failure) => return Err(failure),
            };
            for Outcome {
                code,
                message,
                value: answer,
            } in answers
            {
                let Some(batch) = batches.remove(&answer.partition) else {
                    return Err(Failure::new("the broker answers for what it was not sent"));
                };
                let subject = format!("'{}' partition {}", self.topic.name, answer.partition);
                let message = answer.record_error.as_deref().or(message.as_deref());
                match code {
                    ErrorCode::NONE | ErrorCode::DUPLICATE_SEQUENCE_NUMBER => {
                        let base = (answer.base_offset >= 0).then_some(Offset(answer.base_offset));
                        self.note(answer.partition, &batch, base);
                    }
                    code if is_retriable(code) => {
                        kept = Some(Failure::refused(&subject, code, message));
                        batches.insert(answer.partition, batch);
                    }
                    code => return Err(Failure::refused(&subject, code, message)),
                }
            }
        }
        if kept.is_none() && !batches.is_empty() {
            return Err(Failure::new("the broker left partitions out of its answer"));
        }
        Ok(kept)
    }

    fn send(
        &mut self,
        leader: NodeId,
        partitions: &[i32],
        batches: &SortedMap<i32, Batch>,
    ) -> Result<Sent, Failure> {
        let batches = partitions
            .iter()
            .map(|index| (*index, &batches[index].bytes[..]));
        let batches: Vec<_> = batches.collect();
        let (to, topic) = (To::Node(leader), (self.topic.name.as_str(), self.topic.id));
        let (acks, timeout_ms) = (self.rules.acks.wire(), self.client.timeout_ms());
        Ok(self
            .client
            .send_produce(to, topic, &batches, acks, timeout_ms)?)
    }

    /// Takes note of a batch that was written.
    fn note(&mut self, partition: i32, batch: &Batch, base: Option<Offset>) {
        let sequence = self.sequences.entry(partition).or_insert(0);
        *sequence = sequence.wrapping_add(batch.records) & i32::MAX;
        let written = self.written.entry(partition).or_default();
        written.records += batch.records.unsigned_abs() as u64;
        if let Some(base) = base {
            written.first = written.first.or(Some(base));
            written.last = Some(base.plus(i64::from(batch.records) - 1));
        }
    }
}

fn is_retriable(code: ErrorCode) -> bool {
    is_stale(code)
        || matches!(
            code,
            ErrorCode::UNKNOWN_TOPIC_ID
                | ErrorCode::NETWORK_EXCEPTION
                | ErrorCode::REQUEST_TIMED_OUT
                | ErrorCode::NOT_ENOUGH_REPLICAS
                | ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND
                | ErrorCode::KAFKA_STORAGE_ERROR
        )
}

fn producer_id(client: &mut Client) -> Result<(ProducerId, ProducerEpoch), Failure> {
    let deadline = Deadline::after(client.timeout());
    let request = InitProducerIdRequest {
        transactional_id: None,
        transaction_timeout_ms: i32::MAX,
        ..Default::default()
    };
    loop {
        let reply = client.call(To::Any, &request)?;
        let response: InitProducerIdResponse = reply.body()?;
        return match response.error_code {
            ErrorCode::NONE => Ok((
                ProducerId(response.producer_id),
                ProducerEpoch(response.producer_epoch),
            )),
            ErrorCode::COORDINATOR_LOAD_IN_PROGRESS | ErrorCode::COORDINATOR_NOT_AVAILABLE
                if deadline.left().is_some() =>
            {
                std::thread::sleep(std::time::Duration::from_millis(100));
                continue;
            }
            code => Err(Failure::refused("a producer id", code, None)
                .advise("--no-idempotence does without")),
        };
    }
}
