//! `jsonpath` values: the tree of a path and its text form.

mod convert;
pub(crate) mod datetime;
pub(crate) mod exec;
pub(crate) mod functions;
pub(crate) mod item;
pub(crate) mod lex;
mod mutability;
pub(crate) mod parse;
pub(crate) mod predicate;
pub(crate) mod regex;

use crate::io::TypeIo;
use crate::io::binary::{BinaryReader, validate_client_text};
use crate::json::text::write_string;
use crate::jsonpath::parse::parse;
use crate::numeric::Numeric;
use crate::{Datum, Env};
use redoubt_error::{PgError, PgResult};

/// A parsed `jsonpath` expression.
#[derive(Clone, Debug)]
pub struct JsonPath {
    /// Whether the path is in lax mode, where arrays are unwrapped and structural errors are ignored.
    pub(crate) is_lax: bool,
    pub(crate) expr: StepChain,
}

/// A `jsonpath` expression: an operand followed by its accessors, as in `$.a[0]`. It is never empty.
#[derive(Clone, Debug)]
pub(crate) struct StepChain(pub(crate) Vec<Step>);

/// One item of a path.
#[derive(Clone, Debug)]
pub(crate) enum Step {
    Null,
    Bool(bool),
    Number(Numeric),
    String(String),
    Variable(String),
    /// `$`, the document that is being queried.
    Root,
    /// `@`, the item that a filter is testing.
    CurrentItem,
    /// `last`, the index of an array's last element.
    LastIndex,
    Unary(UnaryOp, StepChain),
    Binary(BinaryOp, StepChain, StepChain),
    LikeRegex {
        expr: StepChain,
        pattern: String,
        flags: RegexFlags,
    },
    /// `.key`, which selects an object's member.
    Key(String),
    /// `.*`, which selects the values of all members of an object.
    AnyKey,
    /// `[*]`, which selects all elements of an array.
    AnyElement,
    /// A list of array subscripts and subscript ranges, such as `[0, 2 to last]`.
    Subscripts(Vec<(StepChain, Option<StepChain>)>),
    /// `.**{m to n}`, which selects the values nested at depths `m` to `n`. A depth of `u32::MAX` stands for the
    /// keyword `last`.
    AnyDescendant {
        first_level: u32,
        last_level: u32,
    },
    /// `?(predicate)`, which keeps the items that satisfy the predicate.
    Filter(StepChain),
    Method(Method),
    /// A type conversion method with its arguments, such as `.integer()` or `.decimal(precision, scale)`.
    Convert(convert::Conversion, Vec<Numeric>),
    /// `.datetime(template)`, which parses a string as a date or time. The template is optional.
    Datetime(Option<String>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnaryOp {
    Plus,
    Minus,
    Not,
    IsUnknown,
    Exists,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BinaryOp {
    Or,
    And,
    Equal,
    NotEqual,
    Less,
    Greater,
    LessOrEqual,
    GreaterOrEqual,
    StartsWith,
    Add,
    Sub,
    Mul,
    Div,
    Mod,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Method {
    Abs,
    Size,
    Type,
    Floor,
    Ceiling,
    KeyValue,
}

/// Flags of `like_regex`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RegexFlags {
    pub(crate) ignore_case: bool,
    pub(crate) dot_all: bool,
    pub(crate) multi_line: bool,
    pub(crate) ignore_whitespace: bool,
    pub(crate) is_literal: bool,
}

/// I/O functions of `jsonpath`.
pub(crate) static JSONPATH_IO: TypeIo = TypeIo {
    input: |text, _, _| parse(text).map(|path| Datum::JsonPath(path.into())),
    output,
    recv: |bytes, _, _| {
        let mut reader = BinaryReader::new(bytes);
        let version = reader.u8()?;
        if version != BINARY_VERSION {
            return Err(PgError::internal(format!("unsupported jsonpath version number: {version}")));
        }
        parse(validate_client_text(reader.take(reader.remaining())?)?)
            .map(|path| Datum::JsonPath(path.into()))
    },
    send: |datum, env, out| {
        out.push(BINARY_VERSION);
        output(datum, env, out)
    },
};

const BINARY_VERSION: u8 = 1;

fn output(datum: &Datum, _: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    let Datum::JsonPath(path) = datum else { return Err(datum.type_mismatch_error("jsonpath")) };
    out.extend_from_slice(path.to_string().as_bytes());
    Ok(())
}

impl BinaryOp {
    pub(crate) fn text(self) -> &'static str {
        match self {
            BinaryOp::Or => "||",
            BinaryOp::And => "&&",
            BinaryOp::Equal => "==",
            BinaryOp::NotEqual => "!=",
            BinaryOp::Less => "<",
            BinaryOp::Greater => ">",
            BinaryOp::LessOrEqual => "<=",
            BinaryOp::GreaterOrEqual => ">=",
            BinaryOp::StartsWith => "starts with",
            BinaryOp::Add => "+",
            BinaryOp::Sub => "-",
            BinaryOp::Mul => "*",
            BinaryOp::Div => "/",
            BinaryOp::Mod => "%",
        }
    }

    fn precedence(self) -> u8 {
        match self {
            BinaryOp::Or => 0,
            BinaryOp::And => 1,
            BinaryOp::Add | BinaryOp::Sub => 3,
            BinaryOp::Mul | BinaryOp::Div | BinaryOp::Mod => 4,
            _ => 2,
        }
    }
}

impl Method {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Method::Abs => "abs",
            Method::Size => "size",
            Method::Type => "type",
            Method::Floor => "floor",
            Method::Ceiling => "ceiling",
            Method::KeyValue => "keyvalue",
        }
    }
}

/// Returns a step's precedence for printing. Operands that bind no tighter than their operator are parenthesized.
fn step_precedence(step: &Step) -> u8 {
    match step {
        Step::Binary(operator, ..) => operator.precedence(),
        Step::Unary(UnaryOp::Plus | UnaryOp::Minus, _) => 5,
        _ => 6,
    }
}

impl JsonPath {
    /// Returns the path `$."key"`.
    pub fn for_member(key: &str) -> Self {
        JsonPath { is_lax: true, expr: StepChain(vec![Step::Root, Step::Key(key.into())]) }
    }

    /// Reads the text form.
    ///
    /// # Errors
    /// `42601` and `22P02` for malformed text.
    pub fn parse(text: &str) -> PgResult<Self> {
        parse(text)
    }
}

impl std::fmt::Display for JsonPath {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut out = String::new();
        if !self.is_lax {
            out.push_str("strict ");
        }
        write_chain(&self.expr, true, &mut out);
        f.write_str(&out)
    }
}

/// Writes the text of a `jsonpath` expression. If `parentheses` is set and the expression applies an operator, it is
/// enclosed in parentheses.
#[recursive::recursive]
fn write_chain(chain: &StepChain, parentheses: bool, out: &mut String) {
    for (at, step) in chain.0.iter().enumerate() {
        write_step(step, at > 0, at + 1 < chain.0.len(), parentheses || at > 0, out);
    }
}

fn write_operand(operand: &StepChain, of: &Step, out: &mut String) {
    write_chain(operand, step_precedence(&operand.0[0]) <= step_precedence(of), out);
}

fn write_step(step: &Step, in_key: bool, has_next: bool, parentheses: bool, out: &mut String) {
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
            write_operand(left, step, out);
            out.push_str(&format!(" {} ", operator.text()));
            write_operand(right, step, out);
            close(out);
        }
        Step::LikeRegex { expr, pattern, flags } => {
            open(out);
            write_operand(expr, step, out);
            out.push_str(" like_regex ");
            write_string(pattern, out);
            write_flags(*flags, out);
            close(out);
        }
        Step::Unary(operator @ (UnaryOp::Plus | UnaryOp::Minus), operand) => {
            open(out);
            out.push(if *operator == UnaryOp::Plus { '+' } else { '-' });
            write_operand(operand, step, out);
            close(out);
        }
        Step::Unary(operator, operand) => {
            out.push_str(match operator {
                UnaryOp::Not => "!(",
                UnaryOp::Exists => "exists (",
                _ => "(",
            });
            write_chain(operand, false, out);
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
        Step::Subscripts(subscripts) => write_subscripts(subscripts, out),
        Step::AnyDescendant { first_level, last_level } => {
            dot(out);
            write_recursive_wildcard(*first_level, *last_level, out);
        }
        Step::Filter(predicate) => {
            out.push_str("?(");
            write_chain(predicate, false, out);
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

fn write_subscripts(subscripts: &[(StepChain, Option<StepChain>)], out: &mut String) {
    out.push('[');
    for (at, (from, to)) in subscripts.iter().enumerate() {
        if at > 0 {
            out.push(',');
        }
        write_chain(from, false, out);
        if let Some(to) = to {
            out.push_str(" to ");
            write_chain(to, false, out);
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
