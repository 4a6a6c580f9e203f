//! Operator names and precedence (gram.y's precedence declarations).

use super::expr::ExprMode;
use crate::cursor::Cursor;
use crate::tree::OpName;
use redoubt_error::PgResult;
use redoubt_version::Behavior;
use sqlparser::tokenizer::Token;

/// Operator precedence, lowest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Precedence {
    Or,
    And,
    Not,
    Is,
    Comparison,
    /// The precedence of BETWEEN, IN, LIKE, ILIKE and SIMILAR TO.
    Between,
    /// The precedence of all operators that have no dedicated level.
    Operator,
    Additive,
    Multiplicative,
    Power,
    AtTimeZone,
    Collate,
    UnaryMinus,
    Typecast,
    /// The precedence of operands, which bind tighter than any operator.
    Primary,
}

impl Precedence {
    /// The next higher precedence, which is the minimum for the right operand of a left-associative operator.
    pub(crate) fn next_higher(self) -> Precedence {
        use Precedence::*;
        match self {
            Or => And,
            And => Not,
            Not => Is,
            Is => Comparison,
            Comparison => Between,
            Between => Operator,
            Operator => Additive,
            Additive => Multiplicative,
            Multiplicative => Power,
            Power => AtTimeZone,
            AtTimeZone => Collate,
            Collate => UnaryMinus,
            UnaryMinus => Typecast,
            Typecast | Primary => Primary,
        }
    }

    pub(crate) fn is_nonassociative(self) -> bool {
        matches!(self, Precedence::Is | Precedence::Comparison | Precedence::Between)
    }
}

/// Precedence of the next token, if it is an infix operator.
pub(crate) fn infix_precedence(c: &Cursor<'_>, mode: ExprMode) -> Option<Precedence> {
    let full = mode == ExprMode::Full;
    Some(match c.peek() {
        Token::Eq | Token::Lt | Token::Gt | Token::LtEq | Token::GtEq | Token::Neq => Precedence::Comparison,
        Token::Plus | Token::Minus => Precedence::Additive,
        Token::Mul | Token::Div | Token::Mod => Precedence::Multiplicative,
        Token::Caret => Precedence::Power,
        Token::DoubleColon => Precedence::Typecast,
        Token::CustomBinaryOperator(op) if op != ".." => Precedence::Operator,
        Token::Word(_) => match c.peek_word()? {
            "or" if full => Precedence::Or,
            "and" if full => Precedence::And,
            "is" => Precedence::Is,
            "isnull" | "notnull" if full => Precedence::Is,
            "between" | "in" | "like" | "ilike" if full => Precedence::Between,
            "similar" if full && c.at_nth(1, "to") => Precedence::Between,
            "not"
                if full
                    && matches!(
                        c.peek_word_nth(1),
                        Some("between" | "in" | "like" | "ilike" | "similar")
                    ) =>
            {
                Precedence::Between
            }
            "operator" if *c.peek_nth(1) == Token::LParen => Precedence::Operator,
            "at" if full && c.at_nth(1, "time") => Precedence::AtTimeZone,
            "at" if full && c.at_nth(1, "local") && Behavior::AtLocal.is_enabled() => Precedence::AtTimeZone,
            "collate" if full => Precedence::Collate,
            _ => return None,
        },
        _ => return None,
    })
}

impl Cursor<'_> {
    /// Returns the next token's symbol if it is an operator (gram.y's all_Op).
    fn peek_operator_symbol(&self) -> Option<&str> {
        Some(match self.peek() {
            Token::Eq => "=",
            Token::Lt => "<",
            Token::Gt => ">",
            Token::LtEq => "<=",
            Token::GtEq => ">=",
            Token::Neq => "<>",
            Token::Plus => "+",
            Token::Minus => "-",
            Token::Mul => "*",
            Token::Div => "/",
            Token::Mod => "%",
            Token::Caret => "^",
            Token::CustomBinaryOperator(op) if op != ".." => op,
            _ => return None,
        })
    }

    /// Parses `op` or `OPERATOR(schema.op)` (gram.y's qual_all_Op).
    pub(crate) fn parse_operator_name(&mut self) -> PgResult<OpName> {
        if self.eat("operator") {
            self.expect_lparen()?;
            let name = self.parse_any_operator()?;
            self.expect_rparen()?;
            return Ok(name);
        }
        self.parse_unqualified_operator()
    }

    /// Parses a possibly qualified operator such as `schema.op` (gram.y's any_operator).
    pub(crate) fn parse_any_operator(&mut self) -> PgResult<OpName> {
        let mut schema = Vec::new();
        while matches!(self.peek(), Token::Word(_)) {
            schema.push(self.parse_col_id()?);
            self.expect_token(&Token::Period)?;
        }
        let bare = self.parse_unqualified_operator()?;
        Ok(OpName { schema, symbol: bare.symbol })
    }

    fn parse_unqualified_operator(&mut self) -> PgResult<OpName> {
        match self.peek_operator_symbol().map(OpName::unqualified) {
            Some(name) => {
                self.advance();
                Ok(name)
            }
            None => self.fail_unexpected(),
        }
    }
}
