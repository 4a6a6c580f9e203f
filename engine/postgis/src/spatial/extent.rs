//! Single-precision bounding boxes, rounded outwards. Operators compare them, and indexes use them as keys.

use super::sphere::{TOLERANCE_RADIANS, Vector};
use super::surface::SphericalShape;
use crate::calls::catch_unwind_as_error;
use crate::model::Dims;
use crate::stored::StoredGeometry;
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_functions::extension::FromDatum;
use std::array::from_fn;

/// A bounding box with `N` axes: the minimum and maximum on each axis.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Extent<const N: usize>(pub [[f32; 2]; N]);

/// The range used for an ordinate that a geometry does not have. All other ranges are finite.
const UNBOUNDED_RANGE: [f32; 2] = [f32::NEG_INFINITY, f32::INFINITY];

impl<const N: usize> Extent<N> {
    /// The extent of an empty value, or of a value whose X or Y is NaN. A union with it leaves the other extent
    /// unchanged.
    pub const EMPTY: Self = Extent([[f32::INFINITY, f32::NEG_INFINITY]; N]);

    /// Returns the extent of a geometry in its first `N` ordinates.
    pub fn from_geometry(value: &Datum) -> PgResult<Self> {
        let stored = StoredGeometry::from_datum(value)?;
        let bounds = if N == 2 || stored.dims == Dims::XY {
            stored.bounds()
        } else {
            catch_unwind_as_error(|| Ok(stored.decode()?.shape.bounds()))?
        };
        let Some(bounds) = bounds else { return Ok(Self::EMPTY) };
        let [low, high] = [bounds.min, bounds.max].map(|at| [at.x, at.y, at.z, at.m]);
        let has =
            |axis: usize| [true, true, stored.dims.has_z, stored.dims.has_m][axis] && low[axis] <= high[axis];
        let side = |axis| if has(axis) { round_outwards(low[axis], high[axis]) } else { UNBOUNDED_RANGE };
        Ok(if has(0) && has(1) { Extent(from_fn(side)) } else { Self::EMPTY })
    }

    /// Decodes the extent at the start of an index key. A corrupt key decodes as an unbounded extent, which matches
    /// everything.
    pub fn read(key: &[u8]) -> Self {
        let Some(sides) = key.as_chunks::<4>().0.as_chunks::<2>().0.first_chunk::<N>() else {
            return Extent([UNBOUNDED_RANGE; N]);
        };
        Extent(sides.map(|side| side.map(f32::from_le_bytes)))
    }

    pub fn write(self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.0.map(|side| side.map(f32::to_le_bytes)).as_flattened().as_flattened());
    }

    pub fn is_empty(self) -> bool {
        self.0[0][0] > self.0[0][1]
    }

    pub fn union(self, other: Self) -> Self {
        Extent(from_fn(|axis| [self.0[axis][0].min(other.0[axis][0]), self.0[axis][1].max(other.0[axis][1])]))
    }

    pub fn overlaps(self, other: Self) -> bool {
        self.0.iter().zip(other.0).all(|(a, b)| a[0] <= b[1] && b[0] <= a[1])
    }

    /// Whether this extent contains `other`, on the axes that both have.
    pub fn contains(self, other: Self) -> bool {
        !other.is_empty()
            && self.0.iter().zip(other.0).all(|(a, b)| b == UNBOUNDED_RANGE || a[0] <= b[0] && b[1] <= a[1])
    }

    pub fn is_same(self, other: Self) -> bool {
        self == other || self.contains(other) && other.contains(self)
    }

    /// Returns the distance over the first `axes` axes, or the largest `real` if either extent is empty.
    pub fn distance(self, other: Self, axes: usize) -> f64 {
        let gaps = self
            .0
            .iter()
            .zip(other.0)
            .take(axes)
            .map(|(a, b)| interval_gap(a.map(f64::from), b.map(f64::from)));
        gaps.map(|gap| gap * gap).sum::<f64>().sqrt().min(f32::MAX.into())
    }

    /// Returns the center. It is 0 on any axis that the value does not have.
    pub fn center(self) -> [f64; N] {
        self.0.map(|[low, high]| if low.is_finite() { f64::from(low).midpoint(high.into()) } else { 0.0 })
    }

    /// Returns the side lengths. The length is 0 on any axis that the value does not have.
    pub fn lengths(self) -> [f64; N] {
        self.0.map(|[low, high]| if low.is_finite() { f64::from(high) - f64::from(low) } else { 0.0 })
    }
}

impl Extent<3> {
    /// Returns the 3D extent of a geography on the unit sphere. In 3D, the poles and the date line need no special
    /// handling.
    pub fn from_geography(value: &Datum) -> PgResult<Self> {
        let stored = StoredGeometry::from_datum(value)?;
        let sides = catch_unwind_as_error(|| {
            Ok(match stored.point().map(Vector::from_lon_lat) {
                Some(at) => at.0.map(|ordinate| [ordinate; 2]),
                None => SphericalShape::new(&stored.decode()?.shape).bbox(),
            })
        })?;
        let margin = stored_margin(value)? + 2.0 * TOLERANCE_RADIANS;
        let is_somewhere = sides.iter().all(|[low, high]| low <= high);
        Ok(if is_somewhere {
            Extent(sides.map(|[low, high]| round_outwards(low - margin, high + margin)))
        } else {
            Self::EMPTY
        })
    }
}

/// Returns the same geography with its bounding box expanded by an angle. The angle is stored in the datum, after the
/// bytes that form its sort key.
pub fn with_expanded_bbox(value: &Datum, radians: f64) -> PgResult<Datum> {
    Datum::from_extension_bytes(
        value.as_extension()?.0,
        &(stored_margin(value)? + radians.max(0.0)).to_le_bytes(),
    )
}

fn stored_margin(value: &Datum) -> PgResult<f64> {
    Ok(value.as_extension()?.1.first_chunk().copied().map_or(0.0, f64::from_le_bytes))
}

/// Returns the distance between two intervals.
pub fn interval_gap(a: [f64; 2], b: [f64; 2]) -> f64 {
    (a[0] - b[1]).max(b[0] - a[1]).max(0.0)
}

/// Partitions `items` at the median of the axis on which their centers are most widely spread, with the lower half
/// first. Returns the size of the lower half.
pub fn partition_at_median<T, const N: usize>(items: &mut [T], center: impl Fn(&T) -> [f64; N]) -> usize {
    let spreads = axis_ranges(items.iter().map(&center)).map(|[low, high]| high - low);
    let (axis, half) = (greatest_axis(spreads), items.len() / 2);
    items.select_nth_unstable_by(half, |a, b| center(a)[axis].total_cmp(&center(b)[axis]));
    half
}

/// Returns the minimum and maximum ordinate on each axis.
pub fn axis_ranges<const N: usize>(points: impl Iterator<Item = [f64; N]>) -> [[f64; 2]; N] {
    points.fold([[f64::INFINITY, f64::NEG_INFINITY]; N], |all, at| {
        from_fn(|axis| [all[axis][0].min(at[axis]), all[axis][1].max(at[axis])])
    })
}

/// Returns the index of the value with the largest absolute value.
pub fn greatest_axis<const N: usize>(values: [f64; N]) -> usize {
    (0..N).max_by(|a, b| values[*a].abs().total_cmp(&values[*b].abs())).unwrap_or(0)
}

pub fn round_outwards(low: f64, high: f64) -> [f32; 2] {
    let down =
        |value: f64| if f64::from(value as f32) > value { (value as f32).next_down() } else { value as f32 };
    [down(low), -down(-high)].map(|end| end.clamp(f32::MIN, f32::MAX))
}
