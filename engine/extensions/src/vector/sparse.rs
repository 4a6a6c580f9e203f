//! `sparsevec` values and their formats.
//!
//! A value's key sorts in the same order as the equivalent dense vector. It has an eight-byte item for each nonzero
//! component, and a terminator item. An item is a big-endian position code, followed by the component encoded as in a
//! `vector`'s key. The position code is the complement of `i` for a positive component at index `i`, `2i + 1` for a
//! negative one, and twice the number of dimensions for the terminator.

use super::distance::{VectorComponents, check_same_dimensions};
use super::value::{
    DenseVector, DimensionLimit, check_finite, check_typmod_dimensions, data_exception, from_sortable_bits,
    invalid_syntax_error, out_of_range_error, parse_number, to_sortable_bits,
};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::extension::{BinaryReader, FromDatum, IntoDatum, TypeIo};
use redoubt_functions::{Datum, Env, PlainEnv, io, types};
use std::num::IntErrorKind;

pub(super) const IO_FUNCTIONS: TypeIo = TypeIo { input, output, recv, send };
pub(super) const DIMENSION_LIMIT: DimensionLimit =
    DimensionLimit { name: TYPE_NAME, max_dimensions: 1_000_000_000 };
const TYPE_NAME: &str = "sparsevec";
const MAX_ELEMENTS: usize = 16000;
const MAX_INDEXED_ELEMENTS: usize = 1000;

type EncodedElement = [u8; 8];

/// A sparse vector, in its stored encoding: eight bytes for each nonzero component, followed by a terminator.
pub(super) struct SparseVector(Vec<EncodedElement>);

impl SparseVector {
    /// Builds a vector from elements in ascending order of their 0-based index. Zeros are omitted.
    fn new(dimensions: i64, elements: impl IntoIterator<Item = (i64, f32)>) -> PgResult<SparseVector> {
        DIMENSION_LIMIT.check(dimensions.max(0) as usize)?;
        let item = |place: u32, number| {
            ((u64::from(place) << 32) | u64::from(to_sortable_bits(number))).to_be_bytes()
        };
        let (mut items, mut last) = (Vec::new(), -1);
        for (index, number) in elements.into_iter().filter(|(_, number)| *number != 0.0) {
            check_finite(TYPE_NAME, number)?;
            if !(0..dimensions).contains(&index) {
                return Err(data_exception("sparsevec index out of bounds"));
            }
            if index <= last {
                let rule = if index < last { "be in ascending order" } else { "not contain duplicates" };
                return Err(data_exception(format!("sparsevec indices must {rule}")));
            }
            last = index;
            items.push(item(
                if number > 0.0 { !(index as u32) } else { 2 * index as u32 + 1 },
                number.to_bits(),
            ));
            check_element_count(items.len(), MAX_ELEMENTS, "")?;
        }
        items.push(item(2 * dimensions as u32, 0));
        Ok(SparseVector(items))
    }

    pub(super) fn from_dense(numbers: Vec<f32>) -> PgResult<SparseVector> {
        SparseVector::new(numbers.len() as i64, (0..).zip(numbers))
    }

    pub(super) fn to_dense<const HALF: bool>(&self) -> PgResult<DenseVector<HALF>> {
        DenseVector::<HALF>::DIMENSION_LIMIT.check(dimensions(&self.0))?;
        let mut numbers = vec![0.0; dimensions(&self.0)];
        for (index, number) in self.elements() {
            *numbers.get_mut(index as usize).ok_or_else(crate::calls::corrupt_value_error)? = number;
        }
        Ok(DenseVector(numbers))
    }

    pub(super) fn into_datum_for_typmod(self, typmod: i32) -> PgResult<Datum> {
        check_typmod_dimensions(typmod, dimensions(&self.0))?;
        Datum::from_extension_bytes(self.0.as_flattened(), &[])
    }

    pub(super) fn norm(&self) -> f64 {
        self.elements().fold(0.0, |sum, (_, number)| sum + f64::from(number).powi(2)).sqrt()
    }

    pub(super) fn normalized(&self) -> PgResult<SparseVector> {
        let norm = self.norm();
        let elements =
            self.elements().map(|(index, number)| (index.into(), (f64::from(number) / norm) as f32));
        SparseVector::new(dimensions(&self.0) as i64, elements)
    }

    fn elements(&self) -> impl ExactSizeIterator<Item = (u32, f32)> {
        self.0[..self.0.len().saturating_sub(1)].iter().map(decode_element)
    }
}

/// Decodes one stored element of a sparse vector into its index and value. The terminator decodes as a 0 just past the
/// last dimension.
fn decode_element(item: &EncodedElement) -> (u32, f32) {
    let item = u64::from_be_bytes(*item);
    let place = (item >> 32) as u32;
    (if place >> 31 == 1 { !place } else { place / 2 }, f32::from_bits(from_sortable_bits(item as u32)))
}

fn dimensions(items: &[EncodedElement]) -> usize {
    items.last().map_or(0, |end| decode_element(end).0 as usize)
}

impl VectorComponents for [EncodedElement] {
    fn sum_terms(&self, other: &Self, term: impl Fn(f32, f32) -> f32) -> PgResult<f64> {
        check_same_dimensions(TYPE_NAME, dimensions(self), dimensions(other))?;
        // Both vectors have the same terminator, so neither runs out of items before the other.
        let (mut left, mut right, mut sum) = (0, 0, 0.0_f32);
        while let (Some((i, a)), Some((j, b))) =
            (self.get(left).map(decode_element), other.get(right).map(decode_element))
        {
            sum += term(if i <= j { a } else { 0.0 }, if j <= i { b } else { 0.0 });
            left += usize::from(i <= j);
            right += usize::from(j <= i);
        }
        Ok(sum.into())
    }
}

impl VectorComponents for SparseVector {
    fn sum_terms(&self, other: &Self, term: impl Fn(f32, f32) -> f32) -> PgResult<f64> {
        self.0[..].sum_terms(&other.0, term)
    }
}

impl IntoDatum for SparseVector {
    fn into_datum(self) -> PgResult<Datum> {
        self.into_datum_for_typmod(-1)
    }
}

impl FromDatum<'_> for SparseVector {
    fn from_datum(datum: &Datum) -> PgResult<Self> {
        Ok(SparseVector(datum.as_extension()?.0.as_chunks().0.to_vec()))
    }
}

pub(super) fn check_indexable(key: &[u8]) -> PgResult<()> {
    check_element_count(
        (key.len() / size_of::<EncodedElement>()).saturating_sub(1),
        MAX_INDEXED_ELEMENTS,
        " for hnsw index",
    )
}

fn check_element_count(count: usize, most: usize, purpose: &str) -> PgResult<()> {
    if count > most {
        let message = format!("sparsevec cannot have more than {most} non-zero elements{purpose}");
        return Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message));
    }
    Ok(())
}

/// Parses `{index:number,...}/dimensions`, where the indices are 1-based and may be in any order.
fn input(text: &str, typmod: i32, _: &dyn Env) -> PgResult<Datum> {
    let malformed = || invalid_syntax_error(TYPE_NAME, text);
    // Clamp integers that overflow. They are rejected later as out of bounds.
    let integer = |word: &str| match word.trim_ascii().parse::<i32>() {
        Ok(number) => Ok(i64::from(number)),
        Err(error) if *error.kind() == IntErrorKind::PosOverflow => Ok(i32::MAX.into()),
        Err(error) if *error.kind() == IntErrorKind::NegOverflow => Ok(i32::MIN.into()),
        Err(_) => Err(malformed()),
    };
    check_element_count(text.split(',').count(), MAX_ELEMENTS, "")?;
    let inner = text.trim_ascii().strip_prefix('{');
    let inner = inner.ok_or_else(|| malformed().detail("Vector contents must start with \"{\"."))?;
    let (list, after) = inner.split_once('}').ok_or_else(malformed)?;
    let (list, mut elements) = (list.trim_ascii(), Vec::new());
    for pair in list.split(',').filter(|_| !list.is_empty()) {
        let (index, word) = pair.split_once(':').ok_or_else(malformed)?;
        let (index, word) = (integer(index)? - 1, word.trim_ascii());
        let number = parse_number(TYPE_NAME, word, f32::INFINITY)?.ok_or_else(malformed)?;
        let mut mantissa = word.chars().take_while(|c| !c.is_alphabetic());
        if number == 0.0 && mantissa.any(|c| matches!(c, '1'..='9')) {
            return Err(out_of_range_error(TYPE_NAME, word));
        }
        elements.push((index, number));
    }
    let after = after.trim_ascii().strip_prefix('/');
    let after = after.ok_or_else(|| malformed().detail("Unexpected end of input."))?.trim_ascii();
    let junk = after.trim_start_matches(['+', '-']).trim_start_matches(|c: char| c.is_ascii_digit());
    let dimensions = integer(&after[..after.len() - junk.len()])?;
    if !junk.is_empty() {
        return Err(malformed().detail("Junk after closing."));
    }
    elements.sort_by_key(|(index, _)| *index);
    SparseVector::new(dimensions, elements)?.into_datum_for_typmod(typmod)
}

fn output(value: &Datum, _: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    let (vector, defaults) = (SparseVector::from_datum(value)?, PlainEnv::default());
    out.push(b'{');
    for (at, (index, number)) in vector.elements().enumerate() {
        out.extend(format!("{}{}:", if at == 0 { "" } else { "," }, index + 1).bytes());
        io::output(&Datum::Float4(number), types::FLOAT4, &defaults, out)?;
    }
    out.extend(format!("}}/{}", dimensions(&vector.0)).bytes());
    Ok(())
}

fn recv(bytes: &[u8], typmod: i32, _: &dyn Env) -> PgResult<Datum> {
    let mut reader = BinaryReader::new(bytes);
    let (dimensions, count, unused) = (reader.i32()?, reader.i32()?, reader.i32()?);
    let count = usize::try_from(count)
        .map_err(|_| data_exception("sparsevec cannot have negative number of elements"))?;
    check_element_count(count, MAX_ELEMENTS, "")?;
    if unused != 0 {
        return Err(data_exception(format!("expected unused to be 0, not {unused}")));
    }
    let indices: Vec<i64> = (0..count).map(|_| reader.i32().map(i64::from)).collect::<PgResult<_>>()?;
    let numbers: Vec<f32> = (0..count).map(|_| reader.u32().map(f32::from_bits)).collect::<PgResult<_>>()?;
    if numbers.contains(&0.0) {
        return Err(data_exception("binary representation of sparsevec cannot contain zero values"));
    }
    reader.finish()?;
    SparseVector::new(dimensions.into(), indices.into_iter().zip(numbers))?.into_datum_for_typmod(typmod)
}

fn send(value: &Datum, _: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    let vector = SparseVector::from_datum(value)?;
    let header = [dimensions(&vector.0) as u32, vector.elements().len() as u32, 0];
    out.extend(header.into_iter().flat_map(u32::to_be_bytes));
    out.extend(vector.elements().flat_map(|(index, _)| index.to_be_bytes()));
    out.extend(vector.elements().flat_map(|(_, number)| number.to_be_bytes()));
    Ok(())
}
