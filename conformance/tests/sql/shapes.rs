//! Geometry that cannot be computed, or not in reasonable time, ends its statement and nothing else.

use redoubt_conformance::{Server, scratch_dir};

const REFUSED: &[(&str, &str)] = &[
    ("ST_Buffer('POINT(0 0)'::geometry, 'NaN'::float8)", "must be a finite value"),
    ("ST_UnaryUnion('LINESTRING(0 0,NaN 1,2 2)')", "invalid coordinates"),
    ("ST_ConvexHull(ST_MakeEnvelope(0, 0, 1, 'Infinity'))", "invalid coordinates"),
    ("ST_Buffer('POINT(0 0)'::geometry, 1, 2000000000)", "too many vertices"),
    ("ST_Segmentize('LINESTRING(0 0,1 1)'::geometry, 1e-300)", "too many vertices"),
    ("ST_FrechetDistance('LINESTRING(0 0,1 1)', 'LINESTRING(0 1,1 2)', 0.00004)", "too many pairs"),
];

#[test]
fn impossible_geometry_is_refused_and_endless_work_is_cancelled() {
    let server = Server::start(&scratch_dir("shapes").join("data"));
    server.psql("CREATE EXTENSION postgis");
    for (call, message) in REFUSED {
        let error = server.try_psql(&format!("SELECT {call}")).expect_err(call);
        assert!(error.contains(message), "{call}: {error}");
    }
    let endless = "SET statement_timeout = 300; SELECT ST_HausdorffDistance('LINESTRING(0 0,1 1)', 'POINT(0 1)', 1e-15)";
    assert!(server.try_psql(endless).expect_err(endless).contains("statement timeout"));
}
