//! The two ends of a connection, with their OpenSSL contexts.
//!
//! Sessions are never resumed or renegotiated: every connection is verified against the current trust store, and its
//! principal cannot change.

use super::certificate::SECURITY_LEVEL;
use super::error::{TlsError, reason};
use super::host::Host;
use super::key_choice;
use super::mapping::PrincipalMapper;
use super::openssl_session::OpenSslSession;
use super::rustls_config;
use super::rustls_session::RustlsSession;
use super::session::{Fallback, Library, TlsSession};
use super::settings::{ClientAuth, TlsSettings};
use super::store::{self, Identity};
use super::verify::{self, Peer, Trust, Trusted};
use crate::internal::lock;
use openssl::error::ErrorStack;
use openssl::ssl::{
    Ssl, SslAcceptor, SslContext, SslContextBuilder, SslMethod, SslMode, SslOptions,
    SslSessionCacheMode, SslVerifyMode, SslVersion,
};
use openssl::x509::verify::X509VerifyFlags;
use openssl::x509::{X509, X509ExtendedKeyUsage};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ServerConfig};
use std::collections::BTreeSet;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::{Arc, Mutex};

/// With more authorities, a certificate request names none: Java limits handshake messages to 32 KiB.
const NAMED_AUTHORITIES_MAX: usize = 100;

/// The loaded stores of one [`TlsSettings`].
pub(super) struct Stores {
    identities: Vec<Identity>,
    pub trusted: Trusted,
}

impl Stores {
    pub(super) fn load(settings: &TlsSettings) -> Result<Stores, String> {
        let load_keys = |source| store::load_identities(source, settings.key_password.as_deref());
        let identities = settings.keystore.as_ref().map(load_keys).transpose()?;
        Ok(Stores {
            identities: identities.unwrap_or_default(),
            trusted: settings.trusted_certificates()?.map(Arc::from),
        })
    }

    /// The certificate of each key.
    pub(super) fn certificates(&self) -> impl Iterator<Item = &X509> {
        self.identities.iter().map(|identity| &identity.certificate)
    }

    /// The key that a server presents.
    pub(super) fn server_identity(&self) -> Option<Identity> {
        key_choice::by_preference(&self.identities, X509ExtendedKeyUsage::SSL_SERVER)
            .into_iter()
            .next()
    }

    /// The authorities that a certificate request names. Java clients choose among their keys by these names.
    fn named_authorities(&self) -> &[X509] {
        let trusted = self.trusted.as_deref();
        (trusted.filter(|all| all.len() <= NAMED_AUTHORITIES_MAX)).unwrap_or_default()
    }

    /// The keys that a client chooses from.
    pub(super) fn client_identities(&self) -> Vec<Identity> {
        key_choice::by_preference(&self.identities, X509ExtendedKeyUsage::SSL_CLIENT)
    }
}

/// What a client beside a listener trusts: the listener's trust store, and the chain that the listener presents.
#[derive(Debug)]
pub(super) struct ListenerTrust {
    trusted: Trusted,
    chain: Vec<X509>,
}

impl ListenerTrust {
    pub(super) fn of(stores: &Stores) -> ListenerTrust {
        let identity = stores.server_identity();
        let chain = identity
            .iter()
            .flat_map(|identity| std::iter::once(&identity.certificate).chain(&identity.issuers));
        ListenerTrust {
            trusted: stores.trusted.clone(),
            chain: chain.cloned().collect(),
        }
    }

    /// A connector that presents no certificate.
    pub(super) fn connector(&self, settings: &TlsSettings) -> Result<TlsConnector, String> {
        let stores = Stores {
            identities: Vec::new(),
            trusted: self.trusted.clone(),
        };
        let build = || {
            let mut builder = client_builder(settings, &stores, &[])?;
            let store = builder.cert_store_mut();
            store.set_flags(X509VerifyFlags::PARTIAL_CHAIN)?;
            for certificate in &self.chain {
                store.add_cert(certificate.clone())?;
            }
            Ok(builder.build())
        };
        Ok(TlsConnector {
            context: build().map_err(setup_failure)?,
            trust: Trust::new(&self.trusted, &self.chain),
            keys: None,
            rustls: None,
            verifies_host: settings.verifies_host,
        })
    }
}

/// Starts the server side of connections. Cheap to clone.
#[derive(Clone, Debug)]
pub struct TlsAcceptor {
    context: SslContext,
    trust: Trust,
    mapper: Arc<PrincipalMapper>,
    /// Empty if only OpenSSL can serve the settings.
    rustls: Arc<[Arc<ServerConfig>]>,
}

impl TlsAcceptor {
    /// Loads the stores.
    ///
    /// # Errors
    /// A message that names the store and the cause.
    pub fn new(settings: &TlsSettings) -> Result<TlsAcceptor, String> {
        TlsAcceptor::with_stores(settings, &Stores::load(settings)?)
    }

    pub(super) fn with_stores(
        settings: &TlsSettings,
        stores: &Stores,
    ) -> Result<TlsAcceptor, String> {
        let identity = stores
            .server_identity()
            .ok_or("a TLS listener needs ssl.keystore.location or ssl.keystore.key")?;
        let context = server_context(settings, stores, &identity).map_err(setup_failure)?;
        let trust = Trust::new(&stores.trusted, &[]);
        let authorities = stores.named_authorities();
        Ok(TlsAcceptor {
            rustls: rustls_config::servers(settings, &identity, (&context, &trust), authorities)
                .unwrap_or_default(),
            context,
            trust,
            mapper: Arc::new(PrincipalMapper::parse(&settings.mapping_rules)?),
        })
    }

    /// Starts a session with a client.
    ///
    /// # Errors
    /// The library is out of memory.
    pub fn accept(&self) -> Result<TlsSession, TlsError> {
        let (library, fallback) = self.attempt(0)?;
        Ok(TlsSession::new(
            library,
            fallback,
            Some(self.mapper.clone()),
        ))
    }

    /// Starts a session with the rustls configuration of that index, or with OpenSSL if none is left.
    pub(super) fn attempt(&self, index: usize) -> Result<(Library, Option<Fallback>), TlsError> {
        if let Some(config) = self.rustls.get(index) {
            let session = Box::new(RustlsSession::accept(config.clone())?);
            let fallback = Fallback::Replay {
                acceptor: self.clone(),
                next: index + 1,
                received: Vec::new(),
            };
            return Ok((Library::Rustls(session), Some(fallback)));
        }
        let mut ssl = Ssl::new(&self.context)?;
        ssl.set_accept_state();
        let rejection = verify::install(&mut ssl, self.trust.clone(), Peer::Client);
        Ok((Library::OpenSsl(OpenSslSession::new(ssl, rejection)?), None))
    }
}

/// Starts the client side of connections. Cheap to clone.
#[derive(Clone, Debug)]
pub struct TlsConnector {
    context: SslContext,
    trust: Trust,
    verifies_host: bool,
    /// Present if there are several. An only key is in the context, and is presented to every server.
    keys: Option<Arc<[Identity]>>,
    rustls: Option<RustlsConnector>,
}

#[derive(Clone, Debug)]
struct RustlsConnector {
    config: Arc<ClientConfig>,
    openssl_hosts: OpenSslHosts,
}

/// The hosts with which a handshake of rustls has failed, for another reason than a certificate.
pub(super) type OpenSslHosts = Arc<Mutex<BTreeSet<String>>>;

// They are released with these traits, and a configuration of rustls never changes.
impl UnwindSafe for TlsAcceptor {}
impl RefUnwindSafe for TlsAcceptor {}
impl UnwindSafe for TlsConnector {}
impl RefUnwindSafe for TlsConnector {}

impl TlsConnector {
    /// Loads the stores. Without a trust store, the system's certificate authorities are trusted.
    ///
    /// # Errors
    /// A message that names the store and the cause.
    pub fn new(settings: &TlsSettings) -> Result<TlsConnector, String> {
        TlsConnector::with_stores(settings, &Stores::load(settings)?)
    }

    pub(super) fn with_stores(
        settings: &TlsSettings,
        stores: &Stores,
    ) -> Result<TlsConnector, String> {
        let keys = stores.client_identities();
        Ok(TlsConnector {
            context: client_builder(settings, stores, &keys)
                .map_err(setup_failure)?
                .build(),
            trust: Trust::new(&stores.trusted, &[]),
            verifies_host: settings.verifies_host,
            keys: (keys.len() > 1).then(|| keys.into()),
            rustls: None,
        })
    }

    /// A connector that can also [use rustls](Self::connect_with_fallback).
    pub(super) fn for_nodes(
        settings: &TlsSettings,
        stores: &Stores,
    ) -> Result<TlsConnector, String> {
        let mut connector = TlsConnector::with_stores(settings, stores)?;
        let trust = (&connector.context, &connector.trust);
        let config = rustls_config::client(settings, &stores.client_identities(), trust);
        connector.rustls = config.map(|config| RustlsConnector {
            config,
            openssl_hosts: Arc::default(),
        });
        Ok(connector)
    }

    /// Starts a session with the server of this name or address.
    ///
    /// # Errors
    /// The host name is invalid.
    pub fn connect(&self, host: &str) -> Result<TlsSession, TlsError> {
        let host = server_name(host)?;
        let mut ssl = Ssl::new(&self.context)?;
        ssl.set_connect_state();
        let expected = Host::parse(host);
        if matches!(expected, Host::Name(_)) {
            ssl.set_hostname(host)?;
        }
        let expected = self.verifies_host.then_some(expected);
        if let Some(keys) = &self.keys {
            key_choice::offer(&mut ssl, keys)?;
        }
        let rejection = verify::install(&mut ssl, self.trust.clone(), Peer::Server(expected));
        let session = OpenSslSession::new(ssl, rejection)?;
        Ok(TlsSession::new(Library::OpenSsl(session), None, None))
    }

    /// As [`connect`](Self::connect), but with rustls where possible. The first handshake with a host that needs OpenSSL
    /// fails, so the caller has to reconnect.
    pub(super) fn connect_with_fallback(&self, host: &str) -> Result<TlsSession, TlsError> {
        let host = server_name(host)?;
        if let Some(rustls) = &self.rustls
            && !lock(&rustls.openssl_hosts).contains(host)
            && let Ok(name) = ServerName::try_from(host.to_owned())
        {
            let session = RustlsSession::connect(rustls.config.clone(), name)?;
            let fallback = Fallback::Reconnect(rustls.openssl_hosts.clone(), host.to_owned());
            return Ok(TlsSession::new(
                Library::Rustls(Box::new(session)),
                Some(fallback),
                None,
            ));
        }
        self.connect(host)
    }

    /// Performs a handshake with `acceptor` in memory, without a check of the host name.
    pub(super) fn try_handshake(&self, acceptor: &TlsAcceptor) -> Result<(), TlsError> {
        let connector = TlsConnector {
            verifies_host: false,
            ..self.clone()
        };
        let (mut client, mut server) = (connector.connect("localhost")?, acceptor.accept()?);
        loop {
            let client_is_done = client.handshake()?;
            server.feed(client.take_output());
            if server.handshake()? && client_is_done {
                return Ok(());
            }
            client.feed(server.take_output());
        }
    }
}

/// Removes the brackets of an IPv6 address, and the dot of an absolute name.
fn server_name(host: &str) -> Result<&str, TlsError> {
    let host = host.trim_matches(['[', ']']).trim_end_matches('.');
    if host.is_empty() || host.starts_with('.') || host.contains('\0') {
        return Err(TlsError::Protocol(format!("invalid host name {host:?}")));
    }
    Ok(host)
}

fn setup_failure(stack: ErrorStack) -> String {
    format!(
        "OpenSSL rejects the certificates or cipher suites: {}",
        reason(&stack)
    )
}

fn server_context(
    settings: &TlsSettings,
    stores: &Stores,
    identity: &Identity,
) -> Result<SslContext, ErrorStack> {
    // The preset contributes its Diffie-Hellman group.
    let mut builder = SslAcceptor::mozilla_intermediate_v5(SslMethod::tls_server())?;
    configure(&mut builder, settings)?;
    present(&mut builder, identity)?;
    builder.set_options(SslOptions::CIPHER_SERVER_PREFERENCE);
    builder.set_num_tickets(0)?;
    builder.set_verify(match settings.client_auth {
        ClientAuth::None => return Ok(builder.build().into_context()),
        ClientAuth::Requested => SslVerifyMode::PEER,
        ClientAuth::Required => SslVerifyMode::PEER | SslVerifyMode::FAIL_IF_NO_PEER_CERT,
    });
    trust(&mut builder, stores)?;
    for authority in stores.named_authorities() {
        builder.add_client_ca(authority)?;
    }
    Ok(builder.build().into_context())
}

fn client_builder(
    settings: &TlsSettings,
    stores: &Stores,
    keys: &[Identity],
) -> Result<SslContextBuilder, ErrorStack> {
    let mut builder = SslContext::builder(SslMethod::tls_client())?;
    configure(&mut builder, settings)?;
    if let [only] = keys {
        present(&mut builder, only)?;
    }
    if settings.connects_with_tls12 {
        builder.set_max_proto_version(Some(SslVersion::TLS1_2))?;
    }
    builder.set_verify(SslVerifyMode::PEER);
    trust(&mut builder, stores)?;
    Ok(builder)
}

fn configure(builder: &mut SslContextBuilder, settings: &TlsSettings) -> Result<(), ErrorStack> {
    builder.set_security_level(SECURITY_LEVEL.into());
    builder.set_options(
        SslOptions::NO_COMPRESSION | SslOptions::NO_RENEGOTIATION | SslOptions::NO_TICKET,
    );
    builder.set_mode(SslMode::AUTO_RETRY | SslMode::RELEASE_BUFFERS | SslMode::NO_AUTO_CHAIN);
    builder.set_session_cache_mode(SslSessionCacheMode::OFF);
    let (mut oldest, mut newest) = (SslVersion::TLS1_3, SslVersion::TLS1_2);
    if let Some(ciphers) = &settings.tls12 {
        builder.set_cipher_list(ciphers)?;
        oldest = SslVersion::TLS1_2;
    }
    if let Some(ciphers) = &settings.tls13 {
        builder.set_ciphersuites(ciphers)?;
        newest = SslVersion::TLS1_3;
    }
    builder.set_min_proto_version(Some(oldest))?;
    builder.set_max_proto_version(Some(newest))
}

fn present(builder: &mut SslContextBuilder, identity: &Identity) -> Result<(), ErrorStack> {
    builder.set_certificate(&identity.certificate)?;
    builder.set_private_key(&identity.key)?;
    identity
        .issuers
        .iter()
        .try_for_each(|issuer| builder.add_extra_chain_cert(issuer.clone()))
}

fn trust(builder: &mut SslContextBuilder, stores: &Stores) -> Result<(), ErrorStack> {
    let Some(trusted) = &stores.trusted else {
        // A vendored OpenSSL does not know where the distribution keeps its bundle.
        return match openssl_probe::probe().cert_file {
            Some(bundle) => builder.set_ca_file(bundle),
            None => builder.set_default_verify_paths(),
        };
    };
    let store = builder.cert_store_mut();
    // As in Java, every entry is a trust anchor, also an intermediate or a leaf.
    store.set_flags(X509VerifyFlags::PARTIAL_CHAIN)?;
    trusted
        .iter()
        .try_for_each(|certificate| store.add_cert(certificate.clone()))
}
