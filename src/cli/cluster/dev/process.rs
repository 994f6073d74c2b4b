//! The process of a trial cluster's node: its start, its readiness and its log.

use super::layout::{FILE, Node};
use millstream::server::notify;
use millstream_console::internal::Token;
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getppid};
use std::io::{self, BufRead, BufReader, Write};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

/// Killed when dropped.
pub(super) struct Process {
    child: Child,
    readiness: UnixDatagram,
    is_ready: bool,
    log: Option<JoinHandle<()>>,
}

impl Process {
    /// Starts the node. Call it on the main thread: the kernel signals the child when the thread that started it ends.
    /// While `is_quiet`, its INFO lines are dropped.
    pub(super) fn start(
        node: &Node,
        options: &[String],
        token: &Token,
        is_quiet: &Arc<AtomicBool>,
    ) -> io::Result<Process> {
        let parent = std::process::id();
        let socket = format!("millstream-dev-{parent}-{}", node.id);
        let readiness = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&socket)?)?;
        readiness.set_nonblocking(true)?;
        let (output, input) = io::pipe()?;
        let moved_registry = node.forwarded_port.and(node.registry.as_ref());
        let child = Command::new(std::env::current_exe()?)
            .args(["cluster", "dev", "--child-of", &parent.to_string()])
            .args(moved_registry.map(|address| format!("--child-registry={address}")))
            .args(options)
            .current_dir(&node.directory)
            .env(notify::SOCKET, format!("@{socket}"))
            .env(Token::VARIABLE, token.as_str())
            .env_remove("MILLSTREAM_COMMAND_CONFIG")
            .stdin(Stdio::null())
            .stdout(input.try_clone()?)
            .stderr(input)
            // Ctrl-C reaches only the parent, so a node gets one signal and not two.
            .process_group(0)
            .spawn()?;
        let prefix = format!("node {} | ", node.id);
        let is_quiet = is_quiet.clone();
        let log = thread::spawn(move || {
            for line in BufReader::new(output).split(b'\n').map_while(Result::ok) {
                if is_quiet.load(Ordering::Relaxed) && is_info(&line) {
                    continue;
                }
                // The pipe is drained even if nobody reads our stderr.
                let _ = io::stderr().write_all(&[prefix.as_bytes(), &line, b"\n"].concat());
            }
        });
        Ok(Process {
            child,
            readiness,
            is_ready: false,
            log: Some(log),
        })
    }

    pub(super) fn pid(&self) -> u32 {
        self.child.id()
    }

    pub(super) fn is_ready(&mut self) -> bool {
        self.is_ready |= crate::daemon::is_told_ready(&self.readiness);
        self.is_ready
    }

    pub(super) fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok()?
    }

    /// Begins a clean shutdown.
    pub(super) fn terminate(&mut self) {
        // The id of a child that has been waited for may belong to another process.
        if self.exit_status().is_none() {
            let _ = kill(Pid::from_raw(self.pid().cast_signed()), Signal::SIGTERM);
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if let Some(log) = self.log.take() {
            let _ = log.join();
        }
    }
}

/// The level follows the time.
fn is_info(line: &[u8]) -> bool {
    String::from_utf8_lossy(line).split_whitespace().nth(1) == Some("INFO")
}

/// Replaces this process by a node that ends with `parent`, even if that is killed. Returns only on failure.
pub(super) fn exec_node(parent: i32, options: &[String]) -> io::Result<()> {
    set_pdeathsig(Signal::SIGKILL)?;
    if getppid().as_raw() != parent {
        return Err(io::Error::other(format!("process {parent} has ended")));
    }
    let mut command = Command::new(std::env::current_exe()?);
    Err(command.args(["serve", FILE]).args(options).exec())
}

#[cfg(test)]
mod tests {
    use super::is_info;

    #[test]
    fn warnings_and_errors_of_a_start_are_kept() {
        assert!(is_info(b"2027-01-15T08:00:00.000000Z  INFO starting"));
        assert!(!is_info(
            b"2027-01-15T08:00:00.000000Z  WARN INFO is no level"
        ));
        assert!(!is_info(b"millstream: num.partitions is no number"));
    }
}
