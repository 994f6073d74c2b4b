//! `run smoke` checks the broker's results and the measuring itself, and reports no figures.
//!
//! Besides the checks here, every run fails unless the logs have exactly the acknowledged records, consumers see no
//! gap in the offsets, and fetched batches have the right CRC.

use crate::Result;
use crate::admin::Admin;
use crate::bare::Kind;
use crate::case::{Case, Stall};
use crate::cleanup::Directory;
use crate::contest::{Contest, Setup, System};
use crate::report::overview;
use crate::results::{CaseResult, Quantity, Run};
use crate::scenarios::{self, reading, records, tailed};
use crate::servers::Server;
use millstream_bench::internal::Metric;
use millstream_bench::internal::requests::{
    Batches, Corpus, FETCH_VERSION, Pace, Producers, Readers, Set, Slice, Spread, TOPIC, Until,
    Way, fetch_request,
};
use millstream_bench::schedule::Arrivals;
use millstream_client::clock::wall_ms;
use millstream_formats::batch::{Codec, Header, LEADER_EPOCH, LENGTH, MAGIC, verify};
use millstream_formats::wire::{FetchResponse, Records};

const SECONDS: f64 = 0.2;
/// Of a log or a load.
const BYTES_MAX: u64 = 16 << 20;
const PARTITIONS: i32 = 4;

pub fn run(mut setup: Setup, millstream: Server) -> Result<()> {
    (setup.warms_machine, setup.warm_up_max_s) = (false, SECONDS);
    batches_return_unchanged(&setup, &millstream)?;
    let systems = vec![
        System::restarted("limit", Server::Bare, &setup),
        System::restarted("millstream", millstream.clone(), &setup),
    ];
    let mut contest = Contest {
        setup,
        systems,
        rounds: 1,
    };
    let goals = scenarios::goals()
        .into_iter()
        .filter(|case| case.load().is_some());
    for case in goals
        .chain(other_loads())
        .map(shortened)
        .chain([cold_backlog()])
    {
        check_runs(&mut contest, &case, |run| counts_agree(&case, run))?;
        println!("ok  {}", case.name);
    }
    check_runs(&mut contest, &stall(), stall_shows_in_latency)?;
    println!(
        "ok  a stall shows in the latency of what was due, and in the service time of what was sent"
    );
    check_runs(&mut contest, &scenarios::startup("start", 5, 0), |run| {
        let times =
            [Quantity::CleanStartS, Quantity::KilledStartS].map(|time| run.numbers.get(&time));
        require(
            times.iter().all(|time| *time > Some(&0.0)),
            "a start was not timed",
        )
    })?;
    println!("ok  start, clean and after kill -9");
    comparison_warms_once_per_load(contest.setup, millstream)
}

fn require(condition: bool, failure: impl Into<String>) -> Result<()> {
    if condition {
        Ok(())
    } else {
        Err(failure.into().into())
    }
}

fn run_all(contest: &mut Contest, cases: &[Case]) -> Result<Vec<CaseResult>> {
    let results = contest.run(cases);
    match results.iter().find_map(|result| result.failures.first()) {
        Some(failure) => Err(failure.as_str().into()),
        None => Ok(results),
    }
}

fn check_runs(
    contest: &mut Contest,
    case: &Case,
    check: impl Fn(&Run) -> Result<()>,
) -> Result<()> {
    let systems = run_all(contest, std::slice::from_ref(case))?
        .remove(0)
        .systems;
    require(!systems.is_empty(), format!("no system ran {}", case.name))?;
    for runs in systems {
        check(&runs.runs[0])
            .map_err(|error| format!("{} on {}: {error}", case.name, runs.system))?;
    }
    Ok(())
}

/// In every codec, and in sizes from one record to 1 MiB.
fn batches_return_unchanged(setup: &Setup, millstream: &Server) -> Result<()> {
    let directory = Directory::new(&setup.directory)?;
    let broker = millstream.start(None, &[setup.server_core], &directory.0)?;
    let mut admin = Admin::new(broker.address);
    admin.create(TOPIC, PARTITIONS, &[])?;
    let mut batches = Vec::new();
    for codec in (0..).map_while(Codec::from_id) {
        for corpus in [Corpus::Compressible, Corpus::Random] {
            batches.push(
                Batches::new(corpus).build(codec, (0..50).map(|index| (Some("key"), index * 40))),
            );
        }
    }
    for size in [80, 1 << 10, 16 << 10, 64 << 10, 1 << 20] {
        batches.push(Batches::new(Corpus::Random).of_set(Set::Bytes(size), Codec::None)?);
    }
    let mut ends = [0; PARTITIONS as usize];
    for (batch, partition) in batches.iter().zip((0..PARTITIONS).cycle()) {
        let (sent, end) = (batch.stamped(1, wall_ms()), &mut ends[partition as usize]);
        admin.produce(-1, [(partition, sent.clone())])?;
        let reply = admin.client.call(
            None,
            &fetch_request(4 << 20, [(partition, *end)]),
            FETCH_VERSION,
        )?;
        let response: FetchResponse = reply.body()?;
        let first = response
            .responses
            .iter()
            .flat_map(|topic| &topic.partitions)
            .next();
        let fetched = match first.map(|partition| &partition.records) {
            Some(Records::Range { start, length }) => {
                &reply.response().frame[*start..start + length]
            }
            _ => &[],
        };
        // The base offset and the leader epoch are the broker's.
        let is_same = |header: &Header| {
            header.base_offset.0 == *end
                && fetched[LENGTH..LEADER_EPOCH] == sent[LENGTH..LEADER_EPOCH]
                && fetched[MAGIC..] == sent[MAGIC..]
        };
        let Some(header) = verify(fetched).ok().filter(is_same) else {
            return Err(format!(
                "a batch of {} bytes came back as {} others",
                sent.len(),
                fetched.len()
            )
            .into());
        };
        *end = header.next_offset().0;
    }
    require(
        admin.ends(PARTITIONS)? == ends,
        "the partitions do not end where they should",
    )?;
    println!("ok  {} sets came back as they went in", batches.len());
    Ok(())
}

fn shortened(mut case: Case) -> Case {
    if let Some(fill) = &mut case.fill {
        fill.batches = fill.batches.min(BYTES_MAX / fill.batch_bytes as u64);
    }
    case.with_load(|load| {
        load.warm_up = Until {
            seconds: SECONDS / 4.0,
            bytes: Some(BYTES_MAX / 4),
        };
        load.measure = Until {
            seconds: SECONDS,
            bytes: Some(BYTES_MAX),
        };
        load.verify = true;
    })
}

fn constant(per_s: f64) -> Pace {
    let arrivals = Arrivals::Constant;
    Pace::Open { per_s, arrivals }
}

/// The features that no case of the goals has.
fn other_loads() -> [Case; 8] {
    let producing = |name| {
        Case::producing(
            name,
            name,
            PARTITIONS,
            Producers::closed(6, records(20, 100)),
        )
        .with_producers(|producers| producers.in_flight = 3)
    };
    let consumed = |name| tailed(producing(name), 3);
    let compressed = |codec: Codec| {
        consumed(codec.name()).with_producers(|producers| {
            (producers.codec, producers.corpus) = (codec, Corpus::Compressible)
        })
    };
    [
        producing("acks=0").with_producers(|producers| producers.acks = 0),
        consumed("acks=all, tail consumers").with_producers(|producers| producers.acks = -1),
        consumed("keys").with_producers(|producers| producers.spread = Spread::Keys(100)),
        consumed("open loop").with_producers(|producers| producers.pace = constant(2000.0)),
        compressed(Codec::Zstd),
        compressed(Codec::Gzip),
        consumed("fanned out").with_load(|load| load.is_fanned_out = true),
        consumed("two client threads").with_load(|load| load.threads = 2),
    ]
}

fn cold_backlog() -> Case {
    reading(
        "cold backlog",
        "",
        PARTITIONS,
        Readers::closed(3, 300_000, Way::Drain),
    )
    .with_load(|load| (load.warm_up.seconds, load.measure.seconds, load.verify) = (0.0, 10.0, true))
    .with(|case| case.is_cold = true)
    .fill(64 << 10, BYTES_MAX / 8, 0)
}

/// The histograms have a latency for each request, and nothing was lost.
fn counts_agree(case: &Case, run: &Run) -> Result<()> {
    let (outcome, load) = run.outcome.as_ref().zip(case.load()).ok_or("no load ran")?;
    let (pace, in_flight, has_responses) = match (&load.readers, &load.producers) {
        (Some(readers), _) => (readers.pace, readers.connections, true),
        (_, Some(producers)) => (
            producers.pace,
            producers.connections * producers.in_flight,
            producers.acks != 0,
        ),
        (None, None) => return Err("the load has no clients".into()),
    };
    let (requests, bytes) = case.requests(&outcome.total);
    let timed = |slice: &Slice| {
        slice
            .latencies
            .get(case.metrics().0)
            .map_or(0, |all| all.len())
    };
    let (total, by_slice) = (
        timed(&outcome.total),
        outcome.slices.iter().map(timed).sum::<u64>(),
    );
    let is_plausible = match pace {
        _ if !has_responses => total == 0,
        // A request in flight at the start or at the end counts on one side only.
        Pace::Closed => total.abs_diff(requests) <= 2 * in_flight as u64,
        // Six standard deviations of a Poisson process.
        Pace::Open { per_s, .. } => {
            let due = per_s * outcome.seconds;
            (total as f64 - due).abs() <= 6.0 * due.sqrt() + 2.0
        }
    };
    let counts = format!("{requests} requests, {total} latencies, {by_slice} by slice");
    require(requests > 0 && total == by_slice && is_plausible, counts)?;
    for lost in [Quantity::Unanswered, Quantity::NotTailed] {
        require(
            run.numbers.get(&lost) <= Some(&0.0),
            format!("{lost:?} is above 0"),
        )?;
    }
    let has_end_to_end = outcome.total.latencies.get(Metric::EndToEnd).is_some();
    require(
        load.tails == 0 || has_end_to_end,
        "no end-to-end latency was recorded",
    )?;
    let drains = load
        .readers
        .as_ref()
        .is_some_and(|readers| readers.way == Way::Drain);
    let filled = case.filled_bytes();
    require(
        !drains || bytes >= filled,
        format!("{bytes} of {filled} bytes were drained"),
    )
}

fn stall() -> Case {
    Case::producing("stall", "", 1, Producers::closed(2, records(1, 100)))
        .with_producers(|producers| (producers.pace, producers.in_flight) = (constant(1000.0), 2))
        .with_load(|load| {
            (load.warm_up.seconds, load.measure.seconds, load.spin_us) = (0.1, 1.0, None)
        })
        .with(|case| case.stall = Some(Stall { at_s: 0.3, ms: 400 }))
        .limit(Kind::Append, 0)
}

/// Of 1,000 requests, 400 are due during the stall, and half of those wait 200 ms or more. Only the four in flight
/// have such a service time.
fn stall_shows_in_latency(run: &Run) -> Result<()> {
    let latencies = &run.outcome.as_ref().ok_or("no load ran")?.total.latencies;
    let both = latencies
        .get(Metric::Produce)
        .zip(latencies.get(Metric::ProduceService));
    let (latency, service) = both.ok_or("no latency was recorded")?;
    let [waited, served, slowest] = [
        latency.value_at_quantile(0.82),
        service.value_at_quantile(0.82),
        service.max(),
    ]
    .map(|ns| ns / 1_000_000);
    let count = latency.len();
    require(
        count >= 998 && waited >= 180 && served <= waited / 2 && slowest >= 300,
        format!(
            "{count} requests; p82 of latency {waited} ms, of service time {served} ms, its maximum {slowest} ms"
        ),
    )
}

/// `perf compare` with Millstream alone. A second warm-up would mean that its process was replaced.
fn comparison_warms_once_per_load(setup: Setup, millstream: Server) -> Result<()> {
    let systems = vec![System::long_running(
        "millstream",
        millstream,
        &setup.cores,
        0.0,
    )];
    let mut contest = Contest {
        setup,
        systems,
        rounds: 2,
    };
    let cases = Vec::from_iter(scenarios::compare().cases.into_iter().map(shortened));
    let results = run_all(&mut contest, &cases)?;
    let table = overview::comparison(&results, &[("millstream".into(), "millstream".into())]);
    let (loads, warmings) = (
        cases.iter().filter_map(Case::load).count(),
        contest.warmings().len(),
    );
    let is_filled = !table.is_empty() && !table.lines().any(|line| line.ends_with("- |"));
    require(
        is_filled && warmings == loads,
        format!("{loads} loads, {warmings} warm-ups, and this table:\n{table}"),
    )?;
    println!("ok  a broker that goes on is warmed once for each load of the comparison");
    Ok(())
}
