//! Tests how `pg_stat_statements` displays and groups statements. The expected files are PostgreSQL's output.

use redoubt_conformance::{Server, project_path, scratch_dir, unused_port};

#[test]
fn pg_stat_statements_shows_and_groups_statements_as_in_postgresql() {
    let files = project_path("conformance/tests/sql/statement_texts");
    for version in [15, 18] {
        let flag = format!("--postgres-version={version}");
        let arguments = [&*flag, "-cshared_preload_libraries=pg_stat_statements"];
        let server =
            Server::start_with(&scratch_dir("statement-texts").join("data"), unused_port(), &arguments);
        let mut psql = server.psql_command();
        psql.args(["-Atq", "-v", &format!("grouped={}", version == 18), "-f"]).arg(files.join("work.sql"));
        let output = psql.output().expect("psql is installed");
        assert_eq!(String::from_utf8_lossy(&output.stderr), "");
        let expected = std::fs::read_to_string(files.join(format!("{version}.out"))).expect("it is recorded");
        assert_eq!(String::from_utf8_lossy(&output.stdout), expected);
    }
}
