//! Tests that the cost of a statement, counted in blocks, does not depend on unrelated objects.

use redoubt_conformance::{PsqlSession, Server, scratch_dir, unused_port};
use std::time::{Duration, Instant};

fn start(name: &str, setting: &str) -> Server {
    Server::start_with(&scratch_dir(name).join("data"), unused_port(), &["-c", setting])
}

/// Runs a statement `count` times, replacing `%1$s` with each number from 1 to `count`.
fn run_repeatedly(server: &Server, count: u32, statement: &str) {
    server.psql(&format!(
        "DO $$ BEGIN FOR i IN 1..{count} LOOP EXECUTE format('{statement}', i); END LOOP; END $$"
    ));
}

/// Returns the number of blocks that a new session accesses for the statements, once the caches are warm.
fn blocks_accessed(server: &Server, statements: &str) -> u64 {
    let so_far = || -> u64 {
        let query = "SELECT pg_stat_get_db_blocks_fetched(oid) FROM pg_database WHERE datname = 'postgres'";
        server.psql(query).parse().unwrap()
    };
    server.psql(statements);
    let before = so_far();
    server.psql(statements);
    let used = so_far() - before;
    assert!(used > 0, "{statements}");
    used
}

#[test]
fn unrelated_schemas_do_not_increase_block_accesses() {
    let server = start("unrelated-schemas", "autovacuum=off");
    let jobs = [
        "SELECT * FROM own.t WHERE id = 1",
        "CREATE TEMP TABLE basket (item int) ON COMMIT DROP; INSERT INTO basket VALUES (1)",
        "CREATE TABLE own.new (id serial PRIMARY KEY, note text); DROP TABLE own.new",
        "BEGIN; CREATE TABLE own.new (id int REFERENCES own.t); ROLLBACK",
        "GRANT SELECT ON ALL TABLES IN SCHEMA own TO PUBLIC",
    ];
    server.psql("CREATE SCHEMA own; CREATE TABLE own.t (id int PRIMARY KEY)");
    let alone = jobs.map(|job| blocks_accessed(&server, job));
    run_repeatedly(&server, 300, "CREATE SCHEMA s%1$s; CREATE TABLE s%1$s.t (id int PRIMARY KEY, note text)");
    for (job, alone) in jobs.into_iter().zip(alone) {
        let crowded = blocks_accessed(&server, job);
        assert!(crowded <= alone * 5 / 4 + 5, "{job}: {alone} blocks, then {crowded}");
    }
}

#[test]
fn enabling_all_triggers_takes_work_linear_in_the_trigger_count() {
    let server = start("unrelated-triggers", "autovacuum=off");
    let per_key = [("few", 5), ("many", 50)].map(|(table, keys)| {
        server.psql(&format!(
            "CREATE TABLE {table} (id int PRIMARY KEY) PARTITION BY LIST (id);
             CREATE TABLE {table}_rest PARTITION OF {table} DEFAULT"
        ));
        run_repeatedly(&server, keys, &format!("CREATE TABLE to_{table}_%1$s (id int REFERENCES {table})"));
        let disabled = server.psql(&format!(
            "ALTER TABLE {table} DISABLE TRIGGER ALL;
             SELECT count(*) FROM pg_trigger WHERE tgenabled = 'D' AND tgrelid = '{table}_rest'::regclass"
        ));
        assert_eq!(disabled, (2 * keys).to_string());
        blocks_accessed(&server, &format!("ALTER TABLE {table} ENABLE TRIGGER ALL")) / u64::from(keys)
    });
    assert!(per_key[1] <= per_key[0] * 3 / 2, "blocks for each foreign key: {per_key:?}");
}

#[test]
fn autovacuum_examines_only_changed_tables() {
    const TABLE_COUNT: u32 = 200;
    let server = start("unrelated-autovacuum", "autovacuum_naptime=1");
    let await_analyze = |table: &str| {
        let (query, began) =
            (format!("SELECT pg_stat_get_autoanalyze_count('{table}'::regclass)"), Instant::now());
        while server.psql(&query) == "0" {
            assert!(
                began.elapsed() < Duration::from_secs(60),
                "{table} is not analyzed\n{}",
                server.log_tail()
            );
        }
    };
    let lookups = || -> u32 {
        server.psql("SELECT pg_stat_get_blocks_fetched('pg_class_oid_index'::regclass)").parse().unwrap()
    };
    run_repeatedly(
        &server,
        TABLE_COUNT,
        "CREATE TABLE quiet_%1$s AS SELECT generate_series(1, %1$s / 200 + 1)",
    );
    server.psql(
        "CREATE TABLE spared WITH (autovacuum_enabled = off) AS SELECT generate_series(1, 100);
         CREATE TABLE busy AS SELECT generate_series(1, 100)",
    );
    await_analyze("busy");

    let before = lookups();
    server.psql("ALTER TABLE spared RESET (autovacuum_enabled)");
    await_analyze("spared");
    let used = lookups() - before;
    assert!((1..TABLE_COUNT).contains(&used), "{used} blocks of the index of pg_class");

    // Only the last of these tables has two rows.
    server.psql("ALTER SYSTEM SET autovacuum_analyze_threshold = 1");
    server.psql("SELECT pg_reload_conf()");
    await_analyze(&format!("quiet_{TABLE_COUNT}"));
}

#[test]
fn a_concurrent_refresh_fails_only_if_its_snapshot_misses_changes() {
    const REFRESH_SQL: &str = "REFRESH MATERIALIZED VIEW CONCURRENTLY v;";
    let server = start("unseen-refresh", "autovacuum=off");
    server.psql(
        "CREATE TABLE t AS SELECT generate_series(1, 3) id;
         CREATE MATERIALIZED VIEW v AS TABLE t; CREATE UNIQUE INDEX ON v (id)",
    );
    let mut session = PsqlSession::start(&server);
    for (change, state) in
        [("", "00000"), ("DELETE FROM t WHERE id = 3;", "40001"), ("INSERT INTO t VALUES (4);", "40001")]
    {
        assert_eq!(session.run("BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE t;"), "00000");
        server.psql(&format!("{change} {REFRESH_SQL}"));
        assert_eq!(session.run(REFRESH_SQL), state, "{change}");
        session.run("ROLLBACK;");
    }
    assert_eq!(server.psql("SELECT array_agg(id ORDER BY id) FROM v"), "{1,2,4}");

    // If the snapshot sees no rows of the view, there are no old rows to mix with those of its own refresh.
    server.psql(&format!("DELETE FROM t; {REFRESH_SQL} INSERT INTO t VALUES (5)"));
    assert_eq!(session.run("BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE t;"), "00000");
    server.psql(REFRESH_SQL);
    assert_eq!(session.run(&format!("{REFRESH_SQL} SELECT 1 / count(*) FROM v;")), "00000");
    assert_eq!(session.run("COMMIT;"), "00000");
    assert_eq!(server.psql("TABLE v"), "5");
}
