//! Tests that the functions listed in the catalogs work, in a database with an object of every kind.

use redoubt_conformance::{Server, project_path, scratch_dir};
use std::process::Command;

const OBJECTS_SQL: &str = include_str!("catalog_functions/objects.sql");
const CALLS_SQL: &str = include_str!("catalog_functions/calls.sql");
/// A pattern for the `XX000` messages that PostgreSQL also raises for nonsensical arguments.
const EXPECTED_INTERNAL_ERRORS: &str =
    "typmod: |abbreviation: |weight: |6-element|cache lookup failed for type 1$";
/// A pattern for the features that the manual lists as missing from otherwise working functions.
const MISSING_FEATURES_PATTERN: &str = "two_phase|TOAST table";

#[test]
fn every_function_works_or_is_listed_in_the_manual() {
    let manual = std::fs::read_to_string(project_path("docs/sql.md")).expect("the manual is there");
    let section =
        manual.split("\n## ").find(|section| section.starts_with("Functions")).expect("it has the section");
    let rows = section.lines().filter_map(|line| line.strip_prefix('|')?.split('|').next());
    let listed = Vec::from_iter(rows.flat_map(|cell| cell.split('`').skip(1).step_by(2)));
    let server = Server::start(&scratch_dir("every-function").join("data"));
    server.psql(OBJECTS_SQL);
    let printed = server.psql(&format!(
        "{CALLS_SQL}
         CREATE TEMP TABLE failed AS SELECT * FROM calls, pg_temp.answers(sql)
         WHERE state = 'XX000' AND said !~ '{EXPECTED_INTERNAL_ERRORS}' OR state = '0A000' AND said ~ 'not supported yet' AND said !~ '{MISSING_FEATURES_PATTERN}';
         SELECT DISTINCT coalesce(sql || ': ' || said, 'listed, but works: ' || pattern)
         FROM (SELECT * FROM failed LEFT JOIN unnest('{{{0}}}'::text[]) pattern ON proname LIKE pattern) f
              FULL JOIN unnest('{{{0}}}'::text[]) pattern USING (pattern)
         WHERE pattern IS NULL OR sql IS NULL;
         SELECT count(*) > 3000 FROM calls",
        listed.join(",").replace('*', "%")
    ));
    assert!(printed == "t", "{printed}");
}

#[test]
fn a_dump_of_every_kind_of_object_restores() {
    let dir = scratch_dir("own-dump");
    let (source, target) = (Server::start(&dir.join("source")), Server::start(&dir.join("target")));
    source.psql(OBJECTS_SQL);
    let dump = |server: &Server| {
        let output = Command::new("pg_dumpall")
            .args([
                "-h",
                "127.0.0.1",
                "-U",
                "postgres",
                "-p",
                &server.port.to_string(),
                "--clean",
                "--if-exists",
            ])
            .output()
            .expect("pg_dumpall is installed");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        // The role that runs the restore cannot be created again, and the `\restrict` key is random.
        let is_kept = |line: &&str| {
            !(line.contains(" ROLE ") && line.ends_with(" postgres;") || line.contains("restrict "))
        };
        Vec::from_iter(String::from_utf8_lossy(&output.stdout).lines().filter(is_kept)).join("\n")
    };
    let (first, file) = (dump(&source), dir.join("dump.sql"));
    std::fs::write(&file, &first).expect("the scratch directory is writable");
    let restored =
        target.psql_command().args(["-q", "-vON_ERROR_STOP=1", "-f"]).arg(file).output().expect("psql runs");
    assert!(restored.status.success(), "{}", String::from_utf8_lossy(&restored.stderr));
    let second = dump(&target);
    assert_eq!(first.lines().zip(second.lines()).find(|(a, b)| a != b), None);
    assert_eq!(first.len(), second.len());
}
