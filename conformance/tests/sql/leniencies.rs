//! Tests SQL that earlier releases accepted but PostgreSQL rejects, so that no script recorded on PostgreSQL can cover
//! it.

use redoubt_conformance::raw_client::RawClient;
use redoubt_conformance::{Server, project_path, scratch_dir};

fn run_on_new_server(sql: &str) -> String {
    Server::start(&scratch_dir("leniency").join("data")).psql(sql)
}

#[test]
fn select_into_assigns_a_whole_row_of_the_variables_type() {
    let sql = "CREATE TABLE notes AS SELECT 'first' AS body, 1 AS rank;
               CREATE FUNCTION f() RETURNS notes LANGUAGE plpgsql
                   AS 'DECLARE n notes; BEGIN SELECT t INTO n FROM notes t; RETURN n; END';
               SELECT * FROM f()";
    assert_eq!(run_on_new_server(sql), "first|1");
}

#[test]
fn unnested_records_are_converted_to_the_column_definition_list() {
    let server = Server::start(&scratch_dir("leniency").join("data"));
    let unnest = |row: &str, columns: &str| format!("SELECT * FROM unnest(ARRAY[ROW({row})]) x({columns})");
    let mismatches = [
        ("'a', 1", "a text, b int", Ok("a|1")),
        ("'a'::varchar, 1", "a text, b bigint", Ok("a|1")),
        ("'a'::text, 1", "a text", Ok("a")),
        ("NULL, 1", "a int, b int, c int", Ok("|1|")),
        ("'junk'::text, 1", "a pg_snapshot, b int", Err("invalid input syntax for type pg_snapshot")),
    ];
    for (row, columns, expected) in mismatches {
        let sql = unnest(row, columns);
        match expected {
            Ok(rows) => assert_eq!(server.psql(&sql), rows),
            Err(message) => assert!(server.try_psql(&sql).expect_err(&sql).contains(message), "{sql}"),
        }
        let error = server.try_psql(&format!("SET redoubt.strict = on; {sql}")).expect_err(&sql);
        assert!(error.contains("function return row and query-specified return row do not match"), "{error}");
    }
    let coercible = unnest("'a'::varchar, 'pg_class'::regclass, 7, 1", "a text, b oid, c oid, d int");
    for strict in ["on", "off"] {
        assert!(server.psql(&format!("SET redoubt.strict = {strict}; {coercible}")).ends_with("a|1259|7|1"));
    }
}

#[test]
fn a_dropped_operator_class_can_be_recreated() {
    let create = "CREATE OPERATOR CLASS seeded FOR TYPE int USING hash AS OPERATOR 1 =, FUNCTION 2 hashint4extended(int, bigint)";
    let count =
        "SELECT count(*) FROM pg_amproc JOIN pg_opclass ON opcfamily = amprocfamily WHERE opcname = 'seeded'";
    assert_eq!(
        run_on_new_server(&format!("{create}; DROP OPERATOR CLASS seeded USING hash; {create}; {count}")),
        "1"
    );
}

#[test]
fn an_index_finds_an_oidvector_without_dimensions() {
    let sql =
        "CREATE TABLE t (k oidvector PRIMARY KEY); INSERT INTO t VALUES (trim_array('1'::oidvector, 1));
               SET enable_seqscan = off; SELECT count(*) FROM t WHERE k = ''";
    assert_eq!(run_on_new_server(sql), "1");
}

#[test]
fn trigger_when_conditions_can_read_generated_columns_and_old_on_insert() {
    let sql = "CREATE TABLE t (a int, b int GENERATED ALWAYS AS (a * 2) STORED, fired text DEFAULT '');
               CREATE FUNCTION mark() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN new.fired := new.fired || tg_name; RETURN new; END';
               CREATE TRIGGER g BEFORE INSERT ON t FOR EACH ROW WHEN (new.b = 4) EXECUTE FUNCTION mark();
               CREATE TRIGGER o BEFORE INSERT OR UPDATE ON t FOR EACH ROW WHEN (old.a IS DISTINCT FROM new.a) EXECUTE FUNCTION mark();
               CREATE TRIGGER w BEFORE UPDATE ON t FOR EACH ROW WHEN (old IS DISTINCT FROM new) EXECUTE FUNCTION mark();
               INSERT INTO t VALUES (1), (2); UPDATE t SET a = a; SELECT string_agg(fired, ' ' ORDER BY a) FROM t";
    assert_eq!(run_on_new_server(sql), "ow gow");
}

#[test]
fn a_plpgsql_loop_may_add_an_index_and_a_column_to_the_table_it_reads() {
    let sql = "CREATE TABLE t AS SELECT 1 AS a;
               DO 'DECLARE r record; BEGIN FOR r IN TABLE t LOOP CREATE INDEX ON t (a); ALTER TABLE t ADD b int DEFAULT 2; END LOOP; END';
               TABLE t";
    assert_eq!(run_on_new_server(sql), "1|2");
}

#[test]
fn a_plpgsql_loop_that_can_commit_is_allowed_to_drop_the_table_it_reads() {
    let server = Server::start(&scratch_dir("leniency").join("data"));
    server.psql(
        "CREATE ROLE other SUPERUSER; CREATE TABLE seen (a int, who name);
         CREATE PROCEDURE idle() LANGUAGE sql AS 'SELECT';
         CREATE PROCEDURE drops() LANGUAGE sql AS 'DROP TABLE IF EXISTS t';
         CREATE PROCEDURE as_other() SECURITY DEFINER LANGUAGE plpgsql AS 'BEGIN TRUNCATE t; END';
         ALTER PROCEDURE as_other OWNER TO other;
         CREATE FUNCTION noted(a int) RETURNS int LANGUAGE sql AS 'INSERT INTO seen VALUES (a, current_user) RETURNING a'",
    );
    for body in [
        "TRUNCATE t; COMMIT",
        "CALL drops()",
        "CALL as_other()",
        "BEGIN CALL drops(); RAISE 'undo'; EXCEPTION WHEN raise_exception THEN END",
    ] {
        for begin in ["", "SELECT; "] {
            server.psql(
                "TRUNCATE seen; DROP TABLE IF EXISTS t; CREATE TABLE t AS SELECT generate_series(1, 30) AS a",
            );
            server.psql(&format!(
                "{begin}DO $$ DECLARE n int; total int := 0; BEGIN
                     FOR n IN SELECT noted(a) FROM t LOOP total := total + n; {}; END LOOP; ASSERT total = 465;
                 END $$",
                // After another statement in the same message, the DO block cannot commit.
                if begin.is_empty() { body.into() } else { body.replace("COMMIT", "CALL idle()") }
            ));
            assert_eq!(
                server.psql("SELECT count(*) FROM seen WHERE who = 'postgres'"),
                "30",
                "{begin}{body}"
            );
        }
    }
}

#[test]
fn a_committing_loop_does_not_run_its_query_side_effects_inside_a_body_statement() {
    let server = Server::start(&scratch_dir("leniency").join("data"));
    server.psql(
        "CREATE TABLE c AS SELECT 0 AS n; CREATE TABLE t AS SELECT generate_series(1, 3) AS a; CREATE ROLE other SUPERUSER;
         CREATE FUNCTION bump(i int) RETURNS int LANGUAGE sql AS 'UPDATE c SET n = n + 1 RETURNING i';
         CREATE FUNCTION plus(i int) RETURNS int SECURITY DEFINER LANGUAGE plpgsql AS 'BEGIN RETURN i + 1; END'",
    );
    for (query, body) in [
        ("SELECT bump(a) FROM t", ""),
        ("SELECT a FROM t", ""),
        ("SELECT a FROM t", "PERFORM set_config('role', 'other', true); TRUNCATE t;"),
    ] {
        server.psql(&format!(
            "DO $$ DECLARE i int; BEGIN FOR i IN {query} LOOP {body} UPDATE c SET n = plus(n); COMMIT; END LOOP; END $$"
        ));
    }
    assert_eq!(server.psql("TABLE c"), "12");
}

#[test]
fn a_plpgsql_for_loop_ignores_errors_in_rows_it_never_reaches() {
    let sql = "CREATE TABLE t AS SELECT generate_series(1, 5) AS a;
               CREATE FUNCTION inverse(a int) RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN 2 / (3 - a); END';
               CREATE FUNCTION first_of(q text) RETURNS int LANGUAGE plpgsql
                   AS 'DECLARE n int; BEGIN FOR n IN EXECUTE q LOOP RETURN n; END LOOP; END';
               SELECT first_of('SELECT inverse(a) FROM t'), first_of('SELECT 2 / (3 - a) FROM t FOR UPDATE')";
    assert_eq!(run_on_new_server(sql), "1|1");
}

#[test]
fn queries_do_not_rely_on_a_text_form_that_can_change() {
    let server = Server::start(&scratch_dir("leniency").join("data"));
    server.psql(
        "CREATE TYPE mood AS ENUM ('calm', 'glad'); CREATE DOMAIN day AS date;
         CREATE TABLE t (m mood, ms mood[], d day, r daterange, n int[]);
         INSERT INTO t VALUES ('calm', '{calm}', '2020-01-02', '[2020-01-02,)', '{1}');
         CREATE UNIQUE INDEX ON t ((m::text)); CREATE INDEX ON t ((ms::text)); CREATE INDEX ON t ((d::text));
         CREATE INDEX ON t (n) WHERE r::text = '[02.01.2020,)'; CREATE INDEX fixed ON t ((n::text));
         CREATE TABLE p (m mood) PARTITION BY LIST ((m::text));
         CREATE TABLE p1 PARTITION OF p FOR VALUES IN ('calm'); CREATE TABLE p2 PARTITION OF p DEFAULT;
         INSERT INTO p VALUES ('calm')",
    );
    server.psql("ALTER TYPE mood RENAME VALUE 'calm' TO 'still'; INSERT INTO t VALUES ('still') ON CONFLICT DO NOTHING");
    let ask =
        |query: &str| server.psql(&format!("SET enable_seqscan = off; SET DateStyle = German; {query}"));
    for rows in [
        "t",
        "t WHERE m::text = 'still'",
        "t WHERE ms::text = '{still}'",
        "t WHERE d::text = '02.01.2020'",
        "t WHERE r::text = '[02.01.2020,)'",
        "p WHERE m::text = 'still'",
    ] {
        assert_eq!(ask(&format!("SELECT count(*) FROM {rows}")), "1", "{rows}");
    }
    assert!(ask("EXPLAIN SELECT * FROM t WHERE n::text = '{1}'").contains("fixed"));
}

#[test]
fn an_enum_label_can_be_renamed_despite_dependent_indexes_and_deferred_checks() {
    let sql = "CREATE TYPE mood AS ENUM ('calm'); CREATE TABLE t (m mood, s text UNIQUE REFERENCES t (s) INITIALLY DEFERRED);
               CREATE UNIQUE INDEX ON t ((m::text)); CREATE UNIQUE INDEX ON t ((s::mood)); INSERT INTO t VALUES ('calm', 'calm');
               ALTER TYPE mood RENAME VALUE 'calm' TO 'still'; UPDATE t SET s = 'still' RETURNING m";
    assert_eq!(run_on_new_server(sql), "still");
}

#[test]
fn return_query_uses_only_the_last_statement_if_an_earlier_one_has_the_wrong_type() {
    let server = Server::start(&scratch_dir("leniency").join("data"));
    server.psql(
        "CREATE FUNCTION counted(q text) RETURNS SETOF int LANGUAGE plpgsql AS
             'DECLARE n int; BEGIN RETURN NEXT 0; RETURN QUERY EXECUTE q; GET DIAGNOSTICS n = ROW_COUNT; RETURN NEXT n; END'",
    );
    for (text, expected) in [
        ("SELECT 8; SELECT 9", "{0,8,9,2}"),
        ("RESET work_mem; SELECT 8; SELECT 9", "{0,9,1}"),
        ("SELECT 8; RESET work_mem; SELECT 9", "{0,9,1}"),
        ("SELECT generate_series(1, 200000); SELECT true; SELECT 9", "{0,9,1}"),
        ("SELECT 7; SELECT true; SELECT 8; SELECT 9", "{0,9,1}"),
    ] {
        assert_eq!(server.psql(&format!("SELECT ARRAY(SELECT counted('{text}'))")), expected, "{text}");
    }
    let whole_rows = "CREATE TYPE pair AS (a int, b int); CREATE DOMAIN d AS pair;
        CREATE FUNCTION pairs(q text) RETURNS SETOF d LANGUAGE plpgsql AS 'BEGIN RETURN QUERY EXECUTE q; END';
        SELECT pairs('SELECT (1, 2)::d; SELECT (3, 4)::d')";
    assert_eq!(server.psql(whole_rows), "(3,4)");
}

/// Checks that the statements that strict mode rejects are accepted by default. `scripts/strict.out` has PostgreSQL's
/// errors for the same statements.
#[test]
fn statements_that_strict_mode_rejects_are_accepted_by_default() {
    let server = Server::start(&scratch_dir("leniency").join("data"));
    let script = project_path("conformance/scripts/strict.sql");
    let output =
        server.psql_command().args(["-v", "ON_ERROR_STOP=1", "-f"]).arg(script).output().expect("psql runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn a_table_that_had_a_deferrable_key_can_be_converted_to_a_view() {
    let sql = r#"CREATE TABLE t (n int UNIQUE DEFERRABLE); ALTER TABLE t DROP CONSTRAINT t_n_key;
                 CREATE RULE "_RETURN" AS ON SELECT TO t DO INSTEAD SELECT 1 AS n; TABLE t"#;
    assert_eq!(run_on_new_server(sql), "1");
}

#[test]
fn a_set_returning_function_is_not_inlined_if_its_body_cannot_be_planned() {
    let server = Server::start(&scratch_dir("leniency").join("data"));
    let body = "SELECT id FROM entry WHERE CASE WHEN kind = 'id' THEN id = key::int ELSE name = key END";
    server.psql(&format!(
        "CREATE TABLE entry AS SELECT 1 AS id, 'name' AS kind, 'abc'::text AS name;
         CREATE FUNCTION granted(key text) RETURNS SETOF int LANGUAGE sql STABLE AS $${body}$$;
         GRANT EXECUTE ON FUNCTION granted TO public;
         CREATE FUNCTION widened(key text) RETURNS SETOF bigint LANGUAGE sql STABLE AS $${body}$$;
         CREATE FUNCTION nested(key text) RETURNS SETOF int LANGUAGE sql STABLE AS 'SELECT * FROM granted(key)';
         CREATE FUNCTION in_routine(key text) RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT * FROM granted(key)); END';
         CREATE VIEW found AS SELECT * FROM granted('abc')"
    ));
    for sql in [
        "SELECT * FROM granted('abc')",
        "SELECT * FROM widened('abc')",
        "SELECT * FROM nested('abc')",
        "SELECT in_routine('abc')",
        "TABLE found",
        "SELECT g FROM (VALUES ('abc')) v (k), granted(k) g",
        "PREPARE p (text) AS SELECT * FROM granted($1); EXECUTE p('abc')",
        "SET redoubt.executor = datafusion; SELECT count(*) FROM granted('abc'), entry",
    ] {
        assert_eq!(server.psql(sql), "1", "{sql}");
    }
    let reached = server.try_psql("UPDATE entry SET kind = 'id'; SELECT * FROM granted('abc')");
    assert!(reached.expect_err("a row reaches the cast").contains("invalid input syntax"));
}

#[test]
fn call_drops_a_void_parameter_only_if_no_procedure_matches_otherwise() {
    const VOID: u32 = 2278;
    const INT4_OID: u32 = 23;
    let server = Server::start(&scratch_dir("leniency").join("data"));
    server.psql(
        "CREATE FUNCTION area(int) RETURNS int LANGUAGE sql AS 'SELECT $1';
         CREATE PROCEDURE takes_one(int) LANGUAGE sql AS 'SELECT';
         CREATE PROCEDURE takes_two(INOUT int, int) LANGUAGE sql AS 'SELECT $2'",
    );
    let mut client = RawClient::open_session(server.port);
    let mut parse_error = |strict: &str, name: &str| {
        client.query(&format!("SET redoubt.strict = {strict}"));
        let text = format!("\0CALL {name}($1, $2)\0");
        let body =
            [text.as_bytes(), &2_u16.to_be_bytes(), &VOID.to_be_bytes(), &INT4_OID.to_be_bytes()].concat();
        assert!(client.send(b'P', &body) && client.send(b'S', b""));
        client
            .read_until_ready()
            .iter()
            .find(|message| message.kind == b'E')
            .and_then(|error| error.error_field(b'C'))
    };
    assert_eq!(parse_error("off", "area").as_deref(), Some("42883"));
    assert_eq!(parse_error("on", "takes_two"), None);
    assert_eq!(parse_error("off", "takes_one"), None);
    assert_eq!(parse_error("on", "takes_one").as_deref(), Some("42883"));
}
