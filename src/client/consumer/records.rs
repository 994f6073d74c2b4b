//! The records of one partition in a Fetch response, without markers and aborted transactions.

use super::Listener;
use millstream_formats::batch::{Rest, contents, records, scan};
use millstream_formats::wire::FetchAbortedTransaction;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The key of an abort marker: version 0, type 0.
const ABORT_KEY: &[u8] = &[0; 4];

/// Delivers the records from `position` on, and advances it. The last batch may be incomplete.
pub(super) fn deliver(
    partition: usize,
    bytes: &[u8],
    mut aborted: Vec<FetchAbortedTransaction>,
    position: &mut i64,
    listener: &mut impl Listener,
) -> Result<(), String> {
    aborted.sort_unstable_by_key(|transaction| Reverse(transaction.first_offset));
    let mut aborting = BTreeSet::new();
    let mut batches = scan(bytes);
    for (start, header) in &mut batches {
        let batch = &bytes[start..start + header.size()];
        if !header.crc_holds(batch) {
            return Err("CRC mismatch".into());
        }
        while let Some(transaction) =
            aborted.pop_if(|next| next.first_offset <= header.last_offset().0)
        {
            aborting.insert(transaction.producer_id);
        }
        let is_aborted = header.is_transactional() && aborting.contains(&header.producer_id.0);
        if header.is_control() || !is_aborted {
            let contents = contents(&header, batch).map_err(|fault| fault.to_string())?;
            for record in records(&contents.records) {
                let record = record.map_err(|fault| fault.to_string())?;
                if header.is_control() {
                    if record.key == Some(ABORT_KEY) {
                        aborting.remove(&header.producer_id.0);
                    }
                } else if contents.header.offset_of(&record).0 >= *position {
                    listener.record(partition, &record);
                }
            }
        }
        *position = header.next_offset().0.max(*position);
    }
    match batches.rest() {
        Rest::Implausible(_) => Err("invalid batch header".into()),
        Rest::Nothing | Rest::PartOfHeader | Rest::PartOfBatch(_) => Ok(()),
    }
}
