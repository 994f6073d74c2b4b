//! Enabling unclean elections takes effect after `unclean.leader.election.interval.ms`.

use super::*;
use crate::controller::UNCLEAN_ELECTION;
use crate::controller::unclean::UncleanElections;
use crate::metadata::Resource;

const INTERVAL_MS: u64 = 300_000;

/// A partition whose only running replica is out of sync, under a controller that has just taken over.
struct Outage {
    world: World,
    elections: UncleanElections,
}

impl Outage {
    fn new() -> Outage {
        let mut world = World::of(2);
        world.sync(&[1]);
        world.lose(&[1]);
        let elections = UncleanElections::new(world.now);
        Outage { world, elections }
    }

    fn set(&mut self, kind: i8, resource: &str, value: Option<&str>) {
        let records = vec![config_record(kind, resource, UNCLEAN_ELECTION, value)];
        self.elections.note_records(self.world.now, &records);
        let outcome = ();
        self.world.apply(Decision { records, outcome });
    }

    /// The leader after so many seconds.
    fn leader_after(&mut self, seconds: u64) -> i32 {
        let world = &mut self.world;
        world.now.monotonic_us += seconds * 1_000_000;
        let records = (self.elections).decide_due(world.cluster(), world.now, INTERVAL_MS);
        let outcome = ();
        world.apply(Decision { records, outcome });
        world.standing().0
    }
}

#[test]
fn setting_that_is_undone_elects_nobody_whenever_it_was_made() {
    let mut outage = Outage::new();
    assert_eq!(outage.leader_after(299), -1);
    outage.set(Resource::BROKER, "", Some("true"));
    assert_eq!(outage.leader_after(2), -1);
    outage.set(Resource::BROKER, "", None);
    assert_eq!(outage.leader_after(1000), -1);
    assert_eq!(outage.elections.poll_timeout(), None);
}

#[test]
fn topic_waits_for_its_own_change_only() {
    let mut outage = Outage::new();
    outage.set(Resource::TOPIC, "t", Some("true"));
    assert_eq!(outage.leader_after(299), -1);
    outage.set(Resource::BROKER, "", Some("true"));
    assert_eq!(outage.leader_after(1), 2);
}

#[test]
fn new_controller_begins_the_wait_again() {
    let mut outage = Outage::new();
    outage.world.configure(UNCLEAN_ELECTION, "true");
    assert_eq!([0, 299, 1].map(|it| outage.leader_after(it)), [-1, -1, 2]);
}
