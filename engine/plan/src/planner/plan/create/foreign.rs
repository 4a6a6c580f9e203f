//! Foreign scan nodes.

use super::append::ColumnsByRange;
use crate::builder::Builder;
use crate::foreign::{ForeignScan, ForeignSource, RemoteColumn, RemoteQuery};
use crate::node::{NodeId, NodeKind, PlanNode};
use crate::planner::level::Level;
use crate::planner::path::remote::RemotePath;
use crate::planner::path::remote::sql::ParameterizedSql;
use redoubt_analyze::query::{Expr, LockStrength, LockWait};
use redoubt_analyze::visit;
use redoubt_catalog::RelKind;
use redoubt_error::PgResult;

impl Builder<'_> {
    /// Creates the description of a foreign scan. Its query for the remote server is filled in later.
    pub(crate) fn new_foreign_scan(&self, source: ForeignSource) -> PgResult<Box<ForeignScan>> {
        let (table_columns, modifying_command) = match source {
            ForeignSource::Table(range) => {
                (Some(self.new_scan_columns(range)?), self.modifying_command(range))
            }
            _ => (None, None),
        };
        let relids = source.table_rt_indexes().into_iter().map(|range| self.scanned_table(range)).collect();
        Ok(Box::new(ForeignScan { source, relids, table_columns, modifying_command, remote_query: None }))
    }

    pub(super) fn create_remote_scan(&mut self, level: &Level, path: &RemotePath) -> PgResult<NodeId> {
        let mut scan = self.new_foreign_scan(path.source.clone())?;
        let locking = scan.table_columns.as_ref().map(|table| self.locking_clause(level, table.rt_index));
        let sql = path.sql().append_text(&locking.unwrap_or_default());
        let query = scan.remote_query.insert(self.compile_remote_query(sql)?);
        query.has_limit = !path.limit_clauses.is_empty();
        let has_column = |expr: &Expr| visit::any_node(expr, &mut |node, _| matches!(node, Expr::Var(_)));
        if self.may_recheck_rows() && query.value_exprs.iter().any(has_column) {
            query.recheck = self.compile_clause_filter(&path.pushed_clauses)?;
        }
        let filter = match path.source {
            ForeignSource::Aggregate(rt_index, _) => {
                for column_index in 0..path.targets.len() {
                    let slot = Some(self.column_slot(rt_index, column_index as i16 + 1));
                    query.columns.push(RemoteColumn { rt_index, column_index, slot });
                }
                self.compile_filter(&path.local_having)?
            }
            _ => self.compile_clause_filter(&path.filter)?,
        };
        let id = self.add_node(NodeKind::ForeignScan(scan));
        self.node_mut(id).filter = filter;
        Ok(id)
    }

    /// Adds LIMIT 1 to the remote query if the node has no local filter. Without it, a scan that cannot use a
    /// remote cursor would fetch all rows.
    pub(crate) fn limit_remote_scan_to_one_row(&mut self, id: NodeId) {
        let node = self.node_mut(id);
        if node.filter.is_none()
            && let NodeKind::ForeignScan(scan) = &mut node.kind
            && let Some(query) = scan.remote_query.as_mut().filter(|query| !query.has_limit)
            && let Some(text) = query.sql_fragments.last_mut()
        {
            text.push_str(" LIMIT 1");
            query.has_limit = true;
        }
    }

    /// Makes each change of a foreign table read its whole input first, if the statement also reads a remote table. A
    /// remote query sees the earlier changes of its transaction, so none may start after the first row was changed.
    pub(crate) fn order_remote_reads_before_changes(&mut self) {
        let is_read = |node: &PlanNode| match &node.kind {
            NodeKind::ForeignScan(scan) => scan.remote_query.is_some() && scan.modifying_command.is_none(),
            _ => false,
        };
        if self.remote_tables.is_empty() || !self.nodes.iter().any(is_read) {
            return;
        }
        for node in &mut self.nodes {
            let NodeKind::ModifyTable(modify) = &mut node.kind else { continue };
            let changes_foreign_table =
                modify.with_member_tables().any(|it| it.write_info.relation.kind == RelKind::ForeignTable);
            modify.reads_whole_input_first = changes_foreign_table;
        }
    }

    /// Compiles the expressions that supply the parameter values of a statement for a foreign server.
    pub(crate) fn compile_remote_query(&mut self, sql: ParameterizedSql) -> PgResult<RemoteQuery> {
        let ParameterizedSql { fragments, values: mut value_exprs } = sql;
        let mark = self.compiled_subplan_count();
        let values = value_exprs.iter().map(|expr| self.compile(expr)).collect::<PgResult<_>>()?;
        self.replace_sublinks_with_subplans(&mut value_exprs, mark);
        let (columns, value_input_slots) = Default::default();
        Ok(RemoteQuery {
            sql_fragments: fragments,
            parameter_values: values,
            value_exprs,
            columns,
            recheck: None,
            value_input_slots,
            has_limit: false,
        })
    }

    /// The positions of a table's columns that have not been dropped.
    pub(crate) fn undropped_columns(&self, range: usize) -> Vec<usize> {
        let Some(desc) = self.ranges[range].kind.table_desc() else { return Vec::new() };
        (0..desc.len()).filter(|index| !desc.attrs[*index].dropped).collect()
    }

    /// Prepends SELECT and the columns that the finished plan reads to each remote query.
    pub(super) fn fill_select_lists(&mut self, by_range: &ColumnsByRange) {
        let mut nodes = std::mem::take(&mut self.nodes);
        for node in &mut nodes {
            let NodeKind::ForeignScan(scan) = &mut node.kind else { continue };
            if scan.direct_modify_command().is_some() {
                continue;
            }
            let columns = self.fetched_columns(scan, by_range);
            let Some(query) = &mut scan.remote_query else { continue };
            let mut names = Vec::from_iter(
                columns.iter().map(|it| self.remote_column_name(it.rt_index, it.column_index)),
            );
            query.columns.extend(columns);
            if scan.modifying_command.is_some() {
                // Rows of different remote partitions may have the same ctid.
                names.push("tableoid, ctid".into());
            } else if query.columns.is_empty() {
                names.push("NULL".into());
            }
            query.sql_fragments[0].insert_str(0, &format!("SELECT {}", names.join(", ")));
        }
        self.nodes = nodes;
    }

    fn fetched_columns(&self, scan: &ForeignScan, by_range: &ColumnsByRange) -> Vec<RemoteColumn> {
        let mut columns = Vec::new();
        if let Some(table) = &scan.table_columns {
            let mut indexes = self.undropped_columns(table.rt_index);
            if scan.modifying_command.is_none() && table.whole_row_slot.is_none() {
                indexes.retain(|index| table.columns.iter().any(|(attno, _)| *attno as usize == index + 1));
            }
            columns.extend(indexes.into_iter().map(|column_index| RemoteColumn {
                rt_index: table.rt_index,
                column_index,
                slot: None,
            }));
        } else if let ForeignSource::Join(..) = scan.source {
            for rt_index in scan.source.table_rt_indexes() {
                for &(attno, slot) in
                    by_range.get(&rt_index).into_iter().flatten().filter(|(attno, _)| *attno > 0)
                {
                    columns.push(RemoteColumn {
                        rt_index,
                        column_index: attno as usize - 1,
                        slot: Some(slot),
                    });
                }
            }
        }
        columns
    }

    fn locking_clause(&self, level: &Level, range: usize) -> String {
        if self.modifying_command(range).is_some() {
            return " FOR UPDATE".into();
        }
        let item = self.ranges[range].parent.unwrap_or(range);
        let Some(mark) = level.row_marks.iter().find(|mark| mark.rt == item) else { return String::new() };
        let strength = if mark.strength <= LockStrength::Share { "SHARE" } else { "UPDATE" };
        let wait = match mark.wait {
            LockWait::Block => "",
            LockWait::Skip => " SKIP LOCKED",
            LockWait::Error => " NOWAIT",
        };
        format!(" FOR {strength}{wait}")
    }
}
