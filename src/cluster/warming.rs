//! Before a switchover, the next writer fetches the pages that the writer has in memory.
//!
//! Nothing depends on it: whatever fails or takes too long, the switchover goes ahead.

use super::link::{Link, Request};
use super::state::State;
use crate::instance::caches;
use parking_lot::Mutex;
use redoubt_buffer::{Access, BufferPool};
use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

/// The most that a switchover is put off.
const LIMIT: Duration = Duration::from_secs(10);
/// How long the writer's list is waited for: a reader whose replay is paused gets none.
const LIST_LIMIT: Duration = Duration::from_secs(2);

/// Who waits for the writer's list of pages.
#[derive(Default)]
pub(super) struct Warming {
    is_unasked: AtomicBool,
    waiting: Mutex<Vec<mpsc::Sender<(BufferPool, String)>>>,
}

impl Warming {
    /// Whether the next report is to ask for the list.
    pub(super) fn take_wish(&self) -> bool {
        self.is_unasked.swap(false, Ordering::AcqRel)
    }

    pub(super) fn on_list(&self, pool: &BufferPool, list: &[u8]) {
        for waiter in self.waiting.lock().drain(..) {
            let _gave_up = waiter.send((pool.clone(), String::from_utf8_lossy(list).into_owned()));
        }
    }

    /// Blocks until this reader has the writer's pages, as many as its own memory holds.
    pub(super) fn run(&self) {
        let (begun, (tell, told)) = (Instant::now(), mpsc::channel());
        self.waiting.lock().push(tell);
        self.is_unasked.store(true, Ordering::Release);
        let Ok((pool, list)) = told.recv_timeout(LIST_LIMIT) else { return };
        let pages = caches::decode(&list, pool.capacity_pages());
        for some in pages.chunks(caches::PAGES_TOGETHER).take_while(|_| begun.elapsed() < LIMIT) {
            pool.fetch_ahead(some, Access::Once);
        }
    }
}

/// The writer's list.
pub(super) fn list(pool: &BufferPool) -> String {
    let mut pages = pool.cached_pages();
    pages.sort_unstable();
    caches::encode(&pages)
}

/// Carries out [`super::link::Order::Warm`]. The answer is this instance's number.
pub(super) fn obey(state: &Arc<State>, mut asker: UnixStream) {
    let warmed = state.clone();
    state.spawn("redoubt-warming", move || {
        warmed.warming.run();
        let _gave_up = asker.write_all(&warmed.admission.id.to_le_bytes());
        Ok(())
    });
}

/// Has a reader warm itself; the router chooses one unless it is named. Returns its number.
pub(super) fn ask(directory: &Path, reader: Option<u16>) -> io::Result<u16> {
    let (link, (mut ours, theirs), mut id) = (Link::connect(directory)?, UnixStream::pair()?, [0; 2]);
    link.send(&Request::Warm { reader }, &[theirs.into()])?;
    ours.set_read_timeout(Some(LIMIT + LIST_LIMIT))?;
    ours.read_exact(&mut id).map(|()| u16::from_le_bytes(id))
}
