//! Mail to a shard that may be going to sleep: from other shards, from thread pools and from the sampler.

#[allow(dead_code)]
#[path = "../../../src/broker/sys/retry.rs"]
mod retry;
#[allow(dead_code)]
#[path = "../../../src/broker/sys/waker.rs"]
mod waker;

use crate::Model;
use loom::sync::atomic::{AtomicBool, Ordering::Relaxed};
use loom::thread;
use std::sync::Arc;
use waker::Waker;

pub const SHARD_NEVER_SLEEPS_ON_MAIL: Model = Model {
    name: "shard_never_sleeps_on_mail",
    run: two_senders,
    relies_on: &["fence(SeqCst)"],
    failure: "deadlock",
};

/// The senders follow `Kernel::wake`, and the shard `Kernel::wait`. Its mailbox orders nothing.
fn two_senders() {
    let waker = Waker::new(-1).unwrap();
    let mailbox = [(); 2].map(|()| Arc::new(AtomicBool::new(false)));
    for mail in mailbox.clone() {
        let (waker, shard) = (waker.clone(), thread::current());
        thread::spawn(move || {
            mail.store(true, Relaxed);
            if waker.claim() {
                shard.unpark();
            }
        });
    }
    let mut awaited = Vec::from(mailbox);
    while !awaited.is_empty() {
        waker.lie_down();
        if awaited.extract_if(.., |mail| mail.load(Relaxed)).count() == 0 {
            thread::park();
        }
        waker.get_up();
    }
}
