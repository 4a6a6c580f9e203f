//! Deparsing of SQL/JSON expressions.

use super::constant::TypeLabel;
use super::xml::{const_bool, const_datum};
use super::{INDENT_LIST, Printer};
use crate::ddl_expr::strip_implicit_casts;
use crate::query::{Call, Expr};
use redoubt_error::PgResult;
use redoubt_functions::sql_json::{self, Arguments, Clause, kind};
use redoubt_functions::{Datum, types};
use std::sync::Arc;

impl Printer<'_> {
    /// Prints the call if it represents an SQL/JSON construct. Returns whether it did.
    pub(super) fn json_construct(
        &mut self,
        call: &Call,
        whole: &Expr,
        show_implicit: bool,
    ) -> PgResult<bool> {
        match (&*call.name, call.args.as_slice()) {
            (sql_json::FORMAT, [value, clause]) => {
                let written =
                    std::iter::successors(Some(value), |cast| self.omittable_cast_operand(cast)).last();
                self.expr(written.unwrap_or(value), false)?;
                self.text(const_text(clause));
            }
            (sql_json::RETURNING, [value]) => {
                self.json_constructor(&strip_implicit_casts(value.clone()), call)?
            }
            (sql_json::PARSE | sql_json::SCALAR, [value, unique @ ..]) => {
                self.text(if unique.is_empty() { "JSON_SCALAR(" } else { "JSON(" });
                self.expr(value, true)?;
                self.unique_keys(unique.iter().any(is_true));
                self.text(")");
            }
            (sql_json::PREDICATE, [value, kind, unique]) => {
                self.open_paren();
                self.operand(value, true, whole)?;
                self.text(" IS JSON");
                if const_text(kind) != "value" {
                    self.text(&format!(" {}", const_text(kind).to_uppercase()));
                }
                self.unique_keys(is_true(unique));
                self.close_paren();
            }
            (sql_json::QUERY, _) => self.json_query(&arguments(call)?, show_implicit)?,
            (sql_json::TABLE, _) => self.json_table(&arguments(call)?)?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn unique_keys(&mut self, unique: bool) {
        self.text(if unique { " WITH UNIQUE KEYS" } else { "" });
    }

    fn json_constructor(&mut self, built: &Expr, returning: &Call) -> PgResult<()> {
        let aggregate = |name: &str| {
            let form = if name.contains("object") { "JSON_OBJECTAGG" } else { "JSON_ARRAYAGG" };
            (form, name.contains("strict"), name.contains("unique"))
        };
        let ((name, absent, unique), args) = match built {
            Expr::Aggregate(call) => (aggregate(&self.proc(call.proc_oid)?.proname), &call.args[..]),
            Expr::WindowFunc(call) => (aggregate(&self.proc(call.proc_oid)?.proname), &call.args[..]),
            Expr::Call(call) => match (&*call.name, &call.args[..]) {
                (sql_json::OBJECT, [absent, unique, args @ ..]) => {
                    (("JSON_OBJECT", is_true(absent), is_true(unique)), args)
                }
                (sql_json::ARRAY, [absent, args @ ..]) => (("JSON_ARRAY", is_true(absent), false), args),
                (_, args) => (("JSON_SERIALIZE", true, false), args),
            },
            // In a plan, this is a value computed by a lower node.
            _ => return self.expr(built, false),
        };
        let is_object = name.contains("OBJECT");
        self.text(name);
        self.text("(");
        for (at, arg) in args.iter().enumerate() {
            if at > 0 {
                self.text(if is_object && at % 2 == 1 { " : " } else { ", " });
            }
            self.expr(arg, true)?;
        }
        if let Expr::Aggregate(call) = built
            && !call.order_by.is_empty()
        {
            self.text(" ORDER BY ");
            self.list(&call.order_by, Self::order_key)?;
        }
        if absent == is_object {
            self.text(if absent { " ABSENT ON NULL" } else { " NULL ON NULL" });
        }
        self.unique_keys(unique);
        self.text(" RETURNING ");
        self.type_name(returning.ty.type_oid, returning.ty.typmod)?;
        if returning.ty.type_oid == types::JSONB && built.ty().type_oid == types::JSON {
            self.text(" FORMAT JSON");
        }
        match built {
            Expr::WindowFunc(call) => return self.filter_and_over(call),
            Expr::Aggregate(call) => self.filter(call.filter.as_ref())?,
            _ => {}
        }
        self.text(")");
        Ok(())
    }

    fn json_query(&mut self, args: &Arguments<&Expr>, show_implicit: bool) -> PgResult<()> {
        let clause = &args.clauses[0];
        self.text(const_text(clause.kind));
        self.text("(");
        self.expr(args.document, show_implicit)?;
        self.text(", ");
        self.json_path(clause.path, show_implicit)?;
        self.text(if args.passing.is_empty() { "" } else { " PASSING " });
        self.list(&args.passing, Self::json_variable)?;
        if const_text(clause.kind) != kind::EXISTS {
            self.text(" RETURNING ");
            self.type_name(clause.typed.ty().type_oid, clause.typed.ty().typmod)?;
        }
        self.json_options(clause)?;
        self.text(")");
        Ok(())
    }

    fn json_path(&mut self, path: &Expr, show_implicit: bool) -> PgResult<()> {
        match path {
            Expr::Const { value, ty } => self.constant(value, *ty, TypeLabel::Never),
            _ => self.expr(path, show_implicit),
        }
    }

    fn json_variable(&mut self, [name, value]: &[&Expr; 2]) -> PgResult<()> {
        self.expr(value, false)?;
        self.text(" AS ");
        self.ident(const_text(name));
        Ok(())
    }

    fn json_options(&mut self, clause: &Clause<&Expr>) -> PgResult<()> {
        if const_text(clause.kind) == kind::QUERY {
            self.text(match const_bool(clause.wrapper) {
                None => " WITHOUT WRAPPER",
                Some(false) => " WITH CONDITIONAL WRAPPER",
                Some(true) => " WITH UNCONDITIONAL WRAPPER",
            });
            self.text(if is_true(clause.omits_quotes) { " OMIT QUOTES" } else { " KEEP QUOTES" });
        }
        for ([words, default], event) in [(clause.on_empty, " ON EMPTY"), (clause.on_error, " ON ERROR")] {
            match const_text(words) {
                "NULL" | "FALSE" => continue,
                "DEFAULT" => {
                    self.text(" DEFAULT ");
                    let ty = clause.typed.ty();
                    let is_null = matches!(default, Expr::Const { value: Datum::Null, .. });
                    match is_null || [types::JSONB, ty.type_oid].contains(&default.ty().type_oid) {
                        true => self.expr(default, false)?,
                        false => self.expr(&default.clone().relabeled(ty), true)?,
                    }
                }
                words => self.text(&format!(" {words}")),
            }
            self.text(event);
        }
        Ok(())
    }

    fn json_table(&mut self, args: &Arguments<&Expr>) -> PgResult<()> {
        self.text("JSON_TABLE(");
        self.keyword("", INDENT_LIST, 0, 0);
        self.expr(args.document, true)?;
        let (mut open, mut separator) = (0, ", ");
        for clause in &args.clauses {
            let depth = const_datum(clause.depth).as_int4()?;
            (depth..open).for_each(|_| self.keyword(")", -INDENT_LIST, 0, 0));
            self.text(std::mem::replace(&mut separator, ", "));
            if const_text(clause.kind) != kind::ROWS {
                self.keyword("", 0, 0, 0);
                self.json_column(clause)?;
                continue;
            }
            if depth > 0 {
                self.keyword("NESTED PATH ", 0, 0, 0);
            }
            self.json_path(clause.path, false)?;
            self.text(" AS ");
            self.ident(const_text(clause.name));
            if depth == 0 && !args.passing.is_empty() {
                self.space_if_one_line();
                self.keyword("PASSING ", 0, INDENT_LIST, 0);
                self.list(&args.passing, |p, variable| {
                    p.keyword("", 0, 0, 0);
                    p.json_variable(variable)
                })?;
                self.indent -= INDENT_LIST;
            }
            self.space_if_one_line();
            self.keyword("COLUMNS (", 0, INDENT_LIST, 0);
            (open, separator) = (depth + 1, "");
        }
        (0..open).for_each(|_| self.keyword(")", -INDENT_LIST, 0, 0));
        if const_text(args.clauses[0].on_error[0]) == "ERROR" {
            self.text(" ERROR ON ERROR");
        }
        self.keyword(")", -INDENT_LIST, 0, 0);
        Ok(())
    }

    fn json_column(&mut self, column: &Clause<&Expr>) -> PgResult<()> {
        self.ident(const_text(column.name));
        self.text(" ");
        if const_text(column.kind) == kind::ORDINALITY {
            self.text("FOR ORDINALITY");
            return Ok(());
        }
        let ty = column.typed.ty();
        self.type_name(ty.type_oid, ty.typmod)?;
        let is_string = self.context.catalog.require_type_info(ty.type_oid)?.category == 'S';
        self.text(match const_text(column.kind) {
            kind::EXISTS => " EXISTS PATH ",
            kind::QUERY if is_string => " FORMAT JSON PATH ",
            _ => " PATH ",
        });
        self.json_path(column.path, false)?;
        self.json_options(column)
    }
}

/// The column names declared in a JSON_TABLE call.
pub(super) fn column_names(call: &Call) -> PgResult<Vec<Arc<str>>> {
    let columns = arguments(call)?.clauses.into_iter().filter(|clause| const_text(clause.kind) != kind::ROWS);
    Ok(columns.map(|column| const_text(column.name).into()).collect())
}

fn arguments(call: &Call) -> PgResult<Arguments<&Expr>> {
    Ok(Arguments::from_list(&call.args, const_datum(&call.args[0]).as_int4()?))
}

fn const_text(constant: &Expr) -> &str {
    const_datum(constant).as_str().unwrap_or_default()
}

fn is_true(flag: &Expr) -> bool {
    const_bool(flag) == Some(true)
}
