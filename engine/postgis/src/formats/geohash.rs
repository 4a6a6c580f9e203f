//! Geohashes. Successive bits alternately halve the longitude and latitude ranges, and each character encodes five
//! bits.

use crate::boxes::{Bounds, BoxValue};
use crate::calls::{interruptible, postgis_error};
use crate::model::{Coord, Dims, Geometry};
use crate::scalar;
use crate::stored::StoredGeometry;
use redoubt_error::PgResult;
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::{interrupts, memory};

const ALPHABET: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
const WORLD_BOUNDS: [[f64; 2]; 2] = [[-180.0, 180.0], [-90.0, 90.0]];
const POINT_HASH_LENGTH: usize = 20;

pub(super) fn define_objects(x: &mut ExtensionDefinition) {
    for first in ["geom geometry", "geog geography"] {
        x.function(
            &format!("st_geohash({first}, maxchars int4 = 0) text"),
            scalar!(|g: StoredGeometry, letters: i32| g.bounds().map(|bounds| encode(bounds, letters))),
        );
    }
    x.function(
        "st_box2dfromgeohash(text, int4 = NULL) box2d",
        scalar!(|hash: Option<&str>, letters: Option<i32>| decode(hash, letters)?.map(BoxValue::box2d)),
    )
    .mark_called_on_null_input();
    x.function(
        "st_geomfromgeohash(text, int4 = NULL) geometry",
        scalar!(|hash: Option<&str>, letters: Option<i32>| {
            decode(hash, letters)?.map(|cell| Geometry {
                srid: 0,
                dims: Dims::XY,
                shape: crate::types::boxes::box_to_shape(cell),
            })
        }),
    )
    .mark_called_on_null_input();
    x.function(
        "st_pointfromgeohash(text, int4 = NULL) geometry",
        scalar!(|hash: Option<&str>, letters: Option<i32>| {
            decode(hash, letters)?.map(bounds_center).map(|[x, y]| Geometry::point(0, x, y))
        }),
    )
    .mark_called_on_null_input();
}

fn bounds_center(Bounds { min, max }: Bounds) -> [f64; 2] {
    [min.x + (max.x - min.x) / 2.0, min.y + (max.y - min.y) / 2.0]
}

/// Encodes the center of a box as a geohash of `letters` characters. If `letters` is not positive, uses the longest
/// hash whose cell contains the whole box.
fn encode(bounds: Bounds, letters: i32) -> PgResult<String> {
    let Bounds { min, max } = bounds;
    if min.x < -180.0 || min.y < -90.0 || max.x > 180.0 || max.y > 90.0 {
        return Err(postgis_error(format!(
            "BOX({} {},{} {}) is beyond the longitudes and latitudes of a geohash",
            min.x, min.y, max.x, max.y
        )));
    }
    let letters = match letters {
        1.. => letters as usize,
        _ if min == max => POINT_HASH_LENGTH,
        _ => {
            let shared = geohash_bits([min.x.next_down(), min.y.next_down()])
                .zip(geohash_bits([max.x, max.y]))
                .take(5 * POINT_HASH_LENGTH)
                .take_while(|(a, b)| a == b);
            shared.count() / 2 * 2 / 5
        }
    };
    memory::check_allocation(letters)?;
    let mut bits = geohash_bits(bounds_center(bounds));
    (0..letters)
        .map(|_| {
            interrupts::check()
                .map(|()| char::from(ALPHABET[bits.by_ref().take(5).fold(0, |sum, bit| sum << 1 | bit)]))
        })
        .collect()
}

fn geohash_bits(at: [f64; 2]) -> impl Iterator<Item = usize> {
    let mut cell = WORLD_BOUNDS;
    [0, 1].into_iter().cycle().map(move |axis| {
        let middle = cell[axis][0].midpoint(cell[axis][1]);
        let bit = usize::from(at[axis] >= middle);
        cell[axis][1 - bit] = middle;
        bit
    })
}

fn decode(hash: Option<&str>, letters: Option<i32>) -> PgResult<Option<Bounds>> {
    let Some(hash) = hash else { return Ok(None) };
    let (mut cell, mut axis) = (WORLD_BOUNDS, 0);
    for letter in interruptible(hash.chars())
        .take(letters.and_then(|count| count.try_into().ok()).unwrap_or(usize::MAX))
    {
        let value = ALPHABET
            .iter()
            .position(|known| char::from(*known) == letter.to_ascii_lowercase())
            .ok_or_else(|| postgis_error(format!("\"{letter}\" is not a letter of a geohash")))?;
        for shift in (0..5).rev() {
            cell[axis][1 - (value >> shift & 1)] = cell[axis][0].midpoint(cell[axis][1]);
            axis = 1 - axis;
        }
    }
    let [[west, east], [south, north]] = cell;
    Ok(Some(Bounds { min: Coord::xy(west, south), max: Coord::xy(east, north) }))
}
