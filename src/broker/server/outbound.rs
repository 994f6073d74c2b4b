//! Blocking connections to other nodes, for the threads beside the shards. They are secured like the listener that
//! they reach.
//!
//! Unlike the tools' client, a connection has one deadline for all its steps, limits the size of each response, and
//! negotiates no versions.

use crate::config::{Address, BrokerConfig, ListenerRole, ListenerSpec};
use crate::limits;
use crate::metadata::Image;
use crate::shard::address_of;
use crate::sys::monotonic_us;
use crate::types::NodeId;
use crate::wire::{Body, decode_response, encode_request};
use millstream_auth::sasl::ClientConfig;
use millstream_auth::tls::TlsStream;
use millstream_client::handshake::{Handshake, Step};
use std::fmt;
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// An authenticated connection. Everything on it fails once its deadline has passed.
pub(super) struct Outbound {
    stream: Box<dyn Stream>,
    client_id: &'static str,
    /// Shared with the socket, which TLS may own.
    deadline_us: Arc<AtomicU64>,
}

/// A response that owns its frame.
pub(super) struct Reply {
    version: i16,
    /// Without its size prefix. `Records::Range` points into it.
    pub(super) frame: Vec<u8>,
}

impl Reply {
    pub(super) fn body<'a, R: Body<'a>>(&'a self) -> io::Result<R> {
        let (_, body) =
            decode_response([&self.frame[..]], self.version).map_err(io::Error::other)?;
        Ok(body)
    }
}

trait Stream: Read + Write + Send {}

impl<S: Read + Write + Send> Stream for S {}

impl Outbound {
    /// Connects and logs in.
    pub(super) fn open(
        address: &Address,
        listener: &ListenerSpec,
        client_id: &'static str,
        deadline_us: u64,
    ) -> io::Result<Outbound> {
        let credentials = listener.credentials().map_err(io::Error::other)?;
        let stream = connect(address, deadline_us)
            .map_err(|error| io::Error::new(error.kind(), Unreachable(error)))?;
        let deadline_us = Arc::new(AtomicU64::new(deadline_us));
        let socket = TimedSocket {
            stream,
            deadline_us: deadline_us.clone(),
        };
        socket.stream.set_nodelay(true)?;
        let stream: Box<dyn Stream> = match &credentials.tls {
            Some(tls) => Box::new(TlsStream::establish(
                tls.connect(listener.server_name(&address.host))?,
                socket,
            )?),
            None => Box::new(socket),
        };
        let mut outbound = Outbound {
            stream,
            client_id,
            deadline_us,
        };
        if let Some(sasl) = &credentials.sasl_client() {
            let prepared = match sasl.prepare(&address.host) {
                Some(preparation) => {
                    let timeout = time_left(outbound.deadline_us.load(Ordering::Relaxed))?;
                    Some(preparation.finish(timeout).map_err(io::Error::other)?)
                }
                None => None,
            };
            outbound.log_in(prepared.as_ref().unwrap_or(sasl))?;
        }
        Ok(outbound)
    }

    /// Opens a connection to a broker's inter-broker listener.
    pub(super) fn to_broker(
        (image, config): (&Image, &BrokerConfig),
        broker: NodeId,
        client_id: &'static str,
        deadline_us: u64,
    ) -> io::Result<Outbound> {
        let unreachable = || io::Error::other("it has no inter-broker listener");
        let listener = config.listener_with_role(ListenerRole::InterBroker);
        let listener = listener.ok_or_else(unreachable)?;
        let address = address_of(image, broker, &listener.name).ok_or_else(unreachable)?;
        Outbound::open(&address, listener, client_id, deadline_us)
    }

    pub(super) fn set_deadline(&self, deadline_us: u64) {
        self.deadline_us.store(deadline_us, Ordering::Relaxed);
    }

    /// Sends a request in this version and waits for its response.
    pub(super) fn call<'a>(
        &mut self,
        version: i16,
        request: &impl Body<'a>,
        response_bytes_max: usize,
    ) -> io::Result<Reply> {
        let request =
            encode_request(version, 0, Some(self.client_id), request).map_err(io::Error::other)?;
        let frame = self.exchange(&request.bytes, response_bytes_max)?;
        Ok(Reply { version, frame })
    }

    fn log_in(&mut self, sasl: &ClientConfig) -> io::Result<()> {
        let (mut handshake, mut request) =
            Handshake::start(self.client_id, Some(sasl)).map_err(io::Error::other)?;
        loop {
            let response = self.exchange(&request, limits::DESCRIPTION_BYTES_MAX)?;
            match handshake
                .handle_response(&response)
                .map_err(io::Error::other)?
            {
                Step::Send(next) => request = next,
                Step::Done(_) => return Ok(()),
            }
        }
    }

    /// Sends a whole frame and returns the response without its size.
    fn exchange(&mut self, request: &[u8], response_bytes_max: usize) -> io::Result<Vec<u8>> {
        self.stream.write_all(request)?;
        let mut length = [0; 4];
        self.stream
            .read_exact(&mut length)
            .map_err(|error| match error.kind() {
                io::ErrorKind::UnexpectedEof => io::Error::other(
                    "it closed the connection: does it use another security protocol?",
                ),
                _ => error,
            })?;
        let length = u32::from_be_bytes(length) as usize;
        if length > response_bytes_max {
            return Err(io::Error::other(format!(
                "it announced a response of {length} bytes: is it a Kafka listener with this security protocol?"
            )));
        }
        let mut response = vec![0; length];
        self.stream.read_exact(&mut response)?;
        Ok(response)
    }
}

/// Whether [`Outbound::open`] has failed before the other node could refuse anything.
pub(super) fn is_unreachable(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|it| it.is::<Unreachable>())
        || matches!(
            error.kind(),
            io::ErrorKind::TimedOut | io::ErrorKind::ConnectionReset
        )
}

/// A name that cannot be resolved, or a connection that cannot be opened.
#[derive(Debug)]
struct Unreachable(io::Error);

impl fmt::Display for Unreachable {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

impl std::error::Error for Unreachable {}

/// The addresses of the host share the time.
fn connect(address: &Address, deadline_us: u64) -> io::Result<TcpStream> {
    let targets: Vec<_> = (address.host.as_str(), address.port)
        .to_socket_addrs()?
        .collect();
    let mut connected = Err(io::Error::other("the name has no address"));
    for target in &targets {
        connected = connected.or_else(|_| {
            TcpStream::connect_timeout(target, time_left(deadline_us)? / targets.len() as u32)
        });
    }
    connected
}

/// The time until the deadline, or `TimedOut`.
pub(super) fn time_left(deadline_us: u64) -> io::Result<Duration> {
    match deadline_us.saturating_sub(monotonic_us()) {
        0 => Err(io::ErrorKind::TimedOut.into()),
        left => Ok(Duration::from_micros(left)),
    }
}

struct TimedSocket {
    stream: TcpStream,
    deadline_us: Arc<AtomicU64>,
}

impl TimedSocket {
    fn time_left(&self) -> io::Result<Duration> {
        time_left(self.deadline_us.load(Ordering::Relaxed))
    }
}

impl Read for TimedSocket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.stream.set_read_timeout(Some(self.time_left()?))?;
        self.stream
            .read(buffer)
            .map_err(|error| match error.kind() {
                io::ErrorKind::WouldBlock => io::ErrorKind::TimedOut.into(),
                _ => error,
            })
    }
}

impl Write for TimedSocket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream.set_write_timeout(Some(self.time_left()?))?;
        self.stream.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}
