//! CREATE TRIGGER.

use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::PgResult;
use sqlparser::tokenizer::Token;

impl Cursor<'_> {
    pub(super) fn parse_create_trigger(&mut self, or_replace: bool) -> PgResult<UtilityStatement> {
        let is_constraint = self.eat("constraint");
        self.expect("trigger")?;
        let name = self.parse_col_id()?;
        let timing = match self.expect_one_of(&["before", "after", "instead"])? {
            "before" => TriggerTiming::Before,
            "after" => TriggerTiming::After,
            _ => {
                self.expect("of")?;
                TriggerTiming::InsteadOf
            }
        };
        let mut events: Vec<TriggerEvent> = Vec::new();
        loop {
            let event = self.parse_trigger_event()?;
            let same = |known: &TriggerEvent| std::mem::discriminant(known) == std::mem::discriminant(&event);
            if events.iter().any(same) {
                return Err(self.error_near_next_token("duplicate trigger events specified"));
            }
            events.push(event);
            if !self.eat("or") {
                break;
            }
        }
        self.expect("on")?;
        let relation = self.parse_qualified_name()?;
        let referenced_relation =
            if is_constraint && self.eat("from") { Some(self.parse_qualified_name()?) } else { None };
        let attributes = if is_constraint { self.parse_trigger_attributes()? } else { Default::default() };
        let transition_tables = self.parse_transition_tables()?;
        let mut for_each_row = false;
        if self.eat("for") {
            self.eat("each");
            for_each_row = self.expect_one_of(&["row", "statement"])? == "row";
        }
        let mut old_new_references = Vec::new();
        let condition = match self.eat("when") {
            true => {
                self.expect_lparen()?;
                old_new_references = self.find_old_new_references();
                let condition = self.parse_expr()?;
                self.expect_rparen()?;
                Some(condition)
            }
            false => None,
        };
        self.expect("execute")?;
        self.expect_one_of(&["function", "procedure"])?;
        let function = self.parse_function_name()?;
        self.expect_lparen()?;
        let args = match self.peek() {
            Token::RParen => Vec::new(),
            _ => self.parse_comma_list(Self::parse_trigger_argument)?,
        };
        self.expect_rparen()?;
        Ok(UtilityStatement::CreateTrigger(Box::new(CreateTrigger {
            or_replace,
            is_constraint,
            name,
            timing,
            events,
            relation,
            referenced_relation,
            deferrable: attributes.deferrable.unwrap_or(false),
            initially_deferred: attributes.initially_deferred.unwrap_or(false),
            transition_tables,
            for_each_row,
            condition,
            old_new_references,
            function,
            args,
        })))
    }

    /// Finds the references to NEW (true) and OLD (false) in the upcoming WHEN condition, with their byte offsets.
    fn find_old_new_references(&self) -> Vec<(bool, usize)> {
        let (mut rows, mut depth) = (Vec::new(), 0usize);
        for n in 0.. {
            match self.peek_nth(n) {
                Token::EOF => break,
                Token::LParen => depth += 1,
                Token::RParen if depth == 0 => break,
                Token::RParen => depth -= 1,
                _ => {}
            }
            if let Some(word @ ("old" | "new")) = self.peek_word_nth(n)
                && *self.peek_nth(n + 1) == Token::Period
            {
                rows.push((word == "new", self.peek_range_nth(n).start));
            }
        }
        rows
    }

    fn parse_trigger_event(&mut self) -> PgResult<TriggerEvent> {
        Ok(match self.expect_one_of(&["insert", "delete", "update", "truncate"])? {
            "insert" => TriggerEvent::Insert,
            "delete" => TriggerEvent::Delete,
            "truncate" => TriggerEvent::Truncate,
            _ if self.eat("of") => TriggerEvent::Update(self.parse_comma_list(Self::parse_col_id)?),
            _ => TriggerEvent::Update(Vec::new()),
        })
    }

    fn parse_transition_tables(&mut self) -> PgResult<Vec<TransitionTable>> {
        let mut tables = Vec::new();
        if !self.eat("referencing") {
            return Ok(tables);
        }
        while self.at_any(&["old", "new"]) {
            let is_new = self.expect_one_of(&["old", "new"])? == "new";
            let is_table = self.expect_one_of(&["table", "row"])? == "table";
            self.eat("as");
            tables.push(TransitionTable { is_new, has_table_keyword: is_table, name: self.parse_col_id()? });
        }
        if tables.is_empty() { self.fail_unexpected() } else { Ok(tables) }
    }

    /// Parses a trigger argument. A string, number or word is returned as text.
    fn parse_trigger_argument(&mut self) -> PgResult<String> {
        if self.peek_string().is_some() {
            return self.parse_string();
        }
        if let Token::Number(number, _) = self.peek() {
            let number = number.clone();
            self.advance();
            return Ok(number);
        }
        Ok(self.parse_col_label()?.name.to_string())
    }
}
