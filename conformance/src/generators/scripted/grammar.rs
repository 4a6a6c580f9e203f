//! Reads a grammar from `conformance/grammars` and generates random scripts from it. The README there describes the
//! notation.

use crate::project_path;
use crate::rng::SeededRng;
use std::collections::HashMap;

/// The start rule of every grammar.
const START_RULE: &str = "case";
/// The marker that ends a step in the text of an alternative.
const END_OF_STEP: &str = ";;";
/// The maximum nesting of rules. A deeper expansion would probably never end.
const MAX_DEPTH: usize = 200;

#[derive(Default)]
pub(super) struct Grammar {
    rules: HashMap<String, Vec<Alternative>>,
}

struct Alternative {
    weight: usize,
    /// The conditions on variables under which this alternative may be chosen. Each is `name` or `name=value`,
    /// optionally negated by `!`.
    guard_conditions: Vec<String>,
    text: String,
}

/// The state of generating one script.
struct Expansion<'a> {
    grammar: &'a Grammar,
    rng: &'a mut SeededRng,
    /// The bound variables. A later one shadows an earlier one with the same name.
    variables: Vec<(String, String)>,
    /// The last value of `@next`.
    next_placeholder_value: usize,
    depth: usize,
}

/// Returns the lines of a file in the grammar directory, without comments and empty lines.
pub(super) fn read_lines(name: &str) -> Result<Vec<String>, String> {
    let path = project_path(format!("conformance/grammars/{name}.txt"));
    let text = std::fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;
    let is_content = |line: &&str| !line.trim().is_empty() && !line.trim_start().starts_with('#');
    Ok(text.lines().filter(is_content).map(str::to_owned).collect())
}

impl Grammar {
    pub(super) fn read(name: &str) -> Result<Grammar, String> {
        let mut grammar = Grammar::default();
        grammar.add_rules(&read_lines(name)?).map(|()| grammar)
    }

    fn add_rules(&mut self, lines: &[String]) -> Result<(), String> {
        let mut rule = "";
        for line in lines {
            let misplaced = || format!("this line of a grammar belongs to no rule: {line}");
            if let Some(name) = line.strip_prefix("include ") {
                self.add_rules(&read_lines(name)?)?;
            } else if line.starts_with("        ") {
                let last = self.rules.get_mut(rule).and_then(|all| all.last_mut()).ok_or_else(misplaced)?;
                last.text = format!("{} {}", last.text, line.trim());
            } else if line.starts_with(' ') {
                self.rules.get_mut(rule).ok_or_else(misplaced)?.push(Alternative::parse(line.trim())?);
            } else {
                rule = line.strip_suffix(':').ok_or_else(misplaced)?;
                self.rules.entry(rule.into()).or_default();
            }
        }
        Ok(())
    }

    /// Generates a random script, with one step per line.
    pub(super) fn generate(&self, rng: &mut SeededRng, variables: &[(&str, &str)]) -> Result<String, String> {
        let variables = variables.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        let mut drawing = Expansion { grammar: self, rng, variables, next_placeholder_value: 0, depth: 0 };
        Ok(drawing.expand_name(START_RULE)?.replace(END_OF_STEP, "\n"))
    }
}

impl Alternative {
    fn parse(line: &str) -> Result<Alternative, String> {
        let (weight, rest) = line.split_once(' ').unwrap_or((line, ""));
        let weight = weight.parse().map_err(|_| format!("this alternative has no weight: {line}"))?;
        let (guards, text) =
            rest.strip_prefix('[').and_then(|rest| rest.split_once(']')).unwrap_or(("", rest));
        let guards = guards.split_whitespace().map(str::to_owned).collect();
        Ok(Alternative { weight, guard_conditions: guards, text: text.trim().into() })
    }
}

impl Expansion<'_> {
    fn variable(&self, name: &str) -> Option<&str> {
        self.variables.iter().rev().find(|(bound, _)| bound == name).map(|(_, value)| value.as_str())
    }

    fn is_guard_satisfied(&self, guard: &str) -> bool {
        if let Some(opposite) = guard.strip_prefix('!') {
            return !self.is_guard_satisfied(opposite);
        }
        match guard.split_once('=') {
            Some((name, value)) => self.variable(name) == Some(value),
            None => self.variable(guard).is_some_and(|value| !value.is_empty()),
        }
    }

    /// Expands a name to the value of that variable, or else to a random alternative of that rule.
    fn expand_name(&mut self, name: &str) -> Result<String, String> {
        if let Some(value) = self.variable(name) {
            return Ok(value.into());
        }
        if name == "next" {
            self.next_placeholder_value += 1;
            return Ok(self.next_placeholder_value.to_string());
        }
        let rule = self.grammar.rules.get(name).ok_or_else(|| format!("the grammar has no rule {name}"))?;
        let allowed =
            rule.iter().filter(|it| it.guard_conditions.iter().all(|guard| self.is_guard_satisfied(guard)));
        let weighted = Vec::from_iter(allowed.flat_map(|it| std::iter::repeat_n(it, it.weight)));
        if weighted.is_empty() {
            return Err(format!("the rule {name} has no alternative for {:?}", self.variables));
        }
        if self.depth == MAX_DEPTH {
            return Err(format!("the rule {name} is nested too deeply"));
        }
        let (chosen, outer_variables) = (*self.rng.pick(&weighted), self.variables.len());
        self.depth += 1;
        let text = self.expand(&chosen.text);
        self.depth -= 1;
        self.variables.truncate(outer_variables);
        text
    }

    fn expand(&mut self, mut text: &str) -> Result<String, String> {
        let mut expanded = String::new();
        while let Some(at) = text.find(['@', '{']) {
            expanded += &text[..at];
            let (piece, rest) = match text[at..].strip_prefix('@') {
                Some(reference) => self.expand_reference(reference)?,
                None => {
                    let (choices, rest) = split_enclosed(&text[at..], '{', '}')?;
                    let chosen = *self.rng.pick(&split_choices(choices));
                    (self.expand(chosen)?, rest)
                }
            };
            expanded += &piece;
            text = rest;
        }
        Ok(expanded + text)
    }

    /// Expands the reference that follows an `@`. Returns the expansion and the remaining text.
    fn expand_reference<'t>(&mut self, text: &'t str) -> Result<(String, &'t str), String> {
        if text.starts_with('(') {
            let (binding, rest) = split_enclosed(text, '(', ')')?;
            let (name, value) =
                binding.split_once('=').ok_or_else(|| format!("@({binding}) has no value"))?;
            let value = self.expand(value)?;
            self.variables.push((name.into(), value));
            return Ok((String::new(), rest));
        }
        if let Some((number, rest)) = self.pick_number_from_range(text) {
            return Ok((number.to_string(), rest));
        }
        let (name, rest) = split_while(text, |letter| letter.is_ascii_alphanumeric() || letter == '_');
        let (count, rest) =
            rest.strip_prefix('*').and_then(|range| self.pick_number_from_range(range)).unwrap_or((1, rest));
        let pieces = (0..count).map(|_| self.expand_name(name)).collect::<Result<Vec<_>, _>>()?;
        Ok((pieces.join(" "), rest))
    }

    /// Picks a random number from the range, such as `1..5`, at the start of the text. Returns the number and the
    /// remaining text.
    fn pick_number_from_range<'t>(&mut self, text: &'t str) -> Option<(i32, &'t str)> {
        let (low, rest) = split_while(text, |letter| letter.is_ascii_digit());
        let (high, rest) = split_while(rest.strip_prefix("..")?, |letter| letter.is_ascii_digit());
        Some((self.rng.between(low.parse().ok()?, high.parse().ok()?), rest))
    }
}

fn split_while(text: &str, belongs: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|letter| !belongs(letter)).unwrap_or(text.len()))
}

/// For a text that starts with `open`, returns the text up to the matching `close` and the text after it.
fn split_enclosed(text: &str, open: char, close: char) -> Result<(&str, &str), String> {
    let mut depth = 0;
    for (at, letter) in text.char_indices() {
        depth += i32::from(letter == open) - i32::from(letter == close);
        if depth == 0 {
            return Ok((&text[1..at], &text[at + 1..]));
        }
    }
    Err(format!("this text lacks a {close}: {text}"))
}

/// Splits at each `|` that is outside of braces.
fn split_choices(text: &str) -> Vec<&str> {
    let mut depth = 0;
    text.split(|letter| {
        depth += i32::from(letter == '{') - i32::from(letter == '}');
        depth == 0 && letter == '|'
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn generate_samples(text: &str) -> Result<Vec<String>, String> {
        let mut grammar = Grammar::default();
        grammar.add_rules(&Vec::from_iter(text.lines().map(str::to_owned)))?;
        let drawn = (0..100).map(|seed| grammar.generate(&mut SeededRng::new(seed), &[]));
        drawn.collect::<Result<BTreeSet<_>, _>>().map(Vec::from_iter)
    }

    #[test]
    fn choices_numbers_and_repetitions_are_expanded() {
        assert_eq!(generate_samples("case:\n 1 {a|b{c|}}").unwrap(), ["a", "b", "bc"]);
        assert_eq!(generate_samples("case:\n 1 @1..2.\n        x").unwrap(), ["1. x", "2. x"]);
        assert_eq!(generate_samples("case:\n 1 @next*1..2;;").unwrap(), ["1\n", "1 2\n"]);
    }

    #[test]
    fn a_variable_is_in_scope_until_its_alternative_ends() {
        let text = "case:\n 1 @outer @inner\nouter:\n 1 @(x={a|b})@x@inner\ninner:\n 1 [x=a] A\n 1 [!x=a] -";
        assert_eq!(generate_samples(text).unwrap(), ["aA -", "b- -"]);
    }

    #[test]
    fn mistakes_in_a_grammar_are_reported() {
        for text in ["case:\n 1 @other", "case:\n 1 {a", "case:\n 1 @case", "case:\n 1 [x] a", "case:\n a"] {
            assert!(generate_samples(text).is_err(), "{text}");
        }
    }

    #[test]
    fn every_grammar_generates_valid_scripts() {
        for name in ["protocol", "routines", "row_locks"] {
            let (grammar, mut dice) = (Grammar::read(name).unwrap(), SeededRng::new(0));
            for version in ["15", "18"].repeat(25) {
                let lines = grammar.generate(&mut dice, &[("version", version), ("switches", "")]).unwrap();
                super::super::script::parse(&lines).unwrap();
            }
        }
    }
}
