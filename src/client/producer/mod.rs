//! A producer for one topic, without I/O.
//!
//! It batches as Kafka's Java producer does: when one batch for a broker is full or has lingered, the request
//! takes the first unsent batch of every partition that this broker leads. Retriable errors are retried without
//! limit; the caller decides when to give up.
//!
//! Invariants of a partition:
//! - Its batches in flight all went to the same broker.
//! - After a failure nothing is sent until all of them have returned; then it resends from the oldest.
//! - It pipelines only after an acknowledgement in the current epoch, and not while it resends. A broker accepts
//!   any first sequence number of an unknown producer, and deduplicates only the last five batches.

mod batch;
pub(crate) mod blocking;
pub(crate) mod extension;
#[cfg(test)]
mod tests;
mod transaction;

use crate::coordinator::CONCURRENT_TRANSACTIONS_BACKOFF_NS;
use crate::routing::{RETRY_BACKOFF_NS, Route};
use crate::{Connection, Error, Metadata, Peer, Response, Result, Retries, Transport};
use batch::{Batch, Extras, Pool};
use millstream_formats::batch::{Codec, HEADER_BYTES};
use millstream_formats::types::Offset;
use millstream_formats::wire::{
    ErrorCode, ProducePartition, ProducePartitionResponse, ProduceRequest, ProduceResponse,
    ProduceTopic, Records,
};
use std::collections::{BTreeMap, VecDeque};
use transaction::Transactions;

/// An upper bound on the bytes of a record besides its key and value.
pub const RECORD_OVERHEAD_BYTES: usize = 32;

/// A producer's settings, with the meanings of Kafka's properties.
#[derive(Clone, Debug)]
pub struct ProducerConfig {
    /// `acks`: 0, 1, or -1 for all.
    pub acks: i16,
    /// `enable.idempotence`. It requires `acks=all` and at most five requests in flight.
    pub is_idempotent: bool,
    /// `transactional.id`. It requires idempotence.
    pub transactional_id: Option<String>,
    /// `transaction.timeout.ms`.
    pub transaction_timeout_ms: i32,
    /// `compression.type`.
    pub codec: Codec,
    /// `linger.ms`, in nanoseconds.
    pub linger_ns: u64,
    /// `batch.size`, before compression.
    pub batch_bytes: usize,
    /// `max.request.size`.
    pub request_bytes: usize,
    /// `buffer.memory`.
    pub buffer_bytes: usize,
    /// `max.in.flight.requests.per.connection`.
    pub in_flight: usize,
    /// `request.timeout.ms`.
    pub timeout_ms: i32,
}

/// A record to append.
pub struct Record<'a> {
    /// The start of its linger time. It is returned with the acknowledgement.
    pub created_ns: u64,
    /// Its timestamp.
    pub timestamp_ms: i64,
    /// Its key.
    pub key: Option<&'a [u8]>,
    /// Its value, as parts to concatenate.
    pub value: &'a [&'a [u8]],
}

impl Record<'_> {
    fn value_bytes(&self) -> usize {
        self.value.iter().map(|part| part.len()).sum()
    }
}

/// Receives a producer's results.
pub trait Listener {
    /// A batch was acknowledged, or with `acks=0` handed to its connection. `first_record` is the value that
    /// [`Producer::appended`] had before its first record.
    fn acknowledged(
        &mut self,
        partition: usize,
        first_record: u64,
        created_ns: &[u64],
        value_bytes: usize,
    );

    /// The commit that was requested at this time has succeeded.
    fn committed(&mut self, requested_ns: u64);
}

/// Receives the outcome of each batch, in more detail than a [`Listener`].
trait Outcomes {
    fn written(&mut self, partition: usize, batch: &Batch, base_offset: Option<Offset>);

    fn rejected(&mut self, _: &ProducePartitionResponse<'_>) {}

    fn transaction_committed(&mut self, _requested_ns: u64) {}
}

impl Outcomes for dyn Listener + '_ {
    fn written(&mut self, partition: usize, batch: &Batch, _: Option<Offset>) {
        self.acknowledged(
            partition,
            batch.first_record,
            &batch.created_ns,
            batch.value_bytes,
        );
    }

    fn transaction_committed(&mut self, requested_ns: u64) {
        self.committed(requested_ns);
    }
}

#[derive(Default)]
struct Partition {
    /// Unacknowledged batches, oldest first: `failed` ones, then those `in_flight`, then the unsent.
    batches: VecDeque<Batch>,
    failed: usize,
    in_flight: usize,
    sent_to: i32,
    may_pipeline: bool,
    retry_ns: u64,
    appended: u64,
    /// The next sequence number, and the producer id and epoch that it belongs to.
    sequence: i32,
    producer: Option<(i64, i16)>,
    /// Whether it is in [`Producer::pending`].
    is_pending: bool,
}

impl Partition {
    fn next_unsent(&self) -> Option<&Batch> {
        self.batches
            .get(self.in_flight)
            .filter(|_| self.failed == 0)
    }

    fn may_send_to(&self, leader: i32) -> bool {
        self.in_flight == 0 || self.may_pipeline && self.sent_to == leader
    }
}

#[derive(Default)]
struct Node {
    /// The partitions of each request in flight, sorted.
    requests: VecDeque<Vec<usize>>,
    /// The partitions that could go into the next request, and whether one of them is due.
    sendable: Vec<usize>,
    is_due: bool,
}

/// The producer. Call [`Producer::poll`] after every other call that changes it, and at the deadline it returns.
pub struct Producer {
    config: ProducerConfig,
    route: Route,
    transactions: Transactions,
    partitions: Vec<Partition>,
    /// The partitions that may have unsent batches, so that idle ones cost nothing.
    pending: Vec<usize>,
    nodes: BTreeMap<i32, Node>,
    buffered_bytes: usize,
    pool: Pool,
    retries: Retries,
}

impl Producer {
    /// A producer for a topic that `metadata` describes.
    pub fn new(config: ProducerConfig, topic: &str, metadata: &Metadata) -> Result<Producer> {
        Ok(Producer::on_route(config, Route::new(topic, metadata)?))
    }

    fn on_route(config: ProducerConfig, route: Route) -> Producer {
        Producer {
            transactions: Transactions::new(&config),
            partitions: route
                .partitions
                .iter()
                .map(|_| Partition::default())
                .collect(),
            config,
            route,
            pending: Vec::new(),
            nodes: BTreeMap::new(),
            buffered_bytes: 0,
            pool: Pool::default(),
            retries: Retries::default(),
        }
    }

    /// Connects to all leaders ahead of the first record. Returns whether that is done.
    pub fn connect(&self, transport: &mut dyn Transport) -> bool {
        let leaders = self
            .route
            .partitions
            .iter()
            .filter_map(|partition| partition.leader);
        leaders
            .filter(|node| transport.connection(Peer::Leader(*node)).is_none())
            .count()
            == 0
    }

    /// Whether a record may be appended: the producer has its id, buffer space, and no commit in progress.
    pub fn may_append(&self) -> bool {
        self.buffered_bytes < self.config.buffer_bytes
            && self.transactions.producer.is_some()
            && self.transactions.commit_ns.is_none()
    }

    /// Whether every record has been acknowledged and no commit is in progress.
    pub fn is_idle(&self) -> bool {
        self.buffered_bytes == 0 && self.transactions.commit_ns.is_none()
    }

    /// How many records have been appended to a partition.
    pub fn appended(&self, partition: usize) -> u64 {
        self.partitions[partition].appended
    }

    /// Whether a record with this many bytes of key and value joins the partition's open batch.
    pub fn fits_open_batch(&self, partition: usize, bytes: usize) -> bool {
        self.open_batch_space(partition)
            .is_some_and(|space| space >= bytes + RECORD_OVERHEAD_BYTES)
    }

    fn open_batch_space(&self, partition: usize) -> Option<usize> {
        let batch = self.partitions[partition]
            .batches
            .back()
            .filter(|batch| batch.is_open())?;
        Some(self.config.batch_bytes.saturating_sub(batch.size))
    }

    /// How many bytes can be appended, to any partitions, without filling a batch.
    pub fn headroom(&self) -> usize {
        let open = self
            .pending
            .iter()
            .filter_map(|index| self.open_batch_space(*index));
        open.min()
            .unwrap_or(self.config.batch_bytes.saturating_sub(HEADER_BYTES))
    }

    /// Appends a record. [`Producer::may_append`] must be true.
    pub fn append(&mut self, index: usize, record: &Record<'_>) {
        self.append_with_headers(index, record, &[]);
    }

    fn open_batch(&mut self, index: usize) {
        let partition = &mut self.partitions[index];
        partition
            .batches
            .push_back(self.pool.take(partition.appended));
        self.transactions.add_partition(index);
        self.mark_pending(index);
    }

    fn push(&mut self, index: usize, record: &Record<'_>, extras: Extras<'_>) {
        let partition = &mut self.partitions[index];
        let batch = partition.batches.back_mut().expect("a batch is open");
        self.buffered_bytes -= batch.size;
        batch.push(record, extras);
        self.buffered_bytes += batch.size;
        partition.appended += 1;
    }

    /// Flushes and commits the transaction, which must have a record. The next record begins another.
    pub fn commit(&mut self, now_ns: u64) {
        assert!(
            self.config.transactional_id.is_some(),
            "commit without a transactional id"
        );
        self.transactions.commit_ns = Some(now_ns);
    }

    /// Sends the requests that are due, and returns the next deadline.
    pub fn poll(
        &mut self,
        now_ns: u64,
        transport: &mut dyn Transport,
        listener: &mut dyn Listener,
    ) -> Result<u64> {
        self.poll_with(now_ns, transport, listener)
    }

    fn poll_with(
        &mut self,
        now_ns: u64,
        transport: &mut dyn Transport,
        outcomes: &mut (impl Outcomes + ?Sized),
    ) -> Result<u64> {
        self.transactions
            .poll(now_ns, self.buffered_bytes == 0, &self.route, transport)?;
        let mut deadline = self.find_sendable(now_ns);
        let mut nodes = std::mem::take(&mut self.nodes);
        for (id, node) in &mut nodes {
            if node.is_due
                && node.requests.len() < self.config.in_flight
                && let Some(connection) = transport.connection(Peer::Leader(*id))
                // Without acknowledgements, the socket is the only backpressure.
                && !(self.config.acks == 0 && connection.wants_write())
            {
                let sent = self.send(*id, &mut node.sendable, connection)?;
                if self.config.acks == 0 {
                    connection.expect_no_response();
                    sent.into_iter()
                        .for_each(|index| self.acknowledge(index, None, outcomes));
                } else {
                    node.requests.push_back(sent);
                }
                if node
                    .sendable
                    .iter()
                    .any(|index| self.partitions[*index].next_unsent().is_some())
                {
                    deadline = now_ns;
                }
            }
            node.sendable.clear();
            node.is_due = false;
        }
        self.nodes = nodes;
        Ok(deadline)
    }

    /// Handles a response. An error is fatal for the producer.
    pub fn handle_response(
        &mut self,
        now_ns: u64,
        peer: Peer,
        response: Response<'_>,
        listener: &mut dyn Listener,
    ) -> Result<()> {
        self.handle_response_with(now_ns, peer, response, listener)
    }

    fn handle_response_with(
        &mut self,
        now_ns: u64,
        peer: Peer,
        response: Response<'_>,
        outcomes: &mut (impl Outcomes + ?Sized),
    ) -> Result<()> {
        if let Peer::Leader(node) = peer {
            return self.handle_produce(now_ns, node, response.body()?, outcomes);
        }
        match self.transactions.handle_response(response) {
            Ok(Some(requested_ns)) => outcomes.transaction_committed(requested_ns),
            Ok(None) => {}
            Err(error) => {
                self.transactions
                    .coordinator
                    .handle_error(now_ns, error, &mut self.retries)?
            }
        }
        Ok(())
    }

    /// Schedules the requests of a lost connection for a retry, unless the error is fatal.
    pub fn handle_disconnect(&mut self, peer: Peer, error: Error) -> Result<()> {
        match peer {
            Peer::Coordinator(node) => self.transactions.coordinator.handle_disconnect(node),
            Peer::Leader(node) => {
                for index in self
                    .nodes
                    .remove(&node)
                    .unwrap_or_default()
                    .requests
                    .into_iter()
                    .flatten()
                {
                    self.fail(index, 0);
                }
            }
        }
        self.retries.absorb(error)
    }

    /// Updates the leaders.
    pub fn handle_metadata(&mut self, metadata: &Metadata) {
        self.route.update(metadata);
    }

    /// Takes the retriable errors since the last call.
    pub fn take_retries(&mut self) -> Retries {
        std::mem::take(&mut self.retries)
    }

    /// Groups the partitions that can send by leader. Returns when the next one becomes due.
    fn find_sendable(&mut self, now_ns: u64) -> u64 {
        let mut deadline = self.transactions.coordinator.deadline(now_ns);
        let is_flushing = !self.may_append();
        self.pending.retain(|&index| {
            let partition = &mut self.partitions[index];
            let Some(batch) = partition.next_unsent() else {
                partition.is_pending = false;
                return false;
            };
            match self.route.partitions[index].leader {
                None => self.retries.needs_metadata = true,
                Some(_) if now_ns < partition.retry_ns => {
                    deadline = deadline.min(partition.retry_ns)
                }
                Some(leader)
                    if partition.may_send_to(leader) && self.transactions.may_send(index) =>
                {
                    let node = self.nodes.entry(leader).or_default();
                    node.sendable.push(index);
                    let is_full = batch.size >= self.config.batch_bytes
                        || partition.batches.len() > partition.in_flight + 1;
                    let linger_end = batch.created_ns[0] + self.config.linger_ns;
                    if is_flushing || is_full || !batch.is_open() || linger_end <= now_ns {
                        node.is_due = true;
                    } else if !node.is_due {
                        deadline = deadline.min(linger_end);
                    }
                }
                Some(_) => {}
            }
            true
        });
        deadline
    }

    /// Sends one request, and returns its partitions in ascending order.
    fn send(
        &mut self,
        node: i32,
        sendable: &mut [usize],
        connection: &mut Connection,
    ) -> Result<Vec<usize>> {
        // Oldest first, so that no partition starves when not all fit.
        sendable.sort_unstable_by_key(|index| {
            self.partitions[*index]
                .next_unsent()
                .map(|batch| batch.created_ns[0])
        });
        let mut batches = Vec::with_capacity(sendable.len());
        let mut headers = Vec::with_capacity(sendable.len());
        let mut partition_data = Vec::with_capacity(sendable.len());
        let mut size = 0;
        for index in &*sendable {
            let partition = &mut self.partitions[*index];
            let batch = &mut partition.batches[partition.in_flight];
            if size > 0 && size + batch.size > self.config.request_bytes {
                break;
            }
            if partition.producer != self.transactions.producer {
                partition.producer = self.transactions.producer;
                partition.sequence = 0;
                partition.may_pipeline = false;
            }
            let bytes = batch.sealed.clone().unwrap_or_else(|| {
                let origin = self.transactions.origin(partition.sequence);
                partition.sequence =
                    partition.sequence.wrapping_add(batch.record_count() as i32) & i32::MAX;
                batch.seal(self.config.codec, &origin)
            });
            size += batch.sent_bytes();
            partition_data.push(ProducePartition {
                index: *index as i32,
                records: Records::Hole(batch.sent_bytes()),
            });
            headers.push(batch.separate_header().copied());
            batches.push(bytes);
            partition.in_flight += 1;
            partition.sent_to = node;
        }
        let topic = ProduceTopic {
            name: self.route.topic.as_str().into(),
            topic_id: self.route.topic_id,
            partition_data: partition_data.into_iter().collect(),
        };
        let request = ProduceRequest {
            transactional_id: self.config.transactional_id.as_deref().map(Into::into),
            acks: self.config.acks,
            timeout_ms: self.config.timeout_ms,
            topic_data: [topic].into(),
        };
        let cap = self
            .route
            .version_cap()
            .min(self.transactions.produce_cap());
        connection.send_split(
            connection.version::<ProduceRequest>(cap)?,
            &request,
            &headers,
            &batches,
        )?;
        let mut sent = sendable[..batches.len()].to_vec();
        sent.sort_unstable();
        Ok(sent)
    }

    fn handle_produce(
        &mut self,
        now_ns: u64,
        node: i32,
        response: ProduceResponse<'_>,
        outcomes: &mut (impl Outcomes + ?Sized),
    ) -> Result<()> {
        let sent = self
            .nodes
            .get_mut(&node)
            .and_then(|node| node.requests.pop_front())
            .unwrap_or_default();
        let mut results: Vec<_> = response
            .responses
            .iter()
            .flat_map(|topic| &topic.partition_responses)
            .collect();
        results.sort_unstable_by_key(|result| result.index);
        if !results.iter().map(|result| result.index as usize).eq(sent) {
            return Err(Error::Protocol(format!(
                "the Produce response of broker {node} does not match the partitions of the request"
            )));
        }
        for result in results {
            let index = result.index as usize;
            match result.error_code {
                ErrorCode::NONE | ErrorCode::DUPLICATE_SEQUENCE_NUMBER => {
                    let base_offset =
                        (result.base_offset >= 0).then_some(Offset(result.base_offset));
                    self.acknowledge(index, base_offset, outcomes)
                }
                // The gap is the batch that failed before this one.
                ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER if self.partitions[index].failed > 0 => {
                    self.fail(index, now_ns)
                }
                ErrorCode::CONCURRENT_TRANSACTIONS if self.config.transactional_id.is_some() => {
                    self.fail(index, now_ns + CONCURRENT_TRANSACTIONS_BACKOFF_NS)
                }
                code => {
                    outcomes.rejected(result);
                    let operation = format!("produce to {}-{index}", self.route.topic);
                    self.retries.absorb(Error::broker(
                        operation,
                        code,
                        result.error_message.as_deref(),
                    ))?;
                    self.fail(index, now_ns + RETRY_BACKOFF_NS);
                }
            }
        }
        Ok(())
    }

    /// Completes the oldest batch in flight.
    fn acknowledge(
        &mut self,
        index: usize,
        base_offset: Option<Offset>,
        outcomes: &mut (impl Outcomes + ?Sized),
    ) {
        let partition = &mut self.partitions[index];
        let batch = partition
            .batches
            .remove(partition.failed)
            .expect("a batch is in flight");
        partition.may_pipeline |= partition
            .batches
            .front()
            .is_none_or(|next| next.sealed.is_none());
        self.buffered_bytes -= batch.size;
        outcomes.written(index, &batch, base_offset);
        self.pool.recycle(batch);
        self.end_attempt(index);
    }

    /// Keeps the oldest batch in flight for a retry.
    fn fail(&mut self, index: usize, retry_ns: u64) {
        let partition = &mut self.partitions[index];
        partition.failed += 1;
        partition.may_pipeline = false;
        partition.retry_ns = partition.retry_ns.max(retry_ns);
        self.end_attempt(index);
    }

    fn end_attempt(&mut self, index: usize) {
        let partition = &mut self.partitions[index];
        partition.in_flight -= 1;
        if partition.in_flight == 0 && partition.failed > 0 {
            partition.failed = 0;
            self.mark_pending(index);
        }
    }

    fn mark_pending(&mut self, index: usize) {
        if !std::mem::replace(&mut self.partitions[index].is_pending, true) {
            self.pending.push(index);
        }
    }
}
