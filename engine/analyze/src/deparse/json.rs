//! Deparsing of SQL/JSON expressions.

use super::constant::TypeLabelMode;
use super::xml::{const_bool, const_datum};
use super::{INDENT_LIST, Printer};
use crate::expressions::ddl_expr::strip_implicit_casts;
use crate::query::{Call, Expr};
use redoubt_error::PgResult;
use redoubt_functions::sql_json::{self, JsonQueryArgs, PathClause, kind};
use redoubt_functions::{Datum, types};
use std::sync::Arc;

impl Printer<'_> {
    /// Prints the call if it represents an SQL/JSON construct. Returns whether it did.
    pub(super) fn try_print_json_construct(
        &mut self,
        call: &Call,
        whole: &Expr,
        show_implicit: bool,
    ) -> PgResult<bool> {
        match (&*call.name, call.args.as_slice()) {
            (sql_json::FORMAT_FN_NAME, [value, clause]) => {
                let written =
                    std::iter::successors(Some(value), |cast| self.operand_if_cast_omittable(cast)).last();
                self.print_expr(written.unwrap_or(value), false)?;
                self.print_text(const_text(clause));
            }
            (sql_json::RETURNING_FN_NAME, [value]) => {
                self.print_json_constructor(&strip_implicit_casts(value.clone()), call)?
            }
            (sql_json::PARSE_FN_NAME | sql_json::SCALAR_FN_NAME, [value, unique @ ..]) => {
                self.print_text(if unique.is_empty() { "JSON_SCALAR(" } else { "JSON(" });
                self.print_expr(value, true)?;
                self.print_unique_keys(unique.iter().any(is_const_true));
                self.print_text(")");
            }
            (sql_json::IS_JSON_FN_NAME, [value, kind, unique]) => {
                self.print_open_paren();
                self.print_operand(value, true, whole)?;
                self.print_text(" IS JSON");
                if const_text(kind) != "value" {
                    self.print_text(&format!(" {}", const_text(kind).to_uppercase()));
                }
                self.print_unique_keys(is_const_true(unique));
                self.print_close_paren();
            }
            (sql_json::QUERY_FN_NAME, _) => {
                self.print_json_query(&json_query_arguments(call)?, show_implicit)?
            }
            (sql_json::TABLE_FN_NAME, _) => self.print_json_table(&json_query_arguments(call)?)?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn print_unique_keys(&mut self, unique: bool) {
        self.print_text(if unique { " WITH UNIQUE KEYS" } else { "" });
    }

    fn print_json_constructor(&mut self, built: &Expr, returning: &Call) -> PgResult<()> {
        let aggregate = |name: &str| {
            let form = if name.contains("object") { "JSON_OBJECTAGG" } else { "JSON_ARRAYAGG" };
            (form, name.contains("strict"), name.contains("unique"))
        };
        let ((name, absent, unique), args) = match built {
            Expr::Aggregate(call) => (aggregate(&self.require_proc(call.proc_oid)?.proname), &call.args[..]),
            Expr::WindowFunc(call) => (aggregate(&self.require_proc(call.proc_oid)?.proname), &call.args[..]),
            Expr::Call(call) => match (&*call.name, &call.args[..]) {
                (sql_json::OBJECT_FN_NAME, [absent, unique, args @ ..]) => {
                    (("JSON_OBJECT", is_const_true(absent), is_const_true(unique)), args)
                }
                (sql_json::ARRAY_FN_NAME, [absent, args @ ..]) => {
                    (("JSON_ARRAY", is_const_true(absent), false), args)
                }
                (_, args) => (("JSON_SERIALIZE", true, false), args),
            },
            // In a plan, this is a value computed by a lower node.
            _ => return self.print_expr(built, false),
        };
        let is_object = name.contains("OBJECT");
        self.print_text(name);
        self.print_text("(");
        for (at, arg) in args.iter().enumerate() {
            if at > 0 {
                self.print_text(if is_object && at % 2 == 1 { " : " } else { ", " });
            }
            self.print_expr(arg, true)?;
        }
        if let Expr::Aggregate(call) = built
            && !call.order_by.is_empty()
        {
            self.print_text(" ORDER BY ");
            self.print_list(&call.order_by, Self::print_order_key)?;
        }
        if absent == is_object {
            self.print_text(if absent { " ABSENT ON NULL" } else { " NULL ON NULL" });
        }
        self.print_unique_keys(unique);
        self.print_text(" RETURNING ");
        self.print_type_name(returning.ty.type_oid, returning.ty.typmod)?;
        if returning.ty.type_oid == types::JSONB && built.ty().type_oid == types::JSON {
            self.print_text(" FORMAT JSON");
        }
        match built {
            Expr::WindowFunc(call) => return self.print_filter_and_over(call),
            Expr::Aggregate(call) => self.print_filter(call.filter.as_ref())?,
            _ => {}
        }
        self.print_text(")");
        Ok(())
    }

    fn print_json_query(&mut self, args: &JsonQueryArgs<&Expr>, show_implicit: bool) -> PgResult<()> {
        let clause = &args.clauses[0];
        self.print_text(const_text(clause.kind));
        self.print_text("(");
        self.print_expr(args.document, show_implicit)?;
        self.print_text(", ");
        self.print_json_path(clause.path, show_implicit)?;
        self.print_text(if args.passing_variables.is_empty() { "" } else { " PASSING " });
        self.print_list(&args.passing_variables, Self::print_json_variable)?;
        if const_text(clause.kind) != kind::JSON_EXISTS {
            self.print_text(" RETURNING ");
            self.print_type_name(
                clause.null_of_result_type.ty().type_oid,
                clause.null_of_result_type.ty().typmod,
            )?;
        }
        self.print_json_options(clause)?;
        self.print_text(")");
        Ok(())
    }

    fn print_json_path(&mut self, path: &Expr, show_implicit: bool) -> PgResult<()> {
        match path {
            Expr::Const { value, ty } => self.print_constant(value, *ty, TypeLabelMode::Never),
            _ => self.print_expr(path, show_implicit),
        }
    }

    fn print_json_variable(&mut self, [name, value]: &[&Expr; 2]) -> PgResult<()> {
        self.print_expr(value, false)?;
        self.print_text(" AS ");
        self.print_ident(const_text(name));
        Ok(())
    }

    fn print_json_options(&mut self, clause: &PathClause<&Expr>) -> PgResult<()> {
        if const_text(clause.kind) == kind::JSON_QUERY {
            self.print_text(match const_bool(clause.is_wrapper_unconditional) {
                None => " WITHOUT WRAPPER",
                Some(false) => " WITH CONDITIONAL WRAPPER",
                Some(true) => " WITH UNCONDITIONAL WRAPPER",
            });
            self.print_text(if is_const_true(clause.omits_quotes) { " OMIT QUOTES" } else { " KEEP QUOTES" });
        }
        for ([words, default], event) in [(clause.on_empty, " ON EMPTY"), (clause.on_error, " ON ERROR")] {
            match const_text(words) {
                "NULL" | "FALSE" => continue,
                "DEFAULT" => {
                    self.print_text(" DEFAULT ");
                    let ty = clause.null_of_result_type.ty();
                    let is_null = matches!(default, Expr::Const { value: Datum::Null, .. });
                    match is_null || [types::JSONB, ty.type_oid].contains(&default.ty().type_oid) {
                        true => self.print_expr(default, false)?,
                        false => self.print_expr(&default.clone().relabel_if_needed(ty), true)?,
                    }
                }
                words => self.print_text(&format!(" {words}")),
            }
            self.print_text(event);
        }
        Ok(())
    }

    fn print_json_table(&mut self, args: &JsonQueryArgs<&Expr>) -> PgResult<()> {
        self.print_text("JSON_TABLE(");
        self.print_keyword("", INDENT_LIST, 0, 0);
        self.print_expr(args.document, true)?;
        let (mut open, mut separator) = (0, ", ");
        for clause in &args.clauses {
            let depth = const_datum(clause.nesting_depth).as_int4()?;
            (depth..open).for_each(|_| self.print_keyword(")", -INDENT_LIST, 0, 0));
            self.print_text(std::mem::replace(&mut separator, ", "));
            if const_text(clause.kind) != kind::ROW_PATH_KIND {
                self.print_keyword("", 0, 0, 0);
                self.print_json_column(clause)?;
                continue;
            }
            if depth > 0 {
                self.print_keyword("NESTED PATH ", 0, 0, 0);
            }
            self.print_json_path(clause.path, false)?;
            self.print_text(" AS ");
            self.print_ident(const_text(clause.name));
            if depth == 0 && !args.passing_variables.is_empty() {
                self.print_space_if_one_line();
                self.print_keyword("PASSING ", 0, INDENT_LIST, 0);
                self.print_list(&args.passing_variables, |p, variable| {
                    p.print_keyword("", 0, 0, 0);
                    p.print_json_variable(variable)
                })?;
                self.indent -= INDENT_LIST;
            }
            self.print_space_if_one_line();
            self.print_keyword("COLUMNS (", 0, INDENT_LIST, 0);
            (open, separator) = (depth + 1, "");
        }
        (0..open).for_each(|_| self.print_keyword(")", -INDENT_LIST, 0, 0));
        if const_text(args.clauses[0].on_error[0]) == "ERROR" {
            self.print_text(" ERROR ON ERROR");
        }
        self.print_keyword(")", -INDENT_LIST, 0, 0);
        Ok(())
    }

    fn print_json_column(&mut self, column: &PathClause<&Expr>) -> PgResult<()> {
        self.print_ident(const_text(column.name));
        self.print_text(" ");
        if const_text(column.kind) == kind::FOR_ORDINALITY {
            self.print_text("FOR ORDINALITY");
            return Ok(());
        }
        let ty = column.null_of_result_type.ty();
        self.print_type_name(ty.type_oid, ty.typmod)?;
        let is_string = self.context.catalog.require_type_info(ty.type_oid)?.category == 'S';
        self.print_text(match const_text(column.kind) {
            kind::JSON_EXISTS => " EXISTS PATH ",
            kind::JSON_QUERY if is_string => " FORMAT JSON PATH ",
            _ => " PATH ",
        });
        self.print_json_path(column.path, false)?;
        self.print_json_options(column)
    }
}

/// The column names declared in a JSON_TABLE call.
pub(super) fn json_table_column_names(call: &Call) -> PgResult<Vec<Arc<str>>> {
    let columns = json_query_arguments(call)?
        .clauses
        .into_iter()
        .filter(|clause| const_text(clause.kind) != kind::ROW_PATH_KIND);
    Ok(columns.map(|column| const_text(column.name).into()).collect())
}

fn json_query_arguments(call: &Call) -> PgResult<JsonQueryArgs<&Expr>> {
    Ok(JsonQueryArgs::from_list(&call.args, const_datum(&call.args[0]).as_int4()?))
}

fn const_text(constant: &Expr) -> &str {
    const_datum(constant).as_str().unwrap_or_default()
}

fn is_const_true(flag: &Expr) -> bool {
    const_bool(flag) == Some(true)
}
