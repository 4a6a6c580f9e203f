//! Tests row locks: their memory usage, their behaviour in subtransactions, and how they follow an updated row.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use redoubt_buffer::{BufferPool, MemVolume, RelNode, Space};
use redoubt_txn::RowLockMode::{KeyShare, NoKeyUpdate, Share, Update};
use redoubt_txn::{Isolation, RowKey, RowLockMode, Txn, TxnManager, Xid, XidState};

fn open(volume: &MemVolume) -> TxnManager {
    let pool = BufferPool::new(Arc::new(volume.clone()), 256);
    TxnManager::open(Arc::new(Space::create(&pool, 1).unwrap())).unwrap()
}

fn begin(txns: &TxnManager, pid: i32) -> Txn {
    txns.begin(&txns.connect(pid), Isolation::ReadCommitted)
}

fn row_key(block: u32, slot: u16) -> RowKey {
    RowKey { node: RelNode(1), block, slot }
}

#[track_caller]
fn lock(txn: &Txn, key: RowKey, mode: RowLockMode) {
    let xid = txn.xid_for_row_locks(false).unwrap();
    assert!(txn.manager().row_locks().try_lock(txn, xid, key, mode).is_empty());
}

fn blockers(txn: &Txn, key: RowKey, mode: RowLockMode) -> Vec<Xid> {
    txn.manager().row_locks().conflicting_lockers(txn, key, mode)
}

#[test]
fn a_lock_takes_a_few_bytes_whatever_the_rows_width() {
    const ROW_COUNT: u32 = 1_000_000;
    let txns = open(&MemVolume::new());
    for (rows_per_page, has_subtransactions) in [(200, false), (5, false), (1, false), (1, true)] {
        let txn = begin(&txns, 1);
        let first = txn.xid().unwrap();
        for row in 0..ROW_COUNT {
            if has_subtransactions {
                txn.begin_sub().unwrap();
            }
            lock(&txn, row_key(row / rows_per_page, (row % rows_per_page) as u16 + 1), Update);
            if has_subtransactions {
                txn.commit_sub();
            }
        }
        let bytes = txns.row_locks().memory_bytes();
        // A tile that a subtransaction has shared with its parent retains capacity for four holders.
        let most_bytes = if has_subtransactions { 5 } else { 2 } * ROW_COUNT as usize;
        assert!(
            bytes < most_bytes,
            "{bytes} bytes with {rows_per_page} rows on a page, {has_subtransactions}"
        );
        assert!(txns.next_xid().get() <= first.get() + 2, "subtransactions that only lock share a number");
        txn.commit().unwrap();
        assert!(txns.row_locks().is_empty());
        assert!(txns.row_locks().memory_bytes() < 200_000, "the tables have shrunk");
    }
}

/// Compares the row locks of subtransactions with a model that has a list of locks for each open level. Also checks
/// that a waiter for a transaction ID is woken when the lock is released.
#[test]
fn subtransactions_keep_and_release_exactly_their_locks() {
    let txns = open(&MemVolume::new());
    let (txn, other) = (begin(&txns, 1), begin(&txns, 2));
    let mut levels: Vec<Vec<(RowKey, RowLockMode)>> = vec![Vec::new()];
    let mut awaited: Vec<(RowKey, Xid)> = Vec::new();
    let mut seed = 1u64;
    let mut random = |below: u64| {
        seed = seed.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
        (seed >> 33) % below
    };
    for _ in 0..20_000 {
        let row = row_key(random(3) as u32 * 40, random(12) as u16 + 1);
        match random(8) {
            0 | 1 if levels.len() < 7 => {
                txn.begin_sub().unwrap();
                levels.push(Vec::new());
            }
            // The second level never commits, or every row would soon be locked permanently.
            2 if levels.len() > 2 => {
                txn.commit_sub();
                let ended = levels.pop().unwrap();
                levels.last_mut().unwrap().extend(ended);
            }
            3 if levels.len() > 1 => {
                txn.abort_sub();
                levels.pop();
            }
            4 if random(3) == 0 => assert!(txn.is_current_xid(txn.xid().unwrap())),
            5 | 6 if levels.len() > 1 => {
                let mode = [KeyShare, Share, NoKeyUpdate, Update][random(4) as usize];
                lock(&txn, row, mode);
                levels.last_mut().unwrap().push((row, mode));
            }
            _ => awaited.extend(blockers(&other, row, Update).into_iter().map(|xid| (row, xid))),
        }
        let strongest = |row| levels.iter().flatten().filter(|lock| lock.0 == row).map(|lock| lock.1).max();
        assert_eq!(txns.row_locks().strongest_mode_held_by(&txn, row), strongest(row));
        awaited.retain(|&(_, xid)| matches!(txns.xid_state(xid), Ok(XidState::Running(_))));
        assert!(awaited.iter().all(|&(row, _)| strongest(row).is_some()), "a waiter sleeps at a free row");
    }
}

#[test]
fn an_xid_used_for_writing_is_not_reused() {
    let txns = open(&MemVolume::new());
    let txn = begin(&txns, 1);
    txn.begin_sub().unwrap();
    lock(&txn, row_key(0, 1), Update);
    let written = txn.xid().unwrap();
    txn.commit_sub();
    txn.begin_sub().unwrap();
    lock(&txn, row_key(0, 2), Update);
    txn.abort_sub();
    txn.commit().unwrap();
    assert!(matches!(txns.xid_state(written), Ok(XidState::Committed(_))));
}

#[test]
fn a_pruned_version_leaves_its_slot_unlocked() {
    let txns = open(&MemVolume::new());
    let (holder, other) = (begin(&txns, 1), begin(&txns, 2));
    lock(&holder, row_key(0, 1), KeyShare);
    txns.row_locks().copy_locks_to_new_version(&other, row_key(0, 1), row_key(0, 2));
    txns.row_locks().clear_locks([row_key(0, 1)].into_iter());
    assert!(blockers(&other, row_key(0, 1), Update).is_empty());
    assert_eq!(blockers(&other, row_key(0, 2), Update), [holder.xid().unwrap()]);
}

/// Tests the foreign key case in which a child row's commit is not durable yet. A transaction that deletes the parent
/// row must see that child row, even if the parent was updated in between.
#[test]
fn a_released_key_share_lock_leaves_a_commit_dependency_on_the_next_row_version() {
    let volume = MemVolume::new();
    let txns = open(&volume);
    let (child, parent) = (begin(&txns, 1), begin(&txns, 2));
    lock(&child, row_key(0, 1), KeyShare);
    volume.pause_durability();
    let commit = child.commit().unwrap();
    assert!(blockers(&parent, row_key(0, 1), NoKeyUpdate).is_empty());
    txns.row_locks().copy_locks_to_new_version(&parent, row_key(0, 1), row_key(0, 2));
    assert!(parent.backend().dependency_lsn() < commit);
    assert!(blockers(&parent, row_key(0, 2), Update).is_empty());
    assert_eq!(parent.backend().dependency_lsn(), commit);
}

/// One transaction keeps copying a row's locks to new row versions, while the locks' holder releases, rolls back and
/// commits its subtransactions. The mutex simulates the page's latch.
#[test]
fn row_locks_are_copied_to_new_versions_while_the_holders_subtransactions_end() {
    let txns = open(&MemVolume::new());
    let (version, is_done) = (std::sync::Mutex::new(0), AtomicBool::new(false));
    let row = |version: u32| row_key(version % 1000 * 16, 1);
    thread::scope(|scope| {
        scope.spawn(|| {
            let updater = begin(&txns, 2);
            while !is_done.load(Ordering::Relaxed) {
                let mut version = version.lock().unwrap();
                txns.row_locks().copy_locks_to_new_version(&updater, row(*version), row(*version + 1));
                txns.row_locks().clear_locks([row(*version)].into_iter());
                *version += 1;
                drop(version);
                thread::yield_now();
            }
        });
        let backend = txns.connect(1);
        let held = (0..2000).all(|round| {
            let txn = txns.begin(&backend, Isolation::ReadCommitted);
            txn.begin_sub().unwrap();
            let latch = version.lock().unwrap();
            lock(&txn, row(*latch), KeyShare);
            drop(latch);
            let is_kept = round % 2 == 0;
            if is_kept {
                txn.commit_sub()
            } else {
                txn.abort_sub()
            }
            txn.begin_sub().unwrap();
            lock(&txn, row_key(1, 9), KeyShare);
            txn.abort_sub();
            let latch = version.lock().unwrap();
            txns.row_locks().strongest_mode_held_by(&txn, row(*latch)).is_some() == is_kept
        });
        is_done.store(true, Ordering::Relaxed);
        assert!(held);
    });
    assert!(txns.row_locks().is_empty());
}
