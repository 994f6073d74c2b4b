//! Read-ahead buffers that connections release on other shards than the one whose ring fills them.

#[allow(dead_code)]
#[path = "../../../src/broker/sys/released_buffers.rs"]
mod released_buffers;

use crate::Model;
use loom::cell::Cell;
use loom::thread;
use released_buffers::ReleasedBuffers;
use std::rc::Rc;

pub const BUFFER_IS_READ_BEFORE_IT_IS_REUSED: Model = Model {
    name: "buffer_is_read_before_it_is_reused",
    run: two_readers,
    relies_on: &["fetch_or(Release)", "swap(Acquire)"],
    failure: "Causality violation",
};

fn two_readers() {
    let released = Rc::new(ReleasedBuffers::all());
    released.take(0);
    let buffers = Rc::new(["received"; 2].map(Cell::new));
    let readers = [0, 1].map(|index| {
        let (released, buffers) = (released.clone(), buffers.clone());
        thread::spawn(move || {
            assert_eq!(buffers[usize::from(index)].get(), "received");
            released.release(index);
        })
    });
    let taken = released.take(1);
    for index in (0..2).filter(|index| taken & (1 << index) != 0) {
        buffers[index].set("overwritten");
    }
    readers.into_iter().for_each(|it| it.join().unwrap());
    assert_eq!(taken ^ released.take(0), 0b11, "each buffer returns once");
}
