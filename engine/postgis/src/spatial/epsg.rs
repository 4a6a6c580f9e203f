//! The EPSG and Esri spatial reference systems and datum shifts. The data files are generated and documented by
//! `tools/make-reference-systems`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The name that the data files use for heights above the ellipsoid.
pub const ELLIPSOIDAL_HEIGHT_NAME: &str = "Ellipsoid (metre)";

/// A built-in spatial reference system. Its WKT definition is not included, because the definitions are too large to
/// keep in memory.
pub struct BuiltInSystem {
    pub authority: String,
    pub datum_code: u32,
    pub proj_string: String,
    pub uses_gradian_angles: bool,
    /// The name of the vertical reference surface from which heights are measured, if the system has heights.
    pub vertical_reference: Option<String>,
}

/// A transformation from a datum to WGS 84.
#[derive(Clone, PartialEq)]
pub struct DatumShift {
    /// The area of use, as west, south, east and north bounds in degrees.
    pub area_of_use: [f64; 4],
    pub accuracy_meters: f64,
    /// The offsets, in radians, that are added to longitude and latitude as the first step of the datum shift.
    pub lon_lat_offset_radians: [f64; 2],
    /// The PROJ parameter that performs this datum shift. Empty if the coordinates do not change.
    pub proj_parameter: String,
}

pub static SYSTEMS_BY_SRID: LazyLock<BTreeMap<i32, BuiltInSystem>> = LazyLock::new(|| {
    let entry = |[code, authority, datum, proj, wkt]: [&str; 5]| {
        let vertical = wkt.split_once("VERT_CS[\"").and_then(|(_, rest)| rest.split('"').next());
        let vertical_reference =
            vertical.or(wkt.starts_with("GEOCCS").then_some(ELLIPSOIDAL_HEIGHT_NAME)).map(String::from);
        let is_in_grads = wkt.contains("UNIT[\"grad\"");
        Some((
            code.parse().ok()?,
            BuiltInSystem {
                authority: authority.into(),
                datum_code: datum.parse().ok()?,
                proj_string: proj.into(),
                uses_gradian_angles: is_in_grads,
                vertical_reference,
            },
        ))
    };
    load_reference_systems_tsv().lines().map(split_fields).filter_map(entry).collect()
});

static SHIFTS_BY_DATUM: LazyLock<BTreeMap<u32, Vec<DatumShift>>> = LazyLock::new(|| {
    let mut shifts = BTreeMap::<_, Vec<_>>::new();
    for [numbers @ .., parameter] in
        decompress(include_bytes!("../../data/shifts.tsv.zst")).lines().map(split_fields::<9>)
    {
        let [datum, area_of_use @ .., accuracy_meters, east, north] =
            numbers.map(|number| number.parse::<f64>().expect("the file has numbers"));
        let offset = [east, north].map(|seconds| (seconds / 3600.0).to_radians());
        shifts.entry(datum as u32).or_default().push(DatumShift {
            area_of_use,
            accuracy_meters,
            lon_lat_offset_radians: offset,
            proj_parameter: parameter.into(),
        });
    }
    shifts
});

pub fn find_system(authority: &str, code: i32) -> Option<&'static BuiltInSystem> {
    SYSTEMS_BY_SRID.get(&code).filter(|entry| entry.authority.eq_ignore_ascii_case(authority))
}

/// Returns the rows of `spatial_ref_sys`, as (SRID, authority, authority's code, WKT, PROJ string).
pub fn spatial_ref_sys_rows() -> Vec<(i32, &'static str, i32, String, String)> {
    let mut rows = Vec::new();
    for ([.., wkt], (&code, entry)) in
        load_reference_systems_tsv().lines().map(split_fields::<5>).zip(&*SYSTEMS_BY_SRID)
    {
        // Include the datum shift, because clients that reproject data themselves get the datum only from this string.
        let usual = entry.datum_shifts().iter().find(|shift| shift.grid_file().is_none());
        let proj = match usual
            .filter(|shift| !shift.proj_parameter.is_empty() && !entry.proj_string.contains("+datum="))
        {
            Some(shift) => {
                entry.proj_string.replace("+no_defs", &format!("{} +no_defs", shift.proj_parameter))
            }
            None => entry.proj_string.clone(),
        };
        rows.push((code, &*entry.authority, code, wkt.into(), proj));
    }
    rows
}

impl BuiltInSystem {
    /// Returns the datum shifts (conversions to WGS 84) for this system's datum, with the preferred ones first.
    pub fn datum_shifts(&self) -> &'static [DatumShift] {
        SHIFTS_BY_DATUM.get(&self.datum_code).map_or(&[], Vec::as_slice)
    }
}

impl DatumShift {
    /// Returns the name of the grid file that the datum shift needs, if any.
    pub fn grid_file(&self) -> Option<&str> {
        self.proj_parameter.strip_prefix("+nadgrids=")
    }

    pub fn covers(&self, longitude: f64, latitude: f64) -> bool {
        let [west, south, east, north] = self.area_of_use;
        let width = if west <= east { east - west } else { east - west + 360.0 };
        (south..=north).contains(&latitude) && (longitude - west).rem_euclid(360.0) <= width
    }
}

fn load_reference_systems_tsv() -> String {
    decompress(include_bytes!("../../data/systems.tsv.zst"))
}

fn decompress(file: &[u8]) -> String {
    zstd::Decoder::new(file).and_then(std::io::read_to_string).expect("the file is compiled in")
}

fn split_fields<const N: usize>(line: &str) -> [&str; N] {
    let mut fields = line.split('\t');
    std::array::from_fn(|_| fields.next().unwrap_or_default())
}
