//! A client's security settings, from the properties of Kafka's Java client.

use crate::sasl::ClientConfig;
use crate::sasl::client::Kerberos;
use crate::sasl::settings::JaasFile;
use crate::tls::{TlsConnector, TlsSettings};
use crate::{Lookup, SecurityProtocol};

/// How a client secures its connections. The default is plaintext.
#[derive(Clone, Debug, Default)]
pub struct ClientSecurity {
    /// Present for SSL and SASL_SSL.
    pub tls: Option<TlsConnector>,
    /// Present for SASL_PLAINTEXT and SASL_SSL.
    pub sasl: Option<ClientConfig>,
}

impl ClientSecurity {
    /// Reads `security.protocol`, `ssl.*` and `sasl.*`, and loads the stores that they name.
    ///
    /// # Errors
    /// A message that names the property at fault.
    pub fn from_properties(lookup: Lookup<'_>) -> Result<ClientSecurity, String> {
        ClientSecurity::load(lookup, JaasFile::Read, Kerberos::Refused)
    }

    /// [`ClientSecurity::from_properties`], with GSSAPI.
    #[doc(hidden)]
    pub fn with_kerberos(lookup: Lookup<'_>) -> Result<ClientSecurity, String> {
        ClientSecurity::load(lookup, JaasFile::Read, Kerberos::Allowed)
    }

    /// The security of a connection to another cluster. It has only the credentials that these properties name, and never
    /// those of this process.
    #[doc(hidden)]
    pub fn for_other_cluster(lookup: Lookup<'_>) -> Result<ClientSecurity, String> {
        ClientSecurity::load(lookup, JaasFile::Ignored, Kerberos::Allowed)
    }

    fn load(
        lookup: Lookup<'_>,
        jaas_file: JaasFile,
        kerberos: Kerberos,
    ) -> Result<ClientSecurity, String> {
        let mut security = ClientSecurity::default();
        let Some(name) = lookup("security.protocol") else {
            return Ok(security);
        };
        let protocol = SecurityProtocol::parse(&name).ok_or_else(|| {
            format!(
                "security.protocol: '{name}' is none of PLAINTEXT, SSL, SASL_PLAINTEXT, SASL_SSL"
            )
        })?;
        if protocol.uses_tls() {
            security.tls = Some(TlsConnector::new(&TlsSettings::from_properties(lookup)?)?);
        }
        if protocol.uses_sasl() {
            security.sasl = Some(
                ClientConfig::for_client(lookup, jaas_file, kerberos)
                    .map_err(|error| error.to_string())?,
            );
        }
        Ok(security)
    }
}
