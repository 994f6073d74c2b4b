//! What is in store for a cluster: everything is drawn from its seed before it runs.

use super::faults::{self, Fault, ways_from};
use super::{COMPACTED, REPLICAS_MAX, SCRATCH};
use crate::network::Way;
use crate::random::Random;
use crate::weather::Weather;
use crate::world::Clock;
use millstream::types::NodeId;
use std::collections::BTreeMap;
use std::ops::Range;

/// A kind of trouble. Seeds take turns at their main theme, and draw further ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Theme {
    /// Many crashes, power failures, pauses and network faults.
    Machines,
    /// Machines return from maintenance with empty, restored or foreign disks.
    Disks,
    /// The controller returns with empty disks or those of another cluster.
    LostMetadata,
    /// The controller returns from a backup.
    RestoredMetadata,
    /// Two processes have the same `node.id`.
    Duplicates,
    /// Reassignments, cancellations and changes of `min.insync.replicas` during an outage.
    Reassignments,
    /// Unclean elections during an outage.
    UncleanElections,
    /// A topic is deleted and recreated while a replica comes and goes.
    Topics,
    /// A topic is compacted while a replica comes and goes.
    Compaction,
    /// A few produce requests fill `queued.max.request.bytes`.
    Budget,
    /// A leader loses followers and `min.insync.replicas` changes, while one of its controller connections stalls.
    StaleMetadata,
}

impl Theme {
    const ALL: [Theme; 11] = [
        Theme::Machines,
        Theme::Disks,
        Theme::LostMetadata,
        Theme::RestoredMetadata,
        Theme::Duplicates,
        Theme::Reassignments,
        Theme::UncleanElections,
        Theme::Topics,
        Theme::Compaction,
        Theme::Budget,
        Theme::StaleMetadata,
    ];

    /// The `n`th seed with this main theme.
    pub fn seed(self, n: u64) -> u64 {
        n * Theme::ALL.len() as u64 + self as u64
    }
}

/// Properties of a broker or a topic.
pub type Settings = Vec<(&'static str, String)>;

/// What is drawn before a run starts.
#[derive(Clone, Debug)]
pub struct Plan {
    /// All of it comes from this.
    pub seed: u64,
    /// The kinds of trouble.
    pub themes: Vec<Theme>,
    /// Shards and clock of each machine.
    pub machines: Vec<(u16, Clock)>,
    /// The machines with a broker. One before them is only a controller, one after them is the spare.
    pub brokers: Range<usize>,
    /// The machine whose `node.id` the spare has, too.
    pub duplicated: Option<usize>,
    /// Log directories of each machine.
    pub log_dirs: usize,
    /// What all nodes are configured with.
    pub settings: Settings,
    /// `broker.session.timeout.ms`, in microseconds.
    pub session_us: u64,
    /// Delays that are there on any day.
    pub weather: Weather,
    /// Microseconds that ways between brokers take beside that. With them followers are far apart when something
    /// happens.
    pub detours: BTreeMap<Way, u64>,
    /// Partitions of the topic.
    pub partitions: i32,
    /// Replicas of each.
    pub replicas: i16,
    /// `internal.segment.bytes` of the topic.
    pub segment_bytes: u64,
    /// `min.insync.replicas`.
    pub min_in_sync: u64,
    /// The operator disables the ELR feature, and may enable it again.
    pub toggles_elr: bool,
    /// The operator moves replicas between log directories. A disk is then not restored on its own: a replica could be
    /// in two directories, and no broker starts with that.
    pub moves_logs: bool,
    /// Clients that produce.
    pub producers: u32,
    /// Clients that consume.
    pub consumers: u32,
    /// Groups that commit.
    pub committers: u32,
    /// Further topics.
    pub owned_topics: Vec<OwnedTopic>,
    /// When what happens, microseconds after the beginning.
    pub faults: Vec<(u64, Fault)>,
    /// The time of faults.
    pub duration_us: u64,
}

/// A topic of one partition with a client of its own.
#[derive(Clone, Debug)]
pub struct OwnedTopic {
    /// Its name.
    pub name: &'static str,
    /// The node ids that it is created on.
    pub replicas: Vec<i32>,
    /// Its configuration.
    pub settings: Settings,
    /// Whether it is deleted and created again.
    pub is_recreated: bool,
    /// Whether records are deleted as soon as they are committed.
    pub is_queue: bool,
}

impl Plan {
    /// The plan of a seed.
    pub fn draw(seed: u64) -> Plan {
        let random = &mut Random::new(seed).fork("cluster");
        let main = seed % Theme::ALL.len() as u64;
        let mut themes = Theme::ALL.to_vec();
        themes.retain(|theme| random.one_in(12) || *theme as u64 == main);
        let has = |theme| themes.contains(&theme);
        let first = usize::from(random.one_in(4));
        let fewest = if has(Theme::Reassignments) { 4 } else { 3 };
        let brokers = first..first + fewest.max(*random.pick(&[3, 3, 3, 3, 4, 5]));
        let duplicated =
            has(Theme::Duplicates).then(|| random.between(1, brokers.end as u64 - 1) as usize);
        let count = brokers.end + usize::from(duplicated.is_some());
        const SHARDS: [u16; 14] = [1, 1, 1, 1, 2, 2, 2, 2, 3, 3, 3, 3, 7, 16];
        let machines = (0..count).map(|_| {
            let clock = Clock {
                monotonic_us: random.below(1_000_000_000),
                wall_ms: random.below(20_000) as i64 - 10_000,
            };
            (SHARDS[random.below(SHARDS.len() as u64) as usize], clock)
        });
        let moves_logs = !has(Theme::Disks) && Random::new(seed).fork("moves").one_in(4);
        let mut plan = Plan {
            seed,
            machines: machines.collect(),
            brokers,
            duplicated,
            log_dirs: 1 + usize::from(has(Theme::Disks) || random.one_in(4) || moves_logs),
            moves_logs,
            themes,
            settings: Vec::new(),
            session_us: random.between(1_500, 4_000) * 1_000,
            weather: weather(random),
            detours: detours(random, count),
            partitions: random.between(2, 4) as i32,
            replicas: *random.pick(&[2, 3, 3]),
            segment_bytes: random.magnitude(2_000, 1 << 20),
            min_in_sync: random.between(1, 2),
            toggles_elr: Random::new(seed).fork("features").one_in(4),
            producers: random.between(1, 3) as u32,
            consumers: random.between(1, 2) as u32,
            committers: random.between(0, 1) as u32,
            owned_topics: Vec::new(),
            faults: Vec::new(),
            duration_us: random.between(14_000_000, 22_000_000),
        };
        plan.settings = settings(&plan, random);
        let uses_scratch = [Theme::Topics, Theme::UncleanElections, Theme::Reassignments];
        if uses_scratch.iter().any(|theme| plan.has(*theme)) {
            plan.owned_topics.push(owned_topic(SCRATCH, &plan, random));
        }
        if plan.has(Theme::Compaction) {
            plan.owned_topics
                .push(owned_topic(COMPACTED, &plan, random));
        }
        plan.faults = faults::draw(&plan, random);
        plan
    }

    /// Whether the cluster has this kind of trouble.
    pub fn has(&self, theme: Theme) -> bool {
        self.themes.contains(&theme)
    }

    /// `replica.lag.time.max.ms`, in microseconds.
    pub fn lag_us(&self) -> u64 {
        let (_, ms) = self
            .settings
            .iter()
            .find(|(name, _)| *name == "replica.lag.time.max.ms")
            .expect("every plan sets it");
        ms.parse::<u64>().expect("a number") * 1_000
    }

    /// A machine's `node.id`.
    pub fn node(&self, machine: usize) -> NodeId {
        let original = self.duplicated.filter(|_| machine == self.brokers.end);
        NodeId(original.unwrap_or(machine) as i32 + 1)
    }
}

fn owned_topic(name: &'static str, plan: &Plan, random: &mut Random) -> OwnedTopic {
    let is_unclean = plan.has(Theme::UncleanElections);
    // The first broker stays up during an outage.
    let machines = plan.brokers.clone().skip(usize::from(is_unclean));
    let mut replicas: Vec<i32> = machines.map(|machine| plan.node(machine).0).collect();
    random.shuffle(&mut replicas);
    replicas.truncate(random.between(2, REPLICAS_MAX) as usize);
    let is_recreated = name == SCRATCH && plan.has(Theme::Topics);
    // A log that never rolls is never synced.
    let segment_bytes = if is_recreated && random.percent(70) {
        1 << 20
    } else {
        random.between(1_024, 2_000)
    };
    let mut settings = vec![
        ("internal.segment.bytes", segment_bytes.to_string()),
        ("retention.ms", "-1".into()),
        (
            "min.insync.replicas",
            random.pick(&[1, 1, 1, 2]).to_string(),
        ),
        (
            "unclean.leader.election.enable",
            (is_unclean && random.one_in(2)).to_string(),
        ),
    ];
    if random.one_in(8) {
        settings.push(("flush.messages", "7".into()));
    }
    if name == COMPACTED {
        settings.extend([
            ("cleanup.policy", "compact".into()),
            ("min.cleanable.dirty.ratio", "0.01".into()),
            (
                "delete.retention.ms",
                random.pick(&[100, 1_000, 60_000, 60_000]).to_string(),
            ),
        ]);
    }
    OwnedTopic {
        name,
        replicas,
        settings,
        is_recreated,
        is_queue: random.percent(if is_unclean { 70 } else { 10 }),
    }
}

fn settings(plan: &Plan, random: &mut Random) -> Settings {
    let session_ms = plan.session_us / 1_000;
    let mut pairs = vec![
        ("broker.session.timeout.ms", session_ms),
        ("broker.heartbeat.interval.ms", session_ms / 5),
        ("replica.lag.time.max.ms", random.magnitude(1_024, 10_000)),
        ("replica.fetch.wait.max.ms", random.between(100, 500)),
        ("replica.fetch.backoff.ms", random.between(20, 1_000)),
        ("replica.fetch.max.bytes", random.magnitude(500, 1 << 20)),
        ("replica.socket.timeout.ms", random.between(2_000, 30_000)),
        (
            "replica.high.watermark.checkpoint.interval.ms",
            random.magnitude(200, 5_000),
        ),
        (
            "leader.imbalance.check.interval.seconds",
            random.between(3, 60),
        ),
        ("initial.broker.registration.timeout.ms", 600_000),
        ("offsets.topic.num.partitions", 1),
        ("offsets.topic.replication.factor", REPLICAS_MAX),
        ("min.insync.replicas", plan.min_in_sync),
    ];
    if plan.has(Theme::Compaction) {
        pairs.push(("log.cleaner.backoff.ms", random.magnitude(256, 8_000)));
    }
    let options = &mut Random::new(plan.seed).fork("health");
    if options.one_in(4) {
        // With the default session timeout, a machine that is cut off is probed and fenced early.
        pairs.retain(|(name, _)| !name.starts_with("broker."));
    }
    if options.one_in(3) {
        pairs.push((
            "millstream.scrub.interval.ms",
            options.magnitude(1_024, 8_000),
        ));
    }
    if plan.has(Theme::Budget) {
        // A shard's budget is never less than the largest request.
        let bytes = random.between(2_000, 4_000);
        pairs.extend([
            ("queued.max.request.bytes", bytes),
            ("socket.request.max.bytes", bytes),
        ]);
    }
    pairs
        .into_iter()
        .map(|(name, value)| (name, value.to_string()))
        .collect()
}

/// Delays, and operations that do a part: what a disk or a network does on any day.
fn weather(random: &mut Random) -> Weather {
    let mut weather = Weather::calm();
    weather.disk.append.high_us = random.magnitude(200, 20_000);
    weather.disk.task.high_us = random.magnitude(2_000, 50_000);
    weather.disk.short_write_one_in = *random.pick(&[0, 0, 5, 50]);
    weather.disk.short_read_one_in = *random.pick(&[0, 0, 5, 50]);
    weather.disk.cold_one_in = *random.pick(&[0, 3, 30]);
    weather.network.latency.high_us = random.magnitude(500, 20_000);
    weather.network.reset_one_in = *random.pick(&[0, 0, 0, 500, 5_000]);
    weather.mail.high_us = random.magnitude(50, 2_000);
    weather
}

/// None, or every other way between two brokers takes longer.
fn detours(random: &mut Random, brokers: usize) -> BTreeMap<Way, u64> {
    if !random.percent(70) {
        return BTreeMap::new();
    }
    let ways = (0..brokers).flat_map(|here| ways_from(here, brokers));
    let slow: Vec<Way> = ways.filter(|_| random.percent(50)).collect();
    let slow = slow.into_iter();
    slow.map(|way| (way, random.magnitude(1_000, 300_000)))
        .collect()
}
