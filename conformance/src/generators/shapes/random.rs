//! Generates random shapes as SQL literals.

use crate::rng::SeededRng;
use std::f64::consts::TAU;

/// The coordinate space in which shapes are generated.
#[derive(Clone, Copy)]
pub enum CoordinateSpace {
    /// A small integer grid, on which shapes often touch and overlap.
    Grid,
    /// A square with sides of length 8, at this offset.
    Plane { offset: f64 },
    /// The area around this point on the Earth. Only valid shapes are generated in this coordinate space.
    Globe { longitude: f64, latitude: f64 },
}

impl CoordinateSpace {
    pub fn random(rng: &mut SeededRng) -> CoordinateSpace {
        match rng.next_below(4) {
            0 => CoordinateSpace::Plane { offset: *rng.pick(&[-4.0, 0.0, 1000.0]) },
            1 => CoordinateSpace::Globe {
                longitude: *rng.pick(&[0.0, 100.0, 180.0]),
                latitude: *rng.pick(&[-89.0, 0.0, 50.0, 88.0]),
            },
            _ => CoordinateSpace::Grid,
        }
    }

    pub fn table_name(self) -> &'static str {
        if let CoordinateSpace::Globe { .. } = self { "globe" } else { "plane" }
    }

    /// Maps a point of the 8 by 8 square to coordinates in this space.
    fn map_point(self, [x, y]: [f64; 2]) -> [f64; 2] {
        match self {
            CoordinateSpace::Grid => [x.round() + 0.0, y.round() + 0.0],
            CoordinateSpace::Plane { offset } => [x + offset, y + offset],
            CoordinateSpace::Globe { longitude, latitude } => {
                // The square is tangent to the globe and is projected from the globe's center, so that segments become
                // great circles.
                let ([east, north], (sin, cos)) =
                    ([x, y].map(|along| (along - 4.0).to_radians()), latitude.to_radians().sin_cos());
                let (out, up) = (cos - north * sin, sin + north * cos);
                let longitude = (longitude + east.atan2(out).to_degrees() + 540.0) % 360.0 - 180.0;
                [longitude, up.atan2(out.hypot(east)).to_degrees()]
            }
        }
    }
}

/// Returns a random WKT dimension suffix, such as `Z` or `ZM`. All shapes of one test case use the same suffix.
pub fn random_dimension_suffix(rng: &mut SeededRng) -> &'static str {
    ["", "", "", "Z", "M", "ZM"][rng.next_below(6)]
}

/// Returns a random shape as a literal, with collections nested at most `depth` levels deep.
pub fn random_shape(rng: &mut SeededRng, space: CoordinateSpace, dims: &str, depth: usize) -> String {
    let on_globe = matches!(space, CoordinateSpace::Globe { .. });
    format!(
        "'{}'::{}",
        random_shape_wkt(rng, space, dims, depth),
        if on_globe { "geography" } else { "geometry" }
    )
}

fn random_shape_wkt(rng: &mut SeededRng, space: CoordinateSpace, dims: &str, depth: usize) -> String {
    if depth > 0 && rng.chance(if depth > 1 { 80 } else { 20 }) {
        let members =
            Vec::from_iter((0..rng.next_below(5)).map(|_| random_shape_wkt(rng, space, dims, depth - 1)));
        return format!(
            "GEOMETRYCOLLECTION {dims} {}",
            if members.is_empty() { "EMPTY".into() } else { format_list(members) }
        );
    }
    let kind = *rng.pick(&["POINT", "LINESTRING", "LINESTRING", "POLYGON", "POLYGON", "POLYGON", "POLYGON"]);
    let part = |dice: &mut SeededRng| {
        if depth > 0 && dice.chance(15) { "EMPTY".into() } else { random_member_wkt(dice, space, dims, kind) }
    };
    match rng.next_below(40) {
        0 => format!("{kind} {dims} EMPTY"),
        1..15 if !matches!((space, kind), (CoordinateSpace::Globe { .. }, "POLYGON")) => {
            format!("MULTI{kind} {dims} {}", format_list((0..rng.between(2, 3)).map(|_| part(rng))))
        }
        _ => format!("{kind} {dims} {}", part(rng)),
    }
}

fn random_member_wkt(rng: &mut SeededRng, space: CoordinateSpace, dims: &str, kind: &str) -> String {
    // Z and M are linear functions of X and Y, so that polygons are flat and all interpolation methods agree.
    let position = |place: &[f64; 2]| {
        let [x, y] = space.map_point(*place);
        let more = dims.chars().map(|letter| format!(" {}", if letter == 'Z' { x + 2.0 * y } else { x - y }));
        format!("{x} {y}{}", String::from_iter(more))
    };
    let path = |places: &[[f64; 2]]| format_list(places.iter().map(position));
    let ring = |places: &[[f64; 2]]| path(&[places, &places[..1]].concat());
    let scattered = [(); 6].map(|()| [8.0 * random_fraction(rng), 8.0 * random_fraction(rng)]);
    match kind {
        "POINT" => path(&scattered[..1]),
        "LINESTRING" if rng.chance(15) => ring(&scattered[..3]),
        "LINESTRING" => path(&scattered[rng.next_below(5)..]),
        _ if matches!(space, CoordinateSpace::Globe { .. }) => {
            format_list([ring(&random_ring_vertices(rng, scattered[0], 4.0))])
        }
        _ => match rng.next_below(3) {
            0 => format_list([ring(&scattered[rng.next_below(4)..])]),
            1 => format_list([ring(&random_ring_vertices(rng, scattered[0], 3.0))]),
            _ => {
                let mut rings = vec![ring(&random_ring_vertices(rng, [4.0, 4.0], 7.0))];
                for center in &scattered[..rng.next_below(3)] {
                    rings.push(ring(&random_ring_vertices(rng, center.map(|along| 2.0 + along / 2.0), 1.5)));
                }
                format_list(rings)
            }
        },
    }
}

/// Returns vertices that go once around a center, in either direction.
fn random_ring_vertices(rng: &mut SeededRng, [x, y]: [f64; 2], radius: f64) -> Vec<[f64; 2]> {
    let (corners, turn) = (*rng.pick(&[4, 4, 5, 7, 20, 70]), *rng.pick(&[TAU, -TAU]));
    let corner = |index: i32| {
        let (sin, cos) =
            (turn * (f64::from(index) + random_fraction(rng) / 2.0) / f64::from(corners)).sin_cos();
        let reach = radius * (1.0 + random_fraction(rng)) / 2.0;
        [x + reach * cos, y + reach * sin]
    };
    (0..corners).map(corner).collect()
}

fn random_fraction(rng: &mut SeededRng) -> f64 {
    rng.next_below(1_000_000) as f64 / 1e6
}

fn format_list(items: impl IntoIterator<Item = String>) -> String {
    format!("({})", Vec::from_iter(items).join(","))
}
