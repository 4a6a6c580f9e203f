//! Tests aggregates and joins over a million rows, in the row executor and in DataFusion, against PostgreSQL's results.
//!
//! `conformance/analytics/tables.sql` computes the same tables on every server. `queries.out` and `errors.out` are the
//! output of PostgreSQL 15.18 (`psql -X -q -At`, C collation) for the scripts with those names.

mod cache;
mod order;
mod shop;
mod sources;
mod spilling;
mod subqueries;

use redoubt_conformance::{Server, normalize_number, read_metrics, scratch_dir, unused_port};
use std::fs;
use std::path::PathBuf;

fn script_path(name: &str) -> PathBuf {
    redoubt_conformance::project_path("conformance/analytics").join(name)
}

fn read_script(name: &str) -> String {
    let path = script_path(name);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Starts a server and creates the tables. Returns the server and its metrics port.
fn start(name: &str) -> (Server, u16) {
    let port = unused_port();
    let address = format!("redoubt.metrics_address=127.0.0.1:{port}");
    let server = Server::start_with(&scratch_dir(name).join("data"), unused_port(), &["-c", &address]);
    run_script(&server, &[], "tables.sql");
    (server, port)
}

/// Runs a script through psql with the given settings. Returns its output and its error messages.
fn run_script(server: &Server, settings: &[&str], name: &str) -> String {
    let mut command = server.psql_command();
    let options: Vec<String> = settings.iter().map(|setting| format!("-c {setting}")).collect();
    command.env("PGOPTIONS", options.join(" ")).args(["-q", "-At", "-f"]).arg(script_path(name));
    let output = command.output().expect("psql is installed");
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{name}: {errors}\n{}", server.log_tail());
    // Strip the script's path and line number from each error line.
    let errors = errors.lines().map(|line| line.split_once(": ").map_or(line, |(_, message)| message));
    text + &errors.map(|line| format!("{line}\n")).collect::<String>()
}

/// Splits a script into statements. No statement may contain a semicolon.
fn split_statements(name: &str) -> Vec<String> {
    let script = read_script(name);
    let lines: Vec<&str> = script.lines().filter(|line| !line.starts_with("--")).collect();
    let statements = lines.join("\n");
    statements.split(';').map(|statement| statement.trim().to_string()).filter(|s| !s.is_empty()).collect()
}

/// Returns the number of subplans that DataFusion has run.
fn datafusion_subplan_count(port: u16) -> u64 {
    let [count] =
        read_metrics(port, ["redoubt_datafusion_subtrees_total"]).unwrap_or_else(|error| panic!("{error}"));
    count as u64
}

fn assert_same(got: &str, expected: &str, what: &str) {
    if got != expected {
        let line = got.lines().zip(expected.lines()).take_while(|(a, b)| a == b).count();
        let show =
            |text: &str| text.lines().skip(line.saturating_sub(2)).take(6).collect::<Vec<_>>().join("\n");
        panic!("{what}, line {}:\n-- expected\n{}\n-- got\n{}", line + 1, show(expected), show(got));
    }
}

#[test]
fn both_executors_return_the_expected_results_on_a_million_rows() {
    let (server, port) = start("analytics");
    let expected = read_script("queries.out");
    assert_same(&run_script(&server, &["redoubt.executor=row"], "queries.sql"), &expected, "row executor");
    assert_eq!(datafusion_subplan_count(port), 0, "the row executor gives nothing away");

    let queries: Vec<String> =
        split_statements("queries.sql").into_iter().filter(|sql| !sql.starts_with("SET")).collect();
    assert!(queries.len() > 70, "the script was taken apart");
    for query in &queries {
        let plan = server.psql(&format!("SET redoubt.executor = datafusion; EXPLAIN {query}"));
        assert!(plan.starts_with("Custom Scan (DataFusion)"), "{query}\n{plan}");
    }
    assert_same(
        &run_script(&server, &["redoubt.executor=datafusion"], "queries.sql"),
        &expected,
        "DataFusion",
    );
    assert_eq!(datafusion_subplan_count(port), queries.len() as u64, "every query ran there");
    assert_same(&run_script(&server, &[], "queries.sql"), &expected, "auto");
    check_memory_bound(&server);
}

/// Runs every twelfth query, and checks that their results appear, in the same order, within PostgreSQL's output for
/// all queries.
fn check_sample_of_queries(server: &Server) {
    let (expected, mut settings) = (format!("\n{}", read_script("queries.out")), String::new());
    let mut rest = expected.as_str();
    for (number, sql) in split_statements("queries.sql").iter().enumerate() {
        if sql.starts_with("SET") {
            settings += &format!("{sql};");
        } else if number % 12 == 1 {
            let answer = format!("\n{}\n", server.psql(&format!("{settings}{sql}")));
            let at = rest.find(&answer).unwrap_or_else(|| panic!("{sql} gives{answer}"));
            rest = &rest[at + answer.len() - 1..];
        }
    }
}

#[test]
fn the_planner_chooses_datafusion_for_large_queries_only() {
    let (server, _) = start("analytics-chosen");
    check_sample_of_queries(&server);
    // When it may choose, the planner runs large queries in DataFusion.
    let large = "SELECT kind, sum(id) FROM facts GROUP BY kind";
    assert!(server.psql(&format!("EXPLAIN {large}")).contains("DataFusion"));
    let small = "SELECT region, count(*) FROM dims GROUP BY region";
    assert!(!server.psql(&format!("EXPLAIN {small}")).contains("DataFusion"));

    // Only the subquery runs in DataFusion, which has to cast its rows.
    let cast = "SELECT count(*) FROM dims WHERE weight NOT IN (SELECT grp FROM facts GROUP BY grp)";
    assert!(server.psql(&format!("EXPLAIN {cast}")).contains("DataFusion"));
    assert_eq!(server.psql(cast), "1385");

    // The row executor would read `facts` 2,000 times for this.
    let correlated = "SELECT sum((SELECT count(*) FROM facts f WHERE f.grp = d.grp)) FROM dims d";
    assert!(!server.psql(&format!("EXPLAIN {correlated}")).contains("SubPlan"));
    assert_eq!(server.psql(correlated), "1000000");
    let failing = "SELECT (SELECT sum(1 / grp) FROM facts f WHERE f.grp = d.grp) FROM dims d WHERE maybe = 1 AND grp < 20";
    assert_eq!(server.psql(&format!("{failing} ORDER BY grp")), "1000\n0", "no other group is computed");

    let expected = read_script("errors.out");
    assert_same(
        &run_script(&server, &["redoubt.executor=row"], "errors.sql"),
        &expected,
        "errors of the row executor",
    );
    assert_same(
        &run_script(&server, &["redoubt.executor=datafusion"], "errors.sql"),
        &expected,
        "errors of DataFusion",
    );

    // Snapshots: the transaction's own changes are visible, and those that it rolled back are not.
    let changes = "SET redoubt.executor = row; BEGIN; DELETE FROM facts WHERE id <= 10; SAVEPOINT s; \
        DELETE FROM facts WHERE id <= 20; ROLLBACK TO s; UPDATE facts SET grp = -1 WHERE id = 11; \
        SET LOCAL redoubt.executor = datafusion; SELECT count(*), min(id), min(grp) FROM facts; ROLLBACK";
    assert_eq!(server.psql(changes), "999990|11|-1");

    // EXPLAIN ANALYZE shows what ran, and a statement that takes too long is cancelled.
    let sql = "SET redoubt.executor = datafusion; EXPLAIN (ANALYZE, COSTS off, TIMING off, SUMMARY off) \
        SELECT count(*) FROM facts WHERE grp < 500";
    let plan = server.psql(sql);
    let line = plan.lines().next().unwrap_or_default();
    assert_eq!(line, "Custom Scan (DataFusion) (actual rows=1 loops=1)", "{plan}");
    assert!(plan.contains("Seq Scan on facts (actual rows=500000 loops=1)"), "{plan}");
    for condition in ["a.grp = b.grp AND a.id + b.id < 0", "a.id + b.id < 0"] {
        let sql = format!(
            "SET redoubt.executor = datafusion; SET statement_timeout = '200ms'; \
             SELECT count(*) FROM facts a JOIN facts b ON {condition}"
        );
        let error = server.try_psql(&sql).expect_err("it cannot be done in that time");
        assert!(error.contains("canceling statement due to statement timeout"), "{error}");
    }
}

/// Checks that operators spill when they can and fail when they cannot, and that the server keeps running.
fn check_memory_bound(server: &Server) {
    let few = "SET redoubt.executor = datafusion; SET redoubt.datafusion_mem = '8MB';";
    let sql = format!("{few} SELECT count(*), sum(n) FROM (SELECT id, count(*) n FROM facts GROUP BY id) s");
    assert_eq!(server.psql(&sql), "1000000|1000000");
    let sql = format!("{few} SELECT count(*) FROM facts a JOIN facts b ON a.id = b.id");
    assert_eq!(server.psql(&sql), "1000000");
    let sql = format!("{few} SELECT max(n) FROM (SELECT rank() OVER (ORDER BY id) n FROM facts) s");
    let error = server.try_psql(&sql).expect_err("the window does not fit");
    assert!(error.contains("out of memory"), "{error}");
    assert_eq!(server.psql("SELECT 1"), "1");

    // DataFusion is chosen because of a wrong estimate (one row in 200, when all rows match), so the query falls back
    // to the row executor.
    let sql =
        "SELECT max(n) FROM (SELECT rank() OVER (ORDER BY id) n FROM facts WHERE id % 1 = id % 1 + 0) s";
    let few = "SET redoubt.datafusion_mem = '8MB'; SET redoubt.datafusion_above_cost = 0;";
    assert!(server.psql(&format!("{few} EXPLAIN {sql}")).contains("DataFusion"));
    assert_eq!(server.psql(&format!("{few} {sql}")), "1000000");
}

/// Checks that a nested loop works when its inner side does not fit in memory. In that case the loop executes the inner
/// side again instead of keeping its rows.
#[test]
fn a_nested_loop_handles_any_inner_side_that_exceeds_memory() {
    let server = Server::start(&scratch_dir("analytics-rerun").join("data"));
    server.psql(
        "CREATE TABLE two AS SELECT generate_series(1, 2) AS n; CREATE TABLE few AS SELECT generate_series(50, 149) AS k; \
         CREATE TABLE many AS SELECT id, id % 100 AS k FROM generate_series(1, 1500000) id; ANALYZE",
    );
    for inner in [
        "SELECT id FROM many",
        "SELECT id FROM many GROUP BY id",
        "SELECT coalesce(id, k) AS id FROM few FULL JOIN many USING (k)",
        "SELECT id FROM many WHERE k IN (SELECT k - 50 FROM few)",
    ] {
        let query = format!("SELECT count(*), sum(id) FROM two LEFT JOIN ({inner}) s ON id > n");
        let little = "SET redoubt.executor = datafusion; SET redoubt.datafusion_mem = '4MB'";
        let by_rows = server.psql(&format!("SET redoubt.executor = row; {query}"));
        assert_eq!(server.psql(&format!("{little}; {query}")), by_rows, "{inner}");
    }
}

/// A query that cannot run in DataFusion fails with an error that names the construct, and does not fall back.
#[test]
fn unsupported_queries_fail_when_datafusion_is_forced() {
    let server = Server::start(&scratch_dir("analytics-refused").join("data"));
    server.psql("CREATE TABLE t (a int PRIMARY KEY, b text, c int[], p xml)");
    server.psql("INSERT INTO t (a, b, c) VALUES (1, 'x', '{1}'), (2, 'y', '{2}')");
    for (sql, what) in [
        (
            "SELECT generate_series(1, a), unnest(c) FROM t",
            "several set-returning functions in a target list",
        ),
        ("SELECT array_agg(a) OVER (ORDER BY b) FROM t", "a part of a partition"),
        ("SELECT sum(1 / a) OVER (ROWS 1 PRECEDING EXCLUDE CURRENT ROW) FROM t", "for some rows only"),
        ("SELECT a, random() FROM t", "function random"),
        ("SELECT p FROM t", "columns of type xml"),
        ("SELECT c::int8[] FROM t", "casts of arrays"),
        ("SELECT a::regclass::int8 FROM t", "a cast to type regclass"),
        ("SELECT count(*) FROM generate_series(1, 3) WHERE now() > '2000-01-01'", "one-time filter"),
        ("SELECT ctid FROM t", "system columns"),
        ("SELECT t FROM t", "whole-row references"),
        ("SELECT (SELECT max(a) FROM t WHERE a < o.a) FROM t o", "correlated subqueries in expressions"),
        ("SELECT rank(1) WITHIN GROUP (ORDER BY a) FROM t", "ordered-set aggregate rank"),
        ("SELECT percentile_disc(a / 2) WITHIN GROUP (ORDER BY b) FROM t GROUP BY a", "direct arguments"),
        ("SELECT (a, a, a, a, a) IN (SELECT a, a, a, a, a FROM t) FROM t", "more than 4 columns"),
        ("SELECT * FROM random()", "volatile functions in FROM"),
        ("VALUES (0), (random())", "function random"),
        ("SELECT a FROM t WHERE 1 / a > 0 LIMIT 1", "LIMIT without ORDER BY"),
        ("SELECT string_agg(b, ','), count(DISTINCT b) FROM t GROUP BY ROLLUP (a)", "GROUPING SETS"),
        ("SELECT max(b COLLATE \"en-x-icu\") FROM t", "another collation"),
        ("SELECT FROM t INTERSECT ALL SELECT FROM t", "INTERSECT and EXCEPT"),
        (
            "WITH RECURSIVE r AS (SELECT 1 AS n UNION ALL SELECT n + 1 FROM r WHERE n < 3) SELECT * FROM r",
            "WITH",
        ),
        ("SELECT a FROM t FOR UPDATE", "row locks"),
        ("SELECT count(*) FROM t TABLESAMPLE SYSTEM (50)", "TABLESAMPLE"),
        ("INSERT INTO t (a) VALUES (3)", "statements that change rows"),
        ("UPDATE t SET b = 'z'", "statements that change rows"),
    ] {
        let error = server
            .try_psql(&format!("SET redoubt.executor = datafusion; {sql}"))
            .expect_err("nothing falls back to the row executor");
        assert!(error.contains(what) && error.contains("in DataFusion"), "{sql}: {error}");
        server.psql(&format!("BEGIN; SET LOCAL redoubt.executor = auto; {sql}; ROLLBACK"));
    }
    // The setting does not apply to the server's internal queries, so the foreign key's queries still run.
    server.psql("CREATE TABLE u (a int REFERENCES t ON DELETE CASCADE); INSERT INTO u VALUES (1)");
    server.psql("SET redoubt.executor = row; DELETE FROM t WHERE a = 1");
    assert_eq!(server.psql("SET redoubt.executor = datafusion; SELECT count(*) FROM u"), "0");
}

/// A seeded random number generator (a linear congruential one with Knuth's constants).
struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
        ((self.0 >> 33) as usize) % limit
    }

    fn pick<'a>(&mut self, from: &[&'a str]) -> &'a str {
        from[self.below(from.len())]
    }
}

/// Returns a random query over the table of special values and the dimension tables.
fn random_query(random: &mut Random) -> String {
    const COLUMNS: &[&str] = &[
        "s.i2", "s.i4", "s.i8", "s.f4", "s.f8", "s.num", "s.t", "s.c", "s.v", "s.b", "s.d", "s.ts", "s.tz",
        "s.u", "s.bo",
    ];
    const CONDITIONS: &[&str] = &[
        "s.i4 > 0",
        "s.i2 IS NULL",
        "s.f8 >= 0",
        "s.f8 <> s.f8",
        "s.num < 2",
        "s.t >= 'a'",
        "s.c = 'a'",
        "NOT s.bo",
        "s.bo IS NOT TRUE",
        "s.d > '2000-01-01'",
        "s.b < '\\x61'",
        "s.n % 3 = 1",
        "s.ts = s.tz",
        "s.t LIKE 'a%'",
        "s.i4 IN (0, 7, NULL)",
        "coalesce(s.f4, 1) = 1",
        "s.v IS DISTINCT FROM 'aa'",
        "s.u <= '80000000-0000-0000-0000-000000000000'",
    ];
    const AGGREGATES: &[&str] = &[
        "count(*)",
        "count(s.t)",
        "sum(s.i2)",
        "sum(s.i4)",
        "sum(s.i8)",
        "avg(s.i4)",
        "sum(s.num)",
        "avg(s.num)",
        "min(s.f8)",
        "max(s.f8)",
        "max(s.f4)",
        "min(s.t)",
        "max(s.c)",
        "min(s.d)",
        "max(s.tz)",
        "bool_or(s.bo)",
        "count(DISTINCT s.f8)",
        "count(DISTINCT s.c)",
        "sum(DISTINCT s.i4)",
        "max(s.num)",
        "min(s.v)",
        "sum(s.f8)",
        "avg(s.f8)",
        "variance(s.i2)",
    ];
    const JOINS: &[&str] = &["JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN"];
    const JOIN_KEYS: &[&str] =
        &["i2", "i4", "i8", "f4", "f8", "num", "t", "c", "v", "b", "d", "ts", "tz", "u", "bo"];
    let mut from = "special s".to_string();
    if random.below(2) == 0 {
        let key = random.pick(JOIN_KEYS);
        let mut on = format!("s.{key} = j.{key}");
        let kind = random.pick(JOINS);
        if kind != "FULL JOIN" && random.below(3) == 0 {
            on.push_str(" AND s.n < j.n");
        }
        from = format!("special s {kind} special j ON {on}");
    }
    let mut condition = String::new();
    if random.below(3) > 0 {
        let (left, right) = (random.pick(CONDITIONS), random.pick(CONDITIONS));
        let joined = random.pick(&["AND", "OR", "AND NOT"]);
        condition = format!(" WHERE ({left}) {joined} ({right})");
    }
    let mut aggregates: Vec<String> =
        (0..1 + random.below(3)).map(|_| random.pick(AGGREGATES).to_string()).collect();
    if random.below(4) == 0 {
        aggregates.push(format!("count(*) FILTER (WHERE {})", random.pick(CONDITIONS)));
    }
    let aggregates = aggregates.join(", ");
    match random.below(4) {
        0 => format!("SELECT {aggregates} FROM {from}{condition}"),
        1 => format!("SELECT DISTINCT {} FROM {from}{condition}", random.pick(COLUMNS)),
        2 => {
            let key = random.pick(COLUMNS);
            let order = random.pick(&["", " DESC", " NULLS FIRST", " DESC NULLS LAST"]);
            format!("SELECT s.n, {key} FROM {from}{condition} ORDER BY {key}{order}, s.n")
        }
        _ => {
            let (one, two) = (random.pick(COLUMNS), random.pick(COLUMNS));
            let having = random.pick(&["", " HAVING count(*) > 1", " HAVING max(s.n) % 2 = 0"]);
            format!("SELECT {one}, {two}, {aggregates} FROM {from}{condition} GROUP BY {one}, {two}{having}")
        }
    }
}

/// Both executors must return the same rows (as multisets) and the same errors for random queries.
#[test]
fn both_executors_agree_on_random_queries() {
    const QUERY_COUNT: usize = 600;
    let server = Server::start(&scratch_dir("analytics-random").join("data"));
    let special = read_script("tables.sql");
    let from = special.find("CREATE TABLE special").expect("the table is in the script");
    server.psql(&special[from..]);
    let seed = std::env::var("SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(20);
    let mut random = Random(seed);
    let queries: Vec<String> = (0..QUERY_COUNT).map(|_| random_query(&mut random)).collect();
    let by_rows = run_queries(&server, "row", &queries);
    let by_columns = run_queries(&server, "datafusion", &queries);
    let mut refused = 0;
    for ((query, rows), columns) in queries.iter().zip(&by_rows).zip(&by_columns) {
        if columns.iter().any(|line| line.contains("in DataFusion")) {
            refused += 1;
            continue;
        }
        assert_eq!(rows, columns, "seed {seed}: {query}");
    }
    assert!(refused * 20 < QUERY_COUNT, "{refused} of {QUERY_COUNT} queries were refused");
}

/// Runs the queries in one executor. Returns each result as sorted lines, or as the error message.
fn run_queries(server: &Server, executor: &str, queries: &[String]) -> Vec<Vec<String>> {
    const QUERY_SEPARATOR: &str = "-- next query";
    let dir = scratch_dir("analytics-answers");
    let mut script = format!("SET redoubt.executor = {executor};\nSET timezone = 'UTC';\n");
    for query in queries {
        script.push_str(&format!("{query};\n\\echo '{QUERY_SEPARATOR}'\n"));
    }
    let (file, out) = (dir.join("queries.sql"), dir.join("out"));
    fs::write(&file, script).expect("the scratch directory is writable");
    let output = fs::File::create(&out).expect("the scratch directory is writable");
    let errors = output.try_clone().expect("file handles can be copied");
    let mut command = server.psql_command();
    command.args(["-q", "-At", "-f"]).arg(&file).stdout(output).stderr(errors);
    assert!(command.status().expect("psql is installed").success(), "{}", server.log_tail());
    let text = fs::read_to_string(&out).expect("psql wrote its output");
    let mut all: Vec<Vec<String>> = text
        .split(QUERY_SEPARATOR)
        .map(|answer| {
            // Error messages begin with the script's line number, which is stripped before the comparison.
            let message = |line: &str| match line.find("ERROR:") {
                Some(at) => line[at..].to_string(),
                None => line.split('|').map(normalize_number).collect::<Vec<_>>().join("|"),
            };
            let mut lines: Vec<String> =
                answer.strip_prefix('\n').unwrap_or(answer).lines().map(message).collect();
            lines.sort();
            lines
        })
        .collect();
    all.pop();
    assert_eq!(all.len(), queries.len(), "every query was answered");
    all
}
