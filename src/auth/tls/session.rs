//! One TLS connection without I/O: its owner feeds it what arrives and sends what it outputs.
//!
//! rustls runs the session where it can, and OpenSSL serves every peer that rustls cannot: see [`Fallback`].

use super::context::{OpenSslHosts, TlsAcceptor};
use super::distinguished_name;
use super::error::TlsError;
use super::mapping::PrincipalMapper;
use super::openssl_session::{OpenSslSession, RawSession};
use super::rustls_session::RustlsSession;
use crate::internal::lock;
use bytes::{BufMut, Bytes, BytesMut};
use std::sync::Arc;
use std::{fmt, mem};

/// The most plaintext in one TLS record.
pub const RECORD_BYTES_MAX: usize = 16 * 1024;

/// The record types that a peer can begin with: alert and handshake.
const FIRST_RECORD_TYPES: [u8; 2] = [21, 22];

/// A TLS connection. Any call may produce output, also one that fails: the alert tells the peer why.
pub struct TlsSession {
    library: Library,
    fallback: Option<Fallback>,
    /// Present on the server side.
    mapper: Option<Arc<PrincipalMapper>>,
    first_byte: Option<u8>,
    is_established: bool,
    key_updates: Option<KeyUpdates>,
    records_with_key: u64,
}

pub(super) enum Library {
    OpenSsl(OpenSslSession),
    Rustls(Box<RustlsSession>),
}

/// What happens if the handshake of a rustls session fails, as it does with TLS 1.2 or an unusual key exchange.
pub(super) enum Fallback {
    /// A server that has not accepted the hello passes all that it has received to its next [attempt](TlsAcceptor::attempt).
    Replay {
        acceptor: TlsAcceptor,
        next: usize,
        received: Vec<u8>,
    },
    /// A client adds its server's host to its connector's set, so that later sessions with that host use OpenSSL.
    Reconnect(OpenSslHosts, String),
}

/// When and how a TLS 1.3 session replaces its sending key. Updates that the peer starts are always handled.
#[derive(Clone, Copy, Debug)]
pub struct KeyUpdates {
    /// The records to send under one key.
    pub after_records: u64,
    /// Calls `SSL_key_update`, for which the `openssl` crate has no safe binding.
    pub schedule: fn(&mut RawSession),
}

/// Evaluates the same expression for the session of either library.
macro_rules! with_library {
    ($library:expr, $session:ident => $call:expr) => {
        match $library {
            Library::OpenSsl($session) => $call,
            Library::Rustls($session) => $call,
        }
    };
}

impl TlsSession {
    pub(super) fn new(
        library: Library,
        fallback: Option<Fallback>,
        mapper: Option<Arc<PrincipalMapper>>,
    ) -> TlsSession {
        TlsSession {
            library,
            fallback,
            mapper,
            first_byte: None,
            is_established: false,
            key_updates: None,
            records_with_key: 0,
        }
    }

    /// Makes the session replace its sending key regularly.
    pub fn set_key_updates(&mut self, key_updates: KeyUpdates) {
        self.key_updates = Some(key_updates);
    }

    /// Queues bytes from the peer. It may copy them if their memory is shared.
    pub fn feed(&mut self, ciphertext: Bytes) {
        self.feed_mut(ciphertext.into());
    }

    /// Queues bytes from the peer, which it may decrypt in place.
    #[doc(hidden)]
    pub fn feed_mut(&mut self, ciphertext: BytesMut) {
        let Some(first) = ciphertext.first() else {
            return;
        };
        self.first_byte.get_or_insert(*first);
        if let Some(Fallback::Replay { received, .. }) = &mut self.fallback {
            received.extend_from_slice(&ciphertext);
        }
        match &mut self.library {
            Library::OpenSsl(session) => session.feed(ciphertext.freeze()),
            Library::Rustls(session) => session.feed(ciphertext),
        }
    }

    /// Advances the handshake as far as the input allows and returns whether it is complete.
    ///
    /// # Errors
    /// The handshake failed.
    pub fn handshake(&mut self) -> Result<bool, TlsError> {
        if self.is_established {
            return Ok(true);
        }
        let result = with_library!(&mut self.library, it => it.handshake());
        let result = result.map_err(|error| match self.first_byte {
            Some(byte) if !FIRST_RECORD_TYPES.contains(&byte) => TlsError::NotTls,
            _ => error,
        });
        let has_accepted_hello =
            matches!(&self.library, Library::Rustls(it) if it.has_accepted_hello());
        match (self.fallback.take(), &result) {
            (Some(Fallback::Replay { .. }), _) if has_accepted_hello => {}
            (
                Some(Fallback::Replay {
                    acceptor,
                    next,
                    received,
                }),
                Err(_),
            ) => {
                (self.library, self.fallback) = acceptor.attempt(next)?;
                self.feed(received.into());
                return self.handshake();
            }
            (Some(Fallback::Reconnect(hosts, host)), Err(TlsError::Protocol(reason))) => {
                let is_new = lock(&hosts).insert(host.clone());
                if is_new {
                    tracing::info!(
                        ?host,
                        "further TLS connections to this host use OpenSSL, because a handshake of rustls failed: {reason}"
                    );
                }
            }
            (fallback, Ok(false)) => self.fallback = fallback,
            _ => {}
        }
        self.is_established = result?;
        Ok(self.is_established)
    }

    /// Whether the handshake is complete.
    pub fn is_established(&self) -> bool {
        self.is_established
    }

    /// Decrypts some of the input. Returns 0 if more input is needed or the peer [has closed](Self::is_closed).
    ///
    /// # Errors
    /// A record is corrupt, or the peer sent an alert.
    pub fn read(&mut self, mut plaintext: &mut [u8]) -> Result<usize, TlsError> {
        if !self.handshake()? {
            return Ok(0);
        }
        match &mut self.library {
            Library::OpenSsl(session) => session.read(plaintext),
            Library::Rustls(session) => {
                let room = plaintext.len();
                match (session.read(&mut plaintext), room - plaintext.len()) {
                    (Err(error), 0) => Err(error),
                    // The next call reports an error that follows intact records.
                    (_, count) => Ok(count),
                }
            }
        }
    }

    /// Appends the plaintext of complete records, up to the capacity of `plaintext`.
    ///
    /// # Errors
    /// As for [`read`](Self::read).
    #[doc(hidden)]
    pub fn read_into(&mut self, plaintext: &mut BytesMut) -> Result<(), TlsError> {
        if !self.handshake()? {
            return Ok(());
        }
        match &mut self.library {
            Library::OpenSsl(session) => session.read_into(plaintext),
            Library::Rustls(session) => {
                let room = plaintext.capacity() - plaintext.len();
                session.read(&mut plaintext.limit(room))
            }
        }
    }

    /// Whether bytes were fed that `handshake` or `read` has yet to process.
    pub fn has_input(&self) -> bool {
        self.input_bytes() > 0
    }

    /// The bytes that were fed or decrypted and not yet read, apart from an incomplete record.
    pub fn input_bytes(&self) -> usize {
        with_library!(&self.library, it => it.input_bytes())
    }

    /// Encrypts all of `plaintext`.
    ///
    /// # Errors
    /// The session is not established or has failed.
    pub fn write(&mut self, plaintext: &[u8]) -> Result<(), TlsError> {
        if let Some(updates) = self.key_updates
            && self.records_with_key >= updates.after_records
        {
            self.records_with_key = 0;
            match &mut self.library {
                Library::OpenSsl(session) => session.update_key(updates.schedule),
                Library::Rustls(session) => session.update_key()?,
            }
        }
        self.records_with_key += plaintext.len().div_ceil(RECORD_BYTES_MAX) as u64;
        with_library!(&mut self.library, it => it.write(plaintext))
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
        let output = self.output_mut();
        ciphertext.extend_from_slice(output);
        *output = mem::take(ciphertext);
        let result = self.write(plaintext);
        *ciphertext = mem::take(self.output_mut());
        result
    }

    /// The number of bytes that wait to be sent.
    pub fn output_bytes(&self) -> usize {
        with_library!(&self.library, it => it.output().len())
    }

    /// Takes the bytes to send to the peer, which may be none.
    pub fn take_output(&mut self) -> Bytes {
        self.output_mut().split().freeze()
    }

    fn output_mut(&mut self) -> &mut BytesMut {
        with_library!(&mut self.library, it => it.output_mut())
    }

    /// Outputs a `close_notify` alert.
    pub fn close(&mut self) {
        with_library!(&mut self.library, it => it.close());
    }

    /// Whether the peer sent `close_notify`.
    pub fn is_closed(&self) -> bool {
        with_library!(&self.library, it => it.is_closed())
    }

    /// The user name of a client that presented a certificate, after the handshake.
    ///
    /// # Errors
    /// No mapping rule matches its subject.
    pub fn principal_name(&self) -> Result<Option<String>, TlsError> {
        let Some(mapper) = self.mapper.as_ref().filter(|_| self.is_established) else {
            return Ok(None);
        };
        let certificate = match &self.library {
            Library::OpenSsl(session) => session.ssl().peer_certificate(),
            Library::Rustls(session) => session.peer_certificate()?,
        };
        let Some(certificate) = certificate else {
            return Ok(None);
        };
        let subject = distinguished_name::subject(&certificate)
            .ok_or_else(|| TlsError::Certificate("malformed subject".into()))?;
        mapper
            .map(&subject)
            .map(Some)
            .ok_or(TlsError::NoMappingRule(subject))
    }

    /// `None` if rustls runs the session.
    #[cfg(test)]
    pub(super) fn ssl(&self) -> Option<&openssl::ssl::SslRef> {
        match &self.library {
            Library::OpenSsl(session) => Some(session.ssl()),
            Library::Rustls(_) => None,
        }
    }
}

impl fmt::Debug for TlsSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = match &self.library {
            Library::OpenSsl(session) => session.ssl().state_string_long(),
            Library::Rustls(_) if self.is_established => "established",
            Library::Rustls(_) => "in the handshake",
        };
        write!(f, "TlsSession({state})")
    }
}
