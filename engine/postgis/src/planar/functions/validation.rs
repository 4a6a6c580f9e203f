//! `ST_IsValid`, `ST_IsSimple`, `ST_MakeValid` and related functions.

use crate::calls::{notice, postgis_error, result_row};
use crate::model::{Geometry, Kind, Shape};
use crate::planar::convert::{
    KIND_BY_DIMENSION, dimension, expect_line, linearize_if_curved, point_shape, result_2d,
    result_with_input_z, simplest_shape,
};
use crate::planar::hulls::distinct_vertices;
use crate::planar::is_coordinate_in_range;
use crate::planar::parts::PlanarParts;
use crate::planar::repair::{position_if_single_point, repair_by_linework, repair_by_structure};
use crate::planar::segments::without_repeated_points;
use crate::planar::simplify::map_paths;
use crate::planar::validity::{Violation, are_simple, find_violation};
use crate::scalar;
use redoubt_error::PgResult;
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::Datum;
use redoubt_functions::extension::IntoDatum;

const VALID_MESSAGE: &str = "Valid Geometry";
/// The `ST_IsValid` flag that lets a ring touch itself to form a hole, as ESRI's validity model does.
const ALLOW_INVERTED_RINGS: i32 = 1;

pub fn define_objects(x: &mut ExtensionDefinition) {
    x.composite_type("valid_detail".into(), "valid bool, reason varchar, location geometry");
    x.function(
        "st_isvalid(geometry) bool",
        scalar!(ctx, |g: Geometry| {
            let found = invalid_reason_and_location(&g, 0)?;
            let report = |(reason, at)| format!("{reason} around ({})", format_location(&at, 17));
            found.map(|found| notice(ctx.env, report(found))).is_none()
        }),
    );
    x.function(
        "st_isvalid(geometry, int4) bool",
        scalar!(|g: Geometry, flags: i32| check_validity(&g.shape, flags)?.is_none()),
    );
    x.function(
        "st_isvalidreason(geometry) text",
        scalar!(|g: Geometry| invalid_reason_and_location(&g, 0)?
            .map_or(VALID_MESSAGE.into(), |(reason, at)| format!("{reason}[{}]", format_location(&at, 15)))),
    );
    x.function(
        "st_isvalidreason(geometry, int4) text",
        scalar!(
            |g: Geometry, flags: i32| check_validity(&g.shape, flags)?.map_or(VALID_MESSAGE, |found| found.0)
        ),
    );
    x.function(
        "st_isvaliddetail(geom geometry, flags int4 = 0) valid_detail",
        scalar!(ctx, |g: Geometry, flags: i32| {
            let (reason, at) = invalid_reason_and_location(&g, flags)?.unzip();
            result_row(ctx, vec![Datum::Bool(reason.is_none()), reason.into_datum()?, at.into_datum()?])
        }),
    );
    x.function("st_issimple(geometry) bool", scalar!(|g: Geometry| is_simple(&g.shape)));
    x.function("st_isring(geometry) bool", scalar!(|g: Geometry| !g.is_empty() && is_ring(&g)?));
    for arguments in ["geometry", "geom geometry, params text"] {
        x.function(
            &format!("st_makevalid({arguments}) geometry"),
            scalar!(|g: Geometry, options: Option<&str>| make_valid(
                g,
                parse_repair_options(options.unwrap_or(""))?
            )),
        );
    }
}

/// Formats the ordinates of a location with `digits` significant digits.
fn format_location(at: &Geometry, digits: usize) -> String {
    let text = |value: f64| {
        let decimals = (digits as f64 - 1.0 - value.abs().log10().floor()).clamp(1.0, 340.0) as usize;
        format!("{value:.decimals$}").trim_end_matches('0').trim_end_matches('.').to_lowercase()
    };
    Vec::from_iter(at.shape.coords().flat_map(|own| own.ordinates(at.dims)).map(text)).join(" ")
}

/// Returns the reason why a geometry is invalid, and the location. The location is a point with the geometry's Z, but
/// without its SRID.
fn invalid_reason_and_location(g: &Geometry, flags: i32) -> PgResult<Option<(&'static str, Geometry)>> {
    let Some((reason, at)) = check_validity(&g.shape, flags)? else { return Ok(None) };
    let place = match g.shape.coords().all(|own| is_coordinate_in_range(own.into())) {
        true => Geometry { srid: 0, ..result_with_input_z(&[g], point_shape(at))? },
        false => result_2d(0, point_shape(at)),
    };
    Ok(Some((reason, place)))
}

fn check_validity(shape: &Shape, flags: i32) -> PgResult<Option<Violation>> {
    if let Shape::Collection(Kind::GeometryCollection | Kind::Tin | Kind::PolyhedralSurface, members) = shape
    {
        return members.iter().find_map(|member| check_validity(member, flags).transpose()).transpose();
    }
    if let Some(at) = shape.coords().find(|at| !(at.x.is_finite() && at.y.is_finite())) {
        return Ok(Some(("Invalid Coordinate", at.into())));
    }
    let mut rings = shape.leaves().filter(|leaf| leaf.kind() == Kind::Polygon).flat_map(Shape::paths);
    if let Some(open) = rings.find(|ring| matches!(ring, [first, .., last] if !first.same_xy(*last))) {
        return Ok(Some(("Ring does not end where it begins", open[0].into())));
    }
    find_violation(&PlanarParts::from_shape(shape)?, flags & ALLOW_INVERTED_RINGS != 0)
}

fn is_simple(shape: &Shape) -> PgResult<bool> {
    if let Shape::Collection(Kind::GeometryCollection, members) = shape {
        return members.iter().try_fold(true, |so_far, member| Ok(so_far && is_simple(member)?));
    }
    let parts = PlanarParts::from_shape(shape)?;
    match parts.dimension() {
        Some(0) => Ok(distinct_vertices(&parts).len() == parts.points.len()),
        Some(1) => are_simple(&parts.lines),
        _ => {
            parts.rings().try_fold(true, |so_far, ring| Ok(so_far && are_simple(std::slice::from_ref(ring))?))
        }
    }
}

fn is_ring(g: &Geometry) -> PgResult<bool> {
    let line = g.with_shape(linearize_if_curved(&g.shape)?.into_owned());
    let path = expect_line(&line, "ST_IsRing takes only a single line")?;
    Ok(path[0].same_xy(path[path.len() - 1]) && is_simple(&line.shape)?)
}

#[derive(Clone, Copy)]
struct RepairOptions {
    uses_structure_method: bool,
    keep_collapsed: bool,
}

fn parse_repair_options(options: &str) -> PgResult<RepairOptions> {
    let (mut uses_structure_method, mut keep_collapsed) = (false, false);
    for option in options.to_lowercase().split_whitespace() {
        match option.split_once('=') {
            Some(("method", value @ ("linework" | "structure"))) => {
                uses_structure_method = value == "structure"
            }
            Some(("keepcollapsed", value @ ("true" | "false"))) => keep_collapsed = value == "true",
            _ => {
                return Err(postgis_error(format!("ST_MakeValid has no option \"{option}\"")).hint(
                    "Use method=linework, method=structure, keepcollapsed=true or keepcollapsed=false.",
                ));
            }
        }
    }
    Ok(RepairOptions { uses_structure_method, keep_collapsed: keep_collapsed || !uses_structure_method })
}

fn make_valid(g: Geometry, method: RepairOptions) -> PgResult<Geometry> {
    if check_validity(&g.shape, 0)?.is_none() {
        return Ok(g);
    }
    let mut finite = map_paths(&g.shape, &mut |path, _| {
        Ok(path.iter().copied().filter(|at| is_coordinate_in_range((*at).into())).collect())
    })?;
    finite.edit_leaves(&mut |leaf| {
        if let Shape::Point(at) = leaf {
            *at = at.filter(|at| is_coordinate_in_range((*at).into()));
        }
    });
    let valid = repair(&finite, method)?;
    result_with_input_z(&[&g.with_shape(finite)], valid)
}

fn repair(shape: &Shape, method: RepairOptions) -> PgResult<Shape> {
    if let Shape::Collection(Kind::GeometryCollection, members) = shape {
        let members = members.iter().map(|member| repair(member, method));
        return Ok(Shape::Collection(Kind::GeometryCollection, members.collect::<PgResult<_>>()?));
    }
    if dimension(shape) == Some(0) {
        return Ok(shape.clone());
    }
    let mut parts = PlanarParts::from_shape(shape)?;
    if find_violation(&parts, false)?.is_some() {
        parts = match (parts.polygons.is_empty(), method.uses_structure_method) {
            (true, _) => PlanarParts {
                points: parts
                    .lines
                    .iter()
                    .filter_map(position_if_single_point)
                    .filter(|_| method.keep_collapsed)
                    .collect(),
                lines: parts
                    .lines
                    .iter()
                    .map(without_repeated_points)
                    .filter(|line| line.0.len() > 1)
                    .collect(),
                polygons: Vec::new(),
            },
            (false, true) => repair_by_structure(&parts.polygons, method.keep_collapsed)?,
            (false, false) => repair_by_linework(&parts)?,
        };
    }
    let order = if dimension(shape) == Some(2) { [2, 1, 0] } else { [0, 1, 2] };
    let groups = order.map(|dimension| {
        parts.clone().filter_by_dimension(dimension).to_shape_or_empty(KIND_BY_DIMENSION[dimension])
    });
    let valid = simplest_shape(groups.into_iter().filter(|group| !group.is_empty()).collect(), shape.kind());
    let stays_multi = matches!(shape, Shape::Collection(..)) && KIND_BY_DIMENSION.contains(&valid.kind());
    Ok(if stays_multi { Shape::collection_from_members(vec![valid]) } else { valid })
}
