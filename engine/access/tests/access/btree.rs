//! Tests B-trees against a model, single-threaded and concurrently. Each tree is finally verified and compared with the
//! log.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use crate::common::{TestRng, begin};
use parking_lot::Mutex;
use redoubt_access::{BTree, BTreeScan, BulkBuilder, Direction, Engine, KeyRange, MAX_ENTRY_BYTES, Tid};
use redoubt_buffer::{MemVolume, PageVolume, RelNode};
use redoubt_txn::Xid;

const INDEX_NODE: RelNode = RelNode(30_000);

pub(crate) fn create_index() -> (Arc<Engine>, MemVolume, Arc<BTree>) {
    let (engine, volume) = Engine::in_memory().unwrap();
    let tree = engine.create_btree(INDEX_NODE, Xid::INVALID).unwrap();
    (engine, volume, tree)
}

/// Returns a prefix-free key: `len` bytes, then a terminator that occurs nowhere else in it.
pub(crate) fn make_key(number: u64, len: usize) -> Vec<u8> {
    let mut key = format!("{number:06}").into_bytes();
    key.resize(len.max(6), b'~');
    key.push(0);
    key
}

pub(crate) fn tid(number: u64) -> Tid {
    Tid::new((number / 100) as u32, (number % 100) as u16 + 1)
}

pub(crate) fn scan_entries(tree: &Arc<BTree>, range: KeyRange, direction: Direction) -> Vec<(Vec<u8>, Tid)> {
    let mut scan = BTreeScan::new(tree.clone(), range);
    let mut found = Vec::new();
    while let Some(entry) = scan.next(direction).unwrap() {
        found.push((entry.key.to_vec(), entry.tid));
    }
    found
}

fn check_against_model(tree: &Arc<BTree>, model: &BTreeSet<(Vec<u8>, Tid)>) {
    let model: Vec<_> = model.iter().cloned().collect();
    assert_eq!(tree.check_and_list_entries().unwrap(), model);
    assert_eq!(scan_entries(tree, KeyRange::all(), Direction::Forward), model);
    let mut backward = scan_entries(tree, KeyRange::all(), Direction::Backward);
    backward.reverse();
    assert_eq!(backward, model);
}

pub(crate) fn vacuum(
    engine: &Engine,
    tree: &BTree,
    is_dead: impl Fn(Tid) -> bool,
) -> redoubt_access::IndexVacuumStats {
    tree.vacuum(&engine.txns().horizon(), &mut |tid| is_dead(tid)).unwrap()
}

#[test]
fn inserts_of_any_size_and_order_match_the_model() {
    for (seed, max_len) in [(1u64, 8usize), (2, 40), (3, 700), (4, MAX_ENTRY_BYTES - 7)] {
        let (engine, volume, tree) = create_index();
        let mut dice = TestRng(seed);
        let mut model = BTreeSet::new();
        let count = if max_len > 500 { 600 } else { 4000 };
        for n in 0..count {
            let number = match n % 3 {
                0 => n,
                1 => 5000 - n,
                _ => dice.next_below(5000),
            };
            let len = 6 + dice.next_below(max_len as u64 - 6) as usize;
            let entry = (make_key(number, len), tid(dice.next_below(100_000)));
            if model.insert(entry.clone()) {
                tree.insert(&entry.0, entry.1, b"").unwrap();
            } else {
                assert_eq!(tree.insert(&entry.0, entry.1, b"").unwrap_err().code().as_str(), "XX002");
            }
        }
        check_against_model(&tree, &model);
        assert!(tree.height() > 0);
        volume.assert_pool_matches(engine.pool());
        let reopened = Engine::open(Arc::new(volume.simulate_crash(volume.vdl())), 64, 0).unwrap();
        check_against_model(&reopened.btree(INDEX_NODE).unwrap(), &model);
    }
}

#[test]
fn oversized_entries_are_rejected() {
    let (_, _, tree) = create_index();
    tree.insert(&vec![b'k'; MAX_ENTRY_BYTES - 16], tid(1), &[7; 10]).unwrap();
    let error = tree.insert(&vec![b'l'; MAX_ENTRY_BYTES - 15], tid(1), &[7; 10]).unwrap_err();
    assert_eq!(error.code().as_str(), "54000");
    assert_eq!(error.message(), "index row size 2705 exceeds btree version 4 maximum 2704");
    let mut scan = BTreeScan::new(tree, KeyRange::all());
    let entry = scan.next(Direction::Forward).unwrap().unwrap();
    assert_eq!((entry.key.len(), entry.payload), (MAX_ENTRY_BYTES - 16, &[7; 10][..]));
}

#[test]
fn btree_range_scans_match_a_model_in_both_directions() {
    let (_, _, tree) = create_index();
    let mut model = BTreeSet::new();
    let mut dice = TestRng(77);
    for _ in 0..3000 {
        let entry = (make_key(dice.next_below(400) * 2, 6), tid(dice.next_below(10_000)));
        if model.insert(entry.clone()) {
            tree.insert(&entry.0, entry.1, b"").unwrap();
        }
    }
    for round in 0..500 {
        let (a, b) = (make_key(dice.next_below(820), 6), make_key(dice.next_below(820), 6));
        let bound = |kind: u64, key: &[u8]| match kind {
            0 => Bound::Unbounded,
            1 => Bound::Included(key.to_vec()),
            _ => Bound::Excluded(key.to_vec()),
        };
        let (low, high) = (bound(dice.next_below(3), &a), bound(dice.next_below(3), &b));
        let within = |key: &Vec<u8>| {
            let above = match &low {
                Bound::Unbounded => true,
                Bound::Included(low) => key >= low,
                Bound::Excluded(low) => key > low,
            };
            above
                && match &high {
                    Bound::Unbounded => true,
                    Bound::Included(high) => key <= high,
                    Bound::Excluded(high) => key < high,
                }
        };
        let as_slice = |bound: &Bound<Vec<u8>>| match bound {
            Bound::Unbounded => Bound::Unbounded,
            Bound::Included(key) => Bound::Included(key.clone()),
            Bound::Excluded(key) => Bound::Excluded(key.clone()),
        };
        let (low_key, high_key) = (as_slice(&low), as_slice(&high));
        let range =
            KeyRange::new(low_key.as_ref().map(|key| &key[..]), high_key.as_ref().map(|key| &key[..]));
        let mut expect: Vec<_> = model.iter().filter(|(key, _)| within(key)).cloned().collect();
        assert_eq!(scan_entries(&tree, range.clone(), Direction::Forward), expect, "{range:?}");
        // Step back and forth, past both ends.
        let mut scan = BTreeScan::new(tree.clone(), range.clone());
        let mut at = -1i64;
        for _ in 0..60 {
            let steps = dice.next_below(200) as i64 - 100;
            let direction = if steps > 0 { Direction::Forward } else { Direction::Backward };
            if round % 2 == 0 && at == -1 && steps <= 0 {
                continue;
            }
            for _ in 0..steps.abs() {
                at = (at + steps.signum()).clamp(-1, expect.len() as i64);
                let found = scan.next(direction).unwrap().map(|entry| (entry.key.to_vec(), entry.tid));
                let wanted = usize::try_from(at).ok().and_then(|at| expect.get(at)).cloned();
                if round % 2 == 0 || at >= 0 {
                    assert_eq!(found, wanted);
                } else {
                    at = if found.is_some() { expect.len() as i64 - 1 } else { at };
                    break;
                }
            }
            if round % 2 == 1 && at == -1 {
                break;
            }
        }
        expect.reverse();
        assert_eq!(scan_entries(&tree, range, Direction::Backward), expect);
    }
}

#[test]
fn restore_returns_to_the_marked_position() {
    let (_, _, tree) = create_index();
    for n in 0..1000 {
        tree.insert(&make_key(n, 6), tid(n), b"p").unwrap();
    }
    let mut scan = BTreeScan::new(tree, KeyRange::new(Bound::Included(&make_key(100, 6)), Bound::Unbounded));
    let next = |scan: &mut BTreeScan| scan.next(Direction::Forward).unwrap().map(|entry| entry.tid);
    assert_eq!(next(&mut scan), Some(tid(100)));
    let mark = scan.mark_position();
    let after: Vec<_> = (0..899).map(|_| next(&mut scan)).collect();
    assert_eq!(after.last(), Some(&Some(tid(999))));
    assert_eq!(next(&mut scan), None);
    scan.restore_position(&mark);
    assert_eq!(next(&mut scan), Some(tid(101)));
}

#[test]
fn bulk_built_trees_behave_like_incrementally_built_ones() {
    for (count, max_len, fillfactor) in
        [(0u64, 8usize, None), (1, 8, None), (20_000, 8, None), (3000, 600, Some(50)), (300, 2690, Some(100))]
    {
        let (engine, volume) = Engine::in_memory().unwrap();
        let tree = engine.create_btree(INDEX_NODE, Xid::INVALID).unwrap();
        let mut dice = TestRng(count + 5);
        let mut model = BTreeSet::new();
        for n in 0..count {
            model.insert((make_key(n / 3, 6 + dice.next_below(max_len as u64 - 6) as usize), tid(n)));
        }
        let mut builder = BulkBuilder::new(tree.clone(), fillfactor).unwrap();
        for (key, tid) in &model {
            builder.add(key, *tid, b"").unwrap();
        }
        builder.finish().unwrap();
        check_against_model(&tree, &model);
        for n in 0..500 {
            let entry = (make_key(dice.next_below(count + 10), 9), tid(1_000_000 + n));
            tree.insert(&entry.0, entry.1, b"").unwrap();
            model.insert(entry);
        }
        check_against_model(&tree, &model);
        volume.assert_pool_matches(engine.pool());
    }
}

#[test]
fn vacuum_removes_entries_and_empty_leaves_and_their_blocks_are_used_again() {
    let (engine, volume, tree) = create_index();
    let mut model = BTreeSet::new();
    for n in 0..20_000 {
        tree.insert(&make_key(n, 20), tid(n), b"").unwrap();
        model.insert((make_key(n, 20), tid(n)));
    }
    let blocks = tree.nblocks();
    let holder = begin(&engine);
    let held = holder.statement_snapshot().unwrap();
    let consume = || begin(&engine).xid().map(drop).unwrap();
    // Remove one wide range, and every other entry elsewhere.
    let is_dead = |tid: Tid| {
        let n = u64::from(tid.block) * 100 + u64::from(tid.slot) - 1;
        (2000..17_000).contains(&n) || n % 2 == 0
    };
    let before = model.len() as u64;
    model.retain(|(_, tid)| !is_dead(*tid));
    let stats = vacuum(&engine, &tree, is_dead);
    assert_eq!(
        (stats.entries_removed, stats.entries_remaining),
        (before - model.len() as u64, model.len() as u64)
    );
    assert!(stats.pages_deleted > 50, "{stats:?}");
    check_against_model(&tree, &model);
    consume();
    assert_eq!(vacuum(&engine, &tree, |_| false).pages_free, 0, "somebody may be on his way to them");
    drop(held);
    // Taking a snapshot advances the settled watermark.
    drop(holder.statement_snapshot().unwrap());
    let freed = vacuum(&engine, &tree, |_| false).pages_free;
    assert_eq!(freed, stats.pages_deleted);
    for n in 20_000..30_000 {
        tree.insert(&make_key(n, 20), tid(n), b"").unwrap();
        model.insert((make_key(n, 20), tid(n)));
    }
    check_against_model(&tree, &model);
    assert!(tree.nblocks() <= blocks + 2, "{} after {blocks}", tree.nblocks());
    volume.assert_pool_matches(engine.pool());
    let all_gone = vacuum(&engine, &tree, |_| true);
    assert_eq!(all_gone.entries_remaining, 0);
    check_against_model(&tree, &BTreeSet::new());
}

#[test]
fn concurrent_inserts_and_removals_do_not_make_scans_miss_entries() {
    const THREADS: u64 = 4;
    let (engine, volume, tree) = create_index();
    // Entries that are known to be present, which every scan must find.
    let sure: Mutex<BTreeSet<(Vec<u8>, Tid)>> = Mutex::default();
    let dead: Mutex<BTreeSet<Tid>> = Mutex::default();
    let running = AtomicBool::new(true);
    thread::scope(|scope| {
        let inserters: Vec<_> = (0..THREADS)
            .map(|thread| {
                let (engine, tree, sure, dead) = (&engine, &tree, &sure, &dead);
                scope.spawn(move || {
                    let mut dice = TestRng(thread + 1);
                    let mut own = Vec::new();
                    for n in 0..3000u64 {
                        // Ascending, descending, and random; thread 3 has long keys.
                        let number = match thread {
                            0 => n,
                            1 => 9999 - n,
                            _ => dice.next_below(10_000),
                        };
                        let len = if thread == 3 { 300 } else { 6 };
                        let entry = (make_key(number, len), tid(n * THREADS + thread));
                        // A running transaction prevents the blocks on its search path from being reused.
                        let txn = begin(engine);
                        txn.xid().unwrap();
                        tree.insert(&entry.0, entry.1, b"").unwrap();
                        txn.commit().unwrap();
                        sure.lock().insert(entry.clone());
                        own.push(entry);
                        if dice.next_below(3) == 0 {
                            let gone = own.swap_remove(dice.next_below(own.len() as u64) as usize);
                            sure.lock().remove(&gone);
                            dead.lock().insert(gone.1);
                        }
                    }
                })
            })
            .collect();
        {
            let (tree, engine, dead, running) = (&tree, &engine, &dead, &running);
            scope.spawn(move || {
                while running.load(Ordering::SeqCst) {
                    let now = std::mem::take(&mut *dead.lock());
                    vacuum(engine, tree, |tid| now.contains(&tid));
                    // Taking a snapshot advances the settled watermark, so that blocks become free.
                    drop(begin(engine).statement_snapshot().unwrap());
                }
            });
        }
        for seed in 0..2 {
            let (tree, engine, sure, running) = (&tree, &engine, &sure, &running);
            scope.spawn(move || {
                let mut dice = TestRng(seed + 100);
                let holder = begin(engine);
                while running.load(Ordering::SeqCst) {
                    let snapshot = holder.statement_snapshot().unwrap();
                    let before = sure.lock().clone();
                    let low = make_key(dice.next_below(10_000), 6);
                    let range = KeyRange::new(Bound::Included(&low), Bound::Unbounded);
                    let (direction, reverse) = if dice.next_below(2) == 0 {
                        (Direction::Forward, false)
                    } else {
                        (Direction::Backward, true)
                    };
                    let mut found = scan_entries(tree, range, direction);
                    if reverse {
                        found.reverse();
                    }
                    assert!(found.is_sorted_by(|a, b| a < b), "in order, and nothing twice");
                    let after = sure.lock().clone();
                    let found: BTreeSet<_> = found.into_iter().collect();
                    for entry in before.iter().filter(|entry| entry.0 >= low && after.contains(entry)) {
                        assert!(found.contains(entry), "{entry:?} was there all the time");
                    }
                    drop(snapshot);
                }
            });
        }
        let ended: Vec<_> = inserters.into_iter().map(|thread| thread.join()).collect();
        running.store(false, Ordering::SeqCst);
        ended.into_iter().for_each(|result| result.unwrap());
    });
    let gone = std::mem::take(&mut *dead.lock());
    vacuum(&engine, &tree, |tid| gone.contains(&tid));
    let model = sure.into_inner();
    check_against_model(&tree, &model);
    volume.assert_pool_matches(engine.pool());
}

#[test]
fn a_crash_anywhere_leaves_a_valid_tree() {
    let (engine, volume, tree) = create_index();
    let mut dice = TestRng(4242);
    // Each inserted entry, with the end of the log at that time.
    let mut history: Vec<(u64, Vec<u8>, Tid)> = Vec::new();
    let start = volume.last_lsn();
    for n in 0..1500 {
        let entry = (make_key(dice.next_below(2000), 60), tid(n));
        tree.insert(&entry.0, entry.1, b"").unwrap();
        history.push((volume.last_lsn().get(), entry.0, entry.1));
    }
    let removed = volume.last_lsn();
    let is_dead = |tid: Tid| tid.block < 12;
    vacuum(&engine, &tree, is_dead);
    for cpl in volume.consistency_points().into_iter().filter(|&cpl| cpl >= start).step_by(7) {
        let crashed = Engine::open(Arc::new(volume.simulate_crash(cpl)), 64, 0).unwrap();
        let tree = crashed.btree(INDEX_NODE).unwrap();
        let found: BTreeSet<_> = tree.check_and_list_entries().unwrap().into_iter().collect();
        for (lsn, key, tid) in &history {
            let entry = (key.clone(), *tid);
            if *lsn <= cpl.get() && !(cpl > removed && is_dead(*tid)) {
                assert!(found.contains(&entry), "{entry:?} at {cpl}");
            } else if *lsn > cpl.get() + 3 {
                assert!(!found.contains(&entry));
            }
        }
        // Later insertions finish any incomplete splits that they encounter.
        let mut model = found;
        for n in 0..60 {
            let entry = (make_key(dice.next_below(2000), 60), tid(500_000 + n));
            tree.insert(&entry.0, entry.1, b"").unwrap();
            model.insert(entry);
        }
        check_against_model(&tree, &model);
    }
}
