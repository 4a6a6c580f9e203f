//! Tests snapshots, commits and crashes. Commits become visible in the order of their LSNs.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use parking_lot::Mutex;
use redoubt_buffer::{BufferPool, Lsn, MemVolume, PageVolume, RelKey, RelNode, Space};
use redoubt_txn::{
    CommandId, Isolation, MvccHeader, Snapshot, Txn, TxnManager, VisibilityCache, Xid, XidState,
    XidVisibility,
};

pub(crate) fn open(volume: &MemVolume) -> TxnManager {
    let pool = BufferPool::new(Arc::new(volume.clone()), 256);
    let space =
        if Space::is_formatted(&pool).unwrap() { Space::open(&pool) } else { Space::create(&pool, 1) };
    TxnManager::open(Arc::new(space.unwrap())).unwrap()
}

fn xid_visibility(txns: &TxnManager, snapshot: &Snapshot, xid: Xid) -> XidVisibility {
    loop {
        match snapshot.xid_visibility(xid) {
            Ok(view) => return view,
            Err(missing) => txns.load_status_page(missing).unwrap(),
        }
    }
}

pub(crate) fn begin(txns: &TxnManager) -> Txn {
    txns.begin(&txns.connect(1), Isolation::ReadCommitted)
}

#[test]
fn a_snapshot_sees_what_is_durable_and_no_more() {
    let volume = MemVolume::new();
    let txns = open(&volume);
    let (writer, reader) = (begin(&txns), begin(&txns));
    let xid = writer.xid().unwrap();
    let before = reader.statement_snapshot().unwrap();
    assert_eq!(xid_visibility(&txns, &before, xid), XidVisibility::Invisible);
    volume.pause_durability();
    let lsn = writer.commit().unwrap();
    // The commit is appended, but a crash could erase it. No snapshot sees it, and its state gives its LSN.
    let in_doubt = reader.statement_snapshot().unwrap();
    assert_eq!(xid_visibility(&txns, &in_doubt, xid), XidVisibility::Invisible);
    assert_eq!(txns.xid_state(xid), Ok(XidState::Committed(lsn)));
    assert_eq!(in_doubt.in_progress_xids(), [xid]);
    volume.resume_durability(None);
    let after = reader.statement_snapshot().unwrap();
    assert_eq!(xid_visibility(&txns, &after, xid), XidVisibility::Committed);
    for old in [&before, &in_doubt] {
        assert_eq!(xid_visibility(&txns, old, xid), XidVisibility::Invisible);
    }
}

#[test]
fn a_remote_snapshot_is_valid_until_the_minimum_snapshot_lsn_passes_it() {
    let txns = open(&MemVolume::new());
    let (early, late) = (begin(&txns), begin(&txns));
    let xids = [early.xid().unwrap(), late.xid().unwrap()];
    early.commit().unwrap();
    let (lsn, xmin) = begin(&txns).statement_snapshot().map(|own| (own.lsn(), own.xmin())).unwrap();
    let later = late.commit().unwrap();
    let borrowed = txns.borrow_remote_snapshot(lsn, xmin, 0).unwrap();
    assert_eq!(
        xids.map(|xid| xid_visibility(&txns, &borrowed, xid)),
        [XidVisibility::Committed, XidVisibility::Invisible]
    );
    assert!(txns.horizon().lsn() >= later, "it holds nothing back");
    assert!(txns.borrow_remote_snapshot(Lsn::MAX, xmin, 0).is_err());
    txns.set_min_remote_snapshot_lsn(lsn);
    assert!(borrowed.check_borrowed_not_too_old().is_ok());
    txns.set_min_remote_snapshot_lsn(later);
    assert!(
        borrowed.check_borrowed_not_too_old().is_err() && txns.borrow_remote_snapshot(lsn, xmin, 0).is_err()
    );
}

#[test]
fn xids_are_assigned_once_and_without_gaps() {
    let txns = open(&MemVolume::new());
    let first = txns.next_xid().get();
    let take = || {
        let backend = txns.connect(1);
        Vec::from_iter(
            (0..10_000).map(|_| txns.begin(&backend, Isolation::ReadCommitted).xid().unwrap().get()),
        )
    };
    let mut all =
        thread::scope(|scope| [(); 4].map(|()| scope.spawn(take)).map(|taker| taker.join().unwrap()))
            .concat();
    all.sort_unstable();
    assert!(all.into_iter().eq(first..first + 40_000));
}

#[test]
fn a_connection_waits_for_the_commits_it_depends_on() {
    let volume = MemVolume::new();
    let txns = open(&volume);
    let backend = txns.connect(1);
    let first = txns.begin(&backend, Isolation::ReadCommitted);
    let xid = first.xid().unwrap();
    volume.pause_durability();
    let lsn = first.commit().unwrap();
    assert_eq!(backend.dependency_lsn(), lsn);
    let second = txns.begin(&backend, Isolation::RepeatableRead);
    let has_snapshot = AtomicBool::new(false);
    thread::scope(|scope| {
        let waiter = scope.spawn(|| {
            let snapshot = second.statement_snapshot().unwrap();
            has_snapshot.store(true, Ordering::SeqCst);
            snapshot
        });
        // Another connection does not wait.
        let other = begin(&txns);
        assert_eq!(
            xid_visibility(&txns, &other.statement_snapshot().unwrap(), xid),
            XidVisibility::Invisible
        );
        assert!(!has_snapshot.load(Ordering::SeqCst));
        volume.resume_durability(None);
        assert_eq!(xid_visibility(&txns, &waiter.join().unwrap(), xid), XidVisibility::Committed);
    });
    // A transaction that wrote nothing may be acknowledged once the commits that it saw are durable.
    assert_eq!(second.commit().unwrap(), lsn);
}

#[test]
fn a_non_durable_snapshot_waits_for_a_commit_still_being_appended() {
    let volume = MemVolume::new();
    let txns = open(&volume);
    let (writer, reader) = (begin(&txns), begin(&txns));
    let xid = writer.xid().unwrap();
    volume.pause_durability();
    let lsn = writer.commit().unwrap();
    // After fencing, any snapshot that has to wait fails.
    volume.fence();
    reader.add_commit_dependency(xid);
    assert_eq!(reader.statement_snapshot().unwrap().lsn(), lsn);
    reader.backend().record_row_commit_dependency(lsn.next());
    assert!(reader.statement_snapshot().is_err(), "its subtransactions may not be in the table yet");
}

#[test]
fn visibility_of_own_rows_depends_on_the_command() {
    let txns = open(&MemVolume::new());
    let txn = begin(&txns);
    let early = txn.statement_snapshot().unwrap();
    let xid = txn.xid().unwrap();
    let cmin = txn.command_id_for_write();
    let made = MvccHeader { xmin: xid, xmax: Xid::INVALID, command: cmin.into() };
    let sees = |snapshot: &Snapshot, stamps: &MvccHeader| {
        snapshot.is_visible(stamps, &mut VisibilityCache::default()).unwrap()
    };
    assert!(!sees(&early, &made), "a command does not see its own rows");
    txn.advance_command().unwrap();
    txn.advance_command().unwrap();
    assert_eq!(txn.command(), CommandId::new(1), "a command that wrote nothing is not counted");
    let next = txn.statement_snapshot().unwrap();
    assert!(sees(&next, &made));
    assert!(
        sees(&early.with_command(txn.command()), &made),
        "an old snapshot recognises its own later number"
    );
    let deleted = MvccHeader { xmax: xid, command: txn.command_id_for_delete(xid, made.command), ..made };
    assert!(sees(&next, &deleted), "the deleting command still sees the row");
    txn.advance_command().unwrap();
    assert!(!sees(&txn.statement_snapshot().unwrap(), &deleted));
}

#[test]
fn subtransactions_commit_with_their_parent_unless_rolled_back() {
    let volume = MemVolume::new();
    let txns = open(&volume);
    let (txn, other) = (begin(&txns), begin(&txns));
    let top = txn.xid().unwrap();
    txn.begin_sub().unwrap();
    txn.begin_sub().unwrap();
    let inner = txn.xid().unwrap();
    let outer = Xid::new(inner.get() - 1);
    assert_eq!(top.get() + 2, inner.get(), "parents get their numbers first");
    txn.commit_sub();
    assert_eq!(txn.xid().unwrap(), outer);
    txn.commit_sub();
    txn.begin_sub().unwrap();
    let failed = txn.xid().unwrap();
    let own = txn.statement_snapshot().unwrap();
    assert_eq!(
        [top, outer, inner, failed].map(|xid| xid_visibility(&txns, &own, xid)),
        [XidVisibility::CurrentTransaction; 4]
    );
    txn.abort_sub();
    assert_eq!(xid_visibility(&txns, &own, failed), XidVisibility::Invisible);
    assert!(txn.is_current_xid(inner) && !txn.is_current_xid(failed));
    txn.begin_sub().unwrap();
    let open_sub = txn.xid().unwrap();
    txn.commit().unwrap();
    let snapshot = other.statement_snapshot().unwrap();
    let reopened = open(&volume);
    let late = begin(&reopened);
    for (xid, expect) in [
        (top, XidVisibility::Committed),
        (outer, XidVisibility::Committed),
        (inner, XidVisibility::Committed),
        (failed, XidVisibility::Invisible),
        (open_sub, XidVisibility::Committed),
    ] {
        assert_eq!(xid_visibility(&txns, &snapshot, xid), expect, "{xid}");
        assert_eq!(
            xid_visibility(&reopened, &late.statement_snapshot().unwrap(), xid),
            expect,
            "{xid} after a restart"
        );
    }
}

#[test]
fn repeatable_read_keeps_its_first_snapshot() {
    let txns = open(&MemVolume::new());
    let reader = txns.begin(&txns.connect(1), Isolation::RepeatableRead);
    let first = reader.statement_snapshot().unwrap();
    let writer = begin(&txns);
    let xid = writer.xid().unwrap();
    writer.commit().unwrap();
    assert_eq!(xid_visibility(&txns, &reader.statement_snapshot().unwrap(), xid), XidVisibility::Invisible);
    assert_eq!(xid_visibility(&txns, &reader.latest_snapshot().unwrap(), xid), XidVisibility::Committed);
    assert_eq!(first.lsn(), reader.statement_snapshot().unwrap().lsn());
}

#[test]
fn a_crash_at_any_point_aborts_uncommitted_transactions_and_reuses_no_xid() {
    let volume = MemVolume::new();
    let txns = open(&volume);
    // Each transaction's ID, its commit LSN if any, and the end of the log when the ID was assigned.
    let mut history: Vec<(Xid, Option<Lsn>, Lsn)> = Vec::new();
    let mut open_ones = Vec::new();
    for round in 0..9000u64 {
        let txn = begin(&txns);
        let xid = txn.xid().unwrap();
        let given_out = volume.last_lsn();
        match round % 7 {
            0 => txn.abort(),
            1 if round % 1000 < 20 => {
                open_ones.push(txn);
                history.push((xid, None, given_out));
                continue;
            }
            _ => {
                let lsn = txn.commit().unwrap();
                history.push((xid, Some(lsn), given_out));
                continue;
            }
        }
        history.push((xid, None, given_out));
    }
    assert!(open_ones.len() > 10);
    for cpl in volume.consistency_points().iter().skip(3).step_by(397).chain([&volume.last_lsn()]) {
        let crashed = open(&volume.simulate_crash(*cpl));
        let snapshot = begin(&crashed).statement_snapshot().unwrap();
        for &(xid, committed, given_out) in &history {
            let survives = committed.is_some_and(|lsn| lsn <= *cpl);
            let expect = if survives { XidVisibility::Committed } else { XidVisibility::Invisible };
            assert_eq!(xid_visibility(&crashed, &snapshot, xid), expect, "{xid} at {cpl}");
            // Any record written under an ID comes after the record that reserved the ID.
            assert!(given_out > *cpl || xid < crashed.next_xid(), "{xid} could be given out again at {cpl}");
        }
    }
}

/// Tests, with several writers and readers, that every snapshot is a prefix of the commits in LSN order, that a
/// connection's snapshots never move backwards, and that no snapshot sees a row version that a horizon allows to be
/// removed.
#[test]
fn every_snapshot_is_a_prefix_of_the_commits() {
    let volume = MemVolume::new();
    let txns = open(&volume);
    let commits: Mutex<Vec<(Lsn, Xid)>> = Mutex::default();
    let seen: Mutex<Vec<(Lsn, Xid, BTreeSet<Xid>)>> = Mutex::default();
    let running = AtomicBool::new(true);
    thread::scope(|scope| {
        let writers: Vec<_> = (0..3)
            .map(|_| {
                scope.spawn(|| {
                    for round in 0..3000 {
                        let txn = begin(&txns);
                        let xid = txn.xid().unwrap();
                        if round % 5 == 0 {
                            txn.abort();
                        } else {
                            commits.lock().push((txn.commit().unwrap(), xid));
                        }
                    }
                })
            })
            .collect();
        for _ in 0..2 {
            scope.spawn(|| {
                let backend = txns.connect(2);
                let mut last = Lsn::ZERO;
                while running.load(Ordering::SeqCst) {
                    let txn = txns.begin(&backend, Isolation::ReadCommitted);
                    let snapshot = txn.statement_snapshot().unwrap();
                    assert!(snapshot.lsn() >= last);
                    last = snapshot.lsn();
                    let horizon = txns.horizon();
                    assert!(horizon.lsn() <= snapshot.lsn() && horizon.xmin() <= snapshot.xmin());
                    let xids = (snapshot.xmax().get().saturating_sub(200).max(3)..snapshot.xmax().get())
                        .map(Xid::new);
                    let visible: BTreeSet<Xid> = xids
                        .inspect(|&xid| {
                            assert!(xid >= snapshot.xmin() || snapshot.xid_visibility(xid).is_ok())
                        })
                        .filter(|&xid| xid_visibility(&txns, &snapshot, xid) == XidVisibility::Committed)
                        .collect();
                    for &xid in &visible {
                        // The horizon may lag behind, but must never treat a committed transaction as aborted.
                        assert!(!horizon.has_aborted(xid).unwrap());
                    }
                    let mut seen = seen.lock();
                    if seen.len() < 5000 {
                        seen.push((snapshot.lsn(), snapshot.xmax(), visible));
                    }
                }
            });
        }
        writers.into_iter().for_each(|writer| writer.join().unwrap());
        running.store(false, Ordering::SeqCst);
    });
    let commits = commits.into_inner();
    for (lsn, xmax, visible) in seen.into_inner() {
        let from = Xid::new(xmax.get().saturating_sub(200).max(3));
        let expect: BTreeSet<Xid> = commits
            .iter()
            .filter(|&&(commit, xid)| commit <= lsn && xid >= from && xid < xmax)
            .map(|&(_, xid)| xid)
            .collect();
        assert_eq!(visible, expect, "the snapshot at {lsn}");
        let missed = commits.iter().find(|&&(commit, xid)| commit <= lsn && xid >= xmax);
        assert_eq!(missed, None, "committed at or below {lsn}, but above {xmax}");
    }
    volume.assert_pool_matches(txns.space().pool());
}

#[test]
fn a_snapshot_holds_the_horizon_back() {
    let volume = MemVolume::new();
    let txns = open(&volume);
    let reader = begin(&txns);
    let held = reader.statement_snapshot().unwrap();
    let writer = begin(&txns);
    let xid = writer.xid().unwrap();
    writer.commit().unwrap();
    assert_eq!(txns.horizon().is_visible_to_all(xid), Ok(false));
    let copy = held.clone();
    drop(held);
    assert_eq!(txns.horizon().is_visible_to_all(xid), Ok(false));
    drop(copy);
    assert_eq!(txns.horizon().is_visible_to_all(xid), Ok(true));
    let failed = begin(&txns);
    let failed_xid = failed.xid().unwrap();
    assert_eq!(txns.horizon().has_aborted(failed_xid), Ok(false));
    failed.abort();
    assert_eq!(txns.horizon().has_aborted(failed_xid), Ok(true));
}

#[test]
fn relations_created_by_aborted_transactions_are_freed() {
    let volume = MemVolume::new();
    let txns = open(&volume);
    let exists =
        |txns: &TxnManager, node: u32| txns.space().relation(RelKey::main(RelNode(node))).unwrap().is_some();
    let create = |node: u32| {
        let txn = begin(&txns);
        let creator = txn.xid().unwrap().get();
        txns.space().create_relation(RelKey::main(RelNode(node)), creator).unwrap();
        txn
    };
    create(101).commit().unwrap();
    create(102).abort();
    let running = create(103);
    txns.free_dead_relations().unwrap();
    assert_eq!([101, 102, 103].map(|node| exists(&txns, node)), [true, false, true]);
    let reader = begin(&txns);
    let snapshot = reader.statement_snapshot().unwrap();
    let dropper = begin(&txns);
    txns.space().drop_relation(RelKey::main(RelNode(101)), dropper.xid().unwrap().get()).unwrap();
    dropper.commit().unwrap();
    txns.free_dead_relations().unwrap();
    assert!(exists(&txns, 101), "a snapshot from before the drop can still read it");
    drop(snapshot);
    txns.free_dead_relations().unwrap();
    assert!(!exists(&txns, 101));
    let crashed = open(&volume.simulate_crash(volume.vdl()));
    crashed.free_dead_relations().unwrap();
    assert!(!exists(&crashed, 103), "the crash ended its creator");
    running.commit().unwrap();
}
