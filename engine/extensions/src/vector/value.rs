//! `vector` values and their formats.
//!
//! The key has four bytes for each number, in the numbers' order. Zeros have no sign there; the positions of negative
//! ones follow the key, in two bytes each.

use crate::calls::damaged;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::extension::{BinaryReader, FromDatum, IntoDatum, TypeIo};
use redoubt_functions::{Datum, Env, PlainEnv, io, types};

pub(super) const IO: TypeIo = TypeIo { input, output, recv, send };
pub(super) const MAX_DIMENSIONS: usize = 16000;
const SIGN: u32 = 1 << 31;

pub(super) struct Vector(pub Vec<f32>);

pub(super) fn invalid(message: impl Into<String>) -> PgError {
    PgError::new(code::DATA_EXCEPTION, message)
}

pub(super) fn check_expected(typmod: i32, dimensions: usize) -> PgResult<()> {
    match usize::try_from(typmod) {
        Ok(expected) if expected != dimensions => {
            Err(invalid(format!("expected {expected} dimensions, not {dimensions}")))
        }
        _ => Ok(()),
    }
}

fn check_dimensions(count: usize) -> PgResult<()> {
    match count {
        0 => Err(invalid("vector must have at least 1 dimension")),
        1..=MAX_DIMENSIONS => Ok(()),
        _ => Err(PgError::new(
            code::PROGRAM_LIMIT_EXCEEDED,
            format!("vector cannot have more than {MAX_DIMENSIONS} dimensions"),
        )),
    }
}

impl std::ops::Deref for Vector {
    type Target = [f32];

    fn deref(&self) -> &[f32] {
        &self.0
    }
}

impl Vector {
    pub(super) fn with_modifier(self, typmod: i32) -> PgResult<Datum> {
        check_dimensions(self.0.len())?;
        check_expected(typmod, self.0.len())?;
        let (mut key, mut negative_zeros) = (Vec::with_capacity(self.0.len() * 4), Vec::new());
        for (at, number) in (0_u16..).zip(self.0) {
            if !number.is_finite() {
                let what = if number.is_nan() { "NaN" } else { "infinite value" };
                return Err(invalid(format!("{what} not allowed in vector")));
            }
            let bits = number.to_bits();
            if bits == SIGN {
                negative_zeros.extend(at.to_be_bytes());
            }
            key.extend((if bits > SIGN { !bits } else { bits | SIGN }).to_be_bytes());
        }
        Datum::extension(&key, &negative_zeros)
    }
}

impl IntoDatum for Vector {
    fn into_datum(self) -> PgResult<Datum> {
        self.with_modifier(-1)
    }
}

impl FromDatum<'_> for Vector {
    fn from_datum(datum: &Datum) -> PgResult<Self> {
        let (key, negative_zeros) = datum.as_extension()?;
        let number = |bits: u32| f32::from_bits(if bits < SIGN { !bits } else { bits ^ SIGN });
        let mut numbers: Vec<f32> =
            key.as_chunks().0.iter().map(|bytes| number(u32::from_be_bytes(*bytes))).collect();
        for at in negative_zeros.as_chunks().0 {
            *numbers.get_mut(usize::from(u16::from_be_bytes(*at))).ok_or_else(damaged)? = -0.0;
        }
        Ok(Vector(numbers))
    }
}

fn input(text: &str, typmod: i32, _: &dyn Env) -> PgResult<Datum> {
    let malformed = || {
        PgError::new(
            code::INVALID_TEXT_REPRESENTATION,
            format!("invalid input syntax for type vector: \"{text}\""),
        )
    };
    let inner = text.trim_ascii().strip_prefix('[');
    let inner = inner.ok_or_else(|| malformed().detail("Vector contents must start with \"[\"."))?;
    let (list, after) = inner.split_once(']').ok_or_else(malformed)?;
    check_dimensions(if list.trim_ascii().is_empty() { 0 } else { list.split(',').count() })?;
    let number = |word: &str| match word.parse::<f32>() {
        Ok(number) if number.is_infinite() && word.contains(|c: char| c.is_ascii_digit()) => {
            Err(PgError::new(
                code::NUMERIC_VALUE_OUT_OF_RANGE,
                format!("\"{word}\" is out of range for type vector"),
            ))
        }
        parsed => parsed.map_err(|_| malformed()),
    };
    let numbers = list.split(',').map(str::trim_ascii).map(number).collect::<PgResult<_>>()?;
    if !after.is_empty() {
        return Err(malformed().detail("Junk after closing right brace."));
    }
    Vector(numbers).with_modifier(typmod)
}

fn output(value: &Datum, _: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    // Numbers are exact whatever `extra_float_digits` says.
    let defaults = PlainEnv::default();
    for (at, number) in Vector::from_datum(value)?.0.into_iter().enumerate() {
        out.push(if at == 0 { b'[' } else { b',' });
        io::output(&Datum::Float4(number), types::FLOAT4, &defaults, out)?;
    }
    out.push(b']');
    Ok(())
}

fn recv(bytes: &[u8], typmod: i32, _: &dyn Env) -> PgResult<Datum> {
    let mut reader = BinaryReader::new(bytes);
    let (count, unused) = (reader.i16()?, reader.i16()?);
    if unused != 0 {
        return Err(invalid(format!("expected unused to be 0, not {unused}")));
    }
    let numbers = (0..count).map(|_| reader.u32().map(f32::from_bits)).collect::<PgResult<_>>()?;
    reader.finish()?;
    Vector(numbers).with_modifier(typmod)
}

fn send(value: &Datum, _: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    let numbers = Vector::from_datum(value)?.0;
    out.extend((numbers.len() as u16).to_be_bytes());
    out.extend([0, 0]);
    out.extend(numbers.into_iter().flat_map(f32::to_be_bytes));
    Ok(())
}
