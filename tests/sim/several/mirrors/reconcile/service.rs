//! The coordinator and the operator's commands: they call the decisions in the order in which `src/mirror` does.

use super::model::{LocalTopic, Log, MIRROR, Model, OWN_TOPIC, RETENTION, TOPICS};
use crate::several::ledger::Counts;
use millstream_client::internal::{MirrorDefinition, MirrorState, mirror_topic};
use millstream_mirror::Result;
use millstream_mirror::reconcile::cutover::{self, Checks, Obstacle, Step};
use millstream_mirror::reconcile::offsets::{Offsets, below_log_start};
use millstream_mirror::reconcile::settings::{self, Described, Settings};
use millstream_mirror::reconcile::{Bound, Clusters, Side, acls};

const STEPS: u64 = 80;
/// Enough to create a topic, commit a pending snapshot, and take and commit the last one.
const HEALING_ROUNDS: u64 = 4;

struct Service {
    model: Model,
    /// All that the coordinator remembers.
    offsets: Offsets,
}

pub fn play(model: Model) -> Counts {
    let mut service = Service {
        model,
        offsets: Offsets::default(),
    };
    for step in 0..=STEPS {
        if step < STEPS {
            service.step()
        } else {
            service.heal_and_promote()
        }
        service.model.check_nothing_deleted();
        if service.model.definition.is_none() {
            assert!(
                service.model.ledger().keys().is_empty(),
                "the ledger outlives its mirror"
            );
            return service.model.counts;
        }
    }
    panic!("the mirror does not end");
}

impl Service {
    fn definition(&self) -> MirrorDefinition {
        self.model.definition.clone().expect("the mirror exists")
    }

    fn topics(&self) -> Vec<String> {
        Vec::from_iter(self.model.mirrored().map(|(name, _)| name.to_owned()))
    }

    fn step(&mut self) {
        let is_closing = self
            .model
            .definition
            .as_ref()
            .is_some_and(|it| it.state == MirrorState::Closing);
        let model = &mut self.model;
        model.now_ms += model.random.magnitude(10, 8000) as i64;
        match model.random.below(100) {
            0..40 => model.act_at_source(),
            40..58 => model.act_here(),
            58..65 => model.fetch(70),
            65..69 => self.restart(),
            69..95 if is_closing => {
                self.interrupt(6);
                let _ = self.resume();
            }
            69..82 => self.undisturbed_round(),
            82..95 => {
                model.is_disturbed = true;
                self.interrupt(40);
                let _ = self.round();
            }
            95 if !is_closing => drop(self.fail_over()),
            _ => {
                let is_forced = model.random.one_in(8);
                let result = self.promote(is_forced, true);
                self.model.note(format_args!("promote: {result:?}"));
            }
        }
        self.model.is_disturbed = false;
        if self.model.requests_left.take() == Some(0) {
            let is_closing = self
                .model
                .definition
                .as_ref()
                .is_some_and(|it| it.state == MirrorState::Closing);
            self.model
                .counts
                .add("interrupted commands", is_closing.into());
            self.restart();
        }
    }

    /// May have the process die within so many requests.
    fn interrupt(&mut self, requests: u64) {
        let random = &mut self.model.random;
        let drawn = random.percent(50).then(|| random.below(requests));
        self.model.requests_left = self.model.requests_left.or(drawn);
    }

    fn restart(&mut self) {
        self.model.note(format_args!("the coordinator restarts"));
        self.model.counts.add("restarts", 1);
        self.offsets = Offsets::default();
    }

    fn heal_and_promote(&mut self) {
        self.resume().expect("nothing fails");
        self.model.stop_source_clients();
        self.model.refuses_settings = false;
        for _ in 0..HEALING_ROUNDS {
            self.model.now_ms += 11_000;
            self.model.fetch(100);
            self.undisturbed_round();
        }
        assert_eq!(
            self.model.missing_partition(),
            None,
            "a topic is never copied"
        );
        self.model.check_caught_up();
        if self.promote(false, false).is_err() {
            self.promote(true, false).expect("a forced promotion ends");
        }
    }

    fn undisturbed_round(&mut self) {
        self.round().expect("nothing fails");
        self.model.check_nothing_deleted();
        self.model.check_undisturbed_round(&self.offsets.conflicts);
    }

    fn round(&mut self) -> Result<()> {
        self.model.note(format_args!("a round begins"));
        let results = [
            self.copy_topics(),
            self.offsets.reconcile(&mut self.model),
            self.copy_acls(),
        ];
        results.into_iter().collect()
    }

    fn copy_topics(&mut self) -> Result<()> {
        let (definition, ledger) = (self.definition(), self.model.ledger());
        self.model.store(&ledger.record_failback(&definition))?;
        let described = match self.model.refuses_settings {
            true => Described::Refused("INVALID_REQUEST".into()),
            false => Described::Settings([(RETENTION.into(), "86400000".into())].into()),
        };
        for name in TOPICS {
            let mut wanted = settings::wanted(&definition, Some(&described));
            self.model.request(|model| {
                let membership = Settings::from([
                    (mirror_topic::MIRROR.into(), MIRROR.into()),
                    (mirror_topic::SINCE_MS.into(), model.now_ms.to_string()),
                ]);
                match model.topics.get_mut(name) {
                    Some(topic) if topic.is_mirrored() => {
                        settings::keep_history(&definition, &ledger, &topic.settings, &mut wanted);
                        topic.settings.extend(wanted);
                    }
                    Some(topic) if ledger.may_adopt(&definition) => {
                        topic.settings.extend(membership)
                    }
                    None if settings::is_creatable(&definition, Some(&described)) => {
                        assert!(
                            !model.refuses_settings,
                            "{name} is created with guessed settings"
                        );
                        let start = model.source_logs[name].start;
                        let log = Log {
                            start,
                            end: start,
                            ..Log::default()
                        };
                        let settings = [settings::unlimited(name), wanted, membership]
                            .into_iter()
                            .flatten()
                            .collect();
                        model.topics.insert(
                            name,
                            LocalTopic {
                                log,
                                settings,
                                complete_ms: None,
                            },
                        );
                    }
                    _ => {}
                }
            })?;
        }
        Ok(())
    }

    fn copy_acls(&mut self) -> Result<()> {
        let model = &mut self.model;
        let others = model
            .topics
            .iter()
            .filter(|(_, it)| !it.is_mirrored())
            .map(|(name, _)| *name);
        let scope = acls::Scope {
            mirrored_topics: model.mirrored().map(|(name, _)| name).collect(),
            other_topics: others
                .chain(model.has_own_topic.then_some(OWN_TOPIC))
                .collect(),
            groups: None,
        };
        let plan = model
            .request(|model| acls::plan(&scope, &model.source_acls, &model.acls, model.ledger()))?;
        plan.steps.into_iter().try_for_each(|step| match step {
            acls::Step::Store(changes) => model.store(&changes),
            acls::Step::Create(acls) => model.request(|model| model.acls.extend(acls)),
            acls::Step::Delete(acls) => model.request(|model| {
                model.counts.add("ACLs deleted", acls.len() as u64);
                model.acls.retain(|it| !acls.contains(it));
            }),
        })
    }

    fn promote(&mut self, is_forced: bool, has_faults: bool) -> std::result::Result<(), Obstacle> {
        let (mut checks, was_interrupted) = (
            Checks::new(is_forced),
            self.definition().state == MirrorState::Closing,
        );
        if !has_faults || self.model.random.percent(80) {
            self.model.stop_source_clients();
        }
        self.model.is_disturbed = has_faults && self.model.random.one_in(4);
        if !was_interrupted {
            self.copy_topics()?;
            self.model.fetch(100);
            assert!(checks.quiet(&mut self.model).is_err(), "no time has passed");
            self.model.now_ms += 3000;
            checks.quiet(&mut self.model)?;
            let result = checks.before_sealing(&mut self.model, &mut self.offsets);
            self.model.counts.add(
                "refusals before sealing",
                matches!(result, Err(Obstacle::Final(_))).into(),
            );
            result?;
        }
        if has_faults {
            self.interrupt(30);
            self.model.act_at_source();
            self.model.act_here();
        }
        self.seal()?;
        // A mirror cannot fence the source, so its clients must have stopped by now.
        self.model.is_disturbed = false;
        let approval = match checks.before_opening(&mut self.model, &mut self.offsets) {
            Ok(approval) => approval,
            Err(obstacle) => {
                self.model.counts.add(
                    "refusals after sealing",
                    matches!(obstacle, Obstacle::Final(_)).into(),
                );
                if !was_interrupted {
                    self.resume()?;
                }
                return Err(obstacle);
            }
        };
        if is_forced && !approval.losses.is_empty() {
            self.model.check_groups(&self.offsets.conflicts, true);
            self.model.counts.add("forced promotions", 1);
        } else {
            self.model.check_promotion(&approval.notes);
            self.model.counts.add("promotions", 1);
        }
        if has_faults {
            self.interrupt(3);
        }
        Ok(self.open()?)
    }

    fn fail_over(&mut self) -> Result<()> {
        self.undisturbed_round();
        TOPICS
            .iter()
            .for_each(|name| self.model.expire_records(name));
        self.interrupt(11);
        self.seal()?;
        let model = &mut self.model;
        let starts = model.list_offsets(Side::Local, Bound::Start, &model.partitions());
        for (id, group) in model.groups.clone() {
            model.commit(&id, &group, &below_log_start(&group, &starts))?;
        }
        // Members here have gone on consuming since the source was lost.
        model.check_groups(&self.offsets.conflicts, false);
        model.counts.add("failovers", 1);
        self.open()
    }

    fn seal(&mut self) -> Result<()> {
        self.model
            .store(&vec![cutover::state_setting(MIRROR, MirrorState::Closing)])?;
        self.topics().iter().try_for_each(|name| {
            self.model.request(|model| {
                let topic = model.topics.get_mut(&**name).expect("it is mirrored");
                topic
                    .settings
                    .insert(mirror_topic::SEALED.into(), "true".into());
            })
        })
    }

    fn resume(&mut self) -> Result<()> {
        let has_open_topics = !self.model.history.opened.is_empty();
        self.model
            .counts
            .add("resumes with open topics", has_open_topics.into());
        self.perform(cutover::reopen(&self.definition(), self.topics()))
    }

    fn open(&mut self) -> Result<()> {
        self.perform(cutover::open(
            &self.definition(),
            self.topics(),
            &self.model.ledger().keys(),
        ))
    }

    fn perform(&mut self, steps: Vec<Step>) -> Result<()> {
        steps.into_iter().try_for_each(|step| match step {
            Step::Mirror(changes) => self.model.store(&changes),
            Step::Unset(name, keys) => self.model.request(|model| {
                let topic = model.topics.get_mut(&*name).expect("it is mirrored");
                topic
                    .settings
                    .retain(|key, _| !keys.contains(&key.as_str()));
                if !topic.is_mirrored() {
                    model.history.opened.insert(name);
                }
            }),
        })
    }
}
