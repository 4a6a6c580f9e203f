//! The range-table entries of a plan, with the information that EXPLAIN and error messages need.

use crate::subplan::SubPlanId;
use redoubt_analyze::query::{ColumnType, Expr, PastTable, TableSample};
use redoubt_catalog::RelKind;
use redoubt_functions::{Oid, TupleDesc};
use std::sync::Arc;

/// One range-table entry, numbered over all query levels of the statement.
#[derive(Clone, Debug)]
pub struct PlanRange {
    /// The entry's alias.
    pub alias: Arc<str>,
    /// Column names.
    pub column_names: Vec<Arc<str>>,
    /// Column types.
    pub column_types: Vec<ColumnType>,
    /// The kind of entry.
    pub kind: RangeKind,
    /// The TABLESAMPLE clause of a table.
    pub sample: Option<Box<TableSample>>,
    /// For a partition or inheritance child, the range-table entry of the parent that FROM names.
    pub parent: Option<usize>,
}

/// The kind of a range-table entry after planning.
#[derive(Clone, Debug)]
pub enum RangeKind {
    /// A table.
    Relation {
        /// The OID of the table.
        relid: Oid,
        /// `pg_class.relkind`.
        relkind: RelKind,
        /// The table's tuple descriptor.
        desc: TupleDesc,
    },
    /// A table as of a moment of the past.
    Past(Arc<PastTable>),
    /// A subquery.
    Subquery,
    /// A join. No column reference points to such an entry.
    Join,
    /// One or more function calls in FROM.
    Function,
    /// VALUES lists.
    Values,
    /// A WITH query, by its number in the plan.
    Cte(usize),
    /// The working table of a recursive WITH query.
    WorkTable(usize),
    /// Values computed by a lower node, such as aggregates, window functions and set-returning calls. EXPLAIN prints
    /// the expressions instead of the columns.
    Computed(Vec<Expr>),
    /// A row that is being inserted or updated.
    NewRow,
    /// A subquery in an expression. In the expressions kept for EXPLAIN, a column of such an entry represents the
    /// subquery's value.
    SubPlan(SubPlanId),
}

impl RangeKind {
    /// Returns the columns of a table, of today or of the past.
    pub fn table_desc(&self) -> Option<&TupleDesc> {
        match self {
            RangeKind::Relation { desc, .. } => Some(desc),
            RangeKind::Past(table) => Some(&table.desc),
            _ => None,
        }
    }
}
