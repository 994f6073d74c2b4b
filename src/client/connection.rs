//! The state of one connection: TLS, the handshake, framing, and the requests in flight.
//!
//! A driver moves bytes with [`Connection::write_to`] and [`Connection::read_from`], and after each read calls
//! [`Connection::poll_response`] until it returns `None`. After an error of these, the connection must be dropped.

use crate::clock::nanoseconds;
use crate::handshake::{ApiVersions, Handshake, HandshakeError, Step};
use crate::{ClientSecurity, Error, NEVER, Outgoing, Result};
use bytes::Bytes;
use millstream_auth::sasl::ClientConfig;
use millstream_auth::tls::{TlsError, TlsSession};
use millstream_formats::batch::HEADER_BYTES;
use millstream_formats::internal::TRACE_REQUEST;
use millstream_formats::wire::{
    ApiKey, Body, Frame, Reader, Versions, decode_response_header, encode_request,
};
use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::ops::Range;
use std::time::Duration;

/// No bound on a request's version beyond what both sides support.
pub const NEWEST: i16 = i16::MAX;

/// A larger size prefix during the handshake is another protocol's greeting, such as a TLS alert.
const HANDSHAKE_FRAME_BYTES_MAX: usize = 1 << 20;
/// How long a login waits for the KDC.
const TICKET_TIMEOUT: Duration = Duration::from_secs(10);
/// Smaller record batches are cheaper to copy than to write as a slice of their own.
const SHARED_BYTES_MIN: usize = 4096;
/// In a request frame with its size.
const CLIENT_ID_AT: usize = 14;
const READ_BYTES_MIN: usize = 16 << 10;
const CIPHERTEXT_READ_BYTES: usize = 128 << 10;

/// The array elements of one response: the metadata of about 800,000 partitions.
const RESPONSE_ELEMENTS_MAX: usize = 8_000_000;

/// The settings that all connections of a client share.
#[derive(Clone, Debug)]
pub struct Config {
    /// `client.id`.
    pub client_id: String,
    /// The time limit of a request.
    pub timeout: Duration,
    /// TLS and SASL.
    pub security: ClientSecurity,
}

/// A response frame without its size prefix.
#[derive(Clone, Copy)]
pub struct Response<'a> {
    /// The API of the request.
    pub api: ApiKey,
    /// The version of the request.
    pub version: i16,
    /// The bytes, into which `Records::Range` points.
    pub frame: &'a [u8],
}

impl<'a> Response<'a> {
    /// Decodes the body. `R` must belong to [`Response::api`].
    pub fn body<R: Body<'a>>(&self) -> Result<R> {
        Ok(R::decode(&mut self.body_reader(R::KEY)?, self.version)?)
    }

    fn body_reader(&self, api: ApiKey) -> Result<Reader<'a>> {
        assert_eq!(api, self.api, "decoded as the response of another API");
        let mut reader = Reader::new([self.frame]);
        decode_response_header(&mut reader, api, self.version)?;
        reader.limit_elements(RESPONSE_ELEMENTS_MAX);
        Ok(reader)
    }
}

enum Phase {
    Tls,
    Handshake(Box<Handshake>),
    Ready,
}

struct InFlight {
    correlation_id: i32,
    api: ApiKey,
    version: i16,
    /// When it was queued, or first written if the driver says so.
    sent_ns: u64,
}

struct Tls {
    session: TlsSession,
    /// Scratch space for one read, and for a request before it is encrypted.
    ciphertext: Vec<u8>,
    plaintext: Vec<u8>,
}

/// A connection to one broker, without its socket.
pub struct Connection {
    config: Config,
    address: String,
    phase: Phase,
    tls: Option<Tls>,
    versions: ApiVersions,
    reauthenticate_ns: u64,
    correlation_id: i32,
    responses: u64,
    /// The time of the last [`Connection::poll_ready`].
    polled_ns: u64,
    /// The next flexible Produce or Fetch asks the broker for traces.
    pub(crate) asks_for_traces: bool,
    /// The last login has failed for want of a Kerberos ticket. [`Error`] is released, so it has no variant for that.
    pub(crate) lacks_ticket: bool,
    in_flight: VecDeque<InFlight>,
    incoming: Incoming,
    outgoing: Outgoing,
}

impl Connection {
    /// Starts the handshake with the broker at `host:port`.
    pub fn new(config: &Config, address: &str) -> Result<Connection> {
        let mut connection = Connection::unstarted(config, address)?;
        connection.advance_tls_handshake()?;
        Ok(connection)
    }

    /// [`Connection::advance_tls_handshake`] starts it.
    pub(crate) fn unstarted(config: &Config, address: &str) -> Result<Connection> {
        let mut connection = Connection {
            config: config.clone(),
            address: address.to_owned(),
            phase: Phase::Tls,
            tls: None,
            versions: ApiVersions::default(),
            reauthenticate_ns: NEVER,
            correlation_id: 0,
            responses: 0,
            polled_ns: 0,
            asks_for_traces: false,
            lacks_ticket: false,
            in_flight: VecDeque::new(),
            incoming: Incoming::default(),
            outgoing: Outgoing::default(),
        };
        if let Some(connector) = &config.security.tls {
            let session = connector.connect(host_of(address));
            connection.tls = Some(Tls {
                session: session.map_err(|error| tls_error(address, &error))?,
                ciphertext: vec![0; CIPHERTEXT_READ_BYTES],
                plaintext: Vec::new(),
            });
        }
        Ok(connection)
    }

    /// The API versions that the broker supports; empty before the handshake ends.
    pub fn versions(&self) -> &ApiVersions {
        &self.versions
    }

    /// The highest version of `Q`, up to `cap`, that both sides support.
    pub fn version<'a, Q: Body<'a>>(&self, cap: i16) -> Result<i16> {
        self.common_version(Q::KEY, Q::VERSIONS, cap)
    }

    fn common_version(&self, api: ApiKey, own: Versions, cap: i16) -> Result<i16> {
        let address = &self.address;
        let Some((first, last)) = self.versions.get(api) else {
            return Err(Error::Unsupported(format!(
                "{address} does not serve {}",
                api.name()
            )));
        };
        let (own_first, own_last) = (own.first, own.last.min(cap));
        let version = last.min(own_last);
        if version < first.max(own_first) {
            return Err(Error::Unsupported(format!(
                "{address} serves {} in versions {first} to {last}, this client has {own_first} to {own_last}",
                api.name()
            )));
        }
        Ok(version)
    }

    /// Whether requests may be sent. When the SASL session is about to expire, this waits for the requests in
    /// flight and then starts to re-authenticate (KIP-368).
    pub fn poll_ready(&mut self, now_ns: u64) -> Result<bool> {
        self.polled_ns = now_ns;
        if now_ns < self.reauthenticate_ns {
            return Ok(self.is_established());
        }
        if self.in_flight.is_empty()
            && let Some(sasl) = &self.prepare_login()?
        {
            self.reauthenticate_ns = NEVER;
            let started =
                Handshake::reauthenticate(&self.config.client_id, sasl, self.versions.clone());
            self.begin_handshake(started)?;
        }
        Ok(false)
    }

    /// Whether no handshake is in progress.
    pub fn is_established(&self) -> bool {
        matches!(self.phase, Phase::Ready)
    }

    /// Queues a request in the highest common version up to `cap`.
    pub fn send<'a, Q: Body<'a>>(&mut self, request: &Q, cap: i16) -> Result<()> {
        self.send_as(self.version::<Q>(cap)?, request, &[])
    }

    /// Queues a request in this version. `batches` fill its `Records::Hole`s, in order.
    pub fn send_as<'a, Q: Body<'a>>(
        &mut self,
        version: i16,
        request: &Q,
        batches: &[Bytes],
    ) -> Result<()> {
        self.send_split(version, request, &[], batches)
    }

    /// Like [`Connection::send_as`]. A batch with an entry in `headers` consists of that and its bytes in `batches`.
    pub(crate) fn send_split<'a, Q: Body<'a>>(
        &mut self,
        version: i16,
        request: &Q,
        headers: &[Option<[u8; HEADER_BYTES]>],
        batches: &[Bytes],
    ) -> Result<()> {
        let sent = InFlight {
            correlation_id: self.correlation_id.wrapping_add(1) & i32::MAX,
            api: Q::KEY,
            version,
            sent_ns: self.polled_ns,
        };
        let client_id = Some(self.config.client_id.as_str());
        let frame = encode_request(version, sent.correlation_id, client_id, request)?;
        self.queue(sent, frame, headers, batches)
    }

    /// Not generic, so that it is compiled once for all requests.
    fn queue(
        &mut self,
        request: InFlight,
        frame: Frame,
        headers: &[Option<[u8; HEADER_BYTES]>],
        batches: &[Bytes],
    ) -> Result<()> {
        assert_eq!(frame.holes.len(), batches.len(), "one batch per hole");
        self.correlation_id = request.correlation_id;
        let mut written = 0;
        if self.asks_for_traces
            && matches!(request.api, ApiKey::PRODUCE | ApiKey::FETCH)
            && request.api.request_header_version(request.version) >= 2
        {
            written = self.write_header_with_trace_request(&frame.bytes);
        }
        self.in_flight.push_back(request);
        for (index, (hole, batch)) in frame.holes.iter().zip(batches).enumerate() {
            self.write_buffer()
                .extend_from_slice(&frame.bytes[written..hole.at]);
            written = hole.at;
            if let Some(Some(header)) = headers.get(index) {
                self.write_buffer().extend_from_slice(header);
            }
            if batch.len() >= SHARED_BYTES_MIN && self.tls.is_none() {
                self.outgoing.share(batch.clone());
            } else {
                self.write_buffer().extend_from_slice(batch);
            }
        }
        self.finish_frame(&frame.bytes[written..])
    }

    /// Returns the length of the header that it replaces, with the frame's size.
    #[cold]
    fn write_header_with_trace_request(&mut self, frame: &[u8]) -> usize {
        self.asks_for_traces = false;
        let tags_at = CLIENT_ID_AT + self.config.client_id.len();
        let size = u32::from_be_bytes(*frame.first_chunk().expect("a frame begins with its size"));
        let size = size + TRACE_REQUEST.len() as u32 - 1;
        for part in [&size.to_be_bytes()[..], &frame[4..tags_at], &TRACE_REQUEST] {
            self.write_buffer().extend_from_slice(part);
        }
        tags_at + 1
    }

    /// The requests that were queued since the last poll are being written now.
    pub(crate) fn mark_sent(&mut self, now_ns: u64) {
        let requests = self.in_flight.iter_mut().rev();
        let queued = requests.take_while(|request| request.sent_ns == self.polled_ns);
        queued.for_each(|request| request.sent_ns = now_ns);
    }

    /// When the request was sent that the next response is for.
    pub(crate) fn oldest_sent_ns(&self) -> Option<u64> {
        self.in_flight.front().map(|request| request.sent_ns)
    }

    /// Declares that the last request gets no response, as a Produce with `acks=0`.
    pub fn expect_no_response(&mut self) {
        self.in_flight.pop_back();
    }

    /// The oldest request without a response. The whole handshake counts as ApiVersions.
    pub fn awaited(&self) -> Option<ApiKey> {
        match self.phase {
            Phase::Ready => self.in_flight.front().map(|request| request.api),
            Phase::Tls | Phase::Handshake(_) => Some(ApiKey::API_VERSIONS),
        }
    }

    /// Whether bytes are waiting to be written.
    pub fn wants_write(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Writes until the stream would block. Returns whether everything was written.
    pub fn write_to(&mut self, stream: impl Write) -> Result<bool> {
        self.outgoing
            .flush(stream)
            .map_err(|error| self.io_error(&error))
    }

    /// Reads once. Returns whether the stream may have more bytes ready.
    pub fn read_from(&mut self, mut stream: impl Read) -> Result<bool> {
        let buffer = match &mut self.tls {
            Some(tls) => &mut tls.ciphertext[..],
            None => self.incoming.spare(),
        };
        let capacity = buffer.len();
        let count = match stream.read(buffer) {
            Ok(0) => return Err(self.closed()),
            Ok(count) => count,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
            Err(error) if error.kind() == ErrorKind::Interrupted => return Ok(true),
            Err(error) => return Err(self.io_error(&error)),
        };
        if let Some(tls) = &mut self.tls {
            tls.session
                .feed(Bytes::copy_from_slice(&tls.ciphertext[..count]));
            if matches!(self.phase, Phase::Tls) {
                self.advance_tls_handshake()?;
            }
            self.decrypt()?;
        } else {
            self.incoming.filled.end += count;
        }
        Ok(count == capacity)
    }

    /// The next complete response. Responses of the handshake are handled here and not returned.
    pub fn poll_response(&mut self, now_ns: u64) -> Result<Option<Response<'_>>> {
        while let Some(range) = self.next_frame()? {
            if let Phase::Handshake(handshake) = &mut self.phase {
                let step = handshake.handle_response(&self.incoming.bytes[range]);
                match step.map_err(|error| self.handshake_error(&error))? {
                    Step::Send(frame) => self.finish_frame(&frame)?,
                    Step::Done(established) => {
                        let lifetime = established.reauthenticate_after;
                        self.reauthenticate_ns =
                            lifetime.map_or(NEVER, |time| now_ns + nanoseconds(time));
                        self.versions = established.versions;
                        self.phase = Phase::Ready;
                    }
                }
                continue;
            }
            let frame = &self.incoming.bytes[range];
            let request = self.in_flight.pop_front();
            let request =
                request.filter(|request| frame.starts_with(&request.correlation_id.to_be_bytes()));
            let InFlight { api, version, .. } =
                request.ok_or_else(|| Error::NotKafka(self.address.clone()))?;
            self.responses += 1;
            return Ok(Some(Response {
                api,
                version,
                frame,
            }));
        }
        Ok(None)
    }

    pub(crate) fn timed_out(&self) -> Error {
        Error::Timeout {
            address: self.address.clone(),
            api: self.awaited().unwrap_or(ApiKey::PRODUCE),
            limit: self.config.timeout,
        }
    }

    pub(crate) fn io_error(&self, error: &io::Error) -> Error {
        match error.kind() {
            ErrorKind::ConnectionReset | ErrorKind::BrokenPipe | ErrorKind::UnexpectedEof => {
                self.closed()
            }
            _ => Error::Network(format!("{}: {error}", self.address)),
        }
    }

    pub(crate) fn closed(&self) -> Error {
        Error::Closed {
            address: self.address.clone(),
            api: self.awaited().filter(|_| !matches!(self.phase, Phase::Tls)),
            // A SASL listener answers ApiVersions, and disconnects at the first other request.
            may_be_security: self.responses == 0,
        }
    }

    fn handshake_error(&self, error: &HandshakeError) -> Error {
        let message = format!("{}: {error}", self.address);
        if error.is_authentication() {
            Error::Handshake(message)
        } else {
            Error::Network(message)
        }
    }

    fn next_frame(&mut self) -> Result<Option<Range<usize>>> {
        let filled = self.incoming.filled.clone();
        let Some(prefix) = self.incoming.bytes[filled.clone()].first_chunk() else {
            return Ok(None);
        };
        let size = u32::from_be_bytes(*prefix) as usize;
        let limit = if self.is_established() {
            i32::MAX as usize
        } else {
            HANDSHAKE_FRAME_BYTES_MAX
        };
        if size > limit {
            return Err(Error::NotKafka(self.address.clone()));
        }
        let frame = filled.start + 4..filled.start + 4 + size;
        if frame.end > filled.end {
            return Ok(None);
        }
        self.incoming.filled.start = frame.end;
        Ok(Some(frame))
    }

    pub(crate) fn advance_tls_handshake(&mut self) -> Result<()> {
        if let Some(tls) = &mut self.tls {
            let is_done = tls
                .session
                .handshake()
                .map_err(|error| tls_error(&self.address, &error))?;
            self.outgoing.share(tls.session.take_output());
            if !is_done {
                return Ok(());
            }
        }
        let sasl = self.prepare_login()?;
        self.begin_handshake(Handshake::start(&self.config.client_id, sasl.as_ref()))
    }

    /// The credentials of the next login. With Kerberos it waits for the KDC if no ticket for this broker is cached.
    fn prepare_login(&mut self) -> Result<Option<ClientConfig>> {
        let sasl = self.config.security.sasl.as_ref();
        let Some(preparation) = sasl.and_then(|sasl| sasl.prepare(host_of(&self.address))) else {
            return Ok(sasl.cloned());
        };
        let prepared = preparation.finish(self.config.timeout.min(TICKET_TIMEOUT));
        self.lacks_ticket = prepared.is_err();
        prepared.map(Some).map_err(|error| {
            let message = format!("{}: no Kerberos ticket: {error}", self.address);
            if error.is_outage() {
                Error::Network(message)
            } else {
                Error::Handshake(message)
            }
        })
    }

    fn begin_handshake(
        &mut self,
        started: std::result::Result<(Handshake, Bytes), HandshakeError>,
    ) -> Result<()> {
        let (handshake, frame) = started.map_err(|error| self.handshake_error(&error))?;
        self.phase = Phase::Handshake(Box::new(handshake));
        self.finish_frame(&frame)
    }

    fn decrypt(&mut self) -> Result<()> {
        let (Some(tls), Phase::Handshake(_) | Phase::Ready) = (&mut self.tls, &self.phase) else {
            return Ok(());
        };
        loop {
            let read = tls.session.read(self.incoming.spare());
            match read.map_err(|error| tls_error(&self.address, &error))? {
                0 => break,
                count => self.incoming.filled.end += count,
            }
        }
        self.outgoing.share(tls.session.take_output());
        Ok(())
    }

    fn write_buffer(&mut self) -> &mut Vec<u8> {
        match &mut self.tls {
            Some(tls) => &mut tls.plaintext,
            None => self.outgoing.own(),
        }
    }

    /// Appends the last bytes of a frame, and encrypts the frame as a whole so that TLS records are full.
    fn finish_frame(&mut self, tail: &[u8]) -> Result<()> {
        self.write_buffer().extend_from_slice(tail);
        if let Some(tls) = &mut self.tls {
            tls.session
                .write(&tls.plaintext)
                .map_err(|error| tls_error(&self.address, &error))?;
            tls.plaintext.clear();
            self.outgoing.share(tls.session.take_output());
        }
        Ok(())
    }
}

fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_matches(['[', ']'])
}

fn tls_error(address: &str, error: &TlsError) -> Error {
    Error::Handshake(format!("TLS with {address} failed: {error}"))
}

/// The read buffer. It grows with the bytes that arrive, not with the size that a frame claims.
#[derive(Default)]
struct Incoming {
    bytes: Vec<u8>,
    filled: Range<usize>,
}

impl Incoming {
    fn spare(&mut self) -> &mut [u8] {
        if self.filled.start > 0 {
            self.bytes.copy_within(self.filled.clone(), 0);
            self.filled = 0..self.filled.len();
        }
        if self.filled.end == self.bytes.len() {
            self.bytes
                .resize((self.bytes.len() * 2).max(READ_BYTES_MIN), 0);
        }
        &mut self.bytes[self.filled.end..]
    }
}
