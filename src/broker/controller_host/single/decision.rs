//! One turn of the active controller, from its input to a batch that can be appended. It runs off the shard unless it is
//! routine.

use crate::batch::{self, Checked, Rules, TimestampType};
use crate::config::BrokerConfig;
use crate::controller::active::{ActiveController, Then, replay_decided};
use crate::controller::admin::{AdminAnswer, AdminAsk};
use crate::controller::shortage::Urgency;
use crate::controller::{Loss, Record, Sessions};
use crate::limits;
use crate::metadata::{self, State};
use crate::types::{LeaderEpoch, NodeId, Now, Offset, ReturnTo, Timestamp};
use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::Arc;

const OWN_BATCH: Rules = Rules {
    max_message_bytes: i32::MAX as usize,
    record_bytes_max: usize::MAX,
    compacted: false,
    timestamp_type: TimestampType::CreateTime,
    timestamp_before_max_ms: i64::MAX,
    timestamp_after_max_ms: i64::MAX,
    now: Timestamp(0),
    produce_version: 13,
    compressed: batch::Look::Header,
};

/// What the controller is to decide.
pub(super) struct Turn {
    pub(super) now: Now,
    pub(super) epoch: LeaderEpoch,
    pub(super) config: Arc<BrokerConfig>,
    /// The brokers that were lost since the last turn, with their epochs.
    pub(super) losses: Vec<(NodeId, i64, Loss)>,
    pub(super) may_decide_due: bool,
    /// It is decided only if nothing is due.
    pub(super) request: Option<(ReturnTo, AdminAsk)>,
    pub(super) is_disk_full: bool,
}

pub(super) struct Decided {
    /// What a failed append restores.
    pub(super) sessions_before: Sessions,
    pub(super) undecided: Option<(ReturnTo, AdminAsk)>,
    pub(super) effect: Effect,
}

pub(super) enum Effect {
    Nothing,
    /// To a request that changes nothing.
    Response(ReturnTo, AdminAnswer),
    Change(Box<Change>),
}

/// One batch on its way into the log.
pub(super) struct Change {
    /// As it is in the log.
    pub(super) batch: Bytes,
    pub(super) checked: Checked,
    /// The state once it is committed.
    pub(super) after: State,
    pub(super) then: Then,
    /// Log lines for the unclean elections among its records.
    pub(super) unclean: Vec<String>,
    pub(super) events: Vec<millstream_client::internal::Event>,
    /// It is a client's, and must not use the reserve.
    pub(super) can_wait: bool,
}

impl Turn {
    pub(super) fn is_routine(&self, active: &ActiveController) -> bool {
        let mut asks = self.request.iter().map(|(_, ask)| ask);
        self.losses.is_empty()
            && !(self.may_decide_due && active.has_due_decision(self.now))
            && asks.all(|ask| active.is_routine(self.now, ask))
    }

    pub(super) fn run(mut self, active: &mut ActiveController) -> Decided {
        let (now, config) = (self.now, &self.config);
        for (id, epoch, loss) in self.losses {
            active.on_broker_lost(id, epoch, loss);
        }
        let sessions_before = active.sessions.clone();
        let (mut records, mut then) = (Vec::new(), Then::Nothing);
        if self.may_decide_due {
            let pending = active.decide_pending(now);
            (records, then) =
                pending.unwrap_or_else(|| (active.decide_due(now, config), Then::Nothing));
        }
        let is_free = records.is_empty() && matches!(then, Then::Nothing);
        if let Some((from, ask)) = self.request.take_if(|_| is_free) {
            let full_node = self.is_disk_full.then_some(config.node_id);
            active.shortage.update(Vec::from_iter(full_node));
            (records, then) = active.decide_within_limits(now, config, from, ask);
        }
        let effect = match then {
            _ if !records.is_empty() => {
                Effect::Change(Change::of(active, now, self.epoch, records, then))
            }
            Then::Answer(to, response) => Effect::Response(to, response),
            _ => Effect::Nothing,
        };
        Decided {
            sessions_before,
            undecided: self.request,
            effect,
        }
    }
}

impl Change {
    /// The first batch of these records. `then` runs when all are synced and applied.
    pub(super) fn of(
        active: &mut ActiveController,
        now: Now,
        epoch: LeaderEpoch,
        mut records: Vec<Record>,
        mut then: Then,
    ) -> Box<Change> {
        if records.len() > limits::METADATA_BATCH_RECORDS_MAX {
            let mut batches = Vec::new();
            metadata::put_batches(&mut batches, records);
            let mut rest = VecDeque::from(batches);
            records = rest.pop_front().expect("there are records");
            then = Then::GoOn(rest, Box::new(then));
        }
        let mut events = active.take_events(now, &records);
        // The node records its own stop, and the next start elects the leaders again.
        events.retain(|_| !matches!(then, Then::Leave(_)));
        let before = &active.state;
        let mut after = before.clone();
        let unclean = replay_decided(&mut after, &records, epoch, now);
        let can_wait = matches!(&then, Then::Answer(_, answer) if !matches!(answer, AdminAnswer::Broker(_)))
            && Urgency::of(&before.image, &records) == Urgency::CanWait;
        let (end, version) = (before.position.end, before.image.metadata_version());
        let batch = Bytes::from(metadata::encode_batch(
            &records, end, epoch, now.wall, version,
        ));
        active.note_records(now, &records);
        // What is written is checked like anything else: a broken metadata log would be fatal.
        let checked = batch::check([&unplaced(&batch)[..]].into_iter(), batch.len(), &OWN_BATCH)
            .expect("a batch of our own is sound");
        Box::new(Change {
            batch,
            checked,
            after,
            then,
            unclean,
            events,
            can_wait,
        })
    }
}

/// A batch as a producer would send it, without its base offset.
pub(super) fn unplaced(batch: &[u8]) -> Vec<u8> {
    let mut bytes = batch.to_vec();
    bytes[..size_of::<Offset>()].fill(0);
    bytes
}
