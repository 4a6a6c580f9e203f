//! The join nodes of a plan.

use crate::node::{Filter, KeyEquality, NodeId};
use crate::program::{CallSiteId, CompiledValue};
use crate::slot::SlotSet;
use redoubt_analyze::query::Expr;
use redoubt_functions::{Oid, ScalarFn};

/// Kinds of join that nodes perform.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum JoinType {
    /// An inner join, which returns the matching pairs of rows.
    Inner,
    /// A left join, which returns the matching pairs, plus unmatched outer rows extended with NULLs.
    Left,
    /// A right join, which returns the matching pairs, plus unmatched inner rows extended with NULLs. Only hash and
    /// merge joins support it.
    Right,
    /// A full join, which returns the matching pairs, plus the unmatched rows of both sides.
    Full,
    /// A semi join, which returns each outer row that has a match, and returns it only once.
    Semi,
    /// An anti join, which returns the outer rows that have no match.
    Anti,
}

impl JoinType {
    /// Whether DataFusion builds a hash join's table from the outer side. The plan does not record the build side, so
    /// it is derived from the join type and the row estimates.
    pub fn hashes_outer_side(self, outer_rows: f64, inner_rows: f64) -> bool {
        matches!(self, JoinType::Semi | JoinType::Anti) && outer_rows < inner_rows
    }
}

/// A nested loop join, which scans the inner input for each outer row.
#[derive(Debug)]
pub struct NestedLoop {
    /// Outer input.
    pub outer: NodeId,
    /// Inner input, rescanned for each outer row.
    pub inner: NodeId,
    /// The join type.
    pub join_type: JoinType,
    /// The join condition. The node's filter, in contrast, is tested after null extension.
    pub condition: Option<Filter>,
    /// Whether the search stops at the first matching inner row, because at most one can match.
    pub stops_at_first_match: bool,
    /// Outer slots that the inner input reads.
    pub params: SlotSet,
}

/// One column of a hash join's key.
#[derive(Debug)]
pub struct HashKey {
    /// The key value of the outer row.
    pub outer: CompiledValue,
    /// The key value of the inner row.
    pub inner: CompiledValue,
    /// How the two values are compared. Equal values of both sides have the same hash code.
    pub equality: KeyEquality,
    /// The type by which the outer value is hashed.
    pub outer_type: Oid,
    /// The type by which the inner value is hashed.
    pub inner_type: Oid,
}

/// A hash join, which probes a hash table of the inner input.
#[derive(Debug)]
pub struct HashJoin {
    /// Outer input.
    pub outer: NodeId,
    /// The `Hash` node over the inner input.
    pub inner: NodeId,
    /// The join type.
    pub join_type: JoinType,
    /// The hash keys.
    pub keys: Vec<HashKey>,
    /// The slots that the inner key expressions read. The hash table is rebuilt if an outer query changes one of them.
    pub inner_key_input_slots: crate::SlotSet,
    /// The keys as expressions, for EXPLAIN.
    pub key_exprs: Vec<Expr>,
    /// The remaining join condition that a pair must satisfy.
    pub condition: Option<Filter>,
    /// Whether the search stops at the first matching inner row, because at most one can match.
    pub stops_at_first_match: bool,
}

/// One column of a merge join's key.
#[derive(Debug)]
pub struct MergeKey {
    /// The key value of the outer row.
    pub outer: CompiledValue,
    /// The key value of the inner row.
    pub inner: CompiledValue,
    /// The outer side's type.
    pub outer_type: Oid,
    /// The inner side's type.
    pub inner_type: Oid,
    /// The functions for `outer < inner` and `outer = inner`. `None` if the sides have the same type or are both
    /// integers.
    pub operators: Option<[(ScalarFn, CallSiteId); 2]>,
    /// Whether both inputs are sorted in descending order.
    pub descending: bool,
    /// Whether both inputs sort NULLs first.
    pub nulls_first: bool,
}

/// Joins two inputs that are sorted by the keys.
#[derive(Debug)]
pub struct MergeJoin {
    /// Outer input.
    pub outer: NodeId,
    /// Inner input.
    pub inner: NodeId,
    /// The join type.
    pub join_type: JoinType,
    /// The merge keys.
    pub keys: Vec<MergeKey>,
    /// The keys as expressions, for EXPLAIN.
    pub key_exprs: Vec<Expr>,
    /// The remaining join condition that a pair must satisfy.
    pub condition: Option<Filter>,
    /// Whether the search stops at the first matching inner row, because at most one can match.
    pub stops_at_first_match: bool,
}
