//! Mapbox vector tiles: `ST_AsMVTGeom` and `ST_AsMVT`. `geozero` encodes them.

use super::cutting::clip;
use super::require;
use crate::boxes::BoxValue;
use crate::calls::{aggregate, argument, error, gather};
use crate::model::{Geometry, Kind, Shape};
use crate::planar::convert::{flat_result, point};
use crate::planar::overlay::{Operation, overlay_on_grid};
use crate::planar::parts::Parts;
use crate::planar::segments::{Window, by_position};
use crate::planar::simplify::simplify;
use crate::planar::validity::find_flaw;
use crate::{gathered, scalar};
use geo::Orient;
use geo::orient::Direction;
use geozero::ToMvt;
use geozero::mvt::{Message, Tile, TileValue, tile};
use redoubt_error::PgResult;
use redoubt_extensions::definition::Definition;
use redoubt_functions::extension::FromDatum;
use redoubt_functions::{Attribute, Datum, Env, Jsonb, RecordValue, interrupts, io, types};
use rstar::Envelope;
use rustc_hash::FxHashMap;
use std::hash::Hash;

const DEFAULT_EXTENT: i32 = 4096;
const DEFAULT_BUFFER: i32 = 256;

pub fn define(x: &mut Definition) {
    x.function(
        "st_asmvtgeom(geom geometry, bounds box2d, extent int4 = 4096, buffer int4 = 256, clip_geom bool = true) geometry",
        scalar!(|g: Option<Geometry>, bounds: Option<BoxValue>, extent: Option<i32>, buffer: Option<i32>, clips: Option<bool>| {
            let margin = (clips != Some(false)).then_some(buffer.unwrap_or(DEFAULT_BUFFER));
            g.map(|g| in_tile(g, bounds, extent.unwrap_or(DEFAULT_EXTENT).into(), margin.map(f64::from)))
        }),
    )
    .called_on_null();
    let arguments = ["anyelement", "text", "int4", "text", "text"];
    for count in 1..=arguments.len() {
        aggregate(
            x,
            &format!("st_asmvt({}) bytea", arguments[..count].join(", ")),
            ("pgis_asmvt_transfn", gather),
            ("pgis_asmvt_finalfn", gathered!(ctx, |rows| encode(ctx.env, rows))),
        );
    }
}

/// In the tile's coordinates, where Y grows downwards. None if nothing of it is left.
fn in_tile(
    g: Geometry,
    bounds: Option<BoxValue>,
    extent: f64,
    margin: Option<f64>,
) -> PgResult<Option<Geometry>> {
    let bounds = bounds.ok_or_else(|| error("ST_AsMVTGeom: Geometric bounds cannot be null"))?.bounds;
    let (width, height) = (bounds.max.x - bounds.min.x, bounds.max.y - bounds.min.y);
    require(width > 0.0 && height > 0.0, "ST_AsMVTGeom: Geometric bounds are too small")?;
    require(extent > 0.0, "ST_AsMVTGeom: Extent must be greater than 0")?;
    let (across, down) = (extent / width, -extent / height);
    let scaled = |at: geo::Coord| geo::Coord {
        x: at.x * across - bounds.min.x * across,
        y: at.y * down - bounds.max.y * down,
    };
    let whole =
        |at: geo::Coord| geo::Coord { x: at.x.round_ties_even() + 0.0, y: at.y.round_ties_even() + 0.0 };
    let frame = margin.map(|margin| Window::from_corners([-margin; 2], [extent + margin; 2]));
    if let Shape::Point(Some(at)) = g.shape {
        let at = whole(scaled(at.into()));
        return Ok(frame
            .is_none_or(|frame| frame.contains_point(&at.into()))
            .then(|| flat_result(g.srid, point(at))));
    }
    let mut parts = highest(Parts::of(&g.shape)?).map(scaled);
    let is_speck = |own: Window| (0..2).all(|axis| own.upper()[axis] - own.lower()[axis] < 0.5);
    if parts.points.is_empty() && parts.window().is_none_or(is_speck) {
        return Ok(None);
    }
    parts = Parts::of(&simplify(&parts.map(whole).collection(Kind::GeometryCollection), 0.0, false)?)?;
    parts = match frame.filter(|frame| parts.window().is_some_and(|own| !frame.contains_envelope(&own))) {
        Some(frame) => clip(&parts, frame, Some(1.0))?.map(whole),
        None if parts.polygons.is_empty() || find_flaw(&parts, false)?.is_none() => parts,
        None => overlay_on_grid(&parts, &Parts::default(), Operation::Union, 1.0)?,
    };
    parts.points.sort_by(by_position);
    parts.points.dedup();
    parts.lines.iter_mut().for_each(|line| line.0.dedup());
    parts.lines.retain(|line| line.0.len() > 1);
    parts.polygons.iter_mut().for_each(|polygon| *polygon = polygon.orient(Direction::Default));
    Ok((!parts.is_empty()).then(|| flat_result(g.srid, parts.shape_or_empty(g.kind()))))
}

/// A feature has one type.
fn highest(parts: Parts) -> Parts {
    let dimension = parts.dimension().unwrap_or(0);
    parts.only(dimension)
}

fn encode(env: &dyn Env, rows: &[Vec<Datum>]) -> PgResult<Vec<u8>> {
    let mut layer = None;
    for row in rows.iter().filter(|row| !row[0].is_null()) {
        interrupts::check()?;
        let record = <&RecordValue>::from_datum(&row[0])
            .map_err(|_| error("pgis_asmvt_transfn: parameter row cannot be other than a rowtype"))?;
        match &mut layer {
            Some(layer) => layer,
            None => layer.insert(Layer::new(env, &record.desc.attrs, row)?),
        }
        .add(env, record)?;
    }
    let layers = layer.map(Layer::finish).filter(|layer| !layer.features.is_empty());
    Ok(Tile { layers: layers.into_iter().collect() }.encode_to_vec())
}

struct Layer {
    encoded: tile::Layer,
    geometry_column: usize,
    id_column: Option<usize>,
    /// The other columns, each with its key. One of type `jsonb` brings its own keys.
    properties: Vec<(usize, Option<u32>)>,
    keys: Numbered<String>,
    values: Numbered<TileValue>,
}

impl Layer {
    fn new(env: &dyn Env, columns: &[Attribute], arguments: &[Datum]) -> PgResult<Layer> {
        let text = |position| argument::<Option<&str>>(arguments, position);
        let extent = argument::<Option<i32>>(arguments, 2)?.unwrap_or(DEFAULT_EXTENT);
        require(extent > 0, "mvt_agg_init_context: extent cannot be 0")?;
        let (geometry_name, id_name) = (text(3)?, text(4)?);
        let (mut geometry_column, mut id_column, mut properties) = (None, None, Vec::new());
        let mut keys = Numbered(FxHashMap::default());
        for (index, column) in columns.iter().enumerate().filter(|(_, column)| !column.dropped) {
            let is_geometry = env.type_name(column.type_oid, -1)?.rsplit('.').next() == Some("geometry");
            let is_integer = [types::INT2, types::INT4, types::INT8].contains(&column.type_oid);
            if geometry_column.is_none() && geometry_name.map_or(is_geometry, |name| name == &*column.name) {
                geometry_column = Some(index);
            } else if id_column.is_none() && is_integer && id_name == Some(&*column.name) {
                id_column = Some(index);
            } else {
                properties.push((
                    index,
                    (column.type_oid != types::JSONB).then(|| keys.number(column.name.to_string())),
                ));
            }
        }
        let geometry_column =
            geometry_column.ok_or_else(|| error("parse_column_keys: no geometry column found"))?;
        if let (Some(name), None) = (id_name, id_column) {
            return Err(error(format!("mvt_agg_transfn: Could not find column '{name}' of integer type")));
        }
        let name = text(1)?.unwrap_or("default").into();
        let encoded = tile::Layer { version: 2, name, extent: Some(extent as u32), ..Default::default() };
        Ok(Layer {
            encoded,
            geometry_column,
            id_column,
            properties,
            keys,
            values: Numbered(FxHashMap::default()),
        })
    }

    fn add(&mut self, env: &dyn Env, record: &RecordValue) -> PgResult<()> {
        let Some(g) = argument::<Option<Geometry>>(&record.fields, self.geometry_column)? else {
            return Ok(());
        };
        let parts = highest(Parts::of(&g.shape)?);
        if parts.is_empty() {
            return Ok(());
        }
        let fits = parts.coords().all(|at| at.x.abs().max(at.y.abs()) < f64::from(1 << 30));
        require(fits, "ST_AsMVT: a coordinate is too large for a tile")?;
        let mut feature =
            parts.into_geo().to_mvt_unscaled().map_err(|reason| error(format!("ST_AsMVT: {reason}")))?;
        feature.id = self.id_column.and_then(|column| integer(record.fields.get(column)?)?.try_into().ok());
        for &(column, key) in &self.properties {
            match (argument::<&Datum>(&record.fields, column)?, key) {
                (Datum::Null, _) => {}
                (field, Some(key)) => {
                    let value = property(env, field, &record.desc.attrs[column])?;
                    feature.tags.extend([key, self.values.number(value)]);
                }
                (field, None) => {
                    let Jsonb::Object(members) = <&Jsonb>::from_datum(field)? else { continue };
                    for (name, member) in members {
                        let key = self.keys.number(name.to_string());
                        feature.tags.extend(
                            json_property(member)
                                .into_iter()
                                .flat_map(|value| [key, self.values.number(value)]),
                        );
                    }
                }
            }
        }
        self.encoded.features.push(feature);
        Ok(())
    }

    fn finish(self) -> tile::Layer {
        tile::Layer {
            keys: self.keys.in_order().collect(),
            values: self.values.in_order().map(Into::into).collect(),
            ..self.encoded
        }
    }
}

/// Distinct items, numbered as they come.
struct Numbered<T>(FxHashMap<T, u32>);

impl<T: Eq + Hash> Numbered<T> {
    fn number(&mut self, item: T) -> u32 {
        let next = self.0.len() as u32;
        *self.0.entry(item).or_insert(next)
    }

    fn in_order(self) -> impl Iterator<Item = T> {
        let mut items = Vec::from_iter(self.0);
        items.sort_unstable_by_key(|item| item.1);
        items.into_iter().map(|item| item.0)
    }
}

fn integer(field: &Datum) -> Option<i64> {
    match *field {
        Datum::Int2(value) => Some(value.into()),
        Datum::Int4(value) => Some(value.into()),
        Datum::Int8(value) => Some(value),
        _ => None,
    }
}

fn integer_property(value: i64) -> TileValue {
    u64::try_from(value).map_or(TileValue::Sint(value), TileValue::Uint)
}

fn property(env: &dyn Env, field: &Datum, column: &Attribute) -> PgResult<TileValue> {
    Ok(match (field, integer(field)) {
        (_, Some(value)) if column.type_oid != types::MONEY => integer_property(value),
        (Datum::Bool(value), _) => TileValue::Bool(*value),
        (Datum::Float4(value), _) => TileValue::Float(*value),
        (Datum::Float8(value), _) => TileValue::Double(*value),
        _ => TileValue::Str(io::output_string(field, column.type_oid, env)?),
    })
}

fn json_property(member: &Jsonb) -> Option<TileValue> {
    match member {
        Jsonb::Bool(value) => Some(TileValue::Bool(*value)),
        Jsonb::String(value) => Some(TileValue::Str(value.to_string())),
        Jsonb::Number(value) => {
            let text = value.to_string();
            let whole =
                if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { &text };
            whole.parse().map(integer_property).ok().or_else(|| text.parse().ok().map(TileValue::Double))
        }
        _ => None,
    }
}
