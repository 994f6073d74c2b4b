//! SASL GSSAPI (RFC 4752) with the system's MIT Kerberos, and without a security layer, as in Kafka.
//!
//! ```text
//! client                              broker
//! a ticket for SERVICE/HOST      ->
//!                                <-   its proof, if the client asks for mutual authentication
//! nothing, after such a proof    ->
//!                                <-   the signed offer of security layers
//! the signed choice              ->
//! ```
//!
//! Unlike the other mechanisms, this one blocks: [`Acceptor`] reads files, and only an initiator's own threads wait for
//! the KDC. Loading a configuration never contacts the KDC, so a node starts while that is down.

mod acceptor;
mod authenticator;
mod error;
mod hosts;
mod identity;
mod initiator;
mod keytab_login;
mod names;
mod replay_cache;
mod requests;
mod sys;
mod tickets;

pub use acceptor::{Acceptor, Exchange, Failure, Outcome, Step};
pub use error::Error;
pub(super) use initiator::{FirstToken, Initiator, InitiatorExchange, PendingToken};
pub use sys::adopt_java_config;
pub use tickets::RenewalFailure;

/// The mechanism's registered name.
pub const NAME: &str = "GSSAPI";

/// The bit of the security layer "none", in the first of the four bytes of an offer or a choice.
const NO_SECURITY_LAYER: u8 = 1;
