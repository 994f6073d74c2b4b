//! The blocking driver: one connection with one request in flight.

use crate::clock::{nanoseconds, now_ns};
use crate::handshake::ApiVersions;
use crate::{Config, Error, Response, Result};
use bytes::Bytes;
use millstream_formats::wire::{ApiKey, Body};
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::ops::Range;
use std::time::Duration;

/// Short enough to get through a list of bootstrap servers while a user waits.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// A listener of another security protocol closes a connection at once. A broker that takes longer than this has accepted the
/// request and given up on it, as it does if no controller answers.
const REFUSAL_TIME_MAX: Duration = Duration::from_secs(5);

/// A response that owns its frame.
pub struct Reply {
    api: ApiKey,
    version: i16,
    frame: Bytes,
}

impl Reply {
    /// The frame with its API and version.
    pub fn response(&self) -> Response<'_> {
        Response {
            api: self.api,
            version: self.version,
            frame: &self.frame,
        }
    }

    /// Decodes the body.
    pub fn body<'a, R: Body<'a>>(&'a self) -> Result<R> {
        self.response().body()
    }

    /// The bytes of a `Records::Range` of the decoded body, without a copy.
    pub(crate) fn slice(&self, range: Range<usize>) -> Bytes {
        self.frame.slice(range)
    }
}

/// Why a connection could not be opened.
pub(crate) struct OpenError {
    pub(crate) error: Error,
    /// The broker has accepted the connection, but the client has no Kerberos ticket for it.
    pub(crate) lacks_ticket: bool,
}

impl From<Error> for OpenError {
    fn from(error: Error) -> OpenError {
        OpenError {
            error,
            lacks_ticket: false,
        }
    }
}

/// An authenticated connection to a broker.
pub struct Connection {
    stream: TcpStream,
    core: crate::Connection,
    timeout: Duration,
}

impl Connection {
    /// Connects to `host:port` and completes the handshake.
    pub fn open(config: &Config, address: &str) -> Result<Connection> {
        Connection::open_within(config, address, config.timeout).map_err(|failure| failure.error)
    }

    /// Like [`Connection::open`], with `timeout` for connecting and for the handshake.
    pub(crate) fn open_within(
        config: &Config,
        address: &str,
        timeout: Duration,
    ) -> std::result::Result<Connection, OpenError> {
        let stream = connect(address, timeout.min(CONNECT_TIMEOUT))?;
        let core = crate::Connection::unstarted(config, address)?;
        stream
            .set_nodelay(true)
            .and_then(|()| stream.set_write_timeout(Some(config.timeout)))
            .map_err(|error| core.io_error(&error))?;
        let mut connection = Connection {
            stream,
            core,
            timeout: config.timeout,
        };
        let started = connection.core.advance_tls_handshake();
        match started.and_then(|()| connection.complete_handshake(timeout)) {
            Ok(()) => Ok(connection),
            Err(error) => Err(OpenError {
                error,
                lacks_ticket: connection.core.lacks_ticket,
            }),
        }
    }

    /// The API versions that the broker supports.
    pub fn versions(&self) -> &ApiVersions {
        self.core.versions()
    }

    /// Sends a request and waits for its response.
    pub fn call<'a, Q: Body<'a>>(&mut self, request: &Q, cap: i16) -> Result<Reply> {
        self.send(request, cap)?;
        self.receive()
    }

    /// Sends a request in the highest common version up to `cap`.
    pub fn send<'a, Q: Body<'a>>(&mut self, request: &Q, cap: i16) -> Result<()> {
        self.send_as(self.core.version::<Q>(cap)?, request)
    }

    /// Sends a request in this version. If the response to the previous request was not received, that request
    /// is taken to have none, as a Produce with `acks=0`.
    pub fn send_as<'a, Q: Body<'a>>(&mut self, version: i16, request: &Q) -> Result<()> {
        self.core.expect_no_response();
        self.send_with(|core| core.send_as(version, request, &[]))
    }

    /// Writes the request that `queue` puts on the connection.
    pub(crate) fn send_with(
        &mut self,
        queue: impl FnOnce(&mut crate::Connection) -> Result<()>,
    ) -> Result<()> {
        if !self.core.poll_ready(now_ns())? {
            self.complete_handshake(self.timeout)?;
        }
        queue(&mut self.core)?;
        self.flush()
    }

    /// Whether a response is outstanding.
    pub(crate) fn is_awaiting(&self) -> bool {
        self.core.awaited().is_some()
    }

    /// Waits for the response to the last request.
    pub fn receive(&mut self) -> Result<Reply> {
        self.receive_within(self.timeout)
    }

    /// Like [`Connection::receive`], with `timeout` in place of the configured one.
    pub fn receive_within(&mut self, timeout: Duration) -> Result<Reply> {
        let start_ns = now_ns();
        let deadline_ns = start_ns + nanoseconds(timeout);
        loop {
            if let Some(Response {
                api,
                version,
                frame,
            }) = self.core.poll_response(now_ns())?
            {
                return Ok(Reply {
                    api,
                    version,
                    frame: Bytes::copy_from_slice(frame),
                });
            }
            self.read(deadline_ns).map_err(|mut error| {
                match &mut error {
                    Error::Timeout { limit, .. } => *limit = timeout,
                    Error::Closed {
                        may_be_security, ..
                    } => {
                        *may_be_security &= now_ns() - start_ns < nanoseconds(REFUSAL_TIME_MAX);
                    }
                    _ => {}
                }
                error
            })?;
        }
    }

    fn complete_handshake(&mut self, timeout: Duration) -> Result<()> {
        let deadline_ns = now_ns() + nanoseconds(timeout);
        while !self.core.is_established() {
            self.flush()?;
            self.read(deadline_ns)?;
            self.core.poll_response(now_ns())?;
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<()> {
        if self.core.write_to(&self.stream)? {
            Ok(())
        } else {
            Err(self.core.timed_out())
        }
    }

    fn read(&mut self, deadline_ns: u64) -> Result<()> {
        let left = Duration::from_nanos(deadline_ns.saturating_sub(now_ns()));
        if left.is_zero() {
            return Err(self.core.timed_out());
        }
        self.stream
            .set_read_timeout(Some(left))
            .map_err(|error| self.core.io_error(&error))?;
        self.core.read_from(&self.stream).map(drop)
    }
}

pub(crate) fn resolve(address: &str) -> Result<Vec<SocketAddr>> {
    let resolved = address.to_socket_addrs().map(Iterator::collect);
    resolved.map_err(|error| Error::Network(format!("{address} is not a host and port: {error}")))
}

/// Connects to the first reachable address of a host.
fn connect(address: &str, timeout: Duration) -> Result<TcpStream> {
    let mut reason = "it has no address".to_owned();
    for target in resolve(address)? {
        reason = match TcpStream::connect_timeout(&target, timeout) {
            Ok(stream) => return Ok(stream),
            Err(error) => match error.kind() {
                ErrorKind::ConnectionRefused => "nobody listens there".to_owned(),
                ErrorKind::TimedOut | ErrorKind::WouldBlock => {
                    format!("no connection within {} s", timeout.as_secs_f64())
                }
                _ => error.to_string(),
            },
        };
    }
    Err(Error::Network(format!("{address}: {reason}")))
}
