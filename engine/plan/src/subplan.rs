//! Subqueries in expressions, and WITH queries.

use crate::node::{KeyEquality, NodeId};
use crate::program::{CompiledValue, Program};
use crate::slot::{Slot, SlotSet};
use redoubt_analyze::query::{CommandType, EvaluationId, Expr};
use std::sync::Arc;

/// The number of a subquery in `Plan::subplans`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub struct SubPlanId(pub u32);

impl SubPlanId {
    /// The index into `Plan::subplans`.
    pub fn index(self) -> usize {
        self.0 as usize
    }
}

/// A subquery in an expression.
#[derive(Debug)]
pub struct SubPlan {
    /// The `EvaluationId` of the subquery that this plan implements.
    pub evaluation_id: EvaluationId,
    /// Its top node.
    pub root: NodeId,
    /// The kind of subquery.
    pub kind: SubPlanKind,
    /// The slots that the subplan reads and that are written outside it. If there are any, it is correlated.
    pub external_slots: SlotSet,
    /// Whether this is an init plan, which refers to no column of the calling row.
    pub is_init_plan: bool,
    /// Whether the result is independent of the calling row, and so is cached. It is reset by the nodes that list the
    /// subplan in their [`DependentCaches`].
    pub caches_result: bool,
    /// The cached results to reset for each calling row.
    pub caches_to_reset: DependentCaches,
    /// Whether this is a correlated aggregate without volatile calls, so that the same outer values give the same
    /// result.
    pub is_result_cacheable: bool,
    /// For the source of `SET (a, b) = (SELECT ...)`, the number of assigned columns. Otherwise 0.
    pub assigned_column_count: usize,
    /// The outer columns that the subplan reads, for EXPLAIN.
    pub outer_columns: Vec<Expr>,
    /// The output columns of the subquery.
    pub columns: Vec<Slot>,
    /// The comparisons of an ANY, ALL or row comparison subquery, for EXPLAIN.
    pub tests: Vec<Expr>,
}

/// The subplans and WITH queries whose cached results depend on the value slots that one node writes. That node resets
/// the results whenever it writes new values.
#[derive(Debug, Default)]
pub struct DependentCaches {
    /// Subqueries that cache a value or a hash table.
    pub subplans: Vec<SubPlanId>,
    /// Materialized WITH queries.
    pub ctes: Vec<usize>,
}

/// The kind of a subquery, which defines how its rows become a value.
#[derive(Debug)]
pub enum SubPlanKind {
    /// An EXISTS subquery, which tests whether there is a row.
    Exists,
    /// A scalar subquery. It returns the value of its single row, or NULL if there is no row.
    Scalar,
    /// An ARRAY(...) subquery, which collects its rows into an array.
    Array {
        /// Element type.
        element_type: redoubt_functions::Oid,
        /// Whether the elements are themselves arrays.
        multidim: bool,
    },
    /// An ANY or ALL subquery, which compares the left operands with each row.
    Quantified {
        /// True for ANY, false for ALL.
        is_any: bool,
        /// Computes the left sides, before the subquery runs.
        left_program: Program,
        /// The slots of the left operands.
        left_slots: Vec<Slot>,
        /// Compares the left sides with the current row.
        test: CompiledValue,
    },
    /// A row comparison with the subquery's single row. The result is NULL if there is no row.
    RowCompare {
        /// Computes the left sides.
        left_program: Program,
        /// The slots of the left operands.
        left_slots: Vec<Slot>,
        /// Compares the left operands with the subquery's row.
        test: CompiledValue,
    },
    /// ANY over a subquery that does not depend on the outer row: probes a hash table of its rows.
    HashedAny {
        /// Computes the left sides.
        left_program: Program,
        /// The hash keys. Each pairs a left operand with a subquery column, and says how they are hashed and compared.
        keys: Vec<HashedKey>,
        /// Compares the left operands with one row of the subquery. Used instead of the hash lookup when a key contains
        /// a NULL.
        test: CompiledValue,
        /// Whether a NULL result may be returned as false.
        unknown_is_false: bool,
    },
}

/// One column of a hashed ANY.
#[derive(Debug)]
pub struct HashedKey {
    /// The slot of the left operand.
    pub left: Slot,
    /// The slot of the subquery's column.
    pub right: Slot,
    /// How the two values are hashed and compared.
    pub equality: KeyEquality,
}

/// The plan of a materialized WITH query.
#[derive(Debug)]
pub struct CtePlan {
    /// Its name.
    pub name: Arc<str>,
    /// Its top node.
    pub root: NodeId,
    /// The slots of the query's output columns, in order.
    pub columns: Vec<Slot>,
    /// The kind of statement. One that modifies data always runs to completion.
    pub command: CommandType,
    /// The slots that the WITH query reads and that are written outside it.
    pub external_slots: SlotSet,
}
