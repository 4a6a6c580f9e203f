//! How the columns of joins are named in the text.
//!
//! The tree refers only to a join's underlying range-table entries. The printer writes such a reference in one of three
//! ways:
//!
//! | the reference | is printed as |
//! |---|---|
//! | from outside a join with an alias, which hides its entries | the alias and the join's column |
//! | a merged column that is a cast or a COALESCE, where its bare name finds it | that name |
//! | any other | the expression, with the casts of merged columns written out |

use super::Printer;
use super::names::DeparseScope;
use crate::clauses::join::columns::{
    FromItemColumn, JoinColumns, MergedColumnMatchMode, aliased_columns, implicit_cast_operand, join_columns,
};
use crate::query::{Expr, FromItem, Query};
use redoubt_error::PgResult;
use std::sync::Arc;

/// The names of join columns, for one query level, that are visible in the part of the query being printed.
#[derive(Default)]
pub(super) struct JoinNames {
    /// The columns of each aliased join, except for the joins that enclose the part of the query being printed.
    aliased_joins: Vec<AliasedJoin>,
    /// The columns that an unqualified name can refer to. Empty if the query has no columns merged by JOIN ... USING.
    unqualified_columns: JoinColumns,
    /// The merged columns of each join with USING.
    merged_columns: Vec<Vec<FromItemColumn>>,
}

#[derive(Clone)]
struct AliasedJoin {
    rt: usize,
    alias: String,
    columns: JoinColumns,
}

/// An output column of a join. The deparser prints its name in place of the expression that defines the column.
pub(super) struct JoinColumn {
    /// The join's alias.
    pub join_alias: Option<String>,
    pub name: Arc<str>,
    /// How many query levels further out the join is.
    pub levels_up: usize,
}

/// The names of a query's range-table entries and of their columns, by range-table index.
type RangeTableNames = [(Option<String>, Vec<Arc<str>>)];

impl JoinNames {
    /// Collects the names of join columns that are visible to the query's clauses outside FROM.
    pub(super) fn for_query(query: &Query, entries: &RangeTableNames) -> JoinNames {
        let mut names = JoinNames::default();
        for item in &query.jointree.items {
            names.add_aliased_joins(item, query, entries);
            names.add_merged_columns(item, query);
        }
        query.jointree.items.iter().for_each(|item| names.add_unqualified_columns(item, query));
        names
    }

    /// Finds the outermost joins in `item` that have an alias, and records each with its columns in `aliased_joins`.
    fn add_aliased_joins(&mut self, item: &FromItem, query: &Query, entries: &RangeTableNames) {
        let FromItem::Join { left, right, rt, .. } = item else { return };
        match entries[*rt].0.clone() {
            Some(alias) => {
                self.aliased_joins.push(AliasedJoin { rt: *rt, alias, columns: aliased_columns(item, query) })
            }
            None => [left, right].into_iter().for_each(|side| self.add_aliased_joins(side, query, entries)),
        }
    }

    fn add_merged_columns(&mut self, item: &FromItem, query: &Query) {
        let FromItem::Join { left, right, using, .. } = item else { return };
        self.add_merged_columns(left, query);
        self.add_merged_columns(right, query);
        if !using.is_empty() {
            let merged = join_columns(item, query).into_iter().take(using.len());
            self.merged_columns.push(merged.map(|(_, value)| value).collect());
        }
    }

    fn add_unqualified_columns(&mut self, item: &FromItem, query: &Query) {
        if !self.merged_columns.is_empty() {
            self.unqualified_columns.extend(aliased_columns(item, query));
        }
    }

    fn find_aliased_column(&self, expr: &Expr, levels_up: usize) -> Option<JoinColumn> {
        self.aliased_joins.iter().find_map(|join| {
            let (name, _) = join
                .columns
                .iter()
                .find(|(_, value)| value.matches(expr, levels_up, MergedColumnMatchMode::Loose))?;
            Some(JoinColumn { join_alias: Some(join.alias.clone()), name: name.clone(), levels_up })
        })
    }

    /// Returns the name of the join column that `expr` represents, if no other column of this query level has that
    /// name.
    fn unambiguous_column_name(&self, expr: &Expr, levels_up: usize) -> Option<&Arc<str>> {
        let (name, _) = self
            .unqualified_columns
            .iter()
            .find(|(_, value)| value.matches(expr, levels_up, MergedColumnMatchMode::Exact))?;
        let namesakes = self.unqualified_columns.iter().filter(|(other, _)| other == name).count();
        (namesakes == 1 && crate::names::scope::system_attno(name).is_none()).then_some(name)
    }
}

impl Printer<'_> {
    /// Returns the join column whose name should be printed in place of `expr`, if any.
    pub(super) fn find_join_column(&self, expr: &Expr) -> Option<JoinColumn> {
        let is_computed = matches!(expr, Expr::Coalesce { .. }) || implicit_cast_operand(expr).is_some();
        if !is_computed && !matches!(expr, Expr::Var(_)) {
            return None;
        }
        self.scopes.iter().rev().enumerate().find_map(|(levels_up, scope)| {
            scope.joins.find_aliased_column(expr, levels_up).or_else(|| {
                let name = is_computed.then(|| scope.joins.unambiguous_column_name(expr, levels_up))??;
                let hides =
                    |inner: &DeparseScope| inner.entries.iter().any(|(_, columns)| columns.contains(name));
                let is_hidden = self.scopes.iter().rev().take(levels_up).any(hides);
                (!is_hidden).then(|| JoinColumn { join_alias: None, name: name.clone(), levels_up })
            })
        })
    }

    /// Whether `expr` casts one side of a JOIN ... USING column to the common type of both sides. Nothing in the SQL
    /// text would imply that cast, so it must be printed.
    pub(super) fn is_merged_column_cast(&self, expr: &Expr) -> bool {
        implicit_cast_operand(expr).is_some()
            && self.scopes.iter().rev().enumerate().any(|(levels_up, scope)| {
                scope
                    .joins
                    .merged_columns
                    .iter()
                    .flatten()
                    .any(|value| value.matches(expr, levels_up, MergedColumnMatchMode::Loose))
            })
    }

    /// Returns the operand of `expr` if it is an implicit cast that need not be printed.
    pub(super) fn operand_if_cast_omittable<'e>(&self, expr: &'e Expr) -> Option<&'e Expr> {
        implicit_cast_operand(expr).filter(|_| !self.is_merged_column_cast(expr))
    }

    /// Prints the expression as the whole row of an aliased join, if it is one. Returns whether it did.
    pub(super) fn print_whole_join_row(&mut self, expr: &Expr, suffix: &str) -> bool {
        let Expr::Row { fields, names, .. } = expr else { return false };
        let alias = self.scopes.iter().rev().enumerate().find_map(|(levels_up, scope)| {
            let is_value = |value: &FromItemColumn, field: &Expr| {
                value.matches(field, levels_up, MergedColumnMatchMode::Loose)
            };
            let join = scope.joins.aliased_joins.iter().find(|join| {
                let is_column = |field| join.columns.iter().any(|(_, value)| is_value(value, field));
                !names.is_empty() && fields.iter().all(is_column)
            })?;
            // A row narrower than the join may mean that the join gained columns after it was stored, or that it is the
            // row of `USING (...) AS name`.
            let is_row_of_using = |merged: &Vec<FromItemColumn>| {
                merged.len() == fields.len()
                    && merged.iter().zip(fields).all(|(value, field)| is_value(value, field))
            };
            let is_whole =
                fields.len() == join.columns.len() || !scope.joins.merged_columns.iter().any(is_row_of_using);
            is_whole.then(|| join.alias.clone())
        });
        let Some(alias) = alias else { return false };
        self.print_ident(&alias);
        self.print_text(suffix);
        true
    }

    pub(super) fn print_join_column(&mut self, column: &JoinColumn) {
        if let Some(relation) = &column.join_alias {
            self.print_ident(relation);
            self.print_text(".");
        }
        self.print_ident(&column.name);
    }

    /// Calls `print` with the join's inputs in scope, which the join's alias otherwise hides.
    pub(super) fn with_join_inputs_visible(
        &mut self,
        item: &FromItem,
        query: &Query,
        print: impl FnOnce(&mut Self) -> PgResult<()>,
    ) -> PgResult<()> {
        let (FromItem::Join { left, right, rt, .. }, Some(scope)) = (item, self.scopes.last_mut()) else {
            return print(self);
        };
        if scope.entries[*rt].0.is_none() {
            return print(self);
        }
        let outside = scope.joins.aliased_joins.clone();
        scope.joins.aliased_joins.retain(|join| join.rt != *rt);
        scope.joins.add_aliased_joins(left, query, &scope.entries);
        scope.joins.add_aliased_joins(right, query, &scope.entries);
        let result = print(self);
        if let Some(scope) = self.scopes.last_mut() {
            scope.joins.aliased_joins = outside;
        }
        result
    }

    /// Runs `print` with only the columns of `items` visible to unqualified names.
    pub(super) fn with_only_items_visible(
        &mut self,
        items: &[&FromItem],
        query: &Query,
        print: impl FnOnce(&mut Self) -> PgResult<()>,
    ) -> PgResult<()> {
        let before = self.scopes.last_mut().map(|scope| std::mem::take(&mut scope.joins.unqualified_columns));
        let result = self.with_from_items_in_scope(items, query, print);
        if let (Some(before), Some(scope)) = (before, self.scopes.last_mut()) {
            scope.joins.unqualified_columns = before;
        }
        result
    }

    /// Calls `print` while unqualified names can also refer to the columns of the FROM items `items`.
    pub(super) fn with_from_items_in_scope(
        &mut self,
        items: &[&FromItem],
        query: &Query,
        print: impl FnOnce(&mut Self) -> PgResult<()>,
    ) -> PgResult<()> {
        let Some(scope) = self.scopes.last_mut() else { return print(self) };
        let before = scope.joins.unqualified_columns.len();
        items.iter().for_each(|item| scope.joins.add_unqualified_columns(item, query));
        let result = print(self);
        if let Some(scope) = self.scopes.last_mut() {
            scope.joins.unqualified_columns.truncate(before);
        }
        result
    }
}
