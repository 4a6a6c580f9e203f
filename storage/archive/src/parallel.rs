//! Several requests to a store at a time: each one mostly waits, for a network or for a flush.

use std::thread;

use crate::error::Result;

/// So many objects are in memory at most.
const WIDTH: usize = 8;

/// What `work` makes of each item, in their order. It is done some items ahead of who asks.
pub(crate) fn ahead<T: Sync, R: Send>(
    items: &[T],
    work: impl Fn(&T) -> Result<R> + Sync,
) -> impl Iterator<Item = Result<R>> {
    items.chunks(WIDTH).flat_map(move |some| {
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
