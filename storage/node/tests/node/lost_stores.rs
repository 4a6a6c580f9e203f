//! Tests that a page store which lacks recycled records is never trusted again, however often the shard restarts.

use redoubt_io::block_on;
use redoubt_node::{ShardError, image_offsets};

use crate::log_recycling::{LONG_ITEM_BYTES, store_file};
use crate::nodes::{ShardHarness, all_nodes};

const SUPERBLOCK_BYTES: usize = 8192;

/// Changes `page` once, and then other pages until that record has left the log and its file has been reused.
fn change_page_and_wrap_log(nodes: &mut ShardHarness, page: u64) {
    nodes.append_record(page, 100, &all_nodes(), true);
    let recycled_before = nodes.counters().chunks_recycled;
    for n in 0..600 {
        nodes.append_record(n % 3, LONG_ITEM_BYTES, &all_nodes(), true);
    }
    nodes.send_vdl_and_read_floor(&all_nodes());
    assert!(nodes.counters().chunks_recycled >= recycled_before + 8, "{:?}", nodes.counters());
}

fn restart_with_new_epoch(nodes: &mut ShardHarness, epoch: u64) {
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

/// Every start takes a log file. The log is far below its size limit, but the disk has no room for another file.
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
fn a_store_that_is_readable_again_is_not_trusted_if_the_log_has_moved_on() {
    let mut nodes = ShardHarness::new(6);
    change_page_and_wrap_log(&mut nodes, 6);
    nodes.storage.kill(0);
    // The store cannot be rebuilt, because neither of the others has an intact image of this page.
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
    assert_eq!(nodes.counters().unreadable_stores, 1);
    nodes.storage.damage(&file, 0, &intact);
    restart_with_new_epoch(&mut nodes, 4);
    assert_eq!(nodes.counters().unreadable_stores, 1);
    nodes.check_page(0, 7);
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
        nodes.append_record(n % 3, LONG_ITEM_BYTES, &all_nodes(), true);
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
        nodes.append_record(n % 3, LONG_ITEM_BYTES, &all_nodes(), false);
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

/// The node's peers may have the same fault, so the node keeps its log for as long as it has space.
#[test]
fn a_lone_node_gives_up_its_store_only_when_its_log_is_full() {
    for (record_count, stays_lost) in [(300, false), (6000, true)] {
        let mut nodes = ShardHarness::with_local_nodes(12, 1);
        nodes.append_record(7, 100, &[0], true);
        (0..1000).for_each(|n| nodes.append_record(n % 3, LONG_ITEM_BYTES, &[0], true));
        assert!(nodes.counters().chunks_recycled > 0);
        nodes.storage.kill(0);
        let file = store_file(&nodes, 0);
        let intact = nodes.storage.durable_contents(&file).expect("it exists");
        nodes.storage.damage(&file, 0, &[0x77; 2 * SUPERBLOCK_BYTES]);
        restart_with_new_epoch(&mut nodes, 3);
        assert_eq!(nodes.counters().unreadable_stores, 1);
        nodes.append_record(7, 200, &[0], true);
        (0..record_count).for_each(|n| nodes.append_record(n % 3, LONG_ITEM_BYTES, &[0], true));
        assert_eq!(nodes.scl(0), nodes.last_lsn, "the node still accepts records");
        nodes.storage.damage(&file, 0, &intact);
        restart_with_new_epoch(&mut nodes, 4);
        assert_eq!(nodes.counters().unreadable_stores, u64::from(stays_lost));
        if !stays_lost {
            nodes.check_page(0, 7);
        }
    }
}

/// The node still counts toward write quorums, so a peer that lags may need any of its recent records.
#[test]
fn a_lone_node_without_a_store_drops_only_the_chunks_whose_space_it_needs() {
    let mut nodes = ShardHarness::with_local_nodes(12, 1);
    (0..1000).for_each(|n| nodes.append_record(n % 3, LONG_ITEM_BYTES, &[0], true));
    nodes.storage.kill(0);
    nodes.storage.damage(&store_file(&nodes, 0), 0, &[0x77; 2 * SUPERBLOCK_BYTES]);
    restart_with_new_epoch(&mut nodes, 3);
    (0..6000).for_each(|n| nodes.append_record(n % 3, LONG_ITEM_BYTES, &[0], true));
    let chunks_in_use = (0..3000).map(|n| {
        nodes.append_record(n % 3, LONG_ITEM_BYTES, &[0], true);
        nodes.counters().chunks_in_use
    });
    let fewest_while_running = chunks_in_use.min().expect("records were appended");
    restart_with_new_epoch(&mut nodes, 4);
    assert_eq!((nodes.scl(0), nodes.counters().unreadable_stores), (nodes.last_lsn, 1));
    let after_restart = nodes.counters().chunks_in_use;
    assert!(fewest_while_running.min(after_restart) >= 8, "{fewest_while_running}, then {after_restart}");
}

/// After a restart, records wait briefly while the reserve of log files is replenished. The log is not full then.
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

/// Startup could log the loss only with the write that overwrites a chunk, and that write may be torn.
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
    assert!(matches!(nodes.exit_error, Some(ShardError::DiskFull)), "{:?}", nodes.exit_error);
    nodes.storage.set_capacity_bytes(None);
    nodes.storage.damage(&file, 0, &intact);
    restart_with_new_epoch(&mut nodes, 3);
    assert_eq!(nodes.counters().unreadable_stores, 0);
    nodes.check_page(0, 7);
}
