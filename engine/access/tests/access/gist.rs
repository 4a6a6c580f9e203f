//! Tests GiST indexes against a model, single-threaded and concurrently. Each tree is finally verified and compared
//! with the log.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use crate::common::{TestRng, begin};
use parking_lot::Mutex;
use redoubt_access::{Engine, Gist, GistColumns, GistCondition, GistSearch, GistTest, Tid, build_gist_key};
use redoubt_buffer::{MemVolume, RelNode};
use redoubt_functions::{Datum, Geometry, Point, gist_class};
use redoubt_txn::Xid;

const INDEX_NODE: RelNode = RelNode(30_000);
/// The strategy number of `&&`.
const OVERLAPS_STRATEGY: i16 = 3;

/// Returns the operator classes of the test index's two columns: a box, and a point that may be NULL.
fn index_columns() -> Arc<GistColumns> {
    let class = |symbol| gist_class(symbol).unwrap();
    Arc::new([class("gist_box_consistent"), class("gist_point_consistent")])
}

fn create_index() -> (Arc<Engine>, MemVolume, Arc<Gist>) {
    let (engine, volume) = Engine::in_memory().unwrap();
    let tree = engine.create_gist(INDEX_NODE, Xid::INVALID).unwrap();
    (engine, volume, tree)
}

/// A row: the lower left corner and side length of the box, and the point's x coordinate.
type Row = ((u64, u64, u64), Option<u64>);

fn random_row(rng: &mut TestRng, range: u64) -> Row {
    let corner = (rng.next_below(range), rng.next_below(range), rng.next_below(3));
    (corner, (rng.next_below(4) > 0).then(|| rng.next_below(range)))
}

fn square_datum((x, y, side): (f64, f64, f64)) -> Datum {
    let high = Point { x: x + side, y: y + side };
    Datum::Geometry(Geometry::Box([high, Point { x, y }]).into())
}

fn key_for_row(((x, y, side), at): Row) -> Vec<u8> {
    let point =
        at.map_or(Datum::Null, |at| Datum::Geometry(Geometry::Point(Point { x: at as f64, y: 0.0 }).into()));
    let mut key = Vec::new();
    let values = [square_datum((x as f64, y as f64, side as f64)), point];
    build_gist_key(&index_columns(), values.iter(), &mut key).unwrap();
    key
}

fn tid(number: u64) -> Tid {
    Tid::new((number / 100) as u32, (number % 100) as u16 + 1)
}

/// A search for the boxes that overlap a square. The square is placed so that no box merely touches one of its sides.
#[derive(Clone, Copy)]
struct Query {
    x: f64,
    y: f64,
    square_side_length: f64,
    has_point: Option<bool>,
}

impl Query {
    fn random(rng: &mut TestRng, range: u64) -> Query {
        let mut number = |below: u64| rng.next_below(below) as f64 + 0.5;
        let (x, y, side) = (number(range), number(range), number(range / 4).floor());
        let has_point = [None, None, Some(true), Some(false)][rng.next_below(4) as usize];
        Query { x, y, square_side_length: side, has_point }
    }

    fn matches(self, ((x, y, side), at): Row) -> bool {
        let (x, y, side) = (x as f64, y as f64, side as f64);
        let overlaps = x < self.x + self.square_side_length
            && self.x < x + side
            && y < self.y + self.square_side_length
            && self.y < y + side;
        overlaps && self.has_point.is_none_or(|wanted| at.is_some() == wanted)
    }

    fn conditions(self) -> Vec<GistCondition> {
        let mut query = Vec::new();
        index_columns()[0]
            .compress(&square_datum((self.x, self.y, self.square_side_length)), &mut query)
            .unwrap();
        let mut conditions = vec![GistCondition {
            column: 0,
            test: GistTest::Operator { strategy: OVERLAPS_STRATEGY, query },
        }];
        if let Some(has_point) = self.has_point {
            let test = if has_point { GistTest::NotNull } else { GistTest::IsNull };
            conditions.push(GistCondition { column: 1, test });
        }
        conditions
    }

    fn run(self, tree: &Arc<Gist>) -> Vec<Tid> {
        let mut search = GistSearch::new(tree.clone(), index_columns(), self.conditions());
        let mut found = Vec::new();
        while let Some(tid) = search.next_tid().unwrap() {
            found.push(tid);
        }
        found
    }
}

fn check_against_model(tree: &Arc<Gist>, model: &BTreeSet<(Tid, Row)>, rng: &mut TestRng, range: u64) {
    let mut entries = tree.check_and_list_entries(&index_columns()).unwrap();
    entries.sort_by_key(|(_, tid)| *tid);
    let expected: Vec<(Vec<u8>, Tid)> = model.iter().map(|(tid, row)| (key_for_row(*row), *tid)).collect();
    assert_eq!(entries, expected);
    for _ in 0..20 {
        let query = Query::random(rng, range);
        let mut found = query.run(tree);
        found.sort_unstable();
        let expected: Vec<Tid> =
            model.iter().filter(|(_, row)| query.matches(*row)).map(|(tid, _)| *tid).collect();
        assert_eq!(found, expected);
    }
}

fn vacuum(engine: &Engine, tree: &Gist, is_dead: impl Fn(Tid) -> bool) -> redoubt_access::IndexVacuumStats {
    tree.vacuum(&engine.txns().horizon(), &mut |tid| is_dead(tid)).unwrap()
}

#[test]
fn searches_find_what_was_inserted_and_not_removed() {
    // Cover many and few equal keys, and both full leaves and leaves with spare space.
    for (seed, range, spare) in [(1, 6, 0), (2, 40, 0), (3, 1000, 800), (4, 1000, 7000)] {
        let (engine, volume, tree) = create_index();
        let mut dice = TestRng(seed);
        let mut model: BTreeSet<(Tid, Row)> = BTreeSet::new();
        for round in 0..4 {
            for n in 0..700 {
                let (tid, row) = (tid(round * 1000 + n), random_row(&mut dice, range));
                tree.insert(&index_columns(), &key_for_row(row), tid, spare).unwrap();
                model.insert((tid, row));
            }
            check_against_model(&tree, &model, &mut dice, range);
            let dead: BTreeSet<Tid> =
                model.iter().filter(|_| dice.next_below(2) == 0).map(|(tid, _)| *tid).collect();
            let stats = vacuum(&engine, &tree, |tid| dead.contains(&tid));
            assert_eq!(stats.entries_removed, dead.len() as u64);
            model.retain(|(tid, _)| !dead.contains(tid));
            assert_eq!(stats.entries_remaining, model.len() as u64);
            check_against_model(&tree, &model, &mut dice, range);
        }
        assert!(tree.height().unwrap() > 0);
        volume.assert_pool_matches(engine.pool());
    }
}

#[test]
fn blocks_of_empty_leaves_are_used_again() {
    let (engine, volume, tree) = create_index();
    let mut dice = TestRng(9);
    for n in 0..3000 {
        tree.insert(&index_columns(), &key_for_row(random_row(&mut dice, 500)), tid(n), 0).unwrap();
    }
    let blocks = tree.nblocks();
    let stats = vacuum(&engine, &tree, |_| true);
    assert!(stats.pages_deleted > 0, "{stats:?}");
    // One transaction later, no search can still reach the deleted leaves.
    for _ in 0..2 {
        let txn = begin(&engine);
        txn.xid().unwrap();
        txn.commit().unwrap();
        drop(begin(&engine).statement_snapshot().unwrap());
    }
    assert!(vacuum(&engine, &tree, |_| false).pages_free > 0);
    let mut model = BTreeSet::new();
    for n in 0..3000 {
        let (tid, row) = (tid(n), random_row(&mut dice, 500));
        tree.insert(&index_columns(), &key_for_row(row), tid, 0).unwrap();
        model.insert((tid, row));
    }
    assert!(tree.nblocks() < blocks + blocks / 2, "{} after {blocks}", tree.nblocks());
    check_against_model(&tree, &model, &mut dice, 500);
    volume.assert_pool_matches(engine.pool());
}

#[test]
fn concurrent_gist_inserts_and_removals_do_not_hide_entries_from_searches() {
    const THREADS: u64 = 4;
    const COORDINATE_RANGE: u64 = 300;
    let (engine, volume, tree) = create_index();
    // Entries that are known to be present, which every matching search must find.
    let sure: Mutex<BTreeSet<(Tid, Row)>> = Mutex::default();
    let dead: Mutex<BTreeSet<Tid>> = Mutex::default();
    let running = AtomicBool::new(true);
    thread::scope(|scope| {
        let inserters: Vec<_> = (0..THREADS)
            .map(|thread| {
                let (engine, tree, sure, dead) = (&engine, &tree, &sure, &dead);
                scope.spawn(move || {
                    let mut dice = TestRng(thread + 1);
                    let mut own = Vec::new();
                    for n in 0..1500_u64 {
                        let entry = (tid(n * THREADS + thread), random_row(&mut dice, COORDINATE_RANGE));
                        // A running transaction prevents the blocks on its search path from being reused.
                        let txn = begin(engine);
                        txn.xid().unwrap();
                        tree.insert(&index_columns(), &key_for_row(entry.1), entry.0, 0).unwrap();
                        txn.commit().unwrap();
                        sure.lock().insert(entry);
                        own.push(entry);
                        if dice.next_below(3) == 0 {
                            let gone = own.swap_remove(dice.next_below(own.len() as u64) as usize);
                            sure.lock().remove(&gone);
                            dead.lock().insert(gone.0);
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
                    let query = Query::random(&mut dice, COORDINATE_RANGE);
                    let found = query.run(tree);
                    let after = sure.lock().clone();
                    let distinct: BTreeSet<Tid> = found.iter().copied().collect();
                    assert_eq!(distinct.len(), found.len(), "nothing twice");
                    for entry in before.iter().filter(|entry| query.matches(entry.1) && after.contains(entry))
                    {
                        assert!(distinct.contains(&entry.0), "{entry:?} was there all the time");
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
    check_against_model(&tree, &model, &mut TestRng(77), COORDINATE_RANGE);
    volume.assert_pool_matches(engine.pool());
}

#[test]
fn a_crash_anywhere_leaves_a_valid_tree() {
    let (engine, volume, tree) = create_index();
    let mut dice = TestRng(4242);
    // Each inserted entry, with the end of the log at that time.
    let mut history: Vec<(u64, Tid, Row)> = Vec::new();
    let start = volume.last_lsn();
    for n in 0..1200 {
        let row = random_row(&mut dice, 300);
        tree.insert(&index_columns(), &key_for_row(row), tid(n), 0).unwrap();
        history.push((volume.last_lsn().get(), tid(n), row));
    }
    let removed = volume.last_lsn();
    let is_dead = |tid: Tid| tid.block < 10;
    vacuum(&engine, &tree, is_dead);
    for cpl in volume.consistency_points().into_iter().filter(|&cpl| cpl >= start).step_by(11) {
        let crashed = Engine::open(Arc::new(volume.simulate_crash(cpl)), 64, 0).unwrap();
        let tree = crashed.gist(INDEX_NODE).unwrap();
        let found: BTreeSet<Tid> =
            tree.check_and_list_entries(&index_columns()).unwrap().into_iter().map(|(_, tid)| tid).collect();
        let mut model = BTreeSet::new();
        for (lsn, tid, row) in &history {
            if found.contains(tid) {
                assert!(*lsn <= cpl.get(), "{tid:?} at {cpl}");
                model.insert((*tid, *row));
            } else {
                assert!(*lsn > cpl.get() || cpl > removed && is_dead(*tid), "{tid:?} at {cpl}");
            }
        }
        for n in 0..60 {
            let (tid, row) = (tid(500_000 + n), random_row(&mut dice, 300));
            tree.insert(&index_columns(), &key_for_row(row), tid, 0).unwrap();
            model.insert((tid, row));
        }
        check_against_model(&tree, &model, &mut dice, 300);
    }
}
