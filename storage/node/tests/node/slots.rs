//! Tests that promises and store commits need no space in the log, and that the slots protect them.

use redoubt_io::Storage;
use redoubt_node::{SLOTS_FILE_NAME, SalvagedShard, SalvagedVolume, ShardError};
use redoubt_page::Lsn;
use redoubt_protocol::USE_DISK_RESERVE_REQUEST_ID;

use crate::log_recycling::{LONG_ITEM_BYTES, SHARED_ITEM_BYTES};
use crate::nodes::{ShardHarness, all_nodes};
use crate::poll::expect_ready;

const BLOCK_BYTES: usize = 4096;

fn log_files(nodes: &ShardHarness) -> Vec<Vec<u8>> {
    (0..64).filter_map(|number| nodes.storage.durable_contents(&format!("log/chunk-{number:05}"))).collect()
}

fn slots_file(nodes: &ShardHarness) -> Vec<u8> {
    nodes.storage.durable_contents(SLOTS_FILE_NAME).expect("it exists")
}

/// Appends records without a VDL until the log takes no more.
fn fill_log(nodes: &mut ShardHarness) {
    nodes.omits_vdl = true;
    while nodes.scl(0) == nodes.last_lsn {
        nodes.append_record(nodes.last_lsn.get() % 3, SHARED_ITEM_BYTES, &all_nodes(), false);
    }
    nodes.omits_vdl = false;
}

/// Returns nodes of which the first has just promised epoch 3, and the offsets of the copies of that slot.
fn nodes_with_new_promise() -> (ShardHarness, Vec<u64>) {
    let mut nodes = ShardHarness::new(6);
    nodes.append_record(1, 100, &all_nodes(), true);
    let before = slots_file(&nodes);
    nodes.seal(3, &[0]);
    let after = slots_file(&nodes);
    let changed = (0..after.len())
        .step_by(BLOCK_BYTES)
        .filter(|at| before[*at..][..BLOCK_BYTES] != after[*at..][..BLOCK_BYTES]);
    (nodes, changed.map(|at| at as u64).collect())
}

#[track_caller]
fn assert_refuses_to_start(nodes: &mut ShardHarness, reason: &str) {
    for seed in 0..2 {
        nodes.restart(seed);
        let error = &nodes.exit_error;
        assert!(matches!(error, Some(ShardError::Unusable(text)) if text.contains(reason)), "{error:?}");
    }
}

#[test]
fn starts_and_promises_on_a_full_disk_leave_the_log_alone() {
    let mut nodes = ShardHarness::with_small_disk(6);
    fill_log(&mut nodes);
    // The first start writes the index of the last chunk.
    nodes.restart(0);
    let before = log_files(&nodes);
    for epoch in 3..20 {
        nodes.seal(epoch, &all_nodes());
        nodes.write_history(&all_nodes());
        nodes.restart(epoch);
        let status = nodes.status(5);
        assert_eq!(
            (status.is_undamaged, status.history_epoch.get(), status.scl),
            (true, epoch, nodes.scl(5))
        );
    }
    assert!(log_files(&nodes) == before);
}

#[test]
fn a_log_without_a_free_byte_is_freed() {
    let mut nodes = ShardHarness::with_small_disk(6);
    fill_log(&mut nodes);
    assert_eq!(nodes.counters().chunks_in_use, 4);
    nodes.request_status(0, USE_DISK_RESERVE_REQUEST_ID);
    fill_log(&mut nodes);
    assert_eq!(nodes.counters().chunks_in_use, 6);
    nodes.restart(0);
    let before = log_files(&nodes).len();
    (0..10).for_each(|_| nodes.send_vdl_and_read_floor(&all_nodes()));
    // The last chunk is still being written, and the one before it is within the coalescing threshold.
    assert_eq!((nodes.counters().chunks_recycled, nodes.counters().chunks_in_use), (4, 2));
    assert!(log_files(&nodes).len() <= before);
    nodes.copy_missing_record(nodes.vdl());
    assert_eq!(nodes.scl(0), nodes.last_lsn);
    nodes.restart(1);
    (0..3).for_each(|page| nodes.check_page(0, page));
}

#[test]
fn crashes_during_a_recovery_do_not_use_up_the_reserve() {
    for local_count in [1, 6] {
        let mut nodes = ShardHarness::with_local_nodes(6, local_count);
        nodes.storage.set_max_log_files(Some(6));
        fill_log(&mut nodes);
        (0..12).for_each(|page| nodes.append_record(page % 3, LONG_ITEM_BYTES, &[], false));
        for epoch in 3..16 {
            // Every copy is torn by a crash first.
            for is_torn in [true, false] {
                nodes.restart(epoch);
                nodes.seal(epoch, &all_nodes());
                assert!(nodes.status(0).is_undamaged);
                if is_torn {
                    nodes.storage.pause_flushes();
                }
                nodes.copy_missing_record(Lsn::ZERO);
            }
        }
        nodes.restart(0);
        let status = nodes.status(0);
        assert_eq!(
            (status.scl, status.is_undamaged, nodes.counters().chunks_in_use),
            (nodes.last_lsn, true, 5)
        );
        nodes.write_history(&all_nodes());
        (0..3).for_each(|page| nodes.check_page(0, page));
    }
}

#[test]
fn positions_for_which_the_log_has_no_space_survive_a_restart() {
    let mut nodes = ShardHarness::with_small_disk(6);
    fill_log(&mut nodes);
    // The read floor holds every chunk.
    nodes.append_record(0, SHARED_ITEM_BYTES, &all_nodes(), false);
    nodes.restart(0);
    assert_eq!(nodes.counters().chunks_recycled, 0);
    assert_eq!(nodes.status(0).persisted_vdl, nodes.vdl());
}

#[test]
fn a_commit_takes_one_flush_and_no_slot() {
    let mut nodes = ShardHarness::new(6);
    let before = slots_file(&nodes);
    let flushes = nodes.storage.flush_count();
    (0..5).for_each(|page| nodes.append_record(page, 100, &all_nodes(), true));
    assert_eq!(nodes.storage.flush_count(), flushes + 5);
    assert!(slots_file(&nodes) == before);
}

#[test]
fn a_promise_survives_the_loss_of_any_two_blocks() {
    for intact in 0..3 {
        let (mut nodes, mut copies) = nodes_with_new_promise();
        copies.remove(intact);
        nodes.storage.damage(SLOTS_FILE_NAME, copies[0] + 100, &[0x77]);
        nodes.storage.inject_bad_sector(SLOTS_FILE_NAME, copies[1]);
        for seed in 0..2 {
            nodes.restart(seed);
            let status = nodes.status(0);
            assert_eq!((status.is_undamaged, status.volume_epoch.get()), (true, 3));
        }
    }
}

#[test]
fn a_torn_slot_is_not_treated_as_damage() {
    let mut nodes = ShardHarness::new(6);
    let mut promised = 2;
    for epoch in 3..40 {
        nodes.storage.pause_flushes();
        nodes.seal(epoch, &[0]);
        nodes.restart(epoch);
        let status = nodes.status(0);
        assert!(status.is_undamaged && [promised, epoch].contains(&status.volume_epoch.get()), "{status:?}");
        promised = status.volume_epoch.get();
    }
}

#[test]
fn a_lost_slot_is_noticed_and_the_pages_can_be_salvaged() {
    for loss in ["missing", "garbled", "outdated", "unreadable"] {
        let (mut nodes, copies) = nodes_with_new_promise();
        let outdated = slots_file(&nodes);
        match loss {
            "missing" => expect_ready(nodes.storage.remove(SLOTS_FILE_NAME)).expect("removed"),
            "garbled" => nodes.storage.damage(SLOTS_FILE_NAME, 0, &vec![0x77; outdated.len()]),
            "unreadable" => {
                copies.iter().for_each(|at| nodes.storage.inject_bad_sector(SLOTS_FILE_NAME, *at))
            }
            _ => {
                nodes.write_history(&all_nodes());
                nodes.append_record(1, 100, &all_nodes(), true);
                nodes.storage.damage(SLOTS_FILE_NAME, 0, &outdated);
            }
        }
        assert_refuses_to_start(&mut nodes, "\"slots\" is missing, damaged or out of date");
    }
    let mut nodes = ShardHarness::new(6);
    (0..100).for_each(|n| nodes.append_record(n % 3, SHARED_ITEM_BYTES, &all_nodes(), true));
    expect_ready(nodes.storage.remove(SLOTS_FILE_NAME)).expect("removed");
    nodes.storage.kill(0);
    let shard = expect_ready(SalvagedShard::open(nodes.storage.clone().into(), None)).expect("opened");
    let volume = expect_ready(SalvagedVolume::from_shards(&[shard])).expect("a volume");
    assert_eq!(volume.target_lsn, nodes.last_lsn);
    assert!(nodes.storage.durable_contents(SLOTS_FILE_NAME).is_none());
}

#[test]
fn a_slot_reveals_the_loss_of_the_last_log_write_at_every_start() {
    for (is_sealed, local_count) in [(false, 1), (true, 1), (true, 6)] {
        let mut nodes = ShardHarness::with_local_nodes(6, local_count);
        let before = log_files(&nodes).swap_remove(0);
        nodes.append_record(1, 100, &all_nodes(), true);
        if is_sealed {
            nodes.seal(3, &all_nodes());
        }
        nodes.storage.damage("log/chunk-00000", 0, &before);
        for seed in 0..3 {
            nodes.restart(seed);
            assert_eq!(nodes.status(0).is_undamaged, !is_sealed);
        }
    }
}

#[test]
fn a_hole_in_a_chunk_without_an_index_is_a_gap_at_every_start() {
    // The damaged chunk is the newest one, or an older one that has lost its footer too.
    for record_count in [8, 400] {
        let mut nodes = ShardHarness::with_local_nodes(6, 1);
        (0..record_count)
            .for_each(|page| nodes.append_record(page % 8, SHARED_ITEM_BYTES, &all_nodes(), false));
        nodes.seal(3, &all_nodes());
        assert_eq!(nodes.counters().chunks_in_use > 1, record_count > 8);
        let chunk_bytes = log_files(&nodes)[0].len() as u64;
        for at in [2 * LONG_ITEM_BYTES as u64, chunk_bytes - 512] {
            nodes.storage.damage("log/chunk-00000", at, &[0x5a; 512]);
        }
        for seed in 0..3 {
            nodes.restart(seed);
            let status = nodes.status(0);
            assert!(!status.is_undamaged && status.scl < Lsn::new(3), "{record_count} records: {status:?}");
        }
    }
}

#[test]
fn a_shard_without_peers_does_not_start_until_a_missing_chunk_is_back() {
    let mut nodes = ShardHarness::new(8);
    while nodes.counters().chunks_in_use < 3 {
        nodes.append_record(nodes.last_lsn.get() % 8, SHARED_ITEM_BYTES, &all_nodes(), false);
    }
    let files = log_files(&nodes).into_iter().enumerate();
    let used = Vec::from_iter(files.filter(|(_, bytes)| bytes[0] != 0));
    assert_eq!(used.len(), 3);
    for (number, bytes) in used {
        let name = format!("log/chunk-{number:05}");
        nodes.storage.damage(&name, 0, &vec![0; bytes.len()]);
        assert_refuses_to_start(&mut nodes, "\"log\" is missing, damaged or out of date");
        nodes.storage.damage(&name, 0, &bytes);
    }
    nodes.restart(0);
    assert!(nodes.status(0).is_undamaged);
    (0..8).for_each(|page| nodes.check_page(0, page));
}

#[test]
fn retired_chunks_are_not_missed_wherever_a_crash_occurs() {
    let mut has_recycled = false;
    for flush_count in 0..20 {
        let mut nodes = ShardHarness::new(6);
        while nodes.counters().chunks_recycled == 0 {
            nodes.append_record(nodes.last_lsn.get() % 8, SHARED_ITEM_BYTES, &all_nodes(), true);
        }
        let recycled_before = nodes.counters().chunks_recycled;
        nodes.storage.pause_flushes();
        nodes.append_batch(150, SHARED_ITEM_BYTES);
        for _ in 0..flush_count {
            nodes.storage.resume_flushes();
            nodes.storage.pause_flushes();
            nodes.tick(0);
        }
        has_recycled |= nodes.counters().chunks_recycled > recycled_before;
        nodes.restart(flush_count);
        assert!(nodes.exit_error.is_none() && nodes.status(0).is_undamaged, "after {flush_count} flushes");
    }
    assert!(has_recycled);
}

#[test]
fn slots_are_encrypted() {
    const ZSTD_MAGIC: [u8; 4] = [0x28, 0xB5, 0x2F, 0xFD];
    for cipher in [None, Some(redoubt_crypto::Cipher::new([7; 32]))] {
        let mut nodes = ShardHarness::with_options(6, 6, |options| options.cipher = cipher);
        nodes.seal(3, &all_nodes());
        assert_eq!(slots_file(&nodes).windows(4).any(|bytes| bytes == ZSTD_MAGIC), cipher.is_none());
        nodes.restart(0);
        assert_eq!(nodes.status(0).volume_epoch.get(), 3);
    }
}

/// A recovery may have to copy that much to a node whose disk is full.
#[test]
fn the_reserve_takes_all_records_that_the_credit_allows() {
    for (item_bytes, records_per_batch) in [(1, 2000), (6000, 10)] {
        let mut nodes = ShardHarness::with_options(32, 1, |options| options.chunk_bytes = 4 << 20);
        nodes.omits_vdl = true;
        nodes.listen_for_notices();
        nodes.append_record(0, 100, &[0], false);
        nodes.storage.set_max_log_files(Some(3));
        nodes.restart(0);
        nodes.request_status(0, USE_DISK_RESERVE_REQUEST_ID);
        let credit = nodes.credit.expect("it was reported");
        let first = nodes.last_lsn;
        while nodes.record_bytes_above(first) < credit.max_record_bytes(nodes.last_lsn.get() - first.get()) {
            nodes.append_batch(records_per_batch, item_bytes);
        }
        assert_eq!((nodes.scl(0), nodes.counters().chunks_in_use), (nodes.last_lsn, 3), "{item_bytes}");
    }
}
