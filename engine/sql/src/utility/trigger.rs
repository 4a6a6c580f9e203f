//! CREATE TRIGGER.

use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::PgResult;
use sqlparser::tokenizer::Token;

impl Cursor<'_> {
    pub(super) fn create_trigger(&mut self, or_replace: bool) -> PgResult<UtilityStatement> {
        let is_constraint = self.eat("constraint");
        self.expect("trigger")?;
        let name = self.col_id()?;
        let timing = match self.expect_one(&["before", "after", "instead"])? {
            "before" => TriggerTiming::Before,
            "after" => TriggerTiming::After,
            _ => {
                self.expect("of")?;
                TriggerTiming::InsteadOf
            }
        };
        let mut events: Vec<TriggerEvent> = Vec::new();
        loop {
            let event = self.trigger_event()?;
            let same = |known: &TriggerEvent| std::mem::discriminant(known) == std::mem::discriminant(&event);
            if events.iter().any(same) {
                return Err(self.error_near("duplicate trigger events specified"));
            }
            events.push(event);
            if !self.eat("or") {
                break;
            }
        }
        self.expect("on")?;
        let relation = self.qualified_name()?;
        let referenced = if is_constraint && self.eat("from") { Some(self.qualified_name()?) } else { None };
        let attributes = if is_constraint { self.trigger_attributes()? } else { Default::default() };
        let transitions = self.transition_tables()?;
        let mut for_each_row = false;
        if self.eat("for") {
            self.eat("each");
            for_each_row = self.expect_one(&["row", "statement"])? == "row";
        }
        let mut row_references = Vec::new();
        let condition = match self.eat("when") {
            true => {
                self.expect_lparen()?;
                row_references = self.find_row_references();
                let condition = self.expr()?;
                self.expect_rparen()?;
                Some(condition)
            }
            false => None,
        };
        self.expect("execute")?;
        self.expect_one(&["function", "procedure"])?;
        let function = self.function_name()?;
        self.expect_lparen()?;
        let args = match self.peek() {
            Token::RParen => Vec::new(),
            _ => self.comma_list(Self::trigger_argument)?,
        };
        self.expect_rparen()?;
        Ok(UtilityStatement::CreateTrigger(Box::new(CreateTrigger {
            or_replace,
            is_constraint,
            name,
            timing,
            events,
            relation,
            referenced,
            deferrable: attributes.deferrable.unwrap_or(false),
            initially_deferred: attributes.initially_deferred.unwrap_or(false),
            transitions,
            for_each_row,
            condition,
            row_references,
            function,
            args,
        })))
    }

    /// Finds the references to NEW (true) and OLD (false) in the upcoming WHEN condition, with their byte offsets.
    fn find_row_references(&self) -> Vec<(bool, usize)> {
        let (mut rows, mut depth) = (Vec::new(), 0usize);
        for n in 0.. {
            match self.peek_nth(n) {
                Token::EOF => break,
                Token::LParen => depth += 1,
                Token::RParen if depth == 0 => break,
                Token::RParen => depth -= 1,
                _ => {}
            }
            if let Some(word @ ("old" | "new")) = self.word_nth(n)
                && *self.peek_nth(n + 1) == Token::Period
            {
                rows.push((word == "new", self.range_nth(n).start));
            }
        }
        rows
    }

    fn trigger_event(&mut self) -> PgResult<TriggerEvent> {
        Ok(match self.expect_one(&["insert", "delete", "update", "truncate"])? {
            "insert" => TriggerEvent::Insert,
            "delete" => TriggerEvent::Delete,
            "truncate" => TriggerEvent::Truncate,
            _ if self.eat("of") => TriggerEvent::Update(self.comma_list(Self::col_id)?),
            _ => TriggerEvent::Update(Vec::new()),
        })
    }

    fn transition_tables(&mut self) -> PgResult<Vec<TransitionTable>> {
        let mut tables = Vec::new();
        if !self.eat("referencing") {
            return Ok(tables);
        }
        while self.at_any(&["old", "new"]) {
            let is_new = self.expect_one(&["old", "new"])? == "new";
            let is_table = self.expect_one(&["table", "row"])? == "table";
            self.eat("as");
            tables.push(TransitionTable { is_new, is_table, name: self.col_id()? });
        }
        if tables.is_empty() { self.unexpected() } else { Ok(tables) }
    }

    /// Parses a trigger argument. A string, number or word is returned as text.
    fn trigger_argument(&mut self) -> PgResult<String> {
        if self.peek_string().is_some() {
            return self.string();
        }
        if let Token::Number(number, _) = self.peek() {
            let number = number.clone();
            self.advance();
            return Ok(number);
        }
        Ok(self.col_label()?.name.to_string())
    }
}
