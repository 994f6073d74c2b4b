//! A broker is only as alive as its slowest shard.
//!
//! Heartbeats leave from shard 0, so they would go on while another shard is blocked, as by an inline write to a hanging
//! disk. That shard would keep its leaders, and keep all further metadata from the node. So the shards are pinged with the
//! heartbeats, and the broker asks to be fenced while one has been silent for a session. A blocked write is noticed sooner
//! (`server::hung_writes`).

use crate::mail::{Ask, Mail, Outbox};
use crate::types::{Desk, Now, ShardId};

/// The shortest time between two pings, in microseconds.
const PING_US: u64 = 1_000_000;

#[derive(Default)]
pub(super) struct RollCall {
    missing: u16,
    /// When the shards were last pinged or found silent, in microseconds.
    checked_us: u64,
    /// For how long they have been silent, without the pauses of the whole process, in microseconds.
    silent_us: u64,
    is_blocked: bool,
}

impl RollCall {
    /// Pings the other shards if that is due. Returns whether one is blocked.
    pub(super) fn check(
        &mut self,
        now: Now,
        shards: u16,
        session_ms: u64,
        out: &mut Outbox,
    ) -> bool {
        let elapsed_us = now.monotonic_us.saturating_sub(self.checked_us);
        if self.missing > 0 {
            self.checked_us = now.monotonic_us;
            self.silent_us += elapsed_us.min(session_ms * 1000 / 3);
            if self.silent_us >= session_ms * 1000 && !std::mem::replace(&mut self.is_blocked, true)
            {
                error!(
                    "a shard is blocked, probably by a disk that hangs: asking the controller to fence this broker"
                );
            }
        } else if elapsed_us >= PING_US {
            (self.checked_us, self.missing) = (now.monotonic_us, shards - 1);
            let from = Desk::Cluster.of(ShardId(0));
            out.mail.extend((1..shards).map(|shard| {
                (
                    ShardId(shard),
                    Mail::Ask {
                        from,
                        ask: Ask::Ping,
                    },
                )
            }));
        }
        self.is_blocked
    }

    pub(super) fn answered(&mut self) {
        self.missing -= 1;
        if self.missing == 0 {
            self.silent_us = 0;
            if std::mem::take(&mut self.is_blocked) {
                info!("all shards run again");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_model::fixtures::at_us;

    #[test]
    fn shard_is_blocked_after_a_session_of_silence_but_not_after_one_pause() {
        let (mut call, mut out) = (RollCall::default(), Outbox::default());
        let mut check = |call: &mut RollCall, second: u64| {
            call.check(at_us(second * 1_000_000), 3, 9000, &mut out)
        };
        assert!(!check(&mut call, 1));
        call.answered();
        assert_eq!(
            [100, 103, 106].map(|second| check(&mut call, second)),
            [false, false, true]
        );
        call.answered();
        assert!(!check(&mut call, 107));
    }
}
