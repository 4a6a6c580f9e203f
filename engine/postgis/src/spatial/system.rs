//! Spatial reference systems, and transformations between them.
//!
//! A position is unprojected, shifted to WGS 84, shifted to the target datum, and projected. Each datum shift is the
//! most accurate one for that location that does not need a grid file.

use super::epsg::{self, BuiltInSystem, DatumShift, ELLIPSOIDAL_HEIGHT_NAME};
use super::spheroid::Spheroid;
use crate::calls::{notice, postgis_error};
use crate::model::{Coord, Geometry};
use proj4rs::Proj;
use proj4rs::errors::Error;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Env, interrupts};
use std::borrow::Cow;
use std::cell::{Cell, OnceCell};
use std::f64::consts::{FRAC_PI_2, PI, TAU};
use std::sync::LazyLock;

/// PROJ parameters that are rejected, because `proj4rs` would ignore them and compute a wrong result.
const UNSUPPORTED_PARAMETERS: [&str; 6] = ["R_A", "hyperbolic", "geoidgrids", "init", "step", "z_0"];
const NAD27_SRID: i32 = 4267;
/// The maximum length of a PROJ string. Real ones have a few hundred bytes.
const MAX_PROJ_STRING_BYTES: usize = 65_536;

/// A longitude/latitude system without a datum. `proj4rs` applies no datum shift to or from such a system.
static LON_LAT_WITHOUT_DATUM: LazyLock<Proj> =
    LazyLock::new(|| parse_proj_string("+proj=longlat +ellps=WGS84").expect("it is valid"));
static WGS84: LazyLock<Proj> =
    LazyLock::new(|| parse_proj_string("+proj=longlat +datum=WGS84").expect("it is valid"));

type Position = (f64, f64, f64);

pub struct ReferenceSystem {
    projection: Proj,
    /// The factor that converts this system's X and Y to the units of `proj4rs`, which uses radians for angles.
    unit_factor: f64,
    /// The central longitude in radians, if longitudes must be wrapped around it.
    wrap_longitude: Option<f64>,
    vertical_reference: Option<&'static str>,
    /// The shifts from this system's datum to WGS 84. Empty if the datum is unknown.
    datum_shifts: Cow<'static, [DatumShift]>,
    /// For each of this system's datum shifts, a longitude/latitude reference system whose datum is the one that the
    /// shift defines.
    datum_shift_projections: Vec<OnceCell<PgResult<Proj>>>,
    has_reported_missing_grid: Cell<bool>,
}

impl ReferenceSystem {
    pub fn from_entry(entry: &'static BuiltInSystem) -> PgResult<ReferenceSystem> {
        if entry.proj_string.is_empty() {
            return Err(PgError::unsupported("the projection of this reference system"));
        }
        // Drop the vertical parameters. Heights keep their unit, because they are never converted.
        let flat = Vec::from_iter(entry.proj_string.split(' ').filter(|word| !word.starts_with("+v")));
        let mut system = ReferenceSystem::parse(&flat.join(" "))?.with_shifts(entry.datum_shifts().into());
        if entry.uses_gradian_angles && system.is_geographic() {
            system.unit_factor = PI / 200.0;
        }
        Ok(ReferenceSystem { vertical_reference: entry.vertical_reference.as_deref(), ..system })
    }

    /// Parses a PROJ string, or a name such as `EPSG:4326`.
    pub fn parse(text: &str) -> PgResult<ReferenceSystem> {
        let name = text.trim().trim_start_matches("+init=").split_once(':');
        if let Some(entry) =
            name.and_then(|(authority, code)| epsg::find_system(authority, code.parse().ok()?))
        {
            return ReferenceSystem::from_entry(entry);
        }
        if text.contains('[') {
            return Err(PgError::unsupported("a reference system that is defined by WKT alone")
                .hint("Give it a PROJ string."));
        }
        if text.len() > MAX_PROJ_STRING_BYTES {
            return Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, "PROJ string is too long")
                .detail(format!("The limit is {MAX_PROJ_STRING_BYTES} bytes.")));
        }
        let everywhere = |parameter: &str| {
            Cow::from(vec![DatumShift {
                area_of_use: [-180.0, -90.0, 180.0, 90.0],
                accuracy_meters: 0.0,
                lon_lat_offset_radians: [0.0; 2],
                proj_parameter: parameter.into(),
            }])
        };
        let (mut words, mut named, mut given, mut wrap) = (Vec::new(), None, None, None);
        for mut word in text.split_whitespace() {
            let bare = word.trim_start_matches('+');
            match bare.split_once('=').unwrap_or((bare, "")) {
                ("datum", "WGS84" | "NAD83") => named = Some(everywhere("")),
                ("datum", "NAD27") => {
                    (named, word) =
                        (Some(epsg::SYSTEMS_BY_SRID[&NAD27_SRID].datum_shifts().into()), "+ellps=clrk66")
                }
                ("datum", _) => named = Some(everywhere(word)),
                ("nadgrids", "@null" | "null") => (given, word) = (Some(everywhere("")), ""),
                ("nadgrids" | "towgs84", _) => (given, word) = (Some(everywhere(&format!("+{bare}"))), ""),
                ("lon_wrap", degrees) => {
                    wrap = Some(
                        degrees.parse::<f64>().map_err(|_| postgis_error("invalid lon_wrap"))?.to_radians(),
                    )
                }
                (key, _) if UNSUPPORTED_PARAMETERS.contains(&key) => {
                    return Err(PgError::unsupported(format!("the PROJ parameter {word}")));
                }
                _ => {}
            }
            words.push(word);
        }
        let projection = parse_proj_string(&words.join(" "))?;
        let system = ReferenceSystem {
            unit_factor: if projection.is_latlong() { PI / 180.0 } else { 1.0 },
            wrap_longitude: wrap.filter(|_| projection.is_latlong()),
            vertical_reference: projection.is_geocent().then_some(ELLIPSOIDAL_HEIGHT_NAME),
            projection,
            datum_shifts: Cow::default(),
            datum_shift_projections: Vec::new(),
            has_reported_missing_grid: Cell::new(false),
        };
        Ok(system.with_shifts(given.or(named).unwrap_or_default()))
    }

    fn with_shifts(self, datum_shifts: Cow<'static, [DatumShift]>) -> ReferenceSystem {
        ReferenceSystem {
            datum_shift_projections: datum_shifts.iter().map(|_| OnceCell::new()).collect(),
            datum_shifts,
            ..self
        }
    }

    pub fn is_geographic(&self) -> bool {
        self.projection.is_latlong()
    }

    pub fn spheroid(&self) -> Spheroid {
        let (semi_major_axis_meters, minor) = self.projection.ellipse_parameters();
        Spheroid {
            semi_major_axis_meters,
            flattening: (semi_major_axis_meters - minor) / semi_major_axis_meters,
        }
    }

    /// Transforms a geometry's coordinates to the system `to`. Its SRID is not changed.
    pub fn transform(
        &self,
        env: &dyn Env,
        mut geometry: Geometry,
        to: &ReferenceSystem,
    ) -> PgResult<Geometry> {
        if let Some((old, new)) = self
            .vertical_reference
            .zip(to.vertical_reference)
            .filter(|(old, new)| geometry.dims.has_z && old != new)
        {
            return Err(PgError::unsupported(format!(
                "a transformation of heights from \"{old}\" to \"{new}\""
            ))
            .detail("No grids of geoids are built in."));
        }
        let is_same_datum = self.datum_shifts == to.datum_shifts && self.spheroid() == to.spheroid();
        let (shifts, mut outcome) =
            (!is_same_datum && !self.datum_shifts.is_empty() && !to.datum_shifts.is_empty(), Ok(()));
        geometry.shape.edit_coords(|at| {
            if outcome.is_ok() {
                outcome = self.transform_coord(env, *at, to, shifts).map(|moved| *at = moved);
            }
        });
        outcome.map(|()| geometry)
    }

    fn transform_coord(
        &self,
        env: &dyn Env,
        from: Coord,
        to: &ReferenceSystem,
        shifts: bool,
    ) -> PgResult<Coord> {
        interrupts::check()?;
        let start = (from.x * self.unit_factor, from.y * self.unit_factor, from.z);
        let mut at = proj_transform(&self.projection, &LON_LAT_WITHOUT_DATUM, start)?;
        let height = at.2;
        if shifts {
            let ([east, north], datum) = self.choose_datum_shift(env, at)?;
            at = (at.0 + east, at.1 + north, at.2);
            at = datum.map_or(Ok(at), |datum| proj_transform(datum, &WGS84, at))?;
            let ([east, north], datum) = to.choose_datum_shift(env, at)?;
            at = datum.map_or(Ok(at), |datum| proj_transform(&WGS84, datum, at))?;
            at = (at.0 - east, at.1 - north, at.2);
        }
        if [self.vertical_reference, to.vertical_reference] != [Some(ELLIPSOIDAL_HEIGHT_NAME); 2] {
            at.2 = height;
        }
        // World maps reach the poles. In Mercator, PROJ projects them to a very large value but `proj4rs` rejects them,
        // so move the point slightly off the pole.
        if (at.1.abs() - FRAC_PI_2).abs() < 2e-10 && matches!(to.projection.projname(), "merc" | "webmerc") {
            at.1 = (FRAC_PI_2 - 2e-10).copysign(at.1);
        }
        at = proj_transform(&LON_LAT_WITHOUT_DATUM, &to.projection, at)?;
        if let Some(middle) = to.wrap_longitude {
            at.0 -= TAU * ((at.0 - middle) / TAU).round_ties_even();
        }
        // If nothing changed, return the input, because converting to radians and back would alter the last digit.
        Ok(if at == start && self.unit_factor == to.unit_factor {
            from
        } else {
            Coord { x: at.0 / to.unit_factor, y: at.1 / to.unit_factor, z: at.2, m: from.m }
        })
    }

    /// Chooses the best datum shift to WGS 84 for a position. Returns the shift's longitude and latitude offsets, and a
    /// longitude/latitude system on the shift's datum. That system is `None` if the datum is WGS 84.
    fn choose_datum_shift(&self, env: &dyn Env, (x, y, _): Position) -> PgResult<([f64; 2], Option<&Proj>)> {
        let all = || self.datum_shifts.iter().zip(&self.datum_shift_projections);
        let best = |with_grid: bool| {
            let fitting = all().filter(|(shift, _)| {
                shift.grid_file().is_some() == with_grid && shift.covers(x.to_degrees(), y.to_degrees())
            });
            fitting.min_by(|a, b| a.0.accuracy_meters.total_cmp(&b.0.accuracy_meters))
        };
        let chosen = best(false);
        let accuracy_meters = chosen.map_or(f64::INFINITY, |(shift, _)| shift.accuracy_meters);
        let lacking = best(true)
            .filter(|(shift, _)| shift.accuracy_meters < accuracy_meters)
            .and_then(|(shift, _)| shift.grid_file());
        let chosen = chosen.or_else(|| all().find(|(shift, _)| shift.grid_file().is_none()));
        let Some((shift, datum)) = chosen.filter(|_| lacking.is_none() || accuracy_meters.is_finite()) else {
            let grid = lacking.or(self.datum_shifts[0].grid_file()).unwrap_or_default();
            return Err(PgError::unsupported(format!("a transformation with the grid \"{grid}\"")));
        };
        if shift.proj_parameter.is_empty() {
            return Ok((shift.lon_lat_offset_radians, None));
        }
        if let Some(grid) = lacking.filter(|_| !self.has_reported_missing_grid.replace(true)) {
            notice(
                env,
                format!(
                    "the grid \"{grid}\" is not built in; without it the transformation is accurate to {accuracy_meters} m"
                ),
            );
        }
        let (major, minor) = self.projection.ellipse_parameters();
        let datum = datum.get_or_init(|| {
            parse_proj_string(&format!("+proj=longlat +a={major} +b={minor} {}", shift.proj_parameter))
        });
        datum.as_ref().map(|datum| (shift.lon_lat_offset_radians, Some(datum))).map_err(Clone::clone)
    }
}

fn parse_proj_string(text: &str) -> PgResult<Proj> {
    Proj::from_proj_string(text).map_err(|cause| match cause {
        Error::ProjectionNotFound => PgError::unsupported(format!("the projection of \"{text}\"")),
        Error::NadGridNotAvailable => PgError::unsupported(format!("the grid of \"{text}\"")),
        _ => postgis_error(format!("could not parse proj string '{text}'")).detail(cause.to_string()),
    })
}

fn proj_transform(from: &Proj, to: &Proj, mut at: Position) -> PgResult<Position> {
    match proj4rs::transform::transform(from, to, &mut at) {
        Ok(()) if (at.0 + at.1).is_finite() => Ok(at),
        Ok(()) | Err(Error::CoordinateOutOfRange | Error::LatitudeOutOfRange) => {
            Err(postgis_error("a position is outside the range of its reference system"))
        }
        Err(cause) => Err(postgis_error(format!("could not transform a position: {cause}"))),
    }
}
