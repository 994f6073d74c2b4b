//! Checks the sources against each other and derives the recovered metadata from them.

use super::election::{Candidate, Election, LogState, Outcome, elect};
use super::target::Target;
use super::{
    Options, Plan, RecoverError, RecoveredPartition, Replica, Source, metadata_copy, topics,
};
use crate::config::BrokerConfig;
use crate::io::Disk;
use crate::metadata::{
    self, Image, LogPosition, NO_LEADER, Partition, State, UNASSIGNED_DIRECTORY, VoterNode,
};
use crate::random::Random;
use crate::sorted::SortedMap;
use crate::types::{LeaderEpoch, NodeId, Offset, PartitionId, Timestamp, Uuid};
use crate::wire::{MetadataRecord, PartitionRecord, ProducerIdsRecord};

/// Leader, partition and controller epochs that are skipped: more than a controller issues while no broker follows it.
const EPOCH_GAP: i32 = 1000;
/// Metadata offsets that are skipped at least. Broker epochs are such offsets.
const OFFSET_GAP: i64 = 1_000_000;
/// Producer ids that are skipped at least.
const PRODUCER_ID_GAP: i64 = OFFSET_GAP * metadata::PRODUCER_ID_BLOCK;

/// Plans the recovery of the stopped controller that has this configuration and disk. `brokers` are the other nodes.
/// Changes nothing.
///
/// # Errors
/// When the controller runs or needs no recovery, or the sources contradict each other.
pub fn plan(
    config: &BrokerConfig,
    disk: &dyn Disk,
    brokers: &[Source],
    options: Options,
) -> Result<Plan, RecoverError> {
    check_sources(config, brokers)?;
    let mut random = Random::new(options.seed);
    let cluster_id = brokers.first().map(|source| source.cluster_id.as_str());
    let mut target = Target::survey(config, disk, cluster_id, &mut random)?;
    let refounded = newest_copy(brokers).filter(|copy| is_refounded(disk, &target, copy));
    if let Some((_, copy)) = &refounded {
        target.disown(disk, &copy.image)?;
    }
    if !options.force && target.controls_other_brokers(disk) {
        return Err(RecoverError::Refused(format!(
            "{} belongs to another cluster that has brokers of its own: check the sources, or set it aside with --force",
            target.metadata_path().display()
        )));
    }
    let mut unknown = Vec::new();
    let cluster_id = match cluster_id.or(target.cluster_id()) {
        Some(id) => id.to_owned(),
        None => {
            unknown.push("the cluster id: a new one is generated".into());
            Uuid::from_random(random.bytes()).to_string()
        }
    };
    let mut own = target.sources(disk, &cluster_id)?;
    if refounded.is_some() {
        own.iter_mut().for_each(|source| source.metadata = None);
    }
    // One name may stand for all controllers, and then only the directory tells that the node is a voter.
    let has_journal = || {
        let entries = disk.list(&target.metadata_path()).unwrap_or_default();
        entries
            .iter()
            .any(|entry| entry.name == crate::quorum::JOURNAL_NAME)
    };
    let is_voter = config.voter().is_some() || (config.bootstrap_name().is_some() && has_journal());
    // A surviving voter's log is intact, and yet it cannot form a quorum.
    let copy = if is_voter {
        let copies = newest_copy(brokers).into_iter().chain(newest_copy(&own));
        copies
            .max_by_key(|(_, state)| metadata_copy::age(state))
            .or_else(|| Some((config.node_id, target.staged(disk)?)))
    } else {
        choose_base(disk, &target, brokers, &own, options.force)?
    };
    if let Some((node, state)) = &copy {
        if !options.force {
            check_related(*node, state, brokers.iter().chain(&own))?;
        }
        discard_forked_logs(&mut target, &mut own, state);
    }
    if target.sets_logs_aside() {
        unknown.push("what clients wrote to this node while it ran apart from the cluster: such records stay in the logs that \
             are set aside (see `millstream log quarantine export`)".into());
    }
    let sources: Vec<&Source> = brokers.iter().chain(&own).collect();
    unknown.extend(sources.iter().flat_map(|source| source.warnings.clone()));
    let (base, mut state) = match copy {
        Some((node, state)) => {
            unknown.push(format!(
                "changes from metadata offset {} on, if there were any",
                state.position.end
            ));
            (Some(node), state)
        }
        None => {
            unknown.push(
                "no copy of the metadata was found: the list of brokers, dynamic settings, quotas, ACLs and \
                 credentials are lost, and feature levels are those of a new cluster"
                    .into(),
            );
            (None, new_cluster(config, &sources)?)
        }
    };
    if is_voter {
        make_sole_voter(config.node_id, &target, &mut state)?;
    } else {
        check_controller(config.node_id, &state)?;
    }
    if state.image.in_transaction() {
        apply(&mut state.image, metadata::abort_transaction())?;
    }
    let is_surviving_voter = is_voter && own.iter().any(|source| source.metadata.is_some());
    unknown.extend(topics::add_missing(
        config,
        disk,
        &mut state.image,
        &sources,
        options.force,
        &mut random,
    )?);
    let survivors = Survivors::new(config.node_id, &state.image, &sources);
    survivors.skip_ahead(&mut state, options.now)?;
    survivors.fence_stopped(&mut state.image)?;
    register_directories(config, &target, &mut state)?;
    let partitions = survivors.elect_leaders(&mut state.image, is_surviving_voter)?;
    Ok(Plan {
        cluster_id,
        base,
        state,
        partitions,
        unheard: survivors.unheard,
        unknown,
        target,
    })
}

fn check_sources(config: &BrokerConfig, brokers: &[Source]) -> Result<(), RecoverError> {
    if !config.is_controller() {
        return Err(RecoverError::Refused(
            "process.roles does not include controller: use the controller's server.properties"
                .into(),
        ));
    }
    for (index, source) in brokers.iter().enumerate() {
        let Source {
            origin,
            node,
            cluster_id,
            ..
        } = source;
        let first = &brokers[0];
        let twin = brokers[..index].iter().find(|other| other.overlaps(source));
        let reason = if *node == config.node_id && source.is_running() {
            format!("node {node} is running at {origin}: stop the controller first")
        } else if *cluster_id != first.cluster_id {
            format!(
                "the sources belong to two clusters: {} to {}, and {origin} to {cluster_id}",
                first.origin, first.cluster_id
            )
        } else if *node == config.node_id {
            format!(
                "{origin} belongs to the controller itself, whose directories are read from log.dirs: leave it out"
            )
        } else if let Some(twin) = twin {
            format!(
                "{} and {origin} are both broker {node}: name only the current one",
                twin.origin
            )
        } else {
            continue;
        };
        return Err(RecoverError::Refused(reason));
    }
    Ok(())
}

/// Whether `state` knows neither the node that has `copy` nor any of its topics or log directories. A controller that starts on an
/// empty disk has such metadata, and a fixed `CLUSTER_ID` or `kafka-storage format` gives it the id of the old cluster.
fn is_unrelated(state: &State, node: NodeId, copy: &State) -> bool {
    let mut topics = copy.image.topics().peekable();
    let shares_directory = copy.image.brokers().any(|broker| {
        let known = state.image.broker(broker.id);
        known.is_some_and(|known| known.log_dirs.iter().any(|id| broker.log_dirs.contains(id)))
    });
    state.image.broker(node).is_none()
        && topics.peek().is_some()
        && topics.all(|topic| state.image.topic_by_id(topic.id).is_none())
        && !shares_directory
}

/// Whether the controller has begun a new history under this cluster's id since the copy was written.
fn is_refounded(disk: &dyn Disk, target: &Target, (node, copy): &(NodeId, State)) -> bool {
    let path = target.metadata_path();
    let Ok(Some(own)) = metadata_copy::read(disk, &path, Offset::MAX) else {
        return false;
    };
    own.timestamp > copy.timestamp
        && is_unrelated(&own, *node, copy)
        && !metadata_copy::contains(disk, &path, &own, copy)
}

/// Refuses a base under which all logs of a source would be strays.
fn check_related<'a>(
    node: NodeId,
    base: &State,
    mut sources: impl Iterator<Item = &'a Source>,
) -> Result<(), RecoverError> {
    let stranger = sources.find(|source| {
        let copy = source.metadata.as_ref();
        !source.replicas.is_empty()
            && copy.is_some_and(|copy| is_unrelated(base, source.node, copy))
    });
    stranger.map_or(Ok(()), |source| {
        Err(RecoverError::Refused(format!(
            "the metadata of node {node} knows neither node {} nor its topics, as after a start on an empty disk with the same \
             cluster id: leave the wrong source out, or continue from node {node} with --force",
            source.node
        )))
    })
}

/// Refuses to add a second controller to a cluster, or to write metadata that this release cannot serve.
fn check_controller(node: NodeId, state: &State) -> Result<(), RecoverError> {
    let registered: Vec<NodeId> = state
        .image
        .controllers()
        .map(|controller| controller.id)
        .collect();
    if let Some(other) = registered.first().filter(|_| !registered.contains(&node)) {
        return Err(RecoverError::Refused(format!(
            "the controller of this cluster is node {other}, not {node}: use its server.properties"
        )));
    }
    // A static quorum's voters are not in the log, but each of them has registered.
    let voters = (!registered.is_empty()).then_some(&registered[..]);
    metadata::check_state(state, node, None, voters)
        .map_err(|refused| RecoverError::Refused(refused.to_string()))
}

/// Lets this node found a new quorum alone, which the other controllers then join. A static quorum becomes a dynamic
/// one, because only that records its voters in the log.
fn make_sole_voter(node: NodeId, target: &Target, state: &mut State) -> Result<(), RecoverError> {
    let voter = metadata::VoterNode {
        id: node,
        directory: target.metadata_directory_id(),
        endpoints: Vec::new(),
    };
    state.quorum = metadata::Quorum {
        kraft_version: 1,
        voters: Some(vec![voter]),
    };
    metadata::check_features(state).map_err(|refused| RecoverError::Refused(refused.to_string()))
}

/// The copy to continue, and its node.
fn choose_base(
    disk: &dyn Disk,
    target: &Target,
    brokers: &[Source],
    own: &[Source],
    force: bool,
) -> Result<Option<(NodeId, State)>, RecoverError> {
    let (of_brokers, of_controller) = (newest_copy(brokers), newest_copy(own));
    if let Some((_, state)) = of_controller.as_ref().filter(|_| !force) {
        let path = target.metadata_path();
        let is_current = match &of_brokers {
            Some((_, copy)) if !metadata_copy::contains(disk, &path, state, copy) => false,
            // It is the newest copy, but older than the node's logs.
            Some(_) if !own.iter().all(|source| knows_logs(&state.image, source)) => {
                return Ok(of_controller);
            }
            Some(_) => true,
            None => brokers
                .iter()
                .chain(own)
                .all(|source| knows_logs(&state.image, source)),
        };
        if is_current {
            // Without any meta.properties the controller refuses to start.
            return match target.cluster_id() {
                Some(_) => Err(RecoverError::Intact { path }),
                None => Ok(of_controller),
            };
        }
    }
    let staged = || Some((own.first()?.node, target.staged(disk)?));
    Ok(of_brokers.or(of_controller).or_else(staged))
}

/// A restored backup that has been started may have written other records under the cluster's own leader epochs.
/// Replication cannot detect that, so the node copies its replicated partitions again.
fn discard_forked_logs(target: &mut Target, own: &mut [Source], base: &State) {
    let has_run = newest_copy(own).is_some_and(|(_, state)| state.timestamp > base.timestamp);
    if !has_run {
        return;
    }
    let is_replicated = |replica: &mut Replica| {
        let known = base.image.partition(replica.id.topic, replica.id.index);
        known.is_some_and(|(_, partition)| partition.replicas.len() > 1)
    };
    for source in own {
        for replica in source.replicas.extract_if(.., is_replicated) {
            target.discard_log(&replica);
        }
    }
}

/// A directory wins a tie, because a running broker withholds credentials.
fn newest_copy(sources: &[Source]) -> Option<(NodeId, State)> {
    sources
        .iter()
        .rev()
        .filter_map(|source| Some((source, source.metadata.as_ref()?)))
        .max_by_key(|(source, state)| (metadata_copy::age(state), !source.is_running()))
        .map(|(source, state)| (source.node, state.clone()))
}

/// Whether the image knows every log of the source, and every leader epoch in them.
fn knows_logs(image: &Image, source: &Source) -> bool {
    source.replicas.iter().all(|replica| {
        let known = image.partition(replica.id.topic, replica.id.index);
        known.is_some_and(|(_, partition)| partition.leader_epoch >= replica.highest_epoch)
    })
}

fn new_cluster(config: &BrokerConfig, sources: &[&Source]) -> Result<State, RecoverError> {
    if sources.iter().all(|source| source.replicas.is_empty()) {
        return Err(RecoverError::Refused(
            "neither metadata nor partitions were found: name running brokers with --bootstrap-server, or the log \
             directories of stopped ones with --directory"
                .into(),
        ));
    }
    let mut state = State::new();
    state.quorum.kraft_version = 1;
    for record in metadata::bootstrap_for(&[], config.topic_defaults.insync_replicas_min) {
        apply(&mut state.image, record)?;
    }
    Ok(state)
}

/// Gives the controller's voter and its broker the directories that the node has now.
fn register_directories(
    config: &BrokerConfig,
    target: &Target,
    state: &mut State,
) -> Result<(), RecoverError> {
    if state.quorum.kraft_version > 0 {
        let listeners = config.advertised_controller_listeners.iter();
        let mut endpoints: Vec<_> = listeners
            .map(|listener| (listener.name.clone(), listener.host.clone(), listener.port))
            .collect();
        if endpoints.is_empty() {
            // Kafka requires an address of every voter.
            endpoints.push(("CONTROLLER".into(), "localhost".into(), 9093));
        }
        state.quorum.voters = Some(vec![VoterNode {
            id: config.node_id,
            directory: target.directory_id(&config.metadata_log_dir),
            endpoints,
        }]);
    }
    let Some(registered) = state.image.broker(config.node_id) else {
        return Ok(());
    };
    let broker = metadata::Broker {
        log_dirs: config
            .log_dirs
            .iter()
            .map(|path| target.directory_id(path))
            .collect(),
        cordoned_log_dirs: None,
        ..(**registered).clone()
    };
    let record = metadata::register_broker(&broker, state.image.metadata_version());
    apply(&mut state.image, record)
}

/// The sources, indexed by broker and partition.
struct Survivors<'a> {
    controller: NodeId,
    sources: &'a [&'a Source],
    running: Vec<NodeId>,
    unheard: Vec<NodeId>,
    /// Every partition counts as having reached this leader epoch.
    epoch_floor: LeaderEpoch,
    logs: SortedMap<PartitionId, Vec<(NodeId, &'a Replica)>>,
}

impl<'a> Survivors<'a> {
    fn new(controller: NodeId, image: &Image, sources: &'a [&'a Source]) -> Survivors<'a> {
        let mut logs: SortedMap<_, Vec<_>> = SortedMap::new();
        for source in sources {
            for replica in &source.replicas {
                logs.entry(replica.id)
                    .or_default()
                    .push((source.node, replica));
            }
        }
        let unheard = image.brokers().filter(|broker| {
            let own = || sources.iter().filter(|source| source.node == broker.id);
            let is_covered = |directory: &Uuid| own().any(|source| source.covers(*directory));
            let is_heard = own().next().is_some() && broker.log_dirs.iter().all(is_covered);
            broker.id != controller && !is_heard
        });
        let running = sources.iter().filter(|source| source.is_running());
        // Epochs without records are not durable in a log. Without a copy of the metadata, only other partitions show
        // that an earlier recovery has skipped ahead. No CRC covers an epoch, so one that would exhaust the range is ignored.
        let has_copy = sources.iter().any(|source| source.metadata.is_some());
        let epoch_floor = sources
            .iter()
            .flat_map(|source| &source.replicas)
            .map(|replica| replica.highest_epoch)
            .filter(|epoch| !has_copy && epoch.0 < i32::MAX / 2)
            .fold(LeaderEpoch::UNKNOWN, LeaderEpoch::max);
        Survivors {
            controller,
            sources,
            running: running.map(|source| source.node).collect(),
            unheard: unheard.map(|broker| broker.id).collect(),
            epoch_floor,
            logs,
        }
    }

    fn copies(&self) -> impl Iterator<Item = &State> {
        self.sources
            .iter()
            .filter_map(|source| source.metadata.as_ref())
    }

    /// Moves the log position and the producer ids beyond any that were issued. The clock is a second lower bound: it
    /// holds where no copy is left, and after an earlier recovery that no broker has seen.
    fn skip_ahead(&self, state: &mut State, now: Timestamp) -> Result<(), RecoverError> {
        let LogPosition { mut end, mut epoch } = state.position;
        let mut producer_id = state.image.producer_ids().next;
        for copy in self.copies() {
            end = end.max(copy.position.end);
            epoch = epoch.max(copy.position.epoch);
            producer_id = producer_id.max(copy.image.producer_ids().next);
        }
        // A client can write any producer id. One that would exhaust the range was not issued.
        let in_logs = self
            .logs
            .values()
            .flatten()
            .map(|(_, replica)| replica.highest_producer_id);
        let producer_id = in_logs
            .filter(|id| *id < i64::MAX / 2)
            .fold(producer_id, i64::max);
        state.position = LogPosition {
            end: Offset(end.0.saturating_add(OFFSET_GAP).max(now.0)),
            epoch: LeaderEpoch(epoch.0.saturating_add(EPOCH_GAP)),
        };
        state.timestamp = state.timestamp.max(now);
        let by_clock = metadata::producer_id_by_clock(now).0;
        let record = ProducerIdsRecord {
            broker_id: -1,
            broker_epoch: -1,
            next_producer_id: producer_id.saturating_add(PRODUCER_ID_GAP).max(by_clock),
        };
        apply(&mut state.image, MetadataRecord::ProducerIds(record))
    }

    /// A broker that runs after all is unfenced by its next heartbeat.
    fn fence_stopped(&self, image: &mut Image) -> Result<(), RecoverError> {
        let before = image.clone();
        for broker in before
            .brokers()
            .filter(|broker| !self.running.contains(&broker.id))
        {
            apply(
                image,
                metadata::registration_change(broker, |change| change.fenced = 1),
            )?;
        }
        Ok(())
    }

    fn elect_leaders(
        &self,
        image: &mut Image,
        is_surviving_voter: bool,
    ) -> Result<Vec<RecoveredPartition>, RecoverError> {
        let before = image.clone();
        let mut recovered = Vec::new();
        for (topic, index, partition) in before.partitions() {
            let id = PartitionId {
                topic: topic.id,
                index,
            };
            let candidates = self.candidates(&before, id, partition);
            let Some(mut election) = elect(partition, &candidates, self.controller) else {
                continue;
            };
            if is_surviving_voter
                && self.outlives_voters(&before, partition, &candidates, &election)
            {
                election = Election {
                    eligible: vec![self.controller],
                    outcome: Outcome::Uncertain,
                };
            }
            let mut record = self.leaderless_record(id, partition, &candidates);
            let leader = election.eligible[0];
            let is_ready = |node: &NodeId| {
                let mut ready = candidates
                    .iter()
                    .filter(|replica| replica.is_active && replica.log > LogState::Unknown);
                ready.any(|replica| replica.node == *node)
            };
            if is_ready(&leader) {
                record.leader = leader.0;
                record.isr = ids(election.eligible.iter().filter(|node| is_ready(node)));
            } else if before.keeps_elr() {
                record.eligible_leader_replicas = Some(ids(&election.eligible));
                // Brokers that stopped uncleanly leave the ELR as they register; then this one is elected.
                record.last_known_elr = Some(vec![leader.0]);
            } else {
                record.isr = ids(&election.eligible);
            }
            apply(image, MetadataRecord::Partition(record))?;
            recovered.push(RecoveredPartition {
                topic: topic.name.clone(),
                index,
                leader,
                outcome: election.outcome,
            });
        }
        Ok(recovered)
    }

    /// Whether this node has an in-sync replica of a partition that would wait only for lost voters. Once they had
    /// returned empty, any replica could be elected.
    fn outlives_voters(
        &self,
        image: &Image,
        partition: &Partition,
        candidates: &[Candidate],
        election: &Election,
    ) -> bool {
        let is_voter = |node: &NodeId| image.controllers().any(|voter| voter.id == *node);
        let own = self.controller;
        election.outcome == Outcome::Waiting
            && election.eligible.iter().all(is_voter)
            && (partition.isr.contains(&own) || partition.elr.contains(&own))
            && candidates
                .iter()
                .any(|replica| replica.node == own && replica.log > LogState::Unknown)
    }

    fn logs_of(&self, id: PartitionId) -> &[(NodeId, &'a Replica)] {
        self.logs.get(&id).map_or(&[], Vec::as_slice)
    }

    /// The assigned replicas, and any that a reassignment has added in an epoch that the metadata does not know.
    fn candidates(&self, image: &Image, id: PartitionId, partition: &Partition) -> Vec<Candidate> {
        let logs = self.logs_of(id);
        let is_lost = !logs
            .iter()
            .any(|(node, _)| partition.replicas.contains(node));
        let mut nodes = partition.replicas.clone();
        for (node, replica) in logs {
            if !nodes.contains(node) && (is_lost || replica.highest_epoch > partition.leader_epoch)
            {
                nodes.push(*node);
            }
        }
        // Of a node's copies in several log directories, its start keeps the one that ends last.
        let kept_copy = |node: NodeId| {
            let copies = logs.iter().filter(|(holder, _)| *holder == node);
            copies
                .map(|(_, replica)| *replica)
                .max_by_key(|it| it.log_end)
        };
        let candidate = |node: NodeId| Candidate {
            node,
            log: match kept_copy(node) {
                Some(replica) => LogState::Ends(replica.last_epoch, replica.log_end),
                // A running broker reports only the logs that it has open.
                None if self.unheard.contains(&node) || self.running.contains(&node) => {
                    LogState::Unknown
                }
                None => LogState::Lost,
            },
            is_active: image.broker(node).is_some_and(|broker| broker.is_active()),
        };
        nodes.into_iter().map(candidate).collect()
    }

    /// The partition with its replicas and new epochs.
    fn leaderless_record(
        &self,
        id: PartitionId,
        partition: &Partition,
        replicas: &[Candidate],
    ) -> PartitionRecord {
        let in_logs = self
            .logs_of(id)
            .iter()
            .map(|(_, replica)| replica.highest_epoch);
        let known = partition.leader_epoch.max(self.epoch_floor);
        let mut leader_epoch = in_logs.fold(known, LeaderEpoch::max);
        let mut partition_epoch = partition.partition_epoch;
        for (_, other) in self
            .copies()
            .filter_map(|copy| copy.image.partition(id.topic, id.index))
        {
            leader_epoch = leader_epoch.max(other.leader_epoch);
            partition_epoch = partition_epoch.max(other.partition_epoch);
        }
        let directory =
            |(place, replica): (usize, &Candidate)| match partition.directories.get(place) {
                Some(directory) if replica.node != self.controller => *directory,
                _ => UNASSIGNED_DIRECTORY,
            };
        PartitionRecord {
            partition_id: id.index.0,
            topic_id: id.topic,
            replicas: ids(replicas.iter().map(|replica| &replica.node)),
            directories: replicas.iter().enumerate().map(directory).collect(),
            removing_replicas: ids(&partition.removing),
            adding_replicas: ids(&partition.adding),
            leader: NO_LEADER.0,
            leader_epoch: leader_epoch.0.saturating_add(EPOCH_GAP),
            partition_epoch: partition_epoch
                .max(leader_epoch.0)
                .saturating_add(EPOCH_GAP),
            ..Default::default()
        }
    }
}

fn ids<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> Vec<i32> {
    nodes.into_iter().map(|node| node.0).collect()
}

pub(super) fn apply(image: &mut Image, record: MetadataRecord<'_>) -> Result<(), RecoverError> {
    image.replay(&record).map_err(|error| {
        RecoverError::Refused(format!("the sources contradict each other: {error}"))
    })
}
