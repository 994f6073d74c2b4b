//! The activities of a partition, and the table of which may begin while which runs.
//!
//! The table is not symmetric. A truncation may begin during a compaction or a repair, and then aborts the one and waits
//! for the other, but neither may begin during a truncation.
//!
//! A new activity is one row here, and a row and a column in the test of all pairs. It keeps its partition from
//! moving to another shard, and a [`Kind::FileJob`] also delays whatever closes the log.

use Activity::*;

/// How an activity begins and ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    /// A stage of the partition's [`Life`](super::Life), entered with `PartitionState::enter`. One runs at a time.
    Stage,
    /// A job on the log's files that the store does not know of. The partition is not quiet until it ends.
    FileJob,
    /// Work that its service can abort at any time.
    Task,
    /// State that a service keeps by partition id, and that may precede or outlive the open log: `Partitions::claim`.
    Claim,
    /// A fact about the replica, with a setter of its own.
    Condition,
    /// Work that needs permission to begin, but excludes nothing, and so is not recorded.
    Step,
}

/// Declares each activity as `name: kind, the activities during which it may not begin`.
macro_rules! activities {
    ($($(#[$doc:meta])* $name:ident: $kind:ident, $excluded_by:expr;)*) => {
        /// Something that is done to a partition, or that holds for it.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub(crate) enum Activity {
            $($(#[$doc])* $name,)*
        }

        impl Activity {
            pub(super) const ALL: &[Activity] = &[$($name),*];

            pub(super) const fn kind(self) -> Kind {
                match self {
                    $($name => Kind::$kind,)*
                }
            }

            #[inline]
            pub(super) const fn excluded_by(self) -> Activities {
                match self {
                    $($name => const { $excluded_by },)*
                }
            }
        }
    };
}

activities! {
    /// The log is closed, truncated and reopened.
    Truncation: Stage, CLOSED;
    /// A truncation waits for shard 0 to lower the checkpoints.
    TruncationCheckpoint: Stage, FILE_JOBS.with(&[TruncationCheckpoint, DirectorySwitch, Shutdown, Deletion]);
    /// The log is closed, and its future log takes its place.
    DirectorySwitch: Stage, CLOSED.union(FILE_JOBS).with(&[Compaction]);
    /// The log is closed for a clean stop, which abandons a truncation or a directory switch.
    Shutdown: Stage, FILE_JOBS.with(&[Shutdown, Deletion]);
    /// The replica is deleted as soon as it is quiet.
    Deletion: Stage, NONE.with(&[Deletion]);

    /// A job loads the log again, at the end of a truncation or a directory switch. The old store must not touch the files.
    Reopen: FileJob, FILE_JOBS.with(&[Compaction, Shutdown, Deletion]);
    /// A job overwrites a corrupt range or index, or fills a gap.
    Repair: FileJob, CLOSED.union(FILE_JOBS).with(&[Compaction]);

    /// A pass of the cleaner.
    Compaction: Task, CLOSED.union(FILE_JOBS).with(&[Compaction, DirectoryMove]);

    /// The replica is to move to another log directory. A later request may redirect it.
    DirectoryMove: Claim, NONE.with(&[DirectorySwitch]);
    /// The future log of a cancelled or failed move is still on disk.
    FutureLogRemoval: Claim, NONE;
    /// A DeleteRecords request waits for the checkpoint or for followers.
    DeleteRecords: Claim, NONE;
    /// The quarantine has batches that the log may need.
    Salvage: Claim, NONE;
    /// The replica's disk is stalled or full, or was until recently.
    Sickness: Claim, NONE;
    /// The partition's group coordinator waits for the share coordinator.
    ShareStateChange: Claim, NONE;

    /// A new role waits for the log to be at rest.
    PendingRole: Condition, NONE;
    /// An election has passed this replica over, and it has not been in sync since. Any of its records may be the last copy
    /// of a committed one.
    PassedOver: Condition, NONE;
    /// No follower could fetch beyond a corrupt batch. A later leader epoch begins by truncating the log there.
    AbandonedTail: Condition, NONE;

    /// The pending role is taken up.
    RoleChange: Step, CLOSED;
    /// Segments are deleted. This goes on while a truncation waits for its checkpoints, which may need the space.
    Retention: Step, NONE.with(&[Truncation, DirectorySwitch, Shutdown, Deletion, Reopen]);
    /// The cleaner continues its pass.
    CompactionStep: Step, CLOSED.union(FILE_JOBS);
    /// Segments are copied to the future log.
    DirectoryCopy: Step, CLOSED.union(FILE_JOBS).with(&[Compaction]);
    /// A segment is read and verified.
    Scrub: Step, NONE.with(&[Truncation, TruncationCheckpoint, DirectorySwitch, Shutdown, Reopen]);
    /// Uploads to the remote tier and deletions from it are planned.
    Tiering: Step, CLOSED.with(&[PendingRole]);
    /// The partition leaves for another shard. Whatever runs keeps state on this one.
    ShardMove: Step, Activities::ANY;
}

const NONE: Activities = Activities(0);
/// The log is closed, or about to be.
const CLOSED: Activities = Activities::of_kind(Kind::Stage).with(&[Reopen]);
pub(super) const FILE_JOBS: Activities = Activities::of_kind(Kind::FileJob);

/// A set of activities.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Activities(u32);

const _: () = assert!(Activity::ALL.len() <= u32::BITS as usize);

impl Activities {
    const ANY: Activities = Activities(u32::MAX);

    const fn of_kind(kind: Kind) -> Activities {
        let (mut set, mut rest) = (NONE, Activity::ALL);
        while let [activity, others @ ..] = rest {
            if activity.kind() as u8 == kind as u8 {
                set = set.with(&[*activity]);
            }
            rest = others;
        }
        set
    }

    const fn with(mut self, mut activities: &[Activity]) -> Activities {
        while let [activity, others @ ..] = activities {
            self.0 |= 1 << *activity as u32;
            activities = others;
        }
        self
    }

    const fn union(self, other: Activities) -> Activities {
        Activities(self.0 | other.0)
    }

    #[inline]
    pub(super) fn contains(self, activity: Activity) -> bool {
        self.0 & 1 << activity as u32 != 0
    }

    #[inline]
    pub(super) fn intersects(self, other: Activities) -> bool {
        self.0 & other.0 != 0
    }

    pub(super) fn set(&mut self, activity: Activity, is_member: bool) {
        self.0 = self.0 & !(1 << activity as u32) | u32::from(is_member) << activity as u32;
    }
}

impl std::fmt::Debug for Activities {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let members = Activity::ALL.iter().filter(|it| self.contains(**it));
        f.debug_set().entries(members).finish()
    }
}
