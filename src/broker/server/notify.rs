//! Tells who started the broker that it serves, as services of systemd do (sd_notify(3), `Type=notify`):
//! by a datagram to the socket that NOTIFY_SOCKET names.
//!
//! `systemctl start` returns at `READY=1`, and a script may start the next node only then. So a voter that cannot serve
//! before further voters are started sends it early, in one datagram with a `STATUS=` that says so. Only a broker that
//! serves sends exactly [`READY`].
//!
//! A wrong address looks like a controller that is not started. No controller waits for a node that is only a broker, so
//! such a node never sends it early, and a rolling restart stops at the first one with a wrong address.

use crate::sys;
use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::atomic::{AtomicBool, Ordering};

/// The variable.
pub const SOCKET: &str = "NOTIFY_SOCKET";

/// What is sent when the broker serves.
pub const READY: &[u8] = b"READY=1";

/// How long controllers have to be down before the start counts as finished, in microseconds. Those that are started
/// together with this node listen by then.
const PATIENCE_US: u64 = 3_000_000;

const WAITING: &[u8] = b"READY=1\nSTATUS=Not serving yet: waiting for other controllers to start";
const STARTING: &[u8] = b"STATUS=Not serving yet: starting";
const NO_STATUS: &[u8] = b"STATUS=";

/// Whether the service manager shows a status, which belongs to the process.
static HAS_STATUS: AtomicBool = AtomicBool::new(false);

/// One phase of the start in which a voter may have to wait for the others.
#[derive(Default)]
pub(super) struct ControllerWait {
    since_us: Option<u64>,
    is_reported: bool,
}

impl ControllerWait {
    /// `are_down` tells whether the node cannot serve until further controllers are started. A controller that runs and
    /// refuses this node is not down, but one with a wrong address is.
    pub(super) fn observe(&mut self, are_down: impl FnOnce() -> bool) {
        if std::env::var_os(SOCKET).is_none() {
            return;
        }
        if !are_down() {
            return self.end();
        }
        let now_us = sys::monotonic_us();
        if !self.is_reported && now_us >= *self.since_us.get_or_insert(now_us) + PATIENCE_US {
            self.is_reported = true;
            HAS_STATUS.store(true, Ordering::Relaxed);
            send(WAITING);
        }
    }

    /// The node does not wait for controllers any more.
    pub(super) fn end(&mut self) {
        if std::mem::take(self).is_reported {
            send(STARTING);
        }
    }
}

/// Says that the broker serves, if anybody wants to know.
pub(super) fn ready() {
    if HAS_STATUS.swap(false, Ordering::Relaxed) {
        send(NO_STATUS);
    }
    send(READY);
}

fn send(message: &[u8]) {
    let Some(name) = std::env::var_os(SOCKET) else {
        return;
    };
    if let Err(error) = tell(&name, message) {
        warn!("{SOCKET}={}: {error}", name.display());
    }
}

fn tell(name: &OsStr, message: &[u8]) -> io::Result<()> {
    let address = match name.as_bytes() {
        // A name that no file has.
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(name)?,
    };
    UnixDatagram::unbound()?.send_to_addr(message, &address)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_socket_is_a_file_or_has_an_abstract_name() {
        let name = format!("millstream-notify-{}", std::process::id());
        let file = std::env::temp_dir().join(&name);
        let of_file = UnixDatagram::bind(&file).expect("a new name");
        let address = SocketAddr::from_abstract_name(&name).expect("short");
        let without_file = UnixDatagram::bind_addr(&address).expect("a new name");
        let told = tell(file.as_os_str(), READY)
            .and_then(|()| tell(OsStr::new(&format!("@{name}")), READY));
        std::fs::remove_file(&file).expect("it is there");
        told.expect("both listen");
        for socket in [of_file, without_file] {
            let mut said = [0; 16];
            let length = socket.recv(&mut said).expect("it was sent");
            assert_eq!(&said[..length], READY);
        }
    }
}
