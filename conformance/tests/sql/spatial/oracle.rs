//! Runs the same queries on Redoubt and on Debian's PostGIS, and compares the results.

use redoubt_conformance::{
    Server, TestServer, copy_with_postgis, report_skipped, scratch_dir, start_postgis, unused_port,
};
use std::process::Command;

/// Points, lines and star polygons with holes, from 100 m to 1,000 km wide, in groups around a pole, the date line and
/// other places.
const SHAPES_SQL: &str = "
    CREATE EXTENSION postgis;
    CREATE FUNCTION dice(n int) RETURNS float8 LANGUAGE sql RETURN (hashint4(n) & 65535) / 65536.0;
    CREATE FUNCTION star(at geography, meters float8, seed int) RETURNS geometry LANGUAGE sql RETURN (
        SELECT ST_MakeLine(ST_Project(at, meters * (1 + dice(seed * 50 + n % 12)), radians(n % 12 * 30))::geometry ORDER BY n)
        FROM generate_series(0, 12) n);
    CREATE TABLE shapes AS SELECT id, id / 12 AS place, ST_AsText(CASE id % 4
            WHEN 0 THEN ST_MakePolygon(star(at, meters, id), ARRAY[star(at, meters / 3, id)])
            WHEN 1 THEN ST_RemovePoint(star(at, meters / 2, id), 0) ELSE at::geometry END, 7)::geography AS g
    FROM generate_series(0, 239) id, power(10, 1.7 + id / 48) meters,
         ST_Project(('{POINT(0 89.9999),POINT(180 0),POINT(-179 -60),POINT(13 52)}'::text[])[id / 12 % 4 + 1]::geography,
                    2 * meters * dice(id), 6 * dice(-id)) at";
const SHAPE_PAIRS_FROM_CLAUSE: &str = "FROM shapes a JOIN shapes b ON a.place = b.place AND a.id <> b.id";

/// A query that selects one reference system, with the center of its area, for each EPSG combination of projection
/// method and datum. System 5520 is excluded, because none of its datum's shifts covers its center. In that case PROJ
/// applies no shift, while Redoubt applies the datum's first shift.
const SAMPLE_SYSTEMS_QUERY: &str = "
    SELECT '(' || min(p.code) || ',' || ((west_lon + east_lon) / 2) || ',' || ((south_lat + north_lat) / 2) || ')'
    FROM projected_crs p JOIN conversion_table c ON (c.auth_name, c.code) = (conversion_auth_name, conversion_code)
    JOIN usage ON (object_table_name, object_auth_name, object_code) = ('projected_crs', p.auth_name, p.code)
    JOIN extent e ON (e.auth_name, e.code) = (extent_auth_name, extent_code)
    WHERE p.auth_name = 'EPSG' AND NOT p.deprecated AND west_lon < east_lon AND p.code <> 5520
    GROUP BY method_code, geodetic_crs_code";

/// The spatial reference systems for which EPSG has several equally accurate datum shifts, and PROJ picks a different
/// shift than Redoubt.
const SRIDS_WITH_AMBIGUOUS_DATUM_SHIFT: [&str; 8] =
    ["3063|", "3110|", "3912|", "5643|", "5825|", "28600|", "29849|", "29874|"];

/// Returns the rows in which a number differs by more than the tolerance, or anything else differs at all.
fn differing_rows(theirs: &str, ours: &str, tolerance: f64) -> Vec<String> {
    let is_near = |(a, b): (&str, &str)| {
        a == b
            || a.parse().ok().zip(b.parse().ok()).is_some_and(|(a, b): (f64, f64)| (a - b).abs() <= tolerance)
    };
    assert!(!ours.is_empty() && theirs.lines().count() == ours.lines().count());
    let differing =
        theirs.lines().zip(ours.lines()).filter(|(a, b)| !a.split('|').zip(b.split('|')).all(is_near));
    differing.map(|(theirs, ours)| format!("{ours} should be {theirs}")).collect()
}

#[test]
fn geography_measurements_match_postgis() {
    let Ok(postgis) = start_postgis().inspect_err(|why| report_skipped("PostGIS", why)) else { return };
    let server = Server::start(&scratch_dir("geography").join("data"));
    postgis.run_sql("postgres", SHAPES_SQL).expect("the shapes are made");
    server.psql(SHAPES_SQL);
    let queries = [
        "SELECT id, ST_Length(g), ST_Perimeter(g, false), sqrt(ST_Area(g)), ST_NPoints(ST_Segmentize(g, 50000)::geometry) FROM shapes".into(),
        format!("SELECT a.id, b.id, ST_Distance(a.g, b.g), ST_Distance(a.g, b.g, false), ST_Intersects(a.g, b.g), ST_DWithin(a.g, b.g, 3000) {SHAPE_PAIRS_FROM_CLAUSE}"),
        format!("SELECT a.id, b.id, ST_Covers(a.g, b.g) {SHAPE_PAIRS_FROM_CLAUSE} WHERE a.id % 4 = 0 AND b.id % 4 > 1"),
        format!("SELECT a.id, b.id, 1e6 * ST_Azimuth(a.g, b.g) {SHAPE_PAIRS_FROM_CLAUSE} WHERE a.id % 4 > 1 AND b.id % 4 > 1"),
        "SELECT id, ST_Perimeter(ST_Buffer(g, 5000)) FROM shapes WHERE id % 4 > 1".into(),
    ];
    let found = queries.map(|query| query + " ORDER BY 1, 2").map(|query| {
        differing_rows(
            &postgis.run_sql("postgres", &query).expect("PostGIS answers"),
            &server.psql(&query),
            0.001,
        )
    });
    assert!(found.iter().all(Vec::is_empty), "{found:#?}");
}

#[test]
fn transformations_agree_with_proj_to_two_centimeters() {
    let home = scratch_dir("transformations");
    let Ok(suite) = copy_with_postgis(&home).inspect_err(|why| report_skipped("PostGIS", why)) else {
        return;
    };
    let data = suite.root.join("usr/share/proj");
    let files = data.read_dir().expect("PROJ has data").flatten().map(|file| file.path());
    files
        .filter(|path| path.extension() == Some("gsb".as_ref()))
        .try_for_each(std::fs::remove_file)
        .expect("its grids are removed");
    let mut postgis = TestServer::postgres(&suite, &[], home.join("postgres"), unused_port());
    postgis.start_fresh().expect("PostgreSQL starts");
    let program = "import sqlite3, sys; print(*(row for row, in sqlite3.connect(sys.argv[1]).execute(sys.argv[2])), sep=',')";
    let samples = Command::new("python3")
        .args(["-c", program])
        .arg(data.join("proj.db"))
        .arg(SAMPLE_SYSTEMS_QUERY)
        .output()
        .expect("Python runs");
    let query = format!(
        "CREATE EXTENSION postgis;
         CREATE FUNCTION moved(at geometry, code int) RETURNS text LANGUAGE plpgsql AS $$ BEGIN
             at := ST_Transform(at, 'EPSG:4326', 'EPSG:' || code);
             RETURN ST_X(at) || '|' || ST_Y(at);
         EXCEPTION WHEN OTHERS THEN RETURN SQLSTATE; END $$;
         SELECT code, moved(ST_Point(x, y), code) FROM (VALUES {}) samples (code, x, y) ORDER BY 1",
        String::from_utf8_lossy(&samples.stdout)
    );
    let ours = Server::start(&home.join("data")).psql(&query);
    let theirs = postgis.run_sql("postgres", &query).expect("PostGIS answers");
    let (mut found, far) = (differing_rows(&theirs, &ours, 0.02), differing_rows(&theirs, &ours, 4.0));
    found.retain(|line| {
        far.contains(line) || !SRIDS_WITH_AMBIGUOUS_DATUM_SHIFT.iter().any(|code| line.starts_with(code))
    });
    let (refused, wrong): (Vec<_>, Vec<_>) = found.iter().partition(|line| line.contains("0A000"));
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert!(refused.len() < ours.lines().count() / 10, "{refused:#?}");
}
