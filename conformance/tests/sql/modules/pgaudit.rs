//! Tests the log entries of `pgaudit`.

use super::{assert_same_lines, script_output, start_postgres, start_redoubt};
use redoubt_conformance::raw_client::RawClient;
use redoubt_conformance::{Server, scratch_dir, unused_port};

const CONFIGURATIONS: &[&[&str]] = &[
    &["log = 'all'"],
    &["role = auditor"],
    &["log = 'all, -misc, misc_set'", "role = auditor", "log_relation = on", "log_parameter = on"],
    &["log = 'Read, ROLE'", "role = auditor", "log_catalog = off", "log_statement_once = on"],
    &["log = 'write, function, ddl'", "role = auditor", "log_rows = on", "log_statement = off"],
];

#[test]
fn audit_log_entries_match_the_real_pgaudit_extension() {
    let Some(postgres) = start_postgres() else { return };
    let mut script = String::from("CREATE EXTENSION pgaudit; CREATE ROLE auditor;\n");
    for settings in CONFIGURATIONS {
        let all = ["log_client = on", "log_level = notice"].iter().chain(*settings);
        script.extend(all.map(|setting| format!("SET pgaudit.{setting};\n")));
        script += concat!(include_str!("audited.sql"), "\\connect\n");
    }
    let theirs = script_output(postgres.port, &script);
    assert!(theirs.contains("AUDIT: OBJECT") && theirs.contains("AUDIT: SESSION"), "{theirs}");
    assert_same_lines(&script_output(start_redoubt(15).port, &script), &theirs);
}

#[test]
fn an_audited_user_can_neither_see_nor_disable_the_audit_log() {
    let server = start_redoubt(18);
    server.psql("CREATE EXTENSION pgaudit; CREATE ROLE app LOGIN; CREATE TABLE t AS SELECT 0 n; GRANT ALL ON t TO app;
         ALTER ROLE app SET pgaudit.log = 'read, role'; ALTER ROLE app SET pgaudit.log_rows = on");
    let script = r"\connect - app
        SET pgaudit.log = none; ALTER ROLE app RESET pgaudit.log; ALTER ROLE app RESET ALL;
        \connect
        DISCARD ALL; SET client_min_messages = log;
        TABLE t \; ALTER ROLE app PASSWORD 'hidden'; SELECT 1 / n FROM t; COPY t TO stdout;";
    let seen = script_output(server.port, script);
    assert!(seen.matches("permission denied").count() == 2 && !seen.contains("AUDIT"), "{seen}");
    let log = Server::read_log(&server.dir);
    assert_eq!(
        Vec::from_iter(log.lines().filter_map(|line| Some(line.split_once("LOG:  AUDIT: ")?.1))),
        [
            "SESSION,1,1,ROLE,ALTER ROLE,,,ALTER ROLE app RESET ALL,<not logged>,0",
            "SESSION,1,1,READ,SELECT,,,TABLE t,<not logged>,1",
            "SESSION,2,1,ROLE,ALTER ROLE,,,ALTER ROLE app PASSWORD <REDACTED>,<not logged>,0",
            "SESSION,3,1,READ,SELECT,,,SELECT 1 / n FROM t,<not logged>,0",
            "SESSION,4,1,READ,COPY,,,COPY t TO stdout,<not logged>,1",
        ]
    );
}

#[test]
fn a_portal_is_logged_once_however_it_is_fetched() {
    let server = start_redoubt(15);
    let mut client = RawClient::open_session(server.port);
    client.query("SET pgaudit.log = 'read'");
    client.send(b'P', b"\0VALUES (1), (2), (3)\0\0\0");
    for portal in ["", "named"] {
        client.send(b'B', format!("{portal}\0\0\0\0\0\0\0\0").as_bytes());
        for _ in 0..2 {
            client.send(b'E', format!("{portal}\0\0\0\0\x01").as_bytes());
        }
    }
    client.send(b'S', b"");
    assert_eq!(client.read_until_ready().iter().filter(|message| message.kind == b'D').count(), 4);
    assert_eq!(Server::read_log(&server.dir).matches("READ,SELECT,,,\"VALUES").count(), 2);
}

#[test]
fn the_actions_of_foreign_keys_are_logged() {
    let server = start_redoubt(15);
    server.psql(
        "CREATE TABLE parent (id int PRIMARY KEY); INSERT INTO parent VALUES (1), (2);
         CREATE TABLE child (id int REFERENCES parent ON DELETE CASCADE ON UPDATE SET NULL); INSERT INTO child TABLE parent;
         CREATE ROLE auditor; GRANT UPDATE, DELETE ON child TO auditor; SET pgaudit.role = auditor;
         DELETE FROM parent WHERE id = 1; UPDATE parent SET id = 3",
    );
    let log = Server::read_log(&server.dir);
    for entry in
        ["OBJECT,1,1,WRITE,DELETE,TABLE,public.child,", "OBJECT,2,1,WRITE,UPDATE,TABLE,public.child,"]
    {
        assert!(log.contains(entry), "{log}");
    }
}

#[test]
fn pgaudit_settings_are_placeholders_until_it_is_preloaded() {
    let dir = scratch_dir("placeholders").join("data");
    let server = Server::start_with(&dir, unused_port(), &["-cpgaudit.log_rows=anything"]);
    let listed = "SELECT count(*) FROM pg_settings WHERE name LIKE 'pgaudit.%'";
    assert_eq!(
        server.psql(&format!("{listed}; SELECT current_setting('pgaudit.log', true) IS NULL")),
        "0\nt"
    );
    server.psql(
        "CREATE ROLE app LOGIN;
         CREATE FUNCTION quiet() RETURNS text SET pgaudit.log = 'none' RETURN current_setting('pgaudit.log')",
    );
    let script = r#"\connect -reuse-previous=on "user=app options=-cpgaudit.role=me"
        SET pgaudit.log = 'mine'; SELECT quiet(), current_setting('pgaudit.log'), current_setting('pgaudit.role');"#;
    assert_eq!(script_output(server.port, script), "none|mine|me\n");
    // A stored setting would still apply once pgaudit is preloaded, so it is denied.
    let stored = server.try_psql("SET ROLE app; ALTER ROLE app SET pgaudit.log = 'none'");
    assert!(stored.unwrap_err().contains("permission denied"));

    let preloading = ["-cpgaudit.log=ddl", "-cshared_preload_libraries=pgaudit"];
    let server = Server::start_with(&server.kill(), unused_port(), &preloading);
    assert_eq!(server.psql(&format!("{listed}; SHOW pgaudit.log")), "11\nddl");
    assert!(server.try_psql("SET ROLE app; SELECT quiet()").unwrap_err().contains("permission denied"));
    assert!(server.try_psql("ALTER SYSTEM SET pgaudit.log = 'mine'").unwrap_err().contains("invalid value"));
}
