//! Parser tests: trees, errors and limits.

mod errors;
mod expressions;
mod limits;
mod literals;
mod normalised;
mod print;
mod queries;
mod utility;

use redoubt_sql::tree::{QueryBody, StatementKind};

/// Parses an expression and returns its printed tree, or the error.
fn parse_and_format_expr(text: &str) -> String {
    let statements = match redoubt_sql::parse(&format!("SELECT {text}")) {
        Ok(statements) => statements,
        Err(error) => return format!("ERROR: {}", error.message()),
    };
    let StatementKind::Query(query) = &statements[0].kind else { panic!("not a query: {text}") };
    let QueryBody::Select(select) = &query.body else { panic!("not a SELECT: {text}") };
    select.targets.iter().map(print::format_target).collect::<Vec<_>>().join(", ")
}
