//! What a remote query may assume of a table of the past. Its server is a clone of this one, and its columns have
//! exactly the declared types.

use super::deparse::{BUILTIN_OIDS, Deparser};
use super::sql::ParameterizedSql;
use crate::foreign::{RemoteTable, quote_remote_name};
use redoubt_analyze::query::{AttributeKind, CallForm, Expr, PastTable};
use redoubt_functions::Oid;
use std::sync::Arc;

/// The cost of sending a query over the clone's Unix socket, and of planning it there.
const QUERY_COST: f64 = 25.0;
/// The cost of printing, sending and parsing a row.
const ROW_COST: f64 = 0.05;

impl RemoteTable {
    pub(super) fn from_past(table: &Arc<PastTable>) -> RemoteTable {
        let only = if table.only { "ONLY " } else { "" };
        RemoteTable {
            relid: 0,
            server: 0,
            past: Some(table.clone()),
            name: format!("{only}{}.{}", quote_remote_name(&table.schema), quote_remote_name(&table.name)),
            columns: table.columns.iter().map(|column| column.remote_sql.clone()).collect(),
            uses_remote_estimate: true,
            startup_cost: QUERY_COST,
            tuple_cost: ROW_COST,
        }
    }

    /// Whether one remote query can read both tables.
    pub(super) fn has_same_server(&self, other: &RemoteTable) -> bool {
        let moment = |table: &RemoteTable| table.past.as_ref().map(|past| past.moment_us);
        self.server == other.server && moment(self) == moment(other)
    }
}

impl Deparser<'_> {
    /// Whether the remote query reads the past.
    pub(super) fn reads_past(self) -> bool {
        self.tables.iter().all(|range| self.builder.remote_tables[&range].past.is_some())
    }

    /// Whether a function is built into the remote server. A moment from before a major upgrade lacks the newer ones.
    pub(super) fn server_has_function(self, oid: Oid) -> bool {
        let tables = self.tables.iter().filter_map(|range| self.builder.remote_tables.get(&range));
        let mut lists = tables.filter_map(|table| table.past.as_ref()?.older_functions.as_ref());
        BUILTIN_OIDS.contains(&oid) && lists.all(|functions| functions.binary_search(&oid).is_ok())
    }

    /// Deparses a whole condition `column = value` on a past column whose type is not built in.
    pub(super) fn deparse_past_equality(self, condition: &Expr) -> Option<ParameterizedSql> {
        let Expr::Call(call) = condition else { return None };
        let (CallForm::Operator { oid, .. }, [left, right]) = (&call.form, &call.args[..]) else {
            return None;
        };
        [(left, right), (right, left)].into_iter().find_map(|(column, value)| {
            let Expr::Var(var) = column else { return None };
            let AttributeKind::Column(index) = var.kind() else { return None };
            let table = self.builder.remote_tables.get(&var.rt).filter(|_| self.tables.contains(var.rt))?;
            let equality = table.past.as_ref()?.columns[index].equality.as_ref()?;
            let is_same_comparison = equality.operator == *oid && call.input_collation == var.collation;
            (is_same_comparison && self.is_computable_before_scan(value)).then(|| {
                ParameterizedSql::new(format!("({}", self.builder.remote_column_name(var.rt, index)))
                    .append_text(&equality.before_value)
                    .append(&ParameterizedSql::from_value(value))
                    .append_text(&equality.after_value)
                    .append_text(")")
            })
        })
    }
}
