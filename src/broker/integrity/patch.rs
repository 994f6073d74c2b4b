//! What the records that another replica has sent for a damaged range are good for.

use super::Integrity;
use crate::batch::Header;
use crate::log::{Corruption, Flaw};
use crate::types::Offset;

/// The next step of a repair. `length` bytes at the start of the records are used, and they end before `next`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Patch {
    /// They overwrite corrupt bytes.
    Overwrite { length: usize, next: Offset },
    /// They become a new segment.
    Fill { length: usize, next: Offset },
    /// The source has nothing of the gap. With `has_later_records`, it has sent what follows.
    Lacking { has_later_records: bool },
}

impl Integrity<'_> {
    /// `None` if the range is no longer damaged, or the records do not fit it.
    pub(crate) fn patch(
        self,
        range: &Corruption,
        records: &[u8],
        is_compacted: bool,
    ) -> Option<Patch> {
        if self.corruptions().all(|known| known != range) {
            return None;
        }
        let epochs = self.log.epochs();
        let fill = |(length, next)| Patch::Fill { length, next };
        if range.flaw == Flaw::Missing {
            let may_skip = is_compacted || range.offsets.start < self.log.log_start();
            let has_later_records =
                Header::find(records).is_some_and(|it| it.base_offset >= range.offsets.end);
            let filling = range.filling(records, epochs, may_skip);
            return Some(filling.map_or(Patch::Lacking { has_later_records }, fill));
        }
        if let Some((length, next)) = range.usable_part(records, epochs, is_compacted) {
            return Some(Patch::Overwrite { length, next });
        }
        let is_torn = |(length, _): &(usize, Offset)| {
            *length as u64 > range.bytes.end - range.bytes.start && self.may_be_torn(range)
        };
        range
            .filling(records, epochs, false)
            .filter(is_torn)
            .map(fill)
    }
}
