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
mod print;
pub(crate) mod regex;

use crate::io::TypeIo;
use crate::io::binary::{BinaryReader, validate_client_text};
use crate::jsonpath::parse::parse;
use crate::numeric::Numeric;
use crate::{Datum, Env, memory};
use redoubt_error::{PgError, PgResult};

/// A parsed `jsonpath` expression.
#[derive(Clone, Debug)]
pub struct JsonPath {
    /// Whether the path is in lax mode, where arrays are unwrapped and structural errors are ignored.
    pub(crate) is_lax: bool,
    /// Whether the path calls `.keyvalue()`, which shows the offsets of objects.
    has_keyvalue: bool,
    pub(crate) expr: StepChain,
}

/// A `jsonpath` expression: an operand followed by its accessors, as in `$.a[0]`. It is never empty.
#[derive(Clone, Debug)]
pub(crate) struct StepChain(pub(crate) Vec<Step>);

impl Drop for StepChain {
    #[recursive::recursive]
    fn drop(&mut self) {
        self.0.clear();
    }
}

/// Runs one level of a recursion over a path, on a new stack segment if the stack is low. The reserve is large because
/// the innermost level may compile a regular expression or walk a document, which recurse without a check.
fn with_stack_reserve<T, E: From<PgError>>(run: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
    const RESERVE_BYTES: usize = 4 << 20;
    const SEGMENT_BYTES: usize = 16 << 20;
    match stacker::remaining_stack() {
        Some(RESERVE_BYTES..) => run(),
        _ if memory::can_map_call_stack(SEGMENT_BYTES) => stacker::grow(SEGMENT_BYTES, run),
        _ => Err(memory::out_of_memory().into()),
    }
}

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

    fn is_comparison(self) -> bool {
        self.precedence() == BinaryOp::Equal.precedence()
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

impl JsonPath {
    /// Returns the path `$."key"`.
    pub fn for_member(key: &str) -> Self {
        JsonPath {
            is_lax: true,
            has_keyvalue: false,
            expr: StepChain(vec![Step::Root, Step::Key(key.into())]),
        }
    }

    /// Reads the text form.
    ///
    /// # Errors
    /// `42601` and `22P02` for malformed text.
    pub fn parse(text: &str) -> PgResult<Self> {
        parse(text)
    }
}
