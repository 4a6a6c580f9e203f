//! Tests that geometry which cannot be computed, or not in reasonable time, fails only its own statement.

use redoubt_conformance::{Server, scratch_dir, unused_port};

const ERROR_CASES: &[(&str, &str)] = &[
    ("ST_Buffer('POINT(0 0)'::geometry, 'NaN'::float8)", "infinite or NaN"),
    ("ST_UnaryUnion('LINESTRING(0 0,NaN 1,2 2)')", "these coordinates"),
    ("ST_ConvexHull(ST_MakeEnvelope(0, 0, 1, 'Infinity'))", "these coordinates"),
    ("ST_Buffer('POINT(0 0)'::geometry, 1, 2000000000)", "too many vertices"),
    ("ST_Segmentize('LINESTRING(0 0,1 1)'::geometry, 1e-300)", "too many vertices"),
    ("ST_Transform(ST_Point(0, 0, 4326), repeat('+a=1 ', 20000))", "too long"),
];

#[test]
fn invalid_geometry_is_rejected_and_endless_work_is_cancelled() {
    let server = Server::start(&scratch_dir("shapes").join("data"));
    server.psql("CREATE EXTENSION postgis");
    for (call, message) in ERROR_CASES {
        let error = server.try_psql(&format!("SELECT {call}")).expect_err(call);
        assert!(error.contains(message), "{call}: {error}");
    }
    for endless in [
        "ST_HausdorffDistance('LINESTRING(0 0,1 1)', 'POINT(0 1)', 1e-15)",
        "ST_FrechetDistance('LINESTRING(0 0,1 1)', 'LINESTRING(0 1,1 2)', 1e-5)",
    ] {
        let error =
            server.try_psql(&format!("SET statement_timeout = 300; SELECT {endless}")).expect_err(endless);
        assert!(error.contains("statement timeout"), "{endless}: {error}");
    }
}

/// Checks that inputs with many parts or many namespaces are processed in less than quadratic time. A quadratic
/// algorithm would take many minutes at these sizes.
#[test]
fn many_geometry_parts_or_gml_namespaces_take_less_than_quadratic_time() {
    let server = Server::start(&scratch_dir("shapes").join("data"));
    server.psql(
        "CREATE EXTENSION postgis;
         CREATE TABLE t AS SELECT ST_Collect(p) points, ST_Collect(ST_MakeLine(p, ST_Translate(p, 0.001, 0))) lines,
             ST_Buffer(ST_Point(0, 0), 1, 25000) circle
         FROM generate_series(1, 100000) i, ST_Point(i % 300 / 600.0, i / 300 / 600.0) p",
    );
    let gml = "'<Point ' || (SELECT string_agg(format('xmlns:p%s=\"u\"', i), ' ') FROM generate_series(1, 200000) i) || '>'
        || repeat('<q:a/>', 200000) || '<pos>1 2</pos></Point>'";
    for (query, expected) in [
        ("ST_Touches(points, circle) FROM t", "f"),
        ("ST_Relate(lines, circle) FROM t", "1FF0FF212"),
        (&format!("ST_AsText(ST_GeomFromGML({gml}))"), "POINT(1 2)"),
    ] {
        assert_eq!(server.psql(&format!("SET statement_timeout = '20s'; SELECT {query}")), expected);
    }
}

#[test]
fn large_geometry_stays_within_the_memory_limit() {
    const MEMORY_LIMIT_KB: u64 = 300_000;
    let settings = [&format!("-credoubt.memory_limit={MEMORY_LIMIT_KB}"), "-cshared_buffers=32MB"];
    let server = Server::start_with(&scratch_dir("shapes").join("data"), unused_port(), &settings);
    server.psql("CREATE EXTENSION postgis");
    for (call, expected) in [
        ("ST_NPoints(ST_Buffer(ST_Collect(ST_Expand(ST_Point(i * 9, 0), 1)), 1, 2000)) FROM generate_series(1, 20000) i", None),
        (r#"ST_X(ST_GeomFromGeoJSON('{"type":"Point","coordinates":[1,2],"crs":[' || repeat('{"":0},', 2000000) || '0]}'))"#, Some("1")),
        ("ST_NPoints(ST_GeomFromKML('<Point>' || repeat('<a><b/></a>', 1200000) || '</Point>'))", None),
        // A million triangles.
        (r"ST_NPoints(ST_GeomFromTWKB('\x0600c0843d' || decode(repeat('01040000020000020000', 1000000), 'hex')))", None),
        ("length(ST_Summary((repeat('GEOMETRYCOLLECTION(', 198) || 'MULTIPOINT(' || repeat('EMPTY,', 1000000) || '0 0' || repeat(')', 199))::geometry))", None),
        // A comb shape, in which each tooth spans the full width.
        ("ST_Area(ST_Union(ST_MakePolygon(ST_AddPoint(ST_AddPoint(ST_MakeLine(ST_Point((i + 1) / 2 % 2 + 1e-9, i / 2) ORDER BY i), ST_Point(-1, 0)), ST_Point(1e-9, 0))),
            ST_MakeEnvelope(-2, -1, 2, 60000))) FROM generate_series(0, 99999) i", Some("240004")),
    ] {
        match (server.try_psql(&format!("SELECT {call}")), expected) {
            (Ok(answer), Some(expected)) => assert_eq!(answer, expected, "{call}"),
            (Err(error), None) => assert!(error.contains("redoubt.memory_limit"), "{call}: {error}"),
            (outcome, _) => panic!("{call}: {outcome:?}"),
        }
        let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid())).expect("the server runs");
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next());
        // The peak includes the pages of the executable itself.
        assert!(peak.and_then(|kb| kb.parse::<u64>().ok()).expect("its peak") < 2 * MEMORY_LIMIT_KB, "{call}: {status}");
    }
}
