//! GROUP BY, aggregates and HAVING on a remote server.

use super::RemotePath;
use super::deparse::{CORE_OIDS, Deparser, ShipResult, if_shippable, require};
use super::join::MAX_TARGETS;
use crate::foreign::ForeignSource;
use crate::planner::estimate::cost::Cost;
use crate::planner::level::LevelPlanner;
use crate::planner::path::{AggregateSpec, Path, PathKind};
use redoubt_error::PgResult;
use std::rc::Rc;

impl LevelPlanner<'_, '_> {
    /// Makes the path that groups the level's rows remotely, if one server has them all.
    pub(crate) fn remote_grouping_path(&self, spec: &Rc<AggregateSpec>) -> PgResult<Option<Rc<Path>>> {
        let Some((input, remote)) = self.remote_rel(&self.from) else { return Ok(None) };
        let Some(grouped) = if_shippable(self.remote_grouping(remote, spec))? else { return Ok(None) };
        let settings = self.builder.ctx.settings;
        let grouping = remote.work.rows * settings.cpu_operator_cost * grouped.targets.len() as f64;
        let startup = remote.options.startup_cost + remote.work.total + grouping;
        let total = startup + spec.groups * (remote.options.tuple_cost + settings.cpu_tuple_cost);
        let kind = PathKind::Remote(Box::new(grouped));
        Ok(Some(Rc::new(self.grouped_path(kind, input, spec, Cost { startup, total })?)))
    }

    fn remote_grouping(&self, input: &RemotePath, spec: &AggregateSpec) -> ShipResult<RemotePath> {
        let count = spec.keys.len() + spec.calls.len();
        require(spec.sets.is_none() && spec.carried.is_empty() && spec.groupings.is_empty())?;
        require((1..=MAX_TARGETS).contains(&count))?;
        for key in &spec.keys {
            require(
                CORE_OIDS.contains(&key.operator) && self.builder.is_deterministic(key.expr.ty().collation),
            )?;
        }
        // A key must be written in the same way wherever it occurs, also inside CASE.
        let deparser =
            Deparser { returns_text: true, ..input.deparser(self.builder, &self.locals).conditional() };
        let results = Vec::from_iter((0..count).map(|index| self.builder.computed_var(spec.range, index)));
        let mut grouped = RemotePath {
            source: ForeignSource::Aggregate(spec.range, Box::new(input.source.clone())),
            targets: deparser.all(&results)?,
            group_keys: spec.keys.len(),
            pushed_clauses: Vec::new(),
            ..input.clone()
        };
        // The conditions are sent together or not at all, because one may prevent another from failing.
        match if_shippable(deparser.all(&spec.having))? {
            Some(conditions) => grouped.having = conditions,
            None => grouped.local_having = spec.having.clone(),
        }
        Ok(grouped)
    }
}
