//! Tests the disk space of a page store whose contents swing, as those of a table do between vacuums.

use redoubt_crash_sim::{CrashSimPages, CrashSimStorage};
use redoubt_io::{Storage, block_on};
use redoubt_node::pages::staging::{PageUpdate, StagedUpdates};
use redoubt_node::pages::store::{PageStore, StoreOptions};
use redoubt_page::{Lsn, Op, Page, PageId, PageKind, apply_op, set_lsn_after_record};

use crate::rng::XorShiftRng;

const EXTENT_BYTES: usize = 64 << 10;
const LASTING_PAGES: u64 = 200;

/// Returns an image that does not compress.
pub fn random_image(page: u64, lsn: u64, random: &mut XorShiftRng) -> PageUpdate {
    let page = PageId::new(page);
    let mut image = Page::never_written(page);
    let bytes = Vec::from_iter((0..2000).flat_map(|_| (random.next_below(1 << 32) as u32).to_le_bytes()));
    apply_op(&mut image, &Op::Initialise { kind: PageKind::new(1), special: &[] }).expect("initialised");
    apply_op(&mut image, &Op::InsertItem { slot: 0, bytes: &bytes, shifts_slots: true }).expect("it fits");
    set_lsn_after_record(&mut image, Lsn::new(lsn));
    image.set_checksum(page);
    PageUpdate::from_full_image(&image)
}

/// Commits updates, and then reclaims space as a shard does.
fn commit_and_clean(store: &PageStore<CrashSimPages>, updates: &[PageUpdate], is_eager: bool) {
    let mut staged = StagedUpdates::default();
    block_on(store.stage_updates(&mut staged, updates)).expect("staged");
    block_on(store.commit_staged(staged, &[])).expect("committed");
    while store.is_gc_pass_running() || store.needs_garbage_collection(false) {
        block_on(store.run_gc_sweep_step(u64::MAX)).expect("swept");
    }
    if store.has_surplus_free_extents(is_eager) {
        block_on(store.punch_holes()).expect("punched");
    }
}

#[test]
fn a_busy_store_keeps_its_size_and_returns_the_space_when_idle_or_after_a_large_drop() {
    let (storage, mut random) = (CrashSimStorage::new(), XorShiftRng::new(1));
    let device = block_on(storage.open_pages("pages")).expect("created");
    let options = StoreOptions { extent_bytes: EXTENT_BYTES, ..StoreOptions::default() };
    let store = block_on(PageStore::create(device, 1, options)).expect("created");
    let mut add = |pages: std::ops::Range<u64>| {
        commit_and_clean(
            &store,
            &Vec::from_iter(pages.map(|page| random_image(page, 1, &mut random))),
            false,
        );
        storage.used_bytes()
    };
    let remove = |count: u64, is_eager| {
        let pages = (LASTING_PAGES..LASTING_PAGES + count).map(PageId::new);
        commit_and_clean(&store, &Vec::from_iter(pages.map(PageUpdate::remove)), is_eager);
        storage.used_bytes()
    };
    let small = add(0..LASTING_PAGES);
    let mut sizes = Vec::new();
    for round in 0..5 {
        sizes.push(add(20 * round..20 * round + 20));
        sizes.push(add(LASTING_PAGES..LASTING_PAGES + 300));
        sizes.push(remove(300, false));
    }
    let (least, most) = (sizes[3..].iter().min().unwrap(), sizes[3..].iter().max().unwrap());
    assert!(*most <= least + least / 10, "{sizes:?}");

    let nearly_small = small + 16 * EXTENT_BYTES as u64;
    add(LASTING_PAGES..LASTING_PAGES + 300);
    assert!(remove(300, true) <= nearly_small);
    add(LASTING_PAGES..LASTING_PAGES + 1300);
    assert!(remove(1300, false) <= nearly_small);
}
