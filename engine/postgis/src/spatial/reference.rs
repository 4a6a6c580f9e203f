//! `spatial_ref_sys` and ST_Transform. Each row of the table is read at most once per statement.

use super::SHAPE_FUNCTION_COST;
use super::epsg;
use super::system::ReferenceSystem;
use crate::calls::{catch_unwind_as_error, postgis_error};
use crate::model::{Geometry, WGS84_SRID};
use crate::scalar;
use redoubt_error::PgResult;
use redoubt_extensions::calls::{build_record, build_rows};
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::extension::{arg, cached_for_statement};
use redoubt_functions::{CallContext, Datum, Env, RegKind, Rows, ScalarFn};
use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

/// The maximum number of cached PROJ strings. A limit is needed because every row of a query may supply a different
/// one.
const MAX_CACHED_PROJ_STRINGS: usize = 64;
/// The legacy SRID of Web Mercator, which PostGIS also includes, under a different authority.
const LEGACY_WEB_MERCATOR_SRID: i32 = 900_913;

struct SpatialRefRow {
    authority: Option<(String, i32)>,
    proj: Option<String>,
    wkt: Option<String>,
    system: OnceCell<PgResult<Rc<ReferenceSystem>>>,
}

#[derive(Default)]
struct SpatialRefCache {
    rows_by_srid: RefCell<BTreeMap<i32, Rc<SpatialRefRow>>>,
    systems_by_proj_string: RefCell<BTreeMap<String, Rc<ReferenceSystem>>>,
}

pub fn define_objects(x: &mut ExtensionDefinition) {
    x.function(
        "st_transform(geometry, int4) geometry",
        scalar!(ctx, |g: Geometry, srid: i32| transform(ctx.env, g, srid)),
    )
    .cost(SHAPE_FUNCTION_COST);
    x.function(
        "st_transform(geom geometry, to_proj text) geometry",
        scalar!(ctx, |g: Geometry, to: &str| transform_between(
            ctx.env,
            [source_system(ctx.env, &g)?, system_from_proj_string(ctx.env, to)?],
            g,
            0
        )),
    )
    .cost(SHAPE_FUNCTION_COST);
    x.function(
        "st_transform(geom geometry, from_proj text, to_srid int4) geometry",
        scalar!(ctx, |g: Geometry, from: &str, srid: i32| transform_between(
            ctx.env,
            [system_from_proj_string(ctx.env, from)?, system_for_srid(ctx.env, srid)?],
            g,
            srid
        )),
    )
    .cost(SHAPE_FUNCTION_COST);
    let by_texts: ScalarFn = scalar!(ctx, |g: Geometry, from: &str, to: &str, srid: Option<i32>| {
        transform_between(
            ctx.env,
            [system_from_proj_string(ctx.env, from)?, system_from_proj_string(ctx.env, to)?],
            g,
            srid.unwrap_or(0),
        )
    });
    x.function("st_transform(geom geometry, from_proj text, to_proj text) geometry", by_texts)
        .cost(SHAPE_FUNCTION_COST);
    x.function("postgis_transform_geometry(geom geometry, text, text, int4) geometry", by_texts)
        .cost(SHAPE_FUNCTION_COST);
    x.function(
        "get_proj4_from_srid(int4) text",
        scalar!(ctx, |srid: i32| cached_spatial_ref_row(ctx.env, srid)?.and_then(|row| row.proj.clone())),
    );
    x.set_returning_function(
        "_postgis_built_in_systems(out srid int4, out auth_name text, out auth_srid int4, out srtext text, out proj4text text) setof record",
        built_in_systems,
    );
    x.function(
        "_postgis_is_built_in(text, int4) bool",
        scalar!(|authority: &str, code: i32| epsg::find_system(authority, code).is_some()),
    );
    x.function("_postgis_dump_condition() text", scalar!(|| user_defined_rows_condition()));
    x.scripts.insert(0, include_str!("spatial_ref_sys.sql"));
}

/// Whether a reference system uses longitude and latitude.
pub fn is_geographic(env: &dyn Env, srid: i32) -> PgResult<bool> {
    Ok(srid == WGS84_SRID || system_for_srid(env, srid)?.is_geographic())
}

/// Whether a reference system's first axis is latitude or northing. Such a system's definition in WKT version 1 usually
/// does not list its axes.
pub fn is_north_first(env: &dyn Env, srid: i32) -> PgResult<bool> {
    let row = cached_spatial_ref_row(env, srid)?;
    let Some(wkt) = row.as_ref().and_then(|row| row.wkt.as_ref()).filter(|wkt| !wkt.is_empty()) else {
        return is_geographic(env, srid);
    };
    let own = ["PROJECTION[", "CONVERSION["]
        .iter()
        .find_map(|word| wkt.split_once(word))
        .map_or(wkt.as_str(), |(_, own)| own);
    let Some((_, axis)) = own.split_once("AXIS[\"") else { return Ok(true) };
    let axis = axis.to_lowercase();
    let (name, direction) = axis.split_once("\",").unwrap_or_default();
    // In a polar projection both axes point north or both point south, so the direction alone is not enough.
    Ok(name.starts_with("lat")
        || name.starts_with("northing")
        || (direction.trim_start().starts_with("north") && !name.starts_with(['e', '('])))
}

/// Returns the authority that defined a reference system, and the system's code in that authority.
pub fn authority_and_code(env: &dyn Env, srid: i32) -> PgResult<Option<(String, i32)>> {
    Ok(cached_spatial_ref_row(env, srid)?.and_then(|row| row.authority.clone()))
}

/// Looks up an SRID by authority and code. This is the inverse of [`authority_and_code`].
pub fn srid_for_authority_code(env: &dyn Env, name: &str, code: i32) -> PgResult<Option<i32>> {
    if authority_and_code(env, code)? == Some((name.into(), code)) {
        return Ok(Some(code));
    }
    let rows = query_spatial_ref_sys(env, "auth_srid", code)?;
    rows.iter().find(|row| row[0].as_str().is_ok_and(|own| own == name)).map(|row| arg(row, 4)).transpose()
}

/// Implements ST_Transform.
pub fn transform(env: &dyn Env, geometry: Geometry, srid: i32) -> PgResult<Geometry> {
    match srid {
        0 => Err(postgis_error("cannot transform to the unknown system, SRID 0")),
        _ if srid == geometry.srid => Ok(geometry),
        _ => transform_between(
            env,
            [source_system(env, &geometry)?, system_for_srid(env, srid)?],
            geometry,
            srid,
        ),
    }
}

/// Returns the reference system for an SRID. It uses the built-in definition if the authority's code is known, and
/// otherwise the row's PROJ string or WKT.
pub fn system_for_srid(env: &dyn Env, srid: i32) -> PgResult<Rc<ReferenceSystem>> {
    let row = cached_spatial_ref_row(env, srid)?
        .ok_or_else(|| postgis_error(format!("Cannot find SRID ({srid}) in spatial_ref_sys")))?;
    let make = || match row
        .authority
        .as_ref()
        .and_then(|(authority, code)| epsg::find_system(authority, *code))
    {
        Some(entry) => ReferenceSystem::from_entry(entry),
        None => ReferenceSystem::parse(
            row.proj.iter().chain(&row.wkt).find(|text| !text.trim().is_empty()).map_or("", String::as_str),
        ),
    };
    row.system.get_or_init(|| catch_unwind_as_error(make).map(Rc::new)).clone()
}

fn source_system(env: &dyn Env, geometry: &Geometry) -> PgResult<Rc<ReferenceSystem>> {
    if geometry.srid == 0 {
        Err(postgis_error("ST_Transform: Input geometry has unknown (0) SRID"))
    } else {
        system_for_srid(env, geometry.srid)
    }
}

fn transform_between(
    env: &dyn Env,
    [from, to]: [Rc<ReferenceSystem>; 2],
    geometry: Geometry,
    srid: i32,
) -> PgResult<Geometry> {
    from.transform(env, Geometry { srid, ..geometry }, &to)
}

fn system_from_proj_string(env: &dyn Env, text: &str) -> PgResult<Rc<ReferenceSystem>> {
    let known = cached_for_statement::<SpatialRefCache>(env);
    let mut texts = known.systems_by_proj_string.borrow_mut();
    if !texts.contains_key(text) {
        if texts.len() == MAX_CACHED_PROJ_STRINGS {
            texts.clear();
        }
        texts.insert(text.into(), ReferenceSystem::parse(text)?.into());
    }
    Ok(texts[text].clone())
}

fn cached_spatial_ref_row(env: &dyn Env, srid: i32) -> PgResult<Option<Rc<SpatialRefRow>>> {
    let known = cached_for_statement::<SpatialRefCache>(env);
    if let Some(row) = known.rows_by_srid.borrow().get(&srid) {
        return Ok(Some(row.clone()));
    }
    let Some(values) = query_spatial_ref_sys(env, "srid", srid)?.pop() else { return Ok(None) };
    let text = |at| arg::<Option<&str>>(&values, at).map(|text| text.map(String::from));
    let row = Rc::new(SpatialRefRow {
        authority: text(0)?.zip(arg(&values, 1)?),
        proj: text(2)?,
        wkt: text(3)?,
        system: OnceCell::new(),
    });
    known.rows_by_srid.borrow_mut().insert(srid, row.clone());
    Ok(Some(row))
}

fn query_spatial_ref_sys(env: &dyn Env, column: &str, value: i32) -> PgResult<Vec<Vec<Datum>>> {
    let schema = env
        .extension_schema(crate::EXTENSION.name)?
        .ok_or_else(|| postgis_error("spatial_ref_sys cannot be read here"))?;
    // A query must run on behalf of some function. A type's input routine has no calling function, so use one of the
    // extension's.
    let function_oid =
        env.reg_lookup(RegKind::Procedure, &format!("{schema}.get_proj4_from_srid(integer)"))?.unwrap_or(0);
    let query = format!(
        "SELECT auth_name, auth_srid, proj4text, srtext, srid FROM {schema}.spatial_ref_sys \
         WHERE {column} OPERATOR(pg_catalog.=) '{value}'"
    );
    Ok(env.run_select(&CallContext { function_oid, ..CallContext::new(env) }, &query)?.1)
}

/// Returns the WHERE clause that selects the rows of `spatial_ref_sys` that are not built in. It calls no
/// Redoubt-specific functions, because it also runs on real PostGIS when an imported database is replicated back to its
/// source.
fn user_defined_rows_condition() -> String {
    let codes = Vec::from_iter(epsg::SYSTEMS_BY_SRID.keys().copied());
    let bounds = Vec::from_iter(
        codes.chunk_by(|a, b| a + 1 == *b).map(|run| format!("{},{}", run[0], run[run.len() - 1] + 1)),
    )
    .join(",");
    format!(
        "WHERE srid <> {LEGACY_WEB_MERCATOR_SRID} AND (auth_name IN ('EPSG', 'ESRI') AND auth_srid = srid \
         AND width_bucket(srid, '{{{bounds}}}'::integer[]) % 2 = 1) IS NOT TRUE"
    )
}

fn built_in_systems(ctx: &CallContext<'_>, _: &[Datum]) -> PgResult<Rows> {
    let desc = ctx.result_desc.ok_or_else(|| postgis_error("this function can be called only in FROM"))?;
    build_rows(epsg::spatial_ref_sys_rows().into_iter().map(|(srid, authority, code, wkt, proj)| {
        build_record(
            ctx.result_type,
            desc,
            vec![
                Datum::Int4(srid),
                Datum::text(authority),
                Datum::Int4(code),
                Datum::text(wkt),
                Datum::text(proj),
            ],
        )
    }))
}
