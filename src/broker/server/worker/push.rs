//! Carries the frames of push links between their connections and the shard (`shard/data/push`).

use super::{ConnectionId, Live, Worker};
use crate::api::open_push;
use crate::api::request::Asks;
use crate::mail::Outbox;
use crate::net::{Disconnect, Frame, Part, Parts};
use crate::shard::push::{FOLLOWER_FRAME_BYTES_MAX, LinkOutput, OutgoingFrame, window_bytes};
use crate::types::{Now, ShardId};

/// What a connection may hold besides two windows of records, before its follower counts as not reading.
const UNSENT_HEADERS_BYTES_MAX: usize = 8 << 20;

impl Live {
    /// Follows the response to a successful OpenPush. The connection migrates when the follower's first frame arrives.
    #[cold]
    pub(super) fn become_push_link(&mut self, own: ShardId) {
        let Some(push) = &self.session.push else {
            return;
        };
        let unsent_max = 2 * window_bytes(push.window_bytes) as usize + UNSENT_HEADERS_BYTES_MAX;
        self.connection
            .begin_stream(FOLLOWER_FRAME_BYTES_MAX, unsent_max);
        if push.shard != own {
            self.migrates_to = Some(push.shard);
            self.connection.pause();
        }
    }
}

impl Worker {
    /// Handles a follower's frame.
    #[inline(never)]
    pub(super) fn on_push_frame(&mut self, now: Now, frame: Frame, out: &mut Outbox) {
        let id = ConnectionId(frame.connection);
        let Some(live) = self.connections.get_mut(id) else {
            return;
        };
        let mut asks = Asks::default();
        let why = if open_push::is_authorized(&mut context_of!(self, now, live, asks)) {
            let push = live.session.push.as_mut().expect("it is a push link");
            let mut pusher = self.shard.replicator().into_pusher();
            let link = *push.link.get_or_insert_with(|| {
                pusher.open(
                    now,
                    id.0,
                    push.follower,
                    push.window_bytes,
                    push.heartbeat_ms,
                )
            });
            if pusher.on_frame(now, link, frame.pieces, out).is_ok() {
                return;
            }
            Disconnect::Refused("a malformed frame on a push link".into())
        } else {
            // The follower fetches instead, which renews its login or logs the refusal.
            Disconnect::Drained
        };
        self.with_connection(now, id, out, |connection, context| {
            connection.close(why, context);
        });
    }

    /// The offset up to which a pushed replica on this shard is as durable as `flush.messages` demands.
    #[cfg(feature = "mutations")]
    pub fn pushed_replica_end(
        &self,
        id: crate::types::PartitionId,
    ) -> Option<crate::types::Offset> {
        self.shard.replicas().pushed_replica_end(id)
    }

    #[inline(always)]
    pub(super) fn has_push_output(&self) -> bool {
        self.shard.replicas().has_push_output() != (false, false)
    }

    /// Sends each link what the events so far have brought for it.
    #[inline(never)]
    pub(super) fn flush_pushes(&mut self, now: Now, out: &mut Outbox) {
        self.keep_routed(out);
        let (for_followers, for_leaders) = self.shard.replicas().has_push_output();
        while for_followers
            && let Some((id, output)) = self.shard.replicator().into_pusher().next_output(now, out)
        {
            let id = ConnectionId(id);
            self.with_connection(now, id, out, |connection, context| match output {
                LinkOutput::Send {
                    frame,
                    record_bytes,
                } => {
                    context.metrics.replicated(record_bytes, 0);
                    connection.send_frame(parts_of(frame), context);
                }
                LinkOutput::Close => connection.close(Disconnect::Idle, context),
            });
        }
        if for_leaders {
            self.with_cluster(now, out, |cluster, shard, context| {
                cluster.flush_push_links(shard, context);
            });
        }
        self.settle(now, out);
    }
}

#[inline]
fn parts_of(OutgoingFrame { bytes, ranges }: OutgoingFrame) -> Parts {
    let (mut parts, mut bytes, mut taken) = (Parts::new(), bytes.freeze(), 0);
    for (position, range) in ranges {
        parts.push(Part::Bytes(bytes.split_to(position - taken)));
        parts.push(Part::File(range));
        taken = position;
    }
    parts.push(Part::Bytes(bytes));
    parts
}
