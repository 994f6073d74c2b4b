//! The changes that partitions' owners publish to a fetch session while its request begins to wait.

#[allow(dead_code)]
#[path = "../../../src/broker/mail/feed.rs"]
mod feed;

use crate::Model;
use crate::types::Offset;
use feed::{FetchParams, PartitionChange, SessionFeed};
use loom::thread;
use std::sync::Arc;

type Replicas = ();

#[derive(Default, Debug)]
struct ReadResult {
    high_watermark: Offset,
    last_stable: Offset,
    log_start: Offset,
}

/// The feed's lock does the ordering, so the weakening is a request that does not look for changes under it.
pub const WAITING_FETCH_IS_WOKEN_ONCE: Model = Model {
    name: "waiting_fetch_is_woken_once",
    run: two_owners,
    relies_on: &["the check for SessionWakeUpLost"],
    failure: "a wake-up is lost",
};

fn two_owners() {
    let feed = Arc::new(SessionFeed::new(FetchParams {
        isolation: (),
        replicas: (),
        follower: None,
        bytes_max: 2,
        follows_commits: false,
    }));
    let owners = [0, 1].map(|entry| {
        let feed = feed.clone();
        thread::spawn(move || {
            let change = match feed.current_wait() {
                Some(wait) => PartitionChange::Records(ReadResult::default(), wait),
                None => PartitionChange::Stale,
            };
            feed.publish(entry, change, None, 1).is_some()
        })
    });
    let mut entries = Vec::new();
    feed.take(|published| entries.push(published.entry));
    let lacking = 2 - entries.len() as u64;
    let waits = lacking > 0 && feed.wait((), lacking);
    let has_woken = owners.map(|it| it.join().unwrap());
    assert!(!waits || has_woken.contains(&true), "a wake-up is lost");
    assert_ne!(has_woken, [true, true]);
    feed.take(|published| entries.push(published.entry));
    entries.sort();
    assert_eq!(entries, [0, 1]);
}
