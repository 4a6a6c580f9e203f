//! Prints a `jsonpath`, for clients and for storage.

use super::{JsonPath, RegexFlags, Step, StepChain, UnaryOp};
use crate::json::text::write_string;
use crate::numeric::Numeric;

/// Where a path's text has parentheses.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Style {
    /// Where PostgreSQL prints them. That text may not parse, or may parse as another path.
    Postgres,
    /// Where they are needed, so that the text parses as the same path.
    Exact,
}

/// The side of its operator on which an operand stands. A sole operand counts as the left one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Side {
    Left,
    Right,
}

impl JsonPath {
    /// Returns a text that [`Self::parse`] reads as this same path. The text for clients may differ.
    pub fn to_exact_text(&self) -> String {
        self.to_text(Style::Exact)
    }

    fn to_text(&self, style: Style) -> String {
        let mut out = String::from(if self.is_lax { "" } else { "strict " });
        write_chain(&self.expr, style == Style::Postgres, style, &mut out);
        out
    }
}

impl std::fmt::Display for JsonPath {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.to_text(Style::Postgres))
    }
}

/// Returns a step's precedence for printing.
fn step_precedence(step: &Step) -> u8 {
    match step {
        Step::Binary(operator, ..) => operator.precedence(),
        Step::Unary(UnaryOp::Plus | UnaryOp::Minus, _) => 5,
        _ => 6,
    }
}

/// Writes the text of a `jsonpath` expression. If `parentheses` is set and the expression applies an operator, it is
/// enclosed in parentheses.
#[recursive::recursive]
fn write_chain(chain: &StepChain, parentheses: bool, style: Style, out: &mut String) {
    for (at, step) in chain.0.iter().enumerate() {
        let has_next = at + 1 < chain.0.len();
        let is_operator = matches!(step, Step::Unary(..) | Step::Binary(..) | Step::LikeRegex { .. });
        if style == Style::Exact && is_operator && has_next {
            out.push('(');
            write_step(step, at > 0, has_next, false, style, out);
            out.push(')');
        } else {
            write_step(step, at > 0, has_next, parentheses || at > 0, style, out);
        }
    }
}

fn write_operand(operand: &StepChain, of: &Step, side: Side, style: Style, out: &mut String) {
    let (inner, outer) = (step_precedence(&operand.0[0]), step_precedence(of));
    // Binary operators associate to the left.
    let parentheses = inner < outer || inner == outer && (style == Style::Postgres || side == Side::Right);
    write_chain(operand, parentheses, style, out);
}

fn write_step(step: &Step, in_key: bool, has_next: bool, parentheses: bool, style: Style, out: &mut String) {
    let open = |out: &mut String| {
        if parentheses {
            out.push('(');
        }
    };
    let close = |out: &mut String| {
        if parentheses {
            out.push(')');
        }
    };
    let dot = |out: &mut String| out.extend(in_key.then_some('.'));
    match step {
        Step::Null => out.push_str("null"),
        Step::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
        Step::Number(value) if has_next => out.push_str(&format!("({value})")),
        Step::Number(value) => out.push_str(&value.to_string()),
        Step::String(value) => write_string(value, out),
        Step::Variable(name) => {
            out.push('$');
            write_string(name, out);
        }
        Step::Root => out.push('$'),
        Step::CurrentItem => out.push('@'),
        Step::LastIndex => out.push_str("last"),
        Step::Binary(operator, left, right) => {
            open(out);
            write_operand(left, step, Side::Left, style, out);
            out.push_str(&format!(" {} ", operator.text()));
            write_operand(right, step, Side::Right, style, out);
            close(out);
        }
        Step::LikeRegex { expr, pattern, flags } => {
            open(out);
            write_operand(expr, step, Side::Left, style, out);
            out.push_str(" like_regex ");
            write_string(pattern, out);
            write_flags(*flags, out);
            close(out);
        }
        Step::Unary(operator @ (UnaryOp::Plus | UnaryOp::Minus), operand) => {
            open(out);
            out.push(if *operator == UnaryOp::Plus { '+' } else { '-' });
            write_operand(operand, step, Side::Left, style, out);
            close(out);
        }
        Step::Unary(operator, operand) => {
            out.push_str(match operator {
                UnaryOp::Not => "!(",
                UnaryOp::Exists => "exists (",
                _ => "(",
            });
            write_chain(operand, false, style, out);
            out.push_str(if *operator == UnaryOp::IsUnknown { ") is unknown" } else { ")" });
        }
        Step::Key(name) => {
            dot(out);
            write_string(name, out);
        }
        Step::AnyKey => {
            dot(out);
            out.push('*');
        }
        Step::AnyElement => out.push_str("[*]"),
        Step::Subscripts(subscripts) => write_subscripts(subscripts, style, out),
        Step::AnyDescendant { first_level, last_level } => {
            dot(out);
            write_recursive_wildcard(*first_level, *last_level, out);
        }
        Step::Filter(predicate) => {
            out.push_str("?(");
            write_chain(predicate, false, style, out);
            out.push(')');
        }
        Step::Method(method) => write_call(method.name(), &[], out),
        Step::Convert(method, modifiers) => write_call(method.name, modifiers, out),
        Step::Datetime(template) => {
            out.push_str(".datetime(");
            if let Some(template) = template {
                write_string(template, out);
            }
            out.push(')');
        }
    }
}

fn write_call(method: &str, modifiers: &[Numeric], out: &mut String) {
    let modifiers: Vec<String> = modifiers.iter().map(Numeric::to_string).collect();
    out.push_str(&format!(".{method}({})", modifiers.join(",")));
}

fn write_flags(flags: RegexFlags, out: &mut String) {
    let all = [
        (flags.ignore_case, 'i'),
        (flags.dot_all, 's'),
        (flags.multi_line, 'm'),
        (flags.ignore_whitespace, 'x'),
        (flags.is_literal, 'q'),
    ];
    let letters: String = all.iter().filter(|(set, _)| *set).map(|(_, letter)| *letter).collect();
    if !letters.is_empty() {
        out.push_str(&format!(" flag \"{letters}\""));
    }
}

fn write_subscripts(subscripts: &[(StepChain, Option<StepChain>)], style: Style, out: &mut String) {
    out.push('[');
    for (at, (from, to)) in subscripts.iter().enumerate() {
        if at > 0 {
            out.push(',');
        }
        write_chain(from, false, style, out);
        if let Some(to) = to {
            out.push_str(" to ");
            write_chain(to, false, style, out);
        }
    }
    out.push(']');
}

fn write_recursive_wildcard(first: u32, last: u32, out: &mut String) {
    let level = |level: u32| if level == u32::MAX { "last".to_owned() } else { level.to_string() };
    out.push_str("**");
    if (first, last) == (0, u32::MAX) {
        return;
    }
    if first == last {
        out.push_str(&format!("{{{}}}", level(first)));
    } else {
        out.push_str(&format!("{{{} to {}}}", level(first), level(last)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Puts every kind of expression into every operand position, with and without an accessor.
    #[test]
    fn the_exact_text_parses_as_the_same_path() {
        let forms = [
            "X + X",
            "X - X",
            "X * X",
            "X % X",
            "-X",
            "+X",
            "X == X",
            "X starts with \"a\"",
            "X like_regex \"a\"",
            "X && X",
            "X || X",
            "!X",
            "X is unknown",
            "exists X",
            "$[X]",
            "$[X to X]",
            "$?X",
            "X",
        ];
        let nest = |operands: &[String]| {
            let mut paths = Vec::new();
            for (form, operand) in forms.iter().flat_map(|form| operands.iter().map(move |x| (form, x))) {
                for accessor in ["", ".abs()"] {
                    paths.push(form.replace('X', &format!("({operand}){accessor}")));
                }
            }
            paths.retain(|text| JsonPath::parse(text).is_ok());
            paths
        };
        let paths = nest(&nest(&nest(&["$.a".into(), "-1".into(), "2".into()])));
        assert!(paths.len() > 10_000, "{}", paths.len());
        for text in paths {
            let path = JsonPath::parse(&text).expect("it was parsed before");
            let exact = path.to_exact_text();
            let again = JsonPath::parse(&exact).unwrap_or_else(|_| panic!("{text} is printed as {exact}"));
            assert_eq!(format!("{again:?}"), format!("{path:?}"), "{text} is printed as {exact}");
        }
    }

    /// The cases are the text before and after the innermost operand, and how often they may be repeated.
    const DEEPEST_PATHS: [(&str, &str, &str, usize); 12] = [
        ("", "$", " + 1", 10_000),
        ("1 - (", "$", ")", 10_000),
        ("(", "$", " + 1).abs()", 10_000),
        ("", "$ == 1", " || $ == 1", 10_000),
        ("(", "$", " == 1 && $ == 1).a", 10_000),
        ("-", "$", "", 1000),
        ("$[", "0", "]", 1000),
        ("$?(", "$", " == 1)", 1000),
        ("$?(!exists(", "$", "))", 500),
        ("exists(", "$", ").type()", 1000),
        ("(", "$ == 1", ") is unknown", 1000),
        ("(", "$", " == 1).type()", 1000),
    ];

    #[test]
    fn the_deepest_paths_can_be_read_again() {
        for (before, operand, after, count) in DEEPEST_PATHS {
            let parse =
                |count| JsonPath::parse(&format!("{}{operand}{}", before.repeat(count), after.repeat(count)));
            let path = parse(count).unwrap_or_else(|error| panic!("{before} {after}: {error:?}"));
            for text in [path.to_exact_text(), path.to_string()] {
                assert!(JsonPath::parse(&text).is_ok(), "{before} {after}");
            }
            assert!(parse(count + 1).is_err(), "{before} {after}");
        }
    }
}
