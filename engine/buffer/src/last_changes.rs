//! When each page was last changed, whether it is in memory or not: what caches above the pool are validated by.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use redoubt_page::{Lsn, PageId};

/// Pages that lie 8 GiB apart share an entry, and then seem to change together.
const ENTRIES: u64 = 1 << 20;

/// Nothing is noted until somebody has asked.
#[derive(Default)]
pub struct LastChanges(OnceLock<Box<[AtomicU64]>>);

impl LastChanges {
    /// A position that differs after every change of the page, before any snapshot can see the change.
    /// To validate what is read from the page, ask before reading it.
    #[inline]
    pub fn of(&self, page: PageId) -> Lsn {
        let entries = self.0.get_or_init(|| (0..ENTRIES).map(|_| AtomicU64::new(0)).collect());
        Lsn::new(entries[(page.get() % ENTRIES) as usize].load(Ordering::Acquire))
    }

    /// To be called while nobody can read the page.
    pub(crate) fn note(&self, page: PageId, lsn: Lsn) {
        if let Some(entries) = self.0.get() {
            entries[(page.get() % ENTRIES) as usize].store(lsn.get(), Ordering::Release);
        }
    }
}
