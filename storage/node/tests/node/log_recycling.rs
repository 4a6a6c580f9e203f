//! Tests of log recycling when some nodes are behind others. Each test describes the wrong read or the stall that it
//! guards against.

use redoubt_crash_sim::Fault;
use redoubt_io::Storage;

use crate::nodes::{ShardHarness, all_nodes};
use crate::poll::expect_ready;

/// An item size at which a log chunk holds about sixty records, each stored in five copies.
pub const LONG_ITEM_BYTES: usize = 2500;
/// The like for records that all six nodes hold, in three copies.
pub const SHARED_ITEM_BYTES: usize = 5500;

/// Regression test. A recovery wrote its truncation history to five of six nodes, so the sixth could not accept
/// records. The chunk was coalesced only up to the sixth node's position, but recycled as a whole, which lost the later
/// records.
#[test]
fn a_lagging_node_does_not_cause_later_records_to_be_lost() {
    let mut nodes = ShardHarness::new(12);
    let five = &all_nodes()[..5];
    nodes.seal(3, &all_nodes());
    nodes.write_history(five);
    nodes.append_record(7, 100, five, false);
    for n in 0..200 {
        nodes.append_record(n % 3, LONG_ITEM_BYTES, five, true);
    }
    nodes.send_vdl_and_read_floor(five);
    assert_eq!(nodes.counters().chunks_recycled, 0);
    five.iter().for_each(|node| nodes.check_page(*node, 7));
    // The sixth node receives the history and catches up from its neighbours, and the log is recycled.
    nodes.write_history(&[5]);
    nodes.send_vdl_and_read_floor(&all_nodes());
    for n in 0..200 {
        nodes.append_record(n % 3, SHARED_ITEM_BYTES, &all_nodes(), true);
    }
    nodes.send_vdl_and_read_floor(&all_nodes());
    assert!(nodes.counters().chunks_recycled > 0, "{:?}", nodes.counters());
    for node in all_nodes() {
        [0, 1, 2, 7].iter().for_each(|page| nodes.check_page(node, *page));
    }
}

/// Regression test for a crash between the commits of two page stores. When the log chunk was coalesced again, no page
/// images were written, because the first store already had them. The second store was wrongly marked as having them
/// too, and the records were dropped.
#[test]
fn a_page_store_that_missed_a_commit_gets_its_page_images_after_restart() {
    check_after_restart(harness_with_missed_commit());
}

/// Tests that an unusable page store can be rebuilt from another node's store, even if a crash made that store miss its
/// last commit.
#[test]
fn a_page_store_is_rebuilt_from_a_peer_store_that_missed_a_commit() {
    let nodes = harness_with_missed_commit();
    let store = store_file(&nodes, 0);
    let len_bytes = nodes.storage.durable_contents(&store).expect("it exists").len();
    nodes.storage.damage(&store, 0, &vec![0x77; len_bytes]);
    assert_ne!(store_file(&check_after_restart(nodes), 0), store);
}

/// Returns the name of a node's page store.
pub fn store_file(nodes: &ShardHarness, node: usize) -> String {
    let names = expect_ready(nodes.storage.list_names()).expect("names are known");
    names.into_iter().find(|name| name.starts_with(&format!("pages/node-{node}-"))).expect("it has a store")
}

fn harness_with_missed_commit() -> ShardHarness {
    let mut nodes = ShardHarness::new(12);
    nodes.append_record(7, 100, &all_nodes(), false);
    while nodes.counters().chunks_in_use < 3 {
        nodes.append_record(nodes.last_lsn.get() % 3, SHARED_ITEM_BYTES, &all_nodes(), false);
    }
    // Node 1's commit fails while the others succeed.
    nodes.storage.inject_fault(&store_file(&nodes, 1), Fault::Flush);
    nodes.send_vdl_and_read_floor(&all_nodes());
    nodes.send_vdl_and_read_floor(&all_nodes());
    assert!(nodes.exit_error.is_some(), "no store was switched");
    nodes
}

fn check_after_restart(mut nodes: ShardHarness) -> ShardHarness {
    nodes.restart(1);
    nodes.seal(3, &all_nodes());
    nodes.write_history(&all_nodes());
    for n in 0..400 {
        nodes.append_record(n % 3, SHARED_ITEM_BYTES, &all_nodes(), true);
    }
    nodes.send_vdl_and_read_floor(&all_nodes());
    assert!(nodes.counters().chunks_recycled > 0, "{:?}", nodes.counters());
    for node in all_nodes() {
        [0, 1, 2, 7].iter().for_each(|page| nodes.check_page(node, *page));
    }
    nodes
}

/// The log is full, and one node lacks the oldest chunk's records. A VDL update would allow that chunk to be freed, but
/// is queued behind records. Writes that are waiting for space must not block those that free it.
#[test]
fn a_full_log_is_recycled_although_one_node_lacks_its_records() {
    let mut nodes = ShardHarness::with_small_disk(6);
    let five = &all_nodes()[..5];
    nodes.seal(3, &all_nodes());
    nodes.write_history(five);
    // None of these records may be coalesced, and the sixth node receives none of them.
    nodes.append_record(7, 100, five, false);
    for n in 0..600 {
        nodes.append_record(n % 3, LONG_ITEM_BYTES, five, false);
    }
    let durable = nodes.scl(0);
    assert!(durable < nodes.last_lsn, "the log is full");
    nodes.write_history(&[5]);
    assert!(nodes.scl(5) < durable, "the sixth is behind");
    // The records are durable on five nodes, and the writer now reports that to all.
    for _ in 0..40 {
        nodes.send_vdl_and_read_floor(&all_nodes());
    }
    assert!(nodes.counters().chunks_recycled > 0, "{:?}", nodes.counters());
    for node in all_nodes() {
        assert_eq!(nodes.scl(node), nodes.last_lsn, "node {node}");
    }
    nodes.send_vdl_and_read_floor(&all_nodes());
    for node in all_nodes() {
        [0, 1, 2, 7].iter().for_each(|page| nodes.check_page(node, *page));
    }
}

/// The log is full, and can be freed only with a newer VDL and read floor. The writer has records to send, so it sends
/// these positions only together with the records. The node must persist the positions although it has no space for the
/// records.
#[test]
fn a_full_log_still_persists_the_vdl_and_read_floor_of_records_that_do_not_fit() {
    let mut nodes = ShardHarness::with_small_disk(6);
    nodes.omits_vdl = true;
    while nodes.scl(0) == nodes.last_lsn {
        nodes.append_record(nodes.last_lsn.get() % 3, SHARED_ITEM_BYTES, &all_nodes(), false);
    }
    nodes.omits_vdl = false;
    for _ in 0..40 {
        // The effects of one iteration are handled in the next.
        nodes.append_record(3, 10, &all_nodes(), true);
    }
    assert!(nodes.counters().chunks_recycled > 0, "{:?}", nodes.counters());
    assert_eq!(nodes.scl(0), nodes.last_lsn);
}

/// Regression test. The log was full of records that a write quorum had, but no writer was left to report them as
/// durable. Nothing could therefore be coalesced. A recovery had more records to copy to the node, and they waited for
/// space forever.
#[test]
fn a_recovery_unblocks_a_full_log_by_reporting_the_vdl() {
    let mut nodes = ShardHarness::with_small_disk(6);
    nodes.omits_vdl = true;
    while nodes.scl(0) == nodes.last_lsn {
        nodes.append_record(nodes.last_lsn.get() % 3, SHARED_ITEM_BYTES, &all_nodes(), false);
    }
    let durable = nodes.scl(0);
    for _ in 0..40 {
        nodes.append_record(nodes.last_lsn.get() % 3, SHARED_ITEM_BYTES, &all_nodes(), false);
    }
    nodes.restart(1);
    nodes.seal(3, &all_nodes());
    for _ in 0..60 {
        nodes.copy_missing_record(durable);
    }
    assert!(nodes.counters().chunks_recycled > 0, "{:?}", nodes.counters());
    assert_eq!(nodes.scl(0), nodes.last_lsn);
}

/// Tests filling a gap that is longer than the log. The oldest log chunk holds records from after the gap, and records
/// that fill part of the gap take up all other chunks. The next such record waits for space, and must not keep the
/// oldest chunk from being recycled.
#[test]
fn a_gap_longer_than_the_log_is_filled() {
    // The counts vary what the oldest chunk holds, and how many nodes have the last record when the disk is full.
    let on_small_disk = [20, 21, 22, 23, 99, 100].map(|count| (ShardHarness::with_small_disk(6), count));
    for (mut nodes, count_above_gap) in on_small_disk.into_iter().chain([(ShardHarness::new(6), 100)]) {
        (0..400).for_each(|n| nodes.append_record(n % 3, LONG_ITEM_BYTES, &[], true));
        (0..count_above_gap).for_each(|n| nodes.append_record(n % 3, SHARED_ITEM_BYTES, &all_nodes(), true));
        for _ in 0..1000 {
            nodes.copy_missing_record(nodes.vdl());
            nodes.send_vdl_and_read_floor(&all_nodes());
        }
        assert_eq!(nodes.scl(0), nodes.last_lsn, "{:?}", nodes.counters());
        (0..3).for_each(|page| nodes.check_page(0, page));
    }
}

/// Tests a batch of which only the first part fits in the log. The log chunk with that part must not be recycled,
/// because the whole batch is acknowledged once the rest is written.
#[test]
fn a_log_chunk_holding_a_partly_written_batch_is_not_recycled() {
    let mut nodes = ShardHarness::with_small_disk(6);
    nodes.append_record(0, SHARED_ITEM_BYTES, &all_nodes(), true);
    nodes.append_batch(400, SHARED_ITEM_BYTES);
    (0..20).for_each(|_| nodes.send_vdl_and_read_floor(&all_nodes()));
    let counters = nodes.counters();
    assert_eq!((counters.chunks_in_use >= 4, counters.chunks_recycled, nodes.scl(0).get()), (true, 0, 1));
}

/// A transfer of pages to a peer stops coalescing at the transfer's LSN, and a peer without disk space restarts its
/// transfer repeatedly. Each restart must release the previous LSN, or a DROP could never free space.
#[test]
fn a_restarted_page_transfer_does_not_block_log_recycling() {
    let mut nodes = ShardHarness::new(12);
    (0..3).for_each(|page| nodes.append_record(page, SHARED_ITEM_BYTES, &all_nodes(), true));
    let peers = [1, 2];
    peers.iter().for_each(|peer| nodes.begin_transfer(0, *peer));
    (0..250).for_each(|n| nodes.append_record(n % 3, SHARED_ITEM_BYTES, &all_nodes(), true));
    for peer in peers {
        assert_eq!(nodes.counters().chunks_recycled, 0, "peer {peer} needs the old point");
        nodes.begin_transfer(0, peer);
        nodes.send_vdl_and_read_floor(&all_nodes());
    }
    assert!(nodes.counters().chunks_recycled > 0, "{:?}", nodes.counters());
    (0..3).for_each(|page| nodes.check_page(0, page));
}

/// Whatever holds the oldest chunk, records are accepted. They survive a restart, and the log shrinks afterwards.
#[test]
fn a_held_log_grows_beyond_its_size_and_shrinks_again() {
    for holder in ["read floor", "VDL", "transfer"] {
        let mut nodes = ShardHarness::new(6);
        (0..3).for_each(|page| nodes.append_record(page, SHARED_ITEM_BYTES, &all_nodes(), true));
        nodes.omits_vdl = holder == "VDL";
        if holder == "transfer" {
            nodes.begin_transfer(0, 1);
        }
        for n in 0..900 {
            nodes.append_record(n % 3, SHARED_ITEM_BYTES, &all_nodes(), holder != "read floor");
            assert_eq!(nodes.scl(0), nodes.last_lsn, "{holder}");
        }
        assert!(nodes.counters().chunks_in_use > 12, "{holder}: {:?}", nodes.counters());
        nodes.restart(1);
        nodes.omits_vdl = false;
        (0..200).for_each(|n| nodes.append_record(n % 3, SHARED_ITEM_BYTES, &all_nodes(), true));
        let counters = nodes.counters();
        assert!(counters.chunks_in_use <= 3 && counters.chunks_set_aside == 0, "{holder}: {counters:?}");
        (0..3).for_each(|page| nodes.check_page(0, page));
    }
}

/// The peer of a node that is alone in its shard continues with later pages, so its transfer does not make the log grow.
#[test]
fn a_transfer_to_another_shard_does_not_grow_the_log() {
    let mut nodes = ShardHarness::with_local_nodes(12, 1);
    (0..3).for_each(|page| nodes.append_record(page, LONG_ITEM_BYTES, &[0], true));
    nodes.begin_transfer(0, 1);
    for n in 0..4000 {
        nodes.append_record(n % 3, LONG_ITEM_BYTES, &[0], true);
        assert!(nodes.counters().chunks_in_use <= 12, "{:?}", nodes.counters());
    }
    assert!(nodes.counters().chunks_recycled > 0);
}

/// The records that wait for a transfer must make way for its pages, even if no new record is waiting for space.
#[test]
fn a_transfer_ends_although_later_records_have_filled_the_disk() {
    let mut nodes = ShardHarness::with_local_nodes(6, 1);
    (0..3).for_each(|page| nodes.append_record(page, LONG_ITEM_BYTES, &[], true));
    let (pages, last_lsn) = (nodes.transfer_of_all_pages(0), nodes.last_lsn);
    (0..2500).for_each(|n| nodes.append_record(n % 3, LONG_ITEM_BYTES, &[0], true));
    nodes.storage.set_capacity_bytes(Some(nodes.storage.used_bytes()));
    for second in 1..10 {
        nodes.send(pages.clone());
        nodes.tick(second);
    }
    assert_eq!(nodes.scl(0), last_lsn, "{:?}", nodes.counters());
}

/// The newest chunk's first write may be torn. Its index must not make the tear look like corruption.
#[test]
fn a_chunk_whose_first_write_is_torn_is_not_treated_as_damage() {
    let mut nodes = ShardHarness::new(64);
    (0..200).for_each(|n| nodes.append_record(n % 8, SHARED_ITEM_BYTES, &all_nodes(), false));
    for seed in 0..10 {
        nodes.restart(seed);
        nodes.storage.pause_flushes();
        nodes.send_vdl_and_read_floor(&all_nodes());
        assert!(nodes.storage.paused_flush_count() > 0);
        nodes.restart(seed);
        nodes.restart(seed);
        assert!(all_nodes().into_iter().all(|node| nodes.status(node).is_undamaged), "seed {seed}");
    }
    for node in all_nodes() {
        (0..8).for_each(|page| nodes.check_page(node, page));
    }
}
