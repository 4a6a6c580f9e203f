//! Checks that the passing parts of PostgreSQL's suites keep passing. Reruns the files and specs listed in
//! `conformance/passing/`. Without a network or a previously fetched suite, the test prints
//! SKIPPED and the reason.

use redoubt_conformance::{
    ContribSuite, FileRun, PostgisSuite, Suite, SuiteRun, TestServer, project_path, redoubt_binary,
    report_skipped, scratch_dir, unused_port,
};

/// Returns the tests that are listed as passing. If the PostgreSQL version's results directory has a file named
/// `slice`, only the tests named in that file are returned, except in `make passing-suites`.
fn passing_tests(suite: &Suite, name: &str) -> Vec<String> {
    let mut passing = read_lines(&suite.results_dir().join("passing").join(name));
    let slice = suite.results_dir().join("slice");
    if slice.exists() && std::env::var_os("WHOLE_RATCHET").is_none() {
        let slice = read_lines(&slice);
        passing.retain(|name| slice.contains(name));
    }
    assert!(!passing.is_empty(), "no {name} are listed");
    passing
}

fn read_lines(path: &std::path::Path) -> Vec<String> {
    let text = std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    text.lines().map(str::to_string).collect()
}

fn start(suite: &Suite, database: &str) -> SuiteRun {
    let home = scratch_dir("ratchet");
    let target = TestServer::redoubt(suite, redoubt_binary(), home.join("server"), unused_port());
    SuiteRun::start(suite, target, home.join("output"), database).unwrap_or_else(|error| panic!("{error}"))
}

/// Returns the reason why a run failed, or `None` if it passed.
fn failure_reason(run: &FileRun) -> Option<String> {
    let what = match (run.crashed, run.hung, run.passed) {
        (true, _, _) => format!("crashes the server:\n{}", run.crash_log),
        (false, true, _) => "hangs".to_string(),
        (false, false, false) => "fails".to_string(),
        (false, false, true) => return None,
    };
    Some(format!("{} {what}", run.name))
}

#[test]
fn postgres_suite_tests_listed_as_passing_still_pass() {
    check_suites(15);
}

#[test]
fn passing_tests_still_pass_on_18() {
    check_suites(18);
}

fn check_suites(major: u32) {
    let Some(suite) = Suite::for_major_or_skip(major, "the ratchet of PostgreSQL's suites") else { return };
    let mut faults = Vec::new();
    let mut regression = start(&suite, "regression");
    let (scheduled, files) = (suite.regress_files().expect("the schedule"), passing_tests(&suite, "files"));
    // These files create tables and types that the listed files use, so they are run whether or not they pass.
    let prerequisites = read_lines(&suite.results_dir().join("prerequisites"));
    for name in scheduled.iter().filter(|name| prerequisites.contains(name) || files.contains(name)) {
        let run = regression.run_file(name).unwrap_or_else(|error| panic!("{name}: {error}"));
        faults.extend(failure_reason(&run).filter(|_| files.contains(name)));
    }
    let mut differences = regression.regression_diffs();
    drop(regression);
    let specs = passing_tests(&suite, "specs");
    if !specs.is_empty() {
        let mut isolation = start(&suite, "isolation_regression").without_proxy();
        for name in &specs {
            faults.extend(failure_reason(
                &isolation.run_spec(name).unwrap_or_else(|error| panic!("{name}: {error}")),
            ));
        }
        differences.push_str(&isolation.regression_diffs());
    }
    let gone: Vec<&String> = files.iter().filter(|name| !scheduled.contains(name)).collect();
    assert!(gone.is_empty(), "listed, but not in the suite: {gone:?}");
    assert!(faults.is_empty(), "{}\n{differences}", faults.join("\n"));
}

#[test]
fn passing_extension_tests_still_pass() {
    check_extension_suites(15);
}

#[test]
fn passing_extension_tests_still_pass_on_18() {
    check_extension_suites(18);
}

fn check_extension_suites(major: u32) {
    let Some(suite) = Suite::for_major_or_skip(major, "the ratchet of the extensions' suites") else {
        return;
    };
    let mut listed = passing_tests(&suite, "contrib");
    for contrib in ContribSuite::all(&suite).expect("the suites") {
        if !listed.iter().any(|line| line.split('/').next() == Some(contrib.name)) {
            continue;
        }
        let (runs, differences) = contrib.run(&suite).unwrap_or_else(|error| panic!("{error}"));
        for run in runs {
            let name = format!("{}/{}", contrib.name, run.name);
            if let Some(at) = listed.iter().position(|line| *line == name) {
                listed.remove(at);
                assert_eq!(failure_reason(&run), None, "in {}\n{differences}", contrib.name);
            }
        }
    }
    assert!(listed.is_empty(), "listed, but not in the suites: {listed:?}");
}

#[test]
fn postgis_suite_tests_listed_as_passing_still_pass() {
    let suite = match PostgisSuite::start() {
        Ok(suite) => suite,
        Err(reason) => return report_skipped("the ratchet of PostGIS's suite", &reason),
    };
    // The first line is the score.
    for name in &read_lines(&project_path("conformance/passing/postgis"))[1..] {
        let run = suite.run_file(name).unwrap_or_else(|error| panic!("{error}"));
        assert!(run.passed, "{name} fails:\n{}", run.format_differences());
    }
}
