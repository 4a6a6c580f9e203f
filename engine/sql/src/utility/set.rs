//! SET, RESET, SHOW.

use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::{PgError, PgResult, code};
use sqlparser::tokenizer::Token;

impl Cursor<'_> {
    pub(super) fn parse_set_statement(&mut self) -> PgResult<UtilityStatement> {
        self.expect("set")?;
        if self.at("constraints") && !matches!(self.peek_nth(1), Token::Eq) && !self.at_nth(1, "to") {
            return self.parse_set_constraints();
        }
        // LOCAL or SESSION is the name of a setting if TO or = follows.
        let is_name = matches!(self.peek_nth(1), Token::Eq) || self.at_nth(1, "to");
        let local = self.at("local") && !is_name;
        let session = self.at("session")
            && !is_name
            && !matches!(self.peek_word_nth(1), Some("authorization" | "characteristics"));
        if local || session {
            self.advance();
        }
        let action = if self.eat_seq(&["session", "characteristics"]) {
            self.expect_seq(&["as", "transaction"])?;
            SetAction::SessionCharacteristics(self.parse_transaction_modes()?)
        } else if self.at("transaction") && !matches!(self.peek_nth(1), Token::Eq) && !self.at_nth(1, "to") {
            self.advance();
            match self.eat("snapshot") {
                true => SetAction::TransactionSnapshot(self.parse_string()?),
                false => SetAction::Transaction(self.parse_transaction_modes()?),
            }
        } else {
            self.parse_set_name_and_value()?
        };
        Ok(UtilityStatement::Set(SetStatement { local, action }))
    }

    /// Parses the setting and value after SET. Also used by CREATE FUNCTION and ALTER ROLE.
    pub(super) fn parse_set_name_and_value(&mut self) -> PgResult<SetAction> {
        let plain = matches!(self.peek_nth(1), Token::Eq | Token::Period) || self.at_nth(1, "to");
        if !plain && let Some(action) = self.parse_special_set_form()? {
            return Ok(action);
        }
        let name = self.parse_setting_name()?;
        if self.eat_phrase_if_started(&["from", "current"])? {
            return Ok(SetAction::FromCurrent { name });
        }
        if !self.eat("to") {
            self.expect_token(&Token::Eq)?;
        }
        if self.eat("default") {
            return Ok(SetAction::Default { name });
        }
        let values = self.parse_comma_list(Self::parse_setting_value)?;
        Ok(SetAction::Value { name, values })
    }

    /// Parses the special forms, such as SET TIME ZONE, that do not use the setting's name.
    fn parse_special_set_form(&mut self) -> PgResult<Option<SetAction>> {
        let one = |name: &str, value: String| {
            Ok(Some(SetAction::Value { name: name.into(), values: vec![SetValue::String(value)] }))
        };
        let pos = self.pos();
        match self.peek_word() {
            Some("time") => {
                self.expect_seq(&["time", "zone"])?;
                self.parse_time_zone().map(Some)
            }
            Some("catalog") => {
                self.advance();
                self.parse_string()?;
                let error = PgError::new(code::FEATURE_NOT_SUPPORTED, "current database cannot be changed");
                Err(error.at(Some(pos)))
            }
            Some("schema") => {
                self.advance();
                one("search_path", self.parse_string()?)
            }
            Some("names") => {
                self.advance();
                if self.eat("default") || self.peek_string().is_none() {
                    return Ok(Some(SetAction::Default { name: "client_encoding".into() }));
                }
                one("client_encoding", self.parse_string()?)
            }
            Some("role") => {
                self.advance();
                let value = self.parse_word_or_string()?;
                one("role", value)
            }
            Some("session") => {
                self.expect_seq(&["session", "authorization"])?;
                if self.eat("default") {
                    return Ok(Some(SetAction::Default { name: "session_authorization".into() }));
                }
                let value = self.parse_word_or_string()?;
                one("session_authorization", value)
            }
            Some("xml") => {
                self.expect_seq(&["xml", "option"])?;
                one("xmloption", self.expect_one_of(&["document", "content"])?.to_uppercase())
            }
            _ => Ok(None),
        }
    }

    fn parse_word_or_string(&mut self) -> PgResult<String> {
        match self.peek_string() {
            Some(_) => self.parse_string(),
            None => Ok(self.parse_non_reserved_word()?.name.to_string()),
        }
    }

    /// Parses a possibly dotted setting name: `a.b.c`.
    pub(super) fn parse_setting_name(&mut self) -> PgResult<String> {
        let mut name = self.parse_col_id()?.name.to_string();
        while self.eat_token(&Token::Period) {
            name.push('.');
            name.push_str(self.parse_col_id()?.as_str());
        }
        Ok(name)
    }

    fn parse_setting_value(&mut self) -> PgResult<SetValue> {
        match self.peek() {
            Token::Number(..) | Token::Plus | Token::Minus => {
                let text = self.parse_numeric_only()?;
                Ok(match text.parse() {
                    Ok(i) => SetValue::Integer(i),
                    Err(_) => SetValue::Number(text),
                })
            }
            _ => Ok(SetValue::String(self.parse_boolean_or_string()?)),
        }
    }

    fn parse_time_zone(&mut self) -> PgResult<SetAction> {
        let name = "timezone".to_string();
        if self.at_any(&["default", "local"]) {
            self.advance();
            return Ok(SetAction::Default { name });
        }
        let value = match self.peek() {
            Token::Number(..) | Token::Plus | Token::Minus => self.parse_setting_value()?,
            _ if self.at("interval") => match self.parse_typed_literal()? {
                Some(Expr::Cast { arg, type_name, .. }) => match *arg {
                    Expr::Literal { value: Literal::String(text), .. } => {
                        SetValue::Interval { type_name: *type_name, text: text.to_string() }
                    }
                    _ => return self.fail_unexpected(),
                },
                _ => return self.fail_unexpected_nth(1),
            },
            _ if self.peek_string().is_some() => SetValue::String(self.parse_string()?),
            _ => SetValue::String(self.parse_col_id()?.name.to_string()),
        };
        Ok(SetAction::Value { name, values: vec![value] })
    }

    fn parse_set_constraints(&mut self) -> PgResult<UtilityStatement> {
        self.expect("constraints")?;
        let names = match self.eat("all") {
            true => Vec::new(),
            false => self.parse_comma_list(Self::parse_qualified_name)?,
        };
        let deferred = self.expect_one_of(&["deferred", "immediate"])? == "deferred";
        Ok(UtilityStatement::SetConstraints { names, deferred })
    }

    pub(super) fn parse_reset(&mut self) -> PgResult<UtilityStatement> {
        let action = self.parse_reset_action()?;
        Ok(UtilityStatement::Set(SetStatement { local: false, action }))
    }

    /// Parses a RESET clause, either as a statement or inside ALTER ROLE or ALTER DATABASE.
    pub(super) fn parse_reset_action(&mut self) -> PgResult<SetAction> {
        self.expect("reset")?;
        if self.eat("all") {
            return Ok(SetAction::ResetAll);
        }
        Ok(SetAction::Reset { name: self.parse_show_or_reset_name()? })
    }

    /// Parses the SET or RESET clause of ALTER ROLE or ALTER DATABASE.
    pub(super) fn parse_set_or_reset(&mut self) -> PgResult<SetStatement> {
        if self.at("reset") {
            return Ok(SetStatement { local: false, action: self.parse_reset_action()? });
        }
        self.expect("set")?;
        let action = match self.at("transaction") {
            true => {
                self.advance();
                SetAction::Transaction(self.parse_transaction_modes()?)
            }
            false => self.parse_set_name_and_value()?,
        };
        Ok(SetStatement { local: false, action })
    }

    /// Parses the setting name of SHOW or RESET, including special forms such as TIME ZONE.
    fn parse_show_or_reset_name(&mut self) -> PgResult<String> {
        if self.eat_phrase_if_started(&["time", "zone"])? {
            return Ok("timezone".into());
        }
        if self.eat_phrase_if_started(&["transaction", "isolation", "level"])? {
            return Ok("transaction_isolation".into());
        }
        if self.eat_seq(&["session", "authorization"]) {
            return Ok("session_authorization".into());
        }
        self.parse_setting_name()
    }

    pub(super) fn parse_show(&mut self) -> PgResult<UtilityStatement> {
        self.expect("show")?;
        let name = match self.eat("all") {
            true => None,
            false => Some(self.parse_show_or_reset_name()?),
        };
        Ok(UtilityStatement::Show { name })
    }
}
