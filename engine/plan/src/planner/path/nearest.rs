//! `ORDER BY column <-> value LIMIT n` through an index that returns rows by distance.

use super::index_paths::matches_column;
use super::order::DISABLE_COST;
use crate::hints::HintMethodSet;
use crate::metadata::{IndexForm, IndexInfo};
use crate::planner::conditions::clause::{Clause, as_binary_operator};
use crate::planner::estimate::index_cost::IndexCost;
use crate::planner::level::LevelPlanner;
use crate::planner::path::{DistanceOrder, Path, PathKind};
use crate::planner::relset::RelSet;
use redoubt_analyze::properties;
use redoubt_error::PgResult;
use redoubt_functions::extension::VectorIndexMethod;
use redoubt_functions::{DISTANCE_STRATEGY, Oid};
use std::rc::Rc;
use std::sync::Arc;

/// The default of `hnsw.ef_search`.
const DEFAULT_EF_SEARCH: f64 = 40.0;

/// For a distance function that GiST indexes support, returns the argument positions that may be the indexed column,
/// and the strategy number.
fn gist_distance_operands(function: &str) -> Option<(std::ops::Range<usize>, i16)> {
    let sides = match function {
        "point_distance" => 0..2,
        "cash_dist" | "date_dist" | "float4_dist" | "float8_dist" | "int2_dist" | "int4_dist"
        | "int8_dist" | "interval_dist" | "oid_dist" | "time_dist" | "ts_dist" | "tstz_dist" => 0..2,
        "word_similarity_dist_op" | "strict_word_similarity_dist_op" => 1..2,
        "word_similarity_dist_commutator_op" | "strict_word_similarity_dist_commutator_op" => 0..1,
        "dist_bp" | "dist_polyp" | "dist_cpoint" | "cube_coord_llur" => 0..1,
        "dist_pb" | "dist_ppoly" | "dist_pc" => 1..2,
        "distance_taxicab" | "similarity_dist" => return Some((0..2, DISTANCE_STRATEGY + 1)),
        "cube_distance" => return Some((0..2, DISTANCE_STRATEGY + 2)),
        "distance_chebyshev" => return Some((0..2, DISTANCE_STRATEGY + 3)),
        _ => return None,
    };
    Some((sides, DISTANCE_STRATEGY))
}

impl LevelPlanner<'_, '_> {
    /// Returns the scan of a vector index, if the query orders by its distance.
    pub(crate) fn nearest_neighbor_path(
        &self,
        rt_index: usize,
        index: &Arc<IndexInfo>,
        filter: &[Rc<Clause>],
    ) -> PgResult<Option<Path>> {
        let IndexForm::Vector { method, operator, .. } = index.form else { return Ok(None) };
        let Some(order) = self.vector_distance_order(rt_index, index, operator) else { return Ok(None) };
        let (settings, base) = (self.builder.ctx.settings, &self.base_rels[&rt_index]);
        let compared = match method {
            VectorIndexMethod::Hnsw { m, .. } => DEFAULT_EF_SEARCH * m as f64,
            VectorIndexMethod::IvfFlat { lists } => lists as f64 + base.tuples / lists as f64,
        };
        let per_vector = settings.cpu_index_tuple_cost + settings.cpu_operator_cost;
        let startup = compared * per_vector
            + if base.allows_method(HintMethodSet::INDEX_SCAN, settings.enable_indexscan) {
                0.0
            } else {
                DISABLE_COST
            };
        let total = startup + base.tuples * per_vector + f64::from(index.pages) * settings.random_page_cost;
        let cost = IndexCost { startup_cost: startup, total_cost: total, selectivity: 1.0, correlation: 0.0 };
        let cost = self.index_scan_cost(base, index, &cost, filter, (false, 1.0))?;
        Ok(Some(Path {
            kind: PathKind::IndexScan {
                rt_index,
                index: index.clone(),
                conditions: Vec::new(),
                filter: filter.to_vec(),
                backward: false,
                fetched_rows: base.tuples,
                index_only: false,
                distance_order: Some(Box::new(order)),
                unneeded_columns: Vec::new(),
            },
            relids: RelSet::single(rt_index),
            required_outer: base.lateral_relids.clone(),
            rows: base.rows,
            startup_cost: cost.startup,
            total_cost: cost.total,
            width: base.width,
            order: self.query_order.clone(),
        }))
    }

    /// Returns the distance that the query orders by, if the vector index may be used. The index may miss rows. It is
    /// therefore used only if the query has a LIMIT, and no output value depends on other rows.
    fn vector_distance_order(&self, range: usize, index: &IndexInfo, operator: Oid) -> Option<DistanceOrder> {
        let (query, [key]) = (&self.query, &self.query_order[..]) else { return None };
        let combines_rows = query.has_aggs
            || !query.group_by.is_empty()
            || !query.windows.is_empty()
            || query.distinct.is_some()
            || self.special_joins.iter().any(|join| join.min_right.contains(range));
        if query.limit_count.is_none() || combines_rows || key.descending || key.nulls_first {
            return None;
        }
        self.equivalence_classes[key.equivalence_class].members.iter().find_map(|member| {
            let (call, _) = as_binary_operator(&member.expr).filter(|(_, found)| *found == operator)?;
            let column = call.args.iter().position(|arg| matches_column(range, &index.columns[0], arg))?;
            let from = &call.args[1 - column];
            (self.local_relids(from).is_empty() && !properties::is_volatile(from)).then(|| DistanceOrder {
                distance: member.expr.clone(),
                query_point: from.clone(),
                column: 0,
                strategy: 1,
            })
        })
    }

    /// Returns the first key of the query order, if it is a distance that a GiST index supports.
    pub(crate) fn gist_distance_order(
        &self,
        range: usize,
        index: &IndexInfo,
    ) -> PgResult<Option<DistanceOrder>> {
        let (IndexForm::Gist(classes), [key, ..]) = (&index.form, &self.query_order[..]) else {
            return Ok(None);
        };
        for member in self.equivalence_classes[key.equivalence_class]
            .members
            .iter()
            .filter(|_| !key.descending && !key.nulls_first)
        {
            let Some((call, _)) = as_binary_operator(&member.expr) else { continue };
            let Some(proc) = self.builder.ctx.catalog.proc(call.proc_oid)? else { continue };
            let function = proc.native_function_name();
            let own = || classes.iter().find_map(|class| Some((0..2, class.distance_strategy(function)?)));
            let Some((sides, strategy)) = gist_distance_operands(function).or_else(own) else { continue };
            for side in sides {
                let column = index.columns.iter().zip(classes.iter()).position(|(column, class)| {
                    (class.has_distance() || class.distance_strategy(function).is_some())
                        && matches_column(range, column, &call.args[side])
                });
                let from = &call.args[1 - side];
                if let Some(column) = column
                    && self.local_relids(from).is_empty()
                    && !properties::is_volatile(from)
                {
                    return Ok(Some(DistanceOrder {
                        distance: member.expr.clone(),
                        query_point: from.clone(),
                        column,
                        strategy,
                    }));
                }
            }
        }
        Ok(None)
    }
}
