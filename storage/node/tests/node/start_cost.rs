//! Tests that the work of a start does not grow with the number of stored pages.

use redoubt_io::block_on;
use redoubt_node::ShardOptions;
use redoubt_node::pages::staging::{PageUpdate, StagedUpdates};
use redoubt_page::{Lsn, PageId};

use crate::log_recycling::{LONG_ITEM_BYTES, store_file};
use crate::lost_stores::{open_store, restart_with_new_epoch};
use crate::nodes::ShardHarness;
use crate::page_store::image;

/// Returns a killed node whose store has this many pages besides those that the harness writes.
fn node_with_pages(count: u64) -> ShardHarness {
    let nodes = ShardHarness::with_one_copy(6);
    nodes.storage.kill(0);
    let store = open_store(&nodes, &store_file(&nodes, 0));
    block_on(store.scan_index_for_free_space()).expect("intact");
    // A discarded page has an index entry too, and is quicker to make.
    let mut updates = Vec::from_iter((64..64 + count).map(PageId::new).map(|page| match page.get() % 16 {
        0 => PageUpdate::from_full_image(&image(page, Lsn::MAX)),
        _ => PageUpdate::discard(page, Lsn::MAX),
    }));
    // Removing a page writes the journal into the tree.
    updates.push(PageUpdate::remove(PageId::new(63)));
    let mut staged = StagedUpdates::default();
    block_on(store.stage_updates(&mut staged, &updates)).expect("staged");
    block_on(store.commit_staged(staged, &[])).expect("committed");
    nodes
}

#[test]
fn a_hundred_times_the_pages_at_most_double_the_bytes_before_a_node_coalesces_and_serves() {
    let [small, large] = [5000, 500_000].map(|count| {
        let mut nodes = node_with_pages(count);
        let (storage, file) = (nodes.storage.clone(), store_file(&nodes, 0));
        let bytes = || [storage.read_bytes(), storage.read_bytes_of(&file), storage.written_bytes()];
        let before = bytes();
        restart_with_new_epoch(&mut nodes, 3);
        (0..1000).for_each(|n| nodes.append_record(n % 3, LONG_ITEM_BYTES, &[0], true));
        nodes.send_vdl_and_read_floor(&[0]);
        nodes.check_page(0, 0);
        let after = bytes();
        assert!(open_store(&nodes, &file).commit_sequence() > 1, "nothing was coalesced");
        [0, 1, 2].map(|at| after[at] - before[at])
    });
    println!("read, read from the store, and written: {small:?} and {large:?}");
    assert!(small.iter().zip(large).all(|(small, large)| large <= 2 * small), "{small:?} and {large:?}");
}

#[test]
fn a_node_reads_the_rest_of_its_usage_in_the_background_and_then_returns_free_space() {
    let mut nodes = ShardHarness::with_one_copy(6);
    nodes.storage.kill(0);
    let store = open_store(&nodes, &store_file(&nodes, 0));
    block_on(store.load_extent_usage()).expect("intact");
    crate::extent_usage::write_pages(&store, 64..4000, 1).expect("written");
    crate::extent_usage::remove_pages(&store, 64..4000).expect("removed");
    restart_with_new_epoch(&mut nodes, 3);
    let before = nodes.storage.used_bytes();
    (1..15).for_each(|second| nodes.tick(second));
    assert!(nodes.storage.used_bytes() + 3600 * 8000 < before, "{} of {before}", nodes.storage.used_bytes());
}

#[test]
fn the_index_cache_grows_with_its_memory_but_keeps_its_minimum() {
    let mut options = ShardOptions::default();
    options.raise_index_cache_limit(1 << 20);
    assert_eq!(options.cached_index_nodes, ShardOptions::default().cached_index_nodes);
    options.raise_index_cache_limit(4 << 30);
    assert!(options.cached_index_nodes * 64 >= 64 << 20, "4 GiB hold the index of 64 million pages");
}
