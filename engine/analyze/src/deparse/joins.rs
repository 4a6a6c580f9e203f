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
use crate::join::columns::{
    JoinColumns, JoinValue, MatchStrictness, aliased_columns, implicit_cast_operand, join_columns,
};
use crate::query::{Expr, FromItem, Query};
use redoubt_error::PgResult;
use std::sync::Arc;

/// The join column names visible at the current print position, for one query level.
#[derive(Default)]
pub(super) struct JoinNames {
    /// The columns of each aliased join that does not enclose the current position.
    aliased: Vec<AliasedJoin>,
    /// The columns that an unqualified name can refer to. Empty if the query has no columns merged by JOIN ... USING.
    unqualified: JoinColumns,
    /// The merged columns of each join with USING.
    merged: Vec<Vec<JoinValue>>,
}

#[derive(Clone)]
struct AliasedJoin {
    rt: usize,
    alias: String,
    columns: JoinColumns,
}

/// A join's output column, whose name is printed in place of the expression that defines it.
pub(super) struct JoinColumn {
    /// The join's alias.
    pub relation: Option<String>,
    pub name: Arc<str>,
    /// How many query levels further out the join is.
    pub levels_up: usize,
}

/// The names of a query's range-table entries and of their columns, by range-table index.
type EntryNames = [(Option<String>, Vec<Arc<str>>)];

impl JoinNames {
    /// Builds the names visible to the clauses outside FROM.
    pub(super) fn for_query(query: &Query, entries: &EntryNames) -> JoinNames {
        let mut names = JoinNames::default();
        for item in &query.jointree.items {
            names.add_aliased(item, query, entries);
            names.add_merged(item, query);
        }
        query.jointree.items.iter().for_each(|item| names.add_unqualified(item, query));
        names
    }

    /// Finds the outermost joins in `item` that have an alias, and adds their columns.
    fn add_aliased(&mut self, item: &FromItem, query: &Query, entries: &EntryNames) {
        let FromItem::Join { left, right, rt, .. } = item else { return };
        match entries[*rt].0.clone() {
            Some(alias) => {
                self.aliased.push(AliasedJoin { rt: *rt, alias, columns: aliased_columns(item, query) })
            }
            None => [left, right].into_iter().for_each(|side| self.add_aliased(side, query, entries)),
        }
    }

    fn add_merged(&mut self, item: &FromItem, query: &Query) {
        let FromItem::Join { left, right, using, .. } = item else { return };
        self.add_merged(left, query);
        self.add_merged(right, query);
        if !using.is_empty() {
            let merged = join_columns(item, query).into_iter().take(using.len());
            self.merged.push(merged.map(|(_, value)| value).collect());
        }
    }

    fn add_unqualified(&mut self, item: &FromItem, query: &Query) {
        if !self.merged.is_empty() {
            self.unqualified.extend(aliased_columns(item, query));
        }
    }

    fn aliased_column(&self, expr: &Expr, levels_up: usize) -> Option<JoinColumn> {
        self.aliased.iter().find_map(|join| {
            let (name, _) = join
                .columns
                .iter()
                .find(|(_, value)| value.matches(expr, levels_up, MatchStrictness::Loose))?;
            Some(JoinColumn { relation: Some(join.alias.clone()), name: name.clone(), levels_up })
        })
    }

    /// Returns the name of the join column that `expr` represents, if no other column of this query level has that
    /// name.
    fn unique_name(&self, expr: &Expr, levels_up: usize) -> Option<&Arc<str>> {
        let (name, _) = self
            .unqualified
            .iter()
            .find(|(_, value)| value.matches(expr, levels_up, MatchStrictness::Exact))?;
        let namesakes = self.unqualified.iter().filter(|(other, _)| other == name).count();
        (namesakes == 1 && crate::scope::system_attno(name).is_none()).then_some(name)
    }
}

impl Printer<'_> {
    /// Returns the join column whose name should be printed in place of `expr`, if any.
    pub(super) fn join_column(&self, expr: &Expr) -> Option<JoinColumn> {
        let is_computed = matches!(expr, Expr::Coalesce { .. }) || implicit_cast_operand(expr).is_some();
        if !is_computed && !matches!(expr, Expr::Var(_)) {
            return None;
        }
        self.scopes.iter().rev().enumerate().find_map(|(levels_up, scope)| {
            scope.joins.aliased_column(expr, levels_up).or_else(|| {
                let name = is_computed.then(|| scope.joins.unique_name(expr, levels_up))??;
                let hides =
                    |inner: &DeparseScope| inner.entries.iter().any(|(_, columns)| columns.contains(name));
                let is_hidden = self.scopes.iter().rev().take(levels_up).any(hides);
                (!is_hidden).then(|| JoinColumn { relation: None, name: name.clone(), levels_up })
            })
        })
    }

    /// Whether `expr` is the cast to the common type of a column merged by JOIN ... USING. Nothing in the SQL text
    /// would imply that cast, so it must be printed.
    pub(super) fn is_merged_cast(&self, expr: &Expr) -> bool {
        implicit_cast_operand(expr).is_some()
            && self.scopes.iter().rev().enumerate().any(|(levels_up, scope)| {
                scope
                    .joins
                    .merged
                    .iter()
                    .flatten()
                    .any(|value| value.matches(expr, levels_up, MatchStrictness::Loose))
            })
    }

    /// Returns the operand of `expr` if it is an implicit cast that need not be printed.
    pub(super) fn omittable_cast_operand<'e>(&self, expr: &'e Expr) -> Option<&'e Expr> {
        implicit_cast_operand(expr).filter(|_| !self.is_merged_cast(expr))
    }

    /// Prints the expression as the whole row of an aliased join, if it is one. Returns whether it did.
    pub(super) fn print_whole_join_row(&mut self, expr: &Expr, suffix: &str) -> bool {
        let Expr::Row { fields, names, .. } = expr else { return false };
        let alias = self.scopes.iter().rev().enumerate().find_map(|(levels_up, scope)| {
            let is_value =
                |value: &JoinValue, field: &Expr| value.matches(field, levels_up, MatchStrictness::Loose);
            let join = scope.joins.aliased.iter().find(|join| {
                let is_column = |field| join.columns.iter().any(|(_, value)| is_value(value, field));
                !names.is_empty() && fields.iter().all(is_column)
            })?;
            // A row narrower than the join may mean that the join gained columns after it was stored, or that it is the
            // row of `USING (...) AS name`.
            let is_row_of_using = |merged: &Vec<JoinValue>| {
                merged.len() == fields.len()
                    && merged.iter().zip(fields).all(|(value, field)| is_value(value, field))
            };
            let is_whole =
                fields.len() == join.columns.len() || !scope.joins.merged.iter().any(is_row_of_using);
            is_whole.then(|| join.alias.clone())
        });
        let Some(alias) = alias else { return false };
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

    /// Calls `print` with the join's inputs in scope, which the join's alias otherwise hides.
    pub(super) fn inside_join(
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
        let outside = scope.joins.aliased.clone();
        scope.joins.aliased.retain(|join| join.rt != *rt);
        scope.joins.add_aliased(left, query, &scope.entries);
        scope.joins.add_aliased(right, query, &scope.entries);
        let result = print(self);
        if let Some(scope) = self.scopes.last_mut() {
            scope.joins.aliased = outside;
        }
        result
    }

    /// Runs `print` with only the columns of `items` visible to unqualified names.
    pub(super) fn with_only_visible(
        &mut self,
        items: &[&FromItem],
        query: &Query,
        print: impl FnOnce(&mut Self) -> PgResult<()>,
    ) -> PgResult<()> {
        let before = self.scopes.last_mut().map(|scope| std::mem::take(&mut scope.joins.unqualified));
        let result = self.with_also_visible(items, query, print);
        if let (Some(before), Some(scope)) = (before, self.scopes.last_mut()) {
            scope.joins.unqualified = before;
        }
        result
    }

    /// Calls `print` with the columns of `items` added to those that unqualified names can refer to.
    pub(super) fn with_also_visible(
        &mut self,
        items: &[&FromItem],
        query: &Query,
        print: impl FnOnce(&mut Self) -> PgResult<()>,
    ) -> PgResult<()> {
        let Some(scope) = self.scopes.last_mut() else { return print(self) };
        let before = scope.joins.unqualified.len();
        items.iter().for_each(|item| scope.joins.add_unqualified(item, query));
        let result = print(self);
        if let Some(scope) = self.scopes.last_mut() {
            scope.joins.unqualified.truncate(before);
        }
        result
    }
}
