//! Joins in FROM: ON, USING and NATURAL, and a join's output columns.

pub(crate) mod columns;

use crate::analyzer::{Analyzer, ParseExprKind};
use crate::clauses::from::{AnalyzedFromItem, set_lateral_flags};
use crate::names::scope::{NamespaceColumns, NamespaceItem, live_columns, make_var};
use crate::query::{ColumnType, Expr, FromItem, JoinKind, Position, RteKind};
use crate::types::coerce::CoercionContext;
use redoubt_error::{PgError, PgResult, code};
use redoubt_sql::tree as ast;
use std::sync::Arc;

/// Names and values of columns, in order.
type NamedColumns = Vec<(Arc<str>, Expr)>;

impl Analyzer<'_> {
    pub(crate) fn transform_join(&mut self, join: &ast::Join) -> PgResult<AnalyzedFromItem> {
        let mut left = self.transform_join_side(
            &join.left,
            matches!(join.kind, ast::JoinKind::Right | ast::JoinKind::Full),
        )?;
        // A LATERAL right side may refer to the left side only in an inner or left join.
        let lateral_ok = matches!(join.kind, ast::JoinKind::Inner | ast::JoinKind::Left);
        set_lateral_flags(&mut left.namespace, true, lateral_ok);
        let before = self.current_level().scope.items.len();
        let visible = left.namespace.clone();
        self.current_level().scope.items.extend(visible);
        let right = self.transform_join_side(
            &join.right,
            matches!(join.kind, ast::JoinKind::Left | ast::JoinKind::Full),
        )?;
        self.current_level().scope.items.truncate(before);
        Self::check_namespace_conflicts(&left.namespace, &right.namespace)?;
        let (left_columns, right_columns) = (
            self.join_side_columns(&left.top_namespace_item),
            self.join_side_columns(&right.top_namespace_item),
        );
        let mut namespace = left.namespace;
        namespace.extend(right.namespace);
        set_lateral_flags(&mut namespace, false, true);

        let using: Vec<ast::Ident> = if join.natural {
            common_column_names(&left_columns, &right_columns)
        } else {
            join.using.clone()
        };
        let (columns, quals) = if using.is_empty() {
            let quals = match &join.on {
                Some(on) => Some(self.transform_join_condition(on, &namespace)?),
                None => None,
            };
            let mut columns = left_columns;
            columns.extend(right_columns);
            (columns, quals)
        } else {
            self.merge_using_columns(join, &using, left_columns, right_columns)?
        };
        let merged = using.len();
        let top_namespace_item = self.add_join(join, columns)?;
        if let Some(alias) = &join.using_alias {
            let item = self.make_using_alias_item(alias, &top_namespace_item, merged);
            Self::check_namespace_conflicts(&namespace, std::slice::from_ref(&item))?;
            namespace.push(item);
        }
        if join.alias.is_some() {
            namespace.clear();
        } else {
            namespace.iter_mut().for_each(|item| item.cols_visible = false);
        }
        namespace.push(top_namespace_item.clone());
        let item = FromItem::Join {
            kind: match join.kind {
                ast::JoinKind::Inner => JoinKind::Inner,
                ast::JoinKind::Left => JoinKind::Left,
                ast::JoinKind::Right => JoinKind::Right,
                ast::JoinKind::Full => JoinKind::Full,
            },
            left: Box::new(left.item),
            right: Box::new(right.item),
            quals,
            rt: top_namespace_item.rt_index,
            using: using.iter().map(|column| column.name.clone()).collect(),
        };
        Ok(AnalyzedFromItem { item, top_namespace_item, namespace })
    }

    /// Analyzes one side of a join. A recursive reference is not allowed on a nullable side.
    fn transform_join_side(&mut self, raw: &ast::TableRef, nullable: bool) -> PgResult<AnalyzedFromItem> {
        let before = self.current_level().scope.recursion_forbidden_by;
        if nullable {
            self.current_level().scope.recursion_forbidden_by = before.or(Some("an outer join"));
        }
        let side = self.transform_from_item(raw);
        self.current_level().scope.recursion_forbidden_by = before;
        side
    }

    /// The columns of one side of a join.
    fn join_side_columns(&mut self, item: &NamespaceItem) -> NamedColumns {
        match &item.columns {
            NamespaceColumns::Values(values) => values.to_vec(),
            NamespaceColumns::Entry => {
                let entry = &self.current_level().rtable[item.rt_index];
                live_columns(entry)
                    .map(|(index, name, ty)| {
                        let var = make_var(item.rt_index, (index + 1) as i16, ty, 0, Position::default());
                        (name.clone(), Expr::Var(var))
                    })
                    .collect()
            }
        }
    }

    /// Analyzes ON, which can see only the two sides and outer queries (`transformJoinOnClause`).
    fn transform_join_condition(&mut self, on: &ast::Expr, names: &[NamespaceItem]) -> PgResult<Expr> {
        let hidden = std::mem::replace(&mut self.current_level().scope.items, names.to_vec());
        let result = self.transform_expr(on, ParseExprKind::JoinOn);
        self.current_level().scope.items = hidden;
        self.coerce_to_boolean(result?, "JOIN/ON", on.location())
    }

    /// Analyzes USING: each pair of columns is compared for equality and merged into one output column.
    fn merge_using_columns(
        &mut self,
        join: &ast::Join,
        using: &[ast::Ident],
        mut left: NamedColumns,
        mut right: NamedColumns,
    ) -> PgResult<(NamedColumns, Option<Expr>)> {
        for (index, name) in using.iter().enumerate() {
            if using[..index].contains(name) {
                let message = format!(
                    "column name \"{name}\" appears more than once in USING clause",
                    name = name.name
                );
                return Err(PgError::new(code::DUPLICATE_COLUMN, message));
            }
        }
        let mut merged = NamedColumns::new();
        let mut tests = Vec::with_capacity(using.len());
        for name in using {
            let l = take_using_column(&mut left, &name.name, "left")?;
            let r = take_using_column(&mut right, &name.name, "right")?;
            let (l, r) = (
                self.increment_outer_expr_levels_up(l, 0, join.pos),
                self.increment_outer_expr_levels_up(r, 0, join.pos),
            );
            merged.push((
                name.name.clone(),
                self.make_merged_column(join.kind, l.clone(), r.clone(), name.pos)?,
            ));
            let before = self.current_level().expr_kind.replace(ParseExprKind::JoinUsing);
            let test = self.make_implicit_operator_call(
                &ast::OpName::unqualified("="),
                l,
                r,
                name.pos,
                (name.pos, name.pos),
            );
            self.current_level().expr_kind = before;
            tests.push(self.coerce_to_boolean(test?, "JOIN/USING", name.pos)?);
        }
        merged.append(&mut left);
        merged.append(&mut right);
        let quals = if tests.len() == 1 { tests.pop() } else { Some(Expr::And(tests)) };
        Ok((merged, quals))
    }

    /// Builds the expression for a column that JOIN ... USING merges from both sides (`buildMergedJoinVar`).
    fn make_merged_column(
        &mut self,
        kind: ast::JoinKind,
        left: Expr,
        right: Expr,
        position: usize,
    ) -> PgResult<Expr> {
        // PostgreSQL reports no position for this error.
        let common = self
            .select_common_type(&[(&left, position), (&right, position)], "JOIN/USING")
            .map_err(crate::relations::view::without_position)?;
        let sides = [left, right];
        let typmod = Self::common_typmod(&sides, common);
        let [left, right] = sides;
        let merged = ColumnType { type_oid: common, typmod, collation: 0 };
        let takes_right = columns::inner_join_uses_right_column(left.ty(), right.ty(), merged);
        let left = self.coerce_using_column(left, common, typmod, position)?;
        let right = self.coerce_using_column(right, common, typmod, position)?;
        Ok(match kind {
            ast::JoinKind::Inner if takes_right => right,
            ast::JoinKind::Inner | ast::JoinKind::Left => left,
            ast::JoinKind::Right => right,
            ast::JoinKind::Full => {
                let ty = left.ty().with_collation(self.common_collation([&left, &right])?);
                Expr::Coalesce { args: vec![left, right], ty }
            }
        })
    }

    fn coerce_using_column(
        &mut self,
        side: Expr,
        common: u32,
        typmod: i32,
        position: usize,
    ) -> PgResult<Expr> {
        if side.ty().type_oid != common {
            return self.coerce(side, common, typmod, CoercionContext::Implicit, false, Some(position));
        }
        if side.ty().typmod != typmod {
            // The value is unchanged; only its type modifier is dropped.
            let ty = ColumnType { typmod, ..side.ty() };
            return Ok(Expr::Relabel { arg: Box::new(side), ty, explicit: false });
        }
        Ok(side)
    }

    /// Adds the join's range-table entry. The join can be referenced by name only if it has an alias.
    fn add_join(&mut self, join: &ast::Join, mut columns: NamedColumns) -> PgResult<NamespaceItem> {
        let alias = join.alias.as_ref();
        let name: Arc<str> = alias.map_or_else(|| "unnamed_join".into(), |alias| alias.name.name.clone());
        if let Some(alias) = alias {
            if alias.columns.len() > columns.len() {
                let message = format!(
                    "join expression \"{name}\" has {} columns available but {} columns specified",
                    columns.len(),
                    alias.columns.len()
                );
                return Err(PgError::new(code::INVALID_COLUMN_REFERENCE, message));
            }
            for ((column, _), alias) in columns.iter_mut().zip(&alias.columns) {
                *column = alias.name.clone();
            }
        }
        let types = columns.iter().map(|(_, value)| value.ty()).collect();
        let names = columns.iter().map(|(column, _)| column.clone()).collect();
        let mut item = self.add_range_table_entry(RteKind::Join, &name, names, types, None)?;
        item.columns = NamespaceColumns::Values(columns.into());
        item.rel_visible = alias.is_some();
        Ok(item)
    }

    /// Builds the namespace item for `USING (...) AS alias`, which has only the merged columns.
    fn make_using_alias_item(
        &mut self,
        alias: &ast::Ident,
        top: &NamespaceItem,
        merged: usize,
    ) -> NamespaceItem {
        let NamespaceColumns::Values(columns) = &top.columns else {
            unreachable!("a join has values for columns")
        };
        NamespaceItem {
            name: alias.name.clone(),
            columns: NamespaceColumns::Values(columns[..merged].into()),
            rel_visible: true,
            cols_visible: false,
            ..top.clone()
        }
    }
}

/// The columns that NATURAL joins by: names that both sides have, in the left side's order.
fn common_column_names(left: &NamedColumns, right: &NamedColumns) -> Vec<ast::Ident> {
    let mut names: Vec<ast::Ident> = Vec::new();
    for (name, _) in left {
        if right.iter().any(|(other, _)| other == name) {
            names.push(ast::Ident { name: name.clone(), pos: 0 });
        }
    }
    names
}

/// Removes and returns the column with this name from one side. Fails unless there is exactly one.
fn take_using_column(columns: &mut NamedColumns, name: &Arc<str>, side: &str) -> PgResult<Expr> {
    let mut found =
        columns.iter().enumerate().filter(|(_, (column, _))| column == name).map(|(index, _)| index);
    match (found.next(), found.next()) {
        (Some(index), None) => Ok(columns.remove(index).1),
        (Some(_), Some(_)) => {
            let message = format!("common column name \"{name}\" appears more than once in {side} table");
            Err(PgError::new(code::AMBIGUOUS_COLUMN, message))
        }
        _ => {
            let message =
                format!("column \"{name}\" specified in USING clause does not exist in {side} table");
            Err(PgError::new(code::UNDEFINED_COLUMN, message))
        }
    }
}
