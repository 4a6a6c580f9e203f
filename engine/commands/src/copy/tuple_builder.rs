//! Converts lines of COPY FROM to stored tuples without access to the session, so that any thread can do it.
//!
//! This module reports no errors. A line that fails is left to the session, which parses it again and reports the
//! error.

use super::binary::fields_of_row;
use super::fields::LineFields;
use super::from::{CopyInputColumn, field_value};
use super::options::{CopyFormat, CopyOptions};
use redoubt_access::{begin_tuple, value};
use redoubt_functions::{Attribute, Datum, Env, Oid, PlainEnv, Settings, TupleDesc, builtin_type, io, types};
use smallvec::SmallVec;

/// The offset that a type modifier adds to the declared length (PostgreSQL's `VARHDRSZ`).
const VARHDRSZ: i32 = 4;
/// The number of decimal digits that always fit in 64 bits.
const MAX_I64_DIGITS: u32 = 18;

pub(super) struct CopyTupleBuilder {
    options: CopyOptions,
    columns: Vec<CopyInputColumn>,
    /// For each attribute of the table, the index of its input field, or `None` if the column is not being copied.
    field_indexes: Vec<Option<usize>>,
    settings: Settings,
    now_us: i64,
}

impl CopyTupleBuilder {
    /// Creates a tuple builder. Returns `None` if parsing a column needs the session, for example because its type's
    /// input function reads the catalogs.
    pub(super) fn new(
        desc: &TupleDesc,
        columns: &[CopyInputColumn],
        options: &CopyOptions,
        env: &dyn Env,
    ) -> Option<CopyTupleBuilder> {
        let place = |attribute: &Attribute| {
            columns.iter().position(|read| !attribute.dropped && read.attribute.name == attribute.name)
        };
        columns.iter().all(|read| can_parse_without_session(read.attribute.type_oid)).then(|| {
            CopyTupleBuilder {
                field_indexes: desc.attrs.iter().map(place).collect(),
                options: options.clone(),
                columns: columns.to_vec(),
                settings: Settings::clone(&env.settings()),
                now_us: env.transaction_timestamp_us(),
            }
        })
    }

    /// Returns an environment for one thread, with the session's format settings and transaction timestamp.
    pub(super) fn env(&self) -> PlainEnv {
        PlainEnv::new(self.settings.clone(), self.now_us)
    }

    /// Builds the line's tuple in `tuple`. Returns `None` if the session must handle the line, for example because a
    /// NOT NULL column's field is NULL.
    pub(super) fn build(
        &self,
        line: &[u8],
        fields: &mut LineFields,
        env: &PlainEnv,
        tuple: &mut Vec<u8>,
    ) -> Option<()> {
        if self.options.format == CopyFormat::Binary {
            let fields: SmallVec<_, 32> = fields_of_row(line).collect();
            return self.form(
                |at| fields[at],
                tuple,
                |attribute, bytes, out| {
                    value::encode(&io::recv(attribute.type_oid, attribute.typmod, bytes, env).ok()?, out).ok()
                },
            );
        }
        let line = std::str::from_utf8(line).ok()?;
        fields.split(line, &self.options).ok().filter(|()| fields.len() == self.columns.len())?;
        if self.options.default_marker.is_some() && (0..fields.len()).any(|at| fields.is_default(at)) {
            return None;
        }
        let fields = &*fields;
        let field = |at| field_value(fields, at, line, &self.columns[at], &self.options);
        self.form(field, tuple, |attribute, text, out| append_value(attribute, text, env, out))
    }

    /// Forms a tuple from the input fields, which `field` returns by their index.
    fn form<F>(
        &self,
        field: impl Fn(usize) -> Option<F>,
        tuple: &mut Vec<u8>,
        append: impl Fn(&Attribute, F, &mut Vec<u8>) -> Option<()>,
    ) -> Option<()> {
        begin_tuple(self.field_indexes.len(), tuple).ok()?;
        for place in &self.field_indexes {
            match place.map(|at| (&self.columns[at].attribute, field(at))) {
                Some((attribute, Some(field))) => append(attribute, field, tuple)?,
                Some((attribute, None)) if attribute.not_null => return None,
                _ => value::encode(&Datum::Null, tuple).ok()?,
            }
        }
        Some(())
    }
}

/// Whether the type's input function needs only the settings in [`CopyTupleBuilder::env`], and not the session.
fn can_parse_without_session(type_oid: Oid) -> bool {
    use types::*;
    let known = [
        BOOL,
        CHAR,
        INT2,
        INT4,
        INT8,
        OID,
        FLOAT4,
        FLOAT8,
        NUMERIC,
        TEXT,
        VARCHAR,
        BPCHAR,
        NAME,
        BYTEA,
        UUID,
        DATE,
        TIME,
        TIMETZ,
        TIMESTAMP,
        TIMESTAMPTZ,
        INTERVAL,
        JSON,
        JSONB,
        INET,
        CIDR,
        MACADDR,
        BIT,
        VARBIT,
        TSVECTOR,
    ];
    known.contains(&type_oid) || builtin_type(type_oid).is_some_and(|info| known.contains(&info.elem))
}

/// Appends a value to a tuple. Strings and decimals that need no truncation or rounding are appended without
/// allocating.
fn append_value(attribute: &Attribute, text: &str, env: &PlainEnv, out: &mut Vec<u8>) -> Option<()> {
    let Attribute { type_oid, typmod, .. } = *attribute;
    let declared = usize::try_from(typmod - VARHDRSZ).ok();
    let fits = declared.is_none_or(|length| text.len() <= length);
    match type_oid {
        types::TEXT | types::VARCHAR if fits => value::put_text(text, 0, out),
        types::BPCHAR if fits && text.is_ascii() => {
            value::put_text(text, declared.map_or(0, |length| length - text.len()), out);
        }
        types::NUMERIC if let Some((units, scale)) = parse_scaled_decimal(text, declared) => {
            value::put_scaled_numeric(units.into(), scale, out);
        }
        _ => value::encode(&io::input(type_oid, typmod, text, env).ok()?, out).ok()?,
    }
    Some(())
}

/// Parses a short decimal such as `-12.5` into an integer scaled to its column's scale, and returns it with that scale.
/// `declared` is the column's type modifier, with the precision in its upper bits and the scale in its low 16 bits. A
/// negative scale appears there as a large number.
fn parse_scaled_decimal(text: &str, declared: Option<usize>) -> Option<(i64, u32)> {
    let (sign, digits) = text.strip_prefix('-').map_or((1, text), |digits| (-1, digits));
    if digits.is_empty() || digits.len() > MAX_I64_DIGITS as usize {
        return None;
    }
    let (mut units, mut decimals) = (0i64, None);
    for (at, byte) in digits.bytes().enumerate() {
        match byte {
            b'0'..=b'9' => units = units * 10 + i64::from(byte - b'0'),
            b'.' if decimals.is_none() && at > 0 => decimals = Some((digits.len() - at - 1) as u32),
            _ => return None,
        }
    }
    let decimals = decimals.unwrap_or(0);
    let (precision, scale) =
        declared.map_or((MAX_I64_DIGITS, decimals), |both| (both as u32 >> 16, both as u32 & 0xFFFF));
    let units = units.checked_mul(10i64.checked_pow(scale.checked_sub(decimals)?)?)?;
    (scale <= MAX_I64_DIGITS && units < 10i64.pow(precision.min(MAX_I64_DIGITS)))
        .then_some((sign * units, scale))
}
