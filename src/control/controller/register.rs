//! BrokerRegistration and UnregisterBroker: who belongs to the cluster.

use super::{Answer, Cluster, Draft, Record, Sessions, refused};
use crate::metadata::{
    Broker, BrokerEvent, Decision, METADATA_VERSION, Refusal, change_partitions, register_broker,
    registered_endpoints, registered_features, versions,
};
use crate::mutation::{Mutation, planted};
use crate::types::{NodeId, Now, Offset, Uuid};
use crate::wire::{BrokerRegistrationRequest, ErrorCode};

/// A broker that wants to belong to the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Registration {
    /// The cluster that its directories belong to.
    pub cluster_id: String,
    /// The epoch that it stopped in cleanly, -1 if it did not.
    pub previous_epoch: i64,
    /// Whether it comes from a cluster on ZooKeeper.
    pub is_migrating: bool,
    /// The broker, fenced and with epoch -1.
    pub broker: Broker,
}

impl From<&BrokerRegistrationRequest<'_>> for Registration {
    fn from(request: &BrokerRegistrationRequest<'_>) -> Registration {
        Registration {
            cluster_id: request.cluster_id.to_string(),
            previous_epoch: request.previous_broker_epoch,
            is_migrating: request.is_migrating_zk_broker,
            broker: Broker {
                id: NodeId(request.broker_id),
                incarnation: request.incarnation_id,
                epoch: -1,
                endpoints: registered_endpoints(&request.listeners),
                features: registered_features(&request.features),
                rack: request.rack.as_ref().map(|rack| rack.to_string()),
                fenced: true,
                in_controlled_shutdown: false,
                log_dirs: request.log_dirs.clone(),
                cordoned_log_dirs: None,
            },
        }
    }
}

impl Cluster<'_> {
    /// Registers a broker; the answer is its epoch. `end` is where the log ends.
    ///
    /// A process that registers again keeps its epoch. A new one gets the offset of this decision's first
    /// record; it first gives up what its predecessor led or held in sync, and its own registration comes
    /// last, so that a controller that fails in between is asked again.
    pub fn register(
        &self,
        sessions: &mut Sessions,
        now: Now,
        end: Offset,
        asked: &Registration,
    ) -> Answer<i64> {
        if let Err(why) = self.check_registration(sessions, now, asked) {
            return refused(why);
        }
        let mut broker = asked.broker.clone();
        let id = broker.id;
        let known = self.image.broker(id);
        let version = self.image.metadata_version();
        if let Some(same) = known.filter(|it| it.incarnation == broker.incarnation) {
            broker.epoch = same.epoch;
            broker.fenced = same.fenced;
            broker.in_controlled_shutdown = same.in_controlled_shutdown;
            broker.cordoned_log_dirs = same.cordoned_log_dirs.clone();
            if !sessions.is_live(id, same.epoch, now) {
                sessions.begin(id, same.epoch, end.0, now);
            }
            return Decision {
                records: vec![register_broker(&broker, version)],
                outcome: Ok(same.epoch),
            };
        }
        // Replicas in a log directory that is gone come back empty, whatever the other directories say.
        let was_clean = known.is_some_and(|known| {
            known.epoch == asked.previous_epoch && !has_other_directory(known, &broker)
        }) || planted(Mutation::OwnShutdownAssumedClean) && id == self.rules.node
            || planted(Mutation::LostLogElected)
                && known.is_some_and(|known| has_other_directory(known, &broker));
        let event = match was_clean {
            true => BrokerEvent::Leaves(id),
            false => BrokerEvent::StoppedUncleanly(id),
        };
        broker.epoch = end.0;
        let mut draft = Draft::new(self.image);
        draft.after(self.rules, event);
        let mut records = draft.records;
        let registered_at = end.0 + records.len() as i64;
        records.push(register_broker(&broker, version));
        sessions.begin(id, broker.epoch, registered_at, now);
        if !was_clean {
            sessions.note_unclean_shutdown(id);
        }
        Decision {
            records,
            outcome: Ok(broker.epoch),
        }
    }

    /// Forgets a broker that will not come back. Others lead what it led, where they can.
    pub fn unregister(&self, sessions: &mut Sessions, id: NodeId) -> Answer<()> {
        let decision =
            crate::metadata::unregister_broker_with(self.image, sessions.own, id, &|topic| {
                self.is_unclean(topic)
            });
        if decision.outcome.is_ok() {
            sessions.end(id);
        }
        decision
    }

    /// What becomes of the partitions after something happened to a broker.
    pub(super) fn after(&self, event: BrokerEvent) -> Vec<Record> {
        change_partitions(self.image, event, &|topic| self.is_unclean(topic))
    }

    /// INCONSISTENT_CLUSTER_ID, DUPLICATE_BROKER_REGISTRATION, BROKER_ID_NOT_REGISTERED,
    /// INVALID_REGISTRATION, UNSUPPORTED_VERSION.
    fn check_registration(
        &self,
        sessions: &Sessions,
        now: Now,
        asked: &Registration,
    ) -> Result<(), Refusal> {
        let broker = &asked.broker;
        if asked.cluster_id != self.rules.cluster_id {
            return Err(Refusal::new(
                ErrorCode::INCONSISTENT_CLUSTER_ID,
                format!(
                    "Expected cluster ID {}, but got cluster ID {}",
                    self.rules.cluster_id, asked.cluster_id
                ),
            ));
        }
        // Negative ids mean "no leader" and "leader unchanged" in the metadata log.
        if broker.id.0 < 0 {
            return Err(Refusal::new(
                ErrorCode::INVALID_REGISTRATION,
                format!("Broker ID {} is negative", broker.id),
            ));
        }
        let is_duplicate = if broker.id == sessions.own {
            sessions.own_incarnation != Some(broker.incarnation)
        } else {
            self.image.broker(broker.id).is_some_and(|known| {
                known.incarnation != broker.incarnation
                    && sessions.is_live(broker.id, known.epoch, now)
                    && !self.yields_to_successor(sessions, broker.id)
            })
        };
        if is_duplicate {
            return Err(Refusal::new(
                ErrorCode::DUPLICATE_BROKER_REGISTRATION,
                format!(
                    "Another broker is registered with id {}. If it was restarted just now, this \
                     resolves itself when its old session ends.",
                    broker.id
                ),
            ));
        }
        if asked.is_migrating {
            return Err(Refusal::new(
                ErrorCode::BROKER_ID_NOT_REGISTERED,
                "Controller does not support registering ZK brokers.",
            ));
        }
        if self.image.metadata_version() >= versions::DIRECTORIES {
            self.check_directories(broker)
                .map_err(|why| Refusal::new(ErrorCode::INVALID_REGISTRATION, why))?;
        }
        self.check_features(broker)
    }

    fn check_directories(&self, broker: &Broker) -> Result<(), String> {
        let directories = &broker.log_dirs;
        if directories.is_empty() {
            return Err("No directories specified in request".into());
        }
        if directories.iter().any(|id| is_reserved(*id)) {
            return Err("Reserved directory ID in request".into());
        }
        for (at, directory) in directories.iter().enumerate() {
            if directories[..at].contains(directory) {
                return Err("Duplicate directory ID in request".into());
            }
            let mut others = self.image.brokers().filter(|it| it.id != broker.id);
            if let Some(owner) = others.find(|it| it.log_dirs.contains(directory)) {
                return Err(format!(
                    "Broker {} is already registered with directory {directory}",
                    owner.id
                ));
            }
        }
        Ok(())
    }

    /// Each feature that is in use must be in the broker's range; one that the broker does not name is at
    /// level 0 for it.
    fn check_features(&self, broker: &Broker) -> Result<(), Refusal> {
        let in_use: Vec<(&str, i16)> = self.image.finalized_features().collect();
        let level = |name: &str| in_use.iter().find(|it| it.0 == name).map_or(0, |it| it.1);
        let check = |name: &str, min: i16, max: i16| {
            let level = level(name);
            if (min..=max).contains(&level) {
                return Ok(());
            }
            Err(Refusal::new(
                ErrorCode::UNSUPPORTED_VERSION,
                format!(
                    "Unable to register because the broker does not support finalized version {level} of \
                     {name}. The broker wants a version between {min} and {max}, inclusive."
                ),
            ))
        };
        for (name, min, max) in &broker.features {
            check(name, *min, *max)?;
        }
        let names = |name: &str| broker.features.iter().any(|it| it.0 == name);
        if !names(METADATA_VERSION) {
            return Err(Refusal::new(
                ErrorCode::INVALID_REGISTRATION,
                format!("Request features do not contain '{METADATA_VERSION}'"),
            ));
        }
        let mut unnamed = in_use.iter().filter(|(name, _)| !names(name));
        unnamed.try_for_each(|(name, _)| check(name, 0, 0))
    }
}

/// Whether `one` registration has a log directory that the `other` lacks.
fn has_other_directory(one: &Broker, other: &Broker) -> bool {
    one.log_dirs.iter().any(|id| !other.has_online(*id))
}

/// Kafka keeps the first 100 ids for itself: they say what is not known of a directory.
fn is_reserved(directory: Uuid) -> bool {
    u128::from_be_bytes(directory.0) < 100
}
