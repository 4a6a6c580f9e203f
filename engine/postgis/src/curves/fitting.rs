//! `ST_LineToCurve`: replaces runs of segments that turn by a constant angle with arcs.

use crate::boxes::circle_through_points;
use crate::calls::count_steps_and_check_interrupts;
use crate::model::{Coord, Kind, Shape};
use geo::Vector2DOps;
use std::f64::consts::{FRAC_PI_4, TAU};

/// The minimum number of segments that are replaced by an arc. Two are not enough, because any two segments lie on some
/// circle.
const MIN_ARC_SEGMENTS: usize = 3;
/// The largest turn between consecutive segments of an arc. With this value an octagon is recognized as a circle, but a
/// hexagon is not.
const MAX_TURN_RADIANS: f64 = FRAC_PI_4;
/// The relative difference up to which lengths and angles are considered equal.
const RELATIVE_TOLERANCE: f64 = 1e-6;

/// Replaces segments by arcs where possible. A shape in which no arc is found keeps its geometry type.
pub(super) fn fit_arcs(shape: &Shape) -> Shape {
    let of_members = |kind| Shape::Collection(kind, shape.members().iter().map(fit_arcs).collect());
    let curved = match shape {
        Shape::LineString(path) => fit_curve(path),
        Shape::Polygon(rings) => {
            Shape::Collection(Kind::CurvePolygon, rings.iter().map(|ring| fit_curve(ring)).collect())
        }
        Shape::Collection(Kind::MultiLineString, _) => of_members(Kind::MultiCurve),
        Shape::Collection(Kind::MultiPolygon, _) => of_members(Kind::MultiSurface),
        Shape::Collection(Kind::GeometryCollection, _) => return of_members(Kind::GeometryCollection),
        _ => return shape.clone(),
    };
    if curved.has_arc() { curved } else { shape.clone() }
}

fn fit_curve(mut path: &[Coord]) -> Shape {
    let mut sections = Vec::new();
    while path.len() > 1 {
        let (arc, segments) = leading_arc(path).unzip();
        match (arc, sections.last_mut()) {
            (Some(arc), _) => sections.push(arc),
            (None, Some(Shape::LineString(line))) => line.push(path[1]),
            (None, _) => sections.push(Shape::LineString(path[..2].to_vec())),
        }
        path = &path[segments.unwrap_or(1)..];
    }
    <[Shape; 1]>::try_from(sections)
        .map_or_else(|all| Shape::Collection(Kind::CompoundCurve, all), |[only]| only)
}

/// Returns the arc at the start of `path`, and the number of segments that it replaces. Vertices are taken to lie on a
/// circle if all turning angles are equal and every second segment has the same length.
fn leading_arc(path: &[Coord]) -> Option<(Shape, usize)> {
    let (_, radius) = circle_through_points(*path.first_chunk()?).filter(|(_, radius)| *radius > 0.0)?;
    let step = |at: usize| geo::Coord::from(path[at + 1]) - path[at].into();
    let turn = |at: usize| step(at - 1).wedge_product(step(at)).atan2(step(at - 1).dot_product(step(at)));
    let is_equal = |a: f64, b: f64| (a - b).abs() <= RELATIVE_TOLERANCE * b.abs();
    if turn(1).abs() > MAX_TURN_RADIANS + RELATIVE_TOLERANCE {
        return None;
    }
    let (mut count, mut swept) = (0, 0.0);
    while count + 1 < path.len() && (count == 0 || is_equal(turn(count), turn(1))) {
        count_steps_and_check_interrupts(1);
        let length = step(count).magnitude();
        let further = swept + 2.0 * (length / radius / 2.0).asin();
        if !is_equal(length, step(count % 2).magnitude()) || further > TAU * (1.0 + RELATIVE_TOLERANCE) {
            break;
        }
        (count, swept) = (count + 1, further);
    }
    // Three vertices describe a full circle only if the second is diametrically opposite the other two.
    let has_opposite =
        count % 4 == 0 || (count % 2 == 0 && is_equal(step(0).magnitude(), step(1).magnitude()));
    let parts = if is_equal(swept, TAU) && !(has_opposite && path[0].same_xy(path[count])) { 4 } else { 2 };
    let vertices = (0..=parts).map(|part| path[count * part / parts]);
    (count >= MIN_ARC_SEGMENTS).then(|| (Shape::CircularString(vertices.collect()), count))
}
