//! The budget of request memory, which all shards borrow from.

#[allow(dead_code)]
#[path = "../../../src/broker/io/semaphore.rs"]
mod semaphore;

use crate::Model;
use loom::thread;
use semaphore::Semaphore;

pub const LOANS_STAY_WITHIN_THE_BUDGET: Model = Model {
    name: "loans_stay_within_the_budget",
    run: two_borrowers,
    relies_on: &["fetch_add(Relaxed)"],
    failure: "exactly one loan fits",
};

fn two_borrowers() {
    let semaphore = Semaphore::new(2);
    let borrowers = [(); 2].map(|()| semaphore.request(1)).map(|earlier| {
        let semaphore = semaphore.clone();
        thread::spawn(move || {
            drop(earlier);
            semaphore.request(2)
        })
    });
    let [first, second] = borrowers.map(|it| it.join().unwrap());
    assert_ne!(
        first.is_granted(),
        second.is_granted(),
        "exactly one loan fits"
    );
}
