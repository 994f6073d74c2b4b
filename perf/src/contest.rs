//! Rounds: every system runs each case once per round, in a rotating order, so that none always follows the same one.

use crate::case::{Case, Work};
use crate::cleanup::Directory;
use crate::long_running::{LongRunning, Warming};
use crate::results::{CaseResult, Numbers, Quantity, Run, Runs, Summary};
use crate::servers::Server;
use crate::{Result, disk, measure, startup, usage};
use std::path::PathBuf;

/// Where everything runs.
pub struct Setup {
    /// The directory under test.
    pub directory: PathBuf,
    /// All that this process may use.
    pub cores: Vec<usize>,
    pub server_core: usize,
    pub client_cores: Vec<usize>,
    pub shows_progress: bool,
    /// Whether memory and the disk are warmed before each run. Only the smoke test does without.
    pub warms_machine: bool,
    /// The longest warm-up of a long-running broker under one case.
    pub warm_up_max_s: f64,
}

pub struct System {
    pub name: String,
    pub server: Server,
    pub cores: Vec<usize>,
    /// `None` if each run has a new process.
    pub long_running: Option<LongRunning>,
}

impl System {
    pub fn restarted(name: &str, server: Server, setup: &Setup) -> System {
        System {
            name: name.into(),
            server,
            cores: vec![setup.server_core],
            long_running: None,
        }
    }

    /// Its first warm-up lasts at least `watched_s`, for the plot of its rate since the start.
    pub fn long_running(name: &str, server: Server, cores: &[usize], watched_s: f64) -> System {
        let long_running = Some(LongRunning::new(watched_s));
        System {
            name: name.into(),
            server,
            cores: cores.into(),
            long_running,
        }
    }

    fn takes_part(&self, case: &Case, round: usize) -> bool {
        if self.long_running.is_some() && round >= case.peer_rounds {
            return false;
        }
        match (&self.server, &case.work) {
            (Server::Bare, _) => case.limit.is_some(),
            (Server::External(..), Work::Starts { .. }) => false,
            (Server::External(_, pid), Work::Rest { .. }) => pid.is_some(),
            (Server::External(..), _) => !case.is_cold,
            (_, Work::Rest { .. }) => self.long_running.is_some(),
            _ => true,
        }
    }

    fn run(&mut self, setup: &Setup, case: &Case) -> Result<Run> {
        let directory = Directory::new(&setup.directory)?;
        if setup.warms_machine {
            disk::warm_memory(&directory.0, case.footprint_bytes())?;
        }
        let system_call = Summary::of(usage::system_call_ns(setup.server_core)?);
        let (server, cores) = (&self.server, &self.cores[..]);
        let mut run = match (&case.work, &mut self.long_running) {
            (Work::Starts { partitions }, _) => {
                startup::measure(server, cores, *partitions, &directory.0)?
            }
            (_, Some(broker)) => broker.run(setup, case, &self.name, server, cores)?,
            (_, None) => {
                let running = server.start(Some(case), cores, &directory.0)?;
                match server {
                    Server::Bare => measure::on_bare_server(setup, case, &running)?,
                    _ => measure::on_broker(setup, case, &running)?,
                }
            }
        };
        run.numbers
            .extend(system_call.map(|ns| (Quantity::SystemCallNs, ns.median)));
        Ok(run)
    }
}

pub struct Contest {
    pub setup: Setup,
    pub systems: Vec<System>,
    pub rounds: usize,
}

impl Contest {
    /// Runs all cases in each round. A run that fails is reported and not repeated.
    pub fn run(&mut self, cases: &[Case]) -> Vec<CaseResult> {
        let no_runs = |system: &System| Runs {
            system: system.name.clone(),
            runs: Vec::new(),
        };
        let mut results = Vec::from_iter(cases.iter().map(|case| CaseResult {
            case: case.clone(),
            systems: self.systems.iter().map(no_runs).collect(),
            failures: Vec::new(),
        }));
        let count = self.systems.len();
        for round in 0..self.rounds {
            for result in &mut results {
                (0..count).for_each(|turn| self.run_once(round, (turn + round) % count, result));
            }
        }
        for result in &mut results {
            result.systems.retain(|runs| !runs.runs.is_empty());
        }
        results
    }

    fn run_once(&mut self, round: usize, index: usize, result: &mut CaseResult) {
        let (system, case) = (&mut self.systems[index], &result.case);
        if !system.takes_part(case, round) {
            return;
        }
        match system.run(&self.setup, case) {
            Ok(run) => {
                eprintln!(
                    "{} {}: {:<12} {}",
                    case.name,
                    round + 1,
                    system.name,
                    headline(&run.numbers)
                );
                result.systems[index].runs.push(Run { round, ..run });
            }
            Err(error) => {
                let failure = format!(
                    "round {}: {} on {}: {error}",
                    round + 1,
                    case.name,
                    system.name
                );
                eprintln!("FAILED: {failure}");
                result.failures.push(failure);
            }
        }
    }

    pub fn warmings(&self) -> Vec<&Warming> {
        let brokers = self.systems.iter().flat_map(|system| &system.long_running);
        brokers.flat_map(|broker| &broker.warmings).collect()
    }
}

fn headline(numbers: &Numbers) -> String {
    use Quantity::*;
    let number = |quantity| numbers.get(&quantity).copied().unwrap_or(f64::NAN);
    let memory = number(ResidentMb);
    if let Some(cpu) = numbers.get(&RestingMsPerS) {
        return format!("at rest {cpu:.1} ms/s, {memory:.0} MB");
    }
    if let Some(clean) = numbers.get(&CleanStartS) {
        let killed = number(KilledStartS);
        return format!("start {clean:.3} s, after kill -9 {killed:.3} s, {memory:.0} MB");
    }
    let [rate, bytes, cpu] = [RequestsPerS, GigabytesPerS, CpuUsPerRequest].map(number);
    let [p50, p99, p999] = [P50Us, P99Us, P999Us].map(number);
    let busy = number(ClientBusy) * 100.0;
    format!(
        "{rate:8.0} req/s {bytes:7.3} GB/s {cpu:8.2} us/req  p50 {p50:.0} p99 {p99:.0} p99.9 {p999:.0} us  client {busy:.0} %"
    )
}
