//! What the load generator needs of a [`Consumer`] beyond its stable methods.

use super::{Consumer, Listener, Sink};
use crate::{Peer, Response, Result};
use millstream_formats::batch::Header;

/// A [`Listener`] that also receives the headers of batches.
pub trait FetchListener: Listener {
    /// The next batch of a partition, before its records.
    fn batch(&mut self, partition: usize, header: &Header);

    /// If false, it receives no records: nothing is decoded, and no CRC is checked.
    fn reads_records(&self) -> bool;
}

impl Consumer {
    /// [`Consumer::handle_response`] for a [`FetchListener`].
    #[doc(hidden)]
    pub fn handle_response_detailed<L: FetchListener>(
        &mut self,
        now_ns: u64,
        peer: Peer,
        response: Response<'_>,
        listener: &mut L,
    ) -> Result<()> {
        let sink = Sink {
            reads_records: listener.reads_records(),
            listener,
            on_batch: L::batch,
            retriable: None,
        };
        self.handle_response_with(now_ns, peer, response, sink)
    }
}
