//! Runs several store requests concurrently, since each mostly waits for the network or a flush.

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::thread;

use crate::error::Result;

/// The number of concurrent requests, which also bounds the number of objects in memory.
pub(crate) const CONCURRENCY: usize = 8;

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
            let others = begun.into_iter().map(|(item, thread)| finish(thread, || work(item)));
            [work(&some[0])].into_iter().chain(others).collect::<Vec<_>>()
        })
    })
}

/// Like [`parallel_map`], for a consumer that takes about as long as the requests: `window` of them stay in flight while
/// `consume` runs. Stops at the first error or `Break`.
pub(crate) fn consume_in_order<T: Sync, R: Send>(
    items: &[T],
    window: usize,
    work: impl Fn(&T) -> Result<R> + Sync,
    mut consume: impl FnMut(&T, R) -> Result<ControlFlow<()>>,
) -> Result<()> {
    let work = &work;
    thread::scope(|scope| {
        let mut later =
            items.iter().map(|item| (item, thread::Builder::new().spawn_scoped(scope, move || work(item))));
        let mut begun = VecDeque::from_iter(later.by_ref().take(window));
        while let Some((item, thread)) = begun.pop_front() {
            let result = finish(thread, || work(item))?;
            begun.extend(later.next());
            if consume(item, result)?.is_break() {
                break;
            }
        }
        Ok(())
    })
}

/// Runs `side` on another thread while this one runs `main`. An error of `side` comes first.
pub(crate) fn run_beside(
    side: impl Fn() -> Result<()> + Sync,
    main: impl FnOnce() -> Result<()>,
) -> Result<()> {
    thread::scope(|scope| {
        let thread = thread::Builder::new().spawn_scoped(scope, &side);
        let outcome = main();
        finish(thread, &side).and(outcome)
    })
}

/// Returns a thread's result. If the thread could not be started, does its work.
fn finish<R>(thread: std::io::Result<thread::ScopedJoinHandle<'_, R>>, work: impl FnOnce() -> R) -> R {
    match thread {
        Ok(thread) => thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
        Err(_) => work(),
    }
}
