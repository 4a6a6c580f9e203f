//! The closest and the farthest points of two geometries in 3D, found by comparing all pairs. Each polygon is assumed
//! to be planar.

use super::convert::interpolate;
use crate::calls::{count_steps_and_check_interrupts, interruptible};
use crate::model::{Coord, Shape};
use geo::{Intersects, LineString, Polygon};
use redoubt_error::PgResult;
use redoubt_functions::interrupts;

/// Two points, or the segment between them.
pub type PointPair = [Coord; 2];

pub fn pair_distance_3d([a, b]: PointPair) -> f64 {
    count_steps_and_check_interrupts(1);
    dot(subtract(a, b), subtract(a, b)).sqrt()
}

pub fn nearest_pair(a: &Shape, b: &Shape) -> PgResult<Option<PointPair>> {
    let (of_a, of_b) = (segments(a), segments(b));
    let mut best = None;
    let mut offer = |pairs: &mut dyn Iterator<Item = PointPair>| {
        best = best
            .into_iter()
            .chain(pairs)
            .min_by(|one, other| pair_distance_3d(*one).total_cmp(&pair_distance_3d(*other)));
        interrupts::check()
    };
    for face in b.leaves().filter_map(Face::new) {
        of_a.iter().try_for_each(|own| offer(&mut face.closest_pair_candidates(*own)))?;
    }
    for face in a.leaves().filter_map(Face::new) {
        of_b.iter().try_for_each(|other| {
            offer(&mut face.closest_pair_candidates(*other).map(|[from, to]| [to, from]))
        })?;
    }
    of_a.iter().try_for_each(|own| {
        offer(&mut of_b.iter().flat_map(|other| segment_pair_candidates(*own, *other)))
    })?;
    Ok(best)
}

pub fn farthest_pair(a: &Shape, b: &Shape) -> PgResult<Option<PointPair>> {
    let mut best = None;
    for from in a.coords() {
        interrupts::check()?;
        let pairs = best.into_iter().chain(b.coords().map(|to| [from, to]));
        best = pairs.min_by(|one, other| pair_distance_3d(*other).total_cmp(&pair_distance_3d(*one)));
    }
    Ok(best)
}

/// Returns the position of the segment's point closest to `at`, as a fraction of the segment's length.
pub fn closest_point_fraction([start, end]: PointPair, at: Coord) -> f64 {
    let along = subtract(end, start);
    if dot(along, along) == 0.0 {
        0.0
    } else {
        (dot(subtract(at, start), along) / dot(along, along)).clamp(0.0, 1.0)
    }
}

/// Returns the weighted mean of the points, and the sum of the weights.
pub fn weighted_mean(points: impl Iterator<Item = (Coord, f64)>) -> (Coord, f64) {
    let (sum, weights) = points.fold((Coord::default(), 0.0), |(sum, weights), (at, weight)| {
        (sum.zip_with(at, |sum, own| sum + own * weight), weights + weight)
    });
    (sum.zip_with(sum, |sum, _| sum / weights), weights)
}

pub fn triangle_area([a, b, c]: [Coord; 3]) -> f64 {
    let normal = cross(subtract(b, a), subtract(c, a));
    normal.x.hypot(normal.y).hypot(normal.z) / 2.0
}

/// Returns the M value at the location closest to `at` on a shape's points, lines and rings.
pub fn nearest_m_value(shape: &Shape, at: Coord) -> f64 {
    let feet =
        segments(shape).into_iter().map(|on| interpolate(on[0], on[1], closest_point_fraction(on, at)));
    feet.min_by(|a, b| pair_distance_3d([*a, at]).total_cmp(&pair_distance_3d([*b, at])))
        .map_or(0.0, |foot| foot.m)
}

pub fn subtract(a: Coord, b: Coord) -> Coord {
    a.zip_with(b, |a, b| a - b)
}

fn dot(a: Coord, b: Coord) -> f64 {
    a.x * b.x + a.y * b.y + a.z * b.z
}

fn cross(a: Coord, b: Coord) -> Coord {
    Coord { x: a.y * b.z - a.z * b.y, y: a.z * b.x - a.x * b.z, z: a.x * b.y - a.y * b.x, m: 0.0 }
}

fn segments(shape: &Shape) -> Vec<PointPair> {
    let ends = shape.paths().flat_map(|path| path.windows(path.len().clamp(1, 2)));
    interruptible(ends).map(|ends| [ends[0], ends[ends.len() - 1]]).collect()
}

/// Returns the candidates for the closest points of two segments.
fn segment_pair_candidates(a: PointPair, b: PointPair) -> impl Iterator<Item = PointPair> {
    let foot = |on: PointPair, at: Coord| interpolate(on[0], on[1], closest_point_fraction(on, at));
    let (u, v, w) = (subtract(a[1], a[0]), subtract(b[1], b[0]), subtract(b[0], a[0]));
    let normal = cross(u, v);
    let [s, t] = [v, u].map(|other| dot(cross(w, other), normal) / dot(normal, normal));
    let inner = [s, t].iter().all(|fraction| (0.0..=1.0).contains(fraction)).then(|| {
        let on_a = interpolate(a[0], a[1], s);
        [on_a, if dot(w, normal) == 0.0 { on_a } else { interpolate(b[0], b[1], t) }]
    });
    inner.into_iter().chain(a.map(|at| [at, foot(b, at)])).chain(b.map(|at| [foot(a, at), at]))
}

struct Face {
    origin: Coord,
    normal: Coord,
    projection: Polygon,
}

impl Face {
    fn new(leaf: &Shape) -> Option<Face> {
        let shell = leaf.paths().next().filter(|_| matches!(leaf, Shape::Polygon(_) | Shape::Triangle(_)))?;
        let origin = *shell.first()?;
        let fan = shell.windows(2).map(|ends| cross(subtract(ends[0], origin), subtract(ends[1], origin)));
        let normal = fan
            .reduce(|sum, one| sum.zip_with(one, |a, b| a + b))
            .filter(|normal| dot(*normal, *normal) > 0.0)?;
        let normal =
            normal.zip_with(normal, |own, _| own / normal.x.abs().max(normal.y.abs()).max(normal.z.abs()));
        let mut rings =
            leaf.paths().map(|ring| ring.iter().map(|at| project_to_2d(normal, *at)).collect::<LineString>());
        Some(Face { origin, normal, projection: Polygon::new(rings.next()?, rings.collect()) })
    }

    /// Returns the candidates for the closest points of a segment and this face: the perpendiculars from the segment's
    /// ends to the face, and the point where the segment passes through it.
    fn closest_pair_candidates(&self, segment: PointPair) -> impl Iterator<Item = PointPair> {
        let height = |at: Coord| dot(subtract(at, self.origin), self.normal) / dot(self.normal, self.normal);
        let [first, last] = segment.map(height);
        let pierced =
            (first * last < 0.0).then(|| [interpolate(segment[0], segment[1], first / (first - last)); 2]);
        let dropped =
            segment.map(|at| [at, at.zip_with(self.normal, |own, normal| own - normal * height(at))]);
        dropped
            .into_iter()
            .chain(pierced)
            .filter(|pair| self.projection.intersects(&project_to_2d(self.normal, pair[1])))
    }
}

/// Projects a point to 2D by dropping the ordinate in which the normal is largest.
fn project_to_2d(normal: Coord, at: Coord) -> geo::Coord {
    match normal.zip_with(normal, |own, _| own.abs()) {
        Coord { x, y, z, .. } if z >= x.max(y) => (at.x, at.y).into(),
        Coord { x, y, .. } if y >= x => (at.x, at.z).into(),
        _ => (at.y, at.z).into(),
    }
}
