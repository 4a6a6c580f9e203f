//! Tests that commit timestamps survive crashes and are trimmed.

use redoubt_buffer::{COMMIT_TIMESTAMPS_NODE, MemVolume, RelKey};
use redoubt_txn::{CommitOrigin, CommitTimestamp, Isolation, TxnManager, Xid, XidState};

use crate::visibility::{begin, open};

const XIDS_PER_PAGE: u64 = 672;

fn open_with_tracking(volume: &MemVolume, retained_xids: Option<u64>) -> TxnManager {
    let txns = open(volume);
    txns.configure_commit_timestamps(retained_xids).unwrap();
    txns
}

/// Commits `count` transactions, each with its ID as its timestamp.
fn commit_transactions(txns: &TxnManager, count: u64) -> Vec<Xid> {
    let backend = txns.connect(1);
    let one = |_| {
        let txn = txns.begin(&backend, Isolation::ReadCommitted);
        let xid = txn.xid().unwrap();
        backend.set_replication_origin(CommitOrigin { id: 7, time_us: Some(xid.get().cast_signed()) });
        txn.commit().unwrap();
        xid
    };
    (0..count).map(one).collect()
}

fn has_timestamp(txns: &TxnManager, xid: Xid) -> bool {
    let found = txns.commit_timestamp(xid).unwrap();
    assert!(
        found.is_none_or(|found| found == CommitTimestamp { time_us: xid.get().cast_signed(), origin_id: 7 })
    );
    found.is_some()
}

/// Trims the timestamp pages, and returns how many remain.
fn trim_and_count_pages(txns: &TxnManager) -> u32 {
    while txns.trim_commit_timestamps().unwrap() {}
    let entries = txns.space().existing_relation(RelKey::main(COMMIT_TIMESTAMPS_NODE)).unwrap();
    entries.nblocks() - entries.first_block()
}

#[test]
fn nothing_is_stored_while_tracking_is_off() {
    let txns = open_with_tracking(&MemVolume::new(), None);
    assert!(!has_timestamp(&txns, commit_transactions(&txns, 1)[0]));
    assert!(txns.tracked_commit_range().unwrap().is_none());
    assert!(txns.space().relation_forks(COMMIT_TIMESTAMPS_NODE).is_empty());
}

#[test]
fn after_any_crash_exactly_the_committed_subtransactions_have_the_timestamp() {
    let volume = MemVolume::new();
    drop(open(&volume));
    let start = volume.last_lsn();
    let txns = open_with_tracking(&volume, Some(u64::MAX));
    let txn = begin(&txns);
    let mut xids = vec![txn.xid().unwrap()];
    for number in 0..3 * XIDS_PER_PAGE {
        txn.begin_sub().unwrap();
        xids.push(txn.xid().unwrap());
        if number % 5 == 0 { txn.abort_sub() } else { txn.commit_sub() }
    }
    txn.commit().unwrap();
    volume.assert_pool_matches(txns.space().pool());
    let timestamp = txns.commit_timestamp(xids[0]).unwrap().expect("it has committed");
    for cpl in volume.consistency_points().into_iter().filter(|cpl| *cpl > start) {
        let txns = open_with_tracking(&volume.simulate_crash(cpl), Some(u64::MAX));
        let expected = |xid| {
            matches!(txns.xid_state_blocking(xid).unwrap(), XidState::Committed(_)).then_some(timestamp)
        };
        for &xid in &xids {
            assert_eq!(txns.commit_timestamp(xid).unwrap(), expected(xid), "{xid} at {cpl:?}");
        }
        let last = txns.tracked_commit_range().unwrap().unwrap().last_commit;
        assert_eq!(last, expected(xids[0]).map(|timestamp| (xids[0], timestamp)));
        assert!(has_timestamp(&txns, commit_transactions(&txns, 1)[0]));
    }
}

#[test]
fn old_timestamps_are_trimmed_unless_a_transaction_is_still_running() {
    let volume = MemVolume::new();
    let txns = open_with_tracking(&volume, Some(2 * XIDS_PER_PAGE));
    let running = begin(&txns);
    running.xid().unwrap();
    let mut xids = commit_transactions(&txns, 35 * XIDS_PER_PAGE);
    assert_eq!(trim_and_count_pages(&txns), 36);
    running.commit().unwrap();
    assert_eq!(trim_and_count_pages(&txns), 3);
    // These commits reuse the trimmed pages.
    xids.extend(commit_transactions(&txns, 15 * XIDS_PER_PAGE));
    let txns = open_with_tracking(&volume, Some(u64::MAX));
    let oldest = txns.tracked_commit_range().unwrap().unwrap().oldest_xid;
    assert_eq!(oldest, xids[33 * XIDS_PER_PAGE as usize - 1]);
    assert!(xids.iter().all(|xid| has_timestamp(&txns, *xid) == (*xid >= oldest)));
}

#[test]
fn turning_tracking_off_discards_the_timestamps() {
    let volume = MemVolume::new();
    let first = commit_transactions(&open_with_tracking(&volume, Some(u64::MAX)), 3 * XIDS_PER_PAGE);
    let off = open_with_tracking(&volume, None);
    let untracked = commit_transactions(&off, 1);
    assert_eq!(trim_and_count_pages(&off), 1);
    let txns = open_with_tracking(&volume, Some(u64::MAX));
    assert_eq!(txns.tracked_commit_range().unwrap().unwrap().last_commit, None);
    assert!(has_timestamp(&txns, commit_transactions(&txns, 1)[0]));
    assert!(!first.iter().chain(&untracked).any(|xid| has_timestamp(&txns, *xid)));
}
