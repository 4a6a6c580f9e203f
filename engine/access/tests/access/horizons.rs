//! Tests which snapshots keep row versions and the storage of dropped relations.

use crate::common::{TABLE_ID, begin, create_table, insert};
use redoubt_access::{Engine, VacuumOptions};
use redoubt_buffer::RelNode;
use redoubt_txn::{ALL_DATABASES, CommandId, Isolation, LockWait, OpenSnapshots, Snapshot, Txn};

const OWN_DATABASE: u32 = TABLE_ID.database;
const OTHER_DATABASE: u32 = 77;

/// A way in which a snapshot is kept.
#[derive(Clone, Copy, Debug)]
enum Holder {
    Session(u32),
    /// A session that reads other databases than its own.
    AcrossDatabases(u32),
    Reader(u32),
    /// A reader that reports only its oldest snapshot.
    OldReader(u32),
}

/// The holders, and whether each can read a table of `OWN_DATABASE`.
const HOLDERS: [(Holder, bool); 7] = [
    (Holder::Session(OWN_DATABASE), true),
    (Holder::Session(OTHER_DATABASE), false),
    (Holder::Session(ALL_DATABASES), true),
    (Holder::AcrossDatabases(OTHER_DATABASE), true),
    (Holder::Reader(OWN_DATABASE), true),
    (Holder::Reader(OTHER_DATABASE), false),
    (Holder::OldReader(OTHER_DATABASE), true),
];

fn commit(engine: &Engine, work: impl FnOnce(&Txn)) {
    let txn = begin(engine);
    txn.xid().unwrap();
    work(&txn);
    engine.pool().wait_durable(txn.commit().unwrap()).unwrap();
}

/// Takes a snapshot, and commits `work` while it is kept.
fn commit_beside(engine: &Engine, holder: Holder, work: impl FnOnce()) -> Option<Snapshot> {
    let (Holder::Session(database)
    | Holder::AcrossDatabases(database)
    | Holder::Reader(database)
    | Holder::OldReader(database)) = holder;
    let txns = engine.txns();
    let backend = txns.connect(2);
    backend.confine_to_database(database);
    let snapshot = txns.take_snapshot(&backend, CommandId::FIRST).unwrap();
    let wide =
        matches!(holder, Holder::AcrossDatabases(_)).then(|| txns.snapshot_of_all_databases(&snapshot));
    work();
    let report = match holder {
        Holder::Session(_) => return Some(snapshot),
        Holder::AcrossDatabases(_) => return wide,
        Holder::Reader(_) => txns.open_snapshots(),
        Holder::OldReader(_) => OpenSnapshots::since(snapshot.lsn(), snapshot.xmin()),
    };
    txns.start_replica_journal();
    txns.set_replica_snapshots(report);
    None
}

#[test]
fn only_snapshots_that_can_read_a_table_keep_its_rows() {
    for (holder, can_read) in HOLDERS {
        let (engine, _volume, heap) = create_table();
        let mut row = None;
        commit(&engine, |txn| row = Some(insert(&heap, txn, 1, 1)));
        let before = engine.pool().vdl();
        let delete = |txn: &Txn| assert!(heap.delete(txn, row.unwrap(), LockWait::Block).is_ok());
        let _kept = commit_beside(&engine, holder, || commit(&engine, delete));
        let stats = heap.vacuum(&engine.txns().connect(3), &[], VacuumOptions::default()).unwrap();
        assert_eq!(stats.rows_recently_dead, u64::from(can_read), "{holder:?}");
        assert_eq!(engine.txns().horizon().lsn(), before, "{holder:?} keeps the rows of shared catalogs");
    }
}

#[test]
fn dropped_storage_is_kept_only_for_snapshots_between_its_creation_and_its_drop() {
    let [earlier, later] = [RelNode(30_000), RelNode(30_001)];
    for (holder, can_read) in HOLDERS {
        let (engine, _volume) = Engine::in_memory().unwrap();
        let create = |node| {
            commit(&engine, |txn| drop(engine.create_heap(node, TABLE_ID, txn.xid().unwrap()).unwrap()));
        };
        create(earlier);
        let _kept = commit_beside(&engine, holder, || {
            create(later);
            for node in [earlier, later] {
                commit(&engine, |txn| engine.drop_storage(node, OWN_DATABASE, txn.xid().unwrap()).unwrap());
            }
        });
        engine.free_dead_storage().unwrap();
        let exists = [earlier, later].map(|node| !engine.space().relation_forks(node).is_empty());
        assert_eq!(exists, [can_read, matches!(holder, Holder::OldReader(_))], "{holder:?}");
    }
}

#[test]
fn a_transaction_keeps_dropped_storage_only_through_statements_that_began_before_the_drop() {
    for isolation in [Isolation::RepeatableRead, Isolation::Serializable] {
        for earlier_statements in [0, 1] {
            let (engine, _volume, heap) = create_table();
            let txns = engine.txns();
            let report = txns.begin(&txns.connect(2), isolation);
            (0..earlier_statements).for_each(|_| drop(report.statement_snapshot().unwrap()));
            let cursor = report.statement_snapshot().unwrap();
            let (seen, node) = (cursor.lsn(), heap.rel_node());
            commit(&engine, |txn| engine.drop_storage(node, OWN_DATABASE, txn.xid().unwrap()).unwrap());
            assert_eq!(engine.free_dead_storage().unwrap(), 0);
            let _later = report.statement_snapshot().unwrap();
            drop(cursor);
            engine.free_dead_storage().unwrap();
            assert!(engine.space().relation_forks(node).is_empty());
            assert_eq!(txns.database_horizon(OWN_DATABASE).lsn(), seen, "its rows are still kept");
        }
    }
}

#[test]
fn storage_is_kept_while_its_drop_may_be_rolled_back() {
    let (engine, _volume, heap) = create_table();
    let dropper = engine.txns().begin(&engine.txns().connect(2), Isolation::ReadCommitted);
    engine.drop_storage(heap.rel_node(), OWN_DATABASE, dropper.xid().unwrap()).unwrap();
    commit(&engine, |_| ());
    assert_eq!(engine.free_dead_storage().unwrap(), 0);
    dropper.abort();
    assert_eq!(engine.free_dead_storage().unwrap(), 0);
}

#[test]
fn snapshots_that_a_report_does_not_list_count_for_all_databases() {
    let (engine, _volume) = Engine::in_memory().unwrap();
    let take =
        || commit_beside(&engine, Holder::Session(OTHER_DATABASE), || commit(&engine, |_| ())).unwrap();
    let [first, second] = [take(), take()];
    let mut report = engine.txns().open_snapshots();
    assert_eq!(report.oldest(OWN_DATABASE).lsn, engine.pool().vdl().get());
    report.list_at_most(1);
    assert_eq!(report.oldest(OWN_DATABASE).lsn, second.lsn().get());
    assert_eq!(report.oldest(OTHER_DATABASE).lsn, first.lsn().get());
}
