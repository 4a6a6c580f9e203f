//! Compares `wal2json` and `pgaudit` with Debian's builds of them.

mod pgaudit;
mod wal2json;

use redoubt_conformance::{
    Server, TestServer, copy_postgres_with_modules, report_skipped, scratch_dir, unused_port,
};
use std::fs::{self, File};
use std::process::Command;

const SETTINGS: &[&str] =
    &["wal_level=logical", "shared_preload_libraries=pgaudit", "autovacuum=off", "timezone=UTC"];

fn start_postgres() -> Option<TestServer> {
    let home = scratch_dir("modules");
    let suite = copy_postgres_with_modules(&home)
        .inspect_err(|why| report_skipped("Debian's wal2json and pgaudit", why))
        .ok()?;
    let mut target = TestServer::postgres(&suite, &[], home.join("server"), unused_port());
    target.settings = SETTINGS;
    target.start_fresh().expect("PostgreSQL starts");
    Some(target)
}

fn start_redoubt(major: u32) -> Server {
    let version = format!("--postgres-version={major}");
    let arguments = SETTINGS.iter().flat_map(|setting| ["-c", setting]).chain([&*version]);
    Server::start_with(&scratch_dir("modules").join("data"), unused_port(), &Vec::from_iter(arguments))
}

/// Runs a script, and returns psql's output including notices and errors.
fn script_output(port: u16, script: &str) -> String {
    let dir = scratch_dir("modules-script");
    fs::write(dir.join("sql"), script).expect("written");
    let output = File::create(dir.join("out")).expect("made");
    let mut psql = Command::new("psql");
    psql.args([
        "-XAtqf",
        "sql",
        &format!("host=127.0.0.1 port={port} user=postgres dbname=postgres client_encoding=UTF8"),
    ]);
    psql.current_dir(&dir).stderr(output.try_clone().expect("a copy")).stdout(output);
    assert!(psql.status().expect("psql is installed").success());
    fs::read_to_string(dir.join("out")).expect("text")
}

fn assert_same_lines(ours: &str, theirs: &str) {
    for (number, (ours, theirs)) in (1..).zip(ours.lines().zip(theirs.lines())) {
        assert!(ours == theirs, "line {number}\n  ours: {ours}\ntheirs: {theirs}");
    }
    assert_eq!(ours.lines().count(), theirs.lines().count());
}
