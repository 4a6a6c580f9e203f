//! Runs the shapes of each planner rewrite against a concurrent update, and through WHERE CURRENT OF.
//!
//! One session changes some rows. The other starts an UPDATE, DELETE, MERGE or locking SELECT, which waits for them and
//! then rechecks their new versions. Every setting `redoubt.enable_*` must have a shape.

mod shapes;

use super::session::Session;
use super::{Generator, PlannerSwitches, Servers, TableAger};
use crate::rng::SeededRng;
use crate::side_by_side::{
    Comparison, ComparisonTally, SessionPair, compare_responses, rows_and_tags, sorted_rows,
};
use shapes::{DISGUISES, SHAPES, Shape, ShapeKind};

pub const GENERATOR: Generator = Generator { name: "rechecks", default_cases: 600, ages_tables: true, run };

const TABLES_SQL: &str = include_str!("rechecks/tables.sql");
const PLANNER_METHOD_NAMES: &[&str] =
    &["seqscan", "indexscan", "nestloop", "hashjoin", "mergejoin", "hashagg"];
/// The changes of the first session. Many of them move a row from one element of a list or subquery to another.
const CONCURRENT_CHANGE: &str = "UPDATE TARGET SET {a = (a + 1) % 8|a = (a + 3) % 8, b = (a + 3) % 8 % 3|b = (b + 1) % 3|\
    n = n + 10|a = NULL|flag = NOT flag, note = '2'} WHERE {true|id % 2 = 0|id % 3 = 1|id > 7}";

fn run(servers: &Servers, seed: u64, cases: usize, tally: &mut ComparisonTally) -> Result<(), String> {
    let mut first = SessionPair::new(servers, TABLES_SQL)?;
    TableAger::new(servers, seed, &[])?.age_each_table(&["keys", "other_keys"], tally)?;
    let mut second = [servers.postgres_port, servers.redoubt_port].map(Session::open);
    let mut switches = PlannerSwitches::new(servers, seed);
    check_every_rewrite_has_a_shape(&switches.names)?;
    // A subquery that is not joined is evaluated again in full, so this setting can change results.
    switches.names.retain(|name| name != "redoubt.enable_sublink_joins");
    let mut rng = SeededRng::new(seed);
    for number in 0..cases {
        let table = *rng.pick(&["jobs", "jobs", "split_jobs", "jobs_view"]);
        let disabled = PLANNER_METHOD_NAMES.iter().filter(|_| rng.chance(15));
        let methods = String::from_iter(disabled.map(|method| format!("SET enable_{method} = off; ")));
        let statement = random_statement(&mut rng, &SHAPES[number % SHAPES.len()], table);
        let statement =
            format!("RESET ALL; DEALLOCATE ALL; {methods}{}{statement}", switches.random_settings());
        let change =
            format!("BEGIN; {}", rng.expand_alternatives(CONCURRENT_CHANGE).replace("TARGET", table));
        let rows = format!(
            "DELETE FROM {table}; INSERT INTO {table} \
             SELECT i, i % 8, i % 8 % 3, 0, i % 3 = 0, i FROM generate_series(0, 19) i"
        );
        first.execute(&rows)?;
        first.execute(&change)?;
        let mut outcome = run_until_commit(&mut first, &mut second, &statement)?;
        let contents = format!("TABLE {table}");
        outcome.keep_first_mismatch(&contents, first.compare_query(&contents, sorted_rows)?);
        tally.record(&format!("{rows};\n0: {change};\n1: {statement};\n0: COMMIT;"), outcome);
    }
    Ok(())
}

fn check_every_rewrite_has_a_shape(settings: &[String]) -> Result<(), String> {
    let has_shape = |setting: &str| {
        let mut rewrites = SHAPES.iter().flat_map(|shape| shape.rewrites);
        rewrites.any(|rewrite| setting.strip_prefix("redoubt.enable_") == Some(rewrite))
    };
    match settings.iter().find(|setting| !has_shape(setting)) {
        Some(setting) => Err(format!("the generator has no shape for {setting}")),
        None => Ok(()),
    }
}

/// Starts a statement in the second session, commits the first session once it waits, and compares its results.
fn run_until_commit(
    first: &mut SessionPair,
    [theirs, ours]: &mut [Session; 2],
    statement: &str,
) -> Result<Comparison, String> {
    theirs.send(statement)?;
    ours.send(statement)?;
    theirs.blocks_on_lock(&mut first.postgres)?;
    ours.blocks_on_lock(&mut first.redoubt)?;
    first.execute("COMMIT")?;
    Ok(compare_responses(&theirs.wait_for_response()?, &ours.wait_for_response()?, rows_and_tags))
}

fn random_statement(rng: &mut SeededRng, shape: &Shape, table: &str) -> String {
    let mut condition = expand_condition(rng, shape);
    let mut is_filter = shape.kind == ShapeKind::Filter;
    if shape.kind != ShapeKind::Join && rng.chance(if is_filter { 25 } else { 70 }) {
        condition = rng.pick(DISGUISES).replace('@', &condition);
        is_filter = true;
    }
    if rng.chance(25) {
        condition = format!("({condition}) AND {}", rng.pick(&["t.n < 10", "t.id <> 5", "t.b IS NOT NULL"]));
    }
    if is_filter && table != "jobs_view" && rng.chance(20) {
        return cursor_loop(rng, table, &condition);
    }
    let has_parameter = shape.kind != ShapeKind::Join && rng.chance(20);
    if has_parameter {
        condition = format!("$1 OR ({condition})");
    }
    let from = rng.expand_alternatives(shape.from);
    let list = |word: &str| if from.is_empty() { String::new() } else { format!("{word} {from}") };
    let statement = match rng.next_below(6) {
        0 => format!("DELETE FROM {table} t {} WHERE {condition} RETURNING t.*", list("USING")),
        1 => format!(
            "SELECT t.* FROM {table} t{} WHERE {condition} FOR {} OF t",
            list(","),
            rng.pick(&["UPDATE", "SHARE"])
        ),
        2 => format!(
            "WITH locked AS (SELECT t.id FROM {table} t{} WHERE {condition} FOR UPDATE OF t) TABLE locked",
            list(",")
        ),
        3 if table != "jobs_view" && from.is_empty() => format!(
            "MERGE INTO {table} t USING generate_series(0, 19) s ON s = t.id AND ({condition}) \
             WHEN MATCHED THEN UPDATE SET n = t.n + 1"
        ),
        _ => format!("UPDATE {table} t SET n = t.n + 1 {} WHERE {condition} RETURNING t.*", list("FROM")),
    };
    if has_parameter { format!("PREPARE p (bool) AS {statement}; EXECUTE p (false)") } else { statement }
}

fn expand_condition(rng: &mut SeededRng, shape: &Shape) -> String {
    let pairs = Vec::from_iter((0..70).map(|at| format!("({}, {})", at % 23, rng.next_below(3))));
    rng.expand_alternatives(shape.condition).replace("PAIRS", &pairs.join(", "))
}

/// Returns a loop that changes each row of a cursor without FOR UPDATE. The cursor is declared in SQL or PL/pgSQL.
fn cursor_loop(rng: &mut SeededRng, table: &str, condition: &str) -> String {
    let query = format!("SELECT t.id FROM {table} t WHERE {condition}");
    let open = match rng.next_below(3) {
        0 => format!("EXECUTE $q$DECLARE walk NO SCROLL CURSOR FOR {query}$q$"),
        1 => format!("OPEN c FOR EXECUTE $q${query}$q$"),
        _ => format!("OPEN c FOR {query}"),
    };
    format!(
        "DO $$ DECLARE c refcursor := 'walk'; r record; BEGIN {open}; LOOP FETCH c INTO r; EXIT WHEN NOT FOUND; \
         UPDATE {table} SET n = n + 1 WHERE CURRENT OF c; END LOOP; CLOSE c; END $$"
    )
}
