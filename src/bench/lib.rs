//! `millstream bench`: a load generator for any cluster that speaks Kafka's protocol.
//!
//! ```text
//! settings, workload   flags, OpenMessaging Benchmark files and client properties -> one Plan
//! escapes              arbitrary bytes in a flag
//! temporary, cluster   the broker and the topics of a run, and their removal
//! host, storage        this machine's memory and disks, and which of them hold the brokers' data
//! generator            threads that drive producers and consumers with epoll, by records or by whole requests
//! remote               the same on several machines: `bench worker`, and its coordinator
//! release              the product and version of each broker
//! runner, warmup       warm-up, measurement and drain; when a broker is warm
//! search               the search for the highest rate
//! queue_watch, growth  whether a queue grows during a measurement
//! disks                whether the brokers' disks write as fast as the load appends
//! causes               the paths of requests, and the stalls and outages that they have met
//! sweep                many runs: for each value of a flag, each cluster and each round
//! report               text, JSON, HdrHistogram log and HTML
//! ```
//!
//! The load is an open loop: a [`schedule`] fixes when each record is due, whatever the broker does, and latency
//! counts from that time. A stall therefore shows in every record that was due during it.

mod broker_settings;
mod causes;
mod cluster;
mod disks;
mod escapes;
mod generator;
mod growth;
mod host;
mod interrupt;
mod ledger;
mod payload;
mod queue_watch;
pub mod random;
mod release;
mod remote;
mod replicas;
mod report;
mod runner;
mod sample;
pub mod schedule;
mod search;
mod settings;
mod storage;
mod sweep;
mod temporary;
mod throttle;
mod units;
mod warmup;
mod workload;

pub use report::{BrokerStages, Stage};

use clap::{Args, Subcommand};
use cluster::Cluster;
use generator::{ClockOffset, Control, Generator, Portion};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use remote::{Fleet, Token};
use report::{Outputs, Report};
use settings::Flags;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;
use sweep::{Sweep, SweepFlags};
use temporary::TemporaryBroker;
use workload::Plan;

/// An error whose message is meant for the user.
pub type Error = Box<dyn std::error::Error + Send + Sync>;
type Result<T, E = Error> = std::result::Result<T, E>;

/// Java properties by name.
pub type Properties = BTreeMap<String, String>;

/// Takes the names of the properties that the run applies, and warns of the others in `--command-config`.
type ReportApplied<'a> = &'a dyn Fn(&[String]);

/// What the command line and `perf` need beyond the released API. It is unstable: any release may change it.
#[doc(hidden)]
pub mod internal {
    pub use super::escapes::{separator, unescape};
    pub use super::generator::requests;
    pub use super::report::HistogramLog;
    pub use super::report::chart::{Axis, Chart, Scale, Series, svg_document};
    pub use super::report::html::percentile_label;
    pub use super::sample::{Latencies, Metric};
    pub use super::settings::{UsageError, acks, codec, key_value};
    pub use super::units::{bytes, count, micros, parse_duration, parse_size, seconds, short};
}

/// What the command line provides.
pub struct Environment {
    /// The brokers that the user named, if any.
    pub bootstrap: Vec<String>,
    /// `--client-id`.
    pub client_id: Option<String>,
    /// How long to wait for a broker.
    pub timeout: Duration,
    /// The contents of `--command-config`.
    pub properties: Properties,
    /// Whether to print JSON in place of text.
    pub json: bool,
    /// Parses the text of a properties file.
    pub parse_properties: fn(&str) -> Result<Properties, String>,
    /// Decodes a text file that may have a byte order mark.
    pub decode_text: fn(Vec<u8>) -> Result<String, String>,
}

/// Reads how long Millstream's brokers spend in each stage of a request. Other brokers yield nothing.
pub trait StageProbe {
    /// Finds the brokers' metrics listeners.
    fn connect(&mut self, bootstrap: &[String], properties: &Properties);

    /// The times since the previous call.
    fn read(&mut self) -> Vec<BrokerStages>;
}

/// The arguments of `millstream bench`.
#[derive(Args)]
pub struct Options {
    #[command(subcommand)]
    command: Option<Command>,

    /// Writes NAME.html (a report), NAME.json and NAME.hlog (an HdrHistogram log).
    #[arg(short, long, value_name = "NAME")]
    output: Option<PathBuf>,

    /// An OpenMessaging Benchmark workload file. Flags override it.
    #[arg(long, value_name = "FILE")]
    workload: Option<PathBuf>,

    /// An OpenMessaging Benchmark driver file. Flags and --command-config override it.
    #[arg(long, value_name = "FILE")]
    driver: Option<PathBuf>,

    /// Prints the effective settings and exits without connecting.
    #[arg(long)]
    dry_run: bool,

    /// Makes the load on these `bench worker` processes, which divide the producers and consumers among them.
    #[arg(
        long,
        value_name = "HOST:PORT,...",
        value_delimiter = ',',
        requires = "token_file",
        help_heading = "Workers"
    )]
    workers: Vec<String>,

    /// A file with the workers' token.
    #[arg(
        long,
        value_name = "FILE",
        requires = "workers",
        help_heading = "Workers"
    )]
    token_file: Option<PathBuf>,

    #[command(flatten)]
    flags: Flags,

    #[command(flatten)]
    sweep: SweepFlags,
}

#[derive(Subcommand)]
enum Command {
    /// Shows runs or sweeps side by side, relative to the first.
    Compare {
        /// The JSON files of two to eight runs or sweeps.
        #[arg(value_name = "RUN.json", required = true, num_args = 2..=8)]
        runs: Vec<PathBuf>,

        /// Writes NAME.html, a report that overlays the runs.
        #[arg(short, long, value_name = "NAME")]
        output: Option<PathBuf>,
    },
    /// Makes load for a `bench --workers` that has the same token, until it is stopped.
    ///
    /// The coordinator sends the load's settings, but no credentials: TLS and SASL come from the worker's own
    /// --command-config. The worker's --bootstrap-server and --client-id, if any, override the coordinator's.
    Worker {
        /// The address to listen on. Other machines need one such as 0.0.0.0:9099.
        #[arg(long, default_value = "127.0.0.1:9099", value_name = "HOST:PORT")]
        listen: String,

        /// A file with a random secret of at least 16 characters.
        #[arg(long, value_name = "FILE")]
        token_file: PathBuf,
    },
    /// Becomes `millstream serve`, which is killed when the parent process exits.
    #[command(name = temporary::SUBCOMMAND, hide = true)]
    TemporaryBroker { overrides: Vec<OsString> },
}

impl Options {
    /// Runs the command. Call it before the process starts any thread, because it blocks signals.
    pub fn run(self, environment: &Environment, probe: &mut dyn StageProbe) -> Result<()> {
        self.run_with(environment, probe, None)
    }

    /// Like [`Options::run`], but `report_applied`, if given, takes over the warning about unused properties.
    #[doc(hidden)]
    pub fn run_with(
        self,
        environment: &Environment,
        probe: &mut dyn StageProbe,
        report_applied: Option<ReportApplied<'_>>,
    ) -> Result<()> {
        match &self.command {
            Some(Command::Compare { runs, output }) => {
                return print(&report::compare(runs, output.as_deref(), environment)?);
            }
            Some(Command::TemporaryBroker { overrides }) => return temporary::exec(overrides),
            Some(Command::Worker { listen, token_file }) => {
                let token = Token::read(token_file)?;
                prepare_process(true)?;
                return remote::serve(listen, token, environment, report_applied);
            }
            None => {}
        }
        let token = self.token_file.as_deref().map(Token::read).transpose()?;
        let workers = token.as_ref().map(|token| (&self.workers[..], token));
        prepare_process(false)?;
        let mut leftovers = None;
        let outcome = self.measure_and_write(environment, report_applied, &mut |plan| {
            benchmark(plan, workers, probe, &mut leftovers)
        });
        if !interrupt::release_result() {
            std::mem::forget(leftovers);
        }
        outcome
    }

    /// Runs the load or the sweep, and writes the result.
    fn measure_and_write(
        &self,
        environment: &Environment,
        report_applied: Option<ReportApplied<'_>>,
        benchmark: &mut dyn FnMut(Plan) -> Result<Report>,
    ) -> Result<()> {
        if self.sweep.are_given() {
            return Sweep::new(self, environment, report_applied)?.run(benchmark);
        }
        let plan = Plan::new(self, &self.flags, environment, report_applied)?;
        plan.notes
            .iter()
            .for_each(|note| progress(&format!("warning: {note}")));
        if self.dry_run {
            return print(&report::settings(&plan.shown, environment.json)?);
        }
        let outputs = self.output.as_deref().map(Outputs::check).transpose()?;
        let report = benchmark(plan)?;
        let printed = print(&if environment.json {
            report.json()?
        } else {
            report.text()
        });
        if let Some(outputs) = outputs {
            outputs.write(&report)?;
        }
        printed.and(report.verdict())
    }
}

fn prepare_process(is_worker: bool) -> Result<()> {
    interrupt::install(is_worker)?;
    if let Ok((_, hard)) = getrlimit(Resource::RLIMIT_NOFILE) {
        // A limit that stays too low is reported by the connection that hits it.
        let _ = setrlimit(Resource::RLIMIT_NOFILE, hard, hard);
    }
    Ok(())
}

/// Locals are dropped in reverse order on every path: first the topics go, then the temporary broker. An interrupted run
/// puts both into `leftovers`, so that its result is written before a clean-up that a second signal skips.
fn benchmark(
    mut plan: Plan,
    workers: Option<(&[String], &Token)>,
    probe: &mut dyn StageProbe,
    leftovers: &mut Option<(Cluster, Option<TemporaryBroker>)>,
) -> Result<Report> {
    let fleet = workers
        .map(|(addresses, token)| Fleet::connect(addresses, token, plan.client.timeout))
        .transpose()?;
    let temporary = plan
        .bootstrap
        .is_empty()
        .then(|| TemporaryBroker::start(&plan.settings))
        .transpose()?;
    if let Some(broker) = &temporary {
        plan.bootstrap.push(broker.address.clone());
        plan.settings.broker_pid.push(broker.pid());
    }
    let mut cluster = Cluster::prepare(&plan, temporary.is_some())?;
    probe.connect(&plan.bootstrap, &plan.properties);
    let _held = plan
        .settings
        .page_cache
        .map(host::hold_memory)
        .transpose()?;
    let generator: Box<dyn Control> = match fleet {
        Some(fleet) => Box::new(fleet.start(&plan, &cluster)?),
        None => Box::new(Generator::start(
            &plan,
            &cluster,
            Portion::WHOLE,
            &ClockOffset::default(),
        )?),
    };
    let report = runner::run(&plan, &mut cluster, generator, probe);
    if interrupt::check().is_err() {
        *leftovers = Some((cluster, temporary));
    }
    report
}

fn print(text: &str) -> Result<()> {
    match std::io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
            Err(format!("failed to write the result: {error}").into())
        }
        _ => Ok(()),
    }
}

/// Writes a line to stderr. A closed stderr must not abort the run, which would leave its topics behind.
fn progress(line: &str) {
    let _ = writeln!(std::io::stderr(), "{}", units::printable(line));
}
