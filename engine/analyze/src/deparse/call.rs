//! Deparsing of function calls, operators, casts, aggregates and window functions.

use super::Printer;
use super::constant::TypeLabelMode;
use crate::query::*;
use redoubt_error::{PgError, PgResult};
use redoubt_sql::tree::{Ident, ObjectName};
use redoubt_version::is_built_in;

impl Printer<'_> {
    pub(super) fn print_call(&mut self, call: &Call, whole: &Expr, show_implicit: bool) -> PgResult<()> {
        match &call.form {
            CallForm::Operator { oid, .. } => {
                let name = self.operator_name(*oid)?;
                self.print_open_paren();
                match call.args.as_slice() {
                    [left, right] => {
                        self.print_operand(left, true, whole)?;
                        self.print_text(&format!(" {name} "));
                        self.print_operand(right, true, whole)?;
                    }
                    [arg] => {
                        self.print_text(&format!("{name} "));
                        self.print_operand(arg, true, whole)?;
                    }
                    _ => return Err(PgError::internal("an operator has one or two operands")),
                }
                self.print_close_paren();
                Ok(())
            }
            CallForm::ImplicitCast => {
                self.print_coercion(&call.args[0], call.ty, false, whole, show_implicit)
            }
            CallForm::ExplicitCast => self.print_coercion(&call.args[0], call.ty, true, whole, show_implicit),
            CallForm::SqlSyntax if self.try_print_json_construct(call, whole, show_implicit)? => Ok(()),
            CallForm::SqlSyntax if self.try_print_sql_syntax_call(call, whole)? => Ok(()),
            CallForm::SqlSyntax | CallForm::Function | CallForm::Named(_) => self.print_plain_call(call),
        }
    }

    fn print_plain_call(&mut self, call: &Call) -> PgResult<()> {
        if call.is_cursor_row_call() {
            return Err(redoubt_error::PgError::unsupported("WHERE CURRENT OF in a stored definition"));
        }
        let proc = self.require_proc(call.proc_oid)?;
        let name = match self.resolves_to_other_overload(call)? {
            true => self.context.catalog.quote_in_schema(Some(proc.pronamespace), &proc.proname)?,
            false => self.proc_name(&proc)?,
        };
        self.print_text(&name);
        self.print_text("(");
        match &call.form {
            CallForm::Named(written) => self.print_list(&written[..], |p, (index, name)| {
                if let Some(name) = name {
                    if call.variadic && index + 1 == call.args.len() {
                        p.print_text("VARIADIC ");
                    }
                    p.print_ident(name);
                    p.print_text(" => ");
                }
                p.print_expr(&call.args[*index], true)
            })?,
            _ => {
                self.print_arguments(call.explicit_args(), if call.variadic { proc.provariadic } else { 0 })?
            }
        }
        self.print_text(")");
        Ok(())
    }

    /// Whether the unqualified name with these arguments now resolves to a different function.
    fn resolves_to_other_overload(&self, call: &Call) -> PgResult<bool> {
        let all = self.context.catalog.procs_by_name(&call.name)?;
        let count = match &call.form {
            _ if all.len() < 2 || all.iter().all(|proc| is_built_in(proc.oid)) => return Ok(false),
            CallForm::Named(written) if written.iter().any(|(_, name)| name.is_some()) => return Ok(false),
            CallForm::Named(written) => written.len(),
            _ => call.args.len(),
        };
        let types: Vec<_> = call.args.iter().take(count).map(|arg| arg.ty().type_oid).collect();
        let name = ObjectName { parts: vec![Ident { name: call.name.clone(), pos: 0 }] };
        let found = self
            .context
            .analyze_context(self.context.search_path)
            .into_analyzer()
            .resolve_function(&name, &types);
        Ok(matches!(found, Ok(Some(found)) if found.proc.oid != call.proc_oid))
    }

    /// Prints an argument list. A VARIADIC array is printed as an array, because its expanded elements could resolve to
    /// another function.
    fn print_arguments(&mut self, args: &[Expr], variadic: u32) -> PgResult<()> {
        let Some((last, leading)) = args.split_last().filter(|_| variadic != 0) else {
            return self.print_list(args, |p, arg| p.print_expr(arg, true));
        };
        self.print_list(leading, |p, arg| p.print_expr(arg, true))?;
        self.print_text(if leading.is_empty() { "VARIADIC " } else { ", VARIADIC " });
        self.print_expr(last, true)
    }

    /// The name to print for the operator of a comparison that the analyzer generated.
    pub(super) fn call_operator_name(&self, call: &Call) -> PgResult<String> {
        match &call.form {
            CallForm::Operator { oid, .. } => self.operator_name(*oid),
            _ => Err(PgError::internal("a comparison is made by an operator")),
        }
    }

    pub(super) fn print_aggregate(&mut self, aggregate: &Aggregate) -> PgResult<()> {
        let proc = self.require_proc(aggregate.proc_oid)?;
        let name = self.proc_name(&proc)?;
        let kind = self.context.catalog.aggregate(aggregate.proc_oid)?.map_or('n', |row| row.aggkind);
        self.print_text(&name);
        self.print_text("(");
        if aggregate.distinct {
            self.print_text("DISTINCT ");
        }
        if kind == 'n' {
            if aggregate.star {
                self.print_text("*");
            } else {
                self.print_arguments(&aggregate.args, proc.provariadic)?;
            }
            if !aggregate.order_by.is_empty() {
                self.print_text(" ORDER BY ");
                self.print_list(&aggregate.order_by, |p, key| p.print_order_key(key))?;
            }
        } else {
            self.print_list(&aggregate.args[..aggregate.direct_args], |p, arg| p.print_expr(arg, true))?;
            self.print_text(") WITHIN GROUP (ORDER BY ");
            self.print_list(&aggregate.order_by, |p, key| p.print_order_key(key))?;
        }
        self.print_filter(aggregate.filter.as_ref())?;
        self.print_text(")");
        Ok(())
    }

    pub(super) fn print_filter(&mut self, filter: Option<&Expr>) -> PgResult<()> {
        if let Some(filter) = filter {
            self.print_text(") FILTER (WHERE ");
            self.print_expr(filter, false)?;
        }
        Ok(())
    }

    pub(super) fn print_order_key(&mut self, key: &OrderKey) -> PgResult<()> {
        self.print_sort_key_expr(&key.expr)?;
        self.print_sort_direction(key.expr.ty().type_oid, key.sort_operator, key.nulls_first)
    }

    /// Prints a sort or grouping key as an expression. A constant gets a type label, because otherwise it would be read
    /// as a column number. A call gets parentheses, because it could be mistaken for ROLLUP or CUBE.
    pub(super) fn print_sort_key_expr(&mut self, expr: &Expr) -> PgResult<()> {
        match expr {
            Expr::Const { value, ty } => self.print_constant(value, *ty, TypeLabelMode::Always),
            _ if matches!(expr, Expr::Var(_)) || self.find_join_column(expr).is_some() => {
                self.print_expr(expr, true)
            }
            _ => {
                let call = match expr {
                    Expr::Call(call) => !matches!(call.form, CallForm::Operator { .. }),
                    expr => matches!(expr, Expr::Aggregate(_) | Expr::WindowFunc(_)),
                };
                let parens = self.context.pretty || call;
                if parens {
                    self.print_text("(");
                }
                self.print_expr(expr, true)?;
                if parens {
                    self.print_text(")");
                }
                Ok(())
            }
        }
    }

    /// Prints DESC, USING and NULLS where they differ from the defaults.
    pub(super) fn print_sort_direction(
        &mut self,
        type_oid: u32,
        operator: u32,
        nulls_first: bool,
    ) -> PgResult<()> {
        let known = self.context.catalog.sort_operators(type_oid)?;
        if operator == known.less {
            self.print_text(if nulls_first { " NULLS FIRST" } else { "" });
        } else if operator == known.greater {
            self.print_text(if nulls_first { " DESC" } else { " DESC NULLS LAST" });
        } else {
            let name = self.operator_name(operator)?;
            self.print_text(&format!(" USING {name}"));
            self.print_text(if nulls_first { " NULLS FIRST" } else { " NULLS LAST" });
        }
        Ok(())
    }

    pub(super) fn print_window_func(&mut self, func: &WindowFunc) -> PgResult<()> {
        let proc = self.require_proc(func.proc_oid)?;
        let name = self.proc_name(&proc)?;
        self.print_text(&name);
        self.print_text("(");
        if func.star {
            self.print_text("*");
        } else {
            self.print_arguments(&func.args, proc.provariadic)?;
        }
        self.print_filter_and_over(func)
    }

    /// Prints the FILTER and OVER clauses of a window function.
    pub(super) fn print_filter_and_over(&mut self, func: &WindowFunc) -> PgResult<()> {
        self.print_filter(func.filter.as_ref())?;
        self.print_text(") OVER ");
        // A plan's expressions are printed without their query. PostgreSQL prints the same in that case.
        if self.scopes.last().is_none_or(|scope| scope.windows.is_empty()) {
            self.print_text("(?)");
            return Ok(());
        }
        let window = self.scopes.last().and_then(|scope| scope.windows.get(func.window)).cloned();
        let window = window.ok_or_else(|| PgError::internal("window function without a window"))?;
        match &window.name {
            Some(name) => {
                self.print_ident(name);
                Ok(())
            }
            None => self.print_window_specification(&window),
        }
    }

    pub(super) fn print_window_specification(&mut self, window: &WindowClause) -> PgResult<()> {
        let targets = self.scopes.last().map(|scope| scope.targets.clone()).unwrap_or_default();
        self.print_text("(");
        let mut separator = "";
        if let Some(base) = &window.base {
            self.print_ident(base);
            separator = " ";
        } else if !window.partition_by.is_empty() {
            self.print_text("PARTITION BY ");
            self.print_list(&window.partition_by, |p, key| p.print_sort_key_expr(&targets[key.target].expr))?;
            separator = " ";
        }
        if !window.order_by.is_empty() && !window.copies_order {
            self.print_text(separator);
            self.print_text("ORDER BY ");
            self.print_list(&window.order_by, |p, key| {
                let expr = &targets[key.target].expr;
                p.print_sort_key_expr(expr)?;
                p.print_sort_direction(expr.ty().type_oid, key.sort_operator, key.nulls_first)
            })?;
            separator = " ";
        }
        self.print_frame(&window.frame, separator)?;
        self.print_text(")");
        Ok(())
    }

    /// Prints the frame clause as it was written.
    fn print_frame(&mut self, frame: &WindowFrame, separator: &str) -> PgResult<()> {
        if frame.is_default() && !frame.repeats_default {
            return Ok(());
        }
        self.print_text(separator);
        self.print_text(match frame.mode {
            FrameMode::Rows => "ROWS ",
            FrameMode::Range => "RANGE ",
            FrameMode::Groups => "GROUPS ",
        });
        if !frame.omits_end {
            self.print_text("BETWEEN ");
        }
        self.print_frame_bound(&frame.start)?;
        if !frame.omits_end {
            self.print_text(" AND ");
            self.print_frame_bound(&frame.end)?;
        }
        self.print_text(match frame.exclude {
            FrameExclude::NoOthers => "",
            FrameExclude::CurrentRow => " EXCLUDE CURRENT ROW",
            FrameExclude::Group => " EXCLUDE GROUP",
            FrameExclude::Ties => " EXCLUDE TIES",
        });
        Ok(())
    }

    fn print_frame_bound(&mut self, bound: &FrameBound) -> PgResult<()> {
        match bound {
            FrameBound::UnboundedPreceding => self.print_text("UNBOUNDED PRECEDING"),
            FrameBound::CurrentRow => self.print_text("CURRENT ROW"),
            FrameBound::UnboundedFollowing => self.print_text("UNBOUNDED FOLLOWING"),
            FrameBound::Preceding(offset) => {
                self.print_expr(offset, false)?;
                self.print_text(" PRECEDING");
            }
            FrameBound::Following(offset) => {
                self.print_expr(offset, false)?;
                self.print_text(" FOLLOWING");
            }
        }
        Ok(())
    }

    /// Prints GROUPING with the expressions of its grouping keys as arguments.
    pub(super) fn print_grouping(&mut self, keys: &[usize], levels_up: usize) -> PgResult<()> {
        // A plan's expressions are printed without the keys of their query.
        let missing = || PgError::unsupported("GROUPING in the output of EXPLAIN");
        let scope = self.scopes.len().checked_sub(1 + levels_up).ok_or_else(missing)?;
        let mut args = Vec::with_capacity(keys.len());
        for key in keys {
            let scope = &self.scopes[scope];
            let key = scope.group_by.get(*key).ok_or_else(missing)?;
            args.push(scope.targets.get(key.target).ok_or_else(missing)?.expr.clone());
        }
        // The keys belong to an outer query level, so adjust `levels_up` to print them at this one.
        for arg in &mut args {
            crate::visit::rewrite(arg, 0, &mut |node, depth| {
                if let Expr::Var(var) = node
                    && var.levels_up >= depth
                {
                    var.levels_up += levels_up;
                }
                true
            });
        }
        self.print_text("GROUPING(");
        self.print_list(&args, |p, arg| p.print_expr(arg, true))?;
        self.print_text(")");
        Ok(())
    }
}
