//! Completes the target list of INSERT, UPDATE and DELETE with a value for each written column, and the row's location.

use crate::builder::Builder;
use crate::metadata::column_type;
use crate::planner::plan::modify::ModifyTarget;
use crate::range::RangeKind;
use redoubt_analyze::query::*;
use redoubt_catalog::RelKind;
use redoubt_error::PgResult;
use redoubt_functions::Datum;

impl Builder<'_> {
    /// Completes the target list: defaults for DEFAULT and for columns left out of an INSERT.
    pub(crate) fn fill_target_list_defaults(
        &mut self,
        query: &mut Query,
        target: &ModifyTarget,
    ) -> PgResult<()> {
        self.fill_values_defaults(query, target)?;
        for entry in &mut query.target_list {
            if let Expr::SetToDefault(ty) = entry.expr {
                entry.expr = self.column_default(target, entry.target_attno, ty)?;
            }
        }
        if query.command == CommandType::Insert {
            for at in 0..target.desc.len() {
                let attno = at as i16 + 1;
                let attr = &target.desc.attrs[at];
                if query.target_list.iter().any(|entry| entry.target_attno == attno) {
                    continue;
                }
                let ty = column_type(&target.desc, attno);
                let expr = if attr.dropped || attr.generated != 0 {
                    Expr::Const { value: Datum::Null, ty }
                } else {
                    self.column_default(target, attno, ty)?
                };
                query.target_list.push(TargetEntry {
                    expr,
                    name: attr.name.clone(),
                    junk: false,
                    target_attno: attno,
                    origin: (0, 0),
                });
            }
        } else if target.write_info.relation.kind != RelKind::View {
            let is_source = |item: &FromItem| contains_range(item, target.range);
            if !query.jointree.items.iter().any(is_source) {
                query.jointree.items.insert(0, FromItem::Rte(target.range));
            }
            query.target_list.push(junk_target(system_var(target.range, -1)));
            // Mark ctid as referenced, which rules out an index-only scan.
            self.referenced_columns.entry(target.range).or_default().insert(-1);
        }
        if let Some(conflict) = &mut query.on_conflict {
            for entry in &mut conflict.set {
                if let Expr::SetToDefault(ty) = entry.expr {
                    entry.expr = self.column_default(target, entry.target_attno, ty)?;
                }
            }
        }
        Ok(())
    }

    /// Replaces DEFAULT inside VALUES lists by the default of the column that the value goes to.
    fn fill_values_defaults(&mut self, query: &mut Query, target: &ModifyTarget) -> PgResult<()> {
        let mut destinations: Vec<(usize, usize, i16)> = Vec::new();
        for entry in &query.target_list {
            if let Expr::Var(var) = &entry.expr
                && var.attno > 0
                && matches!(self.ranges[var.rt].kind, RangeKind::Values)
            {
                destinations.push((var.rt, var.attno as usize - 1, entry.target_attno));
            }
        }
        for (range, column, attno) in destinations {
            let local = self.local_range_indexes[range];
            let RteKind::Values(rows) = &mut query.rtable[local].kind else { continue };
            if !rows.iter().any(|row| matches!(row.get(column), Some(Expr::SetToDefault(_)))) {
                continue;
            }
            let default = self.column_default(target, attno, column_type(&target.desc, attno))?;
            for row in rows {
                if matches!(row.get(column), Some(Expr::SetToDefault(_))) {
                    row[column] = default.clone();
                }
            }
        }
        Ok(())
    }

    fn column_default(&self, target: &ModifyTarget, attno: i16, ty: ColumnType) -> PgResult<Expr> {
        let found = self.ctx.catalog.column_default(target.relid, attno)?;
        Ok(found.unwrap_or(Expr::Const { value: Datum::Null, ty }))
    }
}

fn contains_range(item: &FromItem, range: usize) -> bool {
    match item {
        FromItem::Rte(of) => *of == range,
        FromItem::Join { left, right, .. } => contains_range(left, range) || contains_range(right, range),
    }
}

fn system_var(range: usize, attno: i16) -> Expr {
    let ty = ColumnType { type_oid: redoubt_functions::types::TID, typmod: -1, collation: 0 };
    crate::builder::column_var(range, attno, ty)
}

fn junk_target(expr: Expr) -> TargetEntry {
    TargetEntry { expr, name: "ctid".into(), junk: true, target_attno: 0, origin: (0, 0) }
}
