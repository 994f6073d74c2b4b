//! The rustls configurations of a listener's two ends, which speak only TLS 1.3.
//!
//! rustls does the handshake's key exchange and protects the records. OpenSSL still signs, and verifies signatures and
//! chains, so both libraries accept the same keys and certificates. A function here returns `None` for settings that
//! only OpenSSL can serve.

use super::host::Host;
use super::settings::{ClientAuth, TlsSettings};
use super::store::Identity;
use super::verify::{self, Peer, Trust};
use super::{key_choice, rustls_suites, signature};
use openssl::ssl::SslContext;
use openssl::x509::X509;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::crypto::aws_lc_rs::kx_group::{SECP256R1, SECP384R1, X25519, X25519MLKEM768};
use rustls::crypto::{CryptoProvider, SupportedKxGroup, aws_lc_rs};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoClientAuth, NoServerSessionStorage};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, OtherError,
    ServerConfig, SignatureScheme,
};
use std::sync::Arc;

/// The key exchanges, most preferred first.
static GROUPS: [&dyn SupportedKxGroup; 4] = [X25519MLKEM768, X25519, SECP256R1, SECP384R1];

/// A configuration for each key exchange, to be tried in order. Given several, rustls chooses without regard to the key
/// shares that a client has sent, which costs a round trip.
///
/// `context` has the trust store, and `authorities` are those that a certificate request names.
pub(super) fn servers(
    settings: &TlsSettings,
    identity: &Identity,
    (context, trust): (&SslContext, &Trust),
    authorities: &[X509],
) -> Option<Arc<[Arc<ServerConfig>]>> {
    let name = |authority: &X509| Some(authority.subject_name().to_der().ok()?.into());
    let verifier: Arc<dyn ClientCertVerifier> = match settings.client_auth {
        ClientAuth::None => Arc::new(NoClientAuth),
        client_auth => Arc::new(ClientVerifier {
            chains: Chains::new(context, trust),
            authorities: authorities.iter().map(name).collect::<Option<_>>()?,
            is_required: client_auth == ClientAuth::Required,
        }),
    };
    let key = signature::certified_key(identity)?;
    let (provider, key) = (provider(settings)?, Arc::new(SingleCertAndKey::from(key)));
    let config = |group| {
        let builder = ServerConfig::builder_with_provider(Arc::new(CryptoProvider {
            kx_groups: vec![group],
            ..provider.clone()
        }));
        let mut config = (builder.with_safe_default_protocol_versions().ok()?)
            .with_client_cert_verifier(verifier.clone())
            .with_cert_resolver(key.clone());
        config.ignore_client_order = true;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Some(Arc::new(config))
    };
    GROUPS.into_iter().map(config).collect()
}

/// `context` has the trust store.
pub(super) fn client(
    settings: &TlsSettings,
    identities: &[Identity],
    (context, trust): (&SslContext, &Trust),
) -> Option<Arc<ClientConfig>> {
    let provider = provider(settings).filter(|_| !settings.connects_with_tls12)?;
    let keys = ClientKeys {
        identities: identities.to_vec(),
        keys: (identities.iter().map(signature::certified_key)).collect::<Option<_>>()?,
    };
    let verifier = ServerVerifier {
        chains: Chains::new(context, trust),
        verifies_host: settings.verifies_host,
    };
    let builder = ClientConfig::builder_with_provider(Arc::new(provider));
    let builder = builder.with_safe_default_protocol_versions().ok()?;
    let mut config = (builder.dangerous())
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_client_cert_resolver(Arc::new(keys));
    config.resumption = Resumption::disabled();
    Some(Arc::new(config))
}

fn provider(settings: &TlsSettings) -> Option<CryptoProvider> {
    if settings.requires_openssl || is_fips_mode() {
        return None;
    }
    let names = settings.tls13.as_ref()?.split(':');
    Some(CryptoProvider {
        cipher_suites: names.map(rustls_suites::find).collect::<Option<_>>()?,
        kx_groups: GROUPS.into(),
        ..aws_lc_rs::default_provider()
    })
}

/// Only the system's OpenSSL is validated for it.
fn is_fips_mode() -> bool {
    std::fs::read("/proc/sys/crypto/fips_enabled").is_ok_and(|flag| flag.starts_with(b"1"))
}

#[derive(Debug)]
struct ClientKeys {
    identities: Vec<Identity>,
    /// In the same order.
    keys: Vec<Arc<CertifiedKey>>,
}

impl ResolvesClientCert for ClientKeys {
    fn resolve(&self, authorities: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        match self.keys.as_slice() {
            [only] => Some(only.clone()),
            keys => key_choice::position(&self.identities, authorities).map(|at| keys[at].clone()),
        }
    }

    fn has_certs(&self) -> bool {
        !self.keys.is_empty()
    }
}

/// Verifies chains against the store of an OpenSSL context.
#[derive(Debug)]
struct Chains {
    context: SslContext,
    trust: Trust,
}

impl Chains {
    fn new(context: &SslContext, trust: &Trust) -> Chains {
        Chains {
            context: context.clone(),
            trust: trust.clone(),
        }
    }

    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        peer: Peer,
    ) -> Result<(), Error> {
        let chain = [leaf].into_iter().chain(issuers).map(parse);
        let chain = chain.collect::<Result<Vec<_>, _>>()?;
        let result = verify::verify_chain((self.context.cert_store(), &self.trust), &chain, peer);
        result.map_err(|error| CertificateError::Other(OtherError(Arc::new(error))).into())
    }
}

fn parse(certificate: &CertificateDer<'_>) -> Result<X509, Error> {
    X509::from_der(certificate).map_err(|_| CertificateError::BadEncoding.into())
}

fn verify_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let certificate = parse(certificate)?;
    match signature::is_valid(&certificate, signed.scheme, message, signed.signature()) {
        true => Ok(HandshakeSignatureValid::assertion()),
        false => Err(CertificateError::BadSignature.into()),
    }
}

#[derive(Debug)]
struct ClientVerifier {
    chains: Chains,
    authorities: Vec<DistinguishedName>,
    is_required: bool,
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.authorities
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.chains.verify(leaf, issuers, Peer::Client)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        signature::accepted_schemes()
    }
}

#[derive(Debug)]
struct ServerVerifier {
    chains: Chains,
    verifies_host: bool,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let host = self.verifies_host.then(|| Host::parse(&name.to_str()));
        self.chains.verify(leaf, issuers, Peer::Server(host))?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        signature::accepted_schemes()
    }
}
