//! Tests HNSW graphs: building in memory, concurrent changes, and the removal of unused nodes.

use crate::common::{TestRng, begin};
use redoubt_access::{BTree, Engine, GraphBuilder, NearestSearch, Tid, VectorIndex, WorkerCount};
use redoubt_buffer::RelNode;
use redoubt_functions::Datum;
use redoubt_functions::extension::{VectorFormat, VectorIndexMethod, VectorOperatorClass};
use redoubt_txn::Xid;
use std::ops::Range;
use std::sync::Arc;

const INDEX_NODE: RelNode = RelNode(30_000);

/// An operator class that maps each integer to a pseudo-random point.
static TEST_OPCLASS: VectorOperatorClass = VectorOperatorClass {
    format: &VectorFormat {
        encode: |value| {
            let mut dice = TestRng((value.as_int8()? as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
            Ok((0..4).flat_map(|_| (dice.next_below(9973) as f32).to_le_bytes()).collect())
        },
        max_dimensions: 4,
        check_size: |_| Ok(()),
        coordinates: None,
    },
    distance: |a, b| {
        let pairs = a.as_chunks().0.iter().zip(b.as_chunks().0);
        Ok(pairs.map(|(a, b)| f64::from(f32::from_le_bytes(*a) - f32::from_le_bytes(*b)).powi(2)).sum())
    },
    clusters_by_direction: false,
};

fn open(tree: &Arc<BTree>) -> VectorIndex {
    VectorIndex::new(
        tree.clone(),
        VectorIndexMethod::Hnsw { m: 8, ef_construction: 24 },
        &TEST_OPCLASS,
        1 << 20,
    )
}

fn key_for_point(point: u32) -> Vec<u8> {
    let mut key = Vec::new();
    VectorIndex::encode_key(&TEST_OPCLASS, &Datum::Int8(point.into()), &mut key).unwrap();
    key
}

fn build(engine: &Engine, points: u32, workers: usize) -> Arc<BTree> {
    let tree = engine.create_btree(INDEX_NODE, Xid::INVALID).unwrap();
    let index = open(&tree);
    let mut builder = GraphBuilder::new(&index, 8, 24);
    (0..points).for_each(|point| builder.add(&key_for_point(point), Tid::new(point, 1)));
    builder.finish(WorkerCount(workers)).unwrap();
    tree
}

fn insert(tree: &Arc<BTree>, points: Range<u32>, slot: u16) {
    let mut index = open(tree);
    points.for_each(|point| index.insert(&key_for_point(point), Tid::new(point, slot)).unwrap());
}

fn search(tree: &Arc<BTree>, point: u32, width: usize) -> impl Iterator<Item = Tid> {
    let mut search = NearestSearch::new(open(tree), &Datum::Int8(point.into()), width, width).unwrap();
    std::iter::from_fn(move || search.next_tid().unwrap())
}

/// Returns how many of `points` are not found by a search with a small number of candidates.
fn count_missed(tree: &Arc<BTree>, points: Range<u32>) -> usize {
    points.filter(|point| search(tree, *point, 12).next().map(|row| row.block) != Some(*point)).count()
}

fn vacuum_points_below(engine: &Engine, tree: &Arc<BTree>, below: u32) -> usize {
    tree.vacuum(&engine.txns().horizon(), &mut |row| row.block < below && row.slot == 1).unwrap();
    open(tree).remove_unused_nodes().unwrap()
}

#[test]
fn an_hnsw_build_writes_the_same_log_with_any_number_of_workers() {
    let [alone, shared] = [0, 3].map(|workers| {
        let (engine, volume) = Engine::in_memory().unwrap();
        assert_eq!(count_missed(&build(&engine, 1200, workers), 0..150), 0);
        assert!(volume.consistency_points().len() < 120);
        volume.log_bytes()
    });
    assert_eq!(alone, shared);
}

#[test]
fn the_space_of_removed_nodes_is_reused() {
    let (engine, _volume) = Engine::in_memory().unwrap();
    let tree = build(&engine, 200, 0);
    let blocks = [1, 2, 3, 4, 5].map(|round| {
        assert!(vacuum_points_below(&engine, &tree, round * 170) >= 169);
        insert(&tree, round * 170 + 30..round * 170 + 200, 1);
        tree.nblocks()
    });
    assert!(blocks[4] <= blocks[0] + 4, "{blocks:?}");
    assert_eq!(count_missed(&tree, 850..1050), 0);
}

#[test]
fn insertions_searches_and_vacuum_run_together() {
    let (engine, _volume) = Engine::in_memory().unwrap();
    let (tree, holder) = (&build(&engine, 300, 0), begin(&engine));
    let _snapshot = holder.statement_snapshot().unwrap();
    std::thread::scope(|scope| {
        for (points, slot) in [(100..250, 2), (300..450, 2), (300..450, 3)] {
            scope.spawn(move || insert(tree, points, slot));
        }
        scope.spawn(|| count_missed(tree, 0..200));
        for below in [120, 200, 250] {
            vacuum_points_below(&engine, tree, below);
        }
    });
    assert_eq!(search(tree, 0, 1000).count(), 500);
    assert!(count_missed(tree, 100..450) < 18);
    tree.check_and_list_entries().unwrap();
}

#[test]
fn a_crash_during_vacuum_leaves_a_usable_graph() {
    let (engine, volume) = Engine::in_memory().unwrap();
    let tree = build(&engine, 80, 0);
    let built = volume.last_lsn();
    vacuum_points_below(&engine, &tree, 50);
    for cpl in volume.consistency_points().into_iter().filter(|cpl| *cpl > built).step_by(37) {
        let engine = Engine::open(Arc::new(volume.simulate_crash(cpl)), 64, 0).unwrap();
        let tree = engine.btree(INDEX_NODE).unwrap();
        insert(&tree, 30..50, 2);
        vacuum_points_below(&engine, &tree, 50);
        assert_eq!((count_missed(&tree, 30..80), search(&tree, 0, 1000).count()), (0, 50), "at {cpl}");
    }
}
