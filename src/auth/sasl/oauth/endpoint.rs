//! A URL of an identity provider: `file:`, `https:` or `http:`.

use crate::sasl::ConfigError;
use crate::sasl::settings::Settings;
use crate::tls::TlsSettings;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;
use ureq::Agent;
use ureq::tls::{Certificate, RootCerts, TlsConfig, TlsProvider};

/// The largest key set or token response that is read.
const DOCUMENT_BYTES_MAX: u64 = 1 << 20;
/// How often a `file:` URL is read again.
pub(super) const FILE_POLL_INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT_MS_DEFAULT: u64 = 10_000;

pub(super) enum Endpoint {
    File(PathBuf),
    Http(Agent, String),
}

/// A failed attempt to read from an endpoint.
pub(super) struct FetchError {
    pub(super) cause: String,
    pub(super) retriable: bool,
}

impl From<String> for FetchError {
    fn from(cause: String) -> FetchError {
        FetchError {
            cause,
            retriable: false,
        }
    }
}

impl From<ureq::Error> for FetchError {
    fn from(error: ureq::Error) -> FetchError {
        use ureq::Error::{ConnectionFailed, HostNotFound, Io, StatusCode, Timeout};
        let retriable = matches!(
            error,
            StatusCode(408 | 429 | 500..) | Io(_) | Timeout(_) | HostNotFound | ConnectionFailed
        );
        FetchError {
            cause: error.to_string(),
            retriable,
        }
    }
}

impl Endpoint {
    /// Reads the URL in `property`. As in Kafka, the `ssl.truststore.*` options of the login module configure HTTPS.
    pub(super) fn load(
        property: &str,
        settings: &Settings<'_>,
        jaas_options: &BTreeMap<String, String>,
    ) -> Result<Endpoint, ConfigError> {
        let url = settings.get(property).ok_or_else(|| {
            ConfigError(format!(
                "OAUTHBEARER needs {property}: unsigned tokens are not supported"
            ))
        })?;
        let (scheme, rest) = url.split_once(':').unwrap_or_default();
        let is_https = match scheme.to_ascii_lowercase().as_str() {
            "file" => {
                let path =
                    percent_encoding::percent_decode_str(rest.strip_prefix("//").unwrap_or(rest));
                return Ok(Endpoint::File(path.decode_utf8_lossy().as_ref().into()));
            }
            "https" => true,
            "http" => {
                tracing::warn!(
                    "{property} uses http, which anyone on the network path can read and alter; use https"
                );
                false
            }
            _ => {
                return Err(ConfigError(format!(
                    "{property} must be a file:, https: or http: URL"
                )));
            }
        };
        let connect = settings.duration("sasl.login.connect.timeout.ms", TIMEOUT_MS_DEFAULT)?;
        let read = settings.duration("sasl.login.read.timeout.ms", TIMEOUT_MS_DEFAULT)?;
        let tls = tls_config(jaas_options)
            .map_err(|cause| ConfigError(format!("{property}: {cause}")))?;
        let config = Agent::config_builder()
            .tls_config(tls)
            .https_only(is_https)
            // Like Kafka, ignores the proxy variables of the environment.
            .proxy(None)
            .max_idle_connections(0)
            .timeout_connect(Some(connect))
            .timeout_global(Some(connect + read));
        Ok(Endpoint::Http(config.build().into(), url))
    }

    pub(super) fn get(&self) -> Result<String, FetchError> {
        match self {
            Endpoint::File(path) => read_file(path),
            Endpoint::Http(agent, url) => read_body(agent.get(url).call()?),
        }
    }
}

pub(super) fn read_body(
    mut response: ureq::http::Response<ureq::Body>,
) -> Result<String, FetchError> {
    Ok(response
        .body_mut()
        .with_config()
        .limit(DOCUMENT_BYTES_MAX)
        .read_to_string()?)
}

pub(super) fn read_file(path: &Path) -> Result<String, FetchError> {
    let mut text = String::new();
    File::open(path)
        .and_then(|file| file.take(DOCUMENT_BYTES_MAX).read_to_string(&mut text))
        .map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(text.trim_start_matches('\u{feff}').trim().to_owned())
}

fn tls_config(options: &BTreeMap<String, String>) -> Result<TlsConfig, String> {
    let settings = TlsSettings::from_properties(&|name| options.get(name).cloned())?;
    if settings.has_keystore() {
        return Err("ssl.keystore.* is not supported for an identity provider".to_owned());
    }
    let roots = match settings.trusted_certificates()? {
        None => RootCerts::PlatformVerifier,
        Some(trusted) => {
            let encoded = trusted
                .iter()
                .filter_map(|certificate| certificate.to_der().ok());
            let certificates: Vec<_> = encoded
                .map(|der| Certificate::from_der(&der).to_owned())
                .collect();
            RootCerts::new_with_certs(&certificates)
        }
    };
    Ok(TlsConfig::builder()
        .provider(TlsProvider::NativeTls)
        .root_certs(roots)
        .build())
}
