//! Cost estimates for remote queries.

use super::RemotePath;
use super::deparse::{cast_suffix, none_if_not_shippable};
use crate::builder::Builder;
use crate::foreign::RemoteStatement;
use crate::planner::estimate::cost::{clamp_rows, exprs_cost};
use crate::planner::level::LevelPlanner;
use crate::planner::path::{Path, PathKind};
use crate::planner::relset::RelSet;
use redoubt_analyze::query::Expr;
use redoubt_error::{PgError, PgResult, code};

/// The row count and costs of a query on the remote server, excluding the transfer of the rows.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct RemoteEstimate {
    pub rows: f64,
    pub startup_cost: f64,
    pub total_cost: f64,
}

impl LevelPlanner<'_, '_> {
    /// Makes the path that fetches the rows of a scan or a join, and filters them.
    pub(super) fn remote_path(&self, remote: RemotePath, width: i32) -> PgResult<Path> {
        let filter = exprs_cost(self.builder, remote.filter.iter().map(|clause| &clause.expr))?;
        let once = remote.first_table.startup_cost + filter.startup;
        let per_row = remote.first_table.tuple_cost + self.builder.ctx.settings.cpu_tuple_cost + filter.total;
        Ok(Path {
            relids: remote.table_relids.clone(),
            required_outer: RelSet::new(),
            rows: clamp_rows(remote.remote_estimate.rows * self.clauses_selectivity(&remote.filter)?),
            startup_cost: once + remote.remote_estimate.startup_cost,
            total_cost: once + remote.remote_estimate.total_cost + per_row * remote.remote_estimate.rows,
            width,
            order: Vec::new(),
            kind: PathKind::Remote(Box::new(remote)),
        })
    }
}

/// Runs EXPLAIN for a scan or a join on the remote server, if `use_remote_estimate` is on.
pub(super) fn remote_estimate(
    builder: &Builder<'_>,
    remote: &RemotePath,
) -> PgResult<Option<RemoteEstimate>> {
    if !remote.first_table.uses_remote_estimate {
        return Ok(None);
    }
    let (sql, mut texts, mut values) = (remote.sql(), Vec::new(), Vec::new());
    let mut text = format!("EXPLAIN SELECT NULL{}", sql.fragments[0]);
    for (expr, following) in sql.values.iter().zip(&sql.fragments[1..]) {
        if let Expr::Const { value, ty } = expr {
            values.push((value.clone(), ty.type_oid));
            texts.push(std::mem::take(&mut text));
        } else {
            // The remote planner treats the result of a subquery as an unknown value.
            text += &format!(
                "(SELECT NULL{})",
                none_if_not_shippable(cast_suffix(expr.ty().type_oid))?.unwrap_or_default()
            );
        }
        text += following;
    }
    texts.push(text);
    let statement = RemoteStatement { sql_fragments: &texts, values, uses_cursor: false };
    let line =
        builder.ctx.catalog.query_remote_value(&remote.first_table, remote.user_mapping_role, statement)?;
    let invalid = || PgError::new(code::PROTOCOL_VIOLATION, "the remote server's plan has no estimate");
    parse_estimate(&line).map(Some).ok_or_else(invalid)
}

/// Parses the costs and row count in the first line of EXPLAIN's output.
fn parse_estimate(line: &str) -> Option<RemoteEstimate> {
    let number = |text: &str| text.parse().ok().filter(|number: &f64| number.is_finite() && *number >= 0.0);
    let (startup, rest) = line.rsplit_once("(cost=")?.1.split_once("..")?;
    let (total, rest) = rest.split_once(" rows=")?;
    let rows = clamp_rows(number(rest.split_once(' ')?.0)?);
    Some(RemoteEstimate { rows, startup_cost: number(startup)?, total_cost: number(total)? })
}
