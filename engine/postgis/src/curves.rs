//! Conversions between curves and straight segments.

mod fitting;

use crate::accessors::rings;
use crate::boxes::circle_through_points;
use crate::calls::{count_steps_and_check_interrupts, postgis_error};
use crate::model::{Coord, Geometry, Kind, Shape};
use crate::scalar;
use redoubt_error::{PgError, PgResult, code};
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::{interrupts, memory};
use std::f64::consts::{FRAC_PI_2, TAU};

const MAX_SEGMENTS_PER_ARC: f64 = 1e7;
const SYMMETRIC_FLAG: i32 = 1;
const RETAIN_ANGLE_FLAG: i32 = 2;

pub(crate) fn define_objects(x: &mut ExtensionDefinition) {
    x.function(
        "st_curvetoline(geom geometry, tol float8 = 32, toltype int4 = 0, flags int4 = 0) geometry",
        scalar!(|g: Geometry, tolerance: f64, tolerance_type: i32, flags: i32| {
            Geometry {
                shape: LinearizeOptions { tolerance, tolerance_type, flags }.linearize_shape(g.shape)?,
                ..g
            }
        }),
    );
    x.function(
        "st_linetocurve(geometry geometry) geometry",
        scalar!(|g: Geometry| g.with_shape(fitting::fit_arcs(&g.shape))),
    );
    x.function("st_forcecurve(geometry) geometry", scalar!(|g: Geometry| g.map(to_curve_type)));
    for version in ["", ", version text"] {
        x.function(
            &format!("st_forcesfs(geometry{version}) geometry"),
            scalar!(|g: Geometry, version: Option<&str>| {
                let shape = linearize(g.shape)?;
                Geometry {
                    shape: if version == Some("1.2") { shape } else { surfaces_to_polygons(shape) },
                    ..g
                }
            }),
        );
    }
}

/// Approximates the arcs of a shape by straight segments, using 32 segments per quarter circle.
pub(crate) fn linearize(shape: Shape) -> PgResult<Shape> {
    LinearizeOptions { tolerance: 32.0, tolerance_type: 0, flags: 0 }.linearize_shape(shape)
}

fn to_curve_type(shape: Shape) -> Shape {
    match shape {
        Shape::LineString(_) if shape.is_empty() => Shape::empty(Kind::CompoundCurve),
        Shape::LineString(_) => Shape::Collection(Kind::CompoundCurve, vec![shape]),
        Shape::Polygon(_) => Shape::Collection(Kind::CurvePolygon, rings(shape).unwrap_or_default()),
        Shape::Collection(Kind::MultiLineString, members) => Shape::Collection(Kind::MultiCurve, members),
        Shape::Collection(Kind::MultiPolygon, members) => Shape::Collection(Kind::MultiSurface, members),
        _ => shape,
    }
}

/// Replaces triangles by polygons, and TINs and polyhedral surfaces by plain geometry collections.
pub(crate) fn surfaces_to_polygons(shape: Shape) -> Shape {
    match shape {
        Shape::Triangle(ring) => Shape::Polygon(Vec::from_iter((!ring.is_empty()).then_some(ring))),
        Shape::Collection(Kind::Tin | Kind::PolyhedralSurface | Kind::GeometryCollection, members) => {
            Shape::Collection(
                Kind::GeometryCollection,
                members.into_iter().map(surfaces_to_polygons).collect(),
            )
        }
        _ => shape,
    }
}

/// The arguments of `ST_CurveToLine`.
struct LinearizeOptions {
    tolerance: f64,
    tolerance_type: i32,
    flags: i32,
}

impl LinearizeOptions {
    fn linearize_shape(&self, shape: Shape) -> PgResult<Shape> {
        Ok(match shape {
            Shape::CircularString(_) | Shape::Collection(Kind::CompoundCurve, _) => {
                Shape::LineString(self.linearize_curve(&shape)?)
            }
            Shape::Collection(Kind::CurvePolygon, rings) => {
                Shape::Polygon(rings.iter().map(|ring| self.linearize_curve(ring)).collect::<PgResult<_>>()?)
            }
            Shape::Collection(kind, members) => {
                let kind = match kind {
                    Kind::MultiCurve => Kind::MultiLineString,
                    Kind::MultiSurface => Kind::MultiPolygon,
                    _ => kind,
                };
                Shape::Collection(
                    kind,
                    members
                        .into_iter()
                        .map(|member| self.linearize_shape(member))
                        .collect::<PgResult<_>>()?,
                )
            }
            _ => shape,
        })
    }

    fn linearize_curve(&self, curve: &Shape) -> PgResult<Vec<Coord>> {
        let mut out = Vec::new();
        for section in curve.leaves() {
            let Shape::CircularString(path) = section else {
                out.extend(section.coords());
                continue;
            };
            for arc in path.windows(3).step_by(2) {
                out.push(arc[0]);
                out.extend(self.interior_points([arc[0], arc[1], arc[2]])?);
            }
            out.extend(path.last());
        }
        if curve.kind() == Kind::CompoundCurve {
            out.dedup();
        }
        Ok(out)
    }

    /// Returns the angle that one segment spans on an arc of this radius.
    fn angle_per_segment(&self, radius: f64) -> PgResult<f64> {
        let tolerance = self.tolerance;
        let rule = match self.tolerance_type {
            0 if tolerance.fract() != 0.0 => "a whole number of segments",
            0 if tolerance >= 1.0 => return Ok(FRAC_PI_2 / tolerance),
            0 => "one segment or more",
            1 if tolerance > 0.0 => return Ok(4.0 * (tolerance / radius / 2.0).min(1.0).sqrt().asin()),
            1 => "a positive distance",
            2 if tolerance > 0.0 => return Ok(tolerance),
            2 => "a positive angle",
            other => return Err(postgis_error(format!("toltype is {other}, but must be 0, 1 or 2"))),
        };
        Err(postgis_error(format!("the tolerance is {tolerance}, but must be {rule}")))
    }

    fn interior_points(&self, arc @ [start, middle, end]: [Coord; 3]) -> PgResult<Vec<Coord>> {
        let Some((center, radius)) = circle_through_points(arc) else { return Ok(vec![middle]) };
        let is_clockwise =
            (middle.x - start.x) * (end.y - start.y) < (middle.y - start.y) * (end.x - start.x);
        let is_mirrored = is_clockwise && self.flags & SYMMETRIC_FLAG != 0;
        let (start, end) = if is_mirrored { (end, start) } else { (start, end) };
        let sign = if is_clockwise && !is_mirrored { -1.0 } else { 1.0 };
        let bearing = |at: Coord| (at.y - center.y).atan2(at.x - center.x);
        let first = bearing(start);
        let turn_to = |at| (sign * (bearing(at) - first)).rem_euclid(TAU);
        let (to_middle, (whole, least)) =
            (turn_to(middle), if start.same_xy(end) { (TAU, 3.0) } else { (turn_to(end), 2.0) });
        let mut step = self.angle_per_segment(radius)?;
        if (whole / step).ceil() < least {
            step = whole / least;
        }
        let mut lead = 0.0;
        if self.flags & SYMMETRIC_FLAG != 0 {
            if self.flags & RETAIN_ANGLE_FLAG == 0 {
                step = whole / (whole / step).ceil();
            } else {
                lead = (whole - step * (whole / step).trunc()) / 2.0;
            }
        }
        let segments = ((whole - lead) / step - 1e-9).ceil();
        if segments > MAX_SEGMENTS_PER_ARC {
            return Err(PgError::new(
                code::PROGRAM_LIMIT_EXCEEDED,
                format!("an arc would have more than {MAX_SEGMENTS_PER_ARC} segments"),
            ));
        }
        interrupts::check()?;
        memory::check_allocation(2 * segments as usize * size_of::<Coord>())?;
        let position = |number: u32| {
            count_steps_and_check_interrupts(1);
            let turn = lead + step * f64::from(number);
            let (from, to, share) = if turn <= to_middle {
                (start, middle, turn / to_middle)
            } else {
                (middle, end, (turn - to_middle) / (whole - to_middle))
            };
            let (sin, cos) = (first + sign * turn).sin_cos();
            Coord {
                x: center.x + radius * cos,
                y: center.y + radius * sin,
                ..from.zip_with(to, |a, b| a + (b - a) * share)
            }
        };
        let numbers = u32::from(lead <= 0.0)..segments as u32;
        Ok(if is_mirrored { numbers.rev().map(position).collect() } else { numbers.map(position).collect() })
    }
}
