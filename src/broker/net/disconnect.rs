//! Why a connection ends, in words for the log.

use crate::io::File;
use millstream_auth::tls::TlsError;
use std::fmt;
use std::io;

/// Why a connection ends.
#[derive(Debug)]
pub enum Disconnect {
    /// The peer closed it, and what it had asked is answered.
    PeerClosed,
    /// The peer or the network broke it.
    Broken(io::Error),
    /// A frame's length is zero, negative or above `socket.request.max.bytes`.
    FrameLength {
        /// As sent.
        length: i32,
        /// The bound.
        max: usize,
    },
    /// What the peer sent cannot be answered (unknown API, bytes that are no request, failed
    /// authentication): the reason, for the log.
    Refused(String),
    /// Nothing was heard of it for `connections.max.idle.ms`.
    Idle,
    /// It took none of its replies for `connections.max.idle.ms`.
    Stalled,
    /// It sends a large request so slowly that others wait for the memory.
    TooSlow,
    /// The broker stops, and what was asked is answered.
    Drained,
    /// A file could not be read after the head of its reply had left.
    File(io::Error),
}

/// The cause of a [`Disconnect::File`], with the file.
#[derive(Debug)]
struct ReadError {
    file: File,
    error: io::Error,
}

impl fmt::Display for ReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.error.fmt(f)
    }
}

impl std::error::Error for ReadError {}

impl Disconnect {
    /// Names the file, if a read has failed.
    pub(super) fn with_file(self, file: &File) -> Disconnect {
        let Disconnect::File(error) = self else {
            return self;
        };
        let file = file.clone();
        Disconnect::File(io::Error::new(error.kind(), ReadError { file, error }))
    }

    /// Whether the other end has closed or reset the connection.
    pub(crate) fn is_by_peer(&self) -> bool {
        use io::ErrorKind::{BrokenPipe, ConnectionReset};
        match self {
            Disconnect::Broken(error) => matches!(error.kind(), BrokenPipe | ConnectionReset),
            why => matches!(why, Disconnect::PeerClosed),
        }
    }

    /// The file that could not be read, and the system's error.
    pub(crate) fn unreadable_file(&self) -> Option<(&File, &io::Error)> {
        let Disconnect::File(error) = self else {
            return None;
        };
        let ReadError { file, error } = error.get_ref()?.downcast_ref()?;
        Some((file, error))
    }

    /// Whether it is an ordinary end, not worth more than a debug line.
    pub fn is_ordinary(&self) -> bool {
        match self {
            Disconnect::PeerClosed | Disconnect::Idle | Disconnect::Drained => true,
            Disconnect::Broken(_) => true,
            Disconnect::FrameLength { .. } | Disconnect::Refused(_) => false,
            Disconnect::Stalled | Disconnect::TooSlow | Disconnect::File(_) => false,
        }
    }
}

/// Whether the four bytes that were read as a length begin a TLS handshake record.
pub(super) fn is_tls_hello(length: i32) -> bool {
    length >> 16 == 0x1603
}

/// How the headers of versions 1 and 2 of the PROXY protocol begin.
const PROXY_SIGNATURES: [&[u8]; 2] = [b"PROXY ", b"\r\n\r\n\0\r\nQUIT\n"];

/// Whether the four bytes that were read as a length begin a header of the PROXY protocol.
#[inline]
pub(super) fn is_proxy_length(length: i32) -> bool {
    let bytes = length.to_be_bytes();
    PROXY_SIGNATURES.iter().any(|it| it.starts_with(&bytes))
}

/// Whether the bytes begin with a whole signature of the PROXY protocol.
pub(super) fn is_proxy_header(bytes: &[u8]) -> bool {
    PROXY_SIGNATURES.iter().any(|it| bytes.starts_with(it))
}

pub(super) const PROXY_PROTOCOL: &str = "the peer sent a header of the PROXY protocol, which is not supported: turn it off in the load balancer";

impl From<TlsError> for Disconnect {
    fn from(error: TlsError) -> Disconnect {
        Disconnect::Refused(format!("TLS error: {error}"))
    }
}

impl fmt::Display for Disconnect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Disconnect::PeerClosed => write!(f, "closed by the client"),
            Disconnect::Broken(error) => write!(f, "the connection broke: {error}"),
            Disconnect::FrameLength { length, .. } if is_tls_hello(*length) => write!(
                f,
                "the client began a TLS handshake on a listener without TLS: check security.protocol"
            ),
            Disconnect::FrameLength { length, .. } if is_proxy_length(*length) => {
                f.write_str(PROXY_PROTOCOL)
            }
            Disconnect::FrameLength { length, max } => write!(
                f,
                "the client announced a request of {length} bytes; 1 to {max} \
                 (socket.request.max.bytes) are accepted: is it a Kafka client, without TLS?"
            ),
            Disconnect::Refused(why) => write!(f, "refused: {why}"),
            Disconnect::Idle => write!(f, "idle for connections.max.idle.ms"),
            Disconnect::Stalled => {
                write!(f, "the client took no reply for connections.max.idle.ms")
            }
            Disconnect::TooSlow => write!(
                f,
                "the client sends its request too slowly while others wait for the memory"
            ),
            Disconnect::Drained => write!(f, "the broker stops"),
            Disconnect::File(error) => write!(f, "a log file could not be read: {error}"),
        }
    }
}
