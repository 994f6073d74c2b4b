//! A batch is in the log: what is derived from it. Appends and recovery take the same steps, so that a log that
//! has been written to equals the one that is loaded from its files.

use super::LogConfig;
use super::epochs::Epochs;
use super::index::Indexes;
use super::producers::{Ended, Marker, Producers};
use super::segment::{Added, Tail};
use crate::batch::Header;
use crate::types::Timestamp;

/// What is derived from the batches of a log, up to the next one in the segment of `tail`.
pub(crate) struct Derived<'a> {
    pub(crate) tail: &'a mut Tail,
    pub(crate) indexes: &'a mut Indexes,
    /// None where they are known from their checkpoint.
    pub(crate) epochs: Option<&'a mut Epochs>,
    pub(crate) producers: &'a mut Producers,
}

/// What a batch has changed besides.
pub(crate) struct Entered {
    pub(crate) added: Added,
    /// The transaction that it has ended.
    pub(crate) ended: Option<Ended>,
    /// `leader-epoch-checkpoint` is to be written anew.
    pub(crate) epochs_changed: bool,
}

impl Derived<'_> {
    /// Takes in the batch behind the last one. `time` is its largest timestamp, which the header of some batches
    /// does not tell.
    #[inline(always)]
    pub(crate) fn enter(
        &mut self,
        config: &LogConfig,
        header: &Header,
        time: Timestamp,
        marker: Option<Marker>,
        now: Timestamp,
    ) -> Entered {
        let last = header.last_offset();
        let added = self.tail.add(config, header.size() as u32, last, time);
        self.indexes.add(self.tail.base, &added);
        let epochs_changed = match &mut self.epochs {
            Some(epochs) => epochs.seen(header.leader_epoch, header.base_offset, last),
            None => false,
        };
        // A recovery may begin behind the segment's first batches.
        let ended = match last >= self.producers.end() {
            true => self.producers.replay(header, marker, now),
            false => None,
        };
        Entered {
            added,
            ended,
            epochs_changed,
        }
    }
}
