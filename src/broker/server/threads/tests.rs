//! The broker's tasks on real pools, with a name server or a disk that does not respond.

use crate::io::{Closer, Disk, Entry, File, FileInfo, OpenMode, Operation, Space, Token};
use crate::job::{BoxedJob, DiskActivity};
use crate::log::tests::timeless_config;
use crate::log::{Cut, Sealed};
use crate::store::{LogToLoad, Remembered, Seal, jobs};
use crate::sys::{BackendKind, Kernel, KernelConfig, TaskThreads, monotonic_us};
use crate::types::{Offset, Timestamp, Uuid};
use bytes::Bytes;
use crossbeam_channel::{Receiver, unbounded};
use std::io::{Error, Result};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// How long a task that nothing holds up may take, in microseconds.
const PATIENCE_US: u64 = 30_000_000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Service {
    Names,
    Files,
}

/// Fails every call. Those of one service first block until the sender of `released` is dropped.
struct StalledDisk {
    stalled: Service,
    released: Receiver<()>,
}

impl StalledDisk {
    fn call<T>(&self, service: Service) -> Result<T> {
        if service == self.stalled {
            let _ = self.released.recv();
        }
        Err(Error::other("no response"))
    }
}

impl Disk for StalledDisk {
    fn resolve(&self, _: &str, _: u16) -> Result<Vec<SocketAddr>> {
        self.call(Service::Names)
    }

    fn open(&self, _: &Path, _: OpenMode) -> Result<File> {
        self.call(Service::Files)
    }

    fn read_at(&self, _: &File, _: u64, _: &mut [u8]) -> Result<usize> {
        self.call(Service::Files)
    }

    fn write_at(&self, _: &File, _: u64, _: &[u8]) -> Result<usize> {
        self.call(Service::Files)
    }

    fn info(&self, _: &File) -> Result<FileInfo> {
        self.call(Service::Files)
    }

    fn truncate(&self, _: &File, _: u64) -> Result<()> {
        self.call(Service::Files)
    }

    fn allocate(&self, _: &File, _: u64) -> Result<()> {
        self.call(Service::Files)
    }

    fn set_modified(&self, _: &File, _: i64) -> Result<()> {
        self.call(Service::Files)
    }

    fn sync(&self, _: &File) -> Result<()> {
        self.call(Service::Files)
    }

    fn sync_directory(&self, _: &Path) -> Result<()> {
        self.call(Service::Files)
    }

    fn rename(&self, _: &Path, _: &Path) -> Result<()> {
        self.call(Service::Files)
    }

    fn unlink(&self, _: &Path) -> Result<()> {
        self.call(Service::Files)
    }

    fn create_directory(&self, _: &Path) -> Result<()> {
        self.call(Service::Files)
    }

    fn remove_directory(&self, _: &Path) -> Result<()> {
        self.call(Service::Files)
    }

    fn list(&self, _: &Path) -> Result<Vec<Entry>> {
        self.call(Service::Files)
    }

    fn lock(&self, _: &Path) -> Result<File> {
        self.call(Service::Files)
    }

    fn space(&self, _: &Path) -> Result<Space> {
        self.call(Service::Files)
    }
}

/// The files of a [`StalledDisk`] have no descriptor to close.
struct NoDescriptor;

impl Closer for NoDescriptor {
    fn close(&self, _: i32) {}
}

fn lookups() -> Vec<BoxedJob> {
    vec![BoxedJob::new(jobs::Resolve {
        host: "broker.invalid".into(),
        port: 9092,
    })]
}

/// A seal, a truncation, both kinds of checkpoint, and the syncs that produces and metadata changes wait for.
fn disk_tasks() -> Vec<BoxedJob> {
    let file = File::new(-1, Arc::new(NoDescriptor));
    let seal = Seal {
        directory: "t-0".into(),
        sealed: Sealed {
            base: Offset(0),
            size: 0,
            modified: Timestamp(0),
            index: Bytes::new(),
            timeindex: Bytes::new(),
            txnindex: None,
            snapshot: None,
        },
        file: file.clone(),
        doubted: 0..0,
    };
    let truncation = LogToLoad {
        directory: "t-0".into(),
        topic: Uuid([7; 16]),
        config: timeless_config(1 << 20),
        remembered: Remembered::default(),
        is_replicated: true,
        cut: Some(Cut::From(Offset(0))),
        now: Timestamp(0),
    };
    vec![
        BoxedJob::new(Arc::new(seal)),
        BoxedJob::new(truncation),
        BoxedJob::new(jobs::Replace {
            files: vec![("checkpoint".into(), Vec::new())],
            unlink: Vec::new(),
        }),
        BoxedJob::new(jobs::LowerCheckpoint {
            path: "checkpoint".into(),
            content: Vec::new(),
        }),
        BoxedJob::new(jobs::Flush {
            file: file.clone(),
            doubted: 0..0,
            names: None,
        }),
        BoxedJob::new(jobs::Sync { file }),
    ]
}

/// On epoll where the machine has no io_uring.
fn kernel(pools: &TaskThreads<BoxedJob>) -> Kernel<BoxedJob> {
    let on = |backend| Kernel::with_backend(backend, &KernelConfig::default(), pools);
    on(BackendKind::Uring)
        .or_else(|_| on(BackendKind::Epoll))
        .unwrap()
}

/// Submits `blocked`, then `others`, and expects all of those to complete. Each pool has one thread and takes its tasks
/// in order, so a task that shares a pool with a blocked one never completes.
fn assert_overtaken(stalled: Service, blocked: Vec<BoxedJob>, others: Vec<BoxedJob>) {
    const BLOCKED: Token = Token::Ticket(1);
    const OTHER: Token = Token::Ticket(2);
    let (release, released) = unbounded();
    let disk = Arc::new(StalledDisk { stalled, released });
    let pools = TaskThreads::<BoxedJob>::start(1, disk).unwrap();
    let mut kernel = kernel(&pools);
    let expected = vec![OTHER; others.len()];
    for (token, tasks) in [(BLOCKED, blocked), (OTHER, others)] {
        for task in tasks {
            kernel.submit(token, Operation::Task(task));
        }
    }
    let mut completions = Vec::new();
    let deadline_us = monotonic_us() + PATIENCE_US;
    while completions.len() < expected.len() && monotonic_us() < deadline_us {
        kernel.poll(Some(deadline_us), &mut || false, &mut completions);
    }
    // Before the assertion, because dropping the pools joins their threads.
    drop(release);
    let completed: Vec<Token> = completions.iter().map(|it| it.token).collect();
    assert_eq!(completed, expected);
}

#[test]
fn a_silent_name_server_holds_up_no_disk_task() {
    assert_overtaken(Service::Names, lookups(), disk_tasks());
}

#[test]
fn a_stalled_disk_holds_up_no_name_lookup() {
    assert_overtaken(Service::Files, disk_tasks(), lookups());
}

#[test]
fn a_stalled_log_directory_holds_up_no_task_of_another() {
    let (release, released) = unbounded();
    let stalled: Arc<dyn Disk> = Arc::new(StalledDisk {
        stalled: Service::Files,
        released,
    });
    let mut pools = TaskThreads::<BoxedJob>::start(1, stalled.clone()).unwrap();
    pools
        .add_log_dirs((2, 1), BoxedJob::log_dir, &[], &stalled)
        .unwrap();
    let mut kernel = kernel(&pools);
    let mut submit = |log_dir, mut job: BoxedJob| {
        job.set_log_dir(log_dir);
        kernel.submit(
            Token::Ticket(log_dir.map_or(9, u64::from)),
            Operation::Task(job),
        );
    };
    for log_dir in [None, Some(0)] {
        disk_tasks()
            .into_iter()
            .for_each(|job| submit(log_dir, job));
    }
    submit(Some(1), BoxedJob::new(Awaited {}));
    submit(Some(1), BoxedJob::new(InBackground {}));
    let (mut completions, deadline_us) = (Vec::new(), monotonic_us() + PATIENCE_US);
    while completions.len() < 2 && monotonic_us() < deadline_us {
        kernel.poll(Some(deadline_us), &mut || false, &mut completions);
    }
    drop(release);
    let completed: Vec<Token> = completions.iter().map(|it| it.token).collect();
    assert_eq!(completed, [Token::Ticket(1); 2]);
}

crate::job::jobs! {
    Awaited(_disk) in Disk -> () {}
    InBackground(_disk) in Bulk -> () {}
    HeldRead(_disk, released: Receiver<()>) in Disk -> () {
        let _ = released.recv();
    }
    Held(_disk, released: Receiver<()>) in Cpu -> () {
        let _ = released.recv();
    }
}

#[test]
fn a_backlog_of_one_owner_delays_another_by_one_task() {
    let (release, released) = unbounded();
    let mut pools = TaskThreads::<BoxedJob>::start(1, Arc::new(crate::sys::Files)).unwrap();
    pools.share_fairly(BoxedJob::owner);
    let mut kernel = kernel(&pools);
    for ticket in 0..=20 {
        let released = released.clone();
        let mut job = BoxedJob::new(Held { released });
        job.set_owner(ticket == 20);
        kernel.submit(Token::Ticket(ticket), Operation::Task(job));
    }
    drop(release);
    let (mut completions, deadline_us) = (Vec::new(), monotonic_us() + PATIENCE_US);
    while completions.len() < 21 && monotonic_us() < deadline_us {
        kernel.poll(Some(deadline_us), &mut || false, &mut completions);
    }
    // The first task may have been running already.
    let mut first = completions.iter().take(3);
    assert!(first.any(|it| it.token == Token::Ticket(20)));
}

#[test]
fn writes_overtake_the_reads_of_many_topics_and_alone_count_in_the_queue() {
    const READS: u64 = 20;
    let (release, released) = unbounded();
    let mut pools = TaskThreads::<BoxedJob>::start(1, Arc::new(crate::sys::Files)).unwrap();
    pools.share_fairly(BoxedJob::owner);
    let mut kernel = kernel(&pools);
    let disks = [Arc::new(DiskActivity::default())];
    let reads = (0..READS).map(|topic| {
        let released = released.clone();
        let mut job = BoxedJob::new(HeldRead { released });
        job.set_owner(topic);
        job
    });
    for (ticket, mut job) in (0..).zip(reads.chain([BoxedJob::new(Awaited {})])) {
        job.count_in(&disks);
        kernel.submit(Token::Ticket(ticket), Operation::Task(job));
    }
    drop(release);
    let (mut completions, deadline_us) = (Vec::new(), monotonic_us() + PATIENCE_US);
    while completions.len() <= READS as usize && monotonic_us() < deadline_us {
        kernel.poll(Some(deadline_us), &mut || false, &mut completions);
    }
    // The first read may have been running already.
    let mut first = completions.iter().take(2);
    assert!(first.any(|it| it.token == Token::Ticket(READS)));
    let counts = [&disks[0].submitted, &disks[0].begun].map(|it| it.load(Relaxed));
    assert_eq!(counts, [1, 1]);
}
