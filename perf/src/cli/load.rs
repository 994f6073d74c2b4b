//! `perf load`: one load against any broker.

use super::{Place, Spin, resolve, spin};
use crate::admin::Admin;
use crate::case::{Case, Work};
use crate::report::{raw, tables};
use crate::results::{CaseResult, Runs};
use crate::scenarios::records;
use crate::servers::Server;
use crate::{Result, measure};
use millstream_bench::internal::requests::{
    Corpus, Load, Pace, Producers, Readers, Set, Spread, TOPIC, Until, Way,
};
use millstream_bench::internal::{acks, codec};
use millstream_bench::schedule::Arrivals;
use millstream_formats::batch::Codec;
use nix::unistd::Pid;
use std::path::PathBuf;

#[derive(clap::Args)]
pub struct Arguments {
    /// The broker that leads all partitions of the topic `perf`, which is created if it is missing
    broker: String,
    /// Producer connections
    #[arg(long, short = 'c', default_value_t = 1)]
    connections: usize,
    /// Requests in flight on each
    #[arg(long, default_value_t = 1)]
    in_flight: usize,
    /// Partitions of the topic
    #[arg(long, short = 'p', default_value_t = 1, value_parser = clap::value_parser!(i32).range(1..))]
    partitions: i32,
    /// The size of a record's value
    #[arg(long, default_value_t = 1024)]
    record_bytes: usize,
    /// Records per request
    #[arg(long, default_value_t = 1)]
    records: usize,
    /// Sends one record in a batch of exactly this size instead
    #[arg(long, conflicts_with_all = ["records", "record_bytes", "keys"])]
    set_bytes: Option<usize>,
    /// The number of distinct keys, which choose the partitions
    #[arg(long)]
    keys: Option<u64>,
    /// acks: 0, 1 or all
    #[arg(long, value_parser = acks, default_value = "1")]
    acks: i16,
    /// Compression
    #[arg(long, value_parser = codec(), default_value = "none")]
    codec: Codec,
    /// The contents of values
    #[arg(long, value_enum, default_value = "random")]
    corpus: Corpus,
    /// Requests per second of all producers together [default: a closed loop]
    #[arg(long)]
    rate: Option<f64>,
    /// How the due times of --rate are spaced
    #[arg(long, value_enum, default_value = "poisson")]
    arrivals: Arrivals,
    /// Consumers at the end of the log
    #[arg(long, default_value_t = 0)]
    tails: usize,
    /// Each of them reads all partitions
    #[arg(long)]
    fan_out: bool,
    /// Consumers of the existing records
    #[arg(long, default_value_t = 0)]
    backlogs: usize,
    /// They wrap around at the end instead of stopping
    #[arg(long)]
    around: bool,
    /// Their max.partition.fetch.bytes
    #[arg(long, default_value_t = 1 << 20)]
    fetch_bytes: usize,
    /// Seconds of the measurement after which they start
    #[arg(long, default_value_t = 0.0)]
    backlog_after: f64,
    /// Seconds before the measurement
    #[arg(long, default_value_t = 2.0)]
    warm_up: f64,
    /// Seconds of the measurement
    #[arg(long, short = 's', default_value_t = 10.0)]
    seconds: f64,
    /// Ends the measurement early after this many bytes
    #[arg(long)]
    bytes: Option<u64>,
    /// Microseconds that the generator spins before it sleeps, or `ever`
    #[arg(long, value_parser = spin, default_value = "0")]
    spin_us: Spin,
    /// The bytes of a large response that wake a sleeping consumer (SO_RCVLOWAT)
    #[arg(long, default_value_t = 256 << 10)]
    low_water: usize,
    /// Generator threads, one on each core from --client-core on
    #[arg(long, default_value_t = 1)]
    threads: usize,
    /// Checks the CRC of every fetched batch
    #[arg(long)]
    verify: bool,
    /// The broker's process on this machine, to report its usage
    #[arg(long, value_parser = clap::value_parser!(i32).range(1..))]
    pid: Option<i32>,
    /// Deletes the topic afterwards
    #[arg(long)]
    delete: bool,
    /// Writes the histograms and all numbers into this directory
    #[arg(long)]
    out: Option<PathBuf>,
    #[command(flatten)]
    place: Place,
}

impl Arguments {
    pub fn run(&self) -> Result<()> {
        let (mut setup, load) = (self.place.setup()?, self.load()?);
        setup.shows_progress = true;
        let server = Server::External(resolve(&self.broker)?, self.pid.map(Pid::from_raw));
        let broker = server.start(None, &[], &setup.directory)?;
        let mut admin = Admin::new(broker.address);
        match admin.partitions(TOPIC)?.len() as i32 {
            0 => admin.create(TOPIC, load.partitions, &[])?,
            count if count >= load.partitions => admin.wait_for_leader(TOPIC, count)?,
            count => return Err(format!("the topic {TOPIC} has {count} partitions").into()),
        }
        let case = Case::new("load", &self.broker, Work::Load(load.clone()));
        let run = measure::observed(&setup, &case, &load, &broker, &admin.ends(load.partitions)?)?;
        if self.delete {
            admin.delete(TOPIC)?;
        }
        let runs = Runs {
            system: "broker".into(),
            runs: vec![run],
        };
        let percentiles = tables::percentiles(&runs);
        let result = CaseResult {
            case,
            systems: vec![runs],
            failures: Vec::new(),
        };
        print!("{}\n{percentiles}", tables::case(&result));
        if let Some(directory) = &self.out {
            raw::write(directory, &result)?;
            println!("written to {}", directory.display());
        }
        Ok(())
    }

    fn load(&self) -> Result<Load> {
        if self.set_bytes.is_some() && self.codec != Codec::None {
            return Err(
                "--set-bytes cannot fix the size of a compressed batch: use --records".into(),
            );
        }
        let producers = Producers {
            connections: self.connections,
            in_flight: self.in_flight.max(1),
            acks: self.acks,
            set: self
                .set_bytes
                .map_or(records(self.records, self.record_bytes), Set::Bytes),
            codec: self.codec,
            corpus: self.corpus,
            spread: self.keys.map_or(Spread::InTurn, Spread::Keys),
            pace: match self.rate {
                None => Pace::Closed,
                Some(per_s) if per_s > 0.0 && per_s.is_finite() => Pace::Open {
                    per_s,
                    arrivals: self.arrivals,
                },
                Some(_) => return Err("--rate must be above 0".into()),
            },
            is_stamped: self.tails > 0,
        };
        let way = if self.around { Way::Around } else { Way::Drain };
        let readers = Readers {
            after_s: self.backlog_after,
            ..Readers::closed(self.backlogs, self.fetch_bytes, way)
        };
        Ok(Load {
            producers: (self.connections > 0).then_some(producers),
            tails: self.tails,
            is_fanned_out: self.fan_out,
            readers: (self.backlogs > 0).then_some(readers),
            warm_up: Until::seconds(self.warm_up),
            measure: Until {
                seconds: self.seconds,
                bytes: self.bytes,
            },
            spin_us: self.spin_us.0,
            low_water_bytes: self.low_water,
            threads: self.threads,
            verify: self.verify,
            ..Load::new(self.partitions)
        })
    }
}
