//! The broker's TLS sessions over an asynchronous socket.

use bytes::{Buf, Bytes};
use millstream_auth::tls::{RECORD_BYTES_MAX, TlsSession};
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// An established connection.
pub struct TlsStream {
    session: TlsSession,
    socket: TcpStream,
    /// Ciphertext that the socket has not taken yet.
    unsent: Bytes,
    is_closing: bool,
}

/// Performs the server's side of the handshake.
pub async fn accept(session: TlsSession, socket: TcpStream) -> io::Result<TlsStream> {
    let mut stream = TlsStream {
        session,
        socket,
        unsent: Bytes::new(),
        is_closing: false,
    };
    loop {
        let progress = stream.session.handshake();
        // After a failure, the output is the alert that tells the client why.
        poll_fn(|context| stream.poll_send(context)).await?;
        if progress? {
            return Ok(stream);
        }
        if poll_fn(|context| stream.poll_receive(context)).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
}

impl TlsStream {
    /// The name in the client's certificate, if it has one. Fails if no mapping rule matches it.
    pub fn principal_name(&self) -> io::Result<Option<String>> {
        Ok(self.session.principal_name()?)
    }

    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            if self.unsent.is_empty() {
                self.unsent = self.session.take_output();
            }
            if self.unsent.is_empty() {
                return Poll::Ready(Ok(()));
            }
            match ready!(Pin::new(&mut self.socket).poll_write(context, &self.unsent))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => self.unsent.advance(count),
            }
        }
    }

    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let mut buffer = [0; RECORD_BYTES_MAX];
        let mut buffer = ReadBuf::new(&mut buffer);
        ready!(Pin::new(&mut self.socket).poll_read(context, &mut buffer))?;
        self.session.feed(Bytes::copy_from_slice(buffer.filled()));
        Poll::Ready(Ok(buffer.filled().len()))
    }
}

impl AsyncRead for TlsStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            let count = self.session.read(buffer.initialize_unfilled());
            let count = count.map_err(io::Error::from)?;
            buffer.advance(count);
            if count > 0
                || buffer.remaining() == 0
                || self.session.is_closed()
                || ready!(self.poll_receive(context))? == 0
            {
                return Poll::Ready(Ok(()));
            }
        }
    }
}

impl AsyncWrite for TlsStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_send(context))?;
        let count = bytes.len().min(4 * RECORD_BYTES_MAX);
        let written = self.session.write(&bytes[..count]);
        Poll::Ready(written.map(|()| count).map_err(io::Error::from))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_send(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.is_closing {
            self.is_closing = true;
            self.session.close();
        }
        ready!(self.poll_send(context))?;
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
