//! Index scan nodes.

use crate::builder::Builder;
use crate::equal::exprs_equal;
use crate::metadata::{IndexColumn, IndexForm, IndexInfo};
use crate::node::{Estimate, Filter, NodeId, NodeKind};
use crate::planner::conditions::clause::Clause;
use crate::planner::path::{BitmapKind, BitmapPath, IndexClause, IndexClauseTest, Path, PathKind};
use crate::scan::{
    BitmapHeapScan, BitmapIndexScan, DistanceOrdering, IndexCondition, IndexScan, IndexTest,
    SearchWithoutRecheck,
};
use redoubt_analyze::query::Expr;
use redoubt_analyze::visit;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::types;
use redoubt_version::is_built_in;
use std::rc::Rc;

impl Builder<'_> {
    pub(super) fn create_index_scan(&mut self, path: &Path) -> PgResult<NodeId> {
        let PathKind::IndexScan {
            rt_index,
            index,
            conditions,
            filter,
            backward,
            fetched_rows,
            index_only,
            distance_order,
            unneeded_columns,
        } = &path.kind
        else {
            return Err(PgError::internal("not an index scan"));
        };
        let filter = self.compile_clause_filter(filter)?;
        let mut tests = self.compile_index_conditions(conditions)?;
        let (mut distance, mut order_by) = (None, Vec::new());
        if let Some(order) = distance_order {
            let (query_point, type_oid) =
                (self.compile(&order.query_point)?, order.query_point.ty().type_oid);
            order_by.push(order.distance.clone());
            if let IndexForm::Gist(_) = index.form {
                distance = Some(Box::new(DistanceOrdering {
                    column: order.column,
                    strategy: order.strategy,
                    query_point,
                    exact_distance: self.compile(&order.distance)?,
                }));
            } else {
                let test = IndexTest::Compare { strategy: 1, value: query_point, type_oid };
                tests.push(IndexCondition { column: 0, test, later_column_values: Vec::new() });
            }
        }
        let mut recheck = self.compile_recheck(conditions)?;
        if !index.is_ordered() && conditions.iter().all(|condition| condition.is_implied_by_condition) {
            // No recheck is needed, because the filter tests the conditions that these were derived from.
            recheck.program = Filter::default().program;
        }
        let scan = self.new_scan_columns(*rt_index)?;
        let id = self.add_node(NodeKind::IndexScan(IndexScan {
            scan,
            index: index.clone(),
            conditions: tests,
            recheck,
            search_without_recheck: self.search_without_recheck(index, conditions),
            expected_entries_before_limit: None,
            backward: *backward,
            estimated_index_rows: *fetched_rows,
            index_only: *index_only,
            order_by,
            distance,
            predicate_only_columns: unneeded_columns.clone(),
        }));
        self.node_mut(id).filter = filter;
        Ok(id)
    }

    /// Creates a bitmap heap scan node.
    pub(super) fn create_bitmap_scan(
        &mut self,
        range: usize,
        bitmap: &BitmapPath,
        filter: &[Rc<Clause>],
    ) -> PgResult<NodeId> {
        let child = self.create_bitmap(range, bitmap)?;
        let exact =
            Vec::from_iter(bitmap.exprs.iter().filter(|expr| !bitmap.is_derived_condition(expr)).cloned());
        let recheck = self.compile_filter(&exact)?.unwrap_or_default();
        let filter = self.compile_clause_filter(filter)?;
        let scan = self.new_scan_columns(range)?;
        let exact_search = self.bitmap_without_recheck(bitmap);
        let id = self.add_node(NodeKind::BitmapHeapScan(BitmapHeapScan {
            scan,
            bitmap: child,
            recheck,
            search_without_recheck: exact_search,
        }));
        self.node_mut(id).filter = filter;
        Ok(id)
    }

    /// Like `search_without_recheck`, for all searches of a bitmap.
    fn bitmap_without_recheck(&self, bitmap: &BitmapPath) -> Option<SearchWithoutRecheck> {
        match &bitmap.kind {
            BitmapKind::Index { index, conditions } => {
                let is_searched =
                    |expr: &Expr| conditions.iter().any(|own| exprs_equal(&own.clause.expr, expr));
                self.search_without_recheck(index, conditions)
                    .filter(|_| bitmap.exprs.iter().all(is_searched))
            }
            BitmapKind::And(parts) | BitmapKind::Or(parts) => {
                let mut searches = parts.iter().map(|part| self.bitmap_without_recheck(part));
                let first = searches.next()??;
                searches.try_fold(first, |mut all, search| {
                    all.verifies_with_recheck &= search?.verifies_with_recheck;
                    Some(all)
                })
            }
        }
    }

    fn create_bitmap(&mut self, rt_index: usize, bitmap: &BitmapPath) -> PgResult<NodeId> {
        let mut create_all = |parts: &[Rc<BitmapPath>]| -> PgResult<Vec<NodeId>> {
            parts.iter().map(|part| self.create_bitmap(rt_index, part)).collect()
        };
        let (kind, startup_cost) = match &bitmap.kind {
            BitmapKind::And(parts) => (NodeKind::BitmapAnd(create_all(parts)?), bitmap.total_cost),
            BitmapKind::Or(parts) => (NodeKind::BitmapOr(create_all(parts)?), bitmap.total_cost),
            BitmapKind::Index { index, conditions } => {
                let scan = BitmapIndexScan {
                    relid: self.new_scan_columns(rt_index)?.relid,
                    rt_index,
                    index: index.clone(),
                    conditions: self.compile_index_conditions(conditions)?,
                    exprs: conditions.iter().map(|condition| condition.clause.expr.clone()).collect(),
                };
                (NodeKind::BitmapIndexScan(scan), 0.0)
            }
        };
        let id = self.add_node(kind);
        self.node_mut(id).estimate =
            Estimate { startup_cost, total_cost: bitmap.total_cost, rows: bitmap.rows, width: 0 };
        Ok(id)
    }

    /// Compiles the values that index columns are compared with.
    pub(super) fn compile_index_conditions(
        &mut self,
        conditions: &[IndexClause],
    ) -> PgResult<Vec<IndexCondition>> {
        conditions
            .iter()
            .map(|condition| {
                let test = match &condition.test {
                    IndexClauseTest::Compare { strategy, value } => IndexTest::Compare {
                        strategy: *strategy,
                        value: self.compile(value)?,
                        type_oid: value.ty().type_oid,
                    },
                    IndexClauseTest::AnyOf { strategy, array } => {
                        let element =
                            self.ctx.env.type_info(array.ty().type_oid)?.map_or(0, |info| info.elem);
                        IndexTest::AnyOf {
                            strategy: *strategy,
                            array: self.compile(array)?,
                            element_type_oid: element,
                        }
                    }
                    IndexClauseTest::IsNull => IndexTest::IsNull,
                    IndexClauseTest::NotNull => IndexTest::NotNull,
                };
                let later_column_values = condition
                    .later_column_values
                    .iter()
                    .map(|value| self.compile(value))
                    .collect::<PgResult<_>>()?;
                Ok(IndexCondition { column: condition.column, test, later_column_values })
            })
            .collect()
    }

    /// Returns an `SearchWithoutRecheck` if comparing the index keys is enough to evaluate the conditions. The scan can
    /// then skip its recheck. The `columns` field of the result is filled in later, by the liveness analysis.
    fn search_without_recheck(
        &self,
        index: &IndexInfo,
        conditions: &[IndexClause],
    ) -> Option<SearchWithoutRecheck> {
        // Built-in indexes are excluded, because catalog rows may be updated in place.
        let has_exact_keys = match index.form {
            IndexForm::Btree => {
                conditions.iter().all(|own| key_comparison_is_exact(&index.columns[own.column], own))
            }
            // The operator class decides for each search.
            IndexForm::Gin(_) => true,
            _ => false,
        };
        let is_exact = has_exact_keys && !is_built_in(index.oid);
        let is_repeatable = |expr: &Expr| {
            !visit::any_node(expr, &mut |node, _| {
                matches!(node, Expr::SubLink(_))
                    || visit::calls_made_by_node(node)
                        .any(|call| !call.properties.is_native || !call.properties.is_immutable())
            })
        };
        let verifies_with_recheck =
            self.ctx.settings.verifies_plans && conditions.iter().all(|own| is_repeatable(&own.clause.expr));
        is_exact.then(|| SearchWithoutRecheck { columns: Box::default(), verifies_with_recheck })
    }

    /// Compiles the index conditions as a filter on the row. The filter rechecks rows that were found through a lossy
    /// or outdated index entry.
    pub(super) fn compile_recheck(&mut self, conditions: &[IndexClause]) -> PgResult<Filter> {
        let exprs: Vec<_> = conditions.iter().map(|condition| condition.clause.expr.clone()).collect();
        Ok(self.compile_filter(&exprs)?.unwrap_or_default())
    }
}

/// Whether comparing the encoded keys gives the same result as evaluating the clause.
fn key_comparison_is_exact(column: &IndexColumn, condition: &IndexClause) -> bool {
    let is_own_operator = match &condition.clause.expr {
        // The index bound of a row comparison is inclusive, and ignores NULLs in later fields.
        Expr::RowCompare { .. } => false,
        Expr::Call(call) => is_built_in(call.proc_oid),
        Expr::ScalarArrayOp { call, .. } => is_built_in(call.proc_oid),
        _ => true,
    };
    let is_inequality = matches!(condition.test, IndexClauseTest::Compare { strategy: 1 | 2 | 4 | 5, .. });
    let has_exact_key = match column.opclass_input_type {
        types::BOOL | types::INT2 | types::INT4 | types::INT8 | types::UUID | types::BYTEA => true,
        types::FLOAT4 | types::FLOAT8 | types::NUMERIC => true,
        types::DATE | types::TIME | types::TIMESTAMP | types::TIMESTAMPTZ => true,
        types::TEXT | types::BPCHAR => {
            column.collator.is_none_or(|collator| collator.deterministic && !is_inequality)
        }
        types::ANYENUM => !is_inequality,
        _ => false,
    };
    is_own_operator && has_exact_key && is_built_in(column.family)
}
