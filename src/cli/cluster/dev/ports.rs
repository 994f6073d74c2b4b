//! Lets trial clusters lie three ports per node apart, although a fourth port per node leads to its schema registry.
//!
//! A cluster claims the ports that its nodes need. Its registries listen on free ports, and the fourth ports only forward to
//! those, until another cluster claims them. A claim is an abstract Unix socket, which ends with its process.

use crate::client::Deadline;
use std::io;
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

/// How long another cluster may take to release claimed ports.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct Claims(Vec<UnixDatagram>);

impl Claims {
    /// Claims the ports of a cluster with that `--port`, and waits for their release. One that stays in use fails its bind later.
    pub(super) fn add(&mut self, first: u16, nodes: usize) {
        let deadline = Deadline::after(RELEASE_TIMEOUT);
        for port in (first..=u16::MAX).take(3 * nodes) {
            if let Ok(claim) = claim_name(port).and_then(|name| UnixDatagram::bind_addr(&name)) {
                self.0.push(claim);
                while listen(port).is_err() && deadline.left().is_some() {
                    thread::sleep(super::POLL);
                }
            }
        }
    }
}

pub(super) fn is_claimed(port: u16) -> bool {
    claim_name(port)
        .and_then(|name| UnixDatagram::unbound()?.connect_addr(&name))
        .is_ok()
}

fn claim_name(port: u16) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(format!("millstream-dev-port-{port}"))
}

pub(super) fn listen(port: u16) -> io::Result<TcpListener> {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port))
}

/// Forwards the connections to a port until it is dropped.
pub(super) struct Forwarder {
    pub(super) port: u16,
    pub(super) target: u16,
    /// The accepting thread ends when this is gone.
    running: Option<Arc<()>>,
}

impl Forwarder {
    pub(super) fn start(port: u16, target: u16) -> io::Result<Forwarder> {
        if is_claimed(port) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        let (listener, running) = (listen(port)?, Arc::new(()));
        let owner = Arc::downgrade(&running);
        thread::Builder::new().spawn(move || {
            for client in listener.incoming().take_while(|_| owner.strong_count() > 0) {
                if client.and_then(|client| forward(client, target)).is_err() {
                    // The node is down, or this process is out of descriptors.
                    thread::sleep(super::POLL);
                }
            }
        })?;
        Ok(Forwarder {
            port,
            target,
            running: Some(running),
        })
    }
}

impl Drop for Forwarder {
    fn drop(&mut self) {
        drop(self.running.take());
        // Wakes the accepting thread.
        let _ = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port));
    }
}

fn forward(client: TcpStream, target: u16) -> io::Result<()> {
    let server = TcpStream::connect((Ipv4Addr::LOCALHOST, target))?;
    let requests = (client.try_clone()?, server.try_clone()?, Shutdown::Write);
    for (mut from, mut to, end) in [requests, (server, client, Shutdown::Both)] {
        to.set_nodelay(true)?;
        thread::Builder::new().spawn(move || {
            let _ = io::copy(&mut from, &mut to);
            let _ = to.shutdown(end);
        })?;
    }
    Ok(())
}
