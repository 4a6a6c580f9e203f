//! Runs queries from PostgreSQL's suite in both executors, and checks that the results agree. `make conformance
//! EXECUTOR=datafusion` does this for the whole suite; this test uses the files where DataFusion runs the most queries.
//! Without a network or a previously fetched suite, the test prints SKIPPED and the reason.

use redoubt_conformance::{
    ExecutorProxy, Suite, SuiteRun, TestServer, redoubt_binary, report_skipped, scratch_dir, unused_port,
};

/// The suite files to run, in schedule order. The first one creates the tables.
const SUITE_FILES: [&str; 10] = [
    "test_setup",
    "create_index",
    "select",
    "select_distinct",
    "aggregates",
    "join",
    "window",
    "subselect",
    "union",
    "partition_join",
];

#[test]
fn both_executors_give_the_same_results_on_the_regression_suite() {
    let suite = match Suite::fetch() {
        Ok(suite) => suite,
        Err(reason) => {
            report_skipped("the suite's queries in both executors", &reason);
            return;
        }
    };
    let home = scratch_dir("executors");
    let target = TestServer::redoubt(&suite, redoubt_binary(), home.join("server"), unused_port());
    let mut both = None;
    let run = SuiteRun::start_with_proxy(&suite, target, home.join("output"), "regression", |port| {
        let proxy = ExecutorProxy::start(port).map_err(|error| error.to_string())?;
        let port = proxy.port;
        both = Some(proxy);
        Ok(port)
    });
    let (mut run, both) = (run.expect("a server"), both.expect("a proxy"));
    for name in SUITE_FILES {
        both.begin_file(name);
        let file = run.run_file(name).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert!(!file.crashed && !file.hung, "{name} crashes or hangs:\n{}", file.crash_log);
    }
    let tally = both.tally();
    for found in &tally.mismatches {
        eprintln!("{found}");
    }
    assert!(tally.mismatches.is_empty(), "{}", tally.summary(20));
    assert!(
        tally.datafusion_completed_count > 150,
        "too little has run in DataFusion to say anything:\n{}",
        tally.summary(20)
    );
}
