//! Expressions (a_expr, b_expr): operators by precedence.

use super::operator::{Precedence, infix_precedence};
use crate::cursor::{Cursor, MAX_EXPRESSION_DEPTH, stack_depth_error};
use crate::tree::*;
use redoubt_error::PgResult;
use sqlparser::tokenizer::Token;

/// The kind of expression allowed in the current context.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExprMode {
    /// Any expression (gram.y's a_expr).
    Full,
    /// An expression without AND, OR, NOT, IN, LIKE, BETWEEN, IS NULL, COLLATE or AT TIME ZONE (gram.y's b_expr).
    Restricted,
}

impl Cursor<'_> {
    /// Parses a general expression (gram.y's a_expr).
    pub(crate) fn parse_expr(&mut self) -> PgResult<Expr> {
        self.parse_expr_with_precedence(Precedence::Or, ExprMode::Full)
    }

    /// Parses a restricted expression (gram.y's b_expr).
    pub(crate) fn parse_restricted_expr(&mut self) -> PgResult<Expr> {
        self.parse_expr_with_precedence(Precedence::Or, ExprMode::Restricted)
    }

    /// Parses a comma-separated list of expressions.
    pub(crate) fn parse_expr_list(&mut self) -> PgResult<Vec<Expr>> {
        self.parse_comma_list(Self::parse_expr)
    }

    /// Parses an expression whose operators bind at least as tightly as `level`.
    pub(crate) fn parse_expr_with_precedence(&mut self, level: Precedence, mode: ExprMode) -> PgResult<Expr> {
        self.with_nesting(|c| {
            let before = std::mem::take(&mut c.deepest_subexpr_depth);
            let left = c.parse_prefix_expr(mode)?;
            c.deepest_subexpr_depth += 1;
            let expr = c.parse_infix_rest(left, level, mode)?;
            c.deepest_subexpr_depth = c.deepest_subexpr_depth.max(before);
            Ok(expr)
        })
    }

    /// Parses the rest of an expression whose first operand has been parsed. `self.deepest_subexpr_depth` is the height
    /// of that operand on entry, and of the whole expression on return.
    pub(crate) fn parse_infix_rest(
        &mut self,
        mut left: Expr,
        level: Precedence,
        mode: ExprMode,
    ) -> PgResult<Expr> {
        // Precedence of the last operator that ended in an operand: a second operator of the same non-associative level
        // may not follow it.
        let mut open: Option<Precedence> = None;
        while let Some(next) = infix_precedence(self, mode) {
            if next < level {
                break;
            }
            if open == Some(next) && next.is_nonassociative() {
                return self.fail_unexpected();
            }
            let flat = matches!(
                (next, &left),
                (Precedence::And, Expr::And { .. }) | (Precedence::Or, Expr::Or { .. })
            );
            let left_height = std::mem::take(&mut self.deepest_subexpr_depth);
            let is_open;
            (left, is_open) = self.parse_infix_expr(left, next, mode)?;
            self.deepest_subexpr_depth = match flat {
                true => left_height.max(self.deepest_subexpr_depth + 1),
                false => left_height.max(self.deepest_subexpr_depth) + 1,
            };
            if self.deepest_subexpr_depth > MAX_EXPRESSION_DEPTH {
                return Err(stack_depth_error());
            }
            open = is_open.then_some(next);
        }
        Ok(left)
    }

    fn parse_prefix_expr(&mut self, mode: ExprMode) -> PgResult<Expr> {
        let pos = self.pos();
        match self.peek() {
            Token::Minus => {
                self.advance();
                let arg = self.parse_expr_with_precedence(Precedence::UnaryMinus, mode)?;
                Ok(negate(arg, pos))
            }
            Token::Plus => {
                self.advance();
                let right = self.parse_expr_with_precedence(Precedence::UnaryMinus, mode)?;
                Ok(Expr::Op(Box::new(Op { name: OpName::unqualified("+"), left: None, right, pos })))
            }
            Token::CustomBinaryOperator(_) => {
                let name = self.parse_operator_name()?;
                let right = self.parse_expr_with_precedence(Precedence::Operator.next_higher(), mode)?;
                Ok(Expr::Op(Box::new(Op { name, left: None, right, pos })))
            }
            Token::Word(_) if self.at("operator") && *self.peek_nth(1) == Token::LParen => {
                let name = self.parse_operator_name()?;
                let right = self.parse_expr_with_precedence(Precedence::Operator.next_higher(), mode)?;
                Ok(Expr::Op(Box::new(Op { name, left: None, right, pos })))
            }
            Token::Word(_) if mode == ExprMode::Full && self.at("not") => {
                self.advance();
                let arg = self.parse_expr_with_precedence(Precedence::Not, mode)?;
                Ok(Expr::Not { arg: Box::new(arg), pos })
            }
            Token::Word(_) if mode == ExprMode::Full && self.at("default") => {
                self.advance();
                Ok(Expr::Default { pos })
            }
            _ => self.parse_primary(mode),
        }
    }

    /// Parses one operator after `left`, with the rest of its construct. Also returns whether the construct ends in an
    /// operand, as `a < b` does and `a IS NULL` does not. Associativity rules apply only if it does.
    fn parse_infix_expr(&mut self, left: Expr, level: Precedence, mode: ExprMode) -> PgResult<(Expr, bool)> {
        let pos = self.pos();
        match level {
            Precedence::Or | Precedence::And => {
                self.advance();
                let right = self.parse_expr_with_precedence(level.next_higher(), mode)?;
                Ok((make_and_or(level == Precedence::And, left, right, pos), true))
            }
            Precedence::Is => self.parse_is_test(left, pos, mode),
            Precedence::Between => self.parse_like_between_or_in(left, pos),
            Precedence::AtTimeZone => {
                if self.eat_seq(&["at", "local"]) {
                    return Ok((
                        Expr::Call(Box::new(FuncCall::in_pg_catalog("timezone", vec![left], pos))),
                        false,
                    ));
                }
                self.expect_seq(&["at", "time", "zone"])?;
                let zone = self.parse_expr_with_precedence(Precedence::AtTimeZone.next_higher(), mode)?;
                let call = FuncCall::in_pg_catalog("timezone", vec![zone, left], pos);
                Ok((Expr::Call(Box::new(call)), true))
            }
            Precedence::Collate => {
                self.advance();
                let collation = self.parse_any_name()?;
                Ok((Expr::Collate { arg: Box::new(left), collation, pos }, false))
            }
            Precedence::Typecast => {
                self.advance();
                let type_name = Box::new(self.parse_type_name()?);
                Ok((Expr::Cast { arg: Box::new(left), type_name, pos }, false))
            }
            _ => self.parse_binary_operator(left, level, pos, mode),
        }
    }

    fn parse_binary_operator(
        &mut self,
        left: Expr,
        level: Precedence,
        pos: usize,
        mode: ExprMode,
    ) -> PgResult<(Expr, bool)> {
        let name = self.parse_operator_name()?;
        if mode == ExprMode::Full && self.at_any(&["any", "some", "all"]) {
            return Ok((self.parse_any_or_all(left, name, pos)?, false));
        }
        let right = self.parse_expr_with_precedence(level.next_higher(), mode)?;
        Ok((Expr::Op(Box::new(Op { name, left: Some(left), right, pos })), true))
    }

    /// Parses `ANY (...)` or `ALL (...)` after `left op`.
    pub(super) fn parse_any_or_all(&mut self, left: Expr, name: OpName, pos: usize) -> PgResult<Expr> {
        let any = !self.at("all");
        self.advance();
        match self.parse_paren_contents(false)? {
            ParenContents::Query(query) => {
                let kind = if any {
                    SubLinkKind::Any { test: left, op: name, is_in: false }
                } else {
                    SubLinkKind::All { test: left, op: name }
                };
                Ok(Expr::SubLink(Box::new(SubLink { kind, query, pos })))
            }
            ParenContents::Expr(right) => {
                Ok(Expr::ScalarArrayOp(Box::new(ScalarArrayOp { name, left, right, any, pos })))
            }
            ParenContents::Row(_) => self.fail_unexpected(),
        }
    }

    /// Parses an IS test, ISNULL or NOTNULL after its operand.
    fn parse_is_test(&mut self, left: Expr, pos: usize, mode: ExprMode) -> PgResult<(Expr, bool)> {
        let arg = Box::new(left);
        if self.eat("isnull") {
            return Ok((Expr::IsNull { arg, negated: false, pos }, false));
        }
        if self.eat("notnull") {
            return Ok((Expr::IsNull { arg, negated: true, pos }, false));
        }
        self.expect("is")?;
        let negated = self.eat("not");
        if self.eat("distinct") {
            self.expect("from")?;
            let right = Box::new(self.parse_expr_with_precedence(Precedence::Is.next_higher(), mode)?);
            return Ok((Expr::Distinct { left: arg, right, negated, pos }, true));
        }
        if mode == ExprMode::Restricted {
            return self.fail_unexpected();
        }
        let test = |value| Expr::BooleanTest { arg: arg.clone(), value, negated, pos };
        let expr = match self.peek_word() {
            Some("null") => Expr::IsNull { arg, negated, pos },
            Some("true") => test(Some(true)),
            Some("false") => test(Some(false)),
            Some("unknown") => test(None),
            Some("nfc" | "nfd" | "nfkc" | "nfkd" | "normalized") => {
                return self.parse_is_normalized(*arg, negated, pos);
            }
            Some("json") if redoubt_version::Behavior::SqlJson.is_enabled() => {
                return Ok((self.parse_json_predicate(*arg, negated)?, false));
            }
            Some("document") => {
                let test = super::special::make_pg_catalog_call("xmlisdocument", vec![*arg], pos);
                if negated { Expr::Not { arg: test.into(), pos } } else { test }
            }
            _ => return self.fail_unexpected(),
        };
        self.advance();
        Ok((expr, false))
    }

    fn parse_is_normalized(&mut self, arg: Expr, negated: bool, pos: usize) -> PgResult<(Expr, bool)> {
        let mut args = vec![arg];
        if !self.at("normalized") {
            args.push(self.parse_normal_form()?);
        }
        self.expect("normalized")?;
        let call = Expr::Call(Box::new(FuncCall::in_pg_catalog("is_normalized", args, pos)));
        Ok((if negated { Expr::Not { arg: Box::new(call), pos } } else { call }, false))
    }

    /// Parses LIKE, ILIKE, SIMILAR TO, BETWEEN or IN, each optionally preceded by NOT.
    fn parse_like_between_or_in(&mut self, left: Expr, pos: usize) -> PgResult<(Expr, bool)> {
        let negated = self.eat("not");
        let keyword = self.expect_one_of(&["like", "ilike", "similar", "between", "in"])?;
        match keyword {
            "between" => self.parse_between(left, negated, pos),
            "in" => self.parse_in_list(left, negated, pos),
            "similar" => {
                self.expect("to")?;
                self.parse_pattern_match(left, LikeKind::Similar, negated, pos)
            }
            like => {
                let kind = if like == "like" { LikeKind::Like } else { LikeKind::ILike };
                if self.at_any(&["any", "some", "all"]) {
                    let symbol = match (kind, negated) {
                        (LikeKind::Like, false) => "~~",
                        (LikeKind::Like, true) => "!~~",
                        (_, false) => "~~*",
                        (_, true) => "!~~*",
                    };
                    return Ok((self.parse_any_or_all(left, OpName::unqualified(symbol), pos)?, false));
                }
                self.parse_pattern_match(left, kind, negated, pos)
            }
        }
    }

    fn parse_pattern_match(
        &mut self,
        arg: Expr,
        kind: LikeKind,
        negated: bool,
        pos: usize,
    ) -> PgResult<(Expr, bool)> {
        let pattern = self.parse_expr_with_precedence(Precedence::Between.next_higher(), ExprMode::Full)?;
        let escape = match self.eat("escape") {
            true => Some(self.parse_expr_with_precedence(Precedence::Between.next_higher(), ExprMode::Full)?),
            false => None,
        };
        Ok((Expr::Like(Box::new(Like { kind, negated, arg, pattern, escape, pos })), true))
    }

    fn parse_between(&mut self, arg: Expr, negated: bool, pos: usize) -> PgResult<(Expr, bool)> {
        let symmetric = self.eat("symmetric");
        if !symmetric {
            self.eat("asymmetric");
        }
        let low = self.parse_restricted_expr()?;
        self.expect("and")?;
        let high = self.parse_expr_with_precedence(Precedence::Between.next_higher(), ExprMode::Full)?;
        Ok((Expr::Between(Box::new(Between { arg, low, high, negated, symmetric, pos })), true))
    }

    fn parse_in_list(&mut self, left: Expr, negated: bool, pos: usize) -> PgResult<(Expr, bool)> {
        let list = match self.parse_parenthesized()? {
            ParenContents::Query(query) => {
                let kind = SubLinkKind::Any { test: left, op: OpName::unqualified("="), is_in: true };
                let link = Expr::SubLink(Box::new(SubLink { kind, query, pos }));
                return Ok((if negated { Expr::Not { arg: Box::new(link), pos } } else { link }, false));
            }
            ParenContents::Expr(item) => vec![item],
            ParenContents::Row(items) => items,
        };
        Ok((Expr::In { arg: Box::new(left), list, negated, pos }, false))
    }
}

/// The contents of a pair of parentheses.
pub(crate) enum ParenContents {
    Query(Query),
    Expr(Expr),
    /// A list of two or more expressions.
    Row(Vec<Expr>),
}

/// Builds `left AND right` or `left OR right`, flattened on the left as in PostgreSQL's grammar.
fn make_and_or(is_and: bool, left: Expr, right: Expr, pos: usize) -> Expr {
    match (is_and, left) {
        (true, Expr::And { mut args, pos }) => {
            args.push(right);
            Expr::And { args, pos }
        }
        (false, Expr::Or { mut args, pos }) => {
            args.push(right);
            Expr::Or { args, pos }
        }
        (true, left) => Expr::And { args: vec![left, right], pos },
        (false, left) => Expr::Or { args: vec![left, right], pos },
    }
}

/// Applies unary minus, folding it into the operand if that is a numeric literal.
fn negate(arg: Expr, pos: usize) -> Expr {
    match arg {
        Expr::Literal { value: Literal::Integer(i), .. } if i != i32::MIN => {
            Expr::Literal { value: Literal::Integer(-i), pos }
        }
        Expr::Literal { value: Literal::Number(n), .. } => {
            let text = match n.strip_prefix('-') {
                Some(positive) => positive.to_string(),
                None => format!("-{n}"),
            };
            Expr::Literal { value: Literal::Number(text.into()), pos }
        }
        right => Expr::Op(Box::new(Op { name: OpName::unqualified("-"), left: None, right, pos })),
    }
}
