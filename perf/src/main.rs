//! Measures Millstream, or two builds of it, beside a bare server and Apache Kafka. The load generator is that of
//! `millstream bench`, in its mode for whole requests.
//!
//! ```text
//! cargo build --profile dist                                    the broker to measure
//! cargo run --profile dist -p perf -- run --list                the scenarios and their cases
//! cargo run --profile dist -p perf -- run all --keep            everything, with a report in perf/runs
//! cargo run --profile dist -p perf -- run a 64x1k --quick       a scenario and a case, briefly
//! cargo run --profile dist -p perf -- run smoke                 checks the measuring itself
//! cargo run --profile dist -p perf -- run 64x1k --systems millstream --broker BEFORE --broker-b AFTER
//! cargo run --profile dist -p perf -- run l --systems millstream --override-b log.append.mode=uring
//! cargo run --profile dist -p perf -- compare --keep            Millstream and Apache Kafka, both warm
//! cargo run --profile dist -p perf -- load HOST:PORT ...        one load against any broker
//! cargo run --profile dist -p perf -- limits                    the bare servers and the disk
//! cargo run --profile dist -p perf -- peers                     starts Apache Kafka for other tools
//! ```
//!
//! A [`case`] is a load and the configuration under which it runs; [`scenarios`] names them. In each round of a
//! [`contest`] every system runs the case once. Figures are medians over the rounds, and ratios between systems are
//! taken round by round. Millstream and the [`bare`] servers are new processes in each run, on one core, and the
//! generator has another core. Apache Kafka is [`long_running`], and may use all cores.
//!
//! It needs two idle cores, a few GiB of memory and disk, and Java 25 for Apache Kafka.

mod admin;
mod bare;
mod case;
mod cleanup;
mod cli;
mod contest;
mod disk;
mod long_running;
mod measure;
mod process;
mod report;
mod results;
mod scenarios;
mod servers;
mod smoke;
mod startup;
mod usage;

use std::path::Path;
use std::process::ExitCode;

type Result<T, E = millstream_bench::Error> = std::result::Result<T, E>;

fn main() -> ExitCode {
    match cli::main() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("perf: {error}");
            ExitCode::FAILURE
        }
    }
}

/// The root of the repository.
fn root() -> &'static Path {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.parent().unwrap_or(package)
}
