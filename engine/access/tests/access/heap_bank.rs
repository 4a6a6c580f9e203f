//! Several connections transfer money between accounts. The total must be the same in every snapshot and after every
//! crash, both by scanning and by following HOT chains. At the end, the buffer pool must match a replay of the log.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use crate::common::{
    HEAP_NODE, HOT_UPDATE, KEY_UPDATE_OPTIONS, TABLE_ID, TestRng, begin, create_table, fetch_via_index,
    form_row, read_id_and_amount, scan_all,
};
use redoubt_access::{Engine, FetchBuf, Heap, InsertOptions, Tid, TmResult};
use redoubt_error::PgResult;
use redoubt_txn::{Isolation, LockWait, RowLockMode, Snapshot, Txn};

const ACCOUNT_COUNT: usize = 40;
const INITIAL_BALANCE: i64 = 1000;

struct Bank {
    engine: Arc<Engine>,
    heap: Arc<Heap>,
    root_tids: Vec<Tid>,
}

enum Outcome {
    Done,
    Conflict,
}

impl Bank {
    /// Adds to a balance under READ COMMITTED: waits for the row, and continues with its latest version.
    fn add_read_committed(
        &self,
        txn: &Txn,
        snapshot: &Snapshot,
        account: usize,
        delta: i64,
        with_long_note: bool,
    ) -> PgResult<Outcome> {
        let mut buf = FetchBuf::default();
        let at = self.heap.fetch_from_index(self.root_tids[account], snapshot, &mut buf)?;
        let Some(tid) = at else { return Ok(Outcome::Conflict) };
        let locked =
            self.heap.lock_latest_version(txn, tid, RowLockMode::NoKeyUpdate, LockWait::Block, &mut buf)?;
        assert_eq!(locked.result, TmResult::Ok, "nobody deletes accounts");
        self.update_balance(txn, locked.tid, read_id_and_amount(buf.tuple()), delta, with_long_note)
    }

    /// Adds to a balance under REPEATABLE READ: fails if another transaction has updated the row.
    fn add_to_balance_under_repeatable_read(
        &self,
        txn: &Txn,
        snapshot: &Snapshot,
        account: usize,
        delta: i64,
        with_long_note: bool,
    ) -> PgResult<Outcome> {
        let mut buf = FetchBuf::default();
        let at = self.heap.fetch_from_index(self.root_tids[account], snapshot, &mut buf)?;
        let Some(tid) = at else { return Ok(Outcome::Conflict) };
        self.update_balance(txn, tid, read_id_and_amount(buf.tuple()), delta, with_long_note)
    }

    fn update_balance(
        &self,
        txn: &Txn,
        tid: Tid,
        (id, amount): (i64, i64),
        delta: i64,
        with_long_note: bool,
    ) -> PgResult<Outcome> {
        let note = if with_long_note { "n".repeat(120) } else { String::new() };
        let updated = self.heap.update(
            txn,
            tid,
            &mut form_row(id, amount + delta, &note),
            HOT_UPDATE,
            LockWait::Block,
        )?;
        match updated.result {
            // A version on another page would need a new index entry. This test has no indexes, so the chain must stay
            // on one page to be found from its root.
            TmResult::Ok if updated.is_hot => Ok(Outcome::Done),
            TmResult::Ok | TmResult::Updated { .. } => Ok(Outcome::Conflict),
            other => panic!("{other:?}"),
        }
    }

    fn transfer(&self, txn: &Txn, rng: &mut TestRng) -> PgResult<Outcome> {
        let isolated = txn.isolation() == Isolation::RepeatableRead;
        let (from, to) =
            (rng.next_below(ACCOUNT_COUNT as u64) as usize, rng.next_below(ACCOUNT_COUNT as u64) as usize);
        let sum = rng.next_below(50) as i64;
        for (account, sum) in [(from, -sum), (to, sum)] {
            let savepoint = rng.next_below(4) == 0;
            if savepoint {
                txn.begin_sub()?;
            }
            let snapshot = txn.statement_snapshot()?;
            let long = rng.next_below(3) == 0;
            let outcome = if isolated {
                self.add_to_balance_under_repeatable_read(txn, &snapshot, account, sum, long)?
            } else {
                self.add_read_committed(txn, &snapshot, account, sum, long)?
            };
            txn.advance_command()?;
            if savepoint {
                txn.commit_sub();
            }
            if matches!(outcome, Outcome::Conflict) {
                return Ok(Outcome::Conflict);
            }
        }
        Ok(Outcome::Done)
    }

    fn check_balances(&self, snapshot: &Snapshot) {
        let mut scanned: Vec<i64> =
            scan_all(&self.heap, snapshot.clone()).iter().map(|&(_, id, _)| id).collect();
        let total: i64 = scan_all(&self.heap, snapshot.clone()).iter().map(|&(_, _, amount)| amount).sum();
        scanned.sort_unstable();
        assert_eq!(scanned, (0..ACCOUNT_COUNT as i64).collect::<Vec<_>>(), "{snapshot:?}");
        assert_eq!(total, INITIAL_BALANCE * ACCOUNT_COUNT as i64, "{snapshot:?}");
        let by_chain: i64 = self
            .root_tids
            .iter()
            .map(|&root| fetch_via_index(&self.heap, root, snapshot).expect("each account is there").1)
            .sum();
        assert_eq!(by_chain, total, "{snapshot:?}");
    }
}

#[test]
fn concurrent_transfers_preserve_the_total_balance() {
    let (engine, volume, heap) = create_table();
    let txn = begin(&engine);
    // Leave the pages mostly empty, so that the versions retained for open snapshots fit.
    let sparse = InsertOptions { toast: None, fillfactor: 10, append_only: false };
    let new = |id: usize| {
        heap.insert(&txn, &mut form_row(id as i64, INITIAL_BALANCE, &"n".repeat(120)), sparse).unwrap()
    };
    let root_tids = (0..ACCOUNT_COUNT).map(new).collect();
    let opened = txn.commit().unwrap();
    let bank = Bank { engine: engine.clone(), heap, root_tids };
    let (running, done, lost) = (AtomicBool::new(true), AtomicU64::new(0), AtomicU64::new(0));
    thread::scope(|scope| {
        let workers: Vec<_> = (1..=4u64)
            .map(|seed| {
                let (bank, done, lost) = (&bank, &done, &lost);
                scope.spawn(move || {
                    let mut dice = TestRng(seed * 0x1234_5677);
                    let backend = bank.engine.txns().connect(seed as i32);
                    backend.set_deadlock_timeout(Duration::from_millis(1));
                    for _ in 0..700 {
                        let isolation = [Isolation::ReadCommitted, Isolation::RepeatableRead]
                            [dice.next_below(2) as usize];
                        let txn = bank.engine.txns().begin(&backend, isolation);
                        match bank.transfer(&txn, &mut dice) {
                            Ok(Outcome::Done) if dice.next_below(10) > 0 => {
                                txn.commit().unwrap();
                                done.fetch_add(1, Ordering::Relaxed);
                            }
                            Ok(_) => {
                                txn.abort();
                                lost.fetch_add(1, Ordering::Relaxed);
                            }
                            Err(error) => {
                                assert_eq!(error.code().as_str(), "40P01");
                                txn.abort();
                            }
                        }
                    }
                })
            })
            .collect();
        for seed in 0..2 {
            let (bank, running) = (&bank, &running);
            scope.spawn(move || {
                let backend = bank.engine.txns().connect(100 + seed);
                let txn = bank.engine.txns().begin(&backend, Isolation::ReadCommitted);
                let mut old = Vec::new();
                let mut dice = TestRng(seed as u64 + 99);
                while running.load(Ordering::SeqCst) {
                    let snapshot = txn.statement_snapshot().unwrap();
                    bank.check_balances(&snapshot);
                    old.push(snapshot);
                    // Old snapshots must stay correct too.
                    bank.check_balances(&old[dice.next_below(old.len() as u64) as usize]);
                    if old.len() > 4 {
                        old.swap_remove(dice.next_below(5) as usize);
                    }
                }
            });
        }
        let ended: Vec<_> = workers.into_iter().map(|thread| thread.join()).collect();
        running.store(false, Ordering::SeqCst);
        ended.into_iter().for_each(|result| result.unwrap());
    });
    // The number of conflicts depends on the machine's speed, but enough transfers must succeed for the checks to be
    // meaningful.
    assert!(done.into_inner() > 100, "{lost:?} lost");
    volume.assert_pool_matches(engine.pool());
    assert!(engine.locks().list_locks().is_empty() && engine.txns().row_locks().is_empty());

    let cpls = volume.consistency_points();
    let after = cpls.partition_point(|&cpl| cpl < opened);
    for &cpl in cpls[after..].iter().step_by(307).chain(cpls.last()) {
        let engine = Engine::open(Arc::new(volume.simulate_crash(cpl)), 64, 0).unwrap();
        let heap = engine.heap(HEAP_NODE, TABLE_ID).unwrap();
        let bank = Bank { engine: engine.clone(), heap, root_tids: bank.root_tids.clone() };
        bank.check_balances(&begin(&engine).statement_snapshot().unwrap());
        // No transaction from before the crash may block an update.
        let txn = begin(&engine);
        let snapshot = txn.statement_snapshot().unwrap();
        for &root in &bank.root_tids {
            let (tid, amount) = fetch_via_index(&bank.heap, root, &snapshot).unwrap();
            let id = scan_all(&bank.heap, snapshot.clone()).iter().find(|row| row.0 == tid).unwrap().1;
            let changed = bank
                .heap
                .update(&txn, tid, &mut form_row(id, amount, ""), KEY_UPDATE_OPTIONS, LockWait::NoWait)
                .unwrap();
            assert_eq!(changed.result, TmResult::Ok);
        }
        txn.commit().unwrap();
    }
}
