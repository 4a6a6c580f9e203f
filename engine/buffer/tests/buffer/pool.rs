//! Tests of the pool and mini-transactions under concurrency: the pages in memory must match the pages rebuilt from the
//! log.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use redoubt_buffer::fields::u64_at;
use redoubt_buffer::{AccessHint, BufferPool, Lsn, MemVolume, PageId, PageVolume, kinds};
use redoubt_page::{Op, PatchTarget};

pub fn new_pool(volume: &MemVolume, pages: usize) -> BufferPool {
    BufferPool::new(Arc::new(volume.clone()), pages)
}

/// Initialises a page with an eight-byte counter in slot 0.
pub fn init_counter_page(pool: &BufferPool, id: PageId) {
    let pin = pool.pin(id).unwrap();
    let mut mtr = pool.begin_mtr(1, 64).unwrap();
    let page = mtr.latch(&pin);
    mtr.change(page, &Op::Initialise { kind: kinds::HEAP, special: &[] });
    mtr.change(page, &Op::InsertItem { slot: 0, bytes: &[0; 8], shifts_slots: false });
    mtr.commit();
}

pub fn read_counter(pool: &BufferPool, id: PageId) -> u64 {
    u64_at(pool.pin(id).unwrap().read().item(0).unwrap(), 0)
}

/// A small deterministic random number generator, so that runs are repeatable.
pub struct TestRng(pub u64);

impl TestRng {
    pub fn random_below(&mut self, bound: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % bound
    }
}

#[test]
fn reading_prefetched_pages_needs_no_further_fetch() {
    let volume = MemVolume::new();
    let pool = new_pool(&volume, 64);
    (0..16).for_each(|id| init_counter_page(&pool, PageId::new(id)));
    pool.evict_unpinned();
    assert_eq!(read_counter(&pool, PageId::new(3)), 0);
    let before = pool.stats().pages_fetched;
    // One page is cached, one does not exist yet, and fifteen have to be fetched.
    let ahead: Vec<PageId> = (0..17).map(PageId::new).collect();
    pool.fetch_ahead(&ahead, AccessHint::Once);
    assert_eq!(pool.stats().pages_fetched, before + 16);
    (0..16).for_each(|id| assert_eq!(read_counter(&pool, PageId::new(id)), 0));
    assert_eq!(pool.stats().pages_fetched, before + 16);
}

#[test]
fn prefetch_completes_in_the_background() {
    let volume = MemVolume::new();
    let pool = new_pool(&volume, 64);
    (0..16).for_each(|id| init_counter_page(&pool, PageId::new(id)));
    pool.evict_unpinned();
    let before = pool.stats().pages_fetched;
    pool.start_fetch(&Vec::from_iter((0..16).map(PageId::new)), AccessHint::Once);
    let deadline = Instant::now() + Duration::from_secs(60);
    while pool.stats().pages_fetched < before + 16 {
        assert!(Instant::now() < deadline, "nobody has fetched them");
        thread::yield_now();
    }
    (0..16).for_each(|id| assert_eq!(read_counter(&pool, PageId::new(id)), 0));
    assert_eq!(pool.stats().pages_fetched, before + 16, "none is fetched twice");
}

#[test]
fn large_scan_does_not_evict_other_pages() {
    const WORKING_SET_PAGES: u64 = 40;
    let volume = MemVolume::new();
    let pool = new_pool(&volume, 64);
    (0..WORKING_SET_PAGES).for_each(|id| init_counter_page(&pool, PageId::new(id)));
    let scanned: Vec<PageId> = (WORKING_SET_PAGES..2000).map(PageId::new).collect();
    for pages in scanned.chunks(4) {
        pool.fetch_ahead(pages, AccessHint::Once);
        let before = pool.stats().pages_fetched;
        pages.iter().for_each(|id| drop(pool.pin_with_hint(*id, AccessHint::Once).unwrap()));
        assert_eq!(pool.stats().pages_fetched, before, "what was fetched ahead stays until it is used");
    }
    let before = pool.stats().pages_fetched;
    (0..WORKING_SET_PAGES).for_each(|id| assert_eq!(read_counter(&pool, PageId::new(id)), 0));
    assert_eq!(pool.stats().pages_fetched, before);
}

#[test]
fn transfers_between_pages_are_atomic_and_survive_eviction() {
    const PAGES: u64 = 200;
    let volume = MemVolume::new();
    let pool = new_pool(&volume, 32);
    (0..PAGES).for_each(|id| init_counter_page(&pool, PageId::new(id)));
    let total = AtomicU64::new(0);
    thread::scope(|scope| {
        for seed in 1..=4 {
            let (pool, total) = (&pool, &total);
            scope.spawn(move || {
                let mut dice = TestRng(seed * 7919);
                for _ in 0..2000 {
                    // Two different pages, latched in the order of their numbers.
                    let (a, b) = (dice.random_below(PAGES), dice.random_below(PAGES));
                    if a == b || dice.random_below(16) == 0 {
                        // Occasionally prefetch like a scan.
                        let ahead: Vec<PageId> = (a..PAGES.min(a + 16)).map(PageId::new).collect();
                        pool.start_fetch(&ahead, AccessHint::Once);
                        continue;
                    }
                    let pins = [a.min(b), a.max(b)].map(|id| pool.pin(PageId::new(id)).unwrap());
                    let mut mtr = pool.begin_mtr(2, 64).unwrap();
                    for pin in &pins {
                        let page = mtr.latch(pin);
                        let value = u64_at(mtr.page(page).item(0).unwrap(), 0) + 1;
                        let target = PatchTarget::Slot(0);
                        mtr.change(page, &Op::PatchBytes { target, offset: 0, bytes: &value.to_le_bytes() });
                    }
                    mtr.commit();
                    total.fetch_add(2, Ordering::Relaxed);
                }
            });
        }
    });
    let sum: u64 = (0..PAGES).map(|id| read_counter(&pool, PageId::new(id))).sum();
    assert_eq!(sum, total.into_inner());
    assert!(pool.stats().pages_evicted > 100, "the pool is smaller than the pages: {:?}", pool.stats());
    volume.assert_pool_matches(&pool);

    // A crash at any consistency point leaves only complete transfers.
    let cpls = volume.consistency_points();
    for cpl in cpls[PAGES as usize..].iter().step_by(977) {
        let crashed = new_pool(&volume.simulate_crash(*cpl), 1000);
        let sum: u64 = (0..PAGES).map(|id| read_counter(&crashed, PageId::new(id))).sum();
        assert_eq!(sum % 2, 0, "half a transfer at {cpl}");
    }
}

#[test]
fn page_above_the_vdl_is_not_evicted() {
    let volume = MemVolume::new();
    let pool = new_pool(&volume, 4);
    init_counter_page(&pool, PageId::new(0));
    volume.pause_durability();
    for id in 1..50 {
        init_counter_page(&pool, PageId::new(id));
    }
    // None of these pages is durable, so the pool grows beyond its capacity instead of evicting them.
    pool.evict_unpinned();
    assert_eq!(pool.stats().cached_pages, 49);
    volume.resume_durability(Some(Lsn::new(20)));
    pool.evict_unpinned();
    assert_eq!(pool.stats().cached_pages, 30);
    volume.resume_durability(None);
    (0..50).for_each(|id| assert_eq!(read_counter(&pool, PageId::new(id)), 0));
    assert!(pool.stats().cached_pages <= 5, "{:?}", pool.stats());
}

#[test]
fn pinned_page_is_not_evicted() {
    let volume = MemVolume::new();
    let pool = new_pool(&volume, 4);
    (0..20).for_each(|id| init_counter_page(&pool, PageId::new(id)));
    let pin = pool.pin(PageId::new(3)).unwrap();
    let fetched = pool.stats().pages_fetched;
    (4..20).for_each(|id| assert_eq!(read_counter(&pool, PageId::new(id)), 0));
    assert!(pool.stats().pages_fetched > fetched);
    let before = pool.stats().pages_fetched;
    assert!(pool.pin(PageId::new(3)).unwrap().is_same_page(&pin));
    assert_eq!(pool.stats().pages_fetched, before);
}

#[test]
fn concurrent_misses_on_a_page_share_one_fetch() {
    let volume = MemVolume::new();
    let pool = new_pool(&volume, 64);
    (0..8).for_each(|id| init_counter_page(&pool, PageId::new(id)));
    for _ in 0..200 {
        pool.evict_unpinned();
        let before = pool.stats().pages_fetched;
        thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| (0..8).for_each(|id| assert_eq!(read_counter(&pool, PageId::new(id)), 0)));
            }
        });
        assert_eq!(pool.stats().pages_fetched - before, 8, "each page is fetched once");
    }
}

#[test]
fn a_fenced_instance_neither_reads_nor_writes() {
    let volume = MemVolume::new();
    let pool = new_pool(&volume, 4);
    init_counter_page(&pool, PageId::new(0));
    volume.pause_durability();
    init_counter_page(&pool, PageId::new(1));
    volume.fence();
    assert!(pool.begin_mtr(1, 10).is_err());
    assert!(pool.pin(PageId::new(77)).is_err());
    assert!(pool.wait_durable(Lsn::new(2)).is_err());
    assert!(pool.wait_durable(volume.vdl()).is_ok());
}

#[test]
#[should_panic(expected = "dropped without being committed")]
fn dropping_a_changed_mtr_without_commit_panics() {
    let pool = new_pool(&MemVolume::new(), 4);
    let pin = pool.pin(PageId::new(0)).unwrap();
    let mut mtr = pool.begin_mtr(1, 64).unwrap();
    let page = mtr.latch(&pin);
    mtr.change(page, &Op::Initialise { kind: kinds::HEAP, special: &[] });
}

#[test]
#[should_panic(expected = "more pages than it reserved")]
fn mtr_budget_is_enforced() {
    let pool = new_pool(&MemVolume::new(), 4);
    let pins = [0, 1].map(|id| pool.pin(PageId::new(id)).unwrap());
    let mut mtr = std::mem::ManuallyDrop::new(pool.begin_mtr(1, 64).unwrap());
    for pin in &pins {
        let page = mtr.latch(pin);
        mtr.change(page, &Op::Initialise { kind: kinds::HEAP, special: &[] });
    }
}

fn increment_counter(pool: &BufferPool, id: PageId) {
    let pin = pool.pin(id).expect("readable");
    let mut mtr = pool.begin_mtr(1, 64).expect("room");
    let page = mtr.latch(&pin);
    let next = u64_at(mtr.page(page).item(0).expect("a counter"), 0) + 1;
    mtr.change(page, &Op::PatchBytes { target: PatchTarget::Slot(0), offset: 0, bytes: &next.to_le_bytes() });
    mtr.commit();
}

/// Creates a small buffer pool with a file cache, and `counters` test pages that each hold a counter.
fn pool_with_file_cache(files: [&File; 2], file_blocks: usize, counters: u64) -> (BufferPool, Vec<PageId>) {
    let pool = new_pool(&MemVolume::new(), 8);
    pool.set_file_cache(redoubt_buffer::CacheFiles::new(files, None).expect("opened"), file_blocks, &[]);
    let ids: Vec<PageId> = (1..=counters).map(PageId::new).collect();
    ids.iter().for_each(|id| init_counter_page(&pool, *id));
    pool.evict_unpinned();
    (pool, ids)
}

#[test]
fn file_cache_avoids_storage_reads_and_is_always_validated() {
    let [file, patches] = [(); 2].map(|()| tempfile::tempfile().expect("a file"));
    let (pool, ids) = pool_with_file_cache([&file, &patches], 13, 50);
    let check = |value: u64, fetched: u64, why: &str| {
        let before = pool.stats().pages_fetched;
        ids.iter().for_each(|id| assert_eq!(read_counter(&pool, *id), value, "{why}"));
        assert_eq!(pool.stats().pages_fetched - before, fetched, "{why}");
        pool.evict_unpinned();
    };
    check(0, 0, "as they were dropped");
    let mut old = vec![0; 50 * 2048];
    file.read_exact_at(&mut old, 0).expect("all are there");
    ids.iter().for_each(|id| increment_counter(&pool, *id));
    pool.evict_unpinned();
    check(1, 0, "changed since");
    let mut now = old.clone();
    file.read_exact_at(&mut now, 0).expect("all are there");
    assert!(now == old, "small changes are patches");
    patches.write_all_at(&[0x55; 20], 2).expect("written");
    check(1, 1, "a patch has rotted");
    (0..2).for_each(|_| check(1, 0, "patched"));
    patches.set_len(0).expect("cut");
    check(1, 0, "written whole after some reads");
    file.write_all_at(&old, 0).expect("written");
    check(1, 50, "older versions with good checksums");
    check(1, 0, "written anew");
    file.write_all_at(&[0x55], 12).expect("written");
    check(1, 1, "a byte has rotted");
    file.set_len(0).expect("cut");
    check(1, 50, "the file has lost everything");
    let mut older = vec![0; 13 * 1024];
    for _ in 0..2 {
        patches.read_at(&mut older, 0).expect("read");
        ids.iter().for_each(|id| increment_counter(&pool, *id));
        pool.evict_unpinned();
    }
    patches.write_all_at(&older, 0).expect("written");
    check(3, 50, "older patches");
}

#[test]
fn no_change_is_lost_through_a_file_cache_that_is_small_or_cannot_be_written() {
    for file in [tempfile::tempfile(), File::open("/dev/null")] {
        let file = file.expect("a file");
        let (pool, ids) = pool_with_file_cache([&file, &tempfile::tempfile().expect("a file")], 6, 40);
        thread::scope(|scope| {
            for seed in 1..=4 {
                let (pool, ids, mut dice) = (&pool, &ids, TestRng(seed));
                scope.spawn(move || {
                    (0..3000).for_each(|_| increment_counter(pool, ids[dice.random_below(40) as usize]))
                });
            }
        });
        assert_eq!(ids.iter().map(|id| read_counter(&pool, *id)).sum::<u64>(), 12_000);
        assert!(file.metadata().expect("a file").len() <= 6 * 8192);
    }
}

#[test]
fn a_file_cache_larger_than_memory_needs_one_read_per_miss() {
    let [file, patches] = [(); 2].map(|()| tempfile::tempfile().expect("a file"));
    let (pool, ids) = pool_with_file_cache([&file, &patches], 13, 50);
    let change_all = || {
        ids.iter().for_each(|id| increment_counter(&pool, *id));
        pool.evict_unpinned();
    };
    let check = |value: u64, why: &str| {
        let (fetched, cold_reads) = (pool.stats().pages_fetched, redoubt_buffer::ColdReadCount::current());
        pool.fetch_ahead(&ids, redoubt_buffer::AccessHint::Normal);
        ids.iter().for_each(|id| assert_eq!(read_counter(&pool, *id), value, "{why}"));
        assert_eq!(pool.stats().pages_fetched, fetched, "{why}");
        pool.evict_unpinned();
        cold_reads.has_increased()
    };
    change_all();
    pool.set_file_cache_exceeds_memory(true);
    assert!(check(1, "patches from before"), "scans learn that reading ahead pays");
    patches.set_len(0).expect("cut");
    check(1, "written whole after one read");
    change_all();
    check(2, "changed");
    assert_eq!(patches.metadata().expect("a file").len(), 0);
    pool.set_file_cache_exceeds_memory(false);
    change_all();
    assert!(!check(3, "patches on pages that zstd has compressed"));
}

#[test]
fn a_full_file_cache_is_seldom_written_and_never_stale() {
    const PAGES: u64 = 1200;
    const READS: u64 = 20_000;
    let [file, patches] = [(); 2].map(|()| tempfile::tempfile().expect("a file"));
    let (pool, ids) = pool_with_file_cache([&file, &patches], 100, PAGES);
    pool.set_file_cache_exceeds_memory(true);
    let (mut dice, mut expected) = (TestRng(7), vec![0; ids.len()]);
    for _ in 0..3 * PAGES {
        let at = dice.random_below(PAGES) as usize;
        increment_counter(&pool, ids[at]);
        expected[at] += 1;
    }
    let before = pool.stats();
    for _ in 0..READS {
        let at = dice.random_below(PAGES) as usize;
        assert_eq!(read_counter(&pool, ids[at]), expected[at]);
    }
    let after = pool.stats();
    assert!(after.file_cache_hits - before.file_cache_hits > READS / 4, "{before:?} {after:?}");
    assert!(after.file_cache_writes - before.file_cache_writes < READS / 20, "{before:?} {after:?}");
}
