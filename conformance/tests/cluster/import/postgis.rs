//! Tests the import of a database that uses PostGIS.

use super::{Servers, check_output};
use crate::replication::Postgres;
use redoubt_conformance::{TestServer, copy_with_postgis, scratch_dir, start_postgis, unused_port};

#[test]
fn a_live_postgis_database_is_imported() {
    let postgres = Postgres { target: start_postgis().expect("PostGIS starts"), home: scratch_dir("import") };
    let (servers, mut old, mut new) = Servers::start_with(postgres, "--postgres-version=15");
    old.run(
        "CREATE EXTENSION postgis;
         INSERT INTO spatial_ref_sys (srid, proj4text) VALUES (990001, '+proj=longlat +R=1737400'), (990002, '+proj=eqc +R=1737400');
         CREATE TABLE places (id serial PRIMARY KEY, at geography(Point), shape geometry, on_moon geography);
         CREATE INDEX ON places USING gist (at);
         CREATE INDEX by_shape ON places USING gist (shape);
         CREATE INDEX ON places USING gist (ST_Transform(on_moon::geometry, 990002));
         ALTER TABLE places CLUSTER ON by_shape;
         INSERT INTO places (at, shape, on_moon) SELECT ST_Point(n, n / 3.0), ST_Buffer(ST_Point(n, n), 1), ST_Point(n, 1, 990001)
         FROM generate_series(1, 180) n;
         CREATE TABLE craters AS SELECT on_moon::geography(Point, 990001) FROM places;
         CREATE VIEW scenes AS SELECT ST_AsX3D(shape) FROM places;
         CREATE FUNCTION scene(g geometry) RETURNS text LANGUAGE plpgsql AS 'BEGIN RETURN ST_AsX3D(g); END'",
    );
    let said = servers
        .assert_succeeds(&["--check"], &["view public.scenes calls public.st_asx3d", "mentions st_asx3d"]);
    assert!(said.lines().count() < 30, "{said}");
    servers.assert_succeeds(&[], &[]);
    old.run(
        "INSERT INTO places (shape) VALUES ('POINT EMPTY'), ('SRID=3857;CIRCULARSTRING ZM (0 0 1 2, 1 1 1 2, 2 0 1 2)');
         UPDATE places SET at = 'POINT(-179.9 60)' WHERE id = 1",
    );
    servers.assert_succeeds(&["--cutover", "--way-back"], &[]);
    for sql in [
        "SELECT md5(string_agg(p::text, '' ORDER BY id)) FROM places p",
        "SELECT id FROM places WHERE ST_DWithin(at, 'POINT(180 60)', 100000) ORDER BY 1",
        "SELECT round(max(ST_Distance(on_moon, ST_Point(0, 0, 990001)))) FROM craters",
    ] {
        new.assert_result(sql, &old.run(sql));
    }
    new.run("UPDATE places SET shape = 'POINT(7 8)' WHERE id = 2");
    servers.assert_succeeds(&["--go-back"], &[]);
    old.assert_result("SELECT ST_AsText(shape) FROM places WHERE id = 2", "POINT(7 8)");
}

#[test]
fn unused_postgis_add_on_extensions_are_skipped() {
    let home = scratch_dir("import");
    let suite = copy_with_postgis(&home).expect("PostGIS");
    // Debian creates these files as links when it installs the packages.
    for name in ["postgis_topology", "postgis_tiger_geocoder"] {
        let file = |end| suite.root.join(format!("usr/share/postgresql/15/extension/{name}{end}.control"));
        std::fs::copy(file("-3"), file("")).expect("copied");
    }
    let mut target = TestServer::postgres(&suite, &[], home.join("server"), unused_port());
    target.settings = &["wal_level=logical"];
    target.start_fresh().expect("PostgreSQL starts");
    let (servers, mut old, mut new) = Servers::start_with(Postgres { target, home }, "--postgres-version=15");
    old.run(
        "CREATE EXTENSION postgis; CREATE EXTENSION postgis_topology; CREATE EXTENSION fuzzystrmatch;
         CREATE EXTENSION postgis_tiger_geocoder;
         CREATE TABLE places AS SELECT ST_Point(1, 2) AS at, 'x' AS state;
         CREATE FUNCTION near(g geometry) RETURNS bool LANGUAGE plpgsql AS 'BEGIN RETURN ST_Intersects(ST_Simplify(g, 1), g); END'",
    );
    let left_out =
        |name: &str| format!("EXTENSION {name} is left out, since the target lacks it and nothing");
    let (topology, geocoder) = ("postgis_topology", "postgis_tiger_geocoder");
    for (using, undoing, used, unused) in [
        ("CREATE TABLE plots (shape topology.topogeometry)", "DROP TABLE plots", topology, geocoder),
        (
            "INSERT INTO topology.topology VALUES (1, 'city', 0, 0, false)",
            "DELETE FROM topology.topology",
            topology,
            geocoder,
        ),
        (
            "CREATE PROCEDURE find() LANGUAGE plpgsql AS $$BEGIN PERFORM Geocode ('1 Main St'); END$$",
            "DROP PROCEDURE find",
            geocoder,
            topology,
        ),
    ] {
        old.run(using);
        check_output(
            &mut servers.command(&["--check"]),
            false,
            &[&format!("problem: EXTENSION {used}"), &left_out(unused)],
        );
        old.run(undoing);
    }
    servers.assert_succeeds(&[], &[&left_out(topology), &left_out(geocoder)]);
    let said = servers.assert_succeeds(&["--cutover"], &["Left out: EXTENSION postgis_topology, since"]);
    assert!(!said.contains("belongs to extension postgis_t"), "{said}");
    new.assert_result("SELECT ST_AsText(at), near(at) FROM places", "POINT(1 2)|t");
}
