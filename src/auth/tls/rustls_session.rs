//! The rustls side of a session. Records are decrypted in the buffers that they were received in.
//!
//! rustls gets at most one record at a time, so what follows the handshake or a full destination stays in the input.

use super::error::TlsError;
use super::session::RECORD_BYTES_MAX;
use bytes::{Buf, BufMut, BytesMut};
use openssl::x509::X509;
use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::ServerName;
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{ConnectionState, EncodeError, EncryptError, UnbufferedStatus};
use rustls::{CertificateError, ClientConfig, CommonState, Error, HandshakeKind, ServerConfig};
use std::collections::VecDeque;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

/// A record's type, version and length.
const HEADER_BYTES: u8 = 5;
/// The header, the inner type and the tag of each cipher suite.
const RECORD_OVERHEAD_BYTES: usize = 22;
/// The most bytes of the records of one handshake message. rustls limits only the message, to 64 KiB.
const HELD_BYTES_MAX: usize = 128 << 10;

pub(super) struct RustlsSession {
    protocol: Protocol,
    input: VecDeque<BytesMut>,
    boundary: RecordBoundary,
    /// What rustls has seen and needs again: the start of a record, or the records of an incomplete handshake message.
    held: BytesMut,
}

// The released types that contain it have these traits. A panic leaves nothing invalid in it.
impl UnwindSafe for RustlsSession {}
impl RefUnwindSafe for RustlsSession {}

/// The connection, and what it has produced.
struct Protocol {
    connection: Connection,
    /// The part of a record for which the reader had no room.
    unread: BytesMut,
    output: BytesMut,
    is_closed: bool,
    /// rustls must not be called after an error.
    failure: Option<TlsError>,
}

enum Connection {
    Client(UnbufferedClientConnection),
    Server(UnbufferedServerConnection),
}

/// What to send once rustls has processed its input.
#[derive(Clone, Copy)]
enum Outgoing<'a> {
    Data(&'a [u8]),
    KeyUpdate,
    CloseNotify,
}

/// Finds where the current record ends.
#[derive(Default)]
struct RecordBoundary {
    header_bytes: u8,
    /// The last two bytes of the header so far, and then the bytes that are missing of the body.
    length: u16,
}

impl RecordBoundary {
    /// How many of the next bytes belong to the current record.
    fn advance(&mut self, bytes: &[u8]) -> usize {
        let of_header = bytes.len().min((HEADER_BYTES - self.header_bytes).into());
        for byte in &bytes[..of_header] {
            self.length = self.length << 8 | u16::from(*byte);
            self.header_bytes += 1;
        }
        let of_body = (bytes.len() - of_header).min(self.length.into());
        self.length -= of_body as u16;
        if self.header_bytes == HEADER_BYTES && self.length == 0 {
            self.header_bytes = 0;
        }
        of_header + of_body
    }
}

impl RustlsSession {
    pub(super) fn accept(config: Arc<ServerConfig>) -> Result<RustlsSession, TlsError> {
        let connection = UnbufferedServerConnection::new(config).map_err(explain)?;
        Ok(RustlsSession::new(Connection::Server(connection)))
    }

    pub(super) fn connect(
        config: Arc<ClientConfig>,
        name: ServerName<'static>,
    ) -> Result<RustlsSession, TlsError> {
        let connection = UnbufferedClientConnection::new(config, name).map_err(explain)?;
        Ok(RustlsSession::new(Connection::Client(connection)))
    }

    fn new(connection: Connection) -> RustlsSession {
        RustlsSession {
            protocol: Protocol {
                connection,
                unread: BytesMut::new(),
                output: BytesMut::new(),
                is_closed: false,
                failure: None,
            },
            input: VecDeque::new(),
            boundary: RecordBoundary::default(),
            held: BytesMut::new(),
        }
    }

    pub(super) fn feed(&mut self, ciphertext: BytesMut) {
        self.input.push_back(ciphertext);
    }

    /// Returns whether the handshake is complete.
    pub(super) fn handshake(&mut self) -> Result<bool, TlsError> {
        // A client's first flight needs no input.
        self.process_held(None, &mut no_room())?;
        while self.protocol.state().is_handshaking() && self.process_record(&mut no_room())? {}
        let state = self.protocol.state();
        if matches!(self.protocol.connection, Connection::Server(_))
            && state.handshake_kind() == Some(HandshakeKind::FullWithHelloRetryRequest)
        {
            // The session tries the next key exchange instead of sending that request.
            return Err(TlsError::Protocol(
                "the client has sent no key share for this group".into(),
            ));
        }
        Ok(!state.is_handshaking())
    }

    /// Whether a server has paid for a key exchange and a signature.
    pub(super) fn has_accepted_hello(&self) -> bool {
        self.protocol.state().handshake_kind() == Some(HandshakeKind::Full)
    }

    /// Decrypts records until `plaintext` is full or the input is used up.
    pub(super) fn read(&mut self, plaintext: &mut impl BufMut) -> Result<(), TlsError> {
        self.protocol.check()?;
        let unread = &mut self.protocol.unread;
        let count = unread.len().min(plaintext.remaining_mut());
        plaintext.put_slice(&unread[..count]);
        consume(unread, count);
        while plaintext.has_remaining_mut() && self.process_record(plaintext)? {}
        Ok(())
    }

    /// Passes rustls the current record, or what there is of it. Returns false if there is nothing to pass.
    fn process_record(&mut self, plaintext: &mut impl BufMut) -> Result<bool, TlsError> {
        let Some(front) = self.input.front_mut().filter(|_| !self.protocol.is_closed) else {
            return Ok(false);
        };
        let count = self.boundary.advance(front);
        let (record, has_start) = (&mut front[..count], self.held.is_empty());
        let processed = match has_start {
            true => self.protocol.process(record, None, plaintext)?,
            false => 0,
        };
        if processed < count {
            self.held
                .reserve(count + usize::from(self.boundary.length).min(RECORD_BYTES_MAX));
            self.held.extend_from_slice(&record[processed..]);
        }
        front.advance(count);
        self.input.pop_front_if(|front| front.is_empty());
        if self.held.len() > HELD_BYTES_MAX {
            let error = TlsError::Protocol("a handshake message has too many fragments".into());
            return Err(self.protocol.failure.insert(error).clone());
        }
        if !has_start {
            self.process_held(None, plaintext)?;
        }
        Ok(true)
    }

    fn process_held(
        &mut self,
        outgoing: Option<Outgoing<'_>>,
        plaintext: &mut impl BufMut,
    ) -> Result<(), TlsError> {
        let processed = self.protocol.process(&mut self.held, outgoing, plaintext)?;
        consume(&mut self.held, processed);
        Ok(())
    }

    pub(super) fn input_bytes(&self) -> usize {
        self.input.iter().map(BytesMut::len).sum::<usize>() + self.protocol.unread.len()
    }

    pub(super) fn write(&mut self, plaintext: &[u8]) -> Result<(), TlsError> {
        (plaintext.chunks(RECORD_BYTES_MAX))
            .try_for_each(|part| self.process_held(Some(Outgoing::Data(part)), &mut no_room()))
    }

    pub(super) fn update_key(&mut self) -> Result<(), TlsError> {
        self.process_held(Some(Outgoing::KeyUpdate), &mut no_room())
    }

    pub(super) fn close(&mut self) {
        // It fails only on a session that has nothing to close.
        let _ = self.process_held(Some(Outgoing::CloseNotify), &mut no_room());
    }

    pub(super) fn output(&self) -> &BytesMut {
        &self.protocol.output
    }

    pub(super) fn output_mut(&mut self) -> &mut BytesMut {
        &mut self.protocol.output
    }

    /// Whether the peer sent `close_notify`.
    pub(super) fn is_closed(&self) -> bool {
        self.protocol.is_closed
    }

    pub(super) fn peer_certificate(&self) -> Result<Option<X509>, TlsError> {
        let chain = self
            .protocol
            .state()
            .peer_certificates()
            .unwrap_or_default();
        Ok(chain.first().map(|leaf| X509::from_der(leaf)).transpose()?)
    }
}

/// Frees the memory with its last byte, so that an idle connection has none.
fn consume(bytes: &mut BytesMut, count: usize) {
    match count == bytes.len() {
        true => *bytes = BytesMut::new(),
        false => bytes.advance(count),
    }
}

/// The destination of calls that read no plaintext.
fn no_room() -> &'static mut [u8] {
    &mut []
}

impl Protocol {
    fn state(&self) -> &CommonState {
        match &self.connection {
            Connection::Client(connection) => connection,
            Connection::Server(connection) => connection,
        }
    }

    fn check(&self) -> Result<(), TlsError> {
        self.failure.clone().map_or(Ok(()), Err)
    }

    /// Runs rustls until it needs more input, then sends `outgoing`. Returns how many bytes of `input` it is done with.
    fn process(
        &mut self,
        input: &mut [u8],
        mut outgoing: Option<Outgoing<'_>>,
        plaintext: &mut impl BufMut,
    ) -> Result<usize, TlsError> {
        self.check()?;
        let mut processed = 0;
        loop {
            match self.step(&mut input[processed..], &mut outgoing, plaintext) {
                Ok(Step { discard, is_last }) => {
                    processed += discard;
                    if is_last {
                        return Ok(processed);
                    }
                }
                Err(error) => {
                    // Outputs the alert.
                    while self.state().wants_write()
                        && self.step(&mut [], &mut None, plaintext).is_ok()
                    {}
                    return Err(self.failure.insert(error).clone());
                }
            }
        }
    }

    fn step(
        &mut self,
        input: &mut [u8],
        outgoing: &mut Option<Outgoing<'_>>,
        plaintext: &mut impl BufMut,
    ) -> Result<Step, TlsError> {
        let sinks = Sinks {
            plaintext,
            unread: &mut self.unread,
            output: &mut self.output,
            is_closed: &mut self.is_closed,
        };
        match &mut self.connection {
            Connection::Client(it) => sinks.handle(it.process_tls_records(input), outgoing),
            Connection::Server(it) => sinks.handle(it.process_tls_records(input), outgoing),
        }
    }
}

struct Step {
    discard: usize,
    is_last: bool,
}

/// Where the results of a step go.
struct Sinks<'a, B> {
    plaintext: &'a mut B,
    unread: &'a mut BytesMut,
    output: &'a mut BytesMut,
    is_closed: &'a mut bool,
}

impl<B: BufMut> Sinks<'_, B> {
    fn handle<Side>(
        self,
        status: UnbufferedStatus<'_, '_, Side>,
        outgoing: &mut Option<Outgoing<'_>>,
    ) -> Result<Step, TlsError> {
        let (mut discard, mut is_last) = (status.discard, false);
        match status.state.map_err(explain)? {
            ConnectionState::ReadTraffic(mut traffic) => {
                while let Some(record) = traffic.next_record() {
                    let record = record.map_err(explain)?;
                    let room = self.plaintext.remaining_mut().min(record.payload.len());
                    self.plaintext.put_slice(&record.payload[..room]);
                    self.unread.extend_from_slice(&record.payload[room..]);
                    discard += record.discard;
                }
            }
            ConnectionState::EncodeTlsData(mut data) => append(self.output, 0, |space| {
                data.encode(space).map_err(|error| match error {
                    EncodeError::InsufficientSize(it) => Refusal::NeedsBytes(it.required_size),
                    other => Refusal::Failed(other.to_string()),
                })
            })?,
            ConnectionState::TransmitTlsData(data) => data.done(),
            ConnectionState::PeerClosed => *self.is_closed = true,
            ConnectionState::WriteTraffic(mut traffic) => {
                is_last = true;
                match outgoing.take() {
                    None => {}
                    Some(Outgoing::Data(data)) => {
                        let expected = data.len() + RECORD_OVERHEAD_BYTES;
                        append(self.output, expected, |space| {
                            Ok(traffic.encrypt(data, space)?)
                        })?;
                    }
                    Some(Outgoing::KeyUpdate) => {
                        traffic.refresh_traffic_keys().map_err(explain)?;
                        is_last = false;
                    }
                    Some(Outgoing::CloseNotify) => {
                        append(self.output, 0, |space| {
                            Ok(traffic.queue_close_notify(space)?)
                        })?;
                    }
                }
            }
            _ if outgoing.is_some() => {
                return Err(TlsError::Protocol("the session is not open".into()));
            }
            _ => is_last = true,
        }
        Ok(Step { discard, is_last })
    }
}

/// Why rustls has written nothing.
enum Refusal {
    NeedsBytes(usize),
    Failed(String),
}

impl From<EncryptError> for Refusal {
    fn from(error: EncryptError) -> Refusal {
        match error {
            EncryptError::InsufficientSize(it) => Refusal::NeedsBytes(it.required_size),
            other => Refusal::Failed(other.to_string()),
        }
    }
}

/// Lets `write` fill the end of `output`, with `room` bytes or as many as it asks for.
fn append(
    output: &mut BytesMut,
    mut room: usize,
    mut write: impl FnMut(&mut [u8]) -> Result<usize, Refusal>,
) -> Result<(), TlsError> {
    let start = output.len();
    loop {
        output.resize(start + room, 0);
        let result = write(&mut output[start..]);
        output.truncate(start + result.as_ref().map_or(0, |count| *count));
        match result {
            Ok(_) => return Ok(()),
            Err(Refusal::NeedsBytes(count)) => room = count,
            Err(Refusal::Failed(reason)) => return Err(TlsError::Protocol(reason)),
        }
    }
}

fn explain(error: Error) -> TlsError {
    match error {
        Error::InvalidCertificate(CertificateError::Other(other)) => {
            TlsError::Certificate(other.0.to_string())
        }
        // The words that operators know from OpenSSL.
        Error::NoCertificatesPresented => {
            TlsError::Protocol("peer did not return a certificate".into())
        }
        Error::DecryptError => TlsError::Protocol("decryption failed or bad record mac".into()),
        other => TlsError::Protocol(other.to_string()),
    }
}
