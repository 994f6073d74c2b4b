//! Millstream: the shipped binary with one shard, started with a data directory of ours.

use super::{Process, Running};
use core_affinity::CoreId;
use std::io::{Error, Result};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Which build, with what settings.
#[derive(Clone, Debug)]
pub struct Millstream {
    /// The binary.
    pub binary: PathBuf,
    /// `key=value`, after those that the suite sets itself.
    pub overrides: Vec<String>,
}

/// Starts it on these cores, a shard on each, with its data in `directory`/data, and waits until it is ready.
pub fn millstream(
    which: &Millstream,
    properties: &[(String, String)],
    cores: &[CoreId],
    directory: &Path,
) -> Result<Running> {
    let mut process = begin(which, properties, cores, directory, 0)?;
    let said = process.wait_until_it_says("the broker is ready")?;
    let address = said.split("listening on ").nth(1);
    let address = address.and_then(|rest| rest.split_whitespace().next());
    let address = address.and_then(|it| it.parse().ok());
    Ok(Running {
        address: address.ok_or_else(|| Error::other(format!("no address in: {said}")))?,
        process: Some(process),
    })
}

/// Starts it on a port and waits for nothing. The data may be there already.
pub fn begin(
    which: &Millstream,
    properties: &[(String, String)],
    cores: &[CoreId],
    directory: &Path,
    port: u16,
) -> Result<Process> {
    let mut command = Command::new(&which.binary);
    command.arg("serve");
    let data = format!("log.dirs={}", directory.join("data").display());
    let listeners = format!("listeners=PLAINTEXT://127.0.0.1:{port}");
    let shards = format!("num.shards={}", cores.len());
    // Builds that take turns on the same cores are all pinned to them.
    let ids: Vec<String> = cores.iter().map(|core| core.id.to_string()).collect();
    let cpus = format!("shard.cpus={}", ids.join(","));
    let fixed = [
        &listeners,
        &shards,
        &cpus,
        &data,
        "millstream.metrics.listener=",
    ];
    for property in fixed {
        command.args(["--override", property]);
    }
    for (key, value) in properties {
        command.args(["--override", &format!("{key}={value}")]);
    }
    for property in &which.overrides {
        command.args(["--override", property]);
    }
    Process::start(command, cores, &directory.join("broker.log"))
}
