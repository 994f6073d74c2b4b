//! A segment's tail, between the shard that appends, a writeback thread and readers on other shards.

#[allow(dead_code)]
#[path = "../../../src/broker/sys/page_cache/tail.rs"]
mod tail;

use crate::Model;
use loom::thread;
use std::rc::Rc;
use tail::Tail;

const STEP: u64 = 100;

pub const NO_STEP_IS_LOST: Model = Model {
    name: "no_writeback_step_is_lost",
    run: append_during_writeback,
    relies_on: &["swap(SeqCst)"],
    failure: "a step is neither written nor queued",
};

pub const TAIL_EXCLUDES_OLDER_BYTES: Model = Model {
    name: "tail_excludes_older_bytes",
    run: read_during_first_append,
    relies_on: &["fetch_max(Release)", "load(Acquire)"],
    failure: "cold bytes count as the tail",
};

fn append_step(tail: &Tail, index: u64) -> bool {
    tail.appended(index * STEP..(index + 1) * STEP, STEP, || STEP)
}

fn append_during_writeback() {
    let tail = Rc::new(Tail::default());
    assert!(append_step(&tail, 0));
    let shard = thread::spawn({
        let tail = tail.clone();
        move || append_step(&tail, 1)
    });
    let written = tail.submit(tail.dequeue());
    let is_queued = shard.join().unwrap();
    assert!(
        is_queued || written == (0..2 * STEP),
        "a step is neither written nor queued"
    );
}

fn read_during_first_append() {
    let tail = Rc::new(Tail::default());
    let reader = thread::spawn({
        let tail = tail.clone();
        move || tail.range()
    });
    append_step(&tail, 5);
    if let Some(range) = reader.join().unwrap() {
        assert_eq!(range, 5 * STEP..6 * STEP, "cold bytes count as the tail");
    }
}
