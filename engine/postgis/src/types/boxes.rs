//! The types `box2d` and `box3d`, and the bounding box functions.

use crate::boxes::{Bounds, BoxValue};
use crate::calls::{argument, catch_unwind_as_error, declare_aggregate, postgis_error};
use crate::formats::number::{DEFAULT_DECIMALS, push_numbers, write_separated};
use crate::formats::wkt::strip_keyword;
use crate::model::{Coord, Dims, Geometry, Kind, Shape};
use crate::scalar;
use crate::stored::StoredGeometry;
use redoubt_error::{PgError, PgResult, code};
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::extension::{ExtensionType, FromDatum, IntoDatum, TypeIo};
use redoubt_functions::{AggState, CallContext, Datum, Geometry as Native, InternalState, Point, ScalarFn};

static BOX2D: ExtensionType = ExtensionType {
    name: "box2d",
    io: TypeIo {
        input: |text, _, _| {
            parse(text, "BOX(", Dims::XY).ok_or_else(|| postgis_error(INVALID_BOX2D_MESSAGE)).into_datum()
        },
        output: |value, _, out| format_box(value, "BOX(", Dims::XY, out),
        recv: |_, _, _| Err(no_binary_format_error("input", "box2d")),
        send: |_, _, _| Err(no_binary_format_error("output", "box2d")),
    },
    subscript_handler: None,
    to_json: None,
};

static BOX3D: ExtensionType = ExtensionType {
    name: "box3d",
    io: TypeIo {
        input: |text, _, _| {
            if !text.starts_with("BOX3D(") {
                return Err(postgis_error(INVALID_BOX3D_MESSAGE));
            }
            [Dims::XYZ, Dims::XY]
                .into_iter()
                .find_map(|dims| parse(text, "BOX3D(", dims))
                .ok_or_else(|| postgis_error(INVALID_BOX3D_MESSAGE))
                .into_datum()
        },
        output: |value, _, out| format_box(value, "BOX3D(", Dims::XYZ, out),
        recv: |_, _, _| Err(no_binary_format_error("input", "box3d")),
        send: |_, _, _| Err(no_binary_format_error("output", "box3d")),
    },
    subscript_handler: None,
    to_json: None,
};

const INVALID_BOX2D_MESSAGE: &str = "a box2d is written as BOX(x y,x y)";
const INVALID_BOX3D_MESSAGE: &str = "a box3d is written as BOX3D(x y z,x y z), with or without z";

pub(super) fn define_objects(x: &mut ExtensionDefinition) {
    x.define_text_only_type(&BOX2D).storage = 'p';
    x.define_text_only_type(&BOX3D).storage = 'p';
    x.function("box2d(geometry) box2d", scalar!(|g: StoredGeometry| g.bounds().map(BoxValue::box2d)))
        .implicit_cast();
    x.function("box3d(geometry) box3d", scalar!(|g: StoredGeometry| geometry_to_box3d(g))).implicit_cast();
    x.function("box(geometry) box", scalar!(|g: StoredGeometry| g.bounds().map(to_postgres_box)))
        .assignment_cast();
    x.function("box2d(box3d) box2d", scalar!(|b: BoxValue| BoxValue::box2d(b.bounds))).implicit_cast();
    x.function("box3d(box2d) box3d", scalar!(|b: BoxValue| b)).implicit_cast();
    x.function("box(box3d) box", scalar!(|b: BoxValue| to_postgres_box(b.bounds))).implicit_cast();
    x.function("box3dtobox(box3d) box", scalar!(|b: BoxValue| to_postgres_box(b.bounds)));
    x.function(
        "geometry(box2d) geometry",
        scalar!(|b: BoxValue| Geometry { srid: 0, dims: Dims::XY, shape: box_to_shape(b.bounds) }),
    )
    .implicit_cast();
    x.function(
        "geometry(box3d) geometry",
        scalar!(|b: BoxValue| Geometry { srid: b.srid, dims: Dims::XYZ, shape: box_to_shape(b.bounds) }),
    )
    .implicit_cast();
    x.function("st_xmin(box3d) float8", scalar!(|b: BoxValue| normalize_corners(b.bounds).min.x));
    x.function("st_ymin(box3d) float8", scalar!(|b: BoxValue| normalize_corners(b.bounds).min.y));
    x.function("st_zmin(box3d) float8", scalar!(|b: BoxValue| normalize_corners(b.bounds).min.z));
    x.function("st_xmax(box3d) float8", scalar!(|b: BoxValue| normalize_corners(b.bounds).max.x));
    x.function("st_ymax(box3d) float8", scalar!(|b: BoxValue| normalize_corners(b.bounds).max.y));
    x.function("st_zmax(box3d) float8", scalar!(|b: BoxValue| normalize_corners(b.bounds).max.z));
    x.function(
        "st_makebox2d(geom1 geometry, geom2 geometry) box2d",
        scalar!(|a: StoredGeometry, b: StoredGeometry| BoxValue::box2d(normalize_corners(box_from_points(
            a,
            b,
            "BOX2D_construct"
        )?))),
    );
    x.function(
        "st_3dmakebox(geom1 geometry, geom2 geometry) box3d",
        scalar!(|a: StoredGeometry, b: StoredGeometry| BoxValue {
            bounds: box_from_points(a, b, "BOX3D_construct")?,
            srid: a.srid
        }),
    );
    x.function(
        "postgis_getbbox(geometry) box2d",
        scalar!(|g: StoredGeometry| g.bounds().map(Bounds::rounded_to_f32).map(BoxValue::box2d)),
    );
    x.function(
        "st_envelope(geometry) geometry",
        scalar!(|g: StoredGeometry| match g.bounds() {
            Some(bounds) => Geometry { srid: g.srid, dims: Dims::XY, shape: box_to_shape(bounds) },
            None => g.decode()?,
        }),
    );
    x.function(
        "st_boundingdiagonal(geom geometry, fits bool = false) geometry",
        scalar!(|g: Geometry, fits: bool| {
            let bounds = g.shape.bounds().map(|exact| if fits { exact } else { exact.rounded_to_f32() });
            g.with_shape(Shape::LineString(
                bounds.iter().flat_map(|bounds| [bounds.min, bounds.max]).collect(),
            ))
        }),
    );
    define_expand_functions(x);
}

fn define_expand_functions(x: &mut ExtensionDefinition) {
    for arguments in ["box2d, float8", "box box2d, dx float8, dy float8"] {
        x.function(&format!("st_expand({arguments}) box2d"), |_, args| {
            BoxValue::box2d(argument::<BoxValue>(args, 0)?.bounds.expanded(expansion_margins(args)?))
                .into_datum()
        });
    }
    for arguments in ["box3d, float8", "box box3d, dx float8, dy float8, dz float8 = 0"] {
        x.function(&format!("st_expand({arguments}) box3d"), |_, args| {
            let BoxValue { bounds, srid } = argument(args, 0)?;
            BoxValue { bounds: bounds.expanded(expansion_margins(args)?), srid }.into_datum()
        });
    }
    for arguments in ["geometry, float8", "geom geometry, dx float8, dy float8, dz float8 = 0, dm float8 = 0"]
    {
        x.function(&format!("st_expand({arguments}) geometry"), |_, args| {
            let (g, by) = (argument::<Geometry>(args, 0)?, expansion_margins(args)?);
            catch_unwind_as_error(|| {
                g.shape
                    .bounds()
                    .map(|bounds| g.with_shape(bounds.expanded(by).to_polygon()))
                    .unwrap_or(g)
                    .into_datum()
            })
        });
    }
    let combinations: [(&str, ScalarFn); 3] = [
        (
            "(box2d, geometry) box2d",
            scalar!(|a: Option<BoxValue>, g: Option<StoredGeometry>| {
                union_boxes(a, g.and_then(|g| g.bounds()).map(BoxValue::box2d))
            }),
        ),
        (
            "(box3d, geometry) box3d",
            scalar!(|a: Option<BoxValue>, g: Option<StoredGeometry>| union_boxes(
                a,
                g.map_or(Ok(None), geometry_to_box3d)?
            )),
        ),
        ("(box3d, box3d) box3d", scalar!(|a: Option<BoxValue>, b: Option<BoxValue>| union_boxes(a, b))),
    ];
    for (signature, code) in combinations {
        x.function(&format!("st_combinebbox{signature}"), code).mark_called_on_null_input();
    }
    declare_aggregate(
        x,
        "st_extent(geometry) box2d",
        ("pgis_extent_transfn", extent_transition),
        ("pgis_extent_finalfn", |_, state, _| {
            extent_result(state).map(|b| BoxValue::box2d(b.bounds)).into_datum()
        }),
    );
    declare_aggregate(
        x,
        "st_3dextent(geometry) box3d",
        ("pgis_3dextent_transfn", extent_transition),
        ("pgis_3dextent_finalfn", |_, state, _| extent_result(state).into_datum()),
    );
}

/// Converts a box to a point, a line, a rectangle or a six-faced solid, depending on the number of axes along which it
/// has a nonzero extent.
pub(crate) fn box_to_shape(Bounds { min, max }: Bounds) -> Shape {
    // The three bits of a corner's number select the maximum rather than the minimum X, Y and Z.
    let corner = |number: usize| Coord {
        x: [min.x, max.x][number & 1],
        y: [min.y, max.y][number >> 1 & 1],
        z: [min.z, max.z][number >> 2],
        m: 0.0,
    };
    let face = |[a, b, c, d]: [usize; 4]| Shape::Polygon(vec![[a, b, c, d, a].map(corner).into()]);
    match (min.x != max.x, min.y != max.y, min.z != max.z) {
        (false, false, false) => Shape::Point(Some(min)),
        (true, true, false) => face([0, 2, 3, 1]),
        (true, false, true) => face([0, 1, 5, 4]),
        (false, true, true) => face([0, 2, 6, 4]),
        (true, true, true) => Shape::Collection(
            Kind::PolyhedralSurface,
            [[0, 2, 3, 1], [4, 5, 7, 6], [0, 4, 6, 2], [1, 3, 7, 5], [0, 1, 5, 4], [2, 6, 7, 3]]
                .map(face)
                .into(),
        ),
        _ => Shape::LineString(vec![min, max]),
    }
}

struct ExtentState(Option<BoxValue>);

impl InternalState for ExtentState {
    fn copy(&self) -> Box<dyn InternalState> {
        Box::new(ExtentState(self.0))
    }
}

fn extent_transition(_: &CallContext<'_>, state: &mut AggState, args: &[Datum]) -> PgResult<()> {
    let ExtentState(so_far) = state.get_or_init(|_| Ok(ExtentState(None)))?;
    *so_far = union_boxes(
        *so_far,
        argument::<Option<StoredGeometry>>(args, 0)?.map_or(Ok(None), geometry_to_box3d)?,
    );
    Ok(())
}

fn extent_result(state: &AggState) -> Option<BoxValue> {
    state.get::<ExtentState>()?.0
}

fn union_boxes(a: Option<BoxValue>, b: Option<BoxValue>) -> Option<BoxValue> {
    a.into_iter().chain(b).reduce(|a, b| BoxValue { bounds: a.bounds.union(b.bounds), srid: b.srid })
}

fn geometry_to_box3d(g: StoredGeometry<'_>) -> PgResult<Option<BoxValue>> {
    let bounds =
        if g.dims.has_z { catch_unwind_as_error(|| Ok(g.decode()?.shape.bounds()))? } else { g.bounds() };
    Ok(bounds.map(|bounds| BoxValue { bounds, srid: g.srid }))
}

/// Reads the margins of `ST_Expand` from the arguments after the first. A missing margin defaults to the one for X.
fn expansion_margins(args: &[Datum]) -> PgResult<Coord> {
    let x = argument(args, 1)?;
    let other = |at| argument::<Option<f64>>(args, at).map(|margin| margin.unwrap_or(x));
    Ok(Coord { x, y: other(2)?, z: other(3)?, m: other(4)? })
}

fn normalize_corners(Bounds { min, max }: Bounds) -> Bounds {
    Bounds::from_coord(min).union(Bounds::from_coord(max))
}

fn box_from_points(a: StoredGeometry<'_>, b: StoredGeometry<'_>, function: &str) -> PgResult<Bounds> {
    a.check_same_srid(&b, function)?;
    if a.kind != Kind::Point || b.kind != Kind::Point {
        return Err(postgis_error("the corners of a box must be points"));
    }
    a.point()
        .zip(b.point())
        .map(|(min, max)| Bounds { min, max })
        .ok_or_else(|| postgis_error("a corner of a box is empty"))
}

fn to_postgres_box(bounds: Bounds) -> Datum {
    let Bounds { min, max } = normalize_corners(bounds);
    Datum::Geometry(Native::Box([max, min].map(|at| Point { x: at.x, y: at.y })).into())
}

fn parse(text: &str, opening: &str, dims: Dims) -> Option<BoxValue> {
    let (first, second) = strip_keyword(text, opening)?.split(')').next()?.split_once(',')?;
    let corner = |text: &str| {
        let numbers: Vec<f64> =
            text.split_whitespace().take(4).map(|word| word.parse().ok()).collect::<Option<_>>()?;
        (numbers.len() == dims.count()).then(|| Coord::from_ordinates(dims, numbers))
    };
    Some(BoxValue {
        bounds: normalize_corners(Bounds { min: corner(first)?, max: corner(second)? }),
        srid: 0,
    })
}

fn format_box(value: &Datum, opening: &str, dims: Dims, out: &mut Vec<u8>) -> PgResult<()> {
    let (Bounds { min, max }, mut text) = (BoxValue::from_datum(value)?.bounds, opening.to_owned());
    write_separated(&mut text, [min, max], ",", |text, corner| {
        push_numbers(text, corner.ordinates(dims), " ", DEFAULT_DECIMALS)
    });
    out.extend((text + ")").bytes());
    Ok(())
}

fn no_binary_format_error(direction: &str, name: &str) -> PgError {
    PgError::new(
        code::UNDEFINED_FUNCTION,
        format!("no binary {direction} function available for type {name}"),
    )
}
