//! Compares Redoubt with PostGIS on point data: index builds, nearest neighbours, radius searches, a join with
//! polygons, vector tiles, a union and buffers.

use super::pair::ServerPair;
use super::{Scenario, ScenarioRun, ScenarioSize};
use crate::peer::{ServerKind, TestedServer};
use redoubt_conformance::{copy_with_postgis, path_arg};

pub const SCENARIO: Scenario =
    Scenario { name: "postgis", default_size: ScenarioSize { seconds: 3, rounds: 3, scale: 100 }, measure };

const POINTS_PER_SCALE: u32 = 10_000;
const SETTINGS: [&str; 2] = ["maintenance_work_mem=1GB", "jit=off"];

/// Loads the same data into both servers: points in an area of ten by ten degrees, 400 discs among them, and 4,000
/// smaller discs that overlap. The table `coast` has one jagged ring of 10,000 vertices.
const LOAD_SQL: &str = "
    CREATE EXTENSION postgis;
    CREATE TABLE points AS SELECT id, ST_Transform(at, 3857) AS geom, at::geography AS geog
    FROM generate_series(1, :points) id, ST_Point(10 + hashint4(id) / 429496730::float8, 50 + hashint4(-id) / 429496730::float8, 4326) at;
    CREATE TABLE areas AS SELECT id, ST_Buffer(geom, 20000) AS geom FROM points WHERE id <= 400;
    CREATE TABLE discs AS SELECT ST_Buffer(geom, 12000) AS geom FROM points WHERE id <= 4000;
    CREATE TABLE coast AS SELECT ST_MakePolygon(ST_MakeLine(ST_Point(reach * cos(angle), reach * sin(angle)) ORDER BY n)) AS geom
    FROM generate_series(0, 10000) n, radians(n % 10000 * 0.036) angle,
        abs(1000 + 100 * sin(7 * angle) + 20 * sin(61 * angle) + hashint4(n % 10000) / 5e9) reach";

/// The search queries, as (name, SQL). The variables `:x` and `:y` are between 0 and 999.
const SEARCH_QUERIES: [(&str, &str); 5] = [
    ("nearest ten", "SELECT sum(id) FROM (SELECT id FROM points ORDER BY geom <-> ST_Point(600000 + 1000 * :x, 6000000 + 1000 * :y, 3857) LIMIT 10) p"),
    ("nearest ten on the globe", "SELECT sum(id) FROM (SELECT id FROM points ORDER BY geog <-> geography(ST_Point(5 + 0.01 * :x, 45 + 0.01 * :y)) LIMIT 10) p"),
    ("radius", "SELECT sum(id) FROM points WHERE ST_DWithin(geom, ST_Point(600000 + 1000 * :x, 6000000 + 1000 * :y, 3857), 8000)"),
    ("radius on the globe", "SELECT sum(id) FROM points WHERE ST_DWithin(geog, geography(ST_Point(5 + 0.01 * :x, 45 + 0.01 * :y)), 5000)"),
    (
        "tile",
        "SELECT count(*), ST_AsMVT(p) IS NULL FROM (SELECT id, ST_AsMVTGeom(geom, ST_TileEnvelope(10, 530 + :x / 50, 335 + :y / 50))
         FROM points WHERE geom && ST_TileEnvelope(10, 530 + :x / 50, 335 + :y / 50)) p",
    ),
];
/// The benchmark's jobs, as (name, SQL). Each returns one number, rounded to the precision at which both servers must
/// agree.
const NAMED_QUERIES: [(&str, &str); 3] = [
    ("points in polygons", "SELECT count(*) FROM areas a JOIN points p ON ST_Contains(a.geom, p.geom)"),
    ("union", "SELECT round(ST_Area(ST_Union(geom)) / 1e6) FROM discs"),
    (
        "buffers",
        "SELECT round(sum(ST_Area(ST_Buffer(geom, width))) / 1e4) FROM coast, unnest('{-10, 2, 10, 50}'::float8[]) width",
    ),
];

fn measure(run: &mut ScenarioRun<'_>) -> Result<(), String> {
    let theirs = TestedServer::start(
        ServerKind::PgSingle,
        &copy_with_postgis(run.home)?,
        &run.home.join("postgres"),
        &SETTINGS.map(String::from),
    )?;
    let pair = ServerPair([theirs, run.start_server(ServerKind::Embedded, "redoubt", &SETTINGS)?]);
    pair.run_sql(run, &LOAD_SQL.replace(":points", &(run.size.scale * POINTS_PER_SCALE).to_string()))?;
    pair.run_sql(run, "VACUUM ANALYZE points, areas")?;
    for (name, column) in [("index build", "geom"), ("index build on the globe", "geog")] {
        run_rounds(run, name, "ms", |run, round| {
            pair.run_sql(run, &format!("DROP INDEX IF EXISTS by_{column}"))?;
            pair.time_ms(run, round, &format!("CREATE INDEX by_{column} ON points USING gist ({column})"))
        })?;
    }
    let script = path_arg(&run.home.join("search.sql"));
    for (name, sql) in SEARCH_QUERIES {
        check_same_result(run, &pair, &sql.replace(":x", "500").replace(":y", "500"))?;
        std::fs::write(&script, format!("\\set x random(0, 999)\n\\set y random(0, 999)\n{sql}"))
            .map_err(|error| format!("{script}: {error}"))?;
        run_rounds(run, name, "queries a second", |run, round| {
            pair.measure_each(round, |port| run.measure_tps(port, &["-f", &script]))
        })?;
    }
    NAMED_QUERIES.into_iter().try_for_each(|(name, sql)| {
        check_same_result(run, &pair, sql)?;
        run_rounds(run, name, "ms", |run, round| {
            pair.time_ms(run, round, &format!("SELECT WHERE ({sql}) < 0"))
        })
    })
}

fn run_rounds(
    run: &mut ScenarioRun<'_>,
    name: &str,
    unit: &str,
    once: impl Fn(&ScenarioRun<'_>, u32) -> Result<[f64; 2], String>,
) -> Result<(), String> {
    let figures = (0..run.size.rounds).map(|round| once(run, round)).collect::<Result<Vec<_>, _>>()?;
    run.record_comparison(name, unit, &figures);
    Ok(())
}

fn check_same_result(run: &ScenarioRun<'_>, pair: &ServerPair, sql: &str) -> Result<(), String> {
    let [theirs, ours] = pair.run_sql(run, sql)?;
    if theirs == ours {
        Ok(())
    } else {
        Err(format!("PostGIS answers {theirs} and Redoubt {ours} to: {sql}"))
    }
}
