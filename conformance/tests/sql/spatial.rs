//! Compares spatial indexes with table scans, and compares geography and reference systems with PostGIS.

mod oracle;

use crate::extension_indexes::check_indexes_match_scan;
use redoubt_conformance::{Server, scratch_dir};

/// Creates a table with values of every dimension, including empty values and NULLs. Half of the geography values are
/// clustered around a pole or the date line.
const CREATE_TABLE_SQL: &str = "CREATE EXTENSION postgis; CREATE TABLE t (id int, g geometry, e geography);
    CREATE FUNCTION row_for(id int) RETURNS t IMMUTABLE LANGUAGE sql AS $$
        SELECT id, (ARRAY[ST_Point(x, y), ST_PointZ(x, y, id % 9), ST_PointM(x, y, id % 9), ST_PointZM(x, y, 1, id % 9), 'POINT EMPTY',
                          ST_MakeEnvelope(x, y, x + 9, y + 5), ST_MakeLine(ST_PointZ(x, y, 0), ST_PointZ(y, 3, 5))])[abs(id) % 8],
            (ARRAY[ST_Point(x * 3.6, y * 1.8), ST_Point(x * 3.6, 89 + y / 50), ST_Point(sign(x) * 180 - x / 20, y / 20), 'POINT EMPTY',
                   ST_MakeLine(ST_Point(120 + x, y), ST_Point(-125, 80)), ST_MakeEnvelope(-178, y, 177, y + 3)])[abs(id) % 7]::geography
        FROM float8(hashint4(id) % 500 / 10.0) x, float8(hashint4(-id) % 50) y $$;
    INSERT INTO t SELECT new.* FROM generate_series(1, 900) i, row_for(i) new";

const GEOMETRIES: [&str; 4] =
    ["'POINT EMPTY'::geometry", "(row_for(4)).g", "ST_MakeEnvelope(-20, -9, 7.3, 30)", "(row_for(7)).g"];
const GEOGRAPHIES: [&str; 5] = [
    "'POINT(0 90)'::geography",
    "'POINT(-180 0.5)'::geography",
    "'LINESTRING(10 70, -170 70)'::geography",
    "'POLYGON((0 85, 120 85, -120 85, 0 85))'::geography",
    "'POLYGON((170 -20, -170 -20, -170 20, 170 20, 170 -20))'::geography",
];

/// Compares an index with a table scan, substituting each operand for `$`. The low fill factor produces trees with
/// three levels.
fn check_index(index: &str, operands: &[&str], conditions: &str, distances: &[&str]) {
    let searches =
        conditions.split("; ").map(|condition| format!("SELECT count(*), sum(id) FROM t WHERE {condition}"));
    let orders = distances.iter().map(|distance| format!("SELECT {distance} FROM t ORDER BY 1 LIMIT 700"));
    let with_operands = |query: String| {
        operands.iter().map(move |operand| query.replace('$', &format!("(SELECT {operand})")))
    };
    let options = if index.starts_with("brin") { "pages_per_range = 1" } else { "fillfactor = 10" };
    let setup = format!("{CREATE_TABLE_SQL}; CREATE INDEX ON t USING {index} WITH ({options})");
    check_indexes_match_scan(
        "indexes-postgis",
        &setup,
        "g, e",
        &Vec::from_iter(searches.chain(orders).flat_map(with_operands)),
    );
}

#[test]
fn a_geometry_index_matches_a_table_scan() {
    let conditions = "g && $; g ~ $; g @ $; g ~= $; g << $; g &< $; g &> $; g >> $; g <<| $; g &<| $; g |&> $; g |>> $; \
        ST_Intersects(g, $); ST_Contains($, g); ST_Covers(g, $); ST_Within(g, $); ST_Touches($, g); ST_Equals($, g); \
        ST_DWithin($, g, 7); ST_DFullyWithin(g, $, 50); ST_3DDWithin(g, $, 3); ST_DWithin(g, $, 2) OR ST_Crosses(g, $)";
    check_index("gist (g)", &GEOMETRIES, conditions, &["g <-> $", "$ <#> g"]);
}

#[test]
fn a_geography_index_matches_a_table_scan() {
    let conditions = "e && $; ST_Intersects($, e); ST_Covers($, e); ST_DWithin(e, $, 90000); ST_DWithin($, e, 15e6, false)";
    check_index("gist (e)", &GEOGRAPHIES, conditions, &["e <-> $"]);
}

#[test]
fn nd_gist_spgist_and_brin_spatial_indexes_match_a_table_scan() {
    let in_space =
        "g &&& $; g ~~ $; g @@ $; g ~~= $; ST_3DDWithin(g, $, 3); ST_3DIntersects($, g); ST_DWithin(g, $, 9)";
    check_index("gist (g gist_geometry_ops_nd)", &GEOMETRIES, in_space, &["g <<->> $"]);
    check_index("spgist (g spgist_geometry_ops_3d)", &GEOMETRIES, "g &/& $; g @>> $; g <<@ $; g ~== $", &[]);
    check_index("brin (g)", &GEOMETRIES, "g ~= $; ST_Within(g, $); ST_DWithin(g, $, 3)", &[]);
    check_index("brin (e)", &GEOGRAPHIES, "ST_DWithin(e, $, 90000)", &[]);
}

#[test]
fn a_dump_contains_only_user_defined_reference_systems() {
    let server = Server::start(&scratch_dir("reference-systems").join("data"));
    // The second SRID is built into Redoubt, but unused in PostGIS.
    server.psql(
        "CREATE EXTENSION postgis;
         INSERT INTO spatial_ref_sys (srid, proj4text) VALUES (990001, '+proj=eqc +R=1'), (9377, '+proj=eqc +R=2')",
    );
    let condition = server.psql("SELECT extcondition[1] FROM pg_extension WHERE extname = 'postgis'");
    let dumped = format!(
        "SELECT srid, ST_AsText(ST_Transform(ST_Point(180, 0, 4326), srid), 2) FROM spatial_ref_sys {condition} ORDER BY 1"
    );
    assert_eq!(server.psql(&dumped), "9377|POINT(6.28 0)\n990001|POINT(3.14 0)");

    // ON CONFLICT decides what happens to a built-in row.
    let upsert = "INSERT INTO spatial_ref_sys (srid, srtext) VALUES (3857, 'own') ON CONFLICT (srid) DO";
    server.psql(&format!("{upsert} NOTHING"));
    assert_eq!(server.psql(&dumped), "9377|POINT(6.28 0)\n990001|POINT(3.14 0)");
    server.psql(&format!("{upsert} UPDATE SET srtext = excluded.srtext"));
    assert_eq!(server.psql("SELECT auth_name, srtext FROM spatial_ref_sys WHERE srid = 3857"), "EPSG|own");

    let refused =
        server.try_psql("SELECT ST_Transform(ST_Point(9, 50, 4326), '+proj=longlat +nadgrids=hesse.gsb')");
    assert!(refused.as_ref().is_err_and(|error| error.contains("grid \"hesse.gsb\"")), "{refused:?}");
    let said =
        server.psql_command().args(["-c", "SELECT ST_Transform(ST_Point(-1, 52, 4326), 27700)"]).output();
    assert!(String::from_utf8_lossy(&said.expect("psql runs").stderr).contains("OSTN15"));
}

#[test]
fn spatial_join_and_dwithin_row_estimates_are_within_a_factor_of_three() {
    let server = Server::start(&scratch_dir("spatial-estimates").join("data"));
    server.psql(
        "CREATE EXTENSION postgis;
         CREATE TABLE t AS SELECT id, g, g::geography AS e
         FROM generate_series(1, 3000) id, ST_Point((hashint4(id) / 1e9) ^ 3, 50 + hashint4(-id) / 1e9) g;
         CREATE TABLE areas AS SELECT ST_Expand(g, 0.2) AS area FROM t WHERE id <= 20; ANALYZE t, areas",
    );
    for rows in [
        "t JOIN areas ON ST_Contains(area, g)",
        "t WHERE EXISTS (SELECT FROM areas WHERE ST_DWithin(area, g, 0.3))",
        "t WHERE ST_DWithin(g, 'POINT(5 50)', 0.5)",
        "t WHERE ST_DWithin(e, 'POINT(0 50)', 20000)",
    ] {
        let plan = server.psql(&format!("EXPLAIN ANALYZE SELECT FROM {rows}"));
        let counts = plan.split("rows=").filter_map(|rest| rest.split(' ').next()?.parse::<f64>().ok());
        let counts = Vec::from_iter(counts);
        assert!((counts[0] / counts[1]).ln().abs() < 3_f64.ln(), "{plan}");
    }
}
