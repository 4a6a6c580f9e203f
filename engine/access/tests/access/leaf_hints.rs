//! Tests scans that start at the leaf of their previous search, after that leaf has changed and while it changes.

use std::ops::Range;
use std::sync::Arc;
use std::thread;

use crate::btree::{create_index, make_key, tid, vacuum};
use crate::common::begin;
use redoubt_access::{BTree, BTreeScan, Direction, Engine, KeyRange, Tid};

/// Keys of this length fill a leaf with about 25 entries.
const KEY_BYTES: usize = 300;
/// Each key has this many numbers for the TIDs of its entries.
const TIDS_PER_KEY: u64 = 100;

fn entry_tid(number: u64, copy: u64) -> Tid {
    tid(number * TIDS_PER_KEY + copy)
}

/// Inserts entries whose payloads differ, so that they form no posting list.
fn insert(engine: &Engine, tree: &BTree, numbers: Range<u64>, copies: Range<u64>) {
    let txn = begin(engine);
    txn.xid().unwrap();
    for number in numbers {
        for copy in copies.clone() {
            tree.insert(&make_key(number, KEY_BYTES), entry_tid(number, copy), &copy.to_be_bytes()).unwrap();
        }
    }
    txn.commit().unwrap();
}

/// Removes entries, and frees the blocks of the emptied leaves if no snapshot prevents it.
fn remove(engine: &Engine, tree: &BTree, is_dead: impl Fn(Tid) -> bool) {
    vacuum(engine, tree, is_dead);
    begin(engine).xid().unwrap();
    drop(begin(engine).statement_snapshot().unwrap());
    vacuum(engine, tree, |_| false);
}

fn search(scan: &mut BTreeScan, number: u64) -> Vec<Tid> {
    scan.rescan(KeyRange::prefix(&make_key(number, KEY_BYTES)));
    Vec::from_iter(std::iter::from_fn(|| scan.next(Direction::Forward).unwrap().map(|entry| entry.tid)))
}

/// Returns a scan whose next search tries the leaf of this key first.
fn scan_with_hint(tree: &Arc<BTree>, number: u64) -> BTreeScan {
    let mut scan = BTreeScan::new(tree.clone(), KeyRange::all());
    search(&mut scan, number);
    search(&mut scan, number);
    scan
}

#[test]
fn a_search_finds_every_entry_whatever_became_of_the_hinted_leaf() {
    type Change = fn(&Engine, &BTree);
    fn empty(engine: &Engine, tree: &BTree) {
        remove(engine, tree, |tid| (entry_tid(40, 0)..entry_tid(160, 0)).contains(&tid));
    }
    let changes: [(&str, Change); 5] = [
        ("unchanged", |_, _| ()),
        ("split among the entries of one key", |engine, tree| insert(engine, tree, 99..102, 1..60)),
        ("deleted", empty),
        ("reused for higher keys", |engine, tree| {
            empty(engine, tree);
            let blocks = tree.nblocks();
            insert(engine, tree, 200..260, 0..1);
            assert_eq!(tree.nblocks(), blocks, "the new leaves are in free blocks");
            insert(engine, tree, 260..400, 0..1);
        }),
        ("reused for the later entries of a lower key", |engine, tree| {
            empty(engine, tree);
            insert(engine, tree, 10..12, 1..TIDS_PER_KEY);
        }),
    ];
    for (name, change) in changes {
        let (engine, _volume, tree) = create_index();
        insert(&engine, &tree, 0..200, 0..1);
        let scans = Vec::from_iter((0..400).map(|number| (number, scan_with_hint(&tree, 100))));
        change(&engine, &tree);
        let entries = tree.check_and_list_entries().unwrap();
        for (number, mut scan) in scans {
            let key = make_key(number, KEY_BYTES);
            let expected = Vec::from_iter(entries.iter().filter(|entry| entry.0 == key).map(|entry| entry.1));
            assert_eq!(search(&mut scan, number), expected, "key {number}, with the leaf {name}");
        }
    }
}

#[test]
fn searches_in_key_order_miss_nothing_while_leaves_are_split_deleted_and_reused() {
    const KEYS: u64 = 30;
    let (engine, _volume, tree) = create_index();
    // The first and the last entry of each key stay. Those between them come and go, and span several leaves.
    insert(&engine, &tree, 0..KEYS, 0..1);
    insert(&engine, &tree, 0..KEYS, TIDS_PER_KEY - 1..TIDS_PER_KEY);
    let lasting = tree.check_and_list_entries().unwrap();
    thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for first in (0..KEYS).step_by(3).cycle().take(60) {
                insert(&engine, &tree, first..first + 3, 1..TIDS_PER_KEY - 1);
                remove(&engine, &tree, |tid| lasting.iter().all(|entry| entry.1 != tid));
            }
        });
        let (reader, mut scan) = (begin(&engine), BTreeScan::new(tree.clone(), KeyRange::all()));
        while !writer.is_finished() {
            for number in (0..KEYS).flat_map(|number| [number; 3]) {
                // The hint outlives each snapshot, so its block can be reused.
                let _snapshot = reader.statement_snapshot().unwrap();
                let found = search(&mut scan, number);
                assert!(found.is_sorted_by(|a, b| a < b), "key {number}: {found:?}");
                assert_eq!(found.first(), Some(&entry_tid(number, 0)));
                assert_eq!(found.last(), Some(&entry_tid(number, TIDS_PER_KEY - 1)));
            }
        }
    });
    assert_eq!(tree.check_and_list_entries().unwrap(), lasting);
}
