//! Extracts single-relation restrictions from OR join conditions.
//!
//! `(a.x = 1 AND b.y = 2) OR (a.x = 3 AND b.y = 4)` implies `a.x = 1 OR a.x = 3`, which a scan of `a` can test. The
//! extracted parts must be leakproof and not volatile.

use super::clause::Clause;
use crate::metadata::Rewrite;
use crate::planner::level::{BaseRel, BaseRelKind, LevelPlanner};
use crate::planner::prep::pushdown::{ConditionSource, PushdownResult, is_plain_union_all, push_down};
use crate::planner::relset::RelSet;
use redoubt_analyze::properties;
use redoubt_analyze::query::{Expr, Query};
use redoubt_error::PgResult;
use std::rc::Rc;

/// The highest selectivity at which a restriction extracted from an OR is used. Above it, the restriction removes too
/// few rows to be worth testing twice.
const MAX_USEFUL_SELECTIVITY: f64 = 0.9;

impl LevelPlanner<'_, '_> {
    /// Returns the ORs among a relation's join conditions, each with the restriction that it implies for the relation.
    fn restrictions_implied_by_ors(&self, base: &BaseRel) -> Vec<(Rc<Clause>, Expr)> {
        let movable =
            base.join_clauses.iter().filter(|clause| clause.is_pushed_down && !clause.is_outer_join_delayed);
        let ors = movable.filter(|clause| {
            matches!(clause.expr, Expr::Or(_)) && self.builder.is_enabled(Rewrite::OrRestrictions)
        });
        ors.filter_map(|or| Some((or.clone(), self.extract_restriction(base.rt_index, &or.expr)?))).collect()
    }

    /// Pushes the restrictions that are implied by OR join conditions into the branches of a UNION ALL, before the
    /// UNION ALL is planned.
    pub(crate) fn push_down_or_restrictions(&self, base: &mut BaseRel, query: &mut Query) -> PgResult<()> {
        for (or, implied) in self.restrictions_implied_by_ors(base) {
            if is_plain_union_all(query)
                && push_down(self.builder, query, base.rt_index, &implied, ConditionSource::Join)?
                    != PushdownResult::NotPushed
            {
                base.pushed_down_or_clause_ids.push(or.serial_number);
            }
        }
        Ok(())
    }

    /// Adds the restrictions that ORs imply to a table's conditions.
    pub(crate) fn add_or_restrictions(&mut self, range: usize) -> PgResult<()> {
        let is_table = matches!(
            self.base_rels[&range].kind,
            BaseRelKind::Table { .. } | BaseRelKind::InheritanceTree { .. }
        );
        for (or, implied) in self.restrictions_implied_by_ors(&self.base_rels[&range]) {
            if !is_table && !self.base_rels[&range].pushed_down_or_clause_ids.contains(&or.serial_number) {
                continue;
            }
            let clause = self.make_clause(implied, true, false, None, RelSet::new())?;
            let selectivity = self.clause_selectivity(&clause)?;
            if selectivity > 0.0 && selectivity <= MAX_USEFUL_SELECTIVITY {
                // Adjust the OR's selectivity, so that the join's row estimate does not change.
                or.selectivity.set((self.clause_selectivity(&or)? / selectivity).min(1.0));
                if is_table {
                    self.attach_clause(Rc::new(clause));
                }
            }
        }
        Ok(())
    }

    /// Returns the restriction that a condition implies for one relation. Only the parts of the condition that cannot
    /// raise an error are used. The restriction is tested before the join, and so on rows that the whole condition
    /// might never see.
    fn extract_restriction(&self, range: usize, expr: &Expr) -> Option<Expr> {
        match expr {
            Expr::Or(arms) => arms
                .iter()
                .map(|arm| self.extract_restriction(range, arm))
                .collect::<Option<_>>()
                .map(Expr::Or),
            Expr::And(parts) => {
                let mut own: Vec<_> =
                    parts.iter().filter_map(|part| self.extract_restriction(range, part)).collect();
                if own.len() > 1 { Some(Expr::And(own)) } else { own.pop() }
            }
            _ => {
                let mut is_own = self.local_relids(expr).only_member() == Some(range);
                crate::planner::inspect::for_each_var(expr, &mut |var| is_own &= var.rt == range);
                (is_own && self.builder.is_leakproof(expr) && !properties::is_volatile(expr))
                    .then(|| expr.clone())
            }
        }
    }
}
