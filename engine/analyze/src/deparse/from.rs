//! Deparsing of FROM clauses (ruleutils.c's `get_from_clause_item`).

use super::query::output_names;
use super::{INDENT, INDENT_JOIN, INDENT_LIST, Printer};
use crate::clauses::join::columns::join_columns;
use crate::query::*;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Oid, types};
use std::sync::Arc;

impl Printer<'_> {
    pub(super) fn print_from(&mut self, query: &Query, word: &str) -> PgResult<()> {
        let is_shown = |item: &&FromItem| match item {
            FromItem::Rte(rt) => query.rtable[*rt].in_from_clause && query.result_relation != Some(*rt),
            FromItem::Join { .. } => true,
        };
        let items = Vec::from_iter(&query.jointree.items);
        for (index, (item_index, item)) in
            items.iter().enumerate().filter(|(_, item)| is_shown(item)).enumerate()
        {
            // A LATERAL item sees the items before it.
            let print = |p: &mut Self| {
                p.with_only_items_visible(&items[..item_index], query, |p| p.print_from_item(item, query))
            };
            if index == 0 {
                self.print_keyword(word, -INDENT, INDENT, 2);
                print(self)?;
                continue;
            }
            self.print_text(", ");
            let printed = self.capture_output(print)?;
            if printed.starts_with('\n') {
                self.out.truncate(self.out.trim_end_matches(' ').len());
            } else {
                self.print_keyword("", -INDENT, INDENT, INDENT_LIST);
            }
            self.print_text(&printed);
        }
        Ok(())
    }

    pub(super) fn print_from_item(&mut self, item: &FromItem, query: &Query) -> PgResult<()> {
        match item {
            FromItem::Rte(rt) => self.print_range_table_entry(*rt, query),
            FromItem::Join { rt, .. } => {
                let entry = &query.rtable[*rt];
                let alias = self.scopes.last().and_then(|scope| scope.entries[*rt].0.clone());
                let outer = !self.context.pretty || alias.is_some();
                if outer {
                    self.print_text("(");
                }
                self.with_join_inputs_visible(item, query, |p| p.print_join(item, query))?;
                if outer {
                    self.print_text(")");
                }
                if let Some(alias) = alias {
                    self.print_text(" ");
                    self.print_ident(&alias);
                    let own: Vec<Arc<str>> =
                        join_columns(item, query).into_iter().map(|(name, _)| name).collect();
                    self.print_column_aliases(&entry.column_names, &own)?;
                }
                Ok(())
            }
        }
    }

    /// Prints the two sides of a join and its condition.
    fn print_join(&mut self, join: &FromItem, query: &Query) -> PgResult<()> {
        let FromItem::Join { kind, left, right, quals, using, .. } = join else {
            return Err(PgError::internal("not a join"));
        };
        self.print_from_item(left, query)?;
        let word = match (kind, quals) {
            (JoinKind::Inner, None) => " CROSS JOIN ",
            (JoinKind::Inner, Some(_)) => " JOIN ",
            (JoinKind::Left, _) => " LEFT JOIN ",
            (JoinKind::Right, _) => " RIGHT JOIN ",
            (JoinKind::Full, _) => " FULL JOIN ",
        };
        self.print_keyword(word, -INDENT, INDENT, INDENT_JOIN);
        let parens = self.context.pretty && self.needs_parens(right);
        if parens {
            self.print_text("(");
        }
        self.with_from_items_in_scope(&[left], query, |p| p.print_from_item(right, query))?;
        if parens {
            self.print_text(")");
        }
        self.with_only_items_visible(&[left, right], query, |p| {
            p.print_join_condition(*kind, using, quals.as_ref())
        })
    }

    /// Whether the right side of a join needs parentheses: it does if it is a join without an alias, since an alias
    /// already adds them.
    fn needs_parens(&self, item: &FromItem) -> bool {
        match item {
            FromItem::Rte(_) => false,
            FromItem::Join { rt, .. } => {
                self.scopes.last().is_none_or(|scope| scope.entries[*rt].0.is_none())
            }
        }
    }

    fn print_join_condition(
        &mut self,
        kind: JoinKind,
        using: &[Arc<str>],
        quals: Option<&Expr>,
    ) -> PgResult<()> {
        if !using.is_empty() {
            self.print_text(" USING (");
            self.print_list(using, |p, name| {
                p.print_ident(name);
                Ok(())
            })?;
            self.print_text(")");
            return Ok(());
        }
        match quals {
            Some(quals) => {
                self.print_text(" ON ");
                self.print_open_paren();
                self.print_expr(quals, false)?;
                self.print_close_paren();
            }
            None if kind != JoinKind::Inner => self.print_text(" ON TRUE"),
            None => {}
        }
        Ok(())
    }

    fn print_range_table_entry(&mut self, rt: usize, query: &Query) -> PgResult<()> {
        let entry = &query.rtable[rt];
        let scope = self.scopes.last().ok_or_else(|| PgError::internal("FROM outside of a query"))?;
        let (name, columns) = scope.entries[rt].clone();
        let name = name.unwrap_or_default();
        if entry.lateral {
            self.print_text("LATERAL ");
        }
        match &entry.kind {
            RteKind::Relation { relid, desc, .. } => {
                let names = desc.attrs.iter().map(|attribute| attribute.name.clone()).collect();
                if entry.only {
                    self.print_text("ONLY ");
                }
                self.print_relation(entry, *relid, &name, &columns, names)?;
                entry.sample.as_ref().map_or(Ok(()), |sample| self.print_sample(sample))
            }
            RteKind::Subquery(_) if entry.perms_relid != 0 => {
                // Print a view by name, regardless of its current query.
                let view = self.context.catalog.relation_by_oid(entry.perms_relid)?;
                let view = view.ok_or_else(|| PgError::internal("a view in FROM has gone"))?;
                let live = view.desc.attrs.iter().filter(|attribute| !attribute.dropped);
                let names = live.map(|attribute| attribute.name.clone()).collect();
                self.print_relation(entry, view.oid, &name, &columns, names)
            }
            // This is how the output of the next match arm is analyzed when parsed again.
            RteKind::Subquery(inner) if name == "*VALUES*" => {
                let printed = self.capture_output(|p| p.print_query(inner, None, true))?;
                self.print_text(&format!("({}) \"{name}\"", printed.trim_start()));
                self.print_entry_column_aliases(entry, &columns, &output_names(inner))
            }
            RteKind::Subquery(inner) => {
                let unmarked = query.row_marks.iter().find(|mark| mark.rt == rt).map(|mark| {
                    let mut inner = inner.clone();
                    remove_pushed_down_row_marks(&mut inner, *mark);
                    inner
                });
                self.print_text("(");
                self.print_query(unmarked.as_ref().unwrap_or(inner), None, true)?;
                self.print_text(") ");
                self.print_ident(&name);
                self.print_entry_column_aliases(entry, &columns, &output_names(inner))
            }
            RteKind::Function { functions, with_ordinality } => {
                self.print_range_functions(functions, *with_ordinality, &columns, &name)
            }
            RteKind::Past(_) => Err(crate::past_in_definition_error()),
            RteKind::Values(rows) => {
                self.print_text("(");
                self.print_values(rows)?;
                self.print_text(") ");
                self.print_ident(&name);
                let own: Vec<Arc<str>> =
                    (1..=entry.column_names.len()).map(|number| format!("column{number}").into()).collect();
                self.print_entry_column_aliases(entry, &columns, &own)
            }
            RteKind::Cte { name: cte, levels_up, index, self_reference, .. } => {
                let level = self.scopes.len().checked_sub(1 + levels_up);
                let own = level.and_then(|level| self.scopes[level].ctes.get(*index)).cloned();
                let own = own.map(|(_, own)| own).unwrap_or_default();
                // A recursive reference ends with the columns of SEARCH and CYCLE, which take no aliases.
                let columns =
                    columns.get(..own.len()).filter(|_| *self_reference).unwrap_or(&columns).to_vec();
                self.print_ident(cte);
                if name != **cte || columns != own || entry.repeats_name {
                    self.print_text(" ");
                    self.print_ident(&name);
                }
                self.print_entry_column_aliases(entry, &columns, &own)
            }
            RteKind::Join | RteKind::Excluded | RteKind::Returned(_) => {
                Err(PgError::internal("not an item of FROM"))
            }
        }
    }

    /// Prints a relation, with its alias if it has one and with column aliases if they differ from the column names.
    fn print_relation(
        &mut self,
        entry: &RangeTblEntry,
        relid: Oid,
        alias: &str,
        names: &[Arc<str>],
        own_names: Vec<Arc<str>>,
    ) -> PgResult<()> {
        let (printed, own) = self.relation_name(relid)?;
        self.print_text(&printed);
        let renamed = names.len() != own_names.len()
            || names.iter().zip(&own_names).any(|(name, own)| !name.is_empty() && name != own);
        if *alias != *own || renamed || entry.repeats_name {
            self.print_text(" ");
            self.print_ident(alias);
        }
        self.print_column_aliases(names, &own_names)
    }

    /// Prints the column aliases of a subquery, VALUES or CTE, if the query specified them or they differ from the
    /// column names.
    fn print_entry_column_aliases(
        &mut self,
        entry: &RangeTblEntry,
        names: &[Arc<str>],
        own: &[Arc<str>],
    ) -> PgResult<()> {
        self.print_column_aliases(names, if entry.repeats_columns { &[] } else { own })
    }

    fn print_sample(&mut self, sample: &TableSample) -> PgResult<()> {
        self.print_text(" TABLESAMPLE ");
        let name = match sample.method.handler() {
            Some(handler) => self.proc_name(&*self.require_proc(handler)?)?,
            None => sample.method.name().into(),
        };
        self.print_text(&name);
        for (word, arg) in [" (", " REPEATABLE ("].into_iter().zip(&sample.args) {
            self.print_text(word);
            self.print_expr(arg, false)?;
            self.print_text(")");
        }
        Ok(())
    }

    /// Prints the column list after an alias, if it differs from the column names. Dropped columns are omitted.
    fn print_column_aliases(&mut self, names: &[Arc<str>], own: &[Arc<str>]) -> PgResult<()> {
        if own.len() == names.len() && names.iter().zip(own).all(|(name, own)| name.is_empty() || name == own)
        {
            return Ok(());
        }
        self.print_text("(");
        let live: Vec<&Arc<str>> = names.iter().filter(|name| !name.is_empty()).collect();
        self.print_list(&live, |p, name| {
            p.print_ident(name);
            Ok(())
        })?;
        self.print_text(")");
        Ok(())
    }

    fn print_range_functions(
        &mut self,
        functions: &[RangeFunction],
        with_ordinality: bool,
        columns: &[Arc<str>],
        name: &str,
    ) -> PgResult<()> {
        if let [RangeFunction { call: table @ Expr::Call(call), .. }] = functions
            && table.is_table_func()
        {
            self.print_expr(table, true)?;
            let own = if call.is_sql_construct_named("xmltable") {
                super::xml::xmltable_column_names(call)?
            } else {
                super::json::json_table_column_names(call)?
            };
            if *name != *call.name || own != columns {
                self.print_text(" ");
                self.print_ident(name);
            }
            return self.print_column_aliases(columns, &own);
        }
        let defined: Vec<bool> = functions
            .iter()
            .map(|function| self.needs_column_definitions(function))
            .collect::<PgResult<_>>()?;
        let single = functions.len() == 1 && !(defined[0] && with_ordinality);
        if single {
            self.print_function_in_from(&functions[0].call)?;
        } else if !defined.contains(&true)
            && let Some(arrays) = functions.iter().map(unnest_argument).collect::<Option<Vec<_>>>()
        {
            self.print_text("UNNEST(");
            self.print_list(&arrays, |p, array| p.print_expr(array, true))?;
            self.print_text(")");
        } else {
            self.print_text("ROWS FROM(");
            let mut first = 0;
            for (index, (function, defined)) in functions.iter().zip(&defined).enumerate() {
                if index > 0 {
                    self.print_text(", ");
                }
                self.print_function_in_from(&function.call)?;
                let last = first + function.columns.len();
                if *defined {
                    self.print_text(" AS ");
                    self.print_column_definitions(&columns[first..last], &function.columns)?;
                }
                first = last;
            }
            self.print_text(")");
        }
        if with_ordinality {
            self.print_text(" WITH ORDINALITY");
        }
        self.print_text(" ");
        self.print_ident(name);
        if single && defined[0] {
            return self.print_column_definitions(columns, &functions[0].columns);
        }
        // Always print the column names, because they may change if the function is redefined.
        self.print_column_aliases(columns, &[])
    }

    fn print_function_in_from(&mut self, call: &Expr) -> PgResult<()> {
        let is_call = match call {
            Expr::Call(call) => {
                matches!(call.form, CallForm::Function | CallForm::Named(_) | CallForm::SqlSyntax)
            }
            call => matches!(
                call,
                Expr::Coalesce { .. } | Expr::MinMax { .. } | Expr::NullIf { .. } | Expr::SqlValue { .. }
            ),
        };
        if is_call {
            return self.print_expr(call, true);
        }
        self.print_text("CAST(");
        self.print_expr(call, false)?;
        self.print_text(" AS ");
        self.print_type_name(call.ty().type_oid, call.ty().typmod)?;
        self.print_text(")");
        Ok(())
    }

    /// Whether the function needs a column definition list: it returns RECORD and has no output parameters.
    fn needs_column_definitions(&self, function: &RangeFunction) -> PgResult<bool> {
        let Expr::Call(call) = &function.call else { return Ok(false) };
        if call.ty.type_oid != types::RECORD {
            return Ok(false);
        }
        Ok(self.require_proc(call.proc_oid)?.proallargtypes.is_none())
    }

    fn print_column_definitions(&mut self, names: &[Arc<str>], columns: &[ColumnType]) -> PgResult<()> {
        self.print_text("(");
        for (index, (name, ty)) in names.iter().zip(columns).enumerate() {
            if index > 0 {
                self.print_text(", ");
            }
            self.print_ident(name);
            self.print_text(" ");
            self.print_type_name(ty.type_oid, ty.typmod)?;
            if ![0, self.context.catalog.require_type(ty.type_oid)?.row.typcollation].contains(&ty.collation)
            {
                self.print_text(&format!(" COLLATE {}", self.collation_name(ty.collation)?));
            }
        }
        self.print_text(")");
        Ok(())
    }
}

/// Removes the row marks that an outer FOR UPDATE pushed down into a subquery.
fn remove_pushed_down_row_marks(query: &mut Query, outer: RowMark) {
    query.row_marks.retain(|mark| (mark.strength, mark.wait) != (outer.strength, outer.wait));
    for entry in &mut query.rtable {
        if let RteKind::Subquery(inner) = &mut entry.kind {
            remove_pushed_down_row_marks(inner, outer);
        }
    }
}

/// The argument of a call of `unnest(anyarray)`.
fn unnest_argument(function: &RangeFunction) -> Option<&Expr> {
    const ARRAY_UNNEST_OID: redoubt_functions::Oid = 2331;
    match &function.call {
        Expr::Call(call) if call.proc_oid == ARRAY_UNNEST_OID => call.args.first(),
        _ => None,
    }
}
