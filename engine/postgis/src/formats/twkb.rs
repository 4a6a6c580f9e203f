//! Tiny well-known binary (TWKB, version 0.23), which stores the deltas between rounded positions as variable-length
//! integers.

use super::{check_supported_kinds, is_closed};
use crate::calls::{
    Geometries, argument, catch_unwind_as_error, count_steps_and_check_interrupts, postgis_error,
};
use crate::edit::collections::collect_geometries;
use crate::model::{Coord, Dims, Geometry, Kind, Shape, checked_member_depth};
use crate::{scalar, spatial};
use redoubt_error::{PgError, PgResult};
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::extension::{FromDatum, IntoDatum};
use redoubt_functions::{CallContext, Datum, memory};

const HAS_BOX: u8 = 1;
const HAS_SIZE: u8 = 2;
const HAS_IDS: u8 = 4;
const HAS_DIMS: u8 = 8;
const IS_EMPTY: u8 = 16;

pub(super) fn define_objects(x: &mut ExtensionDefinition) {
    const OPTIONAL_ARGUMENTS: &str = "prec int4 = NULL, prec_z int4 = NULL, prec_m int4 = NULL, with_sizes bool = NULL, with_boxes bool = NULL";
    for first in ["geom geometry", "geom geometry[], ids int8[]"] {
        x.function(&format!("st_astwkb({first}, {OPTIONAL_ARGUMENTS}) bytea"), |ctx, args| {
            catch_unwind_as_error(|| st_as_twkb(ctx, args).into_datum())
        })
        .mark_called_on_null_input();
    }
    x.function(
        "st_geomfromtwkb(bytea) geometry",
        scalar!(|bytes: &[u8]| {
            memory::check_allocation(24 * bytes.len())?;
            Reader { rest: bytes, ..Reader::default() }.read_geometry(0)
        }),
    );
}

pub(super) fn zigzag(value: i64) -> u64 {
    (value << 1 ^ value >> 63) as u64
}

pub(super) fn unzigzag(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}

fn st_as_twkb(ctx: &CallContext<'_>, args: &[Datum]) -> PgResult<Option<Vec<u8>>> {
    let (g, ids, options) = match args {
        [Datum::Array(shapes), Datum::Array(ids), options @ ..] => {
            if shapes.elems.len() != ids.elems.len() {
                return Err(postgis_error("ST_AsTWKB needs as many identifiers as geometries"));
            }
            let pairs =
                shapes.elems.iter().zip(ids.elems.iter()).filter(|(g, id)| !g.is_null() && !id.is_null());
            let (shapes, ids) = pairs
                .map(|(g, id)| Ok((Geometry::from_datum(g)?, i64::from_datum(id)?)))
                .collect::<PgResult<(Vec<_>, Vec<_>)>>()?;
            (collect_geometries(Geometries(shapes), "ST_AsTWKB")?, ids, options)
        }
        [g @ Datum::Extension { .. }, options @ ..] => (Some(Geometry::from_datum(g)?), Vec::new(), options),
        _ => return Ok(None),
    };
    let Some(g) = g else { return Ok(None) };
    check_supported_kinds(&g.shape, "TWKB", &[Kind::Triangle, Kind::Tin])?;
    let plane = match argument(options, 0)? {
        Some(decimals) => decimals,
        None if g.srid != 0 && spatial::is_geographic(ctx.env, g.srid)? => 5,
        None => 0,
    };
    let decimals = [
        plane,
        argument::<Option<i32>>(options, 1)?.unwrap_or(0),
        argument::<Option<i32>>(options, 2)?.unwrap_or(0),
    ];
    if !(-7..=7).contains(&plane) {
        return Err(postgis_error("TWKB keeps from -7 to 7 decimals of X and Y"));
    }
    if g.dims != Dims::XY && decimals[1..].iter().any(|decimals| !(0..=7).contains(decimals)) {
        return Err(postgis_error("TWKB keeps from 0 to 7 decimals of Z and M"));
    }
    let flag = |at, flag| {
        argument::<Option<bool>>(options, at).map(|is_set| if is_set == Some(true) { flag } else { 0 })
    };
    let flags = flag(3, HAS_SIZE)? | flag(4, HAS_BOX)? | if g.dims == Dims::XY { 0 } else { HAS_DIMS };
    let mut out = Vec::new();
    Writer { dims: g.dims, decimals, flags, previous_position: [0; 4] }
        .write_geometry(&mut out, &g.shape, &ids);
    Ok(Some(out))
}

fn scale_factors([plane, z, m]: [i32; 3]) -> Coord {
    Coord::from_ordinates(Dims::XYZM, [plane, plane, z, m].map(|decimals| 10f64.powi(decimals)))
}

/// Appends an unsigned LEB128 integer.
pub(crate) fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value > 127 {
        out.push(value as u8 | 128);
        value >>= 7;
    }
    out.push(value as u8);
}

struct Writer {
    dims: Dims,
    decimals: [i32; 3],
    flags: u8,
    previous_position: [i64; 4],
}

impl Writer {
    fn write_geometry(&mut self, out: &mut Vec<u8>, shape: &Shape, ids: &[i64]) {
        let kind = match shape.kind() {
            Kind::Triangle => Kind::Polygon,
            Kind::Tin => Kind::GeometryCollection,
            kind => kind,
        };
        let ([plane, z, m], mut body) = (self.decimals, Vec::new());
        out.push(kind as u8 | (zigzag(plane.into()) as u8) << 4);
        out.push(if shape.is_empty() {
            self.flags & !HAS_BOX | IS_EMPTY
        } else if ids.is_empty() {
            self.flags
        } else {
            self.flags | HAS_IDS
        });
        if self.flags & HAS_DIMS != 0 {
            out.push(u8::from(self.dims.has_z) | u8::from(self.dims.has_m) << 1 | (z << 2 | m << 5) as u8);
        }
        if let Some(bounds) = shape.bounds() {
            if self.flags & HAS_BOX != 0 {
                for (min, max) in self
                    .round_position(bounds.min)
                    .into_iter()
                    .zip(self.round_position(bounds.max))
                    .take(self.dims.count())
                {
                    put_varint(&mut body, zigzag(min));
                    put_varint(&mut body, zigzag(max.wrapping_sub(min)));
                }
            }
            self.previous_position = [0; 4];
            self.write_shape(&mut body, shape, ids);
        }
        if self.flags & HAS_SIZE != 0 {
            put_varint(out, body.len() as u64);
        }
        out.extend(body);
    }

    fn write_shape(&mut self, out: &mut Vec<u8>, shape: &Shape, ids: &[i64]) {
        match shape {
            Shape::Point(point) => {
                point.iter().for_each(|at| self.write_delta(out, self.round_position(*at)))
            }
            Shape::LineString(path) => self.write_path(out, path, 2),
            Shape::Collection(kind, members) => {
                let is_written = |member: &Shape| *kind != Kind::MultiPoint || !member.is_empty();
                put_varint(out, members.iter().filter(|member| is_written(member)).count() as u64);
                members
                    .iter()
                    .zip(ids)
                    .filter(|(member, _)| is_written(member))
                    .for_each(|(_, id)| put_varint(out, zigzag(*id)));
                for member in members {
                    if *kind < Kind::GeometryCollection {
                        self.write_shape(out, member, &[])
                    } else {
                        self.write_geometry(out, member, &[])
                    }
                }
            }
            _ => {
                put_varint(out, shape.paths().count() as u64);
                shape.paths().for_each(|ring| self.write_path(out, ring, 4));
            }
        }
    }

    /// Writes a path. Positions that rounding has turned into duplicates are omitted, as long as at least `least`
    /// positions remain.
    fn write_path(&mut self, out: &mut Vec<u8>, path: &[Coord], least: usize) {
        let (mut rounded, mut spare) =
            (Vec::from_iter(path.iter().map(|at| self.round_position(*at))), least..path.len());
        rounded.dedup_by(|a, b| a == b && spare.next().is_some());
        put_varint(out, rounded.len() as u64);
        rounded.into_iter().for_each(|to| self.write_delta(out, to));
    }

    fn write_delta(&mut self, out: &mut Vec<u8>, to: [i64; 4]) {
        (0..self.dims.count())
            .for_each(|axis| put_varint(out, zigzag(to[axis].wrapping_sub(self.previous_position[axis]))));
        self.previous_position = to;
    }

    fn round_position(&self, at: Coord) -> [i64; 4] {
        count_steps_and_check_interrupts(1);
        let mut ordinates = at
            .zip_with(scale_factors(self.decimals), |value, scale| (value * scale).round())
            .ordinates(self.dims);
        [(); 4].map(|()| ordinates.next().unwrap_or(0.0) as i64)
    }
}

#[derive(Default)]
struct Reader<'a> {
    rest: &'a [u8],
    dims: Dims,
    scale_factors: Coord,
    previous_position: [i64; 4],
}

impl Reader<'_> {
    fn read_geometry(&mut self, depth: usize) -> PgResult<Geometry> {
        let (first, flags) = (self.read_byte()?, self.read_byte()?);
        let kind = Kind::from_number(first & 15)
            .filter(|kind| *kind <= Kind::GeometryCollection)
            .ok_or_else(|| postgis_error("TWKB has no type of this number"))?;
        let more = if flags & HAS_DIMS == 0 { 0 } else { i32::from(self.read_byte()?) };
        let dims = Dims { has_z: more & 1 != 0, has_m: more & 2 != 0 };
        if depth > 0 && dims != self.dims {
            return Err(postgis_error("the members of a collection must agree in having Z and M"));
        }
        (self.dims, self.previous_position) = (dims, [0; 4]);
        self.scale_factors = scale_factors([unzigzag((first >> 4).into()) as i32, more >> 2 & 7, more >> 5]);
        self.skip_varints(
            u64::from(flags & HAS_SIZE != 0) + u64::from(flags & HAS_BOX) * 2 * dims.count() as u64,
        )?;
        let shape =
            if flags & IS_EMPTY == 0 { self.read_shape(kind, flags, depth)? } else { Shape::empty(kind) };
        Ok(Geometry { srid: 0, dims, shape })
    }

    fn read_shape(&mut self, kind: Kind, flags: u8, depth: usize) -> PgResult<Shape> {
        if kind == Kind::Point {
            return Ok(Shape::Point(Some(self.read_coord()?)));
        }
        let count = self.read_varint()?;
        Ok(match kind {
            Kind::LineString if count == 1 => {
                return Err(postgis_error("a LineString needs two points or more"));
            }
            Kind::LineString => {
                Shape::LineString((0..count).map(|_| self.read_coord()).collect::<PgResult<_>>()?)
            }
            Kind::Polygon => Shape::Polygon((0..count).map(|_| self.read_ring()).collect::<PgResult<_>>()?),
            _ => {
                self.skip_varints(if flags & HAS_IDS == 0 { 0 } else { count })?;
                let member = |_| match kind.default_member_kind() {
                    Some(member) => self.read_shape(member, 0, depth),
                    None => Ok(self.read_geometry(checked_member_depth(depth)?)?.shape),
                };
                Shape::Collection(kind, (0..count).map(member).collect::<PgResult<_>>()?)
            }
        })
    }

    fn read_ring(&mut self) -> PgResult<Vec<Coord>> {
        let mut ring: Vec<Coord> =
            (0..self.read_varint()?).map(|_| self.read_coord()).collect::<PgResult<_>>()?;
        if !is_closed(&ring) {
            ring.extend(ring.first().copied());
        }
        if ring.len() < 4 {
            Err(postgis_error("a Polygon needs rings of four points or more"))
        } else {
            Ok(ring)
        }
    }

    fn read_coord(&mut self) -> PgResult<Coord> {
        for axis in 0..self.dims.count() {
            self.previous_position[axis] =
                self.previous_position[axis].wrapping_add(unzigzag(self.read_varint()?));
        }
        Ok(Coord::from_ordinates(self.dims, self.previous_position.map(|value| value as f64))
            .zip_with(self.scale_factors, |value, scale| value / scale))
    }

    fn skip_varints(&mut self, numbers: u64) -> PgResult<()> {
        (0..numbers).try_for_each(|_| self.read_varint().map(drop))
    }

    fn read_varint(&mut self) -> PgResult<u64> {
        count_steps_and_check_interrupts(1);
        let bytes = self
            .rest
            .iter()
            .take(10)
            .position(|byte| *byte < 128)
            .and_then(|last| self.rest.split_off(..=last))
            .ok_or_else(truncated_input_error)?;
        Ok(bytes.iter().rfold(0, |sum, byte| sum << 7 | u64::from(byte & 127)))
    }

    fn read_byte(&mut self) -> PgResult<u8> {
        count_steps_and_check_interrupts(1);
        self.rest.split_off_first().copied().ok_or_else(truncated_input_error)
    }
}

fn truncated_input_error() -> PgError {
    postgis_error("TWKB ends too early")
}
