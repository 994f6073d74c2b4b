//! A cluster's machines, settings and incidents, all drawn from its seed before it runs.

use super::incidents::{self, Incident};
use crate::random::Random;
use crate::weather::Weather;
use crate::world::Clock;

/// The main trouble of a cluster. Seeds take turns, and all have some faults of machines too.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Theme {
    /// Many crashes, shutdowns, pauses, and faults of disks and the network.
    Machines,
    /// Faults right after votes and elections.
    Elections,
    /// Faults right after commits, on slow disks.
    Commits,
    /// Voters start far apart, and fail or are erased while the quorum is founded.
    Founding,
    /// Voters return without their disk, metadata directory or journal.
    LostDisks,
    /// Voters return from a backup.
    Backups,
    /// A spare machine starts with a voter's `node.id`.
    Duplicates,
    /// Another cluster runs at a voter's address.
    OtherClusters,
    /// The operator removes and adds voters.
    Membership,
    /// A single controller grows to a quorum.
    Growth,
}

impl Theme {
    const ALL: [Theme; 10] = [
        Theme::Machines,
        Theme::Elections,
        Theme::Commits,
        Theme::Founding,
        Theme::LostDisks,
        Theme::Backups,
        Theme::Duplicates,
        Theme::OtherClusters,
        Theme::Membership,
        Theme::Growth,
    ];

    /// The `n`th seed with this theme.
    pub fn seed(self, n: u64) -> u64 {
        n * Theme::ALL.len() as u64 + self as u64
    }
}

/// One machine. The controllers come first; a separate broker or the spare follows.
#[derive(Clone, Copy, Debug)]
pub struct Machine {
    pub shards: u16,
    pub clock: Clock,
    pub is_broker: bool,
    pub is_controller: bool,
    /// When it first starts, in microseconds after the beginning. The spare waits for an incident.
    pub start_us: Option<u64>,
}

#[derive(Clone, Debug)]
pub struct Plan {
    pub seed: u64,
    pub theme: Theme,
    /// The size of the complete quorum.
    pub voters: usize,
    pub machines: Vec<Machine>,
    /// `controller.quorum.voters` rather than `controller.quorum.bootstrap.servers`.
    pub is_static: bool,
    /// The election timeout, by which all other times are measured.
    pub timeout_us: u64,
    pub settings: Vec<(&'static str, String)>,
    pub weather: Weather,
    /// When the single controller is restarted as a voter.
    pub growth_us: Option<u64>,
    pub incidents: Vec<Incident>,
    /// The time of faults.
    pub duration_us: u64,
    /// Whether votes and commits are compared with what is durable.
    pub audits_journals: bool,
}

impl Plan {
    pub fn draw(seed: u64) -> Plan {
        let random = &mut Random::new(seed).fork("quorum");
        let theme = Theme::ALL[seed as usize % Theme::ALL.len()];
        let voters = if random.one_in(4) { 5 } else { 3 };
        let timeout_us = *random.pick(&[200_000, 500_000, 1_000_000]);
        let growth_us = (theme == Theme::Growth).then(|| random.between(1, 3) * timeout_us);
        let has_brokers = theme != Theme::Duplicates && random.one_in(5);
        let is_combined = has_brokers && random.percent(70);
        let has_other =
            theme == Theme::Duplicates || (has_brokers && (!is_combined || random.one_in(3)));
        let spread_us = match theme {
            Theme::Founding | Theme::Growth => 4 * timeout_us,
            _ => timeout_us / 4,
        };
        let machines = (0..voters + usize::from(has_other)).map(|index| {
            let is_spare = index == voters && theme == Theme::Duplicates;
            let start_us = match growth_us {
                Some(_) if index == 0 => 0,
                Some(growth_us) if index < voters => growth_us + random.below(spread_us),
                _ => 1 + random.below(spread_us),
            };
            Machine {
                shards: *random.pick(&[1, 1, 1, 2]),
                clock: Clock {
                    monotonic_us: random.below(1_000_000_000),
                    wall_ms: random.below(20_000) as i64 - 10_000,
                },
                is_broker: if index < voters {
                    is_combined
                } else {
                    !is_spare
                },
                is_controller: index < voters || is_spare,
                start_us: (!is_spare).then_some(start_us),
            }
        });
        let mut plan = Plan {
            seed,
            theme,
            voters,
            machines: machines.collect(),
            is_static: random.one_in(2),
            timeout_us,
            settings: settings(timeout_us / 1_000, random),
            weather: weather(timeout_us, random),
            growth_us,
            incidents: Vec::new(),
            duration_us: random.between(14, 20) * timeout_us,
            audits_journals: true,
        };
        plan.incidents = incidents::draw(&plan, random);
        plan
    }

    pub fn has_brokers(&self) -> bool {
        self.machines.iter().any(|machine| machine.is_broker)
    }
}

fn settings(timeout_ms: u64, random: &mut Random) -> Vec<(&'static str, String)> {
    let numbers = [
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
        ("broker.session.timeout.ms", 5 * timeout_ms),
        ("broker.heartbeat.interval.ms", timeout_ms),
        ("initial.broker.registration.timeout.ms", 600_000),
    ];
    let auto_join = (
        "controller.quorum.auto.join.enable",
        random.one_in(4).to_string(),
    );
    let numbers = numbers.map(|(name, value)| (name, value.to_string()));
    numbers.into_iter().chain([auto_join]).collect()
}

/// Delays, and operations that do a part: what a disk or a network does on any day.
fn weather(timeout_us: u64, random: &mut Random) -> Weather {
    let mut weather = Weather::calm();
    weather.disk.task.high_us = random.magnitude(1_000, timeout_us / 10);
    weather.disk.short_write_one_in = *random.pick(&[0, 0, 5, 50]);
    weather.disk.short_read_one_in = *random.pick(&[0, 0, 5, 50]);
    weather.network.latency.high_us = random.magnitude(200, timeout_us / 30);
    weather.network.latency.stall_one_in = *random.pick(&[0, 0, 300]);
    weather.network.latency.stall_us = timeout_us;
    weather.network.reset_one_in = *random.pick(&[0, 0, 0, 200, 2_000]);
    weather.mail.high_us = random.magnitude(50, 2_000);
    weather
}
