//! A planned move. A mirror has only a consumer's rights, so it cannot stop the source's clients, and waits until they
//! have stopped.
//!
//! The records are compared while that lasts. If nothing would be lost, the topics are sealed, everything is checked once
//! more, the groups' last offsets are committed, and the topics open.

use crate::link::Link;
use crate::protocol::{Following, Outcome};
use crate::reconcile::cutover::{Checks, Obstacle};
use crate::service::{Follower, JobHandle};
use crate::status::MirrorStatus;
use crate::verify::Verifier;
use crate::{Result, cutover};
use millstream_client::internal::{
    CopyState, MirrorHost, MirrorState, MirrorTopic, lock, mirror_topic,
};
use std::sync::Mutex;
use std::thread::sleep;
use std::time::Duration;

const PAUSE: Duration = Duration::from_millis(250);
/// How often the last step is tried on sealed topics before they copy again.
const FINAL_ATTEMPTS: usize = 8;

struct Promotion<'a> {
    host: &'a dyn MirrorHost,
    job: &'a JobHandle,
    link: Link,
    /// `None` if the records are not compared.
    verifier: Option<Verifier>,
    outcome: Outcome,
    /// The notes of the last comparison.
    remarks: Vec<String>,
    checks: Checks,
}

pub(crate) fn promote(
    host: &dyn MirrorHost,
    follower: &Mutex<Follower>,
    (name, verify, force): (&str, bool, bool),
    job: &JobHandle,
) -> Result<Outcome> {
    let mut promotion = Promotion {
        host,
        job,
        link: Link::of(host, name)?,
        verifier: verify.then(Verifier::default),
        outcome: Outcome::default(),
        remarks: Vec::new(),
        checks: Checks::new(force),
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

/// Whether the topic's diverged records are truncated. Until then, its logs may have the source's ends but other records.
fn is_aligned(topic: &MirrorTopic, status: &MirrorStatus) -> bool {
    let mut waiting = status.partitions_in(CopyState::Waiting);
    let may_truncate =
        topic.settings.contains_key(mirror_topic::CUTS) && waiting.any(|it| it.topic == topic.name);
    !(may_truncate || topic.settings.contains_key(mirror_topic::REALIGN))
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
        let is_mirrored = |name: &str| {
            self.link
                .topic(name)
                .is_some_and(|it| is_aligned(it, &status))
        };
        if let Some(missing) = self.link.selected().find(|it| !is_mirrored(&it.name)) {
            let problem = status
                .problems
                .iter()
                .find(|problem| problem.contains(&missing.name));
            return Err(problem
                .cloned()
                .unwrap_or_else(|| format!("{} is not mirrored yet", missing.name))
                .into());
        }
        self.compare_records()?;
        self.checks.quiet(&mut self.link)?;
        let (mut follower, mut report) = (lock(follower), Following::default());
        // The mirror's own thread may have changed the ledger during the comparison.
        self.link.update(self.host)?;
        follower.follow_settings(&mut self.link, &mut report);
        self.outcome.notes = report.notes;
        report.problems.pop().map_or(Ok(()), Err)?;
        self.checks
            .before_sealing(&mut self.link, &mut follower.offsets)
    }

    fn refresh(&mut self) -> Result<()> {
        self.link.source.refresh()?;
        self.link.local.refresh()
    }

    /// Compares the records that are new.
    fn compare_records(&mut self) -> std::result::Result<(), Obstacle> {
        let link = &mut self.link;
        for topic in &link.topics {
            let original = link.original(topic)?;
            if original.partitions.len() > topic.epochs.len() {
                return Err(format!("{} has new partitions at the source", topic.name).into());
            }
        }
        let parts = link.parts();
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
        Ok(())
    }

    /// The topics are sealed, so the comparison covers all of their records.
    fn finish(&mut self, follower: &mut Follower) -> std::result::Result<(), Obstacle> {
        self.link.update(self.host)?;
        self.refresh()?;
        self.compare_records()?;
        follower.topics.finish(&mut self.link)?;
        follower.id_floor.finish(&mut self.link)?;
        let approval = self
            .checks
            .before_opening(&mut self.link, &mut follower.offsets)?;
        (self.outcome.groups, self.outcome.losses) = (approval.groups, approval.losses);
        self.outcome.notes.append(&mut self.remarks);
        self.outcome.notes.extend(approval.notes);
        self.outcome.notes.extend(follower.id_floor.note.clone());
        Ok(())
    }
}
