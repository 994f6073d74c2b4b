//! What is in store for a cluster: everything is drawn from its seed before it runs.

use super::cluster::host;
use super::faults::SECOND_US;
use super::faults::{self, Fault, ways_from};
use super::quorum::incidents::{self, Incident};
use super::tiers::Tiering;
use super::{COMPACTED, REPLICAS_MAX, SCRATCH, guard};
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
    /// One machine at a time is sick for long, and the others must go on taking writes.
    SickMachines,
    /// Bits flip in the segments of one machine, and processes end. Nothing may be lost.
    FlippedBits,
    /// Voters crash, restart and pause, and their disks and links fail.
    Voters,
    /// Faults right after votes and elections of the quorum.
    Elections,
    /// Faults right after commits of the quorum, on slow disks.
    Commits,
    /// Voters start far apart, and fail or are erased while the quorum is founded.
    Founding,
    /// Voters return without their disks, metadata directory or journal.
    ErasedVoters,
    /// Voters return from a backup.
    RestoredVoters,
    /// A spare machine starts with a voter's `node.id`.
    DuplicateVoters,
    /// Another cluster runs at a voter's address.
    OtherClusters,
    /// The operator removes and adds voters.
    Membership,
    /// A single controller grows to a quorum.
    Growth,
}

impl Theme {
    const ALL: [Theme; 23] = [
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
        Theme::SickMachines,
        Theme::FlippedBits,
        Theme::Voters,
        Theme::Elections,
        Theme::Commits,
        Theme::Founding,
        Theme::ErasedVoters,
        Theme::RestoredVoters,
        Theme::DuplicateVoters,
        Theme::OtherClusters,
        Theme::Membership,
        Theme::Growth,
    ];

    /// The distance between two seeds with the same main theme.
    pub const COUNT: u64 = Theme::ALL.len() as u64;

    /// Whether it is drawn beside other such themes.
    fn combines(self) -> bool {
        (self as u8) < Theme::SickMachines as u8
    }

    /// Whether its faults follow the events of the quorum (`quorum::incidents`).
    pub fn is_of_quorum(self) -> bool {
        self as u8 >= Theme::Voters as u8
    }

    fn needs_single_controller(self) -> bool {
        matches!(
            self,
            Theme::LostMetadata | Theme::RestoredMetadata | Theme::Duplicates
        )
    }

    /// The `n`th seed with this main theme.
    pub fn seed(self, n: u64) -> u64 {
        n * Theme::COUNT + self as u64
    }
}

/// Properties of a broker or a topic.
pub type Settings = Vec<(&'static str, String)>;

/// What is drawn before a run starts.
#[derive(Clone, Debug)]
pub struct Plan {
    /// All of it comes from this.
    pub seed: u64,
    /// The main kind of trouble.
    pub theme: Theme,
    /// All kinds of trouble.
    pub themes: Vec<Theme>,
    /// Shards and clock of each machine.
    pub machines: Vec<(u16, Clock)>,
    /// When each machine but the spare first starts, in microseconds after the beginning.
    pub starts_us: Vec<u64>,
    /// So many of the first machines form the quorum. With 0, the first one is a single controller.
    pub voters: usize,
    /// `controller.quorum.voters` rather than `controller.quorum.bootstrap.servers`.
    pub is_static: bool,
    /// The quorum's election timeout, by which its incidents are measured.
    pub timeout_us: u64,
    /// When the single controller is restarted as a voter.
    pub growth_us: Option<u64>,
    /// Whether votes and commits are compared with what is durable.
    pub audits_journals: bool,
    /// Whether elections and the replicas' files are checked, which presumes that those files are intact.
    pub audits_replicas: bool,
    /// Whether the nodes have an authorizer, and a client creates ACLs.
    pub has_acls: bool,
    /// Whether the balancer is enabled, and the operator decommissions brokers.
    pub has_balancer: bool,
    /// With it, the topics are tiered.
    pub tiering: Option<Tiering>,
    /// Which of two mirroring clusters it is. Its brokers then have a listener for the other one.
    pub site: Option<usize>,
    /// The machines with a broker. Those before them are only controllers, one after them is the spare.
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
    /// When what happens to which machine, microseconds after the beginning.
    pub faults: Vec<(u64, usize, Fault)>,
    /// Faults that wait for an event of the quorum.
    pub incidents: Vec<Incident>,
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
        let theme = Theme::ALL[seed as usize % Theme::ALL.len()];
        let mut themes = Theme::ALL.to_vec();
        themes.retain(|other| {
            random.one_in(12) && other.combines() && theme.combines() || *other == theme
        });
        let is_single =
            theme.needs_single_controller() || !theme.is_of_quorum() && random.one_in(4);
        themes.retain(|other| is_single || !other.needs_single_controller());
        let has = |theme| themes.contains(&theme);
        let (voters, brokers) = layout(
            theme,
            is_single && theme != Theme::SickMachines,
            has(Theme::Reassignments),
            random,
        );
        let duplicated = match theme {
            Theme::DuplicateVoters => Some(random.below(voters as u64) as usize),
            _ => has(Theme::Duplicates).then(|| random.between(1, brokers.end as u64 - 1) as usize),
        };
        let count = brokers.end + usize::from(duplicated.is_some());
        let has_records = brokers.len() >= REPLICAS_MAX as usize;
        let timeout_us = match theme {
            Theme::SickMachines => 1_000_000,
            _ => *random.pick(&[200_000, 500_000, 1_000_000][usize::from(has_records)..]),
        };
        let growth_us = (theme == Theme::Growth).then(|| random.between(1, 3) * timeout_us);
        let spread_us = match theme {
            Theme::Founding | Theme::Growth => 4 * timeout_us,
            _ => timeout_us / 4,
        };
        let starts_us = (0..brokers.end).map(|machine| match growth_us {
            _ if voters == 0 => 0,
            Some(_) if machine == 0 => 0,
            Some(growth_us) if machine < voters => growth_us + random.below(spread_us),
            _ => 1 + random.below(spread_us),
        });
        let starts_us = starts_us.collect();
        const SHARDS: [u16; 14] = [1, 1, 1, 1, 2, 2, 2, 2, 3, 3, 3, 3, 7, 16];
        let machines = (0..count).map(|_| {
            let clock = Clock {
                monotonic_us: random.below(1_000_000_000),
                wall_ms: random.below(20_000) as i64 - 10_000,
            };
            let choices = if has_records {
                &SHARDS[..]
            } else {
                &SHARDS[1..5]
            };
            (*random.pick(choices), clock)
        });
        let moves_logs =
            theme.combines() && !has(Theme::Disks) && Random::new(seed).fork("moves").one_in(4);
        let mut plan = Plan {
            seed,
            theme,
            machines: machines.collect(),
            starts_us,
            voters,
            is_static: random.one_in(2),
            timeout_us,
            growth_us,
            audits_journals: true,
            audits_replicas: true,
            has_balancer: false,
            tiering: None,
            site: None,
            has_acls: has_records
                && !has(Theme::LostMetadata)
                && !has(Theme::RestoredMetadata)
                && random.one_in(3),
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
            incidents: Vec::new(),
            duration_us: random.between(14 * SECOND_US, 22 * SECOND_US),
        };
        if plan.loses_nothing() {
            (plan.replicas, plan.min_in_sync, plan.toggles_elr) = (3, 2, false);
        }
        match theme {
            Theme::SickMachines => {
                (plan.detours, plan.duration_us) = (BTreeMap::new(), 22 * SECOND_US);
                plan.weather.network.reset_one_in = 0;
            }
            Theme::FlippedBits => plan.segment_bytes = random.magnitude(2_000, 16_000),
            _ if theme.is_of_quorum() => {
                (plan.weather, plan.detours) =
                    (quorum_weather(timeout_us, random), BTreeMap::new());
                plan.duration_us = random.between(14, 20) * timeout_us;
            }
            _ => {}
        }
        plan.settings = settings(&plan, random);
        let uses_scratch = [Theme::Topics, Theme::UncleanElections, Theme::Reassignments];
        if uses_scratch.iter().any(|theme| plan.has(*theme)) {
            plan.owned_topics.push(owned_topic(SCRATCH, &plan, random));
        }
        if plan.has(Theme::Compaction) {
            plan.owned_topics
                .push(owned_topic(COMPACTED, &plan, random));
        }
        if theme.is_of_quorum() {
            plan.incidents = incidents::draw(&plan, random);
        } else {
            plan.faults = faults::draw(&plan, random);
        }
        if plan.has_fault(|fault| matches!(fault, Fault::WrongClock(..))) {
            let intervals = [
                "log.initial.task.delay.ms",
                "log.retention.check.interval.ms",
                "offsets.retention.check.interval.ms",
            ];
            plan.settings
                .extend(intervals.map(|name| (name, random.between(500, 2_000).to_string())));
        }
        plan
    }

    /// Whether such a fault is scheduled.
    pub fn has_fault(&self, is_wanted: impl Fn(&Fault) -> bool) -> bool {
        self.faults.iter().any(|(.., fault)| is_wanted(fault))
    }

    /// Whether there are enough brokers for the clients that produce and consume.
    pub fn has_records(&self) -> bool {
        self.brokers.len() >= REPLICAS_MAX as usize
    }

    /// Whether every committed record keeps an intact copy, so that no election may lose one.
    pub fn loses_nothing(&self) -> bool {
        matches!(self.theme, Theme::SickMachines | Theme::FlippedBits)
    }

    /// Whether the machine has a broker.
    pub fn is_broker(&self, machine: usize) -> bool {
        self.brokers.contains(&(self.node(machine).0 as usize - 1))
    }

    /// Whether the machine has a controller.
    pub fn is_controller(&self, machine: usize) -> bool {
        self.node(machine).0 as usize <= self.voters.max(1)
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

/// The number of voters, and the machines with a broker. Most clusters have combined nodes.
fn layout(
    theme: Theme,
    is_single: bool,
    reassigns: bool,
    random: &mut Random,
) -> (usize, Range<usize>) {
    let count = (3 + usize::from(reassigns)).max(*random.pick(&[3, 3, 3, 3, 4, 5]));
    if is_single {
        let first = usize::from(random.one_in(4));
        return (0, first..first + count);
    }
    let voters = if random.one_in(4) { 5 } else { 3 };
    // Without records a seed is cheap, and the quorum's rare races need many.
    if theme == Theme::DuplicateVoters || theme.is_of_quorum() && random.one_in(2) {
        let has_broker = theme != Theme::DuplicateVoters && random.one_in(6);
        return (voters, voters..voters + usize::from(has_broker));
    }
    if voters == 3 && random.one_in(10) {
        (voters, voters..voters + count)
    } else {
        (voters, 0..count.max(voters))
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
        ("unclean.leader.election.interval.ms", 2_000),
        // The simulation restores no files, so the loss of synced records that no replica has is accepted in advance.
        ("millstream.unclean.recovery.timeout.ms", 300_000),
        ("offsets.topic.num.partitions", 1),
        ("offsets.topic.replication.factor", REPLICAS_MAX),
        ("min.insync.replicas", plan.min_in_sync),
    ];
    if plan.has(Theme::Compaction) {
        pairs.push(("log.cleaner.backoff.ms", random.magnitude(256, 8_000)));
    }
    let options = &mut Random::new(plan.seed).fork("health");
    if options.one_in(4) || plan.theme == Theme::SickMachines {
        // With the default session timeout, a machine that is cut off is probed and fenced early.
        pairs.retain(|(name, _)| !name.starts_with("broker."));
    }
    if plan.theme == Theme::SickMachines {
        // Whatever waits for a timeout of Kafka's length takes too long.
        pairs.retain(|(name, _)| !name.starts_with("replica."));
    }
    if options.one_in(3) || plan.theme == Theme::FlippedBits {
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
    let timeout_ms = plan.timeout_us / 1_000;
    if plan.voters > 0 {
        pairs.extend([
            ("controller.quorum.election.timeout.ms", timeout_ms),
            (
                "controller.quorum.request.timeout.ms",
                *random.pick(&[2 * timeout_ms, 2_000]),
            ),
            (
                "metadata.log.max.record.bytes.between.snapshots",
                *random.pick(&[1, 1_000, 4_000, 20_000, 20 << 20]),
            ),
            (
                "metadata.log.max.snapshot.interval.ms",
                *random.pick(&[0, timeout_ms, 3_600_000]),
            ),
        ]);
    }
    let mut settings: Settings = pairs
        .into_iter()
        .map(|(name, value)| (name, value.to_string()))
        .collect();
    if plan.voters > 0 && random.one_in(4) {
        settings.push(("controller.quorum.auto.join.enable", "true".into()));
    }
    let push = &mut Random::new(plan.seed).fork("push");
    if push.one_in(5) {
        settings.push(("millstream.replica.push.enable", "false".into()));
    } else if push.one_in(3) && plan.theme != Theme::SickMachines {
        // A window that fills, so that partitions keep returning to Fetch.
        let bytes = push.magnitude(1 << 10, 1 << 16);
        settings.push(("replica.fetch.response.max.bytes", bytes.to_string()));
    }
    let connections = &mut Random::new(plan.seed).fork("connections");
    if connections.one_in(3) {
        let fetchers = connections.between(2, 6);
        settings.push(("num.replica.fetchers", fetchers.to_string()));
    }
    if connections.one_in(3) {
        let ms = connections.magnitude(1, 4_000);
        settings.push(("millstream.replica.connection.sharing.ms", ms.to_string()));
    }
    if connections.one_in(3) {
        // The actors are the only clients, so this limit must not keep the nodes from anything.
        let overrides = format!("{}:{}", crate::network::ACTORS, i32::MAX);
        settings.extend([
            (
                "max.connections.per.ip",
                connections.between(1, 3).to_string(),
            ),
            ("max.connections.per.ip.overrides", overrides),
        ]);
    }
    if plan.has_acls {
        let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
        settings.extend([
            ("authorizer.class.name", authorizer.into()),
            ("allow.everyone.if.no.acl.found", "true".into()),
            ("super.users", "User:ANONYMOUS".into()),
            (
                "listener.security.protocol.map",
                "PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT".into(),
            ),
            ("sasl.enabled.mechanisms", "PLAIN".into()),
            (
                "listener.name.sasl_plaintext.plain.sasl.jaas.config",
                guard::JAAS_CONFIG.into(),
            ),
        ]);
    }
    settings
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

/// The same in proportion to the election timeout.
fn quorum_weather(timeout_us: u64, random: &mut Random) -> Weather {
    let mut weather = weather(random);
    weather.disk.task.high_us = random.magnitude(1_000, timeout_us / 10);
    weather.network.latency.high_us = random.magnitude(200, timeout_us / 30);
    weather.network.latency.stall_one_in = *random.pick(&[0, 0, 300]);
    weather.network.latency.stall_us = timeout_us;
    weather.network.reset_one_in = *random.pick(&[0, 0, 0, 200, 2_000]);
    weather
}

/// None, or every other way between two brokers takes longer.
fn detours(random: &mut Random, brokers: usize) -> BTreeMap<Way, u64> {
    if !random.percent(70) {
        return BTreeMap::new();
    }
    let ways = (0..brokers).flat_map(|here| ways_from(here, brokers));
    let ways = ways.map(|(from, to)| (host(from), host(to)));
    let slow: Vec<Way> = ways.filter(|_| random.percent(50)).collect();
    let slow = slow.into_iter();
    slow.map(|way| (way, random.magnitude(1_000, 300_000)))
        .collect()
}
