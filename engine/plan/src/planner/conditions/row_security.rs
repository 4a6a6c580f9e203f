//! Row security in plans. A table's security conditions are tested in its scan. Any other filter or index condition may
//! be tested before them only if it is leakproof.

use super::clause::Clause;
use crate::builder::Builder;
use crate::modify::ModifyTable;
use crate::planner::inspect;
use crate::planner::level::LevelPlanner;
use crate::planner::plan::modify::ModifyTarget;
use crate::planner::plan::modify_tree::TABLEOID;
use crate::planner::prep::common_conjuncts::split_canonical_conjuncts;
use crate::planner::relset::RelSet;
use crate::slot::RowSlots;
use redoubt_analyze::properties;
use redoubt_analyze::query::{AttributeKind, CheckedRow, CommandType, Expr, PolicyCheck};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Datum;
use std::rc::Rc;

/// The cost, in operator calls, below which a leakproof condition is tested before the row security conditions.
const CHEAP_COST_IN_OPERATORS: f64 = 10.0;

impl LevelPlanner<'_, '_> {
    /// Makes a table's security conditions its first restrictions.
    pub(crate) fn add_security_quals(&mut self, range: usize) -> PgResult<()> {
        let quals = self.query.rtable[self.builder.local_range_indexes[range]].security_quals.clone();
        for (level, mut qual) in quals.into_iter().enumerate() {
            self.builder.fold_condition(&mut qual)?;
            let mut conjuncts = Vec::new();
            split_canonical_conjuncts(qual, &mut conjuncts);
            for expr in conjuncts {
                let clause =
                    self.make_clause(expr, true, false, Some(RelSet::single(range)), RelSet::new())?;
                self.attach_clause(Rc::new(Clause { security_level: Some(level), ..clause }));
            }
        }
        Ok(())
    }

    /// Returns a test of whether a clause may be evaluated on a table's rows before they have passed its security
    /// conditions.
    pub(crate) fn may_precede_security_quals(&self, range: usize) -> impl Fn(&Clause) -> bool {
        let table = self.builder.ranges[range].parent.unwrap_or(range);
        let first = self.base_rels[&table].restrictions.iter().filter_map(|known| known.security_level).min();
        move |clause| {
            first.is_none() || clause.security_level == first || self.builder.is_leakproof(&clause.expr)
        }
    }
}

impl Builder<'_> {
    /// Returns a clause's rank in a filter that has security conditions. Clauses of equal rank are ordered by cost.
    pub(crate) fn security_filter_rank(&self, clause: &Clause, cost: f64) -> usize {
        let is_cheap = cost < CHEAP_COST_IN_OPERATORS * self.ctx.settings.cpu_operator_cost;
        if is_cheap && self.is_leakproof(&clause.expr) {
            0
        } else {
            clause.security_level.unwrap_or(usize::MAX)
        }
    }

    /// Whether an expression is leakproof according to [`properties::is_leakproof`]. The planner's catalog is used to
    /// find out which domains have constraints.
    pub(crate) fn is_leakproof(&self, expr: &Expr) -> bool {
        properties::is_leakproof(expr, &|type_oid| {
            matches!(self.ctx.catalog.is_constrained_domain(type_oid), Ok(false))
        })
    }

    /// Adds the policy checks to each table that the statement writes to.
    pub(crate) fn add_policy_checks(
        &mut self,
        root: &mut ModifyTable,
        target: &ModifyTarget,
        checks: &[PolicyCheck<Expr>],
    ) -> PgResult<()> {
        for check in checks {
            if root.target_tree.is_none() && root.routing.is_none() || root.operation == CommandType::Merge {
                self.add_policy_check(root, target, check)?;
            }
            for table in root.target_tree.iter_mut().flat_map(|tree| &mut tree.tables) {
                self.add_policy_check(&mut table.modify_node, target, check)?;
            }
            for leaf in root.routing.iter_mut().flat_map(|routing| &mut routing.leaves) {
                self.add_policy_check(&mut leaf.node, target, check)?;
            }
        }
        Ok(())
    }

    fn add_policy_check(
        &mut self,
        node: &mut ModifyTable,
        target: &ModifyTarget,
        check: &PolicyCheck<Expr>,
    ) -> PgResult<()> {
        let (row, mut condition) = (check.row, check.condition.clone());
        match (row, node.old_row) {
            (CheckedRow::Inserted | CheckedRow::Updated, _) => {
                self.map_to_row_slots(&mut condition, node, target, node.new_row)?
            }
            (CheckedRow::Conflicting, Some(old)) => {
                self.map_to_row_slots(&mut condition, node, target, old)?
            }
            (CheckedRow::Conflicting, None) => {
                return Err(PgError::internal("ON CONFLICT DO UPDATE keeps the old row"));
            }
            // MERGE's join supplies these rows, so the condition needs no rewriting.
            (CheckedRow::MatchedForUpdate | CheckedRow::MatchedForDelete, _) => {}
        }
        self.fold(&mut condition)?;
        node.policy_checks.push(PolicyCheck {
            row,
            message: check.message.clone(),
            condition: self.compile(&condition)?,
        });
        Ok(())
    }

    /// Rewrites a condition on the statement's target table for the table that a ModifyTable node writes. The result
    /// reads that table's row from the value slots in `first`.
    fn map_to_row_slots(
        &mut self,
        condition: &mut Expr,
        node: &ModifyTable,
        target: &ModifyTarget,
        first: RowSlots,
    ) -> PgResult<()> {
        let range = self.add_rte_backed_by_slots(target.range, target.new_row_slot, target.desc.len());
        for (attno, column) in (1..).zip(target.desc.attrs.iter()).filter(|(_, column)| !column.dropped) {
            let at = node
                .write_info
                .desc
                .position(&column.name)
                .ok_or_else(|| PgError::internal("a table lacks a column"))?;
            self.column_slots.insert((range, attno), first.column_slot(at));
        }
        let mut result = Ok(());
        inspect::replace_vars(condition, &mut |var| {
            if var.rt != target.range || var.kind() != AttributeKind::System {
                return None;
            }
            if var.attno != TABLEOID {
                result = Err(PgError::unsupported("a system column in a policy for written rows"));
            }
            Some(Expr::Const { value: Datum::Oid(node.relid), ty: Expr::Var(*var).ty() })
        });
        self.redirect_range_references(condition, target.range, range);
        result
    }
}
