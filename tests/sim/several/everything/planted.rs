//! Plants losses that the broker once had. No run is made for them: a search plays the ordinary seeds, and only skips those
//! whose incidents cannot show the loss.

use super::damage::{Extent, Harm, Timing};
use super::kinds::{self, Kind, Kind::*};
use super::run;
use super::scenario::{ARCHIVE, LEADS_US, Scenario, draw_kinds};
use crate::disk::Crash;
use crate::runs::{mutation_of_the_environment, number, on_all_cores};
use crate::trace::Detail;
use millstream::internal::Bug;
use std::sync::Mutex;

/// A loss must show within so many of the seeds that its search plays.
const SEEDS_MAX: usize = 50;
/// Circumstances that only make a run longer.
const COSTLY: [Kind; 2] = [Moves, StoreTrouble];
const BITS: [Harm; 2] = [Harm::Flip, Harm::Decay];

struct Search {
    bug: Bug,
    /// The last incidents of a run.
    incidents: &'static [Kind],
    circumstances: &'static [Kind],
    /// Whether such a scenario is worth playing.
    is_promising: fn(&Scenario) -> bool,
    /// A seed that has caught the bug, as the test prints it. Beginning there only saves time.
    first: u64,
}

const fn search(bug: Bug, incidents: &'static [Kind], first: u64) -> Search {
    Search {
        bug,
        incidents,
        circumstances: &[],
        is_promising: |_| true,
        first,
    }
}

const SEARCHES: &[Search] = &[
    search(Bug::OwnLogStartAnnounced, &[Rebuild, Tiering], 26).among(copies_only_local_tail),
    search(Bug::RecoveredUntiered, &[RecoverWithoutCopy], 34),
    search(Bug::TimeIndexTrusted, &[TimeIndex], 5687)
        .among(|it| hits_all(it, Timing::Shutdown, &[Harm::Decay])),
    search(Bug::SnapshotLossIgnored, &[Snapshot], 9618).among(replays_from_local_start),
    search(Bug::EpochsNotChecked, &[Epochs], 17827).among(flips_epochs_of_archive),
    search(Bug::ArchiveIgnored, &[Rebuild, Rebuild], 829).with(&[SoleReplica]),
    search(Bug::LeadershipNotConfirmed, &[Pause], 153).among(has_long_sessions),
    search(Bug::ShareBatchNotVerified, &[Segment], 12811).among(is_shared_first),
    search(Bug::MissingStoreEndsNode, &[NoStore], 65),
    search(Bug::RemoteMetadataNotRebuilt, &[RemoteMetadata], 32348)
        .with(&[SoleRemoteMetadata, Outage])
        .among(|it| hits_all(it, Timing::Outage, &BITS)),
    search(Bug::RemoteMetadataNotRebuilt, &[EmptyRemoteMetadata], 182),
    search(Bug::TxnIndexTrusted, &[TxnIndex], 123)
        .among(|it| hits_all(it, Timing::Shutdown, &[Harm::Remove])),
];

/// The bug that `SIM_MUTATION` names.
pub fn chosen_bug() -> Option<Bug> {
    mutation_of_the_environment(&SEARCHES.iter().map(|it| it.bug).collect::<Vec<_>>())
}

impl Search {
    const fn with(self, circumstances: &'static [Kind]) -> Search {
        Search {
            circumstances,
            ..self
        }
    }

    const fn among(self, is_promising: fn(&Scenario) -> bool) -> Search {
        Search {
            is_promising,
            ..self
        }
    }

    /// The seeds to play, from the known one on.
    fn seeds(&self) -> impl Iterator<Item = u64> {
        let kinds = kinds::passing();
        (self.first..).filter(move |seed| {
            let (incidents, circumstances) = draw_kinds(*seed, &kinds);
            let holds = |kind: &Kind| circumstances.contains(kind);
            incidents.ends_with(self.incidents)
                && self.circumstances.iter().all(holds)
                && !COSTLY.iter().any(holds)
                && (self.is_promising)(&Scenario::draw(*seed, &kinds))
        })
    }

    /// Whether a seed fails with the bug, and only with it. Prints that failure.
    fn is_caught_by(&self, seed: u64) -> bool {
        let play = |bug| run(seed, &kinds::passing(), bug, Detail::Count);
        let Err(failure) = play(Some(self.bug)) else {
            return false;
        };
        if let Err(failure) = play(None) {
            println!("seed {seed} fails without a bug: {}", failure.said);
            return false;
        }
        let harm = failure.said.lines().next().unwrap_or_default();
        println!(
            "{:?} in {:?}: seed {seed}: {harm}",
            self.bug, self.incidents
        );
        true
    }
}

/// Whether the last incident does one of these harms to all files of a name, at that time.
fn hits_all(scenario: &Scenario, timing: Timing, harms: &[Harm]) -> bool {
    let last = scenario.damages.last();
    last.is_some_and(|it| {
        it.timing == timing && it.extent == Extent::All && harms.contains(&it.harm)
    })
}

/// A crash has the transaction index rebuilt, without the snapshot at the local start.
fn replays_from_local_start(scenario: &Scenario) -> bool {
    hits_all(scenario, Timing::Crash(Crash::Kill), &BITS)
        && scenario
            .setting("log.flush.offset.checkpoint.interval.ms")
            .is_none()
}

/// Most entries of the checkpoint are for records that are only remote.
fn flips_epochs_of_archive(scenario: &Scenario) -> bool {
    let mut topics = scenario.topics.iter();
    hits_all(scenario, Timing::Shutdown, &[Harm::Flip])
        && topics.any(|it| it.name == ARCHIVE && it.limit("local.retention.bytes") == Some(1))
}

/// A rebuilt replica skips the records that are in the bucket.
fn copies_only_local_tail(scenario: &Scenario) -> bool {
    scenario.setting("follower.fetch.last.tiered.offset.enable") == Some("true")
}

/// Otherwise a controller that resumes first fences all brokers, and responds to nothing before that is committed.
fn has_long_sessions(scenario: &Scenario) -> bool {
    scenario.setting("broker.session.timeout.ms").is_none()
}

/// The late share group meets the damage before a plain consumer has it repaired.
fn is_shared_first(scenario: &Scenario) -> bool {
    hits_all(scenario, Timing::Running, &BITS) && LEADS_US.iter().all(|us| *us <= scenario.lead_us)
}

/// With `SIM_MUTATION` and `SIM_EVERYTHING=20` it tells how many of so many seeds catch that bug.
#[test]
fn each_planted_loss_is_caught() {
    let chosen = chosen_bug();
    let sample = chosen.and(number("SIM_EVERYTHING"));
    let missed = Mutex::new(Vec::new());
    let catch = |index: u64| {
        let search = &SEARCHES[index as usize];
        if chosen.is_some_and(|bug| bug != search.bug) {
            return;
        }
        let (seeds, catches) = (search.seeds(), |seed| search.is_caught_by(seed));
        let is_caught = match sample {
            None => seeds.take(SEEDS_MAX).any(catches),
            Some(count) => {
                let seeds: Vec<u64> = seeds.take(count as usize).collect();
                let caught = seeds.iter().filter(|seed| catches(**seed)).count();
                println!("{caught} of {seeds:?} catch it");
                caught > 0
            }
        };
        if !is_caught {
            let mut missed = missed.lock().expect("nobody panics with it");
            missed.push((search.bug, search.incidents));
        }
    };
    on_all_cores(SEARCHES.len() as u64, catch, |()| true);
    let missed = missed.into_inner().expect("all threads ended");
    assert!(missed.is_empty(), "not caught: {missed:?}");
}
