//! `vector` and `halfvec` values and their formats.
//!
//! A value's key has four or two bytes per component, encoded so that the bytes sort in numeric order. The key does not
//! distinguish -0 from 0; the positions of negative zeros are stored after it, in two bytes each.

use super::distance::{VectorComponents, dense_sum};
use super::half;
use crate::calls::corrupt_value_error;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::extension::{BinaryReader, FromDatum, IntoDatum, TypeIo};
use redoubt_functions::{Datum, Env, PlainEnv, io, types};

const SIGN_BIT: u32 = 1 << 31;

/// A dense vector. If `HALF` is true, its components are rounded to half precision when it is converted to a datum.
pub(super) struct DenseVector<const HALF: bool>(pub Vec<f32>);
pub(super) type Vector = DenseVector<false>;
pub(super) type HalfVector = DenseVector<true>;

/// A vector type's name and its maximum number of dimensions.
#[derive(Clone, Copy)]
pub(super) struct DimensionLimit {
    pub name: &'static str,
    pub max_dimensions: usize,
}

pub(super) fn data_exception(message: impl Into<String>) -> PgError {
    PgError::new(code::DATA_EXCEPTION, message)
}

pub(super) fn check_typmod_dimensions(typmod: i32, dimensions: usize) -> PgResult<()> {
    match usize::try_from(typmod) {
        Ok(expected) if expected != dimensions => {
            Err(data_exception(format!("expected {expected} dimensions, not {dimensions}")))
        }
        _ => Ok(()),
    }
}

impl DimensionLimit {
    pub(super) fn check(self, count: usize) -> PgResult<()> {
        let DimensionLimit { name, max_dimensions } = self;
        match count {
            0 => Err(data_exception(format!("{name} must have at least 1 dimension"))),
            _ if count <= max_dimensions => Ok(()),
            _ => Err(PgError::new(
                code::PROGRAM_LIMIT_EXCEEDED,
                format!("{name} cannot have more than {max_dimensions} dimensions"),
            )),
        }
    }
}

pub(super) fn check_finite(name: &str, number: f32) -> PgResult<()> {
    if number.is_finite() {
        return Ok(());
    }
    let what = if number.is_nan() { "NaN" } else { "infinite value" };
    Err(data_exception(format!("{what} not allowed in {name}")))
}

pub(super) fn invalid_syntax_error(name: &str, text: &str) -> PgError {
    PgError::new(
        code::INVALID_TEXT_REPRESENTATION,
        format!("invalid input syntax for type {name}: \"{text}\""),
    )
}

pub(super) fn out_of_range_error(name: &str, number: &str) -> PgError {
    PgError::new(code::NUMERIC_VALUE_OUT_OF_RANGE, format!("\"{number}\" is out of range for type {name}"))
}

/// Parses one component. Returns `None` if `word` is not a number.
pub(super) fn parse_number(name: &str, word: &str, overflow: f32) -> PgResult<Option<f32>> {
    match word.parse::<f32>() {
        Ok(number) if number.abs() >= overflow && word.contains(|c: char| c.is_ascii_digit()) => {
            Err(out_of_range_error(name, word))
        }
        parsed => Ok(parsed.ok()),
    }
}

/// Maps the bits of a float to an integer that sorts in numeric order.
pub(super) fn to_sortable_bits(bits: u32) -> u32 {
    if bits > SIGN_BIT { !bits } else { bits | SIGN_BIT }
}

pub(super) fn from_sortable_bits(bits: u32) -> u32 {
    if bits < SIGN_BIT { !bits } else { bits ^ SIGN_BIT }
}

impl<const HALF: bool> DenseVector<HALF> {
    pub(super) const TYPE_NAME: &'static str = if HALF { "halfvec" } else { "vector" };
    pub(super) const DIMENSION_LIMIT: DimensionLimit =
        DimensionLimit { name: Self::TYPE_NAME, max_dimensions: 16000 };
    /// The smallest magnitude that is too large for a component.
    pub(super) const OVERFLOW_THRESHOLD: f32 = if HALF { half::OVERFLOW_THRESHOLD } else { f32::INFINITY };
    pub(super) const IO_FUNCTIONS: TypeIo =
        TypeIo { input: input::<HALF>, output: output::<HALF>, recv: recv::<HALF>, send: send::<HALF> };
    const COMPONENT_BYTES: usize = if HALF { 2 } else { 4 };

    /// Returns the bits of a component. For half precision, they are in the upper 16 bits.
    pub(super) fn component_bits(number: f32) -> u32 {
        if HALF { u32::from(half::from_f32(number)) << 16 } else { number.to_bits() }
    }

    pub(super) fn into_datum_for_typmod(self, typmod: i32) -> PgResult<Datum> {
        Self::DIMENSION_LIMIT.check(self.0.len())?;
        check_typmod_dimensions(typmod, self.0.len())?;
        let (mut key, mut negative_zeros) =
            (Vec::with_capacity(self.0.len() * Self::COMPONENT_BYTES), Vec::new());
        for (at, number) in (0_u16..).zip(self.0) {
            check_finite(Self::TYPE_NAME, number)?;
            if number.abs() >= Self::OVERFLOW_THRESHOLD {
                let text = io::output_string(&Datum::Float4(number), types::FLOAT4, &PlainEnv::default())?;
                return Err(out_of_range_error(Self::TYPE_NAME, &text));
            }
            let bits = Self::component_bits(number);
            if bits == SIGN_BIT {
                negative_zeros.extend(at.to_be_bytes());
            }
            key.extend_from_slice(&to_sortable_bits(bits).to_be_bytes()[..Self::COMPONENT_BYTES]);
        }
        Datum::from_extension_bytes(&key, &negative_zeros)
    }
}

impl<const HALF: bool> VectorComponents for DenseVector<HALF> {
    fn sum_terms(&self, other: &Self, term: impl Fn(f32, f32) -> f32) -> PgResult<f64> {
        dense_sum(Self::TYPE_NAME, &self.0, &other.0, term)
    }
}

impl<const HALF: bool> IntoDatum for DenseVector<HALF> {
    fn into_datum(self) -> PgResult<Datum> {
        self.into_datum_for_typmod(-1)
    }
}

impl<const HALF: bool> FromDatum<'_> for DenseVector<HALF> {
    fn from_datum(datum: &Datum) -> PgResult<Self> {
        let (key, negative_zeros) = datum.as_extension()?;
        let bits = |bytes| from_sortable_bits(u32::from_be_bytes(bytes));
        let mut numbers: Vec<f32> = if HALF {
            key.as_chunks()
                .0
                .iter()
                .map(|&[high, low]| half::to_f32((bits([high, low, 0, 0]) >> 16) as u16))
                .collect()
        } else {
            key.as_chunks().0.iter().map(|bytes| f32::from_bits(bits(*bytes))).collect()
        };
        for at in negative_zeros.as_chunks().0 {
            *numbers.get_mut(usize::from(u16::from_be_bytes(*at))).ok_or_else(corrupt_value_error)? = -0.0;
        }
        Ok(DenseVector(numbers))
    }
}

fn input<const HALF: bool>(text: &str, typmod: i32, _: &dyn Env) -> PgResult<Datum> {
    let name = DenseVector::<HALF>::TYPE_NAME;
    let malformed = || invalid_syntax_error(name, text);
    let inner = text.trim_ascii().strip_prefix('[');
    let inner = inner.ok_or_else(|| malformed().detail("Vector contents must start with \"[\"."))?;
    let (list, after) = inner.split_once(']').ok_or_else(malformed)?;
    DenseVector::<HALF>::DIMENSION_LIMIT.check(if list.trim_ascii().is_empty() {
        0
    } else {
        list.split(',').count()
    })?;
    let number =
        |word| parse_number(name, word, DenseVector::<HALF>::OVERFLOW_THRESHOLD)?.ok_or_else(malformed);
    let numbers = list.split(',').map(str::trim_ascii).map(number).collect::<PgResult<_>>()?;
    if !after.is_empty() {
        return Err(malformed().detail("Junk after closing right brace."));
    }
    DenseVector::<HALF>(numbers).into_datum_for_typmod(typmod)
}

fn output<const HALF: bool>(value: &Datum, _: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    // Always print exact values, regardless of `extra_float_digits`.
    let defaults = PlainEnv::default();
    for (at, number) in DenseVector::<HALF>::from_datum(value)?.0.into_iter().enumerate() {
        out.push(if at == 0 { b'[' } else { b',' });
        io::output(&Datum::Float4(number), types::FLOAT4, &defaults, out)?;
    }
    out.push(b']');
    Ok(())
}

fn recv<const HALF: bool>(bytes: &[u8], typmod: i32, _: &dyn Env) -> PgResult<Datum> {
    let mut reader = BinaryReader::new(bytes);
    let (count, unused) = (reader.i16()?, reader.i16()?);
    if unused != 0 {
        return Err(data_exception(format!("expected unused to be 0, not {unused}")));
    }
    let number = |_| {
        if HALF {
            reader.i16().map(|bits| half::to_f32_with_non_finite(bits.cast_unsigned()))
        } else {
            reader.u32().map(f32::from_bits)
        }
    };
    let numbers = (0..count).map(number).collect::<PgResult<_>>()?;
    reader.finish()?;
    DenseVector::<HALF>(numbers).into_datum_for_typmod(typmod)
}

fn send<const HALF: bool>(value: &Datum, _: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    let numbers = DenseVector::<HALF>::from_datum(value)?.0;
    out.extend((numbers.len() as u16).to_be_bytes());
    out.extend([0, 0]);
    for number in numbers {
        out.extend_from_slice(
            &DenseVector::<HALF>::component_bits(number).to_be_bytes()
                [..DenseVector::<HALF>::COMPONENT_BYTES],
        );
    }
    Ok(())
}
