//! Parser for PL/pgSQL function bodies (PostgreSQL's src/pl/plpgsql/src/pl_gram.y). It does not use the catalogs:
//! variable names and types are resolved when the body is executed.
//!
//! SQL inside a body is kept as text ([`tree::Fragment`]), because its meaning depends on the variables at the time of
//! execution.

mod block;
mod cursors;
mod fragment;
mod loops;
mod raise;
mod statement;
pub mod tree;

pub use fragment::{distinct_identifiers, parse_as_select};

use crate::cursor::Cursor;
use crate::lexer::lex_for_parser;
use redoubt_error::{PgError, PgResult};
use tree::Body;

/// Parses a function body.
///
/// # Errors
/// Returns PostgreSQL's syntax error, with a position in the body, and the line being parsed.
pub fn parse_body(text: &str) -> Result<Body, (PgError, u32)> {
    let mut lexed = lex_for_parser(text);
    let notices = std::mem::take(&mut lexed.notices);
    let mut cursor = Cursor::from_lexed(text, lexed);
    read_body(&mut cursor, notices).map_err(|error| (error, cursor.line_number_at(cursor.pos())))
}

fn read_body(cursor: &mut Cursor<'_>, notices: Vec<PgError>) -> PgResult<Body> {
    let options = cursor.parse_body_options()?;
    let block = cursor.parse_outermost_block()?;
    cursor.eat_token(&sqlparser::tokenizer::Token::SemiColon);
    cursor.expect_end()?;
    Ok(Body { options, block, notices })
}

#[cfg(test)]
mod tests {
    use super::tree::*;
    use super::*;

    fn parse_outcome(text: &str) -> String {
        match parse_body(text) {
            Ok(_) => "read".to_string(),
            Err((error, line)) => {
                let at = error.fields().position.map_or_else(|| format!("line {line}"), |at| at.to_string());
                format!("{} ({at})", error.message())
            }
        }
    }

    #[test]
    fn valid_bodies_parse_and_invalid_ones_report_errors() {
        let check = |text: &str, expect: &str| assert_eq!(parse_outcome(text), expect, "{text}");
        check("begin end", "read");
        check("declare a int := 1; b text; begin a := b.c[1] + 1; end;", "read");
        check("<<x>> begin <<y>> loop exit x when a(1, 2); continue y; end loop y; end x", "read");
        check("begin for i in reverse 10..1 by 2 loop null; end loop; end", "read");
        check("begin for r in c(1, b := 2) loop null; end loop; end", "read");
        check("begin if a then null; elsif b then null; else null; end if; end", "read");
        check("begin insert into t select 1 returning a into b; end", "read");
        check("begin a = case when b then c end; end", "read");
        check(
            "begin fetch forward 3 from c into x; end",
            "FETCH statement cannot return multiple rows (line 1)",
        );
        check("begin x := ; end", "missing expression at or near \";\" (11)");
        check("begin if a the b; end if; end", "missing \"THEN\" at end of SQL expression (16)");
        check("begin x := (1; end", "mismatched parentheses at or near \";\" (13)");
        check("begin\nraise notice '%';\nend", "too few parameters specified for RAISE (line 2)");
        check("begin loop null; end loop x; end", "end label \"x\" specified for unlabeled block (26)");
        check("begin select 1 into a into b; end", "INTO specified more than once (22)");
        check("begin null", "syntax error at end of input (10)");
        check("declare a int; a int; begin end", "duplicate declaration at or near \"a\" (15)");
    }

    #[test]
    fn into_clause_is_replaced_with_spaces() {
        let body =
            parse_body("begin select a into strict b, c from t where a = 1; end").expect("it is right");
        let StatementKind::Sql { query, into: Some(into) } = &body.block.body[0].kind else {
            panic!("it is a statement with INTO");
        };
        assert_eq!(query.text, "select a                  from t where a = 1");
        assert_eq!((into.strict, into.targets.len()), (true, 2));
    }
}
