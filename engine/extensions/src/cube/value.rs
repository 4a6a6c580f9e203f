//! `cube` values, their geometry and their binary format.
//!
//! A value's key sorts by the lower bounds, then the upper bounds, then the number of dimensions, which is its last
//! byte. The key lists the lower bounds that are not 0, then the upper bounds that differ from the lower bound. Each
//! entry is one byte for the dimension and eight for the value, and `BOUND_LIST_TERMINATOR` ends each list. If the key
//! does not reproduce the corners exactly as they were entered, they are stored after it.

use crate::calls::corrupt_value_error;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::extension::{BinaryReader, FromDatum, IntoDatum};
use redoubt_functions::{Datum, Env};

pub(super) const MAX_DIMENSIONS: usize = 100;
/// The byte that terminates a list of bounds in a cube's sort key. The list omits bounds that have their default value.
/// An entry for a bound below the default starts with its dimension number, and one for a bound above it starts with
/// that number's complement. This byte sorts between the two, as an omitted bound must.
const BOUND_LIST_TERMINATOR: u8 = 128;
/// The `sortable_bits` encoding of 0.
const SORTABLE_BITS_OF_ZERO: u64 = 1 << 63;
/// The flag in the binary format's header that marks a point.
const POINT_FLAG: u32 = 1 << 31;

/// A cube's extent in one dimension: the coordinates of its two opposite corners, in either order.
#[derive(Clone, Copy, Default)]
pub(super) struct DimensionExtent(pub f64, pub f64);

pub(super) struct Cube(pub Vec<DimensionExtent>);

#[derive(Clone, Copy)]
pub(super) enum Metric {
    Taxicab,
    Euclidean,
    Chebyshev,
}

impl Metric {
    /// Combines the distances along each dimension into the total distance.
    pub(super) fn combine(self, gaps: impl Iterator<Item = f64>) -> f64 {
        match self {
            Metric::Taxicab => gaps.fold(0.0, |sum, gap| sum + gap),
            Metric::Euclidean => gaps.fold(0.0, |sum, gap| sum + gap * gap).sqrt(),
            Metric::Chebyshev => gaps.fold(0.0, f64::max),
        }
    }
}

/// Returns the smaller number, or `b` if they are equal or unordered. Unlike with `f64::min`, the result is well
/// defined for zeros of different signs.
pub(super) fn min_f64(a: f64, b: f64) -> f64 {
    if a < b { a } else { b }
}

pub(super) fn max_f64(a: f64, b: f64) -> f64 {
    if a > b { a } else { b }
}

/// Comparisons of the ranges that cubes cover in one dimension. As in PostgreSQL, a range with a NaN bound contains,
/// overlaps and touches every other range.
impl DimensionExtent {
    pub(super) fn low(self) -> f64 {
        min_f64(self.0, self.1)
    }

    pub(super) fn high(self) -> f64 {
        max_f64(self.0, self.1)
    }

    pub(super) fn has_nan(self) -> bool {
        self.0.is_nan() || self.1.is_nan()
    }

    pub(super) fn overlaps(self, other: DimensionExtent) -> bool {
        !(self.low() > other.high() || self.high() < other.low())
    }

    pub(super) fn contains(self, other: DimensionExtent) -> bool {
        !(self.low() > other.low() || self.high() < other.high())
    }

    pub(super) fn distance_to(self, other: DimensionExtent) -> f64 {
        if self.has_nan() || other.has_nan() || self.overlaps(other) {
            return 0.0;
        }
        (other.low() - self.high()).max(self.low() - other.high())
    }

    pub(super) fn to_bytes(self) -> impl Iterator<Item = u8> {
        [self.0, self.1].into_iter().flat_map(f64::to_le_bytes)
    }
}

impl Cube {
    pub(super) fn from_corners(first: &[f64], second: &[f64]) -> Cube {
        Cube(first.iter().zip(second).map(|(a, b)| DimensionExtent(*a, *b)).collect())
    }

    pub(super) fn from_point(at: &[f64]) -> Cube {
        Cube::from_corners(at, at)
    }

    /// Decodes a cube from sides that were encoded by [`DimensionExtent::to_bytes`].
    pub(super) fn from_bytes(bytes: &[u8]) -> Cube {
        Cube(Cube::sides_from_bytes(bytes).collect())
    }

    pub(super) fn sides_from_bytes(bytes: &[u8]) -> impl ExactSizeIterator<Item = DimensionExtent> {
        let sides = bytes.as_chunks().0.as_chunks().0.iter();
        sides.map(|[a, b]| DimensionExtent(f64::from_le_bytes(*a), f64::from_le_bytes(*b)))
    }

    pub(super) fn corners(&self) -> [Vec<f64>; 2] {
        let (first, second) = self.0.iter().map(|side| (side.0, side.1)).unzip();
        [first, second]
    }

    pub(super) fn is_point(&self) -> bool {
        self.0.iter().all(|side| sortable_bits(side.0) == sortable_bits(side.1))
    }

    /// Returns the side in dimension `at`. A cube is at 0 in the dimensions that it does not have.
    pub(super) fn side_in_dimension(&self, at: usize) -> DimensionExtent {
        self.0.get(at).copied().unwrap_or_default()
    }

    /// Pairs up the sides of two cubes, for every dimension that either of them has.
    pub(super) fn zip_sides(&self, other: &Cube) -> impl Iterator<Item = (DimensionExtent, DimensionExtent)> {
        (0..self.0.len().max(other.0.len()))
            .map(move |at| (self.side_in_dimension(at), other.side_in_dimension(at)))
    }

    /// Whether this cube contains `other`. Only the dimensions that `other` has are compared.
    pub(super) fn contains(&self, other: &Cube) -> bool {
        self.zip_sides(other).take(other.0.len()).all(|(a, b)| a.contains(b))
    }

    pub(super) fn union(&self, other: &Cube) -> Cube {
        Cube(
            self.zip_sides(other)
                .map(|(a, b)| DimensionExtent(min_f64(a.low(), b.low()), max_f64(a.high(), b.high())))
                .collect(),
        )
    }
}

/// Maps a number to an integer that has the same sort order as `float8`.
fn sortable_bits(number: f64) -> u64 {
    let size = if number.is_nan() { f64::NAN } else { number }.abs().to_bits();
    if number < 0.0 { SORTABLE_BITS_OF_ZERO - size } else { SORTABLE_BITS_OF_ZERO + size }
}

fn from_sortable_bits(rank: u64) -> f64 {
    let size = f64::from_bits(rank.abs_diff(SORTABLE_BITS_OF_ZERO));
    if rank < SORTABLE_BITS_OF_ZERO { -size } else { size }
}

impl IntoDatum for Cube {
    fn into_datum(mut self) -> PgResult<Datum> {
        if self.is_point() {
            self.0.iter_mut().for_each(|side| side.1 = side.0);
        }
        let (mut lists, mut is_exact) = ([Vec::new(), Vec::new()], true);
        for (side, at) in self.0.iter().zip(0_u8..) {
            let (low, high) = (
                sortable_bits(side.0).min(sortable_bits(side.1)),
                sortable_bits(side.0).max(sortable_bits(side.1)),
            );
            is_exact &= [from_sortable_bits(low), from_sortable_bits(high)].map(f64::to_bits)
                == [side.0, side.1].map(f64::to_bits);
            for (list, (bound, omitted)) in lists.iter_mut().zip([(low, SORTABLE_BITS_OF_ZERO), (high, low)])
            {
                if bound != omitted {
                    list.push(if bound < omitted { at } else { !at });
                    list.extend(bound.to_be_bytes());
                }
            }
        }
        let key = [
            &lists[0][..],
            &[BOUND_LIST_TERMINATOR],
            &lists[1],
            &[BOUND_LIST_TERMINATOR, self.0.len() as u8],
        ]
        .concat();
        let corners = if is_exact {
            Vec::new()
        } else {
            self.0.into_iter().flat_map(DimensionExtent::to_bytes).collect()
        };
        Datum::from_extension_bytes(&key, &corners)
    }
}

impl FromDatum<'_> for Cube {
    fn from_datum(datum: &Datum) -> PgResult<Self> {
        let (key, corners) = datum.as_extension()?;
        let (&dimensions, mut lists) = key.split_last().ok_or_else(corrupt_value_error)?;
        if usize::from(dimensions).max(corners.len() / size_of::<DimensionExtent>()) > MAX_DIMENSIONS {
            return Err(corrupt_value_error());
        }
        if !corners.is_empty() {
            return Ok(Cube::from_bytes(corners));
        }
        let (mut sides, mut is_upper) = (vec![DimensionExtent::default(); dimensions.into()], false);
        while let Some((&marker, rest)) = lists.split_first() {
            if marker == BOUND_LIST_TERMINATOR {
                (lists, is_upper) = (rest, true);
                continue;
            }
            let (bound, rest) = rest.split_first_chunk().ok_or_else(corrupt_value_error)?;
            let bound = from_sortable_bits(u64::from_be_bytes(*bound));
            let side = sides.get_mut(usize::from(marker.min(!marker))).ok_or_else(corrupt_value_error)?;
            (*side, lists) = (DimensionExtent(if is_upper { side.0 } else { bound }, bound), rest);
        }
        Ok(Cube(sides))
    }
}

pub(super) fn with_dimension_limit_detail(error: PgError) -> PgError {
    error.detail(format!("A cube cannot have more than {MAX_DIMENSIONS} dimensions."))
}

pub(super) fn check_dimensions(count: usize, message: &str) -> PgResult<()> {
    if count > MAX_DIMENSIONS {
        return Err(with_dimension_limit_detail(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message)));
    }
    Ok(())
}

pub(super) fn recv(bytes: &[u8], _: i32, _: &dyn Env) -> PgResult<Datum> {
    let mut reader = BinaryReader::new(bytes);
    let header = reader.u32()?;
    let count = (header & !POINT_FLAG) as usize;
    check_dimensions(count, "cube dimension is too large")?;
    let mut corner = || -> PgResult<Vec<f64>> {
        Ok(reader
            .take(count * size_of::<f64>())?
            .as_chunks()
            .0
            .iter()
            .copied()
            .map(f64::from_be_bytes)
            .collect())
    };
    let cube = if header & POINT_FLAG == 0 {
        Cube::from_corners(&corner()?, &corner()?)
    } else {
        Cube::from_point(&corner()?)
    };
    reader.finish()?;
    cube.into_datum()
}

pub(super) fn send(value: &Datum, _: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    let cube = Cube::from_datum(value)?;
    let (flag, corners) = if cube.is_point() { (POINT_FLAG, 1) } else { (0, 2) };
    out.extend((flag | cube.0.len() as u32).to_be_bytes());
    out.extend(cube.corners().into_iter().take(corners).flatten().flat_map(f64::to_be_bytes));
    Ok(())
}
