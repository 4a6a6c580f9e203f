//! Audit entries.

use super::{assert_same_lines, output_of, postgres, redoubt};
use redoubt_conformance::Server;
use redoubt_conformance::raw_client::RawClient;

const CONFIGURATIONS: &[&[&str]] = &[
    &["log = 'all'"],
    &["role = auditor"],
    &["log = 'all, -misc, misc_set'", "role = auditor", "log_relation = on", "log_parameter = on"],
    &["log = 'Read, ROLE'", "role = auditor", "log_catalog = off", "log_statement_once = on"],
    &["log = 'write, function, ddl'", "role = auditor", "log_rows = on", "log_statement = off"],
];

#[test]
fn entries_equal_those_of_debians_extension() {
    let Some(postgres) = postgres() else { return };
    let mut script = String::from("CREATE EXTENSION pgaudit; CREATE ROLE auditor;\n");
    for settings in CONFIGURATIONS {
        let all = ["log_client = on", "log_level = notice"].iter().chain(*settings);
        script.extend(all.map(|setting| format!("SET pgaudit.{setting};\n")));
        script += concat!(include_str!("audited.sql"), "\\connect\n");
    }
    let theirs = output_of(postgres.port, &script);
    assert!(theirs.contains("AUDIT: OBJECT") && theirs.contains("AUDIT: SESSION"), "{theirs}");
    assert_same_lines(&output_of(redoubt(15).port, &script), &theirs);
}

#[test]
fn a_user_can_neither_see_nor_avoid_the_log() {
    let server = redoubt(18);
    server.psql("CREATE EXTENSION pgaudit; CREATE ROLE app LOGIN; CREATE TABLE t AS SELECT 0 n; GRANT ALL ON t TO app;
         ALTER ROLE app SET pgaudit.log = 'read, role'; ALTER ROLE app SET pgaudit.log_rows = on");
    let script = r"\connect - app
        SET pgaudit.log = none; ALTER ROLE app RESET pgaudit.log; ALTER ROLE app RESET ALL;
        \connect
        DISCARD ALL; SET client_min_messages = log;
        TABLE t \; ALTER ROLE app PASSWORD 'hidden'; SELECT 1 / n FROM t; COPY t TO stdout;";
    let seen = output_of(server.port, script);
    assert!(seen.matches("permission denied").count() == 2 && !seen.contains("AUDIT"), "{seen}");
    let log = Server::log(&server.dir);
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
    let server = redoubt(15);
    let mut client = RawClient::session(server.port);
    client.query("SET pgaudit.log = 'read'");
    client.send(b'P', b"\0VALUES (1), (2), (3)\0\0\0");
    for portal in ["", "named"] {
        client.send(b'B', format!("{portal}\0\0\0\0\0\0\0\0").as_bytes());
        for _ in 0..2 {
            client.send(b'E', format!("{portal}\0\0\0\0\x01").as_bytes());
        }
    }
    client.send(b'S', b"");
    assert_eq!(client.until_ready().iter().filter(|message| message.kind == b'D').count(), 4);
    assert_eq!(Server::log(&server.dir).matches("READ,SELECT,,,\"VALUES").count(), 2);
}
