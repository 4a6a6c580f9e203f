//! An UPDATE or DELETE of a foreign table that the remote server runs as one statement.

use super::modify::ModifyTarget;
use crate::builder::Builder;
use crate::foreign::RemoteColumn;
use crate::metadata::TriggerEvent;
use crate::node::{Estimate, NodeId, NodeKind};
use crate::planner::inspect;
use crate::planner::level::Level;
use crate::planner::path::remote::RemotePath;
use crate::planner::path::remote::deparse::{
    NotShippable, ShippingResult, none_if_not_shippable, shippable_if,
};
use crate::planner::path::remote::sql::ParameterizedSql;
use crate::planner::path::{Path, PathKind};
use crate::planner::relset::RelSet;
use redoubt_analyze::query::{CommandType, ReturningRelation};
use redoubt_error::PgResult;
use redoubt_functions::types::{TEXT, VARCHAR};

impl Builder<'_> {
    /// Creates the node that sends a whole UPDATE or DELETE to the remote server, unless rows need local processing
    /// before they are modified. The node returns each modified row as the target's new row.
    pub(super) fn create_direct_modify(
        &mut self,
        level: &Level,
        path: &Path,
        target: &ModifyTarget,
        returned: &[(usize, ReturningRelation)],
    ) -> PgResult<Option<NodeId>> {
        let PathKind::Remote(remote) = &path.kind else { return Ok(None) };
        let is_read = |range| {
            level.returning.iter().any(|it| inspect::references_any_range(&it.expr, &RelSet::single(range)))
        };
        if returned.iter().any(|(range, _)| is_read(*range)) {
            return Ok(None);
        }
        let Some(sql) = none_if_not_shippable(self.deparse_direct_modify(level, remote, target))? else {
            return Ok(None);
        };
        let rt_index = target.range;
        let mut returned_attnos = Vec::new();
        for entry in &level.returning {
            inspect::for_each_var(&entry.expr, &mut |var| {
                returned_attnos.extend((var.rt == rt_index).then_some(var.attno))
            });
        }
        let mut indexes = self.undropped_columns(rt_index);
        indexes.retain(|index| returned_attnos.iter().any(|attno| [0, *index as i16 + 1].contains(attno)));
        let names = Vec::from_iter(
            indexes.iter().map(|index| ParameterizedSql::new(self.remote_column_name(rt_index, *index))),
        );
        let mut query = self.compile_remote_query(sql.append_list(" RETURNING ", &names, ", "))?;
        let column = |column_index| RemoteColumn {
            rt_index,
            column_index,
            slot: Some(target.new_row_slot.plus(column_index)),
        };
        query.columns = indexes.into_iter().map(column).collect();
        let mut scan = self.new_foreign_scan(remote.source.clone())?;
        (scan.table_columns, scan.remote_query) = (None, Some(query));
        let id = self.add_node(NodeKind::ForeignScan(scan));
        self.node_mut(id).estimate = Estimate {
            startup_cost: path.startup_cost,
            total_cost: path.total_cost,
            rows: path.rows,
            width: path.width,
        };
        Ok(Some(id))
    }

    fn deparse_direct_modify(
        &self,
        level: &Level,
        remote: &RemotePath,
        target: &ModifyTarget,
    ) -> ShippingResult {
        shippable_if(
            remote.allows_further_pushdown() && remote.table_relids.only_member() == Some(target.range),
        )?;
        let rules = &target.write_info;
        let (words, event) = match self.modifying_command(target.range) {
            Some(CommandType::Delete) => ("DELETE FROM ", TriggerEvent::Delete),
            Some(CommandType::Update)
                if rules.generated_columns.is_empty() && rules.partition_constraint.is_empty() =>
            {
                ("UPDATE ", TriggerEvent::Update)
            }
            _ => return Err(NotShippable::MustEvaluateLocally),
        };
        shippable_if(
            !rules.triggers.iter().any(|trigger| trigger.is_row_level() && trigger.fires_on(event)),
        )?;
        let deparser = remote.deparser(self, &level.local_rt_indexes);
        let mut assignments = Vec::new();
        for entry in level.targets.iter().filter(|entry| entry.target_attno > 0) {
            // An untyped literal takes the type of the remote column.
            let value = match deparser.is_computable_before_scan(&entry.expr) {
                true => ParameterizedSql::from_value(&entry.expr),
                // The remote column may be of an enum, to which computed text cannot be assigned.
                false if matches!(entry.expr.ty().type_oid, TEXT | VARCHAR) => {
                    return Err(NotShippable::MustEvaluateLocally);
                }
                false => deparser.deparse_expr(&entry.expr)?,
            };
            let column = &remote.first_table.columns[entry.target_attno as usize - 1];
            assignments.push(ParameterizedSql::new(format!("{column} = ")).append(&value));
        }
        let sql =
            ParameterizedSql::new(words).append(&remote.from_clause).append_list(" SET ", &assignments, ", ");
        Ok(sql.append_list(" WHERE ", &remote.conditions, " AND "))
    }
}
