//! When the announcer permits, announces and withdraws topics.

use super::*;
use crate::mail::{Ask, Lease, Mail};
use crate::types::{Timestamp, Uuid};
use millstream_model::fixtures::at_us;

const A: TopicId = Uuid([1; 16]);
const B: TopicId = Uuid([2; 16]);
const SECOND_US: u64 = 1_000_000;

/// An announcer with one shard.
struct Broker {
    announcer: AcksAnnouncer,
    now_us: u64,
    installed: Installed,
    permitted: Vec<TopicId>,
    lease: Lease,
    /// What the shard reports in a review.
    needed: Vec<TopicId>,
}

impl Broker {
    fn new() -> Broker {
        Broker {
            announcer: AcksAnnouncer::new(1, 9000, 30_000, true),
            now_us: 0,
            installed: Installed {
                version: 0,
                moves: Some(0),
                is_quorum_down: false,
            },
            permitted: Vec::new(),
            lease: Lease::default(),
            needed: Vec::new(),
        }
    }

    fn serving(topics: &[TopicId]) -> Broker {
        let mut broker = Broker::new();
        broker.drive();
        broker.heartbeat(0, 0);
        for topic in topics {
            broker.request(*topic);
            broker.install();
        }
        assert_eq!(broker.permitted, topics);
        broker
    }

    fn drive(&mut self) {
        let mut out = Outbox::default();
        loop {
            (self.announcer).drive(at_us(self.now_us), self.installed, &mut out);
            let Some((_, mail)) = out.mail.pop_front() else {
                return;
            };
            let Mail::Ask {
                ask: Ask::Acks(mail),
                ..
            } = mail
            else {
                panic!("{mail:?}");
            };
            match mail {
                AcksMail::Permit(topics) => self.permitted = topics.iter().copied().collect(),
                AcksMail::Lease(lease) => self.lease = lease,
                _ => (self.announcer).on_mail(AcksMail::Reviewed(self.needed.clone())),
            }
        }
    }

    /// A heartbeat that is sent and answered at these seconds.
    fn heartbeat(&mut self, sent: u64, answered: u64) {
        self.announcer
            .on_heartbeat_request(at_us(sent * SECOND_US), false);
        self.now_us = answered * SECOND_US;
        self.announcer.on_heartbeat(at_us(self.now_us), false);
        self.drive();
    }

    fn has_lease_at(&self, second: u64) -> bool {
        self.lease.is_valid(at_us(second * SECOND_US))
    }

    fn request(&mut self, topic: TopicId) {
        self.announcer.on_mail(AcksMail::Request(topic));
        self.drive();
    }

    /// Commits and installs the open announcement, and returns its topics.
    fn install(&mut self) -> Vec<TopicId> {
        let announcement = self.announcer.unrecorded(self.installed.version).unwrap();
        self.installed.version = announcement.version;
        self.drive();
        announcement.topics
    }

    fn await_timeout(&mut self) {
        self.now_us = self.announcer.poll_timeout().unwrap();
        self.drive();
    }
}

#[test]
fn topic_is_permitted_only_when_its_announcement_is_installed() {
    let mut broker = Broker::new();
    broker.request(A);
    broker.request(B);
    assert_eq!(broker.permitted, []);
    assert_eq!((broker.install(), &broker.permitted), (vec![A], &vec![A]));
    assert_eq!(broker.install(), [A, B]);
    assert_eq!(broker.announcer.unrecorded(broker.installed.version), None);
}

#[test]
fn topic_is_served_unannounced_only_under_a_controller_that_records_nothing() {
    let mut broker = Broker::new();
    broker.announcer.set_recorded(false);
    broker.request(A);
    assert_eq!(broker.permitted, [A]);
    assert_eq!(broker.install(), [A]);
    broker.announcer.set_recorded(true);

    broker.now_us = 1000 * SECOND_US;
    broker.request(B);
    assert_eq!(
        (broker.announcer.poll_timeout(), broker.permitted),
        (None, vec![A])
    );
}

#[test]
fn lease_counts_from_the_sending_of_a_heartbeat_and_by_the_controllers_session() {
    let mut broker = Broker::serving(&[A]);
    broker.heartbeat(2, 5);
    assert!(broker.has_lease_at(7) && !broker.has_lease_at(8));
    broker.announcer.set_session_ms(3000);
    broker.heartbeat(5, 5);
    assert!(broker.has_lease_at(6) && !broker.has_lease_at(7));
    assert_eq!(broker.announcer.unrecorded(broker.installed.version), None);
}

#[test]
fn lease_that_has_ended_returns_only_with_a_later_announcement() {
    let mut broker = Broker::serving(&[A]);
    broker.heartbeat(20, 20);
    broker.heartbeat(21, 21);
    assert!(!broker.has_lease_at(21));
    assert_eq!(broker.install(), [A]);
    assert!(broker.has_lease_at(26) && !broker.has_lease_at(27));
}

#[test]
fn lease_ends_with_a_fence_and_during_a_suspension() {
    let mut broker = Broker::serving(&[A]);
    let mut resumed = at_us(SECOND_US);
    resumed.wall = Timestamp(resumed.wall.0 + 60_000);
    assert!(broker.has_lease_at(1) && !broker.lease.is_valid(resumed));
    broker.announcer.on_heartbeat_request(at_us(0), true);
    assert!(!broker.has_lease_at(0));

    let mut broker = Broker::serving(&[A]);
    broker.announcer.on_heartbeat(at_us(0), true);
    broker.heartbeat(1, 1);
    assert!(!broker.has_lease_at(1));
}

#[test]
fn idle_topic_is_withdrawn_unless_a_partition_may_have_been_missed() {
    let mut broker = Broker::serving(&[A, B]);
    (broker.needed, broker.installed.moves) = (vec![B], None);
    broker.await_timeout();
    assert_eq!(broker.permitted, [A, B]);
    broker.installed.moves = Some(1);
    broker.await_timeout();
    assert_eq!((broker.install(), broker.permitted), (vec![B], vec![B]));
}

#[test]
fn handover_withdraws_what_is_replicated_within_a_second_before_announcing_it_again() {
    let mut broker = Broker::serving(&[A, B]);
    broker.announcer.begin_handover();
    broker.needed = vec![A, B];
    broker.drive();
    broker.request(A);
    broker.needed = vec![B];
    while broker
        .announcer
        .unrecorded(broker.installed.version)
        .is_none()
    {
        broker.await_timeout();
    }
    assert!(broker.now_us <= SECOND_US);
    assert_eq!(broker.permitted, [B]);
    assert_eq!(broker.install(), [B]);
    assert_eq!(broker.install(), [A, B]);
}

#[test]
fn shutdown_waits_for_the_followers_until_they_are_out_of_sync_or_its_own_session_ends() {
    for (answered_until_us, caught_up_us, expected_us) in [
        (0, 0, 0),
        (0, 5 * SECOND_US, 5 * SECOND_US),
        (0, u64::MAX, 9 * SECOND_US),
        (2 * SECOND_US, u64::MAX, 11 * SECOND_US),
        (u64::MAX, 29 * SECOND_US, 29 * SECOND_US),
        (u64::MAX, u64::MAX, 39 * SECOND_US),
    ] {
        let mut broker = Broker::serving(&[A]);
        broker.announcer.begin_shutdown(at_us(0));
        broker.needed = Vec::from_iter((caught_up_us > 0).then_some(A));
        broker.request(B);
        while broker.announcer.is_draining() {
            if broker.now_us <= answered_until_us {
                broker.announcer.on_heartbeat(at_us(broker.now_us), false);
            }
            if broker.announcer.poll_timeout() >= Some(caught_up_us) {
                broker.needed.clear();
            }
            broker.await_timeout();
        }
        assert_eq!(broker.now_us, expected_us);
        assert!(!broker.permitted.contains(&B) && broker.announcer.poll_timeout().is_none());
    }
}
