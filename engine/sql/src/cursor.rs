//! A cursor over the token stream, with the lookahead and token-consuming helpers that all grammar rules use.

use crate::keywords::{self, KeywordCategory};
use crate::lexer::{LexerOutput, byte_range, lex_for_parser, needs_interrupt_checks, unquoted_word};
use crate::tree::{Ident, ObjectName};
use redoubt_error::{PgError, PgResult, code};
use sqlparser::tokenizer::{Token, TokenWithSpan, Word};
use std::cell::Cell;
use std::ops::Range;

/// Maximum nesting depth of expressions, parentheses and subqueries. PostgreSQL is limited by its stack size; this
/// fixed count is chosen so that parsing, analysis and planning fit in a session's stack.
pub const MAX_NESTING_DEPTH: usize = 1_000;

/// Maximum height of an expression tree. A chain of operators (`1 + 1 + ...`) adds one level per operator; AND, OR, IN
/// and VALUES lists are flat and do not count.
pub const MAX_EXPRESSION_DEPTH: usize = 2_500;

/// The maximum length of a chain of set operations or joins. It is limited because each operation in the chain adds a
/// level to the tree.
pub const MAX_QUERY_CHAIN_LENGTH: usize = 1_000;

/// PostgreSQL's "stack depth limit exceeded" error.
pub fn stack_depth_error() -> PgError {
    PgError::new(code::STATEMENT_TOO_COMPLEX, "stack depth limit exceeded").hint(
        "Increase the configuration parameter \"max_stack_depth\" (currently 2048kB), \
         after ensuring the platform's stack depth limit is adequate.",
    )
}

/// The token stream and its source text.
pub(crate) struct Cursor<'t> {
    pub(crate) text: &'t str,
    tokens: Vec<TokenWithSpan>,
    /// Number of tokens consumed.
    token_index: usize,
    nesting_depth: usize,
    /// The height of the tallest subexpression tree parsed so far within the current expression.
    pub(crate) deepest_subexpr_depth: usize,
    /// The token index range of the most recently counted sequence of opening parentheses. It is cached so that each
    /// sequence is scanned only once.
    cached_open_paren_range: Cell<(usize, usize)>,
    /// The byte offset and line number from the most recent `line_number_at` call, from which the next call counts.
    cached_line_number: Cell<(usize, u32)>,
    /// The error that stopped the lexer. It is reported when the parser reaches the end of the tokens.
    lexical_error: Option<PgError>,
}

impl<'t> Cursor<'t> {
    /// Lexes the text and positions the cursor before the first token.
    pub(crate) fn new(text: &'t str) -> Self {
        Self::from_lexed(text, lex_for_parser(text))
    }

    pub(crate) fn from_lexed(text: &'t str, lexed: LexerOutput) -> Self {
        let (tokens, lexical_error) = (lexed.tokens, lexed.error);
        Cursor {
            text,
            tokens,
            token_index: 0,
            nesting_depth: 0,
            deepest_subexpr_depth: 0,
            cached_open_paren_range: Cell::new((0, 0)),
            cached_line_number: Cell::new((0, 1)),
            lexical_error,
        }
    }

    /// Fails unless all tokens are consumed and the lexer reached the end of the text without error.
    pub(crate) fn expect_end(&self) -> PgResult<()> {
        if self.at_end() && self.lexical_error.is_none() { Ok(()) } else { self.fail_unexpected() }
    }

    /// Runs `f` one nesting level deeper, or fails at the depth limit. All recursion in the grammar goes through here,
    /// and the stack is grown here when it runs low.
    #[recursive::recursive]
    pub(crate) fn with_nesting<T>(&mut self, f: impl FnOnce(&mut Self) -> PgResult<T>) -> PgResult<T> {
        if self.nesting_depth >= MAX_NESTING_DEPTH {
            return Err(stack_depth_error());
        }
        self.check_interrupts()?;
        self.nesting_depth += 1;
        let result = f(self);
        self.nesting_depth -= 1;
        result
    }

    #[inline]
    pub(crate) fn check_interrupts(&self) -> PgResult<()> {
        if needs_interrupt_checks(self.text) { redoubt_interrupts::check() } else { Ok(()) }
    }

    // Lookahead.

    /// The 1-based line number of a byte offset, counted incrementally from the previous call.
    pub(crate) fn line_number_at(&self, at: usize) -> u32 {
        let ((from, line), at) = (self.cached_line_number.get(), at.min(self.text.len()));
        let between = &self.text.as_bytes()[from.min(at)..from.max(at)];
        let breaks = between.iter().filter(|byte| **byte == b'\n').count() as u32;
        self.cached_line_number.set((at, if at < from { line - breaks } else { line + breaks }));
        self.cached_line_number.get().1
    }

    pub(crate) fn peek(&self) -> &Token {
        self.peek_nth(0)
    }

    /// The token `n` positions ahead. The stream contains no whitespace, so this is a direct index.
    pub(crate) fn peek_nth(&self, n: usize) -> &Token {
        self.tokens.get(self.token_index + n).map_or(&Token::EOF, |token| &token.token)
    }

    /// The number of consecutive opening parentheses at the cursor. The result is cached, so each sequence of
    /// parentheses is scanned only once.
    pub(crate) fn count_leading_parens(&self) -> usize {
        let at = self.token_index;
        let (start, end) = self.cached_open_paren_range.get();
        if (start..end).contains(&at) {
            return end - at;
        }
        let count = (0..).take_while(|n| *self.peek_nth(*n) == Token::LParen).count();
        self.cached_open_paren_range.set((at, at + count));
        count
    }

    pub(crate) fn at_end(&self) -> bool {
        matches!(self.peek(), Token::EOF)
    }

    /// The byte range of the next token. If no token is left, returns an empty range at the end of the text.
    pub(crate) fn peek_range(&self) -> Range<usize> {
        self.peek_range_nth(0)
    }

    pub(crate) fn peek_range_nth(&self, n: usize) -> Range<usize> {
        match self.tokens.get(self.token_index + n) {
            None | Some(TokenWithSpan { token: Token::EOF, .. }) => self.text.len()..self.text.len(),
            Some(token) => byte_range(token.span),
        }
    }

    /// Byte offset of the start of the next token.
    pub(crate) fn pos(&self) -> usize {
        self.peek_range().start
    }

    /// Byte offset of the end of the last consumed token.
    pub(crate) fn last_token_end(&self) -> usize {
        self.tokens.get(self.token_index.wrapping_sub(1)).map_or(0, |token| byte_range(token.span).end)
    }

    /// The next token's word, if it is unquoted.
    pub(crate) fn peek_word(&self) -> Option<&str> {
        unquoted_word(self.peek())
    }

    pub(crate) fn peek_word_nth(&self, n: usize) -> Option<&str> {
        unquoted_word(self.peek_nth(n))
    }

    /// Whether the next token is this keyword (lower case).
    pub(crate) fn at(&self, keyword: &str) -> bool {
        self.peek_word() == Some(keyword)
    }

    pub(crate) fn at_nth(&self, n: usize, keyword: &str) -> bool {
        self.peek_word_nth(n) == Some(keyword)
    }

    pub(crate) fn at_any(&self, keywords: &[&str]) -> bool {
        self.peek_word().is_some_and(|w| keywords.contains(&w))
    }

    /// Whether these keywords come next, in this order.
    pub(crate) fn at_seq(&self, keywords: &[&str]) -> bool {
        keywords.iter().enumerate().all(|(i, k)| self.at_nth(i, k))
    }

    // Consuming tokens.

    pub(crate) fn advance(&mut self) {
        self.token_index += 1;
    }

    /// Consumes the keyword if it is next.
    pub(crate) fn eat(&mut self, keyword: &str) -> bool {
        let found = self.at(keyword);
        if found {
            self.advance();
        }
        found
    }

    /// Consumes the keywords if all of them come next, and otherwise consumes nothing.
    pub(crate) fn eat_seq(&mut self, keywords: &[&str]) -> bool {
        let found = self.at_seq(keywords);
        if found {
            keywords.iter().for_each(|_| self.advance());
        }
        found
    }

    /// Consumes a phrase if its first keyword is next. The remaining keywords are then required.
    pub(crate) fn eat_phrase_if_started(&mut self, keywords: &[&str]) -> PgResult<bool> {
        if !self.at(keywords[0]) {
            return Ok(false);
        }
        self.expect_seq(keywords)?;
        Ok(true)
    }

    pub(crate) fn expect(&mut self, keyword: &str) -> PgResult<()> {
        if self.eat(keyword) { Ok(()) } else { self.fail_unexpected() }
    }

    pub(crate) fn expect_seq(&mut self, keywords: &[&str]) -> PgResult<()> {
        keywords.iter().try_for_each(|k| self.expect(k))
    }

    pub(crate) fn eat_token(&mut self, token: &Token) -> bool {
        let found = self.peek() == token;
        if found {
            self.advance();
        }
        found
    }

    pub(crate) fn expect_token(&mut self, token: &Token) -> PgResult<()> {
        if self.eat_token(token) { Ok(()) } else { self.fail_unexpected() }
    }

    pub(crate) fn expect_lparen(&mut self) -> PgResult<()> {
        self.expect_token(&Token::LParen)
    }

    pub(crate) fn expect_rparen(&mut self) -> PgResult<()> {
        self.expect_token(&Token::RParen)
    }

    /// Consumes and returns one of the keywords, or fails with a syntax error.
    pub(crate) fn expect_one_of(&mut self, keywords: &[&'static str]) -> PgResult<&'static str> {
        match keywords.iter().find(|k| self.at(k)) {
            Some(k) => {
                self.advance();
                Ok(k)
            }
            None => self.fail_unexpected(),
        }
    }

    /// Steps back over the last token.
    pub(crate) fn step_back(&mut self) {
        self.token_index -= 1;
    }

    // Errors.

    /// Fails with PostgreSQL's syntax error at the next token.
    pub(crate) fn fail_unexpected<T>(&self) -> PgResult<T> {
        Err(self.syntax_error_nth(0))
    }

    /// Returns a syntax error at the token `n` positions ahead.
    pub(crate) fn fail_unexpected_nth<T>(&self, n: usize) -> PgResult<T> {
        Err(self.syntax_error_nth(n))
    }

    fn syntax_error_nth(&self, n: usize) -> PgError {
        if let (Token::EOF, Some(error)) = (self.peek_nth(n), &self.lexical_error) {
            return error.clone();
        }
        self.error_at_token(n, "syntax error")
    }

    /// Builds a syntax error with a custom message that quotes the next token.
    pub(crate) fn error_near_next_token(&self, message: &str) -> PgError {
        self.error_at_token(0, message)
    }

    fn error_at_token(&self, n: usize, message: &str) -> PgError {
        let range = self.peek_range_nth(n);
        let message = match &self.text[range.clone()] {
            "" => format!("{message} at end of input"),
            near => format!("{message} at or near \"{near}\""),
        };
        PgError::new(code::SYNTAX_ERROR, message).at(Some(range.start))
    }

    // Names.

    fn parse_ident_if_allowed(&mut self, allowed: impl Fn(KeywordCategory) -> bool) -> PgResult<Ident> {
        let pos = self.pos();
        let name = match self.peek() {
            Token::Word(Word { value, quote_style: Some(_), .. }) => value,
            Token::Word(Word { value, .. }) if keywords::category(value).is_none_or(allowed) => value,
            _ => return self.fail_unexpected(),
        };
        let name = name.as_str().into();
        self.advance();
        Ok(Ident { name, pos })
    }

    /// Whether the next token can be a column or table name.
    pub(crate) fn at_col_id(&self) -> bool {
        self.is_col_id_at_offset(0)
    }

    pub(crate) fn is_col_id_at_offset(&self, n: usize) -> bool {
        match self.peek_nth(n) {
            Token::Word(Word { quote_style: Some(_), .. }) => true,
            Token::Word(Word { value, .. }) => !matches!(
                keywords::category(value),
                Some(KeywordCategory::Reserved | KeywordCategory::TypeOrFunction)
            ),
            _ => false,
        }
    }

    /// Parses a column or table name (gram.y's ColId).
    pub(crate) fn parse_col_id(&mut self) -> PgResult<Ident> {
        self.parse_ident_if_allowed(|c| {
            matches!(c, KeywordCategory::Unreserved | KeywordCategory::ColumnName)
        })
    }

    pub(crate) fn at_type_function_name(&self) -> bool {
        match self.peek() {
            Token::Word(Word { quote_style: Some(_), .. }) => true,
            Token::Word(Word { value, .. }) => !matches!(
                keywords::category(value),
                Some(KeywordCategory::Reserved | KeywordCategory::ColumnName)
            ),
            _ => false,
        }
    }

    /// Parses an identifier or any keyword (gram.y's ColLabel).
    pub(crate) fn parse_col_label(&mut self) -> PgResult<Ident> {
        self.parse_ident_if_allowed(|_| true)
    }

    /// Parses a function or type name (gram.y's type_function_name).
    pub(crate) fn parse_type_function_name(&mut self) -> PgResult<Ident> {
        self.parse_ident_if_allowed(|c| {
            matches!(c, KeywordCategory::Unreserved | KeywordCategory::TypeOrFunction)
        })
    }

    /// Parses an identifier or a non-reserved keyword (gram.y's NonReservedWord).
    pub(crate) fn parse_non_reserved_word(&mut self) -> PgResult<Ident> {
        self.parse_ident_if_allowed(|c| c != KeywordCategory::Reserved)
    }

    /// Parses a column alias without AS, if one is next (gram.y's BareColLabel).
    pub(crate) fn parse_bare_label(&mut self) -> Option<Ident> {
        let pos = self.pos();
        let name = match self.peek() {
            Token::Word(Word { value, quote_style: Some(_), .. }) => value.as_str().into(),
            Token::Word(Word { value, .. }) if keywords::is_bare_label(value) && !self.at_json_format() => {
                value.as_str().into()
            }
            _ => return None,
        };
        self.advance();
        Some(Ident { name, pos })
    }

    /// Parses a dotted name such as `a.b.c` (gram.y's any_name).
    pub(crate) fn parse_any_name(&mut self) -> PgResult<ObjectName> {
        let mut parts = vec![self.parse_col_id()?];
        while self.eat_token(&Token::Period) {
            parts.push(self.parse_col_label()?);
        }
        Ok(ObjectName { parts })
    }

    /// Parses a relation's name, which has at most three parts.
    pub(crate) fn parse_qualified_name(&mut self) -> PgResult<ObjectName> {
        let name = self.parse_any_name()?;
        if name.parts.len() > 3 {
            let message =
                format!("improper qualified name (too many dotted names): {}", name.to_dotted_string());
            return Err(PgError::new(code::SYNTAX_ERROR, message).at(Some(name.pos())));
        }
        Ok(name)
    }

    /// Parses one or more comma-separated items.
    pub(crate) fn parse_comma_list<T>(
        &mut self,
        mut item: impl FnMut(&mut Self) -> PgResult<T>,
    ) -> PgResult<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.eat_token(&Token::Comma) {
            items.push(item(self)?);
        }
        Ok(items)
    }

    /// Parses a parenthesized list of column names: `(a, b, c)`.
    pub(crate) fn parse_column_list(&mut self) -> PgResult<Vec<Ident>> {
        self.expect_lparen()?;
        let list = self.parse_comma_list(Self::parse_col_id)?;
        self.expect_rparen()?;
        Ok(list)
    }

    /// Parses a column list if a parenthesis is next, and otherwise returns an empty list.
    pub(crate) fn parse_optional_column_list(&mut self) -> PgResult<Vec<Ident>> {
        if *self.peek() == Token::LParen { self.parse_column_list() } else { Ok(Vec::new()) }
    }

    // Constants.

    /// The value of a string constant, if one is next (gram.y's Sconst).
    pub(crate) fn peek_string(&self) -> Option<&str> {
        match self.peek() {
            Token::SingleQuotedString(s)
            | Token::EscapedStringLiteral(s)
            | Token::UnicodeStringLiteral(s) => Some(s),
            Token::DollarQuotedString(d) => Some(&d.value),
            _ => None,
        }
    }

    pub(crate) fn at_string_nth(&self, n: usize) -> bool {
        matches!(
            self.peek_nth(n),
            Token::SingleQuotedString(_)
                | Token::EscapedStringLiteral(_)
                | Token::UnicodeStringLiteral(_)
                | Token::DollarQuotedString(_)
        )
    }

    pub(crate) fn parse_string(&mut self) -> PgResult<String> {
        match self.peek_string().map(str::to_string) {
            Some(s) => {
                self.advance();
                Ok(s)
            }
            None => self.fail_unexpected(),
        }
    }

    /// Parses an integer constant that fits in `int4` (gram.y's Iconst).
    pub(crate) fn parse_integer(&mut self) -> PgResult<i32> {
        match self.peek() {
            Token::Number(n, _) => match n.parse() {
                Ok(value) => {
                    self.advance();
                    Ok(value)
                }
                Err(_) => self.fail_unexpected(),
            },
            _ => self.fail_unexpected(),
        }
    }

    /// Parses an integer with an optional sign (gram.y's SignedIconst).
    pub(crate) fn parse_signed_integer(&mut self) -> PgResult<i32> {
        let negative = self.eat_token(&Token::Minus);
        if !negative {
            self.eat_token(&Token::Plus);
        }
        let value = self.parse_integer()?;
        Ok(if negative { -value } else { value })
    }

    /// Parses a number of any size with an optional sign, and returns its text (gram.y's NumericOnly).
    pub(crate) fn parse_numeric_only(&mut self) -> PgResult<String> {
        let negative = self.eat_token(&Token::Minus);
        if !negative {
            self.eat_token(&Token::Plus);
        }
        match self.peek() {
            Token::Number(n, _) => {
                let text = if negative { format!("-{n}") } else { n.clone() };
                self.advance();
                Ok(text)
            }
            _ => self.fail_unexpected(),
        }
    }
}
