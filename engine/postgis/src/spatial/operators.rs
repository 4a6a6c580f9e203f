//! The bounding box operators and the distance operators.

use super::COST;
use super::extent::Extent;
use crate::calls::guard;
use crate::model::Geometry;
use crate::planar::measure_near;
use crate::scalar;
use redoubt_error::PgResult;
use redoubt_extensions::calls::call;
use redoubt_extensions::definition::Definition;
use redoubt_functions::extension::{FromDatum, arg};
use redoubt_functions::{CallContext, Datum, ScalarFn};

pub const LEFT: i16 = 1;
pub const OVER_LEFT: i16 = 2;
pub const OVERLAPS: i16 = 3;
pub const OVER_RIGHT: i16 = 4;
pub const RIGHT: i16 = 5;
pub const SAME: i16 = 6;
pub const CONTAINS: i16 = 7;
pub const WITHIN: i16 = 8;
pub const OVER_BELOW: i16 = 9;
pub const BELOW: i16 = 10;
pub const ABOVE: i16 = 11;
pub const OVER_ABOVE: i16 = 12;

/// An operator that compares the bounding boxes of two geometries.
pub struct BoxOperator {
    pub axes: usize,
    pub strategy: i16,
    pub name: &'static str,
    commutator: &'static str,
    function: &'static str,
    code: ScalarFn,
}

pub const BOX_OPERATORS: [BoxOperator; 20] = [
    operator::<2, LEFT>("left", "<<", ">>"),
    operator::<2, OVER_LEFT>("overleft", "&<", ""),
    operator::<2, OVERLAPS>("overlaps", "&&", "&&"),
    operator::<2, OVER_RIGHT>("overright", "&>", ""),
    operator::<2, RIGHT>("right", ">>", "<<"),
    operator::<2, SAME>("same", "~=", "~="),
    operator::<2, CONTAINS>("contains", "~", "@"),
    operator::<2, WITHIN>("within", "@", "~"),
    operator::<2, OVER_BELOW>("overbelow", "&<|", ""),
    operator::<2, BELOW>("below", "<<|", "|>>"),
    operator::<2, ABOVE>("above", "|>>", "<<|"),
    operator::<2, OVER_ABOVE>("overabove", "|&>", ""),
    operator::<3, OVERLAPS>("overlaps_3d", "&/&", "&/&"),
    operator::<3, SAME>("same_3d", "~==", "~=="),
    operator::<3, CONTAINS>("contains_3d", "@>>", "<<@"),
    operator::<3, WITHIN>("contained_3d", "<<@", "@>>"),
    operator::<4, OVERLAPS>("overlaps_nd", "&&&", "&&&"),
    operator::<4, SAME>("same_nd", "~~=", "~~="),
    operator::<4, CONTAINS>("contains_nd", "~~", "@@"),
    operator::<4, WITHIN>("within_nd", "@@", "~~"),
];

const PLANAR_DISTANCE: &str = "postgis:st_distance(geometry,geometry)";

pub fn define(x: &mut Definition) {
    for BoxOperator { strategy, name, commutator, function, code, .. } in BOX_OPERATORS {
        let estimator = if matches!(strategy, OVERLAPS | SAME..=WITHIN) { "geometry_" } else { "position" };
        x.function(&format!("geometry_{function}(geom1 geometry, geom2 geometry) bool"), code)
            .comparison(name, commutator, "", estimator);
    }
    let mut distance = |function: &str, name, cost, code| {
        let signature = format!("geometry_distance_{function}(geom1 geometry, geom2 geometry) float8");
        x.function(&signature, code).cost(cost).operator_with_commutator(name, name);
    };
    distance("centroid", "<->", COST, |ctx, args| call(ctx, PLANAR_DISTANCE, args));
    distance(
        "box",
        "<#>",
        1.0,
        scalar!(|a: &Datum, b: &Datum| Extent::<2>::from_geometry(a)?.distance(Extent::from_geometry(b)?, 2)),
    );
    distance("centroid_nd", "<<->>", COST, |ctx, args| guard(|| distance_nd(ctx, args)));
    distance("cpa", "|=|", COST, |ctx, args| call(ctx, "postgis:st_distancecpa(geometry,geometry)", args));
}

/// Evaluates the bounding box operator with the given strategy number on `a` and `b`.
pub fn box_operator_holds<const N: usize>(a: Extent<N>, strategy: i16, b: Extent<N>) -> bool {
    let axis = usize::from(strategy >= OVER_BELOW);
    let ([low, high], [other_low, other_high]) = (a.0[axis], b.0[axis]);
    match strategy {
        SAME => a.is_same(b),
        _ if a.is_empty() || b.is_empty() => false,
        LEFT | BELOW => high < other_low,
        OVER_LEFT | OVER_BELOW => high <= other_high,
        OVER_RIGHT | OVER_ABOVE => low >= other_low,
        RIGHT | ABOVE => low > other_high,
        CONTAINS => a.contains(b),
        WITHIN => b.contains(a),
        _ => a.overlaps(b),
    }
}

/// Whether a bounding box operator could be true for `b` and some box contained in `around`. See
/// [`evaluate_box_operator`].
pub fn may_hold_inside<const N: usize>(around: Extent<N>, strategy: i16, b: Extent<N>) -> bool {
    let opposite = match strategy {
        LEFT => OVER_RIGHT,
        OVER_LEFT => RIGHT,
        OVER_RIGHT => LEFT,
        RIGHT => OVER_LEFT,
        BELOW => OVER_ABOVE,
        OVER_BELOW => ABOVE,
        OVER_ABOVE => BELOW,
        ABOVE => OVER_BELOW,
        SAME if b.is_empty() => return true,
        SAME | CONTAINS => return around.contains(b),
        _ => return around.overlaps(b),
    };
    !box_operator_holds(around, opposite, b)
}

const fn operator<const N: usize, const STRATEGY: i16>(
    function: &'static str,
    name: &'static str,
    commutator: &'static str,
) -> BoxOperator {
    let code: ScalarFn = scalar!(|a: &Datum, b: &Datum| box_operator_holds(
        Extent::<N>::from_geometry(a)?,
        STRATEGY,
        Extent::from_geometry(b)?
    ));
    BoxOperator { axes: N, strategy: STRATEGY, name, commutator, function, code }
}

/// Implements the n-dimensional distance, over the ordinates that both geometries have. M is compared at the points
/// that are closest in the other ordinates.
fn distance_nd(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let (a, b): (Geometry, Geometry) = (arg(args, 0)?, arg(args, 1)?);
    let has_z = a.dims.z && b.dims.z;
    let (distance, line) = match has_z {
        true => ("postgis:st_3ddistance(geometry,geometry)", "postgis:st_3dshortestline(geometry,geometry)"),
        false => (PLANAR_DISTANCE, "postgis:st_shortestline(geometry,geometry)"),
    };
    let in_space = call(ctx, distance, args)?;
    if in_space.is_null() || !(a.dims.m && b.dims.m) {
        return Ok(in_space);
    }
    let line = Geometry::from_datum(&call(ctx, line, args)?)?;
    let measures = [a.shape, b.shape].into_iter().zip(line.shape.coords()).map(|(mut shape, end)| {
        if !has_z {
            shape.edit_coords(|at| at.z = 0.0);
        }
        measure_near(&shape, end)
    });
    Ok(Datum::Float8(f64::from_datum(&in_space)?.hypot(measures.reduce(|a, b| a - b).unwrap_or(0.0))))
}
