//! Intersections, closest points and distances between shapes. Boxes, paths and polygons are decomposed into line
//! segments.

use super::circles::Circle;
use super::containment::is_inside;
use super::points::{Line, Lseg, distance, fuzzy_eq, is_zero, line_with_slope_through, points_equal, slope};
use super::shapes::{
    Path, Polygon, Rect, bounding_box, box_center, box_contain, box_contain_point, box_overlap,
};
use super::{Geometry, Point};
use crate::args::{IntoDatum, arg};
use crate::compare::cmp_float;
use crate::{ScalarFn, interrupts};
use redoubt_error::{PgError, PgResult, code};

/// The point of one shape that is closest to another shape, and its distance from that shape.
#[derive(Clone, Copy)]
struct ClosestPoint(Point, f64);

impl ClosestPoint {
    fn point(self) -> Option<Point> {
        (!self.1.is_nan()).then_some(self.0)
    }

    /// Returns the candidate with the smallest distance, or the first in case of a tie. With no candidates, the
    /// distance is NaN.
    fn min_by_distance(
        candidates: impl IntoIterator<Item = PgResult<ClosestPoint>>,
    ) -> PgResult<ClosestPoint> {
        candidates.into_iter().try_fold(ClosestPoint(Point::default(), f64::NAN), |best, next| {
            next.map(|next| if cmp_float(next.1, best.1).is_lt() { next } else { best })
        })
    }
}

impl Line {
    fn slope(self) -> f64 {
        match self.0 {
            [a, ..] if is_zero(a) => 0.0,
            [_, b, _] if is_zero(b) => f64::INFINITY,
            [a, b, _] => a / -b,
        }
    }

    fn contains_point(self, point: Point) -> bool {
        is_zero(self.0[0] * point.x + self.0[1] * point.y + self.0[2])
    }

    /// Returns the intersection of two lines, by Cramer's rule. `y` is computed from a line that is not vertical.
    fn intersection(self, other: Line) -> Option<Point> {
        let ([a, b, c], [p, q, r]) = if is_zero(self.0[1]) { (other.0, self.0) } else { (self.0, other.0) };
        if is_zero(b) || fuzzy_eq(p, a * (q / b)) {
            return None;
        }
        let x = (b * r - q * c) / (a * q - p * b);
        // Adding zero turns a negative zero into a positive one.
        Some(Point { x: x + 0.0, y: -(a * x + c) / b + 0.0 })
    }

    fn is_perpendicular(self, other: Line) -> bool {
        let ([a, b, _], [p, q, _]) = (self.0, other.0);
        let along_axis = [(a, q), (p, b), (b, p), (q, a)].into_iter().find(|(own, _)| is_zero(*own));
        along_axis.map_or_else(|| fuzzy_eq(a * p / (b * q), -1.0), |(_, opposite)| is_zero(opposite))
    }

    fn distance(self, other: Line) -> f64 {
        let counts = |number: f64| !is_zero(number) && !number.is_nan();
        let scale = (0..2)
            .find(|at| counts(self.0[*at]) && counts(other.0[*at]))
            .map_or(1.0, |at| self.0[at] / other.0[at]);
        if self.intersection(other).is_some() {
            0.0
        } else {
            (self.0[2] - scale * other.0[2]).abs() / self.0[0].hypot(self.0[1])
        }
    }

    fn closest_to_point(self, point: Point) -> PgResult<ClosestPoint> {
        let normal = match self.0 {
            [a, ..] if is_zero(a) => f64::INFINITY,
            [_, b, _] if is_zero(b) => 0.0,
            [a, b, _] => b / a,
        };
        match Line(line_with_slope_through(point, normal)?).intersection(self) {
            Some(foot) => Ok(ClosestPoint(foot, distance(foot, point)?)),
            None => Ok(ClosestPoint(point, f64::NAN)),
        }
    }
}

impl Lseg {
    fn slope(self) -> PgResult<f64> {
        slope(self.0[0], self.0[1])
    }

    /// Returns the slope of a line perpendicular to the segment.
    fn normal_slope(self) -> f64 {
        match self.0 {
            [a, b] if fuzzy_eq(a.x, b.x) => 0.0,
            [a, b] if fuzzy_eq(a.y, b.y) => f64::INFINITY,
            [a, b] => (a.x - b.x) / (b.y - a.y),
        }
    }

    fn to_line(self) -> PgResult<Line> {
        line_with_slope_through(self.0[0], self.slope()?).map(Line)
    }

    fn contains_point(self, point: Point) -> PgResult<bool> {
        let [a, b] = self.0;
        Ok(fuzzy_eq(distance(point, a)? + distance(point, b)?, distance(a, b)?))
    }

    /// Returns the intersection with a line. An intersection within the tolerance of an endpoint is snapped to that
    /// endpoint.
    fn line_intersection(self, line: Line) -> PgResult<Option<Point>> {
        Ok(match self.to_line()?.intersection(line) {
            Some(point) if self.contains_point(point)? => {
                self.0.into_iter().find(|end| points_equal(*end, point)).or(Some(point))
            }
            _ => None,
        })
    }

    fn intersection(self, other: Lseg) -> PgResult<Option<Point>> {
        Ok(match self.line_intersection(other.to_line()?)? {
            Some(point) if other.contains_point(point)? => Some(point),
            _ => None,
        })
    }

    fn closest_to_line(self, line: Line) -> PgResult<ClosestPoint> {
        if let Some(point) = self.line_intersection(line)? {
            return Ok(ClosestPoint(point, 0.0));
        }
        let [a, b] = self.0;
        let (a, b) =
            (ClosestPoint(a, line.closest_to_point(a)?.1), ClosestPoint(b, line.closest_to_point(b)?.1));
        Ok(if a.1 < b.1 { a } else { b })
    }

    fn closest_to_point(self, point: Point) -> PgResult<ClosestPoint> {
        let own = self.closest_to_line(Line(line_with_slope_through(point, self.normal_slope())?))?.0;
        Ok(ClosestPoint(own, distance(own, point)?))
    }

    /// Returns the point closest to another segment. If the segments do not cross, the minimum distance is at an
    /// endpoint of one of them.
    fn closest_to_segment(self, other: Lseg) -> PgResult<ClosestPoint> {
        if let Some(point) = self.intersection(other)? {
            return Ok(ClosestPoint(point, 0.0));
        }
        let own_ends = self.0.map(|end| Ok(ClosestPoint(end, other.closest_to_point(end)?.1)));
        ClosestPoint::min_by_distance(
            other.0.map(|end| self.closest_to_point(end)).into_iter().chain(own_ends),
        )
    }
}

impl Rect {
    fn sides(self) -> [Lseg; 4] {
        let Rect { high, low } = self;
        let (left, right) = (Point { x: low.x, y: high.y }, Point { x: high.x, y: low.y });
        [[low, left], [high, left], [low, right], [high, right]].map(Lseg)
    }

    fn intersects(self, segment: Lseg) -> PgResult<bool> {
        Ok(box_overlap(bounding_box(&segment.0), self)
            && (segment.0.iter().any(|end| box_contain_point(self, *end))
                || first_intersection(&self.sides(), &[segment])?.is_some()))
    }

    fn closest_to_point(self, point: Point) -> PgResult<ClosestPoint> {
        if box_contain_point(self, point) {
            Ok(ClosestPoint(point, 0.0))
        } else {
            ClosestPoint::min_by_distance(self.sides().map(|side| side.closest_to_point(point)))
        }
    }

    fn closest_to_segment(self, segment: Lseg) -> PgResult<ClosestPoint> {
        if self.intersects(segment)? {
            return Ok(ClosestPoint(segment.closest_to_point(box_center(self)?)?.0, 0.0));
        }
        ClosestPoint::min_by_distance(self.sides().map(|side| side.closest_to_segment(segment)))
    }
}

impl Path<'_> {
    fn edges(&self) -> Vec<Lseg> {
        let closing = self.closed.then(|| Lseg([self.points[self.points.len() - 1], self.points[0]]));
        closing.into_iter().chain(self.points.windows(2).map(|ends| Lseg([ends[0], ends[1]]))).collect()
    }

    fn into_open(self) -> Self {
        Path { closed: false, ..self }
    }

    fn distance(&self, point: Point) -> PgResult<f64> {
        let edges = self.edges();
        Ok(if edges.is_empty() {
            0.0
        } else {
            ClosestPoint::min_by_distance(edges.iter().map(|edge| edge.closest_to_point(point)))?.1
        })
    }

    fn crosses(&self, other: &Path<'_>) -> PgResult<bool> {
        Ok(box_overlap(bounding_box(self.points), bounding_box(other.points))
            && first_intersection(&self.edges(), &other.edges())?.is_some())
    }

    fn distance_to_path(&self, other: &Path<'_>) -> PgResult<Option<f64>> {
        let (own, others) = (self.edges(), other.edges());
        let closest = ClosestPoint::min_by_distance(own.iter().map(|edge| {
            interrupts::check()?;
            ClosestPoint::min_by_distance(others.iter().map(|other| edge.closest_to_segment(*other)))
        }))?;
        Ok((!own.is_empty() && !others.is_empty()).then_some(closest.1))
    }
}

impl Polygon<'_> {
    fn outline(&self) -> Path<'_> {
        Path { closed: true, points: self.0 }
    }

    fn distance(&self, point: Point) -> PgResult<f64> {
        if is_inside(point, self.0)? { Ok(0.0) } else { self.outline().distance(point) }
    }

    fn distance_to_circle(&self, circle: Circle) -> PgResult<f64> {
        Ok((self.distance(circle.center)? - circle.radius).clamp(0.0, f64::INFINITY))
    }

    fn overlaps(&self, other: &Polygon<'_>) -> PgResult<bool> {
        Ok(box_overlap(bounding_box(self.0), bounding_box(other.0))
            && (self.outline().crosses(&other.outline())?
                || is_inside(self.0[0], other.0)?
                || is_inside(other.0[0], self.0)?))
    }

    /// Whether this polygon contains `other`. Each edge of `other` is split where it crosses this polygon's outline,
    /// and a piece is inside if its midpoint is.
    fn contains(&self, other: &Polygon<'_>) -> PgResult<bool> {
        let outline = self.outline().edges();
        let has_edge = |edge: &Lseg| {
            let mut cuts = edge.0.to_vec();
            for side in &outline {
                cuts.extend(edge.intersection(*side)?);
            }
            let along = |point: &Point| (point.x - edge.0[0].x).abs() + (point.y - edge.0[0].y).abs();
            cuts.sort_by(|a, b| cmp_float(along(a), along(b)));
            let middles: Vec<_> = cuts
                .windows(2)
                .map(|ends| Point { x: ends[0].x.midpoint(ends[1].x), y: ends[0].y.midpoint(ends[1].y) })
                .collect();
            interrupts::all_interruptibly(&middles, |middle| is_inside(*middle, self.0))
        };
        Ok(box_contain(bounding_box(self.0), bounding_box(other.0))
            && interrupts::all_interruptibly(&other.outline().edges(), has_edge)?)
    }
}

/// Returns the first intersection found between a segment of `these` and a segment of `those`.
fn first_intersection(these: &[Lseg], those: &[Lseg]) -> PgResult<Option<Point>> {
    for segment in these {
        interrupts::check()?;
        if let Some(found) = those.iter().find_map(|other| segment.intersection(*other).transpose()) {
            return found.map(Some);
        }
    }
    Ok(None)
}

/// Returns the regular polygon inscribed in a circle, clockwise from the circle's leftmost point.
fn inscribed_polygon(corners: i32, Circle { center, radius }: Circle) -> PgResult<Geometry> {
    const MAX_CORNERS: i32 = 1 << 20;
    match corners {
        _ if is_zero(radius) => Err(PgError::new(
            code::FEATURE_NOT_SUPPORTED,
            "cannot convert circle with radius zero to polygon",
        )),
        ..2 => Err(PgError::new(code::INVALID_PARAMETER_VALUE, "must request at least 2 points")),
        2..=MAX_CORNERS => {
            let angles = (0..corners).map(|at| std::f64::consts::TAU / f64::from(corners) * f64::from(at));
            Ok(Geometry::Polygon(
                angles
                    .map(|angle| Point {
                        x: center.x - radius * angle.cos(),
                        y: center.y + radius * angle.sin(),
                    })
                    .collect(),
            ))
        }
        _ => Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, "too many points requested")),
    }
}

/// Defines geometric functions that take two shapes. If an entry lists a second `prosrc` symbol, that symbol is the
/// same function with its arguments swapped.
macro_rules! of_two {
    ($($($symbol:literal)|+ ($a:ident: $left:ty, $b:ident: $right:ty) $body:expr;)*) => {
        &[$($(of_two!(@one $symbol, $a: $left, $b: $right, $body),)+)*]
    };
    (@one $symbol:literal, $a:ident: $left:ty, $b:ident: $right:ty, $body:expr) => {
        ($symbol, |_, args| {
            let first = usize::from(arg::<$left>(args, 0).is_err());
            let ($a, $b): ($left, $right) = (arg(args, first)?, arg(args, 1 - first)?);
            IntoDatum::into_datum($body)
        })
    };
}

pub(crate) static BUILTINS: &[(&str, ScalarFn)] = of_two! {
    "line_interpt" (a: Line, b: Line) a.intersection(b);
    "line_intersect" (a: Line, b: Line) a.intersection(b).is_some();
    "line_parallel" (a: Line, b: Line) a.intersection(b).is_none();
    "line_perp" (a: Line, b: Line) a.is_perpendicular(b);
    "line_distance" (a: Line, b: Line) a.distance(b);
    "lseg_interpt" (a: Lseg, b: Lseg) a.intersection(b);
    "lseg_intersect" (a: Lseg, b: Lseg) a.intersection(b)?.is_some();
    "lseg_perp" (a: Lseg, b: Lseg) fuzzy_eq(a.slope()?, b.normal_slope());
    "lseg_distance" (a: Lseg, b: Lseg) a.closest_to_segment(b)?.1;
    "on_pl" (a: Point, b: Line) b.contains_point(a);
    "on_ps" (a: Point, b: Lseg) b.contains_point(a);
    "on_sl" (a: Lseg, b: Line) a.0.iter().all(|end| b.contains_point(*end));
    "on_sb" (a: Lseg, b: Rect) a.0.iter().all(|end| box_contain_point(b, *end));
    "inter_sl" (a: Lseg, b: Line) a.line_intersection(b)?.is_some();
    "inter_sb" (a: Lseg, b: Rect) b.intersects(a);
    "inter_lb" (a: Line, b: Rect) interrupts::any_interruptibly(&b.sides(), |side| Ok(side.line_intersection(a)?.is_some()));
    "close_pl" (a: Point, b: Line) b.closest_to_point(a)?.point();
    "close_ps" (a: Point, b: Lseg) b.closest_to_point(a)?.point();
    "close_pb" (a: Point, b: Rect) b.closest_to_point(a)?.point();
    "close_sb" (a: Lseg, b: Rect) b.closest_to_segment(a)?.point();
    "close_ls" (a: Line, b: Lseg) if a.slope() == b.slope()? { None } else { b.closest_to_line(a)?.point() };
    "close_lseg" (a: Lseg, b: Lseg) if a.slope()? == b.slope()? { None } else { b.closest_to_segment(a)?.point() };
    "dist_pl" | "dist_lp" (a: Point, b: Line) b.closest_to_point(a)?.1;
    "dist_ps" | "dist_sp" (a: Point, b: Lseg) b.closest_to_point(a)?.1;
    "dist_pb" | "dist_bp" (a: Point, b: Rect) b.closest_to_point(a)?.1;
    "dist_sl" | "dist_ls" (a: Lseg, b: Line) a.closest_to_line(b)?.1;
    "dist_sb" | "dist_bs" (a: Lseg, b: Rect) b.closest_to_segment(a)?.1;
    "dist_ppath" | "dist_pathp" (a: Point, b: Path<'_>) b.distance(a);
    "dist_ppoly" | "dist_polyp" (a: Point, b: Polygon<'_>) b.distance(a);
    "dist_cpoly" | "dist_polyc" (a: Circle, b: Polygon<'_>) b.distance_to_circle(a);
    "path_inter" (a: Path<'_>, b: Path<'_>) a.crosses(&b);
    "path_distance" (a: Path<'_>, b: Path<'_>) a.distance_to_path(&b);
    "interpt_pp" (a: Path<'_>, b: Path<'_>) first_intersection(&a.into_open().edges(), &b.into_open().edges());
    "poly_overlap" (a: Polygon<'_>, b: Polygon<'_>) a.overlaps(&b);
    "poly_contain" (a: Polygon<'_>, b: Polygon<'_>) a.contains(&b);
    "poly_contained" (a: Polygon<'_>, b: Polygon<'_>) b.contains(&a);
    "poly_distance" (a: Polygon<'_>, b: Polygon<'_>) if a.overlaps(&b)? { Some(0.0) } else { a.outline().distance_to_path(&b.outline())? };
    "circle_poly" (a: i32, b: Circle) inscribed_polygon(a, b);
};
