//! Columns of joins. The tree refers to what a join is made of; in the text an alias hides that, and
//! a column that USING merged out of both sides of a full join has no other name.

use super::Printer;
use super::names::JoinColumn;
use crate::query::*;
use redoubt_functions::Oid;
use std::sync::Arc;

/// Names of relations by range-table index.
type Entries = [(Option<String>, Vec<Arc<str>>)];

/// The columns of a FROM item as the text has them: name and value.
pub(crate) fn join_columns(item: &FromItem, query: &Query) -> Vec<(Arc<str>, Expr)> {
    match item {
        FromItem::Rte(rt) => {
            let entry = &query.rtable[*rt];
            let live = entry.column_names.iter().zip(&entry.columns).enumerate();
            live.filter(|(_, (name, _))| !name.is_empty())
                .map(|(index, (name, ty))| (name.clone(), column(*rt, index, *ty)))
                .collect()
        }
        FromItem::Join { kind, left, right, using, rt, .. } => {
            let (mut left, mut right) = (named_columns(left, query), named_columns(right, query));
            let types = &query.rtable[*rt].columns;
            let mut columns = Vec::with_capacity(left.len() + right.len());
            for (index, name) in using.iter().enumerate() {
                let (Some(l), Some(r)) = (take(&mut left, name), take(&mut right, name)) else { continue };
                let value = match kind {
                    JoinKind::Inner
                        if l.ty().type_oid != types[index].type_oid
                            && r.ty().type_oid == types[index].type_oid =>
                    {
                        r
                    }
                    JoinKind::Inner | JoinKind::Left => l,
                    JoinKind::Right => r,
                    JoinKind::Full => Expr::Coalesce { args: vec![l, r], ty: types[index] },
                };
                columns.push((name.clone(), value));
            }
            columns.append(&mut left);
            columns.append(&mut right);
            columns
        }
    }
}

/// The same under the names that an alias gives them.
fn named_columns(item: &FromItem, query: &Query) -> Vec<(Arc<str>, Expr)> {
    let mut columns = join_columns(item, query);
    if let FromItem::Join { rt, .. } = item {
        for ((name, _), alias) in columns.iter_mut().zip(&query.rtable[*rt].column_names) {
            *name = alias.clone();
        }
    }
    columns
}

fn column(rt: usize, index: usize, ty: ColumnType) -> Expr {
    Expr::Var(Var {
        rt,
        attno: i16::try_from(index + 1).unwrap_or(i16::MAX),
        type_oid: ty.type_oid,
        typmod: ty.typmod,
        collation: ty.collation,
        levels_up: 0,
        position: Position::default(),
    })
}

fn take(columns: &mut Vec<(Arc<str>, Expr)>, name: &Arc<str>) -> Option<Expr> {
    let index = columns.iter().position(|(column, _)| column == name)?;
    Some(columns.remove(index).1)
}

/// The columns of joins that an item shows under names of their own.
pub(super) fn visible(item: &FromItem, query: &Query, entries: &Entries) -> Vec<JoinColumn> {
    let FromItem::Join { left, right, rt, using, .. } = item else { return Vec::new() };
    if let Some(alias) = &entries[*rt].0 {
        return named_columns(item, query)
            .into_iter()
            .map(|(name, value)| JoinColumn { value, relation: Some(alias.clone()), name })
            .collect();
    }
    let mut columns = visible(left, query, entries);
    columns.extend(visible(right, query, entries));
    for (name, value) in join_columns(item, query).into_iter().take(using.len()) {
        if !matches!(value, Expr::Var(_)) && is_only_one_named(&name, &value, query) {
            columns.push(JoinColumn { value, relation: None, name });
        }
    }
    columns
}

/// The merged columns in an item that have another type or length than the side that they come from.
pub(super) fn merged_casts(item: &FromItem, query: &Query) -> Vec<(Expr, Oid)> {
    let FromItem::Join { left, right, rt, using, .. } = item else { return Vec::new() };
    let mut casts = merged_casts(left, query);
    casts.extend(merged_casts(right, query));
    if !using.is_empty() {
        let merged = join_columns(item, query).into_iter().zip(&query.rtable[*rt].columns).take(using.len());
        let cast = merged
            .filter(|((_, value), to)| (value.ty().type_oid, value.ty().typmod) != (to.type_oid, to.typmod));
        casts.extend(cast.map(|((_, value), to)| (value, to.type_oid)));
    }
    casts
}

impl Printer<'_> {
    /// Whether a cast is that of a merged column which is printed as its side's. Nothing would imply it in the text.
    pub(super) fn is_merged_cast(&self, arg: &Expr, to: Oid) -> bool {
        let side = uncast(arg);
        let is_merged = self.scopes.iter().rev().enumerate().any(|(levels, scope)| {
            scope.merged_casts.iter().any(|(value, merged)| *merged == to && same_value(value, side, levels))
        });
        is_merged && self.join_column(side).is_none()
    }

    /// The join's column that an expression goes by, if it does.
    pub(super) fn join_column(&self, expr: &Expr) -> Option<JoinColumn> {
        if !matches!(expr, Expr::Var(_) | Expr::Coalesce { .. }) {
            return None;
        }
        self.scopes
            .iter()
            .rev()
            .enumerate()
            .find_map(|(levels, scope)| {
                scope.join_columns.iter().find(|c| same_value(&c.value, expr, levels))
            })
            .cloned()
    }

    /// Prints the whole row of a join with an alias, if the expression is one.
    pub(super) fn whole_join(&mut self, expr: &Expr, suffix: &str) -> bool {
        let Expr::Row { fields, names, .. } = expr else { return false };
        let first = fields.first().filter(|_| !names.is_empty());
        let Some(alias) = first.and_then(|field| self.join_column(uncast(field))?.relation) else {
            return false;
        };
        self.ident(&alias);
        self.text(suffix);
        true
    }

    pub(super) fn print_join_column(&mut self, column: &JoinColumn) {
        if let Some(relation) = &column.relation {
            self.ident(relation);
            self.text(".");
        }
        self.ident(&column.name);
    }

    /// Inside an aliased join only the joins within it hide anything.
    pub(super) fn enter_join(&mut self, left: &FromItem, right: &FromItem, query: &Query) -> Vec<JoinColumn> {
        let Some(scope) = self.scopes.last_mut() else { return Vec::new() };
        let mut inner = visible(left, query, &scope.entries);
        inner.extend(visible(right, query, &scope.entries));
        std::mem::replace(&mut scope.join_columns, inner)
    }

    pub(super) fn leave_join(&mut self, hidden: Option<Vec<JoinColumn>>) {
        if let (Some(hidden), Some(scope)) = (hidden, self.scopes.last_mut()) {
            scope.join_columns = hidden;
        }
    }
}

/// Whether an expression, seen from `levels` queries further in, is the join's column. The casts to the
/// merged column's type are no part of the question.
fn same_value(column: &Expr, expr: &Expr, levels: usize) -> bool {
    match (column, expr) {
        (Expr::Var(own), Expr::Var(var)) => {
            (own.rt, own.attno) == (var.rt, var.attno) && var.levels_up == own.levels_up + levels
        }
        (Expr::Coalesce { args: own, .. }, Expr::Coalesce { args, .. }) => {
            own.len() == args.len()
                && own.iter().zip(args).all(|(own, arg)| same_value(own, uncast(arg), levels))
        }
        _ => false,
    }
}

fn uncast(expr: &Expr) -> &Expr {
    match expr {
        Expr::Relabel { arg, explicit: false, .. } | Expr::CoerceViaIo { arg, explicit: false, .. } => {
            uncast(arg)
        }
        Expr::Call(call) if call.form == CallForm::ImplicitCast => uncast(&call.args[0]),
        expr => expr,
    }
}

/// Whether a bare name finds this merged column. If not, it is printed as the COALESCE that it is.
fn is_only_one_named(name: &str, value: &Expr, query: &Query) -> bool {
    let mut all = query.jointree.items.iter().flat_map(|item| named_columns(item, query));
    all.all(|(other, column)| *other != *name || same_value(&column, value, 0))
}

/// The columns that joins merge by name.
pub(super) fn names_joined(item: &FromItem, found: &mut Vec<Arc<str>>) {
    if let FromItem::Join { left, right, using, .. } = item {
        found.extend(using.iter().cloned());
        names_joined(left, found);
        names_joined(right, found);
    }
}
