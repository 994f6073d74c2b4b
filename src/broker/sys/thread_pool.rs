//! Threads that take work from one queue. There is one while nothing happens, and more, up to a limit, while all are busy.
//!
//! They start each other, so a shard that submits work never pays for a new thread.

use super::fair_queue::FairQueue;
use super::topology::restrict_to;
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded, unbounded};
use millstream_auth::internal::lock;
use std::io::Result;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// A thread ends after so long without work, unless it is the last idle one.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// How a pool's threads are made.
pub(super) struct ThreadSpec {
    /// The name of the thread with that number.
    pub(super) name: Box<dyn Fn(usize) -> String + Send + Sync>,
    pub(super) threads_max: usize,
    /// Where they run, unless it is empty.
    pub(super) cpus: Vec<usize>,
    /// They leave the processor to the shards.
    pub(super) yields: bool,
    pub(super) stack_bytes: Option<usize>,
}

enum Message<W> {
    Work(W),
    /// Stands for one item of the fair queue.
    Turn,
    Stop,
}

/// Submits work. The threads end after a stop, or when all clones are gone.
pub(super) struct Queue<W> {
    messages: Sender<Message<W>>,
    fair: Arc<Mutex<FairQueue<W>>>,
}

impl<W> Queue<W> {
    /// Work is dropped if the threads have ended.
    pub(super) fn send(&self, work: W) {
        let _ = self.messages.send(Message::Work(work));
    }

    /// Like [`Queue::send`], but the threads serve the owners in turn. A pool should get all its work one way: work from
    /// `send` waits for as many items as were queued before it.
    pub(super) fn send_as(&self, owner: Option<u32>, work: W) {
        lock(&self.fair).push(owner, work);
        if self.messages.send(Message::Turn).is_err() {
            lock(&self.fair).pop();
        }
    }
}

impl<W> Clone for Queue<W> {
    fn clone(&self) -> Queue<W> {
        Queue {
            messages: self.messages.clone(),
            fair: self.fair.clone(),
        }
    }
}

/// The owner's handle.
pub(super) struct ThreadPool<W> {
    queue: Queue<W>,
    queued: Receiver<Message<W>>,
    threads_max: usize,
    /// Disconnected when the last thread has ended.
    ended: Receiver<()>,
}

/// What the threads share.
struct Threads<W> {
    spec: ThreadSpec,
    queued: Receiver<Message<W>>,
    fair: Arc<Mutex<FairQueue<W>>>,
    perform: Box<dyn Fn(W) + Send + Sync>,
    /// By number: whether that thread runs.
    running: Mutex<Vec<bool>>,
    /// Threads without work, those that are starting included.
    idle: AtomicUsize,
    _ended: Sender<()>,
}

impl<W: Send + 'static> ThreadPool<W> {
    /// Starts the first thread.
    pub(super) fn start(
        spec: ThreadSpec,
        perform: impl Fn(W) + Send + Sync + 'static,
    ) -> Result<ThreadPool<W>> {
        let ((messages, queued), (_ended, ended)) = (unbounded(), bounded(0));
        let fair = Arc::new(Mutex::new(FairQueue::new()));
        let threads_max = spec.threads_max.max(1);
        let threads = Arc::new(Threads {
            spec,
            queued: queued.clone(),
            fair: fair.clone(),
            perform: Box::new(perform),
            running: Mutex::new(vec![false; threads_max]),
            idle: AtomicUsize::new(0),
            _ended,
        });
        threads.grow(true)?;
        Ok(ThreadPool {
            queue: Queue { messages, fair },
            queued,
            threads_max,
            ended,
        })
    }
}

impl<W> ThreadPool<W> {
    pub(super) fn queue(&self) -> &Queue<W> {
        &self.queue
    }

    pub(super) fn discard_queued(&self) {
        for message in self.queued.try_iter() {
            if let Message::Turn = message {
                lock(&self.queue.fair).pop();
            }
        }
    }

    /// Has the threads end once they have done what was submitted.
    pub(super) fn stop(&self) {
        for _ in 0..self.threads_max {
            let _ = self.queue.messages.send(Message::Stop);
        }
    }

    /// Waits for the threads after a stop.
    pub(super) fn join(&self) {
        let _ = self.ended.recv();
    }
}

impl<W: Send + 'static> Threads<W> {
    /// Starts another thread, unless the pool is at its limit. Only the first has to lower its priority: the others inherit it.
    fn grow(self: &Arc<Self>, is_first: bool) -> Result<()> {
        let Some(number) = self.claim_number() else {
            return Ok(());
        };
        self.idle.fetch_add(1, Relaxed);
        let mut builder = std::thread::Builder::new().name((self.spec.name)(number));
        if let Some(bytes) = self.spec.stack_bytes {
            builder = builder.stack_size(bytes);
        }
        let threads = self.clone();
        let started = builder.spawn(move || {
            if is_first && threads.spec.yields {
                super::cpu::lower_priority();
            }
            threads.run(number);
        });
        started.map(drop).inspect_err(|_| {
            self.idle.fetch_sub(1, Relaxed);
            self.release_number(number);
        })
    }

    fn claim_number(&self) -> Option<usize> {
        let mut running = lock(&self.running);
        let number = running.iter().position(|is_running| !is_running)?;
        running[number] = true;
        Some(number)
    }

    fn release_number(&self, number: usize) {
        lock(&self.running)[number] = false;
    }

    fn run(self: Arc<Self>, number: usize) {
        restrict_to(&self.spec.cpus);
        while let Some(work) = self.next(number) {
            if self.idle.fetch_sub(1, Relaxed) == 1
                && let Err(error) = self.grow(false)
            {
                // The system's limit of threads is reached. The existing ones do the work.
                debug!("failed to start a thread: {error}");
            }
            (self.perform)(work);
            self.idle.fetch_add(1, Relaxed);
        }
    }

    /// `None` if this thread is to end. After a stop it keeps its number, so that no other thread needs a stop.
    fn next(&self, number: usize) -> Option<W> {
        loop {
            match self.queued.recv_timeout(IDLE_TIMEOUT) {
                Ok(Message::Work(work)) => return Some(work),
                Ok(Message::Turn) => return lock(&self.fair).pop(),
                Ok(Message::Stop) | Err(RecvTimeoutError::Disconnected) => return None,
                Err(RecvTimeoutError::Timeout) => {}
            }
            // Under the lock, so that a thread which finds no idle one left also finds this number free.
            let mut running = lock(&self.running);
            let leave = |idle| (idle > 1).then(|| idle - 1);
            if self.idle.try_update(Relaxed, Relaxed, leave).is_ok() {
                running[number] = false;
                return None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pool_grows_to_its_limit_only_while_its_threads_are_busy_and_finishes_before_it_ends() {
        let ((began, beginnings), (release, released)) = (unbounded(), unbounded::<()>());
        let spec = ThreadSpec {
            name: Box::new(|number| format!("test-{number}")),
            threads_max: 3,
            cpus: Vec::new(),
            yields: false,
            stack_bytes: None,
        };
        let pool = ThreadPool::start(spec, move |()| {
            began
                .send(std::thread::current().name().unwrap().to_owned())
                .unwrap();
            let _ = released.recv();
        })
        .unwrap();
        let names = [(); 3].map(|()| {
            pool.queue().send(());
            beginnings.recv().unwrap()
        });
        assert_eq!(names, ["test-0", "test-1", "test-2"]);
        (0..5).for_each(|_| pool.queue().send(()));
        pool.stop();
        drop(release);
        pool.join();
        let later = Vec::from_iter(beginnings.try_iter());
        assert!(later.len() == 5 && later.iter().all(|name| names.contains(name)));
    }
}
