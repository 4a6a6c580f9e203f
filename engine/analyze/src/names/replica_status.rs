//! Columns added to `aurora_replica_status()` after its first release. Like system columns, they are not included in
//! `*` and must be named explicitly, so that statements written for earlier releases keep their meaning.

use crate::analyzer::Analyzer;
use crate::names::scope::NamespaceItem;
use crate::query::{Call, Expr, RteKind};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid, types};
use redoubt_sql::tree as ast;

const AURORA_REPLICA_STATUS_OID: Oid = 8901;
const REDOUBT_RECEIVED_LSN_OID: Oid = 8973;
/// The number of `aurora_replica_status()` columns that `*` expands to. A whole-row reference additionally includes the
/// `cpu` column.
const STAR_EXPANSION_COLUMN_COUNT: usize = 10;
const SERVER_ID_COLUMN: usize = 0;
const DURABLE_LSN_COLUMN: usize = 2;
/// The columns that Aurora's `aurora_replica_status()` has but Redoubt's result row lacks, each with the source of its
/// value.
const HIDDEN_COLUMNS: [(&str, HiddenColumnSource); 15] = [
    ("active_txns", HiddenColumnSource::Null(types::INT8)),
    ("cur_replay_latency_in_usec", HiddenColumnSource::Null(types::INT8)),
    ("current_read_lsn", HiddenColumnSource::CopyOfColumn(DURABLE_LSN_COLUMN)),
    ("feedback_epoch", HiddenColumnSource::Null(types::INT4)),
    ("highest_lsn_rcvd", HiddenColumnSource::ReceivedLsn),
    ("iops", HiddenColumnSource::Null(types::INT8)),
    ("is_current", HiddenColumnSource::Null(types::BOOL)),
    ("last_error_timestamp", HiddenColumnSource::Null(types::TIMESTAMPTZ)),
    ("last_transport_error", HiddenColumnSource::Null(types::INT4)),
    ("log_buffer_sequence_number", HiddenColumnSource::Null(types::INT8)),
    ("log_stream_speed_in_kib_per_second", HiddenColumnSource::Null(types::FLOAT8)),
    ("oldest_read_view_lsn", HiddenColumnSource::Null(types::INT8)),
    ("oldest_read_view_trx_id", HiddenColumnSource::Null(types::INT8)),
    ("pending_read_ios", HiddenColumnSource::Null(types::INT8)),
    ("read_ios", HiddenColumnSource::Null(types::INT8)),
];

enum HiddenColumnSource {
    /// A copy of the row's column with this index.
    CopyOfColumn(usize),
    /// The LSN that the instance described by the row has received. The value is available only in a query that runs on
    /// that instance.
    ReceivedLsn,
    /// A value that is not measured: a NULL of this type.
    Null(Oid),
}

/// Whether `*` includes the result column of `call` at this index. False only for the hidden columns of
/// `aurora_replica_status()`.
pub(crate) fn is_column_in_star_expansion(call: &Expr, index: usize) -> bool {
    index < STAR_EXPANSION_COLUMN_COUNT || !is_replica_status(call)
}

impl Analyzer<'_> {
    /// Resolves a column name that was not found otherwise as a hidden column of `aurora_replica_status()`
    /// ([`HIDDEN_COLUMNS`]).
    pub(crate) fn resolve_hidden_status_column(&mut self, column: &ast::ColumnRef) -> PgResult<Option<Expr>> {
        let (found, name) = match column.parts.as_slice() {
            [name] => (self.find_replica_status_item(), name),
            [relation, name] => (self.find_namespace_item(None, relation.as_str(), column.pos)?, name),
            _ => return Ok(None),
        };
        let found = found
            .filter(|&(up, at)| self.calls_replica_status(up, &self.enclosing_level(up).scope.items[at]));
        let implied = HIDDEN_COLUMNS.into_iter().find(|(known, _)| *known == name.as_str());
        let Some(((up, at), (_, source))) = found.zip(implied) else { return Ok(None) };
        Ok(Some(match source {
            HiddenColumnSource::CopyOfColumn(index) => {
                self.expand_item(up, at, column.pos).swap_remove(index).1
            }
            HiddenColumnSource::ReceivedLsn => {
                let instance = self.expand_item(up, at, column.pos).swap_remove(SERVER_ID_COLUMN).1;
                let (arg_types, ty) = (vec![types::TEXT], self.default_column_type(types::INT8)?);
                let proc = self.require_proc(REDOUBT_RECEIVED_LSN_OID)?;
                Expr::Call(Box::new(Call { arg_types, ty, ..self.make_call(&proc, vec![instance]) }))
            }
            HiddenColumnSource::Null(ty) => {
                Expr::Const { value: Datum::Null, ty: self.default_column_type(ty)? }
            }
        }))
    }

    /// Finds the innermost visible FROM item that calls `aurora_replica_status()`, and returns its query level and
    /// namespace item index. Returns `None` if that level has several such items.
    fn find_replica_status_item(&self) -> Option<(usize, usize)> {
        for up in 0..self.levels.len() {
            let scope = &self.enclosing_level(up).scope;
            let mut calls = scope.items.iter().enumerate().filter(|(_, item)| {
                (!item.lateral_only || scope.lateral_active && item.lateral_ok)
                    && self.calls_replica_status(up, item)
            });
            if let Some((at, _)) = calls.next() {
                return calls.next().is_none().then_some((up, at));
            }
        }
        None
    }

    fn calls_replica_status(&self, up: usize, item: &NamespaceItem) -> bool {
        match self.enclosing_level(up).rtable.get(item.rt_index).map(|entry| &entry.kind) {
            Some(RteKind::Function { functions, .. }) => {
                functions.len() == 1 && is_replica_status(&functions[0].call)
            }
            _ => false,
        }
    }
}

fn is_replica_status(call: &Expr) -> bool {
    matches!(call, Expr::Call(call) if call.proc_oid == AURORA_REPLICA_STATUS_OID)
}
