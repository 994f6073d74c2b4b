//! One broker whose rounds take time (`world/meter.rs`), so that its shards work in parallel in virtual time: how it follows
//! its load, and a model of its highest rate.
//!
//! `SIM_SCALING=1 cargo sim scaling::the_highest_rate -- --nocapture` prints the table of docs/performance.md.

mod clients;

use crate::broker::boot_with;
use crate::conversation::Conversation;
use crate::runs::number;
use crate::trace::{Detail, Trace};
use crate::weather::{Concurrency, Weather};
use crate::world::{Meter, ONLY, Work, World};
use clients::{BATCHES_PER_REQUEST, Consumer, Founder, Load, Producer};
use millstream::internal::Round;
use std::cell::RefCell;
use std::rc::Rc;

const SECOND_US: u64 = 1_000_000;
const ALL_ACTIVE: (&str, &str) = ("millstream.shard.active.min", "1024");
const ALWAYS_STAGED: (&str, &str) = ("millstream.staging.min.writes.per.second", "0");

struct Run {
    world: World<Round>,
    load: Rc<RefCell<Load>>,
    partitions: i32,
}

impl Run {
    /// A broker with a topic, on a machine that is so many times slower than the model's.
    fn start(
        shards: u16,
        settings: &[(&str, &str)],
        (partitions, is_durable): (i32, bool),
        slowdown: f64,
    ) -> Run {
        let mut weather = Weather::calm();
        (
            weather.network.latency.low_us,
            weather.network.latency.high_us,
        ) = (30, 40);
        (weather.disk.task.low_us, weather.disk.task.high_us) = (200, 300);
        weather.mail.high_us = 2;
        let trace = Rc::new(RefCell::new(Trace::new(Detail::Count)));
        crate::shard_moves::reset(0);
        let settings = [&[("millstream.shard.active.min", "1")], settings].concat();
        let mut world = World::new(0, weather, trace, boot_with(shards, &settings));
        world.concurrency = Concurrency {
            prompt_wake_percent: 0,
            wake_us_max: 2,
            inline_append_percent: 100,
            batches_mail: true,
            interleaves_tasks: false,
        };
        world.boot(ONLY, None).unwrap();
        assert!(world.run_while(60 * SECOND_US, |world| !world.is_ready(ONLY)));
        let load = Rc::new(RefCell::new(Load::default()));
        let founder = Founder {
            load: load.clone(),
            partitions,
            is_durable,
            conversation: Conversation::new("founder".into()),
        };
        world.add_actor(Box::new(founder), 0);
        assert!(world.run_while(120 * SECOND_US, |_| !load.borrow().has_topic));
        world.meter = Some(Meter::new(slowdown));
        Run {
            world,
            load,
            partitions,
        }
    }

    fn add_producers(&mut self, count: u16) {
        for _ in 0..count {
            let producer = Producer::new(self.load.clone(), self.partitions);
            self.world.add_actor(Box::new(producer), 0);
        }
    }

    fn add_consumer(&mut self) {
        let consumer = Consumer::new(self.load.clone(), self.partitions);
        self.world.add_actor(Box::new(consumer), 0);
    }

    fn set_load(&mut self, interval_us: u64, in_flight_max: usize) {
        let mut load = self.load.borrow_mut();
        (load.interval_us, load.in_flight_max) = (interval_us, in_flight_max);
    }

    /// Runs for so long. Returns the requests that were acknowledged meanwhile, and leaves the rest in the meter.
    fn measure(&mut self, us: u64) -> f64 {
        self.world.meter.as_mut().unwrap().reset();
        let before = self.load.borrow().acknowledged;
        self.world.run_until(self.world.now_us() + us);
        (self.load.borrow().acknowledged - before) as f64 / BATCHES_PER_REQUEST as f64
    }

    fn meter(&self) -> &Meter {
        self.world.meter.as_ref().unwrap()
    }

    fn active_shards(&self) -> u16 {
        self.world.machines[ONLY].first().unwrap().active_shards()
    }

    /// The shards that were at least so busy during a measurement of that length.
    fn busy_shards(&self, percent: u64, us: u64) -> usize {
        let busy_us = self.meter().busy_us.values();
        busy_us
            .filter(|busy_us| **busy_us * 100 >= percent * us)
            .count()
    }
}

#[test]
fn a_step_in_the_load_has_all_shards_at_work_within_two_seconds_and_they_are_gathered_after_it() {
    let settings = [("millstream.shard.gather.ms", "2000")];
    let mut run = Run::start(16, &settings, (128, false), 20.0);
    run.add_producers(30);
    run.add_consumer();
    run.set_load(SECOND_US, 1);
    run.measure(2 * SECOND_US);
    assert_eq!(
        (run.active_shards(), run.busy_shards(1, 2 * SECOND_US)),
        (1, 1)
    );

    run.set_load(0, 2);
    let step_us = run.world.now_us();
    while run.busy_shards(50, 100_000) < 15 {
        run.measure(100_000);
        assert!(
            run.world.now_us() <= step_us + 2 * SECOND_US,
            "{:?}",
            run.meter().busy_us
        );
    }
    println!(
        "15 shards were busy after {} ms",
        (run.world.now_us() - step_us) / 1000
    );

    run.set_load(SECOND_US, 1);
    run.measure(20 * SECOND_US);
    run.measure(2 * SECOND_US);
    assert_eq!(
        (run.active_shards(), run.busy_shards(1, 2 * SECOND_US)),
        (1, 1)
    );
    run.set_load(SECOND_US, 0);
    run.measure(SECOND_US);
    assert_eq!(run.load.borrow().consumed, run.load.borrow().acknowledged);
}

#[test]
fn a_load_at_the_threshold_does_not_oscillate() {
    let settings = [("millstream.shard.gather.ms", "1000"), ALWAYS_STAGED];
    let mut run = Run::start(4, &settings, (32, false), 50.0);
    run.add_producers(4);
    // The load rises slowly until a second shard is activated, and then stays.
    let mut interval_us = 60_000;
    while run.active_shards() == 1 {
        interval_us = interval_us * 97 / 100;
        run.set_load(interval_us, 5);
        run.measure(SECOND_US / 2);
    }
    for _ in 0..60 {
        run.measure(SECOND_US / 2);
        assert_eq!(run.active_shards(), 2);
    }
}

#[test]
fn a_fetch_across_shards_is_answered_once_per_burst_without_asking_the_owners() {
    let mut run = Run::start(8, &[ALL_ACTIVE], (32, false), 1.0);
    run.world.concurrency.wake_us_max = 150;
    run.add_producers(1);
    run.set_load(10_000, 1);
    run.measure(SECOND_US / 10);
    let requests = run.measure(SECOND_US / 2);
    let of_produce = run.meter().messages as f64 / requests;
    run.add_consumer();
    run.measure(SECOND_US);
    let before = run.load.borrow().fetches;
    let requests = run.measure(2 * SECOND_US);
    let fetches = (run.load.borrow().fetches - before) as f64 / requests;
    let messages = run.meter().messages as f64 / requests - of_produce;
    println!("a burst takes {fetches:.2} fetches and {messages:.2} messages");
    // One wakes the fetch. Each of the seven other owners renews its subscriptions now and then.
    assert!(fetches < 1.1 && messages < 2.5);
}

#[test]
fn the_shards_of_a_disk_share_its_commits() {
    for shards in [4, 16] {
        let mut run = Run::start(shards, &[ALL_ACTIVE], (64, true), 1.0);
        run.add_producers(1);
        run.set_load(5_000, 1);
        run.measure(SECOND_US / 4);
        let commits = 1.0 / run.measure(SECOND_US / 4) * run.meter().commits as f64;
        run.add_producers(shards);
        run.set_load(0, 2);
        run.measure(20_000);
        let in_flight = run.meter().commits_in_flight_max;
        println!(
            "{shards} shards: {commits:.2} commits for a lone request, and {in_flight} in flight under load"
        );
        assert!((1.0..=2.1).contains(&commits) && (1..=4).contains(&in_flight));
    }
}

/// Returns batches per second.
fn highest_rate(shards: u16, is_durable: bool) -> f64 {
    const WINDOW_US: u64 = 25_000;
    let mut run = Run::start(
        shards,
        &[ALL_ACTIVE, ALWAYS_STAGED],
        (1024, is_durable),
        1.0,
    );
    // Until every partition is staged and has its marker. Producers notice a new load only at their next request.
    run.add_producers(1);
    run.set_load(1_000, 1);
    run.measure(SECOND_US / 3);
    run.set_load(0, 0);
    run.add_producers(4 * shards - 1);
    run.measure(SECOND_US / 20);
    run.set_load(0, 5);
    run.measure(WINDOW_US / 2);
    let rate = run.measure(WINDOW_US) * (BATCHES_PER_REQUEST * SECOND_US / WINDOW_US) as f64;
    let meter = run.meter();
    let data_shards = f64::from(shards - u16::from(shards >= 16));
    let (busiest, busiest_us) = meter.busy_us.iter().max_by_key(|(_, us)| **us).unwrap();
    let spent_ns: f64 = meter.spent_ns.values().sum();
    let percent = |work| meter.spent_ns.get(&work).unwrap_or(&0.0) / spent_ns * 100.0;
    println!(
        "{shards:2} shards, durable {is_durable:5}: {:6.2} M batches/s; busy {:3.0} %, shard {busiest} {:3} %; of that, \
         batches {:.0} %, messages {:.0} %, sockets {:.0} %, files {:.0} %",
        rate / 1e6,
        spent_ns / 10.0 / WINDOW_US as f64 / data_shards,
        busiest_us * 100 / WINDOW_US,
        percent(Work::Batches),
        percent(Work::Messages),
        percent(Work::Sockets),
        percent(Work::Files),
    );
    // Work that one shard does for all would leave the others waiting.
    assert!(
        run.busy_shards(85, WINDOW_US) as f64 >= data_shards,
        "{:?}",
        meter.busy_us
    );
    rate
}

#[test]
fn the_highest_rate_grows_with_the_shards() {
    let counts: &[u16] = match number("SIM_SCALING") {
        Some(_) => &[1, 2, 4, 8, 16, 32, 64],
        None => &[1, 8],
    };
    for is_durable in [false, true] {
        let rates = Vec::from_iter(counts.iter().map(|it| highest_rate(*it, is_durable)));
        assert!(rates.is_sorted(), "{rates:?}");
        let eight = counts.iter().position(|it| *it == 8).unwrap();
        assert!(rates[eight] >= 6.5 * rates[0], "{rates:?}");
    }
}
