//! Who learns the names of topics and groups from the metrics listener of a node with an authorizer.

use super::{CertifiedName, Peer};
use crate::monitoring::{Audience, Protection};
use axum::http::request::Parts;
use axum::http::uri::Authority;
use axum::http::{HeaderValue, header};
use std::net::IpAddr;

/// The audience of a request that has passed the check of the metrics password.
pub(super) fn of(request: &Parts, protection: &Protection) -> Audience {
    let is_authenticated =
        protection.login.is_some() || request.extensions.get::<CertifiedName>().is_some();
    match !protection.has_authorizer || is_authenticated || is_from_this_machine(request) {
        true => Audience::Operator,
        false => Audience::Stranger,
    }
}

/// A proxy or a sidecar also connects from loopback. It shows by the headers that it adds or passes on.
fn is_from_this_machine(request: &Parts) -> bool {
    let is_proxied = request.headers.keys().any(|name| {
        let name = name.as_str();
        name.starts_with("x-forwarded-") || ["forwarded", "via", "x-real-ip"].contains(&name)
    });
    let peer = request.extensions.get::<Peer>();
    peer.is_some_and(|peer| peer.0.is_loopback())
        && (request.headers.get(header::HOST)).is_none_or(names_this_machine)
        && !is_proxied
}

fn names_this_machine(host: &HeaderValue) -> bool {
    Authority::try_from(host.as_bytes()).is_ok_and(|authority| {
        let host = authority.host().trim_matches(['[', ']']);
        host.eq_ignore_ascii_case("localhost")
            || (host.parse()).is_ok_and(|it: IpAddr| it.is_loopback() || it.is_unspecified())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::Request;

    #[test]
    fn another_machine_is_a_stranger_whatever_its_headers_say() {
        let is_local = |peer: &str, host: &str| {
            let request = Request::builder().header(header::HOST, host);
            let request = request.extension(Peer(peer.parse().unwrap())).body(());
            is_from_this_machine(&request.unwrap().into_parts().0)
        };
        assert!(is_local("127.0.0.1", "localhost:9644") && is_local("::1", "[::1]:9644"));
        assert!(!is_local("192.0.2.1", "localhost:9644"));
        assert!(!is_local("127.0.0.1", "localhost.example:9644"));
    }
}
