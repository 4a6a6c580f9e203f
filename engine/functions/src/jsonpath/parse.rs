//! The grammar of `jsonpath` (PostgreSQL's `jsonpath_gram.y`), by recursive descent.

mod accessors;

use crate::io::invalid_syntax_error;
use crate::json::parse::stack_depth_error;
use crate::jsonpath::lex::{Lexeme, Lexer, Token, invalid_input_error, syntax_error_at};
use crate::jsonpath::{BinaryOp, JsonPath, RegexFlags, Step, StepChain, UnaryOp, with_stack_reserve};
use redoubt_error::{PgError, PgResult, code};

/// How deeply filters, subscripts, signs and predicates may nest. Parentheses that only group do not count, because
/// printing adds some, and a printed path must parse again.
const MAX_LEVELS: usize = 1000;
/// The maximum number of operators. A chain of operators produces a tree as deep as the chain is long.
const MAX_OPERATORS: usize = 10_000;
/// How deeply the text may nest, with all parentheses. No path within the other limits is printed deeper.
const MAX_TEXT_DEPTH: usize = 4 * MAX_LEVELS + MAX_OPERATORS;

/// Parses a path.
///
/// # Errors
/// `42601` and `22P02` for malformed text, with PostgreSQL's messages.
pub(crate) fn parse(text: &str) -> PgResult<JsonPath> {
    let mut parser = Parser {
        lexer: Lexer::new(text),
        lookahead: Lexeme { token: Token::End, error_text: String::new() },
        text_depth: 0,
        levels: 0,
        operator_count: 0,
        has_keyvalue: false,
    };
    parser.advance()?;
    let is_lax = match parser.peek_keyword() {
        Some("strict") => {
            parser.advance()?;
            false
        }
        Some("lax") => {
            parser.advance()?;
            true
        }
        _ => true,
    };
    if parser.lookahead.token == Token::End && text.trim_matches([' ', '\t', '\n', '\r', '\u{c}']).is_empty()
    {
        return Err(invalid_syntax_error("jsonpath", text));
    }
    let expr = parser.parse_or()?.chain;
    if parser.lookahead.token != Token::End {
        return Err(parser.unexpected_token_error());
    }
    check_current_and_last_usage(&expr, 0, false)?;
    Ok(JsonPath { is_lax, has_keyvalue: parser.has_keyvalue, expr })
}

/// A parsed expression, and whether it is a predicate. PostgreSQL's grammar distinguishes predicates from values.
struct ParsedExpr {
    chain: StepChain,
    is_predicate: bool,
}

fn value_expr(step: Step) -> ParsedExpr {
    ParsedExpr { chain: StepChain(vec![step]), is_predicate: false }
}

fn predicate_expr(step: Step) -> ParsedExpr {
    ParsedExpr { chain: StepChain(vec![step]), is_predicate: true }
}

struct Parser<'a> {
    lexer: Lexer<'a>,
    lookahead: Lexeme,
    text_depth: usize,
    /// The most levels that any finished part of the current nested expression has.
    levels: usize,
    operator_count: usize,
    has_keyvalue: bool,
}

/// The keywords. The flag is `true` for those that are recognized only in lower case.
const KEYWORDS: [(&str, bool); 21] = [
    ("is", false),
    ("to", false),
    ("abs", false),
    ("lax", false),
    ("flag", false),
    ("last", false),
    ("null", true),
    ("size", false),
    ("true", true),
    ("type", false),
    ("with", false),
    ("false", true),
    ("floor", false),
    ("exists", false),
    ("starts", false),
    ("strict", false),
    ("ceiling", false),
    ("unknown", false),
    ("datetime", false),
    ("keyvalue", false),
    ("like_regex", false),
];

impl Parser<'_> {
    fn advance(&mut self) -> PgResult<Token> {
        let next = self.lexer.next()?;
        Ok(std::mem::replace(&mut self.lookahead, next).token)
    }

    fn advance_past_operator(&mut self) -> PgResult<Token> {
        self.operator_count += 1;
        if self.operator_count > MAX_OPERATORS { Err(stack_depth_error()) } else { self.advance() }
    }

    fn unexpected_token_error(&self) -> PgError {
        syntax_error_at("syntax error", &self.lookahead.error_text)
    }

    fn peek_keyword(&self) -> Option<&'static str> {
        let Token::Word(word) = &self.lookahead.token else { return None };
        let is = |(keyword, exact): &&(&str, bool)| {
            if *exact { word == keyword } else { word.eq_ignore_ascii_case(keyword) }
        };
        KEYWORDS.iter().find(is).map(|(keyword, _)| *keyword)
    }

    fn next_is_symbol(&self, symbol: &str) -> bool {
        matches!(self.lookahead.token, Token::Symbol(found) if found == symbol)
    }

    fn next_is_accessor(&self) -> bool {
        [".", "[", "?"].iter().any(|symbol| self.next_is_symbol(symbol))
    }

    fn take_symbol(&mut self, symbol: &str) -> PgResult<bool> {
        let found = self.next_is_symbol(symbol);
        if found {
            self.advance()?;
        }
        Ok(found)
    }

    fn expect_symbol(&mut self, symbol: &str) -> PgResult<()> {
        if self.take_symbol(symbol)? { Ok(()) } else { Err(self.unexpected_token_error()) }
    }

    fn expect_keyword(&mut self, keyword: &str) -> PgResult<()> {
        if self.peek_keyword() == Some(keyword) {
            self.advance()?;
            return Ok(());
        }
        Err(self.unexpected_token_error())
    }

    /// Checks that an operand is a predicate if `is_predicate` is true, and a value otherwise. Called before the
    /// operator is consumed, so that a syntax error points at the operator.
    fn check_operand_kind(&self, operand: &ParsedExpr, is_predicate: bool) -> PgResult<()> {
        if operand.is_predicate == is_predicate { Ok(()) } else { Err(self.unexpected_token_error()) }
    }

    /// Parses a nested expression, and enforces the limits on nesting. `is_level` says whether the expression that was
    /// just parsed counts toward [`MAX_LEVELS`].
    fn parse_nested(
        &mut self,
        parse: fn(&mut Self) -> PgResult<ParsedExpr>,
        is_level: fn(&Self, &[Step]) -> bool,
    ) -> PgResult<ParsedExpr> {
        self.text_depth += 1;
        if self.text_depth > MAX_TEXT_DEPTH {
            return Err(stack_depth_error());
        }
        let levels_before = std::mem::take(&mut self.levels);
        let parsed = with_stack_reserve(|| parse(self))?;
        self.levels = levels_before.max(self.levels + usize::from(is_level(self, &parsed.chain.0)));
        self.text_depth -= 1;
        if self.levels > MAX_LEVELS { Err(stack_depth_error()) } else { Ok(parsed) }
    }

    fn parse_next_level(&mut self) -> PgResult<ParsedExpr> {
        self.parse_nested(Self::parse_or, |_, _| true)
    }

    fn parse_or(&mut self) -> PgResult<ParsedExpr> {
        let mut left = self.parse_and()?;
        while self.next_is_symbol("||") {
            self.check_operand_kind(&left, true)?;
            self.advance_past_operator()?;
            let right = self.parse_and()?;
            self.check_operand_kind(&right, true)?;
            left = predicate_expr(Step::Binary(BinaryOp::Or, left.chain, right.chain));
        }
        Ok(left)
    }

    fn parse_and(&mut self) -> PgResult<ParsedExpr> {
        let mut left = self.parse_comparison()?;
        while self.next_is_symbol("&&") {
            self.check_operand_kind(&left, true)?;
            self.advance_past_operator()?;
            let right = self.parse_comparison()?;
            self.check_operand_kind(&right, true)?;
            left = predicate_expr(Step::Binary(BinaryOp::And, left.chain, right.chain));
        }
        Ok(left)
    }

    fn parse_comparison(&mut self) -> PgResult<ParsedExpr> {
        let left = self.parse_additive()?;
        let operator = match self.lookahead.token {
            Token::Symbol("==") => BinaryOp::Equal,
            Token::Symbol("!=" | "<>") => BinaryOp::NotEqual,
            Token::Symbol("<") => BinaryOp::Less,
            Token::Symbol(">") => BinaryOp::Greater,
            Token::Symbol("<=") => BinaryOp::LessOrEqual,
            Token::Symbol(">=") => BinaryOp::GreaterOrEqual,
            _ => match self.peek_keyword() {
                Some("starts") => return self.parse_starts_with(left),
                Some("like_regex") => return self.parse_like_regex(left),
                _ => return Ok(left),
            },
        };
        self.check_operand_kind(&left, false)?;
        self.advance()?;
        let right = self.parse_additive()?;
        self.check_operand_kind(&right, false)?;
        Ok(predicate_expr(Step::Binary(operator, left.chain, right.chain)))
    }

    fn parse_starts_with(&mut self, left: ParsedExpr) -> PgResult<ParsedExpr> {
        self.check_operand_kind(&left, false)?;
        self.advance()?;
        self.expect_keyword("with")?;
        let initial = match &self.lookahead.token {
            Token::String(text) => Step::String(text.clone()),
            Token::Variable(name) => Step::Variable(name.clone()),
            _ => return Err(self.unexpected_token_error()),
        };
        self.advance()?;
        Ok(predicate_expr(Step::Binary(BinaryOp::StartsWith, left.chain, StepChain(vec![initial]))))
    }

    fn parse_string(&mut self) -> PgResult<String> {
        if !matches!(self.lookahead.token, Token::String(_)) {
            return Err(self.unexpected_token_error());
        }
        match self.advance()? {
            Token::String(text) => Ok(text),
            _ => Err(PgError::internal("a token has changed")),
        }
    }

    fn parse_like_regex(&mut self, left: ParsedExpr) -> PgResult<ParsedExpr> {
        self.check_operand_kind(&left, false)?;
        self.advance()?;
        let pattern = self.parse_string()?;
        let mut flags = RegexFlags::default();
        if self.peek_keyword() == Some("flag") {
            self.advance()?;
            for letter in self.parse_string()?.chars() {
                match letter {
                    'i' => flags.ignore_case = true,
                    's' => flags.dot_all = true,
                    'm' => flags.multi_line = true,
                    'x' => flags.ignore_whitespace = true,
                    'q' => flags.is_literal = true,
                    _ => {
                        let detail =
                            format!("Unrecognized flag character \"{letter}\" in LIKE_REGEX predicate.");
                        return Err(invalid_input_error(code::SYNTAX_ERROR, detail));
                    }
                }
            }
        }
        crate::jsonpath::regex::compile(&pattern, flags, None)?;
        Ok(predicate_expr(Step::LikeRegex { expr: left.chain, pattern, flags }))
    }

    fn parse_additive(&mut self) -> PgResult<ParsedExpr> {
        let mut left = self.parse_multiplicative()?;
        loop {
            let operator = match self.lookahead.token {
                Token::Symbol("+") => BinaryOp::Add,
                Token::Symbol("-") => BinaryOp::Sub,
                _ => return Ok(left),
            };
            self.check_operand_kind(&left, false)?;
            self.advance_past_operator()?;
            let right = self.parse_multiplicative()?;
            self.check_operand_kind(&right, false)?;
            left = value_expr(Step::Binary(operator, left.chain, right.chain));
        }
    }

    fn parse_multiplicative(&mut self) -> PgResult<ParsedExpr> {
        let mut left = self.parse_unary()?;
        loop {
            let operator = match self.lookahead.token {
                Token::Symbol("*") => BinaryOp::Mul,
                Token::Symbol("/") => BinaryOp::Div,
                Token::Symbol("%") => BinaryOp::Mod,
                _ => return Ok(left),
            };
            self.check_operand_kind(&left, false)?;
            self.advance_past_operator()?;
            let right = self.parse_unary()?;
            self.check_operand_kind(&right, false)?;
            left = value_expr(Step::Binary(operator, left.chain, right.chain));
        }
    }

    fn parse_unary(&mut self) -> PgResult<ParsedExpr> {
        let operator = match self.lookahead.token {
            Token::Symbol("+") => UnaryOp::Plus,
            Token::Symbol("-") => UnaryOp::Minus,
            Token::Symbol("!") => return self.parse_negation(),
            _ => return self.parse_accessor_expr(),
        };
        self.advance()?;
        let operand = self.parse_nested(Self::parse_unary, |_, _| true)?;
        self.check_operand_kind(&operand, false)?;
        // A sign before a literal is part of it.
        if let [Step::Number(number)] = &operand.chain.0[..] {
            let number = if operator == UnaryOp::Minus { number.clone().negated() } else { number.clone() };
            return Ok(value_expr(Step::Number(number)));
        }
        Ok(value_expr(Step::Unary(operator, operand.chain)))
    }

    /// Parses a negation. `!` may only precede parentheses or `exists`.
    fn parse_negation(&mut self) -> PgResult<ParsedExpr> {
        self.advance()?;
        let operand = if self.peek_keyword() == Some("exists") {
            self.parse_exists()?
        } else {
            self.expect_symbol("(")?;
            // `!exists (...)` is printed with these parentheses.
            let operand = self.parse_nested(Self::parse_or, |_, steps| {
                !matches!(steps, [Step::Unary(UnaryOp::Exists, _)])
            })?;
            self.check_operand_kind(&operand, true)?;
            self.expect_symbol(")")?;
            operand
        };
        Ok(predicate_expr(Step::Unary(UnaryOp::Not, operand.chain)))
    }

    fn parse_exists(&mut self) -> PgResult<ParsedExpr> {
        self.advance()?;
        self.expect_symbol("(")?;
        let operand = self.parse_next_level()?;
        self.check_operand_kind(&operand, false)?;
        self.expect_symbol(")")?;
        Ok(predicate_expr(Step::Unary(UnaryOp::Exists, operand.chain)))
    }

    /// Parses an operand and the accessors that follow it.
    fn parse_accessor_expr(&mut self) -> PgResult<ParsedExpr> {
        let mut parsed = self.parse_primary()?;
        while self.next_is_accessor() {
            let accessor = self.parse_accessor()?;
            parsed.chain.0.push(accessor);
            parsed.is_predicate = false;
        }
        Ok(parsed)
    }

    fn parse_to_closing_parenthesis(&mut self) -> PgResult<ParsedExpr> {
        let inner = self.parse_or()?;
        self.expect_symbol(")")?;
        Ok(inner)
    }

    /// Whether the parentheses around `inner`, which were just closed, make it the operand of `is unknown`, or turn a
    /// comparison into a value. No other limit bounds how deeply those can nest.
    fn are_parentheses_a_level(&self, inner: &[Step]) -> bool {
        let is_comparison = match inner {
            [Step::Binary(operator, ..)] => operator.is_comparison(),
            [Step::LikeRegex { .. }] => true,
            _ => false,
        };
        self.peek_keyword() == Some("is") || is_comparison && self.next_is_accessor()
    }

    fn parse_primary(&mut self) -> PgResult<ParsedExpr> {
        if self.take_symbol("(")? {
            let inner =
                self.parse_nested(Self::parse_to_closing_parenthesis, Self::are_parentheses_a_level)?;
            if inner.is_predicate && self.peek_keyword() == Some("is") {
                self.advance()?;
                self.expect_keyword("unknown")?;
                return Ok(predicate_expr(Step::Unary(UnaryOp::IsUnknown, inner.chain)));
            }
            return Ok(inner);
        }
        let step = match &self.lookahead.token {
            Token::String(text) => Step::String(text.clone()),
            Token::Variable(name) => Step::Variable(name.clone()),
            Token::Integer(digits) | Token::Number(digits) => {
                Step::Number(crate::numeric::io::parse(digits)?)
            }
            Token::Symbol("$") => Step::Root,
            Token::Symbol("@") => Step::CurrentItem,
            _ => match self.peek_keyword() {
                Some("null") => Step::Null,
                Some("true") => Step::Bool(true),
                Some("false") => Step::Bool(false),
                Some("last") => Step::LastIndex,
                Some("exists") => return self.parse_exists(),
                _ => return Err(self.unexpected_token_error()),
            },
        };
        self.advance()?;
        Ok(value_expr(step))
    }
}

/// Rejects `@` outside filters and `last` outside subscripts.
#[recursive::recursive]
fn check_current_and_last_usage(chain: &StepChain, filters: usize, in_subscript: bool) -> PgResult<()> {
    let refuse = |message: &str| Err(PgError::new(code::SYNTAX_ERROR, message));
    for step in &chain.0 {
        match step {
            Step::CurrentItem if filters == 0 => return refuse("@ is not allowed in root expressions"),
            Step::LastIndex if !in_subscript => return refuse("LAST is allowed only in array subscripts"),
            Step::Unary(_, operand) | Step::LikeRegex { expr: operand, .. } => {
                check_current_and_last_usage(operand, filters, in_subscript)?;
            }
            Step::Binary(_, left, right) => {
                check_current_and_last_usage(left, filters, in_subscript)?;
                check_current_and_last_usage(right, filters, in_subscript)?;
            }
            Step::Filter(operand) => check_current_and_last_usage(operand, filters + 1, in_subscript)?,
            Step::Subscripts(subscripts) => {
                for (from, to) in subscripts {
                    check_current_and_last_usage(from, filters, true)?;
                    to.as_ref().map_or(Ok(()), |to| check_current_and_last_usage(to, filters, true))?;
                }
            }
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_and_print(text: &str) -> String {
        match parse(text) {
            Ok(path) => path.to_string(),
            Err(error) => error.message().to_owned(),
        }
    }

    #[test]
    fn parsed_jsonpaths_print_in_canonical_form() {
        for (text, expected) in [
            ("$", "$"),
            ("lax  $", "$"),
            ("strict $", "strict $"),
            ("$.a.*[*].b", "$.\"a\".*[*].\"b\""),
            ("$.a.**{2 to last}", "$.\"a\".**{2 to last}"),
            ("$[0, 1 + 2 to last]", "$[0,1 + 2 to last]"),
            ("$a + 1", "($\"a\" + 1)"),
            ("1 * 2 + 4 % -3 != false", "(1 * 2 + 4 % -3 != false)"),
            (
                "$ ? (@.a < 1 && (@.b > 2 || exists(@.c)))",
                "$?(@.\"a\" < 1 && (@.\"b\" > 2 || exists (@.\"c\")))",
            ),
            ("(1).type()", "(1).type()"),
            ("(($ + 1)).a", "($ + 1).\"a\""),
            ("-(2).x", "(-(2).\"x\")"),
            ("$ ? (@ like_regex \"pat\" flag \"xsmiq\")", "$?(@ like_regex \"pat\" flag \"ismxq\")"),
            ("$.datetime(\"x\")", "$.datetime(\"x\")"),
            ("$.\"\\u0061\\t\\x62\"", "$.\"a\\tb\""),
            ("", "invalid input syntax for type jsonpath: \"\""),
            ("@ + 1", "@ is not allowed in root expressions"),
            ("last", "LAST is allowed only in array subscripts"),
            ("$.a == 1 == 2", "syntax error at or near \"==\" of jsonpath input"),
            ("1 && 2", "syntax error at or near \"&&\" of jsonpath input"),
            ("$ ? (@.a)", "syntax error at or near \")\" of jsonpath input"),
            ("1a", "trailing junk after numeric literal at or near \"1a\" of jsonpath input"),
            ("1e+", "invalid numeric literal at or near \"1e+\" of jsonpath input"),
            ("00", "trailing junk after numeric literal at or near \"00\" of jsonpath input"),
            ("\"abc", "unexpected end of quoted string at end of jsonpath input"),
            ("\"\\u00\"", "invalid unicode sequence at or near \"\\u00\" of jsonpath input"),
        ] {
            assert_eq!(parse_and_print(text), expected, "{text}");
        }
    }
}
