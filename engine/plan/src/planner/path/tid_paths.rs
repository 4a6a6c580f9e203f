//! TID scan paths, which read rows at given ctids or in a range of ctids.

use super::order::DISABLE_COST;
use crate::hints::HintMethodSet;
use crate::planner::conditions::clause::{Clause, as_binary_operator};
use crate::planner::estimate::cost;
use crate::planner::estimate::cost::exprs_cost;
use crate::planner::level::LevelPlanner;
use crate::planner::path::{Path, PathKind};
use crate::planner::relset::RelSet;
use crate::range::RangeKind;
use crate::scan::TidTest;
use redoubt_analyze::query::{CallForm, Expr};
use redoubt_catalog::RelKind;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid};
use std::rc::Rc;

const CTID: i16 = -1;
const TID_EQ_OPERATOR: Oid = 387;
/// The TID comparison operators, each with its test when ctid is the left operand and when it is the right one.
const TID_COMPARISON_OPERATORS: [(Oid, [TidTest; 2]); 5] = [
    (TID_EQ_OPERATOR, [TidTest::Equal; 2]),
    (2799, [TidTest::Less, TidTest::Greater]),
    (2800, [TidTest::Greater, TidTest::Less]),
    (2801, [TidTest::LessOrEqual, TidTest::GreaterOrEqual]),
    (2802, [TidTest::GreaterOrEqual, TidTest::LessOrEqual]),
];

type TidTests = Vec<(Expr, TidTest)>;

impl LevelPlanner<'_, '_> {
    /// Adds the TID scan paths that conditions on ctid allow, including those parameterized by join conditions.
    pub(crate) fn add_tid_paths(
        &mut self,
        range: usize,
        clauses: &[Rc<Clause>],
        paths: &mut Vec<Rc<Path>>,
    ) -> PgResult<()> {
        let reads_ctid = self.builder.referenced_columns.get(&range).is_some_and(|used| used.contains(&CTID));
        if !reads_ctid
            || matches!(
                self.builder.ranges[range].kind,
                RangeKind::Relation { relkind: RelKind::ForeignTable, .. }
            )
        {
            return Ok(());
        }
        let bound = |clause: &Rc<Clause>| {
            Some((
                self.match_ctid_comparison(range, &clause.expr).filter(|found| found.1.is_range_bound())?,
                clause.clone(),
            ))
        };
        let (bounds, conditions): (TidTests, Vec<_>) = clauses.iter().filter_map(bound).unzip();
        if !bounds.is_empty() {
            self.add_path(paths, self.tid_path(range, bounds, conditions, clauses)?);
        }
        let mut joins = Vec::new();
        if self.from_rels.len() > 1 && self.builder.ranges[range].parent.is_none() {
            joins = self.implied_equalities_for_column(range, |expr| is_ctid(range, expr))?;
            joins.extend(self.movable_join_clauses(range));
        }
        for clause in clauses.iter().chain(&joins) {
            let Some((tids, expr)) = self.matching_tids(range, &clause.expr) else { continue };
            let condition =
                if expr == clause.expr { clause.clone() } else { Rc::new(clause.with_expr(expr)) };
            let path = self.tid_path(range, tids, vec![condition], clauses)?;
            if clause.expr.as_current_of_call().is_some() {
                // Only this scan checks the cursor even for an empty table, and follows a row that is being updated.
                *paths = vec![path.into()];
                break;
            }
            self.add_path(paths, path);
        }
        Ok(())
    }

    fn tid_path(
        &self,
        range: usize,
        tids: TidTests,
        conditions: Vec<Rc<Clause>>,
        clauses: &[Rc<Clause>],
    ) -> PgResult<Path> {
        let (settings, base) = (self.builder.ctx.settings, &self.base_rels[&range]);
        let (count, reading) = if tids[0].1.is_range_bound() {
            let share = self.clauses_selectivity(&conditions)?;
            (
                share * base.tuples,
                settings.random_page_cost + (share * base.pages).floor() * settings.seq_page_cost,
            )
        } else {
            let count: f64 = tids
                .iter()
                .map(
                    |(expr, test)| {
                        if *test == TidTest::AnyOf { cost::estimate_array_length(expr) } else { 1.0 }
                    },
                )
                .sum();
            (count, settings.random_page_cost * count)
        };
        let filter = Vec::from_iter(
            clauses.iter().filter(|clause| !conditions.iter().any(|own| Rc::ptr_eq(own, clause))).cloned(),
        );
        let quals = exprs_cost(self.builder, filter.iter().map(|clause| &clause.expr))?;
        let tested = exprs_cost(self.builder, conditions.iter().map(|clause| &clause.expr))?;
        let startup_cost = quals.startup
            + tested.startup
            + tested.total
            + if base.allows_method(HintMethodSet::TID_SCAN, settings.enable_tidscan) {
                0.0
            } else {
                DISABLE_COST
            };
        let relids = RelSet::single(range);
        let outer = if conditions[0].relids.len() > 1 {
            conditions[0].relids.difference(&relids)
        } else {
            RelSet::new()
        };
        Ok(Path {
            kind: PathKind::TidScan { range, tids, conditions, filter },
            relids,
            rows: if outer.is_empty() { base.rows } else { base.rows.min(count) },
            required_outer: outer.union(&base.lateral_relids),
            startup_cost,
            total_cost: startup_cost + reading + (settings.cpu_tuple_cost + quals.total) * count,
            width: base.width,
            order: Vec::new(),
        })
    }

    fn match_ctid_comparison(&self, range: usize, expr: &Expr) -> Option<(Expr, TidTest)> {
        let (call, operator) = as_binary_operator(expr)?;
        let (_, tests) = TID_COMPARISON_OPERATORS.iter().find(|(known, _)| *known == operator)?;
        let side = call.args.iter().position(|arg| is_ctid(range, arg))?;
        self.is_fixed_during_scan(range, &call.args[1 - side])
            .then(|| (call.args[1 - side].clone(), tests[side]))
    }

    /// Returns the TIDs of the only rows for which a condition can be true, and the part of the condition that
    /// determines them.
    fn matching_tids(&self, range: usize, expr: &Expr) -> Option<(TidTests, Expr)> {
        if let (Some(row), RangeKind::Relation { relid, .. }) =
            (expr.as_current_of_call(), &self.builder.ranges[range].kind)
        {
            let mut row = row.clone();
            row.args[1] = Expr::Const { value: Datum::Oid(*relid), ty: row.args[1].ty() };
            return Some((vec![(Expr::Call(Box::new(row)), TidTest::Equal)], expr.clone()));
        }
        match expr {
            Expr::ScalarArrayOp { call, any: true }
                if matches!(call.form, CallForm::Operator { oid: TID_EQ_OPERATOR, .. })
                    && is_ctid(range, &call.args[0])
                    && self.is_fixed_during_scan(range, &call.args[1]) =>
            {
                Some((vec![(call.args[1].clone(), TidTest::AnyOf)], expr.clone()))
            }
            Expr::And(parts) => parts.iter().find_map(|part| self.matching_tids(range, part)),
            // Every arm must specify TIDs.
            Expr::Or(arms) => {
                let (tids, parts): (Vec<_>, Vec<_>) =
                    arms.iter().map(|arm| self.matching_tids(range, arm)).collect::<Option<_>>()?;
                Some((tids.concat(), Expr::Or(parts)))
            }
            _ => self
                .match_ctid_comparison(range, expr)
                .filter(|found| !found.1.is_range_bound())
                .map(|found| (vec![found], expr.clone())),
        }
    }
}

fn is_ctid(range: usize, expr: &Expr) -> bool {
    matches!(expr, Expr::Var(var) if var.rt == range && var.attno == CTID)
}
