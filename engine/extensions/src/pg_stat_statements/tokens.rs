//! Finds the tokens of a statement that PostgreSQL would replace by parameters. PostgreSQL uses the analyzed query for
//! this. Using tokens gives nearly the same result, and also works for statements with a cached plan, which are never
//! parsed.

use redoubt_version::Behavior;
use std::ops::Range;

const QUERY_START_KEYWORDS: [&str; 9] =
    ["select", "values", "table", "with", "insert", "update", "delete", "merge", "("];
const SET_OPERATIONS: [&str; 3] = ["union", "intersect", "except"];
/// Reserved words that end a list of output columns or of sort or grouping keys. UNION, INTERSECT and EXCEPT, which are
/// listed separately, have the same effect.
const CLAUSE_KEYWORDS: [&str; 12] =
    ["from", "where", "group", "having", "window", "order", "limit", "offset", "fetch", "for", "on", "into"];
/// The type names after which numbers in parentheses are a length or a precision, rather than constants to normalize.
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
/// Keywords after which `-` is a number's sign rather than a subtraction.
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
    /// The token appears in the normalized statement text and is part of the fingerprint.
    Plain,
    /// The token may look like a constant, but it is part of a type or is a column position. It is therefore kept in
    /// the normalized text and is part of the fingerprint.
    RetainedLiteral,
    /// The token appears in the normalized statement text but is not part of the fingerprint.
    IgnoredInFingerprint,
    /// A parameter reference, `$n`.
    Parameter,
    Constant,
    /// The first token of a list of constants. The length of the list does not affect the fingerprint.
    ConstantList,
    /// A token that continues a constant or a list of constants, after its first token.
    ConstantContinuation,
}

pub(super) struct Token<'a> {
    pub text: &'a str,
    pub start: usize,
    pub role: TokenRole,
    /// The index of the next token at the same nesting level. For an opening bracket, this is the token after the
    /// closing bracket.
    next_sibling_index: usize,
    /// The index of the enclosing opening bracket.
    enclosing_bracket: Option<usize>,
}

pub(super) struct Tokens<'a> {
    pub tokens: Vec<Token<'a>>,
}

impl<'a> Tokens<'a> {
    pub(super) fn new(text: &'a str, ranges: Vec<Range<usize>>) -> Self {
        let (mut tokens, mut enclosing_bracket) =
            (Vec::<Token<'a>>::with_capacity(ranges.len()), None::<usize>);
        for (at, range) in ranges.into_iter().enumerate() {
            let (start, text) = (range.start, &text[range]);
            tokens.push(Token {
                text,
                start,
                role: TokenRole::Plain,
                next_sibling_index: at + 1,
                enclosing_bracket,
            });
            match (text, enclosing_bracket) {
                ("(" | "[", _) => enclosing_bracket = Some(at),
                (")" | "]", Some(open)) => {
                    (tokens[open].next_sibling_index, enclosing_bracket) =
                        (at + 1, tokens[open].enclosing_bracket)
                }
                _ => {}
            }
        }
        Tokens { tokens }
    }

    /// Marks the constants of a query, starting at the token `from`.
    pub(super) fn mark_query_constants(&mut self, from: usize) {
        for at in from..self.tokens.len() {
            if self.tokens[at].role != TokenRole::Plain {
                continue;
            }
            let text = self.text(at);
            if text.starts_with('$') && is_number(&text[1..]) {
                self.tokens[at].role = TokenRole::Parameter;
            } else if self.is_constant(at) {
                self.tokens[at].role = TokenRole::Constant;
            } else if text == "-" && self.is_sign(at) {
                self.mark_as_one_parameter(at..at + 2, TokenRole::Constant);
            } else if text == "::" {
                self.set_role(at + 1..self.end_of_type(at + 1), TokenRole::RetainedLiteral);
            } else if text == "(" && self.opens_type_modifiers(at) {
                self.set_role(self.bracket_contents(at), TokenRole::RetainedLiteral);
            } else if self.is_word(at, "as")
                && let Some(open) = self.tokens[at]
                    .enclosing_bracket
                    .filter(|open| self.is_word(open.wrapping_sub(1), "cast"))
            {
                self.set_role(at + 1..self.bracket_contents(open).end, TokenRole::RetainedLiteral);
            } else {
                for key in self.sort_or_group_key_ranges(at) {
                    if key.len() == 1 && is_number(self.text(key.start)) {
                        self.set_role(key, TokenRole::RetainedLiteral);
                    }
                }
            }
        }
        if Behavior::GroupedStatements.is_enabled() {
            (from..self.tokens.len()).for_each(|at| self.mark_constant_list(at));
        }
    }

    /// Marks the constants of a utility statement that are to be replaced by parameters; most are left in the text.
    /// Unlike in PostgreSQL, passwords are replaced.
    pub(super) fn mark_utility_constants(&mut self) {
        for at in 1..self.tokens.len() {
            if self.is_word(at - 1, "password") && self.is_constant(at) {
                self.tokens[at].role = TokenRole::Constant;
            }
        }
        if !Behavior::GroupedStatements.is_enabled() {
            return;
        }
        let behind = |word| {
            self.top_level_token_indexes(0..self.tokens.len())
                .find(|at| self.is_word(*at, word))
                .map(|at| at + 1)
        };
        let query = match &*self.text(0).to_ascii_lowercase() {
            "call" => Some(1),
            "declare" => behind("for"),
            "explain" if self.is_word(1, "(") && !self.is_any_word(2, &QUERY_START_KEYWORDS) => {
                Some(self.tokens[1].next_sibling_index)
            }
            "explain" => Some(1),
            "create" if (1..4).any(|at| self.is_any_word(at, &["table", "materialized"])) => behind("as"),
            "set" => return self.mark_set_value(),
            "prepare" if !self.is_word(1, "transaction") => None,
            "begin" | "commit" | "rollback" | "release" | "savepoint" | "prepare" | "deallocate" => {
                return self.mark_object_name();
            }
            _ => None,
        };
        if let Some(from) = query.filter(|from| !self.is_word(*from, "execute")) {
            self.mark_query_constants(from);
        }
    }

    /// Stops the constants in repeated sort and grouping keys from being replaced by parameters. A key that repeats an
    /// output column or another key is only a reference to that expression, so its constants stay in the text.
    pub(super) fn keep_constants_in_repeated_keys(&mut self) {
        let mut repeated = Vec::new();
        for select in (0..self.tokens.len()).filter(|at| self.is_word(*at, "select")) {
            let first = match self.is_any_word(select + 1, &["distinct", "all"]) {
                true if self.is_word(select + 2, "on") => self.next_sibling(select + 3),
                is_quantified => select + 1 + usize::from(is_quantified),
            };
            let mut known = self.split_at_commas(first..self.end_of_clause(first));
            let own = self.top_level_token_indexes(select + 1..self.tokens.len());
            let own = Vec::from_iter(own.take_while(|at| !self.ends_select(*at)));
            // ORDER BY is resolved first, then GROUP BY, then DISTINCT ON.
            for key in own.into_iter().rev().flat_map(|at| self.sort_or_group_key_ranges(at)) {
                if known.iter().any(|column| self.repeats_output_column(&key, column)) {
                    repeated.push(key);
                } else {
                    known.push(key);
                }
            }
        }
        repeated.into_iter().for_each(|key| self.set_role(key, TokenRole::RetainedLiteral));
    }

    pub(super) fn is_any_word(&self, at: usize, words: &[&str]) -> bool {
        let text = self.text(at);
        words.iter().any(|word| text.eq_ignore_ascii_case(word))
    }

    fn is_word(&self, at: usize, word: &str) -> bool {
        self.text(at).eq_ignore_ascii_case(word)
    }

    /// Returns a token's text, or an empty string if `at` is out of range. Callers can therefore look at the previous
    /// token with `wrapping_sub`, without a bounds check.
    fn text(&self, at: usize) -> &'a str {
        self.tokens.get(at).map_or("", |token| token.text)
    }

    fn next_sibling(&self, at: usize) -> usize {
        self.tokens.get(at).map_or(self.tokens.len(), |token| token.next_sibling_index)
    }

    /// Returns the range of tokens between an opening bracket and its closing bracket.
    fn bracket_contents(&self, open: usize) -> Range<usize> {
        open + 1..self.next_sibling(open).saturating_sub(1).max(open + 1)
    }

    /// Iterates over the top-level tokens of a range, skipping the contents of brackets and the closing brackets.
    fn top_level_token_indexes(&self, range: Range<usize>) -> impl Iterator<Item = usize> {
        let end = range.end.min(self.tokens.len());
        std::iter::successors(Some(range.start), |at| Some(self.next_sibling(*at)))
            .take_while(move |at| *at < end)
    }

    /// Splits a range of tokens at its top-level commas.
    fn split_at_commas(&self, list: Range<usize>) -> Vec<Range<usize>> {
        let ends =
            self.top_level_token_indexes(list.clone()).filter(|at| self.text(*at) == ",").chain([list.end]);
        let mut start = list.start;
        ends.map(|end| std::mem::replace(&mut start, end + 1)..end).filter(|item| !item.is_empty()).collect()
    }

    fn set_role(&mut self, range: Range<usize>, role: TokenRole) {
        self.tokens.get_mut(range).into_iter().flatten().for_each(|token| token.role = role);
    }

    /// Marks a range of tokens to be replaced by a single parameter in the normalized text.
    fn mark_as_one_parameter(&mut self, range: Range<usize>, role: TokenRole) {
        self.set_role(range.clone(), TokenRole::ConstantContinuation);
        self.set_role(range.start..range.start + 1, role);
    }

    fn is_constant(&self, at: usize) -> bool {
        let (text, back) = (self.text(at), |count| at.wrapping_sub(count));
        if is_number(text) || text.ends_with('\'') || (text.starts_with('$') && text.ends_with('$')) {
            return true;
        }
        if self.is_any_word(at, &["null", "true", "false"]) {
            let is_test = (self.is_word(back(1), "not") && self.is_word(back(2), "is"))
                || (self.is_word(at, "null")
                    && self.is_word(back(1), "from")
                    && self.is_word(back(2), "distinct"));
            return !is_test && !self.is_any_word(back(1), &["is", ".", "as"]);
        }
        // The grammar turns the ALL of `LIMIT ALL` and the field name of `EXTRACT` into constants.
        (self.is_word(back(1), "limit") && self.is_word(at, "all"))
            || (self.text(back(1)) == "(" && self.is_word(back(2), "extract") && self.is_word(at + 1, "from"))
    }

    /// Whether the `-` at `at` is the sign of a number. It is not a sign if the number has a cast, because the cast
    /// binds more tightly.
    fn is_sign(&self, at: usize) -> bool {
        let before = at.wrapping_sub(1);
        is_number(self.text(at + 1))
            && self.text(at + 2) != "::"
            && (self.text(before).ends_with(|c| "([,:=<>+-*/%^&|#~@!?".contains(c))
                || self.is_any_word(before, &KEYWORDS_BEFORE_OPERAND))
    }

    fn opens_type_modifiers(&self, open: usize) -> bool {
        self.is_any_word(open.wrapping_sub(1), &TYPES_WITH_MODIFIERS)
            && self
                .bracket_contents(open)
                .map(|at| self.text(at))
                .all(|text| is_number(text) || text == "," || text == "-")
    }

    fn end_of_type(&self, name: usize) -> usize {
        let mut at = self.next_sibling(name);
        loop {
            at = match self.text(at) {
                "." => self.next_sibling(at + 1),
                "(" | "[" => self.next_sibling(at),
                _ if self.is_any_word(at, &TYPE_NAME_CONTINUATIONS) => at + 1,
                _ => return at,
            };
        }
    }

    fn ends_select(&self, at: usize) -> bool {
        self.is_any_word(at, &[")", "returning"]) || self.is_any_word(at, &SET_OPERATIONS)
    }

    fn end_of_clause(&self, from: usize) -> usize {
        // The words do not start a clause in `t.order`, `AS order`, `IS DISTINCT FROM` and `WITHIN GROUP`.
        let is_keyword =
            |at: usize| !self.is_any_word(at.wrapping_sub(1), &[".", "as", "distinct", "within"]);
        let is_end = |at: &usize| {
            self.ends_select(*at) || (self.is_any_word(*at, &CLAUSE_KEYWORDS) && is_keyword(*at))
        };
        self.top_level_token_indexes(from..self.tokens.len()).find(is_end).unwrap_or(self.tokens.len())
    }

    /// Returns the key expressions of the GROUP BY, DISTINCT ON or query-level ORDER BY clause that starts at `at`, if
    /// there is one.
    fn sort_or_group_key_ranges(&self, at: usize) -> Vec<Range<usize>> {
        let is_of_query = || {
            self.tokens[at]
                .enclosing_bracket
                .is_none_or(|open| self.is_any_word(open + 1, &QUERY_START_KEYWORDS))
        };
        let is_grouping = self.is_word(at + 1, "by") && self.is_word(at, "group");
        let list =
            if is_grouping || (self.is_word(at + 1, "by") && self.is_word(at, "order") && is_of_query()) {
                let first = at + 2 + usize::from(self.is_any_word(at + 2, &["distinct", "all"]));
                first..self.end_of_clause(first)
            } else if self.is_word(at + 1, "on") && self.is_word(at, "distinct") {
                self.bracket_contents(at + 2)
            } else {
                return Vec::new();
            };
        let (mut keys, mut open) = (Vec::new(), self.split_at_commas(list));
        open.reverse();
        while let Some(item) = open.pop() {
            let is_direction = |at: &usize| self.is_any_word(*at, &["asc", "desc", "using", "nulls"]);
            let key = item.start
                ..self.top_level_token_indexes(item.clone()).skip(1).find(is_direction).unwrap_or(item.end);
            let bracket = match is_grouping {
                true if self.is_any_word(key.start, &["rollup", "cube"]) => key.start + 1,
                true if self.is_word(key.start, "grouping") && self.is_word(key.start + 1, "sets") => {
                    key.start + 2
                }
                _ => key.start,
            };
            let is_bracketed = self.text(bracket) == "("
                && self.next_sibling(bracket) == key.end
                && !self.is_any_word(bracket + 1, &["select", "values", "table", "with"]);
            let parts =
                if is_bracketed { self.split_at_commas(self.bracket_contents(bracket)) } else { Vec::new() };
            if parts.len() == 1 || (is_grouping && is_bracketed) {
                open.extend(parts.into_iter().rev());
            } else {
                keys.push(key);
            }
        }
        keys
    }

    /// Whether `key` is the same expression as the output column `column`, ignoring the column's alias.
    fn repeats_output_column(&self, key: &Range<usize>, column: &Range<usize>) -> bool {
        let is_same = |(a, b): (usize, usize)| match self.text(a) {
            quoted if quoted.ends_with(['\'', '"', '$']) => quoted == self.text(b),
            word => self.is_word(b, word),
        };
        let has_alias_at_most = match column.len().checked_sub(key.len()) {
            Some(0 | 1) => true,
            Some(2) => self.is_word(column.end - 2, "as"),
            _ => false,
        };
        has_alias_at_most && key.clone().zip(column.clone()).all(is_same)
    }

    /// Marks the IN or ARRAY list that starts at the bracket `open`, if it contains only constants and parameters.
    fn mark_constant_list(&mut self, open: usize) {
        let back = |count| open.wrapping_sub(count);
        let is_in = self.text(open) == "(" && self.is_word(back(1), "in");
        if !(is_in || (self.text(open) == "[" && self.is_word(back(1), "array"))) {
            return;
        }
        let is_value = |at: usize| {
            let is_typed_string =
                self.text(at + 1).ends_with('\'') && self.text(at).starts_with(char::is_alphabetic);
            self.tokens[at].role != TokenRole::Plain
                || self.is_any_word(at, &["(", ")", "::", "cast", "as"])
                || (is_typed_string
                    && self.is_any_word(at - 1, &["(", "[", ","])
                    && !self.is_word(at, "select"))
        };
        let list = self.bracket_contents(open);
        let items = self.split_at_commas(list.clone());
        if items.len() < 2 || !items.into_iter().flatten().all(is_value) {
            return;
        }
        // `IN (...)` and `= ANY (ARRAY[...])` get the same fingerprint.
        if is_in {
            self.set_role(back(1)..list.end + 1, TokenRole::IgnoredInFingerprint);
        } else if self.text(back(4)) == "=" && self.is_word(back(3), "any") && self.text(list.end + 1) == ")"
        {
            self.set_role(back(4)..list.end + 2, TokenRole::IgnoredInFingerprint);
        }
        self.mark_as_one_parameter(list, TokenRole::ConstantList);
    }

    /// Marks the value of a SET statement. If there are several values, only the first is replaced.
    fn mark_set_value(&mut self) {
        let has_scope = self.is_any_word(1, &["local", "session"]) && !self.is_any_word(2, &["=", "to", "."]);
        let mut at = 2 + usize::from(has_scope);
        while self.text(at) == "." {
            at += 2;
        }
        let value = match self.is_any_word(at, &["=", "to"]) {
            true => at + 1,
            false if self.is_any_word(at - 1, &["schema", "role", "names"]) => at,
            false => return,
        };
        if self.is_word(1, "session") && has_scope {
            self.set_role(1..2, TokenRole::IgnoredInFingerprint);
        }
        self.set_role(at..value, TokenRole::IgnoredInFingerprint);
        if !self.is_any_word(value, &["default", "from", ""]) {
            self.set_role(value..self.tokens.len(), TokenRole::IgnoredInFingerprint);
            let length = 1 + usize::from(self.is_any_word(value, &["-", "+"]));
            self.mark_as_one_parameter(value..value + length, TokenRole::Constant);
        }
    }

    /// Marks the name of a savepoint, prepared transaction or prepared statement as a constant, and excludes optional
    /// keywords from the fingerprint.
    fn mark_object_name(&mut self) {
        let last = self.tokens.len() - 1;
        let has_name = match self.is_any_word(0, &["begin", "commit", "rollback"]) {
            true => (1..last).any(|at| self.is_any_word(at, &["to", "prepared"])),
            false => last > 0 && !self.is_word(last, "all"),
        };
        for at in 1..=last {
            if has_name && at == last {
                self.tokens[at].role = TokenRole::Constant;
            } else if self.is_any_word(at, &["work", "transaction", "savepoint", "prepare"]) {
                self.tokens[at].role = TokenRole::IgnoredInFingerprint;
            }
        }
    }
}

fn is_number(token: &str) -> bool {
    token.trim_start_matches('.').starts_with(|c: char| c.is_ascii_digit())
}
