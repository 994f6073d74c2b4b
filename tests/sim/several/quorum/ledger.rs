//! What the clients and the audit share: the one history of the metadata, and what clients were promised about it.
//!
//! Every change creates or removes an *item*, a client quota or a topic whose name is never used again. So the latest
//! committed state, the *head*, shows whether an acknowledged change is lost. A broken promise is a panic.

use crate::several::ledger::Counts;
use millstream::metadata::{Image, State};
use millstream::types::{NodeId, Offset};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

#[derive(Default)]
pub struct Ledger {
    /// Whether the time of faults is over.
    pub is_healing: bool,
    /// The machine of the latest leader.
    pub leader: usize,
    /// Machines that run another cluster, which clients avoid.
    pub foreign: BTreeSet<usize>,
    /// The node ids of each committed set of voters, in order.
    pub voter_sets: Vec<Vec<NodeId>>,
    /// The writers that have had a change acknowledged while healing.
    pub served_writers: BTreeSet<usize>,
    /// The end of the observer's log.
    pub observed_end: Option<Offset>,
    pub counts: Counts,
    /// `None` before the quorum's first commit.
    head: Option<State>,
    /// Every state that was seen, by its end offset.
    states: BTreeMap<Offset, State>,
    /// Items that must exist, and that must not.
    present: BTreeSet<String>,
    absent: BTreeSet<String>,
    producer_id_blocks: Vec<Range<i64>>,
}

impl Ledger {
    pub fn count(&mut self, kind: &'static str) {
        self.counts.add(kind, 1);
    }

    pub fn head(&self) -> Option<&State> {
        self.head.as_ref()
    }

    /// A voter has applied the log up to this state.
    pub fn applied(&mut self, machine: usize, state: &State) {
        self.compare(state, &format_args!("machine {machine}"));
        if self
            .head()
            .is_none_or(|head| head.position.end < state.position.end)
        {
            self.head = Some(state.clone());
            self.check_head();
        }
    }

    /// The observer was served the log up to this state.
    pub fn served(&mut self, state: &State) {
        let position = state.position;
        assert!(
            self.head().is_none_or(|head| position <= head.position),
            "{position:?} is served, but is not in the committed history"
        );
        self.compare(state, &"the observer");
        self.observed_end = Some(position.end);
    }

    fn compare(&mut self, state: &State, who: &dyn std::fmt::Display) {
        let position = state.position;
        let before = self.states.range(..position.end).next_back();
        let after = self.states.range(position.end..).next();
        let fits = before.is_none_or(|(_, known)| known.position.epoch <= position.epoch)
            && after.is_none_or(|(end, known)| {
                position.epoch <= known.position.epoch
                    && (*end != position.end || is_same(known, state))
            });
        assert!(
            fits,
            "{who} leaves the history at {position:?}, between {:?} and {:?}",
            before.map(|(_, known)| known.position),
            after.map(|(_, known)| known.position)
        );
        self.states
            .entry(position.end)
            .or_insert_with(|| state.clone());
    }

    /// The creation of an item is acknowledged.
    pub fn created(&mut self, item: &str) {
        self.present.insert(item.to_owned());
        self.check_head();
    }

    /// The removal of an item is requested, so it may or may not exist.
    pub fn removing(&mut self, item: &str) {
        self.present.remove(item);
    }

    /// The removal of an item is acknowledged.
    pub fn removed(&mut self, item: &str) {
        self.absent.insert(item.to_owned());
        self.check_head();
    }

    pub fn allocated(&mut self, block: Range<i64>) {
        let overlaps = |other: &&Range<i64>| other.start < block.end && block.start < other.end;
        let other = self.producer_id_blocks.iter().find(overlaps);
        assert!(
            other.is_none(),
            "the producer ids {block:?} are acknowledged after {other:?}"
        );
        self.producer_id_blocks.push(block);
        self.count("producer id blocks");
        self.check_head();
    }

    fn check_head(&self) {
        let Some(State {
            image, position, ..
        }) = &self.head
        else {
            return;
        };
        let items = items(image);
        let lost = self
            .present
            .iter()
            .find(|item| !items.contains(item.as_str()));
        let kept = items.iter().find(|item| self.absent.contains(**item));
        let next_id = image.producer_ids().next;
        let block = self
            .producer_id_blocks
            .iter()
            .find(|block| block.end > next_id);
        assert!(
            lost.is_none() && kept.is_none() && block.is_none(),
            "the history up to {position:?} lacks an acknowledged change: creation of {lost:?}, removal of {kept:?}, \
             producer ids {block:?}"
        );
    }
}

pub fn items(image: &Image) -> BTreeSet<&str> {
    let quotas = image.quotas().iter();
    let quotas = quotas.filter_map(|(entity, _)| entity.first()?.1.as_deref());
    quotas
        .chain(image.topics().map(|topic| &*topic.name))
        .collect()
}

/// Whether two states agree in all that a snapshot keeps and these clusters change.
pub fn is_same(one: &State, other: &State) -> bool {
    let (image, others) = (&one.image, &other.image);
    (one.position, &one.quorum) == (other.position, &other.quorum)
        && image.quotas() == others.quotas()
        && image.producer_ids().next == others.producer_ids().next
        && image.topics().eq(others.topics())
        && image.brokers().eq(others.brokers())
        && image.controllers().eq(others.controllers())
}
