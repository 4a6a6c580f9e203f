//! Earth ellipsoids and the SQL type `spheroid`. A value is stored as the equatorial radius and the inverse flattening,
//! both little-endian, followed by a name.

use super::sphere::{Edge, Vector};
use crate::calls::postgis_error;
use crate::model::{Coord, WGS84_SRID};
use geographiclib_rs::{Geodesic, InverseGeodesic};
use redoubt_error::{PgError, PgResult};
use redoubt_extensions::calls::{corrupt_value_error, decode_stored_text};
use redoubt_extensions::definition::ExtensionDefinition;
use redoubt_functions::extension::{ExtensionType, FromDatum, TypeIo};
use redoubt_functions::{Datum, Env};

#[derive(Clone, Copy, PartialEq)]
pub struct Spheroid {
    pub semi_major_axis_meters: f64,
    pub flattening: f64,
}

static SPHEROID: ExtensionType = ExtensionType {
    name: "spheroid",
    io: TypeIo {
        input,
        output,
        recv: |_, _, _| Err(PgError::unsupported("binary input of spheroid")),
        send: |_, _, _| Err(PgError::unsupported("binary output of spheroid")),
    },
    subscript_handler: None,
    to_json: None,
};

pub fn define_objects(x: &mut ExtensionDefinition) {
    x.define_text_only_type(&SPHEROID).storage = 'p';
}

impl Spheroid {
    pub const WGS84: Spheroid =
        Spheroid { semi_major_axis_meters: 6_378_137.0, flattening: 1.0 / 298.257_223_563 };

    /// Returns the spheroid of a longitude/latitude reference system.
    pub fn for_srid(env: &dyn Env, srid: i32) -> PgResult<Spheroid> {
        if srid == WGS84_SRID || srid == 0 {
            return Ok(Spheroid::WGS84);
        }
        let system = super::reference::system_for_srid(env, srid)?;
        system
            .is_geographic()
            .then(|| system.spheroid())
            .ok_or_else(|| postgis_error("Only lon/lat coordinate systems are supported in geography."))
    }

    pub fn sphere(radius_meters: f64) -> Spheroid {
        Spheroid { semi_major_axis_meters: radius_meters, flattening: 0.0 }
    }

    /// Returns the mean radius.
    pub fn mean_radius(self) -> f64 {
        self.semi_major_axis_meters - self.semi_major_axis_meters * self.flattening / 3.0
    }

    /// Returns a lower bound on the length of one radian of arc. It is slightly less than the meridian's radius of
    /// curvature at the equator.
    pub fn min_radius(self) -> f64 {
        self.semi_major_axis_meters * (1.0 - self.flattening).powi(2) * (1.0 - 1e-9)
    }

    /// Returns an upper bound on the length of one radian of arc. It is slightly more than the radius of curvature at
    /// the poles.
    pub fn max_radius(self) -> f64 {
        self.semi_major_axis_meters / (1.0 - self.flattening) * (1.0 + 1e-9)
    }

    pub fn geodesic(self) -> Geodesic {
        if self == Spheroid::WGS84 {
            Geodesic::wgs84()
        } else {
            Geodesic::new(self.semi_major_axis_meters, self.flattening)
        }
    }

    pub fn meters_between(self, a: Coord, b: Coord) -> f64 {
        if self.flattening == 0.0 {
            return self.semi_major_axis_meters
                * Edge(Vector::from_lon_lat(a), Vector::from_lon_lat(b)).length_radians();
        }
        // Normalize the positions, because the latitude of a `geometry` may exceed 90 degrees.
        let [a, b] =
            [a, b].map(|at| if at.y.abs() > 90.0 { Vector::from_lon_lat(at).to_lon_lat() } else { at });
        self.geodesic().inverse(a.y, a.x, b.y, b.x)
    }
}

impl FromDatum<'_> for Spheroid {
    fn from_datum(datum: &Datum) -> PgResult<Self> {
        let ([semi_major_axis_meters, inverse], _) = decode_spheroid(datum)?;
        Ok(Spheroid {
            semi_major_axis_meters,
            flattening: if inverse == 0.0 { 0.0 } else { inverse.recip() },
        })
    }
}

fn decode_spheroid(datum: &Datum) -> PgResult<([f64; 2], &str)> {
    let bytes = datum.as_extension()?.0;
    let numbers = bytes.as_chunks().0.first_chunk::<2>().ok_or_else(corrupt_value_error)?;
    Ok((numbers.map(f64::from_le_bytes), decode_stored_text(&bytes[16..])?))
}

fn input(text: &str, _: i32, _: &dyn Env) -> PgResult<Datum> {
    let parse = || {
        let rest = text.strip_prefix("SPHEROID")?;
        let (name, rest) = rest.strip_prefix(['[', '('])?.strip_prefix('"')?.split_once("\",")?;
        let mut numbers =
            rest.split([',', ']', ')']).map(|number| number.trim().parse().ok().map(f64::to_le_bytes));
        Some([&numbers.next()??, &numbers.next()??, name.as_bytes()].concat())
    };
    let invalid = || postgis_error("a spheroid is written as SPHEROID[\"name\",radius,inverse flattening]");
    Datum::from_extension_bytes(&parse().ok_or_else(invalid)?, &[])
}

fn output(datum: &Datum, _: &dyn Env, out: &mut Vec<u8>) -> PgResult<()> {
    let ([major, inverse], name) = decode_spheroid(datum)?;
    out.extend(format!("SPHEROID(\"{name}\",{major},{inverse})").bytes());
    Ok(())
}
