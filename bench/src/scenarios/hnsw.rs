//! Compares HNSW indexes with pgvector's: build time, and search speed at the lowest `hnsw.ef_search` with which each
//! reaches the same recall.

use super::pair::ServerPair;
use super::{Scenario, ScenarioRun, ScenarioSize};
use crate::peer::command_output;
use redoubt_conformance::{path_arg, project_path};
use std::process::Command;

pub const SCENARIO: Scenario =
    Scenario { name: "hnsw", default_size: ScenarioSize { seconds: 3, rounds: 3, scale: 10 }, measure };

const VECTORS_PER_SCALE: usize = 2000;
const QUERY_COUNT: usize = 100;
const NEIGHBOUR_COUNT: usize = 10;
const DIMENSIONS: usize = 128;
/// The dimension of the subspace that the vectors lie in. With independent coordinates, all vectors would be about
/// equally far apart.
const INTRINSIC_DIMENSIONS: usize = 24;
const RECALLS_PERCENT: [f64; 2] = [95.0, 99.0];
const MAX_EF_SEARCH: usize = 1000;

type Vector = [f32; DIMENSIONS];

fn measure(run: &mut ScenarioRun<'_>) -> Result<(), String> {
    let pair = ServerPair::start(run, &["maintenance_work_mem=1GB", "enable_seqscan=off", "jit=off"])?;
    install_pgvector(run, pair.0[0].port())?;
    run.run_sql(pair.0[1].port(), "CREATE EXTENSION vector")?;
    load_vectors(run, &pair)?;
    let mut builds = Vec::new();
    for round in 0..run.size.rounds {
        pair.run_sql(run, "DROP INDEX IF EXISTS graph")?;
        builds.push(pair.time_ms(run, round, "CREATE INDEX graph ON items USING hnsw (v vector_l2_ops)")?);
    }
    run.record_comparison("build", "ms", &builds);
    let sizes =
        pair.measure_each(0, |port| query_number(run, port, "SELECT pg_relation_size('graph') / 1e6"))?;
    run.record_metric("index, PostgreSQL and Redoubt, MB", &sizes);
    for sql in [search_query("1"), recall_query()] {
        let plans = pair.run_sql(run, &format!("EXPLAIN {sql}"))?;
        if let Some(plan) = plans.iter().find(|plan| !plan.contains("using graph")) {
            return Err(format!("a search does not use the index:\n{plan}"));
        }
    }
    let script = write_file(
        run,
        "search.sql",
        &format!("\\set id random(1, {QUERY_COUNT})\n{}", search_query(":id")),
    )?;
    for percent in RECALLS_PERCENT {
        let name = format!("at a recall of {percent} %");
        let widths = pair.measure_each(0, |port| tune_ef_search(run, port, percent))?;
        run.record_metric(&format!("{name}, PostgreSQL and Redoubt, ef_search"), &widths);
        let reached = pair.measure_each(0, |port| query_number(run, port, &recall_query()))?;
        run.record_metric(&format!("{name}, PostgreSQL and Redoubt, % found"), &reached);
        let rates = (0..run.size.rounds)
            .map(|round| pair.measure_each(round, |port| run.measure_tps(port, &["-f", &script])));
        let rates = rates.collect::<Result<Vec<_>, _>>()?;
        run.record_comparison(&name, "searches a second", &rates);
    }
    Ok(())
}

fn search_query(query_id: &str) -> String {
    format!(
        "SELECT id FROM items ORDER BY v <-> (SELECT v FROM queries WHERE id = {query_id}) LIMIT {NEIGHBOUR_COUNT}"
    )
}

fn recall_query() -> String {
    let (all, found) = (QUERY_COUNT * NEIGHBOUR_COUNT, search_query("q.id"));
    format!(
        "SELECT 100.0 * count(*) / {all} FROM queries q, LATERAL ({found}) f WHERE f.id = ANY (q.nearest)"
    )
}

/// Finds the lowest `hnsw.ef_search` (to within 5 %) that reaches the given recall, sets it for new sessions, and
/// returns it.
fn tune_ef_search(run: &ScenarioRun<'_>, port: u16, percent: f64) -> Result<f64, String> {
    let mut width = NEIGHBOUR_COUNT;
    while width <= MAX_EF_SEARCH {
        run.run_sql(port, &format!("ALTER ROLE postgres SET hnsw.ef_search = {width}"))?;
        if query_number(run, port, &recall_query())? >= percent {
            return Ok(width as f64);
        }
        width += (width / 20).max(1);
    }
    Err(format!("no hnsw.ef_search reaches a recall of {percent} %"))
}

/// Runs pgvector's install script directly, so that the extension is not added to the PostgreSQL installation that the
/// tests use.
fn install_pgvector(run: &ScenarioRun<'_>, port: u16) -> Result<(), String> {
    let root = command_output(Command::new(project_path("tools/fetch-postgresql")).arg("pgvector"))?;
    let explain = |error| format!("{root}: {error}");
    // Copy the library, because the server's user may not be able to read the download cache.
    let library = run.home.join("vector.so");
    std::fs::copy(format!("{root}/vector.so"), &library).map_err(explain)?;
    // Parallel workers load the library by name before they receive the session's settings.
    run.run_sql(port, &format!("ALTER SYSTEM SET dynamic_library_path = '$libdir:{}'", run.home.display()))?;
    run.run_sql(port, "SELECT pg_reload_conf()")?;
    let script = std::fs::read_to_string(format!("{root}/vector.sql")).map_err(explain)?;
    println!("  pgvector {}", std::fs::read_to_string(format!("{root}/VERSION")).map_err(explain)?.trim());
    run.run_sql(port, &script.replace("MODULE_PATHNAME", &path_arg(&library))).map(drop)
}

/// Fills the tables `items` and `queries`, storing each query's exact nearest neighbours with it.
fn load_vectors(run: &ScenarioRun<'_>, pair: &ServerPair) -> Result<(), String> {
    let vectors = generate_vectors(QUERY_COUNT + run.size.scale as usize * VECTORS_PER_SCALE);
    let (queries, items) = vectors.split_at(QUERY_COUNT);
    let queries = (1..)
        .zip(queries)
        .map(|(id, v)| format!("{id}\t{v:?}\t{{{}}}\n", nearest_neighbour_ids(items, v).join(",")));
    let items = items.iter().enumerate().map(|(id, v)| format!("{id}\t{v:?}\n"));
    let tables =
        [("items", "", String::from_iter(items)), ("queries", ", nearest int[]", String::from_iter(queries))];
    for (table, more, rows) in tables {
        pair.run_sql(
            run,
            &format!("CREATE TABLE {table} (id int PRIMARY KEY, v vector({DIMENSIONS}){more})"),
        )?;
        pair.run_sql(run, &format!("\\copy {table} FROM '{}'", write_file(run, table, &rows)?))?;
        pair.run_sql(run, &format!("VACUUM ANALYZE {table}"))?;
    }
    Ok(())
}

/// Generates pseudo-random vectors that are the same in every run.
fn generate_vectors(count: usize) -> Vec<Vector> {
    let mut state = 1_u64;
    let mut random = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 40) as f32 / (1 << 23) as f32 - 1.0
    };
    let basis = [(); DIMENSIONS].map(|()| [(); INTRINSIC_DIMENSIONS].map(|()| random()));
    let points = (0..count).map(|_| [(); INTRINSIC_DIMENSIONS].map(|()| random()));
    points.map(|point| basis.map(|row| row.iter().zip(point).map(|(a, b)| a * b).sum())).collect()
}

fn nearest_neighbour_ids(items: &[Vector], query: &Vector) -> Vec<String> {
    let distance = |item: &Vector| item.iter().zip(query).map(|(a, b)| (a - b) * (a - b)).sum::<f32>();
    let mut distances = Vec::from_iter(items.iter().map(distance).enumerate());
    let (nearer, ..) = distances.select_nth_unstable_by(NEIGHBOUR_COUNT, |a, b| a.1.total_cmp(&b.1));
    nearer.iter().map(|(id, _)| id.to_string()).collect()
}

fn query_number(run: &ScenarioRun<'_>, port: u16, sql: &str) -> Result<f64, String> {
    run.run_sql(port, sql)?.parse().map_err(|error| format!("{sql}: {error}"))
}

fn write_file(run: &ScenarioRun<'_>, name: &str, text: &str) -> Result<String, String> {
    let path = path_arg(&run.home.join(name));
    std::fs::write(&path, text).map_err(|error| format!("{path}: {error}"))?;
    Ok(path)
}
