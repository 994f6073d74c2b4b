//! Chooses between io_uring and epoll at startup.

use super::boot::StartError;
use crate::config::BrokerConfig;
use crate::sys::BackendKind;

/// The back end that `millstream.io.backend` asks for. With `auto` it is epoll only if io_uring does not work, or
/// so many rings do not fit.
pub(super) fn choose(config: &BrokerConfig, rings: usize) -> Result<BackendKind, StartError> {
    let requested = config.requested_io_backend();
    if requested == BackendKind::Epoll.name() {
        info!("I/O back end: epoll, as millstream.io.backend says");
    } else {
        let Err(error) = BackendKind::Uring.probe_for(rings) else {
            info!("I/O back end: io_uring");
            return Ok(BackendKind::Uring);
        };
        if requested == BackendKind::Uring.name() {
            return Err(StartError(format!(
                "{error}; or set millstream.io.backend=auto to fall back to epoll"
            )));
        }
        info!("I/O back end: epoll ({error})");
    }
    BackendKind::Epoll
        .probe()
        .map_err(|error| StartError(error.to_string()))?;
    Ok(BackendKind::Epoll)
}
