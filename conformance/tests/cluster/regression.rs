//! Tests that the read-only files of PostgreSQL's regression suite give the same output on a reader as on the writer.

use crate::{Cluster, INSTANCE_AND_ROLE_QUERY};
use redoubt_conformance::{Suite, report_skipped, scratch_dir};
use std::path::{Path, PathBuf};

const READ_ONLY_FILES: &str =
    "advisory_lock comments dbsize json_encoding jsonb_jsonpath jsonpath jsonpath_encoding misc_sanity
                     oidjoins opr_sanity portals_p2 regex select_distinct_on text tstypes unicode";

/// Runs pg_regress, and returns the directory with the files' output.
fn run_pg_regress(suite: &Suite, port: u16, words: &str) -> PathBuf {
    let (output, mut command) = (scratch_dir("regress"), suite.program_command("pg_regress"));
    command.args(["--host=127.0.0.1", "--user=postgres", "--no-locale", &format!("--port={port}")]);
    let folders = [
        ("inputdir", suite.regress_dir()),
        ("bindir", suite.bin_dir()),
        ("dlpath", suite.library_dir()),
        ("outputdir", output.clone()),
    ];
    command.args(folders.map(|(option, folder)| format!("--{option}={}", folder.display())));
    let ended = command.args(words.split_whitespace()).output().expect("pg_regress starts");
    // Exit code 1 only means that a file's output differs from PostgreSQL's.
    assert!(matches!(ended.status.code(), Some(0 | 1)), "{ended:?}");
    output.join("results")
}

#[test]
fn read_only_regression_tests_give_the_same_output_on_a_reader() {
    let suite = match Suite::fetch() {
        Ok(suite) => suite,
        Err(reason) => return report_skipped("PostgreSQL's suite on a reader", &reason),
    };
    let cluster = Cluster::start(1, &[]);
    let on_writer = run_pg_regress(&suite, cluster.server.port, &format!("test_setup {READ_ONLY_FILES}"));
    // This query waits until the reader has replayed the writer's commits.
    cluster.connect_reader().assert_result(INSTANCE_AND_ROLE_QUERY, "instance-2|t");
    let on_reader =
        run_pg_regress(&suite, cluster.server.port + 1, &format!("--use-existing {READ_ONLY_FILES}"));
    let read = |path: &Path| std::fs::read(path).expect("an output");
    assert!(
        read(&on_writer.join("portals_p2.out")) == read(&suite.regress_dir().join("expected/portals_p2.out"))
    );
    for file in READ_ONLY_FILES.split_whitespace().map(|name| format!("{name}.out")) {
        let [expect, found] = [&on_writer, &on_reader].map(|folder| folder.join(&file));
        assert!(read(&expect) == read(&found), "{} differs from {}", found.display(), expect.display());
    }
}
