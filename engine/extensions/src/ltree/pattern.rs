//! Parsing, printing and matching of labels and of the pattern types `lquery` and `ltxtquery`.

use super::{MAX_LEVELS, Path, check_level_count, value_text};
use crate::boolean_query::BooleanQuery;
use crate::calls::{push_checked, syntax_error};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::extension::{CtypeRules, FromDatum};
use redoubt_functions::{Datum, interrupts};
use redoubt_version::Behavior;
use std::fmt::{self, Display};

pub(super) type TextQuery<'a> = BooleanQuery<Word<'a>>;

pub(super) struct Lquery<'a>(pub Vec<LqueryLevel<'a>>);

/// One dot-separated item of an `lquery`, which matches a run of consecutive labels.
pub(super) struct LqueryLevel<'a> {
    negated: bool,
    /// The alternative labels. Empty for `*`.
    words: Vec<Word<'a>>,
    /// The minimum and maximum number of labels to match, if the item has a quantifier.
    quantifier: Option<(usize, usize)>,
}

/// A label with modifiers: `@` ignores case, `*` matches a prefix, `%` matches parts between underscores.
pub(super) struct Word<'a> {
    label: &'a str,
    modifiers: &'a str,
}

pub(super) struct Scanner<'a> {
    type_name: &'static str,
    text: &'a str,
    rest: &'a str,
    ctype_rules: CtypeRules,
}

impl<'a> Scanner<'a> {
    pub(super) fn new(type_name: &'static str, text: &'a str, ctype_rules: CtypeRules) -> Self {
        Scanner { type_name, text, rest: text, ctype_rules }
    }

    /// Parses the entire input as items separated by dots.
    pub(super) fn parse_dot_separated<T>(&mut self, item: fn(&mut Self) -> PgResult<T>) -> PgResult<Vec<T>> {
        let items = self.parse_separated('.', item)?;
        if self.rest.is_empty() { Ok(items) } else { Err(self.unexpected_token_error()) }
    }

    pub(super) fn parse_label(&mut self) -> PgResult<&'a str> {
        let letters = self.ctype_rules;
        let (marks, max_chars) = Behavior::WiderLtreeLabels.select_if_enabled(("_-", 1000), ("_", 255));
        let label = self.take_while(|c| marks.contains(c) || letters.is_alphanumeric(c));
        match label.chars().count() {
            0 => Err(self.unexpected_token_error()),
            len if len <= max_chars => Ok(label),
            len => Err(PgError::new(code::NAME_TOO_LONG, "label string is too long").detail(format!(
                "Label length is {len}, must be at most {max_chars}, at character {}.",
                self.position()
            ))),
        }
    }

    fn parse_separated<T>(&mut self, by: char, item: fn(&mut Self) -> PgResult<T>) -> PgResult<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.eat(by) {
            push_checked(&mut items, item(self)?)?;
        }
        Ok(items)
    }

    fn eat(&mut self, c: char) -> bool {
        self.rest.strip_prefix(c).map(|rest| self.rest = rest).is_some()
    }

    fn take_while(&mut self, test: impl Fn(char) -> bool) -> &'a str {
        let run;
        (run, self.rest) = self.rest.split_at(self.rest.find(|c| !test(c)).unwrap_or(self.rest.len()));
        run
    }

    fn position(&self) -> usize {
        self.text[..self.text.len() - self.rest.len()].chars().count() + 1
    }

    fn unexpected_token_error(&self) -> PgError {
        match self.rest {
            "" => syntax_error(format!("{} syntax error", self.type_name)).detail("Unexpected end of input."),
            _ => syntax_error(format!("{} syntax error at character {}", self.type_name, self.position())),
        }
    }

    fn parse_word(&mut self) -> PgResult<Word<'a>> {
        Ok(Word { label: self.parse_label()?, modifiers: self.take_while(|c| "%@*".contains(c)) })
    }

    fn parse_level(&mut self) -> PgResult<LqueryLevel<'a>> {
        let negated = self.eat('!');
        if negated && (self.rest.is_empty() || self.rest.starts_with('.')) {
            let message = format!("lquery syntax error at character {}", self.position());
            return Err(syntax_error(message).detail("Empty labels are not allowed."));
        }
        let words =
            if !negated && self.eat('*') { Vec::new() } else { self.parse_separated('|', Self::parse_word)? };
        Ok(LqueryLevel {
            negated,
            words,
            quantifier: self.eat('{').then(|| self.parse_quantifier()).transpose()?,
        })
    }

    fn parse_quantifier(&mut self) -> PgResult<(usize, usize)> {
        let low = self.parse_quantifier_limit("Low", 0)?;
        let least = low.unwrap_or(0);
        let high = if self.eat(',') {
            self.parse_quantifier_limit("High", least)?.or(Some(MAX_LEVELS))
        } else {
            low
        };
        high.filter(|_| self.eat('}')).map(|most| (least, most)).ok_or_else(|| self.unexpected_token_error())
    }

    fn parse_quantifier_limit(&mut self, which: &str, least: usize) -> PgResult<Option<usize>> {
        let digits = self.take_while(|c| c.is_ascii_digit());
        let (code, wrong) = match digits.parse() {
            _ if digits.is_empty() => return Ok(None),
            Ok(limit) if limit < least => {
                (code::SYNTAX_ERROR, format!("Low limit ({least}) is greater than high limit ({limit})"))
            }
            Ok(limit @ ..=MAX_LEVELS) => return Ok(Some(limit)),
            _ => (
                code::PROGRAM_LIMIT_EXCEEDED,
                format!("{which} limit ({digits}) exceeds the maximum allowed ({MAX_LEVELS})"),
            ),
        };
        let detail = format!("{wrong}, at character {}.", self.position() - digits.len());
        Err(PgError::new(code, "lquery syntax error").detail(detail))
    }
}

pub(super) fn parse_text_query(text: &str, letters: CtypeRules) -> PgResult<TextQuery<'_>> {
    BooleanQuery::parse(text, |rest| {
        let mut scanner = Scanner::new("ltxtquery", rest, letters);
        Ok((scanner.parse_word().map_err(|_| syntax_error("operand syntax error"))?, scanner.rest))
    })
}

impl<'a> FromDatum<'a> for TextQuery<'a> {
    fn from_datum(datum: &'a Datum) -> PgResult<Self> {
        parse_text_query(value_text(datum)?, CtypeRules::Unicode)
    }
}

impl<'a> FromDatum<'a> for Lquery<'a> {
    fn from_datum(datum: &'a Datum) -> PgResult<Self> {
        Lquery::parse(value_text(datum)?, CtypeRules::Unicode)
    }
}

impl<'a> Lquery<'a> {
    pub(super) fn parse(text: &'a str, letters: CtypeRules) -> PgResult<Self> {
        check_level_count("lquery items", text.split('.').count())?;
        Scanner::new("lquery", text, letters).parse_dot_separated(Scanner::parse_level).map(Lquery)
    }

    /// Whether the pattern matches `path`. All possible matches are tracked at once, so the time is bounded by the
    /// number of labels in `path` times the number of dot-separated items in the pattern.
    pub(super) fn matches(&self, path: &Path) -> PgResult<bool> {
        // The possible numbers of labels consumed by the levels so far, in ascending order.
        let mut taken = vec![0];
        for level in &self.0 {
            interrupts::check()?;
            let (least, most) =
                level.quantifier.unwrap_or(if level.words.is_empty() { (0, MAX_LEVELS) } else { (1, 1) });
            let mut end = 0;
            for start in std::mem::take(&mut taken) {
                end = end.max(start);
                while end < start + most && path.0.get(end).is_some_and(|label| level.matches(label)) {
                    end += 1;
                }
                taken.extend(taken.last().map_or(0, |last| last + 1).max(start + least)..=end);
            }
            if taken.is_empty() {
                break;
            }
        }
        Ok(taken.last() == Some(&path.0.len()))
    }
}

impl<'a> LqueryLevel<'a> {
    /// Returns the label if this level matches exactly one literal label.
    pub(super) fn exact_label(&self) -> Option<&'a str> {
        match &self.words[..] {
            [only] if !self.negated && self.quantifier.is_none() => only.exact_label(),
            _ => None,
        }
    }

    fn matches(&self, label: &str) -> bool {
        self.words.is_empty() || self.words.iter().any(|word| word.matches(label)) != self.negated
    }
}

impl<'a> Word<'a> {
    pub(super) fn exact_label(&self) -> Option<&'a str> {
        self.modifiers.is_empty().then_some(self.label)
    }

    pub(super) fn matches(&self, label: &str) -> bool {
        let fits = |own: &str, found: &str| {
            if self.modifiers.contains('*') { found.starts_with(own) } else { found == own }
        };
        let test = |own: &str, label: &str| match self.modifiers.contains('%') {
            true => own.split('_').all(|own| own.is_empty() || label.split('_').any(|part| fits(own, part))),
            false => fits(own, label),
        };
        match self.modifiers.contains('@') {
            true => test(&CtypeRules::Unicode.lower_text(self.label), &CtypeRules::Unicode.lower_text(label)),
            false => test(self.label, label),
        }
    }
}

impl Display for Word<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.label)?;
        "%@*".chars().filter(|c| self.modifiers.contains(*c)).try_for_each(|c| c.fmt(f))
    }
}

impl Display for LqueryLevel<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = Vec::from_iter(self.words.iter().map(Word::to_string)).join("|");
        write!(f, "{}{}", if self.negated { "!" } else { "" }, if words.is_empty() { "*" } else { &words })?;
        match self.quantifier {
            None => Ok(()),
            Some((least, most)) if least == most => write!(f, "{{{least}}}"),
            Some((0, MAX_LEVELS)) => f.write_str(if words.is_empty() { "" } else { "{,}" }),
            Some((0, most)) => write!(f, "{{,{most}}}"),
            Some((least, MAX_LEVELS)) => write!(f, "{{{least},}}"),
            Some((least, most)) => write!(f, "{{{least},{most}}}"),
        }
    }
}

impl Display for Lquery<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Vec::from_iter(self.0.iter().map(LqueryLevel::to_string)).join("."))
    }
}
