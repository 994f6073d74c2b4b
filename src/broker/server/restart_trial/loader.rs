//! Loads the configuration and the credentials as the next start would.

use super::{INTERVAL, connections, failure};
use crate::config::BrokerConfig;
use crate::metadata::Image;
use crate::server::kerberos_check;
use crate::server::preflight::{Lookups, resolve_controllers};
use crate::shard::effective;
use crate::sys::monotonic_us;
use millstream_auth::internal::is_rejected_secret;
use millstream_client::internal::{TrialFailure, TrialStep};
use std::sync::{Arc, OnceLock};

/// `None` if this process cannot know the next one's configuration.
type Source = Box<dyn Fn() -> Result<Option<BrokerConfig>, String> + Send + Sync>;

static SOURCE: OnceLock<Source> = OnceLock::new();

/// Says how the next start of this process's broker would get its configuration. Without one, trials use the running one.
pub fn set_config_source(
    source: impl Fn() -> Result<Option<BrokerConfig>, String> + Send + Sync + 'static,
) {
    SOURCE.get_or_init(|| Box::new(source));
}

#[derive(Default)]
pub(super) struct Loader {
    rejection: Option<Rejection>,
}

/// An identity provider has refused this node's secret.
struct Rejection {
    config: Arc<BrokerConfig>,
    cause: String,
    until_us: u64,
}

impl Loader {
    /// Also checks all that needs no other node.
    pub(super) fn load(
        &mut self,
        running: &BrokerConfig,
        image: &Image,
    ) -> Result<Arc<BrokerConfig>, TrialFailure> {
        let config = read(running).map_err(|why| failure(TrialStep::Configuration, why))?;
        let config = effective(&Arc::new(config), image);
        self.load_security(&config)
            .and_then(|()| connections::check_own_listeners(&config, running, image))
            .map_err(|why| failure(TrialStep::Credentials, why))?;
        kerberos_check::check(&config, true).map_err(|why| failure(TrialStep::Kerberos, why.0))?;
        Ok(config)
    }

    fn load_security(&mut self, config: &Arc<BrokerConfig>) -> Result<(), String> {
        self.rejection
            .take_if(|it| it.until_us <= monotonic_us() || !it.config.has_settings_of(config));
        if let Some(rejection) = &self.rejection {
            return Err(rejection.cause.clone());
        }
        config.load_security_apart().inspect_err(|cause| {
            self.rejection = is_rejected_secret(cause).then(|| Rejection {
                config: Arc::new(config.without_credentials()),
                cause: cause.clone(),
                until_us: monotonic_us() + INTERVAL.as_micros() as u64,
            });
        })
    }
}

fn read(running: &BrokerConfig) -> Result<BrokerConfig, String> {
    match SOURCE.get().map_or(Ok(None), |source| source())? {
        None => Ok(running.without_credentials()),
        Some(config) if running.voter().is_some_and(|it| it.has_shared_name) => {
            resolve_controllers(config, Lookups::Immediate).map_err(|why| why.0)
        }
        Some(config) => Ok(config),
    }
}
