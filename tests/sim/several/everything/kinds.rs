//! The kinds of trouble. `SIM_KINDS=Snapshot,Rebuild` enables only those, `SIM_KINDS=all` every one, and
//! `SIM_KINDS=all,-Outage` all but that. A seed means another run with other kinds.

/// An incident, or a circumstance of incidents.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// Damage to the segments of replicated topics.
    Segment,
    /// Damage to `.index` files.
    Index,
    /// Damage to `.timeindex` files.
    TimeIndex,
    /// Damage to `.txnindex` files.
    TxnIndex,
    /// Damage to producer snapshots.
    Snapshot,
    /// Damage to `leader-epoch-checkpoint`.
    Epochs,
    /// Damage to the checkpoints of a log directory.
    Checkpoint,
    /// Damage to the segments of the coordinators' topics.
    InternalSegment,
    /// Damage to the segments of `__remote_log_metadata`.
    RemoteMetadata,
    /// Damage to a voter's files, or to a broker's copy of the metadata.
    ClusterMetadata,
    /// Damage to any file that no other kind covers.
    OtherFile,
    /// Damage to the segments of a topic with one replica.
    SoleSegment,
    /// One node or all restart, cleanly or not.
    Restart,
    /// The active controller is paused while a setting changes twice.
    Pause,
    /// A node gets empty disks.
    Rebuild,
    /// Directories of partitions are removed from a node, so that it fetches them again.
    Refetch,
    /// A node is restored from a backup.
    Backup,
    /// `cluster recover`, after the loss of the single controller's metadata or of most voters.
    Recover,
    /// `cluster recover`, after the loss of every copy of the metadata.
    RecoverWithoutCopy,
    /// Tiering is turned off or on.
    Tiering,
    /// `topics delete-records`.
    DeleteRecords,
    /// The same on `__remote_log_metadata`.
    EmptyRemoteMetadata,
    /// A node runs without the settings of tiered storage for a while.
    NoStore,
    /// Circumstance: replicas move between brokers and log directories.
    Moves,
    /// Circumstance: damage comes with an outage of all nodes, from which it and a stale node return first.
    Outage,
    /// Circumstance: the store is slow, fails and has outages.
    StoreTrouble,
    /// Circumstance: a tiered topic has one replica.
    SoleReplica,
    /// Circumstance: `__remote_log_metadata` has one replica.
    SoleRemoteMetadata,
}

use Kind::*;

const ALL: [Kind; 28] = [
    Segment,
    Rebuild,
    Epochs,
    Tiering,
    Snapshot,
    Recover,
    TimeIndex,
    Backup,
    TxnIndex,
    DeleteRecords,
    RemoteMetadata,
    RecoverWithoutCopy,
    Checkpoint,
    Restart,
    ClusterMetadata,
    Pause,
    InternalSegment,
    Refetch,
    Index,
    NoStore,
    OtherFile,
    EmptyRemoteMetadata,
    SoleSegment,
    Moves,
    Outage,
    StoreTrouble,
    SoleReplica,
    SoleRemoteMetadata,
];

/// The kinds with which the broker still breaks the rule. They run only if `SIM_KINDS` asks for them.
const FAILING: &[Kind] = &[];

impl Kind {
    /// Whether it is a step of a run, and not a circumstance.
    pub fn is_incident(self) -> bool {
        !matches!(
            self,
            Moves | Outage | StoreTrouble | SoleReplica | SoleRemoteMetadata
        )
    }
}

/// The kinds of an ordinary run.
pub fn passing() -> Vec<Kind> {
    ALL.into_iter().filter(|it| !FAILING.contains(it)).collect()
}

/// The kinds that the environment enables.
pub fn enabled() -> Vec<Kind> {
    let Ok(list) = std::env::var("SIM_KINDS") else {
        return passing();
    };
    let mut kinds = Vec::new();
    for name in list.split(',').filter(|name| !name.is_empty()) {
        let find = |name| {
            let found = ALL.into_iter().find(|it| format!("{it:?}") == name);
            found.unwrap_or_else(|| panic!("SIM_KINDS: {name} is none of {ALL:?}"))
        };
        match name.strip_prefix('-') {
            _ if name == "all" => kinds.extend(ALL),
            Some(name) => kinds.retain(|it| *it != find(name)),
            None => kinds.push(find(name)),
        }
    }
    kinds
}
