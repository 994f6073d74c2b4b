//! Queries to several brokers at once, so that their timeouts do not add up.

use std::panic::resume_unwind;
use std::thread;

/// Maps each item on a thread of its own, and keeps their order. The calling thread takes the last item, and those for
/// which no thread can be started.
pub fn in_parallel<W: Sync, T: Send>(items: &[W], work: impl Fn(&W) -> T + Sync) -> Vec<T> {
    let Some((last, others)) = items.split_last() else {
        return Vec::new();
    };
    let work = &work;
    thread::scope(|scope| {
        let started = others.iter().map(|item| {
            let builder = thread::Builder::new().name("broker-query".into());
            let spawned = builder.spawn_scoped(scope, move || work(item));
            spawned.map_err(|_| work(item))
        });
        let started: Vec<_> = started.collect();
        let last = work(last);
        let results = started.into_iter().map(|started| match started {
            Ok(thread) => thread.join().unwrap_or_else(|panic| resume_unwind(panic)),
            Err(result) => result,
        });
        results.chain([last]).collect()
    })
}

#[cfg(test)]
mod tests {
    use super::in_parallel;
    use std::sync::Barrier;

    #[test]
    fn items_run_at_the_same_time_and_keep_their_order() {
        let barrier = Barrier::new(3);
        let doubled = in_parallel(&[3, 1, 2], |item| {
            barrier.wait();
            item * 2
        });
        assert_eq!(doubled, [6, 2, 4]);
        assert!(in_parallel(&[0; 0], |item| *item).is_empty());
    }
}
