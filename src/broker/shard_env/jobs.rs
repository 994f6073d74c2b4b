//! Jobs with their continuations.

use super::ShardEnv;
use crate::io::{Operation, Token};
use crate::job::{BoxedJob, Job, JobOutput};
use crate::mail::{Answer, Computation, Computed, Outbox};
use crate::store::jobs::Remove;
use crate::store::journal::{Guarded, LoadBesideUnplaced, LogChange};
use crate::store::{LoadFault, LoadOnlyCopy, LoadTiered, LogToLoad, OpenedLog};
use crate::types::{Now, Offset, PartitionId, ReturnTo, TopicId};
use millstream_auth::internal::kerberos;
use std::any::Any;
use std::hash::Hash;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// A part of a shard that continues when its jobs end. `shard/services.rs` lists them.
pub(crate) trait Service: 'static {
    /// What else of the shard its continuations may use.
    type Context;

    /// Calls `then` with this part of `shard`.
    fn resume(
        shard: &mut dyn Any,
        now: Now,
        out: &mut Outbox,
        then: impl FnOnce(&mut Self, &mut Self::Context, &mut Outbox),
    );
}

/// Takes the shard and the result of a job.
pub(crate) type Continuation =
    Box<dyn FnOnce(&mut dyn Any, Now, JobOutput, &mut Outbox) + Send + Sync>;

/// A job whose continuation is registered, and whose queue can still be chosen.
#[must_use]
struct PreparedJob {
    ticket: u64,
    job: BoxedJob,
}

impl PreparedJob {
    /// Has it run on the threads of that log directory, if one is given.
    fn in_log_dir(mut self, log_dir: Option<usize>) -> PreparedJob {
        self.job
            .set_log_dir(log_dir.and_then(|it| it.try_into().ok()));
        self
    }

    /// Has it wait for its owner's turn.
    fn for_owner(mut self, owner: impl Hash) -> PreparedJob {
        self.job.set_owner(owner);
        self
    }

    fn submit(self, out: &mut Outbox) {
        (out.operations).push((Token::Ticket(self.ticket), Operation::Task(self.job)));
    }
}

impl ShardEnv {
    /// Runs a job in its pool, and later `then` with its result on this shard. A shutdown waits for both, except in
    /// the pools of the remote tier, whose continuations are dropped when it closes the logs.
    ///
    /// All log directories share these pools, so a job that reads or writes one belongs in [`ShardEnv::submit_in`].
    pub(crate) fn submit<J: Job, S: Service>(
        &mut self,
        job: J,
        out: &mut Outbox,
        then: impl FnOnce(&mut S, &mut S::Context, Now, J::Output, &mut Outbox) + Send + Sync + 'static,
    ) {
        self.prepare(job, then).submit(out);
    }

    fn prepare<J: Job, S: Service>(
        &mut self,
        job: J,
        then: impl FnOnce(&mut S, &mut S::Context, Now, J::Output, &mut Outbox) + Send + Sync + 'static,
    ) -> PreparedJob {
        let ticket = self.next_ticket();
        let continuation: Continuation = Box::new(move |shard, now, output, out| {
            S::resume(shard, now, out, |service, context, out| {
                then(service, context, now, output.of::<J>(), out)
            });
        });
        if job.pool().remote_index().is_some() {
            self.keep_detached(ticket, continuation);
        } else {
            self.continuations.insert(ticket, continuation);
        }
        let job = BoxedJob::new(job);
        PreparedJob { ticket, job }
    }

    /// [`ShardEnv::submit`] for a job that waits for the disk of that log directory.
    pub(crate) fn submit_in<J: Job, S: Service>(
        &mut self,
        log_dir: impl Into<Option<usize>>,
        job: J,
        out: &mut Outbox,
        then: impl FnOnce(&mut S, &mut S::Context, Now, J::Output, &mut Outbox) + Send + Sync + 'static,
    ) {
        let job = self.prepare(job, then);
        job.in_log_dir(log_dir.into()).submit(out);
    }

    /// [`ShardEnv::submit_in`] for the log directory that has `path`, if one has.
    pub(crate) fn submit_at<J: Job, S: Service>(
        &mut self,
        path: &Path,
        job: J,
        out: &mut Outbox,
        then: impl FnOnce(&mut S, &mut S::Context, Now, J::Output, &mut Outbox) + Send + Sync + 'static,
    ) {
        let log_dir = self.placement.log_dir_of(path);
        self.prepare(job, then).in_log_dir(log_dir).submit(out);
    }

    /// [`ShardEnv::submit`] for a job whose topic takes turns with the others.
    pub(crate) fn submit_for<J: Job, S: Service>(
        &mut self,
        topic: TopicId,
        job: J,
        out: &mut Outbox,
        then: impl FnOnce(&mut S, &mut S::Context, Now, J::Output, &mut Outbox) + Send + Sync + 'static,
    ) {
        self.prepare(job, then).for_owner(topic).submit(out);
    }

    /// [`ShardEnv::submit_in`] for a job that reads a topic for a client. Clients decide how many there are, so topics
    /// take turns, and other jobs overtake them.
    pub(crate) fn submit_read<J: Job, S: Service>(
        &mut self,
        (topic, log_dir): (TopicId, usize),
        job: J,
        out: &mut Outbox,
        then: impl FnOnce(&mut S, &mut S::Context, Now, J::Output, &mut Outbox) + Send + Sync + 'static,
    ) {
        let job = self.prepare(job, then);
        job.in_log_dir(Some(log_dir)).for_owner(topic).submit(out);
    }

    /// [`ShardEnv::submit`] for a job that opens or removes the logs in these directories, which the journals have to know.
    pub(crate) fn submit_change<J: Job, S: Service>(
        &mut self,
        change: LogChange,
        directories: &[PathBuf],
        job: J,
        out: &mut Outbox,
        then: impl FnOnce(&mut S, &mut S::Context, Now, J::Output, &mut Outbox) + Send + Sync + 'static,
    ) where
        Guarded<J>: Job<Output = J::Output>,
    {
        let logs = Vec::from_iter(directories.iter().filter_map(|directory| {
            let ledger = self
                .ledgers
                .iter()
                .find(|it| it.guards(directory, change))?;
            Some((ledger.clone(), directory.clone()))
        }));
        // After the start, a hanging disk must not take the threads that the logs of other directories need.
        let log_dir = match directories {
            [directory] if self.image_offset.0 >= 0 => (self.placement.log_dirs.iter())
                .position(|(path, _)| directory.parent() == Some(path)),
            _ => None,
        };
        let job = match logs.is_empty() {
            true => self.prepare(job, then),
            false => self.prepare(Guarded { logs, change, job }, then),
        };
        job.in_log_dir(log_dir).submit(out);
    }

    /// Submits the job that loads a local or a tiered log.
    pub(crate) fn open_log<S: Service>(
        &mut self,
        id: PartitionId,
        load: LogToLoad,
        is_tiered: bool,
        out: &mut Outbox,
        then: impl FnOnce(&mut S, &mut S::Context, Now, Result<OpenedLog, LoadFault>, &mut Outbox)
        + Send
        + Sync
        + 'static,
    ) {
        let directories = [load.directory.clone()];
        let is_only_copy = load.cut.is_none() && (!load.is_replicated || self.has_only_copy(id));
        if is_only_copy && (self.ledgers.iter()).any(|it| it.may_have_unplaced(id, &load.directory))
        {
            let ledgers = self.ledgers.clone();
            let job = LoadBesideUnplaced {
                load,
                is_tiered,
                is_compared: false,
                lost_end: Offset(0),
                id,
                ledgers,
            };
            self.submit_change(LogChange::Open, &directories, job, out, then);
        } else if load.is_replicated && is_only_copy {
            self.submit_change(
                LogChange::Open,
                &directories,
                LoadOnlyCopy { load, is_tiered },
                out,
                then,
            );
        } else if is_tiered {
            self.submit_change(LogChange::Open, &directories, LoadTiered(load), out, then);
        } else {
            self.submit_change(LogChange::Open, &directories, load, out, then);
        }
    }

    /// Whether all other replicas of the partition are being added, and none of them is known to have caught up.
    fn has_only_copy(&self, id: PartitionId) -> bool {
        let assigned = self.newest_image.partition(id.topic, id.index);
        assigned.is_some_and(|(_, it)| {
            let candidates = [&it.isr, &it.elr, &it.last_known_elr];
            let mut others = it
                .replicas
                .iter()
                .filter(|node| **node != self.config.node_id);
            others.all(|node| {
                it.adding.contains(node) && candidates.iter().all(|nodes| !nodes.contains(node))
            })
        })
    }

    /// Fences the other log directories when this one gets a journal. Apache Kafka would start on them, and create this
    /// directory's partitions there. Nothing waits for that, because their disks may hang.
    pub(crate) fn fence_other_log_dirs(&mut self, own: usize, out: &mut Outbox) {
        for log_dir in (0..self.ledgers.len()).filter(|it| *it != own) {
            if !self.failed_dirs.contains(&log_dir)
                && let Some(job) = self.ledgers[log_dir].request_fence()
            {
                let consequence = "a log directory is not fenced against other brokers";
                self.submit_in(log_dir, job, out, warn_of_failure(consequence));
            }
        }
    }

    /// Evaluates a GSSAPI token beside the TLS handshakes, where client addresses take turns.
    pub(crate) fn submit_kerberos_step(
        &mut self,
        from: ReturnTo,
        step: Box<kerberos::Step>,
        out: &mut Outbox,
    ) {
        let client = Some(step.client());
        let job = self.prepare(step, move |_: &mut ShardEnv, _, _, result, out| {
            out.answer(from, Answer::Kerberos(Box::new(result)));
        });
        job.for_owner(client).submit(out);
    }

    /// Runs a computation, and then `then` with its result. Together, computations get the turns of one topic.
    pub(crate) fn submit_computation(
        &mut self,
        computation: Computation,
        out: &mut Outbox,
        then: impl FnOnce(Computed, &mut Outbox) + Send + Sync + 'static,
    ) {
        let then =
            move |_: &mut ShardEnv, _: &mut (), _, result, out: &mut Outbox| then(result, out);
        self.prepare(computation, then).for_owner(()).submit(out);
    }

    /// Runs a job whose failure only deserves a warning, which begins with `consequence`.
    pub(crate) fn submit_cleanup(
        &mut self,
        job: impl Job<Output = std::io::Result<()>>,
        consequence: &'static str,
        out: &mut Outbox,
    ) {
        self.submit(job, out, warn_of_failure(consequence));
    }

    /// [`ShardEnv::submit_cleanup`] for a job that waits for the disk of `path`.
    pub(crate) fn submit_cleanup_at(
        &mut self,
        path: &Path,
        job: impl Job<Output = std::io::Result<()>>,
        consequence: &'static str,
        out: &mut Outbox,
    ) {
        self.submit_at(path, job, out, warn_of_failure(consequence));
    }

    /// Removes a directory that has the name of a deleted partition.
    pub(crate) fn remove_directory(&mut self, directory: PathBuf, out: &mut Outbox) {
        self.submit_at(
            &directory.clone(),
            Remove { directory },
            out,
            |_: &mut ShardEnv, _, _, result, _| {
                if let Err(error) = result
                    && error.kind() != ErrorKind::NotFound
                {
                    warn!("a deleted partition's files stay until the next start: {error}");
                }
            },
        );
    }

    pub(crate) fn take_continuation(&mut self, ticket: u64) -> Continuation {
        let awaited = self.continuations.remove(&ticket);
        let continuation = awaited.or_else(|| match &mut self.detached {
            Some(detached) => detached.remove(&ticket),
            None => Some(Box::new(|_, _, _, _| {})),
        });
        continuation.expect("tickets are answered once")
    }

    pub(super) fn keep_detached(&mut self, ticket: u64, continuation: Continuation) {
        if let Some(detached) = &mut self.detached {
            detached.insert(ticket, continuation);
        }
    }

    /// The logs are about to be closed: nothing continues that waits for the remote tier.
    pub(crate) fn drop_detached(&mut self) {
        self.detached = None;
    }

    /// Whether the shutdown closes the logs, or has closed them.
    pub(crate) fn is_closing_logs(&self) -> bool {
        self.detached.is_none()
    }

    pub(crate) fn has_jobs(&self) -> bool {
        !self.continuations.is_empty()
    }
}

/// The continuation of a job whose failure only deserves a warning.
fn warn_of_failure(
    consequence: &'static str,
) -> impl FnOnce(&mut ShardEnv, &mut (), Now, std::io::Result<()>, &mut Outbox) {
    move |_, _, _, result, _| {
        if let Err(error) = result {
            warn!("{consequence}: {error}");
        }
    }
}
