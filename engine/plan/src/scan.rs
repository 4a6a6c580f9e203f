//! Scans: the leaves of a plan.

use crate::node::{Filter, NodeId, SetCall};
use crate::program::{Program, Value};
use crate::slot::Slot;
use redoubt_analyze::query::{Expr, SampleMethod};
use redoubt_functions::{Datum, Oid, TupleDesc};
use std::sync::Arc;

/// What a scan of a table delivers, and where.
#[derive(Clone, Debug, Default)]
pub struct ScanColumns {
    /// The range-table entry scanned.
    pub range: usize,
    /// `pg_class.oid`.
    pub relid: Oid,
    /// User columns: attribute number (1-based) and slot, ascending by number.
    pub columns: Box<[(i16, Slot)]>,
    /// Those of their slots that get the place of a long value, not the value. A node above `completes` them.
    pub late: crate::slot::SlotSet,
    /// Those of their slots that are text columns of the result, which no node reads or keeps on the way there.
    pub only_sent: crate::slot::SlotSet,
    /// Set if some of them are worth decoding only for the rows that pass the filter.
    pub split: Option<Box<SplitColumns>>,
    /// System columns: attribute number (negative) and slot.
    pub system: Box<[(i16, Slot)]>,
    /// The whole row as a composite.
    pub whole_row: Option<Slot>,
    /// The type of that composite.
    pub row_type: Oid,
    /// Of a table in an inheritance tree: how its row becomes one of the item's table.
    pub as_item: Option<Arc<ItemRow>>,
}

impl ScanColumns {
    /// The user columns that have to be in their slots before the filter runs.
    #[inline]
    pub fn before_filter(&self) -> &[(i16, Slot)] {
        self.split.as_ref().map_or(&self.columns, |split| &split.tested)
    }
}

/// A scan's user columns in two parts.
#[derive(Clone, Debug)]
pub struct SplitColumns {
    /// Those that its recheck and its filter read.
    pub tested: Box<[(i16, Slot)]>,
    /// The others.
    pub rest: Box<[(i16, Slot)]>,
}

/// The row of another table, made of this one's columns.
#[derive(Debug)]
pub struct ItemRow {
    /// The other table's columns.
    pub desc: TupleDesc,
    /// Per column: its attribute number in this table; 0 for one that was dropped.
    pub attnos: Box<[i16]>,
}

/// A table read from end to end.
#[derive(Debug)]
pub struct SeqScan {
    /// What is read.
    pub scan: ScanColumns,
    /// TABLESAMPLE: which rows are passed over.
    pub sample: Option<Sample>,
}

/// TABLESAMPLE of a scan.
#[derive(Debug)]
pub struct Sample {
    /// How rows are chosen.
    pub method: SampleMethod,
    /// A percentage, `float4`, or a number of rows, `int8`.
    pub size: Value,
    /// REPEATABLE's seed, `float8`.
    pub seed: Option<Value>,
    /// Both for EXPLAIN.
    pub exprs: Vec<Expr>,
}

/// One end of an index condition, or a search for NULLs.
#[derive(Debug)]
pub struct IndexCondition {
    /// Key column of the index, from 0.
    pub column: usize,
    /// What is asked of it.
    pub test: IndexTest,
    /// Of a row comparison: the bound's values for the columns that follow.
    pub further: Vec<Value>,
}

/// What an index condition asks of its column.
#[derive(Debug)]
pub enum IndexTest {
    /// Compares with a value: B-tree strategy 1 `<`, 2 `<=`, 3 `=`, 4 `>=`, 5 `>`.
    Compare {
        /// The strategy.
        strategy: u8,
        /// The value; NULL matches nothing.
        value: Value,
        /// Its type, which may differ from the column's within the operator family.
        type_oid: Oid,
    },
    /// `column op ANY (array)`.
    AnyOf {
        /// As of a comparison. In B-trees and hash indexes it is `=`.
        strategy: u8,
        /// The array.
        array: Value,
        /// Its element type.
        type_oid: Oid,
    },
    /// IS NULL.
    IsNull,
    /// IS NOT NULL.
    NotNull,
}

/// A table read by an index.
#[derive(Debug)]
pub struct IndexScan {
    /// What is read.
    pub scan: ScanColumns,
    /// The index.
    pub index: Arc<crate::facts::IndexFacts>,
    /// Conditions that position the scan or are checked on index entries.
    pub conditions: Vec<IndexCondition>,
    /// The conditions as expressions, for EXPLAIN and for checking again.
    pub recheck: Filter,
    /// If ranges of keys can say all that `recheck` does.
    pub exact: Option<ExactSearch>,
    /// How many rows the index is expected to find, before the filter.
    pub fetched_rows: f64,
    /// Read from the high end.
    pub backward: bool,
    /// Columns come from the index entry where the page is all-visible: an index-only scan.
    pub index_only: bool,
    /// For EXPLAIN, the distance that rows come by. The only condition then has the value that it is measured from.
    pub order_by: Vec<Expr>,
    /// How a GiST index finds that order.
    pub distance: Option<Box<Distance>>,
    /// Columns that only the predicate of a partial index asks for.
    pub unread: Vec<i16>,
    /// How many entries it is expected to read before a LIMIT above stops it.
    pub wanted_entries: Option<usize>,
}

/// How a scan goes without its recheck. Whether it may depends on the values, so each search decides that anew.
#[derive(Debug)]
pub struct ExactSearch {
    /// [`ScanColumns::before_filter`] without those that only the recheck reads.
    pub columns: Box<[(i16, Slot)]>,
    /// For `redoubt.verify_plans`: the recheck runs all the same, and a row that fails it is an error.
    pub is_verified: bool,
}

/// An order by the distance of a column from a point.
#[derive(Debug)]
pub struct Distance {
    /// Of the index.
    pub column: usize,
    /// Which of the distances of the column's operator class it is.
    pub strategy: i16,
    /// The point.
    pub origin: Value,
    /// The distance of the scan's row.
    pub exact: Value,
}

/// Rows of the pages that a bitmap names, in page order.
#[derive(Debug)]
pub struct BitmapHeapScan {
    /// What is read.
    pub scan: ScanColumns,
    /// The bitmap.
    pub bitmap: NodeId,
    /// The index conditions, checked again on the rows.
    pub recheck: Filter,
    /// If ranges of keys can say all that `recheck` does.
    pub exact: Option<ExactSearch>,
}

/// A bitmap of the rows that an index finds.
#[derive(Debug)]
pub struct BitmapIndexScan {
    /// The table, for its key values' types.
    pub relid: Oid,
    /// Its range, for EXPLAIN.
    pub range: usize,
    /// The index.
    pub index: Arc<crate::facts::IndexFacts>,
    /// Conditions.
    pub conditions: Vec<IndexCondition>,
    /// The conditions as expressions, for EXPLAIN.
    pub exprs: Vec<Expr>,
}

/// Rows read by ctid.
#[derive(Debug)]
pub struct TidScan {
    /// What is read.
    pub scan: ScanColumns,
    /// Places of which any will do, or bounds that must all hold.
    pub tids: Vec<(Value, TidTest)>,
    /// The conditions, for EXPLAIN.
    pub exprs: Vec<Expr>,
}

/// Functions in FROM, side by side.
#[derive(Debug)]
pub struct FunctionScan {
    /// The range-table entry.
    pub range: usize,
    /// The calls.
    pub functions: Vec<ScanFunction>,
    /// WITH ORDINALITY: where the row number goes.
    pub ordinality: Option<Slot>,
}

/// One function of a FunctionScan.
#[derive(Debug)]
pub struct ScanFunction {
    /// The call; its value is the whole row for a function of several columns.
    pub call: ScanCall,
    /// Whether a second call might give other rows, or have effects.
    pub volatile: bool,
    /// Whether the arguments come from other rows.
    pub correlated: bool,
    /// The call, for EXPLAIN.
    pub expr: Expr,
    /// Where each column goes; a column that nobody reads has no slot.
    pub columns: Box<[Option<Slot>]>,
    /// The value is a composite that is taken apart.
    pub composite: bool,
    /// What the query expects of rows that describe themselves: the types of their columns. Empty where the
    /// function's definition says what they are.
    pub expected: Box<[redoubt_functions::Oid]>,
}

/// A function in FROM returns a set or one value.
#[derive(Debug)]
pub enum ScanCall {
    /// A set.
    Set(SetCall),
    /// One value: the set of that.
    Scalar(Value),
}

/// A trigger's transition table.
#[derive(Debug)]
pub struct TuplestoreScan {
    /// The range-table entry.
    pub range: usize,
    /// The parameter that holds its rows.
    pub rows: Value,
    /// Columns that are read: column index and slot.
    pub columns: Box<[(usize, Slot)]>,
}

/// VALUES lists.
#[derive(Debug)]
pub struct ValuesScan {
    /// The range-table entry.
    pub range: usize,
    /// One per row.
    pub rows: Vec<ValuesRow>,
    /// Columns that are read: column index and slot.
    pub columns: Box<[(usize, Slot)]>,
}

/// One row of a VALUES list.
#[derive(Debug)]
pub enum ValuesRow {
    /// Nothing but constants: in step with `ValuesScan::columns`.
    Constant(Box<[Datum]>),
    /// Computed; the program writes the columns' slots itself.
    Computed(Program),
}

/// A reader of a WITH query's store, or of the working table.
#[derive(Debug)]
pub struct CteScan {
    /// The range-table entry.
    pub range: usize,
    /// The number in `Plan::ctes`.
    pub cte: usize,
    /// Columns that are read: column index in the store and slot.
    pub columns: Box<[(usize, Slot)]>,
    /// Expressions for EXPLAIN are found by the range-table entry.
    pub name: Arc<str>,
    /// Of a working table: the slot that stands for its contents, so that what depends on them starts over when
    /// they change.
    pub work: Option<Slot>,
}

/// How ctid stands to a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // The variants say it.
pub enum TidTest {
    Equal,
    AnyOf,
    Below,
    AtMost,
    AtLeast,
    Above,
}

impl TidTest {
    /// Whether it is an end of a range.
    pub fn is_bound(self) -> bool {
        !matches!(self, TidTest::Equal | TidTest::AnyOf)
    }
}
