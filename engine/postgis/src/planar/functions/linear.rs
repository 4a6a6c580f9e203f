//! Linear referencing: locating positions on a line by fraction of its length, or by measure.

use super::buffers::offset_curve;
use super::measures::length_3d;
use super::{TWO_GEOMETRY_ARGUMENTS, require};
use crate::calls::{count_steps_and_check_interrupts, notice, postgis_error};
use crate::model::{Coord, Dims, Geometry, Kind, Shape};
use crate::planar::convert::{
    distance_2d, expect_line, expect_point, interpolate, length_2d, point_shape, simplest_shape,
    sum_with_positive_zero,
};
use crate::planar::distance_3d::{self as space, subtract};
use crate::planar::segments::closest_point_fraction;
use crate::planar::{check_vertex_count, reserve_vertex_memory};
use crate::scalar;
use geo::Line;
use redoubt_error::PgResult;
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::Env;

pub fn define_objects(x: &mut ExtensionDefinition) {
    x.function(
        "st_lineinterpolatepoint(geometry, float8) geometry",
        scalar!(|g: Geometry, fraction: f64| interpolate_points(&g, fraction, false, length_2d)),
    );
    x.function(
        "st_3dlineinterpolatepoint(geometry, float8) geometry",
        scalar!(|g: Geometry, fraction: f64| interpolate_points(&g, fraction, false, length_3d)),
    );
    x.function(
        "st_lineinterpolatepoints(geometry, float8, repeat bool = true) geometry",
        scalar!(|g: Geometry, fraction: f64, repeat: bool| interpolate_points(
            &g, fraction, repeat, length_2d
        )),
    );
    x.function(
        "st_linesubstring(geometry, float8, float8) geometry",
        scalar!(|g: Geometry, from: f64, to: f64| substring(&g, from, to)),
    );
    x.function(
        &format!("st_linelocatepoint({TWO_GEOMETRY_ARGUMENTS}) float8"),
        scalar!(|line: Geometry, at: Geometry| locate_point(&line, &at, "ST_LineLocatePoint")?
            .map(|found| found.0)),
    );
    x.function(
        "st_interpolatepoint(line geometry, point geometry) float8",
        scalar!(|line: Geometry, at: Geometry| {
            require(line.dims.has_m, "ST_InterpolatePoint needs a line with M")?;
            locate_point(&line, &at, "ST_InterpolatePoint")?.map(|found| found.1.m)
        }),
    );
    x.function(
        "st_addmeasure(geometry, float8, float8) geometry",
        scalar!(|g: Geometry, from: f64, to: f64| add_measure(g, from, to)),
    );
    x.function(
        "st_locatealong(geometry geometry, measure float8, leftrightoffset float8 = 0.0) geometry",
        scalar!(|g: Geometry, measure: f64, offset: f64| locate_along(&g, measure, offset)),
    );
    x.function(
        "st_locatebetween(geometry geometry, frommeasure float8, tomeasure float8, leftrightoffset float8 = 0.0) geometry",
        scalar!(|g: Geometry, from: f64, to: f64, offset: f64| {
            require(g.dims.has_m, "ST_LocateBetween needs a geometry with M")?;
            if from == to { locate_along(&g, from, offset) } else { offset_curve(locate_between(&g, Ordinate::M, from, to)?, offset, "") }
        }),
    );
    x.function(
        "st_locatebetweenelevations(geometry geometry, fromelevation float8, toelevation float8) geometry",
        scalar!(|g: Geometry, from: f64, to: f64| {
            require(g.dims.has_z, "ST_LocateBetweenElevations needs a geometry with Z")?;
            locate_between(&g, Ordinate::Z, from, to)
        }),
    );
    x.function("st_isvalidtrajectory(geometry) bool", scalar!(ctx, |g: Geometry| is_trajectory(ctx.env, &g)));
    x.function(
        "st_closestpointofapproach(geometry, geometry) float8",
        scalar!(|a: Geometry, b: Geometry| closest_approach(&a, &b)?.map(|found| found.0)),
    );
    x.function(
        "st_distancecpa(geometry, geometry) float8",
        scalar!(|a: Geometry, b: Geometry| closest_approach(&a, &b)?.map(|found| found.1)),
    );
    x.function(
        "st_cpawithin(geometry, geometry, float8) bool",
        scalar!(|a: Geometry, b: Geometry, limit: f64| closest_approach(&a, &b)?
            .is_some_and(|found| found.1 <= limit)),
    );
}

#[derive(Clone, Copy)]
pub enum Ordinate {
    X,
    Y,
    Z,
    M,
}

impl Ordinate {
    fn value_in_coord(self, at: Coord) -> f64 {
        count_steps_and_check_interrupts(1);
        [at.x, at.y, at.z, at.m][self as usize]
    }

    /// Returns the point on the segment from `from` to `to` at which this ordinate equals `value`.
    fn point_with_value(self, value: f64, from: Coord, to: Coord) -> Coord {
        let mut at = interpolate(
            from,
            to,
            (value - self.value_in_coord(from)) / (self.value_in_coord(to) - self.value_in_coord(from)),
        );
        *[&mut at.x, &mut at.y, &mut at.z, &mut at.m][self as usize] = value;
        at
    }
}

/// Returns the sections of a path in which an ordinate is within a range. Some of them may be single points.
pub fn clip_to_range(path: &[Coord], ordinate: Ordinate, [low, high]: [f64; 2]) -> Vec<Vec<Coord>> {
    let is_inside = |at: Coord| (low..=high).contains(&ordinate.value_in_coord(at));
    let mut pieces =
        Vec::from_iter(path.first().filter(|first| is_inside(**first)).map(|first| vec![*first]));
    for ends in path.windows(2) {
        let (from, to) = (ordinate.value_in_coord(ends[0]), ordinate.value_in_coord(ends[1]));
        if from.max(to) >= low && from.min(to) <= high {
            let at_limit = |value: f64| ordinate.point_with_value(value.max(low).min(high), ends[0], ends[1]);
            if !is_inside(ends[0]) {
                pieces.push(vec![at_limit(from)]);
            }
            if let Some(piece) = pieces.last_mut() {
                piece.push(if is_inside(ends[1]) { ends[1] } else { at_limit(to) });
            }
        }
    }
    pieces.iter_mut().for_each(Vec::dedup);
    pieces
}

type LengthFn = fn(&[Coord]) -> f64;

/// A non-empty path with an increasing measure at each vertex.
struct MeasuredPath<'a> {
    path: &'a [Coord],
    measures: Vec<f64>,
}

impl MeasuredPath<'_> {
    fn by_length(path: &[Coord], length: LengthFn) -> MeasuredPath<'_> {
        let mut measures = vec![0.0];
        for (index, ends) in path.windows(2).enumerate() {
            measures.push(measures[index] + length(ends));
        }
        MeasuredPath { path, measures }
    }

    fn last_measure(&self) -> f64 {
        self.measures[self.measures.len() - 1]
    }

    fn point_at_measure(&self, mark: f64) -> Coord {
        match self.measures.partition_point(|own| *own <= mark) {
            next if next == 0 || mark <= self.measures[0] => self.path[0],
            next if next == self.path.len() => self.path[next - 1],
            next => {
                let (from, to) = (self.measures[next - 1], self.measures[next]);
                interpolate(self.path[next - 1], self.path[next], (mark - from) / (to - from))
            }
        }
    }
}

fn check_fraction(fraction: f64) -> PgResult<()> {
    require((0.0..=1.0).contains(&fraction), "a fraction of a line must be from 0 to 1")
}

fn point_or_line(path: Vec<Coord>) -> Shape {
    if let [only] = path[..] { point_shape(only) } else { Shape::LineString(path) }
}

fn interpolate_points(g: &Geometry, fraction: f64, repeat: bool, length: LengthFn) -> PgResult<Geometry> {
    check_fraction(fraction)?;
    let ruler =
        MeasuredPath::by_length(expect_line(g, "points are interpolated only along a linestring")?, length);
    let count = if repeat && fraction > 0.0 { fraction.recip() as usize } else { 1 };
    check_vertex_count(count)?;
    reserve_vertex_memory(count)?;
    let steps = (1..=count).filter(|_| !ruler.path.is_empty());
    Ok(g.with_shape(simplest_shape(
        steps
            .map(|step| point_shape(ruler.point_at_measure(step as f64 * fraction * ruler.last_measure())))
            .collect(),
        Kind::Point,
    )))
}

fn substring(g: &Geometry, from: f64, to: f64) -> PgResult<Option<Geometry>> {
    check_fraction(from)?;
    check_fraction(to)?;
    require(from <= to, "the substring ends before it begins")?;
    require(
        matches!(g.kind(), Kind::LineString | Kind::MultiLineString),
        "ST_LineSubstring takes only linestrings",
    )?;
    let (whole, mut before, mut pieces) =
        (sum_with_positive_zero(g.shape.paths().map(length_2d)), 0.0, Vec::new());
    for path in g.shape.paths().filter(|path| !path.is_empty()) {
        let mut ruler = MeasuredPath::by_length(path, length_2d);
        ruler.measures.iter_mut().for_each(|mark| *mark += before);
        let (from, to) = (from * whole, to * whole);
        if to >= before && from <= ruler.last_measure() {
            let inner = path.iter().zip(&ruler.measures).filter(|(_, mark)| from < **mark && **mark < to);
            let mut piece = vec![ruler.point_at_measure(from)];
            piece.extend(inner.map(|(at, _)| *at).chain([ruler.point_at_measure(to)]));
            piece.dedup();
            pieces.push(point_or_line(piece));
        }
        before = ruler.last_measure();
    }
    let is_single = g.kind() == Kind::LineString || pieces.is_empty();
    Ok(if is_single { pieces.pop() } else { Some(Shape::collection_from_members(pieces)) }
        .map(|shape| g.with_shape(shape)))
}

/// Returns the first point on the line that is closest to `at`, and the fraction of the line's length that precedes it.
fn locate_point(line: &Geometry, at: &Geometry, function: &str) -> PgResult<Option<(f64, Coord)>> {
    let path = expect_line(line, &format!("{function} searches only a linestring"))?;
    let Some(target) = expect_point(at, &format!("{function} searches only for a point"))? else {
        return Ok(None);
    };
    line.check_same_srid(at, function)?;
    let foot = |ends: &[Coord]| {
        let (from, to) = (ends[0], ends[ends.len() - 1]);
        interpolate(from, to, closest_point_fraction(Line::new(from, to), target.into()))
    };
    let feet = path.windows(path.len().clamp(1, 2)).map(foot).enumerate();
    let nearest = feet.min_by(|a, b| distance_2d(a.1, target).total_cmp(&distance_2d(b.1, target)));
    Ok(nearest.map(|(index, foot)| {
        let before = length_2d(&path[..=index]) + distance_2d(path[index], foot);
        (if before == 0.0 { 0.0 } else { (before / length_2d(path)).min(1.0) }, foot)
    }))
}

fn add_measure(mut g: Geometry, from: f64, to: f64) -> PgResult<Geometry> {
    let is_line = matches!(g.kind(), Kind::LineString | Kind::MultiLineString);
    require(is_line, "ST_AddMeasure takes only linestrings")?;
    // For a line of zero length, interpolate the measures by vertex index instead.
    let has_length = g.shape.paths().any(|path| length_2d(path) > 0.0);
    let length: LengthFn = if has_length { length_2d } else { |path| path.len().saturating_sub(1) as f64 };
    let (whole, mut before) = (sum_with_positive_zero(g.shape.paths().map(length)), 0.0);
    g.shape.edit_paths(|path| {
        for (mark, at) in MeasuredPath::by_length(path, length).measures.into_iter().zip(path.iter_mut()) {
            at.m = from + (to - from) * (before + mark) / whole;
        }
        before += length(path);
    });
    Ok(Geometry { dims: Dims { has_m: true, ..g.dims }, ..g })
}

fn locate_along(g: &Geometry, measure: f64, offset: f64) -> PgResult<Geometry> {
    require(g.dims.has_m, "Input geometry does not have a measure dimension")?;
    if let Some(other) = g.shape.leaves().map(Shape::kind).find(|kind| *kind > Kind::LineString) {
        return Err(postgis_error(format!("ST_LocateAlong cannot search a {}", other.name())));
    }
    let segments = g.shape.paths().flat_map(|path| path.windows(path.len().clamp(1, 2)));
    let mut found = Vec::new();
    for (from, to) in segments.map(|ends| (ends[0], ends[ends.len() - 1])) {
        if (from.m.min(to.m)..=from.m.max(to.m)).contains(&measure) {
            let at = if from.m == to.m {
                interpolate(from, to, 0.5)
            } else {
                Ordinate::M.point_with_value(measure, from, to)
            };
            let aside = if from.same_xy(to) { 0.0 } else { offset / distance_2d(from, to) };
            found.push(Coord { x: at.x - (to.y - from.y) * aside, y: at.y + (to.x - from.x) * aside, ..at });
        }
    }
    found.dedup();
    Ok(g.with_shape(Shape::Collection(Kind::MultiPoint, found.into_iter().map(point_shape).collect())))
}

fn locate_between(g: &Geometry, ordinate: Ordinate, from: f64, to: f64) -> PgResult<Geometry> {
    if let Some(kind) = g.shape.find_unsupported_kind(&[Kind::Triangle, Kind::Tin, Kind::PolyhedralSurface]) {
        return Err(postgis_error(format!("a {} cannot be cut to a range of Z or M", kind.name())));
    }
    let stretches = |path: &[Coord]| clip_to_range(path, ordinate, [from.min(to), from.max(to)]);
    // As PostGIS's manual warns, joining the sections of a non-convex ring may produce an invalid ring.
    let ring = |path: &[Coord]| {
        let mut ring = stretches(path).concat();
        ring.push(*ring.first()?);
        ring.dedup();
        (ring.len() > 3).then_some(ring)
    };
    let mut pieces = Vec::new();
    for leaf in g.shape.leaves().filter(|leaf| !leaf.is_empty()) {
        match leaf {
            Shape::Polygon(rings) => pieces
                .extend(ring(&rings[0]).map(|_| Shape::Polygon(leaf.paths().filter_map(ring).collect()))),
            Shape::Triangle(path) => {
                if let Some([first, others @ .., _]) = ring(path).as_deref() {
                    pieces.extend(
                        others.windows(2).map(|side| Shape::Triangle(vec![*first, side[0], side[1], *first])),
                    );
                }
            }
            _ => pieces.extend(leaf.paths().flat_map(stretches).map(point_or_line)),
        }
    }
    let kind = g.shape.leaves().next().map_or(g.kind(), |leaf| leaf.kind().collection_kind());
    let fits = pieces.iter().all(|piece| kind.can_contain(piece.kind()));
    Ok(g.with_shape(Shape::Collection(if fits { kind } else { Kind::GeometryCollection }, pieces)))
}

fn is_trajectory(env: &dyn Env, g: &Geometry) -> bool {
    let complaint = match &g.shape {
        Shape::LineString(path) if g.dims.has_m => {
            path.windows(2).position(|ends| ends[1].m <= ends[0].m).map(|at| {
                let (next, earlier, later) = (at + 1, path[at].m, path[at + 1].m);
                format!(
                    "Measure of vertex {next} ({later}) not bigger than measure of vertex {at} ({earlier})"
                )
            })
        }
        Shape::LineString(_) => Some("Line does not have M dimension".into()),
        _ => Some("Geometry is not a LINESTRING".into()),
    };
    complaint.map(|complaint| notice(env, complaint)).is_none()
}

/// Returns the first time at which two trajectories are closest, and their distance at that time.
fn closest_approach(a: &Geometry, b: &Geometry) -> PgResult<Option<(f64, f64)>> {
    fn as_trajectory(g: &Geometry) -> PgResult<MeasuredPath<'_>> {
        require(g.dims.has_m, "Both input geometries must have a measure dimension")?;
        let path = expect_line(g, "a trajectory must be a linestring")?;
        require(path.len() > 1, "a trajectory needs two points or more")?;
        Ok(MeasuredPath { path, measures: path.iter().map(|at| at.m).collect() })
    }
    let (a, b) = (as_trajectory(a)?, as_trajectory(b)?);
    let shared = a.measures[0].max(b.measures[0])..=a.last_measure().min(b.last_measure());
    let mut times: Vec<f64> =
        a.measures.iter().chain(&b.measures).copied().filter(|time| shared.contains(time)).collect();
    times.sort_by(|a, b| {
        count_steps_and_check_interrupts(1);
        a.total_cmp(b)
    });
    let nearest = times.windows(2).map(|ends| {
        let apart = [ends[0], ends[1]]
            .map(|time| Coord { m: time, ..subtract(a.point_at_measure(time), b.point_at_measure(time)) });
        let least = interpolate(apart[0], apart[1], space::closest_point_fraction(apart, Coord::default()));
        (least.m, space::pair_distance_3d([least, Coord::default()]))
    });
    Ok(nearest.min_by(|a, b| a.1.total_cmp(&b.1)))
}
