//! Bounding boxes, and the values of `box2d` and `box3d`.
//!
//! Both types have the same little-endian storage format: X, Y and Z of the lower corner, X, Y and Z of the upper
//! corner, and the SRID.

use crate::calls::count_steps_and_check_interrupts;
use crate::model::{Coord, Dims, Shape};
use redoubt_error::PgResult;
use redoubt_extensions::calls::corrupt_value_error;
use redoubt_functions::Datum;
use redoubt_functions::extension::{FromDatum, IntoDatum};

/// A bounding box: the minimum and maximum of each ordinate.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
#[allow(missing_docs)]
pub struct Bounds {
    pub min: Coord,
    pub max: Coord,
}

/// A `box3d` or `box2d` value. In a `box2d`, Z and the SRID are 0.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs)]
pub struct BoxValue {
    pub bounds: Bounds,
    pub srid: i32,
}

impl Bounds {
    /// Returns the bounding box of a single position.
    pub fn from_coord(coord: Coord) -> Bounds {
        Bounds { min: coord, max: coord }
    }

    /// Returns the smallest box that contains both boxes.
    pub fn union(self, other: Bounds) -> Bounds {
        // Avoid `f64::min`, which may return either of 0 and -0: these bits become part of a key.
        Bounds {
            min: self.min.zip_with(other.min, |a, b| if b < a || a.is_nan() { b } else { a }),
            max: self.max.zip_with(other.max, |a, b| if b > a || a.is_nan() { b } else { a }),
        }
    }

    /// Whether the two boxes intersect in the XY plane.
    pub fn intersects(&self, other: &Bounds) -> bool {
        self.min.x <= other.max.x
            && other.min.x <= self.max.x
            && self.min.y <= other.max.y
            && other.min.y <= self.max.y
    }

    /// Returns the box expanded by `by` on both sides of each axis.
    pub fn expanded(self, by: Coord) -> Bounds {
        Bounds { min: self.min.zip_with(by, |a, b| a - b), max: self.max.zip_with(by, |a, b| a + b) }
    }

    /// Returns the box rounded outwards to single precision, which is what the bounding box operators compare.
    pub fn rounded_to_f32(self) -> Bounds {
        let down = |value: f64| {
            let near = (value as f32).clamp(f32::MIN, f32::MAX);
            f64::from(if f64::from(near) > value { near.next_down().max(f32::MIN) } else { near })
        };
        Bounds {
            min: self.min.zip_with(self.min, |a, _| down(a)),
            max: self.max.zip_with(self.max, |a, _| -down(-a)),
        }
    }

    /// Returns the box as a polygon, running clockwise from the lower corner.
    pub fn to_polygon(self) -> Shape {
        let Bounds { min, max } = self;
        Shape::Polygon(vec![vec![min, Coord { y: max.y, ..min }, max, Coord { y: min.y, ..max }, min]])
    }

    pub(crate) fn from_arc(arc: [Coord; 3]) -> Bounds {
        let [start, middle, end] = arc;
        let ends = Bounds::from_coord(start)
            .union(Bounds::from_coord(end))
            .union(Bounds::from_coord(Coord { x: start.x, y: start.y, ..middle }));
        let Some((center, radius)) = circle_through_points(arc) else { return ends };
        let is_left = |at: Coord| (end.x - start.x) * (at.y - start.y) > (end.y - start.y) * (at.x - start.x);
        [(-radius, 0.0), (radius, 0.0), (0.0, -radius), (0.0, radius)]
            .into_iter()
            .map(|(dx, dy)| Coord { x: center.x + dx, y: center.y + dy, ..start })
            .filter(|extreme| start.same_xy(end) || is_left(*extreme) == is_left(middle))
            .map(Bounds::from_coord)
            .fold(ends, Bounds::union)
    }
}

/// Returns the center and radius of the arc through three points, or `None` if they lie on a straight line. The
/// arithmetic must not change, because the sort keys of stored geometries depend on its exact result.
pub fn circle_through_points([start, middle, end]: [Coord; 3]) -> Option<(Coord, f64)> {
    count_steps_and_check_interrupts(1);
    let (ax, ay, bx, by) = (middle.x - start.x, middle.y - start.y, end.x - start.x, end.y - start.y);
    let (a, b, cross) = (ax * ax + ay * ay, bx * bx + by * by, 2.0 * (ax * by - bx * ay));
    let (x, y) = if start.same_xy(end) {
        (ax / 2.0, ay / 2.0)
    } else if cross.abs() > 1e-12 * (a + b) {
        ((a * by - b * ay) / cross, (b * ax - a * bx) / cross)
    } else {
        return None;
    };
    Some((Coord::xy(start.x + x, start.y + y), (x * x + y * y).sqrt()))
}

impl BoxValue {
    /// Builds a `box2d` value from the X and Y bounds.
    pub fn box2d(Bounds { min, max }: Bounds) -> BoxValue {
        BoxValue { bounds: Bounds { min: Coord::xy(min.x, min.y), max: Coord::xy(max.x, max.y) }, srid: 0 }
    }
}

impl FromDatum<'_> for BoxValue {
    fn from_datum(datum: &Datum) -> PgResult<Self> {
        let (numbers @ [_, _, _, _, _, _], &[a, b, c, d]) = datum.as_extension()?.0.as_chunks::<8>() else {
            return Err(corrupt_value_error());
        };
        let corner = |at: usize| {
            Coord::from_ordinates(Dims::XYZ, numbers[at..].iter().copied().map(f64::from_le_bytes))
        };
        Ok(BoxValue {
            bounds: Bounds { min: corner(0), max: corner(3) },
            srid: i32::from_le_bytes([a, b, c, d]),
        })
    }
}

impl IntoDatum for BoxValue {
    fn into_datum(self) -> PgResult<Datum> {
        let numbers = self.bounds.min.ordinates(Dims::XYZ).chain(self.bounds.max.ordinates(Dims::XYZ));
        Datum::from_extension_bytes(
            &Vec::from_iter(numbers.flat_map(f64::to_le_bytes).chain(self.srid.to_le_bytes())),
            &[],
        )
    }
}
