//! Why a connection that asks ends, in words for the log.

use super::disconnect::Disconnect;
use millstream_auth::tls::TlsError;
use std::fmt;
use std::io;

/// Why a [`Caller`](super::Caller) ends.
#[derive(Debug)]
pub enum Hangup {
    /// No connection came about.
    Unreachable(io::Error),
    /// The peer closed it.
    PeerClosed,
    /// The peer or the network broke it.
    Broken(io::Error),
    /// An answer did not come in time.
    AnswerLate,
    /// An answer's length is zero, negative or above the limit.
    AnswerLength {
        /// As sent.
        length: i32,
        /// The bound.
        max: usize,
    },
    /// An answer is not the one that was due.
    OtherAnswer {
        /// The number of the request whose answer was due.
        due: Option<i32>,
        /// The number that came, if the answer was long enough for one.
        came: Option<i32>,
    },
    /// The peer sent something, and nothing was asked.
    Unasked,
    /// This broker closed it.
    Closed,
}

impl From<Disconnect> for Hangup {
    /// Why a sender failed.
    fn from(why: Disconnect) -> Hangup {
        match why {
            Disconnect::Broken(error) | Disconnect::File(error) => Hangup::Broken(error),
            other => Hangup::Broken(io::Error::other(other.to_string())),
        }
    }
}

impl From<TlsError> for Hangup {
    fn from(error: TlsError) -> Hangup {
        Hangup::Broken(io::Error::other(format!("TLS error: {error}")))
    }
}

impl fmt::Display for Hangup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Hangup::Unreachable(error) => write!(f, "no connection came about: {error}"),
            Hangup::PeerClosed => write!(f, "closed by the peer"),
            Hangup::Broken(error) => write!(f, "the connection broke: {error}"),
            Hangup::AnswerLate => write!(f, "the peer did not answer in time"),
            Hangup::AnswerLength { length, max } => write!(
                f,
                "the peer announced an answer of {length} bytes; 1 to {max} are accepted: is it a \
                 Kafka listener, without TLS?"
            ),
            Hangup::OtherAnswer { due, came } => {
                let number = |it: &Option<i32>| it.map_or("none".to_owned(), |it| it.to_string());
                let (due, came) = (number(due), number(came));
                write!(f, "the peer answered request {came} where {due} was due")
            }
            Hangup::Unasked => write!(f, "the peer sent bytes that were not asked for"),
            Hangup::Closed => write!(f, "closed by this broker"),
        }
    }
}
