//! Parsing of INSERT and ON CONFLICT.

use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::PgResult;
use redoubt_version::Behavior;
use sqlparser::tokenizer::Token;

impl Cursor<'_> {
    pub(super) fn parse_insert(&mut self, with: Option<With>) -> PgResult<Insert> {
        let pos = self.pos();
        self.expect_seq(&["insert", "into"])?;
        let name = self.parse_qualified_name()?;
        let alias = match self.eat("as") {
            true => Some(Alias { name: self.parse_col_id()?, columns: Vec::new() }),
            false => None,
        };
        let relation = RelationName { name, inherit: true, alias };
        let mut insert = Insert {
            with,
            relation,
            columns: Vec::new(),
            source: None,
            overriding_system: None,
            on_conflict: None,
            returning: Returning::default(),
            hints: None,
            pos,
        };
        self.parse_insert_source(&mut insert)?;
        if self.at("on") {
            insert.on_conflict = Some(self.parse_on_conflict()?);
        }
        insert.returning = self.parse_returning()?;
        Ok(insert)
    }

    fn parse_insert_source(&mut self, insert: &mut Insert) -> PgResult<()> {
        if self.eat("default") {
            return self.expect("values");
        }
        // Two parentheses can only open a query.
        if *self.peek() == Token::LParen
            && *self.peek_nth(1) != Token::LParen
            && !self.at_query_after_parens()
        {
            self.advance();
            insert.columns = self.parse_comma_list(Self::parse_assign_target)?;
            self.expect_rparen()?;
        }
        if self.eat("overriding") {
            insert.overriding_system = Some(self.expect_one_of(&["system", "user"])? == "system");
            self.expect("value")?;
        }
        insert.source = Some(self.parse_query()?);
        Ok(())
    }

    /// Parses a target column with any subscripts and field selections.
    pub(super) fn parse_assign_target(&mut self) -> PgResult<AssignTarget> {
        let column = self.parse_col_id()?;
        let path = self.parse_indirection()?;
        Ok(AssignTarget { column, path })
    }

    /// Parses a RETURNING clause, if present.
    pub(super) fn parse_returning(&mut self) -> PgResult<Returning> {
        if !self.eat("returning") {
            return Ok(Returning::default());
        }
        let mut aliases = Vec::new();
        if Behavior::ReturningOldAndNew.is_enabled() && self.eat("with") {
            self.expect_lparen()?;
            aliases = self.parse_comma_list(Self::parse_returning_alias)?;
            self.expect_rparen()?;
        }
        Ok(Returning { aliases, targets: self.parse_target_list()? })
    }

    fn parse_returning_alias(&mut self) -> PgResult<ReturningAlias> {
        let pos = self.pos();
        let is_old = self.expect_one_of(&["old", "new"])? == "old";
        self.expect("as")?;
        Ok(ReturningAlias { is_old, name: self.parse_col_id()?, pos })
    }

    fn parse_on_conflict(&mut self) -> PgResult<OnConflict> {
        let pos = self.pos();
        self.expect_seq(&["on", "conflict"])?;
        let target_pos = self.pos();
        let target = if self.eat("on") {
            self.expect("constraint")?;
            Some(ConflictTarget::Constraint { name: self.parse_col_id()?, pos: target_pos })
        } else if *self.peek() == Token::LParen {
            self.advance();
            let elements = self.parse_comma_list(Self::parse_index_element)?;
            self.expect_rparen()?;
            let where_clause = if self.eat("where") { Some(self.parse_expr()?) } else { None };
            Some(ConflictTarget::Columns { elements, where_clause, pos: target_pos })
        } else {
            None
        };
        self.expect("do")?;
        let update = match self.expect_one_of(&["nothing", "update"])? {
            "nothing" => None,
            _ => {
                self.expect("set")?;
                let set = self.parse_comma_list(Self::parse_assignment)?;
                let where_clause = if self.eat("where") { Some(self.parse_expr()?) } else { None };
                Some(ConflictUpdate { set, where_clause })
            }
        };
        Ok(OnConflict { target, update, pos })
    }

    /// Parses a column or expression of an index, with its collation, operator class and sort order.
    pub(crate) fn parse_index_element(&mut self) -> PgResult<IndexElement> {
        let pos = self.pos();
        let expr = match self.peek() {
            Token::LParen => {
                self.advance();
                let expr = self.parse_expr()?;
                self.expect_rparen()?;
                expr
            }
            _ if self.at_col_id()
                && *self.peek_nth(1) != Token::LParen
                && *self.peek_nth(1) != Token::Period =>
            {
                Expr::column(self.parse_col_id()?)
            }
            _ => self.parse_windowless_call()?,
        };
        let collation = if self.eat("collate") { Some(self.parse_any_name()?) } else { None };
        let mut opclass_options = Vec::new();
        let is_order = self.at("nulls") && matches!(self.peek_word_nth(1), Some("first" | "last"));
        let opclass = match !is_order && self.at_col_id() {
            true => Some(self.parse_any_name()?),
            false => None,
        };
        if opclass.is_some() && *self.peek() == Token::LParen {
            opclass_options = self.parse_reloptions()?;
        }
        let direction = if self.eat("asc") {
            SortDirection::Asc
        } else if self.eat("desc") {
            SortDirection::Desc
        } else {
            SortDirection::Default
        };
        let nulls_first = self.parse_nulls_order()?;
        Ok(IndexElement { expr, collation, opclass, opclass_options, direction, nulls_first, pos })
    }
}
