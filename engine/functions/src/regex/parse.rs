//! Parsing PostgreSQL's advanced and extended regular expressions (H. Spencer's dialect).

mod escapes;

use crate::regex::bracket::{fold_case, single_char};
use crate::regex::long_patterns::LONG_PATTERN_BYTES;
use crate::regex::syntax_tree::{Greediness, Node, NodeId, SyntaxTree};
use crate::text::unicode::CtypeRules;
use redoubt_error::{PgError, PgResult, code};
use regex_syntax::hir::{ClassUnicode, ClassUnicodeRange, Look};

/// The largest number in a repetition count.
const MAX_REPEAT: u32 = 255;
const MAX_NESTING: usize = 1000;

/// Options that control how an expression is parsed and matched.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Flags {
    pub(crate) flavor: Flavor,
    pub(crate) ignore_case: bool,
    pub(crate) ctype_rules: CtypeRules,
    /// Whether `.` and negated bracket expressions do not match a newline.
    pub(crate) dot_excludes_newline: bool,
    /// Whether `^` and `$` also match after and before a newline.
    pub(crate) anchors_match_at_newline: bool,
    /// Whether whitespace and comments in the pattern are ignored (expanded syntax).
    pub(crate) is_expanded_syntax: bool,
}

/// The regular expression syntax.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Flavor {
    Advanced,
    Extended,
    Basic,
    /// The pattern is a literal string without special characters.
    Literal,
}

impl Flags {
    /// An advanced expression without options.
    pub(crate) const DEFAULT: Flags = Flags {
        flavor: Flavor::Advanced,
        ignore_case: false,
        ctype_rules: CtypeRules::Ascii,
        dot_excludes_newline: false,
        anchors_match_at_newline: false,
        is_expanded_syntax: false,
    };

    /// Applies a regular expression option letter to the flags. Returns false if there is no such option.
    pub(crate) fn apply_option(&mut self, option: char) -> bool {
        match option {
            'b' => self.flavor = Flavor::Basic,
            'c' => self.ignore_case = false,
            'e' => self.flavor = Flavor::Extended,
            'i' => self.ignore_case = true,
            'm' | 'n' => (self.dot_excludes_newline, self.anchors_match_at_newline) = (true, true),
            'p' => (self.dot_excludes_newline, self.anchors_match_at_newline) = (true, false),
            'q' => self.flavor = Flavor::Literal,
            's' => (self.dot_excludes_newline, self.anchors_match_at_newline) = (false, false),
            't' => self.is_expanded_syntax = false,
            'w' => (self.dot_excludes_newline, self.anchors_match_at_newline) = (false, true),
            'x' => self.is_expanded_syntax = true,
            _ => return false,
        }
        true
    }
}

/// The `2201B` error with one of PostgreSQL's regular expression messages.
#[cold]
pub(crate) fn invalid_regex_error(message: &str) -> PgError {
    PgError::new(code::INVALID_REGULAR_EXPRESSION, format!("invalid regular expression: {message}"))
}

pub(crate) const BAD_PARENS_MSG: &str = "parentheses () not balanced";
pub(crate) const BAD_BRACKETS_MSG: &str = "brackets [] not balanced";
pub(crate) const BAD_ESCAPE_MSG: &str = "invalid escape \\ sequence";
const BAD_BRACES_MSG: &str = "braces {} not balanced";
const BAD_COUNT_MSG: &str = "invalid repetition count(s)";
pub(crate) const BAD_QUANTIFIER_MSG: &str = "quantifier operand invalid";
const BAD_OPTION_MSG: &str = "invalid embedded option";
pub(crate) const BAD_BACKREF_MSG: &str = "invalid backreference number";
const BAD_PATTERN_MSG: &str = "invalid regexp (reg version 0.8)";

/// A recursive descent parser for regular expressions.
pub(crate) struct Parser {
    pub(crate) chars: Vec<char>,
    pub(crate) position: usize,
    pub(crate) flags: Flags,
    pub(crate) tree: SyntaxTree,
    /// The number of groups opened so far. A back reference to a group that is still open is invalid.
    opened_group_count: usize,
    group_is_closed: Vec<bool>,
    depth: usize,
    pub(crate) is_long_pattern: bool,
}

/// The meaning of an escape sequence.
pub(crate) enum Escape {
    Char(char),
    Class(ClassUnicode),
    Assertion(Look),
    BackReference(usize),
}

/// Parses a regular expression, including any leading `***` prefix and embedded options.
///
/// # Errors
/// `2201B` for malformed expressions.
pub(crate) fn parse(pattern: &str, flags: Flags) -> PgResult<SyntaxTree> {
    let mut parser = Parser {
        chars: pattern.chars().collect(),
        position: 0,
        flags,
        tree: SyntaxTree::default(),
        opened_group_count: 0,
        group_is_closed: Vec::new(),
        depth: 0,
        is_long_pattern: pattern.len() > LONG_PATTERN_BYTES,
    };
    parser.parse_prefixes()?;
    parser.tree.ignore_case_rules = parser.flags.ignore_case.then_some(flags.ctype_rules);
    match parser.flags.flavor {
        Flavor::Basic => parser.tree.root = parser.parse_basic_branch(false)?,
        Flavor::Literal => parser.tree.root = parser.parse_rest_as_literal()?,
        Flavor::Advanced | Flavor::Extended => {
            parser.tree.root = parser.parse_alternation(false, false)?;
        }
    }
    if !parser.tree.is_within_limits(parser.tree.root) {
        return Err(super::too_complex_error());
    }
    if flags.ctype_rules != CtypeRules::Ascii {
        parser.tree.word_char_rules = Some(flags.ctype_rules);
        parser.tree.use_unicode_word_boundaries();
    }
    Ok(parser.tree)
}

impl Parser {
    pub(crate) fn peek(&self) -> Option<char> {
        self.chars.get(self.position).copied()
    }

    pub(crate) fn eat(&mut self, c: char) -> bool {
        let found = self.peek() == Some(c);
        self.position += usize::from(found);
        found
    }

    pub(crate) fn eat_str(&mut self, text: &str) -> bool {
        let found = self.chars[self.position..].iter().copied().take(text.len()).eq(text.chars());
        self.position += if found { text.len() } else { 0 };
        found
    }

    pub(crate) fn is_advanced_flavor(&self) -> bool {
        self.flags.flavor == Flavor::Advanced
    }

    /// Parses what may begin a pattern: the prefix `***:` or `***=`, and embedded options such as `(?i)`.
    fn parse_prefixes(&mut self) -> PgResult<()> {
        if self.flags.flavor == Flavor::Literal {
            return Ok(());
        }
        if self.chars.len() > 3 && self.eat_str("***") {
            match self.peek() {
                Some(':') => {
                    self.flags.flavor = Flavor::Advanced;
                    self.position += 1;
                }
                Some('=') => {
                    self.position += 1;
                    self.switch_to_literal_syntax();
                    return Ok(());
                }
                Some('?') => return Err(invalid_regex_error(BAD_PATTERN_MSG)),
                _ => return Err(invalid_regex_error(BAD_QUANTIFIER_MSG)),
            }
        }
        let has_option = self.chars.get(self.position + 2).is_some_and(char::is_ascii_alphabetic);
        if !self.is_advanced_flavor() || !has_option || !self.eat_str("(?") {
            return Ok(());
        }
        while let Some(option) = self.peek().filter(char::is_ascii_alphabetic) {
            if !self.flags.apply_option(option) {
                return Err(invalid_regex_error(BAD_OPTION_MSG));
            }
            self.position += 1;
        }
        if !self.eat(')') {
            return Err(invalid_regex_error(BAD_OPTION_MSG));
        }
        if self.flags.flavor == Flavor::Literal {
            self.switch_to_literal_syntax();
        }
        Ok(())
    }

    fn switch_to_literal_syntax(&mut self) {
        let Flags { ignore_case, ctype_rules, .. } = self.flags;
        self.flags = Flags { flavor: Flavor::Literal, ignore_case, ctype_rules, ..Flags::DEFAULT };
    }

    fn parse_rest_as_literal(&mut self) -> PgResult<NodeId> {
        let rest = self.chars.split_off(self.position);
        let parts = rest.into_iter().map(|c| self.check_size_and_interrupts().map(|()| self.char_node(c)));
        let parts = parts.collect::<PgResult<_>>()?;
        Ok(self.tree.push(Node::Concat(parts)))
    }

    pub(crate) fn char_node(&mut self, c: char) -> NodeId {
        let class = self.fold_if_ignoring_case(single_char(c));
        self.tree.push(Node::Class(class))
    }

    /// Skips whitespace and comments, if the options allow them.
    pub(crate) fn skip_ignored(&mut self) {
        loop {
            if self.flags.is_expanded_syntax {
                while self.peek().is_some_and(|c| matches!(c, ' ' | '\t' | '\n' | '\r' | '\x0B' | '\x0C')) {
                    self.position += 1;
                }
                if self.peek() == Some('#') {
                    while self.peek().is_some_and(|c| c != '\n') {
                        self.position += 1;
                    }
                    continue;
                }
            }
            if self.is_advanced_flavor() && self.eat_str("(?#") {
                while self.peek().is_some_and(|c| c != ')') {
                    self.position += 1;
                }
                self.position += usize::from(self.peek().is_some());
                continue;
            }
            return;
        }
    }

    /// Parses branches up to the end of the pattern, or to the parenthesis that closes a group. Inside a lookaround,
    /// groups do not capture.
    fn parse_alternation(&mut self, in_group: bool, in_lookaround: bool) -> PgResult<NodeId> {
        let mut branches = vec![self.parse_branch(in_group, in_lookaround)?];
        while self.eat('|') {
            branches.push(self.parse_branch(in_group, in_lookaround)?);
        }
        if in_group && !self.eat(')') {
            return Err(invalid_regex_error(BAD_PARENS_MSG));
        }
        Ok(if branches.len() == 1 { branches[0] } else { self.tree.push(Node::Alternation(branches)) })
    }

    fn parse_branch(&mut self, in_group: bool, in_lookaround: bool) -> PgResult<NodeId> {
        let mut parts = Vec::new();
        loop {
            self.check_size_and_interrupts()?;
            self.skip_ignored();
            match self.peek() {
                None | Some('|') => break,
                Some(')') if in_group => break,
                Some(')') if self.is_advanced_flavor() => return Err(invalid_regex_error(BAD_PARENS_MSG)),
                Some(c) => {
                    self.position += 1;
                    if let Some(part) = self.parse_quantified_atom(c, in_lookaround)? {
                        parts.push(part);
                    }
                }
            }
        }
        Ok(match parts[..] {
            [] => self.tree.push(Node::Empty),
            [part] => part,
            _ => self.tree.push(Node::Concat(parts)),
        })
    }

    /// Parses an atom with its optional quantifier, or a zero-width constraint such as `^`, which cannot have a
    /// quantifier.
    fn parse_quantified_atom(&mut self, c: char, in_lookaround: bool) -> PgResult<Option<NodeId>> {
        let look = |parser: &mut Self, look| Ok(Some(parser.tree.push(Node::Assertion(look))));
        let atom = match c {
            '^' => {
                let kind = self.line_start_assertion();
                return look(self, kind);
            }
            '$' => {
                let kind = self.line_end_assertion();
                return look(self, kind);
            }
            '*' | '+' | '?' => return Err(invalid_regex_error(BAD_QUANTIFIER_MSG)),
            '{' if self.starts_repeat_count() => return Err(invalid_regex_error(BAD_QUANTIFIER_MSG)),
            '(' => {
                let start = self.position;
                match self.parse_nested(|parser| parser.parse_group(in_lookaround))? {
                    GroupKind::Lookaround(id) => return Ok(Some(id)),
                    GroupKind::Plain(id) => {
                        assert!(self.position > start);
                        id
                    }
                }
            }
            '[' if self.eat_str("[:<:]]") => return look(self, Look::WordStartAscii),
            '[' if self.eat_str("[:>:]]") => return look(self, Look::WordEndAscii),
            '[' => {
                let class = self.parse_bracket_expression()?;
                self.tree.push(Node::Class(class))
            }
            '.' => {
                let class = self.any_char_class();
                self.tree.push(Node::Class(class))
            }
            '\\' => match self.parse_escape()? {
                Escape::Assertion(found) => return look(self, found),
                Escape::Char(c) => self.char_node(c),
                Escape::Class(class) => self.tree.push(Node::Class(class)),
                Escape::BackReference(group) => {
                    if in_lookaround || !self.is_group_closed(group) {
                        return Err(invalid_regex_error(BAD_BACKREF_MSG));
                    }
                    self.tree.push(Node::BackReference(group))
                }
            },
            c => self.char_node(c),
        };
        self.skip_ignored();
        self.parse_quantifier(atom)
    }

    pub(crate) fn line_start_assertion(&self) -> Look {
        if self.flags.anchors_match_at_newline { Look::StartLF } else { Look::Start }
    }

    pub(crate) fn line_end_assertion(&self) -> Look {
        if self.flags.anchors_match_at_newline { Look::EndLF } else { Look::End }
    }

    /// Whether a capturing group's closing parenthesis has been parsed, so that a back reference to it is valid.
    pub(crate) fn is_group_closed(&self, group: usize) -> bool {
        group.checked_sub(1).and_then(|at| self.group_is_closed.get(at)) == Some(&true)
    }

    /// Wraps the node that `parse` returns in a new capturing group.
    pub(crate) fn parse_capturing_group(
        &mut self,
        parse: impl Fn(&mut Self) -> PgResult<NodeId>,
    ) -> PgResult<NodeId> {
        self.opened_group_count += 1;
        self.group_is_closed.push(false);
        self.tree.groups.push(0);
        let index = self.opened_group_count;
        let node = parse(self)?;
        self.group_is_closed[index - 1] = true;
        let id = self.tree.push(Node::Group { node, index });
        self.tree.groups[index - 1] = id;
        Ok(id)
    }

    /// Parses the contents of parentheses with `parse`, enforcing the nesting and size limits.
    pub(crate) fn parse_nested<T>(&mut self, parse: impl FnOnce(&mut Self) -> PgResult<T>) -> PgResult<T> {
        self.depth += 1;
        let read =
            if self.depth <= MAX_NESTING { parse(self)? } else { return Err(super::too_complex_error()) };
        self.depth -= 1;
        let newest = self.tree.nodes.len() - 1;
        if self.tree.is_within_limits(newest) { Ok(read) } else { Err(super::too_complex_error()) }
    }

    pub(crate) fn any_char_class(&self) -> ClassUnicode {
        let mut class = ClassUnicode::new([ClassUnicodeRange::new('\0', char::MAX)]);
        if self.flags.dot_excludes_newline {
            class.difference(&single_char('\n'));
        }
        class
    }

    /// Parses a group or lookaround. The opening parenthesis has already been consumed.
    fn parse_group(&mut self, in_lookaround: bool) -> PgResult<GroupKind> {
        if !self.is_advanced_flavor() || !self.eat('?') {
            if in_lookaround {
                return self.parse_alternation(true, true).map(GroupKind::Plain);
            }
            return self
                .parse_capturing_group(|parser| parser.parse_alternation(true, false))
                .map(GroupKind::Plain);
        }
        let (is_lookbehind, negated) = if self.eat(':') {
            return self.parse_alternation(true, in_lookaround).map(GroupKind::Plain);
        } else if self.eat('=') {
            (false, false)
        } else if self.eat('!') {
            (false, true)
        } else if self.eat_str("<=") {
            (true, false)
        } else if self.eat_str("<!") {
            (true, true)
        } else {
            return Err(invalid_regex_error(BAD_QUANTIFIER_MSG));
        };
        let node = self.parse_alternation(true, true)?;
        Ok(GroupKind::Lookaround(self.tree.push(Node::Lookaround { node, is_lookbehind, negated })))
    }

    /// Whether the opening brace that was just consumed starts a repeat count such as `{2,5}`. It does if a digit
    /// follows.
    fn starts_repeat_count(&mut self) -> bool {
        let mut at = self.position;
        if self.flags.is_expanded_syntax {
            at += self.chars[at..].iter().take_while(|c| c.is_ascii_whitespace()).count();
        }
        self.chars.get(at).is_some_and(char::is_ascii_digit)
    }

    fn parse_quantifier(&mut self, node: NodeId) -> PgResult<Option<NodeId>> {
        let (min, max, may_prefer) = match self.peek() {
            Some('*') => (0, None, true),
            Some('+') => (1, None, true),
            Some('?') => (0, Some(1), true),
            Some('{') => {
                self.position += 1;
                if !self.starts_repeat_count() {
                    // The brace does not start a bound, so it is an ordinary character.
                    self.position -= 1;
                    return Ok(Some(node));
                }
                let (min, max, may_prefer) = self.parse_repeat_bound()?;
                self.position -= 1;
                (min, max, may_prefer)
            }
            _ => return Ok(Some(node)),
        };
        self.position += 1;
        let is_short = self.is_advanced_flavor() && self.eat('?');
        let preference = match (may_prefer, is_short) {
            (false, _) => Greediness::None,
            (true, true) => Greediness::NonGreedy,
            (true, false) => Greediness::Greedy,
        };
        Ok(self.make_repetition(node, min, max, preference))
    }

    /// Builds a repetition node. Returns `None` if the maximum count is zero.
    pub(crate) fn make_repetition(
        &mut self,
        node: NodeId,
        min: u32,
        max: Option<u32>,
        preference: Greediness,
    ) -> Option<NodeId> {
        match (min, max) {
            (_, Some(0)) => None,
            (1, Some(1)) if preference == Greediness::None => Some(node),
            _ => Some(self.tree.repeat(node, min, max, preference)),
        }
    }

    /// Parses a repeat count after its opening brace: `m}`, `m,}` or `m,n}`. Returns the minimum, the maximum, and
    /// whether the quantifier has a greediness of its own. `{m}` has none, and keeps that of its operand.
    pub(crate) fn parse_repeat_bound(&mut self) -> PgResult<(u32, Option<u32>, bool)> {
        let min = self.parse_repeat_count()?;
        self.skip_bound_spaces();
        let (max, may_prefer) = if self.eat(',') {
            self.skip_bound_spaces();
            let max = if self.peek().is_some_and(|c| c.is_ascii_digit()) {
                Some(self.parse_repeat_count()?)
            } else {
                None
            };
            if max.is_some_and(|max| min > max) {
                return Err(invalid_regex_error(BAD_COUNT_MSG));
            }
            (max, true)
        } else {
            (Some(min), false)
        };
        self.skip_bound_spaces();
        if self.peek().is_none() {
            return Err(invalid_regex_error(BAD_BRACES_MSG));
        }
        if !self.eat_str(if self.flags.flavor == Flavor::Basic { "\\}" } else { "}" }) {
            return Err(invalid_regex_error(BAD_COUNT_MSG));
        }
        Ok((min, max, may_prefer))
    }

    fn skip_bound_spaces(&mut self) {
        if self.flags.is_expanded_syntax {
            self.skip_ignored();
        }
    }

    fn parse_repeat_count(&mut self) -> PgResult<u32> {
        self.skip_bound_spaces();
        let mut value = 0;
        while let Some(digit) = self.peek().and_then(|c| c.to_digit(10)) {
            // A count above the maximum is an error regardless of what follows.
            value = value * 10 + digit;
            if value > MAX_REPEAT {
                return Err(invalid_regex_error(BAD_COUNT_MSG));
            }
            self.position += 1;
        }
        Ok(value)
    }

    /// Applies case-insensitivity to a set.
    pub(crate) fn fold_if_ignoring_case(&self, class: ClassUnicode) -> ClassUnicode {
        if self.flags.ignore_case { fold_case(class, self.flags.ctype_rules) } else { class }
    }
}

/// Whether a parenthesized construct is an ordinary group or a lookaround.
enum GroupKind {
    Plain(NodeId),
    Lookaround(NodeId),
}
