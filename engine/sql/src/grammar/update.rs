//! Parsing of UPDATE and DELETE.

use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::PgResult;
use sqlparser::tokenizer::Token;

impl Cursor<'_> {
    pub(super) fn parse_update(&mut self, with: Option<With>) -> PgResult<Update> {
        let pos = self.pos();
        self.expect("update")?;
        let relation = self.parse_target_relation()?;
        self.expect("set")?;
        let set = self.parse_comma_list(Self::parse_assignment)?;
        let from = if self.eat("from") { self.parse_table_refs()? } else { Vec::new() };
        let where_clause = self.parse_where_or_current_of()?;
        let returning = self.parse_returning()?;
        Ok(Update { with, relation, set, from, where_clause, returning, hints: None, pos })
    }

    pub(super) fn parse_delete(&mut self, with: Option<With>) -> PgResult<Delete> {
        let pos = self.pos();
        self.expect_seq(&["delete", "from"])?;
        let relation = self.parse_target_relation()?;
        let using = if self.eat("using") { self.parse_table_refs()? } else { Vec::new() };
        let where_clause = self.parse_where_or_current_of()?;
        let returning = self.parse_returning()?;
        Ok(Delete { with, relation, using, where_clause, returning, hints: None, pos })
    }

    /// Parses the target relation. SET is not taken as an alias unless AS precedes it.
    fn parse_target_relation(&mut self) -> PgResult<RelationName> {
        let mut relation = self.parse_relation_expr()?;
        if self.eat("as") || (self.at_col_id() && !self.at("set")) {
            relation.alias = Some(Alias { name: self.parse_col_id()?, columns: Vec::new() });
        }
        Ok(relation)
    }

    /// Parses one assignment of a SET clause: `a = x` or `(a, b) = (x, y)`.
    pub(super) fn parse_assignment(&mut self) -> PgResult<Assignment> {
        if self.eat_token(&Token::LParen) {
            let targets = self.parse_comma_list(Self::parse_assign_target)?;
            self.expect_rparen()?;
            self.expect_token(&Token::Eq)?;
            return Ok(Assignment::Multiple { targets, source: self.parse_expr()? });
        }
        let target = self.parse_assign_target()?;
        self.expect_token(&Token::Eq)?;
        Ok(Assignment::Single { target, value: self.parse_expr()? })
    }

    fn parse_where_or_current_of(&mut self) -> PgResult<Option<Expr>> {
        if !self.eat("where") {
            return Ok(None);
        }
        let pos = self.pos();
        if self.eat_seq(&["current", "of"]) {
            return Ok(Some(Expr::CurrentOf { cursor: self.parse_col_id()?, pos }));
        }
        self.parse_expr().map(Some)
    }
}
