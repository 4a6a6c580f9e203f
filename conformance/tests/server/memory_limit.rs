//! Tests `redoubt.memory_limit`: how memory is attributed to sessions, and which statement fails at the limit.

use redoubt_conformance::raw_client::{Message, RawClient, encode_message};
use redoubt_conformance::{Server, pgbench_path, scratch_dir, unused_port};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const MB: i64 = 1 << 20;
const LIMIT_MB: i64 = 200;

fn start(name: &str) -> Server {
    let limit = format!("-credoubt.memory_limit={LIMIT_MB}MB");
    let settings = ["--copies=1", "-cshared_buffers=16MB", "-credoubt.file_cache_size=0", &limit];
    Server::start_with(&scratch_dir(name).join("data"), unused_port(), &settings)
}

/// Starts a server with default settings, and with the given `prlimit` resource limited to 1,100 MB.
fn start_under_ulimit(name: &str, resource: &str) -> Server {
    let (dir, port) = (scratch_dir(name).join("data"), unused_port());
    let start = Server::command(&dir, port, &["--copies=1"]);
    let mut capped = Command::new("prlimit");
    capped.arg(format!("--{resource}={}", 1100 * MB)).arg(start.get_program()).args(start.get_args());
    Server::start_from_command(capped, &dir, port)
}

/// Returns the SQLSTATE of the first error, or else the first value of the last row.
fn error_or_value(answer: &[Message]) -> String {
    let error = answer.iter().find(|message| message.kind == b'E').and_then(|error| error.error_field(b'C'));
    let row = answer.iter().rfind(|message| message.kind == b'D');
    error.or_else(|| Some(String::from_utf8_lossy(row?.row_values()[0]?).into())).unwrap_or_default()
}

/// A session with a known process ID, so that other sessions can query its memory use.
struct MonitoredSession {
    client: RawClient,
    pid: String,
}

impl MonitoredSession {
    fn connect(server: &Server) -> MonitoredSession {
        let mut client = RawClient::open_session(server.port);
        MonitoredSession { pid: error_or_value(&client.query("SELECT pg_backend_pid()")), client }
    }

    fn query(&mut self, sql: &str) -> String {
        error_or_value(&self.client.query(sql))
    }

    fn memory_mb(&self, server: &Server, column: &str) -> i64 {
        let bytes =
            server.psql(&format!("SELECT {column} FROM redoubt_session_memory() WHERE pid = {}", self.pid));
        bytes.parse::<i64>().expect("a number") / MB
    }

    /// Starts a statement that allocates `megabytes` and then blocks in `wait`. Returns once it is blocked.
    fn allocate_and_block(&mut self, server: &Server, megabytes: i64, wait: &str) {
        let fill = format!("FOR i IN 1..{megabytes} * 16 LOOP s[i] := repeat('x', 65000) || i; END LOOP");
        let block = format!("DO $$ DECLARE s text[]; BEGIN {fill}; PERFORM {wait}; END $$\0");
        self.client.send(b'Q', block.as_bytes());
        let waits = format!(
            "SELECT wait_event IN ('PgSleep', 'advisory') FROM pg_stat_activity WHERE pid = {}",
            self.pid
        );
        wait_until(|| server.psql(&waits) == "t");
    }
}

fn wait_until(mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline, "it does not come true");
    }
}

fn status_mb(server: &Server, field: &str) -> i64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid())).expect("the server runs");
    let kb = status
        .lines()
        .find_map(|line| line.strip_prefix(field)?.split_whitespace().nth(1)?.parse::<i64>().ok());
    kb.expect("Linux tells") >> 10
}

#[track_caller]
fn assert_stayed_near_the_limit(server: &Server) {
    let peak_mb = status_mb(server, "VmHWM") - status_mb(server, "RssFile");
    assert!(peak_mb < LIMIT_MB * 3 / 2, "the server had {peak_mb} MB");
}

/// Returns the memory available to statements, in megabytes.
fn available_mb(server: &Server) -> i64 {
    // By the time a reservation fails, all freed memory has been returned to the operating system.
    server
        .try_psql(&format!("SELECT length(repeat('x', {}))", (LIMIT_MB / 2 - 1) * MB))
        .expect_err("no room");
    LIMIT_MB - status_mb(server, "RssAnon")
}

#[test]
fn the_statement_using_the_most_memory_fails() {
    let server = start("largest");
    let (room_mb, mut locker) = (available_mb(&server), MonitoredSession::connect(&server));
    locker.query("SELECT pg_advisory_lock(1)");
    for wait in ["pg_sleep(600)", "pg_advisory_lock(1)"] {
        let [mut large, mut small] = [(); 2].map(|()| MonitoredSession::connect(&server));
        large.allocate_and_block(&server, room_mb * 2 / 3, wait);
        assert!((large.memory_mb(&server, "statement_bytes") - room_mb * 2 / 3).abs() < 5);
        let fill = format!("FOR i IN 1..{room_mb} * 8 LOOP s[i] := repeat('x', 65000) || i; END LOOP");
        assert_eq!(small.query(&format!("DO $$ DECLARE s text[]; BEGIN {fill}; END $$; SELECT 1")), "1");
        assert_eq!(error_or_value(&large.client.read_until_ready()), "53200");
        assert_eq!(large.query("SELECT 2"), "2");
    }
    // A reservation that could never be satisfied does not abort other statements.
    let mut large = MonitoredSession::connect(&server);
    large.allocate_and_block(&server, room_mb / 2, "pg_advisory_lock(1)");
    assert_eq!(locker.query("SELECT length(repeat('x', 500000000))"), "53200");
    locker.query("SELECT pg_advisory_unlock(1)");
    assert_eq!(error_or_value(&large.client.read_until_ready()), "");
}

#[test]
fn a_session_is_charged_for_retained_memory_but_not_for_caches() {
    let server = start("charged");
    let mut session = MonitoredSession::connect(&server);
    for statement in [
        "CREATE TABLE t AS SELECT i, md5(i::text) || repeat(i::text, 30) AS pad FROM generate_series(1, 150000) i",
        "SET redoubt.executor = row; SELECT count(*), max(pad) FROM t",
        "SET redoubt.executor = datafusion; SELECT count(*), max(pad) FROM t",
        "RESET redoubt.executor; SELECT pad FROM t",
    ] {
        assert_ne!(session.query(statement), "53200", "{statement}");
        assert!(session.memory_mb(&server, "session_bytes") < 6, "{statement}");
    }
    session.query("SET work_mem = '64MB'");
    session.query(
        "DECLARE c CURSOR WITH HOLD FOR SELECT repeat('x', 100000) || i FROM generate_series(1, 300) i",
    );
    assert!((28..42).contains(&session.memory_mb(&server, "session_bytes")));
    assert_eq!(session.memory_mb(&server, "statement_bytes"), 0);
    session.query("CLOSE c");
    assert!(session.memory_mb(&server, "session_bytes") < 6);

    let mut grouping = MonitoredSession::connect(&server);
    grouping
        .query("SET redoubt.executor = datafusion; SELECT count(*) FROM (SELECT pad FROM t GROUP BY 1) s");
    assert!(grouping.memory_mb(&server, "peak_statement_bytes") > 15, "its worker threads count");
    wait_until(|| grouping.memory_mb(&server, "session_bytes") < 6);

    let others = "CREATE ROLE plain; SET ROLE plain; SELECT count(*) > 2, count(session_bytes) FROM redoubt_session_memory()";
    assert_eq!(server.psql(others), "t|0");
}

#[test]
fn receiving_parsing_and_decoding_count_against_the_limit() {
    let server = start("parsing");
    let mut session = MonitoredSession::connect(&server);
    session.query("CREATE TABLE t (a text); CREATE TABLE j AS SELECT jsonb_agg(true) AS v FROM generate_series(1, 500000)");
    let columns = |value: &str| vec![value; 1000].join(", ");
    for statement in [
        format!("SELECT 1 IN ({}1)", "1,".repeat(4_000_000)),
        format!("INSERT INTO t VALUES {}('')", "(1 + 1),".repeat(500_000)),
        format!("SELECT '{}'", "x".repeat(150_000_000)),
        format!("SELECT {} FROM repeat('x', 1000000) x", columns("x")),
        "CREATE TABLE shared AS SELECT array_fill(repeat('x', 3000000), '{130}')".into(),
        format!("COPY (SELECT {} FROM repeat('x', 1000000) x) TO STDOUT", columns("x")),
        format!("SELECT {}", columns("(SELECT v FROM j WHERE v <> '[]')")),
    ] {
        assert_eq!(session.query(&statement), "53200", "{}", &statement[..40]);
        assert_eq!(session.query("SELECT 1"), "1");
        assert_stayed_near_the_limit(&server);
    }
}

#[test]
fn over_the_memory_limit_small_statements_run_and_large_ones_fail_instead_of_losing_rows() {
    let server = start("beyond");
    server.psql(
        "CREATE TABLE keyed (id int, t text COLLATE \"C\"); CREATE INDEX ON keyed (t);
         INSERT INTO keyed SELECT i, repeat('x', 200000) || i FROM generate_series(1, 40) i",
    );
    let server =
        Server::start_with(&server.kill(), unused_port(), &["--copies=1", "-credoubt.memory_limit=8MB"]);
    let mut session = MonitoredSession::connect(&server);
    assert_eq!(
        session.query("SELECT max(length(repeat('x', 1000 + i % 2))) FROM generate_series(1, 10000) i"),
        "1001"
    );
    assert_eq!(session.query("SET redoubt.executor = row; SELECT count(md5(t)) FROM keyed"), "40");
    let by_index =
        "SET enable_seqscan = off; SET enable_bitmapscan = off; SELECT count(id) FROM keyed WHERE t > 'a'";
    assert_eq!(session.query(by_index), "53200");
}

#[test]
fn a_long_argument_needs_free_system_memory_for_its_copies() {
    let server = start_under_ulimit("headroom", "data");
    let [mut first, mut second] = [(); 2].map(|()| MonitoredSession::connect(&server));
    let of = |megabytes, call: &str| {
        format!("SELECT {}", call.replace('$', &format!("repeat(repeat('x', {MB}), {megabytes})")))
    };
    assert_eq!(first.query(&of(130, "length(encode(convert_to($, 'UTF8'), 'hex'))")), "53200");
    assert_eq!(first.query(&of(130, "left($, 2)")), "xx");
    assert_eq!(first.query(&of(130, "$ LIKE 'x%'")), "t");

    // Each statement fits on its own. The second waits for the first, but not forever, because the first is waiting for
    // the second's lock.
    second.query("SELECT pg_advisory_lock(1)");
    first.client.send(b'Q', of(50, "ascii($), pg_advisory_lock(1)\0").as_bytes());
    wait_until(|| server.psql("SELECT count(*) FROM pg_locks WHERE NOT granted") == "1");
    assert_eq!(second.query(&of(50, "ascii($), pg_advisory_unlock(1)")), "120");
    assert_eq!(error_or_value(&first.client.read_until_ready()), "120");
}

#[test]
fn statements_and_their_stacks_stay_within_ulimit() {
    for resource in ["data", "as"] {
        let server = start_under_ulimit(&format!("ulimit_{resource}"), resource);
        let mut sessions = [(); 70].map(|()| RawClient::open_session(server.port));
        let mut at_once = |count: usize, statement: &str, expect: &[&str]| {
            for session in &mut sessions[..count] {
                session.send(b'Q', format!("{statement}\0").as_bytes());
            }
            for session in &mut sessions[..count] {
                let found = error_or_value(&session.read_until_ready());
                assert!(expect.contains(&&*found), "{resource}: {statement}: {found} {}", server.log_tail());
            }
        };
        for greedy in [
            "SELECT length(repeat('x', 900000000))",
            "DO $$ DECLARE s text[]; BEGIN LOOP s := s || repeat('x', 1000000 + (random() * 9)::int); END LOOP; END $$",
            "SELECT length(string_agg(repeat('x', 100000), '')) FROM generate_series(1, 9000)",
        ] {
            at_once(3, greedy, &["53200"]);
        }
        at_once(1, "SELECT length(repeat(repeat('x', 1000), 50000))", &["50000000"]);
        at_once(70, "SELECT length(x), pg_sleep(0.3) FROM repeat('x', 1000000) x", &["1000000", "53000"]);
        // Idle threads now use up the whole budget for long-lived stacks.
        let recursion = "CREATE FUNCTION deep(n int) RETURNS int LANGUAGE plpgsql
            AS 'BEGIN RETURN CASE n WHEN 0 THEN 0 ELSE 1 + deep(n - 1) END; END'; SELECT deep(600)";
        at_once(1, recursion, &["600"]);
    }
}

#[test]
fn large_compiled_regexes_are_freed_when_their_statement_ends() {
    let server = Server::start(&scratch_dir("patterns").join("data"));
    let mut session = MonitoredSession::connect(&server);
    let matching = "SELECT count(*) FROM generate_series(1, 30) i WHERE 'a' ~ ('([ab]{200}){200}' || i)";
    assert_eq!(session.query(matching), "0");
    let kept = session.memory_mb(&server, "session_bytes");
    assert!(kept < 20, "{kept} MB");
}

#[test]
fn a_copy_line_is_limited_to_a_gigabyte() {
    let server = Server::start(&scratch_dir("copy_gigabyte").join("data"));
    let mut client = RawClient::open_session(server.port);
    client.send(b'Q', b"CREATE TABLE t (a text); COPY t FROM STDIN\0");
    let piece = encode_message(b'd', &vec![b'x'; MB as usize]);
    (0..1030).for_each(|_| assert!(client.send_bytes(&piece)));
    client.send(b'c', b"");
    assert_eq!(error_or_value(&client.read_until_ready()), "54000");
}

#[test]
fn a_copy_line_is_bounded_by_the_memory_limit() {
    let server = start("copy_line");
    server.psql("CREATE TABLE t (a text)");
    let mut session = MonitoredSession::connect(&server);
    for (options, piece_bytes) in [("", MB), ("(FORMAT csv, ENCODING 'latin1')", MB), ("", 2 * LIMIT_MB * MB)]
    {
        session.client.send(b'Q', format!("COPY t FROM STDIN {options}\0").as_bytes());
        let piece = encode_message(b'd', &vec![b'x'; piece_bytes as usize]);
        (0..2 * LIMIT_MB * MB / piece_bytes).for_each(|_| assert!(session.client.send_bytes(&piece)));
        session.client.send(b'c', b"");
        assert_eq!(error_or_value(&session.client.read_until_ready()), "53200", "{options}");
        assert_eq!(session.query("SELECT count(*) FROM t"), "0");
        assert_stayed_near_the_limit(&server);
    }
}

#[test]
fn a_session_that_accumulates_memory_in_small_steps_is_terminated() {
    let server = start("keeping");
    let (mut greedy, mut other) = (MonitoredSession::connect(&server), MonitoredSession::connect(&server));
    let declare = |number| format!("DECLARE c{number} CURSOR WITH HOLD FOR SELECT repeat('x', 500000)\0");
    let mut answers = (0..4 * LIMIT_MB).map(|number| {
        greedy.client.send(b'Q', declare(number).as_bytes());
        greedy.client.read_until_ready()
    });
    let last = answers.find(|answer| answer.last().is_none_or(|last| last.kind != b'Z')).expect("it ends");
    assert_eq!(error_or_value(&last), "53200");
    assert_eq!(other.query("SELECT 1"), "1");
    assert_stayed_near_the_limit(&server);
}

#[test]
fn pgbench_runs_alongside_twenty_memory_hungry_sessions() {
    const MEMORY_HOGS: [&str; 5] = [
        "DO $$ DECLARE s text[]; BEGIN FOR i IN 1..100000 LOOP s[i] := repeat('x', 10000) || i; END LOOP; END $$",
        "SELECT cardinality(array_agg(md5(i::text) || repeat('x', 1000))) FROM generate_series(1, 1000000) i",
        "SELECT json_typeof(('[' || repeat('1,', 12000000) || '1]')::json)",
        "DO $$ BEGIN EXECUTE 'SELECT 1 IN (' || repeat('1,', 4000000) || '1)'; END $$",
        "SET work_mem = '2GB'; SELECT repeat('x', 10000) || i FROM generate_series(1, 100000) i ORDER BY 1 OFFSET 99999",
    ];
    let (server, is_over) = (start("greedy"), AtomicBool::new(false));
    let run_pgbench = |arguments: &[&str]| {
        let address = ["-h", "127.0.0.1", "-p", &server.port.to_string(), "-U", "postgres", "postgres"];
        let output =
            Command::new(pgbench_path()).args(arguments).args(address).output().expect("pgbench runs");
        (!output.status.success()).then(|| String::from_utf8_lossy(&output.stderr).into_owned())
    };
    assert_eq!(run_pgbench(&["-i"]), None);
    let failure = std::thread::scope(|scope| {
        for statement in MEMORY_HOGS.repeat(4) {
            let (mut session, is_over) = (MonitoredSession::connect(&server), &is_over);
            scope.spawn(move || {
                while !is_over.load(Ordering::Relaxed) {
                    assert_eq!(session.query(statement), "53200", "{statement}");
                }
            });
        }
        let failure = run_pgbench(&["-c4", "-T10"]);
        is_over.store(true, Ordering::Relaxed);
        failure
    });
    assert_eq!(failure, None);
    assert_stayed_near_the_limit(&server);
}

#[test]
fn a_large_log_entry_and_a_large_remote_value_stay_within_the_limit() {
    let limit = format!("-credoubt.memory_limit={LIMIT_MB}MB");
    let settings = [
        "--copies=1",
        "-cshared_buffers=16MB",
        "-clogging_collector=on",
        "-clog_destination=jsonlog",
        &limit,
    ];
    let server = Server::start_with(&scratch_dir("entry").join("data"), unused_port(), &settings);
    let mut session = MonitoredSession::connect(&server);
    assert_eq!(session.query("DO $$ BEGIN RAISE '%', repeat(chr(1), 15000000); END $$"), "P0001");
    assert_stayed_near_the_limit(&server);

    let remote = Server::start_with(&scratch_dir("remote").join("data"), unused_port(), &["--copies=1"]);
    session.query(&format!(
        "CREATE EXTENSION dblink; SELECT dblink_connect('host=127.0.0.1 port={}')",
        remote.port
    ));
    for (megabytes, expected) in [(120, "53200"), (2, "2097152")] {
        let sql =
            format!("SELECT length(s) FROM dblink($$SELECT repeat('x', {})$$) AS t (s text)", megabytes * MB);
        assert_eq!(session.query(&sql), expected);
    }
    assert_stayed_near_the_limit(&server);
}

#[test]
fn abandoned_connection_attempts_leak_no_threads_or_descriptors() {
    use rustix::net::{AddressFamily, SocketType};
    let server = start("attempts");
    // A listener with a full backlog neither accepts nor refuses connections.
    let (deaf, port) =
        (rustix::net::socket(AddressFamily::INET, SocketType::STREAM, None).unwrap(), unused_port());
    rustix::net::bind(&deaf, &std::net::SocketAddr::from(([127, 0, 0, 1], port))).unwrap();
    rustix::net::listen(&deaf, 0).unwrap();
    let _queued = std::net::TcpStream::connect(("127.0.0.1", port)).unwrap();
    let mut session = MonitoredSession::connect(&server);
    session.query("CREATE EXTENSION dblink");
    let count = |what| std::fs::read_dir(format!("/proc/{}/{what}", server.pid())).expect("it runs").count();
    let before = ["task", "fd"].map(count);
    session.query("SET statement_timeout = '50ms'");
    for host in ["127.0.0.1", "localhost"].repeat(10) {
        assert_eq!(session.query(&format!("SELECT dblink_connect('host={host} port={port}')")), "57014");
    }
    let after = ["task", "fd"].map(count);
    assert!(after[0] < before[0] + 10 && after[1] < before[1] + 10, "{before:?} {after:?}");
}

#[test]
fn a_jsonpath_filter_does_not_treat_a_cancel_as_false() {
    let server = start("filter");
    let mut session = MonitoredSession::connect(&server);
    session.query("CREATE TABLE t AS SELECT jsonb_agg(1e130000) AS v FROM generate_series(1, 100)");
    session.query("SET statement_timeout = '500ms'");
    // Nearly all of the time is spent in the divisions, where the filter ignores all errors other than a cancel.
    let divisor = "jsonb_build_object('d', repeat('7', 60000)::numeric)";
    let filter = format!("SELECT jsonb_path_exists(v, '$[*] ? (@ / $d < 0)', {divisor}) FROM t");
    assert_eq!(session.query(&filter), "57014");
}
