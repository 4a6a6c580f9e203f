//! GiST index scans: converts conditions for the operator classes, and returns the rows that may satisfy them.

use super::IndexScanState;
use crate::exec::Exec;
use redoubt_access::{
    GistColumns, GistCondition, GistEntry, GistSearch, GistTest, IndexEntry, gist_distance_rank,
};
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_plan::scan::{IndexCondition, IndexScan, IndexTest};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::Arc;

/// The array condition that is being searched one element at a time, and the current element. `None` if there is no
/// such condition.
pub(in crate::nodes) type CurrentArrayElement<'e> = Option<(&'e IndexCondition, &'e Datum)>;

/// Returns the strategy number and the comparison value of an index condition. Only one array condition is searched
/// element by element, and `element` identifies it. For any other array condition this returns `None`, and the recheck
/// tests that condition.
pub(in crate::nodes) fn comparison_operand<'a>(
    x: &mut Exec<'a>,
    condition: &'a IndexCondition,
    element: CurrentArrayElement<'_>,
) -> PgResult<Option<(u8, Datum)>> {
    Ok(match (&condition.test, element) {
        (IndexTest::Compare { strategy, value, .. }, _) => Some((*strategy, x.eval_value(value)?.clone())),
        (IndexTest::AnyOf { strategy, .. }, Some((list, value))) if std::ptr::eq(list, condition) => {
            Some((*strategy, value.clone()))
        }
        _ => None,
    })
}

/// Evaluates the conditions' operands for a GiST search. Returns `None` if no row can satisfy them.
pub(in crate::nodes) fn search_conditions<'a>(
    x: &mut Exec<'a>,
    columns: &GistColumns,
    conditions: &'a [IndexCondition],
    element: CurrentArrayElement<'_>,
) -> PgResult<Option<Vec<GistCondition>>> {
    let env = x.ctx.env;
    let mut found = Vec::with_capacity(conditions.len());
    for condition in conditions {
        let column = condition.column;
        let test = match &condition.test {
            IndexTest::IsNull => GistTest::IsNull,
            IndexTest::NotNull => GistTest::NotNull,
            IndexTest::Compare { .. } | IndexTest::AnyOf { .. } => {
                let Some((strategy, value)) = comparison_operand(x, condition, element)? else { continue };
                if value.is_null() {
                    return Ok(None);
                }
                let mut query = Vec::new();
                columns[column].encode_query(&value, strategy.into(), env, &mut query)?;
                GistTest::Operator { strategy: strategy.into(), query }
            }
        };
        found.push(GistCondition { column, test });
    }
    Ok(Some(found))
}

/// A sort key for a distance: its [`redoubt_access::gist_distance_rank`], and the distance itself if it is an integer,
/// since different large integers can have the same rank.
type DistanceSortKey = (u64, i128);

fn exact_distance(distance: &Datum) -> DistanceSortKey {
    let whole = match distance {
        Datum::Float8(distance) => return (gist_distance_rank(Some(*distance)), 0),
        Datum::Float4(distance) => return (gist_distance_rank(Some(f64::from(*distance))), 0),
        Datum::Int2(distance) => i128::from(*distance),
        Datum::Int4(distance) => i128::from(*distance),
        Datum::Int8(distance) => i128::from(*distance),
        Datum::Oid(distance) => i128::from(*distance),
        Datum::Interval(distance) => distance.sort_key(),
        _ => return (gist_distance_rank(None), 0),
    };
    (gist_distance_rank(Some(whole as f64)), whole)
}

/// The state of a GiST scan in progress.
pub(super) struct GistScanState {
    search: GistSearch,
    /// In a distance-ordered scan, rows queued by their exact distance until no nearer row can be found.
    reorder_queue: BinaryHeap<Reverse<(DistanceSortKey, GistEntry)>>,
    /// A lower bound on the distance of all rows not yet found, as a [`redoubt_access::gist_distance_rank`].
    min_remaining_rank: u64,
    is_ordered: bool,
}

impl IndexScanState {
    /// Returns the next row of a GiST scan.
    pub(super) fn next_gist_row<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a IndexScan,
        columns: &Arc<GistColumns>,
    ) -> PgResult<bool> {
        if !self.is_started {
            self.gist_scan = self.start_search(x, node, columns)?;
            self.is_started = true;
        }
        while let Some(state) = &mut self.gist_scan {
            x.ctx.check_for_interrupts()?;
            let is_held = state
                .reorder_queue
                .peek()
                .is_some_and(|Reverse((_, first))| first.distance_rank <= state.min_remaining_rank);
            let next = if is_held {
                state.reorder_queue.pop().map(|Reverse((_, first))| first)
            } else {
                state.search.next_entry()?
            };
            let Some(entry) = next else {
                state.min_remaining_rank = u64::MAX;
                self.gist_scan.take_if(|state| state.reorder_queue.is_empty());
                continue;
            };
            state.min_remaining_rank = state.min_remaining_rank.max(entry.distance_rank);
            let distance = node.distance.as_ref().filter(|_| state.is_ordered && !is_held);
            self.counters.tuples_returned += u64::from(!is_held);
            if !self.load_gist_entry(x, node, &entry)? {
                continue;
            }
            let (Some(distance), Some(state)) = (distance, &mut self.gist_scan) else { return Ok(true) };
            let exact = exact_distance(x.eval_value(&distance.exact_distance)?);
            redoubt_functions::memory::check_memory_limit()?;
            state.reorder_queue.push(Reverse((exact, GistEntry { distance_rank: exact.0, ..entry })));
        }
        self.record_heap_fetches(x);
        Ok(false)
    }

    fn start_search<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a IndexScan,
        columns: &Arc<GistColumns>,
    ) -> PgResult<Option<Box<GistScanState>>> {
        self.open_table(x, node)?;
        if let (Some(only), Some(table)) = (&mut self.index_only, &self.table) {
            // Entries are queued before use, so all leaves are treated as having been read now.
            only.restart();
            only.record_entry_read(0, table.table.heap.visibility_map_generation());
        }
        let Some(conditions) = search_conditions(x, columns, &node.conditions, None)? else {
            return Ok(None);
        };
        let mut origin = None;
        if let Some(distance) = &node.distance
            && let from = x.eval_value(&distance.query_point)?.clone()
            && !from.is_null()
        {
            let (_, query) = origin.insert((distance.column, Vec::new()));
            columns[distance.column].encode_query(&from, distance.strategy, x.ctx.env, query)?;
        }
        x.ctx
            .storage
            .index_predicate_locker(node.scan.relid, &node.index)?
            .lock_gist_search(columns, &conditions);
        let (tree, is_ordered) = (x.ctx.storage.open_gist(node.index.file_number)?, origin.is_some());
        let search = GistSearch::new(tree, columns.clone(), conditions)
            .with_scan_options(origin, self.index_only.is_some());
        Ok(Some(Box::new(GistScanState {
            search,
            reorder_queue: BinaryHeap::new(),
            min_remaining_rank: 0,
            is_ordered,
        })))
    }

    /// Loads an entry's row, and returns whether it is visible and satisfies the conditions.
    fn load_gist_entry<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a IndexScan,
        entry: &GistEntry,
    ) -> PgResult<bool> {
        let table = self.table.as_ref().expect("opened at the start");
        let (heap, snapshot) = (&table.table.heap, &x.ctx.storage.snapshot);
        let entry = IndexEntry { key: &[], tid: entry.tid, payload: &entry.payload };
        if let Some(only) = &mut self.index_only
            && only.load_from_entry(heap, snapshot, &node.index, &entry, &mut x.frame)?
        {
            table.last_row.set(Some((node.scan.relid, entry.tid)));
        } else {
            self.index_only.iter_mut().for_each(|only| only.heap_fetches += 1);
            let Some(tid) = heap.fetch_from_index_without_detoasting(entry.tid, snapshot, &mut self.buf)?
            else {
                return Ok(false);
            };
            self.counters.tuples_fetched += 1;
            table.load_row(&node.scan, tid, self.buf.tuple(), x)?;
        }
        let holds = x.run(&node.recheck.program)?;
        x.update_stats(self.id, |stats| stats.removed_by_recheck += u64::from(!holds));
        self.record_heap_fetches(x);
        Ok(holds)
    }
}
