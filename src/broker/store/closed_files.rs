//! The open files of a log's closed segments.

use crate::io::File;
use crate::sorted::SortedMap;
use crate::types::Offset;

/// Closed segments kept open per partition; older ones are opened again when asked for.
const OPEN_MAX: usize = 64;

/// By base offset.
#[derive(Default)]
pub(super) struct ClosedFiles(SortedMap<Offset, File>);

impl ClosedFiles {
    #[inline]
    pub(super) fn get(&self, base: Offset) -> Option<&File> {
        self.0.get(&base)
    }

    pub(super) fn base_of(&self, file: &File) -> Option<Offset> {
        let found = self
            .0
            .iter()
            .find(|(_, open)| open.number() == file.number());
        found.map(|(base, _)| *base)
    }

    pub(super) fn insert(&mut self, base: Offset, file: File) {
        while self.0.len() >= OPEN_MAX {
            self.0.pop_first();
        }
        self.0.insert(base, file);
    }

    pub(super) fn remove(&mut self, base: Offset) {
        self.0.remove(&base);
    }
}
