//! `--command-config`: a Kafka client's properties file.

use super::Connect;
use crate::failure::Failure;
use crate::machine;
use millstream_client::ClientSecurity;
use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io::Read;
use std::sync::{Arc, OnceLock};

/// Far more than a file with inline PEM certificates needs.
const FILE_BYTES_MAX: u64 = 16 << 20;

#[derive(Clone)]
pub(crate) struct CommandConfig {
    path: String,
    pub(crate) properties: BTreeMap<String, String>,
    /// Loaded once, for the first connection: it reads key stores and may fetch an OAuth token.
    security: Arc<OnceLock<Result<ClientSecurity, String>>>,
}

impl CommandConfig {
    pub(super) fn read(path: &str) -> Result<CommandConfig, String> {
        let mut bytes = Vec::new();
        let read =
            File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
        if read.map_err(|error| error.to_string())? as u64 == FILE_BYTES_MAX {
            return Err("too large for a properties file".into());
        }
        Ok(CommandConfig {
            path: path.to_owned(),
            properties: millstream::config::client::parse(&bytes, &machine::this().outside)?,
            security: Arc::default(),
        })
    }

    pub(super) fn security(&self) -> Result<ClientSecurity, Failure> {
        let load = || ClientSecurity::from_properties(&|name| self.properties.get(name).cloned());
        let security = self.security.get_or_init(load).clone();
        security.map_err(|error| Failure::new(format!("{}: {error}", self.path)))
    }
}

impl Connect {
    /// These options with other bootstrap servers and client properties.
    pub(crate) fn with_cluster(
        &self,
        bootstrap: &[String],
        properties: &BTreeMap<String, String>,
    ) -> Connect {
        let config = CommandConfig {
            path: "the client properties".into(),
            properties: properties.clone(),
            security: Arc::default(),
        };
        Connect {
            bootstrap: bootstrap.to_vec(),
            command_config: Some(config),
            ..self.clone()
        }
    }
}

/// Omits the properties, which may hold passwords.
impl fmt::Debug for CommandConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CommandConfig").field(&self.path).finish()
    }
}
