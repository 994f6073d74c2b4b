//! What is in store for a cluster: everything is drawn from its seed before it runs.

use super::REPLICAS_MAX;
use super::cluster::{CONTROLLER, host};
use crate::disk::Crash;
use crate::network::Way;
use crate::random::Random;
use crate::weather::Weather;
use crate::world::Clock;
use std::collections::BTreeMap;

/// Virtual time until the cluster is there and has its topic, before the first fault.
const CALM_US: u64 = 4_000_000;

/// What is drawn before a run starts.
#[derive(Clone, Debug)]
pub struct Plan {
    /// All of it comes from this.
    pub seed: u64,
    /// Shards and clock of each broker.
    pub brokers: Vec<(u16, Clock)>,
    /// What all brokers are configured with.
    pub settings: Vec<(String, String)>,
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
    /// Clients that produce.
    pub producers: u32,
    /// Clients that consume.
    pub consumers: u32,
    /// Groups that commit.
    pub committers: u32,
    /// Whether replicas are moved, and topics deleted.
    pub has_operator: bool,
    /// When what happens, microseconds after the beginning.
    pub faults: Vec<(u64, Fault)>,
    /// The time of faults.
    pub duration_us: u64,
}

/// What happens to a cluster.
#[derive(Clone, Debug)]
pub enum Fault {
    /// A broker ends unasked, and starts again after so long.
    Crash(usize, Crash, u64),
    /// A broker stops in order, and starts again after so long.
    Stop(usize, u64),
    /// A broker does nothing for so long.
    Pause(usize, u64),
    /// Nothing arrives by these ways for so long.
    Cut(Vec<Way>, u64),
    /// A way takes longer, by the first figure, for so long.
    Slow(Way, u64, u64),
}

impl Plan {
    /// The plan of a seed.
    pub fn draw(seed: u64) -> Plan {
        let random = &mut Random::new(seed).fork("cluster");
        let count = *random.pick(&[3, 3, 3, 4, 5]);
        let brokers = (0..count).map(|_| {
            let clock = Clock {
                monotonic_us: random.below(1_000_000_000),
                wall_ms: random.below(20_000) as i64 - 10_000,
            };
            (random.between(1, 3) as u16, clock)
        });
        let brokers = brokers.collect();
        let session_ms = random.between(1_500, 4_000);
        let duration_us = random.between(12_000_000, 30_000_000);
        let faults = random.between(1, 8);
        let mut faults: Vec<(u64, Fault)> = (0..faults)
            .map(|_| {
                let at_us = random.between(CALM_US, duration_us);
                (at_us, Fault::draw(random, count, session_ms * 1_000))
            })
            .collect();
        if random.percent(33) {
            faults.extend(Fault::exodus(
                random,
                count,
                session_ms * 1_000,
                duration_us,
            ));
        }
        if random.percent(33) {
            faults.extend(Fault::lonely_return(
                random,
                count,
                session_ms * 1_000,
                duration_us,
            ));
        }
        let apart = &mut random.fork("short life");
        if apart.percent(20) {
            faults.extend(Fault::short_life(apart, count, duration_us));
        }
        faults.sort_by_key(|(at_us, _)| *at_us);
        let min_in_sync = random.between(1, 2);
        Plan {
            seed,
            brokers,
            settings: settings(random, session_ms, min_in_sync),
            weather: weather(random),
            detours: detours(random, count),
            partitions: random.between(2, 4) as i32,
            // Two of them may both be away from the controller's broker, which never leaves the cluster.
            replicas: *random.pick(&[2, 3, 3, 3]),
            segment_bytes: random.magnitude(2_000, 1 << 20),
            min_in_sync,
            producers: random.between(1, 3) as u32,
            consumers: random.between(1, 2) as u32,
            committers: random.between(0, 1) as u32,
            has_operator: seed.is_multiple_of(3),
            faults,
            duration_us,
        }
    }
}

fn settings(random: &mut Random, session_ms: u64, min_in_sync: u64) -> Vec<(String, String)> {
    let pairs = [
        ("broker.session.timeout.ms", session_ms),
        ("broker.heartbeat.interval.ms", session_ms / 5),
        ("replica.lag.time.max.ms", random.between(1_000, 10_000)),
        ("replica.fetch.wait.max.ms", random.between(50, 500)),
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
        ("min.insync.replicas", min_in_sync),
    ];
    let pair = |(name, value): (&str, u64)| (name.to_owned(), value.to_string());
    pairs.map(pair).into()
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

/// From a broker to each other one.
fn ways_from(here: usize, brokers: usize) -> impl Iterator<Item = Way> {
    let others = (0..brokers).filter(move |it| *it != here);
    others.map(move |there| (host(here), host(there)))
}

fn back((here, there): Way) -> Way {
    (there, here)
}

impl Fault {
    /// All brokers but the controller's leave, one of them without its power. That one is the first to return.
    fn exodus(
        random: &mut Random,
        brokers: usize,
        session_us: u64,
        duration_us: u64,
    ) -> Vec<(u64, Fault)> {
        let at_us = random.between(CALM_US + session_us, duration_us);
        let unlucky = random.between(1, brokers as u64 - 1) as usize;
        let others = (1..brokers).filter(|it| *it != unlucky);
        let mut exodus: Vec<(u64, Fault)> = others
            .map(|broker| {
                let from_us = at_us - session_us + random.below(2 * session_us);
                let us = session_us * random.between(3, 6);
                (from_us, Fault::Pause(broker, us))
            })
            .collect();
        let down_us = random.between(session_us, session_us * 3);
        exodus.push((at_us, Fault::Crash(unlucky, Crash::PowerLoss, down_us)));
        exodus
    }

    /// A broker loses its power, and reaches only the controller when it is back.
    fn lonely_return(
        random: &mut Random,
        brokers: usize,
        session_us: u64,
        duration_us: u64,
    ) -> Vec<(u64, Fault)> {
        let at_us = random.between(CALM_US, duration_us);
        let unlucky = random.between(1, brokers as u64 - 1) as usize;
        let down_us = random.below(session_us);
        let ways = ways_from(unlucky, brokers).filter(|(_, there)| *there != host(CONTROLLER));
        let ways = ways.flat_map(|way| [way, back(way)]).collect();
        let cut_us = session_us * random.between(2, 5);
        vec![
            (at_us, Fault::Crash(unlucky, Crash::PowerLoss, down_us)),
            (at_us + 1, Fault::Cut(ways, cut_us)),
        ]
    }

    /// A broker is asked to stop while it joins the cluster and opens its logs.
    fn short_life(random: &mut Random, brokers: usize, duration_us: u64) -> [(u64, Fault); 2] {
        let at_us = random.between(CALM_US, duration_us);
        let broker = random.below(brokers as u64) as usize;
        let down_us = random.magnitude(100_000, 2_000_000);
        let stop_us = at_us + down_us + random.magnitude(10_000, 500_000);
        [
            (at_us, Fault::Crash(broker, Crash::Kill, down_us)),
            (stop_us, Fault::Stop(broker, down_us)),
        ]
    }

    fn draw(random: &mut Random, brokers: usize, session_us: u64) -> Fault {
        let broker = random.below(brokers as u64) as usize;
        let other = (broker + 1 + random.below(brokers as u64 - 1) as usize) % brokers;
        // Much less than a session, or so long that the controller does something about it.
        let long_us = match random.percent(50) {
            true => random.between(session_us, 4 * session_us),
            false => random.magnitude(100_000, session_us),
        };
        match random.below(15) {
            0..=5 => Fault::Crash(broker, Crash::Kill, long_us),
            6 | 7 => Fault::Crash(broker, Crash::PowerLoss, long_us),
            8 => Fault::Stop(broker, long_us),
            9 | 10 => Fault::Pause(broker, long_us),
            // Clients still reach it.
            11 | 12 => {
                let ways = ways_from(broker, brokers);
                Fault::Cut(ways.flat_map(|way| [way, back(way)]).collect(), long_us)
            }
            13 => {
                // All that it sends, or all that is sent to it, or one way to one other.
                let ways = match random.below(3) {
                    0 => ways_from(broker, brokers).collect(),
                    1 => ways_from(broker, brokers).map(back).collect(),
                    _ => vec![(host(broker), host(other))],
                };
                Fault::Cut(ways, long_us)
            }
            _ => {
                let detour_us = random.magnitude(5_000, 1_000_000);
                Fault::Slow((host(broker), host(other)), detour_us, long_us)
            }
        }
    }
}

const _: () = assert!(CONTROLLER == 0, "it starts first, and stays");
