//! The OpenSSL side of a session.

use super::error::{TlsError, reason};
use super::verify::Rejection;
use bytes::{Buf, Bytes, BytesMut};
use openssl::ssl::{self, ErrorCode, Ssl, SslRef, SslStream, SslVersion};
use openssl::x509::X509VerifyResult;
use std::collections::VecDeque;
use std::io;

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

pub(super) struct OpenSslSession {
    stream: RawSession,
    rejection: Rejection,
    is_closed: bool,
}

impl OpenSslSession {
    pub(super) fn new(ssl: Ssl, rejection: Rejection) -> Result<OpenSslSession, TlsError> {
        Ok(OpenSslSession {
            stream: SslStream::new(ssl, Buffers::default())?,
            rejection,
            is_closed: false,
        })
    }

    pub(super) fn feed(&mut self, ciphertext: Bytes) {
        self.stream.get_mut().input.push_back(ciphertext);
    }

    /// Returns whether the handshake is complete.
    pub(super) fn handshake(&mut self) -> Result<bool, TlsError> {
        match self.stream.do_handshake() {
            Ok(()) => Ok(true),
            Err(error) if error.code() == ErrorCode::WANT_READ => Ok(false),
            Err(error) => Err(self.explain(&error)),
        }
    }

    /// Decrypts at most one record.
    pub(super) fn read(&mut self, plaintext: &mut [u8]) -> Result<usize, TlsError> {
        if self.is_closed || self.input_bytes() == 0 {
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

    /// Decrypts records until the capacity of `plaintext` or the input is used up.
    pub(super) fn read_into(&mut self, plaintext: &mut BytesMut) -> Result<(), TlsError> {
        loop {
            let start = plaintext.len();
            let space = (plaintext.capacity() - start)
                .min(self.input_bytes())
                .min(super::RECORD_BYTES_MAX);
            if space == 0 {
                return Ok(());
            }
            plaintext.resize(start + space, 0);
            let result = self.read(&mut plaintext[start..]);
            plaintext.truncate(start + result.as_ref().map_or(0, |count| *count));
            if result? == 0 {
                return Ok(());
            }
        }
    }

    pub(super) fn input_bytes(&self) -> usize {
        let input = &self.stream.get_ref().input;
        input.iter().map(Bytes::len).sum::<usize>() + self.ssl().pending()
    }

    pub(super) fn write(&mut self, mut plaintext: &[u8]) -> Result<(), TlsError> {
        while !plaintext.is_empty() {
            let count = self
                .stream
                .ssl_write(plaintext)
                .map_err(|error| self.explain(&error))?;
            plaintext = &plaintext[count..];
        }
        Ok(())
    }

    /// TLS 1.2 has no key updates.
    pub(super) fn update_key(&mut self, schedule: fn(&mut RawSession)) {
        if self.ssl().version2() == Some(SslVersion::TLS1_3) {
            schedule(&mut self.stream);
        }
    }

    pub(super) fn close(&mut self) {
        // It fails only on a session that has nothing to close.
        let _ = self.stream.shutdown();
    }

    pub(super) fn output(&self) -> &BytesMut {
        &self.stream.get_ref().output
    }

    pub(super) fn output_mut(&mut self) -> &mut BytesMut {
        &mut self.stream.get_mut().output
    }

    /// Whether the peer sent `close_notify`.
    pub(super) fn is_closed(&self) -> bool {
        self.is_closed
    }

    pub(super) fn ssl(&self) -> &SslRef {
        self.stream.ssl()
    }

    fn explain(&self, error: &ssl::Error) -> TlsError {
        let verification = self.ssl().verify_result();
        if let Some(rejection) = self.rejection.get() {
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
