//! Loads cold records into the page cache, in chunks and ahead of their readers.
//!
//! A few threads per log directory do all loading, which bounds the reads that queue at the disk and keeps the ring's
//! workers free for appends. A read that misses waits for its chunks, which go before any read-ahead, and is then
//! performed as usual. So a failed load is not reported here: the read meets the error itself.

use super::eviction::{Extents, Kind, Memory};
use super::{PageCacheConfig, Segment, Spawner, Stopped};
use crate::io::{Disk, File, FileIdentity};
use crate::limits::SENDFILE_BYTES_MIN;
use crate::sys::kernel::page_bytes;
use crate::sys::{Files, Residency, Waker, monotonic_us, socket};
use crossbeam_channel::{Receiver, Sender, select_biased, unbounded};
use millstream_auth::internal::lock;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs;
use std::io::Result;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const CHUNK_BYTES: u64 = 1 << 20;
/// Chunks that are loaded beyond a read: the next fetch of the default size, and one to keep the disk busy.
const READ_AHEAD_CHUNKS: u64 = 2;
/// After this time, read-ahead that nobody has used no longer counts against the budget.
const READ_AHEAD_EXPIRY_US: u64 = 30_000_000;

/// Linux does not read this far ahead, so a page that is cached at this distance was cached before.
const TAIL_PROBE_BYTES: u64 = 32 << 20;

/// Where the bytes of a range are.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::sys) enum Access {
    /// Not part of a backlog that is being read.
    Untracked,
    /// Loaded, although Linux may have reclaimed them since.
    Loaded,
    /// On their way. Linux counts pages under read as cached, but sendfile would wait for them.
    Loading,
}

/// A read that waits for chunks. Each of them holds it, and the last one to drop it resumes the read.
pub(in crate::sys) struct Waiter {
    pub(in crate::sys) read: u64,
    pub(in crate::sys) resume: Sender<u64>,
    pub(in crate::sys) waker: Waker,
}

impl Drop for Waiter {
    fn drop(&mut self) {
        if self.resume.send(self.read).is_ok() {
            self.waker.wake();
        }
    }
}

/// The chunks of a segment that belong to a backlog, by index.
#[derive(Default)]
pub(super) struct Chunks {
    by_index: Mutex<BTreeMap<u64, Chunk>>,
    /// Spares readers of the tail the lock.
    was_missed: AtomicBool,
    /// Loaded pages do not show as cached, as on overlayfs and ZFS, so every read would count as a miss.
    is_opaque: AtomicBool,
    /// A loaded page has shown as cached, so one that does not was merely reclaimed.
    is_transparent: AtomicBool,
}

#[derive(Default)]
struct Chunk {
    state: State,
    waiters: Vec<Arc<Waiter>>,
    /// Counts against the budget of read-ahead until a reader arrives.
    unread: Option<Arc<()>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum State {
    #[default]
    Queued,
    Loading,
    Loaded,
}

impl Chunks {
    pub(super) fn released(&self, position: u64) {
        if let Entry::Occupied(chunk) = lock(&self.by_index).entry(position / CHUNK_BYTES)
            && chunk.get().state == State::Loaded
        {
            chunk.remove();
        }
    }
}

/// A segment and the index of a chunk.
type Load = (FileIdentity, u64);

/// A log directory's queues of chunks.
pub(super) struct Loader {
    awaited: Sender<Load>,
    ahead: Sender<Load>,
    worker: Arc<Worker>,
    /// A token of which each unread chunk has a clone, and when it is replaced.
    unread: Mutex<(Arc<()>, u64)>,
}

impl Loader {
    pub(super) fn start(
        config: &PageCacheConfig,
        memory: &Arc<Memory>,
        threads: &Spawner,
    ) -> Result<Option<Loader>> {
        let residency = Residency::of_this_process();
        if config.backlog_threads == 0 || residency == Residency::Unknown {
            return Ok(None);
        }
        let sink = match fs::File::options().write(true).open("/dev/null") {
            Ok(sink) => sink,
            Err(error) => {
                warn!("backlog reads have no budget: failed to open /dev/null: {error}");
                return Ok(None);
            }
        };
        let [(awaited, awaited_queue), (ahead, ahead_queue)] = [unbounded(), unbounded()];
        let worker = Arc::new(Worker {
            awaited: awaited_queue,
            ahead: ahead_queue,
            extents: Extents::new(Kind::Backlog, config.backlog_bytes, memory.clone()),
            bytes_per_second: config.backlog_bytes_per_second,
            throttled_until_us: AtomicU64::new(0),
            residency,
            sink,
        });
        for _ in 0..config.backlog_threads {
            let worker = worker.clone();
            threads.spawn("backlog", move |stopped| worker.run(&stopped))?;
        }
        Ok(Some(Loader {
            awaited,
            ahead,
            worker,
            unread: Mutex::default(),
        }))
    }

    /// Admits a chunk of read-ahead while unread ones take less than half of the backlog's share. More would be
    /// released before they are read.
    fn admit_read_ahead(&self, now_us: u64) -> Option<Arc<()>> {
        let (token, expiry_us) = &mut *lock(&self.unread);
        if now_us >= *expiry_us {
            (*token, *expiry_us) = (Arc::new(()), now_us + READ_AHEAD_EXPIRY_US);
        }
        let bytes = Arc::strong_count(token) as u64 * CHUNK_BYTES;
        (bytes <= self.worker.extents.share_bytes() / 2).then(|| token.clone())
    }
}

impl Segment {
    /// Takes note of a read, and reads ahead if it is part of a backlog.
    pub(in crate::sys) fn access(&self, file: &File, range: &Range<u64>) -> Access {
        self.slowest_reader.read(range.start, monotonic_us());
        let Some(loader) = self
            .loader()
            .filter(|_| self.chunks.was_missed.load(Relaxed))
        else {
            return Access::Untracked;
        };
        let mut access = Access::Untracked;
        for (_, chunk) in lock(&self.chunks.by_index).range_mut(indexes(range)) {
            chunk.unread = None;
            match chunk.state {
                // A reader of the tail does not queue behind the read-ahead of one that is catching up.
                State::Queued if self.is_near_append_point(range.start) => {}
                State::Queued | State::Loading => access = Access::Loading,
                State::Loaded if access == Access::Untracked => access = Access::Loaded,
                State::Loaded => {}
            }
        }
        if access != Access::Untracked {
            self.read_ahead(loader, file, range);
        }
        access
    }

    /// Takes note of a blocking read. Jobs verify what a lagging follower is sent, so its fetches never miss. The job does
    /// not wait for the budget, since flushes share its pool, but the response does.
    pub(in crate::sys) fn read_by_job(&self, file: &File, range: &Range<u64>) {
        let length = (range.end - range.start).min(CHUNK_BYTES);
        if let Some(loader) = self.loader()
            && length >= SENDFILE_BYTES_MIN as u64
            && self.slowest_reader.is_active(monotonic_us())
            && !loader.worker.residency.is_resident(
                file.number(),
                range.start,
                length,
                page_bytes(),
            )
        {
            self.load(file, range, Access::Untracked, None);
        }
    }

    /// Whether [`Segment::load`] does anything.
    pub(in crate::sys) fn has_loader(&self) -> bool {
        self.loader().is_some()
    }

    /// Loads a range that is not cached, and then drops the waiter.
    pub(in crate::sys) fn load(
        &self,
        file: &File,
        range: &Range<u64>,
        access: Access,
        waiter: Option<Waiter>,
    ) {
        let Some(loader) = self.loader() else { return };
        self.chunks.was_missed.store(true, Relaxed);
        let waiter = waiter.map(Arc::new);
        let mut chunks = lock(&self.chunks.by_index);
        let was_reclaimed =
            access == Access::Loaded && indexes(range).all(|index| chunks.contains_key(&index));
        if was_reclaimed {
            // What an earlier reader left further on has probably gone too, and needs read-ahead again.
            let end = indexes(range).end;
            chunks.retain(|index, chunk| {
                *index < end || chunk.state != State::Loaded || chunk.unread.is_some()
            });
        }
        for index in indexes(range) {
            let chunk = chunks.entry(index).or_default();
            match chunk.state {
                State::Loaded if !was_reclaimed => continue,
                State::Loaded | State::Queued if chunk.waiters.is_empty() => {
                    chunk.state = State::Queued;
                    let _ = loader.awaited.send((file.identity(), index));
                }
                _ => {}
            }
            chunk.waiters.extend(waiter.clone());
        }
        drop(chunks);
        self.read_ahead(loader, file, range);
    }

    fn read_ahead(&self, loader: &Loader, file: &File, range: &Range<u64>) {
        let first = indexes(range).end;
        let count = self
            .tail
            .range()
            .map_or(u64::MAX, |tail| indexes(&tail).end);
        for index in first..count.min(first + READ_AHEAD_CHUNKS) {
            if let Entry::Vacant(entry) = lock(&self.chunks.by_index).entry(index)
                && let Some(token) = loader.admit_read_ahead(monotonic_us())
            {
                entry.insert(Chunk::default()).unread = Some(token);
            } else {
                continue;
            }
            let _ = loader.ahead.send((file.identity(), index));
        }
    }

    fn is_near_append_point(&self, position: u64) -> bool {
        self.tail
            .range()
            .is_some_and(|tail| tail.contains(&position) && tail.end - position <= CHUNK_BYTES)
    }

    fn loader(&self) -> Option<&Loader> {
        self.log_dir
            .backlog
            .as_ref()
            .filter(|_| !self.chunks.is_opaque.load(Relaxed))
    }
}

fn indexes(range: &Range<u64>) -> Range<u64> {
    range.start / CHUNK_BYTES..range.end.div_ceil(CHUNK_BYTES)
}

/// What the loading threads of a log directory share.
struct Worker {
    awaited: Receiver<Load>,
    ahead: Receiver<Load>,
    extents: Extents,
    bytes_per_second: Option<u64>,
    throttled_until_us: AtomicU64,
    residency: Residency,
    /// Sending to /dev/null waits for the pages without copying them. readahead(2) does not wait, and uses small folios.
    sink: fs::File,
}

impl Worker {
    fn run(&self, stopped: &Stopped) {
        loop {
            let next = select_biased! {
                recv(stopped.0) -> _ => return,
                recv(self.awaited) -> load => load,
                recv(self.ahead) -> load => load,
            };
            let Ok((file, index)) = next else { return };
            let bytes = file.upgrade().map_or(0, |file| self.load(&file, index));
            self.throttle(bytes);
        }
    }

    /// Returns the bytes that it has loaded.
    fn load(&self, file: &File, index: u64) -> u64 {
        let segment = Segment::of(file).expect("only segments are queued");
        match lock(&segment.chunks.by_index).get_mut(&index) {
            Some(chunk) if chunk.state == State::Queued => chunk.state = State::Loading,
            // It was in both queues.
            _ => return 0,
        }
        let loaded = self.read(segment, file, index * CHUNK_BYTES);
        let mut chunks = lock(&segment.chunks.by_index);
        let chunk = chunks.get_mut(&index).expect("a loading chunk stays");
        chunk.state = State::Loaded;
        let waiters = std::mem::take(&mut chunk.waiters);
        if loaded.is_none() {
            chunks.remove(&index);
        }
        drop(chunks);
        drop(waiters);
        loaded.map_or(0, |range| {
            self.extents.add(file, range.clone());
            range.end - range.start
        })
    }

    /// `None` if the chunk is unreadable, lies beyond the end, or is part of the cached tail.
    fn read(&self, segment: &Segment, file: &File, start: u64) -> Option<Range<u64>> {
        let is_resident = |start, length| {
            self.residency
                .is_resident(file.number(), start, length, page_bytes())
        };
        let length = Files
            .info(file)
            .ok()?
            .length
            .saturating_sub(start)
            .min(CHUNK_BYTES);
        let is_cached_tail = |tail: Range<u64>| {
            tail.contains(&start)
                && is_resident(start, length)
                && is_resident((start + TAIL_PROBE_BYTES).min(tail.end - 1), 1)
        };
        if length == 0 || segment.tail.range().is_some_and(is_cached_tail) {
            return None;
        }
        let count =
            socket::send_file(self.sink.as_raw_fd(), file.number(), start, length as usize).ok()?;
        if is_resident(start, 1) {
            segment.chunks.is_transparent.store(true, Relaxed);
        } else if count > 0 && !segment.chunks.is_transparent.load(Relaxed) {
            segment.chunks.is_opaque.store(true, Relaxed);
        }
        (count > 0).then(|| start..start + count as u64)
    }

    fn throttle(&self, bytes: u64) {
        if let Some(rate) = self.bytes_per_second.filter(|_| bytes > 0) {
            let (now_us, cost_us) = (monotonic_us(), bytes * 1_000_000 / rate);
            self.throttled_until_us.fetch_max(now_us, Relaxed);
            let until_us = self.throttled_until_us.fetch_add(cost_us, Relaxed) + cost_us;
            std::thread::sleep(Duration::from_micros(until_us - now_us));
        }
    }
}
