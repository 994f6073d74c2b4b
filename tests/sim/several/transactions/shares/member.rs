//! A member of a share group. It fetches from every partition of the topics that it is assigned, so that members compete.

use super::deliveries::{Lock, RecordKey, Verdict};
use super::{QUEUE, Shared};
use crate::history::RecordId;
use crate::records::identify;
use crate::several::TOPIC;
use crate::several::ledger::Phase;
use crate::several::transactions::COORDINATORS;
use crate::several::transactions::client::{Context, Response, Script, Target};
use millstream::batch::{HEADER_BYTES, records, scan, verify};
use millstream::metadata::{OFFSETS_TOPIC_NAME, coordinating_partition};
use millstream::types::Uuid;
use millstream::wire::{ApiKey, ErrorCode, Records};
use millstream_formats::internal::{
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareAcknowledgementBatch,
    ShareFetchPartitionResponse, ShareFetchRequest, ShareFetchResponse, ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse, ShareTopic, ShareTopicPartition,
};
use std::collections::{BTreeMap, BTreeSet};

const HEARTBEAT_US: u64 = 2_000_000;

/// What a partition may answer besides the errors that all clients retry.
const EXPECTED: [ErrorCode; 6] = [
    ErrorCode::FENCED_LEADER_EPOCH,
    ErrorCode::INVALID_RECORD_STATE,
    ErrorCode::INVALID_REQUEST,
    ErrorCode::LEADER_NOT_AVAILABLE,
    // From a partition whose state is not initialized yet.
    ErrorCode::UNKNOWN_SERVER_ERROR,
    ErrorCode::UNKNOWN_TOPIC_ID,
];

/// See the module.
pub struct Member {
    group: usize,
    id: String,
    shared: Shared,
    epoch: i32,
    heartbeat_us: u64,
    topics: BTreeSet<Uuid>,
    /// It stays with a leader until that fails it.
    leaders: BTreeMap<Target, i32>,
    /// By broker.
    sessions: BTreeMap<i32, Session>,
    in_flight: Option<InFlight>,
    /// The brokers that may still take a request from a lost connection, which then uses up an epoch of the next session.
    strays: BTreeSet<i32>,
}

struct Session {
    number: u64,
    epoch: i32,
    held: BTreeMap<(Target, i64), Held>,
}

#[derive(Clone, Copy)]
struct Held {
    delivery_count: i16,
    verdict: Verdict,
    is_readable: bool,
    due_us: u64,
}

struct InFlight {
    node: i32,
    target: Target,
    verdicts: Vec<(i64, Held)>,
    /// The partitions that the broker led and knew to lead, with their epochs.
    led: BTreeMap<Target, i32>,
}

impl Member {
    pub fn new(group: usize, number: u64, shared: Shared) -> Member {
        Member {
            group,
            id: format!("member-{number}"),
            shared,
            epoch: 0,
            heartbeat_us: 0,
            topics: BTreeSet::new(),
            leaders: BTreeMap::new(),
            sessions: BTreeMap::new(),
            in_flight: None,
            strays: BTreeSet::new(),
        }
    }

    fn key(&self, target: Target, offset: i64) -> RecordKey {
        (self.group, target, offset)
    }

    fn group_name(&self) -> String {
        self.shared.borrow().groups[self.group].name.clone()
    }

    fn heartbeat(&mut self, context: &mut Context<'_, '_>) -> bool {
        let group = self.group_name();
        let coordinator = coordinating_partition(&group, COORDINATORS).0;
        let request = ShareGroupHeartbeatRequest {
            group_id: group.into(),
            member_id: self.id.clone().into(),
            member_epoch: self.epoch,
            rack_id: None,
            subscribed_topic_names: Some(vec![TOPIC.into(), QUEUE.into()]),
        };
        let pause_us = if self.topics.len() < 2 {
            150_000
        } else {
            HEARTBEAT_US
        };
        self.heartbeat_us = context.stage.now_us + pause_us;
        let sent = context.send((OFFSETS_TOPIC_NAME, coordinator), 1, &request);
        sent.is_some()
    }

    fn on_heartbeat(&mut self, response: &Response, context: &mut Context<'_, '_>) {
        let body: ShareGroupHeartbeatResponse<'_> = response.body();
        match body.error_code {
            ErrorCode::NONE => self.epoch = body.member_epoch,
            ErrorCode::FENCED_MEMBER_EPOCH | ErrorCode::UNKNOWN_MEMBER_ID => self.epoch = 0,
            error => assert!(context.retries(error), "a heartbeat: {body:?}"),
        }
        let assigned = body.assignment.iter().flat_map(|it| &it.topic_partitions);
        self.topics.extend(assigned.map(|topic| topic.topic_id));
    }

    fn targets(&self, context: &Context<'_, '_>) -> Vec<Target> {
        let topics = [TOPIC, QUEUE].into_iter().filter_map(|name| {
            let topic = context.ledger.image.topic(name)?;
            let count = topic.partitions.len() as i32;
            self.topics.contains(&topic.id).then_some((name, count))
        });
        let targets = topics.flat_map(|(name, count)| (0..count).map(move |index| (name, index)));
        targets.collect()
    }

    /// The next request, and whether it only renews: the verdicts that are due for one partition, or else none.
    fn next_request(&mut self, context: &mut Context<'_, '_>) -> Option<(InFlight, bool)> {
        let (now_us, targets) = (context.stage.now_us, self.targets(context));
        let due = self.sessions.iter().flat_map(|(node, session)| {
            let due = session
                .held
                .iter()
                .filter(|(_, held)| held.due_us <= now_us);
            due.map(|((target, offset), held)| (*node, *target, *offset, *held))
        });
        let due: Vec<_> = due.collect();
        let (node, target, renews) = match due.is_empty() {
            true if targets.is_empty() => return None,
            true => {
                let target = *context.stage.random.pick(&targets);
                let known = self.leaders.get(&target).copied();
                let node = known.or(context.leader(target).map(|(node, _)| node))?;
                self.leaders.insert(target, node);
                (node, target, false)
            }
            false => {
                let (node, target, _, held) = *context.stage.random.pick(&due);
                (node, target, held.verdict == Verdict::Renew)
            }
        };
        let verdicts = due.iter().filter(|(at, of, _, held)| {
            (*at, *of) == (node, target) && (held.verdict == Verdict::Renew) == renews
        });
        let view = &context.ledger.views[node as usize - 1];
        // A broker that knows the queue knows the group's settings, too.
        view.epochs.get(&(topic_id(context, (QUEUE, 0)), 0))?;
        let led = targets.iter().filter_map(|target| {
            let (leader, epoch) = context.leader(*target)?;
            let known = view.epoch((topic_id(context, *target), target.1));
            (leader == node && known == epoch).then_some((*target, epoch))
        });
        let request = InFlight {
            node,
            target,
            verdicts: verdicts
                .map(|(.., offset, held)| (*offset, *held))
                .collect(),
            led: led.collect(),
        };
        Some((request, renews))
    }

    /// Returns whether there was a connection to send it on.
    fn send(&self, request: &InFlight, renews: bool, context: &mut Context<'_, '_>) -> bool {
        let batches = request
            .verdicts
            .iter()
            .map(|(offset, held)| ShareAcknowledgementBatch {
                first_offset: *offset,
                last_offset: *offset,
                acknowledge_types: vec![held.verdict as i8],
            });
        let partition = ShareTopicPartition {
            partition_index: request.target.1,
            acknowledgement_batches: batches.collect(),
        };
        let topic = ShareTopic {
            topic_id: topic_id(context, request.target),
            partitions: vec![partition].into(),
        };
        let (group_id, member_id) = (Some(self.group_name().into()), Some(self.id.clone().into()));
        let share_session_epoch = self.sessions.get(&request.node).map_or(0, |it| it.epoch);
        let random = &mut *context.stage.random;
        if renews || !request.verdicts.is_empty() && random.one_in(2) {
            let body = ShareAcknowledgeRequest {
                group_id,
                member_id,
                share_session_epoch,
                is_renew_ack: renews,
                topics: vec![topic].into(),
            };
            return context.send_to(request.node, 2, &body).is_some();
        }
        let body = ShareFetchRequest {
            group_id,
            member_id,
            share_session_epoch,
            max_wait_ms: *random.pick(&[0, 100, 300]),
            min_bytes: 1,
            max_bytes: random.magnitude(200, 20_000) as i32,
            max_records: random.between(1, 20) as i32,
            batch_size: random.between(1, 20) as i32,
            share_acquire_mode: i8::from(random.one_in(2)),
            topics: vec![topic].into(),
            ..Default::default()
        };
        context.send_to(request.node, 2, &body).is_some()
    }

    /// Returns whether the request's session goes on.
    fn on_session_result(
        &mut self,
        request: &InFlight,
        error: ErrorCode,
        sent_us: u64,
        context: &mut Context<'_, '_>,
    ) -> bool {
        if error == ErrorCode::SHARE_SESSION_NOT_FOUND
            || error == ErrorCode::INVALID_SHARE_SESSION_EPOCH && self.strays.remove(&request.node)
        {
            self.sessions.remove(&request.node);
            return false;
        }
        assert_eq!(error, ErrorCode::NONE);
        let session = self.sessions.get_mut(&request.node).expect("it is open");
        session.epoch += 1;
        let epoch = |target| context.leader(target).map(|(_, epoch)| epoch);
        let mut shared = self.shared.borrow_mut();
        shared.on_session_alive(session.number, sent_us, epoch);
        true
    }

    fn succeeds(
        &mut self,
        target: Target,
        error: ErrorCode,
        context: &mut Context<'_, '_>,
    ) -> bool {
        if !error.is_none() {
            assert!(
                context.retries(error) || EXPECTED.contains(&error),
                "{target:?}: {error:?}"
            );
            self.leaders.remove(&target);
        }
        error.is_none()
    }

    fn on_acknowledged(
        &mut self,
        request: &InFlight,
        error: ErrorCode,
        sent_us: u64,
        context: &mut Context<'_, '_>,
    ) {
        if !self.succeeds(request.target, error, context) {
            return context.count("acknowledgements refused");
        }
        let session = self.sessions[&request.node].number;
        for (offset, held) in &request.verdicts {
            let key = self.key(request.target, *offset);
            self.shared
                .borrow_mut()
                .check_readable(key, held.is_readable);
            self.shared.borrow_mut().on_answer(
                key,
                session,
                (held.verdict, held.delivery_count),
                (sent_us, context.stage.now_us),
            );
            context.count(match held.verdict {
                Verdict::Gap => "gaps",
                Verdict::Accept => "records accepted",
                Verdict::Release => "records released",
                Verdict::Reject => "records rejected",
                Verdict::Renew => "records renewed",
            });
        }
    }

    fn on_records(
        &mut self,
        request: &InFlight,
        target: Target,
        (response, result): (&Response, &ShareFetchPartitionResponse<'_>),
        context: &mut Context<'_, '_>,
    ) {
        let Records::Range { start, length } = result.records else {
            panic!("no records in {result:?}")
        };
        let (ids, markers, is_corrupt) = record_ids(&response.frame[start..start + length]);
        let has_damage = context.history.has_damage;
        assert!(
            has_damage || !is_corrupt,
            "a share consumer is sent a corrupt batch of {target:?}"
        );
        let may_be_gap = target.0 == TOPIC && context.history.is_compacted && !is_corrupt;
        let group = self.shared.borrow().groups[self.group].clone();
        let (sent_us, now_us) = (response.asked.sent_us, context.stage.now_us);
        let session = self.sessions.get_mut(&request.node).expect("it is open");
        let epoch = request.led.get(&target).copied();
        let epoch = epoch.filter(|epoch| context.leader(target) == Some((request.node, *epoch)));
        let lock = epoch.map(|leader_epoch| Lock {
            session: session.number,
            leader_epoch,
            until_us: sent_us + group.lock_ms * 1000,
        });
        let is_faulty = context.ledger.phase == Phase::Running;
        let work_us = match context.stage.random.below(10) {
            _ if !is_faulty => 0,
            0 => context.stage.random.below(2_000 * group.lock_ms),
            1..=3 => context.stage.random.below(800_000),
            _ => 0,
        };
        for range in &result.acquired_records {
            let delivery_count = range.delivery_count;
            assert!(
                (1..=group.delivery_limit as i16).contains(&delivery_count),
                "{target:?}: {range:?}"
            );
            for offset in range.first_offset..=range.last_offset {
                let (key, id) = ((self.group, target, offset), ids.get(&offset).copied());
                context.stage.note(format_args!(
                    "{} acquires {key:?} from {}, attempt {delivery_count}, {lock:?}",
                    self.id, request.node
                ));
                match id {
                    Some(id) if target.0 == TOPIC && group.is_read_committed => {
                        let transaction = id.producer as usize;
                        context
                            .history
                            .on_visible(transaction, "an acquired record");
                    }
                    Some(_) => {}
                    None => assert!(
                        may_be_gap || has_damage || markers.contains(&offset),
                        "{key:?} is acquired without a record"
                    ),
                }
                let mut shared = self.shared.borrow_mut();
                shared.on_delivery(key, id, lock, (sent_us, now_us));
                let is_marker = markers.contains(&offset)
                    || context.history.exposed_markers.contains(&(target, offset));
                let is_readable = id.is_some() || may_be_gap || is_marker;
                if !is_readable {
                    shared.on_unreadable(key);
                }
                if delivery_count > 1 {
                    context.count("records redelivered");
                }
                let verdict = match context.stage.random.below(20) {
                    // As Kafka's consumer does.
                    _ if id.is_none() && is_corrupt => Verdict::Reject,
                    _ if id.is_none() => Verdict::Gap,
                    0..=3 if is_faulty => Verdict::Release,
                    4..=5 if is_faulty => Verdict::Reject,
                    6 if is_faulty => Verdict::Renew,
                    _ => Verdict::Accept,
                };
                let held = Held {
                    delivery_count,
                    verdict,
                    is_readable,
                    due_us: now_us + work_us,
                };
                session.held.insert((target, offset), held);
            }
        }
    }
}

impl Script for Member {
    fn poll(&mut self, context: &mut Context<'_, '_>) {
        let now_us = context.stage.now_us;
        let takes_turn = {
            let shared = self.shared.borrow();
            let group = &shared.groups[self.group];
            shared.is_set_up
                && group.start_us <= now_us
                && (group.idle_percent == 0 || !context.stage.random.percent(group.idle_percent))
        };
        if !takes_turn || self.heartbeat_us <= now_us && self.heartbeat(context) {
            return;
        }
        let Some((request, renews)) = self.next_request(context) else {
            return;
        };
        if !self.send(&request, renews, context) {
            // The connection is gone, and its session with it.
            self.sessions.remove(&request.node);
            self.leaders.remove(&request.target);
            return;
        }
        let mut shared = self.shared.borrow_mut();
        let session = self
            .sessions
            .entry(request.node)
            .or_insert_with(|| Session {
                number: shared.open_session(),
                epoch: 0,
                held: BTreeMap::new(),
            });
        for (offset, held) in &request.verdicts {
            let key = (self.group, request.target, *offset);
            context
                .stage
                .note(format_args!("{}: {:?} {key:?}", self.id, held.verdict));
            shared.on_verdict(key, session.number, held.verdict);
            session.held.remove(&(request.target, *offset));
            if renews {
                let next = Held {
                    verdict: Verdict::Accept,
                    due_us: now_us + context.stage.random.below(1_500_000),
                    ..*held
                };
                session.held.insert((request.target, *offset), next);
            }
        }
        self.in_flight = Some(request);
    }

    fn on_response(&mut self, response: &Response, context: &mut Context<'_, '_>) {
        let Some(request) = self.in_flight.take() else {
            return self.on_heartbeat(response, context);
        };
        let sent_us = response.asked.sent_us;
        if response.asked.key == ApiKey::SHARE_ACKNOWLEDGE {
            let body: ShareAcknowledgeResponse<'_> = response.body();
            if self.on_session_result(&request, body.error_code, sent_us, context) {
                let error = body.responses[0].partitions[0].error_code;
                self.on_acknowledged(&request, error, sent_us, context);
            }
            return;
        }
        let body: ShareFetchResponse<'_> = response.body();
        if !self.on_session_result(&request, body.error_code, sent_us, context) {
            return;
        }
        let mut is_answered = request.verdicts.is_empty();
        for topic in &body.responses {
            let is_queue = topic.topic_id == topic_id(context, (QUEUE, 0));
            for result in &topic.partitions {
                let target = (if is_queue { QUEUE } else { TOPIC }, result.partition_index);
                if target == request.target && !std::mem::replace(&mut is_answered, true) {
                    self.on_acknowledged(&request, result.acknowledge_error_code, sent_us, context);
                }
                if self.succeeds(target, result.error_code, context) {
                    self.on_records(&request, target, (response, result), context);
                }
            }
        }
        assert!(is_answered, "no result for the acknowledgements: {body:?}");
    }

    fn on_disconnect(&mut self) {
        let Some(request) = self.in_flight.take() else {
            return;
        };
        self.sessions.remove(&request.node);
        self.strays.insert(request.node);
        self.leaders.retain(|_, leader| *leader != request.node);
        for (offset, _) in request.verdicts {
            let key = self.key(request.target, offset);
            self.shared.borrow_mut().on_stray_verdict(key);
        }
    }
}

fn topic_id(context: &Context<'_, '_>, (topic, _): Target) -> Uuid {
    context.ledger.image.topic(topic).expect("it is set up").id
}

/// The records of intact data batches by offset, the offsets of intact markers, and whether there are bytes outside intact batches.
fn record_ids(bytes: &[u8]) -> (BTreeMap<i64, RecordId>, BTreeSet<i64>, bool) {
    let (mut ids, mut markers, mut intact_bytes) = (BTreeMap::new(), BTreeSet::new(), 0);
    for (position, header) in scan(bytes) {
        if verify(&bytes[position..position + header.size()]).is_err() {
            continue;
        }
        intact_bytes += header.size();
        if header.is_control() {
            markers.insert(header.base_offset.0);
            continue;
        }
        for record in records(&bytes[position + HEADER_BYTES..position + header.size()]) {
            let record = record.expect("a valid record");
            let id = identify(record.value.expect("a value"));
            ids.insert(header.offset_of(&record).0, id);
        }
    }
    (ids, markers, intact_bytes < bytes.len())
}
