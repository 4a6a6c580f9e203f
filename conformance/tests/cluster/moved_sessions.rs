//! Tests that a session keeps its state across a switchover. The differential generator `sessions` compares more of
//! that state with PostgreSQL.

use crate::network::command_output;
use crate::{Client, Cluster, INSTANCE_AND_ROLE_QUERY, wait};
use serde_json::{Value, json};
use std::process::Command;

const SWITCHOVER_ERROR: &str = "57P01 terminating connection due to switchover";

fn start(settings: &[&str]) -> Cluster {
    Cluster::start_with(1, |_| {
        settings.iter().map(|setting| format!("-c{setting}")).chain(["--copies=1".into()]).collect()
    })
}

/// Runs `during` while the writer steps down. Returns the output of `ctl failover`.
fn switch_over(cluster: &Cluster, during: impl FnOnce()) -> String {
    let mut tied = cluster.connect_writer().with_setup_sql("DECLARE c CURSOR WITH HOLD FOR SELECT");
    std::thread::scope(|scope| {
        let switchover = scope.spawn(|| cluster.run_and_capture_output("ctl failover"));
        assert_eq!(tied.read_result(), Err(SWITCHOVER_ERROR.into()));
        during();
        switchover.join().expect("no panic")
    })
}

fn next_payload(listener: &mut Client) -> String {
    let message = listener.raw.receive().expect("the session goes on");
    assert_eq!(message.kind, b'A', "{}", message.error_text());
    let payload = message.body[4..].split(|byte| *byte == 0).nth(1).expect("a payload");
    String::from_utf8_lossy(payload).into_owned()
}

#[test]
fn listeners_receive_notifications_sent_while_they_are_being_moved() {
    let cluster = start(&[]);
    let mut listeners =
        Vec::from_iter((0..40).map(|_| cluster.connect_writer().with_setup_sql("LISTEN news")));
    let mut peer = cluster
        .connect_writer()
        .with_setup_sql("LISTEN news")
        .with_setup_sql("BEGIN; NOTIFY news, 'old writer'");
    let (mut sender, mut sent) = (cluster.connect_instance(2), vec!["old writer".to_owned()]);
    let said = switch_over(&cluster, || {
        peer.run("COMMIT");
        // The new writer can notify as soon as it is promoted, before any session has been moved to it.
        while sent.len() < 20 {
            let payload = sent.len().to_string();
            match sender.try_run(&format!("NOTIFY news, '{payload}'")) {
                Ok(_) => sent.push(payload),
                Err(error) => assert!(error.starts_with("25006"), "{error}"),
            }
        }
    });
    assert!(said.contains("41 moved, 1 ended"), "{said}");
    for listener in &mut listeners {
        assert_eq!(Vec::from_iter(sent.iter().map(|_| next_payload(listener))), sent);
    }
    wait("the queue is empty", || sender.run("SELECT pg_notification_queue_usage()") == "0");
}

#[test]
fn a_listening_session_is_closed_if_its_state_cannot_be_stored() {
    let cluster = start(&[]);
    // A directory at the manifest's path prevents the writer from storing it.
    std::fs::create_dir_all(cluster.server.dir.join("meta/metadata/instances/sessions-writer"))
        .expect("made");
    let (mut listener, mut other) =
        (cluster.connect_writer().with_setup_sql("LISTEN news"), cluster.connect_writer());
    cluster.run("ctl failover");
    assert_eq!(listener.read_result(), Err(SWITCHOVER_ERROR.into()));
    other.assert_result(INSTANCE_AND_ROLE_QUERY, "instance-2|f");
}

#[test]
fn an_asynchronous_commit_is_kept_or_its_session_is_closed() {
    for storage_returns in [true, false] {
        let limit = if storage_returns { "redoubt.failover_wait_s=120" } else { "redoubt.failover_wait_s=5" };
        let cluster = start(&[limit, "autovacuum=off"]);
        let mut session = cluster
            .connect_writer()
            .with_setup_sql("CREATE TABLE t (n int)")
            .with_setup_sql("INSERT INTO t VALUES (1)");
        let mut open = cluster.connect_writer().with_setup_sql("BEGIN");
        switch_over(&cluster, || {
            // The writer waits for this transaction.
            open.run("SET synchronous_commit = off; INSERT INTO t VALUES (2)");
            let paused = cluster.pause("node-1");
            open.run("COMMIT");
            if !storage_returns {
                assert_eq!(open.read_result(), Err(SWITCHOVER_ERROR.into()));
            }
            drop(paused);
        });
        if storage_returns {
            open.assert_result("SELECT sum(n) FROM t", "3");
            session.assert_result("SELECT sum(n) FROM t", "3");
        }
    }
}

#[test]
fn settings_keep_their_sources_and_follow_reloads() {
    const SETTINGS_QUERY: &str =
        "SELECT string_agg(concat_ws(' ', setting, reset_val, source), ', ' ORDER BY name)
        FROM pg_settings WHERE name IN ('lock_timeout', 'synchronous_commit', 'work_mem')";
    let cluster = start(&[]);
    let configure = |value: &str| {
        cluster
            .connect_writer()
            .with_setup_sql(&format!("ALTER SYSTEM SET synchronous_commit = {value}"))
            .run("SELECT pg_reload_conf()");
        for id in [1, 2] {
            wait("it is reloaded", || cluster.connect_instance(id).run("SHOW synchronous_commit") == value);
        }
    };
    configure("off");
    cluster.connect_writer().run("ALTER ROLE postgres SET work_mem = '1MB'");
    let mut session = cluster.connect_writer().with_setup_sql("SET work_mem = '2MB'");
    cluster
        .connect_writer()
        .run("ALTER ROLE postgres SET work_mem = '3MB'; ALTER ROLE postgres SET lock_timeout = '1h'");
    configure("on");
    assert_eq!(cluster.run("ctl failover"), "instance-2 is the writer");
    session.assert_result(SETTINGS_QUERY, "0 0 default, on on configuration file, 2048 1024 session");
    cluster.wait_for_readers();
    configure("local");
    session.assert_result("RESET work_mem; SHOW work_mem; SHOW synchronous_commit", "1MB\nlocal");
}

#[test]
fn session_state_is_moved_but_a_terminated_session_is_not() {
    const UNCHANGED_STATE_SQL: &str = "EXECUTE moment; EXECUTE midnight;
        SELECT backend_start, application_name FROM pg_stat_activity WHERE pid = pg_backend_pid()";
    let cluster = start(&[]);
    let mut session = cluster.connect_writer().with_setup_sql("CREATE SEQUENCE s CACHE 10").with_setup_sql(
        "SET TimeZone = 'Asia/Tokyo'; PREPARE midnight AS SELECT '2020-01-01'::timestamptz; SET TimeZone = 'UTC';
         PREPARE moment AS SELECT 'now'::timestamptz; SET application_name = mover; SELECT nextval('s')",
    );
    let (before, random) =
        (session.run(UNCHANGED_STATE_SQL), session.run("SELECT setseed(0.5); SELECT random()"));
    session.run("SELECT setseed(0.5)");
    session.run("PREPARE unused AS SELECT '2020-01-01'::timestamptz");
    let mut stale = cluster.connect_writer().with_setup_sql("CREATE TABLE dropped ()");
    stale.run("PREPARE p AS SELECT 'now'::timestamptz FROM dropped");
    let mut victim = cluster.connect_writer();
    let pid = victim.run("SELECT pg_backend_pid()");
    let mut open = cluster.connect_writer().with_setup_sql("BEGIN");
    switch_over(&cluster, || {
        open.assert_result(&format!("SELECT pg_terminate_backend({pid}); DROP TABLE dropped; COMMIT"), "t")
    });
    assert!(victim.read_result().is_err_and(|error| error.starts_with("57P01")));
    session.assert_result(INSTANCE_AND_ROLE_QUERY, "instance-2|f");
    session.assert_result(UNCHANGED_STATE_SQL, &before);
    session.assert_result("SELECT random()", random.trim());
    session.assert_result("SELECT nextval('s')", "2");
    session.assert_result("SELECT generic_plans FROM pg_prepared_statements WHERE name = 'moment'", "2");
    session.assert_result("SET TimeZone = 'Asia/Tokyo'; EXECUTE unused", "2020-01-01 09:00:00+09");
    stale.assert_result("EXECUTE p", "42P01 relation \"dropped\" does not exist");
}

/// Checks that a failover requested through the writer's web console does not wait for that HTTP request to finish.
/// Otherwise the failover would outlast the time for which the router keeps sessions waiting.
#[test]
fn a_failover_from_the_writers_console_does_not_wait_for_its_own_request() {
    const CONSOLE_PORT_OFFSET: u16 = 20;
    let cluster = Cluster::start_with(1, |port| {
        let console = format!("-credoubt.console_address=127.0.0.1:{}", port + CONSOLE_PORT_OFFSET);
        vec![console, "--copies=1".into(), "-credoubt.failover_wait_s=9".into()]
    });
    let url = format!("http://127.0.0.1:{}", cluster.server.port + CONSOLE_PORT_OFFSET);
    let ask = |ticket: &str, question: Value| {
        let mut curl = Command::new("curl");
        curl.args(["-q", "-sS", "--noproxy", "*", "-H", "Content-Type: application/json"]);
        curl.args(["-H", &format!("Origin: {url}"), "-H", &format!("Authorization: Bearer {ticket}")]);
        command_output(curl.args(["-d", &question.to_string(), &format!("{url}/api")]))
    };
    let login = json!({ "ask": "log_in", "user": "postgres", "password": "", "database": "postgres" });
    let ticket: String = serde_json::from_str(&ask("none", login).expect("an answer")).expect("a ticket");
    let mut session = cluster.connect_writer();
    let _cut_off = ask(&ticket, json!({ "ask": "failover", "to": 2 }));
    session.assert_result(INSTANCE_AND_ROLE_QUERY, "instance-2|f");
}

#[test]
fn hypothetical_indexes_work_on_a_reader_and_move_with_their_session() {
    let cluster = start(&[]);
    let writer = cluster.connect_writer().with_setup_sql(
        "CREATE EXTENSION hypopg; CREATE TABLE t AS SELECT generate_series(1, 2000) n;
         CREATE INDEX built ON t (n); ANALYZE t",
    );
    let mut sessions = [writer, cluster.connect_reader()].map(|session| {
        session.with_setup_sql(
            "SELECT hypopg_hide_index('built'::regclass) FROM hypopg_create_index('CREATE INDEX ON t (abs(n))')",
        )
    });
    assert!(
        sessions[1]
            .try_run("SET hypopg.use_real_oids = on; SELECT hypopg_create_index('CREATE INDEX ON t (n)')")
            .is_err()
    );
    cluster.run("ctl failover");
    for session in &mut sessions {
        assert!(session.run("EXPLAIN SELECT * FROM t WHERE abs(n) = 1").contains("<14000>btree_t_expr"));
        assert!(session.run("EXPLAIN SELECT * FROM t WHERE n = 1").starts_with("Seq Scan"));
    }
}
