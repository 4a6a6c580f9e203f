//! `cube` values, their geometry and their binary format.
//!
//! The key orders by the lower bounds, the upper bounds, and the number of dimensions, which is its last byte. It lists the
//! lower bounds that are not 0, then the upper bounds that differ from the lower. Each is a byte for its dimension and eight
//! for its value, and `END` closes a list. If that does not give the corners as they were written, they follow the key.

use crate::calls::damaged;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::extension::{BinaryReader, FromDatum, IntoDatum};
use redoubt_functions::{Datum, Env};

pub(super) const MAX_DIMENSIONS: usize = 100;
/// A bound below what an omitted one means has its dimension for a byte, and one above has the complement. This lies between.
const END: u8 = 128;
/// The rank of 0.
const ZERO: u64 = 1 << 63;
/// In the header of the binary format.
const IS_POINT: u32 = 1 << 31;

/// The coordinates of two opposite corners in one dimension, in either order.
#[derive(Clone, Copy, Default)]
pub(super) struct Side(pub f64, pub f64);

pub(super) struct Cube(pub Vec<Side>);

#[derive(Clone, Copy)]
pub(super) enum Metric {
    Taxicab,
    Euclidean,
    Chebyshev,
}

impl Metric {
    /// The distance, from those in each dimension.
    pub(super) fn of(self, gaps: impl Iterator<Item = f64>) -> f64 {
        match self {
            Metric::Taxicab => gaps.fold(0.0, |sum, gap| sum + gap),
            Metric::Euclidean => gaps.fold(0.0, |sum, gap| sum + gap * gap).sqrt(),
            Metric::Chebyshev => gaps.fold(0.0, f64::max),
        }
    }
}

/// Unlike `f64::min`, it is defined for zeros of both signs: of equal or unordered numbers it is the second.
pub(super) fn lesser(a: f64, b: f64) -> f64 {
    if a < b { a } else { b }
}

pub(super) fn greater(a: f64, b: f64) -> f64 {
    if a > b { a } else { b }
}

/// As in PostgreSQL, NaN contains, overlaps and touches everything.
impl Side {
    pub(super) fn low(self) -> f64 {
        lesser(self.0, self.1)
    }

    pub(super) fn high(self) -> f64 {
        greater(self.0, self.1)
    }

    pub(super) fn has_nan(self) -> bool {
        self.0.is_nan() || self.1.is_nan()
    }

    pub(super) fn overlaps(self, other: Side) -> bool {
        !(self.low() > other.high() || self.high() < other.low())
    }

    pub(super) fn contains(self, other: Side) -> bool {
        !(self.low() > other.low() || self.high() < other.high())
    }

    pub(super) fn gap(self, other: Side) -> f64 {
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
    pub(super) fn between(first: &[f64], second: &[f64]) -> Cube {
        Cube(first.iter().zip(second).map(|(a, b)| Side(*a, *b)).collect())
    }

    pub(super) fn point(at: &[f64]) -> Cube {
        Cube::between(at, at)
    }

    /// From what [`Side::to_bytes`] gives.
    pub(super) fn from_bytes(bytes: &[u8]) -> Cube {
        let sides = bytes.as_chunks().0.as_chunks().0.iter();
        Cube(sides.map(|[a, b]| Side(f64::from_le_bytes(*a), f64::from_le_bytes(*b))).collect())
    }

    pub(super) fn corners(&self) -> [Vec<f64>; 2] {
        let (first, second) = self.0.iter().map(|side| (side.0, side.1)).unzip();
        [first, second]
    }

    pub(super) fn is_point(&self) -> bool {
        self.0.iter().all(|side| rank(side.0) == rank(side.1))
    }

    /// A cube lies at 0 in the dimensions that it lacks.
    pub(super) fn side(&self, at: usize) -> Side {
        self.0.get(at).copied().unwrap_or_default()
    }

    /// The sides of both, in each dimension that either has.
    pub(super) fn beside(&self, other: &Cube) -> impl Iterator<Item = (Side, Side)> {
        (0..self.0.len().max(other.0.len())).map(move |at| (self.side(at), other.side(at)))
    }

    /// Only the dimensions of the contained cube count.
    pub(super) fn contains(&self, other: &Cube) -> bool {
        self.beside(other).take(other.0.len()).all(|(a, b)| a.contains(b))
    }

    pub(super) fn union(&self, other: &Cube) -> Cube {
        Cube(
            self.beside(other)
                .map(|(a, b)| Side(lesser(a.low(), b.low()), greater(a.high(), b.high())))
                .collect(),
        )
    }
}

/// A number's place in the order of `float8`.
fn rank(number: f64) -> u64 {
    let size = if number.is_nan() { f64::NAN } else { number }.abs().to_bits();
    if number < 0.0 { ZERO - size } else { ZERO + size }
}

fn of_rank(rank: u64) -> f64 {
    let size = f64::from_bits(rank.abs_diff(ZERO));
    if rank < ZERO { -size } else { size }
}

impl IntoDatum for Cube {
    fn into_datum(mut self) -> PgResult<Datum> {
        if self.is_point() {
            self.0.iter_mut().for_each(|side| side.1 = side.0);
        }
        let (mut lists, mut is_exact) = ([Vec::new(), Vec::new()], true);
        for (side, at) in self.0.iter().zip(0_u8..) {
            let (low, high) = (rank(side.0).min(rank(side.1)), rank(side.0).max(rank(side.1)));
            is_exact &= [of_rank(low), of_rank(high)].map(f64::to_bits) == [side.0, side.1].map(f64::to_bits);
            for (list, (bound, omitted)) in lists.iter_mut().zip([(low, ZERO), (high, low)]) {
                if bound != omitted {
                    list.push(if bound < omitted { at } else { !at });
                    list.extend(bound.to_be_bytes());
                }
            }
        }
        let key = [&lists[0][..], &[END], &lists[1], &[END, self.0.len() as u8]].concat();
        let corners =
            if is_exact { Vec::new() } else { self.0.into_iter().flat_map(Side::to_bytes).collect() };
        Datum::extension(&key, &corners)
    }
}

impl FromDatum<'_> for Cube {
    fn from_datum(datum: &Datum) -> PgResult<Self> {
        let (key, corners) = datum.as_extension()?;
        let (&dimensions, mut lists) = key.split_last().ok_or_else(damaged)?;
        if usize::from(dimensions).max(corners.len() / size_of::<Side>()) > MAX_DIMENSIONS {
            return Err(damaged());
        }
        if !corners.is_empty() {
            return Ok(Cube::from_bytes(corners));
        }
        let (mut sides, mut is_upper) = (vec![Side::default(); dimensions.into()], false);
        while let Some((&marker, rest)) = lists.split_first() {
            if marker == END {
                (lists, is_upper) = (rest, true);
                continue;
            }
            let (bound, rest) = rest.split_first_chunk().ok_or_else(damaged)?;
            let bound = of_rank(u64::from_be_bytes(*bound));
            let side = sides.get_mut(usize::from(marker.min(!marker))).ok_or_else(damaged)?;
            (*side, lists) = (Side(if is_upper { side.0 } else { bound }, bound), rest);
        }
        Ok(Cube(sides))
    }
}

pub(super) fn with_limit(error: PgError) -> PgError {
    error.detail(format!("A cube cannot have more than {MAX_DIMENSIONS} dimensions."))
}

pub(super) fn check_dimensions(count: usize, message: &str) -> PgResult<()> {
    if count > MAX_DIMENSIONS {
        return Err(with_limit(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message)));
    }
    Ok(())
}

pub(super) fn recv(bytes: &[u8], _: i32, _: &dyn Env) -> PgResult<Datum> {
    let mut reader = BinaryReader::new(bytes);
    let header = reader.u32()?;
    let count = (header & !IS_POINT) as usize;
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
    let cube =
        if header & IS_POINT == 0 { Cube::between(&corner()?, &corner()?) } else { Cube::point(&corner()?) };
    reader.finish()?;
    cube.into_datum()
}

pub(super) fn send(value: &Datum, _: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    let cube = Cube::from_datum(value)?;
    let (flag, corners) = if cube.is_point() { (IS_POINT, 1) } else { (0, 2) };
    out.extend((flag | cube.0.len() as u32).to_be_bytes());
    out.extend(cube.corners().into_iter().take(corners).flatten().flat_map(f64::to_be_bytes));
    Ok(())
}
