//! Measures how a server sorts geometries. Redoubt's sort key is derived from PostGIS's results for these queries.

use redoubt_conformance::{Server, report_skipped, scratch_dir, start_postgis};

const SET_UP_SQL: &str = "CREATE EXTENSION postgis;
    CREATE TABLE probes AS SELECT n, hashint4(n) / 2 ^ 31 * 170 x, hashint4(-n) / 2 ^ 31 * 80 y FROM generate_series(1, 24) n";

const MEASUREMENTS: [(&str, &str); 5] = [
    // A square grid of evenly spaced points is sorted along a Hilbert curve. This query finds the curve's orientation.
    (
        "SELECT string_agg(i || '' || j, ' ' ORDER BY ST_Point(1 + i / 4.0, 1 + j / 4.0))
         FROM generate_series(0, 3) i, generate_series(0, 3) j",
        "00 01 11 10 20 30 31 21 22 32 33 23 13 12 02 03",
    ),
    // The curve runs over the bits of each coordinate: the sign first, then the exponent.
    (
        "SELECT string_agg(i || ',' || j, ' ' ORDER BY ST_Point(i, j))
         FROM unnest('{-2,-1,1,2}'::int[]) i, unnest('{-2,-1,1,2}'::int[]) j",
        "1,1 1,2 2,2 2,1 -1,1 -2,1 -2,2 -1,2 -1,-1 -2,-1 -2,-2 -1,-2 2,-2 2,-1 1,-1 1,-2",
    ),
    // A shape sorts at the center of its bounding box.
    (
        "SELECT array_agg(n ORDER BY ST_Expand(ST_Point(x, y), n)) = array_agg(n ORDER BY ST_Point(x, y)) FROM probes",
        "t",
    ),
    // The reference systems that have their own sort order.
    (
        "SELECT string_agg(srid::text, ' ' ORDER BY srid) FROM spatial_ref_sys
         WHERE (SELECT array_agg(n ORDER BY ST_Point(x, y, srid)) <> array_agg(n ORDER BY ST_Point(x, y)) FROM probes)",
        "3395 3857 4326",
    ),
    // For each of these systems, the smallest rectangle around the origin that reproduces its order when mapped onto
    // the square of the first query.
    (
        "SELECT string_agg(concat_ws(' ', srid, w, h), ', ' ORDER BY srid)
         FROM (VALUES (3395, 1e5), (3857, 1e5), (4326, 1)) systems (srid, unit), LATERAL (
            SELECT w, h FROM generate_series(5, 30) w, generate_series(5, 30) h
            WHERE (SELECT array_agg(n ORDER BY ST_Point(x * unit, y * unit, srid))
                = array_agg(n ORDER BY ST_Point(1.5 + x * unit / 2 ^ w, 1.5 + y * unit / 2 ^ h)) FROM probes)
            ORDER BY w, h LIMIT 1) frame",
        "3395 26 26, 3857 26 26, 4326 9 8",
    ),
];

#[test]
fn redoubt_sorts_geometries_in_the_order_recorded_from_postgis() {
    let server = Server::start(&scratch_dir("sort-key").join("data"));
    server.psql(SET_UP_SQL);
    MEASUREMENTS.iter().for_each(|(query, expected)| assert_eq!(server.psql(query), *expected, "{query}"));
}

#[test]
fn real_postgis_sorts_geometries_in_the_recorded_order() {
    let postgis = match start_postgis() {
        Ok(target) => target,
        Err(reason) => return report_skipped("the order of PostGIS", &reason),
    };
    let ask = |sql| postgis.run_sql("postgres", sql).expect(sql);
    ask(SET_UP_SQL);
    MEASUREMENTS.iter().for_each(|(query, expected)| assert_eq!(ask(query), *expected, "{query}"));
}
