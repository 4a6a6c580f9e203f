//! Tests the side effects of index scans: removing dead entries and prefetching pages.

use crate::common::{begin, create_table, fetch_via_index, insert};
use redoubt_access::{BTree, BTreeScan, Direction, Engine, FetchBuf, Heap, KeyRange, Tid, UniqueCheckMode};
use redoubt_buffer::RelNode;
use redoubt_txn::{LockWait, Snapshot, Xid};
use std::sync::Arc;

const ROW_COUNT: usize = 2000;

fn populate_table_and_index(engine: &Engine, heap: &Heap) -> (Arc<BTree>, Vec<Tid>) {
    let index = engine.create_btree(RelNode(20_001), Xid::INVALID).unwrap();
    let txn = begin(engine);
    let rows: Vec<Tid> = (0..ROW_COUNT).map(|id| insert(heap, &txn, id as i64, 0)).collect();
    for (id, tid) in rows.iter().enumerate() {
        index.insert_unique(&txn, heap, &id.to_be_bytes(), *tid, b"", UniqueCheckMode::Immediate).unwrap();
    }
    txn.commit().unwrap();
    (index, rows)
}

/// Returns the number of entries with a visible row, and the number without.
fn count_entries_by_visibility(index: &Arc<BTree>, heap: &Heap, snapshot: &Snapshot) -> (usize, usize) {
    let mut scan = BTreeScan::new(index.clone(), KeyRange::all());
    let (mut found, mut missing) = (0, 0);
    while let Some(entry) = scan.next(Direction::Forward).unwrap() {
        if fetch_via_index(heap, entry.tid, snapshot).is_some() {
            found += 1;
        } else {
            missing += 1;
            scan.report_invisible_row(heap).unwrap();
        }
    }
    (found, missing)
}

#[test]
fn entries_are_removed_once_their_rows_are_dead() {
    let (engine, _volume, heap) = create_table();
    let (index, rows) = populate_table_and_index(&engine, &heap);
    let fresh = || {
        let txn = begin(&engine);
        count_entries_by_visibility(&index, &heap, &txn.statement_snapshot().unwrap())
    };
    let reader = begin(&engine);
    let old = reader.statement_snapshot().unwrap();
    let txn = begin(&engine);
    for tid in &rows[..ROW_COUNT - 10] {
        heap.delete(&txn, *tid, LockWait::Block).unwrap();
    }
    txn.commit().unwrap();
    assert_eq!(fresh(), (10, ROW_COUNT - 10));
    assert_eq!(count_entries_by_visibility(&index, &heap, &old), (ROW_COUNT, 0));
    drop((old, reader));
    // The second scan cleans up the leaves in which the first left a few entries.
    fresh();
    fresh();
    let (found, missing) = fresh();
    assert!(found == 10 && missing < 16, "{found} with a row, {missing} without");
}

#[test]
fn prefetching_starts_at_the_second_cache_miss() {
    let (engine, _volume, heap) = create_table();
    let txn = begin(&engine);
    for id in 0..5000 {
        insert(&heap, &txn, id, 0);
    }
    txn.commit().unwrap();
    let txn = begin(&engine);
    let snapshot = txn.statement_snapshot().unwrap();
    engine.pool().evict_unpinned();
    let mut buf = FetchBuf::default();
    let ahead = [0, 1, 2, 5, 6].map(|block| {
        heap.fetch_from_index(Tid::new(block, 1), &snapshot, &mut buf).unwrap();
        let before = engine.pool().cached_pages().len();
        heap.prefetch_after_miss(&mut buf, block + 1..100);
        engine.pool().cached_pages().len() - before
    });
    assert_eq!(ahead, [0, 4, 0, 0, 8]);
}
