//! Plants known bugs, each of which the ordinary plans of one theme must catch.

use super::faults::{Fault, Symptom};
use super::plan::{Plan, Theme};
use super::{durable, run, stalled_installs};
use crate::runs::{blame, catch_all, mutation_of_the_environment};
use millstream::internal::Bug;
use millstream::mutation::Mutation::{self, *};

/// Seeds of its theme within which a planted bug must be caught. The search ends at the first.
const SEEDS_MAX: u64 = 5_000;

#[derive(Clone, Copy)]
struct Search {
    bug: Bug,
    theme: Theme,
    /// A seed that has caught the bug, as the test prints it. Beginning there only saves time.
    first: u64,
    /// A part of the message that the run has to fail with.
    harm: &'static str,
    /// Whether a plan is worth playing.
    is_promising: fn(&Plan) -> bool,
    draw: fn(u64) -> Plan,
}

const fn search(bug: Bug, theme: Theme, first: u64) -> Search {
    Search {
        bug,
        theme,
        first,
        harm: "",
        is_promising: |_| true,
        draw: Plan::draw,
    }
}

/// A search for a bug that the released [`Mutation`] names.
const fn released(mutation: Mutation, theme: Theme, first: u64) -> Search {
    search(Bug::Released(mutation), theme, first)
}

const REPLICATION: &[Search] = &[
    released(CommittedBeforeFollowers, Theme::Machines, 92),
    released(TruncatedToHighWatermark, Theme::Machines, 1058),
    released(InSyncWithoutEpochs, Theme::Machines, 92),
    released(OldLeaderAcknowledges, Theme::Machines, 61410).among(commits_alone_soon),
    released(EligibleTakenBlindly, Theme::Disks, 93),
    released(FetchedPastDivergence, Theme::Machines, 736),
    released(SessionNotNotified, Theme::Machines, 3887),
    released(SessionNotInvalidated, Theme::Machines, 92),
    released(AnyControllerObeyed, Theme::LostMetadata, 48),
    released(AnyControllerObeyed, Theme::RestoredMetadata, 49),
    released(FollowersWaitForBudget, Theme::Budget, 32),
    released(EmptiedLogNamesNoEpoch, Theme::UncleanElections, 604),
    released(CompactedGapKept, Theme::Compaction, 15717).among(loses_power_at_rolls),
    released(TombstoneMissed, Theme::Compaction, 399),
    released(AdoptedWithoutTopicId, Theme::Topics, 1755),
    released(LostLogElected, Theme::Disks, 93),
    released(OwnShutdownAssumedClean, Theme::Disks, 8971).among(has_single_controller),
    released(BrokerEpochFromImage, Theme::Duplicates, 1200),
    released(CancelDropsEligibleReplica, Theme::Reassignments, 48788),
    released(ElectedWithoutCandidates, Theme::Reassignments, 419),
    released(ShrunkBeforeImage, Theme::StaleMetadata, 41479).among(has_single_controller),
];

const PUSH: &[Search] = &[
    search(Bug::UnconfirmedPushCommitted, Theme::Machines, 115),
    search(Bug::PushEndedSilently, Theme::Machines, 690),
    search(Bug::DeposedLeaderPushes, Theme::Machines, 5198).with_harm("deposed"),
    search(Bug::PushConfirmedBeforeSync, Theme::Disks, 162).drawn_by(durable::plan),
];

const HEALTH: &[Search] = &[
    search(Bug::TailNotSalvaged, Theme::FlippedBits, 4474).with_harm("intact"),
    search(Bug::DeadMachineAwaited, Theme::SickMachines, 1805)
        .among(|plan| plan.has_fault(|fault| matches!(fault, Fault::Cut(..))))
        .with_harm("has taken no write"),
    search(Bug::SilentFollowerAwaited, Theme::SickMachines, 747)
        .among(|plan| plan.has_fault(|fault| matches!(fault, Fault::Filter { .. })))
        .with_harm("has taken no write"),
    search(Bug::LogsNotCompared, Theme::FlippedBits, 2128).with_harm("intact"),
    search(Bug::SickReplicaStays, Theme::SickMachines, 218)
        .among(has_stuck_disk)
        .with_harm("has taken no write"),
    search(Bug::StalledRemovalNotAwaited, Theme::Topics, 3342).drawn_by(stalled_installs::plan),
    search(Bug::LogsNotScrubbed, Theme::FlippedBits, 449).with_harm("is still corrupt"),
    search(Bug::CorruptionNotRepaired, Theme::FlippedBits, 518).with_harm("is still corrupt"),
    search(Bug::ClockTrusted, Theme::SickMachines, 10062)
        .among(has_clock_ahead)
        .with_harm("is committed"),
];

const QUORUM: &[Search] = &[
    released(VoteNotSynced, Theme::Elections, 244).with_harm("two leaders"),
    released(AppendAcknowledgedBeforeSync, Theme::Commits, 176).with_harm("history"),
    released(EmptyVoterVotes, Theme::ErasedVoters, 477).with_harm("history"),
    released(QuorumFoundedByMajority, Theme::Founding, 292).with_harm("second quorum"),
    released(ResponseBeforeCommit, Theme::Voters, 59).with_harm("acknowledged"),
    released(DeposedControllerResponds, Theme::Voters, 59).with_harm("acknowledged"),
    search(Bug::DamagedFrameTruncated, Theme::ErasedVoters, 454).with_harm("history"),
];

const BALANCER: &[Search] = &[search(Bug::ReplicaRemovedBeforeCopy, Theme::Machines, 92)
    .drawn_by(Plan::with_balancer)
    .with_harm("loses redundancy")];

const TIERS: &[Search] = &[
    search(
        Bug::LocalDeletionBeforeCopy,
        Theme::Machines,
        6 * Theme::COUNT,
    )
    .drawn_by(tiered)
    .with_harm("is committed"),
    search(
        Bug::EpochsTrimmedToLocalStart,
        Theme::Machines,
        8 * Theme::COUNT,
    )
    .drawn_by(tiered)
    .with_harm("is committed"),
];

/// These plans draw their themes themselves, so every seed of theirs is tried.
fn tiered(seed: u64) -> Plan {
    Plan::with_tiers(seed / Theme::COUNT)
}

/// The bug that `SIM_MUTATION` names.
pub fn chosen_bug() -> Option<Bug> {
    let searches = [REPLICATION, PUSH, HEALTH, QUORUM, BALANCER, TIERS].concat();
    mutation_of_the_environment(&searches.iter().map(|search| search.bug).collect::<Vec<_>>())
}

impl Search {
    const fn with_harm(self, harm: &'static str) -> Search {
        Search { harm, ..self }
    }

    const fn drawn_by(self, draw: fn(u64) -> Plan) -> Search {
        Search { draw, ..self }
    }

    const fn among(self, is_promising: fn(&Plan) -> bool) -> Search {
        Search {
            is_promising,
            ..self
        }
    }

    /// Panics unless a plan catches the bug. Does nothing if `SIM_MUTATION` names another bug.
    fn catch(self, audits_journals: bool) {
        if chosen_bug().is_some_and(|chosen| chosen != self.bug) {
            return;
        }
        catch_all(&[(self.bug, SEEDS_MAX)], |index, planted, detail| {
            let plan = Plan {
                audits_journals,
                ..(self.draw)(self.theme.seed(self.first / Theme::COUNT + index))
            };
            if !is_cheap(&plan) || !(self.is_promising)(&plan) {
                return Ok(());
            }
            blame(planted, self.harm, |bug| run(&plan, bug, detail))
        });
    }
}

/// The time of a run grows with its machines and shards, and the quorum's bugs need no records.
fn is_cheap(plan: &Plan) -> bool {
    if plan.theme.is_of_quorum() {
        return !plan.has_records();
    }
    plan.machines.len() <= 4 && plan.machines.iter().all(|(shards, _)| *shards <= 3)
}

fn has_single_controller(plan: &Plan) -> bool {
    plan.voters == 0
}

/// A leader that is cut off shrinks its ISR before the link heals, and needs no follower to commit.
fn commits_alone_soon(plan: &Plan) -> bool {
    plan.min_in_sync == 1
        && plan.lag_us() < plan.session_us
        && plan.has_fault(|fault| matches!(fault, Fault::Cut(..)))
}

fn loses_power_at_rolls(plan: &Plan) -> bool {
    let faults = plan
        .faults
        .iter()
        .filter(|(.., fault)| matches!(fault, Fault::PowerLossAtRoll(_)));
    faults.count() >= 5
}

fn has_stuck_disk(plan: &Plan) -> bool {
    plan.has_fault(|fault| matches!(fault, Fault::Disk(_, Symptom::Full | Symptom::Hanging, _)))
}

fn has_clock_ahead(plan: &Plan) -> bool {
    plan.has_fault(|fault| matches!(fault, Fault::WrongClock(1.., _)))
}

#[test]
fn each_planted_bug_of_replication_is_caught() {
    REPLICATION.iter().for_each(|search| search.catch(true));
}

#[test]
fn each_planted_bug_of_push_replication_is_caught() {
    PUSH.iter().for_each(|search| search.catch(true));
}

#[test]
fn each_planted_bug_of_health_does_harm() {
    HEALTH.iter().for_each(|search| search.catch(true));
}

#[test]
fn each_planted_bug_of_the_balancer_does_harm() {
    BALANCER.iter().for_each(|search| search.catch(true));
}

#[test]
fn each_planted_bug_of_tiered_storage_does_harm() {
    TIERS.iter().for_each(|search| search.catch(true));
}

/// Without the audit of the journals, which would report a missing sync before it does any harm.
#[test]
fn each_planted_bug_of_the_quorum_does_harm() {
    QUORUM.iter().for_each(|search| search.catch(false));
}

#[test]
fn the_audit_of_the_journals_finds_a_missing_sync() {
    for mutation in [VoteNotSynced, AppendAcknowledgedBeforeSync] {
        released(mutation, Theme::Elections, 0)
            .with_harm("not durable")
            .catch(true);
    }
}
