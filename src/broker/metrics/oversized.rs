//! Batches and requests that were rejected for their size.

use crate::types::Now;
use millstream_client::diagnostics::{Oversized, clip};

/// The topics or clients that a shard remembers. A new one replaces the one that was rejected longest ago.
const ENTRIES_MAX: usize = 64;

/// A size above a limit.
#[derive(Clone, Copy)]
pub(crate) struct Excess {
    /// The name of the setting.
    pub(crate) limit: &'static str,
    pub(crate) limit_bytes: u64,
    pub(crate) bytes: u64,
}

/// Rejections by limit, and by topic or client.
#[derive(Default)]
pub(crate) struct OversizedLog {
    pub(crate) entries: Vec<Oversized>,
}

impl OversizedLog {
    pub(crate) fn record(
        &mut self,
        now: Now,
        excess: Excess,
        topic: Option<&str>,
        client_id: Option<&str>,
    ) {
        let client_id = client_id.map(clip);
        let known = self.entries.iter().position(|entry| {
            (
                &*entry.limit,
                entry.topic.as_deref(),
                entry.client_id.as_deref(),
            ) == (excess.limit, topic, client_id)
        });
        let mut entry = match known {
            Some(index) => self.entries.remove(index),
            None => Oversized {
                limit: excess.limit.to_owned(),
                topic: topic.map(str::to_owned),
                client_id: client_id.map(str::to_owned),
                ..Oversized::default()
            },
        };
        entry.limit_bytes = excess.limit_bytes;
        entry.count += 1;
        entry.largest_bytes = entry.largest_bytes.max(excess.bytes);
        entry.last_at_ms = now.wall.0;
        if self.entries.len() == ENTRIES_MAX {
            self.entries.remove(0);
        }
        self.entries.push(entry);
    }
}
