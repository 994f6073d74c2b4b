//! The producer id and the current transaction.
//!
//! With `transaction.version` 2 (KIP-890) a Produce adds its partition to the transaction, and every commit bumps
//! the epoch. Before that, partitions are added with AddPartitionsToTxn.

use super::ProducerConfig;
use super::batch::Origin;
use crate::coordinator::{Coordinator, Key};
use crate::error::check;
use crate::routing::Route;
use crate::{Connection, NEWEST, Response, Result, Transport};
use millstream_formats::wire::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopic, ApiKey,
    EndTxnRequest, EndTxnResponse, ErrorCode, InitProducerIdRequest, InitProducerIdResponse,
};
use std::collections::BTreeSet;

/// The last versions that do not imply `transaction.version` 2.
const PRODUCE_V1_CAP: i16 = 11;
const END_TXN_V1_CAP: i16 = 4;
/// Later versions are for brokers.
const ADD_PARTITIONS_CAP: i16 = 3;

pub(super) struct Transactions {
    pub(super) coordinator: Coordinator,
    transactional_id: Option<String>,
    timeout_ms: i32,
    /// The id and epoch: -1 without idempotence, `None` until InitProducerId succeeds.
    pub(super) producer: Option<(i64, i16)>,
    adds_explicitly: bool,
    to_add: BTreeSet<usize>,
    added: BTreeSet<usize>,
    /// When the commit in progress was requested.
    pub(super) commit_ns: Option<u64>,
}

impl Transactions {
    pub(super) fn new(config: &ProducerConfig) -> Transactions {
        let transactional_id = config.transactional_id.clone();
        Transactions {
            coordinator: Coordinator::new(
                transactional_id
                    .clone()
                    .map_or(Key::AnyBroker, Key::Transaction),
            ),
            producer: (!config.is_idempotent).then_some((-1, -1)),
            transactional_id,
            timeout_ms: config.transaction_timeout_ms,
            adds_explicitly: false,
            to_add: BTreeSet::new(),
            added: BTreeSet::new(),
            commit_ns: None,
        }
    }

    pub(super) fn origin(&self, sequence: i32) -> Origin {
        let (id, epoch) = self.producer.unwrap_or((-1, -1));
        Origin {
            id,
            epoch,
            sequence: if id < 0 { -1 } else { sequence },
            is_transactional: self.transactional_id.is_some(),
        }
    }

    pub(super) fn produce_cap(&self) -> i16 {
        if self.adds_explicitly {
            PRODUCE_V1_CAP
        } else {
            NEWEST
        }
    }

    pub(super) fn add_partition(&mut self, partition: usize) {
        if !self.may_send(partition) {
            self.to_add.insert(partition);
        }
    }

    pub(super) fn may_send(&self, partition: usize) -> bool {
        !self.adds_explicitly || self.added.contains(&partition)
    }

    /// `is_flushed` means that every appended record has been acknowledged.
    pub(super) fn poll(
        &mut self,
        now_ns: u64,
        is_flushed: bool,
        route: &Route,
        transport: &mut dyn Transport,
    ) -> Result<()> {
        let may_commit = self.commit_ns.is_some() && is_flushed;
        if self.producer.is_some() && self.to_add.is_empty() && !may_commit {
            return Ok(());
        }
        let Some(connection) = self
            .coordinator
            .acquire(now_ns, &route.brokers, transport)?
        else {
            return Ok(());
        };
        let Some((producer_id, producer_epoch)) = self.producer else {
            return self.request_id(connection);
        };
        let transactional_id = self.transactional_id.as_deref().unwrap_or_default().into();
        if may_commit {
            let request = EndTxnRequest {
                transactional_id,
                producer_id,
                producer_epoch,
                committed: true,
            };
            return connection.send(
                &request,
                if self.adds_explicitly {
                    END_TXN_V1_CAP
                } else {
                    NEWEST
                },
            );
        }
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: transactional_id,
            v3_and_below_producer_id: producer_id,
            v3_and_below_producer_epoch: producer_epoch,
            v3_and_below_topics: vec![AddPartitionsToTxnTopic {
                name: route.topic.as_str().into(),
                partitions: self.to_add.iter().map(|index| *index as i32).collect(),
            }],
            ..Default::default()
        };
        connection.send(&request, ADD_PARTITIONS_CAP)
    }

    pub(super) fn request_id(&mut self, connection: &mut Connection) -> Result<()> {
        let id = self.transactional_id.as_deref();
        let level = connection
            .versions()
            .finalized_feature("transaction.version");
        self.adds_explicitly = id.is_some() && level.unwrap_or(0) < 2;
        let request = InitProducerIdRequest {
            transactional_id: id.map(Into::into),
            transaction_timeout_ms: self.timeout_ms,
            ..Default::default()
        };
        connection.send(&request, NEWEST)
    }

    /// If the response completes a commit, returns when that was requested.
    pub(super) fn handle_response(&mut self, response: Response<'_>) -> Result<Option<u64>> {
        self.coordinator.handle_response(response)?;
        match response.api {
            ApiKey::INIT_PRODUCER_ID => {
                let body: InitProducerIdResponse = response.body()?;
                check(body.error_code, None, || "get a producer id".into())?;
                self.producer = Some((body.producer_id, body.producer_epoch));
            }
            ApiKey::ADD_PARTITIONS_TO_TXN => {
                let topics = response
                    .body::<AddPartitionsToTxnResponse>()?
                    .results_by_topic_v3_and_below;
                for result in topics.iter().flat_map(|topic| &topic.results_by_partition) {
                    let (index, code) = (result.partition_index, result.partition_error_code);
                    if code != ErrorCode::OPERATION_NOT_ATTEMPTED {
                        check(code, None, || {
                            format!("add partition {index} to a transaction")
                        })?;
                        self.added.extend(self.to_add.take(&(index as usize)));
                    }
                }
            }
            ApiKey::END_TXN => {
                let body: EndTxnResponse = response.body()?;
                check(body.error_code, None, || "commit a transaction".into())?;
                if body.producer_id >= 0 {
                    self.producer = Some((body.producer_id, body.producer_epoch));
                }
                self.added.clear();
                return Ok(self.commit_ns.take());
            }
            _ => {}
        }
        Ok(None)
    }
}
