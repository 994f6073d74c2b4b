//! The operator's requests. Each lets the cluster run until it is answered.

use super::run::Run;
use super::scenario::Topic;
use crate::several::faults::SECOND_US;
use crate::several::operator::log_dir_change;
use crate::several::replicas::partitions;
use crate::several::transactions::client::{Context, Response, Script, Target};
use millstream::metadata::{Image, NO_LEADER, Resource};
use millstream::types::PartitionIndex;
use millstream::wire::*;
use std::cell::RefCell;
use std::rc::Rc;

/// How long a request waits for a connection.
const CONNECT_US: u64 = SECOND_US;
/// A change is confirmed or refused within this time.
const CHANGE_US_MAX: u64 = 30 * SECOND_US;
/// How long the operator waits for leaders to change. The balancer may have other plans.
const ELECTION_US: u64 = 2 * SECOND_US;
const TIMEOUT_MS: i32 = 1_000;
const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;

type Transmit = Box<dyn Fn(&mut Context<'_, '_>) -> bool>;

/// The state of the operator's request.
#[derive(Default)]
pub enum Call {
    #[default]
    Idle,
    Unsent(Transmit, fn(&Response) -> ErrorCode),
    InFlight(fn(&Response) -> ErrorCode),
    Answered(ErrorCode),
}

/// The client that sends it.
pub struct Admin(pub Rc<RefCell<Call>>);

impl Script for Admin {
    fn poll(&mut self, context: &mut Context<'_, '_>) {
        let call = &mut *self.0.borrow_mut();
        if let Call::Unsent(transmit, decode) = call
            && transmit(context)
        {
            *call = Call::InFlight(*decode);
        }
    }

    fn on_response(&mut self, response: &Response, _context: &mut Context<'_, '_>) {
        let call = &mut *self.0.borrow_mut();
        if let Call::InFlight(decode) = call {
            *call = Call::Answered(decode(response));
        }
    }

    fn on_disconnect(&mut self) {
        self.0.replace(Call::Idle);
    }
}

impl Run<'_> {
    /// Sends a request once. Without a response the result is `REQUEST_TIMED_OUT`.
    fn call(
        &mut self,
        machine: usize,
        (version, body): (i16, impl Body<'static> + 'static),
        decode: fn(&Response) -> ErrorCode,
    ) -> ErrorCode {
        let node = self.scenario.plan.node(machine).0;
        let transmit =
            move |context: &mut Context<'_, '_>| context.send_to(node, version, &body).is_some();
        self.call.replace(Call::Unsent(Box::new(transmit), decode));
        self.wait(CONNECT_US, |run| {
            !matches!(*run.call.borrow(), Call::Unsent(..))
        });
        self.wait(CHANGE_US_MAX, |run| {
            !matches!(*run.call.borrow(), Call::InFlight(_))
        });
        match self.call.take() {
            Call::Answered(error) => error,
            _ => ErrorCode::REQUEST_TIMED_OUT,
        }
    }

    /// Creates a topic.
    pub fn create(&mut self, topic: &Topic) {
        let configs = topic
            .settings
            .iter()
            .map(|(name, value)| CreateTopicConfig {
                name: (*name).into(),
                value: Some(value.clone().into()),
            });
        let request = CreateTopicsRequest {
            topics: vec![CreateTopic {
                name: topic.name.into(),
                num_partitions: 1,
                replication_factor: topic.replicas,
                assignments: Vec::new(),
                configs: configs.collect(),
            }],
            timeout_ms: TIMEOUT_MS,
            validate_only: false,
        };
        self.require(CHANGE_US_MAX, |run| {
            let machine = run.running_machine();
            let error = run.call(machine, (7, request.clone()), |response| {
                response.body::<CreateTopicsResponse<'_>>().topics[0].error_code
            });
            let exists = [ErrorCode::NONE, ErrorCode::TOPIC_ALREADY_EXISTS].contains(&error);
            (!exists).then(|| format!("{} is not created: {error:?}", topic.name))
        });
    }

    /// Sends one change of settings to that node.
    pub fn configure_at(
        &mut self,
        machine: usize,
        resource: &Resource,
        settings: &[(&str, &str)],
    ) -> ErrorCode {
        let configs = settings
            .iter()
            .map(|(name, value)| IncrementalAlterConfigsProperty {
                name: name.to_string().into(),
                config_operation: 0,
                value: Some(value.to_string().into()),
            });
        let request = IncrementalAlterConfigsRequest {
            resources: vec![IncrementalAlterConfigsResource {
                resource_type: resource.kind,
                resource_name: resource.name.clone().into(),
                configs: configs.collect(),
            }],
            validate_only: false,
        };
        let error = self.call(machine, (1, request), |response| {
            let body: IncrementalAlterConfigsResponse<'_> = response.body();
            body.responses[0].error_code
        });
        for (name, value) in settings {
            let key = (resource.clone(), name.to_string());
            match error {
                ErrorCode::NONE => self.confirmed.insert(key, value.to_string()),
                _ => self.confirmed.remove(&key),
            };
        }
        error
    }

    /// Repeats a change of settings until it is confirmed or refused. Returns whether it is confirmed.
    pub fn configure(&mut self, resource: &Resource, settings: &[(&str, &str)]) -> bool {
        let mut error = ErrorCode::NONE;
        self.require(CHANGE_US_MAX, |run| {
            let machine = run.running_machine();
            error = run.configure_at(machine, resource, settings);
            let is_final = [ErrorCode::NONE, ErrorCode::INVALID_CONFIG].contains(&error);
            (!is_final).then(|| format!("{settings:?} of {resource:?} gives {error:?}"))
        });
        error.is_none()
    }

    /// Gives features, topics and groups the settings that they have in `former`.
    pub fn configure_as(&mut self, former: &Image) {
        for feature in ["transaction.version", "share.version"] {
            let level = former.feature(feature);
            self.require(CHANGE_US_MAX, |run| {
                let current = run.image().feature(feature);
                let update = FeatureUpdate {
                    feature: feature.into(),
                    max_version_level: level,
                    upgrade_type: if current < level {
                        UPGRADE
                    } else {
                        SAFE_DOWNGRADE
                    },
                    ..Default::default()
                };
                let request = UpdateFeaturesRequest {
                    feature_updates: vec![update],
                    ..Default::default()
                };
                (current != level).then(|| {
                    let error = run.call(0, (2, request), |response| {
                        response.body::<UpdateFeaturesResponse<'_>>().error_code
                    });
                    format!("{feature} is {current}, not {level}: {error:?}")
                })
            });
        }
        for (resource, settings) in former.configs() {
            if [Resource::TOPIC, Resource::GROUP].contains(&resource.kind) {
                let settings = settings.iter().map(|(name, value)| (&**name, &**value));
                let settings: Vec<_> = settings.collect();
                assert!(
                    self.configure(resource, &settings),
                    "{resource:?} cannot get {settings:?} again"
                );
            }
        }
    }

    /// Sends one DeleteRecords request to the partition's leader, if it has one.
    pub fn delete_records(&mut self, (topic, index): Target, offset: i64) -> ErrorCode {
        let image = self.image();
        let found = image.topic(topic).expect("the topic exists");
        let leader = found.partitions[&PartitionIndex(index)].leader;
        if leader == NO_LEADER {
            return ErrorCode::LEADER_NOT_AVAILABLE;
        }
        let request = DeleteRecordsRequest {
            topics: vec![DeleteRecordsTopic {
                name: topic.into(),
                partitions: vec![DeleteRecordsPartition {
                    partition_index: index,
                    offset,
                }],
            }],
            timeout_ms: TIMEOUT_MS,
        };
        self.call(leader.0 as usize - 1, (2, request), |response| {
            response.body::<DeleteRecordsResponse<'_>>().topics[0].partitions[0].error_code
        })
    }

    /// Begins to move a node's replica to that log directory.
    pub fn move_log(&mut self, machine: usize, (topic, index): Target, log_dir: &'static str) {
        let request = log_dir_change((topic.to_owned(), index), log_dir);
        self.call(machine, (2, request), |_| ErrorCode::NONE);
    }

    /// Makes a node the preferred leader wherever it is in sync, and has it elected.
    pub fn prefer(&mut self, machine: usize) {
        let (node, image) = (self.scenario.plan.node(machine), self.image());
        let topics = image.topics().map(|topic| {
            let own = topic.partitions.iter();
            let own = own.filter(|(_, it)| it.isr.contains(&node) && it.adding.is_empty());
            let partitions = own.map(|(index, partition)| {
                let mut replicas: Vec<i32> = partition.replicas.iter().map(|it| it.0).collect();
                replicas.sort_by_key(|replica| *replica != node.0);
                ReassignablePartition {
                    partition_index: index.0,
                    replicas: Some(replicas),
                }
            });
            ReassignableTopic {
                name: topic.name.to_string().into(),
                partitions: partitions.collect(),
            }
        });
        let request = AlterPartitionReassignmentsRequest {
            topics: topics.collect(),
            ..Default::default()
        };
        self.call(machine, (0, request), |_| ErrorCode::NONE);
        let request = ElectLeadersRequest {
            topic_partitions: None,
            ..Default::default()
        };
        self.wait(ELECTION_US, |run| {
            run.call(machine, (2, request.clone()), |_| ErrorCode::NONE);
            let image = run.image();
            partitions(&image).all(|(.., it)| it.leader == node || it.replicas[0] != node)
        });
    }
}
