//! Tests updates, deletions and row locks: which operations succeed, and what other transactions see.

use std::thread;

use crate::common::{
    HOT_UPDATE, KEY_UPDATE_OPTIONS, begin, create_table, fetch_via_index, form_row, insert, scan_all,
};
use redoubt_access::{FetchBuf, Heap, HeapUpdateResult, Tid, TmResult};
use redoubt_buffer::PageVolume;
use redoubt_txn::{LockWait, RowLockMode, Txn};

fn update(heap: &Heap, txn: &Txn, tid: Tid, amount: i64) -> HeapUpdateResult {
    heap.update(txn, tid, &mut form_row(1, amount, ""), HOT_UPDATE, LockWait::NoWait).unwrap()
}

#[test]
fn hot_updates_form_a_chain_reachable_from_the_index_entry() {
    let (engine, volume, heap) = create_table();
    let txn = begin(&engine);
    let root = insert(&heap, &txn, 1, 0);
    txn.commit().unwrap();
    let old = begin(&engine);
    let old_snapshot = old.statement_snapshot().unwrap();
    let mut tid = root;
    for amount in 1..=3 {
        let txn = begin(&engine);
        let updated = update(&heap, &txn, tid, amount);
        assert_eq!((updated.result, updated.is_hot), (TmResult::Ok, true));
        assert_eq!(update(&heap, &txn, tid, 9).result, TmResult::SelfModified { cmax: txn.command() });
        txn.commit().unwrap();
        let gone = begin(&engine);
        let expect = TmResult::Updated { ctid: updated.tid, xmax: gone.xid().unwrap() };
        let TmResult::Updated { ctid, .. } = heap.delete(&gone, tid, LockWait::NoWait).unwrap() else {
            panic!("not {expect:?}")
        };
        assert_eq!(ctid, updated.tid);
        tid = updated.tid;
    }
    assert_eq!(fetch_via_index(&heap, root, &old_snapshot), Some((root, 0)));
    let now = begin(&engine);
    assert_eq!(fetch_via_index(&heap, root, &now.statement_snapshot().unwrap()), Some((tid, 3)));
    assert_eq!(
        fetch_via_index(&heap, tid, &now.statement_snapshot().unwrap()),
        None,
        "no index entry points there"
    );
    assert_eq!(scan_all(&heap, now.statement_snapshot().unwrap()), [(tid, 1, 3)]);
    assert_eq!(scan_all(&heap, old_snapshot), [(root, 1, 0)]);
    volume.assert_pool_matches(engine.pool());
}

#[test]
fn delete_result_reflects_earlier_commands_and_concurrent_transactions() {
    let (engine, _, heap) = create_table();
    let txn = begin(&engine);
    let tid = insert(&heap, &txn, 1, 0);
    assert_eq!(heap.delete(&txn, tid, LockWait::NoWait).unwrap(), TmResult::Invisible, "by the same command");
    txn.advance_command().unwrap();
    let before = txn.statement_snapshot().unwrap();
    assert_eq!(heap.delete(&txn, tid, LockWait::NoWait).unwrap(), TmResult::Ok);
    txn.advance_command().unwrap();
    assert_eq!(heap.delete(&txn, tid, LockWait::NoWait).unwrap(), TmResult::Invisible, "by an earlier one");
    assert_eq!(scan_all(&heap, before).len(), 1);
    assert!(scan_all(&heap, txn.statement_snapshot().unwrap()).is_empty());
    txn.commit().unwrap();

    let txn = begin(&engine);
    let tid = insert(&heap, &txn, 2, 0);
    txn.commit().unwrap();
    let (a, b) = (begin(&engine), begin(&engine));
    assert_eq!(heap.delete(&a, tid, LockWait::NoWait).unwrap(), TmResult::Ok);
    assert_eq!(heap.delete(&b, tid, LockWait::NoWait).unwrap(), TmResult::WouldBlock);
    a.abort();
    assert_eq!(heap.delete(&b, tid, LockWait::NoWait).unwrap(), TmResult::Ok);
    let xmax = b.xid().unwrap();
    b.commit().unwrap();
    let c = begin(&engine);
    assert_eq!(heap.delete(&c, tid, LockWait::NoWait).unwrap(), TmResult::Deleted { xmax });
}

#[test]
fn an_aborted_subtransaction_leaves_rows_unchanged() {
    let (engine, _, heap) = create_table();
    let txn = begin(&engine);
    let tid = insert(&heap, &txn, 1, 10);
    txn.advance_command().unwrap();
    for _ in 0..300 {
        txn.begin_sub().unwrap();
        assert_eq!(update(&heap, &txn, tid, 11).result, TmResult::Ok);
        txn.advance_command().unwrap();
        txn.abort_sub();
    }
    assert_eq!(scan_all(&heap, txn.statement_snapshot().unwrap()), [(tid, 1, 10)]);
    assert_eq!(heap.nblocks(), 1, "what failed was pruned away");
    assert_eq!(update(&heap, &txn, tid, 12).result, TmResult::Ok);
    txn.commit().unwrap();
    let snapshot = begin(&engine).statement_snapshot().unwrap();
    assert_eq!(fetch_via_index(&heap, tid, &snapshot).unwrap().1, 12);
}

#[test]
fn an_updated_row_that_no_longer_fits_moves_to_another_page() {
    let (engine, volume, heap) = create_table();
    let txn = begin(&engine);
    let tids: Vec<Tid> = (0..40).map(|id| insert(&heap, &txn, id, 0)).collect();
    txn.commit().unwrap();
    let txn = begin(&engine);
    for (id, &tid) in tids.iter().enumerate() {
        let long = "m".repeat(1500);
        let moved =
            heap.update(&txn, tid, &mut form_row(id as i64, 1, &long), HOT_UPDATE, LockWait::NoWait).unwrap();
        assert_eq!((moved.result, moved.is_hot), (TmResult::Ok, moved.tid.block == 0));
    }
    txn.commit().unwrap();
    assert!(heap.nblocks() >= 8);
    let snapshot = begin(&engine).statement_snapshot().unwrap();
    let mut found: Vec<i64> = scan_all(&heap, snapshot).iter().map(|&(_, id, _)| id).collect();
    found.sort_unstable();
    assert_eq!(found, (0..40).collect::<Vec<_>>());
    volume.assert_pool_matches(engine.pool());
}

#[test]
fn an_often_updated_row_stays_on_its_page() {
    let (engine, volume, heap) = create_table();
    let txn = begin(&engine);
    let root = insert(&heap, &txn, 1, 0);
    txn.commit().unwrap();
    let mut tid = root;
    for amount in 1..5000 {
        let txn = begin(&engine);
        let updated = update(&heap, &txn, tid, amount);
        assert!(updated.is_hot && updated.tid.block == 0, "update {amount}");
        tid = updated.tid;
        if amount % 3 == 0 {
            txn.commit().unwrap();
        } else {
            txn.abort();
            let snapshot = begin(&engine).statement_snapshot().unwrap();
            tid = fetch_via_index(&heap, root, &snapshot).unwrap().0;
        }
    }
    let snapshot = begin(&engine).statement_snapshot().unwrap();
    assert_eq!(fetch_via_index(&heap, root, &snapshot), Some((tid, 4998)));
    assert_eq!(scan_all(&heap, snapshot).len(), 1);
    volume.assert_pool_matches(engine.pool());
}

#[test]
fn updates_move_a_few_rows_off_a_full_page_so_it_is_rarely_pruned() {
    let (engine, volume, heap) = create_table();
    let txn = begin(&engine);
    let mut tids: Vec<Tid> =
        (0..).map(|_| insert(&heap, &txn, 1, 1)).take_while(|tid| tid.block == 0).collect();
    txn.commit().unwrap();
    let (rows, mut prunings) = (tids.len(), 0);
    for _ in 0..4 {
        prunings = 0;
        tids.retain_mut(|tid| {
            let txn = begin(&engine);
            *tid = update(&heap, &txn, *tid, 1).tid;
            txn.commit().unwrap();
            prunings += usize::from(heap.take_pruned_count() > 0);
            tid.block == 0
        });
    }
    // Most of the rows that move away do so to free space for the redirects of the others.
    assert!(tids.len() > rows * 3 / 4 && prunings < tids.len() / 4, "{rows} {} {prunings}", tids.len());
    volume.assert_pool_matches(engine.pool());
}

#[test]
fn a_held_snapshot_keeps_its_version_from_being_pruned() {
    let (engine, _, heap) = create_table();
    let txn = begin(&engine);
    let root = insert(&heap, &txn, 1, 0);
    txn.commit().unwrap();
    let reader = begin(&engine);
    let mut held = Vec::new();
    let mut tid = root;
    for amount in 1..2000 {
        if amount % 100 == 0 {
            held.push((amount - 1, reader.statement_snapshot().unwrap()));
        }
        let txn = begin(&engine);
        tid = update(&heap, &txn, tid, amount).tid;
        txn.commit().unwrap();
        if !tid.is_valid() {
            unreachable!("nobody else updates the row");
        }
        for (expect, snapshot) in &held {
            let seen: Vec<i64> =
                scan_all(&heap, snapshot.clone()).iter().map(|&(_, _, amount)| amount).collect();
            assert_eq!(seen, [*expect]);
        }
        if held.len() == 3 {
            held.remove(0);
        }
    }
}

#[test]
fn locks_and_updates_exclude_each_other_by_mode() {
    use RowLockMode::{KeyShare, NoKeyUpdate, Share, Update};
    let modes = [KeyShare, Share, NoKeyUpdate, Update];
    for held in modes {
        for wanted in modes {
            let (engine, _, heap) = create_table();
            let txn = begin(&engine);
            let tid = insert(&heap, &txn, 1, 0);
            txn.commit().unwrap();
            let (a, b) = (begin(&engine), begin(&engine));
            let mut buf = FetchBuf::default();
            let mut lock =
                |txn: &Txn, mode| heap.lock_tuple(txn, tid, mode, LockWait::NoWait, &mut buf).unwrap();
            let expect = if held.conflicts_with(wanted) { TmResult::WouldBlock } else { TmResult::Ok };
            assert_eq!(lock(&a, held), TmResult::Ok);
            assert_eq!(lock(&b, wanted), expect, "{held:?} {wanted:?}");
            b.abort();
            // Updates and deletions conflict like locks.
            let b = begin(&engine);
            for (mode, options) in [(NoKeyUpdate, HOT_UPDATE), (Update, KEY_UPDATE_OPTIONS)] {
                b.begin_sub().unwrap();
                let expect = if held.conflicts_with(mode) { TmResult::WouldBlock } else { TmResult::Ok };
                let found =
                    heap.update(&b, tid, &mut form_row(1, 1, ""), options, LockWait::NoWait).unwrap().result;
                assert_eq!(found, expect, "{held:?} {mode:?}");
                b.abort_sub();
            }
            assert_eq!(heap.delete(&b, tid, LockWait::NoWait).unwrap(), TmResult::WouldBlock);
            a.commit().unwrap();
            assert_eq!(heap.delete(&b, tid, LockWait::NoWait).unwrap(), TmResult::Ok);
            b.commit().unwrap();
            assert!(engine.txns().row_locks().is_empty());
        }
    }
}

#[test]
fn a_key_share_lock_survives_updates_that_leave_the_key_alone() {
    let (engine, _, heap) = create_table();
    let txn = begin(&engine);
    let tid = insert(&heap, &txn, 1, 0);
    txn.commit().unwrap();
    let mut buf = FetchBuf::default();
    let (locker, late_locker, updater) = (begin(&engine), begin(&engine), begin(&engine));
    let mut key_share =
        |txn: &Txn| heap.lock_tuple(txn, tid, RowLockMode::KeyShare, LockWait::NoWait, &mut buf).unwrap();
    assert_eq!(key_share(&locker), TmResult::Ok);
    let second = update(&heap, &updater, tid, 1).tid;
    assert_eq!(key_share(&late_locker), TmResult::Ok, "although it is being updated");
    updater.commit().unwrap();
    let deleter = begin(&engine);
    for holder in [locker, late_locker] {
        assert_eq!(heap.delete(&deleter, second, LockWait::NoWait).unwrap(), TmResult::WouldBlock);
        holder.commit().unwrap();
    }
    assert_eq!(heap.delete(&deleter, second, LockWait::NoWait).unwrap(), TmResult::Ok);
}

#[test]
fn a_row_lock_waiter_locks_the_latest_row_version() {
    let (engine, volume, heap) = create_table();
    let txn = begin(&engine);
    let tid = insert(&heap, &txn, 1, 0);
    txn.commit().unwrap();
    let (first, second) = (begin(&engine), begin(&engine));
    let latest = update(&heap, &first, tid, 1).tid;
    volume.pause_durability();
    thread::scope(|scope| {
        let waiter = scope.spawn(|| {
            let mut buf = FetchBuf::default();
            let locked = heap
                .lock_latest_version(&second, tid, RowLockMode::Update, LockWait::Block, &mut buf)
                .unwrap();
            (locked, crate::common::read_id_and_amount(buf.tuple()))
        });
        while engine.locks().blockers(second.backend()).is_empty() {
            thread::yield_now();
        }
        let lsn = first.commit().unwrap();
        let (locked, values) = waiter.join().unwrap();
        assert_eq!(
            (locked.result, locked.tid, locked.is_later_version, values),
            (TmResult::Ok, latest, true, (1, 1))
        );
        assert_eq!(second.backend().dependency_lsn(), lsn, "it builds on a commit that is not durable");
        assert!(volume.vdl() < lsn);
        volume.resume_durability(None);
    });
    assert_eq!(heap.delete(&second, latest, LockWait::NoWait).unwrap(), TmResult::Ok);
    second.commit().unwrap();
    let third = begin(&engine);
    let mut buf = FetchBuf::default();
    let gone = heap.lock_latest_version(&third, tid, RowLockMode::Share, LockWait::Block, &mut buf).unwrap();
    assert!(matches!(gone.result, TmResult::Deleted { .. }), "{gone:?}");
}

#[test]
fn an_aborted_speculative_insertion_is_dead_immediately() {
    let (engine, volume, heap) = create_table();
    let txn = begin(&engine);
    let tid = insert(&heap, &txn, 1, 0);
    heap.abort_speculative(&txn, tid).unwrap();
    txn.advance_command().unwrap();
    assert!(scan_all(&heap, txn.statement_snapshot().unwrap()).is_empty());
    let keep = insert(&heap, &txn, 2, 0);
    txn.commit().unwrap();
    assert!(heap.update_in_place(keep, None, &form_row(2, 77, "changed where it lies")).unwrap());
    let snapshot = begin(&engine).statement_snapshot().unwrap();
    assert_eq!(scan_all(&heap, snapshot), [(keep, 2, 77)]);
    volume.assert_pool_matches(engine.pool());
}
