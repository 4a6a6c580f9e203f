//! Shared helpers for the heap tests: a table of (id, amount, note), and functions to read it.
#![allow(dead_code)]

use std::sync::Arc;

use redoubt_access::{
    Direction, Engine, FetchBuf, Heap, HeapScan, InsertOptions, TableId, Tid, TupleRef, UpdateOptions,
    deform, form_tuple,
};
use redoubt_buffer::{MemVolume, RelNode};
use redoubt_functions::{Attribute, Datum, TupleDesc, types};
use redoubt_txn::{Isolation, Snapshot, Txn, Xid};

pub const TABLE_ID: TableId = TableId { database: 5, relation: 16_384 };
pub const HEAP_NODE: RelNode = RelNode(20_000);

/// Options for an update that changes no key or indexed column.
pub const HOT_UPDATE: UpdateOptions = UpdateOptions {
    key_changed: false,
    indexed_column_changed: false,
    insert_options: InsertOptions { toast: None, fillfactor: 100, append_only: false },
};
/// Options for an update that changes a key.
pub const KEY_UPDATE_OPTIONS: UpdateOptions =
    UpdateOptions { key_changed: true, indexed_column_changed: true, ..HOT_UPDATE };

pub fn tuple_desc() -> TupleDesc {
    TupleDesc::new(vec![
        Attribute::new("id", types::INT8),
        Attribute::new("amount", types::INT8),
        Attribute::new("note", types::TEXT),
    ])
}

pub fn form_row(id: i64, amount: i64, note: &str) -> Vec<u8> {
    let mut out = Vec::new();
    form_tuple(&tuple_desc(), &[Datum::Int8(id), Datum::Int8(amount), Datum::text(note)], &mut out).unwrap();
    out
}

pub fn read_id_and_amount(tuple: TupleRef<'_>) -> (i64, i64) {
    let mut values = Vec::new();
    deform(tuple, &tuple_desc(), 2, &mut values).unwrap();
    (values[0].as_int8().unwrap(), values[1].as_int8().unwrap())
}

pub fn begin(engine: &Engine) -> Txn {
    engine.txns().begin(&engine.txns().connect(1), Isolation::ReadCommitted)
}

pub fn scan_all(heap: &Arc<Heap>, snapshot: Snapshot) -> Vec<(Tid, i64, i64)> {
    let mut scan = HeapScan::new(heap.clone(), snapshot);
    let mut rows = Vec::new();
    while let Some((tid, tuple)) = scan.next(Direction::Forward).unwrap() {
        let (id, amount) = read_id_and_amount(tuple);
        rows.push((tid, id, amount));
    }
    rows
}

pub fn create_table() -> (Arc<Engine>, MemVolume, Arc<Heap>) {
    let (engine, volume) = Engine::in_memory().unwrap();
    let heap = engine.create_heap(HEAP_NODE, TABLE_ID, Xid::INVALID).unwrap();
    (engine, volume, heap)
}

pub fn insert(heap: &Heap, txn: &Txn, id: i64, amount: i64) -> Tid {
    heap.insert(txn, &mut form_row(id, amount, ""), InsertOptions::default()).unwrap()
}

/// Returns the TID and amount of the version visible to `snapshot`, for the row that an index entry for `root` points
/// to.
pub fn fetch_via_index(heap: &Heap, root: Tid, snapshot: &Snapshot) -> Option<(Tid, i64)> {
    let mut buf = FetchBuf::default();
    let tid = heap.fetch_from_index(root, snapshot, &mut buf).unwrap()?;
    Some((tid, read_id_and_amount(buf.tuple()).1))
}

/// A small deterministic random number generator, so that runs are repeatable.
pub struct TestRng(pub u64);

impl TestRng {
    pub fn next_below(&mut self, bound: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % bound
    }
}
