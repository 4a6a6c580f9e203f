//! Constructors, which build geometries from numbers and from simpler geometries.

use crate::boxes::Bounds;
use crate::calls::{Geometries, argument, collect_rows_transition, declare_aggregate, notice, postgis_error};
use crate::formats::is_closed;
use crate::model::{Coord, Dims, Geometry, Kind, Shape};
use crate::types::clamp_srid;
use crate::{gathered, scalar};
use redoubt_error::PgResult;
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::extension::IntoDatum;
use redoubt_functions::{CallContext, Datum, Env};

pub(crate) fn define_objects(x: &mut ExtensionDefinition) {
    const XY_ARGUMENTS: &str = "xcoordinate float8, ycoordinate float8";
    x.function("st_point(float8, float8) geometry", make_point::<false, false>);
    x.function("st_point(float8, float8, srid int4) geometry", make_point::<false, false>);
    x.function("st_makepoint(float8, float8) geometry", make_point::<false, false>);
    x.function("st_makepoint(float8, float8, float8) geometry", make_point::<true, false>);
    x.function("st_makepoint(float8, float8, float8, float8) geometry", make_point::<true, true>);
    x.function("st_makepointm(float8, float8, float8) geometry", make_point::<false, true>);
    x.function(
        &format!("st_pointz({XY_ARGUMENTS}, zcoordinate float8, srid int4 = 0) geometry"),
        make_point::<true, false>,
    );
    x.function(
        &format!("st_pointm({XY_ARGUMENTS}, mcoordinate float8, srid int4 = 0) geometry"),
        make_point::<false, true>,
    );
    x.function(
        &format!(
            "st_pointzm({XY_ARGUMENTS}, zcoordinate float8, mcoordinate float8, srid int4 = 0) geometry"
        ),
        make_point::<true, true>,
    );
    x.function(
        "st_makeenvelope(float8, float8, float8, float8, int4 = 0) geometry",
        scalar!(ctx, |left: f64, bottom: f64, right: f64, top: f64, srid: i32| {
            let shape = Bounds { min: Coord::xy(left, bottom), max: Coord::xy(right, top) }.to_polygon();
            Geometry { srid: clamp_srid(srid, ctx.env), dims: Dims::XY, shape }
        }),
    );
    x.function(
        "st_makeline(geom1 geometry, geom2 geometry) geometry",
        scalar!(ctx, |a: Geometry, b: Geometry| {
            if a.kind().max(b.kind()) > Kind::LineString {
                return Err(postgis_error("ST_MakeLine joins only points and linestrings"));
            }
            a.check_same_srid(&b, "LWGEOM_makeline")?;
            make_line(Geometries(vec![a, b]), ctx.env)
        }),
    );
    x.function(
        "st_makeline(geometry[]) geometry",
        scalar!(ctx, |parts: Geometries| make_line(parts, ctx.env)),
    );
    declare_aggregate(
        x,
        "st_makeline(geometry) geometry",
        ("pgis_makeline_transfn", collect_rows_transition),
        ("pgis_makeline_finalfn", gathered!(ctx, |rows| make_line(Geometries::from_rows(rows)?, ctx.env))),
    );
    x.function(
        "st_linefrommultipoint(geometry) geometry",
        scalar!(|g: Geometry| {
            if g.kind() != Kind::MultiPoint {
                return Err(postgis_error("ST_LineFromMultiPoint takes only a multipoint"));
            }
            g.with_shape(Shape::LineString(g.shape.coords().collect()))
        }),
    );
    x.function(
        "st_makepolygon(geometry) geometry",
        scalar!(|shell: Geometry| make_polygon(shell, Vec::new())),
    );
    x.function(
        "st_makepolygon(geometry, geometry[]) geometry",
        scalar!(|shell: Geometry, holes: Geometries| make_polygon(shell, holes.0)),
    );
    x.function(
        "st_polygon(geometry, int4) geometry",
        scalar!(ctx, |shell: Geometry, srid: i32| {
            make_polygon(Geometry { srid: clamp_srid(srid, ctx.env), ..shell }, Vec::new())
        }),
    );
}

/// Builds a point. The arguments are its ordinates, optionally followed by an SRID.
fn make_point<const Z: bool, const M: bool>(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let (dims, mut ordinates) = (Dims { has_z: Z, has_m: M }, [0.0; 4]);
    for (at, ordinate) in ordinates[..dims.count()].iter_mut().enumerate() {
        *ordinate = argument(args, at)?;
    }
    let srid = clamp_srid(argument::<Option<i32>>(args, dims.count())?.unwrap_or(0), ctx.env);
    Geometry { srid, dims, shape: Shape::Point(Some(Coord::from_ordinates(dims, ordinates))) }.into_datum()
}

fn make_line(Geometries(mut parts): Geometries, env: &dyn Env) -> PgResult<Option<Geometry>> {
    if parts.is_empty() {
        return Ok(None);
    }
    parts.retain(|part| matches!(part.kind(), Kind::Point | Kind::MultiPoint | Kind::LineString));
    let Some(first) = parts.first() else {
        notice(env, "ST_MakeLine was given nothing that it can join");
        return Ok(None);
    };
    let (mut path, mut dims) = (Vec::<Coord>::new(), first.dims);
    for part in &parts {
        first.check_same_srid(part, "ST_MakeLine")?;
        dims = dims.union(part.dims);
        let continues = part.kind() == Kind::LineString
            && path.last().zip(part.shape.coords().next()).is_some_and(|(end, start)| end.same_xy(start));
        path.extend(part.shape.coords().skip(usize::from(continues)));
    }
    Ok(Some(Geometry { srid: first.srid, dims, shape: Shape::LineString(path) }))
}

fn make_polygon(shell: Geometry, holes: Vec<Geometry>) -> PgResult<Geometry> {
    let (srid, dims) = (shell.srid, shell.dims);
    let ring = |(at, g): (usize, Geometry)| {
        let fault = match g.shape {
            Shape::LineString(_) if g.srid != srid => "has another SRID than the shell",
            Shape::LineString(_) if g.dims != dims => "differs from the shell in having Z or M",
            Shape::LineString(ring) if ring.len() < 4 => "has fewer than four points",
            Shape::LineString(ring) if is_closed(&ring) => return Ok(ring),
            Shape::LineString(_) => "does not end where it begins",
            _ => "is not a linestring",
        };
        Err(postgis_error(if at == 0 { format!("the shell {fault}") } else { format!("hole {at} {fault}") }))
    };
    Ok(Geometry {
        srid,
        dims,
        shape: Shape::Polygon(
            [shell].into_iter().chain(holes).enumerate().map(ring).collect::<PgResult<_>>()?,
        ),
    })
}
