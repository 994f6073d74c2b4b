//! A broker that keeps its process from run to run, and is paused with SIGSTOP while other systems run.
//!
//! Before its first run of a case it is warmed up under that case's load, in steps, until the last four steps bring
//! no rise of 3 %. A JVM, which compiles while it runs, gets steps of 5 s and at least a minute when it is new.

use crate::Result;
use crate::admin::Admin;
use crate::case::{Case, Work};
use crate::cleanup::Directory;
use crate::contest::Setup;
use crate::measure::{at_rest, create_topic, delete_topics, on_broker, unobserved};
use crate::results::Run;
use crate::servers::{Running, Server, wait_for_metadata};
use millstream_bench::internal::requests::{Load, Pace, Until};
use millstream_client::clock::wall_ms;
use nix::sys::signal::{Signal, kill};
use serde::Serialize;
use std::collections::BTreeMap;

const STABLE_STEPS: usize = 4;
const RISE: f64 = 1.03;
/// The topic of a warm-up is recreated after this many bytes, before they have to be written to the disk.
const TOPIC_BYTES_MAX: u64 = 1 << 30;
/// Every step reconnects, and thousands of connections take minutes.
const CONNECTIONS_MAX: usize = 512;
/// After a pause, a broker gets up to this many steps of a second to regain this share of its warm rate.
const RESUME_STEPS: usize = 5;
const RESUME_SHARE: f64 = 0.9;

pub struct LongRunning {
    watched_s: f64,
    pub warmings: Vec<Warming>,
    /// `None` before the first run, and after the process has exited.
    instance: Option<Instance>,
}

struct Instance {
    running: Running,
    /// Dropped after the process.
    _directory: Directory,
    started_unix_s: f64,
    /// Requests per second at the end of the warm-up, by case.
    warm_rates: BTreeMap<String, f64>,
}

/// The course of one warm-up, as `warming.json` has it.
#[derive(Default, Serialize)]
pub struct Warming {
    pub system: String,
    pub case: String,
    pub seconds: f64,
    /// Requests per second in each step.
    pub by_piece: Vec<f64>,
    /// Whether it covers the time from the broker's start that `--watch` asks for.
    pub is_watched: bool,
    /// Whether the time limit ended it.
    pub is_rising: bool,
    /// Seconds since the start of the process, and the requests in the second before.
    pub by_second: Vec<(f64, f64)>,
}

impl LongRunning {
    pub fn new(watched_s: f64) -> LongRunning {
        LongRunning {
            watched_s,
            warmings: Vec::new(),
            instance: None,
        }
    }

    pub fn run(
        &mut self,
        setup: &Setup,
        case: &Case,
        name: &str,
        server: &Server,
        cores: &[usize],
    ) -> Result<Run> {
        let mut instance = match self.instance.take() {
            Some(instance) => instance,
            None => {
                let directory = Directory::new(&setup.directory)?;
                let running = server.start(None, cores, &directory.0)?;
                let started_ms = running
                    .process
                    .as_ref()
                    .map_or_else(wall_ms, |process| process.started_ms);
                Instance {
                    running,
                    _directory: directory,
                    started_unix_s: started_ms as f64 / 1e3,
                    warm_rates: BTreeMap::new(),
                }
            }
        };
        let own_pid = instance
            .running
            .process
            .as_ref()
            .map(|process| process.pid());
        let signal = |signal| own_pid.map_or(Ok(()), |pid| kill(pid, signal));
        signal(Signal::SIGCONT)?;
        let result = self.run_resumed(setup, case, name, server, &mut instance);
        if result.is_err() {
            let Running {
                address, process, ..
            } = &mut instance.running;
            // If it has exited, that is the better explanation.
            wait_for_metadata(*address, process.as_mut())?;
            let _ = delete_topics(&mut Admin::new(*address), case);
        }
        signal(Signal::SIGSTOP)?;
        self.instance = Some(instance);
        result
    }

    fn run_resumed(
        &mut self,
        setup: &Setup,
        case: &Case,
        name: &str,
        server: &Server,
        instance: &mut Instance,
    ) -> Result<Run> {
        let broker = &instance.running;
        let load = match &case.work {
            Work::Rest { seconds } => {
                return at_rest(broker.pid.ok_or("its process is unknown")?, *seconds);
            }
            _ => case.load().ok_or("the case has no load")?,
        };
        let mut admin = Admin::new(broker.address);
        create_topic(&mut admin, case, load.partitions)?;
        if let Some(warm_rate) = instance.warm_rates.get(&case.name) {
            let step = closed_loop(load, setup.warm_up_max_s.min(1.0));
            for _ in 0..RESUME_STEPS {
                let outcome = unobserved(setup, &step, broker.address, &mut admin)?;
                if case.requests(&outcome.total).0 as f64 / outcome.seconds
                    >= warm_rate * RESUME_SHARE
                {
                    break;
                }
            }
        } else {
            let watched_s = instance.warm_rates.is_empty().then_some(self.watched_s);
            let rule = Rule::new(
                !matches!(server, Server::Millstream(..)),
                watched_s,
                setup.warm_up_max_s,
            );
            let warming = Warming {
                system: name.into(),
                case: case.name.clone(),
                is_watched: watched_s > Some(0.0),
                ..warm_up(setup, case, load, &rule, instance, &mut admin)?
            };
            let (first, last) = warming.rates().unwrap_or_default();
            let rising = if warming.is_rising {
                ", and still rose"
            } else {
                ""
            };
            eprintln!(
                "{}: {name} was warmed for {:.0} s, from {first:.0} to {last:.0} requests/s{rising}",
                case.name, warming.seconds
            );
            instance.warm_rates.insert(case.name.clone(), last);
            self.warmings.push(warming);
        }
        delete_topics(&mut admin, case)?;
        let run = on_broker(setup, case, &instance.running)?;
        delete_topics(&mut admin, case).map(|()| run)
    }
}

fn warm_up(
    setup: &Setup,
    case: &Case,
    load: &Load,
    rule: &Rule,
    instance: &Instance,
    admin: &mut Admin,
) -> Result<Warming> {
    let (step, mut warming, mut bytes) = (closed_loop(load, rule.step_s), Warming::default(), 0);
    while !rule.is_met(&warming.by_piece, warming.seconds) {
        if bytes > TOPIC_BYTES_MAX {
            delete_topics(admin, case)?;
            create_topic(admin, case, load.partitions)?;
            bytes = 0;
        }
        let outcome = unobserved(setup, &step, instance.running.address, admin)?;
        bytes += outcome.total.produced_bytes;
        let requests = Vec::from_iter(outcome.slices.iter().map(|slice| case.requests(slice).0));
        warming.add(
            outcome.began_unix_s - instance.started_unix_s,
            outcome.seconds,
            &requests,
        );
    }
    warming.is_rising = !is_stable(&warming.by_piece);
    Ok(warming)
}

/// The same load as fast as it goes, whatever its rate will be.
fn closed_loop(load: &Load, seconds: f64) -> Load {
    let mut load = load.clone();
    // Reading alone costs the disk nothing, so only time limits it.
    let bytes = load.producers.is_some().then_some(2 * TOPIC_BYTES_MAX);
    (load.warm_up, load.measure, load.slice_ms) =
        (Until::seconds(0.0), Until { seconds, bytes }, 1000);
    if let Some(producers) = &mut load.producers {
        producers.pace = Pace::Closed;
        producers.connections = producers.connections.min(CONNECTIONS_MAX);
    }
    if let Some(readers) = &mut load.readers {
        (readers.pace, readers.after_s) = (Pace::Closed, 0.0);
    }
    load
}

impl Warming {
    /// Adds a step that began at `start_s`, with its requests by second.
    fn add(&mut self, start_s: f64, seconds: f64, requests: &[u64]) {
        let whole = requests.iter().take(seconds as usize).zip(1..);
        self.by_second
            .extend(whole.map(|(count, end)| (start_s + f64::from(end), *count as f64)));
        self.seconds += seconds;
        self.by_piece
            .push(requests.iter().sum::<u64>() as f64 / seconds);
    }

    /// Of the first step and of the last.
    pub fn rates(&self) -> Option<(f64, f64)> {
        Some((*self.by_piece.first()?, *self.by_piece.last()?))
    }
}

/// When a warm-up ends.
struct Rule {
    step_s: f64,
    min_s: f64,
    max_s: f64,
}

impl Rule {
    /// `watched_s` is given for the first warm-up of a process.
    fn new(may_be_jvm: bool, watched_s: Option<f64>, max_s: f64) -> Rule {
        let (step_s, first_s): (f64, f64) = if may_be_jvm { (5.0, 60.0) } else { (1.0, 0.0) };
        Rule {
            // Even a short warm-up has enough steps to show a rise.
            step_s: step_s.min(max_s / (STABLE_STEPS + 1) as f64),
            min_s: watched_s.map_or(0.0, |watched_s| watched_s.max(first_s)),
            max_s,
        }
    }

    fn is_met(&self, rates: &[f64], seconds: f64) -> bool {
        seconds >= self.max_s || seconds >= self.min_s && is_stable(rates)
    }
}

fn is_stable(rates: &[f64]) -> bool {
    let max = |rates: &[f64]| rates.iter().copied().fold(0.0, f64::max);
    let (earlier, last) = rates.split_at(rates.len().saturating_sub(STABLE_STEPS));
    !earlier.is_empty() && max(last) <= max(earlier) * RISE
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_is_stable_after_four_steps_without_a_rise() {
        assert!(!is_stable(&[]));
        assert!(!is_stable(&[10.0; 4]));
        assert!(is_stable(&[10.0; 5]));
        assert!(is_stable(&[10.0, 9.0, 10.2, 8.0, 10.1]));
        assert!(!is_stable(&Vec::from_iter(
            (0..30).map(|step| 1.01f64.powi(step))
        )));
    }

    #[test]
    fn new_jvm_gets_a_minute_and_no_broker_exceeds_the_limit() {
        let new = Rule::new(true, Some(0.0), 240.0);
        assert!(!new.is_met(&[10.0; 11], 55.0) && new.is_met(&[10.0; 12], 60.0));
        assert!(Rule::new(true, None, 240.0).is_met(&[10.0; 5], 25.0));
        assert!(Rule::new(false, Some(0.0), 240.0).is_met(&[10.0; 5], 5.0));
        assert!(new.is_met(&[1.0, 2.0, 4.0], 240.0));
        let short = Rule::new(true, Some(0.0), 1.0);
        assert!(short.is_met(&[10.0; 5], 1.0) && short.step_s == 0.2);
    }

    #[test]
    fn partial_second_is_left_out_of_the_series() {
        let mut warming = Warming::default();
        warming.add(3.0, 2.5, &[100, 200, 100]);
        assert_eq!(warming.by_second, [(4.0, 100.0), (5.0, 200.0)]);
        assert_eq!(warming.by_piece, [160.0]);
    }
}
