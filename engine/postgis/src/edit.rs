//! Geometry editing functions. The ones in this file change each position independently.

mod affine;
pub(crate) mod collections;
mod order;
mod vertices;

use crate::calls::postgis_error;
use crate::model::{Coord, Dims, Geometry};
use crate::scalar;
use crate::types::{to_geography, with_valid_srid};
use redoubt_error::PgResult;
use redoubt_extensions::definition::ExtensionDefinition;

pub(crate) fn define_objects(x: &mut ExtensionDefinition) {
    x.function(
        "st_setsrid(geom geometry, srid int4) geometry",
        scalar!(ctx, |g: Geometry, srid: i32| with_valid_srid(Geometry { srid, ..g }, ctx.env)),
    );
    x.function(
        "st_setsrid(geog geography, srid int4) geography",
        scalar!(ctx, |g: Geometry, srid: i32| to_geography(Geometry { srid, ..g }, ctx.env)),
    );
    x.function("postgis_noop(geometry) geometry", scalar!(|g: Geometry| g));
    x.function("st_force2d(geometry) geometry", scalar!(|g: Geometry| force_dims(g, None, None)));
    for name in ["st_force3d", "st_force3dz"] {
        x.function(
            &format!("{name}(geom geometry, zvalue float8 = 0.0) geometry"),
            scalar!(|g: Geometry, z: f64| force_dims(g, Some(z), None)),
        );
    }
    x.function(
        "st_force3dm(geom geometry, mvalue float8 = 0.0) geometry",
        scalar!(|g: Geometry, m: f64| force_dims(g, None, Some(m))),
    );
    x.function(
        "st_force4d(geom geometry, zvalue float8 = 0.0, mvalue float8 = 0.0) geometry",
        scalar!(|g: Geometry, z: f64, m: f64| force_dims(g, Some(z), Some(m))),
    );
    x.function("st_flipcoordinates(geometry) geometry", scalar!(|g: Geometry| swap_ordinates(g, "xy")));
    x.function(
        "st_swapordinates(geom geometry, ords cstring) geometry",
        scalar!(|g: Geometry, names: &str| swap_ordinates(g, names)),
    );
    x.function(
        "st_shiftlongitude(geometry) geometry",
        scalar!(|g: Geometry| {
            if g.shape.has_arc() {
                return Err(postgis_error(format!(
                    "ST_ShiftLongitude cannot move the arcs of a {}",
                    g.kind().name()
                )));
            }
            map_coords(g, |at| match at.x {
                x if x < 0.0 => Coord { x: x + 360.0, ..at },
                x if x > 180.0 => Coord { x: x - 360.0, ..at },
                _ => at,
            })
        }),
    );
    x.function("st_quantizecoordinates(g geometry, prec_x int4, prec_y int4 = NULL, prec_z int4 = NULL, prec_m int4 = NULL) geometry",
        scalar!(|g: Option<Geometry>, x: Option<i32>, y: Option<i32>, z: Option<i32>, m: Option<i32>| {
            let x = x.ok_or_else(|| postgis_error("Must specify precision"))?;
            let decimals = Coord::from_ordinates(Dims::XYZM, [None, y, z, m].map(|own| own.unwrap_or(x).into()));
            g.map(|g| map_coords(g, |at| at.zip_with(decimals, quantize)))
        })).mark_called_on_null_input();
    affine::define_objects(x);
    collections::define_objects(x);
    order::define_objects(x);
    vertices::define_objects(x);
}

fn map_coords(mut g: Geometry, to: impl Fn(Coord) -> Coord) -> Geometry {
    g.shape.edit_coords(|at| *at = to(*at));
    g
}

/// Gives the geometry a Z ordinate if `z` is set and an M ordinate if `m` is set, and otherwise removes that ordinate.
/// A newly added ordinate gets the value of `z` or `m`.
fn force_dims(mut g: Geometry, z: Option<f64>, m: Option<f64>) -> Geometry {
    let (had, dims) = (g.dims, Dims { has_z: z.is_some(), has_m: m.is_some() });
    if dims != had {
        collections::clear_empty_collections(&mut g.shape);
    }
    map_coords(Geometry { dims, ..g }, |at| Coord {
        z: z.filter(|_| !had.has_z).unwrap_or(at.z),
        m: m.filter(|_| !had.has_m).unwrap_or(at.m),
        ..at
    })
}

fn swap_ordinates(g: Geometry, names: &str) -> PgResult<Geometry> {
    let &[first, second] = names.as_bytes() else {
        return Err(postgis_error(format!(
            "Invalid ordinate specification. Need two letters from the set (x,y,z,m). Got '{names}'"
        )));
    };
    let axis = |letter: char| {
        "xyzm"
            .find(letter.to_ascii_lowercase())
            .ok_or_else(|| postgis_error(format!("Invalid ordinate name '{letter}'. Expected x,y,z or m")))
    };
    let axes = [axis(first.into())?, axis(second.into())?];
    for (axis, is_there, name) in [(3, g.dims.has_m, "an M"), (2, g.dims.has_z, "a Z")] {
        if axes.contains(&axis) && !is_there {
            return Err(postgis_error(format!("Geometry does not have {name} ordinate")));
        }
    }
    Ok(map_coords(g, |at| {
        let mut ordinates = [at.x, at.y, at.z, at.m];
        ordinates.swap(axes[0], axes[1]);
        Coord::from_ordinates(Dims::XYZM, ordinates)
    }))
}

/// Clears the mantissa bits that are not needed for `decimals` decimal places.
fn quantize(value: f64, decimals: f64) -> f64 {
    if !value.is_normal() {
        return value;
    }
    let digits = (1.0 + value.abs().log10()).trunc() + decimals;
    let kept_bits = (digits * std::f64::consts::LOG2_10).ceil().clamp(1.0, 52.0) as u32;
    f64::from_bits(value.to_bits() & u64::MAX << (52 - kept_bits))
}
