//! The SQL parser. It uses no catalog, and imports only the engine's crates for errors, interrupts and
//! version-dependent behavior.
//!
//! [`parse`] turns a query string into raw parse trees, whose nodes are defined in [`tree`]. [`parse_expression`] and
//! [`parse_stored_query`] read definitions stored in the catalogs.

pub mod lexer;
pub mod plpgsql;
pub mod replication;
pub mod tree;

mod cursor;
mod grammar;
mod hint_comment;
mod normalise;
mod parameterize;
mod tag;
mod utility;

pub use cursor::{MAX_EXPRESSION_DEPTH, MAX_NESTING_DEPTH, MAX_QUERY_CHAIN_LENGTH, stack_depth_error};
pub use hint_comment::HintComment;
pub use normalise::{LiteralKind, LiteralToken, NormalisedStatement, normalise};
pub use parameterize::{LiteralParam, parameterize_literals};
pub use redoubt_version::keywords;
pub use tree::{Statement, StatementKind, UtilityStatement};

use cursor::Cursor;
use redoubt_error::{PgError, PgResult};
use sqlparser::tokenizer::Token;

/// Maximum length of a query string in bytes, matching PostgreSQL's allocation limit (1 GB).
pub const MAX_TEXT_BYTES: usize = 1 << 30;

/// Parses a query string: any number of statements separated by semicolons.
///
/// The whole string is parsed before anything is executed, so a syntax error in the last statement prevents all of them
/// from running. Errors are PostgreSQL's (42601 and others), with byte positions.
pub fn parse(text: &str) -> PgResult<Vec<Statement>> {
    let mut lexed = lexer::lex_for_parser(text);
    let mut notices = std::mem::take(&mut lexed.notices);
    let hints = std::mem::take(&mut lexed.hint_ranges);
    let mut cursor = Cursor::from_lexed(text, lexed);
    let mut statements = Vec::new();
    loop {
        while cursor.eat_token(&Token::SemiColon) {}
        if cursor.at_end() {
            cursor.expect_end()?;
            break;
        }
        cursor.check_interrupts()?;
        statements.push(cursor.parse_statement()?);
        if !cursor.at_end() && *cursor.peek() != Token::SemiColon {
            return cursor.fail_unexpected();
        }
    }
    if !hints.is_empty() {
        hint_comment::attach_to_statements(&mut statements, text, 0, &hints);
    }
    if let Some(first) = statements.first_mut() {
        first.notices = std::mem::take(&mut notices);
    }
    Ok(statements)
}

/// Whether a definition in the catalogs is a serialized analyzed tree rather than SQL text. Built-in definitions, and
/// definitions written in older storage formats, are SQL text.
pub fn is_stored_tree(text: &str) -> bool {
    text.starts_with('{') || text.starts_with("({")
}

/// Parses a view's query from the catalogs, for the analyzer. Never pass client input: the text may be a serialized
/// tree, which is trusted without validation.
pub fn parse_stored_query(text: &str) -> PgResult<tree::DmlStatement> {
    if is_stored_tree(text) {
        return Ok(tree::DmlStatement::Stored(text.into()));
    }
    let query = parse(text)?.pop().and_then(|statement| statement.kind.as_dml());
    query.ok_or_else(|| PgError::internal("a view has no query"))
}

/// Parses an expression read from the catalogs, for the analyzer. Never pass client input: the text may be a serialized
/// tree, which is trusted without validation.
pub fn parse_expression(text: &str) -> PgResult<tree::Expr> {
    if is_stored_tree(text) {
        let stored = tree::StoredExpr { text: text.into(), source_table_oid: None, column_name: None };
        return Ok(tree::Expr::Stored(Box::new(stored)));
    }
    let mut cursor = Cursor::new(text);
    let expr = cursor.parse_expr()?;
    cursor.expect_end().map(|()| expr)
}

/// Parses a type name in the syntax of `regtype` input and `format_type` output.
pub fn parse_type_name(text: &str) -> PgResult<tree::TypeName> {
    let mut cursor = Cursor::new(text);
    let type_name = cursor.parse_type_name()?;
    cursor.expect_end().map(|()| type_name)
}
