//! A planned move. A mirror has only a consumer's rights, so it cannot stop the source's clients, and waits until they
//! have stopped.
//!
//! The records are compared while that lasts. Then the topics are sealed, everything is checked once more, the groups'
//! last offsets are committed, and the topics open.

use crate::link::Link;
use crate::offsets::Snapshot;
use crate::protocol::{Following, Outcome};
use crate::service::{Follower, JobHandle};
use crate::verify::Verifier;
use crate::{Result, cutover, label, lock};
use millstream_client::internal::{
    At, CopyState, Deadline, MirrorHost, MirrorState, Part, Visibility, mirror_topic,
};
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::thread::sleep;
use std::time::Duration;

/// For so long the source must have got no record.
const QUIET: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(250);
/// How often the last step is tried on sealed topics before they copy again.
const FINAL_ATTEMPTS: usize = 8;

/// Why a promotion cannot go on.
enum Obstacle {
    /// It may pass.
    Waiting(String),
    Final(String),
}

impl From<String> for Obstacle {
    fn from(why: String) -> Obstacle {
        Obstacle::Waiting(why)
    }
}

struct Promotion<'a> {
    host: &'a dyn MirrorHost,
    job: &'a JobHandle,
    link: Link,
    /// `None` if the records are not compared.
    verifier: Option<Verifier>,
    outcome: Outcome,
    /// The notes of the last comparison.
    remarks: Vec<String>,
    /// The source's ends, and when they will have stayed the same for long enough.
    ends: (BTreeMap<Part, i64>, Deadline),
}

pub(crate) fn promote(
    host: &dyn MirrorHost,
    follower: &Mutex<Follower>,
    (name, verify): (&str, bool),
    job: &JobHandle,
) -> Result<Outcome> {
    let mut promotion = Promotion {
        host,
        job,
        link: Link::of(host, name)?,
        verifier: verify.then(Verifier::default),
        outcome: Outcome::default(),
        remarks: Vec::new(),
        ends: (BTreeMap::new(), Deadline::after(QUIET)),
    };
    // Some of the topics may be open already, so the mirror must not copy again by itself.
    let was_interrupted = promotion.link.definition.state == MirrorState::Closing;
    loop {
        if !was_interrupted {
            promotion.drain(follower)?;
        }
        job.announce("sealing the topics".into())?;
        // The mirror's own thread must not commit older offsets after the last ones.
        let mut follower = lock(follower);
        let sealed = cutover::seal(&mut promotion.link.local.admin, name)?;
        let mut result = promotion.finish(&mut follower);
        for _ in 1..FINAL_ATTEMPTS {
            if matches!(result, Err(Obstacle::Waiting(_))) {
                sleep(PAUSE);
                result = promotion.finish(&mut follower);
            }
        }
        match result {
            Ok(()) => {
                cutover::open(&mut promotion.link.local, &sealed)?;
                tracing::info!(
                    "mirror {name} is promoted: its {} topics are open",
                    sealed.topics.len()
                );
                return Ok(promotion.outcome);
            }
            Err(Obstacle::Waiting(why) | Obstacle::Final(why)) if was_interrupted => {
                return Err(format!(
                    "{why}; the mirror stays closed until it is promoted, failed over or resumed"
                ));
            }
            Err(obstacle) => {
                cutover::reopen(&mut promotion.link.local.admin, &sealed)?;
                if let Obstacle::Final(why) = obstacle {
                    return Err(why);
                }
            }
        }
    }
}

impl Promotion<'_> {
    /// Waits until the source is quiet and the copy equals it.
    fn drain(&mut self, follower: &Mutex<Follower>) -> Result<()> {
        loop {
            let why = match self.check_drained(follower) {
                Ok(()) => return Ok(()),
                Err(Obstacle::Final(why)) => return Err(why),
                Err(Obstacle::Waiting(why)) => why,
            };
            self.job.report(format!("waiting: {why}"))?;
            sleep(PAUSE);
        }
    }

    fn check_drained(&mut self, follower: &Mutex<Follower>) -> std::result::Result<(), Obstacle> {
        let name = self.link.definition.name.clone();
        if !self.link.update(self.host).map_err(Obstacle::Final)? {
            self.link = Link::of(self.host, &name)?;
        }
        let status = cutover::status(&mut self.link.local.admin, &name)?;
        if status.definition.state == MirrorState::Paused {
            return Err(Obstacle::Final(
                "the mirror is paused; resume it first".into(),
            ));
        }
        if let Some(stopped) = status.partitions_in(CopyState::Stopped).next() {
            let (topic, index, why) = (
                &stopped.topic,
                stopped.partition,
                stopped.reason.as_deref().unwrap_or_default(),
            );
            return Err(Obstacle::Final(format!(
                "{topic}-{index} has stopped: {why}"
            )));
        }
        self.refresh()?;
        if let Some(missing) = self
            .link
            .selected()
            .find(|it| self.link.topic(&it.name).is_none())
        {
            let problem = status
                .problems
                .iter()
                .find(|problem| problem.contains(&missing.name));
            return Err(problem
                .cloned()
                .unwrap_or_else(|| format!("{} is not mirrored yet", missing.name))
                .into());
        }
        self.check_equal()?;
        if self.ends.1.left().is_some() {
            return Err(format!(
                "the source must get no record for {} seconds",
                QUIET.as_secs()
            )
            .into());
        }
        let mut report = Following::default();
        lock(follower).follow_settings(&mut self.link, &mut report);
        self.outcome.notes = report.notes;
        report.problems.pop().map_or(Ok(()), Err)?;
        self.last_offsets().map(drop)
    }

    fn refresh(&mut self) -> Result<()> {
        self.link.source.refresh()?;
        self.link.local.refresh()
    }

    /// Compares what is new, and then the ends.
    fn check_equal(&mut self) -> std::result::Result<(), Obstacle> {
        let link = &mut self.link;
        for topic in &link.topics {
            let original = link.original(topic)?;
            if original.partitions.len() > topic.epochs.len() {
                return Err(format!("{} has new partitions at the source", topic.name).into());
            }
        }
        let parts = link.parts();
        // Read before the comparison, which then covers at least these.
        let own_ends = link.local.ends(&parts);
        if let Some(verifier) = &mut self.verifier {
            let mut outcome = verifier.verify(link, &parts, self.job)?;
            if !outcome.differences.is_empty() {
                return Err(Obstacle::Final(format!(
                    "the copy differs from the source: {}",
                    outcome.differences.swap_remove(0)
                )));
            }
            (self.outcome.batches, self.outcome.bytes) = (outcome.batches, outcome.bytes);
            self.remarks = outcome.notes;
        }
        (self.outcome.topics, self.outcome.partitions) = (link.topics.len(), parts.len());
        let stable = link
            .source
            .offsets(&parts, At::Latest, Visibility::LastStable);
        let ends = link.source.ends(&parts);
        let changed = parts
            .iter()
            .find(|part| ends.get(*part) != self.ends.0.get(*part));
        let is_first = self.ends.0.is_empty();
        if changed.is_some() {
            self.ends = (ends.clone(), Deadline::after(QUIET));
        }
        for part in &parts {
            let (name, Some(end), Some(own_end)) =
                (label(part), ends.get(part), own_ends.get(part))
            else {
                return Err(format!("a leader of {} does not respond", label(part)).into());
            };
            if changed == Some(part) && !is_first {
                return Err(
                    format!("{name} still gets records at the source; stop its producers").into(),
                );
            }
            if stable.get(part) != Some(end) {
                return Err(format!("{name} has an open transaction at the source").into());
            }
            if own_end != end && !is_accepted_gap(link, part, *own_end, *end)? {
                return Err(format!(
                    "{name} ends at offset {own_end} here, and at {end} at the source"
                )
                .into());
            }
        }
        Ok(())
    }

    fn last_offsets(&mut self) -> std::result::Result<Snapshot, Obstacle> {
        let parts = self.link.parts();
        let mut snapshot = Snapshot::take(&mut self.link, &parts, true);
        snapshot.gaps.pop().map_or(Ok(()), Err)?;
        match snapshot.busy_group(&self.ends.0) {
            Some(id) => Err(format!(
                "the group {id:?} still consumes at the source; stop it, or let it catch up"
            )
            .into()),
            None => Ok(snapshot),
        }
    }

    /// The offsets come before the ends: an application commits them after it has written.
    fn finish(&mut self, follower: &mut Follower) -> std::result::Result<(), Obstacle> {
        self.link.update(self.host)?;
        self.refresh()?;
        if self.ends.0.is_empty() {
            self.check_equal()?;
        }
        let snapshot = self.last_offsets()?;
        self.check_equal()?;
        self.outcome.groups = follower.offsets.finish(&mut self.link, &snapshot)?;
        if let Some(conflict) = follower.offsets.conflicts().next() {
            return Err(Obstacle::Final(conflict));
        }
        self.outcome.notes.append(&mut self.remarks);
        self.outcome.notes.extend(follower.offsets.notes());
        Ok(())
    }
}

/// Whether the source has deleted everything after the copy's end, and an operator has accepted that.
fn is_accepted_gap(link: &mut Link, part: &Part, own_end: i64, end: i64) -> Result<bool> {
    let skips = link
        .topic(&part.0)
        .and_then(|it| it.settings.get(mirror_topic::SKIPS));
    let entry = format!("{}:{own_end}", part.1);
    let is_accepted = skips.is_some_and(|list| list.split(',').any(|it| it == entry));
    Ok(is_accepted && link.source.bounds(part)?.0 == end)
}
