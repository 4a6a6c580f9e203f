//! The GiST classes of points, boxes, polygons and circles: an R-tree of bounding boxes.
//!
//! A key is four numbers: right, top, left, bottom. Comparisons allow for the geometric operators' tolerance and for
//! rounding error. NaN sorts above all numbers, and a key that contains it matches every query.

use crate::Datum;
use crate::compare::cmp_float;
use crate::geometry::points::EPSILON;
use crate::geometry::shapes::geometry_from_datum;
use crate::geometry::{Geometry, Point};
use crate::gist::{GistClass, InsertPenalty, curve};
use redoubt_error::PgResult;
use std::cmp::Ordering;

/// The operator class for bounding boxes.
pub(crate) static BOX_CLASS: BoxGistClass = BoxGistClass;

#[derive(Debug)]
pub(crate) struct BoxGistClass;

#[derive(Clone, Copy, Debug)]
struct BoundingBox {
    high: [f64; 2],
    low: [f64; 2],
}

/// An unbounded box, which matches every query. It is used in place of a corrupted key.
const UNBOUNDED_BOX: BoundingBox = BoundingBox { high: [f64::INFINITY; 2], low: [f64::NEG_INFINITY; 2] };

const X_AXIS: usize = 0;
const Y_AXIS: usize = 1;

impl BoundingBox {
    fn read(key: &[u8]) -> BoundingBox {
        let (numbers, []) = key.as_chunks::<8>() else { return UNBOUNDED_BOX };
        match numbers {
            [right, top, left, bottom] => {
                let number = |bytes: &[u8; 8]| f64::from_le_bytes(*bytes);
                BoundingBox { high: [number(right), number(top)], low: [number(left), number(bottom)] }
            }
            _ => UNBOUNDED_BOX,
        }
    }

    fn write(self, out: &mut Vec<u8>) {
        self.high.iter().chain(&self.low).for_each(|number| out.extend_from_slice(&number.to_le_bytes()));
    }

    fn from_points(points: &[Point]) -> BoundingBox {
        let mut points =
            points.iter().map(|point| BoundingBox { high: [point.x, point.y], low: [point.x, point.y] });
        let first = points.next().unwrap_or(UNBOUNDED_BOX);
        points.fold(first, BoundingBox::union_with)
    }

    fn from_geometry(value: &Geometry) -> BoundingBox {
        match value {
            Geometry::Point(point) => BoundingBox::from_points(&[*point]),
            Geometry::Lseg(ends) | Geometry::Box(ends) => BoundingBox::from_points(ends),
            Geometry::Path { points, .. } | Geometry::Polygon(points) => BoundingBox::from_points(points),
            Geometry::Circle(center, radius) => {
                let corner = |by: f64| Point { x: center.x + by, y: center.y + by };
                BoundingBox::from_points(&[corner(*radius), corner(-radius)])
            }
            Geometry::Line(_) => UNBOUNDED_BOX,
        }
    }

    fn union_with(self, other: BoundingBox) -> BoundingBox {
        let most = |a: f64, b: f64| if cmp_float(a, b).is_lt() { b } else { a };
        let least = |a: f64, b: f64| if cmp_float(a, b).is_gt() { b } else { a };
        BoundingBox {
            high: [most(self.high[X_AXIS], other.high[X_AXIS]), most(self.high[Y_AXIS], other.high[Y_AXIS])],
            low: [least(self.low[X_AXIS], other.low[X_AXIS]), least(self.low[Y_AXIS], other.low[Y_AXIS])],
        }
    }

    /// Returns the length of a side, or 0 if infinite coordinates make it undefined.
    fn side_length(self, axis: usize) -> f64 {
        let side = self.high[axis] - self.low[axis];
        if side.is_nan() { 0.0 } else { side }
    }

    fn area(self) -> f64 {
        let area = self.side_length(X_AXIS) * self.side_length(Y_AXIS);
        if area.is_nan() { 0.0 } else { area }
    }

    fn half_perimeter(self) -> f64 {
        self.side_length(X_AXIS) + self.side_length(Y_AXIS)
    }

    fn center(self, axis: usize) -> f64 {
        self.low[axis] / 2.0 + self.high[axis] / 2.0
    }
}

/// Whether `a <= b` may be true, allowing for the operators' tolerance and for rounding error.
fn may_be_at_most(a: f64, b: f64) -> bool {
    let slack = 2.0 * EPSILON + 1e-12 * a.abs().max(b.abs());
    // A NaN never excludes a match.
    !matches!(a.partial_cmp(&(b + slack)), Some(Ordering::Greater))
}

fn may_overlap(a: BoundingBox, b: BoundingBox) -> bool {
    [X_AXIS, Y_AXIS]
        .iter()
        .all(|&axis| may_be_at_most(a.low[axis], b.high[axis]) && may_be_at_most(b.low[axis], a.high[axis]))
}

fn may_contain(a: BoundingBox, b: BoundingBox) -> bool {
    [X_AXIS, Y_AXIS]
        .iter()
        .all(|&axis| may_be_at_most(b.high[axis], a.high[axis]) && may_be_at_most(a.low[axis], b.low[axis]))
}

impl GistClass for BoxGistClass {
    fn stores_original_values(&self, class_type: crate::Oid) -> bool {
        matches!(class_type, crate::types::POINT | crate::types::BOX)
    }

    fn has_distance(&self) -> bool {
        true
    }

    fn min_distance(&self, key: &[u8], query: &[u8]) -> f64 {
        let (a, b) = (BoundingBox::read(key), BoundingBox::read(query));
        let [x, y] = [X_AXIS, Y_AXIS]
            .map(|axis| (a.low[axis] - b.high[axis]).max(b.low[axis] - a.high[axis]).max(0.0));
        let magnitude: f64 = [a.low, a.high, b.low].as_flattened().iter().map(|number| number.abs()).sum();
        // If any number is not finite, the result is 0.
        (x.hypot(y) - 2.0 * EPSILON - 1e-12 * magnitude).max(0.0)
    }

    fn compress(&self, value: &Datum, out: &mut Vec<u8>) -> PgResult<()> {
        BoundingBox::from_geometry(geometry_from_datum(value, "a geometric value")?).write(out);
        Ok(())
    }

    /// Whether a bounding box may match the query. Strategy numbers are those of PostgreSQL's `stratnum.h`, and those
    /// from 28 on are specific to points.
    fn consistent(&self, key: &[u8], strategy: i16, query: &[u8], is_leaf: bool) -> bool {
        let (key, query) = (BoundingBox::read(key), BoundingBox::read(query));
        // The lowest possible upper edge, and the highest possible lower edge, of a value under this key.
        let far = |axis: usize| if is_leaf { key.high[axis] } else { key.low[axis] };
        let near = |axis: usize| if is_leaf { key.low[axis] } else { key.high[axis] };
        match strategy {
            1 => may_be_at_most(far(X_AXIS), query.low[X_AXIS]),
            2 => may_be_at_most(far(X_AXIS), query.high[X_AXIS]),
            4 => may_be_at_most(query.low[X_AXIS], near(X_AXIS)),
            5 => may_be_at_most(query.high[X_AXIS], near(X_AXIS)),
            6 | 7 => may_contain(key, query),
            9 => may_be_at_most(far(Y_AXIS), query.high[Y_AXIS]),
            10 | 29 => may_be_at_most(far(Y_AXIS), query.low[Y_AXIS]),
            11 | 30 => may_be_at_most(query.high[Y_AXIS], near(Y_AXIS)),
            12 => may_be_at_most(query.low[Y_AXIS], near(Y_AXIS)),
            // Overlaps, is contained by a box, a polygon or a circle.
            3 | 8 | 28 | 48 | 68 => may_overlap(key, query),
            _ => true,
        }
    }

    fn union_with(&self, key: &mut Vec<u8>, other: &[u8]) {
        let both = BoundingBox::read(key).union_with(BoundingBox::read(other));
        key.clear();
        both.write(key);
    }

    fn penalty(&self, key: &[u8], added: &[u8]) -> InsertPenalty {
        let key = BoundingBox::read(key);
        let both = key.union_with(BoundingBox::read(added));
        let more = |after: f64, before: f64| if after == before { 0.0 } else { after - before };
        (more(both.area(), key.area()), more(both.half_perimeter(), key.half_perimeter()))
    }

    fn has_space_filling_curve(&self) -> bool {
        true
    }

    /// Orders by the magnitude of the size, so that a few large boxes do not widen every leaf, and then by the center.
    fn write_curve_position(&self, key: &[u8], out: &mut Vec<u8>) {
        let extent = BoundingBox::read(key);
        // The upper eight bits of the exponent change with each factor of 256.
        out.push((extent.half_perimeter().to_bits() >> 55) as u8);
        curve::write_planar_position([X_AXIS, Y_AXIS].map(|axis| extent.center(axis)), out);
    }

    /// Splits at the median of the centers, along the axis on which the two halves overlap least.
    fn pick_split(&self, keys: &[&[u8]]) -> Vec<bool> {
        let extents: Vec<BoundingBox> = keys.iter().map(|key| BoundingBox::read(key)).collect();
        let along = |axis: usize| {
            let mut order: Vec<usize> = (0..extents.len()).collect();
            order.sort_by(|&a, &b| cmp_float(extents[a].center(axis), extents[b].center(axis)));
            let (first, second) = order.split_at(extents.len() / 2);
            let around = |part: &[usize]| {
                part.iter().map(|&at| extents[at]).reduce(BoundingBox::union_with).unwrap_or(UNBOUNDED_BOX)
            };
            let (a, b) = (around(first), around(second));
            let common = BoundingBox {
                high: [a.high[X_AXIS].min(b.high[X_AXIS]), a.high[Y_AXIS].min(b.high[Y_AXIS])],
                low: [a.low[X_AXIS].max(b.low[X_AXIS]), a.low[Y_AXIS].max(b.low[Y_AXIS])],
            };
            let overlap = common.side_length(X_AXIS).max(0.0) * common.side_length(Y_AXIS).max(0.0);
            let cost = (overlap, a.area() + b.area(), a.half_perimeter() + b.half_perimeter());
            let mut is_second = vec![false; extents.len()];
            second.iter().for_each(|&at| is_second[at] = true);
            (cost, is_second)
        };
        let (by_x, by_y) = (along(X_AXIS), along(Y_AXIS));
        let order = by_x.0.partial_cmp(&by_y.0).unwrap_or(Ordering::Equal);
        if order.is_le() { by_x.1 } else { by_y.1 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn square_key(x: f64, y: f64, width: f64) -> Vec<u8> {
        let mut out = Vec::new();
        BoundingBox { high: [x + width, y + width], low: [x, y] }.write(&mut out);
        out
    }

    #[test]
    fn internal_key_matches_every_query_that_its_leaves_match() {
        let mut state = 7_u64;
        let mut next = || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            ((state >> 33) % 20) as f64
        };
        for _ in 0..2000 {
            let value = square_key(next(), next(), next() / 4.0);
            let mut around = value.clone();
            BOX_CLASS.union_with(&mut around, &square_key(next(), next(), next() / 4.0));
            let query = square_key(next(), next(), next() / 4.0);
            for strategy in (1..=12).chain([28, 29, 30, 48, 68]) {
                if BOX_CLASS.consistent(&value, strategy, &query, true) {
                    assert!(BOX_CLASS.consistent(&around, strategy, &query, false), "strategy {strategy}");
                }
            }
        }
    }

    #[test]
    fn a_split_leaves_neither_side_empty() {
        for count in 2..30 {
            let keys: Vec<Vec<u8>> = (0..count).map(|at| square_key(f64::from(at % 3), 5.0, 0.0)).collect();
            let keys: Vec<&[u8]> = keys.iter().map(Vec::as_slice).collect();
            let sides = BOX_CLASS.pick_split(&keys);
            assert!(sides.contains(&true) && sides.contains(&false), "{count} keys");
        }
    }

    #[test]
    fn key_with_nan_matches_queries() {
        let nan = square_key(f64::NAN, 1.0, 0.0);
        let mut around = square_key(3.0, 1.0, 0.0);
        BOX_CLASS.union_with(&mut around, &nan);
        for is_leaf in [true, false] {
            assert!(BOX_CLASS.consistent(&around, 6, &nan, is_leaf));
        }
    }
}
