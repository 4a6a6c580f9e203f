//! Tracks the LSN of each page's last change, whether or not the page is in memory. Caches above the pool use it for
//! validation.
//!
//! It is a radix tree over page numbers. Leaves exist only for page ranges that have been looked up.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use redoubt_page::{Lsn, PageId};

const BITS_PER_LEVEL: u32 = 12;
const FANOUT: usize = 1 << BITS_PER_LEVEL;
/// The maximum number of radix tree leaves that have one entry per page. That many leaves use 128 MiB of memory and
/// cover 128 GiB of the volume.
const MAX_PAGE_LEVEL_LEAVES: usize = 4096;
/// The number of entries in a coarse leaf of the radix tree of last-change LSNs. In a coarse leaf 64 adjacent pages
/// share an entry, so a change to one looks like a change to all. New leaves are coarse once `MAX_PAGE_LEVEL_LEAVES`
/// leaves exist.
const COARSE_LEAF_ENTRIES: usize = FANOUT / 64;

type LazyRadixNode<T> = OnceLock<Box<[T]>>;

/// The last-change LSN of each page. Changes are recorded only for page ranges that have been looked up.
#[derive(Default)]
pub struct LastChangeLsns {
    root: LazyRadixNode<LazyRadixNode<LazyRadixNode<LazyRadixNode<AtomicU64>>>>,
    leaf_count: AtomicUsize,
}

impl LastChangeLsns {
    /// Returns an LSN that is different after every change of the page. It is updated before any snapshot can see the
    /// change. To validate data read from the page later, call this before reading the page.
    #[inline]
    pub fn get(&self, page: PageId) -> Lsn {
        let leaf = get_or_create_child(
            get_or_create_child(get_or_create_child(&self.root, page, 3), page, 2),
            page,
            1,
        )
        .get_or_init(|| {
            let is_exact = self.leaf_count.fetch_add(1, Ordering::Relaxed) < MAX_PAGE_LEVEL_LEAVES;
            new_empty_level(if is_exact { FANOUT } else { COARSE_LEAF_ENTRIES })
        });
        Lsn::new(child_for_page(leaf, page, 0).load(Ordering::Acquire))
    }

    /// Records a change of the page. The caller must ensure that no thread can read the page as it was before.
    #[inline]
    pub(crate) fn record(&self, page: PageId, lsn: Lsn) {
        if let Some(root) = self.root.get()
            && let Some(upper) = child_for_page(root, page, 3).get()
            && let Some(lower) = child_for_page(upper, page, 2).get()
            && let Some(leaf) = child_for_page(lower, page, 1).get()
        {
            child_for_page(leaf, page, 0).store(lsn.get(), Ordering::Release);
        }
    }
}

fn get_or_create_child<T: Default>(level: &LazyRadixNode<T>, page: PageId, height: u32) -> &T {
    child_for_page(level.get_or_init(|| new_empty_level(FANOUT)), page, height)
}

fn child_for_page<T>(children: &[T], page: PageId, height: u32) -> &T {
    &children[(page.get() >> (height * BITS_PER_LEVEL)) as usize % FANOUT * children.len() / FANOUT]
}

fn new_empty_level<T: Default>(len: usize) -> Box<[T]> {
    (0..len).map(|_| T::default()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distant_pages_are_tracked_separately() {
        for (leaves, first_bit) in [(0, 0), (MAX_PAGE_LEVEL_LEAVES, 6)] {
            let changes = LastChangeLsns { leaf_count: leaves.into(), ..LastChangeLsns::default() };
            for page in (first_bit..48).map(|bit| PageId::new(1 << bit)) {
                assert_eq!(changes.get(page), Lsn::ZERO);
                changes.record(page, Lsn::new(7));
                assert_eq!((changes.get(page), changes.get(PageId::new(0))), (Lsn::new(7), Lsn::ZERO));
            }
        }
    }
}
