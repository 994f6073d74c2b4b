//! `millstream consume`: the records of topics, by partition or as a member of a group.

mod decode;
mod fetch;
mod format;
mod member;
mod printer;
mod range;
pub(super) mod schemas;
mod share;
mod template;
mod topics;
mod truncation;

use super::client::{At, Client, Connect, TopicState};
use super::failure::{Failure, warn};
use super::output::Out;
use super::{text, time};
use clap::{ArgGroup, Args, ValueEnum};
use decode::Decoding;
use fetch::{Reader, Which};
use member::Protocol;
use millstream::sorted::SortedMap;
use millstream::sys::clock;
use millstream::types::Offset;
use millstream_client::internal::FetchPosition;
use millstream_schemas::{Decoder, Format};
use printer::Printer;
use range::{Place, Range};
use schemas::SchemaOptions;
use template::{Column, Template};
use topics::{Subscription, Topics};

/// Consumes topics and prints their records until interrupted.
#[derive(Args)]
#[command(group = ArgGroup::new("any_group").args(["group", "share_group"]))]
pub struct Consume {
    #[command(flatten)]
    connect: Connect,

    /// The topics.
    #[arg(value_name = "TOPIC", required_unless_present_any = ["topic", "include"])]
    topics: Vec<String>,

    /// Kafka's spelling of a topic.
    #[arg(long, hide = true)]
    topic: Vec<String>,

    /// The topics are regular expressions for whole names. Matching topics that are created later are read too.
    #[arg(short, long)]
    regex: bool,

    /// Kafka's spelling of a pattern.
    #[arg(long, hide = true, conflicts_with_all = ["topics", "topic"])]
    include: Option<String>,

    /// Only these partitions.
    #[arg(
        short,
        long,
        alias = "partitions",
        value_name = "NUMBER",
        value_delimiter = ',',
        conflicts_with = "group"
    )]
    partition: Vec<i32>,

    /// Join this consumer group, read the assigned partitions from the committed offsets, and commit what is printed.
    /// Ctrl-C leaves the group.
    #[arg(short, long, value_name = "GROUP", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    group: Option<String>,

    /// Join this share group, and accept each record once it is printed. The group's properties, such as
    /// share.auto.offset.reset, decide where it starts and what it reads.
    #[arg(
        long,
        value_name = "GROUP",
        value_parser = clap::builder::NonEmptyStringValueParser::new(),
        conflicts_with_all = ["group", "partition", "from", "from_beginning", "until", "key", "isolation", "read_committed"]
    )]
    share_group: Option<String>,

    /// Reject each printed record instead of accepting it. It goes to the group's dead-letter topic, if there is one.
    #[arg(long, requires = "share_group", conflicts_with = "release")]
    reject: bool,

    /// Release each printed record instead of accepting it. It is delivered again, also to this command, and is given up
    /// at the group's share.delivery.count.limit, so this needs --count.
    #[arg(long, requires = "share_group", requires = "count")]
    release: bool,

    /// The group protocol: consumer (KIP-848), classic, or auto for consumer if the broker and the group support it
    /// [default: group.protocol of --command-config, or auto].
    #[arg(long, value_enum, requires = "group", hide_possible_values = true)]
    group_protocol: Option<Protocol>,

    /// The start position; with --group, used only if no offset is committed. One of beginning, end, an offset, -N for
    /// N records before the end, or a time: 2026-11-22T10:00:00Z, @1800000000000 (ms since 1970) or -2h (two hours
    /// ago). A range as in rpk, 5:10 or @-2h:-1h, also sets --until [default: with --group, auto.offset.reset of
    /// --command-config; else beginning].
    #[arg(short = 'o', long, alias = "offset", value_name = "PLACE", value_parser = Range::parse, allow_hyphen_values = true)]
    from: Option<Range>,

    /// The same as --from beginning.
    #[arg(long, conflicts_with = "from")]
    from_beginning: bool,

    /// Stop before this position, which is written as for --from. It implies --exit, so it never waits for new
    /// records. A group commits nothing beyond it.
    #[arg(long, value_name = "PLACE", value_parser = Place::parse, allow_hyphen_values = true)]
    until: Option<Place>,

    /// Print only the records with this key; repeatable. Escapes such as \xNN work, and a decoded key also matches as
    /// it is printed. With --group, this needs --commit-unprinted.
    #[arg(short, long, value_name = "KEY", value_parser = text::unescape, allow_negative_numbers = true)]
    key: Vec<Bytes>,

    /// Let the group move past records that are not printed: those with other keys than --key, or all if --format has
    /// no placeholder. The group does not get them again.
    #[arg(long, requires = "any_group")]
    commit_unprinted: bool,

    /// Exit at the current end of each assigned partition; in a share group, when there is nothing to acquire.
    #[arg(short, long)]
    exit: bool,

    /// Exit after printing this many records.
    #[arg(short = 'n', long, aliases = ["max-messages", "num"], value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,

    /// Columns to print before each value.
    #[arg(
        short,
        long,
        value_enum,
        value_delimiter = ',',
        value_name = "COLUMN,..."
    )]
    show: Vec<Column>,

    /// The text between key and value.
    #[arg(short = 'K', long, default_value = "\\t", value_name = "TEXT", value_parser = text::unescape)]
    key_separator: Bytes,

    /// json, or a template for each record: %t topic, %p partition, %o offset, %T or %d timestamp in ms, %i timestamp
    /// as date and time, %k key, %K key length, %s or %v value, %S or %V value length, %h headers, %H their number.
    /// %k{hex} and %v{base64} encode the bytes, and %h{%k=%v;} repeats for each header. Escapes such as \n work.
    #[arg(short, long, value_name = "TEMPLATE", conflicts_with_all = ["show", "key_separator"], value_parser = record_format)]
    format: Option<RecordFormat>,

    /// The text to print for a null key or value.
    #[arg(long, default_value = "", value_name = "TEXT", value_parser = text::unescape)]
    null: Bytes,

    /// The isolation level; committed skips aborted records and stops at the last stable offset [default:
    /// isolation.level of --command-config, or uncommitted].
    #[arg(long, alias = "isolation-level", value_enum)]
    isolation: Option<Isolation>,

    /// rpk's spelling of --isolation committed.
    #[arg(long, hide = true, conflicts_with = "isolation")]
    read_committed: bool,

    /// Decode keys and values by the schemas that they name, and those of __consumer_offsets and __share_group_state.
    /// What does not decode is printed as hex, and the exit status is 1. Implied by --schema-registry and --schema-topic.
    #[arg(long, alias = "use-schema-registry", help_heading = "Schemas")]
    decode: bool,

    #[command(flatten)]
    schemas: SchemaOptions,
}

/// What clap makes of text with escapes; an alias, or it would look for several values.
type Bytes = std::vec::Vec<u8>;

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Isolation {
    #[value(alias = "read_uncommitted")]
    Uncommitted,
    #[value(alias = "read_committed")]
    Committed,
}

/// The value of `--format`.
#[derive(Clone)]
enum RecordFormat {
    Json,
    Template(Template),
}

impl Consume {
    pub fn run(mut self) -> Result<(), Failure> {
        self.settle_range()?;
        self.isolation = self
            .isolation
            .or(self.read_committed.then_some(Isolation::Committed));
        self.apply_properties();
        let mut printer = self.printer()?;
        self.check_commits(&printer)?;
        let topics = Topics::new(Client::new(&self.connect), self.subscription()?);
        if let Some(group) = &self.group {
            return self.run_as_member(group, topics, printer);
        }
        if let Some(group) = &self.share_group {
            return self.run_in_share_group(group, topics, printer);
        }
        let which = match self.partition.is_empty() {
            true => Which::All,
            false => Which::Named,
        };
        let mut reader = Reader::new(topics, which, self.until, self.is_committed());
        for topic in self.resolve(&mut reader.topics)? {
            self.add(&mut reader, topic, self.start())?;
        }
        let is_endless = reader.topics.subscription.is_pattern() && !self.exit;
        while is_endless || !reader.fetcher.is_done() {
            let matching = is_endless.then(|| reader.topics.match_again()).flatten();
            for topic in matching.into_iter().flatten() {
                if reader.fetcher.topic_mut(&topic.name).is_none() {
                    match self.add(&mut reader, topic, Place::BEGINNING) {
                        Err(failure) if failure.is_missing() => {}
                        added => added?,
                    }
                }
            }
            let flow = reader.round(&mut printer);
            // What was read before a failure is shown.
            printer.flush()?;
            if flow?.is_break() {
                break;
            }
        }
        printer.result()
    }

    /// Moves the end of a range from `from` to `until`, and checks it.
    fn settle_range(&mut self) -> Result<(), Failure> {
        if self.from_beginning {
            self.from = Some(Range::starting_at(Place::BEGINNING));
        }
        if let Some(end) = self.from.as_mut().and_then(|range| range.end.take())
            && self.until.replace(end).is_some()
        {
            return Err(Failure::new("both --from and --until name an end"));
        }
        let Some(until) = self.until else {
            return Ok(());
        };
        self.exit = true;
        if until.is_never_after(self.start()) {
            return Err(Failure::new("the end is not after the start")
                .advise("the end is exclusive, so 5:6 is the record at offset 5"));
        }
        if let Place::At(At::Time(time)) = until
            && time > clock().wall
        {
            let time = time::format(time);
            warn(format!(
                "{time} is in the future; only the records that exist now are read"
            ));
        }
        Ok(())
    }

    /// Refuses to take records from a group without printing them, unless that is asked for.
    fn check_commits(&self, printer: &Printer) -> Result<(), Failure> {
        let group = self.group.as_ref().or(self.share_group.as_ref());
        let Some(group) = group.filter(|_| !self.commit_unprinted && !self.release) else {
            return Ok(());
        };
        let (cause, remedy) = if printer.is_constant() {
            let remedy = "use --format json or a placeholder such as %v";
            ("--format has no placeholder", remedy)
        } else if !self.key.is_empty() {
            ("--key skips the other keys", "leave out --group")
        } else {
            return Ok(());
        };
        let failure = Failure::new(format!(
            "{cause}, so group '{group}' would move past records that are not printed"
        ));
        Err(failure.advise(format!("{remedy}, or add --commit-unprinted")))
    }

    fn subscription(&self) -> Result<Subscription, Failure> {
        let names = self.topics.iter().chain(&self.topic).chain(&self.include);
        match self.regex || self.include.is_some() {
            true => Subscription::of_patterns(&names.collect::<Vec<_>>()),
            false => Ok(Subscription::Names(names.cloned().collect())),
        }
    }

    /// The topics at the start. Without --exit, a pattern may wait for its first.
    fn resolve(&self, topics: &mut Topics) -> Result<Vec<TopicState>, Failure> {
        let found = topics.subscription.resolve(&mut topics.client)?;
        let none =
            Failure::missing("no topic matches").advise("a pattern must match the whole name");
        match (found.is_empty(), self.exit) {
            (true, true) => return Err(none),
            (true, false) => warn(none),
            (false, _) => {}
        }
        Ok(found)
    }

    /// Starts to read a topic without a group.
    fn add(&self, reader: &mut Reader, mut topic: TopicState, from: Place) -> Result<(), Failure> {
        let partitions = match self.partition.is_empty() {
            true => topic.indexes().collect(),
            false => self.partition.clone(),
        };
        let client = &mut reader.topics.client;
        let mut places = self.places(client, &mut topic, &partitions, from)?;
        if from == self.start() {
            self.check_places(&topic.name, &places)?;
        }
        if let Some(until) = self.until {
            until.limit(client, &mut topic, &mut places, self.is_committed())?;
        }
        reader.fetcher.insert(topic, places);
        Ok(())
    }

    /// Fills in options from `--command-config`. Its `group.id` is left out: borrowing an application's file must not take
    /// that application's partitions and commit its offsets.
    fn apply_properties(&mut self) {
        if self.share_group.is_some() {
            return;
        }
        let connect = &self.connect;
        self.isolation = connect.setting(self.isolation, "isolation.level", |level| {
            Isolation::from_str(level.to_ascii_lowercase().strip_prefix("read_")?, true).ok()
        });
        let Some(group) = &self.group else {
            return;
        };
        connect.setting(Some(group.clone()), "group.id", |id| Some(id.to_owned()));
        self.group_protocol = connect.setting(self.group_protocol, "group.protocol", |name| {
            Protocol::from_str(name, true).ok()
        });
        self.from = connect.setting(self.from, "auto.offset.reset", |reset| {
            match reset.to_ascii_lowercase().as_str() {
                "earliest" | "smallest" | "beginning" => Some(Range::starting_at(Place::BEGINNING)),
                "latest" | "largest" | "end" => Some(Range::starting_at(Place::END)),
                _ => None,
            }
        });
    }

    fn printer(&self) -> Result<Printer, Failure> {
        let default = match self.decode || self.schemas.names_registry() {
            true => Format::Auto,
            false => Format::Raw,
        };
        let (formats, framing) = (self.schemas.formats(&default)?, self.schemas.framing());
        let is_schema = |it: &Format| matches!(it, Format::Schema(..) | Format::Registered(..));
        if framing.is_some() && !formats.iter().flatten().any(is_schema) {
            return Err(Failure::new("--framing needs a chosen schema")
                .advise("add --value-schema or --key-schema"));
        }
        let decoding = formats.map(|[key, value]| {
            let catalog = self.schemas.catalog(&self.connect)?;
            Ok::<_, Failure>(Decoding::new(Decoder {
                catalog,
                key,
                value,
                framings: [framing; 2],
            }))
        });
        let template = match &self.format {
            Some(RecordFormat::Template(template)) => template.clone(),
            Some(RecordFormat::Json) | None => Template::columns(&self.show, &self.key_separator),
        };
        let is_json = self.connect.json || matches!(self.format, Some(RecordFormat::Json));
        Ok(Printer {
            decoding: decoding.transpose()?,
            out: Out::new(is_json),
            keys: self.key.iter().cloned().collect(),
            template: template.null(&self.null),
            left: self.count.unwrap_or(u64::MAX),
            line: Vec::new(),
        })
    }

    fn is_committed(&self) -> bool {
        self.isolation == Some(Isolation::Committed)
    }

    fn start(&self) -> Place {
        self.from.map_or(Place::BEGINNING, |range| range.start)
    }

    /// Whether there is anything to read up to the ends. An offset beyond all of them is a mistake that
    /// nothing else would tell; some partitions may have fewer records than others. So is a time to come.
    fn check_places(
        &self,
        topic: &str,
        places: &SortedMap<i32, FetchPosition>,
    ) -> Result<(), Failure> {
        let offset = match self.start() {
            Place::Offset(offset) => offset,
            Place::At(At::Time(time)) if time > clock().wall => {
                let is_at_end = |place: &FetchPosition| place.end == Some(place.next);
                return match !places.is_empty() && places.values().all(is_at_end) {
                    true => Err(Failure::new(format!(
                        "'{topic}' has no record from {} on: that time is still to come",
                        time::format(time)
                    ))),
                    false => Ok(()),
                };
            }
            Place::At(_) | Place::BeforeEnd(_) => return Ok(()),
        };
        let is_beyond = |place: &FetchPosition| place.end.is_some_and(|end| offset > end);
        if places.is_empty() || !places.values().all(is_beyond) {
            return Ok(());
        }
        let ends = places.values().filter_map(|place| place.end);
        let failure = Failure::new(format!(
            "'{topic}' has no offset {offset}: it ends before {}",
            ends.max().expect("all have one")
        ));
        Err(match offset.0 >= YEAR_2001_MS {
            true => failure.advise(format!("--from @{offset} is that time in ms since 1970")),
            false => failure.advise("--from beginning and --from end are always there"),
        })
    }

    /// Where each of these partitions is read from, and with --exit the end of its log.
    fn places(
        &self,
        client: &mut Client,
        topic: &mut TopicState,
        partitions: &[i32],
        from: Place,
    ) -> Result<SortedMap<i32, FetchPosition>, Failure> {
        let mut ask = |at: At| {
            let wanted: SortedMap<i32, At> = partitions.iter().map(|it| (*it, at)).collect();
            client.await_offsets(topic, &wanted, self.is_committed())
        };
        let ends = ask(At::Latest)?;
        let end = |index: i32| ends[&index].offset.unwrap_or(Offset(0));
        let starts = match from {
            Place::At(At::Latest) | Place::Offset(_) => SortedMap::new(),
            Place::At(at) => ask(at)?,
            Place::BeforeEnd(_) => ask(At::Earliest)?,
        };
        let place = |index: i32| {
            let start = starts.get(&index).and_then(|it| it.offset);
            let next = match from {
                Place::Offset(offset) => offset,
                // Nothing is that new: what comes next will be.
                Place::At(_) => start.unwrap_or(end(index)),
                Place::BeforeEnd(count) => start.unwrap_or(Offset(0)).max(end(index).plus(-count)),
            };
            let end = self.exit.then(|| end(index));
            let has_moved = false;
            let place = FetchPosition {
                next,
                end,
                has_moved,
                epoch: None,
            };
            (index, place)
        };
        Ok(partitions.iter().map(|index| place(*index)).collect())
    }
}

/// Offsets from here on are rather times in ms.
const YEAR_2001_MS: i64 = 1_000_000_000_000;

fn record_format(text: &str) -> Result<RecordFormat, String> {
    match text {
        "json" => Ok(RecordFormat::Json),
        _ => Template::parse(&text::unescape(text)?).map(RecordFormat::Template),
    }
}
