//! Tests that unique indexes allow only one live row per key, under any concurrency.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use crate::common::{
    HOT_UPDATE, KEY_UPDATE_OPTIONS, TestRng, begin, create_table, form_row, insert, scan_all,
};
use redoubt_access::{BTree, Engine, Heap, IndexInsertResult, Tid, TmResult, UniqueCheckMode};
use redoubt_buffer::{MemVolume, RelNode};
use redoubt_error::PgResult;
use redoubt_txn::{Isolation, LockWait, Txn, Xid};

fn create_table_with_unique_index() -> (Arc<Engine>, MemVolume, Arc<Heap>, Arc<BTree>) {
    let (engine, volume, heap) = create_table();
    let index = engine.create_btree(RelNode(20_001), Xid::INVALID).unwrap();
    (engine, volume, heap, index)
}

fn key_for_id(id: i64) -> Vec<u8> {
    (id as u64 ^ 1 << 63).to_be_bytes().to_vec()
}

fn insert_row_and_entry(
    heap: &Heap,
    index: &BTree,
    txn: &Txn,
    id: i64,
) -> PgResult<(Tid, IndexInsertResult)> {
    let tid = insert(heap, txn, id, 0);
    let inserted = index.insert_unique(txn, heap, &key_for_id(id), tid, b"", UniqueCheckMode::Immediate)?;
    Ok((tid, inserted))
}

#[test]
fn a_key_is_free_again_when_its_row_is_dead() {
    let (engine, _, heap, index) = create_table_with_unique_index();
    let txn = begin(&engine);
    let (first, inserted) = insert_row_and_entry(&heap, &index, &txn, 7).unwrap();
    assert_eq!(inserted, IndexInsertResult::Done);
    let (second, inserted) = insert_row_and_entry(&heap, &index, &txn, 7).unwrap();
    assert_eq!(inserted, IndexInsertResult::Conflict(first), "own rows count");
    heap.abort_speculative(&txn, second).unwrap();
    txn.advance_command().unwrap();
    // The key may be reused after the same transaction has deleted its row.
    assert_eq!(heap.delete(&txn, first, LockWait::NoWait).unwrap(), TmResult::Ok);
    let (third, inserted) = insert_row_and_entry(&heap, &index, &txn, 7).unwrap();
    assert_eq!(inserted, IndexInsertResult::Done);
    txn.commit().unwrap();

    let other = begin(&engine);
    assert_eq!(insert_row_and_entry(&heap, &index, &other, 7).unwrap().1, IndexInsertResult::Conflict(third));
    assert_eq!(index.find_conflict(&other, &heap, &key_for_id(7), Tid::INVALID).unwrap(), Some(third));
    assert_eq!(index.find_conflict(&other, &heap, &key_for_id(7), third).unwrap(), None);
    assert_eq!(index.find_conflict(&other, &heap, &key_for_id(8), Tid::INVALID).unwrap(), None);
    other.abort();

    // A HOT update creates a new live version, which the entry for the root still finds.
    let txn = begin(&engine);
    let updated = heap.update(&txn, third, &mut form_row(7, 1, ""), HOT_UPDATE, LockWait::NoWait).unwrap();
    assert!(updated.is_hot);
    assert_eq!(
        insert_row_and_entry(&heap, &index, &txn, 7).unwrap().1,
        IndexInsertResult::Conflict(updated.tid)
    );
    txn.commit().unwrap();
}

#[test]
fn a_second_inserter_of_a_key_waits_for_the_first() {
    for commits in [true, false] {
        let (engine, _, heap, index) = create_table_with_unique_index();
        let (first, second) = (begin(&engine), begin(&engine));
        let (tid, _) = insert_row_and_entry(&heap, &index, &first, 1).unwrap();
        thread::scope(|scope| {
            let waiter = scope.spawn(|| insert_row_and_entry(&heap, &index, &second, 1).unwrap().1);
            while engine.locks().blockers(second.backend()).is_empty() {
                thread::yield_now();
            }
            if commits {
                first.commit().unwrap();
            } else {
                first.abort();
            }
            let expect = if commits { IndexInsertResult::Conflict(tid) } else { IndexInsertResult::Done };
            assert_eq!(waiter.join().unwrap(), expect);
        });
    }
}

#[test]
fn deferred_checks_allow_duplicate_entries() {
    let (engine, _, heap, index) = create_table_with_unique_index();
    let txn = begin(&engine);
    let (first, _) = insert_row_and_entry(&heap, &index, &txn, 1).unwrap();
    let second = insert(&heap, &txn, 1, 0);
    let inserted =
        index.insert_unique(&txn, &heap, &key_for_id(1), second, b"", UniqueCheckMode::Deferred).unwrap();
    assert_eq!(inserted, IndexInsertResult::PossibleDuplicate);
    txn.advance_command().unwrap();
    assert_eq!(index.find_conflict(&txn, &heap, &key_for_id(1), second).unwrap(), Some(first));
    assert_eq!(heap.delete(&txn, first, LockWait::NoWait).unwrap(), TmResult::Ok);
    assert_eq!(index.find_conflict(&txn, &heap, &key_for_id(1), second).unwrap(), None);
    let third = insert(&heap, &txn, 2, 0);
    let inserted =
        index.insert_unique(&txn, &heap, &key_for_id(2), third, b"", UniqueCheckMode::Deferred).unwrap();
    assert_eq!(inserted, IndexInsertResult::Done);
}

#[test]
fn uniqueness_is_enforced_with_many_dead_versions_of_a_key() {
    let (engine, volume, heap, index) = create_table_with_unique_index();
    for id in 0..40 {
        let txn = begin(&engine);
        insert_row_and_entry(&heap, &index, &txn, id).unwrap();
        txn.commit().unwrap();
    }
    // Create more entries with one key than a leaf holds, retained by an old snapshot.
    index.set_deduplication(false);
    let holder = begin(&engine);
    let _old = holder.statement_snapshot().unwrap();
    for round in 0..1200 {
        let txn = begin(&engine);
        let (tid, inserted) = insert_row_and_entry(&heap, &index, &txn, 1000).unwrap();
        assert_eq!(inserted, IndexInsertResult::Done, "{round}");
        if round % 50 == 49 {
            let (_, again) = insert_row_and_entry(&heap, &index, &txn, 1000).unwrap();
            assert!(matches!(again, IndexInsertResult::Conflict(_)));
        }
        txn.commit().unwrap();
        let txn = begin(&engine);
        heap.delete(&txn, tid, LockWait::Block).unwrap();
        txn.commit().unwrap();
    }
    assert!(index.nblocks() > 4);
    assert_eq!(index.check_and_list_entries().unwrap().len(), 1240);
    volume.assert_pool_matches(engine.pool());
}

#[test]
fn concurrent_writes_to_a_unique_index_leave_one_row_per_key() {
    const KEY_COUNT: u64 = 30;
    let (engine, volume, heap, index) = create_table_with_unique_index();
    let running = AtomicBool::new(true);
    thread::scope(|scope| {
        let workers: Vec<_> = (1..=4u64)
            .map(|seed| {
                let (engine, heap, index) = (&engine, &heap, &index);
                scope.spawn(move || {
                    let mut dice = TestRng(seed * 0xabcdef);
                    let backend = engine.txns().connect(seed as i32);
                    backend.set_deadlock_timeout(Duration::from_millis(1));
                    let mut wins = 0;
                    for _ in 0..500 {
                        let txn = engine.txns().begin(&backend, Isolation::ReadCommitted);
                        let done = modify_random_rows(&txn, heap, index, &mut dice);
                        match done {
                            Ok(true) if dice.next_below(5) > 0 => {
                                txn.commit().unwrap();
                                wins += 1;
                            }
                            Ok(_) => txn.abort(),
                            Err(error) => {
                                assert_eq!(error.code().as_str(), "40P01");
                                txn.abort();
                            }
                        }
                    }
                    assert!(wins > 20);
                })
            })
            .collect();
        scope.spawn(|| {
            let reader = begin(&engine);
            while running.load(Ordering::SeqCst) {
                let snapshot = reader.statement_snapshot().unwrap();
                let rows = scan_all(&heap, snapshot);
                let ids: BTreeSet<i64> = rows.iter().map(|row| row.1).collect();
                assert_eq!(ids.len(), rows.len(), "{rows:?}");
            }
        });
        let ended: Vec<_> = workers.into_iter().map(|thread| thread.join()).collect();
        running.store(false, Ordering::SeqCst);
        ended.into_iter().for_each(|result| result.unwrap());
    });
    index.check_and_list_entries().unwrap();
    volume.assert_pool_matches(engine.pool());

    /// Inserts, updates or deletes a few rows. Returns false if another transaction took one of the keys first.
    fn modify_random_rows(txn: &Txn, heap: &Arc<Heap>, index: &BTree, rng: &mut TestRng) -> PgResult<bool> {
        for _ in 0..=rng.next_below(3) {
            let id = rng.next_below(KEY_COUNT) as i64;
            // Hold the snapshot while working on its rows, as a statement does.
            let snapshot = txn.statement_snapshot()?;
            let rows = scan_all(heap, snapshot.clone());
            match rows.iter().find(|row| row.1 == id) {
                None => {
                    let (tid, inserted) = insert_row_and_entry(heap, index, txn, id)?;
                    if inserted != IndexInsertResult::Done {
                        // As in ON CONFLICT, abort the insertion and let the transaction continue.
                        heap.abort_speculative(txn, tid)?;
                    }
                }
                Some(&(tid, _, _)) if rng.next_below(2) == 0 => {
                    let result = heap.delete(txn, tid, LockWait::Block)?;
                    if result != TmResult::Ok {
                        return Ok(false);
                    }
                }
                Some(&(tid, _, _)) => {
                    let moved_to = rng.next_below(KEY_COUNT) as i64;
                    let updated = heap.update(
                        txn,
                        tid,
                        &mut form_row(moved_to, 0, ""),
                        KEY_UPDATE_OPTIONS,
                        LockWait::Block,
                    )?;
                    if updated.result != TmResult::Ok {
                        return Ok(false);
                    }
                    let inserted = index.insert_unique(
                        txn,
                        heap,
                        &key_for_id(moved_to),
                        updated.tid,
                        b"",
                        UniqueCheckMode::Immediate,
                    )?;
                    if inserted != IndexInsertResult::Done {
                        return Ok(false);
                    }
                }
            }
            txn.advance_command()?;
        }
        Ok(true)
    }
}

#[test]
fn a_key_stays_taken_while_updates_skip_the_unique_check() {
    let (engine, _, heap, index) = create_table_with_unique_index();
    let (key, txn) = (key_for_id(1), begin(&engine));
    let (mut tid, _) = insert_row_and_entry(&heap, &index, &txn, 1).unwrap();
    txn.commit().unwrap();
    thread::scope(|scope| {
        let updater = scope.spawn(|| {
            for version in 0..3000 {
                let (txn, mut row) = (begin(&engine), form_row(1, version, ""));
                tid = heap.update(&txn, tid, &mut row, KEY_UPDATE_OPTIONS, LockWait::Block).unwrap().tid;
                index.insert(&key, tid, b"").unwrap();
                txn.commit().unwrap();
            }
        });
        while !updater.is_finished() {
            let txn = begin(&engine);
            let tid = insert(&heap, &txn, 1, 0);
            let inserted = index.insert_unique(&txn, &heap, &key, tid, b"", UniqueCheckMode::Deferred);
            assert_eq!(inserted.unwrap(), IndexInsertResult::PossibleDuplicate);
            txn.abort();
        }
    });
}
