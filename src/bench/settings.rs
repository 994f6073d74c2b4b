//! The flags that describe a load. Workload files and client properties are translated to the same flags, so
//! every setting has one parser and one default.

use crate::host::PAGE_CACHE_BYTES_MIN;
use crate::schedule::Arrivals;
use crate::units::{parse_duration, parse_rate, parse_size};
use clap::builder::{PossibleValuesParser, RangedU64ValueParser, TypedValueParser};
use clap::parser::ValueSource;
use clap::{ArgAction, ArgMatches, Args, Command, FromArgMatches, ValueEnum, value_parser};
use millstream_formats::batch::Codec;
use std::ffi::OsString;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

pub(crate) const RECORD_BYTES_MAX: usize = 64 << 20;
const COUNT_MAX: u64 = 1_000_000;
/// Without idempotence, a prebuilt batch has its producer's number in the field of the epoch.
const PREBUILT_PRODUCERS_MAX: usize = 1 << 15;
/// Bounds the memory of the generator: every client has state for each partition of its topic.
const CLIENT_PARTITIONS_MAX: f64 = 20e6;

const LOAD: &str = "Load";
const TOPICS: &str = "Topics";
const RECORDS: &str = "Records";
const PRODUCERS: &str = "Producers";
const CONSUMERS: &str = "Consumers";

/// Flags that are invalid or contradict each other. The command exits with 2, as for the errors that clap finds.
#[derive(Debug)]
pub struct UsageError(String);

pub(crate) fn usage(message: impl Into<String>) -> crate::Error {
    Box::new(UsageError(message.into()))
}

impl std::fmt::Display for UsageError {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for UsageError {}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Mode {
    /// Producers, and consumers at the end of the log.
    EndToEnd,
    /// Producers only.
    Produce,
    /// Consumers read a topic once, from its start. A new topic is first filled with --backlog.
    Consume,
    /// Consumers pause until --backlog has built up, then catch up while the producers continue.
    Backlog,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum KeyDistribution {
    None,
    RoundRobin,
    Random,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum StampPlace {
    /// It replaces the first 24 bytes of the value.
    Value,
    /// The record header `bench`, which adds 31 bytes.
    Header,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Rate {
    PerSecond(f64),
    Unlimited,
}

impl Rate {
    pub(crate) fn per_second(self) -> Option<f64> {
        match self {
            Rate::PerSecond(rate) => Some(rate),
            Rate::Unlimited => None,
        }
    }
}

#[derive(Args, Clone, Debug)]
pub(crate) struct Settings {
    /// The run's name in reports [default: that of --output].
    #[arg(long)]
    pub(crate) name: Option<String>,

    /// Broker processes on this machine, to report their CPU time per record and the traffic of the disks.
    #[arg(long, value_name = "PID,...", value_delimiter = ',', value_parser = value_parser!(i32).range(1..))]
    pub(crate) broker_pid: Vec<i32>,

    /// A property of the temporary broker; may be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value)]
    pub(crate) broker_config: Vec<(String, String)>,

    /// Holds all of this machine's available memory but SIZE, so that the page cache of local brokers fills soon.
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    pub(crate) page_cache: Option<u64>,

    /// What to measure.
    #[arg(long, default_value = "end-to-end", help_heading = LOAD)]
    pub(crate) mode: Mode,

    /// Records per second of all producers together, such as 5000 or 20k, or `unlimited` for a closed loop.
    #[arg(short, long, default_value = "10000", value_parser = rate, help_heading = LOAD)]
    pub(crate) rate: Rate,

    /// How due times are spaced.
    #[arg(long, default_value = "constant", help_heading = LOAD)]
    pub(crate) arrivals: Arrivals,

    /// How long to measure. In backlog mode it counts from the end of the drain; in consume mode it is a limit.
    #[arg(short, long, default_value = "10s", value_name = "TIME", value_parser = positive_duration, help_heading = LOAD)]
    pub(crate) duration: Duration,

    /// How long to warm up [default: until the rate is stable and latency has stopped falling].
    #[arg(long, value_name = "TIME", value_parser = parse_duration, help_heading = LOAD)]
    pub(crate) warmup: Option<Duration>,

    /// Searches for the highest rate that the cluster and its disks sustain, starting at --rate, then measures it.
    #[arg(long, help_heading = LOAD)]
    pub(crate) max_rate: bool,

    /// The limit for --max-rate on the 99th percentile of end-to-end latency, or of produce latency in produce mode.
    #[arg(long, value_name = "TIME", value_parser = positive_duration, help_heading = LOAD)]
    pub(crate) p99: Option<Duration>,

    /// How long --max-rate tries each rate.
    #[arg(long, default_value = "3s", value_name = "TIME", value_parser = positive_duration, help_heading = LOAD)]
    pub(crate) trial: Duration,

    /// The unread bytes, summed over groups, with which consumers start in the consume and backlog modes.
    #[arg(long, default_value = "128MiB", value_name = "SIZE", value_parser = parse_size, help_heading = LOAD)]
    pub(crate) backlog: u64,

    /// The share of the backlog that must be read for it to count as drained.
    #[arg(long, default_value = "1", value_name = "0..1", value_parser = share, help_heading = LOAD)]
    pub(crate) drain_ratio: f64,

    /// Generator threads, of each worker if there are --workers. Each producer and each consumer runs on one of them.
    #[arg(long, default_value = "1", value_name = "N", value_parser = within(1..=1024), help_heading = LOAD)]
    pub(crate) threads: usize,

    /// Sends full batches that were built and compressed before the run, to the partitions in turn. Consumers read
    /// only batch headers, and latency is sampled once per batch.
    #[arg(long, help_heading = LOAD)]
    pub(crate) prebuilt: bool,

    /// Whether Millstream brokers are asked where each request has spent its time.
    #[arg(long, default_value = "true", value_name = "BOOL", action = ArgAction::Set, help_heading = LOAD)]
    pub(crate) traces: bool,

    /// The topic, or the prefix of several [default: a unique name]. An existing topic is used as it is, and kept.
    #[arg(short, long, value_name = "NAME", help_heading = TOPICS)]
    pub(crate) topic: Option<String>,

    /// The number of topics.
    #[arg(long, default_value = "1", value_name = "N", value_parser = within(1..=COUNT_MAX), help_heading = TOPICS)]
    pub(crate) topics: usize,

    /// Partitions per topic.
    #[arg(short, long, default_value = "16", value_name = "N", value_parser = within(1..=COUNT_MAX), help_heading = TOPICS)]
    pub(crate) partitions: usize,

    /// Produces only to the first N partitions of each topic. Consumers are still assigned all.
    #[arg(long, value_name = "N", value_parser = within(1..=COUNT_MAX), help_heading = TOPICS)]
    pub(crate) active_partitions: Option<usize>,

    /// Also creates this many partitions, in another topic, that no client uses.
    #[arg(long, default_value = "0", value_name = "N", value_parser = within(0..=COUNT_MAX), help_heading = TOPICS)]
    pub(crate) idle_partitions: usize,

    /// Replicas per partition [default: the number of brokers, at most 3].
    #[arg(long, visible_alias = "replicas", value_name = "N", value_parser = value_parser!(i16).range(1..), help_heading = TOPICS)]
    pub(crate) replication_factor: Option<i16>,

    /// A property of the new topics, such as flush.messages=1; may be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_value, help_heading = TOPICS)]
    pub(crate) topic_config: Vec<(String, String)>,

    /// Keeps the topics that this run creates.
    #[arg(long, help_heading = TOPICS)]
    pub(crate) keep_topics: bool,

    /// The size of a value, or a range such as 100..4KiB.
    #[arg(short = 's', long, default_value = "1KiB", value_name = "SIZE", value_parser = size_range, help_heading = RECORDS)]
    pub(crate) record_size: RangeInclusive<usize>,

    /// The share of each value that is zeros. The rest is random.
    #[arg(long, default_value = "0", value_name = "0..1", value_parser = share, help_heading = RECORDS)]
    pub(crate) compressibility: f64,

    /// The number of distinct values [default: enough that a batch does not repeat one].
    #[arg(long, value_name = "N", value_parser = within(1..=COUNT_MAX), help_heading = RECORDS)]
    pub(crate) payloads: Option<usize>,

    /// Sends this file as every value.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["record_size", "compressibility", "payloads"], help_heading = RECORDS)]
    pub(crate) payload_file: Option<PathBuf>,

    /// Sends each line of --payload-file as a value.
    #[arg(long, help_heading = RECORDS)]
    pub(crate) payload_lines: bool,

    /// Splits --payload-file into values at this text, which may have the escapes \t \n \r \0 \\ and \xNN.
    #[arg(long, value_name = "TEXT", value_parser = delimiter, allow_hyphen_values = true)]
    #[arg(conflicts_with = "payload_lines", help_heading = RECORDS)]
    pub(crate) payload_delimiter: Option<Box<[u8]>>,

    /// Where a record carries its due time and sequence number [default: header with --payload-file or values below
    /// 24 bytes, else value].
    #[arg(long, value_name = "WHERE", help_heading = RECORDS)]
    pub(crate) stamp: Option<StampPlace>,

    /// How keys are chosen. Records without a key fill one partition's batch at a time.
    #[arg(long, default_value = "random", value_name = "HOW", help_heading = RECORDS)]
    pub(crate) key_distribution: KeyDistribution,

    /// The number of distinct keys.
    #[arg(long, default_value = "10000", value_name = "N", value_parser = value_parser!(u64).range(1..), help_heading = RECORDS)]
    pub(crate) keys: u64,

    /// Producers per topic.
    #[arg(long, default_value = "1", value_name = "N", value_parser = within(1..=COUNT_MAX), help_heading = PRODUCERS)]
    pub(crate) producers: usize,

    /// acks: 0, 1 or all.
    #[arg(long, default_value = "all", value_parser = acks, allow_negative_numbers = true, help_heading = PRODUCERS)]
    pub(crate) acks: i16,

    /// enable.idempotence [default: true if --acks and --max-in-flight allow it].
    #[arg(long, value_name = "BOOL", help_heading = PRODUCERS)]
    pub(crate) idempotence: Option<bool>,

    /// compression.type.
    #[arg(short = 'z', long, visible_alias = "codec", default_value = "none", value_name = "CODEC", value_parser = codec(), help_heading = PRODUCERS)]
    pub(crate) compression: Codec,

    /// linger.ms. It is part of the reported latency.
    #[arg(long, default_value = "1ms", value_name = "TIME", value_parser = parse_duration, help_heading = PRODUCERS)]
    pub(crate) linger: Duration,

    /// batch.size, before compression.
    #[arg(long, default_value = "128KiB", value_name = "SIZE", value_parser = buffer_size, help_heading = PRODUCERS)]
    pub(crate) batch_size: usize,

    /// max.request.size.
    #[arg(long, default_value = "1MiB", value_name = "SIZE", value_parser = buffer_size, help_heading = PRODUCERS)]
    pub(crate) max_request_size: usize,

    /// buffer.memory. While it is full, due records wait, and the wait counts as latency.
    #[arg(long, default_value = "32MiB", value_name = "SIZE", value_parser = buffer_size, help_heading = PRODUCERS)]
    pub(crate) buffer_memory: usize,

    /// max.in.flight.requests.per.connection.
    #[arg(long, default_value = "5", value_name = "N", value_parser = within(1..=COUNT_MAX), help_heading = PRODUCERS)]
    pub(crate) max_in_flight: usize,

    /// Produces in transactions of N records, and reports the latency of commits.
    #[arg(long, value_name = "N", value_parser = value_parser!(u64).range(1..), help_heading = PRODUCERS)]
    pub(crate) transaction_records: Option<u64>,

    /// Consumers per topic and group. They share its partitions.
    #[arg(long, default_value = "1", value_name = "N", value_parser = within(1..=COUNT_MAX), help_heading = CONSUMERS)]
    pub(crate) consumers: usize,

    /// Consumer groups per topic; each reads every record. With 0, partitions are assigned without a group.
    #[arg(long, default_value = "0", value_name = "N", value_parser = within(0..=COUNT_MAX), help_heading = CONSUMERS)]
    pub(crate) groups: usize,

    /// Consumes in share groups, at least one per topic. A member acquires up to N records at a time, and accepts them
    /// with its next fetch.
    #[arg(long, value_name = "N", value_parser = within(1..=COUNT_MAX), help_heading = CONSUMERS)]
    pub(crate) share_records: Option<usize>,

    /// auto.commit.interval.ms of group members.
    #[arg(long, default_value = "5s", value_name = "TIME", value_parser = parse_duration, help_heading = CONSUMERS)]
    pub(crate) commit_interval: Duration,

    /// isolation.level [default: read_committed with --transaction-records].
    #[arg(long, value_name = "LEVEL", value_parser = ["read_uncommitted", "read_committed"], help_heading = CONSUMERS)]
    pub(crate) isolation_level: Option<String>,

    /// Whether consumers use fetch sessions.
    #[arg(long, default_value = "true", value_name = "BOOL", action = ArgAction::Set, help_heading = CONSUMERS)]
    pub(crate) fetch_sessions: bool,

    /// fetch.max.wait.ms.
    #[arg(long, default_value = "500ms", value_name = "TIME", value_parser = parse_duration, help_heading = CONSUMERS)]
    pub(crate) fetch_max_wait: Duration,

    /// fetch.min.bytes.
    #[arg(long, default_value = "1", value_name = "SIZE", value_parser = buffer_size, help_heading = CONSUMERS)]
    pub(crate) fetch_min_bytes: usize,

    /// fetch.max.bytes.
    #[arg(long, default_value = "50MiB", value_name = "SIZE", value_parser = buffer_size, help_heading = CONSUMERS)]
    pub(crate) fetch_max_bytes: usize,

    /// max.partition.fetch.bytes.
    #[arg(long, default_value = "1MiB", value_name = "SIZE", value_parser = buffer_size, help_heading = CONSUMERS)]
    pub(crate) partition_fetch_bytes: usize,
}

impl Settings {
    /// A parser of these flags alone, in which a later flag overrides an earlier one.
    pub(crate) fn command() -> Command {
        Settings::augment_args(
            Command::new("bench")
                .no_binary_name(true)
                .args_override_self(true),
        )
    }

    /// Prebuilt batches are full, and do not linger.
    pub(crate) fn effective_linger(&self) -> Duration {
        if self.prebuilt {
            Duration::ZERO
        } else {
            self.linger
        }
    }

    pub(crate) fn is_idempotent(&self) -> bool {
        self.idempotence.unwrap_or(self.allows_idempotence())
    }

    fn allows_idempotence(&self) -> bool {
        self.acks == -1 && self.max_in_flight <= 5
    }

    pub(crate) fn reads_committed(&self) -> bool {
        self.isolation_level
            .as_ref()
            .map_or(self.transaction_records.is_some(), |level| {
                level == "read_committed"
            })
    }

    /// How many times each record is consumed.
    pub(crate) fn fan_out(&self) -> usize {
        if self.mode == Mode::Produce {
            0
        } else {
            self.groups.max(1)
        }
    }

    /// The number of groups per topic.
    pub(crate) fn group_count(&self) -> usize {
        match self.share_records {
            Some(_) => self.fan_out(),
            None => self.groups.min(self.fan_out()),
        }
    }

    pub(crate) fn validate(&self) -> crate::Result<()> {
        let is_unlimited = self.rate == Rate::Unlimited;
        let clients =
            self.topics as f64 * (self.producers + self.consumers * self.fan_out()) as f64;
        let has_backlog = matches!(self.mode, Mode::Consume | Mode::Backlog);
        let rules = [
            (
                self.is_idempotent() && !self.allows_idempotence(),
                "idempotence requires --acks all and a --max-in-flight of at most 5",
            ),
            (
                self.transaction_records.is_some() && !self.is_idempotent(),
                "--transaction-records requires idempotence and --acks all",
            ),
            (
                self.prebuilt && self.transaction_records.is_some(),
                "--prebuilt cannot be combined with --transaction-records",
            ),
            (
                self.prebuilt && self.share_records.is_some(),
                "--prebuilt cannot be combined with --share-records: share groups acknowledge single records",
            ),
            (
                self.prebuilt && self.batch_size > RECORD_BYTES_MAX,
                "--prebuilt requires a --batch-size of at most 64MiB",
            ),
            (
                self.prebuilt
                    && !self.is_idempotent()
                    && self.topics * self.producers > PREBUILT_PRODUCERS_MAX,
                "--prebuilt without idempotence allows at most 32,768 producers",
            ),
            (
                self.p99.is_some() && !self.max_rate,
                "--p99 requires --max-rate",
            ),
            (
                self.max_rate && has_backlog,
                "--max-rate requires --mode end-to-end or produce",
            ),
            (
                self.max_rate && is_unlimited,
                "--max-rate requires a number as --rate",
            ),
            (
                self.mode == Mode::Backlog && is_unlimited,
                "--mode backlog requires a number as --rate",
            ),
            (
                has_backlog && self.backlog == 0,
                "--backlog must be above 0",
            ),
            (
                self.page_cache
                    .is_some_and(|bytes| bytes < PAGE_CACHE_BYTES_MIN),
                "--page-cache must be at least 512MiB",
            ),
            (self.buffer_memory == 0, "--buffer-memory must be above 0"),
            (
                self.payload_lines && self.payload_file.is_none(),
                "--payload-lines requires --payload-file",
            ),
            (
                self.payload_delimiter.is_some() && self.payload_file.is_none(),
                "--payload-delimiter requires --payload-file",
            ),
            (
                self.topic.is_none() && self.active_partitions > Some(self.partitions),
                "--active-partitions exceeds --partitions",
            ),
            (
                clients * self.partitions as f64 > CLIENT_PARTITIONS_MAX,
                "clients times partitions per topic exceeds 20 million; split the load over several runs",
            ),
        ];
        rules
            .into_iter()
            .find(|(is_broken, _)| *is_broken)
            .map_or(Ok(()), |(_, message)| Err(usage(message)))
    }
}

/// The [`Settings`] that the user gave on the command line: each flag's name, and the whole argument.
pub(crate) struct Flags(pub(crate) Vec<(String, OsString)>);

impl FromArgMatches for Flags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Flags, clap::Error> {
        let mut flags = Vec::new();
        for flag in Settings::command().get_arguments() {
            let (id, name) = (flag.get_id().as_str(), flag.get_long().unwrap_or_default());
            let is_given = matches.value_source(id) == Some(ValueSource::CommandLine);
            for value in matches
                .get_raw(id)
                .filter(|_| is_given)
                .into_iter()
                .flatten()
            {
                let mut argument = OsString::from(format!("--{name}"));
                if flag.get_action().takes_values() {
                    argument.extend(["=".as_ref(), value]);
                }
                flags.push((name.to_owned(), argument));
            }
        }
        Ok(Flags(flags))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Flags::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for Flags {
    fn augment_args(command: Command) -> Command {
        Settings::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Settings::augment_args_for_update(command)
    }
}

fn within(range: RangeInclusive<u64>) -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(range)
}

/// Parses the name of a codec.
pub fn codec() -> impl TypedValueParser<Value = Codec> {
    let codecs = || (0..).map_while(Codec::from_id);
    PossibleValuesParser::new(codecs().map(Codec::name)).try_map(move |name| {
        codecs()
            .find(|codec| codec.name() == name)
            .ok_or("unknown codec")
    })
}

fn rate(text: &str) -> Result<Rate, &'static str> {
    if text == "unlimited" {
        return Ok(Rate::Unlimited);
    }
    parse_rate(text)
        .map(Rate::PerSecond)
        .ok_or("expected records per second from 0.1 to 1000M, or `unlimited`")
}

/// Parses a value of `acks`.
pub fn acks(text: &str) -> Result<i16, &'static str> {
    match text {
        "all" | "-1" => Ok(-1),
        "0" => Ok(0),
        "1" => Ok(1),
        _ => Err("expected 0, 1 or all"),
    }
}

pub(crate) fn share(text: &str) -> Result<f64, &'static str> {
    text.parse()
        .ok()
        .filter(|share| (0.0..=1.0).contains(share))
        .ok_or("expected a number from 0 to 1")
}

fn positive_duration(text: &str) -> Result<Duration, String> {
    Some(parse_duration(text)?)
        .filter(|time| !time.is_zero())
        .ok_or_else(|| "must be above 0".into())
}

fn buffer_size(text: &str) -> Result<usize, String> {
    i32::try_from(parse_size(text)?)
        .map(|bytes| bytes as usize)
        .map_err(|_| "must be below 2GiB".into())
}

fn size_range(text: &str) -> Result<RangeInclusive<usize>, String> {
    let (low, high) = text.split_once("..").unwrap_or((text, text));
    match parse_size(low)? as usize..=parse_size(high)? as usize {
        range if range.is_empty() => Err("the range is empty".into()),
        range if *range.end() > RECORD_BYTES_MAX => Err("must be at most 64MiB".into()),
        range => Ok(range),
    }
}

fn delimiter(text: &str) -> Result<Box<[u8]>, String> {
    crate::escapes::separator(text).map(Box::from)
}

/// Parses `key=value`. The key is trimmed and must not be empty.
pub fn key_value(text: &str) -> Result<(String, String), String> {
    let (key, value) = text
        .split_once('=')
        .filter(|(key, _)| !key.trim().is_empty())
        .ok_or("not of the form key=value")?;
    Ok((key.trim().to_owned(), value.to_owned()))
}
