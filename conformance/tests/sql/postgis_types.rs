//! Tests the cases that the script `postgis_types` cannot compare with PostGIS's output: limits, mixed collections and
//! dumps.

use redoubt_conformance::{Server, Suite, report_skipped, scratch_dir, start_postgis, unused_port};

fn start() -> Server {
    Server::start_with(&scratch_dir("postgis-types").join("data"), unused_port(), &[])
}

#[test]
fn malformed_too_deeply_nested_or_unsupported_geometry_is_rejected() {
    let server = start();
    server.psql("CREATE EXTENSION postgis");
    let doubling =
        "'<MultiGeometry id=\"0\"><geometryMembers><MultiGeometry id=\"1\"/>' || (SELECT string_agg(format(
        '<MultiGeometry id=\"%s\"><geometryMembers>%2$s%2$s</geometryMembers></MultiGeometry>', n + 1,
        format('<MultiGeometry type=\"simple\" href=\"#%s\"/>', n)), '') FROM generate_series(1, 60) n)
        || '</geometryMembers></MultiGeometry>'";
    for (value, message) in [
        ("repeat('GEOMETRYCOLLECTION(', 100000)::geometry", "nested too deeply"),
        ("repeat('010700000001000000', 100000)::geometry", "nested too deeply"),
        ("ST_GeomFromTWKB(decode(repeat('070001', 100000), 'hex'))", "nested too deeply"),
        (
            r#"(repeat('{"type":"GeometryCollection","geometries":[', 300) || repeat(']}', 300))::geometry"#,
            "nested too deeply",
        ),
        ("ST_MemCollect(ST_Point(n, n)) FROM generate_series(1, 300) n", "nested too deeply"),
        ("ST_GeomFromKML(repeat('<MultiGeometry>', 100000))", "invalid KML"),
        (&format!("ST_GeomFromGML({doubling})"), "not a geometry in GML"),
        ("'0102000000FFFFFFFF'::geometry", "ends too early"),
        (r"ST_GeomFromTWKB('\x0200ffffffffffffffff7f')", "ends too early"),
        ("ST_LineFromEncodedPolyline('_p~iF~ps')", "invalid encoded polyline"),
        ("ST_CurveToLine('CIRCULARSTRING(0 0,1 1,2 0)', 1e-300, 2)", "more than 10000000 segments"),
        ("ST_Letters('a')", "is not supported"),
        ("ST_AsGeobuf(t) FROM (SELECT ST_Point(1, 2)) t", "st_asgeobuf is not supported"),
    ] {
        let error = server.try_psql(&format!("SELECT {value}")).expect_err(value);
        assert!(error.contains(message), "{value}: {error}");
    }
}

#[test]
fn each_member_of_a_collection_is_related_in_its_own_dimension() {
    let server = start();
    server.psql("CREATE EXTENSION postgis");
    let mixed = "GEOMETRYCOLLECTION(MULTIPOINT(5 5,9 9),LINESTRING(1 1,6 1),POLYGON((0 0,2 0,2 2,0 2,0 0)))";
    for (other, matrix) in [
        ("LINESTRING(5 5,9 9)", "F02FF11F2"),
        ("LINESTRING(4 1,4 3)", "F02FF1102"),
        ("LINESTRING(1 1,5 1)", "1020F1FF2"),
        ("POLYGON((5 5,9 5,9 9,5 5))", "F02FF1212"),
        ("POLYGON((3 0,4 0,4 2,3 2,3 0))", "102FF1212"),
        ("POLYGON((0 0,2 0,2 2,0 2,0 0))", "2F1F10FF2"),
        ("MULTIPOINT(1 1,4 1,5 5)", "0F2FF1FF2"),
        ("POINT EMPTY", "FF2FF1FF2"),
        (mixed, "2FFF1FFF2"),
    ] {
        let transposed = String::from_iter([0, 3, 6, 1, 4, 7, 2, 5, 8].map(|at| &matrix[at..=at]));
        let both = format!("SELECT ST_Relate('{mixed}', '{other}') || ST_Relate('{other}', '{mixed}')");
        assert_eq!(server.psql(&both).trim(), format!("{matrix}{transposed}"), "{other}");
    }
}

#[test]
fn boundary_node_rules_count_the_lines_that_end_at_a_point() {
    let server = start();
    server.psql("CREATE EXTENSION postgis");
    for (lines, matrices) in [
        ("(0 0,1 0)", "FF10F0FF2 FF10F0FF2 0F1FFFFF2 FF10F0FF2"),
        ("(0 0,1 0,1 1,0 0)", "0F1FFFFF2 FF10FFFF2 FF10FFFF2 0F1FFFFF2"),
        ("(0 0,1 0),(0 0,0 1),(0 0,1 1)", "FF10F0FF2 FF10F0FF2 FF10FFFF2 0F1FF0FF2"),
    ] {
        let by_rule = format!(
            "SELECT string_agg(ST_Relate('MULTILINESTRING({lines})', 'POINT(0 0)', n), ' ') FROM generate_series(1, 4) n"
        );
        assert_eq!(server.psql(&by_rule).trim(), matrices, "{lines}");
    }
}

/// Checks that a line's end point is on its boundary even where the line passes through that point again. PostGIS also
/// treats the crossing as an interior point, unless the line has a vertex there.
#[test]
fn a_line_endpoint_stays_on_the_boundary_when_the_line_passes_through_it() {
    let server = start();
    server.psql("CREATE EXTENSION postgis");
    let lines = "MULTILINESTRING((5 4,4 4),(0 6,4 4,6 6,2 1,4 1,3 1))";
    for (other, matrix) in [("POLYGON((1 0,8 1,5 2,1 0))", "1F2F01102"), ("LINESTRING(3 0,3 2)", "F01FF0102")]
    {
        let both = format!("SELECT ST_Relate('{other}', '{lines}'), ST_Relate('{other}', '{lines}', 2)");
        assert_eq!(server.psql(&both), format!("{matrix}|{matrix}"), "{other}");
    }
}

/// Checks that a zero-width spike of a polygon counts as boundary. Such polygons are invalid, but common. The expected
/// results come from PostGIS.
#[test]
fn a_zero_width_polygon_spike_counts_as_boundary() {
    let server = start();
    server.psql("CREATE EXTENSION postgis");
    let spiked = "POLYGON((0 0,2 0,2 1,4 1,2 1,2 2,0 2,0 0))";
    for (a, b, matrix) in [
        (spiked, "POINT(3 1)", "FF20F1FF2"),
        (spiked, "POLYGON((4 0,6 0,6 2,4 2,4 0))", "212F01212"),
        ("POLYGON((0 0,4 0,4 4,2 4,2 2,2 4,0 4,0 0))", "LINESTRING(2 2,1 1)", "102F01FF2"),
    ] {
        assert_eq!(server.psql(&format!("SELECT ST_Relate('{a}', '{b}')")), matrix, "{b}");
    }
}

/// Checks that two lines are found to overlap even if one of them crosses itself. PostGIS rounds the crossing point,
/// and then misses the overlap.
#[test]
fn line_overlap_is_detected_when_one_line_crosses_itself() {
    let server = start();
    server.psql("CREATE EXTENSION postgis");
    let lines =
        "'MULTILINESTRING((2 0,4 2,2 5),(3 3,1 4,1 5,0 2))', 'LINESTRING(0 0,5 2,4 0,3 1,5 3,0 4,1 4)'";
    assert_eq!(server.psql(&format!("SELECT ST_Relate({lines}), ST_Overlaps({lines})")), "101FF0102|t");
}

#[test]
fn points_along_a_line_or_a_curve_are_triangulated() {
    let server = start();
    server.psql("CREATE EXTENSION postgis");
    for (y, expected) in [("n", "0 0 2100"), ("(n = 1)::int", "2098 1 2100"), ("n * n", "2098 2098 2100")] {
        let counts = format!(
            "SELECT concat_ws(' ', ST_NumGeometries(ST_DelaunayTriangles(g)),
                ST_NumGeometries(ST_TriangulatePolygon(ST_ConvexHull(g))), ST_NumGeometries(ST_VoronoiPolygons(g)))
            FROM (SELECT ST_Collect(ST_Point(n, {y})) g FROM generate_series(1, 2100) n) t"
        );
        assert_eq!(server.psql(&counts).trim(), expected, "{y}");
    }
    // This line has too many points for a quadratic algorithm to finish.
    let line = "ST_Segmentize('LINESTRING(0 0,500000 0)'::geometry, 1)";
    assert_eq!(server.psql(&format!("SELECT ST_NPoints(ST_DelaunayTriangles({line}))")).trim(), "0");
}

/// Checks that the sort order and the hashes of PostGIS values do not change. Stored B-trees, hash indexes and hash
/// partitions depend on them.
#[test]
fn postgis_sort_order_and_hashes_are_stable() {
    let server = start();
    server.psql("CREATE EXTENSION postgis");
    let sorted = [
        ("POINT EMPTY", "-1990532064 6102562990955169016"),
        ("CIRCULARSTRING(0 0,1 2,3 1)", "81320611 -8745501195320489851"),
        ("SRID=3857;LINESTRINGM(-0.1 0 7,1e6 2e6 8)", "-1813136568 -4001879799451730923"),
        ("SRID=4326;POINT(13.4 52.5 -3)", "-1001687805 7702738420890025840"),
        ("POINT(1 2)", "811540607 4660102994827428420"),
    ];
    let hashes = |name: &str, values: &str| {
        server.psql(&format!("SELECT {name}_hash(g) || ' ' || {name}_hash_extended(g, 1) FROM unnest('{{{values}}}'::{name}[]) g ORDER BY g"))
    };
    let shuffled = [3, 0, 4, 2, 1].map(|at| sorted[at].0).join(":");
    assert_eq!(Vec::from_iter(hashes("geometry", &shuffled).lines()), sorted.map(|one| one.1));
    assert_eq!(hashes("geography", sorted[3].0).trim(), sorted[3].1);
}

#[test]
fn geometry_columns_reads_check_constraints_for_any_column_name() {
    let server = start();
    server.psql(r#"CREATE EXTENSION postgis;
        CREATE TABLE odd (a geometry CHECK (ST_SRID(a) = 3857 AND ST_NDims(a) = 4), b geometry CHECK (ST_SRID(b) IN (1, 2)));
        SELECT AddGeometryColumn('odd', 'c"(st_srid(x) = y) = 1', 4326, 'POINT', 3, false)"#);
    let described =
        "SELECT concat_ws(' ', srid, coord_dimension, type) FROM geometry_columns ORDER BY f_geometry_column";
    assert_eq!(
        Vec::from_iter(server.psql(described).lines()),
        ["3857 4 GEOMETRY", "0 2 GEOMETRY", "4326 3 POINT"]
    );
}

#[test]
fn dumps_round_trip_through_postgis() {
    let theirs = match start_postgis() {
        Ok(target) => target,
        Err(reason) => return report_skipped("dumps of PostGIS", &reason),
    };
    let (suite, ours, file) = (
        Suite::for_major(15).expect("it runs PostGIS"),
        start(),
        scratch_dir("postgis-dump").join("dump.sql"),
    );
    ours.psql(
        "CREATE SCHEMA \"G is\"; CREATE EXTENSION postgis SCHEMA \"G is\"; SET search_path = public, \"G is\";
         INSERT INTO spatial_ref_sys VALUES (990000, 'own', 1, '', '+proj=longlat +ellps=GRS80');
         CREATE TABLE places (shape geometry UNIQUE, spot geography(PointZ, 4269), parts geometry(Point)[], extent box3d);
         SELECT AddGeometryColumn('places', 'old', 990000, 'POINTM', 3, false);
         CREATE INDEX ON places USING gist (spot);
         CREATE VIEW named AS SELECT ST_AsGeoJSON(spot), ST_Centroid(shape)::geometry(Point) FROM places;
         INSERT INTO places SELECT shape, 'SRID=4269;POINT(0.1 2 3)', '{POINT(1 2):POINT EMPTY}', shape
         FROM unnest('{CIRCULARSTRING M(0 0 1,1 1 2,2 0 3):TIN Z EMPTY:MULTIPOINT(EMPTY,1e-300 2)}'::geometry[]) shape",
    );
    let run = |program: &str, port: u16, database: &str, options: &[&str]| {
        let address = format!("host=127.0.0.1 port={port} user=postgres dbname={database}");
        let output = suite
            .program_command(program)
            .args(options)
            .arg("-f")
            .arg(&file)
            .arg(address)
            .output()
            .expect("it runs");
        assert!(output.status.success(), "{program}: {}", String::from_utf8_lossy(&output.stderr));
    };
    let dump = |port, database| {
        run("pg_dump", port, database, &[]);
        let text = std::fs::read_to_string(&file).expect("the dump");
        Vec::from_iter(text.lines().filter(|line| !line.starts_with(['-', '\\'])).map(String::from))
    };
    let original = dump(ours.port, "postgres");
    assert!(original.iter().any(|line| line.starts_with("990000\town")));
    ours.psql("CREATE DATABASE back");
    for (port, database) in [(theirs.port, "postgres"), (ours.port, "back")] {
        run("psql", port, database, &["-X", "-vON_ERROR_STOP=1"]);
        assert_eq!(dump(port, database), original);
    }
}
