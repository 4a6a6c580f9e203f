//! Tests values longer than a page. They are stored in chunks, shared between row versions, and removed with the last
//! version that points to them.

use std::sync::Arc;
use std::thread;

use crate::common::{HEAP_NODE, HOT_UPDATE, TABLE_ID, TestRng, begin, create_table, tuple_desc};
use redoubt_access::{
    Direction, Engine, FetchBuf, Heap, HeapScan, InsertOptions, Tid, TmResult, TupleRef, VacuumOptions,
    deform, form_tuple,
};
use redoubt_buffer::{Fork, RelKey};
use redoubt_functions::Datum;
use redoubt_txn::{LockWait, RowLockMode, Snapshot, Txn};

/// Returns a non-repeating text, so that a missing or misplaced chunk is detected.
fn generate_text(seed: u64, len: usize) -> String {
    (0..).flat_map(|n: u64| format!("{} ", n * 7 + seed).into_bytes()).take(len).map(char::from).collect()
}

fn form_row(id: i64, amount: i64, note: &str) -> Vec<u8> {
    let mut out = Vec::new();
    form_tuple(&tuple_desc(), &[Datum::Int8(id), Datum::Int8(amount), Datum::text(note)], &mut out).unwrap();
    out
}

fn read_note(tuple: TupleRef<'_>) -> String {
    let mut values = Vec::new();
    deform(tuple, &tuple_desc(), 3, &mut values).unwrap();
    values[2].as_str().unwrap().to_owned()
}

fn insert_note(heap: &Heap, txn: &Txn, id: i64, note: &str) -> Tid {
    heap.insert(txn, &mut form_row(id, 0, note), InsertOptions::default()).unwrap()
}

fn update(heap: &Heap, txn: &Txn, tid: Tid, amount: i64, note: &str) -> Tid {
    let updated = heap.update(txn, tid, &mut form_row(1, amount, note), HOT_UPDATE, LockWait::Block).unwrap();
    assert_eq!(updated.result, TmResult::Ok);
    updated.tid
}

fn scan_notes(heap: &Arc<Heap>, snapshot: Snapshot) -> Vec<String> {
    let mut scan = HeapScan::new(heap.clone(), snapshot);
    let mut found = Vec::new();
    while let Some((_, tuple)) = scan.next(Direction::Forward).unwrap() {
        found.push(read_note(tuple));
    }
    found
}

/// Returns the number of blocks in the overflow fork.
fn overflow_blocks(engine: &Engine) -> u32 {
    let key = RelKey { node: HEAP_NODE, fork: Fork::Overflow };
    engine.space().relation(key).unwrap().map_or(0, |fork| fork.nblocks())
}

fn vacuum(engine: &Engine, heap: &Heap) {
    let overflow = heap.overflow_fork().unwrap();
    for fork in std::iter::once(heap).chain(overflow.as_deref()) {
        fork.vacuum(&engine.txns().connect(9), &[], VacuumOptions::default()).unwrap();
    }
}

#[test]
fn inline_and_toasted_values_of_every_length_round_trip() {
    let (engine, volume, heap) = create_table();
    let txn = begin(&engine);
    let lengths = [0, 100, 3900, 3990, 4100, 8000, 8090, 8099, 8100, 8101, 16_200, 100_000, 1_000_000];
    let texts: Vec<String> = lengths.iter().map(|&len| generate_text(len as u64, len)).collect();
    let tids: Vec<Tid> = (0..).zip(&texts).map(|(id, text)| insert_note(&heap, &txn, id, text)).collect();
    let mut rows: Vec<Vec<u8>> = (0..).zip(&texts).map(|(id, text)| form_row(id, 1, text)).collect();
    heap.multi_insert(&txn, &mut rows, InsertOptions::default(), &mut Vec::new()).unwrap();
    txn.commit().unwrap();
    let reader = begin(&engine);
    let snapshot = reader.statement_snapshot().unwrap();
    let twice: Vec<String> = texts.iter().chain(&texts).cloned().collect();
    assert_eq!(scan_notes(&heap, snapshot.clone()), twice);
    let mut buf = FetchBuf::default();
    for (tid, text) in tids.iter().zip(&texts) {
        assert!(heap.fetch(*tid, &snapshot, &mut buf).unwrap());
        assert_eq!(&read_note(buf.tuple()), text);
        assert_eq!(heap.fetch_from_index(*tid, &snapshot, &mut buf).unwrap(), Some(*tid));
        assert_eq!(&read_note(buf.tuple()), text);
        let locked = heap.lock_tuple(&reader, *tid, RowLockMode::Update, LockWait::NoWait, &mut buf).unwrap();
        assert_eq!((locked, &read_note(buf.tuple())), (TmResult::Ok, text));
    }
    assert!(heap.nblocks() < 8, "long values are elsewhere");
    volume.assert_pool_matches(engine.pool());
    let reopened =
        Engine::open(Arc::new(volume.simulate_crash(*volume.consistency_points().last().unwrap())), 64, 0)
            .unwrap();
    let heap = reopened.heap(HEAP_NODE, TABLE_ID).unwrap();
    assert_eq!(scan_notes(&heap, begin(&reopened).statement_snapshot().unwrap()), twice);
}

#[test]
fn versions_share_unchanged_toast_values() {
    let (engine, _, heap) = create_table();
    let long = generate_text(1, 50_000);
    let txn = begin(&engine);
    let mut tid = insert_note(&heap, &txn, 1, &long);
    txn.commit().unwrap();
    let blocks = overflow_blocks(&engine);
    for amount in -9..0 {
        let txn = begin(&engine);
        tid = update(&heap, &txn, tid, amount, &long);
        txn.commit().unwrap();
        // Only the values that the latest version points to survive vacuum.
        drop(begin(&engine).statement_snapshot().unwrap());
        vacuum(&engine, &heap);
        assert_eq!(scan_notes(&heap, begin(&engine).statement_snapshot().unwrap()).concat(), long);
    }
    let reader = begin(&engine);
    let first = reader.statement_snapshot().unwrap();
    for amount in 1..50 {
        let txn = begin(&engine);
        tid = update(&heap, &txn, tid, amount, &long);
        txn.commit().unwrap();
    }
    assert_eq!(overflow_blocks(&engine), blocks, "nothing was stored again");
    let txn = begin(&engine);
    let other = generate_text(2, 50_000);
    tid = update(&heap, &txn, tid, 50, &other);
    txn.commit().unwrap();
    vacuum(&engine, &heap);
    assert_eq!(scan_notes(&heap, first.clone()), [long]);
    let second = reader.statement_snapshot().unwrap();
    assert_eq!(scan_notes(&heap, second.clone()).concat(), other);
    let txn = begin(&engine);
    update(&heap, &txn, tid, 51, "short");
    txn.commit().unwrap();
    drop(first);
    vacuum(&engine, &heap);
    assert_eq!(scan_notes(&heap, second.clone()), [other]);
    drop(second);
    vacuum(&engine, &heap);
    let before = overflow_blocks(&engine);
    let txn = begin(&engine);
    insert_note(&heap, &txn, 2, &generate_text(3, 90_000));
    txn.commit().unwrap();
    assert_eq!(overflow_blocks(&engine), before, "the room of the old pieces is used again");
}

#[test]
fn failed_transactions_leave_toast_values_intact() {
    let (engine, _, heap) = create_table();
    let (long, other) = (generate_text(1, 30_000), generate_text(2, 30_000));
    let txn = begin(&engine);
    let tid = insert_note(&heap, &txn, 1, &long);
    txn.commit().unwrap();
    for _ in 0..3 {
        let txn = begin(&engine);
        txn.begin_sub().unwrap();
        update(&heap, &txn, tid, 1, &other);
        txn.abort_sub();
        assert_eq!(heap.delete(&txn, tid, LockWait::NoWait).unwrap(), TmResult::Ok);
        let own = insert_note(&heap, &txn, 2, &other);
        heap.abort_speculative(&txn, own).unwrap();
        txn.abort();
        vacuum(&engine, &heap);
        assert_eq!(scan_notes(&heap, begin(&engine).statement_snapshot().unwrap()).concat(), long);
    }
    // Values from an aborted insertion or a failed update are not retained when the transaction commits.
    let (winner, loser) = (begin(&engine), begin(&engine));
    let latest = update(&heap, &winner, tid, 1, &long);
    winner.commit().unwrap();
    let lost = heap.update(&loser, tid, &mut form_row(1, 1, &other), HOT_UPDATE, LockWait::Block).unwrap();
    assert!(matches!(lost.result, TmResult::Updated { .. }));
    let own = insert_note(&heap, &loser, 2, &other);
    heap.abort_speculative(&loser, own).unwrap();
    assert_eq!(heap.delete(&loser, latest, LockWait::Block).unwrap(), TmResult::Ok);
    loser.commit().unwrap();
    drop(begin(&engine).statement_snapshot().unwrap());
    vacuum(&engine, &heap);
    let fork = engine.space().existing_relation(RelKey { node: HEAP_NODE, fork: Fork::Overflow }).unwrap();
    for block in 0..fork.nblocks() {
        assert_eq!(engine.space().pin(&fork, block).unwrap().read().slot_count(), 0, "block {block}");
    }
}

#[test]
fn toast_values_survive_concurrent_writers_readers_and_vacuum() {
    let (engine, volume, heap) = create_table();
    let txn = begin(&engine);
    let tids: Vec<Tid> = (0..6).map(|id| insert_note(&heap, &txn, id, &generate_text(0, 9000))).collect();
    txn.commit().unwrap();
    thread::scope(|scope| {
        for (seed, &root) in (1..).zip(&tids) {
            let (engine, heap) = (&engine, &heap);
            scope.spawn(move || {
                let mut dice = TestRng(seed);
                let (mut tid, mut mine) = (root, generate_text(0, 9000));
                for _ in 0..60 {
                    let txn = begin(engine);
                    let len = 3000 + dice.next_below(30_000) as usize;
                    let new = if dice.next_below(2) == 0 {
                        mine.clone()
                    } else {
                        generate_text(dice.next_below(100), len)
                    };
                    let at = update(heap, &txn, tid, 0, &new);
                    if dice.next_below(3) == 0 {
                        txn.abort();
                    } else {
                        txn.commit().unwrap();
                        (tid, mine) = (at, new);
                    }
                    let reader = begin(engine);
                    let snapshot = reader.statement_snapshot().unwrap();
                    let mut buf = FetchBuf::default();
                    assert!(heap.fetch(tid, &snapshot, &mut buf).unwrap());
                    assert_eq!(read_note(buf.tuple()), mine);
                    if dice.next_below(6) == 0 && seed == 1 {
                        vacuum(engine, heap);
                    }
                }
            });
        }
        scope.spawn(|| {
            for _ in 0..40 {
                let reader = begin(&engine);
                assert_eq!(scan_notes(&heap, reader.statement_snapshot().unwrap()).len(), 6);
            }
        });
    });
    volume.assert_pool_matches(engine.pool());
}

#[test]
fn concurrent_in_place_updates_of_one_row_are_not_lost() {
    let (engine, volume, heap) = create_table();
    let txn = begin(&engine);
    let tid = insert_note(&heap, &txn, 1, "sequence");
    txn.commit().unwrap();
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                for _ in 0..500 {
                    let changed = heap.modify_in_place(tid, 200, |old| {
                        let (id, amount) = crate::common::read_id_and_amount(old);
                        Ok(Some(form_row(id, amount + 1, "sequence")))
                    });
                    assert!(changed.unwrap().is_some());
                }
            });
        }
    });
    let mut buf = FetchBuf::default();
    assert!(heap.fetch_ignoring_visibility(tid, &mut buf).unwrap());
    assert_eq!(crate::common::read_id_and_amount(buf.tuple()), (1, 2000));
    assert_eq!(heap.modify_in_place(tid, 200, |_| Ok(None)).unwrap(), None);
    let too_long = heap.modify_in_place(tid, 200, |_| Ok(Some(form_row(1, 1, &generate_text(1, 300)))));
    assert_eq!(too_long.unwrap_err().code().as_str(), "54000");
    volume.assert_pool_matches(engine.pool());
}
