//! Finds the tokens of a statement that PostgreSQL would replace by parameters. PostgreSQL uses the analyzed query for
//! this. Using tokens gives nearly the same result, and also works for statements with a cached plan, which are never
//! parsed.

use redoubt_version::Behavior;
use std::ops::Range;

const QUERY_STARTS: [&str; 9] =
    ["select", "values", "table", "with", "insert", "update", "delete", "merge", "("];
const SET_OPERATIONS: [&str; 3] = ["union", "intersect", "except"];
/// Reserved words that end a list of output columns or of sort or grouping keys. UNION, INTERSECT and EXCEPT, which are
/// listed separately, have the same effect.
const CLAUSES: [&str; 12] =
    ["from", "where", "group", "having", "window", "order", "limit", "offset", "fetch", "for", "on", "into"];
/// The type names after which numbers in parentheses are a length or a precision, not constants.
const TYPES_WITH_MODIFIERS: [&str; 22] = [
    "bit",
    "bpchar",
    "char",
    "character",
    "current_time",
    "current_timestamp",
    "dec",
    "decimal",
    "float",
    "interval",
    "localtime",
    "localtimestamp",
    "nchar",
    "numeric",
    "second",
    "time",
    "timestamp",
    "timestamptz",
    "timetz",
    "varbit",
    "varchar",
    "varying",
];
/// Words that can continue a type name.
const TYPE_NAME_CONTINUATIONS: [&str; 9] =
    ["precision", "varying", "character", "char", "with", "without", "time", "zone", "array"];
/// Keywords after which a minus is a sign rather than a subtraction.
const KEYWORDS_BEFORE_OPERAND: [&str; 22] = [
    "select",
    "distinct",
    "all",
    "where",
    "having",
    "on",
    "and",
    "or",
    "not",
    "between",
    "symmetric",
    "case",
    "when",
    "then",
    "else",
    "limit",
    "offset",
    "by",
    "from",
    "for",
    "return",
    "returning",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TokenRole {
    /// The token is displayed and is part of the fingerprint.
    Plain,
    /// The token may look like a constant, but it is part of a type or is a column position. It is therefore displayed
    /// and is part of the fingerprint.
    Fixed,
    /// The token is displayed but is not part of the fingerprint.
    Noise,
    /// A parameter reference, `$n`.
    Parameter,
    Constant,
    /// The first token of a list of constants. The length of the list does not affect the fingerprint.
    List,
    /// A token after the first one of a constant or a list.
    Continuation,
}

pub(super) struct Token<'a> {
    pub text: &'a str,
    pub start: usize,
    pub role: TokenRole,
    /// The index of the next token at the same nesting level. For an opening bracket, this is the token after the
    /// closing bracket.
    next: usize,
    /// The index of the enclosing opening bracket.
    parent: Option<usize>,
}

pub(super) struct Tokens<'a> {
    pub all: Vec<Token<'a>>,
}

impl<'a> Tokens<'a> {
    pub(super) fn new(text: &'a str, ranges: Vec<Range<usize>>) -> Self {
        let (mut all, mut parent) = (Vec::<Token<'a>>::with_capacity(ranges.len()), None::<usize>);
        for (at, range) in ranges.into_iter().enumerate() {
            let (start, text) = (range.start, &text[range]);
            all.push(Token { text, start, role: TokenRole::Plain, next: at + 1, parent });
            match (text, parent) {
                ("(" | "[", _) => parent = Some(at),
                (")" | "]", Some(open)) => (all[open].next, parent) = (at + 1, all[open].parent),
                _ => {}
            }
        }
        Tokens { all }
    }

    /// Marks the constants of a query, starting at the token `from`.
    pub(super) fn mark_query(&mut self, from: usize) {
        for at in from..self.all.len() {
            if self.all[at].role != TokenRole::Plain {
                continue;
            }
            let text = self.text(at);
            if text.starts_with('$') && is_number(&text[1..]) {
                self.all[at].role = TokenRole::Parameter;
            } else if self.is_constant(at) {
                self.all[at].role = TokenRole::Constant;
            } else if text == "-" && self.is_sign(at) {
                self.mark_span(at..at + 2, TokenRole::Constant);
            } else if text == "::" {
                self.mark(at + 1..self.end_of_type(at + 1), TokenRole::Fixed);
            } else if text == "(" && self.has_modifiers(at) {
                self.mark(self.inside(at), TokenRole::Fixed);
            } else if self.is(at, "as")
                && let Some(open) = self.all[at].parent.filter(|open| self.is(open.wrapping_sub(1), "cast"))
            {
                self.mark(at + 1..self.inside(open).end, TokenRole::Fixed);
            } else {
                for key in self.keys(at) {
                    if key.len() == 1 && is_number(self.text(key.start)) {
                        self.mark(key, TokenRole::Fixed);
                    }
                }
            }
        }
        if Behavior::GroupedStatements.is_on() {
            (from..self.all.len()).for_each(|at| self.mark_list(at));
        }
    }

    /// Marks the constants of a utility statement, most of which stay in the text. Unlike in PostgreSQL, passwords are
    /// replaced.
    pub(super) fn mark_utility(&mut self) {
        for at in 1..self.all.len() {
            if self.is(at - 1, "password") && self.is_constant(at) {
                self.all[at].role = TokenRole::Constant;
            }
        }
        if !Behavior::GroupedStatements.is_on() {
            return;
        }
        let behind = |word| self.siblings(0..self.all.len()).find(|at| self.is(*at, word)).map(|at| at + 1);
        let query = match &*self.text(0).to_ascii_lowercase() {
            "call" => Some(1),
            "declare" => behind("for"),
            "explain" if self.is(1, "(") && !self.is_any(2, &QUERY_STARTS) => Some(self.all[1].next),
            "explain" => Some(1),
            "create" if (1..4).any(|at| self.is_any(at, &["table", "materialized"])) => behind("as"),
            "set" => return self.mark_set(),
            "prepare" if !self.is(1, "transaction") => None,
            "begin" | "commit" | "rollback" | "release" | "savepoint" | "prepare" | "deallocate" => {
                return self.mark_name();
            }
            _ => None,
        };
        if let Some(from) = query.filter(|from| !self.is(*from, "execute")) {
            self.mark_query(from);
        }
    }

    /// Keeps the constants of sort and grouping keys that repeat an output column or another key. Such a key is only a
    /// reference to the other expression, so its constants stay in the text.
    pub(super) fn keep_repeated_keys(&mut self) {
        let mut repeated = Vec::new();
        for select in (0..self.all.len()).filter(|at| self.is(*at, "select")) {
            let first = match self.is_any(select + 1, &["distinct", "all"]) {
                true if self.is(select + 2, "on") => self.next_sibling(select + 3),
                is_quantified => select + 1 + usize::from(is_quantified),
            };
            let mut known = self.split_at_commas(first..self.end_of_clause(first));
            let own = self.siblings(select + 1..self.all.len());
            let own = Vec::from_iter(own.take_while(|at| !self.ends_select(*at)));
            // ORDER BY is resolved first, then GROUP BY, then DISTINCT ON.
            for key in own.into_iter().rev().flat_map(|at| self.keys(at)) {
                if known.iter().any(|column| self.repeats(&key, column)) {
                    repeated.push(key);
                } else {
                    known.push(key);
                }
            }
        }
        repeated.into_iter().for_each(|key| self.mark(key, TokenRole::Fixed));
    }

    pub(super) fn is_any(&self, at: usize, words: &[&str]) -> bool {
        let text = self.text(at);
        words.iter().any(|word| text.eq_ignore_ascii_case(word))
    }

    fn is(&self, at: usize, word: &str) -> bool {
        self.text(at).eq_ignore_ascii_case(word)
    }

    /// Returns a token's text, or an empty string if `at` is out of range, so that callers can look back with
    /// `wrapping_sub`.
    fn text(&self, at: usize) -> &'a str {
        self.all.get(at).map_or("", |token| token.text)
    }

    fn next_sibling(&self, at: usize) -> usize {
        self.all.get(at).map_or(self.all.len(), |token| token.next)
    }

    /// Returns the range of tokens between an opening bracket and its closing bracket.
    fn inside(&self, open: usize) -> Range<usize> {
        open + 1..self.next_sibling(open).saturating_sub(1).max(open + 1)
    }

    /// Iterates over the top-level tokens of a range, skipping the contents of brackets and the closing brackets.
    fn siblings(&self, range: Range<usize>) -> impl Iterator<Item = usize> {
        let end = range.end.min(self.all.len());
        std::iter::successors(Some(range.start), |at| Some(self.next_sibling(*at)))
            .take_while(move |at| *at < end)
    }

    /// Splits a range of tokens at its top-level commas.
    fn split_at_commas(&self, list: Range<usize>) -> Vec<Range<usize>> {
        let ends = self.siblings(list.clone()).filter(|at| self.text(*at) == ",").chain([list.end]);
        let mut start = list.start;
        ends.map(|end| std::mem::replace(&mut start, end + 1)..end).filter(|item| !item.is_empty()).collect()
    }

    fn mark(&mut self, range: Range<usize>, role: TokenRole) {
        self.all.get_mut(range).into_iter().flatten().for_each(|token| token.role = role);
    }

    /// Marks a range of tokens that are replaced by a single parameter.
    fn mark_span(&mut self, range: Range<usize>, role: TokenRole) {
        self.mark(range.clone(), TokenRole::Continuation);
        self.mark(range.start..range.start + 1, role);
    }

    fn is_constant(&self, at: usize) -> bool {
        let (text, back) = (self.text(at), |count| at.wrapping_sub(count));
        if is_number(text) || text.ends_with('\'') || (text.starts_with('$') && text.ends_with('$')) {
            return true;
        }
        if self.is_any(at, &["null", "true", "false"]) {
            let is_test = (self.is(back(1), "not") && self.is(back(2), "is"))
                || (self.is(at, "null") && self.is(back(1), "from") && self.is(back(2), "distinct"));
            return !is_test && !self.is_any(back(1), &["is", ".", "as"]);
        }
        // The grammar turns the ALL of `LIMIT ALL` and the field name of `EXTRACT` into constants.
        (self.is(back(1), "limit") && self.is(at, "all"))
            || (self.text(back(1)) == "(" && self.is(back(2), "extract") && self.is(at + 1, "from"))
    }

    /// Whether the minus at `at` is the sign of a number. It is not if the number has a cast, which binds more tightly.
    fn is_sign(&self, at: usize) -> bool {
        let before = at.wrapping_sub(1);
        is_number(self.text(at + 1))
            && self.text(at + 2) != "::"
            && (self.text(before).ends_with(|c| "([,:=<>+-*/%^&|#~@!?".contains(c))
                || self.is_any(before, &KEYWORDS_BEFORE_OPERAND))
    }

    fn has_modifiers(&self, open: usize) -> bool {
        self.is_any(open.wrapping_sub(1), &TYPES_WITH_MODIFIERS)
            && self
                .inside(open)
                .map(|at| self.text(at))
                .all(|text| is_number(text) || text == "," || text == "-")
    }

    fn end_of_type(&self, name: usize) -> usize {
        let mut at = self.next_sibling(name);
        loop {
            at = match self.text(at) {
                "." => self.next_sibling(at + 1),
                "(" | "[" => self.next_sibling(at),
                _ if self.is_any(at, &TYPE_NAME_CONTINUATIONS) => at + 1,
                _ => return at,
            };
        }
    }

    fn ends_select(&self, at: usize) -> bool {
        self.is_any(at, &[")", "returning"]) || self.is_any(at, &SET_OPERATIONS)
    }

    fn end_of_clause(&self, from: usize) -> usize {
        // The words do not start a clause in `t.order`, `AS order`, `IS DISTINCT FROM` and `WITHIN GROUP`.
        let is_keyword = |at: usize| !self.is_any(at.wrapping_sub(1), &[".", "as", "distinct", "within"]);
        let is_end = |at: &usize| self.ends_select(*at) || (self.is_any(*at, &CLAUSES) && is_keyword(*at));
        self.siblings(from..self.all.len()).find(is_end).unwrap_or(self.all.len())
    }

    /// Returns the key expressions of the GROUP BY, DISTINCT ON or query-level ORDER BY clause that starts at `at`, if
    /// there is one.
    fn keys(&self, at: usize) -> Vec<Range<usize>> {
        let is_of_query = || self.all[at].parent.is_none_or(|open| self.is_any(open + 1, &QUERY_STARTS));
        let is_grouping = self.is(at + 1, "by") && self.is(at, "group");
        let list = if is_grouping || (self.is(at + 1, "by") && self.is(at, "order") && is_of_query()) {
            let first = at + 2 + usize::from(self.is_any(at + 2, &["distinct", "all"]));
            first..self.end_of_clause(first)
        } else if self.is(at + 1, "on") && self.is(at, "distinct") {
            self.inside(at + 2)
        } else {
            return Vec::new();
        };
        let (mut keys, mut open) = (Vec::new(), self.split_at_commas(list));
        open.reverse();
        while let Some(item) = open.pop() {
            let is_direction = |at: &usize| self.is_any(*at, &["asc", "desc", "using", "nulls"]);
            let key = item.start..self.siblings(item.clone()).skip(1).find(is_direction).unwrap_or(item.end);
            let bracket = match is_grouping {
                true if self.is_any(key.start, &["rollup", "cube"]) => key.start + 1,
                true if self.is(key.start, "grouping") && self.is(key.start + 1, "sets") => key.start + 2,
                _ => key.start,
            };
            let is_bracketed = self.text(bracket) == "("
                && self.next_sibling(bracket) == key.end
                && !self.is_any(bracket + 1, &["select", "values", "table", "with"]);
            let parts = if is_bracketed { self.split_at_commas(self.inside(bracket)) } else { Vec::new() };
            if parts.len() == 1 || (is_grouping && is_bracketed) {
                open.extend(parts.into_iter().rev());
            } else {
                keys.push(key);
            }
        }
        keys
    }

    /// Whether `key` is the same expression as the output column `column`, ignoring the column's alias.
    fn repeats(&self, key: &Range<usize>, column: &Range<usize>) -> bool {
        let is_same = |(a, b): (usize, usize)| match self.text(a) {
            quoted if quoted.ends_with(['\'', '"', '$']) => quoted == self.text(b),
            word => self.is(b, word),
        };
        let has_alias_at_most = match column.len().checked_sub(key.len()) {
            Some(0 | 1) => true,
            Some(2) => self.is(column.end - 2, "as"),
            _ => false,
        };
        has_alias_at_most && key.clone().zip(column.clone()).all(is_same)
    }

    /// Marks the IN or ARRAY list that starts at the bracket `open`, if it contains only constants and parameters.
    fn mark_list(&mut self, open: usize) {
        let back = |count| open.wrapping_sub(count);
        let is_in = self.text(open) == "(" && self.is(back(1), "in");
        if !(is_in || (self.text(open) == "[" && self.is(back(1), "array"))) {
            return;
        }
        let is_value = |at: usize| {
            let is_typed_string =
                self.text(at + 1).ends_with('\'') && self.text(at).starts_with(char::is_alphabetic);
            self.all[at].role != TokenRole::Plain
                || self.is_any(at, &["(", ")", "::", "cast", "as"])
                || (is_typed_string && self.is_any(at - 1, &["(", "[", ","]) && !self.is(at, "select"))
        };
        let list = self.inside(open);
        let items = self.split_at_commas(list.clone());
        if items.len() < 2 || !items.into_iter().flatten().all(is_value) {
            return;
        }
        // `IN (...)` and `= ANY (ARRAY[...])` get the same fingerprint.
        if is_in {
            self.mark(back(1)..list.end + 1, TokenRole::Noise);
        } else if self.text(back(4)) == "=" && self.is(back(3), "any") && self.text(list.end + 1) == ")" {
            self.mark(back(4)..list.end + 2, TokenRole::Noise);
        }
        self.mark_span(list, TokenRole::List);
    }

    /// Marks the value of a SET statement. If there are several values, only the first is replaced.
    fn mark_set(&mut self) {
        let has_scope = self.is_any(1, &["local", "session"]) && !self.is_any(2, &["=", "to", "."]);
        let mut at = 2 + usize::from(has_scope);
        while self.text(at) == "." {
            at += 2;
        }
        let value = match self.is_any(at, &["=", "to"]) {
            true => at + 1,
            false if self.is_any(at - 1, &["schema", "role", "names"]) => at,
            false => return,
        };
        if self.is(1, "session") && has_scope {
            self.mark(1..2, TokenRole::Noise);
        }
        self.mark(at..value, TokenRole::Noise);
        if !self.is_any(value, &["default", "from", ""]) {
            self.mark(value..self.all.len(), TokenRole::Noise);
            let length = 1 + usize::from(self.is_any(value, &["-", "+"]));
            self.mark_span(value..value + length, TokenRole::Constant);
        }
    }

    /// Marks the name of a savepoint, prepared transaction or prepared statement as a constant, and excludes optional
    /// keywords from the fingerprint.
    fn mark_name(&mut self) {
        let last = self.all.len() - 1;
        let has_name = match self.is_any(0, &["begin", "commit", "rollback"]) {
            true => (1..last).any(|at| self.is_any(at, &["to", "prepared"])),
            false => last > 0 && !self.is(last, "all"),
        };
        for at in 1..=last {
            if has_name && at == last {
                self.all[at].role = TokenRole::Constant;
            } else if self.is_any(at, &["work", "transaction", "savepoint", "prepare"]) {
                self.all[at].role = TokenRole::Noise;
            }
        }
    }
}

fn is_number(token: &str) -> bool {
    token.trim_start_matches('.').starts_with(|c: char| c.is_ascii_digit())
}
