//! Google's encoded polyline format: latitude and longitude deltas, with five bits per character.

use super::twkb::{unzigzag, zigzag};
use crate::calls::{interruptible, postgis_error};
use crate::model::{Coord, Dims, Geometry, Kind, Shape, WGS84_SRID};
use crate::scalar;
use redoubt_error::PgResult;
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::memory;

/// The character that encodes 0. In each character, `CONTINUATION_BIT` is set if the number continues in the next
/// character.
const ENCODED_ZERO_CHAR: u8 = b'?';
const CONTINUATION_BIT: u8 = 32;

pub(super) fn define_objects(x: &mut ExtensionDefinition) {
    x.function(
        "st_asencodedpolyline(geom geometry, nprecision int4 = 5) text",
        scalar!(|g: Geometry, decimals: i32| encode(&g, scale_factor(decimals))),
    );
    x.function(
        "st_linefromencodedpolyline(txtin text, nprecision int4 = 5) geometry",
        scalar!(|text: &str, decimals: i32| decode(text, scale_factor(decimals))),
    );
}

fn scale_factor(decimals: i32) -> f64 {
    10f64.powi(if decimals < 0 { 5 } else { decimals })
}

fn encode(g: &Geometry, scale: f64) -> PgResult<String> {
    if g.srid != WGS84_SRID {
        return Err(postgis_error("Only SRID 4326 is supported."));
    }
    if !matches!(g.kind(), Kind::LineString | Kind::MultiPoint) {
        return Err(postgis_error(format!("a {} cannot be written as an encoded polyline", g.kind().name())));
    }
    let (mut out, mut pen) = (String::new(), [0; 2]);
    for (axis, value) in g.shape.coords().flat_map(|at| [(0, at.y), (1, at.x)]) {
        let to = (value * scale).round() as i64;
        let mut step = zigzag(to.wrapping_sub(std::mem::replace(&mut pen[axis], to)));
        while step > 31 {
            out.push(char::from(ENCODED_ZERO_CHAR + CONTINUATION_BIT + (step & 31) as u8));
            step >>= 5;
        }
        out.push(char::from(ENCODED_ZERO_CHAR + step as u8));
    }
    Ok(out)
}

fn decode(text: &str, scale: f64) -> PgResult<Geometry> {
    memory::check_allocation(24 * text.len())?;
    let step = |letters: &[u8]| {
        unzigzag(
            letters
                .iter()
                .rfold(0, |sum, letter| sum << 5 | u64::from(letter.wrapping_sub(ENCODED_ZERO_CHAR) & 31)),
        ) as f64
    };
    let steps = Vec::from_iter(
        interruptible(
            text.as_bytes().split_inclusive(|letter| *letter < ENCODED_ZERO_CHAR + CONTINUATION_BIT),
        )
        .map(step),
    );
    if steps.len() % 2 != 0
        || text.bytes().any(|letter| !(ENCODED_ZERO_CHAR..=b'~').contains(&letter))
        || text.bytes().next_back() >= Some(ENCODED_ZERO_CHAR + CONTINUATION_BIT)
    {
        return Err(postgis_error("invalid encoded polyline"));
    }
    let (mut x, mut y) = (0.0, 0.0);
    let mut path = Vec::from_iter(interruptible(steps.chunks(2)).map(|step| {
        (x, y) = (x + step[1], y + step[0]);
        Coord::xy(x / scale, y / scale)
    }));
    path.dedup();
    Ok(Geometry { srid: WGS84_SRID, dims: Dims::XY, shape: Shape::LineString(path) })
}
