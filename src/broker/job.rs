//! Work that blocks or computes for long, and so runs on a thread pool instead of a shard.
//!
//! A job is a value that names its pool and its result. A shard's services submit it with a continuation
//! (`ShardEnv::submit`); state machines that track their own operations, such as the store, take the result from a
//! [`JobOutput`].

use crate::io::{self, Disk, HandshakeStep, Operation, StagedFiles, Token};
use millstream_auth::internal::kerberos;
use std::any::{Any, type_name};
use std::fmt::Debug;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Where operations are put for the kernel.
pub(crate) type Operations = Vec<(Token, Operation<BoxedJob>)>;

/// The threads that run a job. A job never queues behind those of another pool.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Pool {
    /// Compression and validation. Topics take turns.
    Cpu,
    /// Disk work that appends or responses wait for. The reads of clients get every second turn, in which topics take turns.
    Disk,
    /// Disk work in the background, and lookups by time, which take turns like the reads of [`Pool::Disk`].
    Bulk,
    /// The metadata log.
    Control,
    /// Decisions about the metadata, and their replay.
    Metadata,
    /// Host name lookups.
    Lookup,
    /// TLS handshakes and Kerberos logins, which anyone can cause. Client addresses take turns.
    Handshake,
    /// Downloads from the remote tier. A shutdown waits for neither remote pool.
    RemoteRead,
    /// Uploads to the remote tier, and deletions there.
    RemoteWrite,
}

impl Pool {
    /// The position among the pools of the remote tier.
    pub(crate) fn remote_index(self) -> Option<usize> {
        match self {
            Pool::RemoteRead => Some(0),
            Pool::RemoteWrite => Some(1),
            _ => None,
        }
    }
}

pub(crate) trait Job: Debug + Send + 'static {
    type Output: Debug + Send + 'static;

    fn pool(&self) -> Pool;

    /// May block as long as it needs.
    fn run(self, disk: &dyn Disk) -> Self::Output;
}

/// Declares jobs like functions. Each becomes a struct whose fields are the arguments after the disk.
macro_rules! jobs {
    ($(
        $(#[$doc:meta])*
        $name:ident($disk:ident $(, $field:ident: $type:ty)*) in $pool:ident -> $output:ty $body:block
    )*) => {$(
        $(#[$doc])*
        #[derive(Debug)]
        pub(crate) struct $name {
            $(pub(crate) $field: $type,)*
        }

        impl $crate::job::Job for $name {
            type Output = $output;

            fn pool(&self) -> $crate::job::Pool {
                $crate::job::Pool::$pool
            }

            fn run(self, $disk: &dyn $crate::io::Disk) -> $output {
                let $name { $($field),* } = self;
                $body
            }
        }
    )*};
}
pub(crate) use jobs;

/// Any job, as the kernel runs it.
#[derive(Debug)]
pub struct BoxedJob(
    Box<dyn AnyJob>,
    Option<LogDirIndex>,
    Option<Arc<StagedFiles>>,
    Option<QueuePlace>,
    Option<u32>,
);

/// What all shards know of one log directory's disk, by which each tells a stalled disk from a long queue.
#[derive(Default, Debug)]
pub(crate) struct DiskActivity {
    /// The jobs of [`Pool::Disk`] that were submitted, and those that have left the queue. Only jobs without an owner
    /// count, because they leave it in order.
    pub(crate) submitted: AtomicU64,
    pub(crate) begun: AtomicU64,
    /// How often a shard has found that one of its writes had completed.
    pub(crate) progress: AtomicU64,
    /// The number of its [`Stall`]s.
    stalls: AtomicU64,
}

impl DiskActivity {
    /// Whether any shard has found it stalled, and is still waiting for it.
    pub(crate) fn is_stalled(&self) -> bool {
        self.stalls.load(Relaxed) > 0
    }
}

/// A disk counts as stalled until this is dropped.
#[derive(Debug)]
pub(crate) struct Stall(Arc<DiskActivity>);

impl Stall {
    pub(crate) fn of(disk: &Arc<DiskActivity>) -> Stall {
        disk.stalls.fetch_add(1, Relaxed);
        Stall(disk.clone())
    }
}

impl Drop for Stall {
    fn drop(&mut self) {
        self.0.stalls.fetch_sub(1, Relaxed);
    }
}

/// A job is in the queue until this is dropped.
#[derive(Debug)]
struct QueuePlace(Arc<DiskActivity>);

impl Drop for QueuePlace {
    fn drop(&mut self) {
        self.0.begun.fetch_add(1, Relaxed);
    }
}

/// The position of a log directory in `log.dirs`.
pub(crate) type LogDirIndex = u16;

/// The result of a [`BoxedJob`].
#[derive(Debug)]
pub struct JobOutput(Box<dyn AnyOutput>, &'static str);

trait AnyJob: Any + Debug + Send {
    fn any_pool(&self) -> Pool;
    fn run_any(self: Box<Self>, disk: &dyn Disk) -> JobOutput;
}

impl<J: Job> AnyJob for J {
    fn any_pool(&self) -> Pool {
        self.pool()
    }

    fn run_any(self: Box<Self>, disk: &dyn Disk) -> JobOutput {
        JobOutput::from_job::<J>((*self).run(disk))
    }
}

trait AnyOutput: Any + Debug + Send {}

impl<T: Any + Debug + Send> AnyOutput for T {}

/// The operation that runs a job.
pub(crate) fn operation(job: impl Job) -> Operation<BoxedJob> {
    Operation::Task(BoxedJob::new(job))
}

impl BoxedJob {
    pub(crate) fn new(job: impl Job) -> BoxedJob {
        BoxedJob(Box::new(job), None, None, None, None)
    }

    /// Names the log directory that the job works in, which may have threads of its own.
    pub(crate) fn set_log_dir(&mut self, log_dir: Option<LogDirIndex>) {
        self.1 = log_dir;
    }

    /// Names whom the job works for. Its pool serves owners in turn; two whose hashes collide share their turns.
    pub(crate) fn set_owner(&mut self, owner: impl Hash) {
        let mut hasher = DefaultHasher::new();
        owner.hash(&mut hasher);
        self.4 = Some(hasher.finish() as u32);
    }

    pub(crate) fn owner(&self) -> Option<u32> {
        self.4
    }

    /// Has the job see the staged bytes of these segments.
    pub(crate) fn set_staged_files(&mut self, files: Option<Arc<StagedFiles>>) {
        self.2 = files;
    }

    /// Counts the job in the queue that it is about to join. Only with several log directories does each have its own.
    pub(crate) fn count_in(&mut self, disks: &[Arc<DiskActivity>]) {
        let log_dir = self.log_dir().or((disks.len() == 1).then_some(0));
        if self.pool() == Pool::Disk
            && self.owner().is_none()
            && let Some(disk) = log_dir.and_then(|at| disks.get(at))
        {
            disk.submitted.fetch_add(1, Relaxed);
            self.3 = Some(QueuePlace(disk.clone()));
        }
    }

    pub(crate) fn is<J: Job>(&self) -> bool {
        (&*self.0 as &dyn Any).is::<J>()
    }

    /// The log directory whose disk the job may wait for.
    pub fn log_dir(&self) -> Option<usize> {
        self.1
            .filter(|_| matches!(self.pool(), Pool::Disk | Pool::Bulk))
            .map(usize::from)
    }

    /// See [`Pool::remote_index`].
    pub(crate) fn remote_pool(&self) -> Option<usize> {
        self.pool().remote_index()
    }

    pub(crate) fn is_about_metadata(&self) -> bool {
        self.pool() == Pool::Metadata
    }

    pub(crate) fn pool(&self) -> Pool {
        self.0.any_pool()
    }

    pub(crate) fn downcast<J: Job>(self) -> Result<Box<J>, BoxedJob> {
        if !self.is::<J>() {
            return Err(self);
        }
        Ok((self.0 as Box<dyn Any>).downcast().expect("just checked"))
    }
}

impl JobOutput {
    pub(crate) fn new(output: impl Any + Debug + Send) -> JobOutput {
        JobOutput(Box::new(output), "")
    }

    pub(crate) fn from_job<J: Job>(output: J::Output) -> JobOutput {
        JobOutput(Box::new(output), type_name::<J>())
    }

    pub(crate) fn is_of<J: Job>(&self) -> bool {
        self.1 == type_name::<J>()
    }

    /// The name of its job's type, without a path.
    pub(crate) fn job_name(&self) -> &'static str {
        let path = self.1.trim_end_matches('>');
        path.rsplit(':').next().unwrap_or(path)
    }

    pub(crate) fn downcast_ref<T: Any>(&self) -> Option<&T> {
        (&*self.0 as &dyn Any).downcast_ref()
    }

    pub(crate) fn downcast<T: Any>(self) -> Result<Box<T>, JobOutput> {
        if self.downcast_ref::<T>().is_none() {
            return Err(self);
        }
        Ok((self.0 as Box<dyn Any>).downcast().expect("just checked"))
    }

    /// The result of a job that was submitted as a `J`.
    pub(crate) fn of<J: Job>(self) -> J::Output {
        *self
            .downcast()
            .unwrap_or_else(|output| panic!("{output:?} is no result of {}", type_name::<J>()))
    }
}

impl io::Task for BoxedJob {
    type Outcome = JobOutput;

    fn is_awaited(&self) -> bool {
        matches!(
            self.pool(),
            Pool::Disk | Pool::Cpu | Pool::Control | Pool::Metadata
        )
    }

    fn is_name_lookup(&self) -> bool {
        self.pool() == Pool::Lookup
    }

    fn is_handshake(&self) -> bool {
        self.pool() == Pool::Handshake
    }

    fn is_cpu_bound(&self) -> bool {
        matches!(self.pool(), Pool::Cpu | Pool::Metadata)
    }

    fn is_control(&self) -> bool {
        self.pool() == Pool::Control
    }

    fn tls_handshake(step: Box<HandshakeStep>) -> Option<BoxedJob> {
        let client = step.client;
        let mut job = BoxedJob(step, None, None, None, None);
        job.set_owner(client);
        Some(job)
    }

    fn completed_tls_handshake(output: JobOutput) -> Option<Box<HandshakeStep>> {
        output.downcast().ok()
    }

    fn run(self, disk: &dyn Disk) -> JobOutput {
        drop(self.3);
        match &self.2 {
            Some(files) => self.0.run_any(&files.overlay(disk)),
            None => self.0.run_any(disk),
        }
    }
}

impl Job for HandshakeStep {
    type Output = HandshakeStep;

    fn pool(&self) -> Pool {
        Pool::Handshake
    }

    fn run(self, _: &dyn Disk) -> HandshakeStep {
        *HandshakeStep::run(Box::new(self))
    }
}

impl Job for Box<kerberos::Step> {
    type Output = Result<kerberos::Outcome, kerberos::Failure>;

    fn pool(&self) -> Pool {
        Pool::Handshake
    }

    fn run(self, _: &dyn Disk) -> Self::Output {
        kerberos::Step::run(*self)
    }
}

const _: () = assert!(size_of::<Operation<BoxedJob>>() <= 104);
const _: () = assert!(size_of::<io::Completion<JobOutput>>() <= 96);
