//! A load balancer that sends the PROXY protocol is named as the cause.

use crate::broker::{Broker, Directory, free_port};
use crate::members::until;
use std::io::Write;
use std::net::TcpStream;

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/auth/tls/fixtures");

const VERSION_1: &[u8] = b"PROXY TCP4 192.0.2.1 192.0.2.2 50000 9092\r\n";
const VERSION_2: &[u8] =
    b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\xc0\0\x02\x01\xc0\0\x02\x02\xc3\x50\x23\x84";

#[test]
fn header_of_either_version_is_named_on_every_kind_of_listener() {
    for (protocol, setting) in [
        ("SSL", "ssl.client.auth=none"),
        ("SASL_PLAINTEXT", "sasl.enabled.mechanisms=SCRAM-SHA-256"),
        ("PLAINTEXT", "socket.request.max.bytes=104857600"),
        // Both headers then begin with a valid length.
        ("PLAINTEXT", "socket.request.max.bytes=2147483647"),
    ] {
        for header in [VERSION_1, VERSION_2] {
            let (directory, port) = (Directory::new(), free_port());
            let broker = Broker::start(
                &directory,
                &[
                    &format!("listeners=PLAINTEXT://127.0.0.1:0,OUTER://127.0.0.1:{port}"),
                    &format!("listener.security.protocol.map=PLAINTEXT:PLAINTEXT,OUTER:{protocol}"),
                    &format!("ssl.keystore.location={FIXTURES}/named.pem"),
                    setting,
                ],
            );
            let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
            stream.write_all(header).unwrap();
            until(
                || broker.said(),
                |log| log.contains("a header of the PROXY protocol"),
            );
        }
    }
}
