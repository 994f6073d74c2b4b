//! Tries what a restart of this node would do, while it goes on serving.
//!
//! Open connections outlive certificates, keys, passwords and ACLs, so a node may work and yet be unable to come back. A trial
//! has the [`loader`] read the configuration and the credentials again, logs in to the KDC, makes new [`connections`] to all nodes and
//! writes to all [`disks`]. It has a thread of its own, and changes nothing that the running node uses.
//!
//! No account can be locked by it: a key that the KDC has rejected is not sent again, and a secret that an identity provider
//! has rejected only once in five minutes.

mod connections;
mod disks;
mod loader;

pub use loader::set_config_source;

use super::StartError;
use super::check::check_running_node;
use super::watch::Shards;
use crate::config::BrokerConfig;
use crate::metadata::Image;
use crate::shard::effective;
use crate::sorted::SortedSet;
use crate::types::{NodeId, ShardId};
use disks::Disks;
use loader::Loader;
use millstream_auth::internal::lock;
use millstream_client::internal::{RestartTrial, TrialFailure, TrialStep};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

/// Between trials that succeed. The start itself counts as the first.
const INTERVAL: Duration = Duration::from_secs(300);
/// The pause after a failure doubles within these bounds.
const RETRY: (Duration, Duration) = (Duration::from_secs(3), Duration::from_secs(30));
/// Requests do not shorten the pause below this.
const PAUSE_MIN: Duration = Duration::from_millis(250);
/// Of a failure's text, which may quote a peer.
const CAUSE_BYTES_MAX: usize = 1024;
const SETTINGS_MAX: usize = 20;

/// The requests for trials and the last result. Shards use it too, so its lock is never held across I/O.
#[derive(Default)]
pub(crate) struct Trials {
    state: Mutex<State>,
    requested: Condvar,
}

#[derive(Default)]
struct State {
    request: Option<Cause>,
    begun: u64,
    completed: u64,
    failures: Vec<Failure>,
    untried_settings: Vec<String>,
}

/// Why a trial is made ahead of its time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cause {
    Symptom,
    Operator,
}

struct Failure {
    report: TrialFailure,
    /// The registration of its peer at that time, if that is a broker.
    peer_epoch: Option<i64>,
}

impl Trials {
    /// Has a trial begin soon.
    pub(crate) fn request(&self, cause: Cause) {
        let mut state = lock(&self.state);
        state.request = state.request.max(Some(cause));
        self.requested.notify_one();
    }

    /// The last result, without the peers that have been fenced or restarted since.
    pub(crate) fn report(&self, image: &Image) -> RestartTrial {
        let state = lock(&self.state);
        let current = state.failures.iter().filter(|it| {
            let broker = it.report.peer.and_then(|id| image.broker(NodeId(id)));
            (it.peer_epoch)
                .is_none_or(|epoch| broker.is_some_and(|it| it.epoch == epoch && !it.fenced))
        });
        RestartTrial {
            completed: state.completed,
            awaited: state.begun + u64::from(state.request.is_some()),
            untried_settings: state.untried_settings.clone(),
            failures: current.map(|it| it.report.clone()).collect(),
        }
    }

    /// Waits for a request, at most that long.
    fn begin(&self, pause: Duration) -> Cause {
        thread::sleep(PAUSE_MIN);
        let state = lock(&self.state);
        let waited = (self.requested).wait_timeout_while(state, pause, |it| it.request.is_none());
        let mut state = waited.unwrap_or_else(PoisonError::into_inner).0;
        state.begun += 1;
        state.request.take().unwrap_or(Cause::Symptom)
    }

    /// Stores a trial's result, and logs what has changed.
    fn complete(
        &self,
        mut reports: Vec<TrialFailure>,
        untried_settings: Vec<String>,
        image: &Image,
    ) {
        let before = Vec::from_iter(
            lock(&self.state)
                .failures
                .iter()
                .map(|it| it.report.clone()),
        );
        for report in &mut reports {
            let end = report.cause.floor_char_boundary(CAUSE_BYTES_MAX);
            report.cause = report.cause[..end].replace(char::is_control, " ");
            let earlier = before.iter().find(|it| it.is_about(report));
            report.is_repeated = earlier.is_some();
            if earlier.is_some_and(|it| !it.is_repeated) {
                warn!("a restart would fail: {report}");
            }
        }
        if reports.is_empty() && before.iter().any(|it| it.is_repeated) {
            info!("a restart would work again");
        }
        let failures = reports.into_iter().map(|report| Failure {
            peer_epoch: (report.peer.and_then(|id| image.broker(NodeId(id)))).map(|it| it.epoch),
            report,
        });
        let mut state = lock(&self.state);
        (state.completed, state.failures) = (state.begun, failures.collect());
        state.untried_settings = untried_settings;
    }
}

/// Starts the thread that makes the trials. Nothing joins it, because a disk or a KDC may hold it up.
pub(super) fn start(
    config: &BrokerConfig,
    trials: Arc<Trials>,
    shards: Shards,
) -> Result<(), StartError> {
    let config = Arc::new(config.clone());
    let run = move || {
        let (mut disks, mut loader, mut pause) = (Disks::default(), Loader::default(), INTERVAL);
        loop {
            let cause = trials.begin(pause);
            let (image, failed_dirs) = await_view(&shards);
            let running = effective(&config, &image);
            let writes = disks.begin_writes(&config, &failed_dirs);
            let (restarted, mut failures) = match loader.load(&running, &image) {
                Ok(restarted) => (Some(restarted), Vec::new()),
                Err(failure) => (None, vec![failure]),
            };
            failures.extend(connections::try_all(&running, restarted.as_deref(), &image));
            failures.extend(writes.finish());
            let untried_settings = (restarted.as_deref())
                .map_or(Vec::new(), |it| changed_listener_settings(&running, it));
            let opened = || config.listeners.iter().chain(&config.controller_listeners);
            let is_own_port = |port| opened().any(|it| it.port == port);
            // It reads the metadata log and every partition's directory, so an idle node leaves it out.
            let is_thorough = cause == Cause::Operator || pause != INTERVAL;
            if let Some(restarted) = restarted.filter(|_| is_thorough && failures.is_empty())
                && let Err(error) = check_running_node(BrokerConfig::clone(&restarted), is_own_port)
            {
                failures.push(failure(TrialStep::Start, error.0));
            }
            pause = match (failures.is_empty(), pause) {
                (true, _) => INTERVAL,
                (false, INTERVAL) => RETRY.0,
                (false, _) => (pause * 2).min(RETRY.1),
            };
            trials.complete(failures, untried_settings, &image);
        }
    };
    let builder = thread::Builder::new().name("restart-trial".into());
    (builder.spawn(run).map(drop))
        .map_err(|error| StartError(format!("cannot start a thread: {error}")))
}

/// The names of the changed properties that decide where the listeners are and whom they accept. Other nodes cannot try those
/// before the restart.
fn changed_listener_settings(running: &BrokerConfig, restarted: &BrokerConfig) -> Vec<String> {
    let families = [
        "listener",
        "advertised.",
        "ssl.",
        "sasl.",
        "super.users",
        "authorizer.",
        "allow.everyone.",
        "max.connection",
    ];
    let changed = running.static_differences(restarted);
    let changed = changed.filter(|name| families.iter().any(|it| name.starts_with(it)));
    // A dynamic value overrides both.
    let changed = changed.filter(|name| running.value(name) != restarted.value(name));
    changed.take(SETTINGS_MAX).map(str::to_owned).collect()
}

/// The metadata, and the log directories that have failed.
fn await_view(shards: &Shards) -> (Arc<Image>, SortedSet<usize>) {
    loop {
        let view = shards.query(ShardId(0), |worker, _| {
            let shard = worker.engine();
            (shard.image().clone(), shard.failed_log_dirs())
        });
        match view {
            // A broker's image is empty until it has caught up with its controller.
            Some(view) if view.0.metadata_version() > 0 => return view,
            _ => thread::sleep(RETRY.0),
        }
    }
}

fn failure(step: TrialStep, cause: String) -> TrialFailure {
    TrialFailure {
        step,
        cause,
        ..TrialFailure::default()
    }
}
