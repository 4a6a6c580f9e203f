//! The `cube` extension: boxes and points of up to 100 dimensions.

mod gist;
mod text;
mod value;

use crate::Extension;
use crate::calls::scalar;
use crate::definition::{COMPARISON_OPERATORS, ExtensionDefinition};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::ArrayValue;
use redoubt_functions::extension::{ExtensionType, FromDatum, TypeIo};
use value::{Cube, DimensionExtent, MAX_DIMENSIONS, Metric, check_dimensions, max_f64, min_f64};

pub(crate) const EXTENSION: Extension = Extension {
    name: "cube",
    version: "1.5",
    comment: "boxes and points of many dimensions",
    trusted: true,
    define_objects,
};

static CUBE: ExtensionType = ExtensionType {
    name: "cube",
    io: TypeIo { input: text::input, output: text::output, recv: value::recv, send: value::send },
    subscript_handler: None,
    to_json: None,
};

const CANNOT_EXTEND_MESSAGE: &str = "can't extend cube";
const ARRAY_TOO_LONG_MESSAGE: &str = "array is too long";

fn define_objects(x: &mut ExtensionDefinition) {
    let cube = x.base_type(&CUBE);
    cube.storage = 'p';
    cube.comment =
        Some("multi-dimensional cube '(FLOAT-1, FLOAT-2, ..., FLOAT-N), (FLOAT-1, FLOAT-2, ..., FLOAT-N)'");
    x.define_equality_operators("cube");
    x.define_btree_opclass("cube_ops", "cube", "cube", COMPARISON_OPERATORS);
    define_constructors(x);
    x.function("cube_contains(cube, cube) bool", scalar!(|a: Cube, b: Cube| a.contains(&b)))
        .comparison_operator("@>", "<@", "", "cont");
    x.function("cube_contained(cube, cube) bool", scalar!(|a: Cube, b: Cube| b.contains(&a)))
        .comparison_operator("<@", "@>", "", "cont");
    x.function(
        "cube_overlap(cube, cube) bool",
        scalar!(|a: Cube, b: Cube| a.zip_sides(&b).all(|(a, b)| a.overlaps(b))),
    )
    .comparison_operator("&&", "&&", "", "area");
    x.function(
        "cube_distance(cube, cube) float8",
        scalar!(|a: Cube, b: Cube| distance(Metric::Euclidean, &a, &b)),
    )
    .operator_with_commutator("<->", "<->");
    x.function(
        "distance_taxicab(cube, cube) float8",
        scalar!(|a: Cube, b: Cube| distance(Metric::Taxicab, &a, &b)),
    )
    .operator_with_commutator("<#>", "<#>");
    x.function(
        "distance_chebyshev(cube, cube) float8",
        scalar!(|a: Cube, b: Cube| distance(Metric::Chebyshev, &a, &b)),
    )
    .operator_with_commutator("<=>", "<=>");
    x.function("cube_dim(cube) int4", scalar!(|cube: Cube| cube.0.len() as i32));
    x.function("cube_is_point(cube) bool", scalar!(|cube: Cube| cube.is_point()));
    x.function("cube_size(cube) float8", scalar!(|cube: Cube| volume(&cube)));
    x.function(
        "cube_ll_coord(cube, int4) float8",
        scalar!(|cube: Cube, number: i32| get_one_based(&cube.0, number).map_or(0.0, DimensionExtent::low)),
    );
    x.function(
        "cube_ur_coord(cube, int4) float8",
        scalar!(|cube: Cube, number: i32| get_one_based(&cube.0, number).map_or(0.0, DimensionExtent::high)),
    );
    x.function("cube_coord(cube, int4) float8", scalar!(|cube: Cube, number: i32| coordinate(&cube, number)))
        .define_operator("->");
    x.function(
        "cube_coord_llur(cube, int4) float8",
        scalar!(|cube: Cube, number: i32| lower_or_upper_bound(&cube, number)),
    )
    .define_operator("~>");
    x.gist_class("gist_cube_ops", "cube", &gist::CubeGistClass).with_operators(gist::OPERATORS);
}

fn define_constructors(x: &mut ExtensionDefinition) {
    x.function("cube(float8) cube", scalar!(|at: f64| Cube::from_point(&[at])));
    x.function("cube(float8, float8) cube", scalar!(|a: f64, b: f64| Cube(vec![DimensionExtent(a, b)])));
    x.function(
        "cube(float8[]) cube",
        scalar!(|at: &ArrayValue| Cube::from_point(&per_dimension_elements(at, ARRAY_TOO_LONG_MESSAGE)?)),
    );
    x.function(
        "cube(float8[], float8[]) cube",
        scalar!(|a: &ArrayValue, b: &ArrayValue| cube_from_arrays(a, b)),
    );
    x.function(
        "cube(cube, float8) cube",
        scalar!(|cube: Cube, at: f64| add_dimension(cube, DimensionExtent(at, at))),
    );
    x.function(
        "cube(cube, float8, float8) cube",
        scalar!(|cube: Cube, a: f64, b: f64| add_dimension(cube, DimensionExtent(a, b))),
    );
    x.function(
        "cube_subset(cube, int4[]) cube",
        scalar!(|cube: Cube, numbers: &ArrayValue| subset(&cube, numbers)),
    );
    x.function("cube_union(cube, cube) cube", scalar!(|a: Cube, b: Cube| a.union(&b)));
    x.function("cube_inter(cube, cube) cube", scalar!(|a: Cube, b: Cube| intersection(&a, &b)));
    x.function(
        "cube_enlarge(cube, float8, int4) cube",
        scalar!(|cube: Cube, by: f64, dimensions: i32| enlarge(&cube, by, dimensions)),
    );
}

fn array_subscript_error(message: impl Into<String>) -> PgError {
    PgError::new(code::ARRAY_SUBSCRIPT_ERROR, message)
}

/// Extracts the elements of an array that has one element per cube dimension. `too_many` is the error message for an
/// array that is too long.
fn per_dimension_elements<'a, T: FromDatum<'a>>(array: &'a ArrayValue, too_many: &str) -> PgResult<Vec<T>> {
    if array.has_nulls() {
        return Err(array_subscript_error("cannot work with arrays containing NULLs"));
    }
    check_dimensions(array.elems.len(), too_many)?;
    array.elems.iter().map(T::from_datum).collect()
}

/// Returns the element at the 1-based position `number`.
fn get_one_based<T: Copy>(all: &[T], number: i32) -> Option<T> {
    all.get(usize::try_from(number).ok()?.checked_sub(1)?).copied()
}

fn cube_from_arrays(a: &ArrayValue, b: &ArrayValue) -> PgResult<Cube> {
    let (a, b) = (
        per_dimension_elements(a, CANNOT_EXTEND_MESSAGE)?,
        per_dimension_elements(b, CANNOT_EXTEND_MESSAGE)?,
    );
    if a.len() != b.len() {
        return Err(array_subscript_error("UR and LL arrays must be of same length"));
    }
    Ok(Cube::from_corners(&a, &b))
}

fn add_dimension(mut cube: Cube, side: DimensionExtent) -> PgResult<Cube> {
    cube.0.push(side);
    check_dimensions(cube.0.len(), CANNOT_EXTEND_MESSAGE).map(|()| cube)
}

fn subset(cube: &Cube, numbers: &ArrayValue) -> PgResult<Cube> {
    let sides = per_dimension_elements(numbers, ARRAY_TOO_LONG_MESSAGE)?
        .into_iter()
        .map(|number| get_one_based(&cube.0, number));
    sides.collect::<Option<_>>().map(Cube).ok_or_else(|| array_subscript_error("Index out of bounds"))
}

/// Returns the intersection of two cubes. In a dimension where they do not overlap, the result spans the gap between
/// them.
fn intersection(a: &Cube, b: &Cube) -> Cube {
    Cube(
        a.zip_sides(b)
            .map(|(a, b)| DimensionExtent(max_f64(a.low(), b.low()), min_f64(a.high(), b.high())))
            .collect(),
    )
}

/// Grows a cube by `by` in every direction, or shrinks it if `by` is negative. A cube that grows gets at least
/// `dimensions` dimensions. A side that shrinks stops at its midpoint.
fn enlarge(cube: &Cube, by: f64, dimensions: i32) -> Cube {
    let least = if by > 0.0 { dimensions.clamp(0, MAX_DIMENSIONS as i32) as usize } else { 0 };
    let side = |at| match (cube.side_in_dimension(at).low() - by, cube.side_in_dimension(at).high() + by) {
        (low, high) if low > high => DimensionExtent(low.midpoint(high), low.midpoint(high)),
        (low, high) => DimensionExtent(low, high),
    };
    Cube((0..cube.0.len().max(least)).map(side).collect())
}

fn volume(cube: &Cube) -> f64 {
    if cube.is_point() { 0.0 } else { cube.0.iter().map(|side| (side.1 - side.0).abs()).product() }
}

fn distance(metric: Metric, a: &Cube, b: &Cube) -> f64 {
    metric.combine(a.zip_sides(b).map(|(a, b)| a.distance_to(b)))
}

/// Implements the `->` operator, which returns coordinate `number` of a cube. The first corner's coordinates are
/// numbered first, then those of the second.
fn coordinate(cube: &Cube, number: i32) -> PgResult<f64> {
    get_one_based(&cube.corners().concat(), number)
        .ok_or_else(|| array_subscript_error(format!("cube index {number} is out of bounds")))
}

/// Implements the `~>` operator, which returns bound `number` of a cube. The lower and the upper bound of each
/// dimension are numbered in turn. A negative `number` negates the result.
fn lower_or_upper_bound(cube: &Cube, number: i32) -> PgResult<f64> {
    let at = number
        .unsigned_abs()
        .checked_sub(1)
        .ok_or_else(|| array_subscript_error("zero cube index is not defined"))?;
    let side = cube.side_in_dimension(at as usize / 2);
    let bound = if at.is_multiple_of(2) { side.low() } else { side.high() };
    Ok(if number < 0 { -bound } else { bound })
}
