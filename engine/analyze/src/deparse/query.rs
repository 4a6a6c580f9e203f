//! Deparsing of SELECT (ruleutils.c's `get_select_query_def`).

use super::{INDENT, INDENT_LIST, Printer};
use crate::clauses::group_by::GroupingItem;
use crate::query::*;
use redoubt_error::{PgError, PgResult};
use redoubt_version::Behavior;
use std::sync::Arc;

impl Printer<'_> {
    /// Prints a query. `columns` overrides the names of its output columns. `names_matter` is true if anything can
    /// refer to the output columns by name.
    pub(super) fn print_query(
        &mut self,
        query: &Query,
        columns: Option<&[Arc<str>]>,
        names_matter: bool,
    ) -> PgResult<()> {
        redoubt_functions::interrupts::check_periodically()?;
        let scope = self.build_scope(query);
        let (indent, prefix, in_group_by) = (self.indent, self.qualify_columns, self.in_group_by);
        // Statements of rules and routines arrive with `qualify_columns` already set, because other names are in scope
        // there.
        self.qualify_columns |=
            !Behavior::RevisedDeparsing.is_enabled() || !self.scopes.is_empty() || query.rtable.len() != 1;
        self.in_group_by = false;
        self.scopes.push(scope);
        let result = match query.result_relation {
            None => self.print_select(query, columns, names_matter),
            Some(rt) => self.print_modifying_statement(query, rt, names_matter),
        };
        self.scopes.pop();
        (self.indent, self.qualify_columns, self.in_group_by) = (indent, prefix, in_group_by);
        result
    }

    fn print_select(
        &mut self,
        query: &Query,
        columns: Option<&[Arc<str>]>,
        names_matter: bool,
    ) -> PgResult<()> {
        self.print_with_clause(query)?;
        let by_number = match &query.set_operation {
            Some(operation) => {
                self.print_set_operation(operation, query, columns, names_matter)?;
                true
            }
            None => {
                self.print_basic_select(query, columns, names_matter)?;
                false
            }
        };
        if !query.sort.is_empty() {
            self.print_keyword(" ORDER BY ", -INDENT, INDENT, 1);
            self.print_list(&query.sort, |p, key| {
                let expr = &query.target_list[key.target].expr;
                match by_number {
                    true => p.print_text(&(key.target + 1).to_string()),
                    false => p.print_output_key(query, key, columns)?,
                }
                p.print_sort_direction(expr.ty().type_oid, key.sort_operator, key.nulls_first)
            })?;
        }
        self.print_limit_and_offset(query)?;
        self.print_row_marks(query);
        Ok(())
    }

    fn print_limit_and_offset(&mut self, query: &Query) -> PgResult<()> {
        if let Some(offset) = &query.limit_offset {
            self.print_keyword(" OFFSET ", -INDENT, INDENT, 0);
            self.print_expr(offset, false)?;
        }
        let Some(count) = &query.limit_count else { return Ok(()) };
        if query.with_ties {
            self.print_keyword(" FETCH FIRST ", -INDENT, INDENT, 0);
            self.print_text("(");
            self.print_expr(count, false)?;
            self.print_text(") ROWS WITH TIES");
            return Ok(());
        }
        self.print_keyword(" LIMIT ", -INDENT, INDENT, 0);
        match count {
            Expr::Const { value, .. } if value.is_null() => {
                self.print_text("ALL");
                Ok(())
            }
            count => self.print_expr(count, false),
        }
    }

    fn print_row_marks(&mut self, query: &Query) {
        let names: Vec<Option<String>> = match self.scopes.last() {
            Some(scope) => scope.entries.iter().map(|(name, _)| name.clone()).collect(),
            None => return,
        };
        for mark in &query.row_marks {
            let word = match mark.strength {
                LockStrength::KeyShare => " FOR KEY SHARE",
                LockStrength::Share => " FOR SHARE",
                LockStrength::NoKeyUpdate => " FOR NO KEY UPDATE",
                LockStrength::Update => " FOR UPDATE",
            };
            self.print_keyword(word, -INDENT, INDENT, 0);
            if let Some(Some(name)) = names.get(mark.rt) {
                self.print_text(" OF ");
                self.print_ident(name);
            }
            self.print_text(match mark.wait {
                LockWait::Block => "",
                LockWait::Error => " NOWAIT",
                LockWait::Skip => " SKIP LOCKED",
            });
        }
    }

    fn print_basic_select(
        &mut self,
        query: &Query,
        columns: Option<&[Arc<str>]>,
        names_matter: bool,
    ) -> PgResult<()> {
        self.begin_statement();
        if let Some(rows) = simple_values_rows(query, columns) {
            return self.print_values(rows);
        }
        self.print_text("SELECT");
        match &query.distinct {
            None => {}
            Some(Distinct::All(_)) => self.print_text(" DISTINCT"),
            Some(Distinct::On(keys)) => {
                self.print_text(" DISTINCT ON (");
                self.print_list(keys, |p, key| p.print_output_key(query, key, columns))?;
                self.print_text(")");
            }
        }
        self.print_target_list(&query.target_list, columns, names_matter)?;
        self.print_from(query, " FROM ")?;
        if let Some(condition) = &query.jointree.quals {
            self.print_keyword(" WHERE ", -INDENT, INDENT, 1);
            self.print_expr(condition, false)?;
        }
        self.print_group_by(query)?;
        if let Some(having) = &query.having {
            self.print_keyword(" HAVING ", -INDENT, INDENT, 0);
            self.print_expr(having, false)?;
        }
        let mut separator = None;
        for window in &query.windows {
            let Some(name) = &window.name else { continue };
            match separator {
                None => self.print_keyword(" WINDOW ", -INDENT, INDENT, 1),
                Some(separator) => self.print_text(separator),
            }
            separator = Some(", ");
            self.print_ident(name);
            self.print_text(" AS ");
            self.print_window_specification(window)?;
        }
        Ok(())
    }

    fn print_group_by(&mut self, query: &Query) -> PgResult<()> {
        if query.group_by.is_empty() && query.grouping_sets.is_none() {
            return Ok(());
        }
        self.print_keyword(" GROUP BY ", -INDENT, INDENT, 1);
        self.in_group_by = true;
        match (&query.written_groups, &query.grouping_sets) {
            (Some(written), _) => {
                self.print_text(if written.is_distinct { "DISTINCT " } else { "" });
                // An empty set adds nothing to other items.
                let mut items = written.items.clone();
                items.retain(|item| *item != GroupingItem::Keys(Vec::new()));
                self.print_text(if items.is_empty() { "()" } else { "" });
                self.print_list(&items, |p, item| match item {
                    GroupingItem::Keys(keys) => p.print_group_keys(query, keys, false),
                    _ => p.print_grouping_item(query, item),
                })?;
            }
            (None, Some(sets)) => {
                let sets = sets.iter().cloned().map(GroupingItem::Keys);
                self.print_grouping_item(query, &GroupingItem::Sets(sets.collect()))?;
            }
            (None, None) => self.print_list(&query.group_by, |p, key| p.print_group_key(query, key))?,
        }
        self.in_group_by = false;
        Ok(())
    }

    fn print_grouping_item(&mut self, query: &Query, item: &GroupingItem) -> PgResult<()> {
        match item {
            GroupingItem::Keys(keys) => return self.print_group_keys(query, keys, true),
            GroupingItem::Rollup(parts) | GroupingItem::Cube(parts) => {
                self.print_text(if matches!(item, GroupingItem::Cube(_)) { "CUBE(" } else { "ROLLUP(" });
                self.print_list(parts, |p, keys| p.print_group_keys(query, keys, keys.len() != 1))?;
            }
            GroupingItem::Sets(items) => {
                self.print_text("GROUPING SETS (");
                self.print_list(items, |p, item| p.print_grouping_item(query, item))?;
            }
        }
        self.print_text(")");
        Ok(())
    }

    fn print_group_keys(&mut self, query: &Query, keys: &[usize], in_parens: bool) -> PgResult<()> {
        self.print_text(if in_parens { "(" } else { "" });
        self.print_list(keys, |p, key| p.print_group_key(query, &query.group_by[*key]))?;
        self.print_text(if in_parens { ")" } else { "" });
        Ok(())
    }

    /// Prints a key of ORDER BY or DISTINCT ON. It takes into account that in these clauses an unqualified name
    /// resolves to an output column first.
    fn print_output_key(
        &mut self,
        query: &Query,
        key: &SortGroup,
        columns: Option<&[Arc<str>]>,
    ) -> PgResult<()> {
        let (prefix, expr) = (self.qualify_columns, &query.target_list[key.target].expr);
        let is_taken = |own: &str| {
            query.output_columns().iter().enumerate().any(|(index, target)| {
                let name = columns.and_then(|columns| columns.get(index)).unwrap_or(&target.name);
                own == &**name && !target.junk && target.expr != *expr
            })
        };
        if let (false, Expr::Var(var)) = (prefix, expr) {
            let start = self.out.len();
            self.qualify_columns = self.print_variable(var, false)?.is_some_and(|own| is_taken(&own));
            self.out.truncate(start);
        }
        let is_captured = self
            .find_join_column(expr)
            .is_some_and(|column| column.join_alias.is_none() && is_taken(&column.name));
        let printed = if is_captured {
            self.print_key_as_number_or_expr(query, key)
        } else {
            self.print_sort_key_expr(expr)
        };
        self.qualify_columns = prefix;
        printed
    }

    /// Prints a GROUP BY key. A merged join column of an outer query is not printed by name, because in GROUP BY an
    /// unqualified name would resolve to an output column first.
    fn print_group_key(&mut self, query: &Query, key: &SortGroup) -> PgResult<()> {
        let expr = &query.target_list[key.target].expr;
        match self.find_join_column(expr) {
            Some(column) if column.join_alias.is_none() && column.levels_up > 0 => {
                self.print_key_as_number_or_expr(query, key)
            }
            _ => self.print_sort_key_expr(expr),
        }
    }

    /// Prints a sort or grouping key as a column number or an expression. Used for a column merged by JOIN ... USING if
    /// its bare name would resolve to something else. The name of such a column cannot be qualified.
    fn print_key_as_number_or_expr(&mut self, query: &Query, key: &SortGroup) -> PgResult<()> {
        let target = &query.target_list[key.target];
        if target.junk {
            return self.print_expanded_expr(&target.expr, true);
        }
        self.print_text(&(key.target + 1).to_string());
        Ok(())
    }

    pub(super) fn print_target_list(
        &mut self,
        targets: &[TargetEntry],
        columns: Option<&[Arc<str>]>,
        names_matter: bool,
    ) -> PgResult<()> {
        let mut separator = " ";
        for (index, target) in targets.iter().filter(|target| !target.junk).enumerate() {
            self.print_text(separator);
            separator = ", ";
            let name = columns.and_then(|columns| columns.get(index)).unwrap_or(&target.name);
            let printed = self.capture_output(|p| {
                let own = match &target.expr {
                    Expr::Var(var) => p.print_variable(var, true)?,
                    expr => {
                        p.print_list_item(expr, true)?;
                        let merged = p.find_join_column(expr).map(|column| column.name.to_string());
                        // The default name "?column?" is omitted where names do not matter.
                        merged.or_else(|| (!names_matter).then(|| "?column?".to_string()))
                    }
                };
                if own.as_deref() != Some(&**name) {
                    p.print_text(" AS ");
                    p.print_ident(name);
                }
                Ok(())
            })?;
            let own_line = printed.starts_with('\n');
            if own_line {
                self.out.truncate(self.out.trim_end_matches(' ').len());
            } else if index > 0 {
                self.print_keyword("", -INDENT, INDENT, INDENT_LIST);
            }
            self.print_text(&printed);
        }
        Ok(())
    }

    pub(super) fn print_values(&mut self, rows: &[Vec<Expr>]) -> PgResult<()> {
        self.print_text("VALUES ");
        self.print_list(rows, |p, row| {
            p.print_text("(");
            for (index, value) in row.iter().enumerate() {
                if index > 0 {
                    p.print_text(",");
                }
                p.print_list_item(value, false)?;
            }
            p.print_text(")");
            Ok(())
        })
    }

    fn print_set_operation(
        &mut self,
        operation: &SetOperation,
        query: &Query,
        columns: Option<&[Arc<str>]>,
        names_matter: bool,
    ) -> PgResult<()> {
        let SetOperation::Node { op, all, left, right, .. } = operation else {
            return self.print_set_operand(operation, query, columns, names_matter);
        };
        // Parentheses show where the operation changes.
        let left_parens = match &**left {
            SetOperation::Node { op: inner, all: inner_all, .. } => (inner, inner_all) != (op, all),
            SetOperation::Leaf(_) => false,
        };
        let mut inner_indent = 0;
        if left_parens {
            self.print_text("(");
            inner_indent = INDENT;
            self.print_keyword("", inner_indent, 0, 0);
        }
        self.print_set_operation(left, query, columns, names_matter)?;
        if left_parens {
            self.print_keyword(") ", -inner_indent, 0, 0);
        } else {
            self.print_space_if_one_line();
            self.print_keyword("", -inner_indent, 0, 0);
        }
        self.print_text(match op {
            SetOp::Union => "UNION ",
            SetOp::Intersect => "INTERSECT ",
            SetOp::Except => "EXCEPT ",
        });
        if *all {
            self.print_text("ALL ");
        }
        let right_parens = matches!(**right, SetOperation::Node { .. });
        let inner_indent = if right_parens { INDENT } else { 0 };
        if right_parens {
            self.print_text("(");
        }
        self.print_keyword("", inner_indent, 0, 0);
        self.print_set_operation(right, query, columns, false)?;
        self.indent -= inner_indent;
        if right_parens {
            self.print_keyword(")", 0, 0, 0);
        }
        Ok(())
    }

    fn print_set_operand(
        &mut self,
        leaf: &SetOperation,
        query: &Query,
        columns: Option<&[Arc<str>]>,
        names_matter: bool,
    ) -> PgResult<()> {
        let damaged = || PgError::internal("a set operation's operand is a subquery");
        let SetOperation::Leaf(rt) = leaf else { return Err(damaged()) };
        let RteKind::Subquery(inner) = &query.rtable.get(*rt).ok_or_else(damaged)?.kind else {
            return Err(damaged());
        };
        let parens = !inner.ctes.is_empty()
            || !inner.sort.is_empty()
            || !inner.row_marks.is_empty()
            || inner.limit_offset.is_some()
            || inner.limit_count.is_some()
            || inner.set_operation.is_some();
        if parens {
            self.print_text("(");
        }
        let arm = self.strip_set_op_casts(inner);
        self.print_query(&arm, columns, names_matter)?;
        if parens {
            self.print_text(")");
        }
        Ok(())
    }

    /// Returns an operand of a set operation without its casts to the operation's result types. They need not be
    /// printed, because analyzing the text adds them again.
    fn strip_set_op_casts(&mut self, arm: &Query) -> Query {
        let mut arm = arm.clone();
        self.scopes.push(self.build_scope(&arm));
        for target in &mut arm.target_list {
            if let Some(written) = self.operand_if_cast_omittable(&target.expr) {
                target.expr = written.clone();
            }
        }
        self.scopes.pop();
        arm
    }

    pub(super) fn print_with_clause(&mut self, query: &Query) -> PgResult<()> {
        if query.ctes.is_empty() {
            return Ok(());
        }
        self.begin_statement();
        let recursive = query.ctes.iter().any(|cte| cte.recursive);
        let mut separator = if recursive { "WITH RECURSIVE " } else { "WITH " };
        for cte in &query.ctes {
            let written = cte.written.as_deref();
            let cte = written.map_or(cte, |written| &written.plain);
            self.print_text(separator);
            separator = ", ";
            self.print_ident(&cte.name);
            if cte.has_column_list || output_names(&cte.query) != cte.column_names {
                self.print_text("(");
                self.print_list(&cte.column_names, |p, name| {
                    p.print_ident(name);
                    Ok(())
                })?;
                self.print_text(")");
            }
            self.print_text(match cte.materialized {
                None => " AS (",
                Some(true) => " AS MATERIALIZED (",
                Some(false) => " AS NOT MATERIALIZED (",
            });
            self.print_keyword("", 0, 0, 0);
            self.print_query(&cte.query, None, true)?;
            self.print_keyword("", 0, 0, 0);
            self.print_text(")");
            let Some(written) = written else { continue };
            self.print_text(&written.clauses);
            if let Some((mark, default)) = &written.marks {
                self.print_text(" TO ");
                self.print_expr(mark, false)?;
                self.print_text(" DEFAULT ");
                self.print_expr(default, false)?;
            }
            if let Some(path) = &written.path {
                self.print_text(" USING ");
                self.print_ident(path);
            }
        }
        self.indent -= INDENT;
        self.print_space_if_one_line();
        self.print_keyword("", 0, 0, 0);
        Ok(())
    }
}

/// The names of a query's output columns.
pub(super) fn output_names(query: &Query) -> Vec<Arc<str>> {
    let shown = if query.command == CommandType::Select { &query.target_list } else { &query.returning };
    shown.iter().filter(|target| !target.junk).map(|target| target.name.clone()).collect()
}

/// The rows of a query that consists only of VALUES.
fn simple_values_rows<'q>(query: &'q Query, columns: Option<&[Arc<str>]>) -> Option<&'q [Vec<Expr>]> {
    let [entry] = query.rtable.as_slice() else { return None };
    let RteKind::Values(rows) = &entry.kind else { return None };
    let plain = entry.in_from_clause
        && query.jointree.quals.is_none()
        && query.distinct.is_none()
        && query.group_by.is_empty()
        && query.having.is_none()
        && !query.has_aggs
        && query.windows.is_empty()
        && query.target_list.len() == entry.column_names.len();
    let same = query.target_list.iter().enumerate().all(|(index, target)| {
        let name = columns.and_then(|columns| columns.get(index)).unwrap_or(&target.name);
        matches!(&target.expr, Expr::Var(var) if var.attno as usize == index + 1 && var.levels_up == 0)
            && *name == entry.column_names[index]
    });
    (plain && same).then_some(rows)
}
