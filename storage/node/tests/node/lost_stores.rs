//! Tests that a page store which lacks recycled records is never trusted again, however often the shard restarts.

use redoubt_crash_sim::CrashSimPages;
use redoubt_io::{Storage, block_on};
use redoubt_node::image_offsets;
use redoubt_node::pages::damage::Structure;
use redoubt_node::pages::store::{PageStore, StoreOptions};
use redoubt_page::PageId;

use crate::log_recycling::{LONG_ITEM_BYTES, SHARED_ITEM_BYTES, store_file};
use crate::nodes::{ShardHarness, all_nodes};

const SUPERBLOCK_BYTES: usize = 8192;

/// Changes `page` once, and then other pages until that record has left the log and its file has been reused.
fn change_page_and_wrap_log(nodes: &mut ShardHarness, page: u64) {
    nodes.append_record(page, 100, &all_nodes(), true);
    let recycled_before = nodes.counters().chunks_recycled;
    for n in 0..600 {
        nodes.append_record(n % 3, SHARED_ITEM_BYTES, &all_nodes(), true);
    }
    nodes.send_vdl_and_read_floor(&all_nodes());
    assert!(nodes.counters().chunks_recycled >= recycled_before + 8, "{:?}", nodes.counters());
}

/// Opens a page store of a shard that has been killed.
pub fn open_store(nodes: &ShardHarness, file: &str) -> PageStore<CrashSimPages> {
    let id = u64::from_str_radix(&file[file.len() - 16..], 16).expect("an ID");
    let device = block_on(nodes.storage.open_pages(file)).expect("it exists");
    block_on(PageStore::open(device, id, StoreOptions::default())).expect("intact")
}

pub fn restart_with_new_epoch(nodes: &mut ShardHarness, epoch: u64) {
    nodes.restart(epoch);
    nodes.seal(epoch, &all_nodes());
    nodes.write_history(&all_nodes());
}

fn restart_and_check_page(nodes: &mut ShardHarness, epoch: u64, page: u64) {
    restart_with_new_epoch(nodes, epoch);
    nodes.send_vdl_and_read_floor(&all_nodes());
    all_nodes().into_iter().for_each(|node| nodes.check_page(node, page));
}

#[test]
fn an_outdated_store_is_still_lost_after_a_second_restart() {
    let mut nodes = ShardHarness::new(6);
    change_page_and_wrap_log(&mut nodes, 7);
    let file = store_file(&nodes, 1);
    let outdated = nodes.storage.durable_contents(&file).expect("it exists");
    change_page_and_wrap_log(&mut nodes, 7);
    nodes.storage.kill(0);
    nodes.storage.damage(&file, 0, &outdated);
    // The disk has room for the lost store's placeholder, but not for its rebuild.
    nodes.storage.set_capacity_bytes(Some(nodes.storage.used_bytes() + 2 * SUPERBLOCK_BYTES as u64));
    restart_with_new_epoch(&mut nodes, 3);
    assert_eq!(nodes.counters().unreadable_stores, 1);
    nodes.storage.set_capacity_bytes(None);
    restart_and_check_page(&mut nodes, 4, 7);
}

/// The log is far below its size limit, but the disk has no room for another file.
#[test]
fn a_shard_with_a_lost_store_starts_repeatedly_on_a_full_disk() {
    let mut nodes = ShardHarness::new(64);
    change_page_and_wrap_log(&mut nodes, 7);
    nodes.storage.kill(0);
    nodes.storage.damage(&store_file(&nodes, 1), 0, &[0x77; 2 * SUPERBLOCK_BYTES]);
    nodes.storage.set_capacity_bytes(Some(nodes.storage.used_bytes() + 2 * SUPERBLOCK_BYTES as u64));
    for epoch in 3..10 {
        restart_with_new_epoch(&mut nodes, epoch);
        assert_eq!(nodes.counters().unreadable_stores, 1);
    }
    nodes.storage.set_capacity_bytes(None);
    restart_and_check_page(&mut nodes, 10, 7);
}

#[test]
fn a_store_is_rebuilt_without_a_page_that_nobody_has_and_keeps_its_old_file() {
    let mut nodes = ShardHarness::new(6);
    change_page_and_wrap_log(&mut nodes, 6);
    nodes.storage.kill(0);
    // Neither of the other stores has an intact image of this page.
    for file in [0, 2].map(|node| store_file(&nodes, node)) {
        let images = block_on(image_offsets(&nodes.storage, &file)).expect("the index is intact");
        let (_, offset) = images.into_iter().find(|(page, _)| page.get() == 6).expect("it has an image");
        nodes.storage.damage(&file, offset, &[0x77; 8]);
    }
    let file = store_file(&nodes, 1);
    let intact = nodes.storage.durable_contents(&file).expect("it exists");
    nodes.storage.damage(&file, 0, &[0x77; 2 * SUPERBLOCK_BYTES]);
    restart_with_new_epoch(&mut nodes, 3);
    change_page_and_wrap_log(&mut nodes, 7);
    assert_eq!((nodes.counters().unreadable_stores, nodes.counters().unknown_pages), (0, 1));
    nodes.storage.damage(&file, 0, &intact);
    restart_and_check_page(&mut nodes, 4, 7);
    // A record for the lost page does not stop the log.
    nodes.append_record(6, 100, &all_nodes(), true);
    for second in 1..800 {
        nodes.append_record(second % 3, SHARED_ITEM_BYTES, &all_nodes(), true);
        nodes.tick(second);
    }
    change_page_and_wrap_log(&mut nodes, 7);
    restart_and_check_page(&mut nodes, 5, 7);
    assert_eq!(nodes.counters().unknown_pages, 3);
    assert!(nodes.storage.durable_contents(&file).is_some());
}

#[test]
fn stores_that_are_all_unreadable_for_a_while_lose_nothing() {
    let mut nodes = ShardHarness::new(6);
    change_page_and_wrap_log(&mut nodes, 7);
    nodes.append_record(7, 200, &all_nodes(), false);
    nodes.storage.kill(0);
    let files = [0, 1, 2].map(|node| store_file(&nodes, node));
    let intact = files.clone().map(|file| nodes.storage.durable_contents(&file).expect("it exists"));
    files.iter().for_each(|file| nodes.storage.damage(file, 0, &[0x77; 2 * SUPERBLOCK_BYTES]));
    restart_with_new_epoch(&mut nodes, 3);
    assert_eq!(nodes.counters().unreadable_stores, 3);
    for n in 0..600 {
        nodes.append_record(n % 3, SHARED_ITEM_BYTES, &all_nodes(), true);
    }
    files.iter().zip(&intact).for_each(|(file, bytes)| nodes.storage.damage(file, 0, bytes));
    restart_and_check_page(&mut nodes, 4, 7);
}

/// The older superblock of a rebuilt store describes an empty store.
#[test]
fn a_rebuilt_store_does_not_fall_back_to_being_empty() {
    let mut nodes = ShardHarness::new(6);
    change_page_and_wrap_log(&mut nodes, 7);
    // The read floor stays behind these records, so that no coalescing follows the rebuild.
    for n in 0..130 {
        nodes.append_record(n % 3, SHARED_ITEM_BYTES, &all_nodes(), false);
    }
    nodes.storage.kill(0);
    let lost = store_file(&nodes, 1);
    nodes.storage.damage(&lost, 0, &[0x77; 2 * SUPERBLOCK_BYTES]);
    nodes.restart(1);
    let rebuilt = store_file(&nodes, 1);
    assert_ne!(rebuilt, lost);
    nodes.storage.damage(&rebuilt, SUPERBLOCK_BYTES as u64, &[0x77; SUPERBLOCK_BYTES]);
    restart_and_check_page(&mut nodes, 3, 7);
}

/// The node's peers may have the same fault, so the node drops nothing until one of them has sent it a page.
#[test]
fn a_lone_node_does_not_give_up_its_store_when_its_log_is_full() {
    let mut nodes = ShardHarness::with_local_nodes(12, 1);
    nodes.append_record(7, 100, &[0], true);
    (0..1000).for_each(|n| nodes.append_record(n % 3, LONG_ITEM_BYTES, &[0], true));
    nodes.storage.kill(0);
    let file = store_file(&nodes, 0);
    let intact = nodes.storage.durable_contents(&file).expect("it exists");
    nodes.storage.damage(&file, 0, &[0x77; 2 * SUPERBLOCK_BYTES]);
    restart_with_new_epoch(&mut nodes, 3);
    assert_eq!(nodes.counters().unreadable_stores, 1);
    nodes.append_record(7, 200, &[0], true);
    (0..6000).for_each(|n| nodes.append_record(n % 3, LONG_ITEM_BYTES, &[0], true));
    assert_eq!(nodes.counters().chunks_recycled, 0);
    nodes.storage.damage(&file, 0, &intact);
    restart_with_new_epoch(&mut nodes, 4);
    assert_eq!(nodes.counters().unreadable_stores, 0);
    nodes.check_page(0, 7);
}

/// Up to release 0.6.0 a commit wrote one superblock, so the other may lack records that the log has dropped. Only the
/// node's state tells.
#[test]
fn an_old_store_with_one_superblock_is_not_trusted_if_the_state_is_corrupt_too() {
    for (version, is_log_corrupt, is_lost) in [(2_u32, true, true), (2, false, false), (3, true, false)] {
        let mut nodes = ShardHarness::with_local_nodes(12, 1);
        (0..40).for_each(|n| nodes.append_record(n % 3, LONG_ITEM_BYTES, &[0], true));
        nodes.storage.kill(0);
        let file = store_file(&nodes, 0);
        let mut superblock =
            nodes.storage.durable_contents(&file).expect("it exists")[..SUPERBLOCK_BYTES].to_vec();
        superblock[8..12].copy_from_slice(&version.to_le_bytes());
        let checksum = crc32c::crc32c(&superblock[4..]);
        superblock[..4].copy_from_slice(&checksum.to_le_bytes());
        superblock.extend([0x77; SUPERBLOCK_BYTES]);
        nodes.storage.damage(&file, 0, &superblock);
        if is_log_corrupt {
            nodes.storage.damage("log/chunk-00000", 60 << 10, &[0x77; 8192]);
        }
        for epoch in [3, 4] {
            restart_with_new_epoch(&mut nodes, epoch);
            assert_eq!(nodes.counters().unreadable_stores, u64::from(is_lost), "{version}, {is_log_corrupt}");
        }
    }
}

/// After a restart, records wait briefly while a log file is created. The log is not full then.
#[test]
fn a_lone_node_keeps_its_store_while_records_wait_for_a_new_log_file() {
    let mut nodes = ShardHarness::with_local_nodes(64, 1);
    nodes.append_record(7, 100, &[0], true);
    (0..1000).for_each(|n| nodes.append_record(n % 3, LONG_ITEM_BYTES, &[0], true));
    nodes.storage.kill(0);
    let file = store_file(&nodes, 0);
    let intact = nodes.storage.durable_contents(&file).expect("it exists");
    nodes.storage.damage(&file, 0, &[0x77; 2 * SUPERBLOCK_BYTES]);
    for _ in 0..3 {
        nodes.is_paused = true;
        nodes.restart(0);
        nodes.send_vdl_and_read_floor(&[0]);
        nodes.is_paused = false;
        nodes.append_record(7, 200, &[0], true);
        nodes.send_vdl_and_read_floor(&[0]);
        assert_eq!((nodes.scl(0), nodes.counters().unreadable_stores), (nodes.last_lsn, 1));
    }
    nodes.storage.damage(&file, 0, &intact);
    restart_with_new_epoch(&mut nodes, 3);
    assert_eq!(nodes.counters().unreadable_stores, 0);
    nodes.check_page(0, 7);
}

#[test]
fn startup_never_gives_up_a_store() {
    let mut nodes = ShardHarness::with_local_nodes(64, 1);
    nodes.append_record(7, 100, &[0], false);
    (0..1000).for_each(|n| nodes.append_record(n % 3, LONG_ITEM_BYTES, &[0], false));
    nodes.storage.kill(0);
    let file = store_file(&nodes, 0);
    let intact = nodes.storage.durable_contents(&file).expect("it exists");
    nodes.storage.damage(&file, 0, &[0x77; 2 * SUPERBLOCK_BYTES]);
    nodes.storage.set_capacity_bytes(Some(nodes.storage.used_bytes() + 2 * SUPERBLOCK_BYTES as u64));
    (0..6).for_each(|_| nodes.restart(0));
    assert_eq!(nodes.counters().unreadable_stores, 1);
    nodes.storage.set_capacity_bytes(None);
    nodes.storage.damage(&file, 0, &intact);
    restart_with_new_epoch(&mut nodes, 3);
    assert_eq!(nodes.counters().unreadable_stores, 0);
    nodes.check_page(0, 7);
}

/// The log is written several times over while the only copy of a page, or of the leaf that lists it, is unreadable.
#[test]
fn a_passing_read_fault_costs_a_lone_node_no_page() {
    for structure in [Structure::Leaf, Structure::Page] {
        let mut nodes = ShardHarness::with_one_copy(6);
        let write_other_pages = |nodes: &mut ShardHarness| {
            (0..3000).for_each(|n| nodes.append_record(n % 3, LONG_ITEM_BYTES, &[0], true));
        };
        [6, 7].into_iter().for_each(|page| nodes.append_record(page, 100, &[0], true));
        write_other_pages(&mut nodes);
        nodes.storage.kill(0);
        let file = store_file(&nodes, 0);
        let store = open_store(&nodes, &file);
        let offset = match structure {
            Structure::Leaf => {
                let structures = block_on(store.structures()).expect("intact");
                structures.into_iter().find(|(kind, _)| *kind == structure).expect("a tree").1.start
            }
            _ => {
                block_on(store.entry(PageId::new(7)))
                    .ok()
                    .flatten()
                    .and_then(|entry| entry.image)
                    .expect("stored")
                    .offset
            }
        };
        let byte = nodes.storage.durable_contents(&file).expect("it exists")[offset as usize];
        nodes.storage.damage(&file, offset, &[!byte]);
        restart_with_new_epoch(&mut nodes, 3);
        nodes.append_record(7, 100, &[0], true);
        write_other_pages(&mut nodes);
        restart_with_new_epoch(&mut nodes, 4);
        nodes.storage.damage(&file, offset, &[byte]);
        (1..4).for_each(|second| nodes.tick(second));
        nodes.send_vdl_and_read_floor(&[0]);
        [0, 6, 7].into_iter().for_each(|page| nodes.check_page(0, page));
        assert_eq!(nodes.counters().unknown_pages, 0, "{structure:?}");
    }
}
