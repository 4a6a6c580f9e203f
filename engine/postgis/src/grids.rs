//! Tilings of the plane: map tiles, squares and hexagons.

use crate::boxes::Bounds;
use crate::calls::{argument, postgis_error};
use crate::model::{Coord, Dims, Geometry, Shape};
use crate::scalar;
use crate::stored::StoredGeometry;
use redoubt_error::PgResult;
use redoubt_extensions::calls::build_record;
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::extension::IntoDatum;
use redoubt_functions::{Attribute, CallContext, Datum, Rows, TupleDesc, types};
use std::ops::RangeInclusive;

/// The square extent that Web Mercator tiles subdivide.
const WEB_MERCATOR_EXTENT: &str =
    "SRID=3857;LINESTRING(-20037508.342789244 -20037508.342789244,20037508.342789244 20037508.342789244)";

pub(crate) fn define_objects(x: &mut ExtensionDefinition) {
    const CELL_SIGNATURE: &str =
        "(size float8, cell_i int4, cell_j int4, origin geometry = 'POINT(0 0)') geometry";
    const GRID_SIGNATURE: &str =
        "(size float8, bounds geometry, out geom geometry, out i int4, out j int4) setof record";
    x.function(&format!("st_tileenvelope(zoom int4, x int4, y int4, bounds geometry = '{WEB_MERCATOR_EXTENT}', margin float8 = 0.0) geometry"),
        scalar!(|zoom: i32, x: i32, y: i32, world: StoredGeometry, margin: f64| tile_envelope(zoom, x, y, world, margin)));
    x.function(&format!("st_square{CELL_SIGNATURE}"), |_, args| {
        Tiling::Squares(argument(args, 0)?).cell_from_args(args)
    });
    x.function(&format!("st_hexagon{CELL_SIGNATURE}"), |_, args| {
        Tiling::Hexagons(argument(args, 0)?).cell_from_args(args)
    });
    x.set_returning_function(&format!("st_squaregrid{GRID_SIGNATURE}"), |ctx, args| {
        Tiling::Squares(argument(args, 0)?).covering_cells(ctx, argument(args, 1)?)
    });
    x.set_returning_function(&format!("st_hexagongrid{GRID_SIGNATURE}"), |ctx, args| {
        Tiling::Hexagons(argument(args, 0)?).covering_cells(ctx, argument(args, 1)?)
    });
}

fn tile_envelope(zoom: i32, x: i32, y: i32, world: StoredGeometry<'_>, margin: f64) -> PgResult<Geometry> {
    let refuse = |reason: String| Err(postgis_error(format!("ST_TileEnvelope: {reason}")));
    let Some(Bounds { min, max }) = world.bounds().filter(|b| b.min.x < b.max.x && b.min.y < b.max.y) else {
        return refuse("the bounds have no area".into());
    };
    if margin < -0.5 {
        return refuse(format!("a margin of {margin} leaves nothing of the tile"));
    }
    let across = 2f64.powi(zoom);
    for (name, value, end) in [("zoom", zoom, 32.0), ("x", x, across), ("y", y, across)] {
        if !(0.0..end).contains(&f64::from(value)) {
            return refuse(format!("{name} {value} is out of range"));
        }
    }
    let edges = |at: i32| [f64::from(at) - margin, f64::from(at) + 1.0 + margin];
    let [left, right] = if 1.0 + 2.0 * margin > across {
        [min.x, max.x]
    } else {
        edges(x).map(|edge| min.x + (max.x - min.x) / across * edge)
    };
    let [top, bottom] = edges(y).map(|edge| (max.y - (max.y - min.y) / across * edge).clamp(min.y, max.y));
    Ok(Geometry {
        srid: world.srid,
        dims: Dims::XY,
        shape: Bounds { min: Coord::xy(left, bottom), max: Coord::xy(right, top) }.to_polygon(),
    })
}

/// A grid of squares or hexagons with the given edge length. Odd columns of hexagons are shifted up by half a row.
#[derive(Clone, Copy)]
enum Tiling {
    Squares(f64),
    Hexagons(f64),
}

impl Tiling {
    /// Returns the grid cell `(i, j)`. Adjacent cells compute a shared corner from the same numbers, so there are no
    /// gaps between them.
    fn cell(self, i: i32, j: i32, origin: Coord, srid: i32) -> PgResult<Datum> {
        let (column, row) = (f64::from(i), f64::from(j));
        let at = |x, y| Coord::xy(origin.x + x, origin.y + y);
        let shape = match self {
            Tiling::Squares(size) => Bounds {
                min: at(size * column, size * row),
                max: at(size * (column + 1.0), size * (row + 1.0)),
            }
            .to_polygon(),
            Tiling::Hexagons(size) => {
                let corners = [
                    (-1.0, 0.0),
                    (-0.5, -0.5),
                    (0.5, -0.5),
                    (1.0, 0.0),
                    (0.5, 0.5),
                    (-0.5, 0.5),
                    (-1.0, 0.0),
                ];
                Shape::Polygon(vec![
                    corners
                        .map(|(x, y)| {
                            at(
                                size * (1.5 * column + x),
                                size * 3f64.sqrt() * (row + 0.5 * f64::from(i & 1) + y),
                            )
                        })
                        .into(),
                ])
            }
        };
        Geometry { srid, dims: Dims::XY, shape }.into_datum()
    }

    fn cell_from_args(self, args: &[Datum]) -> PgResult<Datum> {
        let origin: StoredGeometry = argument(args, 3)?;
        self.cell(
            argument(args, 1)?,
            argument(args, 2)?,
            origin.point().ok_or_else(|| postgis_error("the origin of a grid must be a point"))?,
            origin.srid,
        )
    }

    fn covering_cells(self, ctx: &CallContext<'_>, area: StoredGeometry<'_>) -> PgResult<Rows> {
        let (Tiling::Squares(size) | Tiling::Hexagons(size), srid) = (self, area.srid);
        let Some(Bounds { min, max }) = area.bounds().map(Bounds::rounded_to_f32).filter(|_| size > 0.0)
        else {
            return Ok(Box::new(std::iter::empty()));
        };
        let span = |from: f64, to: f64| -> RangeInclusive<i32> { from as i32..=to.floor() as i32 };
        let columns = match self {
            Tiling::Squares(_) => span((min.x / size).floor(), max.x / size),
            Tiling::Hexagons(_) => span(((min.x / size - 1.0) / 1.5).ceil(), (max.x / size + 1.0) / 1.5),
        };
        let rows = move |i: i32| {
            let (height, shift) = match self {
                Tiling::Squares(_) => (size, 0.0),
                Tiling::Hexagons(_) => (size * 3f64.sqrt(), 0.5 * f64::from(!i & 1)),
            };
            span((min.y / height + shift).floor(), max.y / height + shift).map(move |j| (i, j))
        };
        let desc = TupleDesc::new([
            Attribute::new("geom", ctx.arg_type(1)?),
            Attribute::new("i", types::INT4),
            Attribute::new("j", types::INT4),
        ]);
        Ok(Box::new(columns.flat_map(rows).map(move |(i, j)| {
            Ok(build_record(
                types::RECORD,
                &desc,
                vec![self.cell(i, j, Coord::default(), srid)?, Datum::Int4(i), Datum::Int4(j)],
            ))
        })))
    }
}
