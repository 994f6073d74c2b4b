//! A broker's mirror service. One thread answers its calls, and sleeps for good in a cluster without mirrors.
//!
//! Each mirror has one coordinator, which every broker derives from its metadata. For a moment two may think that they
//! are, which does no harm: all that they do can be repeated, and the controller refuses what comes too late.

use crate::acls::Acls;
use crate::cutover::{set_mirror, status};
use crate::link::{Link, current_view};
use crate::protocol::{
    BrokerReport, Following, JobStatus, MirrorReport, Outcome, Request, Task, TopicStatus,
};
use crate::reconcile::Clusters;
use crate::reconcile::cutover::abridge;
use crate::reconcile::ledger::Ledger;
use crate::reconcile::offsets::{Conflict, Offsets};
use crate::schema_ids::IdFloor;
use crate::share_groups::ShareGroups;
use crate::timer::{Timer, now_ms};
use crate::topics::Topics;
use crate::{Result, label, promote, schema_ids, verify};
use millstream_client::clock::{now_ns, thread_time, wall_ms};
use millstream_client::internal::{
    ConfigChange, MirrorCall, MirrorDefinition, MirrorHost, MirrorMetrics, MirrorReply,
    MirrorService, MirrorState, MirrorView, SecretProperties, To, lock, mirror_key, mirror_topic,
    resource,
};
use millstream_formats::batch::crc32c;
use millstream_formats::wire::ErrorCode;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::Duration;

const CALLS_MAX: usize = 64;
const JOBS_MAX: usize = 8;
/// A job that nobody has polled for so long ends, and its result is forgotten after ten times that.
const ABANDONED: Duration = Duration::from_secs(5);
/// The shortest and the longest pause between two rounds of a mirror. In between, it takes 0.5 % of a core.
const ROUND_PAUSE: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(15));
const PAUSE_PER_CPU_TIME: u32 = 200;
/// How often the time is stored at which the copy was complete.
const STORE_INTERVAL_MS: i64 = 60_000;
const STORE_RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// A status has so many problems, and as many notes.
const REMARKS_MAX: usize = 100;
/// Older group offsets are a problem.
const OFFSETS_LAG_MS_MAX: u64 = 60_000;

enum Event {
    Call(MirrorCall),
    Wake,
}

struct Service {
    events: SyncSender<Event>,
    /// A [`Event::Wake`] is in the queue.
    is_woken: Arc<AtomicBool>,
    coordinated: CoordinatedMirrors,
}

impl MirrorService for Service {
    fn call(&self, call: MirrorCall) {
        if let Err(TrySendError::Full(event) | TrySendError::Disconnected(event)) =
            self.events.try_send(Event::Call(call))
            && let Event::Call(call) = event
        {
            (call.respond)(Err((
                ErrorCode::REQUEST_TIMED_OUT,
                "The mirror service is busy.".into(),
            )));
        }
    }

    fn metrics(&self) -> Vec<MirrorMetrics> {
        let coordinated = lock(&self.coordinated);
        Vec::from_iter(coordinated.iter().map(|(name, it)| {
            let round = lock(&it.last_round);
            MirrorMetrics {
                name: name.clone(),
                offsets_lag_seconds: round.offsets_lag_ms() / 1000,
                problems: round.following().problems.len() as u64,
            }
        }))
    }

    fn wake(&self) {
        if !self.is_woken.swap(true, Ordering::Relaxed) {
            // With a full queue the thread is awake.
            let _ = self.events.try_send(Event::Wake);
        }
    }
}

/// Starts the service of a broker that is about to run.
///
/// # Errors
/// Its thread cannot be started.
pub fn start(host: Arc<dyn MirrorHost>) -> std::io::Result<Arc<dyn MirrorService>> {
    let (events, received) = sync_channel(CALLS_MAX);
    let is_woken = Arc::new(AtomicBool::new(true));
    let coordinated = CoordinatedMirrors::default();
    let supervisor = Supervisor {
        host,
        coordinated: coordinated.clone(),
        jobs: BTreeMap::new(),
        last_job: wall_ms().unsigned_abs(),
    };
    let flag = is_woken.clone();
    thread::Builder::new()
        .name("mirrors".into())
        .spawn(move || supervisor.run(&received, &flag))?;
    Ok(Arc::new(Service {
        events,
        is_woken,
        coordinated,
    }))
}

/// What follows the source besides records. Whoever holds its lock may change the mirror's topics and groups.
#[derive(Default)]
pub(crate) struct Follower {
    pub(crate) topics: Topics,
    pub(crate) offsets: Offsets,
    share_groups: ShareGroups,
    acls: Acls,
    pub(crate) id_floor: IdFloor,
}

impl Follower {
    /// Has settings and ACLs follow now, whatever their intervals.
    pub(crate) fn follow_settings(&mut self, link: &mut Link, report: &mut Following) {
        self.topics.hurry();
        self.acls.timer.expire();
        self.share_groups.timer.expire();
        let results = [
            self.topics.follow(link, report),
            self.share_groups.follow(link),
            self.acls.follow(link),
        ];
        report.notes.extend(self.acls.note.clone());
        report.notes.extend_from_slice(&self.share_groups.notes);
        report
            .problems
            .extend(results.into_iter().filter_map(Result::err));
    }

    fn follow_offsets(&mut self, link: &mut Link) -> Result<()> {
        let result = self.offsets.reconcile(link);
        let warnings = abridge(self.offsets.conflicts.losses());
        // A round that has failed may not have seen the groups that an earlier one has found.
        if result.is_ok() || warnings.len() > link.ledger.endangered_groups().len() {
            link.store(&link.ledger.record_endangered_groups(&warnings))?;
        }
        result
    }

    fn follow(&mut self, link: &mut Link, report: &mut Following) -> Result<()> {
        link.source.refresh()?;
        link.local.refresh()?;
        let results = [
            self.id_floor
                .follow(link)
                .map_err(|why| format!("the schema id floor does not follow: {why}")),
            self.topics.follow(link, report),
            self.share_groups.follow(link),
            self.follow_offsets(link)
                .map_err(|why| format!("group offsets do not follow: {why}")),
            self.acls.follow(link),
        ];
        report
            .problems
            .extend(results.into_iter().filter_map(Result::err));
        let conflicts = &self.offsets.conflicts;
        report
            .problems
            .extend(conflicts.describe(&[Conflict::NoOffset]));
        report.notes.extend(self.offsets.awaited.iter().map(|part| {
            format!(
                "group offsets wait until {} has caught up and its transactions have ended",
                label(part)
            )
        }));
        report
            .notes
            .extend(conflicts.describe(&[Conflict::InUse, Conflict::Ahead]));
        report.notes.extend(self.acls.note.clone());
        report.notes.extend_from_slice(&self.share_groups.notes);
        report.notes.extend(self.id_floor.note.clone());
        Ok(())
    }
}

/// A mirror that this broker coordinates. Its thread ends when the supervisor drops it.
#[derive(Default)]
struct Coordinated {
    follower: Arc<Mutex<Follower>>,
    last_round: Mutex<Round>,
}

/// By name. A shard takes the lock for its metrics, so it is never held across I/O.
type CoordinatedMirrors = Arc<Mutex<BTreeMap<String, Arc<Coordinated>>>>;

/// The result of a mirror's round. Its times are monotonic.
#[derive(Default)]
struct Round {
    report: Following,
    /// When the last copied offsets were read.
    synced_ms: Option<i64>,
    /// Since when this coordinator has been trying to copy offsets. `None` while it is not to.
    copying_since_ms: Option<i64>,
}

impl Round {
    fn offsets_lag_ms(&self) -> u64 {
        self.synced_ms.or(self.copying_since_ms).map_or(0, age_ms)
    }

    /// The report as of now, so that a round that hangs shows too.
    fn following(&self) -> Following {
        let mut following = self.report.clone();
        following.offsets_age_ms = self.synced_ms.map(age_ms);
        let lag_ms = self.offsets_lag_ms();
        if self.copying_since_ms.is_some() && lag_ms > OFFSETS_LAG_MS_MAX {
            following.problems.push(format!(
                "group offsets have not been copied for {} s",
                lag_ms / 1000
            ));
        }
        following
    }
}

fn age_ms(at_ms: i64) -> u64 {
    now_ms().abs_diff(at_ms)
}

/// A job as its own thread sees it.
pub(crate) struct JobHandle {
    status: Mutex<JobStatus>,
    /// When it was last polled.
    polled_ns: Mutex<u64>,
}

impl JobHandle {
    fn unpolled(&self) -> Duration {
        Duration::from_nanos(now_ns().saturating_sub(*lock(&self.polled_ns)))
    }

    /// Fails if nobody waits for the job any more.
    pub(crate) fn check(&self) -> Result<()> {
        match self.unpolled() > ABANDONED {
            true => Err("the command has not asked for the job's status in time".into()),
            false => Ok(()),
        }
    }

    /// The same, and shows what the job does.
    pub(crate) fn report(&self, progress: String) -> Result<()> {
        lock(&self.status).progress = progress;
        self.check()
    }

    /// The same, and waits until the command has seen it: one that has given up must not have its job change anything.
    pub(crate) fn announce(&self, progress: String) -> Result<()> {
        self.report(progress)?;
        let shown_ns = now_ns();
        while *lock(&self.polled_ns) <= shown_ns {
            thread::sleep(Duration::from_millis(20));
            self.check()?;
        }
        Ok(())
    }
}

struct Supervisor {
    host: Arc<dyn MirrorHost>,
    coordinated: CoordinatedMirrors,
    jobs: BTreeMap<u64, Arc<JobHandle>>,
    /// It begins at the time of the start, so that a restarted broker knows no earlier job.
    last_job: u64,
}

impl Supervisor {
    fn run(mut self, events: &Receiver<Event>, is_woken: &AtomicBool) {
        let mut is_current = false;
        loop {
            if is_woken.swap(false, Ordering::Relaxed) || !is_current {
                is_current = self.host.view().is_some_and(|view| self.take_over(&view));
            }
            let event = match is_current {
                true => events.recv().map_err(|_| RecvTimeoutError::Disconnected),
                false => events.recv_timeout(ROUND_PAUSE.0),
            };
            match event {
                Ok(Event::Call(call)) => {
                    (call.respond)(self.answer(&call.document, call.may_alter))
                }
                Ok(Event::Wake) | Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    /// Runs the mirrors that this broker coordinates, and no others. Returns whether all have their threads.
    fn take_over(&mut self, view: &MirrorView) -> bool {
        let names = view.mirrors.iter().map(|(definition, _)| &definition.name);
        let own = Vec::from_iter(names.filter(|name| coordinator(view, name) == Some(view.node)));
        lock(&self.coordinated).retain(|name, _| own.contains(&name));
        for name in &own {
            if lock(&self.coordinated).contains_key(*name) {
                continue;
            }
            let coordinated = Arc::new(Coordinated::default());
            let (host, mirror, weak) = (
                self.host.clone(),
                (*name).clone(),
                Arc::downgrade(&coordinated),
            );
            match thread::Builder::new()
                .name("mirror".into())
                .spawn(move || coordinate(&*host, &mirror, &weak))
            {
                Ok(_) => drop(lock(&self.coordinated).insert((*name).clone(), coordinated)),
                Err(error) => tracing::warn!("cannot start the thread of mirror {name}: {error}"),
            }
        }
        lock(&self.coordinated).len() == own.len()
    }

    fn answer(&mut self, document: &[u8], may_alter: bool) -> MirrorReply {
        // The parser's message may quote a secret.
        let request = serde_json::from_slice(document).map_err(|_| {
            (
                ErrorCode::INVALID_REQUEST,
                "This broker does not understand the request.".to_owned(),
            )
        })?;
        let document = match request {
            Request::Status => serde_json::to_vec(
                &self
                    .report()
                    .map_err(|why| (ErrorCode::BROKER_NOT_AVAILABLE, why))?,
            ),
            _ if !may_alter => {
                return Err((
                    ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
                    "This needs AlterConfigs on the cluster.".into(),
                ));
            }
            Request::Start(task) => serde_json::to_vec(
                &self
                    .start_job(*task)
                    .map_err(|why| (ErrorCode::POLICY_VIOLATION, why))?,
            ),
            Request::Poll(id) => {
                let unknown = || {
                    (
                        ErrorCode::INVALID_REQUEST,
                        "The job is unknown: its broker has restarted.".to_owned(),
                    )
                };
                let job = self.jobs.get(&id).ok_or_else(unknown)?;
                *lock(&job.polled_ns) = now_ns();
                serde_json::to_vec(&*lock(&job.status))
            }
        };
        Ok(document.expect("its keys are strings"))
    }

    fn report(&self) -> Result<BrokerReport> {
        let view = current_view(&*self.host)?;
        let mirrors = view.mirrors.iter().map(|(definition, topics)| {
            let topics = topics.iter().map(|topic| TopicStatus {
                name: topic.name.clone(),
                partitions: topic.epochs.len() as i32,
                is_realigning: topic.settings.contains_key(mirror_topic::REALIGN),
                since_ms: (topic.settings.get(mirror_topic::SINCE_MS))
                    .and_then(|ms| ms.parse().ok()),
            });
            let following = lock(&self.coordinated)
                .get(&definition.name)
                .map(|it| lock(&it.last_round).following());
            let ledger = Ledger::read(&definition.name, &view.settings.0);
            MirrorReport {
                definition: MirrorDefinition {
                    security: SecretProperties::default(),
                    ..definition.clone()
                },
                coordinator: coordinator(&view, &definition.name),
                topics: topics.collect(),
                ledger_keys: ledger.keys(),
                endangered_groups: Some(ledger.endangered_groups()),
                following,
            }
        });
        Ok(BrokerReport {
            next_producer_id: view.next_producer_id,
            schema_id_floor: schema_ids::floor(&view),
            mirrors: mirrors.collect(),
            partitions: if view.mirrors.is_empty() {
                Vec::new()
            } else {
                self.host.partitions()
            },
        })
    }

    fn start_job(&mut self, task: Task) -> Result<JobStatus> {
        let is_running = |job: &JobHandle| lock(&job.status).result.is_none();
        self.jobs
            .retain(|_, job| is_running(job) || job.unpolled() < 10 * ABANDONED);
        while self.jobs.len() >= 8 * JOBS_MAX
            && let Some((&oldest, _)) = self.jobs.iter().find(|(_, job)| !is_running(job))
        {
            self.jobs.remove(&oldest);
        }
        if self.jobs.values().filter(|job| is_running(job)).count() >= JOBS_MAX {
            return Err(format!(
                "This broker runs {JOBS_MAX} jobs for mirrors already."
            ));
        }
        let follower = match &task {
            Task::Promote { name, .. } => lock(&self.coordinated)
                .get(name)
                .map(|it| it.follower.clone()),
            Task::Check(_) | Task::Verify { .. } => None,
        };
        self.last_job += 1;
        let status = JobStatus {
            id: self.last_job,
            ..JobStatus::default()
        };
        let job = Arc::new(JobHandle {
            status: Mutex::new(status.clone()),
            polled_ns: Mutex::new(now_ns()),
        });
        let (host, handle) = (self.host.clone(), job.clone());
        let run = move || {
            let result = match task {
                Task::Check(definition) => check(&*host, definition),
                Task::Verify { name, topic } => Link::of(&*host, &name)
                    .and_then(|mut link| verify::verify(&mut link, topic.as_deref(), &handle)),
                Task::Promote {
                    name,
                    verify,
                    force,
                } => match follower {
                    Some(follower) => {
                        promote::promote(&*host, &follower, (&name, verify, force), &handle)
                    }
                    None => {
                        Err("the mirror's coordinator has changed; run the command again".into())
                    }
                },
            };
            lock(&handle.status).result = Some(result);
        };
        let spawned = thread::Builder::new().name("mirror-job".into()).spawn(run);
        spawned.map_err(|error| format!("A thread cannot be started: {error}"))?;
        self.jobs.insert(status.id, job);
        Ok(status)
    }
}

/// The active broker with the highest score for the name, so that few mirrors move when a broker comes or goes.
fn coordinator(view: &MirrorView, name: &str) -> Option<i32> {
    let score = |node: &i32| crc32c(format!("{node}/{name}").as_bytes());
    view.active_brokers
        .iter()
        .map(|(node, _)| *node)
        .max_by_key(score)
}

/// Whether a mirror with this definition could work.
fn check(host: &dyn MirrorHost, definition: MirrorDefinition) -> Result<Outcome> {
    let view = current_view(host)?;
    let is_new = view
        .mirrors
        .iter()
        .all(|(it, _)| it.name != definition.name);
    let mut link = Link::new(host, &view, definition)?;
    link.source.refresh()?;
    link.local.refresh()?;
    if link.source.id == link.local.id {
        return Err(format!(
            "the source has the id of this cluster, {}",
            link.local.id
        ));
    }
    let probe = mirror_key::of(&link.definition.name, mirror_key::COMPLETE_MS);
    let probe = link.local.call(|admin| {
        admin.alter_configs(
            To::Any,
            resource::BROKER,
            "",
            &[(&probe, ConfigChange::Delete)],
            true,
        )
    })?;
    if probe.code == ErrorCode::CLUSTER_AUTHORIZATION_FAILED {
        return Err("the brokers' own user may not create topics and commit offsets here; add it to super.users".into());
    }
    // Millstream 0.1.4 ends a mirror without removing its ledger, which the next one of that name must not inherit.
    if is_new {
        link.store(&Vec::from_iter(
            link.ledger.keys().into_iter().map(|key| (key, None)),
        ))?;
    }
    let existing = link
        .selected()
        .filter(|topic| link.local.topics.contains_key(&topic.name));
    let notes = existing
        .take(REMARKS_MAX)
        .map(|topic| match link.definition.failback {
            true => format!(
                "{} exists here, and becomes read-only if it shares its history with the source's",
                topic.name
            ),
            false => format!("{} exists here, and is not mirrored", topic.name),
        });
    Ok(Outcome {
        cluster_id: link.source.id.clone(),
        topics: link.selected().count(),
        partitions: link.selected().map(|topic| topic.partitions.len()).sum(),
        notes: notes.collect(),
        ..Outcome::default()
    })
}

/// The thread of one mirror.
fn coordinate(host: &dyn MirrorHost, name: &str, coordinated: &Weak<Coordinated>) {
    let (mut link, mut store_timer) = (None, Timer::default());
    let started_ms = now_ms();
    // The CPU time of the last rounds. The least counts, so that a login or a comparison does not delay the next step.
    let mut costs = [Duration::ZERO; 4];
    while let Some(follower) = coordinated.upgrade().map(|it| it.follower.clone()) {
        let (began, mut report) = (thread_time(), Following::default());
        let last = {
            let mut follower = lock(&follower);
            if let Err(why) = round(
                host,
                name,
                &mut link,
                &mut store_timer,
                &mut follower,
                &mut report,
            ) {
                // The next round reads the stores again, and begins with the brokers of that time.
                link = None;
                report.problems.push(why);
            }
            follower.offsets.synced
        };
        report.problems.truncate(REMARKS_MAX);
        report.notes.truncate(REMARKS_MAX);
        report.groups = last.map_or(0, |(_, groups)| groups);
        if let Some(coordinated) = coordinated.upgrade() {
            let is_copying = link
                .as_ref()
                .is_none_or(|it| it.definition.state == MirrorState::Copying);
            let first_problem = report.problems.first().cloned();
            let round = Round {
                report,
                synced_ms: last.map(|(read_ms, _)| read_ms),
                copying_since_ms: is_copying.then_some(started_ms),
            };
            let before = std::mem::replace(&mut *lock(&coordinated.last_round), round);
            if let Some(problem) = first_problem.filter(|_| before.report.problems.is_empty()) {
                tracing::warn!("mirror {name}: {problem}");
            }
        }
        costs.rotate_left(1);
        costs[0] = thread_time().saturating_sub(began);
        let pause = costs.into_iter().min().unwrap_or_default() * PAUSE_PER_CPU_TIME;
        thread::sleep(pause.clamp(ROUND_PAUSE.0, ROUND_PAUSE.1));
    }
}

fn round(
    host: &dyn MirrorHost,
    name: &str,
    link: &mut Option<Link>,
    store_timer: &mut Timer,
    follower: &mut Follower,
    report: &mut Following,
) -> Result<()> {
    let is_current = link.as_mut().map(|link| link.update(host)).transpose()?;
    let link = match (is_current, link) {
        (Some(true), Some(link)) => link,
        (_, link) => link.insert(Link::of(host, name)?),
    };
    if link.definition.state != MirrorState::Copying {
        return Ok(());
    }
    let stored_ms = link.definition.complete_ms;
    if stored_ms.is_none_or(|ms| ms + STORE_INTERVAL_MS < wall_ms())
        && store_timer.tick(STORE_RETRY_INTERVAL)
    {
        let complete_ms = status(&mut link.local.admin, name)?.complete_ms();
        // Each reading of the same moment differs a little.
        if let Some(complete_ms) = complete_ms.filter(|ms| Some(ms - 1000) > stored_ms) {
            let setting = (
                mirror_key::of(name, mirror_key::COMPLETE_MS),
                Some(complete_ms.to_string()),
            );
            set_mirror(&mut link.local.admin, &[setting])?;
        }
    }
    follower.follow(link, report)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stalled_offsets_are_a_problem_even_if_none_was_ever_copied() {
        let problems = |synced_s: Option<i64>, copying_s: Option<i64>| {
            let [synced_ms, copying_since_ms] =
                [synced_s, copying_s].map(|ago_s| Some(now_ms() - ago_s? * 1000));
            let round = Round {
                synced_ms,
                copying_since_ms,
                ..Round::default()
            };
            round.following().problems.len()
        };
        assert_eq!(problems(None, Some(1)), 0);
        assert_eq!(problems(None, Some(61)), 1);
        assert_eq!(problems(Some(1), Some(600)), 0);
        assert_eq!(problems(Some(61), Some(600)), 1);
        assert_eq!(problems(Some(61), None), 0, "it is paused");
    }
}
