//! The lexer. It follows the rules of PostgreSQL's scanner (src/backend/parser/scan.l).
//!
//! Token types come from the sqlparser crate, but token boundaries follow PostgreSQL. The two differ for operators
//! (`@-`, `|&`), numbers, dollar quotes, continued strings and escapes. Every token's span claims to be on line 1, and
//! its columns are byte offsets plus one. A span therefore converts to a byte range without a line table.

mod backslashes;
mod strings;

pub use backslashes::BackslashSettings;

use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_version::Behavior;
use sqlparser::ast::DollarQuotedString;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Location, Span, Token, TokenWithSpan, Word};

/// The longest identifier, in bytes (NAMEDATALEN - 1).
pub const MAX_IDENTIFIER_BYTES: usize = 63;

/// The lexer's output.
#[derive(Debug)]
pub struct LexerOutput {
    /// The tokens, without white space and comments.
    pub tokens: Vec<TokenWithSpan>,
    /// Notices about truncated identifiers.
    pub notices: Vec<PgError>,
    /// Byte ranges of the hint comments, which begin with `/*+`.
    pub hint_ranges: Vec<std::ops::Range<usize>>,
    /// The error that stopped the lexer. It is reported only if the parser reaches its position, so an earlier syntax
    /// error takes precedence.
    pub error: Option<PgError>,
}

/// The bytes of the text that a token's span covers.
pub fn byte_range(span: Span) -> std::ops::Range<usize> {
    span.start.column as usize - 1..span.end.column as usize - 1
}

fn make_span(start: usize, end: usize) -> Span {
    let at = |offset: usize| Location { line: 1, column: offset as u64 + 1 };
    Span { start: at(start), end: at(end) }
}

/// Builds a synthetic token with an empty span.
pub(crate) fn synthetic_token(at: usize, token: Token) -> TokenWithSpan {
    TokenWithSpan { token, span: make_span(at, at) }
}

/// Splits a query string into tokens.
pub fn lex(text: &str) -> LexerOutput {
    run_lexer(text, false)
}

/// Splits a query string into tokens for the parser. An interrupt stops lexing and is reported like a lexical error.
pub(crate) fn lex_for_parser(text: &str) -> LexerOutput {
    let mut lexed = run_lexer(text, needs_interrupt_checks(text));
    // Drop the tokens, so that no syntax error takes precedence over the interrupt.
    if lexed.error.as_ref().is_some_and(PgError::is_transient) {
        lexed.tokens = Vec::new();
    }
    lexed
}

/// Whether `text` is so long that parsing must check for interrupts. Parsing a shorter text takes only milliseconds and
/// a few megabytes.
pub(crate) fn needs_interrupt_checks(text: &str) -> bool {
    text.len() > 64 << 10
}

fn run_lexer(text: &str, checks_interrupts: bool) -> LexerOutput {
    let mut lexer = Lexer {
        text,
        bytes: text.as_bytes(),
        pos: 0,
        tokens: Vec::new(),
        notices: Vec::new(),
        hint_ranges: Vec::new(),
    };
    let error = lexer.run(checks_interrupts).err();
    LexerOutput { tokens: lexer.tokens, notices: lexer.notices, hint_ranges: lexer.hint_ranges, error }
}

pub(crate) struct Lexer<'t> {
    text: &'t str,
    bytes: &'t [u8],
    pos: usize,
    tokens: Vec<TokenWithSpan>,
    notices: Vec<PgError>,
    hint_ranges: Vec<std::ops::Range<usize>>,
}

pub(crate) fn is_ident_start(b: u8) -> bool {
    b.is_ascii_alphabetic() || b == b'_' || b >= 0x80
}

pub(crate) fn is_ident_part(b: u8) -> bool {
    is_ident_start(b) || b.is_ascii_digit() || b == b'$'
}

fn is_operator_char(b: u8) -> bool {
    b"~!@#^&|`?+-*/%<>=".contains(&b)
}

fn is_whitespace(b: u8) -> bool {
    matches!(b, b' ' | b'\t' | b'\n' | b'\r' | 0x0c)
}

impl Lexer<'_> {
    fn run(&mut self, checks_interrupts: bool) -> PgResult<()> {
        while self.skip_whitespace()? {
            if checks_interrupts {
                redoubt_interrupts::check()?;
                if self.tokens.len() == self.tokens.capacity() {
                    redoubt_interrupts::memory::check_allocation(size_of_val(self.tokens.as_slice()))?;
                }
            }
            self.lex_token()?;
        }
        Ok(())
    }

    fn peek(&self, ahead: usize) -> u8 {
        self.bytes.get(self.pos + ahead).copied().unwrap_or(0)
    }

    fn push(&mut self, token: Token, start: usize) {
        self.tokens.push(TokenWithSpan { token, span: make_span(start, self.pos) });
    }

    /// Builds a lexical error that quotes the text from `start` to the current position.
    fn error_near_text(&self, start: usize, message: &str) -> PgError {
        let near = &self.text[start..self.pos.max(start)];
        let text = if near.is_empty() {
            format!("{message} at end of input")
        } else {
            format!("{message} at or near \"{near}\"")
        };
        PgError::new(code::SYNTAX_ERROR, text).at(Some(start))
    }

    /// Skips whitespace and comments. Returns false at the end of the text.
    fn skip_whitespace(&mut self) -> PgResult<bool> {
        loop {
            match self.bytes.get(self.pos) {
                None => return Ok(false),
                Some(b) if is_whitespace(*b) => self.pos += 1,
                Some(b'-') if self.peek(1) == b'-' => self.skip_line_comment(),
                Some(b'/') if self.peek(1) == b'*' => self.skip_block_comment()?,
                Some(_) => return Ok(true),
            }
        }
    }

    fn skip_line_comment(&mut self) {
        while self.pos < self.bytes.len() && !matches!(self.bytes[self.pos], b'\n' | b'\r') {
            self.pos += 1;
        }
    }

    /// Skips a block comment, including nested ones.
    fn skip_block_comment(&mut self) -> PgResult<()> {
        let start = self.pos;
        let mut depth = 0usize;
        loop {
            match (self.bytes.get(self.pos), self.peek(1)) {
                (None, _) => return Err(self.error_near_text(start, "unterminated /* comment")),
                (Some(b'/'), b'*') => {
                    depth += 1;
                    self.pos += 2;
                }
                (Some(b'*'), b'/') => {
                    depth -= 1;
                    self.pos += 2;
                    if depth == 0 {
                        if self.bytes[start + 2] == b'+' {
                            self.hint_ranges.push(start..self.pos);
                        }
                        return Ok(());
                    }
                }
                _ => self.pos += 1,
            }
        }
    }

    fn lex_token(&mut self) -> PgResult<()> {
        let start = self.pos;
        let b = self.bytes[start];
        match b {
            b'\'' => self.lex_standard_string(start, 0, Token::SingleQuotedString),
            b'b' | b'B' if self.peek(1) == b'\'' => {
                self.lex_standard_string(start, 1, Token::SingleQuotedByteStringLiteral)
            }
            b'x' | b'X' if self.peek(1) == b'\'' => {
                self.lex_standard_string(start, 1, Token::HexStringLiteral)
            }
            b'n' | b'N' if self.peek(1) == b'\'' => {
                self.lex_standard_string(start, 1, Token::NationalStringLiteral)
            }
            b'e' | b'E' if self.peek(1) == b'\'' => self.lex_escape_string(start),
            b'u' | b'U' if self.peek(1) == b'&' && matches!(self.peek(2), b'\'' | b'"') => {
                self.lex_unicode_token(start)
            }
            b'"' => self.lex_quoted_identifier(start),
            b'$' => self.lex_dollar_token(start),
            _ if is_ident_start(b) => {
                self.lex_word(start);
                Ok(())
            }
            b'0'..=b'9' => self.lex_number(start),
            b'.' if self.peek(1).is_ascii_digit() => self.lex_number(start),
            _ if is_operator_char(b) => self.lex_operator(start),
            _ => {
                self.lex_punctuation(start);
                Ok(())
            }
        }
    }

    fn lex_punctuation(&mut self, start: usize) {
        let (token, len) = match (self.bytes[start], self.peek(1)) {
            (b':', b':') => (Token::DoubleColon, 2),
            (b':', b'=') => (Token::Assignment, 2),
            (b'.', b'.') => (Token::CustomBinaryOperator("..".into()), 2),
            (b'(', _) => (Token::LParen, 1),
            (b')', _) => (Token::RParen, 1),
            (b'[', _) => (Token::LBracket, 1),
            (b']', _) => (Token::RBracket, 1),
            (b'.', _) => (Token::Period, 1),
            (b',', _) => (Token::Comma, 1),
            (b';', _) => (Token::SemiColon, 1),
            (b':', _) => (Token::Colon, 1),
            (other, _) => (Token::Char(other as char), 1),
        };
        self.pos += len;
        self.push(token, start);
    }

    fn skip_ident_part(&mut self) {
        while self.pos < self.bytes.len() && is_ident_part(self.bytes[self.pos]) {
            self.pos += 1;
        }
    }

    fn lex_word(&mut self, start: usize) {
        self.skip_ident_part();
        let folded = self.text[start..self.pos].to_ascii_lowercase();
        let value = self.truncate_identifier(folded);
        self.push(word_token(value, None), start);
    }

    /// Truncates an identifier to [`MAX_IDENTIFIER_BYTES`], with a notice.
    fn truncate_identifier(&mut self, mut name: String) -> String {
        if name.len() <= MAX_IDENTIFIER_BYTES {
            return name;
        }
        let cut = (0..=MAX_IDENTIFIER_BYTES).rev().find(|i| name.is_char_boundary(*i)).unwrap_or(0);
        let notice = format!("identifier \"{name}\" will be truncated to \"{}\"", &name[..cut]);
        let notice = PgError::report(Severity::Notice, code::NAME_TOO_LONG, notice);
        self.notices.push(notice);
        name.truncate(cut);
        name
    }

    fn lex_quoted_identifier(&mut self, start: usize) -> PgResult<()> {
        let name = self.read_quoted_identifier_body(start)?;
        if name.is_empty() {
            return Err(self.error_near_text(start, "zero-length delimited identifier"));
        }
        let name = self.truncate_identifier(name);
        self.push(word_token(name, Some('"')), start);
        Ok(())
    }

    /// Reads from the opening quote up to and including the closing quote.
    fn read_quoted_identifier_body(&mut self, start: usize) -> PgResult<String> {
        let mut name = String::new();
        self.pos += 1;
        loop {
            let rest = &self.text[self.pos..];
            let Some(quote) = rest.find('"') else {
                self.pos = self.bytes.len();
                return Err(self.error_near_text(start, "unterminated quoted identifier"));
            };
            name.push_str(&rest[..quote]);
            self.pos += quote + 1;
            if self.peek(0) != b'"' {
                return Ok(name);
            }
            name.push('"');
            self.pos += 1;
        }
    }

    /// Lexes a token that starts with `$`: a parameter such as `$1`, a dollar-quoted string, or a lone `$`, which the
    /// parser rejects.
    fn lex_dollar_token(&mut self, start: usize) -> PgResult<()> {
        if self.peek(1).is_ascii_digit() {
            self.pos += 1;
            while self.peek(0).is_ascii_digit() {
                self.pos += 1;
            }
            if is_ident_start(self.peek(0)) {
                self.skip_ident_part();
                return Err(self.error_near_text(start, "trailing junk after parameter"));
            }
            let number = self.text[start..self.pos].to_string();
            if Behavior::ExtendedNumbers.is_enabled() && number[1..].parse::<i32>().is_err() {
                return Err(self.error_near_text(start, "parameter number too large"));
            }
            self.push(Token::Placeholder(number), start);
            return Ok(());
        }
        let mut end = start + 1;
        while self.bytes.get(end).is_some_and(|b| {
            (is_ident_start(*b) || b.is_ascii_digit()) && !(end == start + 1 && b.is_ascii_digit())
        }) {
            end += 1;
        }
        if self.bytes.get(end) != Some(&b'$') {
            self.pos += 1;
            self.push(Token::Char('$'), start);
            return Ok(());
        }
        let delimiter = &self.text[start..=end];
        let body = end + 1;
        let Some(len) = self.text[body..].find(delimiter) else {
            self.pos = self.bytes.len();
            return Err(self.error_near_text(start, "unterminated dollar-quoted string"));
        };
        let value = self.text[body..body + len].to_string();
        self.pos = body + len + delimiter.len();
        self.push(Token::DollarQuotedString(DollarQuotedString { value, tag: None }), start);
        Ok(())
    }

    fn next_char_len(&self) -> usize {
        self.text[self.pos..].chars().next().map_or(0, char::len_utf8)
    }

    /// Skips digits and the single underscores between them.
    fn skip_digits(&mut self, radix: u32) {
        let is_digit = |byte: u8| char::from(byte).is_digit(radix);
        while is_digit(self.peek(0)) {
            self.pos += 1;
            if self.peek(0) == b'_' && is_digit(self.peek(1)) && Behavior::ExtendedNumbers.is_enabled() {
                self.pos += 1;
            }
        }
    }

    /// Lexes an integer with a `0x`, `0o` or `0b` prefix. The token holds its decimal form, unless the value overflows
    /// `u128`.
    fn lex_prefixed_integer(&mut self, start: usize, radix: u32, name: &str) -> PgResult<()> {
        self.pos += 2 + usize::from(self.peek(2) == b'_');
        let first = self.pos;
        self.skip_digits(radix);
        let end = self.pos;
        self.skip_ident_part();
        if self.pos > end {
            return Err(self.error_near_text(start, "trailing junk after numeric literal"));
        }
        if first == end {
            return Err(self.error_near_text(start, &format!("invalid {name} integer")));
        }
        let value = u128::from_str_radix(&self.text[first..end].replace('_', ""), radix);
        let digits = value.map_or_else(|_| self.text[start..end].to_string(), |value| value.to_string());
        self.push(Token::Number(digits, false), start);
        Ok(())
    }

    fn lex_number(&mut self, start: usize) -> PgResult<()> {
        if self.peek(0) == b'0' && Behavior::ExtendedNumbers.is_enabled() {
            match self.peek(1) {
                b'x' | b'X' => return self.lex_prefixed_integer(start, 16, "hexadecimal"),
                b'o' | b'O' => return self.lex_prefixed_integer(start, 8, "octal"),
                b'b' | b'B' => return self.lex_prefixed_integer(start, 2, "binary"),
                _ => {}
            }
        }
        self.skip_digits(10);
        if self.peek(0) == b'.' && self.peek(1) != b'.' {
            self.pos += 1;
            self.skip_digits(10);
        }
        if matches!(self.peek(0), b'e' | b'E') {
            let signed = matches!(self.peek(1), b'+' | b'-');
            if self.peek(1 + usize::from(signed)).is_ascii_digit() {
                self.pos += 1 + usize::from(signed);
                self.skip_digits(10);
            } else if signed {
                self.pos += 2;
                return Err(self.error_near_text(start, "trailing junk after numeric literal"));
            }
        }
        if is_ident_start(self.peek(0)) {
            self.skip_ident_part();
            return Err(self.error_near_text(start, "trailing junk after numeric literal"));
        }
        let mut digits = self.text[start..self.pos].to_string();
        digits.retain(|c| c != '_');
        self.push(Token::Number(digits, false), start);
        Ok(())
    }

    /// Lexes the longest run of operator characters, stopping before a comment. Trailing `+` and `-` are excluded
    /// unless the run contains a character that no standard operator has.
    fn lex_operator(&mut self, start: usize) -> PgResult<()> {
        let run = self.bytes[start..].iter().take_while(|b| is_operator_char(**b)).count();
        let mut op = &self.text[start..start + run];
        if let Some(cut) = [op.find("--"), op.find("/*")].into_iter().flatten().min() {
            op = &op[..cut];
        }
        if op.len() > 1 && !op.bytes().any(|b| b"~!@#^&|`?%".contains(&b)) {
            let trimmed = op.trim_end_matches(['+', '-']);
            op = if trimmed.is_empty() { &op[..1] } else { trimmed };
        }
        let op = op.to_string();
        self.pos = start + op.len();
        if op.len() > MAX_IDENTIFIER_BYTES {
            return Err(self.error_near_text(start, "operator too long"));
        }
        let token = match op.as_str() {
            "=>" => Token::RArrow,
            "<=" => Token::LtEq,
            ">=" => Token::GtEq,
            "<>" | "!=" => Token::Neq,
            "=" => Token::Eq,
            "<" => Token::Lt,
            ">" => Token::Gt,
            "+" => Token::Plus,
            "-" => Token::Minus,
            "*" => Token::Mul,
            "/" => Token::Div,
            "%" => Token::Mod,
            "^" => Token::Caret,
            _ => Token::CustomBinaryOperator(op),
        };
        self.push(token, start);
        Ok(())
    }
}

/// Builds a word token. sqlparser's keyword field is left unset, because this crate has its own keyword list.
pub(crate) fn word_token(value: String, quote_style: Option<char>) -> Token {
    Token::Word(Word { value, quote_style, keyword: Keyword::NoKeyword })
}

/// The text of a token, if it is an unquoted word.
pub(crate) fn unquoted_word(token: &Token) -> Option<&str> {
    match token {
        Token::Word(Word { value, quote_style: None, .. }) => Some(value),
        _ => None,
    }
}
