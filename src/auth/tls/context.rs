//! OpenSSL contexts for the two ends of a connection.
//!
//! Sessions are never resumed or renegotiated: every connection is verified against the current trust store, and its
//! principal cannot change.

use super::error::{TlsError, reason};
use super::mapping::PrincipalMapper;
use super::session::TlsSession;
use super::settings::{ClientAuth, TlsSettings};
use super::store::{self, Identity};
use openssl::error::ErrorStack;
use openssl::ssl::{
    Ssl, SslAcceptor, SslContext, SslContextBuilder, SslMethod, SslMode, SslOptions,
    SslSessionCacheMode, SslVerifyMode, SslVersion,
};
use openssl::stack::Stack;
use openssl::x509::store::X509StoreBuilder;
use openssl::x509::verify::{X509CheckFlags, X509VerifyFlags, X509VerifyParam};
use openssl::x509::{X509, X509Ref, X509StoreContext, X509VerifyResult};
use std::net::IpAddr;
use std::sync::Arc;

/// With more authorities, a certificate request names none: Java limits handshake messages to 32 KiB.
const NAMED_AUTHORITIES_MAX: usize = 100;

/// The loaded stores of one [`TlsSettings`].
pub(super) struct Stores {
    pub identity: Option<Identity>,
    /// `None` stands for the system's authorities.
    trusted: Option<Vec<X509>>,
}

impl Stores {
    pub(super) fn load(settings: &TlsSettings) -> Result<Stores, String> {
        let load_identity = |source| store::load_identity(source, settings.key_password.as_deref());
        Ok(Stores {
            identity: settings.keystore.as_ref().map(load_identity).transpose()?,
            trusted: settings
                .truststore
                .as_ref()
                .map(store::load_trusted)
                .transpose()?,
        })
    }
}

/// What a client beside a listener trusts: the listener's trust store, and the chain that the listener presents.
#[derive(Debug)]
pub(super) struct ListenerTrust {
    trusted: Option<Vec<X509>>,
    chain: Vec<X509>,
}

impl ListenerTrust {
    pub(super) fn of(stores: &Stores) -> ListenerTrust {
        let chain = stores
            .identity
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
            identity: None,
            trusted: self.trusted.clone(),
        };
        let build = || {
            let mut builder = client_builder(settings, &stores)?;
            let store = builder.cert_store_mut();
            store.set_flags(X509VerifyFlags::PARTIAL_CHAIN)?;
            for certificate in &self.chain {
                store.add_cert(certificate.clone())?;
            }
            Ok(builder.build())
        };
        Ok(TlsConnector {
            context: build().map_err(setup_failure)?,
            verifies_host: settings.verifies_host,
        })
    }
}

/// Starts the server side of connections. Cheap to clone.
#[derive(Clone, Debug)]
pub struct TlsAcceptor {
    context: SslContext,
    mapper: Arc<PrincipalMapper>,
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
        if stores.identity.is_none() {
            return Err("a TLS listener needs ssl.keystore.location or ssl.keystore.key".into());
        }
        Ok(TlsAcceptor {
            context: server_context(settings, stores).map_err(setup_failure)?,
            mapper: Arc::new(PrincipalMapper::parse(&settings.mapping_rules)?),
        })
    }

    /// Starts a session with a client.
    ///
    /// # Errors
    /// OpenSSL is out of memory.
    pub fn accept(&self) -> Result<TlsSession, TlsError> {
        let mut ssl = Ssl::new(&self.context)?;
        ssl.set_accept_state();
        TlsSession::new(ssl, Some(self.mapper.clone()))
    }
}

/// Starts the client side of connections. Cheap to clone.
#[derive(Clone, Debug)]
pub struct TlsConnector {
    context: SslContext,
    verifies_host: bool,
}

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
        Ok(TlsConnector {
            context: client_context(settings, stores).map_err(setup_failure)?,
            verifies_host: settings.verifies_host,
        })
    }

    /// Starts a session with the server of this name or address.
    ///
    /// # Errors
    /// The host name is invalid.
    pub fn connect(&self, host: &str) -> Result<TlsSession, TlsError> {
        let host = host.trim_matches(['[', ']']).trim_end_matches('.');
        // To OpenSSL, an empty name disables the check and a leading dot matches every subdomain.
        if host.is_empty() || host.starts_with('.') || host.contains('\0') {
            return Err(TlsError::Protocol(format!("invalid host name {host:?}")));
        }
        let mut ssl = Ssl::new(&self.context)?;
        ssl.set_connect_state();
        let address = host.parse::<IpAddr>();
        if address.is_err() {
            ssl.set_hostname(host)?;
        }
        if self.verifies_host {
            match address {
                Ok(address) => ssl.param_mut().set_ip(address)?,
                Err(_) => expect_name(&mut ssl, host)?,
            }
        }
        TlsSession::new(ssl, None)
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

/// Checks the server's name as Java does: against the common name only if the certificate has no DNS name. Recent
/// versions of OpenSSL consult the common name always or never, so DNS names are checked a second time on their own.
fn expect_name(ssl: &mut Ssl, host: &str) -> Result<(), ErrorStack> {
    ssl.param_mut()
        .set_hostflags(X509CheckFlags::ALWAYS_CHECK_SUBJECT);
    ssl.param_mut().set_host(host)?;
    let host = host.to_owned();
    ssl.set_verify_callback(SslVerifyMode::PEER, move |is_valid, chain| {
        if !is_valid || chain.error_depth() > 0 {
            return is_valid;
        }
        let result = chain
            .current_cert()
            .and_then(|leaf| check_dns_names(leaf, &host).ok());
        chain.set_error(result.unwrap_or(X509VerifyResult::APPLICATION_VERIFICATION));
        result == Some(X509VerifyResult::OK)
    });
    Ok(())
}

/// Has OpenSSL match `host` against the DNS names, if any, of a certificate whose chain is verified.
fn check_dns_names(leaf: &X509Ref, host: &str) -> Result<X509VerifyResult, ErrorStack> {
    if leaf
        .subject_alt_names()
        .iter()
        .flatten()
        .all(|name| name.dnsname().is_none())
    {
        return Ok(X509VerifyResult::OK);
    }
    let mut expected = X509VerifyParam::new()?;
    expected.set_flags(X509VerifyFlags::PARTIAL_CHAIN)?;
    expected.set_hostflags(X509CheckFlags::NEVER_CHECK_SUBJECT);
    expected.set_host(host)?;
    let mut store = X509StoreBuilder::new()?;
    store.set_param(&expected)?;
    store.add_cert(leaf.to_owned())?;
    let no_issuers = Stack::new()?;
    X509StoreContext::new()?.init(&store.build(), leaf, &no_issuers, |chain| {
        chain.verify_cert().map(|_| chain.error())
    })
}

fn setup_failure(stack: ErrorStack) -> String {
    format!(
        "OpenSSL rejects the certificates or cipher suites: {}",
        reason(&stack)
    )
}

fn server_context(settings: &TlsSettings, stores: &Stores) -> Result<SslContext, ErrorStack> {
    // The preset contributes its Diffie-Hellman group.
    let mut builder = SslAcceptor::mozilla_intermediate_v5(SslMethod::tls_server())?;
    configure(&mut builder, settings, stores)?;
    builder.set_options(SslOptions::CIPHER_SERVER_PREFERENCE);
    builder.set_num_tickets(0)?;
    builder.set_verify(match settings.client_auth {
        ClientAuth::None => return Ok(builder.build().into_context()),
        ClientAuth::Requested => SslVerifyMode::PEER,
        ClientAuth::Required => SslVerifyMode::PEER | SslVerifyMode::FAIL_IF_NO_PEER_CERT,
    });
    trust(&mut builder, stores)?;
    // Java clients choose among their keys by these names.
    for authority in stores
        .trusted
        .iter()
        .filter(|all| all.len() <= NAMED_AUTHORITIES_MAX)
        .flatten()
    {
        builder.add_client_ca(authority)?;
    }
    Ok(builder.build().into_context())
}

fn client_context(settings: &TlsSettings, stores: &Stores) -> Result<SslContext, ErrorStack> {
    client_builder(settings, stores).map(SslContextBuilder::build)
}

fn client_builder(
    settings: &TlsSettings,
    stores: &Stores,
) -> Result<SslContextBuilder, ErrorStack> {
    let mut builder = SslContext::builder(SslMethod::tls_client())?;
    configure(&mut builder, settings, stores)?;
    if settings.connects_with_tls12 {
        builder.set_max_proto_version(Some(SslVersion::TLS1_2))?;
    }
    builder.set_verify(SslVerifyMode::PEER);
    trust(&mut builder, stores)?;
    Ok(builder)
}

fn configure(
    builder: &mut SslContextBuilder,
    settings: &TlsSettings,
    stores: &Stores,
) -> Result<(), ErrorStack> {
    // Java's minimum key sizes. The default level depends on who built OpenSSL.
    builder.set_security_level(1);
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
    builder.set_max_proto_version(Some(newest))?;
    if let Some(identity) = &stores.identity {
        builder.set_certificate(&identity.certificate)?;
        builder.set_private_key(&identity.key)?;
        for issuer in &identity.issuers {
            builder.add_extra_chain_cert(issuer.clone())?;
        }
    }
    Ok(())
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
