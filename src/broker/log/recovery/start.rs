//! Where a loaded log starts, and what is known of the records before that.

use super::{Cut, LoadError, Loaded, Loading};
use crate::log::damage::Found;
use crate::log::epoch_recovery;
use crate::log::epochs::Epochs;
use crate::log::machine::Log;
use crate::log::tier::LogSeed;
use crate::types::Offset;

impl Loading<'_> {
    /// An empty log at `start`; whatever files there are go.
    pub(super) fn start_anew(&mut self, start: Offset) -> Loaded {
        let given = self.files.epochs.as_deref();
        let mut epochs = given.and_then(Epochs::parse).unwrap_or_default();
        epochs.cut_after(start);
        match self.files.cut {
            Some(Cut::All(_)) => epochs = Epochs::default(),
            Some(Cut::From(end)) => epochs.give_up_from(end),
            None => {}
        }
        epochs.cut_before(start);
        let text = epochs.text();
        let changed = given.is_some_and(|given| given != text);
        let mut log = Log::empty(self.config.clone(), start, self.now);
        log.epochs = epochs;
        let segments = self.files.segments.iter().map(|segment| segment.base);
        Loaded {
            log,
            cut: None,
            drop_segments: segments.chain(self.given_up.drain(..)).collect(),
            drop_snapshots: self.files.snapshots.iter().map(|(at, _)| *at).collect(),
            rebuilt: Vec::new(),
            snapshots: Vec::new(),
            epochs: changed.then_some(text),
            found: std::mem::take(&mut self.found),
            scanned: self.scanned,
        }
    }

    /// An empty log that continues after records of the remote tier; whatever files there are go.
    pub(super) fn start_from(&mut self, seed: LogSeed) -> Loaded {
        let loaded = self.start_anew(seed.start());
        let (log, snapshot) = seed.into_log(self.config.clone(), self.now);
        Loaded {
            snapshots: vec![(log.log_end(), snapshot)],
            epochs: Some(log.epochs().text()),
            log,
            ..loaded
        }
    }

    /// Whether a producer snapshot is of no use to a log with that local start. The one at the start itself stands for
    /// the records of the remote tier, if there are any.
    pub(super) fn is_before_start(&self, snapshot: Offset, local_start: Offset) -> bool {
        snapshot < local_start || snapshot == local_start && self.remote_start.is_none()
    }

    /// The epochs as their checkpoint says; if that cannot be, as the batches say. Segments that are recovered add
    /// theirs then.
    pub(super) fn read_epochs(&mut self, local_start: Offset) -> Result<Epochs, LoadError> {
        let trusted = match self.files.clean {
            true => &self.files.segments[..],
            false => &self.files.segments[..self.first_to_recover()],
        };
        let given = self.files.epochs.as_deref();
        let stored = given.and_then(Epochs::parse);
        if let Some(stored) = &stored
            && let Some(agreement) = epoch_recovery::agree(stored, trusted, local_start)?
        {
            self.disputed_batch = agreement.disputed_batch;
            return Ok(stored.clone());
        }
        let mut epochs = epoch_recovery::rebuild(trusted)?;
        epochs.cut_before(local_start);
        if given.is_some() || !epochs.entries().is_empty() {
            self.found.push(Found::Epochs);
        }
        // No local batch has the epochs of the remote tier. They were synced before their segments were deleted.
        if let Some(mut stored) = stored.filter(|_| self.remote_start.is_some()) {
            stored.give_up_from(local_start);
            for entry in epochs.entries() {
                stored.assign(entry.epoch, entry.start);
            }
            return Ok(stored);
        }
        Ok(epochs)
    }
}
