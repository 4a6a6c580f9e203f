//! Tests vacuum under concurrent activity. Index scans and sequential scans must find the same rows, at any snapshot
//! and after any crash, and the space of removed rows must be reused.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use crate::common::{
    HEAP_NODE, HOT_UPDATE, KEY_UPDATE_OPTIONS, TABLE_ID, TestRng, begin, form_row, insert,
    read_id_and_amount, scan_all,
};
use redoubt_access::{
    AccessMethod, BTree, BTreeScan, Direction, Engine, FetchBuf, Heap, InsertOptions, KeyRange, Tid,
    TmResult, UpdateOptions, VacuumOptions, VacuumStats,
};
use redoubt_buffer::{MemVolume, RelNode};
use redoubt_error::PgResult;
use redoubt_txn::{Isolation, LockWait, Snapshot, Txn, Xid};

const ID_INDEX_NODE: RelNode = RelNode(20_001);
const AMOUNT_INDEX_NODE: RelNode = RelNode(20_002);

/// A table with two indexes.
struct Table {
    engine: Arc<Engine>,
    heap: Arc<Heap>,
    id_index: Arc<BTree>,
    amount_index: Arc<BTree>,
}

fn encode_key(number: i64) -> Vec<u8> {
    (number as u64 ^ 1 << 63).to_be_bytes().to_vec()
}

impl Table {
    fn create() -> (Self, MemVolume) {
        let (engine, volume) = Engine::in_memory().unwrap();
        engine.create_heap(HEAP_NODE, TABLE_ID, Xid::INVALID).unwrap();
        engine.create_btree(ID_INDEX_NODE, Xid::INVALID).unwrap();
        engine.create_btree(AMOUNT_INDEX_NODE, Xid::INVALID).unwrap();
        (Self::open(engine), volume)
    }

    fn open(engine: Arc<Engine>) -> Self {
        let heap = engine.heap(HEAP_NODE, TABLE_ID).unwrap();
        let (id_index, amount_index) =
            (engine.btree(ID_INDEX_NODE).unwrap(), engine.btree(AMOUNT_INDEX_NODE).unwrap());
        Self { engine, heap, id_index, amount_index }
    }

    fn insert_index_entries(&self, tid: Tid, id: i64, amount: i64) -> PgResult<()> {
        self.id_index.insert(&encode_key(id), tid, b"")?;
        self.amount_index.insert(&encode_key(amount), tid, b"")
    }

    fn insert_row(&self, txn: &Txn, id: i64, amount: i64) {
        let tid = insert(&self.heap, txn, id, amount);
        self.insert_index_entries(tid, id, amount).unwrap();
    }

    fn update(
        &self,
        txn: &Txn,
        tid: Tid,
        id: i64,
        amount: i64,
        options: UpdateOptions,
    ) -> PgResult<TmResult> {
        let note = "n".repeat((amount % 90) as usize);
        let updated =
            self.heap.update(txn, tid, &mut form_row(id, amount, &note), options, LockWait::Block)?;
        if updated.result == TmResult::Ok && !updated.is_hot {
            self.insert_index_entries(updated.tid, id, amount)?;
        }
        Ok(updated.result)
    }

    fn vacuum(&self) -> VacuumStats {
        let backend = self.engine.txns().connect(9);
        let options = VacuumOptions { max_dead_rows: 50, ..VacuumOptions::default() };
        let indexes: [Arc<dyn AccessMethod>; 2] = [self.id_index.clone(), self.amount_index.clone()];
        let stats = self.heap.vacuum(&backend, &indexes, options).unwrap();
        self.engine.txns().disconnect(&backend);
        stats
    }

    /// Returns the id and amount of the rows found through an index.
    fn rows_via_index(
        &self,
        index: &Arc<BTree>,
        snapshot: &Snapshot,
        direction: Direction,
    ) -> Vec<(i64, i64)> {
        let mut scan = BTreeScan::new(index.clone(), KeyRange::all());
        let (mut buf, mut rows) = (FetchBuf::default(), Vec::new());
        while let Some(entry) = scan.next(direction).unwrap() {
            let (root, entry_key) = (entry.tid, entry.key.to_vec());
            if self.heap.fetch_from_index(root, snapshot, &mut buf).unwrap().is_some() {
                let (id, amount) = read_id_and_amount(buf.tuple());
                let column = if Arc::ptr_eq(index, &self.id_index) { id } else { amount };
                assert_eq!(entry_key, encode_key(column), "an entry leads to a row with its key");
                rows.push((id, amount));
            }
        }
        rows
    }

    fn check_indexes_match_heap(&self, snapshot: &Snapshot) {
        let mut scanned: Vec<_> =
            scan_all(&self.heap, snapshot.clone()).iter().map(|row| (row.1, row.2)).collect();
        scanned.sort_unstable();
        assert_eq!(
            self.rows_via_index(&self.id_index, snapshot, Direction::Forward),
            scanned,
            "{snapshot:?}"
        );
        let mut by_amount = self.rows_via_index(&self.amount_index, snapshot, Direction::Backward);
        by_amount.sort_unstable();
        assert_eq!(by_amount, scanned, "{snapshot:?}");
        let mut buf = FetchBuf::default();
        for block in 0..self.heap.nblocks() {
            let flagged = self.heap.is_all_visible(block).unwrap();
            let tids = (1..200).map(|slot| Tid::new(block, slot));
            let rows: Vec<Tid> =
                tids.filter(|&tid| self.heap.fetch_ignoring_visibility(tid, &mut buf).unwrap()).collect();
            let hidden = rows.iter().find(|&&tid| !self.heap.fetch(tid, snapshot, &mut buf).unwrap());
            if flagged && self.heap.is_all_visible(block).unwrap() {
                assert_eq!(
                    hidden, None,
                    "{snapshot:?} does not see all of a block that everybody sees all of"
                );
            }
        }
    }
}

#[test]
fn the_space_of_removed_rows_is_reused() {
    let (table, volume) = Table::create();
    let txn = begin(&table.engine);
    (0..3000).for_each(|id| table.insert_row(&txn, id, id * 2));
    txn.commit().unwrap();
    let blocks = table.heap.nblocks();
    let stats = table.vacuum();
    assert_eq!((stats.rows_remaining, stats.rows_removed, stats.pages_scanned), (3000, 0, blocks));
    assert_eq!(table.heap.all_visible_blocks().unwrap(), blocks);
    assert_eq!(table.vacuum().pages_scanned, 0, "nothing has changed since");

    let txn = begin(&table.engine);
    for (tid, id, _) in scan_all(&table.heap, txn.statement_snapshot().unwrap()) {
        if id % 4 != 0 {
            assert_eq!(table.heap.delete(&txn, tid, LockWait::NoWait).unwrap(), TmResult::Ok);
        }
    }
    let reader = begin(&table.engine);
    let held = reader.statement_snapshot().unwrap();
    txn.commit().unwrap();
    assert_eq!(table.heap.all_visible_blocks().unwrap(), 0);
    let stats = table.vacuum();
    assert_eq!((stats.rows_remaining, stats.rows_recently_dead, stats.rows_removed), (3000, 2250, 0));
    table.check_indexes_match_heap(&held);
    drop(held);
    let stats = table.vacuum();
    assert_eq!((stats.rows_remaining, stats.rows_removed, stats.index_entries_removed), (750, 2250, 4500));
    assert!(stats.index_passes > 10, "the list of dead rows is kept short");
    let txn = begin(&table.engine);
    table.check_indexes_match_heap(&txn.statement_snapshot().unwrap());
    (10_000..12_000).for_each(|id| table.insert_row(&txn, id, id));
    txn.commit().unwrap();
    assert!(table.heap.nblocks() <= blocks + 1, "{} blocks after {blocks}", table.heap.nblocks());
    table.check_indexes_match_heap(&begin(&table.engine).statement_snapshot().unwrap());
    volume.assert_pool_matches(table.engine.pool());
}

#[test]
fn an_empty_tail_is_truncated_and_the_table_grows_again() {
    let (table, volume) = Table::create();
    let txn = begin(&table.engine);
    (0..2000).for_each(|id| table.insert_row(&txn, id, id));
    txn.commit().unwrap();
    table.vacuum();
    let blocks = table.heap.nblocks();
    let txn = begin(&table.engine);
    for (tid, id, _) in scan_all(&table.heap, txn.statement_snapshot().unwrap()) {
        if id >= 100 {
            table.heap.delete(&txn, tid, LockWait::NoWait).unwrap();
        }
    }
    txn.commit().unwrap();
    let stats = table.vacuum();
    assert!(stats.empty_tail_pages > blocks / 2, "{stats:?}");
    assert_eq!(table.heap.count_empty_tail_blocks(u32::MAX).unwrap(), stats.empty_tail_pages);
    assert_eq!(table.heap.truncate_empty_tail(2).unwrap().0, 2);
    assert_eq!(table.heap.truncate_empty_tail(u32::MAX).unwrap().0, stats.empty_tail_pages - 2);
    assert_eq!(table.heap.nblocks(), blocks - stats.empty_tail_pages);
    assert_eq!(table.heap.all_visible_blocks().unwrap(), table.heap.nblocks());
    let txn = begin(&table.engine);
    (5000..7000).for_each(|id| table.insert_row(&txn, id, id));
    assert!(!table.heap.is_all_visible(table.heap.nblocks() - 1).unwrap());
    txn.commit().unwrap();
    table.check_indexes_match_heap(&begin(&table.engine).statement_snapshot().unwrap());
    volume.assert_pool_matches(table.engine.pool());
}

#[test]
fn vacuum_of_a_table_without_indexes_needs_one_pass() {
    let (engine, volume, heap) = crate::common::create_table();
    let txn = begin(&engine);
    let tids: Vec<Tid> = (0..500).map(|id| insert(&heap, &txn, id, 0)).collect();
    txn.commit().unwrap();
    let txn = begin(&engine);
    for &tid in &tids {
        assert_eq!(heap.delete(&txn, tid, LockWait::NoWait).unwrap(), TmResult::Ok);
    }
    txn.commit().unwrap();
    let stats = heap.vacuum(&engine.txns().connect(1), &[], VacuumOptions::default()).unwrap();
    assert_eq!((stats.rows_remaining, stats.rows_removed, stats.index_passes), (0, 500, 0));
    assert_eq!(stats.empty_tail_pages, heap.nblocks());
    volume.assert_pool_matches(engine.pool());
}

#[test]
fn free_space_reclaimed_by_vacuum_is_known_after_a_crash() {
    let (table, volume) = Table::create();
    let txn = begin(&table.engine);
    (0..2000).for_each(|id| table.insert_row(&txn, id, id));
    txn.commit().unwrap();
    let txn = begin(&table.engine);
    for (tid, id, _) in scan_all(&table.heap, txn.statement_snapshot().unwrap()) {
        if id < 1500 {
            table.heap.delete(&txn, tid, LockWait::NoWait).unwrap();
        }
    }
    txn.commit().unwrap();
    table.vacuum();
    let engine = Engine::open(Arc::new(volume.simulate_crash(last_cpl(&volume))), 256, 0).unwrap();
    let next = Table::open(engine);
    let blocks = next.heap.nblocks();
    let txn = begin(&next.engine);
    let tid = next.heap.insert(&txn, &mut form_row(1, 1, ""), InsertOptions::default()).unwrap();
    assert!(tid.block < blocks / 2, "{tid} of {blocks} blocks");
}

fn last_cpl(volume: &MemVolume) -> redoubt_buffer::Lsn {
    *volume.consistency_points().last().unwrap()
}

#[test]
fn vacuum_runs_concurrently_with_readers_and_writers() {
    const ROW_COUNT: i64 = 150;
    let (table, volume) = Table::create();
    let txn = begin(&table.engine);
    (0..ROW_COUNT).for_each(|id| table.insert_row(&txn, id, 0));
    txn.commit().unwrap();
    let start = volume.last_lsn();
    let running = AtomicBool::new(true);
    thread::scope(|scope| {
        let workers: Vec<_> = (1..=3u64)
            .map(|seed| {
                let table = &table;
                scope.spawn(move || {
                    let mut dice = TestRng(seed * 0x51ed);
                    let backend = table.engine.txns().connect(seed as i32);
                    backend.set_deadlock_timeout(Duration::from_millis(1));
                    for _ in 0..250 {
                        let txn = table.engine.txns().begin(&backend, Isolation::ReadCommitted);
                        match modify_random_rows(&txn, table, &mut dice) {
                            Ok(true) if dice.next_below(5) > 0 => drop(txn.commit().unwrap()),
                            Ok(_) => txn.abort(),
                            Err(error) => {
                                assert_eq!(error.code().as_str(), "40P01");
                                txn.abort();
                            }
                        }
                    }
                })
            })
            .collect();
        scope.spawn(|| {
            while running.load(Ordering::SeqCst) {
                table.vacuum();
            }
        });
        scope.spawn(|| {
            let reader = begin(&table.engine);
            let mut old = reader.statement_snapshot().unwrap();
            let mut dice = TestRng(4);
            while running.load(Ordering::SeqCst) {
                let snapshot = reader.statement_snapshot().unwrap();
                table.check_indexes_match_heap(&snapshot);
                table.check_indexes_match_heap(&old);
                if dice.next_below(4) == 0 {
                    old = snapshot;
                }
            }
        });
        let ended: Vec<_> = workers.into_iter().map(|thread| thread.join()).collect();
        running.store(false, Ordering::SeqCst);
        ended.into_iter().for_each(|result| result.unwrap());
    });
    table.vacuum();
    table.id_index.check_and_list_entries().unwrap();
    volume.assert_pool_matches(table.engine.pool());
    let end = begin(&table.engine).statement_snapshot().unwrap();
    table.check_indexes_match_heap(&end);
    for cpl in volume.consistency_points().into_iter().filter(|&cpl| cpl > start).step_by(461) {
        let table = Table::open(Engine::open(Arc::new(volume.simulate_crash(cpl)), 256, 0).unwrap());
        table.check_indexes_match_heap(&begin(&table.engine).statement_snapshot().unwrap());
        table.vacuum();
        table.check_indexes_match_heap(&begin(&table.engine).statement_snapshot().unwrap());
        let indexed = table.id_index.check_and_list_entries().unwrap().len();
        assert_eq!(indexed, table.amount_index.check_and_list_entries().unwrap().len());
    }

    fn modify_random_rows(txn: &Txn, table: &Table, rng: &mut TestRng) -> PgResult<bool> {
        let snapshot = txn.statement_snapshot()?;
        let rows = scan_all(&table.heap, snapshot.clone());
        for _ in 0..=rng.next_below(4) {
            let (tid, id, amount) = rows[rng.next_below(rows.len() as u64) as usize];
            let result = match rng.next_below(6) {
                0 => {
                    table.insert_row(txn, ROW_COUNT + rng.next_below(1_000_000) as i64, amount);
                    table.heap.delete(txn, tid, LockWait::Block)?
                }
                1 | 2 => table.update(
                    txn,
                    tid,
                    id,
                    amount + 1,
                    UpdateOptions { key_changed: false, ..KEY_UPDATE_OPTIONS },
                )?,
                _ => table.update(txn, tid, id, amount, HOT_UPDATE)?,
            };
            if result != TmResult::Ok {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
