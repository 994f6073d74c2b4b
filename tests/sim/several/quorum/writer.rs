//! A client that changes the metadata at any node: client quotas, and with brokers also topics and producer ids.

use super::connections::Connections;
use super::ledger::Ledger;
use crate::conversation::Answer;
use crate::network::Told;
use crate::several::plan::Plan;
use crate::world::{Actor, Stage};
use millstream::wire::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse, AlterClientQuotasRequest,
    AlterClientQuotasResponse, AlterQuota, AlterQuotaEntry, ApiKey, CreateTopic,
    CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
    ErrorCode, QuotaEntityPart,
};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

/// How many of its quotas a writer keeps before it removes the oldest.
const QUOTAS_KEPT: usize = 4;
const IN_FLIGHT_MAX: usize = 3;

/// Errors that leave the outcome open. The last four are of brokers that come and go, or that forward a request twice.
const EXPECTED_ERRORS: [ErrorCode; 6] = [
    ErrorCode::NOT_CONTROLLER,
    ErrorCode::REQUEST_TIMED_OUT,
    ErrorCode::INVALID_REPLICATION_FACTOR,
    ErrorCode::STALE_BROKER_EPOCH,
    ErrorCode::TOPIC_ALREADY_EXISTS,
    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
];

#[derive(Clone)]
struct Item {
    name: String,
    /// It was created through a broker, whose second attempt may create it again after its removal.
    is_forwarded: bool,
}

#[derive(Default)]
struct Change {
    created: Option<Item>,
    removed: Option<Item>,
    is_forwarded: bool,
}

/// The acknowledged items that are not being removed yet.
#[derive(Default)]
struct Items {
    quotas: VecDeque<Item>,
    topics: VecDeque<Item>,
}

pub struct Writer {
    id: usize,
    timeout_us: u64,
    creates_topics: bool,
    requests: u64,
    items: Items,
    connections: Connections<Change>,
    ledger: Rc<RefCell<Ledger>>,
}

impl Writer {
    pub fn new(id: usize, plan: &Plan, ledger: Rc<RefCell<Ledger>>) -> Writer {
        Writer {
            id,
            timeout_us: plan.timeout_us,
            creates_topics: plan.theme.is_of_quorum() && !plan.brokers.is_empty(),
            requests: 0,
            items: Items::default(),
            connections: Connections::new("writer", plan, true),
            ledger,
        }
    }

    fn send(&mut self, stage: &mut Stage<'_>) {
        let mut ledger = self.ledger.borrow_mut();
        let Some(connection) = self.connections.pick(IN_FLIGHT_MAX, &ledger, stage) else {
            return;
        };
        self.requests += 1;
        let item = Item {
            name: format!("item-{}-{}", self.id, self.requests),
            is_forwarded: !connection.is_controller(),
        };
        let conversation = &mut connection.conversation;
        let mut change = Change {
            is_forwarded: item.is_forwarded,
            ..Change::default()
        };
        let timeout_ms = (2 * self.timeout_us / 1_000) as i32;
        let broker = ledger
            .head()
            .and_then(|head| head.image.brokers().next().cloned());
        match (stage.random.below(8), broker) {
            (0, Some(broker)) if !item.is_forwarded => {
                let request = AllocateProducerIdsRequest {
                    broker_id: broker.id.0,
                    broker_epoch: broker.epoch,
                };
                conversation.ask(stage, 0, &request, 0, change);
            }
            (1, _) if self.items.topics.len() > 1 => {
                let topic = self.items.topics.pop_front().expect("just counted");
                ledger.removing(&topic.name);
                let request = DeleteTopicsRequest {
                    topic_names: vec![topic.name.clone().into()],
                    timeout_ms,
                    ..Default::default()
                };
                change.removed = Some(topic);
                conversation.ask(stage, 5, &request, 0, change);
            }
            (1, _) if self.creates_topics && !ledger.is_healing => {
                let request = CreateTopicsRequest {
                    topics: vec![CreateTopic {
                        name: item.name.clone().into(),
                        num_partitions: 1,
                        replication_factor: stage.random.between(1, 2) as i16,
                        ..Default::default()
                    }],
                    timeout_ms,
                    validate_only: false,
                };
                change.created = Some(item);
                conversation.ask(stage, 7, &request, 0, change);
            }
            // At a deposed leader that lacks the item, this looks like no change.
            (2, _) if !self.items.quotas.is_empty() => {
                let newest = self.items.quotas.pop_back().expect("just counted");
                ledger.removing(&newest.name);
                let request = AlterClientQuotasRequest {
                    entries: vec![quota_entry(&newest, true)],
                    validate_only: false,
                };
                change.removed = Some(newest);
                conversation.ask(stage, 1, &request, 0, change);
            }
            _ => {
                let mut entries = vec![quota_entry(&item, false)];
                if self.items.quotas.len() > QUOTAS_KEPT {
                    let oldest = self.items.quotas.pop_front().expect("just counted");
                    ledger.removing(&oldest.name);
                    entries.push(quota_entry(&oldest, true));
                    change.removed = Some(oldest);
                }
                change.created = Some(item);
                let request = AlterClientQuotasRequest {
                    entries,
                    validate_only: false,
                };
                conversation.ask(stage, 1, &request, 0, change);
            }
        }
    }
}

/// A request that removes a quota which never existed.
pub fn needless_removal() -> AlterClientQuotasRequest<'static> {
    let item = Item {
        name: "absent".into(),
        is_forwarded: false,
    };
    AlterClientQuotasRequest {
        entries: vec![quota_entry(&item, true)],
        validate_only: false,
    }
}

fn quota_entry(item: &Item, remove: bool) -> AlterQuotaEntry<'static> {
    AlterQuotaEntry {
        entity: vec![QuotaEntityPart {
            entity_type: "client-id".into(),
            entity_name: Some(item.name.clone().into()),
        }],
        ops: vec![AlterQuota {
            key: "producer_byte_rate".into(),
            value: 1024.0,
            remove,
        }],
    }
}

impl Items {
    /// Returns whether the change is acknowledged.
    fn on_response(&mut self, answer: &Answer<Change>, ledger: &mut Ledger) -> bool {
        let (error, items) = match answer.asked.key {
            ApiKey::ALTER_CLIENT_QUOTAS => {
                let entries = answer.body::<AlterClientQuotasResponse<'_>>().entries;
                let error = entries[0].error_code;
                assert!(
                    entries.iter().all(|entry| entry.error_code == error),
                    "{entries:?}"
                );
                (error, &mut self.quotas)
            }
            ApiKey::CREATE_TOPICS => {
                let response: CreateTopicsResponse<'_> = answer.body();
                (response.topics[0].error_code, &mut self.topics)
            }
            ApiKey::DELETE_TOPICS => {
                let response: DeleteTopicsResponse<'_> = answer.body();
                let error = response.responses[0].error_code;
                assert!(
                    answer.asked.what.is_forwarded
                        || error != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                    "a controller does not know a topic whose creation was acknowledged"
                );
                (error, &mut self.topics)
            }
            _ => {
                let response: AllocateProducerIdsResponse = answer.body();
                if response.error_code.is_none() {
                    let start = response.producer_id_start;
                    ledger.allocated(start..start + i64::from(response.producer_id_len));
                }
                (response.error_code, &mut self.quotas)
            }
        };
        if !error.is_none() {
            // A single controller reports a full disk.
            let is_expected =
                EXPECTED_ERRORS.contains(&error) || error == ErrorCode::KAFKA_STORAGE_ERROR;
            assert!(is_expected, "{}: {}", answer.asked.key.name(), error.name());
            return false;
        }
        let change = &answer.asked.what;
        if let Some(item) = &change.created {
            ledger.created(&item.name);
            items.push_back(item.clone());
        }
        if let Some(item) = change.removed.as_ref().filter(|item| !item.is_forwarded) {
            ledger.removed(&item.name);
        }
        ledger.count("acknowledged changes");
        if matches!(
            answer.asked.key,
            ApiKey::CREATE_TOPICS | ApiKey::DELETE_TOPICS
        ) {
            ledger.count("topic changes");
        }
        true
    }
}

impl Actor for Writer {
    fn told(&mut self, told: Told, stage: &mut Stage<'_>) {
        self.connections.told(told, stage, |answer| {
            let mut ledger = self.ledger.borrow_mut();
            let is_acknowledged = self.items.on_response(answer, &mut ledger);
            if is_acknowledged && ledger.is_healing {
                ledger.served_writers.insert(self.id);
            }
            is_acknowledged
        });
    }

    fn timer(&mut self, _name: u64, stage: &mut Stage<'_>) {
        self.send(stage);
        let pause_us = match stage.random.below(4) {
            0 => stage.random.magnitude(10, 10_000),
            _ => stage.random.below(3 * self.timeout_us / 2),
        };
        stage.after(pause_us, 0);
    }
}
