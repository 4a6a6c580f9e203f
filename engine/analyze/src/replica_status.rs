//! The columns that `aurora_replica_status()` has gained since its release. They must be named, like system columns, so that
//! statements for earlier releases keep their meaning.

use crate::analyzer::Analyzer;
use crate::query::{Expr, RteKind};
use crate::scope::NsItem;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid, types};
use redoubt_sql::tree as ast;

const AURORA_REPLICA_STATUS: Oid = 8901;
/// A whole row also has `cpu`.
const COLUMNS_IN_STAR: usize = 10;
const DURABLE_LSN: usize = 2;
/// Aurora's names that are not in the row, each with the column that has its value. The others are NULL.
const IMPLIED_COLUMNS: [(&str, Option<usize>); 4] = [
    ("cur_replay_latency_in_usec", None),
    ("current_read_lsn", Some(DURABLE_LSN)),
    ("highest_lsn_rcvd", None),
    ("pending_read_ios", None),
];

/// Whether `*` includes a column of a call's result.
pub(crate) fn is_in_star(call: &Expr, index: usize) -> bool {
    index < COLUMNS_IN_STAR || !is_replica_status(call)
}

impl Analyzer<'_> {
    /// The value of one of [`IMPLIED_COLUMNS`], for a name that means nothing else.
    pub(crate) fn implied_column(&mut self, column: &ast::ColumnRef) -> PgResult<Option<Expr>> {
        let (found, name) = match column.parts.as_slice() {
            [name] => (self.only_replica_status(), name),
            [relation, name] => (self.find_relation_name(None, relation.as_str(), column.pos)?, name),
            _ => return Ok(None),
        };
        let found =
            found.filter(|&(up, at)| self.calls_replica_status(up, &self.level_up(up).scope.items[at]));
        let implied = IMPLIED_COLUMNS.into_iter().find(|(known, _)| *known == name.as_str());
        let Some(((up, at), (_, source))) = found.zip(implied) else { return Ok(None) };
        Ok(Some(match source {
            Some(index) => self.expand_item(up, at, column.pos).swap_remove(index).1,
            None => Expr::Const { value: Datum::Null, ty: self.plain_type(types::INT8)? },
        }))
    }

    /// The level and the item of the innermost call in sight, unless that level has several.
    fn only_replica_status(&self) -> Option<(usize, usize)> {
        for up in 0..self.levels.len() {
            let scope = &self.level_up(up).scope;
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

    fn calls_replica_status(&self, up: usize, item: &NsItem) -> bool {
        match self.level_up(up).rtable.get(item.rt).map(|entry| &entry.kind) {
            Some(RteKind::Function { functions, .. }) => {
                functions.len() == 1 && is_replica_status(&functions[0].call)
            }
            _ => false,
        }
    }
}

fn is_replica_status(call: &Expr) -> bool {
    matches!(call, Expr::Call(call) if call.proc_oid == AURORA_REPLICA_STATUS)
}
