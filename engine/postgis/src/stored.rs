//! The storage format of `geometry` and `geography`. The whole value is its key, so values sort by these bytes.
//!
//! | bytes | contents |
//! |---|---|
//! | 8 | the Hilbert curve position of the bounding box's center, big-endian; 0 for an empty value |
//! | 1 | the layout: `LAYOUT_EMPTY`, `LAYOUT_WITH_BOX` or `LAYOUT_POINT` |
//! | 32 | if `LAYOUT_WITH_BOX`: minimum X and Y, maximum X and Y, each encoded to sort in numeric order |
//! | | the shape; if `LAYOUT_POINT`, only its ordinates |
//! | 3 | the SRID times 4, plus 2 for Z and 1 for M, big-endian |
//!
//! A shape is one byte for its geometry type, followed by a list of positions, of position lists, or of shapes. A list
//! starts with its length in 4 bytes. Lengths and ordinates are little-endian.

use crate::boxes::Bounds;
use crate::calls::{catch_unwind_as_error, count_steps_and_check_interrupts, interruptible, postgis_error};
use crate::model::{
    Coord, Dims, Geometry, Kind, MAX_SRID, Shape, WGS84_SRID, check_same_srid, checked_member_depth,
};
use redoubt_error::PgResult;
use redoubt_extensions::calls::corrupt_value_error;
use redoubt_functions::curve::hilbert_distance;
use redoubt_functions::extension::{FromDatum, IntoDatum};
use redoubt_functions::{Datum, memory};

const LAYOUT_EMPTY: u8 = 0;
const LAYOUT_WITH_BOX: u8 = 1;
const LAYOUT_POINT: u8 = 2;

/// A `geometry` or `geography` in its storage format, with its shape not yet decoded.
#[derive(Clone, Copy, Debug)]
pub struct StoredGeometry<'a> {
    /// The bytes of the whole value.
    pub bytes: &'a [u8],
    /// The ID of the spatial reference system.
    pub srid: i32,
    /// Whether the positions have Z and M.
    pub dims: Dims,
    /// The geometry type.
    pub kind: Kind,
    layout_flags: u8,
    bbox_corners: &'a [[u8; 8]],
    encoded_shape: &'a [u8],
}

impl<'a> StoredGeometry<'a> {
    /// Parses the header and the trailer of a stored value, without decoding its shape.
    pub fn new(bytes: &'a [u8]) -> PgResult<Self> {
        let Some(&[layout @ LAYOUT_EMPTY..=LAYOUT_POINT, ref rest @ .., a, b, c]) = bytes.get(8..) else {
            return Err(corrupt_value_error());
        };
        let (corners, encoded_shape) = rest
            .split_at_checked(if layout == LAYOUT_WITH_BOX { 32 } else { 0 })
            .ok_or_else(corrupt_value_error)?;
        let (srid, dims) = (i32::from_be_bytes([0, a, b, c]) >> 2, Dims::from_flags(c));
        let kind = match layout {
            LAYOUT_POINT => (encoded_shape.len() == 8 * dims.count()).then_some(Kind::Point),
            _ => encoded_shape.first().copied().and_then(Kind::from_number),
        };
        Ok(StoredGeometry {
            bytes,
            srid,
            dims,
            kind: kind.ok_or_else(corrupt_value_error)?,
            layout_flags: layout,
            bbox_corners: corners.as_chunks().0,
            encoded_shape,
        })
    }

    /// Whether the geometry is empty, meaning that it contains no points.
    pub fn is_empty(&self) -> bool {
        self.layout_flags == LAYOUT_EMPTY
    }

    /// Returns the position, if the geometry is a non-empty point.
    pub fn point(&self) -> Option<Coord> {
        (self.layout_flags == LAYOUT_POINT).then(|| decode_coord(self.encoded_shape, self.dims))
    }

    /// Returns the exact 2D bounding box, or `None` if the geometry is empty. Use [`Shape::bounds`] to include Z and M.
    pub fn bounds(&self) -> Option<Bounds> {
        let corner = |x, y| Coord::xy(from_sortable_bytes(x), from_sortable_bytes(y));
        match *self.bbox_corners {
            [left, bottom, right, top] => Some(Bounds { min: corner(left, bottom), max: corner(right, top) }),
            _ => self.point().map(|at| Bounds::from_coord(Coord::xy(at.x, at.y))),
        }
    }

    /// Decodes the whole geometry.
    pub fn decode(&self) -> PgResult<Geometry> {
        count_steps_and_check_interrupts(1);
        let shape = match self.point() {
            None => {
                memory::check_allocation(2 * self.encoded_shape.len())?;
                catch_unwind_as_error(|| Reader { rest: self.encoded_shape, dims: self.dims }.read_shape(0))?
            }
            point => Shape::Point(point),
        };
        Ok(Geometry { srid: self.srid, dims: self.dims, shape })
    }

    /// Returns an error if `other` has a different SRID. The message starts with `function`.
    pub fn check_same_srid(&self, other: &StoredGeometry<'_>, function: &str) -> PgResult<()> {
        check_same_srid(function, (self.kind, self.srid), (other.kind, other.srid))
    }
}

impl<'a> FromDatum<'a> for StoredGeometry<'a> {
    fn from_datum(datum: &'a Datum) -> PgResult<Self> {
        StoredGeometry::new(datum.as_extension()?.0)
    }
}

impl IntoDatum for StoredGeometry<'_> {
    fn into_datum(self) -> PgResult<Datum> {
        Datum::from_extension_bytes(self.bytes, &[])
    }
}

impl FromDatum<'_> for Geometry {
    fn from_datum(datum: &Datum) -> PgResult<Self> {
        StoredGeometry::from_datum(datum)?.decode()
    }
}

impl IntoDatum for Geometry {
    fn into_datum(self) -> PgResult<Datum> {
        catch_unwind_as_error(|| self.encode())
    }
}

impl Geometry {
    fn encode(&self) -> PgResult<Datum> {
        if !(0..=MAX_SRID).contains(&self.srid) {
            return Err(postgis_error(format!("SRID {} is not between 0 and {MAX_SRID}", self.srid)));
        }
        let (mut out, bounds) = (Vec::with_capacity(64), self.shape.bounds());
        out.extend(bounds.map_or(0, |bounds| hilbert_sort_key(bounds, self.srid)).to_be_bytes());
        if let Shape::Point(Some(point)) = self.shape {
            out.push(LAYOUT_POINT);
            put_coord(&mut out, point, self.dims);
        } else {
            out.push(if bounds.is_some() { LAYOUT_WITH_BOX } else { LAYOUT_EMPTY });
            if let Some(Bounds { min, max }) = bounds {
                out.extend([min.x, min.y, max.x, max.y].map(to_sortable_bytes).as_flattened());
            }
            put_shape(&mut out, &self.shape, self.dims, 0)?;
        }
        out.extend(&(self.srid << 2 | i32::from(self.dims.flags())).to_be_bytes()[1..]);
        memory::check_allocation(out.len())?;
        Datum::from_extension_bytes(&out, &[])
    }
}

/// The SRIDs for which the Hilbert curve that sorts geometries fills a rectangle around the point (0, 0). Each comes
/// with the base-2 logarithms of the rectangle's width and height. These are the smallest rectangles that reproduce a
/// PostGIS server's sort order; the test `sort_key` determines them.
const HILBERT_LOG2_EXTENTS_BY_SRID: [(i32, [u32; 2]); 3] =
    [(3395, [26, 26]), (3857, [26, 26]), (WGS84_SRID, [9, 8])];

/// Returns the Hilbert curve position of a bounding box's center, by which geometries are sorted. The curve's
/// coordinates are the bit patterns of single-precision floats. For an SRID in `HILBERT_LOG2_EXTENTS_BY_SRID`, that
/// SRID's rectangle is first scaled to the range from 1 to 2, where floats are evenly spaced.
pub(crate) fn hilbert_sort_key(bounds: Bounds, srid: i32) -> u64 {
    let Bounds { min, max } = bounds.rounded_to_f32();
    let center = min.zip_with(max, |low, high| f64::from(((low + high) / 2.0) as f32));
    let frame = HILBERT_LOG2_EXTENTS_BY_SRID.iter().find(|(framed, _)| *framed == srid);
    let cell = |axis: usize, at: f64| {
        let at = frame.map_or(at, |(_, powers)| 1.5 + at / f64::from(1_u32 << powers[axis]));
        if at.is_nan() { 0x7FC0_0000 } else { (at as f32).to_bits() }
    };
    hilbert_distance(cell(1, center.y), cell(0, center.x))
}

/// Returns the bits of a float, using one canonical NaN. Processors produce different NaNs, but equal values must have
/// equal bytes.
fn canonical_bits(value: f64) -> u64 {
    if value.is_nan() { 0x7FF8 << 48 } else { value.to_bits() }
}

fn to_sortable_bytes(value: f64) -> [u8; 8] {
    let bits = canonical_bits(value);
    (if bits >> 63 == 0 { bits | 1 << 63 } else { !bits }).to_be_bytes()
}

fn from_sortable_bytes(bytes: [u8; 8]) -> f64 {
    let bits = u64::from_be_bytes(bytes);
    f64::from_bits(if bits >> 63 == 1 { bits ^ 1 << 63 } else { !bits })
}

fn put_coord(out: &mut Vec<u8>, coord: Coord, dims: Dims) {
    coord.ordinates(dims).for_each(|value| out.extend_from_slice(&value.to_le_bytes()));
}

fn put_shape(out: &mut Vec<u8>, shape: &Shape, dims: Dims, depth: usize) -> PgResult<()> {
    out.push(shape.kind() as u8);
    match shape {
        Shape::Collection(kind, members) => {
            out.extend((members.len() as u32).to_le_bytes());
            return members.iter().try_for_each(|member| {
                if !kind.can_contain(member.kind()) {
                    return Err(postgis_error(format!(
                        "a {} cannot have a {} as a member",
                        kind.name(),
                        member.kind().name()
                    )));
                }
                put_shape(out, member, dims, checked_member_depth(depth)?)
            });
        }
        Shape::Polygon(rings) => out.extend((rings.len() as u32).to_le_bytes()),
        _ => {}
    }
    for path in shape.paths() {
        let bytes = 8 + 8 * dims.count() * path.len();
        memory::check_allocation(bytes)?;
        out.reserve(bytes);
        out.extend((path.len() as u32).to_le_bytes());
        interruptible(path).for_each(|coord| put_coord(out, *coord, dims));
    }
    Ok(())
}

fn decode_coord(bytes: &[u8], dims: Dims) -> Coord {
    Coord::from_ordinates(dims, bytes.as_chunks().0.iter().copied().map(f64::from_le_bytes))
}

struct Reader<'a> {
    rest: &'a [u8],
    dims: Dims,
}

impl Reader<'_> {
    fn read_length(&mut self) -> PgResult<usize> {
        count_steps_and_check_interrupts(1);
        let (bytes, rest) = self.rest.split_first_chunk().ok_or_else(corrupt_value_error)?;
        self.rest = rest;
        Ok(u32::from_le_bytes(*bytes) as usize)
    }

    fn read_path(&mut self) -> PgResult<Vec<Coord>> {
        let (length, coord_bytes) = (self.read_length()?, 8 * self.dims.count());
        let bytes = self.rest.split_off(..length * coord_bytes).ok_or_else(corrupt_value_error)?;
        count_steps_and_check_interrupts(length);
        Ok(bytes.chunks_exact(coord_bytes).map(|bytes| decode_coord(bytes, self.dims)).collect())
    }

    fn read_shape(&mut self, depth: usize) -> PgResult<Shape> {
        Ok(
            match self
                .rest
                .split_off_first()
                .copied()
                .and_then(Kind::from_number)
                .ok_or_else(corrupt_value_error)?
            {
                Kind::Point => Shape::Point(self.read_path()?.pop()),
                Kind::LineString => Shape::LineString(self.read_path()?),
                Kind::CircularString => Shape::CircularString(self.read_path()?),
                Kind::Triangle => Shape::Triangle(self.read_path()?),
                Kind::Polygon => Shape::Polygon(
                    (0..self.read_length()?).map(|_| self.read_path()).collect::<PgResult<_>>()?,
                ),
                kind => Shape::Collection(
                    kind,
                    (0..self.read_length()?)
                        .map(|_| self.read_shape(checked_member_depth(depth)?))
                        .collect::<PgResult<_>>()?,
                ),
            },
        )
    }
}
