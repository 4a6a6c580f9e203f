//! The bounding box operators and the distance operators.

use super::SHAPE_FUNCTION_COST;
use super::extent::Extent;
use crate::boxes::Bounds;
use crate::calls::catch_unwind_as_error;
use crate::model::{Geometry, Kind, Shape};
use crate::planar::{nearest_m_value, pair_distance_3d};
use crate::scalar;
use redoubt_error::PgResult;
use redoubt_extensions::calls::call_built_in;
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::extension::{FromDatum, arg};
use redoubt_functions::{CallContext, Datum, ScalarFn};

pub const LEFT_STRATEGY: i16 = 1;
pub const OVER_LEFT_STRATEGY: i16 = 2;
pub const OVERLAPS_STRATEGY: i16 = 3;
pub const OVER_RIGHT_STRATEGY: i16 = 4;
pub const RIGHT_STRATEGY: i16 = 5;
pub const SAME_STRATEGY: i16 = 6;
pub const CONTAINS_STRATEGY: i16 = 7;
pub const WITHIN_STRATEGY: i16 = 8;
pub const OVER_BELOW_STRATEGY: i16 = 9;
pub const BELOW_STRATEGY: i16 = 10;
pub const ABOVE_STRATEGY: i16 = 11;
pub const OVER_ABOVE_STRATEGY: i16 = 12;

/// An operator that compares the bounding boxes of two geometries.
pub struct BoxOperator {
    pub axis_count: usize,
    pub strategy: i16,
    pub name: &'static str,
    commutator: &'static str,
    function: &'static str,
    implementation: ScalarFn,
}

pub const BOX_OPERATORS: [BoxOperator; 20] = [
    box_operator::<2, LEFT_STRATEGY>("left", "<<", ">>"),
    box_operator::<2, OVER_LEFT_STRATEGY>("overleft", "&<", ""),
    box_operator::<2, OVERLAPS_STRATEGY>("overlaps", "&&", "&&"),
    box_operator::<2, OVER_RIGHT_STRATEGY>("overright", "&>", ""),
    box_operator::<2, RIGHT_STRATEGY>("right", ">>", "<<"),
    box_operator::<2, SAME_STRATEGY>("same", "~=", "~="),
    box_operator::<2, CONTAINS_STRATEGY>("contains", "~", "@"),
    box_operator::<2, WITHIN_STRATEGY>("within", "@", "~"),
    box_operator::<2, OVER_BELOW_STRATEGY>("overbelow", "&<|", ""),
    box_operator::<2, BELOW_STRATEGY>("below", "<<|", "|>>"),
    box_operator::<2, ABOVE_STRATEGY>("above", "|>>", "<<|"),
    box_operator::<2, OVER_ABOVE_STRATEGY>("overabove", "|&>", ""),
    box_operator::<3, OVERLAPS_STRATEGY>("overlaps_3d", "&/&", "&/&"),
    box_operator::<3, SAME_STRATEGY>("same_3d", "~==", "~=="),
    box_operator::<3, CONTAINS_STRATEGY>("contains_3d", "@>>", "<<@"),
    box_operator::<3, WITHIN_STRATEGY>("contained_3d", "<<@", "@>>"),
    box_operator::<4, OVERLAPS_STRATEGY>("overlaps_nd", "&&&", "&&&"),
    box_operator::<4, SAME_STRATEGY>("same_nd", "~~=", "~~="),
    box_operator::<4, CONTAINS_STRATEGY>("contains_nd", "~~", "@@"),
    box_operator::<4, WITHIN_STRATEGY>("within_nd", "@@", "~~"),
];

const PLANAR_DISTANCE_SYMBOL: &str = "postgis:st_distance(geometry,geometry)";

pub fn define_objects(x: &mut ExtensionDefinition) {
    for BoxOperator { strategy, name, commutator, function, implementation, .. } in BOX_OPERATORS {
        let estimator = if matches!(strategy, OVERLAPS_STRATEGY | SAME_STRATEGY..=WITHIN_STRATEGY) {
            "geometry_"
        } else {
            "position"
        };
        x.function(&format!("geometry_{function}(geom1 geometry, geom2 geometry) bool"), implementation)
            .comparison_operator(name, commutator, "", estimator);
    }
    let mut distance = |function: &str, name, cost, code| {
        let signature = format!("geometry_distance_{function}(geom1 geometry, geom2 geometry) float8");
        x.function(&signature, code).cost(cost).operator_with_commutator(name, name);
    };
    distance("centroid", "<->", SHAPE_FUNCTION_COST, |ctx, args| {
        call_built_in(ctx, PLANAR_DISTANCE_SYMBOL, args)
    });
    distance(
        "box",
        "<#>",
        1.0,
        scalar!(|a: &Datum, b: &Datum| Extent::<2>::from_geometry(a)?.distance(Extent::from_geometry(b)?, 2)),
    );
    distance("centroid_nd", "<<->>", SHAPE_FUNCTION_COST, |ctx, args| {
        catch_unwind_as_error(|| distance_nd(ctx, args))
    });
    distance("cpa", "|=|", SHAPE_FUNCTION_COST, |ctx, args| {
        call_built_in(ctx, "postgis:st_distancecpa(geometry,geometry)", args)
    });
}

/// Evaluates the bounding box operator with the given strategy number on `a` and `b`.
pub fn evaluate_box_operator<const N: usize>(a: Extent<N>, strategy: i16, b: Extent<N>) -> bool {
    let axis = usize::from(strategy >= OVER_BELOW_STRATEGY);
    let ([low, high], [other_low, other_high]) = (a.0[axis], b.0[axis]);
    match strategy {
        SAME_STRATEGY => a.is_same(b),
        _ if a.is_empty() || b.is_empty() => false,
        LEFT_STRATEGY | BELOW_STRATEGY => high < other_low,
        OVER_LEFT_STRATEGY | OVER_BELOW_STRATEGY => high <= other_high,
        OVER_RIGHT_STRATEGY | OVER_ABOVE_STRATEGY => low >= other_low,
        RIGHT_STRATEGY | ABOVE_STRATEGY => low > other_high,
        CONTAINS_STRATEGY => a.contains(b),
        WITHIN_STRATEGY => b.contains(a),
        _ => a.overlaps(b),
    }
}

/// Whether some box inside `around` could satisfy a bounding box operator with `b` as the other operand. See
/// [`evaluate_box_operator`].
pub fn could_any_box_inside_match<const N: usize>(around: Extent<N>, strategy: i16, b: Extent<N>) -> bool {
    let opposite = match strategy {
        LEFT_STRATEGY => OVER_RIGHT_STRATEGY,
        OVER_LEFT_STRATEGY => RIGHT_STRATEGY,
        OVER_RIGHT_STRATEGY => LEFT_STRATEGY,
        RIGHT_STRATEGY => OVER_LEFT_STRATEGY,
        BELOW_STRATEGY => OVER_ABOVE_STRATEGY,
        OVER_BELOW_STRATEGY => ABOVE_STRATEGY,
        OVER_ABOVE_STRATEGY => BELOW_STRATEGY,
        ABOVE_STRATEGY => OVER_BELOW_STRATEGY,
        SAME_STRATEGY if b.is_empty() => return true,
        SAME_STRATEGY | CONTAINS_STRATEGY => return around.contains(b),
        _ => return around.overlaps(b),
    };
    !evaluate_box_operator(around, opposite, b)
}

const fn box_operator<const N: usize, const STRATEGY: i16>(
    function: &'static str,
    name: &'static str,
    commutator: &'static str,
) -> BoxOperator {
    let implementation: ScalarFn = scalar!(|a: &Datum, b: &Datum| evaluate_box_operator(
        Extent::<N>::from_geometry(a)?,
        STRATEGY,
        Extent::from_geometry(b)?
    ));
    BoxOperator { axis_count: N, strategy: STRATEGY, name, commutator, function, implementation }
}

/// Implements the n-dimensional distance, over the ordinates that both geometries have. Points and linestrings compare
/// M where they are closest in the other ordinates, and other shapes compare their ranges of M.
fn distance_nd(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Datum> {
    let (a, b): (Geometry, Geometry) = (arg(args, 0)?, arg(args, 1)?);
    let (has_z, has_m) = (a.dims.has_z && b.dims.has_z, a.dims.has_m && b.dims.has_m);
    if !has_z && !has_m {
        return call_built_in(ctx, PLANAR_DISTANCE_SYMBOL, args);
    }
    let shortest = match has_z {
        true => "postgis:st_3dshortestline(geometry,geometry)",
        false => "postgis:st_shortestline(geometry,geometry)",
    };
    let line = Option::<Geometry>::from_datum(&call_built_in(ctx, shortest, args)?)?;
    let Some(Shape::LineString(ends)) = line.map(|line| line.shape) else { return Ok(Datum::Null) };
    let [from, to] = ends[..] else { return Ok(Datum::Null) };
    let in_m = if !has_m {
        0.0
    } else if [&a, &b].iter().all(|g| matches!(g.kind(), Kind::Point | Kind::LineString)) {
        let [of_a, of_b] = [(a.shape, from), (b.shape, to)].map(|(mut shape, end)| {
            if !has_z {
                shape.edit_coords(|at| at.z = 0.0);
            }
            nearest_m_value(&shape, end)
        });
        of_a - of_b
    } else {
        let ranges =
            a.shape.bounds().map(Bounds::rounded_to_f32).zip(b.shape.bounds().map(Bounds::rounded_to_f32));
        ranges.map_or(0.0, |(a, b)| (a.min.m - b.max.m).max(b.min.m - a.max.m).max(0.0))
    };
    Ok(Datum::Float8(pair_distance_3d([from, to]).hypot(in_m)))
}
