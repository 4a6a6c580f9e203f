//! EXPLAIN, PREPARE, EXECUTE, DEALLOCATE, and cursors.

use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::{PgError, PgResult};
use sqlparser::tokenizer::Token;

impl Cursor<'_> {
    pub(super) fn parse_explain(&mut self) -> PgResult<UtilityStatement> {
        self.expect("explain")?;
        let mut options = Vec::new();
        // Two parentheses can only open a query.
        if *self.peek() == Token::LParen && *self.peek_nth(1) != Token::LParen && !self.at_query() {
            options = self.parse_utility_options()?;
        } else {
            for words in [["analyze", "analyse"], ["verbose", "verbose"]] {
                let pos = self.pos();
                if self.at_any(&words) {
                    self.advance();
                    options.push(Self::make_option(words[0], None, pos));
                }
            }
        }
        let start = self.pos();
        let kind = self.parse_explainable_statement()?;
        let statement =
            Box::new(Statement { text_range: start..self.last_token_end(), kind, notices: Vec::new() });
        Ok(UtilityStatement::Explain(Explain { options, statement }))
    }

    /// Parses the statement under EXPLAIN (ExplainableStmt).
    fn parse_explainable_statement(&mut self) -> PgResult<StatementKind> {
        let known = ["select", "values", "table", "with", "insert", "update", "delete", "merge", "declare"];
        let known = self.at_any(&known)
            || *self.peek() == Token::LParen
            || self.at_any(&["create", "refresh", "execute"]);
        if !known {
            return self.fail_unexpected();
        }
        Ok(self.parse_statement()?.kind)
    }

    pub(super) fn parse_prepare(&mut self) -> PgResult<UtilityStatement> {
        self.expect("prepare")?;
        if self.at("transaction") && self.at_string_nth(1) {
            self.advance();
            let gid = self.parse_string()?;
            return Ok(UtilityStatement::Transaction(TransactionStatement::PrepareTransaction(gid)));
        }
        let name = self.parse_col_id()?;
        let types = match self.eat_token(&Token::LParen) {
            true => {
                let types = self.parse_comma_list(Self::parse_type_name)?;
                self.expect_rparen()?;
                types
            }
            false => Vec::new(),
        };
        self.expect("as")?;
        let start = self.pos();
        let dml = self.parse_dml_statement()?;
        let kind = self.convert_select_into(dml, start);
        let statement =
            Box::new(Statement { text_range: start..self.last_token_end(), kind, notices: Vec::new() });
        Ok(UtilityStatement::Prepare { name, types, statement })
    }

    pub(super) fn parse_execute_statement(&mut self) -> PgResult<UtilityStatement> {
        self.parse_execute().map(UtilityStatement::Execute)
    }

    pub(super) fn parse_execute(&mut self) -> PgResult<Execute> {
        self.expect("execute")?;
        let name = self.parse_col_id()?;
        let params = match self.eat_token(&Token::LParen) {
            true => {
                let params = self.parse_expr_list()?;
                self.expect_rparen()?;
                params
            }
            false => Vec::new(),
        };
        Ok(Execute { name, params })
    }

    pub(super) fn parse_deallocate(&mut self) -> PgResult<UtilityStatement> {
        self.expect("deallocate")?;
        // PREPARE is a noise word here, unless it is the statement's name.
        if self.at("prepare") && (self.is_col_id_at_offset(1) || self.at_nth(1, "all")) {
            self.advance();
        }
        let name = if self.eat("all") { None } else { Some(self.parse_col_id()?) };
        Ok(UtilityStatement::Deallocate { name })
    }

    pub(super) fn parse_declare(&mut self) -> PgResult<UtilityStatement> {
        self.expect("declare")?;
        let name = self.parse_col_id()?;
        let (mut binary, mut scroll, mut insensitive) = (false, None, None);
        loop {
            match self.expect_one_of(&["binary", "insensitive", "asensitive", "scroll", "no", "cursor"])? {
                "binary" => binary = true,
                "insensitive" => insensitive = Some(true),
                "asensitive" => insensitive = Some(false),
                "scroll" => scroll = Some(true),
                "no" => {
                    self.expect("scroll")?;
                    scroll = Some(false);
                }
                _ => break,
            }
        }
        let hold = if self.eat_phrase_if_started(&["with", "hold"])? {
            true
        } else {
            self.eat_phrase_if_started(&["without", "hold"])?;
            false
        };
        self.expect("for")?;
        let start = self.pos();
        let query = Box::new(self.parse_query()?);
        let query_range = start..self.last_token_end();
        Ok(UtilityStatement::DeclareCursor(DeclareCursor {
            name,
            binary,
            scroll,
            insensitive,
            hold,
            query,
            query_range,
        }))
    }

    pub(super) fn parse_close(&mut self) -> PgResult<UtilityStatement> {
        self.expect("close")?;
        let name = if self.eat("all") { None } else { Some(self.parse_col_id()?) };
        Ok(UtilityStatement::ClosePortal { name })
    }

    pub(super) fn parse_fetch(&mut self) -> PgResult<UtilityStatement> {
        let is_move = self.expect_one_of(&["fetch", "move"])? == "move";
        let direction = self.parse_fetch_direction()?;
        if self.at_any(&["from", "in"]) {
            self.advance();
        }
        let cursor = self.parse_col_id()?;
        Ok(UtilityStatement::Fetch(Fetch { is_move, direction, cursor }))
    }

    fn parse_fetch_direction(&mut self) -> PgResult<FetchDirection> {
        use FetchDirection::*;
        // A direction keyword with nothing after it is the cursor's name.
        let is_name = self.at_col_id() && matches!(self.peek_nth(1), Token::EOF | Token::SemiColon);
        if is_name {
            return Ok(Forward(1));
        }
        let word = ["next", "prior", "first", "last", "absolute", "relative", "forward", "backward", "all"]
            .into_iter()
            .find(|w| self.at(w));
        let Some(word) = word else {
            return match self.peek() {
                Token::Number(..) | Token::Plus | Token::Minus => {
                    Ok(Forward(i64::from(self.parse_signed_integer()?)))
                }
                _ => Ok(Forward(1)),
            };
        };
        self.advance();
        Ok(match word {
            "next" => Forward(1),
            "prior" => Backward(1),
            "first" => Absolute(1),
            "last" => Absolute(-1),
            "absolute" => Absolute(i64::from(self.parse_signed_integer()?)),
            "relative" => Relative(i64::from(self.parse_signed_integer()?)),
            "all" => Forward(i64::MAX),
            _ => {
                let all = self.eat("all");
                let count = match self.peek() {
                    _ if all => i64::MAX,
                    Token::Number(..) | Token::Plus | Token::Minus => i64::from(self.parse_signed_integer()?),
                    _ => 1,
                };
                if word == "forward" { Forward(count) } else { Backward(count) }
            }
        })
    }

    pub(super) fn parse_do_block(&mut self) -> PgResult<UtilityStatement> {
        self.expect("do")?;
        let (mut language, mut body) = (None, None);
        loop {
            let pos = self.pos();
            if self.eat("language") {
                language = Some(match self.peek_string().map(str::to_string) {
                    Some(name) => {
                        self.advance();
                        Ident { name: name.into(), pos }
                    }
                    None => self.parse_non_reserved_word()?,
                });
            } else if self.peek_string().is_some() {
                let text = self.parse_string()?;
                let begins = super::routine::literal_contents_offset(&self.text[pos..], &text);
                body = Some((text, begins.map(|offset| pos + offset)));
            } else if body.is_none() && language.is_none() {
                return self.fail_unexpected();
            } else {
                break;
            }
        }
        match body {
            Some((body, body_offset)) => Ok(UtilityStatement::Do { language, body, body_offset }),
            None => Err(PgError::new(redoubt_error::code::SYNTAX_ERROR, "no inline code specified")),
        }
    }

    pub(super) fn parse_call_statement(&mut self) -> PgResult<UtilityStatement> {
        self.expect("call")?;
        let name = self.parse_function_name()?;
        let call = self.parse_func_application(name)?;
        Ok(UtilityStatement::Call(Box::new(call)))
    }
}
