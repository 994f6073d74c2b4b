//! The time from a broker's start to its first acknowledgement, after a clean shutdown and after `kill -9`, and its
//! memory. Every partition has one record.

use crate::Result;
use crate::admin::Admin;
use crate::process::wait_for;
use crate::results::{Quantity, Run};
use crate::scenarios::records;
use crate::servers::{Server, free_port, loopback, wait_for_metadata};
use crate::usage::Usage;
use millstream_bench::internal::requests::{Batches, Corpus, TOPIC};
use millstream_formats::batch::Codec;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// For the background work that follows the creation or the loading of partitions.
const SETTLE: Duration = Duration::from_secs(2);

pub fn measure(server: &Server, cores: &[usize], partitions: i32, directory: &Path) -> Result<Run> {
    let batch = Batches::new(Corpus::Random)
        .of_set(records(1, 100), Codec::None)?
        .bytes;
    let port = free_port()?;
    let mut process = server.spawn(cores, directory, port)?;
    wait_for_metadata(loopback(port), Some(&mut process))?;
    Admin::new(loopback(port)).create(TOPIC, partitions, &[])?;
    let admin = Admin::new(loopback(port));
    admin.produce(
        -1,
        (0..partitions).map(|partition| (partition, batch.clone())),
    )?;
    sleep(SETTLE);
    let usage = Usage::of(process.pid())?;
    process.stop()?;

    let restart = || -> Result<_> {
        let start = Instant::now();
        let mut process = server.spawn(cores, directory, port)?;
        let mut last = Ok(());
        let waited = wait_for("the first acknowledgement", 1, || {
            process.check()?;
            last = admin.produce(-1, [(partitions - 1, batch.clone())]);
            Ok(last.is_ok().then(|| start.elapsed().as_secs_f64()))
        });
        match (waited, last) {
            (Err(error), Err(last)) => Err(format!("{error}; the last attempt: {last}").into()),
            (waited, _) => Ok((process, waited?)),
        }
    };
    let (process, clean_s) = restart()?;
    sleep(SETTLE);
    // This sends SIGKILL.
    drop(process);
    let (_, killed_s) = restart()?;
    Ok(Run::with_memory(
        usage,
        [
            (Quantity::CleanStartS, clean_s),
            (Quantity::KilledStartS, killed_s),
        ],
    ))
}
