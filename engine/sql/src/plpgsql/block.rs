//! Parsing of PL/pgSQL blocks: options, labels, declarations and exception handlers.

use super::fragment::Terminator;
use super::tree::*;
use crate::cursor::Cursor;
use crate::tree::{Ident, ObjectName};
use redoubt_error::{PgError, PgResult, code};
use redoubt_version::Behavior;
use sqlparser::tokenizer::Token;

impl Cursor<'_> {
    /// Parses the `#option` lines at the beginning of a function body.
    pub(super) fn parse_body_options(&mut self) -> PgResult<Vec<BodyOption>> {
        let mut options = Vec::new();
        while matches!(self.peek(), Token::CustomBinaryOperator(op) if op == "#") {
            self.advance();
            let option = match self.expect_one_of(&["option", "print_strict_params", "variable_conflict"])? {
                "option" => {
                    self.expect("dump")?;
                    BodyOption::Dump
                }
                "print_strict_params" => {
                    BodyOption::PrintStrictParams(self.expect_one_of(&["on", "off"])? == "on")
                }
                _ => BodyOption::VariableConflict(
                    match self.expect_one_of(&["error", "use_variable", "use_column"])? {
                        "error" => VariableConflict::Error,
                        "use_variable" => VariableConflict::UseVariable,
                        _ => VariableConflict::UseColumn,
                    },
                ),
            };
            options.push(option);
        }
        Ok(options)
    }

    /// Parses the outermost block of a function body.
    pub(super) fn parse_outermost_block(&mut self) -> PgResult<Block> {
        let label = self.parse_block_label()?;
        self.parse_block(label)
    }

    /// Parses `<<label>>`, if one is next.
    pub(super) fn parse_block_label(&mut self) -> PgResult<Option<Ident>> {
        if !self.eat_operator("<<") {
            return Ok(None);
        }
        let label = self.parse_any_word()?;
        match self.eat_operator(">>") {
            true => Ok(Some(label)),
            false => self.fail_unexpected(),
        }
    }

    fn eat_operator(&mut self, symbol: &str) -> bool {
        let found = matches!(self.peek(), Token::CustomBinaryOperator(op) if op == symbol);
        if found {
            self.advance();
        }
        found
    }

    /// Parses a block after its label, up to but not including the semicolon.
    pub(super) fn parse_block(&mut self, label: Option<Ident>) -> PgResult<Block> {
        self.with_nesting(|c| {
            let line = c.line_number_at(c.pos());
            let declarations = c.parse_declarations()?;
            c.expect("begin")?;
            let body = c.parse_plpgsql_statements()?;
            let handlers = if c.eat("exception") { Some(c.parse_exception_handlers()?) } else { None };
            c.expect("end")?;
            c.parse_end_label(label.as_ref())?;
            Ok(Block { label, line, declarations, body, handlers })
        })
    }

    /// Parses the optional label after END, which must match the opening label.
    pub(super) fn parse_end_label(&mut self, label: Option<&Ident>) -> PgResult<()> {
        if matches!(self.peek(), Token::SemiColon | Token::EOF) {
            return Ok(());
        }
        let end = self.parse_any_word()?;
        let wrong = |message: String| Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(end.pos)));
        match label {
            None => wrong(format!("end label \"{}\" specified for unlabeled block", end.as_str())),
            Some(label) if label.name != end.name => wrong(format!(
                "end label \"{}\" differs from block's label \"{}\"",
                end.as_str(),
                label.as_str()
            )),
            Some(_) => Ok(()),
        }
    }

    fn parse_declarations(&mut self) -> PgResult<Vec<Declaration>> {
        let mut declarations: Vec<Declaration> = Vec::new();
        while self.eat("declare") {
            while !self.at("begin") && !self.at("declare") {
                if matches!(self.peek(), Token::CustomBinaryOperator(op) if op == "<<") {
                    let message = "block label must be placed before DECLARE, not after";
                    return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(self.pos())));
                }
                if let Token::Word(word) = self.peek()
                    && declarations.iter().any(|known| known.name.as_str() == word.value)
                {
                    return Err(self.error_near_next_token("duplicate declaration"));
                }
                declarations.push(self.parse_declaration()?);
            }
        }
        Ok(declarations)
    }

    fn parse_declaration(&mut self) -> PgResult<Declaration> {
        let line = self.line_number_at(self.pos());
        let name = self.parse_any_word()?;
        if self.eat("alias") {
            self.expect("for")?;
            let kind = DeclarationKind::Alias(self.parse_variable()?);
            self.expect_token(&Token::SemiColon)?;
            return Ok(Declaration { name, line, kind });
        }
        let no_scroll = self.at_seq(&["no", "scroll", "cursor"]);
        if no_scroll || self.at_seq(&["scroll", "cursor"]) || self.at("cursor") {
            return self.parse_cursor_declaration(name, line);
        }
        let constant = self.eat("constant");
        let data_type = self.parse_declared_type()?;
        let collation = if self.eat("collate") { Some(self.parse_any_name()?) } else { None };
        let not_null_pos = if self.at("not") { Some(self.pos()) } else { None };
        if not_null_pos.is_some() {
            self.expect_seq(&["not", "null"])?;
        }
        let default =
            match self.eat_token(&Token::Assignment) || self.eat_token(&Token::Eq) || self.eat("default") {
                true => Some(self.read_expr_fragment(&[Terminator::Semicolon], ";")?),
                false => None,
            };
        if let (Some(pos), None) = (not_null_pos, &default) {
            let message = format!(
                "variable \"{}\" must have a default value, since it's declared NOT NULL",
                name.as_str()
            );
            return Err(PgError::new(code::NULL_VALUE_NOT_ALLOWED, message).at(Some(pos)));
        }
        self.expect_token(&Token::SemiColon)?;
        let kind = DeclarationKind::Variable { constant, data_type, collation, not_null_pos, default };
        Ok(Declaration { name, line, kind })
    }

    fn parse_cursor_declaration(&mut self, name: Ident, line: u32) -> PgResult<Declaration> {
        let scroll = self.parse_scroll_option()?;
        self.expect("cursor")?;
        let mut parameters = Vec::new();
        if self.eat_token(&Token::LParen) {
            parameters = self.parse_comma_list(|c| Ok((c.parse_any_word()?, c.parse_declared_type()?)))?;
            self.expect_rparen()?;
        }
        if !self.eat("is") {
            self.expect("for")?;
        }
        let query = self.read_sql_fragment(&[Terminator::Semicolon], ";")?;
        self.expect_token(&Token::SemiColon)?;
        Ok(Declaration { name, line, kind: DeclarationKind::Cursor { scroll, parameters, query } })
    }

    /// Parses SCROLL (true) or NO SCROLL (false), if present.
    pub(super) fn parse_scroll_option(&mut self) -> PgResult<Option<bool>> {
        if self.eat("no") {
            self.expect("scroll")?;
            return Ok(Some(false));
        }
        Ok(self.eat("scroll").then_some(true))
    }

    fn parse_declared_type(&mut self) -> PgResult<DeclaredType> {
        if matches!(self.peek(), Token::SemiColon | Token::Assignment | Token::Eq | Token::EOF) {
            return Err(self.error_near_next_token("missing data type declaration"));
        }
        let mut words = 1;
        while *self.peek_nth(words) == Token::Period && matches!(self.peek_nth(words + 1), Token::Word(_)) {
            words += 2;
        }
        if *self.peek_nth(words) != Token::Mod {
            return self.parse_type_name().map(DeclaredType::Named);
        }
        let of_row = self.at_nth(words + 1, "rowtype");
        if !of_row && !self.at_nth(words + 1, "type") {
            return self.fail_unexpected_nth(words);
        }
        let mut parts = vec![self.parse_any_word()?];
        while self.eat_token(&Token::Period) {
            parts.push(self.parse_any_word()?);
        }
        self.advance();
        self.advance();
        let name = ObjectName { parts };
        let named = if of_row { DeclaredType::RowType(name) } else { DeclaredType::TypeOf(name) };
        if !Behavior::ArraysOfDeclaredTypes.is_enabled()
            || !self.eat("array") && *self.peek() != Token::LBracket
        {
            return Ok(named);
        }
        while self.eat_token(&Token::LBracket) {
            if *self.peek() != Token::RBracket {
                self.parse_integer()?;
            }
            self.expect_token(&Token::RBracket)?;
        }
        Ok(DeclaredType::ArrayOf(Box::new(named)))
    }

    fn parse_exception_handlers(&mut self) -> PgResult<Vec<Handler>> {
        let mut handlers = Vec::new();
        loop {
            self.expect("when")?;
            let mut conditions = vec![self.parse_error_condition()?];
            while self.eat("or") {
                conditions.push(self.parse_error_condition()?);
            }
            self.expect("then")?;
            handlers.push(Handler { conditions, body: self.parse_plpgsql_statements()? });
            if !self.at("when") {
                return Ok(handlers);
            }
        }
    }

    /// Parses an error condition: a condition name, or SQLSTATE followed by a code.
    pub(super) fn parse_error_condition(&mut self) -> PgResult<Condition> {
        if !self.eat("sqlstate") {
            return self.parse_any_word().map(Condition::Name);
        }
        let state = self.parse_string()?;
        if state.len() != 5 || !state.bytes().all(|b| b.is_ascii_digit() || b.is_ascii_uppercase()) {
            self.step_back();
            return Err(self.error_near_next_token("invalid SQLSTATE code"));
        }
        Ok(Condition::Code(state))
    }
}
