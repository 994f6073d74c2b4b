//! The scenarios and their cases. Their names are released.

use crate::bare::Kind;
use crate::case::{Case, Stall, Work};
use millstream_bench::internal::requests::{
    Corpus, Load, Pace, Producers, Readers, Set, Spread, Until, Way,
};
use millstream_bench::schedule::Arrivals;
use millstream_formats::batch::Codec;

const KIB: usize = 1 << 10;
const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

pub struct Scenario {
    pub name: &'static str,
    pub title: &'static str,
    /// Whether each round has all of its cases, because they are compared with each other.
    pub interleaves: bool,
    pub plot: Plot,
    pub cases: Vec<Case>,
}

/// What is drawn besides the latency of each open loop.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Plot {
    Nothing,
    /// Throughput and CPU time by request size: one plot for the cases with each of these prefixes.
    BySize(&'static [&'static str]),
    OverTime,
}

/// In the order of the report.
#[rustfmt::skip]
pub fn all() -> Vec<Scenario> {
    use Plot::{BySize, Nothing, OverTime};
    let scenario = |name, title, interleaves, plot, cases| Scenario { name, title, interleaves, plot, cases };
    vec![
        scenario("goals", "The shapes of the goals", false, Nothing, goals()),
        scenario("stall", "A stall shows in the open loop's percentiles", false, OverTime, vec![stall()]),
        scenario("a", "100 partitions, 1 KiB records, 4 producers and 4 consumers, acks=all", false, Nothing, vec![end_to_end("a", 10), end_to_end("a", 50)]),
        scenario("b", "The same with flush.messages=1: acknowledged after its fdatasync", false, Nothing, vec![flushed(10), flushed(50)]),
        scenario("c", "Records with keys, 100 partitions: few records in each batch", false, Nothing, vec![keyed(4, 50), keyed(50, 5)]),
        scenario("d", "100-byte records at the highest rate", false, Nothing, vec![small_records("d-acks0", 0), small_records("d-acks1", 1), small_records("d-acksall", -1)]),
        scenario("e", "A cold backlog drained while producers and tail consumers run at 80 % load", false, OverTime, vec![backlog()]),
        scenario("f", "Segment rolls under load", true, OverTime, vec![rolls("f-rolls", 16), rolls("f-none", 1024)]),
        scenario("retention", "Deletion and compaction of old segments under load", true, OverTime, retention()),
        scenario("g", "10,000 idle partitions beside (a)", false, Nothing, vec![beside_idle()]),
        scenario("h", "Start and kill -9 to the first acknowledged record", false, Nothing, vec![startup("h", 1, 2), startup("h", 1000, 1), startup("h", 10_000, 0)]),
        scenario("i", "Record sets in gzip, snappy, lz4, zstd", false, Nothing, codecs()),
        scenario("j", "Requests of 1 KiB by connections and requests in flight", false, Nothing, pipelining()),
        scenario("k-hot", "Hot fetches by size and consumers", false, BySize(&["k-hot-1x", "k-hot-4x", "k-hot-16x", "k-hot-64x"]), hot_fetches()),
        scenario("k-cold", "Cold fetches by size and consumers", false, BySize(&["k-cold-1x", "k-cold-16x"]), cold_fetches()),
        scenario("k-fan", "One producer fanned out to 16 consumers", false, Nothing, vec![fan_out()]),
        scenario("l", "Produce by the size of record sets", false, BySize(&["l-16x"]), [16, 64, 256, 1024].map(|kib| large(&format!("l-16x{kib}k"), 16, kib, 2)).into()),
        scenario("partitions", "What a request costs by partitions", true, Nothing, [1, 100, 10_000].map(partitions).into()),
        scenario("connections", "What a request costs by connections", true, Nothing, [1, 10, 100, 1000, 5000].map(connections).into()),
        scenario("shards", "A request across shards against a local one", true, Nothing, vec![shards("shards-even", 0), shards("shards-odd", 1)]),
        scenario("segments", "A fetch at the start and at the end of a log of many segments", true, Nothing, vec![segments("segments-first", 0), segments("segments-last", 9999)]),
    ]
}

/// The scenario of `perf compare`. Brokers are watched from their start under its first case.
pub fn compare() -> Scenario {
    let cases = [
        small("compare-64x1k", 64, 1),
        large("compare-16x16k", 16, 16, 2),
        hot_fetch("compare-fetch-16x256k", 16, 256),
        small_records("compare-100-bytes", -1),
        at_rate("compare-open-5k", 5000.0, 2.0),
        Case::new(
            "compare-rest",
            "nobody asks for anything",
            Work::Rest { seconds: 2.0 },
        ),
    ];
    Scenario {
        name: "compare",
        title: "Beside Apache Kafka, both warm",
        interleaves: true,
        plot: Plot::Nothing,
        cases: cases
            .map(|case| case.with_load(|load| load.measure.seconds = 2.0))
            .into(),
    }
}

pub fn goals() -> Vec<Case> {
    vec![
        single("one-spinning", 100, Kind::Echo),
        single("one-sleeping", 0, Kind::Echo),
        single("one-spinning-append", 100, Kind::Append),
        single("one-sleeping-append", 0, Kind::Append),
        small("64x1k", 64, 1),
        small("64x1k-5", 64, 5),
        large("16x16k", 16, 16, 2),
        large("16x64k", 16, 64, 3),
        large("4x0.9m", 4, 900, 3),
        hot_fetch("fetch-16x256k", 16, 256),
        hot_fetch("fetch-16x64k", 16, 64),
        at_rate("open-5k", 5000.0, 4.0),
        at_rate("open-20k", 20_000.0, 3.0),
        startup("start", 4000, 3),
    ]
}

pub fn records(count: usize, value_bytes: usize) -> Set {
    Set::Records { count, value_bytes }
}

/// Makes the producers an open loop of this many requests per second.
fn open(case: Case, per_s: f64) -> Case {
    let arrivals = Arrivals::Poisson;
    case.with_load(|load| load.warm_up.seconds = 1.0)
        .with_producers(|producers| {
            (producers.in_flight, producers.pace) = (5, Pace::Open { per_s, arrivals })
        })
}

/// Adds consumers at the end of the log.
pub fn tailed(case: Case, tails: usize) -> Case {
    case.with_load(|load| load.tails = tails)
        .with_producers(|producers| producers.is_stamped = true)
}

/// Limits a closed loop by bytes too, so that the logs stay in the page cache and the disk does not decide.
fn bounded(case: Case, bytes: u64) -> Case {
    case.with_load(|load| (load.warm_up.bytes, load.measure.bytes) = (Some(bytes / 4), Some(bytes)))
}

fn timed(case: Case, warm_up_s: f64, seconds: f64) -> Case {
    case.with_load(|load| (load.warm_up.seconds, load.measure.seconds) = (warm_up_s, seconds))
}

/// Slices that are short enough for a plot over time.
fn finely_sliced(case: Case) -> Case {
    case.with_load(|load| load.slice_ms = 100)
}

pub fn reading(name: &str, title: &str, partitions: i32, readers: Readers) -> Case {
    let mut load = Load::new(partitions);
    load.readers = Some(readers);
    Case::new(name, title, Work::Load(load))
}

/// One request at a time. If the server spins, the generator does too.
fn single(name: &str, spin_us: u64, kind: Kind) -> Case {
    let how = if spin_us > 0 { "spin" } else { "sleep" };
    let title = format!("1 connection, 1 KiB, closed loop, both sides {how}");
    let case = Case::producing(name, title, 1, Producers::closed(1, records(1, KIB)))
        .with_load(|load| load.spin_us = (spin_us == 0).then_some(0))
        .property("shard.spin.us", spin_us)
        .limit(kind, spin_us);
    match kind {
        Kind::Append => case
            .with(|case| case.title += ", beside a limit that appends")
            .peer_rounds(0),
        Kind::Echo | Kind::Sendfile => case,
    }
}

fn small(name: &str, connections: usize, in_flight: usize) -> Case {
    let mut title = format!("{connections} connections, 1 KiB, closed loop");
    if in_flight > 1 {
        title += &format!(", {in_flight} in flight");
    }
    Case::producing(
        name,
        title,
        4,
        Producers::closed(connections, records(1, KIB)),
    )
    .with_producers(|producers| producers.in_flight = in_flight)
    .limit(Kind::Append, 0)
}

fn large(name: &str, connections: usize, kib: usize, gib: u64) -> Case {
    let title = format!("{connections} connections, sets of {kib} KiB, closed loop");
    let case = Case::producing(
        name,
        title,
        4,
        Producers::closed(connections, Set::Bytes(kib * KIB)),
    );
    timed(bounded(case, gib * GIB), 1.0, 3.0).limit(Kind::Append, 0)
}

/// The log is larger than a CPU's caches, and well within memory.
fn hot_fetch(name: &str, connections: usize, kib: usize) -> Case {
    let title = format!("hot fetch, {connections} consumers, {kib} KiB");
    let case = reading(
        name,
        &title,
        1,
        Readers::closed(connections, kib * KIB, Way::Around),
    );
    timed(bounded(case, 4 * GIB), 0.3, 1.0)
        .limit(Kind::Sendfile, 0)
        .fill(kib.min(1024) * KIB, 256 * MIB, 0)
}

fn at_rate(name: &str, per_s: f64, seconds: f64) -> Case {
    let title = format!("{per_s} requests of 1 KiB a second, open loop, 16 connections");
    let case = Case::producing(name, title, 4, Producers::closed(16, records(1, KIB)));
    timed(open(case, per_s), 1.0, seconds).limit(Kind::Append, 0)
}

pub fn startup(prefix: &str, partitions: i32, peer_rounds: usize) -> Case {
    let title = format!(
        "{partitions} partitions of a record: memory, start to the first record acknowledged"
    );
    Case::new(
        format!("{prefix}-{partitions}"),
        title,
        Work::Starts { partitions },
    )
    .peer_rounds(peer_rounds)
}

fn stall() -> Case {
    let mut case = finely_sliced(at_rate("open-5k-stall", 5000.0, 4.0));
    case.title += ", the server stopped for 200 ms";
    case.stall = Some(Stall { at_s: 2.0, ms: 200 });
    case.peer_rounds(1)
}

/// Records of 1 KiB over 100 partitions. The warm-up covers each partition's first append, which creates its files.
fn rated(
    name: String,
    title: String,
    connections: usize,
    count: usize,
    records_per_s: usize,
) -> Case {
    let case = Case::producing(
        name,
        title,
        100,
        Producers::closed(connections, records(count, KIB)),
    );
    let case = tailed(open(case, (records_per_s / count) as f64), 4);
    timed(case, 2.0, 1.5).with_producers(|producers| producers.acks = -1)
}

/// A request has the 10 records that a linger of 1 ms gathers at 10,000 records/s.
fn end_to_end(prefix: &str, thousands: usize) -> Case {
    let per_s = thousands * 1000;
    let title =
        format!("100 partitions, 4 producers, 4 consumers, {per_s} records of 1 KiB a second");
    rated(format!("{prefix}-{thousands}k"), title, 4, 10, per_s)
}

fn flushed(thousands: usize) -> Case {
    end_to_end("b", thousands)
        .topic("flush.messages", 1)
        .peer_rounds(3)
}

fn keyed(connections: usize, count: usize) -> Case {
    let title = format!("50,000 records a second with keys, {connections} producers");
    rated(
        format!("c-{connections}"),
        title,
        connections,
        count,
        50_000,
    )
    .with_producers(|producers| producers.spread = Spread::Keys(10_000))
}

fn beside_idle() -> Case {
    let mut case = end_to_end("g", 10);
    case.idle_partitions = 10_000;
    case.title += ", beside 10000 idle partitions";
    case.peer_rounds(1)
}

/// 140 records fill the default `batch.size` of Kafka's Java producer.
fn small_records(name: &str, acks: i16) -> Case {
    let title = format!("100-byte records, 140 to a set, 8 producers, acks={acks}");
    let case = Case::producing(name, title, 16, Producers::closed(8, records(140, 100)));
    bounded(case, 2 * GIB)
        .with_producers(|producers| (producers.acks, producers.in_flight) = (acks, 5))
}

/// The backlog is read at a fixed rate, which leaves the generator's core time for the tail consumers.
fn backlog() -> Case {
    let title = "1 GiB of cold backlog read at 200 MB/s from the third second on, at 80 % load";
    let readers = Readers {
        pace: Pace::Open {
            per_s: 200.0,
            arrivals: Arrivals::Constant,
        },
        after_s: 3.0,
        ..Readers::closed(4, 256 * KIB, Way::Drain)
    };
    let case = Case::producing(
        "e-backlog",
        title,
        16,
        Producers::closed(16, records(8, KIB)),
    )
    .with_producers(|producers| (producers.acks, producers.in_flight) = (-1, 5))
    .with_load(|load| load.readers = Some(readers));
    let mut case = finely_sliced(timed(tailed(case, 4), 0.4, 10.0));
    let load = case.load().expect("the case produces").clone();
    case.work = Work::ShareOfMost { share: 0.8, load };
    case.is_cold = true;
    case.fill(64 * KIB, GIB / 16, 0).peer_rounds(3)
}

/// 82 MB/s, which rolls five segments of 16 MiB a second.
fn rolls(name: &str, segment_mib: u64) -> Case {
    let title = format!("5000 sets of 16 KiB a second into segments of {segment_mib} MiB");
    let case = Case::producing(name, title, 4, Producers::closed(16, Set::Bytes(16 * KIB)));
    finely_sliced(timed(tailed(open(case, 5000.0), 1), 1.0, 5.0))
        .topic("segment.bytes", segment_mib * MIB)
}

/// 16 MB/s of keyed records into segments of 2 MiB: eight rolls a second, and as many deletions.
fn retention() -> Vec<Case> {
    let case = |name: &str, title: &str| {
        let case = Case::producing(name, title, 4, Producers::closed(4, records(32, KIB)))
            .with_producers(|producers| {
                (producers.acks, producers.spread) = (-1, Spread::Keys(10_000))
            });
        finely_sliced(timed(tailed(open(case, 500.0), 2), 3.0, 10.0))
            .topic("cleanup.policy", "compact,delete")
            .topic("segment.bytes", 2 * MIB)
            .topic("file.delete.delay.ms", 0)
            .peer_rounds(0)
    };
    vec![
        case("retention-none", "nothing is deleted or compacted")
            .property("log.cleaner.enable", false),
        case("retention-both", "segments are compacted and deleted")
            .topic("retention.bytes", 8 * MIB)
            .topic("min.cleanable.dirty.ratio", 0)
            .property("log.retention.check.interval.ms", 100)
            .property("log.initial.task.delay.ms", 100)
            .property("log.cleaner.backoff.ms", 100),
    ]
}

fn codecs() -> Vec<Case> {
    let compressible = (0..)
        .map_while(Codec::from_id)
        .map(|codec| (codec, Corpus::Compressible));
    let random = [Codec::Lz4, Codec::Zstd].map(|codec| (codec, Corpus::Random));
    let case = |(codec, corpus)| {
        let words = format!("{codec:?} {corpus:?}").to_lowercase();
        let name = format!("i-{}", words.replace(' ', "-"));
        let title = format!("sets of 64 records of 1 KiB, {words}");
        let case = Case::producing(name, title, 4, Producers::closed(16, records(64, KIB)))
            .with_producers(|producers| (producers.codec, producers.corpus) = (codec, corpus));
        bounded(case, 2 * GIB).peer_rounds(2)
    };
    compressible.chain(random).map(case).collect()
}

fn grid(rows: &[usize], columns: &[usize], case: impl Fn(usize, usize) -> Case) -> Vec<Case> {
    let cells = rows
        .iter()
        .flat_map(|row| columns.iter().map(move |column| (*row, *column)));
    cells.map(|(row, column)| case(row, column)).collect()
}

fn pipelining() -> Vec<Case> {
    grid(&[1, 8, 64, 512, 5000], &[1, 5], |connections, in_flight| {
        let case = small(
            &format!("j-{connections}x{in_flight}"),
            connections,
            in_flight,
        );
        // Apache Kafka takes two minutes to accept 5,000 connections.
        timed(case, 0.4, 1.0).peer_rounds(if connections == 5000 { 1 } else { 2 })
    })
}

fn hot_fetches() -> Vec<Case> {
    grid(
        &[1, 4, 16, 64],
        &[4, 16, 64, 256, 1024, 8192],
        |consumers, kib| {
            let case = hot_fetch(&format!("k-hot-{consumers}x{kib}k"), consumers, kib);
            case.peer_rounds(if consumers == 16 { 2 } else { 0 })
        },
    )
}

/// The log is read once, so there is no warm-up.
fn cold_fetches() -> Vec<Case> {
    grid(&[1, 16], &[64, 256, 1024, 8192], |consumers, kib| {
        let name = format!("k-cold-{consumers}x{kib}k");
        let title = format!("cold fetch, {consumers} consumers, {kib} KiB");
        reading(
            &name,
            &title,
            16,
            Readers::closed(consumers, kib * KIB, Way::Drain),
        )
        .with_load(|load| {
            (load.warm_up, load.measure) = (Until::seconds(0.0), Until::seconds(30.0))
        })
        .with(|case| case.is_cold = true)
        .fill(64 * KIB, GIB / 16, 0)
        .peer_rounds(if kib == 1024 { 2 } else { 0 })
    })
}

fn fan_out() -> Case {
    let title = "1 producer, 1,000 sets of 16 KiB a second, 16 consumers of all of them";
    let case = Case::producing(
        "k-fan-16",
        title,
        1,
        Producers::closed(1, Set::Bytes(16 * KIB)),
    );
    tailed(open(case, 1000.0), 16).with_load(|load| load.is_fanned_out = true)
}

fn partitions(count: i32) -> Case {
    small(&format!("partitions-{count}"), 64, 1)
        .with(|case| case.title += &format!(", {count} partitions"))
        .with_load(|load| load.partitions = count)
        .peer_rounds(0)
}

/// The broker does not spin, which would count as CPU time of the requests.
fn connections(count: usize) -> Case {
    let title = format!("10000 requests a second over {count} connections");
    let case = Case::producing(
        format!("connections-{count}"),
        title,
        4,
        Producers::closed(count, records(1, KIB)),
    );
    open(case, 10_000.0)
        .property("shard.spin.us", 0)
        .peer_rounds(0)
}

/// Connections and partitions both alternate between the shards, so one shift is all local and the other all remote.
fn shards(name: &str, shift: usize) -> Case {
    let title = format!("two shards on one core, connection n to partition n + {shift}");
    Case::producing(name, title, 2, Producers::closed(64, records(1, KIB)))
        .with_producers(|producers| producers.spread = Spread::Fixed(shift))
        .property("num.shards", 2)
        .property("millstream.shard.active.min", 2)
        .peer_rounds(0)
}

/// Every batch rolls a segment. The syncs of those segments must end before CPU time is counted.
fn segments(name: &str, offset: i64) -> Case {
    let title = format!("fetch at offset {offset} of a log of 10000 segments");
    reading(
        name,
        &title,
        1,
        Readers::closed(4, 4 * KIB, Way::At(offset)),
    )
    .fill(4 * KIB, 4096 * 10_000, 10)
    .topic("segment.ms", 1)
    .property("shard.spin.us", 0)
    .with(|case| case.is_settled = true)
    .peer_rounds(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn names_are_unique_and_every_scenario_has_cases() {
        let mut names = BTreeSet::from(["all".to_owned(), "smoke".to_owned()]);
        for scenario in all() {
            assert!(names.insert(scenario.name.to_owned()), "{}", scenario.name);
            assert!(!scenario.cases.is_empty(), "{}", scenario.name);
            for case in scenario.cases {
                assert!(names.insert(case.name.clone()), "{}", case.name);
                assert!(case.footprint_bytes() > 0);
            }
        }
        for letter in 'a'..='l' {
            assert!(
                names
                    .iter()
                    .any(|name| name.starts_with(&format!("{letter}-"))),
                "{letter}"
            );
        }
    }

    #[test]
    fn every_plot_by_size_has_cases() {
        for scenario in all() {
            let Plot::BySize(prefixes) = scenario.plot else {
                continue;
            };
            for prefix in prefixes {
                let cases = scenario
                    .cases
                    .iter()
                    .filter(|case| case.name.starts_with(prefix));
                assert!(cases.count() > 2, "{prefix}");
            }
        }
    }
}
