//! Tests that old commit status pages are truncated, and that every outcome can still be looked up.

use redoubt_buffer::{
    MemVolume, PageId, PageVolume, RelKey, ReservedIdKind, TRANSACTION_STATUS_NODE, pages_in_use,
};
use redoubt_txn::{Isolation, TxnManager, Xid, XidState};

use crate::visibility::{begin, open};

const XIDS_PER_PAGE: u64 = 32_000;

/// Reopens the volume with its transaction ID counter advanced by `pages` status pages.
fn reopen_with_advanced_xid_counter(volume: &MemVolume, pages: u64) -> TxnManager {
    let txns = open(volume);
    txns.space()
        .raise_reserved_limit(
            ReservedIdKind::Xid,
            (txns.next_xid().get() / XIDS_PER_PAGE + pages) * XIDS_PER_PAGE - 5,
        )
        .unwrap();
    open(volume)
}

/// Runs `count` transactions, some of which abort, and returns whether each committed.
fn run_transactions(txns: &TxnManager, count: usize) -> Vec<(Xid, bool)> {
    let backend = txns.connect(1);
    let one = |_| {
        let txn = txns.begin(&backend, Isolation::ReadCommitted);
        let xid = txn.xid().unwrap();
        let commits = xid.get() % 7 > 1;
        if commits {
            txn.commit().unwrap();
        } else {
            txn.abort();
        }
        (xid, commits)
    };
    (0..count).map(one).collect()
}

fn check_outcomes(txns: &TxnManager, outcomes: &[(Xid, bool)]) {
    for (xid, commits) in outcomes {
        assert_eq!(
            matches!(txns.xid_state_blocking(*xid).unwrap(), XidState::Committed(_)),
            *commits,
            "{xid}"
        );
    }
}

/// Truncates the status pages, and returns how many remain.
fn truncate_fully(txns: &TxnManager) -> u32 {
    while txns.truncate_status_pages().unwrap() {}
    let status = txns.space().existing_relation(RelKey::main(TRANSACTION_STATUS_NODE)).unwrap();
    status.nblocks() - status.first_block()
}

#[test]
fn a_hundred_million_transactions_take_few_pages() {
    let (volume, mut outcomes) = (MemVolume::new(), Vec::new());
    for round in 0..80 {
        let txns = reopen_with_advanced_xid_counter(&volume, 40);
        outcomes.extend(run_transactions(&txns, if round % 20 == 0 { 8000 } else { 50 }));
        assert_eq!(truncate_fully(&txns), 3);
    }
    let txns = open(&volume);
    let pool = txns.space().pool();
    assert!(pages_in_use(&pool.pin(PageId::new(0)).unwrap().read()) < 200);
    check_outcomes(&txns, &outcomes);
    assert!(pool.stats().hits < 500, "old transactions are answered from memory: {:?}", pool.stats());
    volume.assert_pool_matches(pool);
}

#[test]
fn a_crash_anywhere_in_a_truncation_loses_no_outcome() {
    let volume = MemVolume::new();
    let outcomes: Vec<_> = [8000, 8000, 8000, 20, 20]
        .iter()
        .flat_map(|count| run_transactions(&reopen_with_advanced_xid_counter(&volume, 8), *count))
        .step_by(5)
        .collect();
    let start = volume.vdl();
    truncate_fully(&open(&volume));
    run_transactions(&reopen_with_advanced_xid_counter(&volume, 12), 1);
    for cpl in volume.consistency_points().into_iter().filter(|cpl| *cpl > start) {
        let left = volume.simulate_crash(cpl);
        let txns = open(&left);
        check_outcomes(&txns, &outcomes);
        assert!(truncate_fully(&txns) <= 3);
        check_outcomes(&open(&left), &outcomes);
    }
}

#[test]
fn a_running_transaction_holds_back_the_watermark() {
    let volume = MemVolume::new();
    let txns = reopen_with_advanced_xid_counter(&volume, 1);
    let old = begin(&txns);
    let xid = old.xid().unwrap();
    run_transactions(&txns, 2 * XIDS_PER_PAGE as usize + 10);
    assert_eq!(truncate_fully(&txns), 4);
    old.commit().unwrap();
    assert_eq!(truncate_fully(&txns), 3);
    check_outcomes(&open(&volume), &[(xid, true)]);
}
