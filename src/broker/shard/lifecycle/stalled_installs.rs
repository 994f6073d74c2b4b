//! Keeps a hanging disk from holding back the metadata.
//!
//! An install waits until its logs have been created and removed, and no other image is installed meanwhile. So one that
//! makes no progress is applied as it is. The replicas that are still being created are then offline, like those that
//! could not be created, and removals continue in the background. Shard 0 gives no new log the name of one that is
//! still being removed (`cluster::installer`).

use super::missing::tell_of_missing;
use super::{Install, Lifecycle};
use crate::job::Stall;
use crate::mail::{Ask, InstallStall, Mail, Outbox, ReplicaNews};
use crate::metadata::{Image, LOST_DIRECTORY, STEP_ASIDE_DIRECTORY, versions};
use crate::shard::data::WRITE_CHECK_US;
use crate::shard_env::ShardEnv;
use crate::sorted::SortedSet;
use crate::types::{Desk, Now, PartitionId, PartitionIndex, ShardId};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Partitions by topic name, as checkpoints know them.
type Names = SortedSet<(Arc<str>, PartitionIndex)>;

/// An install is stalled after so many checks without progress, and after fewer if it is known to hang. Unlike a
/// duration, a count does not grow while the process is paused.
const CHECKS: u32 = 25;
const REPEATED_CHECKS: u32 = 5;

#[derive(Default)]
pub(crate) struct InstallWatch {
    /// The steps that the installs of all shards have completed. They share the thread pools, so a shard that is only
    /// waiting for its turn sees progress.
    pub(super) steps: Arc<AtomicU64>,
    watched: Option<Watched>,
}

struct Watched {
    install: u64,
    steps: u64,
    idle_checks: u32,
    due_us: u64,
}

impl InstallWatch {
    #[inline]
    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        self.watched.as_ref().map(|watched| watched.due_us)
    }

    pub(super) fn begin(&mut self, now: Now, install: u64) {
        self.watched = Some(Watched {
            install,
            steps: self.steps.load(Relaxed),
            idle_checks: 0,
            due_us: now.monotonic_us + WRITE_CHECK_US,
        });
    }

    pub(super) fn count_step(&self) {
        self.steps.fetch_add(1, Relaxed);
    }

    pub(super) fn end(&mut self, install: u64) {
        self.watched.take_if(|watched| watched.install == install);
    }

    /// Returns the install once it has made no progress at so many checks in a row.
    fn check(&mut self, now: Now, checks_max: u32) -> Option<u64> {
        let steps = self.steps.load(Relaxed);
        let watched = self.watched.as_mut()?;
        let is_idle = std::mem::replace(&mut watched.steps, steps) == steps;
        watched.idle_checks = if is_idle { watched.idle_checks + 1 } else { 0 };
        watched.due_us = now.monotonic_us + WRITE_CHECK_US;
        let stalled = self.watched.take_if(|it| it.idle_checks >= checks_max);
        stalled.map(|watched| watched.install)
    }
}

impl Lifecycle {
    /// Returns an install that has stalled, whose image the caller applies. `outdated_entries` names the checkpoint entries
    /// that an install has removed, but that may still be on disk.
    pub(crate) fn check_install(
        &mut self,
        env: &mut ShardEnv,
        outdated_entries: impl FnOnce(u64) -> Names,
        now: Now,
        out: &mut Outbox,
    ) -> Option<u64> {
        let ticket = self.install_watch.watched.as_ref()?.install;
        let is_first = self.installs.len() == 1;
        let install = self.installs.get_mut(&ticket).expect("it is watched");
        // A removal may also wait for a busy disk, so it is no reason to give a new log less time.
        let is_expected =
            self.missing.stalled().next().is_some() || !is_first && install.loading.is_empty();
        let checks_max = if is_expected { REPEATED_CHECKS } else { CHECKS };
        self.install_watch.check(now, checks_max)?;
        if is_first {
            warn!(
                "a log directory is stalled: shard {} applies metadata without waiting for logs to be created or removed",
                env.id
            );
        }
        install.is_stalled = true;
        let unfinished = unfinished_removals(env, install, outdated_entries(ticket));
        report_stall(env, InstallStall::Begun(unfinished), out);
        // A directory that has just lost its logs is the emptiest, and would attract the new ones.
        for (id, log_dir) in install.removing.iter() {
            if let Some(log_dir) = *log_dir {
                install.stalls.insert(*id, Stall::of(&env.disks[log_dir]));
            }
        }
        let image = &install.change.image;
        for (id, log_dir) in std::mem::take(&mut install.loading) {
            self.missing
                .await_load(id, log_dir, Some(Stall::of(&env.disks[log_dir])));
            tell_of_missing(id, true, out);
            step_aside(env, id, image);
        }
        Some(ticket)
    }

    /// Has the replicas step aside that still have no log. The controller's refusal depends only on the metadata, so the
    /// request is repeated with every image until it has taken effect.
    pub(super) fn step_aside_without_logs(&self, env: &mut ShardEnv, image: &Image) {
        let postponed = env.postponed.iter().copied();
        let postponed = Vec::from_iter(postponed.filter(|id| env.owner(*id) == env.id));
        for id in self.missing.stalled().chain(postponed) {
            step_aside(env, id, image);
        }
    }
}

/// The partitions whose names an install has not freed. A log that was moved has left checkpoint entries in its earlier log
/// directory, so those can outlast the log itself.
fn unfinished_removals(env: &ShardEnv, install: &Install, mut entries: Names) -> Names {
    // The install's image is not applied yet, so this one still has the deleted topics.
    let logs = install.removing.keys().filter_map(|id| {
        let topic = env.image.topic_by_id(id.topic)?;
        Some((topic.name.clone(), id.index))
    });
    entries.extend(logs);
    entries
}

/// Asks the controller to do without a replica that has no log yet. It refuses if the partition cannot spare it.
fn step_aside(env: &mut ShardEnv, id: PartitionId, image: &Image) {
    if let Some((_, assigned)) = image.partition(id.topic, id.index)
        && assigned.replicas.len() > 1
        && image.has_replica(id, env.config.node_id)
        && assigned.directory_of(env.config.node_id) != Some(LOST_DIRECTORY)
        && image.metadata_version() >= versions::DIRECTORIES
    {
        let directory = STEP_ASIDE_DIRECTORY;
        env.replica_news.push(ReplicaNews::Lies { id, directory });
    }
}

pub(super) fn report_stall(env: &ShardEnv, stall: InstallStall, out: &mut Outbox) {
    let (from, ask) = (
        Desk::Cluster.of(env.id),
        Ask::ReportStalledInstall(Box::new(stall)),
    );
    out.mail.push_back((ShardId(0), Mail::Ask { from, ask }));
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_model::fixtures::at_us;

    #[test]
    fn install_is_stalled_only_while_no_shard_makes_progress() {
        let mut watch = InstallWatch::default();
        let other = InstallWatch {
            steps: watch.steps.clone(),
            watched: None,
        };
        watch.begin(at_us(0), 7);
        for _ in 0..10 {
            assert_eq!(watch.check(at_us(1), 2), None);
            other.count_step();
            assert_eq!(watch.check(at_us(1), 2), None);
        }
        assert_eq!(watch.check(at_us(1), 2), None);
        assert_eq!(watch.check(at_us(1), 2), Some(7));
        assert_eq!(watch.poll_timeout(), None);
    }
}
