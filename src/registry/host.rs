//! What the registry needs from the broker that it runs in: its topic, and the rights of its callers.

use std::fmt;

/// Partition 0 of the registry's topic, wherever its leader is.
///
/// Calls block, each for a few seconds at most. The registry makes one `append` or `other_registry` at a time; the
/// other calls may run beside them and each other.
pub trait SchemasTopic: Send + Sync {
    /// Reads committed records from an offset on, without waiting for new ones. `None` if the topic does not exist.
    ///
    /// The high watermark must cover every append that any broker had acknowledged before this call, so a new leader
    /// that cannot know it yet is an error. An offset outside the log is no error: the result has the bounds, no
    /// records, and `from` as its next offset. Otherwise the next offset advances unless it is the high watermark.
    ///
    /// # Errors
    /// If the leader does not answer, or a corrupt batch may yet be repaired.
    fn read(&self, from: i64) -> Result<Option<Fetched>, TopicError>;

    /// Appends the records as one batch with acks=all, if the leader's log ends at `expected_end`. The comparison and
    /// the append are atomic. `Ok` means that the batch is committed at that offset. The implementation may retry.
    ///
    /// If the topic does not exist and `expected_end` is 0, it is created first: one partition, compacted. A batch has
    /// at most 1,000,000 bytes of keys, values and record overhead.
    ///
    /// # Errors
    /// See [`AppendError`].
    fn append(&self, expected_end: i64, records: &[NewRecord]) -> Result<(), AppendError>;

    /// Names another registry that may be writing to the topic, such as `the group schema-registry has members`.
    /// Called before each request's first append.
    ///
    /// # Errors
    /// If that cannot be found out. The registry then writes nothing.
    fn other_registry(&self) -> Result<Option<String>, TopicError>;

    /// Called before the read on which a change is decided. A mirror's failover raises the id floor before it opens the
    /// topic, so an id that was chosen earlier must not be appended.
    ///
    /// # Errors
    /// While the topic is read-only.
    fn check_writable(&self) -> Result<(), TopicError> {
        Ok(())
    }

    /// No new schema may get a lower id. It is kept outside the topic, and is as recent as the last `read`.
    fn id_floor(&self) -> i32;

    /// Raises the floor if it is lower, and with `waits` blocks for that. After a failure, a later call tries again.
    fn raise_id_floor(&self, floor: i32, waits: bool);

    /// The id of the topic's Kafka cluster.
    ///
    /// # Errors
    /// If the broker is not running.
    fn cluster_id(&self) -> Result<String, TopicError>;
}

/// The result of one read.
#[derive(Clone, Debug, Default)]
pub struct Fetched {
    /// Tells a recreated topic from its predecessor.
    pub topic_id: [u8; 16],
    /// When it changes, the registry checks that the log still has the last record that it applied.
    pub leader_epoch: i32,
    /// The log start offset.
    pub log_start: i64,
    /// The offset after the last committed record.
    pub high_watermark: i64,
    /// Records that the log has lost at its end, and whose ids the floor does not cover.
    pub lost_records: i64,
    /// Whether the offsets from `from` to the next one are corrupt. There are no records then.
    pub is_corrupt: bool,
    /// In the order of their offsets, without control records. Those before `from` are ignored.
    pub records: Vec<Record>,
    /// Where the next read begins.
    pub next_offset: i64,
}

/// A record of the topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Its offset.
    pub offset: i64,
    /// In milliseconds since the epoch.
    pub timestamp: i64,
    /// Empty if the record has none.
    pub key: Vec<u8>,
    /// `None` for a tombstone.
    pub value: Option<Vec<u8>>,
}

/// A record to append. Its timestamp is the current time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewRecord {
    /// Its key.
    pub key: Vec<u8>,
    /// `None` for a tombstone.
    pub value: Option<Vec<u8>>,
}

/// Why the topic is unavailable, in words for the client.
#[derive(Clone, Debug)]
pub struct TopicError(pub String);

impl fmt::Display for TopicError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Why an append is not known to be committed.
#[derive(Clone, Debug)]
pub enum AppendError {
    /// The log ends elsewhere. The registry reads it, so this may also follow a retry whose first attempt succeeded.
    Conflict,
    /// The batch may be committed, now or later, or never: a timeout, no leader, a lost connection. The registry reads
    /// the log and tries again until its deadline.
    Unknown(String),
    /// Nothing was appended, and trying again at once is useless: too few replicas, a topic that is not compacted.
    Refused(String),
}

/// The user who has sent a request. Each request has an `Arc<dyn Caller>` as an extension, or is refused.
pub trait Caller: Send + Sync {
    /// The principal, for the log and for refusals.
    fn name(&self) -> &str;

    /// Whether the cluster's ACLs allow it, with Kafka's implications: Write implies Describe, and so on.
    ///
    /// It must not block or log denials: a list calls it for each subject.
    fn may(&self, operation: Operation, resource: Resource<'_>) -> bool;

    /// Whether an ACL explicitly denies Write on the topic. A missing Allow does not count.
    fn is_denied_write(&self, topic: &str) -> bool;
}

/// The operations of Kafka's ACLs that the registry asks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(missing_docs)]
pub enum Operation {
    Describe,
    Read,
    Write,
    Delete,
    AlterConfigs,
}

/// What an operation applies to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Resource<'a> {
    /// The topic of this name, whether or not it exists.
    Topic(&'a str),
    /// At least one topic, as Kafka decides for an idempotent producer. Only with `Read` and `Write`.
    AnyTopic,
    /// The cluster.
    Cluster,
}
