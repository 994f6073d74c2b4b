//! The bare servers: the least that a broker must do for a request, on one thread with epoll. They show the limit of
//! the machine under the same generator.
//!
//! Receive buffers come from a last-in-first-out pool, so that they stay in the cache. The batches of one round of
//! events are appended with one vectored write per file, and the responses of a connection leave together.
//!
//! `perf/floor` cannot replace them. It is built for the loads of `millstream bench`, and for small batches it writes every byte
//! twice and copies fetched records.

use crate::Result;
use bytes::{Buf, BytesMut};
use millstream_bench::internal::requests::{Batches, Corpus, Set};
use millstream_client::clock::now_ns;
use millstream_formats::batch::{Codec, Header};
use millstream_formats::types::{Offset, Timestamp};
use millstream_formats::wire::{
    ApiKey, ApiVersionsResponse, Reader, RequestHeader, SingleFetch, SingleFetched, SingleProduce,
    encode_response,
};
use rustix::event::epoll::{self, CreateFlags, Event, EventData, EventFlags};
use rustix::fd::OwnedFd;
use rustix::fs::{FallocateFlags, fallocate, sendfile};
use rustix::io::Errno;
use rustix::net::{SendFlags, send};
use serde::Serialize;
use std::fs::File;
use std::io::{BufWriter, ErrorKind, IoSlice, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::ops::Range;
use std::path::{Path, PathBuf};

const BUFFER_BYTES_MIN: usize = 64 << 10;
const FRAME_BYTES_MAX: usize = 64 << 20;
/// This many pending bytes are appended without waiting for the end of the round.
const PENDING_BYTES_MAX: usize = 256 << 10;
const SLICES_MAX: usize = 64;
/// The step of preallocation, for one file and for all together.
const STEP_BYTES_MAX: u64 = 128 << 20;
const ALL_STEPS_BYTES_MAX: u64 = 8 << 30;
const EVENTS_MAX: usize = 512;
const LISTENER: u64 = u64::MAX;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// Responds to Produce
    Echo,
    /// Also checks the batch's CRC and appends it
    Append,
    /// Responds to Fetch with a header and a range of a file
    Sendfile,
}

#[derive(clap::Args)]
pub struct Arguments {
    kind: Kind,
    #[arg(long)]
    dir: PathBuf,
    /// Files to append to
    #[arg(long, default_value_t = 1)]
    partitions: usize,
    /// How long to poll before sleeping
    #[arg(long, default_value_t = 0)]
    spin_us: u64,
    /// The size of each batch of the log to serve
    #[arg(long, requires = "batches")]
    batch_bytes: Option<usize>,
    #[arg(long)]
    batches: Option<u64>,
}

struct Server {
    kind: Kind,
    epoll: OwnedFd,
    /// The files to append to by partition, or the one that is served.
    logs: Vec<Log>,
    /// The size of every batch that is served.
    batch_bytes: u64,
    /// By token. Tokens are not reused, because a server lives for one run.
    connections: Vec<Connection>,
    pool: Vec<Vec<u8>>,
    /// Batches to append: the partition, the connection, and the range in its buffer.
    pending: Vec<(usize, usize, Range<usize>)>,
    pending_bytes: usize,
    /// The connections that were read in this round.
    served: Vec<usize>,
    scratch: BytesMut,
}

struct Log {
    file: File,
    end: u64,
    allocated: u64,
}

struct Connection {
    stream: TcpStream,
    /// Empty, and back in the pool, between requests.
    buffer: Vec<u8>,
    /// The bytes in the buffer, and those of them that are whole, handled requests.
    received: usize,
    handled: usize,
    responses: BytesMut,
    /// The part of the log that follows the responses.
    records: Range<u64>,
    is_blocked: bool,
}

/// Serves until the process is killed.
pub fn serve(arguments: &Arguments) -> Result<()> {
    let log = |_| Log::create(&arguments.dir);
    let mut server = Server {
        kind: arguments.kind,
        epoll: epoll::create(CreateFlags::CLOEXEC)?,
        logs: match (arguments.kind, arguments.batch_bytes.zip(arguments.batches)) {
            (Kind::Echo, _) => Vec::new(),
            (Kind::Append, _) => (0..arguments.partitions.max(1))
                .map(log)
                .collect::<Result<_>>()?,
            (Kind::Sendfile, Some((size, count))) => vec![log(0)?.filled(size, count)?],
            (Kind::Sendfile, None) => return Err("sendfile needs --batch-bytes".into()),
        },
        batch_bytes: arguments.batch_bytes.unwrap_or(0) as u64,
        connections: Vec::new(),
        pool: Vec::new(),
        pending: Vec::new(),
        pending_bytes: 0,
        served: Vec::new(),
        scratch: BytesMut::new(),
    };
    let listener = TcpListener::bind("127.0.0.1:0")?;
    epoll::add(
        &server.epoll,
        &listener,
        EventData::new_u64(LISTENER),
        EventFlags::IN,
    )?;
    println!("listening on {}", listener.local_addr()?);
    let mut events = Vec::with_capacity(EVENTS_MAX);
    loop {
        server.wait(&mut events, arguments.spin_us)?;
        for event in events.drain(..) {
            match event.data.u64() {
                LISTENER => server.accept(&listener)?,
                token => server.receive(token as usize)?,
            }
            if server.pending_bytes >= PENDING_BYTES_MAX || server.kind == Kind::Sendfile {
                server.complete()?;
            }
        }
        server.complete()?;
    }
}

impl Server {
    fn wait(&self, events: &mut Vec<Event>, spin_us: u64) -> Result<()> {
        let sleep_ns = (spin_us > 0).then(|| now_ns() + spin_us * 1000);
        while events.is_empty() {
            let timeout = sleep_ns
                .filter(|ns| now_ns() < *ns)
                .map(|_| Default::default());
            match epoll::wait(
                &self.epoll,
                rustix::buffer::spare_capacity(events),
                timeout.as_ref(),
            ) {
                Ok(_) | Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    fn accept(&mut self, listener: &TcpListener) -> Result<()> {
        let (stream, _) = listener.accept()?;
        stream.set_nonblocking(true)?;
        stream.set_nodelay(true)?;
        let token = EventData::new_u64(self.connections.len() as u64);
        epoll::add(&self.epoll, &stream, token, EventFlags::IN)?;
        self.connections.push(Connection {
            stream,
            buffer: Vec::new(),
            received: 0,
            handled: 0,
            responses: BytesMut::new(),
            records: 0..0,
            is_blocked: false,
        });
        Ok(())
    }

    /// Reads a connection, and queues the appends and responses of its whole requests.
    fn receive(&mut self, token: usize) -> Result<()> {
        let connection = &mut self.connections[token];
        if connection.buffer.is_empty() {
            connection.buffer = self.pool.pop().unwrap_or_else(|| vec![0; BUFFER_BYTES_MIN]);
        }
        if !connection.read()? {
            return Ok(epoll::delete(&self.epoll, &connection.stream)?);
        }
        self.served.push(token);
        while let Some(end) = connection
            .next_frame_end()
            .filter(|end| *end <= connection.received)
        {
            let start = std::mem::replace(&mut connection.handled, end) + 4;
            let frame = &connection.buffer[start..end];
            if self.kind != Kind::Sendfile
                && let Some(produce) = SingleProduce::read(frame, frame.len(), |at| frame[at])
            {
                if self.kind == Kind::Append {
                    let range = start + produce.start..start + produce.start + produce.length;
                    let batch = &connection.buffer[range.clone()];
                    if !Header::read(batch).is_some_and(|header| header.crc_holds(batch)) {
                        return Err("a batch has a wrong CRC".into());
                    }
                    self.pending_bytes += batch.len();
                    self.pending
                        .push((produce.partition as usize % self.logs.len(), token, range));
                }
                let response =
                    produce
                        .answer(&mut self.scratch)
                        .finish(Offset(0), Timestamp::NONE, Offset(0));
                connection.responses.extend_from_slice(&response);
            } else if self.kind == Kind::Sendfile
                && connection.responses.is_empty()
                && let Some(fetch) = SingleFetch::read(frame)
            {
                let size = self.logs[0].end;
                let position = (fetch.offset.max(0) as u64)
                    .saturating_mul(self.batch_bytes)
                    .min(size);
                connection.records =
                    position..size.min(position + fetch.partition_max_bytes.max(0) as u64);
                let end = Offset((size / self.batch_bytes) as i64);
                let response = SingleFetched {
                    version: fetch.head.version,
                    correlation_id: fetch.head.correlation_id,
                    topic: fetch.topic,
                    partition: fetch.partition,
                    high_watermark: end,
                    last_stable: end,
                    log_start: Offset(0),
                    reads_committed: false,
                    records: (connection.records.end - position) as usize,
                };
                response.write(&mut connection.responses);
            } else {
                let header = RequestHeader::decode(&mut Reader::new([frame]))?;
                if header.api_key != ApiKey::API_VERSIONS {
                    return Err(
                        format!("a bare server cannot serve this {}", header.api_key).into(),
                    );
                }
                // The generator's versions are fixed, so the list may be empty.
                let versions = ApiVersionsResponse::default();
                let response =
                    encode_response(header.api_version, header.correlation_id, &versions)?;
                connection.responses.extend_from_slice(&response.bytes);
            }
        }
        Ok(())
    }

    /// Appends the pending batches, then sends the responses and returns the buffers.
    fn complete(&mut self) -> Result<()> {
        let step = (ALL_STEPS_BYTES_MAX / self.logs.len().max(1) as u64).min(STEP_BYTES_MAX);
        // The sort is stable, so a connection's batches keep their order.
        self.pending.sort_by_key(|(partition, ..)| *partition);
        let by_partition = self.pending.chunk_by(|a, b| a.0 == b.0);
        for batches in by_partition.flat_map(|batches| batches.chunks(SLICES_MAX)) {
            let mut slices = [IoSlice::new(&[]); SLICES_MAX];
            for (slice, (_, token, range)) in slices.iter_mut().zip(batches) {
                *slice = IoSlice::new(&self.connections[*token].buffer[range.clone()]);
            }
            self.logs[batches[0].0].append(&mut slices[..batches.len()], step)?;
        }
        self.pending.clear();
        self.pending_bytes = 0;
        for token in self.served.drain(..) {
            let connection = &mut self.connections[token];
            let is_blocked = match connection.write(&self.logs) {
                // The next read finds a closed connection.
                Ok(()) | Err(Errno::PIPE | Errno::CONNRESET) => false,
                Err(Errno::AGAIN) => true,
                Err(error) => return Err(error.into()),
            };
            if std::mem::replace(&mut connection.is_blocked, is_blocked) != is_blocked {
                let flags = if is_blocked {
                    EventFlags::OUT
                } else {
                    EventFlags::IN
                };
                epoll::modify(
                    &self.epoll,
                    &connection.stream,
                    EventData::new_u64(token as u64),
                    flags,
                )?;
            }
            connection
                .buffer
                .copy_within(connection.handled..connection.received, 0);
            connection.received -= std::mem::take(&mut connection.handled);
            if connection.received == 0 {
                self.pool.push(std::mem::take(&mut connection.buffer));
            }
        }
        Ok(())
    }
}

impl Connection {
    /// Where the first unhandled frame ends, once its size has arrived.
    fn next_frame_end(&self) -> Option<usize> {
        let size = self.buffer[self.handled..self.received].first_chunk()?;
        Some(self.handled + 4 + u32::from_be_bytes(*size) as usize)
    }

    /// Reads until a frame is whole or the socket is empty, so that few buffers are in use. Returns whether the
    /// connection is open.
    fn read(&mut self) -> Result<bool> {
        while !self.is_blocked {
            match self.next_frame_end() {
                Some(end) if end <= self.received => break,
                Some(end) if end > FRAME_BYTES_MAX => return Err("a request is too large".into()),
                Some(end) if end > self.buffer.len() => self.buffer.resize(end, 0),
                _ => {}
            }
            match self.stream.read(&mut self.buffer[self.received..]) {
                Ok(0) => return Ok(false),
                Ok(count) => self.received += count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::ConnectionReset => return Ok(false),
                Err(error) => return Err(error.into()),
            }
            if self.received < self.buffer.len() {
                break;
            }
        }
        Ok(true)
    }

    fn write(&mut self, logs: &[Log]) -> rustix::io::Result<()> {
        let mut flags = SendFlags::NOSIGNAL;
        flags.set(SendFlags::MORE, !self.records.is_empty());
        while !self.responses.is_empty() {
            let count = send(&self.stream, &self.responses, flags)?;
            self.responses.advance(count);
        }
        while !self.records.is_empty() {
            let count = (self.records.end - self.records.start) as usize;
            sendfile(
                &self.stream,
                &logs[0].file,
                Some(&mut self.records.start),
                count,
            )?;
        }
        Ok(())
    }
}

impl Log {
    /// The file has no name, so it disappears with the process.
    fn create(directory: &Path) -> Result<Log> {
        let path = directory.join("limit-log");
        let file = File::create_new(&path)?;
        std::fs::remove_file(path)?;
        Ok(Log {
            file,
            end: 0,
            allocated: 0,
        })
    }

    /// Writes batches of one record. The writes are large, because a file of small folios is served more slowly.
    fn filled(mut self, size: usize, count: u64) -> Result<Log> {
        let batch = Batches::new(Corpus::Random).of_set(Set::Bytes(size), Codec::None)?;
        let mut batch = batch.bytes.to_vec();
        let mut writer = BufWriter::with_capacity(1 << 20, &self.file);
        for offset in 0..count {
            batch[..8].copy_from_slice(&offset.to_be_bytes());
            writer.write_all(&batch)?;
        }
        writer.into_inner().map_err(|error| error.into_error())?;
        self.end = size as u64 * count;
        Ok(self)
    }

    fn append(&mut self, mut slices: &mut [IoSlice], step: u64) -> Result<()> {
        let total = slices.iter().map(|slice| slice.len() as u64).sum::<u64>();
        if self.end + total > self.allocated {
            fallocate(
                &self.file,
                FallocateFlags::KEEP_SIZE,
                self.allocated,
                step.max(total),
            )?;
            self.allocated += step.max(total);
        }
        while !slices.is_empty() {
            let count = rustix::io::pwritev(&self.file, slices, self.end)?;
            if count == 0 {
                return Err("a write to the log made no progress".into());
            }
            self.end += count as u64;
            IoSlice::advance_slices(&mut slices, count);
        }
        Ok(())
    }
}
