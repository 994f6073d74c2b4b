//! The broker that a run starts when none is named: this program's `serve`, in a temporary directory.

use crate::settings::{Mode, Settings};
use crate::{Result, cluster, interrupt, progress};
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::Signal;
use std::ffi::OsString;
use std::fs::{self, DirBuilder, File};
use std::net::TcpListener;
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

pub(crate) const SUBCOMMAND: &str = "temporary-broker";

/// Retention keeps about this much, so that a long or fast run does not fill the disk.
const RETAINED_BYTES: usize = 2 << 30;
const START_POLL: Duration = Duration::from_millis(20);
const START_POLLS_MAX: usize = 1500;

struct Directory(PathBuf);

impl Drop for Directory {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.0) {
            progress(&format!(
                "warning: failed to remove {}: {error}",
                self.0.display()
            ));
        }
    }
}

/// Killed and removed when dropped.
pub(crate) struct TemporaryBroker {
    pub(crate) address: String,
    child: Child,
    directory: Directory,
}

impl TemporaryBroker {
    pub(crate) fn start(settings: &Settings) -> Result<TemporaryBroker> {
        const RESERVED: [&str; 4] = ["log.dir", "log.dirs", "metadata.log.dir", "listeners"];
        if let Some((key, _)) = settings
            .broker_config
            .iter()
            .find(|(key, _)| RESERVED.contains(&key.as_str()))
        {
            return Err(format!("--broker-config cannot set {key}; the temporary broker uses a free port and a directory below TMPDIR").into());
        }
        interrupt::require_cleanup()?;
        let path =
            std::env::temp_dir().join(format!("millstream-bench-{:08x}", cluster::unique_id()));
        DirBuilder::new()
            .mode(0o700)
            .create(&path)
            .map_err(|error| {
                format!(
                    "failed to create {}: {error}; set TMPDIR to a writable directory",
                    path.display()
                )
            })?;
        let directory = Directory(path);
        let child = Command::new(std::env::current_exe()?)
            .args(["bench", SUBCOMMAND, "--"])
            .args(overrides(settings)?)
            .current_dir(&directory.0)
            .env_remove("NOTIFY_SOCKET")
            .env_remove("MILLSTREAM_COMMAND_CONFIG")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(directory.0.join("log"))?)
            // Ctrl-C must reach only the generator.
            .process_group(0)
            .spawn()?;
        let mut broker = TemporaryBroker {
            address: String::new(),
            child,
            directory,
        };
        broker.address = broker.wait_until_ready()?;
        progress(&format!(
            "started a temporary broker at {} in {}",
            broker.address,
            broker.directory.0.display()
        ));
        Ok(broker)
    }

    pub(crate) fn pid(&self) -> i32 {
        self.child.id() as i32
    }

    fn wait_until_ready(&mut self) -> Result<String> {
        for _ in 0..START_POLLS_MAX {
            let has_exited = self.child.try_wait()?.is_some();
            let log = self.log();
            if has_exited {
                break;
            }
            if let Some((_, rest)) = log
                .split_once("listening on ")
                .filter(|_| log.contains("the broker is ready"))
            {
                return Ok(rest
                    .split_whitespace()
                    .next()
                    .unwrap_or_default()
                    .to_owned());
            }
            interrupt::sleep(START_POLL)?;
        }
        Err(format!(
            "the temporary broker failed to start: {}",
            self.last_log_line()
        )
        .into())
    }

    fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.directory.0.join("log")).unwrap_or_default())
            .into_owned()
    }

    fn last_log_line(&self) -> String {
        self.log()
            .lines()
            .last()
            .unwrap_or("its log is empty")
            .trim_start_matches("millstream: ")
            .to_owned()
    }
}

impl Drop for TemporaryBroker {
    fn drop(&mut self) {
        if let Ok(Some(status)) = self.child.try_wait()
            && !self.address.is_empty()
        {
            progress(&format!(
                "warning: the temporary broker ended with {status}: {}",
                self.last_log_line()
            ));
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn overrides(settings: &Settings) -> Result<Vec<String>> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let mut overrides = vec![
        "listeners=PLAINTEXT://127.0.0.1:0".to_owned(),
        "log.dirs=data".to_owned(),
        "group.initial.rebalance.delay.ms=0".to_owned(),
        format!(
            "millstream.metrics.listener={}",
            TcpListener::bind("127.0.0.1:0")?.local_addr()?
        ),
        format!(
            "num.shards={}",
            cores.saturating_sub(settings.threads).max(1)
        ),
    ];
    if matches!(settings.mode, Mode::EndToEnd | Mode::Produce) {
        let retained = RETAINED_BYTES
            / settings.topics
            / settings.active_partitions.unwrap_or(settings.partitions);
        let segment = (retained / 2).max(16 << 20);
        overrides.extend([
            format!("log.retention.bytes={retained}"),
            format!("log.segment.bytes={segment}"),
            "log.retention.check.interval.ms=1000".to_owned(),
            "log.initial.task.delay.ms=1000".to_owned(),
            "log.segment.delete.delay.ms=0".to_owned(),
        ]);
    }
    overrides.extend(
        settings
            .broker_config
            .iter()
            .map(|(key, value)| format!("{key}={value}")),
    );
    Ok(overrides)
}

/// Replaces this process by the broker. Returns only on failure.
pub(crate) fn exec(overrides: &[OsString]) -> Result<()> {
    set_pdeathsig(Signal::SIGKILL)?;
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["serve", "--log", "info"]);
    for property in overrides {
        command.arg("--override").arg(property);
    }
    Err(command.exec().into())
}
