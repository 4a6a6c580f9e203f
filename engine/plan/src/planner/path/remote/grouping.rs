//! GROUP BY, aggregates and HAVING on a remote server.

use super::RemotePath;
use super::deparse::{BUILTIN_OIDS, Deparser, ShippingResult, none_if_not_shippable, shippable_if};
use super::join::MAX_REMOTE_COLUMNS;
use crate::foreign::ForeignSource;
use crate::planner::estimate::cost::Cost;
use crate::planner::level::LevelPlanner;
use crate::planner::path::{AggregateSpec, Path, PathKind};
use redoubt_error::PgResult;
use std::rc::Rc;

impl LevelPlanner<'_, '_> {
    /// Makes the path that groups this query level's rows on a remote server, if its whole FROM can run on that server.
    pub(crate) fn remote_grouping_path(&self, spec: &Rc<AggregateSpec>) -> PgResult<Option<Rc<Path>>> {
        let Some((input, remote)) = self.remote_query_for_rel(&self.from_rels) else { return Ok(None) };
        let Some(grouped) = none_if_not_shippable(self.remote_grouping(remote, spec))? else {
            return Ok(None);
        };
        let settings = self.builder.ctx.settings;
        let grouping =
            remote.remote_estimate.rows * settings.cpu_operator_cost * grouped.targets.len() as f64;
        let startup = remote.first_table.startup_cost + remote.remote_estimate.total_cost + grouping;
        let total =
            startup + spec.estimated_groups * (remote.first_table.tuple_cost + settings.cpu_tuple_cost);
        let kind = PathKind::Remote(Box::new(grouped));
        Ok(Some(Rc::new(self.grouped_path(kind, input, spec, Cost { startup, total })?)))
    }

    fn remote_grouping(&self, input: &RemotePath, spec: &AggregateSpec) -> ShippingResult<RemotePath> {
        let count = spec.keys.len() + spec.calls.len();
        shippable_if(
            spec.grouping_set_keys.is_none()
                && spec.dependent_columns.is_empty()
                && spec.grouping_calls.is_empty(),
        )?;
        shippable_if((1..=MAX_REMOTE_COLUMNS).contains(&count))?;
        for key in &spec.keys {
            shippable_if(
                BUILTIN_OIDS.contains(&key.operator)
                    && self.builder.is_deterministic(key.expr.ty().collation),
            )?;
        }
        // A key must be written in the same way wherever it occurs, also inside CASE.
        let deparser = Deparser {
            may_return_text_form: true,
            ..input.deparser(self.builder, &self.local_rt_indexes).in_conditional_context()
        };
        let results =
            Vec::from_iter((0..count).map(|index| self.builder.computed_var(spec.output_rt_index, index)));
        let mut grouped = RemotePath {
            source: ForeignSource::Aggregate(spec.output_rt_index, Box::new(input.source.clone())),
            targets: deparser.deparse_all(&results)?,
            group_key_count: spec.keys.len(),
            pushed_clauses: Vec::new(),
            ..input.clone()
        };
        // The conditions are sent together or not at all, because one may prevent another from failing.
        match none_if_not_shippable(deparser.deparse_all(&spec.having))? {
            Some(conditions) => grouped.having = conditions,
            None => grouped.local_having = spec.having.clone(),
        }
        Ok(grouped)
    }
}
