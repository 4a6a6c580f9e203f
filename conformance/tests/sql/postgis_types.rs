//! What the script `postgis_types` cannot compare with PostGIS's output: limits, mixed collections and dumps.

use redoubt_conformance::{Server, Suite, say_skipped, scratch_dir, start_postgis, unused_port};

fn start() -> Server {
    Server::start_with(&scratch_dir("postgis-types").join("data"), unused_port(), &[])
}

#[test]
fn what_is_damaged_too_deep_or_not_built_is_refused() {
    let server = start();
    server.psql("CREATE EXTENSION postgis");
    let doubling =
        "'<MultiGeometry id=\"0\"><geometryMembers><MultiGeometry id=\"1\"/>' || (SELECT string_agg(format(
        '<MultiGeometry id=\"%s\"><geometryMembers>%2$s%2$s</geometryMembers></MultiGeometry>', n + 1,
        format('<MultiGeometry type=\"simple\" href=\"#%s\"/>', n)), '') FROM generate_series(1, 60) n)
        || '</geometryMembers></MultiGeometry>'";
    for (value, message) in [
        ("repeat('GEOMETRYCOLLECTION(', 100000)::geometry", "too many chained"),
        ("repeat('010700000001000000', 100000)::geometry", "too many chained"),
        ("ST_GeomFromTWKB(decode(repeat('070001', 100000), 'hex'))", "too many chained"),
        (
            r#"(repeat('{"type":"GeometryCollection","geometries":[', 300) || repeat(']}', 300))::geometry"#,
            "too many chained",
        ),
        ("ST_MemCollect(ST_Point(n, n)) FROM generate_series(1, 300) n", "too many chained"),
        ("ST_GeomFromKML(repeat('<MultiGeometry>', 100000))", "invalid KML"),
        (&format!("ST_GeomFromGML({doubling})"), "invalid GML"),
        ("'0102000000FFFFFFFF'::geometry", "does not match expected size"),
        (r"ST_GeomFromTWKB('\x0200ffffffffffffffff7f')", "does not match expected size"),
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
fn dumps_go_to_postgis_and_back() {
    let theirs = match start_postgis() {
        Ok(target) => target,
        Err(reason) => return say_skipped("dumps of PostGIS", &reason),
    };
    let (suite, ours, file) =
        (Suite::of(15).expect("it runs PostGIS"), start(), scratch_dir("postgis-dump").join("dump.sql"));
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
        let output =
            suite.program(program).args(options).arg("-f").arg(&file).arg(address).output().expect("it runs");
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
