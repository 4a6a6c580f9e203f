//! Functions, operators, casts, aggregates, window functions.

use super::Printer;
use super::constant::Label;
use crate::query::*;
use redoubt_error::{PgError, PgResult};
use redoubt_sql::tree::{Ident, ObjectName};
use redoubt_version::is_built_in;

impl Printer<'_> {
    pub(super) fn call(&mut self, call: &Call, whole: &Expr, show_implicit: bool) -> PgResult<()> {
        match &call.form {
            CallForm::Operator { oid, .. } => {
                let name = self.operator_name(*oid)?;
                self.open();
                match call.args.as_slice() {
                    [left, right] => {
                        self.paren(left, true, whole)?;
                        self.text(&format!(" {name} "));
                        self.paren(right, true, whole)?;
                    }
                    [arg] => {
                        self.text(&format!("{name} "));
                        self.paren(arg, true, whole)?;
                    }
                    _ => return Err(PgError::internal("an operator has one or two operands")),
                }
                self.close();
                Ok(())
            }
            CallForm::ImplicitCast => self.coercion(&call.args[0], call.ty, false, whole, show_implicit),
            CallForm::ExplicitCast => self.coercion(&call.args[0], call.ty, true, whole, show_implicit),
            CallForm::SqlSyntax if self.json_form(call, whole, show_implicit)? => Ok(()),
            CallForm::SqlSyntax if self.special(call, whole)? => Ok(()),
            CallForm::SqlSyntax | CallForm::Function | CallForm::Named(_) => self.plain_call(call),
        }
    }

    fn plain_call(&mut self, call: &Call) -> PgResult<()> {
        if call.is_cursor_row() {
            return Err(redoubt_error::PgError::unsupported("WHERE CURRENT OF in a stored definition"));
        }
        let proc = self.proc(call.proc_oid)?;
        let name = match self.finds_other_overload(call)? {
            true => self.context.catalog.quote_in_schema(Some(proc.pronamespace), &proc.proname)?,
            false => self.proc_name(&proc)?,
        };
        self.text(&name);
        self.text("(");
        match &call.form {
            CallForm::Named(written) => self.list(&written[..], |p, (place, name)| {
                if let Some(name) = name {
                    if call.variadic && place + 1 == call.args.len() {
                        p.text("VARIADIC ");
                    }
                    p.ident(name);
                    p.text(" => ");
                }
                p.expr(&call.args[*place], true)
            })?,
            _ => self.arguments(call.written_args(), if call.variadic { proc.provariadic } else { 0 })?,
        }
        self.text(")");
        Ok(())
    }

    /// Whether the bare name with these arguments means another function by now.
    fn finds_other_overload(&self, call: &Call) -> PgResult<bool> {
        let all = self.context.catalog.procs_by_name(&call.name)?;
        let count = match &call.form {
            _ if all.len() < 2 || all.iter().all(|proc| is_built_in(proc.oid)) => return Ok(false),
            CallForm::Named(written) if written.iter().any(|(_, name)| name.is_some()) => return Ok(false),
            CallForm::Named(written) => written.len(),
            _ => call.args.len(),
        };
        let types: Vec<_> = call.args.iter().take(count).map(|arg| arg.ty().type_oid).collect();
        let name = ObjectName { parts: vec![Ident { name: call.name.clone(), pos: 0 }] };
        let found = self.context.reading(self.context.path).analyzer().function_for(&name, &types);
        Ok(matches!(found, Ok(Some(found)) if found.proc.oid != call.proc_oid))
    }

    /// Arguments. The array of a VARIADIC parameter stays one: its elements could find another function.
    fn arguments(&mut self, args: &[Expr], variadic: u32) -> PgResult<()> {
        let Some((last, leading)) = args.split_last().filter(|_| variadic != 0) else {
            return self.list(args, |p, arg| p.expr(arg, true));
        };
        self.list(leading, |p, arg| p.expr(arg, true))?;
        self.text(if leading.is_empty() { "VARIADIC " } else { ", VARIADIC " });
        self.expr(last, true)
    }

    /// The operator of a comparison that the analyzer made.
    pub(super) fn call_operator(&self, call: &Call) -> PgResult<String> {
        match &call.form {
            CallForm::Operator { oid, .. } => self.operator_name(*oid),
            _ => Err(PgError::internal("a comparison is made by an operator")),
        }
    }

    pub(super) fn aggregate(&mut self, aggregate: &Aggregate) -> PgResult<()> {
        let proc = self.proc(aggregate.proc_oid)?;
        let name = self.proc_name(&proc)?;
        let kind = self.context.catalog.aggregate(aggregate.proc_oid)?.map_or('n', |row| row.aggkind);
        self.text(&name);
        self.text("(");
        if aggregate.distinct {
            self.text("DISTINCT ");
        }
        if kind == 'n' {
            if aggregate.star {
                self.text("*");
            } else {
                self.arguments(&aggregate.args, proc.provariadic)?;
            }
            if !aggregate.order_by.is_empty() {
                self.text(" ORDER BY ");
                self.list(&aggregate.order_by, |p, key| p.order_key(key))?;
            }
        } else {
            self.list(&aggregate.args[..aggregate.direct_args], |p, arg| p.expr(arg, true))?;
            self.text(") WITHIN GROUP (ORDER BY ");
            self.list(&aggregate.order_by, |p, key| p.order_key(key))?;
        }
        self.filter(aggregate.filter.as_ref())?;
        self.text(")");
        Ok(())
    }

    pub(super) fn filter(&mut self, filter: Option<&Expr>) -> PgResult<()> {
        if let Some(filter) = filter {
            self.text(") FILTER (WHERE ");
            self.expr(filter, false)?;
        }
        Ok(())
    }

    pub(super) fn order_key(&mut self, key: &OrderKey) -> PgResult<()> {
        self.sort_value(&key.expr)?;
        self.sort_direction(key.expr.ty().type_oid, key.sort_operator, key.nulls_first)
    }

    /// A sort or grouping key by its value. A bare constant would be a column's number, and a call
    /// could be taken for ROLLUP or CUBE.
    pub(super) fn sort_value(&mut self, expr: &Expr) -> PgResult<()> {
        match expr {
            Expr::Const { value, ty } => self.constant(value, *ty, Label::Always),
            _ if matches!(expr, Expr::Var(_)) || self.join_column(expr).is_some() => self.expr(expr, true),
            _ => {
                let call = match expr {
                    Expr::Call(call) => !matches!(call.form, CallForm::Operator { .. }),
                    expr => matches!(expr, Expr::Aggregate(_) | Expr::WindowFunc(_)),
                };
                let parens = self.context.pretty || call;
                if parens {
                    self.text("(");
                }
                self.expr(expr, true)?;
                if parens {
                    self.text(")");
                }
                Ok(())
            }
        }
    }

    /// DESC, USING and NULLS, as far as they are not what would be assumed.
    pub(super) fn sort_direction(&mut self, type_oid: u32, operator: u32, nulls_first: bool) -> PgResult<()> {
        let known = self.context.catalog.sort_operators(type_oid)?;
        if operator == known.less {
            self.text(if nulls_first { " NULLS FIRST" } else { "" });
        } else if operator == known.greater {
            self.text(if nulls_first { " DESC" } else { " DESC NULLS LAST" });
        } else {
            let name = self.operator_name(operator)?;
            self.text(&format!(" USING {name}"));
            self.text(if nulls_first { " NULLS FIRST" } else { " NULLS LAST" });
        }
        Ok(())
    }

    pub(super) fn window_func(&mut self, func: &WindowFunc) -> PgResult<()> {
        let proc = self.proc(func.proc_oid)?;
        let name = self.proc_name(&proc)?;
        self.text(&name);
        self.text("(");
        if func.star {
            self.text("*");
        } else {
            self.arguments(&func.args, proc.provariadic)?;
        }
        self.filter_and_over(func)
    }

    /// What follows the arguments of a window function.
    pub(super) fn filter_and_over(&mut self, func: &WindowFunc) -> PgResult<()> {
        self.filter(func.filter.as_ref())?;
        self.text(") OVER ");
        // A plan's expressions are printed without their query; PostgreSQL shows the same then.
        if self.scopes.last().is_none_or(|scope| scope.windows.is_empty()) {
            self.text("(?)");
            return Ok(());
        }
        let window = self.scopes.last().and_then(|scope| scope.windows.get(func.window)).cloned();
        let window = window.ok_or_else(|| PgError::internal("window function without a window"))?;
        match &window.name {
            Some(name) => {
                self.ident(name);
                Ok(())
            }
            None => self.window_specification(&window),
        }
    }

    pub(super) fn window_specification(&mut self, window: &WindowClause) -> PgResult<()> {
        let targets = self.scopes.last().map(|scope| scope.targets.clone()).unwrap_or_default();
        self.text("(");
        let mut separator = "";
        if let Some(base) = &window.base {
            self.ident(base);
            separator = " ";
        } else if !window.partition_by.is_empty() {
            self.text("PARTITION BY ");
            self.list(&window.partition_by, |p, key| p.sort_value(&targets[key.target].expr))?;
            separator = " ";
        }
        if !window.order_by.is_empty() && !window.copies_order {
            self.text(separator);
            self.text("ORDER BY ");
            self.list(&window.order_by, |p, key| {
                let expr = &targets[key.target].expr;
                p.sort_value(expr)?;
                p.sort_direction(expr.ty().type_oid, key.sort_operator, key.nulls_first)
            })?;
            separator = " ";
        }
        self.frame(&window.frame, separator)?;
        self.text(")");
        Ok(())
    }

    /// The frame, as it was written.
    fn frame(&mut self, frame: &WindowFrame, separator: &str) -> PgResult<()> {
        if frame.is_default() && !frame.repeats_default {
            return Ok(());
        }
        self.text(separator);
        self.text(match frame.mode {
            FrameMode::Rows => "ROWS ",
            FrameMode::Range => "RANGE ",
            FrameMode::Groups => "GROUPS ",
        });
        if !frame.omits_end {
            self.text("BETWEEN ");
        }
        self.frame_bound(&frame.start)?;
        if !frame.omits_end {
            self.text(" AND ");
            self.frame_bound(&frame.end)?;
        }
        self.text(match frame.exclude {
            FrameExclude::NoOthers => "",
            FrameExclude::CurrentRow => " EXCLUDE CURRENT ROW",
            FrameExclude::Group => " EXCLUDE GROUP",
            FrameExclude::Ties => " EXCLUDE TIES",
        });
        Ok(())
    }

    fn frame_bound(&mut self, bound: &FrameBound) -> PgResult<()> {
        match bound {
            FrameBound::UnboundedPreceding => self.text("UNBOUNDED PRECEDING"),
            FrameBound::CurrentRow => self.text("CURRENT ROW"),
            FrameBound::UnboundedFollowing => self.text("UNBOUNDED FOLLOWING"),
            FrameBound::Preceding(offset) => {
                self.expr(offset, false)?;
                self.text(" PRECEDING");
            }
            FrameBound::Following(offset) => {
                self.expr(offset, false)?;
                self.text(" FOLLOWING");
            }
        }
        Ok(())
    }

    /// GROUPING's arguments are what the keys stand for.
    pub(super) fn grouping(&mut self, keys: &[usize], levels_up: usize) -> PgResult<()> {
        // A plan's expressions are printed without the keys of their query.
        let missing = || PgError::unsupported("GROUPING in the output of EXPLAIN");
        let scope = self.scopes.len().checked_sub(1 + levels_up).ok_or_else(missing)?;
        let mut args = Vec::with_capacity(keys.len());
        for key in keys {
            let scope = &self.scopes[scope];
            let key = scope.group_by.get(*key).ok_or_else(missing)?;
            args.push(scope.targets.get(key.target).ok_or_else(missing)?.expr.clone());
        }
        // The keys are expressions of their own query, and are printed in one further in.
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
        self.text("GROUPING(");
        self.list(&args, |p, arg| p.expr(arg, true))?;
        self.text(")");
        Ok(())
    }
}
