//! The broker's side: verifies tickets with the keytab as it is at each login, and maps principals to users.

use super::NO_SECURITY_LAYER;
use super::error::Error;
use super::identity::{Identity, Location};
use super::names::NameRules;
use super::replay_cache;
use super::sys::{self, Accepted, Context};
use crate::internal::lock;
use crate::sasl::Authenticated;
use crate::sasl::settings::Settings;
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

const RULES_PROPERTY: &str = "sasl.kerberos.principal.to.local.rules";
/// Anyone can get a ticket for this name from a KDC that allows it (RFC 8062).
const ANONYMOUS_PREFIX: &str = "WELLKNOWN/ANONYMOUS@";
/// Active Directory's limit.
const TOKEN_BYTES_MAX: usize = 64 << 10;
/// The tokens that may wait for their verification, on one listener and from one address.
const STEPS_MAX: usize = 1024;
const STEPS_PER_ADDRESS_MAX: usize = 256;
/// No security layer, and the buffer size that Kafka announces.
const OFFER: [u8; 4] = [NO_SECURITY_LAYER, 1, 0, 0];

/// GSSAPI on one listener.
pub struct Acceptor {
    identity: Identity,
    principal: String,
    keytab: Location,
    keytab_fault: Mutex<Option<String>>,
    has_key_mismatch: AtomicBool,
    rules: NameRules,
    default_realm: String,
    session_lifetime_ms: Option<i64>,
    steps: Arc<Mutex<Steps>>,
}

impl Acceptor {
    pub(in crate::sasl) fn load(settings: &Settings<'_>) -> Result<Acceptor, String> {
        let identity = Identity::load(settings)?;
        // Without a principal, whoever has the key of another service in the keytab could forge tickets.
        let (Some(keytab), Some(principal)) = (identity.keytab.clone(), identity.principal.clone())
        else {
            return Err("a listener's Krb5LoginModule needs useKeyTab=true, a keyTab, and a principal other than *".to_owned());
        };
        identity.check_keytab()?;
        let rules = settings.get_untrimmed(RULES_PROPERTY);
        Ok(Acceptor {
            identity,
            principal,
            keytab,
            keytab_fault: Mutex::default(),
            has_key_mismatch: AtomicBool::new(false),
            rules: NameRules::parse(rules.as_deref().unwrap_or("DEFAULT"))?,
            default_realm: sys::default_realm()?,
            session_lifetime_ms: settings.session_lifetime_ms_max()?,
            steps: Arc::default(),
        })
    }

    /// Starts a client's exchange.
    pub fn start(self: Arc<Self>) -> Exchange {
        Exchange {
            acceptor: self,
            state: State::Ticket,
        }
    }

    /// Asks the KDC for a ticket to this listener, and verifies it with the keytab. Does nothing with
    /// `isInitiator=false`, since such a principal may be unable to log in.
    ///
    /// # Errors
    /// If clients' tickets would be refused, or the KDC does not respond.
    pub fn verify(&self) -> Result<(), Error> {
        if self.identity.is_initiator
            && let Some(cache) = self.identity.verify()?
        {
            let token = Context::initiate_to_principal(&cache, &self.principal)?.token;
            Context::accept(self.keytab.name(), &self.principal, &token)?;
        }
        Ok(())
    }

    /// Checks a client's first token, and that a rule maps its principal.
    ///
    /// # Errors
    /// If its login would fail.
    pub fn verify_token(&self, token: &[u8]) -> Result<(), Error> {
        self.accept(token).map(drop)
    }

    /// The accepted client and its user.
    fn accept(&self, token: &[u8]) -> Result<(Accepted, String), Error> {
        let verify = || self.authenticate(token);
        replay_cache::accept_once(token, verify, |(accepted, _)| &accepted.principal)
    }

    fn authenticate(&self, token: &[u8]) -> Result<(Accepted, String), Error> {
        let accepted = Context::accept(self.keytab.name(), &self.principal, token);
        let accepted = accepted.inspect_err(|error| {
            if error.is_wrong_key() || error.is_unknown_key_version() {
                self.has_key_mismatch.store(true, Ordering::Relaxed);
            }
        })?;
        if accepted.principal.starts_with(ANONYMOUS_PREFIX) {
            return Err(Error::other("the ticket is anonymous"));
        }
        let user = self.user(&java_spelling(&accepted.principal)?)?;
        Ok((accepted, user))
    }

    fn user(&self, principal: &str) -> Result<String, Error> {
        let user = self.rules.short_name(principal, &self.default_realm);
        user.map_err(Error::other)
    }

    /// Whether its principal is the one that clients ask for when they connect to that host.
    pub fn serves(&self, host: &str) -> bool {
        let wanted = format!("{}/{host}", self.identity.service);
        let name = self.principal.split('@').next().unwrap_or_default();
        name.eq_ignore_ascii_case(&wanted)
    }

    /// Reads the keytab again, and returns why it cannot be used if it could before. It may block on that file.
    pub fn review_keytab(&self) -> Option<String> {
        let fault = self.identity.check_keytab().err();
        let earlier = std::mem::replace(&mut *lock(&self.keytab_fault), fault.clone());
        fault.filter(|_| earlier.is_none())
    }

    /// Why the keytab could not be used at the last [`Acceptor::review_keytab`].
    pub fn keytab_fault(&self) -> Option<String> {
        lock(&self.keytab_fault).clone()
    }

    /// Whether a ticket had another key than the keytab since the last call. Either may be outdated.
    pub fn take_key_mismatch(&self) -> bool {
        self.has_key_mismatch.swap(false, Ordering::Relaxed)
    }

    /// The user of a principal, which may lack its realm. `None` if no rule maps it.
    pub(in crate::sasl) fn map(&self, principal: &str) -> Option<String> {
        match principal.contains('@') {
            true => self.user(principal),
            false => self.user(&format!("{principal}@{}", self.default_realm)),
        }
        .ok()
    }
}

/// MIT escapes a backslash, a slash and some control characters in a component, and Java only `@`. A name with an
/// escaped slash is refused, because it would become another principal's.
fn java_spelling(principal: &str) -> Result<String, Error> {
    let is_plain = |part: &str| !part.replace(r"\@", "").contains('\\');
    if !principal.split(r"\\").all(is_plain) {
        let cause = format!("the principal {principal} has an escaped slash or control character");
        return Err(Error::other(cause));
    }
    Ok(principal.replace(r"\\", r"\"))
}

/// An exchange that waits for the client's next token.
pub struct Exchange {
    acceptor: Arc<Acceptor>,
    state: State,
}

enum State {
    Ticket,
    /// The client has been sent the broker's proof. The user is known in this state and the next.
    Acknowledgement(Context, String),
    Choice(Context, String),
}

/// A token that waits for its verification, and counts against the listener's limits.
pub struct Step {
    exchange: Exchange,
    token: Vec<u8>,
    place: Place,
}

/// The broker's next token and the state after it.
#[derive(Debug)]
pub enum Outcome {
    /// The client must respond.
    Challenge(Vec<u8>, Exchange),
    /// The exchange has succeeded, and has no last token.
    Done(Authenticated),
}

/// Why an exchange has failed.
#[derive(Debug)]
pub struct Failure {
    /// For the broker's log only.
    pub cause: String,
    /// The connection should be closed without a response, so that the client tries again.
    pub is_retriable: bool,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure {
            is_retriable: error.is_retriable(),
            cause: error.into(),
        }
    }
}

impl Exchange {
    /// Takes the client's token, without blocking.
    ///
    /// # Errors
    /// If the token is too large, or too many others wait.
    pub fn admit(self, token: &[u8], client: IpAddr) -> Result<Step, Failure> {
        if token.len() > TOKEN_BYTES_MAX {
            let bytes = token.len();
            let cause = format!("a token of {bytes} bytes: the limit is {TOKEN_BYTES_MAX}");
            return Err(Error::other(cause).into());
        }
        let place = Place::take(&self.acceptor.steps, client).ok_or_else(|| Failure {
            cause: format!(
                "too many logins in progress: the limits are {STEPS_MAX} per listener and {STEPS_PER_ADDRESS_MAX} per address"
            ),
            is_retriable: true,
        })?;
        Ok(Step {
            exchange: self,
            token: token.to_vec(),
            place,
        })
    }
}

impl Step {
    /// The client's address.
    pub fn client(&self) -> IpAddr {
        self.place.client
    }

    /// Evaluates the token. It may block on the keytab and `krb5.conf`.
    ///
    /// # Errors
    /// If the token is invalid, or no rule maps its principal.
    pub fn run(self) -> Result<Outcome, Failure> {
        let Exchange { acceptor, state } = self.exchange;
        let offer = |mut context: Context, user| {
            Ok::<_, Error>((context.wrap(&OFFER)?, State::Choice(context, user)))
        };
        let (token, state) = match state {
            State::Ticket => {
                let (accepted, user) = acceptor.accept(&self.token)?;
                if accepted.token.is_empty() {
                    offer(accepted.context, user)?
                } else {
                    (
                        accepted.token,
                        State::Acknowledgement(accepted.context, user),
                    )
                }
            }
            State::Acknowledgement(context, user) if self.token.is_empty() => offer(context, user)?,
            State::Acknowledgement(..) => {
                return Err(Error::other("expected an empty token").into());
            }
            // Like Kafka, this ignores the buffer size, which franz-go echoes, and the authorization id after it.
            State::Choice(mut context, user) => {
                let [NO_SECURITY_LAYER, _, _, _, ..] = context.unwrap(&self.token)?[..] else {
                    return Err(
                        Error::other("the client asks for a security layer: use TLS").into(),
                    );
                };
                return Ok(Outcome::Done(Authenticated {
                    user,
                    token_id: None,
                    session_lifetime_ms: acceptor.session_lifetime_ms,
                }));
            }
        };
        Ok(Outcome::Challenge(token, Exchange { acceptor, state }))
    }
}

impl fmt::Debug for Exchange {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Exchange(GSSAPI)")
    }
}

impl fmt::Debug for Step {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Step(GSSAPI from {})", self.client())
    }
}

/// The steps that have been admitted and have not ended.
#[derive(Default)]
struct Steps {
    total: usize,
    /// No count is 0.
    by_client: BTreeMap<IpAddr, usize>,
}

/// One of the [`Steps`], until it is dropped.
struct Place {
    steps: Arc<Mutex<Steps>>,
    client: IpAddr,
}

impl Place {
    fn take(steps: &Arc<Mutex<Steps>>, client: IpAddr) -> Option<Place> {
        let mut counts = lock(steps);
        let own = counts.by_client.get(&client).copied().unwrap_or(0);
        if counts.total >= STEPS_MAX || own >= STEPS_PER_ADDRESS_MAX {
            return None;
        }
        counts.total += 1;
        counts.by_client.insert(client, own + 1);
        let steps = steps.clone();
        Some(Place { steps, client })
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut counts = lock(&self.steps);
        counts.total -= 1;
        if let Some(own @ 2..) = counts.by_client.remove(&self.client) {
            counts.by_client.insert(self.client, own - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn principals_are_spelled_as_by_java() {
        for (mit, java) in [
            ("kafka/a@R", Some("kafka/a@R")),
            (r"DOM\\tom@R", Some(r"DOM\tom@R")),
            (r"a\@b@R", Some(r"a\@b@R")),
            (r"kafka\/a@R", None),
            (r"a\\\tb@R", None),
        ] {
            assert_eq!(java_spelling(mit).ok().as_deref(), java, "{mit}");
        }
    }

    #[test]
    fn one_address_cannot_take_all_places_and_each_is_given_back() {
        let steps = Arc::default();
        let take_all = |host: u8| {
            let take = || Place::take(&steps, IpAddr::from([127, 0, 0, host]));
            Vec::from_iter(std::iter::from_fn(take))
        };
        let mut places = Vec::from_iter((1..=5).map(take_all));
        let counts = Vec::from_iter(places.iter().map(Vec::len));
        assert_eq!(counts, [256, 256, 256, 256, 0]);
        places[0].truncate(250);
        assert_eq!(take_all(5).len(), 6);
        drop(places);
        assert!(lock(&steps).total == 0 && lock(&steps).by_client.is_empty());
    }
}
