//! Tests that statements running concurrently with other sessions' schema changes give the same results as on
//! PostgreSQL, and corrupt nothing.
//!
//! psql reads `conformance/beside_ddl/sessions.psql` and then `<case>.sql` from its standard input, in an empty
//! database. `<case>.out` is the output of both PostgreSQL 15 and 18, unless the case says otherwise. `SCRIPT=case`
//! selects one case.

use redoubt_conformance::{Server, project_path, scratch_dir, unused_port};
use std::fs::{self, File};
use std::path::Path;

#[test]
fn cases_match_postgresql_15() {
    check("15");
}

#[test]
fn cases_match_postgresql_18() {
    check("18");
}

fn check(version: &str) {
    let (dir, scratch) =
        (project_path("conformance/beside_ddl"), scratch_dir(&format!("beside-ddl-{version}")));
    let server = Server::start_with(&scratch.join("data"), unused_port(), &["--postgres-version", version]);
    let mut failed = Vec::new();
    for case in list_cases(&dir) {
        let read = |name: &str| fs::read_to_string(dir.join(name)).expect("a case's files can be read");
        let got =
            run_case(&server, &scratch, &case, &(read("sessions.psql") + &read(&format!("{case}.sql"))));
        if got != read(&format!("{case}.out")) {
            eprintln!("== {case}\n{got}");
            failed.push(case);
        }
    }
    assert!(failed.is_empty(), "cases that differ: {failed:?}");
    server.assert_integrity();
}

fn list_cases(dir: &Path) -> Vec<String> {
    let selected = std::env::var("SCRIPT").ok();
    let files = fs::read_dir(dir).expect("the cases can be listed").flatten();
    let names = files.filter_map(|file| Some(file.file_name().to_str()?.strip_suffix(".sql")?.to_string()));
    let mut cases: Vec<String> =
        names.filter(|name| selected.as_ref().is_none_or(|one| one == name)).collect();
    assert!(!cases.is_empty(), "no case is called {selected:?}");
    cases.sort();
    cases
}

/// Runs a case and returns psql's output, with errors interleaved where they occurred.
fn run_case(server: &Server, scratch: &Path, case: &str, script: &str) -> String {
    server.psql(&format!("CREATE DATABASE {case}"));
    let [input, output] = ["sql", "out"].map(|extension| scratch.join(case).with_extension(extension));
    fs::write(&input, script).expect("the scratch directory is writable");
    let printed = File::create(&output).expect("the scratch directory is writable");
    let mut psql = server.psql_command();
    psql.args(["-q", "-d", case]).stdin(File::open(input).expect("it was just written"));
    psql.stderr(printed.try_clone().expect("file handles can be copied")).stdout(printed);
    assert!(psql.status().expect("psql is installed").success(), "{case}: {}", server.log_tail());
    fs::read_to_string(output).expect("psql wrote its output")
}
