//! Writes log lines to stderr without waiting for its reader or its disk.
//!
//! A line is written at once if the pipe or socket has room, so a crash loses none. Otherwise it joins a bounded
//! queue, which a thread drains. Nothing tells whether a write to a file or terminal will block, so their lines always join
//! the queue. An exit and a panic wait for the queue; a fatal signal does not.

use millstream_auth::internal::lock;
use std::io::{self, Write};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::fs::FileTypeExt;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use std::{fs, mem, panic, process, thread};

/// The queue takes no line of that log once it has so many bytes.
const SERVER_BYTES_MAX: usize = 4 << 20;
const AUDIT_BYTES_MAX: usize = 16 << 20;

/// By [`LogKind`], since the start of the process.
static DROPPED: [AtomicU64; 2] = [AtomicU64::new(0), AtomicU64::new(0)];

/// The output that the end of the process waits for, and for how long.
static FLUSHED_AT_EXIT: OnceLock<(Arc<LogOutput>, Duration)> = OnceLock::new();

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
    /// Whether poll(2) promises that a write does not block.
    is_pipe_or_socket: bool,
    queue: Mutex<Queue>,
    changed: Condvar,
    /// Logs how many lines of a log were dropped.
    report_dropped: fn(LogKind, u64),
}

#[derive(Default)]
struct Queue {
    bytes: Vec<u8>,
    /// The log of each line in `bytes`, and where the line ends.
    lines: Vec<(LogKind, usize)>,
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

/// Ends the process like [`process::exit`], after a flush of the log.
pub(crate) fn flush_and_exit(status: i32) -> ! {
    flush_before_exit();
    process::exit(status)
}

fn flush_before_exit() {
    if let Some((output, timeout)) = FLUSHED_AT_EXIT.get() {
        output.flush(*timeout);
    }
}

impl Queue {
    fn len(&self) -> usize {
        self.writing + self.bytes.len()
    }

    fn count_dropped(&mut self, kind: LogKind) {
        self.unreported[kind as usize] += 1;
        DROPPED[kind as usize].fetch_add(1, Relaxed);
    }
}

impl LogOutput {
    /// Starts the thread, which writes to a duplicate of that descriptor.
    ///
    /// # Errors
    /// The process has no descriptor or thread left.
    pub fn start(
        descriptor: BorrowedFd<'_>,
        report_dropped: fn(LogKind, u64),
    ) -> io::Result<Arc<LogOutput>> {
        let output = Arc::new(LogOutput::new(descriptor, report_dropped)?);
        let drained = output.clone();
        thread::Builder::new().name("log".into()).spawn(move || {
            // Another thread takes the signals that stop the broker.
            let _ = super::signals::block();
            loop {
                drained.drain();
            }
        })?;
        Ok(output)
    }

    fn new(descriptor: BorrowedFd<'_>, report_dropped: fn(LogKind, u64)) -> io::Result<LogOutput> {
        let file = fs::File::from(descriptor.try_clone_to_owned()?);
        let kind = file.metadata()?.file_type();
        Ok(LogOutput {
            is_pipe_or_socket: kind.is_fifo() || kind.is_socket(),
            file,
            queue: Mutex::default(),
            changed: Condvar::new(),
            report_dropped,
        })
    }

    /// Has a panic, and an exit without a clean stop, flush this output first. Only the first call has an effect.
    pub fn flush_at_exit(self: &Arc<Self>, timeout: Duration) {
        if FLUSHED_AT_EXIT.set((self.clone(), timeout)).is_ok() {
            let print_message = panic::take_hook();
            panic::set_hook(Box::new(move |info| {
                flush_before_exit();
                print_message(info);
            }));
        }
    }

    /// Writes, queues or drops a whole line.
    pub fn write(&self, kind: LogKind, line: &[u8]) {
        let bytes_max = match kind {
            LogKind::Server => SERVER_BYTES_MAX,
            LogKind::Audit => AUDIT_BYTES_MAX,
        };
        let mut queue = self.queue();
        let rest = match queue.len() {
            0 if self.is_pipe_or_socket => self.write_out(line, false).ok(),
            queued => (queued < bytes_max).then_some(line),
        };
        match rest {
            None => queue.count_dropped(kind),
            Some([]) => {}
            Some(rest) => {
                queue.bytes.extend_from_slice(rest);
                let end = queue.bytes.len();
                queue.lines.push((kind, end));
                drop(queue);
                self.changed.notify_all();
            }
        }
    }

    /// Blocks until all queued lines are written, or until `timeout` has passed.
    pub fn flush(&self, timeout: Duration) {
        let waited = (self.changed).wait_timeout_while(self.queue(), timeout, |it| it.len() > 0);
        drop(waited);
    }

    /// Waits for lines, and writes those that are queued then.
    fn drain(&self) {
        let waited = self.changed.wait_while(self.queue(), |it| it.len() == 0);
        let mut queue = waited.unwrap_or_else(PoisonError::into_inner);
        let (bytes, lines) = (mem::take(&mut queue.bytes), mem::take(&mut queue.lines));
        queue.writing = bytes.len();
        drop(queue);
        let unwritten = self.write_out(&bytes, true).err().unwrap_or(0);
        let lost = &lines[lines.partition_point(|(_, end)| *end <= bytes.len() - unwritten)..];
        let mut queue = self.queue();
        queue.writing = 0;
        lost.iter().for_each(|(kind, _)| queue.count_dropped(*kind));
        // The report needs room and an output that works, or it would be dropped too.
        let can_report = lost.is_empty() && queue.len() < SERVER_BYTES_MAX / 2;
        let unreported = can_report.then(|| mem::take(&mut queue.unreported));
        drop(queue);
        let counts = unreported.into_iter().flatten();
        for (kind, count) in [LogKind::Server, LogKind::Audit].into_iter().zip(counts) {
            if count > 0 {
                (self.report_dropped)(kind, count);
            }
        }
        self.changed.notify_all();
    }

    /// Returns the bytes that have found no room. If a write fails, the error is the number of unwritten bytes.
    fn write_out<'a>(&self, mut bytes: &'a [u8], waits: bool) -> Result<&'a [u8], usize> {
        // Only so much is sure to fit into a pipe. A file gets whole lines, because other processes may append to it.
        let step = match self.is_pipe_or_socket {
            true => libc::PIPE_BUF,
            false => usize::MAX,
        };
        while !bytes.is_empty() {
            if !has_room(self.file.as_fd(), waits) {
                match waits {
                    true => continue,
                    false => break,
                }
            }
            match (&self.file).write(&bytes[..bytes.len().min(step)]) {
                Ok(count @ 1..) => bytes = &bytes[count..],
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock && waits => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Ok(0) | Err(_) => return Err(bytes.len()),
            }
        }
        Ok(bytes)
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        lock(&self.queue)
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
    use std::env;
    use std::io::{BufRead, BufReader};
    use std::path::PathBuf;

    fn temporary_path(name: &str) -> PathBuf {
        env::temp_dir().join(format!("millstream-log-{name}-{}", process::id()))
    }

    #[test]
    fn unread_pipe_costs_whole_lines_and_the_audit_log_last() {
        const LINES: u64 = 2000;
        let (reader, writer) = io::pipe().unwrap();
        let output = LogOutput::start(writer.as_fd(), |_, _| ()).unwrap();
        let line = |number: u64| format!("{number:05000}\n");
        (0..LINES).for_each(|number| output.write(LogKind::Server, line(number).as_bytes()));
        output.write(LogKind::Audit, b"audit\n");
        let [dropped, dropped_audit] = output.queue().unreported;
        assert_eq!(dropped_audit, 0);
        // Other tests drop lines too.
        assert!(dropped_lines()[0].1 >= dropped);
        let kept = LINES - dropped;
        assert!((SERVER_BYTES_MAX as u64 / 5001..LINES / 2).contains(&kept));

        let mut lines = BufReader::new(reader).lines().map(Result::unwrap);
        (0..kept).for_each(|number| assert_eq!(lines.next().unwrap() + "\n", line(number)));
        assert_eq!(lines.next().unwrap(), "audit");
        output.write(LogKind::Server, b"later\n");
        assert_eq!(lines.next().unwrap(), "later");
    }

    #[test]
    fn only_the_thread_writes_to_a_regular_file() {
        let path = temporary_path("queued");
        let file = fs::File::create(&path).unwrap();
        let output = LogOutput::new(file.as_fd(), |_, _| ()).unwrap();
        output.write(LogKind::Server, b"first\n");
        output.write(LogKind::Audit, b"second\n");
        assert_eq!(fs::read_to_string(&path).unwrap(), "");
        output.drain();
        assert_eq!(fs::read_to_string(&path).unwrap(), "first\nsecond\n");
        fs::remove_file(path).unwrap();
    }

    #[test]
    fn unread_terminal_blocks_no_writer() {
        let terminal = fs::File::options().write(true).open("/dev/ptmx").unwrap();
        let output = LogOutput::new(terminal.as_fd(), |_, _| ()).unwrap();
        (0..100).for_each(|_| output.write(LogKind::Server, &[b'.'; 3000]));
        assert_eq!(output.queue().len(), 300_000);
    }

    #[test]
    fn lines_of_a_failed_write_are_counted_and_reported_once_writes_succeed() {
        static REPORTED: Mutex<Vec<(LogKind, u64)>> = Mutex::new(Vec::new());
        let path = temporary_path("failing");
        let writable = fs::File::create(&path).unwrap();
        let read_only = fs::File::open(&path).unwrap();
        fs::remove_file(path).unwrap();
        let report = |kind, count| REPORTED.lock().unwrap().push((kind, count));
        let mut output = LogOutput::new(read_only.as_fd(), report).unwrap();
        for kind in [LogKind::Audit, LogKind::Server, LogKind::Audit] {
            output.write(kind, b"lost\n");
        }
        output.drain();
        assert!(REPORTED.lock().unwrap().is_empty());
        output.file = writable;
        output.write(LogKind::Server, b"kept\n");
        output.drain();
        let expected = [(LogKind::Server, 1), (LogKind::Audit, 2)];
        assert_eq!(*REPORTED.lock().unwrap(), expected);
    }

    /// Runs itself in another process, which logs and then ends.
    #[test]
    fn queued_lines_are_written_before_an_exit_or_a_panic() {
        const ENDING: &str = "MILLSTREAM_TEST_ENDING";
        const NAME: &str = "queued_lines_are_written_before_an_exit_or_a_panic";
        let lines = "a line\n".repeat(100_000);
        if let Ok(ending) = env::var(ENDING) {
            let output = LogOutput::start(io::stderr().as_fd(), |_, _| ()).unwrap();
            output.flush_at_exit(Duration::from_secs(60));
            for line in lines.split_inclusive('\n') {
                output.write(LogKind::Audit, line.as_bytes());
            }
            assert_eq!(ending, "exit", "the last words");
            flush_and_exit(1);
        }
        for ending in ["exit", "panic"] {
            let path = temporary_path(ending);
            let mut child = process::Command::new(env::current_exe().unwrap());
            child.args([NAME, "--nocapture"]).env(ENDING, ending);
            child.stderr(fs::File::create(&path).unwrap());
            assert!(!child.output().unwrap().status.success());
            let log = fs::read_to_string(&path).unwrap();
            fs::remove_file(path).unwrap();
            let rest = log.strip_prefix(lines.as_str()).expect(ending);
            assert_eq!(rest.contains("the last words"), ending == "panic");
        }
    }
}
