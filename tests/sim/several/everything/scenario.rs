//! What a seed decides before the run: the cluster, its topics and the order of the incidents.

use super::damage::Damage;
use super::kinds::Kind;
use crate::random::Random;
use crate::several::faults::SECOND_US;
use crate::several::plan::{Plan, Settings, Theme};
use crate::several::transactions::shares::enable_shares;
use crate::weather::Weather;
use std::fmt;

/// Incidents of a run.
const INCIDENTS: usize = 2;
const DELAY_US_MAX: u64 = 3_000;
/// The values of [`Scenario::lead_us`].
pub const LEADS_US: [u64; 4] = [0, 200_000, 800_000, 2 * SECOND_US];
/// The time within which the store may have outages.
const STORE_OUTAGES_US: u64 = 12 * SECOND_US;

/// Is tiered, and its segments leave the disks soon after their upload.
pub const ARCHIVE: &str = "archive";
/// Is tiered, and keeps all records on the disks too.
pub const MIRROR: &str = "mirror";
/// Is not tiered at first. Its records may expire within the run.
pub const PLAIN: &str = "plain";
/// Is compacted.
pub const KEYS: &str = "keys";
/// Is like [`ARCHIVE`], with one replica.
pub const SOLE: &str = "sole";

/// A topic of one partition, beside those of the transactions and the share groups.
#[derive(Clone, Debug)]
pub struct Topic {
    pub name: &'static str,
    pub replicas: i16,
    pub settings: Settings,
}

impl Topic {
    /// The numeric value that it is created with.
    pub fn limit(&self, setting: &str) -> Option<i64> {
        let (_, value) = self.settings.iter().find(|(name, _)| *name == setting)?;
        value.parse().ok()
    }
}

/// See the module.
pub struct Scenario {
    pub plan: Plan,
    pub topics: Vec<Topic>,
    pub incidents: Vec<Kind>,
    /// One for each incident, which uses it if it damages files.
    pub damages: Vec<Damage>,
    pub circumstances: Vec<Kind>,
    /// Every append is flushed, through the journal. Otherwise only those of some topics are.
    pub flushes: bool,
    /// For so long a new leader is left alone before it is read. Retention, uploads and share groups run meanwhile.
    pub lead_us: u64,
}

impl Scenario {
    pub fn draw(seed: u64, kinds: &[Kind]) -> Scenario {
        let (incidents, circumstances) = draw_kinds(seed, kinds);
        let random = &mut Random::new(seed).fork("everything");
        let flushes = random.one_in(2);
        let all = [&incidents[..], &circumstances[..]].concat();
        let damage = |kind: &Kind| Damage::draw(*kind, &circumstances, flushes, random);
        let damages: Vec<Damage> = incidents.iter().map(damage).collect();
        Scenario {
            damages,
            plan: draw_plan(seed, &all, flushes, random),
            topics: draw_topics(circumstances.contains(&Kind::SoleReplica), random),
            incidents,
            circumstances,
            flushes,
            lead_us: *random.pick(&LEADS_US),
        }
    }

    /// The value that all nodes are configured with.
    pub fn setting(&self, name: &str) -> Option<&str> {
        let (_, value) = self.plan.settings.iter().find(|(own, _)| *own == name)?;
        Some(value)
    }

    /// Whether that circumstance holds.
    pub fn has(&self, circumstance: Kind) -> bool {
        self.circumstances.contains(&circumstance)
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (brokers, voters) = (self.plan.brokers.len(), self.plan.voters);
        let (incidents, circumstances) = (&self.incidents, &self.circumstances);
        write!(
            f,
            "{incidents:?} with {circumstances:?} on {brokers} brokers and {voters} voters"
        )
    }
}

/// The incidents and the circumstances. Seeds take turns at the kind of their last incident. Of many circumstances each
/// holds in a third of the seeds.
pub fn draw_kinds(seed: u64, kinds: &[Kind]) -> (Vec<Kind>, Vec<Kind>) {
    let random = &mut Random::new(seed).fork("kinds");
    let (mut choices, mut circumstances): (Vec<Kind>, Vec<Kind>) =
        kinds.iter().partition(|kind| kind.is_incident());
    let are_few = circumstances.len() <= 2;
    circumstances.retain(|_| random.one_in(3) || are_few);
    let mut incidents = Vec::new();
    if !choices.is_empty() {
        let last = choices[seed as usize % choices.len()];
        // Most often it strikes twice, or finds a replica that has just been rebuilt.
        let common = [last, Kind::Rebuild].into_iter();
        let common: Vec<_> = common.filter(|kind| kinds.contains(kind)).collect();
        choices.extend(common.repeat(choices.len() / 3));
        incidents.extend((1..INCIDENTS).map(|_| *random.pick(&choices)));
        incidents.push(last);
    }
    if incidents.contains(&Kind::SoleSegment) && !circumstances.contains(&Kind::SoleReplica) {
        circumstances.push(Kind::SoleReplica);
    }
    (incidents, circumstances)
}

fn draw_plan(seed: u64, kinds: &[Kind], flushes: bool, random: &mut Random) -> Plan {
    let brokers = 3 + usize::from(kinds.contains(&Kind::Moves));
    let is_fit = |plan: &Plan| {
        plan.themes == [Theme::Machines]
            && plan.brokers == (0..brokers)
            && (plan.replicas, plan.min_in_sync, plan.has_acls) == (3, 2, false)
            && (plan.voters > 0 || !kinds.contains(&Kind::Pause))
            // With a shorter one, most requests of a run are the voters' heartbeats.
            && plan.timeout_us >= SECOND_US
    };
    let mut plans = (0..).map(|skipped| Plan::draw(Theme::Machines.seed(seed * 10_000 + skipped)));
    let mut plan = plans.find(is_fit).expect("the search has no end");
    plan.faults.clear();
    plan.detours.clear();
    // Long delays only make a run longer.
    let Weather { disk, network, .. } = &mut plan.weather;
    for delay in [&mut disk.append, &mut disk.task, &mut network.latency] {
        delay.high_us = delay.high_us.min(DELAY_US_MAX);
    }
    (plan.audits_journals, plan.audits_replicas) = (false, false);
    (plan.partitions, plan.duration_us) = (1, STORE_OUTAGES_US);
    plan.log_dirs = random.between(1, 2) as usize;
    for (shards, clock) in &mut plan.machines {
        // The oracle tells a record's age by the world's clock.
        (*shards, clock.wall_ms) = (random.between(1, 2) as u16, 0);
    }
    plan.machines[0].0 = 2;
    plan.enable_tiers(None, random);
    if let Some(tiering) = plan.tiering.as_mut().filter(|_| random.one_in(2)) {
        // Closed segments with transactions stay on the disks for a while.
        let settings = &mut tiering.topic_settings;
        settings.retain(|(name, _)| *name != "local.retention.bytes");
        settings.push(("local.retention.bytes", "2000".into()));
    }
    plan.enable_balancer(random);
    enable_shares(&mut plan, random);
    let mut settings = vec![
        ("controller.quorum.auto.join.enable", "true".to_owned()),
        ("log.cleaner.backoff.ms", "1000".into()),
        ("log.segment.delete.delay.ms", "500".into()),
        (
            "millstream.journal.bytes",
            random.pick(&[64 << 10, 256 << 10]).to_string(),
        ),
        ("replica.fetch.backoff.ms", "100".into()),
        ("replica.fetch.max.bytes", "65536".into()),
        ("replica.fetch.wait.max.ms", "500".into()),
        (
            "transaction.abort.timed.out.transaction.cleanup.interval.ms",
            "500".into(),
        ),
    ];
    if flushes {
        settings.push(("log.flush.interval.messages", "1".into()));
    }
    // Without these checkpoints, a start after a crash rebuilds the indexes of every segment.
    if random.one_in(2) {
        settings.extend([
            ("log.flush.offset.checkpoint.interval.ms", "2000".into()),
            (
                "log.flush.start.offset.checkpoint.interval.ms",
                "2000".into(),
            ),
        ]);
    }
    if kinds.contains(&Kind::SoleRemoteMetadata) {
        settings.push((
            "rlmm.config.remote.log.metadata.topic.replication.factor",
            "1".into(),
        ));
    }
    plan.settings
        .retain(|(name, _)| settings.iter().all(|(own, _)| own != name));
    plan.settings.extend(settings);
    plan
}

fn draw_topics(has_sole_replica: bool, random: &mut Random) -> Vec<Topic> {
    let tiered = ("remote.storage.enable", "true");
    let released = ("local.retention.bytes", *random.pick(&["1", "3000"]));
    let retention = *random.pick(&[
        ("retention.ms", "604800000"),
        ("retention.ms", "604800000"),
        ("retention.ms", "8000"),
        ("retention.bytes", "8000"),
    ]);
    let compacted = [
        ("cleanup.policy", "compact"),
        ("min.cleanable.dirty.ratio", "0.1"),
        ("flush.messages", "1"),
    ];
    let mut topics = vec![
        (ARCHIVE, 3, vec![tiered, released]),
        (MIRROR, 3, vec![tiered]),
        (PLAIN, 3, vec![retention]),
        (KEYS, 3, compacted.to_vec()),
    ];
    if has_sole_replica {
        topics.push((SOLE, 1, vec![tiered, released]));
    }
    let topics = topics.into_iter().map(|(name, replicas, mut settings)| {
        settings.push(("internal.segment.bytes", *random.pick(&["1024", "2048"])));
        // Small segments have no index entries otherwise.
        settings.push(("index.interval.bytes", *random.pick(&["300", "4096"])));
        let settings = settings.into_iter();
        Topic {
            name,
            replicas,
            settings: settings.map(|(name, value)| (name, value.into())).collect(),
        }
    });
    topics.collect()
}
