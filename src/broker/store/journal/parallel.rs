//! Spreads the blocking calls of a replay over threads, so that a start waits for many of them at once.

use std::thread;

/// The stack of each thread, in bytes. A limit on the process's memory counts all of it.
const STACK_BYTES: usize = 128 * 1024;

/// Returns the result for each item, in their order. With one thread the calls are in that order too, on the caller's.
pub(super) fn map<T: Sync, R: Send>(
    items: &[T],
    threads: usize,
    call: impl Fn(&T) -> R + Sync,
) -> Vec<R> {
    let run = |share: &[T]| Vec::from_iter(share.iter().map(&call));
    if threads.min(items.len()) <= 1 {
        return run(items);
    }
    thread::scope(|scope| {
        let spawned = items.chunks(items.len().div_ceil(threads)).map(|share| {
            let builder = thread::Builder::new()
                .name("replay".into())
                .stack_size(STACK_BYTES);
            (share, builder.spawn_scoped(scope, move || run(share)))
        });
        let results =
            Vec::from_iter(spawned)
                .into_iter()
                .flat_map(|(share, spawned)| match spawned {
                    Ok(thread) => thread.join().expect("a call to the disk does not panic"),
                    Err(_) => run(share),
                });
        results.collect()
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn results_keep_the_order_of_their_items() {
        let items = Vec::from_iter(0..100);
        for threads in [0, 1, 7, 200] {
            assert_eq!(super::map(&items, threads, |item| *item), items);
        }
    }
}
