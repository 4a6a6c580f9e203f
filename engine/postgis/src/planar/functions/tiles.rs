//! Mapbox vector tiles: `ST_AsMVTGeom` and `ST_AsMVT`. `geozero` encodes the features and values, row by row.

use super::cutting::clip;
use super::require;
use crate::boxes::BoxValue;
use crate::calls::{
    argument, catch_unwind_as_error, count_steps_and_check_interrupts, declare_aggregate, postgis_error,
};
use crate::model::{Geometry, Kind, Shape};
use crate::planar::convert::{point_shape, result_2d};
use crate::planar::overlay::{OverlayOperation, overlay_on_grid};
use crate::planar::parts::PlanarParts;
use crate::planar::segments::{BBox, compare_x_then_y};
use crate::planar::simplify::simplify;
use crate::planar::validity::find_violation;
use crate::scalar;
use geo::Orient;
use geo::orient::Direction;
use geozero::ToMvt;
use geozero::mvt::{Message, TileValue, tile};
use redoubt_error::PgResult;
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::extension::{FromDatum, IntoDatum};
use redoubt_functions::{
    AggState, Attribute, CallContext, Datum, Env, InternalState, Jsonb, JsonbRef, RecordValue, io, memory,
    types,
};
use rstar::Envelope;
use rustc_hash::FxHashMap;
use std::hash::Hash;

const DEFAULT_EXTENT: i32 = 4096;
const DEFAULT_TILE_BUFFER: i32 = 256;
/// The encoded MVT `MoveTo` command for a single point.
const MOVE_TO_POINT_COMMAND: u32 = 9;

/// The Protobuf tags of a tile's layers and of their fields.
mod tag {
    pub const TILE_LAYER_TAG: u8 = 3 << 3 | 2;
    pub const LAYER_NAME_TAG: u8 = 1 << 3 | 2;
    pub const LAYER_FEATURE_TAG: u8 = 2 << 3 | 2;
    pub const LAYER_KEY_TAG: u8 = 3 << 3 | 2;
    pub const LAYER_VALUE_TAG: u8 = 4 << 3 | 2;
    pub const LAYER_EXTENT_TAG: u8 = 5 << 3;
    pub const LAYER_VERSION_TAG: u8 = 15 << 3;
}

pub fn define_objects(x: &mut ExtensionDefinition) {
    x.function(
        "st_asmvtgeom(geom geometry, bounds box2d, extent int4 = 4096, buffer int4 = 256, clip_geom bool = true) geometry",
        scalar!(|g: Option<Geometry>, bounds: Option<BoxValue>, extent: Option<i32>, buffer: Option<i32>, clips: Option<bool>| {
            let margin = (clips != Some(false)).then_some(buffer.unwrap_or(DEFAULT_TILE_BUFFER));
            g.map(|g| to_tile_geometry(g, bounds, extent.unwrap_or(DEFAULT_EXTENT).into(), margin.map(f64::from)))
        }),
    )
    .mark_called_on_null_input();
    let arguments = ["anyelement", "text", "int4", "text", "text"];
    for count in 1..=arguments.len() {
        declare_aggregate(
            x,
            &format!("st_asmvt({}) bytea", arguments[..count].join(", ")),
            ("pgis_asmvt_transfn", add_row),
            ("pgis_asmvt_finalfn", |_, state, _| {
                state.get::<Layer>().map_or(Ok(Vec::new()), Layer::encode_tile).into_datum()
            }),
        );
    }
}

/// Transforms a geometry into tile coordinates, in which Y increases downwards. Returns `None` if nothing of the
/// geometry remains.
fn to_tile_geometry(
    g: Geometry,
    bounds: Option<BoxValue>,
    extent: f64,
    margin: Option<f64>,
) -> PgResult<Option<Geometry>> {
    let bounds = bounds.ok_or_else(|| postgis_error("the bounds of a tile are NULL"))?.bounds;
    let (width, height) = (bounds.max.x - bounds.min.x, bounds.max.y - bounds.min.y);
    require(width > 0.0 && height > 0.0, "the bounds of a tile have no area")?;
    require(extent > 0.0, "the extent of a tile must be 1 or more")?;
    let (across, down) = (extent / width, -extent / height);
    let scaled = |at: geo::Coord| geo::Coord {
        x: at.x * across - bounds.min.x * across,
        y: at.y * down - bounds.max.y * down,
    };
    let whole =
        |at: geo::Coord| geo::Coord { x: at.x.round_ties_even() + 0.0, y: at.y.round_ties_even() + 0.0 };
    let frame = margin.map(|margin| BBox::from_corners([-margin; 2], [extent + margin; 2]));
    if let Shape::Point(Some(at)) = g.shape {
        let at = whole(scaled(at.into()));
        return Ok(frame
            .is_none_or(|frame| frame.contains_point(&at.into()))
            .then(|| result_2d(g.srid, point_shape(at))));
    }
    let mut parts = highest_dimension_parts(PlanarParts::from_shape(&g.shape)?).map(scaled);
    let is_speck = |own: BBox| (0..2).all(|axis| own.upper()[axis] - own.lower()[axis] < 0.5);
    if parts.points.is_empty() && parts.bbox().is_none_or(is_speck) {
        return Ok(None);
    }
    parts = PlanarParts::from_shape(&simplify(
        &parts.map(whole).to_collection(Kind::GeometryCollection),
        0.0,
        false,
    )?)?;
    parts = match frame.filter(|frame| parts.bbox().is_some_and(|own| !frame.contains_envelope(&own))) {
        Some(frame) => clip(&parts, frame, Some(1.0))?.map(whole),
        None if parts.polygons.is_empty() || find_violation(&parts, false)?.is_none() => parts,
        None => overlay_on_grid(&parts, &PlanarParts::default(), OverlayOperation::Union, 1.0)?,
    };
    parts.points.sort_by(compare_x_then_y);
    parts.points.dedup();
    parts.lines.iter_mut().for_each(|line| line.0.dedup());
    parts.lines.retain(|line| line.0.len() > 1);
    parts.polygons.iter_mut().for_each(|polygon| *polygon = polygon.orient(Direction::Default));
    Ok((!parts.is_empty()).then(|| result_2d(g.srid, parts.to_shape_or_empty(g.kind()))))
}

/// Keeps only the parts of the highest dimension, because a vector tile feature has a single geometry type.
fn highest_dimension_parts(parts: PlanarParts) -> PlanarParts {
    let dimension = parts.dimension().unwrap_or(0);
    parts.filter_by_dimension(dimension)
}

fn add_row(ctx: &CallContext<'_>, state: &mut AggState, row: &[Datum]) -> PgResult<()> {
    let record = argument::<Option<&RecordValue>>(row, 0)
        .map_err(|_| postgis_error("ST_AsMVT aggregates only rows"))?;
    let Some(record) = record else { return Ok(()) };
    catch_unwind_as_error(|| {
        state.get_or_init(|_| Layer::new(ctx.env, &record.desc.attrs, row))?.add_feature(ctx.env, record)
    })
}

#[derive(Clone)]
struct Layer {
    name: String,
    extent: usize,
    encoded_features: Vec<u8>,
    /// The most recent feature, kept so that its buffers can be reused for the next one.
    scratch_feature: tile::Feature,
    geometry_column_index: usize,
    id_column: Option<usize>,
    /// The property columns, as (column index, key index). A `jsonb` column has no key index, because it supplies its
    /// own keys.
    property_columns: Vec<(usize, Option<u32>)>,
    keys: InternTable<String>,
    values: InternTable<TileValue>,
}

impl Layer {
    fn new(env: &dyn Env, columns: &[Attribute], arguments: &[Datum]) -> PgResult<Layer> {
        let text = |position| argument::<Option<&str>>(arguments, position);
        let extent = argument::<Option<i32>>(arguments, 2)?.unwrap_or(DEFAULT_EXTENT);
        require(extent > 0, "the extent of a tile must be 1 or more")?;
        let (geometry_name, id_name) = (text(3)?, text(4)?);
        let (mut geometry_column, mut id_column, mut property_columns) = (None, None, Vec::new());
        let mut keys =
            InternTable::new(|out, key: &String| put_bytes_field(out, tag::LAYER_KEY_TAG, key.as_bytes()));
        for (index, column) in columns.iter().enumerate().filter(|(_, column)| !column.dropped) {
            let is_geometry = env.type_name(column.type_oid, -1)?.rsplit('.').next() == Some("geometry");
            let is_integer = [types::INT2, types::INT4, types::INT8].contains(&column.type_oid);
            if geometry_column.is_none() && geometry_name.map_or(is_geometry, |name| name == &*column.name) {
                geometry_column = Some(index);
            } else if id_column.is_none() && is_integer && id_name == Some(&*column.name) {
                id_column = Some(index);
            } else {
                property_columns.push((
                    index,
                    (column.type_oid != types::JSONB).then(|| keys.intern(column.name.to_string())),
                ));
            }
        }
        let geometry_column_index =
            geometry_column.ok_or_else(|| postgis_error("the rows of a tile lack their geometry"))?;
        if let (Some(name), None) = (id_name, id_column) {
            return Err(postgis_error(format!(
                "the rows of a tile have no integer \"{name}\" to identify them"
            )));
        }
        let name = text(1)?.unwrap_or("default").into();
        Ok(Layer {
            name,
            extent: extent as usize,
            encoded_features: Vec::new(),
            scratch_feature: tile::Feature::default(),
            geometry_column_index,
            id_column,
            property_columns,
            keys,
            values: InternTable::new(|out, value: &TileValue| {
                put_message(out, tag::LAYER_VALUE_TAG, &tile::Value::from(value.clone()))
            }),
        })
    }

    fn add_feature(&mut self, env: &dyn Env, record: &RecordValue) -> PgResult<()> {
        let Some(g) = argument::<Option<Geometry>>(&record.fields, self.geometry_column_index)? else {
            return Ok(());
        };
        if g.is_empty() {
            return Ok(());
        }
        let feature = &mut self.scratch_feature;
        start_feature(feature, &g.shape)?;
        feature.id =
            self.id_column.and_then(|column| integer_value(record.fields.get(column)?)?.try_into().ok());
        for &(column, key) in &self.property_columns {
            match (argument::<&Datum>(&record.fields, column)?, key) {
                (Datum::Null, _) => {}
                (field, Some(key)) => {
                    let value = column_property(env, field, &record.desc.attrs[column])?;
                    feature.tags.extend([key, self.values.intern(value)]);
                }
                (field, None) => {
                    for (name, member) in JsonbRef::from_datum(field)?.members() {
                        let key = self.keys.intern(name.as_str().unwrap_or_default().to_string());
                        feature.tags.extend(
                            json_property(&member.view())
                                .into_iter()
                                .flat_map(|value| [key, self.values.intern(value)]),
                        );
                    }
                }
            }
        }
        put_message(&mut self.encoded_features, tag::LAYER_FEATURE_TAG, feature);
        Ok(())
    }

    fn encode_tile(&self) -> PgResult<Vec<u8>> {
        memory::check_allocation(2 * self.heap_bytes())?;
        let (mut head, mut tail, mut tile) = (Vec::new(), Vec::new(), Vec::new());
        if !self.encoded_features.is_empty() {
            put_bytes_field(&mut head, tag::LAYER_NAME_TAG, self.name.as_bytes());
            put_varint_field(&mut tail, tag::LAYER_EXTENT_TAG, self.extent);
            put_varint_field(&mut tail, tag::LAYER_VERSION_TAG, 2);
            let fields = [
                &head[..],
                &self.encoded_features,
                &self.keys.encoded_bytes,
                &self.values.encoded_bytes,
                &tail,
            ];
            put_bytes_field(&mut tile, tag::TILE_LAYER_TAG, &fields.concat());
        }
        Ok(tile)
    }
}

impl InternalState for Layer {
    fn copy(&self) -> Box<dyn InternalState> {
        Box::new(self.clone())
    }

    fn heap_bytes(&self) -> usize {
        self.encoded_features.len() + self.keys.estimated_bytes() + self.values.estimated_bytes()
    }
}

/// Resets `feature` so that it contains only `shape`. Points are encoded directly, because setting up `geozero`'s
/// writer would dominate the cost.
fn start_feature(feature: &mut tile::Feature, shape: &Shape) -> PgResult<()> {
    let fits = |at: &geo::Coord| at.x.abs() < f64::from(1 << 30) && at.y.abs() < f64::from(1 << 30);
    if let Shape::Point(Some(at)) = *shape
        && fits(&at.into())
    {
        let zigzag = |value: i32| (value << 1 ^ value >> 31) as u32;
        feature.clear();
        feature.set_type(tile::GeomType::Point);
        feature.geometry.extend([MOVE_TO_POINT_COMMAND, zigzag(at.x as i32), zigzag(at.y as i32)]);
        return Ok(());
    }
    let parts = highest_dimension_parts(PlanarParts::from_shape(shape)?);
    require(parts.coords().all(fits), "ST_AsMVT: a coordinate is too large for a tile")?;
    *feature =
        parts.into_geo().to_mvt_unscaled().map_err(|reason| postgis_error(format!("ST_AsMVT: {reason}")))?;
    Ok(())
}

/// A table of distinct items, each of which is numbered and encoded when it is first added.
#[derive(Clone)]
struct InternTable<T> {
    indexes: FxHashMap<T, u32>,
    encoded_bytes: Vec<u8>,
    encode: fn(&mut Vec<u8>, &T),
}

impl<T: Eq + Hash> InternTable<T> {
    fn new(encode: fn(&mut Vec<u8>, &T)) -> Self {
        InternTable { indexes: FxHashMap::default(), encoded_bytes: Vec::new(), encode }
    }

    fn intern(&mut self, item: T) -> u32 {
        count_steps_and_check_interrupts(1);
        let next = self.indexes.len() as u32;
        *self.indexes.entry(item).or_insert_with_key(|item| {
            (self.encode)(&mut self.encoded_bytes, item);
            next
        })
    }

    fn estimated_bytes(&self) -> usize {
        2 * self.encoded_bytes.len() + self.indexes.capacity() * size_of::<(T, u32)>()
    }
}

fn put_varint_field(out: &mut Vec<u8>, tag: u8, number: usize) {
    out.push(tag);
    crate::formats::twkb::put_varint(out, number as u64);
}

fn put_bytes_field(out: &mut Vec<u8>, tag: u8, bytes: &[u8]) {
    put_varint_field(out, tag, bytes.len());
    out.extend_from_slice(bytes);
}

fn put_message(out: &mut Vec<u8>, tag: u8, message: &impl Message) {
    out.push(tag);
    message.encode_length_delimited(out).expect("a vector grows");
}

fn integer_value(field: &Datum) -> Option<i64> {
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

fn column_property(env: &dyn Env, field: &Datum, column: &Attribute) -> PgResult<TileValue> {
    Ok(match (field, integer_value(field)) {
        (_, Some(value)) if column.type_oid != types::MONEY => integer_property(value),
        (Datum::Bool(value), _) => TileValue::Bool(*value),
        (Datum::Float4(value), _) => TileValue::Float(*value),
        (Datum::Float8(value), _) => TileValue::Double(*value),
        _ => TileValue::Str(io::output_string(field, column.type_oid, env)?),
    })
}

fn json_property(member: &Jsonb<'_>) -> Option<TileValue> {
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
