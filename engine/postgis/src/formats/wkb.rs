//! Well-known binary (WKB), as defined by ISO 13249 and as extended by PostGIS.

use super::{Dialect, is_closed};
use crate::calls::{count_steps_and_check_interrupts, interruptible, postgis_error};
use crate::model::{Coord, Dims, Geometry, Kind, Shape, checked_member_depth};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::memory;

const HAS_Z: u32 = 1 << 31;
const HAS_M: u32 = 1 << 30;
const HAS_SRID: u32 = 1 << 29;
/// The NaN that is written for each ordinate of an empty point.
const EMPTY_POINT_ORDINATE: f64 = f64::from_bits(0x7FF8 << 48);

/// Encodes a geometry as WKB. The byte order is little-endian unless `order` is `XDR`.
pub(crate) fn write(g: &Geometry, dialect: Dialect, order: Option<&str>) -> Vec<u8> {
    let mut writer = Writer {
        out: Vec::with_capacity(48),
        dialect,
        dims: g.dims,
        is_big_endian: matches!(order, Some("xdr" | "XDR")),
    };
    writer.write_shape(&g.shape, if dialect == Dialect::Extended { g.srid } else { 0 });
    writer.out
}

pub(crate) fn write_hex(g: &Geometry, order: Option<&str>) -> PgResult<String> {
    let bytes = write(g, Dialect::Extended, order);
    memory::check_allocation(4 * bytes.len())?;
    Ok(interruptible(&bytes)
        .flat_map(|byte| [byte >> 4, byte & 15])
        .map(|digit| char::from(b"0123456789ABCDEF"[usize::from(digit)]))
        .collect())
}

/// Reads ISO WKB or PostGIS's EWKB, and rejects unclosed rings and lines with too few points. The SRID is returned as
/// given, without validation.
pub(crate) fn read(bytes: &[u8]) -> PgResult<Geometry> {
    let g = read_without_validation(bytes)?;
    let flawed = g.shape.leaves().find_map(|leaf| Some((leaf.kind(), find_structural_error(leaf)?)));
    flawed.map_or(Ok(g), |(kind, lack)| Err(postgis_error(format!("a {} needs {lack}", kind.name()))))
}

/// Reads hexadecimal WKB. It accepts every geometry that can be stored, because dumps use this format.
pub(crate) fn read_hex(text: &str) -> PgResult<Geometry> {
    let (pairs, []) = text.as_bytes().as_chunks() else {
        return Err(postgis_error(format!("hexadecimal WKB has an odd number of digits: {}", text.len())));
    };
    let digit = |byte: u8| {
        char::from(byte)
            .to_digit(16)
            .ok_or_else(|| postgis_error(format!("\"{}\" is not a hexadecimal digit", char::from(byte))))
    };
    read_without_validation(
        &interruptible(pairs)
            .map(|&[high, low]| Ok((digit(high)? << 4 | digit(low)?) as u8))
            .collect::<PgResult<Vec<u8>>>()?,
    )
}

fn read_without_validation(bytes: &[u8]) -> PgResult<Geometry> {
    memory::check_allocation(2 * bytes.len())?;
    Reader { rest: bytes, is_big_endian: false }.read_geometry(0)
}

fn find_structural_error(leaf: &Shape) -> Option<&'static str> {
    match leaf {
        Shape::Polygon(rings) if rings.iter().any(|ring| ring.len() < 4) => {
            Some("rings of four points or more")
        }
        _ if leaf.is_empty() => None,
        Shape::LineString(path) if path.len() < 2 => Some("two points or more"),
        Shape::CircularString(path) if path.len() < 3 => Some("three points or more"),
        Shape::CircularString(path) if path.len() % 2 == 0 => Some("an odd number of points"),
        Shape::Triangle(ring) if ring.len() < 4 => Some("four points or more"),
        Shape::Polygon(_) | Shape::Triangle(_) if !leaf.paths().all(is_closed) => {
            Some("rings that end where they begin")
        }
        _ => None,
    }
}

fn type_code(kind: Kind) -> u32 {
    match kind {
        Kind::PolyhedralSurface => 15,
        Kind::Tin => 16,
        Kind::Triangle => 17,
        _ => kind as u32,
    }
}

struct Writer {
    out: Vec<u8>,
    dialect: Dialect,
    dims: Dims,
    is_big_endian: bool,
}

impl Writer {
    fn write_shape(&mut self, shape: &Shape, srid: i32) {
        let [z, m, has_srid] = [self.dims.has_z, self.dims.has_m, srid != 0].map(u32::from);
        let flags = match self.dialect {
            Dialect::Iso => 1000 * z + 2000 * m,
            Dialect::Extended => HAS_Z * z + HAS_M * m + HAS_SRID * has_srid,
        };
        self.out.push(u8::from(!self.is_big_endian));
        self.write_bytes((type_code(shape.kind()) + flags).to_le_bytes());
        if srid != 0 {
            self.write_bytes(srid.to_le_bytes());
        }
        match shape {
            Shape::Point(point) => {
                self.write_coord(point.unwrap_or(Coord::from_ordinates(self.dims, [EMPTY_POINT_ORDINATE; 4])))
            }
            Shape::Collection(_, members) if self.dialect == Dialect::Extended || !shape.is_empty() => {
                self.write_count(members.len());
                members.iter().for_each(|member| self.write_shape(member, 0));
            }
            _ if shape.is_empty() => self.write_count(0),
            Shape::LineString(path) | Shape::CircularString(path) => self.write_path(path),
            _ => {
                self.write_count(shape.paths().count());
                shape.paths().for_each(|ring| self.write_path(ring));
            }
        }
    }

    fn write_path(&mut self, path: &[Coord]) {
        self.write_count(path.len());
        path.iter().for_each(|at| self.write_coord(*at));
    }

    fn write_coord(&mut self, at: Coord) {
        count_steps_and_check_interrupts(1);
        at.ordinates(self.dims).for_each(|value| self.write_bytes(value.to_le_bytes()));
    }

    fn write_count(&mut self, count: usize) {
        count_steps_and_check_interrupts(1);
        self.write_bytes((count as u32).to_le_bytes());
    }

    fn write_bytes<const N: usize>(&mut self, mut little_endian: [u8; N]) {
        if self.is_big_endian {
            little_endian.reverse();
        }
        self.out.extend_from_slice(&little_endian);
    }
}

struct Reader<'a> {
    rest: &'a [u8],
    is_big_endian: bool,
}

impl Reader<'_> {
    fn read_geometry(&mut self, depth: usize) -> PgResult<Geometry> {
        let [order @ 0..=1] = self.read_bytes()? else {
            return Err(postgis_error("the byte order of WKB must be 0 or 1"));
        };
        self.is_big_endian = order == 0;
        let full = u32::from_le_bytes(self.read_bytes()?);
        let (code, iso) = ((full & 0x0FFF_FFFF) % 1000, (full & 0x0FFF_FFFF) / 1000);
        let (kind, _) = Kind::ALL
            .into_iter()
            .find(|(kind, _)| type_code(*kind) == code && iso < 4)
            .ok_or_else(|| postgis_error(format!("WKB has no type of the number {full}")))?;
        let dims =
            Dims { has_z: full & HAS_Z != 0 || iso & 1 != 0, has_m: full & HAS_M != 0 || iso & 2 != 0 };
        let srid = if full & HAS_SRID == 0 { 0 } else { i32::from_le_bytes(self.read_bytes()?) };
        let path = |reader: &mut Self| reader.read_list(|reader| reader.read_coord(dims));
        let shape = match kind {
            Kind::Point => {
                Shape::Point(Some(self.read_coord(dims)?).filter(|at| !(at.x.is_nan() && at.y.is_nan())))
            }
            Kind::LineString => Shape::LineString(path(self)?),
            Kind::CircularString => Shape::CircularString(path(self)?),
            Kind::Polygon => Shape::Polygon(self.read_list(path)?),
            Kind::Triangle => match self.read_list(path)? {
                rings if rings.len() > 1 => {
                    return Err(postgis_error(format!("a Triangle has one ring, not {}", rings.len())));
                }
                rings => Shape::Triangle(rings.concat()),
            },
            _ => Shape::Collection(
                kind,
                self.read_list(|reader| {
                    let member = reader.read_geometry(checked_member_depth(depth)?)?;
                    if member.dims == dims {
                        Ok(member.shape)
                    } else {
                        Err(postgis_error("the members of a collection must agree in having Z and M"))
                    }
                })?,
            ),
        };
        Ok(Geometry { srid, dims, shape })
    }

    /// Reads a count and then that many items. No memory is preallocated from the count, because the input may be
    /// malformed.
    fn read_list<T>(&mut self, item: impl Fn(&mut Self) -> PgResult<T>) -> PgResult<Vec<T>> {
        interruptible(0..u32::from_le_bytes(self.read_bytes()?)).map(|_| item(self)).collect()
    }

    fn read_coord(&mut self, dims: Dims) -> PgResult<Coord> {
        let bytes = self.rest.split_off(..8 * dims.count()).ok_or_else(truncated_input_error)?;
        let number = |bytes: &[u8; 8]| {
            if self.is_big_endian { f64::from_be_bytes(*bytes) } else { f64::from_le_bytes(*bytes) }
        };
        Ok(Coord::from_ordinates(dims, bytes.as_chunks().0.iter().map(number)))
    }

    /// Reads `N` bytes and returns them in little-endian order.
    fn read_bytes<const N: usize>(&mut self) -> PgResult<[u8; N]> {
        let (&(mut bytes), rest) = self.rest.split_first_chunk::<N>().ok_or_else(truncated_input_error)?;
        self.rest = rest;
        if self.is_big_endian {
            bytes.reverse();
        }
        Ok(bytes)
    }
}

fn truncated_input_error() -> PgError {
    postgis_error("WKB ends too early")
}
