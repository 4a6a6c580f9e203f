//! Scans: the leaves of a plan.

use crate::node::{Filter, NodeId, SrfCall};
use crate::program::{CompiledValue, Program};
use crate::slot::Slot;
use redoubt_analyze::query::{Expr, SampleMethod};
use redoubt_functions::{Datum, Oid, TupleDesc};
use std::sync::Arc;

/// The columns that a table scan produces, and their slots.
#[derive(Clone, Debug, Default)]
pub struct ScanColumns {
    /// The range-table entry scanned.
    pub rt_index: usize,
    /// The OID of the scanned table.
    pub relid: Oid,
    /// User columns: attribute number (1-based) and slot, ascending by number.
    pub columns: Box<[(i16, Slot)]>,
    /// The column slots in which the scan stores only the location of a TOASTed value. A node above the scan fetches
    /// the value, and lists the slot in its `deferred_toast_slots`.
    pub deferred_toast_slots: crate::slot::SlotSet,
    /// The slots of text columns that go directly to the result, without any node reading or storing them.
    pub output_only_slots: crate::slot::SlotSet,
    /// Set if some columns should be decoded only for the rows that pass the filter.
    pub split_columns: Option<Box<ColumnsSplitByFilter>>,
    /// System columns: attribute number (negative) and slot.
    pub system_columns: Box<[(i16, Slot)]>,
    /// The slot for the whole row as a composite value, if it is referenced.
    pub whole_row_slot: Option<Slot>,
    /// The composite type of the whole row.
    pub row_type: Oid,
    /// For an inheritance child, the conversion of its row to the parent's row type.
    pub parent_row_map: Option<Arc<ParentRowMap>>,
}

impl ScanColumns {
    /// The user columns that have to be in their slots before the filter runs.
    #[inline]
    pub fn columns_before_filter(&self) -> &[(i16, Slot)] {
        self.split_columns.as_ref().map_or(&self.columns, |split| &split.before_filter)
    }
}

/// A scan's user columns, split by whether they are needed before the filter.
#[derive(Clone, Debug)]
pub struct ColumnsSplitByFilter {
    /// The columns that the recheck and the filter read.
    pub before_filter: Box<[(i16, Slot)]>,
    /// The remaining columns, which are decoded only for rows that pass the filter.
    pub after_filter: Box<[(i16, Slot)]>,
}

/// Describes how to build a row of the parent table from a child table's columns.
#[derive(Debug)]
pub struct ParentRowMap {
    /// The parent's columns.
    pub desc: TupleDesc,
    /// For each of the parent's columns, its attribute number in the child, or 0 if it was dropped.
    pub attnos: Box<[i16]>,
}

/// The plan node that reads a table sequentially.
#[derive(Debug)]
pub struct SeqScan {
    /// The table and the columns to read.
    pub scan: ScanColumns,
    /// The TABLESAMPLE clause, if any.
    pub sample: Option<Sample>,
}

/// TABLESAMPLE of a scan.
#[derive(Debug)]
pub struct Sample {
    /// How rows are chosen.
    pub method: SampleMethod,
    /// The sample size: a percentage as `float4`, or a number of rows as `int8`.
    pub size: CompiledValue,
    /// REPEATABLE's seed, `float8`.
    pub seed: Option<CompiledValue>,
    /// The size and seed expressions, for EXPLAIN.
    pub exprs: Vec<Expr>,
}

/// One condition on an index column: a comparison, or a test for NULL.
#[derive(Debug)]
pub struct IndexCondition {
    /// Key column of the index, from 0.
    pub column: usize,
    /// The test on the column.
    pub test: IndexTest,
    /// For a row comparison, the bound's values for the index columns after `column`.
    pub later_column_values: Vec<CompiledValue>,
}

/// The test that an index condition applies to its column.
#[derive(Debug)]
pub enum IndexTest {
    /// Compares with a value: B-tree strategy 1 `<`, 2 `<=`, 3 `=`, 4 `>=`, 5 `>`.
    Compare {
        /// The B-tree strategy number of the comparison.
        strategy: u8,
        /// The value to compare with. NULL matches nothing.
        value: CompiledValue,
        /// The value's type, which may differ from the column's within the operator family.
        type_oid: Oid,
    },
    /// `column op ANY (array)`.
    AnyOf {
        /// The strategy number, as in `Compare`. In B-trees and hash indexes it is always `=`.
        strategy: u8,
        /// The array of values to search for.
        array: CompiledValue,
        /// Its element type.
        element_type_oid: Oid,
    },
    /// IS NULL.
    IsNull,
    /// IS NOT NULL.
    NotNull,
}

/// The plan node that reads a table through an index.
#[derive(Debug)]
pub struct IndexScan {
    /// The table and the columns to read.
    pub scan: ScanColumns,
    /// The index to scan.
    pub index: Arc<crate::metadata::IndexInfo>,
    /// Conditions that position the scan or are checked on index entries.
    pub conditions: Vec<IndexCondition>,
    /// The conditions as a filter, for EXPLAIN and for rechecking rows.
    pub recheck: Filter,
    /// Set if the index's key ranges can express the conditions exactly, so that `recheck` may be skipped.
    pub search_without_recheck: Option<SearchWithoutRecheck>,
    /// How many rows the index is expected to find, before the filter.
    pub estimated_index_rows: f64,
    /// Whether the index is scanned backward.
    pub backward: bool,
    /// Whether this is an index-only scan, which takes the columns from the index entry if the heap page is
    /// all-visible.
    pub index_only: bool,
    /// The distance expression by which rows are ordered, for EXPLAIN. For a vector index, the scan's single condition
    /// holds the value that the distance is measured from.
    pub order_by: Vec<Expr>,
    /// The distance ordering, for a GiST index.
    pub distance: Option<Box<DistanceOrdering>>,
    /// The columns that only the predicate of a partial index refers to, and that are therefore not read.
    pub predicate_only_columns: Vec<i16>,
    /// The number of entries that the scan is expected to read before a LIMIT above stops it.
    pub expected_entries_before_limit: Option<usize>,
}

/// Describes how an index scan runs if it can skip rechecking its conditions on the rows. Whether the recheck can be
/// skipped depends on the search values, so that is decided for each search.
#[derive(Debug)]
pub struct SearchWithoutRecheck {
    /// The columns to decode before the filter, excluding those that only the recheck reads.
    pub columns: Box<[(i16, Slot)]>,
    /// Whether the index conditions are rechecked although the search is exact, and a row that fails the recheck is an
    /// error. Used by `redoubt.verify_plans`.
    pub verifies_with_recheck: bool,
}

/// An order by the distance of a column from a point.
#[derive(Debug)]
pub struct DistanceOrdering {
    /// The index column whose distance is measured.
    pub column: usize,
    /// The strategy number of the distance operator in the column's operator class.
    pub strategy: i16,
    /// The point that distances are measured from.
    pub query_point: CompiledValue,
    /// Computes the exact distance of the current row.
    pub exact_distance: CompiledValue,
}

/// Reads the rows of the pages in a bitmap, in page order.
#[derive(Debug)]
pub struct BitmapHeapScan {
    /// The table and the columns to read.
    pub scan: ScanColumns,
    /// The node that produces the bitmap.
    pub bitmap: NodeId,
    /// The index conditions, checked again on the rows.
    pub recheck: Filter,
    /// Set if the indexes can express the conditions exactly, so that `recheck` may be skipped.
    pub search_without_recheck: Option<SearchWithoutRecheck>,
}

/// The plan node that builds a bitmap of the rows that an index finds.
#[derive(Debug)]
pub struct BitmapIndexScan {
    /// The OID of the indexed table, which determines the types of the key values.
    pub relid: Oid,
    /// The table's range-table entry, for EXPLAIN.
    pub rt_index: usize,
    /// The index to scan.
    pub index: Arc<crate::metadata::IndexInfo>,
    /// The index conditions.
    pub conditions: Vec<IndexCondition>,
    /// The conditions as expressions, for EXPLAIN.
    pub exprs: Vec<Expr>,
}

/// The plan node that reads rows by their ctid.
#[derive(Debug)]
pub struct TidScan {
    /// The table and the columns to read.
    pub scan: ScanColumns,
    /// The tests on ctid. They are either a list of TIDs, of which any may match, or range bounds that must all hold.
    pub tids: Vec<(CompiledValue, TidTest)>,
    /// The conditions, for EXPLAIN.
    pub exprs: Vec<Expr>,
}

/// Scans functions in FROM. The results of several functions are combined row by row.
#[derive(Debug)]
pub struct FunctionScan {
    /// The range-table entry of the FROM item.
    pub rt_index: usize,
    /// The function calls.
    pub functions: Vec<ScanFunction>,
    /// The slot for the row number of WITH ORDINALITY.
    pub ordinality_slot: Option<Slot>,
}

/// One function of a FunctionScan.
#[derive(Debug)]
pub struct ScanFunction {
    /// The call; its value is the whole row for a function of several columns.
    pub call: ScanCall,
    /// Whether a second call might give other rows, or have effects.
    pub is_volatile: bool,
    /// Whether the arguments refer to columns of other relations.
    pub is_correlated: bool,
    /// The call, for EXPLAIN.
    pub expr: Expr,
    /// The slot of each column, or `None` for a column that is not read.
    pub columns: Box<[Option<Slot>]>,
    /// Whether the value is a composite that is split into columns.
    pub is_composite: bool,
    /// The column types that the query expects, for a function that returns anonymous records. Empty if the function's
    /// definition determines them.
    pub expected_types: Box<[redoubt_functions::Oid]>,
    /// See [`redoubt_analyze::query::RangeFunction::converts_fields`].
    pub converts_fields: bool,
}

/// The call of a function in FROM, which returns either a set or one value.
#[derive(Debug)]
pub enum ScanCall {
    /// A set-returning call.
    SetReturning(SrfCall),
    /// A call that returns one value, which becomes a single row.
    Scalar(CompiledValue),
}

/// The plan node that scans a trigger's transition table.
#[derive(Debug)]
pub struct TuplestoreScan {
    /// The range-table entry.
    pub rt_index: usize,
    /// The parameter that holds the transition table's rows.
    pub transition_table_param: CompiledValue,
    /// Columns that are read: column index and slot.
    pub columns: Box<[(usize, Slot)]>,
}

/// The plan node that scans a VALUES list.
#[derive(Debug)]
pub struct ValuesScan {
    /// The range-table entry.
    pub rt_index: usize,
    /// The rows of the VALUES list.
    pub rows: Vec<ValuesRow>,
    /// Columns that are read: column index and slot.
    pub columns: Box<[(usize, Slot)]>,
}

/// One row of a VALUES list.
#[derive(Debug)]
pub enum ValuesRow {
    /// A row of constants, one for each of `ValuesScan::columns`.
    Constant(Box<[Datum]>),
    /// A row that is computed by a program, which writes the columns' slots itself.
    Computed(Program),
}

/// Scans a materialized WITH query, or a working table.
#[derive(Debug)]
pub struct CteScan {
    /// The range-table entry.
    pub range_table_index: usize,
    /// The index of the WITH query in `Plan::ctes`.
    pub cte_index: usize,
    /// The columns that are read, as (column index in the WITH query, slot).
    pub columns: Box<[(usize, Slot)]>,
    /// The alias of the range-table entry.
    pub name: Arc<str>,
    /// For a recursive query's working table, a slot that stands for the table's contents, so that the nodes that
    /// depend on it restart when the contents change.
    pub work_table_slot: Option<Slot>,
}

/// How ctid is compared with a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // The variants say it.
pub enum TidTest {
    Equal,
    AnyOf,
    Less,
    LessOrEqual,
    GreaterOrEqual,
    Greater,
}

impl TidTest {
    /// Whether the test is a bound of a TID range.
    pub fn is_range_bound(self) -> bool {
        !matches!(self, TidTest::Equal | TidTest::AnyOf)
    }
}
