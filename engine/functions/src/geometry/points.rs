//! Points, lines and line segments. Comparisons allow for a small error (PostgreSQL's `EPSILON`), and arithmetic
//! reports overflow as `float8` arithmetic does.

use crate::args::{FromDatum, IntoDatum, builtins};
use crate::float::ops::{add, div, mul, overflow_error, sub};
use crate::geometry::{Geometry, Point};
use crate::{Datum, compare};
use redoubt_error::{PgError, PgResult, code};

/// The tolerance of geometric comparisons: numbers that differ by no more than this are equal.
pub(crate) const EPSILON: f64 = 1.0E-06;

pub(crate) fn is_zero(a: f64) -> bool {
    a.abs() <= EPSILON
}

pub(crate) fn fuzzy_eq(a: f64, b: f64) -> bool {
    a == b || (a - b).abs() <= EPSILON
}

pub(crate) fn fuzzy_lt(a: f64, b: f64) -> bool {
    a + EPSILON < b
}

pub(crate) fn fuzzy_le(a: f64, b: f64) -> bool {
    a <= b + EPSILON
}

/// Exact equality with `float8` semantics, where NaN equals itself.
pub(crate) fn exact_eq(a: f64, b: f64) -> bool {
    compare::cmp_float(a, b).is_eq()
}

impl FromDatum<'_> for Point {
    fn from_datum(datum: &Datum) -> PgResult<Self> {
        match datum {
            Datum::Geometry(value) => match **value {
                Geometry::Point(point) => Ok(point),
                _ => Err(datum.type_mismatch_error("point")),
            },
            other => Err(other.type_mismatch_error("point")),
        }
    }
}

impl IntoDatum for Point {
    fn into_datum(self) -> PgResult<Datum> {
        Ok(Geometry::Point(self).into_datum())
    }
}

/// `lseg` as an argument or result.
#[derive(Clone, Copy)]
pub(super) struct Lseg(pub(super) [Point; 2]);

impl FromDatum<'_> for Lseg {
    fn from_datum(datum: &Datum) -> PgResult<Self> {
        match datum {
            Datum::Geometry(value) => match **value {
                Geometry::Lseg(ends) => Ok(Lseg(ends)),
                _ => Err(datum.type_mismatch_error("lseg")),
            },
            other => Err(other.type_mismatch_error("lseg")),
        }
    }
}

impl IntoDatum for Lseg {
    fn into_datum(self) -> PgResult<Datum> {
        Ok(Geometry::Lseg(self.0).into_datum())
    }
}

/// `line` as an argument or result.
#[derive(Clone, Copy)]
pub(super) struct Line(pub(super) [f64; 3]);

impl FromDatum<'_> for Line {
    fn from_datum(datum: &Datum) -> PgResult<Self> {
        match datum {
            Datum::Geometry(value) => match **value {
                Geometry::Line(line) => Ok(Line(line)),
                _ => Err(datum.type_mismatch_error("line")),
            },
            other => Err(other.type_mismatch_error("line")),
        }
    }
}

impl IntoDatum for Line {
    fn into_datum(self) -> PgResult<Datum> {
        Ok(Geometry::Line(self.0).into_datum())
    }
}

/// Whether two points are equal within the tolerance. If any coordinate is NaN, they must be exactly equal.
pub(crate) fn points_equal(a: Point, b: Point) -> bool {
    if [a.x, a.y, b.x, b.y].iter().any(|number| number.is_nan()) {
        return exact_eq(a.x, b.x) && exact_eq(a.y, b.y);
    }
    fuzzy_eq(a.x, b.x) && fuzzy_eq(a.y, b.y)
}

/// Returns the distance between two points. It is computed like PostgreSQL's `pg_hypot`, so that the result agrees in
/// the last digit.
pub(crate) fn distance(a: Point, b: Point) -> PgResult<f64> {
    let (x, y) = (sub::<f64, f64, f64>(a.x, b.x)?, sub::<f64, f64, f64>(a.y, b.y)?);
    if x.is_infinite() || y.is_infinite() {
        return Ok(f64::INFINITY);
    }
    if x.is_nan() || y.is_nan() {
        return Ok(f64::NAN);
    }
    let (x, y) = (x.abs().max(y.abs()), x.abs().min(y.abs()));
    if y == 0.0 {
        return Ok(x);
    }
    let ratio = y / x;
    let result = x * (1.0 + ratio * ratio).sqrt();
    if result.is_infinite() { Err(overflow_error()) } else { Ok(result) }
}

/// The slope of the line through two points; vertical lines have an infinite one.
pub(crate) fn slope(a: Point, b: Point) -> PgResult<f64> {
    if fuzzy_eq(a.x, b.x) {
        return Ok(f64::INFINITY);
    }
    if fuzzy_eq(a.y, b.y) {
        return Ok(0.0);
    }
    div(sub::<f64, f64, f64>(a.y, b.y)?, sub::<f64, f64, f64>(a.x, b.x)?)
}

/// Returns the line through a point with the given slope.
pub(crate) fn line_with_slope_through(point: Point, slope: f64) -> PgResult<[f64; 3]> {
    if slope.is_infinite() {
        return Ok([-1.0, 0.0, point.x]);
    }
    if slope == 0.0 {
        return Ok([0.0, -1.0, point.y]);
    }
    let c: f64 = sub(point.y, mul::<f64, f64, f64>(slope, point.x)?)?;
    // Avoid a negative zero.
    Ok([slope, -1.0, if c == 0.0 { 0.0 } else { c }])
}

fn point_construct(x: f64, y: f64) -> Point {
    Point { x, y }
}

fn point_ne(a: Point, b: Point) -> bool {
    !points_equal(a, b)
}

fn point_left(a: Point, b: Point) -> bool {
    fuzzy_lt(a.x, b.x)
}

fn point_right(a: Point, b: Point) -> bool {
    fuzzy_lt(b.x, a.x)
}

fn point_above(a: Point, b: Point) -> bool {
    fuzzy_lt(b.y, a.y)
}

fn point_below(a: Point, b: Point) -> bool {
    fuzzy_lt(a.y, b.y)
}

fn point_vertical(a: Point, b: Point) -> bool {
    fuzzy_eq(a.x, b.x)
}

fn point_horizontal(a: Point, b: Point) -> bool {
    fuzzy_eq(a.y, b.y)
}

pub(crate) fn add_points(a: Point, b: Point) -> PgResult<Point> {
    Ok(Point { x: add(a.x, b.x)?, y: add(a.y, b.y)? })
}

pub(crate) fn subtract_points(a: Point, b: Point) -> PgResult<Point> {
    Ok(Point { x: sub(a.x, b.x)?, y: sub(a.y, b.y)? })
}

/// Multiplies two points as complex numbers, which scales and rotates.
pub(crate) fn multiply_points(a: Point, b: Point) -> PgResult<Point> {
    let product = mul::<f64, f64, f64>;
    Ok(Point {
        x: sub(product(a.x, b.x)?, product(a.y, b.y)?)?,
        y: add(product(a.x, b.y)?, product(a.y, b.x)?)?,
    })
}

pub(crate) fn divide_points(a: Point, b: Point) -> PgResult<Point> {
    let product = mul::<f64, f64, f64>;
    let divisor: f64 = add(product(b.x, b.x)?, product(b.y, b.y)?)?;
    let x: f64 = add(product(a.x, b.x)?, product(a.y, b.y)?)?;
    let y: f64 = sub(product(a.y, b.x)?, product(a.x, b.y)?)?;
    Ok(Point { x: div(x, divisor)?, y: div(y, divisor)? })
}

fn lseg_construct(a: Point, b: Point) -> Lseg {
    Lseg([a, b])
}

fn lseg_length(a: Lseg) -> PgResult<f64> {
    distance(a.0[0], a.0[1])
}

fn lseg_center(a: Lseg) -> PgResult<Point> {
    let [a, b] = a.0;
    Ok(Point { x: div(add::<f64, f64, f64>(a.x, b.x)?, 2.0)?, y: div(add::<f64, f64, f64>(a.y, b.y)?, 2.0)? })
}

fn lseg_eq(a: Lseg, b: Lseg) -> bool {
    points_equal(a.0[0], b.0[0]) && points_equal(a.0[1], b.0[1])
}

fn lseg_ne(a: Lseg, b: Lseg) -> bool {
    !lseg_eq(a, b)
}

fn lseg_lt(a: Lseg, b: Lseg) -> PgResult<bool> {
    Ok(fuzzy_lt(lseg_length(a)?, lseg_length(b)?))
}

fn lseg_le(a: Lseg, b: Lseg) -> PgResult<bool> {
    Ok(fuzzy_le(lseg_length(a)?, lseg_length(b)?))
}

fn lseg_gt(a: Lseg, b: Lseg) -> PgResult<bool> {
    lseg_lt(b, a)
}

fn lseg_ge(a: Lseg, b: Lseg) -> PgResult<bool> {
    let (a, b) = (lseg_length(a)?, lseg_length(b)?);
    Ok(a + EPSILON >= b)
}

fn lseg_vertical(a: Lseg) -> bool {
    fuzzy_eq(a.0[0].x, a.0[1].x)
}

fn lseg_horizontal(a: Lseg) -> bool {
    fuzzy_eq(a.0[0].y, a.0[1].y)
}

fn lseg_parallel(a: Lseg, b: Lseg) -> PgResult<bool> {
    Ok(fuzzy_eq(slope(a.0[0], a.0[1])?, slope(b.0[0], b.0[1])?))
}

fn line_from_points(a: Point, b: Point) -> PgResult<Line> {
    if points_equal(a, b) {
        let message = "invalid line specification: must be two distinct points";
        return Err(PgError::new(code::INVALID_PARAMETER_VALUE, message));
    }
    line_with_slope_through(a, slope(a, b)?).map(Line)
}

fn line_vertical(line: Line) -> bool {
    is_zero(line.0[1])
}

fn line_horizontal(line: Line) -> bool {
    is_zero(line.0[0])
}

/// Whether two lines are the same: their parameters are proportional.
fn line_eq(a: Line, b: Line) -> PgResult<bool> {
    let (a, b) = (a.0, b.0);
    if a.iter().chain(&b).any(|number| number.is_nan()) {
        return Ok(a.iter().zip(&b).all(|(a, b)| exact_eq(*a, *b)));
    }
    let ratio = match (0..3).find(|at| !is_zero(b[*at])) {
        Some(at) => div(a[at], b[at])?,
        None => 1.0,
    };
    for at in 0..3 {
        if !fuzzy_eq(a[at], mul::<f64, f64, f64>(ratio, b[at])?) {
            return Ok(false);
        }
    }
    Ok(true)
}

builtins! {
    "construct_point" = point_construct: 2;
    "point_eq" = points_equal: 2;
    "point_ne" = point_ne: 2;
    "point_left" = point_left: 2;
    "point_right" = point_right: 2;
    "point_above" = point_above: 2;
    "point_below" = point_below: 2;
    "point_vert" = point_vertical: 2;
    "point_horiz" = point_horizontal: 2;
    "point_distance" = distance: 2;
    "point_slope" = slope: 2;
    "point_add" = add_points: 2;
    "point_sub" = subtract_points: 2;
    "point_mul" = multiply_points: 2;
    "point_div" = divide_points: 2;
    "lseg_construct" = lseg_construct: 2;
    "lseg_length" = lseg_length: 1;
    "lseg_center" = lseg_center: 1;
    "lseg_eq" = lseg_eq: 2;
    "lseg_ne" = lseg_ne: 2;
    "lseg_lt" = lseg_lt: 2;
    "lseg_le" = lseg_le: 2;
    "lseg_gt" = lseg_gt: 2;
    "lseg_ge" = lseg_ge: 2;
    "lseg_vertical" = lseg_vertical: 1;
    "lseg_horizontal" = lseg_horizontal: 1;
    "lseg_parallel" = lseg_parallel: 2;
    "line_construct_pp" = line_from_points: 2;
    "line_vertical" = line_vertical: 1;
    "line_horizontal" = line_horizontal: 1;
    "line_eq" = line_eq: 2;
}
