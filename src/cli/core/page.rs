//! Fetches JSON from a broker's metrics listener.

use crate::client::Connect;
use crate::failure::Failure;
use millstream::config::Address;
use millstream_auth::BasicAuth;
use millstream_auth::tls::{TlsConnector, TlsSettings, TlsStream};
use serde_json::Value;
use std::fmt;
use std::io::{ErrorKind, Read, Write};
use std::time::Duration;
use ureq::http::StatusCode;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, LazyBuffers, NextTimeout, TcpConnector, Transport,
    TransportAdapter,
};
use ureq::{Agent, Error};

/// Bytes of a page at most: a broker of 100,000 topics writes about a tenth of it.
const PAGE_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// The property that selects HTTPS, on the broker and in `--command-config`.
pub const SSL_ENABLE: &str = "millstream.metrics.ssl.enable";

/// The TLS settings and the password for a metrics listener.
pub struct Access {
    agent: Agent,
    uses_tls: bool,
    login: Option<BasicAuth>,
}

impl Access {
    /// Reads `--command-config`. HTTPS is used if either that or the broker asks for it.
    pub fn new(connect: &Connect, broker_uses_tls: bool, host: &str) -> Result<Access, Failure> {
        let property = |name: &str| connect.property(name).map(|value| value.trim().to_owned());
        let mut tls = None;
        if broker_uses_tls
            || property(SSL_ENABLE).is_some_and(|value| !value.eq_ignore_ascii_case("false"))
        {
            let connector = TlsSettings::from_properties(&property)
                .and_then(|settings| TlsConnector::new(&settings));
            tls = Some(Tls {
                connector: connector.map_err(Failure::new)?,
                host: host.to_owned(),
            });
        }
        let username = property("millstream.metrics.username").unwrap_or_else(|| "metrics".into());
        let login = property("millstream.metrics.password")
            .map(|password| BasicAuth::new(&username, &password));
        Ok(Access::with(tls, login))
    }

    fn with(tls: Option<Tls>, login: Option<BasicAuth>) -> Access {
        // The password goes to the listener and nowhere else: no proxy, no redirect.
        let config = Agent::config_builder()
            .proxy(None)
            .max_redirects(0)
            .max_idle_connections(0)
            .http_status_as_error(false)
            .build();
        let (tcp, resolver) = (TcpConnector::default(), DefaultResolver::default());
        Access {
            uses_tls: tls.is_some(),
            agent: match tls {
                Some(tls) => Agent::with_parts(config, ().chain(tcp).chain(tls), resolver),
                None => Agent::with_parts(config, tcp, resolver),
            },
            login,
        }
    }
}

/// Fetches a page of JSON.
pub fn get(
    address: &Address,
    access: &Access,
    path: &str,
    timeout: Duration,
) -> Result<Value, Failure> {
    let unreachable = |error: Error| {
        Failure::connection(format!("{address}: {}", error.into_io())).advise(
            "does the broker run, and is this its millstream.metrics.listener? Its log says where it \
             answers",
        )
    };
    let scheme = if access.uses_tls { "https" } else { "http" };
    let mut request = access.agent.get(format!("{scheme}://{address}{path}"));
    if let Some(login) = &access.login {
        request = request.header("Authorization", login.header());
    }
    let request = request.config().timeout_global(Some(timeout)).build();
    let mut response = request.call().map_err(|error| {
        if access.uses_tls || !may_be_tls_server(&error) {
            return unreachable(error);
        }
        Failure::new(format!(
            "{address} closed the connection without an HTTP response"
        ))
        .advise(format!(
            "if it uses HTTPS, set {SSL_ENABLE}=true in --command-config"
        ))
    })?;
    let foreign = || Failure::new(format!("what answers at {address} is no Millstream"));
    match response.status() {
        StatusCode::OK => {
            let body = response.body_mut().with_config().limit(PAGE_BYTES_MAX);
            serde_json::from_slice(&body.read_to_vec().map_err(unreachable)?).map_err(|_| foreign())
        }
        StatusCode::UNAUTHORIZED => Err(Failure::new(format!(
            "the metrics listener at {address} needs a valid user name and password"
        ))
        .advise(
            "set millstream.metrics.username and millstream.metrics.password in --command-config",
        )),
        StatusCode::FORBIDDEN => Err(Failure::new(format!(
            "the metrics listener at {address} names no topic or group without a login"
        ))
        .advise("set millstream.metrics.password on the broker and in --command-config")),
        _ => Err(foreign()),
    }
}

/// A TLS server answers plaintext with an alert or with nothing.
fn may_be_tls_server(error: &Error) -> bool {
    match error {
        Error::Protocol(_) => true,
        Error::Io(error) => matches!(
            error.kind(),
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset
        ),
        _ => false,
    }
}

/// TLS with Kafka's `ssl.*` properties and key stores, which ureq's own connectors cannot apply.
struct Tls {
    connector: TlsConnector,
    /// The name that the certificate must have.
    host: String,
}

impl<In: Transport> Connector<In> for Tls {
    type Out = TlsTransport;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        chained: Option<In>,
    ) -> Result<Option<TlsTransport>, Error> {
        let socket = chained.ok_or(Error::ConnectionFailed)?.boxed();
        let mut socket = TransportAdapter::new(socket, details.current_time.clone());
        // A connection serves one request, so that request's deadline covers all its I/O.
        socket.set_timeout(details.timeout);
        let config = details.config;
        Ok(Some(TlsTransport {
            stream: TlsStream::connect(&self.connector, &self.host, socket)?,
            buffers: LazyBuffers::new(config.input_buffer_size(), config.output_buffer_size()),
        }))
    }
}

struct TlsTransport {
    stream: TlsStream<TransportAdapter>,
    buffers: LazyBuffers,
}

impl Transport for TlsTransport {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, _: NextTimeout) -> Result<(), Error> {
        Ok(self.stream.write_all(&self.buffers.output()[..amount])?)
    }

    fn await_input(&mut self, _: NextTimeout) -> Result<bool, Error> {
        let amount = self.stream.read(self.buffers.input_append_buf())?;
        self.buffers.input_appended(amount);
        Ok(amount > 0)
    }

    fn is_open(&mut self) -> bool {
        false
    }

    fn is_tls(&self) -> bool {
        true
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Tls").field(&self.host).finish()
    }
}

impl fmt::Debug for TlsTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TlsTransport")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead, BufReader};
    use std::net::TcpListener;

    /// What `get` makes of a server that sends `response` and closes.
    fn fetched(response: &str) -> Result<Value, Failure> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = Address::parse(&listener.local_addr().unwrap().to_string()).unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                let (mut stream, _) = listener.accept().unwrap();
                let mut lines = BufReader::new(&stream).lines();
                while !lines.next().unwrap().unwrap().is_empty() {}
                stream.write_all(response.as_bytes()).unwrap();
            });
            let access = Access::with(None, None);
            get(&address, &access, "/stats", Duration::from_secs(60))
        })
    }

    #[test]
    fn only_a_good_answer_has_a_body() {
        for good in [
            "HTTP/1.1 200 OK\r\nA: b\r\n\r\n{}\r\n\r\n",
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\n{\r\n1\r\n}\r\n0\r\n\r\n",
        ] {
            assert_eq!(fetched(good).unwrap(), serde_json::json!({}), "{good:?}");
        }
        for (bad, why) in [
            ("", SSL_ENABLE),
            ("\x15\x03\x03\x00\x02\x02\x0a", SSL_ENABLE),
            ("HTTP/1.1 404 Not Found\r\n\r\n{}", "is no Millstream"),
            (
                "HTTP/1.1 302 Found\r\nLocation: /\r\n\r\n",
                "is no Millstream",
            ),
            ("HTTP/1.1 401 Unauthorized\r\n\r\n", "password"),
            ("HTTP/1.1 200 OK\r\n", "without an HTTP response"),
            ("x 200\r\n\r\n{}", "without an HTTP response"),
        ] {
            let failure = fetched(bad).unwrap_err().to_string();
            assert!(failure.contains(why), "{bad:?}: {failure}");
        }
    }
}
