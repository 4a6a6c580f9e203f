//! Fuzzes the PostGIS input functions. Each accepted value is passed to every output function.

use super::{Fuzzer, encode_query_with_parameter};

const SET_UP_SQL: &str = "
    CREATE EXTENSION IF NOT EXISTS postgis;
    CREATE OR REPLACE FUNCTION written(g geometry) RETURNS int LANGUAGE plpgsql AS $$
    DECLARE
        writer text;
    BEGIN
        FOREACH writer IN ARRAY '{ST_AsEWKT,ST_AsBinary,ST_AsTWKB,ST_AsGeoJSON,ST_AsGML,ST_AsKML,ST_AsSVG,ST_GeoHash,
            ST_AsEncodedPolyline,ST_Summary,text}'::text[] LOOP
            BEGIN
                EXECUTE format('SELECT %s($1)', writer) USING g;
            EXCEPTION WHEN SQLSTATE 'XX000' THEN
            END;
        END LOOP;
        RETURN 0;
    END $$;
    CREATE OR REPLACE FUNCTION by_spheroid(spheroid) RETURNS geometry
        RETURN ST_Point(ST_LengthSpheroid('LINESTRING(0 0,179 1)', $1), 0);
    CREATE OR REPLACE FUNCTION by_projection(text) RETURNS geometry
        RETURN ST_Transform(ST_Transform(ST_Point(1, 50, 4326), $1), $1, 4326);
    CREATE OR REPLACE FUNCTION by_template(text) RETURNS geometry RETURN ST_Point(length(ST_AsLatLonText(ST_Point(1.5, -2), $1)), 0);
    CREATE OR REPLACE FUNCTION by_style(text) RETURNS geometry RETURN ST_Buffer('LINESTRING(0 0,4 0,0 1)'::geometry, 1, $1);
    CREATE OR REPLACE FUNCTION by_modifier(text) RETURNS geometry
        RETURN ST_Point(length(geometry_typmod_out(geometry_typmod_in($1::cstring[]))::text), 0)";

/// Pairs of expressions that write a binary format and read it back.
const BINARY_FORMS: [(&str, &str); 4] = [
    ("ST_AsEWKB(g)", "$1::geometry"),
    ("ST_AsBinary(g, 'XDR')", "ST_GeomFromWKB($1)"),
    // This reader accepts shapes that the others reject.
    ("ST_AsEWKB(g)", "encode($1, 'hex')::geometry"),
    ("ST_AsTWKB(ST_ForceSFS(g), 2, 1, 1, true, true)", "ST_GeomFromTWKB($1)"),
];

#[test]
fn geometry_parsers_handle_malformed_input() {
    Fuzzer::run("fuzz-postgis", |fuzzer| {
        fuzzer.server.psql(SET_UP_SQL);
        // PostGIS rejects input with SQLSTATE XX000, so a panic is detected from the log instead.
        fuzzer.is_internal_error = |error| error.starts_with("XX") && !error.starts_with("XX000");
        for line in include_str!("../../../fuzz/postgis.txt").lines() {
            let (reader, sample) = line.split_once(' ').expect("a function or a type, and its input");
            let call = if reader.contains('_') { format!("{reader}($1)") } else { format!("$1::{reader}") };
            let sql = format!("SELECT written(({call})::geometry)").replace("JSON($1", "JSON($1::text");
            fuzzer
                .fuzz_sample(sample.as_bytes(), false, |text| encode_query_with_parameter(&sql, text, false));
            for (writer, reader) in BINARY_FORMS.iter().filter(|_| reader == "geometry") {
                let sql = format!("SELECT {writer} FROM (SELECT $1::geometry) shapes (g)");
                let answer =
                    fuzzer.send_request(&encode_query_with_parameter(&sql, sample.as_bytes(), false));
                let row = answer.iter().find(|message| message.kind == b'D').expect(&sql);
                let sql = format!("SELECT written({reader})");
                fuzzer.fuzz_sample(row.row_values()[0].expect("not NULL"), true, |bytes| {
                    encode_query_with_parameter(&sql, bytes, true)
                });
            }
        }
    });
}
