//! Adding, changing and removing vertices.

use crate::calls::{count_steps_and_check_interrupts, postgis_error};
use crate::model::{Coord, Geometry, Kind, Shape};
use crate::scalar;
use crate::stored::StoredGeometry;
use redoubt_error::PgResult;
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::interrupts;
use std::collections::HashMap;

pub(super) fn define_objects(x: &mut ExtensionDefinition) {
    for position in ["", ", int4"] {
        x.function(
            &format!("st_addpoint(geom1 geometry, geom2 geometry{position}) geometry"),
            scalar!(|g: Geometry, point: StoredGeometry, at: Option<i32>| {
                edit_line(g, |path| add_point(path, point, at.unwrap_or(-1)))
            }),
        );
    }
    x.function(
        "st_removepoint(geometry, int4) geometry",
        scalar!(|g: Geometry, at: i32| edit_line(g, |path| remove_point(path, at))),
    );
    x.function(
        "st_setpoint(geometry, int4, geometry) geometry",
        scalar!(|g: Geometry, at: i32, point: StoredGeometry| edit_line(g, |path| replace_point(
            path, at, point
        ))),
    );
    x.function(
        "st_removerepeatedpoints(geom geometry, tolerance float8 = 0.0) geometry",
        scalar!(|g: Geometry, tolerance: f64| {
            let mut g = g;
            remove_repeated_points(&mut g.shape, tolerance.abs()).map(|()| g)
        }),
    );
    for height in ["", ", float8"] {
        x.function(
            &format!("st_snaptogrid(geometry, float8{height}) geometry"),
            scalar!(|g: Geometry, x: f64, y: Option<f64>| {
                snap_to_grid(g, Coord::default(), Coord::xy(x, y.unwrap_or(x)))
            }),
        );
    }
    x.function(
        "st_snaptogrid(geometry, float8, float8, float8, float8) geometry",
        scalar!(|g: Geometry, x: f64, y: f64, width: f64, height: f64| {
            snap_to_grid(g, Coord::xy(x, y), Coord::xy(width, height))
        }),
    );
    x.function(
        "st_snaptogrid(geom1 geometry, geom2 geometry, float8, float8, float8, float8) geometry",
        scalar!(|g: Geometry, origin: StoredGeometry, x: f64, y: f64, z: f64, m: f64| {
            snap_to_grid(
                g,
                origin.point().ok_or_else(|| postgis_error("the origin of a grid must be a point"))?,
                Coord { x, y, z, m },
            )
        }),
    );
    x.function(
        "st_filterbym(geometry, float8, float8 = NULL, bool = false) geometry",
        scalar!(|g: Option<Geometry>, min: Option<f64>, max: Option<f64>, keeps_m: Option<bool>| {
            g.map(|g| filter_by_m(g, min.unwrap_or(f64::MIN), max.unwrap_or(f64::MAX), keeps_m == Some(true)))
        }),
    )
    .mark_called_on_null_input();
}

fn edit_line(mut g: Geometry, edit: impl FnOnce(&mut Vec<Coord>) -> PgResult<()>) -> PgResult<Geometry> {
    let Shape::LineString(path) = &mut g.shape else {
        return Err(postgis_error("First argument must be a LINESTRING"));
    };
    edit(path).map(|()| g)
}

fn add_point(path: &mut Vec<Coord>, point: StoredGeometry<'_>, at: i32) -> PgResult<()> {
    if point.kind != Kind::Point {
        return Err(postgis_error("ST_AddPoint adds only a point"));
    }
    let at = if at == -1 { path.len() } else { at as usize };
    if at > path.len() {
        return Err(postgis_error("the position for the new point is outside the line"));
    }
    path.splice(at..at, point.point());
    Ok(())
}

fn remove_point(path: &mut Vec<Coord>, at: i32) -> PgResult<()> {
    if !path.is_empty() && at as usize >= path.len() {
        return Err(postgis_error(format!("Point index out of range (0..{})", path.len() - 1)));
    }
    if path.len() < 3 {
        return Err(postgis_error("Can't remove points from a single segment line"));
    }
    path.remove(at as usize);
    Ok(())
}

fn replace_point(path: &mut [Coord], at: i32, point: StoredGeometry<'_>) -> PgResult<()> {
    let point = point.point().ok_or_else(|| postgis_error("Third argument must be a POINT"))?;
    let last =
        path.len().checked_sub(1).ok_or_else(|| postgis_error("an empty line has no point to replace"))?;
    let at = if at < 0 { at + path.len() as i32 } else { at };
    *path
        .get_mut(at as usize)
        .ok_or_else(|| postgis_error(format!("abs(Point index) out of range (-)(0..{last})")))? = point;
    Ok(())
}

fn is_near(a: Coord, b: Coord, tolerance: f64) -> bool {
    count_steps_and_check_interrupts(1);
    (a.x - b.x).powi(2) + (a.y - b.y).powi(2) <= tolerance.powi(2)
}

fn remove_repeated_points(shape: &mut Shape, tolerance: f64) -> PgResult<()> {
    match shape {
        Shape::LineString(path) => remove_repeated_in_path(path, tolerance, 2),
        Shape::Polygon(rings) => {
            rings.iter_mut().for_each(|ring| remove_repeated_in_path(ring, tolerance, 4))
        }
        Shape::Collection(Kind::MultiPoint, points) => {
            *points = remove_repeated_in_multipoint(points, tolerance)?
        }
        Shape::Collection(_, members) => {
            members.iter_mut().try_for_each(|member| remove_repeated_points(member, tolerance))?
        }
        _ => {}
    }
    Ok(())
}

/// Removes repeated positions from a path. It keeps both end points, and at least `least` positions.
fn remove_repeated_in_path(path: &mut Vec<Coord>, tolerance: f64, least: usize) {
    let Some(end) = path.pop() else { return };
    let mut spare = least..=path.len();
    let mut repeats = |a: Coord, b: Coord| {
        (if tolerance > 0.0 { is_near(a, b, tolerance) } else { a == b }) && spare.next().is_some()
    };
    path.dedup_by(|a, b| repeats(*a, *b));
    path.pop_if(|last| repeats(*last, end));
    path.push(end);
}

/// Removes points that are within `tolerance` of a point already kept, and returns the rest sorted by X and Y. Points
/// are put in a grid, so only the nine cells around each one are searched.
fn remove_repeated_in_multipoint(points: &[Shape], tolerance: f64) -> PgResult<Vec<Shape>> {
    let (mut sorted, mut kept) = (Vec::from_iter(points.iter().flat_map(Shape::coords)), Vec::new());
    let order = |a: f64, b: f64| {
        count_steps_and_check_interrupts(1);
        a.total_cmp(&b)
    };
    sorted.sort_by(|a, b| order(a.y, b.y).then(order(a.x, b.x)));
    let mut cells = HashMap::<_, Vec<Coord>>::new();
    let index = |value: f64, step: f64| {
        (if tolerance > 0.0 { (value / tolerance).floor() } else { value } + step).to_bits()
    };
    for at in sorted {
        interrupts::check()?;
        let around = [-1.0, 0.0, 1.0].map(|dx| [-1.0, 0.0, 1.0].map(|dy| (index(at.x, dx), index(at.y, dy))));
        if !around
            .iter()
            .flatten()
            .filter_map(|cell| cells.get(cell))
            .flatten()
            .any(|other| is_near(at, *other, tolerance))
        {
            cells.entry(around[1][1]).or_default().push(at);
            kept.push(at);
        }
    }
    kept.sort_by(|a, b| order(a.x, b.x));
    Ok(kept.into_iter().map(|at| Shape::Point(Some(at))).collect())
}

fn snap_to_grid(g: Geometry, origin: Coord, cell: Coord) -> Geometry {
    if cell == Coord::default() || g.is_empty() {
        return g;
    }
    let snap = |value: f64, origin: f64, size: f64| {
        if size > 0.0 { ((value - origin) / size).round_ties_even() * size + origin } else { value }
    };
    let mut g = super::map_coords(g, |at| Coord {
        x: snap(at.x, origin.x, cell.x),
        y: snap(at.y, origin.y, cell.y),
        z: snap(at.z, origin.z, cell.z),
        m: snap(at.m, origin.m, cell.m),
    });
    remove_vertices_with(&mut g.shape, &Vec::dedup);
    g
}

fn filter_by_m(mut g: Geometry, min: f64, max: f64, keeps_m: bool) -> PgResult<Geometry> {
    if min > max {
        return Err(postgis_error("the range of M ends before it begins"));
    }
    if g.dims.has_m {
        remove_vertices_with(&mut g.shape, &|path| path.retain(|at| (min..=max).contains(&at.m)));
    }
    g.dims.has_m &= keeps_m;
    Ok(g)
}

/// Applies `edit` to remove positions from each path, and drops the parts that have too few positions left.
fn remove_vertices_with(shape: &mut Shape, edit: &dyn Fn(&mut Vec<Coord>)) {
    let shorten_path = |path: &mut Vec<Coord>, least| {
        edit(path);
        if path.len() < least {
            path.clear();
        }
    };
    match shape {
        Shape::Point(point) => {
            let mut path = Vec::from_iter(*point);
            edit(&mut path);
            *point = path.pop();
        }
        Shape::LineString(path) | Shape::CircularString(path) => shorten_path(path, 2),
        Shape::Triangle(ring) => shorten_path(ring, 4),
        Shape::Polygon(rings) => {
            rings.iter_mut().for_each(|ring| shorten_path(ring, 4));
            let has_shell = rings.first().is_some_and(|shell| !shell.is_empty());
            rings.retain(|ring| has_shell && !ring.is_empty());
        }
        Shape::Collection(Kind::CurvePolygon, rings) => {
            rings.iter_mut().for_each(|ring| remove_vertices_with(ring, edit));
            let is_ring = |ring: &Shape| ring.coords().count() > 2 + usize::from(!ring.has_arc());
            let has_shell = rings.first().is_some_and(is_ring);
            rings.retain(|ring| has_shell && is_ring(ring));
        }
        Shape::Collection(_, members) => members.retain_mut(|member| {
            remove_vertices_with(member, edit);
            !member.is_empty()
        }),
    }
}
