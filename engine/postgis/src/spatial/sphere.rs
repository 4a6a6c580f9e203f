//! Points, arcs of great circles and rings on the unit sphere, as vectors in space.

use crate::calls::{paced, progress};
use crate::model::Coord;
use std::array::from_fn;
use std::cell::OnceCell;
use std::f64::consts::PI;
use std::ops::{Add, Mul, Sub};

/// Places that are no farther apart, in radians, are the same. On Earth it is about 0.1 µm.
pub const TOLERANCE: f64 = 2e-14;

/// Where the axes pierce the sphere.
pub const AXES: [Vector; 6] = [
    Vector([1.0, 0.0, 0.0]),
    Vector([-1.0, 0.0, 0.0]),
    Vector([0.0, 1.0, 0.0]),
    Vector([0.0, -1.0, 0.0]),
    Vector([0.0, 0.0, 1.0]),
    Vector([0.0, 0.0, -1.0]),
];

/// Two directions at about a right angle, which no round longitude or latitude meets.
const LANDMARKS: [Vector; 2] =
    [Vector([0.531_907, 0.317_411, 0.785_069]), Vector([-0.512_443, 0.858_719, 0.011_903])];

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Vector(pub [f64; 3]);

/// The shorter arc between two points, which may be the same.
#[derive(Clone, Copy, Debug)]
pub struct Edge(pub Vector, pub Vector);

/// A closed path. Its inside is the smaller of its two sides, whichever way it runs.
pub struct Ring {
    pub points: Vec<Vector>,
    has_landmark: [OnceCell<bool>; 2],
}

impl Vector {
    /// Of a longitude and a latitude in degrees.
    pub fn of(at: Coord) -> Vector {
        progress(1);
        let ((sin_x, cos_x), (sin_y, cos_y)) = (at.x.to_radians().sin_cos(), at.y.to_radians().sin_cos());
        Vector([cos_y * cos_x, cos_y * sin_x, sin_y])
    }

    /// The inverse of [`Vector::of`], for any length.
    pub fn coord(self) -> Coord {
        progress(1);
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

    pub fn unit(self) -> Vector {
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
    /// The straight distance between its ends.
    pub fn chord(self) -> f64 {
        (self.1 - self.0).length()
    }

    pub fn radians(self) -> f64 {
        2.0 * self.chord().atan2((self.0 + self.1).length())
    }

    /// Whether its ends are opposite, so that no arc is the shorter one.
    pub fn is_antipodal(self) -> bool {
        (self.0 + self.1).length() <= TOLERANCE
    }

    pub fn middle(self) -> Vector {
        (self.0 + self.1).unit()
    }

    /// The pole on its left, unless it is a point. Taking the difference first keeps short edges precise.
    pub fn pole(self) -> Option<Vector> {
        progress(1);
        let normal = (self.0 + self.1).cross(self.1 - self.0);
        (normal.length() > TOLERANCE).then(|| normal.unit())
    }

    /// Its point that is nearest to another.
    pub fn nearest_to(self, to: Vector) -> Vector {
        let nearer_end =
            || if Edge(self.0, to).chord() <= Edge(self.1, to).chord() { self.0 } else { self.1 };
        self.pole().and_then(|pole| self.foot(pole, to)).unwrap_or_else(nearer_end)
    }

    /// Its ends, and the points between them that reach farthest along an axis.
    pub fn extremes(self) -> impl Iterator<Item = Vector> {
        let pole = self.pole();
        AXES.into_iter().filter_map(move |axis| self.foot(pole?, axis)).chain([self.0, self.1])
    }

    /// Where another edge passes from one of its sides to the other.
    pub fn crossing(self, other: Edge) -> Option<Vector> {
        self.crossing_around(self.pole()?, other)
    }

    /// The shortest arc from it to another edge.
    pub fn way_to(self, other: Edge) -> Edge {
        if let Some(at) = self.crossing(other) {
            return Edge(at, at);
        }
        let [a, b] = [self.0, self.1].map(|end| Edge(end, other.nearest_to(end)));
        let [c, d] = [other.0, other.1].map(|end| Edge(self.nearest_to(end), end));
        a.shorter(b).shorter(c.shorter(d))
    }

    pub fn shorter(self, other: Edge) -> Edge {
        if other.chord() < self.chord() { other } else { self }
    }

    /// An end on the great circle counts as lying to its right, so a path through it crosses once.
    fn crossing_around(self, pole: Vector, other: Edge) -> Option<Vector> {
        let (from, to) = (pole.dot(other.0), pole.dot(other.1));
        let at = ((from > 0.0) != (to > 0.0)).then(|| (other.0 * to.abs() + other.1 * from.abs()).unit())?;
        self.spans(pole, at).then_some(at)
    }

    /// The foot of the perpendicular from a point, if that is on the edge.
    fn foot(self, pole: Vector, from: Vector) -> Option<Vector> {
        let foot = pole.cross(from).cross(pole).unit();
        self.spans(pole, foot).then_some(foot)
    }

    fn spans(self, pole: Vector, at: Vector) -> bool {
        self.0.cross(at).dot(pole) >= 0.0 && at.cross(self.1).dot(pole) >= 0.0
    }
}

/// The edges of a path. A single point is one.
pub fn edges(points: &[Vector]) -> impl Iterator<Item = Edge> {
    paced(points).zip(&points[usize::from(points.len() > 1)..]).map(|(from, to)| Edge(*from, *to))
}

impl Ring {
    pub fn new(points: Vec<Vector>) -> Ring {
        Ring { points, has_landmark: Default::default() }
    }

    /// Counts the crossings on the way to a landmark. On the ring itself the answer may be either.
    pub fn contains(&self, at: Vector) -> bool {
        let which = usize::from(at.dot(LANDMARKS[0]).abs() > 0.7);
        let way = Edge(at, LANDMARKS[which].unit());
        let Some(pole) = way.pole() else { return false };
        let crossings = edges(&self.points).filter_map(|edge| way.crossing_around(pole, edge)).count();
        *self.has_landmark[which].get_or_init(|| self.encloses(way.1)) != (crossings % 2 == 1)
    }

    /// The triangles from a point's antipode to the edges add up to the side that the point is not on. Each term is half
    /// of a triangle's signed area.
    fn encloses(&self, at: Vector) -> bool {
        let half_area = |Edge(a, b)| at.dot((a - at).cross(b - at)).atan2((a - at).dot(b - at));
        let sum: f64 = edges(&self.points).map(half_area).sum();
        // Of two hemispheres, the one on the left is inside.
        (sum + 1e-9).abs() > PI
    }
}
