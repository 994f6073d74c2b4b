//! Charges large responses to their principal until the client has read them.

use super::{ConnectionId, Worker};
use crate::cost::{self, UnreadResponse};
use crate::net::{Part, Reply};
use crate::types::Now;

impl Worker {
    /// Counts the large buffers that only this response holds. The metadata log has a budget of its own, and replication
    /// counts as a principal.
    #[inline(never)]
    pub(super) fn count_response_memory(
        &mut self,
        now: Now,
        id: ConnectionId,
        reply: &mut Reply,
    ) -> Result<(), String> {
        let Some(live) = self.connections.get_mut(id) else {
            return Ok(());
        };
        let session = &live.session;
        if session.is_follower {
            // Its signs of life must be read, however long it takes over the response.
            let in_memory = reply.parts.iter().map(|part| match part {
                Part::Bytes(bytes) => bytes.len(),
                _ => 0,
            });
            live.connection.keep_reading_during(in_memory.sum());
        }
        let mut memory_bytes = 0;
        for part in &mut reply.parts {
            let Part::Bytes(bytes) = part else { continue };
            let is_counted = bytes.len() >= cost::LARGE_RESPONSE_BYTES && bytes.is_unique();
            if is_counted && session.reads_metadata {
                let owner = session.principal().as_owner();
                *bytes = (self.client_memory).hold_metadata(owner, std::mem::take(bytes))?;
                continue;
            }
            // A follower may take its time over records that a cache holds anyway.
            if is_counted || !session.is_follower {
                memory_bytes += bytes.len();
            }
            if is_counted {
                let is_replica =
                    session.is_follower && session.listener < self.config.listeners.len();
                let owner: cost::Owner = match is_replica {
                    true => "replication".into(),
                    false => session.principal().as_owner().clone(),
                };
                *bytes = self
                    .client_memory
                    .hold_response(&owner, std::mem::take(bytes))?;
            }
        }
        if memory_bytes >= cost::LARGE_RESPONSE_BYTES {
            let memory = self.client_memory.clone();
            live.connection.watch_unread(UnreadResponse::new(
                memory,
                memory_bytes,
                now.monotonic_us,
            ));
        }
        Ok(())
    }
}
