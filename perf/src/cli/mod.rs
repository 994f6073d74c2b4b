//! The command line.

mod load;
mod run;

use crate::cleanup::{self, Directory};
use crate::contest::{Contest, Setup, System};
use crate::process::{allowed_cores, pin};
use crate::report::{Report, tables};
use crate::servers::{JVM_OPTIONS, Kafka, Server};
use crate::{Result, bare, disk, scenarios};
use clap::{Args, Parser};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::PathBuf;

/// Measures Millstream beside the machine's limit and Apache Kafka.
#[derive(Parser)]
#[command(name = "perf", version, about)]
enum Command {
    /// Runs scenarios or cases on a bare server, Millstream and Apache Kafka in turn
    Run(Box<run::Run>),
    /// Compares Millstream and Apache Kafka, both warm, in one table
    Compare(Box<run::Compare>),
    /// Runs one load against any broker
    Load(Box<load::Arguments>),
    /// Measures the bare servers and the disk
    Limits {
        /// Runs of each case
        #[arg(long, default_value_t = 3)]
        rounds: usize,
        /// Seconds of each measurement [default: those of the case]
        #[arg(long)]
        seconds: Option<f64>,
        #[command(flatten)]
        place: Place,
    },
    /// Downloads and starts Apache Kafka, and stops it when standard input ends
    Peers {
        /// Only downloads it
        #[arg(long)]
        fetch_only: bool,
        #[command(flatten)]
        place: Place,
    },
    #[command(hide = true)]
    ServeLimit(bare::Arguments),
}

#[derive(Args)]
struct Place {
    /// The directory under test
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    dir: PathBuf,
    /// The core of Millstream and of the bare servers [default: the first that this process may use]
    #[arg(long)]
    server_core: Option<usize>,
    /// The first core of the generator [default: the second]
    #[arg(long)]
    client_core: Option<usize>,
    /// Prints a progress line each second
    #[arg(long)]
    progress: bool,
}

pub fn main() -> Result<()> {
    let command = Command::parse();
    if !matches!(command, Command::ServeLimit(_)) {
        cleanup::install()?;
    }
    match command {
        Command::Run(arguments) => arguments.run(),
        Command::Compare(arguments) => arguments.run(),
        Command::Load(arguments) => arguments.run(),
        Command::Limits {
            rounds,
            seconds,
            place,
        } => limits(rounds, seconds, place.setup()?),
        Command::Peers { fetch_only, place } => peers(fetch_only, &place.setup()?),
        Command::ServeLimit(arguments) => bare::serve(&arguments),
    }
}

fn limits(rounds: usize, seconds: Option<f64>, setup: Setup) -> Result<()> {
    let systems = vec![System::restarted("limit", Server::Bare, &setup)];
    let (mut contest, mut report) = (
        Contest {
            setup,
            systems,
            rounds,
        },
        Report::default(),
    );
    for case in scenarios::goals()
        .into_iter()
        .filter(|case| case.limit.is_some())
    {
        let case =
            case.with_load(|load| load.measure.seconds = seconds.unwrap_or(load.measure.seconds));
        for result in contest.run(&[case]) {
            println!("{}", tables::titled(&result));
            report.results.push(result);
        }
    }
    let directory = &contest.setup.directory;
    println!(
        "\nin {}:\n\n{}",
        directory.display(),
        disk::measure(directory)?
    );
    report.finish()
}

fn peers(fetch_only: bool, setup: &Setup) -> Result<()> {
    let kafka = Kafka::fetch()?;
    if fetch_only {
        return Ok(());
    }
    let (version, directory) = (kafka.version(), Directory::new(&setup.directory)?);
    let running = Server::Kafka(kafka).start(None, &setup.cores, &directory.0)?;
    let process = running.process.expect("it was started here");
    println!(
        "Apache Kafka {version} on {}, pid {}, java {JVM_OPTIONS}",
        running.address,
        process.pid()
    );
    std::io::copy(&mut std::io::stdin(), &mut std::io::sink())?;
    process.stop()
}

impl Place {
    /// Also moves this thread off the server's core, and raises the limit on open files.
    fn setup(&self) -> Result<Setup> {
        let cores = allowed_cores()?;
        let choose = |named: Option<usize>, index: usize| {
            let core = named.or(cores.get(index).or(cores.first()).copied());
            core.filter(|core| cores.contains(core))
                .ok_or("this process may not use that core")
        };
        let (server_core, first) = (choose(self.server_core, 0)?, choose(self.client_core, 1)?);
        let mut client_cores = cores.clone();
        client_cores.retain(|core| *core == first || *core > first && *core != server_core);
        pin(&[first])?;
        let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
        setrlimit(Resource::RLIMIT_NOFILE, hard, hard)?;
        Ok(Setup {
            directory: self.dir.clone(),
            cores,
            server_core,
            client_cores,
            shows_progress: self.progress,
            warms_machine: true,
            warm_up_max_s: 0.0,
        })
    }
}

fn resolve(address: &str) -> Result<SocketAddr> {
    let first = address.to_socket_addrs()?.next();
    Ok(first.ok_or_else(|| format!("{address}: no address"))?)
}

/// Microseconds of spinning; `None` never sleeps.
#[derive(Clone, Copy)]
struct Spin(Option<u64>);

fn spin(text: &str) -> Result<Spin> {
    match text {
        "ever" => Ok(Spin(None)),
        _ => Ok(Spin(Some(
            text.parse()
                .map_err(|_| "expected microseconds, or `ever`")?,
        ))),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn arguments_are_consistent() {
        <super::Command as clap::CommandFactory>::command().debug_assert();
    }
}
