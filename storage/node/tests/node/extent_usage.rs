//! Tests the stored usage of a page file's extents under crashes, damage and full disks.

use std::collections::BTreeMap;
use std::ops::Range;

use redoubt_crash_sim::{CrashSimPages, CrashSimStorage};
use redoubt_io::{IoBuf, PageDevice, Storage, block_on};
use redoubt_node::pages::damage::Structure;
use redoubt_node::pages::error::StoreError;
use redoubt_node::pages::staging::{PageUpdate, StagedUpdates};
use redoubt_node::pages::store::{PageStore, StoreOptions};
use redoubt_page::{Lsn, PageId};
use redoubt_protocol::SegmentId;

use crate::cleaner::random_image;
use crate::poll::poll_once;
use crate::rng::XorShiftRng;

type Store = PageStore<CrashSimPages>;

const FILE: &str = "pages";
const SEGMENT: SegmentId = SegmentId::new(9);
/// These pages fill 500 extents of 64 KiB, which is twice as many as a start reads the usage of.
const PAGE_COUNT: u64 = 4000;
const SUPERBLOCK_BYTES: usize = 8192;
/// Where a superblock has the root of the usage table.
const USAGE_ROOT: Range<usize> = SUPERBLOCK_BYTES - 64..SUPERBLOCK_BYTES;
const LEAF_BYTES: usize = 4 + 64 * 4;

fn images(pages: impl IntoIterator<Item = u64>, lsn: u64) -> Vec<PageUpdate> {
    let mut random = XorShiftRng::new(lsn);
    pages.into_iter().map(|page| random_image(page, lsn, &mut random)).collect()
}

async fn commit(
    store: &Store,
    updates: &[PageUpdate],
    applied: &[(SegmentId, Lsn)],
) -> Result<(), StoreError> {
    let mut staged = StagedUpdates::default();
    store.stage_updates(&mut staged, updates).await?;
    store.commit_staged(staged, applied).await
}

/// Commits an incompressible image for each page.
pub fn write_pages(store: &Store, pages: Range<u64>, lsn: u64) -> Result<(), StoreError> {
    block_on(commit(store, &images(pages, lsn), &[]))
}

pub fn remove_pages(store: &Store, pages: Range<u64>) -> Result<(), StoreError> {
    block_on(commit(store, &Vec::from_iter(pages.map(PageId::new).map(PageUpdate::remove)), &[]))
}

/// Returns a storage whose store has these pages in its tree, at LSN 1.
fn storage_with_pages(count: u64) -> CrashSimStorage {
    let storage = CrashSimStorage::new();
    let device = block_on(storage.open_pages(FILE)).expect("created");
    let store = block_on(PageStore::create(device, 1, StoreOptions::default())).expect("created");
    write_pages(&store, 0..count + 1, 1).expect("written");
    remove_pages(&store, count..count + 1).expect("removed");
    storage
}

fn open_with(storage: &CrashSimStorage, options: StoreOptions) -> Store {
    let device = block_on(storage.open_pages(FILE)).expect("it exists");
    block_on(PageStore::open(device, 1, options)).expect("it has a superblock")
}

fn open(storage: &CrashSimStorage) -> Store {
    open_with(storage, StoreOptions::default())
}

fn start(storage: &CrashSimStorage) -> Store {
    let store = open(storage);
    block_on(store.load_extent_usage()).expect("loaded");
    store
}

/// Starts a large store, and checks that this needs no walk.
#[track_caller]
fn start_from_table(storage: &CrashSimStorage) -> Store {
    let store = start(storage);
    assert!(store.has_unread_usage(), "the index was walked");
    store
}

#[track_caller]
fn assert_usage_equals_walk(storage: &CrashSimStorage, store: &Store) {
    block_on(store.read_more_usage(usize::MAX)).expect("read");
    let walked = open(storage);
    block_on(walked.scan_index_for_free_space()).expect("walked");
    assert_eq!((store.live_bytes(), store.page_counts()), (walked.live_bytes(), walked.page_counts()));
}

#[track_caller]
fn assert_has_pages(store: &Store, pages: impl IntoIterator<Item = u64>, lsn: u64) {
    for page in pages {
        let read = block_on(store.read(PageId::new(page))).map(|image| image.map(|image| image.lsn().get()));
        assert!(matches!(read, Ok(Some(found)) if found == lsn), "page {page}: {read:?}");
    }
}

/// Writes new pages until every extent that the store takes for free has been overwritten.
fn fill_free_extents(storage: &CrashSimStorage, store: &Store) {
    block_on(store.read_more_usage(usize::MAX)).expect("read");
    let before = storage.used_bytes();
    for first in (1 << 20..).step_by(200).take_while(|_| storage.used_bytes() == before) {
        write_pages(store, first..first + 200, 9).expect("written");
    }
}

/// Makes each node of the usage table, current or not, begin with zeroes. A leaf then claims that its extents are empty.
fn blank_usage_nodes(storage: &CrashSimStorage) {
    let bytes = storage.durable_contents(FILE).expect("it exists");
    for (at, _) in bytes.windows(4).enumerate().filter(|(_, magic)| magic == b"RdUs") {
        storage.damage(FILE, at as u64 + 4, &[0; LEAF_BYTES - 4]);
    }
}

/// Changes both superblocks, and gives them valid checksums.
fn edit_superblocks(storage: &CrashSimStorage, edit: impl FnOnce(&mut [u8])) {
    let mut superblock = storage.durable_contents(FILE).expect("it exists")[..SUPERBLOCK_BYTES].to_vec();
    edit(&mut superblock);
    let checksum = crc32c::crc32c(&superblock[4..]);
    superblock[..4].copy_from_slice(&checksum.to_le_bytes());
    storage.damage(FILE, 0, &superblock.repeat(2));
}

/// Runs a change until it ends, or kills the machine once `flush_count` flushes have completed. Returns whether it ended.
fn run_or_kill(
    storage: &CrashSimStorage,
    change: impl Future<Output = ()>,
    flush_count: u64,
    seed: u64,
) -> bool {
    let mut change = Box::pin(change);
    for _ in 0..=flush_count {
        storage.resume_flushes();
        storage.pause_flushes();
        while storage.paused_flush_count() == 0 {
            if poll_once(change.as_mut()).is_ready() {
                storage.resume_flushes();
                return true;
            }
        }
    }
    storage.kill(seed);
    false
}

#[test]
fn the_stored_usage_is_exact_after_a_crash_in_any_change() {
    for seed in 0..3 {
        let (storage, mut random) = (storage_with_pages(PAGE_COUNT), XorShiftRng::new(seed));
        let mut model = BTreeMap::from_iter((0..PAGE_COUNT).map(|page| (page, 1)));
        let mut store = start_from_table(&storage);
        for lsn in 2..80 {
            let (first, step) = (random.next_below(PAGE_COUNT), 1 + random.next_below(3) as usize);
            let pages = (first..).step_by(step).take(1 + random.next_below(100) as usize);
            let (kind, applied) = (random.next_below(8), [(SEGMENT, Lsn::new(lsn))]);
            let change = async {
                let removals = pages.clone().map(PageId::new).map(PageUpdate::remove);
                let done = match kind {
                    0 => store.run_gc_sweep_step(u64::MAX).await.map(drop),
                    1 => store.punch_holes().await,
                    2 => commit(&store, &Vec::from_iter(removals), &applied).await,
                    _ => commit(&store, &images(pages.clone(), lsn), &applied).await,
                };
                done.expect("changed");
            };
            if !run_or_kill(&storage, change, random.next_below(7), seed * 100 + lsn) {
                assert_usage_equals_walk(&storage, &start_from_table(&storage));
                store = start_from_table(&storage);
            }
            for page in pages.filter(|_| store.applied_lsn(SEGMENT).get() == lsn) {
                _ = if kind == 2 { model.remove(&page) } else { model.insert(page, lsn) };
            }
        }
        assert_usage_equals_walk(&storage, &store);
        let store = start_from_table(&storage);
        fill_free_extents(&storage, &store);
        model.into_iter().for_each(|(page, lsn)| assert_has_pages(&store, [page], lsn));
    }
}

#[test]
fn damaged_usage_is_counted_again_whichever_operation_finds_it() {
    for finder in ["start", "background", "commit", "cleaner", "full disk"] {
        let storage = storage_with_pages(PAGE_COUNT);
        let mut store = start_from_table(&storage);
        // These pages are staged, and the old images of the others are retained for a reader, during the walk.
        let mut staged = StagedUpdates::default();
        let reading = store.read_guard();
        if finder != "start" {
            write_pages(&store, PAGE_COUNT - 20..PAGE_COUNT, 1).expect("written");
            block_on(store.stage_updates(&mut staged, &images(5000..5020, 2))).expect("staged");
        }
        blank_usage_nodes(&storage);
        match finder {
            "start" => store = start(&storage),
            "background" => block_on(store.read_more_usage(1)).expect("read"),
            "commit" => write_pages(&store, 0..20, 1).expect("written"),
            "cleaner" => drop(block_on(store.run_gc_sweep_step(u64::MAX)).expect("swept")),
            _ => {
                storage.set_capacity_bytes(Some(storage.used_bytes()));
                assert!(matches!(write_pages(&store, 0..1000, 1), Err(StoreError::Full)));
                storage.set_capacity_bytes(None);
            }
        }
        assert_eq!((store.take_damage_count(), store.has_damaged_structures()), (1, true), "{finder}");
        block_on(store.rewrite_damaged_structures()).expect("rewritten");
        fill_free_extents(&storage, &store);
        block_on(store.commit_staged(staged, &[])).expect("committed");
        drop(reading);
        assert_usage_equals_walk(&storage, &store);
        let store = start_from_table(&storage);
        assert_usage_equals_walk(&storage, &store);
        assert_has_pages(&store, 0..PAGE_COUNT, 1);
        assert_has_pages(&store, (5000..5020).filter(|_| finder != "start"), 2);
    }
}

#[test]
fn usage_that_contradicts_the_index_is_counted_again() {
    let storage = storage_with_pages(100);
    edit_superblocks(&storage, |superblock| {
        let root = &mut superblock[USAGE_ROOT];
        let leaf = [&b"RdUs"[..], &1_u32.to_le_bytes().repeat(64)].concat();
        storage.damage(FILE, u64::from_le_bytes(root[..8].try_into().expect("eight bytes")), &leaf);
        root[8..12].copy_from_slice(&crc32c::crc32c(&leaf).to_le_bytes());
    });
    let store = start(&storage);
    assert_eq!(store.take_damage_count(), 0);
    remove_pages(&store, 0..1).expect("removed");
    assert_eq!(store.take_damage_count(), 1);
    assert_usage_equals_walk(&storage, &store);
    fill_free_extents(&storage, &store);
    assert_has_pages(&store, 1..100, 1);
}

#[test]
fn no_field_of_the_usage_root_causes_a_panic() {
    for field in USAGE_ROOT.step_by(8) {
        for byte in [0, 0xff] {
            let storage = storage_with_pages(20);
            edit_superblocks(&storage, |superblock| superblock[field..field + 8].fill(byte));
            let store = start(&storage);
            block_on(store.check_part_of_index(1)).expect("checked");
            remove_pages(&store, 0..1).expect("removed");
            fill_free_extents(&storage, &store);
            assert_has_pages(&store, 1..20, 1);
        }
    }
}

#[test]
fn a_store_without_a_matching_table_is_walked_once() {
    for (version, extent_bytes) in [(2, 0), (3, 0), (3, 128 << 10)] {
        let storage = storage_with_pages(2 * PAGE_COUNT);
        if extent_bytes == 0 {
            edit_superblocks(&storage, |superblock| {
                superblock[8] = version;
                superblock[USAGE_ROOT].fill(0);
            });
        }
        for is_walked in [true, false] {
            let store = open_with(&storage, StoreOptions { extent_bytes, ..StoreOptions::default() });
            block_on(store.load_extent_usage()).expect("loaded");
            assert_eq!(store.has_unread_usage(), !is_walked);
            write_pages(&store, 0..20, 1).expect("written");
            fill_free_extents(&storage, &store);
            assert_eq!(store.take_damage_count(), 0);
            assert_has_pages(&store, 0..2 * PAGE_COUNT, 1);
        }
    }
}

#[test]
fn usage_that_lacks_the_pages_of_an_unreadable_leaf_is_not_stored() {
    let storage = storage_with_pages(200);
    let structures = block_on(open(&storage).structures()).expect("intact");
    let leaf = structures.into_iter().find(|(kind, _)| *kind == Structure::Leaf).expect("a tree").1.start;
    storage.damage(FILE, leaf, b"?");
    let store = open(&storage);
    block_on(store.scan_index_for_free_space()).expect("walked");
    write_pages(&store, 199..200, 1).expect("written");
    // The fault passes before a commit has dropped the leaf.
    storage.damage(FILE, leaf, b"R");
    let store = start(&storage);
    fill_free_extents(&storage, &store);
    assert_has_pages(&store, 0..200, 1);
}

#[test]
fn a_start_from_the_table_keeps_the_pages_of_a_dropped_leaf() {
    let storage = storage_with_pages(PAGE_COUNT);
    let structures = block_on(open(&storage).structures()).expect("intact");
    let leaf = structures.into_iter().find(|(kind, _)| *kind == Structure::Leaf).expect("a tree").1.start;
    storage.damage(FILE, leaf, b"?");
    let store = start_from_table(&storage);
    block_on(store.check_part_of_index(0)).expect("checked");
    block_on(store.rewrite_damaged_structures()).expect("dropped");
    write_pages(&start(&storage), 199..200, 1).expect("written");
    let store = start_from_table(&storage);
    fill_free_extents(&storage, &store);
    storage.damage(FILE, leaf, b"R");
    assert_eq!(block_on(store.restore_dropped_pages()).expect("restored"), 64);
    assert_has_pages(&store, 0..PAGE_COUNT, 1);
}

#[test]
fn a_full_disk_uses_the_free_extents_whose_usage_is_unread() {
    let storage = storage_with_pages(PAGE_COUNT);
    let store = start(&storage);
    remove_pages(&store, 0..20).expect("removed");
    remove_pages(&store, 3000..PAGE_COUNT).expect("removed");
    storage.set_capacity_bytes(Some(storage.used_bytes()));
    let store = start_from_table(&storage);
    write_pages(&store, 3000..3800, 1).expect("there is room");
    assert_has_pages(&store, 20..3800, 1);
}

#[test]
fn a_commit_without_room_for_the_table_succeeds_and_a_later_one_stores_it() {
    let storage = storage_with_pages(PAGE_COUNT);
    storage.set_capacity_bytes(Some(storage.used_bytes()));
    let store = start_from_table(&storage);
    // Obsolete blobs are retained for this reader, so the commits use up the reserve.
    let reading = store.read_guard();
    while start(&storage).has_unread_usage() {
        block_on(commit(&store, &[], &[(SEGMENT, Lsn::new(1))])).expect("the reserve has room");
    }
    remove_pages(&store, 0..200).expect("the reserve has room");
    drop(reading);
    assert_usage_equals_walk(&storage, &store);
    write_pages(&store, 0..20, 1).expect("there is room again");
    assert_usage_equals_walk(&storage, &start_from_table(&storage));
    assert_has_pages(&store, (0..20).chain(200..PAGE_COUNT), 1);
}

#[test]
fn a_truncated_file_is_lost_at_the_start() {
    let (storage, truncated) = (storage_with_pages(200), CrashSimStorage::new());
    // The next start writes the index and the table into the space that this frees, ahead of the last images.
    remove_pages(&start(&storage), 0..100).expect("removed");
    remove_pages(&start(&storage), 100..101).expect("removed");
    let bytes = &storage.durable_contents(FILE).expect("it exists")[..1 << 20];
    let device = block_on(truncated.open_pages(FILE)).expect("created");
    block_on(device.grow(bytes.len() as u64)).expect("grown");
    block_on(device.write_at(0, IoBuf::from_slice(bytes))).expect("written");
    assert!(matches!(block_on(open(&truncated).load_extent_usage()), Err(StoreError::Lost(_))));
}

#[test]
fn successive_starts_check_all_of_a_large_index() {
    let storage = storage_with_pages(0);
    let discards = (0..20_000).map(|page| PageUpdate::discard(PageId::new(page), Lsn::new(1)));
    let store = start(&storage);
    block_on(commit(&store, &Vec::from_iter(discards), &[])).expect("committed");
    let structures = block_on(store.structures()).expect("intact");
    let leaves = Vec::from_iter(structures.into_iter().filter(|(kind, _)| *kind == Structure::Leaf));
    for (_, leaf) in leaves.iter().step_by(52) {
        storage.damage(FILE, leaf.start, b"?");
        let is_found = |turn| {
            let store = start(&storage);
            block_on(store.check_part_of_index(turn)).expect("checked");
            store.has_damaged_structures()
        };
        assert!((0..20).any(is_found), "{leaf:?}");
        storage.damage(FILE, leaf.start, b"R");
    }
}
