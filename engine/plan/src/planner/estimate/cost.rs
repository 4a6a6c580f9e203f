//! Cost formulas. They use the same formulas and settings as PostgreSQL's src/backend/optimizer/path/costsize.c, so
//! that the plans are alike.

use crate::builder::Builder;
use crate::metadata::{PlannerSettings, RelationSize};
use crate::planner::conditions::clause::Clause;
use crate::planner::path::Path;
use redoubt_analyze::query::*;
use redoubt_analyze::visit;
use redoubt_error::PgResult;
use redoubt_functions::{Oid, builtin_type, types};
use std::rc::Rc;

/// The size of a page in bytes, as PostgreSQL's cost formulas count it.
pub(crate) const PAGE_BYTES: f64 = 8192.0;
const PAGE_HEADER_BYTES: f64 = 24.0;
const TUPLE_OVERHEAD_BYTES: i32 = 24 + 4;

/// Startup and total cost.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cost {
    pub startup: f64,
    pub total: f64,
}

/// Rounds a row estimate to a whole number of at least one, like `clamp_row_est`.
pub(crate) fn clamp_rows(rows: f64) -> f64 {
    if rows.is_nan() || rows <= 1.0 { 1.0 } else { rows.min(1e100).round_ties_even() }
}

/// The width PostgreSQL expects of a value whose actual width is not known (`get_typavgwidth`).
pub(crate) fn type_width(ty: ColumnType) -> i32 {
    let Some(info) = builtin_type(ty.type_oid) else { return 32 };
    if info.len > 0 {
        return i32::from(info.len);
    }
    let max = match ty.type_oid {
        types::BPCHAR | types::VARCHAR if ty.typmod > 4 => ty.typmod - 4 + 4,
        types::NUMERIC if ty.typmod > 4 => return numeric_width(ty.typmod),
        _ => return 32,
    };
    if ty.type_oid == types::BPCHAR || max <= 32 {
        max
    } else if max < 1000 {
        32 + (max - 32) / 2
    } else {
        32 + (1000 - 32) / 2
    }
}

fn numeric_width(typmod: i32) -> i32 {
    let precision = (typmod - 4) >> 16 & 0xFFFF;
    let max = 6 + 2 * ((precision + 6) / 4);
    if max <= 32 { max } else { 32 + (max - 32) / 2 }
}

/// Estimates the pages and rows of a table, like `estimate_rel_size`.
pub(crate) fn table_size(size: &RelationSize, width: i32) -> (f64, f64) {
    let mut pages = f64::from(size.pages);
    if size.pages < 10 && size.reltuples < 0.0 {
        pages = 10.0;
    }
    if pages == 0.0 {
        return (0.0, 0.0);
    }
    let density = if size.relpages > 0 && size.reltuples >= 0.0 {
        f64::from(size.reltuples) / f64::from(size.relpages)
    } else {
        let tuple_bytes = f64::from(width + TUPLE_OVERHEAD_BYTES);
        ((PAGE_BYTES - PAGE_HEADER_BYTES) / tuple_bytes).floor()
    };
    (pages, (density * pages).round_ties_even())
}

/// Bytes that `rows` rows of this width take in memory (`relation_byte_size`).
fn relation_byte_size(rows: f64, width: i32) -> f64 {
    let align = |bytes: i32| f64::from((bytes + 7) & !7);
    rows * (align(width) + align(23))
}

/// Returns the number of pages that these rows take when they spill to disk.
pub(crate) fn spill_pages(rows: f64, width: i32) -> f64 {
    (relation_byte_size(rows, width) / PAGE_BYTES).ceil()
}

/// The cost of sorting `rows` rows, excluding the cost of producing them (`cost_tuplesort`). `limit` is the number of
/// rows needed, or 0 for all.
pub(crate) fn sort_cost(settings: &PlannerSettings, rows: f64, width: i32, limit: f64) -> Cost {
    let comparison = 2.0 * settings.cpu_operator_cost;
    let rows = rows.max(2.0);
    let input_bytes = relation_byte_size(rows, width);
    let (output_rows, output_bytes) = if limit > 0.0 && limit < rows {
        (limit, relation_byte_size(limit, width))
    } else {
        (rows, input_bytes)
    };
    let memory = settings.work_mem_kb as f64 * 1024.0;
    let startup = if output_bytes > memory {
        let pages = (input_bytes / PAGE_BYTES).ceil();
        let runs = input_bytes / memory;
        let order = (memory / (3.0 * PAGE_BYTES)).clamp(6.0, 500.0);
        let passes = if runs > order { (runs.ln() / order.ln()).ceil() } else { 1.0 };
        let page_accesses = 2.0 * pages * passes;
        comparison * rows * rows.log2()
            + page_accesses * (settings.seq_page_cost * 0.75 + settings.random_page_cost * 0.25)
    } else if rows > 2.0 * output_rows || input_bytes > memory {
        comparison * rows * (2.0 * output_rows).log2()
    } else {
        comparison * rows * rows.log2()
    };
    Cost { startup, total: startup + settings.cpu_operator_cost * rows }
}

/// The cost of materializing a path (`cost_material`).
pub(crate) fn material_cost(settings: &PlannerSettings, sub: &Path) -> Cost {
    let mut run = sub.total_cost - sub.startup_cost + 2.0 * settings.cpu_operator_cost * sub.rows;
    if relation_byte_size(sub.rows, sub.width) > settings.work_mem_kb as f64 * 1024.0 {
        run += settings.seq_page_cost * spill_pages(sub.rows, sub.width);
    }
    Cost { startup: sub.startup_cost, total: sub.startup_cost + run }
}

/// The cost of rescanning a path (`cost_rescan`).
pub(crate) fn rescan_cost(settings: &PlannerSettings, path: &Path) -> Cost {
    use crate::planner::path::PathKind;
    match &path.kind {
        PathKind::Hash { .. } => Cost { startup: 0.0, total: path.total_cost - path.startup_cost },
        PathKind::Cte { .. } | PathKind::Material(_) | PathKind::Sort { .. } => {
            let per_row = if matches!(path.kind, PathKind::Cte { .. }) {
                settings.cpu_tuple_cost
            } else {
                settings.cpu_operator_cost
            };
            let mut total = per_row * path.rows;
            if relation_byte_size(path.rows, path.width) > settings.work_mem_kb as f64 * 1024.0 {
                total += settings.seq_page_cost * spill_pages(path.rows, path.width);
            }
            Cost { startup: 0.0, total }
        }
        PathKind::Function { .. } => Cost { startup: 0.0, total: path.total_cost - path.startup_cost },
        _ => Cost { startup: path.startup_cost, total: path.total_cost },
    }
}

/// Grouping costs (`cost_agg`).
pub(crate) struct AggregateCosts {
    /// The cost of the transition functions: at startup, and per input row.
    pub transition: Cost,
    /// The cost of the final functions, per group.
    pub final_functions: Cost,
}

/// The cost of an aggregation over a path, given its strategy and its numbers of keys and groups.
pub(crate) fn aggregate_cost(
    settings: &PlannerSettings,
    strategy: crate::aggregate::AggStrategy,
    costs: &AggregateCosts,
    keys: usize,
    groups: f64,
    input: (&Path, f64),
) -> Cost {
    use crate::aggregate::AggStrategy;
    let (path, width) = input;
    let rows = path.rows;
    let operator = settings.cpu_operator_cost;
    match strategy {
        AggStrategy::Plain => {
            let startup = path.total_cost
                + costs.transition.startup
                + costs.transition.total * rows
                + costs.final_functions.startup
                + costs.final_functions.total;
            Cost { startup, total: startup + settings.cpu_tuple_cost }
        }
        AggStrategy::Sorted | AggStrategy::Mixed => {
            let mut startup = path.startup_cost;
            let mut total = path.total_cost;
            total += costs.transition.startup + costs.transition.total * rows;
            total += operator * keys as f64 * rows;
            total += costs.final_functions.startup
                + costs.final_functions.total * groups
                + settings.cpu_tuple_cost * groups;
            if strategy == AggStrategy::Mixed {
                startup = path.total_cost;
            }
            Cost { startup, total }
        }
        AggStrategy::Hashed => {
            let mut startup = path.total_cost
                + costs.transition.startup
                + costs.transition.total * rows
                + operator * keys as f64 * rows
                + costs.final_functions.startup;
            let mut total = startup + costs.final_functions.total * groups + settings.cpu_tuple_cost * groups;
            // Add the cost of spilling if the hash table exceeds its memory limit.
            let entry = (width + 56.0).max(64.0);
            let memory = settings.work_mem_kb as f64 * 1024.0 * settings.hash_mem_multiplier;
            if groups * entry > memory {
                let pages = spill_pages(rows, width as i32);
                let written = pages * settings.random_page_cost;
                let read = pages * settings.seq_page_cost;
                startup += written;
                total += written + read;
                let spill = pages * 2.0 * settings.cpu_tuple_cost;
                startup += spill;
                total += spill;
            }
            Cost { startup, total }
        }
    }
}

impl Builder<'_> {
    /// The cost of evaluating an expression: at startup, and per row (`cost_qual_eval`).
    pub(crate) fn expr_cost(&self, expr: &Expr) -> PgResult<Cost> {
        let settings = self.ctx.settings;
        let mut cost = Cost::default();
        let mut failure = None;
        visit::visit(expr, 0, &mut |node, depth| {
            if depth > 0 {
                return false;
            }
            match self.expr_node_cost(node) {
                Ok(own) => {
                    cost.startup += own.startup;
                    cost.total += own.total * settings.cpu_operator_cost;
                }
                Err(error) => {
                    failure.get_or_insert(error);
                }
            }
            !matches!(node, Expr::Aggregate(_) | Expr::WindowFunc(_) | Expr::SubLink(_))
        });
        failure.map_or(Ok(cost), Err)
    }

    /// The average width of a value in bytes. It comes from ANALYZE for a table column, and otherwise from the type.
    pub(crate) fn value_width(&self, value: &Expr) -> PgResult<i32> {
        /// The upper limit for a value's estimated width. It prevents overflow when widths are added up, since imported
        /// statistics may contain any number.
        const MAX_VALUE_WIDTH_BYTES: i32 = 1 << 16;
        if let Expr::Var(var) = crate::planner::conditions::equivalence::strip_relabel(value)
            && var.attno > 0
            && builtin_type(var.type_oid).is_none_or(|info| info.len < 0)
            && let crate::range::RangeKind::Relation { relid, .. } = self.ranges[var.rt].kind
            && let Some(stats) =
                self.ctx.catalog.column_stats(relid, var.attno)?.filter(|stats| stats.width > 0)
        {
            return Ok(stats.width.min(MAX_VALUE_WIDTH_BYTES));
        }
        Ok(type_width(value.ty()))
    }

    /// Returns the cost of one expression node without its children, in units of `cpu_operator_cost`.
    fn expr_node_cost(&self, node: &Expr) -> PgResult<Cost> {
        let per_row = |units: f64| Cost { startup: 0.0, total: units };
        Ok(match node {
            Expr::Call(call) => per_row(self.proc_cost(call.proc_oid)?),
            Expr::Distinct { equality, .. } | Expr::NullIf { equality, .. } => {
                per_row(self.proc_cost(equality.proc_oid)?)
            }
            Expr::ScalarArrayOp { call, any } => {
                let elements = estimate_array_length(&call.args[1]);
                let one = self.proc_cost(call.proc_oid)?;
                let hashed = if *any { "=" } else { "<>" };
                if elements > 8.0
                    && matches!(call.args[1], Expr::Const { .. })
                    && crate::planner::plan::sublink::operator_symbol(call) == hashed
                {
                    return Ok(Cost {
                        startup: elements * self.ctx.settings.cpu_operator_cost,
                        total: 1.0 + one,
                    });
                }
                per_row(one * elements * 0.5)
            }
            Expr::CoerceViaIo { .. } => per_row(2.0),
            Expr::MinMax { .. } | Expr::SqlValue { .. } | Expr::Coalesce { .. } => per_row(1.0),
            Expr::RowCompare { calls, .. } => {
                let mut total = 0.0;
                for call in calls {
                    total += self.proc_cost(call.proc_oid)?;
                }
                per_row(total)
            }
            // This is only a guess, because the subquery is not planned until the expression is compiled.
            Expr::SubLink(_) => per_row(100.0),
            _ => Cost::default(),
        })
    }

    fn proc_cost(&self, proc: Oid) -> PgResult<f64> {
        if let Some(cost) = self.proc_costs.borrow().get(&proc) {
            return Ok(*cost);
        }
        let cost = self.ctx.catalog.proc(proc)?.map_or(1.0, |facts| facts.cost);
        self.proc_costs.borrow_mut().insert(proc, cost);
        Ok(cost)
    }
}

/// The cost of a list of clauses. Each clause caches its own cost.
pub(crate) fn clauses_cost<'c>(
    builder: &Builder<'_>,
    clauses: impl IntoIterator<Item = &'c Rc<Clause>>,
) -> PgResult<Cost> {
    let mut sum = Cost::default();
    for clause in clauses {
        let cost = match clause.cost.get() {
            Some(known) => known,
            None => builder.expr_cost(&clause.expr)?,
        };
        clause.cost.set(Some(cost));
        sum.startup += cost.startup;
        sum.total += cost.total;
    }
    Ok(sum)
}

/// The cost of a list of conditions.
pub(crate) fn exprs_cost<'e>(
    builder: &Builder<'_>,
    exprs: impl IntoIterator<Item = &'e Expr>,
) -> PgResult<Cost> {
    let mut sum = Cost::default();
    for expr in exprs {
        let cost = builder.expr_cost(expr)?;
        sum.startup += cost.startup;
        sum.total += cost.total;
    }
    Ok(sum)
}

/// The number of elements an array expression is expected to have (`estimate_array_length`).
pub(crate) fn estimate_array_length(expr: &Expr) -> f64 {
    match expr {
        Expr::Const { value: redoubt_functions::Datum::Array(array), .. } => array.elems.len() as f64,
        Expr::Const { value: redoubt_functions::Datum::Null, .. } => 0.0,
        Expr::Array { elements, multidim: false, .. } => elements.len() as f64,
        Expr::Relabel { arg, .. } | Expr::ArrayCoerce { arg, .. } => estimate_array_length(arg),
        _ => 10.0,
    }
}
