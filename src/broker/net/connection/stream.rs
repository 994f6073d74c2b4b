//! A connection that carries frames in both directions instead of requests and responses.
//!
//! Incoming frames are small and handled at once, so they take neither a slot nor bytes of the budget: the produces that
//! hold the budget may be waiting for them.

use super::{Connection, ConnectionContext};
use crate::io::Task;
use crate::metrics::Meter;
use crate::net::disconnect::Disconnect;
use crate::net::replies::{Parts, Reply};
use std::num::NonZeroUsize;

impl Connection {
    /// Makes the latest response the last. The connection is closed if the peer leaves more than `unsent_bytes_max` unread.
    pub(crate) fn begin_stream(&mut self, frame_bytes_max: usize, unsent_bytes_max: usize) {
        self.settings.request_bytes_max = frame_bytes_max;
        self.stream_unsent_max = NonZeroUsize::new(unsent_bytes_max);
    }

    #[inline(always)]
    pub(crate) fn is_stream(&self) -> bool {
        self.stream_unsent_max.is_some()
    }

    /// Sends a frame, unless the connection is ending.
    #[inline]
    pub(crate) fn send_frame<T: Task>(
        &mut self,
        parts: Parts,
        context: &mut ConnectionContext<'_, T>,
    ) {
        if self.closed.is_some() || self.ending.is_some() {
            return;
        }
        if NonZeroUsize::new(self.link.sender.unsent_bytes()) > self.stream_unsent_max {
            return self.close(Disconnect::Stalled, context);
        }
        self.link.sender.push(Reply::from(parts), Meter::default());
        self.proceed(context);
    }
}
