//! One page over HTTP: as much of it as the broker's own console speaks.

use crate::client::{Connect, Deadline};
use crate::failure::Failure;
use millstream::config::Address;
use millstream_auth::BasicAuth;
use millstream_auth::tls::{TlsConnector, TlsSettings, TlsStream};
use serde_json::Value;
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

/// Bytes of a page at most: a broker of 100,000 topics writes about a tenth of it.
const PAGE_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// The property that selects HTTPS, on the broker and in `--command-config`.
pub(super) const SSL_ENABLE: &str = "millstream.metrics.ssl.enable";

/// The TLS settings and the password for a metrics listener.
pub(super) struct Access {
    /// With the name that the certificate must have.
    tls: Option<(TlsConnector, String)>,
    login: Option<BasicAuth>,
}

impl Access {
    /// Reads `--command-config`. HTTPS is used if either that or the broker asks for it.
    pub(super) fn new(
        connect: &Connect,
        broker_uses_tls: bool,
        host: &str,
    ) -> Result<Access, Failure> {
        let property = |name: &str| connect.property(name).map(|value| value.trim().to_owned());
        let mut tls = None;
        if broker_uses_tls
            || property(SSL_ENABLE).is_some_and(|value| !value.eq_ignore_ascii_case("false"))
        {
            let connector = TlsSettings::from_properties(&property)
                .and_then(|settings| TlsConnector::new(&settings));
            tls = Some((connector.map_err(Failure::new)?, host.to_owned()));
        }
        let username = property("millstream.metrics.username").unwrap_or_else(|| "metrics".into());
        let login = property("millstream.metrics.password")
            .map(|password| BasicAuth::new(&username, &password));
        Ok(Access { tls, login })
    }
}

/// Fetches a page of JSON.
pub(super) fn get(
    address: &Address,
    access: &Access,
    path: &str,
    timeout: Duration,
) -> Result<Value, Failure> {
    let text = fetch(address, access, path, timeout).map_err(|error| {
        Failure::connection(format!("{address}: {error}")).advise(
            "does the broker run, and is this its millstream.metrics.listener? Its log says where it \
             answers",
        )
    })?;
    if text.starts_with("HTTP/1.1 401 ") {
        return Err(Failure::new(format!(
            "the metrics listener at {address} needs a valid user name and password"
        ))
        .advise(
            "set millstream.metrics.username and millstream.metrics.password in --command-config",
        ));
    }
    // A TLS server answers plaintext with an alert or with nothing.
    if access.tls.is_none() && (text.is_empty() || text.starts_with('\x15')) {
        return Err(Failure::new(format!(
            "{address} closed the connection without an HTTP response"
        ))
        .advise(format!(
            "if it uses HTTPS, set {SSL_ENABLE}=true in --command-config"
        )));
    }
    body(&text)
        .and_then(|body| serde_json::from_str(body).ok())
        .ok_or_else(|| Failure::new(format!("what answers at {address} is no Millstream")))
}

fn fetch(address: &Address, access: &Access, path: &str, timeout: Duration) -> io::Result<String> {
    let deadline = Deadline::after(timeout);
    let left = || {
        deadline
            .left()
            .ok_or(io::Error::from(io::ErrorKind::TimedOut))
    };
    let targets: Vec<_> = (address.host.as_str(), address.port)
        .to_socket_addrs()?
        .collect();
    let mut connected = Err(io::Error::new(
        io::ErrorKind::NotFound,
        "the name has no address",
    ));
    for target in &targets {
        connected = connected
            .or_else(|_| TcpStream::connect_timeout(target, left()? / targets.len() as u32));
    }
    let stream = connected?;
    stream.set_write_timeout(Some(left()?))?;
    stream.set_read_timeout(Some(left()?))?;
    let login = access
        .login
        .as_ref()
        .map(|login| format!("Authorization: {}\r\n", login.header()))
        .unwrap_or_default();
    let request =
        format!("GET {path} HTTP/1.1\r\nHost: {address}\r\n{login}Connection: close\r\n\r\n");
    match &access.tls {
        Some((connector, host)) => exchange(TlsStream::connect(connector, host, stream)?, &request),
        None => exchange(stream, &request),
    }
}

fn exchange(mut stream: impl Read + Write, request: &str) -> io::Result<String> {
    stream.write_all(request.as_bytes())?;
    let mut text = String::new();
    stream.take(PAGE_BYTES_MAX).read_to_string(&mut text)?;
    Ok(text)
}

/// What a good answer holds.
fn body(text: &str) -> Option<&str> {
    let (head, body) = text.split_once("\r\n\r\n")?;
    let mut words = head.lines().next()?.split(' ');
    let is_http = words.next()?.starts_with("HTTP/1.");
    (is_http && words.next()? == "200").then_some(body)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_good_answer_has_a_body() {
        let good = "HTTP/1.1 200 OK\r\nA: b\r\n\r\n{}\r\n\r\n";
        assert_eq!(body(good), Some("{}\r\n\r\n"));
        for bad in [
            "",
            "HTTP/1.1 404 Not Found\r\n\r\n{}",
            "HTTP/1.1 200 OK\r\n",
            "x 200\r\n\r\n{}",
        ] {
            assert_eq!(body(bad), None, "{bad:?}");
        }
    }
}
