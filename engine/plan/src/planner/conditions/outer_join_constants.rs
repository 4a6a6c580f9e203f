//! Propagates constants to the nullable side of outer joins (`reconsider_outer_join_clauses` in PostgreSQL).
//!
//! ```sql
//! SELECT * FROM a LEFT JOIN b ON a.x = b.y WHERE a.x = 5
//! -- becomes
//! SELECT * FROM a LEFT JOIN b ON a.x = b.y AND b.y = 5 WHERE a.x = 5
//! ```
//!
//! The conditions must not be volatile.

use super::clause::Clause;
use super::equivalence::key::EQUAL_STRATEGY;
use super::equivalence::{EquivalenceMember, operator_expr, strip_relabel};
use crate::planner::level::LevelPlanner;
use crate::planner::relset::RelSet;
use redoubt_analyze::query::Expr;
use redoubt_error::PgResult;
use redoubt_functions::Oid;
use std::rc::Rc;

impl LevelPlanner<'_, '_> {
    /// Restricts each nullable column that an outer join equates with a column whose value is a known constant.
    pub(crate) fn propagate_constants(&mut self) -> PgResult<()> {
        if self.special_joins.is_empty() {
            return Ok(());
        }
        let clauses = self.from_rels.iter().flat_map(|range| &self.base_rels[&range].join_clauses);
        let mut clauses: Vec<Rc<Clause>> = clauses.filter(|clause| !clause.is_pushed_down).cloned().collect();
        clauses.sort_by_key(|clause| clause.serial_number);
        clauses.dedup_by_key(|clause| clause.serial_number);
        clauses.iter().try_for_each(|clause| self.propagate_constant(clause))
    }

    fn propagate_constant(&mut self, clause: &Clause) -> PgResult<()> {
        let (Some(equality), Some((call, _))) = (&clause.equality, clause.operator_call()) else {
            return Ok(());
        };
        let (left, right) = (strip_relabel(&call.args[0]), strip_relabel(&call.args[1]));
        // Only plain columns qualify. Other expressions may be non-NULL after a lower join has set their columns to
        // NULL.
        if !call.strict || !matches!((left, right), (Expr::Var(_), Expr::Var(_))) {
            return Ok(());
        }
        let nullable = clause.relids.difference(&clause.outer_relids);
        let (outer, inner, type_oid) = match clause.left_is_outer(&clause.outer_relids, &nullable) {
            Some(true) => (left, right, equality.right_type),
            Some(false) => (right, left, equality.left_type),
            None => return Ok(()),
        };
        // A LATERAL reference may name a relation that is on neither side.
        if !self
            .special_joins
            .iter()
            .any(|join| join.left == clause.outer_relids && nullable.is_subset_of(&join.right))
        {
            return Ok(());
        }
        let members = |expr| {
            self.find_class(expr, &equality.families, call.input_collation)
                .map(|class| &self.equivalence_classes[class].members)
        };
        let Some(constant) = members(outer).into_iter().flatten().find(|member| member.is_constant).cloned()
        else {
            return Ok(());
        };
        let column =
            EquivalenceMember { expr: inner.clone(), relids: nullable, is_constant: false, type_oid };
        let columns = members(inner).cloned().unwrap_or_else(|| vec![column]);
        if columns.iter().any(|member| member.is_constant) {
            return Ok(());
        }
        for column in columns.into_iter().filter(|member| matches!(member.expr, Expr::Var(_))) {
            self.add_constant_restriction(column, &constant, equality.families[0], call.input_collation)?;
        }
        // All remaining rows satisfy the join clause.
        clause.selectivity.set(1.0);
        Ok(())
    }

    fn add_constant_restriction(
        &mut self,
        column: EquivalenceMember,
        constant: &EquivalenceMember,
        family: Oid,
        collation: Oid,
    ) -> PgResult<()> {
        let operator = self.builder.ctx.catalog.btree_operator(
            family,
            EQUAL_STRATEGY,
            column.type_oid,
            constant.type_oid,
        )?;
        if let Some(expr) =
            operator_expr(self.builder, operator, column.expr, constant.expr.clone(), collation)?
        {
            let clause = self.make_clause(expr, true, false, None, RelSet::new())?;
            self.attach_clause(Rc::new(clause));
        }
        Ok(())
    }
}
