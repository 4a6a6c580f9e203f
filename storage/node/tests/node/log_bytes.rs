//! Byte-level tests of the log: what a scan recovers after a crash, after damage, and after chunks have been reused.

use std::collections::BTreeSet;
use std::rc::Rc;

use redoubt_crash_sim::CrashSimStorage;
use redoubt_node::log::block::{BlockHeader, BlockKind, MAX_NODES_PER_LOG, SECTOR_BYTES};
use redoubt_node::log::compression::BlockCompressor;
use redoubt_node::log::entry::CopyHolderSet;
use redoubt_node::log::error::LogError;
use redoubt_node::log::open::ScannedChunk;
use redoubt_node::log::position::LogId;
use redoubt_node::log::ring::{Log, LogConfig, MIN_CHUNK_BYTES, WriteGroup};
use redoubt_node::log::sealed::{Footer, INDEX_BLOCK_BYTES};
use redoubt_page::{Lsn, Op, OpsBuf, PageId, PageKind, PgId, RecordFlags, RecordHeader, VolumeEpoch};
use redoubt_protocol::{BatchBuilder, LogPositions, NodeId, SegmentId};

use crate::poll::{expect_ready, poll_once};
use crate::rng::XorShiftRng;

const NODES: usize = 6;

fn log_config() -> LogConfig {
    LogConfig {
        cipher: None,
        log_id: LogId::new(4711),
        chunk_bytes: MIN_CHUNK_BYTES,
        max_chunks: 12,
        nodes: (0..NODES as u16).map(NodeId::new).collect(),
        max_cached_blocks: 0,
        tail_cache_bytes: 0,
    }
}

fn chunk_file(file_number: u32) -> String {
    format!("log/chunk-{file_number:05}")
}

/// Returns a write group of records with LSNs from `first` on, spread round-robin over the pages.
fn write_group(first: u64, count: u64, item_bytes: usize, copies: u8) -> WriteGroup {
    let mut builder = BatchBuilder::default();
    for lsn in first..first + count {
        let header = RecordHeader {
            lsn: Lsn::new(lsn),
            page_id: PageId::new(lsn % 10),
            pg: PgId::new(0),
            prev_pg_lsn: Lsn::new(lsn - 1),
            prev_page_lsn: Lsn::new(lsn.saturating_sub(10)),
            prev_volume_lsn: Lsn::new(lsn - 1),
            flags: RecordFlags::CPL,
        };
        let mut ops = OpsBuf::new();
        ops.push(&Op::Initialise { kind: PageKind::new(1), special: &[] });
        ops.push(&Op::InsertItem { slot: 0, bytes: &vec![lsn as u8; item_bytes], shifts_slots: true });
        builder.push(&header, ops.as_bytes());
    }
    let batch = builder.take().expect("there are records");
    let positions = LogPositions {
        volume_epoch: VolumeEpoch::new(1),
        vdl: Lsn::new(first - 1),
        pg_tail: Lsn::new(first - 1),
        read_floor: Lsn::ZERO,
    };
    WriteGroup {
        kind: BlockKind::Records,
        storing_nodes: CopyHolderSet::new(copies),
        segments: std::array::from_fn(|slot| SegmentId::new(100 + slot as u64)),
        pg: PgId::new(0),
        positions: Some(positions),
        body: batch.bytes().clone(),
        compressed: BlockCompressor::default().compress(batch.bytes()),
        record_count: batch.summary().record_count(),
    }
}

fn node_states() -> Vec<Vec<Vec<u8>>> {
    (0..NODES).map(|slot| vec![vec![slot as u8; 20], vec![slot as u8; 700]]).collect()
}

fn create(storage: &CrashSimStorage) -> Log<CrashSimStorage> {
    let log = expect_ready(Log::create(Rc::new(storage.clone()), log_config())).expect("created");
    expect_ready(log.begin_generation(&node_states())).expect("begun");
    log
}

fn reopen(storage: &CrashSimStorage) -> (Log<CrashSimStorage>, Vec<ScannedChunk>) {
    expect_ready(Log::open(Rc::new(storage.clone()), log_config())).expect("opened")
}

/// Appends `count` records to the log in batches of varying size, starting a new log chunk whenever one fills up.
fn fill(log: &Log<CrashSimStorage>, first: u64, count: u64) {
    let (mut next, end) = (first, first + count);
    while next < end {
        let records = (1 + next % 7).min(end - next);
        let wanted = write_group(next, records, 50 + (next % 900) as usize, 0b11_1111);
        if expect_ready(log.append(std::slice::from_ref(&wanted))).expect("appended") == 0 {
            expect_ready(log.begin_generation(&node_states())).expect("begun");
            continue;
        }
        next += records;
    }
}

/// Returns the LSNs of the records that are readable from one node's copies, verifying each record.
fn readable_lsns(log: &Log<CrashSimStorage>, slot: usize) -> BTreeSet<u64> {
    let mut lsns = BTreeSet::new();
    for page in 0..10 {
        let page = PageId::new(page);
        for found in
            expect_ready(log.find_page_records(PgId::new(0), page, Lsn::ZERO, Lsn::MAX)).expect("found")
        {
            if !found.entry.copies.contains(slot) {
                continue;
            }
            let copy = match expect_ready(log.read_copy(&found.chunk, &found.entry, slot)) {
                Ok(copy) => copy,
                Err(LogError::Corrupt) => continue,
                Err(error) => panic!("{error}"),
            };
            let bytes = &copy.payload()[found.entry.record_offset as usize..];
            let (record, _) = redoubt_page::decode_record_prefix(bytes).expect("a record");
            assert_eq!((record.lsn(), record.page_id()), (found.entry.lsn, page));
            lsns.insert(record.lsn().get());
        }
    }
    lsns
}

fn lsns_upto(count: u64) -> BTreeSet<u64> {
    (1..=count).collect()
}

#[test]
fn log_records_are_readable_before_and_after_chunks_are_sealed() {
    let storage = CrashSimStorage::new();
    let log = create(&storage);
    fill(&log, 1, 1500);
    assert!(log.full_chunks().len() >= 3, "several chunks are full");
    (0..NODES).for_each(|slot| assert_eq!(readable_lsns(&log, slot), lsns_upto(1500)));
    drop(log);
    let (log, scanned) = reopen(&storage);
    assert_eq!(scanned.len(), log.full_chunks().len(), "no index was written");
    (0..NODES).for_each(|slot| assert_eq!(readable_lsns(&log, slot), lsns_upto(1500)));
    while expect_ready(log.seal_oldest_chunk()).expect("sealed").is_some() {}
    assert_eq!(log.unsealed_chunk_count(), 0);
    (0..NODES).for_each(|slot| assert_eq!(readable_lsns(&log, slot), lsns_upto(1500)));
    drop(log);
    let (log, scanned) = reopen(&storage);
    assert!(scanned.is_empty(), "every chunk has its index");
    (0..NODES).for_each(|slot| assert_eq!(readable_lsns(&log, slot), lsns_upto(1500)));
}

/// Checks that compressed records, like those of a bulk load, can be found. However the index was built, it must hold
/// offsets into the uncompressed records.
#[test]
fn compressed_log_records_are_readable_through_the_index() {
    let storage = CrashSimStorage::new();
    let log = create(&storage);
    let groups = [
        write_group(1, 3, 400, 0b11_1111),
        write_group(4, 15, 900, 0b11_1111),
        write_group(19, 2, 400, 0b11_1111),
    ];
    assert_eq!(groups.each_ref().map(|group| group.compressed.is_some()), [false, true, false]);
    assert_eq!(expect_ready(log.append(&groups)).expect("appended"), 3);
    (0..NODES).for_each(|slot| assert_eq!(readable_lsns(&log, slot), lsns_upto(20), "while it is written"));
    drop(log);
    let (log, scanned) = reopen(&storage);
    assert!(scanned[0].scan.end_offset < 2 * 6 * 8192, "{} bytes are not packed", scanned[0].scan.end_offset);
    (0..NODES).for_each(|slot| assert_eq!(readable_lsns(&log, slot), lsns_upto(20), "after a scan"));
    while expect_ready(log.seal_oldest_chunk()).expect("sealed").is_some() {}
    drop(log);
    let (log, scanned) = reopen(&storage);
    assert!(scanned.is_empty(), "the chunk has its index");
    (0..NODES).for_each(|slot| assert_eq!(readable_lsns(&log, slot), lsns_upto(20), "by the index on disk"));
}

#[test]
fn a_damaged_index_is_rebuilt() {
    let storage = CrashSimStorage::new();
    let log = create(&storage);
    fill(&log, 1, 1500);
    while expect_ready(log.seal_oldest_chunk()).expect("sealed").is_some() {}
    drop(log);
    // Damage random bytes near the end of the chunks, where the index blocks, summaries and footers are.
    let mut random = XorShiftRng::new(5);
    for round in 0..40 {
        let place = random.next_below(3) as u32;
        let at = MIN_CHUNK_BYTES as u64 - 1 - random.next_below(20_000);
        storage.damage(&chunk_file(place), at, &[0x5a]);
        let (log, _) = reopen(&storage);
        for slot in 0..NODES {
            assert_eq!(
                readable_lsns(&log, slot),
                lsns_upto(1500),
                "round {round}, byte {at} of chunk {place}"
            );
        }
    }
}

/// Returns the storage of a log whose first chunks are sealed, and the footer of the first one.
fn storage_with_sealed_chunks() -> (CrashSimStorage, Footer) {
    let storage = CrashSimStorage::new();
    let log = create(&storage);
    fill(&log, 1, 1500);
    seal_chunks(storage, &log)
}

fn seal_chunks(storage: CrashSimStorage, log: &Log<CrashSimStorage>) -> (CrashSimStorage, Footer) {
    while expect_ready(log.seal_oldest_chunk()).expect("sealed").is_some() {}
    let bytes = storage.durable_contents(&chunk_file(0)).expect("it exists");
    let footer = Footer::decode(&bytes[MIN_CHUNK_BYTES - SECTOR_BYTES..], MIN_CHUNK_BYTES).expect("a footer");
    (storage, footer)
}

#[test]
fn a_sealed_chunk_with_a_blank_start_keeps_its_index() {
    let (storage, _) = storage_with_sealed_chunks();
    storage.damage(&chunk_file(0), 0, &vec![0; 64 << 10]);
    let (log, _) = reopen(&storage);
    let entries = expect_ready(log.index_entries(&log.chunks()[0])).expect("read");
    assert_eq!(entries.iter().map(|entry| entry.lsn.get()).min(), Some(1));
}

#[test]
fn the_index_of_a_newer_chunk_does_not_replace_a_chunks_own() {
    let (storage, footer) = storage_with_sealed_chunks();
    let (newer, at) = (storage.durable_contents(&chunk_file(1)).expect("it exists"), footer.data_end);
    storage.damage(&chunk_file(0), at.into(), &newer[at as usize..]);
    assert_eq!(readable_lsns(&reopen(&storage).0, 0), lsns_upto(1500));
}

/// Without these counts in its slot, a start soon after another would have to link all records again.
#[test]
fn a_reopened_log_knows_the_block_counts_of_its_last_chunk() {
    let storage = CrashSimStorage::new();
    let log = create(&storage);
    fill(&log, 1, 10);
    assert_eq!(reopen(&storage).0.end().blocks_per_node, log.end().blocks_per_node);
}

#[test]
fn an_index_block_in_the_place_of_another_is_rebuilt() {
    // With 1,500 short records, the first two blocks begin with the same page.
    let storage_with_long_index = || {
        let storage = CrashSimStorage::new();
        let log = create(&storage);
        for first in (1..=1500).step_by(100) {
            assert_eq!(
                expect_ready(log.append(&[write_group(first, 100, 1, 0b11_1111)])).expect("appended"),
                1
            );
        }
        expect_ready(log.begin_generation(&node_states())).expect("begun");
        seal_chunks(storage, &log)
    };
    for (storage, footer) in [storage_with_sealed_chunks(), storage_with_long_index()] {
        assert!(footer.index_block_count > 1);
        let (bytes, at) =
            (storage.durable_contents(&chunk_file(0)).expect("it exists"), footer.index_offset_bytes);
        let first_block = &bytes[at as usize..][..INDEX_BLOCK_BYTES];
        storage.damage(&chunk_file(0), u64::from(at) + INDEX_BLOCK_BYTES as u64, first_block);
        assert_eq!(readable_lsns(&reopen(&storage).0, 0), lsns_upto(1500));
    }
}

#[test]
fn an_index_is_not_rebuilt_without_the_records_of_corrupt_blocks() {
    const DAMAGED_BYTES: u32 = 128 << 10;
    for is_at_end in [false, true] {
        let (storage, footer) = storage_with_sealed_chunks();
        let at = if is_at_end { footer.data_end - DAMAGED_BYTES } else { DAMAGED_BYTES };
        storage.damage(&chunk_file(0), at.into(), &vec![0x5a; DAMAGED_BYTES as usize]);
        storage.damage(&chunk_file(0), footer.index_offset_bytes.into(), &[0x5a; 8]);
        let (log, _) = reopen(&storage);
        let entries = expect_ready(log.index_entries(&log.chunks()[0]));
        assert!(matches!(entries, Err(LogError::IndexLost(0))), "at {at}");
        let surviving = expect_ready(log.surviving_index_entries(&log.chunks()[0])).expect("scanned");
        assert!(!surviving.is_empty(), "at {at}");
    }
}

/// Returns the offset, length and node of each block in a chunk, in on-disk order.
fn blocks_in_chunk(bytes: &[u8]) -> Vec<(usize, usize, NodeId)> {
    let mut blocks = Vec::new();
    let mut at = 0;
    while at < bytes.len() {
        match BlockHeader::decode(&bytes[at..]) {
            Ok((header, payload)) => {
                let len = redoubt_node::log::block::block_bytes(payload.len());
                blocks.push((at, len, header.node));
                at += len;
            }
            Err(_) => at += SECTOR_BYTES,
        }
    }
    blocks
}

#[test]
fn damage_to_any_two_nodes_loses_nothing() {
    for first in 0..NODES {
        for second in first + 1..NODES {
            let storage = CrashSimStorage::new();
            let log = create(&storage);
            fill(&log, 1, 300);
            drop(log);
            let bytes = storage.durable_contents(&chunk_file(0)).expect("there");
            for (at, len, node) in blocks_in_chunk(&bytes) {
                if [first, second].contains(&usize::from(node.get())) {
                    storage.damage(&chunk_file(0), at as u64, &vec![0x77; len]);
                }
            }
            let (log, scanned) = reopen(&storage);
            for slot in 0..NODES {
                let node = NodeId::new(slot as u16);
                let chunk = &scanned[0];
                if slot == first || slot == second {
                    assert_eq!(readable_lsns(&log, slot), lsns_upto(300), "from the others' copies");
                    assert!(chunk.scan.has_corruption(node, slot, 0), "rot is not a torn tail");
                    assert!(chunk.scan.node_state_parts(&chunk.bytes, node).is_none());
                } else {
                    assert_eq!(readable_lsns(&log, slot), lsns_upto(300));
                    assert!(!chunk.scan.has_corruption(node, slot, 0));
                    let state = chunk.scan.node_state_parts(&chunk.bytes, node).expect("whole");
                    assert_eq!(state, node_states()[slot].iter().map(Vec::as_slice).collect::<Vec<_>>());
                }
            }
        }
    }
}

#[test]
fn a_block_is_corrupt_only_when_all_its_copies_are_damaged() {
    let storage = CrashSimStorage::new();
    let log = create(&storage);
    fill(&log, 1, 120);
    // Corruption can be distinguished from a torn tail only in blocks that a later batch records as flushed.
    let flushed = lsns_upto(120);
    fill(&log, 121, 1);
    drop(log);
    let bytes = storage.durable_contents(&chunk_file(0)).expect("there");
    let blocks = blocks_in_chunk(&bytes);
    let mut random = XorShiftRng::new(9);
    let header = |at: usize| BlockHeader::decode(&bytes[at..]).expect("a block").0;
    let origins: BTreeSet<u64> =
        blocks[..blocks.len() - NODES / 2].iter().map(|(at, ..)| header(*at).copy_layout).collect();
    for origin in origins {
        let copies: Vec<usize> =
            blocks.iter().map(|(at, ..)| *at).filter(|at| header(*at).copy_layout == origin).collect();
        for at in &copies {
            let hit = at + random.next_below(96 + u64::from(header(*at).payload_bytes)) as usize;
            storage.damage(&chunk_file(0), hit as u64, &[bytes[hit] ^ (1 << random.next_below(8))]);
            let (log, scanned) = reopen(&storage);
            for slot in 0..NODES {
                let is_lost = Some(at) == copies.last() && header(*at).owning_nodes.contains(slot);
                assert_eq!(
                    scanned[0].scan.has_corruption(NodeId::new(slot as u16), slot, 0),
                    is_lost,
                    "byte {hit}"
                );
                assert!(is_lost || readable_lsns(&log, slot).is_superset(&flushed));
            }
        }
        storage.damage(&chunk_file(0), 0, &bytes);
    }
}

#[test]
fn small_batches_share_a_block_and_two_device_blocks() {
    let storage = CrashSimStorage::new();
    let log = create(&storage);
    let before = reopen(&storage).1.remove(0).scan;
    let groups = Vec::from_iter((1..=8).map(|lsn| write_group(lsn, 1, 60, 0b11_1111)));
    assert_eq!(expect_ready(log.append(&groups)).expect("appended"), 8);
    let (again, scanned) = reopen(&storage);
    assert_eq!(scanned[0].scan.blocks.len() - before.blocks.len(), NODES);
    assert_eq!(scanned[0].scan.end_offset.div_ceil(4096) - before.end_offset.div_ceil(4096), 2);
    (0..NODES).for_each(|slot| {
        assert_eq!([readable_lsns(&log, slot), readable_lsns(&again, slot)], [lsns_upto(8), lsns_upto(8)])
    });
}

#[test]
fn a_block_has_a_lane_for_each_zone_only_if_all_nodes_hold_it() {
    for (holders, lane_count) in [(0b11_1111, 3), (0b11_1110, 5), (0b00_1001, 2)] {
        let storage = CrashSimStorage::new();
        let log = create(&storage);
        let count_blocks =
            || blocks_in_chunk(&storage.durable_contents(&chunk_file(0)).expect("there")).len();
        let before = count_blocks();
        expect_ready(log.append(&[write_group(1, 20, 900, holders)])).expect("appended");
        assert_eq!(count_blocks() - before, lane_count);
        for log in [log, reopen(&storage).0] {
            CopyHolderSet::new(holders)
                .slots()
                .for_each(|slot| assert_eq!(readable_lsns(&log, slot), lsns_upto(20)));
        }
    }
}

#[test]
fn a_torn_tail_is_not_corruption_and_loses_no_flushed_data() {
    for seed in 0..200 {
        let storage = CrashSimStorage::new();
        let log = create(&storage);
        fill(&log, 1, 40);
        storage.pause_flushes();
        let groups = [write_group(41, 5, 300, 0b11_1111), write_group(46, 9, 700, 0b11_1111)];
        let mut append = Box::pin(log.append(&groups));
        assert!(poll_once(append.as_mut()).is_pending());
        assert_eq!(readable_lsns(&log, 0), lsns_upto(40), "what is not durable is not found");
        drop(append);
        storage.kill(seed);
        let (log, scanned) = reopen(&storage);
        for slot in 0..NODES {
            let found = readable_lsns(&log, slot);
            assert!(
                found.is_superset(&lsns_upto(40)) && found.is_subset(&lsns_upto(54)),
                "seed {seed}: {found:?}"
            );
            assert!(!scanned[0].scan.has_corruption(NodeId::new(slot as u16), slot, 0), "seed {seed}");
        }
        // Nothing is ever written after a torn tail: the next generation starts in another chunk.
        expect_ready(log.begin_generation(&node_states())).expect("begun");
        assert_eq!(log.chunks().len(), 2);
    }
}

#[test]
fn a_reused_chunk_exposes_no_old_records() {
    let storage = CrashSimStorage::new();
    let log = create(&storage);
    fill(&log, 1, 600);
    let old = log.full_chunks();
    let place = old[0].file_number;
    let generation = old[0].generation;
    log.retire(generation);
    assert!(!readable_lsns(&log, 2).contains(&1), "new reads do not find a retired chunk");
    assert_eq!(log.recycle_retired_chunks(), 0, "someone may still be reading in it");
    drop(old);
    assert_eq!(log.recycle_retired_chunks(), 1);
    // Start a generation in the same file, and stop after one record.
    expect_ready(log.begin_generation(&node_states())).expect("begun");
    assert_eq!(log.chunks().last().expect("a chunk").file_number, place);
    fill(&log, 601, 1);
    drop(log);
    let (log, scanned) = reopen(&storage);
    let newest = scanned.last().expect("scanned");
    assert_eq!(newest.scan.blocks.len(), NODES * 3, "two blocks of state and one of records for each");
    let lsns = readable_lsns(&log, 2);
    assert!(lsns.contains(&601) && lsns.contains(&600) && !lsns.contains(&1), "{lsns:?}");
}

/// Regression test. A crash occurred while a chunk's index was being written over the index from the file's previous
/// use. Sectors of both indexes were accepted as valid. Records that the old sectors did not list could then no longer
/// be found.
#[test]
fn a_torn_index_is_not_mixed_with_an_earlier_generations_index() {
    for seed in 0..60 {
        let storage = CrashSimStorage::new();
        let log = create(&storage);
        fill(&log, 1, 600);
        while expect_ready(log.seal_oldest_chunk()).expect("sealed").is_some() {}
        let oldest = log.full_chunks()[0].generation;
        log.retire(oldest);
        assert_eq!(log.recycle_retired_chunks(), 1, "nobody reads in it");
        expect_ready(log.begin_generation(&node_states())).expect("begun");
        while expect_ready(log.seal_oldest_chunk()).expect("sealed").is_some() {}
        // Write as many records again, on the same pages, so that the new index is about as long as the old one.
        fill(&log, 601, 600);
        let known = readable_lsns(&log, 0);
        storage.pause_flushes();
        let mut sealing = Box::pin(log.seal_oldest_chunk());
        assert!(poll_once(sealing.as_mut()).is_pending());
        drop(sealing);
        storage.kill(seed);
        let (log, _) = reopen(&storage);
        assert_eq!(readable_lsns(&log, 0), known, "seed {seed}");
    }
}

#[test]
fn a_failed_flush_makes_the_log_unusable() {
    let storage = CrashSimStorage::new();
    let log = create(&storage);
    fill(&log, 1, 10);
    storage.inject_fault(&chunk_file(0), redoubt_crash_sim::Fault::Flush);
    let wanted = [write_group(11, 1, 100, 0b11_1111)];
    assert!(matches!(expect_ready(log.append(&wanted)), Err(LogError::WriteFailed(_))));
    assert!(
        matches!(expect_ready(log.append(&wanted)), Err(LogError::FailedEarlier)),
        "nothing is tried again"
    );
    assert!(matches!(expect_ready(log.begin_generation(&node_states())), Err(LogError::FailedEarlier)));
    assert_eq!(readable_lsns(&log, 0), lsns_upto(10));
}

#[test]
fn each_node_sees_only_the_records_written_for_it() {
    let storage = CrashSimStorage::new();
    let log = create(&storage);
    // Write one record for all nodes, then one for three of them, and later that same record for two others.
    for (first, copies) in [(1, 0b11_1111), (2, 0b01_0101), (2, 0b00_1010)] {
        assert_eq!(expect_ready(log.append(&[write_group(first, 1, 80, copies)])).expect("appended"), 1);
    }
    drop(log);
    let (log, _) = reopen(&storage);
    for slot in 0..NODES {
        let expected = if slot == 5 { 1 } else { 2 };
        assert_eq!(readable_lsns(&log, slot), lsns_upto(expected), "node {slot}");
    }
    let counts: [u32; MAX_NODES_PER_LOG] = {
        expect_ready(log.begin_generation(&node_states())).expect("begun");
        let (_, scanned) = reopen(&storage);
        let newest = scanned.last().expect("scanned");
        newest.scan.previous_chunk_block_counts(&newest.bytes).expect("a state is whole")
    };
    assert_eq!(counts, [4, 4, 4, 4, 4, 3, 0, 0], "two blocks of state, and one per record");
}
