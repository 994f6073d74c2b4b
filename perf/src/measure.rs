//! One load on one running server: its topic, the load itself, and the numbers that follow from it.

use crate::admin::{Admin, client_config};
use crate::case::{Case, Stall, Work};
use crate::contest::Setup;
use crate::results::{Quantity, Run};
use crate::servers::Running;
use crate::usage::{Usage, context_switches, stolen_s, waits_for_disk};
use crate::{Result, disk};
use millstream_bench::internal::Metric;
use millstream_bench::internal::requests::{
    self, Batches, Corpus, Load, Mark, Outcome, Pace, Set, TOPIC, Target, Until,
};
use millstream_bench::schedule::Arrivals;
use millstream_client::clock::wall_ms;
use millstream_formats::batch::Codec;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::net::SocketAddr;
use std::thread::sleep;
use std::time::{Duration, Instant};

const IDLE_TOPIC: &str = "perf-idle";
/// How long records that were sent with `acks=0` may take to appear in the log.
const UNACKNOWLEDGED_TIMEOUT: Duration = Duration::from_secs(30);
/// The closed loop that finds the highest rate, for [`Work::ShareOfMost`].
const CALIBRATION_S: f64 = 2.0;
/// A broker has settled after this many consecutive polls below this share of a core, without waiting for the disk.
const SETTLED_POLLS: u32 = 4;
const SETTLED_CORES: f64 = 0.005;
const SETTLE_POLL: Duration = Duration::from_millis(250);
/// Syncing 10,000 segments takes minutes on a slow disk.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(900);

/// A bare server has no topics, and one log for all partitions.
pub fn on_bare_server(setup: &Setup, case: &Case, server: &Running) -> Result<Run> {
    let load = case.load().ok_or("the case has no load")?;
    let ends = vec![case.fill.map_or(0, |fill| fill.batches as i64); load.partitions as usize];
    observed(setup, case, load, server, &ends)
}

/// Creates the case's topics, runs its load, and checks that the logs have exactly the acknowledged records.
pub fn on_broker(setup: &Setup, case: &Case, broker: &Running) -> Result<Run> {
    let mut load = case.load().ok_or("the case has no load")?.clone();
    let mut admin = Admin::new(broker.address);
    if case.idle_partitions > 0 {
        admin.create(IDLE_TOPIC, case.idle_partitions, &[])?;
    }
    create_topic(&mut admin, case, load.partitions)?;
    if let Some(pid) = broker.pid.filter(|_| case.is_settled) {
        settle(pid)?;
    }
    if let Work::ShareOfMost { share, .. } = case.work {
        let mut closed = load.clone();
        closed.measure = Until::seconds(CALIBRATION_S);
        closed
            .readers
            .iter_mut()
            .for_each(|readers| readers.after_s = 0.0);
        let outcome = unobserved(setup, &closed, broker.address, &mut admin)?;
        let per_s = share * outcome.total.produced as f64 / outcome.seconds;
        let producers = load.producers.as_mut().filter(|_| per_s > 0.0);
        producers.ok_or("the closed loop produced nothing")?.pace = Pace::Open {
            per_s,
            arrivals: Arrivals::Poisson,
        };
    }
    if case.is_cold {
        disk::drop_page_cache(
            broker
                .data
                .as_ref()
                .ok_or("the broker's files are unknown")?,
        )?;
        if setup.warms_machine {
            disk::warm_disk(&setup.directory, case.filled_bytes())?;
        }
    }
    let ends = admin.ends(load.partitions)?;
    let run = observed(setup, case, &load, broker, &ends)?;
    let outcome = run.outcome.as_ref().expect("a load has run");
    let expected = ends.iter().sum::<i64>() + outcome.produced_records as i64;
    let is_acknowledged = load.producers.is_none_or(|producers| producers.acks != 0);
    let start = Instant::now();
    loop {
        let found: i64 = admin.ends(load.partitions)?.iter().sum();
        if found == expected || outcome.unanswered > 0 {
            return Ok(run);
        }
        if is_acknowledged || start.elapsed() > UNACKNOWLEDGED_TIMEOUT {
            return Err(format!("the logs have {found} records instead of {expected}").into());
        }
        sleep(Duration::from_millis(5));
    }
}

/// Creates and fills the topic of a case.
pub fn create_topic(admin: &mut Admin, case: &Case, partitions: i32) -> Result<()> {
    // The files of a deleted topic must be gone before the next run.
    let deletion = [("file.delete.delay.ms".into(), "100".into())];
    admin.create(TOPIC, partitions, &[&case.topic[..], &deletion].concat())?;
    let Some(fill) = case.fill else { return Ok(()) };
    let batch = Batches::new(Corpus::Random).of_set(Set::Bytes(fill.batch_bytes), Codec::None)?;
    let now_ms = wall_ms();
    (0..partitions).try_for_each(|partition| {
        let ages = (1..=fill.batches as i64).rev();
        admin.produce(
            1,
            ages.map(|age| (partition, batch.stamped(0, now_ms - age * fill.spacing_ms))),
        )
    })
}

pub fn delete_topics(admin: &mut Admin, case: &Case) -> Result<()> {
    admin.delete(TOPIC)?;
    if case.idle_partitions > 0 {
        admin.delete(IDLE_TOPIC)?;
    }
    Ok(())
}

/// The usage of a broker without clients.
pub fn at_rest(pid: Pid, seconds: f64) -> Result<Run> {
    // A broker that was paused first catches up on its timers.
    sleep(Duration::from_secs(1));
    let (start, before) = (Instant::now(), Usage::of(pid)?);
    sleep(Duration::from_secs_f64(seconds));
    let after = Usage::of(pid)?;
    let cpu_ms_per_s = (after.cpu_s - before.cpu_s) * 1e3 / start.elapsed().as_secs_f64();
    Ok(Run::with_memory(
        after,
        [(Quantity::RestingMsPerS, cpu_ms_per_s)],
    ))
}

fn settle(pid: Pid) -> Result<()> {
    let (start, mut quiet_polls) = (Instant::now(), 0);
    while quiet_polls < SETTLED_POLLS {
        if start.elapsed() > SETTLE_TIMEOUT {
            return Err("the broker does not become idle".into());
        }
        let before = Usage::of(pid)?;
        sleep(SETTLE_POLL);
        let cores = (Usage::of(pid)?.cpu_s - before.cpu_s) / SETTLE_POLL.as_secs_f64();
        let is_quiet = cores < SETTLED_CORES && !waits_for_disk(pid)?;
        quiet_polls = if is_quiet { quiet_polls + 1 } else { 0 };
    }
    Ok(())
}

fn target<'a>(
    setup: &'a Setup,
    address: SocketAddr,
    ends: &'a [i64],
    shows_progress: bool,
) -> Target<'a> {
    Target {
        address,
        config: client_config(),
        ends,
        cores: &setup.client_cores,
        shows_progress,
    }
}

/// Runs a load that only prepares a measurement.
pub fn unobserved(
    setup: &Setup,
    load: &Load,
    address: SocketAddr,
    admin: &mut Admin,
) -> Result<Outcome> {
    let ends = admin.ends(load.partitions)?;
    requests::run(load, &target(setup, address, &ends, false), &mut |_| Ok(()))
}

/// Runs a load, and reads the server's usage meanwhile.
pub fn observed(
    setup: &Setup,
    case: &Case,
    load: &Load,
    server: &Running,
    ends: &[i64],
) -> Result<Run> {
    let (mut usage, mut stolen) = (Vec::new(), Vec::new());
    let mut observe = |mark| {
        if mark != Mark::Second {
            stolen.push(stolen_s()?);
        }
        let Some(pid) = server.pid else { return Ok(()) };
        // Counting context switches is slow, so it happens outside of the measured CPU time.
        let (switches, now) = match mark {
            Mark::Begin => (context_switches(pid)?, Usage::of(pid)?),
            Mark::Second => (0, Usage::of(pid)?),
            Mark::End => Usage::of(pid).and_then(|now| Ok((context_switches(pid)?, now)))?,
        };
        usage.push(Usage { switches, ..now });
        if let Some(stall) = case.stall.filter(|_| mark == Mark::Begin) {
            std::thread::spawn(move || pause(pid, stall));
        }
        Ok(())
    };
    let target = target(setup, server.address, ends, setup.shows_progress);
    let mut outcome = requests::run(load, &target, &mut observe)?;
    if let Some(Stall { at_s, ms }) = case.stall {
        outcome
            .events
            .push((at_s, format!("the server is stopped for {ms} ms")));
    }
    Ok(summarize(case, load, outcome, usage, stolen[1] - stolen[0]))
}

fn pause(pid: Pid, stall: Stall) {
    sleep(Duration::from_secs_f64(stall.at_s));
    if kill(pid, Signal::SIGSTOP).is_ok() {
        sleep(Duration::from_millis(stall.ms));
        let _ = kill(pid, Signal::SIGCONT);
    }
}

fn summarize(case: &Case, load: &Load, outcome: Outcome, usage: Vec<Usage>, stolen_s: f64) -> Run {
    use Quantity::*;
    let (total, seconds) = (&outcome.total, outcome.seconds);
    let (requests, bytes) = case.requests(total);
    let (requests, gigabytes) = (requests as f64, bytes as f64 / 1e9);
    let mut numbers = match usage[..] {
        [first, .., last] => {
            let cpu_s = last.cpu_s - first.cpu_s;
            let used = [
                (ServerCores, cpu_s / seconds),
                (CpuUsPerRequest, cpu_s * 1e6 / requests),
                (CpuSPerGigabyte, cpu_s / gigabytes),
                (
                    SwitchesPerRequest,
                    last.switches.saturating_sub(first.switches) as f64 / requests,
                ),
            ];
            Run::with_memory(last, used).numbers
        }
        _ => Default::default(),
    };
    numbers.extend([
        (RequestsPerS, requests / seconds),
        (GigabytesPerS, gigabytes / seconds),
        (ClientBusy, outcome.client_busy),
        (StolenMsPerS, stolen_s * 1e3 / seconds),
        (Unanswered, outcome.unanswered as f64),
    ]);
    if !case.is_reading() {
        numbers.insert(RecordsPerS, total.produced_records as f64 / seconds);
        if total.fetches > 0 {
            numbers.insert(DrainedGigabytes, total.fetched_bytes as f64 / 1e9);
        }
    }
    if load.tails > 0 {
        let expected = outcome.produced_records * load.copies();
        numbers.insert(
            NotTailed,
            expected.saturating_sub(outcome.tail_records) as f64,
        );
    }
    let mut percentiles = |metric, quantiles: &[(Quantity, f64)]| {
        if let Some(histogram) = total.latencies.get(metric) {
            let us = |quantile| histogram.value_at_quantile(quantile) as f64 / 1e3;
            numbers.extend(
                quantiles
                    .iter()
                    .map(|(quantity, quantile)| (*quantity, us(*quantile))),
            );
        }
    };
    let (latency, service) = case.metrics();
    percentiles(latency, &[(P50Us, 0.5), (P90Us, 0.9), (P99Us, 0.99)]);
    percentiles(latency, &[(P999Us, 0.999), (P9999Us, 0.9999), (MaxUs, 1.0)]);
    percentiles(
        service,
        &[
            (ServiceP50Us, 0.5),
            (ServiceP99Us, 0.99),
            (ServiceP999Us, 0.999),
        ],
    );
    percentiles(
        Metric::EndToEnd,
        &[
            (EndToEndP50Us, 0.5),
            (EndToEndP99Us, 0.99),
            (EndToEndP999Us, 0.999),
        ],
    );
    numbers.retain(|_, number| number.is_finite());
    Run {
        round: 0,
        numbers,
        outcome: Some(outcome),
        usage,
    }
}
