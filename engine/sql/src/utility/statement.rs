//! Dispatch from a statement's first words to its parser.

use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::PgResult;
use sqlparser::tokenizer::Token;

type StatementParser = fn(&mut Cursor<'_>) -> PgResult<UtilityStatement>;

/// The parser for each leading keyword, except the keywords that `Cursor::parse_statement_kind` handles itself.
const PARSERS_BY_KEYWORD: &[(&str, StatementParser)] = &[
    ("abort", |c| c.parse_transaction()),
    ("alter", |c| c.parse_alter()),
    ("analyse", |c| c.parse_analyze()),
    ("analyze", |c| c.parse_analyze()),
    ("begin", |c| c.parse_transaction()),
    ("call", |c| c.parse_call_statement()),
    ("checkpoint", |c| c.parse_checkpoint()),
    ("close", |c| c.parse_close()),
    ("cluster", |c| c.parse_cluster()),
    ("comment", |c| c.parse_comment()),
    ("commit", |c| c.parse_transaction()),
    ("copy", |c| c.parse_copy()),
    ("create", |c| c.parse_create()),
    ("deallocate", |c| c.parse_deallocate()),
    ("declare", |c| c.parse_declare()),
    ("discard", |c| c.parse_discard()),
    ("do", |c| c.parse_do_block()),
    ("drop", |c| c.parse_drop()),
    ("end", |c| c.parse_transaction()),
    ("execute", |c| c.parse_execute_statement()),
    ("explain", |c| c.parse_explain()),
    ("fetch", |c| c.parse_fetch()),
    ("grant", |c| c.parse_grant()),
    ("import", |c| c.parse_import_foreign_schema()),
    ("listen", |c| c.parse_listen()),
    ("load", |c| c.parse_load()),
    ("lock", |c| c.parse_lock()),
    ("move", |c| c.parse_fetch()),
    ("notify", |c| c.parse_notify()),
    ("prepare", |c| c.parse_prepare()),
    ("reassign", |c| c.parse_reassign_owned()),
    ("refresh", |c| c.parse_refresh()),
    ("reindex", |c| c.parse_reindex()),
    ("release", |c| c.parse_transaction()),
    ("repack", |c| c.parse_repack()),
    ("reset", |c| c.parse_reset()),
    ("revoke", |c| c.parse_grant()),
    ("rollback", |c| c.parse_transaction()),
    ("savepoint", |c| c.parse_transaction()),
    ("security", |c| c.parse_security_label()),
    ("set", |c| c.parse_set_statement()),
    ("show", |c| c.parse_show()),
    ("start", |c| c.parse_transaction()),
    ("truncate", |c| c.parse_truncate()),
    ("unlisten", |c| c.parse_unlisten()),
    ("vacuum", |c| c.parse_vacuum()),
    ("wait", |c| c.parse_wait_for_lsn()),
];

impl Cursor<'_> {
    /// Parses one statement, up to its semicolon or the end of the text.
    pub(crate) fn parse_statement(&mut self) -> PgResult<Statement> {
        let start = self.pos();
        let kind = self.parse_statement_kind()?;
        let text_range = start..self.last_token_end();
        Ok(Statement { text_range, kind, notices: Vec::new() })
    }

    fn parse_statement_kind(&mut self) -> PgResult<StatementKind> {
        const DML_KEYWORDS: &[&str] =
            &["select", "values", "table", "with", "insert", "update", "delete", "merge"];
        let is_dml = self.at_any(DML_KEYWORDS);
        if is_dml || *self.peek() == Token::LParen {
            let start = self.pos();
            let dml = self.parse_dml_statement()?;
            return Ok(self.convert_select_into(dml, start));
        }
        let Some(word) = self.peek_word() else { return self.fail_unexpected() };
        match PARSERS_BY_KEYWORD.binary_search_by(|(first, _)| first.cmp(&word)) {
            Ok(i) => Ok(StatementKind::Utility(Box::new(PARSERS_BY_KEYWORD[i].1(self)?))),
            Err(_) => self.fail_unexpected(),
        }
    }

    /// Converts SELECT INTO to the equivalent CREATE TABLE AS.
    pub(super) fn convert_select_into(&mut self, dml: DmlStatement, start: usize) -> StatementKind {
        let DmlStatement::Select(mut query) = dml else { return dml.into() };
        match take_into(&mut query) {
            None => StatementKind::Query(query),
            Some(into) => StatementKind::Utility(Box::new(UtilityStatement::CreateTableAs(CreateTableAs {
                into,
                source: CreateTableAsSource::Query(query),
                with_data: true,
                if_not_exists: false,
                materialized_view: false,
                select_into: true,
                query_range: start..self.last_token_end(),
            }))),
        }
    }

    /// Skips to the end of a statement that is recognised but not implemented.
    pub(super) fn skip_unimplemented(&mut self, what: &'static str) -> PgResult<UtilityStatement> {
        let mut depth = 0usize;
        while !self.at_end() {
            match self.peek() {
                Token::SemiColon if depth == 0 => break,
                Token::LParen => depth += 1,
                Token::RParen => depth = depth.saturating_sub(1),
                _ => {}
            }
            self.advance();
        }
        Ok(UtilityStatement::NotImplemented { statement_name: what })
    }
}

/// Removes and returns the INTO clause of the query's leftmost SELECT, which is where the grammar allows it.
fn take_into(query: &mut Query) -> Option<IntoClause> {
    match &mut query.body {
        QueryBody::Select(select) => select.into.take(),
        QueryBody::SetOp(op) => take_into(&mut op.left),
        QueryBody::Values { .. } => None,
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn parsers_are_sorted_by_keyword() {
        assert!(super::PARSERS_BY_KEYWORD.windows(2).all(|w| w[0].0 < w[1].0));
    }
}
