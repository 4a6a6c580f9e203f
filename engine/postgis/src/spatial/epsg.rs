//! The EPSG and Esri spatial reference systems and datum shifts. The data files are generated and documented by
//! `tools/make-reference-systems`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

/// The name that the data files use for heights above the ellipsoid.
pub const ELLIPSOIDAL: &str = "Ellipsoid (metre)";

/// A spatial reference system. Its WKT is not included, because that is too large to keep in memory.
pub struct Entry {
    pub authority: String,
    pub datum: u32,
    pub proj: String,
    pub is_in_grads: bool,
    /// The name of the vertical reference, if the system has heights.
    pub vertical: Option<String>,
}

/// A transformation from a datum to WGS 84.
#[derive(Clone, PartialEq)]
pub struct DatumShift {
    /// The area of use, as west, south, east and north bounds in degrees.
    pub area: [f64; 4],
    pub accuracy_meters: f64,
    /// The offsets that are first added to longitude and latitude, in radians.
    pub offset: [f64; 2],
    /// The PROJ parameter for the transformation. Empty if the coordinates do not change.
    pub parameter: String,
}

pub static SYSTEMS: LazyLock<BTreeMap<i32, Entry>> = LazyLock::new(|| {
    let entry = |[code, authority, datum, proj, wkt]: [&str; 5]| {
        let vertical = wkt.split_once("VERT_CS[\"").and_then(|(_, rest)| rest.split('"').next());
        let vertical = vertical.or(wkt.starts_with("GEOCCS").then_some(ELLIPSOIDAL)).map(String::from);
        let is_in_grads = wkt.contains("UNIT[\"grad\"");
        Some((
            code.parse().ok()?,
            Entry {
                authority: authority.into(),
                datum: datum.parse().ok()?,
                proj: proj.into(),
                is_in_grads,
                vertical,
            },
        ))
    };
    systems_file().lines().map(fields).filter_map(entry).collect()
});

static SHIFTS: LazyLock<BTreeMap<u32, Vec<DatumShift>>> = LazyLock::new(|| {
    let mut shifts = BTreeMap::<_, Vec<_>>::new();
    for [numbers @ .., parameter] in
        decompress(include_bytes!("../../data/shifts.tsv.zst")).lines().map(fields::<9>)
    {
        let [datum, area @ .., accuracy_meters, east, north] =
            numbers.map(|number| number.parse::<f64>().expect("the file has numbers"));
        let offset = [east, north].map(|seconds| (seconds / 3600.0).to_radians());
        shifts.entry(datum as u32).or_default().push(DatumShift {
            area,
            accuracy_meters,
            offset,
            parameter: parameter.into(),
        });
    }
    shifts
});

pub fn find(authority: &str, code: i32) -> Option<&'static Entry> {
    SYSTEMS.get(&code).filter(|entry| entry.authority.eq_ignore_ascii_case(authority))
}

/// Returns the rows of `spatial_ref_sys`, as (SRID, authority, authority's code, WKT, PROJ string).
pub fn rows() -> Vec<(i32, &'static str, i32, String, String)> {
    let mut rows = Vec::new();
    for ([.., wkt], (&code, entry)) in systems_file().lines().map(fields::<5>).zip(&*SYSTEMS) {
        // Include the datum shift, because clients that reproject data themselves get the datum only from this string.
        let usual = entry.shifts().iter().find(|shift| shift.grid().is_none());
        let proj = match usual.filter(|shift| !shift.parameter.is_empty() && !entry.proj.contains("+datum="))
        {
            Some(shift) => entry.proj.replace("+no_defs", &format!("{} +no_defs", shift.parameter)),
            None => entry.proj.clone(),
        };
        rows.push((code, &*entry.authority, code, wkt.into(), proj));
    }
    rows
}

impl Entry {
    /// Returns the shifts for this system's datum, with the preferred ones first.
    pub fn shifts(&self) -> &'static [DatumShift] {
        SHIFTS.get(&self.datum).map_or(&[], Vec::as_slice)
    }
}

impl DatumShift {
    /// Returns the name of the grid file that the shift needs, if any.
    pub fn grid(&self) -> Option<&str> {
        self.parameter.strip_prefix("+nadgrids=")
    }

    pub fn covers(&self, longitude: f64, latitude: f64) -> bool {
        let [west, south, east, north] = self.area;
        let width = if west <= east { east - west } else { east - west + 360.0 };
        (south..=north).contains(&latitude) && (longitude - west).rem_euclid(360.0) <= width
    }
}

fn systems_file() -> String {
    decompress(include_bytes!("../../data/systems.tsv.zst"))
}

fn decompress(file: &[u8]) -> String {
    zstd::Decoder::new(file).and_then(std::io::read_to_string).expect("the file is compiled in")
}

fn fields<const N: usize>(line: &str) -> [&str; N] {
    let mut fields = line.split('\t');
    std::array::from_fn(|_| fields.next().unwrap_or_default())
}
