//! Deadlines, and the client package's replies and errors in the command line's terms.

use crate::failure::Failure;
use millstream::sys::monotonic_us;
use millstream::wire::Body;
use millstream_client::{Error, blocking};
use std::time::Duration;

/// A moment at which to give up.
#[derive(Clone, Copy)]
pub(crate) struct Deadline {
    until_us: u64,
}

impl Deadline {
    /// That long from here.
    pub(crate) fn after(time: Duration) -> Deadline {
        let until_us = monotonic_us();
        Deadline { until_us }.postponed(time)
    }

    /// The deadline that is `time` later.
    pub(crate) fn postponed(self, time: Duration) -> Deadline {
        let us = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        Deadline {
            until_us: self.until_us.saturating_add(us),
        }
    }

    /// What is left, nothing if the time is over.
    pub(crate) fn left(self) -> Option<Duration> {
        let us = self.until_us.saturating_sub(monotonic_us());
        (us > 0).then(|| Duration::from_micros(us))
    }
}

/// A response frame, from which its body borrows.
pub(crate) struct Reply(pub(super) blocking::Reply);

impl Reply {
    /// Decodes the body.
    pub(crate) fn body<'a, R: Body<'a>>(&'a self) -> Result<R, Failure> {
        Ok(self.0.body()?)
    }

    /// The frame without its size, into which [`millstream::wire::Records::Range`] points.
    pub(crate) fn frame(&self) -> &[u8] {
        self.0.response().frame
    }

    /// The version that was agreed on.
    pub(crate) fn version(&self) -> i16 {
        self.0.response().version
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        let text = error.to_string();
        match error {
            Error::Closed {
                may_be_security: false,
                ..
            } => Failure::connection(text).advise("its log says why"),
            Error::Timeout { .. } => Failure::connection(text)
                .advise("see whether it is alive, or give it longer with --timeout"),
            Error::Network(_) | Error::Closed { .. } | Error::NotKafka(_) => {
                Failure::connection(text)
            }
            Error::Unsupported(_) => {
                Failure::new(text).advise("`millstream cluster api-versions` lists what it serves")
            }
            Error::Handshake(_) | Error::Protocol(_) | Error::Broker { .. } => Failure::new(text),
        }
    }
}
