//! Deparses typed trees to SQL as PostgreSQL's ruleutils.c does, for `pg_get_expr`, `pg_get_viewdef` and
//! `pg_get_constraintdef`.
//!
//! Names are schema-qualified where the search path would not find them.

mod call;
mod constant;
mod definition;
mod expr;
mod from;
mod joins;
mod json;
mod names;
mod parens;
mod query;
mod routine_body;
mod rule;
mod sql_syntax;
mod xml;

use crate::expressions::ddl_expr::ExpressionTableInfo;
use crate::query::{Expr, Query};
use names::DeparseScope;
use redoubt_catalog::CatalogView;
use redoubt_error::PgResult;
use redoubt_functions::{Env, Oid};
use std::sync::Arc;

/// The catalogs, session and options needed to print a tree.
pub struct DeparseContext<'a> {
    /// The catalogs, used to look up object names.
    pub catalog: CatalogView<'a>,
    /// The session environment, used to format constants as text.
    pub env: &'a dyn Env,
    /// The search path, with `pg_catalog` at its effective position. Names found in it are not qualified.
    pub search_path: &'a [Oid],
    /// Whether to omit redundant parentheses, as the `pretty` argument of the `pg_get_*` functions requests.
    pub pretty: bool,
}

pub use definition::deparse_key;

/// Prints an expression over at most one table. Columns are not qualified.
///
/// # Errors
/// Fails if a catalog lookup or a constant's output function fails.
pub fn deparse_expr(
    expr: &Expr,
    table: Option<&ExpressionTableInfo>,
    context: DeparseContext<'_>,
) -> PgResult<String> {
    let mut printer = Printer::new(context);
    if let Some(table) = table {
        printer.scopes.push(DeparseScope::for_table(table));
    }
    printer.print_expr(expr, false)?;
    Ok(printer.out)
}

/// Prints an expression whose parameters are rows, such as a trigger's condition. `$1` is printed as the first name in
/// `rows`.
///
/// # Errors
/// As [`deparse_expr`].
pub fn deparse_with_row_params(
    expr: &Expr,
    rows: &'static [&'static str],
    context: DeparseContext<'_>,
) -> PgResult<String> {
    let mut printer = Printer::new(context);
    printer.row_param_names = rows;
    printer.print_expr(expr, false)?;
    Ok(printer.out)
}

/// Prints a SELECT. `columns` overrides the output column names, for example with those of the view that the query
/// defines.
///
/// # Errors
/// As [`deparse_expr`]; `0A000` for a statement that changes data.
pub fn deparse_query(
    query: &Query,
    columns: Option<&[Arc<str>]>,
    context: DeparseContext<'_>,
) -> PgResult<String> {
    let mut printer = Printer::new(context);
    printer.print_query(query, columns, true)?;
    Ok(printer.out)
}

/// Indentation per nesting level, in columns.
const INDENT: i32 = 8;
/// Indentation of a join inside FROM.
const INDENT_JOIN: i32 = 4;
/// Indentation of the continuation lines of a list.
const INDENT_LIST: i32 = 4;
/// The indentation, in columns, beyond which each further nesting level adds less indentation than usual.
const INDENT_SOFT_LIMIT: i32 = 40;

/// The state of the deparser while it prints a tree as SQL.
struct Printer<'a> {
    context: DeparseContext<'a>,
    out: String,
    /// Current indentation, in columns.
    indent: i32,
    /// Whether to print without line breaks, as for a body that is a single RETURN.
    is_one_line: bool,
    /// The names in scope at each query level, innermost last.
    scopes: Vec<DeparseScope>,
    /// Whether columns are qualified with their relation's name.
    qualify_columns: bool,
    /// Whether a GROUP BY clause is being printed. In it, a call of a function named `rollup` or `cube` must be
    /// distinguished from the keyword.
    in_group_by: bool,
    /// Names of the parameters that represent rows.
    row_param_names: &'static [&'static str],
    /// The names of the routine and its parameters, when printing a routine body.
    routine_param_names: Option<&'a crate::VariableNames>,
}

impl<'a> Printer<'a> {
    fn new(context: DeparseContext<'a>) -> Self {
        Printer {
            context,
            out: String::new(),
            indent: 0,
            is_one_line: false,
            scopes: Vec::new(),
            qualify_columns: false,
            in_group_by: false,
            row_param_names: &[],
            routine_param_names: None,
        }
    }

    fn print_text(&mut self, text: &str) {
        self.out.push_str(text);
    }

    /// Prints an opening parenthesis, except in pretty mode.
    fn print_open_paren(&mut self) {
        if !self.context.pretty {
            self.out.push('(');
        }
    }

    fn print_close_paren(&mut self) {
        if !self.context.pretty {
            self.out.push(')');
        }
    }

    /// Starts a new line with a keyword. `before` is added to the indentation before the keyword is printed, and
    /// `after` afterwards. `extra` indents this line only.
    fn print_keyword(&mut self, word: &str, before: i32, after: i32, extra: i32) {
        if self.is_one_line {
            return self.print_text(word);
        }
        self.indent += before;
        self.out.truncate(self.out.trim_end_matches(' ').len());
        self.out.push('\n');
        let level = self.indent.max(0);
        let columns = if self.indent < INDENT_SOFT_LIMIT {
            level + extra
        } else {
            // For deep nesting, indent by a quarter of the excess over the limit, and wrap around.
            (INDENT_SOFT_LIMIT + (self.indent - INDENT_SOFT_LIMIT) / (INDENT / 2)) % INDENT_SOFT_LIMIT + extra
        };
        self.out.extend(std::iter::repeat_n(' ', usize::try_from(columns).unwrap_or(0)));
        self.out.push_str(word);
        self.indent = (self.indent + after).max(0);
    }

    /// Prints a space in one-line mode, in place of a line break.
    fn print_space_if_one_line(&mut self) {
        if self.is_one_line {
            self.print_text(" ");
        }
    }

    /// Prints the indentation before a statement's first word.
    fn begin_statement(&mut self) {
        self.indent += INDENT;
        if !self.is_one_line {
            self.print_text(" ");
        }
    }

    /// Runs `print` and returns its output instead of appending it.
    fn capture_output(&mut self, print: impl FnOnce(&mut Self) -> PgResult<()>) -> PgResult<String> {
        let before = std::mem::take(&mut self.out);
        let result = print(self);
        let printed = std::mem::replace(&mut self.out, before);
        result.map(|()| printed)
    }

    fn print_list<T>(
        &mut self,
        items: &[T],
        mut print: impl FnMut(&mut Self, &T) -> PgResult<()>,
    ) -> PgResult<()> {
        for (index, item) in items.iter().enumerate() {
            if index > 0 {
                self.print_text(", ");
            }
            print(self, item)?;
        }
        Ok(())
    }
}
