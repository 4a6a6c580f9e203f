//! Microbenchmarks of the engine's per-row work on an in-memory volume: page changes, index lookups and inserts, row
//! updates and visibility checks.

use divan::Bencher;
use redoubt_access::{
    BTree, BTreeScan, Direction, Engine, FetchBuf, Heap, InsertOptions, KeyRange, TableId, Tid, TmResult,
    UpdateOptions, form_tuple,
};
use redoubt_buffer::{RelNode, kinds};
use redoubt_functions::{Attribute, Datum, TupleDesc, types};
use redoubt_page::{Op, PageId, PatchTarget};
use redoubt_txn::{Backend, CommandId, Isolation, LockWait, MvccHeader, VisibilityCache, Xid};
use std::sync::Arc;

const TABLE: TableId = TableId { database: 5, relation: 16_384 };
/// The number of index entries, enough for a B-tree of three levels.
const INDEX_ENTRY_COUNT: u64 = 100_000;

fn main() {
    divan::main();
}

struct BenchTable {
    engine: Arc<Engine>,
    heap: Arc<Heap>,
    backend: Arc<Backend>,
}

fn create_table() -> BenchTable {
    let (engine, _volume) = Engine::in_memory().expect("an engine");
    let heap = engine.create_heap(RelNode(20_000), TABLE, Xid::INVALID).expect("a table");
    let backend = engine.txns().connect(1);
    BenchTable { engine, heap, backend }
}

fn encode_row(id: i64, amount: i64) -> Vec<u8> {
    let desc = TupleDesc::new(vec![
        Attribute::new("id", types::INT8),
        Attribute::new("amount", types::INT8),
        Attribute::new("filler", types::TEXT),
    ]);
    let mut out = Vec::new();
    let values = [
        Datum::Int8(id),
        Datum::Int8(amount),
        Datum::text("filler of some eighty bytes, as pgbench's accounts have it: no more than that"),
    ];
    form_tuple(&desc, &values, &mut out).expect("a row");
    out
}

/// Inserts and commits one row, and returns its TID.
fn insert_committed_row(table: &BenchTable) -> Tid {
    let txn = table.engine.txns().begin(&table.backend, Isolation::ReadCommitted);
    let tid = table.heap.insert(&txn, &mut encode_row(1, 0), InsertOptions::default()).expect("inserted");
    txn.commit().expect("committed");
    tid
}

/// Measures an MTR that latches one page, changes eight bytes and appends the log record.
#[divan::bench]
fn mini_transaction(bencher: Bencher<'_, '_>) {
    let table = create_table();
    let space = table.engine.pool();
    let id = PageId::new(1 << 20);
    let pin = space.pin(id).expect("a page");
    let mut make = space.begin_mtr(1, 256).expect("log space");
    let page = make.latch(&pin);
    make.change(page, &Op::Initialise { kind: kinds::HEAP, special: &[] });
    make.change(page, &Op::InsertItem { slot: 0, bytes: &[0; 64], shifts_slots: false });
    make.commit();
    let mut count = 0u64;
    bencher.bench_local(|| {
        count += 1;
        let mut mtr = space.begin_mtr(1, 64).expect("log space");
        let page = mtr.latch(&pin);
        let target = PatchTarget::Slot(0);
        mtr.change(page, &Op::PatchBytes { target, offset: 8, bytes: &count.to_le_bytes() });
        mtr.commit()
    });
}

/// Returns an eight-byte key in the order-preserving encoding.
fn index_key(number: u64) -> [u8; 8] {
    number.to_be_bytes()
}

fn tid_for_number(number: u64) -> Tid {
    Tid::new((number / 100) as u32, (number % 100) as u16 + 1)
}

fn create_index() -> (Arc<Engine>, Arc<BTree>) {
    let (engine, _volume) = Engine::in_memory().expect("an engine");
    let tree = engine.create_btree(RelNode(30_000), Xid::INVALID).expect("an index");
    for number in 0..INDEX_ENTRY_COUNT {
        tree.insert(&index_key(number * 2), tid_for_number(number), b"").expect("inserted");
    }
    (engine, tree)
}

/// Returns the next number of a pseudo-random sequence that is the same in every run.
fn next_random(number: &mut u64) -> u64 {
    *number = (*number * 48_271) % 0x7fff_ffff;
    *number
}

#[divan::bench]
fn btree_search(bencher: Bencher<'_, '_>) {
    let (_engine, tree) = create_index();
    let mut number = 1;
    bencher.bench_local(|| {
        let wanted = index_key(next_random(&mut number) % INDEX_ENTRY_COUNT * 2);
        let mut scan = BTreeScan::new(tree.clone(), KeyRange::prefix(&wanted));
        scan.next(Direction::Forward).expect("read").expect("the key is there").tid
    });
}

#[divan::bench(sample_count = 50, sample_size = 500)]
fn btree_insert(bencher: Bencher<'_, '_>) {
    let (_engine, tree) = create_index();
    let (mut number, mut count) = (1, 0);
    bencher.bench_local(|| {
        count += 1;
        // The key falls between two existing keys. The TIDs differ, so that no entry is inserted twice.
        let between = index_key(next_random(&mut number) % INDEX_ENTRY_COUNT * 2 + 1);
        tree.insert(&between, tid_for_number(INDEX_ENTRY_COUNT + count), b"").expect("inserted");
    });
}

/// Measures a transaction that does one HOT update, including its commit record.
#[divan::bench(sample_count = 50, sample_size = 200)]
fn heap_update(bencher: Bencher<'_, '_>) {
    let table = create_table();
    let mut tid = insert_committed_row(&table);
    let options = UpdateOptions {
        key_changed: false,
        indexed_column_changed: false,
        insert_options: InsertOptions::default(),
    };
    let mut bytes = encode_row(1, 1);
    bencher.bench_local(|| {
        let txn = table.engine.txns().begin(&table.backend, Isolation::ReadCommitted);
        let updated = table.heap.update(&txn, tid, &mut bytes, options, LockWait::Block).expect("updated");
        assert_eq!(updated.result, TmResult::Ok);
        tid = updated.tid;
        txn.commit().expect("committed")
    });
}

/// Measures fetching the row that an index entry points to: pinning the page, checking visibility and copying the row.
#[divan::bench]
fn heap_fetch(bencher: Bencher<'_, '_>) {
    let table = create_table();
    let tid = insert_committed_row(&table);
    let txn = table.engine.txns().begin(&table.backend, Isolation::ReadCommitted);
    let snapshot = txn.statement_snapshot().expect("a snapshot");
    let mut buffer = FetchBuf::default();
    bencher.bench_local(|| table.heap.fetch_from_index(tid, &snapshot, &mut buffer).expect("read"));
}

/// Measures the visibility check for a row version of a committed transaction whose commit status is not cached yet.
#[divan::bench]
fn visibility(bencher: Bencher<'_, '_>) {
    let table = create_table();
    let maker = table.engine.txns().begin(&table.backend, Isolation::ReadCommitted);
    let xmin = maker.xid().expect("a number");
    maker.commit().expect("committed");
    let txn = table.engine.txns().begin(&table.backend, Isolation::ReadCommitted);
    let snapshot = txn.statement_snapshot().expect("a snapshot");
    let stamps = MvccHeader { xmin, xmax: Xid::INVALID, command: CommandId::FIRST.into() };
    bencher.bench_local(|| {
        snapshot.is_visible(divan::black_box(&stamps), &mut VisibilityCache::default()).expect("known")
    });
}
