//! Tests dumps between PostgreSQL and a Redoubt cluster of the same version, using PostgreSQL's programs.

use redoubt_conformance::{
    Suite, TestServer, copy_suite_for_postgres_user, path_arg, project_path, redoubt_binary, scratch_dir,
    unused_port,
};

const SERVER_SPECIFIC_LINES: [&str; 2] = ["-- Dumped from", "COMMENT ON EXTENSION"];

fn run(suite: &Suite, server: &TestServer, program: &str, arguments: &[&str]) -> String {
    let mut command = suite.program_command(program);
    command.args(["-h", "127.0.0.1", "-U", "postgres", "-p", &server.port.to_string()]).args(arguments);
    let output = command.output().expect("the program runs");
    assert!(output.status.success(), "{program} {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into()
}

/// Creates a schema on both servers, and restores PostgreSQL's dump into Redoubt and back. All four dumps must be
/// equal. Returns the PostgreSQL server, then the Redoubt server.
fn check_round_trip(suite: &Suite, name: &str) -> [TestServer; 2] {
    let home = scratch_dir(name);
    let copy = copy_suite_for_postgres_user(suite, &home).expect("a copy of the suite");
    let mut theirs = TestServer::postgres(&copy, &[], home.join("postgresql"), unused_port());
    let mut ours = TestServer::redoubt(suite, redoubt_binary(), home.join("redoubt"), unused_port());
    theirs.start_fresh().expect("PostgreSQL starts");
    ours.start_fresh().expect("Redoubt starts");
    let restore_and_dump = |server: &TestServer, database: &str, script: &str| {
        let file = home.join(database);
        std::fs::write(&file, script).expect("the scratch directory is writable");
        run(suite, server, "createdb", &[database]);
        run(suite, server, "psql", &["-Xq1", "-vON_ERROR_STOP=1", "-f", &path_arg(&file), database]);
        let dump = run(suite, server, "pg_dump", &["--restrict-key=same", database]);
        dump.split_inclusive('\n')
            .filter(|line| !SERVER_SPECIFIC_LINES.iter().any(|start| line.starts_with(start)))
            .collect::<String>()
    };
    let schema = std::fs::read_to_string(project_path(format!("conformance/tests/sql/{name}.sql")))
        .expect("the schema");
    let original = restore_and_dump(&theirs, "original", &schema);
    let moved = restore_and_dump(&ours, "moved", &original);
    let returned = restore_and_dump(&theirs, "returned", &moved);
    // Rows may have random defaults.
    let definitions =
        |dump: &str| dump.split("\n\n").filter(|part| !part.starts_with("COPY ")).collect::<String>();
    let made = definitions(&restore_and_dump(&ours, "made", &schema));
    for (dump, original) in [(made, &definitions(&original)), (moved, &original), (returned, &original)] {
        assert_eq!(dump.lines().zip(original.lines()).find(|(got, expected)| got != expected), None);
        assert_eq!(dump.len(), original.len());
    }

    [theirs, ours]
}

#[test]
fn objects_off_the_search_path_are_named_with_their_schemas() {
    for suite in
        [15, 18].into_iter().filter_map(|version| Suite::for_major_or_skip(version, "names in a dump"))
    {
        check_round_trip(&suite, "dump_names");
    }
}

#[test]
fn a_dump_round_trips_unchanged() {
    let Some(suite) = Suite::for_major_or_skip(18, "a dump and its way back") else { return };
    let [theirs, ours] = check_round_trip(&suite, "dump_18");
    let describe = ["-X", "-c\\d+ item", "-c\\d+ stay", "-c\\d+ event_rest", "-c\\dD", "-c\\dp", "-c\\dRp+"];
    let described = |server, database| run(&suite, server, "psql", &[&describe[..], &[database]].concat());
    assert_eq!(described(&ours, "moved"), described(&theirs, "returned"));
    run(&suite, &ours, "pgbench", &["--initialize", "moved"]);
    run(&suite, &ours, "pgbench", &["--client=2", "--transactions=10", "--protocol=prepared", "moved"]);
    assert_eq!(ours.run_sql("moved", "SELECT count(*) FROM pgbench_history").as_deref(), Ok("20"));
}
