//! Tests that a value which would exceed its size limit, or the server's memory, fails only its own statement.

use redoubt_conformance::{Server, scratch_dir, unused_port};
use std::process::Command;

/// Statements that need many gigabytes, and their expected errors.
const OVERSIZED_CASES: &[(&str, &str)] = &[
    ("DO 'declare s int[] := array[1]; begin loop s := s || s; end loop; end'", "out of memory"),
    ("DO 'declare s int[] := array[1]; begin s[130000000] := 1; end'", "out of memory"),
    ("SELECT array_fill(1, array[130000000])", "out of memory"),
    ("SELECT array_fill(repeat('x', 100000), array[100000])", "array size exceeds"),
    ("SELECT replace(repeat('x', 100000), 'x', repeat('y', 100000))", "invalid memory alloc"),
    ("SELECT array_to_string(array_fill(1, array[100000]), repeat('y', 100000))", "out of memory"),
    ("SELECT concat_ws(repeat('y', 100000), VARIADIC array_fill(1, array[100000]))", "out of memory"),
    ("SELECT regexp_replace(repeat('x', 10000), 'x', repeat('y', 1000000), 'g')", "out of memory"),
    ("SELECT to_jsonb(array_fill(to_jsonb(repeat('x', 100000)), array[100000]))", "jsonb value exceeds"),
    ("SELECT to_char(1, '9V' || repeat('9', 140000))", "overflows numeric format"),
    ("DO 'declare j jsonb; begin loop j := jsonb_build_array(j); end loop; end'", "stack depth"),
];

/// The memory that the server may use in addition to its usage after startup.
const MEMORY_HEADROOM_BYTES: u64 = 600 << 20;

#[test]
fn an_oversized_value_fails_only_its_statement() {
    let server = Server::start(&scratch_dir("value_limits").join("data"));
    for (statement, message) in OVERSIZED_CASES {
        let status =
            std::fs::read_to_string(format!("/proc/{}/status", server.pid())).expect("the server runs");
        let data_kb = status
            .lines()
            .find_map(|line| line.strip_prefix("VmData:")?.split_whitespace().next()?.parse::<u64>().ok());
        let limit =
            format!("--data={}:", data_kb.expect("the size of its data") * 1024 + MEMORY_HEADROOM_BYTES);
        let capped = Command::new("prlimit").args(["--pid", &server.pid().to_string(), &limit]).status();
        assert!(capped.expect("prlimit is installed").success());
        let error = server.try_psql(statement).expect_err(statement);
        // Memory retained by the allocator may let a string grow until it hits the maximum value size instead.
        assert!(error.contains(message) || error.contains("invalid memory alloc"), "{statement}: {error}");
    }
    assert!(server.is_ready(), "{}", server.log_tail());
}

/// Statements that would each use about 1 GB, and are within every other limit.
const MEMORY_HOGS: &[&str] = &[
    "SELECT length(repeat('x', 500000000))",
    "SELECT cardinality(array_fill(1, array[40000000]))",
    "DO $$ DECLARE s text[]; BEGIN FOR i IN 1..10000 LOOP s[i] := repeat('x', 100000) || i; END LOOP; END $$",
    "SET work_mem = '2GB'; SELECT FROM (SELECT FROM wide ORDER BY pad OFFSET 9999) s",
    "SELECT cardinality(array_agg(pad)) FROM wide",
    "SELECT jsonb_typeof(jsonb_agg(pad)) FROM wide",
    "SELECT json_typeof(('[' || repeat('1,', 12000000) || '1]')::json)",
    "SET work_mem = '2GB'; DECLARE c CURSOR WITH HOLD FOR TABLE wide",
];

#[test]
fn sessions_share_one_memory_budget() {
    const MEMORY_LIMIT_KB: u64 = 400_000;
    let settings = [
        &format!("-credoubt.memory_limit={MEMORY_LIMIT_KB}"),
        "-credoubt.statement_memory=4GB",
        "-cshared_buffers=32MB",
    ];
    let server = &Server::start_with(&scratch_dir("budget").join("data"), unused_port(), &settings);
    server.psql("CREATE TABLE one AS SELECT repeat('x', 100000) AS pad");
    server.psql(
        "CREATE VIEW wide AS SELECT (SELECT pad FROM one WHERE i > 0) FROM generate_series(1, 10000) i",
    );
    let refused = |statement| {
        let error = server.try_psql(statement).expect_err(statement);
        assert!(error.contains("redoubt.memory_limit"), "{statement}: {error}");
        assert_eq!(server.psql("SELECT length(pad) FROM one"), "100000");
    };
    MEMORY_HOGS.iter().copied().for_each(refused);
    std::thread::scope(|scope| {
        for statement in MEMORY_HOGS.repeat(2) {
            scope.spawn(move || refused(statement));
        }
    });
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid())).expect("the server runs");
    let peak_kb = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next()?.parse::<u64>().ok());
    // The peak includes the pages of the executable itself.
    assert!(peak_kb.expect("its peak") < 2 * MEMORY_LIMIT_KB, "{status}");
}

#[test]
fn long_operator_chains_in_a_tsquery_are_handled() {
    let server = Server::start(&scratch_dir("tsquery").join("data"));
    server.psql("CREATE TABLE t AS SELECT to_tsquery('simple', repeat('x|', 500000) || 'y') AS q");
    let walks = "SELECT numnode(!!q), 'y' @@ q, q = q, q @> 'y', length(q::text), ts_rank('y', q) > 0, ts_headline('y', q) FROM t";
    assert_eq!(server.psql(walks), "1000002|t|t|t|3000003|t|<b>y</b>");
    for refused in [
        "(repeat('x|', 600000) || 'x')::tsquery",
        "plainto_tsquery(repeat('x ', 600000))",
        "ts_rewrite(q, 'x', 'z') FROM t",
    ] {
        assert!(
            server.try_psql(&format!("SELECT {refused}")).is_err_and(|error| error.contains("stack depth")),
            "{refused}"
        );
    }
}

/// Returns a DO block that builds and runs a statement of `n` parts. Each part is the template `part`, formatted with
/// three numbers: the part's own index, the previous index and the next index.
fn generated_statement(head: &str, part: &str, n: u32, tail: &str) -> String {
    let parts =
        format!("SELECT string_agg(format('{part}', i, i - 1, i + 1), '') FROM generate_series(1, {n}) i");
    format!("DO $$ BEGIN EXECUTE '{head}' || ({parts}) || '{tail}'; END $$")
}

const STACK_DEPTH_ERROR: &str = "stack depth";

/// Checks that a statement returns `expect`, or fails with a message that contains it.
fn check_result_or_error(server: &Server, statement: &str, expect: &str) {
    let (Ok(answer) | Err(answer)) = server.try_psql(&format!("SET statement_timeout = '60s'; {statement}"));
    assert!(answer == expect || expect.len() > 8 && answer.contains(expect), "{statement}: {answer}");
}

#[test]
fn deep_jsonpaths_never_overflow_the_stack() {
    let server = Server::start(&scratch_dir("deep-jsonpaths").join("data"));
    let check = |statement: &str, expect: &str| check_result_or_error(&server, statement, expect);
    check("SELECT length(('$' || repeat('+1', 10000))::jsonpath::text)", "60001");
    check("SELECT jsonb_path_query('0', ('$' || repeat('+1', 10000))::jsonpath)", "10000");
    check("SELECT jsonb_path_query('0', ('$' || repeat('+1', 10000))::jsonpath::text::jsonpath)", "10000");
    check(
        "SELECT jsonb_path_query('0', (repeat('1+(', 10000) || '$' || repeat(')', 10000))::jsonpath)",
        "10000",
    );
    check("SELECT repeat('(', 1000000)::jsonpath", STACK_DEPTH_ERROR);
    // Dropping a tree and compiling a pattern must have enough stack at every depth of the parser and the evaluation.
    for depth in (5000..10_000).step_by(250) {
        let pattern = "repeat('(', 999) || 'a' || repeat(')', 999)";
        let filter = format!("'?(@ like_regex \"{depth}|' || {pattern} || '\")'");
        check(
            &format!("SELECT (repeat('(', {depth}) || '$' || repeat('+1', 10001))::jsonpath"),
            STACK_DEPTH_ERROR,
        );
        let path = format!(
            "repeat('(', {depth}) || '$' || repeat('[*]', 2 * {depth}) || {filter} || repeat(')', {depth})"
        );
        check(&format!("SELECT jsonb_path_exists('\"a\"', ({path})::jsonpath)"), "t");
    }
    check("SELECT ('$' || repeat('+1', 1000000))::jsonpath", STACK_DEPTH_ERROR);
    check("SELECT jsonb_path_exists('{}', ('$' || repeat('[*]', 1000000))::jsonpath)", STACK_DEPTH_ERROR);
}

#[test]
fn deep_nesting_never_overflows_the_stack() {
    const TOO_COMPLEX_ERROR: &str = "too complex";
    let server = Server::start(&scratch_dir("deep").join("data"));
    let check = |statement: &str, expect: &str| check_result_or_error(&server, statement, expect);
    check("SELECT regexp_match(repeat('ab', 200000) || 'c', '(.)*')", "{c}");
    check(r"SELECT repeat('a', 200000) ~ '^(a)\1*$'", "t");
    check("SELECT repeat('a', 200000) LIKE repeat('%a', 200000)", "t");
    check("SELECT regexp_match('a', repeat('(?:', 999) || '(a)' || repeat(')?', 999))", "{a}");
    check("SELECT 'a' ~ (repeat('(', 1000000) || 'a' || repeat(')', 1000000))", TOO_COMPLEX_ERROR);
    check(
        r"SELECT 'a' ~ ('(?b)' || repeat('\(', 1000000) || 'a' || repeat('\)', 1000000))",
        TOO_COMPLEX_ERROR,
    );
    check("SELECT 'a' ~ (repeat('(', 40) || 'a' || repeat(')+', 40))", TOO_COMPLEX_ERROR);
    check(
        r"SELECT 'a' ~ ('(a)' || string_agg(format('(\%s\%1$s)', i), '')) FROM generate_series(1, 40) i",
        TOO_COMPLEX_ERROR,
    );
    check("DO 'DECLARE r record = row(1); BEGIN LOOP r := row(r); END LOOP; END'", STACK_DEPTH_ERROR);
    check(
        "DO 'DECLARE r record = row(1); BEGIN LOOP SELECT r AS f, 1 INTO r; END LOOP; END'",
        STACK_DEPTH_ERROR,
    );
    check(
        "WITH RECURSIVE t (r) AS (SELECT row(1) UNION ALL SELECT row(r) FROM t) SELECT count(*) FROM t",
        STACK_DEPTH_ERROR,
    );
    check(
        "SET my.block = 'DO $$ BEGIN EXECUTE current_setting(''my.block''); END $$'; DO $$ BEGIN EXECUTE current_setting('my.block'); END $$",
        STACK_DEPTH_ERROR,
    );
    check(
        "CREATE FUNCTION dive(depth int, query text) RETURNS int LANGUAGE plpgsql AS $$ BEGIN
             IF depth % 80 = 0 THEN EXECUTE query; END IF;
             RETURN CASE WHEN depth > 0 THEN dive(depth - 1, query) ELSE 0 END;
         END $$;
         SELECT dive(640, 'WITH c0 AS (SELECT 1)' || string_agg(format(', c%s AS MATERIALIZED (TABLE c%s)', n, n - 1), '') || ' TABLE c1100')
         FROM generate_series(1, 1100) n",
        "0",
    );
    for (n, expect) in [(1190, ""), (20_000, STACK_DEPTH_ERROR)] {
        let last = format!(" TABLE c{n}");
        check(
            &generated_statement("WITH c0 AS (SELECT 1)", ", c%s AS MATERIALIZED (TABLE c%s)", n, &last),
            expect,
        );
        check(
            &generated_statement(
                "WITH RECURSIVE ",
                "c%s AS (TABLE c%3$s), ",
                n,
                &format!("c{} AS (SELECT 1) TABLE c1", n + 1),
            ),
            expect,
        );
    }
    // Link the views from the top down, so that no view is deeply nested when it is created.
    server.psql(&generated_statement("", "CREATE VIEW v%s AS SELECT 1 AS a; ", 2501, ""));
    server.psql(&generated_statement(
        "",
        "CREATE OR REPLACE VIEW v%s AS SELECT a FROM v%3$s OFFSET 0; ",
        2500,
        "",
    ));
    check("TABLE v1310", "1");
    check("TABLE v1", STACK_DEPTH_ERROR);
}

#[test]
fn only_short_values_stay_inline_or_keep_their_compression() {
    let server = Server::start(&scratch_dir("compressed-lengths").join("data"));
    server.psql("CREATE TABLE t (v text COMPRESSION lz4); INSERT INTO t VALUES (repeat('x', 4100))");
    let outside = "SELECT pg_relation_size(reltoastrelid) > 0 FROM pg_class WHERE relname = 't'";
    assert_eq!(server.psql(outside), "t", "where it can stay unread");
    server.psql("INSERT INTO t VALUES (repeat('x', 1100000)); CREATE TABLE copied AS TABLE t");
    assert_eq!(server.psql("SELECT pg_column_compression(v) FROM copied ORDER BY v"), "lz4\npglz");
}
