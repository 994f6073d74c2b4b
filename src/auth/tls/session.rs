//! One TLS connection without I/O: its owner feeds it what arrives and sends what it outputs.

use super::distinguished_name;
use super::error::{TlsError, reason};
use super::mapping::PrincipalMapper;
use super::verify::Rejection;
use bytes::{Buf, Bytes, BytesMut};
use openssl::ssl::{self, ErrorCode, Ssl, SslRef, SslStream, SslVersion};
use openssl::x509::X509VerifyResult;
use std::collections::VecDeque;
use std::sync::Arc;
use std::{fmt, io, mem};

/// The most plaintext in one TLS record.
pub const RECORD_BYTES_MAX: usize = 16 * 1024;

/// The record types that a peer can begin with: alert and handshake.
const FIRST_RECORD_TYPES: [u8; 2] = [21, 22];

/// A TLS connection. Any call may produce output, also one that fails: the alert tells the peer why.
pub struct TlsSession {
    stream: RawSession,
    /// Present on the server side.
    mapper: Option<Arc<PrincipalMapper>>,
    rejection: Rejection,
    first_byte: Option<u8>,
    is_established: bool,
    is_closed: bool,
    key_updates: Option<KeyUpdates>,
    records_with_key: u64,
}

/// When and how a TLS 1.3 session replaces its sending key. Updates that the peer starts are always handled.
#[derive(Clone, Copy, Debug)]
pub struct KeyUpdates {
    /// The records to send under one key.
    pub after_records: u64,
    /// Calls `SSL_key_update`, for which the `openssl` crate has no safe binding.
    pub schedule: fn(&mut RawSession),
}

/// The OpenSSL object behind a session.
pub type RawSession = SslStream<Buffers>;

/// Stands in for the socket.
#[derive(Default, Debug)]
pub struct Buffers {
    input: VecDeque<Bytes>,
    output: BytesMut,
}

impl io::Read for Buffers {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let front = self.input.front_mut().ok_or(io::ErrorKind::WouldBlock)?;
        let count = buffer.len().min(front.len());
        front.copy_to_slice(&mut buffer[..count]);
        if front.is_empty() {
            self.input.pop_front();
        }
        Ok(count)
    }
}

impl io::Write for Buffers {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.output.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl TlsSession {
    pub(super) fn new(
        ssl: Ssl,
        mapper: Option<Arc<PrincipalMapper>>,
        rejection: Rejection,
    ) -> Result<TlsSession, TlsError> {
        Ok(TlsSession {
            stream: SslStream::new(ssl, Buffers::default())?,
            mapper,
            rejection,
            first_byte: None,
            is_established: false,
            is_closed: false,
            key_updates: None,
            records_with_key: 0,
        })
    }

    /// Makes the session replace its sending key regularly.
    pub fn set_key_updates(&mut self, key_updates: KeyUpdates) {
        self.key_updates = Some(key_updates);
    }

    /// Queues bytes from the peer, without copying them.
    pub fn feed(&mut self, ciphertext: Bytes) {
        if let Some(first) = ciphertext.first() {
            self.first_byte.get_or_insert(*first);
            self.stream.get_mut().input.push_back(ciphertext);
        }
    }

    /// Advances the handshake as far as the input allows and returns whether it is complete.
    ///
    /// # Errors
    /// The handshake failed.
    pub fn handshake(&mut self) -> Result<bool, TlsError> {
        if !self.is_established {
            match self.stream.do_handshake() {
                Ok(()) => self.is_established = true,
                Err(error) if error.code() == ErrorCode::WANT_READ => {}
                Err(error) => return Err(self.explain(&error)),
            }
        }
        Ok(self.is_established)
    }

    /// Whether the handshake is complete.
    pub fn is_established(&self) -> bool {
        self.is_established
    }

    /// Decrypts at most one record. Returns 0 if more input is needed or the peer [has closed](Self::is_closed).
    ///
    /// # Errors
    /// A record is corrupt, or the peer sent an alert.
    pub fn read(&mut self, plaintext: &mut [u8]) -> Result<usize, TlsError> {
        if self.is_closed || !self.has_input() {
            return Ok(0);
        }
        match self.stream.ssl_read(plaintext) {
            Ok(count) => Ok(count),
            Err(error) if error.code() == ErrorCode::WANT_READ => Ok(0),
            Err(error) if error.code() == ErrorCode::ZERO_RETURN => {
                self.is_closed = true;
                Ok(0)
            }
            Err(error) => Err(self.explain(&error)),
        }
    }

    /// Whether bytes were fed that `handshake` or `read` has yet to process.
    pub fn has_input(&self) -> bool {
        !self.stream.get_ref().input.is_empty() || self.ssl().pending() > 0
    }

    /// The bytes that were fed or decrypted and not yet read, apart from an incomplete record.
    pub fn input_bytes(&self) -> usize {
        self.stream
            .get_ref()
            .input
            .iter()
            .map(Bytes::len)
            .sum::<usize>()
            + self.ssl().pending()
    }

    /// Encrypts all of `plaintext`.
    ///
    /// # Errors
    /// The session is not established or has failed.
    pub fn write(&mut self, mut plaintext: &[u8]) -> Result<(), TlsError> {
        if let Some(updates) = self.key_updates
            && self.records_with_key >= updates.after_records
        {
            self.records_with_key = 0;
            if self.ssl().version2() == Some(SslVersion::TLS1_3) {
                (updates.schedule)(&mut self.stream);
            }
        }
        self.records_with_key += plaintext.len().div_ceil(RECORD_BYTES_MAX) as u64;
        while !plaintext.is_empty() {
            let count = self
                .stream
                .ssl_write(plaintext)
                .map_err(|error| self.explain(&error))?;
            plaintext = &plaintext[count..];
        }
        Ok(())
    }

    /// Encrypts all of `plaintext` and appends it, after any earlier output, to the caller's buffer.
    ///
    /// # Errors
    /// As for [`write`](Self::write).
    pub fn write_to(
        &mut self,
        plaintext: &[u8],
        ciphertext: &mut BytesMut,
    ) -> Result<(), TlsError> {
        let output = &mut self.stream.get_mut().output;
        ciphertext.extend_from_slice(output);
        *output = mem::take(ciphertext);
        let result = self.write(plaintext);
        *ciphertext = mem::take(&mut self.stream.get_mut().output);
        result
    }

    /// The number of bytes that wait to be sent.
    pub fn output_bytes(&self) -> usize {
        self.stream.get_ref().output.len()
    }

    /// Takes the bytes to send to the peer, which may be none.
    pub fn take_output(&mut self) -> Bytes {
        self.stream.get_mut().output.split().freeze()
    }

    /// Outputs a `close_notify` alert.
    pub fn close(&mut self) {
        // It fails only on a session that has nothing to close.
        let _ = self.stream.shutdown();
    }

    /// Whether the peer sent `close_notify`.
    pub fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// The user name of a client that presented a certificate, after the handshake.
    ///
    /// # Errors
    /// No mapping rule matches its subject.
    pub fn principal_name(&self) -> Result<Option<String>, TlsError> {
        let certificate = self
            .ssl()
            .peer_certificate()
            .filter(|_| self.is_established);
        let (Some(mapper), Some(certificate)) = (&self.mapper, certificate) else {
            return Ok(None);
        };
        let subject = distinguished_name::subject(&certificate)
            .ok_or_else(|| TlsError::Certificate("malformed subject".into()))?;
        mapper
            .map(&subject)
            .map(Some)
            .ok_or(TlsError::NoMappingRule(subject))
    }

    pub(super) fn ssl(&self) -> &SslRef {
        self.stream.ssl()
    }

    fn explain(&self, error: &ssl::Error) -> TlsError {
        let verification = self.ssl().verify_result();
        if self
            .first_byte
            .is_some_and(|byte| !FIRST_RECORD_TYPES.contains(&byte))
        {
            TlsError::NotTls
        } else if let Some(rejection) = self.rejection.get() {
            TlsError::Certificate(rejection.clone())
        } else if verification != X509VerifyResult::OK {
            TlsError::Certificate(verification.error_string().to_owned())
        } else {
            TlsError::Protocol(
                error
                    .ssl_error()
                    .map_or_else(|| error.to_string(), |stack| reason(stack).to_owned()),
            )
        }
    }
}

impl fmt::Debug for TlsSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TlsSession({})", self.ssl().state_string_long())
    }
}
