//! Tests behaviour of `dblink` and `pg_buffercache` that neither their own suites nor a script can cover.

use redoubt_conformance::{PsqlSession, Server, scratch_dir, unused_port};
use std::fs;

#[test]
fn dblink_requires_password_authentication_for_ordinary_users() {
    let server = Server::start(&scratch_dir("dblink").join("data"));
    server.psql("CREATE EXTENSION dblink; CREATE ROLE app LOGIN PASSWORD 'pw'");
    fs::write(server.dir.join("pg_hba.conf"), "host all app all scram-sha-256\nhost all postgres all trust")
        .expect("written");
    let server = Server::start(&server.kill());
    let ask = |login: &str| {
        server.try_psql(&format!("SET ROLE app; SELECT * FROM dblink('host=127.0.0.1 port={} dbname=postgres {login}', 'SELECT user') t (u text)", server.port))
    };
    assert_eq!(ask("password=pw"), Ok("app".into()));
    for (login, refusal) in [
        ("password=wrong", "password authentication failed"),
        ("user=postgres", "must provide a password"),
        ("user=postgres password=pw", "does not request a password"),
        ("password=pw sslkey=server.key", "superuser-only"),
    ] {
        assert!(ask(login).unwrap_err().contains(refusal), "{login}");
    }
}

#[test]
fn evicting_by_buffer_id_evicts_the_listed_pages_and_loses_no_row() {
    let server = Server::start_with(
        &scratch_dir("evict").join("data"),
        unused_port(),
        &["--postgres-version=18", "-cautovacuum=off"],
    );
    server.psql("CREATE EXTENSION pg_buffercache; CREATE TABLE t AS SELECT generate_series(1, 5000) n");
    let mut session = PsqlSession::start(&server);
    let pages = "FROM pg_buffercache WHERE relfilenode = pg_relation_filenode('t') AND relforknumber = 0 AND relblocknumber < 6";
    session.run("SELECT sum(n) FROM t;");
    session.run(&format!("SELECT pg_buffercache_evict(bufferid) {pages} AND relblocknumber % 2 = 0;"));
    assert_eq!(
        server.psql(&format!("SELECT array_agg(relblocknumber ORDER BY relblocknumber) {pages}")),
        "{1,3,5}"
    );
    server.psql("SELECT pg_buffercache_evict_relation('t')");
    assert_eq!(server.psql(&format!("SELECT count(*) {pages}; SELECT sum(n) FROM t")), "0\n12502500");
}
