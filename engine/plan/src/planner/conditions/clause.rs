//! The conjuncts of WHERE and ON conditions, with the information that the join search needs about each.
//!
//! This corresponds to PostgreSQL's `RestrictInfo` (src/include/nodes/pathnodes.h).

use crate::planner::estimate::cost::Cost;
use crate::planner::relset::RelSet;
use redoubt_analyze::query::{Call, CallForm, Expr};
use redoubt_functions::Oid;
use smallvec::SmallVec;
use std::cell::Cell;
use std::rc::Rc;

/// The clauses of one join, which are seldom many.
pub(crate) type ClauseList = SmallVec<Rc<Clause>, 4>;

/// One conjunct of a WHERE or ON condition, with the information that the join search needs about it.
#[derive(Clone, Debug)]
pub(crate) struct Clause {
    pub expr: Expr,
    /// The relations of this query level that the clause refers to.
    pub relids: RelSet,
    /// The relations that must be joined before the clause may be tested.
    pub required_relids: RelSet,
    /// The relations that the left operand of a binary operator refers to. Empty if the clause is not a binary
    /// operator.
    pub left_relids: RelSet,
    pub right_relids: RelSet,
    /// Whether the clause filters rows instead of being an outer join's ON condition. This is true if it came from
    /// WHERE or an inner join, or was pushed below an outer join.
    pub is_pushed_down: bool,
    /// Whether the clause must wait for a lower outer join before it is tested.
    pub is_outer_join_delayed: bool,
    /// For an outer join's own condition: the relations of its preserved side.
    pub outer_relids: RelSet,
    /// Whether the clause refers to no relation of this level and contains nothing volatile.
    pub is_pseudoconstant: bool,
    /// For a conjunct of a row security condition, the index of that condition among the table's security conditions.
    pub security_level: Option<usize>,
    /// Set if the clause is an equality that can join its two sides.
    pub equality: Option<Equality>,
    /// The equivalence class that the clause was derived from, if any.
    pub equivalence_class: Option<usize>,
    /// The clause's selectivity as a restriction or an inner join condition, once it has been estimated.
    pub selectivity: Cell<f64>,
    /// The cost of evaluating the clause, once estimated.
    pub cost: Cell<Option<Cost>>,
    /// A number that is unique among the clauses of the query level.
    pub serial_number: usize,
}

/// An equality `left = right` between disjoint sets of relations.
#[derive(Clone, Debug)]
pub(crate) struct Equality {
    pub operator: Oid,
    /// The type that the operator's left operand is declared with.
    pub left_type: Oid,
    pub right_type: Oid,
    /// The B-tree families in which the operator is equality. A merge join needs at least one.
    pub families: Vec<Oid>,
    /// Whether a hash join can use the operator.
    pub hashable: bool,
}

impl Equality {
    /// The declared types of the outer and the inner operand.
    pub(crate) fn outer_and_inner_types(&self, left_is_outer: bool) -> [Oid; 2] {
        if left_is_outer { [self.left_type, self.right_type] } else { [self.right_type, self.left_type] }
    }
}

impl Clause {
    /// Returns a copy of this clause with a different expression.
    pub(crate) fn with_expr(&self, expr: Expr) -> Clause {
        Clause { expr, cost: Cell::new(None), ..self.clone() }
    }

    /// The collation that its operator is called under.
    pub(crate) fn collation(&self) -> redoubt_functions::Oid {
        self.operator_call().map_or(0, |(call, _)| call.input_collation)
    }
    /// The call of an operator clause with two operands.
    pub(crate) fn operator_call(&self) -> Option<(&Call, Oid)> {
        as_binary_operator(&self.expr)
    }

    /// The two sides of a binary operator clause.
    pub(crate) fn operands(&self) -> Option<(&Expr, &Expr)> {
        self.operator_call().map(|(call, _)| (&call.args[0], &call.args[1]))
    }

    /// If the clause can be a join key between these two sides, returns whether its left operand belongs to the outer
    /// side. Otherwise returns `None`.
    pub(crate) fn left_is_outer(&self, outer: &RelSet, inner: &RelSet) -> Option<bool> {
        if self.left_relids.is_empty() || self.right_relids.is_empty() {
            return None;
        }
        if self.left_relids.is_subset_of(outer) && self.right_relids.is_subset_of(inner) {
            Some(true)
        } else if self.left_relids.is_subset_of(inner) && self.right_relids.is_subset_of(outer) {
            Some(false)
        } else {
            None
        }
    }
}

/// The call and operator OID of a binary operator expression.
pub(crate) fn as_binary_operator(expr: &Expr) -> Option<(&Call, Oid)> {
    match expr {
        Expr::Call(call) if call.args.len() == 2 => match call.form {
            CallForm::Operator { oid, .. } => Some((call, oid)),
            _ => None,
        },
        _ => None,
    }
}

/// Splits a condition into its conjuncts.
pub(crate) fn split_conjuncts(expr: Expr, into: &mut Vec<Expr>) {
    match expr {
        Expr::And(args) => args.into_iter().for_each(|arg| split_conjuncts(arg, into)),
        Expr::Const { value: redoubt_functions::Datum::Bool(true), .. } => {}
        other => into.push(other),
    }
}
