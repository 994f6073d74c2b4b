//! The checks that keep other websites out of the console.

use axum::http::uri::Authority;
use axum::http::{HeaderMap, header};
use std::net::IpAddr;

/// Every call needs this header. Other origins cannot set it without a CORS preflight, which is never granted.
pub const SESSION_HEADER: &str = "x-millstream-session";

/// Checks that a call comes from the console's own page.
pub fn check(headers: &HeaderMap, known_hosts: &[String]) -> Result<(), &'static str> {
    host(headers).ok_or("The request has no valid Host header.")?;
    if names_unknown_host(headers, known_hosts) {
        return Err(
            "The console does not know this host name. Add it to millstream.console.hosts.",
        );
    }
    let origin = text(headers, "origin").map(|origin| {
        let without_scheme = origin.strip_prefix("https://");
        without_scheme.or_else(|| origin.strip_prefix("http://"))
    });
    let is_same_origin = origin.is_none_or(|origin| origin == text(headers, "host"))
        && text(headers, "sec-fetch-site").is_none_or(|site| site == "same-origin")
        && headers.contains_key(SESSION_HEADER);
    is_same_origin
        .then_some(())
        .ok_or("The request comes from another origin. A proxy must pass on the Host header.")
}

/// DNS rebinding needs a name that the attacker controls, so any IP address is safe.
pub fn names_unknown_host(headers: &HeaderMap, known_hosts: &[String]) -> bool {
    host(headers).is_some_and(|host| {
        host != "localhost" && host.parse::<IpAddr>().is_err() && !known_hosts.contains(&host)
    })
}

/// The name or address in `Host`, in lower case.
fn host(headers: &HeaderMap) -> Option<String> {
    let authority = Authority::try_from(headers.get(header::HOST)?.as_bytes()).ok()?;
    let host = authority.host().trim_matches(['[', ']']);
    Some(host.to_ascii_lowercase())
}

fn text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    Some(headers.get(name)?.to_str().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(host: &str, more: &[(&'static str, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in [("host", host), (SESSION_HEADER, "-")].iter().chain(more) {
            headers.insert(*name, value.parse().unwrap());
        }
        headers
    }

    #[test]
    fn host_is_an_address_or_a_known_name() {
        let is_accepted = |host| check(&headers(host, &[]), &["broker.example".into()]).is_ok();
        for host in ["localhost:1", "[::1]:1", "10.0.0.1", "Broker.Example:1"] {
            assert!(is_accepted(host), "{host}");
        }
        for host in [
            "",
            "other.example",
            "localhost.example",
            "127.0.0.1.example",
        ] {
            assert!(!is_accepted(host), "{host}");
        }
    }

    #[test]
    fn origin_equals_the_host_with_its_port() {
        let is_accepted = |header| check(&headers("localhost:1", &[header]), &[]).is_ok();
        assert!(is_accepted(("origin", "http://localhost:1")));
        assert!(!is_accepted(("origin", "http://localhost:2")));
        assert!(!is_accepted(("origin", "null")));
        assert!(!is_accepted(("sec-fetch-site", "same-site")));
    }
}
