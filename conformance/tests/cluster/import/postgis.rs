//! A database with PostGIS.

use super::Servers;
use crate::replication::Postgres;
use redoubt_conformance::{scratch_dir, start_postgis};

#[test]
fn a_live_postgis_database_is_imported() {
    let postgres = Postgres { target: start_postgis().expect("PostGIS starts"), home: scratch_dir("import") };
    let (servers, mut old, mut new) = Servers::of(postgres, "--postgres-version=15");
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
    let said =
        servers.succeeds(&["--check"], &["view public.scenes calls public.st_asx3d", "mentions st_asx3d"]);
    assert!(said.lines().count() < 30, "{said}");
    servers.succeeds(&[], &[]);
    old.run(
        "INSERT INTO places (shape) VALUES ('POINT EMPTY'), ('SRID=3857;CIRCULARSTRING ZM (0 0 1 2, 1 1 1 2, 2 0 1 2)');
         UPDATE places SET at = 'POINT(-179.9 60)' WHERE id = 1",
    );
    servers.succeeds(&["--cutover", "--way-back"], &[]);
    for sql in [
        "SELECT md5(string_agg(p::text, '' ORDER BY id)) FROM places p",
        "SELECT id FROM places WHERE ST_DWithin(at, 'POINT(180 60)', 100000) ORDER BY 1",
        "SELECT round(max(ST_Distance(on_moon, ST_Point(0, 0, 990001)))) FROM craters",
    ] {
        new.check(sql, &old.run(sql));
    }
    new.run("UPDATE places SET shape = 'POINT(7 8)' WHERE id = 2");
    servers.succeeds(&["--go-back"], &[]);
    old.check("SELECT ST_AsText(shape) FROM places WHERE id = 2", "POINT(7 8)");
}
