//! Tests that index entries of dead rows are removed without vacuum, and that those of live rows never are.

use crate::common::{KEY_UPDATE_OPTIONS, begin, create_table, fetch_via_index, form_row, insert};
use redoubt_access::{
    AccessMethod, BTree, BTreeScan, Direction, Engine, Heap, IndexInsertResult, KeyRange, Tid,
    UniqueCheckMode, VacuumOptions, VacuumStats,
};
use redoubt_buffer::RelNode;
use redoubt_txn::{LockWait, Snapshot, Txn, Xid};
use std::ops::Range;
use std::sync::Arc;

struct IndexedTable {
    engine: Arc<Engine>,
    heap: Arc<Heap>,
    tree: Arc<BTree>,
}

impl IndexedTable {
    fn new() -> Self {
        let (engine, _, heap) = create_table();
        Self { tree: engine.create_btree(RelNode(20_001), Xid::INVALID).unwrap(), engine, heap }
    }

    fn run_and_commit<R>(&self, work: impl FnOnce(&Txn) -> R) -> R {
        let txn = begin(&self.engine);
        let result = work(&txn);
        txn.commit().unwrap();
        result
    }

    fn insert_index_entry(&self, txn: &Txn, id: i64, tid: Tid) -> Tid {
        let entered =
            self.tree.insert_unique(txn, &self.heap, &id.to_be_bytes(), tid, b"", UniqueCheckMode::Immediate);
        assert_eq!(entered.unwrap(), IndexInsertResult::Done);
        tid
    }

    fn insert_rows(&self, ids: Range<i64>) -> Vec<Tid> {
        self.run_and_commit(|txn| {
            ids.map(|id| self.insert_index_entry(txn, id, insert(&self.heap, txn, id, id))).collect()
        })
    }

    /// Updates `rows` to consecutive keys starting at `first`.
    fn update(&self, rows: &mut [Tid], first: i64) {
        self.run_and_commit(|txn| {
            for (id, tid) in (first..).zip(rows) {
                let updated = self
                    .heap
                    .update(txn, *tid, &mut form_row(id, id, ""), KEY_UPDATE_OPTIONS, LockWait::Block)
                    .unwrap();
                *tid = self.insert_index_entry(txn, id, updated.tid);
            }
        });
    }

    fn delete(&self, rows: &[Tid]) {
        self.run_and_commit(|txn| {
            for tid in rows {
                self.heap.delete(txn, *tid, LockWait::Block).unwrap();
            }
        });
    }

    fn vacuum(&self, index_cleanup: Option<bool>) -> VacuumStats {
        let indexes: [Arc<dyn AccessMethod>; 1] = [self.tree.clone()];
        let options = VacuumOptions { index_cleanup, ..VacuumOptions::default() };
        self.heap.vacuum(&self.engine.txns().connect(9), &indexes, options).unwrap()
    }

    fn scan(&self) -> BTreeScan {
        BTreeScan::new(self.tree.clone(), KeyRange::all())
    }

    fn count_visible_rows(&self, scan: &mut BTreeScan, snapshot: &Snapshot, direction: Direction) -> usize {
        let mut count = 0;
        while let Some(entry) = scan.next(direction).unwrap() {
            match fetch_via_index(&self.heap, entry.tid, snapshot) {
                Some((_, id)) => {
                    assert_eq!(entry.key, id.to_be_bytes());
                    count += 1;
                }
                None => scan.report_invisible_row(&self.heap).unwrap(),
            }
        }
        count
    }

    fn count_with_new_snapshot(&self, direction: Direction) -> usize {
        self.run_and_commit(|txn| {
            self.count_visible_rows(&mut self.scan(), &txn.statement_snapshot().unwrap(), direction)
        })
    }
}

#[test]
fn updates_do_not_grow_an_index_unless_a_snapshot_needs_the_versions() {
    let t = IndexedTable::new();
    t.tree.set_deduplication(false);
    let mut rows = t.insert_rows(0..1000);
    (0..2).for_each(|_| t.update(&mut rows, 0));
    let blocks = t.tree.nblocks();
    (0..12).for_each(|_| t.update(&mut rows, 0));
    assert!(t.tree.nblocks() <= blocks + 2, "{:?} after {blocks}", t.tree);
    let reader = begin(&t.engine);
    let old = reader.statement_snapshot().unwrap();
    (0..4).for_each(|_| t.update(&mut rows, 0));
    assert_eq!(
        (
            t.count_with_new_snapshot(Direction::Forward),
            t.count_visible_rows(&mut t.scan(), &old, Direction::Forward)
        ),
        (1000, 1000)
    );
}

#[test]
fn scans_remove_scattered_entries_and_emptied_leaves() {
    let t = IndexedTable::new();
    let rows = t.insert_rows(0..5000);
    t.delete(&rows[..4500]);
    t.delete(&Vec::from_iter(rows[4500..].iter().copied().step_by(2)));
    (0..5).for_each(|_| assert_eq!(t.count_with_new_snapshot(Direction::Forward), 250));
    assert!(t.tree.check_and_list_entries().unwrap().len() < 250 + 24);
    let mut scan = t.scan();
    assert!(scan.advance(Direction::Forward).unwrap());
    assert_eq!(scan.batch_generation(), 1);
}

#[test]
fn a_scan_started_before_a_vacuum_removes_no_index_entries() {
    let t = IndexedTable::new();
    let rows = t.insert_rows(0..40);
    t.delete(&rows);
    let (reader, mut scan) = (begin(&t.engine), t.scan());
    let snapshot = reader.statement_snapshot().unwrap();
    scan.advance(Direction::Forward).unwrap();
    t.vacuum(None);
    // Recreate the state of the leaf when new rows reuse the TIDs just after the scan has found them unused.
    (0_i64..).zip(&rows).for_each(|(id, tid)| t.tree.insert(&id.to_be_bytes(), *tid, b"").unwrap());
    t.count_visible_rows(&mut scan, &snapshot, Direction::Forward);
    assert_eq!(t.tree.check_and_list_entries().unwrap().len(), 40);
}

#[test]
fn queue_tables_lose_no_rows_during_concurrent_scans_and_vacuum() {
    let t = &IndexedTable::new();
    let queues = [(0, 0), (1 << 20, 400), (2 << 20, 150)]
        .map(|(first, step)| (first, step, t.insert_rows(first..first + 400)));
    std::thread::scope(|scope| {
        let workers = queues.map(|(first, step, mut rows)| {
            scope.spawn(move || {
                for round in 1..30 {
                    t.update(&mut rows, first - round * step);
                    assert_eq!(
                        t.count_with_new_snapshot(
                            [Direction::Forward, Direction::Backward][round as usize % 2]
                        ),
                        1200
                    );
                }
            })
        });
        while !workers.iter().all(|worker| worker.is_finished()) {
            (0..5).for_each(|_| assert_eq!(t.count_with_new_snapshot(Direction::Forward), 1200));
            t.vacuum(None);
        }
    });
    t.vacuum(Some(true));
    assert_eq!(t.tree.check_and_list_entries().unwrap().len(), 1200);
}

#[test]
fn vacuum_bypasses_indexes_for_few_dead_rows() {
    let t = IndexedTable::new();
    let rows = t.insert_rows(0..22_000);
    t.delete(&rows[..1]);
    assert_eq!(t.vacuum(None).index_passes, 0);
    assert!(!t.heap.is_all_visible(0).unwrap());
    t.engine.pool().evict_unpinned();
    assert_eq!(t.vacuum(Some(true)).index_entries_removed, 1);
    t.delete(&rows[1..1000]);
    assert_eq!(t.vacuum(None).index_entries_removed, 999);
}
