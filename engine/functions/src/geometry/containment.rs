//! Points in polygons and on paths (PostgreSQL's `point_inside` and `on_ppath`).

use crate::args::builtins;
use crate::float::ops::{add, mul, sub};
use crate::geometry::Point;
use crate::geometry::points::{distance, fuzzy_eq, fuzzy_le, fuzzy_lt, subtract_points};
use crate::geometry::shapes::{Path, Polygon};
use redoubt_error::PgResult;

/// Returns how a polygon edge crosses the positive x axis, like PostgreSQL's `lseg_crossing`: 2 or -2 by direction, 1
/// or -1 if the edge starts or ends on the axis, and 0 if it does not cross. Returns `None` if it passes through the
/// origin.
fn x_axis_crossing(from: Point, to: Point) -> PgResult<Option<i32>> {
    if fuzzy_eq(to.y, 0.0) {
        if fuzzy_eq(to.x, 0.0) {
            return Ok(None);
        }
        let is_right = fuzzy_lt(0.0, to.x);
        if fuzzy_eq(from.y, 0.0) {
            let stays = if is_right { fuzzy_lt(0.0, from.x) } else { fuzzy_lt(from.x, 0.0) };
            return Ok(stays.then_some(0));
        }
        let direction = if fuzzy_lt(from.y, 0.0) { 1 } else { -1 };
        return Ok(Some(if is_right { direction } else { 0 }));
    }
    let direction = if fuzzy_lt(0.0, to.y) { 1 } else { -1 };
    if fuzzy_eq(from.y, 0.0) {
        return Ok(Some(if fuzzy_lt(from.x, 0.0) { 0 } else { direction }));
    }
    let same_side = if direction < 0 { fuzzy_lt(from.y, 0.0) } else { fuzzy_lt(0.0, from.y) };
    if same_side || (fuzzy_lt(to.x, 0.0) && fuzzy_le(from.x, 0.0)) {
        return Ok(Some(0));
    }
    if fuzzy_le(0.0, to.x) && fuzzy_lt(0.0, from.x) {
        return Ok(Some(2 * direction));
    }
    let way = subtract_points(to, from)?;
    let side = sub::<f64, f64, f64>(mul::<f64, f64, f64>(way.x, to.y)?, mul::<f64, f64, f64>(way.y, to.x)?)?;
    if fuzzy_eq(side, 0.0) {
        return Ok(None);
    }
    let is_left = if direction < 0 { fuzzy_lt(side, 0.0) } else { fuzzy_lt(0.0, side) };
    Ok(Some(if is_left { 0 } else { 2 * direction }))
}

/// Whether a point is in a polygon or on its edge.
pub(super) fn is_inside(point: Point, corners: &[Point]) -> PgResult<bool> {
    let mut total = 0;
    for (at, corner) in corners.iter().enumerate() {
        let before = corners[(at + corners.len() - 1) % corners.len()];
        match x_axis_crossing(subtract_points(before, point)?, subtract_points(*corner, point)?)? {
            Some(crossed) => total += crossed,
            None => return Ok(true),
        }
    }
    Ok(total != 0)
}

fn point_on_path(point: Point, path: Path<'_>) -> PgResult<bool> {
    if path.closed {
        return is_inside(point, path.points);
    }
    for ends in path.points.windows(2) {
        let around = add::<f64, f64, f64>(distance(point, ends[0])?, distance(point, ends[1])?)?;
        if fuzzy_eq(around, distance(ends[0], ends[1])?) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn polygon_contains_point(polygon: Polygon<'_>, point: Point) -> PgResult<bool> {
    is_inside(point, polygon.0)
}

fn point_in_polygon(point: Point, polygon: Polygon<'_>) -> PgResult<bool> {
    is_inside(point, polygon.0)
}

builtins! {
    "on_ppath" = point_on_path: 2;
    "poly_contain_pt" = polygon_contains_point: 2;
    "pt_contained_poly" = point_in_polygon: 2;
}
