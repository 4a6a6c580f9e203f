//! Tests that the `amcheck` checks detect corruption that is injected into pages.

use crate::common::{HEAP_NODE, begin, create_table, form_row};
use redoubt_access::{
    BTree, BTreeScan, BulkBuilder, Direction, Engine, GistColumns, GistSearch, HeapCheckOptions,
    InsertOptions, KeyRange, Tid, TreeCheckOptions, UniqueCheckMode, VacuumOptions, build_gist_key,
};
use redoubt_buffer::{Fork, RelKey};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, gist_class};
use redoubt_page::Op;
use redoubt_page::PatchTarget::{self, Slot, Special};
use redoubt_txn::Xid;
use std::sync::Arc;

fn inject_corruption(engine: &Engine, fork: Fork, block: u32, op: &Op<'_>) {
    let relation = engine.space().existing_relation(RelKey { node: HEAP_NODE, fork }).unwrap();
    let pin = engine.space().pin(&relation, block).unwrap();
    let mut mtr = engine.pool().begin_mtr(1, 256).unwrap();
    let page = mtr.latch(&pin);
    mtr.change(page, op);
    mtr.commit();
}

fn patch_op(target: PatchTarget, offset: u16, bytes: &[u8]) -> Op<'_> {
    Op::PatchBytes { target, offset, bytes }
}

#[test]
fn corruption_in_a_table_is_detected() {
    let insert = |bytes| Op::InsertItem { slot: 2, bytes, shifts_slots: false };
    for (fork, op, words) in [
        (Fork::Main, patch_op(Slot(0), 4, &[1]), "xmin"),
        (Fork::Main, patch_op(Slot(0), 12, &[1]), "xmax"),
        (Fork::Main, patch_op(Slot(0), 0, &[0; 8]), "tuple is dead"),
        (Fork::Main, patch_op(Slot(0), 26, &[2]), "HOT updated"),
        (Fork::Main, patch_op(Slot(0), 28, &[9]), "number of attributes 9"),
        (Fork::Main, patch_op(Slot(0), 28, &[2]), "beyond its last attribute"),
        (Fork::Main, patch_op(Slot(0), 40, &[0xff]), "column: Some(2)"),
        (Fork::Main, patch_op(Slot(1), 26, &[0]), "value is external"),
        (Fork::Main, patch_op(Special, 0, &[0]), "visibility map"),
        (Fork::Main, insert(&[1, 9, 0]), "redirection to offset 9"),
        (Fork::Main, insert(&[7; 5]), "shorter than"),
        (Fork::Overflow, Op::DeleteItem { slot: 0, shifts_slots: false }, "TOASTed value is missing"),
        (Fork::Overflow, patch_op(Slot(0), 30, &[99, 0, 0, 0, 1, 0]), "column: Some(2)"),
    ] {
        let (engine, _volume, heap) = create_table();
        let txn = begin(&engine);
        for length in [20, 9000] {
            heap.insert(&txn, &mut form_row(1, 1, &"x".repeat(length)), InsertOptions::default()).unwrap();
        }
        txn.commit().unwrap();
        heap.vacuum(&engine.txns().connect(9), &[], VacuumOptions::default()).unwrap();
        let txn = begin(&engine);
        let check = HeapCheckOptions {
            snapshot: &txn.statement_snapshot().unwrap(),
            column_count: 3,
            check_toast: true,
        };
        assert!(heap.verify(0..1, &check).unwrap().is_empty());
        inject_corruption(&engine, fork, 0, &op);
        let found = heap.verify(0..1, &check).unwrap();
        assert!(found.len() == 1 && format!("{found:?}").contains(words), "{words}: {found:?}");
    }
}

fn build_two_level_tree(engine: &Engine) -> Arc<BTree> {
    let tree = engine.create_btree(HEAP_NODE, Xid::INVALID).unwrap();
    let mut builder = BulkBuilder::new(tree.clone(), None).unwrap();
    (0..3000).for_each(|n| builder.add(format!("{n:08}").as_bytes(), Tid::new(n, 1), &[]).unwrap());
    builder.finish().unwrap();
    tree
}

#[test]
fn a_search_ends_when_the_root_is_its_own_child() {
    let (engine, _volume) = Engine::in_memory().unwrap();
    let tree = build_two_level_tree(&engine);
    let root = tree.page_stats().unwrap().root_block_and_level.0;
    inject_corruption(&engine, Fork::Main, root, &patch_op(Slot(1), 0, &root.to_le_bytes()));
    for direction in [Direction::Forward, Direction::Backward] {
        let mut scan = BTreeScan::new(tree.clone(), KeyRange::prefix(b"0000000"));
        let error = scan.advance(direction).unwrap_err();
        assert!(error.message().contains("links form a cycle"), "{}", error.message());
    }
}

/// Calls `next` until it fails, which must happen within a million calls, and returns the error message.
fn first_error_message(mut next: impl FnMut() -> PgResult<bool>) -> String {
    let end = (0..1_000_000).map(|_| next()).find(|step| !matches!(step, Ok(true)));
    end.expect("the walk ends").unwrap_err().message().to_owned()
}

#[test]
fn leaf_traversals_stop_at_a_corrupt_right_link() {
    for (target, words) in [(Some(2), "form a cycle"), (Some(1), "form a cycle"), (None, "not a leaf")] {
        let (engine, _volume) = Engine::in_memory().unwrap();
        let tree = build_two_level_tree(&engine);
        let target = target.unwrap_or(tree.page_stats().unwrap().root_block_and_level.0);
        inject_corruption(&engine, Fork::Main, 2, &patch_op(Special, 0, &target.to_le_bytes()));
        let mut scan = BTreeScan::new(tree.clone(), KeyRange::all());
        // No row's liveness is checked, so any table will do.
        let ((_other, _its_volume, heap), txn, row) = (create_table(), begin(&engine), Tid::new(0, 1));
        for message in [
            first_error_message(|| scan.advance(Direction::Forward)),
            first_error_message(|| tree.vacuum(&engine.txns().horizon(), &mut |_| false).map(|_| false)),
            first_error_message(|| tree.find_conflict(&txn, &heap, b"0", row).map(|_| false)),
            first_error_message(|| {
                tree.insert_unique(&txn, &heap, b"0", row, &[], UniqueCheckMode::Deferred).map(|_| false)
            }),
        ] {
            assert!(message.contains(words), "{target}: {message}");
        }
    }
}

#[test]
fn gist_traversals_stop_when_links_form_a_cycle() {
    let own_sibling = [&1_u64.to_le_bytes()[..], &u64::MAX.to_le_bytes()].concat();
    for (block, op) in [(1, patch_op(Special, 0, &own_sibling)), (0, patch_op(Slot(1), 0, &[0; 4]))] {
        let (engine, _volume) = Engine::in_memory().unwrap();
        let tree = engine.create_gist(HEAP_NODE, Xid::INVALID).unwrap();
        let columns: Arc<GistColumns> = Arc::new([gist_class("spg_text_config").unwrap()]);
        let mut key = Vec::new();
        for n in 0..1000 {
            build_gist_key(&columns, [Datum::text("some text")].iter(), &mut key).unwrap();
            tree.insert(&columns, &key, Tid::new(n, 1), 0).unwrap();
        }
        inject_corruption(&engine, Fork::Main, block, &op);
        let mut search = GistSearch::new(tree.clone(), columns, Vec::new());
        for message in [
            first_error_message(|| search.next_tid().map(|tid| tid.is_some())),
            first_error_message(|| tree.vacuum(&engine.txns().horizon(), &mut |_| false).map(|_| false)),
        ] {
            assert!(message.contains("form a cycle"), "{message}");
        }
    }
}

#[test]
fn corruption_in_a_btree_is_detected() {
    const LEAF_BLOCK: Option<u32> = Some(2);
    const ROOT_BLOCK: Option<u32> = None;
    for (block, op, check_parents, check_root_descent, words) in [
        (LEAF_BLOCK, patch_op(Slot(5), 2, b"!"), false, false, "out of order"),
        (LEAF_BLOCK, patch_op(Slot(1), 2, b"!"), false, false, "outside the node's bounds"),
        (LEAF_BLOCK, patch_op(Slot(0), 0, b"!"), false, false, "outside the node's bounds"),
        (LEAF_BLOCK, patch_op(Special, 0, &[1]), false, false, "not above its left sibling's"),
        (LEAF_BLOCK, patch_op(Special, 0, &[0]), false, false, "only one of"),
        (LEAF_BLOCK, patch_op(Special, 4, &[1]), false, false, "its level"),
        (LEAF_BLOCK, patch_op(Special, 0, &[6]), true, false, "different children"),
        (ROOT_BLOCK, Op::DeleteItem { slot: 3, shifts_slots: true }, true, false, "different children"),
        (ROOT_BLOCK, patch_op(Slot(2), 0, &[6]), false, true, "search from the root"),
    ] {
        let (engine, _volume) = Engine::in_memory().unwrap();
        let tree = build_two_level_tree(&engine);
        let verify = || tree.verify(TreeCheckOptions { check_parents, check_root_descent }, &mut |_, _| ());
        verify().unwrap();
        inject_corruption(
            &engine,
            Fork::Main,
            block.unwrap_or(tree.page_stats().unwrap().root_block_and_level.0),
            &op,
        );
        let error = verify().expect_err(words);
        assert!(error.message().contains(words), "{words}: {}", error.message());
    }
}
