//! `perf run` and `perf compare`, which choose the systems and the cases of a contest.

use super::{Place, Spin, resolve, spin};
use crate::case::Case;
use crate::contest::{Contest, Setup, System};
use crate::report::{Report, goals, overview, tables};
use crate::scenarios::{self, Scenario};
use crate::servers::{Kafka, Server};
use crate::{Result, root, smoke};
use clap::Args;
use nix::unistd::Pid;
use std::io::{ErrorKind, Write};
use std::net::SocketAddr;
use std::path::PathBuf;

/// The share of a case's duration that `--quick` measures.
const QUICK_SHARE: f64 = 0.4;

#[derive(Args)]
struct Common {
    /// Seconds of each measurement [default: those of the case]
    #[arg(long)]
    seconds: Option<f64>,
    /// A broker that is already running. With its PID, its memory and CPU time are measured
    #[arg(long, value_name = "NAME=ADDRESS[,PID]", value_parser = peer)]
    peer: Vec<(String, SocketAddr, Option<Pid>)>,
    /// The longest warm-up of a long-running broker before a case, in seconds
    #[arg(long, default_value_t = 240.0)]
    warm: f64,
    /// Millstream's binary [default: target/dist/millstream]
    #[arg(long, env = "MILLSTREAM")]
    broker: Option<PathBuf>,
    /// Keeps raw data, plots and a report in a new directory below this one [default: perf/runs]
    #[arg(long, num_args = 0..=1)]
    keep: Option<Option<PathBuf>>,
    /// The machine's name in the name of that directory
    #[arg(long)]
    machine: Option<String>,
    #[command(flatten)]
    place: Place,
}

#[derive(Args)]
pub struct Run {
    /// Scenarios, cases, `all`, or `smoke`
    #[arg(required_unless_present = "list")]
    names: Vec<String>,
    /// Lists the scenarios and their cases
    #[arg(long)]
    list: bool,
    /// Runs of each system under each case [default: 5, with --quick 2]
    #[arg(long)]
    rounds: Option<usize>,
    /// Fewer rounds and shorter runs
    #[arg(long)]
    quick: bool,
    /// The systems to measure
    #[arg(long, value_delimiter = ',', default_value = "limit,millstream,kafka")]
    systems: Vec<String>,
    /// A second build, measured in the same rounds as `millstream-b`
    #[arg(long)]
    broker_b: Option<PathBuf>,
    /// A property of Millstream
    #[arg(long = "override", value_name = "KEY=VALUE")]
    overrides: Vec<String>,
    /// A property of `millstream-b`, which is the same build unless --broker-b names another
    #[arg(long = "override-b", value_name = "KEY=VALUE")]
    overrides_b: Vec<String>,
    /// Restricts Apache Kafka to the server's core
    #[arg(long)]
    pin_kafka: bool,
    /// Generator threads, one on each core from --client-core on
    #[arg(long, default_value_t = 1)]
    threads: usize,
    /// Microseconds that the generator spins before it sleeps, or `ever` [default: those of the case]
    #[arg(long, value_parser = spin)]
    client_spin_us: Option<Spin>,
    #[command(flatten)]
    common: Common,
}

#[derive(Args)]
pub struct Compare {
    /// Runs of each broker under each load
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Seconds for which the brokers on all cores are watched from their start, for the plot
    #[arg(long, default_value_t = 130.0)]
    watch: f64,
    /// The brokers to measure; those that end in `-one` have only the server's core
    #[arg(
        long,
        value_delimiter = ',',
        value_parser = ["millstream", "kafka", "millstream-one", "kafka-one"],
        default_value = "millstream,kafka,millstream-one,kafka-one"
    )]
    systems: Vec<String>,
    #[command(flatten)]
    common: Common,
}

fn peer(text: &str) -> Result<(String, SocketAddr, Option<Pid>)> {
    let (name, rest) = text.split_once('=').unwrap_or(("peer", text));
    let Some((address, pid)) = rest.split_once(',') else {
        return Ok((name.into(), resolve(rest)?, None));
    };
    let number = pid.parse().ok().filter(|number| *number > 0);
    let number = number.ok_or_else(|| format!("{pid} is no process id"))?;
    Ok((name.into(), resolve(address)?, Some(Pid::from_raw(number))))
}

impl Common {
    fn binary(&self) -> PathBuf {
        self.broker
            .clone()
            .unwrap_or_else(|| root().join("target/dist/millstream"))
    }

    fn setup(&self) -> Result<Setup> {
        let mut setup = self.place.setup()?;
        if setup.client_cores[0] == setup.server_core {
            return Err("the server and the generator need a core each".into());
        }
        setup.warm_up_max_s = self.warm;
        Ok(setup)
    }

    /// Adds the external brokers, and creates the directory of `--keep`.
    fn begin(
        &self,
        setup: Setup,
        mut systems: Vec<System>,
        rounds: usize,
    ) -> Result<(Contest, Report)> {
        for (name, address, pid) in &self.peer {
            systems.push(System::long_running(
                name,
                Server::External(*address, *pid),
                &[],
                0.0,
            ));
        }
        let contest = Contest {
            setup,
            systems,
            rounds,
        };
        let report = match self.keep.clone() {
            Some(parent) => {
                let parent = parent.unwrap_or_else(|| root().join("perf/runs"));
                Report::kept(&parent, self.machine.as_deref(), &contest)?
            }
            None => Report::default(),
        };
        Ok((contest, report))
    }
}

impl Run {
    pub fn run(&self) -> Result<()> {
        if self.list {
            return list();
        }
        let millstream = Server::Millstream(self.common.binary(), self.overrides.clone());
        if self.names == ["smoke"] {
            return smoke::run(self.common.place.setup()?, millstream);
        }
        let (setup, scenarios) = (self.common.setup()?, self.scenarios()?);
        let systems = self.systems(&setup, &millstream)?;
        let rounds = self.rounds.unwrap_or(if self.quick { 2 } else { 5 });
        let (mut contest, mut report) = self.common.begin(setup, systems, rounds)?;
        for scenario in &scenarios {
            report.begin(scenario);
            let together = if scenario.interleaves {
                scenario.cases.len()
            } else {
                1
            };
            for result in scenario
                .cases
                .chunks(together)
                .flat_map(|cases| contest.run(cases))
            {
                println!("{}", tables::titled(&result));
                report.add(scenario, result)?;
            }
            report.end(scenario, &contest.warmings(), "")?;
        }
        let finished = report.finish();
        let verdicts = goals::judge(&report.results);
        if !verdicts.is_empty() {
            println!("\n{}", goals::table(&verdicts));
        }
        finished
    }

    /// The scenarios with only the named cases.
    fn scenarios(&self) -> Result<Vec<Scenario>> {
        let mut scenarios = scenarios::all();
        for name in self.names.iter().filter(|name| *name != "all") {
            let has_it = |scenario: &Scenario| {
                scenario.name == name || scenario.cases.iter().any(|case| case.name == *name)
            };
            if !scenarios.iter().any(has_it) {
                return Err(format!("no scenario or case {name}: see run --list").into());
            }
        }
        let is_named = |name: &str| {
            self.names
                .iter()
                .any(|named| named == name || named == "all")
        };
        for scenario in &mut scenarios {
            let cases = scenario.cases.drain(..);
            let named = cases.filter(|case| is_named(scenario.name) || is_named(&case.name));
            scenario.cases = named.map(|case| self.adapt(case)).collect();
        }
        scenarios.retain(|scenario| !scenario.cases.is_empty());
        Ok(scenarios)
    }

    /// Applies the flags. What happens in the middle of a case stays in the middle of a shorter one.
    fn adapt(&self, case: Case) -> Case {
        let mut case = case.with_load(|load| {
            if let Some(seconds) = self.common.seconds {
                load.measure.seconds = seconds;
            } else if self.quick {
                load.measure.seconds *= QUICK_SHARE;
                load.measure.bytes = load.measure.bytes.map(|bytes| bytes / 4);
            }
            if let Some(readers) = &mut load.readers {
                readers.after_s = readers.after_s.min(load.measure.seconds / 3.0);
            }
            load.threads = self.threads;
            load.spin_us = self.client_spin_us.map_or(load.spin_us, |spin| spin.0);
        });
        if let (Some(seconds), Some(stall)) = (
            case.load().map(|load| load.measure.seconds),
            &mut case.stall,
        ) {
            stall.at_s = stall.at_s.min(seconds / 2.0);
        }
        case
    }

    fn systems(&self, setup: &Setup, millstream: &Server) -> Result<Vec<System>> {
        let kafka_cores = if self.pin_kafka {
            &[setup.server_core]
        } else {
            &setup.cores[..]
        };
        let mut systems = Vec::new();
        for name in &self.systems {
            systems.push(match name.as_str() {
                "limit" => System::restarted(name, Server::Bare, setup),
                "millstream" => System::restarted(name, millstream.clone(), setup),
                "kafka" => {
                    System::long_running(name, Server::Kafka(Kafka::fetch()?), kafka_cores, 0.0)
                }
                _ => return Err(format!("no system {name}: limit, millstream, kafka").into()),
            });
        }
        if self.broker_b.is_some() || !self.overrides_b.is_empty() {
            let binary = self
                .broker_b
                .clone()
                .unwrap_or_else(|| self.common.binary());
            let server = Server::Millstream(binary, self.overrides_b.clone());
            systems.push(System::restarted("millstream-b", server, setup));
        }
        Ok(systems)
    }
}

fn list() -> Result<()> {
    let mut text = String::new();
    for scenario in scenarios::all() {
        text += &format!("{:<12} {}\n", scenario.name, scenario.title);
        text.extend(
            scenario
                .cases
                .iter()
                .map(|case| format!("  {:<20} {}\n", case.name, case.title)),
        );
    }
    match std::io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(()),
    }
}

impl Compare {
    pub fn run(&self) -> Result<()> {
        let setup = self.common.setup()?;
        let (mut systems, mut columns) = (Vec::new(), Vec::new());
        for name in &self.systems {
            let (product, server) = match name.starts_with("kafka") {
                true => ("Apache Kafka", Server::Kafka(Kafka::fetch()?)),
                false => (
                    "Millstream",
                    Server::Millstream(self.common.binary(), Vec::new()),
                ),
            };
            let (cores, watched_s, unit) = match name.ends_with("-one") {
                true => (&[setup.server_core][..], 0.0, "core"),
                false => (&setup.cores[..], self.watch, "cores"),
            };
            columns.push((name.clone(), format!("{product}, {} {unit}", cores.len())));
            systems.push(System::long_running(name, server, cores, watched_s));
        }
        columns.extend(
            self.common
                .peer
                .iter()
                .map(|(name, ..)| (name.clone(), name.clone())),
        );
        let (mut contest, mut report) = self.common.begin(setup, systems, self.rounds)?;
        let mut scenario = scenarios::compare();
        if let Some(seconds) = self.common.seconds {
            let timed = |case: Case| case.with_load(|load| load.measure.seconds = seconds);
            scenario.cases = scenario.cases.into_iter().map(timed).collect();
        }
        let results = contest.run(&scenario.cases);
        let table = overview::comparison(&results, &columns);
        report.preface = format!("## {}\n\n{table}\n", scenario.title);
        report.begin(&scenario);
        results
            .into_iter()
            .try_for_each(|result| report.add(&scenario, result))?;
        let watched_load = format!("{}: requests/s", scenario.cases[0].title);
        report.end(&scenario, &contest.warmings(), &watched_load)?;
        println!("{}\n{table}", tables::warmings(&contest.warmings()));
        report.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_needs_only_an_address() {
        let address = crate::servers::loopback(9092);
        assert_eq!(
            peer("127.0.0.1:9092").unwrap(),
            ("peer".into(), address, None)
        );
        let whole = ("other".into(), address, Some(Pid::from_raw(4711)));
        assert_eq!(peer("other=127.0.0.1:9092,4711").unwrap(), whole);
        assert_eq!(
            peer("other=127.0.0.1:9092,x").unwrap_err().to_string(),
            "x is no process id"
        );
        assert!(peer("other=nowhere").is_err());
    }
}
