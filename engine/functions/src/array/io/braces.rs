//! Parses the part of an array literal that is enclosed in braces into element texts and dimension lengths.

use super::{SUBARRAY_MISMATCH_DETAIL, malformed_literal_error};
use crate::composite::{MAX_DIMENSIONS, too_many_dimensions_error};
use crate::text::is_c_space;
use redoubt_error::{PgError, PgResult};
use redoubt_version::Behavior;

/// The byte range of one array element in the parser's `element_texts` buffer, excluding trailing whitespace that is
/// not part of the element.
#[derive(Default)]
pub(super) struct ElementSpan {
    pub(super) start: usize,
    pub(super) end: usize,
    pub(super) quoted: bool,
}

#[derive(Default)]
pub(super) struct ParsedArray {
    /// The texts of all elements, concatenated, without quotes and escapes.
    pub(super) element_texts: String,
    /// Lengths of the dimensions; empty for an empty array.
    pub(super) lengths: Vec<i32>,
    pub(super) items: Vec<ElementSpan>,
}

/// Where the parser is with respect to elements and braces.
#[derive(Clone, Copy, PartialEq)]
enum ParserState {
    NoLevel,
    LevelStarted,
    InElement,
    InQuotes,
    AfterQuotes,
    AfterElementDelimiter,
    LevelCompleted,
    AfterLevelDelimiter,
}

/// A parser for the part of an array literal that is enclosed in braces.
pub(super) struct Parser<'a> {
    body: &'a str,
    delim: char,
    state: ParserState,
    /// For each open level of braces, the number of elements or sub-arrays parsed so far.
    item_counts: Vec<i32>,
    /// For each nesting level, the length that its sub-arrays must have. It is known once the level's first sub-array
    /// is complete.
    expected_lengths: Vec<Option<i32>>,
    items: Vec<ElementSpan>,
    current_item: ElementSpan,
    element_texts: String,
    /// The brace nesting depth at which elements, rather than sub-arrays, appear.
    leaf_depth: Option<usize>,
}

impl<'a> Parser<'a> {
    pub(super) fn new(body: &'a str, delim: char) -> Self {
        Parser {
            body,
            delim,
            state: ParserState::NoLevel,
            item_counts: Vec::new(),
            expected_lengths: Vec::new(),
            items: Vec::new(),
            current_item: ElementSpan::default(),
            element_texts: String::with_capacity(body.len()),
            leaf_depth: None,
        }
    }

    fn syntax_error(&self, detail: &str) -> PgError {
        malformed_literal_error(self.body, detail)
    }

    fn unexpected_char_error(&self, c: char) -> PgError {
        self.syntax_error(&format!("Unexpected \"{c}\" character."))
    }

    fn misplaced_element_error(&self) -> PgError {
        self.syntax_error(match (Behavior::StrictArrayInput.is_enabled(), self.state) {
            (true, ParserState::InElement | ParserState::AfterQuotes) => "Incorrectly quoted array element.",
            (true, ParserState::AfterLevelDelimiter) => SUBARRAY_MISMATCH_DETAIL,
            _ => "Unexpected array element.",
        })
    }

    pub(super) fn run(mut self) -> PgResult<ParsedArray> {
        let mut chars = self.body.char_indices();
        let end = loop {
            let Some((at, c)) = chars.next() else {
                return Err(self.syntax_error("Unexpected end of input."));
            };
            if c == '\\' {
                let Some((_, escaped)) = chars.next() else {
                    return Err(self.syntax_error("Unexpected end of input."));
                };
                self.handle_escaped_char(escaped)?;
            } else if c == '"' {
                self.handle_quote()?;
            } else if self.state == ParserState::InQuotes {
                self.element_texts.push(c);
            } else if c == '{' {
                self.handle_open_brace()?;
            } else if c == '}' {
                if self.handle_close_brace()? {
                    break at + 1;
                }
            } else if c == self.delim {
                self.handle_delimiter()?;
            } else if is_c_space(c) {
                // Whitespace inside an element is significant only if more characters follow it.
                if self.state == ParserState::InElement {
                    self.element_texts.push(c);
                }
            } else {
                self.handle_plain_char(c)?;
            }
        };
        if !self.body[end..].chars().all(is_c_space) {
            return Err(self.syntax_error("Junk after closing right brace."));
        }
        if self.items.is_empty() {
            return Ok(ParsedArray::default());
        }
        let lengths = self.expected_lengths.iter().map(|len| len.unwrap_or(0)).collect();
        Ok(ParsedArray { element_texts: self.element_texts, lengths, items: self.items })
    }

    fn may_start_element(&self) -> bool {
        matches!(self.state, ParserState::LevelStarted | ParserState::AfterElementDelimiter)
    }

    fn handle_escaped_char(&mut self, escaped: char) -> PgResult<()> {
        if !self.may_start_element() && !matches!(self.state, ParserState::InElement | ParserState::InQuotes)
        {
            return Err(Behavior::StrictArrayInput
                .select_if_enabled(self.misplaced_element_error(), self.unexpected_char_error('\\')));
        }
        if self.state != ParserState::InQuotes {
            self.state = ParserState::InElement;
        }
        self.element_texts.push(escaped);
        self.current_item.quoted = true;
        self.current_item.end = self.element_texts.len();
        Ok(())
    }

    fn handle_quote(&mut self) -> PgResult<()> {
        if self.state == ParserState::InQuotes {
            self.state = ParserState::AfterQuotes;
            self.current_item.end = self.element_texts.len();
            return Ok(());
        }
        if !self.may_start_element() {
            return Err(self.misplaced_element_error());
        }
        self.state = ParserState::InQuotes;
        self.current_item.quoted = true;
        Ok(())
    }

    fn handle_plain_char(&mut self, c: char) -> PgResult<()> {
        if !self.may_start_element() && self.state != ParserState::InElement {
            return Err(self.misplaced_element_error());
        }
        self.state = ParserState::InElement;
        self.element_texts.push(c);
        self.current_item.end = self.element_texts.len();
        Ok(())
    }

    fn handle_open_brace(&mut self) -> PgResult<()> {
        let is_too_deep = self.may_start_element() && self.leaf_depth == Some(self.item_counts.len());
        if is_too_deep && Behavior::StrictArrayInput.is_enabled() {
            return Err(self.syntax_error(SUBARRAY_MISMATCH_DETAIL));
        }
        if !matches!(
            self.state,
            ParserState::NoLevel | ParserState::LevelStarted | ParserState::AfterLevelDelimiter
        ) {
            return Err(self.unexpected_char_error('{'));
        }
        if self.item_counts.len() >= MAX_DIMENSIONS {
            return Err(too_many_dimensions_error(self.item_counts.len() + 1));
        }
        self.state = ParserState::LevelStarted;
        self.item_counts.push(0);
        if self.expected_lengths.len() < self.item_counts.len() {
            self.expected_lengths.push(None);
        }
        Ok(())
    }

    /// Finishes the current element, if there is one.
    fn finish_item(&mut self) -> PgResult<()> {
        if !matches!(self.state, ParserState::InElement | ParserState::AfterQuotes) {
            return Ok(());
        }
        let depth = self.item_counts.len();
        if depth != self.expected_lengths.len() && Behavior::StrictArrayInput.is_enabled() {
            return Err(self.syntax_error(SUBARRAY_MISMATCH_DETAIL));
        }
        if *self.leaf_depth.get_or_insert(depth) != depth {
            return Err(self.syntax_error(""));
        }
        let next =
            ElementSpan { start: self.element_texts.len(), end: self.element_texts.len(), quoted: false };
        self.items.push(std::mem::replace(&mut self.current_item, next));
        *self.item_counts.last_mut().expect("an element is inside a level") += 1;
        Ok(())
    }

    fn handle_delimiter(&mut self) -> PgResult<()> {
        match self.state {
            ParserState::InElement | ParserState::AfterQuotes => {
                self.finish_item()?;
                self.state = ParserState::AfterElementDelimiter;
            }
            ParserState::LevelCompleted => self.state = ParserState::AfterLevelDelimiter,
            _ => return Err(self.unexpected_char_error(self.delim)),
        }
        Ok(())
    }

    /// Handles a closing brace. Returns true if it closed the outermost level.
    fn handle_close_brace(&mut self) -> PgResult<bool> {
        let empty_array = (self.item_counts.len() == 1 || Behavior::StrictArrayInput.is_enabled())
            && self.state == ParserState::LevelStarted;
        if !empty_array
            && !matches!(
                self.state,
                ParserState::InElement | ParserState::AfterQuotes | ParserState::LevelCompleted
            )
        {
            return Err(self.unexpected_char_error('}'));
        }
        self.finish_item()?;
        self.state = ParserState::LevelCompleted;
        let Some(count) = self.item_counts.pop() else {
            return Err(self.syntax_error("Unmatched \"}\" character."));
        };
        let depth = self.item_counts.len();
        if self.expected_lengths[depth].is_some_and(|len| len != count) {
            return Err(self.syntax_error(SUBARRAY_MISMATCH_DETAIL));
        }
        self.expected_lengths[depth] = Some(count);
        match self.item_counts.last_mut() {
            Some(outer) => {
                *outer += 1;
                Ok(false)
            }
            None => Ok(true),
        }
    }
}
