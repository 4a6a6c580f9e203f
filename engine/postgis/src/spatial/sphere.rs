//! Points, great-circle arcs and rings on the unit sphere, represented as 3D vectors.

use crate::calls::{count_steps_and_check_interrupts, interruptible};
use crate::model::Coord;
use std::array::from_fn;
use std::cell::OnceCell;
use std::f64::consts::PI;
use std::ops::{Add, Mul, Sub};

/// Points that are at most this many radians apart are considered equal. On Earth this is about 0.1 µm.
pub const TOLERANCE_RADIANS: f64 = 2e-14;

/// The six points at which the coordinate axes intersect the sphere.
pub const AXIS_POINTS: [Vector; 6] = [
    Vector([1.0, 0.0, 0.0]),
    Vector([-1.0, 0.0, 0.0]),
    Vector([0.0, 1.0, 0.0]),
    Vector([0.0, -1.0, 0.0]),
    Vector([0.0, 0.0, 1.0]),
    Vector([0.0, 0.0, -1.0]),
];

/// Two reference points on the sphere for point-in-ring tests. Their directions are roughly perpendicular, and neither
/// lies on a round longitude or latitude.
const REFERENCE_POINTS: [Vector; 2] =
    [Vector([0.531_907, 0.317_411, 0.785_069]), Vector([-0.512_443, 0.858_719, 0.011_903])];

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Vector(pub [f64; 3]);

/// The shorter great-circle arc between two points, which may be equal.
#[derive(Clone, Copy, Debug)]
pub struct Edge(pub Vector, pub Vector);

/// A closed path. Its interior is the smaller of the two regions that it bounds, regardless of its direction.
pub struct Ring {
    pub points: Vec<Vector>,
    contains_reference_point: [OnceCell<bool>; 2],
}

impl Vector {
    /// Converts a longitude and latitude in degrees to a unit vector.
    pub fn from_lon_lat(at: Coord) -> Vector {
        count_steps_and_check_interrupts(1);
        let ((sin_x, cos_x), (sin_y, cos_y)) = (at.x.to_radians().sin_cos(), at.y.to_radians().sin_cos());
        Vector([cos_y * cos_x, cos_y * sin_x, sin_y])
    }

    /// Converts a vector of any length to longitude and latitude. This is the inverse of [`Vector::from_lon_lat`].
    pub fn to_lon_lat(self) -> Coord {
        count_steps_and_check_interrupts(1);
        let [x, y, z] = self.0;
        Coord::xy(y.atan2(x).to_degrees(), z.atan2(x.hypot(y)).to_degrees())
    }

    pub fn dot(self, other: Vector) -> f64 {
        self.0[0] * other.0[0] + self.0[1] * other.0[1] + self.0[2] * other.0[2]
    }

    pub fn cross(self, Vector([d, e, f]): Vector) -> Vector {
        let [a, b, c] = self.0;
        Vector([b * f - c * e, c * d - a * f, a * e - b * d])
    }

    pub fn length(self) -> f64 {
        self.dot(self).sqrt()
    }

    pub fn normalized(self) -> Vector {
        self * self.length().recip()
    }
}

impl Add for Vector {
    type Output = Vector;

    fn add(self, other: Vector) -> Vector {
        Vector(from_fn(|axis| self.0[axis] + other.0[axis]))
    }
}

impl Sub for Vector {
    type Output = Vector;

    fn sub(self, other: Vector) -> Vector {
        Vector(from_fn(|axis| self.0[axis] - other.0[axis]))
    }
}

impl Mul<f64> for Vector {
    type Output = Vector;

    fn mul(self, factor: f64) -> Vector {
        Vector(self.0.map(|ordinate| ordinate * factor))
    }
}

impl Edge {
    /// Returns the straight-line distance between the edge's end points.
    pub fn chord_length(self) -> f64 {
        (self.1 - self.0).length()
    }

    pub fn length_radians(self) -> f64 {
        2.0 * self.chord_length().atan2((self.0 + self.1).length())
    }

    /// Whether the end points are antipodal, in which case there is no unique shorter arc.
    pub fn is_antipodal(self) -> bool {
        (self.0 + self.1).length() <= TOLERANCE_RADIANS
    }

    pub fn midpoint(self) -> Vector {
        (self.0 + self.1).normalized()
    }

    /// Returns the pole of the edge's great circle that lies on the edge's left, or `None` if the edge is a single
    /// point. Subtracting the end points first keeps the result precise for short edges.
    pub fn great_circle_pole(self) -> Option<Vector> {
        count_steps_and_check_interrupts(1);
        let normal = (self.0 + self.1).cross(self.1 - self.0);
        (normal.length() > TOLERANCE_RADIANS).then(|| normal.normalized())
    }

    /// Returns the point on the edge that is closest to `to`.
    pub fn nearest_point(self, to: Vector) -> Vector {
        let nearer_end = || {
            if Edge(self.0, to).chord_length() <= Edge(self.1, to).chord_length() { self.0 } else { self.1 }
        };
        self.great_circle_pole().and_then(|pole| self.perpendicular_foot(pole, to)).unwrap_or_else(nearer_end)
    }

    /// Returns the edge's end points, and the points between them at which the edge reaches a minimum or maximum along
    /// an axis.
    pub fn extreme_points(self) -> impl Iterator<Item = Vector> {
        let pole = self.great_circle_pole();
        AXIS_POINTS
            .into_iter()
            .filter_map(move |axis| self.perpendicular_foot(pole?, axis))
            .chain([self.0, self.1])
    }

    /// Returns the point at which `other` crosses from one side of this edge to the other.
    pub fn crossing_point(self, other: Edge) -> Option<Vector> {
        self.crossing_point_given_pole(self.great_circle_pole()?, other)
    }

    /// Returns the shortest arc from this edge to another one.
    pub fn shortest_connecting_arc(self, other: Edge) -> Edge {
        if let Some(at) = self.crossing_point(other) {
            return Edge(at, at);
        }
        let [a, b] = [self.0, self.1].map(|end| Edge(end, other.nearest_point(end)));
        let [c, d] = [other.0, other.1].map(|end| Edge(self.nearest_point(end), end));
        a.shorter_edge(b).shorter_edge(c.shorter_edge(d))
    }

    pub fn shorter_edge(self, other: Edge) -> Edge {
        if other.chord_length() < self.chord_length() { other } else { self }
    }

    /// Returns the point at which `other` crosses this edge, given the pole of this edge's great circle. An end point
    /// that lies on the great circle counts as being on its right, so a path through that point crosses only once.
    fn crossing_point_given_pole(self, pole: Vector, other: Edge) -> Option<Vector> {
        let (from, to) = (pole.dot(other.0), pole.dot(other.1));
        let at =
            ((from > 0.0) != (to > 0.0)).then(|| (other.0 * to.abs() + other.1 * from.abs()).normalized())?;
        self.covers_point(pole, at).then_some(at)
    }

    /// Returns the foot of the perpendicular from a point to the great circle, if it lies on the edge.
    fn perpendicular_foot(self, pole: Vector, from: Vector) -> Option<Vector> {
        let foot = pole.cross(from).cross(pole).normalized();
        self.covers_point(pole, foot).then_some(foot)
    }

    fn covers_point(self, pole: Vector, at: Vector) -> bool {
        self.0.cross(at).dot(pole) >= 0.0 && at.cross(self.1).dot(pole) >= 0.0
    }
}

/// Returns the edges of a path. A single point yields one zero-length edge.
pub fn edges(points: &[Vector]) -> impl Iterator<Item = Edge> {
    interruptible(points).zip(&points[usize::from(points.len() > 1)..]).map(|(from, to)| Edge(*from, *to))
}

impl Ring {
    pub fn new(points: Vec<Vector>) -> Ring {
        Ring { points, contains_reference_point: Default::default() }
    }

    /// Whether the ring contains a point, determined by counting the crossings on the arc to a reference point. The
    /// result is unspecified for a point on the ring itself.
    pub fn contains(&self, at: Vector) -> bool {
        let which = usize::from(at.dot(REFERENCE_POINTS[0]).abs() > 0.7);
        let way = Edge(at, REFERENCE_POINTS[which].normalized());
        let Some(pole) = way.great_circle_pole() else { return false };
        let crossings =
            edges(&self.points).filter_map(|edge| way.crossing_point_given_pole(pole, edge)).count();
        *self.contains_reference_point[which].get_or_init(|| self.contains_by_signed_area(way.1))
            != (crossings % 2 == 1)
    }

    /// Whether the ring contains a point, determined by area. Each edge forms a triangle with the point's antipode. The
    /// triangles' signed areas add up to the area of the side of the ring that does not contain the point. Each term of
    /// the sum is half of a triangle's signed area.
    fn contains_by_signed_area(&self, at: Vector) -> bool {
        let half_area = |Edge(a, b)| at.dot((a - at).cross(b - at)).atan2((a - at).dot(b - at));
        let sum: f64 = edges(&self.points).map(half_area).sum();
        // If the ring bounds two exact hemispheres, the one on its left is the interior.
        (sum + 1e-9).abs() > PI
    }
}
