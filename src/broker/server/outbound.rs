//! Blocking connections to other nodes, for the threads beside the shards. They are secured like the listener that
//! they reach.

use crate::config::{Address, ListenerSpec};
use crate::limits;
use crate::sys::monotonic_us;
use millstream_auth::sasl::ClientConfig;
use millstream_auth::tls::TlsStream;
use millstream_client::handshake::{Handshake, Step};
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

/// An authenticated connection. Everything on it fails once its deadline has passed.
pub(super) struct Outbound(Box<dyn Stream>);

trait Stream: Read + Write + Send {}

impl<S: Read + Write + Send> Stream for S {}

impl Outbound {
    /// Connects and logs in. The addresses of the host share the time.
    pub(super) fn open(
        address: &Address,
        listener: &ListenerSpec,
        client_id: &str,
        deadline_us: u64,
    ) -> io::Result<Outbound> {
        let credentials = listener.credentials().map_err(io::Error::other)?;
        let targets: Vec<_> = (address.host.as_str(), address.port)
            .to_socket_addrs()?
            .collect();
        let mut connected = Err(io::Error::other("the name has no address"));
        for target in &targets {
            connected = connected.or_else(|_| {
                TcpStream::connect_timeout(target, time_left(deadline_us)? / targets.len() as u32)
            });
        }
        let socket = TimedSocket {
            stream: connected?,
            deadline_us,
        };
        socket.stream.set_nodelay(true)?;
        let mut outbound = match &credentials.tls {
            Some(tls) => Outbound(Box::new(TlsStream::establish(
                tls.connect(listener.server_name(&address.host))?,
                socket,
            )?)),
            None => Outbound(Box::new(socket)),
        };
        if let Some(sasl) = &credentials.sasl_client() {
            outbound.log_in(client_id, sasl)?;
        }
        Ok(outbound)
    }

    fn log_in(&mut self, client_id: &str, sasl: &ClientConfig) -> io::Result<()> {
        let (mut handshake, mut request) =
            Handshake::start(client_id, Some(sasl)).map_err(io::Error::other)?;
        loop {
            let response = self.call(&request, limits::DESCRIPTION_BYTES_MAX)?;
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
    pub(super) fn call(
        &mut self,
        request: &[u8],
        response_bytes_max: usize,
    ) -> io::Result<Vec<u8>> {
        self.0.write_all(request)?;
        let mut length = [0; 4];
        self.0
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
        self.0.read_exact(&mut response)?;
        Ok(response)
    }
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
    deadline_us: u64,
}

impl Read for TimedSocket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.stream
            .set_read_timeout(Some(time_left(self.deadline_us)?))?;
        self.stream.read(buffer)
    }
}

impl Write for TimedSocket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream
            .set_write_timeout(Some(time_left(self.deadline_us)?))?;
        self.stream.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}
