//! A server's process. It is killed when it is dropped.

use crate::{Result, cleanup};
use millstream_client::clock::wall_ms;
use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs::{File, read_to_string};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// Apache Kafka takes minutes over thousands of partitions.
pub const TIMEOUT: Duration = Duration::from_secs(300);
const LOG_LINES_SHOWN: usize = 20;

pub struct Process {
    child: Child,
    log: PathBuf,
    /// Since 1970.
    pub started_ms: i64,
}

impl Process {
    /// Starts `command` on these cores, with its output in a file of `directory`.
    pub fn start(command: &mut Command, cores: &[usize], directory: &Path) -> Result<Process> {
        let log = directory.join("server.log");
        let file = File::create(&log)?;
        command
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file);
        let child = on_cores(cores, || command.spawn())?
            .map_err(|error| format!("{}: {error}", command.get_program().display()))?;
        let process = Process {
            child,
            log,
            started_ms: wall_ms(),
        };
        cleanup::registry().processes.push(process.pid());
        Ok(process)
    }

    pub fn pid(&self) -> Pid {
        Pid::from_raw(self.child.id() as i32)
    }

    /// Waits until its output has `text`, and returns the output.
    pub fn wait_for_output(&mut self, text: &str) -> Result<String> {
        wait_for("the server to start", 1, || {
            self.check()?;
            Ok(Some(read_to_string(&self.log)?).filter(|output| output.contains(text)))
        })
    }

    /// Fails with the end of its output if it has exited.
    pub fn check(&mut self) -> Result<()> {
        let Some(status) = self.child.try_wait()? else {
            return Ok(());
        };
        let output = read_to_string(&self.log)?;
        let lines: Vec<&str> = output.lines().collect();
        let last = lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].join("\n");
        Err(format!("the server exited, {status}: {last}").into())
    }

    /// Shuts it down with SIGTERM.
    pub fn stop(mut self) -> Result<()> {
        kill(self.pid(), Signal::SIGTERM)?;
        wait_for("the server to stop", 5, || Ok(self.child.try_wait()?)).map(drop)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Both fail only if it has exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
        cleanup::registry()
            .processes
            .retain(|pid| *pid != self.pid());
    }
}

/// Polls at this interval until there is a result, for at most [`TIMEOUT`].
pub fn wait_for<T>(
    what: &str,
    interval_ms: u64,
    mut poll: impl FnMut() -> Result<Option<T>>,
) -> Result<T> {
    let start = Instant::now();
    while start.elapsed() < TIMEOUT {
        if let Some(result) = poll()? {
            return Ok(result);
        }
        std::thread::sleep(Duration::from_millis(interval_ms));
    }
    Err(format!("timed out waiting for {what}").into())
}

/// The cores that the calling thread may use.
pub fn allowed_cores() -> Result<Vec<usize>> {
    let set = sched_getaffinity(Pid::from_raw(0))?;
    Ok((0..CpuSet::count())
        .filter(|core| set.is_set(*core) == Ok(true))
        .collect())
}

/// Restricts the calling thread, and what it starts later, to these cores.
pub fn pin(cores: &[usize]) -> Result<()> {
    let mut set = CpuSet::new();
    cores.iter().try_for_each(|core| set.set(*core))?;
    Ok(sched_setaffinity(Pid::from_raw(0), &set)?)
}

/// Runs `task` on a thread that is pinned to these cores.
pub fn on_cores<T: Send>(cores: &[usize], task: impl FnOnce() -> T + Send) -> Result<T> {
    let run = || pin(cores).map(|()| task());
    std::thread::scope(|scope| scope.spawn(run).join().expect("the task does not panic"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn task_runs_on_the_given_cores_and_not_on_those_of_its_caller() {
        let cores = allowed_cores().unwrap();
        let allowed = || allowed_cores().unwrap();
        let (one, all) = on_cores(&cores[..1], || {
            (allowed(), on_cores(&cores, allowed).unwrap())
        })
        .unwrap();
        assert_eq!((&one[..], &all), (&cores[..1], &cores));
    }
}
