//! Generates random shapes as SQL literals.

use crate::rng::SeededRng;
use std::f64::consts::TAU;

/// The coordinate space in which shapes are generated.
#[derive(Clone, Copy)]
pub enum Space {
    /// A small integer grid, on which shapes often touch and overlap.
    Grid,
    /// A square with sides of length 8, at this offset.
    Plane { offset: f64 },
    /// The area around this point on the Earth. All shapes in it are valid.
    Globe { longitude: f64, latitude: f64 },
}

impl Space {
    pub fn random(dice: &mut SeededRng) -> Space {
        match dice.below(4) {
            0 => Space::Plane { offset: *dice.pick(&[-4.0, 0.0, 1000.0]) },
            1 => Space::Globe {
                longitude: *dice.pick(&[0.0, 100.0, 180.0]),
                latitude: *dice.pick(&[-89.0, 0.0, 50.0, 88.0]),
            },
            _ => Space::Grid,
        }
    }

    pub fn table(self) -> &'static str {
        if let Space::Globe { .. } = self { "globe" } else { "plane" }
    }

    /// Maps a point of the 8 by 8 square to coordinates in this space.
    fn position(self, [x, y]: [f64; 2]) -> [f64; 2] {
        match self {
            Space::Grid => [x.round() + 0.0, y.round() + 0.0],
            Space::Plane { offset } => [x + offset, y + offset],
            Space::Globe { longitude, latitude } => {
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

/// Returns a random WKT dimension suffix, such as `Z` or `ZM`. The shapes of a case share it.
pub fn dimensions(dice: &mut SeededRng) -> &'static str {
    ["", "", "", "Z", "M", "ZM"][dice.below(6)]
}

/// Returns a random shape as a literal, with collections nested at most `depth` levels deep.
pub fn shape(dice: &mut SeededRng, space: Space, dims: &str, depth: usize) -> String {
    let on_globe = matches!(space, Space::Globe { .. });
    format!("'{}'::{}", shape_wkt(dice, space, dims, depth), if on_globe { "geography" } else { "geometry" })
}

fn shape_wkt(dice: &mut SeededRng, space: Space, dims: &str, depth: usize) -> String {
    if depth > 0 && dice.chance(if depth > 1 { 80 } else { 20 }) {
        let members = Vec::from_iter((0..dice.below(5)).map(|_| shape_wkt(dice, space, dims, depth - 1)));
        return format!(
            "GEOMETRYCOLLECTION {dims} {}",
            if members.is_empty() { "EMPTY".into() } else { list(members) }
        );
    }
    let kind = *dice.pick(&["POINT", "LINESTRING", "LINESTRING", "POLYGON", "POLYGON", "POLYGON", "POLYGON"]);
    let part = |dice: &mut SeededRng| {
        if depth > 0 && dice.chance(15) { "EMPTY".into() } else { member(dice, space, dims, kind) }
    };
    match dice.below(40) {
        0 => format!("{kind} {dims} EMPTY"),
        1..15 if !matches!((space, kind), (Space::Globe { .. }, "POLYGON")) => {
            format!("MULTI{kind} {dims} {}", list((0..dice.between(2, 3)).map(|_| part(dice))))
        }
        _ => format!("{kind} {dims} {}", part(dice)),
    }
}

fn member(dice: &mut SeededRng, space: Space, dims: &str, kind: &str) -> String {
    // Z and M are linear functions of X and Y, so that polygons are flat and all interpolation methods agree.
    let position = |place: &[f64; 2]| {
        let [x, y] = space.position(*place);
        let more = dims.chars().map(|letter| format!(" {}", if letter == 'Z' { x + 2.0 * y } else { x - y }));
        format!("{x} {y}{}", String::from_iter(more))
    };
    let path = |places: &[[f64; 2]]| list(places.iter().map(position));
    let ring = |places: &[[f64; 2]]| path(&[places, &places[..1]].concat());
    let scattered = [(); 6].map(|()| [8.0 * fraction(dice), 8.0 * fraction(dice)]);
    match kind {
        "POINT" => path(&scattered[..1]),
        "LINESTRING" if dice.chance(15) => ring(&scattered[..3]),
        "LINESTRING" => path(&scattered[dice.below(5)..]),
        _ if matches!(space, Space::Globe { .. }) => list([ring(&star(dice, scattered[0], 4.0))]),
        _ => match dice.below(3) {
            0 => list([ring(&scattered[dice.below(4)..])]),
            1 => list([ring(&star(dice, scattered[0], 3.0))]),
            _ => {
                let mut rings = vec![ring(&star(dice, [4.0, 4.0], 7.0))];
                for center in &scattered[..dice.below(3)] {
                    rings.push(ring(&star(dice, center.map(|along| 2.0 + along / 2.0), 1.5)));
                }
                list(rings)
            }
        },
    }
}

/// Returns vertices that go once around a center, in either direction.
fn star(dice: &mut SeededRng, [x, y]: [f64; 2], radius: f64) -> Vec<[f64; 2]> {
    let (corners, turn) = (*dice.pick(&[4, 4, 5, 7, 20, 70]), *dice.pick(&[TAU, -TAU]));
    let corner = |index: i32| {
        let (sin, cos) = (turn * (f64::from(index) + fraction(dice) / 2.0) / f64::from(corners)).sin_cos();
        let reach = radius * (1.0 + fraction(dice)) / 2.0;
        [x + reach * cos, y + reach * sin]
    };
    (0..corners).map(corner).collect()
}

fn fraction(dice: &mut SeededRng) -> f64 {
    dice.below(1_000_000) as f64 / 1e6
}

fn list(items: impl IntoIterator<Item = String>) -> String {
    format!("({})", Vec::from_iter(items).join(","))
}
