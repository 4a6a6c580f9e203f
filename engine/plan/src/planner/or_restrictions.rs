//! `(a.x = 1 AND b.y = 2) OR (a.x = 3 AND b.y = 4)` implies `a.x = 1 OR a.x = 3`, which a scan of `a` can test.

use super::level::{BaseKind, LevelPlanner};
use super::relset::RelSet;
use redoubt_analyze::query::Expr;
use redoubt_error::PgResult;
use std::rc::Rc;

/// A condition that passes more than this is not worth testing twice.
const MAX_SELECTIVITY: f64 = 0.9;

impl LevelPlanner<'_, '_> {
    /// Adds to a table's conditions what the ORs among its join conditions imply.
    pub(super) fn restrict_by_ors(&mut self, range: usize) -> PgResult<()> {
        let base = &self.bases[&range];
        if !matches!(base.kind, BaseKind::Table { .. }) {
            return Ok(());
        }
        let movable = base.join_clauses.iter().filter(|clause| clause.pushed_down && !clause.delayed);
        let ors: Vec<_> = movable.filter(|clause| matches!(clause.expr, Expr::Or(_))).cloned().collect();
        for or in ors {
            let Some(implied) = self.implied_for(range, &or.expr) else { continue };
            let clause = self.make_clause(implied, true, false, None, RelSet::new())?;
            let selectivity = self.clause_selectivity(&clause)?;
            if selectivity > 0.0 && selectivity <= MAX_SELECTIVITY {
                // The join yields as many rows as before.
                or.selectivity.set((self.clause_selectivity(&or)? / selectivity).min(1.0));
                self.place_clause(Rc::new(clause));
            }
        }
        Ok(())
    }

    /// Only of parts that cannot fail: they meet rows that the whole condition would not.
    fn implied_for(&self, range: usize, expr: &Expr) -> Option<Expr> {
        match expr {
            Expr::Or(arms) => {
                arms.iter().map(|arm| self.implied_for(range, arm)).collect::<Option<_>>().map(Expr::Or)
            }
            Expr::And(parts) => {
                let mut own: Vec<_> = parts.iter().filter_map(|part| self.implied_for(range, part)).collect();
                if own.len() > 1 { Some(Expr::And(own)) } else { own.pop() }
            }
            _ => {
                let mut is_own = self.local_relids(expr).singleton() == Some(range);
                super::inspect::each_var(expr, &mut |var| is_own &= var.rt == range);
                (is_own && self.builder.is_leakproof(expr) && !super::inspect::is_volatile(expr))
                    .then(|| expr.clone())
            }
        }
    }
}
