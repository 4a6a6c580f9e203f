//! Sequence options.

use crate::cursor::Cursor;
use crate::tree::*;
use redoubt_error::PgResult;
use sqlparser::tokenizer::Token;

const SEQUENCE_OPTION_KEYWORDS: &[&str] = &[
    "as",
    "cache",
    "cycle",
    "no",
    "increment",
    "maxvalue",
    "minvalue",
    "owned",
    "sequence",
    "start",
    "restart",
];

impl Cursor<'_> {
    /// Parses zero or more sequence options.
    pub(super) fn parse_sequence_options(&mut self) -> PgResult<Vec<SequenceOption>> {
        let mut options = Vec::new();
        while self.at_any(SEQUENCE_OPTION_KEYWORDS) {
            options.push(self.parse_sequence_option()?);
        }
        Ok(options)
    }

    /// Parses a parenthesized list of sequence options, if a parenthesis is next.
    pub(super) fn parse_parenthesized_sequence_options(&mut self) -> PgResult<Vec<SequenceOption>> {
        if !self.eat_token(&Token::LParen) {
            return Ok(Vec::new());
        }
        let options = self.parse_sequence_options()?;
        if options.is_empty() {
            return self.fail_unexpected();
        }
        self.expect_rparen()?;
        Ok(options)
    }

    pub(super) fn parse_sequence_option(&mut self) -> PgResult<SequenceOption> {
        use SequenceOptionKind as K;
        let pos = self.pos();
        let kind = match self.expect_one_of(&[
            "as",
            "cache",
            "cycle",
            "no",
            "increment",
            "maxvalue",
            "minvalue",
            "owned",
            "sequence",
            "start",
            "restart",
        ])? {
            "as" => K::As(self.parse_type_name()?),
            "cache" => K::Cache(self.parse_numeric_only()?),
            "cycle" => K::Cycle(true),
            "no" => match self.expect_one_of(&["maxvalue", "minvalue", "cycle"])? {
                "maxvalue" => K::MaxValue(None),
                "minvalue" => K::MinValue(None),
                _ => K::Cycle(false),
            },
            "increment" => {
                self.eat("by");
                K::Increment(self.parse_numeric_only()?)
            }
            "maxvalue" => K::MaxValue(Some(self.parse_numeric_only()?)),
            "minvalue" => K::MinValue(Some(self.parse_numeric_only()?)),
            "owned" => {
                self.expect("by")?;
                match self.at("none") {
                    true => K::OwnedBy(ObjectName { parts: vec![self.parse_col_label()?] }),
                    false => K::OwnedBy(self.parse_any_name()?),
                }
            }
            "sequence" => {
                self.expect("name")?;
                K::SequenceName(self.parse_any_name()?)
            }
            "start" => {
                self.eat("with");
                K::Start(self.parse_numeric_only()?)
            }
            _ => {
                let with = self.eat("with");
                let number = matches!(self.peek(), Token::Number(..) | Token::Plus | Token::Minus);
                K::Restart(if with || number { Some(self.parse_numeric_only()?) } else { None })
            }
        };
        Ok(SequenceOption { kind, pos })
    }
}
