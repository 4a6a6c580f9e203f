//! Runs several store requests concurrently, since each mostly waits for the network or a flush.

use std::thread;

use crate::error::Result;

/// The number of concurrent requests, which also bounds the number of objects in memory.
const CONCURRENCY: usize = 8;

/// Applies `work` to each item and yields the results in order. Items are processed in parallel batches, ahead of the
/// consumer.
pub(crate) fn parallel_map<T: Sync, R: Send>(
    items: &[T],
    work: impl Fn(&T) -> Result<R> + Sync,
) -> impl Iterator<Item = Result<R>> {
    items.chunks(CONCURRENCY).flat_map(move |some| {
        let work = &work;
        thread::scope(|scope| {
            let begin = |item| (item, thread::Builder::new().spawn_scoped(scope, move || work(item)));
            let begun: Vec<_> = some[1..].iter().map(begin).collect();
            let others = begun.into_iter().map(|(item, thread)| match thread {
                Ok(thread) => thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
                Err(_) => work(item),
            });
            [work(&some[0])].into_iter().chain(others).collect::<Vec<_>>()
        })
    })
}
