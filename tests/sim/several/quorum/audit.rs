//! Looks at every voter after every event, and compares its elections and commits with the history and the disks.

use super::incidents::Trigger;
use super::journal::Journal;
use super::ledger::Ledger;
use crate::several::plan::Plan;
use crate::world::World;
use millstream::batch::scan;
use millstream::internal::Round;
use millstream::metadata::{Image, State};
use millstream::server::{VoterProbe, VoterProgress};
use millstream::types::{NodeId, Uuid};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

pub struct Audit {
    pub ledger: Rc<RefCell<Ledger>>,
    /// The durable journal of each machine, as of the last [`Audit::read_journals`].
    pub journals: Vec<Journal>,
    /// The committed voters: member id and node id.
    pub voters: Vec<(u64, NodeId)>,
    /// The voters before their last change.
    former_voters: Vec<(u64, NodeId)>,
    /// The highest index that any voter has applied.
    pub committed: u64,
    /// The image after each committed batch that the checks of the partitions have not taken yet.
    pub decisions: Vec<Image>,
    /// The state at `committed`.
    state: State,
    /// The last look at each machine's voter, which may have ended since.
    seen: Vec<VoterProgress>,
    /// Journals that were erased. Their votes and acknowledgements may still be under way.
    erased: Vec<Journal>,
    /// The member that leads each term.
    leaders: BTreeMap<u64, u64>,
    /// Each quorum with the machine that has founded it; `None` once that is erased.
    quorums: BTreeMap<Uuid, Option<usize>>,
    /// The quorum that has committed an entry.
    established: Option<Uuid>,
    audits_journals: bool,
}

impl Audit {
    pub fn new(plan: &Plan) -> Audit {
        Audit {
            ledger: Rc::default(),
            journals: vec![Journal::default(); plan.machines.len()],
            voters: Vec::new(),
            former_voters: Vec::new(),
            committed: 0,
            decisions: Vec::new(),
            state: State::default(),
            seen: vec![VoterProgress::default(); plan.machines.len()],
            erased: Vec::new(),
            leaders: BTreeMap::new(),
            quorums: BTreeMap::new(),
            established: None,
            audits_journals: plan.audits_journals,
        }
    }

    /// The voter that runs on a machine, unless it is of another cluster.
    pub fn probe<'a>(&self, world: &'a World<Round>, machine: usize) -> Option<VoterProbe<'a>> {
        let probe = world.machines[machine].first()?.voter_probe()?;
        (!self.ledger.borrow().foreign.contains(&machine)).then_some(probe)
    }

    pub fn has_news(&self, world: &World<Round>) -> bool {
        self.seen.iter().enumerate().any(|(machine, seen)| {
            self.probe(world, machine)
                .is_some_and(|probe| probe.progress != *seen)
        })
    }

    /// The operator has taken a machine's journal away, or has put an older one in its place.
    pub fn forget(&mut self, machine: usize) {
        self.seen[machine] = VoterProgress::default();
        for founder in self.quorums.values_mut() {
            founder.take_if(|founder| *founder == machine);
        }
    }

    /// A machine's journal has lost its last frame, whose vote or acknowledgement may still be under way.
    pub fn keep_journal(&mut self, machine: usize) {
        self.erased.push(self.journals[machine].clone());
    }

    pub fn read_journals(&mut self, world: &World<Round>) {
        let ledger = self.ledger.borrow();
        for (machine, journal) in self.journals.iter_mut().enumerate() {
            if !ledger.foreign.contains(&machine) {
                self.erased
                    .extend(journal.refresh(&world.machines[machine].disk));
            }
        }
    }

    /// Checks what has changed. Returns the triggers that machines have met.
    pub fn observe(&mut self, world: &World<Round>) -> Vec<(Trigger, usize)> {
        let mut triggers = Vec::new();
        for machine in 0..self.seen.len() {
            let Some(probe) = self.probe(world, machine) else {
                continue;
            };
            let now = probe.progress;
            let before = std::mem::replace(&mut self.seen[machine], now);
            if before == now {
                continue;
            }
            world.note(format_args!("voter {machine}: {now:?}"));
            // A restart may lose a term that was not synced, but none that the voter has served as its leader.
            assert!(
                now.member != before.member || !before.is_leader || now.term >= before.applied_term,
                "the epoch of machine {machine} has gone back from {before:?} to {now:?}"
            );
            if now.quorum != before.quorum && !now.quorum.is_zero() {
                self.check_quorum(machine, now.quorum);
                triggers.push((Trigger::Joining, machine));
            }
            if (now.term, now.vote) != (before.term, before.vote)
                && ![0, now.member].contains(&now.vote)
            {
                triggers.push((Trigger::Vote, machine));
            }
            if now.is_leader && !(before.is_leader && before.term == now.term) {
                self.check_election(world, machine, &probe);
                triggers.push((Trigger::Election, machine));
            }
            // The first index is the founder's own, and no majority has accepted it yet.
            if now.applied > 1 && (now.applied != before.applied || now.quorum != before.quorum) {
                let established = *self.established.get_or_insert(now.quorum);
                assert!(
                    established == now.quorum,
                    "a second quorum has committed an entry"
                );
                self.ledger.borrow_mut().applied(machine, probe.state);
            }
            if now.applied > self.committed.max(1) {
                let voters = probe.voters();
                self.check_commit(world, now, &voters);
                self.note_decisions(&probe);
                self.committed = now.applied;
                triggers.push((Trigger::Commit, machine));
                if voters != self.voters {
                    world.note(format_args!("voters: {voters:?}"));
                    let nodes = voters.iter().map(|(_, node)| *node).collect();
                    self.ledger.borrow_mut().voter_sets.push(nodes);
                    self.former_voters = std::mem::replace(&mut self.voters, voters);
                    triggers.push((Trigger::VoterChange, machine));
                }
            }
        }
        triggers
    }

    /// Replays the new entries from a journal, because a voter may apply several at once.
    fn note_decisions(&mut self, probe: &VoterProbe<'_>) {
        let last = (probe.progress.applied, probe.progress.applied_term);
        let mut journals = self.journals.iter().chain(&self.erased);
        let entries = journals.find_map(|journal| journal.batches(self.committed.max(1), last));
        for (term, bytes) in entries.into_iter().flatten() {
            for (start, header) in scan(bytes) {
                if header.base_offset == self.state.position.end
                    && header.leader_epoch.0 as u64 == term
                {
                    let replayed = self.state.replay_log(&bytes[start..start + header.size()]);
                    replayed.unwrap_or_else(|fault| panic!("{fault}"));
                    self.decisions.push(self.state.image.clone());
                }
            }
        }
        // The first state comes from a checkpoint.
        if self.state.position != probe.state.position {
            self.state = probe.state.clone();
            self.decisions.push(self.state.image.clone());
        }
    }

    /// A founding may be repeated only if nothing was committed, and its founder has no record of it.
    fn check_quorum(&mut self, machine: usize, quorum: Uuid) {
        if self.quorums.contains_key(&quorum) {
            return;
        }
        let is_abandoned =
            |founder: &Option<usize>| founder.is_none_or(|founder| founder == machine);
        assert!(
            self.established.is_none() && self.quorums.values().all(is_abandoned),
            "machine {machine} founds a second quorum"
        );
        self.quorums.insert(quorum, Some(machine));
    }

    fn check_election(&mut self, world: &World<Round>, machine: usize, probe: &VoterProbe<'_>) {
        let (VoterProgress { member, term, .. }, voters) = (probe.progress, probe.voters());
        let first = *self.leaders.entry(term).or_insert(member);
        assert!(
            first == member,
            "epoch {term} has two leaders: {first} and {member}"
        );
        let mut ledger = self.ledger.borrow_mut();
        ledger.leader = machine;
        ledger.count("elections");
        drop(ledger);
        // A sole voter sends nothing until its term is durable.
        if self.audits_journals && voters.len() > 1 {
            self.read_journals(world);
            let has_voted = |journal: &Journal| {
                journal.term > term || (journal.term, journal.vote) == (term, member)
            };
            assert!(
                self.is_on_majority(&voters, has_voted),
                "the votes for machine {machine} in epoch {term} are not durable"
            );
        }
    }

    /// The leader counts with the voters that it has applied, which may be one change behind those of other machines.
    fn check_commit(&mut self, world: &World<Round>, now: VoterProgress, voters: &[(u64, NodeId)]) {
        if !self.audits_journals {
            return;
        }
        self.read_journals(world);
        let has_entry = |journal: &Journal| journal.has(now.applied, now.applied_term);
        let sets = [voters, &self.voters[..], &self.former_voters[..]];
        assert!(
            sets.iter()
                .any(|voters| self.is_on_majority(voters, has_entry)),
            "entry {} is applied, but is not durable on a majority",
            now.applied
        );
    }

    fn is_on_majority(&self, voters: &[(u64, NodeId)], holds: impl Fn(&Journal) -> bool) -> bool {
        let journals = || self.journals.iter().chain(&self.erased);
        let holders = voters.iter().filter(|(member, _)| {
            journals().any(|journal| journal.member == *member && holds(journal))
        });
        2 * holders.count() > voters.len()
    }
}
