//! Writes log lines to stderr without waiting for its reader.
//!
//! A line is written at once if the pipe, socket or terminal has room, so a crash loses none. Otherwise it joins a bounded
//! queue, which a thread drains. A regular file always has room, so its disk can still hold the caller up.

use std::io::{self, Write};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fs, thread};

/// The queue takes no line of that log once it has so many bytes.
const SERVER_BYTES_MAX: usize = 4 << 20;
const AUDIT_BYTES_MAX: usize = 16 << 20;

/// By [`LogKind`], since the start of the process.
static DROPPED: [AtomicU64; 2] = [AtomicU64::new(0), AtomicU64::new(0)];

/// The log that a line belongs to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogKind {
    /// Everything but the audit log.
    Server,
    /// The audit log.
    Audit,
}

/// The destination of the log.
pub struct LogOutput {
    file: fs::File,
    queue: Mutex<Queue>,
    changed: Condvar,
    /// Logs how many lines of a log were dropped.
    report_dropped: fn(LogKind, u64),
}

#[derive(Default)]
struct Queue {
    bytes: Vec<u8>,
    /// How many earlier bytes the thread is writing.
    writing: usize,
    /// By [`LogKind`], the dropped lines that the log has not mentioned yet.
    unreported: [u64; 2],
}

/// The lines that each log has dropped, by its name.
pub(crate) fn dropped_lines() -> [(&'static str, u64); 2] {
    let count = |kind: LogKind| DROPPED[kind as usize].load(Relaxed);
    [
        ("server", count(LogKind::Server)),
        ("audit", count(LogKind::Audit)),
    ]
}

impl Queue {
    fn len(&self) -> usize {
        self.writing + self.bytes.len()
    }
}

impl LogOutput {
    /// Writes to a duplicate of that descriptor. Starts the thread, unless it is a regular file.
    ///
    /// # Errors
    /// The process has no descriptor or thread left.
    pub fn start(
        descriptor: BorrowedFd<'_>,
        report_dropped: fn(LogKind, u64),
    ) -> io::Result<Arc<LogOutput>> {
        let output = Arc::new(LogOutput {
            file: descriptor.try_clone_to_owned()?.into(),
            queue: Mutex::default(),
            changed: Condvar::new(),
            report_dropped,
        });
        if !output.file.metadata()?.is_file() {
            let output = output.clone();
            thread::Builder::new().name("log".into()).spawn(move || {
                // Another thread takes the signals that stop the broker.
                let _ = super::signals::block();
                output.drain();
            })?;
        }
        Ok(output)
    }

    /// Writes, queues or drops a whole line.
    pub fn write(&self, kind: LogKind, line: &[u8]) {
        let bytes_max = match kind {
            LogKind::Server => SERVER_BYTES_MAX,
            LogKind::Audit => AUDIT_BYTES_MAX,
        };
        let mut queue = self.queue();
        let rest = match queue.len() {
            0 => self.write_out(line, false),
            queued if queued < bytes_max => line,
            _ => {
                queue.unreported[kind as usize] += 1;
                DROPPED[kind as usize].fetch_add(1, Relaxed);
                return;
            }
        };
        if !rest.is_empty() {
            queue.bytes.extend_from_slice(rest);
            self.changed.notify_all();
        }
    }

    /// Waits until the queue is empty, but no longer than `timeout`.
    pub fn flush(&self, timeout: Duration) {
        let waited = (self.changed).wait_timeout_while(self.queue(), timeout, |it| it.len() > 0);
        drop(waited);
    }

    fn drain(&self) -> ! {
        loop {
            let waited = self.changed.wait_while(self.queue(), |it| it.len() == 0);
            let mut queue = waited.unwrap_or_else(PoisonError::into_inner);
            let bytes = std::mem::take(&mut queue.bytes);
            queue.writing = bytes.len();
            drop(queue);
            self.write_out(&bytes, true);
            let mut queue = self.queue();
            queue.writing = 0;
            // The report needs room, or it would be dropped too.
            let unreported =
                (queue.len() < SERVER_BYTES_MAX / 2).then(|| std::mem::take(&mut queue.unreported));
            drop(queue);
            let counts = unreported.into_iter().flatten();
            for (kind, count) in [LogKind::Server, LogKind::Audit].into_iter().zip(counts) {
                if count > 0 {
                    (self.report_dropped)(kind, count);
                }
            }
            self.changed.notify_all();
        }
    }

    /// Returns what has found no room. Bytes that cannot be written at all are discarded.
    fn write_out<'a>(&self, mut bytes: &'a [u8], waits: bool) -> &'a [u8] {
        while !bytes.is_empty() {
            if !has_room(self.file.as_fd(), waits) {
                match waits {
                    true => continue,
                    false => break,
                }
            }
            // Only so much is sure to fit.
            match (&self.file).write(&bytes[..bytes.len().min(libc::PIPE_BUF)]) {
                Ok(count @ 1..) => bytes = &bytes[count..],
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock && waits => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Ok(0) | Err(_) => return &[],
            }
        }
        bytes
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether a write returns at once, also with an error.
fn has_room(descriptor: BorrowedFd<'_>, waits: bool) -> bool {
    let mut entry = libc::pollfd {
        fd: descriptor.as_raw_fd(),
        events: libc::POLLOUT,
        revents: 0,
    };
    // SAFETY: `entry` is one initialized element, and outlives the call.
    unsafe { libc::poll(&raw mut entry, 1, if waits { -1 } else { 0 }) > 0 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead, BufReader};

    #[test]
    fn unread_pipe_costs_whole_lines_and_the_audit_log_last() {
        const LINES: u64 = 2000;
        let (reader, writer) = io::pipe().unwrap();
        let output = LogOutput::start(writer.as_fd(), |_, _| ()).unwrap();
        let line = |number: u64| format!("{number:05000}\n");
        (0..LINES).for_each(|number| output.write(LogKind::Server, line(number).as_bytes()));
        output.write(LogKind::Audit, b"audit\n");
        let [(_, dropped), (_, dropped_audit)] = dropped_lines();
        assert_eq!(dropped_audit, 0);
        let kept = LINES - dropped;
        assert!((SERVER_BYTES_MAX as u64 / 5001..LINES / 2).contains(&kept));

        let mut lines = BufReader::new(reader).lines().map(Result::unwrap);
        (0..kept).for_each(|number| assert_eq!(lines.next().unwrap() + "\n", line(number)));
        assert_eq!(lines.next().unwrap(), "audit");
        output.write(LogKind::Server, b"later\n");
        assert_eq!(lines.next().unwrap(), "later");
    }
}
