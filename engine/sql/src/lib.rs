//! The statement layer: text to statements. It knows no catalog and imports no other engine
//! crate but the error type.
//!
//! [`parse`] gives the statements of a query string as raw trees; see [`tree`] for what they
//! hold. [`parse_expression`] and [`parse_stored_query`] read what the catalogs store.

pub mod lexer;
pub mod plpgsql;
pub mod replication;
pub mod tree;

mod cursor;
mod grammar;
mod hint_comment;
mod lift;
mod normalise;
mod tag;
mod utility;

pub use cursor::{MAX_EXPRESSION_HEIGHT, MAX_NESTING, MAX_QUERY_CHAIN, too_deep};
pub use hint_comment::HintComment;
pub use lift::{Lifted, lift_literals};
pub use normalise::{LiteralKind, LiteralToken, Normalised, normalise};
pub use redoubt_version::keywords;
pub use tree::{Statement, StatementKind, UtilityStatement};

use cursor::Cursor;
use redoubt_error::{PgError, PgResult};
use sqlparser::tokenizer::Token;

/// The longest query string, in bytes, as PostgreSQL's memory limit has it (1 GB).
pub const MAX_TEXT_BYTES: usize = 1 << 30;

/// Parses a query string: any number of statements with semicolons between them.
///
/// Nothing is executed before all of it has been parsed, so a syntax error in the last statement
/// is reported alone. Errors are PostgreSQL's (42601 and others), with byte positions.
pub fn parse(text: &str) -> PgResult<Vec<Statement>> {
    let mut lexed = lexer::lex_to_parse(text);
    let mut notices = std::mem::take(&mut lexed.notices);
    let hints = std::mem::take(&mut lexed.hints);
    let mut cursor = Cursor::from_lexed(text, lexed);
    let mut statements = Vec::new();
    loop {
        while cursor.eat_token(&Token::SemiColon) {}
        if cursor.at_end() {
            cursor.expect_end()?;
            break;
        }
        cursor.check_interrupts()?;
        statements.push(cursor.statement()?);
        if !cursor.at_end() && *cursor.peek() != Token::SemiColon {
            return cursor.unexpected();
        }
    }
    if !hints.is_empty() {
        hint_comment::attach(&mut statements, text, 0, &hints);
    }
    if let Some(first) = statements.first_mut() {
        first.notices = std::mem::take(&mut notices);
    }
    Ok(statements)
}

/// Whether a definition in the catalogs is an analyzed tree. Built-in ones, and those of older formats, are SQL.
pub fn is_stored_tree(text: &str) -> bool {
    text.starts_with('{') || text.starts_with("({")
}

/// A view's query from the catalogs, for the analyzer. Not for a client's text: a stored tree is trusted.
pub fn parse_stored_query(text: &str) -> PgResult<tree::DmlStatement> {
    if is_stored_tree(text) {
        return Ok(tree::DmlStatement::Stored(text.into()));
    }
    let query = parse(text)?.pop().and_then(|statement| statement.kind.as_dml());
    query.ok_or_else(|| PgError::internal("a view has no query"))
}

/// An expression from the catalogs, for the analyzer. Not for a client's text: a stored tree is trusted.
pub fn parse_expression(text: &str) -> PgResult<tree::Expr> {
    if is_stored_tree(text) {
        let stored = tree::StoredExpr { text: text.into(), copied_from: None, column_name: None };
        return Ok(tree::Expr::Stored(Box::new(stored)));
    }
    let mut cursor = Cursor::new(text);
    let expr = cursor.expr()?;
    cursor.expect_end().map(|()| expr)
}

/// Parses a type's name, as `regtype` input and `format_type`'s output have it.
pub fn parse_type_name(text: &str) -> PgResult<tree::TypeName> {
    let mut cursor = Cursor::new(text);
    let type_name = cursor.type_name()?;
    cursor.expect_end().map(|()| type_name)
}
