//! Tests B-trees with many equal keys against a model, single-threaded and concurrently.

use crate::common::{TestRng, begin};
use redoubt_access::{BTree, BTreeScan, BulkBuilder, Direction, Engine, KeyRange, Tid};
use redoubt_buffer::{PageVolume, RelNode};
use redoubt_txn::Xid;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

const INDEX_NODE: RelNode = RelNode(30_000);

type Entry = ((Vec<u8>, Tid), Vec<u8>);

fn next_entry(scan: &mut BTreeScan, direction: Direction) -> Option<Entry> {
    scan.next(direction).unwrap().map(|entry| ((entry.key.to_vec(), entry.tid), entry.payload.to_vec()))
}

fn read_range(tree: &Arc<BTree>, range: &KeyRange, direction: Direction) -> Vec<Entry> {
    let mut scan = BTreeScan::new(tree.clone(), range.clone());
    let mut found: Vec<Entry> = std::iter::from_fn(|| next_entry(&mut scan, direction)).collect();
    if direction == Direction::Backward {
        found.reverse();
    }
    found
}

/// Reads a range in both directions, then steps back and forth in it.
fn check_range(tree: &Arc<BTree>, range: KeyRange, expect: &[Entry], rng: &mut TestRng) {
    assert!(
        read_range(tree, &range, Direction::Forward) == expect
            && read_range(tree, &range, Direction::Backward) == expect
    );
    let mut scan = BTreeScan::new(tree.clone(), range);
    let Some(_) = next_entry(&mut scan, Direction::Forward) else { return };
    let mut at = 0;
    for _ in 0..6 {
        let goal = rng.next_below(expect.len() as u64) as usize;
        while at != goal {
            let direction = if at < goal { Direction::Forward } else { Direction::Backward };
            at = if at < goal { at + 1 } else { at - 1 };
            assert_eq!(next_entry(&mut scan, direction).as_ref(), Some(&expect[at]));
        }
        scan.restore_position(&scan.mark_position());
    }
}

#[test]
fn posting_lists_match_a_reference_model() {
    for seed in 0..std::env::var("POSTING_SEEDS").map_or(30, |seeds| seeds.parse().unwrap()) {
        let mut dice = TestRng(0x9e37_79b9 * (seed as u64 + 1));
        let (padding, count) = [(0, 1500), (20, 1000), (400, 300), (1315, 150), (2600, 30)][seed % 5];
        let (keys, blocks) = ([1, 4, 90][seed % 3], [20, 3000, 1 << 31][dice.next_below(3) as usize]);
        let key = |number: u64| [vec![7; padding], vec![number as u8]].concat();
        let entry = |dice: &mut TestRng| {
            let payload = match dice.next_below(60) {
                0 if seed % 2 == 1 => vec![1; [3, 2697 - padding][dice.next_below(2) as usize]],
                _ => vec![2; seed % 4],
            };
            (
                (
                    key(dice.next_below(keys)),
                    Tid::new(dice.next_below(blocks) as u32, 1 + dice.next_below(290) as u16),
                ),
                payload,
            )
        };
        let (engine, volume) = Engine::in_memory().unwrap();
        let tree = engine.create_btree(INDEX_NODE, Xid::INVALID).unwrap();
        let mut model: BTreeMap<_, _> = (0..count).map(|_| entry(&mut dice)).collect();
        // Without deduplication, the leaves look like those of older formats.
        tree.set_deduplication(dice.next_below(2) == 0);
        let mut builder = BulkBuilder::new(tree.clone(), Some(100)).unwrap();
        model.iter().for_each(|((key, tid), payload)| builder.add(key, *tid, payload).unwrap());
        builder.finish().unwrap();
        for round in 0..4 {
            tree.set_deduplication(round != 2);
            for n in 0..count {
                let (full, payload) = entry(&mut dice);
                let is_there = model.contains_key(&full);
                assert_eq!(tree.contains(&full.0, full.1).unwrap(), is_there, "seed {seed}");
                let neighbours = [(&full.0[..], full.1, &payload[..])].into_iter().take(n % 2);
                let is_in = tree.insert_batch_on_leaf(neighbours, false).unwrap() == 1;
                assert_eq!(is_in || tree.insert(&full.0, full.1, &payload).is_ok(), !is_there, "seed {seed}");
                model.entry(full).or_insert(payload);
            }
            let (low, high) = (key(dice.next_below(keys)), key(dice.next_below(keys)));
            let within =
                Vec::from_iter(model.clone().into_iter().filter(|(full, _)| low <= full.0 && full.0 <= high));
            check_range(
                &tree,
                KeyRange::new(Bound::Included(&low), Bound::Included(&high)),
                &within,
                &mut dice,
            );
            let (part, below, before) =
                (2 + dice.next_below(9) as u16, dice.next_below(blocks / 2) as u32, model.len());
            let mut is_dead = |tid: Tid| tid.slot.is_multiple_of(part) || tid.block < below;
            model.retain(|(_, tid), _| !is_dead(*tid));
            let done = tree.vacuum(&engine.txns().horizon(), &mut is_dead).unwrap();
            assert_eq!(
                [done.entries_removed, done.entries_remaining],
                [before - model.len(), model.len()].map(|n| n as u64)
            );
            assert!(tree.check_and_list_entries().unwrap().iter().eq(model.keys()), "seed {seed}");
        }
        let reopened = Engine::open(Arc::new(volume.simulate_crash(volume.vdl())), 64, 0).unwrap();
        check_range(&reopened.btree(INDEX_NODE).unwrap(), KeyRange::all(), &Vec::from_iter(model), &mut dice);
    }
}

#[test]
fn duplicate_keys_take_only_a_few_bytes_per_row() {
    let (engine, _volume) = Engine::in_memory().unwrap();
    let tree = engine.create_btree(INDEX_NODE, Xid::INVALID).unwrap();
    for n in 0..40_000_u32 {
        tree.insert(&(n % 3).to_be_bytes(), Tid::new(n / 50, (n % 50) as u16 + 1), b"").unwrap();
    }
    assert!(tree.nblocks() <= 12, "{tree:?}");
}

#[test]
fn scans_return_each_entry_once_while_posting_lists_change() {
    let (engine, volume) = Engine::in_memory().unwrap();
    let tree = engine.create_btree(INDEX_NODE, Xid::INVALID).unwrap();
    let fill = |slot| {
        (0..3000).for_each(|n| tree.insert(&[n as u8 % 2], Tid::new(n * 7919 % 3000, slot), b"").unwrap())
    };
    fill(200);
    let holder = begin(&engine);
    let _snapshot = holder.statement_snapshot().unwrap();
    std::thread::scope(|scope| {
        let writers = [[1, 300], [2, 301]].map(|slots| scope.spawn(move || slots.map(fill)));
        while !writers.iter().all(|writer| writer.is_finished()) {
            for direction in [Direction::Forward, Direction::Backward] {
                let found = read_range(&tree, &KeyRange::all(), direction);
                assert!(found.is_sorted_by(|a, b| a < b));
                assert_eq!(found.iter().filter(|((_, tid), _)| tid.slot == 200).count(), 3000);
            }
            tree.vacuum(&engine.txns().horizon(), &mut |tid| tid.slot == 1).unwrap();
        }
    });
    assert_eq!(
        tree.check_and_list_entries().unwrap().iter().filter(|(_, tid)| tid.slot != 1).count(),
        12_000
    );
    volume.assert_pool_matches(engine.pool());
}
