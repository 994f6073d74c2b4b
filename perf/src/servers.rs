//! Starts the servers that are measured. Each keeps its logs in `data` below the directory that it is given.

use crate::admin::Admin;
use crate::case::Case;
use crate::process::{Process, wait_for};
use crate::{Result, root};
use clap::ValueEnum;
use nix::unistd::Pid;
use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The heap and the collector's settings are those of Kafka's start scripts.
pub const JVM_OPTIONS: &str = "-server -Xms1g -Xmx1g -XX:+UseG1GC -XX:MaxGCPauseMillis=20 \
    -XX:InitiatingHeapOccupancyPercent=35 -XX:+ExplicitGCInvokesConcurrent -XX:MaxInlineLevel=15 \
    -Djava.awt.headless=true";

/// Keeps the controller from fencing a paused broker. It would also refuse a restart after `kill -9` for as long.
const KAFKA_PAUSABLE: &str = "broker.session.timeout.ms=3600000\n";

#[derive(Clone)]
pub enum Server {
    /// The bare server that a case names.
    Bare,
    /// A binary, and properties as `key=value` that override all others.
    Millstream(PathBuf, Vec<String>),
    Kafka(Kafka),
    /// A broker that is already running, and its process if that is known.
    External(SocketAddr, Option<Pid>),
}

pub struct Running {
    pub address: SocketAddr,
    pub pid: Option<Pid>,
    /// `None` for an external broker.
    pub process: Option<Process>,
    /// The directory of its logs; `None` for an external broker.
    pub data: Option<PathBuf>,
}

impl Server {
    /// Starts it on these cores and waits until it serves. A case gives Millstream its properties.
    pub fn start(&self, case: Option<&Case>, cores: &[usize], directory: &Path) -> Result<Running> {
        let listening = |mut process: Process, ready: &str| -> Result<_> {
            let output = process.wait_for_output(ready)?;
            let mut words = output
                .split("listening on ")
                .nth(1)
                .unwrap_or_default()
                .split_whitespace();
            let address = words.next().and_then(|address| address.parse().ok());
            Ok((
                address.ok_or_else(|| format!("no address in: {output}"))?,
                process,
            ))
        };
        let (address, process) = match self {
            Server::Bare => {
                let mut command =
                    bare_command(case.ok_or("a bare server needs a case")?, directory)?;
                listening(Process::start(&mut command, cores, directory)?, "\n")?
            }
            Server::Millstream(binary, overrides) => {
                let properties = case.iter().flat_map(|case| &case.properties);
                let properties = properties.map(|(key, value)| format!("{key}={value}"));
                let overrides = Vec::from_iter(properties.chain(overrides.iter().cloned()));
                listening(
                    spawn_millstream(binary, &overrides, cores, directory, 0)?,
                    "the broker is ready",
                )?
            }
            Server::Kafka(kafka) => {
                let port = free_port()?;
                let mut process = kafka.spawn(KAFKA_PAUSABLE, cores, directory, port)?;
                wait_for_metadata(loopback(port), Some(&mut process))?;
                (loopback(port), process)
            }
            &Server::External(address, pid) => {
                return Ok(Running {
                    address,
                    pid,
                    process: None,
                    data: None,
                });
            }
        };
        Ok(Running {
            address,
            pid: Some(process.pid()),
            process: Some(process),
            data: Some(directory.join("data")),
        })
    }

    /// Starts a broker on a port without waiting for it. The directory may have its logs from an earlier start.
    pub fn spawn(&self, cores: &[usize], directory: &Path, port: u16) -> Result<Process> {
        match self {
            Server::Millstream(binary, overrides) => {
                spawn_millstream(binary, overrides, cores, directory, port)
            }
            Server::Kafka(kafka) => kafka.spawn("", cores, directory, port),
            Server::Bare | Server::External(..) => Err("this system cannot be restarted".into()),
        }
    }
}

/// A bare server is a process of its own, so that its usage is counted like a broker's.
fn bare_command(case: &Case, directory: &Path) -> Result<Command> {
    let (bare, load) = case
        .limit
        .zip(case.load())
        .ok_or("the case has no bare server")?;
    let kind = bare.kind.to_possible_value().expect("no kind is hidden");
    let mut command = Command::new(std::env::current_exe()?);
    command
        .args(["serve-limit", kind.get_name(), "--dir"])
        .arg(directory);
    command.arg(format!("--partitions={}", load.partitions));
    command.arg(format!("--spin-us={}", bare.spin_us));
    if let Some(fill) = case.fill {
        command.arg(format!("--batch-bytes={}", fill.batch_bytes));
        command.arg(format!("--batches={}", fill.batches));
    }
    Ok(command)
}

/// It has one shard on each core.
fn spawn_millstream(
    binary: &Path,
    overrides: &[String],
    cores: &[usize],
    directory: &Path,
    port: u16,
) -> Result<Process> {
    let fixed = [
        format!("listeners=PLAINTEXT://{}", loopback(port)),
        format!("num.shards={}", cores.len()),
        format!("shard.cpus={}", list(cores, ",")),
        format!("log.dirs={}", directory.join("data").display()),
        "millstream.metrics.listener=".into(),
        // The files of a deleted topic must be gone before the next run.
        "log.segment.delete.delay.ms=100".into(),
    ];
    let properties = fixed
        .iter()
        .chain(overrides)
        .flat_map(|property| ["--override", property]);
    Process::start(
        Command::new(binary).arg("serve").args(properties),
        cores,
        directory,
    )
}

/// The directory of Apache Kafka's jars.
#[derive(Clone)]
pub struct Kafka(PathBuf);

impl Kafka {
    /// Downloads the jars as the client tests do, pinned by their hashes.
    pub fn fetch() -> Result<Kafka> {
        let default = || {
            std::env::home_dir()
                .unwrap_or_default()
                .join(".cache/millstream")
        };
        let cache = std::env::var_os("CACHE").map_or_else(default, PathBuf::from);
        let setup = root().join("tests/clients/setup.sh");
        let status = Command::new(&setup)
            .arg("java")
            .env("CACHE", &cache)
            .status()?;
        if !status.success() {
            return Err(format!("{}: {status}", setup.display()).into());
        }
        Ok(Kafka(cache.join("jars")))
    }

    /// A new directory is formatted first, and gets Kafka's sample configuration followed by `properties`.
    fn spawn(
        &self,
        properties: &str,
        cores: &[usize],
        directory: &Path,
        port: u16,
    ) -> Result<Process> {
        let (samples, file) = (
            root().join("tests/clients/java"),
            directory.join("server.properties"),
        );
        if !file.exists() {
            let sample = fs::read_to_string(samples.join("server.properties"))?
                .replace("@DIR@", &directory.display().to_string())
                .replace("@PORT@", &port.to_string())
                .replace("@CONTROLLER@", &free_port()?.to_string());
            fs::create_dir_all(directory.join("data"))?;
            fs::write(&file, sample + properties)?;
            let id = self.storage_tool(&["random-uuid"])?;
            self.storage_tool(&[
                "format",
                "--standalone",
                "-t",
                id.trim(),
                "-c",
                &file.to_string_lossy(),
            ])?;
        }
        let mut java = self.java(JVM_OPTIONS);
        java.arg("-Xlog:all=error:stderr");
        java.arg(format!(
            "-Dlog4j2.configurationFile={}",
            samples.join("log4j2.xml").display()
        ));
        Process::start(java.arg("kafka.Kafka").arg(file), cores, directory)
    }

    fn storage_tool(&self, arguments: &[&str]) -> Result<String> {
        let mut java = self.java("-Xmx256m -XX:+UseSerialGC");
        let output = java
            .arg("kafka.tools.StorageTool")
            .args(arguments)
            .output()?;
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).into());
        }
        Ok(String::from_utf8_lossy(&output.stdout).into())
    }

    fn java(&self, options: &str) -> Command {
        let mut java = Command::new("java");
        java.args(options.split(' '))
            .args(["-Xlog:disable", "-cp"])
            .arg(self.0.join("*"));
        java
    }

    /// How it runs, for reports.
    pub fn describe(&self, cores: &[usize]) -> String {
        let java = Command::new("java").arg("-version").output();
        let java = java.map(|output| output.stderr).unwrap_or_default();
        format!(
            "{}, {}, `{JVM_OPTIONS}`, its sample server.properties, on cores {}",
            self.version(),
            String::from_utf8_lossy(&java)
                .lines()
                .nth(1)
                .unwrap_or_default(),
            list(cores, " ")
        )
    }

    pub fn version(&self) -> String {
        let jars = fs::read_dir(&self.0).into_iter().flatten().flatten();
        let versions = jars.filter_map(|jar| {
            let name = jar.file_name().into_string().ok()?;
            Some(
                name.strip_prefix("kafka-server-common-")?
                    .strip_suffix(".jar")?
                    .to_owned(),
            )
        });
        versions.max().unwrap_or_default()
    }
}

/// Waits until a broker answers, or fails when its process exits.
pub fn wait_for_metadata(address: SocketAddr, mut process: Option<&mut Process>) -> Result<()> {
    wait_for("the broker to answer", 5, || {
        process.as_deref_mut().map_or(Ok(()), Process::check)?;
        Ok(Admin::new(address).client.cluster().ok().map(drop))
    })
}

pub fn free_port() -> Result<u16> {
    Ok(TcpListener::bind(loopback(0))?.local_addr()?.port())
}

pub fn loopback(port: u16) -> SocketAddr {
    ([127, 0, 0, 1], port).into()
}

pub fn list(cores: &[usize], separator: &str) -> String {
    Vec::from_iter(cores.iter().map(usize::to_string)).join(separator)
}
