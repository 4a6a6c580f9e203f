//! The syntax of stored trees.
//!
//! ```text
//! {1 expression Not(arg:Var(var:(attno:2 type_oid:16 typmod:-1)))}
//! ```
//!
//! The version and the kind are followed by one value: a number, a word, a `"string"` with `\xx` escapes, `_` for
//! `None`, a `[list]`, or `(name:value ...)` preceded by the variant's name. Fields appear in the order given in
//! `nodes.rs`. A field that is zero, false or empty is omitted, so a field of such a type can be added without a new
//! version.

use crate::analyzer::Analyzer;
use redoubt_catalog::{CatalogView, stored_value};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Datum;
use std::fmt::{Display, Write};
use std::sync::Arc;

/// The version prefix of every stored tree.
const VERSION_PREFIX: &str = "1 ";

/// The kind of tree that a stored text holds.
#[derive(Clone, Copy)]
pub(crate) enum TreeKind {
    Expression,
    Query,
    RuleActions,
    RoutineBody,
    PartitionBound,
}

impl TreeKind {
    fn keyword(self) -> &'static str {
        match self {
            TreeKind::Expression => "expression",
            TreeKind::Query => "query",
            TreeKind::RuleActions => "actions",
            TreeKind::RoutineBody => "body",
            TreeKind::PartitionBound => "bound",
        }
    }

    pub(crate) fn strip_header(self, text: &str) -> Option<&str> {
        super::envelope::extract_tree(text)?
            .strip_prefix(VERSION_PREFIX)?
            .strip_prefix(self.keyword())?
            .strip_prefix(' ')
    }
}

pub(crate) fn serialize_tree(
    kind: TreeKind,
    node: &impl StoredNode,
    catalog: CatalogView<'_>,
) -> PgResult<Arc<str>> {
    let mut writer = Writer { catalog, out: format!("{{{VERSION_PREFIX}{} ", kind.keyword()) };
    node.write(&mut writer)?;
    Ok((writer.out + "}").into())
}

impl Analyzer<'_> {
    pub(crate) fn read_stored<T: StoredNode>(&mut self, kind: TreeKind, text: &str) -> PgResult<T> {
        let Some(remaining_text) = kind.strip_header(text) else {
            let message = format!("input is not a stored {} of version 1", kind.keyword());
            return Err(PgError::new(code::INVALID_PARAMETER_VALUE, message));
        };
        let mut reader = Reader { analyzer: self, remaining_text };
        let node = T::read(&mut reader)?;
        if reader.remaining_text.is_empty() { Ok(node) } else { Err(reader.corruption_error()) }
    }
}

/// A value that can be serialized as part of a stored tree.
pub(crate) trait StoredNode: Sized {
    fn write(&self, writer: &mut Writer<'_>) -> PgResult<()>;

    fn read(reader: &mut Reader<'_, '_>) -> PgResult<Self>;

    fn read_boxed(reader: &mut Reader<'_, '_>) -> PgResult<Box<Self>> {
        Self::read(reader).map(Box::new)
    }

    /// The value to use when a field of this type is absent from the stored text.
    fn default_if_omitted() -> Option<Self> {
        None
    }

    fn is_omitted(&self) -> bool {
        false
    }
}

/// Reads and writes the fields of a [`StoredNode`] without further processing. A node that needs extra processing when
/// it is read or written implements this trait, and calls it from its `StoredNode` implementation.
pub(super) trait StoredFields: Sized {
    fn write(&self, writer: &mut Writer<'_>) -> PgResult<()>;

    fn read(reader: &mut Reader<'_, '_>) -> PgResult<Self>;
}

pub(crate) struct Writer<'a> {
    pub(super) catalog: CatalogView<'a>,
    out: String,
}

impl Writer<'_> {
    pub(super) fn append(&mut self, text: impl Display) -> PgResult<()> {
        write!(self.out, "{text}").map_err(|_| PgError::internal("a stored definition could not be written"))
    }

    fn write_separator(&mut self) {
        if !self.out.ends_with(['(', '[']) {
            self.out.push(' ');
        }
    }

    pub(super) fn write_field(&mut self, name: &str, value: &impl StoredNode) -> PgResult<()> {
        if value.is_omitted() {
            return Ok(());
        }
        self.write_separator();
        self.append(format_args!("{name}:"))?;
        value.write(self)
    }
}

pub(crate) struct Reader<'r, 'a> {
    pub(super) analyzer: &'r mut Analyzer<'a>,
    pub(super) remaining_text: &'r str,
}

impl<'r> Reader<'r, '_> {
    pub(super) fn corruption_error(&self) -> PgError {
        let excerpt: String = self.remaining_text.chars().take(40).collect();
        PgError::data_corrupted(format!("a stored definition cannot be read at \"{excerpt}\""))
    }

    fn eat(&mut self, sign: char) -> bool {
        self.remaining_text.strip_prefix(sign).map(|rest| self.remaining_text = rest).is_some()
    }

    pub(super) fn expect(&mut self, sign: char) -> PgResult<()> {
        if self.eat(sign) { Ok(()) } else { Err(self.corruption_error()) }
    }

    pub(super) fn read_word(&mut self) -> &'r str {
        let len = self
            .remaining_text
            .bytes()
            .take_while(|byte| byte.is_ascii_alphanumeric() || *byte == b'-')
            .count();
        let (word, rest) = self.remaining_text.split_at(len);
        self.remaining_text = rest;
        word
    }

    pub(super) fn read_field<T: StoredNode>(&mut self, name: &str) -> PgResult<T> {
        self.eat(' ');
        match self.remaining_text.strip_prefix(name).and_then(|rest| rest.strip_prefix(':')) {
            Some(rest) => {
                self.remaining_text = rest;
                T::read(self)
            }
            None => T::default_if_omitted().ok_or_else(|| self.corruption_error()),
        }
    }

    fn parse_hex_byte(&self, digits: Option<&str>) -> PgResult<u8> {
        digits.and_then(|digits| u8::from_str_radix(digits, 16).ok()).ok_or_else(|| self.corruption_error())
    }
}

/// Implements `default_if_omitted` and `is_omitted` for types whose default value is not written.
macro_rules! omit_default {
    () => {
        omit_default!(|value: &Self| *value == Self::default());
    };
    ($is_default:expr) => {
        fn default_if_omitted() -> Option<Self> {
            Some(Self::default())
        }

        fn is_omitted(&self) -> bool {
            Some(self).is_some_and($is_default)
        }
    };
}

macro_rules! words {
    ($($name:ty),*) => {$(
        impl StoredNode for $name {
            fn write(&self, writer: &mut Writer<'_>) -> PgResult<()> {
                writer.append(self)
            }

            fn read(reader: &mut Reader<'_, '_>) -> PgResult<Self> {
                reader.read_word().parse().map_err(|_| reader.corruption_error())
            }

            omit_default!();
        }
    )*};
}

words!(bool, char, i16, i32, u32, usize);

impl StoredNode for String {
    fn write(&self, writer: &mut Writer<'_>) -> PgResult<()> {
        writer.append('"')?;
        for letter in self.chars() {
            match letter {
                '"' | '\\' | ..' ' => writer.append(format_args!("\\{:02x}", letter as u8))?,
                _ => writer.out.push(letter),
            }
        }
        writer.append('"')
    }

    fn read(reader: &mut Reader<'_, '_>) -> PgResult<Self> {
        reader.expect('"')?;
        let (escaped, rest) =
            reader.remaining_text.split_once('"').ok_or_else(|| reader.corruption_error())?;
        let mut parts = escaped.split('\\');
        let mut text = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            text.push(reader.parse_hex_byte(part.get(..2))?.into());
            text.push_str(&part[2..]);
        }
        reader.remaining_text = rest;
        Ok(text)
    }

    omit_default!(Self::is_empty);
}

impl StoredNode for Arc<str> {
    fn write(&self, writer: &mut Writer<'_>) -> PgResult<()> {
        StoredNode::write(&self.to_string(), writer)
    }

    fn read(reader: &mut Reader<'_, '_>) -> PgResult<Self> {
        String::read(reader).map(Arc::from)
    }

    omit_default!();
}

/// A constant is stored as its row encoding in hexadecimal, which depends on no setting or name.
impl StoredNode for Datum {
    fn write(&self, writer: &mut Writer<'_>) -> PgResult<()> {
        if matches!(self, Datum::Void) {
            return writer.append("void");
        }
        let mut bytes = Vec::new();
        stored_value::encode(self, &mut bytes)?;
        bytes.iter().try_for_each(|byte| writer.append(format_args!("{byte:02x}")))
    }

    fn read(reader: &mut Reader<'_, '_>) -> PgResult<Self> {
        let digits = reader.read_word();
        if digits == "void" {
            return Ok(Datum::Void);
        }
        let bytes = (0..digits.len()).step_by(2).map(|at| reader.parse_hex_byte(digits.get(at..at + 2)));
        stored_value::ValueReader::new(&bytes.collect::<PgResult<Vec<u8>>>()?).read()
    }
}

impl<T: StoredNode> StoredNode for Option<T> {
    fn write(&self, writer: &mut Writer<'_>) -> PgResult<()> {
        match self {
            Some(value) => value.write(writer),
            None => writer.append('_'),
        }
    }

    fn read(reader: &mut Reader<'_, '_>) -> PgResult<Self> {
        if reader.eat('_') { Ok(None) } else { T::read(reader).map(Some) }
    }

    omit_default!(Self::is_none);
}

impl<T: StoredNode> StoredNode for Vec<T> {
    fn write(&self, writer: &mut Writer<'_>) -> PgResult<()> {
        writer.append('[')?;
        for item in self {
            writer.write_separator();
            item.write(writer)?;
        }
        writer.append(']')
    }

    fn read(reader: &mut Reader<'_, '_>) -> PgResult<Self> {
        reader.expect('[')?;
        let mut items = Vec::new();
        while !reader.eat(']') {
            items.push(T::read(reader)?);
            reader.eat(' ');
        }
        Ok(items)
    }

    omit_default!(Self::is_empty);
}

impl<T: StoredNode + Clone> StoredNode for Arc<[T]> {
    fn write(&self, writer: &mut Writer<'_>) -> PgResult<()> {
        self.to_vec().write(writer)
    }

    fn read(reader: &mut Reader<'_, '_>) -> PgResult<Self> {
        Vec::<T>::read(reader).map(Arc::from)
    }
}

impl<T: StoredNode> StoredNode for Box<T> {
    fn write(&self, writer: &mut Writer<'_>) -> PgResult<()> {
        T::write(self, writer)
    }

    fn read(reader: &mut Reader<'_, '_>) -> PgResult<Self> {
        T::read_boxed(reader)
    }
}

impl<A: StoredNode, B: StoredNode> StoredNode for (A, B) {
    fn write(&self, writer: &mut Writer<'_>) -> PgResult<()> {
        writer.append('[')?;
        self.0.write(writer)?;
        writer.append(' ')?;
        self.1.write(writer)?;
        writer.append(']')
    }

    fn read(reader: &mut Reader<'_, '_>) -> PgResult<Self> {
        reader.expect('[')?;
        let first = A::read(reader)?;
        reader.expect(' ')?;
        let second = B::read(reader)?;
        reader.expect(']').map(|()| (first, second))
    }
}
