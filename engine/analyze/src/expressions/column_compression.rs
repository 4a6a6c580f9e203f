//! Support for `pg_column_compression`. Values are decompressed when read, so the function cannot inspect its argument.
//! The analyzer passes it extra arguments that locate the stored value.

use crate::analyzer::{Analyzer, ParseExprKind};
use crate::query::{Call, Expr, Query, RteKind, Var};
use redoubt_catalog::RelKind;
use redoubt_functions::{Datum, Oid, types};

const PG_COLUMN_COMPRESSION_OID: Oid = 2121;

impl Call {
    /// The arguments that were written in the call, without those that the analyzer appends to `pg_column_compression`.
    pub fn explicit_args(&self) -> &[Expr] {
        if self.proc_oid == PG_COLUMN_COMPRESSION_OID { &self.args[..1] } else { &self.args }
    }
}

impl Analyzer<'_> {
    /// Appends `tableoid`, `ctid` and the column's name to the arguments of `pg_column_compression`.
    pub(crate) fn add_pg_column_compression_args(&self, function: Oid, args: &mut Vec<Expr>) {
        if let (PG_COLUMN_COMPRESSION_OID, &[Expr::Var(var @ Var { attno: 1.., .. })]) = (function, &args[..])
            && matches!(
                self.expr_kind(),
                ParseExprKind::SelectTarget
                    | ParseExprKind::Where
                    | ParseExprKind::GroupBy
                    | ParseExprKind::OrderBy
            )
            && let RteKind::Relation {
                relkind: RelKind::Table | RelKind::MatView | RelKind::PartitionedTable,
                desc,
                ..
            } = &self.enclosing_level(var.levels_up).rtable[var.rt].kind
        {
            args.extend([(-6, types::OID), (-1, types::TID)].map(|(attno, type_oid)| {
                Expr::Var(Var { attno, type_oid, typmod: -1, collation: 0, ..var })
            }));
            args.push(crate::types::coerce::make_const(
                Datum::Text(desc.attrs[var.attno as usize - 1].name.clone()),
                types::TEXT,
            ));
        }
    }
}

/// Updates the column names in a stored query's `pg_column_compression` calls to the current ones.
pub(crate) fn refresh_compression_column_names(query: &mut Query) {
    let Query { rtable, target_list, jointree, .. } = query;
    for expr in target_list.iter_mut().map(|target| &mut target.expr).chain(&mut jointree.quals) {
        crate::visit::rewrite(expr, 0, &mut |node, depth| {
            if let Expr::Call(call) = node
                && call.proc_oid == PG_COLUMN_COMPRESSION_OID
                && let [Expr::Var(var), _, _, Expr::Const { value, .. }] = &mut call.args[..]
                && var.levels_up == depth
                && let RteKind::Relation { desc, .. } = &rtable[var.rt].kind
            {
                *value = Datum::Text(desc.attrs[var.attno as usize - 1].name.clone());
            }
            true
        });
    }
}
