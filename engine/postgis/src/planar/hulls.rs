//! Algorithms for convex hulls, bounding circles and interior points.

use super::distance::nearest_on_outline;
use super::parts::{IndexedShape, PlanarParts, rings};
use super::segments::{compare_x_then_y, distance, midpoint, orientation};
use crate::boxes::circle_through_points;
use crate::calls::interruptible;
use geo::{Centroid, Coord, Line, LineString, Orientation, Polygon};
use redoubt_error::PgResult;
use redoubt_functions::interrupts;
use rstar::Envelope;
use std::f64::consts::{PI, TAU};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// A circle, as its center and radius.
pub type Circle = (Coord, f64);

/// The precision of the search for the inscribed circle, as a fraction of the geometry's size.
const INSCRIBED_CIRCLE_TOLERANCE: f64 = 1e-3;

/// Returns the distinct vertices, sorted by position.
pub fn distinct_vertices(parts: &PlanarParts) -> Vec<Coord> {
    let mut sites: Vec<Coord> = parts.coords().copied().collect();
    sites.sort_by(compare_x_then_y);
    sites.dedup();
    sites
}

/// Returns the vertices of the convex hull, in clockwise order from the lowest one.
pub fn hull_corners(parts: &PlanarParts) -> Vec<Coord> {
    let mut corners = match distinct_vertices(parts)[..] {
        [] => Vec::new(),
        [only] => vec![only],
        [first, ref inner @ .., last]
            if inner.iter().all(|at| orientation(first, last, *at) == Orientation::Collinear) =>
        {
            vec![first, last]
        }
        ref all => [half_hull(all.iter()), half_hull(all.iter().rev())].concat(),
    };
    let transposed = |index: &usize| Coord { x: corners[*index].y, y: corners[*index].x };
    let lowest = (0..corners.len()).min_by(|a, b| compare_x_then_y(&transposed(a), &transposed(b)));
    corners.rotate_left(lowest.unwrap_or(0));
    corners
}

/// Returns one half of a convex hull (Andrew, 1979): the hull vertices to the left of the line from the first input
/// point to the last. The last point is not included.
fn half_hull<'a>(sites: impl Iterator<Item = &'a Coord>) -> Vec<Coord> {
    let mut corners = Vec::new();
    for &next in sites {
        while let [.., before, at] = corners[..]
            && orientation(before, at, next) != Orientation::Clockwise
        {
            corners.pop();
        }
        corners.push(next);
    }
    corners.pop();
    corners
}

pub fn convex_hull(parts: &PlanarParts) -> PlanarParts {
    let mut corners = hull_corners(parts);
    match corners.len() {
        0 | 1 => PlanarParts::from_points(corners),
        2 => {
            if parts.coords().all(|at| corners.contains(at)) && parts.coords().next() != corners.first() {
                corners.reverse();
            }
            PlanarParts::from_lines(vec![LineString(corners)])
        }
        _ => PlanarParts::from_polygons(vec![Polygon::new(LineString(corners), Vec::new())]),
    }
}

/// Returns the corners of the narrowest rectangle around a convex polygon, whose `corners` are in clockwise order. One
/// of its sides lies on an edge, and the opposite side touches the corner at which the outline has turned half around
/// (Houle and Toussaint, 1988). `geo` finds the rectangle of least area instead.
pub fn narrowest_rectangle(corners: &[Coord]) -> Option<[Coord; 4]> {
    let count = corners.len();
    let edge = |at: usize| corners[(at + 1) % count] - corners[at % count];
    let cross = |a: Coord, b: Coord| a.x * b.y - a.y * b.x;
    let dot = |a: Coord, b: Coord| a.x * b.x + a.y * b.y;
    let directions = Vec::from_iter(interruptible(0..count).scan(0.0, |turned: &mut f64, at| {
        let (own, next) = (edge(at), edge(at + 1));
        let after = *turned + cross(own, next).atan2(dot(own, next)).abs();
        Some(std::mem::replace(turned, after))
    }));
    let widths = interruptible(0..count).map(|at| {
        let opposite = directions.partition_point(|other| *other < (directions[at] + PI) % TAU) % count;
        (at, cross(corners[opposite] - corners[at], edge(at)).abs() / edge(at).x.hypot(edge(at).y))
    });
    let (base, _) = widths.min_by(|a, b| a.1.total_cmp(&b.1))?;
    let (origin, along) = (corners[base], edge(base));
    let across = Coord { x: along.y, y: -along.x };
    let extent = |axis: Coord| {
        let positions = interruptible(corners).map(|at| dot(*at - origin, axis));
        positions.fold([0.0_f64; 2], |[low, high], at| [low.min(at), high.max(at)])
    };
    let ([first, last], [_, width]) = (extent(along), extent(across));
    let corner = |(by, up): (f64, f64)| origin + (along * by + across * up) / dot(along, along);
    Some([(first, 0.0), (first, width), (last, width), (last, 0.0)].map(corner))
}

/// Computes the minimum bounding circle with an iterative version of Welzl's algorithm. It takes linear time if the
/// points are in random order.
pub fn bounding_circle(parts: &PlanarParts) -> PgResult<Option<Circle>> {
    let mut points = hull_corners(parts);
    points.sort_by_cached_key(|at| {
        BuildHasherDefault::<DefaultHasher>::new().hash_one(super::segments::coord_key(*at))
    });
    let Some(mut circle) = points.first().map(|first| (*first, 0.0)) else { return Ok(None) };
    let holds = |(center, radius): Circle, at: Coord| distance(center, at) <= radius * (1.0 + 1e-14);
    let around =
        |center: Coord, on: &[Coord]| (center, on.iter().map(|at| distance(center, *at)).fold(0.0, f64::max));
    for (i, &a) in points.iter().enumerate() {
        if holds(circle, a) {
            continue;
        }
        circle = (a, 0.0);
        for (j, &b) in points[..i].iter().enumerate() {
            if holds(circle, b) {
                continue;
            }
            interrupts::check()?;
            circle = around(midpoint(Line::new(a, b)), &[a, b]);
            for &c in &points[..j] {
                if !holds(circle, c) {
                    let center = circle_through_points([a, b, c].map(Into::into))
                        .map_or(circle.0, |found| found.0.into());
                    circle = around(center, &[a, b, c]);
                }
            }
        }
    }
    Ok(Some(around(circle.0, &points)))
}

/// Returns the point in `area` that is farthest from the outline of `obstacles`. It recursively subdivides the squares
/// that could contain that point.
pub fn farthest_interior_point(area: &IndexedShape, obstacles: &IndexedShape) -> PgResult<Option<Coord>> {
    let Some(first) = interior_point(&area.parts) else { return Ok(None) };
    let gap = |to: &IndexedShape, at: Coord| {
        nearest_on_outline(to, at).map_or(0.0, |nearest| distance(at, nearest))
    };
    let extent = Coord::from(area.bbox.upper()) - area.bbox.lower().into();
    let size = extent.x.max(extent.y);
    let (mut best, mut half) = ((first, gap(obstacles, first)), size / 2.0);
    let mut centers = vec![Coord::from(area.bbox.center())];
    while !centers.is_empty() {
        let reach = half * std::f64::consts::SQRT_2;
        half /= 2.0;
        for center in std::mem::take(&mut centers) {
            interrupts::check()?;
            let (room, is_inside) = (gap(obstacles, center), area.area_covers(center));
            if is_inside && room > best.1 {
                best = (center, room);
            }
            let is_promising = reach.min(room + reach - best.1) > size * INSCRIBED_CIRCLE_TOLERANCE;
            if is_promising && (is_inside || gap(area, center) <= reach) {
                centers.extend(
                    [(-half, -half), (half, -half), (-half, half), (half, half)].map(|by| center + by.into()),
                );
            }
        }
    }
    Ok(Some(best.0))
}

/// Returns the same interior point as PostGIS does, so that map labels do not move. `geo` would choose a different one.
pub fn interior_point(parts: &PlanarParts) -> Option<Coord> {
    if !parts.polygons.is_empty() {
        let widest = parts
            .polygons
            .iter()
            .flat_map(middle_scan_line_sections)
            .min_by(|a, b| b.dx().total_cmp(&a.dx()));
        return widest.filter(|section| section.dx() > 0.0).map(midpoint).or(Some(parts.rings().next()?[0]));
    }
    let center = parts.clone().into_geo().centroid()?.0;
    let central = |vertices: &mut dyn Iterator<Item = &Coord>| {
        vertices.copied().min_by(|a, b| distance(*a, center).total_cmp(&distance(*b, center)))
    };
    central(&mut parts.lines.iter().flat_map(|line| &line.0[1..line.0.len() - 1]))
        .or_else(|| central(&mut parts.lines.iter().flatten()))
        .or_else(|| central(&mut parts.points.iter()))
}

/// Returns the polygon's intersections with a horizontal line near its middle that avoids all vertices.
fn middle_scan_line_sections(polygon: &Polygon) -> Vec<Line> {
    let heights = || rings(polygon).flatten().map(|at| at.y);
    let (bottom, top) = (heights().fold(f64::MAX, f64::min), heights().fold(f64::MIN, f64::max));
    let middle = (bottom + top) / 2.0;
    let below = heights().filter(|y| *y <= middle).fold(bottom, f64::max);
    let y = (below + heights().filter(|y| *y > middle).fold(top, f64::min)) / 2.0;
    let crossed =
        rings(polygon).flat_map(LineString::lines).filter(|line| (line.start.y > y) != (line.end.y > y));
    let mut crossings: Vec<f64> =
        crossed.map(|line| line.start.x + (y - line.start.y) / line.slope()).collect();
    crossings.sort_by(f64::total_cmp);
    crossings.as_chunks().0.iter().map(|[left, right]| Line::new((*left, y), (*right, y))).collect()
}
