//! Tests ALTER SYSTEM and the server log.

use super::{query_summary, send_query, start, wait_until};
use redoubt_conformance::Server;
use redoubt_conformance::raw_client::RawClient;

#[test]
fn alter_system_takes_effect_after_a_reload_and_survives_a_crash() {
    let server = start("alter-system", &[]);
    let client = &mut RawClient::open_session(server.port);
    for (change, code) in [
        ("work_mem = '8MB'", ""),
        ("work_mem = '9MB'", ""),
        (r"cluster_name = 'it''s \n'", ""),
        ("work_mem = 'much'", "22023"),
        ("block_size = 8192", "55P02"),
        ("no_such = 1", "42704"),
    ] {
        assert_eq!(query_summary(client, &format!("ALTER SYSTEM SET {change}")), code, "{change}");
    }
    assert_eq!(query_summary(client, "SHOW work_mem; SELECT pg_reload_conf()"), "4MB t");
    assert_eq!(
        query_summary(client, "SHOW work_mem; SELECT name FROM pg_settings WHERE pending_restart"),
        "9MB cluster_name"
    );
    assert_eq!(
        query_summary(client, "SELECT name FROM pg_settings WHERE sourcefile LIKE '%.auto.conf'"),
        "work_mem"
    );
    assert_eq!(query_summary(client, "SELECT 1; ALTER SYSTEM RESET ALL"), "1 25001");
    assert_eq!(query_summary(client, "ALTER SYSTEM RESET work_mem"), "");
    query_summary(client, "CREATE ROLE plain; SET ROLE plain");
    assert_eq!(query_summary(client, "ALTER SYSTEM SET work_mem = '1MB'"), "42501");
    let server = Server::start(&server.kill());
    assert_eq!(
        server.psql("SELECT current_setting('work_mem'), current_setting('cluster_name')"),
        r"4MB|it's \n"
    );
}

#[test]
fn the_log_contains_the_configured_entries() {
    let settings = [
        "log_line_prefix=%m %u@%-9d%e ",
        "log_timezone=Asia/Tokyo",
        "log_connections=on",
        "log_disconnections=on",
        "log_statement=ddl",
        "log_lock_waits=on",
        "deadlock_timeout=1",
        "redoubt.io_metod=auto",
    ];
    let server = start("log", settings.map(|setting| ["-c", setting]).as_flattened());
    let expect = |text: &str| wait_until(text, || Server::read_log(&server.dir).contains(text));
    let [mut first, mut second] = [(); 2].map(|()| RawClient::open_session(server.port));
    expect(r#""redoubt.io_metod" is ignored; the nearest is "redoubt.io_method""#);
    expect(" JST postgres@postgres 00000 LOG:  connection authorized: user=postgres database=postgres");
    for sql in ["CREATE TABLE t\n(a int)", "INSERT INTO t VALUES (1)", "SELECT 1/0", "BEGIN; LOCK t"] {
        query_summary(&mut first, sql);
    }
    expect("LOG:  statement: CREATE TABLE t\n\t(a int)\n");
    expect("22012 ERROR:  division by zero\n");
    expect("22012 STATEMENT:  SELECT 1/0\n");
    assert!(!Server::read_log(&server.dir).contains("INSERT"));
    query_summary(&mut second, "SET log_min_duration_statement = 1");
    send_query(&mut second, "TABLE t");
    expect("still waiting for AccessShareLock on relation");
    drop(first);
    expect("acquired AccessShareLock on relation");
    expect(" ms  statement: TABLE t\n");
    expect("LOG:  disconnection: session time: 0:0");
}

#[test]
fn privileges_on_parameters_apply_to_the_startup_packet() {
    let server = start("startup-privileges", &[]);
    server.psql(
        "CREATE ROLE tuners; CREATE USER ann IN ROLE tuners; CREATE USER bob;
         GRANT SET ON PARAMETER deadlock_timeout, log_disconnections TO tuners;
         GRANT ALTER SYSTEM ON PARAMETER deadlock_timeout, lo_compat_privileges TO ann, bob",
    );
    for (user, name, value, is_allowed) in [
        ("ann", "Deadlock_Timeout", "5s", true),
        ("ann", "log_disconnections", "on", true),
        ("ann", "lo_compat_privileges", "on", false),
        ("bob", "deadlock_timeout", "5s", false),
        ("bob", "log_disconnections", "on", false),
    ] {
        let mut psql = server.psql_command();
        psql.env("PGOPTIONS", format!("-c {name}={value}")).args(["-U", user, "-d", "postgres", "-Atc"]);
        let output = psql.arg(format!("SHOW {name}")).output().expect("psql runs");
        let text = String::from_utf8_lossy(if is_allowed { &output.stdout } else { &output.stderr });
        assert!(
            text.contains(if is_allowed { value } else { "permission denied to set" }),
            "{user} {name}: {text}"
        );
    }
}
