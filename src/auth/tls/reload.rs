//! A listener's TLS contexts, replaced when its settings or store files change. Open connections keep theirs.
//!
//! Only `refresh` and `validate` read files, and they hold no lock meanwhile. A failed refresh changes nothing, and
//! is repeated, because time alone can make a certificate usable.

use super::context::{ListenerTrust, Stores, TlsAcceptor, TlsConnector};
use super::error::TlsError;
use super::expiry::{Expiries, Validity};
use super::session::{KeyUpdates, TlsSession};
use super::settings::{ClientAuth, TlsSettings};
use super::{certificate, distinguished_name, store, verify};
use crate::internal::lock;
use openssl::asn1::Asn1Time;
use openssl::x509::{GeneralName, X509, X509ExtendedKeyUsage};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

/// So many refreshes pass before rejected stores are tried again.
const SKIPPED_REFRESHES: u8 = 4;

/// Which ends of a listener's connections this node is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TlsUse {
    /// It accepts connections.
    Server,
    /// It connects to other nodes.
    Client,
    /// Both, so its own trust store must accept its certificate.
    InterBroker,
}

/// The current contexts of a listener. Until the first successful [`refresh`](Self::refresh), no session starts.
#[derive(Debug)]
pub struct ReloadableTls {
    usage: TlsUse,
    /// Other nodes are the peers, so new stores are tried against the current ones although this node has only one end.
    is_between_nodes: bool,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    settings: TlsSettings,
    /// The settings and the digests of their files at the last refresh, successful or not.
    attempted: Option<(TlsSettings, Digests)>,
    /// Why that refresh has failed, and how many are still skipped.
    rejection: Option<(String, u8)>,
    /// Why the stores of that refresh would not work after a restart either.
    unusable: Option<String>,
    loaded: Option<Arc<Loaded>>,
    key_updates: Option<KeyUpdates>,
}

type Digests = Vec<Option<[u8; 32]>>;

#[derive(Debug)]
struct Loaded {
    settings: TlsSettings,
    certificate: Option<X509>,
    /// The certificate of each key in the store, and whether it was valid when a key was chosen.
    keys: Vec<(X509, bool)>,
    expiries: Expiries,
    trust_store_warnings: Vec<String>,
    acceptor: Option<TlsAcceptor>,
    connector: Option<TlsConnector>,
    peer: Option<Peer>,
    trust: ListenerTrust,
    /// Built at its first use, because it may read the system's authorities.
    anonymous: OnceLock<Result<TlsConnector, String>>,
}

/// The end that this node lacks, as another node with the same stores has it.
#[derive(Debug)]
enum Peer {
    Client(TlsConnector),
    Server(TlsAcceptor),
}

impl ReloadableTls {
    /// Loads nothing yet.
    pub fn new(settings: TlsSettings, usage: TlsUse) -> ReloadableTls {
        let state = State {
            settings,
            attempted: None,
            rejection: None,
            unusable: None,
            loaded: None,
            key_updates: None,
        };
        ReloadableTls {
            usage,
            is_between_nodes: false,
            state: Mutex::new(state),
        }
    }

    /// For a listener whose peers are other nodes, of which this node may have only one end.
    #[doc(hidden)]
    pub fn between_nodes(settings: TlsSettings, usage: TlsUse) -> ReloadableTls {
        ReloadableTls {
            is_between_nodes: true,
            ..ReloadableTls::new(settings, usage)
        }
    }

    /// Sets the key updates of future sessions.
    pub fn set_key_updates(&self, key_updates: KeyUpdates) {
        self.state().key_updates = Some(key_updates);
    }

    /// Sets the settings for the next refresh.
    pub fn reconfigure(&self, settings: TlsSettings) {
        self.state().settings = settings;
    }

    /// Loads the stores if the settings or the files have changed since the last call, if rejected ones have become
    /// usable, or if time has made another of several keys the valid one. Returns whether it did.
    ///
    /// # Errors
    /// Why the change is rejected. It is reported once.
    pub fn refresh(&self) -> Result<bool, String> {
        let settings = self.state().settings.clone();
        let digest = |path| {
            store::read(path)
                .ok()
                .map(|bytes| openssl::sha::sha256(&bytes))
        };
        let attempt = Some((settings.clone(), settings.files().map(digest).collect()));
        let reported = {
            let mut state = self.state();
            let may_prefer_other_key = state
                .loaded
                .as_deref()
                .is_some_and(Loaded::may_prefer_other_key);
            if std::mem::replace(&mut state.attempted, attempt) != state.attempted {
                state.rejection = None;
            } else {
                match &mut state.rejection {
                    Some((_, 0)) => {}
                    Some((_, skipped)) => {
                        *skipped -= 1;
                        return Ok(false);
                    }
                    None if may_prefer_other_key => {}
                    None => return Ok(false),
                }
            }
            state.rejection.take().map(|(cause, _)| cause)
        };
        let Err(cause) = self.replace(settings) else {
            return Ok(true);
        };
        self.state().rejection = Some((cause.clone(), SKIPPED_REFRESHES));
        match reported {
            Some(reported) if reported == cause => Ok(false),
            _ => Err(cause),
        }
    }

    fn replace(&self, settings: TlsSettings) -> Result<(), String> {
        let loaded = self.load(settings);
        let next = loaded.inspect_err(|why| self.state().unusable = Some(why.clone()))?;
        // New settings were validated when they were set, possibly against a later certificate than the one that a
        // restarted node has loaded first.
        let current = self.loaded().filter(|it| it.settings == next.settings);
        let (names, usable) = match current {
            Some(current) => (current.check_names(&next), current.check_usable(&next)),
            None => (Ok(()), Ok(())),
        };
        self.state().unusable = usable.clone().err();
        names.and(usable)?;
        self.state().loaded = Some(Arc::new(next));
        Ok(())
    }

    fn load(&self, settings: TlsSettings) -> Result<Loaded, String> {
        Loaded::new(settings, self.usage, self.is_between_nodes)
    }

    /// Checks that the listener could change to `settings`.
    ///
    /// # Errors
    /// A store cannot be loaded, or the change would lock out clients or brokers.
    pub fn validate(&self, settings: TlsSettings) -> Result<(), String> {
        match self.loaded() {
            Some(current) => {
                let next = self.load(settings)?;
                current.check_names(&next)?;
                current.check_usable(&next)
            }
            None => Ok(()),
        }
    }

    /// The subject and the expiry of the certificate in use, for the log.
    pub fn describe_certificate(&self) -> Option<String> {
        let certificate = self.loaded()?.certificate.clone()?;
        Some(format!(
            "{:?}, valid until {}",
            distinguished_name::subject(&certificate)?,
            certificate.not_after()
        ))
    }

    /// What limits the key store and the trust store in use, at that time in seconds since the Unix epoch.
    #[doc(hidden)]
    pub fn expiries(&self, now: i64) -> [Option<Validity>; 2] {
        let Some(loaded) = self.loaded() else {
            return [None, None];
        };
        let expiries = &loaded.expiries;
        [expiries.key_store(), expiries.trust_store(now)].map(Option::<&Validity>::cloned)
    }

    /// Why the configured stores were rejected, unless only their names differ, which a restart accepts.
    #[doc(hidden)]
    pub fn unusable_renewal(&self) -> Option<String> {
        self.state().unusable.clone()
    }

    /// What is probably a mistake in the stores in use, for the log.
    pub fn warnings(&self) -> Vec<&'static str> {
        let mut warnings = Vec::new();
        let Some(loaded) = self.loaded() else {
            return warnings;
        };
        if let (Some(certificate), Ok(now)) = (&loaded.certificate, Asn1Time::days_from_now(0))
            && certificate.not_after() < now
        {
            warnings.push("its certificate has expired, so peers reject it");
        }
        if loaded.acceptor.is_some()
            && loaded.settings.client_auth != ClientAuth::None
            && loaded.settings.truststore.is_none()
        {
            warnings.push(
                "it accepts client certificates from every authority that the system trusts: \
                 set ssl.truststore.location",
            );
        }
        warnings
    }

    /// The warnings that name certificates of the trust store, and then the others.
    #[doc(hidden)]
    pub fn all_warnings(&self) -> Vec<String> {
        let named = self
            .loaded()
            .map(|loaded| loaded.trust_store_warnings.clone());
        let others = self.warnings().into_iter().map(str::to_owned);
        named.into_iter().flatten().chain(others).collect()
    }

    /// Starts a session with a client.
    ///
    /// # Errors
    /// The stores are not loaded.
    pub fn accept(&self) -> Result<TlsSession, TlsError> {
        self.start(|loaded| Some(loaded.acceptor.as_ref()?.accept()))
    }

    /// Starts a session with the server at `host`.
    ///
    /// # Errors
    /// The stores are not loaded, or the host name is invalid.
    pub fn connect(&self, host: &str) -> Result<TlsSession, TlsError> {
        self.start(|loaded| Some(loaded.connector.as_ref()?.connect(host)))
    }

    /// As [`connect`](Self::connect), for a connection that carries records and whose owner reconnects. It is cheaper
    /// for each byte, but the first handshake with a host that only OpenSSL can talk to fails.
    ///
    /// # Errors
    /// As for `connect`.
    #[doc(hidden)]
    pub fn connect_with_fallback(&self, host: &str) -> Result<TlsSession, TlsError> {
        self.start(|loaded| Some(loaded.connector.as_ref()?.connect_with_fallback(host)))
    }

    /// A connector that presents no certificate, and trusts the listener's own chain besides its trust store.
    ///
    /// # Errors
    /// The stores are not loaded.
    #[doc(hidden)]
    pub fn anonymous_connector(&self) -> Result<TlsConnector, String> {
        let loaded = self
            .loaded()
            .ok_or("the listener's stores are not loaded")?;
        let build = || loaded.trust.connector(&loaded.settings);
        loaded.anonymous.get_or_init(build).clone()
    }

    fn start(
        &self,
        start: impl FnOnce(&Loaded) -> Option<Result<TlsSession, TlsError>>,
    ) -> Result<TlsSession, TlsError> {
        let not_loaded = || TlsError::Protocol("the listener's stores are not loaded".into());
        let mut session = self
            .loaded()
            .as_deref()
            .and_then(start)
            .ok_or_else(not_loaded)??;
        if let Some(key_updates) = self.state().key_updates {
            session.set_key_updates(key_updates);
        }
        Ok(session)
    }

    fn loaded(&self) -> Option<Arc<Loaded>> {
        self.state().loaded.clone()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

impl Loaded {
    fn new(settings: TlsSettings, usage: TlsUse, is_between_nodes: bool) -> Result<Loaded, String> {
        let stores = Stores::load(&settings)?;
        // Before any key is chosen, so that one which expires meanwhile causes another choice.
        let keys = (stores.certificates())
            .map(|it| (it.clone(), certificate::is_current(it)))
            .collect();
        let acceptor =
            (usage != TlsUse::Client).then(|| TlsAcceptor::with_stores(&settings, &stores));
        let connector =
            (usage != TlsUse::Server).then(|| TlsConnector::for_nodes(&settings, &stores));
        let identity = match usage {
            TlsUse::Client => stores.client_identities().into_iter().next(),
            TlsUse::Server | TlsUse::InterBroker => stores.server_identity(),
        };
        let verifies_peers = usage != TlsUse::Server || settings.client_auth != ClientAuth::None;
        let trusted = stores.trusted.as_deref().filter(|_| verifies_peers);
        let peer = match usage {
            TlsUse::Server if is_between_nodes => {
                (TlsConnector::with_stores(&settings, &stores).ok()).map(Peer::Client)
            }
            TlsUse::Client if is_between_nodes => {
                (TlsAcceptor::with_stores(&settings, &stores).ok()).map(Peer::Server)
            }
            _ => None,
        };
        let loaded = Loaded {
            peer,
            expiries: Expiries::new(
                identity.as_ref(),
                (
                    stores.trusted.as_deref().unwrap_or_default(),
                    verifies_peers,
                ),
                usage != TlsUse::Client,
                is_between_nodes || usage != TlsUse::Server,
            ),
            keys,
            acceptor: acceptor.transpose()?,
            connector: connector.transpose()?,
            trust: ListenerTrust::of(&stores),
            anonymous: OnceLock::new(),
            certificate: identity.map(|identity| identity.certificate),
            trust_store_warnings: verify::trust_store_warnings(trusted.unwrap_or_default()),
            settings,
        };
        loaded.connect_to(&loaded).map_err(|error| {
            format!(
                "brokers with this key store and trust store cannot connect to each other: {error}"
            )
        })?;
        Ok(loaded)
    }

    fn may_prefer_other_key(&self) -> bool {
        self.keys.len() > 1
            && self
                .keys
                .iter()
                .any(|(it, was_valid)| certificate::is_current(it) != *was_valid)
            && self.keys.iter().any(|(it, _)| certificate::is_current(it))
    }

    fn connect_to(&self, server: &Loaded) -> Result<(), TlsError> {
        match (&self.connector, &server.acceptor) {
            (Some(connector), Some(acceptor)) => connector.try_handshake(acceptor),
            _ => Ok(()),
        }
    }

    /// Tries this node's end against a peer that has the stores of `other`.
    fn meet_peer(&self, other: &Loaded) -> Result<(), TlsError> {
        match (&other.peer, &self.connector, &self.acceptor) {
            (Some(Peer::Server(peer)), Some(connector), _) => connector.try_handshake(peer),
            (Some(Peer::Client(peer)), _, Some(acceptor)) => peer.try_handshake(acceptor),
            _ => Ok(()),
        }
    }

    fn check_names(&self, next: &Loaded) -> Result<(), String> {
        match (&self.certificate, &next.certificate) {
            // Another key of the store in use is no renewal.
            (_, Some(new))
                if self
                    .keys
                    .iter()
                    .map(|it| &it.0)
                    .eq(next.keys.iter().map(|it| &it.0))
                    && certificate::is_current(new) =>
            {
                Ok(())
            }
            (Some(old), Some(new)) => check_names(old, new, &next.settings),
            _ => Ok(()),
        }
    }

    /// The conditions for replacing stores while clients and other nodes rely on the current ones. Kafka checks only the
    /// names, and the inter-broker listener.
    fn check_usable(&self, next: &Loaded) -> Result<(), String> {
        match (&self.certificate, &next.certificate) {
            (Some(old), Some(new)) => {
                if certificate::check_validity_period(old).is_ok() {
                    certificate::check_validity_period(new)
                        .map_err(|why| format!("the new {why}"))?;
                }
            }
            (Some(_), None) => {
                return Err("the key store of a running listener cannot be removed".into());
            }
            (None, _) => {}
        }
        if self.meet_peer(self).is_ok() {
            next.meet_peer(self).map_err(|error| {
                format!(
                    "nodes with the old and the new stores cannot connect to each other: {error}"
                )
            })?;
        }
        // A certificate that has expired must remain replaceable.
        if self.connect_to(self).is_ok() {
            self.connect_to(next)
                .and_then(|()| next.connect_to(self))
                .map_err(|error| {
                    format!(
                        "brokers with the old and the new stores cannot connect to each other: {error}"
                    )
                })?;
        }
        // The trust stores of clients are unknown, so no handshake can stand in for them.
        if self.authenticates_server() && !next.authenticates_server() {
            return Err("the new certificate's extended key usage lacks serverAuth".into());
        }
        self.expiries.check_successor(&next.expiries)
    }

    fn authenticates_server(&self) -> bool {
        let allows = |it: &X509| certificate::allows(it, X509ExtendedKeyUsage::SSL_SERVER);
        self.acceptor.is_some() && self.certificate.as_ref().is_some_and(allows)
    }
}

fn check_names(old: &X509, new: &X509, settings: &TlsSettings) -> Result<(), String> {
    let [old_subject, new_subject] =
        [old, new].map(|certificate| distinguished_name::subject(certificate).unwrap_or_default());
    if !settings.allows_dn_changes && !old_subject.eq_ignore_ascii_case(&new_subject) {
        return Err(format!(
            "the distinguished name changes from {old_subject:?} to {new_subject:?}, and ssl.allow.dn.changes is false"
        ));
    }
    let [old_names, new_names] = [old, new].map(|certificate| {
        let names = certificate.subject_alt_names().into_iter().flatten();
        names
            .map(|name: GeneralName| format!("{:?}", *name))
            .collect::<Vec<_>>()
    });
    match old_names.iter().find(|name| !new_names.contains(name)) {
        Some(lost) if !settings.allows_san_changes => Err(format!(
            "the new certificate lacks the subject alternative name {lost:?}, and ssl.allow.san.changes is false"
        )),
        _ => Ok(()),
    }
}
