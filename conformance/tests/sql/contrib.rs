//! `dblink`, `lo`, `pg_buffercache` and `pgrowlocks` under PostgreSQL's suites, and what no script can show of them.

use redoubt_conformance::{
    OpenSession, Run, Server, Suite, Target, redoubt_binary, scratch_dir, unused_port,
};
use std::fs;
use std::path::{Path, PathBuf};

#[test]
fn the_suites_of_15_pass() {
    check_suites(15);
}

#[test]
fn the_suites_of_18_pass() {
    check_suites(18);
}

fn check_suites(major: u32) {
    let Some(suite) = Suite::or_skip(major, "the suites of dblink and others") else { return };
    let (home, contrib) = (scratch_dir("contrib"), suite.contrib());
    let target = Target::redoubt(&suite, redoubt_binary(), home.join("server"), unused_port());
    let mut run =
        Run::start(&suite, target, home.join("output"), "contrib_regression").expect("a server").direct();
    let mut runs =
        vec![run.file_in(&contrib.join("lo"), "lo"), run.file_in(&dblink_suite(&contrib, &home), "dblink")];
    // These two have no suite in 15.
    if major >= 18 {
        runs.push(run.file_in(&contrib.join("pg_buffercache"), "pg_buffercache"));
        run.sql("CREATE EXTENSION pgrowlocks").expect("it is built in");
        runs.push(run.spec_in(&contrib.join("pgrowlocks"), "pgrowlocks"));
    }
    assert!(runs.into_iter().all(|file| file.expect("it runs").passed), "{}", run.differences());
}

/// A copy without the test of libpq's service files, which asks an LDAP server that is not ours.
fn dblink_suite(contrib: &Path, home: &Path) -> PathBuf {
    for file in ["sql/dblink.sql", "expected/dblink.out"] {
        let mut text = fs::read_to_string(contrib.join("dblink").join(file)).expect("the suite has it");
        for (first, last) in [("CREATE FUNCTION setenv", ":'fnbody';\n"), ("DO $pl$", "$pl$;\n")] {
            text.replace_range(text.find(first).expect(first)..text.find(last).expect(last) + last.len(), "");
        }
        let copy = home.join("dblink").join(file);
        fs::create_dir_all(copy.with_file_name("")).and_then(|()| fs::write(&copy, text)).expect("written");
    }
    home.join("dblink")
}

#[test]
fn dblink_lets_a_user_in_only_by_a_password_that_is_asked_for() {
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
fn evicting_by_number_hits_the_listed_pages_and_loses_no_row() {
    let server = Server::start_with(
        &scratch_dir("evict").join("data"),
        unused_port(),
        &["--postgres-version=18", "-cautovacuum=off"],
    );
    server.psql("CREATE EXTENSION pg_buffercache; CREATE TABLE t AS SELECT generate_series(1, 5000) n");
    let mut session = OpenSession::start(&server);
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
