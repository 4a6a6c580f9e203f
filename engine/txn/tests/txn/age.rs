//! Tests that old commit status pages are truncated, and that every outcome can still be looked up.

use redoubt_buffer::{
    MemVolume, PageId, PageVolume, RelKey, ReservedLimit, TRANSACTION_STATUS_NODE, pages_in_use,
};
use redoubt_txn::{Isolation, TxnManager, Xid, XidState};

use crate::visibility::{begin, open};

const PAGE_XIDS: u64 = 32_000;

/// Reopens the volume with its transaction ID counter advanced by `pages` status pages.
fn open_skipping_pages(volume: &MemVolume, pages: u64) -> TxnManager {
    let txns = open(volume);
    txns.space()
        .raise_reserved_limit(ReservedLimit::Xid, (txns.next_xid().get() / PAGE_XIDS + pages) * PAGE_XIDS - 5)
        .unwrap();
    open(volume)
}

/// Runs `count` transactions, some of which abort, and returns whether each committed.
fn run(txns: &TxnManager, count: usize) -> Vec<(Xid, bool)> {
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

fn check(txns: &TxnManager, outcomes: &[(Xid, bool)]) {
    for (xid, commits) in outcomes {
        assert_eq!(matches!(txns.state_blocking(*xid).unwrap(), XidState::Committed(_)), *commits, "{xid}");
    }
}

/// Truncates the status pages, and returns how many remain.
fn truncate_fully(txns: &TxnManager) -> u32 {
    while txns.truncate_status().unwrap() {}
    let status = txns.space().existing_relation(RelKey::main(TRANSACTION_STATUS_NODE)).unwrap();
    status.nblocks() - status.first_block()
}

#[test]
fn a_hundred_million_transactions_take_few_pages() {
    let (volume, mut outcomes) = (MemVolume::new(), Vec::new());
    for round in 0..80 {
        let txns = open_skipping_pages(&volume, 40);
        outcomes.extend(run(&txns, if round % 20 == 0 { 8000 } else { 50 }));
        assert_eq!(truncate_fully(&txns), 3);
    }
    let txns = open(&volume);
    let pool = txns.space().pool();
    assert!(pages_in_use(&pool.pin(PageId::new(0)).unwrap().read()) < 200);
    check(&txns, &outcomes);
    assert!(pool.stats().hits < 500, "old transactions are answered from memory: {:?}", pool.stats());
    volume.assert_pool_matches(pool);
}

#[test]
fn a_crash_anywhere_in_a_truncation_loses_no_outcome() {
    let volume = MemVolume::new();
    let outcomes: Vec<_> = [8000, 8000, 8000, 20, 20]
        .iter()
        .flat_map(|count| run(&open_skipping_pages(&volume, 8), *count))
        .step_by(5)
        .collect();
    let start = volume.vdl();
    truncate_fully(&open(&volume));
    run(&open_skipping_pages(&volume, 12), 1);
    for cpl in volume.cpls().into_iter().filter(|cpl| *cpl > start) {
        let left = volume.crashed_at(cpl);
        let txns = open(&left);
        check(&txns, &outcomes);
        assert!(truncate_fully(&txns) <= 3);
        check(&open(&left), &outcomes);
    }
}

#[test]
fn a_running_transaction_holds_the_watermark() {
    let volume = MemVolume::new();
    let txns = open_skipping_pages(&volume, 1);
    let old = begin(&txns);
    let xid = old.xid().unwrap();
    run(&txns, 2 * PAGE_XIDS as usize + 10);
    assert_eq!(truncate_fully(&txns), 4);
    old.commit().unwrap();
    assert_eq!(truncate_fully(&txns), 3);
    check(&open(&volume), &[(xid, true)]);
}
