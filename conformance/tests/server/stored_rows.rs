//! Tests statements that buffer rows for later: they use `work_mem` and then a temporary file, which is released with
//! the buffer.

use redoubt_conformance::raw_client::{Message, RawClient, encode_message};
use redoubt_conformance::{Server, scratch_dir, unused_port};

/// SQL that creates the test objects. `$rows` is a placeholder for the number of rows, which are 2 kB each.
const SCHEMA_SQL: &str = "
    CREATE VIEW v AS SELECT g, repeat('x', 2000) || g AS w FROM generate_series(1, $rows) g;
    CREATE TABLE t (g int, w text);
    CREATE EXTENSION dblink;
    CREATE FUNCTION by_query() RETURNS SETOF v LANGUAGE plpgsql AS 'BEGIN RETURN QUERY TABLE v; END';
    CREATE FUNCTION by_next() RETURNS SETOF v LANGUAGE plpgsql
        AS 'DECLARE r v; BEGIN FOR r IN TABLE v LOOP RETURN NEXT r; END LOOP; END';
    CREATE FUNCTION by_sql() RETURNS SETOF v LANGUAGE sql AS 'TABLE v';
    CREATE FUNCTION looped(q text) RETURNS int LANGUAGE plpgsql
        AS 'DECLARE r record; n int := 0; BEGIN FOR r IN EXECUTE q LOOP n := n + 1; END LOOP; RETURN n; END';
    CREATE PROCEDURE commits(INOUT n int) LANGUAGE plpgsql
        AS 'DECLARE r v; BEGIN FOR r IN TABLE v LOOP n := n + 1; IF n = 1 THEN COMMIT; END IF; END LOOP; END';
    CREATE TABLE watched (LIKE t);
    CREATE FUNCTION counts() RETURNS trigger LANGUAGE plpgsql
        AS 'BEGIN PERFORM set_config(''test.count'', count(*)::text, false) FROM added; RETURN NULL; END';
    CREATE TRIGGER counts AFTER INSERT ON watched REFERENCING NEW TABLE added EXECUTE FUNCTION counts()";

/// Statements that buffer all rows of `v`. The last row of each result begins with the row count.
const BUFFERING_STATEMENTS: &[&str] = &[
    "SELECT count(*) FROM by_query()",
    "SELECT count(*) FROM by_next()",
    "SELECT count(*) FROM (SELECT by_sql()) s",
    "SELECT count(w) / 2 FROM generate_series(1, 2) i LEFT JOIN by_sql() ON g + i > 0",
    "CALL commits(0)",
    "SELECT looped('INSERT INTO t TABLE v RETURNING *')",
    "INSERT INTO watched TABLE v; SHOW test.count",
    "BEGIN; DECLARE c NO SCROLL CURSOR WITH HOLD FOR TABLE v; COMMIT; FETCH ABSOLUTE $rows FROM c; CLOSE c",
    "DECLARE c SCROLL CURSOR FOR TABLE v; MOVE ALL c; MOVE BACKWARD ALL c; FETCH LAST c",
    "DECLARE c CURSOR FOR TABLE v; MOVE ALL c; SELECT looped('FETCH BACKWARD ALL c')",
    "DECLARE c CURSOR FOR TABLE v; SELECT looped('FETCH ALL c')",
    "SELECT count(*) FROM dblink('host=127.0.0.1 user=postgres dbname=postgres port=' || current_setting('port'), 'TABLE v')
         AS r(g int, w text)",
];

fn start(rows: u32, settings: &[&str]) -> Server {
    let settings =
        [&["--copies=1", "-cshared_buffers=32MB", "-credoubt.file_cache_size=0"], settings].concat();
    let server = Server::start_with(&scratch_dir("stored_rows").join("data"), unused_port(), &settings);
    server.psql(&SCHEMA_SQL.replace("$rows", &rows.to_string()));
    server
}

/// Returns the SQLSTATE of the first error, or else the first value of the last row.
fn error_or_value(answer: &[Message]) -> String {
    let error = answer.iter().find(|message| message.kind == b'E').and_then(|error| error.error_field(b'C'));
    let row = answer.iter().rfind(|message| message.kind == b'D');
    error.or_else(|| Some(String::from_utf8_lossy(row?.row_values()[0]?).into())).unwrap_or_default()
}

fn open_file_count(server: &Server) -> usize {
    let links = std::fs::read_dir(format!("/proc/{}/fd", server.pid())).expect("the server runs");
    let targets = links.filter_map(|entry| std::fs::read_link(entry.ok()?.path()).ok());
    targets.filter(|target| target.to_string_lossy().contains("pgsql_tmp")).count()
}

#[track_caller]
fn assert_peak_below(session: &mut RawClient, megabytes: u32, job: &str) {
    let peak = "SELECT peak_statement_bytes >> 20 FROM redoubt_session_memory() WHERE pid = pg_backend_pid()";
    let peak: u32 = error_or_value(&session.query(peak)).parse().expect("a number");
    assert!(peak < megabytes, "{peak} MB: {job}");
}

fn run_buffering_statements(rows: u32, settings: &[&str], peak_mb: u32) {
    let server = start(rows, settings);
    for holder in BUFFERING_STATEMENTS {
        let mut session = RawClient::open_session(server.port);
        let answer = session.query(&holder.replace("$rows", &rows.to_string()));
        assert_eq!(error_or_value(&answer), rows.to_string(), "{holder}");
        assert_peak_below(&mut session, peak_mb, holder);
        assert_eq!(open_file_count(&server), 0, "{holder}");
    }
}

#[test]
fn buffering_statements_use_less_memory_than_their_rows() {
    run_buffering_statements(8000, &["-cwork_mem=256kB"], 8);
}

#[test]
fn buffered_rows_may_exceed_the_memory_limit() {
    run_buffering_statements(200_000, &["-credoubt.memory_limit=300MB"], 48);
}

#[test]
fn held_cursors_share_their_files_and_reuse_the_space() {
    let server = start(100, &["-cwork_mem=64kB", "-ctemp_file_limit=5MB"]);
    let mut session = RawClient::open_session(server.port);
    for number in 0..60 {
        let close = if number > 20 { format!("CLOSE c{};", number - 1) } else { String::new() };
        let sql = format!("{close} DECLARE c{number} CURSOR WITH HOLD FOR SELECT g + {number}, w FROM v");
        assert_eq!(error_or_value(&session.query(&sql)), "");
    }
    assert_eq!(open_file_count(&server), 8);
    for number in (0..20).chain([59]) {
        assert_eq!(error_or_value(&session.query(&format!("FETCH 50 c{number}"))), (50 + number).to_string());
    }
    session.query("CLOSE ALL");
    assert_eq!(open_file_count(&server), 0);
}

#[test]
fn a_suspended_portal_spills_its_remaining_rows_to_a_file() {
    let server = start(8000, &["-cwork_mem=256kB"]);
    for statement in ["INSERT INTO t TABLE v RETURNING *", "FETCH ALL c"] {
        let mut session = RawClient::open_session(server.port);
        session.query("BEGIN; DECLARE c CURSOR FOR TABLE v");
        let execute = |rows: u32| {
            [encode_message(b'E', &[b"p\0", &rows.to_be_bytes()[..]].concat()), encode_message(b'S', b"")]
                .concat()
        };
        session.send(b'P', format!("\0{statement}\0\0\0").as_bytes());
        session.send(b'B', b"p\0\0\0\0\0\0\0\0");
        assert!(session.send_bytes(&execute(1)));
        assert_eq!(
            (&*error_or_value(&session.read_until_ready()), open_file_count(&server)),
            ("1", 1),
            "{statement}"
        );
        assert_peak_below(&mut session, 8, statement);
        assert!(session.send_bytes(&execute(0)));
        assert_eq!(error_or_value(&session.read_until_ready()), "8000", "{statement}");
        session.query("ROLLBACK");
        assert_eq!(open_file_count(&server), 0, "{statement}");
    }
}

#[test]
fn a_slot_returns_a_transaction_that_is_larger_than_work_mem() {
    let server = start(8000, &["-cwork_mem=256kB", "-cwal_level=logical"]);
    server.psql("SELECT pg_create_logical_replication_slot('s', 'test_decoding')");
    server.psql("INSERT INTO t TABLE v");
    let changes =
        "SELECT count(*) FROM pg_logical_slot_get_changes('s', NULL, NULL) WHERE data LIKE 'table%'";
    let mut session = RawClient::open_session(server.port);
    // A call that fails consumes nothing.
    assert_eq!(
        error_or_value(&session.query(&format!("SET LOCAL temp_file_limit = '1MB'; {changes}"))),
        "53400"
    );
    let peek = "SELECT count(*) FROM (SELECT pg_logical_slot_peek_changes('s', NULL, NULL)) s";
    assert_eq!(error_or_value(&session.query(peek)), "8002");
    // A subquery may be rescanned, and the limit is too small for a second copy of the rows.
    let nested = format!("SET LOCAL temp_file_limit = '24MB'; SELECT ({changes})");
    assert_eq!(error_or_value(&session.query(&nested)), "8000");
    assert_peak_below(&mut session, 8, changes);
    assert_eq!((&*error_or_value(&session.query(changes)), open_file_count(&server)), ("0", 0));
}

#[test]
fn a_failed_buffering_statement_leaves_no_file() {
    let server = start(500, &["-cwork_mem=64kB", "-ctemp_file_limit=200kB"]);
    let mut session = RawClient::open_session(server.port);
    for holder in BUFFERING_STATEMENTS {
        assert_eq!(error_or_value(&session.query(&holder.replace("$rows", "500"))), "53400", "{holder}");
        session.query("ROLLBACK");
        assert_eq!(
            (&*error_or_value(&session.query("SELECT count(*) FROM pg_cursors")), open_file_count(&server)),
            ("0", 0)
        );
    }
    // A function that catches the error returns exactly the rows that were accepted.
    let caught = "CREATE FUNCTION some_rows() RETURNS SETOF v LANGUAGE plpgsql AS $$ DECLARE r v; BEGIN
            FOR r IN TABLE v LOOP RETURN NEXT r; END LOOP;
        EXCEPTION WHEN configuration_limit_exceeded THEN PERFORM set_config('test.failed', r.g::text, false); END $$;
        SELECT count(*) = max(g) AND count(*) + 1 = current_setting('test.failed')::int FROM some_rows()";
    assert_eq!(error_or_value(&session.query(caught)), "t");
    let cancelled = "RESET ALL; CREATE FUNCTION cancelled() RETURNS SETOF v LANGUAGE plpgsql AS $$ BEGIN
            RETURN QUERY SELECT * FROM v LIMIT 80; PERFORM pg_cancel_backend(pg_backend_pid()), pg_sleep(60); END $$;
        SELECT cancelled()";
    assert_eq!((&*error_or_value(&session.query(cancelled)), open_file_count(&server)), ("57014", 0));
}

#[test]
fn a_cursor_over_a_transition_table_outlives_its_trigger() {
    let server = start(500, &["-cwork_mem=64kB"]);
    let sql = "CREATE FUNCTION opens() RETURNS trigger LANGUAGE plpgsql
            AS $$ DECLARE c refcursor := 'c'; BEGIN OPEN c FOR SELECT sum(g) FROM added; RETURN NULL; END $$;
        CREATE TRIGGER opens AFTER INSERT ON t REFERENCING NEW TABLE added EXECUTE FUNCTION opens();
        INSERT INTO t TABLE v; FETCH c";
    assert_eq!((&*server.psql(sql), open_file_count(&server)), ("125250", 0));
}
