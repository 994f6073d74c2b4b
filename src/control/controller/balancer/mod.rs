//! The balancer: drains, heals and evens the brokers.
//!
//! ```text
//! heartbeats -> loads ---+-> planning (a job) -> planner -> moves -> reassignments, reordered replicas
//! image -----> survey ---'                       throttle --------> the rate at which targets fetch their copies
//! ```
//!
//! Its goal is a few dynamic settings of the cluster. Its running copies and their rate are settings too
//! (`metadata/balancer.rs`), so a successor continues them. Everything else is derived again: a plan is replaced every
//! few seconds, and dropped when the survey or the settings change.
//!
//! It sleeps, and brokers report nothing, unless it is enabled, drains a broker, or was asked for its status lately.

mod loads;
mod moves;
mod planner;
mod planning;
mod status;
mod survey;
mod throttle;

pub use loads::{LoadRequest, REPLICAS_PER_REPORT_MAX};
pub use planning::{PlanRequest, Plans};
pub use throttle::Latencies;

use super::{Cluster, Draft, Record, Sessions};
use crate::config::{BalancerConfig, BrokerConfig};
use crate::metadata::{self, Image, ReplicaCopy, Resource};
use crate::sorted::SortedMap;
use crate::types::{NodeId, Now, PartitionId};
use loads::Loads;
use millstream_client::internal::BalancerStatus;
use millstream_formats::internal::LoadReport;
use moves::Turn;
use planner::Goal;
use planning::{OfflineReplicas, Plan};
use std::collections::VecDeque;
use std::sync::Arc;
use survey::{Absences, Survey};
use throttle::{Limits, Throttle};

/// The time between two turns, in microseconds.
const TURN_US: u64 = 100_000;
/// The time between two plans, and what each partition adds to it, in microseconds.
const PLAN_INTERVAL_US: u64 = 1_000_000;
const PLAN_INTERVAL_US_PER_PARTITION: u64 = 100;
/// How long a request for the status keeps the balancer awake, in microseconds.
const OBSERVED_US: u64 = 60_000_000;
/// How long the files of a removed replica may still take up space, in microseconds.
const RELEASE_US: u64 = 120_000_000;
/// Traffic is evened only so long after the last copy, in microseconds: its history has left with the old replicas.
const TRAFFIC_SETTLES_US: u64 = 60_000_000;

/// A copy that has not grown for so long is cancelled, in microseconds, unless the rate is so low that this may be its cause.
const ABANDONED_US: u64 = 300_000_000;
const ABANDONED_BYTES_PER_SECOND_MIN: u64 = 1 << 20;

/// A broker on which a new replica was offline gets no copies for so long, in microseconds.
const FAILING_US: u64 = 30_000_000;

type Settings = Arc<SortedMap<String, String>>;

/// A copy as the last turn has left it.
struct Running {
    copy: ReplicaCopy,
    bytes: u64,
    /// The size of the new replica, and since when it has had that, in microseconds.
    progress: (u64, u64),
}

#[derive(Default)]
pub struct Balancer {
    /// With the dynamic settings that it was read from.
    config: Option<(Option<Settings>, BalancerConfig)>,
    /// The next turn; `None` while it sleeps.
    due_us: Option<u64>,
    observed_until_us: u64,
    previewed_until_us: u64,
    absences: Absences,
    offline: OfflineReplicas,
    failing_until_us: SortedMap<NodeId, u64>,
    loads: Loads,
    survey: Survey,
    throttle: Throttle,
    /// The throttle's last step, and whether a copy has run since; `None` before the first turn after a sleep.
    last_step: Option<(u64, bool)>,
    plan: Option<Plan>,
    preview: Option<Plan>,
    plan_due_us: u64,
    /// The request that the host has yet to submit.
    request: Option<Box<PlanRequest>>,
    /// The time of the request that is being planned, and whether its plans are still wanted.
    planning: Option<(u64, bool)>,
    is_evening: bool,
    /// The partitions whose new preferred leaders the last turn could not elect before a handover.
    unelected: Vec<PartitionId>,
    /// A controller's full disk kept the last turn from starting moves.
    lacks_space: bool,
    running: SortedMap<PartitionId, Running>,
    /// When a copy ended, its source, and its size.
    released: VecDeque<(u64, NodeId, u64)>,
    /// When a copy last ran, or the balancer woke up.
    busy_us: u64,
}

impl Balancer {
    pub(super) fn new() -> Balancer {
        Balancer {
            due_us: Some(0),
            ..Balancer::default()
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<u64> {
        self.due_us
    }

    /// Wakes up for records that are about to be appended, if they may change its goal.
    pub(super) fn note_records(&mut self, records: &[Record]) {
        let may_matter = |record: &Record| {
            matches!(record, Record::Config(setting)
                if setting.resource_type == Resource::BROKER && setting.name.starts_with("millstream."))
        };
        if self.due_us.is_none() && records.iter().any(may_matter) {
            self.due_us = Some(0);
        }
    }

    /// Takes what a broker's heartbeat has brought, and returns the request for its next one.
    pub(super) fn on_report(
        &mut self,
        image: &Image,
        now: Now,
        broker: NodeId,
        report: Option<LoadReport>,
    ) -> LoadRequest {
        self.loads.on_report(image, now, broker, report)
    }

    /// The plan that the host is to make off its shard, for [`Balancer::on_planned`].
    pub fn take_request(&mut self) -> Option<Box<PlanRequest>> {
        self.request.take()
    }

    pub(super) fn take_unelected(&mut self) -> Vec<PartitionId> {
        std::mem::take(&mut self.unelected)
    }

    pub fn on_planned(&mut self, plans: Plans) {
        let Some((_, is_wanted)) = self.planning.take_if(|(us, _)| *us == plans.requested_us)
        else {
            return;
        };
        self.offline = plans.offline;
        if is_wanted {
            self.is_evening = plans.plan.copies.iter().any(|it| it.goal == Goal::Bytes);
            (self.plan, self.preview) = (Some(plans.plan), plans.preview);
        }
    }

    pub(super) fn describe(
        &mut self,
        image: &Image,
        now: Now,
        config: &BrokerConfig,
        dry_run: bool,
    ) -> BalancerStatus {
        self.due_us.get_or_insert(0);
        self.observed_until_us = now.monotonic_us + OBSERVED_US;
        if dry_run {
            self.previewed_until_us = self.observed_until_us;
        }
        let config = self.config(image, config);
        self.take_survey(image, now, &config);
        self.status(image, now, &config, dry_run)
    }

    /// Takes a turn if one is due. Without `may_write`, which a controller's full disk denies, copies are only cancelled.
    pub(super) fn decide_due(
        &mut self,
        (cluster, sessions): (Cluster<'_>, &Sessions),
        now: Now,
        config: &BrokerConfig,
        may_write: bool,
    ) -> Vec<Record> {
        let (image, now_us) = (cluster.image, now.monotonic_us);
        self.absences.follow(image, now);
        if self.due_us.is_none_or(|due_us| now_us < due_us) {
            return Vec::new();
        }
        let config = self.config(image, config);
        let is_needed = config.is_enabled
            || image.brokers_to_decommission().next().is_some()
            || image.has_balancer_state()
            || now_us < self.observed_until_us;
        if !is_needed {
            *self = Balancer {
                absences: std::mem::take(&mut self.absences),
                ..Balancer::default()
            };
            return Vec::new();
        }
        self.due_us = Some(now_us + TURN_US);
        self.lacks_space = !may_write;
        self.take_survey(image, now, &config);
        let copies: Vec<ReplicaCopy> = image.balancer_copies().collect();
        self.note_progress(image, now, &config, &copies);

        let mut turn = Turn {
            cluster,
            config: &config,
            survey: &self.survey,
            draft: Draft::new(image),
            copies,
        };
        let is_stalled = |id: PartitionId| {
            let since_us = self.running.get(&id).map_or(now_us, |it| it.progress.1);
            since_us + ABANDONED_US <= now_us
                && image.balancer_rate() >= Some(ABANDONED_BYTES_PER_SECOND_MIN)
        };
        for node in turn.cancel_copies(now, &self.absences, &self.loads, is_stalled) {
            self.failing_until_us.insert(node, now_us + FAILING_US);
            self.plan = None;
        }
        // A plan that is being made knows nothing of what starts now.
        if let Some(plan) = &mut self.plan
            && self.planning.is_none()
            && may_write
        {
            self.unelected = turn.reorder(plan, sessions);
            if self.throttle.is_ready(limits(&config)) {
                turn.start_copies(plan, &self.loads);
            }
        }
        let Turn { draft, copies, .. } = turn;
        let rate = self.rate(image, &config, &copies, may_write);
        let mut records = metadata::record_balancer_state(image, &copies, rate);
        let has_changes = !draft.records.is_empty();
        if has_changes {
            records.extend(cluster.withdraw_restarting(sessions, draft.records));
        }
        let running = copies
            .into_iter()
            .map(|copy| (copy.partition, self.track(image, now, copy)));
        self.running = running.collect();
        self.request_plan(&draft.image, now, config);
        records
    }

    /// Only the file and the cluster's dynamic defaults count, so that all voters with one file agree.
    fn config(&mut self, image: &Image, config: &BrokerConfig) -> BalancerConfig {
        let settings = image.config(&Resource::cluster());
        if let Some((read_from, known)) = &self.config
            && read_from.as_ref().map(Arc::as_ptr) == settings.map(Arc::as_ptr)
        {
            return known.clone();
        }
        let config = config
            .with_dynamic(image.cluster_config(), &SortedMap::new())
            .balancer();
        let before = self.config.replace((settings.cloned(), config.clone()));
        if before.is_some_and(|(_, before)| before != config) {
            self.drop_plans();
        }
        config
    }

    fn take_survey(&mut self, image: &Image, now: Now, config: &BalancerConfig) {
        self.absences.follow(image, now);
        if self.survey.members.is_empty() {
            self.absences.inherit_rebuilds(image);
        }
        self.loads.follow(image, now);
        let known = (&self.absences, &self.loads);
        let mut survey = Survey::take(image, now, known, config.rebuild_timeout_ms);
        self.failing_until_us
            .retain(|_, until_us| now.monotonic_us < *until_us);
        for member in &mut survey.members {
            if self.failing_until_us.contains_key(&member.id) {
                member.replicas_max = 0;
                let why = || format!("broker {} cannot create replicas: see its log", member.id);
                survey.pause.get_or_insert_with(why);
            }
        }
        if survey != self.survey {
            self.survey = survey;
            self.drop_plans();
        }
    }

    fn drop_plans(&mut self) {
        (self.plan, self.preview, self.plan_due_us) = (None, None, 0);
        self.planning = self.planning.map(|(id, _)| (id, false));
    }

    /// Notes the copies that have ended, and steps the throttle.
    fn note_progress(
        &mut self,
        image: &Image,
        now: Now,
        config: &BalancerConfig,
        copies: &[ReplicaCopy],
    ) {
        let now_us = now.monotonic_us;
        if self.last_step.is_none() {
            self.throttle = Throttle::new(image.balancer_rate());
            self.busy_us = now_us;
        }
        let is_copying = !copies.is_empty() || !self.running.is_empty();
        for Running { copy, bytes, .. } in self.running.values() {
            if !image.has_replica(copy.partition, copy.from) {
                self.released.push_back((now_us, copy.from, *bytes));
            }
        }
        self.released
            .retain(|(at_us, ..)| now_us < at_us + RELEASE_US);
        let (step_us, has_copied) = self.last_step.get_or_insert((now_us, false));
        if is_copying {
            (*has_copied, self.busy_us) = (true, now_us);
        }
        let elapsed_us = now_us - *step_us;
        if elapsed_us >= throttle::STEP_US {
            let sample = self.loads.take_sample(elapsed_us, *has_copied);
            self.throttle.step(limits(config), &sample);
            self.last_step = Some((now_us, false));
        }
    }

    /// The rate that the metadata is to have. Small changes are not worth a record.
    fn rate(
        &self,
        image: &Image,
        config: &BalancerConfig,
        copies: &[ReplicaCopy],
        may_write: bool,
    ) -> Option<u64> {
        // A target divides the rate equally among its copies.
        let mut targets: SortedMap<NodeId, (u64, u64)> = SortedMap::new();
        for copy in copies {
            let (count, busiest) = targets.entry(copy.to).or_default();
            *count += 1;
            *busiest = (*busiest).max(self.loads.partition(image, copy.partition).bytes_per_second);
        }
        let needed = targets
            .values()
            .map(|(count, busiest)| count * busiest)
            .max()?;
        let rate = self.throttle.rate(limits(config), needed);
        let is_close = |current: &u64| {
            current.abs_diff(rate) < rate / 20 && *current <= config.bytes_per_second_max
        };
        let kept = image
            .balancer_rate()
            .filter(|it| !may_write || is_close(it));
        kept.or(Some(rate))
    }

    fn track(&self, image: &Image, now: Now, copy: ReplicaCopy) -> Running {
        let copied = self.copied_bytes(&copy);
        let found = image.partition(copy.partition.topic, copy.partition.index);
        let has_leader = found.is_some_and(|(_, it)| it.leader != metadata::NO_LEADER);
        let before = self
            .running
            .get(&copy.partition)
            .filter(|it| has_leader && it.copy == copy && it.progress.0 == copied);
        Running {
            bytes: self.loads.partition(image, copy.partition).bytes,
            progress: before.map_or((copied, now.monotonic_us), |it| it.progress),
            copy,
        }
    }

    fn copied_bytes(&self, copy: &ReplicaCopy) -> u64 {
        let replica = self
            .loads
            .get(copy.to)
            .and_then(|load| load.replica(copy.partition));
        replica.map_or(0, |replica| replica.bytes)
    }

    /// `image` has this turn's moves, and `self.running` their copies.
    fn request_plan(&mut self, image: &Image, now: Now, config: BalancerConfig) {
        let now_us = now.monotonic_us;
        if self.planning.is_some() || now_us < self.plan_due_us || self.survey.awaits_reports() {
            return;
        }
        let loads = self.survey.members.iter().map(|member| {
            let released = self.released.iter().filter(|(_, id, _)| *id == member.id);
            let load = self.loads.get(member.id).cloned().unwrap_or_default();
            (load, released.map(|(.., bytes)| bytes).sum())
        });
        self.request = Some(Box::new(PlanRequest {
            requested_us: now_us,
            image: image.clone(),
            config,
            survey: self.survey.clone(),
            loads: loads.collect(),
            running: self.running.keys().copied().collect(),
            offline: self.offline.clone(),
            is_evening: self.is_evening,
            evens_traffic: now_us >= self.busy_us + TRAFFIC_SETTLES_US,
            wants_preview: now_us < self.previewed_until_us,
        }));
        self.planning = Some((now_us, true));
        let partitions = image.partition_count() as u64;
        self.plan_due_us = now_us + PLAN_INTERVAL_US + PLAN_INTERVAL_US_PER_PARTITION * partitions;
    }
}

fn limits(config: &BalancerConfig) -> Limits {
    Limits {
        latency_ratio: config.latency_ratio,
        min: config.bytes_per_second_min,
        max: config.bytes_per_second_max,
    }
}
