//! Affine transformations in three dimensions. The `geo` crate only supports two.

use super::map_coords;
use crate::calls::{argument, catch_unwind_as_error, postgis_error};
use crate::model::{Coord, Geometry};
use crate::scalar;
use crate::stored::StoredGeometry;
use redoubt_error::PgResult;
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::extension::IntoDatum;
use redoubt_functions::{Datum, ScalarFn};

/// An affine matrix with one row each for the new X, Y and Z. A row has the coefficients of the old X, Y and Z, and an
/// offset.
type Matrix = [[f64; 4]; 3];

const IDENTITY_X: [f64; 4] = [1.0, 0.0, 0.0, 0.0];
const IDENTITY_Y: [f64; 4] = [0.0, 1.0, 0.0, 0.0];
const IDENTITY_Z: [f64; 4] = [0.0, 0.0, 1.0, 0.0];

pub(super) fn define_objects(x: &mut ExtensionDefinition) {
    let mut with_numbers = |name: &str, counts: &[usize], code: ScalarFn| {
        for count in counts {
            x.function(&format!("{name}(geometry{}) geometry", ", float8".repeat(*count)), code);
        }
    };
    with_numbers("st_affine", &[12], |_, args| {
        transform_with_args(args, |[a, b, c, d, e, f, g, h, i, x, y, z]| {
            [[a, b, c, x], [d, e, f, y], [g, h, i, z]]
        })
    });
    with_numbers("st_affine", &[6], |_, args| {
        transform_with_args(args, |[a, b, d, e, x, y]| [[a, b, 0.0, x], [d, e, 0.0, y], IDENTITY_Z])
    });
    with_numbers("st_translate", &[2, 3], |_, args| {
        transform_with_args(args, |[x, y, z]| [[1.0, 0.0, 0.0, x], [0.0, 1.0, 0.0, y], [0.0, 0.0, 1.0, z]])
    });
    with_numbers("st_transscale", &[4], |_, args| {
        transform_with_args(args, |[dx, dy, x, y]| [[x, 0.0, 0.0, dx * x], [0.0, y, 0.0, dy * y], IDENTITY_Z])
    });
    with_numbers("st_rotate", &[1, 3], |_, args| transform_with_args(args, rotation_matrix));
    with_numbers("st_rotatez", &[1], |_, args| transform_with_args(args, rotation_matrix));
    with_numbers("st_rotatex", &[1], |_, args| {
        transform_with_args(args, |[a]| {
            [IDENTITY_X, [0.0, a.cos(), -a.sin(), 0.0], [0.0, a.sin(), a.cos(), 0.0]]
        })
    });
    with_numbers("st_rotatey", &[1], |_, args| {
        transform_with_args(args, |[a]| {
            [[a.cos(), 0.0, a.sin(), 0.0], IDENTITY_Y, [-a.sin(), 0.0, a.cos(), 0.0]]
        })
    });
    with_numbers(
        "st_scale",
        &[2, 3],
        scalar!(|g: Geometry, x: f64, y: f64, z: Option<f64>| {
            map_coords(g, |at| at.zip_with(Coord { x, y, z: z.unwrap_or(1.0), m: 1.0 }, |a, b| a * b))
        }),
    );
    x.function(
        "st_rotate(geometry, float8, geometry) geometry",
        scalar!(|g: Geometry, angle: f64, center: StoredGeometry| {
            crate::accessors::point_coord(center, 'X')?
                .map(|center| apply_matrix(g, rotation_matrix([angle, center.x, center.y])))
        }),
    );
    for origin in ["", ", origin geometry"] {
        x.function(
            &format!("st_scale(geometry, geometry{origin}) geometry"),
            scalar!(|g: Geometry, factors: StoredGeometry, origin: Option<StoredGeometry>| scale_geometry(
                g, factors, origin
            )),
        );
    }
}

/// Transforms the first argument by a matrix built from the remaining arguments. Missing arguments are 0.
fn transform_with_args<const N: usize>(args: &[Datum], matrix: fn([f64; N]) -> Matrix) -> PgResult<Datum> {
    let mut numbers = [0.0; N];
    for (number, at) in numbers.iter_mut().zip(1..args.len()) {
        *number = argument(args, at)?;
    }
    catch_unwind_as_error(|| apply_matrix(argument(args, 0)?, matrix(numbers)).into_datum())
}

fn apply_matrix(g: Geometry, matrix: Matrix) -> Geometry {
    map_coords(g, |at| {
        let [x, y, z] = matrix.map(|[a, b, c, offset]| a * at.x + b * at.y + c * at.z + offset);
        Coord { x, y, z, m: at.m }
    })
}

fn rotation_matrix([angle, x, y]: [f64; 3]) -> Matrix {
    let (sin, cos) = angle.sin_cos();
    [[cos, -sin, 0.0, x - cos * x + sin * y], [sin, cos, 0.0, y - sin * x - cos * y], IDENTITY_Z]
}

fn scale_geometry(
    g: Geometry,
    factors: StoredGeometry<'_>,
    origin: Option<StoredGeometry<'_>>,
) -> PgResult<Geometry> {
    let by = factors.point().ok_or_else(|| postgis_error("ST_Scale takes its factors as a point"))?;
    let by = Coord {
        z: if factors.dims.has_z { by.z } else { 1.0 },
        m: if factors.dims.has_m { by.m } else { 1.0 },
        ..by
    };
    let origin = Coord { m: 0.0, ..origin.and_then(|origin| origin.point()).unwrap_or_default() };
    Ok(map_coords(g, |at| {
        at.zip_with(origin, |a, b| a - b).zip_with(by, |a, b| a * b).zip_with(origin, |a, b| a + b)
    }))
}
