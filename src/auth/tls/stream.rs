//! A TLS session over a blocking socket.

use super::context::{TlsAcceptor, TlsConnector};
use super::session::{RECORD_BYTES_MAX, TlsSession};
use bytes::Bytes;
use std::io::{self, ErrorKind, Read, Write};

/// An established connection. TLS failures are `InvalidData` errors that wrap a [`TlsError`](super::TlsError).
#[derive(Debug)]
pub struct TlsStream<S> {
    session: TlsSession,
    socket: S,
}

impl<S: Read + Write> TlsStream<S> {
    /// Performs a client's handshake with `host`.
    ///
    /// # Errors
    /// The socket or the handshake failed.
    pub fn connect(connector: &TlsConnector, host: &str, socket: S) -> io::Result<TlsStream<S>> {
        TlsStream::establish(connector.connect(host)?, socket)
    }

    /// Performs a server's handshake.
    ///
    /// # Errors
    /// The socket or the handshake failed.
    pub fn accept(acceptor: &TlsAcceptor, socket: S) -> io::Result<TlsStream<S>> {
        TlsStream::establish(acceptor.accept()?, socket)
    }

    /// Performs the handshake of a new session.
    ///
    /// # Errors
    /// The socket or the handshake failed.
    pub fn establish(session: TlsSession, socket: S) -> io::Result<TlsStream<S>> {
        let mut stream = TlsStream { session, socket };
        loop {
            let progress = stream.session.handshake();
            let sent = stream.send();
            if progress? {
                return sent.map(|()| stream);
            }
            sent?;
            if stream.receive()? == 0 {
                let cause =
                    "the peer closed the connection during the TLS handshake: does it use TLS?";
                return Err(io::Error::new(ErrorKind::UnexpectedEof, cause));
            }
        }
    }

    /// The socket.
    pub fn get_ref(&self) -> &S {
        &self.socket
    }

    /// Tells the peer that nothing follows.
    ///
    /// # Errors
    /// The socket failed.
    pub fn close(&mut self) -> io::Result<()> {
        self.session.close();
        self.send()
    }

    fn send(&mut self) -> io::Result<()> {
        self.socket.write_all(&self.session.take_output())
    }

    fn receive(&mut self) -> io::Result<usize> {
        let mut buffer = [0; 2 * RECORD_BYTES_MAX];
        let count = loop {
            match self.socket.read(&mut buffer) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                result => break result?,
            }
        };
        self.session.feed(Bytes::copy_from_slice(&buffer[..count]));
        Ok(count)
    }
}

impl<S: Read + Write> Read for TlsStream<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.session.read(buffer)?;
            if count > 0 || buffer.is_empty() || self.session.is_closed() || self.receive()? == 0 {
                return Ok(count);
            }
        }
    }
}

impl<S: Read + Write> Write for TlsStream<S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = bytes.len().min(16 * RECORD_BYTES_MAX);
        self.session.write(&bytes[..count])?;
        self.send().map(|()| count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.socket.flush()
    }
}
