//! A value from an identity provider that a background thread keeps current, so that no login waits for I/O.

use super::endpoint::FetchError;
use crate::internal::lock;
use crate::sasl::ConfigError;
use crate::sasl::settings::Settings;
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

/// The shortest pause between two refreshes that clients have caused.
const ON_DEMAND_INTERVAL: Duration = Duration::from_secs(5);
/// The shortest pause between any two refreshes.
const INTERVAL_MIN: Duration = Duration::from_millis(100);

/// The latest value. The thread ends when this is dropped.
pub(super) struct Refreshed<T> {
    value: Arc<Mutex<Arc<T>>>,
    wake: SyncSender<()>,
}

impl<T: Send + Sync + 'static> Refreshed<T> {
    /// Fetches the first value on the calling thread. `fetch` also returns the time until the next refresh; if it
    /// fails, the last value stays in use. `backoff` is the prefix of the two properties that pace the retries.
    pub(super) fn start(
        property: &'static str,
        settings: &Settings<'_>,
        backoff: &str,
        fetch: impl Fn() -> Result<(T, Duration), FetchError> + Send + 'static,
    ) -> Result<Refreshed<T>, ConfigError> {
        let backoff_min = settings
            .duration(&format!("{backoff}.ms"), 100)?
            .max(INTERVAL_MIN);
        let backoff_max = settings
            .duration(&format!("{backoff}.max.ms"), 10_000)?
            .max(backoff_min);
        let mut backoff = backoff_min;
        let (first, mut interval) = loop {
            match fetch() {
                Ok(fetched) => break fetched,
                Err(error) if error.retriable && backoff * 2 <= backoff_max => {
                    thread::sleep(backoff);
                    backoff *= 2;
                }
                Err(error) => {
                    return Err(ConfigError(format!(
                        "failed to read {property}: {}",
                        error.cause
                    )));
                }
            }
        };
        let value = Arc::new(Mutex::new(Arc::new(first)));
        let shared = Arc::clone(&value);
        let (wake, woken) = sync_channel(1);
        let refresh = move || {
            let mut backoff = backoff_min;
            loop {
                let on_demand = match woken.recv_timeout(interval.max(INTERVAL_MIN)) {
                    Ok(()) => true,
                    Err(RecvTimeoutError::Timeout) => false,
                    Err(RecvTimeoutError::Disconnected) => return,
                };
                match fetch() {
                    Ok((value, next)) => {
                        *lock(&shared) = Arc::new(value);
                        (interval, backoff) = (next, backoff_min);
                    }
                    Err(error) => {
                        tracing::warn!("failed to refresh {property}: {}", error.cause);
                        (interval, backoff) = (backoff, (backoff * 2).min(backoff_max));
                    }
                }
                if on_demand {
                    let pause = interval.min(ON_DEMAND_INTERVAL);
                    thread::sleep(pause);
                    interval -= pause;
                }
            }
        };
        thread::Builder::new()
            .name("oauth-refresh".to_owned())
            .spawn(refresh)
            .map_err(|error| {
                ConfigError(format!(
                    "failed to start the refresh of {property}: {error}"
                ))
            })?;
        Ok(Refreshed { value, wake })
    }

    pub(super) fn get(&self) -> Arc<T> {
        Arc::clone(&lock(&self.value))
    }

    /// Requests an early refresh without waiting for it.
    pub(super) fn refresh_soon(&self) {
        // A full channel means that one is already requested.
        let _ = self.wake.try_send(());
    }
}
