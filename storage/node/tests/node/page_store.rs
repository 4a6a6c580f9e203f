//! Model-based tests of page stores, which are changed, crashed in the middle of a commit, and reopened.

use std::collections::{BTreeMap, BTreeSet};

use redoubt_crash_sim::{CrashSimPages, CrashSimStorage};
use redoubt_io::{Storage, block_on};
use redoubt_node::pages::damage::Structure;
use redoubt_node::pages::error::StoreError;
use redoubt_node::pages::staging::{PageUpdate, StagedUpdates};
use redoubt_node::pages::store::{PageStore, StoreOptions};
use redoubt_node::pages::transfer::to_checksummed_page;
use redoubt_page::{Lsn, Op, Page, PageId, PageKind, apply_op, set_lsn_after_record};
use redoubt_protocol::SegmentId;

use crate::poll::poll_once;
use crate::rng::XorShiftRng;

const STORE_FILE_NAME: &str = "pages";
const STORE_ID: u64 = 77;

/// The expected contents of a store: each page's version, and one segment's applied LSN.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Model {
    pages: BTreeMap<PageId, Lsn>,
    applied_lsn: Lsn,
}

/// Returns a page whose contents are derived from its number and version.
pub fn image(page: PageId, version: Lsn) -> Page {
    let mut image = Page::never_written(page);
    let text = format!("page {page} version {version}").repeat(20);
    apply_op(&mut image, &Op::Initialise { kind: PageKind::new(1), special: &[] }).expect("initialised");
    let item = Op::InsertItem { slot: 0, bytes: text.as_bytes(), shifts_slots: true };
    apply_op(&mut image, &item).expect("it fits");
    set_lsn_after_record(&mut image, version);
    image.set_checksum(page);
    image
}

fn options(cached_index_nodes: usize) -> StoreOptions {
    StoreOptions { cached_index_nodes, ..StoreOptions::default() }
}

fn image_range(store: &PageStore<CrashSimPages>, page: u64) -> std::ops::Range<usize> {
    let entry = block_on(store.entry(PageId::new(page))).expect("the index is whole");
    let image = entry.and_then(|entry| entry.image).expect("it has an image");
    image.offset as usize..image.offset as usize + usize::from(image.len)
}

fn open(storage: &CrashSimStorage) -> PageStore<CrashSimPages> {
    let device = block_on(storage.open_pages(STORE_FILE_NAME)).expect("the file is there");
    let store = block_on(PageStore::open(device, STORE_ID, options(4))).expect("a superblock is whole");
    block_on(store.prepare_for_changes(0)).expect("the file is whole");
    store
}

fn read_store_into_model(store: &PageStore<CrashSimPages>, known: &Model) -> Model {
    let mut found = Model { pages: BTreeMap::new(), applied_lsn: store.applied_lsn(SegmentId::new(9)) };
    for page in block_on(store.page_ids()).expect("the index is whole") {
        let read = block_on(store.read(page)).expect("undamaged").expect("it has an image");
        let mut expected = image(page, read.lsn());
        expected.verify_and_clear_checksum(page).expect("sealed");
        assert!(read == expected, "page {page} is not what was written");
        found.pages.insert(page, read.lsn());
    }
    let (stored, absent): (Vec<PageId>, _) =
        (found.pages.keys().copied().collect(), PageId::new((1 << 47) + 1));
    let asked: Vec<PageId> = stored.iter().rev().copied().chain([absent]).collect();
    for above in [Lsn::ZERO].into_iter().chain(found.pages.values().min().copied()) {
        let many = block_on(store.read_stored_pages(&asked, above)).expect("undamaged");
        let newer = found.pages.iter().rev().filter(|(_, lsn)| **lsn > above);
        assert!(
            many.iter().map(to_checksummed_page).eq(newer.map(|(page, lsn)| Some(image(*page, *lsn)))),
            "above {above}"
        );
    }
    for page in known.pages.keys() {
        let read = block_on(store.read(*page)).expect("undamaged");
        assert_eq!(read.map(|image| image.lsn()), found.pages.get(page).copied());
    }
    found
}

/// Returns a random page ID. Some are close together, and some so far apart that the index gains levels.
fn random_page(random: &mut XorShiftRng) -> PageId {
    PageId::new(match random.next_below(4) {
        0 => random.next_below(40),
        1 => random.next_below(4000),
        2 => 1_000_000 + random.next_below(3000),
        _ => random.next_below(1 << 24) << random.next_below(20),
    })
}

fn random_change(random: &mut XorShiftRng, model: &Model, version: u64) -> (Vec<Page>, Model) {
    let mut next = model.clone();
    for _ in 0..1 + random.next_below(8) {
        next.pages.insert(random_page(random), Lsn::new(version));
    }
    next.applied_lsn = Lsn::new(version);
    let changed = next.pages.iter().filter(|(_, lsn)| lsn.get() == version);
    (changed.map(|(page, lsn)| image(*page, *lsn)).collect(), next)
}

fn run(seed: u64) {
    let (mut random, storage) = (XorShiftRng::new(seed), CrashSimStorage::new());
    let device = block_on(storage.open_pages(STORE_FILE_NAME)).expect("created");
    let mut store = block_on(PageStore::create(device, STORE_ID, options(4))).expect("created");
    let mut model = Model::default();
    for version in 1..30 {
        let (images, next) = random_change(&mut random, &model, version);
        let applied = [(SegmentId::new(9), next.applied_lsn)];
        let mut staged = StagedUpdates::default();
        for part in images.chunks(7) {
            block_on(store.stage_images(&mut staged, part)).expect("staged");
        }
        assert_eq!(read_store_into_model(&store, &next), model, "seed {seed}: what is staged is not seen");
        if random.next_below(4) > 0 {
            block_on(store.commit_staged(staged, &applied)).expect("switched");
            model = next;
            assert_eq!(
                read_store_into_model(&store, &model),
                model,
                "seed {seed}: what was switched is seen"
            );
            continue;
        }
        // Crash in the middle of the commit: either all of the change or none of it must be there.
        storage.pause_flushes();
        let mut switch = Box::pin(store.commit_staged(staged, &applied));
        while storage.paused_flush_count() == 0 {
            assert!(poll_once(switch.as_mut()).is_pending());
        }
        if random.next_below(2) == 0 {
            storage.resume_flushes();
            storage.pause_flushes();
            assert!(poll_once(switch.as_mut()).is_pending(), "the superblock is flushed after the images");
        }
        drop(switch);
        storage.kill(seed * 100 + version);
        drop(store);
        store = open(&storage);
        let found = read_store_into_model(&store, &next);
        assert!(found == model || found == next, "seed {seed}: a half of version {version} is there");
        model = found;
    }
}

#[test]
fn a_page_store_commit_is_atomic_across_crashes() {
    for seed in 0..40 {
        run(seed);
    }
}

#[test]
fn the_page_file_stops_growing_under_repeated_overwrites() {
    let storage = CrashSimStorage::new();
    let device = block_on(storage.open_pages(STORE_FILE_NAME)).expect("created");
    let store = block_on(PageStore::create(device, STORE_ID, options(4))).expect("created");
    let mut sizes = Vec::new();
    for version in 1..200_u64 {
        let pages = (0..100).map(|page| image(PageId::new(page * 37 % 500), Lsn::new(version)));
        let mut staged = StagedUpdates::default();
        block_on(store.stage_images(&mut staged, &pages.collect::<Vec<_>>())).expect("staged");
        block_on(store.commit_staged(staged, &[])).expect("switched");
        sizes.push(storage.used_bytes());
    }
    assert!(sizes[197] <= 1 << 20, "{} bytes", sizes[197]);
    assert_eq!(sizes[20], sizes[197], "the file still grows");
}

#[test]
fn space_is_not_reused_while_it_is_being_read() {
    let storage = CrashSimStorage::new();
    let device = block_on(storage.open_pages(STORE_FILE_NAME)).expect("created");
    let store = block_on(PageStore::create(device, STORE_ID, options(0))).expect("created");
    let put = |version: u64| {
        let mut staged = StagedUpdates::default();
        block_on(store.stage_images(&mut staged, &[image(PageId::new(5), Lsn::new(version))]))
            .expect("staged");
        block_on(store.commit_staged(staged, &[])).expect("switched");
    };
    put(1);
    let before = store.live_bytes();
    let reading = store.read_guard();
    (2..9).for_each(put);
    assert!(store.live_bytes() > before * 6, "old images are kept for the reader");
    drop(reading);
    put(9);
    put(10);
    assert!(store.live_bytes() <= before * 3, "and are free once it is done");
}

#[test]
fn corruption_is_detected_and_not_reported_as_a_missing_page() {
    let storage = CrashSimStorage::new();
    let device = block_on(storage.open_pages(STORE_FILE_NAME)).expect("created");
    let store = block_on(PageStore::create(device, STORE_ID, options(0))).expect("created");
    let mut staged = StagedUpdates::default();
    let images: Vec<Page> = (0..20).map(|page| image(PageId::new(page), Lsn::new(1))).collect();
    block_on(store.stage_images(&mut staged, &images)).expect("staged");
    block_on(store.commit_staged(staged, &[])).expect("switched");
    // Removing a page writes the journal into the tree.
    let mut staged = StagedUpdates::default();
    block_on(store.stage_updates(&mut staged, &[PageUpdate::remove(PageId::new(20))])).expect("staged");
    block_on(store.commit_staged(staged, &[])).expect("switched");
    let bytes = storage.durable_contents(STORE_FILE_NAME).expect("there");
    let (mut of_pages, mut of_index) = (0, 0);
    let leaf = bytes.windows(4).rposition(|magic| magic == b"RdLs").expect("there is an index");
    for at in (0..20).map(|page| image_range(&store, page).start + 3 * page as usize).chain([leaf + 9]) {
        storage.damage(STORE_FILE_NAME, at as u64, &[bytes[at] ^ 0x10]);
        for page in 0..20 {
            match block_on(store.read(PageId::new(page))) {
                Ok(Some(read)) => assert_eq!(read.lsn(), Lsn::new(1)),
                Ok(None) => panic!("damage at {at} makes page {page} absent"),
                Err(StoreError::Corrupt(_)) if at == leaf + 9 => of_index += 1,
                Err(StoreError::Corrupt(_)) => of_pages += 1,
                Err(error) => panic!("{error}"),
            }
        }
        storage.damage(STORE_FILE_NAME, at as u64, &[bytes[at]]);
    }
    assert_eq!((of_pages, of_index), (20, 20), "each page rots alone, the index for all");
}

/// Creates a store whose tree has `pages`, and whose journal has a newer version of the first.
fn store_with_tree_and_journal(storage: &CrashSimStorage, pages: &[u64]) -> PageStore<CrashSimPages> {
    let device = block_on(storage.open_pages(STORE_FILE_NAME)).expect("created");
    let store = block_on(PageStore::create(device, STORE_ID, options(0))).expect("created");
    let update =
        |page: u64, version| PageUpdate::from_full_image(&image(PageId::new(page), Lsn::new(version)));
    let mut all = Vec::from_iter(pages.iter().map(|page| update(*page, 1)));
    // Removing a page writes the journal into the tree.
    all.push(PageUpdate::remove(PageId::new(63)));
    for updates in [all, vec![update(pages[0], 2)]] {
        let mut staged = StagedUpdates::default();
        staged.mark_unknown(1 << 30..(1 << 30) + 5);
        block_on(store.stage_updates(&mut staged, &updates)).expect("staged");
        block_on(store.commit_staged(staged, &[(SegmentId::new(9), Lsn::new(2))])).expect("switched");
    }
    store
}

#[test]
fn a_bad_block_costs_only_the_pages_that_its_leaves_list() {
    let pages = [0, 1, 70, 5000, 300_000];
    let structures = block_on(store_with_tree_and_journal(&CrashSimStorage::new(), &pages).structures());
    for (kind, bytes) in structures.expect("whole").into_iter().filter(|(kind, _)| *kind != Structure::Page) {
        let storage = CrashSimStorage::new();
        drop(store_with_tree_and_journal(&storage, &pages));
        let intact = storage.durable_contents(STORE_FILE_NAME).expect("there");
        // Leaves share their blocks.
        let first = if kind == Structure::Leaf { bytes.start } else { bytes.start / 4096 * 4096 };
        let damaged = first as usize..first as usize + if kind == Structure::Leaf { 1 } else { 4096 };
        storage.damage(STORE_FILE_NAME, first, &vec![0x77; damaged.len()]);
        let store = open(&storage);
        assert!(store.has_damaged_structures(), "{kind:?}");
        block_on(store.rewrite_damaged_structures()).expect("rewritten");
        if kind == Structure::Leaf {
            storage.damage(STORE_FILE_NAME, first, &intact[damaged]);
        }
        let store = open(&storage);
        assert!(!store.has_damaged_structures(), "{kind:?}");
        assert_eq!(store.applied_lsn(SegmentId::new(9)), Lsn::new(2));
        let unknown_count = store.unknown_pages().page_count() - 5;
        assert!(if kind == Structure::Leaf {
            (63..=64).contains(&unknown_count)
        } else {
            unknown_count == 0
        });
        let listed = block_on(store.page_ids_in_range(0..u64::MAX, 1000)).expect("listed");
        for page in pages.map(PageId::new) {
            assert!(listed.contains(&page), "{kind:?} hides {page}");
            match block_on(store.read(page)) {
                Ok(Some(read)) => assert_eq!(read.lsn().get(), if page.get() == 0 { 2 } else { 1 }),
                read => {
                    assert!(read.is_err() && page.get() > 0 && store.is_unknown(page), "{kind:?}, {page}")
                }
            }
        }
    }
}

#[test]
fn a_device_that_is_unreadable_for_a_while_costs_no_pages() {
    let storage = CrashSimStorage::new();
    let store = store_with_tree_and_journal(&storage, &[0, 70]);
    let intact = storage.durable_contents(STORE_FILE_NAME).expect("there");
    storage.damage(STORE_FILE_NAME, 0, &vec![0x77; intact.len()]);
    assert!(matches!(block_on(store.read(PageId::new(70))), Err(StoreError::Lost(_))));
    storage.damage(STORE_FILE_NAME, 0, &intact);
    assert!(matches!(block_on(store.read(PageId::new(70))), Ok(Some(_))));
    assert!(!store.has_damaged_structures());
}

#[test]
fn successive_scrubs_start_all_over_a_store_with_sparse_page_numbers() {
    let storage = CrashSimStorage::new();
    let pages = Vec::from_iter((0..16).flat_map(|group| (0..50).map(move |page| (group << 24) + page)));
    drop(store_with_tree_and_journal(&storage, &pages));
    let store = open(&storage);
    let groups = BTreeSet::from_iter(
        (100..132).map(|start| block_on(store.sample_page(start)).expect("read").expect("a page") >> 24),
    );
    assert_eq!(groups.len(), 16);
}

#[test]
fn a_lost_write_is_detected() {
    let storage = CrashSimStorage::new();
    let device = block_on(storage.open_pages(STORE_FILE_NAME)).expect("created");
    let store = block_on(PageStore::create(device, STORE_ID, options(0))).expect("created");
    let put = |page: u64, version: u64| {
        let mut staged = StagedUpdates::default();
        let image = image(PageId::new(page), Lsn::new(version));
        block_on(store.stage_images(&mut staged, std::slice::from_ref(&image))).expect("staged");
        block_on(store.commit_staged(staged, &[])).expect("switched");
        image_range(&store, page)
    };
    let old = put(3, 2);
    let new =
        (3..10).map(|version| put(3, version)).find(|new| new.len() == old.len()).expect("one is as long");
    let bytes = storage.durable_contents(STORE_FILE_NAME).expect("there");
    // Simulate a lost write: the new image's location holds an older, valid image of the same page.
    storage.damage(STORE_FILE_NAME, new.start as u64, &bytes[old]);
    assert!(matches!(block_on(store.read(PageId::new(3))), Err(StoreError::Corrupt(_))));
    let many = block_on(store.read_stored_pages(&[PageId::new(2), PageId::new(3)], Lsn::ZERO));
    assert!(matches!(many, Err(StoreError::Corrupt(page)) if page.get() == 3));
}

#[test]
fn a_page_store_without_a_valid_superblock_is_reported_as_lost() {
    let storage = CrashSimStorage::new();
    let device = block_on(storage.open_pages(STORE_FILE_NAME)).expect("created");
    drop(block_on(PageStore::create(device, STORE_ID, options(0))).expect("created"));
    let open = |store_id: u64| {
        let device = block_on(storage.open_pages(STORE_FILE_NAME)).expect("there");
        block_on(PageStore::open(device, store_id, options(0))).map(|store| store.commit_sequence())
    };
    assert_eq!(open(STORE_ID).expect("whole"), 0);
    assert!(matches!(open(STORE_ID + 1), Err(StoreError::Lost(_))), "it is another store");
    storage.damage(STORE_FILE_NAME, 20, &[0xff]);
    assert_eq!(open(STORE_ID).expect("one copy is whole"), 0);
    storage.damage(STORE_FILE_NAME, 8192 + 20, &[0xff]);
    assert!(matches!(open(STORE_ID), Err(StoreError::Lost(_))));
}

#[test]
fn a_full_device_leaves_the_store_unchanged() {
    let storage = CrashSimStorage::new();
    let device = block_on(storage.open_pages(STORE_FILE_NAME)).expect("created");
    let store = block_on(PageStore::create(device, STORE_ID, options(4))).expect("created");
    let images = |count: u64, version: u64| -> Vec<Page> {
        (0..count).map(|page| image(PageId::new(page * 3000), Lsn::new(version))).collect()
    };
    let mut staged = StagedUpdates::default();
    block_on(store.stage_images(&mut staged, &images(20, 1))).expect("staged");
    block_on(store.commit_staged(staged, &[])).expect("switched");
    storage.set_capacity_bytes(Some(storage.durable_contents(STORE_FILE_NAME).expect("there").len() as u64));
    let mut staged = StagedUpdates::default();
    let mut version = 2;
    // At some point either the images or the index nodes that refer to them no longer fit.
    let full = loop {
        match block_on(store.stage_images(&mut staged, &images(8, version))) {
            Ok(()) => {}
            Err(error) => break error,
        }
        match block_on(store.commit_staged(std::mem::take(&mut staged), &[])) {
            Ok(()) => version += 1,
            Err(error) => break error,
        }
        assert!(version < 100, "space is reused: the device never becomes full");
        if version > 20 {
            // Small changes keep fitting, so try a large one that does not.
            match block_on(store.stage_images(&mut staged, &images(5000, version))) {
                Ok(()) => panic!("five thousand images fit"),
                Err(error) => break error,
            }
        }
    };
    assert!(matches!(full, StoreError::Full), "{full}");
    store.discard_staged_updates(staged);
    storage.set_capacity_bytes(None);
    for page in 0..20 {
        let read = block_on(store.read(PageId::new(page * 3000))).expect("undamaged").expect("present");
        assert!(read.lsn().get() == 1 || read.lsn().get() == version - 1);
    }
    let mut staged = StagedUpdates::default();
    block_on(store.stage_images(&mut staged, &images(200, version + 1))).expect("there is room again");
    block_on(store.commit_staged(staged, &[])).expect("switched");
    assert!(matches!(block_on(store.read(PageId::new(199 * 3000))), Ok(Some(_))));
}

#[test]
fn a_change_costs_the_same_in_a_store_ten_times_as_large() {
    let [small, large] = [20_000, 200_000].map(|pages: u64| {
        let (storage, mut random) = (CrashSimStorage::new(), XorShiftRng::new(1));
        let device = block_on(storage.open_pages(STORE_FILE_NAME)).expect("created");
        let store = block_on(PageStore::create(device, STORE_ID, options(4096))).expect("created");
        let switch = |pages: &mut dyn Iterator<Item = u64>| {
            let updates: Vec<_> =
                pages.map(|page| PageUpdate::discard(PageId::new(page), Lsn::MAX)).collect();
            let mut staged = StagedUpdates::default();
            block_on(store.stage_updates(&mut staged, &updates)).expect("staged");
            block_on(store.commit_staged(staged, &[])).expect("switched");
        };
        switch(&mut (0..pages));
        let before = storage.written_bytes();
        (0..300).for_each(|_| switch(&mut (0..500).map(|_| random.next_below(pages))));
        assert_eq!(open(&storage).page_counts().pages, pages);
        (storage.written_bytes() - before) / (300 * 500)
    });
    assert!(large < 100 && large * 2 <= small * 3, "{small} and {large} bytes of index for a change");
}
